//! How the controller notices that a broker has died, and what it does then.
//!
//! Every broker always has a heartbeat here, which is kept until its next one comes. When the process of
//! a broker ends, so does the connection, and whoever kept the heartbeat hears of it at once. What follows
//! from that and from silence [`Sessions`] decides. Invariants: a heartbeat that changes nothing waits for
//! no write of metadata; and a broker is fenced only by the node that leads.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use tokio::sync::oneshot;

use super::{Asker, ControllerActor, LeadershipChanged};
use crate::runtime::clock::Clock;
use milena_metadata::controller::{
    BrokerRegistration, Heard, Heartbeat, Reply, Request, Sessions, Step,
};
use milena_net::LocalBoxFuture;
use milena_wire::model::BrokerId;

/// Finds out whether the process of another node has ended. One that stands still has not.
pub type HasEnded = Rc<dyn Fn(BrokerId) -> LocalBoxFuture<'static, bool>>;

/// See the module.
pub(super) struct Liveness {
    sessions: Sessions,
    /// This one, which may be a broker.
    node: BrokerId,
    clock: Clock,
    /// Those whose heartbeat is here; it is answered when this is dropped.
    kept: BTreeMap<BrokerId, oneshot::Sender<()>>,
    /// Who led the quorum last, other than this node.
    former_leader: Option<BrokerId>,
    has_ended: HasEnded,
    /// The next look at the sessions.
    look: SpawnHandle,
}

impl ControllerActor {
    /// Where there are other brokers: has it watch over them, from this node. `timeout` is how long each may be silent.
    pub fn watching_brokers(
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
            kept: BTreeMap::new(),
            former_leader: None,
            has_ended,
            look: SpawnHandle::default(),
        });
        self
    }

    pub(super) fn hear(
        &mut self,
        heartbeat: Heartbeat,
        asker: Asker,
        ctx: &mut Context<ControllerActor>,
    ) {
        let leads = self.pipeline.leads();
        let registered = self.pipeline.planned().brokers.get(&heartbeat.broker);
        let registered =
            registered.filter(|known| leads && known.broker_epoch == heartbeat.broker_epoch);
        let (Some(liveness), Some(registered)) = (&mut self.liveness, registered) else {
            // It is told what is wrong.
            return self.plan(Request::Heartbeat(heartbeat), asker, ctx);
        };
        let now = liveness.clock.now();
        let heard = liveness
            .sessions
            .hear(&heartbeat, registered.fenced, self.heard, now);
        match heard {
            Heard::AsBefore => self.keep(heartbeat.broker, asker, ctx),
            Heard::IsBehind(version) => {
                let reply = Reply::Heartbeat(Ok(()));
                self.carry_out([Step::Answer(Some(version), vec![(asker, reply)])], ctx);
            }
            Heard::Changes => {
                liveness.kept.remove(&heartbeat.broker);
                self.plan(Request::Heartbeat(heartbeat), asker, ctx);
            }
        }
    }

    /// Answers when the next heartbeat of the broker comes. Who hangs up before may have died.
    fn keep(&mut self, broker: BrokerId, mut asker: Asker, ctx: &mut Context<ControllerActor>) {
        let Some(liveness) = &mut self.liveness else {
            return;
        };
        let (kept, next) = oneshot::channel();
        liveness.kept.insert(broker, kept);
        let waiting = async move {
            let has_hung_up = tokio::select! {
                biased;
                _ = next => false,
                () = asker.told.closed() => true,
            };
            // Nothing in the metadata is to be waited for.
            asker.tell(Ok((0, Reply::Heartbeat(Ok(())))));
            has_hung_up
        };
        ctx.spawn(
            waiting
                .into_actor(self)
                .map(move |has_hung_up, actor, ctx| {
                    if has_hung_up && let Some(liveness) = &mut actor.liveness {
                        liveness.kept.remove(&broker);
                        liveness.sessions.suspect(broker, liveness.clock.now());
                        actor.look_after_brokers(ctx);
                    }
                }),
        );
    }

    /// Another run of a broker wants to take its place: unless the one before it is connected, it has to
    /// show that it lives.
    pub(super) fn suspect_earlier_run(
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
            && !liveness.kept.contains_key(&broker)
        {
            liveness.sessions.suspect(broker, liveness.clock.now());
            self.look_after_brokers(ctx);
        }
    }

    /// Fences whoever is overdue, and looks again when the next one may be.
    fn look_after_brokers(&mut self, ctx: &mut Context<ControllerActor>) {
        let Some(liveness) = &mut self.liveness else {
            return;
        };
        ctx.cancel_future(liveness.look);
        if !self.pipeline.leads() {
            return;
        }
        let planned = self.pipeline.planned();
        // The only broker lives if it is in this process, and nobody could take over from it.
        let is_alone = planned.brokers.keys().eq([&liveness.node]);
        let alive = planned.alive_brokers().filter(|_| !is_alone);
        let now = liveness.clock.now();
        let (overdue, next) = liveness.sessions.look(alive.map(|broker| broker.id), now);
        liveness.look = ctx.run_later(next.since(now), ControllerActor::look_after_brokers);
        let has_ended = |broker: &BrokerId| liveness.sessions.has_ended(*broker);
        let overdue = overdue.into_iter();
        let overdue: Vec<_> = overdue.map(|id| (id, has_ended(&id))).collect();
        for (broker, has_ended) in overdue {
            let fence = match has_ended {
                true => Request::EndBroker { broker },
                false => Request::FenceBroker {
                    broker,
                    fenced: true,
                },
            };
            self.plan(fence, Asker::nobody(), ctx);
            let planned = self.pipeline.planned().brokers.get(&broker);
            if planned.is_some_and(|planned| planned.fenced) {
                log::warn!("broker {broker} is silent: others take over what it leads");
            }
        }
    }

    /// Another node leads the quorum, or this one does now.
    pub(super) fn look_after_brokers_since(
        &mut self,
        changed: LeadershipChanged,
        ctx: &mut Context<ControllerActor>,
    ) {
        let Some(liveness) = &mut self.liveness else {
            return;
        };
        liveness.kept.clear();
        if changed.leads {
            liveness.sessions.begin();
            if let Some(former) = liveness.former_leader.take() {
                // Nobody keeps a heartbeat of it whose end would tell.
                let ended = (liveness.has_ended)(former).into_actor(self);
                ctx.spawn(ended.map(move |has_ended, actor, ctx| {
                    if has_ended && let Some(liveness) = &mut actor.liveness {
                        liveness.sessions.end(former, liveness.clock.now());
                        actor.look_after_brokers(ctx);
                    }
                }));
            }
            self.look_after_brokers(ctx);
        } else if changed.leader.is_some() {
            liveness.former_leader = changed.leader;
        }
    }
}
