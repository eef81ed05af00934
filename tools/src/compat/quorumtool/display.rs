//! Prints quorum, votes and members.

use std::{
    io::{self, Write},
    str::FromStr,
};

use corosync_client::{
    quorum::RingId,
    votequorum::{Info, InfoFlags},
};
use diagnosis::printable;
use serde_json::{Value as Json, json};

use crate::{Failure, node_list::Node};

/// All data of a report.
#[derive(Clone, Debug)]
pub(crate) struct Report {
    pub(crate) provider: Option<String>,
    /// Nodeid of this node.
    pub(crate) local: u32,
    pub(crate) ring: RingId,
    pub(crate) quorate: bool,
    /// The force that is in effect.
    pub(crate) forced: Option<String>,
    /// Why quorum or the votes of the file are withheld, and the way out.
    pub(crate) waiting: Option<String>,
    /// `None` without a quorum provider.
    pub(crate) votes: Option<Info>,
    /// The quorum device that is registered on this node, or else on another member.
    pub(crate) device: Option<Device>,
    pub(crate) members: Vec<Member>,
}

/// A quorum device.
#[derive(Clone, Debug)]
pub(crate) struct Device {
    pub(crate) name: String,
    pub(crate) votes: u32,
    /// Whether it votes for this node.
    pub(crate) casts: bool,
    /// How many of its votes count now.
    pub(crate) cast: u32,
}

/// A member of the ring.
#[derive(Clone, Debug)]
pub(crate) struct Member {
    pub(crate) nodeid: u32,
    pub(crate) votes: u32,
    pub(crate) flags: InfoFlags,
    pub(crate) node: Node,
    pub(crate) is_local: bool,
}

/// Output options.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Style {
    /// Show the column of the quorum device, even if none is registered.
    pub(crate) device: bool,
    pub(crate) hexadecimal: bool,
    /// Show addresses instead of names.
    pub(crate) addresses: bool,
    /// Show the addresses of all links.
    pub(crate) all: bool,
    pub(crate) order: Order,
}

/// The order of members.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) enum Order {
    #[default]
    AsTheyCome,
    Name,
    Number,
}

impl FromStr for Order {
    type Err = Failure;

    fn from_str(text: &str) -> Result<Self, Failure> {
        match text {
            "a" => Ok(Self::AsTheyCome),
            "n" => Ok(Self::Name),
            "i" => Ok(Self::Number),
            _ => Err(Failure::new(
                "Invalid ordering option. valid orders are a(address), i(node ID) or n(name)",
            )),
        }
    }
}

impl Report {
    /// Prints the whole report, in the format of corosync's tool.
    pub(crate) fn print(&self, out: &mut dyn Write, style: &Style) -> io::Result<()> {
        let RingId { nodeid, seq } = self.ring;
        let quorate = if self.quorate { "Yes" } else { "No" };
        let provider = self.provider.as_deref().unwrap_or("none");
        let local = if style.hexadecimal {
            format!("{:#010x}", self.local)
        } else {
            self.local.to_string()
        };
        writeln!(out, "Quorum information\n------------------")?;
        writeln!(
            out,
            "Date:             {}",
            jiff::ZonedDateTime::now().strftime("%a %b %e %H:%M:%S %Y")
        )?;
        writeln!(out, "Quorum provider:  {provider}")?;
        writeln!(out, "Nodes:            {}", self.members.len())?;
        writeln!(out, "Node ID:          {local}")?;
        writeln!(out, "Ring ID:          {nodeid:x}.{seq:x}")?;
        writeln!(out, "Quorate:          {quorate}")?;
        if let Some(votes) = &self.votes {
            let blocked = if self.quorate {
                " "
            } else {
                "Activity blocked"
            };
            writeln!(out, "\nVotequorum information\n----------------------")?;
            writeln!(out, "Expected votes:   {}", votes.expected_votes)?;
            writeln!(out, "Highest expected: {}", votes.highest_expected)?;
            writeln!(out, "Total votes:      {}", votes.total_votes)?;
            writeln!(out, "Quorum:           {} {blocked}", votes.quorum)?;
            write!(out, "Flags:            ")?;
            for word in words(votes.flags) {
                write!(out, "{word} ")?;
            }
            writeln!(out)?;
        }
        // pcs takes all lines after the next heading for nodes, and any text on stderr for a failure.
        if let Some(forced) = &self.forced {
            writeln!(out, "Forced:           {}", printable(forced))?;
        }
        if let Some(waiting) = &self.waiting {
            writeln!(out, "Waiting:          {}", printable(waiting))?;
        }
        self.print_members(out, style)
    }

    /// Prints only the membership information.
    pub(crate) fn print_members(&self, out: &mut dyn Write, style: &Style) -> io::Result<()> {
        let device = style.device || self.device.is_some();
        writeln!(out, "\nMembership information\n----------------------")?;
        writeln!(
            out,
            "    Nodeid      Votes{} Name",
            if device { "    Qdevice" } else { "" }
        )?;
        for member in self.ordered(style) {
            let number = number(member.nodeid, style);
            let local = if member.is_local { " (local)" } else { "" };
            let device = if device {
                format!(" {:>10}", device_words(member.flags))
            } else {
                String::new()
            };
            writeln!(
                out,
                "{number} {:>10}{device} {}{local}",
                member.votes,
                printable(&names(&member.node, style).join(", "))
            )?;
        }
        if let Some(Device {
            name,
            votes,
            casts,
            cast,
        }) = &self.device
        {
            let rest = if *casts && cast == votes {
                String::new()
            } else {
                format!(" (votes {votes})")
            };
            writeln!(
                out,
                "{} {cast:>10} {:>10} {}{rest}",
                number(0, style),
                "",
                printable(name)
            )?;
        }
        Ok(())
    }

    /// The whole report as JSON.
    pub(crate) fn json(&self, style: &Style) -> Json {
        let mut report = json!({
            "provider": self.provider,
            "nodeid": self.local,
            "ring_id": {"nodeid": self.ring.nodeid, "seq": self.ring.seq},
            "quorate": self.quorate,
            "forced": self.forced,
            "waiting": self.waiting,
            "members": self.json_members(style),
        });
        if let Some(votes) = &self.votes {
            report["votequorum"] = json!({
                "expected_votes": votes.expected_votes,
                "highest_expected": votes.highest_expected,
                "total_votes": votes.total_votes,
                "quorum": votes.quorum,
                "flags": words(votes.flags).collect::<Vec<_>>(),
            });
        }
        if let Some(device) = &self.device {
            report["qdevice"] =
                json!({"name": device.name, "votes": device.votes, "casts": device.casts});
        }
        report
    }

    /// The members as JSON.
    pub(crate) fn json_members(&self, style: &Style) -> Json {
        let member = |member: &Member| {
            json!({
                "nodeid": member.nodeid,
                "votes": member.votes,
                "name": member.node.name,
                "addresses": member.node.addresses.values().collect::<Vec<_>>(),
                "local": member.is_local,
                "qdevice": device_words(member.flags),
            })
        };
        self.ordered(style).into_iter().map(member).collect()
    }

    fn ordered(&self, style: &Style) -> Vec<&Member> {
        let mut members: Vec<&Member> = self.members.iter().collect();
        match style.order {
            Order::AsTheyCome => {}
            Order::Name => members.sort_by_cached_key(|member| names(&member.node, style)),
            Order::Number => members.sort_by_key(|member| member.nodeid),
        }
        members
    }
}

/// The name of a node. Its addresses, if they are requested or it has no name.
fn names(node: &Node, style: &Style) -> Vec<String> {
    match &node.name {
        Some(name) if !style.addresses => vec![name.clone()],
        _ => node
            .addresses
            .values()
            .take(if style.all { usize::MAX } else { 1 })
            .cloned()
            .collect(),
    }
}

fn number(nodeid: u32, style: &Style) -> String {
    if style.hexadecimal {
        format!("{nodeid:#010x}")
    } else {
        format!("{nodeid:>10}")
    }
}

/// The words for the flags, as corosync prints them.
fn words(flags: InfoFlags) -> impl Iterator<Item = &'static str> {
    let all = [
        (InfoFlags::TWO_NODE, "2Node"),
        (InfoFlags::QUORATE, "Quorate"),
        (InfoFlags::WAIT_FOR_ALL, "WaitForAll"),
        (InfoFlags::LAST_MAN_STANDING, "LastManStanding"),
        (InfoFlags::AUTO_TIE_BREAKER, "AutoTieBreaker"),
        (InfoFlags::ALLOW_DOWNSCALE, "AllowDownscale"),
        (InfoFlags::QDEVICE_REGISTERED, "Qdevice"),
    ];
    all.into_iter()
        .filter(move |(flag, _)| flags.contains(*flag))
        .map(|(_, word)| word)
}

/// The state of a member's quorum device: alive, votes, master wins. `NR` if none is registered.
fn device_words(flags: InfoFlags) -> String {
    if !flags.contains(InfoFlags::QDEVICE_REGISTERED) {
        return "NR".to_owned();
    }
    let word =
        |flag, yes: &'static str, no: &'static str| if flags.contains(flag) { yes } else { no };
    [
        word(InfoFlags::QDEVICE_ALIVE, "A", "NA"),
        word(InfoFlags::QDEVICE_CAST_VOTE, "V", "NV"),
        word(InfoFlags::QDEVICE_MASTER_WINS, "MW", "NMW"),
    ]
    .join(",")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn report() -> Report {
        let member = |nodeid: u32, name: &str| Member {
            nodeid,
            votes: 1,
            flags: InfoFlags::QUORATE,
            node: Node {
                name: Some(name.to_owned()),
                addresses: BTreeMap::from([
                    (0, format!("10.77.0.{nodeid}")),
                    (1, format!("10.78.0.{nodeid}")),
                ]),
            },
            is_local: nodeid == 1,
        };
        Report {
            forced: None,
            waiting: None,
            provider: Some("corosync_votequorum".to_owned()),
            local: 1,
            ring: RingId { nodeid: 1, seq: 13 },
            quorate: true,
            votes: Some(Info {
                nodeid: 1,
                state: corosync_client::votequorum::NodeState::Member,
                votes: 1,
                expected_votes: 3,
                highest_expected: 3,
                total_votes: 2,
                quorum: 2,
                flags: InfoFlags::QUORATE,
                qdevice_votes: 0,
                qdevice_name: None,
            }),
            device: None,
            members: vec![member(1, "omega"), member(2, "beta")],
        }
    }

    /// The report without the line with the date.
    fn printed(report: &Report, style: &Style) -> String {
        let mut out = Vec::new();
        report
            .print(&mut out, style)
            .expect("a vector takes everything");
        let text = String::from_utf8(out).expect("text");
        text.lines()
            .filter(|line| !line.starts_with("Date:"))
            .map(|line| format!("{line}\n"))
            .collect()
    }

    #[test]
    fn a_report_looks_as_corosync_prints_it() {
        let wanted = "Quorum information\n------------------\nQuorum provider:  corosync_votequorum\n\
                      Nodes:            2\nNode ID:          1\nRing ID:          1.d\nQuorate:          Yes\n\n\
                      Votequorum information\n----------------------\nExpected votes:   3\n\
                      Highest expected: 3\nTotal votes:      2\nQuorum:           2  \nFlags:            Quorate \n\n\
                      Membership information\n----------------------\n    Nodeid      Votes Name\n\
                      \x20        1          1 omega (local)\n         2          1 beta\n";
        assert_eq!(printed(&report(), &Style::default()), wanted);
    }

    #[test]
    fn without_quorum_activity_is_blocked() {
        let mut report = report();
        report.quorate = false;
        report.votes.as_mut().expect("votes").flags = InfoFlags(1 + 4);
        let text = printed(&report, &Style::default());
        assert!(text.contains("Quorate:          No\n"), "{text}");
        assert!(
            text.contains(
                "Quorum:           2 Activity blocked\nFlags:            2Node WaitForAll \n"
            ),
            "{text}"
        );
    }

    #[test]
    fn a_device_has_a_column_and_a_row() {
        let mut report = report();
        report.device = Some(Device {
            name: "Qdevice".to_owned(),
            votes: 1,
            casts: false,
            cast: 0,
        });
        report.members[0].flags = InfoFlags(64 + 128 + 2);
        let text = printed(&report, &Style::default());
        let wanted = "    Nodeid      Votes    Qdevice Name\n         1          1   A,NV,NMW omega (local)\n\
                      \x20        2          1         NR beta\n         0          0            Qdevice (votes 1)\n";
        assert!(text.ends_with(wanted), "{text}");
        report.device = Some(Device {
            name: "Qdevice".to_owned(),
            votes: 1,
            casts: true,
            cast: 1,
        });
        let text = printed(&report, &Style::default());
        assert!(
            text.ends_with("         0          1            Qdevice\n"),
            "{text}"
        );
    }

    #[test]
    fn a_name_cannot_control_the_terminal() {
        let mut report = report();
        report.members[0].node.name = Some("al\u{202e}pha".to_owned());
        report.waiting = Some("for be\u{1b}ta".to_owned());
        let text = printed(&report, &Style::default());
        assert!(
            text.contains("al pha") && text.contains("for be ta"),
            "{text}"
        );
    }

    #[test]
    fn members_are_named_and_ordered_as_asked_for() {
        let rows = |style: Style| {
            let text = printed(&report(), &style);
            text.lines()
                .rev()
                .take(2)
                .map(str::to_owned)
                .collect::<Vec<_>>()
        };
        let by_name = rows(Style {
            order: Order::Name,
            hexadecimal: true,
            ..Style::default()
        });
        assert_eq!(
            by_name,
            [
                "0x00000001          1 omega (local)",
                "0x00000002          1 beta"
            ]
        );
        let addresses = rows(Style {
            addresses: true,
            all: true,
            ..Style::default()
        });
        assert_eq!(addresses[0], "         2          1 10.77.0.2, 10.78.0.2");
    }
}
