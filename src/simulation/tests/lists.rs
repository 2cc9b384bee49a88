//! Whether changes of the metadata are linearizable: administrators append numbers to one list in a topic's
//! configuration, each through another broker, and read it there.
//!
//! The list keeps the order in which the changes took effect, so no order has to be searched for. Reads may be
//! behind, as in Kafka, but never show what does not stay.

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
/// It throttles nobody: its entries name a broker that is not there.
const KEY: &str = "leader.replication.throttled.replicas";
const NO_BROKER: &str = ":9";
const OF_TOPIC: i8 = 2;
const APPEND: i8 = 2;

#[derive(Debug, Clone, Copy)]
struct Append {
    begun: Timestamp,
    ended: Timestamp,
    outcome: Outcome,
}

/// What was appended, by number, and the longest list that was read.
#[derive(Debug, Default)]
pub(super) struct List {
    appends: RefCell<BTreeMap<u64, Append>>,
    longest: RefCell<Vec<u64>>,
}

/// Appends and reads through one broker, as long as the trial goes on; more often while something is wrong.
pub(super) async fn append_through(trial: &Trial, broker: &str) {
    let client = Client::of(&trial.simulation, "lister", broker, 9092);
    while trial.goes_on() {
        trial.breathe(10_000).await;
        if !trial.cluster.has_faults.get() && trial.simulation.below(20) > 0 {
            continue;
        }
        let (number, begun) = (trial.new_values(1)[0], trial.now());
        let outcome = append(&client, number).await;
        let append = Append {
            begun,
            ended: trial.now(),
            outcome,
        };
        trial.list.appends.borrow_mut().insert(number, append);
        if let Some(read) = read(&client).await {
            trial.list.note(read);
        }
    }
}

async fn append(client: &Client, number: u64) -> Outcome {
    let ask = message!(IncrementalAlterConfigsRequest {
        resources: vec![message!(AlterConfigsResource {
            resource_type: OF_TOPIC,
            resource_name: TOPIC.into(),
            configs: vec![message!(AlterableConfig {
                name: KEY.into(),
                config_operation: APPEND,
                value: Some(format!("{number}{NO_BROKER}").into()),
            })],
        })],
    });
    let told = client.send(ask).await;
    match told.map(|told| told.responses[0].error_code) {
        Ok(0) => Outcome::Ok,
        Ok(7) | Err(CallError::OutcomeUnknown(_)) => Outcome::Unknown,
        Ok(_) | Err(_) => Outcome::Failed,
    }
}

async fn read(client: &Client) -> Option<Vec<u64>> {
    let ask = message!(DescribeConfigsRequest {
        resources: vec![message!(DescribeConfigsResource {
            resource_type: OF_TOPIC,
            resource_name: TOPIC.into(),
            configuration_keys: Some(vec![KEY.into()]),
        })],
    });
    let told = client.send(ask).await.ok()?;
    let list = told.results[0].configs.first()?.value.as_deref()?;
    let numbers = list
        .split(',')
        .filter_map(|one| one.strip_suffix(NO_BROKER));
    Some(numbers.map(|number| number.parse().unwrap()).collect())
}

impl List {
    fn note(&self, read: Vec<u64>) {
        let mut longest = self.longest.borrow_mut();
        if !longest.starts_with(&read) {
            assert!(read.starts_with(&longest), "{read:?} after {longest:?}");
            *longest = read;
        }
    }

    /// At the end of a trial. Who has appended finds everything before it.
    pub(super) async fn judge(&self, trial: &Trial) {
        let client = trial.client("judge");
        while append(&client, 0).await != Outcome::Ok {
            trial.breathe(1000).await;
        }
        let mut list = read(&client).await.expect("the broker answers");
        assert_eq!(list.pop(), Some(0));
        assert!(list.starts_with(&self.longest.borrow()), "{list:?}");
        assert_eq!(misplaced(&self.appends.borrow(), &list), None, "{list:?}");
    }
}

/// A number that was acknowledged and is missing, was refused and is there, or stands behind one that was
/// begun after its end.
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
fn what_is_lost_refused_or_out_of_order_is_noticed() {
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
