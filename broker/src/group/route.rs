//! The route of a group that a link moves says where the group consumes: on the `source`, on the `target`, or
//! on neither while it is `draining`. This module has the rules for changes, without side effects.
//!
//! ```text
//!   (none) ──Declare──▶ source ──▶ draining ──▶ target
//!                         │  ◀───────┘ ▲          │
//!                         └────────────┼──────────┘ (draining → source ends a rollback)
//!                          source ──▶ target        target ──▶ draining
//! ```
//!
//! A group may be on the target with a share of its partitions, and with the others on the source. A share
//! only grows; it goes back as a whole.
//!
//! `target → source` in one step is rejected: the target's committed offsets are final only while the route
//! is `draining`.

use towpath_wire::private::{GroupOp, LinkGroupError, Route, code};

use super::records::RouteRecord;

/// What an operation does to the route.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RouteChange {
    /// Nothing: the operation only reads, or was already executed.
    None,
    /// Offsets are replaced; the route stays.
    OffsetsOnly,
    /// The group gets this route.
    To(RouteRecord),
    /// The group becomes an ordinary one.
    Forget,
}

/// Decides how an operation of `link` changes a group with this route.
pub(super) fn decide(
    current: Option<&RouteRecord>,
    link: &str,
    op: &GroupOp,
    now_ms: i64,
) -> Result<RouteChange, LinkGroupError> {
    if let Some(other) = current.filter(|current| current.link != link)
        && *op != GroupOp::Describe
    {
        let message = format!("the group belongs to link {:?}", other.link);
        let fix = Some("move it with that link's plan".to_owned());
        return Err(LinkGroupError { code: code::LINK_CONFLICT, message, fix });
    }
    match (op, current) {
        (GroupOp::Describe, _) | (GroupOp::Declare | GroupOp::Park | GroupOp::Standby { .. }, Some(_)) => {
            Ok(RouteChange::None)
        }
        (
            GroupOp::Freeze { .. } | GroupOp::Thaw | GroupOp::Confirm { .. } | GroupOp::ServeOffsets { .. },
            Some(_),
        ) => Ok(RouteChange::None),
        (GroupOp::Forward { settings }, Some(current)) if *settings == current.forwarding => {
            Ok(RouteChange::None)
        }
        (GroupOp::Forward { settings }, Some(current)) => {
            Ok(RouteChange::To(RouteRecord { forwarding: settings.clone(), ..current.clone() }))
        }
        (GroupOp::KeepHolder { holder }, Some(current))
            if current.route != Route::Target || *holder == current.holder =>
        {
            Ok(RouteChange::None)
        }
        (GroupOp::KeepHolder { holder }, Some(current)) => {
            Ok(RouteChange::To(RouteRecord { holder: holder.clone(), ..current.clone() }))
        }
        (GroupOp::Withdraw, Some(current)) if current.route == Route::Target => Ok(RouteChange::None),
        (GroupOp::Withdraw, Some(_)) => {
            Err(conflict("the group does not consume on the target", OUTDATED_STATE_FIX))
        }
        (GroupOp::Declare, None) => {
            let link = link.to_owned();
            let record = RouteRecord {
                link,
                route: Route::Source,
                attempt: 0,
                since_ms: now_ms,
                share: None,
                forwarding: None,
                holder: None,
            };
            Ok(RouteChange::To(record))
        }
        (GroupOp::Forget, None) => Ok(RouteChange::None),
        (GroupOp::Forget, Some(_)) => Ok(RouteChange::Forget),
        (_, None) => Err(conflict("the group has no route", "declare the group first")),
        (GroupOp::Sync { offsets }, Some(current))
            if offsets.iter().any(|at| current.consumes_on_target(at.partition)) =>
        {
            let message = "the group consumes on the target and commits there";
            Err(conflict(message, "stop syncing its offsets"))
        }
        (GroupOp::Sync { .. }, Some(_)) => Ok(RouteChange::OffsetsOnly),
        (GroupOp::Route { attempt, from, to, share, .. }, Some(current)) => {
            let share = share.filter(|_| *to == Route::Target);
            switch(current, *attempt, *from, *to, share, now_ms)
        }
    }
}

fn switch(
    current: &RouteRecord,
    attempt: u64,
    from: Route,
    to: Route,
    share: Option<i32>,
    now_ms: i64,
) -> Result<RouteChange, LinkGroupError> {
    if attempt == current.attempt && (to, share) == (current.route, current.share) {
        return Ok(RouteChange::None);
    }
    let at = format!("the route is {:?}, set by attempt {}", current.route, current.attempt);
    if attempt < current.attempt {
        return Err(conflict(format!("{at}, attempt {attempt} is outdated"), OUTDATED_STATE_FIX));
    }
    if from != current.route {
        return Err(conflict(format!("{at}, not {from:?}"), OUTDATED_STATE_FIX));
    }
    let grows = current.share.is_some_and(|current| share.is_none_or(|share| share > current));
    match (from, to) {
        (Route::Target, Route::Target) if !grows => {
            Err(conflict(format!("{at}, and attempt {attempt} does not change it"), OUTDATED_STATE_FIX))
        }
        (Route::Source, Route::Draining | Route::Target)
        | (Route::Draining, Route::Source | Route::Target)
        | (Route::Target, Route::Draining | Route::Target) => Ok(RouteChange::To(RouteRecord {
            link: current.link.clone(),
            route: to,
            attempt,
            since_ms: now_ms,
            share,
            forwarding: current.forwarding.clone(),
            // If the service dies in a rollback, only the expiry of the hold lets the group consume again.
            holder: None,
        })),
        (Route::Target, Route::Source) => {
            Err(conflict(at, "switch to draining first, so that the committed offsets are final"))
        }
        (Route::Source, Route::Source) | (Route::Draining, Route::Draining) => {
            Err(conflict(format!("{at}, and attempt {attempt} does not change it"), OUTDATED_STATE_FIX))
        }
    }
}

impl RouteRecord {
    /// Whether the group consumes this partition on this cluster.
    pub(super) fn consumes_on_target(&self, partition: i32) -> bool {
        self.route == Route::Target && self.share.is_none_or(|share| partition < share)
    }
}

/// The fix for a request that is based on an outdated state.
const OUTDATED_STATE_FIX: &str = "describe the group, and continue from its current route";

fn conflict(message: impl Into<String>, fix: &str) -> LinkGroupError {
    LinkGroupError { code: code::ROUTE_CONFLICT, message: message.into(), fix: Some(fix.to_owned()) }
}

#[cfg(test)]
mod tests {
    use towpath_wire::private::GroupOffset;

    use super::*;

    fn at(route: Route, attempt: u64) -> RouteRecord {
        RouteRecord {
            link: "l".to_owned(),
            route,
            attempt,
            since_ms: 1,
            share: None,
            forwarding: None,
            holder: None,
        }
    }

    fn go(attempt: u64, from: Route, to: Route) -> GroupOp {
        GroupOp::Route { attempt, from, to, offsets: Vec::new(), share: None }
    }

    fn code_of(result: Result<RouteChange, LinkGroupError>) -> i16 {
        result.unwrap_err().code
    }

    #[test]
    fn a_route_moves_only_from_where_it_is_and_only_forward_in_attempts() {
        use Route::*;
        let moves = [
            (Source, Draining),
            (Source, Target),
            (Draining, Source),
            (Draining, Target),
            (Target, Draining),
        ];
        for current in [Source, Draining, Target] {
            for from in [Source, Draining, Target] {
                for to in [Source, Draining, Target] {
                    for attempt in 4..=6 {
                        let result = decide(Some(&at(current, 5)), "l", &go(attempt, from, to), 9);
                        let repeated = attempt == 5 && to == current;
                        let allowed = attempt >= 5 && from == current && moves.contains(&(from, to));
                        match result {
                            Ok(RouteChange::None) => assert!(repeated),
                            Ok(RouteChange::To(record)) => {
                                assert!(allowed && !repeated);
                                assert_eq!((record.route, record.attempt, record.since_ms), (to, attempt, 9));
                            }
                            Ok(other) => panic!("{other:?}"),
                            Err(error) => {
                                assert!(!allowed && !repeated);
                                assert_eq!(error.code, code::ROUTE_CONFLICT);
                            }
                        }
                    }
                }
            }
        }
    }

    #[test]
    fn another_link_may_describe_the_group_but_not_change_it() {
        let current = at(Route::Source, 0);
        for op in [GroupOp::Declare, GroupOp::Forget, GroupOp::Sync { offsets: Vec::new() }] {
            assert_eq!(code_of(decide(Some(&current), "other", &op, 1)), code::LINK_CONFLICT);
        }
        assert_eq!(decide(Some(&current), "other", &GroupOp::Describe, 1), Ok(RouteChange::None));
    }

    #[test]
    fn offsets_are_synced_until_the_group_consumes_on_the_target() {
        let of = |partition| GroupOp::Sync {
            offsets: vec![GroupOffset {
                topic: "t".to_owned(),
                partition,
                offset: 5,
                leader_epoch: -1,
                metadata: None,
            }],
        };
        assert_eq!(decide(Some(&at(Route::Draining, 1)), "l", &of(0), 1), Ok(RouteChange::OffsetsOnly));
        assert_eq!(code_of(decide(Some(&at(Route::Target, 1)), "l", &of(9), 1)), code::ROUTE_CONFLICT);
        assert_eq!(code_of(decide(None, "l", &of(0), 1)), code::ROUTE_CONFLICT);
        let shared = RouteRecord { share: Some(3), ..at(Route::Target, 1) };
        assert_eq!(decide(Some(&shared), "l", &of(3), 1), Ok(RouteChange::OffsetsOnly));
        assert_eq!(code_of(decide(Some(&shared), "l", &of(2), 1)), code::ROUTE_CONFLICT);
    }

    #[test]
    fn a_share_grows_and_never_shrinks() {
        let to = |attempt, share| GroupOp::Route {
            attempt,
            from: Route::Target,
            to: Route::Target,
            offsets: Vec::new(),
            share,
        };
        let shared = RouteRecord { share: Some(3), ..at(Route::Target, 1) };
        for share in [Some(4), None] {
            let RouteChange::To(record) = decide(Some(&shared), "l", &to(2, share), 9).unwrap() else {
                panic!("a new share")
            };
            assert_eq!((record.route, record.attempt, record.share), (Route::Target, 2, share));
            assert_eq!(decide(Some(&record), "l", &to(2, share), 10), Ok(RouteChange::None), "repeated");
        }
        for share in [Some(2), Some(3)] {
            assert_eq!(code_of(decide(Some(&shared), "l", &to(2, share), 9)), code::ROUTE_CONFLICT);
        }
        assert_eq!(
            code_of(decide(Some(&at(Route::Target, 1)), "l", &to(2, Some(3)), 9)),
            code::ROUTE_CONFLICT
        );
    }

    #[test]
    fn declaring_a_group_is_idempotent() {
        let first = decide(None, "l", &GroupOp::Declare, 7);
        let RouteChange::To(record) = first.unwrap() else { panic!("a route") };
        assert_eq!((record.route, record.attempt), (Route::Source, 0));
        assert_eq!(decide(Some(&record), "l", &GroupOp::Declare, 8), Ok(RouteChange::None));
    }
}
