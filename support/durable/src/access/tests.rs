//! The kernel decides who can read: threads open the files as other users.

use std::{fs, os::unix::fs::chown, thread};

use rustix::{
    fs::{Gid, Uid, setxattr},
    thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid},
};

use super::*;

const WRITER: u32 = 4000;
const FORMER: u32 = 4001;
const NAMED: u32 = 4002;
const STRANGER: u32 = 4003;

fn as_user<T: Send>(uid: u32, gids: &[u32], action: impl FnOnce() -> T + Send) -> T {
    let gids: Vec<_> = gids.iter().copied().map(Gid::from_raw).collect();
    let run = || {
        let uid = Uid::from_raw(uid);
        set_thread_groups(&gids).unwrap();
        set_thread_res_gid(gids[0], gids[0], gids[0]).unwrap();
        set_thread_res_uid(uid, uid, uid).unwrap();
        action()
    };
    thread::scope(|scope| scope.spawn(run).join().unwrap())
}

/// The users who can read a file, each with its groups.
fn readers(path: &Path) -> Vec<(u32, &'static [u32])> {
    let mut users: Vec<(u32, &[u32])> = vec![
        (FORMER, &[STRANGER]),
        (NAMED, &[STRANGER]),
        (STRANGER, &[STRANGER]),
        (STRANGER, &[FORMER]),
        (STRANGER, &[NAMED]),
        (STRANGER, &[WRITER]),
        (STRANGER, &[WRITER, FORMER]),
    ];
    users.retain(|(uid, gids)| as_user(*uid, gids, || fs::read(path).is_ok()));
    users
}

/// An ACL that lets the user and the group [`NAMED`] read, and not the file's group.
fn list() -> FileAccess {
    FileAccess {
        uid: FORMER,
        gid: FORMER,
        owner: 0o6,
        group: 0,
        others: 0,
        users: [(NAMED, READ)].into(),
        groups: [(NAMED, READ)].into(),
    }
}

#[test]
#[ignore = "needs root"]
fn a_new_file_has_the_readers_of_the_former_one_whoever_writes_it() {
    let directory = tempfile::tempdir().unwrap();
    fs::set_permissions(&directory, Permissions::from_mode(0o777)).unwrap();
    let set_list = |path: &Path, name| {
        setxattr(path, name, &list().encode(), XattrFlags::empty()).unwrap();
    };
    set_list(directory.path(), "system.posix_acl_default");
    let path = directory.path().join("file");
    for writer in [0, WRITER] {
        for (mode, has_list, count) in [
            (0o600, false, 1),
            (0o640, false, 3),
            (0o644, false, 7),
            (0o604, false, 5),
            (0o640, true, 3),
            // The mask has taken back what the list grants.
            (0o600, true, 1),
        ] {
            fs::write(&path, "old").unwrap();
            chown(&path, Some(FORMER), Some(FORMER)).unwrap();
            set_list(&path, ATTRIBUTE);
            if !has_list {
                rustix::fs::removexattr(&path, ATTRIBUTE).unwrap();
            }
            fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
            let mut before = readers(&path);
            assert_eq!(before.len(), count, "{mode:o}: {before:?}");
            // If the new group could read, so could its members who are in the denied one, too.
            if (writer, mode) == (WRITER, 0o604) {
                before.retain(|(_, gids)| **gids != [WRITER]);
            }
            for _ in 0..2 {
                let replace = || crate::replace_like(&path, b"new", &FileAccess::of(&path)?);
                as_user(writer, &[writer], replace).unwrap();
                assert_eq!(readers(&path), before, "{writer}, {mode:o}, {has_list}");
            }
        }
    }
}

#[test]
fn without_lists_a_new_group_gets_only_what_everyone_had() {
    let mode_for_other_group = |group, others| {
        let access = FileAccess {
            group,
            others,
            users: BTreeMap::new(),
            groups: BTreeMap::new(),
            ..list()
        };
        access.with_group(WRITER).mode_without_list()
    };
    assert_eq!(mode_for_other_group(0o4, 0), 0o600);
    assert_eq!(mode_for_other_group(0o4, 0o4), 0o644);
    assert_eq!(mode_for_other_group(0o6, 0o4), 0o644);
    assert_eq!(mode_for_other_group(0, 0o4), 0o600);
}

#[test]
#[ignore = "needs root"]
fn a_copy_has_the_same_readers_but_no_other_writer() {
    let directory = tempfile::tempdir().unwrap();
    fs::set_permissions(&directory, Permissions::from_mode(0o755)).unwrap();
    let [source, copy] = ["source", "copy"].map(|name| directory.path().join(name));
    fs::write(&source, "text").unwrap();
    chown(&source, Some(FORMER), Some(FORMER)).unwrap();
    fs::set_permissions(&source, Permissions::from_mode(0o660)).unwrap();
    let access = FileAccess::of(&source).unwrap().for_copy();
    crate::create_like(&copy, b"text", &access).unwrap();
    assert_eq!(readers(&copy), readers(&source));
    assert!(as_user(FORMER, &[FORMER], || fs::write(&copy, "other")).is_err());
}

#[test]
fn a_file_in_the_place_of_a_symlink_stays_as_closed_as_its_target_was() {
    let directory = tempfile::tempdir().unwrap();
    let [target, link] = ["target", "link"].map(|name| directory.path().join(name));
    crate::create(&target, b"secret", 0o644).unwrap();
    std::fs::set_permissions(directory.path(), Permissions::from_mode(0o700)).unwrap();
    std::os::unix::fs::symlink(&target, &link).unwrap();
    crate::replace_like(&link, b"secret", &FileAccess::of(&link).unwrap()).unwrap();
    assert_eq!(link.symlink_metadata().unwrap().mode() & 0o777, 0o600);
}
