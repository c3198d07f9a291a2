/* The on-disk format of rows in a shard's state store, shared by the store and quipu-dump. */
#ifndef QUIPU_LOG_STORE_ROW_FORMAT_H
#define QUIPU_LOG_STORE_ROW_FORMAT_H

#include <stdbool.h>
#include <stdint.h>

#define ROW_KEY_MAX 64

/* The tables reserved by the store. All other numbers belong to the state machine. */
enum {
	T_STORE_META = 0,
	T_STORE_PENDING_DELETE = 27, /* Replica-local, like T_STORE_SEGMENT. */
	T_STORE_DEAD = 28,
	T_STORE_TRIM = 29,
	T_STORE_SEGMENT = 30,
	T_STORE_KEY = 31,
};

/* Returns the checksum that is stored after the value of a row. */
uint64_t row_checksum(uint8_t table, const void *key, unsigned klen, const void *val, uint32_t len);

/* Returns true for tables that differ between replicas and are excluded from the digest. */
static inline bool row_is_local(uint8_t table)
{
	return table == T_STORE_SEGMENT || table == T_STORE_PENDING_DELETE;
}

#endif
