//! Tests of who waits for memory and for connection slots, and who does not, in paused time.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use tokio::io::AsyncWriteExt;

use super::{Fixture, context, run, settle, start_in, start_in_slot};
use crate::connection::*;
use crate::{ConnectionQuota, QuotaLimits, STANDBY_CONNECTIONS_MAX};

const PIPE_BYTES: usize = 1 << 20;
const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

/// Small requests and the reserve get 100,000 bytes of this budget each, and large ones 200,000.
fn scarce() -> ConnectionContext {
    ConnectionContext {
        credits: Credits::new(400_000),
        ..context(ConnectionLimits::default())
    }
}

fn padded(text: &str, size: usize) -> String {
    text.to_owned() + &"-".repeat(size - text.len())
}

/// Starts 50 connections that each send this request, and returns them.
async fn crowd(context: &ConnectionContext, request: &str) -> Vec<Fixture> {
    let mut crowd = Vec::new();
    for _ in 0..50 {
        let mut client = start_in(context.clone(), PIPE_BYTES);
        client.send(&[request]).await;
        crowd.push(client);
    }
    crowd
}

fn begun(crowd: &[Fixture]) -> usize {
    crowd.iter().map(|client| client.begun().len()).sum()
}

#[test]
fn nodes_and_tiny_requests_pass_while_waiting_requests_hold_all_memory() {
    run(async {
        let context = scarce();
        let request = padded("w", 16_000);
        let crowd = crowd(&context, &request).await;
        assert!(begun(&crowd) < 10);
        let mut client = start_in(context.clone(), PIPE_BYTES);
        client
            .send(&["heartbeat", "stranger", &padded("x", 16_000)])
            .await;
        assert_eq!(client.begun(), ["heartbeat", "stranger"]);
        let mut node = start_in(context.clone(), PIPE_BYTES);
        node.send(&["node", &padded("x", 16_000), &padded("y+++", 500_000)])
            .await;
        assert_eq!(node.begun().len(), 3);
    });
}

#[test]
fn a_waiting_request_is_not_charged_for_a_frame_that_it_has_dropped() {
    run(async {
        let context = scarce();
        let crowd = crowd(&context, &padded("pw drop", 16_000)).await;
        assert_eq!((begun(&crowd), context.credits.held()), (50, 0));
    });
}

#[test]
fn a_waiting_request_gives_up_the_head_of_the_queue_with_its_frame() {
    run(async {
        // Only the head of the queue has room for a request of this size.
        let request = padded("pw drop +", 250_000);
        let context = scarce();
        let crowd = crowd(&context, &request).await;
        // The twentieth keeps the head, because their working memory fills the pool.
        assert_eq!(begun(&crowd), 20);
    });
}

#[test]
fn the_deadline_for_memory_applies_to_each_request_of_a_connection() {
    run(async {
        let context = scarce();
        // Only the head of the queue has room for a request that needs this much.
        let request = format!("pw{}", "+".repeat(20));
        let mut clients = [(); 2].map(|()| start_in(context.clone(), PIPE_BYTES));
        for client in &mut clients {
            client.send(&[request.as_str(); 6]).await;
        }
        // Both connections always have a request that waits, but none waits for 30 s.
        for completed in 0..8 {
            tokio::time::sleep(Duration::from_secs(10)).await;
            assert_eq!(begun(&clients), completed + 1);
            let is_in_flight = |client: &&Fixture| client.script.is_waiting(&request[..20]);
            let client = clients.iter().find(is_in_flight).expect("open");
            client.script.complete(&request[..20]);
        }
        let [first, _second] = clients;
        assert_eq!(first.ended().await, "NoRoom");
    });
}

#[test]
fn small_requests_that_need_much_memory_run_a_few_at_a_time() {
    run(async {
        let context = scarce();
        let request = format!("w{}", "+".repeat(10));
        let crowd = crowd(&context, &request).await;
        // One fits, and the head of the queue may exceed the budget.
        assert_eq!(begun(&crowd), 2);
        for client in &crowd {
            assert!(context.credits.held() < 400_000);
            client.script.complete(&request);
            settle().await;
        }
        assert_eq!((begun(&crowd), context.credits.held()), (50, 0));
    });
}

#[test]
fn connections_that_cannot_start_their_requests_buffer_little_of_them() {
    run(async {
        let context = scarce();
        let mut crowd = Vec::new();
        for _ in 0..50 {
            let mut client = start_in(context.clone(), PIPE_BYTES);
            // The buffer grows with these, and the rest of it then waits behind the last one.
            let requests = [padded("x", 30_000), padded("x", 30_000), "w".to_owned()];
            let requests = requests.each_ref().map(String::as_str);
            client.send(&[&requests[..], &requests[..]].concat()).await;
            crowd.push(client);
        }
        assert!(
            context.credits.held() < 200_000,
            "{}",
            context.credits.held()
        );
        for _ in 0..200 {
            for client in crowd.iter().filter(|it| it.script.is_waiting("w")) {
                client.script.complete("w");
            }
            settle().await;
        }
        assert_eq!((begun(&crowd), context.credits.held()), (300, 0));
    });
}

#[test]
fn unread_responses_hold_back_clients_but_not_writes_heartbeats_or_nodes() {
    run(async {
        let context = scarce();
        let mut unread = context.waiting.nothing();
        unread.set(1 << 30, 0);
        let mut clients = [(); 4].map(|()| start_in(context.clone(), 999));
        for (client, request) in clients.iter_mut().zip(["x+", "p", "heartbeat", "node"]) {
            client.send(&[request]).await;
        }
        assert_eq!(clients.each_ref().map(|it| it.begun().len()), [0, 1, 1, 1]);
        assert_eq!(context.credits.held(), 0);
        drop(unread);
        assert_eq!(clients[0].receive().await, "x+");
    });
}

#[test]
fn a_started_request_builds_its_response_only_when_there_is_room_for_it() {
    run(async {
        let context = scarce();
        let mut client = start_in(context.clone(), 999);
        client.send(&["w"]).await;
        let mut unread = context.waiting.nothing();
        unread.set(1 << 30, 0);
        client.script.complete("w");
        let response = tokio::time::timeout(Duration::from_secs(9), client.receive());
        assert!(response.await.is_err());
        drop(unread);
        assert_eq!(client.receive().await, "w");
    });
}

#[test]
fn a_pause_leaves_the_next_request_in_the_socket() {
    run(async {
        let mut client = start_in(scarce(), 999);
        client.send(&["z"]).await;
        assert_eq!(client.receive().await, "z");
        client.send(&["x"]).await;
        tokio::time::sleep(Duration::from_secs(59)).await;
        assert_eq!(client.begun(), ["z"]);
        assert_eq!(client.receive().await, "x");
    });
}

#[test]
fn a_large_request_of_a_throttled_client_takes_no_memory_until_the_throttle_ends() {
    run(async {
        let mut client = start_in(scarce(), PIPE_BYTES);
        // Longer than a request may wait for memory.
        let end = tokio::time::Instant::now() + Duration::from_secs(60);
        client.script.throttled_until.set(Some(end));
        client.send(&[&padded("p", 100_000)]).await;
        tokio::time::sleep(Duration::from_secs(59)).await;
        assert_eq!(
            (client.begun().len(), client.context.credits.held()),
            (0, 0)
        );
        assert_eq!(client.receive().await, padded("p", 20));
    });
}

/// Sends a request, disconnects, and waits for half of a throttle of one minute.
async fn leave_while_throttled(request: &str) -> Fixture {
    let mut client = start_in(scarce(), PIPE_BYTES);
    let end = tokio::time::Instant::now() + Duration::from_secs(60);
    client.script.throttled_until.set(Some(end));
    client.send(&[request]).await;
    client.client.shutdown().await.unwrap();
    tokio::time::sleep(Duration::from_secs(30)).await;
    client
}

#[test]
fn a_throttle_does_not_keep_a_closed_connection() {
    run(async {
        let client = leave_while_throttled("w").await;
        assert_eq!(client.script.dropped.get(), 1);
    });
}

#[test]
fn a_throttled_write_without_a_response_outlasts_its_client_but_not_a_shutdown() {
    run(async {
        let client = leave_while_throttled("w without response").await;
        assert_eq!(client.script.dropped.get(), 0);
        client.context.shutdown.begin();
        tokio::time::sleep(Duration::from_secs(11)).await;
        assert_eq!(client.script.dropped.get(), 1);
    });
}

fn quota(total: usize, per_address: usize) -> ConnectionQuota {
    let limits = QuotaLimits {
        total,
        per_address,
        overrides: HashMap::new(),
    };
    let quota = ConnectionQuota::new(limits, ConnectionMetrics::default());
    quota.reserve_for_nodes("INTERNAL");
    quota.for_listener("INTERNAL")
}

async fn connect(quota: &ConnectionQuota, request: &str) -> Fixture {
    quota.room().await;
    let slot = quota.enter(ADDRESS);
    assert!(slot.is_some());
    let mut connection = start_in_slot(scarce(), PIPE_BYTES, slot);
    connection.send(&[request]).await;
    connection
}

#[test]
fn at_the_connection_limit_a_node_enters_and_a_client_waits() {
    run(async {
        let quota = quota(1, 9);
        let first = connect(&quota, "x").await;
        let mut second = connect(&quota, "x").await;
        let node = connect(&quota, "node").await;
        let stranger = connect(&quota, "stranger").await;
        let counts = [&first, &second, &node, &stranger].map(|it| it.begun().len());
        assert_eq!(counts, [1, 0, 1, 0]);
        assert!(stranger.ended().await.contains("max.connections"));
        drop(first.client);
        assert_eq!(second.receive().await, "x");
        assert_eq!(quota.open(), 2);
    });
}

#[test]
fn at_the_limit_of_its_address_a_node_enters_and_a_client_is_closed() {
    run(async {
        let quota = quota(9, 1);
        let _first = connect(&quota, "x").await;
        assert_eq!(connect(&quota, "node").await.begun(), ["node"]);
        let client = connect(&quota, "x").await;
        assert_eq!(client.begun().len(), 0);
        assert!(client.ended().await.contains("max.connections.per.ip"));
        let mut silent = quota.enter(ADDRESS).unwrap();
        silent.dismissal().await;
    });
}

#[test]
fn a_crowd_on_standby_makes_way_for_a_new_connection() {
    run(async {
        let quota = quota(0, 999);
        let mut silent: Vec<_> = (0..STANDBY_CONNECTIONS_MAX)
            .map(|_| quota.enter(ADDRESS).unwrap())
            .collect();
        assert!(quota.enter(ADDRESS).is_none());
        assert_eq!(connect(&quota, "node").await.begun(), ["node"]);
        silent[0].dismissal().await;
        let kept = tokio::time::timeout(Duration::from_secs(9), silent[1].dismissal());
        assert!(kept.await.is_err());
    });
}
