//! `corosync-cfgtool`: shows links and nodes, and sends commands to daemons.
//!
//! Options, output and exit codes are those of corosync's tool.

mod link_status;

use std::{
    io::{self, Write as _},
    net::IpAddr,
    process::ExitCode,
};

use clap::{CommandFactory as _, Parser};
use corosync_client::{
    CsError, Error,
    admin::list_rejections,
    cfg::{Client, Shutdown},
};
use serde_json::json;

use self::link_status::{LinkFilter, Node};
use super::{last_reload, parse_nodeid, with_number};
use crate::{Failure, local_daemon::Daemon, node_list};

/// Shows links and nodes as the daemon on this node sees them, and sends commands to daemons.
#[derive(Debug, Parser)]
#[command(name = "corosync-cfgtool", disable_version_flag = true)]
#[command(after_help = EXIT_STATUS)]
struct Options {
    /// With -s: show only the link with this address or number.
    #[arg(short, long = "if", value_name = "INTERFACE")]
    interface: Option<String>,

    /// Show the links of this node, and the state of each other node on them.
    ///
    /// The states are `localhost`, `connected` and `disconnected`.
    #[arg(short, long, overrides_with_all = ACTIONS)]
    status: bool,

    /// Show the nodes that are reachable, and their links.
    ///
    /// Each link has its addresses, its state, and its MTU in bytes.
    #[arg(short, long, overrides_with_all = ACTIONS)]
    nodes: bool,

    /// With -s: show one character for each node.
    ///
    /// They are in the order of the nodeids: `n` for this node, otherwise the sum of 1 (the node
    /// has the link) and 2 (it is connected).
    #[arg(short, long)]
    brief: bool,

    /// Reload the configuration on all nodes of the cluster.
    ///
    /// Each node checks its own file. If one file is not valid, no node changes anything, and the
    /// reasons are printed with the nodes.
    #[arg(short = 'R', long, overrides_with_all = ACTIONS)]
    reload: bool,

    /// Reopen the log files of the daemon on this node, for example after log rotation.
    #[arg(short = 'L', long, overrides_with_all = ACTIONS)]
    reopen: bool,

    /// Kill the daemon of a node.
    #[arg(short, long, value_name = "NODEID", overrides_with_all = ACTIONS)]
    kill: Option<String>,

    /// Show the addresses of a node, in the order of the links.
    #[arg(short, long, value_name = "NODEID", overrides_with_all = ACTIONS)]
    address: Option<String>,

    /// Shut down the daemon on this node, unless a client objects.
    ///
    /// Clients that registered for shutdown requests are asked first. If one of them objects or
    /// does not answer within five seconds, the daemon continues to run. It also does while
    /// dlm_controld runs on this node. Otherwise the node leaves the cluster, and the daemon exits.
    #[arg(short = 'H', long, overrides_with_all = ACTIONS)]
    shutdown: bool,

    /// With -H: shut down even if clients object.
    #[arg(long)]
    force: bool,

    /// With -s, -n and -a: print one JSON object.
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    daemon: Daemon,
}

const EXIT_STATUS: &str = "\
Exit status:
  0  success
  1  failure, or invalid command line
  6  the daemon stayed busy
  With -R and -L, also corosync's other error numbers: 7 is an invalid file.";

/// The actions. If several are given, the last one is used.
const ACTIONS: [&str; 7] = [
    "status", "nodes", "reload", "reopen", "kill", "address", "shutdown",
];

/// Runs the tool with the arguments of this process.
pub fn main() -> ExitCode {
    crate::run(act)
}

fn act(options: Options) -> Result<u8, Failure> {
    let daemon = &options.daemon;
    if options.status || options.nodes {
        show_links(&options)
    } else if options.reload {
        reload(daemon)
    } else if options.reopen {
        reopen(daemon)
    } else if let Some(nodeid) = &options.kill {
        kill(daemon, nodeid)
    } else if let Some(nodeid) = &options.address {
        addresses(daemon, nodeid, options.json)
    } else if options.shutdown {
        shutdown(daemon, options.force)
    } else {
        Options::command().print_help()?;
        Ok(0)
    }
}

fn connect(daemon: &Daemon) -> Result<Client, Failure> {
    daemon.cfg().map_err(|error| {
        let number = error.code() as i32;
        Failure::new(format_args!(
            "Could not initialize corosync configuration API error {number}: {error}"
        ))
    })
}

/// The state of these nodes. `local` is the nodeid of this one.
fn query_nodes(cfg: &Client, listed: &node_list::Nodes, local: u32) -> Result<Vec<Node>, Failure> {
    if listed.is_empty() {
        return Err(Failure::new("No nodes found in nodelist"));
    }
    let mut nodes = Vec::new();
    for &nodeid in listed.keys() {
        let text = format!("Could not get the node status for nodeid {nodeid}, the error is:");
        nodes.push(Node {
            status: cfg.node_status(nodeid).map_err(with_number(text))?,
            is_local: nodeid == local,
        });
    }
    Ok(nodes)
}

/// Prints the links by node for `-n`, and by link for `-s`.
fn show_links(options: &Options) -> Result<u8, Failure> {
    let cfg = connect(&options.daemon)?;
    let failed = with_number("Could not initialize corosync cmap API error");
    let cmap = options.daemon.cmap().map_err(failed)?;
    let failed = with_number("Could not get the local node id, the error is:");
    let local = cfg.local_get().map_err(failed)?;
    let failed = with_number("Could not get nodelist from cmap. error");
    let transport = node_list::text(&cmap, "totem.transport")
        .map_err(&failed)?
        .unwrap_or_else(|| "knet".to_owned());
    let nodes = query_nodes(&cfg, &node_list::nodes(&cmap).map_err(failed)?, local)?;

    let filter = LinkFilter::new(options.interface.as_deref());
    let mut out = io::BufWriter::new(io::stdout().lock());
    if options.json {
        let mut value = json!({"nodeid": local, "transport": transport});
        if options.nodes {
            value["nodes"] = link_status::json_nodes(&nodes);
        } else if options.brief {
            value["links"] = link_status::json_brief(&nodes, &filter);
        } else {
            value["links"] = link_status::json_links(&nodes, &filter);
        }
        writeln!(out, "{value}")?;
    } else {
        writeln!(out, "Local node ID {local}, transport {transport}")?;
        if options.nodes {
            link_status::nodes(&mut out, &nodes)?;
        } else if options.brief {
            link_status::brief(&mut out, &nodes, &filter)?;
        } else {
            link_status::links(&mut out, &nodes, &filter)?;
        }
    }
    out.flush()?;
    Ok(0)
}

fn addresses(daemon: &Daemon, nodeid: &str, json: bool) -> Result<u8, Failure> {
    let nodeid = parse_nodeid(nodeid)?;
    // As in corosync's tool, an unknown node gives the same error as one without addresses.
    let addresses = connect(daemon)?.node_addresses(nodeid).map_err(|_| {
        Failure::new(format_args!(
            "Could not get node address for nodeid {nodeid}"
        ))
    })?;
    let addresses: Vec<String> = addresses.iter().map(IpAddr::to_string).collect();
    if json {
        writeln!(
            io::stdout(),
            "{}",
            json!({"nodeid": nodeid, "addresses": addresses})
        )?;
    } else {
        writeln!(io::stdout(), "{}", addresses.join(" "))?;
    }
    Ok(0)
}

fn reload(daemon: &Daemon) -> Result<u8, Failure> {
    let cfg = connect(daemon)?;
    // An error of cmap does not change the outcome of the reload.
    let cmap = daemon.cmap().ok();
    let state = |key| {
        let text = node_list::text(cmap.as_ref()?, key).ok()?;
        text.filter(|text| !text.is_empty())
    };
    let votes_wait_for = || last_reload::votes_wait_for(cmap.as_ref()?).ok()?;
    writeln!(io::stdout(), "Reloading corosync.conf...")?;
    if let Some(force) = state("runtime.quorum.forced") {
        crate::say(&format!("Before this reload: {force}"));
    }
    cfg.reload().map_err(|error| {
        let mut refused = failure(daemon, "Could not reload configuration", &error);
        match error {
            Error::Service(CsError::Interrupt) => {
                refused.message += "\nOther nodes may have applied it: see `corosyncctl doctor`.";
            }
            Error::Service(CsError::InvalidParam | CsError::FailedOperation) => {
                // Without the reasons, this is the message of corosync's tool.
                let refusals = cmap
                    .as_ref()
                    .and_then(|map| last_reload::refusals(map).ok());
                let reasons = list_rejections(&refusals.unwrap_or_default());
                refused.message += format!("\n{reasons}").trim_end();
            }
            _ => {}
        }
        refused
    })?;
    if let Some(nodes) = state("config.reload_differs_on") {
        crate::say(&format!(
            "Not applied yet. Nodes that lack this node's file: {nodes}. It takes effect when \
             all members have it."
        ));
    } else if let Some(waiting) = votes_wait_for() {
        crate::say(&format!(
            "The votes of the file are not in effect yet: {waiting}"
        ));
    }
    if let Some(nodes) = state("config.reload_waits_for") {
        crate::say(&format!(
            "Removed nodes are still running, and lose their votes: {nodes}. Stop corosync on them; \
             the files are then reloaded once more."
        ));
    }
    if let Some(tie) = state("runtime.quorum.lost_tie") {
        crate::say(&format!("No quorum: {tie}"));
    }
    writeln!(io::stdout(), "Done")?;
    Ok(0)
}

fn reopen(daemon: &Daemon) -> Result<u8, Failure> {
    connect(daemon)?
        .reopen_log_files()
        .map_err(|error| failure(daemon, "Could not reopen corosync logging files", &error))?;
    Ok(0)
}

fn kill(daemon: &Daemon, nodeid: &str) -> Result<u8, Failure> {
    let nodeid = parse_nodeid(nodeid)?;
    let cfg = connect(daemon)?;
    writeln!(io::stdout(), "Killing node {nodeid}")?;
    cfg.kill_node(nodeid, "Killed by corosync-cfgtool")
        .map_err(|error| {
            daemon.failure(
                format_args!("Could not kill node (error = {})", error.code()),
                &error,
            )
        })?;
    Ok(0)
}

fn shutdown(daemon: &Daemon, force: bool) -> Result<u8, Failure> {
    let cfg = connect(daemon)?;
    writeln!(io::stdout(), "Shutting down corosync")?;
    let how = if force {
        Shutdown::Regardless
    } else {
        Shutdown::Request
    };
    match cfg.shutdown(how) {
        // The daemon may exit before its reply arrives.
        Ok(()) | Err(Error::Disconnected) => Ok(0),
        Err(error) => {
            let dlm = cfg
                .local_get()
                .ok()
                .and_then(|node| daemon.dlm_use(node).ok()?.objection_to_stop());
            let why = dlm
                .map(|objection| format!(": {objection}"))
                .unwrap_or_default();
            Err(Failure::new(format_args!(
                "Could not shutdown (error = {}){why}",
                error.code() as i32
            )))
        }
    }
}

/// The failure of a command whose exit status is the `cs_error_t`, as in corosync's tool.
fn failure(daemon: &Daemon, what: &str, error: &Error) -> Failure {
    let code = error.code();
    let failure = daemon.failure(format_args!("{what}. Error {code}"), error);
    Failure {
        code: u8::try_from(code as i32).unwrap_or(1),
        ..failure
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_manual_page_is_up_to_date() {
        manual::check::<super::Options>("corosync-cfgtool.8");
    }
}
