//! The `milena` binary. Process-wide state is set only here and in `cli`.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// Actor messages are many small allocations that are often freed on another thread. With mimalloc
/// they measured 35% cheaper than with the system allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    install_release_hook();
    milena::cli::main()
}

/// Lets pool threads return their empty pages. mimalloc frees those only while their thread
/// allocates, so a mostly idle thread would keep a resident page for each block size. Only a forced
/// collection frees them at once. It also purges the free memory that all threads share.
fn install_release_hook() {
    milena_actors::runtime::allocator::set_release_hook(collect);
}

/// Forces a collection. mimalloc skips the purge while another thread purges, so the last of several
/// concurrent callers repeats it. With a lock, a starved low-priority thread would delay flushes.
fn collect() {
    const ATTEMPTS_MAX: usize = 4;
    static CALLERS: AtomicUsize = AtomicUsize::new(0);
    static HAS_OVERLAPPED: AtomicBool = AtomicBool::new(false);

    for _ in 0..ATTEMPTS_MAX {
        if CALLERS.fetch_add(1, Ordering::SeqCst) > 0 {
            HAS_OVERLAPPED.store(true, Ordering::SeqCst);
        }
        mimalloc::collect(true);
        let is_last = CALLERS.fetch_sub(1, Ordering::SeqCst) == 1;
        if !is_last || !HAS_OVERLAPPED.swap(false, Ordering::SeqCst) {
            return;
        }
    }
}

/// This test measures the resident memory of its process, so no other may run beside it.
#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::hint::black_box;
    use std::sync::{Arc, Barrier};
    use std::time::Duration;

    use milena_actors::runtime::disk_threads::DiskThreads;

    const THREADS: usize = 16;

    fn resident_kib() -> usize {
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let (_, rest) = status.split_once("RssAnon:").unwrap();
        rest.split_whitespace().next().unwrap().parse().unwrap()
    }

    /// Allocates and frees 1 MiB on each thread, in blocks of several sizes. Returns the resident memory
    /// while all blocks exist.
    fn use_memory(threads: &DiskThreads) -> usize {
        let barrier = Arc::new(Barrier::new(THREADS + 1));
        for _ in 0..THREADS {
            let barrier = Arc::clone(&barrier);
            threads.run_unwatched(move || {
                let blocks = [16, 24, 40, 48].map(|kib| vec![vec![1_u8; kib << 10]; 8]);
                black_box(&blocks);
                barrier.wait();
                barrier.wait();
            });
        }
        barrier.wait();
        let peak = resident_kib();
        barrier.wait();
        peak
    }

    #[test]
    fn pool_threads_return_memory_while_small_jobs_continue_and_when_idle() {
        super::install_release_hook();
        let threads = DiskThreads::start("test", THREADS).unwrap();
        let before = resident_kib();
        for small_jobs in [THREADS, 0] {
            let peak = use_memory(&threads);
            assert!(peak > before + THREADS * 1000, "{before} to {peak} KiB");
            let has_returned = (0..600).any(|_| {
                (0..small_jobs).for_each(|_| threads.run_unwatched(|| {}));
                std::thread::sleep(Duration::from_millis(100));
                resident_kib() < before + (peak - before) / 4
            });
            let after = resident_kib();
            assert!(has_returned, "{before}, {peak} and then {after} KiB");
        }
    }
}
