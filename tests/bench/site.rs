//! Where the brokers of a scenario keep their data.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Result, ensure};
use towpath_tests::folder::Folder;

use super::contender::Settings;
use super::distant::Distant;

const CAPPED_MB_S: u32 = 350;
const ROUND_TRIP: Duration = Duration::from_millis(20);

/// Scenarios of one site share their brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Site {
    /// The temporary folder, with the write-ahead log and the store that the options name.
    Local,
    /// A disk with a throughput limit.
    CappedDisk,
    /// SeaweedFS behind a delay, with this type of write-ahead log. Apache Kafka does not run here.
    S3 { wal: &'static str },
}

/// What a site needs while its scenarios run. Must outlive its brokers.
pub struct Provided {
    /// Where the brokers' folders are created.
    pub parent: PathBuf,
    _disk: Option<CappedDisk>,
    _store: Option<Distant>,
    _folders: [Folder; 2],
}

impl Site {
    /// Sets the site up, and changes `settings` so that brokers use it.
    pub async fn provide(self, settings: &mut Settings) -> Result<Provided> {
        let folder = Folder::new("towpath-bench-site-")?;
        // A remote store does not share a disk with the broker.
        let memory = Folder::new_in(Path::new("/dev/shm"), "towpath-bench-store-")?;
        let (mut parent, mut disk, mut store) = (folder.path().to_owned(), None, None);
        match self {
            Site::Local => {}
            Site::CappedDisk => {
                disk = Some(CappedDisk::mount(&folder)?);
                parent.push("disk");
                (settings.wal, settings.store) = ("disk".to_owned(), None);
            }
            Site::S3 { wal } => {
                settings.use_store(store.insert(Distant::start(memory.path(), ROUND_TRIP).await?));
                settings.wal = wal.to_owned();
            }
        }
        Ok(Provided { parent, _disk: disk, _store: store, _folders: [folder, memory] })
    }
}

/// The script that keeps the disk mounted until its input ends, which also happens if this process is killed.
struct CappedDisk(Child);

impl CappedDisk {
    fn mount(folder: &Folder) -> Result<CappedDisk> {
        let mut command = Command::new(towpath_tests::cache::repository().join("tests/bench/capped-disk"));
        command.arg(folder.path()).arg(CAPPED_MB_S.to_string());
        let mut disk = CappedDisk(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?);
        let line =
            disk.0.stdout.take().and_then(|output| BufReader::new(output).lines().next()).transpose()?;
        ensure!(
            line.as_deref() == Some("mounted"),
            "cannot mount the capped disk; fix: run as root with qemu-storage-daemon and nbdfuse installed, or pass --skip capped"
        );
        Ok(disk)
    }
}

impl Drop for CappedDisk {
    fn drop(&mut self) {
        drop(self.0.stdin.take());
        // The script has reported its own errors.
        let _ = self.0.wait();
    }
}
