//! Locks while an administrator adds and removes nodes.

use std::time::Duration;

use api::Command;

use crate::{
    files::{self, ConfigFile, Files},
    world::{Options, Seed, World},
};

use super::{NAMES, Run};

/// Five machines, of which those in `file` are a cluster.
pub(super) fn cluster(seed: Seed, file: ConfigFile, options: Options) -> World {
    let mut world = World::with_options(
        seed,
        NAMES,
        Options {
            timing: file.timing(),
            ..options
        },
    );
    let key = files::draw_key(world.rng());
    let files = |machine| Files::new(Some(file).filter(|file| file.lists(machine)), key.clone());
    world.set_files((0..NAMES.len()).map(files));
    (0..NAMES.len()).for_each(|machine| world.boot(machine));
    world
}

impl Run {
    /// A node with quorum that has the latest file.
    fn leader(&self) -> Option<(usize, ConfigFile)> {
        let daemons = self
            .world
            .machines
            .all
            .iter()
            .map(|machine| machine.daemon.as_ref());
        let files = daemons
            .enumerate()
            .filter_map(|(node, daemon)| Some((node, daemon?.running().file)));
        let is_ready =
            |node: usize| self.world.nodes()[node].ready && !self.world.nodes()[node].leaving;
        files
            .filter(|&(node, file)| {
                file.lists(node) && is_ready(node) && self.world.quorate_in(node).is_some()
            })
            .max_by_key(|(_, file)| file.version)
    }

    pub(super) fn listed(&self) -> Vec<usize> {
        self.leader()
            .map_or_else(Vec::new, |(_, file)| file.listed().collect())
    }

    /// Begins `corosyncctl node add` or `node remove`. Returns whether it could.
    pub(super) fn propose(&mut self, node: usize) -> bool {
        let Some((on, mut file)) = self.leader() else {
            return false;
        };
        file.votes[node] = file.votes[node].xor(Some(1));
        (file.serial, file.version) = (
            u8::try_from(self.rng.below(256)).expect("a byte"),
            file.version + 1,
        );
        if !file.is_valid() {
            return false;
        }
        let text = String::from_utf8(file.text().to_vec()).expect("the file is text");
        let id = self
            .world
            .command(on, Command::ReplaceConfig { text, force: false });
        self.joining
            .extend(file.lists(node).then_some((id, on, node, file)));
        true
    }

    /// Adds or removes a node of a cluster that has quorum.
    pub fn change(&mut self, node: usize) {
        let was_listed = self.listed().contains(&node);
        assert!(self.propose(node), "no node has quorum");
        // A new node joins between these two. Its ring must not interrupt the next command.
        self.run_for(Duration::from_secs(2));
        self.run_for(Duration::from_secs(2));
        assert_ne!(
            self.listed().contains(&node),
            was_listed,
            "{:?}",
            self.world.machines.outcomes
        );
    }

    /// `corosync join`, on each machine whose addition has succeeded.
    pub(super) fn join_added(&mut self) {
        for (id, on, node, file) in std::mem::take(&mut self.joining) {
            match self.world.machines.outcomes.get(&id) {
                Some(Ok(())) => self.join(on, node, file),
                Some(Err(_)) => {}
                None => self.joining.push((id, on, node, file)),
            }
        }
    }

    fn join(&mut self, on: usize, node: usize, file: ConfigFile) {
        let key = self.world.machines.all[on].files.key();
        self.world.wipe(node);
        self.world.join(node, Files::new(Some(file), key));
    }

    /// What the administrator does if the cluster does not settle: stops removed machines that have returned, and sets up those
    /// again that know no other listed one.
    pub(super) fn clear_obstacles(&mut self) {
        let Some((on, file)) = self.leader() else {
            return;
        };
        for node in (0..NAMES.len()).filter(|node| *node != on) {
            let knows_none = |own: ConfigFile| {
                file.listed()
                    .all(|other| other == node || !own.lists(other))
            };
            if !file.lists(node) {
                self.world.power_off(node);
                self.world.machines.all[node].is_fenced = true;
            } else if self.world.machines.all[node]
                .files
                .config()
                .is_some_and(knows_none)
            {
                self.join(on, node, file);
            }
        }
    }

    /// Sets up listed machines whose addition had an unknown outcome, and moves the processes of removed ones.
    pub(super) fn finish_changes(&mut self) {
        let Some((on, file)) = self.leader() else {
            return;
        };
        for node in file.listed() {
            if self.world.machines.all[node].files.config().is_none() {
                self.join(on, node, file);
            }
        }
        while let Some(index) = self
            .processes
            .iter()
            .position(|process| !file.lists(process.node))
        {
            self.processes[index].kill(&mut self.world);
            self.processes[index].node = on;
            self.world
                .tell(|| "a process of a removed node is moved".to_owned());
        }
    }
}
