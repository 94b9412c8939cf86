//! The evidence report: one self-contained HTML file for screen, phone or print, without scripts, external
//! fonts or external images.

use askama::Template;
use serde::{Deserialize, Serialize};

use crate::freshness::FreshnessChart;
use crate::quantity::{At, Count, Millis};
use crate::scorecard::ScorecardModel;

/// Whether something is good, bad or neither. It is displayed as the class that the style sheet knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[derive(strum::Display)]
#[strum(serialize_all = "snake_case")]
pub enum Tone {
    /// Neither good nor bad.
    #[default]
    Plain,
    /// As it should be.
    Good,
    /// Not known, or known to one side only.
    Caution,
    /// Not as it should be.
    Bad,
}

/// Everything that the report shows, in that order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportModel {
    /// The signal family.
    pub family: String,
    /// Whether `family` is the name of an Iceberg table.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_table: bool,
    /// The readiness scorecard; `None` if nothing was measured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scorecard: Option<ScorecardModel>,
    /// The verdict in one sentence.
    pub verdict: Verdict,
    /// The few figures that matter most.
    pub tiles: Vec<Tile>,
    /// Failed checks and the decisions of people, all of which are on the first page.
    #[serde(default)]
    pub findings: Vec<Finding>,
    /// Time of the first entry.
    pub from: At,
    /// Time of the last entry.
    pub to: At,
    /// Both clusters, as they named themselves last.
    pub clusters: Vec<Cluster>,
    /// The plans that were in force, the last one last.
    pub plans: Vec<PlanInForce>,
    /// Where the groups stand.
    pub groups: Vec<Group>,
    /// Each measured group's freshness before and after its move.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub freshness: Vec<FreshnessChart>,
    /// What was compared.
    pub compared: Compared,
    /// Every move, in the order in which they began.
    pub moves: Vec<Move>,
    /// Faults and alarms, the most severe first.
    pub alarms: Vec<Alarm>,
    /// Who asked for what.
    pub requests: Vec<Request>,
    /// The mirrored topics.
    pub topics: Vec<Topic>,
    /// The life of the link, and whatever else was noted.
    pub notes: Vec<Note>,
    /// The counts add up to the entries of the chain.
    #[serde(default)]
    pub entry_kinds: Vec<EntryKind>,
    /// The chain of entries that the report is made from.
    pub chain: Chain,
}

/// The overall verdict in one sentence, and what qualifies it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// Whether it is good or bad.
    pub tone: Tone,
    pub sentence: String,
    /// What qualifies it, worst first.
    pub because: Vec<String>,
}

/// One figure.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tile {
    /// Whether it is good or bad.
    pub tone: Tone,
    /// What it counts.
    pub label: String,
    /// The figure.
    pub value: String,
    /// What it rests on.
    pub note: String,
}

/// A failure or a decision that an auditor must not miss.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    pub kind: FindingKind,
    pub tone: Tone,
    pub at: At,
    pub sentence: String,
    /// The first entry that records it.
    pub entry: u64,
}

/// Findings are listed in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FindingKind {
    FailedCheck,
    LoosenedLimit,
    Override,
    Attestation,
    BlockedCommand,
    Completion,
}

impl FindingKind {
    pub fn noun(self) -> &'static str {
        match self {
            FindingKind::FailedCheck => "failed check",
            FindingKind::LoosenedLimit => "loosened limit",
            FindingKind::Override => "override",
            FindingKind::Attestation => "attestation",
            FindingKind::BlockedCommand => "blocked command",
            FindingKind::Completion => "completion",
        }
    }
}

/// The entries of one kind, and where the report has them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryKind {
    /// The name in the bundle.
    pub name: String,
    pub count: Count,
    /// Whether the report lacks some or all of the entries.
    pub is_omitted: bool,
    /// The section, or the part that is not omitted.
    pub place: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    /// `source` or `target`.
    pub side: String,
    /// Its name in the service's file.
    pub name: String,
    /// The cluster id that it answers.
    pub id: String,
}

/// A plan that was in force.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanInForce {
    /// Since when.
    pub at: At,
    pub hash: String,
    /// The entry that holds it completely.
    pub entry: u64,
}

/// Where one group stands.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    pub name: String,
    /// Whether that is good or bad.
    pub tone: Tone,
    /// Where it stands, in a few words.
    pub stands: String,
    /// Since when.
    pub since: At,
    /// Why.
    pub because: String,
}

/// What the diff read on both sides.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compared {
    /// Ranges whose digests were compared.
    pub ranges: Count,
    /// Ranges whose digests were the same on both sides.
    pub ranges_equal: Count,
    /// How far each partition was compared.
    pub partitions: Vec<Partition>,
    /// The sums of all partitions, for the source and for the target. Empty for the evidence of earlier
    /// versions.
    #[serde(default)]
    pub sums: Vec<Account>,
    /// Each side of each partition.
    #[serde(default)]
    pub accounts: Vec<Account>,
    /// The workers that have compared records, each with its principal. Sorted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub workers: Vec<String>,
    /// The ranges that the last comparison left out.
    pub uncompared: Vec<Uncompared>,
    /// Differences by kind; kinds without any are left out.
    pub differences: Vec<(String, Count)>,
    /// Some of them, in full.
    pub samples: Vec<Sample>,
}

/// One partition, as far as it was compared.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Partition {
    /// `topic-partition`.
    pub name: String,
    /// First source offset that was compared.
    pub from: Count,
    /// One past the last.
    pub through: Count,
    /// Records compared.
    pub records: Count,
    /// When it got there.
    pub at: At,
}

/// The offsets of one side, by class.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// The side, and the partition with its offsets unless this is a sum.
    pub name: String,
    pub total: Count,
    /// Every class, with its heading.
    pub classes: Vec<(String, Count)>,
}

/// Offsets of one partition that were not compared.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Uncompared {
    /// `topic-partition`.
    pub name: String,
    /// The side whose offsets these are.
    pub side: String,
    /// The first offset.
    pub from: Count,
    /// One past the last offset.
    pub to: Count,
    /// Why they were not compared.
    pub reason: String,
}

/// One difference.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sample {
    /// `topic-partition@offset`.
    pub place: String,
    /// What is different.
    pub sentence: String,
    /// The key's pseudonym.
    pub key: Option<String>,
}

/// One attempt to move a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// For instance `Cutover of session-ranker`.
    pub title: String,
    /// `attempt 2`, or `dry run`.
    pub attempt: String,
    /// How it ended.
    pub tone: Tone,
    /// How it ended, in a few words.
    pub ended: String,
    /// When it began.
    pub began: At,
    /// From beginning to end; `None` while it is under way.
    pub took: Option<Millis>,
    /// Who asked, and why.
    pub asked: Option<Request>,
    /// The states that it went through.
    pub states: Vec<State>,
    /// The gates, as they were evaluated before it.
    pub gates: Vec<Gate>,
    /// What happened to its fence.
    pub fence: Vec<String>,
    /// The positions that the group resumed at.
    pub finals: Vec<Final>,
    /// Whether a committed offset was outside the log, so that the group may have resumed elsewhere.
    #[serde(default)]
    pub has_offsets_out_of_range: bool,
    /// Measured pauses in deliveries.
    pub pauses: Vec<Pause>,
    /// What verification saw.
    pub resumed: Vec<Alarm>,
}

/// One state of a move.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    /// When it was entered.
    pub at: At,
    /// After the beginning of the move.
    pub after: Millis,
    pub name: String,
    /// Whether it is good or bad.
    pub tone: Tone,
    /// Why it was entered.
    pub because: String,
    /// The entry that says so.
    pub entry: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gate {
    pub name: String,
    /// Whether its verdict is good or bad.
    pub tone: Tone,
    /// `pass`, `fail` or `inconclusive`, and whether a person accepted it.
    pub verdict: String,
    /// What was observed.
    pub observed: String,
    pub limit: String,
    /// Why.
    pub reason: String,
}

/// One final position.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Final {
    /// `topic-partition`.
    pub name: String,
    /// Next record to read on the source.
    pub source: Count,
    /// Next record to read on the target.
    pub target: Count,
    /// Where it comes from.
    pub origin: String,
}

/// One pause in deliveries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pause {
    /// Which pause.
    pub label: String,
    /// How long.
    pub pause: Millis,
    /// Whether its start or its end was not observed.
    #[serde(default)]
    pub is_lower_bound: bool,
    /// The longest that it can have been; absent if its start or its end is unknown.
    #[serde(default)]
    pub at_most: Option<Millis>,
    /// The plan's limit.
    pub limit: Millis,
    /// Whether it kept to it.
    pub tone: Tone,
}

impl Pause {
    /// How much of the limit it took, in percent, at most 100.
    pub fn percent(&self) -> i64 {
        (self.pause.0.saturating_mul(100) / self.limit.0.max(1)).clamp(1, 100)
    }
}

/// Something that was out of order, or was seen to be in order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alarm {
    /// When it was recorded.
    pub at: At,
    /// Whether it is good or bad.
    pub tone: Tone,
    /// What happened.
    pub sentence: String,
    /// The entry that says so.
    pub entry: u64,
}

/// Something that a person asked for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// When.
    pub at: At,
    /// Who, and whether that is proved.
    pub actor: String,
    /// What, for instance `cutover session-ranker`.
    pub what: String,
    /// Why; may be empty.
    pub reason: String,
    /// The entry that says so.
    pub entry: u64,
}

/// One mirrored topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topic {
    pub name: String,
    pub partitions: Count,
    /// Its id on the source.
    pub source_id: String,
    /// Its id on the target.
    pub target_id: String,
    /// Configs that differ between the sides.
    pub config_differences: Vec<String>,
}

/// Something else that was recorded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Note {
    /// When.
    pub at: At,
    /// What.
    pub sentence: String,
    /// The entry that says so.
    pub entry: u64,
}

/// The chain, and how to check it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chain {
    /// How far the signatures are to be trusted.
    pub tone: Tone,
    /// The same in words.
    pub verdict: String,
    pub entries: Count,
    /// Hash of the last one.
    pub head: String,
    /// The keys that signed, each with the entry from which on it did and how it came to.
    pub keys: Vec<Key>,
    /// When the bundle was exported.
    pub exported_at: String,
    /// By what.
    pub software: String,
}

/// A key that signs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Key {
    /// From this entry on.
    pub entry: u64,
    /// The public key, hexadecimal.
    pub key: String,
    /// How it came to sign.
    pub how: String,
    /// Whether that is good or bad.
    pub tone: Tone,
}

#[derive(Template)]
#[template(path = "report.html")]
struct Page<'a> {
    it: &'a ReportModel,
    style: &'static str,
}

pub(crate) const STYLE: &str =
    concat!(include_str!("../templates/report.css"), include_str!("../templates/freshness-chart.css"));

/// Tables of more rows than this are folded up on a screen.
const ROWS_SHOWN: usize = 16;

/// Longer lists of alarms or groups move from the first page to the folded sections.
const FIRST_PAGE_ROWS_MAX: usize = 4;

impl Page<'_> {
    fn fits_first_page(&self, rows: usize) -> bool {
        rows <= FIRST_PAGE_ROWS_MAX
    }

    fn omitted_entries(&self) -> Count {
        Count(self.it.entry_kinds.iter().filter(|kind| kind.is_omitted).map(|kind| kind.count.0).sum())
    }

    fn is_long(&self, rows: usize) -> bool {
        rows > ROWS_SHOWN
    }
}

/// The report as one HTML page.
pub fn render(model: &ReportModel) -> String {
    let page = Page { it: model, style: STYLE };
    // A template of this crate's own that writes into memory: nothing in it can fail.
    #[allow(clippy::expect_used)]
    page.render().expect("the template writes into memory")
}
