//! Tests of the consumer's isolation levels.

use milena::broker::BrokerHandle;
use milena::message;
use milena::model::{ErrorCode, Offset, ProducerEpoch, ProducerId, Timestamp};
use milena::protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use milena::protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use milena::protocol::messages::{
    AddPartitionsToTxnRequest, EndTxnRequest, FindCoordinatorRequest, InitProducerIdRequest,
    InitProducerIdResponse, ProduceRequest, RequestResponsePair,
};
use milena::protocol::{decode_response, encode_request};
use milena::record::BatchBuilder;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

use super::{EARLIEST, broker, consumer, letters, read, write};

const ID: &str = "writer";

async fn call<R: RequestResponsePair>(
    connection: &mut DuplexStream,
    version: i16,
    request: R,
) -> R::Response {
    let request = encode_request(7, version, Some(ID), &request).expect("encodes");
    connection
        .write_all(&request)
        .await
        .expect("write the request");
    let size = connection.read_u32().await.expect("read the response size");
    let mut response = vec![0; size as usize];
    connection
        .read_exact(&mut response)
        .await
        .expect("read the response");
    let (_, response) = decode_response(response.into(), version).expect("decode the response");
    response
}

/// Initializes a transactional producer, retrying until the coordinator is available.
async fn begin(connection: &mut DuplexStream) -> InitProducerIdResponse {
    loop {
        let find = message!(FindCoordinatorRequest {
            key_type: 1,
            key: ID.into()
        });
        call(connection, 3, find).await;
        let request = message!(InitProducerIdRequest {
            transactional_id: Some(ID.into()),
            transaction_timeout_ms: 60_000,
        });
        let response = call(connection, 4, request).await;
        if response.error_code == ErrorCode::None.code() {
            return response;
        }
    }
}

/// Writes one record in its own transaction, which stays open if `commits` is `None`.
async fn transact(
    connection: &mut DuplexStream,
    producer: &InitProducerIdResponse,
    sequence: i32,
    value: &str,
    commits: Option<bool>,
) {
    let topic = message!(AddPartitionsToTxnTopic {
        name: "letters".into(),
        partitions: vec![0],
    });
    let added = message!(AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: ID.into(),
        v3_and_below_producer_id: producer.producer_id,
        v3_and_below_producer_epoch: producer.producer_epoch,
        v3_and_below_topics: vec![topic],
    });
    let added = loop {
        // The previous transaction may still be completing.
        let response = call(connection, 3, added.clone()).await;
        let topics = response.results_by_topic_v3_and_below;
        let code = topics[0].results_by_partition[0].partition_error_code;
        if code != ErrorCode::ConcurrentTransactions.code() {
            break code;
        }
    };
    assert_eq!(added, 0);
    let id = ProducerId(producer.producer_id);
    let epoch = ProducerEpoch(producer.producer_epoch);
    let mut batch = BatchBuilder::new()
        .producer(id, epoch, sequence)
        .transactional();
    batch.append(Timestamp(1), None, Some(value.as_bytes()), &[]);
    let partition = message!(PartitionProduceData {
        records: Some(batch.build().expect("small")),
    });
    let topic = message!(TopicProduceData {
        name: "letters".into(),
        partition_data: vec![partition],
    });
    let produce = message!(ProduceRequest {
        transactional_id: Some(ID.into()),
        acks: -1,
        timeout_ms: 60_000,
        topic_data: vec![topic],
    });
    let response = call(connection, 9, produce).await;
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    if let Some(committed) = commits {
        let end = message!(EndTxnRequest {
            transactional_id: ID.into(),
            producer_id: producer.producer_id,
            producer_epoch: producer.producer_epoch,
            committed: committed,
        });
        assert_eq!(call(connection, 3, end).await.error_code, 0);
    }
}

/// Starts a broker with aborted, non-transactional, committed and still open records.
async fn broker_with_mixed_transactions() -> BrokerHandle {
    let broker = broker(1, &[]).await;
    let mut connection = broker.connect().expect("connect");
    let producer = begin(&mut connection).await;
    transact(&mut connection, &producer, 0, "taken back", Some(false)).await;
    write(&broker, 0, 0..1).await;
    transact(&mut connection, &producer, 1, "meant", Some(true)).await;
    transact(&mut connection, &producer, 2, "perhaps", None).await;
    write(&broker, 0, 1..2).await;
    broker
}

#[tokio::test]
async fn read_committed_skips_aborted_transactions_and_stops_at_open_ones() {
    let broker = broker_with_mixed_transactions().await;
    let committed_reader = consumer(&broker, &[EARLIEST, ("isolation.level", "read_committed")]);
    committed_reader.assign([letters(0)]).await.expect("assign");
    assert_eq!(read(&committed_reader, 2).await, ["0/0", "meant"]);
    let ends = committed_reader
        .end_offsets(&[letters(0)])
        .await
        .expect("list the offsets");
    let position = committed_reader
        .position(&letters(0))
        .await
        .expect("assigned");
    assert!(position <= ends[&letters(0)], "{position} {ends:?}");

    let uncommitted_reader = consumer(&broker, &[EARLIEST]);
    uncommitted_reader
        .assign([letters(0)])
        .await
        .expect("assign");
    let all = ["taken back", "0/0", "meant", "perhaps", "0/1"];
    assert_eq!(read(&uncommitted_reader, 5).await, all);
    let ends = uncommitted_reader
        .end_offsets(&[letters(0)])
        .await
        .expect("list the offsets");
    assert_eq!(ends[&letters(0)], Offset(7), "with two markers");
    broker.stop().await.expect("stop the broker");
}
