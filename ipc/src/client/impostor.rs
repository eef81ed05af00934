//! Checks which user runs the server that answers on a daemon's socket.
//!
//! Any user can bind an abstract socket while no daemon holds its name. Such a process could tell
//! clients that there is quorum, or read what they send. So a client talks only to a server that
//! runs as root or as its own user.

use std::{
    fs, io,
    os::fd::{AsFd, OwnedFd},
};

use super::ConnectionError;
use crate::shm::{Credentials, peer_credentials};

/// Another user's process that listens on a daemon's socket.
///
/// In a user namespace, all outside users map to a single id (usually 65534, `nobody`). There, the
/// daemon must run in the same namespace as its clients.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error(
    "@{socket} is held by process {pid} ({program:?}) of user {uid}, which is not the daemon \
     of root or of this user"
)]
pub struct Impostor {
    /// The abstract socket.
    pub socket: String,
    /// The process's name. Empty if it is not known.
    pub program: String,
    /// The process that listens. 0 if it is in another PID namespace.
    pub pid: u32,
    /// Its effective user.
    pub uid: u32,
}

/// Checks which user runs the server, before the client sends anything.
pub(super) fn check(socket: &str, stream: &OwnedFd) -> Result<(), ConnectionError> {
    let Credentials { pid, uid, .. } = peer_credentials(stream.as_fd())?;
    if is_trusted(uid, rustix::process::geteuid().as_raw()) {
        return Ok(());
    }
    let program = process_name(pid).unwrap_or_default();
    Err(Impostor {
        socket: socket.to_owned(),
        program,
        pid,
        uid,
    }
    .into())
}

fn is_trusted(server: u32, own: u32) -> bool {
    server == 0 || server == own
}

fn process_name(pid: u32) -> io::Result<String> {
    Ok(fs::read_to_string(format!("/proc/{pid}/comm"))?
        .trim_end()
        .to_owned())
}

#[cfg(test)]
mod tests {
    use std::os::{linux::net::SocketAddrExt, unix::net};

    use super::*;

    #[test]
    fn only_root_and_the_same_user_are_trusted() {
        assert!(is_trusted(0, 0) && is_trusted(0, 1000) && is_trusted(1000, 1000));
        assert!(!is_trusted(1000, 0) && !is_trusted(65_534, 1000));
    }

    #[test]
    fn a_server_of_this_user_passes_and_an_impostor_is_named() {
        let name = format!("corosync-impostor-test-{}", std::process::id());
        let address = net::SocketAddr::from_abstract_name(&name).expect("a short name");
        let _server = net::UnixListener::bind_addr(&address).expect("the name is free");
        let stream = net::UnixStream::connect_addr(&address).expect("it listens");
        assert!(check(&name, &stream.into()).is_ok());
        let impostor = Impostor {
            socket: "cpg".into(),
            program: "nc\n".into(),
            pid: 4711,
            uid: 1000,
        };
        let text = "@cpg is held by process 4711 (\"nc\\n\") of user 1000, which is not the daemon of root or of this user";
        assert_eq!(impostor.to_string(), text);
    }
}
