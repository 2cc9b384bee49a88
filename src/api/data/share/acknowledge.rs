//! ShareAcknowledge: applies acknowledgements without fetching, and may close the share session.
//!
//! Follows Kafka's `KafkaApis.handleShareAcknowledgeRequest`. Version 2 adds renewals (KIP-1222).

use std::collections::BTreeSet;

use super::acknowledgements::{self, Batches};
use super::{identify, leader_hint, lock_timeout_ms};
use crate::data::leader_hints::endpoints;
use crate::errors::{ApiError, share_session_code};
use crate::gateway::Gateway;
use crate::request_context::RequestContext;
use milena_actors::partition::messages::PartitionKey;
use milena_coordination::share_partition::sessions::{FINAL_EPOCH, INITIAL_EPOCH};
use milena_wire::message;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::messages::share_acknowledge_response::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareAcknowledgeTopicResponse,
};
use milena_wire::protocol::messages::{
    ShareAcknowledgeRequest, ShareAcknowledgeResponse, model_uuid, wire_uuid,
};

pub(crate) async fn handle(
    gateway: &Gateway,
    request: ShareAcknowledgeRequest,
    _version: i16,
    context: &RequestContext,
) -> ShareAcknowledgeResponse {
    acknowledge(gateway, &request, context)
        .await
        .unwrap_or_else(|code| {
            gateway.outcomes.count_errors("ShareAcknowledge", [code]);
            message!(ShareAcknowledgeResponse {
                error_code: code.code()
            })
        })
}

async fn acknowledge(
    gateway: &Gateway,
    request: &ShareAcknowledgeRequest,
    context: &RequestContext,
) -> Result<ShareAcknowledgeResponse, ErrorCode> {
    let group = request.group_id.as_ref();
    let session = identify(gateway, context, group, request.member_id.as_ref())?;
    let shares = &gateway.shares;
    let none = BTreeSet::new();
    let closed = match request.share_session_epoch {
        INITIAL_EPOCH => return Err(ErrorCode::InvalidShareSessionEpoch),
        FINAL_EPOCH => shares.with_sessions(|all| all.close(&session)).map(Some),
        epoch => shares
            .with_sessions(|all| all.advance(&session, epoch, &none, &none))
            .map(|_| None),
    };
    let closed = closed.map_err(share_session_code)?;
    let may_renew = request.is_renew_ack;
    let pending = acknowledgements::send(gateway, context, &session, batches(request), may_renew);
    if let Some(partitions) = closed {
        shares.release(&session, &partitions);
    }
    let results = pending.results(gateway).await;
    let codes = results.iter().map(|(_, result)| result.code);
    gateway.outcomes.count_errors("ShareAcknowledge", codes);
    let mut response = response(gateway, context, &results);
    response.acquisition_lock_timeout_ms = lock_timeout_ms(gateway, &session.group);
    Ok(response)
}

fn batches(request: &ShareAcknowledgeRequest) -> Batches<'_> {
    let mut batches = Batches::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            let key = (model_uuid(topic.topic_id), partition.partition_index);
            let added = partition
                .acknowledgement_batches
                .iter()
                .map(|it| (it.first_offset, it.last_offset, &*it.acknowledge_types));
            batches.entry(key).or_default().extend(added);
        }
    }
    batches
}

fn response(
    gateway: &Gateway,
    context: &RequestContext,
    results: &[(PartitionKey, ApiError)],
) -> ShareAcknowledgeResponse {
    let image = gateway.data.router.newest(&gateway.image);
    let mut leaders = Vec::new();
    let mut partition = |(key, result): &(PartitionKey, ApiError)| {
        let mut partition = message!(PartitionData {
            partition_index: key.1,
            error_code: result.code.code(),
            error_message: result.message.clone(),
        });
        if let Some(leader) = leader_hint(&image, *key, result.code) {
            leaders.push(leader);
            partition.current_leader = message!(LeaderIdAndEpoch {
                leader_id: leader.leader_id.0,
                leader_epoch: leader.leader_epoch.0,
            });
        }
        partition
    };
    let topics = results.chunk_by(|(a, _), (b, _)| a.0 == b.0);
    let topics = topics.map(|results| {
        let ((topic_id, _), _) = results[0];
        message!(ShareAcknowledgeTopicResponse {
            topic_id: wire_uuid(topic_id),
            partitions: results.iter().map(&mut partition).collect(),
        })
    });
    let topics: Vec<_> = topics.collect();
    let endpoints = endpoints(gateway, &context.connection.listener, leaders);
    let endpoints = endpoints.into_iter().map(|endpoint| {
        message!(NodeEndpoint {
            node_id: endpoint.node_id.0,
            host: endpoint.host.into(),
            port: endpoint.port,
            rack: endpoint.rack.map(Into::into),
        })
    });
    message!(ShareAcknowledgeResponse {
        responses: topics,
        node_endpoints: endpoints.collect(),
    })
}
