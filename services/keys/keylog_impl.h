/* The key log and its map as rows of the shard, shared by the machine_key*.c files only.
 * Nothing of them is ever trimmed: a change of a device list costs some 600 bytes for good.
 *
 * Log: 16 neighbours make a row.  Those of level 0 have entries, those of level n the
 * hashes of whole rows of level n - 1; what lies between is computed when it is asked for.
 *
 * Map: a row stands for the 4 levels of the tree below one place: 16 subtrees, each of
 * them empty, one account's leaf (then `from` is 1 + the index of its entry, which has the
 * rest), or a row of its own. */
#ifndef QUIPU_SERVICES_KEYS_KEYLOG_IMPL_H
#define QUIPU_SERVICES_KEYS_KEYLOG_IMPL_H

#include "base/proto/keylog.h"
#include "services/service.h"

#define KEYLOG_FAN 16u /* 1 << KEYLOG_BITS */
#define KEYLOG_BITS 4u

enum keymap_row {
	KM_HASH = 0,  /* 32 */
	KM_FROM = 32, /* u64 */
	KEYMAP_SLOT = 40,
	KEYMAP_ROW = KEYLOG_FAN * KEYMAP_SLOT,
};

/* An account has another newest list; `list` NULL: it is erased. */
void machine_keylog_add(struct machine *m, uint64_t account, uint32_t epoch,
			const uint8_t list[SHA256_LEN]);
uint64_t machine_keylog_size(struct machine *m);
/* index < size */
void machine_keylog_entry(struct machine *m, uint64_t index, struct keylog_entry *e);
/* For tlog_prove_...(); arg: the machine. */
void machine_keylog_read(void *arg, unsigned level, uint64_t i, tlog_hash out);

/* keymap.c.  Put a leaf in its place; its entry may follow.  Returns 1 + the index
 * of the account's entry until now, 0: none. */
uint64_t machine_keymap_set(struct machine *m, const struct keymap_leaf *l, tlog_hash root);
/* `beside` has room for KEYMAP_DEPTH_MAX. */
void machine_keymap_prove(struct machine *m, const uint8_t path[SHA256_LEN], tlog_hash *beside,
			  struct keymap_proof *p);

/* proof.c */
void machine_keylog_query(struct machine *m, const struct query *q, struct result *r,
			  struct buf *out);

#endif
