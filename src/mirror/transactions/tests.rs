use super::*;

#[test]
fn only_the_last_transaction_of_a_partition_counts_as_committed() {
    let writer = |epoch, has_records| Writer {
        epoch,
        has_records,
        timestamp: 0,
    };
    let committed = "CompleteCommit";
    assert_eq!(writer(4, true).committed_epoch(committed, 4), Some(4));
    assert_eq!(writer(4, false).committed_epoch(committed, 4), Some(3));
    // The committed transaction wrote to other partitions, and the one here may have been aborted.
    assert_eq!(writer(3, true).committed_epoch(committed, 4), None);
    for state in ["CompleteAbort", "Empty"] {
        assert_eq!(writer(4, true).committed_epoch(state, 4), None);
    }
}

#[test]
fn a_busy_job_does_not_displace_the_last_id_of_a_stopped_one() {
    let busy = (0..100).map(|number| (format!("busy-0-{number}"), 1_000 + number));
    let stopped = (0..5).map(|number| (format!("stopped-0-{number}"), number));
    assert_eq!(
        newest_of_each_family(busy.chain(stopped).collect(), 3),
        ["busy-0-99", "stopped-0-4", "busy-0-98"]
    );
}
