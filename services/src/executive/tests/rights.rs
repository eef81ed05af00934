//! What clients of users without all rights may request.

use bytes::Bytes;
use ipc::message::cmap::Key;
use ipc::message::{Incoming, cpg::ZeroCopy};

use super::*;

const CLIENT: ClientId = ClientId(90);
/// A user for each right.
const USERS: [(Right, u32); 3] = [
    (Right::Read, 1001),
    (Right::Use, 1002),
    (Right::Manage, 1003),
];
const PACEMAKER_GID: u32 = 190;

/// Entries of cmap that give users these rights.
fn entries(users: &[(Right, u32)]) -> Vec<(Key, Value)> {
    let key = |uid| Key::new(format!("uidgid.config.uid.{uid}")).unwrap();
    users
        .iter()
        .map(|(right, uid)| (key(uid), Value::from(right.name())))
        .collect()
}

/// A node with votes, whose configuration gives [`USERS`] their rights.
fn node() -> Single {
    let mut settings = voting(1, 1, Duration::from_secs(1));
    settings.accounts.pacemaker_gid = Some(PACEMAKER_GID);
    let mut single = Single::new(settings);
    single.with(|node, now| {
        node.handle(
            now,
            NodeInput::Configure(ConfigureReason::Start, entries(&USERS)),
        );
    });
    single.run_for(Duration::from_secs(1));
    single.take();
    single
}

impl Single {
    fn connect_as(&mut self, client: ClientId, service: Service, uid: u32, gid: u32) {
        let program = ClientProcess {
            pid: 4711,
            uid,
            gid,
        };
        self.with(|node, now| {
            node.handle(
                now,
                NodeInput::Client(client, ClientChange::Joined(service, program)),
            );
        });
        self.take();
    }

    fn request(&mut self, client: ClientId, request: Request) -> Vec<Effect> {
        self.with(|node, now| node.handle(now, NodeInput::Request(client, request)));
        self.take()
    }
}

/// The request with this id; zeros are valid in all its fields. `None`: the service has no such
/// request.
fn request(service: Service, id: i32) -> Option<Request> {
    let mut bytes = vec![0; 1024];
    bytes[..4].copy_from_slice(&id.to_ne_bytes());
    bytes[8..12].copy_from_slice(&1024_i32.to_ne_bytes());
    match Incoming::decode(service, bytes.into()) {
        Ok(Incoming::Request(Request::Unknown)) => None,
        Ok(Incoming::Request(request)) => Some(request),
        // The server reads the message from the client's buffer.
        Ok(Incoming::ZeroCopy(ZeroCopy::Execute { .. })) => {
            Some(Request::Cpg(cpg::Request::ZeroCopyExecute {
                guarantee: 2,
                message: Bytes::new(),
            }))
        }
        // The server handles these itself.
        Ok(Incoming::ZeroCopy(_)) => None,
        Err(error) => panic!("{service} {id}: {error}"),
    }
}

/// Sends a request as this user and group to a new node. Returns whether it was refused; then
/// nothing else may happen.
fn is_refused(service: Service, request: &Request, uid: u32, gid: u32) -> bool {
    let mut single = node();
    single.connect_as(CLIENT, service, uid, gid);
    let effects = single.request(CLIENT, request.clone());
    let refused = effects
        .iter()
        .any(|effect| matches!(effect, Effect::Denied(_)));
    if refused {
        let refusal = Reply::Refused(CsError::Access);
        let expected = if request.has_reply() {
            vec![&refusal]
        } else {
            vec![]
        };
        assert_eq!(replies(&effects), expected);
        assert_eq!(
            effects.len(),
            1 + expected.len(),
            "{request:?}: {effects:?}"
        );
    }
    refused
}

#[test]
fn every_request_of_every_service_needs_its_right() {
    for service in Service::ALL {
        for id in 0..=i32::from(u16::MAX) {
            let Some(request) = request(service, id) else {
                continue;
            };
            let needs = match (service, id) {
                (Service::Cfg, 0 | 5 | 6 | 9 | 11) => Right::Read,
                (Service::Cfg, 1..=4 | 7 | 8 | 10) => Right::Manage,
                (Service::Cmap, 2 | 4..=9) => Right::Read,
                (Service::Cmap, 0 | 1 | 3) => Right::Manage,
                (Service::Cpg, 1 | 3..=8 | 1000) => Right::Read,
                (Service::Cpg, 0 | 2 | 11 | 12) => Right::Use,
                (Service::Evs, 1 | 4) => Right::Read,
                (Service::Evs, 0 | 2 | 3 | 5..=7) => Right::Use,
                (Service::Quorum, 0..=4) => Right::Read,
                (Service::Votequorum, 0 | 3 | 4) => Right::Read,
                (Service::Votequorum, 1 | 2 | 5..=9) => Right::Manage,
                _ => panic!("{request:?} is new: which right does it need?"),
            };
            for (right, uid) in USERS {
                let refused = is_refused(service, &request, uid, 1000);
                assert_eq!(
                    refused,
                    right < needs,
                    "{request:?} with the right to {}",
                    right.name()
                );
            }
            assert!(
                !is_refused(service, &request, 0, 1000),
                "root may send {request:?}"
            );
        }
    }
}

#[test]
fn the_groups_that_make_the_daemon_act_need_the_right_to_manage() {
    for (name, needs) in [
        ("sbd:cluster\0", Right::Manage),
        ("dlm:controld\0", Right::Manage),
        ("dlm:ls:home", Right::Manage),
        ("pve_dcdb_v1\0", Right::Manage),
        ("pve_kvstore_v1\0", Right::Manage),
        ("crmd\0", Right::Use),
        ("pvesh", Right::Use),
    ] {
        let request = Request::Cpg(cpg::Request::Join {
            group: cpg::GroupName::new(name.as_bytes()),
            pid: 10,
            flags: 0,
        });
        for (right, uid) in USERS {
            let refused = is_refused(Service::Cpg, &request, uid, 1000);
            assert_eq!(refused, right < needs, "{name:?} with {right:?}");
        }
    }
}

#[test]
fn every_command_needs_its_right() {
    for (command, needs) in [
        (Command::Reload, Right::Manage),
        (Command::RotateKey { force: false }, Right::Manage),
        (Command::Restart { node: 1 }, Right::Manage),
        (Command::Admit { node: 1 }, Right::Manage),
        (Command::ForceQuorum { permanent: true }, Right::Manage),
        (Command::UndoForce, Right::Manage),
        (
            Command::ReplaceConfig {
                text: String::new(),
                force: false,
            },
            Right::Own,
        ),
        (Command::Invite(api::Invitation::default()), Right::Own),
        (
            Command::Revoke {
                name: String::new(),
            },
            Right::Own,
        ),
    ] {
        // The last user has no right at all, as after a reload that has overtaken its request.
        for (right, uid) in USERS
            .into_iter()
            .chain([(Right::Own, 0), (Right::Read, 1234)])
        {
            let (mut single, process) = (
                node(),
                ClientProcess {
                    pid: 4711,
                    uid,
                    gid: 1000,
                },
            );
            single.with(|node, now| {
                node.handle(
                    now,
                    NodeInput::Command(CommandId(1), process, command.clone()),
                );
            });
            let effects = single.take();
            let is_refused = matches!(
                &effects[..],
                [
                    Effect::Denied(_),
                    Effect::Outcome(
                        CommandId(1),
                        Err(Error {
                            kind: ErrorKind::Forbidden,
                            ..
                        })
                    )
                ]
            );
            assert_eq!(
                is_refused,
                right < needs,
                "{command:?} of user {uid}: {effects:?}"
            );
        }
    }
}

#[test]
fn a_setting_is_the_configured_value_or_else_the_one_in_effect() {
    let mut single = node();
    let entry = |key: &str, value: u32| (Key::new(key.to_owned()).unwrap(), Value::from(value));
    let entries = vec![
        entry("totem.token", 1000),
        entry("runtime.config.totem.token", 1650),
        entry("runtime.config.totem.join", 50),
    ];
    single
        .with(|node, now| node.handle(now, NodeInput::Configure(ConfigureReason::Reload, entries)));
    let values =
        ["totem.token", "totem.join", "totem.hold"].map(|key| single.executive.setting(key));
    assert_eq!(
        values,
        [Some("1000".to_owned()), Some("50".to_owned()), None]
    );
}

#[test]
fn only_root_writes_keys_that_run_commands_or_grant_access() {
    for (name, is_local) in [
        ("quorum.device.heuristics.exec_x", true),
        ("quorum.device.heuristics.mode", true),
        ("quorum.device.net.host", true),
        ("logging.logger_subsys.QDEVICE.logfile", true),
        ("uidgid.uid.7", true),
        ("uidgid.gid.7", true),
        ("logging.debug", false),
        ("my.key", false),
    ] {
        let key = || name.into();
        for request in [
            ipc::message::cmap::Request::Set {
                key: key(),
                value: Ok(Value::U8(1)),
            },
            ipc::message::cmap::Request::Delete { key: key() },
            ipc::message::cmap::Request::AdjustInt {
                key: key(),
                step: 1,
            },
        ] {
            let request = Request::Cmap(request);
            assert_eq!(
                is_refused(Service::Cmap, &request, 1003, 0),
                is_local,
                "{request:?}"
            );
            assert!(!is_refused(Service::Cmap, &request, 0, 0), "{request:?}");
        }
    }
}

#[test]
fn pacemakers_daemons_get_what_they_need_without_a_section_for_them() {
    // All that pacemaker 2 and 3 call in the daemons that run as hacluster: pacemaker-based, -attrd
    // and -controld. pacemakerd and pacemaker-fenced run as root; only pacemakerd uses cfg, and
    // writes to cmap.
    let calls: [(Service, &[i32]); 3] = [
        // cpg_join, cpg_leave, cpg_mcast_joined, cpg_local_get, cpg_finalize
        (Service::Cpg, &[0, 1, 2, 4, 8]),
        // quorum_initialize, quorum_getquorate, quorum_trackstart
        (Service::Quorum, &[0, 1, 3, 4]),
        // cmap_get, cmap_iter_init, cmap_iter_next, cmap_iter_finalize
        (Service::Cmap, &[2, 4, 5, 6]),
    ];
    for (service, ids) in calls {
        for &id in ids {
            let request = request(service, id).expect("the service has it");
            assert!(
                !is_refused(service, &request, 189, PACEMAKER_GID),
                "{request:?}"
            );
            // pacemakerd leaves its daemons in this group if it cannot write to cmap.
            assert!(!is_refused(service, &request, 189, 0), "{request:?}");
        }
    }
}

#[test]
fn pacemakers_group_stays_admitted_whatever_changes() {
    let mut single = node();
    let admits = |effects: Vec<Effect>| {
        let rules = effects.into_iter().filter_map(|effect| match effect {
            Effect::Authorise(access) => Some(access),
            _ => None,
        });
        rules
            .map(|access| access.gids.get(&PACEMAKER_GID).copied())
            .collect::<Vec<_>>()
    };
    single.connect_as(CLIENT, Service::Cpg, 189, PACEMAKER_GID);
    single
        .with(|node, now| node.handle(now, NodeInput::Configure(ConfigureReason::Reload, vec![])));
    assert_eq!(admits(single.take()), [Some(Right::Use)]);
    // The name service does not answer during this reload.
    let settings = settings(1, 1);
    assert_eq!(settings.accounts.pacemaker_gid, None);
    single.with(|node, now| {
        node.reconfigure(now, &settings);
        node.handle(
            now,
            NodeInput::Configure(ConfigureReason::Reload, entries(&USERS)),
        );
    });
    let effects = single.take();
    assert!(
        !effects
            .iter()
            .any(|effect| matches!(effect, Effect::Disconnect { .. })),
        "{effects:?}"
    );
    assert_eq!(admits(effects), [Some(Right::Use)]);
}

#[test]
fn a_right_that_is_taken_away_ends_the_connection_and_a_new_one_counts_at_once() {
    let mut single = node();
    let (reader, member) = (ClientId(91), ClientId(92));
    single.connect_as(reader, Service::Cmap, 1001, 1000);
    single.connect_as(member, Service::Cpg, 1002, 1000);
    single.request(member, Request::Cpg(join()));
    assert_eq!(single.executive.services.cpg.processes_local(), 1);

    let entries = entries(&[(Right::Manage, 1001), (Right::Read, 1002)]);
    single
        .with(|node, now| node.handle(now, NodeInput::Configure(ConfigureReason::Reload, entries)));
    let ended = |effect: &Effect| match effect {
        Effect::Disconnect { client, cause } => Some((*client, *cause)),
        _ => None,
    };
    let ended: Vec<_> = single.take().iter().filter_map(ended).collect();
    assert_eq!(ended, [(member, DisconnectCause::RightsReduced)]);
    assert_eq!(
        single.executive.services.cpg.processes_local(),
        0,
        "it has left its group"
    );
    assert_eq!(
        single.request(member, Request::Cpg(join())).len(),
        0,
        "nothing more comes from it"
    );

    let set = request(Service::Cmap, 1).expect("the service has it");
    let effects = single.request(reader, set);
    assert!(
        !effects
            .iter()
            .any(|effect| matches!(effect, Effect::Denied(_))),
        "{effects:?}"
    );
}

#[test]
fn refusals_are_reported_once_a_second_with_their_number() {
    let mut single = node();
    single.connect_as(CLIENT, Service::Cfg, 1002, 1000);
    let mut denials = Vec::new();
    for _ in 0..3 {
        for _ in 0..10 {
            let reload = Request::Cfg(cfg::Request::ReloadConfig);
            denials.extend(
                single
                    .request(CLIENT, reload)
                    .into_iter()
                    .filter_map(|effect| match effect {
                        Effect::Denied(denial) => Some(denial),
                        _ => None,
                    }),
            );
        }
        single.run_for(Duration::from_secs(1));
    }
    let program = ClientProcess {
        pid: 4711,
        uid: 1002,
        gid: 1000,
    };
    let (has, needs) = (Right::Use, Right::Manage);
    let first = Denial {
        client: Some(CLIENT),
        process: program,
        call: "corosync_cfg_reload_config",
        has,
        needs,
        suppressed: 0,
    };
    assert_eq!(
        denials,
        [
            first,
            Denial {
                suppressed: 9,
                ..first
            }
        ]
    );
}
