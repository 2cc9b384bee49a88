//! Tests which directories a broker opens and rejects, and that rejected ones stay untouched.

use std::io::IoSlice;

use super::*;
use milena_storage::disk::{MemoryDisk, MountedDisk, OpenMode};

const NODE: BrokerId = BrokerId(1);
const OF_KAFKA: &str = "#\n#Fri Dec 18 00:48:59 UTC 2026\nnode.id=1\ndirectory.id=VkdhyGHYS86XEc_EewO2IA\nversion=1\ncluster.id=kujlpuHRQl2IDqXYHXG91g\n";
const OF_ZOOKEEPER: &str = "version=0\nbroker.id=1\ncluster.id=kujlpuHRQl2IDqXYHXG91g\n";
const SEGMENT: &str = "00000000000000000000.log";

fn put(disk: &dyn Disk, path: &str, text: &str) {
    let path = Path::new(path);
    disk.create_dir_all(path.parent().unwrap()).unwrap();
    let file = disk.open(path, OpenMode::Truncate).unwrap();
    file.write_at(&[IoSlice::new(text.as_bytes())], 0).unwrap();
}

/// Returns all paths below `path`, with their contents.
fn tree(disk: &dyn Disk, path: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut found = Vec::new();
    for entry in disk.list(path).unwrap_or_default() {
        let path = path.join(&entry.name);
        if entry.is_directory {
            found.push((path.clone(), Vec::new()));
            found.extend(tree(disk, &path));
        } else {
            found.push((path.clone(), disk.read_file(&path, 1 << 20).unwrap()))
        }
    }
    found
}

/// Opens comma-separated directories. The first has the metadata, unless another is named after
/// `@`.
fn take_at(disk: &dyn Disk, log_dirs: &str) -> Result<FoundDirectories, String> {
    let (log_dirs, metadata) = log_dirs.split_once('@').unwrap_or((log_dirs, ""));
    let log_dirs: Vec<PathBuf> = log_dirs.split(',').map(PathBuf::from).collect();
    let metadata = match metadata {
        "" => log_dirs[0].clone(),
        metadata => PathBuf::from(metadata),
    };
    let configured = ConfiguredDirectories {
        log_dirs: &log_dirs,
        metadata: &metadata,
    };
    let count = std::cell::Cell::new(disk.list(Path::new("/")).map_or(0, |found| found.len()));
    let random = || {
        count.set(count.get() + 1);
        let mut random = [7; 16];
        random[0] = u8::try_from(count.get()).unwrap();
        random
    };
    open_directories(disk, configured, NODE, "new".to_owned(), &random)
        .map_err(|error| error.to_string())
}

fn refused(disk: &dyn Disk, log_dirs: &str) -> String {
    let before = tree(disk, Path::new("/"));
    let refused = take_at(disk, log_dirs).err().expect(log_dirs);
    assert_eq!(
        tree(disk, Path::new("/")),
        before,
        "{log_dirs} was written to"
    );
    refused
}

fn paths(found: &FoundDirectories) -> (Vec<&str>, Vec<&str>) {
    let taken = found.taken.iter().map(|dir| dir.path.to_str().unwrap());
    let unusable = found
        .unusable
        .iter()
        .map(|(path, _)| path.to_str().unwrap());
    (taken.collect(), unusable.collect())
}

#[test]
fn a_directory_of_kafka_is_refused_and_left_as_it_is() {
    let disk = MemoryDisk::new();
    drop(take_at(&disk, "/ours").unwrap());
    put(&disk, "/kraft/meta.properties", OF_KAFKA);
    put(
        &disk,
        &format!("/kraft/__cluster_metadata-0/{SEGMENT}"),
        "x",
    );
    put(&disk, &format!("/kraft/orders-0/{SEGMENT}"), "x");
    put(&disk, "/old/meta.properties", OF_ZOOKEEPER);
    put(&disk, &format!("/old/orders-0/{SEGMENT}"), "x");
    for (directory, owner) in [
        ("/kraft", "Apache Kafka,"),
        ("/old", "Apache Kafka with ZooKeeper,"),
    ] {
        for log_dirs in [
            "$", "$,/new", "/new,$", "/ours,$", "$,/ours", "$@/m", "/new@$",
        ] {
            let why = refused(&disk, &log_dirs.replace('$', directory));
            let expected = format!("{directory} belongs to {owner}");
            assert!(
                why.contains(&expected) && why.contains("`log.dirs`"),
                "{log_dirs}: {why}"
            );
        }
    }
}

#[test]
fn data_without_its_metadata_is_refused_and_left_as_it_is() {
    let disk = MemoryDisk::new();
    // A second log directory of Kafka, and one that lost its `meta.properties`.
    put(&disk, "/second/meta.properties", OF_KAFKA);
    put(&disk, "/second/recovery-point-offset-checkpoint", "0\n0\n");
    put(&disk, &format!("/nameless/orders-0/{SEGMENT}"), "x");
    for (log_dirs, trace) in [
        ("/second", "cluster.id=kujlpuHRQl2IDqXYHXG91g"),
        ("/new,/second", "cluster.id=kujlpuHRQl2IDqXYHXG91g"),
        ("/nameless", "orders-0"),
        ("/new,/nameless", "orders-0"),
    ] {
        let why = refused(&disk, log_dirs);
        assert!(
            why.contains(trace) && why.contains("`metadata.log.dir`"),
            "{log_dirs}: {why}"
        );
    }
}

#[test]
fn the_metadata_directory_defines_the_cluster_and_new_disks_may_join() {
    let disk = MemoryDisk::new();
    drop(take_at(&disk, "/a,/b").unwrap());
    // The disk with the metadata is not mounted.
    disk.rename(Path::new("/a"), Path::new("/unmounted"))
        .unwrap();
    let why = refused(&disk, "/a,/b");
    assert!(
        why.contains("/b has data (cluster.id=new)") && why.contains("not in /a;"),
        "{why}"
    );
    disk.rename(Path::new("/unmounted"), Path::new("/a"))
        .unwrap();
    for log_dirs in ["/c,/a,/b", "/b,/a", "/b,/a@/m"] {
        let why = refused(&disk, log_dirs);
        assert!(
            why.ends_with("set metadata.log.dir=/a"),
            "{log_dirs}: {why}"
        );
    }
    let found = take_at(&disk, "/c,/a,/b@/a").unwrap();
    assert_eq!(paths(&found), (vec!["/c", "/a", "/b"], vec![]));
    assert_eq!(found.cluster, "new");
    assert!(found.taken[0].is_new && !found.taken[1].is_new);
}

#[test]
fn a_removed_directory_is_remembered_until_it_returns_or_is_marked_as_lost() {
    let disk = MemoryDisk::new();
    let id = take_at(&disk, "/a,/b").unwrap().taken[1].id;
    let is_removed = |log_dirs| {
        take_at(&disk, log_dirs)
            .unwrap()
            .known
            .removed
            .contains(&id)
    };
    assert_eq!(
        ["/a", "/a", "/a,/b", "/a"].map(is_removed),
        [true, true, false, true]
    );
    let marked = format!("{id} removed\n{id} gone\n");
    put(&disk, "/a/milena-log-dirs", &marked);
    assert!(!is_removed("/a"));
}

#[test]
fn a_metadata_directory_with_partitions_counts_as_removed_when_it_leaves_log_dirs() {
    let disk = MemoryDisk::new();
    let id = take_at(&disk, "/a,/b,/c").unwrap().taken[0].id;
    assert!(take_at(&disk, "/b,/c@/a").unwrap().known.removed.is_empty());
    put(&disk, &format!("/a/t-0/{SEGMENT}"), "records");
    assert_eq!(take_at(&disk, "/b,/c@/a").unwrap().absent, [id]);
    assert_eq!(
        take_at(&disk, "/b,/c@/a").unwrap().known.removed,
        [id].into()
    );
    assert_eq!(take_at(&disk, "/a,/b").unwrap().known.stale, [id].into());
    put(&disk, "/a/milena-log-dirs", &format!("{id} gone\n"));
    assert!(take_at(&disk, "/b,/c@/a").unwrap().absent.is_empty());
}

#[test]
fn a_directory_counts_as_stale_until_no_other_is_missing() {
    let disk = MemoryDisk::new();
    let id = take_at(&disk, "/a,/b,/c").unwrap().taken[1].id;
    let stale = |log_dirs| Vec::from_iter(take_at(&disk, log_dirs).unwrap().known.stale);
    assert_eq!(
        ["/a,/c", "/a,/b", "/a,/b", "/a,/b,/c", "/a,/b"].map(stale),
        [vec![], vec![id], vec![id], vec![], vec![]]
    );
}

#[test]
fn a_directory_that_was_not_mounted_counts_as_stale_while_another_is_missing() {
    let disk = MemoryDisk::new();
    let id = take_at(&disk, "/a,/b,/c").unwrap().taken[1].id;
    let is_stale = |log_dirs| {
        let known = take_at(&disk, log_dirs).unwrap().known;
        known.stale.contains(&id)
    };
    disk.rename("/b".as_ref(), "/unmounted".as_ref()).unwrap();
    drop(take_at(&disk, "/a,/b,/c").unwrap());
    disk.rename("/unmounted".as_ref(), "/b".as_ref()).unwrap();
    assert_eq!(["/a,/b", "/a,/b,/c"].map(is_stale), [true, false]);
}

#[test]
fn a_directory_counts_as_stale_until_its_duplicate_logs_are_set_aside() {
    let disk = MemoryDisk::new();
    let id = take_at(&disk, "/a,/b,/c").unwrap().taken[1].id;
    let is_stale = |log_dirs| {
        let known = take_at(&disk, log_dirs).unwrap().known;
        known.stale.contains(&id)
    };
    put(&disk, &format!("/b/t-0/{SEGMENT}"), "old");
    assert!(!is_stale("/a,/c"));
    put(&disk, &format!("/c/t-0/{SEGMENT}"), "new");
    assert_eq!(["/a,/b,/c", "/a,/b"].map(is_stale), [true, true]);
    disk.rename("/b/t-0".as_ref(), "/b/aside".as_ref()).unwrap();
    assert!(!is_stale("/a,/b,/c"));
}

#[test]
fn an_unmounted_disk_is_offline_and_a_replacement_must_be_admitted_manually() {
    let disk = MemoryDisk::new();
    drop(take_at(&disk, "/a,/b,/c").unwrap());
    disk.rename(Path::new("/b"), Path::new("/unmounted"))
        .unwrap();
    for _ in 0..2 {
        let found = take_at(&disk, "/a,/b,/c").unwrap();
        assert_eq!(paths(&found), (vec!["/a", "/c"], vec!["/b"]));
        let why = found.unusable[0].1.to_string();
        assert!(why.contains("/b") && why.contains("declare-lost"), "{why}");
        assert!(
            !disk.exists(Path::new("/b")).unwrap(),
            "the mount point must stay untouched"
        );
    }
    let list = disk
        .read_file(Path::new("/a/milena-log-dirs"), 1 << 10)
        .unwrap();
    let list = String::from_utf8(list).unwrap();
    let without: Vec<&str> = list.lines().filter(|line| !line.ends_with(" /b")).collect();
    put(&disk, "/a/milena-log-dirs", &without.join("\n"));
    let found = take_at(&disk, "/a,/b,/c").unwrap();
    assert_eq!(paths(&found), (vec!["/a", "/b", "/c"], vec![]));
    drop(found);
    // A directory that was removed from `log.dirs` counts as new when it returns empty.
    drop(take_at(&disk, "/a,/c").unwrap());
    disk.remove_dir_all(Path::new("/b")).unwrap();
    let found = take_at(&disk, "/a,/b,/c").unwrap();
    assert_eq!(paths(&found), (vec!["/a", "/b", "/c"], vec![]));
}

#[test]
fn a_directory_that_is_only_formatted_keeps_its_cluster_id() {
    let disk = MemoryDisk::new();
    put(&disk, "/a/meta.properties", OF_KAFKA);
    put(&disk, "/a/photos-2024/beach.jpg", "x");
    let found = take_at(&disk, "/a,/b").unwrap();
    assert_eq!(found.cluster, "kujlpuHRQl2IDqXYHXG91g");
    assert_eq!(found.taken[0].id.to_string(), "VkdhyGHYS86XEc_EewO2IA");
}

#[test]
fn a_directory_of_ours_on_which_kafka_was_started_opens() {
    let disk = MemoryDisk::new();
    drop(take_at(&disk, "/a,/b").unwrap());
    for directory in ["/a", "/b"] {
        put(
            &disk,
            &format!("{directory}/__cluster_metadata-0/{SEGMENT}"),
            "x",
        );
    }
    assert_eq!(take_at(&disk, "/a,/b").unwrap().cluster, "new");
}

#[test]
fn an_interrupted_first_start_never_blocks_the_next() {
    for log_dirs in ["/a", "/a,/b", "/a,/b@/m"] {
        for calls in 0.. {
            let memory = MemoryDisk::new();
            let disk = MountedDisk::new(vec![("/", Arc::new(memory.clone()) as Arc<dyn Disk>)]);
            disk.stop_after(Some(calls));
            let first = take_at(&disk, log_dirs).map(|found| found.unusable.len());
            let is_over = !disk.is_off();
            disk.stop_after(None);
            let next = take_at(&disk, log_dirs).unwrap();
            assert!(next.unusable.is_empty(), "{log_dirs} after {calls} calls");
            if is_over {
                assert_eq!(first, Ok(0));
                break;
            }
        }
    }
}
