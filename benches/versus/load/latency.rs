//! Measures end-to-end latency and produce latency at a steady rate.

use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use milena::record::Scratch;
use serde_json::json;

use crate::Failure;
use crate::args::Args;
use crate::batch::{Stamper, read_stamps};
use crate::fetch::{self, FetchFrame, FetchLimits};
use crate::gate::{self, now_ns};
use crate::produce::warm_up;
use crate::stats;
use crate::wire::{self, Connection};

/// Samples from this initial period are discarded.
const WARM_UP_SECONDS: f64 = 1.0;

/// The send schedule of a fixed-rate request stream.
pub(crate) struct Pace {
    first_ns: u64,
    every_ns: f64,
    next: u64,
    pub(crate) count: u64,
    /// The number of warm-up requests.
    pub(crate) uncounted: u64,
}

impl Pace {
    /// Schedules `rate=` requests per second for `seconds=`, after one second of warm-up.
    pub(crate) fn of(args: &Args) -> Result<Pace, Failure> {
        let (rate, seconds) = (args.number("rate", 1000.0)?, args.number("seconds", 5.0)?);
        Ok(Pace {
            first_ns: now_ns(),
            every_ns: 1e9 / rate,
            next: 0,
            count: (rate * (seconds + WARM_UP_SECONDS)) as u64,
            uncounted: (rate * WARM_UP_SECONDS) as u64,
        })
    }

    /// Starts the schedule now.
    pub(crate) fn begin(&mut self) {
        self.first_ns = now_ns();
    }

    /// Returns the time at which the last request is due.
    pub(crate) fn end_ns(&self) -> u64 {
        self.first_ns + (self.count as f64 * self.every_ns) as u64
    }

    /// Sleeps until the next request is due and returns its number, or `None` after the last.
    pub(crate) fn wait(&mut self) -> Option<u64> {
        let number = self.next;
        if number >= self.count {
            return None;
        }
        self.next += 1;
        let due = self.first_ns + (number as f64 * self.every_ns) as u64;
        let early = due.saturating_sub(now_ns());
        if early > 0 {
            std::thread::sleep(Duration::from_nanos(early));
        }
        Some(number)
    }
}

/// An encoded Produce request with one record that carries its send time.
pub(crate) struct Stamped {
    pub(crate) frame: Vec<u8>,
    pub(crate) stamper: Stamper,
}

impl Stamped {
    pub(crate) fn of(topic: &str, record_bytes: usize) -> Result<Stamped, Failure> {
        let batch = Stamper::batch(1, record_bytes, false)?;
        let frame = wire::produce_frame(topic, &[(0, &batch)]);
        let stamper = Stamper::find(&frame, &batch)?;
        Ok(Stamped { frame, stamper })
    }

    pub(crate) fn stamp(&mut self) -> &[u8] {
        self.stamper.stamp(&mut self.frame, now_ns());
        &self.frame
    }
}

/// `topic= rate= seconds= record_bytes=`: sends one record per request to a long-polling consumer.
pub(crate) fn run(args: &Args) -> Result<(), Failure> {
    let (address, topic) = (args.address()?, args.text("topic")?.to_owned());
    let mut request = Stamped::of(&topic, args.number("record_bytes", 100)?)?;
    let mut producer = Connection::open(address, 1 << 16)?;
    request.stamp();
    warm_up(&mut producer, &mut request.frame)?;
    let from = fetch::high_watermarks(&mut producer, &topic, &[0])?[&0];
    let mut pace = Pace::of(args)?;
    let expected = pace.count;
    let deadline_ns = pace.end_ns() + u64::try_from(wire::TIMEOUT.as_nanos())?;
    let consuming =
        std::thread::spawn(move || receive(address, &topic, from, expected, deadline_ns));
    gate::mark(args.gated(), "begin")?;
    producer.stream.set_nonblocking(true)?;
    let (mut acknowledged, begun) = (0, now_ns());
    pace.begin();
    while pace.wait().is_some() {
        // Drain responses here: a thread that woke for each one would disturb the measurement.
        while let Some(answer) = producer.poll()? {
            wire::expect_produced(answer)?;
            acknowledged += 1;
        }
        producer.send(request.stamp())?;
    }
    let seconds = (now_ns() - begun) as f64 / 1e9;
    producer.stream.set_nonblocking(false)?;
    while acknowledged < expected {
        wire::expect_produced(producer.receive()?)?;
        acknowledged += 1;
    }
    let waits = consuming.join().map_err(|_| "the consumer panicked")??;
    gate::mark(args.gated(), "end")?;
    let mut counted = waits
        .into_iter()
        .skip(pace.uncounted as usize)
        .collect::<Vec<_>>();
    gate::result(&json!({
        "records": expected, "requests": expected, "seconds": seconds,
        "received": stats::summary(&mut counted),
    }))
}

/// Returns the end-to-end latency of each record, in log order.
fn receive(
    address: SocketAddr,
    topic: &str,
    from: i64,
    expected: u64,
    deadline_ns: u64,
) -> Result<Vec<u64>, Failure> {
    let mut connection = Connection::open(address, 1 << 20)?;
    let mut frame = FetchFrame::new(topic, &[0], FetchLimits::DEFAULT);
    let (mut offset, mut waits, mut scratch) = (from, Vec::new(), Scratch::new());
    while (waits.len() as u64) < expected {
        if now_ns() > deadline_ns {
            return Err("records did not arrive".into());
        }
        frame.set_offset(0, offset);
        connection.send(frame.bytes())?;
        let answer = connection.receive()?;
        let now = now_ns();
        fetch::read_response(answer, |fetched| {
            let note = |stamp| waits.push(now.saturating_sub(stamp));
            offset = read_stamps(fetched.records, &mut scratch, note)?.unwrap_or(offset);
            Ok(())
        })?;
    }
    Ok(waits)
}

/// `topic= rate= seconds= record_bytes=`: measures produce latency with one request in flight.
pub(crate) fn acknowledged(args: &Args) -> Result<(), Failure> {
    let mut request = Stamped::of(args.text("topic")?, args.number("record_bytes", 1024)?)?;
    let mut producer = Connection::open(args.address()?, 1 << 16)?;
    request.stamp();
    warm_up(&mut producer, &mut request.frame)?;
    let (mut pace, mut waits) = (Pace::of(args)?, Vec::new());
    gate::mark(args.gated(), "begin")?;
    pace.begin();
    while let Some(number) = pace.wait() {
        let since = now_ns();
        producer.send(&request.frame)?;
        wire::expect_produced(producer.receive()?)?;
        if number >= pace.uncounted {
            waits.push(now_ns() - since);
        }
    }
    gate::mark(args.gated(), "end")?;
    gate::result(&json!({
        "records": pace.count, "requests": pace.count, "answered": stats::summary(&mut waits),
    }))
}

/// Opens a TCP stream with `TCP_NODELAY` and a read timeout.
pub(crate) fn open_plain(address: SocketAddr) -> Result<TcpStream, Failure> {
    let stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(wire::TIMEOUT))?;
    Ok(stream)
}
