use super::*;
use crate::disk::SystemDisk;
use crate::disk::seeded::SeededDisk;
use milena_wire::model::BrokerId;

#[test]
fn clean_shutdown_marker_that_a_killed_startup_removed_stays_removed() {
    let directory = Path::new("/data");
    for seed in 0..20 {
        let disk = SeededDisk::new(seed);
        disk.create_dir_all(directory).unwrap();
        disk.sync_dir(Path::new("/")).unwrap();
        write_clean_shutdown(&disk, directory, 14, None).unwrap();
        disk.remove_file(&directory.join(CLEAN_SHUTDOWN_FILE))
            .unwrap();
        disk.end_process();
        assert_eq!(take_clean_shutdown(&disk, directory).unwrap(), None);
        disk.lose_power();
        assert_eq!(
            take_clean_shutdown(&disk, directory).unwrap(),
            None,
            "seed {seed}"
        );
    }
}

#[test]
fn clean_shutdown_marker_is_consumed_when_read() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    assert_eq!(take_clean_shutdown(&SystemDisk, directory).unwrap(), None);
    write_clean_shutdown(&SystemDisk, directory, 14, Some(7)).unwrap();
    let text = std::fs::read_to_string(directory.join(CLEAN_SHUTDOWN_FILE)).unwrap();
    assert_eq!(text, r#"{"version":0,"brokerEpoch":14,"closedLogs":7}"#);
    let clean = CleanShutdown {
        broker_epoch: Some(14),
        closed_logs: Some(7),
    };
    let taken = take_clean_shutdown(&SystemDisk, directory).unwrap();
    assert_eq!(taken, Some(clean));
    assert_eq!(take_clean_shutdown(&SystemDisk, directory).unwrap(), None);
}

#[test]
fn broker_epoch_is_recorded_for_the_current_boot() {
    let directory = tempfile::tempdir().unwrap();
    let known = || epoch_of_this_boot(&SystemDisk, directory.path());
    assert_eq!(known(), None);
    note_boot(&SystemDisk, directory.path(), 46).unwrap();
    // Only Linux has a boot id.
    assert_eq!(known(), milena_platform::is_linux().then_some(46));
    forget_boot(&SystemDisk, directory.path());
    assert_eq!(known(), None);
}

#[test]
fn empty_marker_is_a_clean_shutdown_without_an_epoch() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join(CLEAN_SHUTDOWN_FILE), "").unwrap();
    let clean = CleanShutdown {
        broker_epoch: None,
        closed_logs: None,
    };
    let taken = take_clean_shutdown(&SystemDisk, directory.path()).unwrap();
    assert_eq!(taken, Some(clean));
}

#[test]
fn meta_properties_round_trip_and_corruption_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    assert_eq!(read_meta_properties(&SystemDisk, directory).unwrap(), None);
    let properties = MetaProperties {
        cluster_id: "cluster".to_owned(),
        node_id: BrokerId(4),
        directory_id: Some(Uuid::from_random([5; 16])),
    };
    write_meta_properties(&SystemDisk, directory, &properties).unwrap();
    let read = read_meta_properties(&SystemDisk, directory).unwrap();
    assert_eq!(read, Some(properties));
    std::fs::write(directory.join(META_PROPERTIES), "version=1\n").unwrap();
    let error = read_meta_properties(&SystemDisk, directory).unwrap_err();
    assert!(
        error
            .to_string()
            .contains("is damaged: `node.id` is missing; restore it")
    );
}

#[test]
fn stray_partition_is_renamed_and_kept() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    for name in [
        "orders-0",
        "orders-1",
        "quorum",
        "__cluster_metadata-0",
        "lost+found",
    ] {
        std::fs::create_dir(directory.join(name)).unwrap();
    }
    std::fs::write(directory.join("orders-1").join("x.log"), "data").unwrap();
    std::fs::write(directory.join("payments-0"), "a file").unwrap();
    let partition = TopicPartition::new("orders", 1);
    let stray = rename_partition(
        &SystemDisk,
        directory,
        "orders-1",
        &partition,
        DirectoryRole::Stray,
        Uuid([1; 16]),
    )
    .unwrap();
    assert!(directory.join(&stray).join("x.log").exists());
    std::os::unix::fs::symlink(directory, directory.join("orders-7")).unwrap();
    std::fs::write(directory.join("meta.properties.tmp"), "").unwrap();
    let listing = list(&SystemDisk, directory).unwrap();
    let roles: Vec<_> = listing.partitions.iter().map(|(_, d)| d.role).collect();
    assert_eq!(roles, [DirectoryRole::Current, DirectoryRole::Stray]);
    // A file and a symbolic link are not partitions. Links are not followed.
    assert_eq!(listing.unknown, ["orders-7", "payments-0"]);
}

#[test]
fn directory_lock_is_exclusive() {
    let directory = tempfile::tempdir().unwrap();
    let held = lock(&SystemDisk, directory.path()).unwrap();
    assert!(held.is_some());
    assert!(lock(&SystemDisk, directory.path()).unwrap().is_none());
}

#[test]
fn formatted_directory_survives_a_power_loss() {
    let properties = MetaProperties {
        cluster_id: "cluster".to_owned(),
        node_id: BrokerId(1),
        directory_id: None,
    };
    let directory = Path::new("/srv/kafka/one");
    for seed in 0..50 {
        let disk = SeededDisk::new(seed);
        disk.create_dir_all(directory).unwrap();
        write_meta_properties(&disk, directory, &properties).unwrap();
        disk.lose_power();
        let read = read_meta_properties(&disk, directory).unwrap();
        assert_eq!(read.as_ref(), Some(&properties), "seed {seed}");
    }
}
