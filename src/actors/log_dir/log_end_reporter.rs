//! Reports the end of this broker's logs to the controller, for the partitions that have no leader.
//!
//! The controller compares the reports in an unclean election. It keeps them only in memory, so
//! they are repeated for as long as a partition has no leader. Invariant: at most one report is in
//! flight.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;

use super::assignment::LogDirs;
use super::reporter::{SetController, StopReporting};
use crate::control_plane::ControllerRequest;
use crate::control_plane::MetadataChanged;
use crate::runtime::panic_watch::PanicWatch;
use milena_metadata::controller::{LogEndReport, ReportedReplica, Request};
use milena_metadata::{Image, PartitionImage};
use milena_replication::PartitionKey;
use milena_wire::model::election::LogEnd;
use milena_wire::model::{BrokerId, Offset, TopicPartition};

/// The interval between reports while the metadata does not change.
const INTERVAL: Duration = Duration::from_secs(1);
/// Each replica extends the interval by this much, which bounds the cost of reporting.
const INTERVAL_PER_REPLICA: Duration = Duration::from_micros(25);

/// Sends the reports of one broker.
pub struct LogEndReporter {
    broker: BrokerId,
    dirs: Arc<LogDirs>,
    /// `None` until the quorum has started.
    controller: Option<Recipient<ControllerRequest>>,
    image: Arc<Image>,
    /// The partitions that have a replica on this broker and no leader.
    leaderless: BTreeSet<PartitionKey>,
    is_in_flight: bool,
    /// Whether the metadata has changed since the report in flight was taken.
    is_outdated: bool,
    timer: Option<SpawnHandle>,
    _watch: PanicWatch,
}

impl LogEndReporter {
    pub fn new(broker: BrokerId, dirs: Arc<LogDirs>, watch: PanicWatch) -> LogEndReporter {
        LogEndReporter {
            broker,
            dirs,
            controller: None,
            image: Arc::default(),
            leaderless: BTreeSet::new(),
            is_in_flight: false,
            is_outdated: false,
            timer: None,
            _watch: watch,
        }
    }

    fn send_report(&mut self, ctx: &mut Context<Self>) {
        if let Some(timer) = self.timer.take() {
            ctx.cancel_future(timer);
        }
        self.is_outdated = self.is_in_flight;
        if self.is_in_flight || self.leaderless.is_empty() {
            return;
        }
        let registration = self.image.brokers.get(&self.broker);
        let (Some(controller), Some(registration)) = (&self.controller, registration) else {
            return;
        };
        let replicas = self.leaderless.iter().filter_map(|key| self.replica(*key));
        let report = LogEndReport {
            broker: self.broker,
            broker_epoch: registration.broker_epoch,
            replicas: replicas.collect(),
        };
        let intact = report.replicas.iter().map(|replica| replica.partition);
        let intact = Vec::from_iter(intact.filter_map(|key| Some((key, self.intact_start(key)?))));
        // A controller of an earlier release knows only the first request, and restores nothing.
        let request = if intact.is_empty() {
            Request::ReportLogEnds(report)
        } else {
            Request::ReportCopies { report, intact }
        };
        let sent = controller.send(ControllerRequest(request));
        self.is_in_flight = true;
        // A report that fails is replaced by the next one.
        ctx.spawn(sent.into_actor(self).map(|_, reporter, ctx| {
            reporter.is_in_flight = false;
            reporter.schedule_report(ctx);
        }));
    }

    fn schedule_report(&mut self, ctx: &mut Context<Self>) {
        let replicas = u32::try_from(self.leaderless.len()).unwrap_or(u32::MAX);
        let mut delay = INTERVAL_PER_REPLICA * replicas;
        if !self.is_outdated {
            delay += INTERVAL;
        }
        self.timer = Some(ctx.run_later(delay, LogEndReporter::send_report));
    }

    /// Returns `None` if the replica's log is not open, but may still exist.
    fn replica(&self, key: PartitionKey) -> Option<ReportedReplica> {
        let topic = self.image.topic_by_id(&key.0)?;
        let partition = topic.partition(key.1)?;
        let name = TopicPartition::new(Arc::clone(&topic.name), key.1);
        let log_end = match self.dirs.open_log(&name) {
            Some((_, log)) if log.topic_id == key.0 => {
                let end_offset = log.reader.log_end_offset();
                let has_records = log.reader.log_start_offset() < end_offset;
                Some(LogEnd {
                    last_epoch: log
                        .reader
                        .epoch_for(end_offset + -1)
                        .filter(|_| has_records),
                    end_offset,
                    high_watermark: log.gauges.high_watermark(),
                })
            }
            None if self
                .dirs
                .is_lost(&name, partition.directory_of(self.broker)) =>
            {
                None
            }
            _ => return None,
        };
        Some(ReportedReplica {
            partition: key,
            leader_epoch: partition.leader_epoch,
            log_end,
        })
    }

    /// Returns the start offset of a restored replica, if its log is an intact copy.
    fn intact_start(&self, (id, index): PartitionKey) -> Option<Offset> {
        let topic = self.image.topic_by_id(&id)?;
        let copy_epoch = topic.partition(index)?.restored_from()?;
        let (_, log) = self
            .dirs
            .open_log(&TopicPartition::new(Arc::clone(&topic.name), index))?;
        (log.topic_id == id && log.intact_copy == Some(copy_epoch)).then(|| log.confirmed_start())
    }

    /// Records the new state of a partition, and returns whether it must be reported.
    fn track(&mut self, key: PartitionKey, partition: Option<&PartitionImage>) -> bool {
        let is_reported = partition.is_some_and(|partition| {
            partition.leader == BrokerId::NONE && partition.replicas.contains(&self.broker)
        });
        if is_reported {
            self.leaderless.insert(key);
        } else {
            self.leaderless.remove(&key);
        }
        is_reported
    }
}

impl Actor for LogEndReporter {
    type Context = Context<Self>;
}

impl Handler<MetadataChanged> for LogEndReporter {
    type Result = ();

    fn handle(
        &mut self,
        MetadataChanged { image, delta, .. }: MetadataChanged,
        ctx: &mut Context<Self>,
    ) {
        if !delta.topics_deleted.is_empty() {
            self.leaderless
                .retain(|(id, _)| image.topics.contains_key(id));
        }
        let mut has_news = delta.brokers_changed.contains(&self.broker);
        for topic in &delta.topics_created {
            for (partition, index) in topic.partitions.iter().zip(0..) {
                has_news |= self.track((topic.id, index), Some(partition));
            }
        }
        for changed in &delta.partitions_changed {
            has_news |= self.track((changed.topic.id, changed.partition), changed.after());
        }
        self.image = image;
        if has_news {
            self.send_report(ctx);
        }
    }
}

impl Handler<SetController> for LogEndReporter {
    type Result = ();

    fn handle(&mut self, SetController(controller): SetController, ctx: &mut Context<Self>) {
        self.controller = Some(controller);
        self.send_report(ctx);
    }
}

impl Handler<StopReporting> for LogEndReporter {
    type Result = ();

    fn handle(&mut self, _: StopReporting, ctx: &mut Context<Self>) {
        ctx.stop();
    }
}
