//! The log cleaner: compacts logs on its own threads, one log per thread (Kafka's `LogCleaner`).
//!
//! One actor serves all log directories. It scans the compacted logs and assigns the dirtiest to
//! free threads. It scans again when a cleaning ends, or after `log.cleaner.backoff.ms` if there
//! was nothing to do. Only the start of a cleaning and the segment swaps go through the log actor.
//! Segments below the start offset of a compacted log are deleted by retention.
//!
//! Invariants: a log is cleaned by at most one thread; a log that fails is logged, counted and
//! retried; no thread is running once a stop has been acknowledged.

mod jobs;
mod schedule;
pub mod settings;
#[cfg(test)]
mod tests;
mod throttle;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use tokio::sync::oneshot;

use crate::control_plane::MetadataChanged;
use crate::deletion_hold::{Cause, Permit, Wait};
use crate::log::compaction::BeginCleaning;
use crate::log_dir::assignment::LogDirs;
use crate::runtime::clock::Clock;
use crate::runtime::disk_threads::ThreadSource;
use jobs::{Candidate, Cleaned, CleanerPool, Outcome, ScannedLog};
use milena_metadata::{Image, ResourceKind};
use milena_storage::CleaningStats;
use milena_telemetry::cleaner_metrics::CleanerMetrics;
use milena_telemetry::problems::{Alarm, Problems};
use milena_wire::CollectTree as _;
use milena_wire::model::health::{Kind, Problem, Severity};
use milena_wire::model::{TopicPartition, is_internal};
use schedule::{Dirt, Schedule};
use settings::{CleanerSettings, CleanerSettingsSource};
use throttle::SharedThrottle;

/// The dependencies of a [`CleanerActor`].
pub struct CleanerParts {
    pub dirs: Arc<LogDirs>,
    pub clock: Clock,
    /// The settings until the first metadata image arrives.
    pub settings: CleanerSettings,
    /// Resolves the settings under an image.
    pub source: CleanerSettingsSource,
    pub metrics: CleanerMetrics,
    pub problems: Problems,
    /// The memory of a thread for one decompressed record, and for a codec's window.
    pub buffer_bytes_max: usize,
    /// Counts the memory of the offset maps.
    pub map_bytes: prometheus_client::metrics::gauge::Gauge,
    /// Returns the seed of the offset map's hash, so that producers cannot choose colliding keys.
    pub random: Arc<dyn Fn() -> [u8; 16] + Send + Sync>,
    /// The source of the cleaner's threads. Without real threads, nothing is throttled.
    pub threads: ThreadSource,
}

/// Schedules the compaction of all logs of a broker.
pub struct CleanerActor {
    parts: CleanerParts,
    pool: Option<Arc<CleanerPool>>,
    /// The newest metadata.
    image: Arc<Image>,
    schedule: Schedule,
    /// One for each log whose last scan or cleaning has failed.
    alarms: BTreeMap<TopicPartition, Alarm>,
    /// Raised while the settings disable the cleaner.
    disabled: Alarm,
    scanning: bool,
    timer: Option<SpawnHandle>,
    /// Set during shutdown: the callers that wait for it to complete.
    ending: Option<Vec<oneshot::Sender<()>>>,
}

/// Stops cleaning at the next batch, and replies when all threads have exited.
#[derive(Message)]
#[rtype(result = "()")]
pub struct StopCleaning;

impl CleanerActor {
    /// Creates a cleaner, which starts its threads only when there is a log to scan.
    pub fn new(parts: CleanerParts) -> CleanerActor {
        CleanerActor {
            alarms: BTreeMap::new(),
            disabled: parts.problems.alarm(),
            parts,
            pool: None,
            image: Arc::default(),
            schedule: Schedule::default(),
            scanning: false,
            timer: None,
            ending: None,
        }
    }

    /// Returns the thread pool, starting it if necessary.
    fn pool(&mut self) -> Option<Arc<CleanerPool>> {
        if let Some(pool) = &self.pool {
            return Some(Arc::clone(pool));
        }
        let settings = &self.parts.settings;
        let threads = self
            .parts
            .threads
            .start_low_priority("milena-cleaner", settings.threads);
        let threads = threads
            .inspect_err(|error| log::error!("could not start a log cleaner thread: {error}"))
            .ok()?;
        let rate = settings.bytes_per_second_max;
        let pool = Arc::new(CleanerPool {
            threads,
            throttle: SharedThrottle::new(rate, self.parts.clock, self.parts.threads.has_threads()),
            dedupe_bytes: settings.dedupe_bytes_per_thread(),
            load_factor: settings.load_factor,
            buffer_bytes_max: self.parts.buffer_bytes_max,
            map_bytes: self.parts.map_bytes.clone(),
        });
        self.pool = Some(Arc::clone(&pool));
        Some(pool)
    }

    fn free_threads(&self) -> usize {
        let threads = self.parts.settings.threads;
        threads.saturating_sub(self.schedule.busy())
    }

    /// Schedules the next scan after the backoff.
    fn arm(&mut self, ctx: &mut Context<Self>) {
        self.disarm(ctx);
        let after = self.parts.settings.backoff.max(BACKOFF_MIN);
        self.timer = Some(ctx.run_later(after, |actor, ctx| {
            actor.timer = None;
            actor.scan(ctx);
        }));
    }

    fn disarm(&mut self, ctx: &mut Context<Self>) {
        if let Some(timer) = self.timer.take() {
            ctx.cancel_future(timer);
        }
    }

    /// Starts a scan for dirty logs on a cleaner thread.
    fn scan(&mut self, ctx: &mut Context<Self>) {
        let idle = self.scanning || self.ending.is_some() || self.free_threads() == 0;
        if idle || !self.parts.settings.enabled {
            return;
        }
        self.disarm(ctx);
        let wall = self.parts.clock.wall();
        self.parts.metrics.last_run_timestamp_ms.set(wall.0);
        let candidates = self.candidates();
        let pool = if candidates.is_empty() {
            None
        } else {
            self.pool()
        };
        let Some(pool) = pool else {
            self.parts.metrics.max_dirty_percent.set(0);
            return self.arm(ctx);
        };
        self.scanning = true;
        let scan = jobs::scan(pool, candidates, wall).into_actor(self);
        ctx.spawn(scan.map(|scanned, actor, ctx| actor.handle_scan(scanned, ctx)));
    }

    /// Returns the compacted logs that are not being cleaned, moved or backed off.
    fn candidates(&mut self) -> Vec<Candidate> {
        let dirs = self.parts.dirs.all();
        let mut logs: Vec<Candidate> = dirs
            .iter()
            .filter(|dir| !dir.device.is_offline())
            .flat_map(|dir| {
                dir.logs
                    .compacted()
                    .into_iter()
                    .map(|(name, log)| Candidate {
                        is_under_replicated: self.is_under_replicated(&name),
                        name,
                        dir: Arc::clone(dir),
                        log,
                    })
            })
            .collect();
        if self.schedule.has_pauses() {
            let names: BTreeSet<_> = logs.iter().map(|log| &log.name).collect_tree();
            self.schedule.forget_unless(|name| names.contains(name));
        }
        self.publish_uncleanable();
        let now = self.parts.clock.now();
        let moving = self.parts.dirs.moving();
        logs.retain(|log| permit(log, self.parts.clock).is_ok());
        logs.retain(|log| !moving.contains(&log.name) && self.schedule.may_scan(&log.name, now));
        logs
    }

    fn is_under_replicated(&self, name: &TopicPartition) -> bool {
        let topic = self.image.topic(&name.topic);
        let partition = topic.and_then(|topic| topic.partition(name.partition));
        partition.is_some_and(|partition| partition.isr.len() < partition.replicas.len())
    }

    fn handle_scan(&mut self, scanned: Vec<ScannedLog>, ctx: &mut Context<Self>) {
        self.scanning = false;
        if self.ended(ctx) {
            return;
        }
        let mut found = Vec::new();
        let mut dirtiest = 0.0f64;
        let mut longest_ms = 0;
        for ScannedLog { candidate, dirt } in scanned {
            match dirt {
                Ok(cleanable) => {
                    dirtiest = dirtiest.max(cleanable.dirty_ratio());
                    longest_ms = longest_ms.max(cleanable.overdue_ms.unwrap_or(0));
                    let dirt = Dirt {
                        ratio: cleanable.dirty_ratio(),
                        is_due: cleanable.is_due(candidate.log.config.min_cleanable_dirty_ratio),
                    };
                    if !dirt.is_due && self.schedule.is_failing(&candidate.name) {
                        self.schedule.done(&candidate.name);
                    }
                    found.push((candidate.name.clone(), dirt, (candidate, cleanable)));
                }
                Err(why) => self.note_failure(&candidate.name, 0, &why),
            }
        }
        let metrics = &self.parts.metrics;
        metrics.max_dirty_percent.set((100.0 * dirtiest) as i64);
        let longest = Duration::from_millis(longest_ms.max(0).unsigned_abs());
        metrics
            .max_compaction_delay_seconds
            .set(longest.as_secs_f64());
        let chosen = self.schedule.choose(found, self.free_threads());
        for (_, (candidate, cleanable)) in chosen {
            self.clean(candidate, cleanable, ctx);
        }
        if self.free_threads() > 0 {
            self.arm(ctx);
        }
    }

    fn clean(
        &mut self,
        candidate: Candidate,
        cleanable: milena_storage::Cleanable,
        ctx: &mut Context<Self>,
    ) {
        let permit = permit(&candidate, self.parts.clock);
        let (Some(pool), Ok(permit)) = (self.pool(), permit) else {
            self.schedule.interrupted(&candidate.name);
            return;
        };
        let name = candidate.name.clone();
        let bytes = cleanable.cleanable_bytes;
        let seed = (self.parts.random)();
        let cleaning = jobs::clean(
            pool,
            candidate,
            BeginCleaning(cleanable, permit),
            seed,
            self.parts.clock,
        );
        ctx.spawn(cleaning.into_actor(self).map(move |outcome, actor, ctx| {
            actor.cleaned(&name, bytes, outcome);
            if !actor.ended(ctx) {
                actor.scan(ctx);
            }
        }));
    }

    fn cleaned(&mut self, name: &TopicPartition, bytes: u64, outcome: Outcome) {
        let now = self.parts.clock.now();
        match outcome {
            Outcome::Cleaned(cleaned) => {
                self.report_cleaning(name, &cleaned);
                if cleaned.upto > cleaned.from {
                    self.schedule.done(name)
                } else {
                    // Without progress, an immediate retry would achieve nothing.
                    self.schedule
                        .back_off(name, now, self.parts.settings.backoff)
                }
            }
            Outcome::Nothing => self
                .schedule
                .back_off(name, now, self.parts.settings.backoff),
            Outcome::Stopped => self.schedule.interrupted(name),
            Outcome::Failed(why) => self.note_failure(name, bytes, &why),
        }
        self.publish_uncleanable();
    }

    fn note_failure(&mut self, name: &TopicPartition, bytes: u64, why: &str) {
        let now = self.parts.clock.now();
        let backoff = self.parts.settings.backoff;
        let wait = self.schedule.failed(name, bytes, now, backoff);
        self.parts.metrics.failures.inc();
        if why == jobs::PANICKED {
            self.parts.metrics.panics.inc();
        }
        log::warn!("compaction of {name} failed and will be retried in {wait:?}: {why}");
        let message = format!("the compaction of {name} fails, so its log keeps growing: {why}");
        let advice = format!(
            "remove the cause; the cleaner retries every {} s",
            wait.as_secs()
        );
        let problem = Problem::new(Severity::Warning, Kind::CompactionStopped, message, &advice);
        let alarm = self.alarms.entry(name.clone());
        let alarm = alarm.or_insert_with(|| self.parts.problems.alarm());
        alarm.raise(problem.in_partition(name));
    }

    fn report_if_disabled(&mut self) {
        let is_disabled = !self.parts.settings.enabled || self.parts.settings.threads == 0;
        self.disabled.set(is_disabled.then(|| {
            let message =
                "the log cleaner is disabled, so compacted topics keep growing".to_owned();
            let advice = "set log.cleaner.enable=true, and log.cleaner.threads to at least 1";
            Problem::new(Severity::Notice, Kind::CompactionStopped, message, advice)
                .about("settings")
        }));
    }

    fn publish_uncleanable(&mut self) {
        self.alarms.retain(|name, _| self.schedule.is_failing(name));
        let (count, bytes) = self.schedule.uncleanable();
        let metrics = &self.parts.metrics;
        let count = i64::try_from(count).unwrap_or(i64::MAX);
        metrics.uncleanable_partitions.set(count);
        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
        metrics.uncleanable_bytes.set(bytes);
    }

    fn report_cleaning(&self, name: &TopicPartition, cleaned: &Cleaned) {
        let Cleaned {
            from,
            upto,
            stats,
            took,
            was_under_replicated,
        } = cleaned;
        let kept = if *was_under_replicated {
            "; tombstones and markers stay until all replicas are in sync"
        } else {
            ""
        };
        let CleaningStats {
            bytes_read,
            bytes_written,
            records_read,
            records_kept,
            ..
        } = stats;
        log::info!(
            "{name}: compacted {from} to {upto} in {took:?}: {bytes_read} bytes in {records_read} records became {bytes_written} bytes in {records_kept}{kept}"
        );
        let metrics = &self.parts.metrics;
        metrics.cleanings.inc();
        metrics.read_bytes.inc_by(*bytes_read);
        metrics.written_bytes.inc_by(*bytes_written);
        metrics.clean_time_seconds.set(took.as_secs_f64());
        let recopied = bytes_written.saturating_mul(100) / (*bytes_read).max(1);
        metrics
            .recopy_percent
            .set(i64::try_from(recopied).unwrap_or(i64::MAX));
        metrics
            .buffer_utilization_percent
            .set((100.0 * stats.map_utilization) as i64);
    }

    /// Applies new settings. A new rate takes effect immediately. Other changes replace the thread
    /// pool, once its current cleanings have stopped.
    fn apply_settings(&mut self, settings: CleanerSettings, ctx: &mut Context<Self>) {
        let before = std::mem::replace(&mut self.parts.settings, settings);
        self.report_if_disabled();
        let settings = &self.parts.settings;
        let rate = settings.bytes_per_second_max;
        let same_pool = CleanerSettings {
            bytes_per_second_max: before.bytes_per_second_max,
            backoff: before.backoff,
            ..settings.clone()
        } == before;
        if let Some(pool) = &self.pool {
            pool.throttle.set_rate(rate);
        }
        if !same_pool {
            self.retire_pool();
        }
        if !self.scanning {
            self.scan(ctx);
        }
    }

    /// Interrupts the running cleanings. The next scan starts a new pool.
    fn retire_pool(&mut self) {
        if let Some(pool) = self.pool.take() {
            pool.throttle.stop();
            milena_net::spawn(async move { pool.threads.end().await });
        }
    }

    /// Whether the cleaner is shutting down. Completes the shutdown if no scan or cleaning is
    /// running.
    fn ended(&mut self, ctx: &mut Context<Self>) -> bool {
        let Some(ending) = &mut self.ending else {
            return false;
        };
        if self.scanning || self.schedule.busy() > 0 {
            return true;
        }
        let pool = self.pool.take();
        let waiting = std::mem::take(ending);
        milena_net::spawn(async move {
            if let Some(pool) = pool {
                pool.threads.end().await;
            }
            for reply in waiting {
                // The caller may have stopped waiting.
                let _ = reply.send(());
            }
        });
        ctx.stop();
        true
    }
}

fn permit(candidate: &Candidate, clock: Clock) -> Result<Permit, Wait> {
    let cause = Cause::Compaction {
        is_internal: is_internal(&candidate.name.topic),
        has_unchecked_gaps: candidate.log.gauges.gaps().is_pending(),
    };
    candidate.dir.device.hold().permit(cause, clock)
}

/// The minimum backoff, which keeps a backoff of zero from scanning in a busy loop.
const BACKOFF_MIN: Duration = Duration::from_millis(10);

impl Actor for CleanerActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        if !self.parts.settings.enabled {
            log::warn!("log.cleaner.enable=false: compacted topics are not compacted and grow");
        }
        self.report_if_disabled();
        self.arm(ctx);
    }
}

impl Drop for CleanerActor {
    /// Stops the threads even after a failed start, when no [`StopCleaning`] arrives.
    fn drop(&mut self) {
        if let Some(pool) = &self.pool {
            pool.throttle.stop();
        }
    }
}

impl Handler<MetadataChanged> for CleanerActor {
    type Result = ();

    fn handle(&mut self, changed: MetadataChanged, ctx: &mut Context<Self>) {
        self.image = Arc::clone(&changed.image);
        if !changed
            .delta
            .configs_changed
            .iter()
            .any(|resource| resource.kind == ResourceKind::Broker)
        {
            return;
        }
        let cause = Cause::Compaction {
            is_internal: false,
            has_unchecked_gaps: false,
        };
        let mut holds = self.parts.dirs.all().iter().map(|dir| dir.device.hold());
        // A new hold interrupts the running compactions.
        if holds.any(|hold| hold.permit(cause, self.parts.clock) == Err(Wait::Hold)) {
            self.retire_pool();
        }
        let settings = (self.parts.source)(&changed.image);
        if settings != self.parts.settings {
            self.apply_settings(settings, ctx);
        }
    }
}

impl Handler<StopCleaning> for CleanerActor {
    type Result = ResponseFuture<()>;

    fn handle(&mut self, _: StopCleaning, ctx: &mut Context<Self>) -> Self::Result {
        let (reply, ended) = oneshot::channel();
        self.ending.get_or_insert_default().push(reply);
        self.disarm(ctx);
        if let Some(pool) = &self.pool {
            pool.throttle.stop();
        }
        self.ended(ctx);
        Box::pin(async move {
            // If the actor is gone, cleaning has stopped too.
            let _ = ended.await;
        })
    }
}
