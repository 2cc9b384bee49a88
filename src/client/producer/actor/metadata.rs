//! Refreshes the producer's topic metadata and releases the records that wait for it.
//!
//! One request is in flight at a time, with a backoff between requests. A parked record is either
//! added to a batch or failed by its deadline.

use std::collections::BTreeSet;
use std::sync::Arc;

use actix::prelude::*;
use tokio::time::Instant;

use super::ProducerActor;
use crate::ClientError;
use crate::cluster::{TopicView, Topics};
use milena_wire::model::ErrorCode;

/// The schedule of metadata refreshes.
pub(super) struct Metadata {
    wanted: BTreeSet<Arc<str>>,
    is_in_flight: bool,
    not_before: Option<Instant>,
    /// The time of the next periodic refresh (`metadata.max.age.ms`).
    refresh: Instant,
    /// The error of the last refresh, if it failed.
    last_error: Option<ClientError>,
}

impl Metadata {
    pub(super) fn new(refresh: Instant) -> Metadata {
        Metadata {
            wanted: BTreeSet::new(),
            is_in_flight: false,
            not_before: None,
            refresh,
            last_error: None,
        }
    }

    /// Schedules a refresh of `topics`.
    pub(super) fn want(&mut self, topics: BTreeSet<Arc<str>>) {
        self.wanted.extend(topics);
    }

    /// Returns the time of the next refresh, or `None` while one is in flight.
    pub(super) fn next_deadline(&self, is_dropped: bool) -> Option<Instant> {
        let refresh = (!is_dropped).then_some(self.refresh);
        let next = self
            .not_before
            .filter(|_| !self.wanted.is_empty())
            .into_iter()
            .chain(refresh)
            .min();
        next.filter(|_| !self.is_in_flight)
    }
}

impl ProducerActor {
    /// Moves parked records into batches where possible.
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
            let fatal = refused.as_ref().filter(|error| !error.is_retriable());
            let last = refused.as_ref().or(self.metadata.last_error.as_ref());
            let is_unknown = self.accumulator.place_parked(topic, now, fatal, last);
            if is_unknown {
                self.metadata.wanted.insert(Arc::clone(name));
            }
        }
        self.parked.retain(|_, topic| topic.parked_due().is_some());
    }

    /// Starts a metadata refresh if one is due.
    pub(super) fn refresh_metadata(&mut self, now: Instant, ctx: &mut Context<Self>) {
        if self.metadata.refresh <= now {
            self.metadata.refresh = now + self.cluster.settings().metadata_max_age;
            let topics = self.accumulator.topics();
            self.metadata.wanted.extend(topics.keys().cloned());
        }
        let is_early = self.metadata.not_before.is_some_and(|then| then > now);
        if self.metadata.wanted.is_empty() || self.metadata.is_in_flight || is_early {
            return;
        }
        self.metadata.is_in_flight = true;
        let requested = std::mem::take(&mut self.metadata.wanted);
        let names = requested.iter().map(|name| name.to_string()).collect();
        let cluster = self.cluster.clone();
        let refresh = async move {
            let deadline = Instant::now() + cluster.settings().request_timeout;
            cluster
                .update_metadata(
                    Topics::Named {
                        names,
                        create: true,
                    },
                    deadline,
                )
                .await
        };
        ctx.spawn(refresh.into_actor(self).map(|result, actor, ctx| {
            actor.handle_refreshed(requested, result);
            actor.run(ctx);
        }));
    }

    fn handle_refreshed(&mut self, requested: BTreeSet<Arc<str>>, result: Result<(), ClientError>) {
        let backoff = self.cluster.settings().retry_backoff;
        self.metadata.is_in_flight = false;
        self.metadata.not_before = Some(Instant::now() + backoff);
        self.metadata.last_error = result.err();
        if self.metadata.last_error.is_some() {
            return self.metadata.want(requested);
        }
        let topics = self.accumulator.topics();
        let view = self.cluster.view();
        for name in requested {
            let topic = topics.get(&name);
            let known = view.topics.get(&*name);
            if let (Some(topic), Some(known)) = (topic, known) {
                self.accumulator.update_metadata(topic, &leaders(known));
            }
        }
    }
}

/// Returns, for each partition in index order, whether it has a leader.
fn leaders(topic: &TopicView) -> Vec<bool> {
    let partitions = topic.partitions.iter().zip(0..);
    // A gap in the indexes would be a broker bug. Treat the partitions after it as unknown.
    partitions
        .take_while(|((index, _), expected)| *index == expected)
        .map(|((_, partition), _)| partition.leader.is_some())
        .collect()
}

fn refusal(name: &str, topic: &TopicView) -> Option<ClientError> {
    let code = topic.error;
    (code != ErrorCode::None).then(|| ClientError::Refused {
        code,
        message: Some(format!("{name}: {}", code.message())),
    })
}
