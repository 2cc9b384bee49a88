//! Finds the high watermarks of partitions, for the lag in DescribeShareGroupOffsets and on leaders
//! of an older release. Locally led partitions are read directly; each other leader gets one
//! ListOffsets request.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;

use super::peers::PeerConnections;
use super::{BrokerView, Reporter};
use milena_api::gateway::EndOffsetSource;
use milena_metadata::Image;
use milena_net::LocalBoxFuture;
use milena_wire::message;
use milena_wire::model::{BrokerId, Offset, TopicPartition};
use milena_wire::protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsTopic,
};
use milena_wire::protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};

/// The timeout of a ListOffsets request.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The ListOffsets timestamp for the latest offset.
const LATEST: i64 = -1;

pub(super) type Partitions = BTreeSet<TopicPartition>;
pub(super) type Ends = BTreeMap<TopicPartition, Offset>;

/// Looks up high watermarks, and keeps its connections to other leaders between rounds.
#[derive(Default)]
pub(super) struct EndOffsets {
    leaders: RefCell<PeerConnections>,
}

/// Looks up high watermarks for the request handlers of one arbiter.
pub(crate) struct EndOffsetsOfNode {
    view: Arc<ArcSwapOption<BrokerView>>,
    ends: EndOffsets,
}

impl EndOffsetsOfNode {
    pub(crate) fn new(node: &Reporter) -> EndOffsetsOfNode {
        EndOffsetsOfNode {
            view: Arc::clone(&node.view),
            ends: EndOffsets::default(),
        }
    }
}

impl EndOffsetSource for EndOffsetsOfNode {
    fn find(&self, partitions: Partitions) -> LocalBoxFuture<'_, Ends> {
        Box::pin(async move {
            match self.view.load_full() {
                Some(view) => {
                    self.ends
                        .find(&view, &view.image.load_full(), partitions)
                        .await
                }
                None => Ends::new(),
            }
        })
    }
}

impl EndOffsets {
    /// Returns the high watermarks of these partitions, omitting those that are unavailable.
    pub(super) async fn find(
        &self,
        view: &BrokerView,
        image: &Image,
        partitions: Partitions,
    ) -> Ends {
        let mut ends = Ends::new();
        let mut remote: BTreeMap<BrokerId, Vec<TopicPartition>> = BTreeMap::new();
        for name in partitions {
            let topic = image.topic(&name.topic);
            match topic.and_then(|topic| topic.partition(name.partition)) {
                Some(partition) if partition.leader == view.broker => {
                    if let Some((_, log)) = view.log_dirs.open_log(&name) {
                        ends.insert(name, log.gauges.high_watermark());
                    }
                }
                Some(partition) => remote.entry(partition.leader).or_default().push(name),
                None => {}
            }
        }
        self.leaders
            .borrow_mut()
            .retain(|leader| image.brokers.contains_key(leader));
        let requested = remote.into_iter().filter_map(|(leader, partitions)| {
            let connector = self.leaders.borrow_mut().get(&view.peers, image, leader)?;
            let request = request(&partitions);
            Some(milena_net::spawn(async move {
                connector.send_within(request, TIMEOUT).await
            }))
        });
        for pending in requested.collect::<Vec<_>>() {
            match pending.await {
                Ok(Ok(response)) => ends.extend(read(&response)),
                Ok(Err(error)) => log::debug!("ListOffsets for lag monitoring failed: {error}"),
                Err(error) => {
                    log::debug!("the ListOffsets task for lag monitoring failed: {error}")
                }
            }
        }
        ends
    }
}

/// Builds the ListOffsets request. `partitions` must be sorted by topic.
fn request(partitions: &[TopicPartition]) -> ListOffsetsRequest {
    let topics = partitions
        .chunk_by(|one, next| one.topic == next.topic)
        .map(|partitions| {
            let requested = partitions.iter().map(|name| {
                message!(ListOffsetsPartition {
                    partition_index: name.partition,
                    current_leader_epoch: -1,
                    timestamp: LATEST,
                })
            });
            message!(ListOffsetsTopic {
                name: (&*partitions[0].topic).into(),
                partitions: requested.collect(),
            })
        });
    message!(ListOffsetsRequest {
        replica_id: -1,
        topics: topics.collect(),
    })
}

fn read(response: &ListOffsetsResponse) -> Vec<(TopicPartition, Offset)> {
    response
        .topics
        .iter()
        .flat_map(|topic| {
            let name: Arc<str> = Arc::from(topic.name.as_str());
            topic
                .partitions
                .iter()
                .filter(|partition| partition.error_code == 0)
                .map(move |partition| {
                    let name = TopicPartition::new(Arc::clone(&name), partition.partition_index);
                    (name, Offset(partition.offset))
                })
        })
        .collect()
}
