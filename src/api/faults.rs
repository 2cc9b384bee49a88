//! Fault injection for test brokers: isolated nodes, delayed responses and failed requests.
//!
//! `milena::testing` and `milena --ephemeral` share one [`Faults`] among the nodes of a cluster.
//! Invariant: any other broker has none, and no configuration key or request can create one.

mod connection;
mod error_responses;
mod network;
mod single_topic;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

pub use self::connection::ConnectionFaults;
pub use self::network::NodeFaults;
use crate::table::API_TABLE;
use milena_wire::model::ErrorCode;

/// The maximum number of [`RequestFailure`]s that wait for a request.
const FAILURES_MAX: usize = 1000;

/// Injects faults into the nodes of a test broker or cluster.
///
/// Delays and failures apply to clients that connect over TCP, and never to requests between nodes.
/// A clone controls the same nodes.
#[derive(Debug, Clone, Default)]
pub struct Faults(Arc<watch::Sender<State>>);

#[derive(Debug, Default)]
struct State {
    isolated: BTreeSet<i32>,
    /// The response delay of each node. `None` stands for all others.
    delays: BTreeMap<Option<i32>, Duration>,
    /// The pending failures with their API keys, oldest first.
    failures: Vec<(i16, RequestFailure)>,
    /// The node that listens on each port.
    ports: BTreeMap<u16, i32>,
    /// The source and destination of each open connection between nodes.
    node_connections: BTreeSet<(SocketAddr, SocketAddr)>,
}

impl State {
    fn delay(&self, node: i32) -> Duration {
        let delay = self.delays.get(&Some(node)).or(self.delays.get(&None));
        delay.copied().unwrap_or_default()
    }

    /// Returns the failures that wait for this kind of request on a node, oldest first.
    fn failures_of(&self, node: i32, key: i16) -> impl Iterator<Item = (usize, &RequestFailure)> {
        let failures = self.failures.iter().enumerate();
        failures.filter_map(move |(index, (wanted, failure))| {
            let applies = *wanted == key && failure.node.is_none_or(|only| only == node);
            applies.then_some((index, failure))
        })
    }
}

/// An error with which the next requests of one kind fail. Passed to [`Faults::fail`].
#[derive(Debug, Clone)]
#[must_use]
pub struct RequestFailure {
    request: String,
    error: ErrorCode,
    count: u32,
    node: Option<i32>,
    topic: Option<String>,
    is_applied: bool,
}

impl RequestFailure {
    /// Fails the next request with this name, such as `Produce`, on any node. The request has no
    /// effect. [`ErrorCode::NetworkException`] closes the connection instead of responding, and
    /// works for every kind of request.
    pub fn new(request: &str, error: ErrorCode) -> RequestFailure {
        RequestFailure {
            request: request.to_owned(),
            error,
            count: 1,
            node: None,
            topic: None,
            is_applied: false,
        }
    }

    /// Fails the next `count` requests.
    pub fn times(mut self, count: u32) -> RequestFailure {
        self.count = count;
        self
    }

    /// Fails only requests to the node with this `node.id`.
    pub fn on_node(mut self, node: i32) -> RequestFailure {
        self.node = Some(node);
        self
    }

    /// Fails only this topic, and counts only the requests that name it. Other topics in the same
    /// request succeed. This works for Produce, Fetch, ListOffsets, OffsetCommit, TxnOffsetCommit and
    /// CreateTopics.
    pub fn on_topic(mut self, topic: &str) -> RequestFailure {
        self.topic = Some(topic.to_owned());
        self
    }

    /// Lets the request take effect before it fails, as when an acknowledgement is lost.
    pub fn after_applying(mut self) -> RequestFailure {
        self.is_applied = true;
        self
    }
}

/// Why a [`RequestFailure`] was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FaultError {
    /// The broker serves no request with this name.
    #[error("{0:?} is not a request; use a name from Kafka's protocol, such as Produce")]
    UnknownRequest(String),
    /// This kind of request can only fail by closing the connection.
    #[error(
        "{0} can only fail with NETWORK_EXCEPTION, which closes the connection; these requests can fail with any error: {list}",
        list = error_responses::request_names().join(", ")
    )]
    NoErrorResponse(&'static str),
    /// The failure would have no effect.
    #[error("a failure needs an error other than NONE, and a count of at least 1")]
    NoEffect,
    /// Too many failures are pending.
    #[error("{FAILURES_MAX} failures are already waiting for their requests")]
    TooMany,
    /// This kind of request cannot fail for a single topic.
    #[error(
        "{0} cannot fail for a single topic; these requests can: {list}",
        list = single_topic::REQUEST_NAMES.join(", ").replace("Request", "")
    )]
    NoTopics(&'static str),
}

impl Faults {
    /// Makes a node unreachable for clients and other nodes, although it keeps running. Requests to
    /// it hang, as in a network partition, until [`Faults::reconnect`].
    pub fn isolate(&self, node: i32) {
        self.0.send_if_modified(|state| state.isolated.insert(node));
    }

    /// Ends the isolation of a node.
    pub fn reconnect(&self, node: i32) {
        self.0
            .send_if_modified(|state| state.isolated.remove(&node));
    }

    /// Returns whether a node is isolated.
    pub fn is_isolated(&self, node: i32) -> bool {
        self.0.borrow().isolated.contains(&node)
    }

    /// Delays every response of all nodes. A delay of zero ends that.
    pub fn delay_responses(&self, delay: Duration) {
        self.0
            .send_modify(|state| state.delays = BTreeMap::from([(None, delay)]));
    }

    /// Delays every response of one node.
    pub fn delay_responses_of(&self, node: i32, delay: Duration) {
        self.0.send_modify(|state| {
            state.delays.insert(Some(node), delay);
        });
    }

    /// Fails the next requests of one kind. Several failures for the same kind apply in order.
    ///
    /// # Errors
    /// Fails if the request is unknown or cannot carry the error.
    pub fn fail(&self, failure: RequestFailure) -> Result<(), FaultError> {
        let (key, name) = API_TABLE
            .iter()
            .map(|row| (row.key, row.name.trim_end_matches("Request")))
            .find(|(_, name)| name.eq_ignore_ascii_case(&failure.request))
            .ok_or_else(|| FaultError::UnknownRequest(failure.request.clone()))?;
        if failure.error == ErrorCode::None || failure.count == 0 {
            return Err(FaultError::NoEffect);
        }
        if failure.error != ErrorCode::NetworkException && !error_responses::exists(key) {
            return Err(FaultError::NoErrorResponse(name));
        }
        if failure.topic.is_some() && !single_topic::applies_to(key) {
            return Err(FaultError::NoTopics(name));
        }
        if self.0.borrow().failures.len() >= FAILURES_MAX {
            return Err(FaultError::TooMany);
        }
        self.0
            .send_modify(|state| state.failures.push((key, failure)));
        Ok(())
    }

    /// Returns the number of requests that are still to fail. A test can assert that it is zero, to
    /// show that its client met the failures.
    pub fn pending_failures(&self) -> u64 {
        let state = self.0.borrow();
        let counts = state.failures.iter().map(|(_, failure)| failure.count);
        counts.map(u64::from).sum()
    }

    /// Ends all isolations, delays and pending failures.
    pub fn clear(&self) {
        self.0.send_modify(|state| {
            state.isolated.clear();
            state.delays.clear();
            state.failures.clear();
        });
    }

    /// Returns the view of one node.
    #[doc(hidden)]
    pub fn of_node(&self, node: i32) -> NodeFaults {
        NodeFaults {
            faults: self.clone(),
            node,
        }
    }

    /// Changes state for which no task waits.
    fn update(&self, change: impl FnOnce(&mut State)) {
        self.0.send_if_modified(|state| {
            change(state);
            false
        });
    }

    async fn wait_for(&self, condition: impl FnMut(&State) -> bool) {
        // This cannot fail, because `self` holds the sender.
        let _ = self.0.subscribe().wait_for(condition).await;
    }

    /// Counts a request against the oldest failure that matches it, and returns that failure.
    /// `names` decides whether the request names a topic.
    fn take_failure(
        &self,
        node: i32,
        key: i16,
        mut names: impl FnMut(&str) -> bool,
    ) -> Option<RequestFailure> {
        let mut taken = None;
        self.update(|state| {
            let matches = |(_, failure): &(usize, &RequestFailure)| {
                failure.topic.as_deref().is_none_or(&mut names)
            };
            let Some((index, _)) = state.failures_of(node, key).find(matches) else {
                return;
            };
            let (_, failure) = &mut state.failures[index];
            failure.count -= 1;
            taken = Some(failure.clone());
            if failure.count == 0 {
                let _ = state.failures.remove(index);
            }
        });
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use milena_wire::protocol::api_key::{FETCH, PRODUCE};

    #[test]
    fn failures_apply_in_order_to_their_request_and_node() {
        let faults = Faults::default();
        let failure = |error| RequestFailure::new("produce", error);
        let first = failure(ErrorCode::NotEnoughReplicas).on_node(2).times(2);
        faults.fail(first).unwrap();
        faults.fail(failure(ErrorCode::RequestTimedOut)).unwrap();
        assert_eq!(faults.pending_failures(), 3);

        let take = |node, key| {
            faults
                .take_failure(node, key, |_| true)
                .map(|taken| taken.error)
        };
        assert_eq!(take(2, FETCH), None);
        assert_eq!(take(2, PRODUCE), Some(ErrorCode::NotEnoughReplicas));
        assert_eq!(take(1, PRODUCE), Some(ErrorCode::RequestTimedOut));
        assert_eq!(take(1, PRODUCE), None);
        assert_eq!(take(2, PRODUCE), Some(ErrorCode::NotEnoughReplicas));
        assert_eq!(faults.pending_failures(), 0);
    }

    #[test]
    fn a_failure_that_cannot_be_injected_is_rejected() {
        let faults = Faults::default();
        let fail = |request, error| faults.fail(RequestFailure::new(request, error));
        assert_eq!(
            fail("Send", ErrorCode::RequestTimedOut),
            Err(FaultError::UnknownRequest("Send".to_owned()))
        );
        assert_eq!(fail("Produce", ErrorCode::None), Err(FaultError::NoEffect));
        assert_eq!(
            fail("DescribeAcls", ErrorCode::RequestTimedOut),
            Err(FaultError::NoErrorResponse("DescribeAcls"))
        );
        assert_eq!(faults.pending_failures(), 0);
        assert_eq!(fail("DescribeAcls", ErrorCode::NetworkException), Ok(()));
    }
}
