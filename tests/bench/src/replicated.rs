//! The replicated map and the lock, beside a three-node etcd with its data on tmpfs.
//!
//! Both run in the same namespaces, one after the other. The clients are tasks of one thread,
//! spread evenly over the nodes, with one call at a time each. Those of a node share one handle, or
//! one gRPC connection to their own member. A write is a value of 256 bytes for one of the client's
//! 1,000 keys. A handover is a lock and an unlock, with etcd's lock service and a lease for each
//! client. etcd's traffic is not encrypted; the ring's is.

use std::{
    fs,
    net::TcpStream,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use bytes::Bytes;
use corosync_client::{Lock, Map};
use h2::client::SendRequest;
use lab::{Cluster, HANG, Network, NodeNumber, Process, Spec, eventually, sandbox};
use tokio::{runtime::Runtime, task::JoinSet};

#[derive(Debug, clap::Args)]
pub(crate) struct Replicated {
    /// The numbers of clients.
    #[arg(long, value_delimiter = ',', default_value = "3,48")]
    clients: Vec<usize>,
    /// The duration of each measurement.
    #[arg(long, default_value_t = 3)]
    seconds: u64,
    /// The measurements for each figure. Their median counts.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
}

/// Our figures must be this many times etcd's.
const FACTOR: f64 = 3.0;
const NODES: [NodeNumber; 3] = [1, 2, 3];

#[derive(Clone, Copy, Debug)]
enum Load {
    Writes,
    Handovers,
}

/// What the clients of one node share.
#[derive(Clone)]
enum Store {
    Ours(Map, Lock),
    Etcd(SendRequest<Bytes>),
}

pub(crate) fn run(options: &Replicated) -> bool {
    let Ok(version) = Command::new("etcd").arg("--version").output() else {
        eprintln!("bench: etcd is not on PATH; Debian has it in etcd-server");
        return false;
    };
    println!(
        "{}",
        String::from_utf8_lossy(&version.stdout)
            .lines()
            .next()
            .unwrap_or_default()
    );
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    let cases: Vec<_> = [Load::Writes, Load::Handovers]
        .iter()
        .flat_map(|load| options.clients.iter().map(|clients| (*load, *clients)))
        .collect();
    let all = |stores: [Store; 3]| -> Vec<f64> {
        let median = |case: &(Load, usize)| {
            let mut rates: Vec<_> = (0..options.rounds.max(1))
                .map(|_| runtime.block_on(measure(&stores, *case, options.seconds)))
                .collect();
            rates.sort_by(f64::total_cmp);
            rates[rates.len() / 2]
        };
        cases.iter().map(median).collect()
    };

    let mut cluster = Cluster::start(Spec::with_quorum());
    let open = || {
        Store::Ours(
            Map::open("bench").expect("a valid name"),
            Lock::open("bench").expect("a valid name"),
        )
    };
    let ours = all(NODES.map(|node| cluster.network().node(node).enter(open)));
    for node in NODES {
        cluster.node_mut(node).kill();
    }

    let data = sandbox::root().join("etcd");
    fs::create_dir_all(&data).expect("make a directory");
    sandbox::run(
        Command::new("mount")
            .args(["-t", "tmpfs", "tmpfs"])
            .arg(&data),
    );
    let _members = NODES.map(|node| start_etcd(&cluster, node, &data));
    let theirs = all(NODES.map(|node| connect(&cluster, node, &runtime)));

    println!(
        "\n| per second | clients | this project | etcd | factor |\n|---|---:|---:|---:|---:|"
    );
    for (((load, clients), ours), theirs) in cases.iter().zip(&ours).zip(&theirs) {
        let name = if matches!(load, Load::Writes) {
            "map writes"
        } else {
            "lock handovers"
        };
        println!(
            "| {name} | {clients} | {ours:.0} | {theirs:.0} | {:.1} |",
            ours / theirs
        );
    }
    ours.iter()
        .zip(theirs)
        .all(|(ours, theirs)| *ours >= FACTOR * theirs)
}

/// Calls a second, after each client has made one.
async fn measure(stores: &[Store], (load, clients): (Load, usize), seconds: u64) -> f64 {
    let stores: Vec<_> = stores.iter().cycle().take(clients).cloned().collect();
    for (client, store) in stores.iter().enumerate() {
        store.prepare(client).await;
        store.call(load, client, 0).await;
    }
    let (start, mut tasks) = (Instant::now(), JoinSet::new());
    for (client, store) in stores.into_iter().enumerate() {
        tasks.spawn(async move {
            let mut count = 0;
            while start.elapsed() < Duration::from_secs(seconds) {
                store.call(load, client, count).await;
                count += 1;
            }
            count
        });
    }
    f64::from(tasks.join_all().await.iter().sum::<u32>()) / start.elapsed().as_secs_f64()
}

impl Store {
    async fn prepare(&self, client: usize) {
        if let Self::Etcd(sender) = self {
            // It fails if an earlier measurement has made the lease.
            grpc(
                sender,
                "etcdserverpb.Lease/LeaseGrant",
                [number(1, 3600), number(2, client + 1)].concat(),
            )
            .await;
        }
    }

    async fn call(&self, load: Load, client: usize, count: u32) {
        let (key, value) = (
            format!("{client}/{}", count % 1000),
            [count.to_le_bytes()[0]; 256],
        );
        match (self, load) {
            (Self::Ours(map, _), Load::Writes) => map.put(key, value).await.expect("a write"),
            (Self::Ours(_, lock), Load::Handovers) => drop(lock.lock().await.expect("the lock")),
            (Self::Etcd(sender), Load::Writes) => {
                let put = [text(1, key.as_bytes()), text(2, &value)].concat();
                grpc(sender, "etcdserverpb.KV/Put", put)
                    .await
                    .expect("a write");
            }
            (Self::Etcd(sender), Load::Handovers) => {
                let lock = [text(1, b"bench"), number(2, client + 1)].concat();
                let reply = grpc(sender, "v3lockpb.Lock/Lock", lock)
                    .await
                    .expect("the lock");
                // The reply ends with the key.
                let key = format!("bench/{:x}", client + 1);
                assert!(reply.ends_with(key.as_bytes()), "{reply:?}");
                grpc(sender, "v3lockpb.Lock/Unlock", text(1, key.as_bytes()))
                    .await
                    .expect("an unlock");
            }
        }
    }
}

fn start_etcd(cluster: &Cluster, node: NodeNumber, data: &Path) -> Process {
    let url = |node, port| format!("http://{}:{port}", Network::address(node));
    let members = NODES
        .map(|node| format!("n{node}={}", url(node, 2380)))
        .join(",");
    let mut command = cluster.command(node, "etcd");
    command
        .args([
            "--name",
            &format!("n{node}"),
            "--initial-cluster",
            &members,
            "--data-dir",
        ])
        .arg(data.join(format!("n{node}")));
    command.args([
        "--listen-peer-urls",
        &url(node, 2380),
        "--initial-advertise-peer-urls",
        &url(node, 2380),
    ]);
    command.args([
        "--listen-client-urls",
        &url(node, 2379),
        "--advertise-client-urls",
        &url(node, 2379),
    ]);
    Process::start(&mut command, &data.join(format!("n{node}.log")))
}

/// etcd answers only when it has a leader.
fn connect(cluster: &Cluster, node: NodeNumber, runtime: &Runtime) -> Store {
    let connect = || {
        eventually(HANG, || {
            TcpStream::connect((Network::address(node), 2379)).ok()
        })
    };
    let stream = cluster
        .network()
        .node(node)
        .enter(connect)
        .expect("etcd listens");
    stream
        .set_nodelay(true)
        .and(stream.set_nonblocking(true))
        .expect("set socket options");
    runtime.block_on(async {
        let stream = tokio::net::TcpStream::from_std(stream).expect("a socket");
        let (sender, connection) = h2::client::handshake(stream).await.expect("HTTP/2");
        tokio::spawn(connection);
        Store::Etcd(sender)
    })
}

/// One call. `None`: it has failed, so there is no message in the response.
async fn grpc(sender: &SendRequest<Bytes>, method: &str, message: Vec<u8>) -> Option<Vec<u8>> {
    let request = http::Request::post(format!("http://etcd/{method}"))
        .header("content-type", "application/grpc");
    let request = request.header("te", "trailers").body(()).ok()?;
    let (response, mut stream) = sender
        .clone()
        .ready()
        .await
        .ok()?
        .send_request(request, false)
        .ok()?;
    let length = u32::try_from(message.len()).ok()?.to_be_bytes();
    stream
        .send_data([&[0][..], &length, &message].concat().into(), true)
        .ok()?;
    let (mut body, mut reply) = (response.await.ok()?.into_body(), Vec::new());
    while let Some(data) = body.data().await {
        let data = data.ok()?;
        body.flow_control().release_capacity(data.len()).ok()?;
        reply.extend_from_slice(&data);
    }
    (!reply.is_empty()).then_some(reply)
}

/// A field of Protocol Buffers. Its varints are those of postcard.
fn number(field: u8, value: usize) -> Vec<u8> {
    postcard::to_stdvec(&(field << 3, value)).expect("numbers")
}

fn text(field: u8, bytes: &[u8]) -> Vec<u8> {
    postcard::to_stdvec(&((field << 3) | 2, bytes)).expect("bytes")
}
