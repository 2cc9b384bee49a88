//! The work of one broker for the partitions of a mirror that it leads.
//!
//! `routes` keeps each partition on a `fetcher` for its leader in the source, and `transitions`
//! completes realignments and promotions. Both report the resulting states to the controller.
//!
//! Invariant: a failover needs nothing from the source. A lost report is sent again, because its
//! cause remains.

mod fetcher;
mod legacy;
mod pool;
mod routes;
mod transitions;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;

pub(crate) use self::pool::Pool;
use crate::Source;
use crate::board::Board;
use crate::node::Node;
use milena_metadata::controller::{MirrorChange, PartitionReport};
use milena_metadata::mirrors::{MirrorPartition, MirrorTopic};
use milena_metadata::{Image, TopicImage};
use milena_replication::PartitionKey;
use milena_wire::CollectTree as _;
use milena_wire::model::LeaderEpoch;
use milena_wire::model::mirror::PartitionState;

/// How long changes and reports are collected, because they come for many partitions at once.
const LINGER: Duration = Duration::from_millis(10);
const REPORTS_PER_REQUEST_MAX: usize = 1_000;

type Reports = mpsc::UnboundedSender<PartitionReport>;

/// What the tasks of one mirror on one broker share.
struct Leader {
    node: Rc<Node>,
    mirror: String,
    board: Arc<Board>,
    reports: Reports,
}

/// A partition that this broker leads, and that is not promoted.
struct Led<'a> {
    key: PartitionKey,
    topic: &'a TopicImage,
    origin: &'a MirrorTopic,
    epoch: LeaderEpoch,
    mirror: &'a MirrorPartition,
}

impl Leader {
    fn partitions<'a>(&'a self, image: &'a Image) -> impl Iterator<Item = Led<'a>> {
        let broker = self.node.parts.broker;
        image
            .mirror_topics(&self.mirror)
            .flat_map(move |(topic, origin)| {
                (0..)
                    .zip(&topic.partitions)
                    .filter_map(move |(index, partition)| {
                        let mirror = partition.mirror.as_deref()?;
                        let is_promoted = matches!(mirror.state, PartitionState::Promoted(_));
                        (partition.leader == broker && !is_promoted).then_some(Led {
                            key: (topic.id, index),
                            topic,
                            origin,
                            epoch: partition.leader_epoch,
                            mirror,
                        })
                    })
            })
    }

    async fn send_reports(&self, mut received: mpsc::UnboundedReceiver<PartitionReport>) {
        while let Some(first) = received.recv().await {
            tokio::time::sleep(LINGER).await;
            let more = std::iter::from_fn(|| received.try_recv().ok());
            let newest: BTreeMap<_, _> = [first]
                .into_iter()
                .chain(more)
                .map(|it| (it.key, it))
                .collect_tree();
            let reports: Vec<_> = newest.into_values().collect();
            for partitions in reports.chunks(REPORTS_PER_REQUEST_MAX) {
                let change = MirrorChange::Report {
                    leader: self.node.parts.broker,
                    partitions: partitions.to_vec(),
                };
                if let Err(error) = self.node.change(&self.mirror, change).await {
                    log::debug!(
                        "the mirror {} cannot report to the controller: {error}",
                        self.mirror
                    );
                    break;
                }
            }
        }
    }
}

/// Runs until it is dropped. Without a `source`, it only completes failovers.
pub(crate) async fn run(
    node: Rc<Node>,
    mirror: String,
    source: Option<Rc<Source>>,
    board: Arc<Board>,
) {
    let (reports, received) = mpsc::unbounded_channel();
    let leader = Rc::new(Leader {
        node,
        mirror,
        board,
        reports,
    });
    let fetch = async {
        if let Some(source) = &source {
            routes::run(&leader, source).await;
        }
    };
    tokio::join!(biased; transitions::run(&leader), fetch, leader.send_reports(received));
}
