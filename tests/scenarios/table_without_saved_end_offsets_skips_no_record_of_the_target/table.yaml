table: shop.views
cluster: legacy
topic: views
catalog: lake
commit_interval: 200ms
columns: { kind: string, item: string }
