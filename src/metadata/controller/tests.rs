//! Tests the controller state machine request by request, against the responses of a Kafka 4.4
//! broker.

mod brokers;
mod capacity;
mod configs;
mod deleted_topics;
mod directories;
mod elections;
mod history;
mod large_requests;
mod operations;
mod placement_property;
mod property;
mod reassignments;
mod remote_logs;
mod security;
mod topic_policy;
mod topics;
mod unclean_recovery;

pub(super) use super::test_support::{controller, register, topic};
use super::*;
use crate::refusal::Refusal;
use crate::{ConfigResource, ResourceKind};
use milena_wire::model::Uuid;

/// A controller, the log of its committed records, and a counter in place of randomness.
pub(crate) struct Cluster {
    pub(crate) controller: Controller,
    pub(super) log: Vec<MetadataRecord>,
    counter: u64,
}

impl Cluster {
    /// Creates a cluster with live brokers 1 to `brokers`.
    pub(crate) fn of(brokers: i32) -> Cluster {
        let mut cluster = Cluster {
            controller: controller(),
            log: Vec::new(),
            counter: 0,
        };
        for broker in 1..=brokers {
            cluster.submit(register(broker, 1, false));
        }
        cluster
    }

    /// Plans without committing.
    pub(super) fn plan(&mut self, request: Request) -> Plan {
        let counter = &mut self.counter;
        let mut random = || {
            *counter += 1;
            let mut bytes = [0; 16];
            bytes[8..].copy_from_slice(&counter.to_be_bytes());
            bytes[..8].copy_from_slice(&counter.wrapping_mul(0x9e37_79b9).to_le_bytes());
            bytes
        };
        let plan = self.controller.handle(request, &mut random);
        assert_eq!(self.controller.usage, Usage::of(self.controller.planned()));
        plan
    }

    pub(super) fn commit(&mut self, records: &[MetadataRecord]) {
        for record in records {
            self.controller.replay(record);
            self.log.push(record.clone());
        }
    }

    /// Plans and commits.
    pub(super) fn submit(&mut self, request: Request) -> Reply {
        let plan = self.plan(request);
        self.commit(&plan.records);
        plan.reply
    }

    pub(super) fn create(&mut self, topics: Vec<NewTopic>) -> Vec<Result<CreatedTopic, Refusal>> {
        let request = Request::CreateTopics {
            topics,
            validate_only: false,
        };
        match self.submit(request) {
            Reply::CreateTopics(results) => results,
            other => panic!("not a reply to CreateTopics: {other:?}"),
        }
    }

    /// Creates one topic, which must succeed.
    pub(super) fn topic(&mut self, topic: NewTopic) -> CreatedTopic {
        let mut results = self.create(vec![topic]);
        results.pop().expect("one result").expect("created")
    }

    pub(super) fn image(&self) -> &Image {
        self.controller.committed()
    }
}

pub(super) fn ids(numbers: &[i32]) -> Vec<BrokerId> {
    numbers.iter().copied().map(BrokerId).collect()
}

pub(super) fn resource(kind: ResourceKind, name: &str) -> ConfigResource {
    ConfigResource {
        kind,
        name: name.to_owned(),
    }
}
