//! A deterministic async runtime for openraft, built on tokio.
//!
//! The tasks of one quorum share a seeded random generator that no other quorum uses. Watch
//! receivers are woken in the order in which they wait, whereas tokio's watch channel wakes them in
//! random order. Invariant: all tasks run on one thread.

use std::cell::{Cell, Ref, RefCell};
use std::future::Future;
use std::rc::Rc;
use std::time::Duration;

use openraft::OptionalSend;
use openraft::rt::deterministic_rng::DeterministicRng;
use openraft::rt::watch::{RecvError, SendError};
use openraft::rt::{AsyncRuntime, Watch, WatchReceiver, WatchSender};
use openraft_rt_tokio::TokioRuntime;
use tokio::sync::Notify;

type Seeded = DeterministicRng<TokioRuntime>;

/// tokio's runtime with seeded randomness and an ordered watch channel.
#[derive(Debug)]
pub struct Runtime(Seeded);

impl Runtime {
    /// Runs `work` with a generator seeded by `seed`, which the tasks that it spawns inherit.
    pub(super) async fn seeded<T>(seed: u64, work: impl Future<Output = T>) -> T {
        Seeded::scope(seed, work).await
    }
}

impl AsyncRuntime for Runtime {
    type JoinError = <Seeded as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <Seeded as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <Seeded as AsyncRuntime>::Sleep;
    type Instant = <Seeded as AsyncRuntime>::Instant;
    type TimeoutError = <Seeded as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = <Seeded as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = <Seeded as AsyncRuntime>::ThreadLocalRng;
    type Mpsc = <Seeded as AsyncRuntime>::Mpsc;
    type Watch = OrderedWatch;
    type Oneshot = <Seeded as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <Seeded as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        // Tasks with the same output then share their machine code.
        let boxed: milena_net::LocalBoxFuture<'static, T::Output> = Box::pin(future);
        Seeded::spawn(boxed)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        Seeded::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        Seeded::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        Seeded::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        Seeded::timeout_at(deadline, future)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        Seeded::is_panic(error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        Seeded::thread_rng()
    }

    fn new(threads: usize) -> Runtime {
        Runtime(Seeded::new(threads))
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        self.0.block_on(future)
    }
}

/// A watch channel whose receivers are woken in the order in which they wait.
#[derive(Debug)]
pub struct OrderedWatch;

#[derive(Debug)]
struct Shared<T> {
    value: RefCell<T>,
    version: Cell<u64>,
    changed: Notify,
    senders: Cell<usize>,
}

#[derive(Debug)]
pub struct Sender<T>(Rc<Shared<T>>);

/// The receiving half, which tracks the last version that it has seen.
#[derive(Debug)]
pub struct Receiver<T> {
    shared: Rc<Shared<T>>,
    seen: u64,
}

impl Watch for OrderedWatch {
    type Sender<T: OptionalSend + openraft::OptionalSync> = Sender<T>;
    type Receiver<T: OptionalSend + openraft::OptionalSync> = Receiver<T>;
    type Ref<'a, T: OptionalSend + 'a> = Ref<'a, T>;

    fn channel<T>(value: T) -> (Sender<T>, Receiver<T>) {
        let shared = Rc::new(Shared {
            value: RefCell::new(value),
            version: Cell::new(0),
            changed: Notify::new(),
            senders: Cell::new(1),
        });
        let receiver = Receiver {
            shared: Rc::clone(&shared),
            seen: 0,
        };
        (Sender(shared), receiver)
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Sender<T> {
        self.0.senders.set(self.0.senders.get() + 1);
        Sender(Rc::clone(&self.0))
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        self.0.senders.set(self.0.senders.get() - 1);
        if self.0.senders.get() == 0 {
            self.0.changed.notify_waiters();
        }
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Receiver<T> {
        Receiver {
            shared: Rc::clone(&self.shared),
            seen: self.seen,
        }
    }
}

impl<T> WatchSender<OrderedWatch, T> for Sender<T> {
    fn send(&self, value: T) -> Result<(), SendError<T>> {
        if Rc::strong_count(&self.0) == self.0.senders.get() {
            return Err(SendError(value));
        }
        self.send_if_modified(|current| {
            *current = value;
            true
        });
        Ok(())
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        let is_modified = modify(&mut self.0.value.borrow_mut());
        if is_modified {
            self.0.version.set(self.0.version.get() + 1);
            self.0.changed.notify_waiters();
        }
        is_modified
    }

    fn borrow_watched(&self) -> Ref<'_, T> {
        self.0.value.borrow()
    }

    fn subscribe(&self) -> Receiver<T> {
        Receiver {
            shared: Rc::clone(&self.0),
            seen: self.0.version.get(),
        }
    }
}

impl<T> WatchReceiver<OrderedWatch, T> for Receiver<T> {
    async fn changed(&mut self) -> Result<(), RecvError> {
        loop {
            // No other task runs between the check and the wait.
            if self.shared.version.get() != self.seen {
                self.seen = self.shared.version.get();
                return Ok(());
            }
            if self.shared.senders.get() == 0 {
                return Err(RecvError(()));
            }
            self.shared.changed.notified().await;
        }
    }

    fn borrow_watched(&self) -> Ref<'_, T> {
        self.shared.value.borrow()
    }

    fn borrow_and_update(&mut self) -> Ref<'_, T> {
        self.seen = self.shared.version.get();
        self.shared.value.borrow()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn drawn() -> Vec<u64> {
        let spread = openraft::Config {
            election_timeout_min: 0,
            election_timeout_max: u64::MAX,
            ..openraft::Config::default()
        };
        let mut drawn = vec![spread.new_rand_election_timeout::<Runtime>()];
        tokio::task::yield_now().await;
        let number = spread.new_rand_election_timeout::<Runtime>();
        drawn.push(Runtime::spawn(async move { number }).await.unwrap());
        drawn
    }

    #[actix::test]
    async fn each_quorum_of_a_thread_follows_its_own_seed() {
        let one = Runtime::seeded(1, drawn()).await;
        let two = Runtime::seeded(2, drawn()).await;
        assert_ne!(one, two);
        let both = tokio::join!(Runtime::seeded(1, drawn()), Runtime::seeded(2, drawn()));
        assert_eq!((one, two), both);
    }

    #[actix::test]
    async fn receivers_are_woken_in_waiting_order() {
        let (sender, receiver) = OrderedWatch::channel(0);
        let woken = Rc::new(RefCell::new(Vec::new()));
        let waiting: Vec<_> = (0..20)
            .map(|number| {
                let mut receiver = receiver.clone();
                let woken = Rc::clone(&woken);
                actix::spawn(async move {
                    while receiver.changed().await.is_ok() {
                        woken.borrow_mut().push(number);
                    }
                })
            })
            .collect();
        tokio::task::yield_now().await;
        sender.send(1).unwrap();
        tokio::task::yield_now().await;
        assert_eq!(*woken.borrow(), (0..20).collect::<Vec<_>>());
        drop(sender);
        for task in waiting {
            task.await.unwrap();
        }
        assert_eq!(woken.borrow().len(), 20);
    }
}
