//! Routes the requests of a `ShareStateClient` to their coordinators, and retries them (Kafka's
//! `PersisterStateManager`).
//!
//! Invariants:
//! - A share-partition has one request in flight. Its other requests wait in call order.
//! - A request is reported as rejected only if none of its attempts can have taken effect.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use arc_swap::ArcSwap;
use tokio::sync::{mpsc, oneshot};

use super::remote::{self, CallResult, RemoteCall};
use super::shard::{StateCall, StateResult};
use super::{ShareStateRouter, exists, state_partition};
use crate::control_plane::MetadataChanged;
use crate::coordinator::peers::{PeerSettings, Peers};
use crate::runtime::clock::Clock;
use crate::runtime::gather::Slot;
use milena_coordination::share_state::messages::{Request, StateError};
use milena_metadata::Image;
use milena_telemetry::share_state_metrics::ShareStateMetrics;
use milena_wire::model::share::{SharePartitionKey, ShareStateError};
use milena_wire::model::{BrokerId, ErrorCode, Moment};

/// How long after its call a request may still be attempted. An attempt has a timeout of its own.
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);
const BACKOFF_MIN: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_millis(250);
/// The maximum number of pending requests for one share-partition.
const CALLS_PER_KEY_MAX: usize = 1_000;

/// The dependencies of a `ShareStateClient`.
#[derive(Clone)]
pub struct ClientParts {
    pub broker: BrokerId,
    /// The latest metadata image that was delivered to the hosts.
    pub image: Arc<ArcSwap<Image>>,
    /// The shards on this broker.
    pub router: ShareStateRouter,
    pub clock: Clock,
    pub peers: PeerSettings,
    /// Requests the creation of `__share_group_state`.
    pub create_topic: mpsc::Sender<()>,
    pub metrics: ShareStateMetrics,
}

/// Queues a request.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Submit {
    pub(super) key: SharePartitionKey,
    pub(super) request: Request,
    pub(super) reply_to: oneshot::Sender<CallResult>,
}

/// The attempt of a share-partition's oldest request has ended.
#[derive(Message)]
#[rtype(result = "()")]
struct Attempted(SharePartitionKey, CallResult);

struct Call {
    request: Request,
    reply_to: oneshot::Sender<CallResult>,
    deadline: Moment,
    backoff: Duration,
    /// Whether an earlier attempt may have changed the state.
    may_be_applied: bool,
}

/// Sends the requests for the share-partitions of one arbiter.
pub(super) struct Dispatcher {
    parts: ClientParts,
    peers: Peers<RemoteCall>,
    /// The pending requests. The first of each queue is in flight or waits for its retry.
    calls: BTreeMap<SharePartitionKey, VecDeque<Call>>,
}

impl Dispatcher {
    pub(super) fn new(parts: ClientParts) -> Dispatcher {
        let client_id = format!("share-state-{}", parts.broker);
        Dispatcher {
            peers: Peers::new(parts.peers.clone(), client_id),
            parts,
            calls: BTreeMap::new(),
        }
    }

    /// Sends the oldest request of a share-partition. Every path ends in an [`Attempted`].
    fn attempt(&mut self, key: SharePartitionKey, ctx: &mut Context<Self>) {
        let Some(call) = self.calls.get(&key).and_then(VecDeque::front) else {
            return;
        };
        let dispatcher = ctx.address();
        let not_sent = |key, code| {
            dispatcher.do_send(Attempted(key, Err(ShareStateError::Rejected(code))));
        };
        if self.parts.clock.now() >= call.deadline {
            return not_sent(key, ErrorCode::RequestTimedOut);
        }
        let image = self.parts.image.load();
        let Some((index, partition)) = state_partition(&image, &key) else {
            // If the channel is full, the creation has been requested already.
            let _ = self.parts.create_topic.try_send(());
            return not_sent(key, ErrorCode::CoordinatorNotAvailable);
        };
        if partition.leader == BrokerId::NONE {
            return not_sent(key, ErrorCode::CoordinatorNotAvailable);
        }
        let request = call.request.clone();
        let attempted = key.clone();
        if partition.leader == self.parts.broker {
            let slot = Slot::calling(move |result: Option<StateResult>| {
                let result = result.unwrap_or(Err(StateError::NotCoordinator));
                let result = result.map_err(|error| remote::classify(error.code()));
                dispatcher.do_send(Attempted(attempted, result));
            });
            self.parts
                .router
                .send(index, StateCall { key, request, slot });
        } else {
            let slot = Slot::calling(move |result: Option<CallResult>| {
                let lost = ShareStateError::Unknown(ErrorCode::CoordinatorNotAvailable);
                dispatcher.do_send(Attempted(attempted, result.unwrap_or(Err(lost))));
            });
            let call = RemoteCall { key, request, slot };
            self.peers.send(&image, partition.leader, call, remote::run);
        }
    }

    fn is_retriable(&self, key: &SharePartitionKey, code: ErrorCode) -> bool {
        match code {
            ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::NotCoordinator
            | ErrorCode::RequestTimedOut => true,
            // The coordinator's image may be older than this broker's.
            ErrorCode::UnknownTopicOrPartition => exists(&self.parts.image.load(), key),
            _ => false,
        }
    }
}

impl Actor for Dispatcher {
    type Context = Context<Self>;
}

impl Handler<MetadataChanged> for Dispatcher {
    type Result = ();

    fn handle(&mut self, changed: MetadataChanged, _: &mut Context<Self>) {
        self.peers.retain_alive(&changed.image);
    }
}

impl Handler<Submit> for Dispatcher {
    type Result = ();

    fn handle(&mut self, submit: Submit, ctx: &mut Context<Self>) {
        let queue = self.calls.entry(submit.key.clone()).or_default();
        if queue.len() >= CALLS_PER_KEY_MAX {
            let error = ShareStateError::Rejected(ErrorCode::CoordinatorNotAvailable);
            // The caller may have stopped waiting.
            let _ = submit.reply_to.send(Err(error));
            return;
        }
        queue.push_back(Call {
            request: submit.request,
            reply_to: submit.reply_to,
            deadline: self.parts.clock.now() + RETRY_TIMEOUT,
            backoff: BACKOFF_MIN,
            may_be_applied: false,
        });
        if queue.len() == 1 {
            self.attempt(submit.key, ctx);
        }
    }
}

impl Handler<Attempted> for Dispatcher {
    type Result = ();

    fn handle(&mut self, Attempted(key, result): Attempted, ctx: &mut Context<Self>) {
        let is_retriable = matches!(&result, Err(error) if self.is_retriable(&key, error.code()));
        let Some(queue) = self.calls.get_mut(&key) else {
            return;
        };
        let Some(mut call) = queue.pop_front() else {
            return;
        };
        let is_read = matches!(call.request, Request::Read(..) | Request::ReadSummary);
        call.may_be_applied |= !is_read && matches!(result, Err(ShareStateError::Unknown(_)));
        if is_retriable {
            let backoff = call.backoff;
            if self.parts.clock.now() + backoff < call.deadline {
                call.backoff = (backoff * 2).min(BACKOFF_MAX);
                queue.push_front(call);
                ctx.run_later(backoff, |dispatcher, ctx| dispatcher.attempt(key, ctx));
                return;
            }
            self.parts.metrics.timeouts.inc();
        }
        let result = result.map_err(|error| {
            log::debug!("share-partition {key}: {error}");
            if call.may_be_applied {
                ShareStateError::Unknown(error.code())
            } else {
                ShareStateError::Rejected(error.code())
            }
        });
        // The caller may have stopped waiting.
        let _ = call.reply_to.send(result);
        if queue.is_empty() {
            self.calls.remove(&key);
        } else {
            self.attempt(key, ctx);
        }
    }
}
