"""A client of Kvorum's binary protocol (docs/internals/formats/tcp_protocol.md). Keys are str, values bytes."""
import io
import itertools
import socket
import struct
import time

HELLO, PING, PONG, WRITE, GET, WATCH, CREDIT = 0x01, 0x02, 0x03, 0x10, 0x11, 0x13, 0x15
ERROR, STREAM_END, GOAWAY = 0x82, 0x84, 0x85
PUT, DELETE, INCREMENT, FAILED, SESSION_EXPIRED = 1, 2, 7, 8, 22
OPERATION, OPEN_SESSION, CLOSE_SESSION = b"\1\1", b"\1\3", b"\1\4"  # A command's version and kind.


class KvError(Exception):
    def __init__(self, code, message):
        super().__init__(f"{message} (code {code})")
        self.code = code


def varint(n):
    return bytes([n]) if n < 128 else bytes([n & 127 | 128]) + varint(n >> 7)


def sized(data):
    return varint(len(data)) + data


def stored(key):
    return b"\1" + key.encode()


class Reader(io.BytesIO):
    def u8(self):
        return self.read(1)[0]

    def varint(self):
        byte = self.u8()
        return byte if byte < 128 else byte & 127 | self.varint() << 7

    def sized(self):
        return self.read(self.varint())

    def record(self):
        present, _flags, key, value = self.u8(), self.u8(), self.sized(), self.sized()
        revision, _created, _version, _sub = (self.varint() for _ in range(4))
        _lease, _expiry = present & 1 and self.read(8), present & 2 and self.varint()
        return revision, key[1:].decode(errors="surrogateescape"), value


class Connection:
    """Carries one request at a time. Raises OSError wherever another attempt may succeed."""

    def __init__(self, endpoint):
        host, port = endpoint.rsplit(":", 1)
        with socket.create_connection((host.strip("[]"), int(port)), timeout=5) as tcp:
            self.file = tcp.makefile("rwb")  # The socket lives as long as this file.
        self.send(HELLO, b"KVRM\1\1" + varint(32 << 20) + sized(b"python"))
        self.receive()

    def send(self, opcode, payload=b"", request_id=1):
        self.file.write(struct.pack("<IBI", 5 + len(payload), opcode, request_id) + payload)
        self.file.flush()

    def read(self, size):
        if len(data := self.file.read(size)) < size:
            raise ConnectionError("the node closed the connection")
        return data

    def receive(self):
        while True:
            length, opcode, request_id = struct.unpack("<IBI", self.read(9))
            payload = Reader(self.read(length - 5))
            if opcode in (ERROR, STREAM_END, GOAWAY):
                (code, flags), message = struct.unpack("<HB", payload.read(3)), payload.sized().decode()
                raise ConnectionError(message) if flags & 1 else KvError(code, message)  # 1: retryable
            if opcode == PING:
                self.send(PONG, request_id=request_id)
            elif opcode != PONG:
                return payload


class Client:
    def __init__(self, endpoints, retry_seconds=30):
        self.endpoints, self.retry_seconds = list(endpoints), retry_seconds
        self.rotation, self.connection = itertools.cycle(self.endpoints), None
        self.session = self.sequence = 0

    def get(self, key):
        result = self._request(GET, b"\0\0\0" + sized(stored(key)))  # Linearizable, at the newest revision.
        _revision, found = result.varint(), result.u8()
        return result.record()[2] if found else None

    def put(self, key, value):
        return self._write(PUT, 0, key, sized(value))[0]

    def delete(self, key):
        return self._write(DELETE, 0, key, b"")[0]

    def increment(self, key):
        _, result = self._write(INCREMENT, 1, key, varint(1) + varint(0))  # By 1; the key keeps its expiry.
        return -result.varint() if result.u8() else result.varint()

    def watch(self, prefix, from_revision):
        """Yields (revision, key, value) once for each change, in order. A delete has the value None."""
        start = stored(prefix)
        keys = sized(start) + sized(start[:-1] + bytes([start[-1] + 1]))
        for endpoint in itertools.cycle(self.endpoints):
            try:
                connection, events = Connection(endpoint), []
                connection.send(WATCH, varint(0) + varint(1 << 20) + b"\2" + varint(from_revision) + keys)
                connection.send(CREDIT, varint(0))  # Asks for progress, to stay ahead of compaction when idle.
                while True:
                    batch = connection.receive()
                    up_to, partial = batch.varint(), batch.u8()
                    events += [(batch.u8() & 1, batch.record()) for _ in range(batch.varint())]
                    if not partial:
                        for deleted, (revision, key, value) in events:
                            yield revision, key, None if deleted else value
                        from_revision, events = max(from_revision, up_to + 1), []
                    connection.send(CREDIT, varint(batch.tell()))
            except OSError:
                time.sleep(0.1)  # Then resume at the next node.

    def close(self):
        if self.session:
            self._command(CLOSE_SESSION + varint(self.session))
        self.session, self.connection = 0, None

    def _write(self, operation, flags, key, rest):
        if not self.session:
            self.session, self.sequence = self._command(OPEN_SESSION)[1].varint(), 0
        self.sequence += 1
        write_id = varint(self.session) + varint(self.sequence) + varint(0)  # A retry is recognised by this.
        return self._command(OPERATION + write_id + bytes([operation, flags]) + sized(stored(key)) + rest)

    def _command(self, command):
        result = self._request(WRITE, command)
        kind, revision = result.u8(), result.varint()
        if kind != FAILED:
            return revision, result
        if (code := result.u8()) == SESSION_EXPIRED:
            self.session = 0  # Do not resend: an earlier attempt may have been applied.
        raise KvError(code, result.sized().decode())

    def _request(self, opcode, payload):
        deadline = time.monotonic() + self.retry_seconds
        while True:
            try:
                # Only a success puts the connection back, so a late response cannot answer the next request.
                connection, self.connection = self.connection or Connection(next(self.rotation)), None
                connection.send(opcode, varint(3000) + payload)  # The node's timeout in milliseconds.
                result, self.connection = connection.receive(), connection
                return result
            except OSError:
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.1)
