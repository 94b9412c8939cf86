# shellcheck shell=bash disable=SC2034,SC2154
# What the reader of docs/guides/migrate.md already has: two Kafka clusters with SCRAM and ACLs, and owners who redeploy.
# tests/readme runs this file in the page's shell, before the page's commands.

# shellcheck source=tests/pages/logins.sh
. "$REPOSITORY/tests/pages/logins.sh"
cat server.key server.pem >keystore.pem

# start_kafka VERSION ADDRESS USER...
start_kafka() {
    local plaintext user
    read -r plaintext < <(apache-kafka "$1" "listener=SASL_SSL://$2" ssl.keystore.type=PEM "ssl.keystore.location=$PWD/keystore.pem" \
        sasl.enabled.mechanisms=SCRAM-SHA-512 listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL \
        'listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;' \
        authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer 'super.users=User:admin;User:ANONYMOUS')
    for user in "${@:3}"; do
        kafka-configs.sh --bootstrap-server "$plaintext" --alter --user "$user" --add-config "SCRAM-SHA-512=[password=$(cat "$user.password")]"
    done
}

SOURCE=localhost:19093 TARGET=localhost:29093 target_ca=ca.pem
start_kafka 3.9.1 "$SOURCE" admin towpath shop checkout pricer ranker archiver
start_kafka 4.4.0 "$TARGET" admin towpath
cp towpath.properties target.properties
cp admin.properties target-admin.properties
as_admin=(--bootstrap-server "$SOURCE" --command-config admin.properties)
# shellcheck source=tests/pages/applications.sh
. "$REPOSITORY/tests/pages/applications.sh"

(
    redeploy_consumers
    for topic in "${!readers[@]}"; do
        until towpath status "$topic" --json | grep '"producers":{[^}]*"side":"target"' >/dev/null; do sleep 1; done
    done
    produce source 101 150
    produce target 151 200
) &
owners=$!

# The reader completes the migration once the owners have redeployed.
towpath() {
    [ "$1" != complete ] || wait "$owners"
    command towpath "$@"
}

# tests/readme calls this function after the page's commands.
check_page() {
    grep -q 'rejects the SCRAM logins of librdkafka before 2.6.1' towpath.log
    check_applications
}
