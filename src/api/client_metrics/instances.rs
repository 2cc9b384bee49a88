//! The state machine of the client instances that have a subscription: it rate-limits their
//! requests, and holds their latest pushes until they expire.
//!
//! Invariant: there are at most [`INSTANCES_MAX`] instances, with at most `series_max` series in
//! total.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::series::Push;
use milena_wire::model::{ErrorCode, Moment, Uuid};

/// The maximum number of instances, as in Kafka. Beyond it, the one that expires next is evicted.
pub(super) const INSTANCES_MAX: usize = 16_384;
/// An instance expires after three push intervals without a request, but not before this time.
const EXPIRY_MIN: Duration = Duration::from_secs(60);

/// The sender of a request, and its current subscription.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sender {
    pub(super) instance: Uuid,
    /// The client's port, which tells its connections apart.
    pub(super) port: Option<u16>,
    pub(super) subscription_id: i32,
    pub(super) interval: Duration,
}

/// The request history of an instance on one connection and under one subscription.
#[derive(Debug, Default)]
struct Session {
    port: Option<u16>,
    subscription_id: i32,
    /// The time of the last accepted request.
    last_request: Option<Moment>,
    /// Whether that request was a push. The first push may come early, because clients add jitter.
    has_pushed: bool,
    is_terminated: bool,
}

impl Session {
    fn is_early(&self, interval: Duration, now: Moment) -> bool {
        self.last_request
            .is_some_and(|last| now.since(last) < interval)
    }
}

#[derive(Debug, Default)]
struct Instance {
    session: Session,
    expires_at: Moment,
    latest: Option<Arc<Push>>,
}

impl Instance {
    fn series(&self) -> usize {
        self.latest.as_ref().map_or(0, |push| push.len())
    }
}

/// The client instances of one broker.
#[derive(Debug, Default)]
pub(super) struct Instances {
    by_id: BTreeMap<Uuid, Instance>,
    by_expiry: BTreeSet<(Moment, Uuid)>,
    series: usize,
    series_max: usize,
    /// The number of data points that have exceeded a limit.
    pub(super) dropped: u64,
}

impl Instances {
    pub(super) fn new(series_max: usize) -> Instances {
        Instances {
            series_max,
            ..Instances::default()
        }
    }

    /// Admits a GetTelemetrySubscriptions request.
    pub(super) fn admit_get(&mut self, sender: Sender, now: Moment) -> Result<(), ErrorCode> {
        let session = &mut self.renew(sender, now).session;
        if session.is_early(sender.interval, now) {
            return Err(ErrorCode::ThrottlingQuotaExceeded);
        }
        session.last_request = Some(now);
        session.has_pushed = false;
        Ok(())
    }

    /// Admits a PushTelemetry request, and returns the instance's previous push.
    pub(super) fn admit_push(
        &mut self,
        sender: Sender,
        is_terminating: bool,
        now: Moment,
    ) -> Result<Option<Arc<Push>>, ErrorCode> {
        let Instance {
            session, latest, ..
        } = self.renew(sender, now);
        if session.is_terminated {
            return Err(ErrorCode::InvalidRequest);
        }
        if session.has_pushed && session.is_early(sender.interval, now) && !is_terminating {
            return Err(ErrorCode::ThrottlingQuotaExceeded);
        }
        session.last_request = Some(now);
        session.has_pushed = true;
        session.is_terminated = is_terminating;
        Ok(latest.clone())
    }

    /// Lets an instance request its subscription immediately, after an error that requires this.
    pub(super) fn allow_get(&mut self, id: Uuid) {
        if let Some(instance) = self.by_id.get_mut(&id) {
            instance.session.last_request = None;
        }
    }

    /// Replaces an instance's series with as many of the pushed ones as the limit allows.
    pub(super) fn store(&mut self, id: Uuid, mut push: Push) {
        let Some(instance) = self.by_id.get_mut(&id) else {
            return;
        };
        self.series -= instance.series();
        push.truncate(self.series_max - self.series);
        self.series += push.len();
        self.dropped += push.dropped;
        instance.latest = (push.len() > 0).then(|| Arc::new(push));
    }

    /// Removes an instance with its series.
    pub(super) fn remove(&mut self, id: Uuid) {
        if let Some(instance) = self.by_id.remove(&id) {
            self.by_expiry.remove(&(instance.expires_at, id));
            self.series -= instance.series();
        }
    }

    /// Removes the expired instances.
    pub(super) fn expire(&mut self, now: Moment) {
        while let Some(&(at, id)) = self.by_expiry.first()
            && at <= now
        {
            self.remove(id);
        }
    }

    pub(super) fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Returns the latest push of each instance.
    pub(super) fn pushes(&self) -> Vec<Arc<Push>> {
        self.by_id
            .values()
            .filter_map(|instance| instance.latest.clone())
            .collect()
    }

    /// Returns the sender's instance, which is created if necessary, and postpones its expiry. As
    /// in Kafka, a new connection or subscription resets the rate limit.
    fn renew(&mut self, sender: Sender, now: Moment) -> &mut Instance {
        self.expire(now);
        let id = sender.instance;
        if self.by_id.len() >= INSTANCES_MAX
            && !self.by_id.contains_key(&id)
            && let Some(&(_, evicted)) = self.by_expiry.first()
        {
            self.remove(evicted);
        }
        let instance = self.by_id.entry(id).or_default();
        self.by_expiry.remove(&(instance.expires_at, id));
        instance.expires_at = now + EXPIRY_MIN.max(3 * sender.interval);
        self.by_expiry.insert((instance.expires_at, id));
        let session = &mut instance.session;
        if (session.port, session.subscription_id) != (sender.port, sender.subscription_id) {
            *session = Session {
                port: sender.port,
                subscription_id: sender.subscription_id,
                ..Session::default()
            };
        }
        instance
    }
}
