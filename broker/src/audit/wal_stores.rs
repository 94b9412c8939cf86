//! Accounts for the objects in the separate WAL stores that the metadata names.

use futures::TryStreamExt;

use super::account::{Listed, Listing, slot_of, unknown};
use super::{AuditError, Finding, FindingKind};
use crate::metadata::Image;
use crate::storage::Stores;

pub(super) async fn check(
    stores: &Stores,
    image: &Image,
    listing: &mut Listing,
) -> Result<Vec<Finding>, AuditError> {
    let mut findings = Vec::new();
    for (node_id, wal) in image.wals.iter() {
        if let (Some(url), None) = (&wal.stores.current, wal.sealed_by)
            && !stores.has_wal(url, wal.wal_id).await.map_err(AuditError::Store)?
        {
            let what = format!("this store does not contain the WAL of broker {node_id}");
            findings.push(Finding::of(FindingKind::Missing, url, what));
        }
    }
    for url in image.wal_stores() {
        if !stores.is_claimed(&url, image.store_id).await.map_err(AuditError::Store)? {
            continue;
        }
        let mut objects = stores.at(Some(&url)).await.map_err(AuditError::Store)?.list(None);
        while let Some(found) =
            objects.try_next().await.map_err(|error| AuditError::store(format!("{url}: {error}")))?
        {
            let name = found.location.as_ref();
            let class = match name.split('/').collect::<Vec<_>>()[..] {
                ["wal", node_id, epoch, slot] => match (node_id.parse(), epoch.parse(), slot.parse()) {
                    (Ok(node_id), Ok(epoch), Ok(slot)) => Some(slot_of(image, node_id, epoch, slot)),
                    _ => None,
                },
                ["wal-owner" | "wal-claim"] | ["wal-ids", _] => Some("identities of WAL stores"),
                ["probe", _, ..] => Some("start-up probes"),
                _ => None,
            };
            let (what, finding) =
                class.map_or_else(|| unknown(&format!("{url}/{name}")), |what| (what, None));
            listing.count(what, Listed { size_bytes: found.size, old: false });
            findings.extend(finding);
        }
    }
    Ok(findings)
}
