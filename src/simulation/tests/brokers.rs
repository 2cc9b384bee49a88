//! The brokers as a client of a trial knows them: a connection to each, and who leads what.
//!
//! Invariant: whoever was asked in vain is looked for anew.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use milena_wire::protocol::messages::RequestResponsePair;

use crate::simulation::Simulation;
use milena_net::connector::{CallError, Connector, ConnectorOptions};
use milena_wire::message;
use milena_wire::model::TopicId;
use milena_wire::protocol::messages::metadata_request::MetadataRequestTopic;
use milena_wire::protocol::messages::{FindCoordinatorRequest, MetadataRequest, model_uuid};

/// How long a broker may take to say who leads.
const LOOK_TIMEOUT: Duration = Duration::from_secs(2);

/// What somebody leads.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Led {
    Partition(&'static str, i32),
    Group(String),
}

/// See the module.
pub(super) struct Brokers {
    connections: Vec<Connector>,
    /// Where each is in `connections`, and its epoch.
    leaders: RefCell<BTreeMap<Led, (usize, i32)>>,
    /// The newest epoch of each partition that was heard of; who tells of an older one is behind.
    epochs: RefCell<BTreeMap<(TopicId, i32), i32>>,
    /// Who is asked next for a leader; one of the first three, which are always there.
    turn: Cell<usize>,
}

impl Brokers {
    /// The brokers on these hosts, as a client sees them that is called `name`. Where there are several,
    /// they are 1, 2, 3 and so on.
    pub(super) fn new(simulation: &Simulation, name: &str, hosts: &[(&str, u16)]) -> Brokers {
        let network = Arc::new(simulation.network().host(name));
        let connect = |(host, port): &(&str, u16)| {
            let options = ConnectorOptions {
                client_id: name.to_owned(),
                request_timeout: Duration::from_secs(20),
                ..ConnectorOptions::default()
            };
            // Only pauses between attempts depend on it.
            let seed = simulation.number().to_le_bytes();
            let random = move || [seed, seed].concat().try_into().unwrap_or_default();
            let network = network.clone();
            Connector::start(network, host, *port, options, Arc::new(random))
        };
        Brokers {
            connections: hosts.iter().map(connect).collect(),
            leaders: RefCell::default(),
            epochs: RefCell::default(),
            turn: Cell::new(0),
        }
    }

    /// Any of them, another one after each that did not answer.
    pub(super) async fn ask_any<R>(&self, request: R) -> Result<R::Response, CallError>
    where
        R: RequestResponsePair + Send + 'static,
    {
        let told = self.connections[self.turn.get()].send(request).await;
        if told.is_err() {
            self.take_turns();
        }
        told
    }

    /// Whoever leads that.
    pub(super) async fn ask<R>(&self, led: &Led, request: R) -> Result<R::Response, CallError>
    where
        R: RequestResponsePair + Send + 'static,
    {
        let (leader, _) = self.leader(led).await?;
        let told = self.connections[leader].send(request).await;
        if told.is_err() {
            self.look_again(led);
        }
        told
    }

    /// The one that was asked is not it any more, or fails.
    pub(super) fn look_again(&self, led: &Led) {
        self.leaders.borrow_mut().remove(led);
    }

    fn take_turns(&self) {
        self.turn
            .set((self.turn.get() + 1) % self.connections.len().min(3));
    }

    /// The epoch of the leader that would be asked; -1 for none.
    pub(super) async fn epoch(&self, led: &Led) -> Result<i32, CallError> {
        Ok(self.leader(led).await?.1)
    }

    async fn leader(&self, led: &Led) -> Result<(usize, i32), CallError> {
        if self.connections.len() == 1 {
            return Ok((0, -1));
        }
        let known = self.leaders.borrow().get(led).copied();
        if let Some(known) = known {
            return Ok(known);
        }
        let told = match led {
            Led::Partition(topic, partition) => self.find_leader(topic, *partition).await,
            Led::Group(group) => self.find_coordinator(group).await.map(|id| (id, -1)),
        };
        let leader = told.and_then(|(id, epoch)| {
            let at = usize::try_from(id).ok().and_then(|id| id.checked_sub(1));
            let leader = at.map(|at| (at, epoch));
            leader.ok_or_else(|| CallError::NotSent("nobody leads".to_owned()))
        });
        match &leader {
            Ok(leader) => drop(self.leaders.borrow_mut().insert(led.clone(), *leader)),
            Err(_) => self.take_turns(),
        }
        // Nothing was sent to the one that is looked for.
        leader.map_err(|error| CallError::NotSent(error.to_string()))
    }

    async fn find_leader(&self, topic: &str, partition: i32) -> Result<(i32, i32), CallError> {
        let topic = message!(MetadataRequestTopic {
            name: Some(topic.into()),
        });
        let ask = message!(MetadataRequest {
            topics: Some(vec![topic]),
        });
        let asked = self.connections[self.turn.get()].send_within(ask, LOOK_TIMEOUT);
        let told = asked.await?;
        let Some(topic) = told.topics.first() else {
            return Ok((-1, -1));
        };
        let mut partitions = topic.partitions.iter();
        let Some(found) = partitions.find(|found| found.partition_index == partition) else {
            return Ok((-1, -1));
        };
        let mut epochs = self.epochs.borrow_mut();
        let newest = epochs.entry((model_uuid(topic.topic_id), partition));
        let newest = newest.or_insert(found.leader_epoch);
        if found.leader_epoch < *newest {
            return Ok((-1, -1));
        }
        *newest = found.leader_epoch;
        Ok((found.leader_id, found.leader_epoch))
    }

    async fn find_coordinator(&self, group: &str) -> Result<i32, CallError> {
        let ask = message!(FindCoordinatorRequest {
            coordinator_keys: vec![group.into()],
        });
        let asked = self.connections[self.turn.get()].send_within(ask, LOOK_TIMEOUT);
        let told = asked.await?;
        Ok(told.coordinators.first().map_or(-1, |found| found.node_id))
    }
}
