//! The API and the metrics of whole nodes, and the files that use them.

use std::{
    collections::BTreeSet,
    fs,
    io::{Read, Write},
    os::{
        linux::net::SocketAddrExt,
        unix::net::{SocketAddr, UnixStream},
    },
    path::Path,
    task::Waker,
    thread,
};

use api::{DeviceLoss, NodeEvent, StoredFiles};
use corosync_client::admin::{Check, Client, EventKind};
use ipc::message::ServerStats;
use protocol::{BootId, Instant, RingSeq, ring::Boot};
use services::{
    Executive,
    executive::{Done, Effect, NodeInput, SocketStats},
};

use super::{exposition::Format, *};
use crate::{
    exit::Exit,
    observe::{Observer, tests::configure},
    state_dir::StateDir,
};

/// The first of some nodes, with the API but without a network. If there is one, it has a ring and
/// quorum.
pub(super) struct Daemon {
    pub(super) admin: Admin,
    observer: Observer,
    node: Executive,
    config: Config,
    /// Checks that hang.
    checks: Vec<Call>,
    _directory: tempfile::TempDir,
}

impl Daemon {
    pub(super) fn new(name: &str, nodes: u32) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut config = configure(directory.path(), nodes);
        config.ipc.instance = Some(format!(
            "{name}-{}-{:?}",
            std::process::id(),
            thread::current().id()
        ));
        let tasks = Tasks::new().expect("a runtime");
        let mut observer = Observer::start(&config, BootId(7)).expect("a thread");
        let admin = Admin::start(tasks, &config, observer.begin()).expect("a thread");
        let boot = Boot {
            id: BootId(7),
            seed: 7,
            entropy: Default::default,
            ring_seq: RingSeq::default(),
        };
        let mut node = Executive::new(crate::executive_settings::of(&config), boot, Instant::ZERO);
        while let Some(effect) = node.poll_effect() {
            match effect {
                Effect::StoreRingSeq(seq) => {
                    node.handle(Instant::ZERO, NodeInput::Done(Done::RingSeqStored(seq)));
                }
                Effect::StoreVotes { record, .. } => {
                    node.handle(Instant::ZERO, NodeInput::Done(Done::VotesStored(record)));
                }
                Effect::Event(position, event) => observer.note(position, &event),
                _ => {}
            }
        }
        Self {
            admin,
            observer,
            node,
            config,
            checks: Vec::new(),
            _directory: directory,
        }
    }

    fn state(&self) -> (NodeState, EventCounts) {
        let mut state = self.node.inspect().state(Instant::ZERO);
        let sockets = SocketStats {
            links: [(Default::default(), true)].into(),
            unsent: Vec::new(),
        };
        let host = Host::new(
            StateDir::new(
                &self.config.system.state_dir,
                self.config.cluster.local.node,
            ),
            false,
        );
        host.describe(&mut state, &self.config, &sockets, ServerStats::default());
        state.host.clients.push(api::LocalClient::default());
        self.observer.describe(&mut state);
        (state, self.observer.counts())
    }

    /// Plays the loop while a client runs. The client gets the name of the instance.
    fn serve<T: Send>(&mut self, client: impl FnOnce(Option<&str>) -> T + Send) -> T {
        let instance = self.config.ipc.instance.clone();
        thread::scope(|scope| {
            let client = scope.spawn(|| client(instance.as_deref()));
            while !client.is_finished() {
                match self
                    .admin
                    .poll_call(&mut Context::from_waker(Waker::noop()))
                {
                    Poll::Ready(Call::State(reply)) => drop(reply.send(self.state())),
                    Poll::Ready(Call::Ask(_, reply)) => drop(reply.send(Answers::default())),
                    Poll::Ready(call) => self.checks.push(call),
                    Poll::Pending => thread::sleep(Duration::from_millis(1)),
                }
            }
            client.join().expect("no panic")
        })
    }

    /// The whole response to a request with this first line, and perhaps headers.
    fn http(&mut self, request: &str) -> String {
        self.serve(|instance| {
            let address =
                SocketAddr::from_abstract_name(api::socket_name(instance)).expect("a short name");
            let (mut stream, mut response) = (
                UnixStream::connect_addr(&address).expect("it listens"),
                String::new(),
            );
            stream
                .write_all(format!("{request}\r\n\r\n").as_bytes())
                .expect("sent");
            stream.read_to_string(&mut response).expect("a response");
            response
        })
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        // The thread writes into the directory until then.
        self.observer.end(Exit::Done);
    }
}

fn metrics(nodes: u32) -> String {
    metrics_after(nodes, &[])
}

fn metrics_after(nodes: u32, events: &[NodeEvent]) -> String {
    let mut daemon = Daemon::new(&format!("metrics{nodes}"), nodes);
    events
        .iter()
        .for_each(|event| daemon.observer.note_own(event));
    let (state, counts) = daemon.state();
    metrics::of(&state, &counts).encode()[Format::Prometheus as usize].clone()
}

#[test]
fn requests_are_http() {
    let mut daemon = Daemon::new("http", 1);
    for (request, status, part) in [
        (
            "GET /metrics?x=1 HTTP/1.1",
            200,
            "content-type: text/plain; version=0.0.4",
        ),
        (
            "GET /metrics HTTP/1.1\r\nAccept: application/openmetrics-text",
            200,
            "\n# EOF\n",
        ),
        (
            "GET /health HTTP/1.1",
            200,
            r#"{"is_healthy":true,"reason":"quorate"}"#,
        ),
        (
            "GET /v1/node HTTP/1.0",
            200,
            r#""view":{"is_quorate":true,"#,
        ),
        (
            "GET /v1/history?since_ms=soon HTTP/1.1",
            400,
            r#"{"kind":"bad_request","#,
        ),
        ("DELETE /v1/node HTTP/1.1", 404, r#"{"kind":"not_found","#),
    ] {
        let response = daemon.http(request);
        let is_right = response[9..].starts_with(&status.to_string()) && response.contains(part);
        assert!(
            is_right && response.contains("\r\ncontent-length: "),
            "{request}: {response}"
        );
    }
    let head = daemon.http("HEAD /health HTTP/1.1");
    assert!(
        head.contains(" 200 OK")
            && head.contains("content-length: 39")
            && head.ends_with("\r\n\r\n"),
        "{head}"
    );
}

#[test]
fn a_node_without_quorum_is_not_healthy() {
    let response = Daemon::new("health", 3).http("GET /health HTTP/1.1");
    assert!(
        response.contains(" 503 ") && response.contains("no quorum: the nodes are forming a ring"),
        "{response}"
    );
}

#[test]
fn the_scraper_chooses_the_format() {
    let prometheus = "application/openmetrics-text;version=1.0.0,application/openmetrics-text;version=0.0.1;q=0.75,\
                      text/plain;version=0.0.4;q=0.5,*/*;q=0.1";
    assert_eq!(Format::accepted(Some(prometheus)), Format::OpenMetrics);
    for header in [
        None,
        Some("*/*"),
        Some("application/openmetrics-text; q=0.2, text/plain"),
        Some("application/openmetrics-text;q=0"),
    ] {
        assert_eq!(Format::accepted(header), Format::Prometheus, "{header:?}");
    }
}

#[test]
fn a_query_has_the_history_and_does_not_wait_for_checks_that_hang() {
    let mut daemon = Daemon::new("query", 1);
    // The history thread is older than the server's, and must be able to wake it. A slow disk may
    // take several attempts.
    let local = loop {
        let members = daemon
            .serve(|instance| Client::new(instance, Duration::from_secs(60)).members(Some(0)));
        let local = members.expect("an answer").local;
        if !local.events_omitted {
            break local;
        }
    };
    assert_eq!(local.host.late, [Check::Disk, Check::Files]);
    assert_eq!(
        local
            .events
            .first()
            .map(|event| (event.kind(), event.node, event.run)),
        Some((EventKind::Started, 1, 7))
    );
}

#[test]
fn other_users_than_root_cannot_keep_the_loop_busy() {
    let daemon = Daemon::new("pace", 1);
    let (routes, tasks, began) = (
        daemon.admin.routes.clone(),
        daemon.admin.tasks.clone(),
        std::time::Instant::now(),
    );
    let ask = |_| {
        let (routes, caller) = (
            routes.clone(),
            Caller {
                process: ClientProcess::ROOT,
                right: Right::Read,
            },
        );
        let (request, ()) = hyper::Request::get("/any")
            .body(())
            .expect("a request")
            .into_parts();
        tasks.spawn(async move {
            routes
                .route(caller, &request, Bytes::new())
                .await
                .expect_err("no such path")
        })
    };
    // The first thousand are the user's burst.
    let asked: Vec<_> = (0..1_050).map(ask).collect();
    for task in asked {
        tasks.block_on(task).expect("no panic");
    }
    assert!(
        began.elapsed() >= Duration::from_millis(500),
        "{:?}",
        began.elapsed()
    );
}

#[test]
fn the_queries_of_other_users_than_root_are_spaced() {
    let mut daemon = Daemon::new("rest", 1);
    let (queries, tasks) = (
        daemon.admin.routes.members.clone(),
        daemon.admin.tasks.clone(),
    );
    let began = std::time::Instant::now();
    daemon.serve(|_| {
        (0..2).for_each(|_| drop(tasks.block_on(queries.clone().ask(Right::Read, true, None))));
    });
    // Each waits half a second for the checks, and the rest between them is at its maximum.
    assert!(
        began.elapsed() >= Duration::from_secs(4),
        "{:?}",
        began.elapsed()
    );
}

/// All words of a text that begin as a metric does.
fn names(text: &str) -> BTreeSet<&str> {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    words.filter(|word| word.starts_with("corosync_")).collect()
}

#[test]
fn there_are_at_least_forty_families_and_each_has_a_help_text() {
    let text = metrics(3);
    let families = |mark: &str| text.lines().filter(|line| line.starts_with(mark)).count();
    assert!(families("# TYPE ") >= 40, "{text}");
    assert_eq!(families("# TYPE "), families("# HELP "));
    assert!(
        text.contains("\ncorosync_link_up{node=\"2\",link=\"0\"} 0\n"),
        "{text}"
    );
}

#[test]
fn a_node_alone_has_its_ring_and_its_quorum_among_the_metrics() {
    let text = metrics(1);
    for line in [
        "corosync_ring_members 1",
        "corosync_quorate 1",
        "corosync_events_total{kind=\"ring\"} 1",
    ] {
        assert!(text.lines().any(|other| other == line), "{line}: {text}");
    }
}

#[test]
fn each_fault_moves_a_metric_that_names_its_cause_and_its_node() {
    let link = 0;
    let source = "192.0.2.9:5405".parse().expect("an address");
    let faults = [
        (
            NodeEvent::PeerDown {
                peer: 3,
                cause: api::PeerLoss::Silent,
                waited: std::time::Duration::ZERO,
            },
            ["peer_down", "3", "silent"],
        ),
        (
            NodeEvent::PeerDown {
                peer: 3,
                cause: api::PeerLoss::OneWay,
                waited: std::time::Duration::ZERO,
            },
            ["peer_down", "3", "one_way"],
        ),
        (
            NodeEvent::AddressTaken { peer: 2 },
            ["address_taken", "2", "address_taken"],
        ),
        (
            NodeEvent::PathMtu {
                peer: 2,
                link,
                mtu: 1_400,
                before: 1_500,
            },
            ["path_mtu", "2", "path_mtu"],
        ),
        (
            NodeEvent::Losses {
                peer: 2,
                link,
                loss: api::LostPercent { from: 30, to: 0 },
            },
            ["losses", "2", "losses"],
        ),
        (
            NodeEvent::Paused {
                late: Duration::from_secs(1),
            },
            ["paused", "1", "paused"],
        ),
        (
            NodeEvent::Slow { percent: 40 },
            ["slow", "1", "slow_machine"],
        ),
        (
            NodeEvent::DuplicateNode { target: 3, source },
            ["duplicate_node", "3", "duplicate_node"],
        ),
        (
            NodeEvent::DeviceLost {
                cause: DeviceLoss::Silent,
            },
            ["device_lost", "1", "silent"],
        ),
        (
            NodeEvent::ClockSet { by_ms: -5_000 },
            ["clock_set", "1", "clock"],
        ),
        (
            NodeEvent::NoSocket {
                link,
                address: source,
                cause: api::SocketFault::PortTaken,
                reason: "why".to_owned(),
                has_other_links: true,
            },
            ["no_socket", "1", "port_taken"],
        ),
        (
            NodeEvent::DiskFailed {
                files: StoredFiles::State,
                directory: "/state".into(),
                error: "full".to_owned(),
            },
            ["disk_failed", "1", "disk"],
        ),
        (NodeEvent::Copied, ["copied", "1", "copied"]),
    ];
    let events: Vec<NodeEvent> = faults.iter().map(|(event, _)| event.clone()).collect();
    let text = metrics_after(3, &events);
    for (_, [kind, node, cause]) in faults {
        let name = "corosync_last_event_timestamp_seconds";
        let line = format!("{name}{{kind=\"{kind}\",node=\"{node}\",cause=\"{cause}\"}} 1");
        assert!(text.contains(&line), "{line}: {text}");
    }
}

#[test]
fn dashboard_and_alert_rules_use_only_metrics_that_exist() {
    let (alone, three) = (metrics(1), metrics(3));
    // The lines with samples, because the names of families lack some endings.
    let samples = alone
        .lines()
        .chain(three.lines())
        .filter(|line| !line.starts_with('#'));
    let there: BTreeSet<&str> = samples.flat_map(names).collect();
    for file in ["grafana/corosync.json", "alerts/corosync.yml"] {
        let path = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../packaging")
            .join(file);
        let text = fs::read_to_string(path).expect("text");
        // Only clusters with a quorum device have these.
        let missing: Vec<_> = names(&text)
            .difference(&there)
            .filter(|name| {
                ![
                    "corosync_quorum_device_votes",
                    "corosync_arbiter_up",
                    "corosync_arbiter_record_fault",
                    "corosync_arbiter_node_current",
                ]
                .contains(*name)
            })
            .copied()
            .collect();
        assert!(
            missing.is_empty() && !names(&text).is_empty(),
            "{file} uses {missing:?}"
        );
    }
}
