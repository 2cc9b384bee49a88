//! Resolves the configuration of a group from the broker configuration and the group's overrides.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;

use super::context::GroupSettingsSource;
use crate::partition::settings::SettingsSource;
use milena_coordination::config::ShareConfig;
use milena_coordination::config::{GroupConfig, StreamsConfig};
use milena_metadata::{ConfigTables, EffectiveConfig, Image, ResourceKind, TopicSettings};
use milena_settings::key;
use milena_wire::model::{BrokerId, CONSUMER_OFFSETS};

/// A batch of this size still fits in a consumer's default `fetch.max.bytes`.
const LARGE_BATCH_BYTES_MAX: usize = 32 << 20;

/// Returns the size up to which the records of one step may exceed the broker's `message.max.bytes`.
/// A subscription or an assignment is one record, so it cannot be divided. Every replica must be able
/// to store, load and compact the batch. A limit on the offsets topic itself applies as it is.
fn large_batch_bytes_max(image: &Image, tables: &ConfigTables, offsets: &TopicSettings) -> usize {
    let own = image.config(ResourceKind::Topic, CONSUMER_OFFSETS);
    if own.is_some_and(|values| values.contains_key(&*key!("max.message.bytes"))) {
        return 0;
    }
    let file = EffectiveConfig::of_file(tables);
    let memory: usize = file.read(key!("milena.group.state.bytes.max"));
    LARGE_BATCH_BYTES_MAX
        .min(memory / 4)
        .min(file.read(key!("milena.decompressed.bytes.max")))
        .min(usize::try_from(offsets.segment_bytes).unwrap_or(0))
}

/// Returns a resolver for group configurations. Groups without overrides share one instance.
pub fn group_settings(
    tables: ConfigTables,
    broker: BrokerId,
    topics: SettingsSource,
) -> GroupSettingsSource {
    // The shared instance is needed for every group, so cache it by image version and static
    // configuration.
    let shared = ArcSwap::from_pointee((
        u64::MAX,
        Arc::new(default_group_config(&tables)),
        tables.static_broker.load(),
    ));
    Arc::new(move |image: &Image, group: &str| {
        let mut known = shared.load_full();
        let file = tables.static_broker.load();
        if known.0 != image.version || !Arc::ptr_eq(&known.2, &file) {
            let offsets = topics(image, CONSUMER_OFFSETS);
            let bytes_max = offsets.max_message_bytes;
            let mut config = Arc::clone(&known.1);
            if i32::try_from(config.batch_bytes_max) != Ok(bytes_max) {
                Arc::make_mut(&mut config).batch_bytes_max =
                    usize::try_from(bytes_max).unwrap_or_default();
            }
            let large = large_batch_bytes_max(image, &tables, &offsets);
            if config.large_batch_bytes_max != large {
                Arc::make_mut(&mut config).large_batch_bytes_max = large;
            }
            let interval = EffectiveConfig::of_broker(image, &tables, broker)
                .millis(key!("group.consumer.assignment.interval.ms"));
            if config.consumer_assignment_interval != interval {
                Arc::make_mut(&mut config).consumer_assignment_interval = interval;
            }
            let interval = EffectiveConfig::of_broker(image, &tables, broker)
                .millis(key!("group.share.assignment.interval.ms"));
            if config.share.assignment_interval != interval {
                Arc::make_mut(&mut config).share.assignment_interval = interval;
            }
            let streams = streams_config(
                &tables,
                &EffectiveConfig::of_broker(image, &tables, broker),
                ResourceKind::Broker,
            );
            if config.streams != streams {
                Arc::make_mut(&mut config).streams = streams;
            }
            known = Arc::new((image.version, config, file));
            shared.store(Arc::clone(&known));
        }
        if image.config(ResourceKind::Group, group).is_none() {
            return Arc::clone(&known.1);
        }
        let own = EffectiveConfig::of_group(image, &tables, broker, group);
        Arc::new(GroupConfig {
            consumer_session_timeout: own.millis(key!("consumer.session.timeout.ms")),
            consumer_heartbeat_interval: own.millis(key!("consumer.heartbeat.interval.ms")),
            consumer_assignment_interval: own.millis(key!("consumer.assignment.interval.ms")),
            share: ShareConfig {
                session_timeout: own.millis(key!("share.session.timeout.ms")),
                heartbeat_interval: own.millis(key!("share.heartbeat.interval.ms")),
                assignment_interval: own.millis(key!("share.assignment.interval.ms")),
                members_max: known.1.share.members_max,
            },
            streams: streams_config(&tables, &own, ResourceKind::Group),
            ..GroupConfig::clone(&known.1)
        })
    })
}

/// Reads the settings of streams groups from the keys of a group or of a broker.
fn streams_config(
    tables: &ConfigTables,
    values: &EffectiveConfig<'_>,
    kind: ResourceKind,
) -> StreamsConfig {
    macro_rules! streams_key {
        ($name:literal) => {
            match kind {
                ResourceKind::Group => key!(concat!("streams.", $name)),
                _ => key!(concat!("group.streams.", $name)),
            }
        };
    }
    let tags = values.list(streams_key!("rack.aware.assignment.tags"));
    StreamsConfig {
        session_timeout: values.millis(streams_key!("session.timeout.ms")),
        heartbeat_interval: values.millis(streams_key!("heartbeat.interval.ms")),
        members_max: EffectiveConfig::of_file(tables).read(key!("group.streams.max.size")),
        assignment_interval: values.millis(streams_key!("assignment.interval.ms")),
        initial_rebalance_delay: values.millis(streams_key!("initial.rebalance.delay.ms")),
        standby_replicas: values.read(streams_key!("num.standby.replicas")),
        rack_aware_tags: tags.into_iter().map(Arc::from).collect(),
    }
}

/// Returns the configuration of groups without overrides.
fn default_group_config(tables: &ConfigTables) -> GroupConfig {
    let file = EffectiveConfig::of_file(tables);
    let assignors = file.list(key!("group.consumer.assignors"));
    let retention_minutes: u64 = file.read(key!("offsets.retention.minutes"));
    GroupConfig {
        session_timeout_min: file.millis(key!("group.min.session.timeout.ms")),
        session_timeout_max: file.millis(key!("group.max.session.timeout.ms")),
        initial_rebalance_delay: file.millis(key!("group.initial.rebalance.delay.ms")),
        members_max: file.read(key!("group.max.size")),
        consumer_session_timeout: file.millis(key!("group.consumer.session.timeout.ms")),
        consumer_heartbeat_interval: file.millis(key!("group.consumer.heartbeat.interval.ms")),
        consumer_members_max: file.read(key!("group.consumer.max.size")),
        consumer_assignors: assignors.into_iter().map(Arc::from).collect(),
        consumer_assignment_interval: file.millis(key!("group.consumer.assignment.interval.ms")),
        consumer_migration_policy: file.read(key!("group.consumer.migration.policy")),
        share: ShareConfig {
            session_timeout: file.millis(key!("group.share.session.timeout.ms")),
            heartbeat_interval: file.millis(key!("group.share.heartbeat.interval.ms")),
            assignment_interval: file.millis(key!("group.share.assignment.interval.ms")),
            members_max: file.read(key!("group.share.max.size")),
        },
        offset_metadata_bytes_max: file.read(key!("offset.metadata.max.bytes")),
        offsets_retention: Duration::from_secs(retention_minutes.saturating_mul(60)),
        // The remaining fields have no key here.
        ..GroupConfig::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_assignment_interval_follows_a_reloaded_file_and_the_dynamic_configuration() {
        use milena_metadata::{ConfigResource, MetadataRecord, TopicSettings};

        let key = "group.consumer.assignment.interval.ms";
        let tables = ConfigTables {
            topic: Arc::new(milena_settings::keys::topic_table()),
            broker: Arc::new(milena_settings::keys::broker_table()),
            group: Arc::new(milena_settings::keys::group_table()),
            ..ConfigTables::default()
        };
        let topics: SettingsSource = {
            let tables = tables.clone();
            Arc::new(move |image, topic| TopicSettings::resolve(image, &tables, BrokerId(1), topic))
        };
        let settings = group_settings(tables.clone(), BrokerId(1), topics);
        let interval = |image: &Image| {
            settings(image, "g")
                .consumer_assignment_interval
                .as_millis()
        };
        let mut image = Image::default();
        assert_eq!(interval(&image), 1000);
        tables
            .static_broker
            .replace([(key.to_owned(), "7".to_owned())].into());
        assert_eq!(interval(&image), 7);
        image.replay(&MetadataRecord::Config {
            resource: ConfigResource {
                kind: ResourceKind::Broker,
                name: String::new(),
            },
            key: key.to_owned(),
            value: Some("9".to_owned()),
        });
        image.version += 1;
        assert_eq!(interval(&image), 9);
    }

    #[test]
    fn empty_static_configuration_yields_the_defaults() {
        let tables = ConfigTables {
            broker: Arc::new(milena_settings::keys::broker_table()),
            ..ConfigTables::default()
        };
        let members_max = i32::MAX.unsigned_abs() as usize;
        let expected = GroupConfig {
            members_max,
            consumer_members_max: members_max,
            ..GroupConfig::default()
        };
        assert_eq!(default_group_config(&tables), expected);
    }
}
