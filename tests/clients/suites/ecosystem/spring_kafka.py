"""A Spring Kafka application processes each order in a transaction, while a broker is killed."""
from confluent_kafka.admin import ConfigResource, ResourceType

from checks import check, equal, finish
from support import Cluster, announce, eventually, jar_version, java, same_sequence, started

orders: list[bytes] = []


def write_orders() -> None:
    numbers = range(len(orders), len(orders) + 60)
    orders.extend(f"{number} {'invalid' if number % 15 == 7 else 'valid'}".encode() for number in numbers)
    server.write("orders", [{"value": orders[number], "partition": number % 2} for number in numbers])


def process_more_orders() -> None:
    write_orders()
    eventually("the group's offsets", lambda: server.committed("invoicing", "orders"), [len(orders) // 2] * 2, application)


def verify(topic: str, suffix: bytes) -> None:
    """Check that the topic has exactly the orders with the suffix, in the order of their source partitions."""
    def found() -> list[bytes]:
        return [value for partition in server.values(topic) for value in partition]

    expected = [order for order in orders if order.endswith(suffix)]
    eventually(f"{topic} is complete", lambda: len(found()) >= len(expected), program=application)
    same_sequence(sorted(found(), key=source_partition), sorted(expected, key=source_partition), topic)


def source_partition(order: bytes) -> int:
    return int(order.split()[0]) % 2


announce("Spring Kafka", jar_version("spring-kafka"))
server = Cluster()
application = started("application", java("Invoicing"))

with check("KafkaAdmin creates the declared topics"):
    eventually("the partition counts", lambda: [len(server.ends(topic)) for topic in ("orders", "orders-dlt", "invoices")],
               [2, 2, 1], application)
    invoices = ConfigResource(ResourceType.TOPIC, "invoices")
    equal(server.admin.describe_configs([invoices])[invoices].result(60)["retention.ms"].value, "86400000", "the retention")

with check("a transactional listener processes every record exactly once while a broker is killed"):
    process_more_orders()
    write_orders()
    server.kill_leader("invoices", process_more_orders)
    verify("invoices", b" valid")

with check("a record that fails is rolled back and published once to the dead-letter topic"):
    verify("orders-dlt", b" invalid")
    origins = {dict(it.headers())["kafka_dlt-original-topic"] for partition in server.read("orders-dlt") for it in partition}
    equal(origins, {b"orders"}, "the original topic in the headers")

finish()
