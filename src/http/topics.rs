//! Authorizes the use of a topic, and finds it in the broker's metadata.
//!
//! Invariants: a caller learns nothing about a topic before it is authorized. A topic or partition is
//! reported as missing only if the metadata is current.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::{Arc, Weak};

use crate::Api;
use crate::error::{ApiError, Code, Result};
use milena_api::authorization::DenialLogging;
use milena_metadata::{Image, TopicSettings};
use milena_security::acl::AclOperation;
use milena_security::identity::Identity;
use milena_wire::model::{BrokerId, TopicId, shown, validate_topic_name};

/// The bytes of records without a key after which the next partition gets them.
const STICKY_BYTES: usize = 16 << 10;

/// The topics that have been used since the metadata last changed. Resolving their settings is slow.
#[derive(Default)]
pub(crate) struct Topics {
    source: RefCell<Weak<Image>>,
    known: RefCell<HashMap<Arc<str>, Rc<Topic>>>,
}

pub(crate) struct Topic {
    pub name: Arc<str>,
    pub id: TopicId,
    pub settings: TopicSettings,
    /// For each partition, why it accepts no records now.
    obstacles: Vec<Option<&'static str>>,
    /// The partition for records without a key, and the bytes that it has got.
    sticky: Cell<(usize, usize)>,
}

impl Topic {
    pub(crate) fn partitions(&self) -> usize {
        self.obstacles.len()
    }

    /// Chooses the partition for `bytes` of records without a key.
    pub(crate) fn sticky_partition(&self, bytes: usize) -> usize {
        let (mut first, mut sent) = self.sticky.get();
        if sent >= STICKY_BYTES {
            first += 1;
            sent = 0;
        }
        let count = self.partitions();
        let mut candidates = (first..first + count).map(|index| index % count);
        let chosen = candidates
            .find(|index| self.obstacles[*index].is_none())
            .unwrap_or(0);
        self.sticky.set((chosen, sent + bytes));
        chosen
    }

    /// Fails if a partition would reject a write. Retrying it would hold memory and a connection that
    /// other topics need.
    pub(crate) fn check_writable(&self, partition: i32) -> Result<()> {
        match self.obstacles[partition as usize] {
            Some(obstacle) => {
                Err(Code::Unavailable.because(format!("{}-{partition} has {obstacle}", self.name)))
            }
            None => Ok(()),
        }
    }

    pub(crate) fn lacks(&self, partition: i32) -> ApiError {
        let last = self.partitions() - 1;
        Code::UnknownPartition.because(format!(
            "the topic {} has no partition {partition}; its last is {last}",
            self.name
        ))
    }
}

pub(crate) fn unknown(name: &str) -> ApiError {
    Code::UnknownTopic.because(format!("the topic {name} does not exist"))
}

impl Api {
    pub(crate) fn authorize(
        &self,
        caller: &Identity,
        operation: AclOperation,
        topic: &str,
    ) -> Result<()> {
        if let Err(error) = validate_topic_name(topic) {
            return Err(Code::UnknownTopic.because(shown(error).up_to(400).to_string()));
        }
        if !self
            .parts
            .host
            .permits(caller, operation, topic, DenialLogging::Logged)
        {
            let principal = shown(&caller.principal);
            return Err(Code::Denied.because(format!(
                "{principal} lacks the permission {operation:?} on the topic {topic}"
            )));
        }
        Ok(())
    }

    pub(crate) fn known_topic(&self, name: &str) -> Option<Rc<Topic>> {
        let image = self.parts.image.load();
        let mut source = self.topics.source.borrow_mut();
        let mut known = self.topics.known.borrow_mut();
        if source.as_ptr() != Arc::as_ptr(&image) {
            *source = Arc::downgrade(&image);
            *known = HashMap::new();
        }
        if let Some(topic) = known.get(name) {
            return Some(Rc::clone(topic));
        }
        let found = image
            .topic(name)
            .filter(|topic| !topic.partitions.is_empty())?;
        let [low, high, ..] = (self.parts.random)();
        let settings = (self.parts.settings)(&image, name);
        let in_sync_min = usize::try_from(settings.min_insync_replicas).unwrap_or(1);
        let obstacles = found.partitions.iter().map(|partition| {
            if partition.leader == BrokerId::NONE {
                Some("no leader")
            } else {
                (partition.isr.len() < in_sync_min.min(partition.replicas.len()))
                    .then_some("fewer in-sync replicas than min.insync.replicas")
            }
        });
        let topic = Rc::new(Topic {
            name: Arc::clone(&found.name),
            id: found.id,
            obstacles: obstacles.collect(),
            settings,
            sticky: Cell::new((u16::from_le_bytes([low, high]).into(), 0)),
        });
        known.insert(Arc::clone(&topic.name), Rc::clone(&topic));
        Some(topic)
    }

    /// Returns a topic unless it does not exist. It lacks `partition` only if that does not exist.
    pub(crate) async fn find_topic(&self, name: &str, partition: i32) -> Result<Option<Rc<Topic>>> {
        let suffices = |topic: &Rc<Topic>| (partition as usize) < topic.partitions();
        if let Some(topic) = self.known_topic(name).filter(suffices) {
            return Ok(Some(topic));
        }
        let staleness = self.parts.host.staleness().await;
        let topic = self.known_topic(name);
        match staleness {
            Some(reason) if !topic.as_ref().is_some_and(suffices) => Err(Code::Unavailable
                .because(format!(
                    "it is unknown whether {name}-{partition} exists: {reason}"
                ))),
            _ => Ok(topic),
        }
    }

    /// Returns a topic that has `partition`, and on which the caller may perform `operation`.
    pub(crate) async fn topic(
        &self,
        caller: &Identity,
        operation: AclOperation,
        name: &str,
        partition: i32,
    ) -> Result<Rc<Topic>> {
        self.authorize(caller, operation, name)?;
        let topic = self
            .find_topic(name, partition)
            .await?
            .ok_or_else(|| unknown(name))?;
        if partition as usize >= topic.partitions() {
            return Err(topic.lacks(partition));
        }
        Ok(topic)
    }
}
