//! Sets a table aside if the service keeps ending while one of the table's jobs runs.
//!
//! A stack overflow or a lack of memory cannot be caught, and a job meets the same record again after each start. That
//! would stop every mirror for good. So a file counts the starts at which a job's first attempt has not ended.

use std::path::{Path, PathBuf};

use towpath_tables::{Error, Result};

/// One or two such ends can be kills that have nothing to do with the table.
const CRASHES_MAX: u64 = 3;

/// The counts of one table. Each is the length of a file.
pub(super) struct Crashes {
    table: String,
    folder: PathBuf,
}

/// A first attempt. Its end, or a shutdown, resets the count.
pub(super) struct FirstAttempt(PathBuf);

impl Drop for FirstAttempt {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

impl Crashes {
    pub fn new(data: &Path, table: &str) -> Crashes {
        Crashes { table: table.to_owned(), folder: data.join("table-jobs").join(table) }
    }

    /// Counts a crash until the result is dropped. A folder that cannot be written must not stop a table.
    pub fn begin(&self, job: &str) -> Result<FirstAttempt> {
        let file = self.folder.join(job);
        let crashes = file.metadata().map_or(0, |metadata| metadata.len());
        if crashes >= CRASHES_MAX {
            return Err(Error::rejected(
                format!(
                    "the service has ended {crashes} times in a row during this job, so the job is set aside"
                ),
                format!(
                    "find the cause in the service's log, such as a lack of memory, then run `towpath table resume {}`",
                    self.table
                ),
            ));
        }
        let counted = std::fs::create_dir_all(&self.folder)
            .and_then(|()| std::fs::File::create(&file))
            .and_then(|created| created.set_len(crashes + 1));
        if let Err(error) = counted {
            tracing::info!(%error, table = self.table, "cannot count the attempts of a table's job");
        }
        Ok(FirstAttempt(file))
    }

    pub fn reset(&self) {
        let _ = std::fs::remove_dir_all(&self.folder);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_is_set_aside_after_three_crashes_in_a_row_until_a_reset() {
        let data = tempfile::tempdir().unwrap();
        let crashes = Crashes::new(data.path(), "shop.orders");
        let crash = || std::mem::forget(crashes.begin("write").unwrap());
        (0..2).for_each(|_| crash());
        drop(crashes.begin("write").unwrap());
        (0..3).for_each(|_| crash());
        assert!(crashes.begin("write").err().unwrap().fix.contains("towpath table resume shop.orders"));
        assert!(crashes.begin("maintain").is_ok());
        crashes.reset();
        assert!(crashes.begin("write").is_ok());
    }
}
