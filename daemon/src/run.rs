//! Starts the daemon: reads the configuration, opens all I/O handles except the node's socket, and
//! runs the main loop.

use std::{
    io,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use api::{NodeEvent, PreviousRun};
use config::{Config, Diagnostics, FileChoice, Severity, sbd::Sbd};
use protocol::{BootId, RingSeq, ring::Boot};
use rustix::process::{DumpableBehavior, set_dumpable_behavior};
use services::{
    Executive,
    executive::{ConfigureReason, HostFact, NodeInput},
};
use tracing::{info, warn};

use crate::{
    admin::{Admin, Host, Tasks},
    background::Launch,
    clients::Clients,
    clock::Clock,
    cluster_key, cmap_keys,
    crash_notifier::CrashNotifier,
    driver::{Driver, Handles, Network, Signals, Startup, Wakeup},
    exit::{Exit, tell},
    log::{self, Log},
    net::Monitor,
    observe::Observer,
    reload::Reload,
    scheduling,
    start_error::StartError,
    state_dir::{StateDir, Store},
    sys,
    systemd::Manager,
    validate::NO_PROVIDER,
};

/// Interval between attempts to load the configuration.
const LOAD_RETRY: Duration = Duration::from_secs(1);

/// Interval between log lines about what is still missing.
const REMINDER: Duration = Duration::from_secs(30);

/// Runs a node until it has left the cluster. `choice` says how `file` was chosen.
pub(crate) fn run(file: &Path, choice: FileChoice, mut launch: Launch) -> Exit {
    let exit = run_node(file, choice, &mut launch);
    launch.end(exit);
    exit
}

fn run_node(file: &Path, choice: FileChoice, launch: &mut Launch) -> Exit {
    // Loading the configuration reads the key. It must not reach a core file, swap space, or
    // another process of the same user. Only an administrator who debugs a crash may accept that.
    let dumpable = if std::env::var_os("COROSYNC_CORE_DUMPS").is_some_and(|it| it == "yes") {
        Ok(())
    } else {
        set_dumpable_behavior(DumpableBehavior::NotDumpable)
    };
    let locked = scheduling::lock_memory();
    let config = match load(file, launch) {
        Ok(mut config) => {
            config.choice = choice;
            config
        }
        Err(diagnostics) => {
            tell(diagnostics);
            return Exit::Config;
        }
    };
    // A signal handler can run in any thread, and writes to a socket. The log thread copies the
    // descriptor table when it starts, and would lack a socket that is opened later.
    let signals = Signals::new();
    let log = match Log::start(&launch.log_settings(config.logging.clone())) {
        Ok(log) => log,
        Err(error) => {
            tell(format_args!("corosync: {error}"));
            return Exit::System;
        }
    };
    log.name_nodes(&config);
    // The history thread finds out later how the previous run ended, and must not delay this line.
    let started = NodeEvent::Started {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        previous: PreviousRun::None,
        last_seen_ms: None,
    };
    log::log_event(&started);
    info!(
        node = %config.cluster.local.node,
        cluster = config.cluster.name,
        nodes = config.cluster.nodes.len(),
        "configuration loaded"
    );
    if let Err(error) = dumpable {
        warn!(
            %error,
            "cannot disable core dumps: a core dump of this process may contain the cluster key"
        );
    }
    if let Err(cause) = &locked {
        info!(
            %cause,
            "memory is not locked: paging may delay the daemon, and the cluster key may be \
             written to swap"
        );
    }
    for warning in &config.warnings {
        match warning.severity {
            Severity::Note => info!("{warning}"),
            Severity::Warning | Severity::Error => warn!("{warning}"),
        }
    }
    if config.risks_split_brain() {
        warn!("{NO_PROVIDER}");
    }
    let exit = start(config, launch, &log, signals, locked.is_ok())
        .unwrap_or_else(|failed| failed.exit(launch));
    log::log_event(&exit.event());
    exit
}

/// Loads the configuration, retrying while all errors are transient: after a power failure, DNS and
/// this machine's addresses may become available later than the daemon starts. If it exited
/// instead, the service manager would not restart it.
#[expect(clippy::disallowed_methods, reason = "runs before the loop")]
fn load(file: &Path, launch: &mut Launch) -> Result<Config, Diagnostics> {
    let mut told: Option<Instant> = None;
    loop {
        match config::load(file) {
            Err(diagnostics) if diagnostics.may_pass() => {
                if told.is_none_or(|told| told.elapsed() >= REMINDER) {
                    tell(format_args!(
                        "{diagnostics}\ncorosync: waiting for DNS or for an address of this machine"
                    ));
                    let manager = Manager::from_env();
                    manager.status("waiting for DNS or for an address of this machine");
                    manager.waits_for_address();
                    told = Some(Instant::now());
                }
                // An init script must not wait for services that may start after it.
                launch.succeed();
                thread::sleep(LOAD_RETRY);
            }
            outcome => return outcome,
        }
    }
}

fn start(
    config: Config,
    launch: &mut Launch,
    log: &Log,
    signals: io::Result<Signals>,
    is_memory_locked: bool,
) -> Result<Exit, StartError> {
    let failed = |what| move |error| StartError::System(what, error);
    let manager = Manager::from_env();
    let signals = signals.map_err(failed("cannot install signal handlers"))?;
    // The threads below wake the loop and the admin API through these descriptors, and see only
    // those that exist when they start.
    let tasks = Tasks::new().map_err(failed("cannot start the admin API"))?;
    let wakeup = Wakeup::new().map_err(failed("cannot create the main loop"))?;
    let local = &config.cluster.local;
    let state = StateDir::new(&config.system.state_dir, local.node);
    let store =
        Store::start(state.clone()).map_err(failed("cannot start the state directory thread"))?;
    let id = BootId(random()?);
    let observer =
        Observer::start(&config, id).map_err(failed("cannot start the history thread"))?;
    let monitor = Monitor::start(&config).map_err(failed("cannot start the network monitor"))?;
    // The state is read only after the IPC sockets are bound: they prove that no earlier
    // incarnation still writes to the directory.
    let clients = Clients::bind(&config.ipc, config.executive.quorum.is_some())?;
    let admin = Admin::start(tasks, &config, observer.begin())
        .map_err(failed("cannot start the admin API"))?;
    let host = Host::new(state.clone(), is_memory_locked);
    // A thread that hangs on a disk survives even SIGKILL. If its copy of the descriptor table had
    // the crash notifier's socket, the notifier would never see this process end.
    let crash_notifier = CrashNotifier::start();
    let network = Network::new(&config, monitor);
    let startup = Startup::new(&config, state);
    // The stored ring sequence replaces this one.
    let boot = Boot {
        id,
        seed: random()?,
        entropy: cluster_key::entropy,
        ring_seq: RingSeq::default(),
    };
    let entries = cmap_keys::of(&config);
    let mut clock = Clock::new();
    let now = clock.now();
    let mut node = Executive::outside(crate::executive_settings::of(&config), boot, now);
    node.handle(now, NodeInput::Supervisor(manager.supervisor()));
    // Only now: sbd starts and stops with this daemon, so a later edit of its file is not in use.
    if Sbd::of_this_machine().is_some_and(|sbd| !sbd.is_diskless) {
        node.handle(now, NodeInput::Host(HostFact::SbdHasDisk));
    }
    if std::env::var_os("COROSYNC_ENDED_UNDER_PACEMAKER").is_some_and(|value| value == "yes") {
        node.handle(now, NodeInput::Host(HostFact::EndedUnderPacemaker));
    }
    // pmxcfs connects only to the machine's main instance.
    #[expect(clippy::disallowed_methods, reason = "the loop has not started yet")]
    let has_pmxcfs = std::path::Path::new(config::unit::PMXCFS).exists();
    if has_pmxcfs && config.ipc.instance.is_none() {
        node.handle(now, NodeInput::Host(HostFact::ProxmoxInstalled));
    }
    node.handle(now, NodeInput::Configure(ConfigureReason::Start, entries));
    let system = config.system.clone();
    let mut reload = Reload::new(config);
    while let Some(done) = reload.poll_done() {
        node.handle(now, NodeInput::Done(done));
    }
    let handles = Handles {
        network,
        clients,
        store,
        reload,
        admin,
        host,
        observer,
        crash_notifier,
        launch,
        log,
    };
    let driver = Driver::new(node, handles, manager, clock, startup, signals, wakeup);
    // The helper threads run already, so they do not inherit this priority. Those that admit
    // root's clients follow it by themselves, once the loop accepts clients.
    scheduling::apply(&system);
    // Memory that only the startup has needed is back with the kernel by now.
    sys::keep_freed_memory();
    Ok(driver.run())
}

fn random() -> Result<u64, StartError> {
    getrandom::u64()
        .map_err(|error| StartError::System("cannot get random numbers", io::Error::other(error)))
}
