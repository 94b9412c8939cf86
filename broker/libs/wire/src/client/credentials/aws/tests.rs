//! Every test disables the instance metadata service, or points it at a server of its own.

use object_store::aws::AwsCredential;

use super::*;
use crate::client::credentials::tests::HttpMock;

const BROKER: &str = "b-1.shop.abc.c2.kafka.eu-west-1.amazonaws.com:9098";

/// The URL in the token.
async fn signed(iam: &AwsIam, variables: &[(&str, &str)]) -> Result<String, ClientError> {
    let variables = [("AWS_EC2_METADATA_DISABLED", "true")].iter().chain(variables);
    let variables = variables.map(|(name, value)| (name.to_string(), value.to_string())).collect();
    let token = iam.sign_token_with(BROKER, variables, &Env::real()).await?;
    Ok(String::from_utf8(BASE64.decode(token.text).unwrap()).unwrap())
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
async fn the_environment_precedes_profiles_and_a_named_profile_is_never_replaced() {
    let home = tempfile::tempdir().unwrap();
    std::fs::create_dir(home.path().join(".aws")).unwrap();
    let credentials = "[default]\r\naws_access_key_id = FILE\r\naws_secret_access_key = s\r\n";
    let config = "[profile tool]\ncredential_process = echo '{\"AccessKeyId\":\"TOOL\",\"SecretAccessKey\":\"s\"}'\n\
                  [profile cycle]\nrole_arn=a\nsource_profile=back\n[profile back]\nrole_arn=b\nsource_profile=cycle\n";
    std::fs::write(home.path().join(".aws/credentials"), credentials).unwrap();
    std::fs::write(home.path().join(".aws/config"), config).unwrap();
    let home = ("HOME", home.path().to_str().unwrap());
    let with_keys =
        [home, ("AWS_ACCESS_KEY_ID", "ENV"), ("AWS_SECRET_ACCESS_KEY", "s"), ("AWS_REGION", "us-east-2")];
    let named = |name: &str| AwsIam { profile: Some(name.to_owned()), ..AwsIam::default() };

    let url = signed(&AwsIam::default(), &with_keys).await.unwrap();
    assert!(
        url.starts_with("https://kafka.eu-west-1.amazonaws.com/?Action=kafka-cluster%3AConnect&"),
        "{url}"
    );
    assert!(url.contains("Credential=ENV%2F"), "{url}");
    assert!(signed(&AwsIam::default(), &[home]).await.unwrap().contains("Credential=FILE%2F"));
    assert!(signed(&named("tool"), &with_keys).await.unwrap().contains("Credential=TOOL%2F"));
    for name in ["missing", "cycle"] {
        assert!(signed(&named(name), &with_keys).await.unwrap_err().to_string().contains("AWS profile"));
    }
    assert!(signed(&AwsIam::default(), &[]).await.unwrap_err().fix().unwrap().contains("AWS_ACCESS_KEY_ID"));
}

#[tokio::test]
async fn the_role_of_the_instance_assumes_the_role_of_the_cluster() {
    let aws = HttpMock::start(|request| match request.split(' ').nth(1).unwrap() {
        "/latest/api/token" => (200, "session".into()),
        path if path.ends_with("/security-credentials/") => (200, "machine".into()),
        path if path.ends_with("/machine") => {
            (200, r#"{"AccessKeyId":"MACHINE","SecretAccessKey":"s","Token":"t","Expiration":"2999-01-01T00:00:00Z"}"#.into())
        }
        path if path.contains("Credential=MACHINE%2F") && path.contains("ExternalId=right&RoleArn=arn%3Akafka&") => (
            200,
            "<AccessKeyId>ROLE</AccessKeyId><SecretAccessKey>s</SecretAccessKey><SessionToken>a+b/=</SessionToken>".into(),
        ),
        _ => (403, "<Error><Code>AccessDenied</Code></Error>".into()),
    })
    .await;
    let variables = [
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", aws.url.as_str()),
        ("AWS_ENDPOINT_URL_STS", aws.url.as_str()),
        ("AWS_EC2_METADATA_DISABLED", "false"),
    ];
    let iam = |id: &str| AwsIam {
        role_arn: Some("arn:kafka".into()),
        external_id: Some(id.into()),
        ..AwsIam::default()
    };
    let url = signed(&iam("right"), &variables).await.unwrap();
    assert!(url.contains("Credential=ROLE%2F") && url.contains("X-Amz-Security-Token=a%2Bb%2F%3D&"), "{url}");
    let error = signed(&iam("wrong"), &variables).await.unwrap_err().to_string();
    assert!(error.contains("AccessDenied") && !error.contains("X-Amz"), "{error}");
}

#[tokio::test]
async fn an_error_does_not_contain_the_web_identity_token() {
    let sts = HttpMock::start(|_| (400, "<Error><Code>InvalidIdentityToken</Code></Error>".into())).await;
    let token = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(token.path(), "hunter2").unwrap();
    let variables = [
        ("AWS_WEB_IDENTITY_TOKEN_FILE", token.path().to_str().unwrap()),
        ("AWS_ROLE_ARN", "arn:pod"),
        ("AWS_ENDPOINT_URL_STS", sts.url.as_str()),
    ];
    let error = signed(&AwsIam::default(), &variables).await.unwrap_err().to_string();
    assert!(error.contains("InvalidIdentityToken") && !error.contains("hunter2"), "{error}");
}

#[tokio::test]
async fn the_role_of_the_instance_does_not_replace_that_of_the_container() {
    let aws = HttpMock::start(|_| (404, String::new())).await;
    let variables = [
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", aws.url.as_str()),
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", aws.url.as_str()),
        ("AWS_EC2_METADATA_DISABLED", "false"),
    ];
    let error = signed(&AwsIam::default(), &variables).await.unwrap_err();
    assert!(error.fix().unwrap().contains("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"), "{error}");
    assert!(aws.requests.lock().is_empty());
}
