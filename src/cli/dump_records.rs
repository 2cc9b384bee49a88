//! `milena dump-log --output json`: the records of segment files, in the form that `milena produce`
//! reads. It recovers truncated records and those of stray directories.

use std::io::{IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};

use bytes::Bytes;

use crate::client_properties::read_file;
use crate::terminal::escape_json_controls;
use milena_client::record_json::to_json;
use milena_storage::log_dir::PartitionDirectory;
use milena_storage::log_dir::truncated::Truncated;
use milena_wire::model::{Offset, TopicPartition};
use milena_wire::record::{ConsumerRecords, batches};

/// The maximum decompressed size of one batch.
pub(super) const BATCH_BYTES_MAX: usize = 1 << 30;

/// Prints the records of a segment, or of all segments in a directory.
pub(super) fn print_json(path: &Path) -> Result<(), String> {
    let path = path
        .canonicalize()
        .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    let (directory, segments) = if path.is_dir() {
        (&*path, segments_in(&path)?)
    } else {
        (path.parent().unwrap_or(&path), vec![path.clone()])
    };
    if !segments.first().is_some_and(|it| is_segment(it)) {
        return Err(format!(
            "{} is neither a .log file nor a directory with such files",
            path.display()
        ));
    }
    let partition = partition_of(directory).ok_or_else(|| {
        format!(
            "{} does not name a partition; rename it to TOPIC-PARTITION, such as orders-0",
            directory.display()
        )
    })?;
    let mut result = Ok(());
    for segment in &segments {
        // The later segments may be intact.
        if let Err(message) = print_segment(segment, &partition) {
            super::warn(&format!("{}: {message}", segment.display()));
            result = Err(format!(
                "not all records of {} were printed",
                path.display()
            ));
        }
    }
    result
}

fn is_segment(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "log")
}

/// Returns the segments of a directory in offset order.
fn segments_in(directory: &Path) -> Result<Vec<PathBuf>, String> {
    let paths = directory
        .read_dir()
        .and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut paths: Vec<PathBuf> =
        paths.map_err(|error| format!("cannot read {}: {error}", directory.display()))?;
    paths.retain(|path| is_segment(path));
    paths.sort();
    Ok(paths)
}

fn partition_of(directory: &Path) -> Option<TopicPartition> {
    let name = directory.file_name()?.to_str()?;
    let truncated = Truncated::parse(name).map(|it| it.partition);
    truncated.or_else(|| Some(PartitionDirectory::parse(name)?.partition))
}

fn print_segment(path: &Path, partition: &TopicPartition) -> Result<(), String> {
    let bytes = Bytes::from(read_file(path)?);
    let mut all = batches(&bytes);
    let mut has_transactions = false;
    while let Some(Ok((header, _))) = all.next() {
        has_transactions |= header.is_transactional();
    }
    if has_transactions {
        super::warn(&format!(
            "{} has transactional records; those of aborted transactions are printed too",
            path.display()
        ));
    }
    let whole = bytes.slice(..all.whole_bytes());
    // A preallocated segment ends in zeros.
    let mut result = Ok(());
    if bytes[whole.len()..].iter().any(|byte| *byte != 0) {
        result = Err(format!(
            "the bytes from position {} on are damaged",
            whole.len()
        ));
    }
    let offsets = Offset::ZERO..Offset(i64::MAX);
    let mut output = std::io::BufWriter::new(std::io::stdout().lock());
    let is_terminal = std::io::stdout().is_terminal();
    let unwritten = |error| format!("cannot write to standard output: {error}");
    for record in ConsumerRecords::new(partition, whole, offsets, BATCH_BYTES_MAX) {
        match record {
            Ok(record) if is_terminal => {
                let line = to_json(&record).to_string();
                writeln!(output, "{}", escape_json_controls(&line)).map_err(unwritten)?;
            }
            Ok(record) => writeln!(output, "{}", to_json(&record)).map_err(unwritten)?,
            Err(error) => result = result.and(Err(error.to_string())),
        }
    }
    output.flush().map_err(unwritten)?;
    result
}
