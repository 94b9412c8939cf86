//! The recovery sheet of a move: how to move the group to the other cluster with Kafka's own tools, if
//! Towpath and its store are lost. Every command in it is complete.

use std::collections::BTreeMap;
use std::time::Duration;

use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::state::FamilyRecord;
use towpath_linker_groups::fence::SESSION_MAX;
use towpath_plans::commit_metadata::MetadataKind;
use towpath_plans::discovery::printable;
use towpath_plans::transition::{FenceHold, FinalPosition, GroupMove, GroupState, MoveKind, Position};
use towpath_wire::client::ClientConfig;

use crate::moves::group::LinkedGroup;

/// The file from which `kafka-consumer-groups.sh` reads the offsets.
const POSITIONS: &str = "positions.csv";
/// Kafka's default `session.timeout.ms`.
const SESSION: Duration = Duration::from_secs(45);

impl LinkedGroup {
    /// The sheet of a successful move.
    pub fn recovery_sheet(&self, verb: MoveKind, finals: &[FinalPosition], unmoved: &[Position]) -> String {
        let (here, there) = match verb {
            MoveKind::Cutover => (&self.link.target, &self.link.source),
            MoveKind::Rollback => (&self.link.source, &self.link.target),
        };
        Sheet {
            group: &self.group.name,
            verb,
            here: Place::of(here),
            there: Place::of(there),
            positions: positions_left(verb, finals, unmoved),
            is_held: is_held(&self.record()),
            has_output: self.group.has_output(),
            session: self.source.hold_timeout_ms(&self.record()).map_or(SESSION_MAX, Duration::from_millis),
            sync: Duration::from_millis(self.link.plan.link.sync_interval_ms),
        }
        .text()
    }
}

/// The recovery sheet of each group that is on the target, by group ID. It needs only the journal and the
/// configuration, so both clusters may be down.
///
/// # Errors
/// The service configuration lacks one of the family's clusters, or that cluster's settings are invalid.
pub fn recovery_sheets(
    config: &ServiceConfig,
    record: &FamilyRecord,
) -> Result<BTreeMap<String, String>, LinkerError> {
    let linked = &record.linked;
    let (source, target) = (config.client(&linked.plan.source)?, config.client(&linked.plan.target)?);
    let here = Place { name: &linked.plan.target, id: &linked.target_cluster_id, config: &target };
    let there = Place { name: &linked.plan.source, id: &linked.source_cluster_id, config: &source };
    let moved = record.groups.iter().filter(|(_, group)| group.state == GroupState::OnTarget);
    let sheet = |(name, group): (&String, &GroupMove)| {
        let granted_ms = group.fence.as_ref().and_then(|hold| hold.session_timeout_ms);
        let mut finals = group.cutover_finals();
        finals.retain(|at| record.topics.get(&at.topic).is_none_or(|topic| !topic.is_source_gone()));
        let sheet = Sheet {
            group: name,
            verb: MoveKind::Cutover,
            here,
            there,
            positions: positions_left(MoveKind::Cutover, &finals, &[]),
            is_held: is_held(group),
            has_output: linked.plan.group(name).is_some_and(|planned| planned.has_output()),
            session: granted_ms.map_or(SESSION_MAX, Duration::from_millis),
            sync: Duration::from_millis(linked.plan.link.sync_interval_ms),
        };
        (name.clone(), sheet.text())
    };
    Ok(moved.map(sheet).collect())
}

/// The group's final offsets on the side that it has left.
fn positions_left(verb: MoveKind, finals: &[FinalPosition], unmoved: &[Position]) -> Vec<Position> {
    match verb {
        MoveKind::Cutover => finals.iter().map(FinalPosition::at_source).collect(),
        MoveKind::Rollback => {
            let moved = finals.iter().map(|at| Position {
                offset: at.target_offset,
                metadata: at.metadata_on(Side::Target),
                ..at.at_source()
            });
            // The sheet starts a new group, which could skip records of a partition without an offset.
            moved.chain(unmoved.iter().cloned()).collect()
        }
    }
}

fn is_held(group: &GroupMove) -> bool {
    group.fence.as_ref().is_some_and(FenceHold::admits_members)
}

struct Sheet<'a> {
    group: &'a str,
    verb: MoveKind,
    /// The cluster on which the group runs now.
    here: Place<'a>,
    /// The cluster to which the sheet moves the group.
    there: Place<'a>,
    /// The offsets at which the group starts on `there`.
    positions: Vec<Position>,
    /// Whether consumers stay at the source, without partitions.
    is_held: bool,
    /// Whether the application also produces records.
    has_output: bool,
    /// How long the fence at the source outlives the service.
    session: Duration,
    /// The interval between the fence member's offset commits.
    sync: Duration,
}

/// A cluster, as Kafka's tools reach it.
#[derive(Clone, Copy)]
struct Place<'a> {
    name: &'a str,
    id: &'a str,
    config: &'a ClientConfig,
}

impl Sheet<'_> {
    fn text(&self) -> String {
        let Sheet { group, verb, here, there, .. } = self;
        let mut text = format!(
            "Group {} has been running on {} (cluster {}) since the {verb}.\nTo run it on {} (cluster {}) \
             without Towpath, with Kafka's own tools:\n",
            printable(group),
            here.name,
            printable(here.id),
            there.name,
            printable(there.id)
        );
        if self.has_output {
            text.push_str("\nThis procedure is at-least-once, even with transactions: each redelivered record repeats its\noutput and its state updates. Older offsets do not restore the older state of Kafka Streams.\n");
            text.push_str(match verb {
                MoveKind::Cutover => "The offsets are older than stated below by the lag of the write-back. Restart instances whose\nproducers were fenced or have expired. Restore a Flink job from the savepoint of its cutover.\n",
                MoveKind::Rollback => "It does not apply to Kafka Streams: another application.id has none of the internal topics.\n",
            });
        }
        if self.positions.iter().any(|at| MetadataKind::of(at.metadata.as_deref()) == MetadataKind::Unknown) {
            text.push_str("\nThe group commits metadata, which it may lack afterwards. Records that the metadata lists as finished\nare then redelivered too.\n");
        }
        for place in [here, there] {
            if let Some(properties) = place.properties() {
                let file = place.file();
                text.push_str(&format!(
                    "\nClient configuration of the tools for {}; fill in the secrets:\ncat > {file} \
                     <<'END'\n{properties}END\n",
                    place.name
                ));
            }
        }
        text.push_str(&format!(
            "\n1. Stop the group's consumers on {}. The command below shows whether any is left.\n   Skip the command if that cluster is down: it would time out after 30 s.\n{}",
            here.name,
            here.groups(group, &["--describe --members"])
        ));
        match verb {
            MoveKind::Cutover if self.is_held => self.release_held(&mut text),
            MoveKind::Cutover => self.to_source(&mut text),
            MoveKind::Rollback => self.to_target(&mut text),
        }
        text
    }

    /// Adds the steps that release held members. Among Kafka's tools, only the Streams reset tool removes
    /// members. It works on any consumer group, and in a dry run too
    /// (`StreamsResetter.maybeDeleteActiveConsumers` in 2.8, 3.9 and 4.1). Replacing the holder with a
    /// consumer would not work: on Kafka 2.8 the consumer inherits the holder's session, and it must share an
    /// assignor with the members.
    fn release_held(&self, text: &mut String) {
        let Sheet { group, there, .. } = self;
        text.push_str(&format!(
            "\n2. Stop every linking service, including standbys, and leave them stopped. The command below removes\n   all members of the group on {}. The consumers rejoin at their next heartbeat (3 s by\n   default, 5 s with KIP-848) and resume consuming; up to {} s of records are redelivered.\n   Run the command only once: an active consumer, as after a cutover with --partitions, fails a commit\n   and reprocesses its uncommitted records.\n   Keep --dry-run: the tool then resets and deletes nothing, although its output mentions deleting.\n   With tools older than Kafka 3.4, use --bootstrap-servers instead of --bootstrap-server.\n   The command needs brokers of Kafka 2.4 and tools of Kafka 2.6, or later. With older brokers, skip it:\n   the consumers resume after group.max.session.timeout.ms, at most {} min after the services stopped.\n{}",
            there.name,
self.sync.as_secs().max(1), self.session.as_secs().div_ceil(60), there.tool(
                "kafka-streams-application-reset.sh",
                "--config-file",
                // `--dry-run` precedes the required option on one line, so that a truncated command does
                // nothing.
                &[&format!("--dry-run --force --application-id {}", quoted(group))],
            ),
        ));
        text.push_str(&format!(
            "\n3. Check the members and their offsets. Consumers are listed only after their next heartbeat:\n{}{}",
            there.groups(group, &["--describe --members"]),
            there.groups(group, &["--describe --offsets"]),
        ));
        text.push_str(&format!(
            "\n4. Start any consumers that are not running there with bootstrap.servers={} and group.id={}.\n",
            there.bootstrap(), printable(group)
        ));
        text.push_str(
            "\n5. Optional: reset the group to the offsets that it had at this cutover. Stop its consumers\n   first:\n",
        );
        self.set_positions(group, text);
    }

    fn to_source(&self, text: &mut String) {
        let Sheet { group, there, .. } = self;
        // The source's `group.max.session.timeout.ms` limits the console consumer as it limits the fence.
        let session = self.session.min(SESSION);
        let topic = self.positions.first().map_or("TOPIC", |at| at.topic.as_str());
        text.push_str(&format!(
            "\n2. Stop every linking service, including standbys, and leave them stopped. The fence expires with its\n   session, after at most {} min.\n   The command below then joins the group, commits nothing, and exits:\n{}   Repeat it until the group is listed as a consumer group:\n{}",
            self.session.as_secs().div_ceil(60),
            there.tool(
                "kafka-console-consumer.sh",
                "--consumer.config",
                &[
                    &format!("--topic {} --group {}", quoted(topic), quoted(group)),
                    &format!("--consumer-property session.timeout.ms={}", session.as_millis()),
                    "--consumer-property enable.auto.commit=false --max-messages 1 --timeout-ms 20000",
                ],
            ),
            there.groups(group, &["--describe --state"]),
        ));
        text.push_str(&format!(
            "\n3. Check the offsets. The fence member committed them, up to {} s behind the consumers.\n{}",
            self.sync.as_secs().max(1),
            there.groups(group, &["--describe --offsets"])
        ));
        text.push_str("\n4. Optional: reset the group to the offsets that it had at this cutover:\n");
        self.set_positions(group, text);
        text.push_str(&format!(
            "\n5. Start the consumers with bootstrap.servers={} and group.id={}.\n",
            there.bootstrap(),
            printable(group)
        ));
    }

    /// Adds the steps that start a new group on the target, because only the link can release the original
    /// group there.
    fn to_target(&self, text: &mut String) {
        let (there, group) = (&self.there, format!("{}-recovered", self.group));
        text.push_str(&format!(
            "\n2. {} holds group {} for the link, so use group {} instead, with the offsets of this\n   rollback. Records that were written to {} later may be missing on {}.\n",
            there.name, printable(self.group), printable(&group), self.here.name, there.name
        ));
        self.set_positions(&group, text);
        text.push_str(&format!(
            "\n3. Start the consumers with bootstrap.servers={} and group.id={}.\n",
            there.bootstrap(),
            printable(&group)
        ));
    }

    fn set_positions(&self, group: &str, text: &mut String) {
        text.push_str("   Omit any topic that was deleted and created again since the move: its old offsets would skip records.\n");
        text.push_str(&format!("cat > {POSITIONS} <<'END'\n"));
        for Position { topic, partition, offset, .. } in &self.positions {
            text.push_str(&format!("{topic},{partition},{offset}\n"));
        }
        text.push_str("END\n");
        let reset = format!("--reset-offsets --from-file {POSITIONS} --execute");
        text.push_str(&self.there.groups(group, &[&reset]));
    }
}

impl<'a> Place<'a> {
    fn of(cluster: &'a Cluster) -> Place<'a> {
        Place { name: &cluster.name, id: &cluster.id, config: &cluster.config }
    }

    fn bootstrap(&self) -> String {
        self.config.bootstrap.join(",")
    }

    /// The name of the tools' client properties file.
    fn file(&self) -> String {
        format!("{}.properties", self.name)
    }

    /// The tool's default timeout of 5 s is too short for a cluster in trouble. Kafka 4.1 raised it to 30 s.
    fn groups(&self, group: &str, arguments: &[&str]) -> String {
        let group = format!("--group {} --timeout 30000", quoted(group));
        let all = [&[group.as_str()], arguments].concat();
        self.tool("kafka-consumer-groups.sh", "--command-config", &all)
    }

    /// Formats a command with one line for each element of `arguments`.
    fn tool(&self, tool: &str, login: &str, arguments: &[&str]) -> String {
        let mut command = format!("   {tool} --bootstrap-server {}", quoted(&self.bootstrap()));
        if self.properties().is_some() {
            command.push_str(&format!(" \\\n     {login} {}", quoted(&self.file())));
        }
        for argument in arguments {
            command.push_str(&format!(" \\\n     {argument}"));
        }
        command + "\n"
    }

    /// The tools' security properties, with placeholders for secrets. `None` without SASL and TLS.
    fn properties(&self) -> Option<String> {
        let security = &self.config.security;
        if security.sasl.is_none() && !security.protocol.is_tls() {
            return None;
        }
        Some(security.java_properties().join("\n") + "\n")
    }
}

/// Quotes `word` for a shell, if necessary.
fn quoted(word: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_.,:/".contains(c);
    if !word.is_empty() && word.chars().all(plain) {
        word.to_owned()
    } else {
        towpath_plans::gates::quoted(word)
    }
}

#[cfg(test)]
mod tests {
    use towpath_wire::client::{Mechanism, Protocol, Sasl, Secret, Security};

    use super::*;

    fn text(verb: MoveKind, group: &str) -> String {
        text_of(false, verb, group)
    }

    fn text_of(is_held: bool, verb: MoveKind, group: &str) -> String {
        let sasl = Sasl::new(Mechanism::ScramSha512, "towpath", Secret::Env("do not tell".into()));
        let security = Security { protocol: Protocol::SaslPlaintext, sasl: Some(sasl), tls: None };
        let (legacy, towpath) = (ClientConfig::new("k1:9092", security), ClientConfig::plaintext("t1:9092"));
        let source = Place { name: "legacy", id: "L", config: &legacy };
        let target = Place { name: "towpath", id: "T", config: &towpath };
        let (here, there) = match verb {
            MoveKind::Cutover => (target, source),
            MoveKind::Rollback => (source, target),
        };
        let finals = [FinalPosition {
            topic: "views".into(),
            partition: 2,
            source_offset: 7,
            target_offset: 9,
            origin: towpath_plans::transition::Origin::Committed,
            metadata: None,
            repeated_offsets: None,
            metadata_only_on: None,
        }];
        let positions = positions_left(verb, &finals, &[]);
        let (session, sync) = (Duration::from_secs(1_800), Duration::from_secs(5));
        Sheet { group, verb, here, there, positions, is_held, has_output: false, session, sync }.text()
    }

    #[test]
    fn every_command_stands_on_the_sheet_whole_and_no_secret_does() {
        let cutover = text(MoveKind::Cutover, "night ranker's");
        for part in [
            "sasl.mechanism=SCRAM-SHA-512",
            "--bootstrap-server k1:9092 \\\n     --command-config legacy.properties",
            "kafka-console-consumer.sh --bootstrap-server k1:9092 \\\n     --consumer.config legacy.properties",
            r"--group 'night ranker'\''s' --timeout 30000",
            "after at most 30 min",
            "<<'END'\nviews,2,7\nEND\n",
            "--reset-offsets --from-file positions.csv --execute",
        ] {
            assert!(cutover.contains(part), "{part}:\n{cutover}");
        }
        assert!(!cutover.contains("do not tell") && !cutover.contains("towpath serve"), "{cutover}");
        let held = text_of(true, MoveKind::Cutover, "ranker");
        for part in [
            "--config-file legacy.properties \\\n     --dry-run --force --application-id ranker\n",
            "views,2,7\n",
        ] {
            assert!(held.contains(part), "{part}:\n{held}");
        }
        let back = text(MoveKind::Rollback, "ranker");
        assert!(back.contains("views,2,9\n") && back.contains("--group ranker-recovered"), "{back}");
        assert!(!back.contains("towpath serve"), "{back}");
    }
}
