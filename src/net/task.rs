//! Starts tasks with little machine code.
//!
//! tokio compiles its task harness for each type of future. Behind a box, all tasks with the same
//! output share one harness.

use tokio::task::JoinHandle;

use crate::LocalBoxFuture;

/// Runs a future as a task of the current arbiter or `LocalSet`.
///
/// # Panics
/// Panics outside an arbiter or a `LocalSet`.
#[track_caller]
pub fn spawn<T: 'static>(future: impl Future<Output = T> + 'static) -> JoinHandle<T> {
    let boxed: LocalBoxFuture<'static, T> = Box::pin(future);
    tokio::task::spawn_local(boxed)
}
