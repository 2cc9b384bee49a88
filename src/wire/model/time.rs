//! Wall-clock and monotonic time values. The clocks themselves are in `actors::runtime::clock`.

use std::ops::Add;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Wall-clock time in milliseconds since the Unix epoch, as in Kafka's records. It can jump.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct Timestamp(pub i64);

impl Timestamp {
    /// Kafka's "no timestamp".
    pub const NONE: Timestamp = Timestamp(-1);

    /// Formats the time for a message, as in `2027-01-02 19:42:03 UTC`.
    #[doc(hidden)]
    pub fn to_utc_text(self) -> String {
        let time = chrono::DateTime::from_timestamp(self.0.div_euclid(1000), 0);
        time.map_or_else(|| format!("timestamp {}", self.0), |time| time.to_string())
    }
}

/// Monotonic time in milliseconds since this broker started. Used for deadlines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Moment(pub u64);

impl Moment {
    /// Returns the time elapsed since `earlier`, or zero if `earlier` is later.
    pub fn since(self, earlier: Moment) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Moment {
    type Output = Moment;

    fn add(self, rhs: Duration) -> Moment {
        Moment(
            self.0
                .saturating_add(u64::try_from(rhs.as_millis()).unwrap_or(u64::MAX)),
        )
    }
}
