/* A key transparency log in memory, for the tests of clients. It recomputes every tree from its
 * definition, and so is also the reference for the shard's storage. Unlike a shard, it can be
 * copied, and can drop a version from its map. */
#ifndef QUIPU_TESTS_LIB_KEYLOG_MODEL_H
#define QUIPU_TESTS_LIB_KEYLOG_MODEL_H

#include "base/proto/keylog_proof.h"

struct model_entry {
	struct keylog_entry entry;
	uint64_t last_size; /* the last log size whose map has this version */
	struct buf list;    /* the device list that the value stands for, or empty */
};

struct keylog_model {
	struct sign_key key;
	uint8_t cluster[16];
	uint32_t epoch, shards;
	struct model_entry *entries;
	uint64_t size;
	bool replays; /* its heads were signed for another request */
	/* A witness, which cosigns each head unless cosigned_s is 0. UINT64_MAX means "now". */
	bool has_witness;
	struct sign_key witness;
	uint64_t cosigned_s;
};

/* Creates an empty log of a cluster with one shard, whose keys derive from `seed`. */
void keylog_model_init(struct keylog_model *log, uint8_t seed);
void keylog_model_copy(struct keylog_model *copy, const struct keylog_model *log);
void keylog_model_release(struct keylog_model *log);

/* Appends an entry with this path and record, and returns it. */
struct model_entry *keylog_model_append(struct keylog_model *log, const uint8_t path[SHA256_LEN],
					const struct keylog_record *record);
/* Appends an entry for an encoded device list, or for an erasure if it is empty. */
void keylog_model_add_list(struct keylog_model *log, uint64_t account, struct bytes list);
/* Omits a version from the maps of all later entries, as if it had never existed. */
void keylog_model_drop(struct keylog_model *log, uint64_t index);

/* Returns the unsigned head of the first `size` entries. */
struct keylog_head keylog_model_head(const struct keylog_model *log, uint64_t size);
void keylog_model_prove(const struct keylog_model *log, const struct keylog_query *q, uint64_t size,
			struct buf *out);
/* Appends the JSON response to a GET /v1/transparency/search with this path, at a Unix time. */
void keylog_model_search(const struct keylog_model *log, const char *path, uint64_t now_s,
			 struct buf *out);

#endif
