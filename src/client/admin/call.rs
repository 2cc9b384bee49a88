//! Routes admin requests to the right broker and retries transient errors.
//!
//! Every method of `Admin` goes through a [`Call`]. Read-only requests are retried until the
//! deadline. A request that modifies the cluster is resent only if the previous attempt certainly
//! had no effect.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::Each;
use crate::ClientError;
use crate::cluster::{Cluster, CoordinatorType, Purpose, Topics, failure, send_with_versions};
use milena_net::connector::{CallError, Connector};
use milena_wire::CollectTree as _;
use milena_wire::model::{BrokerId, ErrorCode, TopicPartition};
use milena_wire::protocol::messages::{Request, RequestResponsePair};
use milena_wire::protocol::{api_key, supported_versions};

/// The maximum number of concurrent requests in [`Call::each`].
const CONCURRENCY_MAX: usize = 64;

/// How long UNKNOWN_TOPIC_OR_PARTITION is retried, because a new topic's metadata may still be
/// propagating.
const NEW_TOPIC_GRACE: Duration = Duration::from_secs(1);

/// Whether a request is safe to resend when its outcome is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Intent {
    /// The request is read-only.
    ReadOnly,
    /// The request modifies state, and may have taken effect even if no response arrives.
    Mutation,
}

/// Per-partition request parameters, grouped by topic.
pub(super) type ByTopic<Q> = BTreeMap<Arc<str>, Vec<(i32, Q)>>;

/// Splits a response into per-partition results.
pub(super) type Read<A, T> = fn(A) -> Vec<(TopicPartition, Result<T, ClientError>)>;

/// One invocation of an `Admin` method: the cluster connections and the deadline.
#[derive(Clone)]
pub(super) struct Call {
    cluster: Cluster,
    deadline: Instant,
}

impl Call {
    /// Starts a call that times out after `default.api.timeout.ms`.
    pub(super) fn begin(cluster: Cluster) -> Call {
        let now = Instant::now();
        let deadline = now.checked_add(cluster.settings().api_timeout);
        Call {
            cluster,
            deadline: deadline.unwrap_or(now),
        }
    }

    /// Replaces the deadline with `timeout` from now.
    pub(super) fn within(self, timeout: Duration) -> Call {
        let now = Instant::now();
        let deadline = now.checked_add(timeout).unwrap_or(now);
        Call { deadline, ..self }
    }

    pub(super) fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    pub(super) fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Returns the timeout for one request: `request.timeout.ms`, capped by the deadline.
    pub(super) fn timeout(&self) -> Duration {
        let remaining = self.deadline.saturating_duration_since(Instant::now());
        remaining.min(self.cluster.settings().request_timeout)
    }

    /// Returns [`Call::timeout`] in milliseconds, for the timeout field of a request.
    pub(super) fn timeout_ms(&self) -> i32 {
        i32::try_from(self.timeout().as_millis()).unwrap_or(i32::MAX)
    }

    /// Sends a read-only request to any broker.
    pub(super) async fn query<R: RequestResponsePair>(
        &self,
        build: impl FnOnce(i16) -> R + Clone + Send + 'static,
    ) -> Result<R::Response, ClientError> {
        self.cluster.send_to_any(self.deadline, build).await
    }

    /// Sends a mutating request to any broker, which forwards it to the controller. Retries on
    /// NOT_CONTROLLER; `error` extracts the response's top-level error code, or its first item's.
    pub(super) async fn mutate<R: RequestResponsePair>(
        &self,
        build: impl FnOnce(i16) -> R + Clone + Send + 'static,
        error: impl Fn(&R::Response) -> Option<i16>,
    ) -> Result<R::Response, ClientError> {
        let mut retry = self.cluster.retry(self.deadline);
        loop {
            let response = self.mutate_once(build.clone()).await;
            let should_retry = match &response {
                Ok(response) => error(response) == Some(ErrorCode::NotController.code()),
                Err(error) => matches!(error, ClientError::Unreachable(_)),
            };
            if !should_retry || !retry.wait().await {
                return response;
            }
            if self.cluster.settings().is_to_controllers {
                // Finds the active controller. If this fails, the next attempt reports the reason.
                let _ = self.brokers().await;
            }
        }
    }

    /// Tries each broker in turn, and stops at the first one that may have received the request.
    async fn mutate_once<R: RequestResponsePair>(
        &self,
        build: impl FnOnce(i16) -> R + Clone + Send + 'static,
    ) -> Result<R::Response, ClientError> {
        let mut failures = Vec::new();
        for (host, port) in self.cluster.candidates() {
            let connector = self.cluster.connector_to(Purpose::General, &host, port);
            match send(&connector, self.timeout(), build.clone()).await {
                Err(CallError::NotSent(why)) => failures.push(failure(&host, port, why)),
                other => return Ok(other?),
            }
        }
        self.cluster.check_authentication()?;
        let tried = failures.join("; ");
        Err(ClientError::Unreachable(format!(
            "timed out connecting to the cluster ({tried})"
        )))
    }

    /// Refreshes the metadata and returns the ids of the live brokers.
    pub(super) async fn brokers(&self) -> Result<Vec<BrokerId>, ClientError> {
        let none = Topics::Named {
            names: Vec::new(),
            create: false,
        };
        self.cluster.update_metadata(none, self.deadline).await?;
        Ok(self.cluster.view().brokers.keys().copied().collect())
    }

    /// Sends a request to `broker`, retrying while it is unreachable.
    pub(super) async fn send_to_broker<R: RequestResponsePair>(
        &self,
        broker: BrokerId,
        intent: Intent,
        build: impl FnOnce(i16) -> R + Clone + Send + 'static,
    ) -> Result<R::Response, ClientError> {
        let is_known = self.cluster.view().brokers.contains_key(&broker);
        if !is_known && !self.brokers().await?.contains(&broker) {
            return Err(ClientError::Refused {
                code: ErrorCode::BrokerNotAvailable,
                message: Some(format!(
                    "broker {broker} is offline or not registered in the cluster"
                )),
            });
        }
        let mut retry = self.cluster.retry(self.deadline);
        loop {
            let response = self.send_to(broker, intent, build.clone()).await;
            let should_retry = matches!(response, Err(ClientError::Unreachable(_)));
            if !should_retry || !retry.wait().await {
                return response;
            }
        }
    }

    /// Runs `query` for each of `brokers`, or for every live broker if `None`.
    pub(super) async fn for_each_broker<T, F>(
        &self,
        brokers: Option<Vec<BrokerId>>,
        query: impl Fn(Call, BrokerId) -> F,
    ) -> Result<Each<BrokerId, T>, ClientError>
    where
        T: 'static,
        F: Future<Output = Result<T, ClientError>> + 'static,
    {
        let brokers = match brokers {
            Some(brokers) => brokers,
            None => self.brokers().await?,
        };
        Ok(self.each(brokers, query).await)
    }

    /// Sends a request to the coordinator of a group or transactional id, and finds the coordinator
    /// again on retriable errors.
    pub(super) async fn send_to_coordinator<R: RequestResponsePair>(
        &self,
        (coordinator_type, key): (CoordinatorType, &str),
        intent: Intent,
        build: impl FnOnce(i16) -> R + Clone + Send + 'static,
        error: impl Fn(&R::Response) -> Option<i16>,
    ) -> Result<(BrokerId, R::Response), ClientError> {
        let mut retry = self.cluster.retry(self.deadline);
        loop {
            let coordinator = self
                .cluster
                .coordinator(coordinator_type, key, self.deadline)
                .await?;
            let response = self.send_to(coordinator, intent, build.clone()).await;
            let should_retry = match &response {
                Ok(response) => {
                    error(response).is_some_and(|code| is_coordinator_retriable(code, intent))
                }
                Err(error) => matches!(error, ClientError::Unreachable(_)),
            };
            if !should_retry || !retry.wait().await {
                return response.map(|response| (coordinator, response));
            }
        }
    }

    /// Asks a coordinator to describe one group or transactional id. `items` selects the response's
    /// descriptions, and `error` the code and message of one. Returns the coordinator too.
    pub(super) async fn describe_at_coordinator<R, T>(
        &self,
        key: (CoordinatorType, &str),
        request: R,
        items: fn(&R::Response) -> &[T],
        error: fn(&T) -> (i16, Option<&str>),
    ) -> Result<(BrokerId, T), ClientError>
    where
        R: RequestResponsePair + Clone + Send + 'static,
        T: Clone + Default,
    {
        let code = |response: &R::Response| items(response).first().map(|item| error(item).0);
        let (coordinator, response) = self
            .send_to_coordinator(key, Intent::ReadOnly, move |_| request, code)
            .await?;
        let item = items(&response).first().cloned().unwrap_or_default();
        let (code, message) = error(&item);
        ClientError::check_response(code, message)?;
        Ok((coordinator, item))
    }

    /// Sends one request to each partition leader, and retries the partitions that fail with a
    /// retriable error. `read` splits a response into per-partition results.
    pub(super) async fn send_to_leaders<R, Q, T>(
        &self,
        mut pending: BTreeMap<TopicPartition, Q>,
        intent: Intent,
        build: impl Fn(ByTopic<Q>, i32) -> R + Copy + Send + 'static,
        read: Read<R::Response, T>,
    ) -> Each<TopicPartition, T>
    where
        R: RequestResponsePair<Response: 'static>,
        Q: Clone + Send + 'static,
        T: 'static,
    {
        let mut retry = self.cluster.retry(self.deadline);
        let grace_end = Instant::now() + NEW_TOPIC_GRACE;
        let mut results = BTreeMap::new();
        loop {
            let (by_leader, mut failed) = self.find_leaders(&pending).await;
            let query = |call: Call, leader: BrokerId| {
                let requested = by_leader.get(&leader).cloned().unwrap_or_default();
                async move {
                    Ok(call
                        .send_to_leader(leader, requested, intent, build, read)
                        .await)
                }
            };
            let leaders = by_leader.keys().copied().collect();
            for (_, responses) in self.each(leaders, query).await {
                failed.extend(responses.unwrap_or_default());
            }
            for (partition, result) in failed {
                let should_retry = result.as_ref().err().and_then(ClientError::code);
                let should_retry = should_retry.is_some_and(|code| match code {
                    ErrorCode::UnknownTopicOrPartition => Instant::now() < grace_end,
                    code => code.is_retriable(),
                }) || matches!(result, Err(ClientError::Unreachable(_)));
                if !should_retry {
                    pending.remove(&partition);
                }
                results.insert(partition, result);
            }
            if pending.is_empty() || !retry.wait().await {
                return results;
            }
        }
    }

    /// Groups `pending` by leader, refreshing the metadata if needed. Also returns an error for
    /// each partition without a leader.
    async fn find_leaders<Q: Clone, T>(
        &self,
        pending: &BTreeMap<TopicPartition, Q>,
    ) -> (BTreeMap<BrokerId, ByTopic<Q>>, Each<TopicPartition, T>) {
        let leader = |tp: &TopicPartition| self.cluster.view().leader(&tp.topic, tp.partition);
        let leaderless = pending
            .keys()
            .filter(|partition| leader(partition).is_none());
        let mut names: Vec<String> = leaderless.map(|tp| tp.topic.to_string()).collect();
        names.dedup();
        let mut failure = None;
        if !names.is_empty() {
            failure = self
                .cluster
                .update_metadata(
                    Topics::Named {
                        names,
                        create: false,
                    },
                    self.deadline,
                )
                .await
                .err();
        }
        let mut by_leader = BTreeMap::<_, ByTopic<Q>>::new();
        let mut leaderless = BTreeMap::new();
        for (tp, parameters) in pending {
            if let Some((leader, _)) = leader(tp) {
                let topics = by_leader.entry(leader).or_default();
                let partitions = topics.entry(Arc::clone(&tp.topic)).or_default();
                partitions.push((tp.partition, parameters.clone()));
                continue;
            }
            let code = self.cluster.no_leader_error(&tp.topic, tp.partition);
            let refused = ClientError::Refused {
                code,
                message: None,
            };
            leaderless.insert(tp.clone(), Err(failure.clone().unwrap_or(refused)));
        }
        (by_leader, leaderless)
    }

    async fn send_to_leader<R, Q, T>(
        self,
        leader: BrokerId,
        requested: ByTopic<Q>,
        intent: Intent,
        build: impl Fn(ByTopic<Q>, i32) -> R + Copy + Send + 'static,
        read: Read<R::Response, T>,
    ) -> Each<TopicPartition, T>
    where
        R: RequestResponsePair,
        Q: Clone + Send + 'static,
    {
        let partitions = requested.iter().flat_map(|(topic, partitions)| {
            let tp = |(partition, _): &(i32, Q)| TopicPartition::new(Arc::clone(topic), *partition);
            partitions.iter().map(tp)
        });
        let omitted = || {
            let why = format!("the response of broker {leader} omits the partition");
            match intent {
                Intent::ReadOnly => ClientError::Refused {
                    code: ErrorCode::UnknownServerError,
                    message: Some(why),
                },
                Intent::Mutation => ClientError::Undecided(why),
            }
        };
        let mut results: Each<TopicPartition, T> =
            partitions.map(|tp| (tp, Err(omitted()))).collect_tree();
        let timeout_ms = self.timeout_ms();
        let response = self.send_to(leader, intent, move |_| build(requested, timeout_ms));
        match response.await {
            Ok(response) => results.extend(read(response)),
            Err(error) => results
                .values_mut()
                .for_each(|result| *result = Err(error.clone())),
        }
        for (tp, result) in &results {
            if result.is_err() {
                let forget = |view: &mut crate::cluster::ClusterView| {
                    view.forget_leader(&tp.topic, tp.partition);
                };
                self.cluster.update_view(forget);
            }
        }
        results
    }

    /// Sends a request to a broker once. For a read-only request, an unknown outcome is reported as
    /// `Unreachable` so that it is retried.
    async fn send_to<R: RequestResponsePair>(
        &self,
        broker: BrokerId,
        intent: Intent,
        build: impl FnOnce(i16) -> R + Send + 'static,
    ) -> Result<R::Response, ClientError> {
        let connector = self.cluster.connector(broker)?;
        let response = send(&connector, self.timeout(), build).await;
        let of_broker = |why: String| format!("broker {broker}: {why}");
        response.map_err(|error| match error {
            CallError::NotSent(why) => ClientError::Unreachable(of_broker(why)),
            CallError::OutcomeUnknown(why) if intent == Intent::ReadOnly => {
                ClientError::Unreachable(of_broker(why))
            }
            error => error.into(),
        })
    }

    /// Runs `query` for each key, at most [`CONCURRENCY_MAX`] concurrently.
    pub(super) async fn each<K, T, F>(
        &self,
        keys: Vec<K>,
        query: impl Fn(Call, K) -> F,
    ) -> Each<K, T>
    where
        K: Ord + Clone,
        T: 'static,
        F: Future<Output = Result<T, ClientError>> + 'static,
    {
        let mut results = BTreeMap::new();
        for chunk in keys.chunks(CONCURRENCY_MAX) {
            let start = |key: &K| {
                (
                    key.clone(),
                    milena_net::spawn(query(self.clone(), key.clone())),
                )
            };
            let tasks: Vec<_> = chunk.iter().map(start).collect();
            for (key, task) in tasks {
                results.insert(key, task.await.unwrap_or(Err(ClientError::Closed)));
            }
        }
        results
    }
}

/// Sends a request once, in a version that identifies topics by name instead of by id.
async fn send<R: RequestResponsePair>(
    connector: &Connector,
    timeout: Duration,
    build: impl FnOnce(i16) -> R + Send + 'static,
) -> Result<R::Response, CallError> {
    let api_key = <R as Request>::API_KEY.value();
    let versions = match api_key {
        api_key::OFFSET_COMMIT | api_key::OFFSET_FETCH => (2, 9),
        api_key::FETCH => (4, 12),
        api_key::PRODUCE => (3, 12),
        _ => supported_versions(api_key).unwrap_or_default(),
    };
    send_with_versions(connector, versions, timeout, build).await
}

/// Returns whether `code` means that the coordinator moved or is busy, and the request had no
/// effect.
fn is_coordinator_retriable(code: i16, intent: Intent) -> bool {
    let retriable = [
        ErrorCode::NotCoordinator,
        ErrorCode::CoordinatorLoadInProgress,
        ErrorCode::ConcurrentTransactions,
    ];
    // A coordinator also returns COORDINATOR_NOT_AVAILABLE when it cannot determine whether a write
    // was stored, so only read-only requests retry it.
    let is_unavailable = code == ErrorCode::CoordinatorNotAvailable.code();
    retriable.iter().any(|error| error.code() == code)
        || is_unavailable && intent == Intent::ReadOnly
}

/// Groups partitions by topic, as requests do.
pub(super) fn by_topic<Q>(partitions: impl IntoIterator<Item = (TopicPartition, Q)>) -> ByTopic<Q> {
    let mut topics = ByTopic::new();
    for (tp, parameters) in partitions {
        let partitions = topics.entry(tp.topic).or_default();
        partitions.push((tp.partition, parameters));
    }
    topics
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mutating_request_with_unknown_outcome_is_not_retried() {
        let unavailable = ErrorCode::CoordinatorNotAvailable.code();
        assert!(is_coordinator_retriable(unavailable, Intent::ReadOnly));
        assert!(!is_coordinator_retriable(unavailable, Intent::Mutation));
        let elsewhere = ErrorCode::NotCoordinator.code();
        assert!(is_coordinator_retriable(elsewhere, Intent::Mutation));
    }
}
