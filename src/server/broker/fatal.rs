//! Reports the fatal error that stops a running broker.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::watch;

use super::{Environment, Fatal};
use milena_actors::log::device::Device;
use milena_actors::runtime::panic_watch::OnPanic;

/// The timeout for removing the boot id from the log directories after a fatal error.
const DISTRUST_TIMEOUT: Duration = Duration::from_secs(1);

/// Reports a fatal error. Only the first one is kept, because later ones often follow from it.
pub(super) fn report(sender: &watch::Sender<Option<Fatal>>, reason: String) {
    sender.send_if_modified(|fatal| {
        let is_first = fatal.is_none();
        if is_first {
            *fatal = Some(Fatal(reason));
        }
        is_first
    });
}

/// Creates the channel for fatal errors. An error reaches the receiver only after these directories
/// are marked as untrusted for the next start, because a failed disk may have dropped writes.
pub(super) fn channel(
    devices: Vec<Weak<Device>>,
) -> (watch::Sender<Option<Fatal>>, watch::Receiver<Option<Fatal>>) {
    let (sender, mut receiver) = watch::channel(None);
    let (owner_tx, owner) = watch::channel(None);
    milena_net::spawn(async move {
        let Ok(fatal) = receiver
            .wait_for(Option::is_some)
            .await
            .map(|fatal| fatal.clone())
        else {
            return;
        };
        let distrusting = async {
            for device in devices.iter().filter_map(Weak::upgrade) {
                device.mark_unclean_durably().await;
            }
        };
        if tokio::time::timeout(DISTRUST_TIMEOUT, distrusting)
            .await
            .is_err()
        {
            log::warn!(
                "a log directory is not responding; delete its milena-boot-id file before the next start"
            );
        }
        owner_tx.send_replace(fatal);
    });
    (sender, owner)
}

/// Returns a panic handler that makes the panic of a core actor fatal for the broker.
pub(super) fn on_panic(environment: &Environment, sender: watch::Sender<Option<Fatal>>) -> OnPanic {
    let metrics = environment.metrics.clone();
    Arc::new(move |name| {
        metrics.actor_panicked("core");
        report(&sender, format!("its {name} actor panicked"));
    })
}
