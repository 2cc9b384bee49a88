//! Checks from inside the brokers that committed records survive, whether or not a client ever
//! reads them again.
//!
//! It receives the probe events of all nodes. The topic that allows unclean elections is exempt.

use std::collections::BTreeMap;

use super::trial::UNCLEAN_TOPIC;
use milena_actors::runtime::probe::Event;
use milena_wire::model::{Offset, TopicId};

type HighWatermarks = BTreeMap<(TopicId, i32), Offset>;

#[derive(Debug, Default)]
pub(super) struct Durability {
    /// The highest high watermark of each partition on any replica.
    committed: HighWatermarks,
    /// The value of `committed` at each node's latest start.
    committed_at_start: BTreeMap<usize, HighWatermarks>,
    violation: Option<String>,
}

impl Durability {
    pub(super) fn record_start(&mut self, node: usize) {
        self.committed_at_start.insert(node, self.committed.clone());
    }

    pub(super) fn record(&mut self, node: usize, event: Event<'_>) {
        let (name, violation) = match event {
            Event::Reached(_) => return,
            Event::Committed((id, name), end) => {
                let committed = self.committed.entry((id, name.partition)).or_default();
                *committed = end.max(*committed);
                return;
            }
            Event::TruncatedCommitted((_, name), end) => (
                name,
                format!("truncated committed records from offset {end}"),
            ),
            Event::OpenedElectable((id, name), end) => {
                let at_start = self.committed_at_start.get(&node);
                match at_start.and_then(|it| it.get(&(id, name.partition))) {
                    Some(committed) if end < *committed => (
                        name,
                        format!("can be elected, but ends at {end} of {committed} committed"),
                    ),
                    _ => return,
                }
            }
        };
        if &*name.topic != UNCLEAN_TOPIC {
            let violation = format!("{name} on node {node} {violation}");
            log::info!("{violation}");
            self.violation.get_or_insert(violation);
        }
    }

    pub(super) fn assert_no_violation(&self) {
        if let Some(violation) = &self.violation {
            panic!("{violation}");
        }
    }
}
