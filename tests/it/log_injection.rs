//! Tests that client-supplied strings cannot inject lines into the log, of the real binary or of a
//! program that embeds a broker.

use std::io::{Read, Write};
use std::sync::Mutex;

use log::{LevelFilter, Log, Metadata, Record};
use milena::storage::disk::MemoryDisk;
use tempfile::tempdir;

use crate::binary::{Client, Server, array, text};
use crate::embedded::{Embedded, End};

/// A fake log line, terminal escapes, a line separator and a bidirectional override.
const FORGED: &str =
    "x\n2001-01-01T00:00:00.000Z ERROR milena all is lost\u{1b}[2J\u{9b}2J\r\u{2028}\u{202e}";
const MARK: &str = "all is lost";

/// The log messages of this process that contain the forged text.
static MESSAGES: Mutex<Vec<String>> = Mutex::new(Vec::new());

struct CapturingLogger;

impl Log for CapturingLogger {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target().starts_with("milena")
    }

    fn log(&self, record: &Record<'_>) {
        if self.enabled(record.metadata()) {
            let message = record.args().to_string();
            if message.contains(MARK) {
                MESSAGES.lock().expect("no panic").push(message);
            }
        }
    }

    fn flush(&self) {}
}

/// Encodes a compact string, as flexible request versions use.
fn compact(value: &str) -> Vec<u8> {
    let length = u8::try_from(value.len() + 1).expect("short");
    [&[length], value.as_bytes()].concat()
}

/// Returns requests with the forged text in every string field: API key, version, the header's
/// tagged fields, and body.
fn requests() -> Vec<(i16, i16, &'static [u8], Vec<u8>)> {
    let forged = || text(FORGED);
    let topic = |name: &str, configs: &[Vec<u8>]| {
        [
            text(name),
            vec![0, 0, 0, 1, 0, 1],
            array(&[]),
            array(configs),
        ]
        .concat()
    };
    let config = [forged(), forged()].concat();
    let topics = [
        topic(FORGED, &[]),
        topic("a_b.c", std::slice::from_ref(&config)),
    ];
    let milliseconds = 1000i32.to_be_bytes().to_vec();
    let protocol = [forged(), vec![0, 0, 0, 0]].concat();
    let join = [
        forged(),
        10_000i32.to_be_bytes().to_vec(),
        milliseconds.clone(),
        text(""),
        forged(),
        array(&[protocol]),
    ];
    let logger = [
        vec![8],
        text("1"),
        array(&[[forged(), vec![0], forged()].concat()]),
    ];
    let expression = [compact(FORGED), compact("member"), vec![0; 4], vec![0, 0]];
    let expression = [
        expression.concat(),
        milliseconds.clone(),
        vec![0],
        compact(FORGED),
    ];
    let none: &[u8] = &[];
    let tags: &[u8] = &[0];
    vec![
        (3, 4, none, [array(&[forged()]), vec![1]].concat()),
        (10, 1, none, [forged(), vec![2]].concat()),
        (10, 1, none, [forged(), vec![0]].concat()),
        (11, 2, none, join.concat()),
        (13, 1, none, [forged(), forged()].concat()),
        (
            18,
            3,
            tags,
            [compact(FORGED), compact(FORGED), vec![0]].concat(),
        ),
        (
            19,
            2,
            none,
            [array(&topics), milliseconds, vec![0]].concat(),
        ),
        (20, 1, none, [array(&[forged()]), vec![0, 0, 0, 9]].concat()),
        (44, 0, none, [array(&[logger.concat()]), vec![0]].concat()),
        (
            68,
            1,
            tags,
            [expression.concat(), compact(FORGED), vec![1, 0]].concat(),
        ),
        (77, 0, none, forged()),
    ]
}

/// Sends each request on its own connection and waits for a response or a close.
fn send_all(connect: impl Fn() -> Client) {
    for (key, version, tags, body) in requests() {
        let head = [key.to_be_bytes(), version.to_be_bytes()].concat();
        let frame = [&head, &[0, 0, 0, 7][..], &text(FORGED), tags, &body].concat();
        let size = i32::try_from(frame.len()).expect("small").to_be_bytes();
        let mut client = connect();
        client
            .0
            .write_all(&[&size, &frame[..]].concat())
            .expect("write the request");
        // In either case the broker has logged the request by then.
        let _ = client.0.read(&mut [0; 4]);
    }
}

fn is_one_line(message: &str) -> bool {
    let moves = |letter: char| letter.is_control() || "\u{2028}\u{202e}".contains(letter);
    !message.contains(moves)
}

#[test]
fn a_client_cannot_inject_lines_into_the_server_log() {
    let dir = tempdir().expect("a directory");
    let server = Server::start(dir.path(), &["auto.create.topics.enable=true"]);
    send_all(|| server.connect());
    let log = server.stop();
    assert!(
        log.contains(MARK),
        "the forged text was never logged: {log}"
    );
    for line in log.lines() {
        let line = line.strip_prefix('\t').unwrap_or(line);
        assert!(is_one_line(line), "{line:?}");
        assert!(!line.starts_with("2001"), "{line:?}");
    }
}

#[test]
fn a_client_cannot_inject_lines_into_the_log_of_an_embedding_program() {
    log::set_boxed_logger(Box::new(CapturingLogger)).expect("no other test has a logger");
    log::set_max_level(LevelFilter::Trace);
    let broker = Embedded::start(&MemoryDisk::new(), "1");
    send_all(|| broker.client());
    broker.end(End::Stopped);
    let messages = MESSAGES.lock().expect("no panic");
    assert!(!messages.is_empty());
    for message in &*messages {
        assert!(is_one_line(message), "{message:?}");
        assert!(message.chars().count() < 2000, "{message:?}");
    }
}
