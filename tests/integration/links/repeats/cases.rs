//! The commands, each with the phases in which it succeeds and with the meaning of its success.

use serde_json::{Value, json};
use towpath_linker_base::state::tables::TableActivity;
use towpath_plans::transition::{GroupState, LinkState};
use towpath_plans::{Plan, Side};

use super::world::Phase::{
    self, Cancelled, Completed, GroupCompleted, GroupMoved, Linked, Paused, ProducersMoved, RolledBack,
};
use super::world::{Family, State, completed_group, group, producers, whole};

/// The routes that use POST only because they have a body.
pub const READ_ONLY: [&str; 3] = ["checkPlan", "draftTable", "previewTable"];

const ALWAYS: &[Phase] = &Phase::ALL;
const NEVER: &[Phase] = &[];
const RUNNING: &[Phase] = &[Linked, Paused, GroupMoved, GroupCompleted, ProducersMoved, RolledBack];
const MIRRORING: &[Phase] = &[Linked, GroupMoved, GroupCompleted, ProducersMoved, RolledBack];
const UNCOMPLETED: &[Phase] =
    &[Linked, Paused, GroupMoved, GroupCompleted, ProducersMoved, RolledBack, Cancelled];
const MEASURED: &[Phase] =
    &[Linked, Paused, GroupMoved, GroupCompleted, ProducersMoved, RolledBack, Completed];
const ON_SOURCE: &[Phase] = &[Linked, Paused, RolledBack, Cancelled];

pub struct Case {
    pub name: &'static str,
    /// The operation ID in the OpenAPI document.
    pub route: &'static str,
    pub body: fn(&Family) -> Value,
    pub succeeds_in: &'static [Phase],
    /// Whether the state is the one that the body requests.
    pub is_done: fn(&State, &Value) -> bool,
}

#[rustfmt::skip]
pub fn cases() -> Vec<Case> {
    let case = |name, route, body, succeeds_in, is_done| Case { name, route, body, succeeds_in, is_done };
    vec![
        case("link the same plan", "link", |it| it.link(|_| {}), ALWAYS, is_linked),
        case("link other budgets", "link", |it| it.link(|plan| plan["groups"][0]["freshness_budget"] = json!("7s")),
            ALWAYS, is_linked),
        case("link other gates", "link", |it| it.link(|plan| plan["gates"]["lag_max"] = json!("9m")),
            UNCOMPLETED, is_linked),
        case("link an unrelated family", "link", unrelated, ALWAYS, is_linked),
        case("link a group under another name", "link", |it| it.link(|plan| {
            plan["family"] = json!(format!("{}-groups", it.name));
            plan["topics"] = json!([it.spare_topic]);
        }), NEVER, is_linked),
        case("link without the moved group", "link", |it| it.link(|plan| plan["groups"] = json!([plan["groups"][1]])),
            ON_SOURCE, is_linked),
        case("link other topics under the same name", "link", |it| it.link(|plan| {
            plan["topics"] = json!([format!("{}-next", it.name)]);
            plan["groups"] = json!([]);
        }), ON_SOURCE, is_linked),
        case("link the first plan again", "link", |it| it.link(|_| {}), ALWAYS, is_linked),
        case("link under another name", "link", |it| it.link(|plan| plan["family"] = json!(format!("{}-new", it.name))),
            NEVER, is_linked),
        case("diff", "diff", |_| json!({ "anew": true }), MIRRORING, measures),
        case("migrate", "migrate", |_| json!({ "until": "linked" }), MIRRORING, measures),
        case("release a fence", "releaseFence", group, &[Linked, Paused, GroupCompleted, RolledBack, Completed], measures),
        case("copy direct writes", "copyStrays", empty, MEASURED, measures),
        case("cut over connectors", "cutOverConnectors", empty, NEVER, measures),
        case("roll back connectors", "rollBackConnectors", empty, NEVER, measures),
        case("drill a rollback", "runDrill", |it| json!({ "kind": "rollback", "group": it.moved }),
            &[Linked, GroupMoved, ProducersMoved, RolledBack], measures),
        case("check an erasure", "checkErasure", |_| json!({ "key_hex": "00", "rate_bytes_per_s": 1_u64 << 40 }),
            MEASURED, measures),
        case("estimate the cost", "estimateCost", empty, MEASURED, measures),
        case("attest", "attest", |_| json!({ "domain": "recovery", "statement": "rehearsed" }), MEASURED, measures),
        case("apply a table", "applyTable", table, ALWAYS, |it, _| is_table(it, TableActivity::Active)),
        case("pause a table", "pauseTable", empty, ALWAYS, |it, _| is_table(it, TableActivity::Paused)),
        case("resume a table", "resumeTable", empty, ALWAYS, |it, _| is_table(it, TableActivity::Active)),
        case("diff a table", "diffTable", empty, ALWAYS, measures),
        case("erase a key", "eraseKeys", |_| json!({ "keys_hex": ["abcdef012345"], "now": true }), ALWAYS, measures),
        case("move a table", "moveTable", |_| json!({ "to": "cluster" }), MIRRORING,
            |it, _| it.table.as_ref().is_some_and(|(_, cluster)| cluster == "cluster")),
        case("remove a table", "removeTable", empty, ALWAYS, |it, _| is_table(it, TableActivity::Removed)),
        case("resume a removed table", "resumeTable", empty, NEVER, measures),
        case("resume", "resume", empty, RUNNING, |it, _| it.link == LinkState::Mirroring),
        case("resume a topic that is not re-created", "resume", |it| json!({ "accept": [format!("recreated={}", it.name)] }),
            RUNNING, |it, _| it.link == LinkState::Mirroring),
        case("accept a loss that has not happened", "resume", |it| json!({ "accept_loss": [format!("{}-0", it.name)] }),
            NEVER, measures),
        case("pause", "pause", empty, RUNNING, |it, _| matches!(it.link, LinkState::Paused { .. })),
        case("leave a target that is not lost", "rollback", |_| json!({ "target_lost": true, "target_is_stopped": true }),
            NEVER, measures),
        case("roll back a group", "rollback", group, &[Linked, Paused, GroupMoved, ProducersMoved, RolledBack],
            |it, _| it.moved == GroupState::OnSource),
        case("roll back all groups", "rollback", empty, &[Linked, Paused, GroupMoved, ProducersMoved, RolledBack],
            |it, _| it.moved == GroupState::OnSource && it.other == GroupState::OnSource),
        case("roll back the producers", "rollback", |_| producers(), RUNNING, |it, _| it.producers == Side::Source),
        case("cut over a group", "cutover", group, MIRRORING, |it, _| is_on_target(it.moved)),
        case("cut over all groups", "cutover", empty, MIRRORING, |it, _| is_on_target(it.moved) && is_on_target(it.other)),
        case("cut over the producers", "cutover", |_| producers(), MIRRORING, |it, _| it.producers == Side::Target),
        case("complete a group", "complete", completed_group, &[GroupMoved, GroupCompleted, ProducersMoved, Completed],
            |it, _| it.moved == GroupState::Completed),
        case("complete", "complete", |_| whole(), &[ProducersMoved, Completed], |it, _| it.link == LinkState::Completed),
        case("cancel", "cancel", empty, ON_SOURCE, |it, _| it.link == LinkState::Cancelled),
    ]
}

fn empty(_: &Family) -> Value {
    json!({})
}

fn unrelated(family: &Family) -> Value {
    let name = &family.spare_topic;
    family.link(|plan| {
        *plan = json!({ "family": name, "source": "legacy", "target": "cluster", "topics": [name] })
    })
}

fn table(family: &Family) -> Value {
    let file = json!({
        "table": family.table(), "cluster": "legacy", "topic": family.name, "catalog": "lake", "format": "raw",
    });
    json!({ "file": "table.yaml", "yaml": file.to_string() })
}

/// For a command that leaves the state as it is.
fn measures(_: &State, _: &Value) -> bool {
    true
}

fn is_linked(state: &State, body: &Value) -> bool {
    state.plans.contains(&Plan::from_yaml("plan.yaml", body["yaml"].as_str().unwrap()).unwrap().hash())
}

fn is_on_target(group: GroupState) -> bool {
    matches!(group, GroupState::OnTarget | GroupState::Completed)
}

fn is_table(state: &State, expected: TableActivity) -> bool {
    state.table.as_ref().is_some_and(|(activity, _)| *activity == expected)
}
