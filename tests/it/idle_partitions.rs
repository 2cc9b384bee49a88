//! Tests that a consumer's fetches skip idle partitions, and miss no change in them.

use std::time::Duration;

use milena::broker::{Broker, BrokerHandle, Environment, ProducerRecord};
use milena::message;
use milena::model::ErrorCode;
use milena::protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use milena::protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use milena::protocol::messages::fetch_response::PartitionData;
use milena::protocol::messages::{DeleteRecordsRequest, FetchRequest, FetchResponse, wire_uuid};
use milena::protocol::{decode_response, encode_request};
use milena::record::batches;
use milena::telemetry::metrics::Metrics;
use milena::telemetry::topic_metrics::TopicCount;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

const TOPIC: &str = "letters";
const PARTITIONS: i32 = 40;
const DEADLINE: Duration = Duration::from_secs(40);
/// A fetch that missed a change would exceed the deadline of the test.
const WAIT_FOREVER_MS: i32 = 300_000;

/// A way in which clients fetch.
#[derive(Debug, Clone, Copy)]
struct Style {
    version: i16,
    has_session: bool,
    /// Any value up to the size of one batch.
    min_bytes: i32,
    committed_only: bool,
}

const JAVA: Style = Style {
    version: 16,
    has_session: true,
    min_bytes: 1,
    committed_only: false,
};
const LIBRDKAFKA: Style = Style {
    has_session: false,
    committed_only: true,
    ..JAVA
};
const STYLES: [Style; 4] = [
    JAVA,
    LIBRDKAFKA,
    Style {
        version: 11,
        ..JAVA
    },
    Style {
        min_bytes: 50,
        ..LIBRDKAFKA
    },
];

struct Consumer {
    style: Style,
    broker: BrokerHandle,
    metrics: Metrics,
    connection: DuplexStream,
    /// The next request, with all partitions.
    request: FetchRequest,
    /// The partitions as the session knows them.
    sent: Vec<FetchPartition>,
}

impl Consumer {
    /// Starts a broker, and a consumer that has read all partitions to their end.
    async fn open(style: Style) -> Consumer {
        let environment = Environment::in_memory();
        let metrics = environment.metrics.clone();
        let builder = Broker::builder().in_memory().environment(environment);
        let broker = builder.set("milena.data.threads", 2).spawn().await;
        let broker = broker.expect("start");
        let created = broker.create_topic(TOPIC, PARTITIONS, &[]).await;
        created.expect("create");
        let topic_id = broker.image().topic(TOPIC).expect("the topic").id;
        let partitions = (0..PARTITIONS).map(|partition| {
            message!(FetchPartition {
                partition: partition,
                current_leader_epoch: -1,
                last_fetched_epoch: -1,
                partition_max_bytes: 1 << 20,
            })
        });
        let mut topic = message!(FetchTopic {
            partitions: partitions.collect(),
        });
        match style.version {
            13.. => topic.topic_id = wire_uuid(topic_id),
            _ => topic.topic = TOPIC.into(),
        }
        let mut consumer = Consumer {
            style,
            metrics,
            connection: broker.connect().expect("connect"),
            broker,
            request: message!(FetchRequest {
                max_wait_ms: 1,
                min_bytes: style.min_bytes,
                max_bytes: 1 << 20,
                isolation_level: style.committed_only.into(),
                session_epoch: if style.has_session { 0 } else { -1 },
                topics: vec![topic],
            }),
            sent: Vec::new(),
        };
        // A session watches its partitions from the first incremental fetch on.
        for _ in 0..2 {
            consumer.send().await;
            assert_eq!(consumer.receive().await, []);
        }
        assert_eq!(consumer.request.session_id != 0, style.has_session);
        consumer.request.max_wait_ms = WAIT_FOREVER_MS;
        consumer
    }

    fn partition(&mut self, index: i32) -> &mut FetchPartition {
        &mut self.request.topics[0].partitions[index as usize]
    }

    async fn send(&mut self) {
        let mut request = self.request.clone();
        if self.style.has_session {
            let partitions = &mut request.topics[0].partitions;
            let sent = std::mem::replace(&mut self.sent, partitions.clone());
            partitions.retain(|partition| !sent.contains(partition));
            self.request.session_epoch += 1;
        }
        let frame = encode_request(1, self.style.version, None, &request).expect("encode");
        self.connection.write_all(&frame).await.expect("send");
    }

    async fn response(&mut self) -> Vec<PartitionData> {
        let size = tokio::time::timeout(DEADLINE, self.connection.read_u32()).await;
        let mut frame = vec![0; size.expect("a response").expect("a size") as usize];
        self.connection.read_exact(&mut frame).await.expect("read");
        let response = decode_response::<FetchResponse>(frame.into(), self.style.version);
        let (_, response) = response.expect("decode");
        assert_eq!(response.error_code, 0);
        self.request.session_id = response.session_id;
        let topics = response.responses.into_iter();
        topics.flat_map(|topic| topic.partitions).collect()
    }

    /// Returns the index, error code and batch count of each partition that has an error or
    /// batches, and moves past those batches.
    async fn receive(&mut self) -> Vec<(i32, i16, usize)> {
        let mut received = Vec::new();
        for it in self.response().await {
            let count = batches(it.records.as_deref().unwrap_or_default()).count();
            self.partition(it.partition_index).fetch_offset += count as i64;
            if count > 0 || it.error_code != 0 {
                received.push((it.partition_index, it.error_code, count));
            }
        }
        received
    }

    async fn write(&self, partition: i32) {
        let partition = self.broker.partition(TOPIC, partition);
        let record = ProducerRecord::new(&b"dear Milena"[..]);
        partition.send(record).await.expect("append");
    }

    /// Returns the number of reads that have reached a partition.
    fn partition_reads(&self) -> u64 {
        self.metrics.topics.look().all[TopicCount::FetchRequests as usize]
    }
}

#[tokio::test]
async fn a_record_in_an_idle_partition_costs_one_read_and_completes_the_fetch() {
    for style in STYLES {
        let mut consumer = Consumer::open(style).await;
        let before = consumer.partition_reads();
        let records = 4 * PARTITIONS;
        for record in 0..records {
            let partition = record % PARTITIONS;
            if record % 3 == 0 {
                consumer.write(partition).await;
                consumer.send().await;
            } else {
                consumer.send().await;
                consumer.write(partition).await;
            }
            assert_eq!(consumer.receive().await, [(partition, 0, 1)], "{style:?}");
        }
        let reads = consumer.partition_reads() - before;
        assert_eq!(reads, records as u64, "{style:?}");
    }
}

#[tokio::test]
async fn a_session_moves_with_its_connection() {
    let mut consumer = Consumer::open(JAVA).await;
    let moved = consumer.metrics.connections.moved.clone();
    for round in (0..).take_while(|_| moved.get() < 2) {
        assert!(round < 10_000, "the connection does not move");
        // Adjacent partitions are on different threads.
        let partition = round / 200 % 2;
        consumer.send().await;
        consumer.write(partition).await;
        assert_eq!(consumer.receive().await, [(partition, 0, 1)]);
        // A busy thread takes no clients.
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn fetches_that_time_out_read_no_partition() {
    for style in STYLES {
        let mut consumer = Consumer::open(style).await;
        consumer.request.max_wait_ms = 1;
        let before = consumer.partition_reads();
        for _ in 0..20 {
            consumer.send().await;
            assert_eq!(consumer.receive().await, []);
        }
        assert_eq!(consumer.partition_reads(), before, "{style:?}");
    }
}

#[tokio::test]
async fn a_fetch_that_does_not_wait_finds_every_acknowledged_record() {
    let mut consumer = Consumer::open(LIBRDKAFKA).await;
    consumer.request.max_wait_ms = 0;
    for record in 0..500 {
        let partition = record % PARTITIONS;
        consumer.write(partition).await;
        consumer.send().await;
        assert_eq!(consumer.receive().await, [(partition, 0, 1)]);
    }
}

#[tokio::test]
async fn the_records_of_idle_partitions_add_up_to_the_minimum_bytes() {
    let mut consumer = Consumer::open(LIBRDKAFKA).await;
    // A batch has 79 bytes.
    consumer.request.min_bytes = 200;
    consumer.send().await;
    for partition in 0..3 {
        consumer.write(partition).await;
    }
    assert_eq!(consumer.receive().await, [(0, 0, 1), (1, 0, 1), (2, 0, 1)]);
}

#[tokio::test]
async fn records_that_did_not_fit_into_a_response_follow_in_the_next() {
    for style in STYLES {
        let mut consumer = Consumer::open(style).await;
        consumer.request.max_bytes = 1;
        for partition in 0..PARTITIONS {
            consumer.write(partition).await;
        }
        let mut received = Vec::new();
        for _ in 0..PARTITIONS {
            consumer.send().await;
            received.extend(consumer.receive().await.into_iter().map(|it| it.0));
        }
        received.sort_unstable();
        assert_eq!(received, Vec::from_iter(0..PARTITIONS), "{style:?}");
    }
}

#[tokio::test]
async fn an_idle_partition_rejects_a_wrong_epoch_or_offset() {
    for style in STYLES {
        let mut consumer = Consumer::open(style).await;
        consumer.partition(3).current_leader_epoch = 7;
        consumer.partition(5).fetch_offset = 1;
        consumer.send().await;
        let expected = [
            (3, ErrorCode::UnknownLeaderEpoch.code(), 0),
            (5, ErrorCode::OffsetOutOfRange.code(), 0),
        ];
        assert_eq!(consumer.receive().await, expected, "{style:?}");
    }
}

#[tokio::test]
async fn an_idle_partition_reports_its_new_log_start_offset() {
    let mut consumer = Consumer::open(LIBRDKAFKA).await;
    consumer.write(0).await;
    consumer.send().await;
    assert_eq!(consumer.receive().await, [(0, 0, 1)]);
    let request = message!(DeleteRecordsRequest {
        topics: vec![message!(DeleteRecordsTopic {
            name: TOPIC.into(),
            partitions: vec![message!(DeleteRecordsPartition { offset: 1 })],
        })],
        timeout_ms: 30_000,
    });
    crate::metrics::call(&consumer.broker, 2, &request).await;
    consumer.request.max_wait_ms = 0;
    consumer.send().await;
    let found = &consumer.response().await[0];
    assert_eq!((found.log_start_offset, found.high_watermark), (1, 1));
}

#[tokio::test]
async fn deleting_the_topic_completes_a_fetch_that_skips_its_partitions() {
    for style in STYLES {
        let mut consumer = Consumer::open(style).await;
        consumer.send().await;
        consumer.broker.delete_topic(TOPIC).await.expect("delete");
        let partitions = consumer.receive().await;
        assert!(!partitions.is_empty(), "{style:?}");
        for (_, error, _) in partitions {
            assert_ne!(error, ErrorCode::None.code());
        }
    }
}
