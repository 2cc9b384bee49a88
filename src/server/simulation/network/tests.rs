mod connector;

use std::collections::HashMap;
use std::future::Future;

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use milena_net::{ConnectionQuota, QuotaLimits, Shutdown, Stream};
use milena_telemetry::connection_metrics::ConnectionMetrics;
use milena_telemetry::warnings::RateLimitedWarnings;

const PORT: u16 = 9092;

pub(super) fn millis(range: RangeInclusive<u64>) -> RangeInclusive<Duration> {
    Duration::from_millis(*range.start())..=Duration::from_millis(*range.end())
}

/// Listens on `PORT` and returns the accepted connections.
pub(super) fn listen(host: &SimulatedHost) -> mpsc::UnboundedReceiver<Transport> {
    let address = host.resolve("localhost", PORT).expect("localhost resolves")[0];
    let listener = host
        .listen(address, &ListenOptions::default())
        .expect("the port is free");
    let limits = QuotaLimits {
        total: 1000,
        per_address: 1000,
        overrides: HashMap::new(),
    };
    let quota = ConnectionQuota::new(limits, ConnectionMetrics::default());
    let warnings = Arc::new(RateLimitedWarnings::new("milena::net", CONNECT_RETRY_DELAY));
    let (sender, accepted) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        let hand_over = |accepted: milena_net::listener::Accepted| {
            let transport = accepted.stream.into_transport().expect("not a socket");
            let _ = sender.send(transport);
        };
        let run = listener.run(quota, Shutdown::new(), warnings, hand_over);
        tokio::select! {
            biased;
            () = sender.closed() => {}
            () = run => {}
        }
    });
    accepted
}

/// Two hosts, `a` and `b`, and both ends of a connection between them.
struct Pair {
    network: SimulatedNetwork,
    port: mpsc::UnboundedReceiver<Transport>,
    a: SimulatedStream,
    b: Box<dyn Stream>,
}

async fn pair(seed: u64) -> Pair {
    let network = SimulatedNetwork::new(seed);
    let mut port = listen(&network.host("b"));
    let a = network
        .host("a")
        .open("b", PORT)
        .await
        .expect("b is listening");
    let Some(Transport::Stream(b)) = port.recv().await else {
        panic!("no connection was accepted");
    };
    Pair {
        network,
        port,
        a,
        b,
    }
}

async fn read(stream: &mut (impl tokio::io::AsyncRead + Unpin), length: usize) -> String {
    let mut bytes = vec![0; length];
    stream.read_exact(&mut bytes).await.expect("open");
    String::from_utf8(bytes).expect("text")
}

/// Returns whether the future is still pending after a simulated day.
async fn stays_pending(waiting: impl Future) -> bool {
    let day = Duration::from_secs(24 * 3600);
    tokio::time::timeout(day, waiting).await.is_err()
}

#[tokio::test(start_paused = true)]
async fn bytes_arrive_in_order_after_the_delay_followed_by_eof() {
    let Pair {
        network,
        mut a,
        mut b,
        ..
    } = pair(1).await;
    network.delay(millis(100..=900));
    assert_eq!(a.peer_address(), b.local_address());
    assert_eq!(b.peer_address(), a.local_address());
    let begun = Instant::now();
    for number in 0..10 {
        a.write_all(number.to_string().as_bytes())
            .await
            .expect("open");
    }
    drop(a);
    assert_eq!(begun.elapsed(), Duration::ZERO);
    assert_eq!(read(&mut b, 10).await, "0123456789");
    assert!((100..=901).contains(&begun.elapsed().as_millis()));
    assert_eq!(b.read(&mut [0; 1]).await.expect("closed, not reset"), 0);
    let error = b.write_all(b"after close").await.expect_err("a is closed");
    assert_eq!(error.kind(), io::ErrorKind::BrokenPipe);
}

#[tokio::test(start_paused = true)]
async fn a_cut_link_holds_bytes_until_it_is_healed() {
    let Pair {
        network,
        mut a,
        mut b,
        ..
    } = pair(2).await;
    a.write_all(b"before").await.expect("open");
    tokio::time::sleep(Duration::from_secs(1)).await;
    a.write_all(b"on its way").await.expect("open");
    network.cut("a", "b");
    a.write_all(b", later")
        .await
        .expect("a cut does not fail writes");
    drop(a);
    assert_eq!(read(&mut b, 6).await, "before");
    assert!(stays_pending(b.read_u8()).await);
    assert!(b.write_all(b"unnoticed").await.is_ok());
    assert!(stays_pending(network.host("a").open("b", PORT)).await);
    network.heal();
    assert_eq!(read(&mut b, 17).await, "on its way, later");
    assert_eq!(b.read(&mut [0; 1]).await.expect("closed"), 0);
}

#[tokio::test(start_paused = true)]
async fn a_link_may_be_cut_one_way_and_slow_the_other() {
    let Pair {
        network,
        mut a,
        mut b,
        ..
    } = pair(3).await;
    network.cut_one_way("a", "b");
    network.slow("b", "a", millis(7000..=7000));
    let begun = Instant::now();
    a.write_all(b"there").await.expect("open");
    b.write_all(b"back").await.expect("open");
    assert_eq!(read(&mut a, 4).await, "back");
    assert_eq!(begun.elapsed().as_secs(), 7);
    assert!(stays_pending(b.read_u8()).await);
}

#[tokio::test(start_paused = true)]
async fn a_slow_reader_blocks_the_writer() {
    let Pair { mut a, mut b, .. } = pair(4).await;
    let payload = vec![b'x'; 1 << 20];
    assert!(stays_pending(a.write_all(&payload)).await);
    let reading = tokio::spawn(async move {
        let mut all = Vec::new();
        b.read_to_end(&mut all).await.expect("closed, not reset");
        all.len()
    });
    a.write_all(&payload).await.expect("b is reading");
    drop(a);
    assert!(reading.await.expect("no panic") > payload.len());

    let Pair { mut a, b, .. } = pair(4).await;
    let writing = tokio::spawn(async move { a.write_all(&payload).await });
    tokio::time::sleep(Duration::from_secs(1)).await;
    drop(b);
    let error = writing.await.expect("no panic").expect_err("b is closed");
    assert_eq!(error.kind(), io::ErrorKind::BrokenPipe);
}

#[tokio::test(start_paused = true)]
async fn a_crash_resets_connections_once_the_link_heals_and_frees_the_port() {
    let Pair {
        network,
        port,
        mut a,
        b,
    } = pair(5).await;
    network.isolate("b");
    network.crash("b");
    drop((port, b));
    a.write_all(b"are you there?")
        .await
        .expect("the reset is held back");
    assert!(stays_pending(a.read_u8()).await);
    network.heal();
    let error = a.read_u8().await.expect_err("b crashed");
    assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
    let client = network.host("a");
    let error = client
        .open("b", PORT)
        .await
        .expect_err("the port is closed");
    assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
    let _port = listen(&network.host("b"));
    assert!(
        client.open("10.1.0.0", PORT).await.is_ok(),
        "the first host"
    );
    let error = client.open("c", PORT).await.expect_err("unknown host");
    assert_eq!(error.kind(), io::ErrorKind::NotFound);
}

#[tokio::test(start_paused = true)]
async fn a_reset_fails_both_ends() {
    let Pair {
        network,
        port: _port,
        mut a,
        mut b,
    } = pair(6).await;
    a.write_all(b"lost").await.expect("open");
    network.reset("b", "a");
    for error in [a.read_u8().await, b.read_u8().await] {
        let error = error.expect_err("broken");
        assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
    }
    assert!(a.write_all(b"more").await.is_err());
    assert!(network.host("a").open("b", PORT).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_connection_made_through_a_stale_name_stays_with_the_wrong_host() {
    let network = SimulatedNetwork::new(9);
    let client = network.host("a");
    let _right_port = listen(&network.host("b"));
    let mut wrong_port = listen(&network.host("c"));
    let right = client.resolve("b", PORT).expect("a known name")[0];
    let wrong = client.resolve("c", PORT).expect("a known name")[0];
    for restore in [SimulatedNetwork::restore_names, SimulatedNetwork::heal] {
        network.misdirect("b", "c");
        let mut stale = client.open("b", PORT).await.expect("c listens");
        assert_eq!(stale.peer_address(), wrong);
        restore(&network);
        let fresh = client.open("b", PORT).await.expect("b listens");
        assert_eq!(fresh.peer_address(), right);
        stale.write_all(b"for b").await.expect("still open");
        let Some(Transport::Stream(mut accepted)) = wrong_port.recv().await else {
            panic!("c accepted no connection");
        };
        assert_eq!(read(&mut accepted, 5).await, "for b");
    }
}

#[tokio::test(start_paused = true)]
async fn a_reset_fails_an_attempt_to_connect() {
    let network = SimulatedNetwork::new(9);
    let client = network.host("a");
    let _port = listen(&network.host("b"));
    let reset = async { network.reset("a", "b") };
    let (opened, ()) = tokio::join!(biased; client.open("b", PORT), reset);
    assert!(opened.is_err());
    assert!(client.open("b", PORT).await.is_ok());
}

/// Runs an echo exchange over a failing link. Returns the fingerprint and the elapsed time.
async fn conversation(seed: u64) -> (u64, Duration) {
    let begun = Instant::now();
    let Pair {
        network,
        mut a,
        mut b,
        ..
    } = pair(seed).await;
    let echo = tokio::spawn(async move {
        while let Ok(byte) = b.read_u8().await {
            b.write_all(&[byte, byte]).await.expect("open");
        }
    });
    for round in 0..100 {
        if round % 10 == 3 {
            network.cut("a", "b");
        }
        a.write_all(&[round]).await.expect("open");
        if round % 10 == 3 {
            tokio::time::sleep(Duration::from_millis(10)).await;
            network.heal();
        }
        assert_eq!(a.read_u16().await.expect("open"), u16::from(round) * 257);
    }
    drop(a);
    echo.await.expect("no panic");
    (network.fingerprint(), begun.elapsed())
}

#[tokio::test(start_paused = true)]
async fn the_same_seed_gives_the_same_run() {
    assert_eq!(conversation(7).await, conversation(7).await);
    assert_ne!(conversation(7).await, conversation(8).await);
}
