//! Mirrors one cluster of three nodes into another, while nodes of both fail, and then promotes.
//!
//! The mirror's batches must equal the source's, a planned promotion must lose nothing, and old and
//! new producers must be stored exactly once afterwards.

mod combinations;
mod conditions;
mod first_copy;
mod inventory;
mod producers;
mod promotion;
mod site;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use tokio::task::spawn_local;

use self::producers::{Acknowledged, Producer};
use self::site::{Log, MIRROR, Pair, Site, retry};
use super::seeds::try_scenario;
use crate::simulation::Simulation;
use milena_client::{ClientError, NewTopic, OffsetAndMetadata};
use milena_wire::model::mirror::{Action, MirrorStatus, Operation, PartitionState, TopicMode};
use milena_wire::model::{ErrorCode, Offset, Timestamp, TopicPartition};

const PLAIN: &str = "letters";
const COMPACTED: &str = "addresses";
const PARTITIONS: [(&str, i32); 3] = [(PLAIN, 0), (PLAIN, 1), (COMPACTED, 0)];
const GROUP: &str = "readers";

/// What a trial contains besides its faults.
#[derive(Debug, Clone, Copy)]
struct Variant {
    is_planned: bool,
    is_tiered: bool,
    /// The source holds unclean elections and deletes records, and the operator recovers.
    is_lossy: bool,
    /// The new cluster has had producers before the mirror, with ids that the source has issued too.
    has_earlier_producers: bool,
}

impl Variant {
    /// Whether the promotion finds every record that the source has acknowledged.
    fn is_complete(self) -> bool {
        self.is_planned && !self.is_lossy
    }
}

#[test]
fn a_mirror_equals_its_source_and_its_promotion_loses_nothing() {
    try_scenario(2, run_trial);
}

#[test]
fn an_outcome_is_kept_although_its_coordinator_moves_during_the_promotion() {
    run_trial(113_734_282_929);
}

fn run_trial(seed: u64) {
    Simulation::run(seed, async |simulation| {
        super::init_logging(&simulation);
        let is_lossy = simulation.below(4) == 0;
        let variant = Variant {
            is_planned: is_lossy || simulation.below(2) == 0,
            // A tier keeps a mirror from following a truncation.
            is_tiered: !is_lossy && simulation.below(3) == 0,
            is_lossy,
            has_earlier_producers: simulation.below(2) == 0,
        };
        log::info!("{variant:?}");
        trial(simulation, variant).await;
    });
}

async fn trial(simulation: Simulation, variant: Variant) {
    let pair = Rc::new(Pair::start(&simulation, variant.is_tiered).await);
    create_topics(&pair.old, variant).await;
    let producers = start_producers(&pair.old, 0..4).await;
    let earlier = start_producers(
        &pair.new,
        20..if variant.has_earlier_producers {
            24
        } else {
            20
        },
    )
    .await;
    let is_writing = Rc::new(Cell::new(true));
    let writers = producers.into_iter().map(|it| {
        let is_writing = Rc::clone(&is_writing);
        spawn_local(it.run(is_writing, variant.is_lossy))
    });
    let writers: Vec<_> = writers.collect();
    simulation
        .pass(Duration::from_millis(simulation.below(10_000)))
        .await;
    pair.mirror(&mirror_settings(variant)).await;
    let faults = pair.inject_faults(variant.is_lossy);
    for _ in 0..5 + simulation.below(20) {
        simulation.pass(Duration::from_secs(2)).await;
        disturb_source(&pair, variant).await;
    }
    if !variant.is_planned {
        pair.status_when(|it| it.topics.len() == 2).await;
        promote(&pair, Action::Stop, variant).await;
    }
    is_writing.set(false);
    let mut producers = Vec::new();
    for writer in writers {
        producers.push(writer.await.unwrap());
    }
    let mut faults = Some(faults);
    if variant.is_lossy {
        // An election after the promotion would change the source once more.
        faults.take().unwrap().end().await;
        repair_source(&pair).await;
    }
    if variant.is_planned {
        let offsets = commit_ends(&pair.old).await;
        pair.status_when(|it| it.topics.len() == 2).await;
        promote(&pair, Action::Promote, variant).await;
        assert_eq!(pair.new.committed(GROUP).await, offsets);
        // A last marker can follow the commit of the offsets.
        assert_eq!(ends(&pair.new).await, ends(&pair.old).await);
    }
    repeat_commits(&pair.new, &mut producers, variant).await;
    let before: Vec<_> = producers
        .iter_mut()
        .flat_map(Producer::take_acknowledged)
        .collect();
    let after = write_after_promotion(&pair.new, earlier, producers, variant).await;
    if let Some(faults) = faults {
        faults.end().await;
    }
    check(&pair, variant, &before, &after).await;
}

/// The first two are idempotent, and the others transactional.
async fn start_producers(site: &Site, numbers: Range<u64>) -> Vec<Producer> {
    let mut producers = Vec::new();
    for (index, number) in numbers.enumerate() {
        producers.push(Producer::start(site, number, index >= 2).await);
    }
    producers
}

async fn create_topics(source: &Site, variant: Variant) {
    let topic = |name: &str| {
        let topic = NewTopic::new(name).config("segment.ms", "3000");
        match variant.is_lossy {
            false => topic,
            true => topic
                .replication_factor(2)
                .config("min.insync.replicas", "1")
                .config("unclean.leader.election.enable", "true"),
        }
    };
    source.create(topic(PLAIN).partitions(2)).await;
    let compacted = NewTopic::new(COMPACTED).config("segment.ms", "3000");
    let compacted = compacted.config("cleanup.policy", "compact");
    source
        .create(compacted.config("min.cleanable.dirty.ratio", "0.01"))
        .await;
}

fn mirror_settings(variant: Variant) -> Vec<(&'static str, &'static str)> {
    let tiering = [
        ("mirror.topic.config.remote.storage.enable", "true"),
        ("mirror.topic.config.local.retention.ms", "4000"),
    ];
    let tiering = tiering.into_iter().filter(|_| variant.is_tiered);
    // Only the source may lose records.
    let durability = [
        ("mirror.replication.factor", "3"),
        ("mirror.topic.config.min.insync.replicas", "2"),
        (
            "mirror.topic.config.unclean.leader.election.enable",
            "false",
        ),
    ];
    tiering.chain(durability).collect()
}

/// Moves a group's offset, and in a lossy trial sometimes deletes records and recovers.
async fn disturb_source(pair: &Pair, variant: Variant) {
    let simulation = &pair.old.simulation;
    let key = TopicPartition::new(PLAIN, 0);
    let offset = Offset(i64::try_from(simulation.below(100)).unwrap());
    let commit = BTreeMap::from([(key.clone(), OffsetAndMetadata::new(offset, ""))]);
    // Faults make these fail, which no check depends on.
    let _ = pair
        .old
        .admin
        .alter_consumer_group_offsets(GROUP, commit)
        .await;
    if variant.is_lossy && simulation.below(8) == 0 {
        let end = pair.old.log(PARTITIONS[0]).await.end;
        pair.deleted_before.set(pair.deleted_before.get().max(end));
        let _ = pair
            .old
            .admin
            .delete_records([(key, Offset(end))].into())
            .await;
    }
    recover(pair, variant).await;
}

/// Requires that partitions fail only in a lossy trial, and lets them follow the source there.
async fn recover(pair: &Pair, variant: Variant) -> bool {
    let status = pair.status_when(|_| true).await;
    let partitions = || status.topics.iter().flat_map(|topic| &topic.partitions);
    if partitions().any(|it| matches!(it.state, PartitionState::Failed(_))) {
        assert!(variant.is_lossy, "{status:#?}");
        let _ = pair.try_to_apply(Action::Recover).await;
    }
    is_promoted(&status)
}

fn is_promoted(status: &MirrorStatus) -> bool {
    let modes = status.topics.iter().map(|it| it.mode);
    modes.eq([TopicMode::Promoted; 2])
}

/// Repeats the deletion and ends the transactions that an unclean election has undone.
async fn repair_source(pair: &Pair) {
    let admin = &pair.old.admin;
    let keys = PARTITIONS.map(|(topic, index)| TopicPartition::new(topic, index));
    let end = pair.old.log(PARTITIONS[0]).await.end;
    let before = Offset(pair.deleted_before.get().min(end));
    retry("the repair", async || {
        let deleted = admin
            .delete_records([(keys[0].clone(), before)].into())
            .await?;
        deleted.into_values().collect::<Result<Vec<_>, _>>()?;
        let hanging =
            admin.find_hanging_transactions(keys.clone().into(), None, Timestamp(i64::MAX));
        for (key, producer) in hanging.await? {
            let start = producer.transaction_start_offset.unwrap();
            admin.abort_transaction_at(key, start).await?;
        }
        Ok::<_, ClientError>(())
    })
    .await;
}

async fn ends(site: &Site) -> BTreeMap<TopicPartition, Offset> {
    let mut ends = BTreeMap::new();
    for (topic, index) in PARTITIONS {
        let end = site.log((topic, index)).await.end;
        ends.insert(TopicPartition::new(topic, index), Offset(end));
    }
    ends
}

/// Requires that a commit is confirmed only after a planned promotion, and never for an abort.
async fn repeat_commits(site: &Site, producers: &mut [Producer], variant: Variant) {
    for producer in producers {
        if let Some((was_committed, is_confirmed)) = producer.repeat_commit(site).await {
            let is_due = was_committed && variant.is_planned;
            // An unclean election can take the producer's last marker from the source.
            assert!(
                is_confirmed == is_due || is_due && variant.is_lossy,
                "committed: {was_committed}, confirmed: {is_confirmed}"
            );
        }
    }
}

async fn commit_ends(source: &Site) -> BTreeMap<TopicPartition, Offset> {
    let ends = ends(source).await;
    source.commit(GROUP, &ends).await;
    ends
}

async fn promote(pair: &Pair, action: Action, variant: Variant) {
    pair.is_turbulent.set(true);
    retry("the promotion", async || {
        let applied = pair.try_to_apply(action.clone()).await;
        let is_done = recover(pair, variant).await;
        (applied.is_ok() || is_done).then_some(()).ok_or(applied)
    })
    .await;
    pair.old.simulation.pass(Duration::from_secs(5)).await;
    pair.is_turbulent.set(false);
    retry("the end of the promotion", async || {
        if recover(pair, variant).await {
            return Ok(());
        }
        Err(pair.status_when(|_| true).await)
    })
    .await;
}

/// The new cluster's producers write before those of the source. These keep their ids and sequences,
/// unless the new cluster has issued the same ids.
async fn write_after_promotion(
    site: &Site,
    mut producers: Vec<Producer>,
    old: Vec<Producer>,
    variant: Variant,
) -> Vec<Acknowledged> {
    let is_complete = variant.is_complete();
    for number in 0..6 {
        producers.push(Producer::start(site, 10 + number, number >= 4).await);
    }
    for producer in old {
        let restarts = variant.has_earlier_producers;
        let mut producer = producer.move_to(site, is_complete && !restarts).await;
        if restarts {
            producer.init().await;
        }
        producers.push(producer);
    }
    let mut acknowledged = Vec::new();
    for _ in 0..2 {
        for producer in &mut producers {
            if let Err(code) = producer.write_round(&PARTITIONS, true).await {
                assert!(
                    code == ErrorCode::OutOfOrderSequenceNumber.code() && !is_complete,
                    "{code}"
                );
                producer.bump_epoch();
                producer.write_round(&PARTITIONS, true).await.unwrap();
            }
            acknowledged.extend(producer.take_acknowledged());
        }
    }
    acknowledged
}

async fn check(pair: &Pair, variant: Variant, before: &[Acknowledged], after: &[Acknowledged]) {
    let status = pair.status_when(is_promoted).await;
    for key in PARTITIONS {
        let topic = status.topics.iter().find(|it| it.name == key.0).unwrap();
        let state = &topic.partitions[usize::try_from(key.1).unwrap()].state;
        let PartitionState::Promoted(promotion) = state else {
            panic!("{key:?} is {state:?}");
        };
        let end = promotion.end.0;
        let (source, copy) = (pair.old.log(key).await, pair.new.stable_log(key).await);
        assert_eq!(promotion.is_planned, variant.is_planned);
        assert!(
            end == source.end || !variant.is_planned && end < source.end,
            "{key:?}: {end} of {}",
            source.end
        );
        if key.0 == PLAIN {
            let start = source.start.max(copy.start);
            assert!(
                copy.start <= source.start,
                "{key:?} starts at {}",
                copy.start
            );
            assert_eq!(
                copy.batches_in(start..end),
                source.batches_in(start..end),
                "{key:?}"
            );
        }
        let copied = before.iter().filter(|_| variant.is_complete());
        let expected = copied.chain(after);
        check_stored(&copy, expected.filter(|it| it.partition == key));
    }
    if variant.is_planned {
        let verdict = pair.verify(&status).await;
        assert!(
            verdict.differences.is_empty() && verdict.unknown.is_empty(),
            "{verdict:#?}"
        );
    }
    assert_eq!(pair.new.has_uploaded(), variant.is_tiered);
    let mirror = MIRROR.to_owned();
    pair.new
        .admin
        .mirror(Operation::Delete { mirror })
        .await
        .unwrap();
}

/// Requires that each record is at its offset and nowhere else, unless its key has a later one.
fn check_stored<'a>(log: &Log, expected: impl Iterator<Item = &'a Acknowledged>) {
    let expected: Vec<_> = expected.collect();
    for record in &expected {
        let found = log
            .committed
            .iter()
            .filter(|(_, value)| *value == record.value);
        let found: Vec<_> = found.map(|(offset, _)| *offset).collect();
        let is_superseded = record.partition.0 == COMPACTED
            && expected
                .iter()
                .any(|it| it.key == record.key && it.offset > record.offset);
        let is_right = match record.is_committed {
            true => found == [record.offset] || found.is_empty() && is_superseded,
            false => found.is_empty(),
        };
        assert!(is_right, "{record:?} is stored at {found:?}");
    }
}
