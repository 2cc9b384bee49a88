//! The permissions of a group member, as the group sees them. `api` implements this with the
//! authorizer.

use std::fmt::Debug;
use std::sync::Arc;

/// Decides which topics the pattern subscription of one member may match.
pub trait TopicAuthorizer: Debug + Send + Sync {
    /// Whether the member may describe this topic now.
    fn may_describe(&self, topic: &str) -> bool;

    /// A number that changes whenever a result of `may_describe` may have changed. `None` if
    /// results can change at any time.
    fn version(&self) -> Option<u64>;
}

/// A shared [`TopicAuthorizer`]. Two are equal if they are the same object.
#[derive(Debug, Clone)]
pub struct TopicAccess(pub Arc<dyn TopicAuthorizer>);

impl PartialEq for TopicAccess {
    fn eq(&self, other: &TopicAccess) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}
