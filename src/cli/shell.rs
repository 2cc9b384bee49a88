//! `milena shell`: a read-only browser that presents cluster metadata as a directory tree.

mod tree;

use std::io::{BufRead as _, IsTerminal as _};
use std::process::ExitCode;

use clap::Args;
use serde_json::Value;

use self::tree::Node;
use super::session::{self, Done, Failure, Session, SessionArguments};

const HELP: &str = "\
ls [PATH]     list a directory
cat PATH      print a file; also get
tree [PATH]   print a directory recursively, with file contents
cd [PATH]     change the current directory
pwd           print the current directory
exit          leave the shell
";

/// The arguments of `milena shell`.
#[derive(Debug, Args)]
pub(super) struct ShellArguments {
    /// Command to run, such as ls /brokers [default: read commands from standard input]
    #[arg(value_name = "COMMAND")]
    command: Vec<String>,
    #[command(flatten)]
    session: SessionArguments,
}

/// Runs `milena shell`.
pub(super) fn run(arguments: &ShellArguments) -> ExitCode {
    session::run(&arguments.session, &[], async |session| {
        let mut current = Vec::new();
        if !arguments.command.is_empty() {
            return execute(session, &mut current, &arguments.command.join(" ")).await;
        }
        let is_terminal = std::io::stdin().is_terminal();
        loop {
            if is_terminal {
                session.print(&format!("/{}> ", current.join("/")));
            }
            let mut line = String::new();
            let read = std::io::stdin().lock().read_line(&mut line);
            if read.map_err(|error| format!("standard input: {error}"))? == 0 {
                return Ok(());
            }
            if matches!(line.trim(), "exit" | "quit") {
                return Ok(());
            }
            match execute(session, &mut current, &line).await {
                Err(failure) if is_terminal => session.note(&failure.to_string()),
                result => result?,
            }
        }
    })
}

/// Resolves `path` relative to the current directory.
fn resolve(current: &[String], path: &str) -> Vec<String> {
    let mut found = if path.starts_with('/') {
        Vec::new()
    } else {
        current.to_vec()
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

async fn execute(session: &Session, current: &mut Vec<String>, line: &str) -> Done {
    let mut words = line.split_whitespace();
    let Some(command) = words.next() else {
        return Ok(());
    };
    let path = resolve(current, words.next().unwrap_or("."));
    match command {
        "ls" => session.print(&listing(&find(session, &path).await?, &path)),
        "cat" | "get" => match find(session, &path).await? {
            Node::File(value) => session.print(&format!("{}\n", text(&value))),
            Node::Directory(_) => return Err(format!("/{} is a directory", path.join("/")).into()),
        },
        "tree" => session.print(&branches(&find(session, &path).await?, 0)),
        "cd" => match find(session, &path).await? {
            Node::Directory(_) => *current = path,
            Node::File(_) => return Err(format!("/{} is a file", path.join("/")).into()),
        },
        "pwd" => session.print(&format!("/{}\n", current.join("/"))),
        "help" | "man" => session.print(HELP),
        other => return Err(format!("unknown command {other}; type help for the list").into()),
    }
    Ok(())
}

/// Loads the node at `path`.
async fn find(session: &Session, path: &[String]) -> Result<Node, Failure> {
    let mut node = tree::load(session, path).await?;
    for name in path {
        let below = match node {
            Node::Directory(mut names) => names.remove(name),
            Node::File(_) => None,
        };
        node = below.ok_or_else(|| format!("/{} does not exist", path.join("/")))?;
    }
    Ok(node)
}

fn listing(node: &Node, path: &[String]) -> String {
    match node {
        Node::Directory(names) => names.keys().map(|name| format!("{name}\n")).collect(),
        Node::File(_) => format!("{}\n", path.last().map_or("", String::as_str)),
    }
}

/// Formats a file's contents. Strings are printed without quotes.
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
    names
        .iter()
        .map(|(name, node)| match node {
            Node::File(value) => format!("{indent}{name}: {}\n", text(value)),
            Node::Directory(_) => format!("{indent}{name}/\n{}", branches(node, depth + 1)),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_resolve_relative_to_the_current_directory() {
        let current = ["brokers".to_owned(), "ids".to_owned()];
        for (path, expected) in [
            ("1", "brokers/ids/1"),
            ("../topics/", "brokers/topics"),
            ("/config", "config"),
            ("../../..", ""),
            (".", "brokers/ids"),
        ] {
            assert_eq!(resolve(&current, path).join("/"), expected, "{path}");
        }
    }
}
