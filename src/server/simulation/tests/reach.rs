//! Observes the labelled points of `actors::runtime::probe` during a trial.
//!
//! It counts them for the reach report, and wakes the nemesis when a fault is to hit at one.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::rc::Rc;

use tokio::sync::oneshot;

use super::durability::Durability;
use super::faults::Fault;
use crate::simulation::Simulation;
use crate::simulation::node::CURRENT_NODE;
use milena_actors::runtime::probe::{self, Event, Point};
use milena_random::SplitMix64;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct PointCounts {
    trials: u64,
    reached: u64,
    /// How often a fault hit at this point.
    faults: u64,
}

/// How often one or several trials reached each point and injected each fault.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct ReachReport {
    points: BTreeMap<Point, PointCounts>,
    faults: BTreeMap<Fault, u64>,
}

impl ReachReport {
    pub(super) fn add(&mut self, other: &ReachReport) {
        for (point, counts) in &other.points {
            let sum = self.points.entry(*point).or_default();
            sum.trials += counts.trials;
            sum.reached += counts.reached;
            sum.faults += counts.faults;
        }
        for (fault, count) in &other.faults {
            *self.faults.entry(*fault).or_default() += count;
        }
    }
}

impl Display for ReachReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut row = |name: &str, [a, b, c]: [&dyn Display; 3], note: &str| {
            writeln!(f, "{name:32} {a:>8} {b:>10} {c:>8}{note}")
        };
        row("point", [&"trials", &"reached", &"faults"], "")?;
        for point in Point::ALL {
            let counts = self.points.get(point).copied().unwrap_or_default();
            let note = if counts.reached == 0 {
                "  never reached"
            } else {
                ""
            };
            let numbers: [&dyn Display; 3] = [&counts.trials, &counts.reached, &counts.faults];
            row(&format!("{point:?}"), numbers, note)?;
        }
        write!(f, "faults injected: {:?}", self.faults)
    }
}

/// A fault that waits for a labelled point.
struct Trigger {
    /// The points that can still fire it.
    points: Vec<Point>,
    /// The node that must reach the point, or any.
    only: Option<usize>,
    target: oneshot::Sender<usize>,
}

/// The observer of one trial.
#[derive(Default)]
pub(super) struct Reach {
    report: RefCell<ReachReport>,
    trigger: RefCell<Option<Trigger>>,
    pub(super) durability: RefCell<Durability>,
}

impl Reach {
    /// Observes all nodes of the simulation from now on.
    pub(super) fn observe(simulation: &Simulation) -> Rc<Reach> {
        let reach = Rc::new(Reach::default());
        let observer = Rc::downgrade(&reach);
        let random = Rc::clone(&simulation.random);
        probe::observe(move |event| {
            let node = CURRENT_NODE.try_with(|name| node_id(name));
            let (Some(reach), Ok(node)) = (observer.upgrade(), node) else {
                return;
            };
            match event {
                Event::Reached(point) => reach.record(node, point, &mut random.borrow_mut()),
                _ => reach.durability.borrow_mut().record(node, event),
            }
        });
        reach
    }

    fn record(&self, node: usize, point: Point, random: &mut SplitMix64) {
        let mut report = self.report.borrow_mut();
        let counts = report.points.entry(point).or_default();
        counts.trials = 1;
        counts.reached += 1;
        // Each point gets one chance per fault, or the frequent ones would take every fault.
        let fires = |trigger: &mut Trigger| {
            let is_target = trigger.only.is_none_or(|only| only == node);
            let armed = trigger
                .points
                .iter()
                .position(|it| is_target && *it == point)
                .map(|at| trigger.points.remove(at));
            armed.is_some() && random.below(3) == 0
        };
        if let Some(trigger) = self.trigger.borrow_mut().take_if(fires) {
            log::info!("a fault hits at {point:?}");
            counts.faults += u64::from(trigger.target.send(node).is_ok());
        }
    }

    /// Waits until `future` completes or one of `points` fires, and returns the node that reached
    /// it. No simulated time passes between the point and the return.
    pub(super) async fn race(
        &self,
        points: &[Point],
        only: Option<usize>,
        future: impl Future,
    ) -> Option<usize> {
        let (target, reached) = oneshot::channel();
        let points = points.to_vec();
        self.trigger.replace(Some(Trigger {
            points,
            only,
            target,
        }));
        let node = tokio::select! {
            biased;
            node = reached => node.ok(),
            _ = future => None,
        };
        self.trigger.take();
        node
    }

    pub(super) fn count_fault(&self, fault: Fault) {
        *self.report.borrow_mut().faults.entry(fault).or_default() += 1;
    }

    pub(super) fn report(&self) -> ReachReport {
        self.report.borrow().clone()
    }
}

/// The id at the end of a host name such as `broker-2`.
fn node_id(host: &str) -> usize {
    host.rsplit('-')
        .next()
        .and_then(|id| id.parse().ok())
        .expect("a host name that ends in the node id")
}
