//! The actor that has a client's connections, and the end of it that its owner holds on other threads.
//!
//! Used by clients that ask and wait, such as the admin client. Invariant: what was begun goes on
//! until its deadline, also when nobody waits for it any more; the connections end with the owner.

use std::future::Future;

use actix::prelude::*;
use tokio::sync::oneshot;

use super::Cluster;
use crate::settings::CommonSettings;
use crate::{ClientError, Place};
use milena_net::LocalBoxFuture;

/// See the module.
struct ClusterActor(Cluster);

/// Something to be done with the connections.
#[derive(Message)]
#[rtype(result = "()")]
struct Task(Box<dyn FnOnce(Cluster) -> LocalBoxFuture<'static, ()> + Send>);

impl Actor for ClusterActor {
    type Context = Context<Self>;
}

impl Handler<Task> for ClusterActor {
    type Result = ();

    fn handle(&mut self, Task(begin): Task, ctx: &mut Context<Self>) {
        ctx.spawn(begin(self.0.clone()).into_actor(self));
    }
}

/// The owner's end; may be used on any thread. Clones are the same.
#[derive(Clone)]
pub(crate) struct ClusterHandle {
    actor: Addr<ClusterActor>,
    /// Keeps the thread.
    place: Place,
}

impl ClusterHandle {
    /// Starts the actor on the client's thread. Nothing is connected yet.
    pub(crate) fn start(place: Place, settings: CommonSettings) -> ClusterHandle {
        let there = place.clone();
        let begin =
            move |_: &mut Context<ClusterActor>| ClusterActor(Cluster::new(there, settings));
        let actor = ClusterActor::start_in_arbiter(place.thread.arbiter(), begin);
        ClusterHandle { actor, place }
    }

    /// Does something with the connections, on their thread, and gives what it gives.
    pub(crate) async fn run<T, F>(
        &self,
        begin: impl FnOnce(Cluster) -> F + Send + 'static,
    ) -> Result<T, ClientError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, ClientError>> + 'static,
    {
        let (tell, told) = oneshot::channel();
        let task = Task(Box::new(move |cluster| {
            Box::pin(async move {
                // Who does not wait any more wanted it done all the same.
                let _ = tell.send(begin(cluster).await);
            })
        }));
        self.actor.do_send(task);
        told.await.map_err(|_| ClientError::Closed)?
    }
}

impl std::fmt::Debug for ClusterHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let _ = &self.place;
        f.debug_struct("ClusterHandle").finish_non_exhaustive()
    }
}
