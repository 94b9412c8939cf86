//! The receiving side of a client's socket.
//!
//! A client may encrypt and send each record of a batch by itself, as librdkafka does without compression. A
//! broker that woke up for each would do little else. So while the rest of a large frame is on its way, the
//! socket gathers more before it wakes the reader.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};

use nix::sys::socket::setsockopt;
use nix::{getsockopt_impl, setsockopt_impl, sockopt_impl};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf, ReadHalf};
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedReadHalf;
use tokio_rustls::server::TlsStream;

/// At most this much is gathered.
const GATHERED_BYTES_MAX: usize = 32 * 1024;
/// The decryption may hold one record that has not arrived whole; no record of TLS is longer (RFC 5246,
/// 6.2.3).
const TLS_RECORD_BYTES_MAX: usize = (16 + 2) * 1024 + 5;

sockopt_impl!(
    /// The kernel wakes a reader when so many bytes are there.
    LowWater,
    Both,
    libc::SOL_SOCKET,
    libc::SO_RCVLOWAT,
    i32
);

/// A socket's receiving side.
pub trait Inlet: AsyncRead + Unpin {
    /// So many bytes are sure to come: the rest of a frame. 0 where nobody knows, as between frames.
    fn await_bytes(&self, _bytes: usize) {}
}

impl Inlet for OwnedReadHalf {}

impl Inlet for ReadHalf<Box<dyn towpath_env::simulation::Stream>> {}

/// A socket under TLS, which learns from [`TlsInlet`] what is to come.
pub struct GatheringSocket {
    stream: TcpStream,
    expected: Arc<AtomicUsize>,
    /// `SO_RCVLOWAT` as it is set.
    low_water: usize,
}

/// The receiving side of an encrypted connection.
pub struct TlsInlet {
    io: ReadHalf<TlsStream<GatheringSocket>>,
    expected: Arc<AtomicUsize>,
}

impl GatheringSocket {
    /// A socket that wakes its reader for each byte until it knows better.
    pub fn new(stream: TcpStream) -> GatheringSocket {
        GatheringSocket { stream, expected: Arc::default(), low_water: 1 }
    }

    /// Encryption adds bytes and takes none away: what is expected comes at least, but for what is being
    /// decrypted.
    fn gather(&mut self) {
        let expected = self.expected.load(Ordering::Relaxed);
        let low_water = expected.saturating_sub(TLS_RECORD_BYTES_MAX).clamp(1, GATHERED_BYTES_MAX);
        // The kernel wakes the reader at once if enough is there already. A socket that refuses the option
        // still works.
        if low_water != self.low_water && setsockopt(&self.stream, LowWater, &(low_water as i32)).is_ok() {
            self.low_water = low_water;
        }
    }
}

impl TlsInlet {
    /// Both sides of an encrypted connection.
    pub fn split(
        stream: TlsStream<GatheringSocket>,
    ) -> (TlsInlet, tokio::io::WriteHalf<TlsStream<GatheringSocket>>) {
        let expected = Arc::clone(&stream.get_ref().0.expected);
        let (io, writer) = tokio::io::split(stream);
        (TlsInlet { io, expected }, writer)
    }
}

impl Inlet for TlsInlet {
    fn await_bytes(&self, bytes: usize) {
        self.expected.store(bytes, Ordering::Relaxed);
    }
}

impl AsyncRead for TlsInlet {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, into)
    }
}

impl AsyncRead for GatheringSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.stream).poll_read(cx, into);
        if read.is_pending() {
            self.gather();
        }
        Poll::Ready(ready!(read))
    }
}

impl AsyncWrite for GatheringSocket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
impl Inlet for tokio::io::DuplexStream {}

#[cfg(test)]
impl Inlet for ReadHalf<tokio::io::DuplexStream> {}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use nix::sys::socket::getsockopt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn the_reader_wakes_up_once_enough_has_come_and_never_misses_the_rest() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        client.set_nodelay(true).unwrap();
        let mut socket = GatheringSocket::new(listener.accept().await.unwrap().0);
        let mut into = vec![0; 1 << 20];
        let low_water = |socket: &GatheringSocket| getsockopt(&socket.stream, LowWater).unwrap();

        socket.expected.store(1 << 20, Ordering::Relaxed);
        assert!(socket.read(&mut into).now_or_never().is_none());
        assert_eq!(low_water(&socket) as usize, GATHERED_BYTES_MAX);
        client.write_all(&[1; GATHERED_BYTES_MAX - 1]).await.unwrap();
        client.write_all(&[1]).await.unwrap();
        assert_eq!(socket.read(&mut into).await.unwrap(), GATHERED_BYTES_MAX, "it came before all was there");

        // Little is there, and nobody knows of more: whoever waits learns of it.
        assert!(socket.read(&mut into).now_or_never().is_none());
        client.write_all(&[1; 5]).await.unwrap();
        socket.expected.store(0, Ordering::Relaxed);
        assert_eq!(socket.read(&mut into).await.unwrap(), 5);
        assert_eq!(low_water(&socket), 1);
    }
}
