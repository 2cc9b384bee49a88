//! Questions for nodes that listen nowhere: brokers that are no controllers fetch them from the leader.
//!
//! Each of a node's two fetchers has one question at a time and brings its answer with the next fetch.
//! Invariant: who asked hears at once when the answer will not come, because its fetcher came without it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use milena_wire::model::{BrokerId, Uuid};

/// How many fetchers a node has, so that a sign of life does not wait for a disk.
pub(super) const FETCHERS: u8 = 2;
/// How long a fetch waits for a question.
const WAIT: Duration = Duration::from_secs(1);

/// What a fetcher brings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Fetch {
    pub(super) fetcher: u8,
    /// The answer to the question it was given last, and that question's ticket.
    pub(super) answer: Option<(u64, Bytes)>,
}

impl Fetch {
    pub(super) fn write(self) -> Bytes {
        let mut bytes = BytesMut::new();
        bytes.put_u8(self.fetcher);
        if let Some((ticket, answer)) = self.answer {
            bytes.put_u64(ticket);
            bytes.put_slice(&answer);
        }
        bytes.freeze()
    }

    pub(super) fn read(mut bytes: Bytes) -> Option<Fetch> {
        let fetcher = bytes
            .try_get_u8()
            .ok()
            .filter(|fetcher| *fetcher < FETCHERS)?;
        let answer = bytes.try_get_u64().ok().map(|ticket| (ticket, bytes));
        Some(Fetch { fetcher, answer })
    }
}

/// A question with its ticket, as a fetcher gets it; none when nobody asked.
pub(super) fn write_question(question: Option<(u64, Bytes)>) -> Vec<u8> {
    question.map_or_else(Vec::new, |(ticket, question)| {
        [&ticket.to_be_bytes()[..], &question].concat()
    })
}

/// The other way round.
pub(super) fn read_question(mut bytes: Bytes) -> Option<(u64, Bytes)> {
    let ticket = bytes.try_get_u64().ok()?;
    Some((ticket, bytes))
}

/// How long after its last fetch a node may still be there.
const ABSENCE: Duration = Duration::from_millis(200);

/// Another process fetches as this node.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct InUse;

#[derive(Default)]
struct Visitor {
    /// The process that fetches, how many fetches of it wait, and when the last one ended.
    run: Uuid,
    fetching: usize,
    last_fetch: Option<Instant>,
    next_ticket: u64,
    waiting: VecDeque<(u64, Bytes)>,
    askers: BTreeMap<u64, oneshot::Sender<Bytes>>,
    /// The question that each fetcher has.
    given: BTreeMap<u8, u64>,
    asked: Arc<Notify>,
}

impl Visitor {
    /// A process begins to fetch. What was asked of an earlier one is lost, and its askers hear so.
    fn enter(&mut self, run: Uuid) -> Result<(), InUse> {
        if self.run != run {
            let is_there = |ended: Instant| ended.elapsed() < ABSENCE;
            if self.fetching > 0 || self.last_fetch.is_some_and(is_there) {
                return Err(InUse);
            }
            *self = Visitor {
                run,
                next_ticket: self.next_ticket,
                ..Visitor::default()
            };
        }
        self.fetching += 1;
        Ok(())
    }

    /// The next question that somebody still wants answered.
    fn next(&mut self, fetcher: u8) -> Option<(u64, Bytes)> {
        while let Some((ticket, question)) = self.waiting.pop_front() {
            if self
                .askers
                .get(&ticket)
                .is_some_and(|asker| !asker.is_closed())
            {
                self.given.insert(fetcher, ticket);
                return Some((ticket, question));
            }
            self.askers.remove(&ticket);
        }
        None
    }
}

/// See the module.
#[derive(Default)]
pub(super) struct Visitors(Mutex<BTreeMap<BrokerId, Visitor>>);

/// A fetch that waits, also one whose connection breaks.
struct Fetching<'a>(&'a Visitors, BrokerId);

impl Drop for Fetching<'_> {
    fn drop(&mut self) {
        if let Some(visitor) = self.0.lock().get_mut(&self.1) {
            visitor.fetching = visitor.fetching.saturating_sub(1);
            visitor.last_fetch = Some(Instant::now());
        }
    }
}

impl Visitors {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<BrokerId, Visitor>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Asks a node that has fetched before; none if it gives no answer.
    pub(super) async fn ask(&self, node: BrokerId, question: Bytes) -> Option<Bytes> {
        let answer = {
            let mut visitors = self.lock();
            let visitor = visitors.get_mut(&node)?;
            let (asker, answer) = oneshot::channel();
            visitor.next_ticket += 1;
            visitor.askers.retain(|_, asker| !asker.is_closed());
            visitor.askers.insert(visitor.next_ticket, asker);
            visitor.waiting.push_back((visitor.next_ticket, question));
            visitor.asked.notify_one();
            answer
        };
        answer.await.ok()
    }

    /// Takes the answer that a fetcher brings, and waits for a question to it.
    pub(super) async fn fetch(
        &self,
        node: BrokerId,
        run: Uuid,
        fetch: Fetch,
    ) -> Result<Option<(u64, Bytes)>, InUse> {
        let asked = {
            let mut visitors = self.lock();
            let visitor = visitors.entry(node).or_default();
            visitor.enter(run)?;
            let given = visitor.given.remove(&fetch.fetcher);
            let asker = given.and_then(|ticket| visitor.askers.remove(&ticket));
            // Without its answer the asker is dropped, which tells it.
            if let (Some(asker), Some((ticket, answer))) = (asker, fetch.answer)
                && given == Some(ticket)
            {
                let _ = asker.send(answer);
            }
            Arc::clone(&visitor.asked)
        };
        let _fetching = Fetching(self, node);
        let next = || self.lock().get_mut(&node)?.next(fetch.fetcher);
        let question = async {
            loop {
                if let Some(question) = next() {
                    return question;
                }
                asked.notified().await;
            }
        };
        Ok(tokio::time::timeout(WAIT, question).await.ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_fetcher_brings_and_gets_comes_back_as_it_was() {
        for answer in [None, Some((7, Bytes::from_static(b"yes")))] {
            let fetch = Fetch { fetcher: 1, answer };
            assert_eq!(Fetch::read(fetch.clone().write()), Some(fetch));
        }
        assert_eq!(Fetch::read(Bytes::from_static(&[FETCHERS])), None);
        for question in [None, Some((7, Bytes::from_static(b"well?")))] {
            let written = write_question(question.clone());
            assert_eq!(read_question(written.into()), question);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_question_is_fetched_and_its_answer_brought_or_given_up() {
        let (visitors, node) = (Visitors::default(), BrokerId(4));
        let run = Uuid([1; 16]);
        let fetch = async |answer| {
            let fetched = visitors.fetch(node, run, Fetch { fetcher: 0, answer });
            fetched.await.unwrap()
        };
        assert_eq!(visitors.ask(node, Bytes::new()).await, None);
        assert_eq!(fetch(None).await, None);
        let answered = async {
            let (ticket, _) = fetch(None).await.unwrap();
            fetch(Some((ticket, Bytes::from_static(b"yes")))).await
        };
        let (told, _) = tokio::join!(visitors.ask(node, Bytes::from_static(b"well?")), answered);
        assert_eq!(told.as_deref(), Some(&b"yes"[..]));
        let lost = async {
            fetch(None).await.unwrap();
            // It was started again meanwhile.
            fetch(None).await
        };
        let (told, _) = tokio::join!(visitors.ask(node, Bytes::new()), lost);
        assert_eq!(told, None);
        let another = async || {
            let fetch = Fetch {
                fetcher: 0,
                answer: None,
            };
            visitors.fetch(node, Uuid([2; 16]), fetch).await
        };
        assert_eq!(another().await, Err(InUse));
        tokio::time::sleep(ABSENCE).await;
        assert_eq!(another().await, Ok(None));
    }
}
