"""A minimal client on a raw socket, with only the requests whose response timing the suites test."""
import socket
import struct
import time
import uuid
from collections.abc import Iterable

PRODUCE, FETCH, LIST_OFFSETS, METADATA, CREATE_TOPICS, DELETE_TOPICS = 0, 1, 2, 3, 19, 20
BATCH_OVERHEAD = 61


def crc_table():
    table = []
    for byte in range(256):
        for _ in range(8):
            byte = byte >> 1 ^ (0x82F63B78 if byte & 1 else 0)
        table.append(byte)
    return table


CRC = crc_table()


def crc32c(data):
    crc = 0xFFFFFFFF
    for byte in data:
        crc = CRC[(crc ^ byte) & 0xFF] ^ crc >> 8
    return crc ^ 0xFFFFFFFF


def unsigned(number):
    out = bytearray()
    while number > 0x7F:
        out.append(number & 0x7F | 0x80)
        number >>= 7
    out.append(number)
    return bytes(out)


def varint(number):
    return unsigned(number << 1 if number >= 0 else (-number << 1) - 1)


def record_batch(size, timestamp):
    """A batch of exactly `size` bytes with one record."""
    for value in range(size - BATCH_OVERHEAD, -1, -1):
        body = b"\0\0\0" + varint(-1) + varint(value) + bytes(value) + b"\0"
        record = varint(len(body)) + body
        if len(record) + BATCH_OVERHEAD == size:
            break
    else:
        raise ValueError(f"no batch has {size} bytes")
    return batch_of(record, 1, timestamp)


def batch_of(records: bytes, count: int, timestamp: int, codec: int = 0, producer: tuple[int, int, int] = (-1, -1, -1)) -> bytes:
    """A batch of `count` encoded records, which are already compressed with `codec`. `producer` is an id, an epoch and a sequence."""
    behind = struct.pack(">hiqqqhii", codec, count - 1, timestamp, timestamp, *producer, count) + records
    return struct.pack(">qiibI", 0, len(behind) + 9, -1, 2, crc32c(behind)) + behind


def text(value):
    return struct.pack(">h", len(value)) + value.encode()


def compact(value):
    return unsigned(len(value) + 1) + value.encode()


def many(items):
    return struct.pack(">i", len(items)) + b"".join(items)


def compact_many(items):
    return unsigned(len(items) + 1) + b"".join(items)


def frame(key: int, version: int, body: bytes, flexible: bool = False) -> bytes:
    """A request with its size and header."""
    head = struct.pack(">hhi", key, version, 7) + text("wire") + (b"\0" if flexible else b"")
    return struct.pack(">i", len(head) + len(body)) + head + body


def produce_frame(topic: str, partition: int, batch: bytes, acks: int, timeout_ms: int) -> bytes:
    return produce_frame_to(topic, [partition], batch, acks, timeout_ms)


def produce_frame_to(topic: str, partitions: Iterable[int], batch: bytes, acks: int, timeout_ms: int) -> bytes:
    """A request with the same batch for each of the partitions."""
    data = many([text(topic) + many([struct.pack(">ii", partition, len(batch)) + batch for partition in partitions])])
    return frame(PRODUCE, 7, struct.pack(">hhi", -1, acks, timeout_ms) + data)


class Reader:
    """Decodes a response."""

    def __init__(self, data):
        self.data, self.at = data, 0

    def take(self, form):
        values = struct.unpack_from(">" + form, self.data, self.at)
        self.at += struct.calcsize(">" + form)
        return values[0] if len(values) == 1 else values

    def unsigned(self):
        number = shift = 0
        while True:
            byte = self.take("B")
            number |= (byte & 0x7F) << shift
            shift += 7
            if byte < 0x80:
                return number

    def skip(self, count):
        self.at += count

    def uuid(self):
        self.at += 16
        return uuid.UUID(bytes=self.data[self.at - 16:self.at])

    def tags(self):
        for _ in range(self.unsigned()):
            self.unsigned()
            self.skip(self.unsigned())

    def text(self):
        length = self.take("h")
        self.at += max(length, 0)
        return self.data[self.at - length:self.at].decode() if length >= 0 else None


class Connection:
    """One connection. Responses arrive in request order."""

    def __init__(self, bootstrap):
        host, _, port = bootstrap.rpartition(":")
        self.socket = socket.create_connection((host, int(port)), 10)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket.settimeout(30)

    def send(self, key, version, body, flexible=False):
        self.socket.sendall(frame(key, version, body, flexible))

    def receive(self):
        def exactly(count):
            data = bytearray()
            while len(data) < count:
                piece = self.socket.recv(min(1 << 20, count - len(data)))
                if not piece:
                    raise EOFError("the connection was closed")
                data += piece
            return bytes(data)
        reader = Reader(exactly(struct.unpack(">i", exactly(4))[0]))
        reader.take("i")
        return reader

    def ask(self, *request, **options):
        self.send(*request, **options)
        return self.receive()

    def create_topic(self, name, partitions=1, **configs):
        settings = [text(key.replace("_", ".")) + text(str(value)) for key, value in configs.items()]
        topic = text(name) + struct.pack(">ih", partitions, 1) + many([]) + many(settings)
        answer = self.ask(CREATE_TOPICS, 4, many([topic]) + struct.pack(">i?", 10000, False))
        answer.take("ii")
        answer.text()
        code = answer.take("h")
        if code:
            raise RuntimeError(f"CreateTopics {name}: {code}")
        while not self.topic_id(name):
            time.sleep(0.05)

    def topic_id(self, name):
        """Return a topic's id, or None while the broker does not know the topic or its leader."""
        asked = compact_many([bytes(16) + compact(name) + b"\0"]) + b"\0\0\0\0"
        answer = self.ask(METADATA, 10, asked, flexible=True)
        answer.skip(5)
        for _ in range(answer.unsigned() - 1):
            answer.skip(4)
            answer.skip(answer.unsigned() - 1)
            answer.skip(4)
            answer.skip(max(answer.unsigned() - 1, 0))
            answer.tags()
        answer.skip(answer.unsigned() - 1)
        answer.skip(5)
        code = answer.take("h")
        answer.skip(answer.unsigned() - 1)
        topic_id = answer.uuid()
        answer.skip(1)
        answer.unsigned()
        leaderless = code or answer.take("h")
        return None if leaderless else topic_id

    def delete_topic(self, name):
        answer = self.ask(DELETE_TOPICS, 1, many([text(name)]) + struct.pack(">i", 10000))
        answer.take("ii")
        answer.text()
        return answer.take("h")

    def produce(self, topic, partition, batch, acks=1):
        self.socket.sendall(produce_frame(topic, partition, batch, acks, 10000))

    def produced(self):
        """Receive a Produce response and return (error code, base offset)."""
        answer = self.receive()
        answer.take("i")
        answer.text()
        answer.take("ii")
        return answer.take("hq")

    def fetch(self, asks, wait_ms, bytes_min, bytes_max=50 << 20, committed=False, session=(0, -1)):
        """Send a fetch by topic name. `asks` holds (topic, partition, offset, bytes_max)."""
        topics = many([text(topic) + many([struct.pack(">iiqqi", partition, -1, offset, -1, limit)])
                       for topic, partition, offset, limit in asks])
        head = struct.pack(">iiiibii", -1, wait_ms, bytes_min, bytes_max, committed, *session)
        self.send(FETCH, 11, head + topics + many([]) + text(""))

    def fetched(self):
        """Receive a Fetch response: (error code, session id, [(topic, partition, error code, high watermark, record
        bytes)]).
        """
        answer = self.receive()
        answer.take("i")
        code, session = answer.take("hi")
        found = []
        for _ in range(answer.take("i")):
            topic = answer.text()
            for _ in range(answer.take("i")):
                partition, error, high_watermark = answer.take("ihq")
                answer.take("qq")
                aborted = answer.take("i")
                answer.skip(16 * max(aborted, 0))
                answer.take("i")
                size = max(answer.take("i"), 0)
                answer.skip(size)
                found.append((topic, partition, error, high_watermark, size))
        return code, session, found

    def fetch_by_id(self, asks, wait_ms, bytes_min, bytes_max=50 << 20, session=(0, -1)):
        """Send a fetch by topic id. `asks` holds (topic id, partition, offset, bytes_max)."""
        topics = [topic.bytes + compact_many([struct.pack(">iiqiqi", partition, -1, offset, -1, -1, limit) + b"\0"]) + b"\0"
                  for topic, partition, offset, limit in asks]
        head = struct.pack(">iiiibii", -1, wait_ms, bytes_min, bytes_max, 0, *session)
        self.send(FETCH, 13, head + compact_many(topics) + compact_many([]) + compact("") + b"\0", flexible=True)

    def fetched_by_id(self):
        """Like `fetched`, with topic ids instead of names."""
        answer = self.receive()
        answer.skip(1)
        answer.take("i")
        code, session = answer.take("hi")
        found = []
        for _ in range(answer.unsigned() - 1):
            topic = answer.uuid()
            for _ in range(answer.unsigned() - 1):
                partition, error, high_watermark = answer.take("ihq")
                answer.take("qq")
                for _ in range(max(answer.unsigned() - 1, 0)):
                    answer.skip(17)
                answer.take("i")
                size = max(answer.unsigned() - 1, 0)
                answer.skip(size)
                answer.tags()
                found.append((topic, partition, error, high_watermark, size))
            answer.tags()
        return code, session, found
