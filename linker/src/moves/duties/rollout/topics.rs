//! Reports the topics that nobody consumes, in a group whose other topics are consumed.

use std::collections::{BTreeMap, BTreeSet};

use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::error::Side;
use towpath_linker_base::text::named;
use towpath_plans::alarms::{Alarm, AlarmKind, Fix};
use towpath_plans::gates::{Risk, shell_option};
use towpath_plans::rollout::{Subscription, topics_without_member};
use towpath_plans::transition::{GroupMove, GroupState, MoveConclusion, MoveKind};
use towpath_wire::client::Protocol;

use super::{RolloutWatch, possible_moves};
use crate::moves::group::progress::consuming_side;

impl RolloutWatch {
    /// The topics for which an armed move still waits.
    pub fn topics_without_member(&self, verb: MoveKind) -> Vec<String> {
        self.polls.lock().rollout.topics_without_member(verb)
    }

    /// The topics that the group consumed before `verb`, and that the members on the destination lack.
    pub fn topics_left_behind(&self, verb: MoveKind, arrived: &[Subscription]) -> Vec<String> {
        topics_without_member(&self.polls.lock().rollout.recent_subscriptions(verb.leaving()), arrived)
    }

    /// The topics that the members on the target do not subscribe to, although the group still needs them.
    pub fn unconsumed_on_target(&self) -> Vec<String> {
        self.polls.lock().rollout.unconsumed_topics(Side::Target)
    }

    /// The alarm about topics whose subscribers all wait on the inactive side.
    pub(super) fn stranded_alarm(&self) -> Option<Alarm> {
        let (moves, active) =
            self.journal.with_record(|record| (possible_moves(record), consuming_side(record)));
        let (verb, stranded, lacking, counts) = {
            let rollout = &self.polls.lock().rollout;
            if rollout.active() != active {
                return None;
            }
            let verb = *moves.iter().find(|verb| !rollout.stranded_topics(verb.leaving()).is_empty())?;
            (
                verb,
                rollout.stranded_topics(verb.leaving()),
                rollout.topics_without_member(verb),
                rollout.counts(verb),
            )
        };
        let (from, to) = (self.cluster(verb.leaving()), self.cluster(verb.leaving().other()));
        let stranded = topic_names(&stranded);
        let cause = format!(
            "the group has stopped consuming {stranded}: the subscribers wait on {}, and none is on {}",
            to.name, from.name
        );
        let mut command = self.move_command(verb);
        // The gate `members-ready` counts the members of all topics.
        if verb == MoveKind::Cutover && lacking.is_empty() && counts.waiting < counts.listed {
            command = command.accepting(Risk::MembersReady);
        }
        let fix = Fix::with(command, |command| {
            let move_group = if lacking.is_empty() {
                format!("run {command}")
            } else {
                format!(
                    "start the consumers of {} on {} too, and run {command}",
                    topic_names(&lacking),
                    to.name
                )
            };
            format!(
                "start the consumers of {stranded} with bootstrap.servers={}, or stop them if they are no longer \
                 needed; or {move_group}",
                from.config.bootstrap.join(",")
            )
        });
        Some(Alarm::new(AlarmKind::GroupStopped, cause, fix).of_group(&self.group.name).of_cluster(&to.name))
    }

    /// The topics to which a member on either cluster is known to subscribe.
    pub(in crate::moves::duties) fn subscribed_topics(&self) -> BTreeSet<String> {
        let rollout = &self.polls.lock().rollout;
        let members = rollout.members(Side::Source).iter().chain(rollout.members(Side::Target));
        members.flat_map(|member| member.subscription.topics.iter().cloned()).collect()
    }

    pub(in crate::moves::duties) fn awaits_cutover(&self, record: &GroupMove) -> bool {
        record.state != GroupState::OnTarget && !self.polls.lock().rollout.members(Side::Target).is_empty()
    }

    /// One alarm for each topic that has lag, and whose subscribers have left after a move or a redeploy.
    pub(super) fn abandoned_alarms(&self, record: &GroupMove) -> Vec<Alarm> {
        let has_moved =
            record.last.as_ref().is_some_and(|last| matches!(last.result, MoveConclusion::Moved { .. }));
        let is_involved = record.state == GroupState::OnTarget || has_moved || self.group.is_rolling();
        // The alarm stops a migration, which would prolong the outage of members that wait for their cutover.
        if !is_involved || self.awaits_cutover(record) {
            return Vec::new();
        }
        let mut sides = BTreeMap::new();
        for side in [Side::Target, Side::Source] {
            for topic in self.polls.lock().rollout.abandoned_topics(side, self.freshness_max()) {
                sides.entry(topic).or_insert(side);
            }
        }
        sides.iter().map(|(topic, side)| self.abandoned_alarm(self.cluster(*side), topic)).collect()
    }

    fn abandoned_alarm(&self, cluster: &Cluster, topic: &str) -> Alarm {
        let bootstrap = cluster.config.bootstrap.join(",");
        let cause =
            format!("no member on {} still subscribes to {topic}, although records wait", cluster.name);
        let is_secured = cluster.config.security.protocol != Protocol::Plaintext;
        let fix = format!(
            "check the logs of the consumers of {topic}, and start them with bootstrap.servers={bootstrap}; if they \
             are no longer needed, run `kafka-consumer-groups.sh --bootstrap-server {bootstrap}{} --delete-offsets {} {}`",
            if is_secured { " --command-config admin.properties" } else { "" },
            shell_option("--group", &self.group.name),
            shell_option("--topic", topic)
        );
        Alarm::new(AlarmKind::GroupWithoutMembers, cause, fix).of_topic(topic)
    }

    pub(super) fn cluster(&self, side: Side) -> &Cluster {
        match side {
            Side::Source => &self.link.source,
            Side::Target => &self.link.target,
        }
    }
}

pub(crate) fn topic_names(topics: &[String]) -> String {
    named(&Vec::from_iter(topics.iter().map(String::as_str)))
}
