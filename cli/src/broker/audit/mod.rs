//! `towpath broker audit`: accounts for every object in a broker's store, and repairs damage.

mod backups;

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::time::Duration;

use clap::Args;
use towpath_api::exit;
use towpath_broker::audit::{Audit, AuditError, Finding, FindingKind, Options, accept_loss, audit, repair};
use towpath_env::Env;
use towpath_linker_base::cluster::brokers::offsets_text;

use super::destinations::{self, Destinations};
use super::status::dead_bytes_text;
use super::stores;
use crate::failure::{ExitResult, Failure};
use crate::output::Output;
use crate::show;

/// How many findings the text shows; `--json` has all.
const SHOWN_MAX: usize = 50;

/// Arguments of `towpath broker audit`.
#[derive(Args)]
pub struct Arguments {
    /// The broker's object store: file:///DIR, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or
    /// az://CONTAINER/PREFIX; or a destination of backups, to verify all of them
    #[arg(long, value_name = "URL", value_parser = stores::parse_url)]
    store: String,
    /// Also read every segment in full and verify its checksums
    #[arg(long)]
    checksums: bool,
    /// Repair missing and corrupt objects from this destination of `broker backup`, and from the store's other
    /// destinations; when auditing backups, from this store
    #[arg(long, value_name = "URL", value_parser = stores::parse_url)]
    repair_from: Option<String>,
    /// Give up the lost offsets for good, so that consumers continue after them; COUNT is their number, as
    /// the audit has printed it
    #[arg(long, value_name = "COUNT")]
    accept_loss: Option<u64>,
    /// The broker's storage.delete_grace_ms; an object that is unreferenced for twice as long is reported as
    /// an orphan
    #[arg(long, value_name = "MS", default_value_t = 600_000)]
    grace_ms: u64,
    /// Print one JSON document instead of text
    #[arg(long)]
    pub json: bool,
}

/// Audits the store; findings end with the exit code of differences.
pub async fn run(arguments: Arguments, output: &Output) -> ExitResult {
    stores::require_existing(&arguments.store)?;
    let audited = match audit_store(&arguments).await {
        Ok(audited) => audited,
        Err(failure) => match destinations::open(&arguments.store).await {
            Some(destination) => return backups::run(&destination, &arguments, output).await,
            None => return Err(failure),
        },
    };
    let text =
        text_of(&audited, Env::real().now_ms(), output.has_colours()) + &damage_text(&audited, &arguments);
    output.result(&text, &audited)?;
    Ok(if audited.findings.is_empty() { exit::DONE } else { exit::DIFFERENCES })
}

async fn audit_store(arguments: &Arguments) -> Result<Audit, Failure> {
    let store = stores::open_broker_store(&arguments.store).await?;
    let options =
        Options { checksums: arguments.checksums, grace: Duration::from_millis(arguments.grace_ms) };
    if arguments.repair_from.is_none() && arguments.accept_loss.is_none() {
        return audit(store.store, store.env, options).await.map_err(|error| {
            let kind = if matches!(error, AuditError::NoCluster) { "caller" } else { "store" };
            Failure::new(kind, error.problem(), exit::FAILED)
        });
    }
    let named = arguments.repair_from.as_deref();
    let Destinations { opened: destinations, unreadable } = Destinations::open(&store, named).await?;
    // With --repair-from, the previous audit has named the other destinations that it could not search.
    let blocking = unreadable.iter().find(|url| named.is_none_or(|named| named == *url));
    if let Some(url) = blocking.filter(|_| arguments.accept_loss.is_some_and(|count| count > 0)) {
        return Err(Failure::caller(
            format!("this store has backups in {url}, but they cannot be found, so no offset was given up"),
            format!(
                "mount that destination or correct its credentials; if it is lost, run `towpath broker backup --store {} \
                 --to {url} --forget`",
                store.url
            ),
        ));
    }
    let audited = match arguments.accept_loss {
        Some(count) => accept_loss(&store, &destinations, count, options).await,
        None => repair(&store, &destinations, options).await,
    };
    let mut audited = audited.map_err(stores::failed)?;
    if audited.lost_offsets > 0 {
        audited
            .unsearched
            .extend(unreadable.iter().map(|url| format!("{url}, where no backup can be found")));
    }
    Ok(audited)
}

fn text_of(audit: &Audit, now_ms: i64, colours: bool) -> String {
    let checked =
        if audit.checksums { "every byte" } else { "trailers and footers; --checksums reads every byte" };
    let verdict = match audit.findings.len() {
        0 => "clean".to_owned(),
        findings => show::counted(findings as u64, "finding"),
    };
    let mut table = show::table(&["OBJECTS", "BYTES", "WHAT"], colours);
    for account in &audit.accounts {
        table.add_row([show::count(account.objects), show::count(account.bytes), account.label().to_owned()]);
    }
    show::numbers(&mut table, &[0, 1]);
    let mut text = format!(
        "{verdict}: cluster {}, {} in {}, metadata up to entry {}; read: {checked}\n\n{table}\n",
        audit.cluster_id,
        show::counted(audit.ranges, "range"),
        show::counted(audit.partitions, "partition"),
        audit.metadata_version,
    );
    let age_ms = audit.dead_since_ms.map(|since_ms| now_ms.saturating_sub(since_ms).max(0) as u64);
    let _ = writeln!(text, "\n{}", dead_bytes_text(audit.dead_bytes, age_ms));
    for node_id in &audit.open_disk_wals {
        let _ = write!(
            text,
            "\n! broker {node_id} is running or has crashed, so its disk WAL may have records that this store lacks\n  \
             fix: copy this store only with `towpath broker backup`, which includes those records"
        );
    }
    for finding in audit.findings.iter().take(SHOWN_MAX) {
        // A string takes everything.
        let _ = write!(text, "\n{}", finding_text(finding));
    }
    if audit.findings.len() > SHOWN_MAX {
        let _ = write!(text, "\n… and {} more; --json shows all", audit.findings.len() - SHOWN_MAX);
    }
    text
}

/// What was repaired, accepted and lost, and the commands that end the remaining damage.
fn damage_text(audit: &Audit, arguments: &Arguments) -> String {
    let mut text = String::new();
    if !audit.repaired.is_empty() {
        let _ = write!(text, "\nrepaired: {}", show::counted(audit.repaired.len() as u64, "object"));
    }
    for (label, gaps) in [("accepted gap", &audit.accepted_gaps), ("lost", &audit.lost)] {
        for gap in gaps.iter().take(SHOWN_MAX) {
            let _ = write!(text, "\n{label}: {}", offsets_text(gap));
        }
        if gaps.len() > SHOWN_MAX {
            let _ = write!(text, "\n… and {} more; --json shows all", gaps.len() - SHOWN_MAX);
        }
    }
    let checksums = if audit.checksums { " --checksums" } else { "" };
    let command = format!("towpath broker audit --store {}{checksums}", arguments.store);
    let fixes: BTreeSet<_> = audit.findings.iter().filter_map(|finding| fix_of(finding, &command)).collect();
    for fix in fixes {
        let _ = write!(text, "\n\n{fix}");
    }
    // Before a hole, the metadata still refers to objects that were deleted rightly.
    if audit.damaged_objects == 0 || audit.findings.iter().any(|finding| finding.kind == FindingKind::LogHole)
    {
        return text;
    }
    let count = audit.lost_offsets;
    let lost = show::counted(count, "offset");
    let advice = match (&arguments.repair_from, audit.destinations.first()) {
        (Some(url), _) if audit.unsearched.is_empty() => format!(
            "no backup has an intact copy of {lost}\n  fix: try destinations that this store does not know, or accept \
             the loss: {command} --repair-from {url}"
        ),
        (Some(url), _) => format!(
            "the searched backups have no intact copy of {lost}; not searched: {}\n  fix: get access to them, and \
             run the command again\n  to do without them: {command} --repair-from {url}",
            audit.unsearched.join("; ")
        ),
        (None, _) if count == 0 => {
            format!("no record is lost, and the damaged objects can be rebuilt\n  fix: {command}")
        }
        (None, Some(url)) => {
            return format!("{text}\n\n{lost} cannot be read\n  fix: {command} --repair-from {url}");
        }
        (None, None) => format!(
            "{lost} cannot be read\n  fix: {command} --repair-from BACKUPS\n  without a backup: {command}"
        ),
    };
    format!("{text}\n\n{advice} --accept-loss {count}")
}

/// The fix of damage outside the segments and their index.
fn fix_of(finding: &Finding, command: &str) -> Option<String> {
    if finding.kind == FindingKind::Checkpoint {
        Some(format!(
            "no metadata is lost, and the checkpoint can be rebuilt\n  fix: {command} --accept-loss 0"
        ))
    } else if finding.kind == FindingKind::LogHole && finding.object.starts_with("segments/") {
        Some(
            "the metadata log ends too early, so this audit is incomplete\n  fix: put the newest state of the folder \
             `metadata` back, or make a new cluster with `towpath broker restore`"
                .to_owned(),
        )
    } else if finding.kind == FindingKind::LogHole {
        Some(format!(
            "an entry of the metadata log is missing, so this audit is incomplete\n  fix: put it back from its spare: \
             {command} --accept-loss 0"
        ))
    } else if finding.kind == FindingKind::Orphan {
        Some(
            "the daily sweep deletes orphans, unless they are very many or have records that the metadata lacks\n  fix: if \
             `towpath broker status` shows that the sweep fails, and this store is a partial or old copy, stop the \
             brokers and copy it again; if it is not, move the orphans out of the store"
                .to_owned(),
        )
    } else if finding.object.starts_with("snapshots/")
        && matches!(finding.kind, FindingKind::Missing | FindingKind::Snapshot)
    {
        Some(
            "no record is lost with the producer state\n  fix: wait five minutes for its broker to store it again, or \
             start that broker"
                .to_owned(),
        )
    } else {
        None
    }
}

/// A finding on two lines.
fn finding_text(finding: &Finding) -> String {
    let kind = serde_json::to_value(finding.kind).ok();
    let kind = kind.as_ref().and_then(|kind| kind.as_str()).unwrap_or("finding").to_owned();
    let mut place = finding.object.clone();
    if let (Some(topic), Some(partition)) = (&finding.topic, finding.partition) {
        let _ = write!(place, " ({topic}-{partition}");
        if let Some((first, last)) = finding.offsets {
            let _ = write!(place, ", offsets {first} to {last}");
        }
        place.push(')');
    }
    format!("{kind}: {place}\n  {}", finding.what)
}

#[cfg(test)]
mod tests {
    use towpath_shared_log::open_store;

    use super::*;

    fn arguments(folder: &std::path::Path) -> Arguments {
        let store = format!("file://{}", folder.display());
        Arguments { store, checksums: true, repair_from: None, accept_loss: None, grace_ms: 0, json: false }
    }

    #[tokio::test]
    async fn a_folder_that_is_not_there_is_not_made() {
        let directory = tempfile::tempdir().unwrap();
        let nowhere = directory.path().join("nowhere");
        let output = Output::new("broker-audit", true);
        let failure = run(arguments(&nowhere), &output).await.unwrap_err();
        assert_eq!((failure.exit_code, failure.kind.as_str()), (exit::FAILED, "caller"));
        assert!(!nowhere.exists());
        let failure = run(arguments(directory.path()), &output).await.unwrap_err();
        assert!(failure.problem.message.contains("no broker metadata"), "{failure}");
    }

    #[tokio::test]
    async fn a_brokers_store_is_clean_and_a_stray_object_ends_with_the_code_of_differences() {
        let directory = tempfile::tempdir().unwrap();
        let store = format!("file://{}", directory.path().display());
        let opened = open_store(&store).await.unwrap();
        let metadata = towpath_broker::metadata::Metadata::open(opened, Env::real(), 1).await.unwrap();
        metadata.close().await;
        let output = Output::new("broker-audit", true);
        assert_eq!(run(arguments(directory.path()), &output).await.unwrap(), exit::DONE);
        std::fs::write(directory.path().join("stray"), "x").unwrap();
        assert_eq!(run(arguments(directory.path()), &output).await.unwrap(), exit::DIFFERENCES);
    }

    #[test]
    fn a_finding_names_object_topic_partition_and_offsets() {
        let finding = Finding {
            kind: FindingKind::LogHole,
            object: "segments/1".to_owned(),
            topic: Some("views".to_owned()),
            partition: Some(3),
            offsets: Some((5, 9)),
            what: "bytes 0 to 7 do not check".to_owned(),
        };
        let expected = "log-hole: segments/1 (views-3, offsets 5 to 9)\n  bytes 0 to 7 do not check";
        assert_eq!(finding_text(&finding), expected);
    }
}
