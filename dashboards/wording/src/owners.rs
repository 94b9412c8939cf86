//! The answers for a family's owners, as lists that fit a screen.

use std::collections::BTreeMap;

use towpath_plans::discovery::printable;
use towpath_plans::owners::{Answer, Client, OwnerAnswer};

/// The names that one line lists; the others are counted.
const NAMES_MAX: usize = 10;

/// The groups, or the topics, that have the same answer for the same reason.
pub struct SharedAnswer<'a> {
    pub answer: &'a OwnerAnswer,
    pub names: Vec<&'a str>,
}

impl SharedAnswer<'_> {
    /// For example `producers of orders, refunds`.
    pub fn subject(&self) -> String {
        subject(self.answer.client, &self.names)
    }
}

/// Merges equal answers. Those that ask for a redeploy come first.
pub fn merged(answers: &[OwnerAnswer]) -> Vec<SharedAnswer<'_>> {
    let mut shared = BTreeMap::new();
    for answer in answers {
        let key = (answer.answer, answer.client, answer.side, &answer.reason);
        shared
            .entry(key)
            .or_insert(SharedAnswer { answer, names: Vec::new() })
            .names
            .push(answer.name.as_str());
    }
    shared.into_values().collect()
}

/// One line for each instruction, without the reasons.
pub fn in_brief(answers: &[OwnerAnswer]) -> Vec<String> {
    let mut instructions = BTreeMap::<_, BTreeMap<Client, Vec<&str>>>::new();
    for answer in answers {
        let instruction = match answer.answer {
            Answer::Done if answer.is_unseen() => "none seen".to_owned(),
            Answer::Done => "done".to_owned(),
            Answer::Redeploy | Answer::Wait => answer.instruction(),
        };
        instructions
            .entry((answer.answer, instruction))
            .or_default()
            .entry(answer.client)
            .or_default()
            .push(&answer.name);
    }
    let mut lines = Vec::new();
    for ((_, instruction), clients) in instructions {
        let subjects = Vec::from_iter(clients.iter().map(|(client, names)| subject(*client, names)));
        lines.push(format!("{instruction}: {}", subjects.join("; ")));
    }
    lines
}

fn subject(client: Client, names: &[&str]) -> String {
    let mut listed =
        Vec::from_iter(names.iter().take(NAMES_MAX).map(|name| printable(name).to_string())).join(", ");
    if names.len() > NAMES_MAX {
        listed += &format!(" and {} more", names.len() - NAMES_MAX);
    }
    match (client, names.len()) {
        (Client::Group, 1) => format!("group {listed}"),
        (Client::Group, _) => format!("groups {listed}"),
        (Client::Producers, _) => format!("producers of {listed}"),
    }
}
