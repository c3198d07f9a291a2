/* The leader's side of a snapshot (install.h): who needs one, the export, and the
 * files by pieces, at a rate.
 *
 * A source stays while somebody asks; when the journal has gone on past it, what an
 * install would bring is behind again, so a new one takes its place. */
#include "consensus/replica/snapshot_sender.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/cursor.h"
#include "base/logf.h"
#include "base/metric.h"
#include "consensus/disk_monitor.h"
#include "consensus/node_admin.h"
#include "consensus/node_core.h"
#include "consensus/replica/install.h"
#include "consensus/replica/repair.h"
#include "consensus/replica/scrub.h"
#include "log/store/snapshot.h"

#include <inttypes.h>
#include <stdlib.h>

#define SOURCE_IDLE_MS 30000
#define YIELD_MS \
	2000		       /* idle for so long, and others wait: a lagging peer is offered
			* it again every OFFER_MS */
#define OFFER_MS 1000	       /* not more often to one peer */
#define RETRY_MS 1000	       /* after an export that failed */
#define BACKLOG_MAX (2u << 20) /* bytes queued to a peer: data waits */

struct snap_source {
	struct shard *shard;
	struct node *node;
	struct disk_work work;
	bool running, ready, dropped;
	bool pinned; /* somebody on this machine copies its files */
	int status;
	struct err err;
	struct snap_manifest m;
	struct buf bytes; /* the offer */
	uint32_t incarnation;
	uint64_t used_ms;
	uint64_t offered_ms[NET_NODE_MAX];
	struct disk_file *file; /* the one asked for last */
	uint32_t file_no;
};

struct snap_get {
	uint64_t peer, id, off;
	uint32_t shard, file, len;
};

struct sender_shard {
	struct snap_source *source; /* NULL if there is no export */
	uint64_t retry_ms;	    /* earliest time of the next export */
};

struct snapshot_sender {
	unsigned sources;
	struct snap_get gets[SNAP_GETS_MAX]; /* ring buffer */
	unsigned gets_head, gets_n;
	uint64_t rate, tokens, tokens_us; /* token bucket in bytes; rate 0 is unlimited */
	struct sender_shard shards[];
};

static struct snapshot_sender *state_of(const struct node *n)
{
	return node_modules(n)->snapshot_sender;
}

static struct sender_shard *shard_state(const struct shard *s)
{
	return &state_of(s->node)->shards[s->id];
}

static void source_free(struct snap_source *src)
{
	if (src->file)
		node_env(src->node)->disk->ops->close(src->file);
	snap_release(&src->m);
	buf_release(&src->bytes);
	free(src);
}

bool source_busy(const struct shard *s)
{
	return (shard_state(s)->source && shard_state(s)->source->running) || scrub_busy(s);
}

void source_drop(struct shard *s)
{
	struct snap_source *src = shard_state(s)->source;

	if (!src)
		return;
	if (src->running && !node_is_halted(s->node)) {
		src->dropped = true; /* freed when its work is done */
		return;
	}
	shard_state(s)->source = NULL;
	if (s->store)
		store_hold(s->store, false);
	state_of(s->node)->sources--;
	/* After a crash the next start removes it. */
	if (!node_is_halted(s->node))
		snap_export_drop(node_env(s->node)->disk, s->id, src->incarnation);
	source_free(src);
}

static void export_run(struct disk_work *w)
{
	struct snap_source *src = w->arg;

	src->status = snap_export(src->shard->store, &src->m, &src->err);
}

static void export_done(struct disk_work *w)
{
	struct snap_source *src = w->arg;
	struct node *n = src->node;
	struct shard *s = src->shard;

	src->running = false;
	node_work_finished(n);
	if (node_is_halted(n)) /* its shard's closing frees it */
		return;
	if (src->status || src->dropped) {
		int status = src->status;
		struct err why = src->err;

		if (status && status != ERR_NOT_FOUND)
			log_event(LOG_WARN, "snapshot_failed", "shard=%u why=%s", s->id,
				  log_quote(why.msg));
		shard_state(s)->retry_ms = node_now_ms(n) + RETRY_MS;
		source_drop(s);
		/* Or who needs it would be kept waiting for ever. */
		if (shard_works(s))
			shard_read_failed(s, status, &why);
		return;
	}
	buf_u8(&src->bytes, MSG_SNAPSHOT_OFFER);
	snap_encode(&src->m, &src->bytes);
	src->ready = true;
	src->used_ms = node_now_ms(n);
	log_event(LOG_INFO, "snapshot_created",
		  "shard=%u index=%" PRIu64 " segments=%u rows=%" PRIu64 " id=%016" PRIx64, s->id,
		  src->m.index, src->m.n_segments, src->m.rows, src->m.id);
}

static void source_start(struct shard *s)
{
	struct node *n = s->node;
	struct snap_source *src = xcalloc(1, sizeof *src);
	const struct journal_shard *js = journal_shard(node_journal(n), s->id);

	src->shard = s;
	src->node = n;
	src->incarnation = js->incarnation ? js->incarnation : 1;
	src->running = true;
	src->work = (struct disk_work){ .run = export_run, .done = export_done, .arg = src };
	shard_state(s)->source = src;
	store_hold(s->store, true); /* what it names must stay */
	state_of(n)->sources++;
	node_work_submit(n, &src->work);
}

/* Its entries are in the journal no more: it leads nowhere. */
static bool stale(const struct snap_source *src)
{
	const struct journal_shard *js = journal_shard(node_journal(src->node), src->shard->id);

	return src->m.index + 1 < js->first_index ||
	       !group_leads_on(src->shard->group, src->m.index);
}

/* The sources of shards whose followers are done make room for those that wait. */
static bool have_room(struct node *n, uint64_t now_ms)
{
	struct shard *idle = NULL;
	uint32_t i;

	if (state_of(n)->sources < SNAP_SOURCES_MAX)
		return true;
	for (i = 0; i < node_shards(n); i++) {
		const struct snap_source *src = shard_state(node_shard(n, i))->source;

		if (src && src->ready && !src->pinned && now_ms - src->used_ms >= YIELD_MS &&
		    (!idle || src->used_ms < shard_state(idle)->source->used_ms))
			idle = node_shard(n, i);
	}
	if (!idle)
		return false;
	source_drop(idle);
	return true;
}

void source_tick(struct shard *s, uint64_t now_ms)
{
	struct node *n = s->node;
	struct snap_source *src = shard_state(s)->source;
	uint64_t lagging = group_take_lagging(s->group), peer;
	uint64_t asked = repair_askers(s, now_ms);

	if (src && src->ready &&
	    ((stale(src) && !src->pinned) || node_is_stopping(n) ||
	     now_ms - src->used_ms > SOURCE_IDLE_MS)) {
		source_drop(s);
		src = NULL;
	}
	if (!(lagging | asked) || node_is_stopping(n) || !node_env(n)->net || scrub_is_suspect(s))
		return;
	if (src && src->ready && asked && src->m.index < repair_min_index(s)) {
		source_drop(s);
		src = NULL;
	}
	if (!src) {
		if (s->durable_index && now_ms >= shard_state(s)->retry_ms &&
		    disk_monitor_level(n) < LEVEL_READONLY && !install_holds(s) &&
		    have_room(n, now_ms))
			source_start(s);
		return;
	}
	if (!src->ready)
		return;
	for (peer = 1; peer < NET_NODE_MAX; peer++) {
		if (!((lagging | asked) >> peer & 1) ||
		    (src->offered_ms[peer] && now_ms - src->offered_ms[peer] < OFFER_MS) ||
		    node_env(n)->net->ops->send(node_env(n)->net, peer, src->bytes.data,
						src->bytes.len, NULL, 0))
			continue;
		src->offered_ms[peer] = now_ms;
		src->used_ms = now_ms;
		repair_on_offer_sent(s, peer);
		if (lagging >> peer & 1)
			group_offered(s->group, peer, src->m.index);
	}
}

/* ---- a backup ----------------------------------------------------------------- */

int node_backup(struct node *n, uint32_t shard, uint64_t index, struct node_backup_info *out,
		struct err *e)
{
	struct shard *s = node_shard(n, shard);
	struct snap_source *src = shard_state(s)->source;
	uint64_t now_ms = node_now_ms(n);

	if (!shard_works(s))
		return err_set(e, ERR_NOT_FOUND, "this node has no sound replica of shard %u",
			       shard);
	if (node_is_stopping(n))
		return err_set(e, ERR_UNAVAILABLE, "the node stops");
	if (src && src->ready && src->m.index >= index) {
		src->pinned = true;
		src->used_ms = now_ms;
		out->incarnation = src->incarnation;
		out->manifest = &src->m;
		out->bytes = src->bytes.data + 1; /* behind the type of the offer */
		out->len = src->bytes.len - 1;
		return 0;
	}
	if (src && src->running)
		return ERR_AGAIN;
	source_drop(s); /* whoever fetches it is offered the next one */
	if (s->durable_index < index) {
		if (s->wanted_index < index)
			s->wanted_index = index;
		return ERR_AGAIN;
	}
	if (disk_monitor_level(n) >= LEVEL_READONLY)
		return err_set(e, ERR_NOSPACE, "no room for the stream of rows");
	if (!install_holds(s) && have_room(n, now_ms))
		source_start(s);
	return ERR_AGAIN;
}

void node_backup_end(struct node *n, uint32_t shard)
{
	struct shard *s = node_shard(n, shard);

	if (shard_state(s)->source && shard_state(s)->source->pinned)
		source_drop(s);
}

/* ---- files -------------------------------------------------------------------- */

static void gone(struct node *n, const struct snap_get *g)
{
	struct buf *msg = node_message_begin(n, MSG_SNAPSHOT_GONE);

	buf_u32(msg, g->shard);
	buf_u64(msg, g->id);
	node_message_send(n, g->peer);
}

static int source_file(struct snap_source *src, uint32_t file, struct err *e)
{
	const struct disk_ops *ops = node_env(src->node)->disk->ops;
	char path[96];
	int rv;

	if (src->file && src->file_no == file)
		return 0;
	if (src->file)
		ops->close(src->file);
	src->file = NULL;
	snap_file_path(&src->m, file, src->incarnation, path, sizeof path);
	rv = ops->open(node_env(src->node)->disk, path, DISK_READ, &src->file, e);
	if (!rv)
		src->file_no = file;
	return rv;
}

static void serve_one(struct node *n, const struct snap_get *g)
{
	struct snap_source *src = shard_state(node_shard(n, g->shard))->source;
	struct buf *out;
	struct err e = { 0 };
	uint64_t size;
	size_t got = 0;
	int rv;

	if (!src || !src->ready || src->m.id != g->id) {
		gone(n, g);
		return;
	}
	src->used_ms = node_now_ms(n);
	size = g->file < snap_files(&src->m) ? snap_file_bytes(&src->m, g->file) : 0;
	if (g->off >= size || g->len > size - g->off) {
		log_event(LOG_WARN, "peer_message_invalid",
			  "peer=%" PRIu64 " shard=%u why=\"snapshot place\"", g->peer, g->shard);
		return;
	}
	out = node_message_begin(n, MSG_SNAPSHOT_DATA);
	buf_u32(out, g->shard);
	buf_u64(out, g->id);
	buf_u32(out, g->file);
	buf_u64(out, g->off);
	rv = source_file(src, g->file, &e);
	if (!rv)
		rv = node_env(n)->disk->ops->pread(src->file, buf_extend(out, g->len), g->len,
						   g->off, &got, &e);
	if (rv || got != g->len) {
		log_event(LOG_WARN, "snapshot_unreadable", "shard=%u file=%u why=%s", g->shard,
			  g->file, log_quote(rv ? e.msg : "too short"));
		source_drop(node_shard(n, g->shard));
		gone(n, g);
		return;
	}
	state_of(n)->tokens -= g->len < state_of(n)->tokens ? g->len : state_of(n)->tokens;
	metric_add(M_SNAP_SERVED, g->len);
	node_message_send(n, g->peer);
}

/* A tenth of a second's worth at most is saved up. */
static void tokens_fill(struct snapshot_sender *sn, uint64_t now_us)
{
	uint64_t gap = now_us - sn->tokens_us;

	sn->tokens += (gap < 1000000 ? gap : 1000000) * sn->rate / 1000000;
	if (sn->tokens > sn->rate / 10 + SNAP_CHUNK)
		sn->tokens = sn->rate / 10 + SNAP_CHUNK;
	sn->tokens_us = now_us;
}

static void source_serve(struct node *n)
{
	struct snapshot_sender *sn = state_of(n);
	uint64_t left = sn->gets_n;

	if (!sn->gets_n)
		return;
	if (sn->rate)
		tokens_fill(sn, clock_us(node_env(n)->clock));
	while (left-- && (!sn->rate || sn->tokens >= SNAP_CHUNK)) {
		struct snap_get g = sn->gets[sn->gets_head];

		sn->gets_head = (sn->gets_head + 1) % SNAP_GETS_MAX;
		sn->gets_n--;
		if (!node_env(n)->net->ops->is_up(node_env(n)->net, g.peer))
			continue;
		if (node_env(n)->net->ops->queued(node_env(n)->net, g.peer) > BACKLOG_MAX)
			sn->gets[(sn->gets_head + sn->gets_n++) % SNAP_GETS_MAX] = g;
		else
			serve_one(n, &g);
	}
}

static void on_corruption_report(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	uint32_t shard = cursor_u32(c);
	uint64_t id = cursor_u64(c);
	struct shard *s;

	if (!cursor_done(c) || shard >= node_shards(n))
		return;
	s = node_shard(n, shard);
	if (!shard_state(s)->source || !shard_state(s)->source->ready ||
	    shard_state(s)->source->pinned || shard_state(s)->source->m.id != id || !shard_works(s))
		return;
	log_event(LOG_WARN, "snapshot_mismatch", "shard=%u peer=%" PRIu64, shard, peer);
	source_drop(s);
	scrub_mark_suspect(s);
}

static void on_chunk_request(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	struct snapshot_sender *sn = state_of(n);
	struct snap_get g = { .peer = peer };

	g.shard = cursor_u32(c);
	g.id = cursor_u64(c);
	g.file = cursor_u32(c);
	g.len = cursor_u32(c);
	g.off = cursor_u64(c);
	/* One that finds no room is asked again. */
	if (!cursor_done(c) || g.shard >= node_shards(n) || !g.len || g.len > SNAP_CHUNK ||
	    sn->gets_n == SNAP_GETS_MAX)
		return;
	sn->gets[(sn->gets_head + sn->gets_n++) % SNAP_GETS_MAX] = g;
	source_serve(n);
}

bool snapshot_sender_has_export(const struct shard *s)
{
	return shard_state(s)->source != NULL;
}

bool snapshot_sender_has_requests(const struct node *n)
{
	return state_of(n)->gets_n != 0;
}

bool snapshot_sender_idle(const struct node *n)
{
	return !state_of(n)->sources && !state_of(n)->gets_n;
}

static void on_timer(void *arg, uint64_t now_ms)
{
	(void)now_ms;
	source_serve(arg);
}

static void on_close(void *arg)
{
	free(state_of(arg));
}

static const struct subsystem_ops handlers = {
	.timer = on_timer,
	.close = on_close,
};

struct snapshot_sender *snapshot_sender_create(struct node *n)
{
	struct snapshot_sender *state =
		xcalloc(1, sizeof *state + node_shards(n) * sizeof state->shards[0]);

	state->rate = node_config(n)->snapshot_rate;
	node_register(n, &handlers, n);
	node_register_message(n, MSG_SNAPSHOT_GET, on_chunk_request, n);
	node_register_message(n, MSG_SNAPSHOT_CORRUPT, on_corruption_report, n);
	return state;
}
