//! Clients with a backlog: below the limit for unread events, each finishes, with one order.
//!
//! The members are `tests/lab/c/backlog.h`, on Debian's libcpg and on libevs. corosync is the oracle:
//! it plays some of the rounds on cpg, so that the checks demand nothing that it does not give.

mod pacing;
mod sizes;

use std::{collections::BTreeMap, fs, panic, path::PathBuf};

use lab::{
    Cluster, EvsLibrary, Flavour, HANG, NodeNumber, Program, Spec, compile, eventually,
    rounds::setting, sandbox, system_tests,
};
use rustix::process::Signal;

use self::sizes::Sizes;

pub(super) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::{DebianCorosync, Libcpg};
    let backlogs = system_tests![
        [DebianCorosync, Libcpg] random_members_finish_with_one_order,
        [Libcpg] members_that_send_much_or_read_slowly_finish,
        [DebianCorosync, Libcpg] those_members_finish_on_corosync,
        [Libcpg] the_next_call_fails_after_a_disconnection_at_the_limit,
        [Libcpg] flooding_senders_and_a_stopped_reader_stay_within_the_limit,
    ];
    backlogs.into_iter().chain(pacing::tests()).collect()
}

const MB: u64 = 1_000_000;
const MIB: u64 = 1 << 20;
const LIMIT: u64 = 256 * MIB;
const SMALL_LIMIT: u64 = 32 * MIB;
const STYLES: [&str; 6] = ["burst", "alternate", "single", "thread", "callback", "echo"];

#[derive(Clone, Debug)]
struct Round {
    service: Service,
    members: Vec<Member>,
    midway: Midway,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Service {
    Cpg,
    Evs,
}

#[derive(Clone, Copy, Debug)]
struct Member {
    node: NodeNumber,
    style: &'static str,
    count: u64,
    sizes: Sizes,
    /// The time that it needs for each message.
    work_us: u64,
    /// The time that it needs for each byte that it sends.
    send_ns: u64,
}

/// What happens when the first member has sent half of its messages.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Midway {
    Nothing,
    /// A further process joins the group on this node, or one is killed there.
    Join(NodeNumber),
    Leave(NodeNumber),
    /// This node is cut off until the others have evicted it.
    Partition(NodeNumber),
}

fn sender(node: NodeNumber, style: &'static str, count: u64, bytes: u64) -> Member {
    Member {
        node,
        style,
        count,
        sizes: Sizes::always(bytes),
        work_us: 0,
        send_ns: 0,
    }
}

fn reader(node: NodeNumber, work_us: u64) -> Member {
    Member {
        work_us,
        ..sender(node, "burst", 0, 16)
    }
}

fn plain(members: impl IntoIterator<Item = Member>) -> Round {
    Round {
        service: Service::Cpg,
        members: Vec::from_iter(members),
        midway: Midway::Nothing,
    }
}

impl Round {
    fn draw(seed: u64) -> Self {
        let mut dice = fastrand::Rng::with_seed(seed);
        let service = [Service::Cpg, Service::Cpg, Service::Evs][dice.usize(..3)];
        let nodes = Vec::from_iter((0..dice.usize(1..=9)).map(|_| dice.u8(1..=3)));
        let at = dice.u8(1..=3);
        let midway = match dice.u8(..8) {
            0 | 1 => Midway::Join(at),
            2 | 3 => Midway::Leave(at),
            4 => Midway::Partition(at),
            _ => Midway::Nothing,
        };
        // Even if no member read anything, no node would reach the limit.
        let on = |node| nodes.iter().filter(|it| **it == node).count() as u64;
        let further = u64::from(midway != Midway::Nothing);
        let crowd = (1..=3).map(on).max().unwrap_or(1) + further;
        let mut budget = ((LIMIT - 8 * MIB) / crowd).min(90 * MB);
        let bytes_max = if service == Service::Cpg { 80 * MB } else { MB };
        let mut members = Vec::new();
        for node in nodes {
            // The first member takes at least half, so that most rounds have a real backlog.
            let share = budget / 2 + dice.u64(..=budget / 2);
            let sizes = Sizes::draw(&mut dice, bytes_max, share);
            let count = sizes.count_within(share);
            budget = budget.saturating_sub(sizes.cost(count));
            members.push(Member {
                node,
                style: STYLES[dice.usize(..STYLES.len())],
                count,
                sizes,
                work_us: 0,
                send_ns: 0,
            });
        }
        // A slow member needs up to 3 s for all messages.
        let messages = members.iter().map(|it| it.count).sum::<u64>().max(1);
        for member in &mut members {
            member.work_us = [0, 0, 300_000, 3_000_000][dice.usize(..4)] / messages;
        }
        Self {
            service,
            members,
            midway,
        }
    }
}

/// The nodes, and the programs of the members.
struct Bed {
    cluster: Cluster,
    programs: [PathBuf; 2],
    /// Each round has a group of its own.
    rounds: u32,
}

/// A member's process.
struct Running {
    program: Program,
    record: PathBuf,
}

impl Bed {
    fn start(flavour: Flavour) -> Self {
        Self::with_nodes(flavour, 3)
    }

    fn with_nodes(flavour: Flavour, nodes: NodeNumber) -> Self {
        Self {
            cluster: Cluster::start(Spec {
                flavour,
                nodes,
                token_ms: Some(5_000),
                ..Spec::default()
            }),
            programs: [
                compile("backlog_cpg", &["-lcpg", "-pthread"]),
                EvsLibrary::installed().compile("backlog_evs"),
            ],
            rounds: 0,
        }
    }

    /// Lowers the limit of node 1 to [`SMALL_LIMIT`], by a reload.
    fn lower_limit(&mut self) {
        let line = format!("[system]\nunread_bytes = {SMALL_LIMIT}");
        let node = self.cluster.node(1);
        node.edit_config(|text| text.replace("[system]", &line));
        self.cluster.node_mut(1).daemon().signal(Signal::HUP);
        self.cluster.node(1).wait_log("system.unread_bytes");
    }

    fn join(&self, service: Service, index: usize, member: Member) -> Running {
        let record = self.cluster.node(1).directory().join(format!("{index}"));
        let program = &self.programs[service as usize];
        let mut command = self.cluster.command(member.node, program);
        command.args([&format!("g{}", self.rounds), &index.to_string()]);
        command.arg(member.style);
        command.args([
            member.count.to_string(),
            member.sizes.to_string(),
            member.work_us.to_string(),
            member.send_ns.to_string(),
        ]);
        let mut running = Running {
            program: Program::start(command.arg(&record)),
            record,
        };
        running.wait("joined");
        running
    }

    /// Starts the members, and waits until they are in one group.
    fn join_all(&mut self, service: Service, members: &[Member]) -> Vec<Running> {
        self.rounds += 1;
        let join = |(index, member): (_, &Member)| self.join(service, index, *member);
        let mut running = Vec::from_iter(members.iter().enumerate().map(join));
        self.wait_whole(service, &mut running);
        running
    }

    fn wait_whole(&mut self, service: Service, running: &mut [Running]) {
        if self.cluster.spec().flavour == Flavour::Ours {
            let all = Vec::from_iter(1..=self.cluster.spec().nodes);
            self.cluster.wait_ring(&all);
        } else if service == Service::Cpg {
            let whole = format!("members {}", running.len());
            for member in running {
                member.wait_until(&whole, |lines| {
                    lines.iter().rfind(|line| line.starts_with("members")) == Some(&whole)
                });
            }
        }
    }

    fn play(&mut self, round: &Round) {
        let mut members = round.members.clone();
        if let Midway::Leave(node) = round.midway {
            members.push(reader(node, 0));
        }
        let mut running = self.join_all(round.service, &members);
        let leaver = running.split_off(round.members.len());
        running.iter_mut().for_each(|it| it.program.say("go"));
        running[0].wait("half");
        drop(leaver);
        match round.midway {
            Midway::Nothing | Midway::Leave(_) => {}
            Midway::Join(node) => {
                running.push(self.join(round.service, members.len(), reader(node, 0)));
            }
            Midway::Partition(node) => {
                let others = Vec::from_iter((1..=3).filter(|it| *it != node));
                self.cluster.network().cut(&[node], &others);
                self.cluster.wait_ring(&others);
                self.cluster.network().heal();
                self.cluster.wait_ring(&[1, 2, 3]);
            }
        }
        for member in &mut running[..round.members.len()] {
            member.wait("sent");
        }
        running[0].program.say("end");
        let orders = Vec::from_iter(running.iter_mut().map(Running::order));
        check(round, &orders);
    }

    /// Plays a round whose messages exceed the limit. Returns how many members stay connected.
    fn flood(&mut self, members: &[Member]) -> usize {
        let mut running = self.join_all(Service::Cpg, members);
        running.iter_mut().for_each(|it| it.program.say("go"));
        running.retain_mut(|it| it.stays_until("sent"));
        running[0].program.say("end");
        running.retain_mut(|it| it.stays_until("ended"));
        let orders = Vec::from_iter(running.iter_mut().map(Running::order));
        assert!(orders.iter().all(|it| *it == orders[0]), "orders differ");
        let own = |index| orders[0].iter().filter(|it| it.0 == index).count() as u64;
        let complete = (0..).zip(members).filter(|(at, it)| own(*at) == it.count);
        assert!(complete.count() >= running.len(), "messages are missing");
        running.len()
    }

    fn peak_memory(&mut self, node: NodeNumber) -> u64 {
        let pid = self.cluster.node_mut(node).daemon().pid();
        let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("it runs");
        let (_, rest) = status.split_once("VmHWM:").expect("it has memory");
        let kib = rest.split_whitespace().next().expect("a size");
        kib.parse::<u64>().expect("a number") << 10
    }
}

impl Running {
    fn wait(&mut self, line: &str) {
        self.wait_until(line, |lines| lines.iter().any(|it| it == line));
    }

    /// Waits for this line, unless the daemon disconnects the member first.
    fn stays_until(&mut self, line: &str) -> bool {
        let is_gone = |it: &String| it == "disconnected" || it.starts_with("lost");
        self.wait_until(line, |lines| {
            lines.iter().any(|it| it == line || is_gone(it))
        });
        !self.program.history().iter().any(is_gone)
    }

    fn wait_until(&mut self, what: &str, is_there: impl Fn(&[String]) -> bool) {
        let is_lost = |lines: &[String]| lines.iter().any(|line| line.starts_with("lost"));
        // A member that reads is slow on a busy machine, but does not hang.
        let mut read = None;
        while read.replace(self.read_bytes()) != Some(self.read_bytes()) {
            let look = || {
                let lines = self.program.history();
                (is_there(lines) || is_lost(lines)).then_some(())
            };
            if eventually(HANG, look).is_some() {
                break;
            }
        }
        let lines = self.program.history();
        assert!(is_there(lines), "no {what:?} in {lines:?}");
    }

    fn read_bytes(&self) -> u64 {
        fs::metadata(&self.record).map_or(0, |it| it.len())
    }

    /// The sender and the number of each message that it has got.
    fn order(&mut self) -> Vec<(u32, u32)> {
        self.wait("ended");
        let bytes = fs::read(&self.record).expect("it has a record");
        let (words, _) = bytes.as_chunks::<4>();
        let (heads, _) = words.as_chunks::<2>();
        let head = |head: &[_; 2]| head.map(u32::from_ne_bytes).into();
        heads.iter().map(head).collect()
    }
}

fn check(round: &Round, orders: &[Vec<(u32, u32)>]) {
    for (index, order) in orders.iter().enumerate() {
        for (sender, member) in (0..).zip(&round.members) {
            let numbers = order.iter().filter(|it| it.0 == sender).map(|it| it.1);
            // A joiner has missed the first ones, and the other side of a partition any.
            let has_all = round
                .members
                .get(index)
                .is_some_and(|it| match round.midway {
                    Midway::Partition(node) => (it.node == node) == (member.node == node),
                    _ => true,
                });
            let is_right = if has_all {
                numbers.eq(0..member.count as u32)
            } else {
                numbers.is_sorted_by(|one, next| one < next)
            };
            assert!(is_right, "member {index} has other messages of {sender}");
        }
        let positions = BTreeMap::from_iter(order.iter().zip(0..));
        for (other, theirs) in orders[..index].iter().enumerate() {
            let common = theirs.iter().filter_map(|it| positions.get(it));
            assert!(
                common.is_sorted(),
                "{index} and {other} differ in the order"
            );
        }
    }
}

/// `FROM` and `SEEDS` select the rounds. One takes as long as many sequences of calls, so there are
/// 3 for each 20 seeds.
fn random_members_finish_with_one_order() {
    let from = setting("FROM").unwrap_or(0);
    let rounds = (setting("SEEDS").unwrap_or(20) * 3).div_ceil(20);
    let mut ours = Bed::start(Flavour::Ours);
    let mut compared = 0;
    for seed in from..from + rounds {
        let round = Round::draw(seed);
        let result = panic::catch_unwind(panic::AssertUnwindSafe(|| ours.play(&round)));
        if result.is_err() {
            println!("{round:#?}\nrepeat: tests/run calls --seed {seed} --seeds 1");
        }
        // The test cannot wait for corosync's rings.
        let is_comparable =
            round.service == Service::Cpg && !matches!(round.midway, Midway::Partition(_));
        if is_comparable && (result.is_err() || seed % 10 == 9) {
            println!("seed {seed} on corosync");
            Bed::start(Flavour::Debian).play(&round);
            compared += 1;
        }
        assert!(result.is_ok(), "seed {seed} fails on this daemon");
    }
    println!("{rounds} rounds have finished, and {compared} of them also on corosync");
}

fn play_aimed_rounds(flavour: Flavour) {
    let mut bed = Bed::start(flavour);
    for round in [
        plain([sender(1, "burst", 300, 100_000), reader(2, 0)]),
        plain([sender(1, "burst", 80_000, 16), reader(2, 0)]),
        plain([1, 2, 3].map(|node| sender(node, "burst", 120, 100_000))),
        plain([1, 2, 3].map(|node| sender(node, "alternate", 1, 25 * MB))),
        plain([sender(1, "alternate", 1, 80 * MB), reader(2, 0)]),
        plain([sender(1, "thread", 12_000, 10_000), reader(2, 300)]),
    ] {
        println!("{round:?}");
        bed.play(&round);
    }
}

fn members_that_send_much_or_read_slowly_finish() {
    play_aimed_rounds(Flavour::Ours);
}

fn those_members_finish_on_corosync() {
    play_aimed_rounds(Flavour::Debian);
}

/// The first member reads slowly in another thread, so it is held back when the second one's flood
/// reaches the limit. That limit comes from a reload.
fn the_next_call_fails_after_a_disconnection_at_the_limit() {
    let mut bed = Bed::start(Flavour::Ours);
    bed.lower_limit();
    let slow = Member {
        work_us: 100_000,
        ..sender(1, "thread", 10_000, 100_000)
    };
    let flood = sender(2, "thread", 400, 100_000);
    let mut running = bed.join_all(Service::Cpg, &[slow, flood]);
    running[0].program.say("go");
    let is_held = || {
        bed.cluster
            .metrics(1)
            .contains("_clients_held 1")
            .then_some(())
    };
    assert!(eventually(HANG, is_held).is_some());
    running[1].program.say("go");
    // 2 is `CS_ERR_LIBRARY`.
    running[0].wait("lost multicast 2");
    running[1].wait("sent");
    let node = bed.cluster.node(1);
    node.wait_log("exceed system.unread_bytes (33554432)");
    node.wait_log("backlog_cpg");
}

fn flooding_senders_and_a_stopped_reader_stay_within_the_limit() {
    let mut bed = Bed::start(Flavour::Ours);
    let idle = bed.peak_memory(1);
    let ring = |bed: &Bed| {
        let metrics = bed.cluster.metrics(1);
        let line = metrics
            .lines()
            .find(|it| it.starts_with("corosync_ring_installations"));
        line.expect("it has a ring").to_owned()
    };
    let first_ring = ring(&bed);
    let assert_within_limit = |bed: &mut Bed, case: &str, shared_mib: u64| {
        let grown = (bed.peak_memory(1) - idle) / MIB;
        println!("{case}: the daemon has grown by {grown} MiB");
        assert!(grown <= LIMIT / MIB + 32 + shared_mib);
        assert_eq!(ring(bed), first_ring);
    };
    // It stays connected only because it is slowed down.
    let alone = Member {
        work_us: 2_000,
        ..sender(1, "thread", 5_000, 100_000)
    };
    bed.play(&plain([alone]));
    assert_within_limit(&mut bed, "one sender", 0);

    for bytes in [1_000, 70_000] {
        let flood = sender(2, "thread", (LIMIT + 8 * MIB) / bytes, bytes);
        let mut running = bed.join_all(Service::Cpg, &[reader(1, 0), flood]);
        running[0].program.process().signal(Signal::STOP);
        running[1].program.say("go");
        running[1].wait("sent");
        // The daemon has disconnected the reader.
        running[1].wait("members 1");
        assert_within_limit(&mut bed, &format!("a stopped reader, {bytes} bytes"), 0);
    }

    let senders = (0..36).map(|index| Member {
        work_us: 500,
        ..sender(1 + index % 3, "thread", 40, 50_000)
    });
    // What they have sent before they are slowed down can reach the limit.
    let connected = bed.flood(&Vec::from_iter(senders));
    println!("{connected} of 36 senders have stayed connected");
    // Each of the node's 12 clients also has a megabyte of shared memory for each direction.
    assert_within_limit(&mut bed, "36 senders", 12 * 2);
}
