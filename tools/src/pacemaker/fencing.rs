//! How Pacemaker would fence a node, according to its CIB.

use std::{fs, time::Duration};

use config::sbd::parse_time;
use roxmltree::{Document, Node};

use super::{
    properties::{
        FENCE_REACTION, FENCING_ACTION, Properties, WATCHDOG_TIMEOUT, pairs_named, parse_interval,
    },
    xml::value,
};

/// A property is given as the options with which `crm_attribute` changes it.
#[derive(Debug, Default)]
pub(crate) struct FencingSettings {
    /// A fence device is configured. An sbd disk needs one, too.
    pub(crate) has_device: bool,
    /// The sum of all fencing delays, which no single fencing exceeds. `None` if one of them is not
    /// understood.
    pub(crate) delays: Option<Duration>,
    /// Each watchdog timeout that can be in effect, with its property.
    pub(crate) watchdog_waits: Vec<(String, WatchdogWait)>,
    /// A name of that property which the fencer ignores, because the CIB has it more than once.
    pub(crate) repeated_watchdog_name: Option<&'static str>,
    /// The properties through which `fence-reaction` can be anything but `panic`.
    pub(crate) other_reactions: Vec<String>,
    /// `stonith-action` can keep a fenced node off.
    pub(super) powers_off: bool,
}

/// How long the fencer waits for a node to reset itself.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum WatchdogWait {
    /// It does not rely on the watchdog.
    Off,
    Fixed(Duration),
    /// Twice `SBD_WATCHDOG_TIMEOUT`.
    TwiceSbds,
    /// With the value as it is written.
    Unknown(String),
}

/// Pacemaker writes it after each change of the configuration.
const STORED_CIB: &str = "/var/lib/pacemaker/cib/cib.xml";

impl FencingSettings {
    pub(crate) fn of(cib: &Document<'_>) -> Self {
        let properties = Properties::of(cib);
        let is = |value: &str, word| value.eq_ignore_ascii_case(word);
        let watchdog_waits = properties.for_fencer(WATCHDOG_TIMEOUT).into_iter();
        let reactions = properties.in_effect(FENCE_REACTION).into_iter();
        let mut actions = properties.in_effect(FENCING_ACTION).into_iter();
        Self {
            has_device: cib.descendants().any(is_device),
            delays: delays(cib.root_element()),
            watchdog_waits: watchdog_waits
                .map(|it| (it.selector, WatchdogWait::parse(it.value)))
                .collect(),
            repeated_watchdog_name: properties.repeated_name(WATCHDOG_TIMEOUT),
            other_reactions: reactions
                .filter(|it| !it.value.as_ref().is_some_and(|value| is(value, "panic")))
                .map(|it| it.selector)
                .collect(),
            powers_off: actions.any(|it| it.value.is_some_and(|value| !is(&value, "reboot"))),
        }
    }

    /// From this node's copy on the disk, for when Pacemaker does not run. `None` if that cannot be
    /// read.
    pub(crate) fn stored() -> Option<Self> {
        let text = fs::read_to_string(STORED_CIB).ok()?;
        Some(Self::of(&Document::parse(&text).ok()?))
    }

    /// Whether a fencing can succeed after a mere wait.
    pub(super) fn may_wait_for_watchdog(&self) -> bool {
        let mut waits = self.watchdog_waits.iter();
        waits.any(|(_, wait)| *wait != WatchdogWait::Off)
    }

    /// Whether every node can fence without a device.
    pub(crate) fn always_waits_for_watchdog(&self) -> bool {
        let mut waits = self.watchdog_waits.iter();
        waits.all(|(_, wait)| *wait != WatchdogWait::Off)
    }
}

impl WatchdogWait {
    fn parse(value: Option<String>) -> Self {
        let Some(text) = value else {
            return Self::Off;
        };
        let negated = text.strip_prefix('-').and_then(parse_time);
        match parse_time(&text) {
            Some(Duration::ZERO) => Self::Off,
            Some(wait) => Self::Fixed(wait),
            None if negated.is_some_and(|time| !time.is_zero()) => Self::TwiceSbds,
            None => Self::Unknown(text),
        }
    }
}

fn is_device(element: Node<'_, '_>) -> bool {
    matches!(element.tag_name().name(), "primitive" | "template")
        && value(element, "class") == "stonith"
}

fn delays(root: Node<'_, '_>) -> Option<Duration> {
    let of_pacemaker = [
        "priority-fencing-delay",
        "pcmk_delay_base",
        "pcmk_delay_max",
    ]
    .into_iter()
    .flat_map(|name| pairs_named(root, name));
    // Fence agents have a parameter of this name, but so have other agents.
    let devices = Vec::from_iter(root.descendants().filter(|it| is_device(*it)));
    let is_of_device = |element: Node<'_, '_>| {
        let template = element.attribute("template");
        is_device(element)
            || (template.is_some() && devices.iter().any(|it| it.attribute("id") == template))
    };
    let of_agents = pairs_named(root, "delay").filter(|pair| pair.ancestors().any(is_of_device));
    of_pacemaker
        .chain(of_agents)
        .map(|pair| longest_delay(value(pair, "value")))
        .try_fold(Duration::ZERO, |sum, delay| sum.checked_add(delay?))
}

/// `pcmk_delay_base` can have a time for each node, as in `alpha:10s;beta:0`.
fn longest_delay(text: &str) -> Option<Duration> {
    if let Some(delay) = parse_interval(text) {
        return Some(delay);
    }
    text.split([';', ' ', '\t'])
        .filter(|entry| !entry.is_empty())
        .map(|entry| parse_interval(entry.rsplit_once(':')?.1))
        .try_fold(Duration::ZERO, |longest, delay| Some(longest.max(delay?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(content: &str) -> FencingSettings {
        FencingSettings::of(&Document::parse(&format!("<cib>{content}</cib>")).unwrap())
    }

    #[test]
    fn all_fencing_delays_add_up_or_are_unknown() {
        const CIB: &str = r#"
            <cluster_property_set><nvpair name="priority-fencing-delay" value="PT10M"/></cluster_property_set>
            <template id="sbd" class="stonith"><nvpair name="pcmk_delay_max" value="30s"/></template>
            <primitive template="sbd">
              <nvpair name="pcmk_delay_base" value="alpha:4s;beta:0"/><nvpair name="delay" value="1"/>
            </primitive>
            <primitive class="ocf"><nvpair name="delay" value="soon"/></primitive>"#;
        assert_eq!(settings(CIB).delays, Some(Duration::from_secs(635)));
        assert_eq!(settings(&CIB.replace("30s", "1.5min")).delays, None);
        assert_eq!(settings("").delays, Some(Duration::ZERO));
    }

    #[test]
    fn a_watchdog_timeout_that_is_not_understood_may_be_in_use() {
        let timeout =
            |value| format!(r#"<nvpair name="stonith-watchdog-timeout" value="{value}"/>"#);
        // The fencer takes this for -1.
        assert!(settings(&timeout("auto")).may_wait_for_watchdog());
        assert!(!settings(&timeout("0ms")).may_wait_for_watchdog());
        assert!(settings(&timeout("10")).always_waits_for_watchdog());
        let twice = settings(&timeout("10").repeat(2));
        assert!(twice.repeated_watchdog_name.is_some() && !twice.always_waits_for_watchdog());
    }
}
