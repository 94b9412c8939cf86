//! A local folder as an object store. Large objects are written with direct I/O, so that they do not evict
//! what is read from the page cache, and in pieces, so that other writes wait for one piece at most.
//! Everything else is `object_store`'s own.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path as FilePath, PathBuf};

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, PutMode,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, RenameOptions, Result,
};
use parking_lot::Mutex;
use rustix::fs::{OFlags, fcntl_setfl};

use crate::write_pace::{PIECE_BYTES_MAX as PIECE_BYTES, PacedWrite, WritePace};

/// Direct I/O needs the buffer's address, the file offset and the size to be multiples of the disk's block
/// size. No disk has larger blocks.
const ALIGNMENT: usize = 4096;

/// The root of a volume has this folder, which only the superuser can read.
pub(crate) const LOST_AND_FOUND: &str = "lost+found";

#[derive(Debug)]
pub(super) struct Folder {
    files: LocalFileSystem,
    root: PathBuf,
    /// The device and the inode of the root.
    identity: (u64, u64),
    /// Keeps the file system busy, so that only a forced or lazy unmount succeeds.
    _opened: File,
    /// The conditional puts that have not succeeded. Their writers read the object back to learn the outcome,
    /// but a file is visible before its directory entry is durable.
    in_doubt: Mutex<BTreeSet<Path>>,
}

impl Folder {
    /// Objects in `folder`, which must exist. Every put syncs the file and its directory entry.
    pub fn new(folder: &FilePath) -> Result<Folder> {
        let files = LocalFileSystem::new_with_prefix(folder)?.with_fsync(true);
        let opened = File::open(folder).map_err(failed)?;
        let identity = opened.metadata().map(|root| (root.dev(), root.ino())).map_err(failed)?;
        Ok(Folder { files, root: folder.to_owned(), identity, _opened: opened, in_doubt: Mutex::default() })
    }

    /// `LocalFileSystem` would create a missing root again, or write to the disk below a mount point, where
    /// no recovery looks.
    async fn check_root(&self) -> Result<()> {
        let is_replaced = match tokio::fs::metadata(&self.root).await {
            // A file in its place fails each request by itself.
            Ok(found) => found.is_dir() && (found.dev(), found.ino()) != self.identity,
            Err(error) if error.kind() == ErrorKind::NotFound => true,
            Err(error) => return Err(failed(error)),
        };
        if is_replaced {
            let root = self.root.display();
            return Err(failed(io::Error::other(format!(
                "{root} was unmounted, moved or replaced; restore it, and restart this process"
            ))));
        }
        Ok(())
    }

    /// Accepts a synced object, unless the root was replaced during its put.
    async fn confirm(&self, location: &Path) -> Result<()> {
        self.check_root().await?;
        self.in_doubt.lock().remove(location);
        Ok(())
    }
}

fn failed(error: io::Error) -> Error {
    Error::Generic { store: "folder", source: error.into() }
}

fn sync_parent(path: &FilePath) -> io::Result<()> {
    File::open(path.parent().unwrap_or(path))?.sync_all()
}

/// Writes an object with direct I/O to a temporary file, then renames it to `path`.
fn put_directly(path: &FilePath, payload: &PutPayload, pace: Option<&WritePace>) -> io::Result<()> {
    let (file, staged) = stage(path)?;
    // Not as a flag of `open`: where direct I/O is not supported, that fails but still creates the file.
    let direct = fcntl_setfl(&file, OFlags::DIRECT).map_err(io::Error::from);
    let put = direct.and_then(|()| write_pieces(&file, payload, pace)).and_then(|()| {
        file.sync_all()?;
        drop(file);
        fs::rename(&staged, path)?;
        sync_parent(path)
    });
    put.inspect_err(|_| drop(fs::remove_file(&staged)))
}

/// A new temporary file beside `path`, named as `object_store` names its own, so that
/// [`crate::remove_incomplete_uploads`] finds both.
fn stage(path: &FilePath) -> io::Result<(File, PathBuf)> {
    let mut options = OpenOptions::new();
    options.write(true).create_new(true);
    let mut number = 1;
    loop {
        let mut staged = path.as_os_str().to_owned();
        staged.push(format!("#{number}"));
        match options.open(&staged) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => number += 1,
            opened => return Ok((opened?, staged.into())),
        }
    }
}

fn write_pieces(file: &File, payload: &PutPayload, pace: Option<&WritePace>) -> io::Result<()> {
    let mut memory = vec![0; PIECE_BYTES + ALIGNMENT];
    let start = memory.as_ptr().align_offset(ALIGNMENT);
    let buffer = &mut memory[start..start + PIECE_BYTES];
    let mut paced = pace.map(WritePace::begin);
    let mut next_piece = || paced.as_mut().map_or(PIECE_BYTES, PacedWrite::blocking_next_piece);
    let (mut piece_bytes, mut filled, mut position) = (next_piece(), 0, 0);
    for mut chunk in payload.iter().map(Bytes::as_ref) {
        while !chunk.is_empty() {
            let (now, rest) = chunk.split_at(chunk.len().min(piece_bytes - filled));
            buffer[filled..filled + now.len()].copy_from_slice(now);
            (filled, chunk) = (filled + now.len(), rest);
            if filled == piece_bytes {
                file.write_all_at(&buffer[..filled], position)?;
                (position, filled, piece_bytes) = (position + filled as u64, 0, next_piece());
            }
        }
    }
    // The last piece is padded to full blocks; then the file is truncated to its size.
    file.write_all_at(&buffer[..filled.next_multiple_of(ALIGNMENT)], position)?;
    file.set_len(position + filled as u64)
}

#[async_trait::async_trait]
impl ObjectStore for Folder {
    async fn put_opts(&self, location: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        self.check_root().await?;
        if matches!(options.mode, PutMode::Create) {
            self.in_doubt.lock().insert(location.clone());
            let put = self.files.put_opts(location, payload, options).await?;
            return self.confirm(location).await.map(|()| put);
        }
        let large = payload.content_length() >= PIECE_BYTES;
        if large && matches!(options.mode, PutMode::Overwrite) && options.attributes.is_empty() {
            let (path, same) = (self.files.path_to_filesystem(location)?, payload.clone());
            let pace = options.extensions.get::<WritePace>().cloned();
            match tokio::task::spawn_blocking(move || put_directly(&path, &same, pace.as_ref())).await? {
                Ok(()) => {
                    return Ok(PutResult { e_tag: None, version: None, extensions: Default::default() });
                }
                // No direct I/O on this file system, or a missing folder: `LocalFileSystem` handles both.
                Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::NotFound) => {}
                Err(error) => return Err(failed(error)),
            }
        }
        self.files.put_opts(location, payload, options).await
    }

    async fn put_multipart_opts(
        &self,
        location: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.files.put_multipart_opts(location, options).await
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        let found = self.files.get_opts(location, options).await?;
        let is_in_doubt = self.in_doubt.lock().contains(location);
        if is_in_doubt {
            let path = self.files.path_to_filesystem(location)?;
            tokio::task::spawn_blocking(move || sync_parent(&path)).await?.map_err(failed)?;
            self.confirm(location).await?;
        }
        Ok(found)
    }

    async fn get_ranges(&self, location: &Path, ranges: &[Range<u64>]) -> Result<Vec<Bytes>> {
        self.files.get_ranges(location, ranges).await
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        self.files.delete_stream(locations)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        if prefix.is_some_and(|prefix| *prefix != Path::default()) {
            return self.files.list(prefix);
        }
        let files = self.files.clone();
        let listing = async move {
            let mut top = files.list_with_delimiter(None).await?;
            top.common_prefixes.retain(|folder| folder.filename() != Some(LOST_AND_FOUND));
            let nested = stream::iter(top.common_prefixes).flat_map(move |folder| files.list(Some(&folder)));
            Ok::<_, Error>(stream::iter(top.objects).map(Ok).chain(nested))
        };
        stream::once(listing).try_flatten().boxed()
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        self.files.list_with_offset(prefix, offset)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.files.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.files.copy_opts(from, to, options).await
    }

    async fn rename_opts(&self, from: &Path, to: &Path, options: RenameOptions) -> Result<()> {
        self.files.rename_opts(from, to, options).await
    }
}

impl std::fmt::Display for Folder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.files.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use object_store::ObjectStoreExt;

    use super::*;

    fn names(folder: &FilePath) -> Vec<String> {
        let entries = fs::read_dir(folder).unwrap();
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
    }

    #[tokio::test]
    async fn nothing_is_acknowledged_while_the_root_is_missing_or_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let (root, away) = (folder.path().join("wal"), folder.path().join("away"));
        fs::create_dir(&root).unwrap();
        let (store, slot) = (Folder::new(&root).unwrap(), Path::from("slot"));
        let put = || store.put_opts(&slot, "records".into(), PutMode::Create.into());
        fs::rename(&root, &away).unwrap();
        put().await.unwrap_err();
        fs::create_dir(&root).expect("the put has not created the root");
        put().await.unwrap_err();
        // A put that was already in progress lands in the wrong folder.
        store.in_doubt.lock().insert(slot.clone());
        fs::write(root.join("slot"), "records").unwrap();
        assert!(store.get(&slot).await.unwrap_err().to_string().contains("was unmounted"));
        fs::remove_dir_all(&root).unwrap();
        fs::rename(&away, &root).unwrap();
        put().await.unwrap();
        assert!(store.in_doubt.lock().is_empty());
    }

    #[tokio::test]
    async fn a_listing_omits_the_recovery_folder_of_a_volume() {
        let folder = tempfile::tempdir().unwrap();
        let store = Folder::new(folder.path()).unwrap();
        for name in ["a", "b/c/d", "lost+found/12"] {
            store.put(&Path::from(name), "content".into()).await.unwrap();
        }
        let listed = store.list(None).map_ok(|object| object.location.to_string());
        assert_eq!(listed.try_collect::<Vec<_>>().await.unwrap(), ["a", "b/c/d"]);
    }

    #[tokio::test]
    async fn large_objects_of_every_size_read_back_and_leave_no_temporary_file() {
        let folder = tempfile::tempdir().unwrap();
        let store = Folder::new(folder.path()).unwrap();
        let object = Path::from("segments/a");
        store.put(&object, "small: it creates the folder".into()).await.unwrap();
        let content: Vec<u8> = (0..2 * PIECE_BYTES + 5_000).map(|at| (at / 3 + at / 4096) as u8).collect();
        let content = Bytes::from(content);
        for size in
            [PIECE_BYTES, PIECE_BYTES + 1, 2 * PIECE_BYTES - 1, 2 * PIECE_BYTES + ALIGNMENT, content.len()]
        {
            let mut rest = content.slice(..size);
            let chunks =
                std::iter::from_fn(|| (!rest.is_empty()).then(|| rest.split_to(rest.len().min(130_001))));
            let mut options = PutOptions::default();
            if size % 2 == 1 {
                let pace = WritePace::default();
                pace.appended(1);
                options.extensions.insert(pace);
            }
            store.put_opts(&object, chunks.collect(), options).await.unwrap();
            let read = store.get(&object).await.unwrap().bytes().await.unwrap();
            assert!(read == content[..size], "{size} bytes");
            assert_eq!(names(&folder.path().join("segments")), ["a"]);
        }
    }

    #[tokio::test]
    async fn a_large_put_ignores_leftovers_of_another_and_leaves_nothing_when_it_fails() {
        let folder = tempfile::tempdir().unwrap();
        let store = Folder::new(folder.path()).unwrap();
        let large = || PutPayload::from(vec![7; PIECE_BYTES]);
        store.put(&Path::from("new/folder/a"), large()).await.unwrap();
        let under = folder.path().join("new/folder");
        // Another put of the same object is running, or was when the process ended.
        File::create(under.join("a#1")).unwrap();
        store.put(&Path::from("new/folder/a"), large()).await.unwrap();
        fs::create_dir_all(under.join("taken/by")).unwrap();
        store.put(&Path::from("new/folder/taken"), large()).await.unwrap_err();
        let mut left = names(&under);
        left.sort();
        assert_eq!(left, ["a", "a#1", "taken"]);
    }
}
