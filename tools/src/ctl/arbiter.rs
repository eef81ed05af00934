//! `corosyncctl arbiter`: lists, adds, replaces and removes the arbiters of a running cluster.

use std::{
    collections::BTreeSet,
    fs,
    net::{SocketAddr, ToSocketAddrs as _},
    thread,
    time::{Duration, Instant},
};

use arbiter::{Confirmation, Invitation};
use clap::{Args, Subcommand};
use config::arbiters::{self, ListedArbiter};
use corosync_client::admin::{self, ArbiterStatus, NodeState, Remedy};
use protocol::arbiter::{ArbiterSecret, PORT};
use serde::Serialize;
use serde_json::json;

use super::{
    Exit,
    command::{self, Outcome},
    config::{File, Force, conflict, refused, report},
    print,
    style::{Span, Text, Tone, heading, plain},
};
use crate::{ErrorCode, Failure, join, local_daemon::Daemon, proxmox, say, watchdog};

#[derive(Debug, Subcommand)]
pub(crate) enum Arbiter {
    /// List the arbiters, and what they say to this node.
    List,
    /// Add an arbiter: print the invitation for `corosync-arbiter join` on the third machine.
    ///
    /// The invitation is a secret, and is for one machine only. It cannot be printed again: use
    /// --replace to get a new one. Over SSH: `corosyncctl arbiter add HOST | ssh root@HOST
    /// corosync-arbiter join`.
    ///
    /// If the cluster has this arbiter already, nothing changes. The line that is printed then has
    /// no key, and `corosync-arbiter join` succeeds with it only on the machine that has the key.
    Add(Add),
    /// Remove an arbiter. Removing the last one removes the quorum device.
    ///
    /// If there is no such arbiter, nothing changes, and the command succeeds.
    Remove {
        /// One of its addresses, or its host name.
        address: String,
        #[command(flatten)]
        force: Force,
    },
}

#[derive(Args, Debug)]
pub(crate) struct Add {
    /// The addresses or host names of one machine, each with an optional port (default 5404). Names
    /// are resolved now.
    #[arg(value_name = "ADDRESS", required = true)]
    addresses: Vec<String>,
    /// The half with this node wins an even split. Default: the lowest nodeid.
    #[arg(long, value_name = "NODE")]
    prefer: Option<String>,
    /// Remove the arbiter with this address in the same change.
    #[arg(long, value_name = "ADDRESS")]
    replace: Option<String>,
    #[command(flatten)]
    force: Force,
}

/// A row of `arbiter list`.
#[derive(Serialize)]
struct Listed<'a> {
    #[serde(flatten)]
    arbiter: &'a admin::Arbiter,
    /// As `corosync-arbiter list` shows it. `None` if this user may not read the configuration.
    key_id: Option<String>,
}

const ARBITERS: &str = "quorum.arbiters";
const PREFERRED: &str = "quorum.preferred_node";

pub(super) fn run(arbiter: &Arbiter, daemon: &Daemon, as_json: bool) -> Result<Exit, Failure> {
    match arbiter {
        Arbiter::List => list(daemon, as_json),
        Arbiter::Add(options) => add(options, daemon, as_json),
        Arbiter::Remove { address, force } => {
            let mut file = File::read(daemon)?;
            let mut all = listed(&file)?;
            let addresses = resolve(address)?;
            let Some(index) = find(&all, &addresses) else {
                if file
                    .state
                    .arbiters()
                    .iter()
                    .any(|it| overlap(&it.addresses, &addresses))
                {
                    return Err(not_applied(&file));
                }
                let found = format!("the cluster has no arbiter at {}", addresses[0]);
                return command::tell_unchanged(daemon, &found, as_json);
            };
            let removed = all.remove(index);
            let leave = leave_hint(&removed);
            store(&mut file, &all)?;
            if let Some(exit) = file.distribute(daemon, *force, as_json)? {
                return Ok(exit);
            }
            if !as_json {
                say(&leave);
                warn_if_even(all.len());
                if all.is_empty()
                    && file.state.nodes.len() == 2
                    && watchdog::diskless_sbd(daemon).is_some()
                {
                    say(
                        "warning: if one node stops now, the other one may lose quorum, and \
                         diskless sbd then resets it",
                    );
                }
            }
            report(
                daemon,
                as_json,
                &format!("the arbiter {} was removed", removed.addresses[0]),
            )
        }
    }
}

/// What an arbiter says to this node, for a table.
pub(super) fn status(arbiter: &admin::Arbiter) -> Span {
    match arbiter.status {
        ArbiterStatus::Votes => Tone::Good.of("votes for this node"),
        ArbiterStatus::Idle => plain("answers"),
        ArbiterStatus::Taken => Tone::Bad.of("votes for another partition"),
        ArbiterStatus::Behind => Tone::Warning.of("votes, but this node could not take over yet"),
        ArbiterStatus::Outdated => Tone::Bad.of(format_args!(
            "waits for {}, which may have later changes",
            api::any_of(&arbiter.current)
        )),
        ArbiterStatus::NoRecord => Tone::Bad.of("has no record of the current nodes"),
        ArbiterStatus::CannotStore => Tone::Bad.of("cannot store its record"),
        ArbiterStatus::Starting => Tone::Warning.of("is starting"),
        ArbiterStatus::Duplicate => Tone::Bad.of("runs on two machines"),
        ArbiterStatus::Silent => Tone::Bad.of("does not answer"),
        ArbiterStatus::NoSecret => Tone::Bad.of("its secret is missing here"),
        ArbiterStatus::Unknown => Tone::Warning.of("has not answered yet"),
    }
}

fn list(daemon: &Daemon, as_json: bool) -> Result<Exit, Failure> {
    let device = daemon
        .admin()
        .node()?
        .quorum
        .and_then(|quorum| quorum.device)
        .unwrap_or_default();
    let file = File::read_only(daemon).ok();
    let in_file = file.and_then(|file| listed(&file).ok()).unwrap_or_default();
    let mut rows = vec![heading(&["ADDRESSES", "STATE", "ROUND TRIP", "KEY"])];
    let mut all = Vec::new();
    for arbiter in &device.arbiters {
        let entry = in_file.iter().find(|it| it.addresses == arbiter.addresses);
        let key_id = entry.map(|entry| entry.id.to_string());
        let addresses: Vec<String> = arbiter
            .addresses
            .iter()
            .map(SocketAddr::to_string)
            .collect();
        rows.push(vec![
            plain(addresses.join(" ")),
            status(arbiter),
            plain(
                arbiter
                    .round_trip_ms
                    .map_or_else(|| "-".to_owned(), |ms| format!("{ms} ms")),
            ),
            plain(key_id.as_deref().unwrap_or("-")),
        ]);
        all.push(Listed { arbiter, key_id });
    }
    let mut text = Text::default();
    if all.is_empty() {
        text.line([plain(
            "This cluster has no arbiter. `corosyncctl arbiter add ADDRESS` adds one.",
        )]);
    } else {
        text.table(rows);
    }
    print(as_json, &json!({ "arbiters": all }), &text.to_string())?;
    Ok(Exit::Done)
}

fn add(options: &Add, daemon: &Daemon, as_json: bool) -> Result<Exit, Failure> {
    let mut file = File::read(daemon)?;
    if file.text.get("quorum.device.model").is_some() {
        let guide = if proxmox::uses(daemon) {
            "see \"Give two nodes an arbiter\" in /usr/share/doc/corosync-rs/proxmox.md"
        } else {
            "see \"Use corosync-qdevice instead\" in /usr/share/doc/corosync-rs/two-nodes.md"
        };
        return Err(refused(format_args!(
            "this cluster uses corosync-qdevice, and can have only one quorum device; {guide}"
        )));
    }
    let mut all = listed(&file)?;
    let config = file.config()?;
    if config.executive.links.protection.key().is_none() {
        return Err(refused(
            "the nodes send an arbiter's secret to each other, so the cluster needs a key, and this one has none",
        ));
    }
    let mut addresses = Vec::new();
    for text in &options.addresses {
        for address in resolve(text)? {
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
    }
    let replaced = match &options.replace {
        Some(old) => find(&all, &resolve(old)?).map(|index| all.remove(index)),
        None => None,
    };
    match (find(&all, &addresses), &options.replace, &replaced) {
        (Some(index), _, None) => return confirm(&file, &all[index], &addresses, options, as_json),
        (Some(index), _, Some(_)) => {
            return Err(conflict(format_args!(
                "{} is already an arbiter, so it cannot replace another one",
                all[index].addresses[0]
            )));
        }
        (None, Some(old), None) => {
            let text = format!("{old} is not an arbiter: `corosyncctl arbiter list` shows all");
            return Err(refused(text).of_kind(ErrorCode::NotFound));
        }
        (None, _, _) => {}
    }
    for address in &addresses {
        check_address(&file, *address)?;
    }
    let mut secret = ArbiterSecret([0; 32]);
    getrandom::fill(&mut secret.0).map_err(Failure::new)?;
    let key = secret.key(&config.cluster.name);
    let new = ListedArbiter {
        id: key.id(),
        addresses,
    };
    all.push(new.clone());
    store(&mut file, &all)?;
    if let Some(name) = &options.prefer {
        let nodeid = nodeid_of(&file, name)?;
        file.text.set(PREFERRED, &nodeid).map_err(refused)?;
    }
    let had_two_node = file.text.get("quorum.two_node").is_some();
    file.text.unset("quorum.two_node").map_err(refused)?;
    // This node finds it when it checks the new file, and the others get it from this node.
    let secret_file = arbiters::secret_file(&config.key_file, new.id);
    arbiters::store_secret(&secret_file, &secret).map_err(|error| {
        Failure::new(format_args!(
            "cannot write {}: {error}",
            secret_file.display()
        ))
    })?;
    let outcome = file.distribute(daemon, options.force, as_json);
    if !matches!(outcome, Ok(None)) {
        // Even if the outcome is unknown: nobody will ever have the invitation for this secret.
        let _ = fs::remove_file(&secret_file);
    }
    if let Some(exit) = outcome? {
        return Ok(exit);
    }
    await_secret(daemon, &new);
    let invitation = Invitation::new(&config.cluster.name, key).to_text();
    // Scripts and `ssh` need the invitation alone.
    if !as_json {
        if had_two_node {
            say("quorum.two_node was removed: one node alone now needs the arbiter's vote.");
        }
        let votes: u64 = file
            .text
            .nodes()
            .iter()
            .map(|node| u64::from(node.votes))
            .sum();
        if !votes.is_multiple_of(2) {
            say(
                "The nodes have an odd number of votes, so there can be no tie. The arbiter gets \
                 a vote when that changes.",
            );
        }
        warn_if_even(all.len());
        if replaced.is_some() && all.len() == 1 || all.len() == 2 {
            say("Until 5 s after the new arbiter has joined, one node alone cannot get the vote.");
        }
        replaced.iter().for_each(|old| say(&leave_hint(old)));
        say(&format!(
            "Run `corosync-arbiter join` as root on {}, and paste this invitation when it asks. \
             All nodes must reach its UDP port {}.\nThe invitation is a secret, and is for that \
             machine only:",
            options.addresses[0],
            new.addresses[0].port()
        ));
    }
    let json = json!({
        "outcome": Outcome::Applied,
        "invitation": *invitation,
        "addresses": new.addresses,
    });
    print(as_json, &json, &format!("{}\n", *invitation))?;
    Ok(Exit::Done)
}

/// `arbiter add` for an arbiter that is listed. Two machines must never share a key, so this prints
/// only the key's id, by which `corosync-arbiter join` at the other end of a pipe can tell whether
/// its machine has joined.
fn confirm(
    file: &File,
    listed: &ListedArbiter,
    addresses: &[SocketAddr],
    options: &Add,
    as_json: bool,
) -> Result<Exit, Failure> {
    let at = join(&listed.addresses, " and ");
    let replace = Remedy::ReplaceArbiter {
        address: listed.addresses[0].to_string(),
    };
    if BTreeSet::from_iter(addresses) != BTreeSet::from_iter(&listed.addresses) {
        return Err(conflict(format_args!(
            "the cluster already has this arbiter, but at {at}, not at {}; see \"Replace or remove \
             an arbiter\" in /usr/share/doc/corosync-rs/two-nodes.md",
            join(addresses, " and ")
        )));
    }
    if let Some(name) = &options.prefer
        && file.text.get(PREFERRED) != Some(nodeid_of(file, name)?)
    {
        return Err(conflict(format_args!(
            "{at} is already an arbiter, but {PREFERRED} is not the id of {name}; see \"Add an \
             arbiter\" in /usr/share/doc/corosync-rs/two-nodes.md"
        )));
    }
    let mut in_use = file.state.arbiters().iter();
    let Some(arbiter) = in_use.find(|it| it.addresses == listed.addresses) else {
        return Err(not_applied(file));
    };
    let line = Confirmation(listed.id).to_text();
    if !as_json {
        say(&format!("{at} is already an arbiter: nothing has changed."));
        if arbiter.status == ArbiterStatus::Silent {
            say(&format!(
                "warning: it does not answer, and its invitation cannot be printed again; {replace}"
            ));
        }
        say(
            "This line has no key. It only lets `corosync-arbiter join` check that its machine has it:",
        );
    }
    let json = json!({
        "outcome": Outcome::Unchanged,
        "invitation": line,
        "addresses": listed.addresses,
    });
    print(as_json, &json, &format!("{line}\n"))?;
    Ok(Exit::Done)
}

fn not_applied(file: &File) -> Failure {
    conflict(format_args!(
        "{} is already as asked, but the daemon has not applied that file: see `corosyncctl doctor`",
        file.path.display()
    ))
}

/// The id of a node, as the file has it.
fn nodeid_of(file: &File, name: &str) -> Result<String, Failure> {
    let nodeid = file.find(name)?.nodeid;
    let nodeid = nodeid.ok_or_else(|| refused(format!("{name} has no nodeid")))?;
    Ok(nodeid.to_string())
}

/// Waits until all members have stored the secret of a new arbiter, or names those that have not.
/// It does not fail, because the invitation has to be printed in any case.
fn await_secret(daemon: &Daemon, new: &ListedArbiter) {
    const STORE_MAX: Duration = Duration::from_secs(5);
    let lacks = |state: &&NodeState| {
        let device = state.quorum.as_ref().and_then(|it| it.device.as_ref());
        let mut arbiters = device.into_iter().flat_map(|device| &device.arbiters);
        !arbiters.any(|it| it.addresses == new.addresses && it.status != ArbiterStatus::NoSecret)
    };
    let until = Instant::now() + STORE_MAX;
    while let Ok(members) = daemon.admin().members(None) {
        let lacking: Vec<u32> = members.states().filter(lacks).map(|it| it.node).collect();
        if lacking.is_empty() {
            return;
        }
        if Instant::now() >= until {
            return say(&format!(
                "warning: the arbiter's secret is not in use yet on {}; `corosyncctl doctor` shows why",
                api::list_ids(&lacking)
            ));
        }
        thread::sleep(Duration::from_millis(100));
    }
}

fn check_address(file: &File, address: SocketAddr) -> Result<(), Failure> {
    let is_local =
        |node: &corosync_client::admin::Node| node.addresses.iter().all(|ip| ip.is_loopback());
    if address.ip().is_loopback() && !file.state.nodes.values().all(is_local) {
        return Err(refused(format!(
            "{address} is another machine on each node, and two arbiters with one key cause split \
             brain"
        )));
    }
    let mut nodes = file.state.nodes.iter();
    if let Some((&node, _)) = nodes.find(|(_, node)| node.addresses.contains(&address.ip())) {
        say(&format!(
            "warning: {} is {}, so this arbiter fails together with it",
            address.ip(),
            file.state.label(node)
        ));
    }
    Ok(())
}

fn listed(file: &File) -> Result<Vec<ListedArbiter>, Failure> {
    file.text.get(ARBITERS).map_or(Ok(Vec::new()), |text| {
        arbiters::parse(&text).map_err(refused)
    })
}

fn store(file: &mut File, all: &[ListedArbiter]) -> Result<(), Failure> {
    if all.is_empty() {
        file.text.unset(PREFERRED).map_err(refused)?;
        // pcs and crmsh write it for any pair. It would now take effect, and let both sides of a
        // partition have quorum.
        file.text.unset("quorum.two_node").map_err(refused)?;
        return file.text.unset(ARBITERS).map_err(refused);
    }
    let words: Vec<String> = all.iter().map(ToString::to_string).collect();
    file.text
        .set(ARBITERS, &words.join(arbiters::SEPARATOR))
        .map_err(refused)
}

/// The index of the arbiter that has one of these addresses.
fn find(all: &[ListedArbiter], addresses: &[SocketAddr]) -> Option<usize> {
    all.iter().position(|it| overlap(&it.addresses, addresses))
}

fn overlap(some: &[SocketAddr], others: &[SocketAddr]) -> bool {
    some.iter().any(|address| others.contains(address))
}

/// At least one address. Of a name, the first of each family: the others may belong to other
/// machines.
fn resolve(text: &str) -> Result<Vec<SocketAddr>, Failure> {
    if let Some(address) = arbiters::parse_address(text) {
        return Ok(vec![address]);
    }
    config::address::check_with_port(text).map_err(refused)?;
    let found = if text.contains(':') {
        text.to_socket_addrs()
    } else {
        (text, PORT).to_socket_addrs()
    };
    let mut found: Vec<_> = found
        .map_err(|error| refused(format!("cannot resolve {text}: {error}")))?
        .collect();
    // Each node would take a loopback address for itself.
    found.retain(|address| !address.ip().is_loopback());
    found.sort_by_key(SocketAddr::is_ipv6);
    found.dedup_by_key(|address| address.is_ipv6());
    if found.is_empty() {
        return Err(refused(format!(
            "{text} has no address that other nodes can reach"
        )));
    }
    Ok(found)
}

fn leave_hint(old: &ListedArbiter) -> String {
    let address = old.addresses[0].ip();
    let id = old.id;
    format!("If {address} still has the former key, delete it there: corosync-arbiter leave {id}")
}

fn warn_if_even(count: usize) {
    if count > 0 && count.is_multiple_of(2) {
        say(&format!(
            "The vote needs {} of the {count} arbiters, so they tolerate no more failures than {} \
             would. Use an odd number.",
            count / 2 + 1,
            count - 1
        ));
    }
}
