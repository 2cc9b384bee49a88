//! Tests startup with unexpected files that an operator or a crash left in a log directory. The
//! broker names them in a warning, leaves them untouched and keeps running. A partition that is
//! unsafe to serve goes offline by itself.

use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use milena::model::Timestamp;
use milena::record::{BatchBuilder, Scratch, batches, records};
use rustix::process::Signal;
use tempfile::tempdir;

use crate::binary::{Client, Server, array, text};

const PRODUCE: i16 = 0;
const FETCH: i16 = 1;
const LIST_OFFSETS: i16 = 2;
const METADATA: i16 = 3;
const KAFKA_STORAGE_ERROR: i16 = 56;
const FIRST: &str = "00000000000000000000.log";

/// Sends Metadata requests until the topics have been auto-created.
fn create(client: &mut Client, topics: &[&str]) {
    for topic in topics {
        let body = [array(&[text(topic)]), vec![1]].concat();
        let name = text(topic);
        loop {
            let response = client.call(METADATA, 4, &body);
            let place = response
                .windows(name.len())
                .rposition(|part| part == name)
                .expect("the response lists the topic");
            if response[place - 2..place] == [0, 0] {
                break;
            }
        }
    }
}

/// Produces one record with `acks=all`. Returns the error code and the offset.
fn produce(client: &mut Client, topic: &str, value: &str) -> (i16, i64) {
    let mut builder = BatchBuilder::new();
    let timestamp = Timestamp(i64::try_from(value.len()).expect("short"));
    builder.append(timestamp, None, Some(value.as_bytes()), &[]);
    let batch = builder.build().expect("a batch");
    let length = i32::try_from(batch.len()).expect("small").to_be_bytes();
    let partition = [&[0; 4][..], &length, &batch].concat();
    let topics = array(&[[text(topic), array(&[partition])].concat()]);
    let head = [
        &(-1i16).to_be_bytes()[..],
        &(-1i16).to_be_bytes(),
        &10_000i32.to_be_bytes(),
    ];
    let response = client.call(PRODUCE, 7, &[head.concat(), topics].concat());
    let at = 4 + 2 + topic.len() + 4 + 4;
    let error = i16::from_be_bytes(response[at..at + 2].try_into().expect("two bytes"));
    let offset = i64::from_be_bytes(response[at + 2..at + 10].try_into().expect("eight bytes"));
    (error, offset)
}

/// Returns the values at or after offset `from`, or the error code.
fn fetch(client: &mut Client, topic: &str, from: i64) -> Result<Vec<String>, i16> {
    let mut body = Vec::new();
    for number in [-1, 0, 0, i32::MAX] {
        body.extend(i32::to_be_bytes(number));
    }
    body.push(0);
    let log_start = (-1i64).to_be_bytes();
    let offsets = [from.to_be_bytes(), log_start].concat();
    let partition = [&[0; 4][..], &offsets, &i32::MAX.to_be_bytes()].concat();
    body.extend(array(&[[text(topic), array(&[partition])].concat()]));
    // The first version whose clients know KAFKA_STORAGE_ERROR.
    let response = client.call(FETCH, 6, &body);
    let at = 4 + 4 + 2 + topic.len() + 4 + 4;
    let error = i16::from_be_bytes(response[at..at + 2].try_into().expect("two bytes"));
    if error != 0 {
        return Err(error);
    }
    let mut found = Vec::new();
    let mut scratch = Scratch::new();
    for batch in batches(&response[at + 2 + 8 + 8 + 8 + 4 + 4..]) {
        let (header, batch) = batch.expect("a batch");
        let mut reader = records(&header, batch, 1 << 20, &mut scratch).expect("records");
        while let Some(record) = reader.next().expect("a record") {
            let offset = header.base_offset.0 + i64::from(record.offset_delta);
            if offset >= from {
                let value = record.value.unwrap_or_default().to_vec();
                found.push(String::from_utf8(value).expect("text"));
            }
        }
    }
    Ok(found)
}

/// Returns the log end offset of partition 0, or the error code.
fn end(client: &mut Client, topic: &str) -> Result<i64, i16> {
    let partition = [&[0; 4][..], &(-1i64).to_be_bytes()].concat();
    let topics = array(&[[text(topic), array(&[partition])].concat()]);
    let body = [&(-1i32).to_be_bytes()[..], &topics].concat();
    let response = client.call(LIST_OFFSETS, 1, &body);
    let at = 4 + 2 + topic.len() + 4 + 4;
    match i16::from_be_bytes(response[at..at + 2].try_into().expect("two bytes")) {
        0 => Ok(i64::from_be_bytes(
            response[at + 10..at + 18].try_into().expect("eight bytes"),
        )),
        error => Err(error),
    }
}

/// Runs a broker, creates topics with three records each, and ends it with the signal `how`.
fn run_broker(dir: &Path, topics: &[&str], how: Signal) {
    let server = Server::start(dir, &[]);
    let mut client = server.connect();
    create(&mut client, topics);
    for topic in topics {
        for n in 0..3 {
            assert_eq!(produce(&mut client, topic, &format!("record {n}")), (0, n));
        }
    }
    server.signal(how);
    server.wait();
}

/// Returns every file below a directory with its contents, or its target if it is a symlink.
fn tree(path: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut found = Vec::new();
    for entry in fs::read_dir(path).expect("a directory") {
        let path = entry.expect("an entry").path();
        let kind = fs::symlink_metadata(&path)
            .expect("stat the file")
            .file_type();
        if kind.is_dir() {
            found.extend(tree(&path));
        } else if kind.is_symlink() {
            let target = fs::read_link(&path).expect("a link");
            found.push((path, target.as_os_str().as_bytes().to_vec()));
        } else {
            let bytes = fs::read(&path).expect("a file");
            found.push((path, bytes));
        }
    }
    found.sort();
    found
}

fn values(count: usize) -> Vec<String> {
    (0..count).map(|n| format!("record {n}")).collect()
}

#[test]
fn unexpected_files_are_logged_and_left_untouched_and_their_partitions_are_served() {
    let dir = tempdir().unwrap();
    let data = dir.path().join("data");
    let outside = dir.path().join("precious");
    fs::write(&outside, "not ours").unwrap();
    for how in [Signal::KILL, Signal::TERM] {
        run_broker(dir.path(), &[&format!("t{}", how.as_raw())], how);
        let topic = format!("t{}", how.as_raw());
        let partition = data.join(format!("{topic}-0"));
        let mut put = vec![
            data.join(format!("notes-{topic}.txt")),
            partition.join("README"),
            partition.join("1.log"),
            partition.join("99999999999999999999.log"),
            partition.join("00000000000000000000.log.bak"),
        ];
        // APFS rejects names that are not UTF-8.
        if !cfg!(target_os = "macos") {
            put.push(partition.join(std::ffi::OsStr::from_bytes(b"not \xff utf-8")));
            put.push(data.join(std::ffi::OsStr::from_bytes(b"\xfe-0")));
        }
        for path in &put {
            fs::write(path, "a person's").unwrap();
        }
        let directories = [data.join("somebody"), partition.join("inside")];
        for path in &directories {
            fs::create_dir(path).ok();
            fs::write(path.join("x"), "x").unwrap();
        }
        let links = [data.join(format!("{topic}-9")), partition.join("link")];
        for link in &links {
            symlink(&outside, link).unwrap();
        }
        let server = Server::start(dir.path(), &[]);
        let mut client = server.connect();
        assert_eq!(fetch(&mut client, &topic, 0), Ok(values(3)));
        assert_eq!(produce(&mut client, &topic, "record 3"), (0, 3));
        let log = server.stop();
        for path in put.iter().chain(&directories).chain(&links) {
            let name = path.file_name().unwrap().to_string_lossy();
            assert!(
                log.lines()
                    .any(|line| line.contains("WARN") && line.contains(&*name)),
                "{name} is not named in\n{log}"
            );
        }
        for path in &put {
            assert_eq!(fs::read(path).unwrap(), b"a person's", "{}", path.display());
            fs::remove_file(path).unwrap();
        }
        for link in &links {
            assert!(fs::symlink_metadata(link).unwrap().is_symlink());
            fs::remove_file(link).unwrap();
        }
        assert_eq!(fs::read_to_string(&outside).unwrap(), "not ours");
    }
}

#[test]
fn warnings_about_a_hundred_unexpected_files_are_summarized() {
    let dir = tempdir().unwrap();
    run_broker(dir.path(), &["t"], Signal::KILL);
    for n in 0..100 {
        fs::write(dir.path().join(format!("data/note {n}")), "x").unwrap();
        fs::write(dir.path().join(format!("data/t-0/note {n}")), "x").unwrap();
    }
    let server = Server::start(dir.path(), &[]);
    assert_eq!(fetch(&mut server.connect(), "t", 0), Ok(values(3)));
    let log = server.stop();
    let named = log.lines().filter(|line| line.contains("/note ")).count();
    assert!((2..=20).contains(&named), "{named}\n{log}");
    assert!(log.contains("90 more"), "{log}");
}

/// A topic name and a function that damages the directory of its partition.
type Damage = (&'static str, fn(&Path));

fn damages() -> [Damage; 6] {
    [
        ("linked", |path| {
            let elsewhere = path.with_file_name("elsewhere");
            fs::rename(path, &elsewhere).expect("damage the partition");
            symlink(&elsewhere, path).expect("damage the partition");
        }),
        ("afile", |path| {
            fs::remove_dir_all(path).expect("damage the partition");
            fs::write(path, "a file").expect("damage the partition");
        }),
        ("linkedsegment", |path| {
            let elsewhere = path.with_file_name("a segment elsewhere");
            fs::rename(path.join(FIRST), &elsewhere).expect("damage the partition");
            symlink(&elsewhere, path.join(FIRST)).expect("damage the partition");
        }),
        ("newermetadata", |path| {
            let newer = "version: 1\ntopic_id: K6EJy_rPQjG_pUpkOpoHFA\nmore: x";
            fs::write(path.join("partition.metadata"), newer).expect("damage the partition");
        }),
        ("newerepochs", |path| {
            fs::write(path.join("leader-epoch-checkpoint"), "1\n1\n0 0 more\n")
                .expect("damage the partition");
        }),
        ("newerbatches", |path| {
            let mut bytes = fs::read(path.join(FIRST)).expect("damage the partition");
            // Change the magic byte of the second batch. All three batches have the same length.
            let second = bytes.len() / 3;
            bytes[second + 16] = 3;
            fs::write(path.join(FIRST), bytes).expect("damage the partition");
        }),
    ]
}

#[test]
fn an_unsafe_partition_goes_offline_alone_and_is_not_modified() {
    let damages = damages();
    let dir = tempdir().unwrap();
    let data = dir.path().join("data");
    let topics: Vec<&str> = damages.iter().map(|(topic, _)| *topic).collect();
    run_broker(
        dir.path(),
        &[&topics[..], &["sound"]].concat(),
        Signal::KILL,
    );
    for (topic, damage) in &damages {
        damage(&data.join(format!("{topic}-0")));
    }
    let damaged_files = || {
        let mut files = tree(&data);
        files.retain(|(path, _)| {
            let path = path.to_string_lossy();
            path.contains("elsewhere") || topics.iter().any(|t| path.contains(&format!("/{t}-0")))
        });
        files
    };
    let before = damaged_files();
    for stop in [Signal::TERM, Signal::KILL] {
        let server = Server::start(dir.path(), &[]);
        let mut client = server.connect();
        for topic in &topics {
            let refused = (KAFKA_STORAGE_ERROR, -1);
            assert_eq!(produce(&mut client, topic, "no"), refused, "{topic}");
            assert_eq!(
                fetch(&mut client, topic, 0),
                Err(KAFKA_STORAGE_ERROR),
                "{topic}"
            );
            assert_eq!(end(&mut client, topic), Err(KAFKA_STORAGE_ERROR), "{topic}");
        }
        let found = fetch(&mut client, "sound", 0).unwrap();
        assert_eq!(found[..3], values(3));
        assert_eq!(produce(&mut client, "sound", "and on").0, 0);
        server.signal(stop);
        let (_, log) = server.wait();
        for topic in &topics {
            let is_logged = |line: &str| line.contains(&format!("{topic}-0 is offline"));
            assert!(log.lines().any(is_logged), "{topic}\n{log}");
        }
        assert_eq!(damaged_files(), before);
    }
}

#[test]
fn segments_copied_into_a_cleanly_closed_log_are_ignored() {
    let dir = tempdir().unwrap();
    let partition = dir.path().join("data/t-0");
    run_broker(dir.path(), &["t"], Signal::TERM);
    let foreign = ["00000000000000000001.log", "00000000000000009999.log"];
    let empty = "00000000000000000777.log";
    for name in foreign {
        fs::copy(partition.join(FIRST), partition.join(name)).unwrap();
    }
    fs::write(partition.join(empty), "").unwrap();
    let bytes = fs::read(partition.join(FIRST)).unwrap();
    let server = Server::start(dir.path(), &[]);
    let mut client = server.connect();
    assert_eq!(end(&mut client, "t"), Ok(3));
    assert_eq!(produce(&mut client, "t", "record 3"), (0, 3));
    assert_eq!(fetch(&mut client, "t", 0), Ok(values(4)));
    let log = server.stop();
    for name in foreign {
        assert!(log.contains(name), "{name}\n{log}");
        assert_eq!(fs::read(partition.join(name)).unwrap(), bytes);
    }
    assert!(log.contains(empty), "{log}");
    assert_eq!(fs::read(partition.join(empty)).unwrap(), b"");
}

#[test]
fn partially_created_and_partially_deleted_partitions_are_recovered() {
    let dir = tempdir().unwrap();
    let data = dir.path().join("data");
    let topics = ["empty", "onlytmp", "nameless", "gone", "torn", "noindexes"];
    run_broker(dir.path(), &topics, Signal::KILL);
    let clear = |topic: &str| {
        let path = data.join(format!("{topic}-0"));
        fs::remove_dir_all(&path).unwrap();
        fs::create_dir(&path).unwrap();
        path
    };
    clear("empty");
    let path = clear("onlytmp");
    fs::write(path.join("partition.metadata.tmp"), "version").unwrap();
    fs::write(path.join("leader-epoch-checkpoint.tmp"), "0\n").unwrap();
    fs::remove_file(data.join("nameless-0/partition.metadata")).unwrap();
    fs::remove_dir_all(data.join("gone-0")).unwrap();
    let torn = data.join("torn-0").join(FIRST);
    let length = fs::metadata(&torn).unwrap().len();
    fs::File::options()
        .write(true)
        .open(&torn)
        .unwrap()
        .set_len(length - 1)
        .unwrap();
    for name in ["index", "timeindex"] {
        let name = FIRST.replace("log", name);
        fs::remove_file(data.join("noindexes-0").join(name)).unwrap();
    }
    let hex = "0123456789abcdef0123456789abcdef";
    let deleted = data.join(format!("old-3.{hex}-delete"));
    let stray = data.join(format!("old-4.{hex}-stray"));
    for path in [&deleted, &stray] {
        fs::create_dir(path).unwrap();
        fs::write(path.join(FIRST), "x").unwrap();
    }
    let server = Server::start(dir.path(), &[]);
    let mut client = server.connect();
    let lost = |topic| ["empty", "onlytmp", "gone"].contains(&topic);
    for topic in topics {
        let kept = match topic {
            "torn" => 2,
            topic if lost(topic) => 0,
            _ => 3,
        };
        assert_eq!(end(&mut client, topic), Ok(kept), "{topic}");
        let value = format!("record {kept}");
        assert_eq!(produce(&mut client, topic, &value), (0, kept), "{topic}");
        let all = values(usize::try_from(kept).unwrap() + 1);
        assert_eq!(fetch(&mut client, topic, 0), Ok(all), "{topic}");
    }
    let log = server.stop();
    assert!(log.contains("-stray was set aside"), "{log}");
    assert!(log.contains("torn-0: "), "{log}");
    assert!(stray.join(FIRST).exists());
    assert!(!deleted.exists());
    for topic in topics {
        let path = data.join(format!("{topic}-0/partition.metadata"));
        assert!(path.exists(), "{topic}");
    }
}

#[test]
fn recovery_after_a_kill_is_logged_and_loses_no_acknowledged_record() {
    let dir = tempdir().unwrap();
    let overrides = [
        "num.recovery.threads.per.data.dir=2",
        "log.segment.bytes=1048576",
        "log.index.interval.bytes=100",
    ];
    let mut count = 0;
    for run in 0..3 {
        let server = Server::start(dir.path(), &overrides);
        let mut client = server.connect();
        create(&mut client, &["t"]);
        for _ in 0..30 {
            let value = format!("record {count}");
            assert_eq!(produce(&mut client, "t", &value), (0, count));
            count += 1;
        }
        server.signal(Signal::KILL);
        let (_, log) = server.wait();
        let is_logged = log.contains("1 of them recovered");
        assert_eq!(is_logged, run > 0, "{log}");
    }
    let server = Server::start(dir.path(), &overrides);
    let found = fetch(&mut server.connect(), "t", 0);
    assert_eq!(found, Ok(values(usize::try_from(count).unwrap())));
    let log = server.stop();
    let is_logged = |line: &str| {
        line.contains("opened 1 partitions in")
            && line.contains("after an unclean shutdown, 1 of them recovered")
    };
    assert!(log.lines().any(is_logged), "{log}");
    let server = Server::start(dir.path(), &overrides);
    assert_eq!(end(&mut server.connect(), "t"), Ok(count));
    let log = server.stop();
    assert!(log.contains("ms after a clean shutdown\n"), "{log}");
}
