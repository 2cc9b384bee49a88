//! Who leads a partition when brokers come and go.
//!
//! Called by the broker family. What follows for each partition is decided in
//! [`super::partition_changes`]; all that a broker leaves or takes up is one write.

use super::Planner;
use super::partition_changes::{Draft, ElectionRules, Loss};
use crate::config_layers::ConfigLayers;
use crate::effective_config::EffectiveConfig;
use crate::image::{Image, PartitionImage, TopicImage};
use crate::records::{ConfigResource, ResourceKind};
use milena_wire::model::BrokerId;

impl Planner<'_, '_> {
    /// Takes a broker out of every place it leads or is in sync. One that stopped `uncleanly` may have lost
    /// records: it stays where nobody else has them, and is no eligible leader any more.
    pub(super) fn take_out(&mut self, broker: BrokerId, uncleanly: bool) {
        let concerned = |_: &Image, partition: &PartitionImage| {
            let eligible = &partition.special().eligible;
            let holds = partition.isr.contains(&broker) || partition.leader == broker;
            let is_sole = *partition.isr == [broker] && eligible.is_empty();
            match uncleanly {
                true => (holds && !is_sole) || eligible.contains(&broker),
                false => holds,
            }
        };
        let loss = match uncleanly {
            true => Loss::Newest,
            false => Loss::Nothing,
        };
        self.change_partitions(concerned, |draft| draft.lose(broker, loss));
    }

    /// Takes a broker out of what it leads, is in sync with or may lead, in directories it cannot use. Their
    /// disks may come back empty, so it is no eligible leader any more where there are other replicas.
    pub(super) fn take_out_of_offline_directories(&mut self, broker: BrokerId) {
        let concerned = |image: &Image, partition: &PartitionImage| {
            let is_in_sync = partition.isr.contains(&broker) || partition.leader == broker;
            let holds = is_in_sync || partition.special().eligible.contains(&broker);
            holds && image.is_in_offline_directory(partition, broker)
        };
        self.change_partitions(concerned, |draft| {
            let loss = match draft.replicas.len() > 1 {
                true => Loss::All,
                false => Loss::Nothing,
            };
            draft.lose(broker, loss);
        });
    }

    /// Lets a broker lead what nobody leads, where it may.
    pub(super) fn bring_in(&mut self, broker: BrokerId) {
        let concerned = |_: &Image, partition: &PartitionImage| {
            partition.leader == BrokerId::NONE && partition.replicas.contains(&broker)
        };
        self.change_partitions(concerned, |_| {});
    }

    /// Settings changed: what nobody leads may be led by a replica that lacks records now, and who is an
    /// eligible leader hangs on `min.insync.replicas`.
    pub(super) fn follow_settings(&mut self, resource: &ConfigResource) {
        let concerned = |_: &Image, partition: &PartitionImage| {
            partition.leader == BrokerId::NONE || !partition.special().eligible.is_empty()
        };
        match resource.kind {
            ResourceKind::Topic => {
                let topic = self.image().topic(&resource.name).cloned();
                let topics = topic.iter().map(|topic| &**topic);
                self.change_partitions_of(topics, concerned, |_| {});
            }
            ResourceKind::Broker => self.change_partitions(concerned, |_| {}),
            ResourceKind::Group | ResourceKind::ClientMetrics => {}
        }
    }

    /// Returns the topic's settings for elections. This runs for each partition of a request, so it
    /// reads only these keys: the lists of throttled replicas grow with the number of partitions.
    pub(super) fn election_rules(&self, topic: &TopicImage) -> ElectionRules {
        let layers: ConfigLayers<'_> = self.topic_layers(&topic.name);
        let settings = EffectiveConfig::of_topic(&layers, &self.config().tables);
        ElectionRules {
            unclean: settings.read("unclean.leader.election.enable"),
            min_isr: settings.read("min.insync.replicas"),
        }
    }

    /// Plans a change of all partitions that are concerned.
    fn change_partitions(
        &mut self,
        concerned: impl Fn(&Image, &PartitionImage) -> bool,
        change: impl Fn(&mut Draft<'_>),
    ) {
        // Cheap to copy; what is written meanwhile must not change what is gone through.
        let image = self.image().clone();
        let topics = image.topic_ids.values();
        let topics = topics.filter_map(|id| image.topic_by_id(id));
        self.change_partitions_of(topics.map(|topic| &**topic), concerned, change);
    }

    fn change_partitions_of<'t>(
        &mut self,
        topics: impl Iterator<Item = &'t TopicImage>,
        concerned: impl Fn(&Image, &PartitionImage) -> bool,
        change: impl Fn(&mut Draft<'_>),
    ) {
        let mut records = Vec::new();
        for topic in topics {
            let mut rules = None;
            for (partition, index) in topic.partitions.iter().zip(0..) {
                if concerned(self.image(), partition) {
                    let rules = rules.get_or_insert_with(|| self.election_rules(topic));
                    let mut draft = Draft::new(self.image(), partition, *rules);
                    change(&mut draft);
                    records.extend(draft.records((topic.id, index)));
                }
            }
        }
        records.into_iter().for_each(|record| self.write(record));
    }
}

/// Whether a broker is alive and can use its replica.
pub(super) fn can_lead(image: &Image, partition: &PartitionImage, broker: BrokerId) -> bool {
    is_alive(image, broker) && !image.is_in_offline_directory(partition, broker)
}

/// Whether a broker is registered and not fenced.
pub(super) fn is_alive(image: &Image, broker: BrokerId) -> bool {
    image
        .brokers
        .get(&broker)
        .is_some_and(|broker| !broker.fenced)
}
