//! `cs_error_t`: the result of each call of corosync's libraries.

use zerocopy_derive::TryFromBytes;

use super::variant;

/// corosync's error codes with their numbers, from `corotypes.h`. The missing numbers are unused.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error, TryFromBytes)]
#[repr(i32)]
pub enum CsError {
    /// The call succeeded.
    #[error("CS_OK")]
    Ok = 1,
    /// The library or the connection failed.
    #[error("CS_ERR_LIBRARY")]
    Library = 2,
    /// The version is not supported.
    #[error("CS_ERR_VERSION")]
    Version = 3,
    /// The library is not initialised.
    #[error("CS_ERR_INIT")]
    Init = 4,
    /// The call timed out.
    #[error("CS_ERR_TIMEOUT")]
    Timeout = 5,
    /// The call is not possible at the moment. Repeat it.
    #[error("CS_ERR_TRY_AGAIN")]
    TryAgain = 6,
    /// A parameter is invalid.
    #[error("CS_ERR_INVALID_PARAM")]
    InvalidParam = 7,
    /// There is not enough memory.
    #[error("CS_ERR_NO_MEMORY")]
    NoMemory = 8,
    /// The handle is not valid.
    #[error("CS_ERR_BAD_HANDLE")]
    BadHandle = 9,
    /// The object is in use.
    #[error("CS_ERR_BUSY")]
    Busy = 10,
    /// The client has no permission.
    #[error("CS_ERR_ACCESS")]
    Access = 11,
    /// The object does not exist.
    #[error("CS_ERR_NOT_EXIST")]
    NotExist = 12,
    /// The name is too long.
    #[error("CS_ERR_NAME_TOO_LONG")]
    NameTooLong = 13,
    /// The object already exists.
    #[error("CS_ERR_EXIST")]
    Exist = 14,
    /// There is not enough space.
    #[error("CS_ERR_NO_SPACE")]
    NoSpace = 15,
    /// The call was interrupted.
    #[error("CS_ERR_INTERRUPT")]
    Interrupt = 16,
    /// The name was not found.
    #[error("CS_ERR_NAME_NOT_FOUND")]
    NameNotFound = 17,
    /// A resource other than memory is exhausted.
    #[error("CS_ERR_NO_RESOURCES")]
    NoResources = 18,
    /// This daemon does not support the call.
    #[error("CS_ERR_NOT_SUPPORTED")]
    NotSupported = 19,
    /// The call is not valid in this state.
    #[error("CS_ERR_BAD_OPERATION")]
    BadOperation = 20,
    /// The operation was attempted and failed.
    #[error("CS_ERR_FAILED_OPERATION")]
    FailedOperation = 21,
    /// The message is invalid.
    #[error("CS_ERR_MESSAGE_ERROR")]
    MessageError = 22,
    /// A queue is full.
    #[error("CS_ERR_QUEUE_FULL")]
    QueueFull = 23,
    /// There is no queue.
    #[error("CS_ERR_QUEUE_NOT_AVAILABLE")]
    QueueNotAvailable = 24,
    /// The flags are invalid.
    #[error("CS_ERR_BAD_FLAGS")]
    BadFlags = 25,
    /// The message or object exceeds the size limit.
    #[error("CS_ERR_TOO_BIG")]
    TooBig = 26,
    /// There are no more entries in the list.
    #[error("CS_ERR_NO_SECTIONS")]
    NoSections = 27,
    /// The context was not found.
    #[error("CS_ERR_CONTEXT_NOT_FOUND")]
    ContextNotFound = 28,
    /// There are too many groups.
    #[error("CS_ERR_TOO_MANY_GROUPS")]
    TooManyGroups = 30,
    /// A security check failed.
    #[error("CS_ERR_SECURITY")]
    Security = 100,
}

impl CsError {
    /// The code with this number. `None` if corosync does not use the number.
    pub fn from_number(number: i32) -> Option<Self> {
        variant(number)
    }

    /// The code that corosync's libraries return for a system error on the connection.
    pub fn from_errno(errno: rustix::io::Errno) -> Self {
        use rustix::io::Errno;
        match errno {
            Errno::BADF => Self::BadHandle,
            Errno::NOMEM => Self::NoMemory,
            Errno::NOMSG | Errno::NOBUFS | Errno::TIMEDOUT | Errno::AGAIN => Self::TryAgain,
            Errno::BADE => Self::FailedOperation,
            Errno::TIME => Self::Timeout,
            Errno::INVAL => Self::InvalidParam,
            Errno::BUSY => Self::Busy,
            Errno::ACCESS => Self::Access,
            Errno::OVERFLOW => Self::NameTooLong,
            Errno::EXIST => Self::Exist,
            Errno::NOSPC => Self::NoSpace,
            Errno::INTR => Self::Interrupt,
            Errno::NOENT | Errno::NODEV => Self::NotExist,
            Errno::NOSYS | Errno::NOTSUP => Self::NotSupported,
            Errno::BADMSG => Self::MessageError,
            Errno::MSGSIZE | Errno::TOOBIG => Self::TooBig,
            _ => Self::Library,
        }
    }
}
