use super::Anomaly::*;
use super::*;

fn done(process: Process, outcome: Outcome, parts: &[Part]) -> Operation {
    let action = Action::Parts(parts.to_vec(), Vec::new());
    Operation {
        process,
        outcome,
        action,
    }
}

fn send(key: Key, value: Value, offset: impl Into<Option<i64>>) -> Part {
    let offset = offset.into();
    Part::Send { key, value, offset }
}

/// Reads of partition 0.
fn poll(reads: &[(i64, Value)]) -> Part {
    let reads = reads.iter().map(|(offset, value)| (0, *offset, *value));
    Part::Poll(reads.collect())
}

fn ok(process: Process, part: Part) -> Operation {
    done(process, Outcome::Ok, &[part])
}

#[track_caller]
fn expect(history: &[Operation], expected: &[Anomaly]) {
    assert_eq!(anomalies(history), expected);
}

#[test]
fn a_correct_history_has_no_anomalies() {
    expect(
        &[
            ok(1, send(0, 10, 0)),
            done(1, Outcome::Unknown, &[send(0, 11, None)]),
            done(2, Outcome::Failed, &[send(0, 12, None)]),
            // A marker, or another's transaction, is at offset 2.
            ok(2, send(0, 13, 3)),
            ok(3, poll(&[(0, 10), (1, 11)])),
            ok(3, poll(&[(3, 13)])),
            ok(4, poll(&[(1, 11), (3, 13)])),
        ],
        &[],
    );
}

#[test]
fn one_offset_has_one_value() {
    let reads = [ok(1, poll(&[(0, 10)])), ok(2, poll(&[(0, 11)]))];
    expect(&reads, &[InconsistentOffset(0, 0, vec![10, 11])]);
    expect(&[ok(1, poll(&[(0, 10)])), ok(2, poll(&[(0, 10)]))], &[]);
}

#[test]
fn a_read_counts_even_when_its_operation_failed() {
    let failed = done(1, Outcome::Failed, &[poll(&[(0, 10)])]);
    let found = [InconsistentOffset(0, 0, vec![10, 11])];
    expect(&[failed, ok(2, poll(&[(0, 11)]))], &found);
}

#[test]
fn one_value_has_one_offset() {
    expect(&[ok(1, poll(&[(0, 10), (1, 11)]))], &[]);
    let twice = anomalies(&[ok(1, poll(&[(0, 10)])), ok(2, poll(&[(1, 10)]))]);
    assert!(twice.contains(&Duplicate(0, 10, vec![0, 1])), "{twice:?}");
}

#[test]
fn reading_a_failed_send_is_an_aborted_read() {
    let sent = |outcome| done(1, outcome, &[send(0, 10, None)]);
    let read = ok(2, poll(&[(0, 10)]));
    expect(
        &[sent(Outcome::Failed), read.clone()],
        &[AbortedRead(0, 10)],
    );
    expect(&[sent(Outcome::Unknown), read], &[]);
}

#[test]
fn reading_a_send_of_the_same_operation_is_a_precommitted_read() {
    let own = done(1, Outcome::Ok, &[send(0, 10, 0), poll(&[(0, 10)])]);
    expect(&[own], &[PrecommittedRead(0, 10)]);
    let later = [ok(1, send(0, 10, 0)), ok(1, poll(&[(0, 10)]))];
    expect(&later, &[]);
}

#[test]
fn an_unread_committed_value_before_a_read_one_is_a_lost_write() {
    let sent = [ok(1, send(0, 10, 0)), ok(1, send(0, 11, 1))];
    let read = [&sent[..], &[ok(2, poll(&[(0, 10), (1, 11)]))]].concat();
    expect(&read, &[]);
    let lost = [&sent[..], &[ok(2, poll(&[(1, 11)]))]].concat();
    expect(&lost, &[LostWrite(0, 10), Unseen(0, 10)]);
    // A value after the last one read is only unseen, not yet known to be lost.
    let early = anomalies(&[&sent[..], &[ok(2, poll(&[(0, 10)]))]].concat());
    assert_eq!(early, [Unseen(0, 11)]);
}

#[test]
fn the_unread_part_of_a_partly_read_unknown_operation_is_a_lost_write() {
    let both = [send(0, 10, 0), send(0, 11, 1)];
    let history = [done(1, Outcome::Unknown, &both), ok(2, poll(&[(1, 11)]))];
    expect(&history, &[LostWrite(0, 10)]);
    let unseen = [done(1, Outcome::Unknown, &both), ok(2, poll(&[(2, 12)]))];
    expect(&unseen, &[]);
}

#[test]
fn skips_and_rewinds_between_polls_are_detected() {
    let all = ok(9, poll(&[(0, 10), (1, 11), (2, 12)]));
    let history = |second: Part| vec![all.clone(), ok(1, poll(&[(0, 10)])), ok(1, second)];
    expect(&history(poll(&[(1, 11), (2, 12)])), &[]);
    expect(&history(poll(&[(2, 12)])), &[PollSkip(1, 0, 10, 12)]);
    expect(
        &history(poll(&[(0, 10)])),
        &[NonmonotonicPoll(1, 0, 10, 10)],
    );
    assert!(PollSkip(1, 0, 10, 12).fails(false) && !PollSkip(1, 0, 10, 12).fails(true));
    assert!(!NonmonotonicPoll(1, 0, 10, 10).fails(true));
}

#[test]
fn reassigning_a_partition_resets_the_expected_position() {
    let assign = |keys: &[Key]| Operation {
        process: 1,
        outcome: Outcome::Ok,
        action: Action::Assign(keys.to_vec()),
    };
    let all = ok(9, poll(&[(0, 10), (1, 11), (2, 12)]));
    let history = |between: &[Operation]| {
        let first = ok(1, poll(&[(0, 10)]));
        let last = ok(1, poll(&[(2, 12)]));
        [&[all.clone(), first], between, &[last]].concat()
    };
    expect(&history(&[assign(&[1]), assign(&[0])]), &[]);
    expect(&history(&[assign(&[0, 1])]), &[PollSkip(1, 0, 10, 12)]);
}

#[test]
fn skips_and_rewinds_within_a_poll_are_detected() {
    let all = ok(9, poll(&[(0, 10), (1, 11), (2, 12)]));
    let history = |reads: &[(i64, Value)]| vec![all.clone(), ok(1, poll(reads))];
    expect(
        &history(&[(0, 10), (2, 12)]),
        &[InnerPollSkip(1, 0, 10, 12)],
    );
    let back = [InnerNonmonotonicPoll(1, 0, 11, 10)];
    expect(&history(&[(1, 11), (0, 10)]), &back);
    let moved = Operation {
        action: Action::Parts(vec![poll(&[(0, 10), (2, 12)])], vec![0]),
        ..ok(1, poll(&[]))
    };
    expect(&[all, moved], &[]);
}

#[test]
fn reordered_sends_of_one_process_are_detected() {
    let history = |first: i64, second: i64| {
        let read = if first < second {
            [(first, 10), (second, 11)]
        } else {
            [(second, 11), (first, 10)]
        };
        vec![
            ok(1, send(0, 10, first)),
            done(1, Outcome::Unknown, &[send(0, 11, None)]),
            ok(2, poll(&read)),
        ]
    };
    expect(&history(0, 1), &[]);
    expect(&history(1, 0), &[NonmonotonicSend(1, 0, 10, 11)]);
}

#[test]
fn sends_within_an_operation_must_be_ordered_but_may_be_interleaved() {
    let read = ok(2, poll(&[(0, 10), (1, 11), (2, 12)]));
    let both =
        |first: Part, second: Part| vec![done(1, Outcome::Ok, &[first, second]), read.clone()];
    expect(&both(send(0, 10, 0), send(0, 11, 1)), &[]);
    let back = both(send(0, 11, 1), send(0, 10, 0));
    expect(&back, &[InnerNonmonotonicSend(1, 0, 11, 10)]);
    let skip = both(send(0, 10, 0), send(0, 12, 2));
    expect(&skip, &[InnerSendSkip(1, 0, 10, 12)]);
    assert_eq!(violations(&skip), []);
}

#[test]
fn an_acknowledged_value_that_is_never_read_is_unseen() {
    expect(&[ok(1, send(0, 10, 0))], &[Unseen(0, 10)]);
    expect(&[done(1, Outcome::Unknown, &[send(0, 10, None)])], &[]);
    expect(&[ok(1, send(0, 10, 0)), ok(2, poll(&[(0, 10)]))], &[]);
}

#[test]
fn unordered_and_decreasing_offsets_are_detected() {
    let observed = |log_start, last_stable, high_watermark, log_end| Offsets {
        log_start,
        last_stable,
        high_watermark,
        log_end: Some(log_end),
    };
    let operation = |offsets| Operation {
        process: 1,
        outcome: Outcome::Ok,
        action: Action::Offsets(0, offsets),
    };
    expect(
        &[
            operation(observed(0, 1, 2, 3)),
            operation(observed(1, 3, 3, 3)),
        ],
        &[],
    );
    for wrong in [
        observed(0, 3, 2, 3),
        observed(0, 1, 4, 3),
        observed(3, 2, 2, 3),
    ] {
        expect(&[operation(wrong)], &[OffsetsOutOfOrder(0, wrong)]);
    }
    let back = [
        operation(observed(2, 2, 2, 2)),
        operation(observed(1, 2, 2, 2)),
    ];
    expect(&back, &[LogStartWentBack(0, 2, 1)]);
    let back = [
        operation(observed(0, 1, 2, 3)),
        operation(observed(0, 1, 1, 3)),
    ];
    expect(&back, &[HighWatermarkWentBack(1, 0, 2, 1)]);
    let back = [
        operation(observed(0, 2, 2, 3)),
        operation(observed(0, 1, 2, 3)),
    ];
    expect(&back, &[LastStableWentBack(1, 0, 2, 1)]);
}
