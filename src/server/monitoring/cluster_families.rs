//! Cluster-level metric families. The active controller reports the cluster's totals, and each node
//! reports its own view of the quorum.

use super::BrokerView;
use milena_metadata::{Image, PartitionImage};
use milena_quorum::raft::QuorumDescription;
use milena_telemetry::exposition::{Exposition, Kind, labels};
use milena_wire::model::BrokerId;
use milena_wire::release;

/// The cluster-wide totals.
#[derive(Default)]
struct Counts {
    topics: usize,
    partitions: usize,
    offline: usize,
    not_preferred: usize,
    alive: usize,
    fenced: usize,
}

impl Counts {
    fn of(image: &Image) -> Counts {
        let alive = image.alive_brokers().count();
        let mut counts = Counts {
            topics: image.topics.size(),
            alive,
            fenced: image.brokers.len() - alive,
            ..Counts::default()
        };
        for partition in image.topics.values().flat_map(|topic| &topic.partitions) {
            counts.partitions += 1;
            counts.offline += usize::from(partition.leader == BrokerId::NONE);
            counts.not_preferred += usize::from(!is_led_by_preferred(partition));
        }
        counts
    }
}

/// Whether the first replica leads.
pub(super) fn is_led_by_preferred(partition: &PartitionImage) -> bool {
    partition.replicas.first() == Some(&partition.leader)
}

/// Writes the `KafkaController` families, which are 0 except on the active controller, and
/// `raft-metrics`.
pub(super) fn of_controller(
    text: &mut Exposition,
    view: &BrokerView,
    image: &Image,
    quorum: Option<&QuorumDescription>,
) {
    build_info(text);
    let mut gauge = |name: &str, help: &str, value: u64| {
        text.family(name, Kind::Gauge, help);
        text.value("", value);
    };
    if let Some(registry) = &view.registry {
        let help = "1 if this broker's schema registry is current and its port is open";
        gauge(
            "milena_schema_registry_up",
            help,
            registry.status().is_ok().into(),
        );
    }
    if let Some(quorum) = quorum {
        let leads = quorum.leader == Some(view.broker);
        let counts = if leads {
            Counts::of(image)
        } else {
            Counts::default()
        };
        let families = [
            (
                "activecontrollercount",
                "1 on the active controller",
                usize::from(leads),
            ),
            (
                "activebrokercount",
                "Brokers that are not fenced",
                counts.alive,
            ),
            (
                "fencedbrokercount",
                "Brokers that are fenced",
                counts.fenced,
            ),
            ("globaltopiccount", "Topics", counts.topics),
            ("globalpartitioncount", "Partitions", counts.partitions),
            (
                "offlinepartitionscount",
                "Partitions without a leader",
                counts.offline,
            ),
            (
                "preferredreplicaimbalancecount",
                "Partitions whose leader is not the preferred replica",
                counts.not_preferred,
            ),
        ];
        for (name, help, value) in families {
            let name = format!("kafka_controller_kafkacontroller_{name}");
            gauge(&name, help, value as u64);
        }
        // Only one node has the series, as with one kafka_exporter.
        if leads {
            gauge("kafka_brokers", "Unfenced brokers", counts.alive as u64);
        }
        of_quorum(text, view.broker, quorum);
    }
    broker_info(text, view, image);
}

fn broker_info(text: &mut Exposition, view: &BrokerView, image: &Image) {
    if let Some(own) = image.brokers.get(&view.broker).filter(|_| view.is_broker) {
        text.family(
            "kafka_broker_info",
            Kind::Gauge,
            "The id and advertised address of this broker",
        );
        let address = own
            .endpoints
            .first()
            .map(|it| format!("{}:{}", it.host, it.port));
        let id = view.broker.to_string();
        let labels = labels(&[("id", &id), ("address", &address.unwrap_or_default())]);
        text.value(&labels, 1);
    }
}

fn of_quorum(text: &mut Exposition, node: BrokerId, quorum: &QuorumDescription) {
    let own = quorum.voters.iter().find(|voter| voter.id == node);
    let end = own.and_then(|own| own.log_end_offset);
    let leader = quorum.leader.unwrap_or(BrokerId::NONE);
    let families = [
        (
            "current_leader",
            "The leader of the metadata quorum, or -1 if this node cannot reach one",
            Some(i64::from(leader.0)),
        ),
        (
            "current_epoch",
            "The leader epoch of the metadata quorum",
            i64::try_from(quorum.leader_epoch).ok(),
        ),
        (
            "high_watermark",
            "The high watermark of the metadata log",
            i64::try_from(quorum.high_watermark).ok(),
        ),
        (
            "log_end_offset",
            "The end offset of this node's metadata log",
            end.and_then(|end| i64::try_from(end).ok()),
        ),
    ];
    for (name, help, value) in families {
        if let Some(value) = value {
            let name = format!("kafka_server_raftmetrics_{name}");
            text.family(&name, Kind::Gauge, help);
            text.value("", value);
        }
    }
    text.family(
        "milena_metadata_stale",
        Kind::Gauge,
        "1 if this node cannot reach an active controller, so that its metadata may be outdated",
    );
    text.value("", u8::from(quorum.leader.is_none()));
    let state = match own {
        _ if quorum.leader == Some(node) => "leader",
        Some(_) if quorum.leader.is_none() => "unattached",
        Some(_) => "follower",
        None => "observer",
    };
    text.family(
        "kafka_server_raftmetrics_current_state",
        Kind::Gauge,
        "The role of this node in the metadata quorum",
    );
    text.value(&labels(&[("current_state", state)]), 1);
}

fn build_info(text: &mut Exposition) {
    text.family(
        "milena_build_info",
        Kind::Gauge,
        "1, with this node's version and commit as labels",
    );
    text.value(
        &labels(&[("version", release::VERSION), ("commit", release::COMMIT)]),
        1,
    );
}
