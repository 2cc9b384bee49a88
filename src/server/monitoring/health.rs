//! The readiness of a broker, for `/health/ready`: it is registered and not fenced, its logs are
//! open, its disks respond, and it either reaches a controller or can serve its partitions without
//! one.

use std::sync::{Mutex, PoisonError};

use super::BrokerView;
use milena_metadata::Image;

/// Describes an expired leader lease.
pub(super) const NO_CONTROLLER: &str =
    "no controller has responded within broker.session.timeout.ms";

/// The lifecycle stage of a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Starting, and not serving until the described condition holds.
    Until(&'static str),
    Serving,
    Stopping,
}

/// The current stage, shared between the broker and its HTTP endpoint.
#[derive(Debug)]
pub(crate) struct Health(Mutex<Stage>);

impl Default for Health {
    fn default() -> Health {
        Health(Mutex::new(Stage::Until("it has found its cluster")))
    }
}

impl Health {
    pub(crate) fn enter(&self, stage: Stage) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = stage;
    }

    pub(super) fn stage(&self) -> Stage {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Checks readiness. The error is the reason for the response body.
    pub(super) fn ready(&self, view: Option<&BrokerView>) -> Result<(), String> {
        match self.stage() {
            Stage::Until(until) => Err(format!("the broker is starting and waits until {until}")),
            Stage::Stopping => Err("the broker is shutting down".to_owned()),
            Stage::Serving => view.map_or(Ok(()), check_serving),
        }
    }
}

/// Checks the readiness of a started broker.
fn check_serving(view: &BrokerView) -> Result<(), String> {
    if let Some(path) = view.stalled.first() {
        return Err(format!(
            "the directory {} has not completed a write within milena.disk.stall.timeout.ms",
            path.display()
        ));
    }
    if !view.is_broker {
        return Ok(());
    }
    let mut token_keys = view.token_keys.get().into_iter().flatten();
    if let Some((listener, _)) = token_keys.find(|(_, keys)| !keys.is_ready()) {
        return Err(format!(
            "listener {listener} has not fetched its OAUTHBEARER keys from sasl.oauthbearer.jwks.endpoint.url"
        ));
    }
    let image = view.image.load();
    match image.brokers.get(&view.broker) {
        None => Err("the broker was unregistered from the cluster".to_owned()),
        Some(known) if known.incarnation != view.incarnation => Err(format!(
            "another process has registered as broker {}",
            view.broker
        )),
        Some(known) if known.fenced => Err(
            "the controller has fenced the broker because its heartbeats did not arrive in time"
                .to_owned(),
        ),
        Some(_) if view.lease.is_expired() => serves_without_controller(view, &image),
        Some(_) => Ok(()),
    }
}

/// A broker without a controller is ready if it leads partitions and can serve all of them.
fn serves_without_controller(view: &BrokerView, image: &Image) -> Result<(), String> {
    let led = || {
        image
            .topics
            .values()
            .flat_map(|topic| &topic.partitions)
            .filter(|partition| partition.leader == view.broker)
    };
    let suspended = led()
        .filter(|partition| view.lease.suspends(partition))
        .count();
    match (suspended, led().count()) {
        (_, 0) => Err(format!(
            "{NO_CONTROLLER}, and the broker leads no partition"
        )),
        (0, _) => Ok(()),
        (suspended, led) => Err(format!(
            "{NO_CONTROLLER}, and followers have stopped fetching; the broker has stopped leading {suspended} of its {led} partitions"
        )),
    }
}
