//! Connects to one of the addresses of a host name, with overlapping attempts as in RFC 8305.
//!
//! Called by [`SystemNetwork`](super::SystemNetwork). An address that never answers therefore
//! cannot use up the caller's timeout. Invariant: a refusal is reported only if every address that
//! this machine can reach has refused, because a node takes it as proof that its peer has exited.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use rustix::io::Errno;

/// How long an attempt runs before the next one starts beside it.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Returns the first connection that succeeds, or else the most informative error.
pub(crate) async fn connect_to_any<T, F: Future<Output = io::Result<T>>>(
    addresses: Vec<SocketAddr>,
    connect: impl Fn(SocketAddr) -> F,
) -> io::Result<T> {
    let mut untried = addresses.into_iter();
    let mut attempts = FuturesUnordered::new();
    let mut errors = Vec::new();
    loop {
        attempts.extend(untried.next().map(&connect));
        tokio::select! {
            biased;
            ended = attempts.next() => match ended {
                Some(Ok(connection)) => return Ok(connection),
                Some(Err(error)) => errors.push(error),
                None => break,
            },
            () = tokio::time::sleep(ATTEMPT_DELAY), if untried.len() > 0 => {}
        }
    }
    let error = errors.into_iter().max_by_key(Failure::of);
    Err(error.unwrap_or_else(|| io::Error::other("the name resolves to no address")))
}

/// The kinds of failed attempts. The last kind that occurred is reported.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Failure {
    /// This machine cannot use such an address, for example because it has no IPv6.
    Unusable,
    Refused,
    /// The peer may be listening there.
    Unanswered,
}

impl Failure {
    fn of(error: &io::Error) -> Failure {
        match Errno::from_io_error(error) {
            Some(Errno::AFNOSUPPORT | Errno::ADDRNOTAVAIL | Errno::NETUNREACH | Errno::INVAL) => {
                Failure::Unusable
            }
            Some(Errno::CONNREFUSED) => Failure::Refused,
            _ => Failure::Unanswered,
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    /// The outcome of an attempt, and the milliseconds that it takes.
    type Attempt = (Result<(), Errno>, u64);

    const SILENT: Attempt = (Err(Errno::TIMEDOUT), 120_000);
    const REFUSED: Attempt = (Err(Errno::CONNREFUSED), 1);
    const NO_ROUTE: Attempt = (Err(Errno::NETUNREACH), 1);
    const ACCEPTED: Attempt = (Ok(()), 1);

    /// Returns the index of the address that connected, and the milliseconds until the result.
    async fn race(attempts: &[Attempt]) -> (Result<u16, Errno>, u128) {
        let began = Instant::now();
        let ports = (0..).take(attempts.len());
        let addresses = ports.map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let result = connect_to_any(addresses.collect(), |address| async move {
            let (outcome, ms) = attempts[usize::from(address.port())];
            sleep(Duration::from_millis(ms)).await;
            outcome?;
            Ok(address.port())
        });
        let result = result.await;
        let result = result.map_err(|error| Errno::from_io_error(&error).unwrap());
        (result, began.elapsed().as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn the_next_address_is_tried_after_a_failure_or_a_short_silence() {
        assert_eq!(race(&[ACCEPTED, ACCEPTED]).await, (Ok(0), 1));
        assert_eq!(race(&[REFUSED, ACCEPTED]).await, (Ok(1), 2));
        assert_eq!(race(&[SILENT, SILENT, ACCEPTED]).await, (Ok(2), 501));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_attempt_outlasts_the_failure_of_a_later_one() {
        assert_eq!(race(&[(Ok(()), 900), REFUSED]).await, (Ok(0), 900));
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusal_is_reported_only_if_no_address_may_be_listening() {
        assert_eq!(race(&[REFUSED, NO_ROUTE]).await.0, Err(Errno::CONNREFUSED));
        assert_eq!(race(&[NO_ROUTE, REFUSED]).await.0, Err(Errno::CONNREFUSED));
        assert_eq!(race(&[SILENT, REFUSED]).await.0, Err(Errno::TIMEDOUT));
        assert_eq!(race(&[NO_ROUTE]).await.0, Err(Errno::NETUNREACH));
    }
}
