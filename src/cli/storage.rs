//! `milena storage verify`: checks the log directory of a stopped broker without modifying it.
//!
//! Findings go to standard output, one per line. Progress and fatal errors go to standard error.
//! The exit status is 0 if there is no damage, 1 if there is damage, and 2 if the check could not
//! run.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use super::terminal::Progress;
use milena_storage::StorageError;
use milena_storage::disk::{Disk, DiskFile, SystemDisk};
use milena_storage::log_dir::{DirectoryRole, LOCK_FILE, PartitionDirectory};
use milena_storage::verify::{
    Checked, Ends, Finding, Weight, check_checkpoints, list_directory, verify_partition,
    with_journal,
};

/// The maximum number of partitions verified in parallel.
const THREADS_MAX: usize = 8;
/// The interval between progress lines when there is no progress bar.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// The exit status if the check could not run.
pub(super) const FAILED: u8 = 2;

/// The totals of a verification run.
#[derive(Default)]
struct Tally {
    partitions: u64,
    segments: u64,
    records: u64,
    bytes: u64,
    damaged: u64,
    notes: u64,
    /// The errors for partitions that could not be checked.
    failed: Vec<String>,
    ends: Ends,
}

/// Verifies a log directory or a single partition directory.
pub(super) fn verify(directory: &Path) -> ExitCode {
    match verify_directory(directory) {
        Ok(tally) => conclude(&tally),
        Err(message) => {
            super::print_error(&message);
            ExitCode::from(FAILED)
        }
    }
}

fn conclude(tally: &Tally) -> ExitCode {
    let counted = |count: u64, item: &str, many: &str| match count {
        1 => format!("1 {item}"),
        _ => format!("{count} {many}"),
    };
    let summary = format!(
        "{}, {}, {} records, {} bytes: {}, {}\n",
        counted(tally.partitions, "partition", "partitions"),
        counted(tally.segments, "segment", "segments"),
        tally.records,
        tally.bytes,
        counted(tally.damaged, "damaged place", "damaged places"),
        counted(tally.notes, "note", "notes"),
    );
    super::print_part(&summary);
    for message in &tally.failed {
        super::print_error(message);
    }
    match (tally.failed.is_empty(), tally.damaged) {
        (false, _) => ExitCode::from(FAILED),
        (true, 0) => ExitCode::SUCCESS,
        (true, _) => ExitCode::FAILURE,
    }
}

fn verify_directory(directory: &Path) -> Result<Tally, String> {
    let disk: Arc<dyn Disk> = Arc::new(SystemDisk);
    // Resolve paths such as `.`, because the directory name identifies a partition.
    let directory = directory
        .canonicalize()
        .map_err(|error| format!("cannot access {}: {error}", directory.display()))?;
    let message = |error: StorageError| error.to_string();
    let name = directory.file_name().and_then(|name| name.to_str());
    let is_log_directory = has(&*disk, &directory, "meta.properties").map_err(message)?;
    let is_partition = !is_log_directory && name.and_then(PartitionDirectory::parse).is_some();
    let root = match directory.parent() {
        Some(parent) if is_partition => parent.to_owned(),
        _ => directory.clone(),
    };
    let _lock = take(&*disk, &root)?;
    let mut tally = Tally::default();
    let disk = with_journal(disk, &root, &mut |finding| tally.report(&finding)).map_err(message)?;
    let partitions = if is_partition {
        vec![directory.clone()]
    } else {
        let listed = list_directory(&*disk, &directory, &mut |finding| tally.report(&finding));
        let partitions = listed.map_err(message)?.partitions;
        if !is_log_directory && partitions.is_empty() {
            return Err(format!(
                "{} is neither a log directory nor a partition directory; pass one of `log.dirs`, or a partition directory in it",
                directory.display()
            ));
        }
        partitions
    };
    verify_partitions(&disk, &partitions, &mut tally);
    if !is_partition {
        let ends = std::mem::take(&mut tally.ends);
        check_checkpoints(&*disk, &directory, &ends, &mut |finding| {
            tally.report(&finding);
        })
        .map_err(message)?;
    }
    Ok(tally)
}

fn has(disk: &dyn Disk, directory: &Path, name: &str) -> Result<bool, StorageError> {
    disk.exists(&directory.join(name))
}

/// Locks a log directory against use by a broker. Returns `None` if there is no lock file, as in an
/// unused directory or a copy.
pub(super) fn take(disk: &dyn Disk, root: &Path) -> Result<Option<Arc<dyn DiskFile>>, String> {
    let path = root.join(LOCK_FILE);
    if !disk.exists(&path).map_err(|error| error.to_string())? {
        return Ok(None);
    }
    match disk.lock(&path) {
        Ok(Some(lock)) => Ok(Some(lock)),
        Ok(None) => Err(format!(
            "{} is in use by a broker; stop it first, because files must not change while they are read",
            root.display()
        )),
        Err(error) => Err(format!(
            "cannot check whether a broker is using the directory: {error}"
        )),
    }
}

/// A message from a worker thread.
enum WorkerEvent {
    Found(Finding),
    Done(PathBuf, Result<Checked, StorageError>),
}

/// Verifies partitions on several threads.
fn verify_partitions(disk: &Arc<dyn Disk>, partitions: &[PathBuf], tally: &mut Tally) {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let threads = threads.min(THREADS_MAX).min(partitions.len());
    let next = AtomicUsize::new(0);
    let (sender, events) = mpsc::channel();
    let mut reported_at = now();
    let mut progress = Progress::new(partitions.len() as u64, "partitions");
    std::thread::scope(|scope| {
        for _ in 0..threads {
            let sender = sender.clone();
            let next = &next;
            scope.spawn(move || {
                while let Some(path) = partitions.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let mut report = |finding| drop(sender.send(WorkerEvent::Found(finding)));
                    let checked = verify_partition(disk, path, &mut report);
                    let _ = sender.send(WorkerEvent::Done(path.clone(), checked));
                }
            });
        }
        drop(sender);
        loop {
            match events.recv_timeout(PROGRESS_INTERVAL) {
                Ok(WorkerEvent::Found(finding)) => {
                    progress.hide();
                    tally.report(&finding);
                }
                Ok(WorkerEvent::Done(path, checked)) => tally.count(&path, checked),
                Err(mpsc::RecvTimeoutError::Timeout) => {}
                Err(mpsc::RecvTimeoutError::Disconnected) => break,
            }
            progress.show(tally.partitions);
            if !progress.is_seen() && reported_at.elapsed() >= PROGRESS_INTERVAL {
                reported_at = now();
                tally.report_progress(partitions.len());
            }
        }
    });
}

#[expect(
    clippy::disallowed_methods,
    reason = "a standalone command has no injected clock"
)]
fn now() -> Instant {
    Instant::now()
}

impl Tally {
    fn report(&mut self, finding: &Finding) {
        match finding.weight {
            Weight::Damage => self.damaged += 1,
            Weight::Note => self.notes += 1,
        }
        super::print_part(&format!("{finding}\n"));
    }

    fn count(&mut self, path: &Path, checked: Result<Checked, StorageError>) {
        self.partitions += 1;
        let checked = match checked {
            Ok(checked) => checked,
            Err(error) => return self.failed.push(error.to_string()),
        };
        self.segments += checked.segments;
        self.records += checked.records;
        self.bytes += checked.bytes;
        let name = path.file_name().and_then(|name| name.to_str());
        if let Some(parsed) = name.and_then(PartitionDirectory::parse)
            && parsed.role == DirectoryRole::Current
        {
            self.ends.insert(parsed.partition, checked);
        }
    }

    fn report_progress(&self, of: usize) {
        let _ = writeln!(
            std::io::stderr().lock(),
            "{} of {of} partitions, {} bytes",
            self.partitions,
            self.bytes
        );
    }
}
