//! The tab that translates an offset with the offset map.

use towpath_plans::Side;
use towpath_plans::gates::shell_option;
use towpath_wire::client::TopicPartition;

use super::not_running;
use crate::family::Family;
use crate::paths;
use crate::view::{Card, Field, Form, Html, Notice, Style, Tone};
use crate::visit::Visit;

pub fn parts(visit: &Visit, family: &Family) -> Vec<Html> {
    let Ok(running) = visit.service().family(family.name()) else { return not_running(family) };
    let query = &visit.query;
    let side = if query.get("side") == "target" { Side::Target } else { Side::Source };
    let translated = query.has("offset").then(|| {
        let (Ok(partition), Ok(offset)) =
            (query.get("partition").trim().parse(), query.get("offset").trim().parse())
        else {
            return Notice::new(Tone::Bad, "The partition and the offset must be whole numbers.");
        };
        let (id, translator) = (TopicPartition::new(query.get("topic"), partition), &running.link.translator);
        let asked = format!("Offset {offset} of {}-{partition} on {}", id.topic, family.cluster(side));
        match translator.held(&id).map(|_| translator.position(side, &id, offset)) {
            Ok(Ok(found)) => Notice::new(
                Tone::Active,
                format!("{asked} is offset {found} on {}.", family.cluster(side.other())),
            ),
            Ok(Err(why)) => {
                Notice::new(Tone::Caution, format!("{asked} has no exact counterpart: {}", why.reason))
            }
            Err(error) => Notice::error(&error),
        }
    });
    let or = |name: &str, otherwise: &str| {
        if query.has(name) { query.get(name).to_owned() } else { otherwise.to_owned() }
    };
    let arguments = [
        ("--topic", or("topic", "TOPIC")),
        ("--partition", or("partition", "N")),
        ("--offset", or("offset", "N")),
    ];
    let arguments = arguments.map(|(flag, value)| shell_option(flag, &value)).join(" ");
    let topics = family.status.topics.iter().map(|topic| (topic.name.clone(), topic.name.clone())).collect();
    let sides = [Side::Source, Side::Target]
        .map(|side| (side.to_string(), format!("{} ({side})", family.cluster(side))));
    let form = Form::get(&paths::tab(family.name(), "offsets"), "Translate")
        .field(Field::Choice {
            name: "side",
            label: "Cluster",
            options: sides.into(),
            value: side.to_string(),
        })
        .field(Field::Choice { name: "topic", label: "Topic", options: topics, value: or("topic", "") })
        .field(Field::Number { name: "partition", label: "Partition", value: or("partition", "0") })
        .field(Field::Number { name: "offset", label: "Offset", value: or("offset", "") })
        .style(Style::Primary)
        .command(format!(
            "towpath offsets translate {} {arguments}{}",
            family.name(),
            if side == Side::Target { " --reverse" } else { "" }
        ));
    let note =
        "The result is the offset of the same record on the other cluster. It is exact, or there is none.";
    vec![Card::new("Translate an offset").note(note).with(form).maybe(translated).into()]
}
