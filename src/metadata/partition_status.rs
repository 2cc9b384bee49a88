//! Describes the current state of a partition in one sentence: its leader, its ISR, and the fault of
//! each replica that has one.
//!
//! Called for `milena why partition` with the published image and the status of the replicas'
//! brokers.

use std::collections::BTreeMap;

use super::health::{BrokerStatus, DirectoryState};
use super::image::{Image, PartitionImage, TopicImage};
use super::partition_history::{Brokers, Listed};
use milena_wire::model::health::Kind;
use milena_wire::model::{BrokerId, shown};

/// The status of each broker that has responded, or `None` if the brokers were not queried.
type Statuses<'a> = Option<&'a BTreeMap<BrokerId, BrokerStatus>>;

/// The cause of a replica's problem, in the order in which the advice is given.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    Stalled,
    Fenced,
    Unresponsive,
    OfflineDirectory,
    Full,
    Unopened,
    FailedLog,
    Unregistered,
    Unverified,
    Restoring,
    Lagging,
}

impl Fault {
    fn description(self) -> &'static str {
        match self {
            Fault::Stalled => "has a directory that hangs",
            Fault::Fenced => "is fenced",
            Fault::Unresponsive => "does not respond",
            Fault::OfflineDirectory => "has its replica in an offline log directory",
            Fault::Full => "has its replica on a full disk",
            Fault::Unopened => "could not open its log",
            Fault::FailedLog => "has a log that has failed",
            Fault::Unregistered => "is not registered",
            Fault::Unverified => "may have lost records in a power loss or a disk failure",
            Fault::Restoring => "has not supplied an intact copy of the restored topic",
            Fault::Lagging => "is lagging",
        }
    }

    fn advice(self, brokers: &Brokers<'_>) -> String {
        match self {
            Fault::Stalled => format!(
                "check the device and the mount of {brokers}; the broker gives up its leaderships until the write completes"
            ),
            Fault::Fenced => {
                format!("start {brokers}, or check why no heartbeats reach the controller")
            }
            Fault::Unresponsive => format!(
                "check whether the process or the disk of {brokers} hangs; the controller fences a broker when its heartbeats stop"
            ),
            Fault::OfflineDirectory => {
                format!(
                    "repair the offline log directory of {brokers}, which the broker's log names; a replica that is only damaged returns by itself"
                )
            }
            Fault::Full => format!(
                "free space on the disk of {brokers}, or enlarge it; writes resume automatically"
            ),
            Fault::Unopened => {
                format!("search the log of {brokers} for `is offline`, which gives the reason")
            }
            Fault::FailedLog => format!(
                "search the log of {brokers} for `rejects writes`, remove the cause, and restart the broker"
            ),
            Fault::Unregistered => format!("start {brokers}, or reassign the partition"),
            Fault::Unverified => format!(
                "the controller compares the log of {brokers} with the other replicas and elects the most complete, when all are up or after milena.unclean.recovery.wait.ms"
            ),
            Fault::Restoring => "a replica that was in sync at the deletion is elected as soon as it has opened an intact copy".to_owned(),
            Fault::Lagging => format!(
                "wait for {brokers} to catch up; if the lag does not shrink, check the follower's log, its disk, the network and the replication throttles"
            ),
        }
    }
}

/// Returns the partition's state and, if there is one, the action that repairs it. `min_isr` is the
/// topic's `min.insync.replicas`.
pub fn describe_status(
    image: &Image,
    topic: &TopicImage,
    index: i32,
    min_isr: usize,
    statuses: Statuses<'_>,
) -> Option<(String, Option<String>)> {
    let partition = topic.partition(index)?;
    let PartitionImage {
        leader,
        isr,
        replicas,
        ..
    } = partition;
    let mut sentence = match *leader {
        BrokerId::NONE => format!("offline: no leader, last ISR [{}]", Listed(isr)),
        leader => format!("leader {leader}, ISR [{}]", Listed(isr)),
    };
    let mut faults: BTreeMap<Fault, Vec<BrokerId>> = BTreeMap::new();
    let others = replicas.iter().filter(|id| !isr.contains(id));
    for id in isr.iter().chain(others) {
        if let Some((fault, detail)) = fault(image, partition, *id, statuses) {
            sentence += &format!("; broker {id} {}{detail}", fault.description());
            faults.entry(fault).or_default().push(*id);
        }
    }
    if faults.is_empty() && *leader != BrokerId::NONE {
        sentence += "; all replicas are in sync";
    }
    let needed = partition.required_isr(min_isr);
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
    let mut advice = advice(partition, &faults, topic, index);
    let raised = statuses
        .into_iter()
        .flatten()
        .flat_map(|(_, it)| &it.problems);
    // The explanation has a part of its own for tiered storage.
    for problem in raised.filter(|it| !it.is(Kind::ObjectStore) && !it.is(Kind::UploadsStalled)) {
        sentence += &format!("; {}", problem.message);
        advice.get_or_insert_with(|| problem.advice.clone());
    }
    Some((sentence, advice))
}

/// Returns the fault of a replica, and a detail that follows its description.
fn fault(
    image: &Image,
    partition: &PartitionImage,
    id: BrokerId,
    statuses: Statuses<'_>,
) -> Option<(Fault, String)> {
    let plain = |fault| Some((fault, String::new()));
    let Some(broker) = image.brokers.get(&id) else {
        return plain(Fault::Unregistered);
    };
    let status_of = |id: BrokerId| statuses?.get(&id);
    let replica_of = |id: BrokerId| status_of(id)?.replica.as_ref();
    let directories = || status_of(id).into_iter().flat_map(|it| &it.directories);
    // Any directory that hangs makes the controller fence the broker.
    if let Some(stalled) = directories().find(|it| it.state == DirectoryState::Stalled) {
        return Some((Fault::Stalled, format!(" ({})", shown(&stalled.path))));
    }
    if broker.fenced {
        return plain(Fault::Fenced);
    }
    if replica_of(id).is_some_and(|it| it.has_failed) {
        return plain(Fault::FailedLog);
    }
    // A full disk can also prevent the creation or the recovery of the log.
    let full = directories().find(|it| {
        it.state == DirectoryState::Full
            && replica_of(id).is_none_or(|replica| replica.directory == it.path)
    });
    // The metadata has the same mark for a log that did not open and for a failed directory.
    let has_failed_directory = directories().any(|it| it.state == DirectoryState::Failed);
    if image.is_in_offline_directory(partition, id) && (full.is_none() || has_failed_directory) {
        return plain(Fault::OfflineDirectory);
    }
    if statuses.is_some() && status_of(id).is_none() {
        return plain(Fault::Unresponsive);
    }
    if let Some(full) = full {
        return Some((Fault::Full, format!(" ({})", shown(&full.path))));
    }
    let is_unopened = |it: &BrokerStatus| it.replica.is_none() && !it.offline_logs.is_empty();
    if id == partition.leader && status_of(id).is_some_and(is_unopened) {
        return plain(Fault::Unopened);
    }
    if partition.restoring_replicas().is_some() {
        return plain(Fault::Restoring);
    }
    if partition.unverified_isr_member() == Some(id) {
        return plain(Fault::Unverified);
    }
    if partition.leader != BrokerId::NONE && partition.isr.contains(&id) {
        return None;
    }
    let lag = replica_of(partition.leader)
        .zip(replica_of(id))
        .map(|(leader, own)| leader.log_end_offset.0.saturating_sub(own.log_end_offset.0));
    match lag {
        Some(lag @ 2..) => Some((Fault::Lagging, format!(" by {lag} offsets"))),
        _ => plain(Fault::Lagging),
    }
}

fn advice(
    partition: &PartitionImage,
    faults: &BTreeMap<Fault, Vec<BrokerId>>,
    topic: &TopicImage,
    index: i32,
) -> Option<String> {
    let is_offline = partition.leader == BrokerId::NONE;
    // A replica cannot catch up without a leader.
    let mut steps: Vec<String> = faults
        .iter()
        .filter(|(fault, _)| !is_offline || **fault != Fault::Lagging)
        .map(|(fault, ids)| fault.advice(&Brokers(ids)))
        .collect();
    let electable = [
        Fault::Lagging,
        Fault::Unverified,
        Fault::Restoring,
        Fault::OfflineDirectory,
    ];
    if is_offline && electable.iter().any(|fault| faults.contains_key(fault)) {
        steps.push(format!(
            "as a last resort, `milena elect-leaders --election-type unclean --topic {} --partition {index}` elects the most complete replica and loses the records that it lacks; add --dry-run to compare the replicas",
            topic.name
        ));
    }
    (!steps.is_empty()).then(|| steps.join("; "))
}
