//! The broker on stores that speak S3: which hold its data, which it refuses, what it says when one does not
//! answer, and what it keeps when stores, networks, disks and the broker itself fail.

mod cloud;
mod cloud_setups;
mod conformance;
mod crashes;
mod faults;
mod full_disk;
mod kafkajs;
mod lifecycle;
mod lost_coordinator;
mod start;
mod two_brokers;
mod versioning;

use towpath_tests::prerequisites::{report_skipped, skip_reason};
use towpath_tests::stores::StoreKind;

/// Whether a store of this kind can be started here. If not, the calling test is reported as skipped.
fn available(kind: StoreKind) -> bool {
    skip_reason(kind.needs().iter().copied()).inspect(|reason| report_skipped(reason)).is_none()
}
