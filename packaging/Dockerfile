# docker build -f packaging/Dockerfile -t towpath .
# docs/start/install.md says how it runs.
# packaging/release replaces the base, and the stage `build` by the files that it has built.
ARG BASE=debian:bookworm-slim

FROM rust:1-bookworm AS build
# hadolint ignore=DL3008
RUN apt-get update \
    && apt-get install -y --no-install-recommends libclang-dev libcurl4-openssl-dev libkrb5-dev libsasl2-dev \
    && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY . .
# The caches outlive the build: another one compiles only what has changed.
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/src/target \
    cargo build --locked --release --bin towpath --features kerberos,oauth-extensions \
    && install -D --strip target/release/towpath /staged/usr/bin/towpath \
    && install -D -m 644 LICENSE /staged/usr/share/doc/towpath/LICENSE

FROM $BASE
# The suite fixes the versions. The Helm chart's rollout script needs curl and jq.
# Debian's krb5.conf would make the build machine's domain, or else MIT's realm, the default realm.
# A container that is started with another user ID has group 0, so that group may write to the volume.
# hadolint ignore=DL3008
RUN apt-get update \
    && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends \
        ca-certificates curl jq krb5-user libcurl4 libsasl2-modules-gssapi-mit libssl3 zlib1g \
    && truncate -s 0 /etc/krb5.conf \
    && apt-get clean \
    && rm -rf /var/lib/apt/lists/* \
    && groupadd --gid 10001 towpath \
    && useradd --uid 10001 --gid towpath --home-dir /var/lib/towpath --no-create-home --shell /usr/sbin/nologin towpath \
    && install -d -o towpath -g root -m 770 /var/lib/towpath
COPY --from=build /staged/usr /usr
# By number, so that an orchestrator sees that it is not root.
USER 10001:10001
WORKDIR /var/lib/towpath
VOLUME /var/lib/towpath
# Broker, its health and metrics, linking service.
EXPOSE 9092 9644 8088
ENTRYPOINT ["/usr/bin/towpath"]
CMD ["--help"]
