/* The state file of quipu-audit: the last verified checkpoint and the read position of each shard.
 * It is a text file with one `shard` line for each shard that has been verified, in ascending
 * order. Hashes are base64.
 *
 *   quipu-audit-state/v1
 *   cluster HEX
 *   shards N
 *   shard S epoch N size N next N lamport N signers VERSION HASH root HASH
 *
 * A checksum line follows (state_file.h), which only loading and saving handle. */
#ifndef QUIPU_TOOLS_QUIPU_AUDIT_READER_STATE_H
#define QUIPU_TOOLS_QUIPU_AUDIT_READER_STATE_H

#include "base/proto/msglog.h"

/* All zeros is a shard that has not been verified yet. */
struct shard_state {
	struct msglog_pin signers; /* The signer set of the checkpoint. */
	uint32_t epoch;
	uint64_t size;
	tlog_hash root;
	uint64_t next;	  /* The offset of the first record that has not been processed. */
	uint64_t lamport; /* The timestamp of the last processed record, or 0 if unknown. */
};

struct audit_state {
	uint8_t cluster[16];
	uint32_t shards;
	struct shard_state *shard; /* One per shard, allocated with malloc(). */
};

void audit_state_put(struct buf *out, const struct audit_state *state);
/* Returns 0, or ERR_FORMAT with the line number. On success, call audit_state_release(). */
int audit_state_parse(struct audit_state *state, const void *p, size_t n, struct err *e);
void audit_state_release(struct audit_state *state);
/* Raises the number of shards to at least `shards`. May move state->shard. */
void audit_state_extend(struct audit_state *state, uint32_t shards);

/* Reads the file, or returns an empty state if `path` is NULL or does not exist. Returns 0, an
 * I/O error, or ERR_FORMAT if the file is malformed or is not for the cluster of `trust`. */
int audit_state_load(struct audit_state *state, const char *path, const struct msglog_trust *trust,
		     struct err *e);
/* Replaces the file atomically and durably. Returns 0 or an I/O error. */
int audit_state_save(const struct audit_state *state, const char *path, struct err *e);

#endif
