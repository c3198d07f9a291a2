/* The on-disk format of rows in a shard's state store, shared by the store and quipu-dump.
 *
 * A row is a key-value pair in a numbered table. It is stored under its table number (one byte)
 * followed by its key, and its value is followed by a checksum. The digest, by which replicas are
 * compared, is the sum of these checksums. */
#ifndef QUIPU_LOG_STORE_ROW_FORMAT_H
#define QUIPU_LOG_STORE_ROW_FORMAT_H

#include <stdint.h>

#define ROW_KEY_MAX 64

/* The tables reserved by the store. All other numbers belong to the state machine. */
enum {
	T_STORE_META = 0,	     /* The metadata row: struct store_meta. */
	T_STORE_TIER = 25,	     /* The objects in the bucket (tier.h). */
	T_STORE_TREE = 26,	     /* The hashes of the Merkle tree (tree.h). */
	T_STORE_PENDING_DELETE = 27, /* Segment files that this replica has yet to delete. */
	T_STORE_COMPACTION = 28,     /* Requested compactions, and the records to redact. */
	T_STORE_LOG_START = 29,	     /* The offset of the first retained record. */
	T_STORE_SEGMENT = 30,	     /* This replica's segment files. */
	T_STORE_INBOX_INDEX = 31,    /* The newest record of each inbox. */
};

/* Returns the checksum that is stored after the value of a row. */
uint64_t row_checksum(uint8_t table, const void *key, unsigned klen, const void *val, uint32_t len);

/* Returns true for tables that differ between replicas and are excluded from the digest. */
static inline bool row_is_local(uint8_t table)
{
	return table == T_STORE_SEGMENT || table == T_STORE_PENDING_DELETE;
}

static inline bool row_is_in_digest(uint8_t table)
{
	return table != T_STORE_META && !row_is_local(table);
}

#endif
