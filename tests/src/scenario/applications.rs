//! Runs the applications of the client matrix ([`crate::clients::applications`]), and checks what each of
//! their groups received.
//!
//! A check that fails lists every group that it fails for, so that one run shows the whole matrix.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::process::ChildStdin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::ChildStdout;
use towpath_env::Env;

use super::loads::Fate;
use super::model::{AwaitApplications, ExpectApplications, ExpectHeld, StartApplications};
use super::pauses::now_ms;
use super::world::World;
use crate::clients::applications::{Application, select};
use crate::process::{Output, Process};
use crate::wait;

/// The prefix of the control groups, which no plan lists, and the node on which steps find their members.
const CONTROL: &str = "control";
const SHUTDOWN_MAX: Duration = Duration::from_secs(120);

/// The applications of a scenario, on all clusters.
#[derive(Default)]
pub(super) struct Applications {
    /// The running instances, oldest first.
    instances: Vec<Instance>,
    started: usize,
    reports: Arc<Mutex<Reports>>,
}

/// One member of every group.
struct Instance {
    node: String,
    number: usize,
    /// A program may end when its input is closed.
    processes: Vec<(Process, ChildStdin)>,
}

#[derive(Default)]
struct Reports {
    members: BTreeMap<String, Member>,
    groups: BTreeMap<String, Group>,
}

struct Member {
    node: String,
    group: String,
    instance: usize,
    is_running: bool,
    received: usize,
}

#[derive(Default)]
struct Group {
    /// The marks of the records that any member received.
    delivered: BTreeSet<String>,
    repeats: usize,
    /// The node of the member, and the error.
    errors: Vec<(String, String)>,
}

impl Reports {
    fn add(&mut self, line: &str) {
        let mut fields = line.splitn(3, ' ');
        let (Some(kind), Some(name), Some(text)) = (fields.next(), fields.next(), fields.next()) else {
            return;
        };
        let Some(member) = self.members.get_mut(name) else { return };
        let group = self.groups.entry(member.group.clone()).or_default();
        if kind == "record" {
            member.received += 1;
            group.repeats += usize::from(!group.delivered.insert(text.to_owned()));
        } else {
            group.errors.push((member.node.clone(), text.to_owned()));
        }
    }

    /// The number of records that each member on this node has received.
    fn received_on(&self, node: &str) -> Result<BTreeMap<String, usize>> {
        let members = self.members.iter().filter(|(_, member)| member.is_running && member.node == node);
        let received: BTreeMap<_, _> =
            members.map(|(name, member)| (name.clone(), member.received)).collect();
        ensure!(!received.is_empty(), "no application runs on {node}");
        Ok(received)
    }

    /// One line for each distinct error of a group.
    fn errors(&self, is_relevant: impl Fn(&str, &str, &str) -> bool) -> Vec<String> {
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        for (name, group) in &self.groups {
            for (node, error) in group.errors.iter().filter(|(node, error)| is_relevant(name, node, error)) {
                *counts.entry(format!("{name} on {node}: {error}")).or_default() += 1;
            }
        }
        counts.into_iter().map(|(line, count)| format!("{line} ({count}x)")).collect()
    }

    fn all_errors(&self) -> String {
        format!("errors of the applications: [{}]", self.errors(|_, _, _| true).join("\n    "))
    }
}

fn control_of(group: &str) -> String {
    format!("{CONTROL}-{group}")
}

impl World<'_> {
    /// Starts the members of the selected applications on one node.
    pub(super) async fn start_applications(&mut self, step: &StartApplications) -> Result<()> {
        let selected = select(&step.only)?;
        if step.control.is_none() {
            self.applications.reports.lock().groups.values_mut().for_each(|group| group.repeats = 0);
        }
        for _ in 0..step.instances {
            self.applications.started += 1;
            let mut processes = Vec::new();
            for applications in selected.chunk_by(|left, right| left.library == right.library) {
                processes.push(self.start_program(applications, step, None).await?);
                if let Some(node) = &step.control {
                    processes.push(self.start_program(applications, step, Some(node)).await?);
                }
            }
            let number = self.applications.started;
            self.applications.instances.push(Instance { node: step.on.clone(), number, processes });
        }
        let groups: Vec<&str> = selected.iter().map(|application| application.group.as_str()).collect();
        self.set("groups".to_owned(), groups.join(" "));
        Ok(())
    }

    /// Starts one member of each of a library's applications, or of their control groups on the node
    /// `control`.
    async fn start_program(
        &mut self,
        applications: &[Application],
        step: &StartApplications,
        control: Option<&str>,
    ) -> Result<(Process, ChildStdin)> {
        let (library, instance) = (applications[0].library, self.applications.started);
        let node = if control.is_some() { CONTROL } else { step.on.as_str() };
        let reports = Arc::clone(&self.applications.reports);
        let mut program = library.program().await?;
        program.args([library.name, &self.bootstrap(control.unwrap_or(&step.on))?, &step.topic]);
        for application in applications {
            let group = control.map_or(application.group.clone(), |_| control_of(&application.group));
            let name = format!("{group}/{node}/{instance}");
            program.arg(format!("{name},{group},{}", application.assignor));
            let mut reports = reports.lock();
            reports.groups.entry(group.clone()).or_default();
            reports.members.insert(
                name,
                Member { node: node.to_owned(), group, instance, is_running: true, received: 0 },
            );
        }
        let name = format!("{}-{instance}-on-{node}", library.label());
        let mut process =
            Process::spawn(&name, program, &Output::Pipes(self.folder().join(format!("{name}.log"))))?;
        let (input, output) = process.pipes().context("a child just started has its pipes")?;
        let mut lines = BufReader::new(ChildStdout::from_std(output)?).lines();
        let mut log = std::fs::File::create(self.folder().join(format!("{name}.reports")))?;
        tokio::spawn(async move {
            while let Ok(Some(line)) = lines.next_line().await {
                // The file only helps to explain a failure.
                let _ = log.write_all(format!("{} {line}\n", now_ms()).as_bytes());
                reports.lock().add(&line);
            }
        });
        Ok((process, input))
    }

    /// Shuts down the oldest instance on a node, as a rolling redeploy does.
    pub(super) async fn stop_applications(&mut self, node: &str) -> Result<()> {
        let Applications { instances, reports, .. } = &mut self.applications;
        let oldest = instances.iter().position(|instance| instance.node == node);
        let mut instance =
            instances.remove(oldest.with_context(|| format!("no application runs on {node}"))?);
        for (process, input) in &mut instance.processes {
            writeln!(input)
                .with_context(|| format!("{} has ended; {}", process.name(), reports.lock().all_errors()))?;
        }
        for (process, _) in &mut instance.processes {
            let status = process.ended(SHUTDOWN_MAX).await?;
            ensure!(status.success(), "{}: {status}", process.name());
        }
        for member in reports.lock().members.values_mut() {
            member.is_running &= member.instance != instance.number;
        }
        Ok(())
    }

    /// Waits until every member on a node has received more records.
    pub(super) async fn await_applications(&mut self, step: &AwaitApplications) -> Result<()> {
        let reports = &self.applications.reports;
        let before = reports.lock().received_on(&step.on)?;
        let mut waiting: Vec<&String> = before.keys().collect();
        let received = wait::until("records", Duration::from_secs(step.within_s), async || {
            let now = reports.lock().received_on(&step.on)?;
            waiting.retain(|name| now[*name] < before[*name] + step.more);
            Ok(waiting.is_empty().then_some(()))
        });
        received.await.with_context(|| format!("{waiting:?}; {}", reports.lock().all_errors()))
    }

    /// No member on a node receives a record for a while.
    pub(super) async fn expect_held(&mut self, step: &ExpectHeld) -> Result<()> {
        let reports = &self.applications.reports;
        let before = reports.lock().received_on(&step.on)?;
        // The claim is about a span of time: there is no event to wait for.
        Env::real().sleep(Duration::from_secs(step.for_s)).await;
        let reports = reports.lock();
        let mut consuming = reports.received_on(&step.on)?;
        consuming.retain(|name, received| *received > before[name]);
        ensure!(consuming.is_empty(), "received records: {:?}; {}", consuming.keys(), reports.all_errors());
        Ok(())
    }

    /// Every group received every record of a load, few of them again, and no error but those that the step
    /// tolerates.
    pub(super) async fn expect_applications(&mut self, step: &ExpectApplications) -> Result<()> {
        let load = self.loads.get(&step.load).with_context(|| format!("no load {:?}", step.load))?;
        let expected: BTreeSet<String> = {
            let state = load.state.lock();
            let acked = state.sent.iter().filter(|(_, fate)| matches!(fate, Fate::Acked { .. }));
            acked.map(|(message, _)| format!("{}/{}", step.load, message.n)).collect()
        };
        let reports = Arc::clone(&self.applications.reports);
        let incomplete = || -> Vec<String> {
            let reports = reports.lock();
            let missing = reports
                .groups
                .iter()
                .map(|(name, group)| (name, expected.difference(&group.delivered).count()));
            missing
                .filter(|(_, count)| *count > 0)
                .map(|(name, count)| format!("{name}: {count} records are missing"))
                .collect()
        };
        let limit = Duration::from_secs(step.within_s);
        let complete =
            wait::until("all records", limit, async || Ok(incomplete().is_empty().then_some(()))).await;
        let mut faults = if complete.is_ok() { Vec::new() } else { incomplete() };

        let reports = reports.lock();
        let is_tolerated = |group: &str, node: &str, error: &str| {
            node == CONTROL
                || step.tolerated.iter().any(|known| {
                    group.starts_with(&known.group)
                        && known.on.iter().any(|on| on == node)
                        && error.contains(&known.contains)
                })
        };
        faults.extend(reports.errors(|group, node, error| !is_tolerated(group, node, error)));
        let mut observed =
            vec![format!("{} groups received {} records each", reports.groups.len(), expected.len())];
        observed.extend(reports.errors(is_tolerated));
        for (name, group) in reports.groups.iter().filter(|(_, group)| group.repeats > 0) {
            let control = reports.groups.get(&control_of(name)).map_or(0, |control| control.repeats);
            let own_max = step.repeats_max_of.iter().rfind(|(prefix, _)| name.starts_with(*prefix));
            let repeats_max = control + own_max.map_or(step.repeats_max, |(_, max)| *max);
            let is_fault = group.repeats > repeats_max && !name.starts_with(CONTROL);
            let findings = if is_fault { &mut faults } else { &mut observed };
            findings.push(format!("{name}: {} redelivered", group.repeats));
        }
        ensure!(
            faults.is_empty(),
            "\n    {}\n  otherwise:\n    {}",
            faults.join("\n    "),
            observed[1..].join("\n    ")
        );
        observed.iter().for_each(|note| self.note(note));
        Ok(())
    }
}
