//! The part of a health check that covers brokers, their disks and the voters.

use std::time::Duration;

use super::Facts;
use super::status::{BrokerStatus, DirectoryState, DirectoryStatus};
use crate::access_rules::{RULES_LEVEL, are_in_use};
use crate::controller::records_level;
use crate::image::BrokerImage;
use crate::internal_topics::{SCHEMAS, is_owned_by_registry};
use milena_wire::model::health::{Kind, Problem, Severity};
use milena_wire::model::{BrokerId, shown};
use milena_wire::release;

/// The usage from which a disk is reported as nearly full.
pub(super) const NEARLY_FULL_PERCENT: u64 = 90;
/// A voter counts as offline after this long without a response. The leader sends five heartbeats a
/// second.
const SILENCE_MAX: Duration = Duration::from_secs(1);
/// A voter that lacks more entries than this is still catching up.
const LAG_MAX: u64 = 1_000;

/// Returns the problems of all brokers, disks and voters.
pub(super) fn problems(facts: &Facts<'_>) -> Vec<Problem> {
    let mut problems = Vec::new();
    let is_importing = facts.brokers.values().any(|it| it.is_importing_schemas);
    if is_importing && !facts.image.mirrors.hold_registry() {
        problems.push(Problem::new(
            Severity::Warning,
            Kind::SchemaRegistry,
            "the schema registry is in the mode IMPORT, so serializers cannot register new schemas"
                .to_owned(),
            "finish `milena schemas copy`, or run `milena schemas config --mode READWRITE`",
        ));
    }
    for broker in facts.image.brokers.values() {
        let status = facts.brokers.get(&broker.id);
        problems
            .extend(broker_problem(broker, status).or_else(|| registry_problem(facts, broker.id)));
        if facts.image.operations.is_in_maintenance(broker.id) {
            let message = format!("broker {} is in maintenance mode", broker.id);
            let advice = format!(
                "end it with `milena brokers end-maintenance --id {}`",
                broker.id
            );
            problems.push(
                Problem::new(Severity::Notice, Kind::Maintenance, message, &advice).on(broker.id),
            );
        }
        problems.extend(
            status
                .into_iter()
                .flat_map(|it| own_problems(broker.id, it)),
        );
    }
    merge_mirror_problems(&mut problems);
    problems.extend(facts.controllers.values().flatten().cloned());
    problems.extend(hidden_by_certificates(facts));
    problems.extend(ignored_rules(facts));
    // Only the leader knows the state of the voters.
    if facts.quorum.leader.is_some() {
        let voters = facts.quorum.voters.keys();
        problems.extend(voters.filter(|id| !is_voter_online(facts, **id)).map(|id| {
            let message = format!("voter {id} does not keep up with the metadata quorum");
            let advice = "start the node, or check its metadata disk and its controller listener";
            Problem::new(Severity::Warning, Kind::Quorum, message, advice).on(*id)
        }));
    }
    problems
}

/// Reports the brokers that were rolled back after the level of the access rules was raised.
fn ignored_rules(facts: &Facts<'_>) -> Vec<Problem> {
    let older = facts.brokers.iter().filter(|(_, status)| {
        !release::is_0_3_or_later(status.version.as_deref().unwrap_or(release::UNREPORTED))
    });
    let applies = |_: &_| records_level(facts.image) >= RULES_LEVEL && are_in_use(facts.image);
    let problems = older.take_while(applies).map(|(id, _)| {
        let message = format!("broker {id} runs a version before 0.3, which ignores ACLs for groups and address ranges, and the guard rails");
        Problem::new(Severity::Critical, Kind::RulesIgnored, message, "stop or upgrade it").on(*id)
    });
    problems.collect()
}

/// Combines what several brokers report about a mirror, because its source affects them all.
fn merge_mirror_problems(problems: &mut Vec<Problem>) {
    for problem in std::mem::take(problems) {
        let is_same = |known: &&mut Problem| {
            problem.is(Kind::Mirror) && known.is(Kind::Mirror) && known.subject == problem.subject
        };
        match (problems.iter_mut().find(is_same), problem.node) {
            (Some(known), Some(node)) => {
                known.message += &format!("; also on node {node}");
                known.partitions.extend(problem.partitions);
                known.partitions.truncate(Problem::PARTITIONS_MAX);
            }
            _ => problems.push(problem),
        }
    }
}

/// Returns the problems that a node can find without the other nodes.
pub fn own_problems(node: BrokerId, status: &BrokerStatus) -> Vec<Problem> {
    let of_directory = |it| [directory_problem(node, it), truncation_problem(node, it)];
    let directories = status.directories.iter().flat_map(of_directory).flatten();
    directories.chain(status.problems.iter().cloned()).collect()
}

/// Returns the certificate problems of nodes that are running, but have not responded. Such a node
/// accepts no new connection, but a broker that was already connected has recorded the reason.
fn hidden_by_certificates(facts: &Facts<'_>) -> Vec<Problem> {
    let is_hidden = |node: BrokerId| match facts.image.brokers.get(&node) {
        Some(broker) => !broker.fenced && !facts.brokers.contains_key(&node),
        None => is_voter_online(facts, node) && !facts.controllers.contains_key(&node),
    };
    let mut found: Vec<Problem> = Vec::new();
    for problem in facts.recorded() {
        if (problem.is(Kind::CertificateInvalid) || problem.is(Kind::RestartWouldFail))
            && problem.node.is_some_and(is_hidden)
            && !found.iter().any(|it| it.is_same(problem))
        {
            found.push(problem.clone());
        }
    }
    found
}

fn broker_problem(broker: &BrokerImage, status: Option<&BrokerStatus>) -> Option<Problem> {
    let id = broker.id;
    let (severity, kind, message, advice) = match status.map(|status| &status.problem) {
        None if broker.fenced => (
            Severity::Warning,
            Kind::BrokerFenced,
            format!("broker {id} is fenced and does not respond"),
            "start the broker, or decommission it if it will not return",
        ),
        None => (
            Severity::Critical,
            Kind::BrokerUnresponsive,
            format!("broker {id} does not respond"),
            "check that the broker runs, that its disks respond, and that the other brokers can reach its inter-broker listener",
        ),
        Some(_) if broker.fenced => (
            Severity::Warning,
            Kind::BrokerFenced,
            format!("broker {id} is running but fenced"),
            "unless the broker is starting or stopping, check why its heartbeats do not reach the controller",
        ),
        Some(Some(reason)) => (
            Severity::Warning,
            Kind::BrokerNotReady,
            format!("broker {id} is not ready: {}", shown(reason).up_to(500)),
            "see the broker's log",
        ),
        Some(None) => return None,
    };
    Some(Problem::new(severity, kind, message, advice).on(id))
}

fn registry_problem(facts: &Facts<'_>, id: BrokerId) -> Option<Problem> {
    let (message, advice) = match &facts.brokers.get(&id)?.registry {
        Some(Err(reason)) => (
            format!(
                "the schema registry of broker {id} is unavailable: {}",
                shown(reason).up_to(500)
            ),
            "see the broker's log",
        ),
        None if facts.brokers.values().any(|it| it.registry.is_some()) => (
            format!("broker {id} has no schema registry, unlike other brokers"),
            "set milena.registry.enable to the same value on all brokers",
        ),
        _ => return None,
    };
    // A rolling restart that enables the registry waits for a healthy cluster after each broker.
    let is_everywhere = facts.brokers.values().all(|it| it.registry.is_some());
    let is_in_use = is_owned_by_registry(facts.image, SCHEMAS);
    let severity = if is_everywhere || is_in_use {
        Severity::Warning
    } else {
        Severity::Notice
    };
    Some(Problem::new(severity, Kind::SchemaRegistry, message, advice).on(id))
}

fn directory_problem(broker: BrokerId, directory: &DirectoryStatus) -> Option<Problem> {
    let (severity, kind, state, advice) = match directory.state {
        DirectoryState::Failed => (
            Severity::Critical,
            Kind::DiskFailed,
            "has failed".to_owned(),
            "repair or replace the disk, and restart the broker",
        ),
        DirectoryState::Stalled => (
            Severity::Critical,
            Kind::DiskStalled,
            "hangs".to_owned(),
            "check the device and its mount; the broker resumes when the write completes",
        ),
        DirectoryState::Full => (
            Severity::Critical,
            Kind::DiskFull,
            format!("is full and rejects writes{}", directory.forecast),
            "shorten the retention, delete records or topics, or enlarge the disk; if that frees nothing, delete more, because a segment is freed only when little of it remains; if the disk has more space than milena.disk.free.bytes.min, check its inodes and the broker's log",
        ),
        DirectoryState::Online => (
            Severity::Warning,
            Kind::DiskNearlyFull,
            shortage(directory)?,
            "enlarge the disk, shorten the retention, move replicas, purge what `milena topics list --deleted` shows, or remove the directories that `milena log-dirs --list-strays` shows",
        ),
    };
    let path = shown(&directory.path);
    let message = format!("directory {path} of broker {broker} {state}");
    Some(
        Problem::new(severity, kind, message, advice)
            .on(broker)
            .about(path),
    )
}

/// Continues a sentence about a directory that will soon lack space or inodes.
fn shortage(directory: &DirectoryStatus) -> Option<String> {
    let is_close =
        directory.forecast.is_filling || directory.free_bytes / 2 < directory.free_bytes_min;
    let percent = directory.used_percent();
    match percent.filter(|percent| is_close || *percent >= NEARLY_FULL_PERCENT) {
        Some(percent) => Some(format!(
            "is on a disk that is {percent}% full{}",
            directory.forecast
        )),
        None => Some(format!(
            "is on a disk with only {} free inodes; each segment needs about four",
            directory.scarce_inodes?
        )),
    }
}

fn truncation_problem(broker: BrokerId, directory: &DirectoryStatus) -> Option<Problem> {
    let count = directory.committed_truncations;
    let path = shown(&directory.path);
    let plural = if count == 1 { "" } else { "s" };
    let message = format!(
        "directory {path} of broker {broker} has committed records that a new leader lacked, from {count} truncation{plural}"
    );
    let advice = "`milena log-dirs --list-strays` shows their paths; read them with `milena dump-log --output json PATH` before they expire, then delete them with `milena log-dirs --remove-strays --path PATH`";
    (count > 0).then(|| {
        Problem::new(Severity::Warning, Kind::RecordsTruncated, message, advice)
            .on(broker)
            .about(path)
    })
}

/// Whether a voter responds to the leader and has nearly all committed entries.
pub(super) fn is_voter_online(facts: &Facts<'_>, id: BrokerId) -> bool {
    let voter = facts.quorum.voters.get(&id);
    facts.quorum.leader.is_some()
        && voter.is_some_and(|voter| {
            voter.lag <= LAG_MAX && voter.silence.is_some_and(|silence| silence < SILENCE_MAX)
        })
}

/// Returns the problem that stopping a node would cause for the quorum.
pub(super) fn quorum_blocker(facts: &Facts<'_>, node: BrokerId) -> Option<Problem> {
    let voters = &facts.quorum.voters;
    // The leader notices a stopped voter only after its silence; a broker's status shows it at once.
    let is_reliable = |id: BrokerId| {
        let is_broker = facts.image.brokers.contains_key(&id);
        is_voter_online(facts, id) && (!is_broker || facts.is_broker_online(id))
    };
    let others = voters.keys().filter(|id| **id != node);
    let remaining = others.filter(|id| is_reliable(**id)).count();
    let total = voters.len();
    if !voters.contains_key(&node) || 2 * remaining > total {
        return None;
    }
    let message = format!(
        "the metadata quorum would lose its majority: {remaining} of {total} voters would remain"
    );
    let (kind, advice) = if remaining + 1 == total {
        let advice = "add voters until there are three, or accept the interruption with `--ignore no-redundancy`";
        (Kind::NoRedundancy, advice)
    } else {
        (Kind::Quorum, "wait until the other voters are online")
    };
    Some(Problem::new(Severity::Critical, kind, message, advice))
}
