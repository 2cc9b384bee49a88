//! Tells the controller that this broker lives, and that it wants to stop (Kafka's `BrokerLifecycleManager`).
//!
//! Only where there are other brokers. A heartbeat is always at the controller; the next one takes its place
//! after `broker.heartbeat.interval.ms`. The first ones let the broker in, which was registered as fenced.
//! Invariant: one that stops serves until others lead what it led, unless nobody else can.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::channel::ControllerChannel;
use crate::actors::quorum::controller::ControllerUnavailable;
use crate::broker::{Fatal, ending};
use crate::config::ServerConfig;
use crate::metadata::controller::{Heartbeat, Reply, Request};
use crate::metadata::{EffectiveConfig, Image, Refusal};
use crate::model::BrokerId;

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

/// The times of a session, as the configuration has them.
#[derive(Debug, Clone, Copy)]
pub(super) struct SessionTimes {
    /// How long a broker may be silent.
    pub(super) timeout: Duration,
    interval: Duration,
    /// How long a broker tries to register whose id is in use. An earlier run of it that has died has no
    /// session any more by then.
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
            registration: registration.min(timeout + Duration::from_secs(1)),
        }
    }
}

/// See the module.
pub(in crate::broker) struct Heartbeats {
    controller: ControllerChannel,
    interval: Duration,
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
            interval: times.interval,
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
    ) {
        let speaker = Speaker {
            controller: self.controller.clone(),
            image,
            broker,
            broker_epoch,
        };
        self.begun.get_or_init(|| {
            let living = speaker.clone().live(self.interval, self.tell_fatal.clone());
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
    async fn say(&self, wants_to_stop: bool) -> Result<Result<(), Refusal>, ControllerUnavailable> {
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

    /// Speaks until it is not believed any more.
    async fn live(self, interval: Duration, tell_fatal: watch::Sender<Option<Fatal>>) {
        loop {
            let is_missed = self.controller.node.state().is_missed.take();
            if let Some(reason) = is_missed {
                return ending::end(&tell_fatal, reason);
            }
            // One that is still there after that is answered when the next one comes.
            let Ok(answer) = timeout(interval, self.say(false)).await else {
                continue;
            };
            match answer {
                Ok(Ok(())) => {}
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
