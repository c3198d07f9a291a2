/* Admin commands with which a backup follows the shards' Raft logs (docs/decisions/0087).
 * tools/quipuctl/backup/archiver.c is the client.
 *
 *   backup-positions     Returns how far each shard's leader has applied its log.
 *   backup-entries       Returns committed entries from this node's journal.
 *   backup-restrictions  Returns part of a shard's list of restrictions.
 *   backup-progress      Makes this node keep its recent entries, and reports the backup's age. */
#include "base/codec/hex.h"
#include "base/codec/json_writer.h"
#include "base/minmax.h"
#include "base/server/metric.h"
#include "consensus/cluster/feature.h"
#include "consensus/cluster/node_table.h"
#include "consensus/cluster/time_sync.h"
#include "consensus/replica/snapshot_sender.h"
#include "consensus/runtime/subsystem.h"
#include "gateway/admin/commands.h"
#include "gateway/routing/shard_batch.h"
#include "log/entry.h"
#include "services/account/account.h"

#include <stdlib.h>

/* A response ends with the entry that reaches a limit. The event loop reads the entries. */
#define ENTRY_BYTES_MAX (1u << 20)
#define ENTRIES_MAX 2048
#define READ_US_MAX 20000 /* for one response, because the reads block the event loop */

static void respond_with_bytes(struct admin_req *r, const char *name, struct bytes bytes)
{
	struct buf line = BUF_INIT;
	struct json_writer w = json_writer_open(&line);

	json_put_bool(&w, "ok", true);
	json_put_base64url(&w, name, bytes.data, bytes.len);
	json_writer_close(&w);
	buf_u8(&line, '\n');
	admin_respond_encoded(r, &line);
	buf_release(&line);
}

/* ---- backup-positions -------------------------------------------------------------------- */

struct position_job {
	struct admin_req *r;
	struct shard_batch batch;
	json_t *shards;	     /* an array, in which null stands for a missing response */
	uint64_t started_ms; /* cluster time */
};

static struct position_job *to_job(struct shard_batch *batch)
{
	return container_of(batch, struct position_job, batch);
}

static void free_job(struct admin_req *r)
{
	struct position_job *job = r->state;

	shard_batch_cancel(&job->batch);
	json_decref(job->shards);
	free(job);
}

static void on_position(void *arg, const struct shard_position_response *res)
{
	struct position_job *job = to_job(arg);
	char root[2 * sizeof res->root + 1];
	json_t *o;

	if (res->status)
		return;
	o = json_pack("{s:s,s:o,s:o}", "root", hex_encode(root, res->root, sizeof res->root),
		      "move_state", admin_id_json(res->move_state), "history",
		      admin_id_json(res->history));
	admin_set_uint(o, "index", res->index);
	admin_set_uint(o, "records", res->records);
	admin_set_uint(o, "restrictions", res->restrictions);
	admin_set_uint(o, "fanout", res->fanout);
	admin_set_uint(o, "shards", res->shards);
	admin_set_uint(o, "phase", res->phase);
	admin_set_uint(o, "target", res->target);
	json_array_set_new(job->shards, job->batch.shard, o);
}

static void query_position(struct shard_batch *batch, uint32_t shard)
{
	(void)shard;
	json_array_append_new(to_job(batch)->shards, json_null());
	shard_batch_call(batch, shard_position(NULL, on_position));
}

/* A node that was added but has never started must not become a voter of a restored cluster. */
static bool has_never_started(const struct node_table *table, unsigned id)
{
	const struct node_row *row = &table->rows[id];

	return row->state != NODE_STATE_NONE && !node_row_has_disk(row) &&
	       !node_mask_has(table->bootstrap_nodes, id);
}

/* Lists the cluster's members. A node that has just joined may be missing from its own table. */
static json_t *members_json(const struct admin_env *env)
{
	const struct node_table *table = node_table_get(env->node);
	struct node_set members = node_table_members(env->node);
	json_t *list = json_array();

	node_set_add(&members, node_id(env->node));
	FOREACH_NODE(id, &members) {
		const struct node_row *row = &table->rows[id];
		bool self = id == node_id(env->node);
		char disk[33];

		if (!self && has_never_started(table, id))
			continue;
		hex_encode(disk, self ? node_config(env->node)->disk_id : row->disk_id, 16);
		json_array_append_new(list, json_pack("{s:i,s:s,s:s}", "id", (int)id, "disk_id",
						      disk, "address", row->address));
	}
	return list;
}

static void respond_with_positions(struct shard_batch *batch)
{
	struct position_job *job = to_job(batch);
	struct node_feature_info feature;
	bool any = false;
	json_t *position;
	size_t shard;

	json_array_foreach(job->shards, shard, position)
		any |= !json_is_null(position);
	if (!any) {
		admin_fail(job->r, "unavailable", "no shard has a leader that responds");
		return;
	}
	node_feature_info(job->r->env->node, &feature);
	admin_ok(job->r, json_pack("{s:O,s:o,s:I,s:I}", "shards", job->shards, "nodes",
				   members_json(job->r->env), "level", (json_int_t)feature.level,
				   "time_ms", (json_int_t)job->started_ms));
}

void admin_backup_positions(struct admin_req *r)
{
	static const struct shard_batch_ops ops = { .visit = query_position,
						    .done = respond_with_positions };
	struct position_job *job = admin_state(r, sizeof *job);

	job->r = r;
	job->shards = json_array();
	job->started_ms = clock_wall_ms(node_clock(r->env->node));
	r->cleanup = free_job;
	shard_batch_start(&job->batch, &ops, r->env->router);
}

/* ---- backup-entries and backup-restrictions -------------------------------------------------- */

/* Appends entries from `first` up to at most `last`, each as its term and its payload. */
static int read_entries(struct node *node, uint32_t shard, uint64_t first, uint64_t last,
			struct buf *out, struct err *e)
{
	uint64_t end_us = clock_us(node_clock(node)) + READ_US_MAX;

	last = min_u64(last, first + ENTRIES_MAX - 1);
	for (uint64_t index = first; index <= last && out->len < ENTRY_BYTES_MAX; index++) {
		struct entry *entry;
		int rv = node_backup_entry(node, shard, index, &entry, e);

		if (rv)
			return out->len ? 0 : rv;
		buf_varint(out, entry->term);
		buf_lv(out, entry_payload(entry), entry->len);
		entry_unref(entry);
		if (clock_us(node_clock(node)) > end_us)
			break;
	}
	return 0;
}

void admin_backup_entries(struct admin_req *r)
{
	struct buf entries = BUF_INIT;
	uint64_t first, last;
	uint32_t shard;
	struct err e;
	int rv;

	if (!admin_require_backup(r) || !admin_require_shard(r, &shard) ||
	    !admin_require_uint(r, "first", 1, U53_MAX, &first) ||
	    !admin_require_uint(r, "last", first, U53_MAX, &last))
		return;
	if (admin_backlog(r) > 1) {
		admin_fail(r, "busy", "another request is pending on this connection");
		return;
	}
	rv = read_entries(r->env->node, shard, first, last, &entries, &e);
	if (rv)
		admin_fail(r, rv == ERR_AGAIN ? "unavailable" : "not-found", "%s", e.msg);
	else
		respond_with_bytes(r, "entries", buf_bytes(&entries));
	buf_release(&entries);
}

static void on_restrictions(void *r, const struct restriction_list_response *res)
{
	if (!admin_failed(r, res->status))
		respond_with_bytes(r, "restrictions", res->restrictions);
}

void admin_backup_restrictions(struct admin_req *r)
{
	struct restriction_list_request req;
	uint32_t shard;

	if (admin_require_backup(r) && admin_require_shard(r, &shard) &&
	    admin_require_uint(r, "first", 0, U53_MAX, &req.first) &&
	    admin_require_uint(r, "end", req.first, U53_MAX, &req.end))
		admin_call(r, shard, restriction_list(&req, on_restrictions));
}

/* ---- backup-progress --------------------------------------------------------------------- */

/* The client sends ages instead of times, because its clock may differ from the cluster's. */
void admin_backup_progress(struct admin_req *r)
{
	uint64_t now_s = clock_wall_ms(r->env->clock) / 1000, age_s, snapshot_age_s;

	if (json_object_get(r->in, "age_s")) {
		if (!admin_require_uint(r, "age_s", 0, U53_MAX, &age_s) ||
		    !admin_require_uint(r, "snapshot_age_s", 0, U53_MAX, &snapshot_age_s))
			return;
		metric_set(M_BACKUP_COMPLETE, now_s - min_u64(age_s, now_s));
		metric_set(M_BACKUP_SNAPSHOT, now_s - min_u64(snapshot_age_s, now_s));
	}
	node_backup_keep_entries(r->env->node);
	admin_ok(r, NULL);
}
