//! Keys of the Iceberg tables that a cluster writes by itself.

use super::entry::{boolean, long, unset};
use crate::config_key::{ConfigKey, ConfigType};

pub(super) const KEYS: &[ConfigKey] = &[
    unset("milena.tables.warehouse", ConfigType::String)
        .doc("Where the topics with `milena.table.enable` get their Iceberg tables: a directory that all brokers share, or a URL with `s3://`, `gs://` or `abfss://`."),
    unset("milena.tables.config.file", ConfigType::String)
        .doc("A properties file with the credentials of the warehouse and the settings of a REST catalog. The broker rereads it when it changes."),
    long("milena.tables.commit.interval.ms", "60000")
        .between(100, 3_600_000)
        .doc("How often new records become visible in a table, in milliseconds."),
    long("milena.tables.memory.bytes", "201326592")
        .at_least(4 << 20)
        .doc("The memory for all tables that this broker writes. Each table needs at least 512 KiB."),
    boolean("milena.tables.maintenance.enable", "true")
        .doc("Whether the broker compacts its tables, expires their snapshots and removes their orphans. Disable it if the catalog does that."),
];
