//! Damages the disk of one node between two rounds of a trial, while the clients continue.
//!
//! Other nodes have all its data at that time. Invariant: the replicas become equal again, and the
//! only action of an operator is to declare a directory lost.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::health_rule::HealthCheck;
use super::machines::Machines;
use super::plan::{choose, is_broker};
use milena_storage::log_dir::KnownDirectories;
use milena_wire::record::{HEADER_SIZE, batches};

const SCRUBS_MAX: usize = 30;

impl Machines {
    /// Flips a few bits on a node that runs, was killed or has stopped.
    pub(super) async fn flip_bits(&mut self) {
        let id = choose(&self.simulation, &self.ids());
        let earlier = self.machine(id).node.files();
        if self.prepare_loss(id).await {
            self.end_somehow(id, 3).await;
            let mut files = self.machine(id).node.files();
            if !self.machine(id).is_down() {
                // Recent records are served from memory, which the simulated disk does not model.
                let is_unchanged = |(path, old): &(PathBuf, Vec<u8>)| {
                    files.get(path).is_some_and(|it| it.starts_with(old))
                };
                files = earlier.into_iter().filter(is_unchanged).collect();
            }
            let is_only_voter = self.plan.voters() == [id];
            files.retain(|path, bytes| !(bytes.is_empty() || is_only_voter && is_metadata(path)));
            let mut needs_restart = self.simulation.below(2) == 0;
            for _ in 0..files.len().min(3) {
                needs_restart |= is_metadata(&self.flip_bit(id, &mut files));
            }
            // A running node exits if it reads a damaged metadata entry.
            self.machine(id).has_disk_fault = needs_restart && !self.machine(id).is_down();
            self.start_all().await;
            if needs_restart {
                HealthCheck::new(&self.simulation, id).scrub().await;
                self.simulation
                    .pass(Duration::from_millis(self.simulation.below(5000)))
                    .await;
                self.end_somehow(id, 1).await;
                self.machine(id).has_disk_fault = false;
                self.start_all().await;
            }
            self.scrub_until_intact(id).await;
            self.converge().await;
        }
        self.state.is_converging.set(false);
    }

    /// Does one of the first `choices` of: killing the node, stopping it, and nothing.
    async fn end_somehow(&mut self, id: usize, choices: u64) {
        let plan = self.plan.clone();
        match self.simulation.below(choices) {
            0 => self.machine(id).kill(&plan).await,
            1 => self.machine(id).stop().await,
            _ => {}
        }
    }

    /// Flips a bit in one of `files`, and removes that one. Segments are preferred, and in them the
    /// fields outside the checksum. All other kinds of files are equally likely.
    fn flip_bit(&mut self, id: usize, files: &mut BTreeMap<PathBuf, Vec<u8>>) -> PathBuf {
        let simulation = self.simulation.clone();
        let kind = |path: &Path| {
            (
                is_metadata(path),
                path.extension().or(path.file_name()).map(ToOwned::to_owned),
            )
        };
        let mut kinds = BTreeMap::<_, Vec<&PathBuf>>::new();
        for path in files.keys() {
            kinds.entry(kind(path)).or_default().push(path);
        }
        let segments = kinds
            .get(&kind("0.log".as_ref()))
            .filter(|_| simulation.below(2) == 0);
        let paths =
            segments.unwrap_or_else(|| choose(&simulation, &Vec::from_iter(kinds.values())));
        let path = choose(&simulation, paths).clone();
        let bytes = &files[&path];
        let mut range = 0..bytes.len();
        let found = Vec::from_iter(batches(bytes).map_while(Result::ok).map(|it| it.1));
        if segments.is_some() && !found.is_empty() {
            let batch = choose(&simulation, &found);
            let start = batch.as_ptr().addr() - bytes.as_ptr().addr();
            range = start..start + choose(&simulation, &[17, HEADER_SIZE, batch.len()]);
        }
        let mut position = range.start + simulation.below(range.len() as u64) as usize;
        let bit = simulation.below(8) as u8;
        if stays_within_gap(bytes, position, bit) {
            position += 16;
        }
        log::info!(
            "flipping bit {bit} of byte {position} in {range:?} of {} in {path:?} on node {id}",
            bytes.len()
        );
        self.machine(id).node.flip_bit_at(&path, position, bit);
        files.remove(&path);
        path
    }

    /// Stands in for the periodic scrubs, which are days apart.
    async fn scrub_until_intact(&mut self, id: usize) {
        let check = HealthCheck::new(&self.simulation, id);
        for attempt in (0..).take_while(|_| is_broker(id)) {
            let findings = check.scrub().await;
            if findings.as_ref().is_some_and(Vec::is_empty) {
                return;
            }
            assert!(
                attempt < SCRUBS_MAX,
                "node {id} stays damaged: {findings:?}"
            );
            self.simulation.pass(Duration::from_secs(3)).await;
            self.refresh().await;
        }
    }

    /// Runs a broker without its disk `/two`, and then returns that disk with its outdated logs.
    pub(super) async fn lose_directory(&mut self) {
        let id = choose(&self.simulation, &[1, 2, 3]);
        if self.prepare_loss(id).await {
            let is_replaced = self.simulation.below(2) == 0;
            log::info!("node {id} loses /two, which is replaced: {is_replaced}");
            self.end_somehow(id, 2).await;
            self.rename(id, "/two", "/away");
            if is_replaced {
                self.start_all().await;
                self.end_somehow(id, 2).await;
                self.declare_lost(id);
            }
            self.plan.has_one_directory = (!is_replaced).then_some(id);
            self.start_all().await;
            self.converge().await;
            self.plan.has_one_directory = None;
            if is_replaced && !self.prepare_loss(id).await {
                self.machine(id).node.remove_directory("/away".as_ref());
            } else {
                self.return_directory(id, is_replaced).await;
            }
        }
        self.state.is_converging.set(false);
    }

    async fn return_directory(&mut self, id: usize, is_replaced: bool) {
        log::info!("the old /two returns to node {id}");
        self.end_somehow(id, 2).await;
        if is_replaced {
            self.machine(id).node.remove_directory("/two".as_ref());
            self.declare_lost(id);
        }
        self.rename(id, "/away", "/two");
        self.start_all().await;
        self.converge().await;
    }

    fn rename(&mut self, id: usize, from: &str, to: &str) {
        let disk = self.machine(id).node.disk();
        disk.rename(from.as_ref(), to.as_ref()).unwrap();
        disk.sync_dir("/".as_ref()).unwrap();
    }

    fn declare_lost(&mut self, id: usize) {
        let disk = self.machine(id).node.disk();
        let mut known = KnownDirectories::read(&*disk, "/one".as_ref()).unwrap();
        known.declare_lost(known.by_path[Path::new("/two")]);
        known.write(&*disk, "/one".as_ref()).unwrap();
    }
}

fn is_metadata(path: &Path) -> bool {
    path.starts_with("/one/quorum")
}

/// Whether a flip moves a batch to offsets that compaction may have left unused. The batches keep
/// their order then, and Kafka's format cannot reveal the change.
fn stays_within_gap(bytes: &[u8], position: usize, bit: u8) -> bool {
    let headers = |bytes| Vec::from_iter(batches(bytes).map_while(Result::ok).map(|it| it.0));
    let mut flipped = bytes.to_vec();
    flipped[position] ^= 1 << bit;
    let before = headers(bytes);
    let after = headers(&flipped);
    let moved = before
        .iter()
        .zip(&after)
        .position(|(old, new)| old.base_offset != new.base_offset);
    let is_ordered = after.is_sorted_by(|one, next| one.next_offset() <= next.base_offset);
    let end = before.last().map(|it| it.next_offset());
    before.len() == after.len()
        && is_ordered
        && moved
            .is_some_and(|at| after[at].base_offset.0 >= 0 && Some(after[at].next_offset()) <= end)
}
