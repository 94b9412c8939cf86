//! The diff: reads both sides independently of the mirror, and compares them.
//!
//! [`Diff`] runs over a link; [`Comparison`] is its core, over any two clusters. The deciding half (digests,
//! classification, verdicts) is `towpath_plans::diff`.

mod allowance;
mod bandwidth;
mod batch_reader;
mod bounds;
mod catch_up;
mod client;
mod comparison;
mod decode;
mod decode_legacy;
mod ends;
mod evidence;
mod inspector;
mod jobs;
mod latest;
mod login;
mod metrics;
mod numbering;
mod range_index;
mod reader;
mod record;
mod remote;
mod round;
mod run;
mod session;
mod state;
mod stored;
mod tally;
mod topics;
mod transactions;
mod unmapped;
mod verify;

pub use client::check_login;
pub use client::reader_name;
pub use comparison::{Compared, Comparison, ComparisonLimits, ComparisonSpec, Contents, Found};
pub use login::{HAS_KERBEROS, HAS_OAUTH_EXTENSIONS};
pub use metrics::DiffMetrics;
pub use reader::{PartitionRange, Readers};
pub(crate) use remote::job::CompareJob;
pub use run::{ComparedLink, Diff, TailReport};
pub(crate) use unmapped::PairJob;
