//! New cluster keys.

use config::keyfile;
use services::executive::{ExecutiveSettings, KeyProposal};

use super::*;

fn key_of(settings: &ExecutiveSettings) -> Vec<u8> {
    settings.links.protection.key().expect("a key").0.to_vec()
}

impl Node {
    fn with_key(byte: u8) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("authkey");
        fs::write(&path, [byte; 64]).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        let text = "[totem]\ncluster_name = \"test\"\nkeyfile = \"authkey\"\n\
                    [[nodelist.node]]\nnodeid = 1\nring0_addr = \"127.0.0.1\"\n";
        Self::start(directory, "corosync.toml", text)
    }

    fn draw(&self) -> KeyProposal {
        cluster_key::draw(self.reload.running(), false).expect("the cluster has a key")
    }

    fn offer(&mut self, key: &KeyProposal) -> Result<u128, String> {
        self.begin_check(CheckSubject::Key(key.clone()));
        self.checked()
    }

    fn key_in_use(&self) -> Vec<u8> {
        key_of(&crate::executive_settings::of(self.reload.running()))
    }

    fn key_in_file(&self) -> Vec<u8> {
        keyfile::read(&self.path("authkey")).unwrap().key.0.to_vec()
    }

    /// The further key that the node would accept after a restart.
    fn stored_key(&self) -> Option<Vec<u8>> {
        self.at_start().iter().find_map(|done| match done {
            Done::KeyStored(settings) => Some(key_of(settings)),
            _ => None,
        })
    }

    /// Applies a new key that cannot be written: a directory, which is returned, is in the way.
    fn rotate_in_vain(&mut self) -> PathBuf {
        self.offer(&self.draw()).expect("a good key");
        let directory = self.path("authkey.tmp");
        fs::create_dir(&directory).unwrap();
        self.apply().expect("it was found");
        assert_eq!(self.installed(), None);
        directory
    }
}

#[test]
fn a_drawn_key_reaches_the_nodes_with_the_same_key_only() {
    let [mut here, mut there, mut other] = [1, 1, 2].map(Node::with_key);
    let first = here.draw();
    here.offer(&first).expect("its own key");
    there.offer(&first).expect("the same key");
    assert_refused(other.offer(&first), "use different keys");
    here.apply();
    assert_eq!(here.key_in_use().len(), keyfile::KEY_BYTES);
    assert_eq!(there.stored_key(), Some(here.key_in_use()));
    assert_eq!(there.key_in_file(), [1; 64]);

    // This node has switched keys, and the other one has missed that. The next key reaches both.
    let next = here.draw();
    here.offer(&next).expect("its own key");
    assert_eq!(here.key_in_file(), here.key_in_use());
    there.offer(&next).expect("the stored key opens it");
    here.apply();
    assert_eq!(there.stored_key(), Some(here.key_in_use()));
    here.offer(&next).expect("it has this key already");
    here.apply();
    here.run();
    assert_eq!(there.stored_key(), Some(here.key_in_file()));

    // An administrator replaces the key file, which invalidates the stored key.
    fs::write(there.path("authkey"), [9; 64]).unwrap();
    assert_eq!(there.stored_key(), None);
}

#[test]
fn a_new_key_stays_readable_for_its_group_but_not_for_all_users() {
    for (before, after) in [(0o640, 0o440), (0o644, 0o400)] {
        let mut node = Node::with_key(7);
        node.set_mode("authkey", before);
        node.offer(&node.draw()).expect("a good key");
        node.apply();
        node.installed().expect("it is written");
        assert_eq!(node.mode("authkey"), after);
    }
}

#[test]
fn a_new_key_replaces_the_key_file_at_once_or_not_at_all() {
    let mut node = Node::with_key(7);
    // The first change does not get further than this.
    let stored = [(); 2].map(|()| {
        node.offer(&node.draw()).expect("a good key");
        assert_eq!(node.key_in_file(), [7; 64]);
        node.stored_key().expect("it is stored")
    });
    node.apply();
    node.installed().expect("it is written");
    assert_eq!(node.key_in_file(), stored[1]);
    assert_eq!(node.mode("authkey"), 0o400);
    let files = fs::read_dir(node.directory.path()).unwrap();
    assert_eq!(files.count(), 2, "the old key is gone");

    fs::create_dir(node.path("authkey.new")).unwrap();
    assert_refused(node.offer(&node.draw()), "cannot store the new cluster key");
}

#[test]
fn a_change_that_overtakes_the_last_one_keeps_both_keys() {
    let mut node = Node::with_key(7);
    let directory = node.rotate_in_vain();
    let first = node.key_in_use();
    node.begin_check(CheckSubject::Key(node.draw()));
    // The disk recovers just after the check has retried the installation.
    node.step();
    fs::remove_dir(directory).unwrap();
    node.checked().expect("a good key");
    node.reload
        .handle_timeout(node.reload.poll_timeout().unwrap());
    node.installed().expect("it is there already");
    assert_eq!(node.key_in_file(), first);
    let stored = node.stored_key();
    node.apply();
    assert_eq!(stored, Some(node.key_in_use()));
}

#[test]
fn a_reload_right_after_a_new_cluster_key_does_not_bring_the_old_one_back() {
    let mut node = Node::with_key(7);
    for _ in 0..10 {
        node.offer(&node.draw()).expect("a good key");
        node.apply().expect("it was found");
        let key = node.key_in_use();
        node.check().expect("a good file");
        node.apply().expect("it was found");
        assert_eq!(node.key_in_use(), key);
    }
}

#[test]
fn a_new_cluster_key_that_the_disk_refuses_stays_in_use_and_is_written_later() {
    let mut node = Node::with_key(7);
    let directory = node.rotate_in_vain();
    let new = node.key_in_use();
    assert_ne!(new, [7; 64]);

    node.check().expect("a good file");
    assert_eq!(node.apply().unwrap().delta.lines(), [""; 0]);
    assert_eq!(node.key_in_use(), new);
    assert_eq!(node.key_in_file(), [7; 64]);

    fs::remove_dir(directory).unwrap();
    node.check().expect("a good file");
    assert_eq!(node.key_in_file(), new);
}

#[test]
fn a_failed_installation_is_retried_without_a_reload() {
    let mut node = Node::with_key(7);
    fs::remove_dir(node.rotate_in_vain()).unwrap();
    node.reload
        .handle_timeout(node.reload.poll_timeout().unwrap());
    node.installed().expect("it is written");
    assert_eq!(node.key_in_file(), node.key_in_use());
    assert_eq!(node.reload.poll_timeout(), None);
}

#[test]
fn a_key_file_that_was_copied_by_hand_keeps_its_mode() {
    let mut node = Node::with_key(7);
    node.offer(&node.draw()).expect("a good key");
    fs::write(node.path("authkey"), node.stored_key().unwrap()).unwrap();
    node.apply();
    node.installed().expect("it is in place");
    assert_eq!(node.mode("authkey"), 0o600);
    assert!(!node.path("authkey.new").exists());
}
