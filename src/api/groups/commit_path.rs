//! The steps that OffsetCommit and TxnOffsetCommit have in common.
//!
//! Unknown and unauthorized partitions are rejected here, and do not reach the coordinator.

use std::sync::Arc;

use super::common::{failure, owned_option};
use crate::errors::group_result_code;
use crate::gateway::Gateway;
use crate::request_context::{Operation, RequestContext, Resource, authorize};
use milena_coordination::messages::{CommitOffset, CommitOffsets, GroupError, Reply, Request};
use milena_metadata::{Image, TopicImage};
use milena_wire::model::{ErrorCode, LeaderEpoch, Offset, TopicId};
use milena_wire::protocol::messages::StrBytes;

/// The fields of a partition in either request.
pub(crate) struct RequestedOffset<'a> {
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    pub(crate) leader_epoch: i32,
    pub(crate) metadata: Option<&'a StrBytes>,
}

/// The validated partitions of a request.
#[derive(Default)]
pub(crate) struct Commit {
    /// The validation error of each partition, in request order.
    refused: Vec<Option<ErrorCode>>,
    offsets: Vec<CommitOffset>,
}

impl Commit {
    /// Adds the partitions of a topic, given the result of [`find_topic`].
    pub(crate) fn add<'a>(
        &mut self,
        topic: Result<&Arc<TopicImage>, ErrorCode>,
        partitions: impl Iterator<Item = RequestedOffset<'a>>,
    ) {
        for requested in partitions {
            let offset = topic.and_then(|topic| {
                topic
                    .partition(requested.partition)
                    .ok_or(ErrorCode::UnknownTopicOrPartition)?;
                Ok(CommitOffset {
                    topic: Arc::clone(&topic.name),
                    topic_id: topic.id,
                    partition: requested.partition,
                    offset: Offset(requested.offset),
                    leader_epoch: LeaderEpoch(requested.leader_epoch),
                    metadata: owned_option(requested.metadata).unwrap_or_default(),
                })
            });
            self.refused.push(offset.as_ref().err().copied());
            self.offsets.extend(offset.ok());
        }
    }

    /// Sends the valid offsets to the group, in the request that `build` creates. Returns the code
    /// of each partition, in request order. `refusal` maps an error of the whole commit.
    pub(crate) async fn send(
        self,
        gateway: &Gateway,
        group: &StrBytes,
        build: impl FnOnce(Vec<CommitOffset>) -> CommitOffsets,
        refusal: impl FnOnce(&GroupError) -> ErrorCode,
    ) -> impl Iterator<Item = ErrorCode> {
        let count = self.offsets.len();
        let results = if count == 0 {
            Ok(Vec::new())
        } else {
            let commit = Request::CommitOffsets(build(self.offsets));
            match gateway.groups.send(group, commit).await {
                Reply::CommitOffsets(results) => results,
                other => Err(failure(other)),
            }
        };
        let codes: Vec<ErrorCode> = match results {
            Ok(results) => results.iter().map(group_result_code).collect(),
            // The general mapping, UNKNOWN_SERVER_ERROR, would be useless to the client.
            Err(GroupError::TooLarge) => vec![ErrorCode::InvalidCommitOffsetSize; count],
            Err(error) => vec![refusal(&error); count],
        };
        let mut codes = codes.into_iter();
        self.refused
            .into_iter()
            .map(move |refused| refused.or_else(|| codes.next()).unwrap_or_default())
    }
}

/// Looks up a topic by `id` if given, otherwise by name, and checks Read permission.
pub(crate) fn find_topic<'a>(
    image: &'a Image,
    name: &str,
    id: Option<TopicId>,
    context: &RequestContext,
) -> Result<&'a Arc<TopicImage>, ErrorCode> {
    if let Some(id) = &id {
        context.connection.version_offer.admit(image, id)?;
    }
    let found = match id {
        Some(id) => Some(image.topic_by_id(&id).ok_or(ErrorCode::UnknownTopicId)?),
        None => image.topic(name),
    };
    let name = found.map_or(name, |topic| &*topic.name);
    if !authorize(context, Operation::Read, Resource::Topic(name)) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    found.ok_or(ErrorCode::UnknownTopicOrPartition)
}
