//! Multiplexes many deadlines onto one timer per arbiter.
//!
//! Delayed fetches use it. With a timer per fetch, every response would cancel and re-arm one, and
//! arming wakes the runtime. Here a wait that ends early leaves the timer untouched; at worst it
//! fires when nothing is due. Invariant: while there are waiters, the timer fires no later than the
//! earliest deadline; without waiters it fires at most once more.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use tokio::task::JoinHandle;

use super::clock::Clock;
use milena_wire::model::Moment;

/// A timer shared by many waiters. Clones use the same timer.
#[derive(Clone)]
pub struct Alarm {
    clock: Clock,
    waiters: Rc<RefCell<Waiters>>,
}

#[derive(Default)]
struct Waiters {
    by_deadline: BTreeMap<(Moment, u64), Waker>,
    next_number: u64,
    /// The timer's deadline, and the task that sleeps until then.
    armed: Option<(Moment, JoinHandle<()>)>,
}

impl Waiters {
    /// Removes and returns the waiters whose deadline has passed.
    fn take_due(&mut self, now: Moment) -> BTreeMap<(Moment, u64), Waker> {
        let behind = (Moment(now.0.saturating_add(1)), 0);
        let later = self.by_deadline.split_off(&behind);
        std::mem::replace(&mut self.by_deadline, later)
    }

    /// Moves the fired timer to the earliest deadline, or disarms it if there are no waiters.
    fn rearm(&mut self) -> Option<Moment> {
        let earliest = self
            .by_deadline
            .first_key_value()
            .map(|((deadline, _), _)| *deadline);
        match (earliest, &mut self.armed) {
            (Some(earliest), Some((armed, _))) => *armed = earliest,
            _ => self.armed = None,
        }
        earliest.filter(|_| self.armed.is_some())
    }
}

impl Alarm {
    pub fn new(clock: Clock) -> Alarm {
        Alarm {
            clock,
            waiters: Rc::default(),
        }
    }

    /// Waits until `deadline`. Must be polled on the arbiter of the alarm.
    pub fn at(&self, deadline: Moment) -> Until {
        Until {
            alarm: self.clone(),
            deadline,
            number: None,
        }
    }

    fn arm(&self, waiters: &mut Waiters, at: Moment) {
        if let Some((armed, timer)) = &waiters.armed {
            if *armed <= at {
                return;
            }
            timer.abort();
        }
        let timer = milena_net::spawn(self.clone().run_timer(at));
        waiters.armed = Some((at, timer));
    }

    /// Wakes the due waiters at `next`, and again at each following deadline until none is left.
    async fn run_timer(self, mut next: Moment) {
        loop {
            tokio::time::sleep(self.clock.until(next)).await;
            let due = self.waiters.borrow_mut().take_due(self.clock.now());
            due.into_values().for_each(Waker::wake);
            match self.waiters.borrow_mut().rearm() {
                Some(earliest) => next = earliest,
                None => return,
            }
        }
    }
}

/// The future returned by [`Alarm::at`].
pub struct Until {
    alarm: Alarm,
    deadline: Moment,
    /// Distinguishes waiters with the same deadline. Assigned on the first poll.
    number: Option<u64>,
}

impl Future for Until {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.alarm.clock.now() >= self.deadline {
            return Poll::Ready(());
        }
        let waiters = Rc::clone(&self.alarm.waiters);
        let waiters = &mut *waiters.borrow_mut();
        let number = *self.number.get_or_insert_with(|| {
            waiters.next_number += 1;
            waiters.next_number
        });
        waiters
            .by_deadline
            .entry((self.deadline, number))
            .and_modify(|waker| waker.clone_from(cx.waker()))
            .or_insert_with(|| cx.waker().clone());
        self.alarm.arm(waiters, self.deadline);
        Poll::Pending
    }
}

impl Drop for Until {
    fn drop(&mut self) {
        if let Some(number) = self.number {
            let wait = (self.deadline, number);
            let waker = self.alarm.waiters.borrow_mut().by_deadline.remove(&wait);
            // Drop it after the borrow has ended: the waker may own another `Until` of this alarm.
            drop(waker);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use milena_wire::model::Timestamp;

    #[actix::test]
    async fn each_waiter_is_woken_at_its_own_deadline() {
        tokio::time::pause();
        let clock = Clock::simulated(Timestamp(0));
        let alarm = Alarm::new(clock);
        let woken = Rc::new(RefCell::new(Vec::new()));
        let deadlines = [500, 200, 900, 200, 350];
        let waiters = deadlines.map(|deadline| {
            let wait = alarm.at(Moment(deadline));
            let woken = Rc::clone(&woken);
            actix_rt::spawn(async move {
                wait.await;
                woken.borrow_mut().push((deadline, clock.now().0));
            })
        });
        for wait in waiters {
            wait.await.unwrap();
        }
        let woken = woken.borrow();
        let order: Vec<u64> = woken.iter().map(|(deadline, _)| *deadline).collect();
        assert_eq!(order, [200, 200, 350, 500, 900]);
        // A tokio timer fires in the millisecond of its deadline or in the next one.
        assert!(
            woken.iter().all(|(due, at)| (*due..=*due + 1).contains(at)),
            "{woken:?}"
        );
    }

    #[actix::test]
    async fn cancelled_waits_keep_the_timer_and_leak_nothing() {
        tokio::time::pause();
        let alarm = Alarm::new(Clock::simulated(Timestamp(0)));
        for deadline in [100, 101, 500] {
            let early = tokio::time::timeout(Duration::from_millis(10), alarm.at(Moment(deadline)));
            early.await.unwrap_err();
            let armed = alarm.waiters.borrow().armed.as_ref().map(|(at, _)| *at);
            assert_eq!(armed, Some(Moment(100)));
        }
        assert!(alarm.waiters.borrow().by_deadline.is_empty());
        tokio::time::sleep(Duration::from_millis(200)).await;
        assert!(alarm.waiters.borrow().armed.is_none());
        alarm.at(Moment(300)).await;
        assert!(alarm.clock.now() >= Moment(300));
    }
}
