//! Copies everything but records, and completes planned promotions. The live broker with the lowest
//! id does this for all mirrors.
//!
//! Each subject has a loop of its own, so that a slow one delays no other. Invariant: every step is
//! safe to repeat, and to run on two brokers during a handover.

mod access;
mod groups;
mod promotion;
mod topics;

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;

pub(crate) use self::groups::{has_had_members, has_members, list_groups, read_offsets};
use crate::board::{Board, STALLED_AFTER};
use crate::node::{Node, changed};
use crate::schemas::SchemaCopy;
use crate::source::SourceView;
use crate::status::Note;
use crate::{MirrorError, Source, inventory};
use milena_metadata::mirrors::{Mirror, MirrorTopic, RegistryHold};
use milena_metadata::{Image, TopicImage};
use milena_net::LocalBoxFuture;
use milena_wire::model::TopicPartition;
use milena_wire::model::mirror::TopicMode;

/// A subject takes at most this part of the time, however large it is.
const PAUSE_FACTOR: u32 = 4;
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// An inventory is taken this many times less often than offsets are copied.
const INVENTORY_FACTOR: u32 = 6;

type Notes = Result<Vec<Note>, MirrorError>;

pub(crate) struct Coordinator {
    node: Rc<Node>,
    mirror: String,
    source: Rc<Source>,
    /// These locks also keep a promotion from running a step beside its loop.
    topics: Mutex<()>,
    groups: Mutex<groups::Copied>,
    schemas: Mutex<SchemaCopy>,
}

pub(crate) async fn run(coordinator: Coordinator, board: Arc<Board>) {
    let it = &coordinator;
    let board = &*board;
    let topics = || Box::pin(async { Ok(it.follow_topics().await?.problems()) }) as _;
    let groups = || Box::pin(it.follow_groups()) as _;
    let schemas = || Box::pin(it.follow_schemas()) as _;
    let access = || Box::pin(it.follow_access()) as _;
    let promoted = || Box::pin(it.watch_promoted()) as _;
    let inventory = || Box::pin(it.take_inventory(board)) as _;
    let interval = it.source.settings.sync_interval;
    tokio::join!(
        biased;
        it.repeat(board, ("topics", interval), &topics),
        it.repeat(board, ("groups", interval), &groups),
        it.repeat(board, ("schemas", interval), &schemas),
        it.repeat(board, ("ACLs and quotas", interval), &access),
        it.repeat(board, ("promoted topics", interval), &promoted),
        it.repeat(board, ("inventories", interval * INVENTORY_FACTOR), &inventory),
        it.promote(board),
    );
}

impl Coordinator {
    pub(crate) fn new(node: Rc<Node>, mirror: String, source: Rc<Source>) -> Coordinator {
        Coordinator {
            node,
            mirror,
            source,
            topics: Mutex::default(),
            groups: Mutex::default(),
            schemas: Mutex::default(),
        }
    }

    fn definition(&self, image: &Image) -> Arc<Mirror> {
        let mirror = image.mirrors.by_name.get(&self.mirror);
        mirror.cloned().unwrap_or_default()
    }

    /// Runs a step periodically, and at once after the mirror's definition or its number of topics
    /// has changed. A failure becomes a problem when it lasts.
    async fn repeat<'a>(
        &self,
        board: &Board,
        (subject, interval): (&'static str, Duration),
        step: &dyn Fn() -> LocalBoxFuture<'a, Notes>,
    ) {
        let mut images = self.node.parts.images.clone();
        let mut failing_since = None;
        let mut known = Vec::new();
        loop {
            let image = Arc::clone(&images.borrow_and_update());
            let inputs = |image: &Image| (self.definition(image), image.mirrors.topics.size());
            let used = inputs(&image);
            let started = Instant::now();
            let mut notes = Vec::new();
            match step().await {
                Ok(found) => {
                    failing_since = None;
                    known = found;
                }
                // The problems of the last successful step have not been resolved.
                Err(error) => {
                    known.retain(|it: &Note| it.is_problem);
                    notes.push(Note {
                        text: format!("{subject} are not followed, because {error}"),
                        is_problem: failing_since.get_or_insert(started).elapsed() >= STALLED_AFTER,
                        is_outage: error.is_outage(),
                    });
                }
            }
            notes.extend_from_slice(&known);
            board.set_notes(subject, notes);
            let busy = if failing_since.is_some() {
                Duration::ZERO
            } else {
                started.elapsed()
            };
            let pause = interval.max(PAUSE_MAX.min(busy * PAUSE_FACTOR));
            let has_changed = async {
                while inputs(&self.node.image()) == used {
                    changed(&mut images).await;
                }
            };
            let _ = tokio::time::timeout(pause, has_changed).await;
        }
    }

    /// Returns the topics that are neither paused nor promoted.
    fn followed<'a>(
        &'a self,
        image: &'a Image,
    ) -> impl Iterator<Item = (&'a Arc<TopicImage>, &'a MirrorTopic)> {
        image.mirror_topics(&self.mirror).filter(|(topic, origin)| {
            origin.mode != TopicMode::Paused && copying(topic).next().is_some()
        })
    }

    /// Returns the source's metadata of the followed topics.
    async fn view_of_followed(&self, image: &Image) -> Result<SourceView, MirrorError> {
        let names = self
            .followed(image)
            .map(|(topic, _)| topic.name.to_string());
        self.source.view(Some(names.collect())).await
    }

    /// Publishes a new inventory, and reports the topics that the source has gained since a promotion.
    async fn take_inventory(&self, board: &Board) -> Notes {
        if self.definition(&self.node.image()).rules.is_empty() {
            return Ok(Vec::new());
        }
        // The other steps report a source that fails while it is needed.
        let Ok(taken) = inventory::of_mirror(&self.node, &self.source, &self.mirror, ".*").await
        else {
            return Ok(Vec::new());
        };
        let late = taken
            .entries
            .iter()
            .filter(|entry| entry.reason == inventory::ENDED);
        let notes = late.map(Note::problem).collect();
        board.set_inventory(taken);
        Ok(notes)
    }

    async fn registry_released(&self) {
        let mut images = self.node.parts.images.clone();
        while self.definition(&self.node.image()).registry == RegistryHold::Held {
            changed(&mut images).await;
        }
    }

    async fn follow_schemas(&self) -> Notes {
        let mut copy = self.schemas.lock().await;
        match self.definition(&self.node.image()).registry {
            RegistryHold::Free => Ok(Vec::new()),
            RegistryHold::Held => {
                let released = Box::pin(self.registry_released());
                let failures = copy
                    .follow(&self.source, &self.node.admin, released)
                    .await?;
                let note = |it| Note::problem(format!("a schema is not copied: {it}"));
                Ok(failures.into_iter().take(3).map(note).collect())
            }
            RegistryHold::Releasing => {
                copy.release(&self.node.admin).await?;
                let change = milena_metadata::controller::MirrorChange::FreeRegistry;
                self.node
                    .change(&self.mirror, change)
                    .await
                    .map(|_| Vec::new())
            }
        }
    }
}

/// Returns the partitions of a topic that are not sealed.
fn copying(topic: &TopicImage) -> impl Iterator<Item = TopicPartition> {
    let partitions = (0..).zip(&topic.partitions);
    partitions
        .filter(|(_, it)| it.mirror.as_ref().is_some_and(|it| it.state.is_copy()))
        .map(|(index, _)| TopicPartition::new(Arc::clone(&topic.name), index))
}
