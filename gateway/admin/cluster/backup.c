/* Admin commands for online backups. tools/quipuctl/backup/backup.c is the client.
 *
 *   backup        Describes the cluster.
 *   backup-index  Returns the log index that a shard's leader has applied.
 *   backup-shard  Pins a local snapshot that includes this index, and returns its manifest. The
 *                 client repeats the command until the response has "ready": true.
 *   backup-read   Returns a byte range of a file of the pinned snapshot.
 *   backup-object The same for an object of tiered storage that the snapshot lists.
 *   backup-end    Unpins the snapshot.
 *
 * Only "backup" is recorded for auditors, so a connection must send it before it can read files.
 * A file is selected by its number in the manifest; no path comes from the client. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/codec/base64.h"
#include "base/codec/big_endian.h"
#include "base/codec/hex.h"
#include "base/codec/json_writer.h"
#include "base/minmax.h"
#include "base/server/metric.h"
#include "consensus/cluster/feature.h"
#include "consensus/node_info.h"
#include "consensus/replica/snapshot_sender.h"
#include "consensus/tier/tier.h"
#include "gateway/admin/commands.h"
#include "log/snapshot/snapshot.h"
#include "log/store/tier.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>
#include <uv.h>

#define READ_BACKLOG_MAX 4 /* unsent responses per connection; bounds the memory for reads */

void admin_backup(struct admin_req *r)
{
	json_t *o = json_object(), *nodes = json_array();
	struct node_feature_info fi;
	struct node_info ni;
	uint8_t id[16];
	char hex[33];
	unsigned i;

	node_feature_info(r->env->node, &fi);
	node_info(r->env->node, &ni);
	conf_cluster_id(r->env->conf, id);
	hex_encode(hex, id, 16);
	admin_set_string(o, "cluster", r->env->conf->node.cluster);
	admin_set_string(o, "cluster_id", hex);
	admin_set_uint(o, "shards", node_shard_count(r->env->node));
	admin_set_uint(o, "initial_shards", node_initial_shard_count(r->env->node));
	admin_set_uint(o, "level", fi.level);
	admin_set_uint(o, "epoch", fi.epoch);
	for (i = 0; i < ni.n_nodes; i++)
		json_array_append_new(nodes, json_integer((json_int_t)ni.nodes[i]));
	json_object_set_new(o, "nodes", nodes);
	r->session->backup_started = true;
	admin_ok(r, o);
}

static void on_read_index(struct router_call *c, int err, const struct fsm_result *res)
{
	struct admin_req *r = c->arg;
	struct read_index_result read;

	if (admin_call_succeeded(r, err, res) &&
	    admin_decoded(r, read_index_result_get(&read, res->data, res->len)))
		admin_ok(r, json_pack("{s:I,s:I}", "index", (json_int_t)read.applied_index, "clock",
				      (json_int_t)read.lamport));
}

void admin_backup_index(struct admin_req *r)
{
	struct router_call *c;
	uint32_t shard;

	if (!admin_require_shard(r, &shard))
		return;
	c = admin_new_call(r, on_read_index);
	if (!c)
		return;
	c->shard = shard;
	router_query(r->env->router, c, SYSTEM_QUERY_READ_INDEX);
}

void admin_backup_shard(struct admin_req *r)
{
	const json_t *v = json_object_get(r->in, "index");
	struct node_backup_info bi;
	struct buf text = BUF_INIT;
	struct err e = { 0 };
	json_t *o;
	uint32_t shard;
	int rv;

	if (!admin_require_shard(r, &shard))
		return;
	if (!json_is_integer(v) || json_integer_value(v) < 1) {
		admin_fail(r, "bad-request",
			   "\"index\" must be the index that backup-index returned");
		return;
	}
	rv = node_backup(r->env->node, shard, (uint64_t)json_integer_value(v), &bi, &e);
	if (rv == ERR_AGAIN) {
		admin_ok(r, json_pack("{s:b}", "ready", 0));
		return;
	}
	if (rv) {
		admin_fail(r,
			   rv == ERR_NOT_FOUND	 ? "not-found" :
			   rv == ERR_UNAVAILABLE ? "unavailable" :
						   "rejected",
			   "%s", e.msg);
		return;
	}
	base64url_put(&text, bi.bytes, bi.len);
	o = json_pack("{s:b,s:s#}", "ready", 1, "manifest", (char *)text.data, (int)text.len);
	buf_release(&text);
	admin_ok(r, o);
}

/* ---- Reading files ----------------------------------------------------------------------- */

/* A read on libuv's thread pool. The thread also encodes the response, which would otherwise
 * occupy the event loop for milliseconds. */
struct file_read {
	uv_work_t work;
	struct admin_req *r; /* NULL after the connection has closed */
	uint32_t shard;
	uint64_t snapshot, offset, length;
	char *path;
	struct buf response;
	struct err err;
};

static void encode_data(struct file_read *job, const uint8_t *data)
{
	struct json_writer w = json_writer_open(&job->response);

	json_put_bool(&w, "ok", true);
	json_put_base64url(&w, "data", data, job->length);
	json_writer_close(&w);
	buf_u8(&job->response, '\n');
}

static void read_file(uv_work_t *work)
{
	struct file_read *job = work->data;
	uint8_t *data = xmalloc(job->length);
	int fd = open(job->path, O_RDONLY | O_CLOEXEC);
	ssize_t n = fd < 0 ? -1 : pread(fd, data, job->length, (off_t)job->offset);

	if (n < 0) {
		err_errno(&job->err, errno, "cannot read %s", job->path);
	} else if ((uint64_t)n != job->length) {
		err_set(&job->err, ERR_CORRUPT, "cannot read %s: the file is truncated", job->path);
	} else {
		encode_data(job, data);
	}
	if (fd >= 0)
		close(fd);
	free(data);
}

static bool require_pinned(struct admin_req *r, uint32_t shard, uint64_t snapshot,
			   struct node_backup_info *out)
{
	if (node_backup_pinned(r->env->node, shard, snapshot, out))
		return true;
	admin_fail(r, "not-found", "this snapshot of shard %u is not pinned", shard);
	return false;
}

static void on_file_read(uv_work_t *work, int status)
{
	struct file_read *job = work->data;
	struct admin_req *r = job->r;
	struct node_backup_info info;

	(void)status; /* Only a read without a request is canceled. */
	if (r)
		r->cleanup = NULL;
	/* If the snapshot was released meanwhile, the next one may have overwritten the file. */
	if (r && require_pinned(r, job->shard, job->snapshot, &info)) {
		if (job->err.code)
			admin_fail(r, "unavailable", "%s", job->err.msg);
		else
			admin_respond_encoded(r, &job->response);
	}
	buf_release(&job->response);
	free(job->path);
	free(job);
}

static void cancel_read(struct admin_req *r)
{
	struct file_read *job = r->state;

	job->r = NULL;
	uv_cancel((uv_req_t *)&job->work); /* fails harmlessly if the read has begun */
}

static bool parse_snapshot(struct admin_req *r, struct file_read *job,
			   struct node_backup_info *info)
{
	const char *id_text = json_string_value(json_object_get(r->in, "snapshot"));
	uint8_t id[8];

	if (!id_text || !hex_decode(id, sizeof id, id_text)) {
		admin_fail(r, "bad-request",
			   "\"snapshot\" must be an ID of 16 lowercase hex digits");
		return false;
	}
	job->snapshot = get_be64(id);
	return admin_require_shard(r, &job->shard) &&
	       require_pinned(r, job->shard, job->snapshot, info);
}

static bool parse_range(struct admin_req *r, struct file_read *job, uint64_t size)
{
	return admin_require_uint(r, "offset", 0, size, &job->offset) &&
	       admin_require_uint(r, "length", 1,
				  min_u64(size - job->offset, ADMIN_BACKUP_READ_MAX), &job->length);
}

static bool admit_read(struct admin_req *r, uint64_t length)
{
	if (admin_backlog(r) <= READ_BACKLOG_MAX &&
	    node_backup_admit(r->env->node, (uint32_t)length))
		return true;
	admin_fail(r, "busy", "too many reads are pending, or snapshot.rate is exceeded");
	return false;
}

/* Validates the request against the manifest, and fills in `job`. */
static bool parse_read(struct admin_req *r, struct file_read *job)
{
	struct node_backup_info info;
	uint64_t file;
	char path[96];

	if (!parse_snapshot(r, job, &info) ||
	    !admin_require_uint(r, "file", 0, snap_files(info.manifest) - 1, &file) ||
	    !parse_range(r, job, snap_file_bytes(info.manifest, (uint32_t)file)) ||
	    !admit_read(r, job->length))
		return false;
	snap_file_path(info.manifest, (uint32_t)file, info.generation, path, sizeof path);
	job->path = xasprintf("%s/%s", r->env->conf->node.data, path);
	return true;
}

void admin_backup_read(struct admin_req *r)
{
	struct file_read parsed = { .r = r }, *job;

	if (!admin_require_backup(r) || !parse_read(r, &parsed))
		return;
	job = xmalloc(sizeof *job);
	*job = parsed;
	job->work.data = job;
	r->state = job;
	r->cleanup = cancel_read;
	AZ(uv_queue_work(r->env->loop, &job->work, read_file, on_file_read));
}

/* A block that is not in the cache is reported as "busy", and loaded for the client's retry. */
void admin_backup_object(struct admin_req *r)
{
	struct file_read job = { 0 };
	struct node_backup_info info;
	uint64_t kind, base, number;
	struct tier_object o;
	struct fsm *m;
	uint8_t *data;

	if (!admin_require_backup(r) || !parse_snapshot(r, &job, &info) ||
	    !admin_require_uint(r, "kind", TIER_SEGMENT, TIER_TILE, &kind) ||
	    !admin_require_uint(r, "base", 0, U53_MAX, &base) ||
	    !admin_require_uint(r, "number", 1, U53_MAX, &number))
		return;
	m = node_local_fsm(r->env->node, job.shard);
	if (!m || !store_get_object(m->store, (enum tier_kind)kind, base, &o) ||
	    o.number != number) {
		admin_fail(r, "not-found", "shard %u has deleted or replaced the object",
			   job.shard);
		return;
	}
	if (!parse_range(r, &job, o.bytes))
		return;
	data = xmalloc(job.length);
	if (tier_read_object(r->env->node, &o, data, job.length, job.offset, &job.err)) {
		admin_fail(r, "busy", "%s", job.err.msg);
	} else if (admit_read(r, job.length)) {
		encode_data(&job, data);
		admin_respond_encoded(r, &job.response);
	}
	buf_release(&job.response);
	free(data);
}

void admin_backup_end(struct admin_req *r)
{
	uint32_t shard;

	if (!admin_require_shard(r, &shard))
		return;
	node_backup_end(r->env->node, shard);
	metric_set(M_BACKUP_LAST, clock_wall_ms(r->env->clock) / 1000);
	admin_ok(r, NULL);
}
