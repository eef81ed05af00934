//! `bench probe`: the programs in Rust that `bench interfaces` starts on a node.
//!
//! `interfaces/sampling.rs` describes the dialogue. A probe that fails prints why, and exits.

mod admin;
mod claims;
mod client;
mod dialogue;
mod etcd;
mod http;
mod store;

use std::process::{Command, Stdio};

use clap::Subcommand;

use self::dialogue::{Result, paced, serve};

#[derive(Debug, Subcommand)]
pub(crate) enum Probe {
    /// Time a command, which must succeed.
    Run {
        /// Another exit status that means success.
        #[arg(long, default_value_t = 0)]
        accept: i32,
        program: String,
        #[arg(allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Time the admin API.
    #[command(subcommand)]
    Admin(claims::Operation),
    /// Time the same with etcd.
    #[command(subcommand)]
    Etcd(claims::Operation),
    /// Time the blocking Rust client.
    #[command(subcommand)]
    Blocking(client::Operation),
    /// Time the async Rust client.
    #[command(subcommand)]
    Async(client::Operation),
}

pub(crate) fn run(probe: &Probe) -> Result {
    match probe {
        Probe::Run {
            accept,
            program,
            arguments,
        } => serve(|| paced(|| succeed(program, arguments, *accept))),
        Probe::Admin(operation) => claims::run::<admin::Session>(operation),
        Probe::Etcd(operation) => claims::run::<etcd::Lease>(operation),
        Probe::Blocking(operation) => client::run_blocking(operation),
        Probe::Async(operation) => client::run_async(operation),
    }
}

fn succeed(program: &str, arguments: &[String], accepted: i32) -> Result {
    let mut command = Command::new(program);
    let output = command.args(arguments).stdin(Stdio::null()).output()?;
    if output.status.success() || output.status.code() == Some(accepted) {
        return Ok(());
    }
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text);
    Err(format!("{program}: {}: {text}", output.status).into())
}
