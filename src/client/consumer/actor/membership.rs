//! Group membership and offset commits: executes the steps that the [`Member`] state machine
//! returns.

use std::rc::Rc;
use std::sync::Arc;

use tokio::sync::oneshot;
use tokio::time::Instant;

use super::commands::no_group;
use super::{ConsumerActor, Ctx, Reply};
use crate::ClientError;
use crate::OffsetAndMetadata;
use crate::consumer::coordinator::Committed;
use crate::consumer::fetch_buffer::{Event, Rebalance};
use crate::consumer::group::classic::ClassicMember;
use crate::consumer::group::consumer_group::ConsumerProtocolMember;
use crate::consumer::group::{Member, Step, Subscribed};
use crate::consumer::listener::{AnyListener, Change};
use crate::consumer::partitions::{Start, Ticket};
use crate::consumer::progress::{Position, Progress};
use crate::consumer::settings::GroupProtocol;
use milena_patterns::topic_pattern::TopicPattern;
use milena_wire::model::{TopicPartition, Uuid, is_internal};

impl ConsumerActor {
    /// Replaces the subscription.
    pub(in crate::consumer) fn subscribe(
        &mut self,
        subscribed: Subscribed,
        listener: Option<Box<dyn AnyListener>>,
    ) -> Result<(), ClientError> {
        let now = Instant::now();
        let Some(group) = self.settings.group.clone() else {
            let reason = "subscribing requires group.id; set it, or assign partitions manually";
            return Err(ClientError::Invalid(reason.to_owned()));
        };
        if self.member.is_none() && self.partitions.names().next().is_some() {
            let reason =
                "cannot subscribe while partitions are assigned manually; unsubscribe first";
            return Err(ClientError::Invalid(reason.to_owned()));
        }
        // The classic protocol has no server-side patterns, so the client does the matching.
        self.pattern = match &subscribed {
            Subscribed::Pattern(pattern) if group.protocol == GroupProtocol::Classic => {
                let compiled = TopicPattern::new(pattern);
                let invalid = |error| ClientError::Invalid(format!("`{pattern}`: {error}"));
                Some(compiled.map_err(invalid)?)
            }
            _ => None,
        };
        let is_new = self.member.is_none();
        let backoff = self.cluster.settings().retry_backoff;
        let member = self.member.get_or_insert_with(|| match group.protocol {
            GroupProtocol::Classic => {
                Box::new(ClassicMember::new(Rc::new(group), backoff, now)) as Box<dyn Member>
            }
            GroupProtocol::Consumer => {
                let id = Uuid(self.cluster.random()).to_string();
                Box::new(ConsumerProtocolMember::new(
                    &Rc::new(group),
                    id,
                    backoff,
                    now,
                ))
            }
        });
        match &subscribed {
            Subscribed::Topics(topics) => self.topics.clone_from(topics),
            Subscribed::Pattern(_) => self.topics.clear(),
        }
        if self.pattern.is_none() {
            member.subscribe(subscribed, now);
        }
        if is_new {
            self.poll_timer.restart(now);
        }
        self.metadata.is_stale = true;
        self.notify(Event::Listener(listener));
        Ok(())
    }

    /// Updates the subscription and the member after a metadata refresh.
    pub(super) fn handle_topics(&mut self, now: Instant) {
        let view = self.cluster.view();
        if let Some(pattern) = &self.pattern {
            let names = view.topics.iter().filter(|(name, topic)| {
                !topic.is_internal && !is_internal(name) && pattern.matches(name)
            });
            self.topics = names.map(|(name, _)| Arc::from(name.as_str())).collect();
            if let Some(member) = &mut self.member {
                member.subscribe(Subscribed::Topics(self.topics.clone()), now);
            }
        }
        let refusals = self.topics.iter().filter_map(|name| {
            let error = view.topics.get(&**name)?.error;
            let is_fatal = error.is_error() && !error.is_retriable();
            is_fatal.then(|| ClientError::Refused {
                code: error,
                message: Some(format!("{name}: {}", error.message())),
            })
        });
        for refusal in refusals {
            self.fail(refusal);
        }
        // Refresh again soon if a subscribed topic does not exist yet.
        let exists = |name: &Arc<str>| {
            let topic = view.topics.get(&**name);
            topic.is_some_and(|topic| !topic.error.is_retriable())
        };
        self.metadata.is_stale |= !self.topics.iter().all(exists);
        if let Some(member) = &mut self.member {
            let partitions = |name: &str| {
                let topic = view.topics.get(name)?;
                i32::try_from(topic.partitions.len()).ok()
            };
            member.handle_topics(&partitions, now);
        }
    }

    /// Executes the member's pending steps.
    pub(super) fn drive_member(&mut self, now: Instant, ctx: &mut Ctx) {
        self.check_poll_timeout(now, ctx);
        let (Some(member), Some(coordinator)) = (&mut self.member, self.coordinator.clone()) else {
            return;
        };
        let steps = member.steps(now);
        coordinator.set_member(member.metadata());
        let left = self.left;
        for step in steps {
            match step {
                Step::Request(request) => {
                    let coordinator = coordinator.clone();
                    let work = async move { coordinator.send_request(request).await };
                    let then = move |actor: &mut ConsumerActor, response, _: &mut Ctx| {
                        if let Some(member) = &mut actor.member
                            && actor.left == left
                        {
                            member.handle_response(response, Instant::now());
                        }
                    };
                    self.after(work, then, ctx);
                }
                Step::Release {
                    partitions,
                    is_lost,
                } => self.release(partitions, is_lost, ctx),
                Step::Take(partitions) => {
                    self.partitions.add(&partitions, Start::Committed);
                    self.notify(Event::Rebalance(Rebalance {
                        change: Change::Assigned,
                        partitions,
                        ended: Vec::new(),
                        reply: oneshot::channel().0,
                    }));
                }
                Step::Fail(error) => self.fail(error),
            }
        }
    }

    /// Revokes partitions. The application sees the revocation in its next poll.
    fn release(&self, partitions: Vec<TopicPartition>, is_lost: bool, ctx: &mut Ctx) {
        let (reply, done) = oneshot::channel();
        let ended = partitions
            .iter()
            .filter_map(|partition| self.partitions.progress_of(partition).cloned());
        self.notify(Event::Rebalance(Rebalance {
            change: if is_lost {
                Change::Lost
            } else {
                Change::Revoked
            },
            partitions: partitions.clone(),
            ended: ended.collect(),
            reply,
        }));
        let left = self.left;
        let then = move |actor: &mut ConsumerActor, _, _: &mut Ctx| {
            // Ignore the completion of a revocation from an earlier membership.
            if actor.left != left {
                return;
            }
            actor.partitions.remove(&partitions);
            if let Some(member) = &mut actor.member {
                member.handle_released(Instant::now());
            }
        };
        self.after(done, then, ctx);
    }

    /// Returns the time at which `max.poll.interval.ms` expires.
    pub(super) fn poll_deadline(&self, now: Instant) -> Option<Instant> {
        let group = self.settings.group.as_ref()?;
        self.member
            .as_ref()
            .filter(|_| !self.poll_timer.is_expired())?;
        let since = self.poll_timer.idle_since().unwrap_or(now);
        since.checked_add(group.poll_interval_max)
    }

    fn check_poll_timeout(&mut self, now: Instant, ctx: &mut Ctx) {
        // A poll started just as the interval expired.
        if self.poll_timer.is_expired() && self.poll_timer.idle_since().is_none() {
            self.resume_polling();
        }
        let is_due = self.poll_deadline(now).is_some_and(|due| due <= now);
        let (Some(member), Some(coordinator)) = (&mut self.member, &self.coordinator) else {
            return;
        };
        if !is_due {
            return;
        }
        let metadata = member.metadata().clone();
        log::warn!(
            "consumer is leaving group {}: no poll within max.poll.interval.ms; increase it or reduce max.poll.records",
            metadata.group_id
        );
        self.poll_timer.set_expired(true);
        member.leave_on_poll_timeout();
        let coordinator = coordinator.clone();
        let timeout = self.cluster.settings().request_timeout;
        let work = async move { coordinator.leave(metadata, timeout).await };
        self.after(work, |_, (), _| {}, ctx);
    }

    /// Rejoins the group when the application polls again after exceeding `max.poll.interval.ms`.
    pub(in crate::consumer) fn resume_polling(&mut self) {
        self.poll_timer.set_expired(false);
        if let Some(member) = &mut self.member {
            member.resume_polling(Instant::now());
        }
    }

    /// Fetches the group's committed offsets for partitions that need a position.
    pub(super) fn find_committed(&mut self, tickets: Vec<Ticket>, now: Instant, ctx: &mut Ctx) {
        if tickets.is_empty() {
            return;
        }
        let Some(coordinator) = self.coordinator.clone() else {
            for ticket in &tickets {
                self.partitions.handle_committed(ticket, None);
            }
            return;
        };
        let partitions = tickets
            .iter()
            .map(|ticket| ticket.partition.clone())
            .collect();
        let deadline = self.deadline(now);
        let work = async move { coordinator.committed(partitions, deadline).await };
        let then = move |actor: &mut ConsumerActor, found, _: &mut Ctx| {
            actor.handle_committed(&tickets, found);
        };
        self.after(work, then, ctx);
    }

    fn handle_committed(&mut self, tickets: &[Ticket], found: Result<Committed, ClientError>) {
        for ticket in tickets {
            let offsets = found.as_ref().ok();
            let Some(committed) = offsets.and_then(|found| found.get(&ticket.partition)) else {
                self.partitions
                    .handle_lookup_failure(ticket, Instant::now());
                continue;
            };
            let committed = committed.as_ref().map(|next| Position {
                offset: next.offset,
                leader_epoch: next.leader_epoch,
            });
            if let Some(error) = self.partitions.handle_committed(ticket, committed) {
                self.fail(error);
            }
        }
        if let Err(error) = found {
            self.report(error);
        }
    }

    /// Commits the processed offsets if `auto.commit.interval.ms` has elapsed.
    pub(super) fn auto_commit(&mut self, now: Instant, ctx: &mut Ctx) {
        let is_due = self.commit_at.is_some_and(|at| at <= now);
        let Some(interval) = self.settings.auto_commit.filter(|_| is_due) else {
            return;
        };
        self.commit_at = now.checked_add(interval);
        let (uncommitted, offsets) = self.take_uncommitted();
        let Some(coordinator) = self.coordinator.clone().filter(|_| !uncommitted.is_empty()) else {
            return;
        };
        let deadline = now + interval.max(self.cluster.settings().retry_backoff_max);
        let committer = coordinator.committer();
        let work = async move { coordinator.commit(committer, offsets, deadline).await };
        let then = move |_: &mut ConsumerActor, committed: Result<(), ClientError>, _: &mut Ctx| {
            if let Err(error) = committed {
                log::warn!("automatic offset commit failed and will be retried: {error}");
                uncommitted
                    .iter()
                    .for_each(|progress| progress.forget_committed());
            }
        };
        self.after(work, then, ctx);
    }

    /// Returns the offsets that are processed but not yet committed, and marks them as committed.
    pub(super) fn take_uncommitted(
        &self,
    ) -> (Vec<Arc<Progress>>, Vec<(TopicPartition, OffsetAndMetadata)>) {
        self.partitions
            .progress()
            .filter_map(|progress| {
                let next = progress.take_uncommitted()?.into();
                Some((Arc::clone(progress), (progress.partition().clone(), next)))
            })
            .unzip()
    }

    /// Commits `offsets`, or the positions of all assigned partitions if `None`.
    pub(in crate::consumer) fn commit(
        &mut self,
        offsets: Option<Vec<(TopicPartition, OffsetAndMetadata)>>,
        reply: Reply<()>,
        ctx: &mut Ctx,
    ) {
        let Some(coordinator) = self.coordinator.clone() else {
            let _ = reply.send(Err(no_group()));
            return;
        };
        let offsets = offsets.unwrap_or_else(|| {
            let progress = self.partitions.progress();
            progress
                .map(|progress| (progress.partition().clone(), progress.taken().into()))
                .collect()
        });
        let deadline = self.deadline(Instant::now());
        let committer = coordinator.committer();
        let work = async move { coordinator.commit(committer, offsets, deadline).await };
        self.after(work, |_, committed, _| drop(reply.send(committed)), ctx);
    }
}

impl From<Position> for OffsetAndMetadata {
    fn from(position: Position) -> OffsetAndMetadata {
        let mut next = OffsetAndMetadata::from(position.offset);
        next.leader_epoch = position.leader_epoch;
        next
    }
}
