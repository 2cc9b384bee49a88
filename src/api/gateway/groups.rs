//! The handlers' interface to the group coordinator.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;

use milena_actors::groups::messages::{GroupCall, ListGroups};
use milena_actors::groups::router::{GroupRouter, partition_of};
use milena_actors::partition::leader_lease::LeaderLease;
use milena_actors::runtime::gather::{Gathered, gather};
use milena_coordination::messages as group;
use milena_coordination::messages::{GroupError, Reply, Request, Summary};
use milena_metadata::Image;
use milena_net::LocalBoxFuture;
use milena_wire::model::{CONSUMER_OFFSETS, Uuid};

/// The timeout of group requests other than JoinGroup and SyncGroup.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// The maximum number of concurrent group requests for one client request.
const CONCURRENT_REQUESTS_MAX: usize = 1_000;

/// Sends requests to the groups that this broker coordinates.
///
/// Delivery failures are returned as [`group::Reply::Failed`]: `NotCoordinator` if this broker is
/// not the group's coordinator, and `CoordinatorNotAvailable` on timeout.
pub trait GroupClient {
    /// Sends a request to one group and waits for the reply. A join or sync waits as long as the
    /// group's own timeouts allow.
    fn send(&self, group: &str, request: group::Request) -> LocalBoxFuture<'_, group::Reply>;

    /// Sends requests to several groups concurrently. The replies are in request order.
    fn send_many(
        &self,
        requests: Vec<(Arc<str>, group::Request)>,
    ) -> LocalBoxFuture<'_, Vec<group::Reply>>;

    /// Lists all groups. Fails if any shard fails.
    fn list(&self) -> LocalBoxFuture<'_, Result<Vec<Summary>, GroupError>>;

    /// Returns a random UUID for a new member id.
    fn fresh_id(&self) -> Uuid;
}

/// Reaches groups through the shards of the group coordinator.
pub struct Groups {
    pub router: GroupRouter,
    /// The metadata image, which determines the number of shards.
    pub image: Arc<ArcSwap<Image>>,
    /// Requests for a shard whose partition it suspends fail with NOT_COORDINATOR.
    pub lease: Arc<LeaderLease>,
    /// The source of member ids.
    pub random: Arc<dyn Fn() -> [u8; 16] + Send + Sync>,
}

impl Groups {
    /// Sends the requests. The slot of a group that is not coordinated here is dropped.
    fn enqueue(
        &self,
        requests: impl ExactSizeIterator<Item = (Arc<str>, Request)>,
    ) -> Gathered<Reply> {
        let image = self.image.load();
        let partitions = shard_count(&image);
        let (slots, gathered) = gather(requests.len());
        for ((group, request), slot) in requests.zip(slots) {
            if let Some(partition) = partition_of(&group, partitions)
                && !self
                    .lease
                    .suspends_named(&image, CONSUMER_OFFSETS, partition)
            {
                let message = GroupCall {
                    group,
                    request,
                    slot,
                };
                self.router.send(partition, message);
            }
        }
        gathered
    }
}

fn shard_count(image: &Image) -> i32 {
    let topic = image.topic(CONSUMER_OFFSETS);
    let partitions = topic.map_or(0, |topic| topic.partitions.len());
    i32::try_from(partitions).unwrap_or(i32::MAX)
}

impl GroupClient for Groups {
    fn send(&self, group: &str, request: Request) -> LocalBoxFuture<'_, Reply> {
        // The group's own timeouts bound a join or sync.
        let waits = matches!(request, Request::Join(_) | Request::Sync(_));
        // A rejected commit ends the producer's transaction.
        let shard_to_confirm = match &request {
            Request::CommitOffsets(commit) if commit.transaction.is_some() => {
                partition_of(group, shard_count(&self.image.load()))
            }
            _ => None,
        };
        let gathered = self.enqueue(std::iter::once((Arc::from(group), request)));
        Box::pin(async move {
            let mut replies = if waits {
                gathered.all().await
            } else {
                match tokio::time::timeout(REPLY_TIMEOUT, gathered.all()).await {
                    Ok(replies) => replies,
                    Err(_) => vec![Some(Reply::Failed(GroupError::CoordinatorNotAvailable))],
                }
            };
            let reply = replies.pop().flatten();
            if let Some(shard) = shard_to_confirm
                && let Some(Reply::CommitOffsets(Err(_)) | Reply::Failed(_)) = reply
                && !self
                    .lease
                    .confirms(&self.image, CONSUMER_OFFSETS, shard)
                    .await
            {
                return Reply::Failed(GroupError::NotCoordinator);
            }
            or_not_coordinator(reply)
        })
    }

    fn send_many(&self, requests: Vec<(Arc<str>, Request)>) -> LocalBoxFuture<'_, Vec<Reply>> {
        Box::pin(async move {
            let mut all_replies = Vec::with_capacity(requests.len());
            // Send in chunks, so that a request for many groups does not flood the mailboxes.
            let mut left = requests.into_iter();
            while left.len() > 0 {
                let part: Vec<_> = left.by_ref().take(CONCURRENT_REQUESTS_MAX).collect();
                let count = part.len();
                let gathered = self.enqueue(part.into_iter());
                match tokio::time::timeout(REPLY_TIMEOUT, gathered.all()).await {
                    Ok(replies) => all_replies.extend(replies.into_iter().map(or_not_coordinator)),
                    Err(_) => {
                        let failed = Reply::Failed(GroupError::CoordinatorNotAvailable);
                        all_replies.extend(std::iter::repeat_n(failed, count));
                    }
                }
            }
            all_replies
        })
    }

    fn list(&self) -> LocalBoxFuture<'_, Result<Vec<Summary>, GroupError>> {
        let shards = self.router.shards();
        let (slots, gathered) = gather(shards.len());
        for (shard, slot) in shards.iter().zip(slots) {
            shard.do_send(ListGroups { slot });
        }
        Box::pin(async move {
            let lists = tokio::time::timeout(REPLY_TIMEOUT, gathered.all()).await;
            let lists = lists.map_err(|_| GroupError::CoordinatorNotAvailable)?;
            let mut groups = Vec::new();
            // A shard that did not reply has moved to another broker.
            for list in lists.into_iter().flatten() {
                groups.extend(list?);
            }
            Ok(groups)
        })
    }

    fn fresh_id(&self) -> Uuid {
        Uuid::from_random((self.random)())
    }
}

/// Maps a dropped slot to NOT_COORDINATOR.
fn or_not_coordinator(reply: Option<Reply>) -> Reply {
    reply.unwrap_or(Reply::Failed(GroupError::NotCoordinator))
}
