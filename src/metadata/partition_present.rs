//! How a partition is now, in a sentence: who leads it, who is in sync, and why others are not.
//!
//! Called for `milena why partition`, with the image that readers see.

use super::image::{Image, PartitionImage, TopicImage};
use super::partition_history::{InSync, Listed};
use milena_wire::model::BrokerId;

/// How a partition is, and what helps. `min_isr` is the topic's `min.insync.replicas`.
pub fn present(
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
            format!("offline: nobody leads, as only {} was in sync", Listed(isr))
        }
        leader if isr.len() == replicas.len() => {
            format!("led by {leader}, all replicas are in sync: {}", Listed(isr))
        }
        leader => format!("led by {leader}, {}", InSync(isr)),
    };
    faults.extend(others.map(|id| (*id, fault(image, partition, *id))));
    for (id, fault) in &faults {
        sentence += &format!("; {id} {fault}");
    }
    let needed = min_isr.min(replicas.len());
    if *leader != BrokerId::NONE && isr.len() < needed {
        sentence += &format!(
            "; that is fewer than min.insync.replicas={min_isr}, and writes with acks=all are refused"
        );
    }
    let special = partition.special();
    if special.is_reassigning() {
        let (adding, removing) = (Listed(&special.adding), Listed(&special.removing));
        sentence += &format!("; under reassignment, adding {adding}, removing {removing}");
    }
    let advice = advice(partition, &faults, topic, index);
    Some((sentence, advice))
}

const FENCED: &str = "is fenced";
const UNREGISTERED: &str = "is not registered";
const OFFLINE: &str = "has the replica in a log directory that is offline";
const BEHIND: &str = "is behind";

/// Why a replica does not lead, or is not in sync.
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
        let ids = faults.iter().filter(|(_, one)| *one == fault);
        let ids: Vec<BrokerId> = ids.map(|(id, _)| *id).collect();
        let ending = if ids.len() == 1 { "" } else { "s" };
        (!ids.is_empty()).then(|| format!("broker{ending} {}", Listed(&ids)))
    };
    let start = with(FENCED)
        .map(|ids| format!("start {ids}, or see why the controller hears nothing from there"));
    let mend = with(OFFLINE)
        .map(|ids| format!("mend the log directory of {ids} that is offline: its log names it"));
    let advice = start.or(mend)?;
    let is_behind = |(_, fault): &(BrokerId, &str)| *fault == BEHIND;
    if partition.leader != BrokerId::NONE || !faults.iter().any(is_behind) {
        return Some(advice);
    }
    Some(format!(
        "{advice}; if that cannot be, milena elect-leaders --election-type unclean --topic {} --partition {index} has another replica lead, and what that lacks is lost",
        topic.name
    ))
}
