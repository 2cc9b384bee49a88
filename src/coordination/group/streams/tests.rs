//! Tests of streams groups, and the topologies and members that they share.

mod assignor;
mod group;
mod property;
mod topology;

use std::sync::Arc;
use std::time::Duration;

use super::messages::{Description, Heartbeat, HeartbeatReply};
use crate::config::{GroupConfig, StreamsConfig};
use crate::group::tests::harness::Harness;
use crate::member::Client;
use crate::messages::{GroupError, Reply, Request};
use milena_wire::protocol::consumer_offsets::streams::{
    InternalTopic, Role, Subtopology, Tasks, Topology,
};

fn internal(name: &str, partitions: i32) -> InternalTopic {
    InternalTopic {
        name: name.into(),
        partitions,
        ..InternalTopic::default()
    }
}

/// Subtopology 0 repartitions `in`, and subtopology 1 aggregates the result.
fn word_count() -> Topology {
    let split = Subtopology {
        id: "0".into(),
        sources: vec!["in".into()],
        repartition_sinks: vec!["words".into()],
        ..Subtopology::default()
    };
    let count = Subtopology {
        id: "1".into(),
        repartition_sources: vec![internal("words", 0)],
        changelogs: vec![internal("counts", 0)],
        ..Subtopology::default()
    };
    Topology::new(0, vec![count, split])
}

/// Returns a configuration without delays.
fn config(standby_replicas: usize) -> GroupConfig {
    GroupConfig {
        initial_rebalance_delay: Duration::ZERO,
        streams: StreamsConfig {
            assignment_interval: Duration::ZERO,
            initial_rebalance_delay: Duration::ZERO,
            standby_replicas,
            ..StreamsConfig::default()
        },
        ..GroupConfig::default()
    }
}

/// Returns a harness in which the topics of [`word_count`] exist.
fn harness(config: GroupConfig, partitions: i32) -> Harness {
    let harness = Harness::new(config);
    for (name, id) in [("in", 1), ("words", 2), ("counts", 3)] {
        harness.cluster.put(name, id, partitions);
    }
    harness
}

/// Formats tasks as Kafka Streams names them, with standbys in parentheses.
fn names(tasks: &Tasks) -> String {
    let names = tasks.iter().map(|task| match task.role {
        Role::Active => format!("{}_{}", task.subtopology, task.partition),
        _ => format!("({}_{})", task.subtopology, task.partition),
    });
    names.collect::<Vec<_>>().join(" ")
}

fn send(harness: &mut Harness, request: Heartbeat) -> Result<HeartbeatReply, GroupError> {
    match harness.call(Request::StreamsHeartbeat(Box::new(request))) {
        Reply::StreamsHeartbeat(result) => result.map(|reply| *reply),
        Reply::Failed(error) => Err(error),
        other => panic!("{other:?}"),
    }
}

fn describe(harness: &mut Harness) -> Description {
    match harness.call(Request::DescribeStreams) {
        Reply::DescribeStreams(Ok(description)) => description,
        other => panic!("{other:?}"),
    }
}

/// A stream thread that applies each assignment at once.
#[derive(Debug, Clone)]
struct Thread {
    id: Arc<str>,
    process: Arc<str>,
    instance_id: Option<Arc<str>>,
    epoch: i32,
    owned: Tasks,
}

impl Thread {
    /// The first letter of `id` names the process.
    fn new(id: &str) -> Thread {
        Thread {
            id: id.into(),
            process: id[..1].into(),
            instance_id: None,
            epoch: 0,
            owned: Tasks::new(),
        }
    }

    fn request(&self) -> Heartbeat {
        let joins = self.epoch == 0;
        Heartbeat {
            client: Client {
                id: "app".into(),
                host: "/10.0.0.1".into(),
            },
            member_id: Arc::clone(&self.id),
            member_epoch: self.epoch,
            endpoints_epoch: 0,
            instance_id: self.instance_id.clone(),
            rack_id: None,
            rebalance_timeout_ms: joins.then_some(10_000),
            topology: joins.then(|| Arc::new(word_count())),
            owned: Some(self.owned.clone()),
            process_id: joins.then(|| Arc::clone(&self.process)),
            endpoint: None,
            client_tags: None,
            task_offsets: None,
            task_end_offsets: None,
            requests_shutdown: false,
        }
    }

    fn apply(&mut self, reply: &HeartbeatReply) {
        self.epoch = reply.member_epoch;
        if let Some(tasks) = &reply.assignment {
            self.owned.clone_from(tasks);
        }
    }

    fn beat_with(
        &mut self,
        harness: &mut Harness,
        edit: impl FnOnce(&mut Heartbeat),
    ) -> HeartbeatReply {
        let mut request = self.request();
        edit(&mut request);
        let reply = send(harness, request).unwrap();
        self.apply(&reply);
        reply
    }

    /// Sends a heartbeat, and returns the tasks that the thread owns afterwards.
    fn beat(&mut self, harness: &mut Harness) -> String {
        self.beat_with(harness, |_| {});
        names(&self.owned)
    }
}
