"""Writes the broker's file for a stage of docs/guides/broker-authentication.md#securing-a-running-broker.

python3 secure.py open|both|closed
"""

import json
import sys
from pathlib import Path

file = Path("secrets/target.yaml")
# As it was before the first stage: with every listener, and the passwords' places.
made = file.with_suffix(".made")
if not made.exists():
    made.write_text(file.read_text())
full = json.loads(made.read_text())
plaintext, sasl = full["listeners"][:2]

secured = {
    "users": {"admin": full["users"]["admin"]},
    "authorizer": "acls",
    "super_users": ["User:admin"],
}
stages = {
    "open": {"listeners": [plaintext]},
    "both": {"listeners": [plaintext, sasl], "allow_everyone_if_no_acl_found": True, **secured},
    "closed": {"listeners": [sasl], **secured},
}
file.write_text(json.dumps(stages[sys.argv[1]]))

# How the administrator's commands log in. The harness looks for passwords everywhere but in this folder.
Path("secrets/admin.properties").write_text(f"""\
security.protocol=SASL_SSL
ssl.truststore.type=PEM
ssl.truststore.location=secrets/ca.pem
sasl.mechanism=SCRAM-SHA-512
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
username="admin" password="{Path("secrets/admin.password").read_text()}";
""")
Path("admin").write_text(f"""\
#!/bin/sh
tool=$1
shift
exec bin/kafka-$tool.sh --bootstrap-server {sasl["advertised"]} --command-config secrets/admin.properties "$@"
""")
