//! Tests corruption in an old segment with the real binary: `milena storage verify` reports it,
//! fetches fail with CORRUPT_MESSAGE, and the records are served again once the file is restored.

use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;

use milena::model::Timestamp;
use milena::record::{BatchBuilder, batches};

use crate::binary::{Client, Server, array, text, wait_until};
use crate::embedded::auto_create_topic;
use crate::workspace::Workspace;

const PRODUCE: i16 = 0;
const FETCH: i16 = 1;
const CORRUPT_MESSAGE: i16 = 2;
/// A timestamp in the future, so that time-based retention keeps the records.
const WRITTEN: Timestamp = Timestamp(4_000_000_000_000);
const OVERRIDES: [&str; 4] = [
    "log.segment.bytes=1048576",
    "log.message.timestamp.after.max.ms=9223372036854775807",
    "milena.scrub.interval.ms=500",
    "milena.scrub.max.bytes.per.second=1000000000",
];

/// Appends a batch of one large record.
fn produce(client: &mut Client, letter: u8) {
    let mut builder = BatchBuilder::new();
    builder.append(WRITTEN, None, Some(&vec![letter; 300_000]), &[]);
    let batch = builder.build().expect("a batch");
    let length = i32::try_from(batch.len()).expect("small").to_be_bytes();
    let partition = [&[0; 4][..], &length, &batch].concat();
    let topic = [text("t"), array(&[partition])].concat();
    let head = [
        &(-1i16).to_be_bytes()[..],
        &(-1i16).to_be_bytes(),
        &10_000i32.to_be_bytes(),
    ];
    let response = client.call(PRODUCE, 7, &[head.concat(), array(&[topic])].concat());
    assert_eq!(response[4 + 3 + 4 + 4..][..2], [0, 0]);
}

/// Fetches at least one batch and at most 500 kB from offset `from`. Returns the error code and the
/// base offsets of the first and the last batch.
fn fetch(client: &mut Client, from: i64) -> (i16, Option<(i64, i64)>) {
    let mut body = Vec::new();
    for number in [-1, 0, 0, 500_000] {
        body.extend(i32::to_be_bytes(number));
    }
    body.push(0);
    let partition = [&[0; 4][..], &from.to_be_bytes(), &500_000i32.to_be_bytes()].concat();
    body.extend(array(&[[text("t"), array(&[partition])].concat()]));
    let response = client.call(FETCH, 4, &body);
    // Throttle time, one topic, its name, one partition, its index.
    let at = 4 + 4 + 3 + 4 + 4;
    let error = i16::from_be_bytes(response[at..at + 2].try_into().expect("two bytes"));
    // Skip two offsets, the empty or null list of aborted transactions, and the length.
    let records = response.get(at + 2 + 16 + 4 + 4..).unwrap_or_default();
    let offsets: Vec<i64> = batches(records)
        .map(|batch| batch.expect("a batch").0.base_offset.0)
        .collect();
    let range = offsets.first().copied().zip(offsets.last().copied());
    (error, range)
}

/// Runs `milena storage verify`. Returns its exit code and output.
fn verify(directory: &Path) -> (Option<i32>, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_milena"))
        .args(["storage", "verify"])
        .arg(directory)
        .output()
        .expect("run the command");
    let text = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8(text).expect("text"))
}

fn flip_bit(file: &Path, position: u64) {
    let file = std::fs::File::options()
        .read(true)
        .write(true)
        .open(file)
        .expect("a segment");
    let mut byte = [0];
    file.read_exact_at(&mut byte, position).expect("a byte");
    file.write_all_at(&[byte[0] ^ 4], position).expect("a byte");
}

/// Checks that `milena consume` fails at the damaged offset 1, or skips it if asked to.
fn check_consume_command(server: &Server) {
    let consume = |option| {
        let address = server.address("PLAINTEXT");
        let line =
            format!("consume t --until-end --timeout-ms 20000 --format %o, -b {address} {option}");
        Workspace::new().run(line.trim_end())
    };
    assert_eq!(
        consume("")
            .expect(1, &["t-0: cannot read records at offset 1"])
            .stdout,
        "0,"
    );
    let skipping = consume("--skip-message-on-error");
    assert_eq!(
        skipping.expect(0, &["from offset 1"]).stdout,
        "0,2,3,4,5,6,7,"
    );
    assert_eq!(
        consume("--skip-message-on-error --last 9")
            .expect(0, &[])
            .stdout,
        "0,2,3,4,5,6,7,"
    );
}

#[test]
fn corruption_in_an_old_segment_is_reported_until_the_file_is_restored() {
    let dir = tempfile::tempdir().expect("a directory");
    let data = dir.path().join("data");
    let server = Server::start(dir.path(), &OVERRIDES);
    let mut client = server.connect();
    auto_create_topic(&mut client);
    // Three batches fit in a segment.
    for letter in b'a'..=b'h' {
        produce(&mut client, letter);
    }
    let (status, output) = verify(&data);
    assert_eq!(status, Some(2), "{output}");
    assert!(output.contains("is in use by a broker"), "{output}");
    server.stop();
    let (status, output) = verify(&data);
    assert_eq!(status, Some(0), "{output}");
    assert!(output.contains("8 records"), "{output}");

    let segment = data.join("t-0").join("00000000000000000000.log");
    flip_bit(&segment, 400_000);
    for directory in [&data, &data.join("t-0")] {
        let (status, output) = verify(directory);
        assert_eq!(status, Some(1), "{output}");
        let place = format!(
            "damaged: {}, bytes 300072 to 600144, offsets 1 to 2: ",
            segment.canonicalize().expect("the file exists").display()
        );
        assert!(output.contains(&place), "{place} is not in {output}");
        assert!(output.contains("1 damaged place,"), "{output}");
    }

    let server = Server::start(dir.path(), &OVERRIDES);
    let mut client = server.connect();
    let corrupt = (CORRUPT_MESSAGE, None);
    wait_until("the scrubber to find the corruption", || {
        (fetch(&mut client, 1) == corrupt).then_some(())
    });
    assert_eq!(fetch(&mut client, 0), (0, Some((0, 0))));
    assert_eq!(fetch(&mut client, 2), (0, Some((2, 2))));
    assert_eq!(fetch(&mut client, 3), (0, Some((3, 3))));
    check_consume_command(&server);
    // The corruption is remembered across a restart, and cleared when the byte is restored.
    server.stop();
    let server = Server::start(dir.path(), &OVERRIDES);
    let mut client = server.connect();
    assert_eq!(fetch(&mut client, 1), corrupt);
    flip_bit(&segment, 400_000);
    wait_until("the scrubber to notice the repair", || {
        (fetch(&mut client, 1) == (0, Some((1, 1)))).then_some(())
    });
    let log = server.stop();
    assert!(log.contains("bytes 300072 to 600144 are damaged"), "{log}");
    assert!(!log.contains("is not a file of this broker"), "{log}");
    let (status, output) = verify(&data);
    assert_eq!(status, Some(0), "{output}");
}

#[test]
fn verify_finds_damage_in_the_copy_of_a_deleted_topic() {
    let workspace = Workspace::new();
    let server = Server::start(&workspace.path(""), &[]);
    workspace.write("lines", "tea\n");
    for line in ["produce t lines", "topics delete t --yes"] {
        let address = server.address("PLAINTEXT");
        workspace
            .run(&format!("{line} -b {address}"))
            .expect(0, &[]);
    }
    server.stop();
    let data = workspace.path("data");
    let entries = std::fs::read_dir(&data).expect("the directory");
    let mut paths = entries.map(|entry| entry.expect("an entry").path());
    let copy = paths.find(|path| path.to_string_lossy().ends_with("-retained"));
    assert_eq!(verify(&data).0, Some(0));
    flip_bit(&copy.expect("a copy").join("00000000000000000000.log"), 65);
    let (status, output) = verify(&data);
    assert_eq!(status, Some(1), "{output}");
}

#[test]
fn verify_rejects_a_path_that_is_not_a_log_directory() {
    let dir = tempfile::tempdir().expect("a directory");
    let (status, output) = verify(dir.path());
    assert_eq!(status, Some(2));
    assert!(
        output.contains("is neither a log directory nor a partition directory"),
        "{output}"
    );
    let (status, _) = verify(&dir.path().join("nothing"));
    assert_eq!(status, Some(2));
}
