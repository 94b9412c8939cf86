//! `towpath broker backup`: copies a running or stopped cluster to another bucket or folder.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use serde_json::json;
use time::OffsetDateTime;
use time::macros::format_description;
use tokio::sync::watch;
use towpath_api::exit;
use towpath_broker::backup::{BackupOptions, Created, Progress, create, forget, record_failure};
use towpath_plans::model::{format_count, format_rounded, format_size, parse_duration};

use super::stores::{self, parse_url};
use crate::failure::{ExitResult, Failure};
use crate::output::Output;

/// Arguments of `towpath broker backup`.
#[derive(Args)]
pub struct Arguments {
    /// The broker's object store, as a URL or a folder
    #[arg(long, value_name = "URL", value_parser = parse_url, required_unless_present = "config")]
    store: Option<String>,
    /// The broker's configuration file, instead of --store
    #[arg(long, value_name = "FILE", conflicts_with = "store")]
    config: Option<PathBuf>,
    /// Where the backups of this store are kept, as a URL or a folder
    #[arg(long, value_name = "URL", value_parser = parse_url)]
    to: String,
    /// Delete the backups that are older than this, now and in later runs [default: as before at this destination, or 7d]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    keep: Option<u64>,
    /// Make no backup, but record that you no longer use --to, which ends its alerts; once you have deleted its backups,
    /// `erasure check` no longer waits for them
    #[arg(long, conflicts_with = "keep")]
    forget: bool,
    /// Print one JSON document instead of text
    #[arg(long)]
    pub json: bool,
}

pub async fn run(arguments: Arguments, output: &Output) -> ExitResult {
    let url = match &arguments.config {
        Some(path) => {
            let config = super::read_config(path)?;
            let store = config.store.unwrap_or_else(|| config.data.join("store").display().to_string());
            parse_url(&store).map_err(|error| Failure::caller(error, "pass --store"))?
        }
        None => arguments.store.unwrap_or_default(),
    };
    stores::require_existing(&url)?;
    stores::require_separate(&url, &arguments.to)?;
    let store = stores::open_broker_store(&url).await?;
    if arguments.forget {
        let opened = stores::open_if_present(&arguments.to, stores::open_backups).await;
        let is_confirmed = forget(&store, &arguments.to, opened.as_ref()).await.map_err(stores::failed)?;
        let mut text = format!("recorded that {} has no backups any more", arguments.to);
        if !is_confirmed {
            text += "\nnot confirmed: it cannot be listed, so `erasure check` now relies on your deletion";
        }
        output.result(&text, &json!({ "forgotten": arguments.to, "confirmed": is_confirmed }))?;
        return Ok(exit::DONE);
    }
    let destination = stores::open_backups(&arguments.to).await;
    if destination.is_err() {
        // The destination's error matters more.
        let _ = record_failure(&store, &arguments.to).await;
    }
    let destination = destination?;
    let (progress, observed) = watch::channel(Progress::default());
    let options = BackupOptions {
        name: name_at(store.env.now_ms())?,
        keep: arguments.keep.map(Duration::from_millis),
        shares_disk: stores::share_a_disk(&url, &arguments.to),
        progress,
    };
    let created =
        stores::with_progress(create(&store, &destination, options), observed, "waiting for the brokers");
    let created = created.await.map_err(stores::failed)?;
    // A killed backup leaves temporary files in a folder. The next backup repeats a failed removal.
    let _ = towpath_shared_log::remove_incomplete_uploads(&destination.url, &destination.env).await;
    output.result(&text_of(&created, &destination.url), &created)?;
    Ok(if created.damaged.is_empty() { exit::DONE } else { exit::DIFFERENCES })
}

/// Without colons, which some file systems reject.
fn name_at(now_ms: i64) -> anyhow::Result<String> {
    let format = format_description!("[year]-[month]-[day]T[hour][minute][second].[subsecond digits:3]Z");
    Ok(OffsetDateTime::from_unix_timestamp_nanos(i128::from(now_ms) * 1_000_000)?.format(format)?)
}

fn text_of(Created { backup, progress, kept, expired, damaged }: &Created, destination: &str) -> String {
    let verdict = if damaged.is_empty() { "backed up" } else { "partly backed up" };
    let next = match damaged.first() {
        None => format!("to restore it: towpath broker restore --from {destination} --store NEW_STORE"),
        Some(first) => format!(
            "the store has no intact copy of {}, such as {first}; no backup expires until that is resolved\n\
             fix: towpath broker audit --store {} --checksums --repair-from {destination}",
            format_count(damaged.len(), "object"),
            backup.store,
        ),
    };
    format!(
        "{verdict} {} of cluster {} as {}\n\n\
         copied and verified {}; {} were already there\n\
         kept {}, and deleted {expired}; backups here expire after {}\n\n\
         {next}",
        format_count(backup.topics, "topic"),
        backup.cluster_id,
        backup.name,
        format_size(progress.copied_bytes),
        format_size(progress.reused_bytes),
        format_count(kept.len(), "backup"),
        format_rounded(backup.keep_ms.unwrap_or_default().unsigned_abs()),
    )
}
