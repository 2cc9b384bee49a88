//! Elects partition leaders when brokers, log directories or topic settings change.
//!
//! [`super::partition_changes`] computes the change for each partition. All changes caused by one
//! broker event are written in one log entry.

use super::Planner;
use super::partition_changes::{ElectionRules, Loss, PartitionChangeBuilder};
use crate::config_layers::ConfigLayers;
use crate::effective_config::EffectiveConfig;
use crate::image::{Image, PartitionImage, TopicImage};
use crate::records::{ConfigResource, ResourceKind};
use milena_settings::key;
use milena_wire::model::{BrokerId, TopicId};

impl Planner<'_, '_> {
    /// Removes a broker from all leaderships and ISRs. After an unclean shutdown it may have lost
    /// records, so it also stops being an eligible leader. As the last ISR member it becomes
    /// unverified, unless no other replica exists or it runs alone and so still leads.
    pub(super) fn remove_from_isrs(&mut self, broker: BrokerId, unclean_shutdown: bool) {
        let is_affected = |_: &Image, partition: &PartitionImage| {
            let eligible = &partition.special().eligible;
            let is_member = partition.isr.contains(&broker) || partition.leader == broker;
            let is_sole = *partition.isr == [broker] && eligible.is_empty();
            let has_no_rival = partition.replicas.len() == 1 || partition.leader == broker;
            if unclean_shutdown {
                (is_member && !(is_sole && has_no_rival)) || eligible.contains(&broker)
            } else {
                is_member
            }
        };
        let loss = if unclean_shutdown {
            Loss::Newest
        } else {
            Loss::Nothing
        };
        self.change_partitions(is_affected, |builder| builder.lose(broker, loss));
    }

    /// Removes a broker from the leadership, ISR and eligible leaders of the partitions in its
    /// offline directories. The disk may come back empty, so the replica is not eligible if the
    /// partition has others.
    pub(super) fn remove_from_offline_directories(&mut self, broker: BrokerId) {
        let is_affected = |image: &Image, partition: &PartitionImage| {
            let is_in_sync = partition.isr.contains(&broker) || partition.leader == broker;
            let special = partition.special();
            let is_member = is_in_sync
                || special.eligible.contains(&broker)
                || special.last_known.contains(&broker);
            is_member && image.is_in_offline_directory(partition, broker)
        };
        self.change_partitions(is_affected, |builder| {
            let loss = if builder.replicas.len() > 1 {
                Loss::All
            } else {
                Loss::Nothing
            };
            builder.lose(broker, loss);
        });
    }

    /// Runs an election for each leaderless partition that has a replica on `broker`.
    pub(super) fn elect_for_leaderless(&mut self, broker: BrokerId) {
        let is_affected = |_: &Image, partition: &PartitionImage| {
            partition.leader == BrokerId::NONE && partition.replicas.contains(&broker)
        };
        self.change_partitions(is_affected, |_| {});
    }

    /// Re-evaluates partitions after a configuration change, which may change the eligible leaders
    /// through `min.insync.replicas`.
    pub(super) fn reevaluate_partitions(&mut self, resource: &ConfigResource) {
        let is_affected = |_: &Image, partition: &PartitionImage| {
            partition.leader == BrokerId::NONE || !partition.special().eligible.is_empty()
        };
        match resource.kind {
            ResourceKind::Topic => {
                let topic = self.image().topic(&resource.name).cloned();
                let topics = topic.iter().map(|topic| &**topic);
                self.change_partitions_of(topics, is_affected, |_| {});
            }
            ResourceKind::Broker => self.change_partitions(is_affected, |_| {}),
            ResourceKind::Group | ResourceKind::ClientMetrics => {}
        }
    }

    /// Returns the topic's settings for elections. This runs for each partition of a request, so it
    /// reads only these keys: the lists of throttled replicas grow with the number of partitions.
    pub(super) fn election_rules(&self, topic: &TopicImage) -> ElectionRules {
        let layers: ConfigLayers<'_> = self.topic_layers(&topic.name);
        let settings = EffectiveConfig::of_topic(&layers, &self.config().tables);
        ElectionRules {
            unclean: settings.read(key!("unclean.leader.election.enable")),
            min_isr: settings.read(key!("min.insync.replicas")),
        }
    }

    /// Applies `change` to one partition, if it exists.
    pub(super) fn change_partition(
        &mut self,
        key: (TopicId, i32),
        change: impl FnOnce(&mut PartitionChangeBuilder<'_>),
    ) {
        let image = self.image();
        let topic = image.topic_by_id(&key.0);
        let Some((topic, partition)) = topic.and_then(|it| Some((it, it.partition(key.1)?))) else {
            return;
        };
        let mut builder = PartitionChangeBuilder::new(image, partition, self.election_rules(topic));
        change(&mut builder);
        let records = builder.records(key);
        records.into_iter().for_each(|record| self.write(record));
    }

    /// Applies `change` to every partition for which `is_affected` returns true.
    pub(super) fn change_partitions(
        &mut self,
        is_affected: impl Fn(&Image, &PartitionImage) -> bool,
        change: impl Fn(&mut PartitionChangeBuilder<'_>),
    ) {
        // Iterate over a cheap copy, because the writes modify the planned image.
        let image = self.image().clone();
        let topics = image
            .topic_ids
            .values()
            .filter_map(|id| image.topic_by_id(id))
            .map(|topic| &**topic);
        self.change_partitions_of(topics, is_affected, change);
    }

    fn change_partitions_of<'t>(
        &mut self,
        topics: impl Iterator<Item = &'t TopicImage>,
        is_affected: impl Fn(&Image, &PartitionImage) -> bool,
        change: impl Fn(&mut PartitionChangeBuilder<'_>),
    ) {
        let mut records = Vec::new();
        for topic in topics {
            let mut rules = None;
            for (partition, index) in topic.partitions.iter().zip(0..) {
                if is_affected(self.image(), partition) {
                    let rules = rules.get_or_insert_with(|| self.election_rules(topic));
                    let mut builder = PartitionChangeBuilder::new(self.image(), partition, *rules);
                    change(&mut builder);
                    records.extend(builder.records((topic.id, index)));
                }
            }
        }
        records.into_iter().for_each(|record| self.write(record));
    }
}
