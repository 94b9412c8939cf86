# shellcheck shell=bash
# What the reader of docs/guides/tables.md already has: a linked topic of JSON records, and the page's first two YAML files.

yaml_block() { awk -v wanted="$1" '/^```/ { inside = $0 == "```yaml" && ++count == wanted; next } inside' "$REPOSITORY/docs/guides/tables.md"; }
await_ready() { until curl -sf "http://127.0.0.1:$1/readyz"; do sleep 0.2; done; }

echo '{ data: legacy, listen: "127.0.0.1:9092", http: "127.0.0.1:8001", producer_ids_from_zero: true, auto_create_topics: true }' >legacy.yaml
echo '{ data: target, listen: "127.0.0.1:9093", http: "127.0.0.1:8002" }' >target.yaml
yaml_block 1 | sed "s#/var/lib#$PWD#; /^clusters:/a\\  towpath: { bootstrap: '127.0.0.1:9093' }" >service.yaml
yaml_block 2 >product-views.table.yaml
MASK_SECRET=$(openssl rand -hex 32)
export MASK_SECRET
for cluster in legacy target; do towpath broker --config $cluster.yaml >$cluster.log 2>&1 & done
await_ready 8001
await_ready 8002
towpath serve --config service.yaml >service.log 2>&1 &
await_ready 8088
seq 4701 4800 | sed 's/.*/user-&|{"user_id":"user-&","sku":"a","price":1.5,"email":"&@example.com"}/' |
    kcat -b localhost:9092 -P -K '|' -t product-views
echo '{ family: views, source: legacy, target: towpath, topics: [product-views] }' >plan.yaml
towpath link plan.yaml

check_page() { towpath table diff recs.product_views | grep '100 of 100 rows' && grep -q 'moved from legacy' views.html; }
