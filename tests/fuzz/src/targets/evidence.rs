//! No bundle makes the verifier or the report panic.
//!
//! A fuzzer cannot guess hashes, but the author of a bundle can compute them. So the input is also read as
//! one body per line, and those bodies are chained and signed.

use towpath_plans::evidence::{Body, Chain, Signer, export, verify, verify_bytes};
use towpath_wording::report::report;

const NOW_MS: i64 = 1_700_000_000_000;

pub fn run(input: &[u8]) -> bool {
    let lines = input.split(|byte| *byte == b'\n');
    let bodies: Vec<Body> = lines.filter_map(|line| serde_json::from_slice(line).ok()).collect();
    if bodies.is_empty() {
        return verify_bytes(input, Some(signer().public())).is_ok();
    }
    let has_own_keys = bodies.iter().any(|body| {
        matches!(
            body,
            Body::Opened { .. }
                | Body::Checkpoint { .. }
                | Body::KeyRotated { .. }
                | Body::KeyReplaced { .. }
        )
    });
    let bundle = signed(bodies);
    match verify(&bundle, Some(signer().public())) {
        Ok(verified) => assert!(report(&bundle, &verified).contains("</html>")),
        Err(broken) => assert!(has_own_keys, "{broken:?}"),
    }
    true
}

pub fn seeds() -> Vec<Vec<u8>> {
    vec![signed(vec![Body::Noted { sentence: "a note".into() }]).into_bytes()]
}

fn signer() -> Signer {
    Signer::from_seed([1; 32])
}

fn signed(bodies: Vec<Body>) -> String {
    let (signer, mut chain) = (signer(), Chain::new("views", "fuzzer"));
    let mut lines = vec![chain.open(NOW_MS, &signer, Vec::new())];
    lines.extend(bodies.into_iter().map(|body| chain.append(NOW_MS, None, body)));
    export("views", "fuzzer", NOW_MS, &lines, Some(&signer))
}
