# shellcheck shell=bash disable=SC2034
# What the reader of docs/guides/migrate.md already has: a secured source, and owners who redeploy.
# tests/readme runs this file in the page's shell, before the page's commands.

# shellcheck source=tests/pages/secured-source.sh
. "$REPOSITORY/tests/pages/secured-source.sh"
TARGET=127.0.0.1:9092 target_ca=plans/setup/ca.pem
# shellcheck source=tests/pages/applications.sh
. "$REPOSITORY/tests/pages/applications.sh"

(
    redeploy_consumers
    produce target 101 200
) &

# tests/readme calls this function after the page's commands.
check_page() { check_applications; }
