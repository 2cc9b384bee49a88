//! Parses the properties of a mirror: those of a Kafka client, and the `mirror.*` keys.
//!
//! Invariant: properties that come from the network name no file of the broker. Their owner could
//! otherwise have its keys presented to a server of their choice.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::time::Duration;

use crate::MirrorError;
use milena_metadata::Image;
use milena_metadata::mirrors::require_seamless;
use milena_patterns::name_list::NameList;
use milena_security::sasl::Jaas;
use milena_settings::properties::suggest::nearest;
use milena_wire::model::mirror::Properties;
use milena_wire::model::shown;

/// The prefix of the topic keys that replace the source's values.
pub(crate) const TOPIC_CONFIG: &str = "mirror.topic.config.";
pub(crate) const COPIES_ACLS: &str = "mirror.acls.enable";
pub(crate) const COPIES_QUOTAS: &str = "mirror.quotas.enable";
pub(crate) const COPIES_TRANSACTIONS: &str = "mirror.transactions.enable";
pub(crate) const EXCLUDED_GROUPS: &str = "mirror.groups.exclude";
pub(crate) const EXCLUDED_KEYS: &str = "mirror.topic.properties.exclude";
pub(crate) const EXCLUDED_TOPICS: &str = "mirror.topics.exclude";
pub(crate) const INCLUDED_GROUPS: &str = "mirror.groups.include";
pub(crate) const SKIPS_DELETED: &str = "mirror.skip.deleted.topics";
/// The limit on all keys and values together, which are one metadata record.
const BYTES_MAX: usize = 512 << 10;

/// The keys and their defaults.
const KEYS: [(&str, &str); 13] = [
    (COPIES_ACLS, "false"),
    (EXCLUDED_GROUPS, ""),
    (INCLUDED_GROUPS, ".*"),
    ("mirror.promotion.quiet.ms", "2000"),
    (COPIES_QUOTAS, "false"),
    ("mirror.replication.factor", "0"),
    (SKIPS_DELETED, ".*-repartition"),
    ("mirror.sync.interval.ms", "5000"),
    ("mirror.throttle", "0"),
    ("mirror.tombstone.check", "true"),
    (EXCLUDED_KEYS, ""),
    (EXCLUDED_TOPICS, ""),
    (COPIES_TRANSACTIONS, "true"),
];

pub(crate) struct Settings {
    pub(crate) copies_acls: bool,
    pub(crate) copies_quotas: bool,
    pub(crate) copies_transactions: bool,
    pub(crate) excluded_topics: NameList,
    included_groups: NameList,
    excluded_groups: NameList,
    /// How long the source must have been idle for a planned promotion.
    pub(crate) quiet: Duration,
    pub(crate) replication_factor: Option<i16>,
    /// The topics that continue by themselves when the source deletes records that were not copied.
    pub(crate) skips_deleted: NameList,
    pub(crate) sync_interval: Duration,
    /// Bytes per second for each broker.
    pub(crate) throttle: Option<u64>,
    pub(crate) checks_tombstones: bool,
    pub(crate) excluded_topic_keys: NameList,
    pub(crate) topic_configs: BTreeMap<String, String>,
}

fn invalid<T>(message: String) -> Result<T, MirrorError> {
    Err(MirrorError::Invalid(message))
}

struct Reader<'a>(&'a Properties);

impl Reader<'_> {
    fn text(&self, key: &str) -> &str {
        let default = KEYS.iter().find(|(name, _)| *name == key);
        let default = default.expect("the key is in the table").1;
        self.0.0.get(key).map_or(default, |value| value.trim())
    }

    fn value<T: FromStr>(&self, key: &str, expected: &str) -> Result<T, MirrorError> {
        let text = self.text(key);
        let parsed = text.to_ascii_lowercase().parse();
        parsed.or_else(|_| invalid(format!("{key}={} is not {expected}", shown(text))))
    }

    fn flag(&self, key: &str) -> Result<bool, MirrorError> {
        self.value(key, "true or false")
    }

    fn millis(&self, key: &str) -> Result<Duration, MirrorError> {
        let ms: u32 = self.value(key, "a number of milliseconds")?;
        Ok(Duration::from_millis(ms.max(100).into()))
    }

    fn pattern(&self, key: &str) -> Result<NameList, MirrorError> {
        let pattern = NameList::new(self.text(key));
        pattern.or_else(|error| invalid(format!("{key} is not a regular expression: {error}")))
    }
}

impl Settings {
    pub(crate) fn parse(properties: &Properties) -> Result<Settings, MirrorError> {
        let mut topic_configs = BTreeMap::new();
        for (key, value) in properties
            .0
            .iter()
            .filter(|(key, _)| key.starts_with("mirror."))
        {
            let names = || KEYS.iter().map(|(name, _)| *name);
            if let Some(key) = key.strip_prefix(TOPIC_CONFIG) {
                topic_configs.insert(key.to_owned(), value.trim().to_owned());
            } else if names().all(|name| name != key) {
                let near = nearest(key, names()).map(|near| format!("; did you mean {near}?"));
                let near = near.unwrap_or_default();
                return invalid(format!("{} is not a key of mirrors{near}", shown(key)));
            }
        }
        let read = Reader(properties);
        let factor: i16 = read.value("mirror.replication.factor", "a number of replicas")?;
        let throttle: u64 = read.value("mirror.throttle", "a number of bytes per second")?;
        Ok(Settings {
            copies_acls: read.flag(COPIES_ACLS)?,
            copies_quotas: read.flag(COPIES_QUOTAS)?,
            copies_transactions: read.flag(COPIES_TRANSACTIONS)?,
            excluded_topics: read.pattern(EXCLUDED_TOPICS)?,
            included_groups: read.pattern(INCLUDED_GROUPS)?,
            excluded_groups: read.pattern(EXCLUDED_GROUPS)?,
            quiet: read.millis("mirror.promotion.quiet.ms")?,
            replication_factor: (factor > 0).then_some(factor),
            skips_deleted: read.pattern(SKIPS_DELETED)?,
            sync_interval: read.millis("mirror.sync.interval.ms")?,
            throttle: (throttle > 0).then_some(throttle),
            checks_tombstones: read.flag("mirror.tombstone.check")?,
            excluded_topic_keys: read.pattern(EXCLUDED_KEYS)?,
            topic_configs,
        })
    }

    pub(crate) fn includes_group(&self, group: &str) -> bool {
        self.included_groups.matches(group) && !self.excluded_groups.matches(group)
    }
}

/// Rejects the keys that would stop the mirror on a node of an earlier release.
pub(crate) fn check_level(properties: &Properties, image: &Image) -> Result<(), MirrorError> {
    let newer = [COPIES_TRANSACTIONS, EXCLUDED_TOPICS];
    if newer.iter().any(|key| properties.0.contains_key(*key)) {
        require_seamless(image)?;
    }
    Ok(())
}

/// Rejects properties that a broker must not use.
pub(crate) fn check_for_broker(properties: &Properties) -> Result<(), MirrorError> {
    let sizes = properties
        .0
        .iter()
        .map(|(key, value)| key.len() + value.len());
    if sizes.sum::<usize>() > BYTES_MAX {
        return invalid(format!(
            "the properties exceed {BYTES_MAX} bytes; use a truststore with only the source's authority"
        ));
    }
    let jaas = Jaas::parse(properties.get("sasl.jaas.config").unwrap_or_default()).ok();
    let options = jaas.iter().flat_map(|jaas| &jaas.options);
    let mut all = properties.0.iter().chain(options);
    match all.find(|(key, value)| key.ends_with(".location") && !value.trim().is_empty()) {
        Some((key, _)) => invalid(format!(
            "{} names a file, and brokers read no files for a mirror; give its content as PEM, such as in ssl.truststore.certificates",
            shown(key).up_to(100)
        )),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn properties(pairs: &[(&str, &str)]) -> Properties {
        Properties(
            pairs
                .iter()
                .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
                .collect(),
        )
    }

    #[test]
    fn a_misspelt_key_is_rejected_with_a_suggestion() {
        let error = Settings::parse(&properties(&[("mirror.throtle", "1")]))
            .err()
            .unwrap();
        assert!(
            error.to_string().ends_with("did you mean mirror.throttle?"),
            "{error}"
        );
    }

    #[test]
    fn a_broker_reads_no_file_that_the_properties_name() {
        let jaas = r#"a.Module required ssl.keystore.location="/etc/node.pem";"#;
        for pair in [
            ("ssl.keystore.location", "/etc/node.pem"),
            ("schema.registry.ssl.keystore.location", "/etc/node.pem"),
            ("milena.ssl.crl.location", "/etc/node.pem"),
            ("sasl.jaas.config", jaas),
        ] {
            assert!(check_for_broker(&properties(&[pair])).is_err(), "{pair:?}");
        }
        check_for_broker(&properties(&[("ssl.truststore.certificates", "PEM")])).unwrap();
    }
}
