//! A whole migration. Before each command, each permission that it needs is removed in turn, and its dry run
//! must name it.

use std::collections::BTreeSet;
use std::path::Path;

use towpath_api::outcome::MoveResult;
use towpath_api::{Outcome, Request, exit};
use towpath_linker::producers::Direct;
use towpath_plans::Side;
use towpath_plans::acls::{Operation, ResourceType};
use towpath_plans::evidence::Actor;
use towpath_plans::transition::MoveKind;
use towpath_tests::mirroring::{ends, produce};
use towpath_tests::wait;

use super::estate::{Acl, FAMILY, GROUP, LIMIT, RestrictedService, TOPIC, denials, partition};

#[derive(Clone, Copy, Debug)]
pub enum Command {
    Link,
    Group(MoveKind),
    Producers(MoveKind),
    StraysCopy,
    Complete,
}

impl RestrictedService {
    /// Whether the command fails, or harms the applications, without this ACL of Towpath's own users.
    fn needs(&self, command: Command, acl: &Acl) -> bool {
        let is_on_topic = acl.name == TOPIC;
        let is_create = acl.operation == Operation::Create;
        let is_write = acl.operation == Operation::Write;
        let reads = is_on_topic && !is_write && !is_create;
        let mirrors = reads || (is_on_topic && is_write && acl.side == Side::Target && self.is_kafka);
        let is_on_group = acl.kind == ResourceType::Group;
        let pads = acl.name.contains("towpath-padding-");
        match command {
            Command::Link => {
                mirrors
                    || (pads && acl.side == Side::Target)
                    || is_create
                    || (is_on_group && (acl.side == Side::Target || acl.operation == Operation::Describe))
            }
            Command::Group(_) => mirrors || (!is_on_topic && (!pads || acl.side == Side::Target)),
            Command::Producers(_) => pads || (is_on_topic && !is_create),
            // With a Kafka cluster as the target, the link has copied the direct write already.
            Command::StraysCopy => {
                reads || (is_write && is_on_topic && acl.side == Side::Target && !self.is_kafka)
            }
            Command::Complete => reads || (acl.kind, acl.side) == (ResourceType::Cluster, Side::Source),
        }
    }

    /// The exit code; then the problem and the warnings, a line each.
    pub async fn run(&self, command: Command, dry_run: bool) -> (u8, String) {
        let actor = Actor { name: "test".into(), authenticated: false, role: "unauthenticated".into() };
        let (service, request) =
            (&self.service, &Request { dry_run, accept_outage: true, ..Request::by(actor) });
        let direct = Direct { accept: true, ..Direct::default() };
        let operation = match command {
            Command::Link => service.link("plan.yaml", &self.plan, request).await,
            Command::Group(verb) => service.move_groups(verb, FAMILY, Some(GROUP), request).await,
            Command::Producers(verb) => service.move_producers(verb, FAMILY, direct, request).await,
            Command::StraysCopy => service.copy_strays(FAMILY, request).await,
            Command::Complete => service.complete_family(FAMILY, request).await,
        };
        let view = match operation {
            Ok(operation) => operation.ended().await,
            Err(error) => return (exit::FAILED, error.to_string()),
        };
        let (exit_code, mut lines) = (view.exit_code.unwrap(), Vec::from_iter(view.problem));
        match view.outcome {
            Some(Outcome::Link(linked)) if exit_code == exit::DONE => lines.extend(linked.warnings),
            Some(Outcome::Producers(moved)) if dry_run => {
                let expected =
                    if exit_code == exit::DONE { MoveResult::WouldMove } else { MoveResult::Refused };
                assert_eq!(moved.producers.unwrap().result, expected);
            }
            _ => {}
        }
        (exit_code, lines.join("\n"))
    }

    pub async fn succeeds(&self, command: Command) {
        let (exit_code, output) = self.run(command, false).await;
        assert_eq!(exit_code, exit::DONE, "{command:?}: {output}");
    }

    /// The output of a dry run that must fail.
    pub async fn blocked(&self, command: Command) -> String {
        let (exit_code, output) = self.run(command, true).await;
        assert_ne!(exit_code, exit::DONE, "{command:?}: {output}");
        output
    }

    /// Removes each ACL that the command needs in turn, then runs the command. Returns these ACLs.
    async fn sweep(&self, command: Command) -> BTreeSet<Acl> {
        let needed: BTreeSet<Acl> =
            self.of_towpath().filter(|acl| self.needs(command, acl)).cloned().collect();
        for acl in &needed {
            // Read implies Describe, for example.
            let implies = |other: &&Acl| {
                (other.side, &other.principal, other.kind) == (acl.side, &acl.principal, acl.kind)
                    && (other.name == acl.name || other.name == "*")
                    && other.operation.allows(acl.operation)
            };
            self.remove(self.granted.iter().filter(implies)).await;
            let (exit_code, output) = self.run(command, true).await;
            let advised = self.changes_in(&output).added;
            assert!(
                exit_code != exit::DONE && advised.contains(acl),
                "{command:?} without {acl:?}: {exit_code}: {output}"
            );
            assert!(advised.is_subset(&self.granted), "{command:?} asks for more than was printed: {output}");
            self.add(self.granted.iter().filter(implies)).await;
        }
        self.succeeds(command).await;
        needed
    }

    fn of_towpath(&self) -> impl Iterator<Item = &Acl> {
        self.granted.iter().filter(|acl| {
            matches!(acl.principal.as_str(), "User:towpath" | "User:forwarder")
                && !self.optional.contains(acl)
        })
    }

    pub async fn both_sides_end_at(&self, end: i64) {
        let equal = wait::until("both sides to have every record", LIMIT, async || {
            Ok((ends(&self.source.admin, TOPIC).await? == [end]
                && ends(&self.target.admin, TOPIC).await? == [end])
            .then_some(()))
        });
        equal.await.unwrap();
    }

    async fn stop_applications(&self) {
        self.add(&denials()).await;
    }

    /// A rollback to a source that denies the application is blocked. Removes the ACL, as the fix says.
    async fn let_return(&self, rollback: Command, principal: &str) {
        let output = self.blocked(rollback).await;
        assert!(output.contains(&format!("a deny ACL for {principal} stops them")), "{output}");
        self.remove(&self.changes_in(&output).removed).await;
    }

    pub async fn migrate(&self, folder: &Path) {
        let mut swept = self.sweep(Command::Link).await;
        // The bundled broker forwards this record.
        self.produce_as_shop(folder, if self.is_kafka { Side::Source } else { Side::Target }).await.unwrap();
        self.both_sides_end_at(11).await;
        swept.extend(self.sweep(Command::Group(MoveKind::Cutover)).await);
        swept.extend(self.sweep(Command::Producers(MoveKind::Cutover)).await);

        // Towpath still writes to both sides while the applications are denied at the source.
        self.stop_applications().await;
        self.produce_as_shop(folder, Side::Source).await.unwrap_err();
        self.produce_as_shop(folder, Side::Target).await.unwrap();
        self.both_sides_end_at(12).await;
        produce(&self.source.admin, &partition(), 1).await.unwrap();
        if self.is_kafka {
            self.both_sides_end_at(13).await;
        }
        swept.extend(self.sweep(Command::StraysCopy).await);
        self.both_sides_end_at(13).await;

        if self.is_kafka {
            self.let_return(Command::Producers(MoveKind::Rollback), "User:shop").await;
        }
        swept.extend(self.sweep(Command::Producers(MoveKind::Rollback)).await);
        self.let_return(Command::Group(MoveKind::Rollback), "User:ranker").await;
        swept.extend(self.sweep(Command::Group(MoveKind::Rollback)).await);
        self.produce_as_shop(folder, if self.is_kafka { Side::Source } else { Side::Target }).await.unwrap();
        self.both_sides_end_at(14).await;

        self.succeeds(Command::Group(MoveKind::Cutover)).await;
        self.succeeds(Command::Producers(MoveKind::Cutover)).await;
        self.stop_applications().await;
        swept.extend(self.sweep(Command::Complete).await);
        assert_eq!(
            swept,
            self.of_towpath().cloned().collect(),
            "a printed permission is needed by no command"
        );
    }
}
