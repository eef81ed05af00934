//! Metric families, and their text for Prometheus.

use std::{collections::BTreeMap, fmt};

use api::{Link, NodeState};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, NoLabelSet, prometheus_text, text},
    metrics::MetricType::{self, Counter, Gauge},
    registry::Registry,
};

/// The text formats.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Format {
    Prometheus,
    OpenMetrics,
}

impl Format {
    /// The format that an `Accept` header prefers. Every scraper reads that of Prometheus.
    pub(super) fn accepted(header: Option<&str>) -> Self {
        let weight = |media_type: &str| {
            let ranges = header
                .unwrap_or_default()
                .split(',')
                .filter(|range| range.trim().starts_with(media_type));
            let weight = |range: &str| {
                range
                    .split(';')
                    .find_map(|part| part.trim().strip_prefix("q=")?.parse().ok())
            };
            ranges
                .map(|range| weight(range).unwrap_or(1.0))
                .fold(0.0, f32::max)
        };
        if weight("application/openmetrics-text") > weight("text/plain") {
            Self::OpenMetrics
        } else {
            Self::Prometheus
        }
    }

    pub(super) const fn content_type(self) -> &'static str {
        match self {
            Self::Prometheus => "text/plain; version=0.0.4; charset=utf-8",
            Self::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
        }
    }
}

/// The metric families at one moment.
#[derive(Debug, Default)]
pub(super) struct Metrics(Vec<Family>);

/// All samples with one name.
#[derive(Debug)]
pub(super) struct Family {
    kind: MetricType,
    name: &'static str,
    help: &'static str,
    samples: Vec<Sample>,
}

#[derive(Debug)]
pub(super) struct Sample {
    labels: Vec<(&'static str, String)>,
    value: f64,
}

impl Metrics {
    pub(super) fn gauge(&mut self, name: &'static str) -> &mut Family {
        self.add(Gauge, name)
    }

    pub(super) fn counter(&mut self, name: &'static str) -> &mut Family {
        self.add(Counter, name)
    }

    fn add(&mut self, kind: MetricType, name: &'static str) -> &mut Family {
        self.0.push(Family {
            kind,
            name,
            help: "",
            samples: Vec::new(),
        });
        self.0.last_mut().expect("just added")
    }

    /// The text in each [`Format`].
    pub(super) fn encode(self) -> [String; 2] {
        let mut registry = Registry::with_prefix("corosync");
        let mut texts = [String::new(), String::new()];
        registry.register_collector(Box::new(self));
        // Writing to a string cannot fail.
        let _ = prometheus_text::encode(&mut texts[Format::Prometheus as usize], &registry);
        let _ = text::encode(&mut texts[Format::OpenMetrics as usize], &registry);
        texts
    }
}

impl Family {
    pub(super) const fn help(&mut self, help: &'static str) -> &mut Self {
        self.help = help;
        self
    }

    /// Adds a sample.
    pub(super) fn value(&mut self, value: impl Into<f64>) -> &mut Sample {
        self.samples.push(Sample {
            labels: Vec::new(),
            value: value.into(),
        });
        self.samples.last_mut().expect("just added")
    }

    /// Adds a sample for each key.
    pub(super) fn by(&mut self, label: &'static str, counts: &BTreeMap<impl fmt::Display, u64>) {
        for (key, count) in counts {
            self.value(*count as f64).label(label, key);
        }
    }

    /// Adds a sample for each link to a peer.
    pub(super) fn per_link<T: Into<f64>>(&mut self, state: &NodeState, value: fn(&Link) -> T) {
        for (node, link) in state.links() {
            self.value(value(link))
                .label("node", node)
                .label("link", link.link);
        }
    }
}

impl Sample {
    pub(super) fn label(&mut self, name: &'static str, value: impl ToString) -> &mut Self {
        self.labels.push((name, value.to_string()));
        self
    }
}

impl Collector for Metrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for family in &self.0 {
            let Family { name, kind, .. } = family;
            let mut samples = encoder.encode_descriptor(name, family.help, None, *kind)?;
            for Sample { labels, value } in &family.samples {
                let mut sample = samples.encode_family(labels)?;
                // Whole numbers are written without a fraction.
                let whole = *value as u64;
                match (kind, whole as f64 == *value) {
                    (Counter, true) => sample.encode_counter::<NoLabelSet, _, f64>(&whole, None)?,
                    (Counter, false) => sample.encode_counter::<NoLabelSet, _, f64>(value, None)?,
                    (_, true) => sample.encode_gauge(&whole)?,
                    (_, false) => sample.encode_gauge(value)?,
                }
            }
        }
        Ok(())
    }
}
