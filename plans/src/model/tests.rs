//! Plans that are accepted, and plans that are refused with the position and the fix.

use super::*;

/// The plans in the folder `examples`.
fn examples() -> Vec<PlanFile> {
    let files = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/examples")).unwrap();
    let plan = |path: std::path::PathBuf| {
        let yaml = std::fs::read_to_string(&path).unwrap();
        PlanFile::read(path.to_str().unwrap(), &yaml).unwrap_or_else(|error| panic!("{error}"))
    };
    files.map(|entry| plan(entry.unwrap().path())).collect()
}

fn example(family: &str) -> Plan {
    let found = examples().into_iter().find(|file| file.plan.family == family);
    found.unwrap_or_else(|| panic!("no example has the family {family}")).plan
}

fn read(yaml: &str) -> PlanFile {
    PlanFile::read("plan.yaml", yaml).unwrap_or_else(|error| panic!("{error}"))
}

/// The problems of a plan, as a person sees them.
fn refused(yaml: &str) -> Vec<String> {
    let error = Plan::from_yaml("plan.yaml", yaml).unwrap_err();
    error.problems.iter().map(ToString::to_string).collect()
}

fn with(more: &str) -> String {
    format!("family: views\nsource: legacy\ntarget: towpath\ntopics: [views]\n{more}")
}

#[test]
fn every_example_is_a_plan_and_they_agree_with_each_other() {
    let plans = examples();
    for family in
        ["product-views", "carts", "searches", "inventory", "pricing", "feedback-labels", "experiments"]
    {
        assert!(!example(family).groups.is_empty());
    }
    assert!(example("searches").mirrors("searches.de"));
    let topics = ["orders", "order-feedback.clicks", "prices"].map(String::from);
    check_plans(&plans, &topics).unwrap();
    let orders = example("orders");
    assert!(orders.mirrors("order-feedback.clicks") && !orders.mirrors("order-feedback"));
    let group = orders.group("popularity-counter").unwrap();
    assert_eq!((group.fence, group.pause_max_ms, group.overlap_wait_ms), (FenceMode::Evict, 5_000, 2_000));
    assert_eq!(group.after, ["order-archive"]);
    assert_eq!(orders.gates.way_back_ms_min, 3 * 86_400_000);
    assert_eq!(example("inventory").link.bandwidth_bytes_per_s_max, 20_000_000);
}

#[test]
fn the_shortest_plan_has_every_default_and_each_says_why() {
    let plan = example("product-views");
    assert_eq!(plan.groups, [GroupPlan::named("session-ranker")]);
    assert_eq!(plan.gates, Gates::default());
    let settings = plan.explain();
    assert!(
        settings.iter().all(|setting| setting.from == SettingSource::Default && !setting.reason.is_empty())
    );
    let text: Vec<String> =
        settings.iter().map(|s| format!("{} = {:?} # {}", s.path, s.value, s.reason)).collect();
    insta::assert_snapshot!(text.join("\n"));
}

#[test]
fn explain_names_every_field_of_the_file() {
    let plan = example("orders");
    let mut settings: Vec<String> = plan.explain().into_iter().map(|setting| setting.path).collect();
    settings.retain(|path| !path.contains("order-archive") && !path.contains("label-joiner"));
    // Fields of a group, gate and option are as many as the canonical form has.
    let json: serde_json::Value = serde_json::from_str(&plan.canonical()).unwrap();
    let fields = |value: &serde_json::Value| value.as_object().unwrap().len();
    let options: usize = ["gates", "link", "diff", "evidence"].iter().map(|name| fields(&json[name])).sum();
    // The name is no setting, and some keys are left out where they have the default.
    let left_out = [
        "redeploy",
        "streams",
        "stop",
        "no_outputs",
        "no_other_outputs",
        "keep_idle_producers",
        "freshness_budget",
        "feature_store",
        "ranker",
    ]
    .into_iter()
    .filter(|key| json["groups"][0].get(key).is_none());
    let of_group = fields(&json["groups"][0]) - 1 + left_out.count();
    let readiness = fields(&serde_json::json!(plan.freshness)) + fields(&serde_json::json!(plan.readiness));
    assert_eq!(
        settings.len(),
        options + readiness + of_group + 13, /* offsets, translate_offsets_of, start, omit_history_of, uses, ignored_topics, security, schemas, connectors, regions, waves */
        "{settings:?}"
    );
    let changed = plan.explain().into_iter().find(|setting| setting.path == "gates.lag_max").unwrap();
    assert_eq!((changed.value.as_str(), changed.from), ("1s", SettingSource::Plan));
}

#[test]
fn schemas_and_connectors_change_the_hash_only_if_they_are_set() {
    let unset = read(&with("schemas: own\nconnectors: []")).plan.canonical();
    assert!(!unset.contains("schemas") && !unset.contains("connectors"), "{unset}");
    assert_eq!(read(&with("connectors: [to-s3]")).plan.connectors, ["to-s3"]);
    assert!(refused(&with("connectors: [to-s3, to-s3]"))[0].contains("listed twice"));
    let both = "family: f\nsource: a\ntarget: b\ntopics: [t]\ngroups: [connect-to-s3]\nconnectors: [to-s3]\n";
    assert!(refused(both)[0].contains("remove connect-to-s3 from `groups`"));
}

#[test]
fn a_file_without_the_key_has_identical_offsets_and_a_stored_plan_without_it_has_translated_ones() {
    assert_eq!(read(&with("")).plan.hash(), read(&with("offsets: identical")).plan.hash());
    let translated = read(&with("offsets: translated")).plan;
    assert!(!translated.canonical().contains("offsets\":\""));
    assert_eq!(serde_json::from_str::<Plan>(&translated.canonical()).unwrap(), translated);
}

#[test]
fn a_plan_may_take_its_security_along_and_others_keep_their_hash() {
    let own = read(&with("security: own")).plan;
    assert_eq!(own.hash(), read(&with("")).plan.hash());
    assert!(
        !own.canonical().contains("security"),
        "a plan that was linked before this setting has another form"
    );
    let copied = read(&with("security: copy")).plan;
    assert_eq!(copied.security, Security::Copy);
    assert_eq!(serde_json::from_str::<Plan>(&copied.canonical()).unwrap(), copied);
    assert!(refused(&with("security: copied"))[0].contains("expected one of own, copy"));
    assert!(refused(&with("security: none"))[0].contains("fix: use one of these values, or omit security"));
}

#[test]
fn a_plan_may_ask_for_waves_and_others_keep_their_hash() {
    let groups = "groups: [a, { name: b, after: a }]\n";
    let plain = read(&with(groups)).plan;
    assert_eq!(read(&with(&format!("{groups}waves: {{ parallel: 1 }}"))).plan.hash(), plain.hash());
    assert!(
        !plain.canonical().contains("waves"),
        "a plan that was linked before this setting has another form"
    );
    let asked = read(&with(&format!("{groups}waves: {{ canary: a, soak: 10m, parallel: 4 }}"))).plan;
    assert_eq!(asked.waves, Waves { canary: Some("a".into()), soak_ms: 600_000, parallel: 4 });
    assert_eq!(serde_json::from_str::<Plan>(&asked.canonical()).unwrap(), asked);
    let refused = |waves: &str| refused(&with(&format!("{groups}waves: {waves}"))).join("\n");
    let found = refused("{ canary: c }");
    assert!(found.starts_with("plan.yaml:6:18: waves.canary: the plan has no group c; fix: "), "{found}");
    assert!(refused("{ canary: b }").contains("b moves after a; fix: use a as the canary, or"));
    assert!(refused("{ parallel: 0 }").contains("parallel is zero"));
    assert!(refused("{ soak: 10 }").contains("waves.soak: \"10\" is not a duration"));
    assert!(refused("{ soaks: 10s }").contains("did you mean \"soak\"?"));
}

#[test]
fn only_an_omitted_pause_max_adapts_to_the_group() {
    for (keys, expected_ms) in
        [("", 15_000), (", pause_max: 5s", 5_000), (", pause_max: 6s", 6_000), (", fence: evict", 5_000)]
    {
        let plan = read(&with(&format!("groups: [{{ name: ranker{keys} }}]"))).plan;
        let journaled: Plan = serde_json::from_value(serde_json::to_value(&plan).unwrap()).unwrap();
        assert_eq!(journaled.groups[0].application_pause_max_ms(), expected_ms, "{keys}");
    }
}

#[test]
fn a_limit_that_equals_its_default_is_kept_and_does_not_change_the_hash() {
    let omitted = read(&with("")).plan;
    for (keys, expected) in [
        ("", (false, false, usize::MAX)),
        ("link: { bandwidth_max: 50MB }", (true, false, usize::MAX)),
        ("diff: { bandwidth_max: 25MB }", (false, true, usize::MAX)),
        ("link: { fetch_max: 8MB }", (false, false, 8_000_000)),
    ] {
        let plan = read(&with(keys)).plan;
        assert_eq!(plan.hash(), omitted.hash(), "{keys}");
        let Plan { link, diff, .. } =
            serde_json::from_value::<Plan>(serde_json::to_value(&plan).unwrap()).unwrap();
        let limits = (link.limits_live_writes(), diff.limits_live_writes(), link.fetch_bytes(usize::MAX));
        assert_eq!(limits, expected, "{keys}");
    }
}

#[test]
fn a_hash_stands_for_what_a_plan_says_not_for_how() {
    let one = read(&with("groups: [ranker]")).plan;
    let same = read(
        "# another order, defaults spelled out\ngates: { lag_max: 2000ms }\ntopics:\n  - \"views\"\n\
         groups:\n  - { stop: in_order, pause_max: 5s, name: ranker }\ntarget: towpath\nsource: legacy\nfamily: views\n",
    )
    .plan;
    assert_eq!(one.hash(), same.hash());
    assert_eq!(one.hash().to_string().parse::<PlanHash>().unwrap(), one.hash());
    assert_ne!(one.hash(), read(&with("groups: [rankers]")).plan.hash());
    let again: Plan = serde_json::from_str(&one.canonical()).unwrap();
    assert_eq!(again, one);
}

#[test]
fn what_a_plan_says_of_uncommitted_partitions_is_known_from_its_canonical_form() {
    let said = |rule: &str| read(&with(&format!("groups: [{{ name: ranker, uncommitted: {rule} }}]"))).plan;
    let plans: Vec<Plan> = ["ask", "earliest", "latest", "none"].map(said).into();
    assert_eq!(plans[0].hash(), read(&with("groups: [ranker]")).plan.hash());
    for plan in &plans {
        assert_eq!(serde_json::from_str::<Plan>(&plan.canonical()).unwrap(), *plan);
        assert_eq!(plans.iter().filter(|other| other.hash() == plan.hash()).count(), 1);
    }
}

#[test]
fn an_unknown_field_is_refused_with_its_position_and_the_nearest_name() {
    let found = refused(&with("groups:\n  - { name: ranker, fense: evict }\ngate:\n  lag_max: 1s\n"));
    assert_eq!(
        found,
        [
            "plan.yaml:6:21: unknown field \"groups[0].fense\"; fix: did you mean \"fence\"?",
            "plan.yaml:7:1: unknown field \"gate\"; fix: did you mean \"gates\"?",
        ]
    );
    let found = refused(&with("zebra: 1"));
    assert!(found[0].contains("valid fields: family, source"), "{found:?}");
}

#[test]
fn each_wrong_value_is_refused_with_its_position_and_a_fix() {
    let cases = [
        (
            "groups: [{ name: a, pause_max: 5 }]",
            "plan.yaml:5:32: groups[0].pause_max: \"5\" is not a duration",
        ),
        (
            "groups: [{ name: a, fence: evit }]",
            "plan.yaml:5:28: groups[0].fence is \"evit\", expected one of wait, evict; fix: write \"evict\"",
        ),
        ("groups: [7]", "plan.yaml:5:10: groups[0] is a number, expected text; fix: put groups[0] in quotes"),
        ("groups: ranker", "plan.yaml:5:9: groups is text, expected a list"),
        (
            "gates: { members_ready: 3 }",
            "plan.yaml:5:25: gates.members_ready is a number, expected true or false",
        ),
        (
            "gates: { lag_messages_max: -1 }",
            "plan.yaml:5:28: gates.lag_messages_max is a number, expected a non-negative integer",
        ),
        ("link: { bandwidth_max: 0 }", "plan.yaml:5:24: bandwidth_max is zero"),
        ("link: { sync_interval: 0s }", "plan.yaml:5:24: sync_interval is zero"),
        (
            "evidence: { contents: always }",
            "plan.yaml:5:23: evidence.contents is \"always\", expected one of never, samples",
        ),
        ("groups: [{ fence: wait }]", "plan.yaml:5:10: groups[0].name is missing"),
        (
            "groups: [{ name: a, overlap_wait: 9s }]",
            "plan.yaml:5:35: groups[0]: overlap_wait must be less than pause_max",
        ),
        ("uses: [views]", "plan.yaml:5:8: views is listed under both uses and topics"),
        ("uses: [__consumer_offsets]", "plan.yaml:5:8: \"__consumer_offsets\" is an internal topic"),
        (
            "groups: [a, b, a]",
            "plan.yaml:5:16: group a is listed twice, first in line 5; fix: delete one of the two",
        ),
        ("groups: [{ name: a, after: a }]", "group a lists itself under `after:`"),
        (
            "groups: [{ name: a, after: b }, { name: b, after: [a] }]",
            "the `after:` settings form a cycle: a after b after a",
        ),
    ];
    for (more, expected) in cases {
        let found = refused(&with(more));
        assert_eq!(found.len(), 1, "{more}: {found:?}");
        assert!(
            found[0].contains(expected) && found[0].contains("; fix: "),
            "{more}\n{}\n{expected}",
            found[0]
        );
    }
}

#[test]
fn topics_are_names_or_patterns() {
    let topics = |list: &str| refused(&format!("family: f\nsource: a\ntarget: b\ntopics: {list}\n"));
    assert!(topics("[\"views.*\"]")[0].contains("write { pattern: \"views.*\" }"));
    assert!(topics("[{ pattern: \"views[\" }]")[0].starts_with("plan.yaml:4:21: topics[0].pattern: "));
    assert!(topics("[{ pattern: \"a)|(b\" }]")[0].contains("topics[0].pattern"));
    assert!(topics("[views, { pattern: \"v.*\" }]")[0].contains("views is also selected by pattern \"v.*\""));
    assert!(topics("[views, views]")[0].contains("listed twice"));
    assert!(topics("[]")[0].contains("lists no topic"));
    let pattern = TopicPattern::new(".*").unwrap();
    assert!(pattern.matches("views") && !pattern.matches("__consumer_offsets"));
}

#[test]
fn what_is_missing_or_no_yaml_is_refused_with_its_position() {
    let found = refused("family: views\n");
    assert_eq!(found.len(), 3, "{found:?}");
    assert!(found[0].starts_with("plan.yaml:1:1: source is missing; fix: add `source:`"), "{found:?}");
    assert!(refused("family: [views\n")[0].starts_with("plan.yaml:"));
    assert!(refused("- a\n")[0].contains("the plan is a list, expected a mapping"));
    assert!(!refused("").is_empty());
    let twice = refused("family: a\nfamily: b\n");
    assert!(twice[0].starts_with("plan.yaml:2:1: ") && twice[0].contains("family"), "{twice:?}");
    assert!(refused("family: \"a/b\"\nsource: x\ntarget: x\ntopics: [t]\n").len() == 2);
}

#[test]
fn every_problem_is_told_at_once_in_the_order_of_the_file() {
    let found = refused("familly: views\nsource: a\ntarget: a\ntopics: [t]\ngates: { lag_max: soon }\n");
    let lines: Vec<&str> = found.iter().map(|problem| problem.split(':').nth(1).unwrap()).collect();
    assert_eq!(lines, ["1", "1", "3", "5"], "{found:#?}");
}

#[test]
fn two_plans_do_not_share_a_topic_or_a_group() {
    let plan = |file: &str, family: &str, more: &str| {
        PlanFile::read(file, &format!("family: {family}\nsource: legacy\ntarget: towpath\n{more}")).unwrap()
    };
    let check = |plans: &[PlanFile], topics: &[String]| -> Vec<String> {
        let error = check_plans(plans, topics).unwrap_err();
        error.problems.iter().map(ToString::to_string).collect()
    };
    let one = plan("one.yaml", "one", "topics: [views, carts]\ngroups: [ranker]\n");
    let two = plan("two.yaml", "two", "topics: [carts]\ngroups: [ranker]\n");
    assert_eq!(
        check(&[one.clone(), two], &[]),
        [
            "two.yaml:5:10: group ranker already belongs to one.yaml; fix: remove the group from one of the two plans",
            "two.yaml:4:10: topic carts is already mirrored by one.yaml; fix: list carts under `uses:` in this plan; one link mirrors it for both",
        ]
    );
    // Two patterns meet only in topics that exist.
    let a = plan("a.yaml", "a", "topics: [{ pattern: \"x.*\" }]\n");
    let b = plan("b.yaml", "b", "topics: [{ pattern: \".*y\" }]\n");
    check_plans(&[a.clone(), b.clone()], &["x1".into(), "1y".into()]).unwrap();
    assert!(
        check(&[a, b], &["x-y".into()])[0]
            .starts_with("b.yaml:4:10: topic x-y is already mirrored by a.yaml")
    );

    let uses = plan("u.yaml", "u", "topics: [t]\nuses: [nobody]\n");
    assert!(check(&[uses], &[])[0].contains("no other plan mirrors it"));
    // A link to another target brings it nowhere near the group.
    let elsewhere = "family: u\nsource: legacy\ntarget: other\ntopics: [t]\nuses: [views]\n";
    let elsewhere = PlanFile::read("u.yaml", elsewhere).unwrap();
    let problems = check(&[one.clone(), elsewhere], &[]);
    assert!(
        problems[0].contains("views is under uses, but no other plan mirrors it from legacy to other"),
        "{problems:?}"
    );
    let away = plan("w.yaml", "w", "topics: [w]\ngroups: [{ name: g, after: h }]\n");
    assert!(
        check(std::slice::from_ref(&away), &[])[0]
            .starts_with("w.yaml:5:28: group g must move after h, which is in no plan")
    );
    let back = plan("v.yaml", "v", "topics: [v]\ngroups: [{ name: h, after: g }]\n");
    assert!(check(&[away, back], &[])[0].contains("the `after:` settings form a cycle"));
    assert!(check(&[one.clone(), one], &[])[0].contains("family one is already defined in one.yaml"));
}

#[test]
fn a_group_id_conflicts_only_between_plans_with_a_common_cluster() {
    let plan = |family: &str, source: &str, target: &str| {
        let text = format!(
            "family: {family}\nsource: {source}\ntarget: {target}\ntopics: [{family}]\ngroups: [logstash]\n"
        );
        PlanFile::read(family, &text).unwrap()
    };
    for (source, target, is_valid) in
        [("c", "d", true), ("a", "d", false), ("c", "b", false), ("b", "d", false)]
    {
        let checked = check_plans(&[plan("one", "a", "b"), plan("two", source, target)], &[]);
        assert_eq!(checked.is_ok(), is_valid, "{source} to {target}");
    }
}

#[test]
fn plans_that_others_lean_on_are_linked_first() {
    let plan = |family: &str, more: &str| {
        let text = format!("family: {family}\nsource: a\ntarget: b\ntopics: [{family}-topic]\n{more}");
        PlanFile::read(family, &text).unwrap()
    };
    let plans = [
        plan("joins", "uses: [views-topic]\ngroups: [{ name: joiner, after: archive }]\n"),
        plan("views", ""),
        plan("orders", "groups: [archive]\n"),
    ];
    assert_eq!(link_order(&plans), [1, 2, 0]);
    let circle = [plan("one", "uses: [two-topic]\n"), plan("two", "uses: [one-topic]\n")];
    assert_eq!(link_order(&circle), [0, 1]);
}

#[test]
fn a_plan_is_read_as_windows_saves_it_and_a_pasted_space_is_named() {
    let text = with("groups: [ranker]\n");
    let saved = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    assert_eq!(read(&saved).plan, read(&text).plan);
    let quoted = read(&with("gates: { lag_messages_max: \"7\" }"));
    assert_eq!(quoted.plan.gates.lag_messages_max, 7);
    let tab = refused(&with("gates:\n\tlag_messages_max: 7\n"));
    assert!(tab[0].ends_with("; fix: indent with spaces"), "{tab:?}");
    let found = refused(&with("groups:\n\u{a0}\u{a0}- ranker\n"));
    assert_eq!(
        found,
        ["plan.yaml:6:1: a non-breaking space (U+00A0) was pasted here; fix: type a plain space instead"]
    );
}

#[test]
fn the_name_that_was_meant_is_the_nearest_or_the_only_one_that_holds_it() {
    let known = ["product-views", "carts", "carts-archive"];
    assert_eq!(near_miss("prodcut-views", &known), Some("product-views"));
    assert_eq!(near_miss("Product_Views", &known), Some("product-views"));
    assert_eq!(near_miss("views", &known), Some("product-views"));
    assert_eq!(near_miss("product-views.yaml", &known), None);
    assert_eq!((near_miss("art", &known), near_miss("zebra", &known)), (None, None));
}

#[test]
fn groups_move_in_an_order_that_honours_after() {
    let plan = read(&with("groups: [{ name: c, after: [b, elsewhere] }, a, { name: b, after: a }]")).plan;
    let order: Vec<&str> = plan.move_order().iter().map(|group| group.name.as_str()).collect();
    assert_eq!(order, ["a", "b", "c"]);
}

#[test]
fn a_problem_that_only_a_cluster_can_show_has_a_position_too() {
    let file = read(&with("groups:\n  - ranker\n"));
    let problem =
        file.problem_at("topics[views]", "topic views does not exist on legacy", "correct the name");
    assert_eq!(
        problem.to_string(),
        "plan.yaml:4:10: topic views does not exist on legacy; fix: correct the name"
    );
    assert_eq!(file.problem_at("groups[ranker]", "m", "f").line, 6);
}

#[test]
fn the_canonical_form_does_not_change_unseen() {
    // Journals and evidence name plans by this hash: a change here needs a new derivation context.
    let plan = Plan { offsets: Offsets::Translated, ..example("product-views") };
    insta::assert_snapshot!(format!("{}\n{}", plan.canonical(), plan.hash()));
}

#[test]
fn only_a_rolling_redeploy_changes_the_hash_and_it_excludes_streams_transactions_and_fences() {
    let read = |group: &str| {
        let yaml = format!("family: views\nsource: a\ntarget: b\ntopics: [views]\ngroups: [{{ {group} }}]\n");
        Plan::from_yaml("plan.yaml", &yaml)
    };
    let omitted = read("name: g").unwrap();
    assert!(!omitted.canonical().contains("redeploy"));
    assert_eq!(read("name: g, redeploy: held").unwrap().hash(), omitted.hash());
    assert_ne!(read("name: g, redeploy: rolling").unwrap().hash(), omitted.hash());
    for (keys, reason) in [
        ("streams: g", "Kafka Streams"),
        ("name: g, writes: [g-counts-changelog]", "Kafka Streams"),
        ("name: g, transactional_ids: [t]", "transactions"),
        ("name: g, fence: evict", "a fence"),
        ("name: g, stop: fence", "a fence"),
    ] {
        let problems = read(&format!("{keys}, redeploy: rolling")).unwrap_err().problems;
        assert!(problems[0].message.contains(reason), "{keys}: {problems:?}");
    }
}
