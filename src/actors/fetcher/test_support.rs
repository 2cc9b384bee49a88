//! Injects a panic into the replica fetchers, for tests of whole brokers.

use actix::prelude::*;

use super::ReplicaFetchers;
use super::actor::FetcherActor;
use super::replica_fetcher::ReplicaFetcher;

/// Makes every fetcher panic.
#[derive(Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct Panic;

impl Handler<Panic> for ReplicaFetchers {
    type Result = ();

    fn handle(&mut self, panic: Panic, _: &mut Context<Self>) {
        for running in self.running.values() {
            running.fetcher.do_send(panic);
        }
    }
}

impl Handler<Panic> for FetcherActor<ReplicaFetcher> {
    type Result = ();

    fn handle(&mut self, _: Panic, _: &mut Context<Self>) {
        panic!("expected in this test");
    }
}
