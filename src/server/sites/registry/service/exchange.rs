//! One REST request on its way through the registry: catching up, planning, and appending its records.
//!
//! Invariants: an error that depends on the state, such as a 404, comes from a state with every change
//! that was acknowledged before the request. A change that may have taken effect never gets a
//! definite error, and is always logged.

use std::time::Duration;

use bytes::Bytes;
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout_at};

use super::replica::STALE_AFTER;
use super::{Service, unavailable};
use milena_actors::schema_log::{Position, Response as LogResponse};
use milena_registry::{ApiError, Code, Environment, Plan, Request};
use milena_security::identity::Identity;
use milena_telemetry::audit::{self, Event, EventType};

const RETRY_BACKOFF_MAX: Duration = Duration::from_millis(100);
/// The time for other requests between two slices of a long plan.
const SLICE_PAUSE: Duration = Duration::from_millis(5);
const BUSY: &str = "an earlier change is still waiting; `milena cluster health` shows whether _schemas lacks replicas";

/// A plan, and the end of the log from which it was made.
type Planned = (Plan, Option<Position>);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Unchanged,
    /// Records were sent that may be committed.
    Unknown,
    Applied,
}

pub(super) struct Exchange<'a> {
    pub(super) service: &'a Service,
    pub(super) request: Request<'a>,
    pub(super) environment: Environment<'a>,
    pub(super) deadline: Instant,
    /// The method and the target.
    pub(super) line: (&'a str, &'a str),
    pub(super) body: &'a [u8],
    pub(super) caller: &'a Identity,
    pub(super) outcome: Outcome,
}

/// A disconnect cancels the request, but not an append that was already sent.
impl Drop for Exchange<'_> {
    fn drop(&mut self) {
        let outcome = match self.outcome {
            Outcome::Unchanged => return,
            Outcome::Unknown => audit::Outcome::Unknown,
            Outcome::Applied => audit::Outcome::Success,
        };
        let (method, target) = self.line;
        let body: Value = serde_json::from_slice(self.body).unwrap_or_default();
        let settings = ["compatibility", "mode"]
            .into_iter()
            .filter_map(|key| Some((key, body[key].as_str()?)));
        let settings = Vec::from_iter(settings);
        self.service.access.audit.record(&Event {
            outcome,
            details: if settings.is_empty() {
                Value::Null
            } else {
                Value::from_iter(settings)
            },
            ..self.service.access.event(
                EventType::Change,
                self.caller,
                format!("{method} {target}"),
            )
        });
    }
}

impl Exchange<'_> {
    pub(super) async fn run(&mut self) -> Result<Bytes, ApiError> {
        let result = self.respond().await;
        if self.outcome == Outcome::Unknown {
            if result.is_err() {
                return Err(Code::UnknownOutcome.because(
                    "The leader of _schemas did not confirm the change. It may still take effect.",
                ));
            }
            self.outcome = Outcome::Applied;
        }
        result
    }

    async fn plan(&self) -> Result<Planned, ApiError> {
        let replica = &self.service.replica;
        loop {
            let result = replica
                .state()
                .registry
                .plan(&self.request, &self.environment);
            match result {
                Err(error) if error.code == Code::Unfinished && Instant::now() < self.deadline => {
                    sleep(SLICE_PAUSE).await
                }
                result => return Ok((result?, replica.state().position)),
            }
        }
    }

    /// Returns the response from the state as it is, if that is a success without a change.
    async fn known_response(&self) -> Option<String> {
        let (plan, _) = self.plan().await.ok()?;
        plan.records.is_empty().then_some(plan.response)
    }

    async fn respond(&mut self) -> Result<Bytes, ApiError> {
        let service = self.service;
        let replica = &service.replica;
        if replica.state().registry.is_final(&self.request)
            && let Some(response) = self.known_response().await
        {
            return service.charge(response);
        }
        if !replica.try_sync().await {
            if self.request.tolerates_stale_state()
                && replica.state().is_complete
                && let Some(response) = self.known_response().await
            {
                return service.charge(response);
            }
            replica.sync(self.deadline).await?;
        }
        let (plan, position) = self.plan().await?;
        if plan.records.is_empty() {
            return service.charge(plan.response);
        }
        // A request that waits for others drops its plan, which their changes will outdate.
        let (_writing, planned) = match service.writing.try_lock() {
            Ok(guard) => (guard, (plan, position)),
            Err(_) => {
                drop(plan);
                let guard = timeout_at(self.deadline, service.writing.lock()).await;
                (guard.map_err(|_| unavailable(BUSY))?, self.plan().await?)
            }
        };
        self.write(planned).await
    }

    async fn write(&mut self, (mut plan, mut position): Planned) -> Result<Bytes, ApiError> {
        let Service {
            replica, leader, ..
        } = self.service;
        let mut backoff = Duration::from_millis(1);
        loop {
            let response = self.service.charge(plan.response)?;
            if plan.records.is_empty() {
                return Ok(response);
            }
            let earlier = std::mem::replace(&mut self.outcome, Outcome::Unknown);
            let result = leader.append(position, plan.records).await;
            self.outcome = earlier;
            let reason = match result? {
                LogResponse::Committed => {
                    self.outcome = Outcome::Applied;
                    // If this fails, the next change has a conflict and catches up itself.
                    let _ = replica.sync(Instant::now() + STALE_AFTER).await;
                    return Ok(response);
                }
                LogResponse::TooLarge => {
                    let message = "The change exceeds max.message.bytes of _schemas, or 4 MiB.";
                    return Err(Code::TooLarge.because(message));
                }
                LogResponse::Conflict => BUSY.to_owned(),
                LogResponse::Unavailable(reason) => reason,
                LogResponse::Unknown | LogResponse::Records(_) => {
                    self.outcome = Outcome::Unknown;
                    String::new()
                }
            };
            let is_late = Instant::now() + 2 * RETRY_BACKOFF_MAX >= self.deadline;
            if is_late || (self.outcome == Outcome::Unknown && self.request.is_deletion()) {
                return Err(unavailable(&reason));
            }
            sleep(backoff).await;
            backoff = RETRY_BACKOFF_MAX.min(backoff * 2);
            replica.sync(self.deadline).await?;
            (plan, position) = self.plan().await?;
        }
    }
}
