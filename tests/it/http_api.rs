//! Tests the HTTP API of an embedded broker. The client suite `http-api` covers it in depth.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use milena::broker::Broker;
use milena::message;
use milena::model::Offset;
use milena::protocol::fetch::WITHOUT_RECORDS;
use milena::protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use milena::protocol::messages::{FetchRequest, FetchResponse};

use crate::old_data::call;

/// Sends a request, and returns the connection on which its response arrives.
fn send(address: SocketAddr, line: &str, body: &str) -> TcpStream {
    let mut connection = TcpStream::connect(address).expect("connect");
    let timeout = Some(Duration::from_secs(120));
    connection.set_read_timeout(timeout).expect("a socket");
    let head = "Content-Type: application/vnd.kafka.json.v2+json\r\nContent-Length";
    write!(
        connection,
        "{line} HTTP/1.0\r\n{head}: {}\r\n\r\n{body}",
        body.len()
    )
    .expect("send");
    connection
}

#[track_caller]
fn expect(mut connection: TcpStream, parts: &[&str]) {
    let mut response = String::new();
    connection
        .read_to_string(&mut response)
        .expect("a response");
    for part in parts {
        assert!(response.contains(part), "no {part} in {response}");
    }
}

#[tokio::test]
async fn records_are_produced_fetched_and_committed() {
    let builder = Broker::builder().in_memory().http_api("127.0.0.1:0");
    let broker = builder.spawn().await.expect("start");
    let address = broker.http_api_address().expect("an address");
    let send = |line: &str, body: &str| send(address, line, body);
    expect(
        send("POST /topics/letters/raw?key=prague", "dear"),
        &["200 OK", r#""offset":0"#],
    );
    let record = broker
        .partition("letters", 0)
        .stream(Offset::ZERO)
        .next()
        .await;
    let record = record.expect("a record").expect("readable");
    assert_eq!(
        (record.key, record.value),
        (Some("prague".into()), Some("dear".into()))
    );

    let commit = r#"{"offsets": [{"topic": "letters", "partition": 0, "offset": 1}]}"#;
    expect(send("POST /groups/readers/offsets", commit), &["200 OK"]);
    let waiting = send(
        "GET /topics/letters/partitions/0/records?group=readers&timeout=30000",
        "",
    );
    let invalid = r#"{"records": [{"value": "lost"}, {"partition": 1}]}"#;
    expect(
        send("POST /topics/letters", invalid),
        &["404", "records[1].partition"],
    );
    expect(
        send(
            "POST /topics/letters",
            r#"{"records": [{"value": {"to": "Milena"}}]}"#,
        ),
        &["200 OK"],
    );
    expect(
        waiting,
        &[
            "200 OK",
            "Milena-Next-Offset: 2",
            r#""value":"{\"to\":\"Milena\"}","partition":0,"offset":1"#,
        ],
    );
    broker.stop().await.expect("stop");
}

#[tokio::test]
async fn a_client_inside_the_broker_can_wait_without_receiving_records() {
    let broker = Broker::builder().in_memory().spawn().await.expect("start");
    broker
        .create_topic("letters", 1, &[])
        .await
        .expect("create the topic");
    broker
        .partition("letters", 0)
        .send("dear")
        .await
        .expect("append");
    for (max_bytes, has_records) in [(0, true), (WITHOUT_RECORDS, false)] {
        let topic = message!(FetchTopic {
            topic: "letters".into(),
            partitions: vec![FetchPartition::default()],
        });
        let request = message!(FetchRequest {
            max_wait_ms: 300_000,
            min_bytes: 1,
            max_bytes: max_bytes,
            topics: vec![topic],
        });
        let response: FetchResponse = call(&broker, 12, &request).await;
        let found = &response.responses[0].partitions[0];
        assert_eq!(found.high_watermark, 1);
        assert_eq!(
            found
                .records
                .as_ref()
                .is_some_and(|records| !records.is_empty()),
            has_records
        );
    }
    broker.stop().await.expect("stop");
}
