//! `docs/guide/tutorial.md`: its programs and its commands, with the binaries under test in place
//! of its build.
//!
//! A line of a `console` block is a command for the terminal that its prompt names, or output that
//! must appear there, in this order. Comments before a block name its file, or the terminal of its
//! output.

use std::{
    collections::BTreeMap,
    env, fs,
    io::{BufRead, BufReader},
    path::Path,
    process::{Child, Command, Stdio},
    sync::mpsc::{self, Receiver},
    thread,
    time::Instant,
};

use lab::{
    EvsLibrary, HANG,
    sandbox::{self, Need},
    system_tests,
};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    system_tests![
        [Need::CCompiler, Need::Packages(&["libcpg-dev"])] the_c_and_rust_programs_do_what_the_page_says,
        [Need::PythonPackage] the_python_program_does_what_the_page_says,
    ]
}

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

fn the_c_and_rust_programs_do_what_the_page_says() {
    follow(|title| !title.contains("Python"));
}

fn the_python_program_does_what_the_page_says() {
    follow(|title| !title.ends_with("in C") && !title.ends_with("in Rust"));
}

/// Follows the sections with these titles.
fn follow(is_wanted: fn(&str) -> bool) {
    let page =
        fs::read_to_string(format!("{REPOSITORY}/docs/guide/tutorial.md")).expect("read the page");
    let mut cluster = None;
    for section in page
        .split("\n## ")
        .filter(|section| section.lines().next().is_some_and(is_wanted))
    {
        // Each section stops its programs.
        let mut terminals = BTreeMap::new();
        let parts: Vec<_> = section.split("```").collect();
        for [before, block] in parts.as_chunks().0 {
            let comment = |kind| {
                before
                    .strip_suffix(" -->\n")?
                    .rsplit_once(kind)
                    .map(|(_, name)| name)
            };
            let (language, text) = block.split_once('\n').expect("a block has lines");
            if let Some(file) = comment("<!-- file: ") {
                save(file, text);
            }
            let mut current = comment("<!-- terminal: ").unwrap_or_default();
            for line in text.lines().filter(|_| language == "console") {
                if let Some((name, command)) = line.split_once("$ ") {
                    current = name;
                    terminals.insert(name, Terminal::run(command, name == "shell"));
                } else {
                    terminals
                        .get_mut(current)
                        .expect("output follows a command")
                        .expect(line);
                }
            }
        }
        cluster = terminals.remove("cluster").or(cluster);
    }
    cluster
        .expect("the page starts a cluster")
        .expect("All nodes have stopped...");
}

/// A file of the repository must be the same as on the page.
fn save(file: &str, text: &str) {
    let name = Path::new(file).file_name().expect("a file's name");
    if name != file {
        assert_eq!(
            fs::read_to_string(Path::new(REPOSITORY).join(file)).expect("read an example"),
            text
        );
    }
    fs::write(sandbox::root().join(name), text).expect("save a program");
}

/// A command, with the lines of its output.
struct Terminal(Child, Receiver<String>);

impl Terminal {
    fn run(line: &str, must_succeed: bool) -> Self {
        let programs = [
            Some(sandbox::program("corosync")),
            Some(sandbox::example("counter")),
            sandbox::python(),
        ];
        let path = programs
            .iter()
            .flatten()
            .filter_map(|program| program.parent())
            .map(Path::to_owned);
        let path =
            env::join_paths(path.chain(env::split_paths(&env::var_os("PATH").unwrap_or_default())));
        let libraries = EvsLibrary::installed().prefix().join("lib");
        let mut command = Command::new("sh");
        command
            .args(["-c", &format!("exec {line} 2>&1")])
            .current_dir(sandbox::root());
        command
            .env("PATH", path.expect("no colons"))
            .env("TMPDIR", sandbox::root())
            .env("PYTHONUNBUFFERED", "1");
        command
            .env("PKG_CONFIG_PATH", libraries.join("pkgconfig"))
            .env("LD_LIBRARY_PATH", libraries);
        let mut child = command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .expect("run sh");
        let (output, (sender, lines)) = (
            BufReader::new(child.stdout.take().expect("piped")),
            mpsc::channel(),
        );
        thread::spawn(move || {
            output
                .lines()
                .map_while(Result::ok)
                .try_for_each(|line| sender.send(line))
        });
        if must_succeed {
            assert!(
                child.wait().expect("wait").success(),
                "{line}: {:#?}",
                Vec::from_iter(&lines)
            );
        }
        Self(child, lines)
    }

    fn expect(&mut self, wanted: &str) {
        let (deadline, mut skipped) = (Instant::now() + HANG, Vec::new());
        while let Ok(line) = self
            .1
            .recv_timeout(deadline.saturating_duration_since(Instant::now()))
        {
            if matches(wanted, &line) {
                return;
            }
            skipped.push(line);
        }
        panic!("no {wanted:?} in {skipped:#?}");
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Counts above 1 depend on timing.
fn matches(wanted: &str, line: &str) -> bool {
    let vague = |line: &str| {
        let (count, rest) = line
            .strip_prefix("count ")
            .map(|rest| rest.split_once(',').unwrap_or((rest, "")))?;
        Some((count == "1", rest.to_owned()))
    };
    match wanted.strip_suffix("...") {
        Some(begin) => line.starts_with(begin),
        None => line == wanted || vague(wanted).is_some_and(|wanted| vague(line) == Some(wanted)),
    }
}
