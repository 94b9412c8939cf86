//! The top of the evidence report: the verdict, everything that limits it, and the main figures.

use towpath_dashboards::quantity::{At, Count};
use towpath_dashboards::report::{
    Finding, FindingKind, Move, ReportModel, Tile, Tone, Verdict as ReportVerdict,
};
use towpath_plans::Side;
use towpath_plans::diff::DifferenceCounts;
use towpath_plans::evidence::Accounts;
use towpath_plans::gates::Verdict;
use towpath_plans::readiness::{Readiness, Scorecard};

use super::alarm_rows::AlarmCounts;
use super::sentence::plural;
use super::tally::Tally;

/// What the summary is derived from.
pub struct Summary<'a> {
    pub model: &'a ReportModel,
    /// The latest result of the diff.
    pub diff: Option<(Verdict, DifferenceCounts)>,
    /// Whether the comparison reaches the export or the completion, so that all uncompared offsets are
    /// listed.
    pub is_current: bool,
    /// The plan of a shared group.
    pub has_no_topics: bool,
    pub tally: &'a Tally,
    pub accounts: &'a Accounts,
    /// The number of offsets before the plan's start, which no account includes.
    pub omitted: i64,
    /// When `complete` read the end offsets for the last comparison.
    pub ended_at: Option<At>,
    /// Where the latest successful move of the producers led, and when.
    pub producers: Option<(Side, At)>,
    pub alarms: AlarmCounts,
}

/// Adds the number of findings of each kind to the verdict. No verdict is good after a failed check or a loosened
/// limit, and a required domain that still fails makes it bad. `findings` are sorted by kind.
pub fn add_findings(verdict: &mut ReportVerdict, findings: &[Finding], scorecard: Option<&Scorecard>) {
    let mut counts = Vec::new();
    for of_kind in findings.chunk_by(|one, next| one.kind == next.kind) {
        // A chunk is never empty.
        let kind = of_kind[0].kind;
        match kind {
            FindingKind::FailedCheck | FindingKind::LoosenedLimit => {
                verdict.tone = verdict.tone.max(Tone::Caution);
            }
            FindingKind::Override | FindingKind::Attestation | FindingKind::BlockedCommand => {}
            FindingKind::Completion => continue,
        }
        counts.push(plural(of_kind.len() as i64, kind.noun()));
    }
    let domains = scorecard.into_iter().flat_map(|scorecard| &scorecard.domains);
    for domain in domains.filter(|domain| domain.is_required && domain.result == Readiness::Fail) {
        verdict.tone = Tone::Bad;
        verdict.sentence.insert_str(0, &format!("The required domain {} fails. ", domain.domain));
    }
    if !counts.is_empty() {
        verdict.sentence.push_str(&format!(" The evidence has {}.", counts.join(", ")));
    }
    verdict
        .because
        .extend(scorecard.map(|scorecard| format!("The last scorecard: {}.", scorecard.summary())));
}

impl Summary<'_> {
    /// The verdict speaks only of the records that were compared. Its tone is the worst of its parts, and a
    /// bad part comes first.
    pub fn verdict(&self) -> ReportVerdict {
        let (model, faults) = (self.model, self.alarms.faults);
        let equal = format!("The diff compared {} and found no difference", plural(self.records(), "record"));
        let are_moves_exact = self.moves().next().is_some()
            && self.moves().all(|one| !one.resumed.is_empty() && !one.has_offsets_out_of_range);
        let names: Vec<&str> = self.alarms.fault_names.iter().copied().collect();
        let including =
            if names.is_empty() { String::new() } else { format!(", including {}", names.join(", ")) };
        let (mut tone, mut sentence) = match self.diff {
            Some((Verdict::Fail, counts)) => (
                Tone::Bad,
                format!("Source and target differ: {}.", plural(counts.total() as i64, "difference")),
            ),
            Some(_) if faults > 0 => (Tone::Bad, format!("Faults occurred{including}. {equal}.")),
            None if faults > 0 => {
                (Tone::Bad, format!("Faults occurred{including}. No records have been compared yet."))
            }
            Some((Verdict::Pass, _)) if !self.is_current => {
                (Tone::Caution, format!("{equal}, but later records were not compared."))
            }
            Some((Verdict::Pass, _)) if self.has_no_topics => (
                Tone::Good,
                "The family has no topics. See the reports of the families whose topics it uses.".into(),
            ),
            Some((Verdict::Pass, _)) if are_moves_exact => {
                (Tone::Good, format!("{equal}. Every move transferred the exact committed offsets."))
            }
            Some((Verdict::Pass, _)) => (Tone::Good, format!("{equal}.")),
            Some((Verdict::Inconclusive, _)) => (Tone::Caution, format!("{equal}, but it is incomplete.")),
            None => (Tone::Caution, "No records have been compared yet.".into()),
        };
        let unordered = self.tally.unordered_keys.values().copied().fold(0, u64::saturating_add);
        if unordered > 0 {
            tone = tone.max(Tone::Caution);
            sentence.push_str(&format!(
                " Writes to both clusters changed the order of records with the same key {}.",
                plural(unordered as i64, "time")
            ));
        }
        let (copied, missing) = (self.tally.late_writes_copied(), self.tally.late_writes_missing());
        if copied > 0 {
            let records = plural(copied as i64, "record");
            sentence
                .push_str(&format!(" After the completion, the target received {records} from the source."));
        }
        if self.tally.has_unread_late_writes() {
            tone = tone.max(Tone::Caution);
            sentence.push_str(" The latest offsets of the source could not be read.");
        }
        if missing > 0 {
            tone = Tone::Bad;
            let records = plural(missing as i64, "record");
            sentence.insert_str(
                0,
                &format!("The target never received {records} that producers wrote to the source. "),
            );
        }
        if self.alarms.open_critical > 0 {
            tone = Tone::Bad;
            sentence.insert_str(0, "A critical alarm has no recorded end. ");
        }
        if self.moves().any(|one| one.has_offsets_out_of_range) {
            tone = tone.max(Tone::Caution);
            sentence.push_str(" A group moved with a committed offset that was out of range.");
        }
        let mut because = Vec::new();
        if faults > 0 {
            because.push(format!("Faults, listed below: {faults}."));
        }
        let uncompared = self.uncompared();
        if uncompared > 0 {
            because.push(format!("Not compared, listed below: {}.", plural(uncompared, "offset")));
        }
        if self.omitted > 0 {
            because.push(format!(
                "Omitted by the plan's start, listed below: {}.",
                plural(self.omitted, "offset")
            ));
        }
        let reached_at = model.compared.partitions.iter().map(|partition| partition.at).max();
        because.extend(match (self.ended_at, reached_at) {
            (Some(at), _) => Some(format!("Records produced after {at} were not compared.")),
            (None, Some(at)) => Some(format!(
                "The diff's last result is from {at}. Records after the offsets listed below were not compared."
            )),
            (None, None) => None,
        });
        match (model.alarms.len() - faults, self.alarms.open) {
            (0, _) => {}
            (all, 0) => because.push(format!("Alarms and outages, listed below: {all}.")),
            (all, open) => because.push(format!(
                "Alarms and outages, listed below: {all}, including {open} without a recorded end."
            )),
        }
        because.extend(self.producers.map(|(side, at)| {
            format!("The last recorded move of the producers was to the {side}, at {at}.")
        }));
        if uncompared > 0 || self.alarms.open > 0 {
            tone = tone.max(Tone::Caution);
        }
        if model.chain.tone == Tone::Bad {
            tone = Tone::Bad;
            sentence.insert_str(0, "The evidence is not verified. ");
        }
        if model.chain.tone != Tone::Good {
            because.push(format!("The evidence is {}.", model.chain.verdict));
        }
        ReportVerdict { tone, sentence, because }
    }

    pub fn tiles(&self) -> Vec<Tile> {
        let tile =
            |tone, label: &str, value: String, note: String| Tile { tone, label: label.into(), value, note };
        let (chain, partitions) = (&self.model.chain, self.model.compared.partitions.len());
        let (counts, tally) = (self.diff.map(|(_, counts)| counts).unwrap_or_default(), self.tally);
        let lost = counts.total().saturating_add(tally.lost).saturating_add(tally.late_writes_missing());
        let uncompared = self.uncompared();
        let figure = |count: u64, is_complete: bool| match count {
            0 if !is_complete => "unknown".to_owned(),
            _ => format!("{}{}", Count(count as i64), if is_complete { "" } else { " or more" }),
        };
        let good_if = |is_good| if is_good { Tone::Good } else { Tone::Caution };
        let knows_losses = self.diff.is_some() && !tally.has_uncounted_losses();
        let alarms = &self.model.alarms;
        let signed = match chain.tone {
            Tone::Good => "verified",
            Tone::Caution => "consistent",
            _ => "not verified",
        };
        let mut tiles = vec![
            tile(
                Tone::Plain,
                "Equal",
                Count(self.equal(&counts)).to_string(),
                format!("records, in {}", plural(partitions as i64, "partition")),
            ),
            tile(
                if lost > 0 { Tone::Bad } else { good_if(knows_losses && self.is_current) },
                "Lost or different",
                figure(lost, knows_losses),
                "among the compared records, or never copied from the source".into(),
            ),
            tile(
                good_if(tally.redelivered_max == 0 && !tally.has_uncounted_redeliveries),
                "Possibly redelivered",
                figure(tally.redelivered_max, !tally.has_uncounted_redeliveries),
                match tally.committed_lag {
                    0 => "records that a group may have consumed on both clusters".into(),
                    lag => format!(
                        "records; not counted: {} still unconsumed according to the members' final commits",
                        Count(lag as i64)
                    ),
                },
            ),
            tile(
                good_if(uncompared == 0 && self.is_current),
                "Not compared",
                figure(uncompared.unsigned_abs(), self.is_current),
                match self.ended_at {
                    Some(_) => "offsets, up to the completion",
                    None if self.is_current => "offsets, up to the last diff",
                    None => "no diff has reached the time of the export",
                }
                .into(),
            ),
            tile(Tone::Plain, "Group moves", self.moves().count().to_string(), self.pauses()),
            tile(
                alarms.iter().map(|alarm| alarm.tone).max().unwrap_or(Tone::Good),
                "Faults and alarms",
                Count(alarms.len() as i64).to_string(),
                "events, not records".into(),
            ),
            tile(
                chain.tone,
                "Evidence",
                signed.into(),
                format!(
                    "{} chained {}",
                    chain.entries,
                    if chain.entries.0 == 1 { "entry" } else { "entries" }
                ),
            ),
        ];
        if self.omitted > 0 {
            let note = "offsets before the plan's start, which were not copied".into();
            tiles.push(tile(Tone::Plain, "Omitted history", Count(self.omitted).to_string(), note));
        }
        tiles
    }

    /// A move that was undone has paused its group too. The first figure of a move ends when the group may consume, and
    /// the last one when that was observed.
    fn pauses(&self) -> String {
        let paused = Vec::from_iter(
            self.model.moves.iter().filter_map(|one| one.pauses.first().zip(one.pauses.last())),
        );
        let Some(at_least) = paused.iter().map(|(first, _)| first.pause).max() else {
            return "no pause measured".into();
        };
        let unmeasured = self.moves().filter(|one| one.pauses.is_empty()).map(|_| None);
        let bounds: Option<Vec<_>> = paused.iter().map(|(_, last)| last.at_most).chain(unmeasured).collect();
        match bounds.and_then(|bounds| bounds.into_iter().max()) {
            Some(at_most) if at_most > at_least => format!("longest pause between {at_least} and {at_most}"),
            Some(_) => format!("longest pause {at_least}"),
            None => format!("longest pause at least {at_least}"),
        }
    }

    fn equal(&self, counts: &DifferenceCounts) -> i64 {
        match self.accounts.sums() {
            Some(sums) if self.accounts.partitions().count() == self.model.compared.partitions.len() => {
                sums.source.equal as i64
            }
            _ => (self.records() - (counts.missing + counts.reordered + counts.altered) as i64).max(0),
        }
    }

    /// The accounts include the listed ranges, except for partitions that have no account.
    fn uncompared(&self) -> i64 {
        let listed: i64 = self.model.compared.uncompared.iter().map(|range| range.to.0 - range.from.0).sum();
        listed.max(self.accounts.unproven().try_into().unwrap_or(i64::MAX))
    }

    fn records(&self) -> i64 {
        self.model.compared.partitions.iter().map(|partition| partition.records.0).sum()
    }

    /// The moves that succeeded.
    fn moves(&self) -> impl Iterator<Item = &Move> {
        self.model.moves.iter().filter(|one| one.tone == Tone::Good)
    }
}
