//! The cluster's side of a join: tracks invitations, and admits machines.
//!
//! A thread waits for requests from the loop and, while an invitation is open, for connections. It handles one connection
//! at a time, so a flood of unauthorised connections can delay a join, but nothing else.

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr, TcpListener, TcpStream},
    path::PathBuf,
    sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender, TrySendError},
    task::{Context, Poll},
    thread,
    time::{Duration, Instant},
};

use config::{
    Config,
    edit::{ConfigText, ListedNode},
};
use corosync_client::{Error, cfg, cmap};
use ipc::message::{ClientId, CsError, cfg::Invitation};
use throttle::Throttle;
use tokio::sync::mpsc as answers;
use tracing::{error, info, warn};
use zeroize::Zeroizing;

use super::{
    Welcome, decode_addresses, encode_answer,
    secure_channel::{Channel, Secret, SecretId, id_of},
};

/// The maximum number of open invitations. An administrator adds few machines at a time.
const OPEN_MAX: usize = 16;

/// Interval for checking connections and expired invitations, while there are any.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The maximum number of client requests queued for the thread.
const REQUESTS_MAX: usize = 16;

/// Longest name of a node in bytes.
const NAME_BYTES_MAX: usize = 255;

/// The invitations, as the loop sees them.
#[derive(Debug)]
pub(crate) struct Invitations {
    file: PathBuf,
    instance: Option<String>,
    /// `None` until the first request.
    requests: Option<SyncSender<(ClientId, Invitation)>>,
    done: answers::Sender<(ClientId, CsError)>,
    answers: answers::Receiver<(ClientId, CsError)>,
}

impl Invitations {
    /// Starts with no invitations. `running`: the active configuration.
    pub(crate) fn new(running: &Config) -> Self {
        let (done, answers) = answers::channel(REQUESTS_MAX + 1);
        let (file, instance) = (running.file.clone(), running.ipc.instance.clone());
        Self { file, instance, requests: None, done, answers }
    }

    /// Opens or revokes an invitation for a client. [`Self::poll_answer`] has the result.
    pub(crate) fn ask(&mut self, client: ClientId, invitation: Invitation) {
        let sent = match self.requests() {
            Some(requests) => requests.try_send((client, invitation)),
            None => Err(TrySendError::Disconnected((client, invitation))),
        };
        let code = match sent {
            Ok(()) => return,
            Err(TrySendError::Full(_)) => CsError::Busy,
            Err(TrySendError::Disconnected(_)) => {
                self.requests = None;
                CsError::FailedOperation
            }
        };
        // A client has one request at a time, and gets another answer to the next one.
        let _ = self.done.try_send((client, code));
    }

    /// The next answer to a client.
    pub(crate) fn poll_answer(&mut self, cx: &mut Context<'_>) -> Option<(ClientId, CsError)> {
        match self.answers.poll_recv(cx) {
            Poll::Ready(answer) => answer,
            Poll::Pending => None,
        }
    }

    /// The thread's request queue. Starts the thread if it is not running.
    fn requests(&mut self) -> Option<&SyncSender<(ClientId, Invitation)>> {
        if self.requests.is_none() {
            let (sender, requests) = mpsc::sync_channel(REQUESTS_MAX);
            let host = Inviter::new(self.file.clone(), self.instance.clone());
            let done = self.done.clone();
            match thread::Builder::new().name("join".to_owned()).spawn(move || host.run(&requests, &done)) {
                Ok(_) => self.requests = Some(sender),
                Err(error) => error!(%error, "cannot start the join thread"),
            }
        }
        self.requests.as_ref()
    }
}

/// The thread's state.
struct Inviter {
    file: PathBuf,
    instance: Option<String>,
    /// Invitations by the name of the node.
    open: BTreeMap<String, Open>,
    listeners: Vec<TcpListener>,
    /// Anyone can connect repeatedly, so refusals are rate-limited in the log.
    refusals: Throttle<Instant>,
}

/// An open invitation.
struct Open {
    secret: Secret,
    /// The addresses of the machine starting with link 0. Empty: the machine reports them.
    addresses: Vec<String>,
    until: Instant,
}

impl Inviter {
    fn new(file: PathBuf, instance: Option<String>) -> Self {
        let refusals = Throttle::default();
        Self { file, instance, open: BTreeMap::new(), listeners: Vec::new(), refusals }
    }

    fn run(
        mut self,
        requests: &Receiver<(ClientId, Invitation)>,
        done: &answers::Sender<(ClientId, CsError)>,
    ) {
        loop {
            let request = if self.open.is_empty() {
                requests.recv().map_err(|_| RecvTimeoutError::Disconnected)
            } else {
                requests.recv_timeout(POLL_INTERVAL)
            };
            match request {
                Ok((client, invitation)) => {
                    let code = self.on_request(invitation);
                    self.expire(Instant::now());
                    if done.blocking_send((client, code)).is_err() {
                        return;
                    }
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            self.accept();
            self.expire(Instant::now());
        }
    }

    fn on_request(&mut self, Invitation { seconds, secret, name, addresses }: Invitation) -> CsError {
        if name.is_empty() || name.len() > NAME_BYTES_MAX || name.contains(char::is_control) {
            return CsError::InvalidParam;
        }
        if seconds == 0 {
            let revoked = self.open.remove(&name).is_some();
            if revoked {
                info!(node = name, "invitation revoked");
            }
            return if revoked { CsError::Ok } else { CsError::NotExist };
        }
        if self.open.len() >= OPEN_MAX && !self.open.contains_key(&name) {
            return CsError::Busy;
        }
        if self.listeners.is_empty()
            && let Err(why) = self.listen()
        {
            error!("cannot accept new nodes: {why}");
            return CsError::FailedOperation;
        }
        info!(node = name, seconds, "created a single-use invitation for a new node");
        let addresses = addresses.split_whitespace().map(str::to_owned).collect();
        let until = Instant::now() + Duration::from_secs(seconds.into());
        self.open.insert(name, Open { secret: secret.0.into(), addresses, until });
        CsError::Ok
    }

    /// Listens on the node's address on each link, on the TCP port with the same number as the link's UDP port.
    fn listen(&mut self) -> Result<(), String> {
        let config = config::load(&self.file).map_err(|problems| problems.to_string())?;
        let mut faults = Vec::new();
        for (_, address) in config.cluster.local.bound.iter() {
            match crate::net::listen_tcp(address) {
                Ok(listener) => self.listeners.push(listener),
                Err(error) => faults.push(format!("TCP address {address}: {error}")),
            }
        }
        if self.listeners.is_empty() { Err(faults.join("; ")) } else { Ok(()) }
    }

    fn expire(&mut self, now: Instant) {
        self.open.retain(|node, open| {
            let is_valid = open.until > now;
            if !is_valid {
                info!(node, "invitation expired");
            }
            is_valid
        });
        if self.open.is_empty() {
            self.listeners.clear();
        }
    }

    /// Handles one waiting connection of each link.
    fn accept(&mut self) {
        let accepted: Vec<(TcpStream, SocketAddr)> =
            self.listeners.iter().filter_map(|listener| listener.accept().ok()).collect();
        for (stream, address) in accepted {
            self.expire(Instant::now());
            if let Err(error) = self.greet(stream, address.ip().to_canonical())
                && let Some(suppressed) = self.refusals.admit(Instant::now(), ())
            {
                warn!(%address, %error, suppressed, "refused a join attempt");
            }
        }
    }

    /// Admits a machine if it has an invitation.
    fn greet(&mut self, stream: TcpStream, from: IpAddr) -> io::Result<()> {
        // On some systems, accepted connections inherit the non-blocking mode.
        stream.set_nonblocking(false)?;
        let (mut channel, id) = Channel::accept(stream, |id| Some(self.with(id)?.1.secret.clone()))?;
        let told = decode_addresses(&channel.receive()?).map_err(io::Error::other)?;
        let Some((name, open)) = self.with(id) else { return Ok(()) };
        let name = name.clone();
        info!(node = name, address = %from, "a new node is joining with an invitation");
        let links = self.links(&name, open.addresses.len());
        let answer = choose((&open.addresses, &links), &told, from)
            .and_then(|addresses| self.admit(&name, &addresses));
        match &answer {
            // An invitation is consumed even if the machine does not get the reply.
            Ok(_) => drop(self.open.remove(&name)),
            Err(reason) => warn!(node = name, reason, "the new node cannot join"),
        }
        channel.send(&Zeroizing::new(encode_answer(&answer)))
    }

    fn with(&self, id: SecretId) -> Option<(&String, &Open)> {
        self.open.iter().find(|(_, open)| id_of(&open.secret) == id)
    }

    /// The links of the addresses that the administrator has given.
    fn links(&self, name: &str, count: usize) -> Vec<u8> {
        let text = config::text_of(&self.file).ok().and_then(|text| ConfigText::new(&text, &self.file).ok());
        text.map_or_else(Vec::new, |text| {
            let index = text.nodes().iter().position(|node| node.name.as_deref() == Some(name));
            text.links(index, count)
        })
    }

    /// Adds the machine to the node list of all nodes.
    fn admit(&self, name: &str, addresses: &[(u8, String)]) -> Result<Welcome, String> {
        let present = config::text_of(&self.file).map_err(|error| error.to_string())?;
        let mut text = ConfigText::new(&present, &self.file).map_err(|error| error.to_string())?;
        let nodeid = enlist(&mut text, name, addresses).map_err(|error| error.to_string())?;
        // Also if the list stays as it is: only a quorate ring may replace a node.
        text.raise_version(0).map_err(|error| error.to_string())?;
        self.distribute(text.as_str())?;
        let config = config::load(&self.file).map_err(|problems| problems.to_string())?;
        text.set_local_nodeid(None).map_err(|error| error.to_string())?;
        let file_name = self.file.file_name().unwrap_or_default().to_string_lossy().into_owned();
        Ok(Welcome {
            nodeid,
            file_name,
            text: text.as_str().to_owned(),
            key: config.executive.links.protection.key().cloned(),
            pending_key: config::keyfile::stored(&config.key_file).unwrap_or_default(),
        })
    }

    /// Replaces the configuration of all nodes, as a client of this daemon.
    fn distribute(&self, text: &str) -> Result<(), String> {
        const BUSY_MAX: Duration = Duration::from_secs(10);
        let instance = self.instance.as_deref();
        let told = |error: Error| error.to_string();
        let client = cfg::Client::connect(instance).map_err(told)?;
        match client.with_busy_timeout(BUSY_MAX).replace_config(text, false) {
            Ok(()) => Ok(()),
            Err(Error::Service(CsError::FailedOperation)) => {
                Err("the cluster has no quorum for this change; run `corosyncctl quorum explain` there"
                    .to_owned())
            }
            Err(Error::Service(CsError::Interrupt)) => {
                Err("not all nodes have confirmed the new node list, so it may or \
                may not have this machine: run this command again when the nodes are connected"
                    .to_owned())
            }
            Err(Error::Service(CsError::InvalidParam)) => {
                let reasons = cmap::Client::connect(instance)
                    .and_then(|map| map.get("config.reload_error_message"))
                    .ok()
                    .and_then(|value| value.as_str().map(str::to_owned));
                Err(reasons
                    .unwrap_or_else(|| "the nodes refused the new node list; see their logs".to_owned()))
            }
            Err(error) => Err(format!("the node list cannot be changed: {error}")),
        }
    }
}

/// The addresses of a new machine with their links: those that the administrator has given, or else those that it reports. One of
/// these must be the one from which it has connected.
fn choose(
    (given, links): (&[String], &[u8]),
    told: &[(u8, IpAddr)],
    from: IpAddr,
) -> Result<Vec<(u8, String)>, String> {
    if !given.is_empty() {
        return Ok(links.iter().copied().zip(given.iter().cloned()).collect());
    }
    if !told.iter().any(|(_, address)| *address == from) {
        let own: Vec<String> = told.iter().map(|(_, address)| address.to_string()).collect();
        return Err(format!(
            "the machine has the address {}, but its packets come from {from}, probably through NAT: pass the address \
             at which the nodes reach it to `corosyncctl node add`",
            own.join(" and ")
        ));
    }
    Ok(told.iter().map(|(link, address)| (*link, address.to_string())).collect())
}

/// Adds a node to the list, or sets the addresses of the node with this name. Returns its id.
fn enlist(
    text: &mut ConfigText,
    name: &str,
    addresses: &[(u8, String)],
) -> Result<u32, config::edit::EditError> {
    let nodes = text.nodes();
    let known = nodes.iter().position(|node| node.name.as_deref() == Some(name));
    // An id that was used before may still appear in the logs and votes of other nodes.
    let next = nodes.iter().filter_map(|node| node.nodeid).max().unwrap_or(0).saturating_add(1);
    let nodeid = known.and_then(|index| nodes.get(index)?.nodeid).unwrap_or(next);
    if let Some(index) = known {
        text.change_node(index, "nodeid", Some(&nodeid.to_string()))?;
        for (link, address) in addresses {
            text.change_node(index, &format!("ring{link}_addr"), Some(address))?;
        }
        return Ok(nodeid);
    }
    text.add_node(&ListedNode {
        nodeid: Some(nodeid),
        name: Some(name.to_owned()),
        addresses: addresses.iter().cloned().collect(),
        votes: 1,
    })?;
    Ok(nodeid)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use ipc::message::cfg::InvitationSecret;

    use super::*;

    const TEXT: &str = "\
[[nodelist.node]]
nodeid = 1
name = \"alpha\"
ring0_addr = \"127.0.0.1\"
[[nodelist.node]]
nodeid = 5
name = \"beta\"
ring0_addr = \"127.0.0.2\"
";

    fn ip(text: &str) -> IpAddr {
        text.parse().expect("an address")
    }

    #[test]
    fn a_new_node_gets_the_next_number_and_one_that_is_replaced_keeps_its_own() {
        let mut text = ConfigText::new(TEXT, Path::new("corosync.toml")).expect("TOML");
        let address = |last| vec![(0, format!("127.0.0.{last}"))];
        assert_eq!(enlist(&mut text, "gamma", &address(3)), Ok(6));
        assert_eq!(enlist(&mut text, "beta", &address(4)), Ok(5));
        let listed: Vec<_> =
            text.nodes().into_iter().map(|node| (node.nodeid, node.addresses[&0].clone())).collect();
        let wanted = [(1, "127.0.0.1"), (5, "127.0.0.4"), (6, "127.0.0.3")];
        assert_eq!(listed, wanted.map(|(nodeid, address)| (Some(nodeid), address.to_owned())));
    }

    #[test]
    fn the_administrator_knows_the_address_better_than_the_machine() {
        let told = vec![(0, ip("10.0.0.4")), (1, ip("10.1.0.4"))];
        let both = vec![(0, "10.0.0.4".to_owned()), (1, "10.1.0.4".to_owned())];
        assert_eq!(choose((&[], &[]), &told, ip("10.1.0.4")), Ok(both));
        let given = ["192.0.2.4".to_owned()];
        assert_eq!(choose((&given, &[1]), &told, ip("192.0.2.4")), Ok(vec![(1, "192.0.2.4".to_owned())]));
        let refused = choose((&[], &[]), &told, ip("192.0.2.4")).expect_err("behind a router");
        assert!(refused.starts_with("the machine has the address 10.0.0.4 and 10.1.0.4, but"), "{refused}");
    }

    #[test]
    fn an_invitation_is_renewed_revoked_and_expires() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let file = directory.path().join("corosync.toml");
        let port =
            TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr()).expect("loopback").port();
        std::fs::write(&file, format!("[totem]\nmcastport = {port}\n[system]\nlocal_nodeid = 1\n{TEXT}"))
            .expect("the directory is ours");
        let mut host = Inviter::new(file, None);
        let invite = |seconds, byte, name: &str| Invitation {
            seconds,
            secret: InvitationSecret([byte; 16]),
            name: name.to_owned(),
            addresses: String::new(),
        };
        assert_eq!(host.on_request(invite(0, 0, "gamma")), CsError::NotExist);
        assert_eq!(host.on_request(invite(60, 1, "gamma")), CsError::Ok);
        assert_eq!(host.listeners.len(), 1);
        assert_eq!(host.on_request(invite(60, 2, "gamma")), CsError::Ok);
        let valid = |host: &Inviter, byte| host.with(id_of(&[byte; 16].into())).is_some();
        assert_eq!([valid(&host, 1), valid(&host, 2)], [false, true], "the new one replaces it");
        assert_eq!(host.on_request(invite(0, 0, "gamma")), CsError::Ok);
        host.expire(Instant::now());
        assert!(host.listeners.is_empty(), "no port is open without an invitation");

        assert_eq!(host.on_request(invite(1, 3, "delta")), CsError::Ok);
        host.expire(Instant::now() + Duration::from_secs(2));
        assert!(host.open.is_empty() && host.listeners.is_empty());
        for number in 0..OPEN_MAX {
            assert_eq!(host.on_request(invite(60, 4, &number.to_string())), CsError::Ok);
        }
        assert_eq!(host.on_request(invite(60, 4, "one more")), CsError::Busy);
        assert_eq!(host.on_request(invite(60, 4, "two\nlines")), CsError::InvalidParam);
    }
}
