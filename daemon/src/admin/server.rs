//! The sockets of the API, and the limits on their clients.
//!
//! A connection carries one request, and is a task with its own timeouts, so a silent or slow
//! client blocks no other. If there are too many connections, the user or source address with the
//! most loses one. Root has a separate limit. TCP has its own thread, whose CPU time is limited,
//! because anybody can connect there.

use std::{
    collections::VecDeque,
    convert::Infallible,
    io,
    net::SocketAddr,
    os::{
        fd::AsFd,
        linux::net::SocketAddrExt,
        unix::net::{SocketAddr as UnixAddress, UnixListener as StdUnixListener},
    },
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    thread,
    time::Duration,
};

use api::{Error, ErrorKind, socket_name};
use bytes::Bytes;
use http_body_util::{BodyExt, Either, Full, Limited};
use hyper::{
    Request, Response, body::Incoming, header::CONTENT_TYPE, server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use ipc::server::{close_untrusted, read_untrusted};
use nix::sys::socket::{getsockopt, sockopt::PeerCredentials};
use rustix::{
    net::{RecvFlags, SendFlags, Shutdown, recv, send, shutdown},
    process::geteuid,
};
use services::executive::{Access, ClientProcess, Right};
use tokio::{
    io::{AsyncRead, AsyncWrite, Interest, ReadBuf},
    net::{TcpListener, UnixListener, UnixStream},
    sync::{mpsc, watch},
    time::{sleep, timeout},
};
use tracing::warn;

use super::{
    Caller, Tasks,
    answer::Answer,
    routes::Routes,
    streams::{Lines, StreamSlot},
};
use crate::net::{Connections, CpuBudget};

/// A client must send the head of its request within this time, and then the body.
const REQUEST_MAX: Duration = Duration::from_secs(2);

/// A client must read the response within this time.
const ANSWER_MAX: Duration = Duration::from_secs(30);

/// The limits for a request, in bytes. Only root, who may replace the configuration, gets the
/// larger one for the body.
const HEAD_BYTES_MAX: usize = 8 * 1024;
const BODY_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The connection limits for root, and for all other users together. Each connection can hold a
/// history in memory.
const ROOT_MAX: usize = 32;
const USERS_MAX: usize = 8;

/// The limit for local connections that have sent nothing yet. Each costs only a descriptor.
const SILENT_MAX: usize = 128;

/// The limit for TCP connections. They share one copy of the metrics.
const NETWORK_MAX: usize = 64;

/// Interval between attempts to bind an address, or to accept without a free descriptor.
const RETRY: Duration = Duration::from_secs(5);

/// Serves the Unix socket. `access`: the users and groups with rights, besides root and the
/// daemon's own user.
pub(super) fn start_local(
    tasks: Tasks,
    instance: Option<&str>,
    routes: Routes,
    access: watch::Receiver<Access>,
) -> io::Result<()> {
    let name = socket_name(instance);
    let listener = bind(format!("@{name}"), UnixListener::from_std, move || {
        let listener = StdUnixListener::bind_addr(&UnixAddress::from_abstract_name(&name)?)
            .map_err(|error| name_holder(&name, error))?;
        listener.set_nonblocking(true).map(|()| listener)
    });
    spawn("admin", tasks, async move {
        serve_local(listener.await, routes, &access).await;
    })
}

/// Any user can bind an abstract name while the daemon is stopped.
fn name_holder(name: &str, error: io::Error) -> io::Error {
    let is_taken = error.kind() == io::ErrorKind::AddrInUse;
    match is_taken
        .then(|| ipc::server::holder_of_admin_socket(name))
        .flatten()
    {
        Some(holder) => io::Error::new(
            error.kind(),
            format!(
                "{holder} has taken the name, and corosyncctl does not work until it exits; `ss -xap` shows it"
            ),
        ),
        None => error,
    }
}

/// Serves the metrics and the health check on TCP.
pub(super) fn start_network(address: SocketAddr, routes: Routes) -> io::Result<()> {
    let listener = bind(address.to_string(), TcpListener::from_std, move || {
        crate::net::listen_tcp(address)
    });
    spawn("metrics", Tasks::new()?, async move {
        serve_network(listener.await, routes).await;
    })
}

async fn serve_local(listener: UnixListener, routes: Routes, access: &watch::Receiver<Access>) {
    let (arrive, arrivals) = mpsc::channel(1);
    tokio::spawn(serve_arrivals(arrivals, routes));
    let mut silent = Connections::new(SILENT_MAX);
    let mut refused = VecDeque::new();
    loop {
        let accepted = listener.accept().await;
        match accepted.map(|(stream, _)| (identify(&stream, access), stream)) {
            Ok((Some(caller), stream)) => {
                let stream = Untrusted::new(stream);
                let arrive = arrive.clone();
                silent.admit(caller.process.uid, async move {
                    if timeout(REQUEST_MAX, stream.first_byte()).await.is_ok() {
                        drop(arrive.send((caller, stream)).await);
                    }
                });
            }
            Ok((None, stream)) => {
                // If it were closed at once, curl would fail to send its request, and not read the
                // reason.
                refused.truncate(USERS_MAX - 1);
                refused.push_front(forbid(stream));
            }
            Err(_) => sleep(RETRY).await,
        }
        tokio::task::yield_now().await;
    }
}

/// Serves the local connections whose requests have begun to arrive.
async fn serve_arrivals(mut arrivals: mpsc::Receiver<(Caller, Untrusted)>, routes: Routes) {
    let mut root = Connections::new(ROOT_MAX);
    let mut users = Connections::new(USERS_MAX);
    while let Some((caller, stream)) = arrivals.recv().await {
        let connections = if caller.right == Right::Own {
            &mut root
        } else {
            &mut users
        };
        let hang_up = stream.clone().hang_up();
        connections.admit(
            caller.process.uid,
            serve(stream, hang_up, routes.clone(), Some(caller)),
        );
        // Sessions that connect in a burst leave these limits as soon as their requests are read.
        tokio::task::yield_now().await;
    }
}

async fn serve_network(listener: TcpListener, routes: Routes) {
    let mut machines = Connections::new(NETWORK_MAX);
    let mut budget = CpuBudget::new();
    loop {
        budget.limit().await;
        match listener.accept().await {
            Ok((stream, from)) => {
                machines.admit(
                    from.ip().to_canonical(),
                    serve(stream, std::future::pending(), routes.clone(), None),
                );
            }
            Err(_) => sleep(RETRY).await,
        }
    }
}

/// `None` if the client has no right.
fn identify(stream: &UnixStream, access: &watch::Receiver<Access>) -> Option<Caller> {
    let peer = getsockopt(stream, PeerCredentials).ok()?;
    let process = ClientProcess {
        pid: u32::try_from(peer.pid()).unwrap_or(0),
        uid: peer.uid(),
        gid: peer.gid(),
    };
    let right = access.borrow().right_of(process, geteuid().as_raw())?;
    Some(Caller { process, right })
}

/// Refuses a client without reading its request.
fn forbid(stream: UnixStream) -> Untrusted {
    let text = "this user may not ask the daemon: it is not root, and no uidgid section names it \
                or its primary group; may = \"read\" allows queries, \"use\" also locks \
                and messages, and \"manage\" most commands";
    let Answer { status, body, .. } = Error::new(ErrorKind::Forbidden, text).into();
    let head = format!(
        "HTTP/1.1 {status}\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    // The socket buffer has room for it.
    let _ = send(
        &stream,
        &[head.as_bytes(), &body].concat(),
        SendFlags::NOSIGNAL,
    );
    let _ = shutdown(&stream, Shutdown::Write);
    Untrusted::new(stream)
}

/// Reads one request and responds. `caller` is `None` on TCP.
async fn serve(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    hang_up: impl Future<Output = ()> + Send + 'static,
    routes: Routes,
    caller: Option<Caller>,
) {
    let (report, mut progress) = mpsc::unbounded_channel();
    let service = service_fn(move |request| {
        let response = dispatch(routes.clone(), caller, request, report.clone());
        async { Ok::<_, Infallible>(response.await) }
    });
    let mut http = http1::Builder::new();
    http.keep_alive(false)
        .half_close(caller.is_some())
        .timer(TokioTimer::new())
        .header_read_timeout(REQUEST_MAX)
        .max_buf_size(HEAD_BYTES_MAX);
    let mut connection = Box::pin(http.serve_connection(TokioIo::new(stream), service));
    let mut hang_up = Box::pin(hang_up);
    // In this order, a stream leaves this task in the same poll that has read its request.
    let progress = tokio::select! {
        biased;
        _ = &mut connection => return,
        progress = progress.recv() => progress,
        () = &mut hang_up => return,
    };
    match progress {
        // This task may be aborted to make room. A session must not: its locks would be free at once.
        Some(RequestProgress::Streaming(slot)) => drop(tokio::spawn(async move {
            // After an error of HTTP, the client may still believe that it holds its locks.
            tokio::select! {
                Ok(()) = &mut connection => {}
                () = hang_up => {}
            }
            drop(slot);
        })),
        _ => drop(timeout(ANSWER_MAX, connection).await),
    }
}

enum RequestProgress {
    Answered,
    Streaming(StreamSlot),
}

async fn dispatch(
    routes: Routes,
    caller: Option<Caller>,
    request: Request<Incoming>,
    report: mpsc::UnboundedSender<RequestProgress>,
) -> Response<Either<Full<Bytes>, Lines>> {
    let answer = match caller {
        Some(caller) if Routes::is_stream(&request) => {
            let lines = async {
                let slot = routes.slots.take(caller)?;
                drop(report.send(RequestProgress::Streaming(slot.clone())));
                routes.stream(caller, &slot, request).await
            };
            match lines.await {
                Ok(lines) => {
                    let response = Response::builder().header(CONTENT_TYPE, "application/x-ndjson");
                    return response
                        .body(Either::Right(lines))
                        .expect("the header is valid");
                }
                Err(error) => Err(error),
            }
        }
        _ => respond(&routes, caller, request).await,
    };
    drop(report.send(RequestProgress::Answered));
    Response::from(answer.unwrap_or_else(Answer::from)).map(Either::Left)
}

async fn respond(
    routes: &Routes,
    caller: Option<Caller>,
    request: Request<Incoming>,
) -> Result<Answer, Error> {
    let (request, body) = request.into_parts();
    let Some(caller) = caller else {
        return routes.route_public(&request).await;
    };
    let bytes_max = if caller.right == Right::Own {
        BODY_BYTES_MAX
    } else {
        HEAD_BYTES_MAX
    };
    let Ok(Ok(body)) = timeout(REQUEST_MAX, Limited::new(body, bytes_max).collect()).await else {
        let text = format!(
            "the body of a request must arrive within {REQUEST_MAX:?}, and have at most \
             {bytes_max} bytes"
        );
        return Err(Error::new(ErrorKind::BadRequest, text));
    };
    routes.route(caller, &request, body.to_bytes()).await
}

/// The connection of a local client, which may send descriptors along that take long to close.
/// `None` only while it is dropped.
#[derive(Clone)]
struct Untrusted(Option<Arc<UnixStream>>);

impl Untrusted {
    fn new(socket: UnixStream) -> Self {
        Self(Some(Arc::new(socket)))
    }

    fn socket(&self) -> &UnixStream {
        self.0.as_ref().expect("it is taken only on drop")
    }

    /// Completes when there is something to read. Readiness alone can be spurious.
    async fn first_byte(&self) {
        let peek = || Ok(recv(self.socket(), &mut [0], RecvFlags::PEEK)?.0);
        drop(self.socket().async_io(Interest::READABLE, peek).await);
    }

    /// Completes when the client has closed both directions, even if bytes are left unread.
    async fn hang_up(self) {
        const RECHECK: Duration = Duration::from_millis(20);
        // This interest is woken only by the end of the input. None waits for the other direction alone.
        drop(self.socket().ready(Interest::PRIORITY).await);
        while self
            .socket()
            .ready(Interest::WRITABLE)
            .await
            .is_ok_and(|ready| !ready.is_write_closed())
        {
            sleep(RECHECK).await;
        }
    }
}

impl AsyncRead for Untrusted {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let stream = self.socket();
        loop {
            ready!(stream.poll_read_ready(cx))?;
            match stream.try_io(Interest::READABLE, || {
                read_untrusted(stream.as_fd(), into.initialize_unfilled())
            }) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                read => return Poll::Ready(read.map(|bytes| into.advance(bytes))),
            }
        }
    }
}

impl AsyncWrite for Untrusted {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        loop {
            ready!(self.socket().poll_write_ready(cx))?;
            match self.socket().try_write(bytes) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                written => return Poll::Ready(written),
            }
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(shutdown(self.socket(), Shutdown::Write)?))
    }
}

impl Drop for Untrusted {
    fn drop(&mut self) {
        if let Some(Ok(stream)) = self
            .0
            .take()
            .and_then(Arc::into_inner)
            .map(UnixStream::into_std)
        {
            close_untrusted(stream.into());
        }
    }
}

/// Binds an address immediately. The future registers the socket with its runtime, or retries: the
/// address may appear later than the daemon starts, or be in use.
fn bind<S, T>(
    address: String,
    register: fn(S) -> io::Result<T>,
    bind: impl Fn() -> io::Result<S>,
) -> impl Future<Output = T> {
    let first = bind();
    async move {
        match first.and_then(register) {
            Ok(listener) => return listener,
            Err(error) => warn!(address, %error, "cannot bind a socket of the admin API: retrying"),
        }
        loop {
            sleep(RETRY).await;
            if let Ok(listener) = bind().and_then(register) {
                return listener;
            }
        }
    }
}

fn spawn(
    name: &str,
    tasks: Tasks,
    server: impl Future<Output = ()> + Send + 'static,
) -> io::Result<()> {
    thread::Builder::new()
        .name(name.to_owned())
        .spawn(move || tasks.0.block_on(server))
        .map(drop)
}

#[cfg(test)]
mod tests {
    use std::{io::IoSlice, mem::MaybeUninit, net, time::Instant};

    use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, sendmsg, sockopt};
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpStream,
    };

    use super::*;
    use crate::admin::tests::Daemon;

    fn send_along(socket: &UnixStream, descriptor: &net::TcpStream) {
        let descriptors = [descriptor.as_fd()];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        assert!(
            control.push(SendAncillaryMessage::ScmRights(&descriptors)),
            "there is room"
        );
        sendmsg(
            socket,
            &[IoSlice::new(b"x")],
            &mut control,
            SendFlags::empty(),
        )
        .expect("sent");
    }

    #[tokio::test]
    async fn only_root_may_send_a_large_body() {
        let daemon = Daemon::new("body", 1);
        let body = " ".repeat(HEAD_BYTES_MAX + 1);
        let request = format!(
            "POST /any HTTP/1.1\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        for (right, is_read) in [(Right::Own, true), (Right::Manage, false)] {
            let (mut client, server) = UnixStream::pair().expect("sockets");
            let caller = Caller {
                process: ClientProcess::ROOT,
                right,
            };
            let routes = daemon.admin.routes.clone();
            tokio::spawn(serve(server, std::future::pending(), routes, Some(caller)));
            client.write_all(request.as_bytes()).await.expect("sent");
            let mut status = [0; 12];
            client.read_exact(&mut status).await.expect("an answer");
            assert_eq!(
                &status,
                if is_read {
                    b"HTTP/1.1 404"
                } else {
                    b"HTTP/1.1 400"
                }
            );
        }
    }

    #[tokio::test]
    async fn silent_connections_keep_no_other_waiting() {
        let daemon = Daemon::new("silent", 1);
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bound");
        let address = listener.local_addr().expect("an address");
        tokio::spawn(serve_network(listener, daemon.admin.routes.clone()));
        let begin = Instant::now();
        let mut silent = Vec::new();
        for _ in 0..2 * NETWORK_MAX {
            silent.push(TcpStream::connect(address).await.expect("connected"));
        }
        let mut client = TcpStream::connect(address).await.expect("connected");
        client
            .write_all(b"GET /v1/node HTTP/1.1\r\n\r\n")
            .await
            .expect("sent");
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.expect("an answer");
        assert!(answer.starts_with("HTTP/1.1 404 "), "{answer}");
        // One after the other, they would take twice as long.
        let elapsed = begin.elapsed();
        assert!(
            elapsed < REQUEST_MAX * u32::try_from(NETWORK_MAX).expect("few"),
            "it waited for {elapsed:?}"
        );
    }

    #[tokio::test]
    async fn a_descriptor_that_a_program_sends_along_keeps_no_other_waiting() {
        const LINGER: Duration = Duration::from_secs(20);
        // Its last bytes do not fit into the buffers, so closing it blocks for the linger time.
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("bound");
        let lingering =
            net::TcpStream::connect(listener.local_addr().expect("an address")).expect("connected");
        lingering.set_nonblocking(true).expect("a mode");
        while rustix::io::write(&lingering, &[0; 65_536]).is_ok() {}
        lingering.set_nonblocking(false).expect("a mode");
        sockopt::set_socket_linger(&lingering, Some(LINGER)).expect("an option");

        let (client, server) = UnixStream::pair().expect("sockets");
        send_along(&client, &lingering);
        drop(lingering);
        let begin = Instant::now();
        let mut connection = Untrusted::new(server);
        connection
            .read(&mut [0; 8])
            .await
            .expect_err("the descriptor is not received");
        drop(connection);
        assert!(
            begin.elapsed() < LINGER / 2,
            "it waited for {:?}",
            begin.elapsed()
        );
        drop((client, listener));
    }
}
