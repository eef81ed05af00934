//! A small file system for a test machine's state, which can hang like a failing disk.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use crate::sandbox::run;

/// An ext4 file system on a loop device. Dropping the value thaws it, because a process that waits
/// for a frozen file system cannot be killed.
#[derive(Debug)]
pub(super) struct StateDisk {
    mount_point: PathBuf,
    is_frozen: bool,
}

impl StateDisk {
    /// Puts a directory of the machine with this root on a new, empty disk.
    pub(super) fn create(image: &Path, root: &Path, directory: &str) -> Self {
        let mount_point = root.join("media").join(directory.replace('/', "_"));
        run(Command::new("sh")
            .args(["-euc", CREATE, "sh"])
            .args([image, &mount_point, root])
            .arg(directory));
        Self {
            mount_point,
            is_frozen: false,
        }
    }

    pub(super) fn set_frozen(&mut self, is_frozen: bool) {
        if self.is_frozen != is_frozen {
            let option = if is_frozen { "--freeze" } else { "--unfreeze" };
            run(Command::new("fsfreeze").arg(option).arg(&self.mount_point));
            self.is_frozen = is_frozen;
        }
    }
}

impl Drop for StateDisk {
    fn drop(&mut self) {
        self.set_frozen(false);
    }
}

/// Thaws the disks in the directory of a test that was killed, so that its processes can end.
pub(crate) fn thaw_abandoned(directory: &Path) {
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-c", THAW, "sh"]);
    drop(command.arg(directory).output());
}

/// Without barriers, `fsync` does not wait for the host's disk.
const CREATE: &str = r#"
image=$1 disk=$2 root=$3 directory=$4
truncate --size 256M "$image"
mkfs.ext4 -q -b 4096 -O ^has_journal "$image"
mkdir -p "$disk"
mount -o loop,nobarrier,noatime "$image" "$disk"
mkdir -p "$disk$directory" "$root$directory"
mount --bind "$disk$directory" "$root$directory"
"#;

const THAW: &str = r#"
for image in "$1"/*.disk; do
    for device in $(losetup --noheadings --output NAME --associated "$image"); do
        mount "$device" /mnt && fsfreeze --unfreeze /mnt
    done
done
"#;
