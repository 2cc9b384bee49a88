//! Asks the coordinators of transactions about the partitions that are written to here, or has them added
//! (KIP-890, Kafka's `AddPartitionsToTxnManager`).
//!
//! Partitions and the coordinators of groups send a question for each first write. Invariant: of a
//! transactional id one question is under way; what comes meanwhile is asked together with the next, so
//! that a transaction over many partitions costs its coordinator few records.

mod coordinators;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use arc_swap::ArcSwap;

use self::coordinators::Coordinators;
use super::router::TransactionRouter;
use crate::partition::verifying::Verify;
use crate::runtime::clock::Clock;
use milena_coordination::transaction::messages::{AddPartitions, ClientVersion, TransactionError};
use milena_metadata::Image;
use milena_net::Network;
use milena_net::connector::Random;
use milena_wire::model::{BrokerId, ClusterId, ProducerEpoch, ProducerId};

/// What the verifier is made of.
pub struct VerifierParts {
    /// This broker.
    pub broker: BrokerId,
    /// The cluster that other brokers must belong to.
    pub cluster_id: ClusterId,
    /// The metadata that hosts were told last.
    pub told: Arc<ArcSwap<Image>>,
    /// The coordinators that are here.
    pub router: TransactionRouter,
    /// The time.
    pub clock: Clock,
    /// Over which the others are reached.
    pub network: Arc<dyn Network>,
    /// For the pauses between attempts to connect.
    pub random: Random,
    /// The listener through which brokers reach each other.
    pub listener: Arc<str>,
    /// How long another broker may take for an answer.
    pub timeout: Duration,
    /// `transaction.partition.verification.enable`: whether producers that add partitions themselves are
    /// asked about.
    pub verifies: Arc<dyn Fn() -> bool + Send + Sync>,
    /// `add.partitions.to.txn.retry.backoff.ms` and `…max.ms`: how often and how long adding is tried while
    /// the transaction before is ending.
    pub retry: (Duration, Duration),
}

/// See the module.
pub struct Verifier {
    coordinators: Coordinators,
    verifies: Arc<dyn Fn() -> bool + Send + Sync>,
    /// What waits, by transactional id; an id without a question under way is not here.
    waiting: HashMap<Arc<str>, Vec<Verify>>,
}

impl Verifier {
    /// Nobody has asked yet.
    pub fn new(parts: VerifierParts) -> Verifier {
        Verifier {
            verifies: Arc::clone(&parts.verifies),
            coordinators: Coordinators::new(parts),
            waiting: HashMap::new(),
        }
    }

    /// Asks about what waits of a transactional id, as far as it is of one kind.
    fn ask(&mut self, id: Arc<str>, ctx: &mut Context<Self>) {
        let waiting = self.waiting.remove(&id).unwrap_or_default();
        let Some(first) = waiting.first() else {
            return;
        };
        let kind = kind_of(first);
        let (asked, later): (Vec<Verify>, Vec<Verify>) = waiting
            .into_iter()
            .partition(|verify| kind_of(verify) == kind);
        self.waiting.insert(Arc::clone(&id), later);
        let (adds, producer_id, producer_epoch) = kind;
        let partitions = asked.iter().map(|verify| {
            let partition = &verify.partition;
            (Arc::clone(&partition.topic), partition.partition)
        });
        let question = AddPartitions {
            producer_id,
            producer_epoch,
            partitions: partitions.collect(),
            verify_only: !adds,
            version: match adds {
                true => ClientVersion::V2,
                false => ClientVersion::V1,
            },
        };
        let answer = self.coordinators.ask(Arc::clone(&id), question);
        ctx.spawn(answer.into_actor(self).map(move |answers, verifier, ctx| {
            let mut answers = answers.into_iter();
            for verify in asked {
                let missing = Err(TransactionError::CoordinatorNotAvailable);
                verify.slot.answer(answers.next().unwrap_or(missing));
            }
            verifier.ask(id, ctx);
        }));
    }
}

/// What one question can be about: whether partitions are added, and whose transaction it is.
fn kind_of(verify: &Verify) -> (bool, ProducerId, ProducerEpoch) {
    let adds = verify.transaction.adds;
    (adds, verify.producer_id, verify.producer_epoch)
}

impl Actor for Verifier {
    type Context = Context<Self>;
}

impl Handler<Verify> for Verifier {
    type Result = ();

    fn handle(&mut self, verify: Verify, ctx: &mut Context<Self>) {
        if !verify.transaction.adds && !(self.verifies)() {
            return verify.slot.answer(Ok(()));
        }
        let id = Arc::clone(&verify.transaction.id);
        if let Some(waiting) = self.waiting.get_mut(&id) {
            return waiting.push(verify);
        }
        self.waiting.insert(Arc::clone(&id), vec![verify]);
        // The context comes to it when its mailbox is empty: the other partitions of a request are there.
        let turn = actix::fut::ready::<_>(());
        ctx.spawn(turn.map(|(), verifier: &mut Verifier, ctx| verifier.ask(id, ctx)));
    }
}
