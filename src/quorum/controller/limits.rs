//! Reports the use of the limits on metadata. Invariant: only the active controller reports them,
//! because its values are the ones that apply.

use std::time::Duration;

use actix::prelude::*;

use super::ControllerActor;
use milena_metadata::controller::{PARTITIONS_MAX, SETTINGS_BYTES_MAX};
use milena_telemetry::limits::Limit;
use milena_telemetry::problems::Problems;

const INTERVAL: Duration = Duration::from_secs(5);

pub(super) fn watch(problems: &Problems, ctx: &mut Context<ControllerActor>) {
    let remedy = "delete unused topics, add brokers";
    let mut partitions = Limit::new(PARTITIONS_MAX, "replicas", remedy).alarm(problems);
    let remedy = "delete unused settings";
    let mut settings = Limit::new(SETTINGS_BYTES_MAX, "bytes", remedy).alarm(problems);
    ctx.run_interval(INTERVAL, move |actor, _| {
        if let Some(controller) = actor.pipeline.active() {
            let capacity = controller.capacity();
            partitions.report(capacity.partitions(), &|| capacity.largest_topics());
            settings.report(capacity.settings(), &|| capacity.largest_settings());
        } else {
            partitions.clear();
            settings.clear();
        }
    });
}
