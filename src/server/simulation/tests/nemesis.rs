//! Schedules the faults of a trial.
//!
//! A trial is a series of rounds. Each round injects a few overlapping faults, repairs everything,
//! and checks that the cluster converges. A fault hits after a random delay, or at the moment a
//! node reaches a labelled point.

use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use super::faults::Fault;
use super::machines::Machines;
use super::plan::{Layout, Workload, choose};
use milena_actors::runtime::probe::{self, Point};

const STEPS_PER_ROUND_MAX: u64 = 6;
/// The delays between steps: within an election, within a broker's session timeout, and beyond it.
const DELAYS_MS: &[Range<u64>] = &[0..100, 0..2000, 2000..9000, 9000..14_000, 9000..14_000];
/// The faults that every plan can aim at a labelled point.
const AIMED_FAULTS: &[Fault] = &[Fault::Kill, Fault::Pause];
/// The longest time that a fault waits for a labelled point.
const AIM_TIMEOUT: Duration = Duration::from_secs(12);
/// The longest delay of a step that follows a labelled point.
const STALL_MS_MAX: u64 = 8000;
/// How often the invariants are checked during a delay.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Machines {
    /// Runs rounds of faults for this long. Afterwards all nodes serve and reach each other.
    pub(super) async fn run_faults(&mut self, duration: Duration) {
        self.stall_at_points();
        let started = tokio::time::Instant::now();
        while started.elapsed() < duration {
            self.wait(0..2000).await;
            if self.plan.faults.is_empty() {
                match self.simulation.below(10) {
                    0 => self.lose_directory().await,
                    _ => self.flip_bits().await,
                }
                continue;
            }
            self.state.has_faults.set(true);
            self.run_round().await;
            self.repair_store();
            self.recover_all().await;
            self.state.has_faults.set(false);
            if self.plan.layout == Layout::Single {
                continue;
            }
            self.converge().await;
            self.replaced_disk = None;
            if self.plan.has(Workload::SettingChanges) {
                self.restore_settings().await;
            }
            if self.plan.has(Workload::Bursts) {
                self.check_burst().await;
            }
            match self.simulation.below(8) {
                0 if self.plan.has(Workload::Resizing) => self.resize().await,
                1 if self.plan.has(Workload::DataLoss) => self.lose_data().await,
                2..=4 if self.plan.has(Workload::FlippedBits) => self.flip_bits().await,
                5 if self.plan.has(Workload::LostDirectory) => self.lose_directory().await,
                _ => {}
            }
        }
    }

    /// During faults, delays half of the steps that follow the plan's points.
    fn stall_at_points(&self) {
        let points = self.plan.points.clone();
        let state = Rc::clone(&self.state);
        let random = Rc::clone(&self.simulation.random);
        probe::set_stalls(move |point| {
            let mut random = random.borrow_mut();
            let stalls = state.has_faults.get() && points.contains(&point) && random.percent(50);
            stalls.then(|| Duration::from_millis(random.below(STALL_MS_MAX)))
        });
    }

    async fn run_round(&mut self) {
        let simulation = self.simulation.clone();
        let mut victims: Vec<usize> = Vec::new();
        for _ in 0..=simulation.below(STEPS_PER_ROUND_MAX) {
            self.draw_store_faults();
            let target = self.wait_for_target(victims.last().copied()).await;
            self.refresh().await;
            let id = target.unwrap_or_else(|| choose(&simulation, &self.ids()));
            let fault = match target {
                Some(_) if simulation.below(2) == 0 => choose(&simulation, AIMED_FAULTS),
                _ => choose(&simulation, &self.plan.faults),
            };
            self.sometimes_burst();
            self.inject(fault, id).await;
            victims.retain(|victim| *victim != id);
            // An earlier victim recovers, so that the outage moves from node to node.
            if !victims.is_empty() && simulation.below(3) > 0 {
                let at = simulation.below(victims.len() as u64) as usize;
                self.recover(victims.remove(at)).await;
            }
            victims.push(id);
            self.sometimes_change_setting(8).await;
        }
        self.wait_random_delay().await;
        self.sometimes_change_setting(2).await;
    }

    /// Starts a burst that the next fault hits. Its writes may have any outcome.
    fn sometimes_burst(&self) {
        if self.plan.has(Workload::Bursts) && self.simulation.below(4) == 0 {
            self.draw_burst().map(tokio::task::spawn_local);
        }
    }

    async fn sometimes_change_setting(&self, one_in: u64) {
        if self.plan.has(Workload::SettingChanges) && self.simulation.below(one_in) == 0 {
            self.change_setting().await;
        }
    }

    /// Waits for the moment of the next fault. Returns the node that reached a labelled point, if
    /// the fault is aimed.
    async fn wait_for_target(&mut self, last_victim: Option<usize>) -> Option<usize> {
        // A node that is starting passes through many transitions, all of them worth a second
        // fault.
        let starting = last_victim.filter(|id| self.machine(*id).is_starting());
        let timeout = tokio::time::sleep(AIM_TIMEOUT);
        if starting.is_some() && self.simulation.below(2) == 0 {
            return self.reach.race(Point::ALL, starting, timeout).await;
        }
        if self.simulation.below(2) == 0 {
            return self.reach.race(&self.plan.points, None, timeout).await;
        }
        self.wait_random_delay().await;
        None
    }

    async fn wait_random_delay(&mut self) {
        let at = self.simulation.below(DELAYS_MS.len() as u64) as usize;
        self.wait(DELAYS_MS[at].clone()).await;
    }

    async fn wait(&mut self, range_ms: Range<u64>) {
        let spread = self.simulation.below(range_ms.end - range_ms.start);
        let mut left = Duration::from_millis(range_ms.start + spread);
        while !left.is_zero() {
            let part = left.min(CHECK_INTERVAL);
            self.simulation.pass(part).await;
            self.refresh().await;
            left -= part;
        }
    }
}
