//! The host of the transaction shards of one arbiter.

use std::rc::Rc;
use std::sync::Arc;

use super::context::{TransactionContext, TransactionSettings};
use super::markers::MarkerParts;
use super::router::TransactionRouter;
use super::shard::TransactionShardActor;
use crate::coordinator::host::{Coordinator, ShardArgs, ShardHost};
use crate::partition::host::{HostIndex, PartitionRouter};
use milena_metadata::Image;
use milena_wire::model::{BrokerId, TRANSACTION_STATE, Uuid};

/// The host of the transaction coordinator.
pub type TransactionHost = ShardHost<TransactionContext>;

impl TransactionHost {
    /// Creates a host without shards. Its shards are registered in `router`.
    pub fn new(
        host_index: HostIndex,
        settings: TransactionSettings,
        markers: MarkerParts,
        router: TransactionRouter,
    ) -> TransactionHost {
        ShardHost::of(
            TransactionContext::new(settings, markers),
            host_index,
            router,
        )
    }
}

impl Coordinator for TransactionContext {
    type Shard = TransactionShardActor;

    const TOPIC: &str = TRANSACTION_STATE;

    fn broker(&self) -> (BrokerId, Uuid) {
        (self.settings.broker, self.settings.incarnation)
    }

    fn partitions(&self) -> &PartitionRouter {
        &self.partitions
    }

    fn new_shard(self: Rc<Self>, args: ShardArgs) -> TransactionShardActor {
        TransactionShardActor::new(args, self)
    }

    fn set_image(&self, image: Arc<Image>) {
        self.markers.set_image(&image);
        self.metadata.set_image(image);
    }
}
