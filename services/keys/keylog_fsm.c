/* Executes the operations on the key transparency log, in shard 0. */
#include "services/events.h"
#include "services/keys/keylog.h"
#include "services/keys/keys.h"

#include <string.h>

#define WITNESSED_KEY "witnessed"
#define IDS_KEY "key-ids"

/* The start of the row of the latest checkpoint that witnesses have cosigned. */
struct witnessed_row {
	uint64_t size;
	uint32_t epoch;
} PACKED;

static bool find_path(const struct fsm *m, const char *text, uint8_t path[SHA256_LEN])
{
	struct keylog_label label;

	if (m->shard != KEYLOG_SHARD || !keylog_label_parse(&label, text))
		return false;
	keylog_label_path(&label, path);
	return true;
}

/* Returns the size of the witnessed checkpoint, and appends the checkpoint to `out` unless that is
 * NULL. One from before a restore does not count. */
static uint64_t read_witnessed(struct fsm *m, struct buf *out)
{
	uint32_t len, epoch = fsm_cluster_epoch(m);
	const struct witnessed_row *row = row_get(m->store, T_KEYLOG, WITNESSED_KEY,
						  sizeof WITNESSED_KEY - 1, &len);

	if (!row || row->epoch != epoch)
		return 0;
	if (out)
		buf_put(out, row + 1, len - sizeof *row);
	return row->size;
}

static struct keys_ids read_ids(struct fsm *m)
{
	const uint8_t *row = row_get(m->store, T_KEYLOG, IDS_KEY, sizeof IDS_KEY - 1, NULL);

	return row ? (struct keys_ids){ .log = get_u64(row), .number = get_u64(row + 8) } :
		     (struct keys_ids){ 0 };
}

static void describe_tree(struct fsm *m, uint64_t size, struct keys_tree *out)
{
	struct keylog_reader reader = { .m = m };

	out->epoch = fsm_cluster_epoch(m);
	out->size = size;
	if (size)
		tlog_root(size, keylog_store_source(&reader).read_log, &reader, out->root);
	else
		keylog_empty_root(out->root);
}

/* ---- Commands ---------------------------------------------------------------------------- */

static void add_version(struct fsm *m, const uint8_t *path, const uint8_t *value,
			struct keys_logged *latest)
{
	keylog_store_add(m, path, value);
	latest->versions++;
	memcpy(latest->value, value, SHA256_LEN);
	m->events |= EVENT_KEYLOG_GREW;
}

static void read_latest(struct fsm *m, const uint8_t *path, uint64_t size, struct keys_logged *out)
{
	out->versions = keylog_store_latest(m, path, size, out->value);
}

OP_HANDLER(keys_log_append)
{
	uint8_t path[SHA256_LEN];

	if (!find_path(m, req->label, path))
		return ST_BAD_REQUEST;
	read_latest(m, path, keylog_store_size(m), &res->latest);
	if (res->latest.versions == req->versions && req->versions < UINT32_MAX)
		add_version(m, path, req->value, &res->latest);
	return ST_OK;
}

OP_HANDLER(keys_log_set_oprf_key)
{
	uint8_t path[SHA256_LEN];
	struct keys_logged latest;

	if (m->shard != KEYLOG_SHARD)
		return ST_BAD_REQUEST;
	keylog_label_path(&(struct keylog_label){ .kind = KEYLOG_OPRF_KEY }, path);
	read_latest(m, path, keylog_store_size(m), &latest);
	if (memcmp(latest.value, req->key, SHA256_LEN) != 0)
		add_version(m, path, req->key, &latest);
	return ST_OK;
}

OP_HANDLER(keys_log_store_witnessed)
{
	struct witnessed_row header = { .epoch = fsm_cluster_epoch(m) };
	struct note note;
	uint8_t *row;

	if (m->shard != KEYLOG_SHARD ||
	    note_parse(&note, req->checkpoint.data, req->checkpoint.len, NULL) ||
	    note.size > keylog_store_size(m))
		return ST_BAD_REQUEST;
	if (note.size < read_witnessed(m, NULL))
		return ST_CHANGED;
	header.size = note.size;
	row = row_put(m->store, T_KEYLOG, WITNESSED_KEY, sizeof WITNESSED_KEY - 1,
		      (uint32_t)(sizeof header + req->checkpoint.len));
	memcpy(mempcpy(row, &header, sizeof header), req->checkpoint.data, req->checkpoint.len);
	return ST_OK;
}

/* Stores each ID of `preferred`, or that of `fallback` in place of a 0. */
static int store_ids(struct fsm *m, struct keys_ids preferred, struct keys_ids fallback,
		     struct keys_ids *out)
{
	uint8_t *row;

	if (m->shard != KEYLOG_SHARD)
		return ST_BAD_REQUEST;
	out->log = preferred.log ? preferred.log : fallback.log;
	out->number = preferred.number ? preferred.number : fallback.number;
	row = row_put(m->store, T_KEYLOG, IDS_KEY, sizeof IDS_KEY - 1, 16);
	put_u64(row, out->log);
	put_u64(row + 8, out->number);
	return ST_OK;
}

OP_HANDLER(keys_log_record_ids)
{
	return store_ids(m, read_ids(m), req->ids, &res->recorded);
}

OP_HANDLER(keys_log_replace_ids)
{
	return store_ids(m, req->ids, read_ids(m), &res->recorded);
}

/* ---- Queries ----------------------------------------------------------------------------- */

OP_HANDLER(keys_log_get_ids)
{
	res->recorded = read_ids(m);
	return ST_OK;
}

OP_HANDLER(keys_log_get_latest)
{
	uint8_t path[SHA256_LEN];

	if (!find_path(m, req->label, path))
		return ST_BAD_REQUEST;
	read_latest(m, path, keylog_store_size(m), &res->latest);
	return ST_OK;
}

/* Returns true if a client has seen entries beyond `size` that this log does have. It would take a
 * shorter tree for a rollback. */
static bool client_is_ahead(struct fsm *m, const struct keylog_query *q, uint64_t size)
{
	uint64_t end = keylog_store_size(m);

	return (size < q->from && q->from <= end) || (size < q->peer && q->peer <= end);
}

/* Only the latest restore is recorded, and an unsafe recovery is not. */
static uint64_t lost_since_ms(struct fsm *m, uint32_t epoch)
{
	const struct restore_row restore = fsm_last_restore(m);

	return restore.epoch == fsm_cluster_epoch(m) && restore.backup_epoch <= epoch ?
		       restore.backup_ms :
		       0;
}

OP_HANDLER(keys_log_prove)
{
	struct keylog_query q = { .known = { .versions = req->versions,
					     .since = req->since,
					     .checked = req->checked },
				  .from = req->from,
				  .peer = req->peer,
				  .first = req->first };
	struct keylog_reader reader = { .m = m };
	struct keylog_source source = keylog_store_source(&reader);
	uint64_t size = req->witnessed ? read_witnessed(m, &ctx->scratch) : keylog_store_size(m);
	size_t checkpoint_len = ctx->scratch.len;
	struct keys_logged pinned;

	if (!find_path(m, req->label, reader.path))
		return ST_BAD_REQUEST;
	if (req->witnessed && (!checkpoint_len || client_is_ahead(m, &q, size)))
		return ST_WRONG_STATE;
	keylog_label_parse(&q.label, req->label);
	read_latest(m, reader.path, size, &res->latest);
	if (req->epoch && req->epoch != fsm_cluster_epoch(m)) {
		res->lost_since_ms = lost_since_ms(m, req->epoch);
	} else if (req->reuse && q.from <= size && q.peer <= q.from) {
		read_latest(m, reader.path, q.from, &pinned);
		res->reused = pinned.versions == res->latest.versions;
	}
	describe_tree(m, res->reused ? q.from : size, &res->tree);
	keylog_prove(&ctx->scratch, &q, res->tree.size, &source);
	res->tree.checkpoint = bytes_of(ctx->scratch.data, checkpoint_len);
	res->proof = bytes_of(ctx->scratch.data + checkpoint_len,
			      ctx->scratch.len - checkpoint_len);
	return ST_OK;
}

OP_HANDLER(keys_log_get_tree)
{
	uint64_t witnessed = read_witnessed(m, &ctx->scratch);

	describe_tree(m, req->witnessed ? witnessed : keylog_store_size(m), &res->tree);
	res->tree.checkpoint = buf_bytes(&ctx->scratch);
	return req->witnessed && !ctx->scratch.len ? ST_WRONG_STATE : ST_OK;
}

OP_HANDLER(keys_log_prove_consistency)
{
	struct keylog_reader reader = { .m = m };
	tlog_hash hashes[TLOG_PROOF_MAX];

	if (req->to > keylog_store_size(m) || req->from > req->to)
		return ST_NOT_FOUND;
	if (req->from)
		buf_put(&ctx->scratch, hashes,
			SHA256_LEN * tlog_prove_consistency(req->from, req->to,
							    keylog_store_source(&reader).read_log,
							    &reader, hashes));
	res->proof = buf_bytes(&ctx->scratch);
	return ST_OK;
}

OP_HANDLER(keys_log_entries)
{
	struct keylog_reader reader = { .m = m };
	struct buf *out = &ctx->scratch;

	res->size = keylog_store_size(m);
	for (uint64_t i = req->from; i < res->size && i - req->from < KEYS_ENTRIES_MAX; i++)
		keylog_store_source(&reader).read_entry(&reader, i,
							(void *)buf_extend(out, KEYLOG_ENTRY_LEN));
	res->entries = buf_bytes(out);
	return ST_OK;
}
