//! Every test points the instance metadata service at a server of its own.

use tempfile::TempDir;

use super::*;
use crate::mock::HttpMock;

const SSO_START: &str = "https://shop.example/start";

/// STS, single sign-on, the agent of containers, and the metadata service of an instance.
fn respond(request: &str) -> (u16, String) {
    let json = |key_id: &str| {
        let keys =
            r#""Code":"Success","SecretAccessKey":"s","Token":"t","Expiration":"2999-01-01T00:00:00Z""#;
        (200, format!(r#"{{"AccessKeyId":"{key_id}",{keys}}}"#))
    };
    let xml = |action: &str, key_id: &str| {
        let keys = format!(
            "<AccessKeyId>{key_id}</AccessKeyId><SecretAccessKey>s</SecretAccessKey><SessionToken>a+b/=</SessionToken>\
             <Expiration>2999-01-01T00:00:00Z</Expiration>"
        );
        (200, format!("<R><{action}Result><Credentials>{keys}</Credentials></{action}Result></R>"))
    };
    match request.split(' ').nth(1).unwrap() {
        "/latest/api/token" => (200, "session".into()),
        path if path.ends_with("/security-credentials/") => (200, "machine".into()),
        path if path.ends_with("/machine") => json("MACHINE"),
        "/busy/latest/api/token" => (503, String::new()),
        "/container" => json("CONTAINER"),
        path if path.starts_with("/federation/credentials?") && request.contains(": signed-on\r\n") => {
            let keys =
                r#""accessKeyId":"SSO","secretAccessKey":"s","sessionToken":"t","expiration":32472144000000"#;
            (200, format!(r#"{{"roleCredentials":{{{keys}}}}}"#))
        }
        path if path.contains("Credential=MACHINE%2F") && path.contains("ExternalId=right&") => {
            xml("AssumeRole", "ROLE")
        }
        _ if request.contains("RoleArn=trusting&") => xml("AssumeRoleWithWebIdentity", "POD"),
        _ if request.contains("RoleArn=busy&") => (503, String::new()),
        _ => (
            403,
            "<Error><Code>AccessDenied</Code><Message>Not authorized with hunter2</Message></Error>".into(),
        ),
    }
}

struct Account {
    aws: HttpMock,
    home: TempDir,
    token_file: String,
}

impl Account {
    fn new() -> Account {
        let home = tempfile::tempdir().unwrap();
        let token_file = home.path().join("token").display().to_string();
        std::fs::write(&token_file, "hunter2").unwrap();
        std::fs::create_dir_all(home.path().join(".aws/sso/cache")).unwrap();
        Account { aws: HttpMock::start(respond), home, token_file }
    }

    fn write(&self, file: &str, text: &str) {
        std::fs::write(self.home.path().join(".aws").join(file), text).unwrap();
    }

    fn chain(&self, variables: &[(&str, &str)]) -> Chain {
        let endpoints = ["AWS_EC2_METADATA_SERVICE_ENDPOINT", "AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL_SSO"];
        let endpoints = endpoints.map(|name| (name, self.aws.url.as_str()));
        let home = [("HOME", self.home.path().to_str().unwrap())];
        Chain::new(Variables::new(&[&endpoints[..], &home, variables].concat()), Env::real())
    }

    async fn key_id(&self, variables: &[(&str, &str)]) -> Result<String, Error> {
        Ok(self.chain(variables).credential().await?.keys.key_id)
    }
}

/// `get-vanilla-query-order-key-case` and `get-vanilla-with-session-token` of AWS's Signature Version 4 test
/// suite.
#[test]
fn signatures_equal_those_that_aws_publishes() {
    let session = "6e86291e8372ff2a2260956d9b8aae1d763fbf315fa00fa31553b73ebf194267";
    let two = [("Param2", "value2"), ("Param1", "value1")];
    for (parameters, token, signature) in [
        (&two[..], None, "86012e2c9ad4d77369f5d81c11f75158aae4f895a085212cc6d3f923d300bed5"),
        (&[][..], Some(session), "7ff2b50b376cb4d151970630573d6291dc128cc5c2a12ffb237f73cc53f67b6c"),
    ] {
        let credential = AwsCredential {
            key_id: "AKIDEXAMPLE".to_owned(),
            secret_key: "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY".to_owned(),
            token: token.map(str::to_owned),
        };
        let request = Request {
            host: "example.amazonaws.com",
            service: "service",
            region: "us-east-1",
            parameters,
            lifetime_s: 3_600,
        };
        let query = request.presigned_query(&credential, 1_440_938_160_000);
        assert!(query.ends_with(&format!("&X-Amz-Signature={signature}")), "{query}");
    }
}

#[tokio::test]
async fn each_source_precedes_the_later_ones() {
    let account = Account::new();
    account.write("credentials", "[file]\r\naws_access_key_id = FILE\r\naws_secret_access_key = s\r\n");
    let container = format!("{}/container", account.aws.url);
    let mut variables = Vec::new();
    for (added, expected) in [
        (&[][..], "MACHINE"),
        (&[("AWS_CONTAINER_CREDENTIALS_FULL_URI", &container[..])], "CONTAINER"),
        (&[("AWS_PROFILE", "file")], "FILE"),
        (&[("AWS_ROLE_ARN", "trusting"), ("AWS_WEB_IDENTITY_TOKEN_FILE", &account.token_file)], "POD"),
        (&[("AWS_ACCESS_KEY_ID", "ENV\n"), ("aws_secret_access_key", "s")], "ENV"),
    ] {
        variables.extend_from_slice(added);
        assert_eq!(account.key_id(&variables).await.unwrap(), expected);
    }
    let chain = Chain { profile: Some("file".to_owned()), ..account.chain(&variables) };
    assert_eq!(chain.credential().await.unwrap().keys.key_id, "FILE");
}

#[tokio::test]
async fn a_profile_has_a_process_a_web_identity_a_role_or_single_sign_on() {
    let account = Account::new();
    let config = format!(
        r#"[profile tool]
           credential_process = echo '{{"AccessKeyId":"TOOL","SecretAccessKey":"s","Expiration":"2999-01-01T00:00:00Z"}}'
           [profile pod]
           role_arn = trusting
           web_identity_token_file = {}
           [profile role]
           role_arn = other
           external_id = right
           credential_source = Ec2InstanceMetadata
           [profile person]
           sso_start_url = {SSO_START}
           sso_region = eu-west-1
           sso_account_id = 1
           sso_role_name = reader"#,
        account.token_file
    );
    account.write("config", &config.replace("           ", ""));
    let cached =
        hex::encode(ring::digest::digest(&ring::digest::SHA1_FOR_LEGACY_USE_ONLY, SSO_START.as_bytes()));
    account.write(
        &format!("sso/cache/{cached}.json"),
        r#"{"accessToken":"signed-on","expiresAt":"2999-01-01T00:00:00Z"}"#,
    );
    for (profile, expected) in [("tool", "TOOL"), ("pod", "POD"), ("role", "ROLE"), ("person", "SSO")] {
        let credential = account.chain(&[("AWS_PROFILE", profile)]).credential().await.unwrap();
        assert_eq!(
            (&*credential.keys.key_id, credential.expires_at_ms),
            (expected, Some(32_472_144_000_000))
        );
    }
}

#[tokio::test]
async fn a_named_identity_never_falls_back_to_the_role_of_the_instance() {
    let account = Account::new();
    account.write(
        "config",
        "[profile cycle]\nrole_arn=a\nsource_profile=back\n[profile back]\nrole_arn=b\nsource_profile=cycle",
    );
    let denying = format!("{}/denying", account.aws.url);
    for (variable, expected) in [
        (("AWS_PROFILE", "missing"), "the AWS profile missing"),
        (("AWS_PROFILE", "cycle"), "the AWS profile"),
        (("AWS_SHARED_CREDENTIALS_FILE", "/no/such/file"), "/no/such/file"),
        (("AWS_CONFIG_FILE", "/no/such/file"), "/no/such/file"),
        (("AWS_ACCESS_KEY_ID", "half"), "AWS_SECRET_ACCESS_KEY is not"),
        (("AWS_ROLE_ARN", "half"), "AWS_WEB_IDENTITY_TOKEN_FILE is not"),
        (("AWS_CONTAINER_CREDENTIALS_FULL_URI", &denying), "the role of the container"),
        (("AWS_EC2_METADATA_DISABLED", "true"), "no AWS credentials"),
    ] {
        let error = account.key_id(&[variable]).await.unwrap_err();
        assert!(error.message.contains(expected), "{error}");
    }
    assert!(account.aws.requests.lock().iter().all(|request| !request.contains("/latest/")));
}

#[tokio::test]
async fn an_error_has_the_reason_of_sts_but_no_token() {
    let account = Account::new();
    let as_role = async |arn| {
        account
            .key_id(&[("AWS_ROLE_ARN", arn), ("AWS_WEB_IDENTITY_TOKEN_FILE", &account.token_file)])
            .await
            .unwrap_err()
    };
    let denied = as_role("distrusting").await;
    assert!(denied.message.ends_with("403 Forbidden: AccessDenied Not authorized with TOKEN"), "{denied}");
    assert!(denied.kind == ErrorKind::Denied && denied.fix.contains("trust policy"));
    assert_eq!(as_role("busy").await.kind, ErrorKind::Unavailable);

    let role = Role { arn: "other".to_owned(), session_name: None, external_id: Some("wrong".to_owned()) };
    let denied = Chain { role: Some(role), ..account.chain(&[]) }.credential().await.err().unwrap();
    assert!(denied.message.contains("AccessDenied") && !denied.message.contains("X-Amz"), "{denied}");
}

#[tokio::test]
async fn a_renewal_keeps_the_identity_while_its_profile_is_missing() {
    let (account, first_identity) = (Account::new(), OnceLock::new());
    account.write("credentials", "[default]\naws_access_key_id = FILE\naws_secret_access_key = s");
    let chain = account.chain(&[]);
    assert_eq!(chain.credential_of(&first_identity).await.unwrap().keys.key_id, "FILE");
    account.write("credentials", "");
    let error = chain.credential_of(&first_identity).await.err().unwrap();
    assert!(error.message.contains("would change from the AWS profile default"), "{error}");
}

#[tokio::test]
async fn an_overloaded_metadata_service_is_queried_again_and_counts_as_an_outage() {
    let account = Account::new();
    let busy = format!("{}/busy", account.aws.url);
    let error = account.key_id(&[("AWS_EC2_METADATA_SERVICE_ENDPOINT", &busy)]).await.unwrap_err();
    assert_eq!((error.kind, account.aws.requests.lock().len()), (ErrorKind::Unavailable, 3));
}
