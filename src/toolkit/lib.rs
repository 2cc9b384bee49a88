//! What the commands and the web console share, so that both accept the same input and write the
//! same files: times and units, record filters, exports, CSV and the headers of dead letters.
//!
//! Nothing here performs I/O or reads a clock.

pub mod csv;
pub mod dead_letter;
mod decimal;
pub mod export;
pub mod field;
pub mod filter;
pub mod json_path;
pub mod json_text;
pub mod latest;
pub mod record_view;
pub mod schedule;
pub mod text_search;
pub mod time;
pub mod units;
