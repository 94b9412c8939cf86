//! A TCP proxy that adds a round-trip time. It acknowledges bytes at once, so it does not show the limits of
//! TCP windows.

use std::time::Duration;

use anyhow::Result;
use bytes::BytesMut;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;

pub const ROUND_TRIP: Duration = Duration::from_millis(80);
const READ_BYTES: usize = 256 << 10;
/// For each direction of a connection. Loopback delivers fewer reads within one delay, so the bound does not
/// limit throughput.
const QUEUED_READS_MAX: usize = 4_096;

/// Forwards connections until the handle is dropped.
pub async fn start(address: &str, destination: String) -> Result<AbortOnDropHandle<()>> {
    let listener = TcpListener::bind(address).await?;
    Ok(AbortOnDropHandle::new(tokio::spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((client, _)) = listener.accept().await {
            connections.spawn(forward(client, destination.clone()));
            while connections.try_join_next().is_some() {}
        }
    })))
}

async fn forward(mut client: TcpStream, destination: String) -> Result<()> {
    // The TCP handshake takes one round trip.
    sleep_until(Instant::now() + ROUND_TRIP).await;
    let mut server = TcpStream::connect(destination).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (from_client, to_client) = client.split();
    let (from_server, to_server) = server.split();
    tokio::try_join!(copy_delayed(from_client, to_server), copy_delayed(from_server, to_client)).map(drop)
}

async fn copy_delayed(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>) -> Result<()> {
    let (queue, mut queued) = mpsc::channel::<(Instant, BytesMut)>(QUEUED_READS_MAX);
    let reading = async move {
        let mut buffer = BytesMut::with_capacity(READ_BYTES);
        while from.read_buf(&mut buffer).await? > 0 {
            queue.send((Instant::now() + ROUND_TRIP / 2, buffer.split())).await?;
            buffer.reserve(READ_BYTES);
        }
        anyhow::Ok(())
    };
    let writing = async {
        while let Some((due, bytes)) = queued.recv().await {
            if due > Instant::now() {
                sleep_until(due).await;
            }
            to.write_all(&bytes).await?;
        }
        anyhow::Ok(to.shutdown().await?)
    };
    tokio::try_join!(reading, writing).map(drop)
}
