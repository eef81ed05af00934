//! `corosyncctl top`: a live view of members, links, traffic and local clients.

mod sample;
mod screen;
mod view;

use std::{
    io::{self, IsTerminal as _},
    thread,
    time::Duration,
};

use clap::Args;

use self::view::View;
pub(super) use self::{sample::Sample, view::amount};
use super::{Exit, print};
use crate::{Failure, local_daemon::Daemon};

#[derive(Args, Debug)]
pub(crate) struct Top {
    /// Print one sample and exit. This is the default if the output is not a terminal.
    #[arg(long)]
    once: bool,

    /// Refresh interval, over which rates are averaged.
    #[arg(long, value_name = "SECONDS", default_value = "1", value_parser = interval)]
    interval: Duration,
}

fn interval(text: &str) -> Result<Duration, String> {
    let seconds = text.parse::<f64>().ok().filter(|seconds| (0.1..=3_600.0).contains(seconds));
    seconds
        .map(Duration::from_secs_f64)
        .ok_or_else(|| "expected a number of seconds from 0.1 to 3600".to_owned())
}

pub(super) fn run(top: &Top, daemon: &Daemon, as_json: bool) -> Result<Exit, Failure> {
    let mut before = Sample::take(daemon)?;
    if top.once || as_json || !io::stdout().is_terminal() {
        thread::sleep(top.interval);
        let view = View::new(&before, &Sample::take(daemon)?);
        print(as_json, &view.json(), &view.text())?;
        return Ok(Exit::Done);
    }
    let next = || {
        let now = Sample::take(daemon)?;
        let view = View::new(&before, &now);
        before = now;
        Ok(view)
    };
    screen::run(top.interval, next)?;
    Ok(Exit::Done)
}
