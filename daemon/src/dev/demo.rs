//! `corosync demo`: types the commands of `demo.txt` at the prompt of a development cluster.
//!
//! The commands check their own results, and the first that fails ends the demo. `wait` and `send`
//! ignore a daemon that has died by itself. But the script ends each daemon with `--kill` or
//! `stop`, and those fail if it no longer runs.

use std::{io, process, time::Instant};

use anstyle::{AnsiColor, Style};

use super::{
    cluster::TieRule,
    console::{Console, dev_command, parse_line},
    control::Action,
    say,
    supervisor::{End, Supervisor},
};

/// Runs the script on a new cluster of at least two nodes.
pub(super) fn run(nodes: u8) -> io::Result<()> {
    let start = Instant::now();
    let name = format!("demo_{}_", process::id());
    let mut supervisor = Supervisor::start(&name, nodes, TieRule::NoQuorum)?;
    let all = supervisor.cluster().nodes();
    let pids = words(
        all.iter()
            .filter_map(|&node| supervisor.cluster().pid(node)),
    );
    say(format_args!("A cluster of {nodes} daemons, PIDs {pids}\n"));

    let script = include_str!("demo.txt")
        .replace("$LAST", &nodes.to_string())
        .replace("$OTHERS", &words(1..nodes.into()));
    match supervisor.serve(move || play(&script, &Console::new(&name))) {
        Ok(End::Interrupted) => {
            say("\nStopping the daemons, because the demo was interrupted.");
            Err(io::ErrorKind::Interrupted.into())
        }
        Ok(quit) => {
            supervisor.close(quit);
            say(format_args!(
                "Done in {:.1?}. To type such commands yourself, run:\n{}",
                start.elapsed(),
                dev_command()
            ));
            Ok(())
        }
        Err(error) => {
            for node in all {
                let log = supervisor.cluster().log(node, LOG_LINES);
                say(format_args!("\nlog of node {node}:\n{log}"));
            }
            Err(error)
        }
    }
}

fn play(script: &str, console: &Console) -> io::Result<()> {
    for line in script.lines() {
        if line.is_empty() || line.starts_with('#') {
            say(format_args!("{BOLD}{line}{BOLD:#}"));
            continue;
        }
        say(format_args!("dev> {line}"));
        let start = Instant::now();
        console.execute(&parse_line(line).map_err(io::Error::other)?)?;
        let took_ms = start.elapsed().as_millis();
        say(format_args!("{GREEN}ok{GREEN:#} after {took_ms} ms"));
    }
    console.execute(&Action::Quit)
}

fn words(numbers: impl Iterator<Item = u32>) -> String {
    let words: Vec<String> = numbers.map(|number| number.to_string()).collect();
    words.join(" ")
}

/// Number of log lines shown for each node after a failure.
const LOG_LINES: usize = 25;

const BOLD: Style = Style::new().bold();
const GREEN: Style = AnsiColor::Green.on_default();
