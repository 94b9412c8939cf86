//! `migrate` or `complete` of many families. Each family has its own dry run, [review](crate::reviews) and operation.
//! A task sends the commands one after another, so a closed tab interrupts nothing.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use towpath_api::{PlanText, Problem};

use crate::command::{Command, Verb, options};
use crate::estate::{Estate, Proposed};
use crate::family::Family;
use crate::reviews::FORGOTTEN;
use crate::visit::Visit;

/// Further families get the next batch.
pub const FAMILIES_MAX: usize = 100;
const KEPT_MAX: usize = 10;

#[derive(Clone)]
pub enum Attempt {
    Queued,
    /// With the operation's ID.
    Begun(String),
    Rejected(Problem),
}

#[derive(Clone)]
pub struct Item {
    pub command: Command,
    pub dry_run: Attempt,
    /// `None` until the user has selected the family.
    pub run: Option<Attempt>,
}

impl Item {
    /// Why the visitor cannot run the real command.
    pub fn obstacle(&self, visit: &Visit) -> Option<String> {
        let Attempt::Begun(id) = &self.dry_run else { return Some("The dry run did not pass.".to_owned()) };
        match (visit.console.reviews.get(id), visit.service().operations().get(id)) {
            (Some(review), Some(dry_run)) => review.obstacle_to_run(visit, &dry_run.view()),
            _ => Some(FORGOTTEN.to_owned()),
        }
    }
}

pub struct Batch {
    id: String,
    pub verb: Verb,
    items: Mutex<Vec<Item>>,
}

impl Batch {
    pub fn items(&self) -> Vec<Item> {
        self.items.lock().clone()
    }
}

#[derive(Default)]
pub struct Batches(Mutex<VecDeque<Arc<Batch>>>);

impl Batches {
    pub fn get(&self, id: &str) -> Option<Arc<Batch>> {
        self.0.lock().iter().find(|batch| batch.id == id).cloned()
    }
}

/// The number of families for which `verb` is the next command.
pub fn due(estate: &Estate, verb: Verb) -> usize {
    due_linked(estate, verb).count() + due_proposed(estate, verb).count()
}

fn due_linked(estate: &Estate, verb: Verb) -> impl Iterator<Item = &Family> {
    estate.linked.iter().filter(move |family| {
        let is_idle = family.status.next.as_ref().is_some_and(|next| next.operation.is_none());
        match verb {
            Verb::Migrate => family.is_current() && is_idle && family.next_stage.is_some(),
            Verb::Complete => {
                family.is_current() && family.next_stage.is_none() && family.is_ready_to_complete
            }
            _ => false,
        }
    })
}

fn due_proposed(estate: &Estate, verb: Verb) -> impl Iterator<Item = &Proposed> {
    estate.unplanned.iter().filter(move |proposed| verb == Verb::Migrate && proposed.can_migrate)
}

/// The commands of the next batch, in the order in which they can succeed.
pub fn commands(estate: &Estate, verb: Verb) -> Vec<Command> {
    let mut linked = Vec::from_iter(due_linked(estate, verb));
    // A shared group is completed before the families whose topics it uses, and linked after them.
    linked.sort_by_key(|family| (family.plan.uses.is_empty(), family.name()));
    let mut proposed = Vec::from_iter(due_proposed(estate, verb));
    // A shared group and the families that it uses belong to one batch.
    let used = HashSet::<&String>::from_iter(proposed.iter().flat_map(|one| &one.family().depends_on));
    let is_shared = |one: &Proposed| !one.family().depends_on.is_empty();
    if linked.len() + proposed.len() > FAMILIES_MAX {
        proposed.retain(|one| !is_shared(one) && !used.contains(&one.family().name));
    }
    proposed.sort_by_key(|one| is_shared(one));
    let with_plan = |one: &&Proposed| {
        let used = proposed.iter().filter(|other| one.family().depends_on.contains(&other.family().name));
        let beside =
            used.map(|other| PlanText { file: format!("{}.yaml", other.family().name), yaml: other.plan() });
        Command { plan: one.plan(), beside: beside.collect(), ..Command::new(verb, &one.family().name) }
    };
    let commands = linked.iter().map(|family| Command::new(verb, family.name()));
    commands.chain(proposed.iter().map(with_plan)).take(FAMILIES_MAX).collect()
}

/// Begins the dry runs, and returns the batch's ID.
pub fn check(visit: Visit, verb: Verb, commands: Vec<Command>) -> String {
    let mut random = [0; 6];
    visit.service().env().fill(&mut random);
    let id = hex::encode(random);
    let items = commands.into_iter().map(|command| Item { command, dry_run: Attempt::Queued, run: None });
    let batch = Arc::new(Batch { id: id.clone(), verb, items: Mutex::new(items.collect()) });
    {
        let mut kept = visit.console.batches.0.lock();
        kept.push_front(batch.clone());
        kept.truncate(KEPT_MAX);
    }
    tokio::spawn(async move {
        for (index, item) in batch.items().into_iter().enumerate() {
            let attempt = send(&visit, item.command, "", true).await;
            batch.items.lock()[index].dry_run = attempt.clone();
            await_end(&visit, &attempt).await;
        }
    });
    id
}

/// Runs the commands of the items at the `selected` positions, unless another request has begun them.
pub fn run(visit: Visit, batch: Arc<Batch>, mut selected: Vec<usize>, reason: String) {
    let items = batch.items();
    selected.retain(
        |index| matches!(&items[*index].dry_run, Attempt::Begun(id) if visit.console.reviews.claim(id)),
    );
    selected.iter().for_each(|index| batch.items.lock()[*index].run = Some(Attempt::Queued));
    tokio::spawn(async move {
        // All plans are linked first, so that each family knows the shared groups that read its topics.
        let Visit { console, caller, .. } = &visit;
        for index in &selected {
            if let Err(problem) =
                items[*index].command.link_plan(&console.gateway, caller, options(&reason, false)).await
            {
                let message =
                    format!("not started, because the link of {} has failed", items[*index].command.family);
                let skipped = Problem { message, fix: None, ..problem.clone() };
                let mut items = batch.items.lock();
                selected
                    .iter()
                    .for_each(|other| items[*other].run = Some(Attempt::Rejected(skipped.clone())));
                items[*index].run = Some(Attempt::Rejected(problem));
                return;
            }
        }
        for index in selected {
            let command = Command::new(batch.verb, &items[index].command.family);
            let attempt = send(&visit, command, &reason, false).await;
            batch.items.lock()[index].run = Some(attempt.clone());
            if batch.verb == Verb::Complete {
                await_end(&visit, &attempt).await;
            }
        }
    });
}

async fn send(visit: &Visit, command: Command, reason: &str, is_dry_run: bool) -> Attempt {
    match command.send(&visit.console.gateway, &visit.caller, options(reason, is_dry_run)).await {
        Ok(view) => {
            visit.console.reviews.add(visit, &view, command);
            Attempt::Begun(view.id)
        }
        Err(problem) => Attempt::Rejected(problem),
    }
}

async fn await_end(visit: &Visit, attempt: &Attempt) {
    if let Attempt::Begun(id) = attempt
        && let Some(operation) = visit.service().operations().get(id)
    {
        operation.ended().await;
    }
}
