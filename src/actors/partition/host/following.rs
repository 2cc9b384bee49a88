//! How a host follows the metadata.
//!
//! Partitions that are open are told of their role and settings at once, while the host handles the
//! change. Openings and deletions go on behind that, each for itself, so that a slow log holds back no
//! other partition. Whoever waits for a change ([`MetadataChanged::unfinished`]) waits for them.
//! Invariants: what a partition was told last is what the newest metadata says, also when its log was
//! just being opened; `LogDirs` sees to it that of one name one log is here at a time.

use std::collections::BTreeMap;
use std::sync::Arc;

use actix::prelude::*;

use super::PartitionHost;
use super::replica_gauges::Counted;
use crate::log_dir::LogDir;
use crate::partition::messages::PartitionKey;
use crate::partition::opening::{HostedPartition, Opened, Opening, find};
use crate::quorum::metadata::MetadataChanged;
use crate::runtime::unfinished::Unfinished;
use milena_metadata::{Delta, Image, PartitionImage, ResourceKind, TopicImage};
use milena_wire::model::{DirectoryId, TopicPartition, Uuid};

/// A partition whose log is being opened, or waits for that.
pub(super) struct ToCome {
    /// What the metadata said of it meanwhile.
    news: News,
    /// Who waits until it is here.
    pub(super) awaited: Vec<Unfinished>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum News {
    None,
    /// It has another leader, or other settings.
    Changed,
    /// It did not belong here any more. Perhaps it does again: the newest metadata knows.
    Gone,
}

impl Handler<MetadataChanged> for PartitionHost {
    type Result = ();

    fn handle(&mut self, changed: MetadataChanged, ctx: &mut Context<Self>) {
        let (image, delta) = (&changed.image, &changed.delta);
        self.image = Arc::clone(image);
        if self.opening.told.load().version < image.version {
            self.opening.told.store(Arc::clone(image));
        }
        self.let_go(&changed, ctx);
        let new = self.tell(self.changed(delta, image), image);
        self.open(new, image, std::slice::from_ref(&changed.unfinished), ctx);
        self.gauges.show(self.partitions.len());
    }
}

impl PartitionHost {
    /// Ends the partitions that do not belong here any more.
    fn let_go(&mut self, changed: &MetadataChanged, ctx: &mut Context<Self>) {
        let (image, unfinished) = (&changed.image, &changed.unfinished);
        let gone = self.gone(&changed.delta);
        let mut rules = self.opening.rules(image);
        let mut retired = Vec::new();
        for (key, name) in gone {
            if let Some(mut hosted) = self.partitions.remove(&key) {
                self.replicas
                    .change(&mut hosted.counted, Counted::default());
                if let Some((topic, partition)) = find(image, &key) {
                    // Who waits is told that others lead it now.
                    hosted.tell(rules.of(topic), partition);
                }
                retired.push(hosted);
            } else if let Some(to_come) = self.to_come.get_mut(&key) {
                to_come.news = News::Gone;
                to_come.awaited.push(unfinished.clone());
            } else {
                self.opening.dirs.forget_offline(&name);
                self.gauges.found(&key);
            }
        }
        self.delete(retired, vec![unfinished.clone()], ctx);
    }

    /// The partitions of the share whose topics are deleted, or whose replicas are on other brokers
    /// now. What the metadata does not know of is left alone.
    fn gone(&self, delta: &Delta) -> Vec<(PartitionKey, TopicPartition)> {
        let broker = self.opening.broker;
        let named = |topic: &TopicImage, index| {
            let name = TopicPartition::new(Arc::clone(&topic.name), index);
            ((topic.id, index), name)
        };
        let deleted = delta.topics_deleted.iter();
        let deleted =
            deleted.flat_map(|topic| keys_of(topic).map(|(_, index)| named(topic, index)));
        let moved = delta.partitions_changed.iter().filter(|changed| {
            let is_here = |partition: &PartitionImage| partition.replicas.contains(&broker);
            let was_here = changed.before.as_ref().is_some_and(is_here);
            was_here && changed.after().is_some_and(|after| !is_here(after))
        });
        let moved = moved.map(|moved| named(&moved.topic, moved.partition));
        let gone = deleted.chain(moved);
        gone.filter(|(key, _)| self.share.has(key)).collect()
    }

    /// The partitions of the share that are new, or changed, or whose settings changed.
    fn changed(&self, delta: &Delta, image: &Image) -> Vec<PartitionKey> {
        let created = delta.topics_created.iter().flat_map(|topic| keys_of(topic));
        let changed = delta
            .partitions_changed
            .iter()
            .map(|changed| (changed.topic.id, changed.partition));
        let mut keys: Vec<_> = created
            .chain(changed)
            .filter(|key| self.share.has(key))
            .collect();
        for resource in &delta.configs_changed {
            match resource.kind {
                ResourceKind::Topic => {
                    let topic = image.topic(&resource.name);
                    let partitions = topic.into_iter().flat_map(|topic| keys_of(topic));
                    keys.extend(partitions.filter(|key| self.share.has(key)));
                }
                // The default of every topic may have changed with it.
                ResourceKind::Broker => {
                    keys.extend(self.partitions.keys().chain(self.to_come.keys()));
                }
                ResourceKind::Group | ResourceKind::ClientMetrics => {}
            }
        }
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    /// Tells changed partitions that are here, and has those remember it that are being opened. The
    /// others come back: they are to be opened.
    fn tell(&mut self, mut keys: Vec<PartitionKey>, image: &Image) -> Vec<PartitionKey> {
        let mut rules = self.opening.rules(image);
        keys.retain(|key| {
            if let Some(hosted) = self.partitions.get_mut(key) {
                if let Some((topic, partition)) = find(image, key) {
                    let rules = rules.of(topic);
                    hosted.tell(rules, partition);
                    hosted.correct_directory(*key, partition.directory_of(self.opening.broker));
                    let counted = Counted::of(self.opening.broker, partition, rules.partition);
                    self.replicas.change(&mut hosted.counted, counted);
                }
                return false;
            }
            match self.to_come.get_mut(key) {
                Some(to_come) if to_come.news == News::None => to_come.news = News::Changed,
                Some(_) => {}
                None => return true,
            }
            false
        });
        keys
    }

    /// Opens those of the partitions that have a replica here.
    fn open(
        &mut self,
        keys: Vec<PartitionKey>,
        image: &Image,
        awaited: &[Unfinished],
        ctx: &mut Context<Self>,
    ) {
        if self.closing.is_some() {
            return;
        }
        let to_come = || ToCome {
            news: News::None,
            awaited: awaited.to_vec(),
        };
        let openings = self.opening.plan(keys, image);
        self.gauges.lost(openings.offline);
        for (key, free) in openings.later {
            self.to_come.insert(key, to_come());
            let free = free.wait().into_actor(self);
            ctx.spawn(free.map(move |(), host, ctx| {
                if let Some(to_come) = host.to_come.remove(&key) {
                    host.open_if_wanted(key, &to_come.awaited, ctx);
                }
                host.go_on_closing();
            }));
        }
        for job in openings.jobs {
            let keys = job.keys().into_iter();
            self.to_come.extend(keys.map(|key| (key, to_come())));
            let opened = self.opening.clone().open(job).into_actor(self);
            ctx.spawn(opened.map(|opened, host, ctx| {
                for opened in opened {
                    host.take_in(opened, ctx);
                }
                host.gauges.show(host.partitions.len());
                host.go_on_closing();
            }));
        }
    }

    fn open_if_wanted(
        &mut self,
        key: PartitionKey,
        awaited: &[Unfinished],
        ctx: &mut Context<Self>,
    ) {
        let image = Arc::clone(&self.image);
        self.open(vec![key], &image, awaited, ctx);
    }

    /// The log of a partition is open, or could not be opened.
    fn take_in(&mut self, opened: Opened, ctx: &mut Context<Self>) {
        let Opened { key, name, hosted } = opened;
        let Some(ToCome { news, awaited }) = self.to_come.remove(&key) else {
            return;
        };
        if news == News::Gone {
            match hosted {
                Some(hosted) => self.delete(vec![hosted], awaited.clone(), ctx),
                None => self.opening.dirs.forget_offline(&name),
            }
            return self.open_if_wanted(key, &awaited, ctx);
        }
        let Some(mut hosted) = hosted else {
            return self.gauges.lost([key]);
        };
        if hosted.dir().device.is_offline() {
            // It failed meanwhile.
            hosted.leave_failed();
            return self.gauges.lost([key]);
        }
        if let Some(closing) = &self.closing {
            if let Some(late) = &closing.late {
                // Who has asked for the stop waits for this.
                let _ = late.send(hosted);
            }
            return;
        }
        self.gauges.found(&key);
        let image = Arc::clone(&self.image);
        if let Some((topic, partition)) = find(&image, &key) {
            let rules = self.opening.rules(&image).of(topic).partition;
            let counted = Counted::of(self.opening.broker, partition, rules);
            self.replicas.change(&mut hosted.counted, counted);
        }
        self.partitions.insert(key, hosted);
        if news == News::Changed {
            self.tell(vec![key], &image);
        }
    }

    /// Ends partitions and deletes their logs.
    fn delete(
        &mut self,
        retired: Vec<HostedPartition>,
        awaited: Vec<Unfinished>,
        ctx: &mut Context<Self>,
    ) {
        if retired.is_empty() {
            return;
        }
        self.deletions += 1;
        let deleted = delete_all(retired, self.opening.clone()).into_actor(self);
        ctx.spawn(deleted.map(|(), host, _| {
            drop(awaited);
            host.deletions -= 1;
            host.go_on_closing();
        }));
    }
}

fn keys_of(topic: &TopicImage) -> impl Iterator<Item = PartitionKey> + '_ {
    (0..)
        .zip(&topic.partitions)
        .map(|(index, _)| (topic.id, index))
}

/// Renames the directories of retired partitions side by side, then makes the new names last. The old
/// name is free as soon as its own directory is renamed.
async fn delete_all(retired: Vec<HostedPartition>, opening: Opening) {
    let deletions: Vec<_> = retired
        .into_iter()
        .map(|hosted| actix_rt::spawn(hosted.delete(Uuid::from_random((opening.random)()))))
        .collect();
    let mut dirs: BTreeMap<DirectoryId, Arc<LogDir>> = BTreeMap::new();
    for deletion in deletions {
        if let Ok(dir) = deletion.await {
            dirs.insert(dir.device.id(), dir);
        }
    }
    for dir in dirs.into_values() {
        let threads = dir.device.threads().clone();
        let synced = threads
            .run(move || dir.device.disk().sync_dir(dir.device.path()))
            .await;
        if let Ok(Err(error)) = synced {
            // After a loss of power the directory may be back: of a topic nobody knows, left alone.
            log::warn!("deleted partitions may come back after a loss of power: {error}");
        }
    }
}
