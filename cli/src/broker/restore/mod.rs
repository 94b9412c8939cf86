//! `towpath broker restore`: makes a new cluster from a backup, or brings back a deleted topic.

mod topic;

use clap::Args;
use tokio::sync::watch;
use towpath_api::exit;
use towpath_broker::audit::repair_restored;
use towpath_broker::backup::{Expiring, Progress, Restored, find_backup, restore};
use towpath_env::Problem;
use towpath_plans::model::{format_count, format_size};

use super::destinations::Destinations;
use super::stores::{self, parse_url};
use crate::failure::ExitResult;
use crate::output::{Output, note};

const NAMED_MAX: usize = 10;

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
    let waiting = format!("restoring {}", backup.name);
    let restoring = restore(&from, backup, &store, original.as_ref(), progress);
    let mut restored = stores::with_progress(restoring, observed, &waiting).await.map_err(stores::failed)?;
    if !restored.damaged.is_empty() {
        note("the backup is damaged; rebuilding its index, and searching the other backups");
        let repaired = async {
            let destinations = Destinations::open(&store, Some(&from.url)).await?.opened;
            repair_restored(&store, &destinations, &mut restored).await.map_err(stores::failed)
        };
        if let Err(failure) = repaired.await {
            note(&format!("the repair has failed: {}", failure.problem.message));
        }
    }
    output.result(&text_of(&restored, &store.url, &from.url), &restored)?;
    Ok(if restored.damaged.is_empty() { exit::DONE } else { exit::DIFFERENCES })
}

fn text_of(restored: &Restored, store: &str, from: &str) -> String {
    let Restored { backup, cluster_id, progress, links, damaged, expiring } = restored;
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
    let (records, files): (Vec<_>, Vec<_>) = damaged.iter().partition(|key| key.starts_with("objects/"));
    problems.extend(records.first().map(|first| {
        Problem::new(
            format!("the backups lack an intact copy of {}, such as {first}", format_count(records.len(), "object")),
            format!(
                "if the original store exists, back it up to a new destination; or run `towpath broker audit --store \
                 {store} --checksums --repair-from {from}` for the lost offsets"
            ),
        )
    }));
    problems.extend(files.first().map(|first| {
        Problem::new(
            format!("the backup lacks {}, such as {first}, so any data of the linking service is incomplete", format_count(files.len(), "object")),
            "copy that data from the original store, or restore another backup with --backup; no record depends on it",
        )
    }));
    problems.extend(expiry_problems(expiring, store));
    paragraphs.extend(problems.iter().map(|problem| format!("{problem:#}")));
    paragraphs.push(
        "give the brokers a new `wal_store` if they had one, and the backup schedule a new destination; if the linking \
         service shared the old store, change its `store` too"
            .into(),
    );
    paragraphs.push(format!("next: start the brokers with empty data folders and --store {store}"));
    paragraphs.join("\n\n")
}

fn expiry_problems(Expiring { topics, deleted_topics }: &Expiring, store: &str) -> Vec<Problem> {
    let problem = |what: String, fix: String| {
        Problem::new(
            format!("nothing expires for 24 hours after the brokers start; they then delete {what}"),
            fix,
        )
    };
    let records = topics.first().map(|first| {
        problem(
            format!("records of {}", named(topics)),
            format!(
                "to keep them, run `kafka-configs.sh --bootstrap-server BROKER --alter --topic {first} --add-config \
                 retention.ms=-1` within that time"
            ),
        )
    });
    let deleted = deleted_topics.first().map(|first| {
        problem(
            format!("the deleted topics {} for good", named(deleted_topics)),
            format!("to keep one, run `towpath broker restore --store {store} --topic {first}`"),
        )
    });
    records.into_iter().chain(deleted).collect()
}

fn named(topics: &[String]) -> String {
    match topics.split_at_checked(NAMED_MAX) {
        Some((shown, rest)) if !rest.is_empty() => {
            format!("{} and {} more (see --json)", shown.join(", "), rest.len())
        }
        _ => topics.join(", "),
    }
}
