//! Sends a broker's heartbeats and its controlled shutdown request (Kafka's
//! `BrokerLifecycleManager`).
//!
//! Used only in a cluster. One heartbeat is always parked at the controller, and the next replaces
//! it after `broker.heartbeat.interval.ms`. The first heartbeats unfence the broker, and the
//! responses renew its [`LeaderLease`]. None is sent while a directory is stalled, so that the
//! controller fences the broker. Invariant: a stopping broker keeps serving until its leaderships
//! have moved, unless no other broker can take them.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use super::controller_channel::ControllerChannel;
use super::peer_client::majority_silence;

use crate::metadata::AwaitPublished;
use crate::raft::QuorumDescription;
use milena_actors::control_plane::ControllerUnavailable;
use milena_actors::partition::leader_lease::LeaderLease;
use milena_config::ServerConfig;
use milena_metadata::controller::{Heartbeat, Reply, Request};
use milena_metadata::{EffectiveConfig, Image, Refusal};
use milena_net::LocalBoxFuture;
use milena_settings::key;
use milena_wire::model::BrokerId;

/// The lower bound of the heartbeat interval.
const INTERVAL_MIN: Duration = Duration::from_millis(50);
/// The upper bound, because the controller holds a heartbeat until the next one, and the request
/// times out after five seconds.
const INTERVAL_MAX: Duration = Duration::from_secs(3);
/// The most heartbeats whose responses are awaited. On a slow link, several are in flight.
const HELD_MAX: usize = 16;
/// The delay before retrying a failed heartbeat.
const RETRY: Duration = Duration::from_millis(10);
/// The timeout of a controlled shutdown in a fast cluster.
const CONTROLLED_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the broker then keeps redirecting clients to the new leaders (KIP-951). From a closed
/// connection, librdkafka would learn of them only a second or two later.
const REDIRECT_TIME: Duration = Duration::from_millis(250);
/// How often a stopping broker checks whether any other broker is alive.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Stops the broker with the given reason.
type OnFatal = Arc<dyn Fn(String) + Send + Sync>;

/// The outcome of a heartbeat.
type Response = Result<Result<(), Refusal>, ControllerUnavailable>;

/// The heartbeats without a response, each with the time at which the next one was sent.
type HeldHeartbeats<'a> = VecDeque<(LocalBoxFuture<'a, Response>, Instant)>;

/// Awaits the responses to earlier heartbeats, for as long as it is polled. The controller holds
/// each heartbeat, and responds to it when the next one arrives.
async fn await_held(
    held: &mut HeldHeartbeats<'_>,
    responded: &watch::Sender<Instant>,
) -> Infallible {
    while let Some((oldest, replaced_at)) = held.front_mut() {
        if let Ok(Ok(())) = oldest.await {
            responded.send_replace(*replaced_at);
        }
        held.pop_front();
    }
    std::future::pending().await
}

/// The configured timing of a broker's session.
#[derive(Debug, Clone, Copy)]
pub struct SessionTimes {
    /// `broker.session.timeout.ms`.
    pub timeout: Duration,
    interval: Duration,
    /// How long a broker retries its registration while its id is in use.
    pub registration: Duration,
}

impl SessionTimes {
    pub fn new(config: &ServerConfig) -> SessionTimes {
        let tables = config.tables();
        let file = EffectiveConfig::of_file(&tables);
        let timeout = file.millis(key!("broker.session.timeout.ms"));
        let interval = file.millis(key!("broker.heartbeat.interval.ms"));
        let registration = file.millis(key!("initial.broker.registration.timeout.ms"));
        SessionTimes {
            timeout,
            interval: interval.min(timeout / 3).clamp(INTERVAL_MIN, INTERVAL_MAX),
            registration,
        }
    }
}

/// Owns the heartbeat task of one broker.
pub struct Heartbeats {
    controller: ControllerChannel,
    times: SessionTimes,
    on_fatal: OnFatal,
    running: OnceLock<(HeartbeatSender, JoinHandle<()>)>,
}

/// Sends the heartbeats of one registration.
#[derive(Clone)]
struct HeartbeatSender {
    controller: ControllerChannel,
    image: Arc<ArcSwap<Image>>,
    broker: BrokerId,
    broker_epoch: i64,
}

impl Drop for Heartbeats {
    fn drop(&mut self) {
        self.end();
    }
}

impl Heartbeats {
    /// Creates the heartbeats of a broker that is not registered yet.
    pub fn new(
        controller: ControllerChannel,
        times: SessionTimes,
        on_fatal: OnFatal,
    ) -> Heartbeats {
        Heartbeats {
            controller,
            times,
            on_fatal,
            running: OnceLock::new(),
        }
    }

    /// Starts the heartbeats, once the broker is registered and its partitions are open.
    pub fn begin(
        &self,
        image: Arc<ArcSwap<Image>>,
        broker: BrokerId,
        broker_epoch: i64,
        lease: Arc<LeaderLease>,
    ) {
        let sender = HeartbeatSender {
            controller: self.controller.clone(),
            image,
            broker,
            broker_epoch,
        };
        self.running.get_or_init(|| {
            let task = sender
                .clone()
                .run(self.times, lease, Arc::clone(&self.on_fatal));
            (sender, milena_net::spawn(task))
        });
    }

    fn end(&self) {
        if let Some((_, task)) = self.running.get() {
            task.abort();
        }
    }

    /// Performs a controlled shutdown, and waits until the leaderships have moved.
    pub async fn leave(&self) {
        self.end();
        let Some((sender, _)) = self.running.get() else {
            return;
        };
        tokio::select! {
            biased;
            () = sender.wait_until_last_broker() => {}
            () = sender.request_shutdown() => {}
        }
    }
}

impl HeartbeatSender {
    async fn send_heartbeat(&self, wants_to_stop: bool) -> Response {
        let request = Request::Heartbeat(Heartbeat {
            broker: self.broker,
            broker_epoch: self.broker_epoch,
            published: self.image.load().version,
            wants_to_stop,
        });
        match self.controller.clone().send_request(request).await? {
            Reply::Heartbeat(response) => Ok(response),
            _ => Err(ControllerUnavailable::Undecided),
        }
    }

    async fn run(self, times: SessionTimes, lease: Arc<LeaderLease>, on_fatal: OnFatal) {
        let (responded, responses) = watch::channel(Instant::now());
        tokio::select! {
            biased;
            () = self.send_until_fatal(times.interval, &responded, &lease, on_fatal) => {}
            () = self.renew_lease(times, &lease, responses) => {}
        }
    }

    /// Renews the lease after each heartbeat response. A controller that has lost its majority
    /// still responds, so the lease counts from no later than a majority last confirmed it.
    async fn renew_lease(
        &self,
        times: SessionTimes,
        lease: &LeaderLease,
        mut responses: watch::Receiver<Instant>,
    ) {
        lease.renew(times.timeout);
        let mut was_expired = false;
        loop {
            let is_needed = self.controller.node.is_in_every_majority().await;
            lease.set_in_every_majority(is_needed);
            if let Ok(Ok(())) = timeout(times.timeout / 2, responses.changed()).await {
                let renewed_at = *responses.borrow_and_update();
                let asked_at = Instant::now();
                let status = self.controller.node.status_of_leader().await;
                if let Some(silence) = majority_silence(&status) {
                    let is_current =
                        !lease.is_in_doubt() || self.catches_up(&status, times.interval).await;
                    lease.set_interrupted(!is_current);
                    if is_current || !lease.is_expired() {
                        let age = renewed_at.elapsed().max(asked_at.elapsed() + silence);
                        lease.renew(times.timeout.saturating_sub(age));
                    }
                }
            }
            let is_expired = lease.is_expired();
            if is_expired && !was_expired {
                let effect = if is_needed {
                    "it keeps leading its partitions, because no other leader can be elected without this node"
                } else {
                    "it stops leading partitions whose followers have stopped fetching"
                };
                log::warn!(
                    "no controller has responded to this broker's heartbeats for {} ms; {effect}",
                    times.timeout.as_millis()
                );
            } else if was_expired && !is_expired {
                log::info!("a controller responds to this broker's heartbeats again");
            }
            was_expired = is_expired;
        }
    }

    /// Whether this broker publishes, within `limit`, all that the leader of `status` has committed.
    /// A broker whose lease is in doubt may have been fenced, which a deposed controller's response
    /// does not show.
    async fn catches_up(&self, status: &QuorumDescription, limit: Duration) -> bool {
        let version = status.high_watermark.saturating_sub(1);
        let published = self.controller.metadata.send(AwaitPublished(version));
        // The wait also covers opening the logs, which the lease does not need.
        let _ = timeout(limit, published).await;
        self.image.load().version >= version
    }

    /// Sends heartbeats until the broker must end. For each successful response, it publishes when
    /// the heartbeat was sent that has last renewed the session.
    async fn send_until_fatal(
        &self,
        interval: Duration,
        responded: &watch::Sender<Instant>,
        lease: &LeaderLease,
        on_fatal: OnFatal,
    ) {
        let mut held = HeldHeartbeats::new();
        let mut logged = None;
        loop {
            let fatal_error = self.controller.node.state().fatal_error.take();
            if let Some(reason) = fatal_error {
                return on_fatal(reason);
            }
            let is_stalled = self.controller.node.state().stalled.first().is_some();
            if is_stalled {
                sleep(interval).await;
                continue;
            }
            let sent_at = Instant::now();
            let mut current = Box::pin(self.send_heartbeat(false));
            let response = tokio::select! {
                biased;
                response = timeout(interval, &mut current) => response,
                never = await_held(&mut held, responded) => match never {},
            };
            let Ok(response) = response else {
                held.push_back((current, Instant::now()));
                held.drain(..held.len().saturating_sub(HELD_MAX));
                continue;
            };
            held.clear();
            match response {
                Ok(Ok(())) => {
                    responded.send_replace(sent_at);
                }
                Ok(Err(Refusal::StaleBrokerEpoch(_))) => {
                    let reason = format!(
                        "another broker with node.id={} has taken its place in the cluster",
                        self.broker
                    );
                    return on_fatal(reason);
                }
                Ok(Err(refusal)) => {
                    if logged.as_ref() != Some(&refusal) {
                        log::warn!("the controller does not know this broker: {refusal}");
                        logged = Some(refusal);
                    }
                    sleep(interval).await;
                }
                Err(_) => {
                    lease.set_interrupted(true);
                    sleep(RETRY).await;
                }
            }
        }
    }

    /// Waits until no other broker is alive.
    async fn wait_until_last_broker(&self) {
        let is_other = |id: BrokerId| id != self.broker;
        while self
            .image
            .load()
            .alive_brokers()
            .any(|known| is_other(known.id))
        {
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn request_shutdown(&self) {
        let image = self.image.load_full();
        let has_led = image
            .topics
            .values()
            .flat_map(|topic| &topic.partitions)
            .any(|partition| partition.leader == self.broker);
        let fenced = async {
            while self.send_heartbeat(true).await.is_err() {
                sleep(RETRY).await;
            }
        };
        let timeouts = &self.controller.node.timeouts;
        if timeout(timeouts.extend(CONTROLLED_SHUTDOWN_TIMEOUT, 4), fenced)
            .await
            .is_err()
        {
            log::warn!(
                "controlled shutdown timed out because no controller responded; stopping without moving the leaderships"
            );
        } else if has_led {
            sleep(REDIRECT_TIME).await;
        }
    }
}
