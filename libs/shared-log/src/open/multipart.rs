//! Incomplete multipart uploads in S3 and Google Cloud Storage, whose parts no listing of objects shows.

use serde::Deserialize;
use url::Url;

use super::bucket::{Bucket, Failure, connect};
use crate::lifecycle::parse;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Page {
    upload: Vec<Upload>,
    is_truncated: bool,
    next_key_marker: String,
    next_upload_id_marker: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Upload {
    key: String,
    upload_id: String,
    initiated: Option<String>,
}

/// The key and the RFC 3339 start time of each upload below `folder`. The bucket's URL and `folder` end in a
/// slash.
///
/// # Errors
/// The store denies the request, or does not support it.
pub async fn list_multipart_uploads(
    bucket: &str,
    folder: &str,
    environment: &[(String, String)],
) -> Result<Vec<(String, Option<String>)>, Failure> {
    let url = Url::parse(&format!("{bucket}{folder}"))?;
    let bucket = connect(&url, environment).await?;
    Ok(list(&bucket, folder).await?.into_iter().map(|upload| (upload.key, upload.initiated)).collect())
}

/// Aborts every upload to `key`. A complete object with that key stays.
///
/// # Errors
/// As [`list_multipart_uploads`].
pub async fn abort_multipart_uploads(
    bucket: &str,
    key: &str,
    environment: &[(String, String)],
) -> Result<(), Failure> {
    let url = Url::parse(&format!("{bucket}{key}"))?;
    let bucket = connect(&url, environment).await?;
    let mut uploads = list(&bucket, key).await?;
    uploads.retain(|upload| upload.key == key);
    for upload in uploads {
        let target = format!("/{}?uploadId={}", encoded(key).replace("%2F", "/"), encoded(&upload.upload_id));
        let status = bucket.send("DELETE", &target).await?.status();
        if !status.is_success() && status.as_u16() != 404 {
            return Err(format!("AbortMultipartUpload returned {status}").into());
        }
    }
    Ok(())
}

async fn list(bucket: &Bucket, prefix: &str) -> Result<Vec<Upload>, Failure> {
    let (mut uploads, mut markers) = (Vec::new(), String::new());
    loop {
        let response = bucket.send("GET", &format!("?uploads&prefix={}{markers}", encoded(prefix))).await?;
        if !response.status().is_success() {
            return Err(format!("ListMultipartUploads returned {}", response.status()).into());
        }
        // The empty response for a folder proves nothing there (minio/minio#20989).
        if prefix.ends_with('/')
            && response.headers().get("server").is_some_and(|name| name.as_bytes().starts_with(b"MinIO"))
        {
            return Err("MinIO lists uploads only by their exact key".into());
        }
        let body = response.into_body().bytes().await?;
        let page: Page = parse(&String::from_utf8_lossy(&body), "ListMultipartUploadsResult")?;
        uploads.extend(page.upload);
        if !page.is_truncated {
            return Ok(uploads);
        }
        let (key, id) = (encoded(&page.next_key_marker), encoded(&page.next_upload_id_marker));
        let next = format!("&key-marker={key}&upload-id-marker={id}");
        if next == markers {
            return Err("ListMultipartUploads repeats a page".into());
        }
        markers = next;
    }
}

/// Percent-encodes as Signature Version 4 does, which differs from a form in three characters.
fn encoded(text: &str) -> String {
    let form: String = url::form_urlencoded::byte_serialize(text.as_bytes()).collect();
    form.replace('+', "%20").replace('*', "%2A").replace("%7E", "~")
}
