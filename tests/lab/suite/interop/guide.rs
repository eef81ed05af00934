//! The commands of the guide in docs/guide, in their order, on machines with the package and a real
//! systemd.
//!
//! A block that begins with `console` has commands as they are typed, after the name of the
//! machine, and their answers: `alpha# corosyncctl status`. After `each#`, a command runs on all
//! machines. In an answer, numbers are examples, `...` at the end of a word or of a line stands for
//! the rest, and alone for any lines. `corosync-rs join` gets the last line of the last answer as
//! its input. No other command runs, apart from setting up the machines. Two comments do what a
//! reader does without a command: `<!-- new machine: beta -->` replaces a machine, or with `each`
//! all, and `<!-- only with corosync.conf -->` skips the next block if the cluster has the other
//! format.

pub(crate) mod nightly;
mod site;

use std::{
    fs,
    process::{Child, Stdio},
    thread,
    time::{Duration, Instant},
};

use lab::{
    HANG, NodeNumber, containers::Containers, eventually, production::CONFINE_SBD, sandbox,
    system_tests,
};

use self::site::{Debian, Pcs, Site};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::Machines;
    let sample = system_tests![
        [] an_answer_may_differ_from_the_guide_in_its_numbers_and_in_what_is_left_out,
        [Machines(&[])] the_commands_of_the_guide_do_what_it_says,
        [Machines(DEVICE_PACKAGES)] the_commands_for_two_nodes_do_what_the_guide_says,
        [Machines(PACEMAKER_PACKAGES)] the_commands_for_a_virtual_ip_do_what_the_guide_says,
    ];
    [sample, nightly::tests()].concat()
}

/// Each page continues with the cluster that the previous one leaves behind.
fn the_commands_of_the_guide_do_what_it_says() {
    let machines = Containers::boot(4, 2, &[]);
    let mut reader = Reader::new(Site::new(machines, 4, Pcs::OnDemand, Debian::Stopped));
    reader.follow(&page("getting-started"));
    reader.follow(&without("operations", &[CONVERT, BACKUP]));
    reader.follow(&page("troubleshooting"));
}

fn the_commands_for_two_nodes_do_what_the_guide_says() {
    pair_with_third_machine(Pcs::Before, Debian::Stopped).follow(&page("two-nodes"));
}

fn the_commands_for_a_virtual_ip_do_what_the_guide_says() {
    virtual_ip_with_sbd(Debian::Stopped);
}

fn pair_with_third_machine(pcs: Pcs, debian: Debian) -> Reader {
    let machines = Containers::boot(3, 1, DEVICE_PACKAGES);
    machines.run(3, "cp /opt/arbiter.deb /root/corosync-arbiter_1_amd64.deb");
    let key = machines.run(
        1,
        "mkdir -m 700 /root/.ssh; cd /root/.ssh; ssh-keygen -q -t ed25519 -N '' -f id_ed25519; cat *.pub",
    );
    machines.run(1, "echo StrictHostKeyChecking no >/root/.ssh/config");
    let allow = format!(
        "mkdir -p /root/.ssh; echo '{}' >/root/.ssh/authorized_keys",
        key.trim()
    );
    let serve =
        "ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/ssh_host_ed25519_key; systemctl start ssh";
    machines.run_on(&[1, 2, 3], &format!("{allow}; {serve}"));
    // The machine has the files of this package, but its installation script has not run.
    machines.run(
        3,
        "/var/lib/dpkg/info/corosync-qnetd.postinst configure; systemctl start corosync-qnetd",
    );
    Reader::new(Site::new(machines, 2, pcs, debian))
}

fn virtual_ip_with_sbd(debian: Debian) {
    let machines = Containers::boot(3, 1, PACEMAKER_PACKAGES);
    machines.run_on(&[1, 2, 3], CONFINE_SBD);
    let titles = [
        "Create the cluster",
        "Fence with sbd",
        "Add the address",
        "Test the failover",
    ];
    Reader::new(Site::new(machines, 3, Pcs::OnDemand, debian))
        .follow(&sections("pacemaker", &titles));
}

const DEVICE_PACKAGES: &[&str] = &[
    "corosync-qdevice",
    "corosync-qnetd",
    "openssh-client",
    "openssh-server",
    "pcs",
];
const PACEMAKER_PACKAGES: &[&str] = &["pcs", "resource-agents", "sbd"];

/// Sections that restart all nodes, and that only the nightly tests follow.
const CONVERT: &str = "Change the file format";
const BACKUP: &str = "Back up and restore";

fn page(name: &str) -> String {
    let path = format!("{}/../../docs/guide/{name}.md", env!("CARGO_MANIFEST_DIR"));
    fs::read_to_string(path).expect("read a page of the guide")
}

/// The sections of a page that have these titles.
fn sections(name: &str, titles: &[&str]) -> String {
    split_page(name, titles).0
}

/// The rest of the page.
fn without(name: &str, titles: &[&str]) -> String {
    split_page(name, titles).1
}

fn split_page(name: &str, titles: &[&str]) -> (String, String) {
    let page = page(name);
    let is_named = |section: &&str| {
        section
            .lines()
            .next()
            .is_some_and(|it| titles.contains(&it))
    };
    let (named, others): (Vec<&str>, Vec<&str>) = page.split("\n## ").partition(is_named);
    assert_eq!(
        named.len(),
        titles.len(),
        "{name}.md lacks one of {titles:?}"
    );
    let join = |sections: Vec<&str>| format!("## {}\n", sections.join("\n## "));
    (join(named), join(others))
}

/// The machines of the guide, and the networks that connect them.
const MACHINES: [&str; 4] = ["alpha", "beta", "gamma", "delta"];
const NETWORKS: [(&str, &str); 2] = [("192.0.2.", "10.77.0."), ("198.51.100.", "10.77.1.")];

/// The guide with the names and addresses that the machines have here.
fn of_these_machines(guide: &str) -> String {
    let mut text = guide.to_owned();
    for (number, name) in (1..).zip(MACHINES) {
        text = text.replace(name, &format!("node{number}"));
    }
    NETWORKS
        .iter()
        .fold(text, |text, (theirs, ours)| text.replace(theirs, ours))
}

/// What the guide has for this test.
#[derive(Debug, Eq, PartialEq)]
enum Item {
    Section(String),
    Typed {
        place: String,
        command: String,
        answer: Vec<String>,
    },
    NewMachine(String),
    /// The next block is for a cluster with this file.
    OnlyWith(String),
    EndOfBlock,
}

fn items(guide: &str) -> Vec<Item> {
    let (mut items, mut is_console, mut lines) = (Vec::new(), false, guide.lines());
    while let Some(line) = lines.next() {
        if line.starts_with("```") {
            items.extend(is_console.then_some(Item::EndOfBlock));
            is_console = line == "```console";
        } else if is_console {
            if let Some((place, command)) = prompt(line) {
                let mut command = command.to_owned();
                if command.contains("<<'END'") {
                    let text = lines.by_ref().take_while(|line| *line != "END");
                    text.for_each(|line| command += &format!("\n{line}"));
                    command += "\nEND";
                }
                items.push(Item::Typed {
                    place: place.to_owned(),
                    command,
                    answer: Vec::new(),
                });
            } else if let Some(Item::Typed { answer, .. }) = items.last_mut()
                // Only a terminal gets this prompt.
                && line != "Invitation (input is hidden):"
            {
                answer.push(line.to_owned());
                // A busy machine can add an incident at any moment.
                answer.extend(line.ends_with("newest first:").then(|| "...".to_owned()));
            }
        } else if let Some(title) = line.strip_prefix("## ") {
            items.push(Item::Section(title.to_owned()));
        } else if let Some(comment) = line
            .strip_prefix("<!-- ")
            .and_then(|line| line.strip_suffix(" -->"))
        {
            let after = |start| comment.strip_prefix(start).map(str::to_owned);
            items.extend(after("only with ").map(Item::OnlyWith));
            items.extend(after("new machine: ").map(Item::NewMachine));
        }
    }
    // The time of the last section is printed, too.
    items.push(Item::Section(String::new()));
    items
}

/// The machine and the command of a line such as `node1# corosyncctl status`.
fn prompt(line: &str) -> Option<(&str, &str)> {
    let (place, command) = line.split_once("# ")?;
    (place == "each" || number(place).is_some()).then_some((place, command))
}

fn number(place: &str) -> Option<NodeNumber> {
    place.strip_prefix("node")?.parse().ok()
}

/// The command, with the invitation that the reader pastes.
fn complete(command: &str, said: &str) -> String {
    match said.lines().next_back() {
        Some(invitation) if ["corosync-rs join", "corosync-arbiter join"].contains(&command) => {
            format!("echo {invitation} | {command}")
        }
        _ => command.to_owned(),
    }
}

/// Types the commands.
struct Reader {
    site: Site,
    /// The last answer.
    said: String,
    faults: Vec<String>,
}

impl Reader {
    const fn new(site: Site) -> Self {
        Self {
            site,
            said: String::new(),
            faults: Vec::new(),
        }
    }

    /// Types the commands of this text.
    fn follow(&mut self, text: &str) {
        let (mut section, mut begin, mut commands) = (String::new(), Instant::now(), 0);
        let mut is_skipped = false;
        for item in items(&of_these_machines(text)) {
            match item {
                Item::Section(title) => {
                    if commands > 0 {
                        println!(
                            "{:5.1} s for {commands} commands: {section}",
                            begin.elapsed().as_secs_f64()
                        );
                    }
                    (section, begin, commands) = (title, Instant::now(), 0);
                }
                Item::OnlyWith(file) => {
                    let machines = &self.site.machines;
                    let is_toml = machines.has_file(1, "/etc/corosync/corosync.toml");
                    is_skipped = is_toml != (file == "corosync.toml");
                }
                Item::EndOfBlock => is_skipped = false,
                Item::NewMachine(place) => self.site.replace(&self.numbers(&place)),
                Item::Typed { .. } if is_skipped => {}
                Item::Typed {
                    place,
                    command,
                    answer,
                } => {
                    commands += 1;
                    self.run(&place, &complete(&command, &self.said), &answer);
                    if command.starts_with("apt install") {
                        self.site.install(&self.numbers(&place), &command);
                    }
                }
            }
        }
        assert!(self.faults.is_empty(), "{}", self.faults.join("\n\n"));
    }

    fn numbers(&self, place: &str) -> Vec<NodeNumber> {
        number(place).map_or_else(|| self.site.nodes.clone(), |number| vec![number])
    }

    /// Runs a command on one machine or on all, and compares what it says. The state of a cluster
    /// may need some seconds until it is as the guide shows it.
    fn run(&mut self, place: &str, command: &str, answer: &[String]) {
        let numbers = self.numbers(place);
        let shows = ["status", "history", "key status", "arbiter list"]
            .map(|word| format!("corosyncctl {word}"));
        let of_pacemaker = [
            "pcs status",
            "crm_resource --resource vip --locate",
            "ip -brief address show",
        ];
        let mut shows = shows.iter().map(String::as_str).chain(of_pacemaker);
        let is_repeatable = shows.any(|show| command.starts_with(show));
        let mut last = Vec::new();
        let mut attempt = || {
            last = self.say(&numbers, command);
            let is_right = |(succeeds, said): &(bool, String)| *succeeds && is_shown(answer, said);
            last.iter().all(is_right).then_some(())
        };
        let is_right = if is_repeatable {
            eventually(3 * HANG, attempt).is_some()
        } else {
            attempt().is_some()
        };
        let has_failed = last.iter().any(|(succeeds, _)| !succeeds);
        let said: Vec<String> = last.into_iter().map(|(_, said)| said).collect();
        if !is_right {
            let wanted = answer.join("\n");
            self.faults.push(format!(
                "{place}# {command}\n{}\n-- instead of:\n{wanted}",
                said.join("\n--\n")
            ));
        }
        // The next commands rely on this one.
        assert!(!has_failed, "{}", self.faults.join("\n\n"));
        self.said = said.concat();
    }

    /// Whether the command succeeds on each machine, and what it prints.
    fn say(&mut self, numbers: &[NodeNumber], command: &str) -> Vec<(bool, String)> {
        let start = |&number: &NodeNumber| {
            let script = format!("cd /root\n{command}");
            let mut shell = self.site.machines.command(number, &script);
            shell.stdout(Stdio::piped()).spawn().expect("run nsenter")
        };
        // All have to run before the first is waited for.
        let children: Vec<_> = numbers.iter().map(start).collect();
        let wait = |child: Child| {
            let output = child.wait_with_output().expect("wait for a command");
            let said = String::from_utf8_lossy(&output.stdout).into_owned();

            (output.status.success(), said)
        };
        let waiting = thread::spawn(move || children.into_iter().map(wait).collect());
        // The command may wait for a fence agent.
        while !waiting.is_finished() {
            self.site.switch_power();
            thread::sleep(Duration::from_millis(10));
        }
        waiting.join().expect("the commands have ended")
    }
}

/// Whether an answer is as the guide shows it.
fn is_shown(guide: &[String], said: &str) -> bool {
    let said: Vec<&str> = said.trim_end().lines().collect();
    fits(guide, &said)
}

fn fits(guide: &[String], said: &[&str]) -> bool {
    match (guide, said) {
        ([], []) => true,
        ([any, rest @ ..], _) if any == "..." => {
            fits(rest, said)
                || said
                    .split_first()
                    .is_some_and(|(_, said)| fits(guide, said))
        }
        ([line, guide @ ..], [other, said @ ..]) => is_same(line, other) && fits(guide, said),
        _ => false,
    }
}

/// Whether two lines differ only in numbers, spaces, and in what the guide leaves out.
fn is_same(guide: &str, said: &str) -> bool {
    let (mut guide, mut said) = (guide.split_whitespace().peekable(), said.split_whitespace());
    while let Some(word) = guide.next() {
        let is_cut = word.ends_with("...");
        if is_cut && guide.peek().is_none() {
            return true;
        }
        if said
            .next()
            .is_none_or(|other| !is_cut && plain(word) != plain(other))
        {
            return false;
        }
    }
    said.next().is_none()
}

/// The word without its number and without the ending of the plural, because 1 second and 2 seconds
/// are both right.
fn plain(word: &str) -> String {
    let core = word.trim_end_matches([',', ';', ':', '.', ')']);
    let is_number = |letter: char| letter.is_ascii_hexdigit() || ".:-/".contains(letter);
    if core.contains(|letter: char| letter.is_ascii_digit()) && core.chars().all(is_number) {
        return format!("0{}", &word[core.len()..]);
    }
    word.replace("seconds", "second")
        .replace("incidents", "incident")
}

fn an_answer_may_differ_from_the_guide_in_its_numbers_and_in_what_is_left_out() {
    let lines = |text: &str| text.lines().map(str::to_owned).collect::<Vec<_>>();
    assert!(is_shown(
        &lines("...\nkey ahn... of 3 nodes, 1.4c\n\nend"),
        "a\nb\nkey xyz1 of  12 nodes, 2.18\n\nend\n"
    ));
    assert!(!is_shown(&lines("all nodes"), "no nodes") && !is_shown(&[], "a line"));
    assert!(is_same(
        "changed 1 second ago: it ...",
        "changed 20 seconds ago: it was so"
    ));
    assert_eq!(
        complete("corosync-rs join", "Run:\nsecret\n"),
        "echo secret | corosync-rs join"
    );
}
