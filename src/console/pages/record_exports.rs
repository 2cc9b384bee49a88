//! Reads all records that match a filter, to download or to count them.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use hyper::header::CONTENT_DISPOSITION;
use hyper::{Response, StatusCode};
use tokio::sync::mpsc;
use tokio::task::spawn_local;
use tokio::time::{Instant, timeout};

use super::record_streams::{STALL_TIME, STREAM_TIME, check_session, stream_permit};
use super::records::Selection;
use crate::context::Context;
use crate::displayed::Displayed;
use crate::error::{PageError, Result};
use crate::range_reader::{RangeReader, Ranges};
use crate::record_filter::{self, Filter};
use crate::response::{self, Body};
use crate::{audit, format};
use milena_client::record_json::{self, INCOMPLETE};
use milena_toolkit::csv::{BYTE_ORDER_MARK, cell};
use milena_toolkit::export::{Exporter, Format};
use milena_wire::model::shown;
use milena_wire::record::ConsumerRecord;

const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);
/// The records of one poll can expand a lot, so they are sent in parts of about this size.
const CHUNK_BYTES: usize = 256 << 10;

/// What becomes of the matching records.
enum Output {
    /// JSON Lines with the stored bytes.
    Stored,
    Decoded(Box<Exporter>),
    /// Lines of text, of which each replaces the previous one.
    Count,
}

impl Output {
    fn of(cx: &Context) -> Result<Output> {
        let fields = record_filter::fields(cx)?;
        let format = match cx.params.get("format") {
            "" if fields.is_none() => return Ok(Output::Stored),
            "" | "decoded-json" => Format::Json,
            "csv" => Format::Csv,
            _ => return Err(PageError::invalid("Choose the format of the export.")),
        };
        Ok(Output::Decoded(Box::new(Exporter::new(format, fields))))
    }

    fn is_csv(&self) -> bool {
        matches!(self, Output::Decoded(exporter) if exporter.format() == Format::Csv)
    }

    async fn add(
        &mut self,
        cx: &Context,
        record: &ConsumerRecord,
        text: &mut String,
    ) -> Result<()> {
        match self {
            Output::Stored => *text += &record_json::export_line(record),
            Output::Decoded(exporter) => {
                let displayed = Displayed::of(cx, record).await;
                cx.schemas.check_available()?;
                exporter
                    .write(&displayed.view(record), text)
                    .map_err(PageError::from_input)?;
            }
            Output::Count => {}
        }
        Ok(())
    }

    /// Returns what has been held back, and the line without which a failure would go unnoticed.
    fn ending(&mut self, error: Option<&PageError>) -> String {
        let mut text = String::new();
        if let Output::Decoded(exporter) = self {
            exporter.flush(&mut text);
        }
        text + &match error {
            None => String::new(),
            Some(error) if self.is_csv() => cell::line(&[format!("{INCOMPLETE} {error}")]),
            Some(error) if matches!(self, Output::Count) => {
                format!("The count failed: {}\n", shown(error))
            }
            Some(error) => record_json::failed_export_line(error),
        }
    }
}

pub(crate) async fn export(cx: &Rc<Context>) -> Result<Response<Body>> {
    let output = Output::of(cx)?;
    let (media_type, extension) = if output.is_csv() {
        ("text/csv; charset=utf-8", "csv")
    } else {
        ("application/jsonl", "jsonl")
    };
    let response = response::new(StatusCode::OK, media_type, start(cx, output).await?);
    audit::Entry::new(cx).finish(None);
    let disposition = format!(
        "attachment; filename=\"{}.{extension}\"",
        cx.params.get("topic")
    );
    Ok(response::with_header(
        response,
        CONTENT_DISPOSITION,
        &disposition,
    ))
}

pub(crate) async fn count(cx: &Rc<Context>) -> Result<Response<Body>> {
    let body = start(cx, Output::Count).await?;
    Ok(response::new(
        StatusCode::OK,
        "text/plain; charset=utf-8",
        body,
    ))
}

async fn start(cx: &Rc<Context>, mut output: Output) -> Result<Body> {
    let permit = stream_permit(cx)?;
    let topic = cx.topic().await?;
    let selection = Selection::of(cx, &topic).await?;
    if let Some(index) = selection.unavailable.first() {
        let message =
            format!("Partition {index} is unavailable, so the result would be incomplete.");
        return Err(PageError::Unavailable(message));
    }
    let filter = Filter::of(cx)?;
    let reader = RangeReader::new(cx, &topic.name)?;
    let cx = Rc::clone(cx);
    let (sender, receiver) = mpsc::channel(1);
    spawn_local(async move {
        let _permit = permit;
        let write = async |output: &mut Output| {
            Box::pin(write_records(
                &cx,
                reader,
                selection.ranges,
                filter,
                output,
                &sender,
            ))
            .await
        };
        run_to_end(write, &mut output, &sender).await;
    });
    Ok(Body::Stream(receiver))
}

/// Runs an export within its time limit, and appends its ending.
async fn run_to_end(
    write: impl AsyncFnOnce(&mut Output) -> Result<()>,
    output: &mut Output,
    sender: &mpsc::Sender<Bytes>,
) {
    let too_slow = |_| {
        Err(PageError::Unavailable(
            "The search reached its time limit.".to_owned(),
        ))
    };
    let result = timeout(STREAM_TIME, write(output))
        .await
        .unwrap_or_else(too_slow);
    // The wait ends at the connection's deadline, which aborts the response.
    let _ = send(sender, output.ending(result.err().as_ref())).await;
}

/// A slow link empties the socket's buffer in bursts, so only the export's time limit applies.
async fn send(sender: &mpsc::Sender<Bytes>, text: String) -> Result<()> {
    if sender.is_closed() || !(text.is_empty() || sender.send(text.into()).await.is_ok()) {
        return Err(PageError::Unavailable(
            "The download was cancelled.".to_owned(),
        ));
    }
    Ok(())
}

async fn write_records(
    cx: &Context,
    mut reader: RangeReader,
    ranges: Ranges,
    mut filter: Filter,
    output: &mut Output,
    sender: &mpsc::Sender<Bytes>,
) -> Result<()> {
    if output.is_csv() {
        send(sender, BYTE_ORDER_MARK.to_owned()).await?;
    }
    tokio::select! {
        found = filter.find_latest(cx, &ranges, Instant::now() + STREAM_TIME / 2) => found?,
        () = sender.closed() => return Ok(()),
    }
    let offsets: i64 = ranges.values().map(|range| range.end - range.start).sum();
    reader.start(cx, ranges).await?;
    let mut last_record = Instant::now();
    let mut last_report = Instant::now();
    let mut read = 0;
    let mut matches = 0;
    while !reader.is_done() {
        check_session(cx)?;
        let records = reader.poll().await?;
        let mut text = String::new();
        for (record, status) in &records {
            if filter.matches(cx, record, *status).await? {
                matches += 1;
                output.add(cx, record, &mut text).await?;
            }
            if text.len() >= CHUNK_BYTES {
                send(sender, std::mem::take(&mut text)).await?;
            }
        }
        read += records.len();
        if matches!(output, Output::Count) && last_report.elapsed() >= PROGRESS_INTERVAL {
            last_report = Instant::now();
            let percent = read as i64 * 100 / offsets.max(1);
            text = format!(
                "Counting: {} so far, {percent}% searched\n",
                format::count(matches)
            );
        }
        send(sender, text).await?;
        if !records.is_empty() {
            last_record = Instant::now();
        } else if last_record.elapsed() > STALL_TIME {
            return Err(PageError::Unavailable(
                "A partition did not respond.".to_owned(),
            ));
        }
        tokio::task::yield_now().await;
    }
    if matches!(output, Output::Count) {
        let result = format!(
            "{} of {} match.",
            format::count(matches),
            format::plural(read, "record")
        );
        send(
            sender,
            [vec![result], filter.notes()].concat().join(" ") + "\n",
        )
        .await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::sleep;

    #[tokio::test(start_paused = true)]
    async fn a_download_that_pauses_beyond_the_time_limit_ends_with_an_error_line() {
        let (sender, mut receiver) = mpsc::channel(1);
        let export = async move {
            let records = async |_: &mut Output| {
                while sender.send("record\n".into()).await.is_ok() {}
                Ok(())
            };
            run_to_end(records, &mut Output::Stored, &sender).await;
        };
        let download = async {
            sleep(STREAM_TIME + 2 * STALL_TIME).await;
            let mut file = String::new();
            while let Some(chunk) = receiver.recv().await {
                file += str::from_utf8(&chunk).unwrap();
            }
            file
        };
        let ((), file) = tokio::join!(export, download);
        let (records, last) = file.split_once('\n').unwrap();
        assert_eq!(records, "record");
        assert!(last.starts_with(r#"{"error":"#), "{last}");
    }
}
