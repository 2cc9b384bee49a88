//! The guard rails for topics: the protection from deletion, and the bounds on new and altered ones.
//!
//! Invariant: a bound applies only to a value that changes, so a topic from before the policy can
//! still be altered in other ways. Internal topics are exempt.

use crate::config_layers::{ConfigLayers, ConfigTables};
use crate::image::Image;
use crate::internal_topics::SCHEMAS;
use crate::records::ResourceKind;
use crate::refusal::Refusal;
use crate::topic_settings::TopicSettings;
use milena_patterns::topic_pattern::TopicPattern;
use milena_settings::config_key::InvalidConfigValue;
use milena_wire::model::is_internal;

/// The prefix of the policy's broker keys.
pub const PREFIX: &str = "milena.topic.policy.";
pub(crate) const NAME_PATTERN: &str = "milena.topic.policy.name.pattern";
/// The topic key that forbids DeleteTopics and DeleteRecords.
pub const PROTECTION: &str = "milena.deletion.protection";

/// The properties with bounds, as they appear between [`PREFIX`] and `.min` or `.max`.
pub(crate) const PARTITIONS: &str = "partitions";
pub(crate) const REPLICATION_FACTOR: &str = "replication.factor";
const SETTINGS: [&str; 3] = ["min.insync.replicas", "retention.ms", "retention.bytes"];
/// The value of a retention key that is -1.
const UNLIMITED: i64 = i64::MAX;

/// Whether a topic has [`PROTECTION`].
pub fn is_protected(image: &Image, topic: &str) -> bool {
    let values = image.config(ResourceKind::Topic, topic);
    let value = values.and_then(|it| it.get(PROTECTION));
    value.is_some_and(|it| it.trim().eq_ignore_ascii_case("true"))
}

/// Whether the policy has caused a refusal. The limits on metadata have the same error code.
pub fn has_refused(refusal: &Refusal) -> bool {
    matches!(refusal, Refusal::PolicyViolation(message) if message.contains(PREFIX))
}

/// The policy that is in effect in some layers of the configuration.
pub(crate) struct TopicPolicy<'a> {
    pub(crate) tables: &'a ConfigTables,
    pub(crate) layers: ConfigLayers<'a>,
}

impl TopicPolicy<'_> {
    fn value(&self, key: &str) -> Option<String> {
        let value = self
            .layers
            .broker_value(self.tables.broker.get(key)?)
            .value?;
        Some(value.trim().to_owned()).filter(|it| !it.is_empty())
    }

    fn bounds(&self, property: &str) -> [Option<i64>; 2] {
        ["min", "max"].map(|end| {
            self.value(&format!("{PREFIX}{property}.{end}"))?
                .parse()
                .ok()
        })
    }

    /// Rejects bounds that no topic could meet.
    pub(crate) fn validate(&self) -> Result<(), InvalidConfigValue> {
        for property in [PARTITIONS, REPLICATION_FACTOR].into_iter().chain(SETTINGS) {
            if let [Some(min), Some(max)] = self.bounds(property)
                && min > max
            {
                return Err(InvalidConfigValue(format!(
                    "{PREFIX}{property}.min={min} exceeds {PREFIX}{property}.max={max}"
                )));
            }
        }
        Ok(())
    }

    /// Compiles the rule for names, which takes too long to repeat for each topic of a request.
    pub(crate) fn name_rule(&self) -> NameRule {
        NameRule(
            self.value(NAME_PATTERN)
                .map(|text| (TopicPattern::new(&text).ok(), text)),
        )
    }

    /// Checks a number of partitions or of replicas. `before` is `None` for a new topic.
    pub(crate) fn check_count(
        &self,
        topic: &str,
        property: &str,
        before: Option<usize>,
        after: usize,
    ) -> Result<(), Refusal> {
        let number = |count| i64::try_from(count).unwrap_or(i64::MAX);
        self.check(topic, property, before.map(number), number(after))
    }

    /// Checks the effective values, whether the topic sets or inherits them.
    pub(crate) fn check_settings(
        &self,
        topic: &str,
        before: Option<&ConfigLayers<'_>>,
        after: &ConfigLayers<'_>,
    ) -> Result<(), Refusal> {
        if SETTINGS.iter().all(|it| self.bounds(it) == [None; 2]) {
            return Ok(());
        }
        let values = |layers: &ConfigLayers<'_>| {
            let settings = TopicSettings::from_layers(layers, self.tables);
            // Compaction alone ignores retention, and a topic without a policy keeps everything.
            let retention = |limit: Option<i64>| {
                let limit = limit.filter(|_| settings.deletes).unwrap_or(UNLIMITED);
                (settings.deletes || !settings.compacts).then_some(limit)
            };
            [
                Some(settings.min_insync_replicas.into()),
                retention(settings.retention_ms),
                retention(settings.retention_bytes),
            ]
        };
        let changes = before
            .map(values)
            .unwrap_or_default()
            .into_iter()
            .zip(values(after));
        for (property, (before, after)) in SETTINGS.into_iter().zip(changes) {
            after.map_or(Ok(()), |after| self.check(topic, property, before, after))?;
        }
        Ok(())
    }

    /// A value that is out of bounds may move towards them.
    fn check(
        &self,
        topic: &str,
        property: &str,
        before: Option<i64>,
        after: i64,
    ) -> Result<(), Refusal> {
        let (relation, end, bound) = match self.bounds(property) {
            [Some(min), _] if after < min.min(before.unwrap_or(min)) => ("below", "min", min),
            [_, Some(max)] if after > max.max(before.unwrap_or(max)) => ("above", "max", max),
            _ => return Ok(()),
        };
        let value = match after {
            UNLIMITED => "unlimited".to_owned(),
            _ => after.to_string(),
        };
        refuse(
            topic,
            &format!(
                "{property} would be {value}, which is {relation} {PREFIX}{property}.{end}={bound}"
            ),
        )
    }
}

/// The compiled pattern and its text, if one is set. An invalid pattern matches no name.
pub(crate) struct NameRule(Option<(Option<TopicPattern>, String)>);

impl NameRule {
    pub(crate) fn check(&self, topic: &str) -> Result<(), Refusal> {
        match &self.0 {
            Some((pattern, text)) if !pattern.as_ref().is_some_and(|it| it.matches(topic)) => {
                refuse(
                    topic,
                    &format!("its name does not match {NAME_PATTERN}={text}"),
                )
            }
            _ => Ok(()),
        }
    }
}

fn refuse(topic: &str, reason: &str) -> Result<(), Refusal> {
    if is_internal(topic) || topic == SCHEMAS {
        return Ok(());
    }
    Err(Refusal::PolicyViolation(format!(
        "Topic {topic} violates the cluster's policy: {reason}."
    )))
}
