//! Parses the share consumer properties, which have the names and defaults of the Java client.

use std::time::Duration;

use crate::ClientError;
use crate::consumer::settings::{ConsumerSettings, FetchSettings};
use crate::settings::Settings;

/// Consumer properties that share groups do not have, each with its replacement.
const UNSUPPORTED: &[(&str, &str)] = &[
    (
        "auto.offset.reset",
        "set share.auto.offset.reset in the group's configuration",
    ),
    (
        "isolation.level",
        "set share.isolation.level in the group's configuration",
    ),
    (
        "session.timeout.ms",
        "set share.session.timeout.ms in the group's configuration",
    ),
    (
        "heartbeat.interval.ms",
        "set share.heartbeat.interval.ms in the group's configuration",
    ),
    ("enable.auto.commit", "use share.acknowledgement.mode"),
    ("group.instance.id", "share groups have no static members"),
];

/// The validated settings of a share consumer.
#[derive(Debug, Clone)]
pub(super) struct ShareSettings {
    /// `group.id`.
    pub(super) group: String,
    /// `share.acknowledgement.mode=explicit`.
    pub(super) is_explicit: bool,
    /// `share.acquire.mode`, as its number in ShareFetch.
    pub(super) acquire_mode: i8,
    /// `max.poll.records`.
    pub(super) records_max: i32,
    /// `max.poll.interval.ms`.
    pub(super) poll_interval_max: Duration,
    /// `allow.auto.create.topics`.
    pub(super) creates_topics: bool,
    pub(super) fetch: FetchSettings,
}

impl ShareSettings {
    /// Parses `settings`. `own` are those of them that were not inherited from the client, whose
    /// settings may be meant for its other consumers.
    pub(super) fn new(settings: &Settings, own: &[(&str, &str)]) -> Result<Self, ClientError> {
        let unsupported = UNSUPPORTED
            .iter()
            .find(|(key, _)| own.iter().any(|(own, _)| own == key));
        if let Some((key, advice)) = unsupported {
            let reason = format!("{key} does not apply to a share consumer; {advice}");
            return Err(ClientError::Invalid(reason));
        }
        let consumer = ConsumerSettings::new(settings)?;
        let group = consumer.group.ok_or_else(|| {
            ClientError::Invalid("a share consumer requires group.id to be set".to_owned())
        })?;
        let acknowledgement_modes = [("implicit", false), ("explicit", true)];
        let acquire_modes = [("batch_optimized", 0), ("record_limit", 1)];
        Ok(ShareSettings {
            group: group.id,
            is_explicit: settings.choice("share.acknowledgement.mode", &acknowledgement_modes)?,
            acquire_mode: settings.choice("share.acquire.mode", &acquire_modes)?,
            records_max: i32::try_from(consumer.poll_records_max).unwrap_or(i32::MAX),
            poll_interval_max: group.poll_interval_max,
            creates_topics: consumer.creates_topics,
            fetch: consumer.fetch,
        })
    }
}
