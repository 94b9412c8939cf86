//! Reads the content of a GET response.

use std::fs::File;
use std::io;
use std::ops::Range;

use bytes::Bytes;
use object_store::{Error as StoreError, GetResult, GetResultPayload};
use rustix::buffer::spare_capacity;
use rustix::io::{Errno, pread};
use towpath_env::Env;

/// The content of a GET response. A file is read into uninitialized memory: `GetResult::bytes` clears it
/// first, which costs as much as the read.
pub(super) async fn content(env: &Env, found: GetResult) -> Result<Bytes, StoreError> {
    let range = found.range.clone();
    match found.payload {
        GetResultPayload::File(file, path) => {
            let read = env.bulk().run_blocking(move || read_at(&file, range)).await;
            let read = read.unwrap_or_else(|ended| Err(io::Error::other(ended)));
            read.map_err(|source| StoreError::Generic {
                store: "file",
                source: format!("read {}: {source}", path.display()).into(),
            })
        }
        GetResultPayload::Stream(_) => found.bytes().await,
    }
}

/// Reads a range of a file into uninitialized memory.
pub(super) fn read_at(file: &File, range: Range<u64>) -> io::Result<Bytes> {
    let length = (range.end - range.start) as usize;
    let mut bytes = Vec::with_capacity(length);
    while bytes.len() < length {
        let next = range.start + bytes.len() as u64;
        match pread(file, spare_capacity(&mut bytes), next) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
    // The allocator may have reserved more than requested, and the file may be longer.
    bytes.truncate(length);
    Ok(Bytes::from(bytes))
}

#[cfg(test)]
mod tests {
    use object_store::local::LocalFileSystem;
    use object_store::path::Path;
    use object_store::{GetOptions, GetRange, ObjectStore, ObjectStoreExt};

    use super::*;

    #[tokio::test]
    async fn a_range_of_a_file_is_read_and_a_truncated_file_is_an_error() {
        let folder = tempfile::tempdir().unwrap();
        let store = LocalFileSystem::new_with_prefix(folder.path()).unwrap();
        let (path, env) = (Path::from("object"), Env::real());
        store.put(&path, "0123456789".into()).await.unwrap();
        let find = async |range| {
            let options = GetOptions { range: Some(range), ..GetOptions::default() };
            store.get_opts(&path, options).await.unwrap()
        };
        assert_eq!(content(&env, find(GetRange::Bounded(2..5)).await).await.unwrap(), "234");
        assert_eq!(content(&env, find(GetRange::Suffix(3)).await).await.unwrap(), "789");
        let found = find(GetRange::Bounded(2..9)).await;
        File::options().write(true).open(folder.path().join("object")).unwrap().set_len(5).unwrap();
        assert!(content(&env, found).await.unwrap_err().to_string().contains("object"));
    }
}
