//! `security: copy`: applies the rule for changes ([`towpath_plans::changes`]) to the quotas and SCRAM
//! credentials of a family. Pure.

use std::collections::BTreeSet;

use towpath_plans::Side;
use towpath_plans::acls::{AclWrites, Situation, combined, presence};
use towpath_plans::alarms::Alarm;
use towpath_plans::changes::{Action, Agreed, Change, Phase, Values};
use towpath_plans::gates::shell_word;
use towpath_wire::client::admin::{NewPassword, QuotaEntity};
use towpath_wire::scram::Hash;

use super::quotas::{Limits, QuotaChanges};
use super::sync::{AclsAndUsers, Users};
use crate::link::agreements::AgreedValues;

/// The subject of the alarms about quotas.
pub(super) const QUOTAS: &str = "quotas";

/// What one comparison requires on the target. The link changes no access on the source.
#[derive(Default)]
pub(super) struct AccessChanges {
    pub acls: AclWrites,
    pub quotas: QuotaChanges,
    /// Whether `quotas` changes a limit that the clusters had agreed on.
    pub changes_agreed_quota: bool,
    /// What somebody has removed from the target, and the link restores.
    pub restored: Vec<String>,
    /// Whether a grant waits for the end of a filling.
    pub awaits_filling: bool,
    /// The changes that the link does not follow.
    pub alarms: Vec<Alarm>,
}

impl AccessChanges {
    /// Records that the target has accepted the quotas.
    pub fn acknowledge_quotas(&self, agreed: &mut AgreedValues) {
        for (entity, limits) in &self.quotas {
            for key in limits.keys() {
                if let Some(state) = agreed.get_mut(&quota_name(entity, key)) {
                    state.acknowledge_write();
                }
            }
        }
    }

    /// `source` and `target` have the quotas of the family's users.
    pub fn decide_quotas(
        &mut self,
        source: &Limits,
        target: &Limits,
        phase: Phase,
        agreed: &mut AgreedValues,
    ) {
        let mut previous = std::mem::take(agreed);
        let mut all: BTreeSet<(&QuotaEntity, &String)> = BTreeSet::new();
        for (entity, limits) in source.iter().chain(target) {
            all.extend(limits.keys().map(|key| (entity, key)));
        }
        let mut alarms = Vec::new();
        for (entity, key) in all {
            let name = quota_name(entity, key);
            let on_source = source.get(entity).and_then(|limits| limits.get(key)).copied();
            let on_target = target.get(entity).and_then(|limits| limits.get(key)).copied();
            let values = Values {
                source: on_source.map(|limit| limit.to_string()),
                target: on_target.map(|limit| limit.to_string()),
            };
            let mut state = state_or_first(&mut previous, &name, &values);
            let had_target_limit = state.values().target.is_some();
            let is_sized_for_target = had_target_limit && state.values().source != state.values().target;
            let change_on = |side| match side {
                Side::Source if is_sized_for_target => Change::ClusterSettingChanged,
                Side::Source | Side::Target if values.on(side).is_none() => Change::QuotaRemoved,
                Side::Source | Side::Target => Change::QuotaChanged,
            };
            let action = state.reconcile(&values, phase, change_on);
            match action {
                Action::Nothing | Action::Keep => {}
                Action::Copy { .. } | Action::Restore(_) => {
                    self.quotas.entry(entity.clone()).or_default().insert(key.clone(), on_source);
                    self.changes_agreed_quota |= had_target_limit;
                    if matches!(action, Action::Restore(_)) {
                        self.restored.push(format!("the quota {name}"));
                    }
                }
                Action::Alarm { kind, .. } | Action::Conflict(kind) => {
                    let cause = format!(
                        "the quota {name} was changed on both clusters: it is {} on the source, and {} on the target",
                        values.source.as_deref().unwrap_or("unset"),
                        values.target.as_deref().unwrap_or("unset"),
                    );
                    alarms.push(Alarm::new(
                        kind,
                        cause,
                        "give both clusters the same limit with kafka-configs.sh",
                    ));
                }
            }
            agreed.insert(name, state);
        }
        self.alarms.extend(combined(alarms, QUOTAS));
    }

    /// `users` are named by the family's ACLs. The caller creates `new_users`.
    pub fn decide_credentials(
        &mut self,
        users: &BTreeSet<String>,
        new_users: &[NewPassword],
        listed: &AclsAndUsers,
        situation: &Situation,
        agreed: &mut AgreedValues,
    ) {
        let Some(target) = &listed.target_users else { return };
        let no_users = Users::new();
        let source = listed.source_users.as_ref().unwrap_or(&no_users);
        let mut previous = std::mem::take(agreed);
        // A user who logs in to the source in another way has a credential only on the target.
        for new in new_users {
            let name = credential_name(&new.user, new.mechanism);
            if previous.get(&name).is_some_and(|state| *state.values() == presence(false, true)) {
                self.restored.push(name);
            }
        }
        let mut alarms = Vec::new();
        for user in users {
            let on_source = source.get(user).cloned().unwrap_or_default();
            let on_target = target.get(user).cloned().unwrap_or_default();
            for mechanism in on_source.iter().chain(&on_target).collect::<BTreeSet<_>>() {
                let name = credential_name(user, *mechanism);
                let values = presence(on_source.contains(mechanism), on_target.contains(mechanism));
                let mut state = state_or_first(&mut previous, &name, &values);
                let change_on =
                    |side| if values.on(side).is_some() { Change::UserCreated } else { Change::UserDeleted };
                match state.reconcile(&values, situation.phase, change_on) {
                    Action::Nothing | Action::Keep | Action::Copy { .. } => {}
                    Action::Restore(_) => self.restored.push(name.clone()),
                    Action::Alarm { kind, .. } | Action::Conflict(kind) => {
                        let cause =
                            format!("{name} was deleted on the source, and still works on the target");
                        let fix = format!(
                            "unless that only retires the source, remove the user from `users` in the service \
                             configuration, and run kafka-configs.sh --bootstrap-server {} --alter --entity-type users \
                             --entity-name {} --delete-config {}",
                            situation.target_bootstrap,
                            shell_word(user),
                            mechanism.name()
                        );
                        alarms.push(Alarm::new(kind, cause, fix));
                    }
                }
                agreed.insert(name, state);
            }
        }
        self.alarms.extend(combined(alarms, "users"));
    }
}

fn credential_name(user: &str, mechanism: Hash) -> String {
    format!("the {} password of {user}", mechanism.name())
}

fn quota_name(entity: &QuotaEntity, key: &str) -> String {
    format!("{key} of {entity}")
}

/// What the target has before its first comparison is its own, and what only the source has is new.
fn state_or_first(previous: &mut AgreedValues, name: &str, values: &Values) -> Agreed {
    match previous.remove(name) {
        Some(state) => state,
        None if values.target.is_some() => Agreed::on(values.clone()),
        None => Agreed::default(),
    }
}
