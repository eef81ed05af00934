//! `corosync-cpgtool`: lists process groups and their members.
//!
//! Options and output are those of corosync's tool. The table shows the node's address in
//! parentheses after the nodeid. If the daemon has no cfg service, the addresses are omitted.

mod listing;

use std::{
    collections::BTreeMap,
    io::{self, Write},
    net::IpAddr,
    process::ExitCode,
};

use clap::Parser;
use corosync_client::cpg::{Address, GroupName, IterationKind};

use self::listing::{Addresses, Names, Style};
use crate::{Failure, local_daemon::Daemon};

/// Shows the process groups of the cluster and their members.
#[derive(Debug, Parser)]
#[command(name = "corosync-cpgtool", version)]
#[command(after_help = EXIT_STATUS)]
struct Options {
    /// Print one line for each member, with this character between the fields.
    ///
    /// The fields are group name, process id and nodeid. Only the first character of the argument
    /// is used.
    #[arg(short, long, value_name = "CHARACTER")]
    delimiter: Option<String>,

    /// Print group names unchanged, including unprintable bytes.
    ///
    /// Without this option, each byte that is not printable ASCII is printed as `\x` and two
    /// hexadecimal digits, and a backslash is doubled. Some clients include a terminating NUL byte
    /// in the group name. It is printed as `\x00`.
    #[arg(short = 'e', long = "no-escape")]
    no_escape: bool,

    /// Print only the names of the groups, one per line.
    ///
    /// With -d, all names are printed on one line, each followed by the delimiter.
    #[arg(short, long)]
    names: bool,

    /// Print JSON.
    ///
    /// It is an array with one object for each group. That contains `group` (the name as text),
    /// `group_hex` (the name in hexadecimal) and, without -n, `members`, an array of objects with
    /// `nodeid` and `pid`.
    #[arg(long, conflicts_with_all = ["delimiter", "no_escape"])]
    json: bool,

    #[command(flatten)]
    daemon: Daemon,
}

const EXIT_STATUS: &str = "\
Exit status:
  0  success
  1  failure, or invalid command line
  6  the daemon stayed busy";

impl Options {
    fn style(&self) -> Style {
        match self
            .delimiter
            .as_ref()
            .and_then(|delimiter| delimiter.chars().next())
        {
            _ if self.json => Style::Json,
            Some(delimiter) => Style::Delimited(delimiter),
            None => Style::Table,
        }
    }
}

/// Runs the tool with the arguments of this process.
pub fn main() -> ExitCode {
    crate::run(show)
}

fn show(options: Options) -> Result<u8, Failure> {
    let kind = if options.names {
        IterationKind::NameOnly
    } else {
        IterationKind::All
    };
    let entries = list(&options.daemon, kind)?;
    let names = if options.no_escape {
        Names::Raw
    } else {
        Names::Escaped
    };
    let mut out = io::BufWriter::new(io::stdout().lock());
    if options.names {
        let groups: Vec<GroupName> = entries.into_iter().map(|(group, _)| group).collect();
        listing::group_names(&mut out, &groups, options.style(), names)?;
    } else {
        let style = options.style();
        let addresses = if style == Style::Table {
            addresses(&options.daemon, &entries)
        } else {
            None
        };
        listing::members(&mut out, &entries, addresses.as_ref(), style, names)?;
    }
    out.flush()?;
    Ok(0)
}

/// Reads all groups before anything is printed. The numbers in messages are those of `cs_error_t`.
fn list(daemon: &Daemon, kind: IterationKind) -> Result<Vec<(GroupName, Address)>, Failure> {
    let client = daemon.cpg().map_err(|error| {
        let number = error.code() as i32;
        Failure::new(format_args!(
            "Could not initialize corosync cpg API error {number}: {error}"
        ))
    })?;
    client.iterate(kind, None).map_err(|error| {
        let number = error.code() as i32;
        daemon.failure(
            format_args!("Could not list the groups, error {number}: {error}"),
            &error,
        )
    })
}

/// The addresses of the members' nodes; `None` if the daemon has no cfg service.
fn addresses(daemon: &Daemon, entries: &[(GroupName, Address)]) -> Option<Addresses> {
    let client = daemon.cfg().ok()?;
    let mut addresses: Addresses = BTreeMap::new();
    for (_, member) in entries {
        // A node that is not in the configuration has no addresses; the parentheses are then empty.
        let ask = || -> Vec<IpAddr> { client.node_addresses(member.nodeid).unwrap_or_default() };
        addresses.entry(member.nodeid).or_insert_with(ask);
    }
    Some(addresses)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_manual_page_is_up_to_date() {
        manual::check::<super::Options>("corosync-cpgtool.8");
    }
}
