//! No file makes the readers of plans and of table files panic, and an accepted plan has the same hash after
//! the journal has stored it.

use towpath_plans::Plan;
use towpath_plans::model::{PlanFile, check_plans, decode};
use towpath_plans::table::TableFile;

pub fn run(input: &[u8]) -> bool {
    let Ok(text) = decode("file.yaml", input.to_vec()) else { return false };
    let table = TableFile::from_yaml("file.yaml", &text).map(|table| table.rules_hash());
    let file = match PlanFile::read("file.yaml", &text) {
        Ok(file) => file,
        Err(error) => {
            assert!(!error.problems.is_empty() && !error.to_string().is_empty());
            return table.is_ok();
        }
    };
    let plan = &file.plan;
    let stored: Plan = serde_json::from_str(&serde_json::to_string(plan).unwrap()).unwrap();
    assert_eq!(stored.hash(), plan.hash());
    assert_eq!(plan.move_order().len(), plan.groups.len());
    assert!(!plan.explain().is_empty());
    let _ = check_plans(&[file], &["orders".to_owned()]);
    true
}

pub fn seeds() -> Vec<Vec<u8>> {
    let examples = [
        include_str!("../../../../plans/examples/orders.yaml"),
        include_str!("../../../../plans/examples/pricing.yaml"),
        include_str!("../../../../plans/examples/product-views.yaml"),
    ];
    examples.map(Vec::from).into()
}
