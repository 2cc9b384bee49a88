//! Tests that clients do not notice when their connection or their batches go to another thread.

use std::path::Path;
use std::time::Duration;

use milena::broker::{Broker, BrokerHandle, Environment};
use milena::client::Client;
use milena::config::ServerConfig;
use milena::message;
use milena::model::{Offset, Timestamp};
use milena::protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use milena::protocol::messages::produce_response::PartitionProduceResponse;
use milena::protocol::messages::{ProduceRequest, ProduceResponse};
use milena::protocol::{decode_response, encode_request};
use milena::record::{BatchBuilder, Codec};
use rcgen::{CertificateParams, KeyPair};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

const DEADLINE: Duration = Duration::from_secs(120);
/// Keeps the load so low that a thread takes further clients.
const PAUSE: Duration = Duration::from_millis(50);

fn produce_frame(partition: i32, codec: Codec, bytes: usize, acks: i16) -> Vec<u8> {
    produce_frame_to(&[partition], codec, bytes, acks)
}

/// Returns a request with the same batch for each of the partitions.
fn produce_frame_to(partitions: &[i32], codec: Codec, bytes: usize, acks: i16) -> Vec<u8> {
    let mut batch = BatchBuilder::new().codec(codec);
    batch.append(Timestamp(1), None, Some(&vec![7; bytes]), &[]);
    let batch = batch.build().expect("a batch");
    let partitions = partitions.iter().map(|index| {
        message!(PartitionProduceData {
            index: *index,
            records: Some(batch.clone()),
        })
    });
    let request = message!(ProduceRequest {
        acks: acks,
        timeout_ms: 60_000,
        topic_data: vec![message!(TopicProduceData {
            name: "letters".into(),
            partition_data: partitions.collect(),
        })],
    });
    encode_request(0, 9, None, &request)
        .expect("encode")
        .to_vec()
}

async fn results(socket: &mut TcpStream) -> Vec<PartitionProduceResponse> {
    let mut frame = vec![0; socket.read_u32().await.expect("a size") as usize];
    socket.read_exact(&mut frame).await.expect("read");
    let (_, mut response) = decode_response::<ProduceResponse>(frame.into(), 9).expect("decode");
    response.responses.remove(0).partition_responses
}

async fn stored_offset(socket: &mut TcpStream) -> i64 {
    let result = &results(socket).await[0];
    assert_eq!(result.error_code, 0, "{result:?}");
    result.base_offset
}

/// Starts a broker with two data threads and a topic that recompresses, and connects to it.
async fn start(directory: &Path, environment: Environment) -> (BrokerHandle, TcpStream) {
    start_with(directory, environment, "2", ("compression.type", "zstd")).await
}

async fn start_with(
    directory: &Path,
    environment: Environment,
    threads: &str,
    topic_setting: (&str, &str),
) -> (BrokerHandle, TcpStream) {
    let config = ServerConfig::embedded(&[
        ("log.dirs", directory.to_str().expect("text")),
        ("listeners", "PLAINTEXT://127.0.0.1:0"),
        ("milena.data.threads", threads),
    ]);
    let broker = Broker::spawn(config.expect("settings"), environment).await;
    let broker = broker.expect("start");
    let settings = [topic_setting, ("retention.ms", "-1")];
    broker
        .create_topic("letters", 2, &settings)
        .await
        .expect("create");
    let socket = TcpStream::connect(broker.listening()[0].1).await;
    (broker, socket.expect("connect"))
}

#[tokio::test]
async fn a_batch_without_acknowledgement_is_stored_although_its_connection_is_reset() {
    let directory = tempfile::tempdir().expect("a directory");
    let (broker, mut socket) = start(directory.path(), Environment::system()).await;
    let slow = produce_frame(1, Codec::Zstd, 20 << 20, 0);
    socket
        .write_all(&produce_frame(0, Codec::None, 1, 1))
        .await
        .expect("send");
    // Closing a socket with an unread response resets the connection.
    socket.peek(&mut [0]).await.expect("a response");
    socket.write_all(&slow).await.expect("send");
    drop(socket);
    let mut records = broker.partition("letters", 1).stream(Offset::ZERO);
    let record = timeout(DEADLINE, records.next()).await.expect("stored");
    assert!(matches!(record, Some(Ok(_))));
    broker.stop().await.expect("stop");
}

#[tokio::test]
async fn pipelined_batches_keep_their_order_through_recompression_and_moves() {
    let directory = tempfile::tempdir().expect("a directory");
    let environment = Environment::system();
    let moved = environment.metrics.connections.moved.clone();
    let (broker, mut socket) = start(directory.path(), environment).await;
    // The third batch is small, and only its decompression shows that it is slow.
    let batches = [
        (Codec::None, 20_000),
        (Codec::None, 10),
        (Codec::Zstd, 3 << 20),
        (Codec::Zstd, 10),
    ];
    let frames = [0, 1].map(|partition| {
        batches
            .map(|(codec, bytes)| produce_frame(partition, codec, bytes, 1))
            .concat()
    });
    let mut offsets = [0, 0];
    let write = async {
        for round in (0..).take_while(|_| moved.get() < 2) {
            let partition = round / 50 % 2;
            socket.write_all(&frames[partition]).await.expect("send");
            for _ in batches {
                assert_eq!(stored_offset(&mut socket).await, offsets[partition]);
                offsets[partition] += 1;
            }
            sleep(PAUSE).await;
        }
    };
    timeout(DEADLINE, write).await.expect("two moves");
    broker.stop().await.expect("stop");
}

#[tokio::test]
async fn a_request_that_is_stored_in_slices_gets_its_results_in_order() {
    let directory = tempfile::tempdir().expect("a directory");
    let setting = ("compression.type", "uncompressed");
    let (broker, mut socket) =
        start_with(directory.path(), Environment::system(), "2", setting).await;
    // Partition 2 does not exist.
    let partitions = [0, 1, 2].repeat(10);
    let frames = [
        produce_frame_to(&partitions, Codec::Zstd, 1_000_000, -1),
        produce_frame(0, Codec::None, 1, 1),
    ];
    socket.write_all(&frames.concat()).await.expect("send");
    let results = results(&mut socket).await;
    let found = results.iter().map(|it| (it.index, it.base_offset));
    let expected = (0..10).flat_map(|offset| [(0, offset), (1, offset), (2, -1)]);
    assert_eq!(Vec::from_iter(found), Vec::from_iter(expected));
    assert_eq!(stored_offset(&mut socket).await, 10);
    broker.stop().await.expect("stop");
}

#[tokio::test]
async fn the_log_append_time_of_a_slow_batch_does_not_precede_that_of_earlier_offsets() {
    let directory = tempfile::tempdir().expect("a directory");
    let setting = ("message.timestamp.type", "LogAppendTime");
    let (broker, mut slow) =
        start_with(directory.path(), Environment::system(), "1", setting).await;
    let mut quick = TcpStream::connect(broker.listening()[0].1)
        .await
        .expect("connect");
    slow.write_all(&produce_frame(0, Codec::Zstd, 20 << 20, 1))
        .await
        .expect("send");
    let mut stored = Vec::new();
    for _ in 0..20 {
        quick
            .write_all(&produce_frame(0, Codec::None, 1, 1))
            .await
            .expect("send");
        stored.extend(results(&mut quick).await);
    }
    stored.extend(results(&mut slow).await);
    stored.sort_by_key(|it| it.base_offset);
    assert_eq!(stored[0].base_offset, 0);
    assert!(
        stored.is_sorted_by_key(|it| it.log_append_time_ms),
        "{stored:?}"
    );
    let mut records = broker.partition("letters", 0).stream(Offset::ZERO);
    for result in stored {
        let record = records
            .next()
            .await
            .expect("a record")
            .expect("a valid batch");
        assert_eq!(record.timestamp.0, result.log_append_time_ms);
    }
    broker.stop().await.expect("stop");
}

#[tokio::test]
async fn a_moved_connection_keeps_its_tls_session_and_its_login() {
    let key = KeyPair::generate().expect("a key");
    let params = CertificateParams::new(["localhost".to_owned()]).expect("a name");
    let chain = params.self_signed(&key).expect("a certificate").pem();
    let module = "org.apache.kafka.common.security.plain.PlainLoginModule required";
    let config = ServerConfig::embedded(&[
        ("listeners", "SASL_SSL://localhost:0"),
        ("security.inter.broker.protocol", "SASL_SSL"),
        ("ssl.keystore.key", &key.serialize_pem()),
        ("ssl.keystore.certificate.chain", &chain),
        ("ssl.truststore.certificates", &chain),
        ("sasl.enabled.mechanisms", "PLAIN"),
        (
            "listener.name.sasl_ssl.plain.sasl.jaas.config",
            &format!("{module} user_alice=\"secret\";"),
        ),
        (
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        ),
        ("super.users", "User:alice"),
        ("num.partitions", "2"),
        ("milena.data.threads", "2"),
    ]);
    let environment = Environment::in_memory();
    let connections = environment.metrics.connections.clone();
    let broker = Broker::spawn(config.expect("settings"), environment).await;
    let broker = broker.expect("start");
    let client = Client::with(&[
        (
            "bootstrap.servers",
            &format!("localhost:{}", broker.listening()[0].1.port()),
        ),
        ("security.protocol", "SASL_SSL"),
        ("ssl.truststore.certificates", &chain),
        ("sasl.mechanism", "PLAIN"),
        (
            "sasl.jaas.config",
            &format!("{module} username=\"alice\" password=\"secret\";"),
        ),
    ]);
    let producer = client.expect("settings").producer(&[]).expect("settings");
    producer.send("letters", "first").await.expect("stored");
    let opened = connections.opened.get();
    let write = async {
        for round in (0..).take_while(|_| connections.moved.get() < 2) {
            let sent = producer.send(("letters", round / 50 % 2), "dear Milena");
            sent.await.expect("stored");
            sleep(PAUSE).await;
        }
    };
    timeout(DEADLINE, write).await.expect("two moves");
    assert_eq!(connections.opened.get(), opened);
    broker.stop().await.expect("stop");
}
