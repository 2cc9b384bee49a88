//! A connection pool that sends requests in waves, and pipelined streams of pre-encoded frames.
//!
//! A wave sends all requests at once and ends with the last response. Responses on a connection are
//! ordered, so a delayed JoinGroup blocks only the later requests of its own connection.

use std::collections::VecDeque;
use std::net::SocketAddr;

use bytes::Bytes;
use milena::protocol::decode_response;
use milena::protocol::messages::Answer;

use crate::Failure;
use crate::epoll::Poll;
use crate::gate::now_ns;
use crate::wire::{Connection, TIMEOUT};

/// Large enough for a group member's request and its response.
const BUFFER_BYTES: usize = 1024;

/// Connections, indexed by number.
pub(crate) struct ConnectionPool {
    poll: Poll,
    connections: Vec<Connection>,
}

impl ConnectionPool {
    pub(crate) fn open(address: SocketAddr, count: usize) -> Result<ConnectionPool, Failure> {
        let poll = Poll::new()?;
        let mut connections = Vec::with_capacity(count);
        for number in 0..count {
            let connection = Connection::open(address, BUFFER_BYTES)?;
            poll.add(&connection.stream, number)?;
            connections.push(connection);
        }
        Ok(ConnectionPool { poll, connections })
    }

    pub(crate) fn len(&self) -> usize {
        self.connections.len()
    }

    pub(crate) fn send(&mut self, number: usize, frames: &[u8]) -> Result<(), Failure> {
        self.connections[number].send(frames)
    }

    /// Waits up to `timeout` and passes each response to `take`, with its connection number.
    pub(crate) fn answers(
        &mut self,
        timeout: std::time::Duration,
        mut take: impl FnMut(usize, &[u8]) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        for number in self.poll.wait(timeout)? {
            while let Some(answer) = self.connections[number].poll()? {
                take(number, answer)?;
            }
        }
        Ok(())
    }

    /// Sends all requests and returns the responses in request order.
    pub(crate) fn wave<A: Answer>(
        &mut self,
        version: i16,
        requests: &[(usize, Bytes)],
    ) -> Result<Vec<A>, Failure> {
        let mut asked = vec![VecDeque::new(); self.connections.len()];
        let mut batches = vec![Vec::new(); self.connections.len()];
        for (place, (number, frame)) in requests.iter().enumerate() {
            asked[*number].push_back(place);
            batches[*number].extend_from_slice(frame);
        }
        for (number, batch) in batches.iter().enumerate() {
            self.send(number, batch)?;
        }
        let mut answers: Vec<Option<A>> = requests.iter().map(|_| None).collect();
        let (mut missing, mut heard) = (requests.len(), now_ns());
        while missing > 0 {
            self.answers(TIMEOUT, |number, answer| {
                let place = asked[number].pop_front().ok_or("unexpected response")?;
                let answer = Bytes::copy_from_slice(answer);
                answers[place] = Some(decode_response::<A>(answer, version)?.1);
                missing -= 1;
                heard = now_ns();
                Ok(())
            })?;
            if now_ns() - heard > u64::try_from(TIMEOUT.as_nanos())? {
                return Err(format!("{missing} of {} got no response", requests.len()).into());
            }
        }
        Ok(answers.into_iter().flatten().collect())
    }
}

/// A connection and the frames that it sends repeatedly.
struct Lane {
    frames: Vec<Bytes>,
    /// The first response to each frame, without its correlation id. Later ones must be identical.
    expected: Vec<Option<Bytes>>,
    next: usize,
    in_flight: VecDeque<(usize, u64)>,
}

impl Lane {
    fn take(&mut self, answer: &[u8], check: &Check) -> Result<u64, Failure> {
        let (place, sent) = self.in_flight.pop_front().ok_or("unexpected response")?;
        match &self.expected[place] {
            Some(first) if first[..] == answer[4..] => {}
            _ => {
                check(Bytes::copy_from_slice(answer))?;
                self.expected[place] = Some(Bytes::copy_from_slice(&answer[4..]));
            }
        }
        Ok(now_ns() - sent)
    }
}

/// Validates a response.
pub(crate) type Check = dyn Fn(Bytes) -> Result<(), Failure>;

/// Each connection sends the frames of its lane in turn, `window` in flight, `total` in all.
pub(crate) struct Stream {
    pool: ConnectionPool,
    lanes: Vec<Lane>,
    window: usize,
}

impl Stream {
    pub(crate) fn open(
        address: SocketAddr,
        lanes: Vec<Vec<Bytes>>,
        window: usize,
    ) -> Result<Stream, Failure> {
        let pool = ConnectionPool::open(address, lanes.len())?;
        let lanes = lanes.into_iter().map(|frames| Lane {
            expected: vec![None; frames.len()],
            frames,
            next: 0,
            in_flight: VecDeque::new(),
        });
        Ok(Stream {
            pool,
            lanes: lanes.collect(),
            window: window.max(1),
        })
    }

    /// Sends `total` requests and returns their latencies in nanoseconds.
    pub(crate) fn drive(&mut self, total: usize, check: &Check) -> Result<Vec<u64>, Failure> {
        let (mut sent, mut waits) = (0, Vec::with_capacity(total));
        for number in 0..self.lanes.len() {
            self.fill(number, &mut sent, total)?;
        }
        while waits.len() < total {
            let (before, lanes) = (waits.len(), &mut self.lanes);
            let mut served = Vec::new();
            self.pool.answers(TIMEOUT, |number, answer| {
                waits.push(lanes[number].take(answer, check)?);
                if served.last() != Some(&number) {
                    served.push(number);
                }
                Ok(())
            })?;
            if waits.len() == before && !self.pool.poll.wait(TIMEOUT)?.is_empty() {
                continue; // an incomplete response
            }
            if waits.len() == before {
                return Err("timed out waiting for responses".into());
            }
            for number in served {
                self.fill(number, &mut sent, total)?;
            }
        }
        Ok(waits)
    }

    fn fill(&mut self, number: usize, sent: &mut usize, total: usize) -> Result<(), Failure> {
        let lane = &mut self.lanes[number];
        let mut bytes = Vec::new();
        while lane.in_flight.len() < self.window && *sent < total {
            let place = lane.next % lane.frames.len();
            bytes.extend_from_slice(&lane.frames[place]);
            lane.in_flight.push_back((place, now_ns()));
            lane.next += 1;
            *sent += 1;
        }
        self.pool.send(number, &bytes)
    }
}
