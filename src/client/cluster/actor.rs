//! Runs operations against a [`Cluster`] on the client thread, on behalf of callers on any thread.
//!
//! Used by the admin client. A started operation runs until it completes or times out, even if the
//! caller stops waiting. The connections close when the last handle is dropped.

use std::future::Future;

use actix::prelude::*;
use tokio::sync::oneshot;

use super::Cluster;
use crate::settings::CommonSettings;
use crate::{ClientContext, ClientError};
use milena_net::LocalBoxFuture;

/// Owns the [`Cluster`] and runs each [`Task`] as a future.
struct ClusterActor(Cluster);

/// An operation to run with the connections.
#[derive(Message)]
#[rtype(result = "()")]
struct Task(Box<dyn FnOnce(Cluster) -> LocalBoxFuture<'static, ()> + Send + Sync>);

impl Actor for ClusterActor {
    type Context = Context<Self>;
}

impl Handler<Task> for ClusterActor {
    type Result = ();

    fn handle(&mut self, Task(begin): Task, ctx: &mut Context<Self>) {
        ctx.spawn(begin(self.0.clone()).into_actor(self));
    }
}

/// A thread-safe handle to the actor. Clones refer to the same actor.
#[derive(Clone)]
pub(crate) struct ClusterHandle {
    actor: Addr<ClusterActor>,
    /// Keeps the client thread alive.
    context: ClientContext,
}

impl ClusterHandle {
    /// Starts the actor on the client thread. Connections are opened lazily.
    pub(crate) fn start(context: ClientContext, settings: CommonSettings) -> ClusterHandle {
        let actor_context = context.clone();
        let begin = move |_: &mut Context<ClusterActor>| {
            ClusterActor(Cluster::new(actor_context, settings))
        };
        let actor = context.thread.start_actor(begin);
        ClusterHandle { actor, context }
    }

    /// Runs an operation on the client thread and returns its result. The operation starts when the
    /// future is first polled.
    pub(crate) fn run<T, F>(
        &self,
        begin: impl FnOnce(Cluster) -> F + Send + Sync + 'static,
    ) -> impl Future<Output = Result<T, ClientError>>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, ClientError>> + 'static,
    {
        let (sender, receiver) = oneshot::channel();
        let task = Task(Box::new(move |cluster| {
            Box::pin(async move {
                // The operation completes even if the caller has stopped waiting.
                let _ = sender.send(begin(cluster).await);
            })
        }));
        self.submit(task, receiver)
    }

    async fn submit<T>(
        &self,
        task: Task,
        receiver: oneshot::Receiver<Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        self.actor.do_send(task);
        receiver.await.map_err(|_| ClientError::Closed)?
    }
}

impl std::fmt::Debug for ClusterHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let _ = &self.context;
        f.debug_struct("ClusterHandle").finish_non_exhaustive()
    }
}
