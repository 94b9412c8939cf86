//! The person who leads the migration, and who runs only the commands that Towpath prints.
//!
//! A printed command must succeed, unless its text says what must happen first. The lead overrides no gate.

use std::collections::{BTreeMap, BTreeSet};

use towpath_api::{FamilyStatus, ServiceStatus};
use towpath_plans::Side;
use towpath_plans::alarms::{Alarm, FixAction, FixCommand};

use super::applications::{is_on, last_redeploy_at};
use super::layout::{Ending, LAYOUT};
use super::{Manner, explain, owners, pause_max_ms, stops};
use crate::commands::{Failure, run_printed, service_status};
use crate::history::{cover, note};
use crate::ledger::LEDGER;
use crate::operator::has_moved;
use crate::seed::{choose, one_in};
use crate::world::{now, sleep};

const POLL_MS: u64 = 2_000;
/// The lead acts on advice that has lasted this long. The groups have then been polled again.
const REACTION_MS: u64 = 7_000;
const REPEAT_MS: u64 = 15_000;
/// The time that an owner gets to act on a fix, before the lead runs the fix's command.
const OWNERS_MS: u64 = 6_000;
/// A command that is needed more often than this, while nothing else changes, is part of a circle.
const RUNS_MAX: usize = 2;
/// The words with which a fix says what must happen before its command.
const CONDITIONS: [&str; 5] = ["once", "after", "then", "when", "until"];

/// The words with which a fix asks for an owner.
const OWNERS_TASKS: [&str; 4] = ["redeploy", "revert", "start", "stop"];

/// Something that the status tells the lead to do.
#[derive(Clone, Debug)]
struct Advice {
    /// Stays the same while the text changes.
    key: String,
    text: String,
    step: Step,
    /// Whether the text says what the command waits for.
    has_condition: bool,
    alarm: Option<Alarm>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Step {
    /// The fix is applied outside Towpath, or its command has an override.
    NoCommand,
    Run(FixCommand),
    Migrate {
        family: String,
    },
}

#[derive(Default)]
pub struct Lead {
    /// When the lead acts on each current advice.
    due_at: BTreeMap<String, u64>,
    /// When each command has succeeded.
    successes: BTreeMap<String, Vec<u64>>,
    /// When a client has last given a new reason for a fix, apart from a redeploy.
    last_cause_at: u64,
    next_rollback_at: u64,
    /// The topics and groups that an alarm has named, with the last time at which it did.
    pub named_at: BTreeMap<String, u64>,
}

impl Lead {
    pub fn expect_new_fixes(&mut self) {
        self.last_cause_at = now();
    }

    /// Waits for the next status, and acts on at most one piece of advice. Returns that status.
    pub async fn attend(&mut self) -> ServiceStatus {
        sleep(POLL_MS).await;
        let status = service_status().await;
        let printed = advice_in(&status);
        self.due_at.retain(|key, _| printed.iter().any(|advice| advice.key == *key));
        for advice in &printed {
            self.due_at.entry(advice.key.clone()).or_insert_with(|| {
                let cause = advice.alarm.as_ref().map(Alarm::headline).unwrap_or_default();
                note(format_args!("the lead reads {}: {cause}; {}", advice.key, advice.text));
                now() + REACTION_MS
            });
            for name in advice.alarm.iter().flat_map(names_in) {
                self.named_at.insert(name.to_owned(), now());
            }
        }
        if let Some(advice) =
            printed.iter().min_by_key(|it| self.due_at[&it.key]).filter(|it| now() >= self.due_at[&it.key])
        {
            self.follow(advice).await;
            self.due_at.insert(advice.key.clone(), now() + REPEAT_MS);
        } else if owners::are_hasty() && now() >= self.next_rollback_at {
            self.try_rollback(&status).await;
        }
        status
    }

    async fn follow(&mut self, advice: &Advice) {
        if let Some(alarm) = &advice.alarm {
            cover(format_args!("the alarm {:?}", alarm.kind));
            alarm.groups().into_iter().for_each(stops::note_fix);
            let before_command = advice.text.split("`towpath ").next().unwrap_or_default();
            if Manner::of_run() == Manner::Hasty && OWNERS_TASKS.iter().any(|it| before_command.contains(it))
            {
                names_in(alarm).into_iter().for_each(owners::ask);
                sleep(OWNERS_MS).await;
            }
        }
        let command = match &advice.step {
            Step::NoCommand => return,
            Step::Run(command) => command,
            Step::Migrate { family } => return super::begin_migration(family).await,
        };
        // An owner or the migration may have removed the cause meanwhile.
        if advice.has_condition && !is_still_printed(advice).await {
            return;
        }
        let mut result = self.run(command, advice.has_condition).await;
        // `migrate` has begun a move at the same time, and the rejection asks the lead to wait for its end.
        if result.as_ref().is_err_and(|failure| failure.problem.contains("fix: wait until it ends")) {
            cover("a printed command meets another operation");
            sleep(REACTION_MS).await;
            if !is_still_printed(advice).await {
                return;
            }
            result = self.run(command, advice.has_condition).await;
        }
        let Err(failure) = result else { return };
        if !advice.has_condition {
            let failed_at = now();
            sleep(REACTION_MS).await;
            if is_still_printed(advice).await && last_redeploy_at() + REACTION_MS < failed_at {
                panic!("the printed `{command}` fails: {}; {advice:?}; {}", failure.problem, explain().await);
            }
            return;
        }
        self.follow_blocked(command.clone(), failure).await;
    }

    /// Runs the fix of a blocked command, and then the fix of that fix.
    async fn follow_blocked(&mut self, blocked: FixCommand, mut failure: Failure) {
        let mut chain = vec![blocked];
        loop {
            let Some((fix, has_condition)) = first_command(&failure.problem, &service_status().await) else {
                return;
            };
            if has_condition {
                return;
            }
            assert!(!chain.contains(&fix), "a circle: {chain:?} leads to `{fix}`: {}", failure.problem);
            cover("the fix of a blocked command");
            match self.run(&fix, false).await {
                Ok(()) => return,
                Err(next) if first_command(&next.problem, &service_status().await).is_some() => {
                    failure = next
                }
                Err(next) => panic!("`{fix}`, the fix of {:?}, fails: {}", failure.problem, next.problem),
            }
            chain.push(fix);
        }
    }

    async fn run(&mut self, command: &FixCommand, has_condition: bool) -> Result<(), Failure> {
        let needs_dry_run = command.action == FixAction::Complete;
        if needs_dry_run {
            run_printed(command.clone(), true).await?;
        }
        run_printed(command.clone(), false).await?;
        cover(format_args!("the printed command {:?}", command.action));
        let unchanged_since = self.last_cause_at.max(last_redeploy_at());
        let successes = self.successes.entry(command.to_string()).or_default();
        successes.retain(|at| *at > unchanged_since);
        successes.push(now());
        assert!(
            has_condition || successes.len() <= RUNS_MAX,
            "a circle: `{command}` has run at {successes:?} ms; {}",
            explain().await
        );
        Ok(())
    }

    /// Rolls a running group back, without asking its owners.
    async fn try_rollback(&mut self, status: &ServiceStatus) {
        let mut moved = Vec::new();
        for family in &status.families {
            for record in family.groups.iter().map(|group| &group.record).filter(|record| has_moved(record)) {
                moved.push((family.family.as_str(), record.group.as_str()));
            }
        }
        moved.retain(|(_, group)| is_fetching(group, Side::Target, now().saturating_sub(POLL_MS)));
        if moved.is_empty() {
            return;
        }
        let (family, group) = choose(&moved);
        owners::calm_for(REACTION_MS + POLL_MS);
        sleep(REACTION_MS).await;
        if !is_fetching(group, Side::Target, now() - POLL_MS) {
            return;
        }
        let command = FixAction::Rollback.of(family).for_group(group);
        let keep_calm = async {
            loop {
                owners::calm_for(POLL_MS);
                sleep(POLL_MS / 2).await;
            }
        };
        let roll_back = async {
            run_printed(command.clone(), false).await?;
            // The bundled broker may forward the members, so they can run on either side.
            let ended_at = now();
            let has_resumed = || {
                [Side::Source, Side::Target]
                    .into_iter()
                    .any(|side| is_fetching(group, side, ended_at + POLL_MS))
            };
            while !has_resumed() && LEDGER.lock().sides_with_members(group) > 0 {
                let is_in_time = now() < ended_at + pause_max_ms(group);
                assert!(
                    is_in_time,
                    "the rollback has passed its gates, and stops {group}; {}",
                    explain().await
                );
                sleep(500).await;
            }
            Ok(())
        };
        let result = tokio::select! {
            result = roll_back => result,
            () = keep_calm => unreachable!(),
        };
        self.expect_new_fixes();
        self.next_rollback_at = now() + 2 * REPEAT_MS;
        match result {
            Ok(()) => cover("a rollback of a running group"),
            Err(failure) => {
                cover("a blocked rollback");
                if one_in(2) {
                    self.follow_blocked(command, failure).await;
                }
            }
        }
    }
}

fn is_fetching(group: &str, side: Side, since: u64) -> bool {
    LEDGER.lock().has_fetched(group, side, since)
}

async fn is_still_printed(advice: &Advice) -> bool {
    advice_in(&service_status().await).iter().any(|it| it.key == advice.key && it.step == advice.step)
}

fn names_in(alarm: &Alarm) -> BTreeSet<&str> {
    let mut names = alarm.groups();
    names.extend(alarm.subject.topic.as_deref());
    names.extend(alarm.starvation.iter().flat_map(|it| &it.topics).map(String::as_str));
    // A longer name such as `orders.v1.DLT` does not name `orders.v1`.
    let words = alarm.cause.split([' ', ',', ';', ':', '(', ')']);
    names.extend(words.filter(|word| LAYOUT.topics.contains(word)));
    names
}

/// Alarms come first, the most severe one at the top.
fn advice_in(status: &ServiceStatus) -> Vec<Advice> {
    let mut printed = Vec::new();
    for family in status.families.iter().chain(&status.ended) {
        for alarm in &family.alarm_details {
            let command = alarm.fix.command.clone().filter(|command| command.accept.is_empty());
            let before_command = alarm.fix.text.split("`towpath ").next().unwrap_or_default();
            printed.push(Advice {
                key: format!("{:?} in {} about {:?}", alarm.kind, family.family, names_in(alarm)),
                text: alarm.fix.text.clone(),
                step: command.map_or(Step::NoCommand, Step::Run),
                has_condition: states_condition(before_command),
                alarm: Some(alarm.clone()),
            });
        }
    }
    for family in &status.families {
        printed.extend(next_steps(family, status));
    }
    printed
}

fn next_steps(family: &FamilyStatus, status: &ServiceStatus) -> Vec<Advice> {
    let Some(next) = &family.next else { return Vec::new() };
    let mut steps = Vec::new();
    let is_postponed = next.command.starts_with("towpath complete ")
        && owners::are_hasty()
        && LAYOUT.ending == Ending::PatientLead;
    if next.command == format!("towpath migrate {}", family.family) {
        steps.push(Advice {
            key: format!("the next step `{}`", next.command),
            text: format!("{:?}", next.waiting_for),
            step: Step::Migrate { family: family.family.clone() },
            has_condition: false,
            alarm: None,
        });
    } else if !next.command.starts_with("towpath status ") && !is_postponed {
        let line = next.command.trim_end_matches(" --dry-run");
        let command = parse(line, status).unwrap_or_else(|| panic!("the lead cannot run `{line}`: {next:?}"));
        steps.push(Advice {
            key: format!("the next step `{line}`"),
            text: format!("{:?}", next.waiting_for),
            step: Step::Run(command),
            has_condition: next.waiting_for.iter().any(|wait| wait.fix != next.command),
            alarm: None,
        });
    }
    // Towpath cannot see where a job will run next, so its owners confirm that to the lead.
    for wait in &next.waiting_for {
        let job = LAYOUT.applications.iter().find(|it| it.is_job && wait.group.as_deref() == Some(it.name));
        if job.is_some_and(|job| is_on(job, Side::Target))
            && let Some((command, _)) = first_command(&wait.fix, status)
        {
            let key = format!("the wait for {}", wait.who);
            steps.push(Advice {
                key,
                text: wait.fix.clone(),
                step: Step::Run(command),
                has_condition: false,
                alarm: None,
            });
        }
    }
    steps
}

/// The first command in backticks that changes something and overrides no gate, and whether its fix has a
/// condition.
fn first_command(text: &str, status: &ServiceStatus) -> Option<(FixCommand, bool)> {
    text.match_indices("`towpath ").find_map(|(at, _)| {
        let command = parse(text[at + 1..].split('`').next()?, status)?;
        Some((command, states_condition(text[..at].rsplit("fix:").next()?)))
    })
}

fn states_condition(text: &str) -> bool {
    text.split([' ', ',']).any(|word| CONDITIONS.contains(&word))
}

fn parse(line: &str, status: &ServiceStatus) -> Option<FixCommand> {
    use FixAction::*;
    let words: Vec<&str> = line.split(' ').collect();
    let family =
        status.families.iter().chain(&status.ended).find(|it| words.contains(&it.family.as_str()))?;
    let group = words.iter().skip_while(|word| **word != "--group").nth(1).map(|name| name.to_string());
    let when_ready = words.contains(&"--when-ready");
    [
        Cutover,
        CutoverProducers,
        Rollback,
        RollbackProducers,
        Resume,
        ResumeMigration,
        Complete,
        CopyDirectWrites,
        ReleaseFence,
    ]
    .into_iter()
    .map(|action| FixCommand { group: group.clone(), when_ready, ..action.of(&family.family) })
    .find(|command| command.to_string() == line)
}
