//! libevs as a user gets it: installed, found by pkg-config and linked. `tests/lab/c/evs_order.c`
//! is its client.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::OnceLock,
};

use crate::{
    Ended, HANG, Process,
    clients::dialogue::Dialogue,
    cluster::process::quiet,
    sandbox::{self, run},
};

/// The library, installed into a directory of this run.
#[derive(Debug)]
pub struct EvsLibrary {
    prefix: PathBuf,
}

impl EvsLibrary {
    /// Installs the library once in each run.
    pub fn installed() -> &'static Self {
        static LIBRARY: OnceLock<EvsLibrary> = OnceLock::new();
        LIBRARY.get_or_init(|| {
            let prefix = sandbox::root().join("evs");
            fs::create_dir_all(&prefix).expect("make the directory for the library");
            let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../clients/evs/install");
            let static_library = sandbox::target_dir().join("libevs.a");
            run(quiet(script)
                .stdout(Stdio::piped())
                .args(["--prefix".as_ref(), prefix.as_os_str()])
                .args(["--static".as_ref(), static_library.as_os_str()]));
            Self { prefix }
        })
    }

    /// The directory of the installation, with `lib`, `include` and `share`.
    pub fn prefix(&self) -> &Path {
        &self.prefix
    }

    /// Compiles a program of `tests/lab/c`, linked with the shared library.
    pub fn compile(&self, name: &str) -> PathBuf {
        let flags = self.flags(&["--cflags", "--libs"]);
        let rpath = format!("-Wl,-rpath,{}", self.prefix.join("lib").display());
        self.compile_with(name, name, flags.into_iter().chain([rpath]))
    }

    /// Compiles a program of `tests/lab/c`, linked with the static library.
    pub fn compile_static(&self, name: &str) -> PathBuf {
        let flags = self.flags(&["--cflags", "--libs", "--static"]);
        let flags = flags.into_iter().map(|flag| {
            if flag == "-levs" {
                "-l:libevs.a".to_owned()
            } else {
                flag
            }
        });
        self.compile_with(name, &format!("{name}_static"), flags)
    }

    fn compile_with(
        &self,
        name: &str,
        output: &str,
        flags: impl Iterator<Item = String>,
    ) -> PathBuf {
        let source = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("c")
            .join(format!("{name}.c"));
        let program = self.prefix.join(output);
        if !program.exists() {
            // Other tests may need the program at the same time: it appears when it is complete.
            let draft = program.with_extension(format!("{}", std::process::id()));
            run(quiet("gcc")
                .stdout(Stdio::piped())
                .args([
                    "-std=gnu11",
                    "-O1",
                    "-g",
                    "-Wall",
                    "-Wextra",
                    "-Werror",
                    "-pthread",
                    "-o",
                ])
                .arg(&draft)
                .arg(&source)
                .args(flags));
            std::fs::rename(&draft, &program).expect("rename a program");
        }
        program
    }

    fn flags(&self, what: &[&str]) -> Vec<String> {
        let answer = run(Command::new("pkg-config")
            .env("PKG_CONFIG_PATH", self.prefix.join("lib/pkgconfig"))
            .args(what)
            .arg("libevs"));
        answer.split_whitespace().map(str::to_owned).collect()
    }
}

/// A client's counters.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct EvsReport {
    /// Messages delivered to this client.
    pub delivered: u64,
    /// A hash over all delivered messages in order.
    pub hash: String,
}

/// A running `evs_order` process.
#[derive(Debug)]
pub struct EvsClient(Dialogue<String>);

impl EvsClient {
    /// Starts the program on a node and waits until it has connected.
    pub(crate) fn start(on_node: impl FnOnce(&Path) -> Command) -> Self {
        let program = EvsLibrary::installed().compile("evs_order");
        let mut client = Self(Dialogue::start(&mut on_node(&program)));
        client.wait_after(0, "connected");
        client
    }

    /// The client's process.
    pub fn process(&mut self) -> &mut Process {
        self.0.process()
    }

    /// The number of lines so far: a position for [`wait_after`](Self::wait_after).
    pub fn mark(&mut self) -> usize {
        self.0.mark()
    }

    /// Sends a command to the client; see `evs_order.c`.
    pub fn command(&mut self, line: &str) {
        self.0.command(line);
    }

    /// Waits for a line that begins with `begin`, after the position `mark`.
    ///
    /// # Panics
    /// If no such line arrives within [`HANG`], or the client reports a fault or exits first.
    pub fn wait_after(&mut self, mark: usize, begin: &str) -> String {
        let found = self.try_wait_after(mark, begin);
        found.unwrap_or_else(|| {
            panic!(
                "client {}: no \"{begin}..\"; lines {:#?}",
                self.0.pid(),
                self.0.last_events()
            )
        })
    }

    fn try_wait_after(&mut self, mark: usize, begin: &str) -> Option<String> {
        let pid = self.0.pid();
        self.0.try_wait_after(mark, HANG, |line| {
            assert!(!line.starts_with("fault"), "client {pid}: {line}");
            line.starts_with(begin).then(|| line.clone())
        })
    }

    /// Sends a command, and waits for its answer as long as messages are still delivered.
    fn wait_progress(&mut self, command: &str, answer: &str) -> EvsReport {
        let (mark, mut before) = (self.mark(), None);
        self.command(command);
        loop {
            if let Some(line) = self.try_wait_after(mark, answer) {
                return EvsReport::read(&line);
            }
            let delivered = Some(self.report().delivered);
            assert!(
                delivered != before,
                "`{command}` is stuck: {:#?}",
                self.0.last_events()
            );
            before = delivered;
        }
    }

    /// The configurations that the client was notified of since `mark`, one line each.
    pub fn configurations(&mut self, mark: usize) -> Vec<String> {
        self.mark();
        self.0.history()[mark..]
            .iter()
            .filter(|line| line.starts_with("conf "))
            .cloned()
            .collect()
    }

    /// Waits until `count` messages were delivered to the client.
    pub fn wait_delivered(&mut self, count: u64) -> EvsReport {
        self.wait_progress(&format!("expect {count}"), "reached")
    }

    /// Waits until all messages that the client had to send were delivered to itself.
    pub fn drain(&mut self) -> EvsReport {
        self.wait_progress("drain", "drained")
    }

    /// Requests the counters.
    pub fn report(&mut self) -> EvsReport {
        let mark = self.mark();
        self.command("report");
        EvsReport::read(&self.wait_after(mark, "report"))
    }

    /// Tells the client to finalise its handle and exit.
    pub fn quit(mut self) {
        self.command("quit");
        assert_eq!(self.process().wait(HANG), Some(Ended::Exit(0)));
    }
}

impl EvsReport {
    fn read(line: &str) -> Self {
        let field = |name: &str| {
            let value = line
                .split(' ')
                .find_map(|word| word.strip_prefix(name)?.strip_prefix('='));
            value.unwrap_or_else(|| panic!("no {name} in {line}"))
        };
        Self {
            delivered: field("delivered").parse().expect("a count"),
            hash: field("hash").to_owned(),
        }
    }
}
