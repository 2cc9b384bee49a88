//! Works on the text of valid JSON, so that numbers keep their digits and members their order.

use serde::de::IgnoredAny;

use milena_client::record_json::members;

/// Objects below this depth are not divided into their members.
pub(crate) const DEPTH_MAX: usize = 16;
/// Each leaf repeats the names above it, so the paths can be far larger than their object.
const PATH_BYTES_MAX: usize = 2 << 20;

/// The names that lead to a member of nested objects, and the text of its value.
pub(crate) type Leaf = (Vec<String>, String);

pub fn validate(json: &[u8]) -> serde_json::Result<()> {
    serde_json::from_slice::<IgnoredAny>(json).map(drop)
}

pub(crate) fn is_valid(json: &[u8]) -> bool {
    validate(json).is_ok()
}

pub(crate) fn quote(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// Removes the whitespace outside strings.
pub fn compact(json: &[u8]) -> String {
    let mut is_in_string = false;
    let mut is_escaped = false;
    let mut text = String::from_utf8_lossy(json).into_owned();
    text.retain(|character| {
        is_in_string ^= character == '"' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        is_in_string || !character.is_ascii_whitespace()
    });
    text
}

/// Returns the members of an object, with those of its nested objects in their place. Returns `None`
/// if their paths would take too much memory.
pub(crate) fn flatten(object: &[u8]) -> Option<Vec<Leaf>> {
    fn collect(
        object: &[u8],
        path: &[String],
        leaves: &mut Vec<Leaf>,
        room: &mut usize,
    ) -> Option<()> {
        for (name, value) in members(object) {
            let path = [path, &[name]].concat();
            *room =
                room.checked_sub(path.iter().map(|name| size_of_val(name) + name.len()).sum())?;
            let has_members = value.starts_with(b"{") && members(value).next().is_some();
            if has_members && path.len() < DEPTH_MAX {
                collect(value, &path, leaves, room)?;
            } else {
                leaves.push((path, compact(value)));
            }
        }
        Some(())
    }
    let mut leaves = Vec::new();
    let mut room = PATH_BYTES_MAX;
    collect(object, &[], &mut leaves, &mut room)?;
    Some(leaves)
}

/// Reverses [`flatten`]. No path may be empty, or the beginning of another.
pub(crate) fn nest<'a>(leaves: impl IntoIterator<Item = (&'a [String], &'a str)>) -> String {
    let mut groups: Vec<(&str, Vec<_>)> = Vec::new();
    let mut indexes = std::collections::BTreeMap::new();
    for (path, json) in leaves {
        let Some((name, rest)) = path.split_first() else {
            return json.to_owned();
        };
        let index = *indexes.entry(name).or_insert_with(|| {
            groups.push((name, Vec::new()));
            groups.len() - 1
        });
        groups[index].1.push((rest, json));
    }
    let member = |(name, leaves)| format!("{}:{}", quote(name), nest(leaves));
    let members: Vec<String> = groups.into_iter().map(member).collect();
    format!("{{{}}}", members.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nesting_reverses_flattening() {
        let json = br#"{ "z": 1.50, "a": {"b": " \" \\", "c": {}}, "d": [ {"e": 1} ] }"#;
        let leaves = flatten(json).unwrap();
        assert_eq!(leaves[1].0, ["a", "b"]);
        let nested = nest(leaves.iter().map(|(path, json)| (&path[..], &json[..])));
        assert_eq!(
            nested,
            r#"{"z":1.50,"a":{"b":" \" \\","c":{}},"d":[{"e":1}]}"#
        );
        assert_eq!(nested, compact(json));
        let wide = format!(
            r#"{{"{}":{{{}}}}}"#,
            "n".repeat(9_000),
            [r#""a":1"#; 900].join(",")
        );
        assert_eq!(flatten(wide.as_bytes()), None);
    }
}
