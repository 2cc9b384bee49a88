//! A temporary directory with configuration files, in which tests run the binary with a controlled
//! environment.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::binary::Server;

pub(crate) const MILENA: &str = env!("CARGO_BIN_EXE_milena");

pub(crate) struct Workspace {
    directory: TempDir,
    variables: BTreeMap<String, String>,
}

/// The result of a command that has ended.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) status: Option<i32>,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Outcome {
    pub(crate) fn of(command: &mut Command) -> Outcome {
        let output = command.output().expect("run the command");
        Outcome {
            status: output.status.code(),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }

    /// Asserts the status, and that the output contains each of `parts`.
    #[track_caller]
    pub(crate) fn expect(self, status: i32, parts: &[&str]) -> Outcome {
        assert_eq!(self.status, Some(status), "{self:#?}");
        for part in parts {
            assert!(self.contains(part), "no `{part}` in {self:#?}");
        }
        self
    }

    #[track_caller]
    pub(crate) fn without(self, part: &str) -> Outcome {
        assert!(!self.contains(part), "`{part}` in {self:#?}");
        self
    }

    fn contains(&self, part: &str) -> bool {
        self.stdout.contains(part) || self.stderr.contains(part)
    }
}

impl Workspace {
    pub(crate) fn new() -> Workspace {
        Workspace {
            directory: tempfile::tempdir().expect("a directory"),
            variables: BTreeMap::new(),
        }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(crate) fn write(&self, name: &str, contents: impl AsRef<[u8]>) {
        let path = self.path(name);
        std::fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
        std::fs::write(path, contents).expect("written");
    }

    /// Sets the whitespace-separated `NAME=value` pairs for later commands.
    pub(crate) fn set(&mut self, variables: &str) {
        for pair in variables.split_whitespace() {
            let (name, value) = pair.split_once('=').expect("NAME=value");
            self.variables.insert(name.to_owned(), value.to_owned());
        }
    }

    pub(crate) fn command(&self, program: impl AsRef<Path>, arguments: &str) -> Command {
        let mut command = Command::new(program.as_ref());
        command
            .args(arguments.split_whitespace())
            .current_dir(self.directory.path())
            .env_clear()
            .envs(&self.variables);
        command
    }

    pub(crate) fn run(&self, arguments: &str) -> Outcome {
        Outcome::of(&mut self.command(MILENA, arguments))
    }

    pub(crate) fn start(&self, arguments: &str) -> Server {
        Server::from_command(self.command(MILENA, arguments))
    }
}
