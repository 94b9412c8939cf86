//! The picture at the top of the page: a few published figures of Towpath, each beside that of its peer.

use anyhow::{Context, Result};

use super::super::results::{Run, Who};
use super::super::service_table::ServiceTable;
use super::colour;
use super::svg::{Anchor, Svg};
use super::text::figure;

const WIDTH: f64 = 860.0;
const BARS_LEFT: f64 = 400.0;
const BAR_LENGTH_MAX: f64 = 290.0;
const BAR_HEIGHT: f64 = 15.0;
const ROW_HEIGHT: f64 = 40.0;
const HEADING_HEIGHT: f64 = 38.0;

#[derive(Clone, Copy)]
enum Better {
    More,
    Less,
}

struct Pair {
    label: &'static str,
    better: Better,
    towpath: f64,
    peer: f64,
}

struct Section {
    title: &'static str,
    peer: &'static str,
    pairs: Vec<Pair>,
}

/// Fails if a figure is missing from the results.
pub fn draw(broker: &Run, tables: &[ServiceTable]) -> Result<String> {
    let sections = [mirror(tables)?, single_broker(broker)?, cluster(tables)?];
    let rows: usize = sections.iter().map(|section| section.pairs.len()).sum();
    let mut svg = Svg::new(WIDTH, HEADING_HEIGHT * sections.len() as f64 + ROW_HEIGHT * rows as f64 + 8.0);
    let mut y = 0.0;
    for section in &sections {
        y += HEADING_HEIGHT;
        svg.heading((16.0, y - 10.0), 15.0, section.title);
        for pair in &section.pairs {
            draw_pair(&mut svg, pair, section.peer, y);
            y += ROW_HEIGHT;
        }
    }
    Ok(svg.finish())
}

fn mirror(tables: &[ServiceTable]) -> Result<Section> {
    let backlog = |column| nth_figure(tables, "orders-zstd-kafka", column, 0);
    let lag_p99 = |column| nth_figure(tables, "10 MB/s", column, 1);
    let pairs = vec![
        Pair {
            label: "Catching up on zstd orders, MB/s",
            better: Better::More,
            towpath: backlog("and compared, MB/s")?,
            peer: backlog("MM2, MB/s")?,
        },
        Pair {
            label: "CPU time while catching up, s per GB",
            better: Better::Less,
            towpath: backlog("CPU-s per GB")?,
            peer: backlog("MM2, CPU-s per GB")?,
        },
        Pair {
            label: "p99 of the lag at 10 MB/s, ms",
            better: Better::Less,
            towpath: lag_p99("Towpath onto Kafka")?,
            peer: lag_p99("MirrorMaker 2 onto Kafka")?,
        },
    ];
    Ok(Section { title: "Mirroring from Kafka to Kafka", peer: "MirrorMaker 2", pairs })
}

fn single_broker(run: &Run) -> Result<Section> {
    let pair = |label, better, scenario: &str, key: &str| {
        let measured = run.scenarios.iter().find(|measured| measured.name == scenario);
        let median = |who| {
            let spread = measured.and_then(|measured| measured.spread(who, key));
            spread.map(|spread| spread.median).with_context(|| format!("no result of {scenario} has {key}"))
        };
        anyhow::Ok(Pair { label, better, towpath: median(Who::Towpath)?, peer: median(Who::Kafka)? })
    };
    let pairs = vec![
        pair("Producing, MB/s", Better::More, "produce", "mb_s")?,
        pair("CPU time while producing, s per GB", Better::Less, "produce", "cpu_s_per_gb")?,
        pair("Median acknowledgement at 10 MB/s, ms", Better::Less, "ack-10", "p50_ms")?,
    ];
    Ok(Section { title: "One broker on a local disk", peer: "Kafka", pairs })
}

fn cluster(tables: &[ServiceTable]) -> Result<Section> {
    let pair = |label, better, row| {
        let median = |column| nth_figure(tables, row, column, 0);
        anyhow::Ok(Pair { label, better, towpath: median("Towpath")?, peer: median("Kafka")? })
    };
    let pairs = vec![
        pair(
            "Median acknowledgement at 200 records/s, ms",
            Better::Less,
            "200 records/s: acknowledgement p50, ms",
        )?,
        pair("One default producer, one partition, MB/s", Better::More, "one partition, MB/s")?,
    ];
    Ok(Section { title: "Three brokers on S3, beside Kafka with three replicas", peer: "Kafka", pairs })
}

/// Each cell begins with its median. In a cell of lags, the p99 follows.
fn nth_figure(tables: &[ServiceTable], row: &str, column: &str, position: usize) -> Result<f64> {
    let cell = tables.iter().find_map(|table| {
        let index = table.cells.first()?.iter().position(|heading| heading == column)?;
        table.cells.iter().find(|cells| cells[0] == row)?.get(index)
    });
    let value = cell.and_then(|cell| cell.split(' ').nth(position)?.trim_end_matches(',').parse().ok());
    value.with_context(|| format!("no table has a figure in the row `{row}` and the column `{column}`"))
}

fn draw_pair(svg: &mut Svg, pair: &Pair, peer: &str, y: f64) {
    let direction = match pair.better {
        Better::More => "more is better",
        Better::Less => "less is better",
    };
    svg.text((BARS_LEFT - 14.0, y + 13.0), Anchor::End, 13.0, pair.label);
    svg.faint((BARS_LEFT - 14.0, y + 28.0), Anchor::End, 11.0, direction);
    let bars = [("Towpath", pair.towpath, Who::Towpath, y), (peer, pair.peer, Who::Kafka, y + BAR_HEIGHT)];
    for (name, value, who, top) in bars {
        let length = BAR_LENGTH_MAX * value / pair.towpath.max(pair.peer);
        svg.rect((BARS_LEFT, top + 1.0), (length, BAR_HEIGHT - 2.0), colour(who));
        let label = format!("{} {name}", figure(value));
        svg.text((BARS_LEFT + length + 6.0, top + 12.0), Anchor::Start, 12.0, &label);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cell_gives_its_median_and_a_missing_figure_is_an_error() {
        let rows = [["", "a", "b", "c"], ["row", "77.1 (70.5..89.8)", "4.00, 13.0", "not sustained"]];
        let cells = rows.map(|row| row.map(str::to_owned).to_vec()).to_vec();
        let tables =
            [ServiceTable { title: String::new(), command: String::new(), about: String::new(), cells }];
        let figures = ["a", "b", "c", "d"].map(|column| nth_figure(&tables, "row", column, 0).ok());
        assert_eq!(figures, [Some(77.1), Some(4.0), None, None]);
        assert_eq!(nth_figure(&tables, "row", "b", 1).ok(), Some(13.0));
    }
}
