"""Makes the administrative calls of a Kafka client, for test_kafka.py. Calls that the installed
release lacks are skipped.

Usage: kafka_admin.py librdkafka|kafka-python BROKERS NAME SECRET
"""

import sys

TOPIC, GROUP, PARTITIONS = "messages", "admin", list(range(6))
TOPIC_REFUSED, CLUSTER_REFUSED, SECURITY_DISABLED = 29, 31, 54

client, brokers, name, secret = sys.argv[1:]


def failure(call, *args, **options):
    try:
        result = call(*args, **options)
    except Exception as e:
        return e
    raise AssertionError(f"{call.__name__} returned {result}")


def run_kafka_python():
    from kafka import KafkaAdminClient, KafkaConsumer, TopicPartition, __version__
    from kafka.admin import (ACL, ACLOperation, ACLPermissionType, ConfigResource, NewPartitions,
                             NewTopic, ResourcePattern, ResourceType)

    settings = dict(bootstrap_servers=brokers.split(","), security_protocol="SASL_PLAINTEXT",
                    sasl_mechanism="PLAIN", sasl_plain_username=name, sasl_plain_password=secret)
    first = TopicPartition(TOPIC, 0)
    consumer = KafkaConsumer(group_id=GROUP, enable_auto_commit=False, **settings)
    consumer.assign([first])
    consumer.seek(first, 1)
    consumer.commit()
    assert consumer.end_offsets([first])[first] > consumer.beginning_offsets([first])[first] == 0
    consumer.close()

    admin = KafkaAdminClient(**settings)
    assert admin.list_topics() == [TOPIC]
    assert len(admin.describe_topics([TOPIC])[0]["partitions"]) == len(PARTITIONS)
    assert len(admin.describe_cluster()["brokers"]) == 3
    assert "cleanup.policy" in str(admin.describe_configs([ConfigResource("TOPIC", TOPIC)]))
    assert admin.describe_configs([ConfigResource("BROKER", "1")])[0].resources[0][0] == 0
    assert admin.list_consumer_groups() == [(GROUP, "consumer")]
    assert admin.describe_consumer_groups([GROUP])[0].state == "Empty"
    assert admin.list_consumer_group_offsets(GROUP)[first].offset == 1
    assert [error.errno for _, error in admin.delete_consumer_groups([GROUP])] == [0]
    assert admin.list_consumer_groups() == []

    assert failure(admin.create_topics, [NewTopic("new", 1, 1)]).errno == TOPIC_REFUSED
    assert failure(admin.delete_topics, [TOPIC]).errno == TOPIC_REFUSED
    assert failure(admin.create_partitions, {TOPIC: NewPartitions(9)}).errno == TOPIC_REFUSED
    change = ConfigResource("TOPIC", TOPIC, {"retention.ms": "1"})
    assert admin.alter_configs([change]).resources[0][0] == TOPIC_REFUSED
    acl = ACL("User:a", "*", ACLOperation.READ, ACLPermissionType.ALLOW,
              ResourcePattern(ResourceType.TOPIC, TOPIC))
    assert failure(admin.describe_acls, acl).errno == SECURITY_DISABLED
    assert admin.create_acls([acl])["failed"][0][1].errno == CLUSTER_REFUSED
    assert admin.delete_acls([acl])[0][2].errno == CLUSTER_REFUSED
    if __version__ < "2.3":
        return
    assert set(admin.describe_topics([TOPIC])[0]["authorized_operations"]) == {
        "READ", "DESCRIBE", "DESCRIBE_CONFIGS"}
    assert TOPIC in str(admin.describe_log_dirs())
    assert failure(admin.delete_records, {first: 1}).errno == TOPIC_REFUSED
    assert admin.perform_leader_election(0).error_code == CLUSTER_REFUSED


def run_librdkafka():
    import confluent_kafka as kafka
    from confluent_kafka import admin as types

    def result(futures):
        [future] = futures.values() if isinstance(futures, dict) else [futures]
        return future.result()

    def error(futures):
        return failure(result, futures).args[0].code()

    settings = {"bootstrap.servers": brokers, "security.protocol": "SASL_PLAINTEXT",
                "sasl.mechanism": "PLAIN", "sasl.username": name, "sasl.password": secret}
    first = kafka.TopicPartition(TOPIC, 0, 1)
    consumer = kafka.Consumer({**settings, "group.id": GROUP})
    consumer.commit(offsets=[first], asynchronous=False)
    assert consumer.get_watermark_offsets(first)[1] > 0
    consumer.close()

    admin = types.AdminClient(settings)
    assert sorted(admin.list_topics().topics[TOPIC].partitions) == PARTITIONS
    assert [group.id for group in admin.list_groups(timeout=30)] == [GROUP]
    topic = types.ConfigResource("topic", TOPIC, set_config={"retention.ms": "1"})
    assert result(admin.describe_configs([topic]))["cleanup.policy"].value == "delete"
    assert result(admin.describe_configs([types.ConfigResource("broker", "2")])) == {}
    assert error(admin.alter_configs([topic])) == TOPIC_REFUSED
    assert error(admin.create_topics([types.NewTopic("new", 1, 1)])) == TOPIC_REFUSED
    assert error(admin.delete_topics([TOPIC])) == TOPIC_REFUSED
    assert error(admin.create_partitions([types.NewPartitions(TOPIC, 9)])) == TOPIC_REFUSED
    if not hasattr(admin, "elect_leaders"):
        return

    def operations(description):
        return {operation.name for operation in description.authorized_operations}

    asked = {"include_authorized_operations": True}
    cluster = result(admin.describe_cluster(**asked))
    assert (len(cluster.nodes), operations(cluster)) == (3, {"DESCRIBE", "DESCRIBE_CONFIGS"})
    assert "READ" in operations(result(admin.describe_topics(kafka.TopicCollection([TOPIC]),
                                                             **asked)))
    for spec in types.OffsetSpec.latest(), types.OffsetSpec.max_timestamp():
        assert result(admin.list_offsets({kafka.TopicPartition(TOPIC, 0): spec})).offset >= 0
    for state, expected in ("EMPTY", [GROUP]), ("STABLE", []):
        listed = result(admin.list_consumer_groups(states={kafka.ConsumerGroupState[state]}))
        assert ([group.group_id for group in listed.valid], listed.errors) == (expected, [])
    assert "DELETE" in operations(result(admin.describe_consumer_groups([GROUP], **asked)))
    result(admin.alter_consumer_group_offsets(
        [kafka.ConsumerGroupTopicPartitions(GROUP, [kafka.TopicPartition(TOPIC, 1, 0)])]))
    offsets = result(admin.list_consumer_group_offsets([kafka.ConsumerGroupTopicPartitions(GROUP)]))
    assert [(p.partition, p.offset) for p in offsets.topic_partitions] == [(0, 1), (1, 0)]
    result(admin.delete_consumer_groups([GROUP]))
    assert result(admin.list_consumer_groups()).valid == []

    topic.add_incremental_config(types.ConfigEntry(
        "retention.ms", "1", incremental_operation=types.AlterConfigOpType.SET))
    assert error(admin.incremental_alter_configs([topic])) == TOPIC_REFUSED
    assert error(admin.delete_records([first])) == TOPIC_REFUSED
    assert error(admin.elect_leaders(kafka.ElectionType.PREFERRED, [first])) == CLUSTER_REFUSED
    acl = "topic", TOPIC, "literal", "User:a", "*", "read", "allow"
    assert result(admin.describe_acls(types.AclBindingFilter(*acl))) == []     # drops the error
    assert error(admin.create_acls([types.AclBinding(*acl)])) == CLUSTER_REFUSED
    assert error(admin.delete_acls([types.AclBindingFilter(*acl)])) == CLUSTER_REFUSED
    assert admin.describe_user_scram_credentials().result() == {}
    assert error(admin.alter_user_scram_credentials([types.UserScramCredentialDeletion(
        "a", types.ScramMechanism.SCRAM_SHA_256)])) == CLUSTER_REFUSED

    consumer = kafka.Consumer({**settings, "group.id": GROUP, "group.protocol": "consumer"})
    consumer.subscribe([TOPIC])
    assert "API version not supported" in consumer.poll(30).error().str()


if client == "kafka-python":
    run_kafka_python()
else:
    run_librdkafka()
