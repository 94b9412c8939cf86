# shellcheck shell=bash disable=SC2218
# What the reader of docs/guides/backup.md already has: three brokers on S3 under an exactly-once application, and a stopped trial.
# The brokers and their bucket are destroyed after the page's first backup.

aws() { "$S3_TOOLS/python" -m awscli "$@"; }
billing=("$CLIENT_TOOLS/python" -Bu "$REPOSITORY/tests/pages/billing.py")
await_port() { until (: <"/dev/tcp/127.0.0.1/$1") 2>/dev/null; do sleep 0.2; done; }
await_ready() { curl -fs --retry 60 --retry-delay 1 --retry-all-errors "http://127.0.0.1:$1/readyz"; }

export AWS_ACCESS_KEY_ID=towpath AWS_SECRET_ACCESS_KEY=towpath AWS_ENDPOINT_URL=http://127.0.0.1:9000
export TOWPATH_BACKUP_AWS_ENDPOINT_URL=http://127.0.0.1:9001
export STORE=s3://estate/towpath BACKUPS=s3://vault/towpath NEW_STORE=s3://spare/towpath S3_STORE=s3://spare/trial
for port in 9000 9001; do "$S3_TOOLS/python" "$REPOSITORY/tests/src/stores/moto_server.py" $port 2>>s3.log & done
# The S3 client needs a certificate authority on the machine.
openssl req -x509 -newkey ed25519 -nodes -subj /CN=machine -keyout machine.key -out machine.pem 2>openssl.log
export SSL_CERT_FILE=$PWD/machine.pem

echo '{ listen: "127.0.0.1:19092", data: source, auto_create_topics: true, producer_ids_from_zero: true }' >source.yaml
towpath broker --config source.yaml 2>source.log &
await_port 19092
seq 100 | kcat -P -b 127.0.0.1:19092 -t views
mkdir -p plans/setup
legacy='legacy: { bootstrap: "127.0.0.1:19092" }'
printf '%s\n' "store: file://$PWD/towpath-data/store" "data: towpath-data/broker" "sources: { $legacy }" >plans/setup/broker.yaml
printf '%s\n' "store: file://$PWD/towpath-data/store" "data: towpath-data/linker" \
    "clusters: { $legacy, towpath: { bootstrap: '127.0.0.1:9092' } }" >plans/setup/service.yaml
echo '{ family: views, source: legacy, target: towpath, topics: [views] }' >plans/views.yaml
towpath serve --config plans/setup/service.yaml --broker plans/setup/broker.yaml 2>towpath.log &
await_ready 8088
towpath link plans/views.yaml
towpath diff views
kill $! && wait $!

await_port 9000
await_port 9001
for bucket in 9000/estate 9000/spare 9001/vault; do curl -fsS -X PUT "http://127.0.0.1:$bucket"; done
echo admin-password >admin.password
brokers=()
for id in 1 2 3; do
    cat >broker-$id.yaml <<END
store: $STORE
wal: object
node_id: $id
data: data-$id
http: 127.0.0.1:965$id
listeners: [{ name: ALL, address: "127.0.0.1:919$id", protocol: SASL_PLAINTEXT }]
users: { admin: "file:admin.password" }
authorizer: acls
super_users: ["User:admin"]
cluster:
  listener: ALL
  broker_principals: ["User:admin"]
  security: { protocol: SASL_PLAINTEXT, sasl: { mechanism: SCRAM-SHA-512, username: admin, password: "file:admin.password" } }
END
    towpath broker --config broker-$id.yaml 2>broker-$id.log &
    brokers+=($!)
done

await_brokers() { for id in 1 2 3; do await_ready 965$id; done; }
start_application() {
    "${billing[@]}" order >>orders.txt 2>>order.log &
    ordering=$!
    "${billing[@]}" bill >>transactions.txt 2>>bill.log &
    invoicing=$!
    "${billing[@]}" progress
}
await_brokers
"${billing[@]}" create
start_application
cp orders.txt orders-before-backup.txt

# Wraps only the page's first command.
towpath() {
    unset -f towpath
    towpath "$@"
    "${billing[@]}" progress
    kill -KILL "${brokers[@]}" "$ordering" "$invoicing"
    aws s3 rb --force s3://estate >/dev/null
    rm -rf data-{1,2,3}
}

check_page() {
    await_brokers
    start_application
    kill "$ordering"
    "${billing[@]}" verify

    await_ready 8088
    seq 101 200 | kcat -P -b 127.0.0.1:9092 -t views
    towpath diff views --anew | grep '200 records compared, all equal'
}
