//! Milena's own Mirrors request, and the calls with which a mirror reads its source.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::call::{ByTopic, Call, Intent};
use super::operations::{JsonRequest, invalid_response};
use super::{Admin, Each, offsets};
use crate::cluster::{ClusterHandle, Topics, metadata_request};
use crate::{Client, ClientError, OffsetAndMetadata};
use milena_net::Network;
use milena_net::connector::Random;
use milena_wire::message;
use milena_wire::model::mirror::{LEVEL, MirrorResponse, Operation, VERSIONS};
use milena_wire::model::{Offset, TopicPartition};
use milena_wire::protocol::api_key;
use milena_wire::protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use milena_wire::protocol::messages::{FetchRequest, FetchResponse, MetadataResponse};

/// The first version of Metadata with the authorized operations of topics.
const AUTHORIZED_OPERATIONS_FROM: i16 = 8;

#[doc(hidden)]
impl Admin {
    /// Creates an admin client that runs on the current thread, which must have a `LocalSet`. It
    /// resolves no references to config providers. Also returns a network that connects as the
    /// client does.
    pub fn on_this_thread(
        network: Arc<dyn Network>,
        random: Random,
        settings: &[(&str, &str)],
        response_bytes_max: usize,
    ) -> Result<(Admin, Arc<dyn Network>), ClientError> {
        let Client { settings, context } = Client::on_this_thread(network, random, settings)?;
        let mut common = settings.common()?;
        common.response_bytes_max = response_bytes_max;
        let network = match context.logging_in(&common) {
            Some(network) => network,
            None => Arc::clone(&context.network),
        };
        let cluster = ClusterHandle::start(context, common);
        Ok((Admin { cluster }, network))
    }

    /// Applies an operation on mirrors.
    pub fn mirror(
        &self,
        operation: Operation,
    ) -> impl Future<Output = Result<MirrorResponse, ClientError>> {
        let request = JsonRequest {
            api: (api_key::MIRRORS, VERSIONS),
            level: LEVEL,
            is_read_only: operation.is_read_only(),
            is_quick: matches!(operation, Operation::Describe { .. }),
        };
        self.call(async move |call: Call| {
            let body = request.send(&call, serde_json::to_vec(&operation)).await?;
            serde_json::from_slice(&body).map_err(invalid_response)
        })
    }

    /// Returns the metadata of some topics or of all, as one broker has it now.
    pub fn metadata(
        &self,
        topics: Option<Vec<String>>,
        with_permissions: bool,
    ) -> impl Future<Output = Result<MetadataResponse, ClientError>> {
        let create = false;
        let topics = topics.map_or(Topics::All, |names| Topics::Named { names, create });
        self.call(async move |call: Call| {
            let build = move |version| {
                let mut request = metadata_request(topics);
                request.include_topic_authorized_operations =
                    with_permissions && version >= AUTHORIZED_OPERATIONS_FROM;
                request
            };
            let response = call.query(build).await?;
            ClientError::check_response(response.error_code, None)?;
            let cluster = call.cluster();
            cluster.update_view(|view| view.update_metadata(response.clone(), false));
            Ok(response)
        })
    }

    /// Like [`Admin::list_consumer_group_offsets`], but a group fails while an open transaction has
    /// offsets for it.
    pub fn list_stable_group_offsets(
        &self,
        group_ids: Vec<String>,
    ) -> impl Future<
        Output = Result<Each<String, BTreeMap<TopicPartition, OffsetAndMetadata>>, ClientError>,
    > {
        let committed = |call, id| offsets::committed(call, id, true);
        self.call(async move |call| Ok(call.each(group_ids, committed).await))
    }

    /// Returns about `bytes` of a partition's batches as they are stored, and at least the one that
    /// contains `offset`. The last one can be incomplete.
    pub fn read_batches(
        &self,
        partition: TopicPartition,
        offset: Offset,
        bytes: i32,
    ) -> impl Future<Output = Result<Bytes, ClientError>> {
        self.call(async move |call: Call| {
            let wanted = [(partition.clone(), (offset, bytes))].into();
            let mut read = call
                .send_to_leaders(wanted, Intent::ReadOnly, to_fetch, fetched)
                .await;
            read.remove(&partition).unwrap_or(Err(ClientError::Closed))
        })
    }
}

fn to_fetch(requested: ByTopic<(Offset, i32)>, _timeout_ms: i32) -> FetchRequest {
    let partition = |(index, (offset, bytes)): (i32, (Offset, i32))| {
        message!(FetchPartition {
            partition: index,
            fetch_offset: offset.0,
            partition_max_bytes: bytes,
        })
    };
    let topics = requested.into_iter().map(|(name, partitions)| {
        message!(FetchTopic {
            topic: (&*name).into(),
            partitions: partitions.into_iter().map(partition).collect(),
        })
    });
    // A tiered source needs some time for the first bytes.
    message!(FetchRequest {
        max_wait_ms: 500,
        min_bytes: 1,
        topics: topics.collect(),
    })
}

fn fetched(response: FetchResponse) -> Vec<(TopicPartition, Result<Bytes, ClientError>)> {
    let partitions = response.responses.into_iter().flat_map(|topic| {
        topic.partitions.into_iter().map(move |found| {
            let partition = TopicPartition::new(&*topic.topic, found.partition_index);
            let outcome = ClientError::check_response(found.error_code, None);
            (
                partition,
                outcome.map(|()| found.records.unwrap_or_default()),
            )
        })
    });
    partitions.collect()
}
