//! Finds and aborts transactions that are open in a partition but unknown to any coordinator.

use std::collections::{BTreeMap, BTreeSet};

use super::{AbortTransactionSpec, Admin, ProducerState, TransactionFilter};
use crate::ClientError;
use milena_wire::CollectTree as _;
use milena_wire::model::{BrokerId, Offset, Timestamp, TopicPartition};

impl Admin {
    /// Returns the open transactions that were last written to before `idle_since` and that no
    /// coordinator tracks.
    #[doc(hidden)]
    pub async fn find_hanging_transactions(
        &self,
        partitions: BTreeSet<TopicPartition>,
        broker: Option<BrokerId>,
        idle_since: Timestamp,
    ) -> Result<Vec<(TopicPartition, ProducerState)>, ClientError> {
        let mut open = Vec::new();
        for (tp, producers) in self.describe_producers(partitions, broker).await? {
            let idle = producers?.into_iter().filter(|producer| {
                producer.transaction_start_offset.is_some()
                    && producer.last_timestamp < idle_since.0
            });
            open.extend(idle.map(|producer| (tp.clone(), producer)));
        }
        if !open.is_empty() {
            let ids = open.iter().map(|(_, producer)| producer.producer_id);
            let coordinated = self.coordinated_partitions(ids.collect_tree()).await?;
            open.retain(|(tp, producer)| {
                let known = coordinated.get(&producer.producer_id);
                !known.is_some_and(|partitions| partitions.contains(tp))
            });
        }
        Ok(open)
    }

    /// Returns, for each producer id, the partitions in its transaction according to the coordinator.
    async fn coordinated_partitions(
        &self,
        producer_ids: BTreeSet<i64>,
    ) -> Result<BTreeMap<i64, BTreeSet<TopicPartition>>, ClientError> {
        let filter = TransactionFilter {
            producer_ids: producer_ids.into_iter().collect(),
            ..TransactionFilter::default()
        };
        let mut ids = BTreeMap::new();
        for found in self.list_transactions(filter).await?.into_values() {
            // Fail if any broker does not respond: it could be the coordinator, and a live
            // transaction must not be reported as hanging.
            ids.extend(
                found?
                    .into_iter()
                    .map(|item| (item.transactional_id, item.producer_id)),
            );
        }
        let described = self
            .describe_transactions(ids.keys().cloned().collect())
            .await?;
        let described = described
            .into_iter()
            .filter_map(|(id, described)| Some((*ids.get(&id)?, described.ok()?.partitions)));
        Ok(described.collect_tree())
    }

    /// Aborts the transaction that starts at offset `start`. Returns `false` if there is none.
    #[doc(hidden)]
    pub async fn abort_transaction_at(
        &self,
        partition: TopicPartition,
        start: Offset,
    ) -> Result<bool, ClientError> {
        let described = self
            .describe_producers(BTreeSet::from([partition.clone()]), None)
            .await?;
        let producers = described
            .into_values()
            .next()
            .transpose()?
            .unwrap_or_default();
        let is_wanted = |producer: &ProducerState| producer.transaction_start_offset == Some(start);
        let Some(producer) = producers.into_iter().find(is_wanted) else {
            return Ok(false);
        };
        let spec = AbortTransactionSpec {
            partition,
            producer_id: producer.producer_id,
            producer_epoch: i16::try_from(producer.producer_epoch).unwrap_or(i16::MAX),
            // Without an earlier marker, use epoch 0, which cannot fence any coordinator.
            coordinator_epoch: producer.coordinator_epoch.unwrap_or(0),
        };
        self.abort_transaction(spec).await?;
        Ok(true)
    }
}
