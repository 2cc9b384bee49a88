//! Reads the settings of the audit log.

use std::path::PathBuf;

use super::error::ConfigError;
use super::values::StaticValues;
use milena_settings::key;

/// The settings of a node's audit log.
#[derive(Debug, Clone)]
pub struct AuditConfig {
    /// The names of the types of events to record.
    pub events: Vec<String>,
    /// The file, or `None` for the logger.
    pub file: Option<PathBuf>,
    /// The size at which the file is rotated.
    pub file_bytes: u64,
    /// The number of rotated files.
    pub backups: u32,
}

pub(super) fn read(values: &StaticValues) -> Result<AuditConfig, ConfigError> {
    let file = values.text(&key!("milena.audit.file"));
    Ok(AuditConfig {
        events: values.list(key!("milena.audit.events")),
        file: file.filter(|it| !it.is_empty()).map(PathBuf::from),
        file_bytes: values.number(key!("milena.audit.file.bytes"))?,
        backups: values.number(key!("milena.audit.file.backups"))?,
    })
}

pub(super) fn validate(values: &StaticValues) -> Result<(), ConfigError> {
    let Some(file) = read(values)?.file else {
        return Ok(());
    };
    let parent = file.parent().filter(|it| !it.as_os_str().is_empty());
    if file.is_dir() || parent.is_some_and(|it| !it.is_dir()) {
        return Err(ConfigError::combination(format!(
            "milena.audit.file={} must name a file in an existing directory",
            file.display()
        )));
    }
    Ok(())
}
