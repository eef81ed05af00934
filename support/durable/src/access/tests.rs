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
fn a_new_file_has_no_new_reader_whichever_user_writes_it() {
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
            let before = readers(&path);
            assert_eq!(before.len(), count, "{mode:o}: {before:?}");
            // Only root can keep the owner and the group.
            let is_kept = writer == 0 || mode == 0o644;
            let expected = if is_kept { before } else { Vec::new() };
            let new = directory.path().join(format!("{writer}.{mode}.{has_list}"));
            let create = || crate::create_like(&new, b"new", &FileAccess::of(&path)?);
            let result = as_user(writer, &[writer], create).unwrap();
            assert_eq!(readers(&new), expected, "{}", new.display());
            assert_eq!(result == Readers::Same, is_kept, "{}", new.display());
            if !is_kept {
                // An archive without ACLs keeps only the mode.
                assert_eq!(new.metadata().unwrap().mode() & 0o777, 0o600);
            }
        }
    }
}

#[test]
#[ignore = "needs root"]
fn a_copy_keeps_the_group_but_has_no_other_writer() {
    let directory = tempfile::tempdir().unwrap();
    fs::set_permissions(&directory, Permissions::from_mode(0o755)).unwrap();
    let [source, copy] = ["source", "copy"].map(|name| directory.path().join(name));
    fs::write(&source, "text").unwrap();
    chown(&source, Some(FORMER), Some(FORMER)).unwrap();
    fs::set_permissions(&source, Permissions::from_mode(0o660)).unwrap();
    let access = FileAccess::of(&source).unwrap().for_copy();
    crate::create_like(&copy, b"text", &access).unwrap();
    let mut group = readers(&source);
    group.retain(|(uid, _)| *uid != FORMER);
    assert_eq!(readers(&copy), group);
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
