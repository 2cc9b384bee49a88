//! Why something is as it is: what `milena why` asks for, and what it is told.
//!
//! The machines make the sentences, of what they remember; brokers send them as they are.

use std::fmt;

use super::Timestamp;

/// What somebody asks about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Explained {
    /// A group, by id.
    Group(String),
    /// A partition: its topic, and its index.
    Partition(String, i32),
    /// A transactional id.
    TransactionalId(String),
}

/// See the module.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Explanation {
    /// From when on decisions are known, and a clause that says why not from earlier on.
    pub known_since: Option<(Timestamp, String)>,
    /// What was decided, a sentence each, oldest first.
    pub decisions: Vec<(Timestamp, String)>,
    /// How it is now.
    pub present: String,
    /// What helps, where there is something.
    pub advice: Option<String>,
}

impl Explanation {
    /// What was decided last is not committed: everybody waits for the replicas of this partition.
    #[doc(hidden)]
    pub fn wait_for_replicas_of(&mut self, partition: &str) {
        self.present += "; waits until the replicas of ";
        self.present += partition;
        self.present += " have that";
        self.advice = Some(format!("milena why partition {partition}"));
    }
}

/// A length of time as people say it: `300 ms`, `45 s`, `12 min`, `3 h`. Never longer than it was.
#[derive(Debug, Clone, Copy)]
pub struct Lasting(pub i64);

impl fmt::Display for Lasting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SECOND: i64 = 1_000;
        const MINUTE: i64 = 60 * SECOND;
        const HOUR: i64 = 60 * MINUTE;
        let ms = self.0.max(0);
        match ms {
            ..SECOND => write!(f, "{ms} ms"),
            SECOND..MINUTE => write!(f, "{} s", ms / SECOND),
            MINUTE..HOUR if ms % MINUTE < SECOND || ms >= 10 * MINUTE => {
                write!(f, "{} min", ms / MINUTE)
            }
            MINUTE..HOUR => write!(f, "{} min {} s", ms / MINUTE, ms % MINUTE / SECOND),
            HOUR.. if ms >= 48 * HOUR => write!(f, "{} days", ms / (24 * HOUR)),
            HOUR.. if ms % HOUR < MINUTE => write!(f, "{} h", ms / HOUR),
            HOUR.. => write!(f, "{} h {} min", ms / HOUR, ms % HOUR / MINUTE),
        }
    }
}

/// The beginning of a text: whole letters, and no more bytes than this.
pub fn beginning(text: &str, bytes_max: usize) -> &str {
    let mut end = text.len().min(bytes_max);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    &text[..end]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_said_as_people_say_them() {
        let said = |ms| Lasting(ms).to_string();
        let told = [300, 45_999, 90_000, 300_000, 725_000, 3_600_000, 5_000_000];
        assert_eq!(
            told.map(said),
            [
                "300 ms",
                "45 s",
                "1 min 30 s",
                "5 min",
                "12 min",
                "1 h",
                "1 h 23 min"
            ]
        );
        assert_eq!(said(200_000_000), "2 days");
        assert_eq!(said(-5), "0 ms");
    }

    #[test]
    fn no_letter_is_cut() {
        assert_eq!(
            ["aý", "a", ""],
            [3, 2, 0].map(|bytes| beginning("aýb", bytes))
        );
    }
}
