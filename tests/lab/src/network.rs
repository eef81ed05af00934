//! The nodes' networks: bridges in a namespace of their own, one namespace for each node, and
//! faults between them. Each bridge is one link of the cluster.
//!
//! Faults are nftables rules on the bridges, where every frame between two nodes passes once for
//! each receiver. For delays, a [`Relay`] is inserted between a node and the bridge, or replaces
//! the bridge. Rates are limited with `tc tbf`. In tests, the nodes' interfaces have receive
//! offload.

pub(crate) mod attack;
pub(crate) mod nat;
mod relay;
pub(crate) mod slow_names;

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::Write as _,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    os::fd::{AsFd as _, AsRawFd as _, OwnedFd},
    process::{Command, Stdio},
    sync::{Mutex, OnceLock},
    thread,
    time::Duration,
};

use rustix::thread::{LinkNameSpaceType, UnshareFlags, move_into_link_name_space, unshare_unsafe};

use self::relay::Relay;
use crate::{NodeNumber, PORT, runner, sandbox::run};

/// A network namespace. It ends with this value and its last process.
#[derive(Debug)]
pub struct Namespace(OwnedFd);

impl Namespace {
    /// Creates a namespace with its loopback interface up.
    #[must_use]
    pub fn new() -> Self {
        let namespace = thread::spawn(|| {
            // SAFETY: a network namespace does not touch the file descriptor table, the one thing
            // that threads of a process rely on sharing; and this thread ends here.
            unsafe { unshare_unsafe(UnshareFlags::NEWNET) }.expect("make a network namespace");
            Self(
                File::open("/proc/thread-self/ns/net")
                    .expect("open the new namespace")
                    .into(),
            )
        });
        let namespace = namespace
            .join()
            .expect("the thread that makes a namespace ends well");
        namespace.enter(|| run(Command::new("ip").args(["link", "set", "lo", "up"])));
        namespace
    }

    /// Runs `inside` on a new thread in the namespace. Its processes and sockets belong to the
    /// namespace.
    ///
    /// # Panics
    /// If `inside` panics.
    pub fn enter<T: Send>(&self, inside: impl FnOnce() -> T + Send) -> T {
        thread::scope(|scope| {
            let entered = scope.spawn(|| {
                move_into_link_name_space(self.0.as_fd(), Some(LinkNameSpaceType::Network))
                    .expect("enter a network namespace");
                inside()
            });
            entered
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    /// A path to the namespace for `ip`.
    pub(crate) fn path(&self) -> String {
        format!("/proc/{}/fd/{}", std::process::id(), self.0.as_raw_fd())
    }
}

impl Default for Namespace {
    fn default() -> Self {
        Self::new()
    }
}

/// The number of a link, from 0.
pub type LinkNumber = u8;

/// One bridge for each link, and the nodes connected to them.
#[derive(Debug)]
pub struct Network {
    switch: Namespace,
    nodes: Vec<Namespace>,
    links: LinkNumber,
    faults: Mutex<Faults>,
    slow: Mutex<Option<(NodeNumber, Relay)>>,
    /// One for each link, once they have replaced the bridges.
    relays: OnceLock<Vec<Relay>>,
}

/// What a node has sent.
#[derive(Clone, Copy, Debug)]
pub struct SentPackets {
    /// UDP datagrams over IPv4. A batch of equal datagrams counts once, unless batches are split.
    pub datagrams: u64,
    /// Bytes of all packets on all links, with their headers.
    pub bytes: u64,
}

#[derive(Debug, Default)]
struct Faults {
    /// The node whose frames reach the bridge of link 0 through the relay.
    delayed: Option<NodeNumber>,
    /// Frames from the first node to the second are dropped.
    cuts: Vec<(NodeNumber, NodeNumber)>,
    /// Links, and the percentage of their frames that are dropped.
    lossy_links: Vec<(LinkNumber, u8)>,
    loss_percent: u8,
    /// Nodes, and the percentage of frames from and to each that are dropped.
    lossy: Vec<(NodeNumber, u8)>,
    /// Like `lossy`, only for the frames to that node.
    lossy_receiver: Option<(NodeNumber, u8)>,
    /// A node, and the largest IP packet in bytes that it can send. Larger ones are dropped.
    narrow: Option<(NodeNumber, u32)>,
}

impl Network {
    /// Creates a bridge with nodes 1 to `count`.
    #[must_use]
    pub fn new(count: NodeNumber) -> Self {
        Self::with_links(count, 1)
    }

    /// Creates this number of bridges, each with nodes 1 to `count`.
    #[must_use]
    pub fn with_links(count: NodeNumber, links: LinkNumber) -> Self {
        let switch = Namespace::new();
        switch.enter(|| {
            for link in 0..links {
                let outsider = Self::address_on(link, OUTSIDER);
                ip(&format!(
                    "link add br{link} type bridge\nlink set br{link} up\naddr add {outsider}/24 dev br{link}\n"
                ));
            }
        });
        let nodes = (1..=count)
            .map(|number| plug(&switch, number, links))
            .collect();
        Self {
            switch,
            nodes,
            links,
            faults: Mutex::default(),
            slow: Mutex::default(),
            relays: OnceLock::new(),
        }
    }

    /// The IP address of a node on link 0.
    #[must_use]
    pub fn address(number: NodeNumber) -> Ipv4Addr {
        Self::address_on(0, number)
    }

    /// The IP address of a node on a link.
    #[must_use]
    pub fn address_on(link: LinkNumber, number: NodeNumber) -> Ipv4Addr {
        Ipv4Addr::new(10, 77, link, number)
    }

    /// The number of links.
    #[must_use]
    pub fn links(&self) -> LinkNumber {
        self.links
    }

    /// The network namespace of a node.
    #[must_use]
    pub fn node(&self, number: NodeNumber) -> &Namespace {
        &self.nodes[usize::from(number) - 1]
    }

    /// A namespace at the same bridge that belongs to no node; [`Network::outsider`] is its
    /// address.
    #[must_use]
    pub fn outside(&self) -> &Namespace {
        &self.switch
    }

    /// The address of [`Network::outside`].
    #[must_use]
    pub fn outsider() -> Ipv4Addr {
        Self::address(OUTSIDER)
    }

    /// What a node has sent so far, by the counters of its kernel.
    ///
    /// # Panics
    /// If the kernel's tables have an unknown form.
    #[must_use]
    pub fn sent(&self, number: NodeNumber) -> SentPackets {
        let [protocols, interfaces] = self.node(number).enter(|| {
            ["snmp", "dev"].map(|name| {
                let file = format!("/proc/thread-self/net/{name}");
                fs::read_to_string(&file).unwrap_or_else(|error| panic!("{file}: {error}"))
            })
        });
        let count = |text: &str, column: usize| -> u64 {
            let field = text.split_whitespace().nth(column);
            field.and_then(|field| field.parse().ok()).expect("a count")
        };
        let mut udp = protocols
            .lines()
            .filter_map(|line| line.strip_prefix("Udp: "));
        let (names, counts) = (udp.next().expect("a heading"), udp.next().expect("counts"));
        let column = names
            .split_whitespace()
            .position(|name| name == "OutDatagrams")
            .expect("a column");
        let cables = interfaces
            .lines()
            .filter_map(|line| line.trim_start().strip_prefix("eth")?.split_once(':'));
        SentPackets {
            datagrams: count(counts, column),
            bytes: cables
                .map(|(_, counts)| count(counts, SENT_BYTES_COLUMN))
                .sum(),
        }
    }

    /// Drops all frames from `from` to `to`. The other direction works.
    pub fn cut_one_way(&self, from: &[NodeNumber], to: &[NodeNumber]) {
        self.change(|faults| {
            for &from in from {
                faults.cuts.extend(to.iter().map(|&to| (from, to)));
            }
        });
    }

    /// Drops all frames between the two sides.
    pub fn cut(&self, one: &[NodeNumber], other: &[NodeNumber]) {
        self.split(&[one, other]);
    }

    /// Ends the cuts among these nodes.
    pub fn reconnect(&self, nodes: &[NodeNumber]) {
        self.change(|faults| {
            faults
                .cuts
                .retain(|(from, to)| !nodes.contains(from) || !nodes.contains(to));
        });
    }

    /// Drops all frames between these parts. It is one change, or a busy host would let the nodes
    /// see another fault first.
    pub fn split(&self, parts: &[&[NodeNumber]]) {
        self.change(|faults| {
            for (index, part) in parts.iter().enumerate() {
                for other in parts[..index].concat() {
                    let both_ways = |&one| [(one, other), (other, one)];
                    faults.cuts.extend(part.iter().flat_map(both_ways));
                }
            }
        });
    }

    /// Drops each frame with this probability from now on.
    pub fn lose(&self, percent: u8) {
        self.change(|faults| faults.loss_percent = percent);
    }

    /// Drops each frame from and to a node with this probability from now on.
    pub fn lose_of(&self, number: NodeNumber, percent: u8) {
        self.change(|faults| faults.lossy = vec![(number, percent)]);
    }

    /// Drops each frame to a node on link 0 with this probability from now on. What it sends arrives.
    pub fn lose_to(&self, number: NodeNumber, percent: u8) {
        self.change(|faults| faults.lossy_receiver = Some((number, percent)));
    }

    /// Drops each frame on a link with this probability from now on; with 100, the link is cut.
    pub fn lose_on(&self, link: LinkNumber, percent: u8) {
        self.change(|faults| faults.lossy_links.push((link, percent)));
    }

    /// Takes a node's interface on a link down or up. [`heal`](Self::heal) does not take it up.
    pub fn set_interface(&self, link: LinkNumber, number: NodeNumber, up: bool) {
        let state = if up { "up" } else { "down" };
        self.node(number)
            .enter(|| ip(&format!("link set eth{link} {state}\n")));
    }

    /// Plugs a node's cable on link 0 in or pulls it, so that its interface has a carrier or not.
    pub fn set_cable(&self, number: NodeNumber, is_plugged: bool) {
        let state = if is_plugged { "up" } else { "down" };
        self.switch
            .enter(|| ip(&format!("link set {} {state}\n", port(0, number))));
    }

    /// Gives a node another address on a link, in a /24 or /64 network.
    pub fn add_address(&self, link: LinkNumber, number: NodeNumber, address: IpAddr) {
        let suffix = if address.is_ipv4() { "24" } else { "64 nodad" };
        self.node(number)
            .enter(|| ip(&format!("addr add {address}/{suffix} dev eth{link}\n")));
    }

    /// The IPv6 address for a node on a link. The node has it only after
    /// [`add_address`](Self::add_address).
    #[must_use]
    pub fn ipv6_address_on(link: LinkNumber, number: NodeNumber) -> Ipv6Addr {
        Ipv6Addr::new(0xfd77, link.into(), 0, 0, 0, 0, 0, number.into())
    }

    /// Lets a node's network card stop transmitting, for good. It keeps its carrier and receives,
    /// and its queue holds 1000 packets, which stay charged to their sockets.
    ///
    /// Its neighbours stay resolved, which is the worst case: the kernel would soon drop the packets
    /// for one that it cannot resolve.
    pub fn hang_card(&self, link: LinkNumber, number: NodeNumber) {
        self.node(number).enter(|| {
            let known =
                run(Command::new("ip").args(["neigh", "show", "dev", &format!("eth{link}")]));
            let keep = |line: &str| {
                let (address, rest) = line.split_once(" lladdr ")?;
                let mac = rest.split(' ').next()?;
                Some(format!(
                    "neigh replace {address} lladdr {mac} dev eth{link}\n"
                ))
            };
            ip(&known.lines().filter_map(keep).collect::<String>());
        });
        let qdiscs = format!(
            "qdisc replace dev eth{link} root handle 1: tbf rate 8bit burst 256 limit 1\n\
             qdisc replace dev eth{link} parent 1:1 pfifo limit 1000\n"
        );
        self.node(number)
            .enter(|| feed(Command::new("tc").args(["-batch", "-"]), &qdiscs));
    }

    /// The number of packets in the queue of a card that [hangs](Self::hang_card).
    ///
    /// # Panics
    /// If the output of `tc` has an unknown form.
    #[must_use]
    pub fn queued(&self, link: LinkNumber, number: NodeNumber) -> u64 {
        let arguments = format!("-json -statistics qdisc show dev eth{link} root");
        let text = self
            .node(number)
            .enter(|| run(Command::new("tc").args(arguments.split(' '))));
        let qdiscs: serde_json::Value = serde_json::from_str(&text).expect("JSON");
        qdiscs[0]["qlen"].as_u64().expect("a count")
    }

    /// Makes a node's own firewall reject the cluster's packets in both directions, or ends that.
    /// [`heal`](Self::heal) does not end it.
    pub fn set_rejecting(&self, number: NodeNumber, is_rejecting: bool) {
        let mut rules = String::from("table inet firewall {}\nflush table inet firewall\n");
        for hook in ["input", "output"].into_iter().filter(|_| is_rejecting) {
            rules.push_str(&format!(
                "add chain inet firewall {hook} {{ type filter hook {hook} priority 0; }}\n\
                 add rule inet firewall {hook} udp dport {PORT} reject\n"
            ));
        }
        self.node(number)
            .enter(|| feed(Command::new("nft").args(["-f", "-"]), &rules));
    }

    /// Delays each frame from and to a node on link 0 from now on. Only one node can be delayed at
    /// a time; further calls change nothing.
    pub fn delay(&self, number: NodeNumber, delay: Duration) {
        let mut slow = self.slow.lock().expect("no thread panics with this lock");
        slow.get_or_insert_with(|| {
            self.change(|faults| faults.delayed = Some(number));
            self.switch.enter(|| {
                ip(&format!(
                    "link add slow0 type veth peer name slow1\nlink set slow0 up\nlink set slow1 up\n\
                     link set n{number} nomaster\nlink set slow1 master br0\n"
                ));
                (number, Relay::start(&[port(0, number), "slow0".to_owned()], delay, 0))
            })
        });
    }

    /// Delays each frame between any two nodes for good, by replacing the bridges. Of the faults,
    /// only the present rate of [`lose`](Self::lose) still applies. Further calls change nothing.
    pub fn delay_all(&self, delay: Duration) {
        let loss_percent = self
            .faults
            .lock()
            .expect("no thread panics with this lock")
            .loss_percent;
        let replace = |link| {
            let ports: Vec<_> = (1..)
                .zip(&self.nodes)
                .map(|(number, _)| port(link, number))
                .collect();
            ip(&ports
                .iter()
                .map(|port| format!("link set {port} nomaster\n"))
                .collect::<String>());
            Relay::start(&ports, delay, loss_percent)
        };
        self.relays.get_or_init(|| {
            (0..self.links)
                .map(|link| self.switch.enter(|| replace(link)))
                .collect()
        });
    }

    /// Limits the rate at which each link's switch sends to this node, for good. Frames wait in a
    /// queue of this size.
    pub fn limit_port(&self, number: NodeNumber, mbit_per_s: f64, queue_bytes: u32) {
        for link in 0..self.links {
            self.switch
                .enter(|| limit(&port(link, number), mbit_per_s, queue_bytes));
        }
    }

    /// Like [`limit_port`](Self::limit_port), for what the node sends.
    pub fn limit_interface(&self, number: NodeNumber, mbit_per_s: f64, queue_bytes: u32) {
        for link in 0..self.links {
            self.node(number)
                .enter(|| limit(&format!("eth{link}"), mbit_per_s, queue_bytes));
        }
    }

    /// Drops IP packets of this node that are larger than `bytes`. See [`Self::split_batches`].
    pub fn lose_large(&self, from: NodeNumber, bytes: u32) {
        self.change(|faults| faults.narrow = Some((from, bytes)));
    }

    /// Sets the MTU of a node's interface on link 0 and of its port at the bridge.
    pub fn set_mtu(&self, number: NodeNumber, bytes: u32) {
        self.node(number)
            .enter(|| ip(&format!("link set eth0 mtu {bytes}\n")));
        self.set_port_mtu(number, bytes);
    }

    /// Sets the MTU of a node's port on link 0 only. Larger packets from and to the node are
    /// dropped without an ICMP message.
    pub fn set_port_mtu(&self, number: NodeNumber, bytes: u32) {
        self.switch
            .enter(|| ip(&format!("link set n{number} mtu {bytes}\n")));
    }

    /// Replaces all one-way cuts, and the percentages of loss of all nodes and links. It takes one
    /// step, so that no frame passes a cut that remains.
    pub(crate) fn replace_faults(
        &self,
        cuts: Vec<(NodeNumber, NodeNumber)>,
        lossy: Vec<(NodeNumber, u8)>,
        lossy_links: Vec<(LinkNumber, u8)>,
    ) {
        self.change(|faults| {
            faults.cuts = cuts;
            faults.lossy = lossy;
            faults.lossy_links = lossy_links;
        });
    }

    /// Ends all faults.
    pub fn heal(&self) {
        self.change(|faults| *faults = Faults::default());
        if let Some((number, relay)) = self
            .slow
            .lock()
            .expect("no thread panics with this lock")
            .take()
        {
            drop(relay);
            self.switch
                .enter(|| ip(&format!("link del slow0\nlink set n{number} master br0\n")));
        }
    }

    /// Makes every interface send single packets, as a wire carries them. Otherwise one dropped
    /// frame could be a batch of up to 64 kB.
    pub fn split_batches(&self) {
        for (number, node) in (1..).zip(&self.nodes) {
            for link in 0..self.links {
                node.enter(|| ip(&format!("link set eth{link} gso_max_segs 1\n")));
                let port = port(link, number);
                self.switch
                    .enter(|| ip(&format!("link set {port} gso_max_segs 1\n")));
            }
        }
    }

    /// Gives all nodes static ARP entries on link 0. The kernel has one table for all namespaces, which
    /// by default is full with 32 nodes.
    pub fn fix_neighbours(&self) {
        let mac = |number: NodeNumber| format!("02:00:00:00:00:{number:02x}");
        for (number, node) in (1..).zip(&self.nodes) {
            let mut script = format!("link set eth0 address {}\n", mac(number));
            for other in (1..)
                .take(self.nodes.len())
                .filter(|other| *other != number)
            {
                let address = Self::address_on(0, other);
                script += &format!("neigh replace {address} lladdr {} dev eth0\n", mac(other));
            }
            node.enter(|| ip(&script));
        }
    }

    fn change(&self, change: impl FnOnce(&mut Faults)) {
        let mut faults = self.faults.lock().expect("no thread panics with this lock");
        change(&mut faults);
        let rules = faults.rules(self.links);
        self.switch
            .enter(|| feed(Command::new("nft").args(["-f", "-"]), &rules));
    }
}

/// The condition that this share of the packets meets. nft accepts no comparison that is always
/// true.
fn share(percent: u8) -> String {
    if percent >= 100 {
        String::new()
    } else {
        format!("numgen random mod 100 < {percent}")
    }
}

impl Faults {
    fn rules(&self, links: LinkNumber) -> String {
        let mut rules = String::from(
            "table bridge faults {}\ndelete table bridge faults\ntable bridge faults {\n chain forward {\n  \
             type filter hook forward priority 0;\n",
        );
        let port = |link, number| {
            if link == 0 && self.delayed == Some(number) {
                "slow1".to_owned()
            } else {
                port(link, number)
            }
        };
        // One rule for each pair would slow down a large cluster.
        let mut pairs = BTreeSet::new();
        for &(from, to) in &self.cuts {
            for link in 0..links {
                pairs.insert(format!("\"{}\" . \"{}\"", port(link, from), port(link, to)));
            }
        }
        if !pairs.is_empty() {
            let pairs = Vec::from_iter(pairs).join(", ");
            rules.push_str(&format!("  iifname . oifname {{ {pairs} }} drop\n"));
        }
        for &(link, percent) in &self.lossy_links {
            let prefix = port_prefix(link);
            rules.push_str(&format!(
                "  iifname \"{prefix}*\" {} drop\n",
                share(percent)
            ));
        }
        if self.loss_percent > 0 {
            rules.push_str(&format!("  {} drop\n", share(self.loss_percent)));
        }
        for &(number, percent) in &self.lossy {
            for link in 0..links {
                let port = port(link, number);
                for side in ["iifname", "oifname"] {
                    rules.push_str(&format!("  {side} \"{port}\" {} drop\n", share(percent)));
                }
            }
        }
        if let Some((number, percent)) = self.lossy_receiver {
            let port = port(0, number);
            rules.push_str(&format!("  oifname \"{port}\" {} drop\n", share(percent)));
        }
        if let Some((from, bytes)) = self.narrow {
            for link in 0..links {
                let port = port(link, from);
                rules.push_str(&format!(
                    "  iifname \"{port}\" meta length > {bytes} drop\n"
                ));
            }
        }
        rules.push_str(" }\n}\n");
        rules
    }
}

/// Connects a new node to the bridges.
fn plug(switch: &Namespace, number: NodeNumber, links: LinkNumber) -> Namespace {
    let (node, switch_path) = (Namespace::new(), switch.path());
    let (mut inside, mut outside) = (String::new(), String::new());
    for link in 0..links {
        let (port, address) = (port(link, number), Network::address_on(link, number));
        inside.push_str(&format!(
            "link add eth{link} type veth peer name {port} netns {switch_path}\naddr add {address}/24 dev eth{link}\n\
             link set eth{link} up\n"
        ));
        outside.push_str(&format!("link set {port} master br{link} up\n"));
    }
    node.enter(|| ip(&inside));
    switch.enter(|| ip(&outside));
    // Benchmarks measure latencies that are shorter than the wait for further packets.
    if runner::is_test() {
        for link in 0..links {
            enable_receive_offload(switch, &port(link, number), &node, &format!("eth{link}"));
        }
    }
    node
}

/// Lets a node's interface merge the datagrams of one sender (GRO), as network cards do and a plain
/// veth does not.
fn enable_receive_offload(switch: &Namespace, port: &str, node: &Namespace, interface: &str) {
    // A veth bypasses GRO as long as its peer offloads TCP segmentation.
    switch.enter(|| run(Command::new("ethtool").args(["--features", port, "tso", "off"])));
    // Only sysfs has the timeout, and it shows the interfaces of the namespace that has mounted it.
    let script = format!(
        "mount -t sysfs sysfs /sys\n\
         echo {GRO_FLUSH_NS} >/sys/class/net/{interface}/gro_flush_timeout\n\
         ethtool --features {interface} gro on\n"
    );
    node.enter(|| run(Command::new("unshare").args(["--mount", "sh", "-ec", &script])));
}

/// The interface at a bridge to which a node is connected.
fn port(link: LinkNumber, number: NodeNumber) -> String {
    format!("{}{number}", port_prefix(link))
}

/// All ports of a link begin with this text, and those of other links do not.
fn port_prefix(link: LinkNumber) -> String {
    if link == 0 {
        "n".to_owned()
    } else {
        format!("link{link}n")
    }
}

fn limit(interface: &str, mbit_per_s: f64, queue_bytes: u32) {
    // The bucket holds two packets, and what the interface sends in 200 µs, so that a late timer
    // does not lower the rate.
    let (bits, bucket) = (mbit_per_s * 1e6, 3100.0 + mbit_per_s * 25.0);
    let qdisc = format!(
        "qdisc replace dev {interface} root tbf rate {bits:.0}bit burst {bucket:.0} limit {queue_bytes}\n"
    );
    feed(Command::new("tc").args(["-batch", "-"]), &qdisc);
}

fn ip(batch: &str) {
    feed(Command::new("ip").args(["-batch", "-"]), batch);
}

/// Runs a command with `input` on its standard input. The command must succeed.
fn feed(command: &mut Command, input: &str) {
    let mut child = command
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap_or_else(|error| panic!("{command:?}: {error}"));
    child
        .stdin
        .take()
        .expect("stdin is a pipe")
        .write_all(input.as_bytes())
        .expect("write to a command");
    let output = child.wait_with_output().expect("wait for a command");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {errors}\n{input}");
}

/// How long an interface waits for a datagram to merge. It stands for a network card's interrupt
/// moderation.
const GRO_FLUSH_NS: u32 = 100_000;
/// The column of `/proc/net/dev` with the sent bytes, after the name of the interface.
const SENT_BYTES_COLUMN: usize = 8;
/// The last byte of the address that belongs to no node.
const OUTSIDER: NodeNumber = 254;
