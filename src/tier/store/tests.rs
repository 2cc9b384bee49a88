//! Tests of the stores: their common contract, and the cloud store against a scripted server.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, DuplexStream};

use crate::locks::lock;
use milena_net::listener::{ListenOptions, Listener};
use milena_net::{Connecting, NetError, Network, Transport};
use milena_storage::disk::{Disk as _, MemoryDisk};
use milena_wire::model::Uuid;

use super::*;
use crate::{Blocking, Tier};

async fn list_all(store: &dyn ObjectStore, prefix: &str) -> Vec<String> {
    let mut keys = Vec::new();
    let mut listing = Listing::new(store, prefix);
    while let Some(objects) = listing.next_page().await.unwrap() {
        keys.extend(objects.into_iter().map(|object| object.key));
    }
    keys
}

async fn check_contract(store: Arc<dyn ObjectStore>) {
    store.put("a/b", "0123456789".into()).await.unwrap();
    assert_eq!(store.get("a/b", None).await.unwrap(), "0123456789");
    assert_eq!(store.get("a/b", Some(2..4)).await.unwrap(), "23");
    assert_eq!(store.get("a/b", Some(8..20)).await.unwrap(), "89");
    assert!(store.get("a/c", None).await.unwrap_err().is_not_found());
    let deleted = store.delete(vec!["a/b".into(), "x/missing".into()]).await;
    assert_eq!(deleted, Ok(()));
    assert_eq!(list_all(&*store, "a/").await, [""; 0]);

    let topics = [Uuid([1; 16]), Uuid([2; 16])];
    let mut keys = Vec::new();
    for (topic, partition, count) in [(0, 1, LIST_KEYS_MAX + 5), (0, 10, 1), (0, 2, 1), (1, 0, 1)] {
        let prefix = format!("topics/{}/{partition}/segments", topics[topic]);
        keys.extend((0..count).map(|index| format!("{prefix}/{index:05}")));
    }
    for key in &keys {
        store.put(key, Bytes::new()).await.unwrap();
    }
    assert_eq!(list_all(&*store, "topics/").await, keys);
    let tier = Tier::for_test(store, "ours");
    assert_eq!(tier.partitions(topics[0]).await.unwrap(), [1, 2, 10]);
    assert_eq!(tier.topic_ids().await.unwrap(), topics);
    tier.delete_topic(topics[0]).await.unwrap();
    assert_eq!(tier.topic_ids().await.unwrap(), topics[1..]);
}

#[tokio::test]
async fn seeded_store_meets_the_contract() {
    check_contract(Arc::new(SeededStore::new(0))).await;
}

#[tokio::test]
async fn repeated_write_replaces_an_object_that_was_damaged_meanwhile() {
    let store = SeededStore::new(1);
    store.set_faults(StoreFaults {
        repeat_percent: 100,
        ..StoreFaults::default()
    });
    store.put("key", "intact".into()).await.unwrap();
    store.tamper("key", Some("rot".into()));
    while store.get("key", None).await.unwrap() != "intact" {}
}

#[tokio::test]
#[should_panic(expected = "key is overwritten")]
async fn seeded_store_detects_other_content_for_a_damaged_object() {
    let store = SeededStore::new(1);
    store.put("key", "intact".into()).await.unwrap();
    store.tamper("key", Some("rot".into()));
    store.put("key", "other".into()).await.unwrap();
}

#[tokio::test]
async fn directory_store_meets_the_contract_and_needs_its_root() {
    let disk = Arc::new(MemoryDisk::volatile());
    let store = DirectoryStore::new(disk.clone(), "/tier".into(), Blocking::inline());
    let refused = store.put("a/b", Bytes::new()).await;
    assert!(matches!(refused, Err(TierError::NoBucket { .. })));
    disk.create_dir_all(Path::new("/tier")).unwrap();
    check_contract(Arc::new(store)).await;
}

#[tokio::test]
async fn directory_store_lists_what_follows_a_page_of_empty_directories() {
    let disk = Arc::new(MemoryDisk::volatile());
    for index in 0..LIST_KEYS_MAX {
        let empty = format!("/tier/a/{index:05}");
        disk.create_dir_all(Path::new(&empty)).unwrap();
    }
    let store = DirectoryStore::new(disk, "/tier".into(), Blocking::inline());
    store.put("a/last", Bytes::new()).await.unwrap();
    assert_eq!(list_all(&store, "a/").await, ["a/last"]);
}

/// An in-memory network whose only server gives the same response to every request without a body.
/// An empty response means that the server hangs. It pauses at each [`PAUSE`] in the response.
struct ScriptedNetwork {
    response: String,
    connections: Mutex<Vec<String>>,
    /// The request lines and headers.
    received: Arc<Mutex<String>>,
}

const PAUSE: char = '~';

impl Network for ScriptedNetwork {
    fn resolve(&self, _: &str, _: u16) -> io::Result<Vec<SocketAddr>> {
        unreachable!("the store does not listen")
    }

    fn listen(&self, _: SocketAddr, _: &ListenOptions) -> Result<Listener, NetError> {
        unreachable!("the store does not listen")
    }

    fn connect(&self, host: &str, port: u16) -> Connecting {
        lock(&self.connections).push(format!("{host}:{port}"));
        let (client, server) = tokio::io::duplex(4096);
        tokio::spawn(respond(
            server,
            self.response.clone(),
            self.received.clone(),
        ));
        Box::pin(async move { Ok(Transport::Pipe(client)) })
    }
}

async fn respond(
    stream: DuplexStream,
    response: String,
    received: Arc<Mutex<String>>,
) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    let mut line = String::new();
    while stream.read_line(&mut line).await? > 0 {
        lock(&received).push_str(&line);
        if std::mem::take(&mut line) == "\r\n" {
            for piece in response.split_inclusive(PAUSE) {
                stream.write_all(piece.as_bytes()).await?;
                if piece.ends_with(PAUSE) {
                    tokio::time::sleep(Duration::from_secs(15)).await;
                }
            }
        }
    }
    Ok(())
}

fn response(status: &str, body: &str) -> String {
    let length = body.len();
    format!(
        "HTTP/1.1 {status}\r\nContent-Length: {length}\r\nETag: \"1\"\r\n\
         Last-Modified: Mon, 01 Jan 2024 00:00:00 GMT\r\n\r\n{body}"
    )
}

fn open(
    credentials: &[(&str, &str)],
    response: String,
) -> (Result<CloudStore, InvalidStore>, Arc<ScriptedNetwork>) {
    let mut values = BTreeMap::from([
        ("rsm.config.storage.s3.bucket.name", "bucket"),
        ("rsm.config.storage.s3.endpoint.url", "http://127.0.0.1:1"),
        ("rsm.config.key.prefix", "p"),
    ]);
    values.extend(credentials.iter().copied());
    let config = StoreConfig::read(&|key| values.get(key).map(|value| (*value).to_owned()));
    let Ok(StoreConfig::Cloud(config)) = config else {
        panic!("the settings are valid");
    };
    let network = Arc::new(ScriptedNetwork {
        response,
        connections: Mutex::default(),
        received: Arc::default(),
    });
    let spawn: Spawn = Arc::new(|task| drop(tokio::spawn(task)));
    let store = CloudStore::new(&config, network.clone(), &|_| None, spawn);
    (store, network)
}

const STATIC_KEYS: &[(&str, &str)] = &[
    ("rsm.config.storage.aws.access.key.id", "id"),
    ("rsm.config.storage.aws.secret.access.key", "hush"),
];

#[tokio::test(start_paused = true)]
async fn cloud_store_reuses_one_connection_to_its_endpoint() {
    let (store, network) = open(STATIC_KEYS, response("200 OK", "content"));
    let store = store.unwrap();
    for _ in 0..3 {
        assert_eq!(store.get("key", None).await.unwrap(), "content");
    }
    assert_eq!(*lock(&network.connections), ["127.0.0.1:1"]);
}

#[tokio::test(start_paused = true)]
async fn cloud_errors_name_the_cause_and_omit_the_rest_of_the_response() {
    let error = |status: &str, code: &str| {
        let body = format!("<Error><Code>{code}</Code><Message>no</Message><T>hush</T></Error>");
        response(status, &body)
    };
    for (response, expected) in [
        (
            error("403 Forbidden", "SignatureDoesNotMatch"),
            "access to s3://bucket/p was denied (403 Forbidden: SignatureDoesNotMatch: no)",
        ),
        (
            error("404 Not Found", "NoSuchBucket"),
            "the bucket or directory of s3://bucket/p does not exist",
        ),
        (
            error("404 Not Found", "NoSuchKey"),
            "s3://bucket/p/key does not exist",
        ),
        (
            error("507 Insufficient Storage", "XMinioStorageFull"),
            "s3://bucket/p is full",
        ),
        (
            error("503 Service Unavailable", "SlowDown"),
            "s3://bucket/p is unavailable: 503 Service Unavailable: SlowDown",
        ),
        (String::new(), "s3://bucket/p is unavailable: "),
    ] {
        let (store, _) = open(STATIC_KEYS, response);
        let message = store.unwrap().get("key", None).await.unwrap_err();
        let message = message.to_string();
        assert!(message.starts_with(expected), "{message}");
        assert!(!message.contains("hush"), "{message}");
    }
}

#[test]
fn credential_source_without_its_variables_has_no_fallback() {
    for source in ["environment", "web-identity", "container"] {
        let (store, _) = open(&[("milena.tier.credentials", source)], String::new());
        let message = store.unwrap_err().to_string();
        assert!(message.contains("environment variable AWS_"), "{message}");
    }
}

#[tokio::test(start_paused = true)]
async fn slow_transfer_completes_while_it_makes_progress() {
    let content = String::from(PAUSE).repeat(10);
    let (store, _) = open(STATIC_KEYS, response("200 OK", &content));
    assert_eq!(store.unwrap().get("key", None).await.unwrap(), content);
}

#[tokio::test(start_paused = true)]
async fn listing_is_complete_on_a_server_that_ignores_the_start_key() {
    let topic = Uuid([1; 16]);
    let first = (0..LIST_KEYS_MAX).map(|index| format!("0/segments/{index:05}"));
    let mut body = String::from("<ListBucketResult>");
    for key in first.chain(["1/segments/0".to_owned()]) {
        body += &format!(
            "<Contents><Key>p/topics/{topic}/{key}</Key><Size>1</Size>\
             <LastModified>2024-01-01T00:00:00Z</LastModified></Contents>"
        );
    }
    let (store, _) = open(
        STATIC_KEYS,
        response("200 OK", &(body + "</ListBucketResult>")),
    );
    let tier = Tier::for_test(Arc::new(store.unwrap()), "ours");
    assert_eq!(tier.partitions(topic).await.unwrap(), [0, 1]);
}

#[tokio::test(start_paused = true)]
async fn uploads_have_the_headers_for_object_lock_and_kms() {
    let settings = [
        ("rsm.config.storage.aws.checksum.check.enabled", "true"),
        ("milena.tier.s3.kms.key.id", "alias/tier"),
    ];
    let (store, network) = open(&[STATIC_KEYS, &settings].concat(), response("200 OK", ""));
    store.unwrap().put("key", Bytes::new()).await.unwrap();
    let received = lock(&network.received).clone();
    for header in [
        "x-amz-checksum-sha256: ",
        "x-amz-server-side-encryption-aws-kms-key-id: alias/tier",
    ] {
        assert!(received.contains(header), "{received}");
    }
}

#[tokio::test(start_paused = true)]
async fn proxy_is_asked_for_a_host_name_that_amazons_certificate_covers() {
    // A machine may have no CA certificates.
    let truststore = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../tests/fixtures/certificates/ca.crt"
    );
    for (bucket, host) in [("plain", "plain.s3"), ("with.dots", "s3")] {
        let settings = [
            ("milena.tier.ssl.truststore.location", truststore),
            ("rsm.config.storage.s3.bucket.name", bucket),
            ("rsm.config.storage.s3.endpoint.url", ""),
            ("rsm.config.storage.s3.region", "nowhere"),
            ("milena.tier.proxy.url", "http://127.0.0.1:2"),
        ];
        let refusal = response("407 Proxy Authentication Required", "");
        let (store, network) = open(&[STATIC_KEYS, &settings].concat(), refusal);
        let error = store
            .unwrap()
            .get("key", None)
            .await
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("milena.tier.proxy.url") && error.contains("407"),
            "{error}"
        );
        assert!(
            lock(&network.connections)
                .iter()
                .all(|it| it == "127.0.0.1:2")
        );
        let expected = format!("CONNECT {host}.nowhere.amazonaws.com:443 ");
        assert!(lock(&network.received).starts_with(&expected));
    }
}
