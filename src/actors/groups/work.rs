//! Performs the work that groups request from other components.

use std::rc::Rc;
use std::sync::Arc;

use super::context::GroupContext;
use super::share_state;
use milena_coordination::work::{Outcome, Work};

/// Performs one piece of work for `group`. Every kind of work has a deadline.
pub(super) async fn perform(context: Rc<GroupContext>, group: Arc<str>, work: Work) -> Outcome {
    match work {
        Work::ShareState(work) => {
            Outcome::ShareState(share_state::perform(&context, &group, work).await)
        }
    }
}
