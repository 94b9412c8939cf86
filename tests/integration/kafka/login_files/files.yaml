# Kafka's Java client logs in with every file, unless it has `java_fails`. stores.sh makes the stores.
listeners: [OPEN, SASL, MUTUAL, OPTIONAL, BARE, SELF, NAMED, CBC]
server:
  listener.security.protocol.map: PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,OPEN:PLAINTEXT,SASL:SASL_SSL,MUTUAL:SSL,OPTIONAL:SSL,BARE:SSL,SELF:SSL,NAMED:SSL,CBC:SSL
  ssl.keystore.type: PEM
  ssl.keystore.location: $DIR/chain.keystore
  ssl.truststore.location: $DIR/trust.jks
  listener.name.mutual.ssl.client.auth: required
  listener.name.optional.ssl.client.auth: requested
  listener.name.bare.ssl.keystore.location: $DIR/bare.keystore
  listener.name.self.ssl.keystore.location: $DIR/self.keystore
  listener.name.named.ssl.keystore.location: $DIR/named.keystore
  listener.name.cbc.ssl.cipher.suites: TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256
  sasl.enabled.mechanisms: PLAIN,OAUTHBEARER
  listener.name.sasl.plain.sasl.jaas.config: org.apache.kafka.common.security.plain.PlainLoginModule required user_link="hunter2";
  listener.name.sasl.oauthbearer.sasl.jaas.config: org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;
  listener.name.sasl.oauthbearer.sasl.server.callback.handler.class: TokenValidator
files:
  jks-trust-store-as-key-store:
    listener: SASL
    lines:
      - &sasl "security.protocol=SASL_SSL\nssl.truststore.location=trust.jks\nsasl.mechanism=PLAIN"
      - &plain sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username="link" password="hunter2";
      - &unlock ssl.keystore.password=hunter2
      - ssl.keystore.location=trust.jks
  pkcs12-trust-store-as-key-store: { listener: SASL, lines: [*sasl, *plain, *unlock, ssl.keystore.location=trust.pkcs12] }
  keys-for-the-schema-registry:
    listener: OPEN
    lines: [schema.registry.ssl.truststore.location=trust.jks, ssl.truststore.location=absent.jks]
    warning: connects in plaintext

  two-keys-in-jks:
    listener: MUTUAL
    lines: [&ssl "security.protocol=SSL\nssl.truststore.location=trust.jks", *unlock, ssl.keystore.location=two.jks]
  two-keys-in-pkcs12: { listener: MUTUAL, lines: [*ssl, *unlock, ssl.keystore.location=two.p12] }
  foreign-key-where-none-is-required: { listener: OPTIONAL, lines: [*ssl, *unlock, ssl.keystore.location=foreign.p12] }
  foreign-key-where-one-is-required:
    { listener: MUTUAL, lines: [*ssl, *unlock, ssl.keystore.location=foreign.p12], java_fails: true, error: ssl.keystore.location }
  certificate-for-java-and-for-librdkafka:
    listener: MUTUAL
    lines: [*ssl, *unlock, ssl.keystore.location=link.p12, ssl.certificate.location=link.pem, ssl.key.location=link.key]
  jceks-key-store:
    { listener: MUTUAL, lines: [*ssl, *unlock, ssl.keystore.location=link.jceks, ssl.keystore.type=JCEKS], error: ssl.keystore.type }
  jceks-trust-store: { listener: OPTIONAL, lines: [*ssl, ssl.truststore.location=trust.jceks, ssl.truststore.type=JCEKS] }
  old-cipher: { listener: CBC, lines: [*ssl, ssl.cipher.suites=TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256], error: ssl.cipher.suites }

  trusts-the-broker:
    listener: OPTIONAL
    lines: [&pem "security.protocol=SSL\nssl.truststore.type=PEM", ssl.truststore.location=broker.pem]
    warning: accepts any certificate of that CA
  trusts-the-broker-under-any-name:
    listener: OPTIONAL
    lines: [*pem, ssl.truststore.location=broker.pem, ssl.endpoint.identification.algorithm=]
    error: ssl.truststore.location
  trusts-a-broker-that-sends-no-chain: { listener: BARE, lines: [*pem, ssl.truststore.location=broker.pem], error: ssl.truststore.location }
  trusts-a-self-signed-broker: { listener: SELF, lines: [*pem, ssl.truststore.location=self.pem] }
  trusts-the-intermediate-ca: { listener: OPTIONAL, lines: [*pem, ssl.truststore.location=issuing.pem] }
  name-is-not-in-the-certificate:
    { listener: NAMED, lines: [*ssl], java_fails: true, error: ssl.endpoint.identification.algorithm }
  trusts-another-broker-of-the-ca: { listener: OPTIONAL, lines: [*pem, ssl.truststore.location=sibling.pem], java_fails: true, error: UnknownIssuer }

  password-for-java-and-for-librdkafka: { listener: SASL, lines: [*sasl, *plain, sasl.username=other, sasl.password=other] }
  separate-jaas-file: { listener: SASL, lines: [*sasl], error: java.security.auth.login.config }
  plugin-that-is-not-needed:
    listener: SASL
    lines: [*sasl, *plain, &vault sasl.client.callback.handler.class=LogIn$Vault]
    warning: sasl.client.callback.handler.class
  plugin-that-has-the-password:
    listener: SASL
    lines: [*sasl, *vault, sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required;]
    error: sasl.client.callback.handler.class
  plugin-that-decrypts-the-password:
    listener: SASL
    lines: [*sasl, *vault, sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username="link" password="encrypted";]
    error: sasl.client.callback.handler.class

  strimzi-audience:
    listener: SASL
    lines:
      - *sasl
      - &strimzi |-
        sasl.mechanism=OAUTHBEARER
        sasl.login.callback.handler.class=io.strimzi.kafka.oauth.client.JaasClientOauthLoginCallbackHandler
        sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required \
          oauth.access.token.is.jwt="false" oauth.client.id="link" \
      - oauth.token.endpoint.uri="$ISSUER/audience" oauth.client.secret="hunter2" oauth.audience="urn:kafka";
  strimzi-token: { listener: SASL, lines: [*sasl, *strimzi, oauth.access.token="$TOKEN";] }
  strimzi-token-file: { listener: SASL, lines: [*sasl, *strimzi, oauth.access.token.location="token";] }
  strimzi-password-grant:
    listener: SASL
    lines:
      - *sasl
      - *strimzi
      - &endpoint oauth.token.endpoint.uri="$ISSUER/token" \
      - oauth.client.secret="hunter2" oauth.password.grant.username="ann" oauth.password.grant.password="hunter2";
    error: oauth.password.grant.username
  strimzi-refresh-token:
    { listener: SASL, lines: [*sasl, *strimzi, *endpoint, oauth.client.secret="hunter2" oauth.refresh.token="hunter2";], error: oauth.refresh.token }
  strimzi-assertion: { listener: SASL, lines: [*sasl, *strimzi, *endpoint, oauth.client.assertion="hunter2";], error: oauth.client.assertion }
  unsecured-token:
    listener: SASL
    lines:
      - *sasl
      - sasl.mechanism=OAUTHBEARER
      - &bearer sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required \
      - unsecuredLoginStringClaim_sub="link";
    error: unsecuredLoginStringClaim_sub
  url-encoded-secret:
    listener: SASL
    lines:
      - *sasl
      - sasl.mechanism=OAUTHBEARER
      - sasl.login.callback.handler.class=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler
      - sasl.oauthbearer.token.endpoint.url=$ISSUER/encoded
      - sasl.oauthbearer.header.urlencode=true
      - *bearer
      - clientId="link" clientSecret="hunter2+";
