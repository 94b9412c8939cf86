//! The gates, from the doc comments of [`GateName`].

use syn::Item;
use towpath_plans::gates::{GateName, OTHER_CHECKS, RISKS, Watch};

use super::markdown::description;
use super::source;

pub fn page() -> String {
    let items = source::parse("plans/src/gates/mod.rs");
    let Some(Item::Enum(names)) = source::definition(&items, "GateName") else {
        panic!("GateName has moved")
    };
    let mut sections: Vec<String> = names.variants.iter().map(section).collect();
    sections.sort();
    overrides() + &other_checks() + &sections.concat()
}

fn other_checks() -> String {
    let mut text = "## Checks without a gate\n\n| Condition | Afterwards |\n| --- | --- |\n".to_owned();
    for (condition, watch) in OTHER_CHECKS {
        text.push_str(&format!("| {condition} | {watch} |\n"));
    }
    text + "\n"
}

fn overrides() -> String {
    let mut text =
        "## Overrides\n\n| `--accept` | Commands | What you accept |\n| --- | --- | --- |\n".to_owned();
    for spec in RISKS {
        let commands: Vec<String> = spec.commands.iter().map(|it| format!("`{}`", it.as_str())).collect();
        text.push_str(&format!("| `{}` | {} | {} |\n", spec.usage(), commands.join(", "), spec.consequence));
    }
    text + "\n"
}

fn section(variant: &syn::Variant) -> String {
    let gate: GateName = serde_json::from_value(source::lower_case(&variant.ident, "-").into()).unwrap();
    let (name, comment) = (gate.as_str(), source::doc_comment(&variant.attrs));
    let mut text = format!("## {name}\n\n{}\n\n", description(name, &comment));
    for label in ["Applies to", "Limit", "Fix"] {
        let item = comment.split("\n- ").find_map(|item| item.strip_prefix(label)?.strip_prefix(": "));
        let item =
            item.unwrap_or_else(|| panic!("the doc comment of gate {name} lacks the item `- {label}: …`"));
        text.push_str(&format!("- **{label}:** {}\n", item.replace("\n  ", " ")));
    }
    text + &format!("- **Afterwards:** {}\n\n", Watch::of(gate))
}

#[test]
#[should_panic(expected = "gate diff lacks the item `- Fix: …`")]
fn a_gate_without_a_fix_fails() {
    section(
        &syn::parse_str("/// Compares.\n///\n/// - Applies to: cutover.\n/// - Limit: none.\nDiff").unwrap(),
    );
}
