//! Checks that a plan moves the offsets of a MirrorMaker 2 that writes its topics.

use towpath_plans::discovery::{OffsetKeys, mirror_maker, possible_offsets_topics};
use towpath_plans::model::{PlanFile, Problem};
use towpath_wire::client::{Client, ClusterMetadata};

use crate::discovery::mirror_maker::sample_offset_keys;

#[derive(Default)]
pub(super) struct MirrorMakerCheck {
    pub problems: Vec<Problem>,
    /// One for each offsets topic that cannot be read.
    pub warnings: Vec<String>,
}

pub(super) async fn check_mirror_maker(
    file: &PlanFile,
    source: &Client,
    on_source: &ClusterMetadata,
) -> MirrorMakerCheck {
    let names = Vec::from_iter(on_source.topics.keys().map(String::as_str));
    let mut check = MirrorMakerCheck::default();
    let mut keys = OffsetKeys::new();
    for name in possible_offsets_topics(&names).into_iter().filter(|name| !file.plan.accounts_for(name)) {
        let Some(topic) = on_source.topics.get(name) else { continue };
        match sample_offset_keys(source, name, topic).await {
            Ok(sampled) => drop(keys.insert(name.to_owned(), sampled)),
            Err(error) => check.warnings.push(format!(
                "MirrorMaker 2 may write topics of this plan, and would then copy every record again on the target ({}); fix: grant \
                 the service Read on {name}; or add that topic to `topics`, `uses` or `ignored_topics`",
                error.problem().message
            )),
        }
    }
    if let Some(facts) = mirror_maker(&names, &keys) {
        check.problems = facts.check_plan(file);
    }
    check
}
