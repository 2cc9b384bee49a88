//! Scrubbing: verifies the batches of cold segments, so that corruption is found while another
//! replica still has the data.
//!
//! This module validates segments. `actors::log_dir::scrubber` chooses the order, rate and thread,
//! and `storage::log` acts on the findings.

pub(crate) mod damage;
mod files;
pub(crate) mod walk;
mod window;

pub use files::{
    DAMAGED_RANGES_FILE, DamagedRanges, SCRUB_PROGRESS_FILE, ScrubProgress, read_damaged_ranges,
    read_scrub_progress, write_damaged_ranges, write_scrub_progress,
};
