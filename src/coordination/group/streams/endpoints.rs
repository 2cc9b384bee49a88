//! Maps each endpoint of a group to the input partitions of its tasks, from which Kafka Streams
//! routes interactive queries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::messages::{EndpointPartitions, TopicPartitions};
use super::plan::Resolution;
use super::state::State;
use milena_wire::protocol::consumer_offsets::streams::{Endpoint, Role, Task, by_subtopology};

/// Returns one entry per endpoint. Kafka returns one per member, of which clients before 4.4 keep
/// only the last if an instance has several threads.
pub(super) fn endpoint_partitions(
    state: &State,
    resolution: &Resolution,
) -> Vec<EndpointPartitions> {
    let mut tasks: BTreeMap<&Endpoint, BTreeSet<&Task>> = BTreeMap::new();
    for (id, value) in &state.members {
        if let Some(endpoint) = &value.endpoint {
            let assigned = state.current(id).assigned.keys();
            tasks.entry(endpoint).or_default().extend(assigned);
        }
    }
    tasks
        .into_iter()
        .map(|(endpoint, tasks)| EndpointPartitions {
            endpoint: endpoint.clone(),
            active: input_partitions(&tasks, Role::Active, resolution),
            standby: input_partitions(&tasks, Role::Standby, resolution),
        })
        .collect()
}

fn input_partitions(
    tasks: &BTreeSet<&Task>,
    role: Role,
    resolution: &Resolution,
) -> TopicPartitions {
    let mut topics = TopicPartitions::new();
    for (id, partitions) in by_subtopology(tasks.iter().copied(), role) {
        let subtopology = resolution.topology.subtopology(id);
        let inputs: BTreeSet<_> = subtopology.iter().flat_map(|it| it.inputs()).collect();
        for topic in inputs {
            // An input may have fewer partitions than its subtopology has tasks.
            let count = resolution.resolved.existing.get(topic).unwrap_or(&0);
            let existing = partitions.iter().take_while(|partition| *partition < count);
            topics
                .entry(Arc::clone(topic))
                .or_default()
                .extend(existing);
        }
    }
    topics.retain(|_, partitions| !partitions.is_empty());
    topics
}
