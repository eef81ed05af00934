//! `corosyncctl node`: lists, adds, removes, readdresses and renames nodes in a running cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    path::Path,
    time::Duration,
};

use clap::Subcommand;
use config::{
    edit::ListedNode,
    invitation::{InvitationLine, Invitee},
};
use corosync_client::admin::{Command, Invitation, InvitationSecret, NodeState, Remedy};
use serde::Serialize;
use zeroize::Zeroizing;

use super::{
    Exit,
    addresses::are_those_of,
    admit,
    command::{self, Outcome, Report},
    config::{File, Force, NodeEntry, conflict, refused, report},
    findings::time_in_words,
    key, print,
    style::{Text, Tone, heading, plain},
};
use crate::{Failure, join, local_daemon::Daemon, proxmox, say, watchdog};

#[derive(Debug, Subcommand)]
pub(crate) enum Node {
    /// List the nodes with their state, votes and addresses.
    List,
    /// Add a node: print a single-use invitation for `corosync-rs join` on the new machine.
    ///
    /// The new machine fetches the configuration and the cluster key from this node over TCP, on
    /// the same port number as the cluster's UDP port. The cluster does not change until then. If
    /// NAME is a configured node that is absent, the new machine replaces it. Repeat the command to
    /// renew an invitation.
    ///
    /// If NAME is a member already, nothing changes. The line that is printed then admits no
    /// machine, and `corosync-rs join` succeeds with it only on that member.
    ///
    /// The invitation is a secret. Over SSH:
    /// `corosyncctl node add NAME | ssh root@NAME corosync-rs join`.
    Add {
        /// The name of the new node, usually its host name.
        name: String,
        /// Its addresses, one for each link. Default: those from which the machine reaches this
        /// node.
        #[arg(value_name = "ADDRESS")]
        addresses: Vec<String>,
        /// How long the invitation is valid, for example 90s, 10m or 2h.
        #[arg(long, value_name = "TIME", default_value = "1h")]
        #[arg(value_parser = |text: &str| crate::duration::seconds(text, 1..=u32::MAX))]
        valid: u32,
    },
    /// Revoke an unused invitation from `node add`.
    Revoke {
        /// The name of the node.
        name: String,
    },
    /// Remove a node from the cluster, and rotate the cluster key. Its daemon stops.
    ///
    /// The rotation needs all remaining nodes. If it is not possible, the node is removed anyway,
    /// and the command says what to do. Disconnect a machine that may be hostile first.
    ///
    /// If there is no such node, nothing changes, and the command succeeds.
    Remove {
        /// The name of the node, or its nodeid.
        name: String,
        #[command(flatten)]
        force: Force,
    },
    /// Change a node's addresses. It needs a second working link, or must be stopped.
    Move {
        /// The name of the node, or its nodeid.
        name: String,
        /// The new addresses, one for each of its links. Further links stay as they are.
        #[arg(value_name = "ADDRESS", required = true)]
        addresses: Vec<String>,
        #[command(flatten)]
        force: Force,
    },
    /// Rename a node.
    Rename {
        /// The name of the node, or its nodeid.
        name: String,
        /// The new name.
        new_name: String,
        #[command(flatten)]
        force: Force,
    },
    /// Let a node that was lost repeatedly join now: end its flap damping.
    ///
    /// Run this on a member of the ring that keeps the node out. The ring also forgets how often it
    /// has lost the node.
    Admit {
        /// The name of the node, or its nodeid.
        name: String,
    },
}

/// A row of `node list`.
#[derive(Serialize)]
struct Listed<'a> {
    nodeid: u32,
    name: Option<&'a str>,
    member: bool,
    votes: u32,
    addresses: &'a [IpAddr],
}

/// The output of `node add`.
#[derive(Serialize)]
struct Invited<'a> {
    outcome: Outcome,
    invitation: &'a str,
    valid_seconds: u32,
    addresses: Vec<SocketAddr>,
}

/// How long to wait until a removed node has left and the others use the new list.
const REMOVAL_MAX: Duration = Duration::from_secs(10);

pub(super) fn run(node: &Node, daemon: &Daemon, as_json: bool) -> Result<Exit, Failure> {
    match node {
        Node::List => list(daemon, as_json),
        // On Proxmox, pvecm manages the nodes. Its next edit would undo a change that is made here.
        Node::Add { .. } | Node::Remove { .. } | Node::Rename { .. } if proxmox::uses(daemon) => {
            Err(refused(proxmox::OWNS_NODES))
        }
        Node::Add {
            name,
            addresses,
            valid,
        } => add(daemon, name, addresses, *valid, as_json),
        Node::Admit { name } => admit::run(name, daemon, as_json),
        Node::Revoke { name } => revoke(daemon, name, as_json),
        Node::Remove { name, force } => remove(daemon, name, *force, as_json),
        Node::Move {
            name,
            addresses,
            force,
        } => {
            let mut file = File::read(daemon)?;
            let index = file.numbered(name)?;
            file.text.move_node(index, addresses).map_err(refused)?;
            let done = format!("{name} now has the address {}", addresses.join(" and "));
            file.apply(daemon, *force, as_json, &done)
        }
        Node::Rename {
            name,
            new_name,
            force,
        } => {
            let mut file = File::read(daemon)?;
            let index = file.numbered(name)?;
            config::edit::check_node_name(new_name).map_err(refused)?;
            file.text
                .change_node(index, "name", Some(new_name))
                .map_err(refused)?;
            let done = format!("node {name} was renamed to {new_name}");
            file.apply(daemon, *force, as_json, &done)
        }
    }
}

fn list(daemon: &Daemon, as_json: bool) -> Result<Exit, Failure> {
    let state = daemon.admin().node()?;
    let mut rows = vec![heading(&["ID", "NAME", "STATE", "VOTES", "ADDRESSES"])];
    let mut listed = Vec::new();
    for (&nodeid, node) in &state.nodes {
        let member = state.is_member(nodeid);
        let name = node.name.as_deref();
        let place = match member {
            _ if nodeid == state.node => plain("this node"),
            true => Tone::Good.of("member"),
            false => Tone::Bad.of("not in the ring"),
        };
        rows.push(vec![
            plain(nodeid),
            plain(name.unwrap_or("-")),
            place,
            plain(node.votes),
            plain(join(&node.addresses, " ")),
        ]);
        listed.push(Listed {
            nodeid,
            name,
            member,
            votes: node.votes,
            addresses: &node.addresses,
        });
    }
    let mut text = Text::default();
    text.table(rows);
    print(
        as_json,
        &BTreeMap::from([("nodes", listed)]),
        &text.to_string(),
    )?;
    Ok(Exit::Done)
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
    if known.is_none() {
        config::edit::check_node_name(name).map_err(refused)?;
    }
    let config = file.config()?;
    let nodeid = known.and_then(|entry| entry.nodeid);
    let listed = config
        .cluster
        .nodes
        .iter()
        .find(|node| Some(node.node.get()) == nodeid);
    let links = listed.iter().flat_map(|node| node.addresses.iter());
    let present: Vec<IpAddr> = links.map(|(_, address)| address.ip()).collect();
    let is_as_listed = listed.is_some() && are_those_of(addresses, &present);
    let invitee = Invitee {
        name: listed.map_or(name, |node| &node.name),
        since: if is_as_listed {
            0
        } else {
            config.version().saturating_add(1)
        },
    };
    let mut secret = Zeroizing::new([0; 16]);
    getrandom::fill(&mut *secret).map_err(Failure::new)?;
    invitee.tag(&mut secret, &config);

    if nodeid.is_some_and(|nodeid| file.state.is_member(nodeid)) {
        if !is_as_listed {
            return Err(conflict(format_args!(
                "{name} is already a member of the cluster, but at {}, not at {}; see \"Change a \
                 node's address\" in /usr/share/doc/corosync-rs/operations.md",
                join(&present, " and "),
                addresses.join(" and ")
            )));
        }
        return confirm_member(name, secret, as_json);
    }
    if !addresses.is_empty()
        && let Some(exit) = dry_run(&file, known, name, addresses, as_json)?
    {
        return Ok(exit);
    }
    let own = config
        .cluster
        .local
        .addresses
        .iter()
        .map(|(link, address)| (link.get(), address));
    let line = InvitationLine {
        secret: secret.clone(),
        addresses: own.collect(),
    };
    let invitation = Invitation {
        seconds,
        secret: InvitationSecret(*secret),
        name: name.to_owned(),
        addresses: addresses.to_vec(),
    };
    command::run(daemon, &Command::Invite(invitation), "")?;
    let text = line.to_text();
    let ports: BTreeSet<u16> = line
        .addresses
        .iter()
        .map(|(_, address)| address.port())
        .collect();
    let addresses = line.addresses.iter().map(|(_, address)| *address).collect();
    // The instructions go to stderr, because scripts and `ssh` need only the invitation on stdout.
    if !as_json {
        say(&format!(
            "Run `corosync-rs join` as root on {name}, and paste this invitation when it asks. It \
             connects to TCP port {} on this node.\nThe invitation gives access to the cluster \
             key, can be used once, and expires in {}:",
            join(ports, " or "),
            words(seconds)
        ));
    }
    print(
        as_json,
        &Invited {
            outcome: Outcome::Applied,
            invitation: &text,
            valid_seconds: seconds,
            addresses,
        },
        &format!("{text}\n"),
    )?;
    Ok(Exit::Done)
}

/// Prints a line in place of an invitation. With no line at all, `corosync-rs join` at the other end
/// of a pipe could not tell this case from a failure, or its own cluster from another.
fn confirm_member(name: &str, secret: Zeroizing<[u8; 16]>, as_json: bool) -> Result<Exit, Failure> {
    let addresses = Vec::new();
    let text = InvitationLine { secret, addresses }.to_text();
    if !as_json {
        say(&format!(
            "{name} is already a member of the cluster: nothing has changed.\nThis line admits no \
             machine. It only confirms the membership to `corosync-rs join` on {name}:"
        ));
    }
    let json = Invited {
        outcome: Outcome::Unchanged,
        invitation: &text,
        valid_seconds: 0,
        addresses: Vec::new(),
    };
    print(as_json, &json, &format!("{text}\n"))?;
    Ok(Exit::Done)
}

/// Checks whether the nodes would accept these addresses, before the administrator switches to the
/// new machine.
fn dry_run(
    file: &File,
    known: Option<NodeEntry>,
    name: &str,
    addresses: &[String],
    as_json: bool,
) -> Result<Option<Exit>, Failure> {
    let mut text = file.text.clone();
    match known {
        Some(entry) => text.move_node(entry.index, addresses),
        None => text.add_node(&ListedNode {
            nodeid: Some(
                text.nodes()
                    .iter()
                    .filter_map(|node| node.nodeid)
                    .max()
                    .unwrap_or(0)
                    .saturating_add(1),
            ),
            name: Some(name.to_owned()),
            addresses: text
                .links(None, addresses.len())
                .into_iter()
                .zip(addresses.iter().cloned())
                .collect(),
            votes: 1,
        }),
    }
    .map_err(refused)?;
    file.check(&text, as_json)
}

fn revoke(daemon: &Daemon, name: &str, as_json: bool) -> Result<Exit, Failure> {
    command::run(
        daemon,
        &Command::Revoke {
            name: name.to_owned(),
        },
        "",
    )?;
    Report::new(
        Outcome::Applied,
        format!("the invitation for {name} was revoked"),
    )
    .print(as_json)
}

/// Waits until the removed node is no longer a voter, because a key rotation is refused while a
/// voter is absent. If another node is absent, too, the rotation fails anyway, so this does not
/// wait.
fn await_end_of_vote(daemon: &Daemon, removed: Option<u32>) {
    let is_decided = |state: &NodeState| {
        let is_gone = removed.is_none_or(|node| !state.nodes.contains_key(&node));
        let mut others = state.nodes.keys().filter(|node| Some(**node) != removed);
        is_gone || others.any(|node| !state.is_member(*node))
    };
    // If this fails, so does the rotation, which says what to do.
    drop(command::wait_for_ring(daemon, REMOVAL_MAX, is_decided));
}

fn remove(daemon: &Daemon, name: &str, force: Force, as_json: bool) -> Result<Exit, Failure> {
    let mut file = File::read(daemon)?;
    let Ok(NodeEntry { index, nodeid }) = file.find(name) else {
        return confirm_absence(daemon, &file, name, as_json);
    };
    let own = file.state.node;
    let member = nodeid.filter(|nodeid| file.state.is_member(*nodeid));
    if member.is_some() && file.state.view.members.len() == 1 {
        return Err(Failure::new(format_args!(
            "{name} is the only member here, so no node would be left to store its removal"
        )));
    }
    // A removed member's daemon exits by itself, so systemd would leave sbd running there.
    if member.is_some() && watchdog::diskless_sbd(daemon).is_some() {
        return Err(Failure::new(format_args!(
            "diskless sbd would reset {name} after its daemon has exited: {}",
            Remedy::StopBeforeRemoval
        )));
    }
    file.removed = nodeid;
    file.text.remove_node(index).map_err(refused)?;
    if let Some(exit) = file.distribute(daemon, force, as_json)? {
        return Ok(exit);
    }
    let is_listed = |state: &NodeState, nodeid| {
        state
            .nodes
            .get(&nodeid)
            .is_some_and(|node| !node.is_removed)
    };
    if let Some(nodeid) = member.filter(|nodeid| *nodeid != own)
        && is_listed(
            &command::wait_for_ring(daemon, REMOVAL_MAX, |state| !is_listed(state, nodeid))?,
            nodeid,
        )
    {
        return Err(Failure::new(format_args!(
            "node {nodeid} is still running: the new list applies when its daemon has stopped; \
             `corosyncctl status` shows this"
        )));
    }
    let done = if member == Some(own) {
        "this node was removed from the cluster".to_owned()
    } else {
        format!("{name} was removed from the cluster")
    };
    let mut lines = vec![done];
    // The removed machine still has a valid cluster key until that is rotated.
    if file.state.host.config.key.is_some() {
        lines.push(if member == Some(own) {
            format!(
                "warning: it still has the cluster key, and can no longer rotate it: {}.",
                Remedy::RotateAfterRemoval
            )
        } else {
            await_end_of_vote(daemon, nodeid);
            key::rotate_after_removal(daemon)
        });
    }
    if file.text.get("quorum.arbiters").is_some() {
        lines.push(
            "It knows the secrets of the arbiters. If you do not trust that machine, see \
             \"Replace or remove an arbiter\" in /usr/share/doc/corosync-rs/two-nodes.md."
                .to_owned(),
        );
    }
    if member == Some(own) {
        // The local daemon is stopping and no longer responds.
        return Report::new(Outcome::Applied, lines.join("\n")).print(as_json);
    }
    report(daemon, as_json, &lines.join("\n"))
}

/// `node remove` for a node that the file does not list.
fn confirm_absence(
    daemon: &Daemon,
    file: &File,
    name: &str,
    as_json: bool,
) -> Result<Exit, Failure> {
    let state = &file.state;
    let listed: Vec<u32> = state
        .nodes
        .iter()
        .filter_map(|(nodeid, node)| (!node.is_removed).then_some(*nodeid))
        .collect();
    if listed
        .iter()
        .any(|nodeid| state.name(*nodeid) == Some(name) || nodeid.to_string() == name)
    {
        return Err(conflict(format_args!(
            "{} does not list {name}, but the daemon has not applied that file: see `corosyncctl \
             doctor`",
            file.path.display()
        )));
    }
    // A removal rotates the key after it has changed the file, and may have been interrupted.
    let changed = |path: &Path| path.metadata().and_then(|it| it.modified()).ok();
    if state.host.config.key.is_some()
        && let Ok(config) = file.config()
        && changed(&config.key_file) < changed(&file.path)
    {
        say(&format!(
            "If an earlier removal of {name} was interrupted, that machine still has the cluster \
             key: {}.",
            Remedy::RotateAfterRemoval
        ));
    }
    // With the list, a misspelt name is seen at once.
    let others = join(listed.iter().map(|nodeid| state.label(*nodeid)), ", ");
    let found = format!("the cluster has no node {name:?}, only {others}");
    command::tell_unchanged(daemon, &found, as_json)
}

/// A number of seconds in its largest unit, if it is a multiple of that.
fn words(seconds: u32) -> String {
    time_in_words(seconds.into(), |unit| {
        u64::from(seconds).is_multiple_of(unit)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_shown_in_its_largest_unit() {
        assert_eq!(
            [90, 600, 3_600, 172_800].map(words),
            ["90 seconds", "10 minutes", "1 hour", "2 days"]
        );
    }
}
