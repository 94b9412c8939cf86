//! `towpath broker audit` for a destination of backups.

use towpath_api::exit;
use towpath_broker::backup::{Location, Verified, verify};
use towpath_plans::discovery::printable;
use towpath_plans::model::format_count;

use super::{Arguments, SHOWN_MAX};
use crate::broker::stores;
use crate::failure::{ExitResult, Failure};
use crate::output::Output;

pub async fn run(destination: &Location, arguments: &Arguments, output: &Output) -> ExitResult {
    if arguments.accept_loss.is_some() {
        return Err(Failure::caller(
            format!("{} has backups, in which no loss can be accepted", destination.url),
            "pass the broker's store to --store",
        ));
    }
    let mut original = None;
    if let Some(url) = &arguments.repair_from {
        stores::require_existing(url)?;
        original = Some(stores::open_broker_store(url).await?);
    }
    let verified =
        verify(destination, original.as_ref(), arguments.checksums).await.map_err(stores::failed)?;
    output.result(&text_of(&verified, arguments), &verified)?;
    Ok(if verified.is_clean() { exit::DONE } else { exit::DIFFERENCES })
}

fn text_of(verified: &Verified, arguments: &Arguments) -> String {
    let Verified { checksums, backups, objects, intact_objects, damaged, repaired, store } = verified;
    let at = &arguments.store;
    let Some(newest) = backups.keys().next_back() else {
        return format!("{at} has no finished backup; fix: run `towpath broker backup`");
    };
    let verdict =
        if verified.is_clean() { "clean".to_owned() } else { format_count(damaged.len(), "finding") };
    let read =
        if *checksums { "every byte" } else { "the metadata and the index; --checksums reads every byte" };
    let whole = Vec::from_iter(backups.iter().filter(|(_, damaged)| **damaged == 0).map(|(name, _)| name));
    let mut lines = vec![
        format!("{verdict}: {} up to {newest}; read: {read}", format_count(backups.len(), "backup")),
        String::new(),
        format!("{intact_objects} of {} are intact", format_count(*objects, "object")),
    ];
    if !repaired.is_empty() {
        lines.push(format!("repaired: {}", format_count(repaired.len(), "object")));
    }
    if !damaged.is_empty() {
        lines.push(format!("newest backup without damage: {}", whole.last().map_or("none", |name| name)));
        lines.extend(damaged.iter().take(SHOWN_MAX).map(|key| format!("missing or corrupt: {key}")));
        if damaged.len() > SHOWN_MAX {
            lines.push(format!("… and {} more; --json shows all", damaged.len() - SHOWN_MAX));
        }
        let store = arguments.repair_from.as_deref().or(store.as_deref()).unwrap_or("STORE");
        let checksums = if *checksums { " --checksums" } else { "" };
        lines.push(String::new());
        lines.push(match arguments.repair_from {
            None => format!("fix: towpath broker audit --store {at}{checksums} --repair-from {store}"),
            Some(_) => format!(
                "{store} lacks these objects too; to give up a damaged backup before it expires, delete backups/NAME and \
                 spares/backups/NAME"
            ),
        });
        if arguments.repair_from.is_some() && backups[newest] > 0 {
            lines.push(format!("fix: towpath broker backup --store {store} --to {at}"));
        }
    }
    Vec::from_iter(lines.iter().map(|line| printable(line))).join("\n")
}
