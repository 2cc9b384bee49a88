//! Checks that metadata changes are linearizable. Clients append unique numbers to one list-valued
//! topic configuration, each through a different broker, and read it back.
//!
//! The list records the order in which the changes took effect, so the checker need not search for
//! one. As in Kafka, reads may be stale, but they never show a change that is later lost.

use std::cell::RefCell;
use std::collections::BTreeMap;

use super::client::Client;
use super::history::Outcome;
use super::trial::Trial;
use milena_net::connector::CallError;
use milena_wire::message;
use milena_wire::model::Timestamp;
use milena_wire::protocol::messages::describe_configs_request::DescribeConfigsResource;
use milena_wire::protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use milena_wire::protocol::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest};

const TOPIC: &str = "latest";
/// A list-valued key. Its entries name a broker that does not exist, so nothing is throttled.
const KEY: &str = "leader.replication.throttled.replicas";
const NO_BROKER: &str = ":9";
const TOPIC_RESOURCE: i8 = 2;
const APPEND: i8 = 2;

#[derive(Debug, Clone, Copy)]
struct Append {
    begun: Timestamp,
    ended: Timestamp,
    outcome: Outcome,
}

/// The appends by number, and the longest list read so far.
#[derive(Debug, Default)]
pub(super) struct AppendHistory {
    appends: RefCell<BTreeMap<u64, Append>>,
    longest: RefCell<Vec<u64>>,
}

/// Appends and reads through one broker until the trial ends, more often during faults.
pub(super) async fn append_through(trial: &Trial, broker: &str) {
    let client = Client::of(&trial.simulation, "lister", broker, 9092);
    while trial.is_running() {
        trial.sleep_random(10_000).await;
        if !trial.cluster.has_faults.get() && trial.simulation.below(20) > 0 {
            continue;
        }
        let number = trial.new_values(1)[0];
        let begun = trial.now();
        let outcome = append(&client, number).await;
        let append = Append {
            begun,
            ended: trial.now(),
            outcome,
        };
        trial.list.appends.borrow_mut().insert(number, append);
        if let Some(read) = read(&client).await {
            trial.list.record_read(read);
        }
    }
}

async fn append(client: &Client, number: u64) -> Outcome {
    let request = message!(IncrementalAlterConfigsRequest {
        resources: vec![message!(AlterConfigsResource {
            resource_type: TOPIC_RESOURCE,
            resource_name: TOPIC.into(),
            configs: vec![message!(AlterableConfig {
                name: KEY.into(),
                config_operation: APPEND,
                value: Some(format!("{number}{NO_BROKER}").into()),
            })],
        })],
    });
    let response = client.send(request).await;
    match response.map(|response| response.responses[0].error_code) {
        Ok(0) => Outcome::Ok,
        Ok(7) | Err(CallError::OutcomeUnknown(_)) => Outcome::Unknown,
        Ok(_) | Err(_) => Outcome::Failed,
    }
}

async fn read(client: &Client) -> Option<Vec<u64>> {
    let request = message!(DescribeConfigsRequest {
        resources: vec![message!(DescribeConfigsResource {
            resource_type: TOPIC_RESOURCE,
            resource_name: TOPIC.into(),
            configuration_keys: Some(vec![KEY.into()]),
        })],
    });
    let response = client.send(request).await.ok()?;
    let list = response.results[0].configs.first()?.value.as_deref()?;
    let numbers = list
        .split(',')
        .filter_map(|one| one.strip_suffix(NO_BROKER));
    Some(numbers.map(|number| number.parse().unwrap()).collect())
}

impl AppendHistory {
    fn record_read(&self, read: Vec<u64>) {
        let mut longest = self.longest.borrow_mut();
        if !longest.starts_with(&read) {
            assert!(read.starts_with(&longest), "{read:?} after {longest:?}");
            *longest = read;
        }
    }

    /// Checks the final list. A broker that acknowledged an append has applied all earlier ones.
    pub(super) async fn verify(&self, trial: &Trial) {
        let client = trial.client("judge");
        while append(&client, 0).await != Outcome::Ok {
            trial.sleep_random(1000).await;
        }
        let mut list = read(&client).await.expect("read the final list");
        assert_eq!(list.pop(), Some(0));
        assert!(list.starts_with(&self.longest.borrow()), "{list:?}");
        assert_eq!(misplaced(&self.appends.borrow(), &list), None, "{list:?}");
    }
}

/// Returns a number that was acknowledged but is missing, was rejected but is present, or follows a
/// number whose append started after its own had completed.
fn misplaced(appends: &BTreeMap<u64, Append>, list: &[u64]) -> Option<u64> {
    let mut last_begun = Timestamp(0);
    let wrong = list.iter().find(|number| {
        let append = appends[number];
        last_begun = last_begun.max(append.begun);
        match append.outcome {
            Outcome::Ok => append.ended < last_begun,
            Outcome::Unknown => false,
            Outcome::Failed => true,
        }
    });
    let is_lost = |number: &&u64| appends[number].outcome == Outcome::Ok && !list.contains(number);
    wrong.or_else(|| appends.keys().find(is_lost)).copied()
}

#[test]
fn lost_rejected_and_reordered_appends_are_detected() {
    let append = |begun, ended, outcome| Append {
        begun: Timestamp(begun),
        ended: Timestamp(ended),
        outcome,
    };
    let appends = BTreeMap::from([
        (1, append(0, 10, Outcome::Ok)),
        (2, append(5, 15, Outcome::Ok)),
        (3, append(20, 30, Outcome::Unknown)),
        (4, append(20, 30, Outcome::Failed)),
    ]);
    assert_eq!(misplaced(&appends, &[1, 2]), None);
    assert_eq!(misplaced(&appends, &[2, 1, 3]), None);
    assert_eq!(misplaced(&appends, &[2, 3]), Some(1));
    assert_eq!(misplaced(&appends, &[1, 3, 2]), Some(2));
    assert_eq!(misplaced(&appends, &[1, 2, 4]), Some(4));
}
