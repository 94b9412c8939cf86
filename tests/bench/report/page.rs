//! Publishes results in `docs/benchmarks.md`. The page selects them with marked blocks, and its prose is
//! edited in place.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result};

use super::super::requests::Table;
use super::super::results::{Run, Who};
use super::super::service_table::{ServiceTable, published};
use super::{overview, text};

const PAGE: &str = "docs/benchmarks.md";
const FOLDER: &str = "docs/benchmarks";
const RESULTS: &str = "results.json";
const CLUSTER: &str = "cluster.json";
const REQUESTS: &str = "requests.json";
const OVERVIEW: &str = "overview.svg";
/// Followed by `broker`, `requests` or the title of a [`ServiceTable`].
const BLOCK_START: &str = "<!-- generated: ";
const BLOCK_END: &str = "<!-- end -->";

/// Writes the page, its picture and their results. Without `requests`, the published table of requests stays.
pub fn publish(run: &Run, requests: Option<&Table>, repository: &Path) -> Result<()> {
    let folder = repository.join(FOLDER);
    run.write(&folder.join(RESULTS))?;
    let path = folder.join(REQUESTS);
    if let Some(table) = requests {
        table.write(&path)?;
    }
    let page = repository.join(PAGE);
    let text = updated_page(repository)?;
    std::fs::write(&page, text).with_context(|| format!("write {}", page.display()))?;
    Ok(std::fs::write(folder.join(OVERVIEW), overview::draw(run, &published_tables(repository)?)?)?)
}

/// Replaces the table of the cluster with default clients.
pub fn publish_cluster(table: &ServiceTable, repository: &Path) -> Result<()> {
    std::fs::write(repository.join(FOLDER).join(CLUSTER), serde_json::to_string_pretty(table)? + "\n")?;
    publish(&published_run(repository)?, None, repository)
}

fn published_tables(repository: &Path) -> Result<Vec<ServiceTable>> {
    let mut tables = published(repository)?;
    tables.push(serde_json::from_slice(&std::fs::read(repository.join(FOLDER).join(CLUSTER))?)?);
    Ok(tables)
}

/// The results that the page was made of.
pub fn published_run(repository: &Path) -> Result<Run> {
    Run::read(&repository.join(FOLDER).join(RESULTS))
}

/// The figures of a single broker that the page shows, as scenario and metric. The JSON has the others.
const BROKER_FIGURES: [(&str, &str); 15] = [
    ("produce", "mb_s"),
    ("produce", "cpu_s_per_gb"),
    ("produce", "peak_mb"),
    ("orders-zstd", "mb_s"),
    ("orders-zstd", "cpu_s_per_gb"),
    ("large-records", "mb_s"),
    ("ack-10", "p50_ms"),
    ("ack-10", "p99_ms"),
    ("replay", "p99_ms"),
    ("catch-up", "cold_mb_s"),
    ("start", "restart_s"),
    ("s3-ack-10", "p50_ms"),
    ("s3-ack-10", "p99_ms"),
    ("s3-ack-10", "dollars"),
    ("s3-catch-up", "mb_s"),
];

/// The repository's page, with every block generated again from the published results.
fn updated_page(repository: &Path) -> Result<String> {
    let mut blocks = BTreeMap::new();
    blocks.insert("broker".to_owned(), broker_part(&published_run(repository)?));
    let path = repository.join(FOLDER).join(REQUESTS);
    let requests = if path.exists() { requests_part(&Table::read(&path)?) } else { String::new() };
    blocks.insert("requests".to_owned(), requests);
    for ServiceTable { title, command, cells, .. } in published_tables(repository)? {
        blocks.insert(title, format!("`{command}`\n\n{}", table(&cells)));
    }
    let page = std::fs::read_to_string(repository.join(PAGE)).with_context(|| format!("read {PAGE}"))?;
    replace_blocks(&page, &blocks)
}

fn replace_blocks(page: &str, blocks: &BTreeMap<String, String>) -> Result<String> {
    let mut parts = page.split(BLOCK_START);
    let mut updated = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let name = part.lines().next().unwrap_or_default().trim_end_matches(" -->");
        let (_, prose) = part
            .split_once(BLOCK_END)
            .with_context(|| format!("{PAGE}: the block `{name}` does not end; fix: add {BLOCK_END}"))?;
        let block = blocks.get(name).with_context(|| {
            format!("{PAGE}: no result is named `{name}`; fix: use one of {:?}", blocks.keys())
        })?;
        updated += &format!("{BLOCK_START}{name} -->\n\n{block}\n{BLOCK_END}{prose}");
    }
    Ok(updated)
}

fn broker_part(run: &Run) -> String {
    let contenders = [Who::Towpath, Who::Kafka, Who::KafkaFsync];
    let mut heading = vec!["Scenario".to_owned(), "Figure".to_owned()];
    heading.extend(contenders.map(|who| who.title().to_owned()));
    let mut rows = vec![heading];
    for (name, key) in BROKER_FIGURES {
        // A run can skip scenarios.
        let Some(scenario) = run.scenarios.iter().find(|scenario| scenario.name == name) else { continue };
        let Some(metric) = scenario.metrics.iter().find(|metric| metric.key == key) else { continue };
        let title = match &scenario.added_from {
            Some(version) if *version != run.setup.towpath => format!("{} ({version})", scenario.title),
            _ => scenario.title.clone(),
        };
        let mut row = vec![title, metric.title.to_string()];
        row.extend(contenders.map(|who| text::spread(scenario.spread(who, key))));
        rows.push(row);
    }
    let Run { setup, machine, .. } = run;
    let mut about = format!(
        "`tests/bench/run` measured Towpath {} ({} WAL, {} store) and Apache Kafka {} in {} rounds on {}.",
        setup.towpath, setup.wal, setup.store, setup.kafka, setup.rounds, machine.processor
    );
    if !setup.storage.is_empty() {
        about += &format!(" Towpath's storage differs from its defaults: `{}`.", text::storage(setup));
    }
    if setup.quick {
        about += " **A smoke run: these figures say nothing.**";
    }
    format!("{about}\n\n{}", table(&rows))
}

fn requests_part(table_of: &Table) -> String {
    let (away, slowest) = match table_of.round_trip_ms {
        0 => (String::new(), ""),
        ms => (
            format!(", with {ms} ms of added latency"),
            "The broker, the clients, the store and the delaying proxy share two cores, so the slowest acknowledgements\n\
             coincide with uploads.\n",
        ),
    };
    format!(
        "### Object requests per GiB\n\n\
         Towpath uses the {} write-ahead log, and the store is {}{away}. For each row, a new broker receives\n\
         {} s of 16 KB batches for six partitions at the given rate. Requests are counted until all records are in the store.\n\
         Deletions happen minutes later (`delete_grace_ms`) and are not included.\n{slowest}\n{}",
        table_of.wal,
        table_of.store,
        table_of.seconds,
        table(&table_of.cells())
    )
}

fn table(rows: &[Vec<String>]) -> String {
    let line = |cells: &Vec<String>| format!("| {} |\n", cells.join(" | "));
    let Some((heading, rest)) = rows.split_first() else { return String::new() };
    let rule: Vec<String> = heading.iter().map(|_| "---".to_owned()).collect();
    line(heading) + &line(&rule) + &rest.iter().map(line).collect::<String>()
}

#[cfg(test)]
mod tests {
    use super::super::super::results::tests::sample;
    use super::*;

    #[test]
    fn publishing_replaces_the_blocks_and_keeps_the_prose() {
        let folder = tempfile::tempdir().unwrap();
        let (from, to) = (towpath_tests::cache::repository().join(FOLDER), folder.path().join(FOLDER));
        std::fs::create_dir_all(&to).unwrap();
        for name in [CLUSTER, "service.json"] {
            std::fs::copy(from.join(name), to.join(name)).unwrap();
        }
        let path = folder.path().join(PAGE);
        std::fs::write(&path, "before\n<!-- generated: broker -->\nstale\n<!-- end -->\nafter\n").unwrap();
        let mut run = Run::read(&from.join(RESULTS)).unwrap();
        run.scenarios.splice(0..0, sample().scenarios.into_iter().filter(|it| it.name == "ack-10"));
        publish(&run, None, folder.path()).unwrap();
        let page = std::fs::read_to_string(path).unwrap();
        assert!(page.starts_with("before\n") && page.ends_with("after\n"), "{page}");
        assert!(page.contains("| p99, ms | 14 (12..16) | 4 |") && !page.contains("stale"), "{page}");
        assert!(std::fs::read_to_string(to.join(OVERVIEW)).unwrap().contains(">2 Towpath<"));
    }

    #[test]
    fn a_block_without_an_end_or_a_result_is_rejected() {
        let blocks = BTreeMap::from([("a".to_owned(), String::new())]);
        assert!(replace_blocks("<!-- generated: a -->\nprose", &blocks).is_err());
        assert!(replace_blocks("<!-- generated: b -->\n<!-- end -->", &blocks).is_err());
    }

    #[test]
    fn a_smoke_run_says_so_on_the_page() {
        let mut run = sample();
        run.setup.quick = true;
        assert!(broker_part(&run).contains("say nothing.**"));
        assert!(!broker_part(&sample()).contains("say nothing.**"));
    }

    #[test]
    fn the_page_in_the_repository_is_that_of_the_results_beside_it() {
        let repository = towpath_tests::cache::repository();
        let page = std::fs::read_to_string(repository.join(PAGE)).unwrap();
        let fix = format!("fix: tests/bench/run publish {FOLDER}/{RESULTS}");
        assert_eq!(page, updated_page(&repository).unwrap(), "{fix}");
        let picture = std::fs::read_to_string(repository.join(FOLDER).join(OVERVIEW)).unwrap();
        let (run, tables) = (published_run(&repository).unwrap(), published_tables(&repository).unwrap());
        assert_eq!(picture, overview::draw(&run, &tables).unwrap(), "{fix}");
    }
}
