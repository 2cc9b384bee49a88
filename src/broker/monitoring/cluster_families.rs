//! Families about the cluster: the active controller counts for all, and each node tells of the quorum as it
//! sees it.

use super::Watched;
use milena_actors::quorum::QuorumDescription;
use milena_metadata::{Image, PartitionImage};
use milena_telemetry::exposition::{Exposition, Kind, labels};
use milena_wire::model::BrokerId;

/// What the controller sees.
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

/// `KafkaController`, which is 0 everywhere but at the active controller, and `raft-metrics`.
pub(super) fn of_controller(
    text: &mut Exposition,
    watched: &Watched,
    image: &Image,
    quorum: Option<&QuorumDescription>,
) {
    let mut gauge = |name: &str, help: &str, value: u64| {
        text.family(name, Kind::Gauge, help);
        text.value("", value);
    };
    if let Some(quorum) = quorum {
        let leads = quorum.leader == Some(watched.broker);
        let counts = if leads {
            Counts::of(image)
        } else {
            Counts::default()
        };
        let families = [
            (
                "activecontrollercount",
                "1 at the active controller",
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
                "Partitions that nobody leads",
                counts.offline,
            ),
            (
                "preferredreplicaimbalancecount",
                "Partitions that their first replica does not lead",
                counts.not_preferred,
            ),
        ];
        for (name, help, value) in families {
            let name = format!("kafka_controller_kafkacontroller_{name}");
            gauge(&name, help, value as u64);
        }
        of_quorum(text, watched.broker, quorum);
    }
    if let Some(own) = image
        .brokers
        .get(&watched.broker)
        .filter(|_| watched.is_broker)
    {
        text.family(
            "kafka_broker_info",
            Kind::Gauge,
            "Where clients reach this broker",
        );
        let address = own.endpoints.first();
        let address = address.map(|it| format!("{}:{}", it.host, it.port));
        let id = watched.broker.to_string();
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
            "The node that leads the metadata quorum",
            Some(i64::from(leader.0)),
        ),
        (
            "current_epoch",
            "Its epoch",
            i64::try_from(quorum.leader_epoch).ok(),
        ),
        (
            "high_watermark",
            "Up to where the metadata log is committed",
            i64::try_from(quorum.high_watermark).ok(),
        ),
        (
            "log_end_offset",
            "Where the metadata log of this node ends",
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
    let state = match own {
        _ if quorum.leader == Some(node) => "leader",
        Some(_) => "follower",
        None => "observer",
    };
    text.family(
        "kafka_server_raftmetrics_current_state",
        Kind::Gauge,
        "What this node is in the metadata quorum",
    );
    text.value(&labels(&[("current_state", state)]), 1);
}
