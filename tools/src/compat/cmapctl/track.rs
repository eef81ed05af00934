//! Prints changes of keys as they occur.

use std::{
    io::{self, Write as _},
    os::fd::{AsFd, BorrowedFd},
    time::Duration,
};

use corosync_client::cmap::{Change, Client, Event, track};
use rustix::{
    event::{PollFd, PollFlags, poll},
    io::Errno,
};
use serde_json::{Value as Json, json};

use super::show::{self, Style};
use crate::{
    Failure,
    compat::{with_name, with_reason},
};

/// Whether the names on the command line are keys or prefixes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Of {
    Keys,
    Prefixes,
}

/// Prints changes until the user types `q`.
pub(crate) fn run(cmap: &Client, names: &[String], of: Of, style: Style) -> Result<u8, Failure> {
    let prefix = if of == Of::Prefixes { track::PREFIX } else { 0 };
    for name in names {
        cmap.track(name, track::ADD | track::MODIFY | track::DELETE | prefix, 0)
            .map_err(with_name(format!(
                "Failed to add tracking for {name}. Error"
            )))?;
    }
    if !style.json {
        writeln!(io::stdout(), "Type \"q\" to finish")?;
    }
    let stdin = io::stdin();
    let mut listening = true;
    let failed = with_reason("Failed to dispatch changes. Error");
    loop {
        while let Some(event) = cmap.dispatch(Some(Duration::ZERO)).map_err(&failed)? {
            print(&event, style)?;
        }
        let mut polled = sources(cmap, listening.then(|| stdin.as_fd()));
        match poll(&mut polled, None) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(errno) => return Err(Failure::new(format_args!("cannot wait: {errno}"))),
        }
        if polled
            .get(1)
            .is_some_and(|keyboard| !keyboard.revents().is_empty())
        {
            let mut typed = [0; 64];
            match rustix::io::read(&stdin, &mut typed) {
                Ok(0) | Err(_) => listening = false,
                Ok(bytes) if typed[..bytes].contains(&b'q') => return Ok(0),
                Ok(_) => {}
            }
        }
    }
}

/// The descriptors to wait on. After EOF on standard input, tracking continues without it: a closed
/// pipe would end each wait at once.
fn sources<'a>(cmap: &'a impl AsFd, keyboard: Option<BorrowedFd<'a>>) -> Vec<PollFd<'a>> {
    let all = [Some(cmap.as_fd()), keyboard].into_iter().flatten();
    all.map(|source| PollFd::from_borrowed_fd(source, PollFlags::IN))
        .collect()
}

fn print(event: &Event, style: Style) -> io::Result<()> {
    let (word, value) = match &event.change {
        Change::Added(new) => ("create", new),
        Change::Modified { new, .. } => ("modify", new),
        Change::Deleted(old) => ("delete", old),
    };
    let mut out = io::stdout().lock();
    if style.json {
        let mut entry = show::json_entry(event.key.as_str(), value);
        entry.insert("change".to_owned(), json!(word));
        writeln!(out, "{}", Json::Object(entry))?;
    } else {
        write!(out, "{word}> ")?;
        show::entry(&mut out, event.key.as_str(), value, style)?;
    }
    out.flush()
}

#[cfg(test)]
mod tests {
    use std::{net::Shutdown, os::unix::net::UnixStream};

    use rustix::time::Timespec;

    use super::*;

    #[test]
    fn the_end_of_standard_input_does_not_end_each_wait() {
        let ready = |keyboard: Option<&UnixStream>| {
            let (cmap, _daemon) = UnixStream::pair().expect("a pair");
            let now = Timespec {
                tv_sec: 0,
                tv_nsec: 0,
            };
            poll(&mut sources(&cmap, keyboard.map(AsFd::as_fd)), Some(&now)).expect("polled")
        };
        let (keyboard, other) = UnixStream::pair().expect("a pair");
        other.shutdown(Shutdown::Both).expect("it was open");
        assert_eq!([ready(Some(&keyboard)), ready(None)], [1, 0]);
    }
}
