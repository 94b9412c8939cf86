claim: An exported bundle verifies offline, and fails to verify with any one byte changed.
tier: full
needs: [python3]
timeout_s: 180
nodes:
  legacy: { kafka: { version: "3.9.1" } }
  target: { broker: {} }
  service: { serve: { target: target } }
steps:
  - topic: { on: legacy, name: views, partitions: 2 }
  - produce: { on: legacy, topic: views, as: load, records: { count: 200, seed: 1 } }
  - consume: { on: legacy, topics: [views], as: source, group: ranker }
  - await_consumer: { name: source, received: 200 }
  - stop_consumer: { name: source }
  - towpath: { run: "link plan.yaml" }
  - towpath: { run: "diff views" }
  - towpath: { run: "cutover views --group ranker" }
  - towpath: { run: "evidence export views --output bundle.jsonl" }
  - towpath: { run: "evidence verify bundle.jsonl", says: ["signer unknown"] }
  - towpath: { run: "evidence verify bundle.jsonl --trust ${service.dir}/data/signing-key.pub.pem --json", json: { holds: true, trusted: true, verdict: verified } }
  - shell:
      run: |
        python3 - <<'PY'
        import os, random, subprocess
        whole = open("bundle.jsonl", "rb").read()
        random.seed(1)
        for place in [0, len(whole) - 2] + random.sample(range(len(whole)), 18):
            changed = bytearray(whole)
            changed[place] ^= 1
            open("changed.jsonl", "wb").write(changed)
            said = subprocess.run([os.environ["TOWPATH"], "evidence", "verify", "changed.jsonl"], capture_output=True, text=True)
            assert said.returncode == 1, (place, said)
        PY
