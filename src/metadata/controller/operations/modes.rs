//! Maintenance mode, and the rules for draining and decommissioned brokers.
//!
//! A mode belongs to the broker id rather than to a registration, so it survives restarts.

use crate::controller::Planner;
use crate::controller::requests::BrokerRegistration;
use crate::image::{Image, PartitionImage};
use crate::records::{BrokerMode, MetadataRecord};
use crate::refusal::Refusal;
use milena_wire::model::BrokerId;
use milena_wire::model::operations::Goal;

impl Planner<'_, '_> {
    /// Starts or ends maintenance mode, and moves the leaderships in the same log entry.
    pub(super) fn set_maintenance(&mut self, broker: BrokerId, is_on: bool) -> Result<(), Refusal> {
        self.registered(broker)?;
        if self.image().operations.is_in_maintenance(broker) == is_on {
            return Ok(());
        }
        let mode = if is_on {
            BrokerMode::Maintenance
        } else {
            BrokerMode::Active
        };
        self.write(MetadataRecord::BrokerMode { id: broker, mode });
        let is_affected = |_: &Image, partition: &PartitionImage| partition.isr.contains(&broker);
        self.change_partitions(is_affected, |builder| {
            builder.prefers_first = !is_on && builder.replicas.first() == Some(&broker);
        });
        Ok(())
    }

    pub(super) fn recommission(&mut self, broker: BrokerId) -> Result<(), Refusal> {
        let operations = &self.image().operations;
        if operations.is_draining(broker) {
            return Err(Refusal::InvalidRequest(format!(
                "Broker {broker} is still being drained. To keep it, run: milena balance cancel"
            )));
        }
        if !operations.decommissioned.contains_key(&broker) {
            let message = format!("Broker {broker} is not decommissioned.");
            return Err(Refusal::InvalidRequest(message));
        }
        self.activate(broker);
        Ok(())
    }

    /// Unregisters a drained broker, and keeps it from registering again when it restarts.
    pub(super) fn finish_decommission(&mut self, broker: BrokerId) {
        let mut directories = Vec::new();
        if let Ok(registered) = self.registered(broker) {
            directories.clone_from(&registered.directories);
            self.write(MetadataRecord::UnregisterBroker { id: broker });
        }
        let mode = BrokerMode::Decommissioned { directories };
        self.write(MetadataRecord::BrokerMode { id: broker, mode });
    }

    /// Rejects a decommissioned broker that has its old log directories. With new ones it is a new
    /// broker that reuses the id.
    pub(in crate::controller) fn reject_decommissioned(
        &self,
        registration: &BrokerRegistration,
    ) -> Result<(), Refusal> {
        let broker = registration.broker;
        let old = self.image().operations.decommissioned.get(&broker);
        let is_old = |directory| old.is_some_and(|old| old.contains(directory));
        if registration.directories.iter().any(is_old) {
            return Err(Refusal::InvalidRequest(format!(
                "broker {broker} was decommissioned; to use it again, first run: milena brokers \
                 recommission --id {broker}"
            )));
        }
        Ok(())
    }

    /// Removes a broker from the decommissioned ones.
    pub(in crate::controller) fn activate(&mut self, broker: BrokerId) {
        if self.image().operations.decommissioned.contains_key(&broker) {
            let mode = BrokerMode::Active;
            self.write(MetadataRecord::BrokerMode { id: broker, mode });
            // Its decommission may still be draining other brokers, and would remove it again.
            if let Ok(mut rebalance) = self.running_rebalance()
                && let Goal::Decommission { brokers, .. } = &mut rebalance.goal
            {
                brokers.retain(|id| *id != broker);
                self.write_rebalance(rebalance);
            }
        }
    }

    /// Rejects a manual assignment that adds a replica on a draining broker.
    pub(in crate::controller) fn reject_draining(
        &self,
        replicas: &[BrokerId],
        existing: &[BrokerId],
    ) -> Result<(), Refusal> {
        let mut draining = self.image().operations.draining();
        match draining.find(|id| replicas.contains(id) && !existing.contains(id)) {
            Some(broker) => Err(Refusal::InvalidReplicaAssignment(format!(
                "The manual partition assignment includes broker {broker}, which is being \
                 decommissioned."
            ))),
            None => Ok(()),
        }
    }
}
