//! The host actor that manages the transaction shards of one arbiter.

use std::rc::Rc;
use std::sync::Arc;

use actix::prelude::*;

use super::context::{TransactionContext, TransactionSettings};
use super::markers::MarkerParts;
use super::router::TransactionRouter;
use super::shard::TransactionShardActor;
use crate::coordinator::shards::{RESTART_CHECK_INTERVAL, Shards, Started};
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
    fn reconcile(&mut self, image: &Image) -> Started {
        self.shards.reconcile(image, |args| {
            TransactionShardActor::new(args, Rc::clone(&self.context)).start()
        })
    }
}

impl Actor for TransactionHost {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.run_interval(RESTART_CHECK_INTERVAL, |host, _| {
            if host.shards.has_stopped_shard() {
                host.reconcile(&host.context.metadata.image());
            }
        });
    }
}

impl Handler<MetadataChanged> for TransactionHost {
    type Result = ();

    fn handle(&mut self, changed: MetadataChanged, _: &mut Context<Self>) {
        self.context.set_image(Arc::clone(&changed.image));
        let started = self.reconcile(&changed.image);
        started.delay_change(&self.context.partitions, changed.unfinished);
    }
}
