//! Runs `milena why` against a broker and compares its output as text, with timestamps and random
//! id suffixes masked.

use expect_test::{Expect, expect};

use crate::binary::wait_until;
use crate::commands::Cluster;

/// Compares the output of `milena why`, or its error, with `expected`.
fn check(cluster: &Cluster, subject: &str, expected: &Expect) {
    let (status, output, errors) = cluster.run(&format!("why {subject}"));
    let lines = output.lines().map(|line| {
        let words = line.split(' ').map(|word| {
            let (word, comma) = word
                .strip_suffix(',')
                .map_or((word, ""), |word| (word, ","));
            let is_time = word.starts_with("20") && word.ends_with('Z');
            let (name, random) = word.rsplit_once('-').unwrap_or((word, ""));
            match random.len() {
                _ if is_time => format!("TIME{comma}"),
                8 => format!("{name}-ID{comma}"),
                _ => format!("{word}{comma}"),
            }
        });
        words.collect::<Vec<_>>().join(" ") + "\n"
    });
    let status = status.filter(|status| *status != 0);
    let status = status.map(|status| format!("{errors}[status {status}]\n"));
    let transcript: String = lines.chain(status).collect();
    expected.assert_eq(&transcript);
}

#[test]
fn why_group_lists_joins_and_leaves() {
    let cluster = Cluster::start_with("group.initial.rebalance.delay.ms=0");
    cluster.feed("produce --topic letters", "dear Milena\n");
    cluster.output("consume --topic letters --group readers --from-beginning --max-messages 1");
    check(
        &cluster,
        "group readers",
        &expect![[r#"
        TIME  milena-ID joined from 127.0.0.1
        TIME  generation 1 began with 1 member: milena-ID
        TIME  milena-ID left
        TIME  generation 2 has no members
        now: no members
        lag: 0 records
    "#]],
    );
    check(
        &cluster,
        "group nobody",
        &expect![[r#"
        milena: Group nobody not found. (GroupIdNotFound)
        [status 1]
    "#]],
    );
}

#[test]
fn why_partition_names_the_leader() {
    let cluster = Cluster::start();
    cluster.output("topics --create --topic letters --partitions 1");
    check(
        &cluster,
        "partition letters-0",
        &expect![[r#"
            known since TIME, when broker 1 started
            now: leader 1, ISR [1]; all replicas are in sync
        "#]],
    );
    check(
        &cluster,
        "partition letters-1",
        &expect![[r#"
            milena: the topic letters has 1 partitions, numbered from 0 (UnknownTopicOrPartition)
            [status 1]
        "#]],
    );
}

#[tokio::test]
async fn why_transaction_shows_the_open_and_the_completed_transactions() {
    let cluster = Cluster::start();
    cluster.output("topics --create --topic letters --partitions 1");
    let client = milena::client::Client::new(&cluster.address()).expect("an address");
    let producer = client
        .producer(&[("transactional.id", "writer")])
        .expect("valid settings");
    producer
        .init_transactions()
        .await
        .expect("init_transactions");
    producer.begin_transaction().expect("begin_transaction");
    producer
        .send("letters", "dear Milena")
        .await
        .expect("stored");
    let (_, open, _) = cluster.run("why transaction writer");
    assert!(
        open.contains("now: a transaction has been open for"),
        "{open}"
    );
    assert!(open.contains("1 partition: letters-0"), "{open}");
    producer.commit_transaction().await.expect("committed");
    // The markers are written after the producer has received its response.
    wait_until("the end of the transaction", || {
        let (_, transcript, _) = cluster.run("why transaction writer");
        transcript
            .contains("now: no transaction is open")
            .then_some(())
    });
    check(
        &cluster,
        "transaction writer",
        &expect![[r#"
        TIME  a producer initialized with producer id 0, epoch 0
        TIME  a transaction was committed
        now: no transaction is open; the last one was committed
    "#]],
    );
    check(
        &cluster,
        "transaction reader",
        &expect![[r#"
        milena: the transactional id is not known (TransactionalIdNotFound)
        [status 1]
    "#]],
    );
}
