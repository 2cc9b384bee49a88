//! Detects failed brokers on the active controller and fences them.
//!
//! Heartbeats are long polls: the controller parks each one until the broker's next one arrives.
//! When a broker's process exits, its connection closes and the parked heartbeat is dropped, so the
//! controller notices immediately. [`Sessions`] decides when a session expires.
//!
//! Invariants: a heartbeat that changes nothing never waits for a metadata write, and only the
//! active controller fences brokers.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use tokio::sync::oneshot;

use super::{Caller, ControllerActor, LeadershipChanged};
use milena_actors::runtime::clock::Clock;
use milena_metadata::controller::{
    BrokerRegistration, Heartbeat, HeartbeatOutcome, Reply, Request, Sessions, Step,
};
use milena_net::LocalBoxFuture;
use milena_wire::model::BrokerId;

/// Probes whether another node's process has exited. A stalled process does not count as exited.
pub type HasEnded = Rc<dyn Fn(BrokerId) -> LocalBoxFuture<'static, bool>>;

/// The controller's state for detecting broker failures.
pub(super) struct Liveness {
    sessions: Sessions,
    /// The local node, which may also be a broker.
    node: BrokerId,
    clock: Clock,
    /// The parked heartbeats. Dropping a sender completes its heartbeat.
    parked: BTreeMap<BrokerId, oneshot::Sender<()>>,
    /// The last other node that led the quorum.
    former_leader: Option<BrokerId>,
    has_ended: HasEnded,
    /// The timer of the next session check.
    check: SpawnHandle,
}

impl ControllerActor {
    /// Enables broker failure detection, for a cluster that can have other brokers. `timeout` is
    /// the session timeout.
    pub fn with_failure_detection(
        mut self,
        node: BrokerId,
        clock: Clock,
        timeout: Duration,
        has_ended: HasEnded,
    ) -> ControllerActor {
        self.liveness = Some(Liveness {
            sessions: Sessions::new(timeout),
            node,
            clock,
            parked: BTreeMap::new(),
            former_leader: None,
            has_ended,
            check: SpawnHandle::default(),
        });
        self
    }

    pub(super) fn handle_heartbeat(
        &mut self,
        heartbeat: Heartbeat,
        caller: Caller,
        ctx: &mut Context<ControllerActor>,
    ) {
        let leads = self.pipeline.leads();
        let registered = self
            .pipeline
            .planned()
            .brokers
            .get(&heartbeat.broker)
            .filter(|known| leads && known.broker_epoch == heartbeat.broker_epoch);
        let (Some(liveness), Some(registered)) = (&mut self.liveness, registered) else {
            // The pipeline replies with the appropriate error.
            return self.plan(Request::Heartbeat(heartbeat), caller, ctx);
        };
        let now = liveness.clock.now();
        let outcome = liveness.sessions.handle_heartbeat(
            &heartbeat,
            registered.fenced,
            self.committed_index,
            now,
        );
        match outcome {
            HeartbeatOutcome::Unchanged => self.park_heartbeat(heartbeat.broker, caller, ctx),
            HeartbeatOutcome::CatchingUp(version) => {
                let reply = Reply::Heartbeat(Ok(()));
                self.execute([Step::Answer(Some(version), vec![(caller, reply)])], ctx);
            }
            HeartbeatOutcome::StateChange => {
                liveness.parked.remove(&heartbeat.broker);
                self.plan(Request::Heartbeat(heartbeat), caller, ctx);
            }
        }
    }

    /// Parks a heartbeat until the broker's next one. If the connection closes first, the broker
    /// becomes a suspect.
    fn park_heartbeat(
        &mut self,
        broker: BrokerId,
        mut caller: Caller,
        ctx: &mut Context<ControllerActor>,
    ) {
        let Some(liveness) = &mut self.liveness else {
            return;
        };
        let (parked, next) = oneshot::channel();
        liveness.parked.insert(broker, parked);
        let waiting = async move {
            let disconnected = tokio::select! {
                biased;
                _ = next => false,
                () = caller.reply_tx.closed() => true,
            };
            // Version 0: the reply does not depend on any metadata.
            caller.respond(Ok((0, Reply::Heartbeat(Ok(())))));
            disconnected
        };
        ctx.spawn(
            waiting
                .into_actor(self)
                .map(move |disconnected, actor, ctx| {
                    if disconnected && let Some(liveness) = &mut actor.liveness {
                        liveness.parked.remove(&broker);
                        liveness.sessions.suspect(broker, liveness.clock.now());
                        actor.check_sessions(ctx);
                    }
                }),
        );
    }

    /// Handles the registration of a new incarnation while the previous one is unfenced. Unless
    /// that one has a parked heartbeat, it becomes a suspect and must send one quickly.
    pub(super) fn suspect_previous_incarnation(
        &mut self,
        registration: &BrokerRegistration,
        ctx: &mut Context<ControllerActor>,
    ) {
        let broker = registration.broker;
        let known = self.pipeline.planned().brokers.get(&broker);
        let is_earlier = known
            .is_some_and(|known| !known.fenced && known.incarnation != registration.incarnation);
        if let Some(liveness) = &mut self.liveness
            && is_earlier
            && !liveness.parked.contains_key(&broker)
        {
            liveness.sessions.suspect(broker, liveness.clock.now());
            self.check_sessions(ctx);
        }
    }

    /// Fences the brokers whose sessions have expired, and schedules the next check.
    fn check_sessions(&mut self, ctx: &mut Context<ControllerActor>) {
        let Some(liveness) = &mut self.liveness else {
            return;
        };
        ctx.cancel_future(liveness.check);
        if !self.pipeline.leads() {
            return;
        }
        let planned = self.pipeline.planned();
        // A sole broker in this process is alive, and no other could take over its partitions.
        let is_alone = planned.brokers.keys().eq([&liveness.node]);
        let alive = planned.alive_brokers().filter(|_| !is_alone);
        let now = liveness.clock.now();
        let (expired, next) = liveness.sessions.check(alive.map(|broker| broker.id), now);
        liveness.check = ctx.run_later(next.since(now), ControllerActor::check_sessions);
        let expired: Vec<_> = expired
            .into_iter()
            .map(|id| (id, liveness.sessions.has_ended(id)))
            .collect();
        for (broker, has_ended) in expired {
            let fence = if has_ended {
                Request::EndBroker { broker }
            } else {
                Request::FenceBroker {
                    broker,
                    fenced: true,
                }
            };
            self.plan(fence, Caller::internal(), ctx);
            let planned = self.pipeline.planned().brokers.get(&broker);
            if planned.is_some_and(|planned| planned.fenced) {
                log::warn!(
                    "fencing broker {broker}: no heartbeat; its partitions move to other leaders"
                );
            }
        }
    }

    /// Resets failure detection after the quorum's leader has changed.
    pub(super) fn handle_leader_change(
        &mut self,
        changed: LeadershipChanged,
        ctx: &mut Context<ControllerActor>,
    ) {
        let Some(liveness) = &mut self.liveness else {
            return;
        };
        liveness.parked.clear();
        if changed.leads {
            liveness.sessions.begin();
            if let Some(former) = liveness.former_leader.take() {
                // The former leader has no heartbeat parked here, so probe its process instead.
                let ended = (liveness.has_ended)(former).into_actor(self);
                ctx.spawn(ended.map(move |has_ended, actor, ctx| {
                    if has_ended && let Some(liveness) = &mut actor.liveness {
                        liveness.sessions.end(former, liveness.clock.now());
                        actor.check_sessions(ctx);
                    }
                }));
            }
            self.check_sessions(ctx);
        } else if changed.leader.is_some() {
            liveness.former_leader = changed.leader;
        }
    }
}
