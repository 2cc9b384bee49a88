//! Applies metadata changes to the partitions of a host.
//!
//! Open partitions receive their role and configuration while the host handles the change. Logs are
//! opened and deleted in the background and independently, so that a slow log delays no other
//! partition. They hold [`MetadataChanged::unfinished`] until they are done.
//!
//! Invariants: a partition always ends up with the newest metadata, even if that arrived while its
//! log was being opened; `LogDirs` allows only one log per name at a time.

use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;

use super::PartitionHost;
use super::removal::remove_all;
use crate::control_plane::MetadataChanged;
use crate::log_dir::LogDir;
use crate::log_dir::copies::closing::DeletedReplica;
use crate::partition::lookup::find;
use crate::partition::messages::PartitionKey;
use crate::partition::opener::{HostedPartition, NotOpened, Opened};
use crate::partition::replica_gauges::ReplicaState;
use crate::runtime::unfinished::Unfinished;
use milena_metadata::{Delta, Image, PartitionImage, ResourceKind, TopicImage};
use milena_wire::model::TopicPartition;

/// The delay before a log is opened again after a transient error. Each attempt repeats recovery.
const OPEN_RETRY_DELAY: Duration = Duration::from_secs(30);

/// A partition whose log is being opened, or is waiting for its name to become free.
pub(super) struct PendingPartition {
    /// How the metadata has changed since the opening began.
    change: PendingChange,
    /// Guards to drop when the partition is open.
    pub(super) awaited: Vec<Unfinished>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PendingChange {
    None,
    /// The assignment or the configuration changed.
    Changed,
    /// The replica was removed from this broker. The newest metadata may have added it again.
    Gone,
}

impl Handler<MetadataChanged> for PartitionHost {
    type Result = ();

    fn handle(&mut self, changed: MetadataChanged, ctx: &mut Context<Self>) {
        let image = &changed.image;
        let delta = &changed.delta;
        self.image = Arc::clone(image);
        // Another host may store a later image at the same time.
        self.opener.latest_image.rcu(|latest| {
            let is_newer = latest.version < image.version;
            Arc::clone(if is_newer { image } else { latest })
        });
        self.remove_unassigned(&changed, ctx);
        let new = self.update_partitions(self.changed(delta, image), image);
        self.open(new, image, std::slice::from_ref(&changed.unfinished), ctx);
        self.gauges.publish(self.partitions.len());
    }
}

/// Opens a partition again, if it is still assigned and offline.
#[derive(Message)]
#[rtype(result = "()")]
struct RetryOpen(PartitionKey);

impl Handler<RetryOpen> for PartitionHost {
    type Result = ();

    fn handle(&mut self, RetryOpen(key): RetryOpen, ctx: &mut Context<Self>) {
        self.retries.remove(&key);
        if !self.partitions.contains_key(&key) && !self.pending.contains_key(&key) {
            self.open_if_wanted(key, &[], ctx);
        }
    }
}

/// Sends [`RetryOpen`] after a delay, or once the directory has space again. A timer of the host
/// would keep it alive at shutdown.
async fn retry_later(
    host: actix::WeakAddr<PartitionHost>,
    key: PartitionKey,
    dir: Option<Arc<LogDir>>,
) {
    let full = dir.filter(|dir| dir.device.needs_space());
    match full.map(|dir| dir.device.wait_for_need(false, OPEN_RETRY_DELAY)) {
        Some(relieved) => relieved.await,
        None => tokio::time::sleep(OPEN_RETRY_DELAY).await,
    }
    if let Some(host) = host.upgrade() {
        host.do_send(RetryOpen(key));
    }
}

impl PartitionHost {
    /// Stops and deletes the partitions that are no longer assigned to this broker.
    fn remove_unassigned(&mut self, changed: &MetadataChanged, ctx: &mut Context<Self>) {
        let image = &changed.image;
        let unfinished = &changed.unfinished;
        let gone = self.gone(&changed.delta);
        let mut rules = self.opener.rules(image);
        let mut retired = Vec::new();
        for (key, name, may_have_only_copy) in gone {
            if let Some(mut hosted) = self.partitions.remove(&key) {
                self.replicas
                    .change(&mut hosted.counted, ReplicaState::default());
                if let Some((topic, partition)) = find(image, &key)
                    && !partition.replicas.contains(&self.opener.broker)
                {
                    // Apply the new assignment first, so that delayed requests fail with a leader
                    // change.
                    hosted.update(rules.of(topic), partition);
                }
                hosted.may_have_only_copy = may_have_only_copy;
                retired.push(hosted);
            } else if let Some(pending) = self.pending.get_mut(&key) {
                pending.change = PendingChange::Gone;
                pending.awaited.push(unfinished.clone());
            } else {
                self.forget_offline(key, name);
                self.gauges.remove_offline(&key);
            }
        }
        self.delete(retired, vec![unfinished.clone()], ctx);
    }

    fn forget_offline(&self, (topic, _): PartitionKey, name: TopicPartition) {
        let copy = DeletedReplica::of(&self.image, self.opener.broker, &name, topic);
        let deleted = self.image.topic_by_id(&topic).is_none().then_some(topic);
        self.opener
            .dirs
            .forget_offline(name, deleted, copy, &*self.opener.random);
    }

    /// Returns this host's partitions that were deleted or reassigned to other brokers. Partitions
    /// that the metadata does not mention are not included. The flag is set if the new replicas may
    /// lack committed records.
    fn gone(&self, delta: &Delta) -> Vec<(PartitionKey, TopicPartition, bool)> {
        let broker = self.opener.broker;
        let named = |topic: &TopicImage, index, may_lack_records| {
            let name = TopicPartition::new(Arc::clone(&topic.name), index);
            ((topic.id, index), name, may_lack_records)
        };
        let deleted = delta
            .topics_deleted
            .iter()
            .flat_map(|topic| keys_of(topic).map(|(_, index)| named(topic, index, false)));
        let moved = delta.partitions_changed.iter().filter(|changed| {
            let is_here = |partition: &PartitionImage| partition.replicas.contains(&broker);
            let was_here = changed.before.as_ref().is_some_and(is_here);
            was_here && changed.after().is_some_and(|after| !is_here(after))
        });
        let moved = moved.map(|moved| named(&moved.topic, moved.partition, moved.may_be_unclean()));
        deleted
            .chain(moved)
            .filter(|(key, ..)| self.host_index.has(key))
            .collect()
    }

    /// Returns this host's partitions that are new, or whose assignment or configuration changed.
    fn changed(&self, delta: &Delta, image: &Image) -> Vec<PartitionKey> {
        let created = delta.topics_created.iter().flat_map(|topic| keys_of(topic));
        let changed = delta
            .partitions_changed
            .iter()
            .map(|changed| (changed.topic.id, changed.partition));
        let mut keys: Vec<_> = created
            .chain(changed)
            .filter(|key| self.host_index.has(key))
            .collect();
        for resource in &delta.configs_changed {
            match resource.kind {
                ResourceKind::Topic => {
                    let topic = image.topic(&resource.name);
                    let partitions = topic.into_iter().flat_map(|topic| keys_of(topic));
                    keys.extend(partitions.filter(|key| self.host_index.has(key)));
                }
                // A broker setting can be the default for every topic.
                ResourceKind::Broker => {
                    keys.extend(self.partitions.keys().chain(self.pending.keys()));
                }
                ResourceKind::Group | ResourceKind::ClientMetrics => {}
            }
        }
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    /// Updates the open partitions among `keys`, and marks those being opened as changed. Returns
    /// the rest, which must be opened.
    fn update_partitions(
        &mut self,
        mut keys: Vec<PartitionKey>,
        image: &Image,
    ) -> Vec<PartitionKey> {
        let mut rules = self.opener.rules(image);
        keys.retain(|key| {
            if let Some(hosted) = self.partitions.get_mut(key) {
                if let Some((topic, partition)) = find(image, key) {
                    let rules = rules.of(topic);
                    hosted.update(rules, partition);
                    hosted.correct_directory(*key, partition.directory_of(self.opener.broker));
                    let counted = ReplicaState::of(self.opener.broker, partition, rules.partition);
                    self.replicas.change(&mut hosted.counted, counted);
                }
                return false;
            }
            match self.pending.get_mut(key) {
                Some(pending) if pending.change == PendingChange::None => {
                    pending.change = PendingChange::Changed
                }
                Some(_) => {}
                None => return true,
            }
            false
        });
        keys
    }

    /// Opens the partitions among `keys` that have a replica on this broker.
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
        let pending = || PendingPartition {
            change: PendingChange::None,
            awaited: awaited.to_vec(),
        };
        let openings = self.opener.plan(keys, image);
        for (key, why) in openings.offline {
            self.gauges.add_offline([key]);
            if why.is_transient() {
                self.schedule_retry(key, None, ctx);
            }
        }
        for (key, free) in openings.later {
            self.pending.insert(key, pending());
            let free = free.wait().into_actor(self);
            ctx.spawn(free.map(move |(), host, ctx| {
                if let Some(pending) = host.pending.remove(&key) {
                    host.open_if_wanted(key, &pending.awaited, ctx);
                }
                host.maybe_finish_closing();
            }));
        }
        for job in openings.jobs {
            let keys = job.keys().into_iter();
            self.pending.extend(keys.map(|key| (key, pending())));
            let opened = self.opener.clone().open(job).into_actor(self);
            ctx.spawn(opened.map(|opened, host, ctx| {
                for opened in opened {
                    host.handle_opened(opened, ctx);
                }
                host.gauges.publish(host.partitions.len());
                host.maybe_finish_closing();
            }));
        }
    }

    fn schedule_retry(&mut self, key: PartitionKey, dir: Option<Arc<LogDir>>, ctx: &Context<Self>) {
        if self.retries.insert(key) {
            milena_net::spawn(retry_later(ctx.address().downgrade(), key, dir));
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

    /// Handles the result of opening a partition's log.
    fn handle_opened(&mut self, opened: Opened, ctx: &mut Context<Self>) {
        let Opened { key, name, hosted } = opened;
        let Some(PendingPartition { change, awaited }) = self.pending.remove(&key) else {
            return;
        };
        if change == PendingChange::Gone {
            match hosted {
                Ok(hosted) => self.delete(vec![hosted], awaited.clone(), ctx),
                Err(_) => self.forget_offline(key, name),
            }
            return self.open_if_wanted(key, &awaited, ctx);
        }
        let mut hosted = match hosted {
            Ok(hosted) => hosted,
            Err(NotOpened::Elsewhere) => return self.open_if_wanted(key, &awaited, ctx),
            Err(why) => {
                if why == NotOpened::Transient {
                    self.schedule_retry(key, self.opener.dirs.directory_of(&name), ctx);
                }
                return self.gauges.add_offline([key]);
            }
        };
        if hosted.dir().device.is_offline() {
            // The directory failed while the log was being opened.
            hosted.abandon();
            return self.gauges.add_offline([key]);
        }
        if let Some(closing) = &self.closing {
            if let Some(late) = &closing.late {
                // The `CloseAll` handler is waiting to close this partition.
                let _ = late.send(hosted);
            }
            return;
        }
        self.gauges.remove_offline(&key);
        let image = Arc::clone(&self.image);
        if let Some((topic, partition)) = find(&image, &key) {
            let rules = self.opener.rules(&image).of(topic).partition;
            let counted = ReplicaState::of(self.opener.broker, partition, rules);
            self.replicas.change(&mut hosted.counted, counted);
        }
        self.partitions.insert(key, hosted);
        if change == PendingChange::Changed {
            self.update_partitions(vec![key], &image);
        }
    }

    /// Stops partitions, and deletes their logs or keeps them as copies.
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
        let deleted = remove_all(retired, &self.image, self.opener.clone()).into_actor(self);
        ctx.spawn(deleted.map(|(), host, _| {
            drop(awaited);
            host.deletions -= 1;
            host.maybe_finish_closing();
        }));
    }
}

fn keys_of(topic: &TopicImage) -> impl Iterator<Item = PartitionKey> + '_ {
    (0..)
        .zip(&topic.partitions)
        .map(|(index, _)| (topic.id, index))
}
