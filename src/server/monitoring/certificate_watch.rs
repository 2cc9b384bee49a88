//! Raises the problems of one listener's certificates, and sets the metric of their expiry.
//!
//! Connections outlive their certificates, so a node with an expired one works until it restarts.
//! Invariant: a restart counts as failing only because of the files that it would read, so that a
//! restart which loads a renewed certificate is never blocked.

use std::time::Duration;

use milena_actors::runtime::clock::Clock;
use milena_net::tls::{Lifetime, StoredCertificates, TlsSettings};
use milena_telemetry::metrics::Metrics;
use milena_telemetry::problems::Alarm;
use milena_wire::model::Timestamp;
use milena_wire::model::health::{Kind, Problem, Severity};

/// The warning starts in the last fifth of a lifetime, but at most this long before its end.
/// Automatic renewals usually come earlier.
const WARNING_SECONDS_MAX: i64 = 21 * 24 * 3600;
/// A keystore may be unusable for this long while it is being replaced.
const REPLACEMENT_TIME: Duration = Duration::from_secs(3);
const RENEW: &str = "replace the certificate in its file, which needs no restart; if you have, the node's log says why it keeps the previous one";

/// The state of the watch between two updates.
pub(crate) struct CertificateWatch {
    listener: String,
    /// Whether the other nodes verify the certificate.
    is_between_nodes: bool,
    stored: StoredCertificates,
    expiry: Alarm,
    restart: Alarm,
    metrics: Metrics,
    clock: Clock,
}

impl CertificateWatch {
    pub(crate) fn new(
        listener: &str,
        is_between_nodes: bool,
        metrics: &Metrics,
        clock: Clock,
    ) -> CertificateWatch {
        CertificateWatch {
            listener: listener.to_owned(),
            is_between_nodes,
            stored: StoredCertificates::default(),
            expiry: metrics.problems.alarm(),
            restart: metrics.problems.alarm(),
            metrics: metrics.clone(),
            clock,
        }
    }

    /// Checks the certificates in use, and the settings with which the node would restart.
    pub(crate) fn update(&mut self, in_use: &[Lifetime], at_restart: &TlsSettings) {
        let listener = &self.listener;
        let now = self.clock.wall().0 / 1000;
        if let Some(first) = in_use.iter().map(|it| *it.valid.end()).min() {
            self.metrics.set_certificate_expiry(listener, first);
        }
        let problems = in_use
            .iter()
            .filter_map(|it| expiry_problem(listener, it, now));
        self.expiry.set(problems.min_by_key(|it| it.severity));
        let (delay, obstacle) = match self.stored.read(at_restart, self.is_between_nodes) {
            Err(error) => (REPLACEMENT_TIME, Some(error.to_string())),
            Ok(stored) => {
                let mut verified = stored
                    .iter()
                    .filter(|it| self.is_between_nodes && !it.is_root_issuer);
                (
                    Duration::ZERO,
                    verified.find_map(|it| invalidity(listener, it, now)),
                )
            }
        };
        let Some(obstacle) = obstacle else {
            return self.restart.clear();
        };
        let message = format!("it could not return after a restart: {obstacle}");
        let advice = "correct the keystore or truststore that the configuration names before you stop the node; if you have changed the configuration to name valid ones, add `--ignore restart-would-fail`";
        let problem = Problem::new(Severity::Warning, Kind::RestartWouldFail, message, advice);
        self.restart.raise_after(delay, problem.about(listener));
    }
}

fn describe(listener: &str, certificate: &Lifetime, event: &str, seconds: i64) -> String {
    let time = Timestamp(seconds.saturating_mul(1000)).to_utc_text();
    format!(
        "the certificate {} of listener {listener} {event} {time}",
        certificate.subject
    )
}

/// Describes why a certificate is not valid at `now`, if it is not.
fn invalidity(listener: &str, certificate: &Lifetime, now: i64) -> Option<String> {
    let (start, end) = certificate.valid.clone().into_inner();
    if now < start {
        return Some(describe(
            listener,
            certificate,
            "is not valid before",
            start,
        ));
    }
    (now > end).then(|| describe(listener, certificate, "expired at", end))
}

fn expiry_problem(listener: &str, certificate: &Lifetime, now: i64) -> Option<Problem> {
    let (start, end) = certificate.valid.clone().into_inner();
    let problem = match invalidity(listener, certificate, now) {
        Some(reason) => {
            let message = format!("{reason}, so new connections fail");
            Problem::new(Severity::Critical, Kind::CertificateInvalid, message, RENEW)
        }
        None if end - now <= ((end - start) / 5).min(WARNING_SECONDS_MAX) => {
            let message = describe(listener, certificate, "expires at", end);
            Problem::new(Severity::Warning, Kind::CertificateExpiring, message, RENEW)
        }
        None => return None,
    };
    Some(problem.about(listener))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_starts_in_the_last_fifth_and_at_most_three_weeks_ahead() {
        const DAY: i64 = 24 * 3600;
        for (days, day, kind) in [
            (10, -1, Some(Kind::CertificateInvalid)),
            (10, 7, None),
            (10, 8, Some(Kind::CertificateExpiring)),
            (10, 11, Some(Kind::CertificateInvalid)),
            (365, 343, None),
            (365, 344, Some(Kind::CertificateExpiring)),
        ] {
            let certificate = Lifetime {
                subject: "CN=a".to_owned(),
                valid: 0..=days * DAY,
                is_root_issuer: false,
            };
            let found = expiry_problem("SSL", &certificate, day * DAY).map(|it| it.kind);
            assert_eq!(
                found.as_deref(),
                kind.map(Kind::name),
                "day {day} of {days}"
            );
        }
    }
}
