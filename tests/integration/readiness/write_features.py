"""Writes features of many users with Feast. Arguments: the address of Redis, and the event time in seconds from now."""

import sys

import pandas as pd
from feast import Entity, FeatureStore, FeatureView, Field, FileSource, RepoConfig, ValueType
from feast.types import Int64

users = [f"user-{number}" for number in range(5000)]
at = pd.Timestamp.now(tz="UTC") + pd.Timedelta(seconds=int(sys.argv[2]))
rows = pd.DataFrame({"user_id": users, "count": 1, "at": at})
rows.to_parquet("views.parquet")
user = Entity(name="user", join_keys=["user_id"], value_type=ValueType.STRING)
source = FileSource(path="views.parquet", timestamp_field="at")
view = FeatureView(name="views", entities=[user], schema=[Field(name="count", dtype=Int64)], source=source)
online = {"type": "redis", "connection_string": sys.argv[1]}
store = FeatureStore(config=RepoConfig(project="shop", provider="local", registry="registry.db", online_store=online))
store.apply([user, view])
store.write_to_online_store("views", rows)
