//! Tests of the ranges that a log drops from the page cache.

use super::*;

const MIB: u64 = 1 << 20;
const CACHED: u64 = 16 * MIB;

/// Returns a log whose segments hold 24 batches of a little over 1 MiB.
fn fixture() -> Fixture {
    Fixture::new(LogConfig {
        segment_bytes: 25 * MIB,
        ..LogConfig::default()
    })
}

fn write_mib(fixture: &mut Fixture, count: usize) {
    let batch = batch(&[&"x".repeat(MIB as usize)]);
    for _ in 0..count {
        fixture.append(&batch);
    }
}

/// Returns the base offset of each trimmed segment, and the MiB dropped from its start.
fn trim(fixture: &mut Fixture, cached_bytes: u64, after_ms: i64) -> Vec<(i64, u64)> {
    let trim = fixture
        .log
        .cache_trim(cached_bytes, Timestamp(NOW.0 + after_ms));
    let prefixes = trim.into_iter().flat_map(|trim| trim.prefixes);
    prefixes
        .map(|(path, length)| {
            let name = path.file_stem().unwrap().to_str().unwrap();
            (name.parse().unwrap(), length / MIB)
        })
        .collect()
}

fn read_at(fixture: &Fixture, offset: i64) {
    let reader = fixture.log.reader();
    let plan = reader.plan(Offset(offset), 1, Offset(i64::MAX), true);
    assert!(!plan.unwrap().is_empty());
}

#[test]
fn everything_before_the_cached_end_is_trimmed_across_segments() {
    let mut fixture = fixture();
    write_mib(&mut fixture, 15);
    assert_eq!(trim(&mut fixture, CACHED, 0), []);
    write_mib(&mut fixture, 6);
    // A smaller setting cannot drop the part that read plans assume to be cached.
    assert_eq!(trim(&mut fixture, 0, 0), [(0, 4)]);
    write_mib(&mut fixture, 1);
    assert_eq!(trim(&mut fixture, CACHED, 0), []);
    write_mib(&mut fixture, 27);
    assert_eq!(trim(&mut fixture, CACHED, 0), [(0, 24), (24, 8)]);
    write_mib(&mut fixture, 4);
    assert_eq!(trim(&mut fixture, CACHED, 0), [(24, 12)]);
}

#[test]
fn only_a_reader_behind_the_cached_end_pauses_trimming() {
    let mut fixture = fixture();
    write_mib(&mut fixture, 21);
    assert_eq!(trim(&mut fixture, CACHED, 0), [(0, 4)]);
    read_at(&fixture, 5);
    write_mib(&mut fixture, 4);
    assert_eq!(trim(&mut fixture, CACHED, 0), [(0, 8)]);

    read_at(&fixture, 6);
    write_mib(&mut fixture, 20);
    assert_eq!(trim(&mut fixture, CACHED, 0), []);
    assert_eq!(trim(&mut fixture, CACHED, 29_999), []);
    assert_eq!(trim(&mut fixture, CACHED, 30_000), [(0, 24), (24, 4)]);
}
