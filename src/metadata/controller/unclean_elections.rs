//! Recognizes unclean leader elections in committed records, so that they are logged and counted.

use std::fmt;
use std::sync::Arc;

use super::partition_changes::can_lead;
use crate::image::Image;
use crate::records::MetadataRecord;
use milena_wire::model::{BrokerId, TopicPartition};

/// The election of a leader that was neither in the ISR nor an eligible leader replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UncleanElection {
    partition: TopicPartition,
    leader: BrokerId,
    previous_isr: Vec<i32>,
}

impl UncleanElection {
    /// Returns the unclean election in `record`, if any. `image` is the state before the record.
    pub(super) fn of(image: &Image, record: &MetadataRecord) -> Option<UncleanElection> {
        let MetadataRecord::PartitionChange {
            topic_id,
            partition,
            leader: Some(leader),
            replicas,
            isr,
        } = record
        else {
            return None;
        };
        let topic = image.topic_by_id(topic_id)?;
        let before = topic.partition(*partition)?;
        let special = before.special();
        // A leader in maintenance hands over to a replica in the record that adds it to the ISR.
        let has_joined = isr.as_ref().is_some_and(|isr| isr.contains(&before.leader));
        let has_all_records =
            has_joined || before.isr.contains(leader) || special.eligible.contains(leader);
        // One record can add a replica to the ISR, complete a reassignment and make it the leader.
        let is_handover = replicas
            .as_ref()
            .is_some_and(|(after, _)| !after.iter().any(|id| special.removing.contains(id)))
            && special.removing.contains(&before.leader)
            && can_lead(image, before, before.leader);
        (*leader != BrokerId::NONE && !has_all_records && !is_handover).then(|| UncleanElection {
            partition: TopicPartition::new(Arc::clone(&topic.name), *partition),
            leader: *leader,
            previous_isr: before.isr.iter().map(|id| id.0).collect(),
        })
    }
}

impl fmt::Display for UncleanElection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "unclean leader election for {}: broker {} was not in the ISR {:?}; acknowledged \
             records that it lacks are lost",
            self.partition, self.leader, self.previous_isr
        )
    }
}
