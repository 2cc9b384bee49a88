//! A controller and requests for the tests of this crate and of the controller actor.

use milena_settings::keys::{broker_table, client_metrics_table, group_table, topic_table};
use milena_wire::model::{BrokerId, Uuid};

use super::{BrokerRegistration, Controller, ControllerConfig, NewTopic, Request};
use crate::ConfigTables;

fn tables() -> ConfigTables {
    ConfigTables {
        topic: topic_table().into(),
        broker: broker_table().into(),
        group: group_table().into(),
        client_metrics: client_metrics_table().into(),
        ..ConfigTables::default()
    }
}

/// Returns the controller of a single node, with no registered brokers.
pub fn controller() -> Controller {
    Controller::new(ControllerConfig {
        tables: tables(),
        node: BrokerId(1),
        num_partitions: 1,
        default_replication_factor: 1,
        log_dirs: vec!["/a".to_owned(), "/b".to_owned()],
        is_alone: true,
    })
}

pub fn topic(name: &str, partitions: i32, replication_factor: i16) -> NewTopic {
    NewTopic {
        name: name.to_owned(),
        partitions,
        replication_factor,
        ..NewTopic::default()
    }
}

pub fn register(broker: i32, incarnation: u8, unclean: bool) -> Request {
    let broker_byte = u8::try_from(broker).expect("few brokers");
    Request::RegisterBroker(BrokerRegistration {
        broker: BrokerId(broker),
        incarnation: Uuid([incarnation; 16]),
        endpoints: Vec::new(),
        rack: None,
        directories: vec![Uuid([broker_byte; 16])],
        unclean,
        last_epoch: None,
        fenced: false,
    })
}
