//! The host names of nodes that have no name in the configuration.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    process::{Child, Command, Stdio},
    thread,
    time::{Duration, Instant},
};

/// Host names as this machine resolves them: from `/etc/hosts`, from a name server, and so on.
#[derive(Debug, Default)]
pub(super) struct HostNames {
    /// `None` for an address without a name. A name server that is down is queried only once, so
    /// that it delays the first report and no later one.
    found: BTreeMap<String, Option<String>>,
}

/// Total timeout for all lookups. A node whose name is not resolved is shown by address.
const LOOK_UP_MAX: Duration = Duration::from_secs(1);

/// How often the running lookups are checked.
const LOOK_PERIOD: Duration = Duration::from_millis(5);

impl HostNames {
    /// Looks up these addresses. Entries that are already host names get no other name.
    pub(super) fn look_up(&mut self, addresses: BTreeSet<String>) {
        let mut running = BTreeMap::new();
        for address in addresses {
            if !self.found.contains_key(&address) {
                let process = start(&address);
                running.insert(address, process);
            }
        }
        let end = Instant::now() + LOOK_UP_MAX;
        let is_running = |process: &mut Child| matches!(process.try_wait(), Ok(None));
        while running.values_mut().flatten().any(is_running) && Instant::now() < end {
            thread::sleep(LOOK_PERIOD);
        }
        for (address, process) in running {
            self.found.insert(address, process.and_then(name));
        }
    }

    /// The host name of an address that was looked up.
    pub(super) fn get(&self, address: &str) -> Option<&str> {
        self.found.get(address)?.as_deref()
    }
}

/// Starts a lookup in a child process, because the library call cannot be cancelled if DNS does not
/// respond.
fn start(address: &str) -> Option<Child> {
    address.parse::<IpAddr>().ok()?;
    let mut command = Command::new("getent");
    command
        .args(["hosts", address])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null());
    command.spawn().ok()
}

/// Finishes a lookup and returns the name, if one was found.
fn name(mut process: Child) -> Option<String> {
    // This fails if the process has already exited.
    let _ = process.kill();
    let output = process.wait_with_output().ok()?;
    // The address, the canonical name, and aliases.
    String::from_utf8_lossy(&output.stdout)
        .split_whitespace()
        .nth(1)
        .map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_get_their_names_and_names_stay_as_they_are() {
        let mut names = HostNames::default();
        let asked = ["127.0.0.1", "node1", "not an address"].map(str::to_owned);
        names.look_up(asked.into());
        assert_eq!(names.get("127.0.0.1"), Some("localhost"));
        assert_eq!(names.get("node1"), None);
        assert_eq!(names.get("10.0.0.1"), None, "it was not looked up");
    }
}
