//! A month of short-lived producers, transactional ids, groups and topics on a small broker.
//!
//! To keep it cheap, the wall clock jumps three hours after each round, the periodic checks run once
//! per round, and the limits are lower than those of the smallest budget. Every retention time has
//! its default. No request is retried.

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::client::{Client, Membership, Topic};
use super::*;
use crate::broker::BrokerHandle;
use milena_wire::message;
use milena_wire::model::{ErrorCode, ProducerEpoch, ProducerId, Timestamp};
use milena_wire::protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use milena_wire::protocol::messages::{
    EndTxnRequest, FindCoordinatorRequest, InitProducerIdRequest, ProduceRequest, wire_uuid,
};
use milena_wire::record::BatchBuilder;

const ROUNDS_PER_DAY: i64 = 8;
const ROUND_MS: i64 = 86_400_000 / ROUNDS_PER_DAY;
const CHECK_INTERVAL: Duration = Duration::from_secs(11);
const SETTINGS: &[(&str, &str)] = &[
    ("listeners", "PLAINTEXT://broker-1:9092"),
    ("milena.http.listener", "broker-1:9404"),
    ("milena.memory.bytes", "67108864"),
    ("milena.transactional.ids.max", "100"),
    ("milena.producer.state.bytes.max", "44000"),
    ("milena.groups.max", "150"),
    ("milena.broker.partitions.max", "30"),
    ("milena.settings.bytes.max", "30000"),
    ("offsets.topic.num.partitions", "2"),
    ("transaction.state.log.num.partitions", "3"),
    ("log.retention.check.interval.ms", "10000"),
    ("offsets.retention.check.interval.ms", "10000"),
    (
        "transaction.remove.expired.transaction.cleanup.interval.ms",
        "10000",
    ),
];

/// A producer id and epoch.
type Producer = (i64, i16);

struct Month {
    simulation: Simulation,
    node: Node,
    broker: BrokerHandle,
    client: Client,
    round: i64,
}

impl Month {
    async fn start(simulation: Simulation) -> Month {
        let mut node = simulation.node("broker-1");
        let broker = node
            .start(ServerConfig::of(SETTINGS).unwrap())
            .await
            .unwrap();
        for name in ["events", "invoices"] {
            broker.create_topic(name, 4, &[]).await.unwrap();
        }
        let client = Client::new(&simulation, "application", 1);
        for key_type in [0i8, 1] {
            let request = message!(FindCoordinatorRequest {
                key_type: key_type,
                coordinator_keys: vec!["billing".into()],
            });
            client.send(request).await.unwrap();
        }
        simulation.pass(CHECK_INTERVAL).await;
        Month {
            simulation,
            node,
            broker,
            client,
            round: 0,
        }
    }

    async fn restart(&mut self) {
        self.node.kill().await;
        self.broker = self
            .node
            .start(ServerConfig::of(SETTINGS).unwrap())
            .await
            .unwrap();
        self.client = Client::new(&self.simulation, "application", 1);
        self.simulation.pass(CHECK_INTERVAL).await;
    }

    async fn next_round(&mut self) {
        self.round += 1;
        self.node.set_clock(self.round * ROUND_MS);
        self.simulation.pass(CHECK_INTERVAL).await;
    }

    fn now(&self) -> Timestamp {
        Timestamp(self.simulation.now().0 + self.round * ROUND_MS)
    }

    fn topic(&self, name: &'static str) -> Topic {
        let id = self.broker.image().topic(name).unwrap().id;
        Topic { name, id }
    }

    #[track_caller]
    fn check(&self, error_code: i16) {
        assert_eq!(error_code, 0, "on day {}", self.round / ROUNDS_PER_DAY);
    }

    /// Sends a producer's first batch, and returns its offset.
    async fn write(&self, topic: &'static str, partition: i32, producer: ProducerId) -> i64 {
        let topic = self.topic(topic);
        let written = self.client.produce(
            topic,
            partition,
            &[(None, 1)],
            self.now(),
            Some((producer, 0)),
        );
        let (code, offset) = written.await.unwrap();
        self.check(code);
        offset
    }

    async fn init(&self, id: &str) -> Producer {
        let request = message!(InitProducerIdRequest {
            transactional_id: Some(id.into()),
            transaction_timeout_ms: 900_000,
            producer_id: -1,
            producer_epoch: -1,
        });
        let response = self.client.send(request).await.unwrap();
        self.check(response.error_code);
        (response.producer_id, response.producer_epoch)
    }

    /// Writes and commits one record, and returns the producer's next epoch.
    async fn transact(&self, id: &str, producer: Producer, topic: &'static str) -> Producer {
        let mut builder = BatchBuilder::new()
            .producer(ProducerId(producer.0), ProducerEpoch(producer.1), 0)
            .transactional();
        builder.append(self.now(), None, None, &[]);
        let partition = message!(PartitionProduceData {
            records: Some(builder.build().unwrap()),
        });
        let data = message!(TopicProduceData {
            name: topic.into(),
            topic_id: wire_uuid(self.topic(topic).id),
            partition_data: vec![partition],
        });
        let request = message!(ProduceRequest {
            transactional_id: Some(id.into()),
            acks: -1,
            timeout_ms: 10_000,
            topic_data: vec![data],
        });
        let response = self.client.send(request).await.unwrap();
        self.check(response.responses[0].partition_responses[0].error_code);
        self.commit(id, producer).await
    }

    async fn commit(&self, id: &str, producer: Producer) -> Producer {
        let request = message!(EndTxnRequest {
            transactional_id: id.into(),
            producer_id: producer.0,
            producer_epoch: producer.1,
            committed: true,
        });
        let response = self.client.send(request).await.unwrap();
        self.check(response.error_code);
        (response.producer_id, response.producer_epoch)
    }

    async fn commit_offset(&self, group: &str) -> i16 {
        let outsider = Membership {
            id: String::new(),
            epoch: -1,
        };
        let partition = (self.topic("events"), 0);
        self.client
            .commit(group, &outsider, partition, self.round)
            .await
            .unwrap()
    }

    /// Runs the short-lived clients of one round, and returns the last transaction of the sink.
    async fn run_round(&self) -> (String, Producer) {
        let round = self.round;
        for _ in 0..5 {
            let producer = self.client.new_producer().await.unwrap();
            for partition in 0..4 {
                self.write("events", partition, producer).await;
            }
        }
        self.check(
            self.commit_offset(&format!("console-consumer-{round}"))
                .await,
        );
        let config = [("retention.ms", "60000")];
        let topic = |round| format!("replies-{round}");
        self.broker
            .create_topic(&topic(round), 1, &config)
            .await
            .unwrap();
        if round >= 4 {
            self.broker.delete_topic(&topic(round - 4)).await.unwrap();
        }
        let mut last = None;
        for task in 0..6 {
            let id = format!("sink-{task}-{round}");
            let producer = self.init(&id).await;
            self.transact(&id, producer, "events").await;
            last = Some((id, producer));
        }
        last.unwrap()
    }

    /// Runs one day. At its end, the morning's commit and write are repeated.
    async fn run_day(&mut self) {
        let quiet = self.client.new_producer().await.unwrap();
        let offset = self.write("invoices", 1, quiet).await;
        let (id, producer) = self.run_round().await;
        for _ in 1..ROUNDS_PER_DAY {
            self.next_round().await;
            self.run_round().await;
        }
        self.commit(&id, producer).await;
        assert_eq!(self.write("invoices", 1, quiet).await, offset);
        self.next_round().await;
    }

    /// Creates groups until they are refused.
    async fn leak_groups(&self) {
        for number in 0.. {
            let code = self.commit_offset(&format!("leak-{number}")).await;
            if code != 0 {
                return assert_eq!(code, ErrorCode::PolicyViolation.code());
            }
        }
    }

    async fn health(&self) -> String {
        let host = self.simulation.network().host("operator");
        let mut stream = host.open("broker-1", 9404).await.unwrap();
        let request = b"GET /health/cluster HTTP/1.1\r\nHost: broker\r\n\r\n";
        stream.write_all(request).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        response
    }
}

#[test]
fn a_month_of_short_lived_clients_locks_no_application_out() {
    Simulation::run(1, async |simulation| {
        let mut month = Month::start(simulation).await;
        let mut billing = month.init("billing").await;
        let mut billed = -1;
        for day in 0..31 {
            if day % 6 == 0 {
                billing = month.transact("billing", billing, "invoices").await;
                let committed = month.client.committed("billing", month.topic("events"), 0);
                assert_eq!(committed.await.unwrap(), billed);
                month.check(month.commit_offset("billing").await);
                billed = month.round;
            }
            if day == 15 {
                month.restart().await;
            }
            if day == 20 {
                month.leak_groups().await;
                let health = month.health().await;
                assert!(
                    health.contains("limit-reached") && health.contains("by leak-*"),
                    "{health}"
                );
            }
            month.run_day().await;
            let health = month.health().await;
            // The leaked groups keep their offsets for a week.
            let has_leak = (20..26).contains(&day);
            assert_eq!(
                health.contains("limit-nearly-reached"),
                has_leak,
                "day {day}: {health}"
            );
            assert_eq!(
                health.starts_with("HTTP/1.1 200"),
                !has_leak,
                "day {day}: {health}"
            );
        }
    });
}
