//! Batches that stay in files of the store until they are sent.

use std::path::PathBuf;
use std::time::Duration;

use object_store::local::LocalFileSystem;
use tempfile::TempDir;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::server::{Part, Response, head};
use crate::storage::FilePages;

/// Two uploads with several pages each, in a folder, and no batch in memory; returns the number of records,
/// too. Checked pages are remembered within `block_cache_bytes_max`.
async fn far_behind(block_cache_bytes_max: usize) -> (World, TempDir, i64) {
    let folder = tempfile::tempdir().unwrap();
    let store = Arc::new(LocalFileSystem::new_with_prefix(folder.path()).unwrap());
    let world = World::on(store, Env::real(), &[], |config| {
        config.store_is_folder = true;
        (config.tail_cache_bytes_max, config.block_cache_bytes_max) = (0, block_cache_bytes_max);
    })
    .await;
    let value = "x".repeat(60_000);
    for number in 0..40 {
        let values = [format!("{number} {value}"), value.clone()];
        let appended = world.partition().append(batch(&[&values[0], &values[1]]), Origin::Client).unwrap();
        appended.durable.await.unwrap();
        if number % 20 == 19 {
            world.upload().await;
        }
    }
    (world, folder, 80)
}

fn first_object(world: &World, folder: &TempDir) -> PathBuf {
    let object = world.metadata.image().segments(TOPIC, 0).unwrap().ranges()[0].object;
    folder.path().join(format!("segments/{object}"))
}

/// What one fetch sends, and how many bytes of it came out of files.
async fn sent(world: &World, from: i64, bytes_max: usize) -> (Vec<Bytes>, usize) {
    let limits = ReadLimits { bytes_max, at_least_one: true };
    let fetched = world.partition().fetch(from, limits, Isolation::ReadCommitted).await.unwrap();
    let in_files = fetched.size_bytes() - fetched.batches.iter().map(Bytes::len).sum::<usize>();
    let mut all = fetched.batches;
    for mut pages in fetched.in_files {
        while let Some(page) = pages.take().unwrap() {
            all.push(page);
        }
    }
    (all, in_files)
}

#[tokio::test]
async fn batches_sent_from_files_are_those_written_whatever_the_start_offset_and_the_size_of_a_fetch() {
    let (world, _folder, end) = far_behind(0).await;
    let all = read_all(&world.partition(), 0).await;
    assert_eq!(all.len() as i64, end);
    for bytes_max in [1, 130_000, 400_000, 1 << 20, usize::MAX] {
        for first in [0, 1, 7, 39, 40, 78] {
            let (mut next, mut found, mut out_of_files) = (first, Vec::new(), 0);
            while next < end {
                let (batches, in_files) = sent(&world, next, bytes_max).await;
                let batches = contents(&batches);
                let last = batches.last().expect("a fetch below the end gives something").0;
                // A batch is sent whole, also to a reader who begins within it.
                found.extend(batches.into_iter().filter(|(offset, _)| *offset >= next));
                (next, out_of_files) = (last + 1, out_of_files + in_files);
            }
            assert_eq!(found, all[first as usize..], "from {first}, {bytes_max} bytes at a time");
            assert_eq!(out_of_files > 0, bytes_max > 250_000 && first < 78, "from {first}, {bytes_max}");
        }
    }
}

#[tokio::test]
async fn a_damaged_page_is_never_sent_and_the_next_fetch_fails() {
    let (world, folder, _) = far_behind(0).await;
    let path = first_object(&world, &folder);
    let mut content = std::fs::read(&path).unwrap();
    content[1_000] ^= 1;
    std::fs::write(&path, content).unwrap();
    let limits = ReadLimits { bytes_max: 1 << 20, at_least_one: true };
    let fetch = || async { world.partition().fetch(0, limits, Isolation::ReadUncommitted).await };
    let mut fetched = fetch().await.unwrap();
    assert!(fetched.in_files[0].take().unwrap_err().to_string().contains("does not match"));
    assert!(matches!(fetch().await, Err(ReadError::Damaged { .. })));
}

/// What a client gets of all that is in files from the first offset on, and how writing it ended.
async fn over_a_socket(world: &World) -> (Vec<u8>, std::io::Result<()>) {
    let limits = ReadLimits { bytes_max: usize::MAX, at_least_one: true };
    let fetched = world.partition().fetch(0, limits, Isolation::ReadUncommitted).await.unwrap();
    assert!(fetched.batches.is_empty());
    let response = Response::frame(head(0, 0, 0), fetched.in_files.into_iter().map(Part::from).collect());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (_, mut writer) = listener.accept().await.unwrap().0.into_split();
    let mut received = Vec::new();
    let write = async {
        let written = response.write(&mut writer, Duration::from_secs(60)).await;
        drop(writer);
        written
    };
    let (written, read) = tokio::join!(write, client.read_to_end(&mut received));
    read.unwrap();
    (received.split_off(received.len().min(8)), written)
}

#[tokio::test]
async fn pages_written_or_checked_here_are_sent_unchecked_and_a_restarted_broker_checks_them() {
    let (mut world, folder, end) = far_behind(1 << 20).await;
    let all = over_a_socket(&world).await.0;
    assert_eq!(contents(&[Bytes::from(all.clone())]).len() as i64, end);
    world.restart().await;
    assert!(over_a_socket(&world).await.0 == all, "checked, and the same");
    // The kernel sends what is in the file. Only a check of the bytes would notice the change.
    let path = first_object(&world, &folder);
    let mut changed = std::fs::read(&path).unwrap();
    changed[1_000] ^= 1;
    std::fs::write(&path, &changed).unwrap();
    let (sent, written) = over_a_socket(&world).await;
    written.unwrap();
    assert!(sent.len() == all.len() && sent != all && sent[..500_000] == changed[..500_000]);
    world.restart().await;
    let (sent, written) = over_a_socket(&world).await;
    assert!(sent.is_empty() && written.unwrap_err().to_string().contains("does not match"));
}

#[tokio::test]
async fn the_rest_of_a_page_sent_in_part_is_read() {
    let (world, _folder, _) = far_behind(1 << 20).await;
    let limits = ReadLimits { bytes_max: 1 << 20, at_least_one: true };
    let fetched = world.partition().fetch(0, limits, Isolation::ReadUncommitted).await.unwrap();
    let mut pages = fetched.in_files.into_iter().next().unwrap();
    let (whole, size) = (pages.clone().take().unwrap().unwrap(), pages.size_bytes());
    pages.sent(1_000);
    assert_eq!((pages.known().unwrap().1.start, pages.size_bytes()), (1_000, size - 1_000));
    pages.sent(0);
    assert!(pages.known().is_none(), "it did not work");
    assert!(pages.take().unwrap().unwrap() == whole[1_000..]);
    assert_eq!(
        (pages.known().unwrap().1.start, pages.size_bytes()),
        (whole.len() as u64, size - whole.len())
    );
}

#[tokio::test]
async fn a_truncated_file_ends_the_connection_and_the_next_fetch_fails() {
    let (world, folder, _) = far_behind(1 << 20).await;
    let all = over_a_socket(&world).await.0;
    std::fs::File::options()
        .write(true)
        .open(first_object(&world, &folder))
        .unwrap()
        .set_len(300_000)
        .unwrap();
    let (sent, written) = over_a_socket(&world).await;
    assert!(written.unwrap_err().to_string().contains("is corrupt"));
    assert!(sent.len() <= 300_000 && all.starts_with(&sent));
    let limits = ReadLimits { bytes_max: 1 << 20, at_least_one: true };
    let intact =
        world.partition().fetch(0, limits, Isolation::ReadUncommitted).await.unwrap().batches.concat();
    let end = towpath_wire::batch::views(&intact).flatten().last().unwrap().next_offset();
    let next = world.partition().fetch(end, limits, Isolation::ReadUncommitted).await;
    assert!(matches!(next, Err(ReadError::Damaged { .. })), "{next:?}");
}

#[tokio::test]
async fn reads_share_the_disk_while_producers_write() {
    let (world, _folder, _) = far_behind(0).await;
    let limits = ReadLimits { bytes_max: 1 << 20, at_least_one: true };
    let shares = async || {
        let fetched = world.partition().fetch(0, limits, Isolation::ReadUncommitted).await.unwrap();
        assert!(!fetched.in_files.is_empty());
        fetched.in_files.iter().all(FilePages::shares_disk)
    };
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(1)).await;
    assert!(!shares().await, "no append for a second");
    tokio::time::resume();
    world.partition().append(batch(&["one more"]), Origin::Client).unwrap().durable.await.unwrap();
    assert!(shares().await, "an append a moment ago");
}
