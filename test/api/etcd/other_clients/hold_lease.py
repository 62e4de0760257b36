"""
Holds a lease, and a lock where the library has one, with a client library of etcd for Python, as a service of its user would: it goes on when a call fails. Prints what has become of them as JSON.

    hold_lease.py LIBRARY HOST PORT USER PASSWORD SECONDS
"""

import json
import sys
import time

library, host, port, user, password, seconds = sys.argv[1:]
TTL_SECONDS = 20
PAUSE_SECONDS = 0.4
# A slow machine gets more than SECONDS for these writes, unless the calls keep failing.
MIN_WRITES = 21
MAX_ERRORS = 100


def grpc_client():
    import etcd3
    import etcd3.etcdrpc as rpc

    client = etcd3.client(host=host, port=int(port), user=user, password=password, timeout=8)
    # The library sends the token as metadata, too; this way newer releases of gRPC take over TLS only.
    client.call_credentials = None

    def login():
        request = rpc.AuthenticateRequest(name=user, password=password)
        client.metadata = (("token", client.auth_stub.Authenticate(request, 8).token),)

    lock = client.lock("python", ttl=TTL_SECONDS)
    assert lock.acquire(timeout=10)
    return client, lock, login


def json_client():
    import etcd3gw

    client = etcd3gw.client(host=host, port=int(port), timeout=8)

    def login():
        client.session.headers.pop("Authorization", None)
        answer = client.post(client.get_url("/auth/authenticate"), json={"name": user, "password": password})
        client.session.headers["Authorization"] = answer["token"]

    login()
    return client, None, login


def values(client, prefix):
    return [str(pair[0], "utf-8") for pair in client.get_prefix(prefix)]


client, lock, login = grpc_client() if library == "etcd3" else json_client()
prefix = f"/app/{library}"
lease = client.lease(TTL_SECONDS)
client.put(f"{prefix}/alive", "yes", lease=lease)
print("ready", flush=True)

written = []
errors = []
end = time.monotonic() + float(seconds)
while time.monotonic() < end or (len(written) < MIN_WRITES and len(errors) < MAX_ERRORS):
    try:
        lease.refresh()
        if lock is not None:
            lock.refresh()
        value = str(len(written))
        client.put(f"{prefix}/n/{value}", value)
        written.append(value)
    except Exception as error:
        # etcd3gw keeps the server's message out of the error's text.
        message = f"{error} {getattr(error, 'detail_text', '')}"
        errors.append(f"{type(error).__name__}: {message}"[:200])
        # While no leader was there, the token has not been used.
        if "invalid auth token" in message:
            login()
    time.sleep(PAUSE_SECONDS)

login()
missing = sorted(set(written) - set(values(client, f"{prefix}/n/")))
print(
    json.dumps(
        {
            "alive": values(client, f"{prefix}/alive") == ["yes"],
            "locked": lock is None or lock.is_acquired(),
            "written": len(written),
            "missing": missing,
            "errors": errors,
        }
    )
)
