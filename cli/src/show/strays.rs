//! The direct writes of a family, as a table.

use towpath_api::{Strays, StraysSeen};

use super::{count, counted, numbers, table, trimmed};

/// Ranges that fit a line; `--json` has more.
const RANGES_MAX: usize = 2;

/// A line per partition.
pub fn table_of(seen: &StraysSeen) -> String {
    let family = &seen.family;
    let left: u64 = seen.strays.iter().map(|strays| strays.records - strays.copied).sum();
    let uncounted = seen.shortened_partitions.first().map(|first| {
        let partitions = counted(seen.shortened_partitions.len() as u64, "partition");
        format!("not counted until the completion: {partitions} in which the source has lost records, such as {first}")
    });
    if let (Some(uncounted), []) = (&uncounted, seen.strays.as_slice()) {
        return format!("{family}: direct writes are {uncounted}\n\ntowpath status {family}");
    }
    if seen.strays.is_empty() {
        return format!("{family}: no direct writes\n\ntowpath status {family}");
    }
    let all: u64 = seen.strays.iter().map(|strays| strays.records).sum();
    let mut verdict = format!("{family}: {} written directly", counted(all, "record"));
    if left == 0 {
        verdict.push_str(", none left to copy");
    } else if left == all {
        verdict.push_str(" and not yet copied");
    } else {
        verdict.push_str(&format!(", {} of them not yet copied", count(left)));
    }
    if seen.strays.iter().any(|strays| strays.undecided_from.is_some()) {
        verdict.push_str("; an open transaction may add more");
    }
    let mut lines = table(&["partition", "written on", "records", "copied", "offsets not copied"], false);
    for strays in &seen.strays {
        let ranges = strays.offsets.iter().take(RANGES_MAX).map(|range| match range.end - range.start {
            1 => range.start.to_string(),
            _ => format!("{} to {}", range.start, range.end - 1),
        });
        let more = if strays.offsets.len() > RANGES_MAX { ", …" } else { "" };
        let open = strays.undecided_from.map(|from| format!("a transaction open at {from}"));
        lines.add_row([
            format!("{}-{}", strays.topic, strays.partition),
            strays.side.to_string(),
            strays.records.to_string(),
            strays.copied.to_string(),
            ranges.chain(open).collect::<Vec<_>>().join(", ") + more,
        ]);
    }
    numbers(&mut lines, &[2, 3]);
    if !seen.recomputed_topics.is_empty() {
        verdict.push_str(&format!(
            "\ncomputed again after the failover, and not copied: {}",
            seen.recomputed_topics.join(", ")
        ));
    }
    verdict.extend(uncounted.map(|uncounted| format!("\n{uncounted}")));
    let is_copied_next = |it: &Strays| it.records > it.copied && !seen.recomputed_topics.contains(&it.topic);
    let next = if seen.strays.iter().any(is_copied_next) { "strays copy" } else { "status" };
    trimmed(&format!("{verdict}\n\n{lines}\n\ntowpath {next} {family}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whoever_writes_to_the_source_is_listed_until_it_is_brought_over() {
        let strays = |copied| {
            let strays = Strays {
                topic: "views".into(),
                partition: 3,
                side: towpath_plans::Side::Source,
                offsets: vec![10..11, 13..14],
                records: 3,
                undecided_from: None,
                copied,
            };
            table_of(&StraysSeen {
                family: "views".into(),
                strays: vec![strays],
                recomputed_topics: Vec::new(),
                shortened_partitions: Vec::new(),
                quiet_remaining_ms: None,
            })
        };
        assert!(
            strays(1).starts_with("views: 3 records written directly, 2 of them not yet copied\n"),
            "{}",
            strays(1)
        );
        assert!(strays(1).contains("10, 13") && strays(1).ends_with("\ntowpath strays copy views"));
        assert!(strays(3).starts_with("views: 3 records written directly, none left to copy\n"));
        assert!(strays(3).ends_with("\ntowpath status views"));
        let none = table_of(&StraysSeen {
            family: "views".into(),
            strays: Vec::new(),
            recomputed_topics: Vec::new(),
            shortened_partitions: Vec::new(),
            quiet_remaining_ms: None,
        });
        assert!(none.starts_with("views: no direct writes"));
    }
}
