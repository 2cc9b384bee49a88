//! The `milena` binary. Process-wide state is set only here and in `cli`.

/// Actor messages are many small allocations that are often freed on another thread. With mimalloc
/// they measured 35% cheaper than with the system allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    milena::cli::main()
}
