//! One end of a simulated connection.

use std::fmt;
use std::future::Future;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};

use super::SimulatedNetwork;
use super::flow::{End, Progress};
use super::ids::FlowId;
use milena_net::Stream;

/// One end of a simulated connection. Behaves like a socket; dropping it closes the connection.
pub struct SimulatedStream {
    network: SimulatedNetwork,
    incoming: FlowId,
    local: SocketAddr,
    peer: SocketAddr,
    next_write: Option<Pin<Box<Sleep>>>,
}

impl SimulatedStream {
    pub(super) fn new(
        network: SimulatedNetwork,
        incoming: FlowId,
        [local, peer]: [SocketAddr; 2],
    ) -> SimulatedStream {
        SimulatedStream {
            network,
            incoming,
            local,
            peer,
            next_write: None,
        }
    }

    fn outgoing(&self) -> FlowId {
        self.incoming ^ 1
    }
}

/// Retries `attempt` until it completes or has to wait for a wake-up or the timer.
fn poll_progress(
    timer: &mut Option<Pin<Box<Sleep>>>,
    cx: &mut Context<'_>,
    mut attempt: impl FnMut(&mut Context<'_>, Instant) -> Progress,
) -> Poll<io::Result<usize>> {
    loop {
        match attempt(cx, Instant::now()) {
            Progress::Done(bytes) => return Poll::Ready(Ok(bytes)),
            Progress::Failed(kind) => return Poll::Ready(Err(kind.into())),
            Progress::WouldBlock(None) => return Poll::Pending,
            Progress::WouldBlock(Some(due)) => {
                let sleep = timer.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(due)));
                if sleep.deadline() != due {
                    sleep.as_mut().reset(due);
                }
                if sleep.as_mut().poll(cx).is_pending() {
                    return Poll::Pending;
                }
            }
        }
    }
}

impl AsyncRead for SimulatedStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut state = self.network.lock();
        match state.read(self.incoming, buffer, Instant::now(), cx.waker()) {
            Progress::Done(_) => Poll::Ready(Ok(())),
            Progress::Failed(kind) => Poll::Ready(Err(kind.into())),
            Progress::WouldBlock(_) => Poll::Pending,
        }
    }
}

impl AsyncWrite for SimulatedStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let flow = this.outgoing();
        let network = &this.network;
        poll_progress(&mut this.next_write, cx, |cx, now| {
            network.lock().write(flow, bytes, now, cx.waker())
        })
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match slices {
            [slice] => self.poll_write(cx, slice),
            // A vectored write is sent as one packet.
            slices => {
                let slices: Vec<&[u8]> = slices.iter().map(|slice| &**slice).collect();
                self.poll_write(cx, &slices.concat())
            }
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.network.lock();
        state.end(self.outgoing(), End::Shutdown, Instant::now());
        Poll::Ready(Ok(()))
    }
}

impl Stream for SimulatedStream {
    fn peer_address(&self) -> SocketAddr {
        self.peer
    }

    fn local_address(&self) -> SocketAddr {
        self.local
    }
}

impl fmt::Debug for SimulatedStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SimulatedStream({} to {})", self.local, self.peer)
    }
}

impl Drop for SimulatedStream {
    fn drop(&mut self) {
        self.network.lock().close(self.incoming, Instant::now());
    }
}
