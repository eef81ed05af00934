//! Macros for the parts that the clients of all services have in common.

/// Declares a service's `Client`, `AsyncClient` and `Events`.
///
/// Each client has its own connection. The documentation about waiting applies to all services.
macro_rules! clients {
    ($protocol:ty, $service:literal, $event:ty, $(#[$doc:meta])*) => {
        $(#[$doc])*
        ///
        /// All threads of the process may use it. Calls run one at a time;
        /// [`dispatch`](Self::dispatch) can wait at the same time. Calls wait while the membership
        /// changes and while queues are full.
        #[derive(Debug)]
        pub struct Client {
            core: crate::core::Core<$protocol>,
        }

        impl Client {
            #[doc = concat!("Connects to the ", $service, " service of the local daemon.")]
            /// `instance` is usually `None`; see [`instance`](crate::instance).
            ///
            /// # Errors
            /// [`Error::NotRunning`](crate::Error::NotRunning),
            /// [`Impostor`](crate::Error::Impostor), [`NotReady`](crate::Error::NotReady) or
            /// [`Refused`](crate::Error::Refused). It does not retry.
            pub fn connect(instance: Option<&str>) -> Result<Self, crate::Error> {
                Ok(Self { core: crate::core::Core::connect(instance)? })
            }

            /// As [`Self::connect`], but waits at most `time` for a daemon that is starting.
            ///
            /// # Errors
            /// As [`Self::connect`]. A [transient](crate::Error::is_transient) error is returned
            /// only after the timeout.
            pub fn connect_within(
                instance: Option<&str>,
                time: std::time::Duration,
            ) -> Result<Self, crate::Error> {
                crate::reconnect::Backoff::within(time).run(|| Self::connect(instance))
            }

            /// Limits how long a call waits for a service that is busy, for example because the
            /// node is not in a ring. The service then refuses requests, or flow control stops
            /// them. Without this, the call waits indefinitely.
            ///
            /// On timeout, the call fails with [`CsError::TryAgain`](crate::CsError::TryAgain). The
            /// connection can be used again. The timeout restarts with each request that the
            /// service accepts: a large message has many. It does not apply to slow replies, such
            /// as the reply to a reload.
            #[must_use]
            pub fn with_busy_timeout(mut self, timeout: std::time::Duration) -> Self {
                self.core.limit_busy(timeout);
                self
            }

            /// Waits for the next event. `None`: no event came within the timeout. Without a
            /// timeout it waits indefinitely.
            ///
            /// # Errors
            /// [`Error::Disconnected`](crate::Error::Disconnected): the connection has ended and
            /// all its events are read. [`Error::InvalidData`](crate::Error::InvalidData).
            pub fn dispatch(
                &self,
                timeout: Option<std::time::Duration>,
            ) -> Result<Option<$event>, crate::Error> {
                self.core.next_event(timeout)
            }
        }

        impl std::os::fd::AsFd for Client {
            /// Readable when [`Client::dispatch`] may return an event, and when the connection
            /// ends. Call `dispatch` with a zero timeout until it returns `None`, before waiting for
            /// this descriptor.
            fn as_fd(&self) -> std::os::fd::BorrowedFd<'_> {
                self.core.readiness().as_fd()
            }
        }

        $(#[$doc])*
        ///
        /// For tasks of a tokio runtime with I/O and time enabled. A clone shares the connection,
        /// which ends when all clones and their [`Events`] are dropped.
        /// Calls wait while the membership changes and while queues are full, without blocking the
        /// thread. If the future of a call is dropped, the call may still be carried out.
        #[cfg(feature = "async")]
        #[derive(Clone, Debug)]
        pub struct AsyncClient {
            core: std::sync::Arc<crate::core::Core<$protocol>>,
        }

        #[cfg(feature = "async")]
        impl AsyncClient {
            #[doc = concat!("Connects to the ", $service, " service of the local daemon.")]
            /// `instance` is usually `None`; see [`instance`](crate::instance).
            ///
            /// # Errors
            /// [`Error::NotRunning`](crate::Error::NotRunning),
            /// [`Impostor`](crate::Error::Impostor), [`NotReady`](crate::Error::NotReady) or
            /// [`Refused`](crate::Error::Refused). It does not retry.
            pub async fn connect(
                instance: Option<&str>,
            ) -> Result<(Self, Events), crate::Error> {
                let (core, events) = crate::asynchronous::connect(instance).await?;
                Ok((Self { core }, Events(events)))
            }
        }

        #[doc = concat!("The events of a connection to the ", $service, " service: a")]
        /// [`Stream`](futures_core::Stream).
        ///
        /// Events must be read: otherwise the daemon first delays this client's messages and
        /// finally disconnects it. The last item is an error,
        /// [`Error::Disconnected`](crate::Error::Disconnected) after the last event.
        #[cfg(feature = "async")]
        #[derive(Debug)]
        pub struct Events(crate::asynchronous::EventStream<$protocol>);

        #[cfg(feature = "async")]
        impl Events {
            /// Waits for the next event. No event is lost if the future is dropped.
            ///
            /// # Errors
            /// As [`Client::dispatch`]. After an error it returns `None`.
            pub async fn next(&mut self) -> Option<Result<$event, crate::Error>> {
                self.0.next().await
            }

            /// The next event, if the daemon has already sent one. It does not wait.
            ///
            /// Unlike a poll of the stream, this does not depend on what the runtime has noticed. So
            /// after `None`, the program has seen all that the daemon had sent here before an event
            /// that it has read on another connection.
            ///
            /// # Errors
            /// As [`Client::dispatch`].
            pub fn try_next(&mut self) -> Result<Option<$event>, crate::Error> {
                self.0.try_next()
            }
        }

        #[cfg(feature = "async")]
        impl futures_core::Stream for Events {
            type Item = Result<$event, crate::Error>;

            fn poll_next(
                mut self: std::pin::Pin<&mut Self>,
                context: &mut std::task::Context<'_>,
            ) -> std::task::Poll<Option<Self::Item>> {
                self.0.poll_next(context)
            }
        }
    };
}

/// Declares a call for both clients, with shared documentation and a shared dialogue.
macro_rules! calls {
    ($(
        $(#[$doc:meta])*
        fn $name:ident($($argument:ident: $kind:ty),*) -> $output:ty = $dialogue:expr;
    )*) => {
        impl Client {
            $(
                $(#[$doc])*
                pub fn $name(&self, $($argument: $kind),*) -> Result<$output, crate::Error> {
                    self.core.converse($dialogue)
                }
            )*
        }

        #[cfg(feature = "async")]
        impl AsyncClient {
            $(
                $(#[$doc])*
                pub async fn $name(&self, $($argument: $kind),*) -> Result<$output, crate::Error> {
                    crate::asynchronous::converse(&self.core, $dialogue).await
                }
            )*
        }
    };
}

pub(crate) use {calls, clients};
