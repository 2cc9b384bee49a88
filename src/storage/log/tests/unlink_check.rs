use super::*;
use crate::disk::SystemDisk;
use crate::disk::counting::CountingDisk;

/// Creates a log with one record on the real file system.
fn log_in(directory: &Path) -> (Log, CountingDisk) {
    let disk = CountingDisk::new(Arc::new(SystemDisk));
    let counted = Arc::new(disk.clone());
    let config = Arc::new(LogConfig::default());
    let input = RecoveryInput::unknown();
    let (mut log, _) = Log::open(counted, directory.to_owned(), config, &input, NOW).unwrap();
    write_at(&mut log, 0).unwrap();
    disk.take();
    (log, disk)
}

fn write_at(log: &mut Log, after_ms: i64) -> Result<Appended, AppendError> {
    let now = Timestamp(NOW.0 + after_ms);
    log.append_run_as_leader(&[(&batch(&["a"]), EPOCH)], now)
        .into_iter()
        .next()
        .unwrap()
}

#[test]
fn append_fails_after_the_active_segment_is_deleted_moved_or_replaced() {
    type Tampering = fn(&Path);
    let tamperings: [Tampering; 4] = [
        |directory| std::fs::remove_dir_all(directory).unwrap(),
        |directory| std::fs::rename(directory, directory.with_extension("aside")).unwrap(),
        |directory| std::fs::remove_file(directory.join("00000000000000000000.log")).unwrap(),
        |directory| {
            let log = directory.join("00000000000000000000.log");
            let bytes = std::fs::read(&log).unwrap();
            std::fs::remove_file(&log).unwrap();
            std::fs::write(&log, bytes).unwrap();
        },
    ];
    for tamper in tamperings {
        let above = tempfile::tempdir().unwrap();
        let directory = above.path().join("t-0");
        let (mut log, _) = log_in(&directory);
        write_at(&mut log, 1_000).unwrap();
        tamper(&directory);
        let refused = write_at(&mut log, 2_000).unwrap_err();
        assert!(
            matches!(&refused, AppendError::Storage(error) if error.is_not_found()),
            "{refused}"
        );
        assert!(log.is_poisoned());
        assert_eq!(log.log_end_offset(), Offset(2));
    }
}

#[test]
fn unlink_check_runs_once_a_second() {
    let above = tempfile::tempdir().unwrap();
    let (mut log, disk) = log_in(&above.path().join("t-0"));
    for ms in 0..5_000 {
        write_at(&mut log, ms).unwrap();
    }
    let calls = disk.take();
    assert_eq!(calls.get("look"), Some(&4), "{calls:?}");
}
