//! Explains a failed request to a store: the store's own message on one line, and what to do about it.

use std::error::Error;

use object_store::Error as ObjectError;
use towpath_credentials::{Error as CredentialsError, ErrorKind};
use towpath_env::{Problem, with_causes};

/// The cause, as far as the store's error reveals it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    NoCredentials,
    Clock,
    Expired,
    KeyId,
    Secret,
    Permission,
    EncryptionKey,
    Checksum,
    Account,
    Archived,
    Full,
    Bucket,
    Region,
    Certificate,
    Unreachable,
    Slow,
    RateLimit,
    /// The store would reject the same request again.
    Rejected,
    Other,
}

pub fn problem(error: &ObjectError) -> Problem {
    Problem::new(message(error), fix(error))
}

/// The store's own message, on one line: S3's XML becomes its code and message.
pub fn message(error: &ObjectError) -> String {
    if let Some(error) = CredentialsError::cause_of(error) {
        return error.message.clone();
    }
    let text = with_sources(error);
    // "… Error performing PUT URL in 3ms, after 2 retries, … - what went wrong"
    let text = match text.split_once("Error performing ") {
        Some((_, performed)) => match (performed.split_once(" in "), performed.split_once(" - ")) {
            (Some((request, _)), Some((_, outcome))) => format!("{request}: {outcome}"),
            _ => performed.to_owned(),
        },
        None => text,
    };
    let text = text.replace("Server returned non-2xx status code: ", "").replace("HTTP error: ", "");
    let plain = match (element(&text, "Code"), text.find('<')) {
        (Some(code), Some(start)) => {
            // Google names the missing permission only in the details.
            let message = element(&text, "Details").or(element(&text, "Message")).unwrap_or_default();
            format!("{}{code}: {message}", &text[..start])
        }
        _ => text,
    };
    plain.split_whitespace().collect::<Vec<_>>().join(" ").trim_end_matches([':', ' ', '.']).to_owned()
}

/// What to do about it.
pub fn fix(error: &ObjectError) -> String {
    if let Some(error) = CredentialsError::cause_of(error) {
        return error.fix.clone();
    }
    let (cause, text) = (cause(error), with_sources(error));
    let region = text.split_once("expecting '").and_then(|(_, rest)| rest.split_once('\''));
    match region {
        Some((region, _)) if cause == Cause::Region => format!("set AWS_REGION to {region}"),
        _ => fix_outside_s3(&text, cause).unwrap_or(fix_on_s3(cause)).to_owned(),
    }
}

fn fix_on_s3(cause: Cause) -> &'static str {
    match cause {
        Cause::NoCredentials => {
            "set the store's credentials, or run where the machine or the pod has an identity"
        }
        Cause::Clock => {
            "the clocks of this host and the store differ by more than the store allows (15 minutes on S3): \
             synchronize the clocks (`timedatectl`, `chronyc tracking`); credentials and permissions are not the \
             cause"
        }
        Cause::Expired => {
            "the temporary credentials have expired: set fresh AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and \
             AWS_SESSION_TOKEN, or run where an IAM role renews them"
        }
        Cause::KeyId => {
            "the store does not recognize this access key: check AWS_ACCESS_KEY_ID, that AWS_SESSION_TOKEN belongs \
             to it (and is unset for a permanent key), and that AWS_ENDPOINT_URL points to the store that issued it"
        }
        Cause::Secret => {
            "the request's signature is wrong: check AWS_SECRET_ACCESS_KEY, and that no proxy changes host or path of \
             requests"
        }
        Cause::Permission => {
            "the credentials are valid but lack a permission: allow s3:GetObject, s3:PutObject, s3:DeleteObject and \
             s3:ListBucket under the store's prefix; if a policy demands encryption headers, set AWS_SERVER_SIDE_ENCRYPTION \
             to aws:kms, and AWS_SSE_KMS_KEY_ID to the policy's key"
        }
        Cause::EncryptionKey => {
            "allow kms:GenerateDataKey and kms:Decrypt on the bucket's key, and set AWS_SSE_KMS_KEY_ID to a key of the \
             bucket's region, or to an empty value"
        }
        Cause::Checksum => {
            "set AWS_CHECKSUM_ALGORITHM to sha256 if the store demands a checksum, or else to an empty value"
        }
        Cause::Account => "the account may not use the store: check its status and billing with the provider",
        Cause::Archived => {
            "the object was moved to an archive: restore it, and remove the lifecycle rule that archives objects of this \
             bucket"
        }
        Cause::Full => "the store is full: raise the quota of the bucket or user, or free some space",
        Cause::Bucket => "create the bucket, or correct its name in the store's URL",
        Cause::Region => "set AWS_REGION to the region of the bucket",
        Cause::Certificate => {
            "the store's certificate is not trusted: set SSL_CERT_FILE (for S3, AWS_CA_BUNDLE) to the CA certificate of the \
             store or of the proxy, and check the endpoint's host name"
        }
        Cause::Unreachable => {
            "the store is unreachable: check AWS_ENDPOINT_URL, HTTPS_PROXY, DNS, routes and firewalls"
        }
        Cause::Slow => {
            "the store accepted the connection but did not respond in time: check its log and load"
        }
        Cause::RateLimit => {
            "the store limits the rate of requests: try again, and check that nothing else writes this object"
        }
        Cause::Rejected => {
            "the store rejects this request: check the settings and the policy of the bucket that its message names"
        }
        Cause::Other => "check the store's address, credentials, permissions and free space",
    }
}

/// The fix on Google Cloud Storage or Azure, where it differs from that on S3.
fn fix_outside_s3(text: &str, cause: Cause) -> Option<&'static str> {
    use Cause::{Expired, KeyId, NoCredentials, Permission, Secret, Unreachable};
    let says = |words: &[&str]| words.iter().any(|word| text.contains(word));
    // An error with an HTTP status does not name its client, but its URL or its code does.
    let is_google = says(&["GCS error", "storage.googleapis.com", "<Details>"]);
    let is_azure =
        says(&["MicrosoftAzure", ".blob.core.", "<Code>Authorization", "<Code>AuthenticationFailed"])
            && !says(&["AuthorizationHeaderMalformed", "AuthorizationQueryParametersError"]);
    Some(match cause {
        _ if says(&["AuthorizationPermissionMismatch"]) => {
            "give the identity the role Storage Blob Data Contributor on the container, or the shared access signature the \
             permissions to read, create, write, delete and list; on AKS, the pod needs the label azure.workload.identity/use"
        }
        _ if says(&["AADSTS"]) => {
            "check AZURE_CLIENT_ID and AZURE_TENANT_ID, and the client's secret or the issuer and subject of its federated \
             credential"
        }
        NoCredentials | Expired | KeyId | Secret | Permission if is_google => {
            "set GOOGLE_APPLICATION_CREDENTIALS, or run with an attached service account, and grant that account \
             roles/storage.objectUser on the bucket"
        }
        NoCredentials | Expired | KeyId | Secret | Permission if is_azure => {
            "check AZURE_STORAGE_KEY and this machine's clock, or run with an identity that has the role Storage Blob \
             Data Contributor on the container"
        }
        Unreachable if is_google => "the store is unreachable: check HTTPS_PROXY, DNS, routes and firewalls",
        Unreachable if is_azure => {
            "the store is unreachable: check AZURE_STORAGE_ACCOUNT, HTTPS_PROXY, DNS, routes and firewalls"
        }
        _ => return None,
    })
}

/// Whether the store is unreachable or overloaded, as opposed to rejecting a request because of a wrong
/// setting.
pub fn is_outage(error: &ObjectError) -> bool {
    let text = with_sources(error);
    is_transient(error)
        && match status(&text) {
            Some(status) => matches!(status, "408" | "429" | "500" | "502" | "503" | "504"),
            // Other errors of the operating system come from a folder, for example a read-only one.
            None => cause(error) != Cause::Other || !text.contains("os error"),
        }
}

/// Whether a disk or a quota has no room for the object.
pub fn is_full(error: &ObjectError) -> bool {
    cause(error) == Cause::Full
}

/// Whether the same request may succeed a moment later.
pub fn is_transient(error: &ObjectError) -> bool {
    let cause = matches!(cause(error), Cause::Unreachable | Cause::Slow | Cause::RateLimit | Cause::Other);
    // "Already exists" too: the store's client retries puts itself, and may collide with its own first
    // attempt.
    cause && matches!(error, ObjectError::Generic { .. } | ObjectError::AlreadyExists { .. })
}

/// Whether the store has rejected the request because of a rate limit.
pub fn is_rate_limited(error: &ObjectError) -> bool {
    with_sources(error).contains("429 Too Many Requests")
}

fn status(text: &str) -> Option<&str> {
    text.split_once("status code: ").and_then(|(_, rest)| rest.get(..3))
}

/// The messages of the error and of all its sources: "connection refused" is in the innermost one.
pub(crate) fn with_sources(error: &dyn Error) -> String {
    with_causes(error).replace("&#39;", "'").replace("&apos;", "'")
}

fn cause(error: &ObjectError) -> Cause {
    match CredentialsError::cause_of(error).map(|error| error.kind) {
        Some(ErrorKind::Unavailable) => return Cause::Unreachable,
        Some(ErrorKind::Configuration | ErrorKind::NoIdentity | ErrorKind::Denied) => {
            return Cause::NoCredentials;
        }
        None => {}
    }
    let text = with_sources(error);
    let says = |words: &[&str]| words.iter().any(|word| text.contains(word));
    if says(&["invalid peer certificate"]) {
        return Cause::Certificate;
    }
    if says(&["/computeMetadata/", "/metadata/identity/"]) {
        return Cause::NoCredentials;
    }
    if says(&["incorrectly configured region", "PermanentRedirect", "AuthorizationHeaderMalformed"]) {
        return Cause::Region;
    }
    if let Some(cause) = element(&text, "Code").and_then(|code| refusal(code, &text)) {
        return cause;
    }
    match error {
        ObjectError::NotFound { .. } => Cause::Bucket,
        // ENOSPC and EDQUOT of a folder.
        _ if says(&["(os error 28)", "(os error 122)"]) => Cause::Full,
        ObjectError::PermissionDenied { .. } | ObjectError::Unauthenticated { .. } => Cause::Permission,
        _ if says(&["operation timed out"]) && !says(&["(Connect)"]) => Cause::Slow,
        _ if says(&["error sending request", "dns error", "tcp connect"]) => Cause::Unreachable,
        // `object_store` gives the errors of a listing, and of the keys in a bulk delete, no type.
        _ if says(&["code: AccessDenied"]) => Cause::Permission,
        _ => match status(&text) {
            Some("401" | "403") => Cause::Permission,
            Some("429") => Cause::RateLimit,
            Some("400" | "405" | "411" | "413" | "501") => Cause::Rejected,
            _ => Cause::Other,
        },
    }
}

/// The cause by S3's error code: the statuses 400 and 403 stand for much more than missing permissions.
fn refusal(code: &str, text: &str) -> Option<Cause> {
    Some(match code {
        "RequestTimeTooSkewed" | "RequestInTheFuture" => Cause::Clock,
        // A request is signed as it is sent: one that has expired on arrival has a wrong date.
        "RequestExpired" => Cause::Clock,
        "AccessDenied" if text.contains("Request has expired") => Cause::Clock,
        "ExpiredToken" | "ExpiredTokenException" | "TokenRefreshRequired" => Cause::Expired,
        "InvalidAccessKeyId" | "InvalidToken" | "InvalidClientTokenId" | "UnrecognizedClientException" => {
            Cause::KeyId
        }
        "SignatureDoesNotMatch" => Cause::Secret,
        "AccountProblem" | "AllAccessDisabled" | "NotSignedUp" | "UserSuspended" => Cause::Account,
        "InvalidObjectState" => Cause::Archived,
        "NoSuchBucket" | "ContainerNotFound" => Cause::Bucket,
        "IllegalLocationConstraintException" => Cause::Region,
        // These have the status 400, but come from the network or the load.
        "RequestTimeout"
        | "IncompleteBody"
        | "BadDigest"
        | "XAmzContentSHA256Mismatch"
        | "KMS.ThrottlingException"
        | "ThrottlingException"
        | "Md5Mismatch" => Cause::Other,
        "AccessDenied" if text.contains("kms:") => Cause::EncryptionKey,
        _ if code.starts_with("KMS.") => Cause::EncryptionKey,
        "InvalidRequest" | "InvalidArgument" | "NotImplemented" if text.contains("x-amz-checksum") => {
            Cause::Checksum
        }
        // Ceph answers 403, MinIO 400 or 507.
        "QuotaExceeded" | "XMinioAdminBucketQuotaExceeded" | "XMinioStorageFull" => Cause::Full,
        _ => return None,
    })
}

pub(crate) fn element<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(&format!("<{name}>"))?;
    rest.split_once(&format!("</{name}>")).map(|(content, _)| content)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn generic(text: &str) -> ObjectError {
        ObjectError::Generic { store: "S3", source: text.to_owned().into() }
    }

    #[test]
    fn an_answer_in_xml_becomes_one_line_with_code_and_message() {
        let source = "Error performing PUT http://127.0.0.1:1/b/k in 12.5ms - Server returned non-2xx status code: \
                      404 Not Found: <?xml version=\"1.0\"?>\n<Error><Code>NoSuchBucket</Code><Message>The specified \
                      bucket does not exist</Message><RequestId>x</RequestId></Error>";
        let error = ObjectError::NotFound { path: "k".to_owned(), source: source.to_owned().into() };
        let expected =
            "PUT http://127.0.0.1:1/b/k: 404 Not Found: NoSuchBucket: The specified bucket does not exist";
        assert_eq!(message(&error), expected);
        assert!(fix(&error).contains("create the bucket"));
        assert!(!is_transient(&error));
    }

    #[test]
    fn a_refusal_is_explained_by_its_code_and_not_by_its_status() {
        for (status, code, reason, expected) in [
            (
                "403 Forbidden",
                "RequestTimeTooSkewed",
                "The difference between the times is too large",
                "clock",
            ),
            ("403 Forbidden", "AccessDenied", "Request has expired", "clock"),
            ("400 Bad Request", "RequestExpired", "", "clock"),
            ("400 Bad Request", "ExpiredToken", "The provided token has expired", "have expired"),
            ("403 Forbidden", "InvalidAccessKeyId", "does not exist in our records", "AWS_ACCESS_KEY_ID"),
            ("400 Bad Request", "InvalidToken", "malformed or otherwise invalid", "AWS_SESSION_TOKEN"),
            ("403 Forbidden", "SignatureDoesNotMatch", "does not match", "AWS_SECRET_ACCESS_KEY"),
            ("403 Forbidden", "AccessDenied", "Access Denied", "s3:PutObject"),
            ("403 Forbidden", "InvalidObjectState", "not valid for the storage class", "lifecycle"),
            ("403 Forbidden", "QuotaExceeded", "", "quota"),
            ("403 Forbidden", "NotSignedUp", "", "billing"),
            ("400 Bad Request", "AuthorizationHeaderMalformed", "the region is wrong", "AWS_REGION"),
            (
                "400 Bad Request",
                "AuthorizationHeaderMalformed",
                "'a' is wrong; expecting 'b'",
                "AWS_REGION to b",
            ),
            ("400 Bad Request", "KMS.NotFoundException", "Invalid arn", "AWS_SSE_KMS_KEY_ID"),
            (
                "403 Forbidden",
                "AccessDenied",
                "not authorized to perform: kms:Decrypt",
                "kms:GenerateDataKey",
            ),
            (
                "400 Bad Request",
                "InvalidRequest",
                "Content-MD5 OR x-amz-checksum- is required",
                "AWS_CHECKSUM_ALGORITHM",
            ),
            ("400 Bad Request", "InvalidStorageClass", "", "rejects this request"),
        ] {
            let source = format!(
                "Error performing PUT http://127.0.0.1:1/b/k in 1ms - Server returned non-2xx status code: {status}: \
                 <Error><Code>{code}</Code><Message>{reason}</Message></Error>"
            );
            let error = match status {
                "403 Forbidden" => {
                    ObjectError::PermissionDenied { path: "k".to_owned(), source: source.into() }
                }
                _ => ObjectError::Generic { store: "S3", source: source.into() },
            };
            assert!(fix(&error).contains(expected), "{code}: {}", fix(&error));
            assert!(message(&error).contains(code) && !is_transient(&error), "{code}");
        }
    }

    #[test]
    fn each_cause_has_its_fix() {
        for (kind, is_passing) in [(ErrorKind::Denied, false), (ErrorKind::Unavailable, true)] {
            let error =
                CredentialsError { kind, message: "cause".to_owned(), fix: "action".to_owned() }.into();
            assert_eq!((problem(&error), is_outage(&error)), (Problem::new("cause", "action"), is_passing));
        }
        let details = generic(
            "status code: 403 Forbidden: <Code>AccessDenied</Code><Details>no storage.objects.get</Details>",
        );
        assert!(
            message(&details).ends_with("storage.objects.get")
                && fix(&details).contains("roles/storage.objectUser")
        );
        let interrupted = generic("status code: 400 Bad Request: <Code>RequestTimeout</Code>");
        assert!(is_transient(&interrupted));
        let region = generic(
            "Received redirect without LOCATION, this normally indicates an incorrectly configured region",
        );
        assert!(fix(&region).contains("AWS_REGION"));
        assert!(!is_transient(&region));
        let refused = generic(
            "HTTP error: error sending request: tcp connect error: Connection refused (os error 111)",
        );
        assert!(fix(&refused).contains("AWS_ENDPOINT_URL"));
        assert!(is_transient(&refused));
        let unconnected =
            generic("HTTP error: error sending request: client error (Connect): operation timed out");
        assert!(fix(&unconnected).contains("AWS_ENDPOINT_URL"));
        let slow = generic("HTTP error: error sending request: operation timed out");
        assert!(fix(&slow).contains("did not respond in time") && is_transient(&slow));
        let of = |store, text: &str| fix(&ObjectError::Generic { store, source: text.to_owned().into() });
        assert!(
            of("GCS", "GET http://metadata/computeMetadata/v1/token")
                .contains("GOOGLE_APPLICATION_CREDENTIALS")
        );
        assert!(of("MicrosoftAzure", "error sending request").contains("AZURE_STORAGE_ACCOUNT"));
        let busy = generic("Server returned non-2xx status code: 503 Service Unavailable: SlowDown");
        assert!(fix(&busy).contains("permissions and free space") && is_transient(&busy));
    }
}
