//! Request latency histograms per API (Kafka's `RequestMetrics`).
//!
//! Part of [`Metrics`](super::metrics::Metrics). A connection keeps the [`RequestTimes`] of the
//! APIs it serves, so that recording takes no lock. Buckets only increase; [`RecentTimes`]
//! subtracts an earlier snapshot to compute recent quantiles.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use prometheus_client::encoding::{EncodeLabelSet, EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;

/// Four buckets per doubling of the duration, from 0.39 µs to seven minutes.
const BUCKETS: usize = 116;
/// The bucket unit, in eighths of a nanosecond. 100 µs is 256 units, so the exported limits fall on
/// bucket boundaries.
const UNIT: u64 = 3125;
/// The number of exported limits: from 100 µs to 26 s, each four times the previous.
const LIMITS: usize = 10;
const FIRST_LIMIT_SECONDS: f64 = 0.0001;
/// The bucket that starts at the first exported limit.
const FIRST_LIMIT_BUCKET: usize = 28;
const BUCKETS_PER_LIMIT: usize = 8;

/// Consumer and follower fetches combined, as `milena_request_seconds` exports them.
pub const FETCH: &str = "Fetch";
/// Fetches from consumers.
pub const FETCH_CONSUMER: &str = "FetchConsumer";
/// Fetches from followers.
pub const FETCH_FOLLOWER: &str = "FetchFollower";

/// The `api` label of request metrics.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ApiLabel {
    /// Kafka's name of the API.
    api: &'static str,
}

/// The latency histogram of one API. Clones share their values.
#[derive(Debug, Clone)]
pub struct RequestTimes(Arc<Times>);

#[derive(Debug)]
struct Times {
    api: &'static str,
    buckets: [AtomicU64; BUCKETS],
    nanoseconds: AtomicU64,
}

impl RequestTimes {
    fn new(api: &'static str) -> RequestTimes {
        RequestTimes(Arc::new(Times {
            api,
            buckets: [const { AtomicU64::new(0) }; BUCKETS],
            nanoseconds: AtomicU64::new(0),
        }))
    }

    /// The name of the API.
    pub fn api(&self) -> &'static str {
        self.0.api
    }

    /// Records the latency of one request.
    pub fn observe(&self, took: Duration) {
        let nanoseconds = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        self.0.buckets[bucket_of(nanoseconds)].fetch_add(1, Ordering::Relaxed);
        self.0.nanoseconds.fetch_add(nanoseconds, Ordering::Relaxed);
    }

    fn look(&self) -> TimeFigures {
        let buckets = self.0.buckets.each_ref();
        TimeFigures {
            buckets: buckets.map(|count| count.load(Ordering::Relaxed)),
            nanoseconds: self.0.nanoseconds.load(Ordering::Relaxed),
        }
    }
}

fn bucket_of(nanoseconds: u64) -> usize {
    let units = nanoseconds.saturating_mul(8) / UNIT;
    let Some(octave) = units.checked_ilog2().filter(|octave| *octave >= 2) else {
        return usize::try_from(units).unwrap_or(0);
    };
    let quarter = (units >> (octave - 2)) & 3;
    let bucket = 4 * (u64::from(octave) - 1) + quarter;
    usize::try_from(bucket).map_or(BUCKETS - 1, |bucket| bucket.min(BUCKETS - 1))
}

/// Returns the lower bound of a bucket in seconds.
fn begin_of(bucket: usize) -> f64 {
    let units = match bucket {
        0..4 => bucket as f64,
        _ => (4 + bucket % 4) as f64 * 2f64.powi((bucket / 4) as i32 - 1),
    };
    units * UNIT as f64 / 8e9
}

/// A snapshot of one API's latency histogram.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TimeFigures {
    buckets: [u64; BUCKETS],
    nanoseconds: u64,
}

impl Default for TimeFigures {
    fn default() -> TimeFigures {
        TimeFigures {
            buckets: [0; BUCKETS],
            nanoseconds: 0,
        }
    }
}

impl TimeFigures {
    /// The number of requests.
    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }

    fn add(&mut self, other: &TimeFigures) {
        for (to, more) in self.buckets.iter_mut().zip(&other.buckets) {
            *to += more;
        }
        self.nanoseconds += other.nanoseconds;
    }

    fn since(&self, before: &TimeFigures) -> TimeFigures {
        let mut since = self.clone();
        for (now, before) in since.buckets.iter_mut().zip(&before.buckets) {
            *now = now.saturating_sub(*before);
        }
        since
    }

    /// Returns the latency at `quantile` in seconds, or NaN if there were no requests.
    pub fn quantile(&self, quantile: f64) -> f64 {
        let count = self.count();
        if count == 0 {
            return f64::NAN;
        }
        let wanted = quantile * count as f64;
        let mut below = 0.0;
        for (bucket, here) in self.buckets.iter().enumerate() {
            let here = *here as f64;
            if here > 0.0 && below + here >= wanted {
                let begin = begin_of(bucket);
                let end = begin_of(bucket + 1);
                return begin + (end - begin) * (wanted - below) / here;
            }
            below += here;
        }
        begin_of(BUCKETS)
    }
}

/// The latency histograms of all APIs. Clones share their values.
#[derive(Clone, Default)]
pub struct RequestMetrics(Arc<Mutex<BTreeMap<&'static str, RequestTimes>>>);

impl fmt::Debug for RequestMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RequestMetrics").finish_non_exhaustive()
    }
}

impl RequestMetrics {
    /// Returns the histogram of an API. The caller should keep it, because this takes a lock.
    pub fn of(&self, api: &'static str) -> RequestTimes {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let times = all.entry(api).or_insert_with(|| RequestTimes::new(api));
        times.clone()
    }

    /// Returns a snapshot per API, with the sum of all fetches added under [`FETCH`].
    pub fn look(&self) -> BTreeMap<&'static str, TimeFigures> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut found: BTreeMap<_, _> = all
            .iter()
            .map(|(api, times)| (*api, times.look()))
            .collect();
        for part in [FETCH_CONSUMER, FETCH_FOLLOWER] {
            if let Some(part) = found.get(part).cloned() {
                found.entry(FETCH).or_default().add(&part);
            }
        }
        found
    }
}

impl EncodeMetric for RequestMetrics {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        for (api, figures) in self.look() {
            if [FETCH_CONSUMER, FETCH_FOLLOWER].contains(&api) {
                continue;
            }
            let mut begin = 0;
            let mut buckets = Vec::with_capacity(LIMITS + 1);
            for limit in 0..LIMITS {
                let end = FIRST_LIMIT_BUCKET + BUCKETS_PER_LIMIT * limit;
                let seconds = FIRST_LIMIT_SECONDS * 4f64.powi(limit as i32);
                buckets.push((seconds, figures.buckets[begin..end].iter().sum()));
                begin = end;
            }
            buckets.push((f64::INFINITY, figures.buckets[begin..].iter().sum()));
            let seconds = figures.nanoseconds as f64 / 1e9;
            let label = ApiLabel { api };
            encoder
                .encode_family(&label)?
                .encode_histogram::<NoLabelSet>(seconds, figures.count(), &buckets, None)?;
        }
        Ok(())
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }
}

/// The minimum length of the window for quantiles.
const WINDOW: Duration = Duration::from_secs(60);

/// Computes latencies over a sliding window of one to two minutes.
#[derive(Debug, Default)]
pub struct RecentTimes {
    /// The snapshot at the start of the window. `next` replaces it when it is a minute old.
    begin: BTreeMap<&'static str, TimeFigures>,
    next: Option<(Duration, BTreeMap<&'static str, TimeFigures>)>,
}

impl RecentTimes {
    /// Returns the change in `figures` since the window began. `now` may have any fixed origin.
    pub fn look(
        &mut self,
        now: Duration,
        figures: &BTreeMap<&'static str, TimeFigures>,
    ) -> BTreeMap<&'static str, TimeFigures> {
        let is_over = |(at, _): &(Duration, _)| now.saturating_sub(*at) >= WINDOW;
        if self.next.as_ref().is_none_or(is_over) {
            let next = self.next.replace((now, figures.clone()));
            self.begin = next.map(|(_, figures)| figures).unwrap_or_default();
        }
        figures
            .iter()
            .map(|(api, figures)| {
                let before = self.begin.get(api);
                let recent = before.map_or_else(|| figures.clone(), |before| figures.since(before));
                (*api, recent)
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_duration_falls_into_the_bucket_that_has_it() {
        for nanoseconds in [
            0,
            391,
            1_562,
            1_563,
            99_999,
            100_000,
            3_000_000,
            26_214_400_000,
        ] {
            let bucket = bucket_of(nanoseconds);
            let seconds = nanoseconds as f64 / 1e9;
            let range = begin_of(bucket)..begin_of(bucket + 1);
            assert!(range.contains(&seconds), "{nanoseconds} ns: {range:?}");
        }
        assert_eq!(bucket_of(100_000), FIRST_LIMIT_BUCKET);
        assert_eq!(bucket_of(u64::MAX), BUCKETS - 1);
        let last = FIRST_LIMIT_BUCKET + BUCKETS_PER_LIMIT * (LIMITS - 1);
        assert!((begin_of(last) - 26.2144).abs() < 1e-9);
    }

    #[test]
    fn quantiles_are_those_of_the_last_minutes() {
        let metrics = RequestMetrics::default();
        let mut recent = RecentTimes::default();
        let times = metrics.of("Produce");
        let observe = |ms| (0..100).for_each(|_| times.observe(Duration::from_millis(ms)));
        let mut p99 = |seconds| {
            let figures = metrics.look();
            recent.look(Duration::from_secs(seconds), &figures)["Produce"].quantile(0.99)
        };
        observe(1_000);
        assert!((0.8..1.2).contains(&p99(0)));
        observe(1);
        for seconds in [60, 119] {
            assert!(p99(seconds) < 0.0015);
        }
        assert!(p99(120).is_nan(), "the window has no requests");
    }

    #[test]
    fn fetches_of_consumers_and_followers_are_shown_apart_and_together() {
        let metrics = RequestMetrics::default();
        metrics.of(FETCH_CONSUMER).observe(Duration::from_millis(1));
        metrics.of(FETCH_FOLLOWER).observe(Duration::from_millis(1));
        let count = |api| metrics.look()[api].count();
        assert_eq!(
            [FETCH, FETCH_CONSUMER, FETCH_FOLLOWER].map(count),
            [2, 1, 1]
        );
    }
}
