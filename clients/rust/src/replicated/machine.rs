//! A state machine of the program, replicated in all processes that open its name.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher as _, RandomState},
    sync::Arc,
    time::Duration,
};

use serde::{Serialize, de::DeserializeOwned};

use super::{
    Call, Error, Options, Wait,
    core::{Outcome, Participant, Replica},
    driver::{Handle, Served},
};

/// The largest encoded command, in bytes.
pub const COMMAND_BYTES_MAX: usize = 1_000_000;

/// What [`Replicated`] replicates. The methods run on the handle's thread, and must not wait for its calls.
///
/// Commands and outputs are encoded with [postcard](https://docs.rs/postcard), which is not self-describing. To stay compatible
/// with running replicas, add variants only at the end of an enum, and send them only when all replicas know them. A replica
/// that cannot decode a command ends with [`Error::Failed`].
pub trait StateMachine: Send + 'static {
    /// A change of the state.
    type Command: Serialize + DeserializeOwned;
    /// What the sender of a command gets.
    type Output: Serialize + DeserializeOwned + Send + 'static;

    /// Applies a committed command. The new state and the output must depend only on the state and the command. A replica that
    /// gets a command's effect through [`Self::restore`] does not apply it.
    fn apply(&mut self, command: Self::Command) -> Self::Output;

    /// The whole state, for a replica that joins. This replica's calls wait while it runs. If it panics, this replica goes on,
    /// and the other one gets no state.
    fn snapshot(&self) -> Snapshot;

    /// Replaces the whole state by the bytes of a snapshot.
    ///
    /// # Errors
    /// An error ends this replica.
    fn restore(&mut self, snapshot: &[u8]) -> Result<(), Box<dyn std::error::Error>>;
}

/// The bytes of a state: `Snapshot::from(vec)`, or [`Self::from_parts`] for a large one.
pub struct Snapshot(Box<dyn Iterator<Item = Vec<u8>> + Send>);

impl Snapshot {
    /// Bytes that are produced while they are sent, between later commands. So `parts` must own a copy of the state, ideally
    /// one that is copied on write. [`StateMachine::restore`] gets the parts joined.
    pub fn from_parts(parts: impl Iterator<Item = Vec<u8>> + Send + 'static) -> Self {
        Self(Box::new(parts.fuse()))
    }
}

/// The parts, for a machine that contains another one.
impl Iterator for Snapshot {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        self.0.next()
    }
}

impl From<Vec<u8>> for Snapshot {
    fn from(bytes: Vec<u8>) -> Self {
        Self::from_parts(std::iter::once(bytes))
    }
}

/// A replica of a [`StateMachine`]. Commands and reads are linearizable, and each command is applied at most once.
///
/// Calls wait through membership changes and restarts of the daemon, up to [`Options::timeout`]. Then they fail with
/// [`Error::Unavailable`] or [`Error::OutcomeUnknown`].
pub struct Replicated<M>(pub(super) Arc<Handle<Server<M>>>);

impl<M: StateMachine> Replicated<M> {
    /// Joins the replicas of `name`, in the background. `machine` is the initial state if there are none, and must be the same
    /// in all processes.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the name is empty, or has more than 100 bytes. [`Error::Client`]: no thread can be started.
    pub fn open(name: &str, machine: M) -> Result<Self, Error> {
        Self::open_with(name, machine, &Options::default())
    }

    /// As [`Self::open`], with options.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn open_with(name: &str, machine: M, options: &Options) -> Result<Self, Error> {
        Self::open_as("replicated", name, machine, options)
    }

    pub(super) fn open_as(
        kind: &str,
        name: &str,
        machine: M,
        options: &Options,
    ) -> Result<Self, Error> {
        let id = RandomState::new().hash_one((std::process::id(), super::driver::now()));
        let server = Server {
            replica: Replica::new(id, machine),
            calls: 0,
            open: BTreeMap::new(),
        };
        Handle::open(kind, name, options, server).map(Self)
    }

    /// Applies a command on all replicas, and returns its output. It has at most [`COMMAND_BYTES_MAX`] when it is encoded.
    pub fn apply(&self, command: M::Command) -> Call<M::Output> {
        let command = postcard::to_stdvec(&command)
            .map_err(|error| format!("cannot encode the command: {error}"));
        let command = command.and_then(|command| match command.len() {
            // Some types can only be encoded, and such a command would end all replicas.
            0..=COMMAND_BYTES_MAX => match postcard::from_bytes::<M::Command>(&command) {
                Ok(_) => Ok(command),
                Err(error) => Err(format!("cannot decode the command: {error}")),
            },
            bytes => Err(format!(
                "command of {bytes} bytes, more than {COMMAND_BYTES_MAX}"
            )),
        });
        match command {
            Ok(command) => self.submit(Some(command), false, |_, output| {
                postcard::from_bytes(&output)
                    .map_err(|error| Error::Failed(format!("cannot decode an output: {error}")))
            }),
            Err(why) => Call::new(async { Err(Error::Invalid(why)) }),
        }
    }

    /// Runs `read` on a state that has every command that was complete before this call. It runs on the handle's thread.
    pub fn read<T: Send + 'static>(&self, read: impl FnOnce(&M) -> T + Send + 'static) -> Call<T> {
        self.submit(None, false, |machine, _| Ok(read(machine)))
    }

    /// Why calls wait at present. `None`: this replica is up to date, as far as it knows.
    pub fn waits_for(&self) -> Option<Wait> {
        self.0.waits_for()
    }

    /// Ends [`Wait::Nodes`] and [`Wait::Replicas`]: the replicas of this partition go on from the newest state that one of them
    /// has, or from the initial one. It needs quorum.
    ///
    /// **This can lose commands that were reported as applied.** End the absent replicas first. Otherwise they may go on, too,
    /// and when the two states meet, the replicas of either one end with [`Error::StateLost`].
    pub fn force(&self) -> Call<()> {
        self.submit(None, true, |_, _| Ok(()))
    }

    pub(super) fn submit<T: Send + 'static>(
        &self,
        command: Option<Vec<u8>>,
        is_forced: bool,
        finish: impl FnOnce(&mut M, Vec<u8>) -> Result<T, Error> + Send + 'static,
    ) -> Call<T> {
        let timeout = self.0.timeout;
        self.0.call(move |server, now: Duration, sender| {
            server.calls += 1;
            server
                .replica
                .submit(server.calls, command, now.saturating_add(timeout));
            if is_forced {
                server.replica.force();
            }
            let finish = move |machine: &mut M, outcome: Outcome| {
                // A read cannot change the state, so its panic need not end the replica.
                match std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
                    finish(machine, outcome?)
                })) {
                    Ok(result) => sender.send(result),
                    Err(_) => {
                        sender.send(Err(Error::Invalid(
                            "the closure of a read has panicked".to_owned(),
                        )));
                    }
                }
            };
            server.open.insert(server.calls, Box::new(finish));
        })
    }
}

impl<M> Clone for Replicated<M> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<M> std::fmt::Debug for Replicated<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Replicated")
    }
}

pub(super) struct Server<M> {
    replica: Replica<M>,
    calls: u64,
    open: BTreeMap<u64, Finish<M>>,
}

type Finish<M> = Box<dyn FnOnce(&mut M, Outcome) + Send>;

impl<M: StateMachine> Served for Server<M> {
    fn participant(&mut self) -> &mut dyn Participant {
        &mut self.replica
    }

    fn finish(&mut self) {
        while let Some((number, outcome)) = self.replica.poll_outcome() {
            if let Some(finish) = self.open.remove(&number) {
                finish(&mut self.replica.machine, outcome);
            }
        }
    }
}
