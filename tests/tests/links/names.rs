//! Any client can choose the name of a group. That name stays text in the scripts and sheets that an
//! administrator runs.

use std::process::Command;

use proptest::prelude::*;
use serde_json::json;
use towpath_linker::moves::recovery_sheets;
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::state::{Entry, Linked, Recorded};
use towpath_plans::Plan;
use towpath_plans::transition::{GroupMove, GroupState};
use towpath_tests::clients::built;
use towpath_wording::handbook;

fn plan(group: &str) -> String {
    let escaped: Vec<String> = group.chars().map(|c| format!("\\U{:08x}", u32::from(c))).collect();
    format!("family: views\nsource: old\ntarget: new\ntopics: [views]\ngroups: [\"{}\"]\n", escaped.concat())
}

fn stdout_of(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn permissions_script(group: &str) -> String {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("plan.yaml");
    std::fs::write(&file, plan(group)).unwrap();
    stdout_of(Command::new(built("towpath").unwrap()).args(["plan", "permissions"]).arg(file))
}

/// The arguments that the script passes to Kafka's tool.
fn arguments_of(script: &str) -> String {
    let script = format!("kafka-acls.sh() {{ printf '<%s>' \"$@\"; }}\n{script}");
    stdout_of(Command::new("bash").arg("-ec").arg(script))
}

fn recovery_sheet(group: &str) -> String {
    let config = "clusters:\n  old: { bootstrap: \"127.0.0.1:1\" }\n  new: { bootstrap: \"127.0.0.1:2\" }\n\
                  store: memory://\ndata: /tmp\n";
    let config = ServiceConfig::parse(config, "service.yaml").unwrap();
    let plan = Plan::from_yaml("plan.yaml", &plan(group)).unwrap();
    let mut recorded = Recorded::default();
    recorded.apply(&Entry::Linked(Box::new(Linked::of(plan))));
    let mut moved = GroupMove::new("views", group, 1);
    moved.state = GroupState::OnTarget;
    let record = recorded.families.get_mut("views").unwrap();
    record.groups.insert(group.to_owned(), moved);
    recovery_sheets(&config, record).unwrap().remove(group).unwrap()
}

fn handbook_page(group: &str) -> String {
    let cluster = json!({ "name": "old", "bootstrap": "old:9092", "schema_registry": null });
    let facts = json!({
        "family": "views", "group": group, "state": "on_source", "source": cluster, "target": cluster,
        "target_is_kafka": false, "client_ids": [], "assignor": "range", "uses_consumer_protocol": false,
        "is_streams": false, "is_fenced": false, "stops_at_once": false, "pause_max_ms": 5000, "writes": [],
        "is_transactional": false, "copies_security": false,
    });
    handbook::page(&serde_json::from_value(facts).unwrap(), None)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn any_name_stays_text_in_scripts_and_sheets(name in "zz[z'\"#$`; \\\\\r\t\u{1b}\u{85}\u{2028}é]{0,8}\n[z'\\\\\n]{0,3}z") {
        for write in [permissions_script, recovery_sheet, handbook_page] {
            let (text, ordinary) = (write(&name), write("zzz"));
            prop_assert_eq!(text.lines().count(), ordinary.lines().count(), "{}", text);
            prop_assert!(text.chars().all(|c| c == '\n' || !c.is_control()), "{:?}", text);
        }
        let ordinary = arguments_of(&permissions_script("zzz"));
        prop_assert!(ordinary.contains("<zzz>"));
        prop_assert_eq!(arguments_of(&permissions_script(&name)), ordinary.replace("zzz", &name));
    }
}
