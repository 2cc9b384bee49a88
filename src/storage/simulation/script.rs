//! The script of one run. It is plain data, so that it can be printed, pasted and shrunk.
//!
//! Positions in a log are given as percentages, so every step is valid after any other.

use crate::disk::Call;
use crate::disk::seeded::Fault;
use milena_random::SplitMix64;

/// The seed, settings and steps of one run.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Script {
    /// The seed of the disk's faults.
    pub(super) disk: u64,
    pub(super) settings: LogSettings,
    pub(super) steps: Vec<Step>,
}

/// Settings of all logs of a run.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct LogSettings {
    pub(super) logs: usize,
    pub(super) segment_bytes: u64,
    pub(super) segment_ms: i64,
    pub(super) index_interval_bytes: u64,
    pub(super) index_bytes_max: u32,
    pub(super) retention_ms: Option<i64>,
    pub(super) retention_bytes: Option<u64>,
    /// The size of the directory's journal, or 0.
    pub(super) journal_bytes: u64,
}

/// The idempotence case that a batch exercises.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Flaw {
    Valid,
    /// A retry of the batch sent this many batches ago.
    Retry(usize),
    /// A gap in the sequence numbers.
    Gap,
    /// A fenced producer epoch.
    OldEpoch,
    /// A bumped producer epoch.
    NewEpoch,
}

/// The way in which the broker crashes.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum CrashKind {
    PowerLoss,
    Kill,
}

/// One operation or fault.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Step {
    /// A producer's batch: producer 0 is not idempotent, 4 and above write transactions.
    Append {
        log: usize,
        producer: i64,
        records: usize,
        bytes: usize,
        codec: usize,
        flaw: Flaw,
    },
    /// Several batches of one producer at once.
    Run {
        log: usize,
        producer: i64,
        batches: usize,
        bytes: usize,
    },
    /// A transaction ends; `bumps` writes the marker with the producer's next epoch.
    EndTransaction {
        log: usize,
        producer: i64,
        commit: bool,
        bumps: bool,
    },
    /// A follower append.
    Follow {
        log: usize,
        batches: usize,
        bytes: usize,
    },
    Roll {
        log: usize,
    },
    BeginFlush {
        log: usize,
    },
    EndFlush {
        log: usize,
    },
    /// Flushes the segments that depend on the other half of the journal.
    WriteBack,
    CloseIdle {
        log: usize,
    },
    /// Truncates the last `share` percent of the log.
    Truncate {
        log: usize,
        share: i64,
    },
    /// Empties the log and restarts it `ahead` offsets after its end.
    TruncateFully {
        log: usize,
        ahead: i64,
    },
    DeleteRecords {
        log: usize,
        share: i64,
    },
    HighWatermark {
        log: usize,
        share: i64,
    },
    ApplyRetention {
        log: usize,
    },
    /// Unlinks the files of deleted segments.
    Unlink {
        log: usize,
    },
    NextEpoch {
        log: usize,
    },
    Checkpoint,
    /// Makes a log's start offset durable, as DeleteRecords does.
    CheckpointStart {
        log: usize,
    },
    /// Deletes the log, and creates one of another topic with the same name.
    Recreate {
        log: usize,
    },
    Wait {
        ms: i64,
    },
    ReadAt {
        log: usize,
        share: i64,
        bytes: usize,
    },
    /// Plans a read that a later step executes.
    Hold {
        log: usize,
        share: i64,
        bytes: usize,
    },
    /// Compares the log with one recovered from its batches alone.
    Replay {
        log: usize,
    },
    CleanStop {
        together: bool,
    },
    Crash(CrashKind),
    /// Crashes during the disk call that follows `calls` more.
    CrashAfter {
        calls: u64,
        end: CrashKind,
    },
    Fail(Fault),
    LimitSpace {
        bytes: u64,
    },
    /// From here on, overwriting needs free space.
    CopyOnWrite,
    Repair,
}

/// The kinds of step enabled in a run, and the crash rate.
struct Profile {
    transactions: bool,
    truncations: bool,
    retention: bool,
    faults: bool,
    full: bool,
    crashes: u64,
    follows: bool,
}

/// Generates the script for a seed.
pub(super) fn script(seed: u64) -> Script {
    let mut random = SplitMix64::new(seed);
    let settings = settings(&mut random);
    let profile = Profile {
        transactions: random.percent(60),
        truncations: random.percent(35),
        retention: random.percent(50),
        faults: random.percent(35),
        full: random.percent(30),
        crashes: random.pick(&[1, 3, 8]),
        follows: random.percent(20),
    };
    let count = 20 + random.index(100);
    let steps = (0..count).map(|_| step(&mut random, &profile, settings.logs));
    Script {
        disk: seed ^ 0x5eed,
        settings,
        steps: steps.collect(),
    }
}

/// Like [`script`], but every second seed has a journal, and flushes most of its writes.
pub(super) fn script_with_any_journal(seed: u64) -> Script {
    let mut script = script(seed);
    if seed.is_multiple_of(2) {
        return script;
    }
    let mut random = SplitMix64::new(seed ^ 0x10c);
    script.settings.journal_bytes = random.pick(&[16 << 10, 32 << 10, 128 << 10]);
    for step in std::mem::take(&mut script.steps) {
        script.steps.push(step);
        let (Step::Append { log, .. }
        | Step::Run { log, .. }
        | Step::EndTransaction { log, .. }
        | Step::Follow { log, .. }) = step
        else {
            continue;
        };
        let flush = [
            Step::BeginFlush { log },
            Step::EndFlush { log },
            Step::WriteBack,
        ];
        script
            .steps
            .extend(&flush[..random.pick(&[0, 1, 2, 2, 3, 3, 3])]);
    }
    script
}

/// Like [`script_with_any_journal`], but checkpoints most deletions, and two of three seeds recreate
/// their topics. Some have a copy-on-write file system.
pub(super) fn script_with_any_recreation(seed: u64) -> Script {
    let mut script = script_with_any_journal(seed);
    let mut random = SplitMix64::new(seed ^ 0x7091c);
    for step in std::mem::take(&mut script.steps) {
        script.steps.push(step);
        if let Step::DeleteRecords { log, .. } = step
            && random.percent(70)
        {
            script.steps.push(Step::CheckpointStart { log });
        }
        if !seed.is_multiple_of(3) && random.percent(4) {
            let log = random.index(script.settings.logs);
            script.steps.extend(recreation(&mut random, log));
        }
    }
    if random.percent(30) {
        script.steps.insert(0, Step::CopyOnWrite);
    }
    script
}

/// Returns the steps from a deletion of records in one topic to a crash of its successor. Each write of
/// the checkpoints may meet a fault, and any step may be left out.
fn recreation(random: &mut SplitMix64, log: usize) -> Vec<Step> {
    let trouble = |random: &mut SplitMix64| match random.below(5) {
        0 => fault(random),
        1 => crash(random),
        2 => Step::Repair,
        _ => Step::LimitSpace {
            bytes: random.pick(&[0, 0, 20, 40, 60, 80]),
        },
    };
    let write = Step::Run {
        log,
        producer: 0,
        batches: 1 + random.index(5),
        bytes: 10,
    };
    let commit = [
        write,
        Step::BeginFlush { log },
        Step::EndFlush { log },
        Step::HighWatermark { log, share: 100 },
    ];
    let mut steps = Vec::from(commit);
    steps.extend([
        Step::DeleteRecords { log, share: 80 },
        trouble(random),
        Step::CheckpointStart { log },
        trouble(random),
        Step::Recreate { log },
        Step::Repair,
    ]);
    steps.extend(commit);
    steps.extend([
        trouble(random),
        Step::Checkpoint,
        Step::Repair,
        Step::Crash(end(random)),
    ]);
    steps.retain(|_| random.percent(85));
    steps
}

fn settings(random: &mut SplitMix64) -> LogSettings {
    LogSettings {
        logs: random.pick(&[1, 1, 2, 3]),
        segment_bytes: random.pick(&[600, 1_500, 4_000, 20_000]),
        segment_ms: random.pick(&[2_000, 100_000_000]),
        index_interval_bytes: random.pick(&[0, 100, 1_000]),
        index_bytes_max: random.pick(&[60, 240, 10_000]),
        retention_ms: random.pick(&[None, Some(5_000), Some(60_000)]),
        retention_bytes: random.pick(&[None, None, Some(3_000)]),
        journal_bytes: 0,
    }
}

fn step(random: &mut SplitMix64, profile: &Profile, logs: usize) -> Step {
    let log = random.index(logs);
    let share = i64::try_from(random.below(101)).unwrap_or(0);
    let bytes = random.pick(&[0, 10, 60, 200, 700]);
    match random.below(100) {
        0..30 => append(random, profile, log),
        30..36 => Step::Run {
            log,
            producer: random.pick(&[0, 1, 2]),
            batches: 2 + random.index(5),
            bytes,
        },
        36..44 if profile.transactions => Step::EndTransaction {
            log,
            producer: random.pick(&[4, 5]),
            commit: random.percent(50),
            bumps: random.percent(30),
        },
        44..48 if profile.follows => Step::Follow {
            log,
            batches: 1 + random.index(3),
            bytes,
        },
        48..52 => Step::Roll { log },
        52..58 => Step::BeginFlush { log },
        58..64 => Step::EndFlush { log },
        64..66 => Step::CloseIdle { log },
        66..68 if profile.truncations => Step::Truncate {
            log,
            share: random.pick(&[share, share / 10]),
        },
        68 if profile.truncations => Step::TruncateFully {
            log,
            ahead: random.pick(&[-20, 0, 7]),
        },
        69..71 if profile.retention => Step::DeleteRecords { log, share },
        71..75 => Step::HighWatermark {
            log,
            share: random.pick(&[100, 100, share]),
        },
        75..78 if profile.retention => Step::ApplyRetention { log },
        78 if profile.retention => Step::Unlink { log },
        79 => Step::NextEpoch { log },
        80..83 => Step::Checkpoint,
        83..85 => Step::Wait {
            ms: random.pick(&[1, 500, 3_000, 20_000]),
        },
        85..87 => Step::ReadAt { log, share, bytes },
        87 => Step::Hold { log, share, bytes },
        88 => Step::Replay { log },
        89 => Step::CleanStop {
            together: random.percent(50),
        },
        90..94 if profile.faults => fault(random),
        94 if profile.full => Step::LimitSpace {
            bytes: random.pick(&[0, 30, 100, 500, 2_000]),
        },
        95 if profile.full || profile.faults => Step::Repair,
        96..100 if random.percent(profile.crashes * 10) => crash(random),
        _ => append(random, profile, log),
    }
}

fn append(random: &mut SplitMix64, profile: &Profile, log: usize) -> Step {
    let producer = if profile.transactions {
        random.pick(&[0, 1, 2, 4, 4, 5])
    } else {
        random.pick(&[0, 0, 1, 2])
    };
    let flaw = match random.below(20) {
        0 | 1 => Flaw::Retry(random.index(6)),
        2 => random.pick(&[Flaw::Gap, Flaw::OldEpoch]),
        3 => Flaw::NewEpoch,
        _ => Flaw::Valid,
    };
    Step::Append {
        log,
        producer,
        records: 1 + random.index(4),
        bytes: random.pick(&[0, 5, 40, 150, 550]),
        codec: random.index(8),
        flaw,
    }
}

fn end(random: &mut SplitMix64) -> CrashKind {
    random.pick(&[CrashKind::PowerLoss, CrashKind::PowerLoss, CrashKind::Kill])
}

fn crash(random: &mut SplitMix64) -> Step {
    if random.percent(30) {
        Step::Crash(end(random))
    } else {
        Step::CrashAfter {
            calls: random.pick(&[3, 10, 40]) * random.below(10) / 4,
            end: end(random),
        }
    }
}

fn fault(random: &mut SplitMix64) -> Step {
    use Call::{Name, Read, Sync, Truncate, Write};
    Step::Fail(Fault {
        call: random.pick(&[Write, Sync, Sync, Name, Truncate, Read]),
        suffix: random.pick(&["", "", ".log", "index", ".snapshot", "checkpoint"]),
        after: random.below(12),
        lasting: random.percent(50),
    })
}
