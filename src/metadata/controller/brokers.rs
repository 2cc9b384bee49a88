//! Brokers come, are fenced, and go (Kafka's `ClusterControlManager`).

use std::sync::Arc;

use super::Planner;
use super::features::records_level;
use super::requests::{BrokerRegistration, Heartbeat};
use crate::image::BrokerImage;
use crate::records::{FencingReason, MetadataRecord};
use crate::refusal::Refusal;
use milena_wire::model::BrokerId;

impl Planner<'_, '_> {
    /// Registers a broker that starts; answers with its broker epoch. The same run asking again
    /// keeps its epoch, and is fenced if it was. The first broker of a cluster finalizes the cluster's
    /// features.
    pub(super) fn register_broker(
        &mut self,
        registration: BrokerRegistration,
    ) -> Result<i64, Refusal> {
        let broker = registration.broker;
        if broker.0 < 0 {
            return Err(Refusal::InvalidRequest(format!(
                "{broker} is no broker id: it must not be negative."
            )));
        }
        let known = self.image().brokers.get(&broker).cloned();
        let is_same_run = |known: &Arc<BrokerImage>| known.incarnation == registration.incarnation;
        let is_alone = self.is_alone(broker);
        let is_old = |known: &Arc<BrokerImage>| {
            let last_epoch = registration.last_epoch.filter(|_| !is_same_run(known));
            last_epoch.is_some_and(|last| last != known.broker_epoch)
        };
        let unclean = registration.unclean || known.as_ref().is_some_and(is_old);
        let fenced = match &known {
            Some(known) if is_same_run(known) => known.fenced,
            // Who is not fenced has a session: it lives, or will be fenced soon.
            Some(known) if registration.fenced && !known.fenced && !is_alone => {
                return Err(Refusal::DuplicateBrokerRegistration(format!(
                    "node.id={broker} is in use by another broker; give this one its own"
                )));
            }
            _ => registration.fenced && !is_alone,
        };
        // A broker that was unregistered may have had any directories.
        let lacks_directory = known.as_ref().is_none_or(|known| {
            let is_kept = |directory| registration.directories.contains(directory);
            !known.directories.iter().all(is_kept)
        });
        let epoch = self.epoch_for(&registration)?;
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
        if lacks_directory {
            self.lose_unassigned_replicas(broker);
        }
        if unclean {
            // Others in sync surely have every acknowledged record; this broker may have lost some.
            self.take_out(broker, true);
            if self.leads_any(broker) {
                self.write(MetadataRecord::RaiseLeaderEpochs { broker });
            }
        }
        self.take_out_of_offline_directories(broker);
        if !fenced {
            self.bring_in(broker);
        }
        Ok(epoch)
    }

    /// Whether this is the only broker, in the process of this controller: an earlier run of it is over, as
    /// it has the directories now, and nobody could lead in its place.
    fn is_alone(&self, broker: BrokerId) -> bool {
        let brokers = &self.image().brokers;
        broker == self.config().node && brokers.keys().all(|known| *known == broker)
    }

    fn epoch_for(&self, registration: &BrokerRegistration) -> Result<i64, Refusal> {
        let known = self.image().brokers.get(&registration.broker);
        if let Some(known) = known.filter(|known| known.incarnation == registration.incarnation) {
            return Ok(known.broker_epoch);
        }
        let brokers = self.image().brokers.values();
        // One that is registered no more had an epoch as well, below the place in the log where it was.
        let written = i64::try_from(self.image().version).unwrap_or(i64::MAX);
        let highest = brokers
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

    /// Fences a broker for this reason, or lets it lead again when there is none.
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
            self.take_out(broker, false);
        } else {
            self.bring_in(broker);
        }
        Ok(())
    }

    /// Carries out what a heartbeat changes; [`Sessions`](super::Sessions) says whether it does. Whoever
    /// wants to stop is fenced: it leads nothing and is in sync with nobody from then on, and clients ask
    /// others.
    pub(super) fn take_heartbeat(&mut self, heartbeat: &Heartbeat) -> Result<(), Refusal> {
        self.judge_broker_epoch(heartbeat.broker, heartbeat.broker_epoch)?;
        let reason = heartbeat.wants_to_stop.then_some(FencingReason::Stopped);
        self.fence_broker(heartbeat.broker, reason)
    }

    pub(super) fn unregister_broker(&mut self, broker: BrokerId) -> Result<(), Refusal> {
        self.registered(broker)?;
        self.take_out(broker, false);
        self.write(MetadataRecord::UnregisterBroker { id: broker });
        Ok(())
    }

    /// The registration of a broker.
    pub(super) fn registered(&self, broker: BrokerId) -> Result<Arc<BrokerImage>, Refusal> {
        self.image().brokers.get(&broker).cloned().ok_or_else(|| {
            Refusal::BrokerIdNotRegistered(format!(
                "Broker ID {broker} is not currently registered"
            ))
        })
    }
}
