//! The machines of a trial, one or three, sometimes four, and what happens to them.
//!
//! A loss of power takes what was not flushed, so amid other troubles only machines that flush each write lose it.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use tokio::task::JoinSet;

use super::calm::Leaders;
use super::shape::Shape;
use crate::broker::BrokerHandle;
use crate::model::Timestamp;
use crate::simulation::{Node, Simulation};

const MINUTE: u64 = 60 * 1000;
/// How often the brokers' metadata is looked at.
const LOOK_INTERVAL: u64 = 1000;
/// How long all is well at the most, one of these each time: little is learnt meanwhile.
const CALM_MS: &[u64] = &[1000, 5000, 5000, 20_000, 20_000, 2 * MINUTE];
/// The same from one trouble to the next, which may fall into an election, or behind every time-out.
const TROUBLED_MS: &[u64] = &[100, 2000, 15_000, MINUTE / 2, MINUTE];

/// What is wrong with a machine, or its network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Trouble {
    Isolated,
    Stopped,
    Killed,
    KilledInTheMiddle,
    WithoutPower,
    Cut,
    CutOneWay,
    Reset,
    SlowLink,
    SlowDisk,
    FullDisk,
    FailedDirectory,
    WrongClock,
    /// Amid all that is wrong; one that is not let in soon is killed while it starts.
    Restarted,
    AllKilled,
}

/// What happens to a single machine.
const ALONE: &[Trouble] = &[
    Trouble::Isolated,
    Trouble::Isolated,
    Trouble::Stopped,
    Trouble::Killed,
    Trouble::KilledInTheMiddle,
    Trouble::WithoutPower,
];

/// What happens to one of several.
const TOGETHER: &[Trouble] = &[
    Trouble::Isolated,
    Trouble::Isolated,
    Trouble::Stopped,
    Trouble::Killed,
    Trouble::KilledInTheMiddle,
    Trouble::WithoutPower,
    Trouble::Cut,
    Trouble::CutOneWay,
    Trouble::Reset,
    Trouble::SlowLink,
    Trouble::SlowDisk,
    Trouble::FullDisk,
    Trouble::FailedDirectory,
    Trouble::WrongClock,
    Trouble::Restarted,
    Trouble::Restarted,
    Trouble::Restarted,
    Trouble::AllKilled,
];

/// What those who administer a cluster must know of its machines.
#[derive(Debug)]
pub(super) struct Outlook {
    /// Nothing is wrong, and it is being seen whether all is well: nothing is to be changed now.
    pub(super) is_calm: Cell<bool>,
    /// Something is wrong with a machine, or with the network.
    pub(super) is_troubled: Cell<bool>,
    /// Replicas may be placed on the brokers from 1 to this one.
    pub(super) brokers: Cell<i32>,
    /// No node has lost its vote.
    pub(super) all_vote: Cell<bool>,
    /// Since then no clock was wrong; one that is ahead deletes what is young.
    pub(super) clocks_right_since: Cell<Timestamp>,
}

impl Outlook {
    /// Whether the last troubles are over, and the cluster was seen to have got over them.
    pub(super) fn is_all_well(&self) -> bool {
        !self.is_troubled.get() && !self.is_calm.get()
    }
}

/// One machine.
pub(super) struct Machine {
    pub(super) id: usize,
    pub(super) node: Node,
    pub(super) broker: Option<BrokerHandle>,
    /// One of its log directories has failed, which it uses again after a start.
    has_failed: bool,
}

impl Machine {
    fn new(simulation: &Simulation, id: usize) -> Machine {
        Machine {
            id,
            node: simulation.node(&format!("broker-{id}")),
            broker: None,
            has_failed: false,
        }
    }

    /// Kills the broker. After a failed flush the machine is restarted; one that loses nothing by it.
    async fn end(&mut self, shape: Shape) {
        self.broker = None;
        match self.has_failed && shape.flushes {
            true => self.node.lose_power().await,
            false => self.node.kill().await,
        }
    }

    async fn restart(&mut self, shape: Shape, timeout: Duration) {
        self.end(shape).await;
        let started = self.node.start(shape.config(self.id));
        match tokio::time::timeout(timeout, started).await {
            Ok(Ok(broker)) => self.broker = Some(broker),
            _ => self.node.kill().await,
        }
    }

    /// Starts the broker, unless it runs.
    async fn start(mut self, shape: Shape) -> Machine {
        if let Some(broker) = &self.broker {
            let failed = tokio::time::timeout(Duration::ZERO, broker.failed()).await;
            let Ok(reason) = failed else { return self };
            log::info!("broker-{} had ended: {reason}", self.id);
        }
        let started = self.node.start(shape.config(self.id)).await;
        self.broker = Some(started.unwrap());
        self
    }
}

/// All of them.
pub(super) struct Machines {
    pub(super) simulation: Simulation,
    pub(super) outlook: Rc<Outlook>,
    pub(super) leaders: RefCell<Leaders>,
    shape: Shape,
    pub(super) machines: Vec<Machine>,
}

impl Machines {
    /// With empty disks, and not started.
    pub(super) fn new(simulation: &Simulation, shape: Shape) -> Machines {
        let machines = (1..=shape.machines).map(|id| Machine::new(simulation, id));
        Machines {
            simulation: simulation.clone(),
            outlook: Rc::new(Outlook {
                is_calm: Cell::new(false),
                is_troubled: Cell::new(false),
                all_vote: Cell::new(true),
                brokers: Cell::new(i32::try_from(shape.machines).unwrap()),
                clocks_right_since: Cell::new(simulation.now()),
            }),
            leaders: RefCell::default(),
            shape,
            machines: machines.collect(),
        }
    }

    /// One more, with an empty disk.
    pub(super) fn add(&mut self) {
        let id = self.machines.len() + 1;
        self.machines.push(Machine::new(&self.simulation, id));
    }

    /// Starts those that do not run.
    pub(super) async fn start(&mut self) {
        let mut starting = JoinSet::new();
        for machine in self.machines.drain(..) {
            starting.spawn_local(machine.start(self.shape));
        }
        while let Some(machine) = starting.join_next().await {
            self.machines.push(machine.unwrap());
        }
        self.machines.sort_by_key(|machine| machine.id);
    }

    /// The first broker; it runs.
    pub(super) fn first(&self) -> &BrokerHandle {
        self.machines[0].broker.as_ref().unwrap()
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.machines.iter().map(|machine| &machine.node)
    }

    /// Stops all, one after the other.
    pub(super) async fn stop(&mut self) {
        for machine in &mut self.machines {
            if let Some(broker) = machine.broker.take() {
                broker.stop().await.unwrap();
            }
        }
    }

    /// Troubles them for so many minutes; all run then, and reach each other. Gives how many troubles there were.
    pub(super) async fn disturb(&mut self, minutes: u64) -> u64 {
        let mut troubles = 0;
        let ends = self.simulation.now().0 + i64::try_from(minutes * MINUTE).unwrap();
        while self.simulation.now().0 < ends {
            self.breathe(self.one_of(CALM_MS).min(minutes * MINUTE))
                .await;
            self.outlook.is_troubled.set(true);
            for _ in 0..=self.simulation.below(self.machines.len() as u64) {
                self.trouble().await;
                troubles += 1;
                self.breathe(self.one_of(TROUBLED_MS)).await;
            }
            self.repair().await;
            self.outlook.is_troubled.set(false);
            if self.shape.machines > 1 {
                self.settle().await;
                match self.simulation.below(8) {
                    0 | 1 => self.change_size().await,
                    2 | 3 => self.lose_data().await,
                    _ => {}
                }
            }
        }
        troubles
    }

    fn one_of(&self, times: &[u64]) -> u64 {
        times[self.simulation.below(times.len() as u64) as usize]
    }

    async fn breathe(&self, millis: u64) {
        let mut pause = self.simulation.below(millis);
        while pause > 0 {
            let part = pause.min(LOOK_INTERVAL);
            self.simulation.pass(Duration::from_millis(part)).await;
            self.look_at_leaders();
            pause -= part;
        }
    }

    async fn repair(&mut self) {
        self.simulation.network().heal();
        for machine in &mut self.machines {
            machine.node.repair_disk();
            if machine.has_failed {
                machine.end(self.shape).await;
                machine.has_failed = false;
            }
            if machine.node.set_clock(0) != 0 {
                let now = self.simulation.now();
                self.outlook.clocks_right_since.set(now);
            }
        }
        self.start().await;
    }

    async fn trouble(&mut self) {
        let (network, count) = (self.simulation.network().clone(), self.machines.len());
        let below = |bound: usize| self.simulation.below(bound as u64) as usize;
        let kinds = if count == 1 { ALONE } else { TOGETHER };
        let (at, kind) = (below(count), kinds[below(kinds.len())]);
        let other = format!("broker-{}", (at + 1 + below(count.max(2) - 1)) % count + 1);
        let (calls, amount) = (self.simulation.below(200), self.simulation.below(1 << 20));
        let machine = &mut self.machines[at];
        let name = format!("broker-{}", machine.id);
        log::info!("{kind:?}, {name}");
        let ms = Duration::from_millis;
        match kind {
            Trouble::Isolated => network.isolate(&name),
            Trouble::Stopped => {
                if let Some(broker) = machine.broker.take() {
                    // One that has failed cannot stop cleanly.
                    let _ = broker.stop().await;
                }
            }
            Trouble::Killed => machine.node.kill().await,
            Trouble::KilledInTheMiddle if machine.broker.is_some() => {
                // One that has nothing to do would leave the others as they are for the rest of the trial.
                let killed = tokio::time::timeout(ms(MINUTE / 2), machine.node.kill_after(calls));
                if killed.await.is_err() {
                    machine.node.kill().await;
                }
            }
            Trouble::WithoutPower if self.shape.flushes => machine.node.lose_power().await,
            Trouble::KilledInTheMiddle | Trouble::WithoutPower => return,
            Trouble::Cut => network.cut(&name, &other),
            Trouble::CutOneWay => network.cut_one_way(&name, &other),
            Trouble::Reset => network.reset(&name, &other),
            Trouble::SlowLink => network.slow(&name, &other, ms(50)..=ms(900)),
            Trouble::SlowDisk => machine.node.slow_disk(ms(20)..=ms(20 + amount / 1000)),
            Trouble::FullDisk => machine.node.limit_space(Some(amount)),
            Trouble::FailedDirectory => {
                let directory = ["/one", "/two", "/two"][amount as usize % 3];
                machine.node.fail_directory(directory);
                machine.has_failed = true;
                if calls % 3 == 0 {
                    machine.restart(self.shape, ms(MINUTE / 4)).await;
                }
            }
            Trouble::Restarted => {
                machine
                    .restart(self.shape, ms(amount >> (5 + calls % 8)))
                    .await
            }
            Trouble::AllKilled => {
                for machine in &mut self.machines {
                    machine.end(self.shape).await;
                }
                return;
            }
            // Up to nine hours ahead or behind.
            Trouble::WrongClock => {
                machine.node.set_clock((amount as i64 - (1 << 19)) * 60);
            }
        }
        if matches!(
            kind,
            Trouble::Killed | Trouble::KilledInTheMiddle | Trouble::WithoutPower
        ) {
            machine.broker = None;
        }
    }
}
