//! Converts pushed data points to Prometheus series, and writes them into a scrape.
//!
//! The client chooses the names and labels. Invariants: a name starts with [`PREFIX`], so it cannot
//! clash with a broker metric; names, labels and the number of series are bounded; and the output
//! is valid whatever the client has sent.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::otlp::{self, Attribute, DataPoint, Malformed};
use milena_telemetry::exposition::{Exposition, Kind, labels};
use milena_wire::model::truncate_utf8;

/// Replaces `org.apache.kafka.` in a metric's name, and is prepended to any other name.
const PREFIX: &str = "kafka_client_";
/// The maximum number of data points that are kept of one push.
pub(super) const POINTS_PER_PUSH_MAX: usize = 5_000;
/// The maximum length of a metric's name.
const NAME_BYTES_MAX: usize = 160;
/// The maximum total length of the names and values of the attributes of a data point or resource.
const ATTRIBUTE_BYTES_MAX: usize = 512;
/// The maximum number of attributes of a data point or resource.
const ATTRIBUTES_MAX: usize = 16;
/// The length at which the labels that the broker adds are truncated.
const IDENTITY_BYTES_MAX: usize = 128;

/// The identity of a client, as its connection shows it.
#[derive(Debug, Clone, Default)]
pub(super) struct Identity {
    pub(super) instance_id: String,
    pub(super) client_id: Option<String>,
    pub(super) software_name: Option<String>,
    pub(super) software_version: Option<String>,
    pub(super) address: String,
    pub(super) port: Option<u16>,
}

/// The labels that the broker adds. Every series has the first [`SERIES_LABELS`] of them, and
/// `milena_client_info` has all.
const IDENTITY_LABELS: [&str; 5] = [
    "client_id",
    "client_instance_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
];
const SERIES_LABELS: usize = 2;

impl Identity {
    fn labels(&self) -> Vec<(&str, &str)> {
        let values = [
            self.client_id.as_deref(),
            Some(self.instance_id.as_str()),
            self.software_name.as_deref(),
            self.software_version.as_deref(),
            Some(self.address.as_str()),
        ];
        let values = values.map(|value| truncate_utf8(value.unwrap_or(""), IDENTITY_BYTES_MAX));
        IDENTITY_LABELS.into_iter().zip(values).collect()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct SeriesKey {
    /// The family name, which for a counter lacks `_total`.
    name: Box<str>,
    is_counter: bool,
    /// The formatted label set.
    labels: Box<str>,
}

/// The series of one push.
#[derive(Debug, Default)]
pub(super) struct Push {
    /// The formatted labels of `milena_client_info`.
    info: String,
    series: BTreeMap<SeriesKey, f64>,
    /// The number of data points that exceeded a limit.
    pub(super) dropped: u64,
}

impl Push {
    /// Decodes the requested metrics of a push. A delta is added to its value in `previous`.
    pub(super) fn decode(
        input: &[u8],
        identity: &Identity,
        is_requested: impl Fn(&str) -> bool,
        previous: Option<&Push>,
    ) -> Result<Push, Malformed> {
        let identity = identity.labels();
        let mut push = Push::default();
        let mut remaining = POINTS_PER_PUSH_MAX;
        otlp::read(input, |point| {
            if push.info.is_empty() {
                let info = label_set(&identity, point.resource.iter())?;
                push.info = info.unwrap_or_else(|| labels(&identity));
            }
            if !is_requested(point.name) {
                return Ok(());
            }
            let key = if remaining > 0 {
                remaining -= 1;
                key_of(&point, &identity[..SERIES_LABELS])?
            } else {
                None
            };
            let Some(key) = key else {
                push.dropped += 1;
                return Ok(());
            };
            let before = previous.filter(|_| point.is_delta);
            let before = before.and_then(|previous| previous.series.get(&key));
            push.series
                .insert(key, before.map_or(point.value, |sum| sum + point.value));
            Ok(())
        })?;
        Ok(push)
    }

    pub(super) fn len(&self) -> usize {
        self.series.len()
    }

    /// Drops the series beyond the first `series_max`.
    pub(super) fn truncate(&mut self, series_max: usize) {
        while self.series.len() > series_max {
            self.series.pop_last();
            self.dropped += 1;
        }
    }
}

/// Returns the series of a data point, or `None` if its name or attributes exceed their limits.
fn key_of(
    point: &DataPoint<'_>,
    identity: &[(&str, &str)],
) -> Result<Option<SeriesKey>, Malformed> {
    if point.name.len() > NAME_BYTES_MAX {
        return Ok(None);
    }
    let name = point.name.strip_prefix("org.apache.kafka.");
    let mut name = format!("{PREFIX}{}", sanitize(name.unwrap_or(point.name)));
    if point.is_monotonic {
        name.truncate(name.trim_end_matches("_total").len());
    }
    let labels = label_set(identity, point.attributes.iter())?;
    Ok(labels.map(|labels| SeriesKey {
        name: name.into(),
        is_counter: point.is_monotonic,
        labels: labels.into(),
    }))
}

/// Formats the labels of `identity` and the attributes, or returns `None` if these exceed their
/// limits. An attribute cannot replace a label of the broker.
fn label_set<'a>(
    identity: &[(&str, &str)],
    attributes: impl Iterator<Item = Result<Attribute<'a>, Malformed>>,
) -> Result<Option<String>, Malformed> {
    let mut own = BTreeMap::new();
    let mut bytes = 0;
    for (count, attribute) in attributes.enumerate() {
        let (key, value) = attribute?;
        bytes += key.len() + value.len();
        if bytes > ATTRIBUTE_BYTES_MAX || count >= ATTRIBUTES_MAX {
            return Ok(None);
        }
        let mut name = sanitize(key);
        if !name.starts_with(|first: char| first.is_ascii_alphabetic()) {
            name.insert_str(0, "key_");
        }
        // Prometheus treats an empty value as an absent label.
        if !value.is_empty() && !IDENTITY_LABELS.contains(&name.as_str()) {
            own.insert(name, value);
        }
    }
    let own = own.iter().map(|(name, value)| (&**name, &**value));
    let all: Vec<(&str, &str)> = identity.iter().copied().chain(own).collect();
    Ok(Some(labels(&all)))
}

/// Replaces each character that Prometheus does not allow in a name with an underscore.
fn sanitize(name: &str) -> String {
    name.replace(|letter: char| !letter.is_ascii_alphanumeric(), "_")
}

/// Writes the series of the latest push of each client.
pub(super) fn write(pushes: &[Arc<Push>], text: &mut Exposition) {
    text.family(
        "milena_client_info",
        Kind::Gauge,
        "A client that pushes metrics to this broker",
    );
    for push in pushes {
        text.value(&push.info, 1);
    }
    // The counter `x` and the gauges `x` and `x_total` cannot coexist in both formats, so the first
    // of them takes the name.
    let mut families: BTreeMap<&str, (&SeriesKey, Vec<_>)> = BTreeMap::new();
    for (key, value) in pushes.iter().flat_map(|push| &push.series) {
        let stem = key.name.trim_end_matches("_total");
        let (first, samples) = families.entry(stem).or_insert((key, Vec::new()));
        if first.name == key.name && first.is_counter == key.is_counter {
            samples.push((&key.labels, *value));
        }
    }
    for (key, samples) in families.into_values() {
        let kind = if key.is_counter {
            Kind::Counter
        } else {
            Kind::Gauge
        };
        text.family(&key.name, kind, "Pushed by clients");
        for (labels, value) in samples {
            write_value(text, labels, value);
        }
    }
}

/// Writes a sample in Prometheus's notation, which differs from Rust's for extreme values.
fn write_value(text: &mut Exposition, labels: &str, value: f64) {
    if value.is_infinite() {
        text.value(labels, if value > 0.0 { "+Inf" } else { "-Inf" });
    } else if value == 0.0 || (1e-6..1e18).contains(&value.abs()) {
        text.value(labels, value);
    } else {
        text.value(labels, format_args!("{value:e}"));
    }
}
