//! Logs created and deleted topics, added partitions and configuration changes.
//!
//! The metadata actor calls this for each change after the broker has started. Invariant: a change
//! of any size produces only a few log lines.

use std::collections::BTreeMap;

use milena_metadata::{ConfigResource, ConfigValues, Delta, Image, ResourceKind};
use milena_wire::model::shown;

/// The number of topics logged by name for each kind of change; the others are only counted.
const NAMED_MAX: usize = 10;

/// Logs the changes between two images.
pub(super) fn log_changes(delta: &Delta, before: &Image, after: &Image) {
    for line in lines(delta, before, after) {
        log::info!("{line}");
    }
}

/// Returns the lines about created, deleted and purged topics.
fn lifecycle(delta: &Delta, before: &Image, after: &Image) -> Vec<String> {
    let created = delta.topics_created.iter().map(|topic| {
        let values = after
            .config(ResourceKind::Topic, &topic.name)
            .map(|values| changes(&ConfigValues::new(), values));
        let count = format!("partitions={}", topic.partitions.len());
        let restored = after.deleted.restoration(&topic.id);
        let restored = restored
            .map(|restored| format!("restored from the deleted topic {}", restored.former_name));
        let facts = restored
            .into_iter()
            .chain([count])
            .chain(values.unwrap_or_default());
        format!("{}: {}", topic.name, facts.collect::<Vec<_>>().join(", "))
    });
    let deleted = delta.topics_deleted.iter().map(|topic| {
        let retained = after
            .deleted
            .get(&topic.id)
            .map(|_| format!(", retained with id {}", topic.id));
        let count = topic.partitions.len();
        format!(
            "{}: partitions={count}{}",
            topic.name,
            retained.unwrap_or_default()
        )
    });
    let purged = delta
        .topics_released
        .iter()
        .filter(|id| !after.keeps_topic(id));
    let purged = purged.filter_map(|id| {
        let reason = if delta.topics_deleted.is_empty() {
            ""
        } else {
            ", probably because of milena.deleted.partitions.max"
        };
        Some(format!(
            "{}: id {id}{reason}",
            before.deleted.get(id)?.topic.name
        ))
    });
    [
        summarize("created", created),
        summarize("deleted", deleted),
        summarize("purged", purged),
    ]
    .concat()
}

fn lines(delta: &Delta, before: &Image, after: &Image) -> Vec<String> {
    let mut grown = BTreeMap::new();
    for partition in delta
        .partitions_changed
        .iter()
        .filter(|changed| changed.before.is_none())
    {
        grown.insert(&*partition.topic.name, partition.topic.partitions.len());
    }
    let grown = grown
        .iter()
        .map(|(name, count)| format!("{name}: partitions={count}"));
    let topics = delta
        .configs_changed
        .iter()
        .filter(|changed| changed.kind == ResourceKind::Topic);
    let changed = topics.map(|topic| {
        let values = |image: &Image| image.configs.get(topic).map(|values| (**values).clone());
        let facts = changes(
            &values(before).unwrap_or_default(),
            &values(after).unwrap_or_default(),
        );
        format!("{}: {}", topic.name, facts.join(", "))
    });
    let mut lines = lifecycle(delta, before, after);
    lines.extend(summarize("changed", grown.chain(changed)));
    let others = delta
        .configs_changed
        .iter()
        .filter(|changed| changed.kind != ResourceKind::Topic);
    lines.extend(others.take(NAMED_MAX).map(|changed| {
        let values = |image: &Image| image.configs.get(changed).map(|values| (**values).clone());
        let mut facts = changes(
            &values(before).unwrap_or_default(),
            &values(after).unwrap_or_default(),
        );
        if changed.kind == ResourceKind::Broker {
            // Omit the values, because some broker values are passwords.
            for fact in &mut facts {
                fact.truncate(fact.find('=').unwrap_or(fact.len()));
            }
        }
        format!("changed {}: {}", resource(changed), facts.join(", "))
    }));
    lines
}

fn resource(ConfigResource { kind, name }: &ConfigResource) -> String {
    match kind {
        ResourceKind::Broker if name.is_empty() => "the default of all brokers".to_owned(),
        ResourceKind::Broker => format!("broker {name}"),
        ResourceKind::Group => format!("group {}", shown(name)),
        ResourceKind::ClientMetrics => format!("client metrics {}", shown(name)),
        ResourceKind::Topic => format!("topic {name}"),
    }
}

/// Returns a line for each of the first few topics, and one that counts the rest.
fn summarize(verb: &str, topics: impl Iterator<Item = String>) -> Vec<String> {
    let mut topics = topics.fuse();
    let mut lines: Vec<String> = topics
        .by_ref()
        .take(NAMED_MAX)
        .map(|topic| format!("{verb} topic {topic}"))
        .collect();
    match topics.count() {
        0 => {}
        more => lines.push(format!("{verb} {more} more topics")),
    }
    lines
}

/// Describes the values that were set and the keys that were reset.
fn changes(before: &ConfigValues, after: &ConfigValues) -> Vec<String> {
    let set = after
        .iter()
        .filter(|(key, value)| before.get(*key) != Some(value))
        .map(|(key, value)| format!("{key}={}", shown(value)));
    let reset = before
        .keys()
        .filter(|key| !after.contains_key(*key))
        .map(|key| format!("{key} reset to its default"));
    set.chain(reset).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use milena_metadata::MetadataRecord;
    use milena_wire::model::{BrokerId, TopicId, Uuid};

    fn id(number: u16) -> TopicId {
        let [high, low] = number.to_be_bytes();
        Uuid([high, low, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1])
    }

    fn partition(topic: u16, partition: i32) -> MetadataRecord {
        MetadataRecord::Partition {
            topic_id: id(topic),
            partition,
            replicas: vec![BrokerId(1)],
            directories: vec![Uuid::default()],
            isr: vec![BrokerId(1)],
            leader: BrokerId(1),
            leader_epoch: 0,
            partition_epoch: 0,
        }
    }

    fn topic(number: u16, name: &str) -> [MetadataRecord; 2] {
        let name = name.to_owned();
        let id = id(number);
        [MetadataRecord::Topic { name, id }, partition(number, 0)]
    }

    fn config(topic: &str, key: &str, value: Option<&str>) -> MetadataRecord {
        MetadataRecord::Config {
            resource: ConfigResource {
                kind: ResourceKind::Topic,
                name: topic.to_owned(),
            },
            key: key.to_owned(),
            value: value.map(str::to_owned),
        }
    }

    /// Replays the records and returns the resulting log lines.
    fn logged(image: &mut Image, records: &[MetadataRecord]) -> Vec<String> {
        let before = image.clone();
        for record in records {
            image.replay(record);
        }
        lines(&Delta::between(&before, image), &before, image)
    }

    #[test]
    fn each_change_is_logged_with_its_topic() {
        let mut image = Image::default();
        let created = [
            &topic(1, "orders")[..],
            &[
                partition(1, 1),
                config("orders", "retention.ms", Some("1000")),
            ],
            &topic(2, "payments"),
        ];
        assert_eq!(
            logged(&mut image, &created.concat()),
            [
                "created topic orders: partitions=2, retention.ms=1000",
                "created topic payments: partitions=1",
            ]
        );
        let changed = [
            partition(1, 2),
            config("orders", "retention.ms", None),
            config("orders", "segment.bytes", Some("1\n2")),
        ];
        assert_eq!(
            logged(&mut image, &changed),
            [
                "changed topic orders: partitions=3",
                "changed topic orders: segment.bytes=1\\n2, retention.ms reset to its default",
            ]
        );
        let mut of_brokers = config("", "log.retention.ms", Some("1000"));
        if let MetadataRecord::Config { resource, .. } = &mut of_brokers {
            resource.kind = ResourceKind::Broker;
        }
        assert_eq!(
            logged(&mut image, &[of_brokers]),
            ["changed the default of all brokers: log.retention.ms"]
        );
        let deleted = [MetadataRecord::RemoveTopic { id: id(1) }];
        assert_eq!(
            logged(&mut image, &deleted),
            ["deleted topic orders: partitions=3"]
        );
    }

    #[test]
    fn ten_thousand_topics_make_a_few_lines() {
        let mut image = Image::default();
        let records: Vec<_> = (0..10_000)
            .flat_map(|n| topic(n, &format!("t{n:05}")))
            .collect();
        let lines = logged(&mut image, &records);
        assert_eq!(lines.len(), NAMED_MAX + 1);
        assert_eq!(lines[0], "created topic t00000: partitions=1");
        assert_eq!(lines[NAMED_MAX], "created 9990 more topics");
    }
}
