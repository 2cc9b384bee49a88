//! Access to the process environment: host name, resource limits, variables and signal
//! dispositions.

use std::ffi::OsString;

use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};

/// Returns the host name, which is advertised for a listener bound to all addresses.
pub(super) fn name() -> String {
    let uname = rustix::system::uname();
    match uname.nodename().to_str() {
        Ok(name) if !name.is_empty() => name.to_owned(),
        _ => "localhost".to_owned(),
    }
}

/// Raises the soft limit on open files to the hard limit, as the JVM does for Kafka. Returns the
/// resulting limit, or `None` if unlimited.
pub(super) fn raise_open_files() -> Option<u64> {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: limit.maximum,
        maximum: limit.maximum,
    };
    match setrlimit(Resource::Nofile, raised) {
        Ok(()) => limit.maximum,
        Err(_) => limit.current,
    }
}

/// Arranges for this process to receive SIGTERM when its parent exits for any reason.
pub(super) fn end_with_parent() {
    if let Err(error) = rustix::process::set_parent_process_death_signal(Some(Signal::TERM)) {
        log::warn!(
            "cannot set the parent death signal; this process may outlive its parent: {error}"
        );
    }
}

/// Returns the environment variables that are valid UTF-8.
pub(super) fn environment() -> impl Iterator<Item = (String, String)> {
    let text = |(name, value): (OsString, OsString)| {
        Some((name.into_string().ok()?, value.into_string().ok()?))
    };
    std::env::vars_os().filter_map(text)
}

/// Returns whether SIGHUP was ignored when this process started, as under `nohup`. Returns `false`
/// if that cannot be determined.
pub(super) fn ignores_hangup() -> bool {
    std::fs::read_to_string("/proc/self/status").is_ok_and(|status| is_hangup_ignored(&status))
}

/// Parses the `SigIgn` mask, in which the lowest bit is SIGHUP.
fn is_hangup_ignored(status: &str) -> bool {
    const HANGUP: u64 = 1;
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| mask & HANGUP != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ignored_hangup_is_the_lowest_bit_of_the_mask() {
        let status = |mask| format!("SigBlk:\t0000000000000001\nSigIgn:\t{mask}\nSigCgt:\t1\n");
        assert!(is_hangup_ignored(&status("0000000000001001")));
        assert!(!is_hangup_ignored(&status("0000000000001000")));
        assert!(!is_hangup_ignored("nothing"));
    }
}
