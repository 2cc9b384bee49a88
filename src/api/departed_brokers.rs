//! Keeps a broker that has just been fenced in the Metadata responses for clients that would hang.
//!
//! librdkafka discards a broker that a response no longer lists, but keeps it in its cache of
//! coordinators, and `send_offsets_to_transaction` then waits for it without a deadline. While the
//! broker is listed, the failed connections make the client look for the new coordinator.
//!
//! kafka-python and aiokafka know only the brokers of the last response, and never return to their
//! bootstrap list. If that had few brokers, one more failure would stop them for good.
//!
//! Invariant: only requests that name topics see such a broker. Admin operations, which go to every
//! listed broker, name none.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::connection::ClientSoftware;
use milena_metadata::{BrokerImage, Image};
use milena_wire::model::BrokerId;

/// How long a fenced broker stays listed. An unused entry of the client's cache lasts 15 s.
const LISTED_FOR: Duration = Duration::from_secs(30);

/// Whether a client is librdkafka or one of its bindings.
pub(crate) fn is_librdkafka(software: &ClientSoftware) -> bool {
    software.name.contains("rdkafka") || software.name.starts_with("confluent-kafka")
}

/// Whether some brokers are running, but most are fenced.
pub(crate) fn are_most_fenced(image: &Image) -> bool {
    let running = image.brokers.values().filter(|broker| !broker.fenced);
    (1..image.brokers.values().count().div_ceil(2)).contains(&running.count())
}

/// When a request on this thread first found each broker fenced, by id and broker epoch.
#[derive(Debug, Clone, Default)]
pub struct DepartedBrokers(RefCell<BTreeMap<(BrokerId, i64), Instant>>);

impl DepartedBrokers {
    /// Returns the brokers that were fenced recently.
    pub(crate) fn recent(&self, image: &Image) -> Vec<BrokerId> {
        let key = |broker: &BrokerImage| (broker.id, broker.broker_epoch);
        let mut first_seen = self.0.borrow_mut();
        first_seen.retain(|known, _| {
            let broker = image.brokers.get(&known.0);
            broker.is_some_and(|broker| broker.fenced && key(broker) == *known)
        });
        for broker in image.brokers.values().filter(|broker| broker.fenced) {
            first_seen.entry(key(broker)).or_insert_with(Instant::now);
        }
        let recent = first_seen.iter().filter(|it| it.1.elapsed() < LISTED_FOR);
        recent.map(|((id, _), _)| *id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::fixture::Fixture;
    use milena_wire::message;
    use milena_wire::protocol::messages::metadata_request::MetadataRequestTopic;
    use milena_wire::protocol::messages::{MetadataRequest, MetadataResponse};

    fn with_fenced_broker() -> Fixture {
        let fixture = Fixture::new();
        fixture.register(7, &[("PLAINTEXT", 9097)]);
        fixture.fence(7, true);
        fixture
    }

    #[test]
    fn a_fenced_broker_is_listed_with_named_topics_for_librdkafka_or_if_most_are_fenced() {
        let fixture = with_fenced_broker();
        let is_listed = |software: &str, topics: Option<&[&str]>| {
            fixture.connection.set_software(ClientSoftware {
                name: software.into(),
                version: "2.16.0".into(),
            });
            let topic = |name: &&str| {
                message!(MetadataRequestTopic {
                    name: Some((*name).into())
                })
            };
            let topics = topics.map(|names| names.iter().map(topic).collect());
            let response: MetadataResponse =
                fixture.request(12, message!(MetadataRequest { topics: topics }));
            response.brokers.iter().any(|broker| broker.node_id == 7)
        };
        assert!(is_listed("librdkafka", Some(&["t"])));
        assert!(is_listed("confluent-kafka-python", Some(&["t"])));
        assert!(!is_listed("librdkafka", Some(&[])));
        assert!(!is_listed("librdkafka", None));
        assert!(!is_listed("apache-kafka-java", Some(&["t"])));
        fixture.register(8, &[("PLAINTEXT", 9098)]);
        fixture.fence(8, true);
        assert!(is_listed("kafka-python", Some(&["t"])));
        assert!(!is_listed("kafka-python", Some(&[])));
        fixture.fence(8, false);
        assert!(!is_listed("kafka-python", Some(&["t"])));
    }

    #[tokio::test(start_paused = true)]
    async fn a_broker_is_listed_for_a_limited_time_after_each_fencing() {
        let fixture = with_fenced_broker();
        let departed = DepartedBrokers::default();
        let recent = || departed.recent(&fixture.gateway.image.load());
        assert_eq!(recent(), [BrokerId(7)]);
        tokio::time::sleep(LISTED_FOR).await;
        assert_eq!(recent(), []);
        fixture.fence(7, false);
        assert_eq!(recent(), []);
        fixture.fence(7, true);
        assert_eq!(recent(), [BrokerId(7)]);
    }
}
