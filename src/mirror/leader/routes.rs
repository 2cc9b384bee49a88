//! Keeps each copying partition on a fetcher for its leader in the source.
//!
//! As for replicas, a fetcher runs on the thread of its partitions. Invariants: a partition has at
//! most one fetcher, and none while its topic or its cluster is not the expected one.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use actix::Addr;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::fetcher::{Change, LIMITS, Shared, SourceFetcher, Target};
use super::{LINGER, Leader, Led};
use crate::board::ConnectionId;
use crate::node::changed;
use crate::source::{CLIENT_DEFAULTS, SourceView};
use crate::{MirrorError, Source};
use milena_actors::fetcher::{FetcherActor, Stop, Update};
use milena_actors::partition::host::HostIndex;
use milena_actors::runtime::panic_watch::PanicWatch;
use milena_actors::runtime::placement::Placement;
use milena_metadata::controller::PartitionReport;
use milena_metadata::{Image, TopicSettings};
use milena_replication::PartitionKey;
use milena_storage::rate_limiter::RateLimiter;
use milena_wire::model::mirror::{Failure, PartitionState, TopicMode};
use milena_wire::model::{ErrorCode, TopicId};

/// The time between two requests for the source's metadata: at least, and at most.
const REFRESH_MIN: Duration = Duration::from_millis(250);
const REFRESH_MAX: Duration = Duration::from_secs(30);
/// How long a broker of the source may still describe the predecessor of a recreated topic.
const METADATA_DELAY_MAX: Duration = Duration::from_secs(10);

/// The address of a source's broker, the index of a data thread, and whether a batch can exceed the
/// limit of a response. Such a batch stops all partitions of its fetcher.
type FetcherId = ((String, u16), usize, bool);

struct RunningFetcher {
    actor: Addr<FetcherActor<SourceFetcher>>,
    connection: ConnectionId,
}

/// Why a partition is not fetched.
enum Obstacle {
    /// No metadata of its topic is recent enough yet.
    Unknown,
    Passing(String),
    Replaced,
}

struct Routes<'a> {
    leader: &'a Leader,
    source: &'a Source,
    shared: Arc<Shared>,
    fetchers: BTreeMap<FetcherId, RunningFetcher>,
    routes: BTreeMap<PartitionKey, (FetcherId, Target)>,
    /// When each local topic began to need the source's metadata. Older metadata may describe an
    /// earlier topic of its name.
    needed_since: BTreeMap<TopicId, Instant>,
}

pub(super) async fn run(leader: &Leader, source: &Source) {
    let mut routes = Routes::new(leader, source);
    let shared = Arc::clone(&routes.shared);
    let mut images = leader.node.parts.images.clone();
    let topics = RefCell::new(BTreeSet::new());
    // The source's metadata, and when it was requested.
    let view = RefCell::new((SourceView::default(), Instant::now()));
    let refreshed = Notify::new();
    let assign = async {
        loop {
            let image = Arc::clone(&images.borrow_and_update());
            topics.replace(routes.assign(&image, &view.borrow()));
            tokio::select! {
                biased;
                () = refreshed.notified() => {}
                () = changed(&mut images) => tokio::time::sleep(LINGER).await,
            }
        }
    };
    let refresh = async {
        loop {
            let _ = tokio::time::timeout(REFRESH_MAX, shared.stale.notified()).await;
            let names: Vec<String> = topics.borrow().iter().map(ToString::to_string).collect();
            if names.is_empty() {
                continue;
            }
            let requested = Instant::now();
            let found = source.view(Some(names)).await;
            leader
                .board
                .set_source_error(found.as_ref().err().map(ToString::to_string));
            match found {
                Ok(found) => drop(view.replace((found, requested))),
                Err(MirrorError::OtherCluster { .. }) => {
                    view.borrow_mut().0 = SourceView::default()
                }
                Err(_) => shared.stale.notify_one(),
            }
            refreshed.notify_one();
            tokio::time::sleep(REFRESH_MIN).await;
        }
    };
    tokio::join!(biased; assign, refresh);
}

impl<'a> Routes<'a> {
    fn new(leader: &'a Leader, source: &'a Source) -> Routes<'a> {
        let parts = &leader.node.parts;
        let image = leader.node.image();
        let mirror = image.mirrors.by_name.get(&leader.mirror);
        let limiter = |rate| (rate, Mutex::new(RateLimiter::new(rate as f64)));
        let shared = Shared {
            outside: parts.outside.clone(),
            network: Arc::clone(&source.network),
            client_id: source
                .properties
                .get("client.id")
                .unwrap_or(CLIENT_DEFAULTS[0].1)
                .to_owned(),
            cluster_id: mirror
                .map(|it| it.source_cluster_id.clone())
                .unwrap_or_default(),
            pool: Arc::clone(&parts.link.pool),
            throttle: source.settings.throttle.map(limiter),
            board: Arc::clone(&leader.board),
            reports: leader.reports.clone(),
            stale: Notify::new(),
        };
        Routes {
            leader,
            source,
            shared: Arc::new(shared),
            fetchers: BTreeMap::new(),
            routes: BTreeMap::new(),
            needed_since: BTreeMap::new(),
        }
    }

    /// Applies the local and the source's metadata. Returns the topics whose metadata it needs.
    fn assign(
        &mut self,
        image: &Image,
        (view, requested): &(SourceView, Instant),
    ) -> BTreeSet<Arc<str>> {
        let needed_before = std::mem::take(&mut self.needed_since);
        let is_copying = |it: &Led<'_>| {
            it.mirror.state == PartitionState::Copying && it.origin.mode != TopicMode::Paused
        };
        let mut topics = BTreeSet::new();
        let mut settings = BTreeMap::new();
        let parts = &self.leader.node.parts;
        let mut routes = BTreeMap::new();
        let mut obstacles = Vec::new();
        for led in self.leader.partitions(image).filter(is_copying) {
            topics.insert(Arc::clone(&led.topic.name));
            let resolve =
                || TopicSettings::resolve(image, &parts.tables, parts.broker, &led.topic.name);
            let settings = settings.entry(led.key.0).or_insert_with(resolve);
            let since = needed_before.get(&led.key.0).copied();
            let since = since.unwrap_or_else(Instant::now);
            self.needed_since.insert(led.key.0, since);
            let age = requested.checked_duration_since(since);
            let route = age.ok_or(Obstacle::Unknown);
            match route.and_then(|age| self.route(&led, (view, age), settings)) {
                Ok(route) => drop(routes.insert(led.key, route)),
                Err(obstacle) => obstacles.push((led.key, led.epoch, obstacle)),
            }
        }
        self.apply(routes);
        for (key, leader_epoch, obstacle) in obstacles {
            self.shared.stale.notify_one();
            match obstacle {
                Obstacle::Unknown => {}
                Obstacle::Passing(reason) => self.leader.board.note_error(key, reason),
                Obstacle::Replaced => drop(self.leader.reports.send(PartitionReport {
                    key,
                    leader_epoch,
                    state: PartitionState::Failed(Failure::TopicReplaced),
                })),
            }
        }
        topics
    }

    fn delete_retention(&self, settings: &TopicSettings) -> Option<Duration> {
        let ms = u64::try_from(settings.delete_retention_ms).unwrap_or(0);
        (settings.compacts && self.source.settings.checks_tombstones)
            .then(|| Duration::from_millis(ms))
    }

    /// `age` is how long the topic had been needed when the view was requested.
    fn route(
        &self,
        led: &Led<'_>,
        (view, age): (&SourceView, Duration),
        settings: &TopicSettings,
    ) -> Result<(FetcherId, Target), Obstacle> {
        let expected = led.origin.source_id;
        let topic = view.topics.get(&*led.topic.name).ok_or(Obstacle::Unknown)?;
        match topic.error {
            ErrorCode::None if topic.may_be(expected) => {}
            ErrorCode::None if age < METADATA_DELAY_MAX => return Err(Obstacle::Unknown),
            ErrorCode::None => return Err(Obstacle::Replaced),
            // Without ids, a later topic of this name could not be told from the mirrored one.
            ErrorCode::UnknownTopicOrPartition
                if expected.is_zero() && !view.brokers.is_empty() =>
            {
                return Err(Obstacle::Replaced);
            }
            ErrorCode::UnknownTopicOrPartition => {
                let reason = "the source no longer has the topic; --stop keeps the copy";
                return Err(Obstacle::Passing(reason.to_owned()));
            }
            error => {
                return Err(Obstacle::Passing(format!(
                    "the source responds with {error}"
                )));
            }
        }
        let leader = topic.leaders.get(&led.key.1);
        let leader = leader.and_then(|(id, epoch)| Some((view.brokers.get(id)?, *epoch)));
        let no_leader = || Obstacle::Passing("it has no leader in the source".to_owned());
        let (address, source_epoch) = leader.ok_or_else(no_leader)?;
        let threads = self.leader.node.parts.places.len().max(1);
        let target = Target {
            topic: Arc::clone(&led.topic.name),
            source_id: if topic.id.is_zero() {
                TopicId::default()
            } else {
                expected
            },
            source_epoch,
            local_epoch: led.epoch,
            delete_retention: self.delete_retention(settings),
            started: led.mirror.started,
            may_skip: self.source.settings.skips_deleted.matches(&led.topic.name),
        };
        let batch_bytes_max = usize::try_from(settings.max_message_bytes).unwrap_or(0);
        let may_exceed = batch_bytes_max > self.source.outside.response_bytes_max / 2;
        let thread = HostIndex::owner(&led.key, threads);
        Ok(((address.clone(), thread, may_exceed), target))
    }

    /// Sends the fetchers the differences to these routes.
    fn apply(&mut self, routes: BTreeMap<PartitionKey, (FetcherId, Target)>) {
        let mut before = std::mem::replace(&mut self.routes, routes);
        let mut changes: BTreeMap<FetcherId, Change> = BTreeMap::new();
        for (key, (id, _)) in &before {
            if self.routes.get(key).is_none_or(|(now, _)| now != id) {
                self.leader.board.assign(*key, None);
                changes.entry(id.clone()).or_default().push((*key, None));
            }
        }
        // A fetcher that has panicked is replaced.
        before.retain(|_, (id, _)| self.fetchers.get(id).is_some_and(|it| it.actor.connected()));
        for (key, route @ (id, target)) in &self.routes {
            if before.get(key) != Some(route) {
                changes
                    .entry(id.clone())
                    .or_default()
                    .push((*key, Some(target.clone())));
            }
        }
        let used: BTreeSet<&FetcherId> = self.routes.values().map(|(id, _)| id).collect();
        self.fetchers.retain(|id, fetcher| {
            let is_kept = used.contains(id) && fetcher.actor.connected();
            if !is_kept {
                fetcher.actor.do_send(Stop);
                self.leader.board.remove_connection(fetcher.connection);
            }
            is_kept
        });
        for (id, change) in changes.into_iter().filter(|(id, _)| used.contains(id)) {
            let fetcher = self.fetchers.entry(id);
            let fetcher = fetcher.or_insert_with_key(|id| start(self.leader, &self.shared, id));
            for (key, _) in change.iter().filter(|(_, target)| target.is_some()) {
                self.leader.board.assign(*key, Some(fetcher.connection));
            }
            fetcher.actor.do_send(Update(change));
        }
    }
}

impl Drop for Routes<'_> {
    fn drop(&mut self) {
        self.apply(BTreeMap::new());
    }
}

fn start(
    leader: &Leader,
    shared: &Arc<Shared>,
    (address, thread, _): &FetcherId,
) -> RunningFetcher {
    let parts = &leader.node.parts;
    let connection = leader.board.add_connection();
    let name = format!("a fetcher of the mirror {}", leader.mirror);
    let watch = PanicWatch::new(name, Arc::clone(&parts.on_panic));
    let shared = Arc::clone(shared);
    let address = address.clone();
    let router = parts.router.clone();
    let clock = parts.outside.clock;
    let place = parts.places.get(*thread).unwrap_or(&Placement::Here);
    let actor = place.start(move |_| {
        let upstream = SourceFetcher::new(shared, address, connection);
        FetcherActor::new(upstream, LIMITS, router, clock, watch)
    });
    RunningFetcher { actor, connection }
}
