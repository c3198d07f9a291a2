/* Media garbage collection (see gc.h). A pass has one request outstanding at a time, to a shard
 * or to a store. A failure skips the current shard or ends the scan, and the next pass starts
 * over. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/server/logf.h"
#include "base/server/metric.h"
#include "consensus/cluster/feature.h"
#include "consensus/cluster/slot_table.h"
#include "consensus/cluster/time_sync.h"
#include "consensus/fsm/policy.h"
#include "consensus/runtime/subsystem.h"
#include "consensus/shard/shard_set.h"
#include "media/cdn/object_copy.h"
#include "media/gc.h"
#include "media/metadata/command.h"
#include "media/service.h"
#include "media/transfer/upload.h"
#include "services/client.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

/* A suspect is a file without a metadata row. It is deleted if the next scan finds it again. */
#define SUSPECT_LEN (1 + MEDIA_ID) /* an enum scan_area byte and an object ID */
#define CLOCK_SKEW_MARGIN_S 3600
enum scan_area { AREA_STAGING, AREA_STORE, AREA_ORIGIN, AREA_COUNT };

struct media_gc {
	struct media_service *media;
	struct service_call call;
	struct media_store_call store;
	struct upload_list staged;
	bool busy;			  /* a pass is running */
	bool call_pending;		  /* `call` is outstanding */
	struct media_store *active_store; /* the store with an outstanding call, or NULL */
	bool stopped;
	bool scan_due;
	uint64_t next_expiry_ms, next_scan_ms; /* start of the next expiry pass and orphan scan */
	/* Expiry pass. The orphan scan reuses `ids`, `n` and `i`. */
	uint32_t shard;
	uint8_t ids[MEDIA_IDS_MAX * MEDIA_ID];
	unsigned n, i;
	bool full;	   /* the batch was full, so the shard may have more */
	struct buf copies; /* the held copies that the batch still needs, in the order of `ids` */
	struct object_copy copy;
	bool copying;
	uint64_t held_bytes; /* in the shards that the pass has left, and in the current one */
	uint64_t shard_held_bytes;
	/* Orphan scan. */
	enum scan_area area;
	struct buf names; /* the current page; processed names are emptied */
	char last[MEDIA_NAME_SIZE];
	bool more;
	unsigned batch[MEDIA_QUERY_IDS_MAX]; /* page indexes of the names in the current query */
	unsigned n_orphans;		     /* orphans from that query that remain in `ids` */
	struct buf previous, current; /* suspects of the previous scan (sorted) and of this one */
	struct media_gc_info info;
};

static void query_expired(struct media_gc *gc);
static void continue_scan(struct media_gc *gc);
static void process_orphans(struct media_gc *gc);

/* ---- Requests ---------------------------------------------------------------------------- */

static void call_shard(struct media_gc *gc, uint32_t shard, struct op_call op)
{
	gc->call_pending = true;
	service_start(node_client(gc->media->node), shard, op, gc, &gc->call);
}

static struct media_store *scanned_store(const struct media_gc *gc)
{
	return gc->area == AREA_ORIGIN ? gc->media->origin_store : gc->media->store;
}

static void prepare_store_call(struct media_gc *gc, struct media_store *s, const char *name,
			       void (*cb)(struct media_store_call *, int, const struct err *))
{
	struct buf names = gc->store.names;

	memset(&gc->store, 0, sizeof gc->store);
	gc->store.names = names;
	memcpy(gc->store.name, name, MEDIA_NAME_SIZE);
	gc->store.done = cb;
	gc->store.arg = gc;
	gc->active_store = s;
}

/* ---- Expired objects --------------------------------------------------------------------- */

static void skip_to_next_shard(struct media_gc *gc)
{
	gc->held_bytes += gc->shard_held_bytes;
	gc->shard++;
	query_expired(gc);
}

static void on_deletion_committed(void *arg, const struct media_mark_deleted_response *res)
{
	struct media_gc *gc = arg;

	gc->call_pending = false;
	if (!res->status) {
		gc->info.expired += gc->n;
		metric_add_label(M_MEDIA_GC_DELETED, "expired", gc->n);
	}
	if (res->status || !gc->full)
		skip_to_next_shard(gc);
	else
		query_expired(gc);
}

static void remove_next(struct media_gc *gc);

static void on_removed(struct media_store_call *sc, int status, const struct err *e)
{
	struct media_gc *gc = sc->arg;

	gc->active_store = NULL;
	if (status) { /* the row remains, so the next pass retries */
		log_event(LOG_WARN, "media_delete_failed", "name=%s reason=%s", sc->name,
			  log_quote(e->msg));
		skip_to_next_shard(gc);
		return;
	}
	if (gc->media->workers)
		upload_remove(gc->media->workers, sc->name);
	gc->i++;
	remove_next(gc);
}

static void delete_bytes(struct media_gc *gc)
{
	char name[MEDIA_NAME_SIZE];

	media_id_format(name, gc->ids + gc->i * MEDIA_ID);
	prepare_store_call(gc, gc->media->store, name, on_removed);
	gc->active_store->ops->del(gc->active_store, &gc->store);
}

static void on_copied(struct object_copy *copy, int status, bool from_source, const struct err *e)
{
	struct media_gc *gc = copy->arg;
	uint8_t *id = gc->ids + gc->i * MEDIA_ID;

	gc->copying = false;
	/* Without the original, either an earlier pass has stored the copy or the object is lost,
	 * which `quipuctl media verify` then reports. */
	if (!status || (status == ERR_NOT_FOUND && from_source)) {
		delete_bytes(gc);
		return;
	}
	log_event(LOG_WARN, "media_hold_failed", "name=%s reason=%s", copy->name,
		  log_quote(e->msg));
	/* The object stays until the next pass, but must not delay the rest of the batch. */
	memmove(id, id + MEDIA_ID, (--gc->n - gc->i) * MEDIA_ID);
	gc->full = false;
	remove_next(gc);
}

/* Returns true if the current object needs a held copy, and starts to store it. */
static bool start_held_copy(struct media_gc *gc)
{
	struct bytes rest = buf_bytes(&gc->copies);
	struct media_held_copy held;

	if (!media_held_copy_next(&rest, &held) ||
	    memcmp(held.original, gc->ids + gc->i * MEDIA_ID, MEDIA_ID))
		return false;
	buf_consume(&gc->copies, gc->copies.len - rest.len);
	gc->copy = (struct object_copy){ .from = gc->media->store,
					 .to = gc->media->store,
					 .workers = gc->media->workers,
					 .size = held.size,
					 .done = on_copied,
					 .arg = gc };
	media_id_format(gc->copy.name, held.original);
	media_id_format(gc->copy.new_name, held.id);
	memcpy(gc->copy.digest, held.digest, SHA256_LEN);
	gc->copying = true;
	object_copy_start(&gc->copy);
	return true;
}

static void remove_next(struct media_gc *gc)
{
	if (!gc->n) {
		skip_to_next_shard(gc);
	} else if (gc->i == gc->n) {
		/* Deletion from the origin is queued separately, so that an outage of the
		 * origin does not delay freeing space here. */
		struct media_mark_deleted_request req = { .ids = { gc->ids, gc->n * MEDIA_ID },
							  .everywhere = !gc->media->origin_store };

		call_shard(gc, gc->shard, media_mark_deleted(&req, on_deletion_committed));
	} else if (!start_held_copy(gc)) {
		delete_bytes(gc);
	}
}

static void on_swept(void *arg, const struct media_sweep_response *res)
{
	struct media_gc *gc = arg;
	unsigned i, n = 0;

	gc->call_pending = false;
	if (!res->status && res->deletable.len == gc->n)
		for (i = 0; i < gc->n; i++)
			if (res->deletable.data[i])
				memmove(gc->ids + n++ * MEDIA_ID, gc->ids + i * MEDIA_ID, MEDIA_ID);
	gc->n = n;
	gc->i = 0;
	buf_clear(&gc->copies);
	buf_put(&gc->copies, res->copies.data, res->copies.len);
	remove_next(gc);
}

static void on_expired_ids(void *arg, const struct media_get_expired_response *res)
{
	struct media_gc *gc = arg;
	struct media_sweep_request req = { res->ids };

	gc->call_pending = false;
	gc->n = (unsigned)(res->ids.len / MEDIA_ID);
	gc->shard_held_bytes = res->held_bytes;
	if (!gc->n) {
		skip_to_next_shard(gc);
		return;
	}
	memcpy(gc->ids, res->ids.data, gc->n * MEDIA_ID);
	gc->full = gc->n == MEDIA_IDS_MAX;
	call_shard(gc, gc->shard, media_sweep(&req, on_swept));
}

static void start_scan(struct media_gc *gc);

static void query_expired(struct media_gc *gc)
{
	struct media_get_expired_request req = { clock_expiry_ms(gc->media->clock) };

	while (gc->shard < node_shard_count(gc->media->node) &&
	       !node_leads(gc->media->node, gc->shard))
		gc->shard++;
	if (gc->shard < node_shard_count(gc->media->node)) {
		call_shard(gc, gc->shard, media_get_expired(&req, on_expired_ids));
		return;
	}
	metric_set(M_MEDIA_HELD_BYTES, gc->held_bytes);
	if (gc->scan_due)
		start_scan(gc);
	else
		gc->busy = false;
}

/* ---- Orphans ----------------------------------------------------------------------------- */

static int compare_suspects(const void *a, const void *b)
{
	return memcmp(a, b, SUSPECT_LEN);
}

static void finish_scan(struct media_gc *gc, bool complete)
{
	struct buf b = gc->previous;

	gc->busy = false;
	if (!complete) { /* discard a partial scan and keep the previous suspects */
		buf_clear(&gc->current);
		return;
	}
	gc->previous = gc->current;
	gc->current = b;
	buf_clear(&gc->current);
	gc->info.suspects = gc->previous.len / SUSPECT_LEN;
	if (gc->previous.len)
		qsort(gc->previous.data, gc->previous.len / SUSPECT_LEN, SUSPECT_LEN,
		      compare_suspects);
	gc->info.passes++;
	gc->info.ended_ms = clock_wall_ms(gc->media->clock);
}

static void on_orphan_removed(struct media_store_call *sc, int status, const struct err *e)
{
	struct media_gc *gc = sc->arg;

	gc->active_store = NULL;
	if (status)
		log_event(LOG_WARN, "media_delete_failed", "name=%s reason=%s", sc->name,
			  log_quote(e->msg));
	process_orphans(gc);
}

static uint32_t shard_of(const struct media_gc *gc, const uint8_t id[MEDIA_ID])
{
	return node_shard_of(gc->media->node, media_routing_key(id));
}

/* A restore or a recovery loses the rows of later uploads and held copies. An orphan's ID still
 * shows the slot of its owner, so the file is kept while any account of that slot is held. */
static bool may_be_held(const struct media_gc *gc, const uint8_t id[MEDIA_ID], const char *name)
{
	struct fsm *m;
	struct bytes held;

	if (gc->area != AREA_STORE || node_epoch(gc->media->node) == 1)
		return false;
	m = node_local_fsm(gc->media->node, shard_of(gc, id));
	if (!m)
		return true;
	held = policy_held_keys(m);
	for (size_t at = 0; at < held.len; at += sizeof(uint64_t)) {
		uint64_t account = get_u64(held.data + at);

		if (!media_id_matches_slot(id, account))
			continue;
		log_event(LOG_WARN, "media_orphan_held", "name=%s account=%016" PRIx64, name,
			  account);
		return true;
	}
	return false;
}

/* Deletes an orphan that the previous scan also found, and otherwise records it as a suspect.
 * Returns true if a store call was started, whose callback continues the scan. */
static bool handle_orphan(struct media_gc *gc, const uint8_t id[MEDIA_ID])
{
	uint8_t suspect[SUSPECT_LEN] = { (uint8_t)gc->area };
	char name[MEDIA_NAME_SIZE];

	memcpy(suspect + 1, id, MEDIA_ID);
	if (!gc->previous.len ||
	    !bsearch(suspect, gc->previous.data, gc->previous.len / SUSPECT_LEN, SUSPECT_LEN,
		     compare_suspects)) {
		if (gc->current.len < MEDIA_GC_SUSPECTS_MAX * SUSPECT_LEN)
			buf_put(&gc->current, suspect, SUSPECT_LEN);
		return false;
	}
	media_id_format(name, id);
	if (may_be_held(gc, id, name))
		return false;
	gc->info.orphans++;
	metric_add_label(M_MEDIA_GC_DELETED, "orphan", 1);
	log_event(LOG_INFO, "media_orphan_deleted", "name=%s location=%s", name,
		  gc->area == AREA_STAGING ? "staging" :
		  gc->area == AREA_STORE   ? "store" :
					     "origin");
	if (gc->area == AREA_STAGING) {
		upload_remove(gc->media->workers, name);
		return false;
	}
	prepare_store_call(gc, scanned_store(gc), name, on_orphan_removed);
	gc->active_store->ops->del(gc->active_store, &gc->store);
	return true;
}

static void process_orphans(struct media_gc *gc)
{
	while (gc->n_orphans)
		if (handle_orphan(gc, gc->ids + --gc->n_orphans * MEDIA_ID))
			return;
	continue_scan(gc);
}

/* A staged file is needed only by an unfinished upload. A stored object is needed while it has
 * a row. */
static bool is_needed(const struct media_gc *gc, uint8_t state)
{
	return gc->area == AREA_STAGING ? state == MEDIA_PENDING : state != MEDIA_NONE;
}

static char *name_at(struct media_gc *gc, unsigned i)
{
	return (char *)gc->names.data + i * MEDIA_NAME_SIZE;
}

static void on_states(void *arg, const struct media_get_states_response *res)
{
	struct media_gc *gc = arg;
	unsigned i;

	gc->call_pending = false;
	if (res->status) {
		finish_scan(gc, false); /* for example, after a leader change */
		return;
	}
	for (i = 0; i < gc->n; i++) {
		char *name = name_at(gc, gc->batch[i]);

		if (!is_needed(gc, res->states[i]))
			AN(media_id_parse(gc->ids + gc->n_orphans++ * MEDIA_ID, name));
		name[0] = 0;
	}
	process_orphans(gc);
}

/* Queries the states of the page's next names that belong to one shard, skipping shards that
 * other nodes lead. Returns false at the end of the page. */
static bool query_next_batch(struct media_gc *gc)
{
	uint8_t ids[MEDIA_QUERY_IDS_MAX * MEDIA_ID], id[MEDIA_ID];
	struct media_get_states_request req;
	unsigned i, n = (unsigned)(gc->names.len / MEDIA_NAME_SIZE);
	uint32_t shard = 0;

	gc->n = 0;
	for (i = gc->i; i < n && gc->n < MEDIA_QUERY_IDS_MAX; i++) {
		char *name = name_at(gc, i);

		if (!name[0] || !media_id_parse(id, name))
			continue;
		if (!gc->n) {
			shard = shard_of(gc, id);
			gc->i = i;
			if (!node_leads(gc->media->node, shard)) {
				name[0] = 0;
				continue;
			}
		} else if (shard_of(gc, id) != shard) {
			continue;
		}
		memcpy(ids + gc->n * MEDIA_ID, id, MEDIA_ID);
		gc->batch[gc->n++] = i;
	}
	req.ids = bytes_of(ids, gc->n * MEDIA_ID);
	if (gc->n)
		call_shard(gc, shard, media_get_states(&req, on_states));
	return gc->n > 0;
}

static void start_page(struct media_gc *gc, const struct buf *names)
{
	buf_clear(&gc->names);
	buf_put(&gc->names, names->data, names->len);
	gc->info.names += names->len / MEDIA_NAME_SIZE;
	if (names->len)
		memcpy(gc->last, names->data + names->len - MEDIA_NAME_SIZE, MEDIA_NAME_SIZE);
	gc->i = 0;
	continue_scan(gc);
}

static void on_page(struct media_store_call *sc, int status, const struct err *e)
{
	struct media_gc *gc = sc->arg;

	gc->active_store = NULL;
	if (status) {
		log_event(LOG_WARN, "media_list_failed", "reason=%s", log_quote(e->msg));
		/* If only the origin failed, the results of the other areas are still valid. */
		finish_scan(gc, gc->area == AREA_ORIGIN);
		return;
	}
	gc->more = sc->more;
	start_page(gc, &sc->names);
}

static void on_staged(struct upload_list *l)
{
	struct media_gc *gc = l->arg;

	if (gc->stopped)
		return;
	gc->more = false;
	start_page(gc, &l->names);
}

static void continue_scan(struct media_gc *gc)
{
	if (query_next_batch(gc))
		return;
	/* A worker leads no shard, so it only cleans its staging directory. */
	if (!gc->more &&
	    (++gc->area == AREA_COUNT || !scanned_store(gc) || node_is_worker(gc->media->node))) {
		finish_scan(gc, true);
		return;
	}
	if (!gc->more)
		gc->last[0] = 0;
	prepare_store_call(gc, scanned_store(gc), gc->last, on_page);
	gc->active_store->ops->list(gc->active_store, &gc->store);
}

static void start_scan(struct media_gc *gc)
{
	uint64_t age_ms = (gc->media->conf->media.upload_ttl_s + CLOCK_SKEW_MARGIN_S) * 1000;

	gc->scan_due = false;
	gc->info.names = 0;
	gc->area = AREA_STAGING;
	/* If each node has its own staging directory, a shard's leader cannot see the other
	 * nodes' files. Each node therefore deletes staged files that are older than any
	 * unexpired upload can be. */
	if (gc->media->private_staging)
		gc->staged.cutoff_s =
			(int64_t)(node_file_cutoff_ms(gc->media->node, age_ms) / 1000);
	gc->staged.done = on_staged;
	gc->staged.arg = gc;
	if (gc->media->workers) {
		upload_list(gc->media->workers, &gc->staged);
	} else {
		gc->more = false;
		buf_clear(&gc->names);
		continue_scan(gc);
	}
}

/* ---- Lifecycle --------------------------------------------------------------------------- */

struct media_gc *media_gc_new(struct media_service *media)
{
	struct media_gc *gc = xcalloc(1, sizeof *gc);
	uint64_t now_ms = clock_ms(media->clock);

	gc->media = media;
	gc->next_expiry_ms = now_ms + media->conf->media.gc_interval_s * 1000;
	gc->next_scan_ms = now_ms + media->conf->media.orphan_scan_interval_s * 1000;
	return gc;
}

void media_gc_stop(struct media_gc *gc)
{
	gc->stopped = true;
	if (gc->call_pending && gc->media->node)
		service_cancel(node_client(gc->media->node), &gc->call);
	if (gc->active_store)
		gc->active_store->ops->cancel(gc->active_store, &gc->store);
	if (gc->copying)
		object_copy_cancel(&gc->copy);
}

void media_gc_free(struct media_gc *gc)
{
	buf_release(&gc->staged.names);
	buf_release(&gc->store.names);
	buf_release(&gc->copies);
	buf_release(&gc->names);
	buf_release(&gc->previous);
	buf_release(&gc->current);
	free(gc);
}

void media_gc_trigger(struct media_gc *gc, bool scan_orphans)
{
	gc->next_expiry_ms = 0;
	if (scan_orphans)
		gc->next_scan_ms = 0;
}

void media_gc_tick(struct media_gc *gc, uint64_t now_ms)
{
	const struct conf *conf = gc->media->conf;

	if (gc->busy || (gc->next_expiry_ms > now_ms && gc->next_scan_ms > now_ms))
		return;
	gc->next_expiry_ms = now_ms + conf->media.gc_interval_s * 1000;
	if (gc->next_scan_ms <= now_ms) {
		gc->next_scan_ms = now_ms + conf->media.orphan_scan_interval_s * 1000;
		gc->scan_due = true;
	}
	gc->busy = true;
	gc->shard = 0;
	gc->held_bytes = 0;
	query_expired(gc);
}

uint64_t media_gc_deadline_ms(const struct media_gc *gc)
{
	return gc->busy				     ? UINT64_MAX :
	       gc->next_expiry_ms < gc->next_scan_ms ? gc->next_expiry_ms :
						       gc->next_scan_ms;
}

void media_gc_info(const struct media_gc *gc, struct media_gc_info *out)
{
	*out = gc->info;
	out->running = gc->busy;
}
