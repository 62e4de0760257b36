"""Writes, reads and watches a few keys."""
import os
from contextlib import closing

from kvorum import Client

endpoints = os.environ.get("KVORUM_ENDPOINTS", "127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420")

with closing(Client(endpoints.split(","))) as store:
    first = store.put("python/greeting", b"hello")
    print(store.get("python/greeting"))
    print(store.increment("python/runs"))
    last = store.delete("python/greeting")

    for revision, key, value in store.watch("python/", first):
        print(key, value)
        if revision >= last:
            break
