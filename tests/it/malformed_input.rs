//! Sends malformed input to the real binary, which must keep serving other clients and must not
//! flood its log.

use std::collections::BTreeMap;
use std::io::Write;

use milena_random::SplitMix64;
use tempfile::tempdir;

use crate::binary::{Client, Server, array, request, text, wait_until};

const METADATA: i16 = 3;
const API_VERSIONS: i16 = 18;
const CREATE_TOPICS: i16 = 19;
const DESCRIBE_CONFIGS: i16 = 32;

fn assert_serving(server: &Server) {
    let response = server.connect().call(API_VERSIONS, 0, &[]);
    assert_eq!(response[..2], [0, 0]);
}

fn random_bytes(random: &mut SplitMix64, max_length: u64) -> Vec<u8> {
    let length = random.below(max_length + 1);
    (0..length).map(|_| random.next_u64() as u8).collect()
}

#[test]
fn malformed_frames_close_only_their_own_connection() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path(), &["socket.request.max.bytes=1000000"]);
    let mut witness = server.connect();
    witness.call(API_VERSIONS, 0, &[]);
    for size in [-1, i32::MIN, 0, 1, 7, 1_000_001, i32::MAX] {
        let mut client = server.connect();
        client.0.write_all(&size.to_be_bytes()).unwrap();
        // It may have been closed already.
        let _ = client.0.write_all(&[0; 7]);
        assert!(client.is_closed(), "a frame of {size} bytes");
    }
    for (key, version) in [(77, 0), (-1, 0), (METADATA, 99), (METADATA, -1), (0, 2)] {
        let mut client = server.connect();
        client.send(key, version, &[0; 20]);
        assert!(client.is_closed(), "request {key} version {version}");
    }
    for count in [-2, i32::MIN, i32::MAX, 1_000_001] {
        let mut client = server.connect();
        let body = [&count.to_be_bytes()[..], &[0; 100]].concat();
        client.send(METADATA, 4, &body);
        assert!(client.is_closed(), "{count} topics");
    }
    witness.call(API_VERSIONS, 0, &[]);
    server.stop();
}

#[test]
fn an_unknown_version_of_api_versions_gets_a_response() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path(), &[]);
    let mut client = server.connect();
    assert_eq!(client.call(API_VERSIONS, 99, b"whatever")[..2], [0, 35]);
    assert_eq!(client.call(API_VERSIONS, 0, b"trailing")[..2], [0, 0]);
    server.stop();
}

#[test]
fn random_requests_do_no_harm_and_their_warnings_are_rate_limited() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path(), &["auto.create.topics.enable=false"]);
    let mut random = SplitMix64::new(3);
    for _ in 0..1500 {
        let key = random.below(95) as i16;
        let version = random.below(14) as i16;
        let frame = request(key, version, &random_bytes(&mut random, 120));
        // Truncate half of the frames.
        let cut = random.index(2 * frame.len());
        let mut client = server.connect();
        let _ = client.0.write_all(&frame[..cut.min(frame.len())]);
    }
    assert_serving(&server);
    let log = server.stop();
    let mut in_second: BTreeMap<&str, usize> = BTreeMap::new();
    for line in log
        .lines()
        .filter(|line| line.contains("closed the connection"))
    {
        // Group by the second of the log's own timestamp, which machine load does not distort.
        *in_second.entry(&line[..19]).or_default() += 1;
    }
    // A limit of five per second allows at most ten within one clock second.
    assert!(!in_second.is_empty(), "{log}");
    assert!(
        in_second.values().all(|lines| *lines <= 10),
        "{in_second:?}"
    );
    let partitions = std::fs::read_dir(dir.path().join("data"))
        .unwrap()
        .filter(|entry| {
            let name = entry.as_ref().unwrap().file_name();
            name.to_string_lossy().ends_with("-0")
        });
    assert_eq!(partitions.count(), 0, "nothing is stored");
}

#[test]
fn incomplete_requests_do_not_block_other_clients() {
    let dir = tempdir().unwrap();
    let limits = [
        "queued.max.request.bytes=4000000",
        "socket.request.max.bytes=1000000",
    ];
    let server = Server::start(dir.path(), &limits);
    let slow: Vec<Client> = (0..10)
        .map(|_| {
            let mut client = server.connect();
            client.0.write_all(&1_000_000i32.to_be_bytes()).unwrap();
            client.0.write_all(&[0; 8]).unwrap();
            client
        })
        .collect();
    for _ in 0..100 {
        assert_serving(&server);
        // A large request from another client.
        server.connect().call(API_VERSIONS, 0, &[0; 200_000]);
    }
    drop(slow);
    server.stop();
}

#[test]
fn a_metadata_request_for_too_many_topics_creates_none_and_logs_one_line() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path(), &[]);
    let names: Vec<Vec<u8>> = (0..20_000).map(|n| text(&format!("topic-{n}"))).collect();
    let body = [array(&names), vec![1]].concat();
    let response = server.connect().call(METADATA, 4, &body);
    assert!(response.len() > 20_000 * 10);
    let none = [array(&[]), vec![0]].concat();
    let all = [(-1i32).to_be_bytes().to_vec(), vec![0]].concat();
    let mut client = server.connect();
    assert_eq!(
        client.call(METADATA, 4, &none),
        client.call(METADATA, 4, &all)
    );
    let log = server.stop();
    assert_eq!(log.matches("could not be created").count(), 1);
}

#[test]
fn topics_with_excessive_partition_counts_are_rejected() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path(), &[]);
    let mut client = server.connect();
    for partitions in [1_000_000, i32::MAX] {
        let topic = [
            text("huge"),
            partitions.to_be_bytes().to_vec(),
            vec![0, 1],
            vec![0; 8],
        ];
        let timeout = 10_000i32.to_be_bytes().to_vec();
        let body = [array(&[topic.concat()]), timeout, vec![0]].concat();
        let response = client.call(CREATE_TOPICS, 2, &body);
        // Throttle time, one topic, its name, then the code: POLICY_VIOLATION.
        assert_eq!(response[8 + 6..8 + 8], [0, 44]);
    }
    server.stop();
}

#[test]
fn one_resource_described_very_often_does_not_fill_the_memory() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path(), &[]);
    let resource = [vec![4], text("1"), (-1i32).to_be_bytes().to_vec()].concat();
    let body = [array(&vec![resource; 50_000]), vec![1]].concat();
    let response = server.connect().call(DESCRIBE_CONFIGS, 1, &body);
    assert!(response.len() < 200 << 20, "{} bytes", response.len());
    assert_serving(&server);
    server.stop();
}

#[test]
fn connections_beyond_the_per_ip_limit_are_closed_until_others_close() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path(), &["max.connections.per.ip=20"]);
    let mut inside: Vec<Client> = (0..20).map(|_| server.connect()).collect();
    for client in &mut inside {
        client.call(API_VERSIONS, 0, &[]);
    }
    assert!(server.connect().is_closed());
    drop(inside);
    wait_until("a free connection slot", || {
        let mut client = server.connect();
        let written = client.0.write_all(&request(API_VERSIONS, 0, &[]));
        (written.is_ok() && !client.is_closed()).then_some(())
    });
    server.stop();
}
