//! What is remembered of a transactional id, as people read it. Times are seconds.

use expect_test::{Expect, expect};

use super::*;
use milena_wire::model::BrokerId;

fn check(driven: &Driven, missing: &[MissingMarker], expected: &Expect) {
    let told = driven.transaction.explain("id", driven.now, missing, true);
    let told = told.expect("it is known");
    let since = told.known_since.iter();
    let since = since.map(|(at, why)| format!("known since {}, {why}\n", at.0 / 1_000));
    let decisions = told.decisions.iter();
    let decisions = decisions.map(|(at, text)| format!("{} {text}\n", at.0 / 1_000));
    let advice = told
        .advice
        .iter()
        .map(|advice| format!("helps: {advice}\n"));
    let now = [format!("now: {}\n", told.present)];
    let lines: String = since.chain(decisions).chain(now).chain(advice).collect();
    expected.assert_eq(&lines);
}

#[test]
fn a_busy_producer_is_told_in_a_line_and_an_open_transaction_with_its_time() {
    let mut driven = Driven::default();
    let mut producer = driven.begin();
    for _ in 0..100 {
        driven.add(producer, ClientVersion::V2).unwrap();
        driven.now.0 += 100;
        producer = driven.end(producer, true, ClientVersion::V2).unwrap();
        driven.complete();
    }
    check(
        &driven,
        &[],
        &expect![[r#"
        0 a producer began: producer id 1, epoch 0
        0 100 transactions were committed within 9 s
        now: no transaction is open; the last one was committed
    "#]],
    );
    driven.now.0 += 1_000;
    driven.add(producer, ClientVersion::V2).unwrap();
    driven.now.0 += 12_000;
    check(
        &driven,
        &[],
        &expect![[r#"
        0 a producer began: producer id 1, epoch 0
        0 100 transactions were committed within 9 s
        11 the transaction that is open began
        now: a transaction is open for 12 s and may be for 1 min; it has 2 partitions: t-0, t-1
        helps: consumers with isolation.level=read_committed wait until it ends; if its producer is gone, milena transactions force-terminate --transactional-id id aborts it
    "#]],
    );
}

#[test]
fn a_transaction_that_times_out_and_one_that_is_taken_over_are_told() {
    let mut driven = Driven::default();
    let producer = driven.begin();
    driven.add(producer, ClientVersion::V1).unwrap();
    driven.now.0 += i64::from(TIMEOUT) + 1;
    let aborted = driven.transaction.time_out(driven.now);
    driven.transaction.remember_time_out(TIMEOUT, driven.now);
    driven.append(aborted);
    driven.complete();
    for _ in 0..2 {
        driven.now.0 += 1_000;
        driven.end(producer, true, ClientVersion::V1).unwrap_err();
    }
    let next = driven.begin();
    driven.add(next, ClientVersion::V1).unwrap();
    driven.now.0 += 1_000;
    driven.begin();
    check(
        &driven,
        &[],
        &expect![[r#"
        0 a producer began: producer id 1, epoch 0
        60 the open transaction was aborted and its producer fenced: it took longer than transaction.timeout.ms, 1 min
        61 2 requests of a producer were refused: a newer producer has its transactional.id, and it is fenced
        62 a producer began: producer id 1, epoch 2
        63 another producer, or an admin, took the transactional.id over: the one before is fenced, and its open transaction aborted
        63 a producer began: producer id 1, epoch 4
        now: no transaction is open
    "#]],
    );
}

#[test]
fn an_end_that_partitions_have_not_heard_of_names_them_and_why() {
    let mut driven = Driven::default();
    let producer = driven.begin();
    driven.add(producer, ClientVersion::V1).unwrap();
    driven.transaction.handle_loaded(Timestamp(0));
    driven.end(producer, false, ClientVersion::V1).unwrap();
    driven.now.0 += 3_000;
    let told = driven.transaction.explain("id", driven.now, &[], true);
    assert_eq!(
        told.unwrap().present,
        "aborted 3 s ago; not all of its partitions know it yet; it has 2 partitions: t-0, t-1"
    );
    let missing = |partition, leader| MissingMarker {
        topic: Arc::from("letters"),
        partition,
        leader: BrokerId(leader),
    };
    check(
        &driven,
        &[missing(0, -1), missing(1, 2)],
        &expect![[r#"
        known since 0, when this broker became the coordinator
        0 a producer began: producer id 1, epoch 0
        0 a transaction was aborted by its producer
        now: aborted 3 s ago; not all of its partitions know it yet: waits for letters-0, which nobody leads; letters-1, whose leader, broker 2, has not answered
        helps: milena why partition letters-0
    "#]],
    );
}
