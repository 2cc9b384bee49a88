//! Follows the metadata log, tells everybody who must act on it, and has each new image published.
//!
//! The quorum tells it every committed entry; it replays them, works out the delta and tells the
//! listeners stage by stage (log directories, partitions, whoever uses them). What is committed while they are
//! told is in the next change; what they begin, as opening logs, the next change does not wait for.
//! When readers see an image, which `api` routes by, [`publications`] decides.
//! Invariants: listeners are told of every change, in order; and what happened before this run of the
//! broker they hear of as one change, when it is registered.

mod history;
mod publications;

use std::collections::BTreeSet;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use arc_swap::ArcSwap;
use tokio::sync::oneshot;

use self::history::Remembering;
pub use self::history::TellChanges;
use self::publications::Publications;
use super::messages::{Committed, SnapshotInstalled};
use super::topic_changes;
use crate::runtime::panic_watch::PanicWatch;
use crate::runtime::probe::{self, Point};
use crate::runtime::unfinished::{Finished, Unfinished, unfinished};
use milena_metadata::{ConfigResource, Delta, Image, MetadataRecord, ResourceKind, Touched};
use milena_wire::model::{BrokerId, TopicId, Uuid};

/// Listeners act at once. One whose thread stands still, as behind a disk that hangs, does not keep
/// the change from the others for longer; it finds it in its mailbox.
const LISTENER_DEADLINE: Duration = Duration::from_secs(5);

/// How long an image waits for what it began, as opening the logs of a new topic, once the broker has
/// started.
const UNFINISHED_WAITED_FOR: Duration = Duration::from_millis(200);

/// The metadata changed. Whoever is told acts on it while handling this, and keeps `unfinished` for
/// what takes longer.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub struct MetadataChanged {
    /// What it is now.
    pub image: Arc<Image>,
    /// What changed.
    pub delta: Arc<Delta>,
    /// Kept by whoever has begun something because of the change, until it is done.
    pub unfinished: Unfinished,
    /// Dropped with the message.
    _unheard: Unfinished,
}

impl MetadataChanged {
    /// The message, and when everybody who is sent a clone of it has handled that.
    pub fn new(
        image: Arc<Image>,
        delta: Arc<Delta>,
        unfinished: Unfinished,
    ) -> (MetadataChanged, Finished) {
        let (unheard, heard) = self::unfinished();
        let changed = MetadataChanged {
            image,
            delta,
            unfinished,
            _unheard: unheard,
        };
        (changed, heard)
    }
}

/// Answers once an image that holds the log up to this index is published, and what that index began
/// is done: the topic it made can be used.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct AwaitPublished(pub u64);

/// The broker has started: its partitions are open, and changes from now on are news, which are
/// written to the log.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct BrokerStarted;

/// The topics that were deleted before this run of the broker was registered, as far back as the log has
/// records of that. Answered once.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "BTreeSet<TopicId>")]
pub struct TakeDeletedTopics;

/// The broker's file was reloaded: whatever is read there may be another now.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct FileReloaded;

/// See the module.
pub struct MetadataActor {
    /// What the log holds, with what nobody was told yet.
    image: Image,
    /// What the listeners were told last.
    told: Arc<Image>,
    /// Where the two may differ.
    changes: Changes,
    telling: bool,
    /// The broker's file was reloaded, and nobody was told yet.
    is_reloaded: bool,
    /// The run of the broker that is not registered yet.
    awaited: Option<(BrokerId, Uuid)>,
    /// See [`TakeDeletedTopics`].
    deleted: BTreeSet<TopicId>,
    has_started: bool,
    remembering: Option<Remembering>,
    publications: Publications,
    /// Who is told, stage after stage; all of one stage at once.
    stages: Vec<Vec<Recipient<MetadataChanged>>>,
    _watch: PanicWatch,
}

/// What to compare when listeners are told next.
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
    /// An actor that has images published into `published`, which holds the empty one, and tells
    /// `stages`.
    pub fn new(
        published: Arc<ArcSwap<Image>>,
        stages: Vec<Vec<Recipient<MetadataChanged>>>,
        watch: PanicWatch,
    ) -> MetadataActor {
        MetadataActor {
            image: Image::default(),
            told: Arc::default(),
            publications: Publications::new(published),
            changes: Changes::default(),
            telling: false,
            is_reloaded: false,
            awaited: None,
            deleted: BTreeSet::new(),
            has_started: false,
            remembering: None,
            stages,
            _watch: watch,
        }
    }

    /// Has it tell nobody before this run of the broker is registered. What comes until then is history,
    /// from a snapshot on, and in the middle of it a topic may be the one of that name before it:
    /// whoever opened that would set today's log aside.
    pub fn after_registration(mut self, broker: BrokerId, incarnation: Uuid) -> MetadataActor {
        self.awaited = Some((broker, incarnation));
        self
    }

    /// Whether history goes on.
    fn awaits_registration(&mut self) -> bool {
        let brokers = &self.image.brokers;
        self.awaited = self.awaited.filter(|(broker, incarnation)| {
            let known = brokers.get(broker);
            known.is_none_or(|known| known.incarnation != *incarnation)
        });
        self.awaited.is_some()
    }

    /// Tells the listeners what has changed, unless they are being told: then that comes next.
    fn tell(&mut self, ctx: &mut Context<Self>) {
        let is_news = self.told.version != self.image.version;
        if self.telling || !(is_news || self.is_reloaded) || self.awaits_registration() {
            return;
        }
        let image = Arc::new(self.image.clone());
        let before = mem::replace(&mut self.told, Arc::clone(&image));
        debug_assert!(
            before.version <= image.version,
            "listeners receive images in log order"
        );
        let mut delta = match mem::take(&mut self.changes) {
            Changes::Touched(touched) => touched.delta(&before, &image),
            Changes::Everything => Delta::between(&before, &image),
        };
        if self.has_started {
            topic_changes::tell(&delta, &before, &image);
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
        self.telling = true;
        let told = tell(self.stages.clone(), Arc::clone(&image), delta);
        ctx.spawn(told.into_actor(self).map(move |finished, actor, ctx| {
            actor.telling = false;
            if is_news {
                actor.publish(image, before.version, finished, ctx);
            }
            actor.tell(ctx);
        }));
    }

    /// Has an image published that everybody was told of.
    fn publish(
        &mut self,
        image: Arc<Image>,
        before: u64,
        finished: Option<Finished>,
        ctx: &mut Context<Self>,
    ) {
        let version = image.version;
        self.publications.told(image, before);
        let Some(finished) = finished else {
            return self.publications.finish(version);
        };
        ctx.run_later(UNFINISHED_WAITED_FOR, move |actor, _| {
            actor.publications.fall_due(version);
        });
        let finished = finished.wait().into_actor(self);
        ctx.spawn(finished.map(move |(), actor, _| actor.publications.finish(version)));
    }
}

/// Tells each stage, and waits until all of it has heard before the next is told. Comes back with the
/// end of what they began, if it concerned anybody.
async fn tell(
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
        let (changed, heard) =
            MetadataChanged::new(Arc::clone(&image), Arc::clone(&delta), unfinished);
        for listener in stage {
            if !listener.connected() {
                // Its panic was reported where it happened, or the broker is stopping.
                log::debug!("an actor that follows the metadata is gone");
            }
            // However full its mailbox is: nobody may miss a change, or hear of a later one first.
            listener.do_send(changed.clone());
        }
        drop(changed);
        let heard = tokio::time::timeout(LISTENER_DEADLINE, heard.wait());
        if heard.await.is_err() {
            log::error!(
                "an actor has not heard of metadata version {} within {} s",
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
        let remembering = self.remembering.as_mut().filter(|_| self.awaited.is_none());
        let mut history = remembering.map(|it| it.begin(&committed.records));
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
        self.tell(ctx);
    }
}

impl Handler<SnapshotInstalled> for MetadataActor {
    type Result = ();

    fn handle(&mut self, snapshot: SnapshotInstalled, ctx: &mut Context<Self>) {
        self.image = Image::of_records(snapshot.records.iter());
        self.image.version = snapshot.index;
        self.changes = Changes::Everything;
        self.tell(ctx);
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
        MessageResult(mem::take(&mut self.deleted))
    }
}

impl Handler<FileReloaded> for MetadataActor {
    type Result = ();

    fn handle(&mut self, _: FileReloaded, ctx: &mut Context<Self>) {
        self.is_reloaded = true;
        self.tell(ctx);
    }
}

impl Handler<AwaitPublished> for MetadataActor {
    type Result = ResponseFuture<()>;

    fn handle(
        &mut self,
        AwaitPublished(index): AwaitPublished,
        _: &mut Context<Self>,
    ) -> Self::Result {
        let (told, published) = oneshot::channel();
        self.publications.wait_for(index, told);
        Box::pin(async move {
            // An actor that is gone publishes nothing more; the asker has its own deadline.
            let _ = published.await;
        })
    }
}

#[cfg(test)]
#[path = "metadata_tests.rs"]
mod tests;
