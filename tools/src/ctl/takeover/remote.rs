//! A connection to a node, and the script that carries out commands there.

use std::{
    io::{self, BufRead as _, BufReader, Write as _},
    process::{Child, ChildStdin, ChildStdout, Command, Stdio},
    sync::{Arc, Mutex, PoisonError, Weak},
    thread,
    time::Duration,
};

/// What runs on each node. Its comments describe how the nodes recover if this command is interrupted.
const AGENT: &str = "/usr/libexec/corosync-rs/takeover-agent";

/// How often each node is told that this command is still running. The script waits for four seconds.
const HEARTBEAT: Duration = Duration::from_secs(1);

/// No prompts, because all nodes are connected at once; keepalives detect a dead node.
const SSH: [&str; 9] = [
    "-oBatchMode=yes",
    "-oConnectTimeout=5",
    "-oServerAliveInterval=1",
    "-oServerAliveCountMax=3",
    // A connection shared with other programs would use their settings.
    "-oControlPath=none",
    "-T",
    "-l",
    "root",
    "--",
];

/// A node that runs the script.
#[derive(Debug)]
pub(super) struct Node {
    /// The nodeid, as the script prints it.
    pub(super) id: String,
    pub(super) name: String,
    /// Whether the connection has ended.
    pub(super) is_lost: bool,
    child: Child,
    /// `None` when this side has closed the connection.
    input: Option<Arc<Mutex<ChildStdin>>>,
    output: BufReader<ChildStdout>,
}

/// The answer to a command.
#[derive(Debug)]
pub(super) struct Answer {
    pub(super) end: End,
    /// What the command has printed.
    pub(super) lines: Vec<String>,
}

/// How a command has ended.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum End {
    Done,
    Failed,
    /// The connection has ended. The command may still be running.
    Lost,
}

impl Node {
    /// Starts the script on another machine, or locally if no host is given. It does not wait for the connection.
    pub(super) fn connect(id: &str, name: &str, host: Option<&str>) -> io::Result<Self> {
        let start = format!(
            "test -x {AGENT} || {{ echo the package corosync-rs is not installed; exit 1; }}; exec {AGENT} attend"
        );
        let mut command = Command::new(if host.is_some() { "ssh" } else { "sh" });
        match host {
            None => command.args(["-c", &start]),
            // ssh joins the words, and the remote user's shell, which may be another one, splits them again.
            Some(host) => command.args(SSH).args([host, "sh", "-c", &format!("'{start}'")]),
        };
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let input = Arc::new(Mutex::new(child.stdin.take().expect("the input is piped")));
        let output = BufReader::new(child.stdout.take().expect("the output is piped"));
        keep_lease(Arc::downgrade(&input));
        Ok(Self {
            id: id.to_owned(),
            name: name.to_owned(),
            is_lost: false,
            child,
            input: Some(input),
            output,
        })
    }

    /// The same connection, for a node whose names were not known before.
    pub(super) fn renamed(mut self, id: &str, name: &str) -> Self {
        (self.id, self.name) = (id.to_owned(), name.to_owned());
        self
    }

    /// Sends a command to the node, and waits until it has finished.
    pub(super) fn ask(&mut self, command: &str) -> Answer {
        if let Some(input) = &self.input {
            // If the connection has ended, so has the output.
            let _ = write(input, format!("{command}\n").as_bytes());
        }
        let mut lines = Vec::new();
        loop {
            let mut line = Vec::new();
            if !matches!(self.output.read_until(b'\n', &mut line), Ok(1..)) {
                self.is_lost = true;
                return Answer { end: End::Lost, lines };
            }
            let line = String::from_utf8_lossy(&line).trim_end().to_owned();
            match line.strip_prefix("= ") {
                Some("0") => return Answer { end: End::Done, lines },
                Some(_) => return Answer { end: End::Failed, lines },
                None => lines.push(line),
            }
        }
    }
}

impl Drop for Node {
    /// Waits until the script has exited, so that it leaves nothing behind.
    fn drop(&mut self) {
        self.input = None;
        // A failure here cannot be handled.
        let _ = self.child.wait();
    }
}

fn write(input: &Mutex<ChildStdin>, bytes: &[u8]) -> io::Result<()> {
    let mut input = input.lock().unwrap_or_else(PoisonError::into_inner);
    input.write_all(bytes)?;
    input.flush()
}

/// Sends empty lines until the connection ends.
fn keep_lease(input: Weak<Mutex<ChildStdin>>) {
    thread::spawn(move || {
        while let Some(input) = input.upgrade() {
            if write(&input, b"\n").is_err() {
                return;
            }
            drop(input);
            thread::sleep(HEARTBEAT);
        }
    });
}

#[cfg(test)]
mod tests {
    use std::{
        fs,
        process::{Command, Output},
    };

    /// A directory with the script, which keeps its own files there.
    fn directory() -> tempfile::TempDir {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = |name: &str| directory.path().join(name).display().to_string();
        let script = include_str!("../../../../packaging/takeover-agent")
            .replace("/var/lib/corosync-takeover", &path("takeover"))
            .replace("/run/corosync-takeover", &path("lease"));
        fs::create_dir(path("takeover")).expect("the directory is ours");
        fs::write(path("agent"), script).expect("the directory is ours");
        directory
    }

    /// Runs shell commands that use the functions of the script.
    fn call(directory: &tempfile::TempDir, commands: &str) -> Output {
        let mut shell = Command::new("sh");
        let commands = format!("set -- none; . ./agent\n{commands}");
        shell.args(["-c", &commands]).current_dir(directory.path()).output().expect("run sh")
    }

    /// Lets the script end a maintenance. Returns what it prints, and the commands that pacemaker has got. `refused`: a part
    /// of a command that pacemaker does not carry out.
    fn supervise(refused: &str) -> (Output, String) {
        let directory = directory();
        let path = |name: &str| directory.path().join(name).display().to_string();
        fs::write(path("takeover/plan"), "services=' pacemaker.service'\n").expect("the directory is ours");
        // The script calls all programs of the cluster through `timeout`.
        let pacemaker = r#"
            log=$1 refused=$2 agent=$3
            timeout() {
                shift
                echo "$*" >>"$log"
                case $* in
                    *"$refused"*) return 1 ;;
                    *--query*corosync-takeover) echo true/2s ;;
                    crmadmin*) echo S_IDLE ;;
                esac
            }
            set -- supervise
            . "$agent"
        "#;
        let mut shell = Command::new("sh");
        shell.args(["-c", pacemaker, "sh", &path("log"), refused, &path("agent")]);
        let output = shell.output().expect("run sh");
        (output, fs::read_to_string(path("log")).expect("pacemaker is asked"))
    }

    #[test]
    fn the_daemon_cannot_put_a_command_into_the_plan() {
        let directory = directory();
        let commands = r#"
            printf '#!/bin/sh\necho "system.state_dir (str) = /x\\$(touch ran)"\n' >corosync-cmapctl
            chmod +x corosync-cmapctl
            systemctl() { :; }
            PATH=$PWD:$PATH at_boot=at_boot
            begin 3"#;
        let said = String::from_utf8_lossy(&call(&directory, commands).stdout).into_owned();
        assert!(said.contains("system.state_dir has other characters"), "{said}");
        assert!(!directory.path().join("takeover/plan").exists());
    }

    #[test]
    fn attributes_are_restored_by_any_version_of_pacemaker_when_the_node_has_joined() {
        let directory = directory();
        let path = |name: &str| directory.path().join(name);
        fs::write(path("takeover/attributes"), "fail-count-work 2\nscore 7\n")
            .expect("the directory is ours");
        // Versions before 2.1.5 have no attribute with the feature set.
        let restore = |joined: &str| {
            let pacemaker = format!(
                r#"
                    timeout() {{
                        shift
                        echo "$*" >>log
                        case $* in
                            crm_node*) echo node2 ;;
                            cibadmin*) {joined} ;;
                            *--query*) return 1 ;;
                        esac
                    }}
                    restore_attributes
                "#
            );
            call(&directory, &pacemaker).status.success()
        };
        assert!(!restore("return 105") && path("takeover/attributes").exists());
        assert!(restore("echo \"/cib/status/node_state[@id='2']\""));
        let commands = fs::read_to_string(path("log")).expect("pacemaker is asked");
        let updates: Vec<&str> = commands.lines().filter(|command| command.contains("--update")).collect();
        let expected = ["fail-count-work --update 2", "score --update 7"];
        assert_eq!(updates, expected.map(|attribute| format!("attrd_updater --name {attribute}")));
        assert!(!path("takeover/attributes").exists());
    }

    #[test]
    fn proxmox_ha_manager_is_disarmed_during_the_change_if_it_can_be() {
        // A stand-in for the HA manager, with the answers of Proxmox VE 9.2. Earlier versions do not show whether it is armed.
        const MANAGER: &str = r#"
            cat >ha-manager <<'END'
#!/bin/sh
case $* in
    status) cat state ;;
    "crm-command disarm-ha freeze") echo "fencing disarmed" >state ;;
    "crm-command arm-ha") echo "fencing armed" >state ;;
    *) exit 1 ;;
esac
END
            chmod +x ha-manager
            PATH=$PWD:$PATH armed=$PWD/armed
        "#;
        let directory = directory();
        let said = |commands: &str| {
            let output = call(&directory, &format!("{MANAGER}\n{commands}"));
            assert!(output.status.success(), "{output:?}");
            String::from_utf8_lossy(&output.stdout).into_owned()
        };
        let disarmed = "the HA manager is disarmed: guests keep running unmanaged\nfencing disarmed\n";
        assert_eq!(said("echo 'fencing armed' >state; disarm && test -e armed && cat state"), disarmed);
        let armed = "the HA manager is armed again\nfencing armed\n";
        assert_eq!(said("supervise && ! test -e armed && cat state"), armed);
        assert_eq!(said("echo 'quorum OK' >state; disarm && ! test -e armed && cat state"), "quorum OK\n");
    }

    #[test]
    fn files_are_compared_without_what_belongs_to_one_node() {
        let directory = directory();
        let common = |text: &str| {
            fs::write(directory.path().join("corosync.conf"), text).expect("the directory is ours");
            let output = call(&directory, "common_settings <corosync.conf");
            assert!(output.status.success(), "{output:?}");
            String::from_utf8_lossy(&output.stdout).into_owned()
        };
        let nodes = "nodelist {\n  node {\n    nodeid: 1\n    ring0_addr: fe80::1\n  }\n}\n";
        let one = common(&format!(
            "totem {{\n  version: 2\n  interface {{\n    bindnetaddr: 10.0.0.1\n  }}\n}}\n{nodes}system {{\n  local_nodeid: 1\n}}\n"
        ));
        let other = common(&format!(
            "# Node 2\ntotem{{\n\tversion:2\n\tinterface{{\n\t\tbindnetaddr: 10.0.0.2\n\t}}\n}}\n\n{nodes}logging {{\n  \
             logger_subsys {{\n    subsys: QDEVICE\n  }}\n  debug: on\n}}\n"
        ));
        assert_eq!(one, other);
        assert!(one.contains("ring0_addr: fe80::1\n") && !one.contains("local_nodeid"), "{one}");
        assert_ne!(
            one,
            common(&format!("totem {{\n  version: 2\n  interface {{\n  }}\n  token: 2000\n}}\n{nodes}"))
        );
    }

    #[test]
    fn the_previous_settings_are_forgotten_only_when_pacemaker_has_them_again() {
        const FORGOTTEN: &str = "crm_attribute --name corosync-takeover --delete";
        let (output, commands) = supervise("nothing");
        assert!(output.status.success(), "{output:?}");
        let settings = commands.lines().filter(|command| command.starts_with("crm_attribute --name"));
        let expected =
            ["maintenance-mode --update true", "dc-deadtime --update 2s", "corosync-takeover --delete"];
        assert_eq!(
            settings.collect::<Vec<_>>(),
            expected.map(|setting| format!("crm_attribute --name {setting}"))
        );
        for refused in ["maintenance-mode --update", "dc-deadtime --update"] {
            let (output, commands) = supervise(refused);
            assert!(!output.status.success() && !commands.contains(FORGOTTEN), "{output:?}\n{commands}");
        }
    }
}
