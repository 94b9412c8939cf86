#!/bin/bash
# serve.sh PLANS ADDRESS: runs the service that `discover` has configured, at a free address.
set -eu
sed -i "s/^http: .*/http: $2/" "$1/setup/service.yaml"
echo $$ >service.pid
exec "$TOWPATH" serve --config "$1/setup/service.yaml"
