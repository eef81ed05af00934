//! The root file system of a test machine: a minimal Debian system, made from packages that are
//! installed on the host.
//!
//! It has only the files, units and dpkg entries of the listed packages and their dependencies, so
//! a test does not depend on what else the host has installed or configured. Nothing is downloaded,
//! and little is copied: the image's `/usr` is an overlayfs layer that hides the other files of the
//! host's `/usr`. `image.sh` creates `/etc` and `/var` as the packages' maintainer scripts would.

use std::{
    collections::BTreeSet,
    fmt::Write as _,
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use rustix::fs::{CWD, FileType, Mode, mknodat};

use crate::sandbox::run;

/// Creates an image in the directory `root`, which must be on a file system that overlayfs accepts
/// for layers.
pub(crate) fn create(root: &Path, names: &[&str]) {
    let installed = Installed::read();
    let packages = installed.closure(names);
    let database = root.join("var/lib/dpkg");
    fs::create_dir_all(database.join("info")).expect("create a directory");
    let mut status = String::new();
    for package in &packages {
        let _ = writeln!(status, "{}\n", package.0);
    }
    fs::write(database.join("status"), status).expect("write a file");

    let ids: BTreeSet<String> = packages.iter().map(|package| package.id()).collect();
    let mut paths = BTreeSet::new();
    for entry in fs::read_dir("/var/lib/dpkg/info")
        .expect("list dpkg's files")
        .flatten()
    {
        let name = entry.file_name().to_string_lossy().into_owned();
        let Some((_, kind)) = name.rsplit_once('.').filter(|(id, _)| ids.contains(*id)) else {
            continue;
        };
        fs::copy(entry.path(), database.join("info").join(&name)).expect("copy a file");
        if kind == "list" {
            paths.extend(
                fs::read_to_string(entry.path())
                    .expect("read a file")
                    .lines()
                    .map(usr_merged),
            );
        }
    }
    paths.insert("/usr/lib64".into());
    // The order of the set puts each directory before its contents.
    for path in &paths {
        add(root, path, &paths);
    }
    run(Command::new("sh")
        .args(["-euc", include_str!("image.sh")])
        .current_dir(root));
}

/// Those of the packages that are not installed on the host.
pub(crate) fn missing<'a>(names: &[&'a str]) -> Vec<&'a str> {
    let installed = Installed::read();
    names
        .iter()
        .copied()
        .filter(|name| installed.find(name).is_none())
        .collect()
}

/// Makes one path of a package visible in the image.
fn add(root: &Path, path: &Path, paths: &BTreeSet<PathBuf>) {
    let inside = root.join(path.strip_prefix("/").expect("dpkg lists absolute paths"));
    let Ok(kind) = fs::symlink_metadata(path).map(|metadata| metadata.file_type()) else {
        return;
    };
    if !inside.parent().is_some_and(Path::is_dir) {
        return;
    }
    match (path.starts_with("/usr"), kind.is_dir()) {
        (true, true) => {
            fs::create_dir_all(&inside).expect("create a directory");
            for entry in fs::read_dir(path).expect("list a directory").flatten() {
                // Python is slow to start without its byte code.
                if !paths.contains(&entry.path()) && entry.file_name() != "__pycache__" {
                    let whiteout = inside.join(entry.file_name());
                    mknodat(CWD, whiteout, FileType::CharacterDevice, Mode::empty(), 0)
                        .expect("hide a file");
                }
            }
        }
        (true, false) => {}
        (false, true) => fs::create_dir_all(&inside).expect("create a directory"),
        (false, false) if kind.is_symlink() => {
            symlink(fs::read_link(path).expect("read a link"), inside).expect("create a link");
        }
        (false, false) => drop(fs::copy(path, inside).expect("copy a file")),
    }
}

/// Packages still list files in `/bin` and `/lib`, which are links into `/usr`.
fn usr_merged(path: &str) -> PathBuf {
    let is_merged = ["/bin/", "/sbin/", "/lib/", "/lib64/"]
        .iter()
        .any(|prefix| path.starts_with(prefix));
    if is_merged {
        format!("/usr{path}").into()
    } else {
        path.into()
    }
}

/// The packages that are installed on the host. Empty if it has no dpkg.
struct Installed(Vec<Package>);

impl Installed {
    fn read() -> Self {
        let status = fs::read_to_string("/var/lib/dpkg/status").unwrap_or_default();
        let packages = status
            .split("\n\n")
            .map(|paragraph| Package(paragraph.trim().to_owned()));
        Self(
            packages
                .filter(|package| package.field("Status").ends_with(" installed"))
                .collect(),
        )
    }

    fn find(&self, name: &str) -> Option<&Package> {
        self.0.iter().find(|package| package.name() == name)
    }

    /// These packages, the essential ones, and all that they depend on.
    fn closure(&self, names: &[&str]) -> Vec<&Package> {
        let named = |name: &&str| {
            self.find(name)
                .unwrap_or_else(|| panic!("{name} is not installed"))
        };
        let mut chosen: Vec<&Package> = names.iter().map(named).collect();
        let is_essential = |package: &&Package| package.field("Essential") == "yes";
        chosen.extend(
            self.0
                .iter()
                .filter(is_essential)
                .filter(|package| !names.contains(&package.name())),
        );
        let mut available: BTreeSet<&str> = chosen
            .iter()
            .flat_map(|package| package.provides())
            .collect();
        let mut next = 0;
        while let Some(&package) = chosen.get(next) {
            next += 1;
            for dependency in ["Pre-Depends", "Depends"]
                .iter()
                .flat_map(|name| package.field(name).split(','))
            {
                let mut alternatives = dependency.split('|').filter_map(package_name);
                if alternatives.clone().any(|name| available.contains(name)) {
                    continue;
                }
                let provider = |name| {
                    self.0
                        .iter()
                        .find(|other| other.provides().any(|it| it == name))
                };
                if let Some(found) =
                    alternatives.find_map(|name| self.find(name).or_else(|| provider(name)))
                {
                    available.extend(found.provides());
                    chosen.push(found);
                }
            }
        }
        chosen
    }
}

/// A paragraph of dpkg's status file.
struct Package(String);

impl Package {
    fn name(&self) -> &str {
        self.field("Package")
    }

    /// The name of its files in `/var/lib/dpkg/info`.
    fn id(&self) -> String {
        match self.field("Multi-Arch") {
            "same" => format!("{}:{}", self.name(), self.field("Architecture")),
            _ => self.name().to_owned(),
        }
    }

    /// Its own name, and those of its virtual packages.
    fn provides(&self) -> impl Iterator<Item = &str> {
        self.field("Provides")
            .split(',')
            .filter_map(package_name)
            .chain([self.name()])
    }

    /// The first line of a field; empty if there is none.
    fn field(&self, name: &str) -> &str {
        self.0
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
            .unwrap_or_default()
    }
}

/// The name in a relation such as `python3:any (>= 3.9)`.
fn package_name(relation: &str) -> Option<&str> {
    relation.split_whitespace().next()?.split(':').next()
}
