//! Tests of how connections share request memory and their thread, in paused time.

use tokio::io::AsyncWriteExt;

use super::{Fixture, Script, context, framed, run, settle, start_in};
use crate::connection::*;

/// Large requests get 1,200,000 bytes of this budget.
const BUDGET: usize = 2_400_000;

fn shared(limits: ConnectionLimits) -> ConnectionContext {
    ConnectionContext {
        credits: Credits::new(BUDGET),
        ..context(limits)
    }
}

/// Starts a client that announces a request of `size` bytes and sends only `sent` of them.
async fn half_sent(context: &ConnectionContext, size: u32, sent: usize) -> Fixture {
    let mut connection = start_in(context.clone(), 1 << 20);
    connection.client.write_u32(size).await.expect("open");
    let beginning = vec![b'x'; sent];
    connection.client.write_all(&beginning).await.expect("open");
    settle().await;
    connection
}

fn large(letter: &str, size: usize) -> String {
    letter.repeat(size)
}

async fn seconds(count: u64) {
    tokio::time::sleep(std::time::Duration::from_secs(count)).await;
}

#[test]
fn announced_but_unsent_requests_do_not_block_others() {
    for (clients, size) in [(3, 100_000_000), (300, 1_000_000)] {
        run(async move {
            let context = shared(ConnectionLimits::default());
            let mut slow = Vec::new();
            for _ in 0..clients {
                slow.push(half_sent(&context, size, 1000).await);
            }
            assert_eq!(context.credits.held(), clients * 1000);
            let mut other = start_in(context.clone(), 1 << 20);
            other.send(&[&large("x", 300_000)]).await;
            assert_eq!(other.begun().len(), 1);
            // One byte per second does not count as progress.
            for _ in 0..32 {
                seconds(1).await;
                for client in &mut slow {
                    let _ = client.client.write_all(b"x").await;
                }
            }
            assert_eq!(context.credits.held(), 0);
        });
    }
}

#[test]
fn a_large_request_completes_over_a_slow_but_steady_link() {
    run(async {
        let context = shared(ConnectionLimits::default());
        let mut connection = half_sent(&context, 500_000, 0).await;
        for _ in 0..250 {
            seconds(1).await;
            let sent = connection.client.write_all(&[b'x'; 2000]).await;
            sent.expect("still open");
        }
        assert_eq!(connection.receive().await, "x".repeat(20));
    });
}

#[test]
fn stalled_clients_are_closed_when_others_need_their_memory() {
    run(async {
        let context = shared(ConnectionLimits::default());
        // Together they exhaust the budget, and all of them stall.
        let mut slow = Vec::new();
        for _ in 0..6 {
            slow.push(half_sent(&context, 400_000, 399_999).await);
        }
        let mut other = start_in(context.clone(), 1 << 20);
        other.send(&[&large("x", 300_000)]).await;
        assert_eq!(other.begun().len(), 0);
        seconds(10).await;
        assert_eq!(other.begun().len(), 1);
        let mut closed = 0;
        for connection in slow {
            if connection.end.is_finished() {
                assert!(connection.ended().await.starts_with("MemoryNeeded("));
                closed += 1;
            }
        }
        assert!(closed > 0);
    });
}

/// Uses real sockets, because only they report the number of unread bytes.
#[test]
fn stalled_clients_are_closed_together_even_while_queued_for_memory() {
    run(async {
        let context = shared(ConnectionLimits::default());
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await;
        let listener = listener.expect("a port");
        let address = listener.local_addr().expect("bound");
        let mut slow = Vec::new();
        for _ in 0..20 {
            let client = tokio::net::TcpStream::connect(address).await;
            let (server, _) = listener.accept().await.expect("connected");
            let serving = serve(Transport::Tcp(server), Script::default(), context.clone());
            tokio::task::spawn_local(serving);
            slow.push(client.expect("accepted"));
        }
        for client in &mut slow {
            client.write_u32(100_000).await.expect("open");
            client.write_all(&[b'x'; 70_000]).await.expect("open");
            settle().await;
        }
        // Each sends one more byte, for which there is no memory.
        for client in &mut slow {
            client.write_all(b"x").await.expect("open");
        }
        let mut other = start_in(context.clone(), 1 << 20);
        other.send(&[&large("x", 500_000)]).await;
        assert_eq!(other.begun().len(), 0);
        seconds(5).await;
        assert_eq!(other.begun().len(), 1);
    });
}

#[test]
fn a_queued_client_is_not_closed_for_bytes_that_the_broker_left_in_its_socket() {
    run(async {
        let context = shared(ConnectionLimits::default());
        let mut working = start_in(context.clone(), 2 << 20);
        let request = large("w", 1_300_000);
        working.send(&[&request]).await;
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await;
        let listener = listener.expect("a port");
        let client = tokio::net::TcpStream::connect(listener.local_addr().expect("bound")).await;
        let mut client = client.expect("accepted");
        let (server, _) = listener.accept().await.expect("connected");
        // The broker reads a few hundred of these. The rest may keep the receive window closed.
        let frame = framed(&large("x", 100_000));
        client.write_all(&frame[..10_000]).await.expect("open");
        let serving = serve(Transport::Tcp(server), Script::default(), context.clone());
        let serving = tokio::task::spawn_local(serving);
        for _ in 0..10 {
            seconds(1).await;
        }
        assert!(!serving.is_finished());

        // Once the broker has read everything, the client is the one that stalls.
        working.script.complete(&request[..20]);
        assert!(matches!(
            serving.await,
            Ok(CloseReason::FrameStalled { arrived: 9996, .. })
        ));
    });
}

#[test]
fn partial_requests_that_exhaust_the_budget_all_complete_when_they_resume() {
    run(async {
        let context = shared(ConnectionLimits::default());
        let mut connections = Vec::new();
        for _ in 0..8 {
            connections.push(half_sent(&context, 900_000, 500_000).await);
        }
        for connection in &mut connections {
            let rest = vec![b'x'; 400_000];
            connection.client.write_all(&rest).await.expect("open");
        }
        for connection in &mut connections {
            assert_eq!(connection.receive().await, "x".repeat(20));
        }
        assert_eq!(context.credits.held(), 0);
    });
}

#[test]
fn a_request_larger_than_the_budget_is_not_starved() {
    run(async {
        let context = shared(ConnectionLimits::default());
        let mut huge = start_in(context.clone(), 1 << 20);
        let mut other = start_in(context.clone(), 1 << 20);
        let frame = framed(&large("h", 5_000_000));
        let sending = tokio::task::spawn_local(async move {
            huge.client.write_all(&frame).await.expect("open");
            huge.receive().await
        });
        for _ in 0..20 {
            other.send(&[&large("x", 200_000)]).await;
            assert_eq!(other.receive().await, "x".repeat(20));
        }
        assert_eq!(sending.await.expect("a response"), "h".repeat(20));
        assert_eq!(context.credits.held(), 0);
    });
}

#[test]
fn a_request_is_charged_until_it_completes_unless_it_is_a_long_poll() {
    run(async {
        let context = shared(ConnectionLimits::default());
        let mut working = start_in(context.clone(), 1 << 20);
        let text = format!("w{}", large("-", 299_999));
        working.send(&[&text]).await;
        assert_eq!(context.credits.held(), 300_000);
        working.script.complete(&text[..20]);
        settle().await;
        assert_eq!(context.credits.held(), 0);
        let mut polling = start_in(context.clone(), 1 << 20);
        let text = format!("wait for news{}", large("-", 299_987));
        polling.send(&[&text]).await;
        assert_eq!(polling.begun().len(), 1);
        assert_eq!(
            (context.credits.held(), context.waiting.bytes()),
            (0, 300_000)
        );
        // The long poll alone exceeds the limit of `WaitingBytes`.
        seconds(3).await;
        assert_eq!(polling.ended().await, "MemoryNeeded(300000)");
    });
}

#[test]
fn a_busy_connection_yields_to_others() {
    run(async {
        let context = shared(ConnectionLimits {
            turn: std::time::Duration::ZERO,
            ..ConnectionLimits::default()
        });
        let mut greedy = start_in(context.clone(), 1 << 20);
        let mut modest = start_in(context, 1 << 20);
        let requests = framed("x").repeat(1000);
        greedy.client.write_all(&requests).await.expect("room");
        tokio::task::yield_now().await;
        let before = greedy.begun().len();
        assert!(before < 10, "{before}");
        modest.client.write_all(&framed("x")).await.expect("room");
        assert_eq!(modest.receive().await, "x");
        let meanwhile = greedy.begun().len() - before;
        assert!(meanwhile < 10, "{meanwhile}");
        settle().await;
        assert!(greedy.begun().len() > before + meanwhile, "it resumes");
    });
}
