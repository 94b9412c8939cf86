//! The gate that checks whether the current consumers could authenticate, fetch and commit on the other
//! cluster.

use super::evaluate::{Evaluator, Finding};
use super::observe::{AccessObserved, Observations};
use super::{Gate, GateName, Risk, Verdict};
use crate::Side;
use crate::model::format_count;
use crate::transition::MoveKind;

impl Evaluator<'_> {
    pub(super) fn access(&self, seen: &Observations) -> Gate {
        let (from, to) = self.sides();
        let limit = format!("consumers of the {from} can authenticate, fetch and commit on the {to}");
        let mut gate = self.gate(GateName::Access, limit, seen.access.as_ref(), |access| {
            self.with_unknown_default(self.consumers(access), access)
        });
        // A rollback with an outage may be better than no rollback.
        gate.accepted = (self.context.verb == MoveKind::Rollback || !gate.overrides.is_empty())
            && self.context.accepted.contains(&Risk::Access)
            && gate.verdict != Verdict::Pass;
        gate
    }

    fn with_unknown_default(&self, mut finding: Finding, access: &AccessObserved) -> Finding {
        if !access.is_denied_only_by_default || !access.without_password.is_empty() {
            return finding;
        }
        let plan = self.context.plan;
        finding.fix = format!(
            "these resources have no ACLs: if {} sets allow.everyone.if.no.acl.found, pass --accept access, because a \
             first ACL would deny all other users; otherwise {}",
            if self.sides().1 == Side::Source { &plan.source } else { &plan.target },
            finding.fix
        );
        finding.offering(Risk::Access)
    }

    fn sides(&self) -> (Side, Side) {
        match self.context.verb {
            MoveKind::Cutover => (Side::Source, Side::Target),
            MoveKind::Rollback => (Side::Target, Side::Source),
        }
    }

    fn consumers(&self, access: &AccessObserved) -> Finding {
        let AccessObserved { leaving, arriving, without_password, other_logins, refused, .. } = access;
        let (plan, group, (from, to)) = (self.context.plan, &self.context.group.name, self.sides());
        let observed = format!("{} may consume on the {from}", format_count(leaving.len(), "principal"));
        if leaving.is_empty() {
            let unnamed = format!(
                "no ACL on the {from} names a consumer: the consumers are super users, or \
                 allow.everyone.if.no.acl.found is set"
            );
            return if arriving.is_empty() {
                Finding::fail(
                    observed,
                    format!("{unnamed}; on the {to}, no principal may consume"),
                    match to {
                        Side::Target => format!(
                            "authorize the consumers on {}: run `towpath plan permissions PLAN --apply` with --consumer \
                             and their principal (User:ANONYMOUS without a login); they cannot share the service's login",
                            plan.target
                        ),
                        Side::Source => format!(
                            "authorize the consumers on {}: run kafka-acls.sh --add --consumer with their principal, the \
                             topics and group {group}",
                            plan.source
                        ),
                    },
                )
            } else {
                let reason = format!("{unnamed}; on the {to}, {} may consume", arriving.join(", "));
                Finding::of(Verdict::Pass, observed, reason, "")
            };
        }
        let (mut reasons, mut fixes) = (Vec::new(), Vec::new());
        if !without_password.is_empty() {
            let has = if without_password.len() == 1 { "has" } else { "have" };
            reasons.push(format!("{} {has} no password on the {to}", without_password.join(", ")));
            fixes.push(match to {
                Side::Target => format!(
                    "add their passwords under clusters.{}.users in the service configuration, or set them with \
                     kafka-configs.sh",
                    plan.target
                ),
                Side::Source => format!("set their passwords on {} with kafka-configs.sh, or pass --accept access if they do not use SCRAM there", plan.source),
            });
        }
        for permission in refused {
            reasons.push(permission.what.clone());
            fixes.push(permission.grant.clone());
        }
        if !reasons.is_empty() {
            let finding = Finding::fail(observed, reasons.join("; "), fixes.join("; "));
            if to == Side::Source && !without_password.is_empty() {
                return finding.offering(Risk::Access);
            }
            return finding;
        }
        if other_logins.is_empty() {
            Finding::pass(observed)
        } else {
            let who = other_logins.join(", ");
            let reason = format!(
                "the ACLs allow access; neither cluster reports how these principals authenticate, which does \
                     not block the move: {who}"
            );
            Finding::of(Verdict::Pass, observed, reason, "")
        }
    }
}
