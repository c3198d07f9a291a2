/* The file node.meta, which identifies the node and cluster that own a data directory. It is
 * mirrored in node.meta.2 (log/mirrored_file.h). Functions with a `disk` parameter do blocking
 * I/O. */
#ifndef QUIPU_LOG_META_NODE_META_H
#define QUIPU_LOG_META_NODE_META_H

#include "base/rand.h"
#include "log/disk.h"

#define NODEMETA_SIZE 512u

struct nodemeta {
	uint64_t node_id;
	uint8_t cluster_id[16];
	uint8_t disk_id[16];	  /* Random; generated when the directory is initialized. */
	uint32_t joined;	  /* 1 if the node joined an existing cluster. */
	uint32_t feature_level;	  /* The cluster-wide version that enables new formats. */
	uint64_t cluster_epoch;	  /* Changes after a restore or an unsafe recovery. */
	uint64_t bootstrap_nodes; /* Bitmap of the initial node IDs; 0 if `joined`. */
	uint32_t shards;	  /* Initial number of shards; 0 if unknown. */
	uint32_t added_shards;	  /* Shards added since then, as far as this node knows. */
	uint64_t restore_id;	  /* Identifies the state that quipuctl restore wrote here, or 0. */
};
static_assert(sizeof(struct nodemeta) == 80, "the struct is stored as it is");

extern const struct mirrored_format nodemeta_format;

void nodemeta_encode(const struct nodemeta *m, uint8_t out[NODEMETA_SIZE]);

/* Returns 0, ERR_FORMAT, ERR_CHECKSUM, or ERR_VERSION. */
int nodemeta_decode(struct nodemeta *m, const uint8_t *p, size_t n, struct err *e);

/* Loads or creates node.meta. The caller fills `m` from the configuration.
 *
 * In a new directory, saves `m` with a new disk ID and sets *created. Otherwise checks the node
 * and cluster IDs, overwrites `m` with the stored values, and repairs an invalid copy.
 *
 * Returns 0, ERR_CONFIG (different node or cluster), ERR_VERSION, ERR_CORRUPT (no valid copy in
 * a used directory), or a disk error. */
int nodemeta_open(struct disk *disk, struct nodemeta *m, struct rand *rand, bool *created,
		  struct err *e);

/* Reads node.meta without checking its IDs or repairing it. Returns 0, ERR_NOT_FOUND,
 * ERR_CORRUPT (no valid copy), ERR_VERSION, or a disk error. */
int nodemeta_read(struct disk *disk, struct nodemeta *m, struct err *e);

/* Sets *has_data if the data directory contains journal/ or shards/. */
int nodemeta_has_data(struct disk *disk, bool *has_data, struct err *e);

/* Durably writes both copies. */
int nodemeta_save(struct disk *disk, const struct nodemeta *m, struct err *e);

#endif
