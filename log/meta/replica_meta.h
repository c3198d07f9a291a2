/* The file replicas.meta, which records the shards that have a replica in this data directory,
 * and their replica IDs (decision 0012). It is mirrored in replicas.meta.2, and does not exist
 * until a shard leaves its initial state. A replica ID is a random number that distinguishes a
 * replica from earlier ones of the same shard on this node. */
#ifndef QUIPU_LOG_META_REPLICA_META_H
#define QUIPU_LOG_META_REPLICA_META_H

#include "log/disk.h"
#include "log/journal/journal.h"

/* The file grows by this many rows at a time, so that most saves need no new disk space. */
#define REPLICAMETA_ROWS_STEP 256
#define REPLICAMETA_SIZE_MIN (72u + 36 * REPLICAMETA_ROWS_STEP)
#define REPLICAMETA_SIZE_MAX (72u + 36 * SHARDS_MAX)

enum replica_state {
	REPLICA_INITIAL = 0, /* As created with the shard; a replica only on its initial voters. */
	REPLICA_PRESENT = 1, /* Created at run time, with a replica ID. */
	REPLICA_ABSENT = 2,  /* Removed; any remaining files must be deleted. */
	/* Durable Raft state may be lost. The replica must not take part in Raft under this ID,
	 * and waits to be replaced. */
	REPLICA_STATE_LOST = 3,
	/* Likewise, but only because the disk went back in time. Its files are consistent. */
	REPLICA_REVERTED = 4,
};

struct replicameta {
	uint64_t seq; /* The copy with the higher value wins; 0 if no file exists. */
	uint64_t node_id;
	uint8_t cluster_id[16];
	struct {
		enum replica_state state;
		bool keep_files;     /* The lost replica has records that no other replica has. */
		uint64_t replica_id; /* Non-zero for a replica created at run time, otherwise 0. */
		/* The generation of a shard directory that was found corrupt and must not be
		 * used again, or 0. */
		uint32_t corrupt_generation;
		/* The initial voters of an added shard, if this node is one; padded with zeros. */
		uint16_t voters[SHARD_VOTERS_MAX];
	} shard[SHARDS_MAX];
};

extern const struct mirrored_format replicameta_format;

/* Returns the number of `voters` of a shard, and copies them to `out` unless it is NULL. */
unsigned replicameta_voters(const struct replicameta *m, uint32_t shard, uint64_t *out);

/* Returns the number of bytes written, at most REPLICAMETA_SIZE_MAX. */
size_t replicameta_encode(const struct replicameta *m, uint8_t *out);

/* Returns 0, ERR_FORMAT, ERR_CHECKSUM, or ERR_VERSION. */
int replicameta_decode(struct replicameta *m, const uint8_t *p, size_t n, struct err *e);

/* Loads the file, if it exists, and repairs an invalid or outdated copy. The caller sets
 * node_id and cluster_id. Returns 0, ERR_CONFIG (different node or cluster), ERR_VERSION,
 * ERR_CORRUPT (no valid copy), or a disk error. */
int replicameta_open(struct disk *disk, struct replicameta *m, struct err *e);

/* Durably writes both copies; the caller increments m->seq first. Blocks, so use the helper
 * thread. */
int replicameta_save(struct disk *disk, const struct replicameta *m, struct err *e);

#endif
