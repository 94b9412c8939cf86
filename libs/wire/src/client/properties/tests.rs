use super::*;
use crate::client::{Mechanism, Sasl, Secret};

fn read(bytes: impl AsRef<[u8]>) -> Result<ClientProperties, ClientError> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), bytes).unwrap();
    ClientProperties::read(file.path())
}

fn sasl(bytes: impl AsRef<[u8]>) -> Sasl {
    read(bytes).unwrap().security.sasl.unwrap()
}

const JAVA: &str = r#"bootstrap.servers = SASL_SSL://a:9093, b\:9093
# a comment does not continue \
security.protocol: sasl_ssl
! another comment
sasl.mechanism SCRAM-SHA-512
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
    username='jörg' /* the team's user */ \
    password="a=b;\\"\\\\ \u00e9#";
"#;

#[test]
fn a_java_file_is_read_however_it_was_saved() {
    let utf16 = format!("\u{feff}{JAVA}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let variants: [Vec<u8>; 8] = [
        JAVA.into(),
        JAVA.replace('\n', "\r\n").into(),
        JAVA.replace('\n', "\r").into(),
        JAVA.replace('\n', " \t\n").into(),
        JAVA.trim_end().into(),
        format!("\u{feff}{JAVA}").into(),
        JAVA.chars().map(|c| c as u8).collect(),
        utf16,
    ];
    let password = Secret::Literal("a=b;\"\\ é#".to_owned());
    for (index, bytes) in variants.iter().enumerate() {
        let read = read(bytes).unwrap();
        assert_eq!(read.bootstrap.as_deref(), Some("a:9093,b:9093"), "{index}");
        assert_eq!(read.security.protocol, Protocol::SaslSsl);
        assert_eq!(
            read.security.sasl,
            Some(Sasl::new(Mechanism::ScramSha512, "jörg", password.clone())),
            "{index}"
        );
    }
}

#[test]
fn a_backslash_in_a_librdkafka_file_is_an_ordinary_character() {
    let read = sasl(
        "sasl.password=a\\nb\\\nsasl.username=CORP\\tom\nsasl.mechanisms=PLAIN\nsecurity.protocol=SASL_SSL",
    );
    assert_eq!(read, Sasl::new(Mechanism::Plain, "CORP\\tom", Secret::Literal("a\\nb\\".to_owned())));
}

#[test]
fn config_providers_and_relative_paths_are_resolved() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("client.properties");
    std::fs::write(folder.path().join("secrets"), "pw=pencil\n").unwrap();
    let text = "config.providers=f\nconfig.providers.f.class=org.apache.kafka.common.config.provider.FileConfigProvider\n\
                security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nssl.truststore.location=ca.pem\n\
                sasl.jaas.config=PlainLoginModule required username=\"${x:y}\" password=\"${f:secrets:pw}\";";
    std::fs::write(&path, text).unwrap();
    let security = ClientProperties::read(&path).unwrap().security;
    assert_eq!(
        security.sasl,
        Some(Sasl::new(Mechanism::Plain, "${x:y}", Secret::Literal("pencil".to_owned())))
    );
    assert_eq!(security.tls.unwrap().ca, Some(folder.path().join("ca.pem")));
}

#[test]
fn an_error_names_the_key_and_never_a_secret() {
    let head = "security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nsasl.jaas.config=PlainLoginModule";
    for (text, wanted) in [
        (
            format!("{head} required username=\"a\" password=\"hunter2;"),
            "line 3: `sasl.jaas.config` is malformed",
        ),
        (format!("{head} required username=\"a\" password=“hunter2”;"), "typographic"),
        (format!("{head} password=\"hunter2\";"), "`required`"),
        (format!("{head} required\n username=\"a\"\n password=\"hunter2\";"), "no user name and password"),
        (
            "security.protocol=SSL\nssl.crl.location=crl.pem".to_owned(),
            "line 2: `ssl.crl.location` is not supported",
        ),
        ("security.protocol=SASL_SSL sasl.password=hunter2".to_owned(), "not a security protocol"),
    ] {
        let error = read(text).unwrap_err();
        let printed = format!("{error} {}", error.fix().unwrap());
        assert!(printed.contains(wanted) && !printed.contains("hunter2"), "{printed}");
    }
    let read = read(format!("{head} required username=a password=hunter2;")).unwrap();
    let printed = format!("{read:?} {}", serde_json::to_string(&read.security).unwrap());
    assert!(!printed.contains("hunter2"), "{printed}");
}

#[test]
fn each_login_reads_the_same_from_java_from_librdkafka_and_from_its_own_description() {
    for (java, librdkafka) in [
        (
            "sasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url=https://idp/token\n\
             sasl.jaas.config=OAuthBearerLoginModule required clientId='link' clientSecret='...' scope='kafka' \\\n\
             extension_logicalCluster='lkc-1' extension_identityPoolId='pool-2';",
            "sasl.mechanisms=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url=https://idp/token\n\
             sasl.oauthbearer.client.id=link\nsasl.oauthbearer.client.secret=...\nsasl.oauthbearer.scope=kafka\n\
             sasl.oauthbearer.extensions=logicalCluster=lkc-1, identityPoolId=pool-2",
        ),
        (
            "sasl.kerberos.service.name=broker\nsasl.jaas.config=com.sun.security.auth.module.Krb5LoginModule required \
             useKeyTab=true storeKey=true keyTab=\"/etc/link.keytab\" principal=\"link@CORP\";",
            "sasl.kerberos.service.name=broker\nsasl.kerberos.keytab=/etc/link.keytab\nsasl.kerberos.principal=link@CORP",
        ),
        (
            "sasl.mechanism=AWS_MSK_IAM\nsasl.jaas.config=software.amazon.msk.auth.iam.IAMLoginModule required;",
            "sasl.mechanism=AWS_MSK_IAM",
        ),
    ] {
        let security = |text: &str| read(format!("security.protocol=SASL_SSL\n{text}")).unwrap().security;
        assert_eq!(security(java), security(librdkafka));
        assert_eq!(security(java), security(&security(java).java_properties().join("\n")));
    }
}

#[test]
fn host_names_are_always_verified_against_public_authorities() {
    let skips = |more: &str| {
        let read = read(format!("security.protocol=SSL\nssl.endpoint.identification.algorithm=\n{more}"));
        read.unwrap().security.tls.unwrap().skip_hostname_verification
    };
    assert!(skips("ssl.truststore.location=/ca.jks"));
    assert!(!skips("") && !skips("ssl.ca.location=probe"));
    assert!(!skips("ssl.truststore.location=/ca.jks\nssl.endpoint.identification.algorithm=https"));
}

#[test]
fn a_principal_is_known_only_if_the_login_or_the_configuration_names_it() {
    let security = |text: &str| read(format!("security.protocol=SASL_SSL\n{text}")).unwrap().security;
    let principal = |security: Security| security.sasl.unwrap().principal();
    for unnamed in [
        "sasl.mechanism=GSSAPI",
        "sasl.mechanism=AWS_MSK_IAM",
        "sasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url=file:///no/such/token",
    ] {
        assert_eq!(principal(security(unnamed)), None, "{unnamed}");
        assert_eq!(principal(security(unnamed).with_principal(Some("User:a")).unwrap()).unwrap(), "User:a");
    }
    let named = || security("sasl.mechanism=PLAIN\nsasl.username=key\nsasl.password=x");
    assert_eq!(principal(named()).unwrap(), "User:key");
    let mapped = named().with_principal(Some("User:a")).unwrap().sasl.unwrap();
    assert_eq!((&mapped.username[..], &mapped.principal_name()[..]), ("key", "a"));
    assert!(["a", "User:", "User:*"].iter().all(|wrong| named().with_principal(Some(wrong)).is_err()));
    assert!(Security::default().with_principal(Some("User:a")).is_err());
}

#[test]
fn an_api_key_of_confluent_cloud_is_not_a_principal_even_before_a_connection() {
    let login = read("security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nsasl.username=KEY\nsasl.password=x");
    let (_, file) =
        ClientProperties::resolve(None, "pkc-1.confluent.cloud:9092", &login.unwrap().security).unwrap();
    assert_eq!(file.security.sasl.as_ref().unwrap().principal(), None);
    let named = file.security.with_principal(Some("User:sa-1")).unwrap();
    assert_eq!(named.sasl.unwrap().principal().unwrap(), "User:sa-1");
}
