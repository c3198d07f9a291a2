/* One thing at a time: a call to a shard, or one to the store.  Every failure gives up
 * the shard or the pass; the next one begins anew. */
#include "media/gc.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "base/logf.h"
#include "base/metric.h"
#include "consensus/node_admin.h"
#include "media/command.h"
#include "consensus/node.h"
#include "consensus/cluster/time_sync.h"
#include "media/service.h"
#include "media/cdn/origin.h"
#include "media/upload.h"
#include "services/client.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define MARK_LEN (1 + MEDIA_ID) /* where it lies, then its id */
#define CLOCKS_DIFFER_S 3600
enum lies { STAGED, STORED, AT_ORIGIN, PLACES };

struct collector {
	struct depot *depot;
	struct service_call call;
	struct media_store_call store;
	struct upload_list staged;
	bool busy;		     /* a pass is under way */
	bool calling;		     /* the node will call back, */
	struct media_store *storing; /* or this one; NULL: none */
	bool stopped;
	bool names_wanted;
	uint64_t due_ms, names_ms; /* the next ones */
	/* Due */
	uint32_t shard;
	uint8_t ids[MEDIA_IDS_MAX * MEDIA_ID];
	unsigned n, i;
	bool full; /* the shard has more */
	/* Lost */
	enum lies place;
	struct buf names; /* a page: MEDIA_NAME each, those done empty */
	char last[MEDIA_NAME];
	bool more;
	unsigned group[MEDIA_KNOWN_MAX]; /* of the page, asked for together */
	unsigned n_lost;		 /* of the group, in ids */
	struct buf old, fresh;		 /* MARK_LEN each; old ones sorted */
	struct collector_info info;
};

static void due_next(struct collector *c);
static void names_next(struct collector *c);
static void lost_next(struct collector *c);

static bool leads(const struct collector *c, uint32_t shard)
{
	struct node_retain_info ri;

	node_retain_info(c->depot->node, shard, &ri);
	return ri.leader;
}

/* ---- calls ------------------------------------------------------------------------- */

static void propose(struct collector *c, enum media_op op,
		    void (*cb)(struct service_call *, int, const struct result *))
{
	struct media_cmd x = { .op = op, .ids = c->ids, .n = c->n };
	struct cmd cmd = { .type = CMD_MEDIA, .account = media_home(c->ids) };
	struct buf b = BUF_INIT;

	media_encode(&b, &x);
	cmd.bytes = b.data;
	cmd.bytes_len = (uint32_t)b.len;
	c->call = (struct service_call){ .cb = cb, .arg = c };
	c->calling = true;
	service_propose(node_client(c->depot->node), c->shard, &cmd, &c->call);
	buf_release(&b);
}

static void query(struct collector *c, uint32_t shard, const void *key, size_t n,
		  void (*cb)(struct service_call *, int, const struct result *))
{
	struct query q = { .type = QUERY_MEDIA, .account = 1, .key_len = (uint8_t)n };

	memcpy(q.key, key, n);
	c->call = (struct service_call){ .cb = cb, .arg = c };
	c->calling = true;
	service_query(node_client(c->depot->node), shard, &q, &c->call);
}

static struct media_store *store_of(const struct collector *c)
{
	return c->place == AT_ORIGIN ? c->depot->origin_store : c->depot->store;
}

static void store_begin(struct collector *c, struct media_store *s, const char *name,
			void (*cb)(struct media_store_call *, int, const struct err *))
{
	struct buf names = c->store.names;

	memset(&c->store, 0, sizeof c->store);
	c->store.names = names;
	memcpy(c->store.name, name, MEDIA_NAME);
	c->store.done = cb;
	c->store.arg = c;
	c->storing = s;
}

/* ---- what is due ------------------------------------------------------------------- */

static void on_gone(struct service_call *call, int status, const struct result *r)
{
	struct collector *c = call->arg;

	c->calling = false;
	if (!status && !r->status) {
		c->info.due += c->n;
		metric_add_label(M_MEDIA_GC_DELETED, "due", c->n);
	}
	if (status || !c->full)
		c->shard++;
	due_next(c);
}

static void remove_next(struct collector *c);

static void on_removed(struct media_store_call *sc, int status, const struct err *e)
{
	struct collector *c = sc->arg;

	c->storing = NULL;
	if (status) { /* the row stays, and so does its turn */
		log_event(LOG_WARN, "media_delete_failed", "name=%s why=%s", sc->name,
			  log_quote(e->msg));
		c->shard++;
		due_next(c);
		return;
	}
	if (c->depot->lanes)
		upload_remove(c->depot->lanes, sc->name);
	c->i++;
	remove_next(c);
}

static void remove_next(struct collector *c)
{
	char name[MEDIA_NAME];

	if (c->i == c->n) {
		/* The origin's time is its own: the disk here must not wait for it. */
		propose(c, c->depot->origin_store ? MEDIA_LEFT : MEDIA_GONE, on_gone);
		return;
	}
	media_name(name, c->ids + c->i * MEDIA_ID);
	store_begin(c, c->depot->store, name, on_removed);
	c->storing->ops->del(c->storing, &c->store);
}

static void on_swept(struct service_call *call, int status, const struct result *r)
{
	struct collector *c = call->arg;
	unsigned i, n = 0;

	c->calling = false;
	if (!status && !r->status && r->records_len == c->n)
		for (i = 0; i < c->n; i++)
			if (r->records[i])
				memmove(c->ids + n++ * MEDIA_ID, c->ids + i * MEDIA_ID, MEDIA_ID);
	c->n = n;
	c->i = 0;
	if (n) {
		remove_next(c);
	} else {
		c->shard++;
		due_next(c);
	}
}

static void on_due(struct service_call *call, int status, const struct result *r)
{
	struct collector *c = call->arg;

	c->calling = false;
	c->n = !status && !r->status ? (unsigned)(r->records_len / MEDIA_ID) : 0;
	if (!c->n || c->n > MEDIA_IDS_MAX) {
		c->shard++;
		due_next(c);
		return;
	}
	memcpy(c->ids, r->records, c->n * MEDIA_ID);
	c->full = c->n == MEDIA_IDS_MAX;
	propose(c, MEDIA_SWEEP, on_swept);
}

static void names_begin(struct collector *c);

static void due_next(struct collector *c)
{
	uint8_t key[9] = { MEDIA_ASK_DUE };

	while (c->shard < node_shards(c->depot->node) && !leads(c, c->shard))
		c->shard++;
	if (c->shard < node_shards(c->depot->node)) {
		put_u64(key + 1, clock_expiry_ms(c->depot->clock));
		query(c, c->shard, key, sizeof key, on_due);
	} else if (c->names_wanted) {
		names_begin(c);
	} else {
		c->busy = false;
	}
}

/* ---- what is lost ------------------------------------------------------------------- */

static int by_mark(const void *a, const void *b)
{
	return memcmp(a, b, MARK_LEN);
}

static void names_end(struct collector *c, bool whole)
{
	struct buf b = c->old;

	c->busy = false;
	if (!whole) { /* what was noted in it is worth nothing: the old ones stay */
		buf_clear(&c->fresh);
		return;
	}
	c->old = c->fresh;
	c->fresh = b;
	buf_clear(&c->fresh);
	c->info.suspects = c->old.len / MARK_LEN;
	if (c->old.len)
		qsort(c->old.data, c->old.len / MARK_LEN, MARK_LEN, by_mark);
	c->info.passes++;
	c->info.ended_ms = clock_wall_ms(c->depot->clock);
}

static void on_lost_removed(struct media_store_call *sc, int status, const struct err *e)
{
	struct collector *c = sc->arg;

	c->storing = NULL;
	if (status)
		log_event(LOG_WARN, "media_delete_failed", "name=%s why=%s", sc->name,
			  log_quote(e->msg));
	lost_next(c);
}

/* A name that no row knows: true when it is being removed, and lost_next() comes. */
static bool lost(struct collector *c, const uint8_t id[MEDIA_ID])
{
	uint8_t mark[MARK_LEN] = { (uint8_t)c->place };
	char name[MEDIA_NAME];

	memcpy(mark + 1, id, MEDIA_ID);
	if (!c->old.len || !bsearch(mark, c->old.data, c->old.len / MARK_LEN, MARK_LEN, by_mark)) {
		if (c->fresh.len < COLLECT_SUSPECTS_MAX * MARK_LEN)
			buf_put(&c->fresh, mark, MARK_LEN);
		return false;
	}
	media_name(name, id);
	c->info.lost++;
	metric_add_label(M_MEDIA_GC_DELETED, "lost", 1);
	log_event(LOG_INFO, "media_orphan_deleted", "name=%s place=%s", name,
		  c->place == STAGED ? "staging" :
		  c->place == STORED ? "store" :
				       "origin");
	if (c->place == STAGED) {
		upload_remove(c->depot->lanes, name);
		return false;
	}
	store_begin(c, store_of(c), name, on_lost_removed);
	c->storing->ops->del(c->storing, &c->store);
	return true;
}

static void lost_next(struct collector *c)
{
	while (c->n_lost)
		if (lost(c, c->ids + --c->n_lost * MEDIA_ID))
			return;
	names_next(c);
}

/* A staged file is needed by an upload that is not finished, any other one by any row. */
static bool needed(const struct collector *c, uint8_t state)
{
	return c->place == STAGED ? state == MEDIA_PENDING : state != MEDIA_NONE;
}

static char *name_at(struct collector *c, unsigned i)
{
	return (char *)c->names.data + i * MEDIA_NAME;
}

static void on_known(struct service_call *call, int status, const struct result *r)
{
	struct collector *c = call->arg;
	unsigned i;

	c->calling = false;
	if (status || r->status || r->records_len != c->n) {
		names_end(c, false); /* another node leads it now, perhaps */
		return;
	}
	for (i = 0; i < c->n; i++) {
		char *name = name_at(c, c->group[i]);

		if (!needed(c, r->records[i]))
			AN(media_id(c->ids + c->n_lost++ * MEDIA_ID, name));
		name[0] = 0;
	}
	lost_next(c);
}

static uint32_t shard_of(const struct collector *c, const uint8_t id[MEDIA_ID])
{
	return node_shard_of(c->depot->node, media_home(id));
}

/* Names of one shard out of the page, those of shards led elsewhere leave it. */
static bool group_next(struct collector *c)
{
	uint8_t key[1 + MEDIA_KNOWN_MAX * MEDIA_ID] = { MEDIA_ASK_KNOWN }, id[MEDIA_ID];
	unsigned i, n = (unsigned)(c->names.len / MEDIA_NAME);
	uint32_t shard = 0;

	c->n = 0;
	for (i = c->i; i < n && c->n < MEDIA_KNOWN_MAX; i++) {
		char *name = name_at(c, i);

		if (!name[0] || !media_id(id, name))
			continue;
		if (!c->n) {
			shard = shard_of(c, id);
			c->i = i;
			if (!leads(c, shard)) {
				name[0] = 0;
				continue;
			}
		} else if (shard_of(c, id) != shard) {
			continue;
		}
		memcpy(key + 1 + c->n * MEDIA_ID, id, MEDIA_ID);
		c->group[c->n++] = i;
	}
	if (c->n)
		query(c, shard, key, 1 + c->n * MEDIA_ID, on_known);
	return c->n > 0;
}

static void page_begin(struct collector *c, const struct buf *names)
{
	buf_clear(&c->names);
	buf_put(&c->names, names->data, names->len);
	c->info.names += names->len / MEDIA_NAME;
	if (names->len)
		memcpy(c->last, names->data + names->len - MEDIA_NAME, MEDIA_NAME);
	c->i = 0;
	names_next(c);
}

static void on_page(struct media_store_call *sc, int status, const struct err *e)
{
	struct collector *c = sc->arg;

	c->storing = NULL;
	if (status) {
		log_event(LOG_WARN, "media_list_failed", "why=%s", log_quote(e->msg));
		/* What was noted here counts also while the origin is away. */
		names_end(c, c->place == AT_ORIGIN);
		return;
	}
	c->more = sc->more;
	page_begin(c, &sc->names);
}

static void on_staged(struct upload_list *l)
{
	struct collector *c = l->arg;

	if (c->stopped)
		return;
	c->more = false;
	page_begin(c, &l->names);
}

static void names_next(struct collector *c)
{
	if (group_next(c))
		return;
	if (!c->more && (++c->place == PLACES || !store_of(c))) {
		names_end(c, true);
		return;
	}
	if (!c->more)
		c->last[0] = 0;
	store_begin(c, store_of(c), c->last, on_page);
	c->storing->ops->list(c->storing, &c->store);
}

static void names_begin(struct collector *c)
{
	uint64_t age_ms = (c->depot->conf->media.upload_ttl_s + CLOCKS_DIFFER_S) * 1000;

	c->names_wanted = false;
	c->info.names = 0;
	c->place = STAGED;
	/* Where each node has a folder of its own, the leaders see only theirs.  A row is
	 * older than all that was written for it, so what is that old has none. */
	if (c->depot->own_folder)
		c->staged.over_s = (int64_t)(node_file_cutoff_ms(c->depot->node, age_ms) / 1000);
	c->staged.done = on_staged;
	c->staged.arg = c;
	if (c->depot->lanes) {
		upload_list(c->depot->lanes, &c->staged);
	} else {
		c->more = false;
		buf_clear(&c->names);
		names_next(c);
	}
}

/* ---- its life ------------------------------------------------------------------------ */

struct collector *collector_new(struct depot *d)
{
	struct collector *c = xcalloc(1, sizeof *c);
	uint64_t now_ms = clock_ms(d->clock);

	c->depot = d;
	c->due_ms = now_ms + d->conf->media.gc_interval_s * 1000;
	c->names_ms = now_ms + d->conf->media.orphan_scan_interval_s * 1000;
	return c;
}

void collector_stop(struct collector *c)
{
	c->stopped = true;
	if (c->calling && c->depot->node)
		service_cancel(node_client(c->depot->node), &c->call);
	if (c->storing)
		c->storing->ops->cancel(c->storing, &c->store);
}

void collector_free(struct collector *c)
{
	buf_release(&c->staged.names);
	buf_release(&c->store.names);
	buf_release(&c->names);
	buf_release(&c->old);
	buf_release(&c->fresh);
	free(c);
}

void collector_ask(struct collector *c, bool all)
{
	c->due_ms = 0;
	if (all)
		c->names_ms = 0;
}

void collector_tick(struct collector *c, uint64_t now_ms)
{
	const struct conf *conf = c->depot->conf;

	if (c->busy || (c->due_ms > now_ms && c->names_ms > now_ms))
		return;
	c->due_ms = now_ms + conf->media.gc_interval_s * 1000;
	if (c->names_ms <= now_ms) {
		c->names_ms = now_ms + conf->media.orphan_scan_interval_s * 1000;
		c->names_wanted = true;
	}
	c->busy = true;
	c->shard = 0;
	due_next(c);
}

uint64_t collector_deadline_ms(const struct collector *c)
{
	return c->busy ? UINT64_MAX : c->due_ms < c->names_ms ? c->due_ms : c->names_ms;
}

void collector_info(const struct collector *c, struct collector_info *out)
{
	*out = c->info;
	out->running = c->busy;
}
