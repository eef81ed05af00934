//! Repeated migration and rollback. In every second round, a node loses power at a random step.
//!
//! `tests/run takeover` runs ten rounds. `TAKEOVER_SEED` repeats the choices of a run.

use std::{
    env, fs,
    io::{BufRead as _, BufReader},
    process::Stdio,
    thread,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use lab::{NodeNumber, containers::Containers};

use super::{CIB, INSTALL, IS_SUPERVISED, PROCESS, daemons};

/// A node that loses its power.
struct Fault {
    node: NodeNumber,
    /// The step after which that happens, as an index into [`STEPS`].
    step: usize,
    /// The time between the end of that step and the loss.
    delay: Duration,
}

/// What was measured in one change, in seconds.
struct Change {
    /// How long pacemaker did not supervise the resource.
    without_supervision: f64,
    /// From the end of the lost node's boot, which can delay the takeover, until the supervision
    /// was back; 0 without a loss, and if it was never interrupted.
    after_return: f64,
}

/// The environment variable with the number of rounds.
pub(super) const NUMBER: &str = "TAKEOVER_ROUNDS";

/// The longest time without supervision. Pacemaker stops and starts in it on all nodes, which share
/// the host's CPUs.
const SUPERVISION_MAX: f64 = 30.0;

/// What the loss of a node may add after its boot: it tries the other daemon for up to 45 s, and
/// without the leader, the nodes may wait for 30 s of quorum.
const REJOIN_MAX: f64 = 75.0;

pub(super) fn a_resource_keeps_running_through_many_changes_while_nodes_die() {
    let number = |name: &str| {
        env::var(name)
            .ok()
            .map(|text| text.parse().expect("a number"))
    };
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("after 1970")
        .as_secs();
    let seed = number("TAKEOVER_SEED").unwrap_or(now);
    println!("TAKEOVER_SEED={seed}");
    let mut rng = fastrand::Rng::with_seed(seed);
    let mut nodes = Containers::boot_cluster(3, CIB);
    nodes.wait(2, IS_SUPERVISED);
    let process = nodes.run(2, PROCESS);
    nodes.run_on(&[1, 2, 3], INSTALL);
    let mut watcher = nodes
        .background(2, WATCH)
        .stdout(Stdio::null())
        .spawn()
        .expect("run nsenter");

    let mut slow_rounds = Vec::new();
    for change in 0..2 * number(NUMBER).expect("the test is listed only with a number of rounds") {
        // Of the two changes of every second round, one meets a fault.
        let has_fault = change / 2 % 2 == 1 && change % 2 == (seed + change / 4) % 2;
        // The resource runs on node 2. Its process would die with that node.
        let fault = has_fault.then(|| Fault {
            node: [1, 3][rng.usize(..2)],
            step: rng.usize(..STEPS.len()),
            delay: Duration::from_millis(rng.u64(..1000)),
        });
        let result = change_daemon(&mut nodes, fault.as_ref());
        assert_eq!(
            nodes.run(2, PROCESS),
            process,
            "the resource must keep running"
        );
        let told = fault.map_or_else(String::new, |Fault { node, step, delay }| {
            let (step, after) = (STEPS[step], result.after_return);
            format!("; node {node} lost {delay:.1?} after \"{step}\", supervision back {after:.1} s after its boot")
        });
        let (round, seconds) = (change / 2 + 1, result.without_supervision);
        println!(
            "round {round}: to {}, {seconds:.1} s without supervision{told}",
            daemons(&nodes)[0]
        );
        let is_slow = if has_fault {
            result.after_return > REJOIN_MAX + SUPERVISION_MAX
        } else {
            seconds > SUPERVISION_MAX
        };
        if is_slow {
            slow_rounds.push(round);
        }
    }
    drop(nodes);
    watcher.wait().expect("wait for a child");
    assert!(
        slow_rounds.is_empty(),
        "supervision came back late in rounds {slow_rounds:?}"
    );
}

/// Changes all nodes to the daemon that they do not run, and waits until they have settled.
fn change_daemon(nodes: &mut Containers, fault: Option<&Fault>) -> Change {
    let before = daemons(nodes);
    let begin = uptime();
    let mut command = if before[0] == "corosync" {
        nodes.command(1, "corosyncctl takeover")
    } else {
        nodes.command(1, "corosyncctl takeover --back")
    };
    let mut leader = command.stdout(Stdio::piped()).spawn().expect("run nsenter");
    let output = BufReader::new(leader.stdout.take().expect("stdout is a pipe"));
    let mut report = String::new();
    let mut step = 0;
    let mut returned = None;
    for line in output.lines().map_while(Result::ok) {
        report += &format!("{line}\n");
        if STEPS.get(step).is_some_and(|text| line.contains(text)) {
            if let Some(fault) = fault.filter(|fault| fault.step == step) {
                thread::sleep(fault.delay);
                nodes.cut_power(fault.node);
            }
            step += 1;
        }
    }
    let status = leader.wait().expect("wait for a child");
    if let Some(fault) = fault {
        assert!(
            step > fault.step,
            "the command has never reached \"{}\": {report}",
            STEPS[fault.step]
        );
        nodes.power_on(&[fault.node]);
        returned = Some(uptime());
    } else {
        assert!(status.success(), "{status}: {report}");
    }
    nodes.wait(2, IS_SUPERVISED);
    for node in [1, 2, 3] {
        nodes.wait(node, "! test -e /var/lib/corosync-agent/takeover.json");
    }
    let after = daemons(nodes);
    assert!(
        after.iter().all(|daemon| *daemon == after[0]),
        "{after:?}: {report}"
    );
    assert!(fault.is_some() || after != before, "{report}");
    measure(&nodes.run(2, "cat /run/supervision"), begin, returned)
}

/// Evaluates the lines that [`WATCH`] has written since `begin`: the time, and 1 if the resource
/// was supervised from then on.
fn measure(log: &str, begin: f64, returned: Option<f64>) -> Change {
    let (mut since, mut change) = (
        None,
        Change {
            without_supervision: 0.0,
            after_return: 0.0,
        },
    );
    for line in log.lines() {
        let (time, is_supervised) = line.split_once(' ').expect("two words");
        let time: f64 = time.parse().expect("a number");
        if is_supervised == "0" {
            since = Some(time);
        } else if let Some(since) = since.take().filter(|since| *since >= begin) {
            change.without_supervision = change.without_supervision.max(time - since);
            if let Some(returned) = returned.filter(|returned| *returned < time) {
                change.after_return = time - returned.max(since);
            }
        }
    }
    change
}

/// Seconds since this machine has booted. Its containers have the same clock.
fn uptime() -> f64 {
    let text = fs::read_to_string("/proc/uptime").expect("procfs is mounted");
    text.split(' ')
        .next()
        .and_then(|word| word.parse().ok())
        .expect("a number")
}

/// What `corosyncctl takeover` prints after each step.
const STEPS: [&str; 7] = [
    "prepared",
    "maintenance mode",
    "in one ring",
    "ready to switch",
    "has been stopped",
    "in one ring",
    "manages the resources again",
];

/// Writes a line whenever pacemaker starts or stops supervising the resource. 105 means that there
/// is no such setting.
const WATCH: &str = r#"
    last=
    while sleep 0.1; do
        mode=$(timeout 2 cibadmin --query --local --xpath "//nvpair[@name='maintenance-mode']")
        case "$? $mode" in 105\ * | 0\ *'"false"'*) now=1 ;; *) now=0 ;; esac
        [ "$now" = "$last" ] || echo "$(cut -d ' ' -f 1 /proc/uptime) $now" >>/run/supervision
        last=$now
    done
"#;
