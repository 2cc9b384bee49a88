//! Many classic groups of three members that only send heartbeats.
//!
//! The members of a group use three different connections, so that a delayed JoinGroup never blocks
//! a request that it depends on. Groups are formed in waves: the first members join alone, the
//! others get their member ids, then all members rejoin and sync.

use std::time::Duration;

use bytes::Bytes;
use milena::protocol::messages::{JoinGroupResponse, SyncGroupResponse};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::json;

use crate::Failure;
use crate::args::Args;
use crate::classic::{self, Member};
use crate::gate::{self, now_ns};
use crate::pool::ConnectionPool;
use crate::stats;
use crate::wire::Connection;

const MEMBERS: usize = 3;
/// The number of groups formed per wave, small enough to finish within the session timeout.
const AT_ONCE: usize = 900;
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// `groups=10000 per_connection=30 interval_ms=3000 seconds=20`.
///
/// Four sections are measured between marks: connecting, forming the groups, single heartbeats, and
/// heartbeats batched per connection.
pub(crate) fn run(args: &Args) -> Result<(), Failure> {
    let (groups, each) = (
        args.number("groups", 10_000usize)?,
        args.number("per_connection", 30usize)?,
    );
    let address = args.address()?;
    raise_open_files();
    classic::find_coordinator(&mut Connection::open(address, 1 << 12)?, "versus")?;
    let set = groups.div_ceil(each.max(1));
    gate::mark(args.gated(), "begin")?;
    let pool = ConnectionPool::open(address, MEMBERS * set)?;
    gate::mark(args.gated(), "end")?;
    let mut crowd = Crowd {
        pool,
        each,
        set,
        members: Vec::new(),
    };
    gate::mark(args.gated(), "begin")?;
    let begun = now_ns();
    for first in (0..groups).step_by(AT_ONCE) {
        crowd.settle(first, groups.min(first + AT_ONCE))?;
    }
    let joined_ms = (now_ns() - begun) as f64 / 1e6;
    gate::mark(args.gated(), "end")?;
    let mut parts = Vec::new();
    for together in [1, each] {
        let beats = Beats {
            together,
            interval_ns: args.number("interval_ms", 3000u64)? * 1_000_000,
            seconds: args.number("seconds", 20)?,
        };
        parts.push(crowd.report(&beats, args.gated())?);
    }
    gate::result(&json!({
        "groups": groups, "connections": MEMBERS * set, "join_ms": joined_ms,
        "alone": parts[0], "together": parts[1],
    }))
}

fn raise_open_files() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let raised = Rlimit {
        current: maximum,
        maximum,
    };
    // If the limit cannot be raised, opening the connections reports the error.
    let _ = setrlimit(Resource::Nofile, raised);
}

struct Beats {
    /// The number of a connection's heartbeats that are sent in one write.
    together: usize,
    interval_ns: u64,
    seconds: u64,
}

struct Crowd {
    pool: ConnectionPool,
    /// Members per connection.
    each: usize,
    /// Connections per set.
    set: usize,
    /// Three for each group.
    members: Vec<Member>,
}

impl Crowd {
    /// Returns a member's connection. The first, second and third members of the groups each use
    /// their own set of connections.
    fn place(&self, member: usize) -> usize {
        member % MEMBERS * self.set + member / MEMBERS / self.each
    }

    /// Creates the groups in this range and completes their rebalances.
    fn settle(&mut self, first: usize, last: usize) -> Result<(), Failure> {
        for group in first..last {
            let member = Member::of(&format!("versus-idle-{group}"));
            self.members.extend(vec![member; MEMBERS]);
        }
        let all: Vec<usize> = (MEMBERS * first..MEMBERS * last).collect();
        let (firsts, others): (Vec<_>, Vec<_>) =
            all.iter().partition(|member| *member % MEMBERS == 0);
        self.name(&firsts)?;
        self.join(&firsts)?;
        self.sync(&firsts)?;
        self.name(&others)?;
        self.join(&all)?;
        self.sync(&all)
    }

    fn name(&mut self, chosen: &[usize]) -> Result<(), Failure> {
        for (member, answer) in chosen.iter().zip(self.joins(chosen)?) {
            self.members[*member].named(&answer)?;
        }
        Ok(())
    }

    fn join(&mut self, chosen: &[usize]) -> Result<(), Failure> {
        for (member, answer) in chosen.iter().zip(self.joins(chosen)?) {
            self.members[*member].joined(&answer)?;
        }
        Ok(())
    }

    fn joins(&mut self, chosen: &[usize]) -> Result<Vec<JoinGroupResponse>, Failure> {
        let requests = self.each(chosen, |member| {
            classic::frame(classic::JOIN, &member.join())
        })?;
        self.pool.wave(classic::JOIN, &requests)
    }

    fn sync(&mut self, chosen: &[usize]) -> Result<(), Failure> {
        let requests = self.each(chosen, |member| {
            classic::frame(classic::SYNC, &member.sync())
        })?;
        let answers: Vec<SyncGroupResponse> = self.pool.wave(classic::SYNC, &requests)?;
        answers
            .iter()
            .try_for_each(|answer| classic::expect("SyncGroup", answer.error_code))
    }

    fn each(
        &self,
        chosen: &[usize],
        make: impl Fn(&Member) -> Result<Bytes, Failure>,
    ) -> Result<Vec<(usize, Bytes)>, Failure> {
        let frames = chosen
            .iter()
            .map(|member| Ok((self.place(*member), make(&self.members[*member])?)));
        frames.collect()
    }

    /// Sends one heartbeat per member and interval, evenly spread.
    fn report(&mut self, beats: &Beats, gated: bool) -> Result<serde_json::Value, Failure> {
        let calls = self.calls(beats.together)?;
        let count = calls.len() as u64;
        gate::mark(gated, "begin")?;
        let (begun, mut sent, mut number, mut answered) = (now_ns(), 0u64, 0u64, 0u64);
        let mut since = vec![0; self.pool.len()];
        let mut waits = Vec::new();
        loop {
            let elapsed = now_ns() - begun;
            let over = elapsed > beats.seconds * 1_000_000_000;
            while !over && number * beats.interval_ns / count <= elapsed {
                let (place, heartbeats, bytes) = &calls[(number % count) as usize];
                since[*place] = now_ns();
                self.pool.send(*place, bytes)?;
                sent += *heartbeats;
                number += 1;
            }
            if over && answered == sent {
                break;
            }
            if elapsed > 3 * beats.seconds * 1_000_000_000 + 60_000_000_000 {
                return Err(format!("{} heartbeats got no response", sent - answered).into());
            }
            self.pool.answers(POLL_INTERVAL, |place, answer| {
                // Correlation id, tags, throttle time, error.
                let code = answer
                    .get(9..11)
                    .map(|code| i16::from_be_bytes([code[0], code[1]]));
                classic::expect("a heartbeat", code.unwrap_or(-1))?;
                answered += 1;
                waits.push(now_ns() - since[place]);
                Ok(())
            })?;
        }
        let seconds = (now_ns() - begun) as f64 / 1e9;
        gate::mark(gated, "end")?;
        Ok(
            json!({"heartbeats": answered, "seconds": seconds, "answered": stats::summary(&mut waits)}),
        )
    }

    /// Returns the writes as (connection, heartbeat count, bytes), round-robin over the
    /// connections.
    fn calls(&self, together: usize) -> Result<Vec<(usize, u64, Vec<u8>)>, Failure> {
        let mut of_connection = vec![Vec::new(); self.pool.len()];
        for (number, member) in self.members.iter().enumerate() {
            of_connection[self.place(number)]
                .push(classic::frame(classic::HEARTBEAT, &member.heartbeat())?);
        }
        let mut calls = Vec::new();
        for turn in 0..self.each.div_ceil(together.max(1)) {
            for (place, frames) in of_connection.iter().enumerate() {
                if let Some(frames) = frames.chunks(together.max(1)).nth(turn) {
                    calls.push((place, frames.len() as u64, frames.concat()));
                }
            }
        }
        Ok(calls)
    }
}
