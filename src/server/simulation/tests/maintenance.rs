//! Operations on whole machines between two rounds of faults: a broker joins or leaves, or a node
//! loses data.

use std::time::Duration;

use super::admin_workloads::reassign;
use super::client::Client;
use super::machines::{Machine, Machines};
use super::plan::{EXTRA_BROKER, Workload, choose};
use milena_wire::message;
use milena_wire::model::BrokerId;
use milena_wire::protocol::messages::UnregisterBrokerRequest;

/// How many seconds a broker may take to hand over its replicas.
const DRAINED_WITHIN: u32 = 300;

impl Machines {
    /// Restarts a node without its unflushed writes or with an empty disk, provided that other
    /// replicas have all its data.
    pub(super) async fn lose_data(&mut self) {
        let id = choose(&self.simulation, &self.ids());
        if self.prepare_loss(id).await {
            let loses_disk = self.simulation.below(2) == 0 && self.plan.voters() != [id];
            log::info!("node {id} loses power; its disk is replaced: {loses_disk}");
            self.machine(id).lose_power().await;
            if loses_disk {
                *self.machine(id) = Machine::new(&self.simulation, id);
            }
            self.start_all().await;
            self.converge().await;
        }
        self.state.is_converging.set(false);
    }

    /// Pauses the changes of metadata, and returns whether other nodes have all data of node `id`.
    pub(super) async fn prepare_loss(&self, id: usize) -> bool {
        self.state.is_converging.set(true);
        // Requests that were sent earlier have completed or timed out by then.
        let seconds = if self.plan.faults.is_empty() { 2 } else { 40 };
        self.simulation.pass(Duration::from_secs(seconds)).await;
        self.state.all_vote.get() && self.can_lose(BrokerId(id as i32))
    }

    fn can_lose(&self, broker: BrokerId) -> bool {
        let image = self.first().image();
        image
            .topics
            .values()
            .flat_map(|topic| &topic.partitions)
            .all(|partition| {
                let is_elsewhere = partition.isr.iter().any(|id| *id != broker);
                is_elsewhere && !partition.special().is_reassigning()
            })
    }

    /// Adds a fourth broker, or decommissions it if it exists.
    pub(super) async fn resize(&mut self) {
        let position = EXTRA_BROKER - 1;
        if !self.ids().contains(&EXTRA_BROKER) {
            let machine = Machine::new(&self.simulation, EXTRA_BROKER);
            self.machines.insert(position, machine);
            self.start_all().await;
            self.state.brokers.set(4);
            return;
        }
        self.state.is_converging.set(true);
        self.state.brokers.set(3);
        // Let reassignments to this broker that are in flight arrive before it is drained.
        self.simulation.pass(Duration::from_secs(5)).await;
        if self.plan.has(Workload::Rebalancing) || self.plan.has(Workload::AutomaticBalancing) {
            self.wait_for_rebalance().await;
            if self.simulation.below(2) == 0 && self.can_lose(BrokerId(4)) {
                self.machines[position].stop().await;
            }
            self.decommission(4).await;
            self.machines.remove(position).stop().await;
        } else {
            self.remove_by_hand(position).await;
        }
        self.state.is_converging.set(false);
    }

    /// Removes the fourth broker with Kafka's requests only.
    async fn remove_by_hand(&mut self, position: usize) {
        let client = Client::new(&self.simulation, "drainer", 3);
        self.drain(&client, 4).await;
        self.machines.remove(position).stop().await;
        let unregister = || message!(UnregisterBrokerRequest { broker_id: 4 });
        while !matches!(client.send(unregister()).await, Ok(response) if response.error_code == 0) {
            self.simulation.pass(Duration::from_secs(1)).await;
        }
    }

    /// Reassigns all replicas of `broker` to other brokers.
    async fn drain(&self, client: &Client, broker: i32) {
        for _ in 0..DRAINED_WITHIN {
            let image = self.first().image();
            let mut is_empty = true;
            for topic in image.topic_ids.keys().filter_map(|name| image.topic(name)) {
                for (partition, index) in topic.partitions.iter().zip(0..) {
                    let special = partition.special();
                    let stays = |id: &&BrokerId| !special.removing.contains(id);
                    let mut target: Vec<i32> = partition
                        .replicas
                        .iter()
                        .filter(stays)
                        .map(|id| id.0)
                        .collect();
                    is_empty &= !partition.replicas.contains(&BrokerId(broker));
                    if let Some(at) = target.iter().position(|id| *id == broker) {
                        let other = (1..broker).find(|id| !target.contains(id)).unwrap();
                        target[at] = other;
                        let _ = reassign(client, (&topic.name, index), Some(target)).await;
                    }
                }
            }
            if is_empty {
                return;
            }
            self.simulation.pass(Duration::from_secs(1)).await;
        }
        panic!("broker {broker} still has replicas after {DRAINED_WITHIN} s");
    }
}
