//! How handlers ask the groups this broker coordinates.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;

use milena_actors::groups::messages::{AskGroup, ListGroups};
use milena_actors::groups::router::{GroupRouter, partition_of};
use milena_actors::partition::leader_lease::LeaderLease;
use milena_actors::runtime::gather::{Gathered, gather};
use milena_coordination::messages as group;
use milena_coordination::messages::{GroupError, Reply, Request, Summary};
use milena_metadata::Image;
use milena_net::LocalBoxFuture;
use milena_wire::model::{CONSUMER_OFFSETS, Uuid};

/// How long a question that a group answers at once may take.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// How many groups one request asks at the same time.
const QUESTIONS_AT_ONCE: usize = 1_000;

/// Asks the groups this broker coordinates.
///
/// Who cannot be asked answers [`group::Reply::Failed`] too: `NotCoordinator` when this broker is
/// not the group's coordinator, `CoordinatorNotAvailable` when no answer comes in time.
pub trait AskGroups {
    /// Asks one group, and waits for the answer: of a join and a sync as long as the group lets its
    /// members wait, of all else as long as a question to a partition may take.
    fn ask(&self, group: &str, request: group::Request) -> LocalBoxFuture<'_, group::Reply>;

    /// Asks many at once; the answers are in the order of the questions.
    fn ask_many(
        &self,
        questions: Vec<(Arc<str>, group::Request)>,
    ) -> LocalBoxFuture<'_, Vec<group::Reply>>;

    /// Every group there is; the first failure of a part of them is that of all.
    fn list(&self) -> LocalBoxFuture<'_, Result<Vec<Summary>, GroupError>>;

    /// Randomness for a member's id.
    fn fresh_id(&self) -> Uuid;
}

/// The groups this broker coordinates, asked through their shards.
pub struct Groups {
    /// The way to the shards.
    pub router: GroupRouter,
    /// The metadata, which says how many shards there are.
    pub image: Arc<ArcSwap<Image>>,
    /// Requests for a shard whose partition it suspends fail with NOT_COORDINATOR.
    pub lease: Arc<LeaderLease>,
    /// For ids of members.
    pub random: Arc<dyn Fn() -> [u8; 16] + Send + Sync>,
}

impl Groups {
    /// Sends questions; who is not coordinated here drops his slot.
    fn send(
        &self,
        questions: impl ExactSizeIterator<Item = (Arc<str>, Request)>,
    ) -> Gathered<Reply> {
        let image = self.image.load();
        let topic = image.topic(CONSUMER_OFFSETS);
        let partitions = topic.map_or(0, |topic| topic.partitions.len());
        let partitions = i32::try_from(partitions).unwrap_or(i32::MAX);
        let (slots, gathered) = gather(questions.len());
        for ((group, request), slot) in questions.zip(slots) {
            if let Some(partition) = partition_of(&group, partitions)
                && !self
                    .lease
                    .suspends_named(&image, CONSUMER_OFFSETS, partition)
            {
                let question = AskGroup {
                    group,
                    request,
                    slot,
                };
                self.router.ask(partition, question);
            }
        }
        gathered
    }
}

impl AskGroups for Groups {
    fn ask(&self, group: &str, request: Request) -> LocalBoxFuture<'_, Reply> {
        // The group's own deadlines end the wait of a join and of a sync.
        let waits = matches!(request, Request::Join(_) | Request::Sync(_));
        let gathered = self.send(std::iter::once((Arc::from(group), request)));
        Box::pin(async move {
            let mut replies = match waits {
                true => gathered.all().await,
                false => match tokio::time::timeout(ANSWER_TIMEOUT, gathered.all()).await {
                    Ok(replies) => replies,
                    Err(_) => vec![Some(Reply::Failed(GroupError::CoordinatorNotAvailable))],
                },
            };
            told(replies.pop().flatten())
        })
    }

    fn ask_many(&self, questions: Vec<(Arc<str>, Request)>) -> LocalBoxFuture<'_, Vec<Reply>> {
        Box::pin(async move {
            let mut told_so_far = Vec::with_capacity(questions.len());
            // In parts, so that a request that names everybody does not fill the mailboxes.
            let mut left = questions.into_iter();
            while left.len() > 0 {
                let part: Vec<_> = left.by_ref().take(QUESTIONS_AT_ONCE).collect();
                let count = part.len();
                let gathered = self.send(part.into_iter());
                match tokio::time::timeout(ANSWER_TIMEOUT, gathered.all()).await {
                    Ok(replies) => told_so_far.extend(replies.into_iter().map(told)),
                    Err(_) => {
                        let failed = Reply::Failed(GroupError::CoordinatorNotAvailable);
                        told_so_far.extend(std::iter::repeat_n(failed, count));
                    }
                }
            }
            told_so_far
        })
    }

    fn list(&self) -> LocalBoxFuture<'_, Result<Vec<Summary>, GroupError>> {
        let shards = self.router.shards();
        let (slots, gathered) = gather(shards.len());
        for (shard, slot) in shards.iter().zip(slots) {
            shard.do_send(ListGroups { slot });
        }
        Box::pin(async move {
            let lists = tokio::time::timeout(ANSWER_TIMEOUT, gathered.all()).await;
            let lists = lists.map_err(|_| GroupError::CoordinatorNotAvailable)?;
            let mut groups = Vec::new();
            // A shard that went meanwhile is somebody else's.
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

/// Nobody who coordinates the group was there.
fn told(reply: Option<Reply>) -> Reply {
    reply.unwrap_or(Reply::Failed(GroupError::NotCoordinator))
}
