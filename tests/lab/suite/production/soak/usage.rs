//! The check for leaks: what the daemons hold between two rounds, according to `/proc`.

use std::{
    fmt,
    time::{Duration, Instant},
};

use lab::{
    NodeNumber,
    production::{Testbed, Violation},
};

/// Compares each daemon with the most that any has needed during the warm-up.
pub(super) struct LeakCheck {
    /// The node whose daemon must never restart, and that daemon's process id.
    eldest: (NodeNumber, String),
    warm: Usage,
}

/// The resources of one process.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct Usage {
    /// Resident memory that is neither a file nor shared with a client.
    memory_kib: u64,
    descriptors: u64,
    /// Mappings of memory that is shared with clients.
    mappings: u64,
    threads: u64,
}

impl LeakCheck {
    pub(super) fn new(testbed: &Testbed, eldest: NodeNumber) -> Self {
        Self {
            eldest: (eldest, testbed.machines.run(eldest, PID)),
            warm: Usage::default(),
        }
    }

    /// Returns the usage of the eldest daemon.
    pub(super) fn check(
        &mut self,
        testbed: &mut Testbed,
        is_warm_up: bool,
    ) -> Result<Usage, Violation> {
        let (eldest, pid) = &self.eldest;
        let present = testbed.machines.run(*eldest, PID);
        assert_eq!(present, *pid, "the daemon of node{eldest} has restarted");
        assert_idle(testbed)?;
        for node in testbed.nodes.clone() {
            // A daemon tears connections down in threads of low priority.
            testbed.await_condition(node, &in_process(HAS_NO_FILES))?;
            if is_warm_up || self.warm == Usage::default() {
                self.warm = self.warm.max(Usage::of(testbed, node));
            }
            let limit = self.warm.with_margin();
            let what = format!("the daemon of node{node} holds at most {limit}");
            testbed.wait(&what, |it| Usage::of(it, node).max(limit) == limit)?;
        }
        testbed.machines.run_on(&testbed.nodes, TIDY_UP);
        Ok(Usage::of(testbed, *eldest))
    }
}

/// At real-time priority, a daemon that spins would starve Pacemaker while the ring looks healthy.
fn assert_idle(testbed: &mut Testbed) -> Result<(), Violation> {
    let cpu_times = |it: &Testbed| {
        let script = in_process("cut -d ' ' -f 1 schedstat");
        let parse = |text: String| Duration::from_nanos(text.parse().expect("a number"));
        Vec::from_iter(
            it.machines
                .run_on(&it.nodes, &script)
                .into_iter()
                .map(parse),
        )
    };
    let start = Instant::now();
    let before = cpu_times(testbed);
    testbed.wait("a calm time", |_| start.elapsed() > Duration::from_secs(3))?;
    for (after, before) in cpu_times(testbed).into_iter().zip(before) {
        let used = after - before;
        // Nine daemons that spin on two cores get more than a fifth each.
        assert!(
            used < start.elapsed() / 5,
            "an idle daemon has used {used:.1?} of CPU time"
        );
    }
    Ok(())
}

impl Usage {
    fn of(testbed: &Testbed, node: NodeNumber) -> Self {
        let text = testbed.machines.run(node, &in_process(USAGE));
        let numbers = text.lines().map(|line| line.parse().expect("a number"));
        let [memory_kib, descriptors, mappings, threads] = Vec::from_iter(numbers)[..] else {
            panic!("not a usage: {text}");
        };
        assert!(mappings > 0, "Pacemaker's connections have other names");
        Self {
            memory_kib,
            descriptors,
            mappings,
            threads,
        }
    }

    /// The larger of each figure.
    fn max(self, other: Self) -> Self {
        Self {
            memory_kib: self.memory_kib.max(other.memory_kib),
            descriptors: self.descriptors.max(other.descriptors),
            mappings: self.mappings.max(other.mappings),
            threads: self.threads.max(other.threads),
        }
    }

    /// The limit for a daemon that needed this much during the warm-up. It keeps freed memory, so a
    /// later fault with longer queues or a longer history still raises that figure. The first
    /// invitation starts a thread with six descriptors.
    fn with_margin(self) -> Self {
        Self {
            memory_kib: self.memory_kib + 8 * 1024,
            descriptors: self.descriptors + 8,
            mappings: self.mappings,
            threads: self.threads + 2,
        }
    }
}

impl fmt::Display for Usage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            memory_kib,
            descriptors,
            mappings,
            threads,
        } = self;
        let memory = *memory_kib as f64 / 1024.0;
        write!(
            f,
            "{memory:.1} MiB, {descriptors} descriptors, {mappings} shared mappings, {threads} threads"
        )
    }
}

/// A script that runs in the daemon's directory in `/proc`.
fn in_process(script: &str) -> String {
    format!("cd /proc/$({PID}) && {{ {script}\n}}")
}

const PID: &str = "systemctl show -P MainPID corosync";

/// Some threads have descriptor tables of their own.
const USAGE: &str = r"
    awk '/^RssAnon:/ { print $2 }' status
    find task/*/fd -type l -printf '%f %l\n' 2>/dev/null | sort -u | wc -l
    grep -c /qb- maps
    ls task | wc -l";

/// A client that has connected needs no file, and neither does one of an earlier daemon. This one
/// has one directory for root's next client.
const HAS_NO_FILES: &str = r#"
    files=$(find root/dev/shm/corosync-0 -mindepth 2 -maxdepth 2) &&
    [ -z "$(echo "$files" | sed "0,\|/qb-${PWD##*/}-0-0-|{//d}")" ]"#;

/// A panic in a helper thread does not end the daemon. A query needs memory in proportion to the
/// history, which would look like a leak.
const TIDY_UP: &str = "
    ! journalctl --unit corosync | grep panicked &&
    find /var/lib/corosync/.history -name '*.jsonl' -size +32k -exec truncate --size 0 {} +";
