//! Gives restored topics their replication factor back, once enough brokers run.
//!
//! A restore creates one replica of each partition, and sets [`PENDING_FACTOR`]. Invariant: the key
//! is removed in the commit that starts the topic's rebalance, so a cancelled one stays cancelled.

use std::collections::BTreeMap;

use crate::controller::Planner;
use crate::image::Image;
use crate::records::{ConfigResource, MetadataRecord, ResourceKind};
use milena_wire::model::operations::Goal;

/// The topic key with the replication factor that the controller has yet to establish.
pub const PENDING_FACTOR: &str = "internal.pending.replication.factor";

/// Returns the topics that have [`PENDING_FACTOR`], with its value.
pub fn pending_factors(image: &Image) -> impl Iterator<Item = (&str, u16)> {
    let topics = image
        .configs
        .iter()
        .filter(|it| it.0.kind == ResourceKind::Topic);
    topics.filter_map(|(resource, values)| {
        let factor = values.get(PENDING_FACTOR)?.trim().parse().ok()?;
        Some((resource.name.as_str(), factor))
    })
}

impl Planner<'_, '_> {
    /// Starts the rebalance for the highest pending factor that the running brokers can provide.
    /// Returns whether any such factor is pending.
    pub(super) fn raise_pending_factors(&mut self) -> bool {
        let image = self.image();
        let brokers = image.alive_brokers().count();
        let mut pending = BTreeMap::<u16, Vec<String>>::new();
        for (name, factor) in pending_factors(image).filter(|it| usize::from(it.1) <= brokers) {
            pending.entry(factor).or_default().push(name.to_owned());
        }
        let is_pending = !pending.is_empty();
        let _ = pending
            .into_iter()
            .rev()
            .any(|(factor, topics)| self.raise(factor, topics));
        is_pending
    }

    /// Returns whether a rebalance has started. One that is impossible now is tried again later.
    fn raise(&mut self, factor: u16, topics: Vec<String>) -> bool {
        // An operator may have raised a topic already.
        let is_below = |name: &&String| {
            let topic = self.image().topic(name);
            topic.is_some_and(|topic| topic.replication_factor() < usize::from(factor))
        };
        let below: Vec<String> = topics.iter().filter(is_below).cloned().collect();
        let is_needed = !below.is_empty();
        if is_needed {
            let topics = Some(below);
            let goal = Goal::ReplicationFactor { factor, topics };
            let Ok(proposal) = self.propose(&goal, &[]) else {
                return false;
            };
            self.start_rebalance(goal, proposal, None, true);
        }
        for name in topics {
            let kind = ResourceKind::Topic;
            self.write(MetadataRecord::Config {
                resource: ConfigResource { kind, name },
                key: PENDING_FACTOR.to_owned(),
                value: None,
            });
        }
        is_needed
    }
}
