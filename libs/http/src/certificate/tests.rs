//! Certificates that are renewed, and files that cannot be used.

use rcgen::{CertificateParams, KeyPair};
use tempfile::TempDir;

use super::*;

/// Writes a new certificate for `localhost` into the folder.
pub(crate) fn write(folder: &TempDir) -> TlsFiles {
    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
    let files =
        TlsFiles { certificate: folder.path().join("server.pem"), key: folder.path().join("server.key") };
    std::fs::write(&files.certificate, params.self_signed(&key).unwrap().pem()).unwrap();
    std::fs::write(&files.key, key.serialize_pem()).unwrap();
    files
}

#[tokio::test(start_paused = true)]
async fn a_renewed_certificate_is_used_and_a_broken_one_is_not() {
    let folder = tempfile::tempdir().unwrap();
    let certificate = Certificate::open(write(&folder)).unwrap();
    let next = async || {
        tokio::time::advance(RELOAD_INTERVAL_MIN).await;
        certificate.config()
    };
    let first = next().await;
    assert!(Arc::ptr_eq(&first, &next().await), "nothing has changed");
    let files = write(&folder);
    let second = next().await;
    assert!(!Arc::ptr_eq(&first, &second));
    std::fs::write(&files.key, "half").unwrap();
    for is_logged in [false, true, true] {
        assert!(Arc::ptr_eq(&second, &next().await), "the previous certificate stays in use");
        let current = certificate.current.lock();
        let trouble = current.trouble.as_ref().unwrap();
        assert!(
            trouble.is_logged == is_logged && trouble.problem.contains("server.key"),
            "{}",
            trouble.problem
        );
    }
    write(&folder);
    assert!(!Arc::ptr_eq(&second, &next().await));
    assert!(certificate.current.lock().trouble.is_none());
}

#[test]
fn a_file_that_cannot_be_used_is_named_with_a_fix() {
    let folder = tempfile::tempdir().unwrap();
    let good = write(&folder);
    let other = tempfile::tempdir().unwrap();
    for wrong in [
        TlsFiles { certificate: "nowhere.pem".into(), ..good.clone() },
        TlsFiles { certificate: good.key.clone(), ..good.clone() },
        TlsFiles { key: good.certificate.clone(), ..good.clone() },
        TlsFiles { key: write(&other).key, ..good.clone() },
    ] {
        let refused = Certificate::open(wrong).err().unwrap().to_string();
        assert!(refused.starts_with("http_tls.") && refused.contains("; fix: "), "{refused}");
    }
}
