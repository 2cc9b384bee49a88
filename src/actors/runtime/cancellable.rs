//! A handler's response that is dropped when its caller stops waiting.
//!
//! actix runs a `ResponseFuture` to its end, also after the caller has timed out. A handler that
//! only waits for an event, which may never happen, would therefore leak one task per message.

use actix::dev::{MessageResponse, OneshotSender};
use actix::{Actor, Message, ResponseFuture};

/// A future that runs only while the sender of the message awaits its result. It must have no
/// effect that needs to complete. After `do_send`, it is never polled.
pub struct CancellableResponse<T>(ResponseFuture<T>);

impl<T> CancellableResponse<T> {
    pub fn new(future: impl Future<Output = T> + 'static) -> CancellableResponse<T> {
        CancellableResponse(Box::pin(future))
    }
}

impl<A: Actor, M: Message> MessageResponse<A, M> for CancellableResponse<M::Result> {
    fn handle(self, _: &mut A::Context, reply_tx: Option<OneshotSender<M::Result>>) {
        let Some(mut reply_tx) = reply_tx else {
            return;
        };
        milena_net::spawn(async move {
            tokio::select! {
                biased;
                result = self.0 => {
                    // The caller may have timed out just now.
                    let _ = reply_tx.send(result);
                }
                () = reply_tx.closed() => {}
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use actix::prelude::*;
    use tokio::sync::oneshot;
    use tokio::time::{sleep, timeout};

    use super::CancellableResponse;

    struct Waiter;

    #[derive(Message)]
    #[rtype(result = "Option<u8>")]
    struct AwaitEvent(oneshot::Receiver<u8>);

    impl Actor for Waiter {
        type Context = Context<Self>;
    }

    impl Handler<AwaitEvent> for Waiter {
        type Result = CancellableResponse<Option<u8>>;

        fn handle(&mut self, AwaitEvent(event): AwaitEvent, _: &mut Context<Self>) -> Self::Result {
            CancellableResponse::new(async { event.await.ok() })
        }
    }

    #[actix::test]
    async fn the_future_runs_only_while_the_caller_waits() {
        tokio::time::pause();
        let second = Duration::from_secs(1);
        let waiter = Waiter.start();
        let (awaited, event) = oneshot::channel();
        let response = waiter.send(AwaitEvent(event));
        let (abandoned, event) = oneshot::channel();
        let timed_out = timeout(second, waiter.send(AwaitEvent(event))).await;
        assert!(timed_out.is_err());
        sleep(second).await;
        assert!(abandoned.is_closed());
        awaited.send(7).unwrap();
        assert_eq!(response.await, Ok(Some(7)));
    }
}
