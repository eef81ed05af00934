//! The shutdown test, as clients see it.

use super::*;

const ASKER: ClientId = ClientId(1);
const A: ClientId = ClientId(2);
const B: ClientId = ClientId(3);

/// A service with one client that requests the shutdown and two that track.
fn tracked() -> Cfg {
    let mut cfg = service();
    [ASKER, A, B]
        .into_iter()
        .for_each(|client| cfg.connect(client));
    for client in [A, B] {
        assert_eq!(
            errors(&ask(&mut cfg, client, Request::TrackStart { flags: 0 })),
            [(client.0, CsError::Ok)]
        );
    }
    cfg
}

fn shut(kind: Shutdown) -> Request {
    Request::TryShutdown { flags: kind as u32 }
}

/// Clients that received a shutdown test, with its flags.
fn asked(out: &Outbox) -> Vec<(u64, u32)> {
    let asked = |effect: &Effect| match effect {
        Effect::Notify {
            client,
            event: ipc::message::Event::Cfg(Event::ShutdownTest { flags }),
        } => Some((client.0, *flags)),
        _ => None,
    };
    out.effects().iter().filter_map(asked).collect()
}

fn reply(cfg: &mut Cfg, client: ClientId, agrees: bool) -> Outbox {
    ask(cfg, client, Request::ReplyToShutdown { agrees })
}

#[test]
fn without_clients_that_track_the_node_stops_at_once() {
    let mut cfg = service();
    let out = ask(&mut cfg, CLIENT, shut(Shutdown::Request));
    assert_eq!(errors(&out), [(7, CsError::Ok)]);
    assert!(out.leaves());
}

#[test]
fn the_client_that_asks_is_not_asked_even_if_it_tracks() {
    let mut cfg = service();
    ask(&mut cfg, CLIENT, Request::TrackStart { flags: 0 });
    assert!(ask(&mut cfg, CLIENT, shut(Shutdown::Request)).leaves());
}

#[test]
fn all_clients_that_track_are_asked_and_the_last_yes_stops_the_node() {
    let mut cfg = tracked();
    let out = ask(&mut cfg, ASKER, shut(Shutdown::Request));
    assert_eq!(
        (asked(&out), errors(&out), out.leaves()),
        (vec![(2, 0), (3, 0)], vec![], false)
    );
    assert!(!reply(&mut cfg, A, true).leaves());
    let out = reply(&mut cfg, B, true);
    assert_eq!(errors(&out), [(3, CsError::Ok), (1, CsError::Ok)]);
    assert!(out.leaves());
}

#[test]
fn one_objection_keeps_the_node_unless_answers_do_not_matter() {
    for (kind, error) in [
        (Shutdown::Request, CsError::Busy),
        (Shutdown::Regardless, CsError::Ok),
    ] {
        let mut cfg = tracked();
        let out = ask(&mut cfg, ASKER, shut(kind));
        assert_eq!(asked(&out), [(2, kind as u32), (3, kind as u32)]);
        reply(&mut cfg, A, false);
        let out = reply(&mut cfg, B, true);
        assert_eq!(errors(&out).last(), Some(&(1, error)), "{kind:?}");
        assert_eq!(out.leaves(), error == CsError::Ok);
        // The shutdown test is over, so a further answer is an error.
        assert_eq!(errors(&reply(&mut cfg, A, true)), [(2, CsError::Access)]);
    }
}

#[test]
fn going_away_and_tracking_no_more_are_a_yes() {
    let mut cfg = tracked();
    ask(&mut cfg, ASKER, shut(Shutdown::Request));
    let mut out = Outbox::default();
    cfg.disconnect(at(0), A, &mut out);
    assert!(!out.leaves());
    let out = ask(&mut cfg, B, Request::TrackStop);
    assert_eq!(errors(&out), [(3, CsError::Ok), (1, CsError::Ok)]);
    assert!(out.leaves());
}

#[test]
fn silence_is_a_no_after_the_timeout() {
    let mut cfg = tracked();
    ask(&mut cfg, ASKER, shut(Shutdown::Request));
    reply(&mut cfg, A, true);
    assert_eq!(cfg.poll_timeout(), Some(at(5_000)));
    let mut out = Outbox::default();
    cfg.decide_shutdown(at(4_999), &mut out);
    assert!(out.effects().is_empty());
    cfg.decide_shutdown(at(5_000), &mut out);
    assert_eq!(
        (errors(&out), out.leaves()),
        (vec![(1, CsError::Busy)], false)
    );
    assert_eq!(cfg.poll_timeout(), None);
}

#[test]
fn there_is_one_conversation_at_a_time_and_it_ends_with_the_asker() {
    let mut cfg = tracked();
    ask(&mut cfg, ASKER, shut(Shutdown::Request));
    assert_eq!(
        errors(&ask(&mut cfg, CLIENT, shut(Shutdown::Regardless))),
        [(7, CsError::Exist)]
    );
    let mut out = Outbox::default();
    cfg.disconnect(at(0), ASKER, &mut out);
    assert!(out.effects().is_empty() && !out.leaves());
    assert_eq!(errors(&reply(&mut cfg, A, true)), [(2, CsError::Access)]);
    let out = ask(&mut cfg, CLIENT, shut(Shutdown::Request));
    assert_eq!(asked(&out), [(2, 0), (3, 0)]);
}

#[test]
fn an_immediate_shutdown_asks_no_client() {
    let mut cfg = tracked();
    ask(&mut cfg, ASKER, shut(Shutdown::Request));
    let out = ask(&mut cfg, CLIENT, shut(Shutdown::Immediate));
    assert_eq!(
        (asked(&out), errors(&out)),
        (vec![], vec![(7, CsError::Ok)])
    );
    assert!(out.leaves());
}

#[test]
fn a_shutdown_of_no_kind_is_refused() {
    let mut cfg = service();
    let out = ask(&mut cfg, CLIENT, Request::TryShutdown { flags: 3 });
    assert_eq!(
        (errors(&out), out.leaves()),
        (vec![(7, CsError::InvalidParam)], false)
    );
}
