//! Recognizes unclean leader elections in committed records, so that they are logged and counted.

use std::fmt;
use std::sync::Arc;

use super::partition_changes::can_lead;
use crate::image::Image;
use crate::records::MetadataRecord;
use milena_wire::model::{BrokerId, TopicPartition};

/// The election of a leader that was not known to have every committed record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UncleanElection {
    partition: TopicPartition,
    leader: BrokerId,
    previous_isr: Vec<i32>,
    /// Whether the last ISR member may have lost records too.
    was_unverified: bool,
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
        let was_unverified = before.unverified_isr_member().is_some();
        let was_in_sync = before.isr.contains(leader) && !was_unverified;
        let has_all_records = has_joined || was_in_sync || special.eligible.contains(leader);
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
            was_unverified,
        })
    }
}

impl fmt::Display for UncleanElection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let UncleanElection {
            partition,
            leader,
            previous_isr,
            ..
        } = self;
        write!(
            f,
            "unclean leader election for {partition}: broker {leader} "
        )?;
        if self.was_unverified {
            write!(
                f,
                "has the most complete log, after a power loss or a disk failure of the ISR {previous_isr:?}"
            )?;
        } else {
            write!(f, "was not in the ISR {previous_isr:?}")?;
        }
        f.write_str("; any acknowledged records that it lacks are lost")
    }
}
