//! The partition count and replication factor that a broker's configuration sets for new topics.
//!
//! As in Kafka, they apply to topics that the broker creates automatically. An explicit creation
//! uses the values of the active controller, which may have another configuration file.

use super::config_layers::ConfigTables;
use super::controller::{CreatedTopic, NewTopic};

const PARTITIONS: &str = "num.partitions";
const REPLICATION_FACTOR: &str = "default.replication.factor";
/// Requests the controller's default.
const UNSPECIFIED: i32 = -1;

/// The values that a broker's file sets explicitly.
#[derive(Debug, Clone, Copy)]
pub struct TopicDefaults {
    partitions: Option<i32>,
    replication_factor: Option<i16>,
}

impl TopicDefaults {
    /// Reads the values from the broker's file.
    pub fn of_file(tables: &ConfigTables) -> TopicDefaults {
        let file = tables.static_broker.load();
        let text = |key| file.get(key).map(|text| text.trim());
        TopicDefaults {
            partitions: text(PARTITIONS).and_then(|text| text.parse().ok()),
            replication_factor: text(REPLICATION_FACTOR).and_then(|text| text.parse().ok()),
        }
    }

    /// Returns the request for an automatically created topic.
    pub fn automatic_topic(self, name: &str) -> NewTopic {
        NewTopic {
            name: name.to_owned(),
            partitions: self.partitions.unwrap_or(UNSPECIFIED),
            replication_factor: self.replication_factor.unwrap_or(-1),
            ..NewTopic::default()
        }
    }

    /// Keeps only the values that this request leaves to the controller.
    pub fn left_open_by(self, request: &NewTopic) -> TopicDefaults {
        let is_open = |count: i32| count == UNSPECIFIED && request.assignments.is_empty();
        let factor = request.replication_factor.into();
        TopicDefaults {
            partitions: self.partitions.filter(|_| is_open(request.partitions)),
            replication_factor: self.replication_factor.filter(|_| is_open(factor)),
        }
    }

    /// Returns a warning for each value that the controller chose differently.
    pub fn disagreements(self, name: &str, created: &CreatedTopic) -> Vec<String> {
        let values = [
            (PARTITIONS, self.partitions, created.partitions),
            (
                REPLICATION_FACTOR,
                self.replication_factor.map(i32::from),
                created.replication_factor.into(),
            ),
        ];
        let warning = |(key, of_broker, of_controller): (&str, Option<i32>, i32)| {
            let of_broker = of_broker.filter(|value| *value != of_controller)?;
            Some(format!(
                "topic {name} was created with the controller's {key}={of_controller}, but this \
                 broker has {key}={of_broker}; set the same value on all controllers and brokers"
            ))
        };
        values.into_iter().filter_map(warning).collect()
    }
}
