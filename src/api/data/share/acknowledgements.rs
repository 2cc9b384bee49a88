//! Forwards the acknowledgements of a ShareFetch or ShareAcknowledge request to the
//! share-partitions, and collects the results.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::targets;
use crate::errors::ApiError;
use crate::gateway::Gateway;
use crate::request_context::RequestContext;
use milena_actors::partition::messages::PartitionKey;
use milena_actors::runtime::gather::{Gathered, gather};
use milena_actors::share_partition::messages::{Acknowledge, ShareFailure, ShareRequest};
use milena_coordination::share_partition::Acknowledgements;
use milena_coordination::share_partition::sessions::SessionKey;
use milena_wire::model::ErrorCode;

/// How long a request waits for its acknowledgements to be stored. It is shorter than the default
/// `request.timeout.ms` of clients, which would close the connection and thereby the session.
const STORE_TIMEOUT: Duration = Duration::from_secs(15);

/// The acknowledgement batches of a request by partition: first offset, last offset and types.
pub(super) type Batches<'a> = BTreeMap<PartitionKey, Vec<(i64, i64, &'a [i8])>>;

/// Acknowledgements that have been sent to their share-partitions.
pub(super) struct PendingAcknowledgements {
    /// The partitions in order, each with its result if that is already known.
    partitions: Vec<(PartitionKey, Option<ApiError>)>,
    gathered: Gathered<Result<(), ShareFailure>>,
}

/// Validates the acknowledgements and sends the valid ones. They take effect before any request
/// that the caller sends afterwards.
pub(super) fn send(
    gateway: &Gateway,
    context: &RequestContext,
    session: &SessionKey,
    batches: Batches<'_>,
    may_renew: bool,
) -> PendingAcknowledgements {
    let keys: Vec<PartitionKey> = batches.keys().copied().collect();
    let mut partitions = Vec::with_capacity(keys.len());
    let mut valid = Vec::with_capacity(keys.len());
    for ((key, batches), target) in batches.into_iter().zip(targets(gateway, context, &keys)) {
        let result = match (target, Acknowledgements::parse(batches, may_renew)) {
            (Err(code), _) => Some(code.into()),
            (Ok(_), Err(error)) => Some(ApiError::from(&ShareFailure::Acknowledge(error))),
            (Ok(_), Ok(acknowledgements)) if acknowledgements.is_empty() => Some(ApiError::NONE),
            (Ok(_), Ok(acknowledgements)) => {
                valid.push((key, acknowledgements));
                None
            }
        };
        partitions.push((key, result));
    }
    let (slots, gathered) = gather(valid.len());
    let requests = valid.into_iter().zip(slots);
    let requests = requests.map(|((key, acknowledgements), slot)| {
        let request = Acknowledge {
            member: Arc::clone(&session.member),
            acknowledgements,
            slot,
        };
        (key, ShareRequest::Acknowledge(request))
    });
    gateway.shares.router.send(&session.group, requests);
    PendingAcknowledgements {
        partitions,
        gathered,
    }
}

impl PendingAcknowledgements {
    /// Waits until the acknowledgements are stored, and returns the result of each partition in
    /// order. An unknown outcome is REQUEST_TIMED_OUT.
    pub(super) fn results(
        self,
        gateway: &Gateway,
    ) -> impl Future<Output = Vec<(PartitionKey, ApiError)>> {
        let deadline = gateway.data.clock.now() + STORE_TIMEOUT;
        async move {
            let replies = tokio::select! {
                biased;
                replies = self.gathered.all() => replies,
                () = gateway.data.alarm.at(deadline) => Vec::new(),
            };
            let mut replies = replies.into_iter();
            let mut next_reply = || match replies.next().flatten() {
                Some(Ok(())) => ApiError::NONE,
                Some(Err(failure)) => ApiError::from(&failure),
                None => ErrorCode::RequestTimedOut.into(),
            };
            self.partitions
                .into_iter()
                .map(|(key, result)| (key, result.unwrap_or_else(&mut next_reply)))
                .collect()
        }
    }
}
