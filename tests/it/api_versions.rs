//! Compares the ApiVersions responses of both listeners with those recorded from Apache Kafka 4.4.
//! docs/reference/protocol.md must list exactly the differences.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use milena::message;
use milena::net::ReservedPort;
use milena::protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use milena::protocol::{api_key, decode_body, encode_body};
use serde_json::Value;

use crate::binary::{Client, Server};

const PAGE: &str = include_str!("../../docs/reference/protocol.md");
/// The recording of the `ask` suite. Its second line is the response to version 5.
const KAFKA_BROKER: &str = include_str!("../clients/ask/expected/apiversions.txt");
const KAFKA_CONTROLLER: &str = include_str!("../fixtures/kafka-4.4-controller-api-versions.json");
const VERSION: i16 = 5;

/// The versions of each API key, and the levels of each feature, as the page writes them.
type Offer = BTreeMap<String, String>;
/// A listener, an API key or feature, Kafka's offer and Milena's.
type Difference = [String; 4];

fn range(min: i64, max: i64) -> String {
    if min == max {
        min.to_string()
    } else {
        format!("{min}–{max}")
    }
}

/// Builds an offer from the supported ranges, and the finalized levels of a new cluster.
fn offer(
    supported: impl Iterator<Item = (String, i64, i64)>,
    finalized: impl Iterator<Item = (String, i64)>,
) -> Offer {
    let mut offer: Offer = supported
        .map(|(name, min, max)| (name, range(min, max)))
        .collect();
    for (name, level) in finalized {
        *offer.entry(name).or_default() += &format!(" at {level}");
    }
    offer
}

fn recorded(json: &str) -> Offer {
    let response: Value = serde_json::from_str(json).expect("a recorded response");
    let items = |field: &str| response[field].as_array().expect("an array").iter();
    let number = |value: &Value| value.as_i64().expect("a number");
    let name = |item: &Value| match item["name"].as_str() {
        Some(feature) => feature.to_owned(),
        None => item["apiKey"].to_string(),
    };
    offer(
        items("apiKeys")
            .chain(items("supportedFeatures"))
            .map(|it| {
                (
                    name(it),
                    number(&it["minVersion"]),
                    number(&it["maxVersion"]),
                )
            }),
        items("finalizedFeatures").map(|it| (name(it), number(&it["maxVersionLevel"]))),
    )
}

fn served(address: SocketAddr) -> Offer {
    let request = message!(ApiVersionsRequest {
        client_software_name: "test".into(),
        client_software_version: "1".into(),
    });
    // The header of a flexible version ends with a count of tagged fields.
    let body = [&[0], &encode_body(&request, VERSION).expect("encodes")[..]].concat();
    let response = Client::connect(address).call(api_key::API_VERSIONS, VERSION, &body);
    let response: ApiVersionsResponse = decode_body(response.into(), VERSION).expect("decodes");
    let entry = |name: String, min: i16, max: i16| (name, min.into(), max.into());
    let requests = response.api_keys.iter();
    let features = response.supported_features.iter();
    let finalized = response.finalized_features.iter();
    offer(
        requests
            .map(|it| entry(it.api_key.to_string(), it.min_version, it.max_version))
            .chain(features.map(|it| entry(it.name.to_string(), it.min_version, it.max_version))),
        finalized.map(|it| (it.name.to_string(), it.max_version_level.into())),
    )
}

fn differences(listener: &str, kafka: &Offer, ours: &Offer) -> BTreeSet<Difference> {
    let cell = |offer: &Offer, name: &str| offer.get(name).map_or("none", |it| it).to_owned();
    kafka
        .keys()
        .chain(ours.keys())
        .filter(|name| kafka.get(*name) != ours.get(*name))
        .map(|name| {
            let listener = listener.to_owned();
            [listener, name.clone(), cell(kafka, name), cell(ours, name)]
        })
        .collect()
}

/// Reads the page's table. The second cell starts with the API key or the feature.
fn documented() -> BTreeSet<Difference> {
    let (_, section) = PAGE
        .split_once("## Differences in ApiVersions")
        .expect("the section");
    let rows = section.lines().skip_while(|line| !line.starts_with('|'));
    let mut listed = BTreeSet::new();
    for row in rows.take_while(|line| line.starts_with('|')).skip(2) {
        let cells: Vec<&str> = row.split('|').skip(1).map(str::trim).collect();
        let [listeners, subject, kafka, ours, reason, ""] = cells[..] else {
            panic!("expected five cells in {row}");
        };
        assert!(!reason.is_empty(), "no reason in {row}");
        let name = subject.split(' ').next().expect("a word").trim_matches('`');
        for listener in listeners.split(", ") {
            listed.insert([listener, name, kafka, ours].map(str::to_owned));
        }
    }
    listed
}

#[test]
fn the_page_lists_every_difference_from_kafkas_api_versions() {
    let directory = tempfile::tempdir().expect("a directory");
    let controller = ReservedPort::on_loopback().expect("a free port");
    let listeners = format!(
        "listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://{}",
        controller.address()
    );
    let server = Server::start(directory.path(), &[&listeners, "milena.http.listener="]);
    let of_broker = served(server.address("PLAINTEXT"));
    let of_controller = served(controller.address());
    server.stop();
    let kafka_broker = recorded(KAFKA_BROKER.lines().nth(1).expect("a response"));
    let mut found = differences("broker", &kafka_broker, &of_broker);
    found.extend(differences(
        "controller",
        &recorded(KAFKA_CONTROLLER),
        &of_controller,
    ));
    let listed = documented();
    let missing: Vec<_> = found.difference(&listed).collect();
    let outdated: Vec<_> = listed.difference(&found).collect();
    assert!(
        missing.is_empty() && outdated.is_empty(),
        "docs/reference/protocol.md lacks the differences {missing:?}, and lists {outdated:?} wrongly"
    );
}
