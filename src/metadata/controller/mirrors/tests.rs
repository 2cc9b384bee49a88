use super::*;
use crate::controller::tests::{Cluster, topic};
use crate::controller::{Reply, Request};
use crate::recovery::recovered_records;
use crate::{Image, PartitionImage};
use milena_wire::model::Uuid;
use milena_wire::model::mirror::{Failure, PartitionState, Promotion};

fn change(cluster: &mut Cluster, change: MirrorChange) -> Result<(), Refusal> {
    let request = Request::Mirror {
        name: "old".to_owned(),
        change,
        now: Timestamp(1),
    };
    let Reply::Mirror(results) = cluster.submit(request) else {
        panic!("another reply");
    };
    results?.into_iter().collect()
}

fn apply(cluster: &mut Cluster, action: Action) {
    let topics = ".*".to_owned();
    change(cluster, MirrorChange::Apply { topics, action }).unwrap();
}

fn follow(cluster: &mut Cluster, name: &str) -> Result<(), Refusal> {
    let new = NewMirrorTopic {
        topic: topic(name, 1, 1),
        source_id: Uuid([9; 16]),
        source_epoch: LeaderEpoch(70),
    };
    change(cluster, MirrorChange::FollowTopics(vec![new]))
}

fn mirroring() -> Cluster {
    let mut cluster = Cluster::of(1);
    let create = MirrorChange::Create {
        source_cluster_id: "source".to_owned(),
        properties: Properties::default(),
    };
    change(&mut cluster, create).unwrap();
    apply(&mut cluster, Action::Start { exclude: None });
    follow(&mut cluster, "letters").unwrap();
    cluster
}

fn partition(cluster: &Cluster) -> PartitionImage {
    cluster.image().topic("letters").unwrap().partitions[0].clone()
}

fn mode(image: &Image) -> TopicMode {
    image.mirrors.topics.values().next().unwrap().mode
}

fn report_promotion(cluster: &mut Cluster, leader_epoch: LeaderEpoch) {
    let promotion = Promotion {
        end: Offset(3),
        is_planned: false,
        source_end: None,
        aborted_count: 0,
        aborted: Vec::new(),
    };
    report(cluster, leader_epoch, PartitionState::Promoted(promotion));
}

/// Reports a state as the current leader, and returns whether the partition has failed.
fn fails_after(cluster: &mut Cluster, state: PartitionState) -> bool {
    report(cluster, partition(cluster).leader_epoch, state);
    matches!(
        partition(cluster).mirror.unwrap().state,
        PartitionState::Failed(_)
    )
}

fn report(cluster: &mut Cluster, leader_epoch: LeaderEpoch, state: PartitionState) {
    let report = PartitionReport {
        key: (cluster.image().topic("letters").unwrap().id, 0),
        leader_epoch,
        state,
    };
    let (leader, partitions) = (BrokerId(1), vec![report]);
    change(cluster, MirrorChange::Report { leader, partitions }).unwrap();
}

#[test]
fn epochs_and_producer_ids_start_above_those_of_the_source() {
    let cluster = mirroring();
    assert!(partition(&cluster).leader_epoch > LeaderEpoch(70));
    assert!(cluster.image().next_producer_id >= PRODUCER_ID_GAP);
}

#[test]
fn a_mirror_takes_over_no_local_or_internal_topic() {
    let mut cluster = mirroring();
    cluster.topic(topic("local", 1, 1));
    let taken = follow(&mut cluster, "local");
    assert!(matches!(taken, Err(Refusal::TopicAlreadyExists(_))));
    follow(&mut cluster, "_schemas").unwrap_err();
}

#[test]
fn only_the_current_leader_completes_a_promotion_and_nothing_reverts_it() {
    let mut cluster = mirroring();
    let copying = partition(&cluster).leader_epoch;
    report_promotion(&mut cluster, copying);
    assert_eq!(mode(cluster.image()), TopicMode::Mirroring);
    apply(&mut cluster, Action::Stop);
    apply(&mut cluster, Action::Resume);
    report_promotion(&mut cluster, copying);
    assert_eq!(mode(cluster.image()), TopicMode::Promoting);
    change(&mut cluster, MirrorChange::Delete).unwrap_err();
    let sealing = partition(&cluster).leader_epoch;
    report_promotion(&mut cluster, sealing);
    assert_eq!(mode(cluster.image()), TopicMode::Promoted);
    follow(&mut cluster, "later").unwrap_err();
    change(&mut cluster, MirrorChange::Delete).unwrap();
    let promoted = partition(&cluster);
    assert_eq!(promoted.mirror, None);
    let id = cluster.image().topics.keys().next().unwrap();
    let boundary = cluster.image().copy_boundary(id, &promoted).unwrap();
    assert!(
        sealing < boundary.first_own_epoch && boundary.first_own_epoch == promoted.leader_epoch
    );
}

#[test]
fn only_a_first_copy_continues_by_itself_and_it_restarts_only_three_times() {
    let log_end = Offset(1);
    let missed = PartitionState::Failed(Failure::TombstonesMissed { log_end });
    let deleted = PartitionState::Failed(Failure::RecordsDeleted {
        log_end,
        source_start: Offset(2),
    });
    let mut cluster = mirroring();
    for failure in [&missed, &deleted, &missed, &missed, &deleted] {
        assert!(!fails_after(&mut cluster, failure.clone()));
        fails_after(&mut cluster, PartitionState::Copying);
    }
    assert!(fails_after(&mut cluster, missed.clone()));
    for failure in [missed, deleted] {
        let mut cluster = mirroring();
        let key = (cluster.image().topic("letters").unwrap().id, 0);
        change(&mut cluster, MirrorChange::EndFirstCopy(vec![key])).unwrap();
        assert!(fails_after(&mut cluster, failure));
    }
}

#[test]
fn the_newest_outcomes_are_kept_up_to_the_limit() {
    let outcome = |producer_id, producer_epoch| TransactionOutcome {
        id_checksum: 0,
        producer_id,
        producer_epoch,
        committed_epoch: None,
    };
    let mut cluster = mirroring();
    let ids = 0..TransactionOutcome::COUNT_MAX as i64;
    for outcomes in [
        ids.map(|id| outcome(id, 0)).collect(),
        vec![outcome(-7, 0), outcome(0, 1)],
    ] {
        change(&mut cluster, MirrorChange::KeepOutcomes(outcomes)).unwrap();
    }
    let kept = &cluster.image().mirrors.outcomes;
    assert_eq!(kept[..3], [outcome(-7, 0), outcome(0, 1), outcome(1, 0)]);
    assert_eq!(kept.len(), TransactionOutcome::COUNT_MAX);
}

#[test]
fn a_failover_or_a_new_copy_forgets_the_outcomes_but_a_new_topic_does_not() {
    let keeps_outcomes = |step: &dyn Fn(&mut Cluster)| {
        let mut cluster = mirroring();
        let outcome = TransactionOutcome {
            id_checksum: 0,
            producer_id: 1,
            producer_epoch: 0,
            committed_epoch: Some(0),
        };
        change(&mut cluster, MirrorChange::KeepOutcomes(vec![outcome])).unwrap();
        step(&mut cluster);
        !cluster.image().mirrors.outcomes.is_empty()
    };
    assert!(keeps_outcomes(&|cluster| follow(cluster, "new").unwrap()));
    assert!(!keeps_outcomes(&|cluster| apply(cluster, Action::Stop)));
    assert!(!keeps_outcomes(&|cluster| {
        for exclude in [Some("again".to_owned()), None] {
            apply(cluster, Action::Start { exclude });
        }
        follow(cluster, "again").unwrap();
    }));
}

#[test]
fn an_exclusion_that_also_names_a_promoted_topic_is_no_promotion() {
    let mut cluster = mirroring();
    apply(&mut cluster, Action::Stop);
    let exclude = Some("letters,salaries".to_owned());
    apply(&mut cluster, Action::Start { exclude });
    let selection = Selection::of_mirror(cluster.image(), "old").unwrap();
    assert_eq!(
        selection.choose("salaries"),
        crate::mirrors::Choice::Excluded
    );
}

#[test]
fn a_snapshot_keeps_mirrors_and_a_quorum_recovery_pauses_them() {
    let cluster = mirroring();
    let replayed = |records: Vec<MetadataRecord>| {
        let mut image = Image::default();
        records.iter().for_each(|record| image.replay(record));
        image
    };
    let image = cluster.image();
    let copy = replayed(image.to_records());
    assert_eq!(
        (&copy.mirrors, &copy.topics),
        (&image.mirrors, &image.topics)
    );
    let recovered = replayed(recovered_records(image, Timestamp(2)));
    assert_eq!(mode(&recovered), TopicMode::Paused);
}

#[test]
fn a_mirror_is_not_deleted_before_it_has_released_the_registry() {
    let mut cluster = mirroring();
    let registry = |cluster: &Cluster| cluster.image().mirrors.by_name["old"].registry;
    let with_url = Properties([(REGISTRY_URL.to_owned(), "http://a".to_owned())].into());
    change(&mut cluster, MirrorChange::Configure(with_url)).unwrap();
    assert_eq!(registry(&cluster), RegistryHold::Held);
    change(&mut cluster, MirrorChange::Configure(Properties::default())).unwrap();
    assert_eq!(registry(&cluster), RegistryHold::Releasing);
    apply(&mut cluster, Action::Stop);
    let sealing = partition(&cluster).leader_epoch;
    report_promotion(&mut cluster, sealing);
    change(&mut cluster, MirrorChange::Delete).unwrap_err();
    change(&mut cluster, MirrorChange::FreeRegistry).unwrap();
    change(&mut cluster, MirrorChange::Delete).unwrap();
}
