//! Tells the controller that this broker lives, and that it wants to stop (Kafka's `BrokerLifecycleManager`).
//!
//! Only where there are other brokers. A heartbeat is always at the controller; the next one takes its place
//! after `broker.heartbeat.interval.ms`. The first ones let the broker in, which was registered as fenced.
//! Their responses renew the [`LeaderLease`]. None is sent while a directory hangs, so that the controller fences
//! the broker. Invariant: one that stops serves until others lead what it led, unless nobody else can.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use super::asking::majority_silence;
use super::channel::ControllerChannel;
use crate::broker::{Fatal, ending};
use crate::config::ServerConfig;
use milena_actors::partition::leader_lease::LeaderLease;
use milena_actors::quorum::controller::ControllerUnavailable;
use milena_metadata::controller::{Heartbeat, Reply, Request};
use milena_metadata::{EffectiveConfig, Image, Refusal};
use milena_net::LocalBoxFuture;
use milena_wire::model::BrokerId;

/// The shortest time from one heartbeat to the next, whatever the configuration says.
const INTERVAL_MIN: Duration = Duration::from_millis(50);
/// How long until a controller is asked once more that did not answer.
const RETRY: Duration = Duration::from_millis(10);
/// How long a broker that stops waits for others to lead what it led.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long it then tells its clients who leads (KIP-951). From a closed connection librdkafka learns that only a second
/// or two later.
const REDIRECT_TIME: Duration = Duration::from_millis(250);
/// How often it looks whether there are others at all.
const LOOK_AGAIN: Duration = Duration::from_millis(10);

/// The outcome of a heartbeat.
type Response = Result<Result<(), Refusal>, ControllerUnavailable>;

/// The times of a session, as the configuration has them.
#[derive(Debug, Clone, Copy)]
pub(super) struct SessionTimes {
    /// How long a broker may be silent.
    pub(super) timeout: Duration,
    interval: Duration,
    /// How long a broker retries its registration while its id is in use.
    pub(super) registration: Duration,
}

impl SessionTimes {
    pub(super) fn new(config: &ServerConfig) -> SessionTimes {
        let tables = config.tables();
        let file = EffectiveConfig::of_file(&tables);
        let timeout = file.millis("broker.session.timeout.ms");
        let interval = file.millis("broker.heartbeat.interval.ms");
        let registration = file.millis("initial.broker.registration.timeout.ms");
        SessionTimes {
            timeout,
            interval: interval.min(timeout / 3).max(INTERVAL_MIN),
            registration,
        }
    }
}

/// See the module.
pub(in crate::broker) struct Heartbeats {
    controller: ControllerChannel,
    times: SessionTimes,
    tell_fatal: watch::Sender<Option<Fatal>>,
    begun: OnceLock<(Speaker, JoinHandle<()>)>,
}

/// A registered broker.
#[derive(Clone)]
struct Speaker {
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
    /// Those of a broker that is not registered yet.
    pub(super) fn new(
        controller: ControllerChannel,
        times: SessionTimes,
        tell_fatal: watch::Sender<Option<Fatal>>,
    ) -> Heartbeats {
        Heartbeats {
            controller,
            times,
            tell_fatal,
            begun: OnceLock::new(),
        }
    }

    /// The broker has registered, and its partitions are open.
    pub(in crate::broker) fn begin(
        &self,
        image: Arc<ArcSwap<Image>>,
        broker: BrokerId,
        broker_epoch: i64,
        lease: Arc<LeaderLease>,
    ) {
        let speaker = Speaker {
            controller: self.controller.clone(),
            image,
            broker,
            broker_epoch,
        };
        self.begun.get_or_init(|| {
            let living = speaker
                .clone()
                .run(self.times, lease, self.tell_fatal.clone());
            (speaker, actix_rt::spawn(living))
        });
    }

    fn end(&self) {
        if let Some((_, living)) = self.begun.get() {
            living.abort();
        }
    }

    /// Has others lead what this broker leads, and waits for it.
    pub(in crate::broker) async fn leave(&self) {
        self.end();
        let Some((speaker, _)) = self.begun.get() else {
            return;
        };
        tokio::select! {
            biased;
            () = speaker.be_alone() => {}
            () = speaker.hand_over() => {}
        }
    }
}

impl Speaker {
    async fn say(&self, wants_to_stop: bool) -> Response {
        let request = Request::Heartbeat(Heartbeat {
            broker: self.broker,
            broker_epoch: self.broker_epoch,
            published: self.image.load().version,
            wants_to_stop,
        });
        match self.controller.clone().ask(request).await? {
            Reply::Heartbeat(answer) => Ok(answer),
            _ => Err(ControllerUnavailable::Undecided),
        }
    }

    async fn run(
        self,
        times: SessionTimes,
        lease: Arc<LeaderLease>,
        tell_fatal: watch::Sender<Option<Fatal>>,
    ) {
        let (responded, responses) = watch::channel(Instant::now());
        tokio::select! {
            biased;
            () = self.live(times.interval, &responded, tell_fatal) => {}
            () = self.renew_lease(times, &lease, responses) => {}
        }
    }

    /// Renews the lease after each heartbeat response. A controller that has lost its majority still responds, so the
    /// lease counts from the time at which a majority last confirmed it.
    async fn renew_lease(
        &self,
        times: SessionTimes,
        lease: &LeaderLease,
        mut responses: watch::Receiver<Instant>,
    ) {
        lease.renew(times.timeout);
        let mut was_expired = false;
        loop {
            if let Ok(Ok(())) = timeout(times.timeout / 2, responses.changed()).await {
                let responded_at = *responses.borrow_and_update();
                let status = self.controller.node.status_of_leader().await;
                if let Some(silence) = majority_silence(&status) {
                    let age = responded_at.elapsed() + silence;
                    lease.renew(times.timeout.saturating_sub(age));
                }
            }
            let is_expired = lease.is_expired();
            if is_expired && !was_expired {
                log::warn!(
                    "no controller has responded to this broker's heartbeats for {} ms; it stops leading partitions whose followers have stopped fetching",
                    times.timeout.as_millis()
                );
            } else if was_expired && !is_expired {
                log::info!("a controller responds to this broker's heartbeats again");
            }
            was_expired = is_expired;
        }
    }

    /// Sends heartbeats until the broker must end, and publishes the time of each successful response.
    async fn live(
        &self,
        interval: Duration,
        responded: &watch::Sender<Instant>,
        tell_fatal: watch::Sender<Option<Fatal>>,
    ) {
        let mut held: Option<LocalBoxFuture<'_, Response>> = None;
        loop {
            let is_missed = self.controller.node.state().is_missed.take();
            if let Some(reason) = is_missed {
                return ending::end(&tell_fatal, reason);
            }
            let is_stalled = self.controller.node.state().stalled.first().is_some();
            if is_stalled {
                sleep(interval).await;
                continue;
            }
            // The controller holds each heartbeat, and responds to it when the next one arrives.
            let previous = held.take();
            let await_previous = async {
                if let Some(previous) = previous
                    && let Ok(Ok(())) = previous.await
                {
                    responded.send_replace(Instant::now());
                }
                std::future::pending().await
            };
            let mut current = Box::pin(self.say(false));
            let answer = tokio::select! {
                biased;
                answer = timeout(interval, &mut current) => answer,
                never = await_previous => never,
            };
            let Ok(answer) = answer else {
                held = Some(current);
                continue;
            };
            match answer {
                Ok(Ok(())) => {
                    responded.send_replace(Instant::now());
                }
                Ok(Err(Refusal::StaleBrokerEpoch(_))) => {
                    let reason = format!(
                        "another broker with node.id={} has taken its place in the cluster",
                        self.broker
                    );
                    return ending::end(&tell_fatal, reason);
                }
                Ok(Err(refusal)) => {
                    log::warn!("the controller does not know this broker: {refusal}");
                    sleep(interval).await;
                }
                Err(_) => sleep(RETRY).await,
            }
        }
    }

    /// Waits until no other broker could lead anything.
    async fn be_alone(&self) {
        let is_other = |id: BrokerId| id != self.broker;
        while self
            .image
            .load()
            .alive_brokers()
            .any(|known| is_other(known.id))
        {
            sleep(LOOK_AGAIN).await;
        }
    }

    async fn hand_over(&self) {
        let image = self.image.load_full();
        let mut partitions = image.topics.values().flat_map(|topic| &topic.partitions);
        let has_led = partitions.any(|partition| partition.leader == self.broker);
        let fenced = async {
            while self.say(true).await.is_err() {
                sleep(RETRY).await;
            }
        };
        if timeout(LEAVE_TIMEOUT, fenced).await.is_err() {
            log::warn!("this broker stops before others lead what it led: no controller answers");
        } else if has_led {
            sleep(REDIRECT_TIME).await;
        }
    }
}
