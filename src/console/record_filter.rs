//! The filter of the record browser, from the parameters of a request: that of `milena consume`, the
//! transaction status, and the latest record of each key.

use std::cell::Cell;
use std::time::Duration;

use tokio::time::Instant;

use crate::context::Context;
use crate::displayed::Displayed;
use crate::error::{PageError, Result};
use crate::range_reader::{RangeReader, Ranges, Status, log_ranges};
use milena_client::IsolationLevel;
use milena_toolkit::dead_letter;
use milena_toolkit::export::Fields;
use milena_toolkit::filter::{self, FilterText};
use milena_toolkit::latest::{KeyIndex, LatestRecords, OPEN_TRANSACTION};
use milena_toolkit::record_view::RecordView;
use milena_wire::record::ConsumerRecord;

const SEARCH_BYTES_MAX: usize = 256;
const CONDITIONS_BYTES_MAX: usize = 2_000;
/// The number of keys that one request remembers, which take about 10 MiB.
const KEYS_MAX: usize = 100_000;
/// How long a filter may keep the console's other requests waiting.
const TURN_TIME: Duration = Duration::from_millis(10);

pub(crate) struct Filter {
    content: filter::Filter,
    is_committed_only: bool,
    latest: Option<LatestRecords>,
    /// Whether an open transaction has hidden records from the search for the latest ones.
    is_held_back: bool,
    turn_start: Cell<Instant>,
    /// The number of records that it has searched although their decoding failed.
    pub(crate) undecoded: Cell<usize>,
    /// Whether a record that it has tested names an original topic.
    pub(crate) has_met_dead_letter: Cell<bool>,
}

/// Whether the request has a filter.
pub(crate) fn is_set(cx: &Context) -> bool {
    ["q", "field", "header", "committed", "latest"]
        .iter()
        .any(|name| cx.params.has(name))
}

/// Returns the isolation level at whose end offsets the request stops.
pub(crate) fn isolation(cx: &Context) -> IsolationLevel {
    if cx.params.has("committed") || cx.params.has("latest") {
        IsolationLevel::ReadCommitted
    } else {
        IsolationLevel::ReadUncommitted
    }
}

fn limited<'a>(cx: &'a Context, name: &str, bytes_max: usize) -> Result<&'a str> {
    let too_long = || {
        PageError::invalid(format!(
            "A search text, filter or list of fields is longer than {bytes_max} bytes."
        ))
    };
    Some(cx.params.get(name))
        .filter(|text| text.len() <= bytes_max)
        .ok_or_else(too_long)
}

/// Returns the fields that the request has chosen.
pub(crate) fn fields(cx: &Context) -> Result<Option<Fields>> {
    Fields::parse(limited(cx, "fields", CONDITIONS_BYTES_MAX)?).map_err(PageError::from_input)
}

impl Filter {
    pub(crate) fn of(cx: &Context) -> Result<Filter> {
        let text = FilterText {
            search: limited(cx, "q", SEARCH_BYTES_MAX)?,
            search_in: cx.params.get("in"),
            conditions: limited(cx, "field", CONDITIONS_BYTES_MAX)?,
            header: limited(cx, "header", SEARCH_BYTES_MAX)?,
        };
        Ok(Filter {
            content: filter::Filter::new(text, cx.now()).map_err(PageError::from_input)?,
            is_committed_only: isolation(cx) == IsolationLevel::ReadCommitted,
            latest: None,
            is_held_back: false,
            turn_start: Cell::new(Instant::now()),
            undecoded: Cell::new(0),
            has_met_dead_letter: Cell::new(false),
        })
    }

    /// Reads all of `ranges`, if the request asks for the latest record of each key.
    pub(crate) async fn find_latest(
        &mut self,
        cx: &Context,
        ranges: &Ranges,
        deadline: Instant,
    ) -> Result<()> {
        if !cx.params.has("latest") {
            return Ok(());
        }
        let partitions = Vec::from_iter(ranges.keys().copied());
        let ends =
            async |isolation| log_ranges(cx, cx.params.get("topic"), &partitions, isolation).await;
        let all = ends(IsolationLevel::ReadUncommitted).await?;
        let stable = ends(IsolationLevel::ReadCommitted).await?;
        self.is_held_back = stable
            .iter()
            .any(|(index, stable)| all.get(index).is_some_and(|all| stable.end < all.end));
        let mut index = KeyIndex::new(KEYS_MAX);
        let mut reader = RangeReader::new(cx, cx.params.get("topic"))?;
        reader.start(cx, ranges.clone()).await?;
        let add = async |record: &ConsumerRecord, status| match status {
            Status::Committed => index.add(record).map_err(|error| {
                PageError::invalid(format!("{error} milena consume --latest takes more keys."))
            }),
            _ => Ok(()),
        };
        if !reader.read_until(deadline, add).await?.is_empty() {
            return Err(PageError::Unavailable(
                "Not all records were read in time to find the latest of each key. Select a partition or a later start, or use milena consume --latest.".to_owned(),
            ));
        }
        self.latest = Some(index.finish());
        Ok(())
    }

    pub(crate) async fn matches(
        &self,
        cx: &Context,
        record: &ConsumerRecord,
        status: Status,
    ) -> Result<bool> {
        let headers = record
            .headers
            .iter()
            .map(|(name, value)| (&**name, value.as_deref()));
        let is_letter =
            || dead_letter::origin(headers).is_some_and(|origin| origin.topic != *record.topic);
        self.has_met_dead_letter
            .update(|earlier| earlier || is_letter());
        let is_superseded = self
            .latest
            .as_ref()
            .is_some_and(|latest| !latest.contains(record));
        if is_superseded || (self.is_committed_only && status != Status::Committed) {
            return Ok(false);
        }
        if !self.content.reads_content() {
            return Ok(self.content.matches(&RecordView::new(record, [None, None])));
        }
        if self.turn_start.get().elapsed() > TURN_TIME {
            tokio::task::yield_now().await;
            self.turn_start.set(Instant::now());
        }
        let displayed = Displayed::of(cx, record).await;
        cx.schemas.check_available()?;
        let Displayed { key, value } = &displayed;
        self.undecoded
            .update(|count| count + usize::from(key.problem.is_some() || value.problem.is_some()));
        Ok(self.content.matches(&displayed.view(record)))
    }

    /// Returns sentences that explain a surprising result.
    pub(crate) fn notes(&self) -> Vec<String> {
        let mut notes = self.content.notes();
        notes.extend(self.latest.as_ref().and_then(LatestRecords::note));
        notes.extend(self.is_held_back.then(|| OPEN_TRANSACTION.to_owned()));
        notes
    }
}
