//! A response on its way out: its head encoded here, record bytes borrowed from where they are kept.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::protocol::Encodable;
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;

use super::budget::Charge;
use super::outlet::Outlet;
use crate::storage::{FilePages, SegmentError};

/// Bytes of the length prefix.
const PREFIX_BYTES: usize = 4;
/// A response's head before its body: length prefix, correlation id, empty tagged fields.
const HEAD_BYTES_MAX: usize = 9;
/// With less than this ready to be written, the next part is read first, so that both go out together.
const LOAD_BELOW_BYTES: usize = 4 * 1024;

/// A part of a response, written without being joined to the others.
#[derive(Clone, Debug)]
pub enum Part {
    /// Shared bytes.
    Memory(Bytes),
    /// Read when they are sent.
    File(FilePages),
}

impl Part {
    /// How many bytes are left of it.
    pub fn size_bytes(&self) -> usize {
        match self {
            Part::Memory(bytes) => bytes.len(),
            Part::File(pages) => pages.size_bytes(),
        }
    }
}

impl From<Bytes> for Part {
    fn from(bytes: Bytes) -> Part {
        Part::Memory(bytes)
    }
}

impl From<FilePages> for Part {
    fn from(pages: FilePages) -> Part {
        Part::File(pages)
    }
}

/// One encoded response frame, as a list of parts.
#[derive(Default)]
pub struct Response {
    parts: VecDeque<Part>,
    remaining: usize,
    charges: Vec<Charge>,
    bulk: bool,
}

/// A message could not be encoded: a field is set that its version does not have. Always a bug.
#[derive(Debug, thiserror::Error)]
#[error("bug: {api} v{version} response can't be encoded: {cause}")]
pub struct EncodeError {
    /// Name of the API.
    pub api: &'static str,
    /// Version of the response.
    pub version: i16,
    /// The encoder's error.
    pub cause: String,
}

impl Response {
    /// Encodes `body` after a response header of version `header_version`.
    pub fn encode<M: Encodable>(
        correlation_id: i32,
        header_version: i16,
        version: i16,
        body: &M,
    ) -> Result<Response, EncodeError> {
        let failed = |cause| EncodeError { api: std::any::type_name::<M>(), version, cause };
        let size = body.compute_size(version).map_err(|error| failed(error.to_string()))?;
        let mut head = head(correlation_id, header_version, size);
        body.encode(&mut head, version).map_err(|error| failed(error.to_string()))?;
        Ok(Response::frame(head, Vec::<Part>::new()))
    }

    /// A frame of `head` (as [`head`] began it) and then `rest`, which is not copied.
    pub fn frame(mut head: BytesMut, rest: Vec<impl Into<Part>>) -> Response {
        let rest: Vec<Part> = rest.into_iter().map(Into::into).collect();
        let size = head.len() - PREFIX_BYTES + rest.iter().map(Part::size_bytes).sum::<usize>();
        head[..PREFIX_BYTES].copy_from_slice(&(size as u32).to_be_bytes());
        let mut parts = VecDeque::with_capacity(1 + rest.len());
        parts.push_back(head.freeze().into());
        parts.extend(rest.into_iter().filter(|part| part.size_bytes() > 0));
        Response { remaining: size + PREFIX_BYTES, parts, charges: Vec::new(), bulk: false }
    }

    /// Overwrites the INT32 with which the body of this frame begins, after a response header of version
    /// `header_version`.
    pub fn set_first_field(&mut self, header_version: i16, value: i32) {
        let Some(Part::Memory(first)) = self.parts.front_mut() else { return };
        // Nothing is copied: only this response holds its head.
        let head = std::mem::take(first).try_into_mut();
        let mut head = head.unwrap_or_else(|shared| BytesMut::from(&shared[..]));
        let position = HEAD_BYTES_MAX - usize::from(header_version < 1);
        if let Some(field) = head.get_mut(position..position + size_of::<i32>()) {
            field.copy_from_slice(&value.to_be_bytes());
        }
        *first = head.freeze();
    }

    /// Replaces the body of a frame that is in memory, and has a response header of version 0.
    pub fn map_body(mut self, replace: impl FnOnce(Bytes) -> Option<Bytes>) -> Option<Response> {
        self.advance(PREFIX_BYTES);
        let correlation_id = self.get_i32();
        let body = replace(self.copy_to_bytes(self.remaining))?;
        Some(Response { charges: self.charges, ..Response::frame(head(correlation_id, 0, 0), vec![body]) })
    }

    /// Keeps `charge` until the response is written or dropped.
    pub fn holding(mut self, charge: Charge) -> Response {
        self.charges.push(charge);
        self
    }

    /// Whether writing it is bulk work: a consumer that catches up does not wait for milliseconds.
    pub fn in_bulk(mut self, bulk: bool) -> Response {
        self.bulk = bulk;
        self
    }

    /// See [`Response::in_bulk`].
    pub fn is_bulk(&self) -> bool {
        self.bulk
    }

    /// Bytes of the frame that are not yet written, its prefix included.
    pub fn bytes(&self) -> usize {
        self.remaining
    }

    /// Writes the frame. The client must take something every `progress_timeout`.
    pub async fn write<W: Outlet>(mut self, io: &mut W, progress_timeout: Duration) -> std::io::Result<()> {
        while self.has_remaining() {
            self.load(W::SENDS_FILES).await.map_err(std::io::Error::other)?;
            match timeout(progress_timeout, self.write_some(io)).await {
                Ok(written) => written?,
                Err(_) => return Err(std::io::ErrorKind::TimedOut.into()),
            }
        }
        // TLS keeps what the socket did not take at once.
        match timeout(progress_timeout, io.flush()).await {
            Ok(flushed) => flushed,
            Err(_) => Err(std::io::ErrorKind::TimedOut.into()),
        }
    }

    /// Writes what is in front, as much as the client takes.
    async fn write_some<W: Outlet>(&mut self, io: &mut W) -> std::io::Result<()> {
        let Some(Part::File(pages)) = self.parts.front_mut() else {
            return match io.write_buf(self).await? {
                0 => Err(std::io::ErrorKind::WriteZero.into()),
                _ => Ok(()),
            };
        };
        let Some((file, part)) = pages.known() else { return Ok(()) };
        let sent = io.send_file(file, part).await?;
        pages.sent(sent);
        if pages.is_empty() {
            self.parts.pop_front();
        }
        self.remaining -= sent;
        Ok(())
    }

    /// Reads the next page of a file that is to be written now, unless it may go out as it is.
    async fn load(&mut self, sends_files: bool) -> Result<(), SegmentError> {
        let Some(at) = self.parts.iter().position(|part| matches!(part, Part::File(_))) else {
            return Ok(());
        };
        let ready = self.parts.iter().take(at).map(Part::size_bytes).sum::<usize>();
        if ready >= LOAD_BELOW_BYTES {
            return Ok(());
        }
        // Lets other tasks on this thread and core go first after a part of a page, not after all of them.
        tokio::task::yield_now().await;
        std::thread::yield_now();
        let Some(Part::File(pages)) = self.parts.get_mut(at) else { return Ok(()) };
        pages.read_ahead();
        if sends_files && pages.known().is_some() {
            return Ok(());
        }
        let page = pages.take()?;
        if pages.is_empty() {
            self.parts.remove(at);
        }
        page.into_iter().for_each(|page| self.parts.insert(at, page.into()));
        Ok(())
    }

    /// Appends `other` to this response, so that both go out in one write.
    pub fn append(&mut self, other: Response) {
        self.remaining += other.remaining;
        self.parts.extend(other.parts);
        self.charges.extend(other.charges);
        self.bulk |= other.bulk;
    }
}

/// Begins a frame: space for the length prefix, then the response header. Reserves `body_bytes` more.
pub fn head(correlation_id: i32, header_version: i16, body_bytes: usize) -> BytesMut {
    let mut head = BytesMut::with_capacity(HEAD_BYTES_MAX + body_bytes);
    head.put_u32(0);
    head.put_i32(correlation_id);
    if header_version >= 1 {
        head.put_u8(0);
    }
    head
}

/// For [`Response::write`] alone, which has the next page of a file in front before it asks.
impl Buf for Response {
    fn remaining(&self) -> usize {
        self.remaining
    }

    fn chunk(&self) -> &[u8] {
        match self.parts.front() {
            Some(Part::Memory(bytes)) => bytes,
            _ => &[],
        }
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let mut filled = 0;
        for (slice, part) in slices.iter_mut().zip(&self.parts) {
            let Part::Memory(bytes) = part else { break };
            *slice = IoSlice::new(bytes);
            filled += 1;
        }
        filled
    }

    fn advance(&mut self, mut bytes: usize) {
        self.remaining -= bytes;
        while bytes > 0 {
            let Some(Part::Memory(part)) = self.parts.front_mut() else { return };
            let step = bytes.min(part.len());
            part.advance(step);
            bytes -= step;
            if part.is_empty() {
                self.parts.pop_front();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    fn response(correlation_id: i32, parts: &[&'static str]) -> Response {
        Response::frame(
            head(correlation_id, 0, 0),
            parts.iter().map(|part| Bytes::from_static(part.as_bytes())).collect(),
        )
    }

    #[tokio::test]
    async fn parts_go_out_as_one_frame_through_a_socket_that_takes_little_at_a_time() {
        let (mut client, mut server) = tokio::io::duplex(3);
        let mut first = response(7, &["ab", "", "cdefgh"]);
        first.append(response(8, &["x"]));
        let write = tokio::spawn(async move { first.write(&mut server, Duration::from_secs(5)).await });
        let mut all = Vec::new();
        client.read_to_end(&mut all).await.unwrap();
        write.await.unwrap().unwrap();
        assert_eq!(all, b"\0\0\0\x0c\0\0\0\x07abcdefgh\0\0\0\x05\0\0\0\x08x");
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_takes_nothing_ends_the_write() {
        let (_client, mut server) = tokio::io::duplex(3);
        let error = response(1, &["abcdef"]).write(&mut server, Duration::from_secs(60)).await.unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::TimedOut);
    }
}
