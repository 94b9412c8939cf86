claim: The demo does the same where every client logs in by SASL_SSL and ACLs allow each only what it needs.
tier: full
timeout_s: 360
nodes: {}
steps:
  - towpath: { run: "demo --secure --json", json: { scorecard: { domains: [{ domain: freshness }, { domain: replay, result: pass }, { result: pass }, { result: pass }, { result: pass }, { result: pass }] }, secure: true, differences: 0, lost: 0, duplicated: 0, evidence: verified, errors: 0, restarts: 0, moves: [{ verb: cutover }, { verb: rollback }, { verb: cutover }, { verb: cutover }, { verb: rollback }, { verb: cutover }] } }
