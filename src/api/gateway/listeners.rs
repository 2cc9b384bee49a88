//! The handlers' interface for validating dynamic listener settings.

/// Validates changes to this broker's `listener.name.NAME.KEY` settings.
pub trait ListenerSettings {
    /// Checks the new values of these keys. `None` deletes a value.
    ///
    /// # Errors
    /// With a message, if a listener could not use the settings, for example because a file is
    /// unreadable.
    fn check(&self, changes: &[(&str, Option<&str>)]) -> Result<(), String>;
}

/// Accepts all listener settings.
pub struct NoListenerSettings;

impl ListenerSettings for NoListenerSettings {
    fn check(&self, _: &[(&str, Option<&str>)]) -> Result<(), String> {
        Ok(())
    }
}
