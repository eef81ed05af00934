//! The corosync daemon: the I/O around a node.
//!
//! [`services::Executive`] contains the protocol and does no I/O. This crate connects it to a
//! clock, a socket, a disk, local clients and the service manager, and runs the main loop
//! ([`driver`]). It makes no decisions about the protocol.

#![cfg_attr(
    test,
    allow(
        clippy::disallowed_methods,
        clippy::disallowed_types,
        reason = "tests have no loop"
    )
)]

mod admin;
mod arbiter_secrets;
mod background;
mod cli;
mod clients;
mod clock;
mod cluster_key;
mod cmap_keys;
mod crash_notifier;
mod dev;
mod driver;
mod executive_settings;
mod exit;
mod join;
mod log;
mod net;
mod observe;
mod readiness;
mod reload;
mod run;
mod scheduling;
mod start_error;
mod state_dir;
mod sys;
mod systemd;
mod validate;
mod worker;

use std::{
    io::{self, Write as _},
    path::PathBuf,
    process::ExitCode,
};

use clap::Parser;
use config::{COROSYNC_VERSION, FileChoice};

use self::{background::Launch, cli::Cli, exit::Exit};

fn main() -> ExitCode {
    if crash_notifier::is_wanted() {
        return crash_notifier::run().into();
    }
    let cli = Cli::parse();
    if cli.version {
        // pcs and crmsh parse the quoted version to decide what they may write to the
        // configuration.
        let _ = writeln!(
            io::stdout(),
            "Corosync Cluster Engine, version '{COROSYNC_VERSION}'\nCompatible with the API and \
             configuration of that version; this is corosync-rs {}",
            env!("CARGO_PKG_VERSION")
        );
        return Exit::Done.into();
    }
    let (config_file, choice) = cli.config_file();
    match cli.command {
        Some(cli::Command::Demo { nodes }) => dev::run_demo(nodes).into(),
        Some(cli::Command::Dev(options)) => dev::run(options).into(),
        Some(cli::Command::Join {
            arguments,
            directory,
            force,
            json,
        }) => join::run(&arguments, &directory, force, json).into(),
        None if cli.test => validate::check(&config_file).into(),
        None => start(cli, config_file, choice),
    }
}

fn start(cli: Cli, config_file: PathBuf, choice: FileChoice) -> ExitCode {
    // The daemon changes its working directory, and reads the file again later.
    let absolute = |path: PathBuf| std::path::absolute(&path).unwrap_or(path);
    let config_file = absolute(config_file);
    let pid_file = cli.pid_file.map(absolute);
    let launch = match (cli.foreground, cli.detached) {
        (true, _) => Launch::in_foreground(pid_file),
        (false, true) => Launch::in_background(pid_file),
        (false, false) => {
            let pid_file = pid_file.unwrap_or_else(|| background::PID_FILE.into());
            // The new process finds the same file, unless one is named.
            let named = (choice == FileChoice::Named).then_some(config_file.as_path());
            return background::start(named, &pid_file);
        }
    };
    run::run(&config_file, choice, launch).into()
}
