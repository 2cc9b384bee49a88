//! The hook with which a pool thread releases the unused memory that the allocator keeps for it.
//!
//! The hook is process-wide, like the allocator, and only the binary sets it. A direct call would
//! link the binary's allocator into every program that embeds a broker.

use std::sync::OnceLock;

static RELEASE_HOOK: OnceLock<fn()> = OnceLock::new();

/// Sets the function that releases the calling thread's unused memory. Later calls have no effect.
pub fn set_release_hook(hook: fn()) {
    RELEASE_HOOK.get_or_init(|| hook);
}

/// Calls the hook, if one is set.
pub(super) fn release_unused() {
    if let Some(hook) = RELEASE_HOOK.get() {
        hook();
    }
}
