//! Chooses the default log directory of a container among the places where Kafka's images have their
//! volumes, and warns about volumes that the data is not on.
//!
//! Invariant: a directory that has a node's data is never passed over for one that has none.

use std::path::{Path, PathBuf};

use super::{Image, variable};
use milena_config::variables::Variable;
use milena_config::{LogDirsConfig, Notice};
use milena_storage::log_dir::{META_PROPERTIES, QUORUM_DIRECTORY};

/// The possible log directories, and the mounts that outlive the container.
pub(super) struct Volumes {
    /// `MILENA_VOLUMES` in order, and then `MILENA_DEFAULT_LOG_DIRS`.
    candidates: Vec<PathBuf>,
    mounts: Vec<Mount>,
}

struct Mount {
    point: PathBuf,
    /// Whether it is writable, and a new container would get it again.
    is_lasting: bool,
}

impl Mount {
    /// Parses a line of `/proc/self/mountinfo`.
    fn parse(line: &str) -> Option<Mount> {
        let fields: Vec<&str> = line.split(' ').collect();
        let [_, _, _, root, point, options, ..] = fields[..] else {
            return None;
        };
        // Docker and Podman name the volume that they create for the image's VOLUME with a hash.
        let name = root
            .strip_suffix("/_data")
            .and_then(|it| it.rsplit('/').next());
        let is_anonymous =
            name.is_some_and(|it| it.len() == 64 && it.bytes().all(|it| it.is_ascii_hexdigit()));
        Some(Mount {
            point: point.replace("\\040", " ").into(),
            is_lasting: point != "/"
                && options.starts_with("rw")
                && !is_anonymous
                && !line.contains(" - tmpfs "),
        })
    }

    /// Whether its name suggests that it is meant for the broker's data.
    fn seems_for_data(&self) -> bool {
        let name = self.point.file_name().unwrap_or_default().to_string_lossy();
        ["data", "kafka", "logs"]
            .iter()
            .any(|word| name.contains(word))
            && self.point.is_dir()
    }
}

impl Volumes {
    /// Returns `None` outside the image.
    pub(super) fn of(image: &Image) -> Option<Volumes> {
        let others = image.get("MILENA_VOLUMES");
        let mounts = others.and_then(|_| std::fs::read_to_string("/proc/self/mountinfo").ok());
        let others = others.into_iter().flat_map(std::env::split_paths);
        let default = image.get("MILENA_DEFAULT_LOG_DIRS")?;
        Some(Volumes {
            candidates: others.chain([default.into()]).collect(),
            mounts: mounts
                .unwrap_or_default()
                .lines()
                .filter_map(Mount::parse)
                .collect(),
        })
    }

    /// Returns the volume that has `path`, if it outlives the container.
    fn volume_of(&self, path: &Path) -> Option<&Path> {
        let above = self.mounts.iter().filter(|it| path.starts_with(&it.point));
        let mount = above.max_by_key(|it| it.point.as_os_str().len())?;
        mount.is_lasting.then_some(&*mount.point)
    }

    /// Returns the default of `log.dirs`, if a candidate has data or is on a volume.
    pub(super) fn choose(&self) -> Option<Variable> {
        let rank = |path: &&PathBuf| {
            // A volume at /tmp is often only scratch space.
            let volume = self.volume_of(path).map(|it| it != "/tmp");
            (path.join(QUORUM_DIRECTORY).is_dir(), volume)
        };
        let best = self.candidates.iter().rev().max_by_key(rank)?;
        (rank(&best) != (false, None))
            .then(|| variable("the volume", "log.dirs", best.to_string_lossy()))
    }

    pub(super) fn warnings(&self, log_dirs: &LogDirsConfig) -> Vec<Notice> {
        let real = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let mut used = log_dirs.absolute();
        used.push(log_dirs.absolute_metadata());
        let used: Vec<PathBuf> = used.iter().map(|it| real(it)).collect();
        let mut warnings = Vec::new();
        for path in self.candidates.iter().flat_map(|it| self.with_siblings(it)) {
            if path.join(META_PROPERTIES).exists() && !used.contains(&real(&path)) {
                warnings.push(format!(
                    "{0} contains the data of a node, but is not a configured log directory; to use that data, set KAFKA_LOG_DIRS={0}",
                    path.display()
                ));
            }
        }
        let mut lasting = self
            .mounts
            .iter()
            .filter(|it| it.is_lasting && it.point != Path::new("/tmp"));
        let is_above_candidate = |it: &Mount| {
            self.candidates
                .iter()
                .any(|path| path.starts_with(&it.point))
        };
        if let Some(outside) = used.iter().find(|it| self.volume_of(it).is_none())
            && let Some(mount) = lasting.find(|it| is_above_candidate(it) || it.seems_for_data())
        {
            let outside = outside.display();
            warnings.push(format!(
                "a volume is mounted at {}, but the data is in {outside} and is lost with the container; mount the volume at {outside}, or set KAFKA_LOG_DIRS to a directory on it",
                mount.point.display()
            ));
        }
        warnings.into_iter().map(Notice::Warned).collect()
    }

    /// Some images name the log directory on their volume after the container.
    fn with_siblings(&self, candidate: &Path) -> Vec<PathBuf> {
        let parent = candidate
            .parent()
            .filter(|it| self.volume_of(it) == Some(it) && *it != "/tmp");
        match parent.and_then(|it| it.read_dir().ok()) {
            Some(entries) => entries.flatten().map(|it| it.path()).collect(),
            None => vec![candidate.to_owned()],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(mounts: &[(&str, &str, &str)]) -> Option<String> {
        let line = |(root, point, options): &(_, _, _)| {
            format!("1 0 8:1 {root} {point} {options} - ext4 /dev/a rw")
        };
        let volumes = Volumes {
            candidates: ["/none/bitnami/kafka/data", "/none/data"]
                .map(PathBuf::from)
                .into(),
            mounts: mounts
                .iter()
                .filter_map(|it| Mount::parse(&line(it)))
                .collect(),
        };
        volumes.choose().map(|it| it.value)
    }

    #[test]
    fn only_a_writable_volume_with_a_name_is_chosen() {
        let hash = format!("/volumes/{}/_data", "a0".repeat(32));
        let root = ("/", "/", "rw");
        let anonymous = (&*hash, "/none/data", "rw");
        assert_eq!(chosen(&[root, anonymous]), None);
        assert_eq!(
            chosen(&[root, anonymous, ("/a", "/none/bitnami", "ro")]),
            None
        );
        for point in [
            "/none/bitnami",
            "/none/bitnami/kafka",
            "/none/bitnami/kafka/data",
        ] {
            let found = chosen(&[root, anonymous, ("/volumes/a/_data", point, "rw")]);
            assert_eq!(found.as_deref(), Some("/none/bitnami/kafka/data"));
        }
        let config = ("/a", "/none/bitnami/kafka/config", "rw");
        assert_eq!(
            chosen(&[root, config, ("/b", "/none/data", "rw")]).as_deref(),
            Some("/none/data")
        );
    }
}
