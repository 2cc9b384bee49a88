//! Appends batches that the caller has numbered itself, so that another process can repeat them
//! without duplicates.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::call::{ByTopic, Call, Intent};
use super::{Admin, Each};
use crate::ClientError;
use milena_wire::message;
use milena_wire::model::{ProducerId, TopicPartition};
use milena_wire::protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use milena_wire::protocol::messages::{InitProducerIdRequest, ProduceRequest, ProduceResponse};

impl Admin {
    /// Returns an unused id for an idempotent producer.
    ///
    /// # Errors
    /// Fails if no broker has one in time.
    #[doc(hidden)]
    pub fn new_producer_id(&self) -> impl Future<Output = Result<ProducerId, ClientError>> {
        self.call(async |call: Call| {
            let mut retry = call.cluster().retry(call.deadline());
            loop {
                let request = message!(InitProducerIdRequest {
                    transactional_id: None,
                    producer_id: -1,
                    producer_epoch: -1,
                });
                let response = call.query(move |_| request).await?;
                match ClientError::check_response(response.error_code, None) {
                    Err(error) if error.is_retriable() && retry.wait().await => {}
                    result => return result.map(|()| ProducerId(response.producer_id)),
                }
            }
        })
    }

    /// Appends a batch of an idempotent producer to each partition, and waits for all in-sync
    /// replicas.
    ///
    /// # Errors
    /// After a retriable error, the batch may be stored.
    #[doc(hidden)]
    pub fn append_batches(
        &self,
        batches: BTreeMap<TopicPartition, Bytes>,
    ) -> impl Future<Output = Result<Each<TopicPartition, ()>, ClientError>> {
        // The leader ignores a repeated batch, so it is as safe to resend as a read.
        self.call(async |call: Call| {
            Ok(call
                .send_to_leaders(batches, Intent::ReadOnly, request, results)
                .await)
        })
    }
}

fn request(batches: ByTopic<Bytes>, timeout_ms: i32) -> ProduceRequest {
    let partition = |(index, batch)| {
        message!(PartitionProduceData {
            index: index,
            records: Some(batch)
        })
    };
    let topics = batches.into_iter().map(|(name, partitions)| {
        message!(TopicProduceData {
            name: (&*name).into(),
            partition_data: partitions.into_iter().map(partition).collect(),
        })
    });
    message!(ProduceRequest {
        acks: -1,
        timeout_ms: timeout_ms,
        topic_data: topics.collect()
    })
}

fn results(response: ProduceResponse) -> Vec<(TopicPartition, Result<(), ClientError>)> {
    let of_topics = response.responses.iter().flat_map(|topic| {
        topic.partition_responses.iter().map(|partition| {
            let result = ClientError::check_response(
                partition.error_code,
                partition.error_message.as_deref(),
            );
            (TopicPartition::new(&*topic.name, partition.index), result)
        })
    });
    of_topics.collect()
}
