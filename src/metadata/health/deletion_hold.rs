//! The part of a health check that shows the hold on deletion, and the brokers on which it has no
//! effect or fills a disk. Each broker reports the pending decisions itself.

use super::nodes::NEARLY_FULL_PERCENT;
use super::{BrokerStatus, DirectoryState, Facts};
use crate::deletion_hold::stored;
use milena_wire::model::BrokerId;
use milena_wire::model::health::{Kind, Problem, Severity};
use milena_wire::release;

pub(super) fn problems(facts: &Facts<'_>) -> Vec<Problem> {
    if stored(facts.image) != Some(true) {
        return Vec::new();
    }
    let hold = Problem::new(
        Severity::Notice,
        Kind::DeletionHold,
        "deletion is on hold: retention, compaction and the expiry of group offsets are paused"
            .to_owned(),
        "settle each `decision-needed`, and run `milena cluster hold --lift`",
    );
    let of_brokers = facts
        .brokers
        .iter()
        .filter_map(|(id, status)| of_broker(*id, status));
    of_brokers.chain([hold]).collect()
}

fn of_broker(id: BrokerId, status: &BrokerStatus) -> Option<Problem> {
    let version = status.version.as_deref().unwrap_or(release::UNREPORTED);
    let lacks_space = status.directories.iter().any(|it| {
        it.state == DirectoryState::Full || it.used_percent() >= Some(NEARLY_FULL_PERCENT)
    });
    let (subject, message, advice) = if !release::is_0_3_or_later(version) {
        (
            "version",
            format!(
                "broker {id} runs version {version}, which ignores the hold and deletes records"
            ),
            "stop or upgrade it; its followers delete the same records",
        )
    } else if lacks_space {
        (
            "disk",
            format!("broker {id} is short of disk space, and retention frees none during the hold"),
            "grow the volume, run `milena delete-records`, or lift the hold",
        )
    } else {
        return None;
    };
    Some(
        Problem::new(Severity::Warning, Kind::DeletionHold, message, advice)
            .about(subject)
            .on(id),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::DirectoryStatus;

    #[test]
    fn a_broker_is_reported_while_it_ignores_the_hold_or_lacks_space() {
        let subject = |version: Option<&str>, free_bytes| {
            let directory = DirectoryStatus {
                total_bytes: 100,
                free_bytes,
                ..DirectoryStatus::default()
            };
            let status = BrokerStatus {
                version: version.map(str::to_owned),
                directories: vec![directory],
                ..BrokerStatus::default()
            };
            of_broker(BrokerId(1), &status).map(|it| it.subject)
        };
        assert_eq!(subject(None, 50).unwrap(), "version");
        assert_eq!(subject(Some("0.2.0 (4812f578)"), 50).unwrap(), "version");
        assert_eq!(subject(Some(release::VERSION), 5).unwrap(), "disk");
        assert_eq!(subject(Some(release::VERSION), 50), None);
    }
}
