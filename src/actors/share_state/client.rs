//! The handle through which partition leaders and group coordinators use the share coordinator
//! (Kafka's `Persister`).

use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};

use actix::{Addr, Recipient};
use tokio::sync::oneshot;

use super::dispatcher::{ClientParts, Dispatcher, Submit};
use super::remote::CallResult;
use crate::control_plane::MetadataChanged;
use crate::partition::host::HostIndex;
use crate::runtime::placement::Placement;
use milena_coordination::share_state::ShareStates;
use milena_coordination::share_state::messages::{Request, Response};
use milena_wire::model::share::{
    EpochStarts, SharePartitionKey, ShareState, ShareStateError, StateSummary, StateWrite,
};
use milena_wire::model::{ErrorCode, LeaderEpoch, Offset, Timestamp};
use milena_wire::protocol::share_group_state::Record;

/// A client for all share coordinators in the cluster. Clones share their connections.
///
/// A request is queued by the call, not when its [`Reply`] is polled, and dropping the reply does
/// not cancel it. The requests for one share-partition are sent one at a time, in call order. Each
/// is retried until a deadline while its coordinator is unavailable.
///
/// The default client has no coordinator, and rejects every request.
#[derive(Clone, Default)]
pub struct ShareStateClient(Backend);

#[derive(Clone, Default)]
enum Backend {
    #[default]
    Unavailable,
    /// One dispatcher per arbiter.
    Cluster(Arc<[Addr<Dispatcher>]>),
    Memory(Arc<Mutex<ShareStates>>),
}

impl fmt::Debug for ShareStateClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ShareStateClient").finish_non_exhaustive()
    }
}

impl ShareStateClient {
    /// Starts a client on the data arbiters.
    pub fn start(parts: &ClientParts, threads: &[Placement]) -> ShareStateClient {
        let dispatchers = threads.iter().map(|thread| {
            let parts = parts.clone();
            thread.start(move |_| Dispatcher::new(parts))
        });
        ShareStateClient(Backend::Cluster(dispatchers.collect()))
    }

    /// Returns the actors that must learn of metadata changes.
    pub fn listeners(&self) -> Vec<Recipient<MetadataChanged>> {
        match &self.0 {
            Backend::Cluster(all) => all.iter().cloned().map(Addr::recipient).collect(),
            Backend::Unavailable | Backend::Memory(_) => Vec::new(),
        }
    }

    /// Returns a client for tests. It applies each request at once to a state machine without a log.
    pub fn in_memory() -> ShareStateClient {
        let states = ShareStates::new(u32::MAX);
        ShareStateClient(Backend::Memory(Arc::new(Mutex::new(states))))
    }

    /// Creates the state of a share-partition, or replaces the state of a lower epoch. Repeating the
    /// request with the same epoch keeps the progress that was made since. `log_epoch` is the
    /// partition's current leader epoch.
    pub fn initialize(
        &self,
        key: SharePartitionKey,
        state_epoch: i32,
        start_offset: Option<Offset>,
        log_epoch: Option<LeaderEpoch>,
    ) -> Reply<()> {
        let request = Request::Initialize {
            state_epoch,
            start_offset,
            log_epoch,
            epochs: Vec::new(),
        };
        self.send(key, request, done)
    }

    /// Reads the state for a log with `epochs`, and fences leaders of lower epochs. A share-partition
    /// that is not initialized is rejected with INVALID_REQUEST.
    pub fn read(
        &self,
        key: SharePartitionKey,
        leader_epoch: LeaderEpoch,
        epochs: EpochStarts,
    ) -> Reply<ShareState> {
        self.send(
            key,
            Request::Read(leader_epoch, epochs),
            |response| match response {
                Response::State(state) => Some(state),
                _ => None,
            },
        )
    }

    /// Merges a change into the state. Repeating a write is harmless.
    pub fn write(&self, key: SharePartitionKey, write: StateWrite) -> Reply<()> {
        self.send(key, Request::Write(write), done)
    }

    /// Discards the state of the offsets from `end` on. Only a leader's first change can do so.
    pub fn truncate(
        &self,
        key: SharePartitionKey,
        state_epoch: i32,
        leader_epoch: LeaderEpoch,
        end: Offset,
    ) -> Reply<()> {
        let request = Request::Truncate {
            state_epoch,
            leader_epoch,
            end,
        };
        self.send(key, request, done)
    }

    /// Deletes the state of a lower epoch. If the topic has been deleted, the request is rejected
    /// with UNKNOWN_TOPIC_OR_PARTITION, and the coordinator deletes the state by itself.
    pub fn delete(&self, key: SharePartitionKey, state_epoch: i32) -> Reply<()> {
        let state_epoch = Some(state_epoch);
        self.send(key, Request::Delete { state_epoch }, done)
    }

    /// Reads the epochs, the start offset and the delivery complete count.
    pub fn read_summary(&self, key: SharePartitionKey) -> Reply<StateSummary> {
        self.send(key, Request::ReadSummary, |response| match response {
            Response::Summary(summary) => Some(summary),
            _ => None,
        })
    }

    fn send<T>(
        &self,
        key: SharePartitionKey,
        request: Request,
        convert: fn(Response) -> Option<T>,
    ) -> Reply<T> {
        let (reply_to, result) = oneshot::channel();
        match &self.0 {
            Backend::Cluster(dispatchers) => {
                // The arbiter of the partition, so that its leader's writes stay on one thread.
                let owner = HostIndex::owner(&(key.topic_id, key.partition), dispatchers.len());
                if let Some(dispatcher) = dispatchers.get(owner) {
                    dispatcher.do_send(Submit {
                        key,
                        request,
                        reply_to,
                    });
                }
            }
            Backend::Memory(states) => {
                let mut states = states.lock().unwrap_or_else(PoisonError::into_inner);
                let _ = reply_to.send(apply(&mut states, key, request));
            }
            Backend::Unavailable => {
                let code = ErrorCode::CoordinatorNotAvailable;
                let _ = reply_to.send(Err(ShareStateError::Rejected(code)));
            }
        }
        Reply { result, convert }
    }
}

fn done(response: Response) -> Option<()> {
    (response == Response::Done).then_some(())
}

fn apply(states: &mut ShareStates, key: SharePartitionKey, request: Request) -> CallResult {
    let plan = states
        .plan(&key, request, true, Timestamp(0))
        .map_err(|error| ShareStateError::Rejected(error.code()))?;
    if let Some(change) = plan.change {
        states.replay(Record { key, change }, Offset::ZERO);
    }
    Ok(plan.response)
}

/// The result of a request to the share coordinator.
#[derive(Debug)]
pub struct Reply<T> {
    result: oneshot::Receiver<CallResult>,
    convert: fn(Response) -> Option<T>,
}

impl<T> Future for Reply<T> {
    type Output = Result<T, ShareStateError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let convert = self.convert;
        Pin::new(&mut self.result).poll(cx).map(|result| {
            let stopped = ShareStateError::Unknown(ErrorCode::CoordinatorNotAvailable);
            let response = result.unwrap_or(Err(stopped))?;
            convert(response).ok_or(ShareStateError::Unknown(ErrorCode::UnknownServerError))
        })
    }
}
