//! Tests of replica moves between log directories, also across crashes.

use super::*;

#[tokio::test]
async fn a_partition_moves_while_it_is_written_to_and_read() {
    let machine = Machine::new();
    let broker = machine.start("/a,/b").await;
    let small = [("segment.bytes", "1048576")];
    broker
        .create_topic("t", 1, &small)
        .await
        .expect("create the topic");
    fill(&broker, "t", 0, 0, 200).await;
    let before = wait_for_assignment(&broker, "t", 0, 1).await;
    let mut written = 200;
    for (to, described) in [
        ("/b", ["/a:", "/b: t-0=0"]),
        ("/a", ["/a: t-0=0", "/b:"]),
        ("/b", ["/a:", "/b: t-0=0"]),
    ] {
        assert_eq!(alter(&broker, "t", 0, to).await, 0);
        fill(&broker, "t", 0, written, written + 100).await;
        written += 100;
        assert_eq!(read(&broker, "t", 0).await, Ok(values(written)));
        wait_for_description(&broker, &described).await;
    }
    fill(&broker, "t", 0, written, written + 10).await;
    assert_eq!(read(&broker, "t", 0).await, Ok(values(written + 10)));
    assert_ne!(wait_for_assignment(&broker, "t", 0, 1).await, before);
    broker.stop().await.expect("stop the broker");
    assert_eq!(partitions(&machine, "/b"), ["t-0"]);
    let broker = machine.start("/a,/b").await;
    assert_eq!(read(&broker, "t", 0).await, Ok(values(written + 10)));
    broker.stop().await.expect("stop the broker");
}

#[tokio::test]
async fn invalid_moves_return_kafkas_error_codes_and_a_requested_directory_is_remembered() {
    let machine = Machine::new();
    let broker = machine.start("/a,/b").await;
    broker
        .create_topic("t", 1, &[])
        .await
        .expect("create the topic");
    let long = "l".repeat(220);
    assert_eq!(alter(&broker, "t", 0, "/nowhere").await, 57);
    assert_eq!(alter(&broker, "t", 7, "/b").await, 3);
    assert_eq!(alter(&broker, &long, 0, "/b").await, 17);
    assert_eq!(alter(&broker, "to come", 0, "/b").await, 17);
    assert_eq!(alter(&broker, "coming", 0, "/a").await, 3);
    assert_eq!(alter(&broker, "t", 0, "/a").await, 0, "it is there already");
    broker
        .create_topic("coming", 1, &[])
        .await
        .expect("create the topic");
    assert_eq!(describe(&broker).await, ["/a: coming-0=0 t-0=0", "/b:"]);
    broker.stop().await.expect("stop the broker");
}

#[tokio::test]
async fn a_throttled_move_reports_its_lag_and_can_be_cancelled() {
    let machine = Machine::new();
    let broker = machine.start("/a,/b").await;
    broker
        .create_topic("t", 1, &[])
        .await
        .expect("create the topic");
    fill(&broker, "t", 0, 0, 50).await;
    let rate = "replica.alter.log.dirs.io.max.bytes.per.second";
    assert_eq!(set(&broker, rate, "0").await, 0);
    assert_eq!(alter(&broker, "t", 0, "/b").await, 0);
    wait_for_description(&broker, &["/a: t-0=0", "/b: +t-0=50"]).await;
    let copy = partitions(&machine, "/b").pop().expect("a copy");
    assert!(
        copy.starts_with("t-0.") && copy.ends_with("-future"),
        "{copy}"
    );
    assert_eq!(alter(&broker, "t", 0, "/a").await, 0);
    wait_for_description(&broker, &["/a: t-0=0", "/b:"]).await;
    assert_eq!(alter(&broker, "t", 0, "/b").await, 0);
    assert_eq!(set(&broker, rate, "1000000000").await, 0);
    wait_for_description(&broker, &["/a:", "/b: t-0=0"]).await;
    assert_eq!(read(&broker, "t", 0).await, Ok(values(50)));
    broker.stop().await.expect("stop the broker");
    assert_eq!(partitions(&machine, "/b"), ["t-0"]);
}

#[tokio::test]
async fn a_move_resumes_after_a_restart_and_deleting_the_topic_deletes_the_future_replica() {
    let machine = Machine::new();
    let broker = machine.start("/a,/b").await;
    for topic in ["kept", "gone"] {
        broker
            .create_topic(topic, 1, &[("file.delete.delay.ms", "0")])
            .await
            .expect("create the topic");
        fill(&broker, topic, 0, 0, 20).await;
        wait_for_assignment(&broker, topic, 0, 1).await;
    }
    let rate = "replica.alter.log.dirs.io.max.bytes.per.second";
    assert_eq!(set(&broker, rate, "0").await, 0);
    assert_eq!(alter(&broker, "kept", 0, "/b").await, 0);
    assert_eq!(alter(&broker, "gone", 0, "/a").await, 0);
    wait_for_description(
        &broker,
        &["/a: +gone-0=20 kept-0=0", "/b: gone-0=0 +kept-0=20"],
    )
    .await;
    delete(&broker, "gone").await;
    wait_for_description(&broker, &["/a: kept-0=0", "/b: +kept-0=20"]).await;
    broker.stop().await.expect("stop the broker");
    let broker = machine.start("/a,/b").await;
    wait_for_description(&broker, &["/a: kept-0=0", "/b: +kept-0=20"]).await;
    assert_eq!(set(&broker, rate, "1000000000").await, 0);
    wait_for_description(&broker, &["/a:", "/b: kept-0=0"]).await;
    assert_eq!(read(&broker, "kept", 0).await, Ok(values(20)));
    broker.stop().await.expect("stop the broker");
    // The current replica of the deleted topic is retained, and its future replica is not.
    let (retained, live): (Vec<_>, Vec<_>) = partitions(&machine, "/b")
        .into_iter()
        .partition(|name| name.ends_with("-retained"));
    assert_eq!((retained.len(), live), (1, vec!["kept-0".to_owned()]));
    assert_eq!(
        partitions(&machine, "/a")
            .iter()
            .find(|name| name.contains('-') && !name.starts_with("__")),
        None
    );
}

/// Stops all disk access after `calls` operations during a move, restarts the broker and checks
/// that the acknowledged records are there.
async fn crash_during_move(calls: u64, with_power: bool) {
    let machine = Machine::new();
    let broker = machine.start("/a,/b").await;
    let durable = [("flush.messages", "1"), ("segment.bytes", "1048576")];
    broker
        .create_topic("t", 1, &durable)
        .await
        .expect("create the topic");
    fill(&broker, "t", 0, 0, 20).await;
    wait_for_assignment(&broker, "t", 0, 1).await;
    machine.disk.stop_after(Some(calls));
    let begun = alter(&broker, "t", 0, "/b").await;
    let mut acknowledged = 20;
    for at in 20..40 {
        if write(&broker, "t", 0, &format!("value {at}"))
            .await
            .is_err()
        {
            break;
        }
        acknowledged = at + 1;
    }
    for _ in 0..50 {
        if machine.disk.is_off() || begun == 0 && describe(&broker).await == ["/a:", "/b: t-0=0"] {
            break;
        }
        tokio::time::sleep(std::time::Duration::from_millis(2)).await;
    }
    machine.disk.stop_after(Some(0));
    // From here on nothing that the broker does reaches the disk.
    drop(broker.stop().await);
    if !with_power {
        for memory in &machine.memories {
            memory.lose_power(&mut |_, _| 0);
        }
    }
    machine.disk.stop_after(None);
    let broker = machine.start("/a,/b").await;
    wait_for_assignment(&broker, "t", 0, 1).await;
    let found = read(&broker, "t", 0).await.expect("read the partition");
    let place = format!("after {calls} calls");
    assert!(
        found.len() >= acknowledged,
        "{place}: {} of {acknowledged}",
        found.len()
    );
    assert_eq!(found, values(found.len()), "{place}");
    fill(&broker, "t", 0, found.len(), found.len() + 5).await;
    // The move either resumes or starts now.
    assert_eq!(alter(&broker, "t", 0, "/b").await, 0);
    wait_for_description(&broker, &["/a:", "/b: t-0=0"]).await;
    assert_eq!(
        read(&broker, "t", 0).await,
        Ok(values(found.len() + 5)),
        "{place}"
    );
    broker.stop().await.expect("stop the broker");
    let live = |at| {
        partitions(&machine, at)
            .into_iter()
            .filter(|name| !name.ends_with("-stray"))
    };
    assert_eq!(live("/a").count(), 0, "{place}");
    assert_eq!(live("/b").collect::<Vec<_>>(), ["t-0"], "{place}");
}

/// Longer than any of these runs takes, even on a busy machine.
const LONG: std::time::Duration = std::time::Duration::from_secs(60);

/// Returns the distance between the tested crash points. `MILENA_CALLS=1` tests every one.
fn steps() -> usize {
    std::env::var("MILENA_CALLS")
        .ok()
        .and_then(|text| text.parse().ok())
        .unwrap_or(17)
}

#[tokio::test]
async fn a_broker_that_is_killed_in_the_middle_of_a_move_finds_the_right_log() {
    for calls in (0..240).step_by(steps()) {
        let run = crash_during_move(calls, true);
        tokio::time::timeout(LONG, run)
            .await
            .expect("the run does not hang");
    }
}

#[tokio::test]
async fn a_power_loss_during_a_move_loses_no_acknowledged_record() {
    for calls in (4..240).step_by(steps()) {
        let run = crash_during_move(calls, false);
        tokio::time::timeout(LONG, run)
            .await
            .expect("the run does not hang");
    }
}
