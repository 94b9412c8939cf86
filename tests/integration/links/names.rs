//! Any client can choose the name of a group. That name stays text in the scripts and sheets that an
//! administrator runs, in the output of commands, and in logs.

use std::process::Command;

use proptest::prelude::*;
use serde_json::json;
use towpath_linker::moves::recovery_sheets;
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::state::{Entry, Linked, Recorded};
use towpath_plans::Plan;
use towpath_plans::transition::{GroupMove, GroupState};
use towpath_tests::clients::built;
use towpath_tests::daemon::Daemon;
use towpath_tests::estate::{Estate, TOPIC, commit_offset, partition};
use towpath_tests::mirroring::produce;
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

#[tokio::test(flavor = "multi_thread")]
async fn no_name_forges_a_line_of_a_command_or_of_the_log() {
    let planned = "a\nFORGED \u{1b}[2J\u{202e}b";
    let Estate { source, target, service, folder } = Estate::start(&[]).await;
    service.close().await;
    produce(&source.client, &partition(), 3).await.unwrap();
    for group in [planned, "unplanned\r\nFORGED \u{1b}[8m"] {
        commit_offset(&source.client, group, TOPIC, 1).await;
    }
    let config = std::fs::read(folder.path().join("service.yaml")).unwrap();
    let mut config: serde_json::Value = serde_json::from_slice(&config).unwrap();
    let with_port = |http: &str| {
        (config["http"], config["data"]) = (http.into(), json!(folder.path().join("data")));
        Ok(config.to_string())
    };
    let mut service = Daemon::serve("service", folder.path(), with_port).unwrap();
    service.start().await.unwrap();
    let plan = plan(planned).replace("source: old\ntarget: new", "source: legacy\ntarget: cluster");
    std::fs::write(folder.path().join("plan.yaml"), plan).unwrap();

    let mut outputs = Vec::new();
    for arguments in [
        &format!("discover --all --sample 1ms --bootstrap {}", source.address),
        "plan check plan.yaml",
        "plan show plan.yaml",
        "doctor --config service.yaml plan.yaml",
        "migrate plan.yaml --dry-run",
        "link plan.yaml",
        "status views --partitions",
        "complete views --dry-run",
        "plan permissions plan.yaml --config service.yaml --deny",
        "cutover views --dry-run",
        "cutover views --accept memberless",
        "status",
        "fence list views",
        "recovery views",
        "freshness views",
        "scorecard views",
        "complete views --dry-run",
        "rollback views --accept memberless",
        "operations --all",
        "evidence list views",
    ] {
        let mut command = Command::new(built("towpath").unwrap());
        command.args(arguments.split(' ')).current_dir(folder.path());
        command.env("TOWPATH_SERVICE", format!("http://{}", service.http_address()));
        let output = tokio::task::block_in_place(|| command.output().unwrap());
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_ne!(output.status.code(), Some(2), "{arguments}: {text}");
        outputs.push((arguments.to_owned(), text));
    }
    service.stop().await.unwrap();
    outputs.push(("the log".to_owned(), std::fs::read_to_string(service.log_path()).unwrap()));
    let showing = outputs.iter().filter(|(_, text)| text.contains("FORGED")).count();
    assert!(showing >= 10, "{outputs:#?}");
    outputs.retain(|(_, text)| {
        text.contains(['\r', '\u{1b}', '\u{202e}'])
            || text.lines().any(|line| line.trim().starts_with("FORGED"))
    });
    assert!(outputs.is_empty(), "{outputs:#?}");
    target.stop().await;
    source.stop().await;
}
