//! Describes the brokers and the latest rebalance, for `milena balance status` and the console.
//!
//! Any broker computes this from its own image. Only the sizes come from the active controller, so
//! the status is also available without one.

use std::collections::BTreeMap;

use super::controller::LoadSummary;
use super::image::Image;
use milena_wire::model::BrokerId;
use milena_wire::model::operations::{BrokerStatus, Load, OperationsStatus};

/// Returns the status of the cluster's operations.
pub fn describe(image: &Image, sizes: &LoadSummary) -> OperationsStatus {
    let mut loads = BTreeMap::<BrokerId, Load>::new();
    for partition in image.topics.values().flat_map(|topic| &topic.partitions) {
        for replica in partition.replicas.iter() {
            let load = loads.entry(*replica).or_default();
            load.replicas += 1;
            load.leaders += u64::from(*replica == partition.leader);
        }
    }
    let operations = &image.operations;
    let brokers = image.brokers.values().map(|broker| {
        let (bytes, disk_percent) = sizes.brokers.get(&broker.id).copied().unwrap_or_default();
        BrokerStatus {
            id: broker.id,
            rack: broker.rack.clone(),
            is_fenced: broker.fenced,
            is_in_maintenance: operations.is_in_maintenance(broker.id),
            is_draining: operations.is_draining(broker.id),
            load: Load {
                bytes,
                ..loads.get(&broker.id).copied().unwrap_or_default()
            },
            disk_percent,
        }
    });
    OperationsStatus {
        brokers: brokers.collect(),
        decommissioned: operations.decommissioned.keys().copied().collect(),
        rebalance: operations.rebalance.as_deref().cloned(),
        bytes_in_progress: sizes.bytes_in_progress,
        obstacle: blocked_move(image).or_else(|| blocked_decommission(image, &loads)),
    }
}

fn blocked_move(image: &Image) -> Option<String> {
    let operations = &image.operations;
    let is_down = |id: &BrokerId| image.brokers.get(id).is_none_or(|broker| broker.fenced);
    let mut moves = operations.started.iter().chain(&operations.pending);
    moves.find_map(|((topic_id, index), planned)| {
        if let Some(broker) = planned.adding().find(is_down) {
            return Some(format!(
                "broker {broker} is down and is to receive replicas; start it, or cancel the rebalance"
            ));
        }
        let topic = image.topic_by_id(topic_id)?;
        (topic.partition(*index)?.leader == BrokerId::NONE).then(|| {
            let name = format!("{}-{index}", topic.name);
            format!("{name} is offline and cannot be copied; run: milena why partition {name}")
        })
    })
}

fn blocked_decommission(image: &Image, loads: &BTreeMap<BrokerId, Load>) -> Option<String> {
    let operations = &image.operations;
    if !operations.pending.is_empty() || !operations.started.is_empty() {
        return None;
    }
    let broker = operations.draining().next()?;
    Some(match loads.get(&broker) {
        Some(load) => format!(
            "broker {broker} still has {} replica(s), which are being reassigned or which no other broker can take at present",
            load.replicas
        ),
        None => format!(
            "broker {broker} is drained; its vote can be removed only while a majority of the other voters is running"
        ),
    })
}
