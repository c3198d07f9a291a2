/* Feeds a cluster backup's files to the snapshot verifier, and compares histories (check.h).
 *
 * The cluster ID is a hash of the cluster's name, so only the log identifies a history. The rows of
 * a snapshot hold the hashes of its Merkle tree, even for deleted records, and must yield the root
 * of the previous backup at that backup's size. Leaf hashes eventually expire, so the catalog also
 * has the "aligned root", at a multiple of TREE_ROW_HASHES records, which needs none of them. */
#include "base/codec/hex.h"
#include "base/minmax.h"
#include "consensus/fsm/fsm.h"
#include "log/store/row_format.h"
#include "log/store/tier.h"
#include "tools/backup/check.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

struct file_pass {
	backup_source_cb *source;
	void *arg;
	struct err source_error;
	uint64_t offset; /* of the next block */
	struct buf block;
	size_t used; /* bytes of `block` that the verifier has read */
	struct tree_prefix previous, current;
	uint64_t history;
	struct buf *objects;
};

static int next_block(struct file_pass *p)
{
	int rv;

	buf_clear(&p->block);
	rv = p->source(p->arg, p->offset, &p->block, &p->source_error);
	p->source_error.code = rv;
	p->offset += p->block.len;
	p->used = 0;
	return rv;
}

static int read_bytes(void *arg, void *out, size_t n, struct err *e)
{
	struct file_pass *p = arg;

	(void)e; /* backup_check_file() reports source_error. */
	for (size_t done = 0, part; done < n; done += part) {
		if (p->used == p->block.len && next_block(p))
			return p->source_error.code;
		part = min_u64(n - done, p->block.len - p->used);
		memcpy((uint8_t *)out + done, p->block.data + p->used, part);
		p->used += part;
	}
	return 0;
}

static void on_row(void *arg, unsigned table, const void *key, unsigned klen, const void *val,
		   uint32_t vlen)
{
	struct file_pass *p = arg;

	if (table == SYSTEM_TABLE_META && klen == strlen(FSM_HISTORY_KEY) &&
	    !memcmp(key, FSM_HISTORY_KEY, klen) && vlen == sizeof p->history)
		p->history = get_u64(val);
	if (table == T_STORE_TIER && klen == TIER_KEY_LEN && p->objects)
		buf_lv(p->objects, val, vlen);
	if (table != T_STORE_TREE)
		return;
	tree_prefix_add_row(&p->previous, key, klen, val, vlen);
	tree_prefix_add_row(&p->current, key, klen, val, vlen);
}

/* Shortens the prefix, which changes only the row of leaf hashes that it needs. */
static bool aligned_root(struct tree_prefix *prefix, tlog_hash out)
{
	prefix->size -= prefix->size % TREE_ROW_HASHES;
	return tree_prefix_root(prefix, out);
}

static bool root_equals(const tlog_hash root, const json_t *hex)
{
	char text[BACKUP_SHA];

	return json_is_string(hex) &&
	       !strcmp(hex_encode(text, root, SHA256_LEN), json_string_value(hex));
}

static uint64_t previous_records(const struct backup_check *c)
{
	return (uint64_t)json_integer_value(json_object_get(c->previous, "records"));
}

static int refuse_history(const struct backup_check *c, struct err *e)
{
	return err_set(e, ERR_EXISTS,
		       "the source's log (%" PRIu64 " records) does not continue the log in the "
		       "existing backup (%" PRIu64 " records); " BACKUP_HISTORY_ADVICE,
		       c->manifest->leaves, previous_records(c));
}

int backup_check_manifest(const struct backup_check *c, struct err *e)
{
	if (!previous_records(c) || c->manifest->leaves > previous_records(c) ||
	    root_equals(c->manifest->root, json_object_get(c->previous, "root")))
		return 0;
	return refuse_history(c, e);
}

static bool continues_history(struct backup_check *c, struct tree_prefix *previous)
{
	const json_t *exact = json_object_get(c->previous, "root");
	const json_t *aligned = json_object_get(c->previous, "aligned_root");
	tlog_hash root;

	if (!previous->size || c->manifest->leaves <= previous->size)
		return !backup_check_manifest(c, NULL);
	if (tree_prefix_root(previous, root))
		return root_equals(root, exact);
	if (json_string_length(aligned) && aligned_root(previous, root))
		return root_equals(root, aligned);
	c->history_unknown = true;
	return true;
}

static int verify_file(struct backup_check *c, struct file_pass *p, struct err *e)
{
	struct snap_stream stream = { read_bytes, on_row, p, c->tree };
	char path[BACKUP_PATH_MAX];
	tlog_hash root;

	p->objects = c->file ? NULL : c->objects;
	if (p->objects)
		buf_clear(p->objects);
	p->previous.size = previous_records(c);
	p->current.size = c->manifest->leaves;
	if (snap_verify_file(c->manifest, (uint32_t)c->file, &stream, e)) {
		backup_name(c->manifest, (uint32_t)c->file, path);
		return err_set(e, ERR_CORRUPT, "%s does not match the snapshot manifest", path);
	}
	c->tree = stream.tree;
	if (c->file)
		return 0;
	if (!continues_history(c, &p->previous))
		return refuse_history(c, e);
	c->has_checked_rows = true;
	snprintf(c->history, sizeof c->history, "%016" PRIx64, p->history);
	if (aligned_root(&p->current, root))
		hex_encode(c->aligned_root, root, SHA256_LEN);
	return 0;
}

static int verify_object(const struct tier_object *o, struct file_pass *p, struct err *e)
{
	struct buf block = BUF_INIT;
	int rv = 0;

	for (uint32_t i = 0; !rv && i < o->n_blocks; i++) {
		buf_clear(&block);
		rv = read_bytes(p, buf_extend(&block, tier_block_bytes(o, i)),
				tier_block_bytes(o, i), e);
		if (!rv && tier_verify_block(o, i, buf_bytes(&block), e))
			rv = e->code = ERR_CORRUPT;
	}
	buf_release(&block);
	return rv;
}

int backup_check_file(struct backup_check *check, uint64_t bytes, backup_source_cb *source,
		      void *arg, struct err *e)
{
	struct file_pass p = { .source = source, .arg = arg };
	int rv = 0;

	if (check && check->object)
		rv = verify_object(check->object, &p, e);
	else if (check && check->file >= 0 && check->file < snap_files(check->manifest))
		rv = verify_file(check, &p, e);
	while (!rv && p.offset < bytes)
		rv = next_block(&p);
	buf_release(&p.block);
	if (p.source_error.code && e)
		*e = p.source_error;
	return p.source_error.code ? p.source_error.code : rv;
}
