//! `towpath broker restore --topic`: brings back a deleted topic, or lists those that can be restored.

use serde_json::json;
use towpath_api::exit;
use towpath_broker::backup::Location;
use towpath_broker::trash::{DeletedTopic, TopicRestore, restore};
use towpath_plans::evidence::format_utc;
use towpath_plans::model::{format_count, format_size};

use crate::broker::stores;
use crate::failure::{ExitResult, Failure};
use crate::output::{Output, note};

pub async fn run(store: &Location, name: &str, replaces: bool, output: &Output) -> ExitResult {
    let (topic, replaced, is_served) = match restore(store, name, replaces).await.map_err(stores::failed)? {
        TopicRestore::Restored { topic, replaced, is_served } => (topic, replaced, is_served),
        TopicRestore::Blocked(problem) => return Err(Failure::new("caller", problem, exit::FAILED)),
        TopicRestore::Unknown(all) if all.is_empty() => {
            return Err(Failure::caller(
                "this store keeps no deleted topic",
                "restore a backup with --from, and check the broker config deleted.topic.retention.ms",
            ));
        }
        TopicRestore::Unknown(all) => {
            list(&all);
            return Err(Failure::caller(
                format!("no deleted topic '{name}' is kept"),
                "pass a listed name or ID to --topic",
            ));
        }
        TopicRestore::Ambiguous(matching) => {
            list(&matching);
            let message = format!("{} had the name '{name}'", format_count(matching.len(), "deleted topic"));
            return Err(Failure::caller(message, "pass a listed ID to --topic"));
        }
    };
    let partitions = format_count(topic.partitions, "partition");
    let mut lines =
        vec![format!("restored topic {} ({partitions}) with its configs and committed offsets", topic.name)];
    lines.extend(replaced.map(|id| format!("the replaced topic is deleted, and can be restored as {id}")));
    lines.extend(topic.link.iter().map(|link| format!("the topic still belongs to link {link}")));
    let next = if is_served {
        "\nnext: restart the topic's clients"
    } else {
        "no broker has confirmed the restore\n\nnext: start or check the brokers, and then restart the topic's clients"
    };
    lines.push(next.to_owned());
    output.result(
        &lines.join("\n"),
        &json!({ "topic": topic, "replaced": replaced, "is_served": is_served }),
    )?;
    Ok(exit::DONE)
}

fn list(topics: &[DeletedTopic]) {
    note(&format!("{:36}  {:24}  {:>9}  topic", "ID", "deleted", "uploaded"));
    for DeletedTopic { id, deleted_ms, uploaded_bytes, name, .. } in topics {
        note(&format!("{id}  {:24}  {:>9}  {name}", format_utc(*deleted_ms), format_size(*uploaded_bytes)));
    }
}
