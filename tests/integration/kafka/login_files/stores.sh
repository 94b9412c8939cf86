#!/usr/bin/env bash
# Makes the certificates and stores of files.yaml in the working directory.
set -euo pipefail

# certify NAME SUBJECT IS_CA DAYS [ISSUER]
certify() {
    local signer=()
    [ $# = 4 ] || signer=(-CA "$5.pem" -CAkey "$5.key")
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout "$1.key" -out "$1.pem" -subj "/CN=$2" \
        -addext "basicConstraints=CA:$3" -addext "subjectAltName=DNS:$2" -days "$4" "${signer[@]}"
}
keytool() { command keytool -J-XX:TieredStopAtLevel=1 -noprompt -storepass hunter2 "$@"; }
import_keys() { keytool -importkeystore -srckeystore "$1" -srcstorepass hunter2 -destkeystore "$2" -deststoretype "$3"; }

certify root root true 9
certify issuing issuing true 9 root
certify broker localhost false 9 issuing
certify sibling localhost false 9 issuing
certify self localhost true 9
certify link link false 2 root
# The key that the broker does not trust comes first in the store, and expires last.
certify foreign foreign false 9
cat broker.key broker.pem issuing.pem root.pem >chain.keystore
cat broker.key broker.pem >bare.keystore
cat link.key link.pem >named.keystore
cat self.key self.pem >self.keystore

for name in foreign link; do
    openssl pkcs12 -export -name $name -in $name.pem -inkey $name.key -passout pass:hunter2 -out $name.p12
done
cp foreign.p12 two.p12
import_keys link.p12 two.p12 PKCS12
import_keys two.p12 two.jks JKS
import_keys link.p12 link.jceks JCEKS
for type in jks pkcs12 jceks; do
    keytool -importcert -file root.pem -keystore trust.$type -storetype $type
done
echo 'KafkaClient { org.apache.kafka.common.security.plain.PlainLoginModule required username="link" password="hunter2"; };' >jaas.conf
