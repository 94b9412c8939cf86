//! Evaluates the gates, one function for each.

use super::observe::{MembersObserved, Observations, Observed, TransactionObserved};
use super::{Acceptance, Gate, GateName, GateReport, OutputObserved, Risk, Verdict};
use crate::model::{
    FenceMode, Gates, GroupPlan, Plan, Security, format_count, format_duration, format_rounded,
};
use crate::transition::MoveKind;

/// Kafka's default of `group.initial.rebalance.delay.ms`, assumed for a source that does not report its own.
pub const DEFAULT_REBALANCE_DELAY_MS: u64 = 3_000;

/// What the gates are evaluated for.
#[derive(Clone, Copy, Debug)]
pub struct GateContext<'a> {
    pub plan: &'a Plan,
    pub group: &'a GroupPlan,
    pub verb: MoveKind,
    /// Now, ms since the epoch.
    pub now_ms: i64,
    /// What the caller has accepted.
    pub accepted: &'a [Risk],
    /// Only a share of the group's partitions moves.
    pub is_share: bool,
}

/// Evaluates the gates of a move. The rollback window, the diff and the lag never block a rollback. It requires
/// only what its steps need, and that the source is not known to deny the consumers. Its gate `members-ready`
/// is evaluated separately.
pub fn evaluate(context: &GateContext<'_>, seen: &Observations) -> GateReport {
    let judge = Evaluator { context: *context, limits: &context.plan.gates };
    let mut gates = vec![
        judge.permissions(seen),
        judge.evidence_writable(seen),
        judge.clock_skew(seen),
        judge.open_transactions(seen),
        judge.positions(seen),
        judge.open_files(seen),
    ];
    if context.verb == MoveKind::Cutover {
        gates.extend([
            judge.mirror_lag(seen),
            judge.diff(seen),
            judge.diff_tail(seen),
            judge.members(seen),
            if context.group.is_rolling() {
                judge.members_redeployed(seen)
            } else {
                judge.members_ready(seen)
            },
            judge.way_back(seen),
            judge.after(seen),
            judge.pause(seen),
            judge.settings(seen),
        ]);
        gates.extend(judge.streams(seen));
    }
    gates.extend(judge.exactly_once(seen));
    gates.extend(judge.running_job(seen));
    if context.verb == MoveKind::Rollback && !seen.paused.is_empty() {
        gates.push(judge.mirror_lag(seen));
    }
    if context.verb == MoveKind::Cutover || !seen.outputs.is_empty() {
        gates.push(judge.writes(seen));
    }
    if context.plan.security == Security::Copy && (context.verb == MoveKind::Cutover || seen.access.is_some())
    {
        gates.push(judge.access(seen));
    }
    for gate in
        gates.iter_mut().filter(|gate| gate.verdict == Verdict::Inconclusive && gate.observed.is_none())
    {
        if let Some(cause) = seen.unobservable.iter().find(|cause| cause.gate == gate.name) {
            (gate.reason, gate.fix) = (cause.reason.clone(), cause.fix.clone());
        }
    }
    gates.sort_by_key(|gate| gate.name);
    GateReport::new(gates)
}

pub(super) struct Evaluator<'a> {
    pub(super) context: GateContext<'a>,
    pub(super) limits: &'a Gates,
}

/// The finding of `members-ready` for a group of which only some services have been redeployed.
pub(super) fn lacking_topics(observed: String, topics: &[String]) -> Finding {
    let topics = first_names(topics);
    let reason = format!("no member on the target is known to subscribe to {topics}");
    let fix = format!(
        "start the consumers of {topics} with the target's bootstrap.servers, or cut over with --accept members-ready"
    );
    Finding::fail(observed, reason, fix).offering(Risk::MembersReady)
}

/// The first names, and how many more there are.
pub(super) fn first_names(names: &[String]) -> String {
    const NAMES_MAX: usize = 5;
    match names.split_at_checked(NAMES_MAX) {
        Some((first, rest)) if !rest.is_empty() => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

/// What a gate found, before the age of the observation is checked.
pub(super) struct Finding {
    verdict: Verdict,
    observed: String,
    reason: String,
    pub(super) fix: String,
    overrides: Vec<Acceptance>,
    catching_up: bool,
}

impl Finding {
    pub(super) fn pass(observed: impl Into<String>) -> Self {
        Self {
            verdict: Verdict::Pass,
            observed: observed.into(),
            reason: "the limit is met".into(),
            fix: String::new(),
            overrides: Vec::new(),
            catching_up: false,
        }
    }

    pub(super) fn of(
        verdict: Verdict,
        observed: impl Into<String>,
        reason: impl Into<String>,
        fix: impl Into<String>,
    ) -> Self {
        let (observed, reason, fix) = (observed.into(), reason.into(), fix.into());
        Self { verdict, observed, reason, fix, overrides: Vec::new(), catching_up: false }
    }

    /// Fails because something lags, which may catch up by itself.
    pub(super) fn catching_up(
        observed: impl Into<String>,
        reason: impl Into<String>,
        fix: impl Into<String>,
    ) -> Self {
        Self { catching_up: true, ..Self::fail(observed, reason, fix) }
    }

    pub(super) fn fail(
        observed: impl Into<String>,
        reason: impl Into<String>,
        fix: impl Into<String>,
    ) -> Self {
        Self::of(Verdict::Fail, observed, reason, fix)
    }

    /// Declares that the fix names this value of `--accept`.
    pub(super) fn offering(mut self, risk: Risk) -> Self {
        self.overrides.push(risk.into());
        self
    }

    /// The gate with this finding, observed just now.
    pub(super) fn gate(self, name: GateName, limit: String) -> Gate {
        Gate {
            name,
            limit,
            observed: Some(self.observed),
            age_ms: Some(0),
            verdict: self.verdict,
            reason: self.reason,
            fix: self.fix,
            overrides: self.overrides,
            accepted: false,
            catching_up: self.catching_up,
        }
    }
}

impl Evaluator<'_> {
    /// Evaluates an observation. The gate is inconclusive if the observation is missing, too old, or from the
    /// future.
    pub(super) fn gate<T>(
        &self,
        name: GateName,
        limit: String,
        seen: Option<&Observed<T>>,
        judge: impl FnOnce(&T) -> Finding,
    ) -> Gate {
        let again = format!("check `towpath status {}`, then retry", self.context.plan.family);
        let Some(seen) = seen else {
            let reason = "no observation is available".to_string();
            return unknown(name, limit, None, None, reason, again);
        };
        let finding = judge(&seen.value);
        let age_ms = self.context.now_ms.saturating_sub(seen.at_ms);
        // A clock that runs ahead by less than the allowed skew gives a small negative age.
        let ahead_ms = u64::try_from(age_ms.saturating_neg()).unwrap_or(0);
        let age_ms = u64::try_from(age_ms).unwrap_or(0);
        if ahead_ms > self.limits.clock_skew_ms_max {
            let reason = format!("the observation's timestamp is {} in the future", format_rounded(ahead_ms));
            return unknown(
                name,
                limit,
                Some(finding.observed),
                Some(0),
                reason,
                "synchronize the clocks".into(),
            );
        }
        if age_ms > self.limits.observation_age_ms_max && finding.verdict == Verdict::Pass {
            let reason = format!("the last observation is {} old", format_rounded(age_ms));
            return unknown(name, limit, Some(finding.observed), Some(age_ms), reason, again);
        }
        Gate { age_ms: Some(age_ms), ..finding.gate(name, limit) }
    }

    fn open_transactions(&self, seen: &Observations) -> Gate {
        let limit_ms = self.limits.open_transaction_ms_max;
        let limit = format!("{}, and none that commits this group's offsets", format_duration(limit_ms));
        self.gate(GateName::OpenTransactions, limit, seen.transactions.as_ref(), |open| {
            let observed = match open.iter().max_by_key(|transaction| transaction.open_ms) {
                Some(oldest) => {
                    format!("{} open, the oldest {}", open.len(), format_rounded(oldest.open_ms))
                }
                None if self.context.verb == MoveKind::Rollback => return Finding::pass("none open on either cluster"),
                None => return Finding::pass("none open"),
            };
            let described = |transaction: &TransactionObserved| {
                let id = transaction.transactional_id.as_deref().unwrap_or("an unknown transactional id");
                format!("{id} (producer {})", transaction.producer_id)
            };
            let side = |open: &TransactionObserved| if open.is_on_target { "target" } else { "source" };
            let is_named =
                |open: &TransactionObserved| open.transactional_id.iter().any(|id| self.context.group.owns_transactional_id(id));
            let (offsets, records): (Vec<_>, Vec<_>) =
                open.iter().partition(|transaction| transaction.topic == "__consumer_offsets");
            // No API shows which transaction commits this group's offsets, because many groups share the
            // partition.
            let unnamed: Vec<_> = offsets.into_iter().filter(|open| !is_named(open)).collect();
            if let Some(first) = unnamed.first() {
                let who: Vec<String> = unnamed.iter().map(|open| described(open)).collect();
                let at = format!("{}-{}", first.topic, first.partition);
                let reason = match first.partition {
                    -1 => format!("a transactional producer has a pending commit of the group's offsets on the {}", side(first)),
                    _ => format!("{} may commit offsets on {at}", who.join(", ")),
                };
                let fix = format!(
                    "stop that producer, or list it under groups[{}].transactional_ids",
                    self.context.group.name
                );
                // The transaction may end soon.
                return Finding::catching_up(observed, reason, fix);
            }
            if let Some(hangs) = records.into_iter().find(|open| open.open_ms > limit_ms) {
                let reason = format!("{} has a hanging transaction on {}-{} of the {}", described(hangs), hangs.topic, hangs.partition, side(hangs));
                let fix = "abort the transaction with kafka-transactions.sh abort, or raise gates.open_transaction_max";
                return Finding::fail(observed, reason, fix);
            }
            self.dirty_read(seen, &observed).unwrap_or_else(|| Finding::pass(observed))
        })
    }

    fn members(&self, seen: &Observations) -> Gate {
        let limit = "every consumed topic is mirrored, and the group is not full".to_string();
        self.gate(GateName::Members, limit, seen.members.as_ref(), |members| {
            if let Some(finding) = self.unstoppable_consumers(seen) {
                return finding;
            }
            let topics = self.topics_of(members);
            let mut observed =
                format!("{}, consuming {}", format_count(members.live, "member"), topics.join(", "));
            if self.context.group.held().is_some() && members.cannot_stay {
                observed += "; they cannot be held, so the move waits until their owners stop them";
            }
            let missing: Vec<&str> = topics
                .iter()
                .map(String::as_str)
                .filter(|topic| !seen.mirrored.contains_key(*topic))
                .collect();
            if !missing.is_empty() {
                let missing = missing.join(", ");
                let fix =
                    format!("add {missing} to a plan's `topics:`, or to `uses:` if another plan mirrors it");
                return Finding::fail(observed, format!("no link mirrors {missing}"), fix);
            }
            // Towpath adds the holder and the rebalance trigger. Without the trigger, it can neither stop
            // eager members nor release members immediately.
            let places = u64::from(members.live) + 2;
            let is_held = self.holds(members) && seen.seats.is_none();
            if let Some(size_max) = seen.group_size_max.filter(|size_max| is_held && *size_max < places) {
                let reason = format!("holding the group requires two more members, but the source's group.max.size is {size_max}");
                let fix = format!("raise group.max.size on the source's brokers to at least {places}, or run fewer consumers");
                return Finding::fail(observed, reason, fix);
            }
            if !members.unreadable.is_empty() {
                let reason = format!("the subscription of {} cannot be parsed", members.unreadable.join(", "));
                let fix =
                    "these members are not ordinary consumers; ask their owner which topics they consume, and stop \
                     them before the cutover";
                return Finding::of(Verdict::Inconclusive, observed, reason, fix);
            }
            if topics.is_empty() {
                let fix = "check the group's name; the group has neither members nor committed offsets";
                return Finding::of(
                    Verdict::Inconclusive,
                    observed,
                    "cannot determine which topics the group consumes",
                    fix,
                );
            }
            if members.live == 0 {
                let reason = "the group has no members; a consumer that uses assign() is detected only after two commits, so \
                              confirm with the owner that none is running";
                return Finding::of(Verdict::Pass, observed, reason, "");
            }
            match &seen.seats {
                Some(seats) => seats.finding(self.context.group, &observed),
                None => Finding::pass(observed),
            }
        })
    }

    /// Whether these members will be held, and not fenced.
    pub(super) fn holds(&self, members: &MembersObserved) -> bool {
        self.context.group.held().is_some() && !members.cannot_stay
    }

    fn members_ready(&self, seen: &Observations) -> Gate {
        // A partial cutover needs only one held member, because the other members continue on the source.
        let needed = |live: u32| {
            if self.context.is_share { live.min(1) } else { live.saturating_sub(seen.replaced_members) }
        };
        let limit = match (self.limits.members_ready, self.context.is_share) {
            (true, false) => "one held member per live member",
            (true, true) => "one held member",
            (false, _) => "not required",
        };
        let mut gate = self.gate(GateName::MembersReady, limit.into(), seen.members.as_ref(), |members| {
            let mut observed =
                format!("{} held on the target, {} live on the source", members.held, members.live);
            if seen.replaced_members > 0 {
                observed += &format!(
                    ", {} of them with an instance ID that has since joined on the target",
                    seen.replaced_members
                );
            }
            let mut fix =
                "start consumers with the target's bootstrap.servers (they are held until the switch)"
                    .to_owned();
            if let Some(obstacle) =
                seen.target_seats.as_ref().and_then(super::SeatsObserved::cluster_obstacle)
            {
                observed += &format!("; the target cannot hold KIP-848 members: {}", obstacle.reason);
                fix = obstacle.fix;
            }
            if self.limits.members_ready && members.held > 0 && !members.topics_without_member.is_empty() {
                return lacking_topics(observed, &members.topics_without_member);
            }
            if self.limits.members_ready && members.held < needed(members.live) {
                let fix = format!("{fix}, or cut over with --accept members-ready");
                let waiting = format_count(needed(members.live) - members.held, "member");
                let reason = format!("{waiting} without a replacement on the target");
                return Finding::fail(observed, reason, fix).offering(Risk::MembersReady);
            }
            Finding::pass(observed)
        });
        gate.accepted = self.context.accepted.contains(&Risk::MembersReady) && gate.verdict != Verdict::Pass;
        gate
    }

    fn permissions(&self, seen: &Observations) -> Gate {
        let limit = "all permissions that the command needs".to_string();
        self.gate(GateName::Permissions, limit, seen.permissions.as_ref(), |permissions| {
            let missing: Vec<_> = permissions.iter().filter(|permission| !permission.granted).collect();
            let mut observed = super::Permission::summary(permissions);
            if seen.target_hides_acls {
                observed += "; not checked: the application's own ACLs, which the target does not list";
            }
            if missing.is_empty() {
                return Finding::pass(observed);
            }
            let what: Vec<&str> = missing.iter().map(|permission| permission.what.as_str()).collect();
            let grants: Vec<&str> = missing.iter().map(|permission| permission.grant.as_str()).collect();
            Finding::fail(observed, format!("missing: {}", what.join("; ")), grants.join("; "))
        })
    }

    fn clock_skew(&self, seen: &Observations) -> Gate {
        let limit_ms = self.limits.clock_skew_ms_max;
        self.gate(GateName::ClockSkew, format_duration(limit_ms), seen.clock_skew.as_ref(), |skew| {
            let mut observed = format_rounded(skew.largest_ms);
            if !skew.unseen.is_empty() {
                observed.push_str(&format!("; unknown: {}", skew.unseen.join(", ")));
            }
            if skew.largest_ms > limit_ms {
                let fix = "correct NTP on the host whose clock is wrong, or raise gates.clock_skew_max";
                return Finding::fail(observed, "lag and pause measurements would be unreliable", fix);
            }
            if skew.unseen.is_empty() {
                return Finding::pass(observed);
            }
            let reason = format!(
                "the known clocks meet the limit; the clock of the {} is unknown, which does not block the move",
                skew.unseen.join(" and the ")
            );
            Finding { reason, ..Finding::pass(observed) }
        })
    }

    fn evidence_writable(&self, seen: &Observations) -> Gate {
        let limit = "a test entry can be written".to_string();
        self.gate(GateName::EvidenceWritable, limit, seen.evidence.as_ref(), |written| match written {
            Ok(()) => Finding::pass("written"),
            Err(error) => {
                let fix = "restore the object store (`store:`); a move requires writable evidence";
                Finding::fail("not written", error.clone(), fix)
            }
        })
    }

    /// Without a spare connection, a fence can be neither used nor released.
    fn open_files(&self, seen: &Observations) -> Gate {
        let needed = seen.open_files.as_ref().map_or(0, |seen| seen.value.needed);
        let limit = format!("{needed} more files can be opened");
        self.gate(GateName::OpenFiles, limit, seen.open_files.as_ref(), |files| {
            let observed = match files.limit {
                Some(limit) => format!("{} of {limit} open", files.open),
                None => format!("{} open, without a limit", files.open),
            };
            if files.is_short() {
                let fix = "raise the linking service's open file limit (LimitNOFILE= in its systemd unit, ulimit -Hn in a \
                     shell) and restart it";
                return Finding::fail(observed, "the move could run out of file descriptors", fix);
            }
            Finding::pass(observed)
        })
    }

    fn way_back(&self, seen: &Observations) -> Gate {
        let limit_ms = self.limits.way_back_ms_min;
        let limit = format!("at least {}", format_duration(limit_ms));
        self.gate(GateName::WayBack, limit, seen.way_back.as_ref(), |way| {
            let Some(reaches_ms) = way.reaches_ms else { return Finding::pass("no limit") };
            let by = way.limited_by.as_deref().unwrap_or("an unknown partition");
            let observed = format!("{}, limited by {by}", format_rounded(reaches_ms));
            if reaches_ms < limit_ms {
                let fix = "raise the retention of that topic on the source, or lower gates.way_back_min";
                return Finding::fail(observed, "the rollback window would be too short", fix);
            }
            Finding::pass(observed)
        })
    }

    fn after(&self, seen: &Observations) -> Gate {
        let after = &self.context.group.after;
        let limit = if after.is_empty() {
            "the plan's order of groups".to_string()
        } else {
            format!("{} must move first", after.join(", "))
        };
        let now = Observed { value: (), at_ms: self.context.now_ms };
        self.gate(GateName::After, limit, Some(&now), |()| {
            match after.iter().find(|group| !seen.moved.get(*group).copied().unwrap_or(false)) {
                Some(group) if seen.has_left => Finding::pass(format!(
                    "{group} has not moved, but all instances already wait on the target"
                )),
                Some(group) => {
                    let fix = format!("cut over {group} first");
                    Finding::fail(
                        format!("{group} is not on the target"),
                        "`after:` in the plan requires that group to move first",
                        fix,
                    )
                }
                None if after.is_empty() => Finding::pass("no group must move first"),
                None => Finding::pass(format!("already moved: {}", after.join(", "))),
            }
        })
    }

    /// The fence joins an empty group, and the source delays that join: if `pause_max` ends first, the move
    /// is undone.
    fn pause(&self, seen: &Observations) -> Gate {
        let group = self.context.group;
        let now = Observed { value: (), at_ms: self.context.now_ms };
        let limit_ms = group.pause_max_ms.saturating_add(seen.extra_pause_ms);
        self.gate(GateName::Pause, format!("a pause of {}", format_duration(limit_ms)), Some(&now), |()| {
            let has_members = seen.members.as_ref().is_some_and(|members| members.value.live > 0);
            // The initial delay does not apply if the members stay in the group.
            if has_members && seen.members.as_ref().is_some_and(|members| self.holds(&members.value)) {
                return Finding::pass("no setting delays the move");
            }
            if let Some(failure) = &seen.rebalance_delay_failure {
                let reason = format!("cannot read the source's group.initial.rebalance.delay.ms: {failure}");
                let fix = "make the source's brokers reachable from the linking service, then retry";
                return Finding::of(Verdict::Inconclusive, "unknown", reason, fix);
            }
            let is_reported = seen.rebalance_delay_ms.is_some();
            let delay_ms = seen.rebalance_delay_ms.unwrap_or(DEFAULT_REBALANCE_DELAY_MS);
            let delay = format_duration(delay_ms);
            // `overlap_wait` applies to evicted members only.
            let evicts = group.fence == FenceMode::Evict && has_members;
            let least_ms = delay_ms + if evicts { group.overlap_wait_ms } else { 0 };
            let mut observed = match least_ms {
                0 => "no setting delays the move".to_owned(),
                _ => format!("settings delay the move by {}", format_duration(least_ms)),
            };
            if !is_reported {
                observed += &format!(", assuming Kafka's default join delay of {delay}");
            }
            if delay_ms == 0 || least_ms < limit_ms {
                return Finding::pass(observed);
            }
            if !is_reported {
                let reason = format!(
                    "the source does not report group.initial.rebalance.delay.ms, whose default delays the first join of \
                     an empty group by {delay}"
                );
                let fix = format!("raise groups[{}].pause_max well above {}", group.name, format_duration(least_ms));
                return Finding::fail(observed, reason, fix);
            }
            let reason = format!(
                "the source delays the first join of an empty group by {delay} (group.initial.rebalance.delay.ms)"
            );
            let fix = format!(
                "set that config to 0 on the source's brokers, or raise groups[{}].pause_max well above it",
                group.name
            );
            Finding::fail(observed, reason, fix)
        })
    }

    /// An application produces to the cluster that it consumes from, so that cluster must accept its output.
    fn writes(&self, seen: &Observations) -> Gate {
        use OutputObserved as O;
        let GateContext { plan, group, verb, now_ms, .. } = self.context;
        let now = Observed { value: (), at_ms: now_ms };
        self.gate(GateName::Writes, "the listed output topics are writable on its new cluster".into(), Some(&now), |()| {
            if let Some(finding) = self.undeclared_outputs(seen) {
                return finding;
            }
            let implied = seen.outputs.keys().filter(|topic| !group.writes.contains(topic));
            let written: Vec<String> = group.writes.iter().chain(implied).cloned().collect();
            let observed = if written.is_empty() { "no output topic listed".to_string() } else { written.join(", ") };
            for topic in written.iter().filter(|topic| plan.mirrors(topic) || plan.uses.contains(topic)) {
                let family = seen.mirrored.get(topic).unwrap_or(&plan.family);
                let (why, fix) = match (verb, seen.outputs.get(topic)) {
                    // Kafka accepts the output, and an early producer cutover copies it to the source.
                    (MoveKind::Cutover, Some(O::OneWay)) if group.is_ordinary() && !seen.writers_wait => continue,
                    (MoveKind::Rollback, Some(O::Promoted)) | (MoveKind::Cutover, Some(O::OneWay)) => {
                        ("whose producers are still on the cluster that the group leaves", format!("towpath {verb} {family} --producers"))
                    }
                    (MoveKind::Rollback, _) | (_, Some(O::BothWays)) => continue,
                    (_, None) => ("which no link currently mirrors", format!("check `towpath status {family}`")),
                    (_, Some(O::NotForwarded)) => (
                        "a mirror topic that only its link may write",
                        format!("add {} with its address under `sources:` in the broker configuration, and restart the \
                             broker", plan.source),
                    ),
                    (_, Some(O::Forwarded | O::Promoted)) => continue,
                };
                return Finding::fail(observed, format!("the group writes to {topic}, {why}"), fix);
            }
            self.unsearched_outputs(seen, observed)
        })
    }

    pub(super) fn topics_read(&self, seen: &Observations) -> Vec<String> {
        seen.members.as_ref().map(|members| self.topics_of(&members.value)).unwrap_or_default()
    }

    fn topics_of(&self, members: &MembersObserved) -> Vec<String> {
        let mut topics = members.topics.clone();
        topics.sort();
        topics.dedup();
        topics
    }
}

fn unknown(
    name: GateName,
    limit: String,
    observed: Option<String>,
    age_ms: Option<u64>,
    reason: String,
    fix: String,
) -> Gate {
    Gate {
        name,
        limit,
        observed,
        age_ms,
        verdict: Verdict::Inconclusive,
        reason,
        fix,
        overrides: Vec::new(),
        accepted: false,
        catching_up: false,
    }
}
