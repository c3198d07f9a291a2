/* A Raft log entry in memory. The proposer, the journal and the peer transport share one
 * allocation through an atomic reference count.
 *
 * Space for the journal's record header precedes the payload, so the journal can write an entry
 * without copying it. `rec` contains:
 *
 *   JOURNAL_RECORD_HEADER bytes  filled in by the journal
 *   len bytes                    the payload; its first byte is the enum raft_entry_type
 *   0 to 7 bytes                 zero padding to a multiple of 8
 *
 * Once an entry is shared it is immutable, except that the journal writes the record header. */
#ifndef QUIPU_LOG_ENTRY_H
#define QUIPU_LOG_ENTRY_H

#include <stddef.h>
#include <stdint.h>

#define JOURNAL_RECORD_HEADER 56
#define ENTRY_PAYLOAD_MAX (4u << 20)

struct entry {
	uint32_t refs; /* Updated atomically. */
	uint32_t shard;
	uint64_t term, index;
	uint32_t len;	  /* Payload size, from 1 to ENTRY_PAYLOAD_MAX. */
	uint32_t rec_len; /* Total size of `rec`. */
	uint8_t rec[];
};

/* Allocates an entry with one reference and an uninitialized payload of `len` bytes. */
struct entry *entry_new(uint32_t shard, uint32_t len);
struct entry *entry_ref(struct entry *e);
void entry_unref(struct entry *e); /* Frees the entry with its last reference. Accepts NULL. */

static inline uint8_t *entry_payload(struct entry *e)
{
	return e->rec + JOURNAL_RECORD_HEADER;
}

#endif
