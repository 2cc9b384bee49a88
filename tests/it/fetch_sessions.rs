//! Tests that a consumer's fetch session, which skips idle partitions, misses no change in them.

use std::time::Duration;

use milena::broker::ProducerRecord;
use milena::message;
use milena::model::ErrorCode;
use milena::protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use milena::protocol::messages::{FetchRequest, FetchResponse, wire_uuid};
use milena::protocol::{decode_response, encode_request};
use milena::record::batches;
use milena::testing::TestBroker;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const TOPIC: &str = "letters";
const PARTITIONS: i32 = 8;
const VERSION: i16 = 16;
const DEADLINE: Duration = Duration::from_secs(40);
/// A fetch that missed a change would exceed the deadline of the test.
const WAIT_FOREVER_MS: i32 = 300_000;

struct Session {
    broker: TestBroker,
    connection: TcpStream,
    /// The next request, without its partitions.
    request: FetchRequest,
}

impl Session {
    /// Opens a session that has read all partitions to their end.
    async fn open() -> Session {
        let broker = TestBroker::with(&[("milena.data.threads", "2")]);
        broker.topic(TOPIC, PARTITIONS);
        let topic_id = broker.image().topic(TOPIC).expect("the topic").id;
        let connection = TcpStream::connect(broker.bootstrap_servers()).await;
        let mut session = Session {
            broker,
            connection: connection.expect("connect"),
            request: message!(FetchRequest {
                max_wait_ms: 1,
                min_bytes: 1,
                max_bytes: 1 << 20,
                session_epoch: 0,
                topics: vec![message!(FetchTopic {
                    topic_id: wire_uuid(topic_id)
                })],
            }),
        };
        let all: Vec<_> = (0..PARTITIONS).map(|partition| (partition, 0)).collect();
        session.send(&all).await;
        assert_eq!(session.receive().await.len(), all.len());
        assert_ne!(session.request.session_id, 0);
        // The partitions are watched from the first incremental fetch on.
        session.send(&[]).await;
        assert_eq!(session.receive().await, []);
        session.request.max_wait_ms = WAIT_FOREVER_MS;
        session
    }

    /// Sends a fetch that moves the given partitions to new offsets.
    async fn send(&mut self, offsets: &[(i32, i64)]) {
        let mut request = self.request.clone();
        let partitions = offsets.iter().map(|(partition, offset)| {
            message!(FetchPartition {
                partition: *partition,
                current_leader_epoch: -1,
                last_fetched_epoch: -1,
                fetch_offset: *offset,
                partition_max_bytes: 1 << 20,
            })
        });
        request.topics[0].partitions = partitions.collect();
        let frame = encode_request(1, VERSION, None, &request).expect("encode");
        self.connection.write_all(&frame).await.expect("send");
        self.request.session_epoch += 1;
    }

    /// Returns the index, error code and batch count of each partition in the response.
    async fn receive(&mut self) -> Vec<(i32, i16, usize)> {
        let size = tokio::time::timeout(DEADLINE, self.connection.read_u32()).await;
        let mut frame = vec![0; size.expect("a response").expect("a size") as usize];
        self.connection.read_exact(&mut frame).await.expect("read");
        let response: FetchResponse = decode_response(frame.into(), VERSION).expect("decode").1;
        assert_eq!(response.error_code, 0);
        self.request.session_id = response.session_id;
        let partitions = response.responses.iter().flat_map(|it| &it.partitions);
        partitions
            .map(|it| {
                let records = it.records.as_deref().unwrap_or_default();
                (it.partition_index, it.error_code, batches(records).count())
            })
            .collect()
    }

    async fn write(&self, partition: i32) {
        let partition = self.broker.partition(TOPIC, partition);
        let record = ProducerRecord::new(&b"dear Milena"[..]);
        partition.send(record).await.expect("append");
    }
}

#[tokio::test]
async fn a_record_in_an_idle_partition_completes_the_current_or_the_next_fetch() {
    let mut session = Session::open().await;
    let mut moved = Vec::new();
    for offset in 0..10 {
        for partition in 0..PARTITIONS {
            if offset % 2 == 0 {
                session.send(&moved).await;
                session.write(partition).await;
            } else {
                session.write(partition).await;
                session.send(&moved).await;
            }
            assert_eq!(session.receive().await, [(partition, 0, 1)]);
            moved = vec![(partition, offset + 1)];
        }
    }
}

#[tokio::test]
async fn records_that_did_not_fit_into_a_response_follow_in_the_next() {
    let mut session = Session::open().await;
    session.request.max_bytes = 1;
    for partition in 0..PARTITIONS {
        session.write(partition).await;
    }
    let mut moved = Vec::new();
    let mut received = Vec::new();
    for _ in 0..PARTITIONS {
        session.send(&moved).await;
        let partitions = session.receive().await.into_iter();
        let served = partitions.filter(|(_, _, batches)| *batches > 0);
        moved = served.map(|(partition, _, _)| (partition, 1)).collect();
        received.extend(moved.iter().map(|(partition, _)| *partition));
    }
    received.sort_unstable();
    assert_eq!(received, Vec::from_iter(0..PARTITIONS));
}

#[tokio::test]
async fn deleting_the_topic_completes_a_fetch_that_skips_its_partitions() {
    let mut session = Session::open().await;
    session.send(&[]).await;
    session.broker.delete_topic(TOPIC).await.expect("delete");
    let partitions = session.receive().await;
    assert!(!partitions.is_empty());
    for (_, error, _) in partitions {
        assert_ne!(error, ErrorCode::None.code());
    }
}
