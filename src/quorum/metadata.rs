//! The metadata actor, which replays the metadata log, notifies listeners and publishes images.
//!
//! It replays each committed entry, computes the delta and delivers it stage by stage: log
//! directories, then partitions, then the components that use partitions. Entries committed during
//! a delivery are coalesced into the next one, which does not wait for work that listeners started,
//! such as opening logs. `publications` decides when an image becomes visible to `api`.
//!
//! Invariants: listeners receive every change, in order. Everything before this incarnation's
//! registration is delivered as one change.

mod history;
mod publications;
mod topic_changes;

use std::collections::BTreeSet;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use arc_swap::ArcSwap;
use tokio::sync::oneshot;

pub use self::history::GetPartitionChanges;
use self::history::HistoryRecorder;
use self::publications::Publications;
use super::messages::{Committed, SnapshotInstalled};
use milena_actors::control_plane::MetadataChanged;
use milena_actors::runtime::cancellable::CancellableResponse;
use milena_actors::runtime::panic_watch::PanicWatch;
use milena_actors::runtime::probe::{self, Point};
use milena_actors::runtime::unfinished::{Finished, unfinished};
use milena_metadata::{ConfigResource, Delta, Image, MetadataRecord, ResourceKind, Touched};
use milena_wire::model::{BrokerId, TopicId, Uuid};

/// How long a stage may take to handle a change. A listener whose thread is stalled, for example by
/// a hanging disk, delays later stages at most this long, and still finds the change in its
/// mailbox.
const LISTENER_DEADLINE: Duration = Duration::from_secs(5);

/// After startup, how long publication waits for the work that a change started, such as opening
/// the logs of a new topic.
const PUBLICATION_DELAY_MAX: Duration = Duration::from_millis(200);

/// Completes once an image with this log index is published and the work for that index has
/// finished, so that a topic created by it is usable.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct AwaitPublished(pub u64);

/// Signals that the broker's partitions are open. Later topic changes are logged.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct BrokerStarted;

/// Returns the topics that were finally deleted before this incarnation registered, as far back as the
/// log reaches. Later calls return an empty set.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "BTreeSet<TopicId>")]
pub struct TakeDeletedTopics;

/// Returns the image of all committed entries, which may be ahead of the published one.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "Image")]
pub struct GetImage;

/// Signals that the broker's file was reloaded, so that listeners re-read their settings.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct FileReloaded;

/// Builds metadata images from committed entries and distributes them within the node.
pub struct MetadataActor {
    /// The replayed log, including changes that are not delivered yet.
    image: Image,
    /// The image that was last delivered to the listeners.
    delivered: Arc<Image>,
    /// The items in which the two images may differ.
    changes: Changes,
    is_delivering: bool,
    /// Whether a reload of the broker's file has not been delivered yet.
    is_reloaded: bool,
    /// The incarnation whose registration must be replayed before the first delivery.
    awaited: Option<(BrokerId, Uuid)>,
    /// See [`TakeDeletedTopics`].
    deleted: BTreeSet<TopicId>,
    has_started: bool,
    recorder: Option<HistoryRecorder>,
    publications: Publications,
    /// The listeners. Stages are notified in order, and the listeners within a stage concurrently.
    stages: Vec<Vec<Recipient<MetadataChanged>>>,
    _watch: PanicWatch,
}

/// The items to compare for the next delta.
enum Changes {
    Touched(Touched),
    Everything,
}

impl Default for Changes {
    fn default() -> Changes {
        Changes::Touched(Touched::default())
    }
}

impl MetadataActor {
    /// Creates an actor that notifies `stages` and publishes into `published`, which must hold the
    /// empty image.
    pub fn new(
        published: Arc<ArcSwap<Image>>,
        stages: Vec<Vec<Recipient<MetadataChanged>>>,
        watch: PanicWatch,
    ) -> MetadataActor {
        MetadataActor {
            image: Image::default(),
            delivered: Arc::default(),
            publications: Publications::new(published),
            changes: Changes::default(),
            is_delivering: false,
            is_reloaded: false,
            awaited: None,
            deleted: BTreeSet::new(),
            has_started: false,
            recorder: None,
            stages,
            _watch: watch,
        }
    }

    /// Suppresses notifications until this incarnation's registration is replayed. An earlier image
    /// can contain a deleted topic with the name of a current one, and opening that topic would set
    /// the current log aside.
    pub fn after_registration(mut self, broker: BrokerId, incarnation: Uuid) -> MetadataActor {
        self.awaited = Some((broker, incarnation));
        self
    }

    /// Whether the replay has not reached this incarnation's registration yet.
    fn awaits_registration(&mut self) -> bool {
        let brokers = &self.image.brokers;
        self.awaited = self.awaited.filter(|(broker, incarnation)| {
            brokers
                .get(broker)
                .is_none_or(|known| known.incarnation != *incarnation)
        });
        self.awaited.is_some()
    }

    /// Delivers the accumulated changes. If a delivery is in progress, they follow when it ends.
    fn notify_listeners(&mut self, ctx: &mut Context<Self>) {
        let has_new_version = self.delivered.version != self.image.version;
        if self.is_delivering
            || !(has_new_version || self.is_reloaded)
            || self.awaits_registration()
        {
            return;
        }
        let image = Arc::new(self.image.clone());
        let before = mem::replace(&mut self.delivered, Arc::clone(&image));
        debug_assert!(
            before.version <= image.version,
            "listeners receive images in log order"
        );
        let mut delta = match mem::take(&mut self.changes) {
            Changes::Touched(touched) => touched.delta(&before, &image),
            Changes::Everything => Delta::between(&before, &image),
        };
        if self.has_started {
            topic_changes::log_changes(&delta, &before, &image);
            probe::reach_if(Point::MetadataCoalesced, || {
                image.version > before.version + 1
            });
        }
        if mem::take(&mut self.is_reloaded) {
            delta.configs_changed.push(ConfigResource {
                kind: ResourceKind::Broker,
                name: String::new(),
            });
        }
        self.is_delivering = true;
        let delivery = notify_stages(self.stages.clone(), Arc::clone(&image), delta);
        ctx.spawn(delivery.into_actor(self).map(move |finished, actor, ctx| {
            actor.is_delivering = false;
            if has_new_version {
                actor.publish(image, before.version, finished, ctx);
            }
            actor.notify_listeners(ctx);
        }));
    }

    /// Queues a delivered image for publication.
    fn publish(
        &mut self,
        image: Arc<Image>,
        before: u64,
        finished: Option<Finished>,
        ctx: &mut Context<Self>,
    ) {
        let version = image.version;
        self.publications.delivered(image, before);
        let Some(finished) = finished else {
            return self.publications.finish(version);
        };
        ctx.run_later(PUBLICATION_DELAY_MAX, move |actor, _| {
            actor.publications.fall_due(version);
        });
        let finished = finished.wait().into_actor(self);
        ctx.spawn(finished.map(move |(), actor, _| actor.publications.finish(version)));
    }
}

/// Sends the change to each stage, waiting for one stage to handle it before the next. Returns the
/// completion signal of the listeners' work, or `None` for an empty delta.
async fn notify_stages(
    stages: Vec<Vec<Recipient<MetadataChanged>>>,
    image: Arc<Image>,
    delta: Delta,
) -> Option<Finished> {
    if delta.is_empty() {
        return None;
    }
    let (unfinished, finished) = unfinished();
    let delta = Arc::new(delta);
    for stage in stages {
        let unfinished = unfinished.clone();
        let (changed, handled) =
            MetadataChanged::new(Arc::clone(&image), Arc::clone(&delta), unfinished);
        for listener in stage {
            if !listener.connected() {
                // Its panic is reported elsewhere, or the broker is stopping.
                log::debug!("a metadata listener has stopped");
            }
            // `do_send` ignores the mailbox capacity, so no change is lost or reordered.
            listener.do_send(changed.clone());
        }
        drop(changed);
        if tokio::time::timeout(LISTENER_DEADLINE, handled.wait())
            .await
            .is_err()
        {
            log::error!(
                "a metadata listener did not handle version {} within {} s; its thread may be blocked by a disk",
                image.version,
                LISTENER_DEADLINE.as_secs()
            );
        }
    }
    Some(finished)
}

impl Actor for MetadataActor {
    type Context = Context<Self>;
}

impl Handler<Committed> for MetadataActor {
    type Result = ();

    fn handle(&mut self, committed: Committed, ctx: &mut Context<Self>) {
        if committed.index <= self.image.version {
            return;
        }
        let mut history = self
            .recorder
            .as_mut()
            .filter(|_| self.awaited.is_none())
            .map(|it| it.begin(&committed.records));
        for record in committed.records.iter() {
            if let Some(history) = &mut history {
                history.note(&self.image, record);
            }
            if let Changes::Touched(touched) = &mut self.changes {
                touched.note(&self.image, record);
            }
            if let (MetadataRecord::RemoveTopic { id }, Some(_)) = (record, self.awaited) {
                self.deleted.insert(*id);
            }
            self.image.replay(record);
        }
        self.image.version = committed.index;
        self.notify_listeners(ctx);
    }
}

impl Handler<SnapshotInstalled> for MetadataActor {
    type Result = ();

    fn handle(&mut self, snapshot: SnapshotInstalled, ctx: &mut Context<Self>) {
        self.image = Image::of_records(snapshot.records.iter());
        self.image.version = snapshot.index;
        self.changes = Changes::Everything;
        self.notify_listeners(ctx);
    }
}

impl Handler<BrokerStarted> for MetadataActor {
    type Result = ();

    fn handle(&mut self, _: BrokerStarted, _: &mut Context<Self>) {
        self.has_started = true;
        self.publications.start();
    }
}

impl Handler<TakeDeletedTopics> for MetadataActor {
    type Result = MessageResult<TakeDeletedTopics>;

    fn handle(&mut self, _: TakeDeletedTopics, _: &mut Context<Self>) -> Self::Result {
        let mut deleted = mem::take(&mut self.deleted);
        deleted.retain(|id| !self.image.keeps_topic(id));
        MessageResult(deleted)
    }
}

impl Handler<GetImage> for MetadataActor {
    type Result = MessageResult<GetImage>;

    fn handle(&mut self, _: GetImage, _: &mut Context<Self>) -> Self::Result {
        MessageResult(self.image.clone())
    }
}

impl Handler<FileReloaded> for MetadataActor {
    type Result = ();

    fn handle(&mut self, _: FileReloaded, ctx: &mut Context<Self>) {
        self.is_reloaded = true;
        self.notify_listeners(ctx);
    }
}

impl Handler<AwaitPublished> for MetadataActor {
    type Result = CancellableResponse<()>;

    fn handle(
        &mut self,
        AwaitPublished(index): AwaitPublished,
        _: &mut Context<Self>,
    ) -> Self::Result {
        let (sender, published) = oneshot::channel();
        self.publications.wait_for(index, sender);
        CancellableResponse::new(async move {
            // An error means that this actor stopped; the caller has its own timeout.
            let _ = published.await;
        })
    }
}

#[cfg(test)]
mod tests;
