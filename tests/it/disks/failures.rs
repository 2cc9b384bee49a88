//! Tests of log directories that fail, fill up or hang.

use super::*;

/// Returns the error code, leader and number of offline replicas of each partition, from Metadata
/// v5.
async fn partition_states(broker: &BrokerHandle, topic: &str) -> Vec<(i16, i32, usize)> {
    let body = [array(&[text(topic)]), vec![0]].concat();
    let response = call(broker, METADATA, 5, &body).await;
    let mut reader = Reader(&response);
    reader.int();
    for _ in 0..reader.int() {
        reader.int();
        reader.text();
        reader.int();
        assert_eq!(i16::from_be_bytes(reader.take()), -1, "no rack");
    }
    reader.text();
    reader.int();
    assert_eq!(reader.int(), 1);
    let _error = reader.take::<2>();
    let _name = reader.text();
    let _internal = reader.take::<1>();
    let mut partitions: Vec<(i32, (i16, i32, usize))> = Vec::new();
    for _ in 0..reader.int() {
        let error = i16::from_be_bytes(reader.take());
        let index = reader.int();
        let leader = reader.int();
        let mut lengths = [0; 3];
        for length in &mut lengths {
            let count = reader.int();
            for _ in 0..count {
                reader.int();
            }
            *length = usize::try_from(count).expect("not negative");
        }
        partitions.push((index, (error, leader, lengths[2])));
    }
    partitions.sort_unstable();
    partitions
        .into_iter()
        .map(|(_, partition_states)| partition_states)
        .collect()
}

#[tokio::test]
async fn a_failed_directory_takes_only_its_own_partitions_offline() {
    for call in [Call::Write, Call::Sync, Call::Truncate] {
        let machine = Machine::new();
        let broker = machine.start("/a,/b").await;
        let durable = [("flush.messages", "1"), ("segment.bytes", "1048576")];
        broker
            .create_topic("t", 2, &durable)
            .await
            .expect("create the topic");
        for index in 0..2 {
            fill(&broker, "t", index, 0, 10).await;
            wait_for_assignment(&broker, "t", index, 1).await;
        }
        if call == Call::Truncate {
            // Make the move's file creation in `/b` fail.
            machine.b.fail_after(Call::Name, 0);
            assert_eq!(alter(&broker, "t", 0, "/b").await, 0);
        } else {
            machine.b.fail_after(call, 0);
            let refused = write(&broker, "t", 1, "unknown").await;
            assert!(refused.is_err(), "{refused:?}");
        }
        wait_for_assignment(&broker, "t", 1, -1).await;
        assert_eq!(describe(&broker).await, ["/a: t-0=0", "/b: error 56"]);
        assert_eq!(
            partition_states(&broker, "t").await,
            [(0, 1, 0), (5, -1, 1)]
        );
        assert!(write(&broker, "t", 1, "refused").await.is_err());
        assert!(read(&broker, "t", 1).await.is_err());
        assert_eq!(alter(&broker, "t", 0, "/b").await, 56);
        assert_eq!(alter(&broker, "t", 1, "/a").await, 56);
        fill(&broker, "t", 0, 10, 20).await;
        broker
            .create_topic("new", 2, &[])
            .await
            .expect("create the topic");
        fill(&broker, "new", 1, 0, 3).await;
        assert_eq!(read(&broker, "t", 0).await, Ok(values(20)));
        broker.stop().await.expect("stop the broker");
        machine.b.repair();
        let broker = machine.start("/a,/b").await;
        wait_for_assignment(&broker, "t", 1, 1).await;
        let found = read(&broker, "t", 1)
            .await
            .expect("the partition is online again");
        assert_eq!(found[..10], values(10), "{call:?}");
        fill(&broker, "t", 0, 20, 21).await;
        broker.stop().await.expect("stop the broker");
    }
}

#[tokio::test]
async fn a_topic_recreated_after_a_directory_failure_uses_the_healthy_directory() {
    let machine = Machine::new();
    let broker = machine.start("/a,/b").await;
    let durable = [("flush.messages", "1")];
    broker
        .create_topic("t", 2, &durable)
        .await
        .expect("create the topic");
    fill(&broker, "t", 1, 0, 1).await;
    machine.b.fail_after(Call::Sync, 0);
    assert!(write(&broker, "t", 1, "unknown").await.is_err());
    wait_for_assignment(&broker, "t", 1, -1).await;
    broker.delete_topic("t").await.expect("delete the topic");
    broker
        .create_topic("t", 2, &durable)
        .await
        .expect("recreate the topic");
    for index in 0..2 {
        fill(&broker, "t", index, 0, 3).await;
    }
    assert_eq!(describe(&broker).await[1], "/b: error 56");
    broker.stop().await.expect("stop the broker");
    let broker = machine.start("/a").await;
    assert_eq!(read(&broker, "t", 1).await, Ok(values(3)));
    broker.stop().await.expect("stop the broker");
}

#[tokio::test]
async fn a_broker_exits_when_its_last_log_directory_or_its_metadata_directory_fails() {
    let machine = Machine::new();
    let broker = machine.start("/a,/b").await;
    let durable = [("flush.messages", "1")];
    broker
        .create_topic("t", 2, &durable)
        .await
        .expect("create the topic");
    for index in 0..2 {
        fill(&broker, "t", index, 0, 1).await;
        wait_for_assignment(&broker, "t", index, 1).await;
    }
    machine.b.fail_after(Call::Sync, 0);
    assert!(write(&broker, "t", 1, "unknown").await.is_err());
    wait_for_assignment(&broker, "t", 1, -1).await;
    machine.a.fail_after(Call::Sync, 0);
    assert!(write(&broker, "t", 0, "unknown").await.is_err());
    let fatal = broker.failed().await.to_string();
    assert!(
        fatal.contains("all its log directories have failed"),
        "{fatal}"
    );
    drop(broker);
    let machine = Machine::new();
    let broker = machine
        .start_with(&[("log.dirs", "/a,/b"), ("metadata.log.dir", "/a")])
        .await
        .expect("start the broker");
    broker
        .create_topic("t", 1, &durable)
        .await
        .expect("create the topic");
    fill(&broker, "t", 0, 0, 1).await;
    machine.a.fail_after(Call::Sync, 0);
    assert!(write(&broker, "t", 0, "unknown").await.is_err());
    let fatal = broker.failed().await.to_string();
    assert!(fatal.contains("/a"), "{fatal}");
}

#[tokio::test]
async fn startup_skips_unusable_directories_but_rejects_one_of_another_cluster() {
    let machine = Machine::new();
    let broker = machine.start("/a,/b").await;
    broker
        .create_topic("t", 2, &[])
        .await
        .expect("create the topic");
    for index in 0..2 {
        fill(&broker, "t", index, 0, 3).await;
        wait_for_assignment(&broker, "t", index, 1).await;
    }
    broker.stop().await.expect("stop the broker");
    machine.b.fail_after(Call::Name, 0);
    let broker = machine.start("/a,/b").await;
    assert_eq!(describe(&broker).await, ["/a: t-0=0", "/b: error 56"]);
    wait_for_assignment(&broker, "t", 1, -1).await;
    assert_eq!(alter(&broker, "t", 0, "/b").await, 56);
    assert_eq!(read(&broker, "t", 0).await, Ok(values(3)));
    broker
        .create_topic("u", 2, &[])
        .await
        .expect("create the topic");
    fill(&broker, "u", 1, 0, 1).await;
    broker.stop().await.expect("stop the broker");
    machine.a.fail_after(Call::Name, 0);
    let refused = machine
        .try_start("/a,/b")
        .await
        .expect_err("no directory is left");
    assert!(refused.contains("log.dirs"), "{refused}");
    machine.a.repair();
    machine.b.repair();
    let broker = machine.start("/a,/b").await;
    assert_eq!(read(&broker, "t", 1).await, Ok(values(3)));
    broker.stop().await.expect("stop the broker");
    // Mount a directory of another cluster.
    let other = Machine::new();
    other
        .start("/a,/b")
        .await
        .stop()
        .await
        .expect("stop the broker");
    let foreign = MountedDisk::new(vec![
        ("/m", Arc::new(machine.metadata.clone()) as Arc<dyn Disk>),
        ("/a", Arc::new(machine.a.clone())),
        ("/b", Arc::new(other.b.clone())),
    ]);
    let foreign = Machine {
        disk: foreign,
        ..machine
    };
    let refused = foreign
        .try_start("/a,/b")
        .await
        .expect_err("the directory belongs to another cluster");
    assert!(refused.contains("cluster"), "{refused}");
}

#[tokio::test]
async fn a_full_disk_refuses_writes_and_takes_them_again_when_there_is_space() {
    let machine = Machine::new();
    let broker = machine.start("/a,/b").await;
    let small = [("segment.bytes", "1048576"), ("flush.messages", "1")];
    broker
        .create_topic("t", 2, &small)
        .await
        .expect("create the topic");
    for index in 0..2 {
        fill(&broker, "t", index, 0, 5).await;
    }
    for space in [0, 1, 40, 100, 1000] {
        let before = read(&broker, "t", 0)
            .await
            .expect("read the partition")
            .len();
        machine.a.limit_space(Some(space));
        let mut refused = None;
        let mut at = before;
        while refused.is_none() && at < before + 100 {
            match write(&broker, "t", 0, &format!("value {at}")).await {
                Ok(_) => at += 1,
                Err(error) => refused = Some(error),
            }
        }
        let refused = refused.expect("the disk is full");
        assert!(refused.contains("no space"), "{refused}");
        let beside = read(&broker, "t", 1)
            .await
            .expect("read the partition")
            .len();
        fill(&broker, "t", 1, beside, beside + 3).await;
        assert_eq!(read(&broker, "t", 0).await, Ok(values(at)), "{space}");
        // Creation succeeds, because a partition's files are created with its first record.
        let name = format!("full-{space}");
        broker
            .create_topic(&name, 2, &[])
            .await
            .expect("create the topic");
        assert_eq!(describe(&broker).await.len(), 2);
        machine.a.limit_space(None);
        fill(&broker, "t", 0, at, at + 3).await;
        for index in 0..2 {
            fill(&broker, &name, index, 0, 1).await;
        }
    }
    // A move waits for space.
    machine.b.limit_space(Some(10));
    assert_eq!(alter(&broker, "t", 0, "/b").await, 0);
    let count = read(&broker, "t", 0)
        .await
        .expect("read the partition")
        .len();
    fill(&broker, "t", 0, count, count + 5).await;
    machine.b.limit_space(None);
    broker.stop().await.expect("stop the broker");
    let broker = machine.start("/a,/b").await;
    assert_eq!(read(&broker, "t", 0).await, Ok(values(count + 5)));
    broker.stop().await.expect("stop the broker");
}

#[tokio::test]
async fn a_full_metadata_disk_rejects_changes_without_stopping_the_broker() {
    let machine = Machine::new();
    let broker = machine.start("/a,/b").await;
    broker
        .create_topic("t", 1, &[])
        .await
        .expect("create the topic");
    fill(&broker, "t", 0, 0, 5).await;
    machine.metadata.limit_space(Some(0));
    let mut refused = Ok(Default::default());
    for at in 0..2_000 {
        if refused.is_ok() {
            refused = broker.create_topic(&format!("u{at}"), 1, &[]).await;
        }
    }
    fill(&broker, "t", 0, 5, 10).await;
    assert_eq!(read(&broker, "t", 0).await, Ok(values(10)));
    machine.metadata.limit_space(None);
    let refused = refused.expect_err("the disk is full").to_string();
    assert!(refused.contains("full"), "{refused}");
    broker
        .create_topic("v", 1, &[])
        .await
        .expect("there is space");
    fill(&broker, "v", 0, 0, 5).await;
    broker.stop().await.expect("stop the broker");
    let broker = machine.start("/a,/b").await;
    assert_eq!(read(&broker, "v", 0).await, Ok(values(5)));
    broker.stop().await.expect("stop the broker");
}

#[tokio::test]
async fn a_directory_that_hangs_does_not_hold_up_the_others() {
    let machine = Machine::new();
    let broker = machine.start("/a,/b").await;
    let rate = "replica.alter.log.dirs.io.max.bytes.per.second";
    broker
        .create_topic("t", 2, &[("segment.bytes", "1048576")])
        .await
        .expect("create the topic");
    for index in 0..2 {
        fill(&broker, "t", index, 0, 5).await;
        wait_for_assignment(&broker, "t", index, 1).await;
    }
    machine.disk.hang("/b");
    // The move blocks on the hanging disk, while `/a` keeps serving.
    assert_eq!(alter(&broker, "t", 0, "/b").await, 0);
    fill(&broker, "t", 0, 5, 50).await;
    assert_eq!(read(&broker, "t", 0).await, Ok(values(50)));
    assert_eq!(set(&broker, rate, "1000000000").await, 0);
    machine.disk.go_on("/b");
    wait_for_description(&broker, &["/a:", "/b: t-0=0 t-1=0"]).await;
    assert_eq!(read(&broker, "t", 0).await, Ok(values(50)));
    fill(&broker, "t", 1, 5, 10).await;
    broker.stop().await.expect("stop the broker");
}
