/* Types of peer messages. The type is the first byte of every message, and a number must never be
 * reused. Each comment names the file, relative to consensus/, that describes the message
 * bodies. */
#ifndef QUIPU_CONSENSUS_TRANSPORT_MESSAGE_TYPE_H
#define QUIPU_CONSENSUS_TRANSPORT_MESSAGE_TYPE_H

enum peer_message_type {
	/* raft/message.c */
	MSG_RAFT = 1,
	/* consensus/client/rpc.h */
	MSG_PROPOSE = 16,
	MSG_QUERY = 17,
	MSG_RESULT = 18,
	MSG_REPLICA_QUERY = 30,
	/* leader/stream.h */
	MSG_SUB = 19,
	MSG_CREDIT = 20,
	MSG_UNSUB = 21,
	MSG_START = 22,
	MSG_RECORDS = 23,
	MSG_END = 24,
	/* node_peers.c; the body is empty */
	MSG_DRAINING = 25,
	/* shard/disk_monitor.h */
	MSG_DISK_PRESSURE = 26,
	/* health/link_health.h and health/node_health.h */
	MSG_LINKS = 27,
	MSG_HEALTH = 28,
	/* consensus/client/proxy.h */
	MSG_PROXY_REQUEST = 29,
	/* replica/install.h */
	MSG_SNAPSHOT_OFFER = 32,
	MSG_SNAPSHOT_GET = 33,
	MSG_SNAPSHOT_DATA = 34,
	MSG_SNAPSHOT_GONE = 35,
	MSG_SNAPSHOT_CORRUPT = 36,
	/* shard/leader_cache.h */
	MSG_LEADERS = 40,
	/* replica/replica.h */
	MSG_REPLICA_CREATE = 41,
	/* placement/membership_change.h */
	MSG_CHANGE_REQUEST = 42,
	MSG_CHANGE_RESPONSE = 43,
	/* cluster/slot_table.h */
	MSG_SLOT_TABLE_REQUEST = 46,
	MSG_SLOT_TABLE_RESPONSE = 47,
	MSG_SLOT_TABLE_EPOCH = 130,
	/* placement/shard_table.h */
	MSG_SHARD_COUNT = 140,
	/* replica/repair.h */
	MSG_REPAIR_REQUEST = 52,
	/* replica/consistency.h */
	MSG_HASH_REQUEST = 53,
	MSG_HASH_RESPONSE = 54,
	MSG_HASH_MISMATCH = 55,
	MSG_VERIFY_REQUEST = 56,
	MSG_VERIFY_RESPONSE = 57,
	/* replica/reversion.h and replica/conflict.h */
	MSG_DISK_HISTORY = 170,
	MSG_DISK_POSITION = 171,
	MSG_DISK_VERDICT = 172,
	MSG_PREFIX_REQUEST = 173,
	MSG_PREFIX_RESPONSE = 174,
	MSG_DISPUTE = 175,
	/* cluster/feature.h */
	MSG_FEATURES = 60,
	/* cluster/node_table.h and placement/replica_report.h */
	MSG_NODE_TABLE_EPOCH = 70,
	MSG_REPORT_REQUEST = 71,
	MSG_REPORT_RESPONSE = 72,
	MSG_NODE_TABLE_REQUEST = 73,
	MSG_NODE_TABLE_RESPONSE = 74,
	/* runtime/trace.h and shard/shard_trace.h */
	MSG_TRACED = 76,
	MSG_TRACE_ENTRY = 77,
	/* leader/stream.h */
	MSG_DATAGRAM = 80,
	MSG_SUB_DATAGRAM = 81,
	MSG_SUB_FLAGS = 82,
	/* cluster/addresses.h */
	MSG_ADDRESS_REQUEST = 85,
	MSG_ADDRESSES = 86,
	/* cluster/time_sync.h */
	MSG_TIME_REQUEST = 90,
	MSG_TIME_RESPONSE = 91,
	/* ../services/audit/signer.h */
	MSG_SIGNER_KEYS = 100,
	MSG_COSIGN_REQUEST = 101,
	MSG_COSIGN_RESPONSE = 102,
	/* ../gateway/kafka/brokers.h */
	MSG_KAFKA_ADDRESS_REQUEST = 110,
	MSG_KAFKA_ADDRESS_RESPONSE = 111,
	/* cluster/workers.h */
	MSG_WORKER_LOAD = 119,
	MSG_WORKER_INFO = 120,
	/* ../push/remote.h */
	MSG_PUSH_PROVIDERS = 121,
	MSG_PUSH_SEND = 122,
	MSG_PUSH_RESULT = 123,
	/* shard/quiescence.h */
	MSG_QUIESCE = 160,
	MSG_WAKE = 161,
	MSG_NODE_HEARTBEAT = 162,
};

#endif
