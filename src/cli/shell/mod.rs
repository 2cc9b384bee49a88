//! `milena shell`: a cluster as a tree of directories, to be walked through.
//!
//! [`tree`] asks the cluster for what is looked at. Invariant: nothing is changed.

mod tree;

use std::io::{BufRead as _, IsTerminal as _};
use std::process::ExitCode;

use clap::Args;
use serde_json::Value;

use self::tree::Node;
use super::session::{self, Done, Failure, Session, SessionArguments};

const HELP: &str = "\
ls [PATH]     list what is there
cat PATH      show a file
tree [PATH]   show everything below, with files
cd [PATH]     go there
pwd           say where you are
exit          leave
";

/// Where one begins, or what is done at once.
#[derive(Debug, Args)]
pub(super) struct ShellArguments {
    /// A command, such as: ls /brokers; without one they are read from standard input
    #[arg(value_name = "COMMAND")]
    command: Vec<String>,
    #[command(flatten)]
    session: SessionArguments,
}

/// Runs the command.
pub(super) fn run(arguments: &ShellArguments) -> ExitCode {
    session::run(&arguments.session, &[], async |session| {
        let mut place = Vec::new();
        if !arguments.command.is_empty() {
            return obey(session, &mut place, &arguments.command.join(" ")).await;
        }
        let is_terminal = std::io::stdin().is_terminal();
        loop {
            if is_terminal {
                session.print(&format!("/{}> ", place.join("/")));
            }
            let mut line = String::new();
            let read = std::io::stdin().lock().read_line(&mut line);
            if read.map_err(|error| format!("standard input: {error}"))? == 0 {
                return Ok(());
            }
            if matches!(line.trim(), "exit" | "quit") {
                return Ok(());
            }
            match obey(session, &mut place, &line).await {
                Err(failure) if is_terminal => session.note(&failure.to_string()),
                told => told?,
            }
        }
    })
}

/// Where a path leads from a place.
fn resolve(place: &[String], path: &str) -> Vec<String> {
    let mut found = match path.starts_with('/') {
        true => Vec::new(),
        false => place.to_vec(),
    };
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(found.pop()),
            name => found.push(name.to_owned()),
        }
    }
    found
}

async fn obey(session: &Session, place: &mut Vec<String>, line: &str) -> Done {
    let mut words = line.split_whitespace();
    let Some(command) = words.next() else {
        return Ok(());
    };
    let path = resolve(place, words.next().unwrap_or("."));
    match command {
        "ls" => session.print(&listing(&find(session, &path).await?, &path)),
        "cat" => match find(session, &path).await? {
            Node::File(value) => session.print(&format!("{}\n", text(&value))),
            Node::Directory(_) => return Err(format!("/{} is a directory", path.join("/")).into()),
        },
        "tree" => session.print(&branches(&find(session, &path).await?, 0)),
        "cd" => match find(session, &path).await? {
            Node::Directory(_) => *place = path,
            Node::File(_) => return Err(format!("/{} is a file", path.join("/")).into()),
        },
        "pwd" => session.print(&format!("/{}\n", place.join("/"))),
        "help" | "man" => session.print(HELP),
        other => return Err(format!("{other} is no command here; help lists them").into()),
    }
    Ok(())
}

/// What lies at a path.
async fn find(session: &Session, path: &[String]) -> Result<Node, Failure> {
    let mut node = tree::load(session, path).await?;
    for name in path {
        let below = match node {
            Node::Directory(mut names) => names.remove(name),
            Node::File(_) => None,
        };
        node = below.ok_or_else(|| format!("there is no /{}", path.join("/")))?;
    }
    Ok(node)
}

fn listing(node: &Node, path: &[String]) -> String {
    match node {
        Node::Directory(names) => names.keys().map(|name| format!("{name}\n")).collect(),
        Node::File(_) => format!("{}\n", path.last().map_or("", String::as_str)),
    }
}

/// A file's text: what is a text in itself goes without quotes.
fn text(value: &Value) -> String {
    match value {
        Value::String(text) => milena_wire::model::shown(text).to_string(),
        value => value.to_string(),
    }
}

fn branches(node: &Node, depth: usize) -> String {
    let Node::Directory(names) = node else {
        return String::new();
    };
    let indent = "  ".repeat(depth);
    let lines = names.iter().map(|(name, node)| match node {
        Node::File(value) => format!("{indent}{name}: {}\n", text(value)),
        Node::Directory(_) => format!("{indent}{name}/\n{}", branches(node, depth + 1)),
    });
    lines.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_lead_from_where_one_is() {
        let place = ["brokers".to_owned(), "ids".to_owned()];
        for (path, expected) in [
            ("1", "brokers/ids/1"),
            ("../topics/", "brokers/topics"),
            ("/config", "config"),
            ("../../..", ""),
            (".", "brokers/ids"),
        ] {
            assert_eq!(resolve(&place, path).join("/"), expected, "{path}");
        }
    }
}
