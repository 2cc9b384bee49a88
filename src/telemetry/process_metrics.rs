//! What the process takes, under the names that every Prometheus client library gives it.
//!
//! Read from Linux' `/proc` at each scrape. Invariant: what cannot be read is left out.

use std::fs;

use rustix::process::{Resource, getrlimit};

use super::exposition::{Exposition, Kind};

/// In which unit the kernel tells of processor time, whatever machine it is.
const TICKS_PER_SECOND: f64 = 100.0;

/// Writes what is known of this process.
pub fn write(text: &mut Exposition) {
    let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // The name in front may hold blanks; numbering goes on behind it, with the third field.
    let fields: Vec<&str> = stat
        .rsplit_once(')')
        .map(|(_, rest)| rest.split_whitespace().collect())
        .unwrap_or_default();
    let field = |number: usize| fields.get(number - 3)?.parse::<f64>().ok();
    let mut gauge = |name: &str, help: &str, value: Option<f64>| {
        if let Some(value) = value {
            text.family(name, Kind::Gauge, help);
            text.value("", value);
        }
    };
    let page = rustix::param::page_size() as f64;
    let in_memory = field(24).map(|pages| pages * page);
    gauge("process_resident_memory_bytes", "Memory in use", in_memory);
    gauge("process_virtual_memory_bytes", "Virtual memory", field(23));
    let open = fs::read_dir("/proc/self/fd").map(|files| files.count() as f64);
    gauge("process_open_fds", "Open file descriptors", open.ok());
    let most = getrlimit(Resource::Nofile).current.map(|most| most as f64);
    gauge("process_max_fds", "The most there may be", most);
    let started = field(22).map(|ticks| ticks / TICKS_PER_SECOND);
    let started = started.zip(boot_time()).map(|(after, boot)| boot + after);
    gauge("process_start_time_seconds", "When it was started", started);
    if let Some((user, system)) = field(14).zip(field(15)) {
        text.family("process_cpu_seconds", Kind::Counter, "Processor time");
        text.value("", (user + system) / TICKS_PER_SECOND);
    }
}

/// When the machine was started, in seconds since 1970.
fn boot_time() -> Option<f64> {
    let stat = fs::read_to_string("/proc/stat").ok()?;
    let boot = stat.lines().find_map(|line| line.strip_prefix("btime "))?;
    boot.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exposition::Format;

    #[test]
    fn this_process_has_memory_files_and_a_start() {
        let mut text = Exposition::new(Format::Plain);
        write(&mut text);
        let text = text.take();
        for name in [
            "process_resident_memory_bytes",
            "process_open_fds",
            "process_max_fds",
            "process_start_time_seconds",
        ] {
            let line = text
                .lines()
                .find_map(|line| line.strip_prefix(&format!("{name} ")));
            let value: f64 = line.expect(name).parse().expect("a number");
            assert!(value > 0.0, "{name}");
        }
        assert!(text.contains("\nprocess_cpu_seconds_total "), "{text}");
    }
}
