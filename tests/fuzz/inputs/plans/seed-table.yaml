table: shop.orders
cluster: legacy
topic: orders
catalog: lake
columns: { user: string, price: "decimal(9, 2)", at: timestamp }
mask: { secret: "env:MASK", hash: [user], keep: [price, at] }
