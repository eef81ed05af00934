//! Formats and limits. The simulator's `clients::sessions` tests the behaviour.

use protocol::{BootId, RingSeq};

use super::{
    quota::{Account, ClaimQuota},
    *,
};

fn member(node: u32) -> Member {
    Member {
        node: NodeId::new(node).expect("not zero"),
        boot: BootId(u64::MAX),
    }
}

/// A holder whose numbers take as many bytes as they can.
fn holder(node: u32, number: u64) -> OrderedClaim {
    let key = ClaimKey {
        kind: ClaimKind::Election,
        owner: "root".to_owned(),
        name: number.to_string(),
    };
    let terms = ClaimTerms {
        key,
        value: "v".to_owned(),
        pid: u32::MAX,
        timeout_ms: 60_000,
    };
    OrderedClaim {
        id: ClaimId {
            member: member(node),
            number: (1 << 55) + number,
        },
        ticket: 1 << 55,
        state: ClaimState::Held,
        token: Some(api::TOKEN_MAX),
        terms: Arc::new(terms),
    }
}

/// The report of node 1 if all other nodes are lost.
fn report_of(claims: Vec<OrderedClaim>) -> Bytes {
    let mut sessions = Sessions::new(member(1));
    sessions.absent.remove(AbsentHolder::Unknown);
    sessions.table = ClaimTable::merge(claims, 9);
    sessions.begin_sync(Instant::ZERO, &[member(1)])
}

#[test]
fn messages_of_earlier_releases_are_read() {
    let ring = RingId {
        seq: RingSeq(5),
        rep: member(1).node,
        nonce: 6,
    };
    let OrderedClaim { id, terms, .. } = holder(2, 3);
    let messages = [
        SessionMessage::Claim {
            number: 1,
            terms,
            may_queue: true,
            unix_us: 8,
        },
        SessionMessage::Release { number: 2 },
        SessionMessage::Reserve {
            ring,
            after: 3,
            floor: 4,
        },
        SessionMessage::Stored { ring, end: 7 },
        SessionMessage::Expire {
            ring,
            holder: AbsentHolder::Unknown,
        },
        SessionMessage::Expire {
            ring,
            holder: AbsentHolder::Known(id),
        },
    ];
    samples::check_bytes(
        "wire/sessions",
        &[1],
        messages.map(|it| it.encode()),
        |bytes| Some(SessionMessage::decode(bytes)?.encode().to_vec()),
    );
    let report = report_of(vec![holder(1, 1), holder(2, 2)]);
    samples::check_bytes("wire/sessions-sync", &[], [report], |bytes| {
        Some(SessionReport::decode(bytes)?.encode().to_vec())
    });
}

#[test]
fn the_largest_report_fits_one_message_and_forgets_no_holder() {
    let own = (quota::NODE_BYTES_MAX / ClaimTerms::FIXED_BYTES) as u64;
    let claims = (0..own + 20_000).map(|it| holder(if it < own { 1 } else { u32::MAX }, it));
    let bytes = report_of(claims.collect());
    assert!(
        bytes.len() + 64 < crate::MESSAGE_BYTES_MAX,
        "{}",
        bytes.len()
    );
    let report = SessionReport::decode(&bytes).expect("a report");
    assert!(report.absent.len() < 20_000 && report.unknown == RemainingWait::NotStarted);
}

#[test]
fn a_user_exhausts_only_its_own_quota_and_no_users_exhaust_that_of_root() {
    let mut quota = ClaimQuota::default();
    let mut fill = |account| {
        (0..1_000)
            .take_while(|_| quota.take(account, 1_024).is_ok())
            .count()
    };
    assert_eq!(
        [1, 2, 3, 4, 5, 6].map(|uid| fill(Account::User(uid))),
        [64, 64, 64, 64, 64, 0]
    );
    assert_eq!(fill(Account::Root), 256);
    quota.give_back(Account::User(1), 1_024);
    assert_eq!(quota.take(Account::User(6), 1_024), Ok(()));
}

#[test]
fn busy_locks_fill_neither_the_history_nor_the_allowance_of_others() {
    let mut log = HolderLog::default();
    let mut admit = |second, owner: &str, name: u64, end| {
        let now = Instant::ZERO + Duration::from_secs(second);
        let mut terms = holder(1, name).terms;
        let key = &mut Arc::make_mut(&mut terms).key;
        (key.kind, key.owner) = (ClaimKind::Lock, owner.to_owned());
        log.admit(
            now,
            member(1).node,
            &HolderChange {
                terms,
                token: 1,
                claimed: now,
                end,
            },
        )
    };
    assert_eq!(
        (0..100).filter_map(|_| admit(0, "app", 0, None)).count(),
        16
    );
    assert!(matches!(
        admit(0, "app", 1, None),
        Some(api::NodeEvent::ClaimGranted { omitted: 84, .. })
    ));
    let day = 86_400;
    let recorded = (0..=day)
        .filter_map(|second| admit(second, "app", second, None))
        .count();
    assert_eq!(17 + recorded, 64 + 144);
    assert!(admit(day, "app", 0, None).is_none());
    assert!(admit(day, "app", 0, Some(ClaimEnd::TimedOut)).is_some());
    assert!(admit(day, "root", 0, None).is_some());
}

/// Adds a claim, whose kind, owner and name follow from its number. Many numbers share a name.
fn append(sessions: &mut Sessions, number: u64) {
    let OrderedClaim { id, mut terms, .. } = holder(1, number);
    Arc::make_mut(&mut terms).key = ClaimKey {
        kind: [ClaimKind::Lock, ClaimKind::Entry][number as usize % 2],
        owner: ["app", "root", "web"][number as usize % 3].to_owned(),
        name: (number % 25).to_string(),
    };
    sessions.table.append(id, terms, 0);
}

#[test]
fn a_list_that_is_updated_with_the_changed_names_has_all_claims() {
    let mut sessions = Sessions::new(member(1));
    let mut list = ClaimList::default();
    let mut update = |sessions: &mut Sessions| {
        let changes = sessions.list_changes();
        let copied = changes.claims.len();
        let differences = list.update(changes).len();
        assert!(list.claims.iter().eq(sessions.table.iter()));
        (copied, differences)
    };
    (0..300).for_each(|number| append(&mut sessions, number));
    assert_eq!(update(&mut sessions), (300, 300));
    append(&mut sessions, 300);
    assert_eq!(update(&mut sessions), (3, 1), "only the claims of its name");
    sessions.table.grant(|| Some(1)).expect("one is due");
    assert_eq!(update(&mut sessions), (3, 2));
    for number in [7, 157, 8] {
        sessions.table.remove(holder(1, number).id);
    }
    assert_eq!(update(&mut sessions), (1, 3));
    (301..401).for_each(|number| append(&mut sessions, number));
    assert_eq!(update(&mut sessions), (398, 100), "too many names");
    sessions.table = ClaimTable::merge(vec![holder(2, 1)], 0);
    assert_eq!(update(&mut sessions), (1, 399), "a new ring");
}

#[test]
fn a_query_selects_all_claims_that_match_it() {
    let mut sessions = Sessions::new(member(1));
    (0..300).for_each(|number| append(&mut sessions, number));
    let list = sessions.list();
    for prefix in ["", "1", "24", "9", "x"] {
        for name in [None, Some("1"), Some("12"), Some("")] {
            for owner in [None, Some("root")] {
                let query = api::ClaimQuery {
                    prefix: prefix.to_owned(),
                    name: name.map(str::to_owned),
                    owner: owner.map(str::to_owned),
                    ..api::ClaimQuery::default()
                };
                let matching = list.claims.iter().filter(|it| it.matches(&query));
                assert_eq!(list.select(&query), Vec::from_iter(matching), "{query:?}");
            }
        }
    }
}
