//! A simulated log directory, driven through clean shutdowns, crashes and restarts.
//!
//! It follows the broker's protocol: the same store of checkpoints, a new leader epoch after
//! every unclean startup, and the same shutdown order. After a restart, each log must be in a state
//! that its model allowed beforehand.

use std::path::Path;
use std::sync::Arc;

use super::checkpoints;
use super::checks::{self, ensure, without_faults};
use super::journal::TestJournal;
use super::model::Fault;
use super::outcome::reconcile;
use super::partition::{BatchSpec, TestLog, name};
use super::script::{CrashKind, Flaw, LogSettings, Step};
use crate::closed_logs::{ClosedLogs, read_closed_logs, write_closed_logs};
use crate::disk::seeded::SeededDisk;
use crate::disk::{Disk, OpenMode};
use crate::log_dir::{
    CleanShutdown, current_directory_name, retire_partition, take_clean_shutdown,
    write_clean_shutdown,
};
use crate::replica_state::{ReplicaOffsets, ReplicaStore, StoredReplicas};
use crate::{ClosedLog, Log, LogConfig, RecoveryInput, StorageError};
use milena_random::SplitMix64;
use milena_wire::model::{LeaderEpoch, Offset, Timestamp, Uuid};

/// A bug injected on purpose, to test that the checks detect it.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum InjectedBug {
    Nothing,
    /// The disk skips file flushes.
    FileFlushes,
    /// The disk skips directory flushes.
    DirectoryFlushes,
    /// An unclean startup does not bump the leader epoch.
    NoNewEpoch,
    /// A flush is acknowledged when it starts.
    EarlyFlushAck,
    /// A log is created although the checkpoints of its predecessor may have no topic id.
    StaleCheckpoints,
}

/// The disk, logs and checkpoints of one run.
#[derive(Debug)]
pub(super) struct World {
    disk: SeededDisk,
    /// Drives checks and restarts. The operations themselves come from the script.
    random: SplitMix64,
    now: i64,
    config: Arc<LogConfig>,
    pub(super) partitions: Vec<TestLog>,
    journal: TestJournal,
    store: ReplicaStore,
    end: CrashKind,
    unclean: bool,
    bug: InjectedBug,
}

pub(super) const DIRECTORY: &str = "/data";
/// The maximum number of startup attempts when further crashes interrupt them.
const STARTS_MAX: usize = 20;

impl World {
    pub(super) fn new(seed: u64, settings: &LogSettings, bug: InjectedBug) -> Result<World, Fault> {
        let disk = SeededDisk::new(seed);
        disk.lie(
            bug == InjectedBug::FileFlushes,
            bug == InjectedBug::DirectoryFlushes,
        );
        let partitions = (0..settings.logs).map(|at| {
            let name = name(at);
            let path = Path::new(DIRECTORY).join(current_directory_name(&name));
            TestLog::new(name, path)
        });
        let mut world = World {
            store: new_store(&disk, StoredReplicas::default()),
            disk,
            random: SplitMix64::new(!seed),
            now: 1_000_000,
            config: Arc::new(config(settings)),
            partitions: partitions.collect(),
            journal: TestJournal::new(settings.journal_bytes),
            end: CrashKind::Kill,
            unclean: false,
            bug,
        };
        world
            .disk
            .create_dir_all(Path::new(DIRECTORY))
            .and_then(|()| world.disk.sync_dir(Path::new("/")))
            .and_then(|()| world.journal.format(&world.disk))
            .map_err(|error| error.to_string())?;
        world.start()?;
        Ok(world)
    }

    /// Runs one step and checks the invariants.
    pub(super) fn step(&mut self, step: &Step) -> Result<(), Fault> {
        self.now += 10;
        self.act(step)?;
        if self.disk.has_ended() {
            return self.crash(self.end);
        }
        for partition in &self.partitions {
            checks::offsets_match(partition)?;
        }
        if self.random.percent(15) {
            let random = &mut self.random;
            if let Some(partition) = self.partitions.get(random.index(self.partitions.len())) {
                without_faults(&self.disk, || {
                    checks::content(partition, random)?;
                    checks::lookups(partition, random)
                })?;
            }
        }
        Ok(())
    }

    /// Ends a run: clears all faults, then checks every log after a shutdown and after each kind of
    /// crash.
    pub(super) fn finish(&mut self) -> Result<(), Fault> {
        self.disk.repair();
        self.step(&Step::CleanStop { together: false })?;
        for end in [CrashKind::PowerLoss, CrashKind::Kill] {
            self.check_all()?;
            self.step(&Step::Crash(end))?;
        }
        self.check_all()
    }

    fn check_all(&mut self) -> Result<(), Fault> {
        for at in 0..self.partitions.len() {
            self.replay(at)?;
            let partition = &self.partitions[at];
            checks::content(partition, &mut self.random)?;
            checks::lookups(partition, &mut self.random)?;
        }
        Ok(())
    }

    fn act(&mut self, step: &Step) -> Result<(), Fault> {
        match *step {
            Step::Append { log, .. }
            | Step::Run { log, .. }
            | Step::EndTransaction { log, .. }
            | Step::Follow { log, .. } => self.write(log % self.partitions.len(), step),
            Step::Checkpoint => {
                self.write_checkpoints();
                Ok(())
            }
            Step::CheckpointStart { log } => {
                let at = log % self.partitions.len();
                checkpoints::write_start(&mut self.store, &mut self.partitions, at, &self.disk);
                Ok(())
            }
            Step::Recreate { log } => self.recreate(log % self.partitions.len()),
            Step::Wait { ms } => {
                self.now += ms;
                Ok(())
            }
            Step::CleanStop { together } => self.stop(together),
            Step::Crash(end) => self.crash(end),
            Step::CrashAfter { calls, end } => {
                self.end = end;
                self.disk.end_after(calls);
                Ok(())
            }
            Step::Fail(fault) => {
                self.disk.fail(fault);
                Ok(())
            }
            Step::LimitSpace { bytes } => {
                self.disk.limit_space(Some(bytes));
                Ok(())
            }
            Step::CopyOnWrite => {
                self.disk.copy_on_write();
                Ok(())
            }
            Step::Repair => {
                self.disk.repair();
                Ok(())
            }
            _ => self.maintain(step),
        }
    }

    fn write(&mut self, log: usize, step: &Step) -> Result<(), Fault> {
        let now = self.now;
        let disk = &self.disk;
        let partition = &mut self.partitions[log];
        let plain = BatchSpec {
            producer: 0,
            records: 1,
            bytes: 0,
            codec: usize::MAX,
            flaw: Flaw::Valid,
        };
        match *step {
            Step::Append {
                producer,
                records,
                bytes,
                codec,
                flaw,
                ..
            } => {
                let spec = BatchSpec {
                    producer,
                    records,
                    bytes,
                    codec,
                    flaw,
                };
                partition.append(&spec, now, disk)
            }
            Step::Run {
                producer,
                batches,
                bytes,
                ..
            } => {
                let spec = BatchSpec {
                    producer,
                    bytes,
                    ..plain
                };
                partition.run(&spec, batches, now, disk)
            }
            Step::EndTransaction {
                producer,
                commit,
                bumps,
                ..
            } => partition.end_transaction((producer, commit, bumps), now, disk),
            Step::Follow { batches, bytes, .. } => {
                let spec = BatchSpec { bytes, ..plain };
                partition.follow(&spec, batches, now, disk)
            }
            _ => Ok(()),
        }
    }

    fn maintain(&mut self, step: &Step) -> Result<(), Fault> {
        let now = self.now;
        let disk = &self.disk;
        let count = self.partitions.len();
        let index = |log: usize| log % count;
        match *step {
            Step::Roll { log } => self.partitions[index(log)].roll(now),
            Step::BeginFlush { log } => {
                let partition = &mut self.partitions[index(log)];
                partition.begin_flush(&self.journal);
                if self.bug == InjectedBug::EarlyFlushAck && partition.flushing.is_some() {
                    partition.model.flushed = partition.model.end;
                }
            }
            Step::EndFlush { log } => {
                self.partitions[index(log)].end_flush(disk, &mut self.journal)?
            }
            Step::WriteBack => self.journal.write_back(),
            Step::CloseIdle { log } => {
                if let Some(log) = &mut self.partitions[index(log)].log {
                    // The checks after each step catch any wrong effect.
                    let _ = log.close_idle();
                }
            }
            Step::Truncate { log, share } => {
                let partition = &mut self.partitions[index(log)];
                let offset = partition.model.end
                    - partition.model.at_share(share, partition.model.end)
                    + partition.model.start;
                partition.truncate(offset, now, disk)?;
                partition.adopt_recovery_point(&self.journal);
                self.checkpoint_cut(log);
            }
            Step::TruncateFully { log, ahead } => {
                let partition = &mut self.partitions[index(log)];
                let offset = (partition.model.end + ahead).max(partition.model.start);
                partition.truncate_fully(offset, disk);
                self.checkpoint_cut(log);
            }
            Step::DeleteRecords { log, share } => {
                let partition = &mut self.partitions[index(log)];
                let before = partition
                    .model
                    .at_share(share, partition.model.high_watermark);
                partition.delete_records(before)?;
            }
            Step::HighWatermark { log, share } => {
                let partition = &mut self.partitions[index(log)];
                partition
                    .raise_high_watermark(partition.model.at_share(share, partition.model.end));
            }
            Step::ApplyRetention { log } => {
                let partition = &mut self.partitions[index(log)];
                partition.apply_retention(now, disk)?;
                partition.adopt_recovery_point(&self.journal);
            }
            Step::Unlink { log } => self.partitions[index(log)].unlink(disk),
            Step::NextEpoch { log } => self.partitions[index(log)].next_epoch(),
            Step::ReadAt { log, share, bytes } => self.read(index(log), share, bytes)?,
            Step::Hold { log, share, bytes } => self.hold(index(log), share, bytes)?,
            Step::Replay { log } => self.replay(index(log))?,
            _ => {}
        }
        Ok(())
    }

    /// Writes the checkpoints after a truncation, before any further append. A stale recovery point
    /// would cover new, unflushed bytes.
    fn checkpoint_cut(&mut self, log: usize) {
        if !self.write_checkpoints() {
            let count = self.partitions.len();
            self.partitions[log % count].log = None;
        }
    }

    fn read(&mut self, at: usize, share: i64, bytes: usize) -> Result<(), Fault> {
        let partition = &self.partitions[at];
        let from = partition.model.at_share(share, partition.model.end);
        without_faults(&self.disk, || checks::read(partition, from, bytes))?;
        for (plan, want) in self.partitions[at].held.drain(..) {
            let mut bytes = bytes::BytesMut::new();
            let read = without_faults(&self.disk, || plan.read(&mut bytes));
            let fine = read.is_ok() && bytes == want;
            ensure!(fine, "a delayed read returned different bytes: {read:?}");
        }
        Ok(())
    }

    fn hold(&mut self, at: usize, share: i64, bytes: usize) -> Result<(), Fault> {
        let partition = &mut self.partitions[at];
        let Some(log) = &partition.log else {
            return Ok(());
        };
        let from = partition.model.at_share(share, partition.model.end);
        let reader = log.reader();
        let mut want = bytes::BytesMut::new();
        let plan = without_faults(&self.disk, || {
            let plan = reader
                .plan(Offset(from), bytes, Offset(i64::MAX), true)
                .map_err(|error| error.to_string())?;
            plan.read(&mut want).map_err(|error| error.to_string())?;
            Ok::<_, Fault>(plan)
        })?;
        partition.held.push((plan, want.to_vec()));
        Ok(())
    }

    fn replay(&mut self, at: usize) -> Result<(), Fault> {
        let partition = &self.partitions[at];
        let online = partition.log.as_ref().is_some_and(|log| !log.is_poisoned());
        if !online {
            return Ok(());
        }
        checks::replay(
            partition,
            &self.disk,
            &self.config,
            self.now,
            &mut self.random,
        )
    }

    /// Writes the checkpoints and returns whether that succeeded.
    fn write_checkpoints(&mut self) -> bool {
        checkpoints::write_all(&mut self.store, &mut self.partitions, false, &self.disk).is_ok()
    }

    fn recreate(&mut self, at: usize) -> Result<(), Fault> {
        self.partitions[at].recreate();
        let opened = self.open(at, false, ReplicaOffsets::ZERO, None);
        self.adopt(at, opened, false)
    }

    /// Shuts down in the broker's order and restarts.
    fn stop(&mut self, together: bool) -> Result<(), Fault> {
        if let Err(error) = self.shut_down(together) {
            log::debug!("the shutdown was unclean: {error}");
        }
        if self.disk.has_ended() {
            return Ok(());
        }
        // A flush in flight may complete after the shutdown.
        for partition in &self.partitions {
            if let Some(flushing) = partition
                .flushing
                .as_ref()
                .filter(|_| self.random.percent(30))
            {
                let _ = flushing.job.run();
            }
        }
        if self.disk.has_ended() {
            return Ok(());
        }
        self.crash(CrashKind::Kill)
    }

    fn shut_down(&mut self, together: bool) -> Result<(), StorageError> {
        let directory = Path::new(DIRECTORY);
        let mut closed = ClosedLogs::new();
        let mut failed = None;
        for partition in &mut self.partitions {
            match partition.close(together, &self.disk) {
                Ok(Some(log)) => {
                    closed.insert(partition.name.clone(), log);
                }
                Ok(None) => {}
                Err(error) => failed = Some(error),
            }
        }
        if together {
            let lock = self.disk.open(&directory.join(".lock"), OpenMode::Create)?;
            self.disk.sync_all(lock.as_ref())?;
            // No later flush restores what a failed one has lost.
            let is_intact = |log: &Log| !log.is_poisoned();
            let online = self
                .partitions
                .iter_mut()
                .filter(|partition| partition.log.as_ref().is_some_and(is_intact));
            for partition in online.filter(|partition| partition.model.visible().next().is_some()) {
                partition.model.flushed = partition.model.end;
            }
        }
        self.journal.close()?;
        self.store.rewrite_checkpoints();
        let are_flushed = together && failed.is_none();
        checkpoints::write_all(
            &mut self.store,
            &mut self.partitions,
            are_flushed,
            &self.disk,
        )?;
        let digest = write_closed_logs(&self.disk, directory, closed)?;
        match failed {
            Some(error) => Err(error),
            None if self.unclean => Ok(()),
            None => write_clean_shutdown(&self.disk, directory, 1, Some(digest)),
        }
    }

    fn crash(&mut self, end: CrashKind) -> Result<(), Fault> {
        self.kill_broker(end);
        self.begin()
    }

    /// Crashes the broker. After a failed flush the page cache permanently differs from the device,
    /// so the machine is rebooted instead.
    fn kill_broker(&mut self, end: CrashKind) {
        let end = if self.disk.failed_to_flush() {
            CrashKind::PowerLoss
        } else {
            end
        };
        match end {
            CrashKind::PowerLoss => self.disk.lose_power(),
            CrashKind::Kill => self.disk.end_process(),
        }
        for partition in &mut self.partitions {
            partition.log = None;
            if end == CrashKind::PowerLoss {
                partition.ended = CrashKind::PowerLoss;
            }
        }
    }

    /// Restarts the broker, repeating if a crash interrupts the startup.
    fn begin(&mut self) -> Result<(), Fault> {
        for partition in &mut self.partitions {
            partition.log = None;
            partition.flushing = None;
            partition.deleted.clear();
            partition.held.clear();
        }
        for _ in 0..STARTS_MAX {
            if self.random.percent(25) {
                self.disk.end_after(self.random.below(40));
            }
            self.start()?;
            if !self.disk.has_ended() {
                // Cancel a scheduled crash that the startup did not reach.
                self.disk.end_after(u64::MAX);
                return self.reconcile();
            }
            let end = if self.random.percent(50) {
                CrashKind::PowerLoss
            } else {
                CrashKind::Kill
            };
            self.kill_broker(end);
        }
        Err("it never starts".to_owned())
    }

    /// Opens the directory and all logs. A log that fails to open stays offline.
    fn start(&mut self) -> Result<(), Fault> {
        self.replay_journal()?;
        let taken = self.take().or_else(|error| {
            if self.disk.has_ended() {
                return Ok(None);
            }
            // A broker that cannot read its directory does not start, so simulate a repair.
            self.disk.repair();
            match self.take() {
                Ok(taken) => Ok(taken.map(|(_, replicas)| (None, replicas))),
                Err(_) if self.disk.has_ended() => Ok(None),
                Err(again) => Err(format!("it does not start: {error}, {again}")),
            }
        })?;
        let Some((clean, replicas)) = taken else {
            return Ok(());
        };
        self.unclean = false;
        let digest = clean.and_then(|clean| clean.closed_logs);
        let mut closed = digest.map_or_else(ClosedLogs::new, |digest| {
            read_closed_logs(&self.disk, Path::new(DIRECTORY), digest)
        });
        self.store = new_store(&self.disk, replicas.clone());
        for at in 0..self.partitions.len() {
            let partition = &self.partitions[at];
            let closed = closed.remove(&partition.name);
            let stored = replicas.find(&partition.name, partition.topic_id).offsets();
            let opened = self.open(at, clean.is_some(), stored, closed);
            if self.disk.has_ended() {
                return Ok(());
            }
            if let Ok((_, true)) = opened {
                checkpoints::check_read(&self.partitions[at], stored)?;
            }
            self.adopt(at, opened, clean.is_some())?;
        }
        self.journal.create(&self.disk);
        Ok(())
    }

    /// Puts a log online, or leaves it offline until the next startup.
    fn adopt(
        &mut self,
        at: usize,
        opened: Result<(Log, bool), StorageError>,
        was_clean: bool,
    ) -> Result<(), Fault> {
        let partition = &mut self.partitions[at];
        match opened {
            Ok((mut log, _)) => {
                if !was_clean && self.bug != InjectedBug::NoNewEpoch {
                    partition.epoch += 1;
                }
                log.assign_epoch(LeaderEpoch(partition.epoch));
                partition.log = Some(log);
            }
            Err(error @ StorageError::Corrupt { .. }) => {
                return Err(format!("{} does not open: {error}", partition.name));
            }
            Err(_) => {
                self.unclean = true;
                // The log stays offline in this run, but its leader epoch still advances.
                partition.epoch += 1;
            }
        }
        Ok(())
    }

    /// Replays the journal. If that fails, the disk is repaired and the broker starts again.
    fn replay_journal(&mut self) -> Result<(), Fault> {
        let replay = |world: &mut World| world.journal.recover(&world.disk).err();
        if replay(self).is_some() && !self.disk.has_ended() {
            self.kill_broker(CrashKind::Kill);
            self.disk.repair();
            if let Some(error) = replay(self).filter(|_| !self.disk.has_ended()) {
                return Err(format!("the journal is not replayed: {error}"));
            }
        }
        Ok(())
    }

    fn take(&self) -> Result<Option<(Option<CleanShutdown>, StoredReplicas)>, StorageError> {
        let directory = Path::new(DIRECTORY);
        let clean = take_clean_shutdown(&self.disk, directory)?;
        let replicas = StoredReplicas::read(&self.disk, directory, clean.is_some())?;
        Ok(Some((clean, replicas)))
    }

    /// Opens a log in the order of the broker's loader, and returns whether it had a directory.
    fn open(
        &mut self,
        at: usize,
        clean_shutdown: bool,
        stored: ReplicaOffsets,
        closed: Option<ClosedLog>,
    ) -> Result<(Log, bool), StorageError> {
        self.delete_predecessor(at)?;
        let partition = &mut self.partitions[at];
        let disk: Arc<dyn Disk> = Arc::new(self.disk.clone());
        let now = Timestamp(self.now);
        let path = || partition.path.clone();
        let config = || Arc::clone(&self.config);
        let mut input = RecoveryInput {
            topic_id: Some(partition.topic_id),
            // As in the broker, a recreated topic gets other journal ids.
            random: u64::from(partition.topic_id.0[0]) - 1,
            ..RecoveryInput::unknown()
        };
        if !disk.exists(&partition.path)? {
            partition.model.floor = 0;
            if self.store.remove(&partition.name) && self.bug != InjectedBug::StaleCheckpoints {
                self.store
                    .flush_before_creating(&partition.name, partition.topic_id)?;
            }
            return Log::open(disk, path(), config(), &input, now).map(|(log, _)| (log, false));
        }
        input.recovery_point = stored.recovery_point;
        input.log_start_offset = stored.log_start;
        input.clean_shutdown = clean_shutdown;
        if let Some(closed) = closed
            && let Some(log) =
                Log::reopen(Arc::clone(&disk), path(), config(), &input, &closed, now)?
        {
            return Ok((log, true));
        }
        let (log, _) = Log::open(disk, path(), config(), &input, now)?;
        let end = log.log_end_offset();
        if stored.within(end) != stored {
            self.store
                .limit_to(&partition.name, partition.topic_id, end);
            self.store.flush()?;
        }
        Ok((log, true))
    }

    /// Durably renames the directory of an earlier topic, if it may still be in place.
    fn delete_predecessor(&mut self, at: usize) -> Result<(), StorageError> {
        let partition = &mut self.partitions[at];
        if partition.has_predecessor {
            let directory = Path::new(DIRECTORY);
            if self.disk.exists(&partition.path)? {
                let unique = Uuid(u128::from(self.random.next_u64()).to_be_bytes());
                retire_partition(&self.disk, directory, &partition.name, unique)?;
            }
            self.disk.sync_dir(directory)?;
            partition.has_predecessor = self.disk.has_ended();
        }
        Ok(())
    }

    /// Checks each recovered log against its model, then updates the model to match.
    fn reconcile(&mut self) -> Result<(), Fault> {
        for partition in &mut self.partitions {
            let Some(log) = &mut partition.log else {
                continue;
            };
            let reader = log.reader();
            let end = std::mem::replace(&mut partition.ended, CrashKind::Kill);
            let random = &mut self.random;
            let found = without_faults(&self.disk, || checks::read_all(&reader, random))?;
            let offsets = (log.log_start_offset().0, log.log_end_offset().0);
            reconcile(&mut partition.model, found, offsets, end)
                .map_err(|fault| format!("{} after {end:?}: {fault}", partition.name))?;
            log.advance_high_watermark(Offset(partition.model.high_watermark));
            // A transaction index that recovery had no space for is rebuilt once there is some.
            if let Some(left) = self.disk.space_left() {
                self.disk.limit_space(None);
                without_faults(&self.disk, || log.rebuild_indexes())
                    .map_err(|error| format!("{}: {error}", partition.name))?;
                self.disk.limit_space(Some(left));
            }
        }
        for at in 0..self.partitions.len() {
            let partition = &self.partitions[at];
            checks::offsets_match(partition)?;
            let random = &mut self.random;
            without_faults(&self.disk, || checks::lookups(partition, random))?;
            self.replay(at)?;
        }
        Ok(())
    }
}

fn new_store(disk: &SeededDisk, replicas: StoredReplicas) -> ReplicaStore {
    ReplicaStore::new(Arc::new(disk.clone()), DIRECTORY.into(), replicas)
}

fn config(settings: &LogSettings) -> LogConfig {
    LogConfig {
        segment_bytes: settings.segment_bytes,
        segment_ms: settings.segment_ms,
        index_interval_bytes: settings.index_interval_bytes,
        index_bytes_max: settings.index_bytes_max,
        retention_ms: settings.retention_ms,
        retention_bytes: settings.retention_bytes,
        producer_id_expiration_ms: i64::MAX,
        hanging_transaction_ms: i64::MAX,
        ..LogConfig::default()
    }
}
