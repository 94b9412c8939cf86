//! Towpath's logins to Apache Kafka from `client.properties` files: key stores, OAuth, IAM and Kerberos.
//!
//! A login that needs a cargo feature must work if the build has the feature, and must name the feature
//! otherwise.

pub mod secured;

use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::Ordering;
use std::time::Duration;

use serde_json::{Map, Value, json};
use towpath_env::Env;
use towpath_linker_mirror::diff::{HAS_KERBEROS, HAS_OAUTH_EXTENSIONS};
use towpath_tests::clients::built;
use towpath_tests::daemon::Daemon;
use towpath_tests::mirroring::{connect, ends, produce};
use towpath_tests::prerequisites::{KDC, report_skipped, skip_reason};
use towpath_tests::process::output_of;
use towpath_tests::wait;
use towpath_wire::client::admin::{CommitAs, CommittedOffset, NewTopic, create_topic, offset_commit};
use towpath_wire::client::{Client, TopicPartition};

use self::secured::Secured;

const LIMIT: Duration = Duration::from_secs(120);
/// Every password, client secret and secret key.
const SECRET: &str = "hunter2-hunter2";

#[tokio::test(flavor = "multi_thread")]
async fn every_client_of_towpath_logs_in_with_key_stores_oauth_iam_and_kerberos() {
    if let Some(reason) = skip_reason([KDC, "kinit", "openssl"]) {
        return report_skipped(&reason);
    }
    let secured = Secured::start().await;
    let source = connect(&secured.kafka.bootstrap()).await.unwrap();
    doctor_accepts_each_login_and_explains_each_mistake(&secured, &source).await;
    for (login, is_built) in [("jks", true), ("oauth", true), ("iam", true), ("kerberos", HAS_KERBEROS)] {
        if is_built {
            a_family_migrates(&secured, &source, login).await;
        }
    }
}

/// Writes the properties file of a login, after `change`, and returns its path.
fn properties(secured: &Secured, login: &str, change: (&str, &str)) -> PathBuf {
    let [mutual, tokens, kerberos] =
        secured.ports.each_ref().map(|port| format!("bootstrap.servers=localhost:{}", port.number()));
    let stores = |keys: &str, trust: &str| {
        format!(
            "{mutual}\nsecurity.protocol=SSL\nssl.keystore.location={keys}\nssl.keystore.password={SECRET}\n\
             ssl.truststore.location={trust}\nssl.truststore.password={SECRET}\n"
        )
    };
    let inline = |file: &str| {
        let text = std::fs::read_to_string(secured.folder.path().join(file)).unwrap();
        text[text.find("-----BEGIN").unwrap()..].trim().replace('\n', " \\\n  ")
    };
    let sasl = "security.protocol=SASL_SSL\nssl.truststore.location=trust.jks\nsasl.mechanism";
    let oauth = |options: &str| {
        format!(
            "{tokens}\n{sasl}=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url=http://{}/token\n\
             sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required \\\n\
             clientSecret='{SECRET}' scope='kafka' {options};",
            secured.issuer.address
        )
    };
    let text = match login {
        "pkcs12" => stores("client.p12", "trust.p12"),
        "old-pkcs12" => stores("old.p12", "trust.p12"),
        "jks" => stores("client.jks", "trust.jks") + &format!("ssl.key.password=key-{SECRET}"),
        "pem" => format!(
            "{mutual}\nsecurity.protocol=ssl\nssl.ca.location=ca.pem\nssl.certificate.location=client.pem\n\
             ssl.key.location=traditional.key\nssl.key.password={SECRET}"
        ),
        "inline" => format!(
            "{mutual}\nsecurity.protocol=SSL\nssl.key.password={SECRET}\nssl.truststore.certificates={}\n\
             ssl.keystore.certificate.chain={}\nssl.keystore.key={}",
            inline("ca.pem"),
            inline("client.pem"),
            inline("client.key")
        ),
        "oauth" => oauth("clientId='link'"),
        "pooled" => {
            oauth("clientId='pooled' extension_logicalCluster='lkc-1' extension_identityPoolId='pool-2'")
        }
        "iam" => format!(
            "{tokens}\n{sasl}=AWS_MSK_IAM\n\
             sasl.jaas.config=software.amazon.msk.auth.iam.IAMLoginModule required awsProfileName=\"msk\";"
        ),
        "kerberos" => format!(
            "{kerberos}\n{sasl}=GSSAPI\nsasl.kerberos.service.name=kafka\n\
             sasl.jaas.config=com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true \\\n\
             keyTab=\"link.keytab\" principal=\"link@TOWPATH.TEST\";"
        ),
        _ => panic!("no login {login}"),
    };
    let path = secured.folder.path().join(format!("{}.properties", Env::real().uuid()));
    std::fs::write(&path, text.replace(change.0, change.1).replace('\n', "\r\n")).unwrap();
    path
}

const UNCHANGED: (&str, &str) = ("", "");

/// The checks of `towpath doctor` for clusters with these properties files, which are named by their index.
async fn doctor(
    secured: &Secured,
    files: Vec<PathBuf>,
    cache: &str,
) -> impl Fn(usize, &str) -> Value + use<> {
    let clusters =
        files.iter().enumerate().map(|(index, file)| (format!("c{index}"), json!({ "properties": file })));
    let service =
        json!({ "clusters": Map::from_iter(clusters), "store": "memory://", "data": secured.folder.path() });
    let config = secured.folder.path().join("doctor.yaml");
    std::fs::write(&config, service.to_string()).unwrap();
    let mut command = tokio::process::Command::new(built("towpath").unwrap());
    command
        .args(["doctor", "--json", "--config"])
        .arg(config)
        .envs(secured.environment(cache))
        .env("TOWPATH_LOG", "debug");
    let output = command.output().await.unwrap();
    assert!(!String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).contains(SECRET));
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(output.status.success(), report["failed"] == 0);
    move |index, name| {
        let mut checks = report["checks"].as_array().unwrap().iter();
        let found =
            checks.find(|check| check["subject"] == format!("cluster c{index}") && check["check"] == name);
        found.unwrap_or_else(|| panic!("{report:#}")).clone()
    }
}

async fn commit(source: &Client, group: &str, id: &TopicPartition, offset: i64) {
    let offsets = [(id.clone(), CommittedOffset { offset, leader_epoch: -1, metadata: None })].into();
    offset_commit(source, group, &CommitAs::NonMember, &offsets).await.unwrap().remove(id).unwrap().unwrap();
}

async fn doctor_accepts_each_login_and_explains_each_mistake(secured: &Secured, source: &Client) {
    let expect = |check: Value, fix: Option<&str>| match fix {
        None => assert_eq!(check["result"], "pass", "{check:#}"),
        Some(fix) => {
            assert!(check["result"] == "fail" && check["fix"].as_str().unwrap().contains(fix), "{check:#}")
        }
    };
    let logins = ["pkcs12", "old-pkcs12", "jks", "pem", "inline", "oauth", "pooled", "iam", "kerberos"];
    let id = TopicPartition::new("clock", 0);
    create_topic(source, NewTopic::new(&id.topic, 1)).await.unwrap();
    commit(source, "clock", &id, 0).await;
    let committing = wait::until("the end of the checks", LIMIT, async || {
        commit(source, "clock", &id, 0).await;
        Ok(None::<()>)
    });
    let check = tokio::select! {
        check = doctor(secured, logins.map(|login| properties(secured, login, UNCHANGED)).into(), "right") => check,
        ended = committing => panic!("{ended:?}"),
    };
    for (index, login) in logins.into_iter().enumerate() {
        if login == "kerberos" && !HAS_KERBEROS {
            expect(check(index, "login"), Some("--features kerberos"));
            continue;
        }
        expect(check(index, "login"), None);
        expect(check(index, "brokers"), None);
        let lacks_feature = login == "pooled" && !HAS_OAUTH_EXTENSIONS;
        expect(check(index, "diff login"), lacks_feature.then_some("--features oauth-extensions"));
    }
    expect(check(0, "clock"), None);

    let mut mistakes = vec![
        ("pkcs12", ("keystore.password=", "keystore.password=x"), "`tls.keystore_password`"),
        ("pkcs12", ("truststore.password=", "truststore.password=x"), "`tls.ca_password`"),
        ("jks", ("keystore.password=", "keystore.password=x"), "`tls.keystore_password`"),
        ("jks", ("key.password=key-", "key.password="), "`tls.key_password`"),
        ("jks", ("client.jks", "trust.jks"), "`tls.keystore`"),
        ("pem", ("ssl.key.password", "# "), "`tls.key_password`"),
        ("oauth", ("clientSecret='", "clientSecret='x"), "client secret"),
        ("pooled", ("lkc-1", "lkc-9"), "SASL extensions"),
        ("iam", ("\"msk\"", "\"wrong\""), "kafka-cluster:Connect"),
    ];
    mistakes.extend(HAS_KERBEROS.then_some(("kerberos", ("name=kafka", "name=other"), "other/HOST")));
    let files = mistakes.iter().map(|(login, change, _)| properties(secured, login, *change)).collect();
    let check = doctor(secured, files, "right").await;
    for (index, (_, _, fix)) in mistakes.into_iter().enumerate() {
        expect(check(index, "login"), Some(fix));
    }
    if HAS_KERBEROS {
        for (change, cache, fix) in [
            (("link.keytab", "kafka.keytab"), "empty", "klist -k"),
            (("link@", "other@"), "right", "KRB5CCNAME"),
        ] {
            expect(
                doctor(secured, vec![properties(secured, "kerberos", change)], cache).await(0, "login"),
                Some(fix),
            );
        }
    }
}

/// The mirror, the diff, the holder of a group, and forwarding all use `login`.
async fn a_family_migrates(secured: &Secured, source: &Client, login: &str) {
    let (folder, id) = (secured.folder.path().join(login), TopicPartition::new(login, 0));
    create_topic(source, NewTopic::new(login, 1)).await.unwrap();
    produce(source, &id, 10).await.unwrap();
    commit(source, login, &id, 5).await;
    let legacy = json!({ "properties": properties(secured, login, UNCHANGED) });
    let (broker_file, plan) = (folder.join("broker.yaml"), folder.join("plan.yaml"));
    let mut broker =
        Daemon::broker("broker", &folder, &["--config".into(), broker_file.display().to_string()]).unwrap();
    std::fs::write(&broker_file, json!({ "sources": { "legacy": legacy } }).to_string()).unwrap();
    let family = json!({ "family": login, "source": "legacy", "target": "towpath", "topics": [login], "groups": [login] });
    std::fs::write(&plan, family.to_string()).unwrap();
    let clusters = json!({ "legacy": legacy, "towpath": { "bootstrap": broker.bootstrap() } });
    let mut service = Daemon::serve("service", &folder.join("service"), |http| {
        Ok(json!({ "clusters": clusters, "store": "memory://", "data": folder.join("linker"), "http": http })
            .to_string())
    })
    .unwrap();
    for (daemon, name) in [(&mut broker, "broker"), (&mut service, "service")] {
        daemon.set_environment(secured.environment(name));
        daemon.start().await.unwrap();
    }
    let towpath = async |arguments: &[&str]| {
        let mut command = Command::new(built("towpath").unwrap());
        command.args(arguments).args(["--service", &format!("http://{}", service.http_address())]);
        assert!(!output_of(arguments[0], command, LIMIT).await.unwrap().contains(SECRET));
    };
    towpath(&["link", plan.to_str().unwrap(), "--accept=open-target"]).await;
    let target = connect(&broker.bootstrap()).await.unwrap();
    let mirrored = async |end: i64| {
        let has_arrived =
            async || Ok((ends(&target, login).await.is_ok_and(|ends| ends == [end])).then_some(()));
        wait::until("the mirror", LIMIT, has_arrived).await.unwrap();
    };
    mirrored(10).await;
    if login == "oauth" {
        // Only the service is active. By its second renewal, the tokens of the first connections of both
        // daemons have expired.
        let renewed = secured.tokens_issued.load(Ordering::SeqCst) + 2;
        let has_renewed =
            async || Ok((secured.tokens_issued.load(Ordering::SeqCst) >= renewed).then_some(()));
        wait::until("new tokens", LIMIT, has_renewed).await.unwrap();
    }
    produce(&target, &id, 10).await.unwrap();
    assert_eq!(ends(source, login).await.unwrap(), [20]);
    mirrored(20).await;
    towpath(&["diff", login]).await;
    towpath(&["cutover", login, "--group", login]).await;
    let evidence = folder.join("evidence");
    towpath(&["evidence", "export", login, "--output", evidence.to_str().unwrap()]).await;
    assert!(!std::fs::read_to_string(evidence).unwrap().contains(SECRET));
    for daemon in [&mut service, &mut broker] {
        daemon.stop().await.unwrap();
        assert!(!std::fs::read_to_string(daemon.log_path()).unwrap().contains(SECRET));
    }
}
