//! What a Proxmox cluster consists of, and how its machines are installed.

use std::{env, fmt::Write as _, fs, path::PathBuf, process::Command, time::Duration};

use crate::{Flavour, LinkNumber, Network, NodeNumber, containers::Containers, sandbox::run};

/// What the machines need. A test declares it with
/// [`Need::Machines`](crate::sandbox::Need::Machines).
pub const PACKAGES: &[&str] = &[
    "corosync-qdevice",
    "corosync-qnetd",
    "openssh-client",
    "openssh-server",
    "python3-fusepy",
];

/// What a cluster consists of.
#[derive(Clone, Copy, Debug)]
pub struct Setup {
    /// The daemon that is selected at first. Both packages are installed.
    pub flavour: Flavour,
    /// The number of members. They get their file and key directly, which is faster than pvecm.
    pub nodes: NodeNumber,
    /// The number of further Proxmox machines, which are in no cluster.
    pub spares: NodeNumber,
    /// The number of networks between the machines.
    pub links: LinkNumber,
    /// Whether each member runs a guest under HA, so that its watchdog is armed.
    pub has_guests: bool,
    /// Whether the state of the daemon and of pmxcfs is on a disk that
    /// [can hang](Containers::set_disk_hung). The host needs loop devices for that.
    pub has_state_disks: bool,
    /// Further lines for the section `totem`. By default they set the `token_coefficient` of
    /// recent Proxmox versions, 125. Older clusters have corosync's 650.
    pub totem: &'static [&'static str],
    /// Further lines for the section `interface` of link 0.
    pub interface: &'static [&'static str],
    /// Further lines for the section `system`.
    pub system: &'static [&'static str],
    /// How long each node's writer waits between two writes.
    pub write_interval: Duration,
    /// Whether the writers also compete for locks.
    pub takes_locks: bool,
}

impl Setup {
    /// This number of members without HA, on the daemon [under test](Flavour::under_test).
    #[must_use]
    pub fn new(nodes: NodeNumber) -> Self {
        Self {
            flavour: Flavour::under_test(),
            nodes,
            spares: 0,
            links: 1,
            has_guests: false,
            has_state_disks: false,
            totem: &["token_coefficient: 125"],
            interface: &[],
            system: &[],
            // Each node stores each write, so the load grows with the square of their number.
            write_interval: Duration::from_millis(if nodes > 8 { 1000 } else { 200 }),
            takes_locks: false,
        }
    }

    /// Boots and installs the machines. pmxcfs and the daemon do not run yet.
    pub(super) fn boot(self) -> Containers {
        let mut machines = self.create_machines();
        let all = machines.numbers();
        machines.power_on(&all);
        let interval = self.write_interval.as_secs_f64();
        machines.run_on(
            &all,
            &format!(
                "sh -eu /shared/bed/install.sh {interval} {}",
                self.takes_locks
            ),
        );
        if self.flavour == Flavour::Ours {
            machines.run_on(&all, "corosync-select corosync-rs");
        }
        // A pmxcfs without a database imports the node's file.
        fs::write(
            machines.shared().join("corosync.conf"),
            self.corosync_conf(),
        )
        .expect("write a file");
        machines.run_on(
            &all[..usize::from(self.nodes)],
            "cp /shared/corosync.conf /shared/authkey /etc/corosync/",
        );
        machines
    }

    fn create_machines(self) -> Containers {
        let real = env::var_os("PROXMOX_DIR").map(PathBuf::from);
        let list = real.as_ref().map_or_else(String::new, |directory| {
            fs::read_to_string(directory.join("packages")).expect("read $PROXMOX_DIR/packages")
        });
        let mut packages = PACKAGES.to_vec();
        packages.extend(list.split_whitespace());
        packages.sort_unstable();
        packages.dedup();

        let mut machines = Containers::create(self.nodes + self.spares, self.links, &packages);
        machines.bind("/dev/fuse", "/dev/fuse");
        // The file that `pvecm create` writes has no `sched_rr: no`.
        machines.deny_real_time();
        machines.network().fix_neighbours();
        if self.has_state_disks {
            machines.add_state_disks(&["/var/lib/corosync", "/var/lib/pve-cluster"]);
        }
        let shared = machines.shared();
        run(Command::new("sh")
            .args(["-euc", CREATE_KEYS])
            .current_dir(&shared));
        run(Command::new("cp")
            .args(["-r", SCRIPTS])
            .arg(shared.join("bed")));
        if let Some(directory) = real {
            run(Command::new("cp")
                .arg("-a")
                .arg(directory.join("root"))
                .arg(&shared));
        }
        machines
    }

    /// The same file for both daemons, with the keys that pvecm writes.
    fn corosync_conf(self) -> String {
        let mut nodes = String::new();
        for number in 1..=self.nodes {
            let _ = writeln!(
                nodes,
                "  node {{\n    name: node{number}\n    nodeid: {number}\n    quorum_votes: 1"
            );
            for link in 0..self.links {
                let address = Network::address_on(link, number);
                let _ = writeln!(nodes, "    ring{link}_addr: {address}");
            }
            nodes += "  }\n";
        }
        let interface = [self.interface, &["linknumber: 0"]].concat().join("\n    ");
        let mut further = String::new();
        for link in 1..self.links {
            let _ = writeln!(further, "  interface {{\n    linknumber: {link}\n  }}");
        }
        let system = [
            &["allow_knet_handle_fallback: yes", "sched_rr: no"],
            self.system,
        ]
        .concat()
        .join("\n  ");
        let totem = [self.totem, &["version: 2"]].concat().join("\n  ");
        format!(
            "\
logging {{
  debug: off
  to_syslog: yes
}}

nodelist {{
{nodes}}}

quorum {{
  provider: corosync_votequorum
}}

system {{
  {system}
}}

totem {{
  cluster_name: lab
  config_version: 1
  interface {{
    {interface}
  }}
{further}  ip_version: ipv4-6
  link_mode: passive
  secauth: on
  {totem}
}}
"
        )
    }
}

/// The machines have a copy of this directory as `/shared/bed`.
const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/proxmox");

/// Proxmox uses only RSA keys. They are slow to generate, so all machines have the same.
const CREATE_KEYS: &str = "
    head -c 256 /dev/urandom >authkey
    chmod 400 authkey
    for key in id_rsa ssh_host_rsa_key; do ssh-keygen -q -t rsa -b 2048 -N '' -f $key; done
";
