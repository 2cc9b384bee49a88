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
use crate::node::{Node, changed};
use milena_metadata::controller::{MirrorChange, PartitionReport};
use milena_metadata::mirrors::{MirrorPartition, MirrorTopic};
use milena_metadata::{Image, TopicImage};
use milena_replication::PartitionKey;
use milena_wire::CollectTree as _;
use milena_wire::model::LeaderEpoch;
use milena_wire::model::mirror::{Failure, PartitionState};

/// How long changes and reports are collected, because they come for many partitions at once.
const LINGER: Duration = Duration::from_millis(10);
const FIRST_COPY_INTERVAL: Duration = Duration::from_millis(500);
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
    is_first_copy: bool,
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
                            is_first_copy: partition.first_copy_restarts.is_some(),
                        })
                    })
            })
    }

    /// Tells the controller which partitions have caught up for the first time.
    async fn end_first_copies(&self) {
        let mut images = self.node.parts.images.clone();
        loop {
            let image = Arc::clone(&images.borrow_and_update());
            let first = self.partitions(&image).filter(|led| led.is_first_copy);
            let mut keys: Vec<_> = first.map(|led| led.key).collect();
            if keys.is_empty() {
                changed(&mut images).await;
            }
            keys.retain(|key| self.board.has_caught_up(*key));
            for keys in keys.chunks(REPORTS_PER_REQUEST_MAX) {
                // The next round repeats a change that has failed.
                let change = MirrorChange::EndFirstCopy(keys.to_vec());
                let _ = self.node.change(&self.mirror, change).await;
            }
            tokio::time::sleep(FIRST_COPY_INTERVAL).await;
        }
    }

    /// Logs a failure that the controller remedies, because no status will show it.
    fn log_overtaken(&self, report: &PartitionReport) {
        let cause = match report.state {
            PartitionState::Failed(Failure::RecordsDeleted { .. }) => "retention",
            PartitionState::Failed(Failure::TombstonesMissed { .. }) => "compaction",
            _ => return,
        };
        let image = self.node.image();
        let (topic_id, index) = report.key;
        if let Some(topic) = image.topic_by_id(&topic_id)
            && let Some(partition) = topic.partition(index)
            && partition.first_copy_restarts.is_some()
        {
            log::warn!(
                "the source's {cause} has overtaken the first copy of {}-{index}; if this keeps happening, raise mirror.throttle or keep the source's records for longer",
                topic.name
            );
        }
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
            reports.iter().for_each(|report| self.log_overtaken(report));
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
    tokio::join!(
        biased;
        transitions::run(&leader),
        fetch,
        leader.send_reports(received),
        leader.end_first_copies(),
    );
}
