//! The consumer as a member of its group: carries out what the member decides, and commits.

use std::rc::Rc;
use std::sync::Arc;

use tokio::sync::oneshot;
use tokio::time::Instant;

use super::orders::no_group;
use super::{ConsumerActor, Ctx, Told};
use crate::ClientError;
use crate::OffsetAndMetadata;
use crate::consumer::coordinator::Committed;
use crate::consumer::group::classic::ClassicMember;
use crate::consumer::group::reconciled::ReconciledMember;
use crate::consumer::group::{Member, Step, Subscribed};
use crate::consumer::intake::{Event, Rebalance};
use crate::consumer::listener::{AnyListener, Change};
use crate::consumer::partitions::{Start, Ticket};
use crate::consumer::progress::{Position, Progress};
use crate::consumer::settings::GroupProtocol;
use milena_wire::model::topic_pattern::TopicPattern;
use milena_wire::model::{TopicPartition, Uuid, is_internal};

impl ConsumerActor {
    /// Subscribes to these, and to nothing else.
    pub(in crate::consumer) fn subscribe(
        &mut self,
        subscribed: Subscribed,
        listener: Option<Box<dyn AnyListener>>,
    ) -> Result<(), ClientError> {
        let now = Instant::now();
        let Some(group) = self.settings.group.clone() else {
            let reason = "a subscription needs a group.id; without one, assign partitions";
            return Err(ClientError::Invalid(reason.to_owned()));
        };
        if self.member.is_none() && self.partitions.names().next().is_some() {
            let reason = "partitions are assigned; unsubscribe before you subscribe";
            return Err(ClientError::Invalid(reason.to_owned()));
        }
        // The coordinator of a classic group knows no patterns.
        self.pattern = match &subscribed {
            Subscribed::Pattern(pattern) if group.protocol == GroupProtocol::Classic => {
                let compiled = TopicPattern::new(pattern);
                let invalid = |error| ClientError::Invalid(format!("`{pattern}`: {error}"));
                Some(compiled.map_err(invalid)?)
            }
            _ => None,
        };
        let is_new = self.member.is_none();
        let pause = self.cluster.settings().retry_backoff;
        let member = self.member.get_or_insert_with(|| match group.protocol {
            GroupProtocol::Classic => {
                Box::new(ClassicMember::new(Rc::new(group), pause, now)) as Box<dyn Member>
            }
            GroupProtocol::Consumer => {
                let id = Uuid(self.cluster.random()).to_string();
                Box::new(ReconciledMember::new(&Rc::new(group), id, pause, now))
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
            self.pulse.restart(now);
        }
        self.metadata.is_stale = true;
        self.tell(Event::Listener(listener));
        Ok(())
    }

    /// Topics have come or changed.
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
            let is_lasting = error.is_error() && !crate::error::is_retriable(error);
            is_lasting.then(|| ClientError::Refused {
                code: error,
                message: Some(format!("{name}: {}", error.message())),
            })
        });
        refusals.for_each(|refusal| self.fail(refusal));
        // One that is not there yet is looked for again soon.
        let is_there = |name: &Arc<str>| {
            let topic = view.topics.get(&**name);
            topic.is_some_and(|topic| !crate::error::is_retriable(topic.error))
        };
        self.metadata.is_stale |= !self.topics.iter().all(is_there);
        if let Some(member) = &mut self.member {
            let partitions = |name: &str| {
                let topic = view.topics.get(name)?;
                i32::try_from(topic.partitions.len()).ok()
            };
            member.handle_topics(&partitions, now);
        }
    }

    /// Does what the member has to do now.
    pub(super) fn be_member(&mut self, now: Instant, ctx: &mut Ctx) {
        self.miss_polls(now, ctx);
        let (Some(member), Some(coordinator)) = (&mut self.member, self.coordinator.clone()) else {
            return;
        };
        let steps = member.steps(now);
        coordinator.set_member(member.metadata());
        let left = self.left;
        for step in steps {
            match step {
                Step::Ask(question) => {
                    let coordinator = coordinator.clone();
                    let work = async move { coordinator.put(question).await };
                    let then = move |actor: &mut ConsumerActor, answer, _: &mut Ctx| {
                        if let Some(member) = &mut actor.member
                            && actor.left == left
                        {
                            member.handle_answer(answer, Instant::now());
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
                    self.tell(Event::Rebalance(Rebalance {
                        change: Change::Assigned,
                        partitions,
                        ended: Vec::new(),
                        told: oneshot::channel().0,
                    }));
                }
                Step::Fail(error) => self.fail(error),
            }
        }
    }

    /// Has the program give up partitions, which it does in its next poll.
    fn release(&self, partitions: Vec<TopicPartition>, is_lost: bool, ctx: &mut Ctx) {
        let (told, done) = oneshot::channel();
        let ended = partitions.iter();
        let ended = ended.filter_map(|partition| self.partitions.progress_of(partition).cloned());
        self.tell(Event::Rebalance(Rebalance {
            change: match is_lost {
                true => Change::Lost,
                false => Change::Revoked,
            },
            partitions: partitions.clone(),
            ended: ended.collect(),
            told,
        }));
        let left = self.left;
        let then = move |actor: &mut ConsumerActor, _, _: &mut Ctx| {
            // The partitions of today are not those of an earlier membership.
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

    /// When a program that does not poll is to be given up (`max.poll.interval.ms`).
    pub(super) fn next_missed_poll(&self, now: Instant) -> Option<Instant> {
        let group = self.settings.group.as_ref()?;
        self.member.as_ref().filter(|_| !self.pulse.is_missed())?;
        let since = self.pulse.rests_since().unwrap_or(now);
        since.checked_add(group.poll_interval_max)
    }

    fn miss_polls(&mut self, now: Instant, ctx: &mut Ctx) {
        // A poll began just when the group was to do without the program.
        if self.pulse.is_missed() && self.pulse.rests_since().is_none() {
            self.come_back();
        }
        let is_due = self.next_missed_poll(now).is_some_and(|due| due <= now);
        let (Some(member), Some(coordinator)) = (&mut self.member, &self.coordinator) else {
            return;
        };
        if !is_due {
            return;
        }
        let metadata = member.metadata().clone();
        log::warn!(
            "group {} goes on without a consumer that has not polled for max.poll.interval.ms",
            metadata.group_id
        );
        self.pulse.set_missed(true);
        member.step_out();
        let (coordinator, timeout) = (coordinator.clone(), self.cluster.settings().request_timeout);
        let work = async move { coordinator.leave(metadata, timeout).await };
        self.after(work, |_, (), _| {}, ctx);
    }

    /// The program polls again.
    pub(in crate::consumer) fn come_back(&mut self) {
        self.pulse.set_missed(false);
        if let Some(member) = &mut self.member {
            member.come_back(Instant::now());
        }
    }

    /// Asks where the group was.
    pub(super) fn find_committed(&mut self, asked: Vec<Ticket>, now: Instant, ctx: &mut Ctx) {
        if asked.is_empty() {
            return;
        }
        let Some(coordinator) = self.coordinator.clone() else {
            for ticket in &asked {
                self.partitions.handle_committed(ticket, None);
            }
            return;
        };
        let partitions = asked.iter().map(|ticket| ticket.partition.clone());
        let (partitions, deadline) = (partitions.collect(), self.deadline(now));
        let work = async move { coordinator.committed(partitions, deadline).await };
        let then = move |actor: &mut ConsumerActor, found, _: &mut Ctx| {
            actor.handle_committed(&asked, found);
        };
        self.after(work, then, ctx);
    }

    fn handle_committed(&mut self, asked: &[Ticket], found: Result<Committed, ClientError>) {
        for ticket in asked {
            let said = found.as_ref().ok();
            let Some(committed) = said.and_then(|found| found.get(&ticket.partition)) else {
                self.partitions.handle_unanswered(ticket, Instant::now());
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

    /// Commits what is done, if its time has come (`auto.commit.interval.ms`).
    pub(super) fn commit_done(&mut self, now: Instant, ctx: &mut Ctx) {
        let is_due = self.commit_at.is_some_and(|at| at <= now);
        let (Some(interval), true) = (self.settings.auto_commit, is_due) else {
            return;
        };
        self.commit_at = now.checked_add(interval);
        let (news, offsets) = self.take_news();
        let Some(coordinator) = self.coordinator.clone().filter(|_| !news.is_empty()) else {
            return;
        };
        let deadline = now + interval.max(self.cluster.settings().retry_backoff_max);
        let committer = coordinator.committer();
        let work = async move { coordinator.commit(committer, offsets, deadline).await };
        let then = move |_: &mut ConsumerActor, committed: Result<(), ClientError>, _: &mut Ctx| {
            if let Err(error) = committed {
                log::warn!("offsets are committed later: {error}");
                news.iter().for_each(|progress| progress.forget_committed());
            }
        };
        self.after(work, then, ctx);
    }

    /// What is done and not committed.
    pub(super) fn take_news(
        &self,
    ) -> (Vec<Arc<Progress>>, Vec<(TopicPartition, OffsetAndMetadata)>) {
        let news = self.partitions.progress().filter_map(|progress| {
            let next = progress.take_news()?.into();
            Some((Arc::clone(progress), (progress.partition().clone(), next)))
        });
        news.unzip()
    }

    /// Commits these offsets, or everything the program was given.
    pub(in crate::consumer) fn commit(
        &mut self,
        offsets: Option<Vec<(TopicPartition, OffsetAndMetadata)>>,
        told: Told<()>,
        ctx: &mut Ctx,
    ) {
        let Some(coordinator) = self.coordinator.clone() else {
            let _ = told.send(Err(no_group()));
            return;
        };
        let offsets = offsets.unwrap_or_else(|| {
            let progress = self.partitions.progress();
            let next =
                progress.map(|progress| (progress.partition().clone(), progress.taken().into()));
            next.collect()
        });
        let deadline = self.deadline(Instant::now());
        let committer = coordinator.committer();
        let work = async move { coordinator.commit(committer, offsets, deadline).await };
        self.after(work, |_, committed, _| drop(told.send(committed)), ctx);
    }
}

impl From<Position> for OffsetAndMetadata {
    fn from(position: Position) -> OffsetAndMetadata {
        let mut next = OffsetAndMetadata::from(position.offset);
        next.leader_epoch = position.leader_epoch;
        next
    }
}
