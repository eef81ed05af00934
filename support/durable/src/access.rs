//! Who may use a file, so that the file which replaces it has no other readers.
//!
//! The mode alone is not enough: `root:haclient 0640` and `root:daemon 0640` have different
//! readers. A process without `CAP_CHOWN` cannot keep every owner and group, and those then lose
//! access. An access control list (ACL) is copied, but never made up for them: its mask appears as
//! the group's bits of the mode, so a plain `tar` would let the new group read, and `chgrp` would no
//! longer revoke anything.

use std::{
    collections::BTreeMap,
    fs::{File, Permissions},
    io,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown},
    path::Path,
};

use rustix::{
    fs::{XattrFlags, fremovexattr, fsetxattr, getxattr},
    io::Errno,
    process::geteuid,
};

/// A file's owner, group, mode and ACL.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct FileAccess {
    uid: u32,
    gid: u32,
    /// The three permission bits of the owner.
    owner: u16,
    group: u16,
    others: u16,
    /// The named entries of the ACL, with its mask applied.
    users: BTreeMap<u32, u16>,
    groups: BTreeMap<u32, u16>,
}

/// Who can read a file after [`FileAccess::apply`]. Never anyone new.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Readers {
    /// The same users as before.
    Same,
    /// Some have lost access, because the owner, the group or the ACL could not be kept.
    Fewer,
}

impl FileAccess {
    /// Reads that of a file. A symlink is followed. Its target may be protected only by a closed
    /// directory, which a file in the place of the link would lack. Then only the owner has access.
    ///
    /// # Errors
    /// If the file does not exist, or its ACL cannot be read.
    pub fn of(path: &Path) -> io::Result<Self> {
        let file = path.metadata()?;
        let bits = |shift: u32| (file.mode() >> shift) as u16 & 0o7;
        let mut access = Self {
            uid: file.uid(),
            gid: file.gid(),
            owner: bits(6),
            group: bits(3),
            others: bits(0),
            users: BTreeMap::new(),
            groups: BTreeMap::new(),
        };
        if path.is_symlink() && is_in_closed_directory(&path.canonicalize()?) {
            access.group = 0;
            access.others = 0;
            return Ok(access);
        }
        let mut list = vec![0; ATTRIBUTE_BYTES_MAX];
        match getxattr(path, ATTRIBUTE, &mut list[..]) {
            Ok(bytes) => access.add_list(&list[..bytes]),
            Err(Errno::NODATA | Errno::NOTSUP) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(access)
    }

    /// Like [`of`](Self::of), but `None` if there is no such file.
    ///
    /// # Errors
    /// All others.
    pub fn if_present(path: &Path) -> io::Result<Option<Self>> {
        match Self::of(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            result => result.map(Some),
        }
    }

    /// Whether users who are named nowhere have any permission.
    pub fn is_public(&self) -> bool {
        self.others != 0
    }

    /// The same, without the permissions to write and execute.
    #[must_use]
    pub fn read_only(mut self) -> Self {
        let named = self.users.values_mut().chain(self.groups.values_mut());
        for bits in named.chain([&mut self.owner, &mut self.group, &mut self.others]) {
            *bits &= READ;
        }
        self
    }

    /// For a copy in another place: it belongs to this process's user, and nobody else may write it.
    #[must_use]
    pub fn for_copy(self) -> Self {
        Self {
            uid: geteuid().as_raw(),
            owner: READ | WRITE,
            ..self.read_only()
        }
    }

    /// Gives it to a new file, which only its creator may have been able to open so far.
    ///
    /// # Errors
    /// If not even the mode can be set.
    pub fn apply(&self, file: &File) -> io::Result<Readers> {
        // Either may be refused.
        let _ = fchown(file, None, Some(self.gid));
        let _ = fchown(file, Some(self.uid), None);
        let now = file.metadata()?;
        let has_group = now.gid() == self.gid;
        let has_list = has_group
            && self.is_extended()
            && fsetxattr(file, ATTRIBUTE, &self.encode(), XattrFlags::empty()).is_ok();
        if !has_list {
            // The directory's default ACL can name users whom the former file did not admit.
            match fremovexattr(file, ATTRIBUTE) {
                Ok(()) | Err(Errno::NODATA | Errno::NOTSUP) => {}
                Err(error) => return Err(error.into()),
            }
            let mode = if has_group && !self.is_extended() {
                self.mode(self.group, self.others)
            } else {
                self.mode(self.everyone(), self.everyone())
            };
            file.set_permissions(Permissions::from_mode(mode))?;
        }
        let is_lost = |bits: u16| bits & !self.everyone() & READ != 0;
        // Root reads every file.
        let is_owner_lost = now.uid() != self.uid && self.uid != 0 && is_lost(self.owner);
        let is_rest_kept = has_list || has_group && !self.is_extended();
        let mut rest = self.named().chain([self.group, self.others]);
        if is_owner_lost || !is_rest_kept && rest.any(is_lost) {
            return Ok(Readers::Fewer);
        }
        Ok(Readers::Same)
    }

    /// The permissions that every user has.
    fn everyone(&self) -> u16 {
        let all = self.named().chain([self.group]);
        all.fold(self.others, |common, bits| common & bits)
    }

    fn named(&self) -> impl Iterator<Item = u16> {
        self.users.values().chain(self.groups.values()).copied()
    }

    fn is_extended(&self) -> bool {
        self.named().next().is_some()
    }

    fn mode(&self, group: u16, others: u16) -> u32 {
        u32::from((self.owner << 6) | (group << 3) | others)
    }

    /// Adds an ACL in the form of `linux/posix_acl_xattr.h`: a version, and entries of a tag,
    /// permissions and an id.
    fn add_list(&mut self, list: &[u8]) {
        // With an ACL, the group's bits of the mode are its mask.
        let mask = self.group;
        let (entries, _) = list
            .get(size_of_val(&VERSION)..)
            .unwrap_or(&[])
            .as_chunks::<8>();
        for &[tag_low, tag_high, bits, _, id @ ..] in entries {
            let id = u32::from_le_bytes(id);
            let bits = u16::from(bits) & mask;
            match u16::from_le_bytes([tag_low, tag_high]) {
                NAMED_USER => self.users.extend([(id, bits)]),
                NAMED_GROUP => self.groups.extend([(id, bits)]),
                GROUP => self.group = bits,
                _ => {}
            }
        }
    }

    fn encode(&self) -> Vec<u8> {
        let mut list = VERSION.to_le_bytes().to_vec();
        let mut add = |tag: u16, bits: u16, id: u32| {
            list.extend(tag.to_le_bytes());
            list.extend(bits.to_le_bytes());
            list.extend(id.to_le_bytes());
        };
        add(OWNER, self.owner, NO_ID);
        for (&uid, &bits) in &self.users {
            add(NAMED_USER, bits, uid);
        }
        add(GROUP, self.group, NO_ID);
        for (&gid, &bits) in &self.groups {
            add(NAMED_GROUP, bits, gid);
        }
        // Linux ignores an ACL whose mask is empty, and with it the entries that deny.
        let mask = self
            .named()
            .fold(self.group | self.others, |all, bits| all | bits);
        add(MASK, mask, NO_ID);
        add(OTHERS, self.others, NO_ID);
        list
    }
}

/// Whether some users cannot enter a directory above this file.
fn is_in_closed_directory(path: &Path) -> bool {
    let is_open = |directory: &Path| {
        directory
            .metadata()
            .is_ok_and(|it| it.mode() & 0o11 == 0o11)
    };
    !path.ancestors().skip(1).all(is_open)
}

const READ: u16 = 0o4;
const WRITE: u16 = 0o2;
const ATTRIBUTE: &str = "system.posix_acl_access";
/// `XATTR_SIZE_MAX` of Linux.
const ATTRIBUTE_BYTES_MAX: usize = 1 << 16;
const VERSION: u32 = 2;
const NO_ID: u32 = u32::MAX;
// The tags of the entries.
const OWNER: u16 = 0x01;
const NAMED_USER: u16 = 0x02;
const GROUP: u16 = 0x04;
const NAMED_GROUP: u16 = 0x08;
const MASK: u16 = 0x10;
const OTHERS: u16 = 0x20;

#[cfg(test)]
mod tests;
