claim: The demo mirrors, compares and moves its two live groups, and its own consumers count nothing lost and nothing repeated.
tier: all   # the other tiers run the demo without a scenario
timeout_s: 360
nodes: {}
steps:
  - towpath: { run: "demo --json", json: { differences: 0, lost: 0, duplicated: 0, evidence: verified, errors: 0, restarts: 0, moves: [{ verb: cutover }, { verb: rollback }, { verb: cutover }, { verb: cutover }, { verb: rollback }, { verb: cutover }] } }
