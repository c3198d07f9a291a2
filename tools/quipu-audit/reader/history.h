/* The state file of `quipu-audit verify`. Unlike a read position (state.h), it keeps the signed
 * checkpoints themselves, which are the evidence of a fork. The file is a JSON object:
 *
 *   {"format": 1, "cluster": HEX, "cut": TEXT, "shards": [null or SHARD, ...]}
 *   SHARD: {"checkpoint": NOTE, "signers": NOTE, "seen": OFFSET, "earlier": [[SIZE, ROOT], ...]}
 *
 * `cut` is optional. A checksum line follows (state_file.h), which only opening and saving handle.
 * The file is trusted, so loading it verifies no signature. */
#ifndef QUIPU_TOOLS_QUIPU_AUDIT_READER_HISTORY_H
#define QUIPU_TOOLS_QUIPU_AUDIT_READER_HISTORY_H

#include "base/proto/msglog.h"
#include "services/audit/audit.h"
#include "services/audit/cut.h"

#define HISTORY_TREES_MAX 32

/* The latest verified checkpoint of a shard. All zeros means that there is none. */
struct shard_history {
	struct buf checkpoint_note, signers_note;
	struct msglog_id id;
	struct msglog_pin signers;
	uint64_t seen; /* The end of the records that were read. */
	/* Verified trees by ascending size, ending with that of the checkpoint. The earlier ones
	 * narrow down where a fork or a restore departs from the verified history. */
	struct verified_tree {
		uint64_t size;
		tlog_hash root;
	} trees[HISTORY_TREES_MAX];
	unsigned n_trees;
};

struct history {
	const char *path; /* NULL if the state is kept only in memory */
	int lock;
	uint8_t cluster[16];
	uint32_t n_shards;
	struct shard_history *shards;
	struct buf cut_text; /* The latest signed cut, or empty. */
	struct audit_cut cut;
	bool changed; /* since it was loaded or saved */
};

/* Loads the state from `path`, or starts an empty one if `path` is NULL or does not exist. Locks
 * PATH.lock to exclude other processes. Returns 0, ERR_LOCKED, an I/O error, or
 * ERR_FORMAT, also if the file is of another cluster. Call history_close() in every case. */
int history_open(struct history *s, const char *path, const struct msglog_trust *trust,
		 struct err *e);
void history_close(struct history *s);
/* Raises the number of shards to at least `shards`. May move s->shards. */
void history_extend(struct history *s, uint32_t shards);
/* Adds the contents of a file to an empty state. Returns 0 or ERR_FORMAT. */
int history_parse(struct history *s, const void *p, size_t n, struct err *e);

/* Records a verified checkpoint and its signer set. The first `keep` trees of the shard must be
 * prefixes of that checkpoint; the others are forgotten. */
void history_advance(struct history *s, uint32_t shard, unsigned keep, uint64_t seen,
		     struct cursor checkpoint, struct cursor signers);

/* Replaces the signed cut. Returns 0 or ERR_FORMAT. */
int history_set_cut(struct history *s, const void *p, size_t n, struct err *e);

/* Appends the contents of the file. Returns 0, or ERR_FORMAT if a note is not UTF-8. */
int history_put(struct buf *out, const struct history *s, struct err *e);
/* Replaces the file atomically if the state has changed. Returns 0 or an I/O error. */
int history_save(struct history *s, struct err *e);

/* Writes the notes of two conflicting heads to a new directory next to the file, omitting empty
 * ones. Returns its path, which the caller frees, or NULL with an error. */
char *history_save_evidence(const struct history *s, uint32_t shard,
			    const struct audit_head *verified, const struct audit_head *conflicting,
			    struct err *e);

#endif
