//! Thread priorities, resource limits and the lifetime of the process.

use std::io;
use std::time::Duration;

use rustix::process::{
    Pid, Resource, Rlimit, Signal, getpid, getppid, getrlimit, kill_process, setrlimit,
};

/// The highest soft limit on open files that every macOS accepts (`OPEN_MAX`).
const OPEN_FILES_PORTABLE: u64 = 10_240;
/// The interval at which [`end_with_parent`] checks the parent.
const PARENT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Gives the calling thread, and the threads that it starts, about a third of the CPU share of
/// others under contention. Outside Linux this does nothing, because setpriority(2) would slow the
/// whole process, which may be a host program.
pub fn lower_thread_priority() {
    on_linux!({
        /// Each step costs about a tenth of the CPU share.
        const NICE: i32 = 5;
        // If this fails, the priority stays normal.
        let _ = rustix::process::setpriority_process(None, NICE);
    });
}

/// Returns the id of the user whose permissions this process has.
pub fn user_id() -> u32 {
    rustix::process::geteuid().as_raw()
}

/// Returns the soft limit on open files, or `None` if unlimited.
pub fn open_files_limit() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}

/// Raises the soft limit on open files as far as possible, as the JVM does for Kafka. Returns the
/// resulting limit, or `None` if unlimited.
pub fn raise_open_files() -> Option<u64> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let set = |current| setrlimit(Resource::Nofile, Rlimit { current, maximum });
    // macOS reports an unlimited hard limit, but rejects it as the soft limit.
    if set(maximum).is_err() && current.is_some_and(|files| files < OPEN_FILES_PORTABLE) {
        let _ = set(Some(OPEN_FILES_PORTABLE));
    }
    getrlimit(Resource::Nofile).current
}

/// Sends SIGTERM to this process once its parent has exited for any reason.
///
/// It polls, also on Linux: the parent death signal of prctl(2) is sent when the parent's *thread*
/// exits, and test runners start processes from short-lived threads.
///
/// # Errors
/// Fails if the polling thread cannot be started.
pub fn end_with_parent() -> io::Result<()> {
    let parent = getppid();
    let watch = move || {
        while getppid() == parent {
            std::thread::sleep(PARENT_POLL_INTERVAL);
        }
        let _ = kill_process(getpid(), Signal::TERM);
    };
    let builder = std::thread::Builder::new().name("parent-watch".to_owned());
    builder.spawn(watch).map(drop)
}

/// Returns whether the process that started this one has already exited. The parent is then the
/// process that adopts orphans, which shows by its session.
pub fn is_orphaned() -> bool {
    let (Some(own), Some(parents)) = (session_of(getpid()), getppid().and_then(session_of)) else {
        return false;
    };
    // A process that leads its session has left that of its parent on purpose.
    own != getpid().as_raw_pid() && own != parents
}

/// The session is 0 if it has no leader in this PID namespace.
#[allow(unsafe_code, reason = "rustix assumes that a session is never 0")]
fn session_of(process: Pid) -> Option<i32> {
    // SAFETY: the call has no pointer arguments and changes nothing.
    Some(unsafe { libc::getsid(process.as_raw_pid()) }).filter(|session| *session >= 0)
}

#[cfg(test)]
mod tests {
    use rustix::process::getpriority_process;

    use super::*;

    #[test]
    fn lowering_a_threads_priority_leaves_other_threads_alone() {
        let priority = || getpriority_process(None).unwrap();
        let before = priority();
        let lowered = std::thread::spawn(move || {
            lower_thread_priority();
            priority()
        });
        let lowered = lowered.join().unwrap();
        if crate::is_linux() {
            assert!(lowered >= 5, "{lowered}");
        } else {
            assert_eq!(lowered, before);
        }
        assert_eq!(priority(), before);
    }
}
