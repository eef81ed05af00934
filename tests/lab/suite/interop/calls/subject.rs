//! A cluster of one daemon, on which sequences of calls are played.

use std::path::{Path, PathBuf};

use lab::{Cluster, Flavour, NodeNumber, Program, Spec};

use super::sequence::{CLEANUP, Call, EXIT, NODE_OF_PROCESS};

pub(super) struct Subject {
    cluster: Cluster,
    program: PathBuf,
    processes: Vec<Program>,
    /// Of all processes of this sequence.
    pids: Vec<u32>,
}

impl Subject {
    pub(super) fn start(flavour: Flavour, program: &Path) -> Self {
        let spec = Spec {
            flavour,
            nodes: 2,
            hosts: true,
            ..Spec::default()
        };
        let mut cluster = Cluster::new(spec.shipped());
        for node in [1, 2] {
            // By default, corosync's token spins 30 times after each message, at real-time priority.
            cluster.node(node).edit_config(|text| {
                text.replace("totem {", "totem {\n  seqno_unchanged_const: 1")
                    .replace("system {", "system {\n  sched_rr: no")
            });
            cluster.start_node(node);
        }
        for node in [1, 2] {
            cluster.node_mut(node).wait_ready();
            cluster.watch(node, 1, false).wait_quorum(0, true, &[1, 2]);
        }
        let mut subject = Self {
            cluster,
            program: program.to_owned(),
            processes: Vec::new(),
            pids: Vec::new(),
        };
        subject.processes = NODE_OF_PROCESS.map(|node| subject.spawn(node)).into();
        subject
    }

    /// Returns what the processes have observed after each call, and undoes what the calls changed.
    pub(super) fn play(&mut self, calls: &[Call]) -> Vec<Vec<String>> {
        self.close_handles();
        let observed = calls.iter().map(|call| self.make(call)).collect();
        // corosync keeps a deleted key while an iteration is at it.
        self.close_handles();
        for (changed_by, text) in CLEANUP {
            if calls.iter().any(|call| call.text.starts_with(changed_by)) {
                for process in [0, 2] {
                    self.make(&Call {
                        process,
                        slot: 0,
                        text: text.to_owned(),
                    });
                }
            }
        }
        observed
    }

    fn close_handles(&mut self) {
        self.pids.clear();
        for process in &mut self.processes {
            process.say("reset");
            self.pids.push(process.process().pid());
        }
        self.settle_all();
        self.pass_barriers(0);
        self.pass_barriers(2);
    }

    fn spawn(&mut self, node: NodeNumber) -> Program {
        let mut program = Program::start(&mut self.cluster.command(node, &self.program));
        self.pids.push(program.process().pid());
        program
    }

    fn make(&mut self, call: &Call) -> Vec<String> {
        if call.text == EXIT {
            drop(self.processes.remove(call.process));
            let successor = self.spawn(NODE_OF_PROCESS[call.process]);
            self.processes.insert(call.process, successor);
        } else {
            for part in call.text.split("; ") {
                self.processes[call.process].say(&format!("{} {part}", call.slot));
            }
        }
        let mut lines = Vec::new();
        if call.uses_ring() {
            lines.extend(self.pass_barriers(call.process));
        } else {
            self.processes[call.process].say("settle");
            lines.extend(self.read(call.process));
        }
        if call.changes_votes() {
            // corosync's nodes answer with further messages, and ours store the votes.
            if self.cluster.spec().flavour == Flavour::Ours {
                self.cluster.wait_ring(&[1, 2]);
            }
            lines.extend(self.pass_barriers(call.process));
        }
        lines.extend(self.settle_all());
        // Only the callbacks of one handle have an order.
        lines.sort_by_key(|line| line.split(':').next().map(str::to_owned));
        lines
    }

    /// Waits until both nodes have delivered what this process has sent.
    fn pass_barriers(&mut self, sender: usize) -> Vec<String> {
        let remote = if NODE_OF_PROCESS[sender] == 1 { 2 } else { 0 };
        let mut lines = Vec::new();
        for process in [sender, remote] {
            self.processes[process].say("barrier\nsettle");
            lines.extend(self.read(process));
        }
        lines
    }

    fn settle_all(&mut self) -> Vec<String> {
        for process in &mut self.processes {
            process.say("settle");
        }
        let all = 0..self.processes.len();
        all.flat_map(|process| self.read(process)).collect()
    }

    fn read(&mut self, process: usize) -> Vec<String> {
        let mut lines = Vec::new();
        self.processes[process].wait("end of the callbacks", |line| {
            if line == "settled" {
                return Some(());
            }
            let mut line = format!("process {process} {line}");
            for (index, pid) in self.pids.iter().enumerate() {
                line = line.replace(&format!("<{pid:07}>"), &format!("pid{index}"));
            }
            lines.push(line);
            None
        });
        lines
    }
}
