//! What the kernel itself takes of a core for the bytes that a broker moves, without a broker: the floor
//! under its CPU-seconds per GB. One thread does only what every byte needs, and only its CPU time counts;
//! its sender or reader is another thread. The first runs on the brokers' cores and the other on the
//! clients': on one shared core the bytes would still be in its cache, and no thread would have to be woken
//! on another core.

use std::fs::{File, OpenOptions};
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::thread;

use anyhow::{Context, Result, anyhow};
use tokio::sync::oneshot;

use super::cores::pin_thread;
use super::results::Pinned;

/// As the disk WAL's files are used over and over.
const WAL_BYTES: usize = 64 << 20;
/// What one group of the WAL takes under such a load, more or less.
const GROUP_BYTES: usize = 1 << 20;
/// A group is full with the read that fills it.
const GROUP_BYTES_MAX: usize = 4 << 20;
/// `segment_bytes`.
const SEGMENT_BYTES: usize = 32 << 20;
/// Small enough to stay in the processor's cache.
const READ_BYTES: usize = 256 << 10;

/// Runs one of the measurements in a thread of its own, which ends with it.
pub async fn measure(work: impl FnOnce() -> Result<f64> + Send + 'static) -> Result<f64> {
    let (done, measured) = oneshot::channel();
    thread::spawn(move || done.send(work()));
    measured.await.context("the device's thread")?
}

/// CPU-seconds per GB to receive batches of `batch_bytes` over loopback, to write each group over what a file
/// holds, with `fdatasync`, and to write all of it once more into new files, with `fsync`.
pub fn produce(folder: &Path, bytes: usize, batch_bytes: usize, pinned: Option<&Pinned>) -> Result<f64> {
    let (mut receiver, mut sender) = loopback()?;
    let wal = filled(&folder.join("floor-wal"), WAL_BYTES)?;
    let sending = thread::spawn(move || -> std::io::Result<()> {
        let batch = vec![7; batch_bytes];
        for _ in 0..bytes / batch_bytes {
            sender.write_all(&batch)?;
        }
        Ok(())
    });
    pin_thread(pinned)?;
    let (mut segment, mut group, mut places) = (vec![0; SEGMENT_BYTES], 0, (0..).step_by(GROUP_BYTES));
    let start = thread_cpu_seconds()?;
    let (mut received, mut objects) = (0, 0);
    loop {
        let read = receiver.read(&mut segment[received..])?;
        received += read;
        let full = received == SEGMENT_BYTES || read == 0;
        if received - group >= GROUP_BYTES || full && received > group {
            let place = places.next().unwrap_or_default() % (WAL_BYTES - GROUP_BYTES_MAX);
            wal.write_all_at(&segment[group..received], place as u64)?;
            wal.sync_data()?;
            group = received;
        }
        if full && received > 0 {
            let mut object = File::create(folder.join(format!("floor-{objects}")))?;
            for batch in segment[..received].chunks(batch_bytes) {
                object.write_all(batch)?;
            }
            object.sync_all()?;
            objects += 1;
            (received, group) = (0, 0);
        }
        if read == 0 {
            break;
        }
    }
    let took = thread_cpu_seconds()? - start;
    sending.join().map_err(|_| anyhow!("the sending thread panicked"))??;
    for object in 0..objects {
        std::fs::remove_file(folder.join(format!("floor-{object}")))?;
    }
    std::fs::remove_file(folder.join("floor-wal"))?;
    Ok(took / (bytes as f64 / 1e9))
}

/// CPU-seconds per GB to read a file out of the page cache and to send it over loopback.
pub fn catch_up(folder: &Path, bytes: usize, pinned: Option<&Pinned>) -> Result<f64> {
    let path = folder.join("floor-read");
    let (mut receiver, mut sender) = loopback()?;
    let file = filled(&path, bytes)?;
    let receiving = thread::spawn(move || std::io::copy(&mut receiver, &mut std::io::sink()));
    pin_thread(pinned)?;
    let mut content = vec![0; READ_BYTES];
    let start = thread_cpu_seconds()?;
    let mut place = 0;
    loop {
        let read = file.read_at(&mut content, place)?;
        if read == 0 {
            break;
        }
        sender.write_all(&content[..read])?;
        place += read as u64;
    }
    let took = thread_cpu_seconds()? - start;
    drop(sender);
    receiving.join().map_err(|_| anyhow!("the receiving thread panicked"))??;
    std::fs::remove_file(&path)?;
    Ok(took / (place as f64 / 1e9))
}

/// CPU-seconds of the calling thread. The scheduler counts nanoseconds, so work that is shorter than a tick counts too.
fn thread_cpu_seconds() -> Result<f64> {
    const PATH: &str = "/proc/thread-self/schedstat";
    let text = std::fs::read_to_string(PATH).with_context(|| format!("read {PATH}"))?;
    let nanoseconds: f64 = text.split(' ').next().unwrap_or_default().parse().context(PATH)?;
    Ok(nanoseconds / 1e9)
}

/// Both ends of a connection.
fn loopback() -> Result<(TcpStream, TcpStream)> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let one = TcpStream::connect(listener.local_addr()?)?;
    let (other, _) = listener.accept()?;
    Ok((one, other))
}

/// A file of that size, on the disk.
fn filled(path: &Path, bytes: usize) -> Result<File> {
    let mut file = OpenOptions::new().create(true).truncate(true).read(true).write(true).open(path)?;
    let block = vec![3; GROUP_BYTES];
    let mut left = bytes;
    while left > 0 {
        let some = left.min(block.len());
        file.write_all(&block[..some])?;
        left -= some;
    }
    file.sync_all()?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES: usize = 80 << 20;

    #[test]
    fn every_byte_is_moved_and_no_file_is_left() {
        let folder = tempfile::tempdir().unwrap();
        let cpu_s_per_gb = produce(folder.path(), BYTES, 128 << 10, None).unwrap();
        assert!(cpu_s_per_gb > 0.0 && cpu_s_per_gb < 100.0, "{cpu_s_per_gb}");
        assert!(catch_up(folder.path(), BYTES, None).unwrap() > 0.0);
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
    }
}
