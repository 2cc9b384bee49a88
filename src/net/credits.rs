//! The request memory budget of all connections (Kafka's `queued.max.request.bytes`).
//!
//! A request is charged for the bytes received, never for its announced size, and for the memory
//! that handling it takes. A connection needs admission before it reads more of a request that it
//! has no buffer for, and before it starts a complete one. A request is admitted if it needs less
//! than is free. One client can therefore take half of the budget, three together leave a quarter,
//! and a new request still finds memory. Other requests wait in a FIFO queue. The head of the queue
//! may exceed the budget until it completes, which prevents deadlock and admits requests larger
//! than the budget.
//!
//! Clients that stall within their requests can fill a pool until they are closed. A reserve
//! therefore admits requests that would have to wait, but only those that have arrived completely,
//! in the connection's buffer or its socket.
//!
//! Invariant: each pool is exceeded by at most one request, plus one read per thread and
//! [`FREE_BYTES`] per connection. Small requests have a separate pool, so large ones never block
//! them. Other nodes are not charged.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

/// Larger frames are charged as they arrive and may have to wait for memory.
pub(crate) const LARGE_FRAME_BYTES: usize = 64 * 1024;
/// A connection without a request in flight may read and start one of this size without admission,
/// so that logins and heartbeats never wait for memory.
pub(crate) const FREE_BYTES: usize = 4096;
/// Small requests get 1/`SMALL_PART` of the budget, and the reserve as much again.
const SMALL_PART: usize = 4;
/// How many waiting requests a release considers. It keeps a release cheap under overload.
const WAITERS_CONSIDERED: usize = 32;

/// The request memory budget. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Credits {
    /// The pools for small and for large requests, and the reserve; `None` if unlimited.
    budgets: Option<[Arc<Budget>; 3]>,
}

/// The memory charged to one request. Dropping it releases the memory.
#[derive(Debug, Default)]
pub struct Charge {
    budget: Option<Arc<Budget>>,
    bytes: usize,
    /// The bytes that are added on admission.
    planned: usize,
    /// The part of `bytes` that is still in the socket.
    unread: usize,
    is_on_reserve: bool,
    /// The request's position in the wait queue.
    ticket: Option<NonZeroU64>,
    has_room: bool,
}

#[derive(Debug)]
struct Budget {
    max: usize,
    held: AtomicUsize,
    /// The length of the wait queue, readable without its lock.
    waiting: AtomicUsize,
    queue: Mutex<WaitQueue>,
}

#[derive(Debug, Default)]
struct WaitQueue {
    tickets: u64,
    /// The ticket of the request that may exceed the budget.
    first: Option<NonZeroU64>,
    waiting: BTreeMap<NonZeroU64, Waiter>,
}

#[derive(Debug)]
struct Waiter {
    bytes: usize,
    waker: Waker,
}

impl Credits {
    /// Creates a budget of `bytes`.
    pub fn new(bytes: usize) -> Credits {
        let small = bytes / SMALL_PART;
        let sizes = [small, bytes - 2 * small, small];
        Credits {
            budgets: Some(sizes.map(|max| Arc::new(Budget::new(max)))),
        }
    }

    /// Creates an unlimited budget, Kafka's default of -1.
    pub fn unlimited() -> Credits {
        Credits::default()
    }

    /// Charges the first `arrived` bytes of a request of `size` bytes.
    pub fn charge(&self, size: usize, arrived: usize) -> Charge {
        let budget = self.budgets.as_ref().map(|[small, large, _]| {
            let budget = if size > LARGE_FRAME_BYTES {
                large
            } else {
                small
            };
            Arc::clone(budget)
        });
        Charge::new(budget, arrived)
    }

    /// Admits a waiting request to the reserve, if it fits there. `unread` bytes of it are in the
    /// socket, and `has_arrived` checks that.
    pub(crate) fn admit_to_reserve(
        &self,
        charge: &mut Charge,
        unread: usize,
        has_arrived: impl FnOnce() -> bool,
    ) {
        let bytes = charge.needed().saturating_add(unread);
        if let Some([.., reserve]) = &self.budgets
            && reserve.has_room(bytes)
            && has_arrived()
        {
            *charge = Charge::new(Some(Arc::clone(reserve)), bytes);
            charge.unread = unread;
            charge.is_on_reserve = true;
            charge.has_room = true;
        }
    }

    /// Like [`Credits::charge`], but up to [`FREE_BYTES`] are charged only on admission. Otherwise
    /// the first bytes of many waiting connections would fill the pool.
    pub(crate) fn charge_received(&self, size: usize, arrived: usize) -> Charge {
        let planned = if arrived <= FREE_BYTES { arrived } else { 0 };
        let mut charge = self.charge(size, arrived - planned);
        charge.planned = planned;
        charge
    }

    /// Whether half of the pool for small requests is free, so that connections may read ahead.
    pub(crate) fn allows_read_ahead(&self) -> bool {
        self.budgets
            .as_ref()
            .is_none_or(|[small, ..]| small.held.load(Ordering::Relaxed) < small.max / 2)
    }

    /// Prepares the charge of a complete frame for `working_bytes` more, which are charged once
    /// the request is admitted.
    pub(crate) fn plan_work(&self, charge: &mut Charge, working_bytes: usize) {
        let frame_bytes = charge.needed();
        if working_bytes > LARGE_FRAME_BYTES && frame_bytes <= LARGE_FRAME_BYTES {
            *charge = self.charge_received(frame_bytes + working_bytes, frame_bytes);
        }
        if charge.has_room && working_bytes <= FREE_BYTES {
            charge.add(working_bytes);
        } else {
            charge.planned += working_bytes;
            charge.has_room = false;
        }
    }

    /// The bytes currently charged. Always 0 for an unlimited budget.
    pub fn held(&self) -> usize {
        self.budgets
            .iter()
            .flatten()
            .map(|budget| budget.held.load(Ordering::Relaxed))
            .sum()
    }
}

impl Charge {
    fn new(budget: Option<Arc<Budget>>, bytes: usize) -> Charge {
        let mut charge = Charge::default();
        charge.budget = budget;
        charge.add(bytes);
        charge
    }

    /// Charges additional received bytes.
    pub fn add(&mut self, bytes: usize) {
        let charged = bytes.min(self.unread);
        self.unread -= charged;
        let bytes = bytes - charged;
        if let (Some(budget), 1..) = (&self.budget, bytes) {
            budget.held.fetch_add(bytes, Ordering::SeqCst);
            self.bytes += bytes;
        }
    }

    /// Moves `bytes` into a charge of their own, which can be released earlier.
    pub(crate) fn split_off(&mut self, bytes: usize) -> Charge {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        let mut part = Charge::new(self.budget.clone(), 0);
        part.bytes = bytes;
        part
    }

    /// Makes `part` the head of the queue in place of this charge, if releasing `part` brings the
    /// pool back within its limit.
    pub(crate) fn pass_head_to(&mut self, part: &mut Charge) {
        if self.ticket.is_some()
            && let Some(budget) = &self.budget
            && budget
                .held
                .load(Ordering::SeqCst)
                .saturating_sub(part.bytes)
                < budget.max
        {
            part.ticket = self.ticket.take();
        }
    }

    /// Ready when the request is admitted and may proceed.
    pub fn poll_room(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let needed = self.needed();
        let room = match &self.budget {
            None => Poll::Ready(()),
            Some(_) if self.unread > 0 => Poll::Ready(()),
            Some(budget) if self.ticket.is_none() && budget.has_room(needed) => Poll::Ready(()),
            Some(budget) => budget.poll_queue(cx, &mut self.ticket, needed),
        };
        self.has_room = false;
        room.map(|()| self.admit())
    }

    /// Admits the request at once if it needs at most [`FREE_BYTES`].
    pub(crate) fn admit_if_free(&mut self) {
        if self.needed() <= FREE_BYTES {
            if let (Some(budget), Some(ticket)) = (&self.budget, self.ticket.take()) {
                budget.leave_queue(Some(ticket));
            }
            self.admit();
        }
    }

    fn admit(&mut self) {
        let planned = std::mem::take(&mut self.planned);
        self.add(planned);
        self.has_room = true;
    }

    /// Whether the last [`poll_room`](Charge::poll_room) admitted the request.
    pub fn has_room(&self) -> bool {
        self.has_room
    }

    /// Whether the request is neither admitted nor in the wait queue.
    pub(crate) fn is_new(&self) -> bool {
        !self.has_room && self.ticket.is_none()
    }

    /// The bytes that are charged once the request is admitted.
    pub(crate) fn needed(&self) -> usize {
        self.bytes.saturating_add(self.planned)
    }

    /// The bytes charged.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether other requests need the memory: it is in the reserve, or they wait for its pool.
    pub fn is_needed(&self) -> bool {
        let is_awaited = |budget: &Arc<Budget>| budget.waiting.load(Ordering::Relaxed) > 0;
        self.is_on_reserve || self.budget.as_ref().is_some_and(is_awaited)
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        if let Some(budget) = &self.budget {
            budget.held.fetch_sub(self.bytes, Ordering::SeqCst);
            if self.ticket.is_some() || budget.waiting.load(Ordering::SeqCst) > 0 {
                budget.leave_queue(self.ticket);
            }
        }
    }
}

impl Budget {
    fn new(max: usize) -> Budget {
        Budget {
            max,
            held: AtomicUsize::new(0),
            waiting: AtomicUsize::new(0),
            queue: Mutex::default(),
        }
    }

    /// Whether a request that needs `bytes` is admitted.
    fn has_room(&self, bytes: usize) -> bool {
        self.held.load(Ordering::SeqCst).saturating_add(bytes) < self.max
    }

    fn lock(&self) -> MutexGuard<'_, WaitQueue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues the request until memory is free or it reaches the head of the queue.
    fn poll_queue(
        &self,
        cx: &Context<'_>,
        ticket: &mut Option<NonZeroU64>,
        bytes: usize,
    ) -> Poll<()> {
        let mut queue = self.lock();
        let place = *ticket.get_or_insert_with(|| {
            queue.tickets += 1;
            NonZeroU64::MIN.saturating_add(queue.tickets)
        });
        if queue.first == Some(place) {
            return Poll::Ready(());
        }
        let waker = cx.waker().clone();
        queue.waiting.insert(place, Waiter { bytes, waker });
        // Published before the check, so that a concurrent release sees the waiter.
        self.waiting.store(queue.waiting.len(), Ordering::SeqCst);
        if self.has_room(bytes) {
            drop(queue);
            self.leave_queue(ticket.take());
        } else if queue.first.is_none() {
            queue.waiting.remove(&place);
            queue.first = Some(place);
            self.waiting.store(queue.waiting.len(), Ordering::SeqCst);
        } else {
            return Poll::Pending;
        }
        Poll::Ready(())
    }

    /// Removes `ticket` from the queue, and wakes the new head and one waiter that fits. That
    /// waiter calls this in turn, so all waiters that fit are woken in a chain.
    fn leave_queue(&self, ticket: Option<NonZeroU64>) {
        let mut queue = self.lock();
        if let Some(ticket) = ticket {
            queue.waiting.remove(&ticket);
            queue.first.take_if(|first| *first == ticket);
        }
        let first = match queue.first {
            None => queue.waiting.pop_first(),
            Some(_) => None,
        };
        if let Some((ticket, _)) = &first {
            queue.first = Some(*ticket);
        }
        self.waiting.store(queue.waiting.len(), Ordering::SeqCst);
        let fitting = queue
            .waiting
            .values()
            .take(WAITERS_CONSIDERED)
            .find(|waiting| self.has_room(waiting.bytes))
            .map(|waiting| waiting.waker.clone());
        drop(queue);
        first
            .map(|(_, waiting)| waiting.waker)
            .into_iter()
            .chain(fitting)
            .for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    const KIB: usize = 1024;
    /// Large requests get 1000 KiB of this budget.
    const BUDGET: usize = 1000 * KIB * SMALL_PART / (SMALL_PART - 2);

    fn large(credits: &Credits, arrived: usize) -> Charge {
        credits.charge(LARGE_FRAME_BYTES + 1, arrived)
    }

    async fn is_admitted(charge: &mut Charge) -> bool {
        poll_fn(|cx| Poll::Ready(charge.poll_room(cx).is_ready())).await
    }

    /// Occupies the head of the queue, so that no other request may exceed the budget.
    async fn queue_head(credits: &Credits) -> Charge {
        let everything = large(credits, BUDGET);
        let mut first = large(credits, 0);
        assert!(is_admitted(&mut first).await);
        drop(everything);
        first
    }

    #[tokio::test]
    async fn no_request_holds_more_than_is_free_and_a_new_request_is_admitted() {
        for (clients, share) in [(1, 500), (3, 250), (9, 100)] {
            let credits = Credits::new(BUDGET);
            let _first = queue_head(&credits).await;
            let mut clients: Vec<Charge> = (0..clients).map(|_| large(&credits, 0)).collect();
            for _ in 0..1000 {
                for client in &mut clients {
                    if is_admitted(client).await {
                        client.add(KIB);
                    }
                }
            }
            let held: Vec<usize> = clients.iter().map(|client| client.bytes() / KIB).collect();
            assert_eq!(held, vec![share; clients.len()]);
            assert!(is_admitted(&mut large(&credits, KIB)).await);
        }
    }

    #[tokio::test]
    async fn partial_requests_that_exhaust_the_budget_complete_in_order() {
        let credits = Credits::new(BUDGET);
        // All requests are partially received, and each will grow beyond the budget.
        let mut all: Vec<Charge> = (0..5).map(|_| large(&credits, 300 * KIB)).collect();
        while !all.is_empty() {
            let mut able = Vec::new();
            for (place, charge) in all.iter_mut().enumerate() {
                if is_admitted(charge).await {
                    able.push(place);
                }
            }
            assert_eq!(able.first(), Some(&0), "admission is in arrival order");
            let first = &mut all[0];
            first.add(2000 * KIB);
            assert!(is_admitted(first).await, "the head stays admitted");
            all.remove(0);
        }
        assert_eq!(credits.held(), 0);
    }

    #[tokio::test]
    async fn waiters_are_woken_when_memory_is_released_and_dropped_waiters_leak_nothing() {
        let credits = Credits::new(BUDGET);
        let _first = queue_head(&credits).await;
        let everything = large(&credits, 1000 * KIB);
        let [mut gone, mut one, mut two] = [0, KIB, KIB].map(|arrived| large(&credits, arrived));
        assert!(!is_admitted(&mut gone).await && everything.is_needed());
        let waiting = tokio::spawn(async move {
            poll_fn(|cx| one.poll_room(cx)).await;
            one
        });
        let next = tokio::spawn(async move {
            poll_fn(|cx| two.poll_room(cx)).await;
            two
        });
        tokio::task::yield_now().await;
        drop(gone);
        drop(everything);
        let one = waiting.await.expect("admitted");
        let two = next.await.expect("admitted");
        assert!(!one.is_needed());
        drop((one, two));
        assert_eq!(credits.held(), 0);
    }

    #[tokio::test]
    async fn the_reserve_admits_only_requests_that_have_arrived_and_charges_them_once() {
        let credits = Credits::new(BUDGET);
        let _first = queue_head(&credits).await;
        let stalled = large(&credits, 1000 * KIB);
        let mut requests = [(); 3].map(|()| large(&credits, KIB));
        for (request, has_arrived) in requests.iter_mut().zip([false, true, true]) {
            assert!(!is_admitted(request).await);
            credits.admit_to_reserve(request, 199 * KIB, || has_arrived);
        }
        assert_eq!(
            requests.each_ref().map(Charge::has_room),
            [false, true, true]
        );
        let mut too_large = large(&credits, 0);
        credits.admit_to_reserve(&mut too_large, 100 * KIB, || true);
        assert!(!too_large.has_room());
        requests[1].add(100 * KIB);
        assert!(is_admitted(&mut requests[1]).await);
        requests[1].add(99 * KIB);
        drop(stalled);
        assert_eq!(credits.held(), 401 * KIB);
    }

    #[tokio::test]
    async fn large_requests_leave_room_for_small_ones() {
        let credits = Credits::new(1 << 20);
        let _large = large(&credits, 2 << 20);
        let mut small = credits.charge(LARGE_FRAME_BYTES, LARGE_FRAME_BYTES);
        assert!(is_admitted(&mut small).await);
        assert!(!small.is_needed());
        let mut unlimited = Credits::unlimited().charge(usize::MAX, usize::MAX);
        assert!(is_admitted(&mut unlimited).await);
    }
}
