//! The per-arbiter state of the data handlers: the partition router, cached topic settings, fetch
//! sessions and reusable buffers.
//!
//! Used by Produce, Fetch and the offset requests. Invariant: arbiters share only the router's
//! messages and the published metadata image.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;

use super::affinity::ThreadLoads;
use super::cold_read_limits::ColdReadLimits;
use super::fetch_session::FetchSessions;
use super::growth_memory::GrowthMemory;
use super::known_bounds::KnownBounds;
use crate::data::produce::pipeline::RejectedBatches;
use crate::description_turns::DescriptionTurns;
use crate::transactions::write_txn_markers::MarkerTimeouts;
use milena_actors::partition::host::PartitionRouter;
use milena_actors::partition::settings::SettingsSource;
use milena_actors::runtime::alarm::Alarm;
use milena_actors::runtime::clock::Clock;
use milena_actors::runtime::compute_threads::ComputeThreads;
use milena_actors::runtime::majority_time::MajorityTime;
use milena_metadata::{CompressionType, Image, PartitionImage, TopicImage, TopicSettings};
use milena_net::WaitingBytes;
use milena_storage::ProducerMemory;
use milena_telemetry::warnings::RateLimitedWarnings;
use milena_wire::model::{BrokerId, ErrorCode, Timestamp, TopicId};
use milena_wire::protocol::{CurrentLeader, TopicKey};
use milena_wire::record::{Codec, ProduceRules, Scratch, TimestampType, TopicCompression};

/// The limits of the data handlers, set by the broker at startup.
#[derive(Debug, Clone, Copy)]
pub struct DataLimits {
    /// The maximum decompressed size of one batch.
    pub decompressed_bytes_max: usize,
    /// The most memory that one operation may buffer, such as a codec's window or a response
    /// with descriptions.
    pub buffer_bytes_max: usize,
    /// The maximum number of array elements in a client's request.
    pub request_elements_max: usize,
    /// The minimum size of a file range that is sent with sendfile(2).
    pub sendfile_bytes_min: usize,
    /// `fetch.max.bytes`: the maximum size of a Fetch response, regardless of the request.
    pub fetch_bytes_max: usize,
    /// The timeout of a query to a partition.
    pub query_timeout: Duration,
}

/// The most record bytes that one response copies into memory.
const COPIED_BYTES_MAX: usize = 1 << 20;

/// Decides which record ranges of a response are copied into it. The others stay in their files,
/// so that a client that does not read holds little memory.
#[derive(Debug, Clone)]
pub(crate) struct CopyBudget {
    sendfile_bytes_min: usize,
    left: usize,
}

impl CopyBudget {
    /// Copies every range.
    pub(crate) const UNLIMITED: CopyBudget = CopyBudget {
        sendfile_bytes_min: usize::MAX,
        left: usize::MAX,
    };

    /// Returns whether a range is copied, and counts it if so.
    pub(crate) fn take(&mut self, bytes: usize) -> bool {
        let is_copied = bytes < self.sendfile_bytes_min && bytes <= self.left;
        if is_copied {
            self.left -= bytes;
        }
        is_copied
    }
}

/// The arbiter's block of unassigned producer ids, shared by its connections.
#[derive(Debug, Default)]
pub struct ProducerIds(RefCell<Range<i64>>);

impl ProducerIds {
    /// Takes the next id, unless the block is exhausted.
    pub(super) fn take(&self) -> Option<i64> {
        self.0.borrow_mut().next()
    }

    /// Replaces the block.
    pub(super) fn refill(&self, block: Range<i64>) {
        *self.0.borrow_mut() = block;
    }
}

/// The state that the data handlers of one arbiter share.
pub struct DataPath {
    /// Routes messages to partitions.
    pub router: PartitionRouter,
    pub clock: Clock,
    pub majority_time: MajorityTime,
    /// The timer for delayed fetches and throttled connections.
    pub alarm: Alarm,
    pub limits: DataLimits,
    settings: SettingsSource,
    rules: RefCell<HashMap<TopicId, Rc<TopicSettings>>>,
    rules_version: Cell<u64>,
    /// Fetch sessions of this arbiter's connections.
    pub sessions: RefCell<FetchSessions>,
    pub(crate) bounds: RefCell<KnownBounds>,
    pub(crate) marker_timeouts: MarkerTimeouts,
    pub producer_ids: ProducerIds,
    random: Box<dyn Fn() -> u32>,
    /// Warnings about FindCoordinator requests for an unsupported coordinator type.
    pub coordinator_warnings: RateLimitedWarnings,
    /// The buffer in which batches are decompressed for validation.
    pub codec_scratch: RefCell<Scratch>,
    /// The buffer in which responses are encoded. Its memory is reused once the response has been
    /// written to the socket.
    pub scratch: RefCell<BytesMut>,
    /// The memory that all connections hold in unread responses.
    pub waiting: WaitingBytes,
    pub descriptions: DescriptionTurns,
    pub growth: GrowthMemory,
    pub cold_reads: ColdReadLimits,
    /// The memory of the producer state of all partitions.
    pub producers: Arc<ProducerMemory>,
    pub(crate) rejected_batches: RejectedBatches,
    /// The index of this arbiter among the data threads.
    pub thread: usize,
    pub loads: ThreadLoads,
    pub compute: ComputeThreads,
}

impl DataPath {
    pub fn new(
        router: PartitionRouter,
        clock: Clock,
        limits: DataLimits,
        settings: SettingsSource,
        sessions: FetchSessions,
        random: Box<dyn Fn() -> u32>,
    ) -> DataPath {
        DataPath {
            sessions: RefCell::new(sessions),
            bounds: RefCell::default(),
            marker_timeouts: MarkerTimeouts::default(),
            rejected_batches: RejectedBatches::default(),
            producer_ids: ProducerIds::default(),
            random,
            coordinator_warnings: RateLimitedWarnings::new("milena::api", Duration::from_secs(60)),
            router,
            alarm: Alarm::new(clock),
            clock,
            majority_time: MajorityTime::default(),
            limits,
            settings,
            rules: RefCell::default(),
            rules_version: Cell::new(0),
            codec_scratch: RefCell::new(Scratch::with_window_limit(limits.buffer_bytes_max)),
            waiting: WaitingBytes::new(usize::MAX),
            descriptions: DescriptionTurns::default(),
            growth: GrowthMemory::new(limits.buffer_bytes_max),
            cold_reads: ColdReadLimits::default(),
            producers: Arc::default(),
            thread: 0,
            loads: ThreadLoads::default(),
            compute: ComputeThreads::default(),
            scratch: RefCell::default(),
        }
    }

    /// Returns how much the next response may copy. While file descriptors are scarce it copies
    /// all records, so that it keeps no file open. The limit on unread responses bounds that memory.
    pub(crate) fn copy_budget(&self) -> CopyBudget {
        if self.cold_reads.files.are_scarce() {
            return CopyBudget::UNLIMITED;
        }
        let is_scarce = self.waiting.is_scarce();
        CopyBudget {
            sendfile_bytes_min: self.limits.sendfile_bytes_min,
            left: if is_scarce { 0 } else { COPIED_BYTES_MAX },
        }
    }

    /// Returns the most record bytes that a consumer's next response may have. It is small while
    /// all records are copied.
    pub(crate) fn consumed_bytes_max(&self) -> usize {
        if self.cold_reads.files.are_scarce() {
            COPIED_BYTES_MAX
        } else {
            usize::MAX
        }
    }

    /// Returns a random number, for session and token ids.
    pub fn random_u32(&self) -> u32 {
        (self.random)()
    }

    /// Returns the settings of a topic. They are cached per metadata version.
    pub fn settings(&self, image: &Image, topic: &TopicImage) -> Rc<TopicSettings> {
        let mut rules = self.rules.borrow_mut();
        if self.rules_version.replace(image.version) != image.version {
            rules.clear();
        }
        let resolve = || Rc::new((self.settings)(image, &topic.name));
        Rc::clone(rules.entry(topic.id).or_insert_with(resolve))
    }

    /// Returns the validation rules for batches in a Produce request of this version.
    pub fn produce_rules(&self, settings: &TopicSettings, api_version: i16) -> ProduceRules {
        produce_rules(
            settings,
            self.limits.decompressed_bytes_max,
            api_version >= 7,
            self.majority_time.stamp(self.clock),
        )
    }
}

/// Returns the validation rules for a batch appended at `now` to a topic with these settings.
pub fn produce_rules(
    settings: &TopicSettings,
    decompressed_bytes_max: usize,
    zstd_allowed: bool,
    now: Timestamp,
) -> ProduceRules {
    ProduceRules {
        max_message_bytes: usize::try_from(settings.max_message_bytes).unwrap_or(0),
        compression: compression(settings),
        timestamp_type: if settings.log_append_time {
            TimestampType::LogAppendTime
        } else {
            TimestampType::CreateTime
        },
        timestamp_before_max_ms: settings.message_timestamp_before_max_ms,
        timestamp_after_max_ms: settings.message_timestamp_after_max_ms,
        key_required: settings.compacts,
        zstd_allowed,
        decompressed_bytes_max,
        now,
    }
}

fn compression(settings: &TopicSettings) -> TopicCompression {
    let codec = |codec, level| TopicCompression::Codec { codec, level };
    match settings.compression_type {
        CompressionType::Producer => TopicCompression::Producer,
        CompressionType::Uncompressed => TopicCompression::Uncompressed,
        CompressionType::Gzip => codec(Codec::Gzip, settings.compression_gzip_level),
        CompressionType::Snappy => codec(Codec::Snappy, 0),
        CompressionType::Lz4 => codec(Codec::Lz4, settings.compression_lz4_level),
        CompressionType::Zstd => codec(Codec::Zstd, settings.compression_zstd_level),
    }
}

/// Looks up a topic by name or id. The error code depends on which was used.
pub fn find_topic<'a>(image: &'a Image, key: &TopicKey) -> Result<&'a Arc<TopicImage>, ErrorCode> {
    match key {
        TopicKey::Name(name) => image.topic(name).ok_or(ErrorCode::UnknownTopicOrPartition),
        TopicKey::Id(id) => image.topic_by_id(id).ok_or(ErrorCode::UnknownTopicId),
    }
}

/// Returns the partition if `broker` leads it. Otherwise returns the error and the current leader
/// (KIP-951).
pub fn find_led_partition(
    topic: &TopicImage,
    index: i32,
    broker: BrokerId,
) -> Result<&PartitionImage, (ErrorCode, Option<CurrentLeader>)> {
    let partition = topic
        .partition(index)
        .ok_or((ErrorCode::UnknownTopicOrPartition, None))?;
    if partition.leader == broker {
        return Ok(partition);
    }
    if partition.leader == BrokerId::NONE && partition.isr.contains(&broker) {
        // The broker would be leader if its log directory were online (`HostedPartition.Offline`).
        return Err((ErrorCode::KafkaStorageError, None));
    }
    Err((
        ErrorCode::NotLeaderOrFollower,
        Some(current_leader(partition)),
    ))
}

/// Returns the leader hint for a response (KIP-951).
pub fn current_leader(partition: &PartitionImage) -> CurrentLeader {
    CurrentLeader {
        leader_id: partition.leader,
        leader_epoch: partition.leader_epoch,
    }
}
