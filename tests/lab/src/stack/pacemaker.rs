//! Debian's unmodified pacemaker on the nodes of a cluster, with one `ocf:pacemaker:Dummy`
//! resource.
//!
//! The test starts pacemaker itself, because a sandbox has no systemd. It reads the cluster's state
//! from `crm_mon` on each node, because nodes may disagree, and from the state file of the resource
//! agent.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    os::unix::fs::chown,
    process::Command,
    time::{Duration, SystemTime},
};

use rustix::process::Signal;

use crate::{Cluster, Ended, NodeNumber, Process, eventually, sandbox::run};

/// Pacemaker on some nodes of a cluster. Drop it before the cluster.
#[derive(Debug, Default)]
pub struct Pacemaker {
    daemons: BTreeMap<NodeNumber, Process>,
}

/// The cluster's state as pacemaker on one node reports it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct View {
    /// The designated coordinator.
    pub dc: Option<NodeNumber>,
    /// Whether the coordinator's partition has quorum.
    pub quorate: bool,
    /// Nodes that are online, and neither pending nor unclean.
    pub online: BTreeSet<NodeNumber>,
    /// The nodes on which the resource runs.
    pub running_on: BTreeSet<NodeNumber>,
    /// Whether an action on the resource is pending, failed or blocked.
    pub unsettled: bool,
}

impl Pacemaker {
    /// Starts pacemaker on all nodes. Each node needs private files; see
    /// [`Spec::hosts`](crate::Spec::hosts).
    #[must_use]
    pub fn start(cluster: &Cluster) -> Self {
        Self::start_with(cluster, CIB)
    }

    /// The same with another CIB.
    #[must_use]
    pub fn start_with(cluster: &Cluster, cib: &str) -> Self {
        let mut pacemaker = Self::default();
        for number in 1..=cluster.spec().nodes {
            install_cib(cluster, number, cib);
            pacemaker.start_node(cluster, number);
        }
        pacemaker
    }

    /// Starts pacemaker on a node.
    pub fn start_node(&mut self, cluster: &Cluster, number: NodeNumber) {
        let directory = cluster.node(number).directory();
        let mut command = cluster.command(number, "/usr/sbin/pacemakerd");
        command.env("PCMK_logfile", directory.join("pacemaker.log"));
        // Some messages go to standard error and not to the log file.
        let daemon = Process::start(&mut command, &directory.join("pacemakerd.stderr"));
        assert!(
            self.daemons.insert(number, daemon).is_none(),
            "pacemaker runs on node {number} already"
        );
    }

    /// Stops pacemaker on a node, resources first, and waits until it has exited.
    ///
    /// # Panics
    /// If it does not exit with status 0.
    pub fn stop_node(&mut self, number: NodeNumber) {
        let mut daemon = self
            .daemons
            .remove(&number)
            .expect("pacemaker runs on the node");
        daemon.signal(Signal::TERM);
        assert_eq!(
            daemon.wait(PATIENCE),
            Some(Ended::Exit(0)),
            "pacemaker stops on node {number}"
        );
    }

    /// Waits until pacemaker on a node has exited without a request.
    pub fn wait_end(&mut self, number: NodeNumber) -> Option<Ended> {
        let ended = self
            .daemons
            .get_mut(&number)
            .expect("pacemaker runs on the node")
            .wait(PATIENCE);
        self.daemons.remove(&number);
        ended
    }

    /// Whether pacemaker runs on a node.
    pub fn is_running(&mut self, number: NodeNumber) -> bool {
        self.daemons
            .get_mut(&number)
            .is_some_and(Process::is_running)
    }
}

impl View {
    /// The state that a node reports; `None` if `crm_mon` fails.
    #[must_use]
    pub fn of(cluster: &Cluster, number: NodeNumber) -> Option<Self> {
        let output = cluster.run_on(number, "/usr/sbin/crm_mon", ["-1", "--output-as=xml"]);
        output
            .status
            .success()
            .then(|| Self::parse(&String::from_utf8_lossy(&output.stdout)))
    }

    /// Waits until a node reports a state that `accept` accepts.
    ///
    /// # Panics
    /// If that takes too long.
    pub fn wait(
        cluster: &Cluster,
        number: NodeNumber,
        what: &str,
        mut accept: impl FnMut(&Self) -> bool,
    ) -> Self {
        let mut last = None;
        let found = eventually(PATIENCE, || {
            last = Self::of(cluster, number);
            last.clone().filter(&mut accept)
        });
        found.unwrap_or_else(|| panic!("pacemaker on node {number}: no {what}; state {last:#?}"))
    }

    /// Waits until exactly these nodes agree that they are a quorate cluster in which the resource
    /// runs once. Returns the node on which it runs.
    pub fn wait_settled(cluster: &Cluster, nodes: &[NodeNumber]) -> NodeNumber {
        let mut last = Err(String::new());
        eventually(PATIENCE, || {
            last = Self::settled(cluster, nodes);
            last.is_ok().then_some(())
        });
        last.unwrap_or_else(|lack| panic!("nodes {nodes:?} do not form a cluster: {lack}"))
    }

    /// The same without waiting.
    ///
    /// # Errors
    /// What is still missing.
    pub fn settled(cluster: &Cluster, nodes: &[NodeNumber]) -> Result<NodeNumber, String> {
        let expected: BTreeSet<_> = nodes.iter().copied().collect();
        let is_ready = |view: &Self| {
            let is_settled = view.quorate && !view.unsettled && view.running_on.len() == 1;
            is_settled
                && view.online == expected
                && view.dc.is_some_and(|dc| expected.contains(&dc))
        };
        let mut agreed = None;
        for &number in nodes {
            match Self::of(cluster, number) {
                Some(view) if is_ready(&view) && *agreed.get_or_insert(view.clone()) == view => {}
                view => return Err(format!("node {number} has {view:?}, the others {agreed:?}")),
            }
        }
        // Compare the report of `crm_mon` with the resource's state file.
        let really = &running_on(cluster) & &expected;
        let node = really.first().filter(|_| {
            agreed
                .as_ref()
                .is_some_and(|view| view.running_on == really)
        });
        node.copied()
            .ok_or_else(|| format!("they have {agreed:?}, but the resource runs on {really:?}"))
    }

    fn parse(xml: &str) -> Self {
        let mut view = Self {
            dc: None,
            quorate: false,
            online: BTreeSet::new(),
            running_on: BTreeSet::new(),
            unsettled: false,
        };
        let mut section = "";
        for line in xml.lines().map(str::trim) {
            let is = |name, value| attribute(line, name) == Some(value);
            let node = || attribute(line, "id").and_then(|id| id.parse().ok());
            match line {
                "<nodes>" => section = "nodes",
                "</nodes>" | "</resource>" => section = "",
                _ if line.starts_with("<current_dc ") && is("present", "true") => {
                    view.dc = node();
                    view.quorate = is("with_quorum", "true");
                }
                _ if line.starts_with("<resource ") => {
                    section = "resource";
                    let is_normal = is("failed", "false") && is("blocked", "false");
                    view.unsettled |= !is_normal || attribute(line, "pending").is_some();
                }
                _ if line.starts_with("<node ") && section == "nodes" => {
                    let is_member = is("pending", "false") && is("unclean", "false");
                    if is("online", "true") && is_member {
                        view.online.extend(node());
                    }
                }
                _ if line.starts_with("<node ") && section == "resource" => {
                    view.running_on.extend(node());
                }
                _ => {}
            }
        }
        view
    }
}

/// The time at which the resource was started on a node, from the agent's state file. `None` if it
/// does not run there.
#[must_use]
pub fn started_at(cluster: &Cluster, number: NodeNumber) -> Option<SystemTime> {
    let state = cluster.host(number).file(STATE_FILE)?;
    fs::metadata(state)
        .and_then(|metadata| metadata.modified())
        .ok()
}

/// The nodes on which the resource runs, from the agent's state files.
#[must_use]
pub fn running_on(cluster: &Cluster) -> BTreeSet<NodeNumber> {
    (1..=cluster.spec().nodes)
        .filter(|&number| started_at(cluster, number).is_some())
        .collect()
}

/// Installs the initial configuration: no fencing; resources stop without quorum and do not move
/// while there is quorum.
fn install_cib(cluster: &Cluster, number: NodeNumber, cib: &str) {
    let path = cluster.node(number).directory().join("cib.xml");
    fs::write(&path, cib).expect("write a file");
    let mut command = cluster.command(number, "install");
    command
        .args(["-o", "hacluster", "-g", "haclient", "-m", "600"])
        .arg(&path);
    run(command
        .arg("/var/lib/pacemaker/cib/cib.xml")
        .stdout(std::process::Stdio::piped()));
    // Pacemaker's daemons that do not run as root write to the log, too.
    let (user, group) = hacluster();
    chown(cluster.node(number).directory(), Some(user), Some(group))
        .expect("change a directory's owner");
}

/// The user id and group id of pacemaker's daemons.
fn hacluster() -> (u32, u32) {
    let id = |option| {
        run(Command::new("id").args([option, "hacluster"]))
            .trim()
            .parse()
            .expect("a number")
    };
    (id("-u"), id("-g"))
}

fn attribute<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    let start = line.find(&format!(" {name}=\""))? + name.len() + 3;
    line[start..].split('"').next()
}

/// The timeout of all waits. Pacemaker's own timers take tens of seconds.
const PATIENCE: Duration = Duration::from_secs(180);

const STATE_FILE: &str = "/run/Dummy-dummy.state";

const CIB: &str = r#"<cib crm_feature_set="3.16.1" validate-with="pacemaker-3.9" epoch="1" num_updates="0" admin_epoch="0">
  <configuration>
    <crm_config>
      <cluster_property_set id="options">
        <nvpair id="options-stonith" name="stonith-enabled" value="false"/>
        <nvpair id="options-quorum" name="no-quorum-policy" value="stop"/>
        <nvpair id="options-deadtime" name="dc-deadtime" value="5s"/>
      </cluster_property_set>
    </crm_config>
    <nodes/>
    <resources>
      <primitive id="dummy" class="ocf" provider="pacemaker" type="Dummy">
        <operations><op id="dummy-monitor" name="monitor" interval="10s"/></operations>
      </primitive>
    </resources>
    <constraints/>
    <rsc_defaults>
      <meta_attributes id="defaults">
        <nvpair id="defaults-stickiness" name="resource-stickiness" value="100"/>
      </meta_attributes>
    </rsc_defaults>
  </configuration>
  <status/>
</cib>
"#;
