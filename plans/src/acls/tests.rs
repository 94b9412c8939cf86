//! What ACLs allow, what of them is copied, and whom the target would refuse.

use super::*;
use crate::model::GroupPlan;

/// `User:ann may Read topic views`, and the like.
fn acl(text: &str) -> Acl {
    let (is_prefix, text) = match text.strip_suffix('…') {
        Some(text) => (true, text),
        None => (false, text),
    };
    let (text, host) = text.split_once('@').unwrap_or((text, WILDCARD));
    let words: Vec<&str> = text.split(' ').collect();
    let [principal, may, operation, kind, name] = words[..] else { panic!("{text}") };
    use Operation::*;
    Acl {
        kind: match kind {
            "topic" => ResourceType::Topic,
            "id" => ResourceType::TransactionalId,
            _ => ResourceType::Group,
        },
        name: name.to_owned(),
        is_prefix,
        principal: format!("User:{principal}"),
        host: host.to_owned(),
        operation: [All, Read, Write, Describe, AlterConfigs]
            .into_iter()
            .find(|known| format!("{known:?}") == operation)
            .unwrap(),
        allows: may == "may",
    }
}

fn acls<const N: usize>(texts: [&str; N]) -> Vec<Acl> {
    texts.map(acl).to_vec()
}

fn may(acls: &[Acl], principal: &str, operation: Operation, topic: &str) -> bool {
    let client = Client { principal: format!("User:{principal}"), host: "10.0.0.7".into() };
    permit(acls, &client, operation, (ResourceType::Topic, topic))
}

#[test]
fn a_denial_wins_and_a_permission_includes_what_kafka_says() {
    use Operation::*;
    let some = acls(["ann may Read topic views", "bob may All topic vi…", "* may AlterConfigs topic *"]);
    assert!(may(&some, "ann", Read, "views") && may(&some, "ann", Describe, "views"));
    assert!(!may(&some, "ann", Write, "views") && !may(&some, "ann", Read, "viewsx"));
    assert!(may(&some, "bob", Write, "viewsx") && !may(&some, "bob", Write, "carts"));
    assert!(may(&some, "carol", DescribeConfigs, "carts") && !may(&some, "carol", Describe, "carts"));
    let mut denied = some;
    denied.push(acl("ann mustnt Read topic *"));
    assert!(!may(&denied, "ann", Read, "views"));
    // To deny Read does not deny Describe, which Read includes.
    assert!(may(&denied, "ann", Describe, "views"));
    assert!(may(&acls(["ann may Read topic views@10.0.0.7"]), "ann", Read, "views"));
    assert!(!may(&acls(["ann may Read topic views@10.0.0.8"]), "ann", Read, "views"));
}

#[test]
fn an_acl_that_covers_more_than_the_family_is_copied_for_the_family_alone() {
    let resources = [(ResourceType::Topic, "views".to_owned()), (ResourceType::Group, "ranker".to_owned())];
    let source = acls([
        "ann may Read topic vi…",
        "bob may All topic *",
        "ann may Read group ranker",
        "ann may Read group other",
        "eve mustnt Read topic views",
        "towpath may Read topic views",
    ]);
    let target =
        acls(["bob may All topic views", "carol may Read group ran…", "towpath may All topic views"]);
    let found = compare(&source, &target, &resources, &["User:towpath".to_owned()]);
    let missing =
        acls(["eve mustnt Read topic views", "ann may Read topic views", "ann may Read group ranker"]);
    assert_eq!(found.missing, missing);
    assert_eq!(found.extra, acls(["carol may Read group ranker"]));
    let named = users(&source, &resources, &["User:towpath".to_owned()]);
    assert_eq!(named.into_iter().collect::<Vec<_>>(), ["ann", "bob"]);
}

fn rehearsed(source: &[Acl], target: &[Acl]) -> Rehearsal {
    let (topics, service) = (["views".to_owned(), "carts".to_owned()], ["User:towpath".to_owned()]);
    let consumers = Consumers { group: "ranker", topics: &topics, service: &service };
    rehearse(consumers, source, target, "towpath:9092")
}

#[test]
fn a_consumer_that_the_target_would_refuse_is_named_with_the_command_that_lets_it_in() {
    let source = acls([
        "ann may Read topic views",
        "ann may Read group ranker",
        "writer may Write topic views",
        "other may Read topic carts",
        "towpath may Read topic views",
        "towpath may Read group ranker",
    ]);
    assert!(rehearsed(&source, &source).refused.is_empty());
    let found = rehearsed(&source, &acls(["ann may Read topic views"]));
    assert_eq!(found.leaving.into_iter().collect::<Vec<_>>(), ["User:ann"]);
    assert!(found.arriving.is_empty());
    let expected = (
        "User:ann may not Read group ranker".to_owned(),
        "kafka-acls.sh --bootstrap-server towpath:9092 --add --allow-principal 'User:ann' --operation Read --group \
         'ranker'"
            .to_owned(),
    );
    assert_eq!(found.refused, [expected]);
}

#[test]
fn the_default_decides_only_if_no_denied_resource_has_an_acl() {
    let here = acls(["ann may Read topic views", "ann may Read group ranker"]);
    let topics = ["views".to_owned()];
    let consumers = Consumers { group: "ranker", topics: &topics, service: &[] };
    let by_default = |there: &[Acl]| rehearsed(&here, &consumers.with_default_allowed(there)).passes();
    assert!(by_default(&[]) && !rehearsed(&here, &[]).passes());
    assert!(by_default(&[acl("ann may Read topic views")]));
    assert!(!by_default(&[acl("towpath may Describe topic vi…")]));
    assert!(!by_default(&[acl("* mustnt Read group ranker")]));
}

#[test]
fn against_a_denial_the_fix_is_to_remove_it() {
    let source = acls(["ann may Read topic views", "ann may Read group ranker"]);
    let mut target = source.clone();
    target.push(acl("* mustnt All topic vi…"));
    let found = rehearsed(&source, &target);
    let [(what, fix)] = found.refused.as_slice() else { panic!("{found:?}") };
    assert_eq!(what, "User:ann may not Read topic views (an ACL denies it)");
    assert!(
        fix.contains("--remove --deny-principal 'User:*'") && fix.contains("prefixed --topic 'vi'"),
        "{fix}"
    );
}

#[test]
fn a_permission_for_one_host_is_needed_for_that_host_alone() {
    let source = acls(["ann may Read topic views@10.0.0.7", "* may Read group ranker"]);
    assert!(rehearsed(&source, &source).refused.is_empty());
    let found = rehearsed(&source, &acls(["* may Read group ranker"]));
    let [(what, fix)] = found.refused.as_slice() else { panic!("{found:?}") };
    assert_eq!(what, "User:ann may not Read topic views from 10.0.0.7");
    assert!(fix.contains("--allow-host '10.0.0.7'"), "{fix}");
    // What is missing from everywhere is not repeated for each host.
    let source =
        acls(["ann may Read topic views", "ann may Read group ranker", "ann may Write topic views@10.0.0.7"]);
    assert_eq!(rehearsed(&source, &[]).refused.len(), 2);
}

fn exactly_once() -> GroupPlan {
    let (streams, transactional_ids, writes) =
        (Some("ranker".into()), vec!["till".into()], vec!["totals".into()]);
    GroupPlan { streams, transactional_ids, writes, ..GroupPlan::named("ranker") }
}

#[test]
fn the_acls_of_transactional_ids_are_copied_without_allowing_more() {
    let source = acls([
        "ann may Write id *",
        "ann mustnt Write id ranker-eu…",
        "bob may Write id ranker-eu…",
        "eve may Write id ranker-",
        "towpath may Write id till",
    ]);
    let compare = |target: &[Acl]| {
        compare_transactional_ids(&source, target, &[&exactly_once()], &["User:towpath".into()])
    };
    let copied =
        acls(["ann mustnt Write id ranker-eu…", "ann may Write id ranker-…", "ann may Write id till"]);
    assert_eq!(compare(&[]).missing, copied);
    assert_eq!(compare(&copied), Differences::default());
}

#[test]
fn an_application_needs_write_on_its_transactional_ids_and_outputs() {
    let all = acls([
        "ann may Read group ranker",
        "monitor may Read group *",
        "ann may Write id till",
        "ann may Write topic totals",
        "ann may Write id ranker-…",
    ]);
    let fixes = |has_threads, source: &[Acl], target: &[Acl]| -> Vec<String> {
        denied_writes(&exactly_once(), has_threads, source, target, &[], "target:9092")
            .into_iter()
            .map(|(_, fix)| fix)
            .collect()
    };
    assert!(fixes(true, &all, &all).is_empty() && fixes(true, &[], &all).is_empty());
    assert!(fixes(false, &all, &all[..4]).is_empty());
    let expected = [2, 4, 3].map(|index| all[index].add("target:9092"));
    assert_eq!(fixes(true, &all, &all[..2]), expected);
    // The source has no authorizer.
    assert_eq!(fixes(true, &[], &all[..1]), expected);
}

#[test]
fn only_the_acls_of_the_application_limit_its_possible_outputs() {
    let group = GroupPlan { writes: vec!["totals".into()], ..GroupPlan::named("ranker") };
    let some = acls([
        "ranker may Read group ranker",
        "ranker may All topic tot…",
        "ranker mustnt Write topic totem",
        "monitor may Read group *",
        "monitor may Write topic alerts",
        "towpath may Read group ranker",
        "towpath may Write topic totals",
        "towpath mustnt All topic totals-pii…",
    ]);
    let writable = Writable::by(&group, &some, "User:towpath");
    assert_eq!(writable.patterns(), ["tot*", "totals", "totals-pii*"].map(String::from).into());
    for (topic, expected) in
        [("totals-daily", true), ("totem", false), ("alerts", false), ("tills", false), ("open", false)]
    {
        assert_eq!(writable.includes(topic, false), expected, "{topic}");
    }
    assert!(writable.includes("open", true));
    let super_user = Writable::by(&group, &some[3..], "User:towpath");
    assert!(super_user.includes("alerts", false) && super_user.patterns().contains("*"));
}

#[test]
fn the_target_must_allow_each_consumer_and_producer_that_the_source_names() {
    let usage = Usage {
        groups: vec!["ranker".into()],
        topics: vec!["views".into()],
        used_topics: vec!["prices".into()],
    };
    let own = ["User:towpath".to_owned()];
    let compare = |source: &[Acl], target: &[Acl]| {
        ClusterAcls { source, target: Some(target), target_address: "b:9092", own: &own }.applications(&usage)
    };
    let denied = |found: Applications| Vec::from_iter(found.denied.into_iter().map(|(what, _)| what));
    let consumer = acls(["ann may Read group ranker", "ann may Read topic *"]);
    let others = acls(["shop may Write topic vi…", "ops may All topic *", "towpath may All topic views"]);
    let source = [consumer.clone(), others].concat();
    let with = |extra: &str| [consumer.clone(), acls([extra])].concat();

    assert_eq!(
        denied(compare(&source, &acls(["root may All topic *", "towpath may All group ranker"]))),
        [
            "User:ann may not Read group ranker",
            "User:ann may not Read topic prices",
            "User:ann may not Read topic views",
            "User:shop may not Write topic views"
        ]
    );
    for enough in ["shop may Write topic views", "* may Write topic *", "shop may All topic *@10.0.0.7"] {
        let found = compare(&source, &with(enough));
        assert_eq!(Vec::from_iter(&found.principals), ["User:ann", "User:shop"]);
        assert!(found.denied.is_empty() && found.replaced.is_empty(), "{enough}: {found:?}");
    }
    let id = Acl { kind: ResourceType::TransactionalId, ..acls(["shop may Write topic till…"]).remove(0) };
    let transactional = [source.clone(), vec![id]].concat();
    assert!(compare(&transactional, &source).without_transactions.contains("User:shop"));
    assert!(compare(&transactional, &transactional).without_transactions.is_empty());
    let renamed = compare(&source, &with("sa-17 may Write topic views"));
    assert!(renamed.denied.is_empty() && renamed.replaced.contains("User:shop"), "{renamed:?}");
    let denying =
        [source.clone(), acls(["shop mayn't Write topic *", "sa-17 may Write topic views"])].concat();
    assert_eq!(
        denied(compare(&source, &denying)),
        ["User:shop may not Write topic views (an ACL denies it)"]
    );

    assert_eq!(
        denied(compare(&[], &acls(["towpath may All group *"]))),
        ["no ACL allows an application to Read group ranker"]
    );
    assert!(compare(&[], &consumer).denied.is_empty());
}
