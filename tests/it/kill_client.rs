//! A minimal blocking client that tolerates the loss of its broker at any moment. Used by `kill`.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, UNIX_EPOCH};

use milena::model::{ProducerEpoch, ProducerId, Timestamp};
use milena::record::{BatchBuilder, Scratch, batches, records, verify_crc};

use crate::binary::{array, request, text};
use crate::history::{Key, Value};

const PRODUCE: i16 = 0;
const FETCH: i16 = 1;
const INIT_PRODUCER_ID: i16 = 22;
const TIMEOUT: Duration = Duration::from_secs(60);
/// Bytes added to each value so that segments roll regularly.
pub(crate) const PADDING: usize = 400;

/// The result of a Produce request.
pub(crate) enum ProduceResult {
    /// The offset of the first record.
    Stored(i64),
    /// The error code.
    Refused(i16),
}

/// One partition of a Fetch response.
pub(crate) struct Fetched {
    pub(crate) error: i16,
    pub(crate) high_watermark: i64,
    pub(crate) last_stable: i64,
    pub(crate) log_start: i64,
    /// The records at or after the requested offset.
    pub(crate) records: Vec<(i64, Value)>,
}

/// A connection to the broker. It must be discarded after an error.
pub(crate) struct Connection(TcpStream);

/// A cursor that reads big-endian integers from a response.
struct Cursor<'a>(&'a [u8]);

impl Cursor<'_> {
    fn take<const N: usize>(&mut self) -> [u8; N] {
        let (word, rest) = self.0.split_first_chunk().expect("long enough");
        self.0 = rest;
        *word
    }

    fn i16(&mut self) -> i16 {
        i16::from_be_bytes(self.take())
    }

    fn i32(&mut self) -> i32 {
        i32::from_be_bytes(self.take())
    }

    fn i64(&mut self) -> i64 {
        i64::from_be_bytes(self.take())
    }
}

impl Connection {
    pub(crate) fn open(address: SocketAddr) -> io::Result<Connection> {
        let stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_nodelay(true)?;
        Ok(Connection(stream))
    }

    fn call(&mut self, key: i16, version: i16, body: &[u8]) -> io::Result<Vec<u8>> {
        self.0.write_all(&request(key, version, body))?;
        let mut size = [0; 4];
        self.0.read_exact(&mut size)?;
        let size = usize::try_from(i32::from_be_bytes(size)).expect("a size");
        let mut response = vec![0; size];
        self.0.read_exact(&mut response)?;
        Ok(response.split_off(4))
    }

    /// Requests a producer id for an idempotent producer. Its epoch is 0.
    pub(crate) fn new_producer(&mut self) -> io::Result<i64> {
        let body = [&(-1i16).to_be_bytes()[..], &60_000i32.to_be_bytes()].concat();
        let response = self.call(INIT_PRODUCER_ID, 0, &body)?;
        let mut cursor = Cursor(&response[4..]);
        match cursor.i16() {
            0 => Ok(cursor.i64()),
            error => Err(io::Error::other(format!("error {error}"))),
        }
    }

    /// Produces one batch with `acks=all`. `producer` is an idempotent producer's id and sequence.
    pub(crate) fn produce(
        &mut self,
        key: Key,
        values: &[Value],
        producer: Option<(i64, i32)>,
    ) -> io::Result<ProduceResult> {
        let mut builder = BatchBuilder::new();
        if let Some((id, sequence)) = producer {
            builder = builder.producer(ProducerId(id), ProducerEpoch(0), sequence);
        }
        // Use the real time, because the broker expires producer state by batch timestamps.
        let now = UNIX_EPOCH
            .elapsed()
            .expect("the clock is after 1970")
            .as_millis();
        let now = Timestamp(i64::try_from(now).expect("fits in i64"));
        for value in values {
            let value = [&value.to_be_bytes()[..], &[7; PADDING]].concat();
            builder.append(now, None, Some(&value), &[]);
        }
        let batch = builder.build().expect("a batch");
        let length = i32::try_from(batch.len()).expect("small").to_be_bytes();
        let partition = [&key.to_be_bytes()[..], &length, &batch].concat();
        let topic = [text("t"), array(&[partition])].concat();
        let no_transaction = (-1i16).to_be_bytes();
        let acks = (-1i16).to_be_bytes();
        let head = [&no_transaction[..], &acks, &30_000i32.to_be_bytes()].concat();
        let response = self.call(PRODUCE, 7, &[head, array(&[topic])].concat())?;
        // One topic, its name, one partition, its index.
        let mut cursor = Cursor(&response[4 + 3 + 4 + 4..]);
        Ok(match cursor.i16() {
            0 => ProduceResult::Stored(cursor.i64()),
            error => ProduceResult::Refused(error),
        })
    }

    /// Fetches from offset `from`, waiting briefly for records.
    pub(crate) fn fetch(&mut self, key: Key, from: i64) -> io::Result<Fetched> {
        let mut body = Vec::new();
        // replica_id, max_wait_ms, min_bytes, max_bytes.
        for number in [-1, 50, 1, 1 << 20] {
            body.extend(i32::to_be_bytes(number));
        }
        body.push(0);
        let place = [from.to_be_bytes(), (-1i64).to_be_bytes()].concat();
        let partition = [&key.to_be_bytes()[..], &place, &(1i32 << 20).to_be_bytes()].concat();
        body.extend(array(&[[text("t"), array(&[partition])].concat()]));
        let response = self.call(FETCH, 5, &body)?;
        // Throttle time, one topic, its name, one partition, its index.
        let mut cursor = Cursor(&response[4 + 4 + 3 + 4 + 4..]);
        let mut fetched = Fetched {
            error: cursor.i16(),
            high_watermark: cursor.i64(),
            last_stable: cursor.i64(),
            log_start: cursor.i64(),
            records: Vec::new(),
        };
        let aborted = cursor.i32();
        assert!(aborted <= 0, "unexpected aborted transactions");
        if cursor.i32() > 0 {
            fetched.records = values(cursor.0, from);
        }
        Ok(fetched)
    }
}

/// Decodes the complete batches and returns the offsets and values at or after `from`.
pub(crate) fn values(bytes: &[u8], from: i64) -> Vec<(i64, Value)> {
    let mut found = Vec::new();
    let mut scratch = Scratch::new();
    for batch in batches(bytes) {
        let Ok((header, batch)) = batch else {
            break;
        };
        assert!(
            verify_crc(batch),
            "CRC mismatch at offset {}",
            header.base_offset
        );
        let mut reader = records(&header, batch, 1 << 20, &mut scratch).expect("records");
        while let Some(record) = reader.next().expect("a record") {
            let offset = header.base_offset.0 + i64::from(record.offset_delta);
            let value = record.value.and_then(|value| value.first_chunk());
            let value = Value::from_be_bytes(*value.expect("eight bytes"));
            found.push((offset, value));
        }
    }
    found.retain(|(offset, _)| *offset >= from);
    found
}
