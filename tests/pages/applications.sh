# shellcheck shell=bash disable=SC2154
# Three families and an archiver that run on $SOURCE. Their clients reach the target at $TARGET, and trust $target_ca there.

declare -A readers=([carts]=checkout [prices]=pricer [views]=ranker)
all_topics=(--topic carts --topic prices --topic views)
for topic in "${!readers[@]}"; do
    kafka-topics.sh "${as_admin[@]}" --create --topic "$topic" --partitions 2
    kafka-acls.sh "${as_admin[@]}" --add --allow-principal "User:${readers[$topic]}" --consumer --topic "$topic" --group "${readers[$topic]}"
done >acls.txt
kafka-acls.sh "${as_admin[@]}" --add --allow-principal User:shop --producer "${all_topics[@]}" >>acls.txt
kafka-acls.sh "${as_admin[@]}" --add --allow-principal User:archiver --consumer "${all_topics[@]}" --group archiver >>acls.txt
for user in shop archiver "${readers[@]}"; do echo "$user: \"$(cat "$user.password")\""; done >passwords.yaml

# client USER SIDE ARGUMENTS: replaces the current subshell by the application.
client() {
    local address=$SOURCE ca=ca.pem
    [ "$2" = source ] || { address=$TARGET ca=$target_ca; }
    exec "$CLIENT_TOOLS/python" "$REPOSITORY/tests/pages/client.py" "$1" "$address" "$ca" "${@:3}" 2>>"$1.log"
}
consume() { client "$1" "$2" consume "${@:3}" >>"$1.txt"; }
produce() { for topic in "${!readers[@]}"; do seq "$2" "$3" | (client shop "$1" produce "$topic"); done; }
start_consumers() {
    consumers=()
    for topic in "${!readers[@]}"; do
        consume "${readers[$topic]}" "$1" "$topic" &
        consumers+=($!)
    done
    consume archiver "$1" "${!readers[@]}" &
    consumers+=($!)
}
await_records() { until [ "$(cat {checkout,pricer,ranker,archiver}.txt | wc -l)" -ge $((6 * $1)) ]; do sleep 1; done; }

produce source 1 100
start_consumers source
await_records 100

redeploy_consumers() {
    until towpath diff archiver "${!readers[@]}" >linked.txt 2>&1; do sleep 2; done
    local old=("${consumers[@]}")
    start_consumers target
    kill "${old[@]}"
}

check_applications() {
    produce target 201 300
    await_records 300
    for topic in "${!readers[@]}"; do
        diff <(seq 300) <(cut -d' ' -f2 "${readers[$topic]}.txt" | sort -n)
        grep -q 'verdict good' "evidence/$topic.html"
    done
    # A forgotten producer.
    echo 301 | (client shop source produce carts)
    until grep -q ' 301$' checkout.txt; do sleep 1; done
    ! grep -rF -f admin.password -f towpath.password plans towpath.log towpath-data evidence
}
