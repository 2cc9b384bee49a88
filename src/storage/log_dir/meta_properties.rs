//! The `meta.properties` file: the cluster, node and directory id of a log directory (KIP-858).
//!
//! It is read first at startup, so that a broker never writes to another broker's directory. Milena
//! and Kafka can read each other's files.

use milena_wire::model::{BrokerId, ClusterId, DirectoryId};

/// The name of the file inside a log directory.
pub const META_PROPERTIES: &str = "meta.properties";

/// The content of `meta.properties`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MetaProperties {
    /// The cluster id.
    pub cluster_id: ClusterId,
    /// The id of the node that owns the directory.
    pub node_id: BrokerId,
    /// The directory id, which older files lack.
    pub directory_id: Option<DirectoryId>,
}

/// An error from parsing `meta.properties`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidMetaProperties {
    /// A required key is missing.
    #[error("`{0}` is missing")]
    Missing(&'static str),
    /// A value is invalid.
    #[error("`{key}` has the invalid value `{value}`")]
    Invalid {
        /// The key.
        key: &'static str,
        /// Its value.
        value: String,
    },
}

impl MetaProperties {
    /// Formats the file as version 1.
    pub fn to_text(&self) -> String {
        let mut text = String::from("version=1\n");
        for (key, value) in [
            ("cluster.id", Some(escape(&self.cluster_id))),
            ("node.id", Some(self.node_id.to_string())),
            ("directory.id", self.directory_id.map(|id| id.to_string())),
        ] {
            if let Some(value) = value {
                text.push_str(&format!("{key}={value}\n"));
            }
        }
        text
    }

    /// Parses version 1, or version 0, which has `broker.id` instead of `node.id`.
    pub fn parse(text: &str) -> Result<MetaProperties, InvalidMetaProperties> {
        let properties: Vec<(String, String)> = text.lines().filter_map(property).collect();
        // As in Java, the last occurrence of a key wins.
        let find = |key: &'static str| properties.iter().rev().find(|(k, _)| k == key);
        let require = |key: &'static str| match find(key) {
            Some((_, value)) => Ok((key, value.clone())),
            None => Err(InvalidMetaProperties::Missing(key)),
        };
        let invalid =
            |(key, value): (&'static str, String)| InvalidMetaProperties::Invalid { key, value };
        let version = require("version")?;
        let node_key = match version.1.as_str() {
            "0" => "broker.id",
            "1" => "node.id",
            _ => return Err(invalid(version)),
        };
        let node = require(node_key)?;
        let node_id: i32 = match node.1.parse() {
            Ok(id) if id >= 0 => id,
            _ => return Err(invalid(node)),
        };
        let directory_id = match find("directory.id") {
            Some((_, value)) => Some(
                value
                    .parse::<DirectoryId>()
                    .map_err(|_| invalid(("directory.id", value.clone())))?,
            ),
            None => None,
        };
        Ok(MetaProperties {
            cluster_id: require("cluster.id")?.1,
            node_id: BrokerId(node_id),
            directory_id,
        })
    }
}

/// Returns whether the file is version 0, which only ZooKeeper-based Kafka wrote.
pub(super) fn is_of_zookeeper(text: &str) -> bool {
    text.lines()
        .filter_map(property)
        .rfind(|(key, _)| key == "version")
        .is_some_and(|(_, value)| value == "0")
}

/// Parses one line of a Java properties file. Returns `None` for comments and blank lines.
/// Continuation lines do not occur in this file.
fn property(line: &str) -> Option<(String, String)> {
    let line = line.trim_start();
    if line.is_empty() || line.starts_with(['#', '!']) {
        return None;
    }
    let mut key = String::new();
    let mut characters = line.chars();
    loop {
        match characters.next() {
            None | Some('=' | ':') => break,
            Some('\\') => key.extend(characters.next()),
            Some(c) if c.is_whitespace() => {
                let rest = characters.as_str().trim_start();
                characters = rest.strip_prefix(['=', ':']).unwrap_or(rest).chars();
                break;
            }
            Some(c) => key.push(c),
        }
    }
    let mut value = String::new();
    let mut characters = characters.as_str().trim_start().chars();
    while let Some(c) = characters.next() {
        match c {
            '\\' => value.extend(characters.next()),
            c => value.push(c),
        }
    }
    Some((key, value))
}

/// Escapes the characters that are special in a properties file, as Java does.
fn escape(value: &str) -> String {
    let mut escaped = String::with_capacity(value.len());
    for c in value.chars() {
        if matches!(c, '\\' | '=' | ':' | '#' | '!') {
            escaped.push('\\');
        }
        escaped.push(c);
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_a_file_written_by_kafka() {
        let text = "#\n#Sat Nov 21 06:18:00 UTC 2026\nnode.id=1\n\
                    directory.id=b7YHle-tSD-pbqOa_3XO4g\nversion=1\n\
                    cluster.id=Dpvobr-AQdKOZWvIMAQ6Hw\n";
        let read = MetaProperties::parse(text).unwrap();
        assert_eq!(read.cluster_id, "Dpvobr-AQdKOZWvIMAQ6Hw");
        assert_eq!(read.node_id, BrokerId(1));
        let directory = read.directory_id.unwrap().to_string();
        assert_eq!(directory, "b7YHle-tSD-pbqOa_3XO4g");
    }

    #[test]
    fn cluster_id_with_special_characters_round_trips() {
        for cluster_id in ["Dpvobr-AQdKOZWvIMAQ6Hw", "a=b:c#d!e\\f", "with space"] {
            let written = MetaProperties {
                cluster_id: cluster_id.to_owned(),
                node_id: BrokerId(7),
                directory_id: Some(DirectoryId::from_random([9; 16])),
            };
            assert_eq!(MetaProperties::parse(&written.to_text()), Ok(written));
        }
    }

    #[test]
    fn version_0_uses_broker_id() {
        let read = MetaProperties::parse("version = 0\nbroker.id: 3\ncluster.id x\n").unwrap();
        assert_eq!((read.node_id, read.directory_id), (BrokerId(3), None));
        assert_eq!(read.cluster_id, "x");
    }

    #[test]
    fn parse_error_names_the_missing_or_invalid_key() {
        let missing = InvalidMetaProperties::Missing("version");
        assert_eq!(MetaProperties::parse("# only\n"), Err(missing));
        let invalid = |key, value: &str| {
            let value = value.to_owned();
            Err(InvalidMetaProperties::Invalid { key, value })
        };
        let parse = |node: &str| {
            MetaProperties::parse(&format!("version=1\nnode.id={node}\ncluster.id=c\n"))
        };
        assert_eq!(parse("x"), invalid("node.id", "x"));
        assert_eq!(parse("-1"), invalid("node.id", "-1"));
        assert_eq!(MetaProperties::parse("version=2"), invalid("version", "2"));
    }
}
