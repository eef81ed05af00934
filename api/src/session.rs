//! Sessions, and what they claim: locks, leaderships and registry entries.
//! `docs/reference/sessions.md` describes the protocol.

use std::{fmt, ops::RangeInclusive};

use serde::{Deserialize, Serialize};

use crate::{Error, ErrorKind};

/// The timeouts that a session may have.
pub const SESSION_TIMEOUTS_MS: RangeInclusive<u32> = 1_000..=60_000;
/// The timeout of a session that names none.
pub const SESSION_TIMEOUT_MS: u32 = 10_000;
/// The longest name of a claim, or of its owner.
pub const NAME_BYTES_MAX: usize = 255;
/// The longest value of a claim.
pub const VALUE_BYTES_MAX: usize = 1_024;
/// The highest fencing token. A double-precision number holds each token exactly.
pub const TOKEN_MAX: u64 = (1 << 53) - 1;

/// Checks the name and the value of a claim against these limits.
///
/// # Errors
/// It names the limit.
pub fn check_claim(name: &str, value: &str) -> Result<(), Error> {
    if value.len() > VALUE_BYTES_MAX {
        let bytes = value.len();
        let text = format!("the value has {bytes} bytes, more than {VALUE_BYTES_MAX}");
        return Err(Error::new(ErrorKind::BadRequest, text));
    }
    check_name("name", name)
}

/// Checks a name, which the error calls `what`.
///
/// # Errors
/// It is empty, too long, or has a control character.
pub fn check_name(what: &str, name: &str) -> Result<(), Error> {
    let text = if !(1..=NAME_BYTES_MAX).contains(&name.len()) {
        let bytes = name.len();
        format!("the {what} has {bytes} bytes, but must have 1 to {NAME_BYTES_MAX}")
    } else if name.contains(char::is_control) {
        format!("the {what} {name:?} has a control character")
    } else {
        return Ok(());
    };
    Err(Error::new(ErrorKind::BadRequest, text))
}

words! {
    /// What a session can claim. Each kind has names of its own.
    enum ClaimKind {
        /// One holder at a time, first come first served.
        Lock "lock"
        /// The same. Its holder is the leader.
        Election "election"
        /// An entry of the registry. Any number of them can have one name.
        Entry "entry"
    }
}

words! {
    /// How far a claim has come.
    enum ClaimState {
        /// It is in the queue.
        Waiting "waiting"
        /// It has the lock, leads, or is registered.
        Held "held"
        /// It was held when its node left this partition. The next one waits for its deadline.
        Expiring "expiring"
    }
}

/// A lock, leadership or registry entry that a session has or waits for.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default)]
pub struct Claim {
    /// What is claimed.
    pub kind: ClaimKind,
    /// The user to whom the name belongs.
    pub owner: String,
    /// The name.
    pub name: String,
    /// What the client tells others, such as its address. Empty while it is expiring.
    pub value: String,
    /// Whether it is held.
    pub state: ClaimState,
    /// The fencing token of a holder or leader.
    pub token: Option<u64>,
    /// The client's node.
    pub node: u32,
    /// The client's process id, or 0 if the daemon cannot see it.
    pub pid: u32,
    /// The timeout of its session.
    pub timeout_ms: u32,
}

/// For example `web=10.0.0.1:80 (process 4711 on node 2)`.
impl fmt::Display for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.name.escape_debug())?;
        if !self.value.is_empty() {
            write!(f, "={}", self.value.escape_debug())?;
        }
        write!(f, " (process {} on node {})", self.pid, self.node)
    }
}

/// The query of `/v1/claims`. Each field that is given narrows the answer.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct ClaimQuery {
    /// The user whose names are meant, or `*` for all users. By default, the client's own.
    pub owner: Option<String>,
    /// Only this kind.
    pub kind: Option<ClaimKind>,
    /// Only this state.
    pub state: Option<ClaimState>,
    /// Only this name.
    pub name: Option<String>,
    /// Only names that begin like this.
    pub prefix: String,
    /// Send another line whenever the answer changes.
    pub watch: bool,
    /// List what this node knows even without quorum. That may be only a part of the claims.
    pub partial: bool,
}

/// The answer of `/v1/claims`: the claims in this node's partition, which has quorum.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default)]
pub struct Claims {
    /// Sorted by kind, owner and name, and then as they will be served.
    pub claims: Vec<Claim>,
    /// Why no lock or leadership is granted on this node at present.
    pub obstacle: Option<Error>,
}

/// A line of a watch.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(untagged)]
pub enum ClaimsUpdate {
    /// The node cannot tell the claims.
    Unknown {
        /// Why. The watch goes on if it [is temporary](Self::is_temporary).
        error: Error,
    },
    /// The present claims.
    Known(Claims),
}

impl ClaimsUpdate {
    /// Whether a watch goes on after this error.
    pub fn is_temporary(error: &Error) -> bool {
        matches!(error.kind, ErrorKind::NoQuorum | ErrorKind::Busy)
    }
}

/// The query of `/v1/session`.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct SessionQuery {
    /// All claims end if the client sends no claim or renewal for so long. It must be within
    /// [`SESSION_TIMEOUTS_MS`], and is [`SESSION_TIMEOUT_MS`] by default.
    pub timeout_ms: Option<u32>,
    /// The user whose names are claimed. Only root may name another one than itself.
    pub owner: Option<String>,
}

/// A line that a client sends in its session.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case", tag = "request", deny_unknown_fields)]
pub enum SessionRequest {
    /// Claims a name. `granted`, `refused` or `lost` follows.
    Claim(ClaimRequest),
    /// Ends a claim, whether it is held or not. `released` follows, unless it has ended before.
    Release {
        /// That of the claim.
        #[serde(default)]
        id: u64,
    },
    /// Keeps the session alive, and asks for a later deadline of its locks and leaderships.
    Renew {
        /// Comes back in `renewed`. A reading of the client's clock is the most useful one.
        #[serde(default)]
        stamp: u64,
    },
}

/// What a client claims.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct ClaimRequest {
    /// Names the claim in events. No other claim of the session may have it at the same time;
    /// otherwise the session ends.
    pub id: u64,
    /// What is claimed.
    pub kind: ClaimKind,
    /// 1 to [`NAME_BYTES_MAX`] bytes, without control characters.
    pub name: String,
    /// Up to [`VALUE_BYTES_MAX`] bytes.
    pub value: String,
    /// How long it may wait. With 0 it waits for no other claim, and by default without limit.
    pub wait_ms: Option<u64>,
}

/// A line that the daemon sends in a session.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case", tag = "event")]
pub enum SessionEvent {
    /// The first line.
    Opened {
        /// The user whose names it claims.
        owner: String,
        /// A holder's deadline is so long after it has sent the claim or a confirmed renewal.
        valid_ms: u32,
    },
    /// The claim is held.
    Granted {
        /// That of the claim.
        id: u64,
        /// Higher than that of each earlier holder of the name. Registry entries have none.
        token: Option<u64>,
    },
    /// Confirms a renewal for all claims that are not lost. While this node can grant nothing, the
    /// confirmation is held back, and only the latest one follows.
    Renewed {
        /// That of the request.
        stamp: u64,
    },
    /// The claim has ended without being held.
    Refused {
        /// That of the claim.
        id: u64,
        /// Why.
        error: Error,
        /// The first claim of the name, if the error is `locked`.
        holder: Option<Box<Claim>>,
    },
    /// The claim has ended, because its deadline or the session's timeout has passed, or because a
    /// merge after split brain has found a holder with a higher token.
    Lost {
        /// That of the claim.
        id: u64,
        /// Why.
        error: Error,
    },
    /// The release has its position in the total order.
    Released {
        /// That of the claim.
        id: u64,
    },
    /// The last line. Holders have until their deadline to stop.
    Ended {
        /// Why.
        error: Error,
    },
    /// An event of a later release.
    #[serde(other)]
    Unknown,
}

/// The sessions of one node's clients, in numbers.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default)]
pub struct SessionCounts {
    /// Open sessions.
    pub open: usize,
    /// Locks and leaderships that are held.
    pub held: usize,
    /// Claims that wait.
    pub waiting: usize,
    /// Registry entries.
    pub entries: usize,
    /// Locks and leaderships that were granted since the start of the daemon.
    pub granted: u64,
    /// Claims that were lost since then.
    pub lost: u64,
    /// Locks or elections are in use, and there is an [obstacle](Claims::obstacle).
    pub is_blocked: bool,
}
