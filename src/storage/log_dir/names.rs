//! Formats and parses partition directory names (`LocalLog.parseTopicPartitionName`).
//!
//! A partition's directory is `<topic>-<partition>`. A deleted, future or stray one also has a
//! unique id and a suffix. Names round-trip, except that deleted and stray directories, which are
//! never looked up by topic, shorten a long topic to fit 255 bytes.

use milena_wire::model::{TopicPartition, Uuid};

const NAME_LENGTH_MAX: usize = 255;
const UNIQUE_LENGTH: usize = 32;

/// The role of a partition directory, encoded in its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum DirectoryRole {
    /// The partition's live log.
    Current,
    /// A deleted partition whose files are removed after a delay.
    Deleted,
    /// The log is being moved here from another log directory.
    Future,
    /// A log that does not match the metadata. It is kept until an operator removes it.
    Stray,
}

impl DirectoryRole {
    const SUFFIXES: [(&'static str, DirectoryRole); 3] = [
        ("-delete", DirectoryRole::Deleted),
        ("-future", DirectoryRole::Future),
        ("-stray", DirectoryRole::Stray),
    ];
}

/// A parsed partition directory name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionDirectory {
    /// The partition. The topic name may be shortened for deleted and stray directories.
    pub partition: TopicPartition,
    /// The directory's role.
    pub role: DirectoryRole,
}

impl PartitionDirectory {
    /// Parses a directory name. Returns `None` if it is not that of a partition.
    pub fn parse(name: &str) -> Option<PartitionDirectory> {
        for (suffix, role) in DirectoryRole::SUFFIXES {
            let Some(rest) = name.strip_suffix(suffix) else {
                continue;
            };
            let (partition, unique) = rest.rsplit_once('.')?;
            if unique.len() != UNIQUE_LENGTH || !unique.bytes().all(|b| b.is_ascii_hexdigit()) {
                return None;
            }
            let partition = parse_partition(partition)?;
            return Some(PartitionDirectory { partition, role });
        }
        let partition = parse_partition(name)?;
        let role = DirectoryRole::Current;
        Some(PartitionDirectory { partition, role })
    }
}

fn parse_partition(name: &str) -> Option<TopicPartition> {
    let (topic, partition) = name.rsplit_once('-')?;
    let all_digits = !partition.is_empty() && partition.bytes().all(|b| b.is_ascii_digit());
    if topic.is_empty() || !all_digits {
        return None;
    }
    Some(TopicPartition::new(topic, partition.parse().ok()?))
}

/// Returns the directory name of a partition's live log.
pub fn current_directory_name(partition: &TopicPartition) -> String {
    partition.to_string()
}

/// Returns the directory name of a deleted, future or stray log. `unique` distinguishes it from
/// earlier ones of the same partition.
pub fn suffixed_directory_name(
    partition: &TopicPartition,
    role: DirectoryRole,
    unique: Uuid,
) -> String {
    let Some((suffix, _)) = DirectoryRole::SUFFIXES.iter().find(|(_, r)| *r == role) else {
        return current_directory_name(partition);
    };
    let unique: String = unique.0.iter().map(|byte| format!("{byte:02x}")).collect();
    let tail = format!("-{}.{unique}{suffix}", partition.partition);
    let topic = &*partition.topic;
    // A future log is looked up by its full topic name, so that is never shortened. If the result
    // is too long, creating the directory fails.
    let room = match role {
        DirectoryRole::Future => topic.len(),
        _ => NAME_LENGTH_MAX.saturating_sub(tail.len()).min(topic.len()),
    };
    // Topic names are ASCII. If one is not and `room` splits a character, keep it whole.
    format!("{}{tail}", topic.get(..room).unwrap_or(topic))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(name: &str) -> Option<(String, DirectoryRole)> {
        PartitionDirectory::parse(name).map(|d| (d.partition.to_string(), d.role))
    }

    #[test]
    fn names_are_parsed_as_in_kafka() {
        let hex = "0123456789abcdef0123456789abcdef";
        let role = |role| Some(("a-b.c-12".to_owned(), role));
        assert_eq!(read("a-b.c-12"), role(DirectoryRole::Current));
        let named = |suffix: &str| read(&format!("a-b.c-12.{hex}-{suffix}"));
        assert_eq!(named("delete"), role(DirectoryRole::Deleted));
        assert_eq!(named("future"), role(DirectoryRole::Future));
        assert_eq!(named("stray"), role(DirectoryRole::Stray));
        assert_eq!(
            read("x-delete-0"),
            Some(("x-delete-0".to_owned(), DirectoryRole::Current))
        );
    }

    #[test]
    fn other_names_do_not_parse() {
        for name in [
            "",
            "quorum",
            "lost+found",
            "-0",
            "a-",
            "a-x",
            "a-+1",
            "a--1-x",
            "a-99999999999",
            "a-0-delete",
            "a-0.abc-delete",
            "a.0123456789abcdef0123456789abcdef-delete",
        ] {
            assert_eq!(read(name), None, "{name}");
        }
    }

    #[test]
    fn long_topic_name_is_shortened_to_fit() {
        let partition = TopicPartition::new("t".repeat(249), 123);
        for role in [DirectoryRole::Deleted, DirectoryRole::Stray] {
            let name = suffixed_directory_name(&partition, role, Uuid([0xab; 16]));
            assert_eq!(name.len(), 255);
            let parsed = PartitionDirectory::parse(&name).unwrap();
            assert_eq!((parsed.partition.partition, parsed.role), (123, role));
        }
        let short = TopicPartition::new("orders", 3);
        assert_eq!(
            suffixed_directory_name(&short, DirectoryRole::Future, Uuid([0x0c; 16])),
            "orders-3.0c0c0c0c0c0c0c0c0c0c0c0c0c0c0c0c-future"
        );
    }
}
