table: shop.views
cluster: target
topic: views
catalog: lake
columns: { kind: string, item: long }
mask: { keep: [_kafka.key, kind, item] }
