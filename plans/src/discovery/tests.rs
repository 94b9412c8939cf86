//! Grouping, order, findings, plans and changes of small estates.

use proptest::prelude::*;

use super::*;
use crate::acls::{Acl, Operation, ResourceType};
use crate::model::{PlanFile, check_plans};

fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

/// `groups`: each with the topics that it consumes.
pub(super) fn estate(topics: &str, groups: &[(&str, &str)]) -> Inventory {
    let topic = |name: String| TopicFacts {
        role: TopicRole::of_name(&name),
        name,
        partitions: 2,
        bytes: Some(1_000_000),
        offsets: Some(10),
        bytes_per_s: Some(0),
        leaders: vec![LeaderShare { broker_id: 1, bytes: 1_000_000, ..LeaderShare::default() }],
        configs: Some(TopicConfigFacts::default()),
        producers: Some(0),
        schema_ids: Some(Vec::new()),
        ..TopicFacts::default()
    };
    let group = |(name, topics): &(&str, &str)| GroupFacts {
        name: (*name).to_owned(),
        members: Some(vec![MemberFacts {
            client_id: (*name).to_owned(),
            host: "10.0.0.1".into(),
            instance_id: None,
        }]),
        topics: Some(words(topics)),
        ..GroupFacts::default()
    };
    let mut inventory = Inventory {
        cluster: "legacy".into(),
        cluster_id: "c1".into(),
        principal: "User:towpath".into(),
        has_authorizer: Some(false),
        topics: words(topics).into_iter().map(topic).collect(),
        groups: groups.iter().map(group).collect(),
        ..Inventory::default()
    };
    inventory.topics.sort_by_key(|topic| topic.name.clone());
    inventory.groups.sort_by_key(|group| group.name.clone());
    inventory
}

pub(super) fn target() -> TargetFacts {
    TargetFacts {
        name: "modern".into(),
        has_transactions: Some(true),
        can_pad: true,
        has_linked_transactions: Some(false),
        has_authorizer: None,
        group_forwarding: None,
        requests: Vec::new(),
        quotas: None,
        wal: None,
    }
}

fn proposed(inventory: &Inventory) -> Proposal {
    propose(inventory, &target(), &GroupingOptions::default())
}

/// `topics / groups / uses` of each family, sorted.
fn shapes(proposal: &Proposal) -> Vec<String> {
    let shape = |family: &ProposedFamily| {
        [&family.topics, &family.groups, &family.uses].map(|names| names.join(" ")).join("/")
    };
    let mut shapes: Vec<String> = proposal.families.iter().map(shape).collect();
    shapes.sort();
    shapes
}

fn plans(inventory: &Inventory, proposal: &Proposal) -> Vec<PlanFile> {
    let read = |family: &ProposedFamily| {
        let yaml = plan_file(inventory, &target(), family);
        PlanFile::read(&family.name, &yaml).unwrap_or_else(|error| panic!("{error}\n{yaml}"))
    };
    proposal.families.iter().map(read).collect()
}

fn writer(name: &str, topics: &str) -> PrincipalFacts {
    PrincipalFacts { name: name.into(), writes: words(topics), ..PrincipalFacts::default() }
}

fn gap(section: InventorySection) -> InventoryGap {
    InventoryGap { section, cause: String::new(), fix: String::new(), caveat: None }
}

/// The findings of the family that mirrors `topic`.
fn findings_of(inventory: &Inventory, topic: &str) -> Vec<FamilyFinding> {
    let mut families = proposed(inventory).families.into_iter();
    families.find(|family| family.topics.iter().any(|name| name == topic)).unwrap().findings
}

fn kinds_of(inventory: &Inventory, topic: &str) -> Vec<FindingKind> {
    findings_of(inventory, topic).iter().map(|finding| finding.kind).collect()
}

#[test]
fn groups_that_read_everything_use_the_topics_of_the_other_families() {
    let all = "a1 a2 b1 c1";
    let inventory =
        estate(all, &[("a", "a1 a2"), ("b", "b1"), ("c", "c1"), ("archiver", all), ("monitor", all)]);
    let proposal = proposed(&inventory);
    let expected = ["/archiver/a1 a2 b1 c1", "/monitor/a1 a2 b1 c1", "a1 a2/a/", "b1/b/", "c1/c/"];
    assert_eq!(shapes(&proposal), expected);
    let order: Vec<&str> = proposal.families.iter().map(|family| family.name.as_str()).collect();
    assert_eq!(order, ["b1", "c1", "a1", "archiver", "monitor"]);
    assert_eq!(proposal.families[0].findings[0].subjects, ["archiver", "monitor"]);

    let not_shared =
        GroupingOptions { not_shared: ["monitor".to_owned()].into(), ..GroupingOptions::default() };
    assert_eq!(propose(&inventory, &target(), &not_shared).families.len(), 2);
}

#[test]
fn plans_measure_the_groups_of_their_own_topics_and_leave_the_budgets_undecided() {
    let all = "a1 a2 b1 c1";
    let inventory =
        estate(all, &[("a", "a1 a2"), ("b", "b1"), ("c", "c1"), ("archiver", all), ("monitor", all)]);
    for file in plans(&inventory, &proposed(&inventory)) {
        let has_topics = !file.plan.topics.is_empty();
        assert_eq!(file.plan.measures_freshness(), has_topics, "{}", file.plan.family);
        assert_eq!(file.plan.groups[0].is_budget_undecided, has_topics, "{}", file.plan.family);
    }
}

#[test]
fn the_proposed_pause_max_follows_the_commit_interval() {
    for (interval_ms, expected_ms) in
        [(None, 30_000), (Some(5_000), 30_000), (Some(40_000), 80_000), (Some(3_600_000), 30_000)]
    {
        let mut inventory = estate("views", &[("loader", "views")]);
        inventory.groups[0].commit_interval_ms = interval_ms;
        assert_eq!(plans(&inventory, &proposed(&inventory))[0].plan.groups[0].pause_max_ms, expected_ms);
    }
}

#[test]
fn streams_is_drafted_unless_it_would_select_the_topics_of_another_application() {
    let mut inventory =
        estate("a b shop-eu-n-changelog shop-n-changelog", &[("shop", "a"), ("shop-eu", "b")]);
    for group in &mut inventory.groups {
        let internal_topics = vec![format!("{}-n-changelog", group.name)];
        group.streams = Some(StreamsFacts { internal_topics, ..Default::default() });
    }
    let plans = plans(&inventory, &proposed(&inventory));
    let group = |name| plans.iter().find_map(|file| file.plan.group(name)).unwrap();
    assert_eq!((&group("shop").streams, &group("shop").writes), (&None, &words("shop-n-changelog")));
    assert!(group("shop-eu").streams.is_some() && group("shop-eu").writes.is_empty());
}

#[test]
fn a_group_that_joins_a_few_streams_merges_their_families() {
    let inventory = estate("a b c d e", &[("ga", "a"), ("gb", "b"), ("joiner", "a b"), ("rest", "c d e")]);
    assert_eq!(shapes(&proposed(&inventory)), ["a b/ga gb joiner/", "c d e/rest/"]);
    let shared = GroupingOptions { shared: ["joiner".to_owned()].into(), ..GroupingOptions::default() };
    assert_eq!(
        shapes(&propose(&inventory, &target(), &shared)),
        ["/joiner/a b", "a/ga/", "b/gb/", "c d e/rest/"]
    );
}

#[test]
fn an_archiver_does_not_merge_the_topics_that_only_it_consumes() {
    let all = "a.1 a.2 a.3 b.1 b.2 b.3 c.1 used";
    let proposal = proposed(&estate(all, &[("app", "used"), ("archiver", all)]));
    assert_eq!(shapes(&proposal)[1..], ["a.1 a.2 a.3//", "b.1 b.2 b.3//", "c.1//", "used/app/"]);
}

#[test]
fn transactions_connectors_and_narrow_principals_join_families() {
    let mut inventory = estate("a b c d e f", &[("ga", "a"), ("gc", "c"), ("ge", "e")]);
    let transaction =
        TransactionFacts { topics: words("b"), groups: words("ga"), ..TransactionFacts::default() };
    inventory.transactions = Some(vec![transaction]);
    let connector = ConnectorFacts { name: "cdc".into(), writes: words("c d"), ..ConnectorFacts::default() };
    inventory.connect_clusters =
        vec![ConnectFacts { connectors: Some(vec![connector]), ..ConnectFacts::default() }];
    inventory.principals = Some(vec![
        writer("User:gateway", "a c e"),
        writer("User:shop", "e f"),
        writer("User:towpath", "a c"),
    ]);
    let proposal = proposed(&inventory);
    assert_eq!(shapes(&proposal), ["a b/ga/", "c d/gc/", "e f/ge/"]);
    let reasons: Vec<&str> = proposal.families.iter().map(|family| family.reason.as_str()).collect();
    let expected = ["no blockers or warnings", "connectors", "transactions"];
    assert_eq!(reasons, expected.map(|risk| format!("{risk}; 1 group with 1 member; 2.0 MB")));
    assert_eq!(proposal.families[2].count(FindingSeverity::Blocker), 1);
    assert_eq!(proposal.families[0].findings[0].kind, FindingKind::SharedPrincipal);
}

#[test]
fn an_application_is_one_family_and_only_a_state_topic_is_proven_by_its_name() {
    let groups = [
        ("billing", "orders"),
        ("billing-retry", "orders-retry"),
        ("billing-dlt", "orders-dlt"),
        ("audit", "orders"),
        ("q", "v"),
    ];
    let inventory = estate("orders orders-retry orders-dlt v changelog__q--v--n __beat", &groups);
    let proposal = proposed(&inventory);
    let spring = "orders orders-dlt orders-retry/audit billing billing-dlt billing-retry/";
    assert_eq!(shapes(&proposal), ["__beat//", "changelog__q--v--n v/q/", spring]);
    assert!(proposal.families.iter().any(|family| family.name == "v"));
    let plans = plans(&inventory, &proposal);
    let writes = |name| plans.iter().find_map(|file| file.plan.group(name)).unwrap().writes.join(" ");
    assert_eq!(["billing", "audit", "q"].map(writes), ["", "", "changelog__q--v--n"]);
}

#[test]
fn a_group_without_members_is_planned_as_a_batch_job_unless_it_commits() {
    for commits_without_members in [false, true] {
        let mut inventory = estate("a", &[("nightly", "a")]);
        let members = Some(Vec::new());
        let protocol_type = "consumer".to_owned();
        inventory.groups[0] =
            GroupFacts { members, protocol_type, commits_without_members, ..inventory.groups[0].clone() };
        let group = plans(&inventory, &proposed(&inventory))[0].plan.groups[0].clone();
        assert_eq!(group.freshness_budget_ms > 0, commits_without_members);
    }
}

#[test]
fn groups_that_a_held_deployment_does_not_suit_get_a_finding() {
    let mut inventory =
        estate("a b", &[("anonymous.0c7d4a52-abcd-4f6e-9d0e-6f1b2c3d4e5f", "a"), ("gb", "b")]);
    inventory.groups[1].assignor = Some("NestReplyPartitionAssigner".into());
    assert_eq!(kinds_of(&inventory, "a"), [FindingKind::GeneratedGroupId]);
    assert_eq!(kinds_of(&inventory, "b"), [FindingKind::ReplyGroup, FindingKind::Kafkajs]);
}

#[test]
fn topics_that_are_looked_up_are_used_and_merge_no_families() {
    let mut inventory = estate("a b c prices", &[("ga", "a"), ("gb", "b"), ("gc", "c")]);
    let reader = |group: &str, topics| PrincipalFacts {
        name: format!("User:{group}"),
        groups: words(group),
        reads: words(topics),
        ..PrincipalFacts::default()
    };
    inventory.principals = Some(vec![reader("ga", "a b prices"), reader("gb", "a b prices")]);
    let request =
        crate::topics::TopicRequest { topic: "prices".into(), client_id: "gc-global-consumer".into() };
    let proposal = propose(
        &inventory,
        &TargetFacts { requests: vec![request], ..target() },
        &GroupingOptions::default(),
    );
    assert_eq!(shapes(&proposal), ["a/ga/b prices", "b/gb/prices", "c/gc/prices", "prices//"]);
    check_plans(&plans(&inventory, &proposal), &[]).unwrap();
}

#[test]
fn a_chain_of_processes_with_two_groups_each_does_not_become_one_family() {
    let pairs: Vec<_> =
        (0..40_usize).map(|n| (format!("g{n:02}"), format!("t{:02}", n.div_ceil(2)))).collect();
    let groups: Vec<_> = pairs.iter().map(|(group, topic)| (group.as_str(), topic.as_str())).collect();
    let mut inventory = estate(&(0..=20).map(|n| format!("t{n:02} ")).collect::<String>(), &groups);
    assert_eq!(proposed(&inventory).families.len(), 21, "one address for all is a proxy");
    for (index, group) in inventory.groups.iter_mut().enumerate() {
        group.members.as_mut().unwrap()[0].host = format!("10.0.0.{}", index / 2);
    }
    let families = proposed(&inventory).families;
    assert_eq!(families.len(), 4);
    assert!(families.iter().all(|it| it.findings.iter().any(|one| one.kind == FindingKind::SharedProcess)));
}

#[test]
fn an_unobserved_topic_is_a_warning_and_has_no_estimate() {
    let mut inventory = estate("a b", &[("ga", "a"), ("gb", "b")]);
    inventory.topics[0] = TopicFacts { name: "a".into(), ..TopicFacts::default() };
    inventory.topics[1].leaders[0].bytes = 500_000_000;
    let families = proposed(&inventory).families;
    assert_eq!((families[0].name.as_str(), families[0].mirror_ms), ("b", Some(10_000)));
    assert_eq!((families[1].bytes, families[1].mirror_ms), (None, None));
    assert_eq!(families[1].findings[0].kind, FindingKind::NotVisible);
}

#[test]
fn a_plan_says_why_it_has_each_part() {
    let mut inventory = estate(
        "__consumer_offsets ranker-counts-changelog views.raw views.totals",
        &[("ranker", "views.raw"), ("lag-monitor", "__consumer_offsets views.raw")],
    );
    inventory.topics[1].role = TopicRole::Streams;
    inventory.topics[2].configs =
        Some(TopicConfigFacts { retention_ms: Some(7_200_000), ..Default::default() });
    let ranker = &mut inventory.groups[1];
    ranker.streams =
        Some(StreamsFacts { internal_topics: words("ranker-counts-changelog"), ..Default::default() });
    (ranker.writes, ranker.must_stop, ranker.uncommitted_partitions) = (words("views.totals"), true, 1);
    let transactional_id = Some("ranker-1".to_owned());
    inventory.transactions =
        Some(vec![TransactionFacts { transactional_id, groups: words("ranker"), ..Default::default() }]);
    let proposal = proposed(&inventory);
    assert_eq!(plans(&inventory, &proposal)[0].plan.groups.len(), 1);
    insta::assert_snapshot!(plan_file(&inventory, &target(), &proposal.families[0]));
}

#[test]
fn acls_resolve_to_existing_names() {
    let acl = |name: &str, is_prefix, allows| Acl {
        kind: ResourceType::Topic,
        name: name.into(),
        is_prefix,
        principal: "User:shop".into(),
        host: "*".into(),
        operation: Operation::Write,
        allows,
    };
    let acls =
        [acl("b.", true, true), acl("b.2", false, false), acl("c", false, true), acl("gone", false, true)];
    let found = principals(&acls, &["a", "b.1", "b.2", "c", "c2"], &[]);
    assert_eq!(found, [writer("User:shop", "b.1 c")]);
    assert!(principals(&[acl("*", false, true)], &["a"], &[])[0].has_wildcard);
}

#[test]
fn the_offsets_of_mirror_maker_move_with_the_topics_that_it_writes() {
    let topics = ["eu.carts", "eu.orders", "mm2-offsets.eu.internal", "views"];
    let mut inventory = estate(&topics.join(" "), &[("a", "eu.carts"), ("b", "eu.orders"), ("c", "views")]);
    inventory.topics[2].role = TopicRole::MirrorMaker;
    let facts = mirror_maker(&topics, &OffsetKeys::new()).unwrap();
    inventory.mirror_maker = Some(facts.clone());
    let proposal = proposed(&inventory);
    assert_eq!(shapes(&proposal), ["eu.carts eu.orders mm2-offsets.eu.internal/a b/", "views/c/"]);
    assert!(plans(&inventory, &proposal).iter().all(|file| facts.missing_offsets(&file.plan).is_empty()));
}

#[test]
fn the_offsets_of_mirror_maker_name_its_topics_under_any_policy() {
    let topics = ["carts", "eu_orders", "orders", "positions", "views"];
    let mut inventory =
        estate(&topics.join(" "), &[("a", "carts"), ("b", "eu_orders"), ("c", "views orders")]);
    inventory.topics[3].role = TopicRole::MirrorMaker;
    let key =
        |connector, topic| format!(r#"["{connector}",{{"cluster":"eu","partition":0,"topic":"{topic}"}}]"#);
    let keys = [key("MirrorSourceConnector", "carts"), key("eu->us.MirrorSourceConnector", "orders")];
    let mut keys = OffsetKeys::from([("positions".to_owned(), keys.into())]);
    inventory.mirror_maker = mirror_maker(&topics, &keys);
    assert_eq!(shapes(&proposed(&inventory)), ["carts eu_orders positions/a b/", "orders views/c/"]);

    keys.get_mut("positions").unwrap().insert(r#"["debezium",{"server":"shop"}]"#.to_owned());
    let shared = mirror_maker(&topics, &keys).unwrap();
    assert_eq!((shared.remote_topics, shared.internal_topics), (words("carts eu_orders"), Vec::new()));
}

#[test]
fn mirror_maker_is_recognised_only_by_its_internal_topics() {
    assert_eq!(mirror_maker(&["eu.orders", "heartbeats"], &OffsetKeys::new()), None);
    let topics = ["eu.checkpoints.internal", "eu.heartbeats", "eu.orders", "heartbeats", "us.orders"];
    let facts = mirror_maker(&topics, &OffsetKeys::new()).unwrap();
    assert_eq!((facts.aliases, facts.remote_topics), (words("eu"), words("eu.orders")));
    assert_eq!(facts.internal_topics, words("eu.checkpoints.internal eu.heartbeats heartbeats"));
}

#[test]
fn leftovers_are_named_and_the_group_of_a_tool_is_in_no_plan() {
    let mut inventory = estate(
        "a b old",
        &[("app", "a old"), ("console-consumer-4711", "a b"), ("console-consumer-audit", "b")],
    );
    inventory.groups[0].unsubscribed_topics = words("old");
    inventory.groups[1].members = Some(Vec::new());
    assert_eq!(shapes(&proposed(&inventory)), ["a old/app/", "b/console-consumer-audit/"]);
    let mut findings = findings_of(&inventory, "a");
    findings.retain(|finding| finding.kind == FindingKind::Leftover);
    assert!(findings[0].remedy.contains("--delete-offsets --group app --topic old"));
    assert_eq!(findings[1].subjects, ["console-consumer-4711"]);
}

#[test]
fn a_part_that_an_incomplete_scan_lacks_is_not_reported_as_removed() {
    let before = estate("a b", &[("ga", "a"), ("gb", "b")]);
    let mut after = estate("a c", &[("ga", "a c")]);
    after.topics[0].partitions = 3;
    after.gaps = vec![gap(InventorySection::Groups)];
    let found = changes((&before, &proposed(&before)), (&after, &proposed(&after)));
    let line =
        |one: &EstateChange| format!("{:?} {} {} {}", one.change, one.kind, one.name, one.details.join(";"));
    let expected = [
        "Changed family a findings: +partly not visible;topics: +c",
        "NotVisible family b ",
        "Changed topic a partitions: -2 +3",
        "Removed topic b ",
        "Added topic c ",
        "Changed group ga topics: +c",
        "NotVisible group gb ",
    ];
    assert_eq!(found.iter().map(line).collect::<Vec<_>>(), expected);
}

#[test]
fn an_empty_group_is_idle_only_if_no_consumer_may_be_committing_for_it() {
    use FindingKind::{IdleGroup, Memberless};
    for (protocol_type, idle_minutes, expected) in [
        ("", None, Memberless),
        ("", Some(1), Memberless),
        ("", Some(120), Memberless),
        ("", Some(1_500), IdleGroup),
        ("consumer", None, IdleGroup),
        ("consumer", Some(1), Memberless),
        ("consumer", Some(120), IdleGroup),
    ] {
        let mut inventory = Inventory { observed_ms: 1_000_000_000, ..estate("a", &[("flink", "a")]) };
        let group = &mut inventory.groups[0];
        (group.members, group.protocol_type) = (Some(Vec::new()), protocol_type.into());
        group.idle_since_ms = idle_minutes.map(|minutes: i64| 1_000_000_000 - minutes * 60_000);
        assert_eq!(kinds_of(&inventory, "a"), [expected], "{protocol_type:?} {idle_minutes:?}");
    }
}

#[test]
fn a_coordinator_without_a_leader_is_a_gap_and_removes_nothing() {
    use InventorySection::{Groups, Transactions};
    let sections = |inventory: &Inventory| Vec::from_iter(inventory.gaps.iter().map(|gap| gap.section));
    let topics = "__consumer_offsets __transaction_state a";
    let mut before = estate(topics, &[("ga", "a"), ("gb", "a")]);
    let transactional_id = Some("billing".to_owned());
    before.transactions = Some(vec![TransactionFacts { transactional_id, ..Default::default() }]);
    before.add_implied_gaps();
    assert_eq!(before.gaps, []);

    let mut after = Inventory { transactions: Some(Vec::new()), ..estate(topics, &[("ga", "a")]) };
    after.topics[..2].iter_mut().for_each(|topic| topic.offline_partitions = 1);
    after.add_implied_gaps();
    assert_eq!((sections(&after), &after.transactions), (vec![Groups, Transactions], &None));
    let found = changes((&before, &proposed(&before)), (&after, &proposed(&after)));
    let kinds: Vec<ChangeKind> = found.iter().map(|one| one.change).collect();
    assert_eq!(kinds, [ChangeKind::Changed, ChangeKind::NotVisible, ChangeKind::NotVisible]);
    assert_eq!(found[0].details, ["findings: +partly not visible"]);

    for (has_authorizer, expected) in [(true, vec![Groups, Transactions]), (false, vec![])] {
        let mut unlisted = Inventory { has_authorizer: Some(has_authorizer), ..estate("a", &[]) };
        unlisted.topics[0].offline_partitions = 1;
        unlisted.add_implied_gaps();
        assert_eq!(sections(&unlisted), expected);
    }
}

#[test]
fn a_topic_that_a_share_group_may_consume_is_not_declared_unused() {
    let mut inventory = estate("a b", &[("classic", ""), ("new", ""), ("queue", ""), ("ranker", "b")]);
    assert!(findings_of(&inventory, "a")[0].remedy.contains("delete"));
    for (group, group_type) in inventory.groups.iter_mut().zip(["classic", "streams", "share", "streams"]) {
        group.group_type = group_type.into();
    }
    inventory.groups[2].topics = None;
    inventory.add_implied_gaps();
    let expected = [
        "list them with kafka-streams-groups.sh --describe --group 'new'",
        "list them with kafka-share-groups.sh --describe --group 'queue'",
    ];
    assert_eq!(Vec::from_iter(inventory.gaps.iter().map(|gap| gap.fix.as_str())), expected);
    assert_eq!(kinds_of(&inventory, "a"), [FindingKind::NoConsumer, FindingKind::NotVisible]);
    assert!(findings_of(&inventory, "a").iter().all(|finding| !finding.remedy.contains("delete")));
}

#[test]
fn a_family_is_without_findings_only_if_its_groups_topics_and_records_were_visible() {
    let visible = estate("a", &[("ga", "a")]);
    assert_eq!(kinds_of(&visible, "a"), []);
    let [mut subscribed, mut unsampled, mut groups_hidden, mut topics_hidden] =
        [(); 4].map(|()| visible.clone());
    subscribed.groups[0].has_hidden_topics = true;
    assert_eq!(kinds_of(&subscribed, "a"), [FindingKind::ConsumesHiddenTopic]);
    assert_eq!(proposed(&subscribed).families[0].count(FindingSeverity::Blocker), 1);
    assert!(plans(&subscribed, &proposed(&subscribed))[0].plan.groups.is_empty());

    unsampled.topics[0].schema_ids = None;
    groups_hidden.gaps.push(gap(InventorySection::Groups));
    topics_hidden.gaps.push(gap(InventorySection::Topics));
    assert_eq!(kinds_of(&topics_hidden, "a"), [], "the members show the subscription");
    topics_hidden.groups[0].members = None;
    for inventory in [unsampled, groups_hidden, topics_hidden] {
        assert_eq!(kinds_of(&inventory, "a"), [FindingKind::NotVisible]);
    }
}

#[test]
fn the_alias_of_the_offset_syncs_is_a_destination_of_mirror_maker() {
    let messages = |internal: &[&str], topic: &str| {
        let mut inventory = estate("dr.drills orders", &[("ga", "dr.drills"), ("gb", "orders")]);
        inventory.mirror_maker =
            mirror_maker(&[internal, &["dr.drills", "orders"]].concat(), &OffsetKeys::new());
        let found = findings_of(&inventory, topic).into_iter();
        found.map(|finding| finding.message.split([',', ':']).next().unwrap().to_owned()).collect::<Vec<_>>()
    };
    let (copies, writes) = ("MirrorMaker 2 may copy these topics to dr", "MirrorMaker 2 writes these topics");
    let outbound = ["mm2-configs.dr.internal", "mm2-offset-syncs.dr.internal"];
    assert_eq!(messages(&outbound, "dr.drills"), [copies]);
    assert_eq!(messages(&outbound[..1], "dr.drills"), [writes]);
    for inbound in ["dr.checkpoints.internal", "dr.heartbeats"] {
        assert_eq!(messages(&[inbound, outbound[1]], "dr.drills"), [writes]);
        assert_eq!(messages(&[inbound, outbound[1]], "orders"), [copies]);
    }
}

#[test]
fn a_principal_that_is_declared_shared_joins_no_families() {
    let mut inventory = estate("a b", &[("ga", "a"), ("gb", "b")]);
    inventory.principals = Some(vec![writer("User:mapped", "a b")]);
    assert_eq!(shapes(&proposed(&inventory)), ["a b/ga gb/"]);
    let options =
        GroupingOptions { shared_principals: ["User:mapped".to_owned()].into(), ..Default::default() };
    assert_eq!(shapes(&propose(&inventory, &target(), &options)), ["a/ga/", "b/gb/"]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn any_name_stays_text_in_the_plan(
        name in "(?s).{1,12}|[-\"'#:,\\\\\\[\\]{}&*!|> \n\r\u{85}\u{2028}a]{1,8}|null|No|1e3|0x1F|\\.inf|nan|~|\\.\\./x",
        topic in "true|123|1\\.5|-x|\\.nan|Y|plain",
    ) {
        let inventory = estate(&topic, &[(&name, &topic)]);
        let options = GroupingOptions { shared: [name.clone()].into(), ..GroupingOptions::default() };
        let read = plans(&inventory, &propose(&inventory, &target(), &options));
        prop_assert!(read[0].plan.mirrors(&topic));
        prop_assert_eq!(&read[1].plan.groups[0].name, &name);
        prop_assert!(read[1].plan.family.starts_with(|c: char| c.is_ascii_alphanumeric()));
    }

    /// Each group consumes the topics of one bit mask, and writes at most one topic.
    #[test]
    fn the_plans_of_any_estate_can_be_linked_in_the_proposed_order(
        masks in prop::collection::vec((prop_oneof![1..1024u32, (0..10u32).prop_map(|bit| 1 << bit)], 0..20usize), 1..9),
    ) {
        let topics = "_schemas t1 t2 t3 t4 t5 t6 t7 t8 t9";
        let names = words(topics);
        let mut inventory = estate(topics, &[]);
        for (index, (mask, written)) in masks.iter().enumerate() {
            let consumed = names.iter().enumerate().filter(|(bit, _)| mask >> bit & 1 == 1);
            inventory.groups.push(GroupFacts {
                name: format!("g{index}"),
                topics: Some(consumed.map(|(_, topic)| topic.clone()).collect()),
                writes: names[1..].get(*written).cloned().into_iter().collect(),
                ..GroupFacts::default()
            });
        }
        let read = plans(&inventory, &proposed(&inventory));
        for linked in 1..=read.len() {
            prop_assert_eq!(check_plans(&read[..linked], &names).map_err(|error| error.to_string()), Ok(()));
        }
        for group in &inventory.groups {
            let plan = &read.iter().find(|file| file.plan.group(&group.name).is_some()).unwrap().plan;
            prop_assert!(group.topics.iter().flatten().all(|topic| plan.mirrors(topic) || plan.uses.contains(topic)));
        }
    }
}

#[test]
fn a_topic_of_a_group_with_an_empty_id_is_blocked_and_not_called_unused() {
    assert_eq!(kinds_of(&estate("a", &[("", "a")]), "a"), [FindingKind::UnsupportedGroup]);
}

#[test]
fn a_topic_that_was_created_again_is_a_change() {
    let [earlier, later] = ["first", "second"].map(|id| {
        let mut inventory = estate("a", &[("g", "a")]);
        inventory.topics[0].id = Some(id.to_owned());
        inventory
    });
    let found = changes((&earlier, &proposed(&earlier)), (&later, &proposed(&later)));
    assert_eq!(
        found.iter().flat_map(|change| &change.details).collect::<Vec<_>>(),
        ["topic ID: -first +second"]
    );
}

#[test]
fn a_plan_has_a_rolling_redeploy_or_says_why_not() {
    let mut inventory = estate("views", &[("flink", "views"), ("ranker", "views")]);
    inventory.groups[0].commits_without_members = true;
    for (group_forwarding, is_rolling, says) in [
        (Some(GroupForwarding::Available), true, "note: groups cannot have `redeploy: rolling`"),
        (Some(GroupForwarding::KafkaTarget), false, "held, because the target is a Kafka cluster"),
        (Some(GroupForwarding::OldBroker), false, "too old"),
        (None, false, "# redeploy: rolling"),
    ] {
        let target = TargetFacts { group_forwarding, ..target() };
        let proposal = propose(&inventory, &target, &GroupingOptions::default());
        let yaml = plan_file(&inventory, &target, &proposal.families[0]);
        let groups = PlanFile::read("plan.yaml", &yaml).unwrap().plan.groups;
        assert_eq!((groups[0].is_rolling(), groups[1].is_rolling()), (false, is_rolling));
        assert!(
            yaml.contains(says) && yaml.contains("held, because the consumers may use assign()"),
            "{yaml}"
        );
    }
}

#[test]
fn a_plan_for_a_kafka_target_keeps_the_offsets_and_names_the_topics_that_need_a_decision() {
    let kafka = TargetFacts { group_forwarding: Some(GroupForwarding::KafkaTarget), ..target() };
    let expect = |inventory: &Inventory, target: &TargetFacts, part: &str| {
        let proposal = propose(inventory, target, &GroupingOptions::default());
        let file = plan_file(inventory, target, &proposal.families[0]);
        let read = PlanFile::read("plan.yaml", &file).unwrap();
        // The key would be a person's decision to wait for a filling of any length.
        assert!(!read.plan.translates_offsets() && !read.sets_offsets(), "{file}");
        assert!(file.replace("\n#  ", "").contains(part), "{file}");
    };
    let mut inventory = estate("views", &[("ranker", "views")]);
    inventory.topics[0].deleted_offsets = Some(12_000_000);
    inventory.topics[0].partitions = 4;
    expect(&inventory, &kafka, "takes about 44.0 s");
    inventory.transactions = Some(vec![TransactionFacts { topics: words("views"), ..Default::default() }]);
    inventory.topics[0].configs = Some(TopicConfigFacts { is_compacted: true, ..Default::default() });
    expect(&inventory, &kafka, "records keep their offsets");
    expect(&inventory, &TargetFacts { can_pad: false, ..kafka.clone() }, "cannot pad offsets exactly");
    inventory.topics[0].deleted_offsets = Some(100_000_000_000);
    expect(&inventory, &kafka, "takes about 3 d 20 h");
    expect(&inventory, &kafka, "`translate_offsets_of: [views]`");
    inventory.groups[0].has_unknown_metadata = true;
    expect(&inventory, &kafka, "a move drops the commit metadata of ranker");
}

#[test]
fn fast_clients_get_a_warning_unless_the_target_has_no_object_wal() {
    let mut inventory = estate("views", &[("ranker", "views")]);
    inventory.topics[0].partition_bytes_per_s_max = Some(5_000_000);
    inventory.topics[0].records_per_s = Some(200.0);
    inventory.groups[0].commit_interval_ms = Some(5);
    let warned = |target: &TargetFacts| {
        let family = propose(&inventory, target, &GroupingOptions::default()).families.remove(0);
        ["views", "ranker"].map(|name| {
            family.findings.iter().any(|it| it.kind == FindingKind::WriteRate && it.subjects == [name])
        })
    };
    assert_eq!(warned(&target()), [true, true]);
    let queried =
        TargetFacts { quotas: Some(TargetQuotas { brokers: 1, ..TargetQuotas::default() }), ..target() };
    assert_eq!(warned(&queried), [false, false]);
    assert_eq!(warned(&TargetFacts { wal: Some(crate::gates::TargetWal::DEFAULT), ..queried }), [true, true]);
}
