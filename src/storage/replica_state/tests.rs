//! Tests every point at which a write of the files can stop, and what each release then reads.

use std::path::Path;
use std::sync::Arc;

use super::*;
use crate::Checkpoints;
use crate::disk::seeded::{Fault, SeededDisk};
use crate::disk::{Call, Disk};
use milena_wire::model::Uuid;

const DIRECTORY: &str = "/logs";
const CALLS: [Call; 3] = [Call::Name, Call::Write, Call::Sync];

fn name() -> TopicPartition {
    TopicPartition::new("t", 0)
}

fn id(topic: u8) -> TopicId {
    Uuid([topic; 16])
}

/// The log of topic N has offsets from N * 100 on, so each offset shows its topic.
fn state(name: &TopicPartition, topic: u8, start: i64) -> ReplicaState<'_> {
    let base = i64::from(topic) * 100;
    ReplicaState {
        name,
        topic_id: id(topic),
        end: Offset(base + 50),
        offsets: ReplicaOffsets {
            recovery_point: Offset(base + 40),
            log_start: Offset(base + start),
            high_watermark: Offset(base + 50),
            cleaned: Offset(base + 30),
        },
    }
}

fn new_disk(seed: u64) -> SeededDisk {
    let disk = SeededDisk::new(seed);
    disk.create_dir_all(Path::new(DIRECTORY)).unwrap();
    disk.sync_dir(Path::new("/")).unwrap();
    disk
}

fn read(disk: &SeededDisk) -> StoredReplicas {
    StoredReplicas::read(disk, Path::new(DIRECTORY), false).unwrap()
}

fn open(disk: &SeededDisk) -> ReplicaStore {
    ReplicaStore::new(Arc::new(disk.clone()), DIRECTORY.into(), read(disk))
}

/// Runs `action` with a disk that fails, or is full, from a certain point on.
fn with_fault<T>(disk: &SeededDisk, fault: u64, action: impl FnOnce() -> T) -> T {
    match CALLS.get((fault % 4) as usize) {
        Some(call) => disk.fail(Fault {
            call: *call,
            suffix: "",
            after: fault / 4,
            lasting: true,
        }),
        None => disk.limit_space(Some(fault / 4 * 12)),
    }
    let result = action();
    disk.repair();
    result
}

/// More faults than a write of all files has calls.
const FAULTS: u64 = 4 * 13;

#[test]
fn a_recreated_topic_reads_only_its_own_offsets_after_any_two_interrupted_writes() {
    let name = name();
    let mut tolerated = 0;
    for (first, second) in (0..FAULTS).flat_map(|a| (0..FAULTS).map(move |b| (a, b))) {
        let disk = new_disk(first * FAULTS + second);
        let mut store = open(&disk);
        store.update([state(&name, 1, 10)]);
        let _ = with_fault(&disk, first, || store.flush());

        assert!(store.remove(&name));
        let prepared = with_fault(&disk, second, || store.flush_before_creating(&name, id(2)));
        if prepared.is_err() {
            continue;
        }
        let found = read(&disk.copy(|_| true)).find(&name, id(2));
        assert_eq!(found.offsets(), ReplicaOffsets::ZERO, "{first}, {second}");
        tolerated += u32::from(found == Stored::OtherTopic);

        store.update([state(&name, 2, 10)]);
        let flushed = with_fault(&disk, first, || store.flush());
        disk.lose_power();
        let offsets = read(&disk).find(&name, id(2)).offsets();
        for offset in [offsets.log_start, offsets.recovery_point, offsets.cleaned] {
            assert!(offset.0 == 0 || offset.0 >= 200, "{first}, {second}");
        }
        if flushed.is_ok() {
            assert_eq!(offsets, state(&name, 2, 10).offsets);
        }
    }
    assert!(tolerated > 0, "a full disk must not block every new log");
}

#[test]
fn a_log_of_the_same_topic_waits_until_its_earlier_offsets_are_gone() {
    let name = name();
    let disk = new_disk(1);
    let mut store = open(&disk);
    store.update([state(&name, 1, 10)]);
    store.flush().unwrap();
    disk.limit_space(Some(0));
    assert!(store.remove(&name));
    assert!(store.flush_before_creating(&name, id(1)).is_err());
    disk.repair();
    assert!(store.remove(&name));
    store.flush_before_creating(&name, id(1)).unwrap();
    assert!(!store.remove(&name));
    assert_eq!(read(&disk).find(&name, id(1)), Stored::Nothing);
}

#[test]
fn a_log_that_returns_after_an_interrupted_removal_has_no_entry() {
    let name = name();
    for fault in 0..FAULTS {
        let disk = new_disk(fault);
        let mut store = open(&disk);
        store.update([state(&name, 1, 10)]);
        store.flush().unwrap();
        store.remove(&name);
        let _ = with_fault(&disk, fault, || store.flush());
        let mut store = open(&disk);
        if store.remove(&name) {
            store.flush_before_creating(&name, id(1)).unwrap();
        }
        assert_eq!(
            read(&disk).find(&name, id(1)),
            Stored::Nothing,
            "fault {fault}"
        );
    }
}

#[test]
fn a_start_offset_that_was_flushed_survives_any_interrupted_write() {
    let name = name();
    for (first, second) in (0..FAULTS).flat_map(|a| (0..FAULTS).map(move |b| (a, b))) {
        let disk = new_disk(first * FAULTS + second);
        let mut store = open(&disk);
        store.update([state(&name, 1, 10)]);
        store.flush().unwrap();
        let risen = [state(&name, 1, 20)];
        if with_fault(&disk, first, || store.flush_starts(&risen)).is_err() {
            assert!(store.flush_starts(&risen).unwrap());
        }
        store.update(risen);
        let flushed = with_fault(&disk, second, || store.flush());
        disk.lose_power();
        let found = read(&disk).find(&name, id(1));
        assert_eq!(found, Stored::Own(risen[0].offsets), "{first}, {second}");
        if flushed.is_ok() {
            // A release that ignores `milena-log-starts` reads the same.
            let kafka = Checkpoints::read(&disk, Path::new(DIRECTORY), |error| panic!("{error}"));
            assert_eq!(kafka.unwrap().log_starts[&name], Offset(120));
        }
    }
}

#[test]
fn a_start_offset_that_falls_or_has_no_entry_needs_all_checkpoints() {
    let name = name();
    let mut store = open(&new_disk(1));
    assert!(!store.flush_starts(&[state(&name, 1, 10)]).unwrap());
    store.update([state(&name, 1, 10)]);
    store.flush().unwrap();
    assert!(!store.flush_starts(&[state(&name, 1, 5)]).unwrap());
    assert!(!store.flush_starts(&[state(&name, 2, 20)]).unwrap());
}

#[test]
fn offsets_beyond_the_end_of_a_recovered_log_are_dropped_but_not_its_high_watermark() {
    let name = name();
    let disk = new_disk(1);
    let mut store = open(&disk);
    store.update([state(&name, 1, 10)]);
    store.limit_to(&name, id(2), Offset::ZERO);
    store.limit_to(&name, id(1), Offset(135));
    store.flush().unwrap();
    let expected = ReplicaOffsets {
        recovery_point: Offset::ZERO,
        ..state(&name, 1, 10).offsets
    };
    assert_eq!(read(&disk).find(&name, id(1)), Stored::Own(expected));
}
