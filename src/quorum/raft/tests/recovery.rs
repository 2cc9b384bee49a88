//! Recovery of a quorum that has lost its majority.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::cluster::{Cluster, seeds, simulate, wait};
use crate::raft::recovery::{MUST_REJOIN, SurvivingLog, backup_path, copy_log, set_log_aside};
use milena_storage::disk::{Disk, MemoryDisk};
use milena_storage::quorum_log::crashing_disk::CrashingDisk;
use milena_wire::model::{BrokerId, Timestamp};

const LAST_NUMBER: i64 = 19;
const NOW: Timestamp = Timestamp(0);
/// The next producer id after exactly one recovery at [`NOW`].
const RECOVERED_NUMBER: i64 = 100_000_000_000;

fn root() -> &'static Path {
    Path::new("/")
}

fn read(disk: &Arc<dyn Disk>) -> SurvivingLog {
    SurvivingLog::read(disk, root()).unwrap().unwrap()
}

/// Commits some entries with three voters, and kills all of them.
async fn lose_quorum(cluster: &mut Cluster) {
    cluster.form(3).await;
    for number in 0..=LAST_NUMBER {
        cluster.commit(number).await;
    }
    wait(500).await;
    for id in 1..=3 {
        cluster.crash(id).await;
    }
    cluster.config.is_new_cluster = false;
}

/// Makes node 1 the only voter, and starts it.
async fn recover(cluster: &mut Cluster) {
    let disk = cluster.disk(1);
    let log = read(&disk);
    log.recover(&disk, root(), BrokerId(1), &log.members[&BrokerId(1)], NOW)
        .unwrap();
    cluster.expect_snapshot(read(&disk).image.next_producer_id);
    cluster.start(1);
    assert_eq!(cluster.leader(Duration::from_secs(10)).await, 1);
}

#[test]
fn the_survivor_leads_and_the_quorum_grows_back() {
    for seed in seeds(3) {
        simulate(seed, async |mut cluster| {
            lose_quorum(&mut cluster).await;
            recover(&mut cluster).await;
            cluster.commit(100).await;
            cluster.replace_disk(2);
            set_log_aside(&*cluster.disk(3), root(), Path::new("/old")).unwrap();
            cluster.start(2);
            cluster.start(3);
            wait(10_000).await;
            assert_eq!(cluster.describe(1).await.voters.len(), 3, "seed {seed}");
            cluster.crash(1).await;
            cluster.commit(101).await;
            assert_eq!(cluster.failures(), [], "seed {seed}");
        });
    }
}

#[test]
fn voters_that_return_with_their_old_logs_stop_and_do_not_depose_the_leader() {
    for seed in seeds(3) {
        simulate(seed, async |mut cluster| {
            lose_quorum(&mut cluster).await;
            recover(&mut cluster).await;
            let epoch = cluster.describe(1).await.leader_epoch;
            // The old voters first form a majority of their own.
            cluster.network.cut_off(1);
            cluster.start(2);
            cluster.start(3);
            wait(5_000).await;
            cluster.network.heal();
            wait(5_000).await;
            let mut failures = cluster.failures();
            failures.sort();
            let expected = [2, 3].map(|id| (id, MUST_REJOIN.to_owned()));
            assert_eq!(failures, expected, "seed {seed}");
            let described = cluster.describe(1).await;
            assert_eq!(described.leader, Some(BrokerId(1)), "seed {seed}");
            assert_eq!(described.leader_epoch, epoch, "seed {seed}");
        });
    }
}

#[test]
fn an_interrupted_recovery_leaves_the_old_or_the_new_log_and_can_be_repeated() {
    simulate(0, async |mut cluster| {
        lose_quorum(&mut cluster).await;
        let original = cluster.disk(1);
        let quorum = Path::new("/quorum");
        let log = read(&original);
        let back_up = |disk: &dyn Disk| copy_log(disk, root(), &backup_path(disk, root())?);
        for steps in 0.. {
            let memory = MemoryDisk::new();
            memory.create_dir_all(quorum).unwrap();
            let files = original.list(quorum).unwrap().into_iter();
            for file in files.filter(|file| file.name != "reserve") {
                let path = quorum.join(file.name);
                let bytes = original.read_file(&path, usize::MAX).unwrap();
                memory.write_file_atomically(&path, &bytes).unwrap();
            }
            memory.sync_dir(root()).unwrap();
            let failing = |steps| -> Arc<dyn Disk> {
                let disk = CrashingDisk::new(memory.clone());
                disk.fail_after(steps);
                Arc::new(disk)
            };
            // Each byte is a step, and the copy has many more of them than the recovery.
            if back_up(&*failing(steps * 11)).is_err() {
                memory.lose_power(&mut |_, _| 0);
                back_up(&memory).unwrap();
            }
            // Opening the log allocates its reserve, which is not part of the recovery.
            read(&failing(usize::MAX));
            let is_complete = log
                .recover(&failing(steps), root(), BrokerId(1), "", NOW)
                .is_ok();
            memory.lose_power(&mut |_, _| 0);
            let disk: Arc<dyn Disk> = Arc::new(memory);
            if read(&disk).voters.len() == 3 {
                assert!(!is_complete, "step {steps}");
                read(&disk)
                    .recover(&disk, root(), BrokerId(1), "", NOW)
                    .unwrap();
            }
            let recovered = read(&disk);
            assert_eq!(recovered.voters.len(), 1, "step {steps}");
            assert_eq!(recovered.image.next_producer_id, RECOVERED_NUMBER);
            set_log_aside(&*disk, root(), Path::new("/recovered")).unwrap();
            disk.remove_dir_all(quorum).unwrap();
            disk.rename(Path::new("/quorum.backup.1"), quorum).unwrap();
            assert_eq!(read(&disk).position, log.position);
            if is_complete {
                break;
            }
            assert!(steps < 2_000, "the recovery does not complete");
        }
    });
}
