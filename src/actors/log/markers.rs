//! Appends transaction markers. Each is validated on its own, in order with the other appends.

use std::sync::Arc;

use actix::prelude::*;

use super::follower::StepResult;
use super::messages::AppendMarker;
use super::{LogActor, Ownership, written};
use milena_storage::Log;

impl Handler<AppendMarker> for LogActor {
    type Result = ();

    fn handle(&mut self, append: AppendMarker, ctx: &mut Context<Self>) {
        let AppendMarker { marker, is_raised } = append;
        let Some(marker) = self.accept(marker) else {
            return;
        };
        let now = self.clock.wall();
        let gauges = Arc::clone(&self.gauges);
        let header = marker.append.batch.header;
        let makes_files = match &self.ownership {
            Ownership::Here(log) => log.makes_files(&header, now),
            Ownership::DiskThread => false,
        };
        let step = move |log: &mut Log| {
            let batch = &marker.append.batch;
            let result = log.append_marker_as_leader(batch, is_raised, marker.epoch, now);
            StepResult::Written(Box::new(written(log, marker, result, &gauges)))
        };
        let blocks = makes_files || !self.device.keeps_up();
        self.take_step(blocks, Box::new(step), ctx);
    }
}
