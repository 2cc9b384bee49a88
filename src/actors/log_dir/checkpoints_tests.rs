//! When rounds write checkpoints, and when they need not.

use std::path::Path;
use std::sync::Arc;

use crate::partition::host::tests::fixture::{DIRECTORY, Fixture, topic};
use milena_storage::checkpoint::{
    CLEANER_CHECKPOINT, HIGH_WATERMARK_CHECKPOINT, RECOVERY_POINT_CHECKPOINT, read_offsets,
};
use milena_storage::disk::MemoryDisk;
use milena_wire::model::{Offset, TopicPartition};

const FILES: [&str; 3] = [
    CLEANER_CHECKPOINT,
    HIGH_WATERMARK_CHECKPOINT,
    RECOVERY_POINT_CHECKPOINT,
];

/// What a file says of the partition, or none when it says nothing or is not there.
fn said(fixture: &Fixture, file: &str) -> Option<i64> {
    let path = Path::new(DIRECTORY).join(file);
    let offsets = read_offsets(fixture.disk.as_ref(), &path).unwrap();
    offsets.get(&TopicPartition::new("t", 0)).map(|o| o.0)
}

/// A round, over files that are missing until it writes them.
fn round(fixture: &Fixture) -> [Option<i64>; 3] {
    for file in FILES {
        // The first round finds none.
        let _ = fixture.disk.remove_file(&Path::new(DIRECTORY).join(file));
    }
    fixture.dir.logs.write_checkpoints(false).unwrap();
    FILES.map(|file| said(fixture, file))
}

#[actix::test]
async fn a_round_writes_what_changed_and_nothing_when_logs_lie_still() {
    tokio::time::pause();
    let configs = [("cleanup.policy", "compact,delete")];
    let fixture = Fixture::start(Arc::new(MemoryDisk::new()), &topic("t", 1, &configs)).await;
    fixture.write(1, "a").await.unwrap();
    assert_eq!(round(&fixture), [None, Some(1), Some(0)]);
    assert_eq!(round(&fixture), [None; 3]);
    fixture.write(1, "b").await.unwrap();
    assert_eq!(round(&fixture)[1], Some(2));
    let name = TopicPartition::new("t", 0);
    fixture.dir.logs.set_cleaned(&name, Some(Offset(1)));
    assert_eq!(round(&fixture)[0], Some(1));
    assert_eq!(round(&fixture), [None; 3]);
    fixture.dir.logs.move_out(&name);
    fixture.dir.logs.write_checkpoints(false).unwrap();
    let empty = |file: &&str| {
        let path = Path::new(DIRECTORY).join(file);
        fixture.disk.exists(&path).unwrap() && said(&fixture, file).is_none()
    };
    assert!(FILES.iter().all(empty));
}
