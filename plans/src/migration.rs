//! The order in which `towpath migrate` moves the parts of a family, and the limits that a person can set.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::{GroupPlan, Plan};

const MINUTES_PER_DAY: u16 = 24 * 60;

/// How far a migration goes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[derive(strum::IntoStaticStr, strum::VariantArray)]
#[strum(serialize_all = "snake_case")]
pub enum Until {
    /// The topics are mirrored and compared.
    Linked,
    /// The groups that do not depend on the producer cutover have moved.
    Consumers,
    /// All groups, connectors and producers have moved.
    #[default]
    Producers,
}

impl Until {
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

impl FromStr for Until {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Until, Self::Err> {
        let all = <Until as strum::VariantArray>::VARIANTS;
        all.iter().copied().find(|it| it.as_str() == text).ok_or("specify linked, consumers or producers")
    }
}

/// The hours of each day in which a move may begin, in minutes after midnight UTC. It may span midnight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Window {
    opens: u16,
    closes: u16,
}

impl Window {
    pub fn contains(self, now_ms: i64) -> bool {
        let minute = (now_ms / 60_000).rem_euclid(MINUTES_PER_DAY.into()) as u16;
        if self.opens < self.closes {
            (self.opens..self.closes).contains(&minute)
        } else {
            !(self.closes..self.opens).contains(&minute)
        }
    }
}

impl fmt::Display for Window {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Window { opens, closes } = self;
        write!(f, "{:02}:{:02}-{:02}:{:02}", opens / 60, opens % 60, closes / 60, closes % 60)
    }
}

impl FromStr for Window {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Window, Self::Err> {
        let minute = |time: &str| {
            let (hours, minutes) = time.split_once(':').filter(|(_, minutes)| minutes.len() == 2)?;
            let (hours, minutes) =
                (hours.parse::<u8>().ok()?, minutes.parse::<u8>().ok().filter(|it| *it < 60)?);
            Some(u16::from(hours) * 60 + u16::from(minutes))
        };
        text.split_once('-')
            .and_then(|(opens, closes)| Some(Window { opens: minute(opens)?, closes: minute(closes)? }))
            .filter(|it| it.opens < MINUTES_PER_DAY && it.closes <= MINUTES_PER_DAY && it.opens != it.closes)
            .ok_or("specify two different times of day in UTC, such as 22:00-04:00")
    }
}

impl TryFrom<String> for Window {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Window, Self::Error> {
        text.parse()
    }
}

impl From<Window> for String {
    fn from(window: Window) -> String {
        window.to_string()
    }
}

/// Moves that must all have finished before the next stage begins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stage {
    /// Each of these groups moves when it is ready.
    Groups(Vec<String>),
    Connectors(Vec<String>),
    /// The producers move together with these groups.
    Producers(Vec<String>),
}

/// The stages after the diff. `forwards_producers`: the target is the bundled broker.
pub fn stages(plan: &Plan, forwards_producers: bool, until: Until) -> Vec<Stage> {
    // The readers of a writer that has moved to a Kafka target need the producer cutover.
    stages_with(plan, forwards_producers, until, until == Until::Producers)
}

/// As [`stages`]. Unless `writers_move_alone`, ordinary writers move to a Kafka target with the producers.
pub fn stages_with(
    plan: &Plan,
    forwards_producers: bool,
    until: Until,
    writers_move_alone: bool,
) -> Vec<Stage> {
    let order = plan.move_order();
    let needs_producers = |group: &GroupPlan| {
        let can_move_alone = if forwards_producers {
            !group.is_application()
        } else {
            group.is_ordinary() && writers_move_alone
        };
        plan.is_written_by(group) && !can_move_alone
    };
    let canary_waits =
        plan.waves.canary.as_deref().and_then(|name| plan.group(name)).is_some_and(needs_producers);
    let (mut first, mut joint, mut last, mut waiting) = (Vec::new(), Vec::new(), Vec::new(), BTreeSet::new());
    for group in order {
        if canary_waits || needs_producers(group) || group.after.iter().any(|name| waiting.contains(name)) {
            waiting.insert(&group.name);
            // A writer on the source would block the producer cutover to the bundled broker.
            let is_joint = needs_producers(group) || (forwards_producers && plan.is_written_by(group));
            let stage = if is_joint { &mut joint } else { &mut last };
            stage.push(group.name.clone());
        } else {
            first.push(group.name.clone());
        }
    }
    let groups = |names: Vec<String>| (!names.is_empty()).then_some(Stage::Groups(names));
    let connectors = (!plan.connectors.is_empty()).then(|| Stage::Connectors(plan.connectors.clone()));
    let producers = (!plan.topics.is_empty()).then_some(Stage::Producers(joint));
    let stages = match until {
        Until::Linked => Vec::new(),
        Until::Consumers => vec![groups(first)],
        // A source connector is a direct writer until it has moved, so it would block the producer cutover.
        Until::Producers if forwards_producers => vec![groups(first), connectors, producers, groups(last)],
        // What a connector writes to a Kafka target is mirrored only after the producer cutover.
        Until::Producers => vec![groups(first), producers, groups(last), connectors],
    };
    stages.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::Stage::{Connectors, Groups, Producers};
    use super::*;

    fn names(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    fn plan(rest: &str) -> Plan {
        Plan::from_yaml("plan.yaml", &format!("family: f\nsource: a\ntarget: b\n{rest}\n")).unwrap()
    }

    #[test]
    fn an_ordinary_writer_moves_before_the_producers() {
        let plan = plan(
            "topics: [t]\nconnectors: [c]\ngroups: [{name: r}, {name: w, writes: [t]}, {name: z, after: [w]}]",
        );
        let (groups, connectors) = (|| Groups(names("r w z")), || Connectors(names("c")));
        assert_eq!(stages(&plan, true, Until::Producers), [groups(), connectors(), Producers(names(""))]);
        assert_eq!(stages(&plan, false, Until::Producers), [groups(), Producers(names("")), connectors()]);
        assert_eq!(stages(&plan, false, Until::Consumers), [Groups(names("r"))]);
        assert_eq!(stages(&plan, false, Until::Linked), []);
    }

    #[test]
    fn only_applications_with_state_or_transactions_move_together() {
        let mut plan = plan(
            "topics: [t]\ngroups: [{name: r}, {name: w, writes: [t], after: [s]}, {streams: s, writes: [t]}, \
             {name: x, writes: [t], transactional_ids: [x-0]}]",
        );
        let together = ["r", "w", "s", "x"].map(|group| plan.groups_moving_with(group).join(" "));
        assert_eq!(together, ["", "", "x", "s"]);
        let sorted = |stage: Stage| match stage {
            Groups(names) | Producers(names) | Connectors(names) => {
                Vec::from_iter(BTreeSet::from_iter(names)).join(" ")
            }
        };
        let order =
            |plan: &Plan| Vec::from_iter(stages(plan, false, Until::Producers).into_iter().map(sorted));
        assert_eq!(order(&plan), ["r", "s x", "w"]);
        plan.waves.canary = Some("s".into());
        assert_eq!(order(&plan), ["s x", "r w"]);
    }

    #[test]
    fn a_window_includes_its_first_minute_and_may_span_midnight() {
        let open_hours = |text: &str| -> Vec<i64> {
            let window: Window = text.parse().unwrap();
            assert_eq!(window.to_string(), text);
            (0..24).filter(|hour| window.contains((48 + hour) * 3_600_000)).collect()
        };
        assert_eq!(open_hours("09:00-11:00"), [9, 10]);
        assert_eq!(open_hours("22:30-01:01"), [0, 1, 23]);
        assert_eq!(open_hours("00:00-24:00").len(), 24);
        for wrong in ["", "9-17", "09:00-09:00", "24:00-00:00", "09:60-11:00", "09:00-24:01", "9:0-10:0"] {
            assert!(wrong.parse::<Window>().is_err(), "{wrong}");
        }
    }
}
