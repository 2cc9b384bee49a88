//! Work that a group requests from another component, and its outcome.
//!
//! The group actor starts the [`Work`] of a step once the step's records are committed. It passes
//! exactly one [`Outcome`] to `Group::handle_outcome`, unless the coordinator moves first. A group
//! must therefore be able to derive unfinished work from its hard state and request it again after
//! a load, and all work must be safe to repeat.

use crate::group::share::messages::{ShareStateOutcome, ShareStateWork};

/// A request from a group to another component.
#[derive(Debug, Clone, PartialEq)]
pub enum Work {
    /// Initializes or deletes delivery state at the share coordinator.
    ShareState(ShareStateWork),
}

/// The result of the [`Work`] variant of the same name.
#[derive(Debug, Clone, PartialEq)]
pub enum Outcome {
    ShareState(ShareStateOutcome),
}
