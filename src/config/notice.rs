//! Messages about the configuration that are logged at startup.

/// A message to log at startup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Notice {
    /// Information about how a setting was interpreted.
    Told(String),
    /// A warning about a setting that probably does not have the intended effect.
    Warned(String),
}
