//! Registers, fences and unregisters brokers (Kafka's `ClusterControlManager`).

use std::sync::Arc;

use super::Planner;
use super::directories::mark_for;
use super::features::records_level;
use super::requests::{BrokerRegistration, Heartbeat};
use crate::image::BrokerImage;
use crate::records::{FencingReason, MetadataRecord};
use crate::refusal::Refusal;
use milena_wire::model::{BrokerId, LOST_DIRECTORY};

impl Planner<'_, '_> {
    /// Registers a broker and returns its broker epoch. A repeated registration of the same
    /// incarnation keeps its epoch and its fenced state. The first registration in a cluster
    /// finalizes the feature levels.
    pub(super) fn register_broker(
        &mut self,
        registration: BrokerRegistration,
    ) -> Result<i64, Refusal> {
        let broker = registration.broker;
        if broker.0 < 0 {
            return Err(Refusal::InvalidRequest(format!(
                "Broker ID {broker} is invalid: it must not be negative."
            )));
        }
        self.reject_decommissioned(&registration)?;
        let known = self.image().brokers.get(&broker).cloned();
        let is_same_incarnation =
            |known: &Arc<BrokerImage>| known.incarnation == registration.incarnation;
        let is_alone = self.is_alone(broker);
        let has_stale_epoch = |known: &Arc<BrokerImage>| {
            let last_epoch = registration
                .last_epoch
                .filter(|_| !is_same_incarnation(known));
            last_epoch.is_some_and(|last| last != known.broker_epoch)
        };
        let unclean = registration.unclean || known.as_ref().is_some_and(has_stale_epoch);
        let fenced = match &known {
            Some(known) if is_same_incarnation(known) => known.fenced,
            // An unfenced broker has a session: it is either alive or about to be fenced.
            Some(known) if registration.fenced && !known.fenced && !is_alone => {
                return Err(Refusal::DuplicateBrokerRegistration(format!(
                    "node.id={broker} is in use by another broker; configure a unique node.id"
                )));
            }
            _ => registration.fenced && !is_alone,
        };
        // Without a previous registration, the broker may have had any directories.
        let mark = known.as_ref().map_or(Some(LOST_DIRECTORY), |known| {
            mark_for(&known.directories, &registration.directories)
        });
        let epoch = self.epoch_for(&registration)?;
        self.activate(broker);
        self.write(MetadataRecord::RegisterBroker {
            id: broker,
            incarnation: registration.incarnation,
            broker_epoch: epoch,
            endpoints: registration.endpoints,
            rack: registration.rack,
            directories: registration.directories,
        });
        if fenced {
            self.write(MetadataRecord::FenceBroker { id: broker, fenced });
        }
        self.finalize_features();
        if let Some(mark) = mark {
            self.lose_unassigned_replicas(broker, mark);
        }
        if unclean {
            // This broker may have lost records; the other ISR members have every acknowledged one.
            self.remove_from_isrs(broker, true);
        }
        // Files can also be damaged or replaced while a broker is stopped. Only a new epoch lets
        // readers detect that offsets are reused.
        let has_restarted = known.is_none_or(|known| !is_same_incarnation(&known));
        if (unclean || has_restarted) && self.leads_any(broker) {
            self.write(MetadataRecord::RaiseLeaderEpochs { broker });
        }
        self.remove_from_offline_directories(broker);
        if !fenced {
            self.elect_for_leaderless(broker);
        }
        Ok(epoch)
    }

    /// Whether `broker` is the only broker and runs in this controller's process. Its previous
    /// incarnation must then have exited, because the new one holds the directories, and no other
    /// broker could take over its partitions.
    fn is_alone(&self, broker: BrokerId) -> bool {
        let brokers = &self.image().brokers;
        broker == self.config().node && brokers.keys().all(|known| *known == broker)
    }

    fn epoch_for(&self, registration: &BrokerRegistration) -> Result<i64, Refusal> {
        let known = self.image().brokers.get(&registration.broker);
        if let Some(known) = known.filter(|known| known.incarnation == registration.incarnation) {
            return Ok(known.broker_epoch);
        }
        // Unregistered brokers had epochs too, all of them below the current log index.
        let written = i64::try_from(self.image().version).unwrap_or(i64::MAX);
        let highest = self
            .image()
            .brokers
            .values()
            .map(|broker| broker.broker_epoch)
            .fold(written, i64::max);
        highest
            .checked_add(1)
            .ok_or_else(|| Refusal::Exhausted("No broker epoch is left.".to_owned()))
    }

    fn leads_any(&self, broker: BrokerId) -> bool {
        self.image()
            .topics
            .values()
            .flat_map(|topic| &topic.partitions)
            .any(|partition| partition.leader == broker)
    }

    /// Fences a broker for the given reason, or unfences it if `reason` is `None`.
    pub(super) fn fence_broker(
        &mut self,
        broker: BrokerId,
        reason: Option<FencingReason>,
    ) -> Result<(), Refusal> {
        let fenced = reason.is_some();
        if self.registered(broker)?.fenced == fenced {
            return Ok(());
        }
        if let Some(reason) = reason
            && records_level(self.image()) >= 2
        {
            self.write(MetadataRecord::FencingReason { id: broker, reason });
        }
        self.write(MetadataRecord::FenceBroker { id: broker, fenced });
        if fenced {
            self.remove_from_isrs(broker, false);
        } else {
            self.elect_for_leaderless(broker);
        }
        Ok(())
    }

    /// Applies a heartbeat for which [`Sessions`](super::Sessions) reported a state change. A
    /// broker that wants to shut down is fenced: it loses its leaderships and leaves every ISR, so
    /// clients move to other brokers.
    pub(super) fn apply_heartbeat(&mut self, heartbeat: &Heartbeat) -> Result<(), Refusal> {
        self.validate_broker_epoch(heartbeat.broker, heartbeat.broker_epoch)?;
        let reason = heartbeat.wants_to_stop.then_some(FencingReason::Stopped);
        self.fence_broker(heartbeat.broker, reason)
    }

    pub(super) fn unregister_broker(&mut self, broker: BrokerId) -> Result<(), Refusal> {
        self.registered(broker)?;
        self.remove_from_isrs(broker, false);
        self.write(MetadataRecord::UnregisterBroker { id: broker });
        Ok(())
    }

    /// Returns the broker's registration, or BROKER_ID_NOT_REGISTERED.
    pub(super) fn registered(&self, broker: BrokerId) -> Result<Arc<BrokerImage>, Refusal> {
        self.image().brokers.get(&broker).cloned().ok_or_else(|| {
            let is_decommissioned = self.image().operations.decommissioned.contains_key(&broker);
            Refusal::BrokerIdNotRegistered(if is_decommissioned {
                format!("Broker {broker} has been decommissioned; its process can be stopped")
            } else {
                format!("Broker ID {broker} is not currently registered")
            })
        })
    }

    /// Rejects a request from an earlier registration of the broker.
    pub(super) fn validate_broker_epoch(
        &self,
        broker: BrokerId,
        broker_epoch: i64,
    ) -> Result<(), Refusal> {
        let current = self.registered(broker)?.broker_epoch;
        if current == broker_epoch {
            return Ok(());
        }
        Err(Refusal::StaleBrokerEpoch(format!(
            "Expected broker epoch {current}, but got broker epoch {broker_epoch}"
        )))
    }
}
