"""A member of a consumer group, for test_kafka.py. Its counterparts are sarama/main.go,
node/kafka-consumer.mjs and node/platformatic-consumer.mjs.

Usage: kafka_consumer.py librdkafka|librdkafka-cooperative|kafka-python BROKERS NAME SECRET

It prints JSON lines: {"assigned": [PARTITION, ...]}, {"record": [PARTITION, OFFSET]}, and
{"committed": [PARTITION, OFFSET]} once a commit is acknowledged. SIGTERM makes it leave the group.
"""

import json
import signal
import sys
import threading

TOPIC, GROUP = "messages", "interop"
SESSION_MS, HEARTBEAT_MS = 6000, 300

client, brokers, name, secret = sys.argv[1:]
stopping = threading.Event()
assigned = set()
uncommitted = {}    # partition -> next offset


def emit(**event):
    print(json.dumps(event), flush=True)


def on_assign(partitions):
    assigned.update(p.partition for p in partitions)
    emit(assigned=sorted(assigned))


def on_revoke(partitions):
    for p in partitions:
        assigned.discard(p.partition)
        uncommitted.pop(p.partition, None)
    emit(assigned=sorted(assigned))


def on_record(partition, offset):
    emit(record=[partition, offset])
    uncommitted[partition] = offset + 1


def on_commit(partition):
    emit(committed=[partition, uncommitted.pop(partition)])


def run_librdkafka(assignor):
    from confluent_kafka import Consumer, KafkaException, TopicPartition

    consumer = Consumer({
        "bootstrap.servers": brokers, "group.id": GROUP, "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "PLAIN", "sasl.username": name, "sasl.password": secret,
        "partition.assignment.strategy": assignor, "auto.offset.reset": "earliest",
        "enable.auto.commit": False, "check.crcs": True, "session.timeout.ms": SESSION_MS,
        "heartbeat.interval.ms": HEARTBEAT_MS, "reconnect.backoff.max.ms": 500})
    consumer.subscribe([TOPIC], on_assign=lambda _, partitions: on_assign(partitions),
                       on_revoke=lambda _, partitions: on_revoke(partitions))
    while not stopping.is_set():
        for wait_s in [0.1] + [0] * 100:
            message = consumer.poll(wait_s)
            if message is not None and not message.error():
                on_record(message.partition(), message.offset())
        try:
            offsets = [TopicPartition(TOPIC, p, offset) for p, offset in uncommitted.items()]
            for p in consumer.commit(offsets=offsets, asynchronous=False) if offsets else []:
                if not p.error:
                    on_commit(p.partition)
        except KafkaException as e:
            print("commit failed:", e, file=sys.stderr)
    consumer.close()


def run_kafka_python():
    from kafka import ConsumerRebalanceListener, KafkaConsumer, OffsetAndMetadata, TopicPartition
    from kafka.errors import CommitFailedError

    epoch = [-1] if "leader_epoch" in OffsetAndMetadata._fields else []     # since release 2.1

    class Listener(ConsumerRebalanceListener):
        on_partitions_assigned = staticmethod(on_assign)
        on_partitions_revoked = staticmethod(on_revoke)

    consumer = KafkaConsumer(
        bootstrap_servers=brokers.split(","), group_id=GROUP, security_protocol="SASL_PLAINTEXT",
        sasl_mechanism="PLAIN", sasl_plain_username=name, sasl_plain_password=secret,
        auto_offset_reset="earliest", enable_auto_commit=False, session_timeout_ms=SESSION_MS,
        heartbeat_interval_ms=HEARTBEAT_MS)
    poll = consumer._client.poll

    # Otherwise the heartbeat thread of release 2.3 can read the SASL response for which the main
    # thread waits.
    def poll_exclusively(*args, **options):
        with consumer._client._lock:
            return poll(*args, **options)

    consumer._client.poll = poll_exclusively
    consumer.subscribe([TOPIC], listener=Listener())
    while not stopping.is_set():
        for records in consumer.poll(100).values():
            for record in records:
                on_record(record.partition, record.offset)
        try:
            if uncommitted:
                consumer.commit({TopicPartition(TOPIC, p): OffsetAndMetadata(offset, "", *epoch)
                                 for p, offset in uncommitted.items()})
            for partition in list(uncommitted):
                on_commit(partition)
        except CommitFailedError:
            print("commit failed: the group is rebalancing", file=sys.stderr)
    consumer.close()


signal.signal(signal.SIGTERM, lambda *_: stopping.set())
if client == "kafka-python":
    run_kafka_python()
else:
    run_librdkafka("cooperative-sticky" if client.endswith("cooperative") else "range")
