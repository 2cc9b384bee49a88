//! `milena dump-log`, the equivalent of `kafka-dump-log.sh`.
//!
//! It never modifies a file, and prints a damaged file as far as it is readable.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use clap::Args;

use super::session::Format;
use super::{dump_records, fail, print_part};
use crate::client_properties::read_file;
use crate::dump_records::BATCH_BYTES_MAX;
use milena_client::internal_records::{Decoded, Fields, InternalTopic};
use milena_storage::disk::{Disk, SystemDisk};
use milena_storage::journal::JOURNAL_FILE;
use milena_storage::producer_state::decode_snapshot;
use milena_storage::transaction_index::AbortedTransaction;
use milena_storage::verify::{Weight, verify_partition};
use milena_wire::model::shown;
use milena_wire::record::{
    BatchHeader, Codec, ControlType, EndTransactionMarker, HEADER_SIZE, RecordFault, RecordView,
    Scratch, TimestampType, batches, next_sequence, records, verify_crc,
};

/// The maximum number of characters printed for a key or value.
const CHARS_MAX: usize = 1 << 20;

/// The arguments of `milena dump-log`.
#[derive(Debug, Args)]
pub(super) struct DumpLogArguments {
    /// Comma-separated files to dump (.log, .index, .timeindex, .txnindex or .snapshot)
    #[arg(
        long,
        value_name = "FILES",
        value_delimiter = ',',
        required_unless_present = "paths"
    )]
    files: Vec<PathBuf>,
    /// Files to dump, as an alternative to --files
    #[arg(value_name = "FILE", conflicts_with = "files")]
    paths: Vec<PathBuf>,
    /// Print each record, not just the batch headers
    #[arg(long)]
    deep_iteration: bool,
    /// Print record keys and values
    #[arg(long)]
    print_data_log: bool,
    /// Omit record metadata such as the offset and timestamp
    #[arg(long)]
    skip_record_metadata: bool,
    /// Decode keys and values as `__consumer_offsets` records
    #[arg(long, group = "decoder")]
    offsets_decoder: bool,
    /// Decode keys and values as `__transaction_state` records
    #[arg(long, group = "decoder")]
    transaction_log_decoder: bool,
    /// Verify index files against their log segment instead of printing them
    #[arg(long, alias = "verify-index-only")]
    index_sanity_check: bool,
    /// Read at most this many bytes of each log segment
    #[arg(long, value_name = "BYTES", default_value_t = usize::MAX, hide_default_value = true)]
    max_bytes: usize,
    /// With json, print only the records of segments or of their directories, one per line, as
    /// `milena produce --input json` reads them
    #[arg(
        long,
        value_enum,
        value_name = "FORMAT",
        conflicts_with_all = ["deep_iteration", "print_data_log", "skip_record_metadata", "decoder", "index_sanity_check", "max_bytes"]
    )]
    output: Option<Format>,
}

/// Runs `milena dump-log`.
pub(super) fn run(arguments: &DumpLogArguments) -> ExitCode {
    let mut status = ExitCode::SUCCESS;
    for path in arguments.files.iter().chain(&arguments.paths) {
        let dumped = if arguments.output == Some(Format::Json) {
            dump_records::print_json(path)
        } else {
            print_part(&format!("Dumping {}\n", path.display()));
            arguments.dump(path)
        };
        if let Err(message) = dumped {
            status = fail(&format!("{message}{}", journal_hint(path)));
        }
    }
    status
}

/// After a power loss, a segment can look damaged until its journal has been replayed.
fn journal_hint(segment: &Path) -> &'static str {
    let journal = segment.with_file_name("..").join(JOURNAL_FILE);
    if segment.exists() && journal.exists() {
        return "; if the broker has crashed, its next start may restore this file from the journal";
    }
    ""
}

impl DumpLogArguments {
    fn decoder(&self) -> Option<InternalTopic> {
        let offsets = self
            .offsets_decoder
            .then_some(InternalTopic::ConsumerOffsets);
        offsets.or(self
            .transaction_log_decoder
            .then_some(InternalTopic::TransactionState))
    }

    fn dump(&self, path: &Path) -> Result<(), String> {
        let bytes = read_file(path)?;
        let base = path
            .file_stem()
            .and_then(|stem| stem.to_str()?.parse::<i64>().ok());
        let extension = path.extension().and_then(|extension| extension.to_str());
        match extension {
            Some("log") => {
                if let Some(base) = base {
                    print_part(&format!("Log starting offset: {base}\n"));
                }
                self.log(path, bytes.get(..self.max_bytes).unwrap_or(&bytes))
            }
            Some("index" | "timeindex") if self.index_sanity_check => check_index(path),
            Some("txnindex") => {
                aborted_transactions(&bytes).ok_or_else(|| format!("{} is damaged", path.display()))
            }
            Some("snapshot") => {
                producers(&bytes).map_err(|why| format!("{}: {why}", path.display()))
            }
            Some("index") => {
                index::<8>(&bytes, |entry| {
                    let [offset, position] = [number(&entry[..4]), number(&entry[4..])];
                    format!(
                        "offset: {} position: {position}\n",
                        base.unwrap_or(0) + offset
                    )
                });
                Ok(())
            }
            Some("timeindex") => {
                index::<12>(&bytes, |entry| {
                    let [timestamp, offset] = [number(&entry[..8]), number(&entry[8..])];
                    format!(
                        "timestamp: {timestamp} offset: {}\n",
                        base.unwrap_or(0) + offset
                    )
                });
                Ok(())
            }
            _ => Err(format!(
                "{} has an unsupported file type: expected .log, .index, .timeindex, .txnindex or .snapshot",
                path.display()
            )),
        }
    }

    fn log(&self, path: &Path, bytes: &[u8]) -> Result<(), String> {
        let mut all = batches(bytes);
        let mut scratch = Scratch::new();
        let mut position = 0;
        let damaged = |position: usize, why: String| {
            format!(
                "{}: the batch at byte {position} is damaged: {why}",
                path.display()
            )
        };
        while let Some(batch) = all.next() {
            let (header, batch) = batch.map_err(|error| damaged(position, error.to_string()))?;
            print_part(&batch_line(&header, batch, position));
            if self.deep_iteration || self.print_data_log || self.decoder().is_some() {
                self.records(&header, batch, &mut scratch)
                    .map_err(|error| damaged(position, error.to_string()))?;
            }
            position = all.whole_bytes();
        }
        let rest = all.rest().len();
        if rest > 0 && self.max_bytes == usize::MAX {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            print_part(&format!(
                "Found {rest} invalid bytes at the end of {name}\n"
            ));
        }
        Ok(())
    }

    fn records(
        &self,
        header: &BatchHeader,
        batch: &[u8],
        scratch: &mut Scratch,
    ) -> Result<(), RecordFault> {
        let mut reader = records(header, batch, BATCH_BYTES_MAX, scratch)?;
        while let Some(record) = reader.next()? {
            let mut fields = vec!["|".to_owned()];
            if !self.skip_record_metadata {
                fields.push(record_fields(header, &record));
            }
            if let Some(topic) = self.decoder().filter(|_| !header.is_control()) {
                fields.push(decoded(topic, &record));
            } else if self.print_data_log && !header.is_control() {
                let text = |bytes: &[u8]| {
                    let text = String::from_utf8_lossy(bytes).into_owned();
                    shown(text).up_to(CHARS_MAX).to_string()
                };
                fields.extend(record.key.map(|key| format!("key: {}", text(key))));
                fields.extend(
                    record
                        .value
                        .map(|value| format!("payload: {}", text(value))),
                );
            }
            print_part(&format!("{}\n", fields.join(" ")));
        }
        Ok(())
    }
}

fn decoded(topic: InternalTopic, record: &RecordView<'_>) -> String {
    let part = |name, (number, data)| format!(r#"{{"{name}":"{number}","data":{data}}}"#);
    match topic.decode(
        record.key.unwrap_or_default(),
        record.value,
        Fields::Explained,
    ) {
        Ok(Some(Decoded { key, value })) => {
            let value = value.map_or("<DELETE>".to_owned(), |value| part("version", value));
            format!("key: {} payload: {value}", part("type", key))
        }
        Ok(None) => "key: unknown record type".to_owned(),
        Err(why) => format!("key: cannot be decoded: {why}"),
    }
}

/// Verifies an index file against its log segment.
fn check_index(path: &Path) -> Result<(), String> {
    let digits = path.file_stem().unwrap_or_default().as_encoded_bytes();
    let is_segments = digits.len() == 20 && digits.iter().all(u8::is_ascii_digit);
    if !is_segments || !path.with_extension("log").is_file() {
        return Err(format!(
            "cannot check {}: the index must have its original name and be next to its .log file",
            path.display()
        ));
    }
    let whole = std::path::absolute(path).map_err(|error| error.to_string())?;
    let disk: Arc<dyn Disk> = Arc::new(SystemDisk);
    let mut damage = None;
    let checked = verify_partition(&disk, whole.parent().unwrap_or(&whole), &mut |finding| {
        if finding.path == whole && finding.weight == Weight::Damage {
            damage.get_or_insert(finding.to_string());
        }
    });
    checked.map_err(|error| error.to_string())?;
    damage.map_or(Ok(()), Err)?;
    print_part(&format!("{} passed sanity check.\n", path.display()));
    Ok(())
}

/// Prints a transaction index. Returns `None` if part of it is unreadable.
fn aborted_transactions(bytes: &[u8]) -> Option<()> {
    let (entries, rest) = bytes.as_chunks();
    for entry in entries {
        let aborted = AbortedTransaction::decode(entry)?;
        print_part(&format!(
            "version: 0 producerId: {} firstOffset: {} lastOffset: {} lastStableOffset: {}\n",
            aborted.producer_id.0,
            aborted.first_offset,
            aborted.last_offset,
            aborted.last_stable_offset
        ));
    }
    rest.is_empty().then_some(())
}

/// Prints a producer state snapshot.
fn producers(snapshot: &[u8]) -> Result<(), String> {
    for (id, entry) in decode_snapshot(snapshot).map_err(|error| error.to_string())? {
        let last = entry.last_batch().map(|batch| {
            format!(
                "firstSequence: {} lastSequence: {} lastOffset: {} offsetDelta: {} timestamp: {}",
                batch.first_sequence(),
                batch.last_sequence,
                batch.last_offset,
                batch.offset_delta,
                batch.timestamp.0
            )
        });
        print_part(&format!(
            "producerId: {} producerEpoch: {} coordinatorEpoch: {} currentTxnFirstOffset: {} lastTimestamp: {} {}\n",
            id.0,
            entry.producer_epoch.0,
            entry.coordinator_epoch,
            optional(entry.transaction_first_offset.map(|offset| offset.0)),
            entry.last_timestamp.0,
            last.unwrap_or_default()
        ));
    }
    Ok(())
}

/// Formats a value like Java's `OptionalLong`.
fn optional(number: Option<i64>) -> String {
    number.map_or("OptionalLong.empty".to_owned(), |number| {
        format!("OptionalLong[{number}]")
    })
}

fn timestamp_type(header: &BatchHeader) -> &'static str {
    match header.timestamp_type() {
        TimestampType::CreateTime => "CreateTime",
        TimestampType::LogAppendTime => "LogAppendTime",
    }
}

fn batch_line(header: &BatchHeader, batch: &[u8], position: usize) -> String {
    let has_horizon = header.attributes.has_delete_horizon();
    let horizon = optional(has_horizon.then_some(header.base_timestamp.0));
    let codec = header.codec().map_or("unknown", Codec::name);
    format!(
        "baseOffset: {} lastOffset: {} count: {} baseSequence: {} lastSequence: {} producerId: {} \
         producerEpoch: {} partitionLeaderEpoch: {} isTransactional: {} isControl: {} deleteHorizonMs: {horizon} \
         position: {position} {}: {} size: {} magic: 2 compresscodec: {codec} crc: {} isvalid: {}\n",
        header.base_offset,
        header.last_offset(),
        header.records_count,
        header.base_sequence,
        last_sequence(header),
        header.producer_id.0,
        header.producer_epoch.0,
        header.partition_leader_epoch,
        header.is_transactional(),
        header.is_control(),
        timestamp_type(header),
        header.max_timestamp.0,
        header.size(),
        header.crc,
        batch.len() > HEADER_SIZE && verify_crc(batch) || header.records_count == 0,
    )
}

/// Returns the last sequence as Kafka prints it, which treats only -1 as no sequence.
fn last_sequence(header: &BatchHeader) -> i32 {
    match header.base_sequence {
        base @ ..-1 => base.saturating_add(header.last_offset_delta),
        _ => header.last_sequence(),
    }
}

fn record_fields(header: &BatchHeader, record: &RecordView<'_>) -> String {
    let size = |bytes: Option<&[u8]>| bytes.map_or(-1, |bytes| bytes.len().cast_signed());
    let sequence = match header.base_sequence {
        ..0 => -1,
        base => next_sequence(base, record.offset_delta),
    };
    let headers = record.headers().map(|header| {
        let key = String::from_utf8_lossy(header.key).into_owned();
        shown(key).to_string()
    });
    let mut fields = format!(
        "offset: {} {}: {} keySize: {} valueSize: {} sequence: {sequence} headerKeys: [{}]",
        header.base_offset + i64::from(record.offset_delta),
        timestamp_type(header),
        header.record_timestamp(record.timestamp_delta).0,
        size(record.key),
        size(record.value),
        headers.collect::<Vec<_>>().join(","),
    );
    if header.is_control() {
        let kind = ControlType::parse(record.key);
        match (kind, EndTransactionMarker::parse(record)) {
            (Ok(ControlType::Abort | ControlType::Commit), Ok(marker)) => {
                let end = if marker.committed { "COMMIT" } else { "ABORT" };
                let epoch = marker.coordinator_epoch;
                fields.push_str(&format!(" endTxnMarker: {end} coordinatorEpoch: {epoch}"));
            }
            (Ok(kind), _) => fields.push_str(&format!(" controlType: {kind:?}")),
            (Err(_), _) => fields.push_str(" controlType: unreadable"),
        }
    }
    fields
}

/// Decodes a big-endian integer.
fn number(bytes: &[u8]) -> i64 {
    bytes
        .iter()
        .fold(0, |number, byte| number << 8 | i64::from(*byte))
}

/// Prints the entries of an index, ignoring the zero padding at its end.
fn index<const SIZE: usize>(bytes: &[u8], line: impl Fn(&[u8; SIZE]) -> String) {
    let (entries, rest) = bytes.as_chunks::<SIZE>();
    let lines: String = entries
        .iter()
        .enumerate()
        .take_while(|(at, entry)| *at == 0 || entry.iter().any(|byte| *byte != 0))
        .map(|(_, entry)| line(entry))
        .collect();
    print_part(&lines);
    if !rest.is_empty() {
        print_part(&format!("Found {} invalid bytes at the end\n", rest.len()));
    }
}
