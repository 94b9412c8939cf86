//! `towpath broker restore`: makes a new cluster from a backup, or brings back a deleted topic.

mod topic;

use clap::Args;
use tokio::sync::watch;
use towpath_api::exit;
use towpath_broker::backup::{Progress, Restored, find_backup, restore};
use towpath_env::Problem;
use towpath_plans::model::{format_count, format_size};

use super::stores::{self, parse_url};
use crate::failure::ExitResult;
use crate::output::Output;
use crate::rendered::sanitized;

/// Arguments of `towpath broker restore`.
#[derive(Args)]
pub struct Arguments {
    /// The store to restore into, as a URL or a folder: an empty one for --from, or the cluster's own for --topic
    #[arg(long, value_name = "URL", value_parser = parse_url)]
    store: String,
    /// Where the backups are kept
    #[arg(long, value_name = "URL", value_parser = parse_url, required_unless_present = "topic")]
    from: Option<String>,
    /// The backup's name, or the start of it, such as 2027-01-31 [default: the newest backup]
    #[arg(long, value_name = "NAME")]
    backup: Option<String>,
    /// Restore this deleted topic, given by its name or ID, which needs no backup
    #[arg(long, value_name = "NAME", conflicts_with_all = ["from", "backup"])]
    topic: Option<String>,
    /// If another topic now has the name, delete that topic, which then can be restored too
    #[arg(long, requires = "topic", conflicts_with = "from")]
    replace: bool,
    /// Print one JSON document instead of text
    #[arg(long)]
    pub json: bool,
}

pub async fn run(arguments: Arguments, output: &Output) -> ExitResult {
    if let Some(name) = &arguments.topic {
        stores::require_existing(&arguments.store)?;
        let store = stores::open_broker_store(&arguments.store).await?;
        return topic::run(&store, name, arguments.replace, output).await;
    }
    let from = arguments.from.unwrap_or_default();
    stores::require_existing(&from)?;
    stores::require_separate(&arguments.store, &from)?;
    let from = stores::open_backups(&from).await?;
    let backup = find_backup(&from, &arguments.backup.unwrap_or_default()).await.map_err(stores::failed)?;
    let original = stores::open_if_present(&backup.store, stores::open_broker_store).await;
    let store = stores::open_broker_store(&arguments.store).await?;
    let (progress, observed) = watch::channel(Progress::default());
    let waiting = sanitized(&format!("restoring {}", backup.name));
    let restoring = restore(&from, backup, &store, original.as_ref(), progress);
    let restored = stores::with_progress(restoring, observed, &waiting).await.map_err(stores::failed)?;
    output.result(&text_of(&restored, &store.url), &restored)?;
    Ok(if restored.damaged.is_empty() { exit::DONE } else { exit::DIFFERENCES })
}

fn text_of(Restored { backup, cluster_id, progress, links, damaged }: &Restored, store: &str) -> String {
    let verdict = if damaged.is_empty() { "restored" } else { "partly restored" };
    let (topics, size) = (format_count(backup.topics, "topic"), format_size(progress.total_bytes));
    let mut paragraphs =
        vec![format!("{verdict} {} ({topics}, {size}) as cluster {cluster_id}", backup.name)];
    let mut problems = Vec::new();
    if *cluster_id == backup.cluster_id {
        paragraphs.push(
            "the cluster keeps its ID, because it has not run since the backup; never start the old store"
                .into(),
        );
    } else {
        paragraphs.push(
            "the cluster has a new ID, and lacks what was written after the backup; restart its clients"
                .into(),
        );
        problems.extend(links.first().map(|first| {
            Problem::new(
                format!(
                    "the migration of {} was not complete, such as {first}",
                    format_count(links.len(), "link")
                ),
                "if the original cluster is lost, run `towpath rollback FAMILY --target-lost --target-is-stopped`",
            )
        }));
    }
    problems.extend(damaged.first().map(|first| {
        Problem::new(
            format!(
                "the backup lacks an intact copy of {}, such as {first}",
                format_count(damaged.len(), "object")
            ),
            format!(
                "if the original store exists, back it up to a new destination; or run `towpath broker audit --store {store}` for the lost offsets"
            ),
        )
    }));
    paragraphs.extend(problems.iter().map(|problem| format!("{problem:#}")));
    paragraphs.push("if the linking service shared the old store, change its `store` too".into());
    paragraphs.push(format!("next: start the brokers with empty data folders and --store {store}"));
    paragraphs.iter().map(|text| sanitized(text)).collect::<Vec<_>>().join("\n\n")
}
