//! Violates each guarantee once.

use super::{Log, MessageId, Violation, check, total_order};

/// Logs of the processes 1:1 and 2:2, which start in the same view.
fn logs(one: &str, two: &str) -> [Log; 2] {
    let begin = "R 1 4 1,2\nV 1:1,2:2 1:1,2:2 \n";
    [("J 1 1\n", one), ("J 2 2\n", two)]
        .map(|(name, rest)| Log::parse(&format!("{name}{begin}{rest}")).expect("a log"))
}

fn found(one: &str, two: &str) -> Vec<Violation> {
    check(&logs(one, two), 3, true)
}

#[test]
fn logs_that_agree_break_nothing() {
    let one =
        "T 1 s\nD 2 2 1 a\nD 1 1 1 s\nQ 1 4 1 1,2\nR 1 8 1\nV 1:1  2:2\nT 2 a\nD 1 1 2 a\nE\n";
    let two = "T 1 a\nD 2 2 1 a\nD 1 1 1 s\nR 2 8 2\nV 2:2  1:1\nQ 2 8 0 2\n";
    assert_eq!(found(one, two), []);
}

#[test]
fn a_cut_last_line_is_not_counted() {
    assert_eq!(
        Log::parse("J 1 1\nT 1 a\nD 1 1")
            .expect("a log")
            .entries
            .len(),
        1
    );
    assert!(Log::parse("J 1 1\nX\n").is_err());
}

#[test]
fn duplicates_outsiders_gaps_and_inventions_are_noticed() {
    assert!(matches!(
        found("D 2 2 1 a\nD 2 2 1 a\n", "")[0],
        Violation::Twice { .. }
    ));
    assert!(matches!(
        found("D 9 9 1 a\n", "")[..],
        [Violation::Outsider { .. }]
    ));
    assert!(matches!(
        found("D 2 2 1 a\nD 2 2 3 a\n", "")[..],
        [Violation::Gap { expected: 2, .. }]
    ));
    assert!(matches!(
        found("D 2 2 1 a\n", "E\n")[..],
        [Violation::NotSent { .. }]
    ));
    assert!(matches!(
        found("T 1 a\nE\n", "")[..],
        [Violation::NotReturned { counter: 1, .. }]
    ));
}

#[test]
fn two_orders_are_noticed() {
    let found = found("D 1 1 1 a\nD 2 2 1 a\n", "D 2 2 1 a\nD 1 1 1 a\n");
    assert!(
        matches!(&found[..], [Violation::Order { circle }] if circle.len() == 2),
        "{found:?}"
    );
}

/// No two of these logs disagree; only all three together do.
#[test]
fn a_circle_of_three_orders_is_noticed() {
    let saw = [((1, 1), [1, 2]), ((2, 2), [2, 3]), ((3, 3), [3, 1])];
    let logs = saw.map(|((node, pid), [first, second])| {
        let before = "D 1 1 7 a\n";
        let deliveries = format!("D {first} {first} 5 a\nD {second} {second} 5 a\n");
        let members = "1:1,2:2,3:3";
        let text =
            format!("J {node} {pid}\nR 1 4 1,2,3\nV {members} {members} \n{before}{deliveries}");
        Log::parse(&text).expect("a log")
    });
    let circles: Vec<_> = check(&logs, 3, true)
        .into_iter()
        .filter(|found| matches!(found, Violation::Order { .. }))
        .collect();
    let circle = [((1, 1), 1), ((2, 2), 2), ((3, 3), 3)];
    let circle = circle.map(|(member, of)| {
        (
            member,
            MessageId {
                sender: (of, of),
                counter: 5,
            },
        )
    });
    let turned = |by: usize| {
        (0..3)
            .map(|index| circle[(index + by) % 3])
            .collect::<Vec<_>>()
    };
    assert!(
        matches!(&circles[..], [Violation::Order { circle }] if (0..3).any(|by| *circle == turned(by))),
        "{circles:#?}"
    );
    assert_eq!(total_order::circles(&logs[..2]), Vec::<Vec<_>>::new());
}

#[test]
fn what_is_in_order_besides_a_circle_is_no_circle() {
    let found = found(
        "D 1 1 1 a\nD 2 2 1 a\nD 2 2 2 a\nD 1 1 2 a\nD 1 1 3 a\nD 2 2 3 a\n",
        "D 2 2 1 a\nD 1 1 1 a\nD 2 2 2 a\nD 1 1 2 a\nD 2 2 3 a\nD 1 1 3 a\n",
    );
    let orders = found
        .iter()
        .filter(|violation| matches!(violation, Violation::Order { .. }));
    assert_eq!(orders.count(), 2, "{found:#?}");
}

#[test]
fn a_message_that_one_of_two_crash_notifiers_lacks_is_noticed() {
    let next = "R 1 8 1,2\nV 1:1,2:2,3:3 3:3 \n";
    let found = found(&format!("D 2 2 1 a\n{next}"), next);
    assert!(
        matches!(found[..], [Violation::Synchrony { .. }]),
        "{found:?}"
    );
}

#[test]
fn views_that_differ_among_crash_notifiers_are_noticed() {
    let one = "R 1 8 1,2\nV 1:1,2:2,3:3 3:3 \n";
    let two = "R 1 8 1,2\nV 1:1,2:2,4:4 4:4 \n";
    let found = found(one, two);
    assert!(
        matches!(
            found[..],
            [Violation::Views { .. }, Violation::Views { .. }]
        ),
        "{found:?}"
    );
}

#[test]
fn a_safe_message_that_a_survivor_lacks_is_noticed() {
    // Process 1 sent its second message after it had delivered the safe one, and the second was
    // delivered, too. So the ring was complete.
    let one = "D 2 2 1 s\nT 1 a\nD 1 1 1 a\nR 1 8 1\nV 1:1  2:2\n";
    let lacks = "R 2 8 2\nV 2:2  1:1\n";
    let found_with = found(one, lacks);
    assert!(
        matches!(found_with[..], [Violation::Safe { .. }]),
        "{found_with:?}"
    );
    // Without the second message, the safe one may have been delivered to the survivors only.
    assert_eq!(found("D 2 2 1 s\nR 1 8 1\nV 1:1  2:2\n", lacks), []);
}

#[test]
fn quorum_without_a_majority_is_noticed() {
    assert!(matches!(
        found("Q 1 8 1 1\n", "")[..],
        [Violation::Quorum { ring: (1, 8) }]
    ));
    assert!(matches!(
        found("Q 1 4 1 1,2\n", "Q 1 4 1 2,3\n")[..],
        [Violation::Quorum { .. }]
    ));
}
