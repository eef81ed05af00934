//! `corosyncctl node`: lets machines join, and removes, moves and renames nodes while the cluster runs.

use std::{
    collections::BTreeSet,
    thread,
    time::{Duration, Instant},
};

use clap::Subcommand;
use config::{edit::ListedNode, invitation::InvitationLine};
use corosync_client::{
    CsError, Error,
    cfg::{Invitation, InvitationSecret},
};
use serde_json::json;
use zeroize::Zeroizing;

use super::{
    Exit,
    config::{File, Part, refused, report},
    print,
    snapshot::Snapshot,
    what_if::{self, Change},
};
use crate::{Failure, local_daemon::Daemon, node_list, say};

#[derive(Debug, Subcommand)]
pub(crate) enum Node {
    /// Let a new machine join. Prints the command to run there.
    ///
    /// The command works once. The machine gets the configuration and the cluster key from this node, over the TCP port
    /// with the number of the cluster's UDP port. Until then, nothing changes in the cluster. If NAME is a configured
    /// node that is absent, the new machine takes its place. Repeat the command to renew an invitation.
    Add {
        /// The name of the new node, usually its host name.
        name: String,
        /// Its addresses, one for each link. Default: those from which the machine reaches this node.
        #[arg(value_name = "ADDRESS")]
        addresses: Vec<String>,
        /// How long the command is valid, for example 90s, 10m or 2h.
        #[arg(long, value_name = "TIME", default_value = "1h", value_parser = seconds)]
        valid: u32,
    },
    /// Withdraw an invitation of `node add` that was not used yet.
    Revoke {
        /// The name of the node.
        name: String,
    },
    /// Remove a node from the cluster. If it runs, its daemon stops.
    Remove {
        /// The name of the node, or its nodeid.
        name: String,
        #[command(flatten)]
        part: Part,
    },
    /// Give a node other addresses. The machine must have them already.
    Move {
        /// The name of the node, or its nodeid.
        name: String,
        /// The new addresses, one for each of its links. Further links stay as they are.
        #[arg(value_name = "ADDRESS", required = true)]
        addresses: Vec<String>,
        #[command(flatten)]
        part: Part,
    },
    /// Give a node another name.
    Rename {
        /// The name of the node, or its nodeid.
        name: String,
        /// The new name.
        new_name: String,
        #[command(flatten)]
        part: Part,
    },
}

/// How long to wait until a removed node has left and the others use the new list.
const REMOVAL_MAX: Duration = Duration::from_secs(10);

pub(super) fn run(node: &Node, daemon: &Daemon, as_json: bool) -> Result<Exit, Failure> {
    match node {
        Node::Add { name, addresses, valid } => add(daemon, name, addresses, *valid, as_json),
        Node::Revoke { name } => revoke(daemon, name, as_json),
        Node::Remove { name, part } => remove(daemon, name, *part, as_json),
        Node::Move { name, addresses, part } => {
            let mut file = File::read(daemon)?;
            let place = file.numbered(name)?;
            file.text.move_node(place, addresses).map_err(refused)?;
            finish(
                file,
                daemon,
                *part,
                as_json,
                &format!("{name} has the address {}", addresses.join(" and ")),
            )
        }
        Node::Rename { name, new_name, part } => {
            let mut file = File::read(daemon)?;
            let place = file.numbered(name)?;
            file.text.change_node(place, "name", Some(new_name)).map_err(refused)?;
            finish(file, daemon, *part, as_json, &format!("{name} has the name {new_name}"))
        }
    }
}

fn finish(mut file: File, daemon: &Daemon, part: Part, as_json: bool, done: &str) -> Result<Exit, Failure> {
    match file.distribute(daemon, part, as_json)? {
        Some(exit) => Ok(exit),
        None => report(daemon, as_json, done),
    }
}

fn add(
    daemon: &Daemon,
    name: &str,
    addresses: &[String],
    seconds: u32,
    as_json: bool,
) -> Result<Exit, Failure> {
    let file = File::read(daemon)?;
    let known = file.find(name).ok();
    if let Some((_, Some(nodeid))) = known
        && Snapshot::take(daemon)?.is_here(nodeid)
    {
        return Err(Failure::new(format_args!("{name} is a member of the cluster already")));
    }
    if !addresses.is_empty()
        && let Some(exit) = rehearse(&file, known.map(|(place, _)| place), name, addresses, as_json)?
    {
        return Ok(exit);
    }
    let config = file.config()?;
    let own = config.cluster.local.addresses.iter().map(|(link, address)| (link.get(), address));
    let mut secret = Zeroizing::new([0; 16]);
    getrandom::fill(&mut *secret).map_err(Failure::new)?;
    let line = InvitationLine { secret: secret.clone(), addresses: own.collect() };
    let invitation = Invitation {
        seconds,
        secret: InvitationSecret(*secret),
        name: name.to_owned(),
        addresses: addresses.join(" "),
    };
    invite(daemon, &invitation)?;
    let command = format!("corosync join {}", line.to_text());
    let ports: BTreeSet<u16> = line.addresses.iter().map(|(_, address)| address.port()).collect();
    let ports: Vec<String> = ports.iter().map(u16::to_string).collect();
    let json = json!({
        "command": command,
        "valid_seconds": seconds,
        "addresses": line.addresses.iter().map(|(_, address)| address.to_string()).collect::<Vec<_>>(),
    });
    // Scripts and `ssh` need the command alone.
    if !as_json {
        say(&format!(
            "Run this command as root on {name}, where corosync is installed. It works once, within {}, and needs TCP port {} of this \
             node:",
            words(seconds),
            ports.join(" or ")
        ));
    }
    print(as_json, &json, &format!("{command}\n"))?;
    Ok(Exit::Done)
}

/// Checks whether the nodes would accept these addresses, before the administrator goes to the new machine.
fn rehearse(
    file: &File,
    place: Option<usize>,
    name: &str,
    addresses: &[String],
    as_json: bool,
) -> Result<Option<Exit>, Failure> {
    let mut text = file.text.clone();
    match place {
        Some(place) => text.move_node(place, addresses),
        None => text.add_node(&ListedNode {
            nodeid: Some(
                text.nodes().iter().filter_map(|node| node.nodeid).max().unwrap_or(0).saturating_add(1),
            ),
            name: Some(name.to_owned()),
            addresses: text.links(None, addresses.len()).into_iter().zip(addresses.iter().cloned()).collect(),
            votes: 1,
        }),
    }
    .map_err(refused)?;
    file.check(&text, as_json)
}

fn revoke(daemon: &Daemon, name: &str, as_json: bool) -> Result<Exit, Failure> {
    let invitation = Invitation {
        seconds: 0,
        secret: InvitationSecret::default(),
        name: name.to_owned(),
        addresses: String::new(),
    };
    invite(daemon, &invitation)?;
    let text = format!("the invitation for {name} is not valid any more");
    print(as_json, &json!({ "revoked": true, "message": text }), &format!("{text}\n"))?;
    Ok(Exit::Done)
}

fn invite(daemon: &Daemon, invitation: &Invitation) -> Result<(), Failure> {
    let name = &invitation.name;
    daemon.cfg()?.invite(invitation).map_err(|error| match error {
        Error::Service(CsError::NotExist) => Failure::new(format_args!(
            "this node has no open invitation for {name}: it was used, has expired, or is one of another node"
        )),
        Error::Service(CsError::InvalidParam) => Failure::new(format_args!("{name:?} cannot be the name of a node")),
        Error::Service(CsError::Busy) => Failure::new("too many invitations are open: revoke one"),
        Error::Service(CsError::Access) => Failure::new("only root may let machines join"),
        Error::Service(CsError::FailedOperation) => Failure::new(
            "the daemon cannot listen for the new machine; `journalctl -u corosync` says why. Often another program uses the TCP \
             port with the number of the cluster's UDP port",
        ),
        error => daemon.failure(&error, &error),
    })
}

fn remove(daemon: &Daemon, name: &str, part: Part, as_json: bool) -> Result<Exit, Failure> {
    let mut file = File::read(daemon)?;
    let (place, nodeid) = file.find(name)?;
    let snapshot = Snapshot::take(daemon)?;
    let member = nodeid.filter(|nodeid| snapshot.is_here(*nodeid));
    if let Some(nodeid) = member {
        if snapshot.members.len() == 1 {
            return Err(Failure::new(format_args!(
                "{name} is the only member here: stop its daemon instead, with `systemctl disable --now corosync`"
            )));
        }
        let change = Change { lost: BTreeSet::from([nodeid]), ..Change::default() };
        let keeps_quorum = snapshot.votes.is_none()
            || !snapshot.quorate
            || what_if::what_if(&snapshot, &change)?.rest.verdict.is_quorate();
        if !keeps_quorum && !part.force {
            return Err(Failure::with_code(
                format_args!(
                    "without {name}, the other nodes have no quorum: nothing has changed. Start the missing nodes first, or with two \
                     nodes run `corosyncctl config set quorum.two_node true`"
                ),
                Exit::NotQuorate as u8,
            ));
        }
    }
    file.text.remove_node(place).map_err(refused)?;
    if let Some(exit) = file.distribute(daemon, part, as_json)? {
        return Ok(exit);
    }
    if let Some(nodeid) = member.filter(|nodeid| *nodeid != snapshot.node) {
        wait_until_gone(daemon, nodeid)?;
    }
    if !as_json {
        say("The machine still has the cluster key. `corosyncctl key rotate` makes it worthless.");
    }
    if member == Some(snapshot.node) {
        // The daemon here is stopping, and answers nothing more.
        let text = "this node is removed from the cluster";
        print(as_json, &json!({ "applied": true, "message": text }), &format!("{text}\n"))?;
        return Ok(Exit::Done);
    }
    report(daemon, as_json, &format!("{name} is removed from the cluster"))
}

/// Waits until this node's daemon does not list the node any more.
fn wait_until_gone(daemon: &Daemon, nodeid: u32) -> Result<(), Failure> {
    let until = Instant::now() + REMOVAL_MAX;
    while node_list::nodes(&daemon.cmap()?)?.contains_key(&nodeid) {
        if Instant::now() >= until {
            return Err(Failure::new(format_args!(
                "node {nodeid} still runs: the new list applies when its daemon has stopped; `corosyncctl status` shows this"
            )));
        }
        thread::sleep(Duration::from_millis(20));
    }
    Ok(())
}

/// Parses a time such as `90s`, `10m` or `2h`.
pub(super) fn seconds(text: &str) -> Result<u32, String> {
    let wrong = || "expected a number with s, m, h or d, for example 30m".to_owned();
    let unit = match text.chars().last() {
        Some('s') => 1,
        Some('m') => 60,
        Some('h') => 3_600,
        Some('d') => 86_400,
        _ => return Err(wrong()),
    };
    let number: u32 = text[..text.len() - 1].parse().map_err(|_| wrong())?;
    number.checked_mul(unit).filter(|seconds| *seconds > 0).ok_or_else(wrong)
}

/// A number of seconds in its largest unit, if it is a multiple of that.
fn words(seconds: u32) -> String {
    let units = [(86_400, "day"), (3_600, "hour"), (60, "minute"), (1, "second")];
    let found =
        units.into_iter().find(|(length, _)| seconds.is_multiple_of(*length)).unwrap_or((1, "second"));
    let count = seconds / found.0;
    format!("{count} {}{}", found.1, if count == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_has_a_number_and_a_unit() {
        assert_eq!(["90s", "10m", "2h", "1d"].map(seconds), [Ok(90), Ok(600), Ok(7_200), Ok(86_400)]);
        for text in ["", "5", "h", "-1h", "0s", "99999999d", "1w", "ü"] {
            assert!(seconds(text).is_err(), "{text}");
        }
        assert_eq!([90, 600, 3_600, 172_800].map(words), ["90 seconds", "10 minutes", "1 hour", "2 days"]);
    }
}
