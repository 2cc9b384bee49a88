use std::path::Path;

use proptest::prelude::*;

use super::crashing_disk::CrashingDisk;
use super::*;
use crate::disk::MemoryDisk;
use milena_random::SplitMix64;

const DIRECTORY: &str = "/meta/quorum";
const SEGMENT_BYTES: u64 = 200;

fn open(disk: &MemoryDisk) -> Result<QuorumLog, StorageError> {
    open_on(Arc::new(disk.clone()))
}

fn open_on(disk: Arc<dyn Disk>) -> Result<QuorumLog, StorageError> {
    QuorumLog::open(disk, PathBuf::from(DIRECTORY), SEGMENT_BYTES)
}

fn entries(from: u64, count: u64) -> Vec<Vec<u8>> {
    (from..from + count)
        .map(|index| format!("entry {index} {}", "x".repeat(index as usize % 37)).into_bytes())
        .collect()
}

fn all(log: &QuorumLog) -> Vec<Vec<u8>> {
    log.read(0, u64::MAX, usize::MAX).unwrap()
}

fn log_files(disk: &MemoryDisk) -> Vec<(PathBuf, usize)> {
    disk.list(Path::new(DIRECTORY))
        .unwrap()
        .into_iter()
        .filter(|e| e.name.ends_with(".log"))
        .map(|e| (Path::new(DIRECTORY).join(e.name), e.length as usize))
        .collect()
}

#[test]
fn entries_are_readable_across_files_and_restarts() {
    let disk = MemoryDisk::new();
    let mut log = open(&disk).unwrap();
    assert_eq!((log.first_index(), log.next_index()), (0, 0));
    log.append(0, &entries(0, 1)).unwrap();
    log.append(1, &entries(1, 5)).unwrap();
    for index in 6..20 {
        log.append(index, &entries(index, 1)).unwrap();
    }
    assert!(log_files(&disk).len() > 2);
    disk.lose_power(&mut |_, _| 0);
    let log = open(&disk).unwrap();
    assert_eq!(all(&log), entries(0, 20));
    assert_eq!(log.read(3, 9, usize::MAX).unwrap(), entries(3, 6));
    assert_eq!(log.read(3, 9, 1).unwrap(), entries(3, 1));
    assert_eq!(log.read(18, 99, usize::MAX).unwrap(), entries(18, 2));
    assert_eq!(log.next_index(), 20);
}

#[test]
fn out_of_order_append_is_rejected() {
    let disk = MemoryDisk::new();
    let mut log = open(&disk).unwrap();
    log.append(0, &entries(0, 2)).unwrap();
    for wrong in [0, 1, 3] {
        assert!(log.append(wrong, &entries(wrong, 1)).is_err());
    }
    log.append(2, &entries(2, 1)).unwrap();
    assert_eq!(all(&log), entries(0, 3));
}

#[test]
fn truncation_survives_a_restart() {
    let disk = MemoryDisk::new();
    let mut log = open(&disk).unwrap();
    log.append(0, &entries(0, 4)).unwrap();
    for index in 4..12 {
        log.append(index, &entries(index, 1)).unwrap();
    }
    log.truncate_from(2).unwrap();
    assert_eq!(log.next_index(), 2);
    log.append(2, &[b"other".to_vec()]).unwrap();
    let expected = [entries(0, 2), vec![b"other".to_vec()]].concat();
    assert_eq!(all(&log), expected);
    let mut log = open(&disk).unwrap();
    assert_eq!(all(&log), expected);
    log.truncate_from(0).unwrap();
    assert_eq!(open(&disk).unwrap().next_index(), 0);
}

#[test]
fn purge_deletes_whole_files_and_survives_a_restart() {
    let disk = MemoryDisk::new();
    let mut log = open(&disk).unwrap();
    for index in 0..30 {
        log.append(index, &entries(index, 1)).unwrap();
    }
    let before = log_files(&disk).len();
    log.purge_to(17, b"term 3").unwrap();
    assert!(log_files(&disk).len() < before);
    let log = open(&disk).unwrap();
    assert_eq!(log.purged_stamp(), Some(b"term 3".as_slice()));
    assert_eq!((log.first_index(), log.next_index()), (18, 30));
    assert_eq!(all(&log), entries(18, 12));
}

#[test]
fn purge_beyond_the_end_advances_the_next_index() {
    let disk = MemoryDisk::new();
    let mut log = open(&disk).unwrap();
    log.append(0, &entries(0, 3)).unwrap();
    log.purge_to(99, b"").unwrap();
    assert_eq!(log.next_index(), 100);
    log.append(100, &entries(100, 2)).unwrap();
    let log = open(&disk).unwrap();
    assert_eq!(all(&log), entries(100, 2));
}

#[test]
fn the_newest_vote_and_snapshot_are_kept() {
    let disk = MemoryDisk::new();
    let mut log = open(&disk).unwrap();
    assert_eq!(log.read_vote().unwrap(), None);
    assert_eq!(log.read_snapshot().unwrap(), None);
    for (index, state) in [(5, b"five"), (9, b"nine")] {
        log.save_vote(state).unwrap();
        log.save_snapshot(index, state).unwrap();
    }
    disk.lose_power(&mut |_, _| 0);
    let log = open(&disk).unwrap();
    assert_eq!(log.read_vote().unwrap(), Some(b"nine".to_vec()));
    assert_eq!(log.read_snapshot().unwrap(), Some(b"nine".to_vec()));
    let listed = disk.list(Path::new(DIRECTORY)).unwrap();
    let snapshots = listed.iter().filter(|e| e.name.ends_with(".snapshot"));
    assert_eq!(snapshots.count(), 1);
}

#[test]
fn corruption_before_the_last_frame_fails_open_with_file_and_position() {
    let disk = MemoryDisk::new();
    let mut log = open(&disk).unwrap();
    log.append(0, &entries(0, 2)).unwrap();
    log.append(2, &entries(2, 1)).unwrap();
    let (path, length) = log_files(&disk)[0].clone();
    log.append(3, &entries(3, 1)).unwrap();
    for position in 0..length {
        disk.flip_bit(&path, position, 3).unwrap();
        let refused = open(&disk).expect_err("an acknowledged entry is damaged");
        let message = refused.to_string();
        assert!(message.contains("00000000000000000000.log"), "{message}");
        assert!(message.contains("at position "), "{message}");
        disk.flip_bit(&path, position, 3).unwrap();
    }
    assert_eq!(all(&open(&disk).unwrap()), entries(0, 4));
}

#[test]
fn missing_file_fails_open() {
    let disk = MemoryDisk::new();
    let mut log = open(&disk).unwrap();
    for index in 0..30 {
        log.append(index, &entries(index, 1)).unwrap();
    }
    let files = log_files(&disk);
    for (path, _) in [&files[0], &files[1]] {
        disk.rename(path, Path::new("/meta/aside")).unwrap();
        assert!(matches!(open(&disk), Err(StorageError::Corrupt { .. })));
        disk.rename(Path::new("/meta/aside"), path).unwrap();
    }
    assert_eq!(all(&open(&disk).unwrap()), entries(0, 30));
}

#[test]
fn corrupt_vote_or_snapshot_is_an_error() {
    let disk = MemoryDisk::new();
    let mut log = open(&disk).unwrap();
    log.save_vote(b"vote").unwrap();
    log.save_snapshot(3, b"state").unwrap();
    for name in ["vote", "00000000000000000003.snapshot"] {
        disk.flip_bit(&Path::new(DIRECTORY).join(name), 30, 0)
            .unwrap();
    }
    let log = open(&disk).unwrap();
    assert!(matches!(log.read_vote(), Err(StorageError::Corrupt { .. })));
    assert!(matches!(
        log.read_snapshot(),
        Err(StorageError::Corrupt { .. })
    ));
}

#[test]
fn failed_write_poisons_the_log_permanently() {
    let disk = Arc::new(CrashingDisk::new(MemoryDisk::new()));
    let mut log = open_on(Arc::clone(&disk) as Arc<dyn Disk>).unwrap();
    log.append(0, &entries(0, 1)).unwrap();
    disk.fail_after(0);
    assert!(log.append(1, &entries(1, 1)).is_err());
    disk.fail_after(usize::MAX);
    let refused = log.append(1, &entries(1, 1));
    assert!(matches!(refused, Err(StorageError::Poisoned { .. })));
    assert!(matches!(
        log.save_vote(b""),
        Err(StorageError::Poisoned { .. })
    ));
}

/// An operation in the crash test.
#[derive(Debug, Clone)]
enum Step {
    Append(u64),
    Truncate(u64),
    Purge(u64),
    Vote(u8),
    Snapshot,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (1..4u64).prop_map(Step::Append),
        1 => (0..4u64).prop_map(Step::Truncate),
        1 => (0..6u64).prop_map(Step::Purge),
        2 => any::<u8>().prop_map(Step::Vote),
        1 => Just(Step::Snapshot),
    ]
}

/// The state that the log has acknowledged.
#[derive(Debug, Clone, PartialEq, Default)]
struct Model {
    first: u64,
    entries: Vec<Vec<u8>>,
    vote: Option<Vec<u8>>,
    snapshot: Option<Vec<u8>>,
}

impl Model {
    fn next(&self) -> u64 {
        self.first + self.entries.len() as u64
    }

    /// Returns the state after `step` has succeeded.
    fn after(&self, step: &Step, salt: u64) -> Model {
        let mut after = self.clone();
        match step {
            Step::Append(count) => after.entries.extend(entries(salt, *count)),
            Step::Truncate(back) => {
                let kept = self.entries.len().saturating_sub(*back as usize);
                after.entries.truncate(kept);
            }
            Step::Purge(ahead) => {
                let gone = (*ahead as usize).min(self.entries.len());
                after.entries.drain(..gone);
                after.first += gone as u64;
            }
            Step::Vote(vote) => after.vote = Some(vec![*vote]),
            Step::Snapshot => after.snapshot = Some(salt.to_be_bytes().to_vec()),
        }
        after
    }

    fn apply(&self, log: &mut QuorumLog, step: &Step, salt: u64) -> Result<(), StorageError> {
        let after = self.after(step, salt);
        match step {
            Step::Append(count) => log.append(self.next(), &entries(salt, *count)),
            Step::Truncate(_) => log.truncate_from(after.next()),
            Step::Purge(_) if after.first == self.first => Ok(()),
            Step::Purge(_) => log.purge_to(after.first - 1, b"stamp"),
            Step::Vote(vote) => log.save_vote(&[*vote]),
            Step::Snapshot => log.save_snapshot(salt, &salt.to_be_bytes()),
        }
    }

    fn of(log: &QuorumLog) -> Model {
        Model {
            first: log.first_index(),
            entries: all(log),
            vote: log.read_vote().unwrap(),
            snapshot: log.read_snapshot().unwrap(),
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    #[test]
    fn acknowledged_writes_survive_a_crash_at_any_byte(
        runs in prop::collection::vec(
            (prop::collection::vec(step(), 1..20), 0..3000usize, any::<u64>()), 1..4),
    ) {
        let memory = MemoryDisk::new();
        let mut model = Model::default();
        let mut salt = 0;
        for (steps, budget, seed) in runs {
            let disk = Arc::new(CrashingDisk::new(memory.clone()));
            let mut log = open_on(Arc::clone(&disk) as Arc<dyn Disk>).unwrap();
            prop_assert_eq!(Model::of(&log), model.clone());
            disk.fail_after(budget);
            let mut possible = vec![model.clone()];
            for step in steps {
                salt += 10;
                let after = model.after(&step, salt);
                if model.apply(&mut log, &step, salt).is_err() {
                    possible = vec![model.clone(), after];
                    break;
                }
                model = after;
                possible = vec![model.clone()];
            }
            let mut random = SplitMix64::new(seed);
            memory.lose_power(&mut |_, appended| random.index(appended + 1));
            let found = Model::of(&open(&memory).unwrap());
            prop_assert!(possible.contains(&found), "{:?} is none of {:?}", found, possible);
            model = found;
        }
    }
}

#[test]
fn full_disk_still_accepts_a_vote_and_an_entry() {
    let disk = crate::disk::FaultyDisk::new(Arc::new(MemoryDisk::new()));
    let open = || QuorumLog::open(Arc::new(disk.clone()), "/logs/quorum".into(), 1 << 20);
    drop(open().unwrap());
    disk.limit_space(Some(0));
    let mut log = open().unwrap();
    log.save_vote(b"for myself").unwrap();
    log.append(0, &[b"registered".to_vec()]).unwrap();
    drop(log);
    let log = open().unwrap();
    assert_eq!(log.read_vote().unwrap(), Some(b"for myself".to_vec()));
    assert_eq!(log.read(0, 1, 100).unwrap(), [b"registered".to_vec()]);
}

#[test]
fn full_disk_still_allows_purge_and_truncation() {
    let disk = crate::disk::FaultyDisk::new(Arc::new(MemoryDisk::new()));
    let mut log = QuorumLog::open(Arc::new(disk.clone()), "/quorum".into(), 1 << 20).unwrap();
    log.append(0, &entries(0, 3)).unwrap();
    disk.limit_space(Some(0));
    log.truncate_from(2).unwrap();
    disk.limit_space(Some(0));
    log.purge_to(0, b"stamp").unwrap();
    assert_eq!((log.first_index(), log.next_index()), (1, 2));
}
