//! Finds who is to be asked, and asks again what passes by itself.
//!
//! Every method of `Admin` goes through a [`Call`]. Invariant: a question is repeated until its deadline; a
//! change is sent again only when it surely had no effect.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::Each;
use crate::ClientError;
use crate::cluster::{Cluster, Coordinated, Purpose, Topics, ask_within, failure};
use crate::error::is_retriable;
use milena_net::connector::{CallError, Connector};
use milena_wire::model::{BrokerId, ErrorCode, TopicPartition};
use milena_wire::protocol::messages::{Request, RequestResponsePair};
use milena_wire::protocol::{api_key, supported_versions};

/// How many things are asked about at a time.
const AT_ONCE: usize = 64;

/// How long a topic that a broker does not know may be new.
const NEWS_TRAVEL: Duration = Duration::from_secs(1);

/// Whether it does harm to ask twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Intent {
    /// Nothing changes.
    Ask,
    /// Something may have changed when no answer comes.
    Change,
}

/// Questions about partitions, by topic.
pub(super) type ByTopic<Q> = BTreeMap<Arc<str>, Vec<(i32, Q)>>;

/// Takes apart what an answer says of each partition.
pub(super) type Read<A, T> = fn(A) -> Vec<(TopicPartition, Result<T, ClientError>)>;

/// One call of a method: the cluster, and when it must have ended. See the module.
#[derive(Clone)]
pub(super) struct Call {
    cluster: Cluster,
    deadline: Instant,
}

impl Call {
    /// One that begins now (`default.api.timeout.ms`).
    pub(super) fn begin(cluster: Cluster) -> Call {
        let now = Instant::now();
        let deadline = now.checked_add(cluster.settings().api_timeout);
        Call {
            cluster,
            deadline: deadline.unwrap_or(now),
        }
    }

    /// The same with another end.
    pub(super) fn within(self, timeout: Duration) -> Call {
        let now = Instant::now();
        let deadline = now.checked_add(timeout).unwrap_or(now);
        Call { deadline, ..self }
    }

    /// The connections.
    pub(super) fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// When it must have ended.
    pub(super) fn deadline(&self) -> Instant {
        self.deadline
    }

    /// How long one question may take.
    pub(super) fn timeout(&self) -> Duration {
        let rest = self.deadline.saturating_duration_since(Instant::now());
        rest.min(self.cluster.settings().request_timeout)
    }

    /// How long a broker may take.
    pub(super) fn timeout_ms(&self) -> i32 {
        i32::try_from(self.timeout().as_millis()).unwrap_or(i32::MAX)
    }

    /// Asks any broker.
    pub(super) async fn ask<R: RequestResponsePair>(
        &self,
        build: impl FnOnce(i16) -> R + Clone + Send + 'static,
    ) -> Result<R::Response, ClientError> {
        self.cluster.ask_any(self.deadline, build).await
    }

    /// Has something changed by the controller, to which any broker hands it on. `error` is that of the
    /// first item of an answer.
    pub(super) async fn change<R: RequestResponsePair>(
        &self,
        build: impl FnOnce(i16) -> R + Clone + Send + 'static,
        error: impl Fn(&R::Response) -> Option<i16>,
    ) -> Result<R::Response, ClientError> {
        let mut retry = self.cluster.retry(self.deadline);
        loop {
            let answer = self.change_once(build.clone()).await;
            let passes = match &answer {
                Ok(answer) => error(answer) == Some(ErrorCode::NotController.code()),
                Err(error) => matches!(error, ClientError::Unreachable(_)),
            };
            if !passes || !retry.wait().await {
                return answer;
            }
        }
    }

    /// Goes from broker to broker until one has surely got it.
    async fn change_once<R: RequestResponsePair>(
        &self,
        build: impl FnOnce(i16) -> R + Clone + Send + 'static,
    ) -> Result<R::Response, ClientError> {
        let mut failures = Vec::new();
        for (host, port) in self.cluster.candidates() {
            let connector = self.cluster.connector_to(Purpose::Questions, &host, port);
            match send(&connector, self.timeout(), build.clone()).await {
                Err(CallError::NotSent(why)) => failures.push(failure(&host, port, why)),
                answered => return Ok(answered?),
            }
        }
        self.cluster.check_authentication()?;
        let tried = failures.join("; ");
        Err(ClientError::Unreachable(format!(
            "no broker was reached in time ({tried})"
        )))
    }

    /// The brokers that are alive.
    pub(super) async fn brokers(&self) -> Result<Vec<BrokerId>, ClientError> {
        let none = Topics::Named {
            names: Vec::new(),
            create: false,
        };
        self.cluster.learn(none, self.deadline).await?;
        Ok(self.cluster.view().brokers.keys().copied().collect())
    }

    /// Asks one broker.
    pub(super) async fn ask_broker<R: RequestResponsePair>(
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
                    "broker {broker} is not in the cluster, or not alive"
                )),
            });
        }
        let mut retry = self.cluster.retry(self.deadline);
        loop {
            let answer = self.send_to(broker, intent, build.clone()).await;
            let passes = matches!(answer, Err(ClientError::Unreachable(_)));
            if !passes || !retry.wait().await {
                return answer;
            }
        }
    }

    /// Asks each of these brokers, or all.
    pub(super) async fn ask_brokers<T, F>(
        &self,
        brokers: Option<Vec<BrokerId>>,
        ask: impl Fn(Call, BrokerId) -> F,
    ) -> Result<Each<BrokerId, T>, ClientError>
    where
        T: 'static,
        F: Future<Output = Result<T, ClientError>> + 'static,
    {
        let brokers = match brokers {
            Some(brokers) => brokers,
            None => self.brokers().await?,
        };
        Ok(self.each(brokers, ask).await)
    }

    /// Asks the coordinator of a group or a transactional id, wherever it is.
    pub(super) async fn ask_coordinator<R: RequestResponsePair>(
        &self,
        (coordinated, key): (Coordinated, &str),
        intent: Intent,
        build: impl FnOnce(i16) -> R + Clone + Send + 'static,
        error: impl Fn(&R::Response) -> Option<i16>,
    ) -> Result<(BrokerId, R::Response), ClientError> {
        let mut retry = self.cluster.retry(self.deadline);
        loop {
            let coordinator = self.cluster.coordinator(coordinated, key, self.deadline);
            let coordinator = coordinator.await?;
            let answer = self.send_to(coordinator, intent, build.clone()).await;
            let passes = match &answer {
                Ok(answer) => error(answer).is_some_and(|code| has_to_wait(code, intent)),
                Err(error) => matches!(error, ClientError::Unreachable(_)),
            };
            if !passes || !retry.wait().await {
                return answer.map(|answer| (coordinator, answer));
            }
        }
    }

    /// Asks the leaders of partitions, each about its own. `read` gives what an answer says of each.
    pub(super) async fn ask_leaders<R, Q, T>(
        &self,
        mut open: BTreeMap<TopicPartition, Q>,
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
        let is_new_until = Instant::now() + NEWS_TRAVEL;
        let mut told = BTreeMap::new();
        loop {
            let (by_leader, mut failed) = self.find_leaders(&open).await;
            let ask = |call: Call, leader: BrokerId| {
                let asked = by_leader.get(&leader).cloned().unwrap_or_default();
                async move { Ok(call.ask_leader(leader, asked, intent, build, read).await) }
            };
            let leaders = by_leader.keys().copied().collect();
            for (_, answers) in self.each(leaders, ask).await {
                failed.extend(answers.unwrap_or_default());
            }
            for (partition, result) in failed {
                let passes = result.as_ref().err().and_then(ClientError::code);
                let passes = passes.is_some_and(|code| match code {
                    ErrorCode::UnknownTopicOrPartition => Instant::now() < is_new_until,
                    code => is_retriable(code),
                }) || matches!(result, Err(ClientError::Unreachable(_)));
                if !passes {
                    open.remove(&partition);
                }
                told.insert(partition, result);
            }
            if open.is_empty() || !retry.wait().await {
                return told;
            }
        }
    }

    /// Who leads what, and why some are led by nobody.
    async fn find_leaders<Q: Clone, T>(
        &self,
        open: &BTreeMap<TopicPartition, Q>,
    ) -> (BTreeMap<BrokerId, ByTopic<Q>>, Each<TopicPartition, T>) {
        let leader = |at: &TopicPartition| self.cluster.view().leader(&at.topic, at.partition);
        let without = open.keys().filter(|partition| leader(partition).is_none());
        let mut names: Vec<String> = without.map(|at| at.topic.to_string()).collect();
        names.dedup();
        let mut failure = None;
        if !names.is_empty() {
            let create = false;
            let learnt = self
                .cluster
                .learn(Topics::Named { names, create }, self.deadline);
            failure = learnt.await.err();
        }
        let (mut led, mut without) = (BTreeMap::<_, ByTopic<Q>>::new(), BTreeMap::new());
        for (at, question) in open {
            if let Some((leader, _)) = leader(at) {
                let topics = led.entry(leader).or_default();
                let partitions = topics.entry(Arc::clone(&at.topic)).or_default();
                partitions.push((at.partition, question.clone()));
                continue;
            }
            let code = self.cluster.why_no_leader(&at.topic, at.partition);
            let refused = ClientError::Refused {
                code,
                message: None,
            };
            without.insert(at.clone(), Err(failure.clone().unwrap_or(refused)));
        }
        (led, without)
    }

    async fn ask_leader<R, Q, T>(
        self,
        leader: BrokerId,
        asked: ByTopic<Q>,
        intent: Intent,
        build: impl Fn(ByTopic<Q>, i32) -> R + Copy + Send + 'static,
        read: Read<R::Response, T>,
    ) -> Each<TopicPartition, T>
    where
        R: RequestResponsePair,
        Q: Clone + Send + 'static,
    {
        let partitions = asked.iter().flat_map(|(topic, partitions)| {
            let at = |(partition, _): &(i32, Q)| TopicPartition::new(Arc::clone(topic), *partition);
            partitions.iter().map(at)
        });
        let silent = || {
            let why = format!("broker {leader} says nothing about it");
            match intent {
                Intent::Ask => ClientError::Refused {
                    code: ErrorCode::UnknownServerError,
                    message: Some(why),
                },
                Intent::Change => ClientError::Undecided(why),
            }
        };
        let mut told: Each<TopicPartition, T> = partitions.map(|at| (at, Err(silent()))).collect();
        let timeout_ms = self.timeout_ms();
        let answer = self.send_to(leader, intent, move |_| build(asked, timeout_ms));
        match answer.await {
            Ok(answer) => told.extend(read(answer)),
            Err(error) => told
                .values_mut()
                .for_each(|result| *result = Err(error.clone())),
        }
        for (at, result) in &told {
            if result.is_err() {
                let forget = |view: &mut crate::cluster::ClusterView| {
                    view.forget_leader(&at.topic, at.partition);
                };
                self.cluster.change_view(forget);
            }
        }
        told
    }

    /// Sends a request to a broker once. A question without an answer may be asked again.
    async fn send_to<R: RequestResponsePair>(
        &self,
        broker: BrokerId,
        intent: Intent,
        build: impl FnOnce(i16) -> R + Send + 'static,
    ) -> Result<R::Response, ClientError> {
        let connector = self.cluster.connector(broker)?;
        let answer = send(&connector, self.timeout(), build).await;
        let of_broker = |why: String| format!("broker {broker}: {why}");
        answer.map_err(|error| match error {
            CallError::NotSent(why) => ClientError::Unreachable(of_broker(why)),
            CallError::OutcomeUnknown(why) if intent == Intent::Ask => {
                ClientError::Unreachable(of_broker(why))
            }
            error => error.into(),
        })
    }

    /// Does something for each of many, several at a time.
    pub(super) async fn each<K, T, F>(&self, keys: Vec<K>, ask: impl Fn(Call, K) -> F) -> Each<K, T>
    where
        K: Ord + Clone,
        T: 'static,
        F: Future<Output = Result<T, ClientError>> + 'static,
    {
        let mut told = BTreeMap::new();
        for some in keys.chunks(AT_ONCE) {
            let start = |key: &K| (key.clone(), actix_rt::spawn(ask(self.clone(), key.clone())));
            let tasks: Vec<_> = some.iter().map(start).collect();
            for (key, task) in tasks {
                told.insert(key, task.await.unwrap_or(Err(ClientError::Closed)));
            }
        }
        told
    }
}

/// Sends a request once, in a version that names topics: from version 10 on offsets have ids instead.
async fn send<R: RequestResponsePair>(
    connector: &Connector,
    timeout: Duration,
    build: impl FnOnce(i16) -> R + Send + 'static,
) -> Result<R::Response, CallError> {
    let api_key = <R as Request>::API_KEY.value();
    let versions = match api_key {
        api_key::OFFSET_COMMIT => (2, 9),
        // Before version 8 it is about one group, and looks different.
        api_key::OFFSET_FETCH => (8, 9),
        _ => supported_versions(api_key).unwrap_or_default(),
    };
    ask_within(connector, versions, timeout, build).await
}

/// Whether somebody else coordinates, or this one is busy; nothing has changed then.
fn has_to_wait(code: i16, intent: Intent) -> bool {
    let passing = [
        ErrorCode::NotCoordinator,
        ErrorCode::CoordinatorLoadInProgress,
        ErrorCode::ConcurrentTransactions,
    ];
    // One that cannot tell whether a change was stored says that it is not available.
    let is_unavailable = code == ErrorCode::CoordinatorNotAvailable.code();
    passing.iter().any(|error| error.code() == code) || is_unavailable && intent == Intent::Ask
}

/// Partitions by topic, as requests have them.
pub(super) fn by_topic<Q>(partitions: impl IntoIterator<Item = (TopicPartition, Q)>) -> ByTopic<Q> {
    let mut topics = ByTopic::new();
    for (at, question) in partitions {
        let partitions = topics.entry(at.topic).or_default();
        partitions.push((at.partition, question));
    }
    topics
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_that_may_have_been_stored_is_not_sent_again() {
        let unavailable = ErrorCode::CoordinatorNotAvailable.code();
        assert!(has_to_wait(unavailable, Intent::Ask));
        assert!(!has_to_wait(unavailable, Intent::Change));
        let elsewhere = ErrorCode::NotCoordinator.code();
        assert!(has_to_wait(elsewhere, Intent::Change));
    }
}
