//! Backups of a running or stopped cluster, and their restore as a new cluster.
//!
//! `create` and `restore` run in a command, which needs access only to the two stores. `controller` and `cut`
//! run in the brokers.

mod catalog;
pub(crate) mod controller;
mod copy;
mod create;
pub(crate) mod cut;
mod expiry;
mod location;
mod pacing;
mod pin;
mod restore;
mod segments;
mod service_files;
mod verify;

pub(crate) use catalog::list_backups;
pub use catalog::{Backup, find_backup, has_backups};
pub use copy::Progress;
pub(crate) use create::COMMAND_POLLING;
pub use create::{BackupOptions, Created, create, destinations, forget, record_failure};
pub use location::Location;
pub(crate) use pin::{Pin, is_pin};
pub use restore::{Expiring, Restored, restore};
pub use segments::backup_key;
pub use verify::{Verified, verify};
