//! Logging to standard error, the journal, syslog or a file, without ever blocking the daemon.
//!
//! Lines are formatted where the event occurs, and written by a separate thread. A bounded queue
//! connects the two. If the terminal, the pipe or the journal blocks, lines are dropped and
//! counted, and the daemon continues.

mod destinations;
mod event_line;
mod format;
mod journal;
mod writer;

use std::{collections::BTreeMap, io, io::Write as _, mem, sync::Arc};

use config::{Config, LogLevel, LoggingSettings, Subsystem};
use diagnosis::Names;
use tracing::Level;
use tracing_subscriber::{
    Registry,
    filter::{LevelFilter, Targets},
    layer::SubscriberExt,
    reload,
    util::SubscriberInitExt,
};

use self::destinations::{Destinations, OpenFailure};
pub(crate) use self::event_line::{EventContext, log_event, log_event_in};
#[cfg(test)]
pub(crate) use self::journal::message_id;

/// Runs `events` and returns the journal entries that it logs on this thread.
#[cfg(test)]
pub(crate) fn journal_entries(events: impl FnOnce()) -> Vec<String> {
    let text = format::tests::logged(format::Prefix::Journal { facility: 3 }, events);
    text.split("PRIORITY=")
        .skip(1)
        .map(|entry| format!("PRIORITY={entry}"))
        .collect()
}

/// Overrides the configured level; for example `debug` or `info,protocol::ring=trace`.
const LOG_ENV: &str = "COROSYNC_LOG";

/// Why logging could not be started.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LogError {
    /// The thread that writes the lines cannot be started.
    #[error("cannot start logging: {0}")]
    Thread(#[from] io::Error),
    /// Logging was already started in this process.
    #[error("cannot start logging: {0}")]
    Twice(#[from] tracing_subscriber::util::TryInitError),
}

/// The running log. Dropping it writes the lines that are still queued.
#[derive(Debug)]
pub(crate) struct Log {
    level: reload::Handle<Targets, Registry>,
    destinations: Arc<Destinations>,
}

impl Log {
    /// Starts logging.
    ///
    /// # Errors
    ///
    /// If a thread cannot be started, or logging was started before.
    pub(crate) fn start(settings: &LoggingSettings) -> Result<Self, LogError> {
        let (destinations, outputs, failures) = Destinations::start(settings)?;
        let (filter, level) = reload::Layer::new(filter(settings.level, &settings.subsystems));
        tracing_subscriber::registry()
            .with(filter)
            .with(outputs)
            .try_init()?;
        failures.iter().for_each(OpenFailure::log);
        Ok(Self {
            level,
            destinations: Arc::new(destinations),
        })
    }

    /// Changes the log settings at runtime. If a new destination cannot be opened, the others are
    /// still used.
    pub(crate) fn change(&self, settings: &LoggingSettings) {
        self.set_level(settings.level, &settings.subsystems);
        self.destinations.change(settings);
    }

    /// Sets the names that lines have beside the ids of nodes.
    pub(crate) fn name_nodes(&self, config: &Config) {
        self.destinations.names.set(Names::new(node_names(config)));
    }

    /// Sets the log level of the daemon, and the levels of subsystems that have their own.
    fn set_level(&self, level: LogLevel, subsystems: &BTreeMap<Subsystem, LogLevel>) {
        // The filter lives as long as the process.
        let _ = self.level.reload(filter(level, subsystems));
    }

    /// Why a destination is not open.
    pub(crate) fn error(&self) -> Option<String> {
        self.destinations.error()
    }

    /// Reopens all log streams, for example after log rotation.
    pub(crate) fn reopen(&self) {
        self.destinations.reopen();
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        self.destinations.close();
    }
}

/// The nodes that have names.
pub(crate) fn node_names(config: &Config) -> BTreeMap<u32, String> {
    let named = config.cluster.nodes.iter().filter(|node| node.is_named);
    named
        .map(|node| (node.node.get(), node.name.clone()))
        .collect()
}

/// The settings of a daemon in the background: syslog replaces standard error.
pub(crate) fn in_background(mut settings: LoggingSettings) -> LoggingSettings {
    settings.to_syslog |= mem::take(&mut settings.to_stderr);
    settings
}

fn filter(level: LogLevel, subsystems: &BTreeMap<Subsystem, LogLevel>) -> Targets {
    if let Ok(directives) = std::env::var(LOG_ENV)
        && !directives.is_empty()
    {
        return parse_directives(&directives);
    }
    let modules = subsystems
        .iter()
        .map(|(subsystem, level)| (module(*subsystem), least(*level)));
    Targets::new()
        .with_default(least(level))
        .with_targets(modules)
}

/// Parses the value of [`LOG_ENV`]. A mistake in one directive does not discard the others.
fn parse_directives(directives: &str) -> Targets {
    let mut targets = Targets::new();
    for directive in directives.split(',').filter(|it| !it.is_empty()) {
        match directive.trim().parse::<Targets>() {
            Ok(parsed) => match parsed.default_level() {
                Some(level) => targets = targets.with_default(level),
                None => targets.extend(parsed),
            },
            Err(error) => {
                let _ = writeln!(std::io::stderr(), "ignoring `{directive}`: {error}");
            }
        }
    }
    targets
}

/// Converts a configured level to a `tracing` filter.
fn least(level: LogLevel) -> LevelFilter {
    LevelFilter::from_level(threshold(level))
}

/// The most verbose `tracing` level that is logged.
fn threshold(level: LogLevel) -> Level {
    match level {
        LogLevel::Error => Level::ERROR,
        LogLevel::Warn => Level::WARN,
        LogLevel::Info => Level::INFO,
        LogLevel::Debug => Level::DEBUG,
        LogLevel::Trace => Level::TRACE,
    }
}

/// The Rust module that contains a subsystem of corosync.
fn module(subsystem: Subsystem) -> &'static str {
    match subsystem {
        Subsystem::Main => "corosync",
        Subsystem::Totem => "protocol",
        Subsystem::Knet => "protocol::links",
        Subsystem::Serv => "services",
        Subsystem::Sync => "services::node::sync",
        Subsystem::Ipc => "ipc",
        Subsystem::Cpg => "services::cpg",
        Subsystem::Cfg => "services::cfg",
        Subsystem::Cmap => "services::cmap",
        Subsystem::Evs => "services::evs",
        Subsystem::Quorum => "services::quorum",
        Subsystem::Votequorum => "services::votequorum",
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use api::NodeEvent;

    use super::*;

    #[test]
    fn each_subsystem_names_a_module_that_exists() {
        use Subsystem::{Cfg, Cmap, Cpg, Evs, Knet, Quorum, Sync, Votequorum};
        let top = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        for subsystem in [Knet, Sync, Cpg, Cfg, Cmap, Evs, Quorum, Votequorum] {
            let (package, path) = module(subsystem)
                .split_once("::")
                .expect("a module of a crate");
            let file = top
                .join(package)
                .join("src")
                .join(path.replace("::", "/"))
                .with_extension("rs");
            assert!(file.exists(), "{subsystem:?}: {}", file.display());
        }
    }

    #[test]
    fn the_variable_sets_levels_of_modules_and_a_mistake_is_ignored() {
        let targets = parse_directives("info,ipc=loud,protocol::ring=debug,");
        assert!(targets.would_enable("protocol::ring::gather", &Level::DEBUG));
        assert!(!targets.would_enable("protocol::links", &Level::DEBUG));
        assert!(targets.would_enable("ipc", &Level::INFO));
    }

    #[test]
    fn an_event_is_logged_at_the_level_of_its_subsystem() {
        let event = NodeEvent::PeerDown {
            peer: 2,
            cause: api::PeerLoss::Silent,
            waited: std::time::Duration::ZERO,
        };
        let is_logged = |subsystem| {
            let log = tempfile::NamedTempFile::new().expect("a temporary file");
            let subscriber = tracing_subscriber::registry()
                .with(filter(
                    LogLevel::Warn,
                    &BTreeMap::from([(subsystem, LogLevel::Info)]),
                ))
                .with(
                    tracing_subscriber::fmt::layer().with_writer(log.reopen().expect("it exists")),
                );
            tracing::subscriber::with_default(subscriber, || log_event(&event));
            std::fs::read_to_string(log.path())
                .expect("it exists")
                .contains("node 2 is unreachable")
        };
        assert_eq!(
            [Subsystem::Knet, Subsystem::Cfg].map(is_logged),
            [true, false]
        );
    }
}
