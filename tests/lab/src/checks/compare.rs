//! Runs a program with our daemon and with Debian's corosync, on three nodes with the same files,
//! and compares the output line by line. Values that may differ are masked.

use std::{collections::BTreeSet, fmt::Write as _, path::Path};

use crate::{Client, ClientOptions, Cluster, Flavour, HANG, Spec, eventually};

/// The result of one command with each of the two daemons: its output, each line of its errors, and
/// its exit status.
#[derive(Clone, Debug)]
pub struct Pair {
    /// The program and its arguments.
    pub command: String,
    /// The result with our daemon.
    pub ours: String,
    /// The result with Debian's corosync.
    pub theirs: String,
}

/// Runs commands one after the other on node 2, first in a cluster of Debian's corosync, then in
/// one of our daemon.
#[must_use]
pub fn run_both(program: impl AsRef<Path>, commands: &[&[&str]]) -> Vec<Pair> {
    let program = program.as_ref();
    let theirs = run_all(Flavour::Debian, program, commands);
    // With `DEBIAN_COROSYNC=1`, corosync is compared with itself. Values that are not masked would
    // then differ.
    let ours = run_all(Flavour::under_test(), program, commands);
    let pairs = commands.iter().zip(ours.into_iter().zip(theirs));
    pairs
        .map(|(arguments, (ours, theirs))| {
            let command = format!("{} {}", program.display(), arguments.join(" "));
            Pair {
                command,
                ours,
                theirs,
            }
        })
        .collect()
}

/// Each command's exit status, output and errors, as one text.
fn run_all(flavour: Flavour, program: &Path, commands: &[&[&str]]) -> Vec<String> {
    let cluster = Cluster::start(Spec {
        flavour,
        hosts: true,
        ..Spec::default()
    });
    let groups: &[&str] = if program.ends_with("corosync-cpgtool") {
        &["one", "group\u{1}two"]
    } else {
        &["one"]
    };
    // The clients are returned when the three nodes have formed one ring.
    let mut clients: Vec<Client> = groups
        .iter()
        .flat_map(|&group| {
            cluster.clients(&ClientOptions {
                group: group.into(),
                ..ClientOptions::default()
            })
        })
        .collect();
    if !program.ends_with("corosync-cpgtool") {
        cluster.watch(2, 1, false).wait_quorum(0, true, &[1, 2, 3]);
    }
    let texts = commands.iter().map(|arguments| {
        wait_applied(&cluster, &mut clients[1]);
        let output = cluster.run_on(2, program, *arguments);
        let mut text = String::from_utf8_lossy(&output.stdout).into_owned();
        for line in String::from_utf8_lossy(&output.stderr).lines() {
            writeln!(text, "(error) {line}").expect("write to a string");
        }
        writeln!(text, "(status) {:?}", output.status.code()).expect("write to a string");
        for (client, node) in clients.iter().zip([1, 2, 3].into_iter().cycle()) {
            // Columns are as wide as the longest pid.
            text = text.replace(
                &format!("{:>10}", client.pid()),
                &format!("{:>10}", format!("client{node}")),
            );
            text = replace_number(&text, client.pid(), &format!("client{node}"));
        }
        text
    });
    texts.collect()
}

/// Waits until the earlier commands have taken effect on node 2, where `client` runs. A change of
/// votes, for example, is acknowledged before the ring has ordered it.
fn wait_applied(cluster: &Cluster, client: &mut Client) {
    client.command("send 1");
    client.drain();
    if cluster.spec().flavour == Flavour::Ours {
        let decided = eventually(HANG, || cluster.has_decided(2).then_some(()));
        assert!(
            decided.is_some(),
            "the votes are still changing:\n{}",
            cluster.node(2).log()
        );
    }
}

/// Replaces a number with a name, but not digits that are part of a longer number.
fn replace_number(text: &str, number: u32, name: &str) -> String {
    let digits = number.to_string();
    let is_digit = |next: Option<char>| next.is_some_and(|next| next.is_ascii_digit());
    let mut out = String::new();
    let mut rest = text;
    while let Some(at) = rest.find(&digits) {
        let (before, behind) = (&rest[..at], &rest[at + digits.len()..]);
        let inside = is_digit(before.chars().next_back().or(out.chars().next_back()))
            || is_digit(behind.chars().next());
        out.push_str(before);
        out.push_str(if inside { &digits } else { name });
        rest = behind;
    }
    out + rest
}

/// Compares all lines after `mask`, except for lines that contain one of `except`.
///
/// # Panics
/// If they differ.
pub fn assert_same_lines(pairs: &[Pair], mask: impl Fn(&str) -> String, except: &[&str]) {
    let mut report = String::new();
    for pair in pairs {
        let masked = |text: &str| {
            let lines = text
                .lines()
                .filter(|line| !except.iter().any(|part| line.contains(part)));
            lines.map(&mask).collect::<Vec<_>>()
        };
        let (ours, theirs) = (masked(&pair.ours), masked(&pair.theirs));
        if ours != theirs {
            write!(report, "\n{}\n", pair.command).expect("write to a string");
            for line in &theirs {
                let sign = if ours.contains(line) { ' ' } else { '-' };
                writeln!(report, "  {sign} {line}").expect("write to a string");
            }
            for line in ours.iter().filter(|line| !theirs.contains(line)) {
                writeln!(report, "  + {line}").expect("write to a string");
            }
        }
    }
    assert!(report.is_empty(), "- corosync, + ours:{report}");
}

/// Compares the lines after `mask`, in any order. A line that contains one of `absent` may be
/// missing with our daemon; one that contains one of `extra` may be additional.
///
/// # Panics
/// If they differ.
pub fn assert_same_sets(
    pairs: &[Pair],
    mask: impl Fn(&str) -> String,
    absent: &[&str],
    extra: &[&str],
) {
    let contains = |line: &str, parts: &[&str]| parts.iter().any(|part| line.contains(part));
    for pair in pairs {
        let lines = |text: &str| text.lines().map(&mask).collect::<BTreeSet<_>>();
        let (ours, theirs) = (lines(&pair.ours), lines(&pair.theirs));
        let missing: Vec<_> = theirs
            .difference(&ours)
            .filter(|line| !contains(line, absent))
            .collect();
        let additional: Vec<_> = ours
            .difference(&theirs)
            .filter(|line| !contains(line, extra))
            .collect();
        assert!(
            missing.is_empty() && additional.is_empty(),
            "{}: only with corosync {missing:#?}\nonly with ours {additional:#?}",
            pair.command
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_is_replaced_and_digits_of_a_longer_one_are_not() {
        let masked = replace_number("955, 9551 1955 955.955", 955, "client1");
        assert_eq!(masked, "client1, 9551 1955 client1.client1");
        assert_eq!(
            replace_number("18446744073709551615", 9551, "client1"),
            "18446744073709551615"
        );
    }
}
