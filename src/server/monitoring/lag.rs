//! The parts of a lag measurement, which `lag_monitor` runs: the queries to the leaders ([`probe`]),
//! their evaluation ([`tracker`]), and the result with its metrics.

mod families;
pub(super) mod probe;
mod report;
pub(super) mod selection;
pub(super) mod tracker;
mod trend;

pub(crate) use self::report::GroupLag;
pub(super) use self::report::{LagReport, PartitionLag, burrow_group_status, burrow_status};

/// The maximum number of offsets for which one measurement looks up the next record.
pub(super) const SEARCHES_MAX: usize = 2_000;
