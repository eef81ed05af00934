//! Generates the manual page corosync.toml(5) from the table of keys.

use std::collections::BTreeMap;

use config::keys::{ChangedBy, Fallback, Key, Kind, Origin, ROOT, Reloadable, Section, Support};

/// The page in man(7) macros.
pub(crate) fn manual() -> String {
    let mut page = Page::default();
    page.raw(".\\\" Generated from config/src/keys; a test compares the two.");
    page.raw(".TH COROSYNC.TOML 5 \"\" corosync \"File formats\"");
    page.raw(".SH NAME");
    page.raw("corosync.toml \\- configuration of the cluster daemon");
    page.raw(".SH SYNOPSIS");
    page.raw(".I /etc/corosync/corosync.toml");
    page.raw(".SH DESCRIPTION");
    page.text(INTRODUCTION);
    for section in ROOT.all() {
        if section.support == Support::Now && !section.path.is_empty() {
            page.section(section);
        }
    }
    page.raw(".SH RELOAD");
    page.text(RELOAD);
    page.keys("Can be changed by a reload", |key| {
        key.reload == Reloadable::Always
    });
    page.keys(
        "Can be changed by a reload while the node concerned is stopped",
        |key| key.reload == Reloadable::ForOthers,
    );
    page.keys("Take effect when the node restarts", |key| {
        key.reload == Reloadable::AtRestart
    });
    page.keys("Cannot be changed by a reload, which is refused", |key| {
        matches!(key.reload, Reloadable::Never(_))
    });
    page.keys("Must be the same on all nodes", |key| key.is_common());
    page.raw(".SH LOCAL SETTINGS");
    page.text(LOCAL);
    page.keys("Only root on this machine can change", |key| {
        key.changed_by == ChangedBy::Root
    });
    page.without_effect();
    page.raw(".SH EXAMPLE");
    page.raw(".nf");
    for line in EXAMPLE.lines() {
        page.text(line);
    }
    page.raw(".fi");
    page.raw(".SH FILES");
    page.files();
    page.raw(".SH SEE ALSO");
    page.raw(".BR corosync (8),\n.BR corosyncctl (8),\n.BR corosync-keygen (8),\n.BR corosync-cpgtool (8),\n.BR votequorum (5)");
    page.out
}

const INTRODUCTION: &str = "The configuration file is written in TOML. Its sections and keys have the same names \
                            as in corosync.conf(5); keys that exist only here are marked as new. Times are in \
                            milliseconds. The daemon checks the whole file before it uses any of it. Unknown \
                            names, wrong types, values out of range and contradictions are all reported at once, \
                            as file:line:column: message. The file can have at most 262144 bytes. If there is no \
                            corosync.toml, the daemon reads corosync.conf from the same directory, in its own \
                            syntax and with the same rules; corosyncctl(8) converts it. If both exist, only \
                            corosync.toml is read, and a reload is refused if corosync.conf was changed later.";

const RELOAD: &str = "corosync-cfgtool -R, corosyncctl reload or SIGHUP make all nodes read their configuration \
                      files again. Each node checks its own file. No node changes anything if a file has errors, \
                      if nodes differ in a value that must be the same everywhere, or if a change would split the \
                      cluster. Every node then logs the reason, and what to do instead. Values that are computed from \
                      a changed key change with it. Some keys take effect only when a node restarts. A reload applies \
                      all other changes, and the node continues with the old values of these keys. It logs a warning, \
                      and `corosyncctl status` lists the keys until the restart.";

const LOCAL: &str = "Settings that name a file or a command, grant access, or are carried out by another program are \
                     local, and so are all keys and sections that this page does not know. When a node receives a \
                     file from another node, it keeps its own local settings, and a machine that joins takes none. \
                     To change one, edit the file on each node and reload. In cmap, only root can write them. Any \
                     member of the cluster can change the other settings on all nodes.";

const EXAMPLE: &str = "[totem]
cluster_name = \"example\"
token = 1000

[quorum]
provider = \"corosync_votequorum\"

[[nodelist.node]]
nodeid = 1
name = \"alpha\"
ring0_addr = \"192.0.2.1\"

[[nodelist.node]]
nodeid = 2
name = \"beta\"
ring0_addr = \"192.0.2.2\"

[[uidgid]]
uid = \"hacluster\"
gid = \"haclient\"
";

/// Groups sections and keys by `reason`, with their full names.
fn names(reason: impl Fn(Support) -> Option<&'static str>) -> BTreeMap<&'static str, Vec<String>> {
    let mut names: BTreeMap<&'static str, Vec<String>> = BTreeMap::new();
    for section in ROOT.all() {
        if let Some(reason) = reason(section.support) {
            names.entry(reason).or_default().push(section.header());
        }
        for key in section.keys {
            if let Some(reason) = reason(key.support) {
                let path = if section.path.is_empty() {
                    String::new()
                } else {
                    format!("{}.", section.path)
                };
                names
                    .entry(reason)
                    .or_default()
                    .push(format!("{path}{}", key.name));
            }
        }
    }
    names
}

/// The page as generated so far.
#[derive(Default)]
struct Page {
    out: String,
}

impl Page {
    /// Appends a line of roff.
    fn raw(&mut self, line: &str) {
        self.out.push_str(line);
        self.out.push('\n');
    }

    /// Appends a line of text, with escaped roff characters.
    fn text(&mut self, text: &str) {
        self.raw(&escaped(text));
    }

    fn section(&mut self, section: &Section) {
        self.raw(&format!(".SH \"{}\"", escaped(&section.header())));
        self.text(section.doc);
        for key in section
            .keys
            .iter()
            .filter(|key| key.support == Support::Now)
        {
            self.key(key);
        }
    }

    /// Appends the full names of the supported keys that `belongs` selects.
    fn keys(&mut self, title: &str, belongs: impl Fn(&Key) -> bool) {
        self.raw(&format!(".TP\n{title}"));
        let names = ROOT.all().into_iter().flat_map(|section| {
            let keys = section
                .keys
                .iter()
                .filter(|key| key.support == Support::Now && belongs(key));
            keys.map(|key| format!("{}.{}", section.path, key.name))
                .collect::<Vec<String>>()
        });
        let names: Vec<String> = names.collect();
        self.text(&format!("{}.", names.join(", ")));
    }

    /// Appends the names of corosync.conf(5) that have no effect.
    fn without_effect(&mut self) {
        self.raw(".SH IGNORED KEYS");
        self.text(
            "The following names of corosync.conf(5) are accepted but have no effect. The daemon logs a note with \
             the reason. Clients can read their values with cmap.",
        );
        self.names(|support| match support {
            Support::Moot(reason) => Some(reason),
            _ => None,
        });
        self.raw(".PP");
        self.text("The following names are passed on to cmap, because other programs read them:");
        self.names(|support| match support {
            Support::Foreign(reader) => Some(reader),
            _ => None,
        });
        self.raw(".PP");
        self.text("For the following names the daemon logs a warning, because the feature is not supported:");
        self.names(|support| match support {
            Support::Missing(reason) => Some(reason),
            _ => None,
        });
    }

    fn names(&mut self, reason: impl Fn(Support) -> Option<&'static str>) {
        for (reason, list) in names(reason) {
            self.raw(".TP");
            self.text(&list.join(", "));
            self.text(&format!("Reason: {reason}."));
        }
    }

    fn key(&mut self, key: &Key) {
        self.raw(".TP");
        self.raw(&format!(".B {}", escaped(key.name)));
        self.text(key.doc);
        let origin = match key.origin {
            Origin::Corosync => "",
            Origin::New => " New: not in corosync.conf(5).",
        };
        self.text(&format!("{}{origin}", facts(key)));
    }

    fn files(&mut self) {
        for (file, what) in [
            ("/etc/corosync/corosync.toml", "the configuration"),
            (
                "/etc/corosync/corosync.conf",
                "the same in the syntax of corosync.conf(5); read if there is no corosync.toml",
            ),
            ("/etc/corosync/authkey", "the shared key of the cluster"),
            (
                "/etc/corosync/uidgid.d/*",
                "further uidgid sections, in TOML if the name ends in .toml",
            ),
            ("/var/lib/corosync", "the state directory"),
        ] {
            self.raw(".TP");
            self.raw(&format!(".I {}", escaped(file)));
            self.text(what);
        }
    }
}

fn escaped(text: &str) -> String {
    let text = text.replace('\\', "\\e").replace('-', "\\-");
    if text.starts_with(['.', '\'']) {
        format!("\\&{text}")
    } else {
        text
    }
}

/// Describes the accepted values and the default of a key.
fn facts(key: &Key) -> String {
    let values = match key.kind {
        Kind::Integer { min, max, .. } if min == max => format!("Always {min}."),
        Kind::Integer { min, max, unit } => format!("From {min} to {max}{}.", unit.suffix()),
        Kind::Boolean => "True or false.".to_owned(),
        Kind::Choice(choices) => {
            let list: Vec<String> = choices
                .iter()
                .map(|choice| format!("\"{choice}\""))
                .collect();
            format!("One of {}.", list.join(", "))
        }
        Kind::Text { bytes_max } => format!("A string of at most {bytes_max} bytes."),
        Kind::Path => "A file name; relative names start at the directory of this file.".to_owned(),
        Kind::Address => "An IP address or a host name.".to_owned(),
        Kind::Dscp => "A number from 0 to 63, or a name.".to_owned(),
        Kind::Account => "A name or a number.".to_owned(),
        Kind::TieBreaker => "\"lowest\", \"highest\", or a list of nodeids.".to_owned(),
        Kind::Any => "A string or a number.".to_owned(),
    };
    let fallback = match key.fallback {
        Fallback::Required(_) => "Required: without it, the section has no effect.".to_owned(),
        Fallback::Default(value) => format!("Default: {value}."),
        Fallback::Derived(how, _) => format!("Default: {how}."),
        Fallback::Absent(meaning, _) => format!("If unset: {meaning}."),
    };
    let local = match key.changed_by {
        ChangedBy::Member => "",
        ChangedBy::Root => " Local: only root on this machine can change it.",
    };
    format!("{values} {fallback}{local}")
}
