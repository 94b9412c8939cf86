//! Recognizes the catalogs of AWS, whose documented limits go beyond Iceberg's REST protocol.

use super::{RestAuth, RestSettings};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Aws {
    /// Glue with an ordinary bucket. It assigns no location to a table.
    Glue,
    /// A table bucket, through its own endpoint or through Glue's. Its objects cannot be listed or deleted.
    S3Tables,
}

impl Aws {
    /// Other catalogs, such as SeaweedFS, use the signing name `s3tables` without having the limits of a
    /// table bucket.
    pub(super) fn of(settings: &RestSettings) -> Option<Aws> {
        let RestAuth::SigV4 { service, .. } = &settings.auth else { return None };
        let warehouse = settings.warehouse.as_deref().unwrap_or_default();
        match service.as_str() {
            "glue" if warehouse.contains("s3tablescatalog") => Some(Aws::S3Tables),
            "glue" => Some(Aws::Glue),
            "s3tables" if warehouse.starts_with("arn:aws") => Some(Aws::S3Tables),
            _ => None,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Aws::Glue => "Glue",
            Aws::S3Tables => "S3 Tables",
        }
    }

    /// The catalog rejects every request for a table with a larger metadata file, even one that would expire
    /// snapshots.
    pub fn metadata_bytes_max(self) -> u64 {
        match self {
            Aws::Glue => 20_000_000,
            Aws::S3Tables => 50_000_000,
        }
    }

    /// The size of the metadata at which a table has an alarm.
    pub fn metadata_bytes_alarm(self) -> u64 {
        self.metadata_bytes_max() / 5 * 4
    }
}
