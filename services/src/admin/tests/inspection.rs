//! Facts that members report about themselves.

use super::*;

/// Inspects from a client of node 2, in a ring of these nodes. `None`: in no ring.
fn inspect(ring: Option<&[u32]>) -> (Cfg, Map, Outbox) {
    let mut cfg = service();
    if let Some(nodes) = ring {
        activate(&mut cfg, &completion(nodes));
    }
    let out = ask(&mut cfg, CLIENT, Request::Inspect);
    (cfg, Map::default(), out)
}

/// Delivers a message of this node.
fn deliver(cfg: &mut Cfg, ms: u64, from: u32, ordered: &CfgMessage, map: &mut Map) -> Outbox {
    let mut out = Outbox::default();
    let message = ordered.send().head;
    assert!(cfg.handle_message(at(ms), node(from), &message, Effectiveness::Certain, (map, &mut out)));
    out
}

fn facts(map: &Map) -> Vec<(&str, &str)> {
    let entries = map.iter("runtime.facts.");
    entries.filter_map(|(key, value)| Some((key.as_str(), value.as_str()?))).collect()
}

fn said(text: &str) -> CfgMessage {
    CfgMessage::Facts(text.to_owned())
}

#[test]
fn a_client_is_answered_when_all_members_have_reported() {
    let (mut cfg, mut map, mut out) = inspect(Some(&[1, 2]));
    assert_eq!(out.messages.pop_front(), Some(CfgMessage::Inspect.send()));
    assert!(out.effects.is_empty());
    let delivered = deliver(&mut cfg, 1, 2, &CfgMessage::Inspect, &mut map);
    assert!(matches!(delivered.effects.iter().collect::<Vec<_>>()[..], [Effect::Inspect]));

    let mut out = Outbox::default();
    cfg.handle_inspected(at(2), "clock 2\n".to_owned(), &mut map, &mut out);
    assert_eq!(out.messages.pop_front(), Some(said("clock 2\n").send()));
    assert!(errors(&out).is_empty());
    let out = deliver(&mut cfg, 3, 1, &said("clock 1\n"), &mut map);
    assert_eq!(errors(&out), [(CLIENT.0, CsError::Ok)]);
    assert_eq!(facts(&map), [("runtime.facts.1", "clock 1\n"), ("runtime.facts.2", "clock 2\n")]);
    assert_eq!(cfg.poll_timeout(), None);
}

#[test]
fn a_member_that_does_not_report_delays_the_answer_and_leaves_no_old_facts() {
    let (mut cfg, mut map, _) = inspect(Some(&[1, 2]));
    published::facts(&mut map, node(1), "of an earlier inspection");
    cfg.handle_inspected(at(2), "clock 2\n".to_owned(), &mut map, &mut Outbox::default());
    let until = cfg.poll_timeout().expect("the round has a limit");
    let mut out = Outbox::default();
    cfg.handle_timeout(until, &mut map, &mut out);
    assert_eq!(errors(&out), [(CLIENT.0, CsError::Ok)]);
    assert_eq!(facts(&map), [("runtime.facts.2", "clock 2\n")]);
}

#[test]
fn a_node_reports_alone_in_no_ring_and_where_the_ring_delivers_nothing() {
    let (mut cfg, mut map, out) = inspect(None);
    assert!(matches!(out.effects.iter().collect::<Vec<_>>()[..], [Effect::Inspect]));
    let mut out = Outbox::default();
    cfg.handle_inspected(at(2), "clock 2\n".to_owned(), &mut map, &mut out);
    assert_eq!(errors(&out), [(CLIENT.0, CsError::Ok)]);
    assert!(out.messages.is_empty(), "no member would get it");

    let (mut cfg, mut map, _) = inspect(Some(&[1, 2]));
    let mut out = Outbox::default();
    cfg.handle_timeout(cfg.poll_timeout().expect("a limit"), &mut map, &mut out);
    assert!(matches!(out.effects.iter().collect::<Vec<_>>()[..], [Effect::Inspect]));
    cfg.handle_inspected(at(900), "clock 2\n".to_owned(), &mut map, &mut out);
    let mut out = Outbox::default();
    cfg.handle_timeout(cfg.poll_timeout().expect("a limit"), &mut map, &mut out);
    assert_eq!(errors(&out), [(CLIENT.0, CsError::Ok)]);
    assert_eq!(facts(&map), [("runtime.facts.2", "clock 2\n")]);
}

#[test]
fn a_client_that_asks_again_and_again_causes_few_inspections() {
    let (mut cfg, mut map, _) = inspect(None);
    let asked = ask(&mut cfg, CLIENT, Request::Inspect);
    assert!(asked.effects.is_empty(), "it shares the present one");
    cfg.handle_inspected(at(100), "clock 2\n".to_owned(), &mut map, &mut Outbox::default());
    let ask_at = |cfg: &mut Cfg, ms| {
        let mut out = Outbox::default();
        cfg.handle_request(at(ms), CLIENT, Request::Inspect, &mut out);
        out
    };
    assert_eq!(errors(&ask_at(&mut cfg, 399)), [(CLIENT.0, CsError::Ok)]);
    let later = ask_at(&mut cfg, 400);
    assert!(matches!(later.effects.iter().collect::<Vec<_>>()[..], [Effect::Inspect]));
}
