//! Access to the process environment: host name, parent, variables and signal dispositions.

use std::ffi::OsString;

/// Returns the host name, which is advertised for a listener bound to all addresses.
pub(super) fn name() -> String {
    let uname = rustix::system::uname();
    match uname.nodename().to_str() {
        Ok(name) if !name.is_empty() => name.to_owned(),
        _ => "localhost".to_owned(),
    }
}

/// Arranges for this process to receive SIGTERM when its parent exits for any reason.
pub(super) fn end_with_parent() {
    if let Err(error) = milena_platform::process::end_with_parent() {
        log::warn!("cannot watch the parent process; this process may outlive it: {error}");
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
