//! Tests the manual: runs the shell blocks of the introductory pages, and checks all links.
//!
//! The Rust blocks are doctests, which `src/lib.rs` includes.

use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};

use crate::binary::TIMEOUT;
use crate::workspace::{MILENA, Outcome, Workspace};

/// The pages that the messages, alerts, charts and configuration files of releases name, each with
/// the link that replaces it. Releases cannot change, so no entry may be removed.
const MOVED_PAGES: &[(&str, &str)] = &[
    ("docs/cluster.md", "operations/cluster.md"),
    ("docs/deployment.md", "operations/deployment.md"),
    ("docs/kubernetes.md", "operations/kubernetes.md"),
    ("docs/monitoring.md", "operations/monitoring.md"),
    ("docs/production.md", "operations/production.md"),
    ("docs/security.md", "operations/security.md"),
];

/// Returns each line of a page with the info string of its code block, or `None` outside one.
fn lines(page: &str) -> Vec<(Option<&str>, &str)> {
    let mut block = None;
    let mut lines = Vec::new();
    for line in page.lines() {
        match line.trim_start().strip_prefix("```") {
            Some(info) if block.is_none() => block = Some(info),
            Some(_) => block = None,
            None => lines.push((block, line)),
        }
    }
    lines
}

fn read(path: impl AsRef<Path>) -> String {
    let path = path.as_ref();
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Runs the shell blocks of a page in order, in a temporary directory, against a new broker.
///
/// The test starts the broker itself, on a free port. It therefore skips the lines that build or
/// start one, and passes the address to every `milena` command.
fn run_shell_blocks(page: &str) -> Outcome {
    let workspace = Workspace::new();
    let server = workspace
        .start("--override listeners=PLAINTEXT://127.0.0.1:0 --override milena.http.listener=");
    // macOS has no timeout(1).
    let mut script = String::from(
        "set -euo pipefail\n\
         type timeout &>/dev/null || timeout() { shift; \"$@\"; }\n\
         milena() { timeout \"$SECONDS_MAX\" \"$BINARY\" \"$@\" --bootstrap-server \"$ADDRESS\"; }\n",
    );
    for (block, line) in lines(&read(page)) {
        if block == Some("sh") && !line.starts_with("cargo ") && line != "milena" {
            writeln!(script, "{line}").expect("write to a string");
        }
    }
    workspace.write("page.sh", script);
    let outcome = Outcome::of(
        workspace
            .command("bash", "-x page.sh")
            .env("PATH", std::env::var_os("PATH").expect("PATH is set"))
            .env("BINARY", MILENA)
            .env("ADDRESS", server.address("PLAINTEXT").to_string())
            .env("SECONDS_MAX", TIMEOUT.as_secs().to_string()),
    );
    server.stop();
    outcome.expect(0, &[])
}

#[test]
fn the_readme_commands_produce_and_consume_a_record() {
    assert_eq!(run_shell_blocks("README.md").stdout, "dear Milena\n");
}

#[test]
fn the_getting_started_commands_do_what_the_page_says() {
    let output = run_shell_blocks("docs/getting-started.md").stdout;
    for record in ["coffee", "tea", "cake"] {
        assert!(output.lines().any(|line| line == record), "{output}");
    }
    // Each `groups --describe` prints a table whose sixth column is the lag.
    let total_lags: Vec<i64> = output
        .split(" LAG ")
        .skip(1)
        .map(|table| {
            table
                .lines()
                .skip(1)
                .take_while(|row| row.starts_with("billing "))
                .filter_map(|row| row.split_whitespace().nth(5)?.parse::<i64>().ok())
                .sum()
        })
        .collect();
    assert_eq!(total_lags, [0, 3], "{output}");
}

/// Returns the entries of a directory.
fn entries(directory: impl AsRef<Path>) -> Vec<PathBuf> {
    fs::read_dir(directory)
        .expect("list the directory")
        .map(|entry| entry.expect("read the entry").path())
        .collect()
}

/// Returns the files in a directory and its subdirectories, except for build output.
fn files_under(directory: impl AsRef<Path>) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for path in entries(directory) {
        if path.is_file() {
            files.push(path);
        } else if path.is_dir() && !path.ends_with("target") {
            files.extend(files_under(path));
        }
    }
    files
}

/// Returns the Markdown files of the manual.
fn pages() -> Vec<PathBuf> {
    [".", "config", "fuzz", "tests/clients", "tests/fixtures"]
        .into_iter()
        .flat_map(entries)
        .chain(["docs", "benches"].into_iter().flat_map(files_under))
        .filter(|path| path.extension().is_some_and(|extension| extension == "md"))
        .collect()
}

/// Returns the targets of a page's links within the repository.
fn links(page: &str) -> Vec<&str> {
    lines(page)
        .into_iter()
        .filter(|(block, _)| block.is_none())
        .flat_map(|(_, line)| line.split("](").skip(1))
        .filter_map(|rest| rest.split(')').next())
        .filter(|link| !link.contains("://"))
        .collect()
}

fn has_moved(page: &Path) -> bool {
    MOVED_PAGES.iter().any(|(old, _)| page == Path::new(old))
}

/// Whether a page has a heading from which GitHub derives this anchor.
fn has_anchor(page: &str, anchor: &str) -> bool {
    lines(page)
        .into_iter()
        .filter(|(block, line)| block.is_none() && line.starts_with('#'))
        .any(|(_, line)| {
            let title = line.trim_start_matches('#').trim().to_lowercase();
            let kept = title.replace(|c: char| !c.is_alphanumeric() && !" -_".contains(c), "");
            kept.replace(' ', "-") == anchor
        })
}

#[test]
fn every_link_leads_to_an_existing_file_and_heading() {
    let mut broken = Vec::new();
    for path in pages() {
        let page = read(&path);
        for link in links(&page) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = match file {
                "" => path.clone(),
                _ => path.with_file_name(file),
            };
            if !target.exists() || !(anchor.is_empty() || has_anchor(&read(&target), anchor)) {
                broken.push(format!("{}: {link}", path.display()));
            }
        }
    }
    assert!(broken.is_empty(), "\n{}", broken.join("\n"));
}

#[test]
fn every_kind_of_problem_is_listed_and_has_a_runbook() {
    let reference = read("docs/reference/health.md");
    for kind in milena::model::health::Kind::ALL {
        assert!(
            reference.contains(&format!("`{}`", kind.name())),
            "{kind:?}"
        );
        let (page, anchor) = kind.runbook().split_once('#').unwrap();
        assert!(has_anchor(&read(page), anchor), "{kind:?}");
    }
}

#[test]
fn the_index_lists_every_page() {
    let index = read("docs/README.md");
    let listed: Vec<PathBuf> = links(&index)
        .into_iter()
        .chain(["README.md"])
        .map(|link| Path::new("docs").join(link))
        .collect();
    let missing: Vec<PathBuf> = pages()
        .into_iter()
        .filter(|page| page.starts_with("docs") && !has_moved(page) && !listed.contains(page))
        .collect();
    assert!(missing.is_empty(), "not in docs/README.md: {missing:?}");
}

#[test]
fn the_pages_that_releases_name_lead_to_their_content() {
    for (old, new) in MOVED_PAGES {
        assert!(links(&read(old)).contains(new), "{old} must link to {new}");
    }
    for unmoved in ["config/reference.md", "docs/installing.md"] {
        assert!(Path::new(unmoved).is_file(), "{unmoved} is missing");
    }
    // `milena storage recover-quorum` names this runbook by its title.
    let runbooks = read("docs/operations/runbooks.md");
    assert!(has_anchor(&runbooks, "the-quorum-is-lost"));
}

#[test]
fn sources_and_shipped_files_name_current_pages() {
    let files = ["src", "config", "deploy", "packaging"]
        .into_iter()
        .flat_map(files_under)
        .chain([PathBuf::from("Containerfile")]);
    let mut outdated = Vec::new();
    for path in files {
        let bytes = fs::read(&path).expect("read the file");
        let text = String::from_utf8_lossy(&bytes);
        let names = text
            .split("docs/")
            .skip(1)
            .filter_map(|rest| rest.split_whitespace().next()?.split_once(".md"));
        for (name, _) in names {
            let page = PathBuf::from(format!("docs/{name}.md"));
            if !page.is_file() || has_moved(&page) {
                outdated.push(format!("{}: {}", path.display(), page.display()));
            }
        }
    }
    assert!(outdated.is_empty(), "\n{}", outdated.join("\n"));
}

#[test]
fn every_page_with_rust_blocks_is_a_doctest() {
    let library = read("src/lib.rs");
    for path in pages() {
        let page = read(&path);
        let has_rust = lines(&page)
            .iter()
            .any(|(block, _)| block.is_some_and(|info| info.starts_with("rust")));
        let relative = path.strip_prefix(".").unwrap_or(&path);
        let include = format!("include_str!(\"../{}\")", relative.display());
        assert!(
            !has_rust || library.contains(&include),
            "src/lib.rs lacks {include}"
        );
    }
}
