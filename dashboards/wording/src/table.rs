//! The evidence of a table: a sentence for each event, and the top of its report.

use towpath_dashboards::quantity::{At, Count};
use towpath_dashboards::report::{ReportModel, Tile, Tone, Verdict as ReportVerdict};
use towpath_plans::evidence::{TableDiff, TableEvent, TableFinding};
use towpath_plans::gates::Verdict;
use towpath_plans::table::TableFile;

use super::sentence::plural;

/// An entry has all pseudonyms, and its sentence only this many.
const KEYS_NAMED_MAX: usize = 5;

pub fn sentence(event: &TableEvent) -> String {
    let causes = |findings: &[TableFinding]| {
        String::from_iter(findings.iter().flat_map(|it| ["; ", it.message.as_str()]))
    };
    match event {
        TableEvent::Applied { file, location } => {
            format!("topic {} of {} is written to {location}, {}", file.topic, file.cluster, masking(file))
        }
        TableEvent::Masked { dropped, hashed, obstacles } => {
            format!(
                "a stricter mask hashes {} and drops {} in existing rows{}",
                list(hashed),
                list(dropped),
                causes(obstacles)
            )
        }
        TableEvent::Moved(moved) => format!("the table moved {moved}"),
        TableEvent::Halted { reason } => format!("the table halted: {reason}"),
        TableEvent::Gap { partition, from, to } => {
            format!("a gap was accepted: partition {partition} continues at offset {to} instead of {from}")
        }
        TableEvent::Compared { diff, .. } => format!("diff verdict {diff}{}", causes(&diff.findings)),
        TableEvent::ErasureRequested { request, keys } => {
            let more = if keys.len() > KEYS_NAMED_MAX { ", …" } else { "" };
            let named = list(keys.iter().take(KEYS_NAMED_MAX));
            format!("erasure request {request} for {}: {named}{more}", plural(keys.len() as i64, "key"))
        }
        TableEvent::Erased(erasure) => {
            let searched: String = erasure.searched.iter().map(|what| format!(". Searched {what}")).collect();
            format!(
                "erasure up to request {}, {erasure}{}{searched}",
                erasure.request,
                causes(&erasure.findings)
            )
        }
    }
}

fn masking(file: &TableFile) -> String {
    file.mask.as_ref().map_or("without a mask".to_owned(), |mask| {
        format!("with a mask that keeps {} and hashes {}", list(&mask.keep), list(&mask.hash))
    })
}

fn list<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    let names = Vec::from_iter(names.into_iter().map(String::as_str));
    if names.is_empty() { "nothing".to_owned() } else { names.join(", ") }
}

/// The tone of an event that the report lists as a fault or an alarm.
pub fn alarm(event: &TableEvent) -> Option<Tone> {
    match event {
        TableEvent::Gap { .. } => Some(Tone::Bad),
        TableEvent::Moved(moved) if !moved.gaps.is_empty() => Some(Tone::Bad),
        TableEvent::Moved(moved) if !moved.is_exact => Some(Tone::Caution),
        TableEvent::Halted { .. } => Some(Tone::Caution),
        TableEvent::Masked { obstacles, .. } if !obstacles.is_empty() => Some(Tone::Caution),
        TableEvent::Compared { diff, .. } if diff.verdict == Verdict::Fail => Some(Tone::Caution),
        TableEvent::Erased(erasure) if erasure.verdict != Verdict::Pass => Some(Tone::Caution),
        _ => None,
    }
}

/// What a table's events add up to.
#[derive(Default)]
pub struct TableSummary {
    applied: Option<String>,
    diff: Option<TableDiff>,
    moves: u64,
    erased_keys: u64,
    unverified_keys: u64,
    /// The numbers of the latest request, and of the latest finished one.
    requested: u64,
    finished: u64,
}

impl TableSummary {
    pub fn take(&mut self, event: &TableEvent) {
        match event {
            TableEvent::Applied { file, .. } => {
                self.applied = Some(format!("Topic {} is written {}.", file.topic, masking(file)))
            }
            TableEvent::Compared { diff, .. } => self.diff = Some(diff.clone()),
            TableEvent::Moved(_) => self.moves += 1,
            TableEvent::ErasureRequested { request, .. } => self.requested = self.requested.max(*request),
            TableEvent::Erased(erasure) if erasure.verdict != Verdict::Fail => {
                let keys = if erasure.verdict == Verdict::Pass {
                    &mut self.erased_keys
                } else {
                    &mut self.unverified_keys
                };
                *keys += erasure.keys;
                self.finished = erasure.request;
            }
            _ => {}
        }
    }

    fn pending(&self) -> u64 {
        self.requested.saturating_sub(self.finished)
    }

    pub fn verdict(&self, model: &ReportModel) -> ReportVerdict {
        let (mut tone, sentence) = match &self.diff {
            None => (Tone::Caution, "The table has not been compared with its topic yet.".to_owned()),
            Some(diff) => {
                let rows =
                    format!("{} of {}", Count(diff.verified() as i64), plural(diff.rows as i64, "row"));
                match diff.verdict {
                    Verdict::Fail => (Tone::Bad, "The table differs from its topic.".to_owned()),
                    Verdict::Inconclusive => {
                        (Tone::Caution, format!("The diff verified {rows}, but it is incomplete."))
                    }
                    Verdict::Pass => (
                        good_if(!diff.is_sample && diff.verified() >= diff.rows),
                        format!("The diff verified {rows} and found no difference."),
                    ),
                }
            }
        };
        let mut because = Vec::from_iter(self.applied.clone());
        because.extend(
            self.diff
                .iter()
                .map(|diff| format!("Rows that were written after {} were not compared.", At(diff.at_ms))),
        );
        let faults = model.alarms.iter().filter(|alarm| alarm.tone == Tone::Bad).count() as u64;
        for (count, limit, what) in [
            (faults, Tone::Bad, "Gaps in which the table may lack or repeat records, listed below"),
            (self.pending(), Tone::Caution, "Erasure requests that are not finished"),
            (self.unverified_keys, Tone::Caution, "Keys whose erasure could not be verified"),
        ] {
            if count > 0 {
                tone = tone.max(limit);
                because.push(format!("{what}: {count}."));
            }
        }
        if model.chain.tone != Tone::Good {
            because.push(format!("The evidence is {}.", model.chain.verdict));
        }
        ReportVerdict {
            tone: if model.chain.tone == Tone::Bad { Tone::Bad } else { tone },
            sentence,
            because,
        }
    }

    pub fn tiles(&self) -> Vec<Tile> {
        let tile = |tone, label: &str, count: Option<u64>, note: &str| Tile {
            tone,
            label: label.into(),
            value: count.map_or("unknown".to_owned(), |count| Count(count as i64).to_string()),
            note: note.into(),
        };
        let diff = self.diff.as_ref();
        let differences = diff.map(TableDiff::differences);
        let unverified = diff.map(|diff| diff.rows.saturating_sub(diff.verified()));
        let of_differences = if differences > Some(0) { Tone::Bad } else { good_if(diff.is_some()) };
        vec![
            tile(
                Tone::Plain,
                "Compared",
                diff.map(TableDiff::verified),
                "rows, with the topic or with recorded digests",
            ),
            tile(of_differences, "Differences", differences, "missing, extra, duplicated or altered rows"),
            tile(good_if(unverified == Some(0)), "Not compared", unverified, "rows, up to the last diff"),
            tile(Tone::Plain, "Moves", Some(self.moves), "between clusters"),
            tile(Tone::Plain, "Erased", Some(self.erased_keys), "keys, verified by a search of every object"),
        ]
    }
}

fn good_if(is_good: bool) -> Tone {
    if is_good { Tone::Good } else { Tone::Caution }
}
