//! Tells text that is an IP address, or could be a host name, from text that can never be either.
//!
//! The daemon waits for a name that does not resolve, because DNS may come up later than it does.
//! So the resolver gets only what it could find some day.

use std::net::{IpAddr, Ipv6Addr};

use crate::{diagnostic::quoted, pasted};

/// Checks the form of an IP address or a host name. Nothing is looked up.
///
/// # Errors
/// A message that quotes the text, and says what to write.
pub fn check(text: &str) -> Result<(), String> {
    problem(text).map_or(Ok(()), |problem| {
        Err(format!(
            "{} is neither an IP address nor a host name: {problem}",
            quoted(text)
        ))
    })
}

/// The same for `HOST`, `HOST:PORT` or `[IPV6]:PORT`.
///
/// # Errors
/// As for [`check`].
pub fn check_with_port(text: &str) -> Result<(), String> {
    match split_port(text) {
        Some((host, port)) if port.parse::<u16>().is_ok_and(|port| port > 0) => check(host),
        Some(_) => Err(format!(
            "the port of {} must be between 1 and 65535",
            quoted(text)
        )),
        None => check(text),
    }
}

/// The host without brackets, and the digits of the port.
fn split_port(text: &str) -> Option<(&str, &str)> {
    let (host, port) = text.rsplit_once(':').filter(|(_, port)| is_number(port))?;
    match host.strip_prefix('[') {
        Some(host) => Some((host.strip_suffix(']')?, port)),
        None => (!host.contains(':')).then_some((host, port)),
    }
}

fn problem(text: &str) -> Option<String> {
    if text.parse::<IpAddr>().is_ok() {
        return None;
    }
    if let Some(character) = pasted::find(text) {
        return Some(format!("it has {character}"));
    }
    let advice = if text.contains("://") {
        "write only the host, not a URL"
    } else if text.contains('/') {
        "write the address without a prefix length or netmask"
    } else if text.contains([' ', ',']) {
        "write only one address, without spaces or commas"
    } else if split_port(text).is_some() {
        "write it without a port; totem.mcastport sets that"
    } else if text.contains(['[', ']']) {
        "write the address without brackets"
    } else if let Some((address, zone)) = text.split_once('%') {
        zone_problem(address, zone)?
    } else if text.contains(':') {
        "an IPv6 address has eight groups of up to four hexadecimal digits, or fewer and one `::`"
    } else {
        return name_problem(text);
    };
    Some(advice.to_owned())
}

/// The resolver takes an interface's name after a link-local address, and its number after any IPv6
/// address.
fn zone_problem(address: &str, zone: &str) -> Option<&'static str> {
    match address.parse::<Ipv6Addr>() {
        Ok(_) if zone.is_empty() => Some("the name of an interface must follow `%`"),
        Ok(address) if address.is_unicast_link_local() || is_number(zone) => None,
        _ => Some("only a link-local IPv6 address takes `%` and an interface"),
    }
}

fn name_problem(text: &str) -> Option<String> {
    // RFC 1123 has no underscore, but /etc/hosts and most name servers accept it.
    let is_allowed = |letter: &char| letter.is_ascii_alphanumeric() || "-_.".contains(*letter);
    if let Some(letter) = text.chars().find(|letter| !is_allowed(letter)) {
        return Some(format!("it has the character `{letter}`"));
    }
    let labels: Vec<&str> = text.strip_suffix('.').unwrap_or(text).split('.').collect();
    let numbers = labels.iter().filter(|label| is_number(label)).count();
    // For example 192.0.2, 192.0.2.256 or 192.0.2.X.
    if numbers == labels.len() || labels.len() == 4 && numbers == 3 {
        return ipv4_problem(text).map(str::to_owned);
    }
    let is_valid = |label: &&str| (1..=63).contains(&label.len());
    (text.starts_with('-') || !labels.iter().all(is_valid)).then(|| {
        "a host name begins with a letter or digit, and has 1 to 63 characters between its dots"
            .to_owned()
    })
}

/// The resolver would read 192.0.2 as 192.0.0.2, and 192.0.2.010 as 192.0.2.8.
fn ipv4_problem(text: &str) -> Option<&'static str> {
    let parts: Vec<&str> = text.split('.').collect();
    if parts.len() != 4 || parts.iter().any(|part| part.parse::<u8>().is_err()) {
        return Some("an IPv4 address has four numbers from 0 to 255");
    }
    // Up to 007, both readings agree.
    let is_octal = |part: &&str| part.starts_with('0') && part.parse().is_ok_and(|it: u8| it > 7);
    parts
        .iter()
        .any(is_octal)
        .then_some("write it without leading zeros, which make a number octal")
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_resolver_can_find_passes() {
        let texts = "192.0.2.1 192.000.002.007 :: 2001:DB8::1 ::ffff:192.0.2.1 fe80::1%eth0.100 \
                     2001:db8::1%2 alpha ALPHA.example.org. alpha_ring1 node1.0 1st \
                     192.0.2.1.example.org 192-0-2-1 xn--mnchen-3ya.example";
        for text in texts.split(' ') {
            assert_eq!(check(text), Ok(()));
            assert_eq!(check_with_port(text), Ok(()));
        }
    }

    #[test]
    fn a_port_is_split_off_before_the_host_is_checked() {
        for text in ["192.0.2.3:7", "[2001:db8::3]:7", "gamma:65535"] {
            assert_eq!(check_with_port(text), Ok(()));
        }
        for (text, cause) in [
            ("gamma:0", "between 1 and 65535"),
            ("192.0.2.3:65536", "between 1 and 65535"),
            ("192.0.2.010:5404", "leading zeros"),
            ("192.0.2.3/24", "prefix"),
            ("udp://gamma:5404", "URL"),
            ("[2001:db8::3]", "brackets"),
            ("root@gamma", "`@`"),
        ] {
            let message = check_with_port(text).expect_err(text);
            assert!(message.contains(cause), "{message}");
        }
    }
}
