//! A test fixture that runs a partition host on one log directory, without a broker.

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::BytesMut;

use super::super::*;
use crate::cleaner::settings::CleanerSettings;
use crate::cleaner::{CleanerActor, CleanerParts};
use crate::control_plane::MetadataChanged;
use crate::log::device::{DeviceParts, LogDirLimits};
use crate::log_dir::assignment::LogDirs;
use crate::log_dir::setup::{ConfiguredDirectories, OpenedDirectory, open_directories};
use crate::log_dir::startup::LastRun;
use crate::log_dir::{LogDir, LogDirActor, LogDirIntervals};
use crate::partition::cold_read::LoadError;
use crate::partition::delayed_fetch::FetchWaker;
use crate::partition::messages::{
    Append, AppendReply, DeleteRecords, DeleteRecordsError, Read, ReadReply,
};
use crate::partition::settings::{BrokerRules, SettingsSource};
use crate::partition::txn_verification::Verify;
use crate::runtime::clock::Clock;
use crate::runtime::disk_threads::{DiskThreads, ManualJobs, ThreadSource};
use crate::runtime::gather::{Gathered, gather};
use crate::runtime::unfinished::{Finished, unfinished};
use milena_metadata::{
    ConfigResource, ConfigTables, Delta, MetadataRecord, ResourceKind, TopicSettings,
};
use milena_replication::Acks;
use milena_storage::OpenFiles;
use milena_storage::disk::{Disk, DiskFile};
use milena_storage::log_dir::truncated::TruncatedRetention;
use milena_storage::log_dir::write_clean_shutdown;
use milena_telemetry::metrics::Metrics;
use milena_wire::model::{
    BrokerId, DirectoryId, Offset, ProducerEpoch, ProducerId, Timestamp, TopicId, TopicPartition,
    Uuid,
};
use milena_wire::record::{BatchBuilder, Scratch, ValidBatch, batches, records};

pub(crate) const DIRECTORY: &str = "/logs";
pub(crate) const EPOCH: Timestamp = Timestamp(1_700_000_000_000);
pub(crate) const NODE: BrokerId = BrokerId(1);
/// The limit on files that the logs keep open.
pub(crate) const OPEN_FILES_MAX: usize = 3;
/// Limits that no test reaches.
const LIMITS: LogDirLimits = LogDirLimits {
    unflushed_bytes_max: 1 << 30,
    write_back_bytes: 1 << 20,
    cached_bytes: None,
    free_bytes_min: None,
    journal_bytes: 0,
    truncated: TruncatedRetention {
        ms: 60_000,
        bytes: None,
    },
};
/// The default timeout of a write.
const TIMEOUT: Duration = Duration::from_secs(30);

const OF_BROKER: BrokerRules = BrokerRules {
    producer_id_expiration_ms: 86_400_000,
    transaction_timeout_max_ms: 900_000,
    replica_lag_time_max: Duration::from_secs(30),
};

type Verifications = Rc<RefCell<Vec<Verify>>>;

/// Stands in for the transaction coordinator, and leaves the responses to the test.
struct Verifier(Verifications);

impl Actor for Verifier {
    type Context = Context<Self>;
}

impl Handler<Verify> for Verifier {
    type Result = ();

    fn handle(&mut self, request: Verify, _: &mut Context<Self>) {
        self.0.borrow_mut().push(request);
    }
}

/// One run of a partition host.
pub(crate) struct Fixture {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) dir: Arc<LogDir>,
    pub(crate) clock: Clock,
    pub(crate) host: Addr<PartitionHost>,
    pub(crate) router: PartitionRouter,
    pub(crate) panics: Arc<AtomicUsize>,
    pub(crate) dirs: Arc<LogDirs>,
    pub(crate) metrics: Metrics,
    /// How often topic settings were resolved.
    pub(crate) settings_read: Arc<AtomicUsize>,
    /// Requests to the transaction coordinator that a test has not responded to yet.
    pub(crate) verifications: Verifications,
    image: Arc<Image>,
    jobs: Option<ManualJobs>,
    rounds: Option<Addr<LogDirActor>>,
    _lock: Arc<dyn DiskFile>,
}

pub(crate) fn topic_id(number: u8) -> TopicId {
    Uuid([number; 16])
}

/// Returns the metadata records of a topic with one partition.
pub(crate) fn topic(name: &str, id: u8, configs: &[(&str, &str)]) -> Vec<MetadataRecord> {
    let mut records = vec![
        MetadataRecord::Topic {
            name: name.to_owned(),
            id: topic_id(id),
        },
        MetadataRecord::Partition {
            topic_id: topic_id(id),
            partition: 0,
            replicas: vec![NODE],
            directories: vec![DirectoryId::ZERO],
            isr: vec![NODE],
            leader: NODE,
            leader_epoch: 0,
            partition_epoch: 0,
        },
    ];
    records.extend(configs.iter().map(|(key, value)| MetadataRecord::Config {
        resource: ConfigResource {
            kind: ResourceKind::Topic,
            name: name.to_owned(),
        },
        key: (*key).to_owned(),
        value: Some((*value).to_owned()),
    }));
    records
}

/// A batch of one record, from a producer without an id.
pub(crate) fn batch(value: &str, timestamp: Timestamp) -> ValidBatch {
    let mut builder = BatchBuilder::new();
    builder.append(timestamp, None, Some(value.as_bytes()), &[]);
    ValidBatch::from_builder(builder.build().unwrap(), &mut Scratch::new()).unwrap()
}

/// A batch of one record, from a producer with id 7.
pub(crate) fn numbered(sequence: i32, timestamp: Timestamp) -> ValidBatch {
    let mut builder = BatchBuilder::new().producer(ProducerId(7), ProducerEpoch(0), sequence);
    builder.append(timestamp, None, Some(b"x"), &[]);
    ValidBatch::from_builder(builder.build().unwrap(), &mut Scratch::new()).unwrap()
}

/// Returns a settings source that counts its calls in `read`.
fn settings(read: Arc<AtomicUsize>) -> SettingsSource {
    let tables = ConfigTables {
        topic: Arc::new(milena_settings::keys::topic_table()),
        ..ConfigTables::default()
    };
    Arc::new(move |image, topic| {
        read.fetch_add(1, Ordering::Relaxed);
        TopicSettings::resolve(image, &tables, NODE, topic)
    })
}

/// Opens the fixture's log directory, formatting it if it is new.
fn open_directory(disk: &dyn Disk, random: &dyn Fn() -> [u8; 16]) -> OpenedDirectory {
    let paths = [PathBuf::from(DIRECTORY)];
    let configured = ConfiguredDirectories {
        log_dirs: &paths,
        metadata: &paths[0],
    };
    let cluster = "a-cluster-of-one-node".to_owned();
    let opened = open_directories(disk, configured, NODE, cluster, random);
    opened.unwrap().taken.pop().unwrap()
}

/// Places the partitions that were found in `dir`. They may have copies in `others`.
fn place(dir: &Arc<LogDir>, others: &[Arc<LogDir>], found: &[TopicPartition]) -> LogDirs {
    let all = [&[Arc::clone(dir)], others].concat();
    let dirs = LogDirs::new(all, found.iter().map(|name| (name.clone(), 0)).collect());
    for name in found {
        let mut copies = others.to_vec();
        copies.retain(|it| {
            let path = it.device.path().join(name.to_string());
            it.device.disk().look(&path).unwrap().is_some()
        });
        dirs.set_duplicates(name, &copies);
    }
    dirs
}

impl Fixture {
    /// Starts a host with these topics, whose disk jobs run inline.
    pub(crate) async fn start(disk: Arc<dyn Disk>, records: &[MetadataRecord]) -> Fixture {
        let mut fixture = Fixture::empty(disk, DiskThreads::inline(), None, Vec::new());
        fixture.change(records).await;
        fixture
    }

    /// Starts a host with these topics open, whose disk jobs run only in [`Self::work`].
    pub(crate) async fn by_hand(disk: Arc<dyn Disk>, records: &[MetadataRecord]) -> Fixture {
        Fixture::beside(Vec::new(), disk, records).await
    }

    /// Like [`Self::by_hand`], with more log directories as destinations for moves.
    pub(crate) async fn beside(
        others: Vec<Arc<LogDir>>,
        disk: Arc<dyn Disk>,
        records: &[MetadataRecord],
    ) -> Fixture {
        let (threads, jobs) = DiskThreads::manual();
        let mut fixture = Fixture::empty(disk, threads, Some(jobs), others);
        let applied = fixture.send_change(records);
        fixture.work_all().await;
        applied.wait().await;
        fixture
    }

    fn empty(
        disk: Arc<dyn Disk>,
        threads: DiskThreads,
        jobs: Option<ManualJobs>,
        others: Vec<Arc<LogDir>>,
    ) -> Fixture {
        let count = AtomicU8::new(1);
        let random = Arc::new(move || [count.fetch_add(1, Ordering::Relaxed); 16]);
        let taken = open_directory(disk.as_ref(), &*random);
        let parts = DeviceParts {
            hold: Default::default(),
            id: taken.id,
            path: taken.path,
            disk: Arc::clone(&disk),
            threads,
            limits: LIMITS,
            open_files: Arc::new(OpenFiles::new(OPEN_FILES_MAX)),
            producer_memory: Arc::default(),
            lock: Arc::downgrade(&taken.lock),
            metrics: Default::default(),
        };
        let last_run = LastRun {
            replicas: taken.replicas,
            stopped_cleanly: taken.clean_shutdown.is_some(),
            closed_logs: taken.closed_logs,
        };
        let dir = Arc::new(LogDir::new(parts, last_run));
        let clock = Clock::simulated(EPOCH);
        let dirs = Arc::new(place(&dir, &others, &taken.partitions));
        let panics = Arc::new(AtomicUsize::new(0));
        let seen = Arc::clone(&panics);
        let latest_image: Arc<ArcSwap<Image>> = Arc::default();
        let metrics = Metrics::default();
        let settings_read = Arc::new(AtomicUsize::new(0));
        let verifications = Verifications::default();
        let opener = PartitionOpener {
            broker: NODE,
            clock,
            dirs: Arc::clone(&dirs),
            settings: settings(Arc::clone(&settings_read)),
            latest_image: Arc::clone(&latest_image),
            of_broker: Arc::new(|_| OF_BROKER),
            isr_changes: mpsc::unbounded_channel().0,
            verifier: Some(Verifier(Rc::clone(&verifications)).start().recipient()),
            throttles: Arc::default(),
            tiering: Arc::default(),
            on_panic: Arc::new(move |_| {
                seen.fetch_add(1, Ordering::Relaxed);
            }),
            metrics: metrics.clone(),
            random,
        };
        let host = PartitionHost::new(opener, HostIndex { index: 0, count: 1 }).start();
        Fixture {
            disk,
            dir,
            clock,
            router: PartitionRouter::new(vec![host.clone()], latest_image),
            host,
            panics,
            dirs,
            metrics,
            settings_read,
            verifications,
            image: Arc::default(),
            jobs,
            rounds: None,
            _lock: taken.lock,
        }
    }

    /// Starts the directory's periodic tasks.
    pub(crate) fn start_maintenance(&mut self, every: Duration) {
        let intervals = LogDirIntervals {
            checkpoint: every,
            retention: every,
            first_retention: Duration::from_secs(30),
            close_unused: Some(every),
        };
        let rounds = LogDirActor::new(Arc::clone(&self.dir), intervals, self.clock);
        self.rounds = Some(rounds.start());
    }

    /// Starts a cleaner for this directory, whose jobs run inline.
    pub(crate) fn start_cleaner(&self, settings: CleanerSettings) -> Addr<CleanerActor> {
        let tables = ConfigTables {
            broker: Arc::new(milena_settings::keys::broker_table()),
            ..ConfigTables::default()
        };
        let parts = CleanerParts {
            buffer_bytes_max: usize::MAX,
            map_bytes: Default::default(),
            dirs: Arc::clone(&self.dirs),
            clock: self.clock,
            settings,
            source: Arc::new(move |image| CleanerSettings::resolve(image, &tables, NODE)),
            metrics: self.dir.device.metrics().cleaner.clone(),
            problems: self.dir.device.metrics().problems.clone(),
            random: Arc::new(|| [7; 16]),
            threads: ThreadSource::Inline,
        };
        CleanerActor::new(parts).start()
    }

    /// Applies metadata records, and waits until the host has processed them.
    pub(crate) async fn change(&mut self, records: &[MetadataRecord]) {
        self.send_change(records).wait().await;
    }

    pub(crate) fn send_change(&mut self, records: &[MetadataRecord]) -> Finished {
        let mut image = Image::clone(&self.image);
        records.iter().for_each(|record| image.replay(record));
        image.version += 1;
        let image = Arc::new(image);
        let delta = Arc::new(Delta::between(&self.image, &image));
        self.image = Arc::clone(&image);
        let (unfinished, finished) = unfinished();
        let (changed, _) = MetadataChanged::new(image, delta, unfinished);
        self.host.do_send(changed);
        finished
    }

    /// Yields until the actors are idle.
    pub(crate) async fn settle(&self) {
        for _ in 0..50 {
            tokio::task::yield_now().await;
        }
    }

    /// Runs the queued disk jobs, lets the actors react, and returns the number of jobs.
    pub(crate) async fn work(&self) -> usize {
        self.settle().await;
        let done = self.jobs.as_ref().map_or(0, ManualJobs::work_off);
        self.settle().await;
        done
    }

    pub(crate) async fn work_all(&self) {
        while self.work().await > 0 {}
    }

    /// Starts an append with acks=all.
    pub(crate) fn append(&self, topic: u8, batch: ValidBatch) -> Gathered<AppendReply> {
        self.append_as(topic, batch, Acks::All, TIMEOUT)
    }

    pub(crate) fn append_as(
        &self,
        topic: u8,
        batch: ValidBatch,
        acks: Acks,
        timeout: Duration,
    ) -> Gathered<AppendReply> {
        let (mut slots, gathered) = gather(1);
        let append = Append {
            batch,
            transaction: None,
            acks,
            current_epoch: None,
            may_add_producer: true,
            follows_unconfirmed: false,
            deadline: self.clock.now() + timeout,
            slot: slots.pop().unwrap(),
        };
        self.ask(topic, append);
        gathered
    }

    /// Appends with `acks=all`, and returns the offset or the error text.
    pub(crate) async fn write(&self, topic: u8, value: &str) -> Result<i64, String> {
        outcome(self.append(topic, batch(value, self.clock.wall()))).await
    }

    pub(crate) async fn read(&self, topic: u8, from: i64, waker: Option<FetchWaker>) -> ReadReply {
        let (mut slots, gathered) = gather(1);
        let read = Read {
            offset: Offset(from),
            bytes_max: 1 << 20,
            whole_first_batch: true,
            committed_only: false,
            any_replica: false,
            nearer: Vec::new(),
            replica: None,
            replica_log_start: Offset::NONE,
            watch: None,
            current_epoch: None,
            last_fetched_epoch: None,
            waker,
            slot: slots.pop().unwrap(),
        };
        self.ask(topic, read);
        let mut planned = gathered.all().await.pop().flatten().unwrap()?;
        // The test may run the directory's jobs by hand.
        planned.threads = DiskThreads::inline();
        match planned.load().await {
            Err(LoadError::Log(error)) => Err(error.into()),
            Ok(None) => Box::pin(self.read(topic, from, None)).await,
            loaded => Ok(loaded.unwrap().unwrap()),
        }
    }

    /// Returns the offset and value of every readable record.
    pub(crate) async fn read_all(&self, topic: u8) -> Vec<(i64, String)> {
        let mut found = Vec::new();
        let mut scratch = Scratch::new();
        let mut from = self.log_start(topic).await;
        loop {
            let reply = self.read(topic, from, None).await.unwrap();
            if reply.plan.is_empty() {
                return found;
            }
            let mut bytes = BytesMut::new();
            reply.plan.read(&mut bytes).unwrap();
            for each in batches(&bytes) {
                let (header, each) = each.unwrap();
                let mut reader = records(&header, each, 1 << 20, &mut scratch).unwrap();
                while let Some(record) = reader.next().unwrap() {
                    let offset = header.base_offset.0 + i64::from(record.offset_delta);
                    let value = record.value.unwrap_or_default().to_vec();
                    found.push((offset, String::from_utf8(value).unwrap()));
                }
                from = header.next_offset().0;
            }
        }
    }

    pub(crate) async fn log_start(&self, topic: u8) -> i64 {
        let (mut slots, gathered) = gather(1);
        self.ask(
            topic,
            crate::partition::messages::GetView {
                current_epoch: None,
                any_replica: false,
                slot: slots.pop().unwrap(),
            },
        );
        let view = gathered.all().await.pop().flatten().unwrap().unwrap();
        view.log.log_start_offset().0
    }

    pub(crate) async fn delete_records(
        &self,
        topic: u8,
        before: i64,
    ) -> Option<Result<Offset, DeleteRecordsError>> {
        let (mut slots, gathered) = gather(1);
        let delete = DeleteRecords {
            before: Some(Offset(before)),
            deadline: self.clock.now() + Duration::from_secs(1),
            slot: slots.pop().unwrap(),
        };
        self.ask(topic, delete);
        gathered.all().await.pop().flatten()
    }

    pub(crate) fn ask<M>(&self, topic: u8, request: M)
    where
        M: PartitionRequest,
        PartitionActor: Handler<M>,
        <PartitionActor as Actor>::Context: ToEnvelope<PartitionActor, M>,
    {
        let requests = vec![((topic_id(topic), 0), request)];
        self.host.do_send(ToPartitions(requests));
    }

    pub(crate) fn names(&self, directory: &str) -> Vec<String> {
        let entries = self.disk.list(Path::new(directory)).unwrap();
        entries.into_iter().map(|entry| entry.name).collect()
    }

    /// Shuts down cleanly, as a broker does.
    pub(crate) async fn stop(self) {
        self.host.send(CloseAll).await.unwrap().unwrap();
        self.dir.logs.write_checkpoints(true).unwrap();
        let closed = self.dir.startup.write_closed().unwrap();
        let directory = Path::new(DIRECTORY);
        write_clean_shutdown(self.disk.as_ref(), directory, 1, Some(closed)).unwrap();
    }
}

/// Returns the offset of an append, the error text, or "gone" if the request was dropped.
pub(crate) async fn outcome(reply: Gathered<AppendReply>) -> Result<i64, String> {
    match reply.all().await.pop().flatten() {
        Some(Ok(reply)) => Ok(reply.base_offset.0),
        Some(Err(error)) => Err(error.to_string()),
        None => Err("gone".to_owned()),
    }
}
