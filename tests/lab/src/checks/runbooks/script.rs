//! The steps of a runbook, and their notation.

use std::{fmt, time::Duration};

use super::file::{File, Hosts, hosts};
use crate::{LinkNumber, NodeNumber};

/// Rounds of steps, such as `setup abc, start abc; power-off bc; expected a 1`.
///
/// After a comma, the next step follows at once, so faults overlap. After a semicolon and at the
/// end, both clusters settle and are compared. Letters are hosts.
///
/// | step | what happens |
/// |---|---|
/// | `setup FILE` | the listed hosts get this file and a new key; state directories stay, as with pcs |
/// | `file FILE` | the listed hosts get this file; the others keep theirs |
/// | `copy ab FILE` | only these hosts get the file |
/// | `start ab`, `stop ab` | the daemons start or stop in order, each with its corosync-qdevice |
/// | `kill ab` | `kill -9` |
/// | `power-off ab` | the hosts fall silent, and lose all processes |
/// | `pause ab`, `resume ab` | all processes of the hosts stop, or continue |
/// | `reinstall ab` | the state directories of stopped hosts are emptied |
/// | `snapshot ab`, `restore ab` | the state directories of stopped hosts are saved, or set back |
/// | `cut ab` | these hosts reach only each other and corosync-qnetd |
/// | `unplug ab` | these hosts reach nothing; before `start`, their network comes late |
/// | `heal` | ends each `cut`, `unplug` and `link-down` |
/// | `no-address ab 1`, `address ab 1` | in a rollout, these hosts lose or get their addresses on that link |
/// | `link-down 0` | in a rollout, that link drops all packets |
/// | `qnetd-down`, `qnetd-up` | corosync-qnetd is killed, or starts again |
/// | `expected a 1`, `votes a 2` | `corosync-quorumtool -e 1` or `-v 2` on that host |
/// | `reload a` | `corosync-cfgtool -R` on that host; with a typo, or while the files differ, it must change nothing |
/// | `unblock a` | sets `quorum.cancel_wait_for_all` on that host, as `pcs quorum unblock` does |
/// | `wait 500` | milliseconds between two faults |
/// | `quorate ab`, `blocked ab` | after this round, our daemon must have quorum there, or must not and is not forced |
/// | `timed` | in this round, quorum must not come later than with corosync |
/// | `turn` | this round is one host's turn in a rollout: any rings may form, and only quorum is compared |
///
/// A `FILE` is the listed hosts, then any of `ids=132`, `two_node`, `wait_for_all`,
/// `wait_for_all=0`, `typo=b` (a wrong address for that member),
/// `last_man_standing`, `auto_tie_breaker`, `ffsplit` or `lms` (corosync-qdevice), and `long_token`
/// (30 s instead of 1 s). A rollout can also have `votes=211`, `links=01`, `moved=ab` (other addresses
/// on link 0), `other_port` and `slower_token` (1.5 s).
#[derive(Clone, Debug)]
pub struct Script {
    pub(super) rounds: Vec<Round>,
}

#[derive(Clone, Debug)]
pub(super) struct Round {
    pub(super) text: String,
    pub(super) steps: Vec<Step>,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Step {
    Setup(File),
    File(File, Hosts),
    Each(Action, Hosts),
    Cut(Hosts),
    Heal,
    NoAddress(Hosts, LinkNumber),
    Address(Hosts, LinkNumber),
    LinkDown(LinkNumber),
    QnetdDown,
    QnetdUp,
    Run(NodeNumber, Tool),
    Wait(Duration),
    Timed,
    Turn,
    Quorate(Hosts),
    Blocked(Hosts),
}

/// What happens to one host.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Action {
    Start,
    Stop,
    Kill,
    PowerOff,
    Pause,
    Resume,
    Reinstall,
    Snapshot,
    Restore,
    Unplug,
}

/// A call of one of corosync's tools.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Tool {
    Expected(u32),
    Votes(u32),
    Reload,
    Unblock,
    Status,
}

impl Script {
    /// Parses the notation.
    ///
    /// # Panics
    /// If a step is unknown.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        Self {
            rounds: text.split(';').map(Round::parse).collect(),
        }
    }

    pub(super) fn steps(&self) -> impl Iterator<Item = &Step> {
        self.rounds.iter().flat_map(|round| &round.steps)
    }

    pub(super) fn files(&self) -> impl Iterator<Item = &File> {
        self.steps().filter_map(|step| match step {
            Step::Setup(file) | Step::File(file, _) => Some(file),
            _ => None,
        })
    }
}

impl fmt::Display for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rounds: Vec<_> = self.rounds.iter().map(|it| it.text.as_str()).collect();
        f.write_str(&rounds.join("; "))
    }
}

impl Round {
    /// Whether the script says that these hosts have no quorum after this round.
    pub(super) fn blocks(&self, members: &Hosts) -> bool {
        self.steps.contains(&Step::Blocked(members.clone()))
    }

    /// Whether nothing happens but edits and reloads.
    pub(super) fn only_reloads(&self) -> bool {
        self.steps.iter().all(|step| {
            matches!(
                step,
                Step::File(..)
                    | Step::Run(_, Tool::Reload)
                    | Step::Turn
                    | Step::Quorate(_)
                    | Step::Blocked(_)
            )
        })
    }

    fn parse(text: &str) -> Self {
        Self {
            text: text.split_whitespace().collect::<Vec<_>>().join(" "),
            steps: text.split(',').map(Step::parse).collect(),
        }
    }
}

impl Step {
    /// Whether it gives a host its file or address, or stops one.
    pub(super) fn is_part_of_rollout(&self) -> bool {
        matches!(
            self,
            Self::File(..) | Self::Address(..) | Self::Each(Action::Stop, _)
        )
    }

    fn parse(text: &str) -> Self {
        let words: Vec<_> = text.split_whitespace().collect();
        let number = |word: &str| -> u32 { word.parse().expect("a number in a step") };
        let host = |word| hosts(word).pop_first().expect("a word has a letter");
        let link = |word: &str| word.parse().expect("a link in a step");
        match words[..] {
            ["setup", _, ..] => Self::Setup(File::parse(&words[1..])),
            ["file", who, ..] => Self::File(File::parse(&words[1..]), hosts(who)),
            ["copy", who, _, ..] => Self::File(File::parse(&words[2..]), hosts(who)),
            ["start", who] => Self::Each(Action::Start, hosts(who)),
            ["stop", who] => Self::Each(Action::Stop, hosts(who)),
            ["kill", who] => Self::Each(Action::Kill, hosts(who)),
            ["power-off", who] => Self::Each(Action::PowerOff, hosts(who)),
            ["pause", who] => Self::Each(Action::Pause, hosts(who)),
            ["resume", who] => Self::Each(Action::Resume, hosts(who)),
            ["reinstall", who] => Self::Each(Action::Reinstall, hosts(who)),
            ["snapshot", who] => Self::Each(Action::Snapshot, hosts(who)),
            ["restore", who] => Self::Each(Action::Restore, hosts(who)),
            ["unplug", who] => Self::Each(Action::Unplug, hosts(who)),
            ["cut", who] => Self::Cut(hosts(who)),
            ["heal"] => Self::Heal,
            ["no-address", who, on] => Self::NoAddress(hosts(who), link(on)),
            ["address", who, on] => Self::Address(hosts(who), link(on)),
            ["link-down", on] => Self::LinkDown(link(on)),
            ["qnetd-down"] => Self::QnetdDown,
            ["qnetd-up"] => Self::QnetdUp,
            ["expected", who, votes] => Self::Run(host(who), Tool::Expected(number(votes))),
            ["votes", who, votes] => Self::Run(host(who), Tool::Votes(number(votes))),
            ["reload", who] => Self::Run(host(who), Tool::Reload),
            ["unblock", who] => Self::Run(host(who), Tool::Unblock),
            ["quorate", who] => Self::Quorate(hosts(who)),
            ["blocked", who] => Self::Blocked(hosts(who)),
            ["wait", ms] => Self::Wait(Duration::from_millis(number(ms).into())),
            ["timed"] => Self::Timed,
            ["turn"] => Self::Turn,
            _ => panic!("no such step: {text:?}"),
        }
    }
}

/// The command line.
impl fmt::Display for Tool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Expected(votes) => write!(f, "corosync-quorumtool -e {votes}"),
            Self::Votes(votes) => write!(f, "corosync-quorumtool -v {votes}"),
            Self::Reload => f.write_str("corosync-cfgtool -R"),
            Self::Unblock => f.write_str("corosync-cmapctl -s quorum.cancel_wait_for_all u8 1"),
            Self::Status => f.write_str("corosync-quorumtool -p -s"),
        }
    }
}
