//! `corosync-cmapctl`: reads, changes and tracks cmap keys.
//!
//! Options, output and exit codes are those of corosync's tool.

mod batch_file;
mod show;
mod track;
mod typed_value;

use std::{
    io::{self, Read, Write as _},
    path::PathBuf,
    process::ExitCode,
};

use clap::Parser;
use corosync_client::{
    CsError, Error,
    cmap::{Client, MapId, Value},
};

use self::show::Style;
use super::with_reason;
use crate::{Failure, local_daemon::Daemon};

/// Reads, changes and tracks the keys of cmap: configuration, state and statistics of the daemon on
/// this node.
///
/// Without an action, shows all keys, or all keys that start with one of the given prefixes.
#[derive(Debug, Parser)]
#[command(
    name = "corosync-cmapctl",
    disable_version_flag = true,
    allow_negative_numbers = true
)]
#[command(after_help = EXIT_STATUS)]
struct Options {
    /// Show the content of binary values.
    ///
    /// Bytes outside printable ASCII are shown as `\x` and two hexadecimal digits.
    #[arg(short)]
    binary: bool,

    /// Show only values, without keys and types.
    #[arg(short)]
    quiet: bool,

    /// The map to use: icmap (configuration and state) or stats (statistics).
    #[arg(short, value_name = "MAP", default_value = "icmap")]
    map: String,

    /// Show these keys.
    ///
    /// For each key that does not exist, an error is printed to standard error.
    #[arg(short, overrides_with_all = ACTIONS)]
    get: bool,

    /// Set a key: KEY TYPE VALUE. Types: i8 u8 i16 u16 i32 u32 i64 u64 flt dbl str bin. For bin,
    /// VALUE is a file name, or - for standard input.
    ///
    /// Integers are decimal, or hexadecimal with the prefix `0x`.
    #[arg(short, overrides_with_all = ACTIONS)]
    set: bool,

    /// Delete these keys.
    #[arg(short, overrides_with_all = ACTIONS)]
    delete: bool,

    /// Delete all keys that start with one of these prefixes.
    #[arg(short = 'D', overrides_with_all = ACTIONS)]
    delete_prefix: bool,

    /// Show changes of these keys as they occur.
    ///
    /// The keys need not exist yet. Type `q` to finish.
    #[arg(short, overrides_with_all = ACTIONS)]
    track: bool,

    /// Show changes of all keys that start with one of these prefixes.
    #[arg(short = 'T', overrides_with_all = ACTIONS)]
    track_prefix: bool,

    /// Clear statistics: knet, ipc, totem, schedmiss or all.
    #[arg(short = 'C', value_name = "WHICH", overrides_with_all = ACTIONS)]
    clear: Option<String>,

    /// Set and delete keys as listed in a file. Lines: KEY TYPE VALUE sets a key, ^KEY deletes it,
    /// ^^PREFIX deletes all keys with this prefix.
    ///
    /// The value is a single word and the rest of the line is ignored, so strings with spaces
    /// cannot be set in this way. Empty lines and lines that start with `#` are ignored. An invalid
    /// line stops processing; the lines before it have taken effect. The file may have 256 KiB.
    #[arg(short = 'p', value_name = "FILE", overrides_with_all = ACTIONS)]
    load: Option<PathBuf>,

    /// Print JSON, one line for each key.
    ///
    /// Each line is an object with `key`, `type` and `value`. With -t and -T, it also contains
    /// `change`.
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    daemon: Daemon,

    /// Keys or prefixes. With -s: a key, a type and a value.
    names: Vec<String>,
}

const EXIT_STATUS: &str = "\
Exit status:
  0  success
  1  failure, or invalid command line
  6  the daemon stayed busy";

/// The actions. If several are given, the last one is used.
const ACTIONS: [&str; 8] = [
    "get",
    "set",
    "delete",
    "delete_prefix",
    "track",
    "track_prefix",
    "clear",
    "load",
];

/// Runs the tool with the arguments of this process.
pub fn main() -> ExitCode {
    crate::run(act)
}

fn act(options: Options) -> Result<u8, Failure> {
    let map = match options.map.as_str() {
        _ if options.clear.is_some() => MapId::Stats,
        "icmap" | "default" => MapId::Icmap,
        "stats" => MapId::Stats,
        _ => {
            return Err(Failure::new(
                "invalid map name, must be 'default', 'icmap' or 'stats'",
            ));
        }
    };
    let needs_names = options.get
        || options.set
        || options.delete
        || options.delete_prefix
        || options.track
        || options.track_prefix;
    if needs_names && options.names.is_empty() {
        return Err(Failure::new("Expected key after options"));
    }
    let daemon = &options.daemon;
    let cmap = connect(daemon, map)?;
    let style = Style {
        bytes: options.binary,
        quiet: options.quiet,
        json: options.json,
    };
    let names = &options.names;
    if options.set {
        set(daemon, &cmap, names)
    } else if options.get {
        get(&cmap, names, style)
    } else if options.delete {
        each(names, |name| delete(&cmap, name))
    } else if options.delete_prefix {
        each(names, |name| delete_prefix(&cmap, name))
    } else if options.track {
        track::run(&cmap, names, track::Of::Keys, style)
    } else if options.track_prefix {
        track::run(&cmap, names, track::Of::Prefixes, style)
    } else if let Some(which) = &options.clear {
        clear(daemon, &cmap, which)
    } else if let Some(path) = &options.load {
        let file = std::fs::File::open(path).map_err(|error| {
            Failure::new(format_args!(
                "Couldn't open file {}: {error}",
                path.display()
            ))
        })?;
        load(daemon, &cmap, file)
    } else {
        list(&cmap, names, style)
    }
}

fn connect(daemon: &Daemon, map: MapId) -> Result<Client, Failure> {
    let failed = with_reason("Failed to initialize the cmap API. Error");
    let cmap = daemon.cmap().map_err(&failed)?;
    if map != MapId::Icmap {
        cmap.use_map(map).map_err(failed)?;
    }
    Ok(cmap)
}

/// Prints all keys that start with one of the prefixes. If there are none, fails without a message,
/// as corosync's tool does.
fn list(cmap: &Client, prefixes: &[String], style: Style) -> Result<u8, Failure> {
    let all = [String::new()];
    let mut out = io::BufWriter::new(io::stdout().lock());
    let mut found = false;
    for prefix in if prefixes.is_empty() { &all } else { prefixes } {
        let entries = cmap
            .entries(prefix)
            .map_err(with_reason("Failed to iterate over the keys. Error"))?;
        found |= !entries.is_empty();
        for (key, value) in entries {
            show::entry(&mut out, key.as_str(), &value, style)?;
        }
    }
    out.flush()?;
    Ok(u8::from(!found))
}

/// Prints all keys that exist, and an error for each missing one.
fn get(cmap: &Client, keys: &[String], style: Style) -> Result<u8, Failure> {
    each(keys, |key| match cmap.get(key) {
        Ok(value) => Ok(show::entry(&mut io::stdout().lock(), key, &value, style)?),
        Err(error) => Err(failed("Can't get key", key, &error)),
    })
}

fn set(daemon: &Daemon, cmap: &Client, parameters: &[String]) -> Result<u8, Failure> {
    let [key, kind, text, ..] = parameters else {
        return Err(Failure::new("At least 3 parameters are expected for set"));
    };
    let value = typed_value::parse(kind, text)?;
    put(daemon, cmap, key, value).map(|()| 0)
}

fn put(daemon: &Daemon, cmap: &Client, key: &str, value: Value) -> Result<(), Failure> {
    cmap.set(key, value).map_err(|error| {
        let message = format!("Failed to set key {key}. Error {}", error.code());
        match error {
            Error::Service(CsError::Access) if is_configured(key) => Failure::new(format_args!(
                "{message}\nThis key comes from the configuration file; see \"Change a setting\" \
                 in /usr/share/doc/corosync-rs/operations.md"
            )),
            error => daemon.failure(message, &error),
        }
    })
}

/// Whether a key comes from the configuration file, so that a reload can change it.
fn is_configured(key: &str) -> bool {
    ["logging.", "nodelist.", "quorum.", "totem."]
        .iter()
        .any(|section| key.starts_with(section))
}

fn delete(cmap: &Client, key: &str) -> Result<(), Failure> {
    cmap.delete(key)
        .map_err(|error| failed("Can't delete key", key, &error))
}

fn delete_prefix(cmap: &Client, prefix: &str) -> Result<(), Failure> {
    let entries = cmap
        .keys(prefix)
        .map_err(|error| failed("Can't iterate over prefix", prefix, &error))?;
    for entry in entries {
        match cmap.delete(entry.key.as_str()) {
            // Another client may have deleted the key in the meantime.
            Ok(()) | Err(Error::Service(CsError::NotExist)) => {}
            Err(error) => return Err(failed("Can't delete key", entry.key.as_str(), &error)),
        }
    }
    Ok(())
}

fn clear(daemon: &Daemon, cmap: &Client, which: &str) -> Result<u8, Failure> {
    if !["knet", "totem", "ipc", "schedmiss", "all"].contains(&which) {
        return Err(Failure::new(
            "argument to -C should be 'knet', 'totem', 'ipc', 'schedmiss' or 'all'",
        ));
    }
    put(daemon, cmap, &format!("stats.clear.{which}"), Value::U32(1)).map(|()| 0)
}

/// Processes a file line by line. After a failed request it continues with the next line. An
/// invalid line stops processing.
fn load(daemon: &Daemon, cmap: &Client, file: impl Read) -> Result<u8, Failure> {
    let text = batch_file::read(file)
        .map_err(|error| Failure::new(format_args!("Couldn't read the file: {error}")))?;
    let mut code = 0;
    for line in text.trim_start_matches('\u{feff}').lines() {
        let result = match batch_file::parse(line)? {
            batch_file::Line::Nothing => Ok(()),
            batch_file::Line::Set { key, value } => put(daemon, cmap, key, value),
            batch_file::Line::Delete { key } => delete(cmap, key),
            batch_file::Line::DeletePrefix { prefix } => delete_prefix(cmap, prefix),
        };
        if let Err(failure) = result {
            failure.tell();
            code = failure.code;
        }
    }
    Ok(code)
}

/// Calls `act` for each name, even after one has failed.
fn each(names: &[String], mut act: impl FnMut(&str) -> Result<(), Failure>) -> Result<u8, Failure> {
    let mut code = 0;
    for name in names {
        if let Err(failure) = act(name) {
            if failure.message.is_empty() {
                return Err(failure);
            }
            failure.tell();
            code = failure.code;
        }
    }
    Ok(code)
}

fn failed(what: &str, key: &str, error: &Error) -> Failure {
    Failure::new(format_args!("{what} {key}. Error {}", error.code()))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_manual_page_is_up_to_date() {
        manual::check::<super::Options>("corosync-cmapctl.8");
    }
}
