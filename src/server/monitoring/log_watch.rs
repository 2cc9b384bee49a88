//! Finds the problems of open logs: writes that are not committed, hanging transactions and damage.
//!
//! A periodic sample of all logs selects the suspects. A health check examines only those, so it is
//! cheap, and a problem ends as soon as its cause does.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use arc_swap::{ArcSwap, ArcSwapOption};

use super::BrokerView;
use super::problem_table::INTERVAL;
use milena_actors::log_dir::open_logs::OpenLog;
use milena_metadata::{Image, PartitionImage, min_isr};
use milena_telemetry::problems::Problems;
use milena_wire::model::health::{Kind, Problem, Severity};
use milena_wire::model::{LeaderEpoch, Moment, Offset, TopicPartition};

/// A leader's epoch and high watermark, while later records wait for their commit.
type Waiting = Option<(LeaderEpoch, Offset)>;

/// The suspects of one broker.
pub(super) struct LogWatch {
    view: Weak<ArcSwapOption<BrokerView>>,
    /// The state of each at the last sample, and since when it has had that state.
    suspects: ArcSwap<BTreeMap<TopicPartition, (Waiting, Moment)>>,
}

impl LogWatch {
    /// Creates the watch, and adds its check to `problems`.
    pub(super) fn register(
        view: &Arc<ArcSwapOption<BrokerView>>,
        problems: &Problems,
    ) -> Arc<LogWatch> {
        let watch = Arc::new(LogWatch {
            view: Arc::downgrade(view),
            suspects: ArcSwap::default(),
        });
        let checked = Arc::clone(&watch);
        problems.add_check("logs", move || checked.problems());
        watch
    }

    fn view(&self) -> Option<Arc<BrokerView>> {
        self.view.upgrade()?.load_full()
    }

    /// Selects the suspects among all open logs.
    pub(super) fn sample(&self) {
        let Some(view) = self.view() else { return };
        let image = view.image.load_full();
        let before = self.suspects.load_full();
        let now = view.clock.now();
        let mut suspects = BTreeMap::new();
        for (name, log) in view.log_dirs.all().iter().flat_map(|dir| dir.logs.list()) {
            let waiting = led(&view, &image, &name).and_then(|it| waiting(it, &log));
            let is_hanging = log.gauges.hanging_transaction().is_some();
            if waiting.is_some() || is_hanging {
                let unchanged = before.get(&name).filter(|it| it.0 == waiting);
                suspects.insert(name, unchanged.copied().unwrap_or((waiting, now)));
            }
        }
        self.suspects.store(Arc::new(suspects));
    }

    fn problems(&self) -> Vec<Problem> {
        let Some(view) = self.view() else {
            return Vec::new();
        };
        let image = view.image.load_full();
        let mut problems = Vec::new();
        for (name, (sampled, since)) in self.suspects.load().iter() {
            let Some((_, log)) = view.log_dirs.open_log(name) else {
                continue;
            };
            let led = led(&view, &image, name);
            let is_stalled = sampled.is_some()
                && view.clock.now().since(*since) >= INTERVAL
                && led.is_some_and(|partition| {
                    // A small ISR is a problem of its own.
                    let min_isr =
                        || min_isr::of_topic(&image, &view.tables, view.broker, &name.topic);
                    waiting(partition, &log) == *sampled
                        && partition.isr.len() >= partition.required_isr(min_isr())
                });
            let found = [
                is_stalled.then(stalled),
                led.and(log.gauges.hanging_transaction())
                    .map(|it| hanging(name, it)),
            ];
            problems.extend(found.into_iter().flatten().map(|it| it.in_partition(name)));
        }
        let dirs = view
            .log_dirs
            .all()
            .iter()
            .filter(|it| it.device.metrics().damaged_ranges.get() > 0);
        for name in dirs.flat_map(|dir| dir.logs.known_damages().into_keys()) {
            let is_open = view.log_dirs.open_log(&name).is_some();
            problems.extend(
                is_open.then(|| damaged(led(&view, &image, &name).is_some()).in_partition(&name)),
            );
        }
        problems
    }
}

/// Returns the partition if this broker leads it.
fn led<'a>(
    view: &BrokerView,
    image: &'a Image,
    name: &TopicPartition,
) -> Option<&'a PartitionImage> {
    let partition = image.topic(&name.topic)?.partition(name.partition)?;
    (partition.leader == view.broker).then_some(partition)
}

fn waiting(partition: &PartitionImage, log: &OpenLog) -> Waiting {
    let high_watermark = log.gauges.high_watermark();
    (high_watermark < log.reader.log_end_offset())
        .then_some((partition.leader_epoch, high_watermark))
}

fn stalled() -> Problem {
    let message = format!(
        "new records have not been committed for over {} s, so writes with acks=all wait",
        INTERVAL.as_secs()
    );
    let advice = "check the disks of the in-sync replicas and their network to the leader, which removes a follower from the ISR after replica.lag.time.max.ms";
    Problem::new(
        Severity::Critical,
        Kind::ReplicationStalled,
        message,
        advice,
    )
}

fn hanging(name: &TopicPartition, offset: Offset) -> Problem {
    let message = format!(
        "a transaction has outlived its timeout, and blocks read_committed consumers of {name} at offset {offset}"
    );
    let advice = format!(
        "`milena transactions describe-producers --topic {} --partition {}` shows its producer",
        name.topic, name.partition
    );
    Problem::new(
        Severity::Critical,
        Kind::TransactionHanging,
        message,
        &advice,
    )
}

fn damaged(is_leader: bool) -> Problem {
    let (severity, message) = if is_leader {
        (
            Severity::Critical,
            "the leader's log has damaged records, which consumers cannot read",
        )
    } else {
        (Severity::Warning, "a follower's log has damaged records")
    };
    let advice = "the broker repairs them if another replica is in sync, which can need space for a second copy; its log names the offsets";
    Problem::new(severity, Kind::LogDamaged, message.to_owned(), advice)
}
