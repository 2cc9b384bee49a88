//! The identifiers of the hosts, links and flows of the simulated network.

pub(super) type HostId = u16;

/// The ids of a connection's two flows differ only in the lowest bit.
pub(super) type FlowId = u64;

/// A directed link: `(from, to)`.
pub(super) type LinkId = (HostId, HostId);
