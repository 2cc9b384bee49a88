//! Serves the calls of the broker's Kafka connections: REST requests, and lookups of produced ids.
//!
//! Invariant: the waiting requests hold a limited part of the connections' request memory, which the
//! replication of `_schemas` needs too.

use std::rc::Rc;

use bytes::Bytes;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::task::JoinSet;

use super::{BODY_BYTES_MAX, HEAD_BYTES_MAX, Service};
use milena_api::registry_link::{Call, Missing, SchemaUse};
use milena_registry::{ApiError, Code};
use milena_security::identity::Identity;

pub(super) async fn serve(service: &Rc<Service>, mut calls: mpsc::Receiver<Call>) {
    let memory = Rc::new(Semaphore::new(service.config.buffer_bytes));
    let mut tasks = JoinSet::new();
    while let Some(call) = calls.recv().await {
        while tasks.try_join_next().is_some() {}
        let service = Rc::clone(service);
        let memory = Rc::clone(&memory);
        match call {
            Call::Find(uses, reply) => {
                tasks.spawn_local(respond(reply, async move { service.find(uses).await }))
            }
            Call::Rest {
                request,
                caller,
                impersonator,
                reply,
            } => tasks.spawn_local(respond(reply, async move {
                let callers = Vec::from_iter([caller].into_iter().chain(impersonator));
                service
                    .rest(&request, &callers, &memory)
                    .await
                    .map_err(|error| error.body())
            })),
        };
    }
}

/// Cancels the work if its connection stops waiting.
async fn respond<T>(mut reply: oneshot::Sender<T>, work: impl Future<Output = T>) {
    tokio::select! {
        biased;
        () = reply.closed() => {}
        response = work => drop(reply.send(response)),
    }
}

impl Service {
    async fn rest(
        &self,
        request: &[u8],
        callers: &[Identity],
        memory: &Semaphore,
    ) -> Result<Bytes, ApiError> {
        if request.len() > BODY_BYTES_MAX {
            return Err(
                Code::TooLarge.because(format!("The request exceeds {BODY_BYTES_MAX} bytes."))
            );
        }
        let _memory = memory.try_acquire_many(request.len() as u32).map_err(|_| {
            Code::TooManyRequests
                .because("Too many large requests are waiting. Nothing was changed.")
        })?;
        let (line, body) = str::from_utf8(request)
            .ok()
            .and_then(|text| text.split_once('\n'))
            .filter(|(line, _)| line.len() <= HEAD_BYTES_MAX)
            .and_then(|(line, body)| Some((line.split_once(' ')?, body)))
            .ok_or_else(|| Code::BadRequest.because("The request line is invalid or too long."))?;
        self.handle(line, body.as_bytes(), callers).await
    }

    /// Only an unknown id makes the producer wait for the leader of `_schemas`.
    async fn find(&self, mut uses: Vec<SchemaUse>) -> Missing {
        let is_missing = |it: &SchemaUse| {
            let registry = &self.replica.state().registry;
            let is_registered = registry.is_registered(it.id, |subject| it.accepts(subject));
            if is_registered {
                self.link.confirm(it);
            }
            !is_registered
        };
        uses.retain(is_missing);
        let is_certain = uses.is_empty() || self.replica.try_sync().await;
        uses.retain(is_missing);
        Missing { uses, is_certain }
    }
}
