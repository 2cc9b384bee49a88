//! Describes the current state of a partition in one sentence: its leader, its ISR, and why other
//! replicas are out of sync.
//!
//! Called for `milena why partition` with the published image.

use super::image::{Image, PartitionImage, TopicImage};
use super::partition_history::{Brokers, Listed};
use milena_wire::model::BrokerId;

/// Returns the partition's state and, if there is one, the action that repairs it. `min_isr` is the
/// topic's `min.insync.replicas`.
pub fn describe_status(
    image: &Image,
    topic: &TopicImage,
    index: i32,
    min_isr: usize,
) -> Option<(String, Option<String>)> {
    let partition = topic.partition(index)?;
    let PartitionImage {
        leader,
        isr,
        replicas,
        ..
    } = partition;
    let others = replicas.iter().filter(|id| !isr.contains(id));
    let mut faults: Vec<(BrokerId, &str)> = Vec::new();
    let mut sentence = match *leader {
        BrokerId::NONE => {
            faults.extend(isr.iter().map(|id| (*id, fault(image, partition, *id))));
            format!("offline: no leader, last ISR [{}]", Listed(isr))
        }
        leader if isr.len() == replicas.len() => {
            format!(
                "leader {leader}, ISR [{}]; all replicas are in sync",
                Listed(isr)
            )
        }
        leader => format!("leader {leader}, ISR [{}]", Listed(isr)),
    };
    faults.extend(others.map(|id| (*id, fault(image, partition, *id))));
    for (id, fault) in &faults {
        sentence += &format!("; broker {id} {fault}");
    }
    let needed = min_isr.min(replicas.len());
    if *leader != BrokerId::NONE && isr.len() < needed {
        sentence += &format!(
            "; the ISR is smaller than min.insync.replicas={min_isr}, so writes with acks=all are rejected"
        );
    }
    let special = partition.special();
    if special.is_reassigning() {
        let adding = Listed(&special.adding);
        let removing = Listed(&special.removing);
        sentence +=
            &format!("; reassignment in progress: adding [{adding}], removing [{removing}]");
    }
    let advice = advice(partition, &faults, topic, index);
    Some((sentence, advice))
}

const FENCED: &str = "is fenced";
const UNREGISTERED: &str = "is not registered";
const OFFLINE: &str = "has its replica in an offline log directory";
const BEHIND: &str = "is lagging";

/// Returns why a replica is not the leader or not in the ISR.
fn fault(image: &Image, partition: &PartitionImage, id: BrokerId) -> &'static str {
    match image.brokers.get(&id) {
        None => UNREGISTERED,
        Some(broker) if broker.fenced => FENCED,
        Some(_) if image.is_in_offline_directory(partition, id) => OFFLINE,
        Some(_) => BEHIND,
    }
}

fn advice(
    partition: &PartitionImage,
    faults: &[(BrokerId, &str)],
    topic: &TopicImage,
    index: i32,
) -> Option<String> {
    let with = |fault: &str| {
        let ids: Vec<BrokerId> = faults
            .iter()
            .filter(|(_, one)| *one == fault)
            .map(|(id, _)| *id)
            .collect();
        (!ids.is_empty()).then(|| Brokers(&ids).to_string())
    };
    let start = with(FENCED)
        .map(|ids| format!("start {ids}, or check why no heartbeats reach the controller"));
    let repair = with(OFFLINE)
        .map(|ids| format!("repair the offline log directory of {ids}; the broker's log names it"));
    let advice = start.or(repair)?;
    let is_behind = |(_, fault): &(BrokerId, &str)| *fault == BEHIND;
    if partition.leader != BrokerId::NONE || !faults.iter().any(is_behind) {
        return Some(advice);
    }
    Some(format!(
        "{advice}; as a last resort, `milena elect-leaders --election-type unclean --topic {} --partition {index}` elects another replica and loses the records that it lacks",
        topic.name
    ))
}
