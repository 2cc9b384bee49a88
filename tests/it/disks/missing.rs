//! Tests of disks that are unmounted, and directories that are deleted, while the broker runs.

use super::*;

/// Unmounts a disk under a broker that checks it every `interval_ms`, and remounts it later.
async fn unmounted(interval_ms: &str, notice: impl AsyncFn(&BrokerHandle)) {
    let machine = Machine::new();
    let b = Path::new("/b/data");
    let elsewhere = Path::new("/b/unmounted");
    let interval = ("replica.high.watermark.checkpoint.interval.ms", interval_ms);
    let config = [("log.dirs", "/a,/b/data"), interval];
    let start = || machine.start_with(&config);
    let broker = start().await.expect("start the broker");
    for topic in ["new", "t"] {
        broker
            .create_topic(topic, 2, &[])
            .await
            .expect("create the topic");
        wait_for_assignment(&broker, topic, 1, 1).await;
    }
    for index in 0..2 {
        fill(&broker, "t", index, 0, 3).await;
    }
    machine
        .disk
        .rename(b, elsewhere)
        .expect("rename the directory");
    notice(&broker).await;
    let offline = ["/a: new-0=0 t-0=0", "/b/data: error 56"];
    wait_for_description(&broker, &offline).await;
    assert!(write(&broker, "t", 1, "refused").await.is_err());
    fill(&broker, "t", 0, 3, 5).await;
    broker.stop().await.expect("stop the broker");
    let broker = start().await.expect("start without the disk");
    wait_for_description(&broker, &offline).await;
    assert!(write(&broker, "t", 1, "refused").await.is_err());
    broker.stop().await.expect("stop the broker");
    let created = machine.disk.exists(b).expect("a disk");
    assert!(!created, "nothing is created under the empty mount point");
    machine
        .disk
        .rename(elsewhere, b)
        .expect("rename the directory");
    let broker = start().await.expect("start the broker");
    assert_eq!(read(&broker, "t", 1).await, Ok(values(3)));
    fill(&broker, "t", 1, 3, 5).await;
    broker.stop().await.expect("stop the broker");
}

#[tokio::test]
async fn a_disk_that_is_unmounted_under_the_broker_is_offline_until_it_is_back() {
    unmounted("5", async |_| {}).await;
}

#[tokio::test]
async fn the_first_record_of_a_partition_is_not_written_where_a_disk_is_missing() {
    unmounted("1000000", async |broker| {
        let refused = write(broker, "new", 1, "refused").await;
        assert!(refused.is_err(), "{refused:?}");
    })
    .await;
}

#[tokio::test]
async fn a_broker_exits_when_its_metadata_log_is_deleted() {
    let machine = Machine::new();
    let broker = machine.start("/a,/b").await;
    broker
        .create_topic("t", 1, &[])
        .await
        .expect("create the topic");
    let quorum = Path::new("/m/quorum");
    machine
        .disk
        .remove_dir_all(quorum)
        .expect("remove the directory");
    let unknown = broker.create_topic("u", 1, &[]).await;
    assert!(unknown.is_err(), "the topic would be lost in a restart");
    let fatal = broker.failed().await.to_string();
    assert!(fatal.contains("/m/quorum"), "{fatal}");
}
