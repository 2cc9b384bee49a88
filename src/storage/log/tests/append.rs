use super::*;

#[test]
fn files_are_created_by_the_first_append() {
    let topic_id = TopicId::from_random([7; 16]);
    let mut fixture = Fixture::new(small());
    let input = RecoveryInput {
        topic_id: Some(topic_id),
        ..RecoveryInput::unknown()
    };
    fixture.reopen(&input);
    fixture.log.assign_epoch(LeaderEpoch(2));
    assert!(!fixture.disk.exists(&directory()).unwrap());
    assert_eq!(fixture.log.open_files(), 0);

    fixture.write(&["first"]);
    assert_eq!(
        fixture.names(),
        [
            "00000000000000000000.index",
            "00000000000000000000.log",
            "00000000000000000000.timeindex",
            "leader-epoch-checkpoint",
            "partition.metadata",
        ]
    );
    let text = fixture
        .disk
        .read_file(&path("leader-epoch-checkpoint"), 100)
        .unwrap();
    assert_eq!(
        text, b"0\n1\n3 0\n",
        "a leader epoch without records leaves no trace"
    );
    let text = fixture.disk.read_file(&path("partition.metadata"), 100);
    assert!(
        String::from_utf8(text.unwrap())
            .unwrap()
            .contains(&topic_id.to_string())
    );
}

#[test]
fn append_rewrites_only_the_offset_and_epoch_prefix() {
    let mut fixture = Fixture::new(small());
    fixture.write(&["a", "b"]);
    let sent = batch(&["c"]);
    let appended = fixture.append(&sent);
    assert_eq!(
        (appended.first_offset, appended.last_offset),
        (Offset(2), Offset(2))
    );
    let plan = fixture
        .log
        .reader()
        .plan(Offset(2), 1000, Offset(3), true)
        .unwrap();
    let stored = bytes_of(&plan);
    let header = BatchHeader::parse(&stored).unwrap();
    assert_eq!(header.base_offset, Offset(2));
    assert_eq!(header.partition_leader_epoch, EPOCH);
    assert_eq!(stored[16..], sent.bytes[16..]);
}

#[test]
fn idle_log_closes_its_files_and_reopens_them_on_demand() {
    let mut fixture = Fixture::new(small());
    fill(&mut fixture, 5);
    assert!(fixture.log.open_files() > 0);
    fixture.log.close_idle().unwrap();
    assert_eq!(fixture.log.open_files(), 0);
    fill(&mut fixture, 10);
    assert_eq!(fixture.read_all(1000), numbered(0..10));
}

#[test]
fn duplicate_batch_returns_its_original_offset() {
    let mut fixture = Fixture::new(small());
    fixture.append(&batch_of(7, 0, &["a", "b"]));
    fixture.append(&batch_of(7, 2, &["c"]));
    let again = fixture.append(&batch_of(7, 0, &["a", "b"]));
    assert!(again.duplicate);
    assert_eq!(again.first_offset, Offset(0));
    assert_eq!(fixture.log.log_end_offset(), Offset(3));
    let gap = fixture
        .log
        .append_as_leader(&batch_of(7, 5, &["x"]), EPOCH, NOW);
    assert!(matches!(gap, Err(AppendError::Sequence(_))));
}

#[test]
fn a_segment_is_rolled_before_it_grows_too_large() {
    let mut fixture = Fixture::new(small());
    let rolled = (0..30)
        .filter(|n| fixture.write(&[&format!("value {n}")]).rolled)
        .count();
    assert_eq!(rolled + 1, fixture.log.segments());
    for entry in fixture.disk.list(&directory()).unwrap() {
        assert!(entry.length <= 1000, "{entry:?}");
    }
    assert!(
        fixture
            .names()
            .iter()
            .any(|name| name.ends_with(".snapshot"))
    );
    assert_eq!(fixture.read_all(300), numbered(0..30));
}

#[test]
fn batch_larger_than_a_segment_is_rejected() {
    let mut fixture = Fixture::new(small());
    let large = "x".repeat(1000);
    let refused = fixture.log.append_as_leader(&batch(&[&large]), EPOCH, NOW);
    assert!(matches!(
        refused,
        Err(AppendError::LargerThanSegment { .. })
    ));
    assert_eq!(fixture.log.log_end_offset(), Offset(0));
}

#[test]
fn segment_is_rolled_after_segment_ms() {
    let mut fixture = Fixture::new(LogConfig {
        segment_ms: 100,
        ..LogConfig::default()
    });
    fixture.append(&batch_at(&["a"], 1000));
    assert!(!fixture.append(&batch_at(&["b"], 1100)).rolled);
    assert!(fixture.append(&batch_at(&["c"], 1101)).rolled);
    fixture.close_and_reopen();
    assert!(!fixture.append(&batch_at(&["d"], 1200)).rolled);
    assert!(fixture.append(&batch_at(&["e"], 1202)).rolled);
}

#[test]
fn jitter_lets_segments_roll_earlier_but_never_later() {
    let roll_after = |random| {
        let config = Arc::new(LogConfig {
            segment_ms: 1000,
            segment_jitter_ms: 500,
            ..LogConfig::default()
        });
        let input = RecoveryInput {
            random,
            ..RecoveryInput::unknown()
        };
        let (mut log, _) = open(&MemoryDisk::new(), &config, &input);
        let mut append = |at| {
            log.append_as_leader(&batch_at(&["x"], at), EPOCH, NOW)
                .unwrap()
        };
        append(0);
        (0..=1001).find(|at| append(*at).rolled).unwrap()
    };
    let found: Vec<i64> = (0..8).map(roll_after).collect();
    assert!(
        found.iter().all(|at| (500..=1001).contains(at)),
        "{found:?}"
    );
    assert!(found.iter().any(|at| *at != found[0]), "{found:?}");
}

#[test]
fn a_full_index_rolls_the_segment() {
    let mut fixture = Fixture::new(LogConfig {
        index_interval_bytes: 0,
        index_bytes_max: 80,
        ..LogConfig::default()
    });
    for n in 0..100 {
        fixture.append(&batch_at(&["x"], n));
    }
    assert!(fixture.log.segments() > 10);
    fixture.log.close().unwrap();
    for entry in fixture.disk.list(&directory()).unwrap() {
        if entry.name.ends_with("index") {
            assert!(entry.length <= 80, "{entry:?}");
        }
    }
}

#[test]
fn indexes_match_kafka_format() {
    let mut fixture = Fixture::new(LogConfig {
        index_interval_bytes: 150,
        ..LogConfig::default()
    });
    // Each batch has 69 bytes, and an entry is added after more than 150 bytes.
    for timestamp in [10, 30, 20, 40, 50, 45, 44] {
        fixture.append(&batch_at(&["x"], timestamp));
    }
    fixture.log.close().unwrap();
    let index = fixture
        .disk
        .read_file(&path("00000000000000000000.index"), 100);
    let expected: Vec<u8> = [3_i32, 3 * 69, 6, 6 * 69]
        .into_iter()
        .flat_map(i32::to_be_bytes)
        .collect();
    assert_eq!(index.unwrap(), expected);
    let times = fixture
        .disk
        .read_file(&path("00000000000000000000.timeindex"), 100);
    let entry = |timestamp: i64, offset: i32| {
        let mut bytes = timestamp.to_be_bytes().to_vec();
        bytes.extend_from_slice(&offset.to_be_bytes());
        bytes
    };
    assert_eq!(times.unwrap(), [entry(40, 3), entry(50, 4)].concat());
}

#[test]
fn flush_covers_everything_appended_before_it() {
    let mut fixture = Fixture::new(LogConfig {
        flush_messages: 3,
        ..LogConfig::default()
    });
    fixture.write(&["a"]);
    fixture.write(&["b"]);
    assert!(!fixture.log.flush_is_due(NOW));
    fixture.write(&["c"]);
    assert!(fixture.log.flush_is_due(NOW));
    let job = fixture.log.flush_job().unwrap();
    let done = job.run().unwrap();
    fixture.write(&["d"]);
    assert_eq!(done.upto, Offset(3));
    fixture.log.flushed(&done);
    assert_eq!(fixture.log.recovery_point(), Offset(3));
    assert_eq!(fixture.log.unflushed_messages(), 1);

    fixture.disk.lose_power(&mut |_, _| 0);
    let report = fixture.kill_and_reopen();
    assert_eq!(report.bytes_cut, 0);
    assert_eq!(fixture.log.log_end_offset(), Offset(3));
}

#[test]
fn flush_is_due_after_flush_ms() {
    let mut fixture = Fixture::new(LogConfig {
        flush_ms: 500,
        ..LogConfig::default()
    });
    fixture.write(&["a"]);
    assert!(!fixture.log.flush_is_due(Timestamp(NOW.0 + 499)));
    assert!(fixture.log.flush_is_due(Timestamp(NOW.0 + 500)));
    fixture.flush();
    assert!(!fixture.log.flush_is_due(Timestamp(NOW.0 + 5000)));
}

#[test]
fn a_follower_keeps_the_leaders_offsets_and_epochs() {
    let mut fixture = Fixture::new(small());
    let sent = |base: i64, epoch: i32| {
        let mut builder = BatchBuilder::new()
            .base_offset(Offset(base))
            .leader_epoch(LeaderEpoch(epoch));
        builder.append(NOW, None, Some(b"x"), &[]);
        builder.build().unwrap()
    };
    let mut bytes = [sent(5, 1), sent(9, 2)].concat();
    bytes.extend_from_slice(&sent(10, 2)[..30]);
    let appended = fixture
        .log
        .append_as_follower(&bytes, NOW)
        .unwrap()
        .unwrap();
    assert_eq!(
        (appended.first_offset, appended.last_offset),
        (Offset(5), Offset(9))
    );
    let reader = fixture.log.reader();
    assert_eq!(
        reader.end_offset_for_epoch(LeaderEpoch(1)),
        Some((LeaderEpoch(1), Offset(9)))
    );
    let again = fixture.log.append_as_follower(&bytes, NOW);
    assert!(matches!(again, Err(AppendError::OutOfOrder { .. })));
    bytes[100] ^= 1;
    let mut fresh = Fixture::new(small());
    let damaged = fresh.log.append_as_follower(&bytes, NOW);
    assert!(matches!(damaged, Err(AppendError::Damaged(_))));
}

#[test]
fn truncated_offsets_are_assigned_again() {
    let mut fixture = Fixture::new(small());
    fill(&mut fixture, 50);
    fixture.append(&batch_of(9, 0, &["value 50"]));
    let flush = fixture.log.flush_job().unwrap();
    let deleted = fixture.log.truncate_to(Offset(20), NOW).unwrap();
    assert!(!deleted.is_empty());
    assert_eq!(fixture.log.log_end_offset(), Offset(20));
    assert!(fixture.log.producers().get(ProducerId(9)).is_none());
    assert_eq!(fixture.read_all(500), numbered(0..20));
    // A flush from before the truncation does not cover later appends.
    fill(&mut fixture, 60);
    fixture.log.flushed(&flush.run().unwrap());
    assert!(fixture.log.recovery_point() <= Offset(20));
    assert_eq!(fixture.read_all(500), numbered(0..60));
    fixture.close_and_reopen();
    assert_eq!(fixture.read_all(500), numbered(0..60));

    fixture.log.truncate_fully(Offset(100)).unwrap();
    assert_eq!(fixture.write(&["x"]).first_offset, Offset(100));
    assert_eq!(fixture.read_all(500), [(100, "x".to_owned())]);
}

#[test]
fn log_on_the_real_file_system_survives_kills_and_clean_shutdowns() {
    use crate::disk::SystemDisk;
    let directory = tempfile::tempdir().unwrap();
    let config = Arc::new(small());
    let open = |input: &RecoveryInput| {
        let path = directory.path().join("topic-0");
        let disk = Arc::new(SystemDisk);
        Log::open(disk, path, Arc::clone(&config), input, NOW)
            .unwrap()
            .0
    };
    let mut log = open(&RecoveryInput::unknown());
    for round in 0..3 {
        for _ in 0..20 {
            log.append_as_leader(&batch(&["x"]), EPOCH, NOW).unwrap();
        }
        let done = log.flush_job().unwrap().run().unwrap();
        log.flushed(&done);
        let clean_shutdown = round == 1;
        if clean_shutdown {
            log.close().unwrap();
        }
        log = open(&RecoveryInput {
            clean_shutdown,
            ..RecoveryInput::unknown()
        });
    }
    assert_eq!(log.log_end_offset(), Offset(60));
    let reader = log.reader();
    let mut from = Offset(0);
    while from < Offset(60) {
        let plan = reader.plan(from, 500, Offset(60), true).unwrap();
        assert_eq!(headers_of(&plan)[0].base_offset, from);
        from = plan.next_offset();
    }
}
