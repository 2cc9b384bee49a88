//! Prints `config/reference.md` from the tables of keys. Called by `milena config reference`.
//!
//! What does something comes first, by part of the broker; the rest is one table at the end.
//! Invariant: the page says nothing the tables do not say; a test compares it with the file.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use super::keys::{BROKER_CHAPTERS, Chapter, OTHER_CHAPTERS};
use milena_wire::model::config_key::{Allowed, ConfigKey, ConfigType, UpdateMode};

const HEAD: &str = "\
# Configuration keys

Printed by `milena config reference`; do not edit this page, edit `src/config/keys/`.

Names, types, defaults and meanings are those of Apache Kafka 4.4. What differs stands beside the
key, and once more in a list after the last of them. Keys that are taken and do nothing are [at the
end](#keys-without-effect). *Changes* tells how a value can change:
at *start* (in the file, read once), for one *listener* of a broker while it runs (as
`listener.name.NAME.KEY`), for one *broker* while it runs, or for one broker or the whole *cluster*
while it runs (`kafka-configs --alter`). *Start only* marks keys that Kafka changes while
it runs and Milena does not yet: an attempt to is refused, not taken without effect.
";

const WITHOUT_EFFECT: &str = "
## Keys without effect

These keys are validated and stored, but change nothing. Those that Kafka can change while it runs
can be set with `kafka-configs` too. Where only one value is allowed, any other is refused.

| key | type | default | allowed | why |
|---|---|---|---|---|
";

/// The whole page, in Markdown.
pub fn page() -> String {
    let mut page = HEAD.to_owned();
    page.push_str("\n## Keys of `server.properties`\n");
    for chapter in BROKER_CHAPTERS {
        write_chapter(&mut page, chapter, true);
    }
    page.push_str("\n## Other keys\n");
    for chapter in OTHER_CHAPTERS {
        write_chapter(&mut page, chapter, false);
    }
    write_differences(&mut page);
    write_without_effect(&mut page);
    page
}

/// Whether anything comes of setting the key.
fn has_effect(key: &ConfigKey) -> bool {
    let says_none = |deviation: &str| deviation.starts_with("Without effect");
    !matches!(key.allowed, Allowed::Only(..)) && !key.deviation.is_some_and(says_none)
}

fn write_chapter(page: &mut String, (title, keys): &Chapter, of_broker: bool) {
    let mut keys: Vec<&ConfigKey> = keys.iter().filter(|key| has_effect(key)).collect();
    if keys.is_empty() {
        return;
    }
    keys.sort_by_key(|key| key.name);
    let _ = write!(page, "\n### {title}\n\n");
    let column = if of_broker { "changes" } else { "default from" };
    let _ = writeln!(
        page,
        "| key | type | default | allowed | {column} | meaning |"
    );
    page.push_str("|---|---|---|---|---|---|\n");
    for key in keys {
        let last = if of_broker {
            changes(key)
        } else {
            synonym(key)
        };
        let _ = writeln!(
            page,
            "| `{}` | {} | {} | {} | {last} | {} |",
            key.name,
            type_name(key.config_type),
            default(key),
            allowed(key),
            meaning(key)
        );
    }
}

fn type_name(config_type: ConfigType) -> &'static str {
    match config_type {
        ConfigType::Boolean => "boolean",
        ConfigType::String => "string",
        ConfigType::Int => "int",
        ConfigType::Short => "short",
        ConfigType::Long => "long",
        ConfigType::Double => "double",
        ConfigType::List => "list",
        ConfigType::Class => "class",
        ConfigType::Password => "password",
    }
}

fn default(key: &ConfigKey) -> String {
    match key.default {
        None => "null".to_owned(),
        Some("") => "empty".to_owned(),
        Some(text) => format!("`{text}`"),
    }
}

fn allowed(key: &ConfigKey) -> String {
    match key.allowed {
        Allowed::Any if key.config_type == ConfigType::Boolean => "true, false".to_owned(),
        Allowed::Any => "any".to_owned(),
        Allowed::Between(least, most) if is_last(key.config_type, most) => format!("≥ {least}"),
        Allowed::Between(least, most) => format!("{least} to {most}"),
        Allowed::Fraction(least, most) if most == f64::MAX => format!("≥ {least}"),
        Allowed::Fraction(least, most) => format!("{least} to {most}"),
        Allowed::OneOf(texts) => {
            let shown = texts.iter().map(|text| match *text {
                "" => "empty",
                text => text,
            });
            shown.collect::<Vec<_>>().join(", ")
        }
        Allowed::ListOf(texts) => format!("list of {}", texts.join(", ")),
        Allowed::NotEmpty => "not empty".to_owned(),
        Allowed::Only("", _) => "only empty".to_owned(),
        Allowed::Only(text, _) => format!("only {text}"),
    }
}

fn is_last(config_type: ConfigType, most: i64) -> bool {
    match config_type {
        ConfigType::Short => most == i64::from(i16::MAX),
        ConfigType::Int => most == i64::from(i32::MAX),
        _ => most == i64::MAX,
    }
}

fn changes(key: &ConfigKey) -> String {
    match key.update_mode {
        UpdateMode::ReadOnly => "start",
        UpdateMode::AtStartHere => "start only",
        UpdateMode::PerListener => "listener",
        UpdateMode::PerBroker => "broker",
        UpdateMode::ClusterWide => "cluster",
    }
    .to_owned()
}

fn synonym(key: &ConfigKey) -> String {
    key.broker_synonym
        .map_or_else(|| "–".to_owned(), |name| format!("`{name}`"))
}

fn meaning(key: &ConfigKey) -> String {
    let mut text = key.documentation.to_owned();
    if let Some(deviation) = key.deviation {
        let _ = write!(text, " *{deviation}*");
    }
    text
}

/// Every deviation once, behind the keys it stands at, in order of the first of them.
fn write_differences(page: &mut String) {
    let mut reasons: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (_, keys) in BROKER_CHAPTERS.iter().chain(OTHER_CHAPTERS) {
        for key in keys.iter().filter(|key| has_effect(key)) {
            if let Some(deviation) = key.deviation {
                reasons.entry(deviation).or_default().insert(key.name);
            }
        }
    }
    let mut lines: Vec<String> = reasons
        .into_iter()
        .map(|(reason, names)| {
            let names: Vec<&str> = names.into_iter().collect();
            format!("- `{}`: {reason}\n", names.join("`, `"))
        })
        .collect();
    lines.sort_unstable();
    page.push_str("\n## Differences from Apache Kafka 4.4\n\n");
    page.push_str(&lines.concat());
}

fn write_without_effect(page: &mut String) {
    page.push_str(WITHOUT_EFFECT);
    let chapters = BROKER_CHAPTERS.iter().chain(OTHER_CHAPTERS);
    let keys = chapters.flat_map(|(_, keys)| keys.iter());
    let mut rows: Vec<String> = keys.filter(|key| !has_effect(key)).map(row).collect();
    // A topic's key may have the name of its broker default.
    rows.sort_unstable();
    rows.dedup();
    page.push_str(&rows.concat());
}

fn row(key: &ConfigKey) -> String {
    format!(
        "| `{}` | {} | {} | {} | {} |\n",
        key.name,
        type_name(key.config_type),
        default(key),
        allowed(key),
        key.deviation.unwrap_or_default()
    )
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_page_in_the_repository_is_the_one_the_tables_print() {
        assert!(
            super::page() == include_str!("../../config/reference.md"),
            "config/reference.md is old; refresh it with: cargo run -- config reference > config/reference.md"
        );
    }

    #[test]
    fn no_cell_of_the_page_breaks_its_table() {
        let page = super::page();
        let mut before = "";
        for line in page.lines() {
            if line.starts_with('|') && before.starts_with('|') {
                let cells = |line: &str| line.matches('|').count();
                assert_eq!(cells(line), cells(before), "{line}");
            }
            before = line;
        }
    }
}
