//! Tests of how corruption is detected by the scrubber and by readers, remembered and cleared.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use super::fixture::*;
use crate::log_dir::scrubber::{ScrubSettings, Scrubber};
use milena_storage::ReadError;
use milena_storage::disk::MemoryDisk;
use milena_telemetry::metrics::Metrics;
use milena_wire::model::Offset;

const DAY: Duration = Duration::from_secs(86_400);
/// 100,000 bytes per second, which is ten seconds per segment.
const PACE: ScrubSettings = ScrubSettings {
    bytes_per_second: 100_000,
    interval: Duration::from_secs(7 * 86_400),
};

fn scrub(fixture: &Fixture, pace: ScrubSettings) -> Metrics {
    let metrics = Metrics::default();
    let scrubber = Scrubber::new(
        Arc::clone(&fixture.dir),
        pace,
        fixture.clock,
        metrics.clone(),
    );
    actix_rt::spawn(scrubber.run());
    metrics
}

/// Three segments of one batch each.
async fn three_segments(disk: &MemoryDisk) -> Fixture {
    let configs = [("retention.ms", "-1"), ("segment.bytes", "1048576")];
    let fixture = Fixture::start(Arc::new(disk.clone()), &topic("t", 1, &configs)).await;
    for letter in ["a", "b", "c"] {
        fixture.write(1, &letter.repeat(1_000_000)).await.unwrap();
    }
    fixture
}

fn segment(base: u8) -> PathBuf {
    PathBuf::from(format!("/logs/t-0/{base:020}.log"))
}

/// Returns which of the offsets 0 to 2 can be read.
async fn served(fixture: &Fixture) -> [bool; 3] {
    let mut served = [false; 3];
    for (offset, served) in (0..).zip(&mut served) {
        *served = match fixture.read(1, offset, None).await {
            Ok(reply) => reply.plan.next_offset() == Offset(offset + 1),
            Err(crate::partition::messages::ReadFailure::Log(ReadError::Damaged(_))) => false,
            Err(error) => panic!("{error}"),
        };
    }
    served
}

#[actix::test]
async fn a_round_detects_corruption_and_the_next_clears_it_after_a_restore() {
    tokio::time::pause();
    let disk = MemoryDisk::new();
    let fixture = three_segments(&disk).await;
    disk.flip_bit(&segment(1), 500_000, 2).unwrap();
    let metrics = scrub(&fixture, PACE);
    tokio::time::sleep(Duration::from_secs(290)).await;
    assert_eq!(
        metrics.scrubbed_bytes.get(),
        0,
        "still in the startup delay"
    );
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(metrics.damaged_ranges.get(), 1);
    assert_eq!(served(&fixture).await, [true, false, true]);
    let round = metrics.scrubbed_bytes.get();
    assert!((3_000_000..3_100_000).contains(&round), "{round}");
    tokio::time::sleep(5 * DAY).await;
    assert_eq!(metrics.scrubbed_bytes.get(), round);
    disk.flip_bit(&segment(1), 500_000, 2).unwrap();
    tokio::time::sleep(3 * DAY).await;
    assert_eq!(served(&fixture).await, [true; 3]);
    assert_eq!(metrics.damaged_ranges.get(), 0);
}

#[actix::test]
async fn corrupt_ranges_are_remembered_across_a_restart() {
    tokio::time::pause();
    let disk = MemoryDisk::new();
    let fixture = three_segments(&disk).await;
    disk.flip_bit(&segment(0), 70, 2).unwrap();
    let metrics = scrub(&fixture, PACE);
    tokio::time::sleep(DAY).await;
    assert_eq!(metrics.damaged_ranges.get(), 1);
    fixture.stop().await;

    let configs = [("retention.ms", "-1"), ("segment.bytes", "1048576")];
    let fixture = Fixture::start(Arc::new(disk.clone()), &topic("t", 1, &configs)).await;
    assert_eq!(served(&fixture).await, [false, true, true]);
    // A range that was restored while the broker was down is cleared at once, not in the next
    // round.
    disk.flip_bit(&segment(0), 70, 2).unwrap();
    let metrics = scrub(&fixture, PACE);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(served(&fixture).await, [true; 3]);
    assert_eq!(metrics.damaged_ranges.get(), 0);
}

#[actix::test]
async fn a_segment_suspected_by_a_reader_is_inspected_with_rounds_disabled() {
    tokio::time::pause();
    let disk = MemoryDisk::new();
    let fixture = three_segments(&disk).await;
    let off = ScrubSettings {
        bytes_per_second: 0,
        ..PACE
    };
    let metrics = scrub(&fixture, off);
    // The magic byte.
    disk.flip_bit(&segment(1), 16, 2).unwrap();
    tokio::time::sleep(10 * DAY).await;
    assert_eq!(metrics.damaged_ranges.get(), 0);
    assert!(fixture.read(1, 1, None).await.is_err());
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(metrics.damaged_ranges.get(), 1);
    assert_eq!(served(&fixture).await, [true, false, true]);
}
