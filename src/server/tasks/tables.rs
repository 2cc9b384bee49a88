//! Starts the thread that writes Iceberg tables, if the broker has a warehouse.
//!
//! Invariant: otherwise tables have no thread, timer or connection.

#[cfg(feature = "tables")]
mod service;
#[cfg(feature = "tables")]
mod table_task;

use std::sync::Arc;

use crate::embedding::InProcess;
use crate::handles::Handles;
use crate::threads::LocalThread;
use milena_config::ServerConfig;
use milena_metadata::table_settings;
use milena_wire::model::health::{Kind, Problem, Severity};

#[cfg_attr(not(feature = "tables"), expect(unused_variables))]
pub(crate) fn start(
    handles: &Handles,
    config: &ServerConfig,
    in_process: &Arc<InProcess>,
) -> Option<LocalThread> {
    #[cfg(feature = "tables")]
    if handles.is_broker
        && !handles.is_simulated
        && let Some(service) = service::Service::new(handles, config, in_process)
    {
        return LocalThread::spawn("tables", false, Box::new(|| Box::pin(service.run())));
    }
    let advice = if cfg!(feature = "tables") {
        "set milena.tables.warehouse on every broker"
    } else {
        "build the program with Milena's Cargo feature `tables`"
    };
    let image = Arc::downgrade(&in_process.image);
    let broker = in_process.broker;
    let check = move || {
        let image = image.upgrade()?.load_full();
        let topic = table_settings::written_by(&image, broker).next()?;
        let message = format!(
            "the table of {} is not written, because this broker has no warehouse",
            topic.name
        );
        Some(Problem::new(
            Severity::Warning,
            Kind::Table,
            message,
            advice,
        ))
    };
    handles
        .metrics
        .problems
        .add_check("tables", move || Vec::from_iter(check()));
    None
}
