//! The Prometheus gauges of a family's groups: route, fence, rollback window, lag, alarms.

use prometheus::{IntGaugeVec, Opts, Registry};
use towpath_api::GroupStatus;
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::transition::{GroupState, Route};

/// The gauges of one family's groups. The fence's series exists only while the group should be fenced, so
/// that an alert can distinguish an unfenced group from a stale fence. A dead service updates no gauge; a
/// separate alert covers that case.
#[derive(Clone, Debug)]
pub struct GroupGauges {
    route: IntGaugeVec,
    fence_confirmed: IntGaugeVec,
    way_back_until: IntGaugeVec,
    lag_messages: IntGaugeVec,
    held_members: IntGaugeVec,
    forwarded_members: IntGaugeVec,
    alarms: IntGaugeVec,
    stopped: IntGaugeVec,
}

impl GroupGauges {
    /// The gauges of `family`, registered once per process and family.
    ///
    /// # Errors
    /// They are registered already.
    pub fn register(registry: &Registry, family: &str) -> prometheus::Result<GroupGauges> {
        let gauge = |name: &str, help: &str| {
            let opts = Opts::new(format!("towpath_linker_{name}"), help).const_label("family", family);
            let gauge = IntGaugeVec::new(opts, &["group"])?;
            registry.register(Box::new(gauge.clone()))?;
            Ok::<_, prometheus::Error>(gauge)
        };
        Ok(GroupGauges {
            route: gauge(
                "group_route",
                "Where the group may consume: 0 source, 1 neither (moving), 2 target, 3 target (completed)",
            )?,
            fence_confirmed: gauge(
                "fence_confirmed_timestamp_seconds",
                "Time at which the source last confirmed the group's fence; absent if the group has no fence",
            )?,
            way_back_until: gauge(
                "way_back_until_timestamp_seconds",
                "End of the group's rollback window; absent if no limit is known",
            )?,
            lag_messages: gauge(
                "group_lag_messages",
                "Consumer lag of the group on the cluster that it consumes from",
            )?,
            held_members: gauge(
                "group_held_members",
                "Number of members and assign() consumers held on the target",
            )?,
            stopped: gauge(
                "group_stopped",
                "1 while the group does not consume because its consumers wait on the inactive cluster, otherwise 0",
            )?,
            forwarded_members: gauge(
                "group_forwarded_members",
                "Number of members that the target forwards to the group's coordinator on the source",
            )?,
            alarms: gauge(
                "group_alarms",
                "Number of active alarms of the group, as listed by towpath status",
            )?,
        })
    }

    /// Removes the series of all groups.
    pub fn rest(&self) {
        let Self {
            route,
            fence_confirmed,
            way_back_until,
            lag_messages,
            held_members,
            forwarded_members,
            alarms,
            stopped,
        } = self;
        for gauge in [
            route,
            fence_confirmed,
            way_back_until,
            lag_messages,
            held_members,
            forwarded_members,
            alarms,
            stopped,
        ] {
            gauge.reset();
        }
    }

    /// Exports the group's latest status and its alarms.
    pub fn observe(&self, status: &GroupStatus, alarms: &[Alarm]) {
        let group = [status.record.group.as_str()];
        let route = match (status.record.state, status.record.route()) {
            (GroupState::Completed, _) => 3,
            (_, Route::Source) => 0,
            (_, Route::Draining) => 1,
            (_, Route::Target) => 2,
        };
        self.route.with_label_values(&group).set(route);
        let lag: i64 = status.positions.iter().filter_map(|position| position.lag_messages).sum();
        self.lag_messages.with_label_values(&group).set(lag);
        self.held_members.with_label_values(&group).set(i64::from(status.held_members));
        self.forwarded_members.with_label_values(&group).set(i64::from(status.forwarded_members()));
        let others = alarms.iter().filter(|alarm| alarm.kind != AlarmKind::GroupStopped).count();
        self.alarms
            .with_label_values(&group)
            .set(others as i64 + self.stopped.with_label_values(&group).get());
        show(&self.way_back_until, &group, status.way_back_until_ms);
        // The watch of the source renews the fence of a completed group, and has an alarm of its own.
        if status.record.fence.is_none() || status.record.state.is_over() {
            show(&self.fence_confirmed, &group, None);
        }
    }

    /// The alarm of a stopped group changes between two status polls, so only this function counts it.
    pub fn set_stopped(&self, group: &str, is_stopped: bool) {
        let stopped = self.stopped.with_label_values(&[group]);
        self.alarms.with_label_values(&[group]).add(i64::from(is_stopped) - stopped.get());
        stopped.set(i64::from(is_stopped));
    }

    /// The fence was confirmed at this time, ms since the epoch.
    pub fn fence_confirmed(&self, group: &str, at_ms: i64) {
        show(&self.fence_confirmed, &[group], Some(at_ms));
    }
}

/// Exports a timestamp in seconds, or removes the series for `None`.
fn show(gauge: &IntGaugeVec, group: &[&str], at_ms: Option<i64>) {
    match at_ms {
        Some(at_ms) => gauge.with_label_values(group).set(at_ms / 1_000),
        // The series may not exist.
        None => drop(gauge.remove_label_values(group)),
    }
}

#[cfg(test)]
mod tests {
    use prometheus::TextEncoder;
    use towpath_plans::transition::{FenceHold, GroupMove};

    use super::*;

    fn status(state: GroupState, fenced: bool) -> GroupStatus {
        let (member_id, instance_id) = ("m".into(), "i".into());
        let hold = FenceHold {
            member_id,
            instance_id,
            generation: 1,
            session_timeout_ms: None,
            since_ms: 0,
            assignors: Vec::new(),
        };
        let fence = fenced.then_some(hold);
        GroupStatus {
            record: GroupMove { state, fence, ..GroupMove::new("views", "ranker", 0) },
            source_members: 0,
            target_members: 0,
            held_members: 2,
            redeploy: None,
            positions: Vec::new(),
            way_back_until_ms: Some(90_000),
            way_back_limited_by: None,
            alarms: Vec::new(),
            alarm_details: Vec::new(),
            recovery_sheet: None,
            hold_timeout_ms: None,
            transactional_ids_expire_ms: None,
            armed: None,
            observed_ms: 0,
        }
    }

    #[test]
    fn the_fence_is_shown_while_it_is_held_and_absent_when_not() {
        let registry = Registry::new();
        let gauges = GroupGauges::register(&registry, "views").unwrap();
        let text = || TextEncoder::new().encode_to_string(&registry.gather()).unwrap();
        let labels = "{family=\"views\",group=\"ranker\"}";
        gauges.fence_confirmed("ranker", 61_500);
        gauges.observe(&status(GroupState::OnTarget, true), &[]);
        let fence = format!("towpath_linker_fence_confirmed_timestamp_seconds{labels} 61");
        assert!(text().contains(&fence), "{}", text());
        assert!(text().contains(&format!("towpath_linker_group_route{labels} 2")));
        gauges.observe(&status(GroupState::OnSource, false), &[]);
        assert!(!text().contains("towpath_linker_fence_confirmed"), "{}", text());
        assert!(text().contains(&format!("towpath_linker_group_route{labels} 0")));
    }
}
