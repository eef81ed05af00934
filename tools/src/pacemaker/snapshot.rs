//! The part of the CIB's status that pacemaker forgets when it stops, and that no probe finds
//! again.

use std::{fs, time::Duration};

use jiff::Timestamp;
use quick_xml::events::BytesStart;
use serde::{Deserialize, Serialize};

use super::cib::{Attributes, Cib, is_true};
use crate::{
    Failure,
    program::{Program, run},
    say,
};

/// What one node has seen before its pacemaker stopped.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) struct Snapshot {
    /// After a reboot, the resources that the snapshot describes are gone.
    boot_id: String,
    node: String,
    /// The node's transient attributes, such as promotion scores and fail counts.
    attributes: Attributes,
    /// They are lost when pacemaker stops on all nodes together.
    tickets: Vec<Ticket>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
struct Ticket {
    name: String,
    state: Attributes,
    /// The site that booth has named as its holder. `None` if booth does not manage it, or has not
    /// answered.
    holder: Option<String>,
}

impl Snapshot {
    pub(super) fn take(cib: &Cib, node: &str) -> Self {
        let ticket = |(name, state): (&String, &Attributes)| Ticket {
            name: name.clone(),
            state: state.clone(),
            holder: holder(name, state),
        };
        Self {
            boot_id: boot_id(),
            node: node.to_owned(),
            attributes: cib.attributes.get(node).cloned().unwrap_or_default(),
            tickets: cib.tickets.iter().map(ticket).collect(),
        }
    }

    /// Sets the attributes that the CIB lacks. One that an agent has set since is newer. Fails
    /// until none is missing.
    pub(super) fn restore_attributes(&self, cib: &Cib) -> Result<(), Failure> {
        // Pacemaker erases a node's attributes when it joins.
        if !cib.online.contains(&self.node) {
            return Err(Failure::new(
                "pacemaker on this node has not joined the cluster yet",
            ));
        }
        if self.boot_id != boot_id() {
            return Ok(());
        }
        let mut result = Ok(());
        for (name, value) in &self.attributes {
            if !cib.attributes[&self.node].contains_key(name) {
                run(&[
                    "attrd_updater",
                    &format!("--name={name}"),
                    &format!("--update={value}"),
                ])?;
                result = Err(Failure::new(format_args!(
                    "the node attribute {name} is not in the CIB yet"
                )));
            }
        }
        result
    }

    /// Adds what the CIB lacks of each ticket. What booth or an administrator has written since is
    /// newer.
    pub(super) fn restore_tickets(&self, cib: &Cib) -> Result<(), Failure> {
        if self.boot_id != boot_id() {
            return Ok(());
        }
        for ticket in &self.tickets {
            let present = cib.tickets.get(&ticket.name);
            let mut missing = ticket.state.clone();
            missing.retain(|name, _| present.is_none_or(|state| !state.contains_key(name)));
            if missing
                .get("granted")
                .is_some_and(|granted| is_true(granted))
                && !ticket.is_still_held(
                    Timestamp::now(),
                    holder(&ticket.name, &ticket.state).as_deref(),
                )
            {
                say(&format!(
                    "the ticket {} is not granted again: it has expired, or booth does not \
                     confirm it",
                    ticket.name
                ));
                missing.remove("granted");
            }
            if !missing.is_empty() {
                missing.insert("id".to_owned(), ticket.name.clone());
                let xml = ticket_xml(&missing);
                run(&[
                    "cibadmin",
                    "--modify",
                    "--scope",
                    "status",
                    "--xml-text",
                    &xml,
                ])?;
            }
        }
        Ok(())
    }
}

impl Ticket {
    /// While pacemaker was stopped, booth could not tell it that the ticket has gone to another
    /// site. Granting it again would let both sites run the resources.
    fn is_still_held(&self, now: Timestamp, holder: Option<&str>) -> bool {
        // If booth has not answered, then or now, it may have given the ticket away.
        if self.holder.is_some() || self.state.contains_key(BOOTH_TERM) {
            return holder.is_some() && self.holder.as_deref() == holder;
        }
        let expires = self
            .state
            .get("expires")
            .and_then(|time| time.parse::<i64>().ok());
        expires.is_none_or(|expires| now.as_second() < expires)
    }
}

/// Only booth writes this attribute of a ticket.
const BOOTH_TERM: &str = "term";

/// Asks booth which site holds a ticket.
fn holder(ticket: &str, state: &Attributes) -> Option<String> {
    state.get(BOOTH_TERM)?;
    let instance = state.get("booth-cfg-name").map_or("booth", String::as_str);
    let list = Program::new(&["booth", "list", "-c", instance])
        .within(Duration::from_secs(5))
        .run()
        .ok()?;
    let start = format!("ticket: {ticket}, leader: ");
    let rest = list.lines().find_map(|line| line.strip_prefix(&start))?;
    rest.split([',', ' ']).next().map(str::to_owned)
}

/// The part of the CIB's status that sets these attributes of a ticket.
fn ticket_xml(attributes: &Attributes) -> String {
    let pairs = attributes
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_str()));
    let element = BytesStart::new("ticket_state").with_attributes(pairs);
    format!("<status><tickets><{}/></tickets></status>", &*element)
}

fn boot_id() -> String {
    fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_attributes_of_a_ticket_reach_the_cib_unchanged() {
        let value = "<a b=\"c\">&amp;'\n\t\r ü";
        let xml = ticket_xml(&[("note".to_owned(), value.to_owned())].into());
        let document = roxmltree::Document::parse(&xml).unwrap();
        let ticket = document.descendants().next_back().unwrap();
        assert_eq!(ticket.tag_name().name(), "ticket_state");
        assert_eq!(ticket.attribute("note"), Some(value));
    }

    #[test]
    fn a_ticket_of_booth_is_not_held_if_booth_has_not_answered() {
        let ticket = Ticket {
            name: "site".to_owned(),
            state: [(BOOTH_TERM.to_owned(), "1".to_owned())].into(),
            holder: None,
        };
        for holder in [None, Some("192.0.2.9")] {
            assert!(!ticket.is_still_held(Timestamp::UNIX_EPOCH, holder));
        }
    }

    #[test]
    fn a_ticket_that_may_have_gone_to_another_site_is_not_held() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let mut ticket = Ticket {
            name: "site".to_owned(),
            state: Attributes::new(),
            holder: None,
        };
        assert!(
            ticket.is_still_held(at(500), None),
            "it was granted by hand"
        );

        ticket.state.insert("expires".to_owned(), "100".to_owned());
        assert!(ticket.is_still_held(at(99), None) && !ticket.is_still_held(at(100), None));

        ticket.holder = Some("192.0.2.1".to_owned());
        assert!(
            ticket.is_still_held(at(500), Some("192.0.2.1")),
            "booth has renewed it"
        );
        assert!(
            !ticket.is_still_held(at(99), Some("192.0.2.2")) && !ticket.is_still_held(at(99), None)
        );
    }
}
