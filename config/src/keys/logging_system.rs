//! Keys of the sections `logging` and `system`.

use super::{
    build::{boolean, choice, integer, key, moot, no_effect, path, rows, text},
    in_use::{InUse, ToValue, field},
    row::{IDENTIFIES_NODE, Kind, MapType, Section, Support, Unit},
};

pub(super) static LOGGING: Section = Section {
    doc: "The log of the daemon.",
    keys: rows!(&[
        /// Whether log lines are written to standard error.
        boolean("to_stderr")
            .or("true")
            .reloads()
            .in_use(|it| it.logging.to_stderr.to_value()),
        /// Whether log lines are written to the systemd journal, or to syslog if there is no
        /// journal. If to_stderr is false, this is true by default.
        boolean("to_syslog")
            .or("false")
            .theirs("true")
            .reloads()
            .in_use(|it| it.logging.to_syslog.to_value()),
        /// Whether debug messages are logged. The same as level = "debug".
        boolean("debug").map(MapType::OnOff).or("false").reloads(),
        /// The lowest level that is logged. "info" logs changes of membership, quorum and links.
        /// "debug" adds internal decisions, "trace" adds single frames.
        choice("level", LEVELS)
            .or("\"info\"")
            .ours()
            .reloads()
            .in_use(|it| it.logging.level.to_value()),
        /// The time at the beginning of each line on standard error and in the log file: none, in
        /// seconds or in milliseconds.
        choice("timestamp", &["off", "on", "hires"])
            .or("\"hires\"")
            .reloads()
            .in_use(|it| it.logging.timestamp.to_value()),
        /// Whether log lines are written to the file that logfile names.
        boolean("to_logfile").local().or("false").reloads(),
        /// The log file. Lines are appended to it. After log rotation, `corosync-cfgtool -L`
        /// reopens it.
        path("logfile")
            .absent("no file", "\"/var/log/corosync/corosync.log\"")
            .reloads()
            .in_use(|it| it.logging.logfile.to_value()),
        /// The lowest priority that is written there; it cannot add lines that level excludes. The
        /// daemon has four levels: emerg, alert and crit are treated as err, notice as info. No
        /// effect if debug is on.
        choice("logfile_priority", PRIORITIES)
            .or("\"info\"")
            .reloads()
            .in_use(|it| it.logging.logfile_level.to_value()),
        /// The lowest priority that is written there; it cannot add lines that level excludes. The
        /// daemon has four levels: emerg, alert and crit are treated as err, notice as info. No
        /// effect if debug is on.
        choice("syslog_priority", PRIORITIES)
            .or("\"info\"")
            .reloads()
            .in_use(|it| it.logging.syslog_level.to_value()),
        /// The syslog facility.
        choice("syslog_facility", FACILITIES)
            .or("\"daemon\"")
            .reloads()
            .in_use(|it| it.logging.syslog_facility.to_value()),
        /// Whether log lines contain the source file and line number.
        boolean("fileline")
            .map(MapType::OnOff)
            .or("false")
            .reloads()
            .in_use(|it| it.logging.fileline.to_value()),
        no_effect("function_name", "log lines contain the module name"),
        no_effect(
            "blackbox",
            "there is no flight recorder; see `corosyncctl history`"
        ),
    ]),
    sections: &[&LOGGER_SUBSYS, &LOGGING_DAEMON],
    ..Section::once("logging")
};

/// The facilities of syslog(3), ordered by their numbers. 12 to 15 have no names.
pub(crate) const FACILITIES: &[&str] = &[
    "kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron", "authpriv",
    "ftp", "local0", "local1", "local2", "local3", "local4", "local5", "local6", "local7",
];
const PRIORITIES: &[&str] = &[
    "emerg", "alert", "crit", "err", "warning", "notice", "info", "debug",
];

static LOGGER_SUBSYS: Section = Section {
    doc: "The log level of a subsystem. Other programs read their own settings here too: \
          corosync-qdevice(8) reads debug of the subsystem QDEVICE.",
    keys: rows!(&[
        /// The subsystem: MAIN, TOTEM, KNET, SERV, SYNC, IPC, CPG, CFG, CMAP, EVS, QUORUM or VOTEQ.
        text("subsys", 64).shared().required("\"TOTEM\"").reloads(),
        /// The same as level = "debug".
        boolean("debug").map(MapType::OnOff).or("false").reloads(),
        /// The log level of the subsystem; see logging.level.
        choice("level", LEVELS)
            .absent("the level of the whole daemon", "\"info\"")
            .ours()
            .reloads(),
        no_effect("to_stderr", SAME_DESTINATIONS).local(),
        no_effect("to_syslog", SAME_DESTINATIONS).local(),
        no_effect("to_logfile", SAME_DESTINATIONS).local(),
        no_effect("logfile", SAME_DESTINATIONS).local(),
        no_effect("logfile_priority", SAME_DESTINATIONS).local(),
        no_effect("syslog_priority", SAME_DESTINATIONS).local(),
        no_effect("syslog_facility", SAME_DESTINATIONS).local(),
        no_effect("tags", "corosync removed trace tags in version 2"),
    ]),
    in_use: InUse::One(|it| format!("{:?}", it.logging.subsystems).to_value()),
    ..Section::repeated("logging.logger_subsys")
};

static LOGGING_DAEMON: Section = moot(
    "logging.logging_daemon",
    Support::Moot("the log level of a subsystem is set in logger_subsys"),
);

const LEVELS: &[&str] = &["error", "warn", "info", "debug", "trace"];
const SAME_DESTINATIONS: &str = "all subsystems log to the same destinations";

pub(super) static SYSTEM: Section = Section {
    doc: "The daemon process.",
    keys: rows!(&[
        /// The directory for state that must survive a restart. If it is missing, the daemon
        /// creates it, and the node starts like a new one. Each daemon needs its own directory.
        path("state_dir")
            .or("\"/var/lib/corosync\"")
            .at_restart(field!(system.state_dir)),
        /// Size limit for this node's event log in the state directory, which `corosyncctl history`
        /// reads. At the limit, the oldest events are removed.
        integer(
            "history_bytes",
            1024 * 1024,
            1024 * 1024 * 1024,
            Unit::Bytes
        )
        .or("16777216")
        .ours()
        .at_restart(field!(observe.history_bytes)),
        /// The IP address and TCP port on which Prometheus metrics are served, at
        /// http://ADDRESS/metrics. There is no authentication.
        text("metrics_address", 64)
            .absent(
                "metrics are served on a Unix socket only",
                "\"127.0.0.1:9664\""
            )
            .ours()
            .at_restart(field!(observe.metrics_address)),
        /// Whether the daemon runs with real-time scheduling (SCHED_RR). Without it, high CPU load
        /// can cause token timeouts and get the node fenced. If the kernel refuses it, the daemon
        /// logs this and takes the lowest nice value that it may have.
        boolean("sched_rr")
            .or("true")
            .at_restart(field!(system.sched_rr)),
        /// The real-time priority, if sched_rr is on. The default is the highest, as in corosync,
        /// so that no real-time program can keep the daemon from running. If RLIMIT_RTPRIO allows
        /// less, the daemon takes that.
        integer("sched_rr_priority", 1, 99, Unit::None)
            .or("99")
            .ours()
            .at_restart(field!(system.sched_rr_priority)),
        /// The nice value, if sched_rr is off: a number as for nice(1), "max" for the highest
        /// priority (-20), or "min" for the lowest (19).
        key("priority", Kind::Any)
            .shared()
            .absent("the nice value is not changed", "0")
            .at_restart(field!(system.nice)),
        /// Whether the daemon locks its memory. Without that, swapping can stall it, and can write
        /// the cluster key to disk. Turn it off where the lock is refused, as in many containers, to
        /// end the warning of corosyncctl doctor and its alert.
        boolean("lock_memory")
            .local()
            .or("true")
            .ours()
            .at_restart(field!(system.lock_memory)),
        /// How clients exchange requests and events with the daemon: through shared memory ("shm",
        /// the same as "native") or through sockets.
        choice("qb_ipc_type", &["native", "shm", "socket"])
            .or("\"native\"")
            .at_restart(field!(ipc.transport)),
        /// Memory limit for the messages and other events that local clients have not read yet, for
        /// all clients together. At the limit, the client that is furthest behind is disconnected.
        integer("unread_bytes", 32 << 20, 64 << 30, Unit::Bytes)
            .or("268435456")
            .ours()
            .reloads()
            .in_use(|it| it.ipc.unread_bytes.to_value()),
        /// A prefix for the names of the IPC sockets, to run several daemons on one machine.
        /// Standard clients cannot connect to a daemon that has a prefix. It consists of letters,
        /// digits, "_" and ".".
        text("ipc_instance", 32)
            .absent(
                "the standard names, which libqb's clients use",
                "\"second\""
            )
            .ours()
            .never_reloads("the clients are connected under the old name")
            .in_use(|it| it.ipc.instance.as_ref()?.to_value()),
        /// The nodeid of this node.
        integer("local_nodeid", 1, 4_294_967_295, Unit::None)
            .local()
            .absent(
                "the node that has an address of this machine; if there is none or more than one, \
                 the one whose name is the host name of this machine",
                "1",
            )
            .ours()
            .never_reloads(IDENTIFIES_NODE),
        no_effect(
            "move_to_root_cgroup",
            "the service manager sets this (Slice= in the unit file)"
        ),
        no_effect("allow_knet_handle_fallback", "knet is not used"),
    ]),
    ..Section::once("system")
};
