//! Idempotent and transactional producers that can change their cluster.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use super::super::transactional_client::RetryingClient;
use super::PARTITIONS;
use super::site::Site;
use crate::simulation::Simulation;
use milena_wire::message;
use milena_wire::model::{ProducerEpoch, ProducerId, Timestamp};
use milena_wire::protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use milena_wire::protocol::messages::{
    EndTxnRequest, FindCoordinatorRequest, InitProducerIdRequest, ProduceRequest, ProduceResponse,
};
use milena_wire::record::BatchBuilder;

type Partition = (&'static str, i32);

#[derive(Debug)]
pub(super) struct Acknowledged {
    pub(super) partition: Partition,
    pub(super) offset: i64,
    pub(super) key: u64,
    pub(super) value: u64,
    pub(super) is_committed: bool,
}

pub(super) struct Producer {
    simulation: Simulation,
    client: RetryingClient,
    name: String,
    is_transactional: bool,
    identity: (i64, i16),
    sequences: BTreeMap<Partition, i32>,
    next_value: u64,
    /// How far its timestamps are in the past.
    pub(super) age_ms: i64,
    /// The partition, key and value of the last batch.
    last: Option<(Partition, u64, u64)>,
    /// The identity in the last transaction that has ended, and whether that was committed.
    last_transaction: Option<((i64, i16), bool)>,
    acknowledged: Vec<Acknowledged>,
}

impl Producer {
    pub(super) async fn start(site: &Site, number: u64, is_transactional: bool) -> Producer {
        let name = format!("producer-{number}");
        let mut producer = Producer {
            simulation: site.simulation.clone(),
            client: RetryingClient::of_cluster(&site.simulation, &name, &site.hosts),
            name,
            is_transactional,
            identity: (-1, -1),
            sequences: BTreeMap::new(),
            next_value: number * 1_000_000,
            age_ms: 0,
            last: None,
            last_transaction: None,
            acknowledged: Vec::new(),
        };
        producer.init().await;
        producer
    }

    /// A transactional producer needs a new id. An idempotent one keeps its own, and with `retries`
    /// sends its last batch again.
    pub(super) async fn move_to(mut self, site: &Site, retries: bool) -> Producer {
        self.client = RetryingClient::of_cluster(&site.simulation, &self.name, &site.hosts);
        if self.is_transactional {
            self.init().await;
        } else if let Some((partition, key, value)) = self.last.filter(|_| retries) {
            self.sequences.entry(partition).and_modify(|it| *it -= 1);
            self.write(partition, key, value).await.unwrap();
        }
        self
    }

    /// Commits the last transaction again in another cluster, as a restored Flink job does. Returns
    /// whether the producer had committed it, and whether that cluster confirms the commit.
    pub(super) async fn repeat_commit(&mut self, site: &Site) -> Option<(bool, bool)> {
        let (identity, was_committed) = self.last_transaction?;
        self.client = RetryingClient::of_cluster(&site.simulation, &self.name, &site.hosts);
        self.find_coordinator().await;
        self.identity = identity;
        Some((was_committed, self.end_transaction(true).await.is_ok()))
    }

    /// Continues as an idempotent client does after the broker has lost some of its batches.
    pub(super) fn bump_epoch(&mut self) {
        self.identity.1 += 1;
        self.sequences.clear();
    }

    async fn find_coordinator(&self) {
        let find = message!(FindCoordinatorRequest {
            key_type: 1,
            coordinator_keys: vec![self.name.as_str().into()],
        });
        self.client
            .call(4, &find, |it| it.coordinators[0].error_code)
            .await;
    }

    pub(super) async fn init(&mut self) {
        if self.is_transactional {
            self.find_coordinator().await;
        }
        let request = message!(InitProducerIdRequest {
            transactional_id: self.is_transactional.then(|| self.name.as_str().into()),
            transaction_timeout_ms: 900_000,
            producer_id: -1,
            producer_epoch: -1,
        });
        let response = self.client.call(4, &request, |it| it.error_code).await;
        assert_eq!(response.error_code, 0, "{}", self.name);
        self.identity = (response.producer_id, response.producer_epoch);
        self.sequences.clear();
    }

    pub(super) fn take_acknowledged(&mut self) -> Vec<Acknowledged> {
        std::mem::take(&mut self.acknowledged)
    }

    /// Writes until told to stop. With `may_fail`, the cluster can lose the producer's state.
    pub(super) async fn run(mut self, is_writing: Rc<Cell<bool>>, may_fail: bool) -> Producer {
        // Each producer has written to each partition, so that its sequences are not zero.
        let mut partitions = PARTITIONS.to_vec();
        while is_writing.get() {
            let commits = self.simulation.below(4) > 0;
            if let Err(code) = self.write_round(&partitions, commits).await {
                assert!(may_fail, "{} failed with {code}", self.name);
                self.init().await;
            }
            let count = self.simulation.below(3) + 1;
            partitions = (0..count)
                .map(|_| PARTITIONS[self.simulation.below(3) as usize])
                .collect();
            self.pause(1_500).await;
        }
        self
    }

    async fn pause(&self, ms_max: u64) {
        let time = Duration::from_millis(self.simulation.below(ms_max));
        self.simulation.pass(time).await;
    }

    /// Writes one record to each of these partitions, as one transaction if the producer has those.
    pub(super) async fn write_round(
        &mut self,
        partitions: &[Partition],
        commits: bool,
    ) -> Result<(), i16> {
        let mut written = Vec::new();
        for partition in partitions {
            let (key, value) = (self.simulation.below(5), self.next_value);
            self.next_value += 1;
            written.push(Acknowledged {
                partition: *partition,
                offset: self.write(*partition, key, value).await?,
                key,
                value,
                is_committed: commits || !self.is_transactional,
            });
        }
        if self.is_transactional {
            self.pause(1_000).await;
            self.end_transaction(commits).await?;
        }
        self.acknowledged.extend(written);
        Ok(())
    }

    pub(super) async fn write(
        &mut self,
        partition: Partition,
        key: u64,
        value: u64,
    ) -> Result<i64, i16> {
        self.last = Some((partition, key, value));
        let (id, epoch) = self.identity;
        let sequence = self.sequences.entry(partition).or_default();
        let mut builder =
            BatchBuilder::new().producer(ProducerId(id), ProducerEpoch(epoch), *sequence);
        *sequence += 1;
        if self.is_transactional {
            builder = builder.transactional();
        }
        builder.append(
            Timestamp(self.simulation.now().0 - self.age_ms),
            Some(&key.to_be_bytes()),
            Some(&value.to_be_bytes()),
            &[],
        );
        let data = message!(PartitionProduceData {
            index: partition.1,
            records: Some(builder.build().unwrap()),
        });
        let request = message!(ProduceRequest {
            transactional_id: self.is_transactional.then(|| self.name.as_str().into()),
            acks: -1,
            timeout_ms: 10_000,
            topic_data: vec![message!(TopicProduceData {
                name: partition.0.into(),
                partition_data: vec![data],
            })],
        });
        let code = |it: &ProduceResponse| it.responses[0].partition_responses[0].error_code;
        let response = self.client.call(12, &request, code).await;
        match code(&response) {
            0 => Ok(response.responses[0].partition_responses[0].base_offset),
            code => Err(code),
        }
    }

    async fn end_transaction(&mut self, commits: bool) -> Result<(), i16> {
        let request = message!(EndTxnRequest {
            transactional_id: self.name.as_str().into(),
            producer_id: self.identity.0,
            producer_epoch: self.identity.1,
            committed: commits,
        });
        let response = self.client.call(5, &request, |it| it.error_code).await;
        if response.error_code != 0 {
            return Err(response.error_code);
        }
        self.last_transaction = Some((self.identity, commits));
        self.identity = (response.producer_id, response.producer_epoch);
        self.sequences.clear();
        Ok(())
    }
}
