//! What a mirror does with a source that changes or misbehaves.

use std::collections::BTreeMap;
use std::time::Duration;

use super::PLAIN;
use super::combinations::{subjects_of, wait_for_promotion};
use super::producers::Producer;
use super::site::{MIRROR, Pair, Site, retry};
use crate::simulation::Simulation;
use milena_client::{NewPartitions, NewTopic};
use milena_wire::model::deleted_topics::Undeletion;
use milena_wire::model::mirror::{Action, Failure, MirrorStatus, Operation, PartitionState};
use milena_wire::model::{ErrorCode, Offset, TopicPartition};

pub(super) const FIRST: (&str, i32) = (PLAIN, 0);

/// Runs a scenario on two empty clusters.
pub(super) fn with_pair(scenario: impl AsyncFnOnce(Pair)) {
    Simulation::run(1, async |simulation| {
        super::super::init_logging(&simulation);
        scenario(Pair::start(&simulation, false).await).await;
    });
}

/// Runs a scenario on a mirror that has copied three records of one partition.
pub(super) fn with_mirror(topic: NewTopic, scenario: impl AsyncFnOnce(Pair, Producer)) {
    with_pair(async |pair| {
        pair.old.create(topic).await;
        let mut producer = Producer::start(&pair.old, 0, false).await;
        producer.write_round(&[FIRST; 3], true).await.unwrap();
        pair.mirror(&[]).await;
        wait_for_end(&pair, 3).await;
        scenario(pair, producer).await;
    });
}

pub(super) async fn wait_for_end(pair: &Pair, end: i64) -> MirrorStatus {
    pair.status_when(|status| {
        let first = status.topics.first().map(|it| &it.partitions[0]);
        first.is_some_and(|it| {
            it.state == PartitionState::Copying && it.progress.log_end == Some(Offset(end))
        }) && status.totals().lag == Some(0)
    })
    .await
}

pub(super) async fn wait_for_failure(pair: &Pair) -> PartitionState {
    let has_failed = |status: &MirrorStatus| status.topics[0].label() == "failed";
    let mut status = pair.status_when(has_failed).await;
    status.topics.remove(0).partitions.remove(0).state
}

pub(super) async fn delete_records(
    site: &Site,
    before: i64,
) -> Result<Offset, milena_client::ClientError> {
    let wanted = BTreeMap::from([(TopicPartition::new(PLAIN, 0), Offset(before))]);
    site.admin
        .delete_records(wanted)
        .await?
        .pop_first()
        .unwrap()
        .1
}

pub(super) async fn pass(pair: &Pair, seconds: u64) {
    pair.old.simulation.pass(Duration::from_secs(seconds)).await;
}

#[test]
fn a_mirror_topic_rejects_changes_and_follows_those_of_its_source() {
    with_mirror(NewTopic::new(PLAIN), async |pair, _| {
        let mut local = Producer::start(&pair.new, 1, false).await;
        let rejected = local.write_round(&[FIRST], true).await;
        assert_eq!(rejected, Err(ErrorCode::PolicyViolation.code()));
        delete_records(&pair.new, 1).await.unwrap_err();

        delete_records(&pair.old, 2).await.unwrap();
        let grown = BTreeMap::from([(
            PLAIN.to_owned(),
            NewPartitions {
                total: 4,
                assignments: None,
            },
        )]);
        pair.old
            .admin
            .create_partitions(grown, false)
            .await
            .unwrap();
        pair.old.create(NewTopic::new("later")).await;
        pair.status_when(|status| {
            let counts = status.topics.iter().map(|it| it.partitions.len());
            counts.sum::<usize>() == 5
        })
        .await;
        pass(&pair, 10).await;
        let log = pair.new.log(FIRST).await;
        assert_eq!((log.start, log.end), (2, 3));
    });
}

#[test]
fn records_that_the_source_deleted_too_early_fail_the_partition_until_it_is_recovered() {
    with_mirror(NewTopic::new(PLAIN), async |pair, mut producer| {
        pair.apply(Action::Pause).await;
        pass(&pair, 2).await;
        producer.write_round(&[FIRST; 4], true).await.unwrap();
        delete_records(&pair.old, 5).await.unwrap();
        pair.apply(Action::Resume).await;
        let failure = Failure::RecordsDeleted {
            log_end: Offset(3),
            source_start: Offset(5),
        };
        assert_eq!(
            wait_for_failure(&pair).await,
            PartitionState::Failed(failure)
        );
        assert_eq!(pair.new.log(FIRST).await.committed.len(), 3);
        pair.apply(Action::Recover).await;
        wait_for_end(&pair, 7).await;
        pass(&pair, 2).await;
        assert_eq!(pair.new.log(FIRST).await.committed, [(5, 5), (6, 6)]);
    });
}

#[test]
fn a_truncated_source_destroys_no_record_until_the_operator_recovers() {
    let topic = NewTopic::new(PLAIN)
        .replication_factor(2)
        .config("min.insync.replicas", "1")
        .config("unclean.leader.election.enable", "true");
    with_mirror(topic, async |pair, mut producer| {
        let metadata = pair.old.admin.metadata(None, false).await.unwrap();
        let replicas = &metadata.topics[0].partitions[0].replica_nodes;
        let [leader, follower] = [0, 1].map(|it| usize::try_from(replicas[it] - 1).unwrap());
        pair.old.kill(follower).await;
        producer.write_round(&[FIRST; 2], true).await.unwrap();
        wait_for_end(&pair, 5).await;
        pair.old.kill(leader).await;
        pair.old.restart(follower).await;
        let mut other = Producer::start(&pair.old, 1, false).await;
        other.write_round(&[FIRST; 4], true).await.unwrap();
        let failure = Failure::Diverged {
            offset: Offset(3),
            log_end: Offset(5),
        };
        assert_eq!(
            wait_for_failure(&pair).await,
            PartitionState::Failed(failure)
        );
        assert_eq!(pair.new.log(FIRST).await.committed[3..], [(3, 3), (4, 4)]);
        let status = pair.status_when(|_| true).await;
        let differences = pair.verify(&status).await.differences;
        assert_eq!(differences, ["letters-0: the batches at offset 3 differ"]);

        pair.apply(Action::Recover).await;
        let status = wait_for_end(&pair, 7).await;
        let verdict = pair.verify(&status).await;
        assert_eq!(
            (verdict.records, verdict.differences, verdict.unknown),
            (7, vec![], vec![])
        );
    });
}

#[test]
fn a_failed_mirror_resumes_once_its_source_has_restored_the_original_topic() {
    with_mirror(NewTopic::new(PLAIN), async |pair, _| {
        let admin = &pair.old.admin;
        let id = pair.old.topic_id(PLAIN).await;
        admin.delete_topics(vec![PLAIN.to_owned()]).await.unwrap();
        pair.old.create(NewTopic::new(PLAIN)).await;
        wait_for_failure(&pair).await;
        admin.delete_topics(vec![PLAIN.to_owned()]).await.unwrap();
        pass(&pair, 2).await;
        let undeletion = Undeletion {
            validate_only: false,
            id,
            name: PLAIN.to_owned(),
            configs: Vec::new(),
        };
        admin.undelete_topic(undeletion).await.unwrap();
        pass(&pair, 10).await;
        let mut producer = Producer::start(&pair.old, 1, false).await;
        producer.write_round(&[FIRST; 2], true).await.unwrap();
        pair.apply(Action::Resume).await;
        wait_for_end(&pair, 5).await;
    });
}

#[test]
fn a_recreated_topic_is_not_followed_and_its_copy_can_be_kept() {
    with_mirror(NewTopic::new(PLAIN), async |pair, _| {
        pair.old
            .admin
            .delete_topics(vec![PLAIN.to_owned()])
            .await
            .unwrap();
        pair.old.create(NewTopic::new(PLAIN)).await;
        let mut other = Producer::start(&pair.old, 1, false).await;
        other.write_round(&[FIRST; 5], true).await.unwrap();
        assert_eq!(
            wait_for_failure(&pair).await,
            PartitionState::Failed(Failure::TopicReplaced)
        );
        pair.try_to_apply(Action::Recover).await.unwrap_err();
        assert_eq!(
            pair.new.log(FIRST).await.committed,
            [(0, 0), (1, 1), (2, 2)]
        );

        pair.new
            .admin
            .delete_topics(vec![PLAIN.to_owned()])
            .await
            .unwrap();
        wait_for_end(&pair, 5).await;
    });
}

#[test]
fn a_standby_is_restored_after_a_fail_back() {
    with_mirror(NewTopic::new(PLAIN), async |pair, _| {
        pair.apply(Action::Stop).await;
        wait_for_promotion(&pair).await;
        // A fail-back replaces the source's topic, and the standby's is then deleted.
        for site in [&pair.old, &pair.new] {
            let deleted = site.admin.delete_topics(vec![PLAIN.to_owned()]).await;
            deleted.unwrap().into_values().for_each(Result::unwrap);
        }
        pair.old.create(NewTopic::new(PLAIN)).await;
        let mut producer = Producer::start(&pair.old, 1, false).await;
        producer.write_round(&[FIRST; 5], true).await.unwrap();
        pair.apply(Action::Start { exclude: None }).await;
        wait_for_end(&pair, 5).await;
    });
}

#[test]
fn a_stopped_source_is_one_problem() {
    with_mirror(NewTopic::new(PLAIN).partitions(6), async |pair, _| {
        for index in 0..3 {
            pair.old.kill(index).await;
        }
        pass(&pair, 120).await;
        assert_eq!(subjects_of(&pair.new, "mirror").await, ["old stalled"]);
    });
}

#[test]
fn another_cluster_at_the_address_of_the_source_is_not_copied() {
    with_mirror(NewTopic::new(PLAIN), async |pair, _| {
        let simulation = &pair.old.simulation;
        let other = Site::start(simulation, "other", false).await;
        other.create(NewTopic::new(PLAIN)).await;
        let mut producer = Producer::start(&other, 1, false).await;
        producer.write_round(&[FIRST; 5], true).await.unwrap();
        for index in 0..3 {
            pair.old.kill(index).await;
            simulation
                .network()
                .misdirect(&pair.old.hosts[index], &other.hosts[index]);
        }
        let status = pair
            .status_when(|it| it.topics[0].label() == "stalled")
            .await;
        let error = status.topics[0].partitions[0].error().unwrap();
        assert!(error.contains("cluster"), "{error}");
        assert_eq!(status.totals().lag, None);
        assert_eq!(pair.new.log(FIRST).await.end, 3);
    });
}

#[test]
fn a_failover_needs_no_source() {
    with_mirror(NewTopic::new(PLAIN), async |pair, _| {
        for index in 0..3 {
            pair.old.kill(index).await;
        }
        pair.apply(Action::Promote).await;
        pass(&pair, 120).await;
        assert_eq!(
            pair.status_when(|_| true).await.topics[0].label(),
            "stalled"
        );
        pair.apply(Action::Stop).await;
        pair.status_when(|it| it.topics[0].label() == "promoted")
            .await;
        let mut producer = Producer::start(&pair.new, 1, true).await;
        producer.write_round(&[FIRST], true).await.unwrap();
        assert_eq!(pair.new.stable_log(FIRST).await.committed.len(), 4);
    });
}

#[test]
fn the_offsets_of_a_group_stay_within_the_copy_and_never_move_back_once_it_has_moved() {
    with_mirror(NewTopic::new(PLAIN), async |pair, mut producer| {
        let at = |offset| BTreeMap::from([(TopicPartition::new(PLAIN, 0), Offset(offset))]);
        pair.old.commit("readers", &at(9)).await;
        pass(&pair, 10).await;
        assert_eq!(pair.new.committed("readers").await, at(3));
        producer.write_round(&[FIRST; 7], true).await.unwrap();
        pair.old.commit("readers", &at(10)).await;
        pass(&pair, 10).await;
        pair.old.commit("readers", &at(9)).await;
        retry("the move", async || {
            let (mirror, group) = (MIRROR.to_owned(), "readers".to_owned());
            let moved = pair
                .new
                .admin
                .mirror(Operation::MoveGroup { mirror, group })
                .await;
            moved.unwrap().pending.map_or(Ok(()), Err)
        })
        .await;
        pair.old.commit("readers", &at(1)).await;
        pass(&pair, 10).await;
        assert_eq!(pair.new.committed("readers").await, at(9));
        pair.old.commit("readers", &at(10)).await;
        pass(&pair, 10).await;
        assert_eq!(pair.new.committed("readers").await, at(10));

        pair.new.commit("readers", &at(2)).await;
        pair.apply(Action::Promote).await;
        let expected = "is 10 in the source, and 2 here";
        pair.status_when(|it| {
            it.notes
                .iter()
                .any(|it| it.contains("waits") && it.contains(expected))
        })
        .await;
    });
}

#[test]
fn a_copy_that_ends_in_a_transaction_is_not_reported_as_hanging() {
    with_mirror(NewTopic::new(PLAIN), async |pair, _| {
        let mut producer = Producer::start(&pair.old, 1, true).await;
        producer.age_ms = 3_600_000;
        producer.write(FIRST, 0, 0).await.unwrap();
        wait_for_end(&pair, 4).await;
        pair.apply(Action::Pause).await;
        pass(&pair, 30).await;
        let problems = pair.new.admin.cluster_health().await.unwrap().problems;
        let has = |kind| problems.iter().any(|it| it.kind == kind);
        assert!(has("mirror") && !has("transaction-hanging"), "{problems:?}");
    });
}

#[test]
fn followers_stay_in_sync_when_the_source_deletes_all_records() {
    with_mirror(NewTopic::new(PLAIN), async |pair, _| {
        delete_records(&pair.old, 3).await.unwrap();
        pass(&pair, 30).await;
        let metadata = pair
            .new
            .admin
            .metadata(Some(vec![PLAIN.to_owned()]), false)
            .await;
        assert_eq!(metadata.unwrap().topics[0].partitions[0].isr_nodes.len(), 3);
        assert_eq!(pair.new.log(FIRST).await.start, 3);
    });
}
