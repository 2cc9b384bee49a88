//! Tests that checkpoints are written only when they change.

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

/// Returns the partition's entry in a checkpoint file, or `None` if the entry or the file is
/// missing.
fn entry(fixture: &Fixture, file: &str) -> Option<i64> {
    let path = Path::new(DIRECTORY).join(file);
    let offsets = read_offsets(fixture.disk.as_ref(), &path).unwrap();
    offsets.get(&TopicPartition::new("t", 0)).map(|o| o.0)
}

/// Removes the checkpoint files, runs one periodic write and returns the entries that it wrote.
fn round(fixture: &Fixture) -> [Option<i64>; 3] {
    for file in FILES {
        // The files do not exist before the first write.
        let _ = fixture.disk.remove_file(&Path::new(DIRECTORY).join(file));
    }
    fixture.dir.logs.write_checkpoints(false).unwrap();
    FILES.map(|file| entry(fixture, file))
}

#[actix::test]
async fn only_changed_checkpoints_are_written() {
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
    fixture.dir.logs.remove(&name);
    fixture.dir.logs.write_checkpoints(false).unwrap();
    let empty = |file: &&str| {
        let path = Path::new(DIRECTORY).join(file);
        fixture.disk.exists(&path).unwrap() && entry(&fixture, file).is_none()
    };
    assert!(FILES.iter().all(empty));
}
