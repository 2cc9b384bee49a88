//! Removes the copies of topics that have been purged, and the oldest ones when a disk fills.
//!
//! Invariant: a copy that the metadata does not explain is never removed. It becomes a stray
//! directory.

use std::collections::BTreeMap;
use std::sync::Arc;

use actix::prelude::*;
use futures_util::future::select_all;

use crate::control_plane::MetadataChanged;
use crate::deletion_hold::Cause;
use crate::log_dir::LogDir;
use crate::log_dir::assignment::LogDirs;
use crate::log_dir::reporter::StopReporting;
use crate::runtime::clock::Clock;
use crate::runtime::panic_watch::PanicWatch;
use crate::runtime::probe::{self, Point};
use milena_metadata::Image;
use milena_metadata::recovery::INDEX_GAP;
use milena_replication::PartitionKey;
use milena_storage::StorageError;
use milena_storage::log_dir::retained::{self, CopyState};
use milena_wire::model::{BrokerId, DirectoryId, TopicId, TopicPartition, Uuid};

/// Applies the metadata to the copies of one broker. It must be notified before the partitions.
pub struct CopyKeeper {
    sweeper: Sweeper,
    /// `None` until the first image.
    image: Option<Arc<Image>>,
    _watch: PanicWatch,
}

#[derive(Clone)]
struct Sweeper {
    broker: BrokerId,
    dirs: Arc<LogDirs>,
    clock: Clock,
    random: Arc<dyn Fn() -> [u8; 16] + Send + Sync>,
}

impl CopyKeeper {
    pub fn new(
        broker: BrokerId,
        dirs: Arc<LogDirs>,
        clock: Clock,
        random: Arc<dyn Fn() -> [u8; 16] + Send + Sync>,
        watch: PanicWatch,
    ) -> CopyKeeper {
        CopyKeeper {
            sweeper: Sweeper {
                broker,
                dirs,
                clock,
                random,
            },
            image: None,
            _watch: watch,
        }
    }

    /// Sweeps now, and again after each change of the copies, their topics or the free space.
    fn keep_sweeping(&mut self, ctx: &mut Context<Self>) {
        let Some(image) = self.image.clone() else {
            return;
        };
        let sweeper = self.sweeper.clone();
        // The image is at least as new as those under which these copies were made.
        let copies = sweeper.dirs.retained.settled();
        let round = async move {
            sweeper.sweep(image, copies).await;
            let dirs = &sweeper.dirs;
            let shortages = dirs
                .all()
                .iter()
                .map(|dir| dir.device.space().copies_must_go());
            select_all(
                shortages
                    .chain([dirs.retained.changed.notified()])
                    .map(Box::pin),
            )
            .await;
        };
        ctx.spawn(
            round
                .into_actor(self)
                .map(|(), keeper, ctx| keeper.keep_sweeping(ctx)),
        );
    }
}

impl Sweeper {
    async fn sweep(&self, image: Arc<Image>, copies: Vec<(PartitionKey, DirectoryId)>) {
        let mut kept: BTreeMap<(DirectoryId, TopicId), Vec<PartitionKey>> = BTreeMap::new();
        for (key, id) in copies {
            let Some(dir) = self.dirs.with_id(id).filter(|dir| !dir.device.is_offline()) else {
                continue;
            };
            if image.deleted.get(&key.0).is_some() {
                kept.entry((id, key.0)).or_default().push(key);
            } else if !self.is_awaited(&image, key) {
                let image = Arc::clone(&image);
                self.with_copy(dir, key, move |dir, unique| {
                    discard(dir, &image, key, unique)
                })
                .await;
            }
        }
        for dir in self.dirs.all() {
            let shortage = dir.device.space().latest_shortage();
            for retained in image.deleted.oldest_first() {
                let Some(keys) = kept.remove(&(dir.device.id(), retained.topic.id)) else {
                    continue;
                };
                if !self.lacks_space(dir).await {
                    break;
                }
                self.free_space(dir, &retained.topic.name, keys).await;
            }
            dir.device.space().note_copies_removed(shortage);
        }
    }

    /// Whether the copy belongs to a replica of a live topic that has yet to be opened.
    fn is_awaited(&self, image: &Image, (id, index): PartitionKey) -> bool {
        image.topic_by_id(&id).is_some_and(|topic| {
            let partition = topic.partition(index);
            let open = self
                .dirs
                .open_log(&TopicPartition::new(Arc::clone(&topic.name), index));
            partition.is_some_and(|partition| partition.replicas.contains(&self.broker))
                && open.is_none_or(|(_, log)| log.topic_id != id)
        })
    }

    async fn lacks_space(&self, dir: &LogDir) -> bool {
        let device = Arc::clone(&dir.device);
        let level = dir.device.run(move || device.space().measure()).await;
        level.is_ok_and(|level| !level.has_room_for_copies())
            && dir
                .device
                .hold()
                .permit(Cause::DeletedTopicSpace, self.clock)
                .is_ok()
    }

    async fn free_space(&self, dir: &Arc<LogDir>, topic: &str, keys: Vec<PartitionKey>) {
        probe::reach(Point::CopiesRemovedForSpace);
        log::warn!(
            "{} is nearly full, so its copies of {} partitions of the deleted topic {topic} are removed; `milena topics --list --deleted` shows whether other brokers can restore it",
            dir.device.path().display(),
            keys.len()
        );
        for key in keys {
            self.with_copy(dir, key, move |dir, unique| {
                dir.device.metrics().deleted_copies_dropped.inc();
                retained::remove(dir.device.disk().as_ref(), dir.device.path(), key, unique)
            })
            .await;
        }
    }

    /// Unregisters a copy and runs `job` on a disk thread, unless the loader has taken the copy.
    async fn with_copy(
        &self,
        dir: &Arc<LogDir>,
        key: PartitionKey,
        job: impl FnOnce(&LogDir, Uuid) -> Result<(), StorageError> + Send + 'static,
    ) {
        if !self.dirs.retained.take_settled(key) {
            return;
        }
        let unique = Uuid::from_random((self.random)());
        let target = Arc::clone(dir);
        if let Err(error) = dir.device.run(move || job(&target, unique)).await {
            log::warn!("the copy of a deleted partition stays until the next start: {error}");
        }
    }
}

/// Removes the copy of a purged topic, and sets any other aside. Blocks.
fn discard(
    dir: &LogDir,
    image: &Image,
    key: PartitionKey,
    unique: Uuid,
) -> Result<(), StorageError> {
    let disk = dir.device.disk().as_ref();
    let parent = dir.device.path();
    // A topic that the same metadata log has retained, and no longer has, was purged. A recovery of
    // the quorum may instead have lost it.
    let is_same_log = |state: CopyState| {
        state.metadata_version <= image.version
            && state.metadata_version / INDEX_GAP == image.version / INDEX_GAP
    };
    let state = CopyState::read(disk, &retained::path(parent, key), key.0)?;
    if image.topic_by_id(&key.0).is_none() && state.map_or(image.version < INDEX_GAP, is_same_log) {
        return retained::remove(disk, parent, key, unique);
    }
    set_aside(dir, key, unique);
    Ok(())
}

/// Turns a copy into a stray directory. Blocks.
pub(super) fn set_aside(dir: &LogDir, key: PartitionKey, unique: Uuid) {
    let disk = dir.device.disk().as_ref();
    let path = retained::path(dir.device.path(), key);
    let state = CopyState::read(disk, &path, key.0).ok().flatten();
    let topic = state.map_or_else(|| "deleted".to_owned(), |state| state.topic);
    let path = path.display();
    match retained::set_aside(disk, dir.device.path(), key, &topic, unique) {
        Ok(aside) => {
            log::warn!("{path} is a copy that its topic cannot use; it was set aside as {aside}")
        }
        Err(error) => log::warn!(
            "{path} is a copy that its topic cannot use, and could not be set aside: {error}"
        ),
    }
}

impl Actor for CopyKeeper {
    type Context = Context<Self>;
}

impl Handler<MetadataChanged> for CopyKeeper {
    type Result = ();

    fn handle(&mut self, changed: MetadataChanged, ctx: &mut Context<Self>) {
        let Sweeper {
            broker,
            dirs,
            clock,
            ..
        } = &self.sweeper;
        if self.image.replace(Arc::clone(&changed.image)).is_some() {
            if !changed.delta.topics_released.is_empty() {
                dirs.retained.changed.notify_one();
            }
            return;
        }
        let retained = dirs.retain_leftovers(&changed.image, *broker, *clock);
        let unfinished = changed.unfinished.clone();
        ctx.spawn(retained.into_actor(self).map(move |(), keeper, ctx| {
            drop(unfinished);
            keeper.keep_sweeping(ctx);
        }));
    }
}

impl Handler<StopReporting> for CopyKeeper {
    type Result = ();

    fn handle(&mut self, _: StopReporting, ctx: &mut Context<Self>) {
        ctx.stop();
    }
}
