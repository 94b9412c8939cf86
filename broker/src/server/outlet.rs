//! The sending side of a client's socket.

use std::fs::File;
use std::future::{Future, ready};
use std::io;
use std::ops::Range;

use rustix::fs::sendfile;
use rustix::io::Errno;
use socket2::SockRef;
use tokio::io::{AsyncWrite, Interest, WriteHalf};
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedWriteHalf;
use tokio_rustls::server::TlsStream;

use super::inlet::GatheringSocket;

/// At most this much may wait unsent in a socket; what is in flight is bounded by the network alone (Kafka
/// bounds both together, at 100 KB). A consumer on the same machine that is slower than the broker then takes
/// over much of the kernel's work of sending, and a GB out of the page cache costs the broker half.
const UNSENT_BYTES: u32 = 16 * 1024;

/// A socket's sending side.
pub trait Outlet: AsyncWrite + Unpin + Send + 'static {
    /// Whether it is worth trying [`Outlet::send_file`].
    const SENDS_FILES: bool = false;

    /// Sends what it can of a part of a file, without a copy; how many bytes. None if that does not work
    /// here: then the part is to be read and written.
    fn send_file(
        &mut self,
        _file: &File,
        _part: Range<u64>,
    ) -> impl Future<Output = io::Result<usize>> + Send {
        ready(Ok(0))
    }
}

impl Outlet for OwnedWriteHalf {
    const SENDS_FILES: bool = true;

    async fn send_file(&mut self, file: &File, part: Range<u64>) -> io::Result<usize> {
        let socket: &TcpStream = self.as_ref();
        let send = || {
            let mut at = part.start;
            match sendfile(socket, file, Some(&mut at), (part.end - part.start) as usize) {
                Err(Errno::AGAIN) => Err(io::ErrorKind::WouldBlock.into()),
                // `sendfile` does not say whether the file or the client failed; reading and writing
                // separately does.
                sent => Ok(sent.unwrap_or(0)),
            }
        };
        socket.async_io(Interest::WRITABLE, send).await
    }
}

/// What is encrypted must pass through this process.
impl Outlet for WriteHalf<TlsStream<GatheringSocket>> {}

impl Outlet for WriteHalf<Box<dyn towpath_env::simulation::Stream>> {}

/// Sets what a client's socket needs. One that refuses an option still works.
pub fn prepare(stream: &TcpStream) {
    // Without it small responses wait for the client's delayed acknowledgement.
    let _ = stream.set_nodelay(true);
    let _ = SockRef::from(stream).set_tcp_notsent_lowat(UNSENT_BYTES);
}

#[cfg(test)]
impl Outlet for tokio::io::DuplexStream {}

#[cfg(test)]
impl Outlet for WriteHalf<tokio::io::DuplexStream> {}
