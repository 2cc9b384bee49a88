//! A size-limited tmpfs for one broker, in its own mount namespace. It needs no root privileges and
//! disappears when the test ends.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// A mounted tmpfs that a test can fill up.
pub(super) struct SmallDisk {
    /// A process that keeps the namespace alive until its standard input is closed.
    holder: Child,
    at: PathBuf,
}

impl SmallDisk {
    /// Mounts a tmpfs on `at`. Returns `None` if the machine does not allow it.
    pub(super) fn mount(at: &Path, mebibytes: u32) -> Option<SmallDisk> {
        std::fs::create_dir_all(at).expect("create a directory");
        let script = "mount -t tmpfs -o size=$1m tmpfs \"$2\" && echo mounted && exec cat";
        let mut holder = Command::new("unshare")
            .args([
                "--user",
                "--map-root-user",
                "--mount",
                "sh",
                "-c",
                script,
                "sh",
            ])
            .arg(mebibytes.to_string())
            .arg(at)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .ok()?;
        let mut line = String::new();
        let stdout = holder.stdout.take().expect("piped");
        BufReader::new(stdout).read_line(&mut line).expect("text");
        let disk = SmallDisk {
            holder,
            at: at.to_owned(),
        };
        line.contains("mounted").then_some(disk)
    }

    /// Builds a command that runs `program` inside the namespace.
    pub(super) fn command(&self, program: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--preserve-credentials", "--user", "--mount", "--target"]);
        command.arg(self.holder.id().to_string()).arg(program);
        command
    }

    fn filler(&self) -> PathBuf {
        let root = PathBuf::from(format!("/proc/{}/root", self.holder.id()));
        let at = self.at.strip_prefix("/").expect("absolute");
        root.join(at).join("filler")
    }

    /// Uses up all free space.
    pub(super) fn fill(&self) {
        let mut filler = File::create(self.filler()).expect("create the filler file");
        for size in [1 << 16, 1 << 12, 1] {
            while filler.write(&vec![1; size]).is_ok() {}
        }
    }

    /// Frees the space that `fill` used.
    pub(super) fn free_space(&self) {
        std::fs::remove_file(self.filler()).expect("remove the filler file");
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        drop(self.holder.stdin.take());
        // Reap the process, which exits now that its input is closed.
        let _ = self.holder.wait();
    }
}
