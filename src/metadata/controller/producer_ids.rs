//! Allocates blocks of producer ids (Kafka's `ProducerIdControlManager`). No id is allocated twice.

use super::Planner;
use super::requests::ProducerIdBlock;
use crate::records::MetadataRecord;
use crate::refusal::Refusal;
use milena_wire::model::BrokerId;

impl Planner<'_, '_> {
    pub(super) fn allocate_producer_ids(
        &mut self,
        broker: BrokerId,
        length: i32,
    ) -> Result<ProducerIdBlock, Refusal> {
        self.registered(broker)?;
        if length <= 0 {
            let message = format!("Cannot allocate a block of {length} producer ids.");
            return Err(Refusal::InvalidRequest(message));
        }
        let first = self.image().next_producer_id;
        let next = first.checked_add(i64::from(length)).ok_or_else(|| {
            Refusal::Exhausted("All producer ids have been allocated.".to_owned())
        })?;
        self.write(MetadataRecord::ProducerIds { next });
        Ok(ProducerIdBlock { first, length })
    }
}
