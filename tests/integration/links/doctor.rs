//! The checks of `towpath doctor` against two bundled brokers, without a linking service.

use std::time::Duration;

use serde_json::json;
use towpath_api::doctor::CheckResult::{self, Fail, Pass, Unknown, Warn};
use towpath_broker::{Broker, BrokerConfig};
use towpath_env::Env;
use towpath_linker::doctor::examine_config;
use towpath_linker_base::config::ServiceConfig;
use towpath_plans::model::PlanFile;
use towpath_tests::mirroring::broker;
use towpath_tests::ports::Port;

/// A client retries an unreachable address until its request timeout.
fn shorten_timeouts(mut config: ServiceConfig) -> ServiceConfig {
    for (name, timeout_s) in [("down", 1), ("unverified", 1), ("hidden", 3)] {
        config.clusters.get_mut(name).unwrap().request_timeout = Some(Duration::from_secs(timeout_s));
    }
    config
}

#[tokio::test(flavor = "multi_thread")]
async fn each_finding_has_a_fix_and_what_was_not_observed_is_unknown() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    let (source, target) =
        (broker(&path("source"), 0).await.unwrap(), broker(&path("target"), 0).await.unwrap());
    let closed = Port::reserve().unwrap();
    let hidden = json!({ "listen": "127.0.0.1:0", "advertised": closed.address(), "data": path("hidden") });
    let hidden =
        Broker::start(serde_json::from_value::<BrokerConfig>(hidden).unwrap(), Env::real()).await.unwrap();
    let service = json!({
        "clusters": {
            "legacy": { "bootstrap": source.address() },
            "towpath": { "bootstrap": target.address() },
            "hidden": { "bootstrap": hidden.address() },
            "unverified": {
                "bootstrap": closed.address(),
                "security": { "protocol": "SSL", "tls": { "ca": path("ca.pem"), "skip_hostname_verification": true } },
            },
            "twin": { "bootstrap": source.address() },
            "down": { "bootstrap": closed.address() },
        },
        "store": format!("file://{}", path("store").display()),
        "data": path("data"),
        "tokens": [{ "name": "ann", "role": "viewer", "token": "env:TOWPATH_TEST_NO_SUCH_TOKEN" }],
    });
    std::fs::write(path("service.yaml"), service.to_string()).unwrap();
    std::fs::create_dir(path("store")).unwrap();
    let plan = |family: &str, source: &str, topic: &str| {
        let text =
            format!("family: {family}\nsource: {source}\ntarget: towpath\ntopics: [{topic}]\ngroups: [g]\n");
        PlanFile::read("plan.yaml", &text).unwrap().plan
    };
    let plans =
        [plan("views", "legacy", "views"), plan("carts", "down", "carts"), plan("typo", "legasy", "t")];
    let expect = async |env: Env, expected: &[(&str, &str, CheckResult)]| {
        let file = path("service.yaml");
        let config = ServiceConfig::read(&file).map(shorten_timeouts);
        let checks = examine_config(&file, config, &plans, &env).await;
        assert!(checks.iter().all(|check| check.fix.is_none() == (check.result == Pass)), "{checks:#?}");
        for &wanted in expected {
            let found =
                checks.iter().any(|check| (&check.subject[..], &check.check[..], check.result) == wanted);
            assert!(found, "{wanted:?} is not in {checks:#?}");
        }
    };
    let expected = [
        ("service", "secrets", Fail),
        ("service", "data", Pass),
        ("cluster legacy", "brokers", Pass),
        ("cluster legacy", "diff login", Pass),
        ("cluster legacy", "clock", Unknown),
        ("cluster hidden", "login", Pass),
        ("cluster hidden", "brokers", Fail),
        ("cluster unverified", "host names", Warn),
        ("cluster twin", "cluster ID", Warn),
        ("cluster down", "login", Fail),
        ("cluster down", "brokers", Unknown),
        ("store", "probe", Pass),
        ("store", "clock", Pass),
        ("family views", "permissions", Pass),
        ("family views", "forwarding", Warn),
        ("family carts", "permissions", Unknown),
        ("family typo", "clusters", Fail),
    ];
    expect(Env::real(), &expected).await;
    assert!(!path("data").exists());
    expect(Env::seeded(1, Env::real().now_ms() - 60_000), &[("store", "clock", Warn)]).await;
    std::fs::write(path("service.yaml"), "clustres: {}").unwrap();
    expect(Env::real(), &[("service", "configuration", Fail), ("store", "all", Unknown)]).await;
}
