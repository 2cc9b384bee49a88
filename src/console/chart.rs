//! Time series charts as SVG. Labels are HTML, so that they keep their size on any screen.

use std::fmt::Write as _;

use maud::{Html, html};

use crate::format;
use crate::history::{ClusterHistory, HISTORY_MS, Series};
use milena_wire::model::Timestamp;

const WIDTH: f64 = 600.0;
const HEIGHT: f64 = 100.0;
/// The number of columns that show their values on hover.
const TOOLTIPS: usize = 60;

pub(crate) fn throughput(series: &Series<2>, now: Timestamp) -> Html {
    chart(
        "Throughput",
        ["In", "Out"],
        (series, true),
        now,
        1024.0,
        format::byte_rate,
    )
}

/// Draws a history of lag. `latest` is `None` while the lag is unknown.
pub(crate) fn lag(series: &Series<1>, latest: Option<i64>, now: Timestamp) -> Html {
    chart(
        "Consumer lag",
        ["Records"],
        (series, latest.is_some()),
        now,
        1000.0,
        format::compact,
    )
}

/// Names the brokers whose part of the history is missing from the charts above.
pub(crate) fn omissions(history: &ClusterHistory) -> Html {
    let brokers = history.incomplete();
    html! { @if !brokers.is_empty() {
        p.notice.plain { "The history of " (format::numbered("broker", &brokers)) " is shorter or unavailable, so earlier values may be too low." }
    } }
}

fn chart<const N: usize>(
    title: &str,
    names: [&str; N],
    (series, is_current): (&Series<N>, bool),
    now: Timestamp,
    unit_base: f64,
    format: fn(f64) -> String,
) -> Html {
    let points = &series.0;
    let end = points
        .last()
        .filter(|_| is_current)
        .map_or(now.0, |(at, _)| at.0);
    let age = points.first().map_or(0, |(at, _)| end - at.0);
    let minutes = ((age + 59_999) / 60_000).clamp(1, HISTORY_MS / 60_000);
    let peak = points
        .iter()
        .flat_map(|(_, values)| *values)
        .fold(0.0, f32::max);
    let top = axis_top(f64::from(peak), unit_base);
    let x = |at: Timestamp| WIDTH * (1.0 - (end - at.0) as f64 / (minutes * 60_000) as f64);
    let line = |index: usize| {
        points.iter().fold(String::new(), |mut line, (at, values)| {
            let y = HEIGHT * (1.0 - f64::from(values[index]) / top);
            let _ = write!(line, "{:.1},{y:.1} ", x(*at));
            line
        })
    };
    let start = points.first().map_or(WIDTH, |(at, _)| x(*at));
    let stop = points.last().map_or(WIDTH, |(at, _)| x(*at));
    let latest = points.last().map_or([0.0; N], |(_, values)| *values);
    let tooltips: Vec<_> = points
        .iter()
        .step_by(points.len().div_ceil(TOOLTIPS).max(1))
        .collect();
    let column = (stop - start) / (tooltips.len().max(2) - 1) as f64;
    html! { section.card.chart {
        header {
            h2 { (title) }
            ul.legend { @for (index, name) in names.iter().enumerate() {
                li class={ "series-" (index) } { (name) " " strong {
                    @if is_current { (format(latest[index].into())) } @else { "unknown" }
                } }
            } }
        }
        div.plot {
            div.y-axis aria-hidden="true" { span { (format(top)) } span { (format(top / 2.0)) } span { "0" } }
            svg viewBox="0 0 600 100" preserveAspectRatio="none" role="img"
                aria-label={ (title) ", peak " (format(peak.into())) } {
                path.gridline d="M0 0H600M0 50H600M0 100H600" {}
                @for index in (0..N).rev() {
                    @let line = line(index);
                    g class={ "series-" (index) } {
                        polygon points={ (start) ",100 " (line) (stop) ",100" } {}
                        polyline points=(line) {}
                    }
                }
                @for (at, values) in tooltips {
                    rect x=(format!("{:.1}", x(*at) - column / 2.0)) y="0" width=(format!("{column:.1}")) height="100" {
                        title {
                            (format::time(*at)) " UTC"
                            @for (name, value) in names.iter().zip(values) { " · " (name) " " (format((*value).into())) }
                        }
                    }
                }
            }
            div.x-axis aria-hidden="true" { span { (minutes) " min ago" } span { "now" } }
        }
    } }
}

/// Rounds the top of the axis up to an even, round number of the unit in which it is shown.
fn axis_top(peak: f64, unit_base: f64) -> f64 {
    let peak = peak.max(10.0);
    let unit = unit_base.powf(peak.log(unit_base).floor());
    let steps = [
        1.0, 2.0, 4.0, 6.0, 10.0, 20.0, 40.0, 60.0, 100.0, 200.0, 400.0, 600.0,
    ];
    let top = steps
        .into_iter()
        .map(|step| step * unit)
        .find(|top| *top >= peak);
    top.unwrap_or(unit * unit_base)
}
