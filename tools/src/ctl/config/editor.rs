//! `corosyncctl config edit`: the draft beside the file, and the administrator's editor.

use std::{
    env,
    ffi::OsStr,
    fs::{self, OpenOptions},
    io::{self, IsTerminal as _, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
    process,
};

use api::Remedy;
use config::edit::ConfigText;

use super::{File, Force, report};
use crate::{Failure, ctl::Exit, local_daemon::Daemon, say};

/// Lets the administrator edit a copy of the file, and distributes it to all nodes. The copy is
/// kept if the nodes reject it.
pub(super) fn edit(daemon: &Daemon, force: Force, as_json: bool) -> Result<Exit, Failure> {
    let mut file = File::read(daemon)?;
    // The daemon would refuse only after the administrator has made the edits.
    if !force.is_set && !file.state.view.is_quorate {
        let text = format!("this partition has no quorum; {}", Remedy::ForceChange);
        return Err(Failure::with_code(text, Exit::NotQuorate as u8));
    }
    let name = file
        .path
        .file_name()
        .and_then(OsStr::to_str)
        .unwrap_or("corosync.toml");
    let draft = file.path.with_file_name(format!("edit.{name}"));
    let shown = draft.display();
    let failed = |error: io::Error| Failure::new(format_args!("{shown}: {error}"));
    // An edit that was interrupted before any change leaves a draft that is worth nothing. A
    // running edit has it locked.
    if fs::File::open(&draft).is_ok_and(|left| left.try_lock().is_ok())
        && config::text_of(&draft).is_ok_and(|left| left == file.before.as_str())
    {
        fs::remove_file(&draft).map_err(failed)?;
    }
    let mut copy = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&draft)
        .map_err(|error| {
            if error.kind() == io::ErrorKind::AlreadyExists {
                return Failure::new(format_args!(
                    "{shown} exists from an earlier or concurrent edit: move it away and try again"
                ));
            }
            failed(error)
        })?;
    copy.lock()
        .and_then(|()| copy.write_all(file.before.as_str().as_bytes()))
        .map_err(failed)?;
    let exit = loop {
        run_editor(&draft)?;
        let edited = config::text_of(&draft).map_err(failed)?;
        let exit = match ConfigText::new(&edited, &file.path) {
            Ok(text) => {
                file.text = text;
                let kept = |_: &Failure| say(&format!("your changes are saved in {shown}"));
                file.distribute(daemon, force, as_json).inspect_err(kept)?
            }
            Err(error) => {
                say(&error.to_string());
                Some(Exit::Config)
            }
        };
        if exit != Some(Exit::Config) || !wants_again()? {
            break exit;
        }
    };
    match exit {
        None | Some(Exit::Done) => fs::remove_file(&draft).map_err(failed)?,
        Some(_) => say(&format!("your changes are saved in {shown}")),
    }
    match exit {
        None => report(daemon, as_json, file.who_uses_it()),
        Some(exit) => Ok(exit),
    }
}

fn run_editor(draft: &Path) -> Result<(), Failure> {
    let set = ["VISUAL", "EDITOR"]
        .into_iter()
        .filter_map(env::var_os)
        .find(|editor| !editor.is_empty());
    let mut command = set.unwrap_or_else(|| "vi".into());
    command.push(" \"$1\"");
    // The variable may contain options.
    let status = process::Command::new("sh")
        .arg("-c")
        .arg(&command)
        .arg("sh")
        .arg(draft)
        .status();
    match status {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => {
            let _ = fs::remove_file(draft);
            Err(Failure::new(format_args!(
                "the editor failed ({status}): nothing has changed"
            )))
        }
        Err(error) => Err(Failure::new(format_args!(
            "cannot run an editor: {error}; set $EDITOR"
        ))),
    }
}

/// Asks whether to correct the text. Without a terminal, the answer is no.
fn wants_again() -> Result<bool, Failure> {
    if !io::stdin().is_terminal() {
        return Ok(false);
    }
    write!(io::stderr(), "Edit it again? [Y/n] ")?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    Ok(!answer.trim().to_ascii_lowercase().starts_with('n') && !answer.is_empty())
}
