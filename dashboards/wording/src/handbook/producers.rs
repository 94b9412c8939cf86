//! The page for the owners of a family's producers.

use towpath_api::ProducerHandbook;
use towpath_plans::gates::shell_word;

use super::{Advice, bullets, current_answers, numbered, wrapped};
use crate::sanitized;

pub fn page(facts: &ProducerHandbook) -> String {
    let ProducerHandbook { source, target, topics, .. } = facts;
    let family = shell_word(&facts.family);
    let mut parts =
        vec![format!("# Moving the producers of {} from {} to {}", facts.family, source.name, target.name)];
    if topics.is_empty() {
        parts.push("The family has no topics of its own, so no producer moves with it.".into());
    } else {
        let check = format!("The status shows whether any producer still writes to {}.", source.name);
        parts.extend([
            current_answers(&facts.owners),
            format!("## What to change\n\n{}", numbered(&steps(facts))),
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

/// The same advice for the console.
pub fn advice(facts: &ProducerHandbook) -> Advice {
    Advice { steps: steps(facts), effects: effects(facts) }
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
    let mut redeploy = format!(
        "**Configuration:** set `bootstrap.servers` to `{}`, or to the listener of {target} that the migration lead names, in an \
         ordinary rolling redeploy. Keep the topic names and the code. Each instance must flush or close its producer when it stops.",
        facts.target.bootstrap
    );
    if let Some(url) = &facts.target.schema_registry
        && facts.source.schema_registry.as_ref() != Some(url)
    {
        redeploy += &format!(" Set `schema.registry.url` to `{url}`.");
    }
    let rare = format!(
        "**Rare jobs:** the same answer applies to a job that Towpath has not seen. {source} will be switched off."
    );
    vec![access, redeploy, rare]
}

fn effects(facts: &ProducerHandbook) -> Vec<String> {
    let (source, target) = (&facts.source.name, &facts.target.name);
    if facts.is_completed {
        return vec![format!("The migration is completed, so only {target} has all new records.")];
    }
    let mut effects = if facts.target_is_kafka {
        vec![
            "After the cutover, old and new instances can run together. Both clusters receive every record.".into(),
            "A key that is written on both clusters before the link has copied either record is reordered. A compacted topic then \
             repeats the record with the later timestamp. Any other topic raises an alarm."
                .into(),
            format!("Offsets can differ on {target}."),
        ]
    } else {
        vec![
            format!(
                "Until the cutover, {target} forwards your records to {source}, in order. You can stop halfway."
            ),
            "The cutover and a rollback need nothing from you. Each delays acknowledgements briefly.".into(),
            format!(
                "After the cutover, a record that is sent to {source} raises an alarm, and reaches {target} late."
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
    fn the_page_has_an_answer_for_each_topic() {
        let cluster = |name: &str| json!({ "name": name, "bootstrap": format!("{name}:9092"), "schema_registry": null });
        let owner = |name: &str, answer: &str, reason: &str| {
            json!({
                "client": "producers", "name": name, "answer": answer, "side": "target", "bootstrap": "modern:9092",
                "reason": reason, "together_with": [],
            })
        };
        let facts = json!({
            "family": "views", "topics": ["a", "b", "c"], "groups": ["ranker"], "source": cluster("legacy"), "target": cluster("modern"),
            "owners": [owner("a", "done", "unseen"), owner("b", "redeploy", "written"), owner("c", "done", "unseen")],
            "target_is_kafka": true, "is_cut_over": true, "copies_security": true,
        });
        let page = super::page(&serde_json::from_value(facts).unwrap());
        assert!(page.lines().count() <= 40 && page.lines().all(|line| line.len() <= 100), "{page}");
        let answers = Vec::from_iter(page.lines().skip(2).take(2));
        assert_eq!(
            answers,
            [
                "- **producers of b: redeploy now with bootstrap.servers=modern:9092.** Reason: written.",
                "- **producers of a, c: done; any instance needs bootstrap.servers=modern:9092.** Reason: unseen."
            ]
        );
    }
}
