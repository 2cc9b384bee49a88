//! Verifies with the transaction coordinator that a local partition is part of a transaction, or
//! adds it (KIP-890, Kafka's `AddPartitionsToTxnManager`).
//!
//! Partitions and group shards send a [`Verify`] for the first write of each transaction.
//! Invariant: at most one request per transactional id is in flight. Later ones are batched into
//! the next request, so a transaction over many partitions costs its coordinator few records.

mod coordinators;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use arc_swap::ArcSwap;

use self::coordinators::Coordinators;
use super::router::TransactionRouter;
use crate::control_plane::MetadataChanged;
use crate::coordinator::peers::PeerSettings;
use crate::partition::txn_verification::Verify;
use crate::runtime::clock::Clock;
use milena_coordination::transaction::messages::{AddPartitions, ClientVersion, TransactionError};
use milena_metadata::Image;
use milena_wire::model::{BrokerId, ProducerEpoch, ProducerId};

/// The dependencies of the verifier.
pub struct VerifierParts {
    pub broker: BrokerId,
    /// The latest metadata image that was delivered to the hosts.
    pub image: Arc<ArcSwap<Image>>,
    /// The transaction shards on this broker.
    pub router: TransactionRouter,
    pub clock: Clock,
    pub peers: PeerSettings,
    /// `transaction.partition.verification.enable`: whether to verify producers that send
    /// AddPartitionsToTxn themselves.
    pub verifies: Arc<dyn Fn() -> bool + Send + Sync>,
    /// `add.partitions.to.txn.retry.backoff.ms` and `…max.ms`: the backoff and the time limit for
    /// retrying CONCURRENT_TRANSACTIONS.
    pub retry: (Duration, Duration),
}

/// Batches verification requests by transactional id.
pub struct Verifier {
    coordinators: Coordinators,
    verifies: Arc<dyn Fn() -> bool + Send + Sync>,
    /// Queued verifications. An id has an entry exactly while it has a request scheduled or in
    /// flight.
    waiting: HashMap<Arc<str>, Vec<Verify>>,
}

impl Verifier {
    pub fn new(parts: VerifierParts) -> Verifier {
        Verifier {
            verifies: Arc::clone(&parts.verifies),
            coordinators: Coordinators::new(parts),
            waiting: HashMap::new(),
        }
    }

    /// Sends one request for all queued verifications of `id` that are compatible with the oldest.
    fn send(&mut self, id: Arc<str>, ctx: &mut Context<Self>) {
        let waiting = self.waiting.remove(&id).unwrap_or_default();
        let Some(first) = waiting.first() else {
            return;
        };
        let kind = kind_of(first);
        let (batch, later): (Vec<Verify>, Vec<Verify>) = waiting
            .into_iter()
            .partition(|verify| kind_of(verify) == kind);
        self.waiting.insert(Arc::clone(&id), later);
        let (adds, producer_id, producer_epoch) = kind;
        let partitions = batch.iter().map(|verify| {
            let partition = &verify.partition;
            (Arc::clone(&partition.topic), partition.partition)
        });
        let request = AddPartitions {
            producer_id,
            producer_epoch,
            partitions: partitions.collect(),
            verify_only: !adds,
            version: if adds {
                ClientVersion::V2
            } else {
                ClientVersion::V1
            },
        };
        let response = self.coordinators.send(Arc::clone(&id), request);
        ctx.spawn(
            response
                .into_actor(self)
                .map(move |results, verifier, ctx| {
                    let mut results = results.into_iter();
                    for verify in batch {
                        let missing = Err(TransactionError::CoordinatorNotAvailable);
                        verify.slot.reply(results.next().unwrap_or(missing));
                    }
                    verifier.send(id, ctx);
                }),
        );
    }
}

/// Verifications can share a request if they agree on adding and on the producer id and epoch.
fn kind_of(verify: &Verify) -> (bool, ProducerId, ProducerEpoch) {
    let adds = verify.transaction.adds;
    (adds, verify.producer_id, verify.producer_epoch)
}

impl Actor for Verifier {
    type Context = Context<Self>;
}

impl Handler<MetadataChanged> for Verifier {
    type Result = ();

    fn handle(&mut self, changed: MetadataChanged, _: &mut Context<Self>) {
        self.coordinators.retain_alive(&changed.image);
    }
}

impl Handler<Verify> for Verifier {
    type Result = ();

    fn handle(&mut self, verify: Verify, ctx: &mut Context<Self>) {
        if !verify.transaction.adds && !(self.verifies)() {
            return verify.slot.reply(Ok(()));
        }
        let id = Arc::clone(&verify.transaction.id);
        if let Some(waiting) = self.waiting.get_mut(&id) {
            return waiting.push(verify);
        }
        self.waiting.insert(Arc::clone(&id), vec![verify]);
        // Spawned futures run after the mailbox is drained, which batches the partitions of one
        // Produce request.
        let turn = actix::fut::ready::<_>(());
        ctx.spawn(turn.map(|(), verifier: &mut Verifier, ctx| verifier.send(id, ctx)));
    }
}
