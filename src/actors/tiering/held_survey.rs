//! The survey that precedes a replica's first leadership while deletion is on hold.
//!
//! The metadata may then lack uploads, or the change that enabled tiering. Invariant: until the hold
//! is lifted, no client reads or writes a partition that has not been compared with the store.

use std::time::Duration;

use super::replica::{Phase, Replica};
use super::{TieringError, manifest_ref};
use milena_tier::TierError;
use milena_wire::model::health::{Kind, Problem, Severity};
use milena_wire::model::{BrokerId, LeaderEpoch, Offset};

/// A shorter wait for the store is not reported.
const ALARM_DELAY: Duration = Duration::from_secs(2);
const RETRY_INTERVAL_MAX: Duration = Duration::from_secs(5);

impl Replica {
    /// Repeats the awaited survey of a tiered partition until it succeeds or the hold is lifted.
    pub(super) async fn survey_during_hold(&self, leadership: (BrokerId, LeaderEpoch)) {
        while let Some(phase) = self.awaited_survey.get() {
            let survey = async || match self.survey(leadership, phase).await {
                Err(TieringError::StoreIsAhead) => Ok(Some(Phase::Blocked)),
                result => result.map(|()| None),
            };
            match self.wait_for_store(survey).await {
                Some(next) => self.awaited_survey.set(next),
                None => return,
            }
        }
    }

    /// Waits until a partition that is not tiered may lead: the store has no unknown segment of it,
    /// or the hold is lifted.
    pub(crate) async fn rule_out_lost_tier(&self) {
        let committed = self.remote().manifest.map(|id| manifest_ref(id).id);
        let search = async || {
            Ok(self
                .store()?
                .newest_segment_end(Offset::ZERO, committed)
                .await?)
        };
        if let Some(Some(_)) = self.wait_for_store(search).await {
            let topic = &self.name.topic;
            let message = format!(
                "{topic} is unavailable, because the object store has records of it, but the topic is not tiered"
            );
            let advice = format!(
                "serve them with `milena configs --alter --topic {topic} --add-config remote.storage.enable=true`; if you lift the hold instead, consumers skip them"
            );
            let mut alarm = self.tiering.problems.alarm();
            alarm.raise(self.outage("tiering", message, &advice));
            self.tiering.hold.wait_for(false).await;
        }
        self.awaited_survey.set(None);
    }

    /// Retries an operation on the cluster's store. Returns `None` once deletion is not on hold.
    async fn wait_for_store<T>(
        &self,
        operation: impl AsyncFn() -> Result<T, TieringError>,
    ) -> Option<T> {
        let tiering = &self.tiering;
        let waiting = |reason: &str| {
            let message = format!(
                "the leader waits for the object store, which may have newer records: {reason}"
            );
            let advice = "wait, or repair the store; if you lift the hold instead, new records can take the offsets of uploaded ones";
            self.outage("store", message, advice)
        };
        let retries = async {
            let mut alarm = tiering.problems.alarm();
            alarm.raise_after(ALARM_DELAY, waiting("it has not responded yet"));
            loop {
                let attempt = async {
                    self.check_store_identity().await?;
                    operation().await
                };
                match tiering.surveys.while_leading(attempt).await {
                    Ok(value) => return value,
                    Err(error) => alarm.raise_after(ALARM_DELAY, waiting(&error.to_string())),
                }
                tokio::time::sleep(tiering.interval.min(RETRY_INTERVAL_MAX)).await;
            }
        };
        tokio::select! {
            biased;
            () = tiering.hold.wait_for(false) => None,
            value = Box::pin(retries) => Some(value),
        }
    }

    /// Fails for an unmounted directory or a wrong bucket, which would seem to have no uploads.
    async fn check_store_identity(&self) -> Result<(), TieringError> {
        let tier = self.tiering.tier().ok_or(TieringError::Disabled)?;
        match tier.check_marker(false).await {
            // The rehearsal of a restore reads the store of another cluster.
            Err(TierError::ForeignBucket { .. }) if tier.is_read_only() => Ok(()),
            result => Ok(result?),
        }
    }

    fn outage(&self, subject: &str, message: String, advice: &str) -> Problem {
        Problem::new(Severity::Critical, Kind::DecisionNeeded, message, advice)
            .about(subject)
            .in_partition(&self.name)
    }
}
