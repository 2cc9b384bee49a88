//! Verifies segments in the background, so that corruption is found while a replica can still
//! repair it.
//!
//! Each `LogDirActor` runs one scrubber. A round reads all segments in order, one megabyte per disk
//! job, throttled to `milena.scrub.max.bytes.per.second`. An operator's request interrupts a round,
//! and segments in which a reader found invalid data (`suspects`) interrupt both. It runs one disk
//! job at a time, and uses one timer regardless of the number of logs.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::LogDir;
use super::requested_scrub::Target;
use crate::log::repair::RebuildIndexes;
use crate::runtime::clock::Clock;
use crate::runtime::disk_threads::JobFailure;
use milena_storage::log_dir::restore_identity;
use milena_storage::quorum_log::find_damage;
use milena_storage::scrub::{
    DamagedRanges, ScrubProgress, read_scrub_progress, write_damaged_ranges, write_scrub_progress,
};
use milena_storage::{LogReader, StorageError, Suspect, Verdict};
use milena_telemetry::metrics::Metrics;
use milena_telemetry::problems::Alarm;
use milena_wire::model::health::{Kind, Problem, Severity};
use milena_wire::model::{Moment, Offset, Timestamp, TopicPartition};

/// The minimum time before the same suspect is inspected again.
const SUSPECT_AGAIN: Duration = Duration::from_secs(60);
/// The number of recently inspected suspects that are remembered.
const RECENT_MAX: usize = 64;
/// The delay after startup before a round starts or resumes, so that recovery and readers come
/// first.
const STARTUP_DELAY: Duration = Duration::from_secs(300);
/// The maximum logs searched for the next segment before yielding.
const LOGS_A_TURN: usize = 1000;
/// How often the progress of a round is written.
const PROGRESS_EVERY: Duration = Duration::from_secs(60);
/// The longest sleep. Rounds are scheduled by the wall clock, which can jump.
const SLEEP_MAX: Duration = Duration::from_secs(3600);

/// The rate and interval of scrubbing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScrubSettings {
    /// `milena.scrub.max.bytes.per.second`. Zero disables rounds.
    pub bytes_per_second: u64,
    /// `milena.scrub.interval.ms`: the time between the starts of two rounds.
    pub interval: Duration,
}

/// The background task that verifies the segments of one log directory.
pub struct Scrubber {
    dir: Arc<LogDir>,
    settings: ScrubSettings,
    clock: Clock,
    metrics: Metrics,
    /// When rounds may begin.
    not_before: Moment,
    recent: VecDeque<(Suspect, Moment)>,
    /// The contents of the file that lists corrupt ranges.
    written: DamagedRanges,
    /// The directory of the metadata log, which one scrubber of a node verifies.
    metadata_log: Option<(PathBuf, Alarm)>,
}

/// The reason for an inspection, from the most urgent.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    Suspect,
    Request,
    Round,
}

/// The state of the current or the most recent round.
struct Round {
    progress: ScrubProgress,
    /// Whether the round is in progress.
    in_progress: bool,
    /// The last inspected segment of the partition that follows [`ScrubProgress::done_with`].
    segment: Option<(TopicPartition, Offset)>,
    saved: Moment,
}

impl Scrubber {
    pub fn new(
        dir: Arc<LogDir>,
        settings: ScrubSettings,
        clock: Clock,
        metrics: Metrics,
    ) -> Scrubber {
        let not_before = clock.now() + STARTUP_DELAY.min(settings.interval);
        let written = dir.logs.expected_damages();
        metrics.damaged_ranges.inc_by(count(&written));
        Scrubber {
            dir,
            settings,
            clock,
            metrics,
            not_before,
            recent: VecDeque::new(),
            written,
            metadata_log: None,
        }
    }

    /// Adds the metadata log in `directory` to each round.
    pub fn add_metadata_log(&mut self, directory: PathBuf) {
        self.metadata_log = Some((directory, self.metrics.problems.alarm()));
    }

    /// Runs until the future is dropped, the directory fails or the disk threads stop.
    pub async fn run(mut self) {
        // The disk threads stop when the broker shuts down.
        let _: Result<(), JobFailure> = self.work().await;
    }

    async fn work(&mut self) -> Result<(), JobFailure> {
        let mut round = self.resume().await?;
        loop {
            self.interrupt(Cause::Round).await?;
            if self.dir.device.is_offline() {
                return Ok(());
            }
            if let Some(wait) = self.wait_before(&mut round) {
                // Readers find damage too, and retention removes it.
                self.save_damages().await?;
                let suspects = Arc::clone(self.dir.logs.suspects());
                tokio::select! {
                    biased;
                    () = suspects.wait() => {}
                    () = tokio::time::sleep(wait) => {}
                }
                continue;
            }
            match self.next_segment(&mut round) {
                Next::Segment(log, segment) => {
                    self.inspect(&log, segment, Cause::Round).await?;
                }
                Next::KeepSearching => tokio::task::yield_now().await,
                Next::RoundOver => self.end_round(&mut round).await?,
            }
            self.save_progress(&mut round, false).await?;
        }
    }

    /// Loads the progress of the previous run.
    async fn resume(&self) -> Result<Round, JobFailure> {
        let dir = Arc::clone(&self.dir);
        let read = move || read_scrub_progress(dir.device.disk().as_ref(), dir.device.path());
        let progress = self.dir.device.threads().run(read).await?;
        let progress = progress.unwrap_or_else(|error| {
            log::warn!("the scrubber could not read its progress and starts a new round: {error}");
            None
        });
        let in_progress = progress
            .as_ref()
            .is_some_and(|progress| progress.done_with.is_some());
        Ok(Round {
            progress: progress.unwrap_or(ScrubProgress {
                begun: Timestamp(0),
                done_with: None,
            }),
            in_progress,
            segment: None,
            saved: self.clock.now(),
        })
    }

    /// Returns how long to sleep, or `None` if a round is in progress or has just been started.
    fn wait_before(&self, round: &mut Round) -> Option<Duration> {
        if self.settings.bytes_per_second == 0 {
            return Some(SLEEP_MAX);
        }
        let delay = self.clock.until(self.not_before);
        if !delay.is_zero() {
            return Some(delay.min(SLEEP_MAX));
        }
        if round.in_progress {
            return None;
        }
        let now = self.clock.wall();
        let passed = now.0.saturating_sub(round.progress.begun.0);
        let interval = i64::try_from(self.settings.interval.as_millis()).unwrap_or(i64::MAX);
        // A start time in the future means that the clock was set back. Start a new round then.
        if (0..interval).contains(&passed) {
            let left = u64::try_from(interval - passed).unwrap_or(0);
            return Some(Duration::from_millis(left).min(SLEEP_MAX));
        }
        *round = Round {
            progress: ScrubProgress {
                begun: now,
                done_with: None,
            },
            in_progress: true,
            segment: None,
            saved: round.saved,
        };
        None
    }

    fn next_segment(&self, round: &mut Round) -> Next {
        // Finish the current partition first.
        if let Some((name, segment)) = round.segment.take() {
            let log = self.dir.logs.reader_of(&name);
            let next = log.and_then(|log| {
                let next = log.segment_behind(Some(segment))?;
                Some((log, next))
            });
            if let Some((log, segment)) = next {
                round.segment = Some((name, segment));
                return Next::Segment(log, segment);
            }
            self.check_gaps(&name);
            round.progress.done_with = Some(name);
        }
        let behind = round.progress.done_with.as_ref();
        let search = self.dir.logs.find_after(behind, LOGS_A_TURN, |log| {
            log.segment_behind(None)
                .map(|segment| (log.clone(), segment))
        });
        match (search.found, search.last) {
            (Some((name, (log, segment))), last) => {
                round.progress.done_with = last.or(round.progress.done_with.take());
                round.segment = Some((name, segment));
                Next::Segment(log, segment)
            }
            (None, Some(last)) => {
                round.progress.done_with = Some(last);
                Next::KeepSearching
            }
            (None, None) => Next::RoundOver,
        }
    }

    async fn end_round(&mut self, round: &mut Round) -> Result<(), JobFailure> {
        round.in_progress = false;
        round.progress.done_with = None;
        self.save_progress(round, true).await?;
        self.verify_metadata().await?;
        self.save_damages().await
    }

    async fn inspect_suspect(&mut self, suspect: Suspect, again: bool) -> Result<(), JobFailure> {
        let now = self.clock.now();
        self.recent
            .retain(|(_, inspected_at)| now.since(*inspected_at) < SUSPECT_AGAIN);
        let known = self.recent.iter().any(|(other, _)| other.is(&suspect));
        let Some((log, segment)) = suspect.upgrade().filter(|_| again || !known) else {
            return Ok(());
        };
        if self.recent.len() == RECENT_MAX {
            self.recent.pop_front();
        }
        self.recent.push_back((suspect, now));
        self.inspect(&log, segment, Cause::Suspect).await.map(drop)
    }

    /// Does the work that is more urgent than `current`.
    async fn interrupt(&mut self, current: Cause) -> Result<(), JobFailure> {
        while current != Cause::Suspect
            && let Some((suspect, again)) = self.dir.logs.suspects().take()
        {
            self.inspect_suspect(suspect, again).await?;
            self.save_damages().await?;
        }
        while current == Cause::Round
            && let Some(target) = self.dir.requested_scrub.next()
        {
            let findings = match target {
                Target::Metadata => Vec::from_iter(self.verify_metadata().await?),
                Target::Partition(name) => self.verify_partition(&name).await?,
            };
            for finding in findings {
                self.dir.requested_scrub.note_finding(finding);
            }
        }
        Ok(())
    }

    /// Inspects all segments of a partition, and returns the findings.
    async fn verify_partition(&mut self, name: &TopicPartition) -> Result<Vec<String>, JobFailure> {
        let Some(log) = self.dir.logs.reader_of(name) else {
            return Ok(vec![format!("{name} has been moved or deleted")]);
        };
        let end = log.log_end_offset();
        let mut findings = Vec::new();
        let mut last = None;
        while let Some(segment) = log.segment_behind(last).filter(|it| *it < end) {
            let found = self.inspect(&log, segment, Cause::Request).await?;
            findings.extend(found.iter().map(|it| format!("{name}: {it}")));
            last = Some(segment);
        }
        if self
            .dir
            .logs
            .open_log(name)
            .is_some_and(|it| it.gauges.gaps().is_lost())
        {
            findings.push(format!(
                "{name} has lost a segment that another replica has"
            ));
        }
        self.check_gaps(name);
        Ok(findings)
    }

    fn check_gaps(&self, name: &TopicPartition) {
        let logs = &self.dir.logs;
        if logs
            .reader_of(name)
            .is_some_and(|it| it.segments_count() > 1)
        {
            logs.request_gap_check(name);
            logs.note_damaged();
        }
    }

    async fn verify_metadata(&mut self) -> Result<Option<String>, JobFailure> {
        let device = Arc::clone(&self.dir.device);
        let restore = move || restore_identity(device.disk().as_ref(), device.path());
        if let Err(error) = self.dir.device.threads().run(restore).await? {
            log::warn!("the scrubber could not correct a flipped bit: {error}");
        }
        let Some((directory, alarm)) = &mut self.metadata_log else {
            return Ok(None);
        };
        let disk = Arc::clone(self.dir.device.disk());
        let directory = directory.clone();
        let find = move || find_damage(&*disk, &directory, false).map(|it| it.to_string());
        // A concurrent truncation can look like damage once.
        let damage = self
            .dir
            .device
            .threads()
            .run(move || find().and_then(|_| find()))
            .await?;
        let advice = "restart this node while the other voters are online, and it copies the metadata from them; back up the only voter before you stop it";
        let problem = |message| {
            Problem::new(Severity::Warning, Kind::LogDamaged, message, advice).about("metadata")
        };
        alarm.set(damage.clone().map(problem));
        Ok(damage)
    }

    /// Verifies one segment, starts its repair, and returns the findings.
    async fn inspect(
        &mut self,
        log: &LogReader,
        segment: Offset,
        cause: Cause,
    ) -> Result<Vec<String>, JobFailure> {
        let verdict = match self.read_segment(log, segment, cause).await? {
            Ok(verdict) => verdict,
            Err(error) => {
                log::warn!("the scrubber could not read a segment: {error}");
                return Ok(vec![error.to_string()]);
            }
        };
        let damages = log.damages().into_iter().filter(|it| it.segment == segment);
        let mut findings = Vec::from_iter(damages.map(|it| it.to_string()));
        if log.has_suspect_index(segment) {
            findings.push(format!("an index of segment {segment} is damaged"));
            let logs = self.dir.logs.list();
            for (_, open) in logs
                .iter()
                .filter(|it| it.1.reader.has_suspect_index(segment))
            {
                open.actor.do_send(RebuildIndexes);
            }
        }
        // A missing file is recorded without a verdict.
        if verdict == Verdict::Changed || !findings.is_empty() {
            self.save_damages().await?;
        }
        Ok(findings)
    }

    async fn read_segment(
        &mut self,
        log: &LogReader,
        segment: Offset,
        cause: Cause,
    ) -> Result<Result<Verdict, StorageError>, JobFailure> {
        let threads = self.dir.device.threads().clone();
        let reader = log.clone();
        let mut inspection = match threads.run(move || reader.inspect(segment)).await? {
            Ok(Some(inspection)) => inspection,
            other => return Ok(other.map(|_| Verdict::Outdated)),
        };
        loop {
            let before = inspection.bytes_read();
            let stepped;
            (stepped, inspection) = threads.run(move || (inspection.step(), inspection)).await?;
            let bytes = inspection.bytes_read().saturating_sub(before);
            self.metrics.scrubbed_bytes.inc_by(bytes);
            match cause {
                Cause::Suspect => {}
                Cause::Request => self.dir.requested_scrub.note_verified(bytes),
                Cause::Round => {
                    let micros =
                        bytes.saturating_mul(1_000_000) / self.settings.bytes_per_second.max(1);
                    tokio::time::sleep(Duration::from_micros(micros)).await;
                }
            }
            Box::pin(self.interrupt(cause)).await?;
            if !matches!(stepped, Ok(false)) {
                return Ok(stepped.map(|_| inspection.conclude()));
            }
        }
    }

    /// Persists the known corrupt ranges, so that the next run has them from the start.
    async fn save_damages(&mut self) -> Result<(), JobFailure> {
        let ranges = self.dir.logs.known_damages();
        if ranges == self.written {
            return Ok(());
        }
        let change = count(&ranges) - count(&self.written);
        self.metrics.damaged_ranges.inc_by(change);
        self.written.clone_from(&ranges);
        self.dir.logs.note_damaged();
        let dir = Arc::clone(&self.dir);
        let write =
            move || write_damaged_ranges(dir.device.disk().as_ref(), dir.device.path(), &ranges);
        if let Err(error) = self.dir.device.threads().run(write).await? {
            log::warn!(
                "the scrubber could not save the corrupt ranges, which must be detected again after a restart: {error}"
            );
        }
        Ok(())
    }

    async fn save_progress(&self, round: &mut Round, now: bool) -> Result<(), JobFailure> {
        let is_due = self.clock.now().since(round.saved) >= PROGRESS_EVERY;
        if !now && !is_due {
            return Ok(());
        }
        round.saved = self.clock.now();
        let dir = Arc::clone(&self.dir);
        let progress = round.progress.clone();
        let write =
            move || write_scrub_progress(dir.device.disk().as_ref(), dir.device.path(), &progress);
        if let Err(error) = self.dir.device.threads().run(write).await? {
            log::warn!("the scrubber could not save its progress: {error}");
        }
        Ok(())
    }
}

fn count(ranges: &DamagedRanges) -> i64 {
    let count: usize = ranges.values().map(Vec::len).sum();
    i64::try_from(count).unwrap_or(i64::MAX)
}

/// The next step of a round.
enum Next {
    Segment(LogReader, Offset),
    KeepSearching,
    RoundOver,
}
