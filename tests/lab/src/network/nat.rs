//! A router on link 0 that forwards a UDP port to one machine behind it, with IPv4 and IPv6.

use std::process::Command;

use super::{Namespace, Network, feed, ip};
use crate::NodeNumber;

/// The router, and the machine behind it.
#[derive(Debug)]
pub struct Nat {
    /// The router has the addresses of a node with this number.
    number: NodeNumber,
    router: Namespace,
    inside: Namespace,
    /// Counts the reconnections. Each flow is marked with the count at its start.
    line: u32,
}

impl Nat {
    /// Connects a router that forwards no port yet.
    #[must_use]
    pub fn new(network: &Network, number: NodeNumber) -> Self {
        let nat = Self {
            number,
            router: Namespace::new(),
            inside: Namespace::new(),
            line: 0,
        };
        nat.boot(network);
        nat
    }

    /// The machine behind the router.
    #[must_use]
    pub fn inside(&self) -> &Namespace {
        &self.inside
    }

    /// Forwards the flows to this port that begin from now on.
    pub fn forward(&self, port: u16) {
        self.apply(&format!(
            "add rule inet router ports udp dport {port} dnat ip to {INNER_IPV4}2\n\
             add rule inet router ports udp dport {port} dnat ip6 to {INNER_IPV6}2\n"
        ));
    }

    /// The router forgets all flows, and forwards no port.
    pub fn reboot(&mut self, network: &Network) {
        self.router.enter(|| ip("link del wan\nlink del lan\n"));
        self.router = Namespace::new();
        self.boot(network);
    }

    /// The line reconnects: all present flows are dropped from now on, and new ones work.
    pub fn reconnect(&mut self) {
        self.line += 1;
        self.apply(&format!(
            "flush chain inet router line\n\
             add rule inet router line ct mark 0 ct mark set {0}\n\
             add rule inet router line ct mark != {0} drop\n",
            self.line + 1
        ));
    }

    fn boot(&self, network: &Network) {
        let Self { number, line, .. } = self;
        // The rules come first, so that the router tracks each flow from its first packet.
        self.apply(&format!(
            "add table inet router\n\
             add chain inet router ports {{ type nat hook prerouting priority dstnat; }}\n\
             add chain inet router out {{ type nat hook postrouting priority srcnat; }}\n\
             add rule inet router out oifname wan masquerade\n\
             add chain inet router line {{ type filter hook forward priority filter; }}\n\
             add rule inet router line ct mark set {}\n",
            line + 1
        ));
        let ipv4 = Network::address(*number);
        let ipv6 = Network::ipv6_address_on(0, *number);
        let (switch, inside) = (network.switch.path(), self.inside.path());
        self.router.enter(|| {
            for setting in ["ipv4/ip_forward", "ipv6/conf/all/forwarding"] {
                std::fs::write(format!("/proc/sys/net/{setting}"), "1").expect("write a setting");
            }
            // Otherwise the new interfaces could not resolve IPv6 neighbours for a second or two.
            std::fs::write("/proc/sys/net/ipv6/conf/default/accept_dad", "0")
                .expect("write a setting");
            ip(&format!(
                "link add wan address 02:00:00:00:01:{number:02x} type veth \
                 peer name nat{number} netns {switch}\n\
                 addr add {ipv4}/24 dev wan\naddr add {ipv6}/64 dev wan\nlink set wan up\n\
                 link add lan type veth peer name eth0 netns {inside}\n\
                 addr add {INNER_IPV4}1/24 dev lan\naddr add {INNER_IPV6}1/64 dev lan\n\
                 link set lan up\n"
            ));
        });
        self.inside.enter(|| {
            ip(&format!(
                "addr add {INNER_IPV4}2/24 dev eth0\naddr add {INNER_IPV6}2/64 dev eth0 nodad\n\
                 link set eth0 up\n\
                 route add default via {INNER_IPV4}1\nroute add ::/0 via {INNER_IPV6}1\n"
            ));
        });
        network
            .switch
            .enter(|| ip(&format!("link set nat{number} master br0 up\n")));
    }

    fn apply(&self, rules: &str) {
        self.router
            .enter(|| feed(Command::new("nft").args(["-f", "-"]), rules));
    }
}

/// The addresses behind the router, without their last digit.
const INNER_IPV4: &str = "10.78.0.";
const INNER_IPV6: &str = "fd78::";
