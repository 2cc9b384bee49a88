//! The memory that this process may use.
//!
//! On Linux that is the lowest limit of its cgroup and the cgroup's ancestors, in version 1 or 2,
//! and at most the machine's memory.

use std::path::{Path, PathBuf};

/// The memory that a process may use, and what limits it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemoryLimit {
    /// A cgroup, as in a container, allows this many bytes.
    Cgroup(u64),
    /// The machine has this many bytes.
    Machine(u64),
}

/// Returns the limit of this process, or `None` if it is unknown.
pub fn limit() -> Option<MemoryLimit> {
    on_linux!({ limit_from(&|path| std::fs::read_to_string(path).ok()) });
    None
}

#[cfg_attr(not(target_os = "linux"), allow(dead_code))]
fn limit_from(read: &dyn Fn(&Path) -> Option<String>) -> Option<MemoryLimit> {
    let machine = read(Path::new("/proc/meminfo")).and_then(|text| {
        let line = text.lines().find_map(|it| it.strip_prefix("MemTotal:"))?;
        let kibibytes: u64 = line.split_whitespace().next()?.parse().ok()?;
        kibibytes.checked_mul(1024)
    });
    let groups = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
    // A file of a cgroup without a limit contains `max`, or a number above any machine's memory.
    let cgroup = groups
        .lines()
        .flat_map(limit_files)
        .filter_map(|path| read(&path)?.trim().parse::<u64>().ok())
        .min()
        .filter(|bytes| machine.is_none_or(|machine| *bytes < machine));
    cgroup
        .map(MemoryLimit::Cgroup)
        .or(machine.map(MemoryLimit::Machine))
}

/// Returns the files that may limit the cgroup in one line of `/proc/self/cgroup`. A container
/// often has its own cgroup mounted as the root, which is the last ancestor.
fn limit_files(line: &str) -> Vec<PathBuf> {
    let mut fields = line.splitn(3, ':').skip(1);
    let (root, names): (_, &[&str]) = match fields.next() {
        Some("") => ("/sys/fs/cgroup", &["memory.max", "memory.high"]),
        Some(controllers) if controllers.split(',').any(|it| it == "memory") => {
            ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes"])
        }
        _ => return Vec::new(),
    };
    let group = Path::new(fields.next().unwrap_or_default().trim_start_matches('/'));
    let files = |group| {
        names
            .iter()
            .map(move |name| Path::new(root).join(group).join(name))
    };
    group.ancestors().flat_map(files).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit_with(files: &[(&str, &str)]) -> Option<MemoryLimit> {
        let machine = [("/proc/meminfo", "MemTotal:  1000 kB\nMemFree: 1 kB\n")];
        limit_from(&|path| {
            let mut all = machine.iter().chain(files);
            let (_, text) = all.find(|(name, _)| Path::new(name) == path)?;
            Some((*text).to_owned())
        })
    }

    #[test]
    fn the_lowest_limit_of_a_cgroup_and_its_ancestors_applies() {
        let version_2 = [
            ("/proc/self/cgroup", "0::/a/b\n"),
            ("/sys/fs/cgroup/a/b/memory.max", "max\n"),
            ("/sys/fs/cgroup/a/b/memory.high", "9000\n"),
            ("/sys/fs/cgroup/a/memory.max", "8000\n"),
        ];
        assert_eq!(limit_with(&version_2), Some(MemoryLimit::Cgroup(8000)));
        let container_with_version_1 = [
            ("/proc/self/cgroup", "5:cpu:/x\n4:memory:/docker/1f\n0::/\n"),
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "7000\n"),
        ];
        let found = limit_with(&container_with_version_1);
        assert_eq!(found, Some(MemoryLimit::Cgroup(7000)));
    }

    #[test]
    fn the_machine_is_the_limit_if_no_cgroup_is_lower() {
        let unlimited = [
            ("/proc/self/cgroup", "4:memory:/\n"),
            (
                "/sys/fs/cgroup/memory/memory.limit_in_bytes",
                "9223372036854771712\n",
            ),
        ];
        assert_eq!(
            limit_with(&unlimited),
            Some(MemoryLimit::Machine(1_024_000))
        );
        assert_eq!(limit_from(&|_| None), None);
    }
}
