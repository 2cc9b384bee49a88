use super::*;
use crate::log::log_copy::CopyError;

fn elsewhere(role: &str) -> PathBuf {
    PathBuf::from(format!("/other/topic-0{role}"))
}

/// Copies up to the log end in chunks of `bytes_max` bytes.
fn catch_up(copy: &mut Log, reader: &LogReader, bytes_max: usize) {
    loop {
        let chunk = reader.chunk(copy.log_end_offset(), bytes_max).unwrap();
        if chunk.bytes.is_empty() {
            return;
        }
        copy.append_chunk(&chunk, NOW).unwrap();
        assert_eq!(copy.log_end_offset(), chunk.next_offset);
    }
}

fn begin(fixture: &Fixture) -> Log {
    let start = fixture.log.reader().copy_start().unwrap();
    let blueprint = fixture.log.blueprint();
    blueprint.begin(elsewhere(".0-future"), start, NOW).unwrap()
}

/// Switches to the copy as the log actor does, but keeps the old files.
fn switch(fixture: &mut Fixture, mut copy: Log) {
    copy.take_over(&fixture.log).unwrap();
    drop(copy);
    fixture
        .disk
        .rename(&elsewhere(".0-future"), &elsewhere(""))
        .unwrap();
    let moved = fixture.log.hand_over_to(elsewhere(""), NOW).unwrap();
    fixture.log.refer_to(&moved);
    fixture.log = moved;
}

fn raw(log: &Log) -> Vec<u8> {
    let reader = log.reader();
    let mut all = Vec::new();
    let mut from = reader.copy_start().unwrap();
    from = from.max(reader.log_start_offset());
    while from < reader.log_end_offset() {
        let chunk = reader.chunk(from, 500).unwrap();
        all.extend_from_slice(&chunk.bytes);
        from = chunk.next_offset;
    }
    all
}

#[test]
fn moved_log_is_identical_and_existing_readers_follow_it() {
    for bytes_max in [1, 300, 1 << 20] {
        let mut fixture = Fixture::new(small());
        fill(&mut fixture, 40);
        let mut copy = begin(&fixture);
        let reader = fixture.log.reader();
        catch_up(&mut copy, &reader, bytes_max);
        fill(&mut fixture, 60);
        catch_up(&mut copy, &reader, bytes_max);
        let before = raw(&fixture.log);
        switch(&mut fixture, copy);
        assert_eq!(raw(&fixture.log), before);
        fixture.disk.remove_dir_all(&directory()).unwrap();
        fill(&mut fixture, 70);
        assert_eq!(fixture.read_all(1 << 20), numbered(0..70));
        assert_eq!(
            reader.log_end_offset(),
            Offset(70),
            "the old reader follows"
        );
        let plan = reader.plan(Offset(65), 100, Offset(70), true).unwrap();
        assert_eq!(records_of(&plan)[0].1, "value 65");
        assert_eq!(
            fixture.log.recovery_point(),
            Offset(60),
            "the copy was flushed"
        );
    }
}

#[test]
fn move_transfers_producers_epochs_and_the_log_start_offset() {
    let mut fixture = Fixture::new(small());
    for at in 0..3 {
        fixture.append(&batch_of(7, at, &["of seven"]));
    }
    fill(&mut fixture, 40);
    fixture
        .log
        .append_as_leader(&batch(&["a", "b", "c"]), LeaderEpoch(5), NOW)
        .unwrap();
    fixture.log.assign_epoch(LeaderEpoch(6));
    assert!(
        fixture.log.advance_log_start_offset(Offset(41)),
        "inside of a batch"
    );
    fixture.log.delete_retained(NOW, Offset(43)).unwrap();
    let mut copy = begin(&fixture);
    assert_eq!(copy.log_end_offset(), Offset(40));
    catch_up(&mut copy, &fixture.log.reader(), 1 << 20);
    assert!(copy.producers().is_empty(), "their batches are gone");
    let producers = fixture.log.producers().clone();
    let epochs = fixture.log.shared.view().epochs.clone();
    switch(&mut fixture, copy);
    assert_eq!(*fixture.log.producers(), producers);
    assert_eq!(fixture.log.shared.view().epochs, epochs);
    assert_eq!(fixture.log.log_start_offset(), Offset(41));
    let again = fixture.append(&batch_of(7, 3, &["after the move"]));
    assert_eq!(again.first_offset, Offset(43));
    let input = RecoveryInput {
        log_start_offset: Offset(41),
        recovery_point: Offset(43),
        ..RecoveryInput::unknown()
    };
    let disk: Arc<dyn Disk> = Arc::new(fixture.disk.clone());
    let (log, _) = Log::open(disk, elsewhere(""), Arc::new(small()), &input, NOW).unwrap();
    let duplicate = { log }.append_as_leader(&batch_of(7, 3, &["after the move"]), EPOCH, NOW);
    assert!(duplicate.unwrap().duplicate, "also after a crash");
}

#[test]
fn a_log_whose_records_were_all_deleted_keeps_its_offsets() {
    let mut fixture = Fixture::new(small());
    fill(&mut fixture, 20);
    assert!(fixture.log.advance_log_start_offset(Offset(20)));
    let copy = begin(&fixture);
    switch(&mut fixture, copy);
    fill(&mut fixture, 21);
    assert_eq!(fixture.read_all(1 << 20), numbered(20..21));
    let input = RecoveryInput::unknown();
    let disk: Arc<dyn Disk> = Arc::new(fixture.disk.clone());
    let (log, _) = Log::open(disk, elsewhere(""), Arc::new(small()), &input, NOW).unwrap();
    assert_eq!(
        log.log_start_offset(),
        Offset(20),
        "even without a checkpoint"
    );
}

#[test]
fn overtaken_copy_restarts_at_the_log_start_offset() {
    let mut fixture = Fixture::new(small());
    fill(&mut fixture, 30);
    let mut copy = begin(&fixture);
    let reader = fixture.log.reader();
    let first = reader.chunk(Offset(0), 300).unwrap();
    copy.append_chunk(&first, NOW).unwrap();
    assert!(fixture.log.advance_log_start_offset(Offset(25)));
    fixture.log.delete_retained(NOW, Offset(30)).unwrap();
    let overtaken = reader.chunk(copy.log_end_offset(), 300);
    assert!(matches!(
        overtaken,
        Err(CopyError::Overtaken {
            log_start_offset: Offset(25)
        })
    ));
    copy.restart_copy(reader.copy_start().unwrap(), NOW)
        .unwrap();
    catch_up(&mut copy, &reader, 300);
    switch(&mut fixture, copy);
    assert_eq!(fixture.read_all(1 << 20), numbered(25..30));
}

#[test]
fn a_damaged_batch_is_not_copied() {
    let mut fixture = Fixture::new(small());
    fill(&mut fixture, 5);
    let mut copy = begin(&fixture);
    let mut chunk = fixture.log.reader().chunk(Offset(0), 1 << 20).unwrap();
    let mut bytes = chunk.bytes.to_vec();
    *bytes.last_mut().unwrap() ^= 1;
    chunk.bytes = bytes.into();
    let refused = copy.append_chunk(&chunk, NOW);
    assert!(matches!(refused, Err(CopyError::Damaged(_))), "{refused:?}");
    assert!(matches!(
        copy.take_over(&fixture.log),
        Err(CopyError::Damaged(_))
    ));
}

#[test]
fn copy_restarts_after_the_original_is_truncated() {
    let mut fixture = Fixture::new(small());
    fill(&mut fixture, 10);
    let mut copy = begin(&fixture);
    catch_up(&mut copy, &fixture.log.reader(), 1 << 20);
    fixture.log.truncate_to(Offset(5), NOW).unwrap();
    fill(&mut fixture, 10);
    for end in [0, 10] {
        copy.follow_truncation(&fixture.log, NOW).unwrap();
        assert_eq!(copy.log_end_offset(), Offset(end), "it restarts only once");
        catch_up(&mut copy, &fixture.log.reader(), 1 << 20);
    }
}
