//! The orders that the benchmarks write: real ones if the data set is present, and otherwise generated ones.

use std::path::PathBuf;

use anyhow::{Context, Result};
use serde::Deserialize;
use towpath_env::Env;
use towpath_tests::cache::repository;

/// The events repeat after this many, which is far more than a codec sees in one batch.
const GENERATED: u64 = 25_000;
pub const FIRST_EVENT_MS: u64 = 1_700_000_000_000;

pub struct Event {
    pub key: String,
    pub value: String,
}

/// The "Online Retail" data set (Chen, Sain and Guo, 2012), if it is present.
pub fn real_orders() -> Option<PathBuf> {
    let folder = std::env::var_os("TOWPATH_TEST_DATA")
        .map_or_else(|| repository().join("../shared/data"), PathBuf::from);
    Some(folder.join("orders.jsonl.zst")).filter(|file| file.exists())
}

pub fn orders() -> Result<Vec<Event>> {
    #[derive(Deserialize)]
    struct Order {
        order: String,
        customer: Option<u64>,
    }

    let Some(file) = real_orders() else { return Ok(generate(order)) };
    let text =
        zstd::decode_all(std::fs::File::open(&file)?).with_context(|| format!("read {}", file.display()))?;
    let mut events = Vec::new();
    for line in std::str::from_utf8(&text)?.lines() {
        let Order { order, customer } = serde_json::from_str(line)?;
        let key = customer.map_or(order, |customer| format!("customer-{customer}"));
        events.push(Event { key, value: line.to_owned() });
    }
    Ok(events)
}

/// Every run generates the same events.
pub fn generate(event: fn(&Env, u64) -> Event) -> Vec<Event> {
    let env = Env::seeded(1, 0);
    (0..GENERATED).map(|number| event(&env, number)).collect()
}

/// Low numbers are more popular.
pub fn product(env: &Env) -> u64 {
    env.random_u64() % (1 + env.random_u64() % 4_000)
}

fn order(env: &Env, number: u64) -> Event {
    let line = |_| {
        let sku = product(env);
        let quantity = 1 + env.random_u64() % 24;
        format!(
            r#"{{"sku":"{sku}","name":"GIFT SET {sku}","quantity":{quantity},"unit_price":{}.95}}"#,
            sku % 13
        )
    };
    let lines = Vec::from_iter((0..=env.random_u64() % 40).map(line)).join(",");
    let customer = 12_000 + env.random_u64() % 4_000;
    let time_ms = FIRST_EVENT_MS + number * 60_000;
    Event {
        key: format!("customer-{customer}"),
        value: format!(
            r#"{{"order":"{number}","time_ms":{time_ms},"customer":{customer},"country":"France","cancelled":false,"lines":[{lines}]}}"#
        ),
    }
}
