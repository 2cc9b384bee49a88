//! Sends dead letters back in bulk: a preview, and then a run in the background with its progress.
//!
//! Invariant: only the user who has started a run sees or stops it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::rc::Rc;
use std::time::Duration;

use maud::{Html, html};
use tokio::task::spawn_local;
use tokio::time::timeout;

use super::record_streams::{check_session, stream_permit};
use super::topics::subpage;
use crate::context::Context;
use crate::error::{PageError, Result};
use crate::format;
use crate::layout::Page;
use crate::params::link;
use crate::range_reader::Status;
use crate::record_filter::Filter;
use crate::widgets::{self, field, table};
use milena_redrive::{Mode, OTHER_GROUPS, Redrive, RedriveError, Summary};
use milena_wire::record::ConsumerRecord;

const PREVIEW_TIME: Duration = Duration::from_secs(4);
/// The number of runs that a node remembers, unless more are still running.
const RUNS_MAX: usize = 20;
/// The parameters that select letters.
const FILTERS: [&str; 2] = ["field", "q"];

/// The latest run of each user on each topic.
#[derive(Default)]
pub(crate) struct Runs(RefCell<BTreeMap<(String, String), Rc<Run>>>);

#[derive(Default)]
struct Run {
    summary: RefCell<Summary>,
    should_stop: Cell<bool>,
    /// `None` while it is running.
    result: RefCell<Option<Result<()>>>,
}

impl Runs {
    fn key(cx: &Context) -> (String, String) {
        (
            cx.caller.principal.to_string(),
            cx.params.get("topic").to_owned(),
        )
    }

    fn find(cx: &Context) -> Result<Rc<Run>> {
        let run = cx.state.redrives.0.borrow().get(&Runs::key(cx)).cloned();
        run.ok_or_else(|| {
            PageError::NotFound("You have started no run for this topic on this node.".to_owned())
        })
    }

    fn add(cx: &Context, run: Rc<Run>) {
        let mut runs = cx.state.redrives.0.borrow_mut();
        if runs.len() >= RUNS_MAX {
            runs.retain(|_, run| run.result.borrow().is_none());
        }
        runs.insert(Runs::key(cx), run);
    }
}

impl From<RedriveError> for PageError {
    fn from(error: RedriveError) -> PageError {
        match error {
            RedriveError::Client(error) => error.into(),
            error => PageError::Invalid(format::sentence(&error.to_string())),
        }
    }
}

async fn start_run(cx: &Context, mode: Mode) -> Result<Redrive> {
    let host = Rc::clone(&cx.state.host);
    let topic = cx.topic().await?.name;
    Ok(Redrive::start(&cx.client()?, &topic, mode, Box::new(move || host.now())).await?)
}

async fn step(cx: &Context, redrive: &mut Redrive, filter: &Filter) -> Result<bool> {
    let matches =
        async |record: &ConsumerRecord| filter.matches(cx, record, Status::Committed).await;
    Box::pin(redrive.step(&matches)).await
}

pub(crate) async fn form(cx: &Context) -> Result<Page> {
    let search = html! { div.card.toolbar role="search" {
        (widgets::hidden(cx, &["topic"]))
        (field(cx, "field", "Filter").example("time > 2h and customer.id = 4").input("search"))
        (field(cx, "q", "Containing").input("search"))
        button formmethod="get" { "Preview" }
    } };
    let is_running = Runs::find(cx).is_ok_and(|run| run.result.borrow().is_none());
    let body = html! {
        @if is_running { p.notice.plain { "Letters are being sent. " a href=(progress_url(cx)) { "Show the progress" } } }
        // One form, so that a run never ignores a filter that is on the screen.
        form.unboxed method="post" {
            (search)
            (preview(cx).await.unwrap_or_else(|error| widgets::error_notice(&error)))
        }
    };
    Ok(subpage(cx, "Send dead letters back", body))
}

async fn preview(cx: &Context) -> Result<Html> {
    let _permit = cx.state.scans.acquire().await;
    let filter = Filter::of(cx)?;
    let mut redrive = Box::pin(start_run(cx, Mode::Preview)).await?;
    let all_steps = async {
        while step(cx, &mut redrive, &filter).await? {}
        Ok::<_, PageError>(())
    };
    let is_complete = timeout(PREVIEW_TIME, all_steps)
        .await
        .ok()
        .transpose()?
        .is_some();
    let summary = redrive.summary();
    let fields = html! {
        p.notice.warn { (OTHER_GROUPS) }
        p { "Each letter returns to its original partition once, also if a run is interrupted and repeated." }
        (field(cx, "rate", "Letters per second").example("No limit").input("number"))
    };
    Ok(html! {
        @for note in filter.notes() { p.notice.warn { (note) } }
        @if !is_complete { p.notice.plain { "This preview covers the first " (percent(summary)) "% of the topic. A run covers all of it." } }
        (results(summary, Mode::Preview))
        @if cx.is_writable() && (summary.total() > 0 || !is_complete) {
            div.card.form {
                input type="hidden" name="previewed" value=(selection(cx));
                (fields)
                div.actions { button.primary { "Send back" } }
            }
        }
    })
}

/// Returns a text that changes with any filter.
fn selection(cx: &Context) -> String {
    link("", &FILTERS.map(|name| (name, cx.params.get(name))))
}

fn percent(summary: &Summary) -> u64 {
    (summary.offsets_read * 100)
        .checked_div(summary.offsets)
        .unwrap_or(100)
}

fn results(summary: &Summary, mode: Mode) -> Html {
    let rows = html! { @for (topic, count) in &summary.sent { tr {
        td.wrap { (widgets::topic_link(topic)) } td.number { (format::count(count)) }
    } } };
    let heading = if mode == Mode::Preview {
        "#Letters to send"
    } else {
        "#Letters sent"
    };
    html! {
        @for failure in &summary.failures { p.notice.bad { "Not sent: " (failure) "." } }
        @for note in summary.notes(mode) { p.notice.plain { (note) } }
        section.card { @if summary.sent.is_empty() {
            (widgets::empty("No letters", &html! { "A letter must match the filter, name its origin in its headers, and not have been sent before." }))
        } @else { (table(&["Original topic", heading], &rows)) } }
    }
}

fn progress_url(cx: &Context) -> String {
    link(
        "/topic/redrive/progress",
        &[("topic", cx.params.get("topic"))],
    )
}

pub(crate) async fn start(cx: &Context) -> Result<String> {
    if cx.params.get("previewed") != selection(cx) {
        return Err(PageError::invalid(
            "The filter has changed, so nothing was sent. Check this preview first.",
        ));
    }
    let rate: Option<NonZeroU32> = cx.params.optional_number("rate")?;
    let filter = Filter::of(cx)?;
    let permit = stream_permit(cx)?;
    for name in FILTERS.into_iter().filter(|name| cx.params.has(name)) {
        cx.audit(name, cx.params.get(name));
    }
    let mut redrive = Box::pin(start_run(cx, Mode::Send(rate))).await?;
    let run = Rc::new(Run::default());
    run.summary.replace(redrive.summary().clone());
    Runs::add(cx, Rc::clone(&run));
    let location = progress_url(cx);
    let cx = cx.detached();
    spawn_local(async move {
        let _permit = permit;
        let all_steps = async {
            loop {
                check_session(&cx)?;
                let has_more = step(&cx, &mut redrive, &filter).await;
                run.summary.replace(redrive.summary().clone());
                if !has_more? || run.should_stop.get() {
                    return Ok(redrive.store_outcome().await?);
                }
                tokio::task::yield_now().await;
            }
        };
        run.result.replace(Some(all_steps.await));
    });
    Ok(location)
}

pub(crate) fn progress(cx: &Context) -> Result<Page> {
    let run = Runs::find(cx)?;
    let (summary, result) = (run.summary.borrow(), run.result.borrow());
    let again = link("/topic/redrive", &[("topic", cx.params.get("topic"))]);
    let body = html! {
        @match &*result {
            None => form.card.form method="post" {
                p role="status" { progress max="100" value=(percent(&summary)) {} (percent(&summary)) "% of the topic has been read." }
                div.actions { button { "Stop" } }
            },
            Some(Ok(())) if percent(&summary) == 100 && !run.should_stop.get() => p.notice.good { "The run is complete." },
            Some(result) => {
                @if let Err(error) = result { (widgets::error_notice(error)) }
                p.notice.warn { "The run has stopped. " a href=(again) { "Start another" } " to continue without duplicates." }
            },
        }
        (results(&summary, Mode::Send(None)))
    };
    let page = subpage(cx, "Sending dead letters back", body);
    Ok(if result.is_none() { page.live() } else { page })
}

pub(crate) fn stop(cx: &Context) -> Result<String> {
    Runs::find(cx)?.should_stop.set(true);
    Ok(progress_url(cx))
}
