//! The tab with the diff's results, down to the differing records.

use std::cmp::Reverse;

use towpath_plans::diff::PartitionProgress;

use super::not_running;
use super::steps::button;
use crate::command::Verb;
use crate::family::Family;
use crate::pages::ROWS;
use crate::view::{Card, Cell, Columns, Facts, Html, Table, Tone, age, count, counted};
use crate::visit::Visit;

pub fn parts(visit: &Visit, family: &Family) -> Vec<Html> {
    let Ok(running) = visit.service().family(family.name()) else { return not_running(family) };
    let mut report = running.diff.report();
    report.partitions.sort_by_key(|partition| Reverse(partition.counts.total()));
    let name = |partition: &PartitionProgress| format!("{}-{}", partition.topic, partition.partition);
    let tiles = Facts::tiles()
        .with("Source and target", family.diff().note(""))
        .with("Records compared", count(report.records))
        .with("Differences", count(report.differences))
        .with("Offsets not compared yet", count(family.status.diff.uncompared));
    let mut parts = vec![tiles.into()];
    if report.differences > 0 {
        let samples =
            report.partitions.iter().flat_map(|it| it.samples.iter().map(move |sample| (it, sample)));
        let list = visit.list(
            "records",
            ROWS,
            samples,
            |(it, sample)| format!("{} {sample}", name(it)),
            |shown| {
                let rows = shown.into_iter().map(|(it, sample)| {
                    vec![format!("{}@{}", name(it), sample.offset).into(), sample.to_string().into()]
                });
                Table::new(&["Record", "Difference"]).rows(rows).into()
            },
        );
        let note = format!(
            "The diff keeps up to {} per partition. Keys and values are never shown. If the target is wrong, copy the topic again as in docs/guides/linking.md#copying-a-topic-again, and compare.",
            counted(family.plan.diff.samples_max, "sample")
        );
        parts.push(Card::new("Differing records").note(note).with(list).into());
    }
    let list = visit.list(
        "partitions",
        ROWS,
        &report.partitions,
        |it| name(it),
        |shown| {
            let rows = shown.into_iter().map(|it| {
                let expired: i64 = it.expired.iter().map(|range| range.to - range.from).sum();
                let result = match it.counts.total() {
                    0 if it.records == 0 => Cell::soft("nothing compared"),
                    0 => {
                        Cell::text("no difference").note(format!("compared {}", age(visit.now_ms, it.at_ms)))
                    }
                    differences => Cell::badge(Tone::Bad, counted(differences, "difference")),
                };
                vec![
                    name(it).into(),
                    result,
                    count(it.from).into(),
                    count(it.through).into(),
                    count(it.records).into(),
                    count(expired).into(),
                ]
            });
            Table::new(&[
                "Partition",
                "Result",
                "From offset#",
                "To offset#",
                "Records#",
                "Expired uncompared#",
            ])
            .rows(rows)
            .into()
        },
    );
    parts.push(
        Card::new("Partitions")
            .with(Columns::of([
                button(visit, family, Verb::Diff, "Compare to the end offsets"),
                button(visit, family, Verb::DiffAnew, "Compare from scratch"),
            ]))
            .with(list)
            .into(),
    );
    parts
}
