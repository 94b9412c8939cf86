//! The state of a chain at its end, from replaying the stored lines.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use towpath_plans::alarms::OpenAlarms;
use towpath_plans::evidence::{Body, Chain, ChainError, ChainHead, EntryHash, Line, MemberTrace, PublicKey};
use towpath_plans::readiness::Measurements;
use towpath_plans::transition::{GroupState, LinkState};
use towpath_plans::{PlanHash, Side};

use super::SOFTWARE;

/// Everything that a writer must know to append the next line.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Tail {
    family: String,
    chain: Chain,
    /// The number of log slots that the chain occupies.
    slots: u64,
    /// The key that may sign now; `None` before the first entry.
    key: Option<PublicKey>,
    /// Entries after the last signature.
    unsigned: u64,
    /// Hashes of lines whose append got no response: the next slot may hold one of them.
    #[serde(skip)]
    in_doubt: Vec<EntryHash>,
    groups: BTreeMap<String, GroupState>,
    /// By group: the members that its last cutover evicted.
    evicted: BTreeMap<String, Vec<MemberTrace>>,
    /// The groups whose last cutover held or evicted a member.
    #[serde(default)]
    pub stopped_groups: BTreeSet<String>,
    #[serde(default)]
    pub open_alarms: OpenAlarms,
    /// Where the producers write; `None` after a snapshot of version 0.6.
    #[serde(default)]
    pub producers: Option<Side>,
    plan: Option<(PlanHash, i64)>,
    pub measurements: Measurements,
}

impl Tail {
    pub(super) fn new(family: &str) -> Tail {
        Tail {
            family: family.to_owned(),
            chain: Chain::new(family, SOFTWARE),
            slots: 0,
            key: None,
            unsigned: 0,
            in_doubt: Vec::new(),
            groups: BTreeMap::new(),
            evicted: BTreeMap::new(),
            stopped_groups: BTreeSet::new(),
            open_alarms: OpenAlarms::default(),
            producers: Some(Side::Source),
            plan: None,
            measurements: Measurements::default(),
        }
    }

    pub(super) fn head(&self) -> ChainHead {
        self.chain.head()
    }

    /// The slot of the log that comes next.
    pub(super) fn slots(&self) -> u64 {
        self.slots
    }

    pub(super) fn key(&self) -> Option<PublicKey> {
        self.key
    }

    pub(super) fn unsigned(&self) -> u64 {
        self.unsigned
    }

    pub(super) fn group(&self, group: &str) -> Option<GroupState> {
        self.groups.get(group).copied()
    }

    pub(super) fn evicted(&self, group: &str) -> &[MemberTrace] {
        self.evicted.get(group).map_or(&[], Vec::as_slice)
    }

    /// The active plan, if any, and when it was adopted, ms since the epoch.
    pub(super) fn plan(&self) -> Option<(PlanHash, i64)> {
        self.plan
    }

    /// Makes the next lines without adding them to the chain, since their append may fail. From here on they
    /// are recognised as this service's own.
    pub(super) fn draft(&mut self, make: impl FnOnce(&mut Chain) -> Vec<Line>) -> Vec<Line> {
        let lines = make(&mut self.chain.clone());
        self.in_doubt.extend(lines.iter().map(|line| line.hash));
        lines
    }

    /// Whether this service made the lines of the next slot.
    pub(super) fn are_mine(&self, lines: &[Line]) -> bool {
        lines.iter().all(|line| self.in_doubt.contains(&line.hash))
    }

    /// Adds the lines of the next slot to the chain.
    pub(super) fn take(&mut self, lines: &[Line]) -> Result<(), ChainError> {
        for line in lines {
            self.follow(line)?;
        }
        self.slots += 1;
        self.in_doubt.clear();
        Ok(())
    }

    fn follow(&mut self, line: &Line) -> Result<(), ChainError> {
        let entry = self.chain.follow(line)?;
        self.unsigned += 1;
        self.measurements.follow(&entry);
        let at_ms = entry.at_ms().unwrap_or_default();
        match entry.body {
            Body::Opened { key, .. } | Body::KeyReplaced { key, .. } => self.key = Some(key),
            Body::KeyRotated { key, .. } => {
                self.key = Some(key);
                self.unsigned = 1;
            }
            // The checkpoint's own line is unsigned, but does not count because it records no event.
            Body::Checkpoint { .. } => self.unsigned = 0,
            Body::GroupChanged { group, to, .. } => {
                if matches!(to, GroupState::Recorded | GroupState::SourceOnly) || to.is_over() {
                    self.open_alarms.end_group(&group);
                }
                self.groups.insert(group, to);
            }
            Body::Fenced { group, evicted, held, .. } => {
                if evicted.is_empty() && held.is_empty() {
                    self.stopped_groups.remove(&group);
                } else {
                    self.stopped_groups.insert(group.clone());
                }
                self.evicted.insert(group, evicted);
            }
            Body::Alarm { alarm: Some(alarm), until_ms: None, .. } if self.plan.is_some() => {
                self.open_alarms.begin(*alarm);
            }
            Body::Alarm { alarm: Some(alarm), until_ms: Some(_), .. } => self.open_alarms.end(&alarm),
            Body::PlanAdopted { plan_hash, .. } => {
                self.plan = Some((plan_hash, at_ms));
                self.open_alarms.end_stalls();
            }
            Body::LinkChanged { to: LinkState::Cancelled | LinkState::Completed, .. } => {
                self.plan = None;
                self.open_alarms = OpenAlarms::default();
                self.producers = Some(Side::Source);
            }
            Body::ProducersChanged { side, .. } => self.producers = Some(side),
            _ => {}
        }
        Ok(())
    }

    /// The lines in the payload of the next slot. Versions up to 0.1.0 wrote one into each.
    pub(super) fn parse(&self, payload: &[u8]) -> Result<Vec<Line>, ChainError> {
        let text = std::str::from_utf8(payload).map_err(|_| "the line is not UTF-8".to_owned());
        let lines = text.and_then(|text| text.split(BETWEEN_LINES).map(Line::parse).collect());
        let (family, sequence) = (self.family.clone(), self.chain.head().entries);
        lines.map_err(|why| ChainError { family, sequence, why })
    }
}

/// Lines are JSON, in which a line break is escaped.
const BETWEEN_LINES: char = '\n';

/// Lines as one slot holds them.
pub(super) fn payload(lines: &[Line]) -> Bytes {
    let lines: Vec<String> = lines.iter().map(Line::to_string).collect();
    Bytes::from(lines.join(&BETWEEN_LINES.to_string()))
}
