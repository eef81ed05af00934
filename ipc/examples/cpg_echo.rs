//! A test cpg service: a cluster of one node, which orders messages as they arrive.
//!
//! ```text
//! cpg_echo [--socket] [--instance NAME] [Client [ARGUMENT...]]
//! ```
//!
//! The service runs until the client ends, and exits with the client's exit code. Without a client it runs forever.
//! Without an instance name it uses the socket names of corosync's client library. If a real daemon may be running, use a
//! separate network namespace (`unshare -n`).

use std::{
    io::Write,
    ops::ControlFlow,
    os::unix::net::UnixStream,
    process::{Command as Process, ExitCode},
    sync::mpsc,
};

use ipc::{
    message::Service,
    server::{AccessRules, Limits, Server, ServerSettings, Transport},
};

#[path = "../tests/it/pretend.rs"]
mod pretend;

fn main() -> Result<ExitCode, Box<dyn std::error::Error>> {
    let mut transport = Transport::SharedMemory;
    let mut instance = None;
    let mut arguments = std::env::args().skip(1).peekable();
    while let Some(option) = arguments.next_if(|argument| argument.starts_with("--")) {
        match option.as_str() {
            "--socket" => transport = Transport::Socket,
            "--instance" => instance = arguments.next(),
            other => return Err(format!("unknown option {other}").into()),
        }
    }
    let mut server = Server::bind(ServerSettings {
        services: vec![Service::Cpg],
        instance,
        transport,
        rules: AccessRules::default(),
        limits: Limits::default(),
    })?;
    server.set_accepting(true);

    let (mut stop, wake) = UnixStream::pair()?;
    let (commands, received) = mpsc::channel();
    let mut pretend = pretend::Pretend::new(server, Box::new(|_| ()));
    let service = std::thread::spawn(move || pretend.run(&wake, &received));
    let code = match arguments.next() {
        Some(program) => Process::new(program)
            .args(arguments)
            .status()?
            .code()
            .unwrap_or(1),
        None => {
            std::thread::park();
            0
        }
    };
    let end: pretend::Command = Box::new(|_| ControlFlow::Break(()));
    commands.send(end).map_err(|_| "the service is gone")?;
    stop.write_all(&[0])?;
    service.join().map_err(|_| "the service panicked")?;
    Ok(ExitCode::from(u8::try_from(code).unwrap_or(1)))
}
