#!/usr/bin/env bash
# Runs a Ceph cluster of one monitor, one OSD in memory and one gateway, until it is killed.
# usage: ceph.sh FOLDER GATEWAY_PORT MONITOR_PORT ACCESS_KEY SECRET_KEY
set -euo pipefail
folder=$1 gateway_port=$2 monitor_port=$3 access_key=$4 secret_key=$5
fsid=$(</proc/sys/kernel/random/uuid) monitor="[v2:127.0.0.1:$monitor_port]"
export CEPH_CONF=$folder/ceph.conf

mkdir -p "$folder"/{mon,osd}
cat >"$CEPH_CONF" <<END
[global]
fsid = $fsid
mon_host = $monitor
public_addr = 127.0.0.1
cluster_addr = 127.0.0.1
auth_cluster_required = none
auth_service_required = none
auth_client_required = none
ms_mon_client_mode = crc
run_dir = $folder
crash_dir = $folder
admin_socket =
log_file =
mon_cluster_log_to_file = false
mon_data = $folder/mon
mon_data_avail_crit = 0
paxos_propose_interval = 0.05
osd_data = $folder/osd
osd_objectstore = memstore
memstore_device_bytes = 4294967296
osd_pool_default_size = 1
osd_pool_default_pg_num = 4
osd_pool_default_pgp_num = 4
osd_crush_chooseleaf_type = 0
rgw_frontends = beast endpoint=127.0.0.1:$gateway_port
rgw_thread_pool_size = 32
END

# Each daemon ends with this script, even if the script gets SIGKILL.
daemon() { setpriv --pdeathsig KILL "$@" --foreground & }

monmaptool --create --fsid "$fsid" --addv a "$monitor" "$folder/monmap"
ceph-mon --mkfs --id a --monmap "$folder/monmap"
daemon ceph-mon --id a --public-addr "v2:127.0.0.1:$monitor_port"
osd_uuid=$(</proc/sys/kernel/random/uuid)
ceph osd new "$osd_uuid"
ceph-osd --mkfs --id 0 --osd-uuid "$osd_uuid"
daemon ceph-osd --id 0
radosgw-admin user create --uid towpath --display-name towpath --access-key "$access_key" --secret "$secret_key"
daemon radosgw
wait -n
