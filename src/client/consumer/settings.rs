//! Parses the consumer properties, which have the names and defaults of the Java client.

use std::time::Duration;

use crate::ClientError;
use crate::settings::Settings;

/// The validated settings of a consumer.
#[derive(Debug, Clone)]
pub(crate) struct ConsumerSettings {
    /// `None` without a `group.id`, in which case the consumer cannot subscribe.
    pub(crate) group: Option<GroupSettings>,
    /// `auto.offset.reset`.
    pub(crate) reset: ResetPolicy,
    /// `isolation.level=read_committed`.
    pub(crate) committed_only: bool,
    /// Whether aborted records are marked instead of skipped.
    pub(crate) marks_aborted: bool,
    /// `auto.commit.interval.ms`, if `enable.auto.commit`.
    pub(crate) auto_commit: Option<Duration>,
    /// `allow.auto.create.topics`.
    pub(crate) creates_topics: bool,
    /// `max.poll.records`.
    pub(crate) poll_records_max: usize,
    pub(crate) fetch: FetchSettings,
}

/// The parameters of Fetch requests.
#[derive(Debug, Clone)]
pub(crate) struct FetchSettings {
    /// `fetch.min.bytes`.
    pub(crate) bytes_min: i32,
    /// `fetch.max.wait.ms`.
    pub(crate) wait_max: Duration,
    /// `fetch.max.bytes`.
    pub(crate) bytes_max: i32,
    /// `max.partition.fetch.bytes`.
    pub(crate) partition_bytes_max: i32,
    /// `check.crcs`.
    pub(crate) checks_crcs: bool,
}

/// The settings for group membership.
#[derive(Debug, Clone)]
pub(crate) struct GroupSettings {
    /// `group.id`.
    pub(crate) id: String,
    /// `group.instance.id`, which enables static membership (KIP-345).
    pub(crate) instance_id: Option<String>,
    /// `group.protocol`.
    pub(crate) protocol: GroupProtocol,
    /// `partition.assignment.strategy`, in order of preference.
    pub(crate) strategies: Vec<Strategy>,
    /// `group.remote.assignor`. If unset, the coordinator chooses.
    pub(crate) remote_assignor: Option<String>,
    /// `session.timeout.ms`.
    pub(crate) session_timeout: Duration,
    /// `heartbeat.interval.ms`.
    pub(crate) heartbeat_interval: Duration,
    /// `max.poll.interval.ms`.
    pub(crate) poll_interval_max: Duration,
    /// `client.rack`, or empty if unset.
    pub(crate) rack: String,
}

/// `group.protocol`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum GroupProtocol {
    /// The group leader, which is one of the members, computes the assignment.
    Classic,
    /// The coordinator computes the assignment (KIP-848).
    Consumer,
}

/// An assignment strategy of the classic protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Strategy {
    /// Assigns a contiguous range of each topic's partitions to each member.
    Range,
    /// Assigns the partitions of all topics to the members in turn.
    RoundRobin,
    /// Balances partition counts with few moves, and without stopping unaffected partitions
    /// (KIP-429).
    CooperativeSticky,
}

impl Strategy {
    pub(crate) const ALL: [Strategy; 3] = [
        Strategy::Range,
        Strategy::RoundRobin,
        Strategy::CooperativeSticky,
    ];

    /// Returns the protocol name sent in JoinGroup.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Strategy::Range => "range",
            Strategy::RoundRobin => "roundrobin",
            Strategy::CooperativeSticky => "cooperative-sticky",
        }
    }

    /// Parses a protocol name or the name of the Java assignor class.
    fn by_name(name: &str) -> Option<Strategy> {
        let class = name.strip_prefix("org.apache.kafka.clients.consumer.");
        let name = match class {
            Some("RangeAssignor") => "range",
            Some("RoundRobinAssignor") => "roundrobin",
            Some("CooperativeStickyAssignor") => "cooperative-sticky",
            _ => name,
        };
        Strategy::ALL.into_iter().find(|item| item.name() == name)
    }
}

/// `auto.offset.reset`: where to start if there is no committed offset or it is out of range.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ResetPolicy {
    /// `latest`.
    Latest,
    /// `earliest`.
    Earliest,
    /// `none`: report an error to the application.
    Fail,
    /// `by_duration:P1DT2H`: start at the records from that long ago (KIP-1106).
    ByDuration(Duration),
}

impl ConsumerSettings {
    pub(crate) fn new(settings: &Settings) -> Result<ConsumerSettings, ClientError> {
        let group = group(settings)?;
        let commits = settings.choice("enable.auto.commit", &[("true", true), ("false", false)])?;
        if group.is_none() && commits && settings.text("enable.auto.commit").is_some() {
            let reason = "enable.auto.commit=true requires group.id to be set";
            return Err(ClientError::Invalid(reason.to_owned()));
        }
        let interval = settings.duration("auto.commit.interval.ms", 5_000)?;
        let isolation = [("read_uncommitted", false), ("read_committed", true)];
        let bytes = 0..=i32::MAX.unsigned_abs().into();
        let number = |key, default| {
            let number = settings.number(key, default, bytes.clone())?;
            Ok::<_, ClientError>(i32::try_from(number).unwrap_or(i32::MAX))
        };
        let records_max = settings.number("max.poll.records", 500, 1..=i32::MAX as u64)?;
        let yes = [("true", true), ("false", false)];
        Ok(ConsumerSettings {
            reset: reset(settings.text("auto.offset.reset").unwrap_or("latest"))?,
            committed_only: settings.choice("isolation.level", &isolation)?,
            marks_aborted: false,
            auto_commit: (group.is_some() && commits).then_some(interval),
            creates_topics: settings.choice("allow.auto.create.topics", &yes)?,
            poll_records_max: usize::try_from(records_max).unwrap_or(usize::MAX),
            group,
            fetch: FetchSettings {
                bytes_min: number("fetch.min.bytes", 1)?,
                wait_max: settings.duration("fetch.max.wait.ms", 500)?,
                bytes_max: number("fetch.max.bytes", 50 << 20)?,
                partition_bytes_max: number("max.partition.fetch.bytes", 1 << 20)?,
                checks_crcs: settings.choice("check.crcs", &yes)?,
            },
        })
    }
}

fn group(settings: &Settings) -> Result<Option<GroupSettings>, ClientError> {
    let Some(id) = settings.text("group.id").filter(|id| !id.is_empty()) else {
        return Ok(None);
    };
    let text = |key| settings.text(key).filter(|text| !text.is_empty());
    let protocols = [
        ("classic", GroupProtocol::Classic),
        ("consumer", GroupProtocol::Consumer),
    ];
    let strategies = text("partition.assignment.strategy").unwrap_or("range,cooperative-sticky");
    let strategies = strategies.split(',').map(str::trim).map(|name| {
        Strategy::by_name(name).ok_or_else(|| {
            let known = Strategy::ALL.map(Strategy::name).join(", ");
            let reason =
                format!("invalid partition.assignment.strategy `{name}`: expected one of {known}");
            ClientError::Invalid(reason)
        })
    });
    let group = GroupSettings {
        id: id.to_owned(),
        instance_id: text("group.instance.id").map(str::to_owned),
        protocol: settings.choice("group.protocol", &protocols)?,
        strategies: strategies.collect::<Result<_, _>>()?,
        remote_assignor: text("group.remote.assignor").map(str::to_owned),
        session_timeout: settings.duration("session.timeout.ms", 45_000)?,
        heartbeat_interval: settings.duration("heartbeat.interval.ms", 3_000)?,
        poll_interval_max: settings.duration("max.poll.interval.ms", 300_000)?,
        rack: text("client.rack").unwrap_or_default().to_owned(),
    };
    if group.heartbeat_interval >= group.session_timeout {
        let reason = "heartbeat.interval.ms must be less than session.timeout.ms";
        return Err(ClientError::Invalid(reason.to_owned()));
    }
    Ok(Some(group))
}

fn reset(text: &str) -> Result<ResetPolicy, ClientError> {
    let text = text.trim();
    let found = match text.to_ascii_lowercase().as_str() {
        "latest" => Some(ResetPolicy::Latest),
        "earliest" => Some(ResetPolicy::Earliest),
        "none" => Some(ResetPolicy::Fail),
        other => other
            .strip_prefix("by_duration:")
            .and_then(duration)
            .map(ResetPolicy::ByDuration),
    };
    found.ok_or_else(|| {
        ClientError::Invalid(format!(
            "invalid auto.offset.reset={text}: expected earliest, latest, none or by_duration:<ISO 8601 duration>, such as by_duration:P1DT2H30M"
        ))
    })
}

/// Parses a lower-case ISO 8601 duration of days, hours, minutes and seconds, such as
/// `p1dt2h30m5.5s`.
fn duration(text: &str) -> Option<Duration> {
    let text = text.strip_prefix('p')?;
    let (days, time) = match text.split_once('t') {
        Some((_, "")) => return None,
        Some((days, time)) => (days, time),
        None => (text, ""),
    };
    let mut total = Duration::ZERO;
    let mut rest = days;
    let units = [('d', 86_400), ('h', 3_600), ('m', 60), ('s', 1)];
    for (unit, seconds) in units {
        if unit == 'h' {
            if !rest.is_empty() {
                return None;
            }
            rest = time;
        }
        let Some((number, behind)) = rest.split_once(unit) else {
            continue;
        };
        let (whole, part) = number.split_once('.').unwrap_or((number, "0"));
        let part = match unit {
            's' => format!("0.{part}").parse::<f64>().ok()?,
            _ if part == "0" => 0.0,
            _ => return None,
        };
        let whole = whole.parse::<u32>().ok()?.checked_mul(seconds)?;
        let whole = Duration::from_secs(whole.into());
        total = total.checked_add(whole)? + Duration::from_secs_f64(part);
        rest = behind;
    }
    let is_whole = rest.is_empty() && text.ends_with(|last: char| last.is_ascii_lowercase());
    is_whole.then_some(total)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(settings: &[(&str, &str)]) -> Result<ConsumerSettings, String> {
        ConsumerSettings::new(&Settings::new(settings)).map_err(|error| error.to_string())
    }

    #[test]
    fn defaults_match_the_java_client() {
        let found = read(&[("group.id", "g")]).unwrap();
        assert_eq!(found.reset, ResetPolicy::Latest);
        assert_eq!(found.auto_commit, Some(Duration::from_secs(5)));
        assert_eq!(found.poll_records_max, 500);
        assert_eq!(found.fetch.bytes_max, 52_428_800);
        let group = found.group.unwrap();
        assert_eq!(group.protocol, GroupProtocol::Classic);
        let strategies = [Strategy::Range, Strategy::CooperativeSticky];
        assert_eq!(group.strategies, strategies);
        assert_eq!(group.session_timeout, Duration::from_secs(45));
        let alone = read(&[]).unwrap();
        assert!(alone.group.is_none() && alone.auto_commit.is_none());
    }

    #[test]
    fn reset_by_duration_parses_iso_8601() {
        for (text, seconds) in [
            ("P1D", 86_400.0),
            ("PT1H", 3_600.0),
            ("p1dt2h30m5.5s", 95_405.5),
            ("PT0S", 0.0),
        ] {
            let found = read(&[("auto.offset.reset", &format!("by_duration:{text}"))]);
            let expected = ResetPolicy::ByDuration(Duration::from_secs_f64(seconds));
            assert_eq!(found.unwrap().reset, expected, "{text}");
        }
        for invalid in [
            "P", "PT", "1D", "P1H", "PT1D", "P-1D", "PT1.5H", "P1", "PT5",
        ] {
            let error = read(&[("auto.offset.reset", &format!("by_duration:{invalid}"))]);
            assert!(error.unwrap_err().contains("earliest"), "{invalid}");
        }
    }

    #[test]
    fn error_for_an_invalid_value_names_the_key() {
        for (key, value) in [
            ("auto.offset.reset", "smallest"),
            ("partition.assignment.strategy", "best"),
            ("heartbeat.interval.ms", "45000"),
            ("max.poll.records", "0"),
            ("group.protocol", "share"),
        ] {
            let error = read(&[("group.id", "g"), (key, value)]).unwrap_err();
            assert!(error.contains(key), "{error}");
        }
        assert!(read(&[("enable.auto.commit", "true")]).is_err());
    }
}
