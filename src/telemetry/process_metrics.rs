//! Process CPU, memory, file descriptor and disk metrics, under Prometheus' and Kafka's names.
//!
//! Read from Linux's `/proc` at each scrape. A value that cannot be read is omitted.

use std::fs;

use rustix::process::{Resource, getrlimit};

use super::exposition::{Exposition, Kind};

/// `USER_HZ`, the unit of CPU times in `/proc`. It does not depend on the machine.
const TICKS_PER_SECOND: f64 = 100.0;

/// Writes the metrics of this process.
pub fn write(text: &mut Exposition) {
    let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // The command name may contain spaces. The fields after it start at number 3.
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
    gauge(
        "process_resident_memory_bytes",
        "Resident memory",
        in_memory,
    );
    gauge("process_virtual_memory_bytes", "Virtual memory", field(23));
    let open = fs::read_dir("/proc/self/fd").map(|files| files.count() as f64);
    gauge("process_open_fds", "Open file descriptors", open.ok());
    let limit = getrlimit(Resource::Nofile).current.map(|n| n as f64);
    gauge("process_max_fds", "Limit on open file descriptors", limit);
    let started = field(22)
        .map(|ticks| ticks / TICKS_PER_SECOND)
        .zip(boot_time())
        .map(|(after, boot)| boot + after);
    gauge("process_start_time_seconds", "Process start time", started);
    let io = fs::read_to_string("/proc/self/io").unwrap_or_default();
    for (field, help) in [
        ("read_bytes", "Bytes that the process has read from disks"),
        ("write_bytes", "Bytes that the process has written to disks"),
    ] {
        let bytes = io
            .lines()
            .find_map(|line| line.strip_prefix(field)?.strip_prefix(": "));
        // A gauge, because Kafka's name has no `_total`.
        let name = format!("kafka_server_kafkaserver_linux_disk_{field}");
        gauge(&name, help, bytes.and_then(|bytes| bytes.parse().ok()));
    }
    if let Some((user, system)) = field(14).zip(field(15)) {
        text.family("process_cpu_seconds", Kind::Counter, "CPU time");
        text.value("", (user + system) / TICKS_PER_SECOND);
    }
}

/// Returns the machine's boot time in seconds since the Unix epoch.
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
    #[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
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
