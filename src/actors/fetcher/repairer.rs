//! Repairs corrupt log ranges by fetching the same batches from another replica.
//!
//! Each log directory has one [`Repairer`], which its scrubber wakes. It fetches as a consumer, so
//! it gets only committed records and can use any ISR member. It repairs one range at a time and
//! retries with exponential backoff. If another replica has the range, but the damage stays, it
//! starts a [`Replacement`]. A partition without another replica is skipped.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::task::JoinSet;

use super::error::FollowError;
use super::gaps;
use super::parts::RepairerParts;
use super::replacement::{Replacement, remove_old_copies};
use super::requests;
use crate::log::repair::Repair;
use crate::log_dir::LogDir;
use crate::log_dir::open_logs::OpenLog;
use crate::partition::messages::PartitionKey;
use milena_net::connector::Connector;
use milena_replication::missing_segments::Verdict;
use milena_storage::Damage;
use milena_telemetry::problems::Alarm;
use milena_wire::model::health::{Kind, Problem, Severity};
use milena_wire::model::{Offset, TopicPartition};

/// The initial and the maximum backoff.
const BACKOFFS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(30)];
/// Lets one round serve many notifications, because it visits every log.
const ROUND_PAUSE: Duration = Duration::from_millis(250);
/// The largest range that is repaired, because it is held in memory.
const REPAIR_BYTES_MAX: u64 = 128 << 20;
/// The number of replicas of one directory that are copied again at a time.
const REPLACEMENTS_MAX: usize = 4;

/// The result of the attempts to repair a range from each other replica.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    NoSource,
    Written,
    /// Another replica has the offsets, but its batches cannot take the place of the damage.
    Unfit,
}

impl Outcome {
    /// Whether the repair has failed, if the damage is still known after this many rounds. A
    /// written range first needs an inspection, and an unfit one may not have been committed yet.
    fn is_final(self, rounds: u32) -> bool {
        self == Outcome::Unfit && rounds >= 2 || self == Outcome::Written && rounds >= 8
    }
}

/// The background task that repairs the logs of one directory.
pub struct Repairer {
    dir: Arc<LogDir>,
    parts: RepairerParts,
    /// The rounds in which another replica has provided each range, by its first offset.
    rounds: BTreeMap<(TopicPartition, Offset), u32>,
    replacements: JoinSet<()>,
    /// The total size of the replicas that have been set aside since none was being copied.
    replaced_bytes: u64,
    gap_alarm: Alarm,
}

impl Repairer {
    pub fn new(dir: Arc<LogDir>, parts: RepairerParts) -> Repairer {
        Repairer {
            gap_alarm: dir.device.metrics().problems.alarm(),
            dir,
            parts,
            rounds: BTreeMap::new(),
            replacements: JoinSet::new(),
            replaced_bytes: 0,
        }
    }

    /// Runs until the future is dropped.
    pub(super) async fn run(mut self) {
        let [first, longest] = BACKOFFS;
        let mut backoff = first;
        while !self.dir.startup.has_ended() {
            tokio::time::sleep(first).await;
        }
        while !self.dir.device.is_offline() {
            let is_left = self.repair_all().await
                | self.check_gaps().await
                | remove_old_copies(&self.dir, &self.parts).await;
            backoff = tokio::select! {
                biased;
                Some(_) = self.replacements.join_next() => first,
                () = self.dir.logs.damaged() => first,
                () = tokio::time::sleep(backoff), if is_left => (backoff * 2).min(longest),
            };
            tokio::time::sleep(ROUND_PAUSE).await;
        }
    }

    /// Tries to repair all known ranges. Returns whether any must be checked again.
    async fn repair_all(&mut self) -> bool {
        let before = std::mem::take(&mut self.rounds);
        for (name, ranges) in self.dir.logs.known_damages() {
            let Some(log) = self.dir.logs.open_log(&name) else {
                continue;
            };
            for damage in ranges
                .iter()
                .take_while(|_| !log.gauges.is_being_replaced())
            {
                let outcome = self.repair(&name, &log, damage).await;
                let key = (name.clone(), damage.first_offset);
                let rounds =
                    before.get(&key).unwrap_or(&0) + u32::from(outcome != Outcome::NoSource);
                self.rounds.insert(key, rounds);
                if outcome.is_final(rounds) && log.reader.damages().contains(damage) {
                    self.replace(&name, &log).await;
                }
            }
        }
        !self.rounds.is_empty()
    }

    /// Replaces the replicas that have lost segments. Returns whether any must be checked again.
    async fn check_gaps(&mut self) -> bool {
        let mut is_left = false;
        let mut problem = None;
        for name in self.dir.logs.take_gap_checks() {
            let Some(log) = self.dir.logs.open_log(&name) else {
                continue;
            };
            let verdict = if log.gauges.is_being_replaced() {
                Verdict::Unknown
            } else {
                gaps::check(&self.dir, &self.parts, &name, &log).await
            };
            match verdict {
                Verdict::Complete | Verdict::GivenUp(_) => continue,
                Verdict::Lost => self.replace(&name, &log).await,
                Verdict::Awaits(_) | Verdict::Unknown => {}
            }
            if matches!(verdict, Verdict::Awaits(_)) || log.gauges.gaps().is_lost() {
                let known = problem.unwrap_or_else(|| missing_records(&verdict));
                problem = Some(known.in_partition(&name));
            }
            self.dir.logs.request_gap_check(&name);
            is_left = true;
        }
        self.gap_alarm.set(problem);
        is_left
    }

    /// Starts copying a replica again, if the disk has room for both copies. Otherwise a leader
    /// only gives up its leadership.
    async fn replace(&mut self, name: &TopicPartition, log: &OpenLog) {
        if self.replacements.is_empty() {
            self.replaced_bytes = 0;
        }
        let bytes = self.replaced_bytes + log.reader.size();
        let device = Arc::clone(&self.dir.device);
        let level = self.dir.device.run(move || device.space().measure()).await;
        let has_room = level.is_ok_and(|it| it.has_room_for(bytes));
        if !has_room {
            log::warn!(
                "{name} is damaged and must be copied again, which needs {bytes} free bytes; free that space, or reassign the replica"
            );
        }
        if self.replacements.len() < REPLACEMENTS_MAX
            && let Some(replacement) = Replacement::begin(&self.dir, &self.parts, name, log)
        {
            if has_room {
                self.replaced_bytes = bytes;
                self.replacements.spawn_local(replacement.run());
            } else if replacement.is_leader() {
                self.replacements.spawn_local(replacement.hand_over());
            }
        }
    }

    /// Tries the other ISR members, with the leader first.
    async fn repair(&self, name: &TopicPartition, log: &OpenLog, damage: &Damage) -> Outcome {
        let mut outcome = Outcome::NoSource;
        let Some((key, partition)) = self
            .parts
            .partition(name)
            .filter(|(key, _)| log.topic_id == key.0)
        else {
            return outcome;
        };
        let mut others = partition.isr.to_vec();
        others.sort_by_key(|broker| *broker != partition.leader);
        let from = damage.first_offset.max(log.reader.log_start_offset());
        for id in others {
            let Some(connector) = self.parts.connect(id) else {
                continue;
            };
            let batches = match self.fetch_range(&connector, key, from, damage).await {
                Ok(batches) => batches,
                Err(why) => {
                    log::info!("{name}: could not fetch the corrupt range from broker {id}: {why}");
                    continue;
                }
            };
            match log
                .actor
                .send(Repair {
                    damage: damage.clone(),
                    batches,
                })
                .await
            {
                Ok(Ok(true)) => {
                    log::warn!("{name}: repaired a corrupt range with batches from broker {id}");
                    self.dir
                        .logs
                        .suspects()
                        .reinspect(log.reader.suspect_of(damage));
                    return Outcome::Written;
                }
                Ok(Ok(false)) => {
                    log::info!("{name}: the batches of broker {id} do not fit the corrupt range")
                }
                Ok(Err(error)) => {
                    log::warn!("{name}: could not overwrite a corrupt range: {error}")
                }
                Err(_) => return Outcome::NoSource,
            }
            outcome = Outcome::Unfit;
        }
        outcome
    }

    /// Fetches the batches of a corrupt range from `offset` on, or only the first of a large range.
    async fn fetch_range(
        &self,
        connector: &Connector,
        key: PartitionKey,
        mut offset: Offset,
        damage: &Damage,
    ) -> Result<Bytes, FollowError> {
        let size = damage.end.saturating_sub(damage.position);
        let wanted = if size > REPAIR_BYTES_MAX { 1 } else { size };
        let mut found = BytesMut::new();
        while offset < damage.next_offset {
            let room = wanted.saturating_sub(found.len() as u64);
            let request = requests::read(key, offset, room);
            let response = connector.send_encoded(request, self.parts.timeout).await;
            let more = requests::batches(response)?;
            // Stop at batches past the range, which are intact here. Compaction may have left a gap
            // before them.
            let Some((_, next)) =
                requests::offsets(&more).filter(|(first, _)| *first < damage.next_offset)
            else {
                break;
            };
            found.extend_from_slice(&more);
            if found.len() as u64 > wanted {
                break;
            }
            offset = next;
        }
        Ok(found.freeze())
    }
}

fn missing_records(verdict: &Verdict) -> Problem {
    let (message, advice) = match verdict {
        Verdict::Awaits(id) => (
            format!("a log lacks a segment that broker {id} may have, so reads of it wait"),
            "start that broker; to give up the records, reassign the partition away from it",
        ),
        _ => (
            "a log has lost a segment that another replica has".to_owned(),
            "the broker copies the replica again once the others are in sync and the disk has room for it",
        ),
    };
    Problem::new(Severity::Critical, Kind::LogDamaged, message, advice).about("segment")
}
