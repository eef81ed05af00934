//! Converts errors to `cs_error_t`.

use ipc::{client::ConnectionError, message::CsError};
use rustix::io::Errno;

/// The code for a failed connection. `CS_ERR_TRY_AGAIN` if the connection may succeed a little
/// later.
pub(crate) fn code_of(error: &ConnectionError) -> CsError {
    match error {
        ConnectionError::NotReady => CsError::TryAgain,
        ConnectionError::Impostor(_) => CsError::Security,
        ConnectionError::Refused(errno) => CsError::from_errno(*errno),
        ConnectionError::TooBig { .. } => CsError::TooBig,
        ConnectionError::System(error) | ConnectionError::SharedMemory { error, .. } => {
            Errno::from_io_error(error).map_or(CsError::Library, CsError::from_errno)
        }
        ConnectionError::NotRunning(_)
        | ConnectionError::Disconnected
        | ConnectionError::Message(_)
        | ConnectionError::Ring(_) => CsError::Library,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_daemon_that_is_gone_is_a_library_error_and_one_that_starts_is_worth_another_try() {
        assert_eq!(
            code_of(&ConnectionError::NotRunning("evs".into())),
            CsError::Library
        );
        assert_eq!(code_of(&ConnectionError::Disconnected), CsError::Library);
        assert_eq!(code_of(&ConnectionError::NotReady), CsError::TryAgain);
        assert_eq!(
            code_of(&ConnectionError::Refused(Errno::ACCESS)),
            CsError::Access
        );
        assert_eq!(
            code_of(&ConnectionError::TooBig { bytes: 2, max: 1 }),
            CsError::TooBig
        );
        assert_eq!(
            code_of(&ConnectionError::System(Errno::NOMEM.into())),
            CsError::NoMemory
        );
    }
}
