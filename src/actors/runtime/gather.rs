//! Collects the replies to a request that spans many partitions.
//!
//! A request handler calls [`gather`] and sends one [`Slot`] with each message, possibly to other
//! arbiters. Invariant: the collection always completes, because a slot that is dropped without a
//! reply (its actor has stopped) yields `None`.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::oneshot;

struct Gathering<T> {
    replies: Mutex<Vec<Option<T>>>,
    missing: AtomicUsize,
    done: Mutex<Option<oneshot::Sender<Vec<Option<T>>>>>,
}

impl<T> Gathering<T> {
    fn complete(&self, index: usize, reply: Option<T>) {
        if let Some(reply) = reply {
            let mut replies = self.replies.lock().unwrap_or_else(PoisonError::into_inner);
            replies[index] = Some(reply);
        }
        // The last slot to complete sees the writes of all others.
        if self.missing.fetch_sub(1, Ordering::AcqRel) > 1 {
            return;
        }
        let replies =
            std::mem::take(&mut *self.replies.lock().unwrap_or_else(PoisonError::into_inner));
        let done = self
            .done
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        if let Some(done) = done {
            // The caller may have stopped waiting.
            let _ = done.send(replies);
        }
    }
}

enum Target<T> {
    Call(Box<dyn FnOnce(Option<T>) + Send>),
    One(oneshot::Sender<Vec<Option<T>>>),
    Many(Arc<Gathering<T>>, usize),
}

/// The sending end for one reply.
pub struct Slot<T>(Option<Target<T>>);

impl<T> Slot<T> {
    /// Creates a slot that passes its reply to a callback, or `None` if the slot is dropped. For
    /// actors that handle many replies individually.
    pub fn calling(callback: impl FnOnce(Option<T>) + Send + 'static) -> Slot<T> {
        Slot(Some(Target::Call(Box::new(callback))))
    }

    /// Sends the reply.
    pub fn reply(mut self, reply: T) {
        self.complete(Some(reply));
    }

    fn complete(&mut self, reply: Option<T>) {
        match self.0.take() {
            Some(Target::Call(callback)) => callback(reply),
            Some(Target::One(done)) => {
                // The caller may have stopped waiting.
                let _ = done.send(vec![reply]);
            }
            Some(Target::Many(gathering, index)) => gathering.complete(index, reply),
            None => {}
        }
    }
}

impl<T> Drop for Slot<T> {
    fn drop(&mut self) {
        self.complete(None);
    }
}

/// The receiving end for all replies, in slot order. A dropped slot yields `None`.
pub struct Gathered<T>(oneshot::Receiver<Vec<Option<T>>>);

impl<T> Gathered<T> {
    /// Waits for the last reply. There is no timeout here: delayed writes and reads have their own
    /// deadlines.
    pub async fn all(self) -> Vec<Option<T>> {
        self.0.await.unwrap_or_default()
    }
}

/// Creates `count` slots and the receiver for their replies.
pub fn gather<T>(count: usize) -> (Vec<Slot<T>>, Gathered<T>) {
    let (done, gathered) = oneshot::channel();
    if count == 1 {
        return (vec![Slot(Some(Target::One(done)))], Gathered(gathered));
    }
    if count == 0 {
        let _ = done.send(Vec::new());
        return (Vec::new(), Gathered(gathered));
    }
    let gathering = Arc::new(Gathering {
        replies: Mutex::new((0..count).map(|_| None).collect()),
        missing: AtomicUsize::new(count),
        done: Mutex::new(Some(done)),
    });
    let slots = (0..count)
        .map(|index| Slot(Some(Target::Many(Arc::clone(&gathering), index))))
        .collect();
    (slots, Gathered(gathered))
}

/// Passes a slot to `send`, and returns its reply, or `None` if it is dropped.
pub async fn reply_to<T>(send: impl FnOnce(Slot<T>)) -> Option<T> {
    let (done, reply) = oneshot::channel();
    send(Slot(Some(Target::One(done))));
    Gathered(reply).all().await.pop().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn replies_are_in_slot_order_and_a_dropped_slot_is_none() {
        let (mut slots, gathered) = gather::<u8>(3);
        slots.pop().unwrap().reply(3);
        drop(slots.pop());
        slots.pop().unwrap().reply(1);
        assert_eq!(gathered.all().await, [Some(1), None, Some(3)]);
    }

    #[test]
    fn a_callback_receives_the_reply_or_none() {
        let (sender, receiver) = std::sync::mpsc::channel();
        let slot = || {
            let sender = sender.clone();
            Slot::calling(move |reply: Option<u8>| sender.send(reply).unwrap())
        };
        slot().reply(1);
        drop(slot());
        assert_eq!([receiver.recv(), receiver.recv()], [Ok(Some(1)), Ok(None)]);
    }

    #[tokio::test]
    async fn one_slot_and_zero_slots_complete() {
        let (mut slots, gathered) = gather::<u8>(1);
        slots.pop().unwrap().reply(9);
        assert_eq!(gathered.all().await, [Some(9)]);
        assert_eq!(gather::<u8>(0).1.all().await, []);
    }
}
