//! The text of `milena why transaction`. Times are in seconds.

use expect_test::{Expect, expect};

use super::*;
use milena_wire::model::BrokerId;

fn check(harness: &Harness, missing: &[MissingMarker], expected: &Expect) {
    let explanation = harness
        .transaction
        .explain("id", harness.now, missing, true)
        .expect("the transactional id exists");
    let since = explanation
        .known_since
        .iter()
        .map(|(at, why)| format!("known since {}, {why}\n", at.0 / 1_000));
    let decisions = explanation
        .decisions
        .iter()
        .map(|(at, text)| format!("{} {text}\n", at.0 / 1_000));
    let advice = explanation
        .advice
        .iter()
        .map(|advice| format!("helps: {advice}\n"));
    let now = [format!("now: {}\n", explanation.present)];
    let lines: String = since.chain(decisions).chain(now).chain(advice).collect();
    expected.assert_eq(&lines);
}

#[test]
fn consecutive_commits_share_one_line_and_an_open_transaction_shows_its_age() {
    let mut harness = Harness::default();
    let mut producer = harness.begin();
    for _ in 0..100 {
        harness.add(producer, ClientVersion::V2).unwrap();
        harness.now.0 += 100;
        producer = harness.end(producer, true, ClientVersion::V2).unwrap();
        harness.complete();
    }
    check(
        &harness,
        &[],
        &expect![[r#"
        0 a producer initialized with producer id 1, epoch 0
        0 100 transactions were committed within 9 s
        now: no transaction is open; the last one was committed
    "#]],
    );
    harness.now.0 += 1_000;
    harness.add(producer, ClientVersion::V2).unwrap();
    harness.now.0 += 12_000;
    check(
        &harness,
        &[],
        &expect![[r#"
        0 a producer initialized with producer id 1, epoch 0
        0 100 transactions were committed within 9 s
        11 the current transaction began
        now: a transaction has been open for 12 s (timeout 1 min); it includes 2 partitions: t-0, t-1
        helps: consumers with isolation.level=read_committed are blocked until it ends; if its producer is gone, abort it with milena transactions force-terminate --transactional-id id
    "#]],
    );
}

#[test]
fn timeout_and_takeover_are_recorded() {
    let mut harness = Harness::default();
    let producer = harness.begin();
    harness.add(producer, ClientVersion::V1).unwrap();
    harness.now.0 += i64::from(TIMEOUT) + 1;
    let aborted = harness.time_out();
    harness.transaction.record_timeout(TIMEOUT, harness.now);
    harness.append(aborted);
    harness.complete();
    for _ in 0..2 {
        harness.now.0 += 1_000;
        harness.end(producer, true, ClientVersion::V1).unwrap_err();
    }
    let next = harness.begin();
    harness.add(next, ClientVersion::V1).unwrap();
    harness.now.0 += 1_000;
    harness.begin();
    check(
        &harness,
        &[],
        &expect![[r#"
        0 a producer initialized with producer id 1, epoch 0
        60 the open transaction exceeded transaction.timeout.ms (1 min); it was aborted and its producer fenced
        61 2 producer requests were rejected: the producer was fenced by a newer one with the same transactional.id
        62 a producer initialized with producer id 1, epoch 2
        63 a new producer or an admin client took over the transactional.id; the previous producer was fenced and its open transaction aborted
        63 a producer initialized with producer id 1, epoch 4
        now: no transaction is open
    "#]],
    );
}

#[test]
fn missing_markers_are_listed_with_their_cause() {
    let mut harness = Harness::default();
    let producer = harness.begin();
    harness.add(producer, ClientVersion::V1).unwrap();
    harness.transaction.handle_loaded(Timestamp(0));
    harness.end(producer, false, ClientVersion::V1).unwrap();
    harness.now.0 += 3_000;
    let explanation = harness.transaction.explain("id", harness.now, &[], true);
    assert_eq!(
        explanation.unwrap().present,
        "aborted 3 s ago; some transaction markers are not written yet; it includes 2 partitions: t-0, t-1"
    );
    let missing = |partition, leader| MissingMarker {
        topic: Arc::from("letters"),
        partition,
        leader: BrokerId(leader),
    };
    check(
        &harness,
        &[missing(0, -1), missing(1, 2)],
        &expect![[r#"
        known since 0, when this broker became the coordinator
        0 a producer initialized with producer id 1, epoch 0
        0 a transaction was aborted by its producer
        now: aborted 3 s ago; some transaction markers are not written yet: waiting for letters-0 (no leader), letters-1 (no response from its leader, broker 2)
        helps: milena why partition letters-0
    "#]],
    );
}
