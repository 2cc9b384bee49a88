//! The rules of STYLE.md that Cargo and clippy cannot enforce: the layers inside a crate, the purity
//! of state machines, file sizes, and that ARCHITECTURE.md matches the code.

use std::fs;
use std::path::{Path, PathBuf};

/// The top-level modules of the crates that have several layers, each with the modules that it may
/// import. Cargo enforces the layers between crates.
const LAYERS: &[(&str, &[&str])] = &[
    ("src/wire/model", &[]),
    ("src/wire/record", &["model"]),
    ("src/wire/protocol", &["model", "record", "message"]),
    ("src/wire/assignment", &["model", "protocol"]),
    ("src/quorum/timeouts", &[]),
    ("src/quorum/raft", &["messages", "timeouts"]),
    ("src/quorum/metadata", &["messages"]),
    ("src/server/backup", &[]),
    ("src/server/monitoring", &[]),
    ("src/server/embedding", &[]),
    ("src/server/threads", &[]),
    ("src/server/handles", &["monitoring"]),
    (
        "src/server/tasks",
        &["backup", "embedding", "handles", "monitoring", "threads"],
    ),
    (
        "src/server/sites",
        &["embedding", "handles", "monitoring", "tasks", "threads"],
    ),
    (
        "src/server/broker",
        &[
            "embedding",
            "handles",
            "monitoring",
            "sites",
            "tasks",
            "threads",
        ],
    ),
    ("src/server/testing", &["broker"]),
    ("src/server/simulation", &["broker"]),
];

/// Code that performs no I/O and starts no thread.
const PURE: &[&str] = &[
    "src/wire",
    "src/patterns",
    "src/settings",
    "src/replication",
    "src/security",
    "src/metadata",
    "src/coordination",
    "src/registry",
    "src/storage",
    "src/toolkit",
];
/// The exceptions: the disk abstraction, and the config providers that read secrets from files.
const MAY_USE_FILES: &[&str] = &["src/storage/disk", "src/settings/properties"];
const IMPURE: &[&str] = &["std::fs", "std::net", "std::thread"];

const LINES_MAX: usize = 800;

#[test]
fn modules_import_only_lower_layers() {
    let mut faults = Vec::new();
    for (module, allowed) in LAYERS {
        let name = module.rsplit('/').next().expect("a path");
        for (place, code) in product_lines(module) {
            for used in code.split("crate::").skip(1).filter_map(first_word) {
                if used != name && !allowed.contains(&used) {
                    faults.push(format!("{place}: `{name}` must not use `{used}`"));
                }
            }
        }
    }
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}

#[test]
fn state_machines_use_no_files_sockets_or_threads() {
    let faults: Vec<String> = PURE
        .iter()
        .flat_map(|module| product_lines(module))
        .filter(|(place, _)| !MAY_USE_FILES.iter().any(|path| place.starts_with(path)))
        .filter(|(_, code)| IMPURE.iter().any(|name| code.contains(name)))
        .map(|(place, code)| format!("{place}: {code}"))
        .collect();
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}

#[test]
fn tasks_are_boxed_so_that_they_share_their_machine_code() {
    let faults: Vec<String> = product_lines("src")
        .into_iter()
        .filter(|(place, _)| !place.contains("test") && !place.contains("simulation"))
        .filter(|(_, code)| code.contains("actix_rt::spawn(") || code.contains("actix::spawn("))
        .map(|(place, _)| format!("{place}: use milena_net::spawn"))
        .collect();
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}

#[test]
fn files_are_short_and_start_with_a_module_comment() {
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
            faults.push(format!("{}: has no module comment", path.display()));
        }
    }
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}

#[test]
fn modules_and_unit_tests_have_one_layout() {
    let misplaced: Vec<PathBuf> = rust_files(Path::new("src"))
        .into_iter()
        .filter(|path| path.ends_with("mod.rs") || path.to_string_lossy().ends_with("_tests.rs"))
        .collect();
    assert!(
        misplaced.is_empty(),
        "use NAME.rs and NAME/tests.rs: {misplaced:?}"
    );
}

/// Returns the name and the version requirement of each dependency of the workspace.
fn dependencies() -> Vec<(String, String)> {
    let manifest = fs::read_to_string("Cargo.toml").expect("readable");
    let dependencies: Vec<_> = manifest
        .lines()
        .skip_while(|line| *line != "[workspace.dependencies]")
        .skip(1)
        .take_while(|line| !line.starts_with('['))
        .filter_map(|line| line.split_once(" = "))
        .map(|(name, value)| {
            let version = value
                .rsplit("version = ")
                .next()
                .and_then(|rest| rest.split('"').nth(1));
            (name.to_owned(), version.expect("a version").to_owned())
        })
        .collect();
    assert!(dependencies.iter().any(|(name, _)| name == "tokio"));
    dependencies
}

#[test]
fn the_architecture_page_names_every_crate_and_dependency() {
    let page = fs::read_to_string("ARCHITECTURE.md").expect("readable");
    let mut missing = dependencies();
    missing.retain(|(name, _)| !page.contains(&format!("`{name}`")));
    assert!(missing.is_empty(), "not in ARCHITECTURE.md: {missing:?}");
}

#[test]
fn no_dependency_may_be_older_than_its_locked_version() {
    let lock = fs::read_to_string("Cargo.lock").expect("readable");
    let mut untested = dependencies();
    untested.retain(|(name, version)| {
        let version = version.trim_start_matches('=');
        let entry = |end| format!("name = \"{name}\"\nversion = \"{version}{end}");
        !lock.contains(&entry('"')) && !lock.contains(&entry('+'))
    });
    assert!(
        untested.is_empty(),
        "require the versions of Cargo.lock in place of {untested:?}"
    );
}

fn first_word(text: &str) -> Option<&str> {
    text.split(|c: char| !(c.is_alphanumeric() || c == '_'))
        .next()
        .filter(|word| !word.is_empty())
}

fn is_test(path: &Path) -> bool {
    path.ends_with("tests.rs") || path.iter().any(|part| part == "tests")
}

/// Returns the `file:line` and the code of each line of a module, without comments and tests.
fn product_lines(module: &str) -> Vec<(String, String)> {
    let directory = Some(Path::new(module)).filter(|path| path.exists());
    let mut files = directory.map(rust_files).unwrap_or_default();
    files.extend(Some(Path::new(module).with_extension("rs")).filter(|path| path.exists()));
    let mut lines = Vec::new();
    for path in files.iter().filter(|path| !is_test(path)) {
        let text = fs::read_to_string(path).expect("readable");
        let product = text
            .split("#[cfg(test)]\nmod tests {")
            .next()
            .unwrap_or_default();
        for (line, number) in product.lines().zip(1..) {
            let code = line.split("//").next().unwrap_or_default();
            lines.push((format!("{}:{number}", path.display()), code.to_owned()));
        }
    }
    lines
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
