//! What the tables of one process share, and their access to the source.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::Mutex;

use crate::buffer::Memory;
use crate::error::{Result, TableError};
use crate::lake::Lake;
use crate::progress::Offsets;
use milena_client::{
    Admin, Client, ConfigResource, ConfigResourceType, Consumer, IsolationLevel, OffsetSpec,
};
use milena_registry::client::{Client as Registry, CodecCache, Decoder, Transport};
use milena_wire::model::{ErrorCode, Offset, Timestamp, TopicPartition};

pub(crate) const FETCH_BYTES: usize = 1 << 20;
pub(crate) const POLL_TIME: Duration = Duration::from_millis(500);
/// How long a read of records that exist may return nothing.
pub(crate) const STALL_TIME: Duration = Duration::from_secs(60);

/// Copies topics to tables, and compares them. Its futures can run concurrently on one thread.
pub struct Worker<T> {
    client: Client,
    admin: RefCell<Admin>,
    pub(crate) decoder: Decoder<T>,
    pub(crate) lake: Lake,
    pub(crate) memory: Memory,
    /// Held by the one table whose files are being maintained or searched.
    pub(crate) maintenance: Mutex<()>,
}

/// A topic as it is now.
pub(crate) struct Source {
    /// The ids of its cluster and of itself.
    pub ids: (String, String),
    pub partitions: Vec<TopicPartition>,
}

/// The committed offsets that a table lacks.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Backlog {
    pub offsets: i64,
    /// The most of them in one partition.
    pub partition_offsets_max: i64,
    /// Whether the first of them in some partition is older than the given time.
    pub has_old_records: bool,
}

impl<T: Transport> Worker<T> {
    /// # Errors
    /// Fails if the client is closed.
    pub fn new(
        client: Client,
        registry: Registry<T>,
        lake: Lake,
        memory_bytes: usize,
    ) -> Result<Worker<T>> {
        let mut decoder = Decoder::new(registry, Rc::new(CodecCache::new(memory_bytes / 8)));
        decoder.is_strict = true;
        Ok(Worker {
            admin: RefCell::new(client.admin()?),
            client,
            decoder,
            lake,
            memory: Memory {
                bytes_max: memory_bytes,
                buffered_bytes: Cell::new(0),
                tables: Cell::new(0),
            },
            maintenance: Mutex::new(()),
        })
    }

    /// Returns the memory of the rows that are not in a file yet.
    pub fn buffered_bytes(&self) -> usize {
        self.memory.buffered_bytes.get()
    }

    pub(crate) fn admin(&self) -> Admin {
        self.admin.borrow().clone()
    }

    /// Replaces the admin client. A client never accepts a lower leader epoch than it has seen, so the
    /// old one cannot reach a source that has returned from a backup.
    pub(crate) fn renew_admin(&self) -> Result<Admin> {
        self.admin.replace(self.client.admin()?);
        Ok(self.admin())
    }

    /// `reset` is `auto.offset.reset`, and `fetch_bytes` the limit for each partition.
    pub(crate) fn consumer(&self, reset: &str, fetch_bytes: usize) -> Result<Consumer> {
        Ok(self.client.consumer(&[
            ("allow.auto.create.topics", "false"),
            ("auto.offset.reset", reset),
            ("enable.auto.commit", "false"),
            ("fetch.max.bytes", &self.memory.fetch_bytes().to_string()),
            ("isolation.level", "read_committed"),
            ("max.partition.fetch.bytes", &fetch_bytes.to_string()),
            ("max.poll.records", "1000"),
        ])?)
    }

    pub(crate) async fn describe(&self, topic: &str) -> Result<Source> {
        let admin = self.admin();
        let cluster = admin.describe_cluster(false).await?;
        let described = admin
            .describe_topics(vec![topic.to_owned()])
            .await?
            .remove(topic);
        match described {
            Some(Ok(described)) => Ok(Source {
                ids: (cluster.cluster_id, described.id.to_string()),
                partitions: described
                    .partitions
                    .iter()
                    .map(|info| TopicPartition::new(topic, info.partition))
                    .collect(),
            }),
            Some(Err(error)) if error.code() != Some(ErrorCode::UnknownTopicOrPartition) => {
                Err(error.into())
            }
            // It may be new, or be restored.
            _ => Err(TableError::Unavailable(
                "the topic does not exist".to_owned(),
            )),
        }
    }

    /// Returns `None` if the worker may not read the topic's configuration.
    pub(crate) async fn is_compacted(&self, topic: &str) -> Result<Option<bool>> {
        let resource = ConfigResource::new(ConfigResourceType::Topic, topic);
        let described = self.admin().describe_configs(vec![resource]).await?;
        let entries = match described.into_values().next().transpose() {
            Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => {
                return Ok(None);
            }
            entries => entries?.unwrap_or_default(),
        };
        let policy = entries
            .into_iter()
            .find(|entry| entry.name == "cleanup.policy");
        let policy = policy.and_then(|entry| entry.value);
        Ok(Some(
            policy.is_some_and(|policy| policy.contains("compact")),
        ))
    }

    /// Measures what follows `offsets` in a topic.
    ///
    /// # Errors
    /// Fails unless every partition responds.
    pub async fn backlog(
        &self,
        topic: &str,
        offsets: &Offsets,
        horizon: Option<Timestamp>,
    ) -> Result<Backlog> {
        let list = async |spec| {
            let partitions = offsets
                .keys()
                .map(|index| (TopicPartition::new(topic, *index), spec));
            let listed = self
                .admin()
                .list_offsets(partitions.collect(), IsolationLevel::ReadCommitted)
                .await?;
            if listed.values().any(std::result::Result::is_err) {
                self.renew_admin()?;
            }
            let found = listed
                .into_iter()
                .map(|(name, listed)| Ok((name.partition, listed?.offset)));
            found.collect::<Result<BTreeMap<i32, Option<Offset>>>>()
        };
        let mut backlog = Backlog::default();
        let mut behind = Vec::new();
        for (index, end) in list(OffsetSpec::Latest).await? {
            let lag = end.map_or(0, |end| end.0 - offsets[&index]).max(0);
            backlog.offsets += lag;
            backlog.partition_offsets_max = backlog.partition_offsets_max.max(lag);
            behind.extend((lag > 0).then_some(index));
        }
        if let Some(horizon) = horizon.filter(|_| !behind.is_empty()) {
            let first_recent = list(OffsetSpec::ForTimestamp(horizon)).await?;
            let is_old = |index: &i32| {
                first_recent
                    .get(index)
                    .copied()
                    .flatten()
                    .is_none_or(|recent| recent.0 > offsets[index])
            };
            backlog.has_old_records = behind.iter().any(is_old);
        }
        Ok(backlog)
    }
}

pub(crate) fn stalled() -> TableError {
    TableError::Unavailable(
        "the source has stopped returning the records of a partition".to_owned(),
    )
}
