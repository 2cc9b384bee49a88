//! Measures how the rebalance of a large consumer group delays the heartbeats of other groups.
//!
//! Two single-member classic groups each send one heartbeat per millisecond, on their own
//! connection and thread. One shares the large group's offsets partition. The large group is idle
//! in the first phase and gains members in the second.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use milena::protocol::messages::{ConsumerGroupHeartbeatResponse, HeartbeatResponse};
use serde_json::{Value, json};

use crate::Failure;
use crate::args::Args;
use crate::classic;
use crate::consumer::{Member, VERSION};
use crate::gate::{self, now_ns};
use crate::pool::ConnectionPool;
use crate::stats;
use crate::wire::Connection;

/// The default partition count of the offsets topic.
const SHARDS: i32 = 50;
const PACE_NS: u64 = 1_000_000;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum number of heartbeat rounds until the group must be stable.
const TURNS_MAX: usize = 2_000;

/// `topic= partitions=10000 members=1000 connections=20 joins=5 quiet_seconds=4 tag=`. Two sections
/// are measured between marks: the idle phase and the joins.
pub(crate) fn run(args: &Args) -> Result<(), Failure> {
    let address = args.address()?;
    let group = format!("versus-large-{}", args.word("tag", "0"));
    classic::find_coordinator(&mut Connection::open(address, 1 << 12)?, &group)?;
    let pool = ConnectionPool::open(address, args.number("connections", 20)?)?;
    let mut large = Large {
        pool,
        partitions: args.number("partitions", 10_000)?,
        group: group.clone(),
        topic: args.text("topic")?.to_owned(),
        members: Vec::new(),
    };
    let begun = now_ns();
    large.grow(args.number("members", 1000)?)?;
    let formed_ms = (now_ns() - begun) as f64 / 1e6;
    let quiet = Duration::from_secs(args.number("quiet_seconds", 4)?);
    // After this pause, the next assignment is computed without delay.
    std::thread::sleep(Duration::from_secs(2));
    gate::mark(args.gated(), "begin")?;
    let since = now_ns();
    let (looked, quiet_waits) = watched(address, &group, || large.quiet(quiet))?;
    let quiet_seconds = (now_ns() - since) as f64 / 1e9;
    gate::mark(args.gated(), "end")?;
    looked?;
    gate::mark(args.gated(), "begin")?;
    let (since, joins) = (now_ns(), args.number("joins", 5)?);
    let (joined, busy_waits) = watched(address, &group, || large.joins(joins))?;
    let join_seconds = (now_ns() - since) as f64 / 1e9;
    gate::mark(args.gated(), "end")?;
    let (mut stable, heartbeats) = joined?;
    gate::result(&json!({
        "members": large.members.len(), "formed_ms": formed_ms, "joins": joins, "heartbeats": heartbeats,
        "quiet_seconds": quiet_seconds, "join_seconds": join_seconds,
        "stable": stats::summary(&mut stable), "quiet": quiet_waits, "rebalancing": busy_waits,
    }))
}

struct Large {
    pool: ConnectionPool,
    partitions: usize,
    group: String,
    topic: String,
    members: Vec<Member>,
}

impl Large {
    fn add(&mut self) {
        let id = format!("versus-member-{:08}", self.members.len());
        self.members.push(Member::new(&self.group, id, &self.topic));
    }

    fn grow(&mut self, count: usize) -> Result<(), Failure> {
        (0..count).for_each(|_| self.add());
        self.settle().map(|_| ())
    }

    /// Sends heartbeat rounds until all partitions are owned at one epoch. Returns the heartbeat
    /// count.
    fn settle(&mut self) -> Result<u64, Failure> {
        let mut heartbeats = 0;
        let mut told = vec![true; self.members.len()];
        for _ in 0..TURNS_MAX {
            told = self.turn(&told)?;
            heartbeats += told.len() as u64;
            let epoch = self.members.first().map(Member::epoch);
            let settled = self.members.iter().all(|it| Some(it.epoch()) == epoch);
            let owned: usize = self.members.iter().map(Member::share).sum();
            if settled && owned == self.partitions && self.members.iter().all(|it| it.share() > 0) {
                return Ok(heartbeats);
            }
        }
        Err("the large group does not become stable".into())
    }

    /// Sends one heartbeat per member. Returns which members received a new assignment and must
    /// send a full heartbeat next.
    fn turn(&mut self, full: &[bool]) -> Result<Vec<bool>, Failure> {
        let (mut requests, count) = (Vec::new(), self.pool.len());
        for (number, member) in self.members.iter().enumerate() {
            let frame = match full[number] || member.epoch() == 0 {
                true => member.frame()?,
                false => member.short_heartbeat()?,
            };
            requests.push((number % count, frame));
        }
        let answers: Vec<ConsumerGroupHeartbeatResponse> = self.pool.wave(VERSION, &requests)?;
        self.members
            .iter_mut()
            .zip(&answers)
            .map(|(member, answer)| member.told(answer))
            .collect()
    }

    /// Sends only regular heartbeats for the given time.
    fn quiet(&mut self, time: Duration) -> Result<(), Failure> {
        let since = now_ns();
        while now_ns() - since < u64::try_from(time.as_nanos())? {
            self.glance()?;
        }
        Ok(())
    }

    /// Sends heartbeats for a fiftieth of the members, so that each sends one every five seconds.
    fn glance(&mut self) -> Result<(), Failure> {
        let (slot, count) = (
            now_ns() / u64::try_from(POLL_INTERVAL.as_nanos())? % 50,
            self.pool.len(),
        );
        let chosen = self
            .members
            .iter()
            .enumerate()
            .filter(|(number, _)| *number as u64 % 50 == slot);
        let requests: Result<Vec<_>, Failure> = chosen
            .map(|(number, member)| Ok((number % count, member.short_heartbeat()?)))
            .collect();
        let _: Vec<ConsumerGroupHeartbeatResponse> = self.pool.wave(VERSION, &requests?)?;
        std::thread::sleep(POLL_INTERVAL);
        Ok(())
    }

    /// Adds members one at a time. Returns the time until the group was stable after each join, and
    /// the total heartbeat count.
    fn joins(&mut self, count: u64) -> Result<(Vec<u64>, u64), Failure> {
        let (mut waits, mut heartbeats) = (Vec::new(), 0);
        for _ in 0..count {
            let begun = now_ns();
            self.add();
            heartbeats += self.settle()?;
            waits.push(now_ns() - begun);
            std::thread::sleep(Duration::from_millis(1200));
        }
        Ok((waits, heartbeats))
    }
}

/// Runs `act` while the two small groups send heartbeats. Returns its result and their latencies.
fn watched<T>(
    address: SocketAddr,
    group: &str,
    act: impl FnOnce() -> Result<T, Failure>,
) -> Result<(Result<T, Failure>, Value), Failure> {
    let over = Arc::new(AtomicBool::new(false));
    let near = (0..).map(|number| format!("versus-near-{number}"));
    let near = near.filter(|name| shard(name) == shard(group));
    let far = (0..).map(|number| format!("versus-far-{number}"));
    let far = far.filter(|name| shard(name) != shard(group));
    let watch = |mut names: Box<dyn Iterator<Item = String>>| {
        let (name, over) = (names.next().unwrap_or_default(), Arc::clone(&over));
        std::thread::spawn(move || report(address, &name, &over))
    };
    let watchers = [watch(Box::new(near)), watch(Box::new(far))];
    let found = act();
    over.store(true, Ordering::Relaxed);
    let mut told = Vec::new();
    for watcher in watchers {
        told.push(watcher.join().map_err(|_| "a watcher panicked")??);
    }
    Ok((found, json!({"near": told[0], "far": told[1]})))
}

/// Sends one heartbeat per millisecond until `over` is set. Latency counts from the scheduled send
/// time.
fn report(address: SocketAddr, group: &str, over: &AtomicBool) -> Result<Value, Failure> {
    let mut connection = Connection::open(address, 1 << 12)?;
    let mut member = classic::Member::of(group);
    member.settle(&mut connection)?;
    let (begun, mut waits) = (now_ns(), Vec::new());
    while !over.load(Ordering::Relaxed) {
        let due = begun + waits.len() as u64 * PACE_NS;
        if let Some(early) = due.checked_sub(now_ns()) {
            std::thread::sleep(Duration::from_nanos(early));
        }
        let answer: HeartbeatResponse = connection.ask(classic::HEARTBEAT, &member.heartbeat())?;
        classic::expect("a heartbeat", answer.error_code)?;
        waits.push(now_ns() - due);
    }
    member.leave(&mut connection)?;
    Ok(stats::summary(&mut waits))
}

/// Returns a group's offsets partition, derived from the Java hash code of its name.
fn shard(group: &str) -> i32 {
    let hash = group.bytes().fold(0i32, |hash, byte| {
        hash.wrapping_mul(31).wrapping_add(i32::from(byte))
    });
    (hash & i32::MAX) % SHARDS
}
