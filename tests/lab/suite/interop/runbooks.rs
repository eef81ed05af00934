//! Faults and administration with corosync's tools keep the guarantee of quorum, beside Debian's
//! corosync.
//!
//! `tests/run runbooks` plays the runbooks of `runbooks/table.txt`, and random ones.
//! Its option `--only` sets `RUNBOOKS`, which selects them:
//!
//! | value | plays |
//! |---|---|
//! | empty | the table, and a random runbook and a rollout for each of `SEEDS` (200) seeds from `FROM` (0) on |
//! | `role-`, `seed-017`, `rollout-` | those whose names contain the text |
//! | `setup abc, start abc; stop c` | this script |
//!
//! Several values are separated by `|`.

use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
    process::Command,
};

use lab::{
    runbooks::{self, Outcome, Runbook, Script, random_rollout, random_script},
    sandbox, system_tests,
};

use super::differential::parallel_cases;

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::{DebianCorosync, Libcpg, Libquorum, Packages, Qdevice};
    let mut tests = system_tests![
        [Libcpg, Libquorum, DebianCorosync, Qdevice, Packages(PARSERS)] corosync_does_no_better_in_a_few_runbooks
    ];
    if env::var_os(SELECTION).is_some() {
        tests.extend(system_tests![
            [Libcpg, Libquorum, DebianCorosync, Qdevice, Packages(PARSERS)] corosync_does_no_better_in_any_runbook
        ]);
    }
    tests
}

fn corosync_does_no_better_in_a_few_runbooks() {
    let mut chosen = table(|marks| marks.contains(&"sample"));
    // In this one, a rule withholds quorum.
    chosen.push(rollout(71_074));
    check(chosen);
}

fn corosync_does_no_better_in_any_runbook() {
    let number = |name, default| env::var(name).map_or(default, |it| it.parse().expect("a number"));
    let unlisted = |name, script| Runbook {
        name,
        script,
        forces_max: usize::MAX,
        may_split: true,
    };
    let mut chosen = table(|_| true);
    let from: u64 = number("FROM", 0);
    for seed in from..from + number("SEEDS", 200) {
        chosen.push(unlisted(format!("seed-{seed:03}"), random_script(seed)));
        chosen.push(rollout(seed));
    }
    let selection = env::var(SELECTION).expect("the test is listed only with a selection");
    let values = || selection.split('|').map(str::trim);
    chosen.retain(|runbook| values().any(|value| runbook.name.contains(value)));
    for (index, text) in values().filter(|it| it.starts_with("setup ")).enumerate() {
        chosen.push(unlisted(format!("script-{index}"), Script::parse(text)));
    }
    check(chosen);
}

fn rollout(seed: u64) -> Runbook {
    Runbook {
        name: format!("rollout-{seed:03}"),
        script: random_rollout(seed),
        forces_max: 0,
        may_split: false,
    }
}

/// The runbooks of the table, by the words after their names.
fn table(is_chosen: impl Fn(&[&str]) -> bool) -> Vec<Runbook> {
    let mut runbooks = Vec::new();
    for paragraph in include_str!("runbooks/table.txt").split("\n\n") {
        let lines: Vec<_> = paragraph
            .lines()
            .filter(|it| !it.starts_with('#'))
            .collect();
        let Some((heading, steps)) = lines.split_first() else {
            continue;
        };
        let words: Vec<_> = heading.trim_end_matches(':').split(' ').collect();
        if is_chosen(&words[1..]) {
            runbooks.push(Runbook {
                name: words[0].to_owned(),
                script: Script::parse(&steps.join(" ")),
                forces_max: words.contains(&"stricter").into(),
                may_split: words.contains(&"splits"),
            });
        }
    }
    runbooks
}

fn check(chosen: Vec<Runbook>) {
    assert!(!chosen.is_empty(), "{SELECTION} selects no runbook");
    let outcomes = runbooks::run(chosen, parallel_cases(20));
    let (held, others): (Vec<_>, Vec<_>) = outcomes.iter().partition(|it| it.holds());
    let (worse, uncompared): (Vec<_>, Vec<_>) = others.into_iter().partition(|it| it.was_worse());
    worse.iter().copied().for_each(print_failure);
    let was_forced = |it: &Outcome| it.trials.iter().any(|trial| !trial.forced.is_empty());
    println!(
        "\n{} runbooks: {} hold ({} with force, {} not in every trial), {} fail, corosync fails in {}",
        outcomes.len(),
        held.len(),
        held.iter().filter(|it| was_forced(it)).count(),
        held.iter().filter(|it| it.was_worse()).count(),
        worse.len(),
        uncompared.len()
    );
    print_withheld(&outcomes);
    print_splits(&outcomes);
    check_parsers(&outcomes);
    let names: Vec<_> = worse.iter().map(|it| &it.runbook.name).collect();
    assert!(names.is_empty(), "these runbooks fail: {names:?}");
    assert!(
        10 * uncompared.len() <= outcomes.len(),
        "too few runbooks were compared"
    );
}

fn print_withheld(outcomes: &[Outcome]) {
    let mut counts = BTreeMap::<_, usize>::new();
    for outcome in outcomes {
        let rules: BTreeSet<_> = outcome.trials.iter().flat_map(|it| &it.withheld).collect();
        for rule in rules {
            *counts.entry(rule).or_default() += 1;
        }
    }
    println!("rollouts in which a rule has withheld quorum: {counts:?}");
}

/// Counts all trials, including those that others have outvoted.
fn print_splits(outcomes: &[Outcome]) {
    let mut counts = BTreeMap::<_, usize>::new();
    for outcome in outcomes {
        let excused: BTreeSet<_> = outcome.trials.iter().flat_map(|it| &it.excused).collect();
        for exception in excused {
            *counts.entry(exception).or_default() += 1;
        }
    }
    println!("runbooks with excused splits: {counts:?}");
    let trials = outcomes.iter().flat_map(|outcome| &outcome.trials);
    let latency = trials.map(|trial| trial.latency).max().unwrap_or_default();
    println!("longest overlap that was taken for a late callback: {latency:.1?}");
}

fn print_failure(outcome: &Outcome) {
    let Runbook { name, script, .. } = &outcome.runbook;
    for trial in &outcome.trials {
        println!("\n==== {name}\n{}\n{trial}", trial.transcript.join("\n"));
    }
    // A script on the command line has no limit on force.
    let is_listed = outcome.runbook.forces_max < usize::MAX;
    let selection = if is_listed && !name.starts_with("rollout-") {
        name.clone()
    } else {
        script.to_string()
    };
    println!("repeat: tests/run runbooks --only '{selection}'");
}

/// pcs and crmsh understand all that our `corosync-quorumtool` has shown.
fn check_parsers(outcomes: &[Outcome]) {
    let trials = outcomes.iter().flat_map(|outcome| &outcome.trials);
    let shown: Vec<_> = trials.flat_map(|trial| &trial.shown).collect();
    let file = sandbox::root().join("shown.json");
    fs::write(&file, serde_json::to_vec(&shown).expect("plain data")).expect("write a file");
    let mut python = Command::new("/usr/bin/python3");
    python
        .args(["-c", include_str!("runbooks/parsers.py")])
        .arg(file);
    print!("{}", sandbox::run(&mut python));
}

/// The environment variable that selects runbooks.
const SELECTION: &str = "RUNBOOKS";
const PARSERS: &[&str] = &["pcs", "crmsh"];
