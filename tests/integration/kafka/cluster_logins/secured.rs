//! One Apache Kafka with a listener for each kind of login, with its KDC, its token issuer and the clients'
//! key stores.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde_json::json;
use tokio::net::TcpStream;
use towpath_env::Env;
use towpath_tests::authority::Authority;
use towpath_tests::folder::Folder;
use towpath_tests::kafka::{Kafka, KafkaOptions};
use towpath_tests::ports::Port;
use towpath_tests::process::{Output, Process, output_of};
use towpath_tests::web::WebServer;
use towpath_tests::{cache, wait};

use super::{LIMIT, SECRET};

const VERSION: &str = "3.9.1";
const REGION: &str = "eu-west-1";
/// Contains the characters that a signature must encode.
const SESSION_TOKEN: &str = "se+ss/ion=";
const TOKEN_LIFETIME_S: i64 = 5;

pub struct Secured {
    pub kafka: Kafka,
    pub issuer: WebServer,
    pub tokens_issued: Arc<AtomicUsize>,
    /// The listeners with client certificates, OAUTHBEARER and GSSAPI.
    pub ports: [Port; 3],
    _kdc: (Process, Port),
    pub folder: Folder,
}

impl Secured {
    pub async fn start() -> Secured {
        let folder = Folder::new("towpath-logins-").unwrap();
        let here = folder.path();
        Authority::new(here).unwrap().certify("server", false).unwrap();
        let keys =
            format!("aws_access_key_id=AKID\naws_session_token={SESSION_TOKEN}\naws_secret_access_key");
        std::fs::write(here.join("aws"), format!("[msk]\n{keys}={SECRET}\n[wrong]\n{keys}=wrong\n")).unwrap();
        let (kdc, (), class_path) = tokio::join!(start_kdc(here), make_key_stores(here), validator());
        let ports = std::array::from_fn(|_| Port::reserve().unwrap());
        let kafka = Kafka::start_with(options(here, &ports, class_path)).await.unwrap();
        let tokens_issued = Arc::<AtomicUsize>::default();
        Secured { kafka, issuer: issuer(tokens_issued.clone()), tokens_issued, ports, _kdc: kdc, folder }
    }

    /// The environment of a Towpath process, whose Kerberos credential cache is named `cache`.
    pub fn environment(&self, cache: &str) -> Vec<(String, String)> {
        let file = |name: &str| self.folder.path().join(name).display().to_string();
        let variables = [
            ("KRB5_CONFIG", file("krb5.conf")),
            ("KRB5CCNAME", file(&format!("{cache}.krb5cc"))),
            ("AWS_EC2_METADATA_DISABLED", "true".into()),
            ("AWS_SHARED_CREDENTIALS_FILE", file("aws")),
            ("AWS_CONFIG_FILE", file("aws")),
            ("AWS_REGION", REGION.into()),
        ];
        variables.map(|(name, value)| (name.to_owned(), value)).into()
    }
}

fn options(folder: &Path, ports: &[Port; 3], class_path: Vec<PathBuf>) -> KafkaOptions {
    let file = |name: &str| folder.join(name).display().to_string();
    let protocols = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,MUTUAL:SSL,TOKENS:SASL_SSL,KERBEROS:SASL_SSL";
    let kerberos = format!(
        "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true isInitiator=false \
         keyTab=\"{}\" principal=\"kafka/localhost@TOWPATH.TEST\";",
        file("kafka.keytab")
    );
    let bearer = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;";
    let mut options = KafkaOptions { class_path, ..KafkaOptions::new(VERSION) }
        .property("listener.security.protocol.map", protocols)
        .property("ssl.keystore.type", "PEM")
        .property("ssl.keystore.location", &file("server.keystore"))
        .property("ssl.truststore.type", "PEM")
        .property("ssl.truststore.location", &file("client.pem"))
        .property("listener.name.mutual.ssl.client.auth", "required")
        // With any limit, a session ends when its token expires.
        .property("connections.max.reauth.ms", "600000")
        .property("listener.name.tokens.sasl.enabled.mechanisms", "OAUTHBEARER")
        .property("listener.name.tokens.oauthbearer.sasl.jaas.config", bearer)
        .property("listener.name.tokens.oauthbearer.sasl.server.callback.handler.class", "TokenValidator")
        .property("listener.name.kerberos.sasl.enabled.mechanisms", "GSSAPI")
        .property("listener.name.kerberos.gssapi.sasl.jaas.config", &kerberos)
        .property("sasl.kerberos.service.name", "kafka");
    let addresses = ports.iter().map(|port| format!("localhost:{}", port.number()));
    options.listeners =
        ["MUTUAL", "TOKENS", "KERBEROS"].map(str::to_owned).into_iter().zip(addresses).collect();
    options.jvm.push(format!("-Djava.security.krb5.conf={}", file("krb5.conf")));
    options.jvm.extend(validator_credentials());
    options
}

/// The JVM options that give `TokenValidator` made-up AWS credentials, and keep it from looking for others.
pub fn validator_credentials() -> [String; 5] {
    [
        "-Daws.disableEc2Metadata=true".into(),
        format!("-Daws.region={REGION}"),
        "-Daws.accessKeyId=AKID".into(),
        format!("-Daws.secretAccessKey={SECRET}"),
        format!("-Daws.sessionToken={SESSION_TOKEN}"),
    ]
}

/// Issues short-lived tokens to the clients `link` and `pooled`.
fn issuer(issued: Arc<AtomicUsize>) -> WebServer {
    let respond = move |request: &str| {
        let is_sender = |id: &&str| {
            request.contains(&format!(" Basic {}\r\n", STANDARD.encode(format!("{id}:{SECRET}"))))
        };
        let client = ["link", "pooled"].into_iter().find(is_sender);
        let Some(client) = client.filter(|_| request.ends_with("grant_type=client_credentials&scope=kafka"))
        else {
            return (401, json!({ "error": "invalid_client" }).to_string());
        };
        issued.fetch_add(1, Ordering::SeqCst);
        let claims = json!({ "sub": client, "exp": Env::real().now_ms() / 1_000 + 1 + TOKEN_LIFETIME_S });
        let parts = [json!({ "alg": "none" }), claims, json!("unsigned")]
            .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()));
        (200, json!({ "access_token": parts.join("."), "expires_in": TOKEN_LIFETIME_S }).to_string())
    };
    WebServer::start(respond).unwrap()
}

fn shell(folder: &Path, script: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-ec", script]).current_dir(folder).env("SECRET", SECRET);
    command.env("KRB5_CONFIG", folder.join("krb5.conf")).env("KRB5_KDC_PROFILE", folder.join("krb5.conf"));
    // Debian installs the KDC's programs outside a user's path.
    command.env("PATH", format!("{}:/usr/sbin", std::env::var("PATH").unwrap()));
    command
}

async fn start_kdc(folder: &Path) -> (Process, Port) {
    let port = Port::reserve().unwrap();
    let (address, here) = (port.address(), folder.display());
    let config = format!(
        "[libdefaults]\ndefault_realm = TOWPATH.TEST\ndns_lookup_kdc = false\ndns_lookup_realm = false\n\
         dns_canonicalize_hostname = false\nqualify_shortname = \"\"\nudp_preference_limit = 1\n\
         [realms]\nTOWPATH.TEST = {{\nkdc = {address}\nkdc_listen = {address}\nkdc_tcp_listen = {address}\n\
         database_name = {here}/kdc.db\nkey_stash_file = {here}/kdc.stash\n}}\n"
    );
    std::fs::write(folder.join("krb5.conf"), config).unwrap();
    let script = "kdb5_util create -s -P $SECRET
        for name in kafka/localhost link; do
            kadmin.local addprinc -randkey +requires_preauth $name
            kadmin.local ktadd -k ${name%/*}.keytab $name
        done";
    output_of("kadmin", shell(folder, script), LIMIT).await.unwrap();
    let kdc =
        Process::spawn("krb5kdc", shell(folder, "exec krb5kdc -n"), &Output::File(folder.join("kdc.log")))
            .unwrap();
    wait::until("the KDC to listen", LIMIT, async || Ok(TcpStream::connect(&address).await.ok()))
        .await
        .unwrap();
    (kdc, port)
}

/// One client key in each format. `old.p12` has the ciphers of Java 8.
async fn make_key_stores(folder: &Path) {
    let script = "keytool() { command keytool -J-XX:TieredStopAtLevel=1 -noprompt \"$@\"; }
        keytool -genkeypair -keyalg RSA -alias link -dname CN=link -keystore client.p12 -storepass $SECRET
        convert=\"-importkeystore -srckeystore client.p12 -srcstorepass $SECRET -deststorepass $SECRET -srcalias link\"
        keytool $convert -destkeystore client.jks -deststoretype JKS -destkeypass key-$SECRET
        keytool $convert -destkeystore old.p12 -J-Dkeystore.pkcs12.legacy
        keytool -importcert -file ca.pem -keystore trust.p12 -storepass $SECRET
        keytool -importcert -file ca.pem -keystore trust.jks -storepass $SECRET -storetype JKS
        openssl pkcs12 -in client.p12 -passin env:SECRET -nokeys -out client.pem
        openssl pkcs12 -in client.p12 -passin env:SECRET -nocerts -passout env:SECRET -out client.key
        openssl rsa -in client.key -passin env:SECRET -traditional -aes256 -passout env:SECRET -out traditional.key";
    output_of("keytool", shell(folder, script), LIMIT).await.unwrap();
}

/// The compiled `TokenValidator`, and AWS's library.
pub async fn validator() -> Vec<PathBuf> {
    const SOURCE: &str = include_str!("TokenValidator.java");
    let jars = [cache::kafka_jars(VERSION).await, cache::msk_iam_jars().await]
        .map(|folder| folder.unwrap().join("*"));
    let classes = cache::part(&format!("token-validator/{}", cache::fingerprint(&SOURCE)), async |folder| {
        std::fs::write(folder.join("TokenValidator.java"), SOURCE)?;
        let mut command = Command::new("javac");
        command.arg("-cp").arg(std::env::join_paths(&jars)?).arg("TokenValidator.java").current_dir(folder);
        output_of("javac", command, LIMIT).await.map(drop)
    })
    .await
    .unwrap();
    vec![classes, jars[1].clone()]
}
