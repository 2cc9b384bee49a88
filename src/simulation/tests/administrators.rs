//! Those who administer the cluster of a trial: they move replicas about, have leaders elected, and take
//! votes away and give them back.

use std::time::Duration;

use super::client::Client;
use super::machines::Machines;
use super::trial::Trial;
use crate::message;
use crate::model::BrokerId;
use crate::net::connector::CallError;
use crate::protocol::messages::add_raft_voter_request::Listener;
use crate::protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use crate::protocol::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use crate::protocol::messages::elect_leaders_request::TopicPartitions;
use crate::protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use crate::protocol::messages::{
    AddRaftVoterRequest, AlterPartitionReassignmentsRequest, AlterReplicaLogDirsRequest,
    ElectLeadersRequest, IncrementalAlterConfigsRequest, RemoveRaftVoterRequest,
    UnregisterBrokerRequest,
};
use crate::simulation::Simulation;

const TOPICS: [&str; 8] = [
    "kept",
    "latest",
    "passing",
    "trimmed",
    "risky",
    "moves",
    "__consumer_offsets",
    "__transaction_state",
];
const PARTITIONS: u64 = 3;
/// What may come of a move: it is begun, or unknown, there is none to cancel, or canceling it would
/// need an unclean election.
const MOVED: [i16; 4] = [0, 7, 39, 85];
/// What may come of an election: it was held, nobody knows, the first replica cannot lead, or does.
const ELECTED: [i16; 4] = [0, 7, 80, 84];
/// How long a broker may take to hand over what it has.
const DRAINED_WITHIN: u32 = 300;

/// Has a partition moved to these brokers, or its move canceled. The error is Kafka's code.
pub(super) async fn reassign(
    client: &Client,
    (topic, partition): (&str, i32),
    replicas: Option<Vec<i32>>,
) -> Result<i16, CallError> {
    let partition = message!(ReassignablePartition {
        partition_index: partition,
        replicas: replicas,
    });
    let topic = message!(ReassignableTopic {
        name: topic.into(),
        partitions: vec![partition],
    });
    let ask = message!(AlterPartitionReassignmentsRequest {
        topics: vec![topic],
        timeout_ms: 10_000,
    });
    let told = client.send(ask).await?;
    let partition = told.responses.first().map(|topic| &topic.partitions[0]);
    Ok(partition.map_or(told.error_code, |partition| partition.error_code))
}

/// Some of the brokers from 1 on, in any order: mostly three.
fn draw_replicas(simulation: &Simulation, brokers: i32) -> Vec<i32> {
    let mut all: Vec<i32> = (1..=brokers).collect();
    let count = [1, 2, 2, 3, 3, 3, 3, 3][simulation.below(8) as usize];
    let drawn = (0..count).map(|_| {
        let at = simulation.below(all.len() as u64);
        all.swap_remove(at as usize)
    });
    drawn.collect()
}

/// Moves partitions, also to more or fewer replicas, and to other directories, cancels some of it, and has first replicas lead.
pub(super) async fn move_replicas(trial: &Trial) {
    let client = trial.client("mover");
    while trial.goes_on() {
        trial.breathe(30_000).await;
        if trial.outlook.is_calm.get() {
            continue;
        }
        let simulation = &trial.simulation;
        let topic = TOPICS[simulation.below(TOPICS.len() as u64) as usize];
        let partition = simulation.below(PARTITIONS) as i32;
        let replicas = draw_replicas(simulation, trial.outlook.brokers.get());
        let chosen = simulation.below(8);
        log::info!("{topic}-{partition}: {chosen} {replicas:?}");
        match chosen {
            0 => elect(&client, (topic, partition)).await,
            6 => change_directory(simulation, (topic, partition), replicas[0], "/one").await,
            7 => change_directory(simulation, (topic, partition), replicas[0], "/two").await,
            kind => {
                let replicas = (kind > 1).then_some(replicas);
                if let Ok(error) = reassign(&client, (topic, partition), replicas).await {
                    // Those of the brokers' own are made when they are first used.
                    let is_unused = error == 3 && topic.starts_with("__");
                    let is_right = MOVED.contains(&error) || is_unused;
                    assert!(is_right, "{topic}-{partition}: error {error}");
                }
            }
        }
    }
}

pub(super) async fn change_directory(
    simulation: &Simulation,
    (topic, partition): (&str, i32),
    broker: i32,
    path: &str,
) {
    let directory = message!(AlterReplicaLogDir {
        path: path.into(),
        topics: vec![message!(AlterReplicaLogDirTopic {
            name: topic.into(),
            partitions: vec![partition],
        })],
    });
    let ask = message!(AlterReplicaLogDirsRequest {
        dirs: vec![directory]
    });
    let client = Client::of(simulation, "mover", &format!("broker-{broker}"), 9092);
    // Whatever becomes of it.
    let _ = client.send(ask).await;
}

/// Has moves between directories take long enough for something to happen meanwhile.
pub(super) async fn throttle_moves(simulation: &Simulation, bytes_per_second: u64) {
    let key = "replica.alter.log.dirs.io.max.bytes.per.second";
    set_for_all_brokers(simulation, key, bytes_per_second).await;
}

/// The same for replicas that catch up, of the topics that ask for it.
pub(super) async fn throttle_replication(simulation: &Simulation, bytes_per_second: u64) {
    let key = match simulation.below(2) {
        0 => "leader.replication.throttled.rate",
        _ => "follower.replication.throttled.rate",
    };
    set_for_all_brokers(simulation, key, bytes_per_second).await;
}

pub(super) async fn set_for_all_brokers(simulation: &Simulation, key: &str, value: u64) {
    const OF_BROKERS: i8 = 4;
    let ask = message!(IncrementalAlterConfigsRequest {
        resources: vec![message!(AlterConfigsResource {
            resource_type: OF_BROKERS,
            configs: vec![message!(AlterableConfig {
                name: key.into(),
                value: Some(value.to_string().into()),
            })],
        })],
    });
    let told = Client::new(simulation, "mover", 1).send(ask).await;
    assert_eq!(told.unwrap().responses[0].error_code, 0);
}

async fn elect(client: &Client, (topic, partition): (&str, i32)) {
    let partitions = message!(TopicPartitions {
        topic: topic.into(),
        partitions: vec![partition],
    });
    let ask = message!(ElectLeadersRequest {
        election_type: 0i8,
        topic_partitions: Some(vec![partitions]),
        timeout_ms: 10_000,
    });
    let Ok(told) = client.send(ask).await else {
        return;
    };
    for topic in told.replica_election_results {
        for result in topic.partition_result {
            let error = result.error_code;
            assert!(ELECTED.contains(&error) || error == 3, "error {error}");
        }
    }
}

/// Takes the vote of one node after the other away for a while.
pub(super) async fn change_voters(trial: &Trial) {
    let simulation = &trial.simulation;
    while trial.goes_on() {
        trial.rest(10 * 60_000).await;
        if trial.outlook.is_calm.get() {
            continue;
        }
        trial.outlook.all_vote.set(false);
        let (asked, voter) = (1 + simulation.below(3), 1 + simulation.below(3) as i32);
        let client = Client::of(simulation, "elector", &format!("broker-{asked}"), 9093);
        let remove = message!(RemoveRaftVoterRequest { voter_id: voter });
        let removed = client.send(remove).await.map(|told| told.error_code);
        log::info!("the vote of {voter} is taken away: {removed:?}");
        trial.breathe(60_000).await;
        // It may have been taken away, whatever was answered. 126: it votes.
        while !matches!(add_voter(&client, voter).await, Ok(0 | 126)) {
            trial.breathe(5000).await;
        }
        trial.outlook.all_vote.set(true);
    }
}

async fn add_voter(client: &Client, voter: i32) -> Result<i16, CallError> {
    let listener = message!(Listener {
        name: "CONTROLLER".into(),
        host: format!("broker-{voter}").into(),
        port: 9093u16,
    });
    let add = message!(AddRaftVoterRequest {
        voter_id: voter,
        listeners: vec![listener],
    });
    Ok(client.send(add).await?.error_code)
}

impl Machines {
    /// One broker comes back with an empty disk, or without what it had not flushed, if all it has is elsewhere, too.
    pub(super) async fn lose_data(&mut self) {
        self.outlook.is_calm.set(true);
        // What was asked before that is done or given up by then.
        self.simulation.pass(Duration::from_secs(40)).await;
        let at = self.simulation.below(self.machines.len() as u64) as usize;
        let id = self.machines[at].id;
        if self.outlook.all_vote.get() && self.can_lose(BrokerId(id as i32)) {
            let loses_all = self.simulation.below(2) == 0;
            log::info!("broker-{id} loses its power, and its disk: {loses_all}");
            let machine = &mut self.machines[at];
            machine.broker = None;
            machine.node.lose_power().await;
            if loses_all {
                machine.node = self.simulation.node(&format!("broker-{id}"));
            }
            self.start().await;
            self.settle().await;
        }
        self.outlook.is_calm.set(false);
    }

    fn can_lose(&self, broker: BrokerId) -> bool {
        let image = self.first().image();
        let mut partitions = image.topics.values().flat_map(|topic| &topic.partitions);
        partitions.all(|partition| {
            let is_elsewhere = partition.isr.iter().any(|id| *id != broker);
            is_elsewhere && !partition.special().is_reassigning()
        })
    }

    /// A fourth broker joins, or leaves for good.
    pub(super) async fn change_size(&mut self) {
        if self.machines.len() == 3 {
            self.add();
            self.start().await;
            self.outlook.brokers.set(4);
            return;
        }
        self.outlook.is_calm.set(true);
        self.outlook.brokers.set(3);
        // A move to it that was asked just now would arrive behind the last look.
        self.simulation.pass(Duration::from_secs(5)).await;
        let client = Client::new(&self.simulation, "drainer", 3);
        self.drain(&client, 4).await;
        if let Some(machine) = self.machines.pop()
            && let Some(broker) = machine.broker
        {
            broker.stop().await.unwrap();
        }
        let unregister = || message!(UnregisterBrokerRequest { broker_id: 4 });
        while !matches!(client.send(unregister()).await, Ok(told) if told.error_code == 0) {
            self.simulation.pass(Duration::from_secs(1)).await;
        }
        self.outlook.is_calm.set(false);
    }

    /// Moves everything that a broker has to others.
    async fn drain(&self, client: &Client, broker: i32) {
        for _ in 0..DRAINED_WITHIN {
            let image = self.first().image();
            let mut is_empty = true;
            for topic in image.topic_ids.keys().filter_map(|name| image.topic(name)) {
                for (partition, index) in topic.partitions.iter().zip(0..) {
                    let special = partition.special();
                    let stays = |id: &&BrokerId| !special.removing.contains(id);
                    let target = partition.replicas.iter().filter(stays).map(|id| id.0);
                    let mut target: Vec<i32> = target.collect();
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
        panic!("broker {broker} keeps its replicas");
    }
}
