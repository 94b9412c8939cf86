//! The page for the owners of a family's producers.

use towpath_api::ProducerHandbook;
use towpath_plans::gates::shell_word;

use super::{bullets, numbered, wrapped};
use crate::sanitized;

/// The topics that the page names; the others are counted.
const TOPICS_MAX: usize = 10;

pub fn page(facts: &ProducerHandbook) -> String {
    let ProducerHandbook { source, target, topics, .. } = facts;
    let family = shell_word(&facts.family);
    let mut parts =
        vec![format!("# Moving the producers of {} from {} to {}", facts.family, source.name, target.name)];
    if topics.is_empty() {
        parts.push("The family has no topics of its own, so no producer moves with it.".into());
    } else {
        let mut names = topics[..topics.len().min(TOPICS_MAX)].join(", ");
        if topics.len() > TOPICS_MAX {
            names += &format!(" and {} more", topics.len() - TOPICS_MAX);
        }
        let check = format!("The status shows whether any producer still writes to {}.", source.name);
        parts.extend([
            wrapped("", &format!("This page is for every application that produces to {names}.")),
            format!("## What to change, and when\n\n{}", numbered(&steps(facts))),
            format!("## What your application will see\n\n{}", bullets(&effects(facts))),
            format!("## How to check\n\n{}\n\n    towpath status {family}", wrapped("", &check)),
        ]);
    }
    if !facts.groups.is_empty() {
        parts.push(format!(
            "An application that also consumes follows the page of its group instead:\n\n    towpath handbook {family} --group GROUP"
        ));
    }
    sanitized(&parts.join("\n\n"))
}

fn steps(facts: &ProducerHandbook) -> Vec<String> {
    let (source, target) = (&facts.source.name, &facts.target.name);
    let access = if facts.copies_security {
        format!(
            "**First:** check your login on {target}. Your quotas, and your ACLs on these topics, are copied there."
        )
    } else {
        format!("**First:** if {target} requires a login, request credentials and ACLs for it.")
    };
    let when = if facts.is_cut_over {
        "Now"
    } else if facts.target_is_kafka {
        "After the migration lead has cut the producers over, and not earlier"
    } else {
        "At any time before the producer cutover"
    };
    let mut redeploy = format!(
        "**{when}:** set `bootstrap.servers` to `{}`, or to the listener of {target} that the migration lead names, in an \
         ordinary rolling redeploy. Keep the topic names and the code. Each instance must flush or close its producer when it stops.",
        facts.target.bootstrap
    );
    if let Some(url) = &facts.target.schema_registry
        && facts.source.schema_registry.as_ref() != Some(url)
    {
        redeploy += &format!(" Set `schema.registry.url` to `{url}`.");
    }
    let rare = format!(
        "**Before the migration is completed:** also redeploy the jobs that run rarely. After that, {source} rejects their records."
    );
    vec![access, redeploy, rare]
}

fn effects(facts: &ProducerHandbook) -> Vec<String> {
    let (source, target) = (&facts.source.name, &facts.target.name);
    let mut effects = if facts.target_is_kafka {
        vec![
            "After the cutover, old and new instances can run together. Both clusters receive every record.".into(),
            "A key that is written on both clusters before the link has copied either record is reordered. A compacted topic then \
             repeats the record with the later timestamp. Any other topic raises an alarm."
                .into(),
            format!("Offsets differ on {target}. After a rollback, redeploy with the address of {source}."),
        ]
    } else {
        vec![
            format!(
                "Until the cutover, {target} forwards your records to {source}, in order. You can stop halfway, or revert."
            ),
            "The cutover and a rollback need nothing from you. Each delays acknowledgements briefly.".into(),
            format!(
                "After the cutover, a record that is sent to {source} reaches {target} only when an operator copies it."
            ),
        ]
    };
    effects.push(format!(
        "A `transactional.id` needs its ACL on {target}. The clusters do not fence each other's producers, so stop the old instance \
         of an ID before you start the new one."
    ));
    effects
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn the_time_of_the_redeploy_depends_on_the_target_and_the_cutover() {
        let cluster = |name: &str| json!({ "name": name, "bootstrap": format!("{name}:9092"), "schema_registry": null });
        for (is_kafka, is_cut_over, when) in
            [(true, false, "not earlier:**"), (true, true, "**Now:**"), (false, false, "**At any time")]
        {
            let facts = json!({
                "family": "views", "topics": ["views"], "groups": ["ranker"], "source": cluster("legacy"), "target": cluster("modern"),
                "target_is_kafka": is_kafka, "is_cut_over": is_cut_over, "copies_security": true,
            });
            let page = super::page(&serde_json::from_value(facts).unwrap());
            assert!(page.lines().count() <= 40 && page.lines().all(|line| line.len() <= 100), "{page}");
            assert!(page.contains(when) && page.contains("`modern:9092`"), "{page}");
        }
    }
}
