//! Access control lists: a client of another user may use a file without being its owner.
//!
//! A server needs no privilege to set an ACL on its own files, but needs several to change their
//! owner, and to remove them afterwards. Also, a client that owns a file could grant access to
//! others.

#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "runs on the thread of the client's user"
)]

use std::os::fd::BorrowedFd;

use rustix::{
    fs::{XattrFlags, fsetxattr},
    io::Errno,
};

/// Permissions of a file: its owner's, and the client's.
pub(super) const READ_WRITE: [u16; 2] = [6, 6];
/// The same for a directory in which the client can only look up names.
pub(super) const SEARCH: [u16; 2] = [7, 1];

/// Gives this user access to a file, besides its owner. No other user has any.
///
/// # Errors
/// `NOTSUP`: the kernel was built without ACL support for this file system.
pub(super) fn admit(file: BorrowedFd<'_>, uid: u32, permissions: [u16; 2]) -> Result<(), Errno> {
    fsetxattr(
        file,
        "system.posix_acl_access",
        &encode(uid, permissions),
        XattrFlags::empty(),
    )
}

/// The list in the form of `linux/posix_acl_xattr.h`: a version, and entries of a tag, permissions
/// and an id.
fn encode(uid: u32, [own, granted]: [u16; 2]) -> Vec<u8> {
    const VERSION: u32 = 2;
    const NO_ID: u32 = u32::MAX;
    let [owner, user, group, mask, others] = [0x01, 0x02, 0x04, 0x10, 0x20_u16];
    let entries = [
        (owner, own, NO_ID),
        (user, granted, uid),
        (group, 0, NO_ID),
        // The mask: the maximum permissions of the users and groups in the ACL.
        (mask, granted, NO_ID),
        (others, 0, NO_ID),
    ];
    let mut list = VERSION.to_le_bytes().to_vec();
    for (tag, permissions, id) in entries {
        list.extend(tag.to_le_bytes());
        list.extend(permissions.to_le_bytes());
        list.extend(id.to_le_bytes());
    }
    list
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsFd;

    use rustix::fs::{MemfdFlags, fstat, memfd_create};

    use super::*;

    #[test]
    fn the_kernel_reads_the_list() {
        let file = memfd_create("list", MemfdFlags::CLOEXEC).expect("a file in memory");
        match admit(file.as_fd(), 4711, READ_WRITE) {
            // Without an entry for the group, the mask takes its place in the mode.
            Ok(()) => assert_eq!(fstat(&file).expect("it is open").st_mode & 0o777, 0o660),
            Err(error) => assert_eq!(error, Errno::NOTSUP),
        }
    }
}
