//! Connection tests over an in-memory pipe in paused time, and over a real socket for sendfile(2).

mod admission;
mod sharing;

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::fs::File;
use std::io::Write;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::FileExt;
use std::rc::Rc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, LocalSet};

use super::*;
use crate::{LocalBoxFuture, Peer, Reply, RequestMemory};
use milena_wire::protocol::{FileRange, RangeSource, Response, Segment};

/// A service that is controlled by the first letter of each frame: `p` is pipelined, `w` (or `pw`)
/// waits until the test completes it, `c` closes the connection, `s` has no response, `z` pauses
/// the connection for a minute, and `f` responds with the file range `big`. Other frames are echoed.
#[derive(Clone, Default)]
pub(super) struct Script {
    begun: Rc<RefCell<Vec<String>>>,
    waiting: Rc<RefCell<HashMap<String, oneshot::Sender<()>>>>,
    dropped: Rc<Cell<usize>>,
    big: Rc<RefCell<Option<FileRange>>>,
    throttled_until: Rc<Cell<Option<Instant>>>,
}

struct OnDrop(Rc<Cell<usize>>);

impl Drop for OnDrop {
    fn drop(&mut self) {
        self.0.set(self.0.get() + 1);
    }
}

impl Service for Script {
    fn may_pipeline(&self, frame: &[u8]) -> bool {
        frame.first() == Some(&b'p')
    }

    fn peer(&self, frame: &[u8]) -> Peer {
        match frame {
            b"node" => Peer::Node,
            b"stranger" => Peer::UnknownNode,
            _ => Peer::Client,
        }
    }

    /// Each `+` in a frame takes 10,000 bytes, and a `pw drop` request drops its frame.
    fn memory(&self, frame: &Bytes) -> RequestMemory {
        RequestMemory {
            working_bytes: 10_000 * frame.iter().filter(|byte| **byte == b'+').count(),
            drops_frame: frame.starts_with(b"pw drop"),
            has_small_response: frame.starts_with(b"heartbeat"),
        }
    }

    fn may_abandon(&self, frame: &[u8]) -> bool {
        frame.starts_with(b"wait for news")
    }

    fn is_waiting(&self) -> bool {
        let begun = self.begun.borrow();
        begun
            .last()
            .is_some_and(|it| self.may_abandon(it.as_bytes()))
    }

    fn throttle_time(&self) -> Duration {
        let end = self.throttled_until.get();
        end.map_or(Duration::ZERO, |end| {
            end.saturating_duration_since(Instant::now())
        })
    }

    fn outlasts_client(&self, frame: &Bytes) -> bool {
        frame.starts_with(b"w without response")
    }

    fn ends_with_client(&self, frame: &[u8]) -> bool {
        frame.starts_with(b"pw heartbeat")
    }

    /// A connection whose first frame is `new` is unauthenticated and limited to 100-byte frames.
    fn awaits_login(&self) -> bool {
        self.begun
            .borrow()
            .first()
            .is_some_and(|first| first == "new")
    }

    fn frame_bytes_max(&self) -> usize {
        if self.awaits_login() { 100 } else { usize::MAX }
    }

    fn call(&self, frame: Bytes) -> LocalBoxFuture<'static, Reply> {
        let text = String::from_utf8_lossy(&frame[..frame.len().min(20)]).into_owned();
        self.begun.borrow_mut().push(text.clone());
        let script = self.clone();
        Box::pin(async move {
            let _dropped = OnDrop(script.dropped.clone());
            if text.starts_with('w') || text.starts_with("pw") {
                let (sender, receiver) = oneshot::channel();
                script.waiting.borrow_mut().insert(text.clone(), sender);
                receiver.await.ok();
            }
            match text.as_bytes().first() {
                Some(b'c') => Reply::Close("close requested".to_owned()),
                Some(b's') => Reply::Silent,
                Some(b'z') => {
                    let response = Response::from_bytes(framed(&text));
                    Reply::RespondAndPause(response, std::time::Duration::from_secs(60))
                }
                Some(b'f') => Reply::Respond(script.file_response()),
                _ => Reply::Respond(Response::from_bytes(framed(&text))),
            }
        })
    }
}

impl Script {
    pub(super) fn is_waiting(&self, text: &str) -> bool {
        self.waiting.borrow().contains_key(text)
    }

    pub(super) fn complete(&self, text: &str) {
        let sender = self.waiting.borrow_mut().remove(text).expect("in flight");
        sender.send(()).expect("still in flight");
    }

    fn file_response(&self) -> Response {
        let range = self.big.borrow().clone().expect("a file");
        let mut head = BytesMut::new();
        head.put_u32(u32::try_from(range.length + 8).expect("small"));
        head.put_slice(b"head");
        let tail = Segment::Bytes(Bytes::from_static(b"tail"));
        Response::from_parts(head.freeze(), vec![Segment::File(range), tail])
    }
}

pub(super) fn framed(text: &str) -> Bytes {
    let mut bytes = BytesMut::new();
    bytes.put_u32(u32::try_from(text.len()).expect("small"));
    bytes.put_slice(text.as_bytes());
    bytes.freeze()
}

pub(super) struct Fixture {
    pub(super) client: DuplexStream,
    pub(super) script: Script,
    pub(super) context: ConnectionContext,
    pub(super) end: JoinHandle<CloseReason>,
}

pub(super) fn context(limits: ConnectionLimits) -> ConnectionContext {
    ConnectionContext {
        limits: Arc::new(limits),
        credits: Credits::new(1 << 20),
        waiting: WaitingBytes::new(10_000),
        shutdown: Shutdown::new(),
        warnings: Arc::new(RateLimitedWarnings::new(
            "milena::net",
            Duration::from_secs(1),
        )),
        metrics: Default::default(),
    }
}

pub(super) fn start_with(limits: ConnectionLimits, pipe_bytes: usize) -> Fixture {
    start_in(context(limits), pipe_bytes)
}

pub(super) fn start_in(context: ConnectionContext, pipe_bytes: usize) -> Fixture {
    start_in_slot(context, pipe_bytes, None)
}

pub(super) fn start_in_slot(
    context: ConnectionContext,
    pipe_bytes: usize,
    slot: Option<ConnectionSlot>,
) -> Fixture {
    let (client, server) = tokio::io::duplex(pipe_bytes);
    let script = Script::default();
    let serving = serve_in_slot(
        Transport::Pipe(server),
        script.clone(),
        context.clone(),
        slot,
    );
    Fixture {
        client,
        script,
        context,
        end: tokio::task::spawn_local(serving),
    }
}

fn start() -> Fixture {
    start_with(ConnectionLimits::default(), 1 << 16)
}

impl Fixture {
    pub(super) async fn send(&mut self, texts: &[&str]) {
        for text in texts {
            self.client.write_all(&framed(text)).await.expect("open");
        }
        settle().await;
    }

    pub(super) async fn receive(&mut self) -> String {
        let size = self.client.read_u32().await.expect("open");
        let mut text = vec![0; size as usize];
        self.client.read_exact(&mut text).await.expect("open");
        String::from_utf8(text).expect("text")
    }

    pub(super) fn begun(&self) -> Vec<String> {
        self.script.begun.borrow().clone()
    }

    pub(super) async fn ended(self) -> String {
        format!("{:?}", self.end.await.expect("no panic"))
    }
}

/// Runs all ready tasks without advancing the clock.
pub(super) async fn settle() {
    for _ in 0..20 {
        tokio::task::yield_now().await;
    }
}

pub(super) fn run(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .start_paused(true)
        .build()
        .expect("a runtime");
    LocalSet::new().block_on(&runtime, test);
}

#[test]
fn pipelined_responses_keep_request_order_regardless_of_completion_order() {
    run(async {
        let mut connection = start();
        connection.send(&["pw1", "pw2", "p3"]).await;
        assert_eq!(connection.begun(), ["pw1", "pw2", "p3"]);
        connection.script.complete("pw2");
        settle().await;
        connection.script.complete("pw1");
        assert_eq!(connection.receive().await, "pw1");
        assert_eq!(connection.receive().await, "pw2");
        assert_eq!(connection.receive().await, "p3");
    });
}

#[test]
fn a_non_pipelined_request_waits_for_earlier_requests_and_blocks_later_ones() {
    run(async {
        let mut connection = start();
        connection.send(&["pw1", "w2", "p3", "x4"]).await;
        assert_eq!(connection.begun(), ["pw1"]);
        connection.script.complete("pw1");
        settle().await;
        assert_eq!(connection.begun(), ["pw1", "w2"]);
        connection.script.complete("w2");
        settle().await;
        assert_eq!(connection.begun(), ["pw1", "w2", "p3", "x4"]);
        for text in ["pw1", "w2", "p3", "x4"] {
            assert_eq!(connection.receive().await, text);
        }
    });
}

#[test]
fn a_silent_request_has_no_response_and_a_burst_of_requests_completes() {
    run(async {
        let mut connection = start_with(ConnectionLimits::default(), 1 << 20);
        let texts: Vec<String> = (0..5000).map(|i| format!("x{i}")).collect();
        connection.send(&["silent"]).await;
        for text in &texts {
            let framed = framed(text);
            connection.client.write_all(&framed).await.expect("open");
        }
        for text in &texts {
            assert_eq!(&connection.receive().await, text);
        }
        assert_eq!(connection.begun().len(), 5001);
    });
}

#[test]
fn requests_in_flight_are_limited() {
    run(async {
        let limits = ConnectionLimits {
            requests_in_flight_max: 2,
            ..ConnectionLimits::default()
        };
        let mut connection = start_with(limits, 1 << 16);
        connection.send(&["pw1", "pw2", "pw3"]).await;
        assert_eq!(connection.begun(), ["pw1", "pw2"]);
        connection.script.complete("pw1");
        settle().await;
        assert_eq!(connection.begun(), ["pw1", "pw2", "pw3"]);
    });
}

#[test]
fn an_invalid_size_closes_the_connection_after_earlier_responses() {
    for size in [-5i32, 101 << 20] {
        run(async {
            let mut connection = start();
            connection.send(&["pw1"]).await;
            connection.client.write_i32(size).await.expect("open");
            settle().await;
            connection.script.complete("pw1");
            assert_eq!(connection.receive().await, "pw1");
            assert_eq!(connection.client.read(&mut [0; 1]).await.expect("end"), 0);
            let reason = connection.ended().await;
            assert!(reason.starts_with("Refused(\"a request of "), "{reason}");
        });
    }
}

#[test]
fn a_close_reply_ends_the_connection_and_drops_later_requests() {
    run(async {
        let mut connection = start();
        connection.send(&["pw1", "pw2"]).await;
        connection.script.complete("pw1");
        connection.send(&["x"]).await;
        assert_eq!(connection.receive().await, "pw1");
        connection.script.complete("pw2");
        connection.send(&["close", "x"]).await;
        assert_eq!(connection.receive().await, "pw2");
        assert_eq!(connection.receive().await, "x");
        assert_eq!(connection.client.read(&mut [0; 1]).await.expect("end"), 0);
        assert_eq!(connection.ended().await, "Refused(\"close requested\")");
    });
}

#[test]
fn a_client_whose_frame_stalls_is_closed() {
    run(async {
        let mut connection = start();
        connection.client.write_u32(1000).await.expect("open");
        for _ in 0..29 {
            tokio::time::sleep(Duration::from_secs(1)).await;
            connection.client.write_all(b"x").await.expect("still open");
        }
        assert!(!connection.end.is_finished());
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert_eq!(
            connection.ended().await,
            "FrameStalled { arrived: 29, size: 1000 }"
        );
    });
}

#[test]
fn a_slow_but_steady_writer_is_not_dropped() {
    run(async {
        let mut connection = start();
        connection.client.write_u32(60_000).await.expect("open");
        for _ in 0..60 {
            tokio::time::sleep(Duration::from_secs(1)).await;
            connection
                .client
                .write_all(&[b'x'; 1000])
                .await
                .expect("open");
        }
        assert_eq!(connection.receive().await, "x".repeat(20));
    });
}

#[test]
fn a_client_that_never_reads_gets_backpressure_and_is_then_closed() {
    run(async {
        let limits = ConnectionLimits {
            pending_write_bytes_max: 1000,
            ..ConnectionLimits::default()
        };
        let mut connection = start_with(limits, 4096);
        let writing = tokio::time::timeout(Duration::from_secs(119), async {
            loop {
                connection
                    .client
                    .write_all(&framed("x-a-text-of-20-bytes"))
                    .await
                    .expect("open");
            }
        });
        assert!(writing.await.is_err(), "the broker must stop reading");
        // The pipe's capacity, the limit of unsent responses, and one response beyond it.
        assert!(connection.begun().len() <= (4096 + 1000) / 24 + 2);
        assert!(!connection.end.is_finished());
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert_eq!(connection.ended().await, "WriteStalled");
    });
}

#[test]
fn an_idle_connection_is_closed_but_not_while_a_request_is_in_flight() {
    run(async {
        let mut connection = start();
        connection.send(&["w1"]).await;
        tokio::time::sleep(Duration::from_secs(3000)).await;
        connection.script.complete("w1");
        assert_eq!(connection.receive().await, "w1");
        tokio::time::sleep(Duration::from_secs(599)).await;
        connection.send(&["x"]).await;
        assert_eq!(connection.receive().await, "x");
        tokio::time::sleep(Duration::from_secs(599)).await;
        assert!(!connection.end.is_finished());
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert_eq!(connection.ended().await, "Idle");
    });
}

#[test]
fn an_unauthenticated_client_has_a_login_timeout_and_a_smaller_frame_limit() {
    run(async {
        let mut connection = start();
        connection.send(&["new"]).await;
        assert_eq!(connection.receive().await, "new");
        tokio::time::sleep(Duration::from_secs(29)).await;
        assert!(!connection.end.is_finished());
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert_eq!(connection.ended().await, "NoLogin");

        let mut connection = start();
        connection.send(&["new"]).await;
        assert_eq!(connection.receive().await, "new");
        connection.send(&[&"x".repeat(101)]).await;
        settle().await;
        assert_eq!(connection.begun(), ["new"]);
        assert!(connection.ended().await.starts_with("Refused"));
    });
}

#[test]
fn shutdown_completes_requests_in_flight_and_starts_no_new_ones() {
    run(async {
        let mut connection = start();
        connection.send(&["w1", "x2"]).await;
        connection.context.shutdown.begin();
        settle().await;
        connection.script.complete("w1");
        assert_eq!(connection.receive().await, "w1");
        assert_eq!(connection.client.read(&mut [0; 1]).await.expect("end"), 0);
        assert_eq!(connection.begun(), ["w1"]);
        assert_eq!(connection.ended().await, "Shutdown");
    });
}

#[test]
fn a_half_closed_client_gets_responses_until_the_grace_period_ends() {
    run(async {
        let mut connection = start();
        connection.send(&["pw1", "pw2"]).await;
        connection.client.shutdown().await.expect("open");
        settle().await;
        connection.script.complete("pw1");
        assert_eq!(connection.receive().await, "pw1");
        tokio::time::sleep(Duration::from_secs(11)).await;
        let dropped = connection.script.dropped.clone();
        assert_eq!(connection.ended().await, "Client");
        assert_eq!(dropped.get(), 2);
    });
}

#[test]
fn a_request_that_ends_with_its_client_is_dropped_at_once_when_the_client_closes() {
    run(async {
        let mut connection = start();
        connection.send(&["pw heartbeat 1", "pw heartbeat 2"]).await;
        let dropped = connection.script.dropped.clone();
        connection.client.shutdown().await.expect("open");
        settle().await;
        assert_eq!(dropped.get(), 2);
        assert_eq!(connection.ended().await, "Client");
    });
}

/// A file that can hide its descriptor, to disable sendfile(2).
struct TestFile {
    file: File,
    sendable: bool,
}

impl RangeSource for TestFile {
    fn read_exact_at(&self, buffer: &mut [u8], position: u64) -> io::Result<()> {
        self.file.read_exact_at(buffer, position)
    }

    fn fd(&self) -> Option<BorrowedFd<'_>> {
        self.sendable.then(|| self.file.as_fd())
    }
}

fn range_of(contents: &[u8], sendable: bool) -> FileRange {
    let mut file = tempfile::tempfile().expect("a temporary file");
    file.write_all(contents).expect("room");
    FileRange {
        file: Arc::new(TestFile { file, sendable }),
        position: 100,
        length: contents.len() - 100,
    }
}

fn contents() -> Vec<u8> {
    (0..3_000_000u32).map(|i| (i / 7) as u8).collect()
}

#[test]
fn a_file_is_copied_through_a_pipe_and_a_truncated_file_fails_the_connection() {
    run(async {
        let contents = contents();
        let mut connection = start();
        *connection.script.big.borrow_mut() = Some(range_of(&contents, true));
        connection.send(&["file"]).await;
        let size = connection.client.read_u32().await.expect("open") as usize;
        let mut response = vec![0; size];
        connection
            .client
            .read_exact(&mut response)
            .await
            .expect("open");
        assert!(response == [b"head", &contents[100..], b"tail"].concat());
        let mut short = range_of(&contents, true);
        short.length += 1;
        *connection.script.big.borrow_mut() = Some(short);
        connection.send(&["file"]).await;
        connection
            .client
            .read_to_end(&mut response)
            .await
            .expect("open");
        let reason = connection.ended().await;
        assert!(reason.starts_with("Failed("), "{reason}");
    });
}

/// Real sockets need a running clock, but the test does not depend on timing.
#[test]
fn files_and_bytes_arrive_in_order_over_a_real_socket() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    LocalSet::new().block_on(&runtime, async {
        let contents = contents();
        for sendable in [true, false] {
            let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
            let address = listener.local_addr().expect("bound");
            let client = std::net::TcpStream::connect(address).expect("accepted");
            let (server, _) = listener.accept().expect("connected");
            let transport = Transport::from_accepted(server).expect("a socket");
            let script = Script::default();
            *script.big.borrow_mut() = Some(range_of(&contents, sendable));
            let serving = serve(transport, script, context(ConnectionLimits::default()));
            let end = tokio::task::spawn_local(serving);
            let mut client = match Transport::from_accepted(client).expect("a socket") {
                Transport::Tcp(client) => client,
                _ => unreachable!("it was a socket"),
            };
            for text in ["p1", "file", "p2", "file"] {
                client.write_all(&framed(text)).await.expect("open");
            }
            let response = [b"head", &contents[100..], b"tail"].concat();
            for expected in [b"p1", &response[..], b"p2", &response[..]] {
                let size = client.read_u32().await.expect("open") as usize;
                let mut got = vec![0; size];
                client.read_exact(&mut got).await.expect("open");
                assert!(got == expected, "sendable: {sendable}");
            }
            drop(client);
            assert!(matches!(end.await.expect("no panic"), CloseReason::Client));
        }
    });
}

#[test]
fn an_idle_connection_takes_at_most_a_kibibyte() {
    let (_client, server) = tokio::io::duplex(1);
    let context = context(ConnectionLimits::default());
    let serving = serve(Transport::Pipe(server), Script::default(), context);
    let size = size_of_val(&serving);
    assert!(size <= 1024, "{size} bytes");
}

#[test]
fn shutdown_drops_long_polls() {
    run(async {
        let mut connection = start();
        connection.send(&["wait for news"]).await;
        connection.context.shutdown.begin();
        settle().await;
        assert_eq!(connection.client.read(&mut [0; 1]).await.expect("end"), 0);
        assert_eq!(connection.ended().await, "Shutdown");
    });
}

#[test]
fn shutdown_does_not_wait_for_a_client_that_does_not_read() {
    run(async {
        let mut connection = start_with(ConnectionLimits::default(), 100);
        // The responses exceed the capacity of the pipe.
        for _ in 0..10 {
            connection.send(&["x-a-text-of-20-bytes"]).await;
        }
        let begun = tokio::time::Instant::now();
        connection.context.shutdown.begin();
        assert_eq!(connection.ended().await, "WriteStalled");
        // The clock is paused, so this measures the deadline and not the machine's speed.
        assert_eq!(begun.elapsed().as_secs(), 0);
    });
}

#[test]
fn a_client_with_unread_responses_is_closed_early_under_memory_pressure() {
    for (others, seconds, why) in [(0, 120, "WriteStalled"), (10_000, 2, "MemoryNeeded(")] {
        run(async move {
            let limits = ConnectionLimits {
                pending_write_bytes_max: 100,
                ..ConnectionLimits::default()
            };
            let mut connection = start_with(limits, 100);
            let mut held = connection.context.waiting.nothing();
            held.set(others, 0);
            for _ in 0..10 {
                connection.send(&["x-a-text-of-20-bytes"]).await;
            }
            assert!(connection.context.waiting.bytes() > others);
            let begun = tokio::time::Instant::now();
            let waiting = connection.context.waiting.clone();
            let reason = connection.ended().await;
            assert!(reason.starts_with(why), "{reason}");
            assert_eq!(begun.elapsed().as_secs(), seconds);
            assert_eq!(waiting.bytes(), others);
        });
    }
}
