//! Facts that members report about themselves.

use super::*;

/// Inspects from a client of node 2, in a ring of these nodes. `None`: in no ring.
fn inspect(ring: Option<&[u32]>) -> (Admin, Map, Outbox) {
    let mut admin = service();
    if let Some(nodes) = ring {
        activate(&mut admin, &completion(nodes));
    }
    let mut out = Outbox::default();
    admin.inspect(at(0), CLIENT, &mut out);
    (admin, Map::default(), out)
}

/// Delivers a message of this node.
fn deliver(admin: &mut Admin, ms: u64, from: u32, ordered: &AdminMessage, map: &mut Map) -> Outbox {
    let mut out = Outbox::default();
    let message = ordered.send().head;
    assert!(admin.handle_message(at(ms), node(from), &message, Effectiveness::Certain, (map, &mut out)));
    out
}

fn facts(map: &Map) -> Vec<(&str, &str)> {
    let entries = map.iter("runtime.facts.");
    entries.filter_map(|(key, value)| Some((key.as_str(), value.as_str()?))).collect()
}

fn said(text: &str) -> AdminMessage {
    AdminMessage::Facts(text.to_owned())
}

#[test]
fn a_client_is_answered_when_all_members_have_reported() {
    let (mut admin, mut map, mut out) = inspect(Some(&[1, 2]));
    assert_eq!(out.messages.pop_front(), Some(AdminMessage::Inspect.send()));
    assert!(out.effects.is_empty());
    let delivered = deliver(&mut admin, 1, 2, &AdminMessage::Inspect, &mut map);
    assert!(matches!(delivered.effects.iter().collect::<Vec<_>>()[..], [Effect::Inspect]));

    let mut out = Outbox::default();
    admin.handle_inspected(at(2), "clock 2\n".to_owned(), &mut map, &mut out);
    assert_eq!(out.messages.pop_front(), Some(said("clock 2\n").send()));
    assert!(errors(&out).is_empty());
    let out = deliver(&mut admin, 3, 1, &said("clock 1\n"), &mut map);
    assert_eq!(errors(&out), [(CLIENT.0, CsError::Ok)]);
    assert_eq!(facts(&map), [("runtime.facts.1", "clock 1\n"), ("runtime.facts.2", "clock 2\n")]);
    assert_eq!(admin.poll_timeout(), None);
}

#[test]
fn a_member_that_does_not_report_delays_the_answer_and_leaves_no_old_facts() {
    let (mut admin, mut map, _) = inspect(Some(&[1, 2]));
    published::facts(&mut map, node(1), "of an earlier inspection");
    admin.handle_inspected(at(2), "clock 2\n".to_owned(), &mut map, &mut Outbox::default());
    let until = admin.poll_timeout().expect("the round has a limit");
    let mut out = Outbox::default();
    admin.handle_timeout(until, &mut map, &mut out);
    assert_eq!(errors(&out), [(CLIENT.0, CsError::Ok)]);
    assert_eq!(facts(&map), [("runtime.facts.2", "clock 2\n")]);
}

#[test]
fn a_node_reports_alone_in_no_ring_and_where_the_ring_delivers_nothing() {
    let (mut admin, mut map, out) = inspect(None);
    assert!(matches!(out.effects.iter().collect::<Vec<_>>()[..], [Effect::Inspect]));
    let mut out = Outbox::default();
    admin.handle_inspected(at(2), "clock 2\n".to_owned(), &mut map, &mut out);
    assert_eq!(errors(&out), [(CLIENT.0, CsError::Ok)]);
    assert!(out.messages.is_empty(), "no member would get it");

    let (mut admin, mut map, _) = inspect(Some(&[1, 2]));
    let mut out = Outbox::default();
    admin.handle_timeout(admin.poll_timeout().expect("a limit"), &mut map, &mut out);
    assert!(matches!(out.effects.iter().collect::<Vec<_>>()[..], [Effect::Inspect]));
    admin.handle_inspected(at(900), "clock 2\n".to_owned(), &mut map, &mut out);
    let mut out = Outbox::default();
    admin.handle_timeout(admin.poll_timeout().expect("a limit"), &mut map, &mut out);
    assert_eq!(errors(&out), [(CLIENT.0, CsError::Ok)]);
    assert_eq!(facts(&map), [("runtime.facts.2", "clock 2\n")]);
}

#[test]
fn a_client_that_asks_again_and_again_causes_few_inspections() {
    let (mut admin, mut map, _) = inspect(None);
    let mut asked = Outbox::default();
    admin.inspect(at(0), CLIENT, &mut asked);
    assert!(asked.effects.is_empty(), "it shares the present one");
    admin.handle_inspected(at(100), "clock 2\n".to_owned(), &mut map, &mut Outbox::default());
    let ask_at = |admin: &mut Admin, ms| {
        let mut out = Outbox::default();
        admin.inspect(at(ms), CLIENT, &mut out);
        out
    };
    assert_eq!(errors(&ask_at(&mut admin, 399)), [(CLIENT.0, CsError::Ok)]);
    let later = ask_at(&mut admin, 400);
    assert!(matches!(later.effects.iter().collect::<Vec<_>>()[..], [Effect::Inspect]));
}
