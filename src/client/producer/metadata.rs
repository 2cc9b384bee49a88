//! What the producer asks about topics: their partitions, and who leads them.
//!
//! One question at a time, and a pause between them. Invariant: records that wait for a topic get a place,
//! or a reason, by their own time.

use std::collections::BTreeSet;
use std::sync::Arc;

use actix::prelude::*;
use tokio::time::Instant;

use super::actor::ProducerActor;
use crate::ClientError;
use crate::cluster::{TopicView, Topics};
use milena_wire::model::ErrorCode;

/// See the module.
pub(super) struct Metadata {
    wanted: BTreeSet<Arc<str>>,
    is_asking: bool,
    not_before: Option<Instant>,
    /// When everything is asked anew (`metadata.max.age.ms`).
    refresh: Instant,
    /// Why the last question had no answer.
    last_error: Option<ClientError>,
}

impl Metadata {
    pub(super) fn new(refresh: Instant) -> Metadata {
        Metadata {
            wanted: BTreeSet::new(),
            is_asking: false,
            not_before: None,
            refresh,
            last_error: None,
        }
    }

    /// Something about these topics is not known, or may have changed.
    pub(super) fn want(&mut self, topics: BTreeSet<Arc<str>>) {
        self.wanted.extend(topics);
    }

    /// When there is something to ask, unless somebody asks.
    pub(super) fn next_deadline(&self, is_left: bool) -> Option<Instant> {
        let refresh = (!is_left).then_some(self.refresh);
        let wanted = self.not_before.filter(|_| !self.wanted.is_empty());
        let next = wanted.into_iter().chain(refresh).min();
        next.filter(|_| !self.is_asking)
    }
}

impl ProducerActor {
    /// Finds places for records that wait with their topics.
    pub(super) fn place_parked(&mut self, now: Instant) {
        for (name, topic) in &self.parked {
            let refused =
                {
                    let view = self.cluster.view();
                    let known = view.topics.get(&**name);
                    match known {
                        Some(known) => refusal(name, known),
                        None => self.metadata.last_error.clone().filter(|error| {
                            error.code() == Some(ErrorCode::SaslAuthenticationFailed)
                        }),
                    }
                };
            let lasting = refused.as_ref().filter(|error| !error.is_retriable());
            let last = refused.as_ref().or(self.metadata.last_error.as_ref());
            let is_unknown = self.accumulator.place_parked(topic, now, lasting, last);
            if is_unknown {
                self.metadata.wanted.insert(Arc::clone(name));
            }
        }
        self.parked.retain(|_, topic| topic.parked_due().is_some());
    }

    /// Asks what is wanted, if it is time.
    pub(super) fn ask_metadata(&mut self, now: Instant, ctx: &mut Context<Self>) {
        if self.metadata.refresh <= now {
            self.metadata.refresh = now + self.cluster.settings().metadata_max_age;
            let topics = self.accumulator.topics();
            self.metadata.wanted.extend(topics.keys().cloned());
        }
        let is_early = self.metadata.not_before.is_some_and(|then| then > now);
        if self.metadata.wanted.is_empty() || self.metadata.is_asking || is_early {
            return;
        }
        self.metadata.is_asking = true;
        let asked = std::mem::take(&mut self.metadata.wanted);
        let names = asked.iter().map(|name| name.to_string()).collect();
        let cluster = self.cluster.clone();
        let answered = async move {
            let deadline = Instant::now() + cluster.settings().request_timeout;
            let create = true;
            cluster
                .learn(Topics::Named { names, create }, deadline)
                .await
        };
        ctx.spawn(answered.into_actor(self).map(|answer, actor, ctx| {
            actor.learnt(asked, answer);
            actor.run(ctx);
        }));
    }

    fn learnt(&mut self, asked: BTreeSet<Arc<str>>, answer: Result<(), ClientError>) {
        let pause = self.cluster.settings().retry_backoff;
        self.metadata.is_asking = false;
        self.metadata.not_before = Some(Instant::now() + pause);
        self.metadata.last_error = answer.err();
        if self.metadata.last_error.is_some() {
            return self.metadata.want(asked);
        }
        let (topics, view) = (self.accumulator.topics(), self.cluster.view());
        for name in asked {
            let (topic, known) = (topics.get(&name), view.topics.get(&*name));
            if let (Some(topic), Some(known)) = (topic, known) {
                self.accumulator.learn(topic, &leaders(known));
            }
        }
    }
}

/// Which partitions have leaders, from the first on.
fn leaders(topic: &TopicView) -> Vec<bool> {
    let partitions = topic.partitions.iter().zip(0..);
    // A gap would be a fault of the broker's; what is behind it is not known.
    let partitions = partitions.take_while(|((index, _), expected)| *index == expected);
    let leaders = partitions.map(|((_, partition), _)| partition.leader.is_some());
    leaders.collect()
}

fn refusal(name: &str, topic: &TopicView) -> Option<ClientError> {
    let code = topic.error;
    (code != ErrorCode::None).then(|| ClientError::Refused {
        code,
        message: Some(format!("{name}: {}", code.message())),
    })
}
