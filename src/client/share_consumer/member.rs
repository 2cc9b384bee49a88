//! The background side of a share consumer: group membership, partition leaders, and the commands of
//! the application.
//!
//! It runs as tasks on the client thread: one for heartbeats, one for metadata, and one per broker
//! for its share [`session`](super::session). Invariant: records are fetched only while a poll is
//! waiting, because their locks expire whether or not the application has seen them.

mod session;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{Notify, mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use self::session::{QueuedAcks, Session};
use super::deliveries::{Acks, Fetched};
use super::settings::ShareSettings;
use crate::cluster::{Cluster, CoordinatorType, Purpose, Topics, send};
use crate::consumer::poll_timer::PollTimer;
use crate::{ClientError, Each};
use milena_wire::CollectTree as _;
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode, TopicId, TopicPartition, Uuid};
use milena_wire::protocol::messages::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, model_uuid,
};

/// The member epochs with which a member joins and leaves.
const JOINING: i32 = 0;
const LEAVING: i32 = -1;
/// The longest pause between heartbeats after a failure.
const HEARTBEAT_BACKOFF_MAX: Duration = Duration::from_secs(1);

/// A partition as share requests name it.
pub(super) type PartitionId = (TopicId, i32);

/// A request of the application. Closing the channel closes the consumer.
pub(super) enum Command {
    Subscribe(Vec<String>),
    /// Sends acknowledgements, and fetches until the inbox is not empty or the time has passed.
    Poll(Vec<Acks>, Duration, oneshot::Sender<()>),
    /// Sends acknowledgements and returns their results.
    Commit(Vec<Acks>, oneshot::Sender<Each<TopicPartition, ()>>),
    Close(oneshot::Sender<()>),
}

/// What the background tasks have received for the next poll.
#[derive(Default)]
pub(super) struct Inbox {
    /// One entry per ShareFetch response. A broker adds none while there is one.
    pub(super) fetched: VecDeque<Vec<Fetched>>,
    /// The latest error that retrying will not fix.
    pub(super) error: Option<ClientError>,
    /// The failures of the latest heartbeat (`None`) and of the latest fetch from each broker.
    pub(super) retried_errors: BTreeMap<Option<BrokerId>, ClientError>,
    pub(super) lock_timeout: Option<Duration>,
}

impl Inbox {
    pub(super) fn lock(inbox: &Mutex<Inbox>) -> MutexGuard<'_, Inbox> {
        inbox.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_empty(&self) -> bool {
        self.fetched.is_empty() && self.error.is_none()
    }
}

/// The state that the tasks of one consumer share.
pub(super) struct Member {
    pub(super) cluster: Cluster,
    pub(super) settings: ShareSettings,
    pub(super) id: String,
    inbox: Arc<Mutex<Inbox>>,
    poll_timer: Arc<PollTimer>,
    topics: RefCell<Vec<String>>,
    epoch: Cell<i32>,
    coordinator: Cell<Option<BrokerId>>,
    assignment: RefCell<BTreeSet<PartitionId>>,
    /// The assigned partitions whose leader is known, by leader.
    pub(super) routes: RefCell<BTreeMap<BrokerId, BTreeMap<PartitionId, TopicPartition>>>,
    /// The acknowledgements that wait for their broker's session.
    pub(super) queued_acks: RefCell<BTreeMap<BrokerId, Vec<QueuedAcks>>>,
    sessions: RefCell<BTreeMap<BrokerId, JoinHandle<()>>>,
    /// Sessions start no fetch after this time.
    fetch_until: Cell<Instant>,
    pub(super) is_closing: Cell<bool>,
    /// Wakes the sessions and the waiting poll.
    pub(super) changed: Notify,
    resubscribed: Notify,
    pub(super) stale_metadata: Notify,
}

/// Runs a consumer until it is closed.
pub(super) async fn run(
    cluster: Cluster,
    settings: ShareSettings,
    inbox: Arc<Mutex<Inbox>>,
    poll_timer: Arc<PollTimer>,
    mut commands: mpsc::UnboundedReceiver<Command>,
) {
    let member = Rc::new(Member {
        id: Uuid::from_random(cluster.random()).to_string(),
        cluster,
        settings,
        inbox,
        poll_timer,
        topics: RefCell::default(),
        epoch: Cell::new(JOINING),
        coordinator: Cell::new(None),
        assignment: RefCell::default(),
        routes: RefCell::default(),
        queued_acks: RefCell::default(),
        sessions: RefCell::default(),
        fetch_until: Cell::new(Instant::now()),
        is_closing: Cell::new(false),
        changed: Notify::new(),
        resubscribed: Notify::new(),
        stale_metadata: Notify::new(),
    });
    let heartbeats = milena_net::spawn(Rc::clone(&member).send_heartbeats());
    let metadata = milena_net::spawn(Rc::clone(&member).refresh_metadata());
    let closed = loop {
        match commands.recv().await {
            Some(Command::Subscribe(topics)) => member.subscribe(topics),
            Some(Command::Poll(acks, wait, reply)) => member.poll(acks, wait, reply),
            Some(Command::Commit(acks, reply)) => member.commit(acks, reply),
            Some(Command::Close(reply)) => break Some(reply),
            None => break None,
        }
    };
    drop(commands);
    heartbeats.abort();
    metadata.abort();
    member.is_closing.set(true);
    member.changed.notify_waiters();
    for session in member.sessions.take().into_values() {
        // Each request of a session has a timeout.
        let _ = session.await;
    }
    member.leave().await;
    if let Some(closed) = closed {
        let _ = closed.send(());
    }
}

impl Member {
    pub(super) fn inbox(&self) -> MutexGuard<'_, Inbox> {
        Inbox::lock(&self.inbox)
    }

    pub(super) fn wants_records(&self) -> bool {
        Instant::now() < self.fetch_until.get() && self.inbox().is_empty()
    }

    pub(super) fn deliver(&self, fetched: Vec<Fetched>) {
        self.inbox().fetched.push_back(fetched);
        self.fetch_until.set(Instant::now());
        self.changed.notify_waiters();
    }

    /// Passes an error to the next poll, unless the operation is retried anyway.
    pub(super) fn report(&self, error: ClientError) {
        if error.is_retriable() || matches!(error, ClientError::Undecided(_)) {
            return log::debug!(
                "share group {}: retrying after: {error}",
                self.settings.group
            );
        }
        self.inbox().error = Some(error);
        self.changed.notify_waiters();
    }

    /// Notes the result of a fetch from a broker, or of a heartbeat.
    pub(super) fn note_attempt(&self, broker: Option<BrokerId>, error: Option<&ClientError>) {
        match error {
            Some(error) => self.inbox().retried_errors.insert(broker, error.clone()),
            None => self.inbox().retried_errors.remove(&broker),
        };
    }

    fn subscribe(self: &Rc<Self>, topics: Vec<String>) {
        self.poll_timer.restart(Instant::now());
        self.topics.replace(topics);
        self.update_routes();
        self.resubscribed.notify_one();
        self.stale_metadata.notify_one();
    }

    fn queue(&self, acks: Acks, reply: Option<oneshot::Sender<Result<(), ClientError>>>) {
        let mut queued = self.queued_acks.borrow_mut();
        let queue = queued.entry(acks.source.broker).or_default();
        queue.push(QueuedAcks { acks, reply });
        self.changed.notify_waiters();
    }

    fn poll(self: &Rc<Self>, acks: Vec<Acks>, wait: Duration, mut reply: oneshot::Sender<()>) {
        acks.into_iter().for_each(|acks| self.queue(acks, None));
        if self.poll_timer.is_expired() {
            self.poll_timer.set_expired(false);
            self.resubscribed.notify_one();
        }
        // A poll without a timeout still starts a fetch, whose records a later poll returns.
        let fetch_for = wait.clamp(
            Duration::from_millis(100),
            Duration::from_secs(86_400 * 365),
        );
        let fetch_until = Instant::now() + fetch_for;
        self.fetch_until.set(fetch_until);
        self.changed.notify_waiters();
        let member = Rc::clone(self);
        milena_net::spawn(async move {
            let arrived = async {
                while member.inbox().is_empty() && !member.is_closing.get() {
                    member.changed.notified().await;
                }
            };
            let is_cancelled = tokio::select! {
                biased;
                () = reply.closed() => true,
                _ = timeout(wait.min(fetch_for), arrived) => false,
            };
            let is_over = is_cancelled || !member.inbox().is_empty();
            if is_over && member.fetch_until.get() == fetch_until {
                member.fetch_until.set(Instant::now());
            }
            let _ = reply.send(());
        });
    }

    fn commit(&self, acks: Vec<Acks>, reply: oneshot::Sender<Each<TopicPartition, ()>>) {
        let pending: Vec<_> = acks
            .into_iter()
            .map(|acks| {
                let (sender, result) = oneshot::channel();
                let partition = acks.source.partition.clone();
                self.queue(acks, Some(sender));
                (partition, result)
            })
            .collect();
        milena_net::spawn(async move {
            let mut results = Vec::new();
            for (partition, result) in pending {
                results.push((partition, result.await.unwrap_or(Err(ClientError::Closed))));
            }
            let _ = reply.send(results.into_iter().collect_tree());
        });
    }

    async fn send_heartbeats(self: Rc<Self>) {
        let backoff_min = self
            .cluster
            .settings()
            .retry_backoff
            .max(Duration::from_millis(10));
        let mut backoff = backoff_min;
        loop {
            if self.topics.borrow().is_empty() || self.has_stopped_polling() {
                self.leave().await;
                self.update_routes();
                self.resubscribed.notified().await;
                continue;
            }
            let result = self.heartbeat(self.epoch.get()).await;
            self.note_attempt(None, result.as_ref().err());
            let pause = match result {
                Ok(response) => {
                    let interval = response.heartbeat_interval_ms.max(1).unsigned_abs();
                    let interval = Duration::from_millis(interval.into());
                    self.apply(response);
                    // A new group assigns partitions only after it has initialized their state.
                    if self.assignment.borrow().is_empty() {
                        interval.min(backoff)
                    } else {
                        interval
                    }
                }
                Err(error) => {
                    self.heartbeat_failed(error);
                    backoff.min(HEARTBEAT_BACKOFF_MAX)
                }
            };
            backoff = backoff.saturating_mul(2);
            if timeout(pause, self.resubscribed.notified()).await.is_ok() {
                backoff = backoff_min;
            }
        }
    }

    /// Whether `max.poll.interval.ms` has passed since the last poll.
    fn has_stopped_polling(&self) -> bool {
        let idle_since = self.poll_timer.idle_since();
        let is_expired =
            idle_since.is_some_and(|since| since.elapsed() >= self.settings.poll_interval_max);
        if is_expired && !self.poll_timer.is_expired() {
            log::warn!(
                "share consumer is leaving group {}: no poll within max.poll.interval.ms; increase it or reduce max.poll.records",
                self.settings.group
            );
        }
        self.poll_timer.set_expired(is_expired);
        is_expired
    }

    async fn heartbeat(&self, epoch: i32) -> Result<ShareGroupHeartbeatResponse, ClientError> {
        let common = self.cluster.settings();
        let group = self.settings.group.as_str();
        let coordinator = match self.coordinator.get() {
            Some(known) => known,
            None => {
                let deadline = Instant::now() + common.api_timeout;
                let found = self
                    .cluster
                    .coordinator(CoordinatorType::Group, group, deadline);
                found.await?
            }
        };
        self.coordinator.set(Some(coordinator));
        let topics = self
            .topics
            .borrow()
            .iter()
            .map(|name| name.as_str().into())
            .collect();
        let request = message!(ShareGroupHeartbeatRequest {
            group_id: group.into(),
            member_id: self.id.as_str().into(),
            member_epoch: epoch,
            rack_id: (!common.client_rack.is_empty()).then(|| common.client_rack.as_str().into()),
            subscribed_topic_names: (epoch != LEAVING).then_some(topics),
        });
        let connector = self.cluster.connector_for(coordinator, Purpose::Group)?;
        let response = send(&connector, common.request_timeout, |_| request).await?;
        ClientError::check_response(response.error_code, response.error_message.as_deref())?;
        Ok(response)
    }

    fn apply(self: &Rc<Self>, response: ShareGroupHeartbeatResponse) {
        self.epoch.set(response.member_epoch);
        let Some(assignment) = response.assignment else {
            return;
        };
        let partitions = assignment.topic_partitions.into_iter().flat_map(|topic| {
            let id = model_uuid(topic.topic_id);
            topic.partitions.into_iter().map(move |index| (id, index))
        });
        self.assignment.replace(partitions.collect_tree());
        if !self.update_routes() {
            self.stale_metadata.notify_one();
        }
    }

    /// The assignment is kept, because fetching does not depend on the coordinator.
    fn heartbeat_failed(&self, error: ClientError) {
        match error.code() {
            Some(ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch) => {
                self.epoch.set(JOINING);
            }
            // The group has been deleted since this member's session expired.
            Some(ErrorCode::GroupIdNotFound) if self.epoch.get() != JOINING => {
                self.epoch.set(JOINING);
            }
            _ => {
                self.coordinator.set(None);
                self.report(error);
            }
        }
    }

    /// Leaves the group. After a failure, the coordinator removes the member at its session timeout.
    async fn leave(&self) {
        self.assignment.take();
        if self.epoch.replace(JOINING) != JOINING
            && self.coordinator.get().is_some()
            && let Err(error) = self.heartbeat(LEAVING).await
        {
            log::debug!("share group {}: cannot leave: {error}", self.settings.group);
        }
    }

    async fn refresh_metadata(self: Rc<Self>) {
        let common = self.cluster.settings();
        let mut is_complete = true;
        loop {
            let pause = if is_complete {
                common.metadata_max_age
            } else {
                common.retry_backoff_max
            };
            let _ = timeout(pause, self.stale_metadata.notified()).await;
            let names = self.topics.borrow().clone();
            let topics = Topics::Named {
                names: names.clone(),
                create: self.settings.creates_topics,
            };
            let deadline = Instant::now() + common.api_timeout;
            if let Err(error) = self.cluster.update_metadata(topics, deadline).await {
                self.report(error);
            }
            for name in names {
                let error = self
                    .cluster
                    .view()
                    .topics
                    .get(&name)
                    .map(|topic| topic.error);
                if let Some(code) = error.filter(|code| code.is_error()) {
                    let message = Some(format!("{name}: {}", code.message()));
                    self.report(ClientError::Refused { code, message });
                }
            }
            is_complete = self.update_routes();
            sleep(common.retry_backoff).await;
        }
    }

    /// Routes the assigned partitions to their leaders' sessions. Returns whether all have a leader.
    fn update_routes(self: &Rc<Self>) -> bool {
        let view = self.cluster.view();
        let assignment = self.assignment.borrow();
        let mut routes: BTreeMap<BrokerId, BTreeMap<_, _>> = BTreeMap::new();
        for name in self.topics.borrow().iter() {
            let Some(topic) = view.topics.get(name) else {
                continue;
            };
            let shared_name: Arc<str> = Arc::from(name.as_str());
            for &(id, index) in assignment.range((topic.id, 0)..=(topic.id, i32::MAX)) {
                if let Some((leader, _)) = view.leader(name, index) {
                    let partition = TopicPartition::new(Arc::clone(&shared_name), index);
                    routes
                        .entry(leader)
                        .or_default()
                        .insert((id, index), partition);
                }
            }
        }
        for &broker in routes.keys() {
            self.sessions
                .borrow_mut()
                .entry(broker)
                .or_insert_with(|| milena_net::spawn(Session::new(Rc::clone(self), broker).run()));
        }
        let routed: usize = routes.values().map(BTreeMap::len).sum();
        self.inbox()
            .retried_errors
            .retain(|broker, _| broker.is_none_or(|it| routes.contains_key(&it)));
        self.routes.replace(routes);
        self.changed.notify_waiters();
        routed == assignment.len()
    }
}
