//! The faults that a trial can inject into a machine or the network, and their repair.
//!
//! `nemesis` decides which fault hits which node, and when.

use std::time::Duration;

use super::machines::{Machine, Machines};
use super::plan::{choose, host};
use milena_actors::deletion_hold::CLOCK_TOLERANCE_MS;

/// How long a node may run before the disk call at which it is to be killed.
const DISK_CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Longer than any connection attempt takes on a healthy network.
const CONNECT_TIME: Duration = Duration::from_millis(50);

/// The floor of free space in a plan with [`Fault::FillingDisks`].
pub(super) const FLOOR_BYTES: u64 = 2 << 20;
/// Clocks that differ by less than this may confirm each other.
const SIMILAR_CLOCKS_MS: u64 = 3 * CLOCK_TOLERANCE_MS;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    Kill,
    KillAll,
    /// The process ends in the middle of a disk call.
    KillDuringWrite,
    PowerLoss,
    Stop,
    Pause,
    /// The node restarts with an empty disk, sometimes after all nodes were killed.
    ReplaceDisk,
    Isolate,
    Cut,
    CutOneWay,
    /// The node cannot reach the other voters' hosts.
    CutFromVoters,
    ResetConnections,
    SlowLink,
    /// Two nodes restart with each other's address, and their names are stale for a while.
    SwapAddresses,
    SlowDisk,
    /// Another program takes nearly all space.
    FullDisk,
    /// The load takes the disks of one or all nodes to their floor. No node may exit.
    FillingDisks,
    FailedDirectory,
    WrongClock,
}

impl Fault {
    pub(super) const ALL: &[Fault] = &[
        Fault::Kill,
        Fault::KillAll,
        Fault::KillDuringWrite,
        Fault::PowerLoss,
        Fault::Stop,
        Fault::Pause,
        Fault::ReplaceDisk,
        Fault::Isolate,
        Fault::Cut,
        Fault::CutOneWay,
        Fault::CutFromVoters,
        Fault::ResetConnections,
        Fault::SlowLink,
        Fault::SwapAddresses,
        Fault::SlowDisk,
        Fault::FullDisk,
        Fault::FillingDisks,
        Fault::FailedDirectory,
        Fault::WrongClock,
    ];

    pub(super) const OF_SINGLE_BROKER: &[Fault] = &[
        Fault::Kill,
        Fault::KillDuringWrite,
        Fault::PowerLoss,
        Fault::Stop,
        Fault::Pause,
        Fault::Isolate,
    ];

    /// Whether the controller can no longer assume that the node has all its records afterwards.
    pub(super) fn damages_disk(self) -> bool {
        use Fault::{FailedDirectory, FullDisk, KillDuringWrite, PowerLoss};
        matches!(
            self,
            PowerLoss | KillDuringWrite | FullDisk | FailedDirectory
        )
    }
}

/// A network fault that lasts until its node recovers.
#[derive(Debug, Clone, Copy)]
pub(super) enum LinkFault {
    Isolated,
    Cut(usize),
    CutOneWay(usize),
    Slow(usize),
}

impl Machines {
    pub(super) async fn inject(&mut self, fault: Fault, id: usize) {
        log::info!("injecting {fault:?} into {}", host(id));
        self.reach.count_fault(fault);
        let simulation = self.simulation.clone();
        let others: Vec<usize> = self.ids().into_iter().filter(|it| *it != id).collect();
        let other = || choose(&simulation, &others);
        match fault {
            Fault::Kill | Fault::KillDuringWrite | Fault::PowerLoss | Fault::Stop => {
                self.end_process(fault, id).await;
                self.sometimes_restart(&[id]).await;
            }
            Fault::KillAll => {
                self.kill(&self.ids()).await;
                self.sometimes_restart(&self.ids()).await;
            }
            Fault::Pause => self.machine(id).node.pause(),
            Fault::ReplaceDisk => self.replace_disk(id).await,
            Fault::Isolate => self.break_link(id, LinkFault::Isolated),
            Fault::Cut => self.break_link(id, LinkFault::Cut(other())),
            Fault::CutOneWay => self.break_link(id, LinkFault::CutOneWay(other())),
            Fault::SlowLink => self.break_link(id, LinkFault::Slow(other())),
            Fault::CutFromVoters => {
                for voter in self.plan.voters().into_iter().filter(|it| *it != id) {
                    self.break_link(id, LinkFault::Cut(voter));
                }
            }
            Fault::ResetConnections => simulation.network().reset(&host(id), &host(other())),
            Fault::SwapAddresses => self.swap_addresses(id, other()).await,
            Fault::SlowDisk => {
                let slowest = Duration::from_millis(20 + simulation.below(1000));
                let node = &self.machine(id).node;
                node.slow_disk(Duration::from_millis(20)..=slowest);
            }
            Fault::FullDisk => {
                let machine = self.machine(id);
                let space = simulation.below(1 << choose(&simulation, &[10, 14, 20]));
                machine.node.limit_space(Some(space));
                machine.has_disk_fault = true;
            }
            Fault::FailedDirectory => {
                let machine = self.machine(id);
                let directory = choose(&simulation, &["/one", "/two", "/two"]);
                machine.node.fail_directory(directory);
                machine.has_disk_fault = true;
                machine.has_failed_directory = true;
            }
            Fault::FillingDisks => {
                let is_everywhere = simulation.below(2) == 0;
                for machine in self
                    .machines
                    .iter()
                    .filter(|it| is_everywhere || it.id == id)
                {
                    let floor = choose(&simulation, &[FLOOR_BYTES, FLOOR_BYTES / 2]);
                    machine
                        .node
                        .limit_space(Some(floor + simulation.below(20_000)));
                }
            }
            Fault::WrongClock => self.set_wrong_clock(id),
        }
    }

    fn set_wrong_clock(&mut self, id: usize) {
        let limit = choose(&self.simulation, &[9, 30 * 24]) * 3_600_000;
        let ahead_ms = self.simulation.below(2 * limit) as i64 - limit as i64;
        self.machine(id).node.set_clock(ahead_ms);
        let is_similar = |other: &i64| other.abs_diff(ahead_ms) < SIMILAR_CLOCKS_MS;
        self.has_similar_clocks |= self.clock_offsets.iter().any(is_similar);
        self.clock_offsets.push(ahead_ms);
    }

    async fn end_process(&mut self, fault: Fault, id: usize) {
        let disk_calls = self.simulation.below(100);
        let machine = self.machine(id);
        match fault {
            Fault::PowerLoss => machine.lose_power().await,
            Fault::KillDuringWrite if !machine.is_down() => {
                let killed = machine.node.kill_after(disk_calls);
                // An idle node is killed when the time is over.
                let _ = tokio::time::timeout(DISK_CALL_TIMEOUT, killed).await;
            }
            Fault::Stop => {
                if let Some(stopped) = machine.begin_stop() {
                    // The stop fails on a faulty disk, and a fault aimed at it interrupts it.
                    self.reach.race(&self.plan.points, Some(id), stopped).await;
                }
            }
            _ => {}
        }
        self.kill(&[id]).await;
    }

    async fn kill(&mut self, ids: &[usize]) {
        for machine in self.machines.iter_mut().filter(|it| ids.contains(&it.id)) {
            machine.kill(&self.plan).await;
        }
    }

    async fn launch(&mut self, ids: &[usize]) {
        for machine in self.machines.iter_mut().filter(|it| ids.contains(&it.id)) {
            machine.launch(&self.plan, &self.reach).await;
        }
    }

    /// Restarts each node at once, as a supervisor would, or leaves it down until it recovers.
    async fn sometimes_restart(&mut self, ids: &[usize]) {
        for id in ids {
            if self.simulation.below(3) > 0 {
                self.launch(&[*id]).await;
            }
        }
    }

    /// Replaces at most one node's disk in a round, and never that of the only voter. Other nodes
    /// are only killed.
    async fn replace_disk(&mut self, id: usize) {
        let is_outage = self.simulation.below(3) == 0;
        let killed = if is_outage { self.ids() } else { vec![id] };
        self.kill(&killed).await;
        if self.plan.voters() != [id] && *self.replaced_disk.get_or_insert(id) == id {
            self.correct_clock(id);
            *self.machine(id) = Machine::new(&self.simulation, id);
        }
        self.launch(&[id]).await;
        self.sometimes_restart(&killed).await;
    }

    fn correct_clock(&mut self, id: usize) {
        if self.machine(id).node.set_clock(0) != 0 && self.has_similar_clocks {
            self.state.clocks_right_since.set(self.simulation.now());
        }
    }

    async fn swap_addresses(&mut self, one: usize, other: usize) {
        let network = self.simulation.network().clone();
        self.kill(&[one, other]).await;
        network.misdirect(&host(one), &host(other));
        network.misdirect(&host(other), &host(one));
        self.launch(&[one, other]).await;
        let stale_for = Duration::from_millis(self.simulation.below(6000));
        self.simulation.pass(stale_for).await;
        network.restore_names();
        self.reconnect_clients().await;
    }

    /// Resets the connections of the trial's clients, which do not check which broker they have
    /// reached.
    async fn reconnect_clients(&self) {
        self.simulation.pass(CONNECT_TIME).await;
        let network = self.simulation.network();
        let nodes: Vec<String> = self.ids().into_iter().map(host).collect();
        for client in network.host_names().iter().filter(|it| !nodes.contains(it)) {
            nodes.iter().for_each(|node| network.reset(client, node));
        }
    }

    fn break_link(&mut self, id: usize, fault: LinkFault) {
        let network = self.simulation.network();
        let delay = Duration::from_millis(50)..=Duration::from_millis(900);
        match fault {
            LinkFault::Isolated => network.isolate(&host(id)),
            LinkFault::Cut(other) => network.cut(&host(id), &host(other)),
            LinkFault::CutOneWay(other) => network.cut_one_way(&host(id), &host(other)),
            LinkFault::Slow(other) => network.slow(&host(id), &host(other), delay),
        }
        self.link_faults.push((id, fault));
    }

    /// Repairs every fault of one node and starts it if it is down. The faults of other nodes stay.
    pub(super) async fn recover(&mut self, id: usize) {
        log::info!("{} recovers", host(id));
        if self.link_faults.iter().any(|(node, _)| *node == id) {
            self.simulation.network().heal();
            self.plan
                .slowness
                .apply_to_links(&self.simulation, &self.ids());
            for (node, fault) in std::mem::take(&mut self.link_faults) {
                if node != id {
                    self.break_link(node, fault);
                }
            }
        }
        self.correct_clock(id);
        let slowness = self.plan.slowness;
        let machine = self.machine(id);
        machine.node.resume();
        machine.node.repair_disk();
        slowness.apply_to_node(id, &machine.node);
        if machine.has_failed_directory {
            self.kill(&[id]).await;
            self.machine(id).has_failed_directory = false;
        }
        self.launch(&[id]).await;
    }

    /// Repairs every fault and waits until all nodes serve.
    pub(super) async fn recover_all(&mut self) {
        for id in self.ids() {
            self.recover(id).await;
        }
        if self.plan.faults.contains(&Fault::SwapAddresses) {
            self.reconnect_clients().await;
        }
        // A node that has found its disk full exits only when the write in progress has returned.
        if self.machines.iter().any(|machine| machine.has_disk_fault) {
            self.simulation.pass(Duration::from_secs(2)).await;
        }
        self.start_all().await;
        for machine in &mut self.machines {
            machine.has_disk_fault = false;
        }
    }
}
