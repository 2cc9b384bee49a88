//! Acquires the records of one ShareFetch request from the partitions of its session.
//!
//! The partitions that have records are asked one after the other, because the limits of the
//! request apply to their sum. If none has any, the request waits at all of them, and the first
//! with records completes it. Invariant: records that do not reach the response are made available
//! again, because their [`Delivery`](milena_actors::share_partition::messages::Delivery) is dropped.

use std::sync::Arc;

use tokio::sync::mpsc;

use crate::gateway::Gateway;
use milena_actors::partition::messages::PartitionKey;
use milena_actors::runtime::gather::gather;
use milena_actors::share_partition::messages::{Fetch, FetchReply, FetchResult, ShareRequest};
use milena_coordination::share_partition::AcquireRequest;
use milena_wire::model::Moment;

/// The progress of one request.
pub(super) struct Acquisition<'a> {
    pub(super) gateway: &'a Gateway,
    pub(super) group: &'a Arc<str>,
    /// Its record limit decreases with each delivery.
    pub(super) request: AcquireRequest,
    /// The bytes that a partition must have before it delivers new records. At least 1.
    pub(super) bytes_min: usize,
    /// The bytes that the response may still take.
    pub(super) bytes_max: usize,
    /// The deliveries and errors so far.
    pub(super) results: Vec<(PartitionKey, FetchResult)>,
}

impl Acquisition<'_> {
    /// Acquires records from `partitions`, preferring the first ones. Waits for some until
    /// `deadline`.
    pub(super) async fn run(&mut self, partitions: &[PartitionKey], deadline: Moment) {
        let data = &self.gateway.data;
        let may_wait = data.clock.now() < deadline && !partitions.is_empty() && self.has_room();
        if may_wait && partitions.len() > 1 {
            self.take_available(partitions, deadline).await;
        }
        if may_wait && self.results.is_empty() {
            self.wait(partitions, deadline).await;
        }
        if self.results.is_empty() && (!may_wait || self.bytes_min > 1) {
            self.bytes_min = 1;
            self.take_available(partitions, deadline).await;
        }
    }

    fn has_room(&self) -> bool {
        self.request.records_max > 0 && self.bytes_max > 0
    }

    fn fetch(&self, reply: FetchReply) -> ShareRequest {
        ShareRequest::Fetch(Fetch {
            request: self.request.clone(),
            bytes_min: self.bytes_min,
            bytes_max: self.bytes_max,
            whole_first_batch: self.results.iter().all(|(_, result)| result.is_err()),
            reply,
        })
    }

    fn send(&self, requests: impl IntoIterator<Item = (PartitionKey, ShareRequest)>) {
        self.gateway.shares.router.send(self.group, requests);
    }

    /// Takes the records that are available now. A slow disk can delay this beyond `deadline`, but
    /// only by the timeout of a query.
    async fn take_available(&mut self, partitions: &[PartitionKey], deadline: Moment) {
        let data = &self.gateway.data;
        tokio::select! {
            biased;
            () = self.take_from_all(partitions) => {}
            () = data.alarm.at(deadline + data.limits.query_timeout) => {}
        }
    }

    async fn take_from_all(&mut self, partitions: &[PartitionKey]) {
        // Under load the first partition fills the response, and the others get no message.
        let Some((first, others)) = partitions.split_first() else {
            return;
        };
        self.take_from(*first).await;
        if !self.has_room() {
            return;
        }
        let (slots, gathered) = gather(others.len());
        let probes = slots.into_iter().map(ShareRequest::Probe);
        self.send(others.iter().copied().zip(probes));
        for (key, has_records) in others.iter().zip(gathered.all().await) {
            if has_records == Some(true) {
                self.take_from(*key).await;
            }
        }
    }

    async fn take_from(&mut self, key: PartitionKey) {
        if !self.has_room() {
            return;
        }
        let (slots, gathered) = gather(1);
        let fetch = |slot| (key, self.fetch(FetchReply::Now(slot)));
        self.send(slots.into_iter().map(fetch));
        let Some(Some(result)) = gathered.all().await.pop() else {
            return;
        };
        if let Ok(delivery) = &result {
            self.request.records_max -= delivery.records();
            self.bytes_max = self.bytes_max.saturating_sub(delivery.bytes());
        }
        self.results.push((key, result));
    }

    /// Waits for the first partition that has records or fails.
    async fn wait(&mut self, partitions: &[PartitionKey], deadline: Moment) {
        let (sender, mut receiver) = mpsc::channel(1);
        let fetch =
            |key: &PartitionKey| (*key, self.fetch(FetchReply::Later(*key, sender.clone())));
        self.send(partitions.iter().map(fetch));
        tokio::select! {
            biased;
            result = receiver.recv() => self.results.extend(result),
            () = self.gateway.data.alarm.at(deadline) => {}
        }
    }
}
