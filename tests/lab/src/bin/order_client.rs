//! `order-client LOG SEED`: a client in the group that the order checker examines. It sends
//! messages of random size and guarantee, and logs its messages and notifications; see
//! `lab::order`.
//!
//! Standard input: `stop` ends the sending, `quit` ends the client. Standard output: `members N` at
//! each change of the group, `drained` when all its own messages have been delivered.

use std::{
    fs::File,
    io::{BufRead as _, BufWriter, Write as _},
    process::ExitCode,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU8, Ordering},
    },
    thread,
    time::Duration,
};

use corosync_client::{
    Error, Guarantee,
    cpg::{Address, Client, Event, GroupName, JOIN_INITIAL_TOTEM_CONF},
    quorum,
};
use lab::order::{GROUP, Member};

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, path, seed] = &arguments[..] else {
        eprintln!("order-client LOG SEED");
        return ExitCode::from(2);
    };
    let log = Log(Arc::new(Mutex::new(BufWriter::new(
        File::create(path).expect("make a log"),
    ))));
    let seed = seed.parse().expect("a number");
    let result = run(&log, seed);
    log.flush();
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(3)
        }
    }
}

/// The log file. Two threads write to it.
#[derive(Clone)]
struct Log(Arc<Mutex<BufWriter<File>>>);

impl Log {
    fn line(&self, line: std::fmt::Arguments<'_>) {
        let mut file = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        writeln!(file, "{line}").expect("write a log");
    }

    fn flush(&self) {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .flush()
            .expect("write a log");
    }
}

fn run(log: &Log, seed: u64) -> Result<(), Error> {
    let client = Client::connect_within(None, PATIENCE)?;
    let me = (client.local_get()?, std::process::id());
    log.line(format_args!("J {} {}", me.0, me.1));
    let group = GroupName::new(GROUP).expect("short");
    client.join_with(group, JOIN_INITIAL_TOTEM_CONF)?;
    let commands = listen();
    let quorum_log = log.clone();
    thread::spawn(move || watch_quorum(&quorum_log));
    let mut random = Random(seed | 1);
    let (mut sent, mut returned) = (0_u64, 0_u64);
    let mut has_said_drained = false;
    loop {
        let command = commands.load(Ordering::Relaxed);
        if command == SEND && sent < returned + WINDOW && random.below(4) != 0 {
            sent += 1;
            let safe = random.below(2) == 0;
            log.line(format_args!("T {sent} {}", if safe { "s" } else { "a" }));
            let guarantee = if safe {
                Guarantee::Safe
            } else {
                Guarantee::Agreed
            };
            client.multicast(guarantee, &message(me, sent, safe))?;
        }
        if command != SEND && sent == returned && !has_said_drained {
            println!("drained");
            has_said_drained = true;
        }
        if command == QUIT && sent == returned {
            client.finalize()?;
            log.line(format_args!("E"));
            return Ok(());
        }
        match client.dispatch(Some(PAUSE))? {
            Some(Event::Deliver {
                nodeid,
                pid,
                message: bytes,
                ..
            }) => {
                let (counter, safe) = verify((nodeid, pid), &bytes);
                returned += u64::from((nodeid, pid) == me);
                log.line(format_args!(
                    "D {nodeid} {pid} {counter} {}",
                    if safe { "s" } else { "a" }
                ));
            }
            Some(Event::ConfigurationChange {
                members,
                joined,
                left,
                ..
            }) => {
                log.line(format_args!(
                    "V {} {} {}",
                    list(&members),
                    list(&joined),
                    list(&left)
                ));
                println!("members {}", members.len());
            }
            Some(Event::TotemConfigurationChange { ring, members }) => {
                let members: Vec<String> = members.iter().map(u32::to_string).collect();
                log.line(format_args!(
                    "R {} {} {}",
                    ring.nodeid,
                    ring.seq,
                    members.join(",")
                ));
            }
            None => log.flush(),
        }
    }
}

/// Reads commands from standard input in a thread.
fn listen() -> Arc<AtomicU8> {
    let commands = Arc::new(AtomicU8::new(SEND));
    let shared = Arc::clone(&commands);
    thread::spawn(move || {
        for line in std::io::stdin().lock().lines().map_while(Result::ok) {
            shared.store(if line == "quit" { QUIT } else { STOP }, Ordering::Relaxed);
        }
    });
    commands
}

/// Logs notifications of the quorum service, if the daemon provides it.
fn watch_quorum(log: &Log) {
    let Ok(client) = quorum::Client::connect(None) else {
        return;
    };
    if client.track_start(quorum::TrackFlags::CHANGES).is_err() {
        return;
    }
    while let Ok(Some(event)) = client.dispatch(None) {
        if let quorum::Event::Quorum {
            quorate,
            ring,
            members,
        } = event
        {
            let members: Vec<String> = members.iter().map(u32::to_string).collect();
            let quorate = u8::from(quorate);
            log.line(format_args!(
                "Q {} {} {quorate} {}",
                ring.nodeid,
                ring.seq,
                members.join(",")
            ));
        }
    }
}

fn list(addresses: &[Address]) -> String {
    let members: Vec<String> = addresses
        .iter()
        .map(|address| format!("{}:{}", address.nodeid, address.pid))
        .collect();
    members.join(",")
}

/// Creates a message. Its size and content follow from sender, counter and guarantee, so a receiver
/// can verify them.
fn message(sender: Member, counter: u64, safe: bool) -> Vec<u8> {
    let mut random = Random((u64::from(sender.0) << 48 ^ u64::from(sender.1) << 24 ^ counter) | 1);
    let bytes = match random.below(1000) {
        0..700 => random.below(200),
        700..970 => random.below(4096),
        970..998 => random.below(65_536),
        _ => random.below(1_300_000),
    };
    let mut message = Vec::with_capacity(HEAD + bytes as usize);
    message.extend_from_slice(&counter.to_le_bytes());
    message.push(u8::from(safe));
    message.resize_with(HEAD + bytes as usize, || random.next() as u8);
    message
}

/// Verifies a message and returns its counter and guarantee.
///
/// # Panics
/// If the content differs from what the sender created.
fn verify(sender: Member, bytes: &[u8]) -> (u64, bool) {
    let counter = bytes
        .first_chunk()
        .copied()
        .map(u64::from_le_bytes)
        .expect("a head");
    let safe = bytes[HEAD - 1] == 1;
    assert!(
        bytes == message(sender, counter, safe),
        "message {counter} of {sender:?} was changed on its way"
    );
    (counter, safe)
}

/// Xorshift: not random, but the same on all nodes.
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0
    }

    fn below(&mut self, limit: u64) -> u64 {
        (self.next() >> 16) % limit
    }
}

const SEND: u8 = 0;
const STOP: u8 = 1;
const QUIT: u8 = 2;
/// Bytes of the counter and the guarantee.
const HEAD: usize = 9;
/// The most messages of a client that may be undelivered.
const WINDOW: u64 = 16;
const PAUSE: Duration = Duration::from_millis(2);
const PATIENCE: Duration = Duration::from_secs(60);
