//! `corosync-quorumtool`: shows quorum, votes and members, and changes votes.
//!
//! Options, output and exit codes are those of corosync's tool.

mod collect;
mod display;
mod host_names;

use std::{
    io::{self, Write as _},
    process::ExitCode,
};

use clap::Parser;
use corosync_client::{CsError, Error, quorum, votequorum};

use self::{
    collect::Services,
    display::{Report, Style},
    host_names::HostNames,
};
use super::{parse_nodeid, positive, with_name};
use crate::{Failure, local_daemon::Daemon, node_list::Node};

/// Shows quorum, votes and members as the daemon on this node sees them, and changes votes.
#[derive(Debug, Parser)]
#[command(name = "corosync-quorumtool", disable_version_flag = true)]
#[command(after_help = EXIT_STATUS)]
struct Options {
    /// Show quorum, votes and members. This is the default.
    #[arg(short, overrides_with_all = ACTIONS)]
    status: bool,

    /// Show quorum, votes and members, and again after each change, until the daemon exits.
    #[arg(short, overrides_with_all = ACTIONS)]
    monitor: bool,

    /// Show the members.
    #[arg(short, overrides_with_all = ACTIONS)]
    list: bool,

    /// Change the number of votes of a node.
    #[arg(short, value_name = "VOTES", allow_hyphen_values = true, overrides_with_all = ACTIONS)]
    votes: Option<String>,

    /// With -v: the node to change. Default: this node.
    #[arg(short, value_name = "NODEID", allow_hyphen_values = true)]
    nodeid: Option<String>,

    /// Change the expected votes of the cluster.
    ///
    /// The daemon refuses a value that is lower than the votes that are present, or with which this
    /// partition would not be quorate. Fewer votes than the file lists force quorum, until the next
    /// reload or restart.
    #[arg(short, value_name = "VOTES", allow_hyphen_values = true, overrides_with_all = ACTIONS)]
    expected: Option<String>,

    /// Unregister the quorum device on this node. Dangerous while the device still votes for other
    /// nodes.
    ///
    /// Two partitions could then count its vote.
    #[arg(short, overrides_with_all = ACTIONS)]
    forget_device: bool,

    /// Show the version.
    #[arg(short = 'V', overrides_with_all = ACTIONS)]
    version: bool,

    /// Show the state of the quorum device for each member.
    ///
    /// It is `NR` if no device is registered, otherwise three flags: `A` or `NA` (alive), `V` or
    /// `NV` (votes), `MW` or `NMW` (master wins: its vote alone gives quorum). This column is
    /// always shown if a device is registered.
    #[arg(short = 'p')]
    parsable: bool,

    /// Show nodeids in hexadecimal.
    #[arg(short = 'H')]
    hexadecimal: bool,

    /// Show addresses instead of names.
    ///
    /// Without it, nodes that have no name in the configuration are shown with the host names of
    /// their addresses. These are looked up for one second at most. Then the address is shown.
    #[arg(short = 'i')]
    addresses: bool,

    /// With -i: show the addresses of all links.
    #[arg(short = 'a')]
    all: bool,

    /// Sort members by a (order of the daemon), n (name) or i (nodeid).
    #[arg(short = 'o', value_name = "a|n|i", default_value = "a")]
    order: String,

    /// Print JSON.
    ///
    /// With -s and -m, it is an object with `provider`, `nodeid`, `ring_id`, `quorate`, `forced`,
    /// `waiting`, `votequorum`, `qdevice` and `members`. With -l, it is an array of members.
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    daemon: Daemon,
}

const EXIT_STATUS: &str = "\
Exit status:
  0  success
  1  failure, or invalid command line
  2  with -s: no quorum
  6  the daemon stayed busy";

/// The actions. If several are given, the last one is used.
const ACTIONS: [&str; 7] = [
    "status",
    "monitor",
    "list",
    "votes",
    "expected",
    "forget_device",
    "version",
];

/// Exit status of `-s` if there is no quorum.
const NOT_QUORATE: u8 = 2;

/// Runs the tool with the arguments of this process.
pub fn main() -> ExitCode {
    crate::run(act)
}

fn act(options: Options) -> Result<u8, Failure> {
    if options.version {
        writeln!(
            io::stdout(),
            "corosync-quorumtool version: {}",
            config::COROSYNC_VERSION
        )?;
        return Ok(0);
    }
    let style = Style {
        device: options.parsable,
        hexadecimal: options.hexadecimal,
        addresses: options.addresses,
        all: options.all,
        order: options.order.parse()?,
    };
    let expected = options.expected.as_deref().map(expected).transpose()?;
    let votes = options.votes.as_deref().map(votes).transpose()?;
    let nodeid = options.nodeid.as_deref().map(parse_nodeid).transpose()?;
    let daemon = &options.daemon;
    let services = Services::connect(daemon)?;
    let mut out = Printer {
        services: &services,
        style,
        json: options.json,
        host_names: HostNames::default(),
    };
    if let Some(expected) = expected {
        set_expected(daemon, &services, expected)
    } else if let Some(votes) = votes {
        set_votes(daemon, &services, nodeid.unwrap_or(services.local), votes)
    } else if options.forget_device {
        forget_device(daemon, &services)
    } else if options.monitor {
        monitor(&services, &mut out)
    } else if options.list {
        out.members(services.report()?)?;
        Ok(0)
    } else {
        let report = services.report()?;
        let quorate = report.quorate;
        out.report(report)?;
        Ok(if quorate { 0 } else { NOT_QUORATE })
    }
}

/// Prints reports in the selected format.
struct Printer<'a> {
    services: &'a Services,
    style: Style,
    json: bool,
    host_names: HostNames,
}

impl Printer<'_> {
    fn report(&mut self, mut report: Report) -> io::Result<()> {
        self.name(&mut report);
        let mut out = io::BufWriter::new(io::stdout().lock());
        if self.json {
            writeln!(out, "{}", report.json(&self.style))?;
        } else {
            report.print(&mut out, &self.style)?;
        }
        out.flush()
    }

    fn members(&mut self, mut report: Report) -> io::Result<()> {
        self.name(&mut report);
        let mut out = io::BufWriter::new(io::stdout().lock());
        if self.json {
            writeln!(out, "{}", report.json_members(&self.style))?;
        } else {
            report.print_members(&mut out, &self.style)?;
        }
        out.flush()
    }

    /// Names nodes that have no configured name by reverse lookup of their addresses, as corosync's
    /// tool does. JSON output uses only configured names.
    fn name(&mut self, report: &mut Report) {
        if self.style.addresses {
            report
                .members
                .iter_mut()
                .for_each(|member| self.services.resolve(member));
        }
        if self.json || self.style.addresses {
            return;
        }
        let mut nameless: Vec<&mut Node> = report
            .members
            .iter_mut()
            .map(|member| &mut member.node)
            .filter(|node| node.name.is_none())
            .collect();
        let addresses = nameless
            .iter()
            .filter_map(|node| node.first_address())
            .map(str::to_owned);
        self.host_names.look_up(addresses.collect());
        for node in &mut nameless {
            let name = node
                .first_address()
                .and_then(|address| self.host_names.get(address));
            node.name = name.map(str::to_owned);
        }
    }
}

fn set_expected(daemon: &Daemon, services: &Services, votes: u32) -> Result<u8, Failure> {
    let votequorum = services.votequorum("expected votes")?;
    votequorum.set_expected(votes).map_err(|error| {
        let message = format!("Unable to set expected votes: {}", error.code());
        refused(daemon, services, message, &error)
    })?;
    Ok(0)
}

fn set_votes(daemon: &Daemon, services: &Services, nodeid: u32, votes: u32) -> Result<u8, Failure> {
    let votequorum = services.votequorum("node votes")?;
    votequorum.set_votes(nodeid, votes).map_err(|error| {
        let message = format!(
            "Unable to set votes {votes} for nodeid: {nodeid}: {}",
            error.code()
        );
        refused(daemon, services, message, &error)
    })?;
    Ok(0)
}

/// The message of corosync's tool, followed by the daemon's reason.
fn refused(daemon: &Daemon, services: &Services, mut message: String, error: &Error) -> Failure {
    if error.code() == CsError::InvalidParam
        && let Some(reason) = services.text("refusal")
    {
        message = format!("{message}\n{reason}");
        // `pvecm expected 1` is the usual answer to a read-only /etc/pve.
        if daemon
            .admin()
            .node()
            .is_ok_and(|it| !it.pmxcfs_waits_for.is_empty())
        {
            message += "\n/etc/pve is read-only because pmxcfs is connected on too few members: \
                        see `corosyncctl doctor`";
        }
    }
    daemon.failure(message, error)
}

/// Unregisters the quorum device. Does nothing if none is registered.
fn forget_device(daemon: &Daemon, services: &Services) -> Result<u8, Failure> {
    let votequorum = services.votequorum("the quorum device")?;
    let info = votequorum
        .info(0)
        .map_err(with_name("Unable to get quorum device info:"))?;
    if let Some(name) = info.qdevice_name
        && info
            .flags
            .contains(votequorum::InfoFlags::QDEVICE_REGISTERED)
    {
        votequorum.qdevice_unregister(name).map_err(|error| {
            daemon.failure(
                format_args!("Unable to unregister quorum device: {}", error.code()),
                &error,
            )
        })?;
    }
    Ok(0)
}

/// Prints a report at the start and after each change, until the daemon exits.
fn monitor(services: &Services, out: &mut Printer<'_>) -> Result<u8, Failure> {
    services.track(quorum::TrackFlags::CHANGES)?;
    loop {
        out.report(services.next_report()?)?;
    }
}

fn expected(text: &str) -> Result<u32, Failure> {
    positive(text).ok_or_else(|| {
        Failure::new("New expected votes value was not valid, try a positive number")
    })
}

fn votes(text: &str) -> Result<u32, Failure> {
    let invalid = |_| Failure::new("New votes value was not valid, try a positive number or zero");
    text.trim().parse().map_err(invalid)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_manual_page_is_up_to_date() {
        manual::check::<super::Options>("corosync-quorumtool.8");
    }
}
