//! The messages between the service and a worker, on any byte stream.
//!
//! A frame has its size in four bytes, one byte that says whether the rest is compressed, a message in JSON, a
//! newline, and the JSON of a job or of its output. Only `Hello` and `Rejected` must keep their format, because
//! both ends have the same version.

use std::collections::BTreeSet;
use std::io;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufWriter};
use tokio::sync::mpsc;
use towpath_wire::batch::{Codec, compress, decompress};

use super::job::Failure;
use super::lease::Clocks;

pub(super) const VERSION: &str = env!("CARGO_PKG_VERSION");
const FRAME_BYTES_MAX: usize = 256 << 20;
/// Leaves room for the message.
const BODY_BYTES_MAX: usize = FRAME_BYTES_MAX - (1 << 20);
const COMPRESSED_FROM_BYTES: usize = 512;

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum ToService {
    Hello {
        name: String,
        version: String,
        #[serde(default)]
        cluster_names: BTreeSet<String>,
    },
    /// The result of connecting to a configured cluster.
    Cluster {
        name: String,
        id: Result<String, Failure>,
        /// `None` if the connection has failed, or if only the cluster knows the principal.
        principal: Option<String>,
    },
    Heartbeat {
        sent: Clocks,
        read_bytes: u64,
        written_bytes: u64,
    },
    Progress {
        job: u64,
    },
    Throttled {
        unread_ms: u32,
    },
    Finished {
        job: u64,
    },
    Failed {
        job: u64,
        failure: Failure,
    },
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum ToWorker {
    Rejected(Failure),
    /// A family cannot use the worker. The session continues for the other families.
    Misconfigured(Failure),
    /// Confirms the heartbeat that was sent at this time.
    Lease {
        from: Clocks,
    },
    Run {
        job: u64,
        kind: String,
        channel: Option<u64>,
    },
    /// Cancels a job and frees what it retains, or closes a channel.
    Release {
        id: u64,
    },
}

/// Frames that wait for the stream. The jobs in flight bound their number.
#[derive(Clone)]
pub(super) struct Outbox(mpsc::UnboundedSender<io::Result<Vec<u8>>>);

impl Outbox {
    /// The future writes the frames until the stream fails.
    pub fn open(stream: impl AsyncWrite + Unpin) -> (Outbox, impl Future<Output = io::Result<()>>) {
        let (frames, mut queued) = mpsc::unbounded_channel::<io::Result<Vec<u8>>>();
        let writing = async move {
            let mut stream = BufWriter::new(stream);
            while let Some(frame) = queued.recv().await {
                stream.write_all(&frame?).await?;
                if queued.is_empty() {
                    stream.flush().await?;
                }
            }
            Ok(())
        };
        (Outbox(frames), writing)
    }

    pub fn send(&self, message: &impl Serialize) {
        self.send_with(message, &[]);
    }

    pub fn send_with(&self, message: &impl Serialize, body: &[u8]) {
        // The owner of a stream that has ended fails all of its jobs.
        let _ = self.0.send(frame(message, body));
    }
}

fn frame(message: &impl Serialize, body: &[u8]) -> io::Result<Vec<u8>> {
    let mut text = serde_json::to_vec(message)?;
    text.push(b'\n');
    text.extend_from_slice(body);
    let is_compressed = body.len() >= COMPRESSED_FROM_BYTES;
    if is_compressed {
        text = compress(Codec::Zstd, &text).map_err(io::Error::other)?;
    }
    let size = u32::try_from(1 + text.len()).map_err(io::Error::other)?;
    Ok([&size.to_be_bytes()[..], &[u8::from(is_compressed)], &text].concat())
}

/// The next message and its body. The stream is unusable if the future is dropped.
pub(super) async fn read<M: DeserializeOwned>(
    stream: &mut (impl AsyncRead + Unpin),
) -> io::Result<(M, Bytes)> {
    let size = match stream.read_u32().await {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
            return Err(io::Error::other("the connection was closed"));
        }
        size => size? as usize,
    };
    if !(1..=FRAME_BYTES_MAX).contains(&size) {
        return Err(io::Error::other(format!("a frame has the invalid size {size}")));
    }
    let mut frame = vec![0; size];
    stream.read_exact(&mut frame).await?;
    let text = if frame[0] == 0 {
        Bytes::from(frame).slice(1..)
    } else {
        decompress(Codec::Zstd, &frame[1..], FRAME_BYTES_MAX).map_err(io::Error::other)?
    };
    let end = text.iter().position(|byte| *byte == b'\n').unwrap_or(text.len());
    Ok((serde_json::from_slice(&text[..end])?, text.slice(end..)))
}

pub(super) fn encode_body(body: &impl Serialize) -> Result<Vec<u8>, Failure> {
    let body = serde_json::to_vec(body).map_err(Failure::bug)?;
    if body.len() > BODY_BYTES_MAX {
        return Err(Failure::bug(format!("a job or its output has {} bytes", body.len())));
    }
    Ok(body)
}

/// A Kafka message within a job.
#[derive(Debug, Default)]
pub(crate) struct Encoded(pub Bytes);

impl Serialize for Encoded {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for Encoded {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Encoded, D::Error> {
        let bytes = STANDARD.decode(String::deserialize(deserializer)?).map_err(serde::de::Error::custom)?;
        Ok(Encoded(bytes.into()))
    }
}
