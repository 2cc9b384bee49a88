//! The rules of STYLE.md that a machine can check: which module may use which, how big a file may
//! grow, which words are used, and whether the pages that describe the code still match it.

use std::fs;
use std::path::{Path, PathBuf};

/// Each module and those it may use. THINK HARD ABOUT THE LAYERING BEFORE CHANGING THIS TABLE.
const MODULES: &[(&str, &[&str])] = &[
    // words
    ("model", &[]),
    // bytes
    ("record", &["model"]),
    ("protocol", &["model", "record"]),
    // deciding and keeping; these do not see each other
    ("replication", &["model"]),
    ("security", &["model"]),
    ("metadata", &["model", "security"]),
    ("assignment", &["model", "protocol"]),
    (
        "coordination",
        &["model", "record", "protocol", "assignment"],
    ),
    ("storage", &["model", "record", "protocol"]),
    // configuration syntax of brokers and clients
    ("properties", &["model"]),
    // connections and actors
    ("telemetry", &["model"]),
    ("net", &["model", "protocol", "security", "telemetry"]),
    (
        "actors",
        &[
            "model",
            "record",
            "protocol",
            "replication",
            "security",
            "metadata",
            "coordination",
            "storage",
            "net",
            "telemetry",
        ],
    ),
    // request handlers
    (
        "api",
        &[
            "model",
            "record",
            "protocol",
            "replication",
            "security",
            "metadata",
            "coordination",
            "storage",
            "net",
            "telemetry",
            "actors",
        ],
    ),
    // what people and programs begin with
    (
        "client",
        &[
            "model",
            "record",
            "protocol",
            "security",
            "assignment",
            "properties",
            "net",
        ],
    ),
    (
        "config",
        &[
            "model",
            "security",
            "metadata",
            "storage",
            "properties",
            "net",
        ],
    ),
    (
        "cli",
        &[
            "model",
            "record",
            "security",
            "properties",
            "config",
            "telemetry",
            "client",
            "broker",
            "storage",
            "actors",
        ],
    ),
    (
        "broker",
        &[
            "model",
            "record",
            "protocol",
            "replication",
            "security",
            "metadata",
            "coordination",
            "storage",
            "net",
            "telemetry",
            "actors",
            "api",
            "client",
            "config",
        ],
    ),
    // for the tests of other programs
    ("testing", &["broker", "config"]),
    (
        "simulation",
        &["model", "storage", "net", "actors", "config", "broker"],
    ),
];

/// Modules of pure machines, and what they must never name.
const PURE: &[&str] = &[
    "model",
    "record",
    "protocol",
    "assignment",
    "replication",
    "security",
    "metadata",
    "coordination",
    "storage",
];
const IMPURE: &[&str] = &[
    "actix",
    "tokio::",
    "std::fs",
    "std::net",
    "std::thread",
    "Instant::now",
    "SystemTime::now",
    "rand::random",
    "getrandom",
];
/// The one place below the actors that may touch files.
const DISK: &str = "src/storage/disk";

/// Outside `protocol/` nobody names the codec, so that it can be changed.
const CODEC: &[&str] = &["kafka_wire::", "kafka_wire_core::"];

/// A macro of `protocol`: exported macros live at the root of the crate, whoever they belong to.
const PROTOCOL_MACRO: &str = "message";

const LINES_MAX: usize = 800;

#[test]
fn modules_only_use_lower_ones() {
    let mut faults = Vec::new();
    for line in source_lines() {
        let Some((_, allowed)) = MODULES.iter().find(|(name, _)| *name == line.module) else {
            faults.push(format!(
                "{}: module `{}` is not in the table",
                line.place(),
                line.module
            ));
            continue;
        };
        for used in line.code.split("crate::").skip(1).filter_map(first_word) {
            let used = match used {
                PROTOCOL_MACRO => "protocol",
                module => module,
            };
            if used != line.module && !allowed.contains(&used) {
                faults.push(format!(
                    "{}: `{}` must not use `{used}`",
                    line.place(),
                    line.module
                ));
            }
        }
    }
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}

#[test]
fn pure_modules_touch_neither_clock_nor_file_nor_actor() {
    let mut faults = Vec::new();
    for line in source_lines() {
        let pure = PURE.contains(&line.module.as_str());
        if !pure || line.path.to_string_lossy().starts_with(DISK) {
            continue;
        }
        for word in IMPURE.iter().filter(|word| line.code.contains(**word)) {
            faults.push(format!(
                "{}: `{}` is pure and names `{word}`",
                line.place(),
                line.module
            ));
        }
    }
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}

#[test]
fn only_the_protocol_module_names_the_codec() {
    let faults: Vec<String> = source_lines()
        .filter(|line| line.module != "protocol")
        .filter(|line| CODEC.iter().any(|word| line.code.contains(word)))
        .map(|line| line.place())
        .collect();
    assert!(
        faults.is_empty(),
        "the codec is named outside protocol/:\n{}",
        faults.join("\n")
    );
}

#[test]
fn files_stay_readable_and_say_what_they_are() {
    let mut faults = Vec::new();
    for path in rust_files(Path::new("src")) {
        let text = fs::read_to_string(&path).expect("readable");
        let lines = text.lines().count();
        if lines > LINES_MAX {
            faults.push(format!(
                "{}: {lines} lines, at most {LINES_MAX}",
                path.display()
            ));
        }
        if !is_test(&path) && !text.starts_with("//!") {
            faults.push(format!("{}: begins without a module doc", path.display()));
        }
    }
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}

/// Words that need a key, and what is said instead: Kafka's term, or plain English.
const PRIVATE_WORDS: &[(&str, &str)] = &[
    ("bench", "fixture"),
    ("caretaker", "service"),
    ("complaint", "warning"),
    ("desk", "request handler, request context"),
    ("door", "request validation, listener"),
    ("downstairs", "the module that is used"),
    ("doubt", "suspect"),
    ("farewell", "shutdown grace"),
    ("filthiest", "dirtiest"),
    ("hallway", "network"),
    ("homeless", "offline"),
    ("patience", "timeout"),
    ("reception", "connection acceptor"),
    ("reign", "leader epoch; in the quorum: term"),
    ("residence", "assigned log directory"),
    ("resident", "hosted partition, open log"),
    ("rival", "duplicate log"),
    ("rot", "corruption"),
    ("seat", "log ownership"),
    ("surroundings", "context"),
    ("tidy", "retention pass"),
    ("upstairs", "the caller"),
    ("wish", "requested"),
];

/// Names that others have given, whatever words they are made of.
const NAMES_OF_OTHERS: &[&str] = &["process_resident_memory_bytes"];

#[test]
fn no_private_words_are_used() {
    let mut faults = Vec::new();
    for path in rust_files(Path::new("src")) {
        let text = fs::read_to_string(&path).expect("readable");
        for (line, number) in text.lines().zip(1..) {
            let ours = NAMES_OF_OTHERS.iter();
            let ours = ours.fold(line.to_owned(), |line, name| line.replace(name, ""));
            for word in words(&ours) {
                let singular = word.strip_suffix('s').unwrap_or(&word);
                let private = PRIVATE_WORDS
                    .iter()
                    .find(|(private, _)| *private == word || *private == singular);
                if let Some((private, instead)) = private {
                    let place = format!("{}:{number}", path.display());
                    faults.push(format!("{place}: `{private}`; say {instead}"));
                }
            }
        }
    }
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}

/// The words of a line in lower case, those of names too: `LeaderEpoch` and `leader_epoch`
/// have two.
fn words(line: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut before = ' ';
    for letter in line.chars() {
        if !letter.is_alphabetic() || letter.is_uppercase() && before.is_lowercase() {
            words.push(String::new());
        }
        if let (true, Some(word)) = (letter.is_alphabetic(), words.last_mut()) {
            word.extend(letter.to_lowercase());
        }
        before = letter;
    }
    words
}

#[test]
fn every_dependency_has_its_reason_in_the_architecture_page() {
    let manifest = fs::read_to_string("Cargo.toml").expect("readable");
    let page = fs::read_to_string("ARCHITECTURE.md").expect("readable");
    let missing: Vec<&str> = manifest
        .lines()
        .skip_while(|line| *line != "[dependencies]")
        .skip(1)
        .take_while(|line| !line.starts_with('['))
        .filter_map(|line| line.split([' ', '=']).next())
        .filter(|name| !name.is_empty() && !page.contains(&format!("`{name}`")))
        .collect();
    assert!(
        missing.is_empty(),
        "without a reason in ARCHITECTURE.md: {missing:?}"
    );
}

#[test]
fn every_module_is_on_the_map() {
    let page = fs::read_to_string("ARCHITECTURE.md").expect("readable");
    let missing: Vec<&str> = MODULES
        .iter()
        .map(|(module, _)| *module)
        .filter(|module| !page.contains(&format!("`{module}")))
        .collect();
    assert!(
        missing.is_empty(),
        "modules that ARCHITECTURE.md does not name: {missing:?}"
    );
}

struct Line {
    module: String,
    path: PathBuf,
    number: usize,
    code: String,
}

impl Line {
    fn place(&self) -> String {
        format!("{}:{}", self.path.display(), self.number)
    }
}

fn first_word(text: &str) -> Option<&str> {
    text.split(|c: char| !(c.is_alphanumeric() || c == '_'))
        .next()
        .filter(|word| !word.is_empty())
}

fn is_test(path: &Path) -> bool {
    path.to_string_lossy().ends_with("tests.rs") || path.iter().any(|part| part == "tests")
}

/// Code lines of the library, without comments and without test modules.
fn source_lines() -> impl Iterator<Item = Line> {
    rust_files(Path::new("src"))
        .into_iter()
        .filter(|path| !is_test(path))
        .flat_map(|path| {
            let module = path
                .components()
                .nth(1)
                .expect("a path under src/")
                .as_os_str();
            let module = module.to_string_lossy().trim_end_matches(".rs").to_owned();
            let text = fs::read_to_string(&path).expect("readable");
            let code = text
                .split("#[cfg(test)]\nmod tests {")
                .next()
                .unwrap_or("")
                .to_owned();
            let skip = matches!(module.as_str(), "lib" | "main");
            let lines: Vec<Line> = code
                .lines()
                .enumerate()
                .filter(|_| !skip)
                .map(|(index, line)| Line {
                    module: module.clone(),
                    path: path.clone(),
                    number: index + 1,
                    code: line.split("//").next().unwrap_or("").to_owned(),
                })
                .collect();
            lines
        })
}

fn rust_files(dir: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).expect("readable") {
        let path = entry.expect("readable").path();
        if path.is_dir() {
            files.extend(rust_files(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
    files.sort();
    files
}
