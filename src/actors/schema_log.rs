//! The leader's side of the schema registry: reads of `_schemas`, and conditional appends to it.
//!
//! Each broker replays the log and plans changes on its registry thread, so no schema is parsed on a
//! data thread. Invariant: a plan is appended only if it was made from the whole log.

mod shard;

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use self::shard::{Call, SchemaShard};
use crate::coordinator::host::{Coordinator, ShardArgs, ShardHost};
use crate::coordinator::router::ShardRouter;
use crate::coordinator::shard_metadata::ShardMetadata;
use crate::groups::context::CoordinatorSettings;
use crate::partition::host::{HostIndex, PartitionRouter};
use crate::runtime::clock::Clock;
use crate::runtime::gather::gather;
use milena_metadata::Image;
use milena_metadata::internal_topics::SCHEMAS;
use milena_wire::model::{BrokerId, LeaderEpoch, Offset, TopicId, Uuid};

/// The leader responds within this time.
pub const TIMEOUT: Duration = Duration::from_secs(3);
/// The size limit of an encoded [`Request`].
pub const REQUEST_BYTES_MAX: usize = 4 << 20;

/// An offset in the log of one leader. Another leader's log may have other records below it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub topic: TopicId,
    pub epoch: LeaderEpoch,
    pub offset: Offset,
}

/// The key and the value of a record. `None` is a tombstone.
pub type Record = (String, Option<String>);

/// It travels as JSON, in which no length can claim more memory than the request has.
#[derive(Debug, Serialize, Deserialize)]
pub enum Request {
    /// Reads the committed records from a position.
    Read(Position),
    /// Appends the records atomically if the log ends at `end`.
    Append {
        writer: BrokerId,
        end: Position,
        records: Vec<Record>,
    },
}

/// It travels between releases in `wire::codec`, so variants may only be added at the end.
#[derive(Debug, Serialize, Deserialize)]
pub enum Response {
    Records(Chunk),
    Committed,
    /// Nothing was appended, because another writer came first.
    Conflict,
    /// Nothing was appended, because the batch would exceed `max.message.bytes`.
    TooLarge,
    /// Nothing was done, for this reason.
    Unavailable(String),
    /// The records of an append may or may not be committed.
    Unknown,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Chunk {
    pub batches: Vec<u8>,
    /// The offset of the next read.
    pub next: Offset,
    pub high_watermark: Offset,
    /// Whether the high watermark covers all that earlier leaders may have acknowledged.
    pub is_complete: bool,
}

/// Reaches this broker's shard from any thread.
#[derive(Clone, Default)]
pub struct SchemaLog(ShardRouter<SchemaShard>);

impl SchemaLog {
    pub async fn call(&self, request: Request) -> Response {
        if self.0.shards().is_empty() {
            let reason = "it is not the leader yet, or lacks milena.registry.enable=true";
            return Response::Unavailable(reason.to_owned());
        }
        let (mut slots, replies) = gather(1);
        if let Some(slot) = slots.pop() {
            self.0.send(0, Call { request, slot });
        }
        let replies = tokio::time::timeout(TIMEOUT, replies.all()).await;
        replies
            .ok()
            .and_then(|mut all| all.pop()?)
            .unwrap_or(Response::Unknown)
    }

    /// Creates the actor that runs the shard on one arbiter while this broker leads.
    pub fn host(
        self,
        index: HostIndex,
        clock: Clock,
        partitions: PartitionRouter,
        settings: CoordinatorSettings,
    ) -> ShardHost<ShardContext> {
        let metadata = ShardMetadata::new(SCHEMAS, Arc::clone(&settings.topics));
        ShardHost::of(
            ShardContext {
                settings,
                clock,
                partitions,
                metadata,
            },
            index,
            self.0,
        )
    }
}

/// The services of the shard.
pub struct ShardContext {
    settings: CoordinatorSettings,
    clock: Clock,
    partitions: PartitionRouter,
    metadata: ShardMetadata,
}

impl Coordinator for ShardContext {
    type Shard = SchemaShard;

    const TOPIC: &str = SCHEMAS;

    fn broker(&self) -> (BrokerId, Uuid) {
        (self.settings.broker, self.settings.incarnation)
    }

    fn partitions(&self) -> &PartitionRouter {
        &self.partitions
    }

    fn new_shard(self: Rc<Self>, args: ShardArgs) -> SchemaShard {
        SchemaShard::new(args, self)
    }

    fn set_image(&self, image: Arc<Image>) {
        self.metadata.set_image(image);
    }
}
