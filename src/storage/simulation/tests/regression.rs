//! Regression tests: shrunk scripts that once failed.

use crate::disk::Call;
use crate::disk::seeded::Fault;
use crate::simulation::run;
use crate::simulation::script::Flaw::Valid;
use crate::simulation::script::{
    CrashKind::*, LogSettings, Script, Step, Step::*, script, script_with_any_journal,
    script_with_any_recreation,
};
use crate::simulation::world::InjectedBug;

const SETTINGS: LogSettings = LogSettings {
    logs: 1,
    segment_bytes: 1_500,
    segment_ms: 100_000_000,
    index_interval_bytes: 100,
    index_bytes_max: 10_000,
    retention_ms: None,
    retention_bytes: None,
    journal_bytes: 0,
};

fn assert_passes(disk: u64, settings: LogSettings, steps: &[Step]) {
    let steps = steps.to_vec();
    let script = Script {
        disk,
        settings,
        steps,
    };
    if let Err((at, fault)) = run(&script, InjectedBug::Nothing) {
        panic!("at step {at}: {fault}");
    }
}

fn append(log: usize, producer: i64, records: usize) -> Step {
    Append {
        log,
        producer,
        records,
        bytes: 40,
        codec: 7,
        flaw: Valid,
    }
}

fn end(producer: i64, commit: bool) -> Step {
    EndTransaction {
        log: 0,
        producer,
        commit,
        bumps: false,
    }
}

#[test]
fn close_repeats_the_work_of_a_flush_in_flight() {
    for disk in 0..40 {
        let steps = [append(0, 2, 3), Roll { log: 0 }, BeginFlush { log: 0 }];
        assert_passes(disk, SETTINGS, &steps);
    }
}

#[test]
fn reverted_log_start_offset_restores_its_leader_epoch() {
    let moved = [
        HighWatermark { log: 0, share: 100 },
        DeleteRecords { log: 0, share: 50 },
    ];
    let steps = [
        &[append(0, 1, 3)],
        &moved[..],
        &[append(0, 0, 1), Crash(Kill)],
    ];
    assert_passes(1, SETTINGS, &steps.concat());
}

#[test]
fn aborted_transaction_is_indexed_after_a_full_disk() {
    for bytes in 0..200 {
        let full = LimitSpace { bytes };
        let steps = [
            append(0, 5, 4),
            full,
            end(5, false),
            Repair,
            end(5, false),
            append(0, 5, 1),
        ];
        assert_passes(bytes, SETTINGS, &steps);
    }
}

#[test]
fn truncation_removes_later_aborted_transactions() {
    let steps = [
        append(0, 4, 4),
        end(4, false),
        append(0, 1, 3),
        Truncate { log: 0, share: 94 },
    ];
    assert_passes(1, SETTINGS, &[&steps[..], &[append(0, 2, 2)]].concat());
}

#[test]
fn flush_after_a_failed_flush_does_not_advance_the_recovery_point() {
    for disk in 0..40 {
        let fault = Fail(Fault {
            call: Call::Sync,
            suffix: "",
            after: disk % 8,
            lasting: false,
        });
        let flush = [BeginFlush { log: 0 }, EndFlush { log: 0 }].repeat(2);
        let steps = [
            &[append(0, 0, 3), Roll { log: 0 }, fault, append(0, 1, 2)],
            &flush[..],
        ];
        assert_passes(disk, SETTINGS, &steps.concat());
    }
}

#[test]
fn close_is_unclean_if_files_cannot_be_opened() {
    for disk in 0..60 {
        let fault = Fail(Fault {
            call: Call::Read,
            suffix: "index",
            after: disk % 6,
            lasting: false,
        });
        let steps = [
            append(0, 5, 3),
            Roll { log: 0 },
            append(0, 1, 2),
            Roll { log: 0 },
        ];
        let stop = CleanStop { together: false };
        assert_passes(
            disk,
            SETTINGS,
            &[&steps[..], &[append(0, 2, 1), fault, stop]].concat(),
        );
    }
}

#[test]
fn roll_on_a_full_disk_leaves_no_unflushed_index() {
    for disk in 0..60 {
        let steps = [
            append(0, 1, 2),
            CleanStop { together: false },
            append(0, 1, 2),
            LimitSpace { bytes: disk % 4 },
            Roll { log: 0 },
            Crash(PowerLoss),
        ];
        assert_passes(disk, SETTINGS, &steps);
    }
}

#[test]
fn log_truncated_below_its_recovery_point_is_rescanned() {
    for disk in 0..60 {
        let steps = [
            append(0, 5, 4),
            CleanStop { together: true },
            CrashAfter {
                calls: disk,
                end: PowerLoss,
            },
            Truncate { log: 0, share: 89 },
            append(0, 1, 2),
            append(0, 1, 2),
            Crash(PowerLoss),
        ];
        assert_passes(disk, SETTINGS, &steps);
    }
}

const FLUSH: [Step; 2] = [BeginFlush { log: 0 }, EndFlush { log: 0 }];
const EXPIRING: LogSettings = LogSettings {
    retention_ms: Some(5_000),
    ..SETTINGS
};
const EXPIRE_ALL: [Step; 3] = [
    HighWatermark { log: 0, share: 100 },
    Wait { ms: 20_000 },
    ApplyRetention { log: 0 },
];

#[test]
fn power_loss_after_retention_restores_only_whole_segments_without_gaps() {
    let segment = [append(0, 5, 2), end(5, false), Roll { log: 0 }];
    for disk in 0..60 {
        let written = [&segment.repeat(4)[..], &FLUSH, &[Checkpoint]].concat();
        let steps = [&written[..], &EXPIRE_ALL, &[Crash(PowerLoss)]];
        assert_passes(disk, EXPIRING, &steps.concat());
    }
}

#[test]
fn torn_first_batch_after_retention_does_not_lower_the_log_end() {
    for disk in 0..100 {
        let torn = [append(0, 0, 4), Crash(PowerLoss)];
        let steps = [&[append(0, 0, 3)][..], &FLUSH, &EXPIRE_ALL, &torn];
        assert_passes(disk, EXPIRING, &steps.concat());
    }
}

#[test]
fn interrupted_truncation_leaves_no_gap() {
    let segment = [append(0, 0, 2), Roll { log: 0 }];
    for calls in 0..30 {
        let written = [&segment.repeat(5)[..], &FLUSH, &[Checkpoint]].concat();
        let crash = CrashAfter { calls, end: Kill };
        let steps = [&written[..], &[crash, Truncate { log: 0, share: 90 }]];
        assert_passes(calls, SETTINGS, &steps.concat());
    }
}

#[test]
fn partial_transaction_index_entry_does_not_return_after_a_power_loss() {
    for disk in 0..40 {
        let failed_abort = [append(0, 5, 4), LimitSpace { bytes: 10 }, end(5, false)];
        let closed = [Repair, end(5, true), append(0, 0, 1), Roll { log: 0 }];
        let flushed = [&[append(0, 0, 1)][..], &FLUSH, &[Checkpoint]].concat();
        let steps = [&failed_abort[..], &closed, &flushed, &[Crash(PowerLoss)]];
        assert_passes(disk, SETTINGS, &steps.concat());
    }
}

/// Each of these seeds once left a time index without the segment's largest timestamp: on a full
/// disk, after a truncation, and with a zeroed first entry.
#[test]
fn largest_timestamp_of_a_segment_survives_recovery() {
    for seed in [632_473_549, 603_797_875, 603_799_786] {
        assert_eq!(run(&script(seed), InjectedBug::Nothing), Ok(()), "{seed}");
    }
}

/// In this seed, a recovery rewrites flushed entries of a transaction index, and a power loss then
/// restores a deleted snapshot above them.
#[test]
fn aborted_transaction_survives_a_power_loss_after_a_recovery() {
    assert_eq!(run(&script(452_793_752), InjectedBug::Nothing), Ok(()));
}

/// In this seed, the deletion of a segment fails halfway and is undone, before a power loss.
#[test]
fn segment_whose_deletion_was_undone_survives_a_power_loss() {
    assert_eq!(run(&script(249_846_864_383), InjectedBug::Nothing), Ok(()));
}

/// In these seeds, a recovery removes an entry whose marker was lost. The segment is then closed,
/// and a second power loss restores the entry, or a part of it.
#[test]
fn abort_without_a_marker_does_not_return_in_a_closed_segment() {
    for seed in [704_316_669_630, 704_316_673_297] {
        assert_eq!(run(&script(seed), InjectedBug::Nothing), Ok(()), "{seed}");
    }
}

/// In this seed, a recovery is interrupted after it has set the only segment aside.
#[test]
fn torn_segment_that_was_set_aside_does_not_return_after_a_power_loss() {
    assert_eq!(run(&script(211_451_681_222), InjectedBug::Nothing), Ok(()));
}

/// In this seed, a power loss reverts the epoch checkpoint, and a full disk prevents its repair.
#[test]
fn recovered_leader_epoch_survives_a_clean_shutdown_on_a_full_disk() {
    assert_eq!(run(&script(375_636_980_783), InjectedBug::Nothing), Ok(()));
}

#[test]
fn largest_timestamp_is_found_after_a_full_disk_has_emptied_the_time_index() {
    assert_eq!(run(&script(946_060_680_600), InjectedBug::Nothing), Ok(()));
}

/// In this seed, a power loss leaves zeros in the transaction index of the first segment.
#[test]
fn zeros_are_not_taken_for_an_aborted_transaction_of_producer_0() {
    assert_eq!(run(&script(673_783_289_156), InjectedBug::Nothing), Ok(()));
}

#[test]
fn truncation_that_a_crash_interrupted_is_not_undone_by_a_power_loss() {
    for (disk, calls) in (0..4).flat_map(|disk| (0..30).map(move |calls| (disk, calls))) {
        let mut steps = vec![append(0, 0, 3); 10];
        steps.extend([
            CleanStop { together: false },
            CrashAfter { calls, end: Kill },
            Truncate { log: 0, share: 60 },
            Crash(PowerLoss),
        ]);
        assert_passes(disk, SETTINGS, &steps);
    }
}

#[test]
fn an_epoch_checkpoint_beyond_the_log_does_not_return_after_a_second_power_loss() {
    assert_eq!(run(&script(2200), InjectedBug::Nothing), Ok(()));
}

#[test]
fn a_truncation_returns_the_disk_error_that_prevented_its_flush() {
    assert_eq!(run(&script(763_390_443_363), InjectedBug::Nothing), Ok(()));
}

#[test]
fn the_start_offset_of_a_log_without_a_directory_does_not_apply_to_its_later_records() {
    let script = script_with_any_journal(172_881_168_488);
    assert_eq!(run(&script, InjectedBug::Nothing), Ok(()));
}

#[test]
fn batches_that_a_full_disk_rejected_do_not_return_after_a_power_loss() {
    for disk in 0..100 {
        let steps = [
            append(0, 0, 1),
            CleanStop { together: false },
            LimitSpace { bytes: 300 },
            // The disk has room for some of these batches, but the log is given only the first again.
            Run {
                log: 0,
                producer: 0,
                batches: 6,
                bytes: 40,
            },
            Crash(PowerLoss),
        ];
        assert_passes(disk, SETTINGS, &steps);
    }
}

#[test]
fn a_truncation_after_a_failed_flush_by_the_journal_takes_the_log_offline() {
    let script = script_with_any_journal(846_573_089_979);
    assert_eq!(run(&script, InjectedBug::Nothing), Ok(()));
}

fn assert_seed_passes(seed: u64) {
    let script = script_with_any_recreation(seed);
    assert_eq!(run(&script, InjectedBug::Nothing), Ok(()));
}

#[test]
fn the_checksum_of_an_epoch_checkpoint_is_flushed_through_another_handle() {
    assert_seed_passes(284_809_194_850);
}

#[test]
fn the_checksum_of_a_transaction_index_is_flushed_through_another_handle() {
    assert_seed_passes(284_809_181_030);
}

#[test]
fn a_flush_in_flight_fails_after_the_removal_of_a_partial_write_has_failed() {
    assert_seed_passes(284_809_216_714);
}

#[test]
fn a_producer_whose_batches_were_deleted_continues_after_a_truncation() {
    assert_seed_passes(284_809_202_533);
}

#[test]
fn index_entries_of_lost_batches_do_not_return_after_a_second_power_loss() {
    assert_seed_passes(568_800_339_356);
}

#[test]
fn a_summary_does_not_hide_the_time_entry_that_a_full_disk_has_rejected() {
    assert_seed_passes(552_876_889_909);
}

#[test]
fn a_time_index_that_has_lost_its_first_entries_does_not_vouch_for_their_batches() {
    assert_seed_passes(552_876_916_544);
}

#[test]
fn an_empty_segment_that_an_interrupted_recovery_has_created_keeps_its_name() {
    assert_seed_passes(552_876_871_234);
}

#[test]
fn the_checksum_of_a_rebuilt_transaction_index_is_flushed() {
    assert_seed_passes(552_876_789_842);
}

#[test]
fn a_transaction_index_that_a_full_disk_kept_from_recovery_is_rebuilt_later() {
    assert_seed_passes(552_876_954_634);
}

#[test]
fn the_time_entry_of_a_lost_batch_does_not_vouch_for_earlier_ones() {
    assert_seed_passes(570_800_976_233);
}
