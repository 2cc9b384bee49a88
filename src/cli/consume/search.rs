//! The options of `milena consume` that select records and fields, and the state of a search.

use std::cell::{Cell, OnceCell, RefCell};
use std::io::IsTerminal as _;

use clap::Args;

use crate::session::Session;
use crate::terminal::Progress;
use crate::typed_values::now;
use milena_toolkit::export::Fields;
use milena_toolkit::filter::{Filter, FilterText};
use milena_toolkit::latest::LatestRecords;
use milena_toolkit::record_view::RecordView;

/// The number of keys that `--latest` remembers, which take about 400 MiB.
pub(super) const KEYS_MAX: usize = 4_000_000;

#[derive(Debug, Args)]
#[command(next_help_heading = "Search options")]
pub(super) struct SearchArguments {
    /// Print only the records with this text in their decoded key or value, or in a header, in any case
    #[arg(long, value_name = "TEXT", conflicts_with_all = ["group", "last"])]
    search: Option<String>,
    /// Print only the records that match, such as 'key = a and (total > 5 or not paid = true)'. Fields are paths
    /// into the JSON or decoded value, or key, headers.NAME, partition, offset and time. The operators are = != < <= > >=,
    /// and ~ to find text
    #[arg(long = "where", value_name = "FILTER", conflicts_with_all = ["group", "last"])]
    conditions: Option<String>,
    /// Print only these comma-separated fields, such as time,key,customer.id
    #[arg(long, value_name = "FIELDS", conflicts_with_all = ["format", "key_separator", "formatter"])]
    fields: Option<String>,
    /// Print the number of matching records instead of the records. Implies --until-end
    #[arg(long, conflicts_with_all = ["group", "last", "fields", "format", "formatter", "timeout_ms"])]
    pub(super) count: bool,
    /// Consider only the latest committed record of each key. Implies --until-end
    #[arg(long, conflicts_with_all = ["group", "last", "timeout_ms"])]
    pub(super) latest: bool,
}

impl SearchArguments {
    /// Whether only some of the records that are read may be printed.
    pub(super) fn is_selective(&self) -> bool {
        self.has_filter() || self.count || self.latest
    }

    pub(super) fn has_filter(&self) -> bool {
        self.search.is_some() || self.conditions.is_some()
    }

    pub(super) fn fields(&self) -> Result<Option<Fields>, String> {
        let Some(list) = &self.fields else {
            return Ok(None);
        };
        let fields = Fields::parse(list).map_err(|error| format!("--fields: {error}"))?;
        Ok(Some(fields.ok_or("--fields names no field")?))
    }

    pub(super) fn start(&self) -> Result<Search, String> {
        let text = FilterText {
            search: self.search.as_deref().unwrap_or_default(),
            conditions: self.conditions.as_deref().unwrap_or_default(),
            ..FilterText::default()
        };
        Ok(Search {
            filter: Filter::new(text, now()).map_err(|error| format!("--where: {error}"))?,
            latest: OnceCell::new(),
            latest_met: Cell::new(0),
            notes: RefCell::default(),
            progress: RefCell::new(None),
            read: Cell::new(0),
            hides_progress: std::io::stdout().is_terminal(),
        })
    }
}

/// Decides which records are printed, and shows how far the search is.
pub(super) struct Search {
    pub(super) filter: Filter,
    /// The result of the first pass of `--latest`.
    pub(super) latest: OnceCell<LatestRecords>,
    latest_met: Cell<usize>,
    /// The notes that have been printed.
    notes: RefCell<Vec<String>>,
    progress: RefCell<Option<Progress>>,
    /// The number of records that were read, in all passes.
    read: Cell<u64>,
    /// Whether records would be printed into the line of the progress bar.
    hides_progress: bool,
}

impl Search {
    /// Shows a bar for the given number of offsets, if the search takes long.
    pub(super) fn expect(&self, offsets: u64) {
        self.progress
            .replace(Some(Progress::new(offsets, "records")));
    }

    pub(super) fn advance(&self, records: usize, matches: u64) {
        self.read.update(|read| read + records as u64);
        if let Some(progress) = &mut *self.progress.borrow_mut() {
            let read = self.read.get();
            progress.show_with(read, || format!("{read} records read, {matches} found"));
        }
    }

    pub(super) fn hide_progress(&self) {
        if let Some(progress) = self
            .progress
            .borrow()
            .as_ref()
            .filter(|_| self.hides_progress)
        {
            progress.hide();
        }
    }

    /// Whether a record is worth decoding.
    pub(super) fn is_candidate(&self, record: &milena_wire::record::ConsumerRecord) -> bool {
        let is_candidate = self
            .latest
            .get()
            .is_none_or(|latest| latest.contains(record));
        self.latest_met
            .update(|met| met + usize::from(is_candidate));
        is_candidate
    }

    pub(super) fn matches(&self, view: &RecordView<'_>) -> bool {
        self.filter.matches(view)
    }

    /// Fails if the second pass of `--latest` has not found all records of the first.
    pub(super) fn check_complete(&self) -> Result<(), String> {
        let expected = self.latest.get().map_or(0, LatestRecords::count);
        match expected.saturating_sub(self.latest_met.get()) {
            0 => Ok(()),
            missing => Err(format!(
                "{missing} keys are missing, because compaction or retention removed their records during the search; repeat it"
            )),
        }
    }

    /// Ends the progress bar, and explains a surprising result, with each note only once.
    pub(super) fn explain(&self, session: &Session, more: Vec<String>) {
        self.progress.take();
        let latest = self.latest.get().and_then(LatestRecords::note);
        for note in self.filter.notes().into_iter().chain(latest).chain(more) {
            if !self.notes.borrow().contains(&note) {
                session.note(&format!("note: {note}"));
                self.notes.borrow_mut().push(note);
            }
        }
    }
}
