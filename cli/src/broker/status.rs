//! `towpath broker status`: the brokers of a store, their load and the latest transfers, as a running broker
//! reports them.

use clap::Args;
use comfy_table::Cell;
use towpath_api::exit;
use towpath_linker_base::cluster::brokers;
use towpath_linker_base::error::Side;
use towpath_plans::model::{format_rounded, format_size};
use towpath_wire::private::{BrokerHealth, BrokersStatus};

use super::connection::Connection;
use crate::escape::escaped;
use crate::failure::ExitResult;
use crate::output::Output;
use crate::show::{self, NOTHING, Tone};

/// How many transfers the text shows; `--json` has all that the broker reports.
const TRANSFERS_SHOWN_MAX: usize = 10;

/// Arguments of `towpath broker status`.
#[derive(Args)]
pub struct Arguments {
    #[command(flatten)]
    connection: Connection,
    /// Print one JSON document instead of text
    #[arg(long)]
    pub json: bool,
}

/// Findings end with the same exit code as those of the audit.
pub async fn run(arguments: Arguments, output: &Output) -> ExitResult {
    let client = arguments.connection.open().await?;
    let status = brokers::describe(&client, Side::Target).await?;
    output.result(&text_of(&escaped(&status), output.has_colours()), &status)?;
    Ok(if brokers::findings(&status).is_empty() { exit::DONE } else { exit::DIFFERENCES })
}

fn text_of(status: &BrokersStatus, colours: bool) -> String {
    let controller = status.controller.filter(|_| status.is_cluster);
    let controller = controller.map(|id| format!(", controller {id}")).unwrap_or_default();
    let verdict = format!("{} (cluster {}{controller})", brokers::summary(status), status.cluster_id);
    let mut paragraphs = vec![verdict, broker_table(status, colours)];
    paragraphs.extend(wal_table(status, colours));
    paragraphs.extend(batching_choice(status).map(str::to_owned));
    paragraphs.extend(brokers::zone_traffic(status));
    if let Some(store) = &status.store {
        paragraphs.push(dead_bytes_text(store.dead_bytes, store.dead_bytes_age_ms));
        paragraphs.push(brokers::last_backup(store));
        paragraphs.extend(brokers::expiry_pause(store));
        if store.has_previous_format {
            paragraphs.push("the store keeps its previous format until every broker is upgraded".to_owned());
        }
    }
    if !status.pins.is_empty() {
        paragraphs.push(format!("pinned: {}", brokers::listed(&status.pins)));
    }
    if !status.transfers.is_empty() {
        paragraphs.push(transfer_table(status, colours));
    }
    paragraphs.extend(brokers::findings(status).iter().map(|finding| format!("{finding:#}")));
    paragraphs.join("\n\n")
}

pub(super) fn dead_bytes_text(bytes: u64, age_ms: Option<u64>) -> String {
    if bytes == 0 {
        return "dead bytes: none".to_owned();
    }
    let age = age_ms.map(|ms| format!(", the oldest for {}", format_rounded(ms))).unwrap_or_default();
    format!("dead bytes: {} of deleted records await removal from the store{age}", format_size(bytes))
}

fn broker_table(status: &BrokersStatus, colours: bool) -> String {
    let mut table =
        show::table(&["broker", "state", "address", "zone", "partitions", "in", "out", "load"], colours);
    let maybe = |text: Option<String>| Cell::new(text.as_deref().unwrap_or(NOTHING));
    let rate = |bytes: Option<u64>| maybe(bytes.map(|bytes| format!("{}/s", format_size(bytes))));
    for broker in &status.brokers {
        let tone = match broker.state {
            BrokerHealth::Up => Tone::Good,
            BrokerHealth::Draining | BrokerHealth::Stopped => Tone::Odd,
            BrokerHealth::Down => Tone::Bad,
        };
        table.add_row([
            Cell::new(broker.id),
            show::cell(broker.state.as_str(), tone),
            maybe(broker.address.clone()),
            maybe(broker.zone.clone()),
            Cell::new(show::count(broker.partitions)),
            rate(broker.bytes_in_per_s),
            rate(broker.bytes_out_per_s),
            maybe(status.load_percent(broker).map(|percent| format!("{percent} %"))),
        ]);
    }
    show::numbers(&mut table, &[4, 5, 6, 7]);
    table.to_string()
}

fn wal_table(status: &BrokersStatus, colours: bool) -> Option<String> {
    let mut table = show::table(&["broker", "WAL in", "put", "batching", "per month", "budget"], colours);
    for (id, wal) in status.brokers.iter().filter_map(|broker| Some((broker.id, broker.wal.as_ref()?))) {
        table.add_row([id.to_string()].into_iter().chain(brokers::wal_columns(wal)));
    }
    show::numbers(&mut table, &[2, 3, 4]);
    (!table.is_empty()).then(|| table.to_string())
}

/// Names the other choice between latency and cost, since the default depends on the age of the store.
fn batching_choice(status: &BrokersStatus) -> Option<&'static str> {
    let wals = || status.serving().filter_map(|broker| broker.wal.as_ref());
    if wals().any(|wal| wal.budget.is_some()) {
        Some("for low latency without a budget, set storage.wal_batching_delay_ms: 50 ($263 to $660 a month)")
    } else if wals().any(|wal| wal.batching_delay_ms > 0) {
        Some("to limit the cost instead, set storage.wal_dollars_per_month_max: 60 (batching of 250 ms)")
    } else {
        None
    }
}

fn transfer_table(status: &BrokersStatus, colours: bool) -> String {
    let mut table = show::table(&["transferred at", "from", "to", "partitions", "reason"], colours);
    for transfer in status.transfers.iter().take(TRANSFERS_SHOWN_MAX) {
        table.add_row([
            show::date(transfer.time_ms),
            transfer.from.to_string(),
            transfer.to.to_string(),
            show::count(transfer.partitions),
            transfer.reason.clone(),
        ]);
    }
    show::numbers(&mut table, &[1, 2, 3]);
    table.to_string()
}
