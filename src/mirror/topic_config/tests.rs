use super::*;
use milena_settings::keys::topic_table;
use milena_wire::model::mirror::Properties;

fn pairs(text: &str) -> impl Iterator<Item = (String, String)> {
    let pairs = text
        .split_whitespace()
        .filter_map(|pair| pair.split_once('='));
    pairs.map(|(key, value)| (key.to_owned(), value.to_owned()))
}

/// Translates the defaults and the own values of a topic, with the properties of a mirror.
fn copy(defaults: &str, own: &str, properties: &str) -> CopiedConfig {
    let values = |text, is_own| pairs(text).map(move |(key, text)| (key, Value { text, is_own }));
    let values = values(defaults, false).chain(values(own, true)).collect();
    let properties = Properties(pairs(properties).collect());
    let has_schemas = properties.get(REGISTRY_URL).is_some();
    let settings = Settings::parse(&properties).unwrap();
    CopiedConfig::of(values, &topic_table(), &settings, has_schemas)
}

fn value<'a>(config: &'a CopiedConfig, key: &str) -> Option<&'a str> {
    config.values.get(key).map(|value| &*value.text)
}

#[test]
fn a_topic_keeps_its_own_replication_settings_and_no_default_weakens_the_local_ones() {
    let own = "min.insync.replicas=2 unclean.leader.election.enable=true";
    let config = copy("", own, "");
    assert!(
        config
            .own_keys()
            .cloned()
            .eq(pairs(own).map(|(key, _)| key))
    );
    assert!(replaces_default(MIN_ISR, "2", Some("1")));
    assert!(!replaces_default(MIN_ISR, "1", Some("2")));
    assert!(!replaces_default("flush.ms", NO_LIMIT, Some("100")));
    let unclean = "unclean.leader.election.enable";
    assert!(!replaces_default(unclean, "true", Some("false")));
}

#[test]
fn schema_validation_is_copied_only_together_with_the_schemas() {
    let key = "confluent.value.schema.validation";
    let redpanda = "redpanda.value.schema.id.validation=true redpanda.value.subject.name.strategy=RecordNameStrategy";
    for own in ["confluent.value.schema.validation=true", redpanda] {
        let config = copy("", own, "schema.registry.url=http://registry");
        assert_eq!(value(&config, key), Some("true"));
        assert_eq!(config.omitted, BTreeMap::new());
        let config = copy("", own, "");
        assert_eq!(value(&config, key), None);
        assert_eq!(config.omitted[key], Omission::NoSchemas);
    }
}

#[test]
fn a_table_is_reported_instead_of_being_enabled() {
    let config = copy("", "milena.table.enable=true milena.table.raw=true", "");
    assert_eq!(value(&config, "milena.table.enable"), None);
    let omitted = [("milena.table.enable".to_owned(), Omission::Table)];
    assert_eq!(config.omitted, omitted.into());
}

#[test]
fn redpandas_retention_and_flushing_keep_their_meaning() {
    let defaults = "delete.retention.ms=-1 flush.ms=100 flush.bytes=262144 write.caching=false";
    let config = copy(defaults, "", "");
    assert_eq!(value(&config, "delete.retention.ms"), Some(NO_LIMIT));
    assert_eq!(value(&config, "flush.messages"), Some("1"));
    assert_eq!(value(&config, "flush.ms"), None);
    let config = copy(defaults, "write.caching=true", "");
    assert_eq!(value(&config, "flush.messages"), None);
    assert_eq!(value(&config, "flush.ms"), Some("100"));
    assert_eq!(config.omitted, BTreeMap::new());
}

#[test]
fn an_old_source_keeps_its_limit_on_timestamps() {
    let limit = |defaults: &str, own| {
        let config = copy(defaults, own, "");
        assert_eq!(config.omitted, BTreeMap::new());
        value(&config, AFTER_MAX).unwrap().to_owned()
    };
    let own = "message.timestamp.difference.max.ms=5";
    assert_eq!(limit("", ""), NO_LIMIT);
    assert_eq!(limit("", own), "5");
    assert_eq!(limit(&format!("{AFTER_MAX}={NO_LIMIT}"), own), "5");
    assert_eq!(limit(&format!("{AFTER_MAX}=7"), own), "7");
}

#[test]
fn each_key_that_is_not_copied_has_a_reason() {
    let config = copy(
        "vendor.default=1",
        "vendor.a=1 vendor.b=1 segment.ms=-1 retention.ms=5 remote.storage.enable=true",
        "mirror.topic.properties.exclude=x,vendor.b mirror.topic.config.retention.ms=6",
    );
    let expected = [
        ("retention.ms", Omission::Requested),
        ("segment.ms", Omission::InvalidValue("-1".to_owned())),
        ("vendor.a", Omission::Unknown),
        ("vendor.b", Omission::Requested),
    ];
    let expected = expected.map(|(key, omission)| (key.to_owned(), omission));
    assert_eq!(config.omitted, expected.into());
    assert_eq!(value(&config, "retention.ms"), Some("6"));
}
