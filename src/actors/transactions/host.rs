//! The host actor that manages the transaction shards of one arbiter.

use std::rc::Rc;
use std::sync::Arc;

use actix::prelude::*;

use super::context::{TransactionContext, TransactionSettings};
use super::markers::MarkerParts;
use super::router::TransactionRouter;
use super::shard::TransactionShardActor;
use crate::coordinator::shards::{LOOK_INTERVAL, Shards, Started};
use crate::partition::host::Share;
use crate::quorum::metadata::MetadataChanged;
use milena_metadata::Image;
use milena_wire::model::TRANSACTION_STATE;

/// Applies metadata changes to the transaction shards of one arbiter, and restarts shards that
/// panic.
pub struct TransactionHost {
    context: Rc<TransactionContext>,
    shards: Shards<TransactionShardActor>,
}

impl TransactionHost {
    /// Creates a host without shards. Its shards are registered in `router`.
    pub fn new(
        share: Share,
        settings: TransactionSettings,
        markers: MarkerParts,
        router: TransactionRouter,
    ) -> TransactionHost {
        let broker = (settings.broker, settings.incarnation);
        TransactionHost {
            context: Rc::new(TransactionContext::new(settings, markers)),
            shards: Shards::new(share, TRANSACTION_STATE, broker, router),
        }
    }
    fn settle(&mut self, image: &Image) -> Started {
        self.shards.settle(image, |beginning| {
            TransactionShardActor::new(beginning, Rc::clone(&self.context)).start()
        })
    }
}

impl Actor for TransactionHost {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.run_interval(LOOK_INTERVAL, |host, _| {
            if host.shards.is_one_lost() {
                host.settle(&host.context.image());
            }
        });
    }
}

impl Handler<MetadataChanged> for TransactionHost {
    type Result = ();

    fn handle(&mut self, changed: MetadataChanged, _: &mut Context<Self>) {
        self.context.set_image(Arc::clone(&changed.image));
        let started = self.settle(&changed.image);
        started.hold_back(&self.context.partitions, changed.unfinished);
    }
}
