//! The text format of OpenMetrics 1.0.

use std::{
    fmt::{Display, Write},
    time::Duration,
};

/// An exposition, built one metric family at a time.
#[derive(Debug, Default)]
pub(super) struct Text(String);

/// Labels of a sample, with their values.
pub(super) type Labels = Vec<(&'static str, String)>;

/// All names begin with this.
const PREFIX: &str = "corosync_";

/// Names of units, which are the last word of a family's name.
const UNITS: [&str; 3] = ["seconds", "bytes", "ratio"];

impl Text {
    /// Adds a value that can go up and down.
    pub(super) fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.gauges(name, help, [(Labels::new(), value)]);
    }

    /// Adds a counter, which only increases until the daemon exits.
    pub(super) fn counter(&mut self, name: &str, help: &str, value: u64) {
        self.counters(name, help, [(Labels::new(), value)]);
    }

    /// The same with labels.
    pub(super) fn gauges<V: Display>(
        &mut self,
        name: &str,
        help: &str,
        samples: impl IntoIterator<Item = (Labels, V)>,
    ) {
        self.family("gauge", "", name, help, samples);
    }

    /// The same with labels.
    pub(super) fn counters(
        &mut self,
        name: &str,
        help: &str,
        samples: impl IntoIterator<Item = (Labels, u64)>,
    ) {
        self.family("counter", "_total", name, help, samples);
    }

    /// Adds a duration counter.
    pub(super) fn time(&mut self, name: &str, help: &str, time: Duration) {
        self.family("counter", "_total", name, help, [(Labels::new(), time.as_secs_f64())]);
    }

    /// Adds an info metric: labels on a sample that is always 1.
    pub(super) fn info(&mut self, name: &str, help: &str, samples: impl IntoIterator<Item = Labels>) {
        self.family("info", "_info", name, help, samples.into_iter().map(|labels| (labels, 1)));
    }

    /// The whole text.
    pub(super) fn finish(mut self) -> String {
        self.0 += "# EOF\n";
        self.0
    }

    fn family<V: Display>(
        &mut self,
        kind: &str,
        suffix: &str,
        name: &str,
        help: &str,
        samples: impl IntoIterator<Item = (Labels, V)>,
    ) {
        // Writing to a string cannot fail.
        let _ = writeln!(self.0, "# TYPE {PREFIX}{name} {kind}");
        if let Some(unit) = UNITS.iter().find(|unit| name.ends_with(*unit)) {
            let _ = writeln!(self.0, "# UNIT {PREFIX}{name} {unit}");
        }
        let _ = writeln!(self.0, "# HELP {PREFIX}{name} {help}");
        for (labels, value) in samples {
            let labels: Vec<String> =
                labels.iter().map(|(name, value)| format!("{name}=\"{}\"", escaped(value))).collect();
            let labels = if labels.is_empty() { String::new() } else { format!("{{{}}}", labels.join(",")) };
            let _ = writeln!(self.0, "{PREFIX}{name}{suffix}{labels} {value}");
        }
    }
}

fn escaped(value: &str) -> String {
    value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn families_read_like_this() {
        let mut text = Text::default();
        text.gauge("token_timeout_seconds", "How long.", 1.5);
        text.counters("events", "What happened.", [(vec![("kind", "a\"b\\".to_owned())], 3)]);
        text.info("build", "The version.", [vec![("version", "1".to_owned())]]);
        assert_eq!(
            text.finish(),
            "# TYPE corosync_token_timeout_seconds gauge\n\
             # UNIT corosync_token_timeout_seconds seconds\n\
             # HELP corosync_token_timeout_seconds How long.\n\
             corosync_token_timeout_seconds 1.5\n\
             # TYPE corosync_events counter\n\
             # HELP corosync_events What happened.\n\
             corosync_events_total{kind=\"a\\\"b\\\\\"} 3\n\
             # TYPE corosync_build info\n\
             # HELP corosync_build The version.\n\
             corosync_build_info{version=\"1\"} 1\n\
             # EOF\n"
        );
    }
}
