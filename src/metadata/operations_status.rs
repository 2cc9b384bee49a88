//! Describes the brokers and the latest rebalance, for `milena balance status` and the console.
//!
//! Any broker computes this from its own image. Only the sizes and the slow copies come from the
//! active controller, so the status is also available without one.

use std::collections::BTreeMap;

use super::controller::LoadSummary;
use super::image::Image;
use super::waiting_moves::{SlowCopies, Wait, waiting_moves};
use milena_wire::model::BrokerId;
use milena_wire::model::operations::{BrokerStatus, Load, OperationsStatus, WaitingMoves};

/// The most partitions that are named for one cause of waiting.
const NAMED_MAX: usize = 10;

/// Returns the status of the cluster's operations.
pub fn describe(image: &Image, sizes: &LoadSummary, slow: &SlowCopies) -> OperationsStatus {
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
    let waiting = waiting(image, slow);
    let blocked = waiting.iter().find(|it| it.reason != Wait::Queued.reason());
    let obstacle = blocked.map(|it| it.message.clone());
    OperationsStatus {
        brokers: brokers.collect(),
        decommissioned: operations.decommissioned.keys().copied().collect(),
        rebalance: operations.rebalance.as_deref().cloned(),
        bytes_in_progress: sizes.bytes_in_progress,
        obstacle: obstacle.or_else(|| blocked_decommission(image, &loads)),
        waiting,
    }
}

/// Groups the waiting moves by their cause.
fn waiting(image: &Image, slow: &SlowCopies) -> Vec<WaitingMoves> {
    let mut groups: Vec<(Wait, WaitingMoves)> = Vec::new();
    for ((topic, index), wait) in waiting_moves(image, slow) {
        let Some(topic) = image.topic_by_id(&topic) else {
            continue;
        };
        let name = || format!("{}-{index}", topic.name);
        match groups.iter_mut().find(|(known, _)| *known == wait) {
            Some((_, group)) => {
                group.moves += 1;
                if group.partitions.len() < NAMED_MAX {
                    group.partitions.push(name());
                }
            }
            None => {
                let group = WaitingMoves {
                    reason: wait.reason().to_owned(),
                    moves: 1,
                    partitions: vec![name()],
                    message: wait.describe(&name()),
                };
                groups.push((wait, group));
            }
        }
    }
    groups.into_iter().map(|(_, group)| group).collect()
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
