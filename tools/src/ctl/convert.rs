//! `corosyncctl convert`: writes the new file and lists all differences.

use std::{
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _},
    path::{self, Path, PathBuf},
};

use clap::Args;
use config::{
    CONF, Diagnostics, NATIVE,
    convert::{Change, Conversion, Fate, convert, is_toml, pointer, to_conf},
};
use durable::{FileAccess, with_ending};
use serde_json::{Value, json};

use super::{Exit, config::refused, print, print_json};
use crate::{ErrorCode, Failure, proxmox};

#[derive(Args, Debug)]
pub(crate) struct Convert {
    /// The file to convert. Default: /etc/corosync/corosync.conf, or corosync.toml there if that
    /// is the node's only configuration.
    file: Option<PathBuf>,

    /// The output file, which must not exist. Default: standard output.
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,

    /// Replace the old corosync.conf with a comment that points to the new file, and keep a backup
    /// as FILE.old.
    #[arg(long, requires = "output")]
    pointer: bool,

    /// Replace the node's corosync.toml by a corosync.conf, which pcs and crmsh need. Former files
    /// are kept with the suffix .old. FILE, or a directory in its place, selects another node
    /// than that of /etc/corosync.
    #[arg(long, conflicts_with = "output")]
    switch_to_conf: bool,
}

const DIRECTORY: &str = "/etc/corosync";
const ONLY_CONF: &str =
    "on Proxmox VE, the daemon must read only corosync.conf as Proxmox writes it";
const SEE_SWITCH: &str = "see --switch-to-conf in `corosyncctl convert --help`";

/// Converts a file. The list of differences is printed to standard error, or as JSON together with
/// the new text.
pub(crate) fn run(options: &Convert, as_json: bool) -> Result<Exit, Failure> {
    let file = options.file.clone().unwrap_or_else(default_file);
    if options.switch_to_conf {
        return switch(&directory_of(&file)?, as_json);
    }
    let text = read(&file)?;
    let from_toml = is_toml(&file, &text);
    let converter = if from_toml { to_conf } else { convert };
    let conversion = match converter(&text, &file.to_string_lossy()) {
        Ok(conversion) => conversion,
        Err(problems) => return reject(&problems, as_json),
    };
    let mut json = changes_json(&conversion);
    let Some(output) = &options.output else {
        json["text"] = conversion.text.as_str().into();
        tell_changes(&conversion, as_json)?;
        if as_json {
            print_json(&json)?;
        } else {
            write!(io::stdout(), "{}", conversion.text)?;
        }
        return Ok(Exit::Done);
    };
    check_output(output, &conversion.text, from_toml, options.pointer)?;
    let name = output.to_string_lossy();
    write_new(output, &conversion.text, &file)
        .map_err(|error| Failure::new(format_args!("cannot write {name}: {error}")))?;
    // A path has no NUL, which is all that cannot be quoted.
    let word = shlex::try_quote(&name).unwrap_or_default();
    let mut done =
        format!("{name} was written; check it on this node with `corosync -t -c {word}`\n");
    if options.pointer {
        let old = file.display();
        let kept = leave_pointer(&file, output).map_err(|error| {
            // A partial change would be worse than none: the next start would read the new file.
            let _ = fs::remove_file(output);
            Failure::new(format_args!("cannot replace {old}: {error}"))
        })?;
        let kept = kept.display().to_string();
        done += &format!("{old} now contains only comments; the original is saved as {kept}\n");
        json["kept"] = kept.into();
    } else if output.ends_with(CONF) && output.with_file_name(NATIVE).exists() {
        done += &format!("warning: the corosync.toml beside it hides it; {SEE_SWITCH}\n");
    }
    tell_changes(&conversion, as_json)?;
    if as_json {
        print_json(&json)?;
    } else {
        write!(io::stderr(), "{done}")?;
    }
    Ok(Exit::Done)
}

/// Not the file that the daemon would read: in `convert >corosync.toml`, that is the empty output.
fn default_file() -> PathBuf {
    let [toml, conf] = [NATIVE, CONF].map(|name| Path::new(DIRECTORY).join(name));
    if config::cluster_text(&conf).is_none() && config::cluster_text(&toml).is_some() {
        toml
    } else {
        conf
    }
}

fn check_output(
    output: &Path,
    text: &str,
    from_toml: bool,
    wants_pointer: bool,
) -> Result<(), Failure> {
    let absolute = path::absolute(output)?;
    let is_for_service = absolute.starts_with(DIRECTORY) || absolute.starts_with("/etc/pve");
    if proxmox::is_installed() && (is_for_service || wants_pointer) {
        return Err(refused(ONLY_CONF));
    }
    if from_toml && wants_pointer {
        return Err(refused(format_args!(
            "a corosync.toml with only a comment would still hide corosync.conf; {SEE_SWITCH}"
        )));
    }
    if is_toml(output, text) == from_toml {
        let ending = if from_toml { "conf" } else { "toml" };
        return Err(refused(format_args!(
            "the daemon would read {} in the old format: give it a name that ends in .{ending}",
            output.display()
        )));
    }
    Ok(())
}

fn directory_of(file: &Path) -> Result<PathBuf, Failure> {
    let mut path = path::absolute(file)?;
    if path.ends_with(NATIVE) || path.ends_with(CONF) {
        path.pop();
    } else if !path.is_dir() {
        return Err(refused(format_args!(
            "{} is neither a directory nor its {NATIVE}",
            file.display()
        )));
    }
    Ok(path)
}

/// Makes `corosync.conf` the file of the next start.
fn switch(directory: &Path, as_json: bool) -> Result<Exit, Failure> {
    let old = config::find(directory);
    // A stray or invalid corosync.toml must not replace a corosync.conf that works.
    let config = match config::load(&old) {
        Ok(config) => config,
        Err(problems) => return reject(&problems, as_json),
    };
    let new = directory.join(CONF);
    let name = new.display();
    if old == new {
        let text = format!("this node already has {name}: nothing has changed\n");
        print(as_json, &json!({ "changes": [], "changed": false }), &text)?;
        return Ok(Exit::Done);
    }
    if proxmox::is_installed() && directory == Path::new(DIRECTORY) {
        return Err(refused(ONLY_CONF));
    }
    if let Some(stray) = config::stray(&old) {
        return Err(refused(format_args!("{}: {stray}", old.display())));
    }
    let conversion = match to_conf(&config.text, &old.to_string_lossy()) {
        Ok(conversion) => conversion,
        Err(problems) => return reject(&problems, as_json),
    };
    config::replace::switch_to_conf(directory, &conversion.text)
        .map_err(|error| Failure::new(format_args!("cannot switch to {name}: {error}")))?;
    tell_changes(&conversion, as_json)?;
    let mut json = changes_json(&conversion);
    json["changed"] = true.into();
    let text = format!(
        "{name} has replaced corosync.toml. A running daemon switches to it at its next restart, \
         and refuses changes until then. All nodes need the same format.\n"
    );
    print(as_json, &json, &text)?;
    Ok(Exit::Done)
}

fn read(file: &Path) -> Result<String, Failure> {
    File::open(file)
        .and_then(|opened| config::text_from(opened, file))
        .map_err(|error| Failure::new(format_args!("cannot read {}: {error}", file.display())))
}

fn reject(problems: &Diagnostics, as_json: bool) -> Result<Exit, Failure> {
    if as_json {
        let list: Vec<String> = problems.iter().map(ToString::to_string).collect();
        print_json(
            &json!({ "error": problems.to_string(), "code": ErrorCode::Refused, "errors": list }),
        )?;
    }
    writeln!(io::stderr(), "{problems}")?;
    Ok(Exit::Config)
}

fn tell_changes(conversion: &Conversion, as_json: bool) -> io::Result<()> {
    if as_json {
        return Ok(());
    }
    let mut changes = conversion.changes.iter();
    changes.try_for_each(|change| writeln!(io::stderr(), "{change}"))
}

/// Writes a new, complete file, or none. Never overwrites an existing file, which an administrator
/// may have edited. It gets the readers of `source`, because it may contain the cluster key.
fn write_new(path: &Path, text: &str, source: &Path) -> io::Result<()> {
    let access = FileAccess::of(source)?.for_copy();
    let mut file = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    let written = file
        .write_all(text.as_bytes())
        .and_then(|()| access.apply(&file))
        .and_then(|_| file.sync_all());
    written.inspect_err(|_| {
        // Remove the incomplete file; this process has just created it.
        let _ = fs::remove_file(path);
    })
}

/// Replaces the old file with comments that name the new one. Returns the name under which the old
/// text is kept; that name must be unused. The old name refers to a complete file at all times.
fn leave_pointer(old: &Path, new: &Path) -> io::Result<PathBuf> {
    // The daemon uses files ending in `.new` for other purposes.
    let kept = with_ending(old, ".old");
    let text = pointer(&path::absolute(new)?, &path::absolute(&kept)?);
    let access = FileAccess::of(old)?;
    fs::hard_link(old, &kept).map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => {
            io::Error::other(format!("{} already exists", kept.display()))
        }
        _ => error,
    })?;
    durable::replace_like(old, text.as_bytes(), &access).inspect_err(|_| {
        // A second try needs the name. If only the last sync has failed, it is the text's only one.
        if kept.symlink_metadata().is_ok_and(|it| it.nlink() > 1) {
            let _ = fs::remove_file(&kept);
        }
    })?;
    Ok(kept)
}

fn changes_json(conversion: &Conversion) -> Value {
    let changes: Vec<Value> = conversion.changes.iter().map(change_json).collect();
    json!({ "changes": changes })
}

fn change_json(change: &Change) -> Value {
    let mut value = json!({
        "file": change.location.file.as_ref(),
        "line": change.location.line,
        "column": change.location.column,
        "key": change.key,
        "before": change.before,
    });
    let what = match &change.fate {
        Fate::Respelt(after) => {
            value["after"] = json!(after);
            "respelt"
        }
        Fate::Renamed { key, value: after } => {
            value["new_key"] = json!(key);
            value["after"] = json!(after);
            "renamed"
        }
        Fate::Dropped(reason) => {
            value["reason"] = json!(reason);
            "dropped"
        }
        Fate::Added => {
            value["after"] = json!(change.before);
            "added"
        }
        Fate::OtherDefault(after) => {
            value["after"] = json!(after);
            "default"
        }
    };
    value["change"] = json!(what);
    value
}
