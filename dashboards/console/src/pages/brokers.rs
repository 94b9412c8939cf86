//! The bundled brokers of the families: their state, their load and the latest transfers.

use axum::response::Response;
use towpath_linker_base::cluster::brokers;
use towpath_linker_base::cluster::reachability::ObservedBrokers;
use towpath_wire::private::{BrokerHealth, BrokerStatus, BrokersStatus};

use super::{ROWS, capitalized};
use crate::view::{Card, Cell, Facts, Notice, Page, Section, Table, Tone, age, count, moment, size};
use crate::visit::Visit;

/// The service queries the brokers every two seconds.
const STALE_AFTER_MS: i64 = 10_000;

pub async fn page(visit: Visit) -> Response {
    let clusters = visit.service().brokers();
    let none = clusters.is_empty().then(|| {
        Notice::new(
            Tone::Plain,
            "No bundled broker has reported yet. The service queries only the clusters of linked and completed families.",
        )
        .fix("link a family, or run `towpath broker status`")
    });
    let cards = clusters.iter().flat_map(|(name, observed)| cards(name, observed, visit.now_ms));
    visit.show(
        Page::new("Brokers")
            .section(Section::Brokers)
            .live()
            .subtitle("The bundled brokers. A load of 100 % is the mean of the cluster.")
            .maybe(none)
            .maybe(cards),
    )
}

fn cards(name: &str, observed: &ObservedBrokers, now_ms: i64) -> Vec<Card> {
    let error =
        observed.error.iter().map(|(message, fix)| Notice::new(Tone::Bad, capitalized(message)).fix(fix));
    let card = Card::new(name).maybe(error);
    let Some((at_ms, status)) = &observed.latest else { return vec![card] };
    let is_stale = observed.error.is_some() || now_ms - at_ms > STALE_AFTER_MS;
    let findings = brokers::findings(status);
    let tone = if status.offline_partitions.is_empty() { Tone::Caution } else { Tone::Bad };
    let badge = if is_stale {
        Cell::badge(Tone::Stale, "out of date")
    } else {
        Cell::badge(if findings.is_empty() { Tone::Good } else { tone }, brokers::summary(status))
    };
    let notices = findings.iter().map(|finding| {
        Notice::new(tone, capitalized(&finding.message)).fix(finding.fix().unwrap_or_default())
    });
    let table = Table::new(&["Broker", "State", "Address", "Zone", "Partitions#", "In#", "Out#", "Load#"])
        .rows(status.brokers.iter().map(|broker| row(status, broker, is_stale)));
    let facts = Facts::list()
        .with("Traffic between zones", brokers::zone_traffic(status))
        .with("Pinned partitions", brokers::listed(&status.pins));
    let last_backup = status
        .store
        .as_ref()
        .map(|store| Notice::new(Tone::Plain, capitalized(&brokers::last_backup(store))));
    let expiry_pause = status.store.as_ref().and_then(brokers::expiry_pause);
    let card = card
        .badge(badge)
        .note(format!("Reported by broker {} {}.", status.reported_by, age(now_ms, *at_ms)))
        .maybe(notices)
        .with(table)
        .maybe(last_backup)
        .maybe(expiry_pause.map(|text| Notice::new(Tone::Plain, capitalized(&text))))
        .maybe(status.is_cluster.then_some(facts));
    [card].into_iter().chain((!status.transfers.is_empty()).then(|| transfers(name, status))).collect()
}

fn row(status: &BrokersStatus, broker: &BrokerStatus, is_stale: bool) -> Vec<Cell> {
    let tone = match broker.state {
        _ if is_stale => Tone::Stale,
        BrokerHealth::Up => Tone::Good,
        BrokerHealth::Draining => Tone::Active,
        BrokerHealth::Down => Tone::Bad,
        BrokerHealth::Stopped => Tone::Plain,
    };
    let rate = |bytes: Option<u64>| Cell::from(bytes.map(|bytes| format!("{}/s", size(bytes))));
    let is_controller = status.is_cluster && status.controller == Some(broker.id);
    vec![
        Cell::text(broker.id.to_string()).note(if is_controller { "controller" } else { "" }),
        Cell::badge(tone, broker.state.as_str()),
        broker.address.as_ref().map_or_else(Cell::none, Cell::code),
        broker.zone.clone().into(),
        count(broker.partitions).into(),
        rate(broker.bytes_in_per_s),
        rate(broker.bytes_out_per_s),
        status.load_percent(broker).map(|percent| format!("{percent} %")).into(),
    ]
}

fn transfers(name: &str, status: &BrokersStatus) -> Card {
    let rows = status.transfers.iter().take(ROWS).map(|transfer| {
        let texts = [
            moment(transfer.time_ms),
            format!("broker {}", transfer.from),
            format!("broker {}", transfer.to),
            transfer.reason.clone(),
            count(transfer.partitions),
        ];
        texts.map(Cell::from).to_vec()
    });
    Card::new(format!("Latest transfers on {name}"))
        .note("A transfer changes the owner of partitions, and copies no stored records.")
        .with(Table::new(&["Time", "From", "To", "Reason", "Partitions#"]).rows(rows))
}
