use super::*;
use crate::disk::MemoryDisk;

/// Single-segment logs on an in-memory disk that share one open file limit.
struct Fixture {
    disk: MemoryDisk,
    limit: Arc<OpenFiles>,
    logs: Vec<Handles>,
}

impl Fixture {
    fn new(logs: usize, max: usize) -> Fixture {
        let disk = MemoryDisk::new();
        let limit = Arc::new(OpenFiles::new(max));
        let logs = (0..logs).map(|number| {
            let directory = Path::new("/logs").join(number.to_string());
            disk.create_dir_all(&directory).unwrap();
            for kind in FileKind::ALL {
                let name = FileName::live(Offset(0), kind).to_string();
                disk.open(&directory.join(name), OpenMode::Create).unwrap();
            }
            let handles = Handles::default();
            handles.set_limit(Arc::clone(&limit));
            handles
        });
        Fixture {
            logs: logs.collect(),
            disk,
            limit,
        }
    }

    fn open(&self, log: usize, kind: FileKind) -> Arc<dyn DiskFile> {
        let directory = Path::new("/logs").join(log.to_string());
        self.logs[log]
            .get(&self.disk, &directory, Offset(0), kind)
            .unwrap()
    }

    fn counts(&self) -> Vec<usize> {
        self.logs.iter().map(|log| log.count()).collect()
    }
}

#[test]
fn exceeding_the_limit_closes_the_least_recently_used_log() {
    let fixture = Fixture::new(4, 3);
    for log in 0..3 {
        fixture.open(log, FileKind::Log);
    }
    assert_eq!(fixture.counts(), [1, 1, 1, 0]);
    fixture.limit.close_unused();
    // The first sweep closes nothing, because every log was used before it.
    assert_eq!(fixture.counts(), [1, 1, 1, 0]);
    fixture.open(0, FileKind::Log);
    fixture.open(3, FileKind::Log);
    assert_eq!(fixture.counts(), [1, 0, 1, 1]);
    assert_eq!(fixture.limit.count(), 3);
}

#[test]
fn evicted_files_are_reopened_and_counted_again() {
    let fixture = Fixture::new(2, 1);
    for _ in 0..3 {
        fixture.open(0, FileKind::Log);
        assert_eq!((fixture.counts(), fixture.limit.count()), (vec![1, 0], 1));
        fixture.open(1, FileKind::Log);
        assert_eq!((fixture.counts(), fixture.limit.count()), (vec![0, 1], 1));
    }
}

#[test]
fn second_sweep_closes_only_unused_logs() {
    let fixture = Fixture::new(2, 100);
    fixture.open(0, FileKind::Log);
    fixture.open(1, FileKind::Log);
    fixture.limit.close_unused();
    fixture.open(1, FileKind::Log);
    fixture.limit.close_unused();
    assert_eq!(fixture.counts(), [0, 1]);
    fixture.logs[1].mark_used();
    fixture.limit.close_unused();
    assert_eq!(fixture.counts(), [0, 1]);
    fixture.limit.close_unused();
    assert_eq!((fixture.counts(), fixture.limit.count()), (vec![0, 0], 0));
}

#[test]
fn forgotten_cleared_and_dropped_files_are_no_longer_counted() {
    let mut fixture = Fixture::new(3, 100);
    for log in 0..3 {
        fixture.open(log, FileKind::Log);
        fixture.open(log, FileKind::OffsetIndex);
        fixture.open(log, FileKind::OffsetIndex);
    }
    assert_eq!(fixture.limit.count(), 6);
    fixture.logs[0].forget(Offset(0));
    fixture.logs[1].clear();
    assert_eq!(fixture.limit.count(), 2);
    fixture.logs.pop();
    assert_eq!(fixture.limit.count(), 0);
}

#[test]
fn active_log_file_is_not_evicted_by_reads() {
    let handles = Handles::default();
    let disk = MemoryDisk::new();
    let file = |name: &str| disk.open(Path::new(name), OpenMode::Create).unwrap();
    handles.insert(Offset(100), FileKind::Log, file("written"));
    let written = Arc::downgrade(&find_log(&handles, 100).unwrap());
    for base in 0..20 {
        handles.insert(Offset(base), FileKind::Log, file("read"));
    }
    assert_eq!(handles.count(), OPEN_MAX);
    assert!(written.upgrade().is_some());
}

fn find_log(handles: &Handles, base: i64) -> Option<Arc<dyn DiskFile>> {
    handles
        .cache
        .with(|cache| find(&mut cache.open, Offset(base), FileKind::Log))
}

#[test]
fn files_that_readers_keep_count_towards_the_limit_until_they_are_dropped() {
    let fixture = Fixture::new(100, 40);
    let kept: Vec<_> = (0..100)
        .take_while(|_| !fixture.limit.are_scarce())
        .map(|log| fixture.open(log, FileKind::Log))
        .collect();
    assert!((40..=50).contains(&kept.len()), "{}", kept.len());
    (50..100).for_each(|log| drop(fixture.open(log, FileKind::Log)));
    assert_eq!(fixture.limit.count(), 10);

    drop(kept);
    assert!(!fixture.limit.are_scarce());
    (0..100).for_each(|log| drop(fixture.open(log, FileKind::Log)));
    assert_eq!(fixture.limit.count(), 40);
}
