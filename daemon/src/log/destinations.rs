//! Log destinations: standard error or the journal, syslog, and a file. A reload can change them.

#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "the threads of the log open and write the files"
)]

use std::{
    fs::{DirBuilder, File, OpenOptions},
    io::{self, Write},
    mem,
    os::{
        fd::AsFd,
        unix::{
            fs::{DirBuilderExt, OpenOptionsExt},
            net::UnixDatagram,
        },
    },
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};

use api::Remedy;
use config::{LogLevel, LoggingSettings};
use tracing::{Level, warn};
use tracing_subscriber::{
    Registry,
    filter::Targets,
    fmt::{
        Layer,
        format::DefaultFields,
        writer::{MakeWriterExt, WithMaxLevel},
    },
    layer::Layered,
    reload,
};

use super::{
    format::{Line, Prefix, SharedNames},
    journal::Journal,
    threshold,
    writer::{Descriptors, Flush, Open, Writer},
};
use crate::worker::{Worker, lock};

/// The socket of the syslog daemon (syslog(3)).
const SYSLOG_SOCKET: &str = "/dev/log";

/// The socket on which the journal takes entries with fields (systemd's native journal protocol).
const JOURNAL_SOCKET: &str = "/run/systemd/journal/socket";

/// The subscriber that feeds the destinations: the registry with the level filter.
type Filtered = Layered<reload::Layer<Targets, Registry>, Registry>;

/// Formats the lines for one destination.
type Output = Layer<Filtered, DefaultFields, Line, WithMaxLevel<Writer>>;

/// Formats the lines for all destinations.
pub(super) type Outputs = reload::Layer<Vec<Output>, Filtered>;

/// The destinations of the running log.
#[derive(Debug)]
pub(super) struct Destinations {
    outputs: reload::Handle<Vec<Output>, Filtered>,
    state: Mutex<State>,
    opener: Worker,
    pub(super) names: SharedNames,
}

#[derive(Debug)]
struct State {
    /// The latest settings. The destinations of earlier ones stay in use until these are open.
    settings: LoggingSettings,
    streams: Vec<Flush>,
    /// Why a destination of the settings is not open.
    error: Option<String>,
}

impl Destinations {
    /// Opens the destinations at startup. The caller logs the failures once the log is running.
    ///
    /// # Errors
    ///
    /// If a thread cannot be started.
    pub(super) fn start(
        settings: &LoggingSettings,
    ) -> io::Result<(Self, Outputs, Vec<OpenFailure>)> {
        let names = SharedNames::default();
        let Opened {
            outputs,
            streams,
            failures,
        } = Opened::new(settings, &names, Descriptors::Own)?;
        let (layer, outputs) = reload::Layer::new(outputs);
        let state = Mutex::new(State {
            settings: settings.clone(),
            streams,
            error: failures.first().map(OpenFailure::to_string),
        });
        Ok((
            Self {
                outputs,
                state,
                opener: Worker::overtaking("log-open"),
                names,
            },
            layer,
            failures,
        ))
    }

    /// Changes the destinations and the line format, if the settings differ from the latest ones.
    pub(super) fn change(self: &Arc<Self>, settings: &LoggingSettings) {
        {
            let mut state = lock(&self.state);
            if state.settings == *settings {
                return;
            }
            state.settings.clone_from(settings);
        }
        self.open_later(settings.clone());
    }

    /// Opens these destinations, and uses them from then on. Opening a file can block, so a thread
    /// does it.
    fn open_later(self: &Arc<Self>, settings: LoggingSettings) {
        let destinations = Arc::clone(self);
        self.opener.run(move || destinations.open(&settings));
    }

    fn open(&self, settings: &LoggingSettings) {
        let opened = match Opened::new(settings, &self.names, Descriptors::Shared) {
            Ok(opened) => opened,
            Err(error) => {
                warn!(%error, "cannot start a thread: the new log settings take effect after a \
                               restart");
                return;
            }
        };
        // The old streams are dropped last, after the state is unlocked, because dropping a blocked
        // stream takes time.
        let Opened {
            mut outputs,
            mut streams,
            failures,
        } = opened;
        {
            let mut state = lock(&self.state);
            if state.settings != *settings {
                // A later reload has changed them again.
                return;
            }
            mem::swap(&mut state.streams, &mut streams);
            state.error = failures.first().map(OpenFailure::to_string);
            // This fails only without a subscriber, which lives as long as the process.
            let _ = self
                .outputs
                .modify(|current| mem::swap(current, &mut outputs));
        }
        failures.iter().for_each(OpenFailure::log);
    }

    /// Reopens all streams, for example after log rotation, and retries destinations that could not
    /// be opened.
    pub(super) fn reopen(self: &Arc<Self>) {
        let settings = {
            let state = lock(&self.state);
            if state.error.is_none() {
                state.streams.iter().for_each(Flush::reopen);
                return;
            }
            state.settings.clone()
        };
        self.open_later(settings);
    }

    /// Why a destination is not open.
    pub(super) fn error(&self) -> Option<String> {
        lock(&self.state).error.clone()
    }

    /// Writes the lines that are still queued. Lines that follow may be lost.
    pub(super) fn close(&self) {
        let streams = mem::take(&mut lock(&self.state).streams);
        drop(streams);
    }
}

/// A destination that cannot be opened.
#[derive(Debug, thiserror::Error)]
pub(super) enum OpenFailure {
    #[error("cannot connect to syslog at {SYSLOG_SOCKET}: {0}")]
    Syslog(io::Error),
    #[error("cannot open the log file {0}: {1}")]
    File(PathBuf, io::Error),
}

impl OpenFailure {
    pub(super) fn log(&self) {
        match self {
            Self::Syslog(error) => {
                warn!(
                    socket = SYSLOG_SOCKET, %error,
                    "cannot connect to syslog: logging to syslog is disabled"
                );
            }
            Self::File(file, error) => warn!(
                file = %file.display(), %error,
                "cannot open the log file: logging to it is disabled; {}; under systemd, the unit \
                 must allow the directory (BindPaths=)",
                Remedy::ReopenLog
            ),
        }
    }
}

/// Open destinations that are not in use yet.
#[derive(Debug, Default)]
struct Opened {
    outputs: Vec<Output>,
    streams: Vec<Flush>,
    failures: Vec<OpenFailure>,
}

impl Opened {
    /// Opens all destinations in the settings. If none can be opened, falls back to standard error.
    fn new(
        settings: &LoggingSettings,
        names: &SharedNames,
        descriptors: Descriptors,
    ) -> io::Result<Self> {
        let mut opened = Self::default();
        // If the level is `debug` or `trace`, the priorities of syslog and the log file are
        // ignored.
        let at_most = |level: LogLevel| {
            if settings.level > LogLevel::Info {
                Level::TRACE
            } else {
                threshold(level)
            }
        };
        let line = |prefix| Line {
            prefix,
            fileline: settings.fileline,
            names: names.clone(),
        };
        let stderr = || -> Open { Box::new(|| Ok(Box::new(io::stderr()))) };
        let is_journal = is_journal(io::stderr());
        let syslog_level = at_most(settings.syslog_level);
        let time = Prefix::Time(settings.timestamp);
        let stderr_stamp = if is_journal { Prefix::Priority } else { time };
        // The journal gets everything through standard error.
        if settings.to_stderr || is_journal && settings.to_syslog {
            let level = if settings.to_stderr {
                Level::TRACE
            } else {
                syslog_level
            };
            let entries: Open = Box::new(|| {
                Ok(Box::new(Journal {
                    socket: Syslog::connect(JOURNAL_SOCKET)?,
                    stream: io::stderr(),
                }))
            });
            let prefix = Prefix::Journal {
                facility: settings.syslog_facility,
            };
            let has_fields = is_journal
                && opened
                    .add(entries, line(prefix), level, descriptors)
                    .is_ok();
            if !has_fields {
                opened.add(stderr(), line(stderr_stamp), level, descriptors)?;
            }
        }
        if settings.to_syslog && !is_journal {
            let prefix = Prefix::Syslog {
                facility: settings.syslog_facility,
            };
            let open: Open = Box::new(|| Ok(Box::new(Syslog::connect(SYSLOG_SOCKET)?)));
            if let Err(error) = opened.add(open, line(prefix), syslog_level, descriptors) {
                opened.failures.push(OpenFailure::Syslog(error));
            }
        }
        if let Some(path) = &settings.logfile {
            let name = path.clone();
            let open: Open = Box::new(move || Ok(Box::new(append(&name)?)));
            if let Err(error) = opened.add(
                open,
                line(time),
                at_most(settings.logfile_level),
                descriptors,
            ) {
                opened.failures.push(OpenFailure::File(path.clone(), error));
            }
        }
        if opened.outputs.is_empty() && !opened.failures.is_empty() {
            // The log, and the warnings about these failures, must go somewhere.
            opened.add(stderr(), line(stderr_stamp), Level::TRACE, descriptors)?;
        }
        Ok(opened)
    }

    fn add(
        &mut self,
        open: Open,
        line: Line,
        level: Level,
        descriptors: Descriptors,
    ) -> io::Result<()> {
        let (writer, stream) = Writer::start(open, line.prefix.warn(), descriptors)?;
        self.outputs.push(
            Layer::new()
                .event_format(line)
                .with_writer(writer.with_max_level(level)),
        );
        self.streams.push(stream);
        Ok(())
    }
}

/// Opens the log file for appending. A new file has mode 0640, like other logs. If its directory is
/// missing, it is created: many configurations name `/var/log/cluster`, which some packages of
/// corosync contain.
fn append(path: &Path) -> io::Result<File> {
    let open = || {
        OpenOptions::new()
            .append(true)
            .create(true)
            .mode(0o640)
            .open(path)
    };
    match (open(), path.parent()) {
        (Err(error), Some(directory)) if error.kind() == io::ErrorKind::NotFound => {
            DirBuilder::new().mode(0o750).create(directory)?;
            open()
        }
        (opened, _) => opened,
    }
}

/// Whether `stream` is connected to the journal. systemd sets its device and inode in
/// `JOURNAL_STREAM` (systemd.exec(5)).
fn is_journal(stream: impl AsFd) -> bool {
    let Ok(named) = std::env::var("JOURNAL_STREAM") else {
        return false;
    };
    rustix::fs::fstat(stream).is_ok_and(|stat| named == format!("{}:{}", stat.st_dev, stat.st_ino))
}

/// A connection to the syslog daemon or the journal. Each line or entry is one datagram.
#[derive(Debug)]
struct Syslog {
    path: PathBuf,
    socket: UnixDatagram,
}

impl Syslog {
    fn connect(path: impl Into<PathBuf>) -> io::Result<Self> {
        let path = path.into();
        let socket = UnixDatagram::unbound()?;
        socket.connect(&path)?;
        Ok(Self { path, socket })
    }
}

impl Write for Syslog {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let sent = self.socket.send(line);
        let is_gone = |error: &io::Error| {
            matches!(
                error.kind(),
                io::ErrorKind::ConnectionRefused | io::ErrorKind::NotConnected
            )
        };
        if sent.as_ref().is_err_and(is_gone) {
            // The syslog daemon has exited. After a restart, it has a new socket with the same
            // name.
            self.socket.connect(&self.path)?;
            return self.socket.send(line);
        }
        sent
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, fs};

    use config::Timestamp;
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    #[test]
    fn a_syslog_daemon_that_has_started_again_gets_the_next_line() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("log");
        // The kernel has disconnected this socket, because the other end was closed.
        let mut log = Syslog {
            path: path.clone(),
            socket: UnixDatagram::unbound().expect("a socket"),
        };
        assert!(log.write_all(b"lost").is_err(), "it does not run yet");
        let syslog = UnixDatagram::bind(&path).expect("bound");
        log.write_all(b"up").expect("it listens again");
        let mut line = [0; 8];
        let len = syslog.recv(&mut line).expect("a line");
        assert_eq!(&line[..len], b"up");
    }

    #[test]
    fn a_log_file_that_could_not_be_opened_is_tried_again_when_the_log_is_reopened() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let missing = directory.path().join("one/two");
        let settings = LoggingSettings {
            to_stderr: false,
            to_syslog: false,
            level: LogLevel::Info,
            timestamp: Timestamp::Off,
            logfile: Some(missing.join("log")),
            logfile_level: LogLevel::Info,
            syslog_level: LogLevel::Info,
            syslog_facility: 3,
            fileline: false,
            subsystems: BTreeMap::new(),
        };
        let (destinations, outputs, failures) = Destinations::start(&settings).expect("threads");
        assert!(
            matches!(failures[..], [OpenFailure::File(..)]),
            "{failures:?}"
        );
        let destinations = Arc::new(destinations);
        let (filter, _level) = reload::Layer::new(Targets::new().with_default(Level::INFO));
        let log = tracing_subscriber::registry().with(filter).with(outputs);

        fs::create_dir_all(&missing).expect("created");
        destinations.reopen();
        while destinations.error().is_some() {
            std::thread::yield_now();
        }
        tracing::subscriber::with_default(log, || tracing::info!("up"));
        let text = loop {
            let text = fs::read_to_string(missing.join("log")).expect("it was opened");
            if !text.is_empty() {
                break text;
            }
            std::thread::yield_now();
        };
        assert_eq!(text, " INFO up\n");
    }
}
