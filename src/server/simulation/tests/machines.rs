//! The machines of a trial, and the life cycle of the node on each.
//!
//! Nodes start in the background, so that faults can hit a start. Invariant: a node exits by itself
//! only if a fault was injected into its disk; any other exit fails the trial.

use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use super::admin_workloads::alter_config;
use super::client::Client;
use super::convergence::MetadataHistory;
use super::faults::LinkFault;
use super::plan::{Layout, Plan, host, is_broker};
use super::reach::Reach;
use crate::broker::BrokerHandle;
use crate::simulation::node::Startup;
use crate::simulation::{Node, Simulation};
use milena_wire::model::Timestamp;

/// How long all nodes may take to start when no fault is active.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const START_POLL: Duration = Duration::from_millis(50);

/// The cluster state that the workloads read.
#[derive(Debug)]
pub(super) struct ClusterState {
    /// The convergence checks are running. Workloads must not change the metadata meanwhile.
    pub(super) is_converging: Cell<bool>,
    /// A round of faults is in progress.
    pub(super) has_faults: Cell<bool>,
    /// Replicas may be placed on the brokers from 1 to this one.
    pub(super) brokers: Cell<i32>,
    /// No voter is currently removed.
    pub(super) all_vote: Cell<bool>,
    /// When a wrong clock may last have passed as right, so that retention deleted young records.
    pub(super) clocks_right_since: Cell<Timestamp>,
}

impl ClusterState {
    /// Whether the cluster has converged since the last round of faults.
    pub(super) fn is_healthy(&self) -> bool {
        !self.has_faults.get() && !self.is_converging.get()
    }
}

enum Process {
    Down,
    Starting(Startup),
    Up(Box<BrokerHandle>),
}

pub(super) struct Machine {
    pub(super) id: usize,
    pub(super) node: Node,
    process: Process,
    /// Disk calls have failed since the last repair, so the node may exit.
    pub(super) has_disk_fault: bool,
    /// A log directory has failed. The broker uses it again only after a restart.
    pub(super) has_failed_directory: bool,
}

impl Machine {
    /// A machine with an empty disk.
    pub(super) fn new(simulation: &Simulation, id: usize) -> Machine {
        Machine {
            id,
            node: simulation.node(&host(id)),
            process: Process::Down,
            has_disk_fault: false,
            has_failed_directory: false,
        }
    }

    pub(super) fn handle(&self) -> Option<&BrokerHandle> {
        match &self.process {
            Process::Up(handle) => Some(handle),
            Process::Down | Process::Starting(_) => None,
        }
    }

    pub(super) fn is_down(&self) -> bool {
        matches!(self.process, Process::Down)
    }

    pub(super) fn is_starting(&self) -> bool {
        matches!(self.process, Process::Starting(_))
    }

    /// Starts the node in the background unless it is running.
    pub(super) async fn launch(&mut self, plan: &Plan, reach: &Reach) {
        if self.is_down() {
            reach.durability.borrow_mut().record_start(self.id);
            let config = plan.config(self.id, &plan.voters());
            self.node.object_store = plan.object_store();
            self.process = Process::Starting(self.node.launch(config).await);
        }
    }

    /// Kills the node. After a failed flush the machine is also rebooted, if that loses no
    /// acknowledged write.
    pub(super) async fn kill(&mut self, plan: &Plan) {
        if self.has_failed_directory && plan.flushes {
            return self.lose_power().await;
        }
        self.node.kill().await;
        self.process = Process::Down;
    }

    pub(super) async fn lose_power(&mut self) {
        self.node.lose_power().await;
        self.process = Process::Down;
    }

    /// Stops the node cleanly, in the background if it serves.
    pub(super) fn begin_stop(&mut self) -> Option<tokio::task::JoinHandle<bool>> {
        self.node.resume();
        let Process::Up(handle) = std::mem::replace(&mut self.process, Process::Down) else {
            return None;
        };
        let stopped = async move { handle.stop().await.is_ok() };
        Some(milena_net::spawn(stopped))
    }

    pub(super) async fn stop(&mut self) {
        if let Some(stopped) = self.begin_stop() {
            assert!(stopped.await.unwrap(), "node {} failed to stop", self.id);
        }
    }

    /// Updates the process state after a completed startup or an exit.
    async fn refresh(&mut self) {
        let exit = match &mut self.process {
            Process::Down => None,
            Process::Starting(startup) => match startup.try_recv() {
                Ok(Ok(handle)) => {
                    self.process = Process::Up(Box::new(handle));
                    None
                }
                Ok(Err(error)) => Some(error.to_string()),
                Err(_) => None,
            },
            Process::Up(handle) => {
                match pin!(handle.failed()).poll(&mut Context::from_waker(Waker::noop())) {
                    Poll::Ready(reason) => Some(reason.to_string()),
                    Poll::Pending => None,
                }
            }
        };
        if let Some(reason) = exit {
            log::info!("node {} exited: {reason}", self.id);
            assert!(self.has_disk_fault, "node {} exited: {reason}", self.id);
            self.node.kill().await;
            self.process = Process::Down;
        }
    }
}

pub(super) struct Machines {
    pub(super) simulation: Simulation,
    pub(super) plan: Plan,
    pub(super) state: Rc<ClusterState>,
    pub(super) reach: Rc<Reach>,
    pub(super) history: RefCell<MetadataHistory>,
    /// Ordered by node id.
    pub(super) machines: Vec<Machine>,
    /// The active network faults, each with the node that it was aimed at.
    pub(super) link_faults: Vec<(usize, LinkFault)>,
    /// The node whose disk was replaced in this round.
    pub(super) replaced_disk: Option<usize>,
    /// Every offset that a clock has had, and whether two of them were close.
    pub(super) clock_offsets: Vec<i64>,
    pub(super) has_similar_clocks: bool,
}

impl Machines {
    /// Starts the nodes of the plan on empty disks and writes the metadata history.
    pub(super) async fn start(simulation: &Simulation, plan: &Plan) -> Machines {
        let controllers = plan.voters().into_iter().filter(|id| !is_broker(*id));
        let ids = (1..=plan.brokers()).chain(controllers);
        let mut machines = Machines {
            simulation: simulation.clone(),
            plan: plan.clone(),
            state: Rc::new(ClusterState {
                is_converging: Cell::new(false),
                has_faults: Cell::new(false),
                all_vote: Cell::new(true),
                brokers: Cell::new(i32::try_from(plan.brokers()).unwrap()),
                clocks_right_since: Cell::new(simulation.now()),
            }),
            reach: Reach::observe(simulation),
            history: RefCell::default(),
            machines: ids.map(|id| Machine::new(simulation, id)).collect(),
            link_faults: Vec::new(),
            replaced_disk: None,
            clock_offsets: vec![0],
            has_similar_clocks: false,
        };
        machines.apply_slowness();
        if plan.layout == Layout::Grown {
            let first = &mut machines.machines[0].node;
            first.object_store = plan.object_store();
            let alone = first.start(plan.config(1, &[1])).await.unwrap();
            write_history(simulation, plan.metadata_history).await;
            alone.stop().await.unwrap();
            machines.start_all().await;
        } else {
            machines.start_all().await;
            write_history(simulation, plan.metadata_history).await;
        }
        machines
    }

    /// Starts the nodes that are down and waits until all serve.
    pub(super) async fn start_all(&mut self) {
        self.apply_slowness();
        let limit = self.plan.slowness.extend(START_TIMEOUT);
        for _ in 0..limit.div_duration_f64(START_POLL) as u32 {
            self.refresh().await;
            if self.machines.iter().all(|it| it.handle().is_some()) {
                return;
            }
            for machine in &mut self.machines {
                machine.launch(&self.plan, &self.reach).await;
            }
            self.simulation.pass(START_POLL).await;
        }
        let starting: Vec<usize> = self
            .machines
            .iter()
            .filter(|it| it.handle().is_none())
            .map(|machine| machine.id)
            .collect();
        panic!("nodes {starting:?} did not start within {limit:?}");
    }

    /// Updates all process states and checks the invariants that hold at all times.
    pub(super) async fn refresh(&mut self) {
        for machine in &mut self.machines {
            machine.refresh().await;
        }
        self.check_invariants();
    }

    pub(super) fn machine(&mut self, id: usize) -> &mut Machine {
        self.machines
            .iter_mut()
            .find(|machine| machine.id == id)
            .expect("a node of the trial")
    }

    pub(super) fn ids(&self) -> Vec<usize> {
        self.machines.iter().map(|machine| machine.id).collect()
    }

    /// The handle of broker 1, which must be up.
    pub(super) fn first(&self) -> &BrokerHandle {
        self.machines[0].handle().unwrap()
    }

    /// Waits until every running node has the metadata that broker 1 has now.
    pub(super) async fn wait_for_metadata(&self) {
        let version = self.first().image().version;
        for node in self.machines.iter().filter_map(Machine::handle) {
            while node.image().version < version {
                self.simulation.pass(START_POLL).await;
            }
        }
    }

    /// Stops the brokers one after the other, then the dedicated controllers.
    pub(super) async fn stop(&mut self) {
        for machine in &mut self.machines {
            machine.stop().await;
        }
    }
}

/// Appends this many entries to the metadata log.
async fn write_history(simulation: &Simulation, entries: u64) {
    const CLIENT_METRICS: i8 = 16;
    let client = Client::of(simulation, "historian", &host(1), 9092);
    for entry in 0..entries {
        // Unlike a broker's setting, this one does not make every component read its settings.
        let setting = ("interval.ms", 60_000 + entry);
        let response = alter_config(&client, (CLIENT_METRICS, "history"), setting);
        assert_eq!(response.await, Ok(0));
    }
}
