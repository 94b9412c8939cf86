//! The state of one linked family, and the badges that summarize it. A figure that is out of date never gets
//! a good tone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use towpath_api::{Activity, CatchUp, FamilyStatus, GroupStatus, Outage, TopicStatus, UnplannedGroup};
use towpath_linker::family::Running;
use towpath_linker::service::Service;
use towpath_linker::status;
use towpath_linker_base::outage;
use towpath_plans::gates::Verdict;
use towpath_plans::migration::{Stage, Until};
use towpath_plans::readiness::Readiness;
use towpath_plans::transition::{GroupMove, GroupState, Route};
use towpath_plans::{Plan, Side};

use crate::view::{Cell, Tone, age, count, counted, duration};

/// A group is polled once per `link.sync_interval`. After three polls, and this margin, its status is stale.
const POLL_MARGIN_MS: i64 = 5_000;

pub struct Family {
    pub status: FamilyStatus,
    pub plan: Arc<Plan>,
    pub is_running: bool,
    /// Why the family does not run yet.
    pub starting: Option<String>,
    /// What moves next; `None` if everything has moved, or the family does not run.
    pub next_stage: Option<Stage>,
    /// Whether no required domain of the scorecard is open, and no group exceeds its freshness budget.
    pub is_ready_to_complete: bool,
    /// Whether direct writes or halted partitions limit what the diff has shown.
    has_doubts: bool,
    /// The groups whose rollback window could not be computed.
    without_window: BTreeSet<String>,
    /// When the service last skipped a poll of each group on purpose.
    skipped_polls_ms: BTreeMap<String, i64>,
}

impl Family {
    pub fn load(service: &Service, name: &str) -> Option<Family> {
        if let Ok(running) = service.family(name) {
            return Some(Family::running(status::family(&running), &running));
        }
        let record = service.journal().with(|recorded| recorded.families.get(name).cloned())?;
        let (plan, is_over) = (Arc::new(record.linked.plan.clone()), record.is_over());
        let outages = service.outages();
        let known =
            service.ended_family(name, &outages).or_else(|| service.failed_over_family(name, &outages));
        let mut status = known.unwrap_or_else(|| {
            let mut status = status::recorded_family(service.env(), record);
            status.outages = outages.into_iter().filter_map(|it| outage::of_family(it, name)).collect();
            status.alarm_details = status.outages.iter().map(outage::alarm).collect();
            status
        });
        // The journal has no record of a group that has never begun a move.
        let unmoved = plan
            .groups
            .iter()
            .filter(|group| !status.groups.iter().any(|seen| seen.record.group == group.name));
        let unmoved: Vec<_> =
            unmoved.map(|group| GroupStatus::unobserved(GroupMove::new(name, &group.name, 0))).collect();
        status.groups.extend(unmoved);
        let starting = (!is_over).then(|| service.starting().remove(name).unwrap_or_default());
        Some(Family {
            status,
            plan,
            is_running: false,
            starting,
            next_stage: None,
            is_ready_to_complete: true,
            has_doubts: false,
            without_window: BTreeSet::new(),
            skipped_polls_ms: BTreeMap::new(),
        })
    }

    pub fn running(status: FamilyStatus, running: &Running) -> Family {
        let without_window = running.movers.iter().filter(|(_, mover)| !mover.is_window_current());
        let without_window = without_window.map(|(name, _)| name.clone()).collect();
        let skipped_polls_ms =
            running.movers.iter().map(|(name, mover)| (name.clone(), mover.skipped_poll_ms()));
        let (plan, has_doubts) = (running.link.plan.clone(), running.diff.has_doubts());
        let next_stage = running.next_stage(Until::Producers);
        let is_ready_to_complete = running.is_ready_to_complete(&status.alarm_details);
        Family {
            status,
            plan,
            is_running: true,
            starting: None,
            next_stage,
            is_ready_to_complete,
            has_doubts,
            without_window,
            skipped_polls_ms: skipped_polls_ms.collect(),
        }
    }

    pub fn name(&self) -> &str {
        &self.status.family
    }

    pub fn cluster(&self, side: Side) -> &str {
        if side == Side::Source { &self.plan.source } else { &self.plan.target }
    }

    pub fn is(&self, link_state: &str) -> bool {
        self.status.link.state == link_state
    }

    pub fn has_ended(&self) -> bool {
        self.is("completed") || self.is("cancelled")
    }

    pub fn outage(&self, side: Side) -> Option<&Outage> {
        self.status.outages.iter().find(|outage| outage.cluster == self.cluster(side))
    }

    /// A cluster that only rejects the service's login still serves its applications.
    pub fn is_unreachable(&self, side: Side) -> bool {
        self.outage(side).is_some_and(|outage| !outage.is_login_rejected)
    }

    /// Why no command can run that needs the link.
    pub fn unavailable(&self) -> Option<String> {
        match (self.is_running, self.status.outages.first()) {
            _ if self.has_ended() => Some(format!("The family is {}.", self.status.link.state)),
            (_, Some(outage)) if outage.is_login_rejected => {
                Some(format!("The cluster {} rejects the login of the linking service.", outage.cluster))
            }
            (_, Some(outage)) => Some(format!("The cluster {} is unreachable.", outage.cluster)),
            _ if self.has_failed_over() => {
                Some("The family has failed over, and waits for its source.".to_owned())
            }
            (false, _) => Some("The family is not running yet.".to_owned()),
            _ => None,
        }
    }

    /// Whether the link does not run because it waits for the source after a failover.
    pub fn has_failed_over(&self) -> bool {
        let is_pending = self.status.failover.as_ref().is_some_and(|failover| failover.returned_ms.is_none());
        is_pending && self.starting.is_some()
    }

    /// The family of a shared group only uses the topics of other families, so it has no mirror and no
    /// producers.
    pub fn has_topics(&self) -> bool {
        !self.plan.topics.is_empty()
    }

    pub fn producers(&self) -> Side {
        self.status.producers.as_ref().map_or(Side::Source, |producers| producers.side)
    }

    /// Whether the producers are cut over, and none writes to the source any more.
    pub fn have_producers_moved(&self) -> bool {
        self.producers() == Side::Target && self.status.source_writer().is_none()
    }

    /// The rate, time and topics of the direct writes, while a producer still writes to the source after the
    /// cutover.
    pub fn source_writes(&self) -> Option<String> {
        self.status.source_writer().map(|writes| writes.observed(self.status.observed_ms))
    }

    pub fn moved_groups(&self) -> usize {
        self.status.groups.iter().filter(|group| has_moved(group)).count()
    }

    pub fn is_moving(&self) -> bool {
        let moving = |group: &GroupStatus| !group.record.state.is_at_rest();
        self.status.groups.iter().any(moving) || self.status.producers.as_ref().is_some_and(|it| it.is_moving)
    }

    pub fn stage(&self) -> Cell {
        let has_begun = self.status.groups.iter().any(|group| group.record.route() == Route::Target);
        let (tone, text) = match self.status.link.state.as_str() {
            "completed" => (Tone::Good, "Completed"),
            "cancelled" => (Tone::Plain, "Cancelled"),
            _ if !self.status.outages.is_empty() => (Tone::Bad, "Outage"),
            _ if !self.is_running => (Tone::Caution, "Starting"),
            "halted" => (Tone::Bad, "Halted"),
            "paused" => (Tone::Caution, "Paused"),
            _ if self.is_moving() => (Tone::Active, "Moving"),
            _ if self.next_stage.is_none() && self.status.source_writer().is_none() => {
                (Tone::Active, "Moved")
            }
            _ if has_begun || self.producers() == Side::Target => (Tone::Active, "Partly moved"),
            _ => (Tone::Active, "Mirroring"),
        };
        Cell::badge(tone, text)
    }

    /// Whether the mirror's figures describe the present.
    pub fn is_current(&self) -> bool {
        self.unavailable().is_none()
    }

    /// Whether the offsets of both clusters are being fetched.
    pub fn is_fetching(&self) -> bool {
        self.is_current() && !self.is("paused")
    }

    /// The groups outside the plan that consume the family's topics.
    pub fn unplanned_groups(&self) -> impl Iterator<Item = &UnplannedGroup> {
        let groups = self.status.unplanned.iter().flat_map(|unplanned| &unplanned.groups);
        groups.filter(|group| matches!(group.activity, Activity::Members | Activity::Committing))
    }

    pub fn lag(&self) -> Cell {
        let lags: Option<Vec<i64>> = self.status.topics.iter().map(TopicStatus::lag_ms).collect();
        if self.status.topics.is_empty() && self.is_running {
            Cell::soft("no topics")
        } else {
            self.lag_of(lags.and_then(|lags| lags.into_iter().max()))
        }
    }

    /// The backlog, while the mirror works on it.
    pub fn catch_up(&self) -> Option<&CatchUp> {
        if self.is_fetching() { self.status.catch_up.as_ref() } else { None }
    }

    pub fn lag_of(&self, lag_ms: Option<i64>) -> Cell {
        match lag_ms {
            _ if self.has_ended() => Cell::none(),
            _ if !self.is_current() => Cell::badge(Tone::Stale, "unknown"),
            None => Cell::badge(Tone::Caution, "catching up"),
            Some(ms) if ms.unsigned_abs() <= self.plan.gates.lag_ms_max && self.is("mirroring") => {
                Cell::badge(Tone::Good, duration(ms))
            }
            Some(ms) => Cell::badge(Tone::Caution, duration(ms)),
        }
    }

    pub fn diff(&self) -> Cell {
        let diff = &self.status.diff;
        let compared = format!("{} compared", count(diff.records));
        let is_behind = diff.uncompared.unsigned_abs() > self.plan.gates.uncompared_records_max;
        match diff.verdict {
            _ if diff.differences > 0 => {
                Cell::badge(Tone::Bad, counted(diff.differences, "difference")).note(compared)
            }
            _ if self.has_ended() => Cell::none(),
            _ if !self.has_topics() => Cell::soft("no topics"),
            _ if !self.is_fetching() => Cell::badge(Tone::Stale, "stale").note(compared),
            _ if self.has_doubts || self.is("halted") => {
                Cell::badge(Tone::Caution, "incomplete").note(compared)
            }
            _ if diff.records == 0 && diff.uncompared == 0 => Cell::soft("no records yet"),
            Verdict::Pass if !is_behind => Cell::badge(Tone::Good, "equal").note(compared),
            _ => Cell::badge(Tone::Caution, "incomplete")
                .note(format!("{} not compared", count(diff.uncompared))),
        }
    }

    pub fn is_stale(&self, group: &GroupStatus) -> bool {
        let age_max_ms = POLL_MARGIN_MS.saturating_add_unsigned(3 * self.plan.link.sync_interval_ms);
        let skipped_ms = self.skipped_polls_ms.get(&group.record.group).copied().unwrap_or(0);
        !self.is_current() || self.status.observed_ms - group.observed_ms.max(skipped_ms) > age_max_ms
    }

    /// Whether the group's members were described recently, and after its last move.
    pub fn knows_members(&self, group: &GroupStatus) -> bool {
        !self.is_stale(group) && group.observed_ms >= group.record.since_ms
    }

    /// The shortest rollback window of `groups`.
    pub fn rollback_window<'a>(&self, groups: impl IntoIterator<Item = &'a GroupStatus>) -> Cell {
        let open: Vec<_> =
            groups.into_iter().filter(|group| group.record.state == GroupState::OnTarget).collect();
        let shortest = open
            .iter()
            .filter_map(|group| Some((group.way_back_until_ms?, &group.way_back_limited_by)))
            .min();
        match shortest {
            _ if open.is_empty() => Cell::none(),
            _ if open
                .iter()
                .any(|group| self.is_stale(group) || self.without_window.contains(&group.record.group)) =>
            {
                Cell::badge(Tone::Stale, "unknown")
            }
            None => Cell::text("no known limit"),
            Some((until_ms, partition)) => {
                let left_ms = until_ms - self.status.observed_ms;
                let cell = match left_ms {
                    ..=0 => Cell::badge(Tone::Bad, "closed"),
                    _ if left_ms.unsigned_abs() < self.plan.gates.way_back_ms_min => {
                        Cell::badge(Tone::Caution, duration(left_ms))
                    }
                    _ => Cell::badge(Tone::Good, duration(left_ms)),
                };
                cell.note(partition.as_ref().map(|name| format!("limited by {name}")).unwrap_or_default())
            }
        }
    }

    pub fn scorecard(&self, service: &Service) -> Cell {
        let Some(scorecard) = service.measuring().recorded_scorecard(self.name()) else {
            return Cell::none();
        };
        if scorecard.domains.iter().all(|domain| domain.result == Readiness::Unknown) {
            return Cell::soft("undecided");
        }
        let is_blocking =
            scorecard.domains.iter().any(|domain| domain.is_required && domain.result == Readiness::Fail);
        let tone = match scorecard.result {
            _ if is_blocking => Tone::Bad,
            Readiness::Fail => Tone::Caution,
            Readiness::Pass if self.status.outages.is_empty() => Tone::Good,
            _ => Tone::Plain,
        };
        let passed = scorecard.domains.iter().filter(|domain| domain.result == Readiness::Pass).count();
        let failed = scorecard.domains.iter().filter(|domain| domain.result == Readiness::Fail).count();
        let note = if failed > 0 { format!("{failed} failing") } else { String::new() };
        Cell::badge(tone, format!("{passed} of {} pass", scorecard.domains.len())).note(note)
    }

    /// Where a group consumes.
    pub fn place(&self, group: &GroupStatus) -> Cell {
        let record = &group.record;
        let (source, target) = (self.cluster(Side::Source), self.cluster(Side::Target));
        match (record.state, record.share) {
            (GroupState::OnTarget, Some(share)) => {
                Cell::badge(Tone::Active, "both sides").note(format!("partitions below {share} on {target}"))
            }
            (GroupState::OnTarget, None) => Cell::badge(Tone::Active, target),
            (GroupState::Completed, _) => Cell::badge(Tone::Good, target).note("permanently"),
            (GroupState::OnSource | GroupState::Cancelled, _) => Cell::badge(Tone::Plain, source),
            (GroupState::SourceOnly, _) => Cell::badge(Tone::Caution, source).note("the target was lost"),
            (state, _) => Cell::badge(Tone::Caution, "moving").note(state.to_string()),
        }
    }

    /// Whether the group's consumers have connected to the target.
    pub fn arrival(&self, group: &GroupStatus) -> Cell {
        let (source, held, active) = (group.source_members, group.held_members, group.target_members);
        let is_on_target = group.record.route() == Route::Target;
        match () {
            () if self.has_ended() => Cell::none(),
            () if group.observed_ms == 0 => Cell::badge(Tone::Stale, "not observed yet"),
            () if !self.knows_members(group) => {
                let connected = held + active + group.forwarded_members();
                Cell::badge(Tone::Stale, format!("{connected} at the last poll"))
                    .note(age(self.status.observed_ms, group.observed_ms))
            }
            () if is_on_target && active == 0 => Cell::badge(Tone::Caution, "no consumers"),
            () if is_on_target => Cell::badge(Tone::Good, format!("{active} consuming")),
            () if source == 0 && held == 0 => Cell::soft("no consumers on either side"),
            () if group.redeploy.is_some() && held == 0 => {
                let forwarded = group.forwarded_members();
                let tone = if forwarded == source { Tone::Good } else { Tone::Plain };
                Cell::badge(tone, format!("{forwarded} of {source} redeployed"))
            }
            () if held >= source => Cell::badge(Tone::Good, format!("{held} held, ready")),
            () => Cell::badge(Tone::Caution, format!("{held} of {source} held")),
        }
    }
}

pub fn has_moved(group: &GroupStatus) -> bool {
    matches!(group.record.state, GroupState::OnTarget | GroupState::Completed) && group.record.share.is_none()
}
