//! The diagnosis against the truth. `FROM` and `SEEDS` choose the incidents; with `EVENTS=1`, a
//! failure lists all events.

mod pitfalls;

use diagnosis::{Cause, Diagnosis, Facts, Measure, Problem, diagnose};
use sim::incidents::{Fault, FaultKind, Plan, Trial, play};

#[test]
fn random_incidents_get_their_true_cause_and_nothing_false() {
    let number = |name| std::env::var(name).ok().and_then(|text| text.parse().ok());
    let (from, seeds) = (number("FROM").unwrap_or(0), number("SEEDS").unwrap_or(60));
    let tally = play(from..from + seeds, &diagnose);
    println!("{}\n{tally}", tally.misses.join("\n"));
    assert!(
        tally.false_statements.is_empty(),
        "{}",
        tally.false_statements.join("\n")
    );
    assert!(
        tally.percent() >= if seeds < 1_000 { 90.0 } else { 95.0 },
        "too few true causes"
    );
}

#[test]
fn a_dead_unused_link_is_a_finding_within_seconds() {
    for (nodes, limit) in [(2, 3_000), (3, 4_000), (5, 6_000)] {
        let paths = (2..=nodes)
            .flat_map(|node| [(1, node), (node, 1)])
            .collect();
        let cut = Fault {
            paths,
            link: Some(1),
            ..Fault::new(FaultKind::Cut, [], 20_000, 60_000)
        };
        let mut trial = Trial::new(
            1,
            Plan {
                links: 2,
                faults: vec![cut],
                ..Plan::healthy(nodes)
            },
        );
        let is_found = |now: &i64| {
            trial.run_until(20_000 + now);
            diagnose(&trial.collect(2))
                .findings
                .iter()
                .any(|finding| finding.problem.cause == Cause::LinkDown)
        };
        let took = (0..limit).step_by(250).find(is_found);
        println!("{nodes} nodes: {took:?} ms");
        assert!(took.is_some(), "{nodes} nodes need more than {limit} ms");
    }
}

fn problems(diagnosis: &mut Diagnosis) -> impl Iterator<Item = &mut Problem> {
    let findings = diagnosis
        .findings
        .iter_mut()
        .map(|finding| &mut finding.problem);
    findings.chain(
        diagnosis
            .incidents
            .iter_mut()
            .map(|incident| &mut incident.problem),
    )
}

#[test]
fn the_checker_notices_each_kind_of_false_statement() {
    let one_way = Fault {
        paths: [(1, 3)].into(),
        ..Fault::new(FaultKind::Cut, [], 8_000, 9_000)
    };
    let cable = Fault {
        paths: [(1, 3), (3, 1), (2, 3), (3, 2)].into(),
        ..one_way.clone()
    };
    let pause = Fault::new(FaultKind::Pause, [3], 8_000, 9_000);
    type Lie = fn(&mut Diagnosis);
    let lies: [(&str, &Fault, Lie); 13] = [
        ("a healthy node", &pause, |it| {
            problems(it).for_each(|problem| problem.nodes.extend([1]));
        }),
        ("a healthy path", &one_way, |it| {
            problems(it)
                .filter(|problem| problem.cause == Cause::OneWay)
                .for_each(|problem| problem.nodes.extend([2]));
        }),
        ("the wrong direction", &one_way, |it| {
            problems(it).for_each(|problem| {
                if problem.cause == Cause::OneWay {
                    std::mem::swap(&mut problem.nodes, &mut problem.peers);
                }
            });
        }),
        ("a guess", &pause, |it| {
            problems(it)
                .filter(|problem| problem.cause == Cause::Silent)
                .for_each(|problem| problem.cause = Cause::Disconnected);
        }),
        ("a wrong length", &pause, |it| {
            problems(it)
                .filter(|problem| problem.cause == Cause::Paused)
                .for_each(|problem| problem.measure = Some(Measure::Milliseconds(4_000)));
        }),
        ("an early start", &cable, |it| {
            it.incidents
                .iter_mut()
                .for_each(|incident| incident.start_ms -= 3_000);
        }),
        ("a needlessly vague start", &cable, |it| {
            it.incidents
                .iter_mut()
                .for_each(|incident| incident.unnoticed_ms = 4_000);
        }),
        ("an early end", &cable, |it| {
            it.incidents
                .iter_mut()
                .for_each(|incident| incident.end_ms = incident.end_ms.map(|end| end - 3_000));
        }),
        ("no end", &cable, |it| {
            it.incidents
                .iter_mut()
                .for_each(|incident| incident.end_ms = None);
        }),
        ("a wrong count", &cable, |it| {
            it.incidents
                .iter_mut()
                .for_each(|incident| incident.count += 1);
        }),
        ("an effect before its cause", &cable, |it| {
            it.incidents
                .iter_mut()
                .flat_map(|incident| &mut incident.effects)
                .for_each(|effect| effect.start_ms -= 3_000);
        }),
        ("an effect that is too short", &pause, |it| {
            it.incidents
                .iter_mut()
                .flat_map(|incident| &mut incident.effects)
                .for_each(|effect| effect.lasted_ms = 0);
        }),
        ("the start of a running daemon", &cable, |it| {
            for problem in problems(it).filter(|problem| problem.cause == Cause::Silent) {
                problem.advice.remedies.push(api::Remedy::StartDaemon);
                problem.advice.on.clone_from(&problem.nodes);
            }
        }),
    ];
    let play = |fault: &Fault, lie: fn(&mut Diagnosis)| {
        let mut tally = sim::incidents::Tally::default();
        let lying = |facts: &Facts| {
            let mut diagnosis = diagnose(facts);
            lie(&mut diagnosis);
            diagnosis
        };
        tally.play(
            1,
            Plan {
                name: "planted",
                faults: vec![fault.clone()],
                ..Plan::healthy(3)
            },
            &lying,
        );
        tally
    };
    for fault in [&one_way, &cable, &pause] {
        let honest = play(fault, |_| {});
        assert_eq!([honest.false_statements, honest.misses].concat(), [""; 0]);
        let vague = play(fault, |it| {
            problems(it).for_each(|problem| problem.cause = Cause::Unexplained);
        });
        assert_eq!(
            vague.scored[1], 0,
            "an answer that is always true does not score"
        );
    }
    for (name, fault, lie) in lies {
        assert!(
            !play(fault, lie).false_statements.is_empty(),
            "{name} is not noticed"
        );
    }
}
