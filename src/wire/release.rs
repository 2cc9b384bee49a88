//! The version of this build, which nodes report to each other and to operators.

use std::sync::LazyLock;

/// The version number.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The value of `MILENA_COMMIT` during the build. It is empty if the commit is unknown.
pub const COMMIT: &str = match option_env!("MILENA_COMMIT") {
    Some(commit) => commit,
    None => "",
};

/// The version of all releases that do not report one.
pub const UNREPORTED: &str = "0.1.0";

/// Whether a node with this description has the table of problems and the hold on deletion.
pub fn is_0_3_or_later(description: &str) -> bool {
    !description.starts_with("0.1.") && !description.starts_with("0.2.")
}

/// Whether a node with this description delays the records of share groups.
pub fn is_0_4_or_later(description: &str) -> bool {
    is_0_3_or_later(description) && !description.starts_with("0.3.")
}

/// Returns the version, followed by the commit in parentheses if that is known.
pub fn description() -> &'static str {
    static TEXT: LazyLock<String> = LazyLock::new(|| match COMMIT {
        "" => VERSION.to_owned(),
        commit => format!("{VERSION} ({commit})"),
    });
    &TEXT
}
