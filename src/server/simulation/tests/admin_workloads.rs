//! The administrative workloads of a trial: reassignments, preferred elections, voter changes and
//! setting changes.

use std::time::Duration;

use super::client::Client;
use super::machines::Machines;
use super::plan::{choose, host};
use super::trial::Trial;
use crate::simulation::Simulation;
use milena_net::connector::CallError;
use milena_wire::message;
use milena_wire::protocol::messages::add_raft_voter_request::Listener;
use milena_wire::protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use milena_wire::protocol::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use milena_wire::protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use milena_wire::protocol::messages::elect_leaders_request::TopicPartitions;
use milena_wire::protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use milena_wire::protocol::messages::{
    AddRaftVoterRequest, AlterPartitionReassignmentsRequest, AlterReplicaLogDirsRequest,
    DescribeQuorumRequest, ElectLeadersRequest, IncrementalAlterConfigsRequest,
    RemoveRaftVoterRequest,
};

const TOPICS: [&str; 9] = [
    "kept",
    "latest",
    "passing",
    "trimmed",
    "risky",
    "moves",
    "__consumer_offsets",
    "__transaction_state",
    "__share_group_state",
];
const PARTITIONS: u64 = 3;
const MIN_ISR: &str = "min.insync.replicas";
/// The expected results of a reassignment: NONE, REQUEST_TIMED_OUT, INVALID_REPLICA_ASSIGNMENT
/// (cancelling would need an unclean election) and NO_REASSIGNMENT_IN_PROGRESS.
const REASSIGNMENT_RESULTS: [i16; 4] = [0, 7, 39, 85];
/// The expected results of a preferred election: NONE, REQUEST_TIMED_OUT,
/// PREFERRED_LEADER_NOT_AVAILABLE and ELECTION_NOT_NEEDED.
const ELECTION_RESULTS: [i16; 4] = [0, 7, 80, 84];

/// Reassigns a partition to `replicas`, or cancels its reassignment. Returns the error code.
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
    let request = message!(AlterPartitionReassignmentsRequest {
        topics: vec![topic],
        timeout_ms: 10_000,
    });
    let response = client.send(request).await?;
    let partition = response.responses.first().map(|topic| &topic.partitions[0]);
    Ok(partition.map_or(response.error_code, |partition| partition.error_code))
}

/// Draws a random replica list.
fn draw_replicas(trial: &Trial) -> Vec<i32> {
    let simulation = &trial.simulation;
    let mut all: Vec<i32> = (1..=trial.cluster.brokers.get()).collect();
    let count = trial.draw_replication_factor();
    let drawn = (0..count).map(|_| {
        let at = simulation.below(all.len() as u64);
        all.swap_remove(at as usize)
    });
    drawn.collect()
}

/// Starts and cancels reassignments, some of which change the replication factor, moves replicas
/// between log directories, and holds preferred leader elections.
pub(super) async fn move_replicas(trial: &Trial) {
    let client = trial.client("mover");
    while trial.is_running() {
        trial.sleep_random(10_000).await;
        if trial.cluster.is_converging.get() {
            continue;
        }
        let simulation = &trial.simulation;
        let topic = TOPICS[simulation.below(TOPICS.len() as u64) as usize];
        let partition = simulation.below(PARTITIONS) as i32;
        let replicas = draw_replicas(trial);
        let chosen = simulation.below(8);
        log::info!("{topic}-{partition}: {chosen} {replicas:?}");
        match chosen {
            0 => elect(&client, (topic, partition)).await,
            6 => change_directory(simulation, (topic, partition), replicas[0], "/one").await,
            7 => change_directory(simulation, (topic, partition), replicas[0], "/two").await,
            kind => {
                let replicas = (kind > 1).then_some(replicas);
                if let Ok(error) = reassign(&client, (topic, partition), replicas).await {
                    // These topics exist only if a workload uses them.
                    let is_unused = error == 3 && (topic.starts_with("__") || topic == "moves");
                    let is_expected = REASSIGNMENT_RESULTS.contains(&error) || is_unused;
                    assert!(is_expected, "{topic}-{partition}: error {error}");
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
    let request = message!(AlterReplicaLogDirsRequest {
        dirs: vec![directory]
    });
    let client = Client::of(simulation, "mover", &format!("broker-{broker}"), 9092);
    // Any outcome is acceptable.
    let _ = client.send(request).await;
}

/// Throttles moves between log directories, so that faults can hit a move in progress.
pub(super) async fn throttle_moves(simulation: &Simulation, bytes_per_second: u64) {
    let key = "replica.alter.log.dirs.io.max.bytes.per.second";
    set_for_all_brokers(simulation, key, bytes_per_second).await;
}

/// Sets the leader or the follower replication throttle, for topics with throttled replicas.
pub(super) async fn throttle_replication(simulation: &Simulation, bytes_per_second: u64) {
    let key = match simulation.below(2) {
        0 => "leader.replication.throttled.rate",
        _ => "follower.replication.throttled.rate",
    };
    set_for_all_brokers(simulation, key, bytes_per_second).await;
}

pub(super) async fn set_for_all_brokers(simulation: &Simulation, key: &str, value: u64) {
    let client = Client::new(simulation, "mover", 1);
    assert_eq!(set_config(&client, None, (key, value)).await, Ok(0));
}

/// Sets a key for a topic, or for all brokers. Returns Kafka's error code.
pub(super) async fn set_config(
    client: &Client,
    topic: Option<&str>,
    setting: (&str, u64),
) -> Result<i16, CallError> {
    const TOPIC: i8 = 2;
    const BROKER: i8 = 4;
    let resource = topic.map_or((BROKER, ""), |name| (TOPIC, name));
    alter_config(client, resource, setting).await
}

/// Sets a key for the resource of this type and name. Returns Kafka's error code.
pub(super) async fn alter_config(
    client: &Client,
    (resource_type, name): (i8, &str),
    (key, value): (&str, u64),
) -> Result<i16, CallError> {
    let request = message!(IncrementalAlterConfigsRequest {
        resources: vec![message!(AlterConfigsResource {
            resource_type: resource_type,
            resource_name: name.into(),
            configs: vec![message!(AlterableConfig {
                name: key.into(),
                value: Some(value.to_string().into()),
            })],
        })],
    });
    Ok(client.send(request).await?.responses[0].error_code)
}

pub(super) async fn elect(client: &Client, (topic, partition): (&str, i32)) {
    let partitions = message!(TopicPartitions {
        topic: topic.into(),
        partitions: vec![partition],
    });
    let request = message!(ElectLeadersRequest {
        election_type: 0i8,
        topic_partitions: Some(vec![partitions]),
        timeout_ms: 10_000,
    });
    let Ok(response) = client.send(request).await else {
        return;
    };
    for topic in response.replica_election_results {
        for result in topic.partition_result {
            let error = result.error_code;
            assert!(
                ELECTION_RESULTS.contains(&error) || error == 3,
                "error {error}"
            );
        }
    }
}

/// Repeatedly removes a random voter from the quorum and adds it back.
pub(super) async fn change_voters(trial: &Trial) {
    let simulation = &trial.simulation;
    while trial.is_running() {
        trial.sleep_random_while_running(60_000).await;
        if trial.cluster.is_converging.get() {
            continue;
        }
        trial.cluster.all_vote.set(false);
        let voters = trial.plan.voters();
        let voter = choose(simulation, &voters) as i32;
        let client = Client::of(
            simulation,
            "elector",
            &host(choose(simulation, &voters)),
            9093,
        );
        let remove = message!(RemoveRaftVoterRequest { voter_id: voter });
        let removed = client
            .send(remove)
            .await
            .map(|response| response.error_code);
        log::info!("removing voter {voter}: {removed:?}");
        trial.sleep_random(20_000).await;
        // The removal may have succeeded despite an error. 126 is DUPLICATE_VOTER.
        while !matches!(add_voter(&client, voter).await, Ok(0 | 126)) {
            trial.sleep_random(5000).await;
        }
        trial.cluster.all_vote.set(true);
    }
}

async fn add_voter(client: &Client, voter: i32) -> Result<i16, CallError> {
    let listener = message!(Listener {
        name: "CONTROLLER".into(),
        host: host(voter as usize).into(),
        port: 9093u16,
    });
    let add = message!(AddRaftVoterRequest {
        voter_id: voter,
        listeners: vec![listener],
    });
    Ok(client.send(add).await?.error_code)
}

/// Returns the sorted node ids of the voters, or an empty list if the request fails.
pub(super) async fn describe_voters(client: &Client) -> Vec<usize> {
    let request = message!(DescribeQuorumRequest {
        topics: vec![message!(TopicData {
            topic_name: "__cluster_metadata".into(),
            partitions: vec![message!(PartitionData { partition_index: 0 })],
        })],
    });
    let topics = client
        .send(request)
        .await
        .map(|it| it.topics)
        .unwrap_or_default();
    let mut voters: Vec<usize> = topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .flat_map(|partition| &partition.current_voters)
        .map(|voter| voter.replica_id as usize)
        .collect();
    voters.sort_unstable();
    voters
}

/// Holds an unclean election for every partition without a leader.
pub(super) async fn elect_unclean(client: &Client) {
    elect_unclean_in(client, None).await;
}

pub(super) async fn elect_unclean_in(
    client: &Client,
    partitions: Option<
        Vec<milena_wire::protocol::messages::elect_leaders_request::TopicPartitions>,
    >,
) {
    let request = message!(ElectLeadersRequest {
        election_type: 1i8,
        topic_partitions: partitions,
        timeout_ms: 10_000,
    });
    assert_eq!(client.send(request).await.map(|it| it.error_code), Ok(0));
}

impl Machines {
    /// Changes a setting through every broker, as an operator in an outage would, and waits briefly
    /// for the responses.
    pub(super) async fn change_setting(&self) {
        let simulation = &self.simulation;
        let (topic, setting) = match simulation.below(8) {
            0 => (Some("kept"), ("segment.ms", 1000 << simulation.below(6))),
            1 => (None, ("log.cleaner.threads", 1 + simulation.below(2))),
            2 => (None, (MIN_ISR, 2 + simulation.below(2))),
            _ => (None, (MIN_ISR, 1)),
        };
        log::info!("setting {setting:?} for {topic:?}");
        for id in 1..=self.plan.brokers() {
            let client = Client::of(simulation, "operator", &host(id), 9092);
            milena_net::spawn(async move { set_config(&client, topic, setting).await });
        }
        simulation
            .pass(Duration::from_millis(simulation.below(1000)))
            .await;
    }

    /// Restores `min.insync.replicas` after an outage.
    pub(super) async fn restore_settings(&self) {
        let client = Client::new(&self.simulation, "operator", 1);
        while set_config(&client, None, (MIN_ISR, 2)).await != Ok(0) {
            self.simulation.pass(Duration::from_secs(1)).await;
        }
    }
}
