//! All advice that changes something.
//!
//! Wrong advice can stop a cluster, so a message may propose a change only with a [`Remedy`]. For
//! each kind, a test causes the fault, follows the printed text on real daemons, and checks the
//! result. `tests/lab/suite/remedies.rs` names these tests, and does not compile if one is missing.
//!
//! A kind stands for a fault and its repair, not for a command: the same command can help in one
//! situation, and do harm in another.

use std::fmt;

/// Defines [`Remedy`] with its texts, and from the same list [`RemedyKind`]. `[quote field]` after a
/// text quotes that field for a shell.
macro_rules! remedies {
    ($($(#[$doc:meta])* $kind:ident $word:literal $({ $($field:ident: $type:ty),* })? => $text:literal $([quote $quoted:ident])?)*) => {
        /// A change that repairs a fault. `Display` gives the instruction, in which each command
        /// stands between backticks.
        #[derive(Clone, Debug, Eq, PartialEq)]
        pub enum Remedy {
            $($(#[$doc])* $kind $({ $(#[doc = "A part of the text."] $field: $type),* })?,)*
        }

        words! {
            /// The variants of [`Remedy`].
            enum RemedyKind { $($kind $word)* }
        }

        impl Remedy {
            /// The variant without its fields.
            pub const fn kind(&self) -> RemedyKind {
                match self {
                    $(Self::$kind { .. } => RemedyKind::$kind,)*
                }
            }
        }

        impl fmt::Display for Remedy {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self {
                    $(Self::$kind $({ $($field),* })? => {
                        $(let $quoted = crate::shell_word($quoted);)?
                        write!(f, $text)
                    })*
                }
            }
        }
    };
}

remedies! {
    // Services and hosts.

    /// The daemon is not running, and its file has no known error.
    StartDaemon "start_daemon" => "if it should be running, run `systemctl start corosync`"
    /// The machine has no configuration.
    CreateOrJoin "create_or_join" =>
        "to create a cluster, run `corosyncctl init NAME ADDRESS`; to join one, run `corosyncctl \
         node add NAME` on a member, and `corosync-rs join` here"
    /// The next start would run the other daemon.
    SelectDaemon "select_daemon" { name: &'static str } =>
        "to keep the present one, run `corosync-select {name}`"
    /// corosync-qdevice is not running.
    StartQdevice "start_qdevice" => "to start it, run `systemctl start corosync-qdevice`"
    /// The log file could not be opened.
    ReopenLog "reopen_log" => "when it can be opened again, run `corosync-cfgtool -L`"
    /// Flap damping keeps a node out.
    AdmitNode "admit_node" { node: u32 } =>
        "to end the wait, run `corosyncctl node admit {node}`"

    // Configuration files.

    /// All nodes have the same edit, and do not use it yet.
    ApplyFile "apply_file" => "to apply the file, run `corosyncctl reload`"
    /// The files of the nodes differ.
    DistributeFile "distribute_file" { version: u64 } =>
        "to give all nodes the same file, run `corosyncctl config set totem.config_version \
         {version}` on a node that has the correct one"
    /// Changes wait for a restart.
    RestartNode "restart_node" { node: u32 } => "to apply that, run `corosyncctl restart {node}`"
    /// A daemon that is alone still runs with a former file, and cannot reload the present one.
    RestartLoneDaemon "restart_lone_daemon" =>
        "if the file is correct, run `systemctl restart corosync` on this node only"
    /// A `corosync.toml` that is no conversion hides the node's `corosync.conf`.
    RemoveStrayFile "remove_stray_file" => "if corosync.conf is the cluster's file, delete this one"
    /// pcs or crmsh is installed, and the cluster has a `corosync.toml`.
    ConvertToConf "convert_to_conf" =>
        "run `corosyncctl convert --switch-to-conf` on every node; each daemon switches at its next \
         restart"
    /// Pauses or stalls keep coming close to the timeout.
    RaiseTimeout "raise_timeout" { key: &'static str, ms: i64 } =>
        "to tolerate that, at the cost of a slower failover, run `corosyncctl config set {key} {ms}`"

    // The cluster key.

    /// A member's key file differs from the key in use.
    RotateKey "rotate_key" => "to give all nodes a new key, run `corosyncctl key rotate`"
    /// A node is outside of the ring because it has another key.
    CopyKeyFile "copy_key_file" =>
        "if you trust the node that is outside, give it the key file of the quorate nodes, and run \
         `corosyncctl reload` there"
    /// The key files have a key that no member uses.
    ApplyKeyFile "apply_key_file" => "if that is the right key, run `corosyncctl reload`"

    // Quorum.

    /// A tool has written the keys for a smaller cluster, and has left the node in the list.
    RemoveAbsentNode "remove_absent_node" { node: u32 } =>
        "if it has left the cluster for good, run `corosyncctl node remove {node}`"
    /// `two_node` is on, and `wait_for_all` is off.
    RestoreWaitForAll "restore_wait_for_all" =>
        "to make a starting node wait, run `corosyncctl config unset quorum.wait_for_all`"

    // Pacemaker and sbd.

    /// A node that outlives its fencing would keep its resources. `property`: the options of
    /// `crm_attribute` that select the one in effect, for example `--name fence-reaction`.
    PanicWhenFenced "panic_when_fenced" { property: String } =>
        "run `crm_attribute {property} --update panic`"
    /// Pacemaker does not wait long enough for a reset by sbd. `property`: as above.
    RaiseWatchdogTimeout "raise_watchdog_timeout" { property: String, seconds: u64 } =>
        "run `crm_attribute {property} --update {seconds}`"
    /// Fast failure detection would make diskless sbd reset nodes after short stalls.
    DetectPatiently "detect_patiently" =>
        "run `corosyncctl config set totem.failure_detection patient`"

    // Proxmox VE.

    /// pmxcfs is connected on too few nodes.
    StartPmxcfs "start_pmxcfs" =>
        "if it has not connected by then, run `systemctl restart pve-cluster`"
    /// The same, and it cannot be repaired. `votes`: those of the other members.
    DoWithoutPmxcfs "do_without_pmxcfs" { votes: u32 } =>
        "if pmxcfs cannot run there, and any node outside the ring is certainly powered off, run \
         `systemctl stop corosync` there, and then `pvecm expected {votes}` on a remaining node"
    /// pmxcfs hangs. It does not react to SIGTERM then, and each second counts.
    KillPmxcfs "kill_pmxcfs" =>
        "run `systemctl kill --signal=KILL pve-cluster; systemctl restart pve-cluster`"
    /// pmxcfs hangs in the kernel.
    IsolatePmxcfs "isolate_pmxcfs" =>
        "if the process survives that, run `systemctl stop corosync`, although the node is then \
         reset if it runs HA guests"
    /// A node's copy of the file differs from the original.
    RaiseProxmoxVersion "raise_proxmox_version" { version: u64 } =>
        "put the settings that you want into /etc/pve/corosync.conf, with config_version {version}"
    /// A failover would come near the limit of the watchdog.
    ShortenProxmoxFailover "shorten_proxmox_failover" { coefficient_ms: u64 } =>
        "in the section totem of /etc/pve/corosync.conf, set token_coefficient: {coefficient_ms}, \
         remove any token, consensus and peer_timeout, and raise config_version"

    // Refused commands, and changes of the votes that wait.

    /// Quorum or a change of the votes needs absent voters. `nodes`: for example `node 2, node 3`.
    BringBackVoters "bring_back_voters" { nodes: String } => "bring back {nodes}"
    /// A new cluster has not seen all of its nodes yet.
    CompleteNewCluster "complete_new_cluster" { nodes: String } => "start or connect {nodes}"
    /// The absent voters cannot be brought back.
    ForceQuorum "force_quorum" =>
        "if all absent machines are certainly powered off, run `corosyncctl quorum force`"
    /// The same with corosync's tool. It continues the text of [`Self::ForceQuorum`].
    LowerExpectedVotes "lower_expected_votes" { votes: u32 } =>
        "or `corosync-quorumtool -e {votes}`"
    /// The same with the tool of Proxmox VE, where a node waits for one that may have written since.
    ForceOnProxmox "force_on_proxmox" { votes: u32 } => "or `pvecm expected {votes}`"
    /// Half of the nodes have quorum, but grant no locks because the other half may do so.
    ForceLocks "force_locks" =>
        "if all absent machines are certainly powered off, run `corosyncctl quorum force`"
    /// A change needs forced quorum, and its reload would end an ordinary force.
    ForcePermanently "force_permanently" =>
        "if all absent machines are certainly powered off, run `corosyncctl quorum force \
         --permanent`"
    /// A change of the file or of the key was refused for lack of quorum.
    ForceChange "force_change" =>
        "if all absent machines are certainly powered off, repeat the command with --force, which \
         gives quorum to the present nodes"
    /// corosync-qnetd does not reconsider a refusal when the other side disconnects.
    AskQnetdAgain "ask_qnetd_again" =>
        "if corosync-qnetd has chosen nodes that have failed since, run `systemctl restart \
         corosync-qdevice`"
    /// An arbiter cannot write to its state directory.
    RepairArbiterDisk "repair_arbiter_disk" =>
        "repair the arbiter's state directory: `journalctl -u corosync-arbiter` there shows the error"
    /// The expected votes cannot be raised again after a force.
    UndoForce "undo_force" =>
        "to end the force, and any quorum that depends on it, run `corosyncctl quorum force \
         --undo`"
    /// The votes of a reloaded file cannot take effect.
    RestoreVotes "restore_votes" =>
        "to take an edit back, restore the file on all nodes and run `corosyncctl reload`"
    /// The members run with files that have different votes.
    AlignVotes "align_votes" =>
        "give all files the same nodes and votes, and run `corosyncctl reload`"
    /// The file turns encryption off, and does not say that this is intended. A remaining
    /// `secauth: on` would make corosync encrypt after a restart, unlike its running peers.
    RemoveCryptoNone "remove_crypto_none" =>
        "to let corosync-rs encrypt, remove these two lines and any secauth on all nodes"
    /// The other way out of the same error.
    AllowCleartext "allow_cleartext" =>
        "to accept the risk, set insecure_cleartext in the section totem on all nodes"
    /// The key file does not exist.
    ProvideKeyFile "provide_key_file" { path: String } =>
        "copy it from another node, or if no node has one, run `corosync-keygen -k {path}` on one \
         node only" [quote path]
    /// The key could not be rotated when a node was removed.
    RotateAfterRemoval "rotate_after_removal" =>
        "when all remaining nodes are members, run `corosyncctl key rotate` on one of them"
    /// A stranger has the key, and could read a rotation.
    ReplaceLeakedKey "replace_leaked_key" =>
        "run `corosync-keygen -k new-key`, copy that file over the key file of all nodes with \
         SSH, and run `corosyncctl reload`"
    /// A stranger has used an invitation.
    RemoveIntruder "remove_intruder" { name: String } =>
        "disconnect that machine, and run `corosyncctl node remove {name}` on a member" [quote name]
    /// An invitation may have been disclosed.
    RevokeInvitation "revoke_invitation" =>
        "run `corosyncctl node revoke NAME` on the node that has issued it"
    /// An invitation is no longer valid.
    InviteAgain "invite_again" =>
        "for a new invitation, run `corosyncctl node add NAME` on a member"
    /// A machine that should join has the files of a cluster.
    ForceJoin "force_join" =>
        "if this is the new machine and it should leave its cluster, repeat the command with \
         --force"
    /// A machine is listed, but does not get into the ring.
    UndoJoin "undo_join" { node: u32 } =>
        "to undo the join, run `systemctl stop corosync` here, and `corosyncctl node remove \
         {node}` on a member"
    /// An arbiter is listed, but its machine does not have its key.
    ReplaceArbiter "replace_arbiter" { address: String } =>
        "if the machine or the invitation was lost, repeat the command with `--replace {address}`"
        [quote address]
    /// An arbiter answers no node, which it also does if it has lost its key.
    ReinviteArbiter "reinvite_arbiter" { address: String } =>
        "if that machine was reinstalled or lacks the key, run `corosyncctl arbiter add {address} \
         --replace {address}` on a node, and join it with the new invitation" [quote address]
    /// The DLM runs on a node whose daemon should stop.
    StopDlm "stop_dlm" =>
        "unless pacemaker manages the DLM, stop the users of any lockspaces there (unmount GFS2, \
         stop lvmlockd), then run `systemctl stop dlm` there"
    /// Diskless sbd runs on a node that should be removed.
    StopBeforeRemoval "stop_before_removal" =>
        "run `systemctl disable --now pacemaker corosync` there first"
}

impl RemedyKind {
    /// Whether it may be proposed where the original corosync runs. A test follows it there, too.
    pub const fn works_on_corosync(self) -> bool {
        matches!(
            self,
            Self::StartDaemon
                | Self::CreateOrJoin
                | Self::SelectDaemon
                | Self::StartQdevice
                | Self::PanicWhenFenced
                | Self::RaiseWatchdogTimeout
                | Self::ShortenProxmoxFailover
                | Self::RemoveCryptoNone
                | Self::AllowCleartext
                | Self::ProvideKeyFile
        )
    }
}
