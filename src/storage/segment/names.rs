//! Formats and parses segment file names, following Kafka's `LogFileUtils`.

use milena_wire::model::Offset;

/// The type of a file in a partition directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum FileKind {
    /// Record batches.
    Log,
    OffsetIndex,
    TimeIndex,
    TransactionIndex,
    /// A snapshot of the producer state below the offset in the name.
    Snapshot,
}

impl FileKind {
    /// The files deleted with a segment. A snapshot belongs to the segment that starts at its
    /// offset.
    pub(crate) const ALL: [FileKind; 5] = [
        FileKind::Log,
        FileKind::OffsetIndex,
        FileKind::TimeIndex,
        FileKind::TransactionIndex,
        FileKind::Snapshot,
    ];

    fn extension(self) -> &'static str {
        match self {
            FileKind::Log => "log",
            FileKind::OffsetIndex => "index",
            FileKind::TimeIndex => "timeindex",
            FileKind::TransactionIndex => "txnindex",
            FileKind::Snapshot => "snapshot",
        }
    }
}

/// A file's lifecycle stage, encoded as a name suffix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Part of the log.
    Live,
    /// Waiting to be unlinked.
    Deleted,
    /// Being written by the cleaner; incomplete.
    Cleaned,
    /// Completely written by the cleaner and about to replace older segments.
    Swap,
}

/// A parsed segment file name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FileName {
    pub(crate) offset: Offset,
    pub(crate) kind: FileKind,
    pub(crate) stage: Stage,
}

/// The number of digits of the zero-padded offset in a name.
const OFFSET_DIGITS: usize = 20;

/// The suffix of files that are waiting to be unlinked.
pub(crate) const DELETED_SUFFIX: &str = ".deleted";

impl FileName {
    /// Returns the name of a file that is part of the log.
    pub(crate) fn live(offset: Offset, kind: FileKind) -> FileName {
        FileName {
            offset,
            kind,
            stage: Stage::Live,
        }
    }

    /// Parses a name. Returns `None` if it is not that of a segment file.
    pub(crate) fn parse(name: &str) -> Option<FileName> {
        let (name, stage) = [
            (DELETED_SUFFIX, Stage::Deleted),
            (".cleaned", Stage::Cleaned),
            (".swap", Stage::Swap),
        ]
        .into_iter()
        .find_map(|(suffix, stage)| Some((name.strip_suffix(suffix)?, stage)))
        .unwrap_or((name, Stage::Live));
        let (digits, extension) = name.split_once('.')?;
        let kind = FileKind::ALL
            .into_iter()
            .find(|kind| kind.extension() == extension)?;
        if digits.len() != OFFSET_DIGITS || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        Some(FileName {
            offset: Offset(digits.parse().ok()?),
            kind,
            stage,
        })
    }
}

impl std::fmt::Display for FileName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let suffix = match self.stage {
            Stage::Live => "",
            Stage::Deleted => DELETED_SUFFIX,
            Stage::Cleaned => ".cleaned",
            Stage::Swap => ".swap",
        };
        let extension = self.kind.extension();
        write!(f, "{:020}.{extension}{suffix}", self.offset.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_match_kafka_format_and_round_trip() {
        for kind in FileKind::ALL {
            for stage in [Stage::Live, Stage::Deleted, Stage::Cleaned, Stage::Swap] {
                let name = FileName {
                    offset: Offset(42),
                    kind,
                    stage,
                };
                assert_eq!(FileName::parse(&name.to_string()), Some(name));
            }
        }
        let name = FileName::live(Offset(368769), FileKind::Log);
        assert_eq!(name.to_string(), "00000000000000368769.log");
    }

    #[test]
    fn other_names_do_not_parse() {
        for name in [
            "partition.metadata",
            "leader-epoch-checkpoint",
            "-1.log",
            ".log",
            "1.logs",
            "1.log",
            "99999999999999999999.log",
            "00000000000000000000.log.tmp",
        ] {
            assert_eq!(FileName::parse(name), None, "{name}");
        }
    }
}
