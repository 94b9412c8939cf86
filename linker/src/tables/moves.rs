//! Moves a table between the clusters of a family. One snapshot replaces the offsets, so a crash leaves the
//! table on one side.

use std::time::Duration;

use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use tokio::time::timeout;
use towpath_api::Request;
use towpath_env::Problem;
use towpath_linker_base::failpoint;
use towpath_linker_base::state::Linked;
use towpath_linker_base::state::tables::{TableActivity, TableChange};
use towpath_plans::Side;
use towpath_plans::evidence::TableMove;
use towpath_plans::gates::{Acceptance, Risk, Verdict};
use towpath_plans::table::{Format, TableFile};
use towpath_plans::transition::MoveKind;
use towpath_tables::diff::{Resumption, rewind};
use towpath_tables::{Error, ErrorKind, HaltKind, Move, Result, Topic};

use super::commands::SHORT_ROUND;
use super::schedule::Job;
use super::table::{Turn, is_transient};
use super::translate::{self, Route, cluster_of};
use super::{ManagedTable, Tables};
use crate::link::Link;

/// How long a move waits for offsets before which both clusters have the same records.
const WAIT_MAX: Duration = Duration::from_secs(20);
const RETRY: Duration = Duration::from_millis(250);
const RESPONSE_MAX: Duration = Duration::from_secs(10);
const TABLES_AT_ONCE: usize = 8;

/// What became of the tables that read the side which a family gives up.
#[derive(Default)]
pub(crate) struct FamilyTables {
    pub notes: Vec<String>,
    pub obstacles: Vec<Problem>,
    /// The values of `--accept` that the fixes of the obstacles offer.
    pub overrides: Vec<Acceptance>,
}

impl Tables {
    /// Moves the tables of a family's topics to the side that remains after `complete` or `cancel`.
    pub(crate) fn move_all<'a>(
        &'a self,
        family: &'a str,
        to: Side,
        request: &'a Request,
    ) -> BoxFuture<'a, FamilyTables> {
        Box::pin(async move {
            let mut result = FamilyTables::default();
            let Ok(linked) = self.context.families.record_of(family).map(|record| record.linked) else {
                return result;
            };
            let ((left, left_id), (destination, _)) =
                (cluster_of(&linked, to.other()), cluster_of(&linked, to));
            let tables = self.select(|record| {
                let may_read = record.reads(left, left_id)
                    || record.moving.as_ref().is_some_and(|(moved, _)| moved.to == left);
                may_read
                    && record.activity != TableActivity::Removed
                    && linked.plan.mirrors(&record.file.topic)
            });
            let mut moves = Vec::new();
            for table in &tables {
                let (table, destination, request) = (table.clone(), destination.to_owned(), request.clone());
                moves.push(
                    self.context
                        .isolated(Box::pin(async move { table.move_to(&destination, &request).await })),
                );
            }
            let moves: Vec<_> = stream::iter(moves).buffered(TABLES_AT_ONCE).collect().await;
            let verb = if request.dry_run { "can move" } else { "moved" };
            for (table, moved) in tables.iter().zip(moves) {
                let name = &table.name;
                match moved {
                    Ok(moved) => {
                        result.notes.extend(moved.map(|moved| format!("table {name} {verb} {moved}")))
                    }
                    Err(error) if request.allows(Risk::Tables) => {
                        result.notes.push(format!("table {name} stays on {left}: {}", error.message));
                        if !request.dry_run
                            && let Err(error) = table.leave_behind(family, destination).await
                        {
                            result.obstacles.push(Problem::new(error.message, error.fix));
                        }
                    }
                    Err(error) => {
                        result.obstacles.push(Problem::new(
                            format!("table {name} cannot move to {destination}: {}", error.message),
                            format!("{}; or pass --accept tables to leave it on {left}", error.fix),
                        ));
                        result.overrides.push(Risk::Tables.into());
                    }
                }
            }
            result
        })
    }
}

impl ManagedTable {
    /// An unreadable destination may be why the table cannot move, so it must not block the family too.
    fn leave_behind<'a>(&'a self, family: &'a str, destination: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let file = self.record()?.file;
            let ends =
                timeout(RESPONSE_MAX, async { self.reader(destination, &file).await?.ends().await }).await;
            let ends = ends.ok().and_then(|ends| ends.ok()).unwrap_or_default();
            self.journal(TableChange::LeftBehind { family: family.to_owned(), ends }).await
        })
    }

    /// The family that mirrors the topic between the table's cluster and `to`, and the side that the table
    /// leaves.
    pub fn family_towards(&self, to: &str) -> Result<(Linked, Side)> {
        let record = self.record()?;
        let TableFile { topic, cluster, .. } = &*record.file;
        let found = self.context.journal.with(|recorded| {
            let families = recorded.families.values().filter(|family| family.linked.plan.mirrors(topic));
            let routes = families.flat_map(|family| [(family, Side::Source), (family, Side::Target)]).filter(
                |(family, side)| {
                    let (name, id) = cluster_of(&family.linked, *side);
                    record.reads(name, id) && cluster_of(&family.linked, side.other()).0 == to
                },
            );
            routes
                .max_by_key(|(family, _)| (!family.is_over(), family.linked.at_ms))
                .map(|(family, side)| (family.linked.clone(), side))
        });
        found.ok_or_else(|| {
            Error::rejected(
                format!("no family mirrors topic {topic} between {cluster} and {to}"),
                "name the other cluster of the topic's plan, and link that plan first",
            )
        })
    }

    /// Returns `None` if the table reads `to` already. A dry run may write new records, as the table's task
    /// would.
    pub(super) fn move_to<'a>(
        &'a self,
        to: &'a str,
        request: &'a Request,
    ) -> BoxFuture<'a, Result<Option<TableMove>>> {
        Box::pin(async move {
            let mut turn = self.turn().await;
            if turn.writer().await?.status().state.cluster == to {
                return Ok(None);
            }
            let ((linked, leaving), file) = (self.family_towards(to)?, self.record()?.file);
            if file.format == Format::Registry && self.context.connections.registry(to).is_none() {
                let fix = format!("set clusters.{to}.schema_registry in the service configuration");
                return Err(Error::rejected(format!("cluster {to} has no schema registry"), fix));
            }
            let route = Route {
                linked,
                leaving,
                topic: file.topic.clone(),
                destination: self.reader(to, &file).await?,
            };
            let planned = Box::pin(self.plan(&mut turn, &route, request)).await?;
            if request.dry_run {
                return Ok(Some(planned));
            }
            let (writer, topic) = (turn.writer().await?, route.describe().await?);
            self.journal(TableChange::Moving { planned: planned.clone(), actor: request.actor.clone() })
                .await?;
            failpoint::reach(|| "table-move-journaled".into());
            let (from, offsets) = (planned.before.clone(), planned.after.clone());
            let committed = writer
                .move_to(Move {
                    cluster: to.to_owned(),
                    topic,
                    from,
                    to: offsets,
                    is_exact: planned.is_exact,
                })
                .await;
            failpoint::reach(|| "table-move-committed".into());
            // Opening the table again decides an unknown outcome and writes the evidence, as it does after a
            // crash.
            if turn.writer().await?.status().state.cluster != to {
                committed?;
            }
            self.observed.lock().schedule.write_now();
            self.changed.notify_one();
            Ok(Some(planned))
        })
    }

    /// Without the running link or without the table's cluster, only the saved offset maps remain.
    async fn plan(&self, turn: &mut Turn<'_>, route: &Route, request: &Request) -> Result<TableMove> {
        let command = format!(
            "towpath table move {} --to {}",
            self.name,
            cluster_of(&route.linked, route.leaving.other()).0
        );
        let with_gap = |error: Error| Error {
            fix: format!("{}; to move inexactly, run `{command} --accept gap`", error.fix),
            ..error
        };
        if !request.allows(Risk::SourceLost) {
            let exact = match self.context.families.get(&route.linked.plan.family) {
                Ok(running) => {
                    self.check_schemas(&running.link, route, request, &command).await?;
                    self.await_exact(turn, &running.link, route, request).await
                }
                Err(error) => {
                    Err(Error::rejected(error.problem().message, "an exact move needs the running link"))
                }
            };
            if exact.is_ok() || !request.allows(Risk::Gap) {
                return exact.map_err(with_gap);
            }
        }
        let state = turn.writer().await?.status().state.clone();
        let mirrored = self.record()?.last_mirrored.remove(&route.linked.plan.family).unwrap_or_default();
        let (mut planned, mut unconfirmed) =
            translate::by_saved_maps(&self.context, route, &state, &mirrored).await?;
        if request.allows(Risk::Gap) {
            let (schemas, erasures) = (self.schemas(&planned.to, &route.topic), self.all_erasures()?);
            let writer = turn.writer().await?;
            let table = writer.table().await?;
            rewind(
                &table,
                writer.rules(),
                &route.destination,
                schemas.registry(),
                &erasures,
                &mut unconfirmed,
            )
            .await?;
            for Resumption { partition, offset, repeats, .. } in unconfirmed {
                planned.after[partition as usize] = offset;
                if repeats {
                    let topic = &route.topic;
                    planned.gaps.push(format!(
                        "the table may repeat records of {topic}-{partition} from offset {offset} on"
                    ));
                }
            }
        }
        if planned.unmirrored > 0 && !request.allows(Risk::SourceLost) {
            planned.gaps.push("the table repeats those records if the link mirrors them later".to_owned());
        }
        match planned.gaps.first() {
            Some(gap) if !request.allows(Risk::Gap) => {
                Err(with_gap(Error::rejected(gap, "restore the table's cluster")))
            }
            _ => Ok(planned),
        }
    }

    async fn check_schemas(
        &self,
        link: &Link,
        route: &Route,
        request: &Request,
        command: &str,
    ) -> Result<()> {
        let is_decoded = self.record()?.file.format == Format::Registry;
        let Some(schemas) = link.schemas.as_ref().filter(|_| is_decoded) else { return Ok(()) };
        let verb = if route.leaving == Side::Source { MoveKind::Cutover } else { MoveKind::Rollback };
        let gate = Box::pin(schemas.gate(verb, std::slice::from_ref(&route.topic), request)).await;
        if gate.verdict == Verdict::Pass || gate.accepted {
            return Ok(());
        }
        Err(Error::rejected(
            gate.reason,
            format!("{}; the override is `{command} --accept schemas`", gate.fix),
        ))
    }

    /// Writes until the table's offsets have exact counterparts.
    async fn await_exact(
        &self,
        turn: &mut Turn<'_>,
        link: &Link,
        route: &Route,
        request: &Request,
    ) -> Result<TableMove> {
        let (env, file) = (&self.context.env, self.record()?.file);
        let described =
            timeout(RESPONSE_MAX, async { self.reader(&file.cluster, &file).await?.describe().await }).await;
        let origin = described.map_err(|_| {
            Error::unavailable(format!("cluster {} does not respond", file.cluster), "restore it")
        })??;
        let until = env.elapsed() + WAIT_MAX;
        loop {
            // The round also verifies that the offsets still refer to the records that the table has read.
            let written = turn.write(SHORT_ROUND).await;
            self.report(Job::Write, &written).await;
            // The other cluster may still have the records that this cluster has deleted.
            let can_move = |error: &Error| {
                matches!(error.kind, ErrorKind::Halted(HaltKind::Overtaken | HaltKind::InvalidRecord))
            };
            let is_writing = written.is_ok() && self.record()?.activity == TableActivity::Active;
            let planned = match written {
                Err(error) if !can_move(&error) => Err(error),
                _ => {
                    let state = turn.writer().await?.status().state.clone();
                    translate::exactly(link, route, &state, &origin, request).await
                }
            };
            match planned {
                Err(error) if error.kind == ErrorKind::Conflict && !is_writing => return Err(error),
                Err(error) if is_transient(&error) && env.elapsed() < until => env.sleep(RETRY).await,
                planned => return planned,
            }
        }
    }
}
