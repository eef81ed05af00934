//! Debian's podman on one machine of a cluster, with runc and netavark. It has storage of its own,
//! and downloads nothing.

use std::{
    fs::{self, File},
    path::PathBuf,
    process::{Command, Stdio},
};

use crate::{
    Cluster, NodeNumber,
    containers::image,
    sandbox::{program, run},
};

/// The Debian packages that it needs.
pub const PACKAGES: &[&str] = &["podman", "runc", "netavark", "iptables"];

/// The engine. Dropping the value removes its containers, and with them their control groups.
#[derive(Debug)]
pub struct Podman {
    /// The path of the machine's network namespace.
    network: String,
    directory: PathBuf,
}

impl Podman {
    /// Builds the image `corosync-arbiter` by the last stage of `packaging/Containerfile`. The
    /// program under test stands in for the first stage, and the host's packages for Debian's image.
    ///
    /// # Panics
    /// If a step fails.
    #[must_use]
    pub fn with_arbiter_image(cluster: &Cluster, machine: NodeNumber) -> Self {
        let engine = Self {
            network: cluster.network().node(machine).path(),
            directory: cluster.node(machine).directory().join("podman"),
        };
        let directory = &engine.directory;
        fs::create_dir(directory).expect("create a directory");
        run(Command::new("mount")
            .args(["-t", "tmpfs", "tmpfs"])
            .arg(directory));
        fs::write(directory.join("containers.conf"), SETTINGS).expect("write a file");
        image::create(&directory.join("debian"), &["libgcc-s1"]);
        run(Command::new("sh")
            .args(["-euc", PACK, "sh"])
            .arg(program("corosync-arbiter"))
            .current_dir(directory));

        let file = include_str!("../../../../packaging/Containerfile");
        let (_, stage) = file.rsplit_once("\nFROM ").expect("a stage");
        let base = stage.lines().next().expect("the name of an image");
        engine.feed(&format!("import debian.tar {base}"), "");
        let stage = format!("FROM {}", stage.replace("--from=build ", ""));
        fs::write(directory.join("context/Containerfile"), stage).expect("write a file");
        engine.feed(
            &format!("build --pull=never --network=host {LIMITS} --tag corosync-arbiter context"),
            "",
        );
        engine
    }

    /// `podman run` with these arguments.
    pub fn run(&self, arguments: &str) {
        self.feed(&format!("run --pull=never {LIMITS} {arguments}"), "");
    }

    /// Runs podman with these arguments and this input.
    ///
    /// # Panics
    /// If it fails.
    pub fn feed(&self, arguments: &str, input: &str) {
        let file = self.directory.join("input");
        fs::write(&file, input).expect("write a file");
        run(self
            .command(arguments)
            .stdin(File::open(file).expect("open a file")));
    }

    fn command(&self, arguments: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.network)).arg("podman");
        for option in ["root", "runroot", "tmpdir", "network-config-dir"] {
            command
                .arg(format!("--{option}"))
                .arg(self.directory.join(option));
        }
        command
            .args(arguments.split_whitespace())
            .env("CONTAINERS_CONF", self.directory.join("containers.conf"))
            .env("TMPDIR", &self.directory)
            .current_dir(&self.directory)
            .stdin(Stdio::null());
        command
    }
}

impl Drop for Podman {
    fn drop(&mut self) {
        drop(self.command("rm --all --force").output());
    }
}

/// The sandbox has no systemd and no journal.
const SETTINGS: &str = r#"
[containers]
log_driver = "k8s-file"
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "none"
[network]
network_backend = "netavark"
"#;

/// podman's defaults may be above the limits that the tests are allowed to set.
const LIMITS: &str = "--ulimit nofile=1024:1024 --ulimit nproc=1024:1024";

/// Packs the base image, and puts the program where the first stage would leave it.
const PACK: &str = r#"
mount -t overlay -o "lowerdir=$PWD/debian/usr:/usr" overlay debian/usr
tar --create --file debian.tar --directory debian --exclude ./usr/share --exclude ./var/lib/dpkg .
mkdir -p context/source/target/release
strip -o context/source/target/release/corosync-arbiter "$1"
"#;
