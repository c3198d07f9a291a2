/* The order of a shard is read page by page into errands; they fly, a few at a time; what
 * became of them is told to the log, many at once.
 *
 *	READY --> FLIES --> TOLD --> gone
 *	  ^         |
 *	 LATE <-----+ */
#include "media/cdn/origin.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/bytes.h"
#include "base/list.h"
#include "base/logf.h"
#include "base/metric.h"
#include "consensus/node_admin.h"
#include "media/command.h"
#include "consensus/node.h"
#include "media/cdn/object_copy.h"
#include "services/client.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define LOOK_MS 1000
#define REST_AFTER 5 /* failures in a row, of the origin */
#define REST_MS 1000 /* the first rest; then twice as long each time */

struct flight;

struct errand {
	struct list link; /* ready, late, told or asked; of none while it flies */
	struct lane *of;
	enum media_todo what;
	bool back; /* it came too late: the log knows nothing of it any more */
	uint64_t n, size;
	uint64_t since_ms;	    /* wall */
	uint64_t due_ms, failed_ms; /* the next try; the first failure */
	uint32_t tries;
	uint8_t id[MEDIA_ID], digest[32];
	enum media_op told; /* what became of it */
	char *why;
	struct flight *flight;
};

/* Of a shard that this node leads. */
struct lane {
	struct list link;
	struct origin *o;
	uint32_t shard;
	uint64_t read[TODO_LEAVES + 1]; /* up to this place */
	struct list told, asked;
	struct service_call call;
	bool calling;
	uint64_t call_ms; /* not before */
};

struct flight {
	struct carry carry;
	struct errand *errand;
	uint64_t begun_us;
};

struct origin {
	struct origin_config cfg;
	struct list lanes, ready, late;
	struct list flying;	  /* errands too */
	struct service_call call; /* reads, one at a time */
	struct lane *reading;	  /* NULL: none */
	enum media_todo what;
	uint64_t look_ms, late_ms; /* the first of `late` */
	unsigned kept, n_late, n_flying;
	unsigned fails;		   /* in a row */
	uint64_t rest_ms, good_ms; /* no flight before; the last success */
	struct origin_info info;
};

static void turn(struct origin *o);

/* ---- errands ------------------------------------------------------------------------ */

static void errand_free(struct errand *x)
{
	struct origin *o = x->of->o;

	if (x->flight) {
		carry_cancel(&x->flight->carry);
		free(x->flight);
		o->n_flying--;
	}
	list_remove(&x->link);
	o->kept--;
	free(x->why);
	free(x);
}

static void ready(struct errand *x)
{
	list_remove(&x->link);
	list_append(&x->of->o->ready, &x->link);
}

static void tell(struct errand *x, enum media_op op)
{
	x->told = op;
	list_remove(&x->link);
	list_append(&x->of->told, &x->link);
}

/* Half of it by chance, so that many that failed at once do not come back at once. */
static uint64_t retry_in(struct origin *o, unsigned tries, uint64_t first_ms)
{
	uint64_t ms = first_ms << (tries < 16 ? tries - 1 : 15);

	if (ms > o->cfg.retry_max_ms)
		ms = o->cfg.retry_max_ms;
	return ms + rand_below(o->cfg.rand, ms / 2 + 1);
}

static void later(struct errand *x, uint64_t due_ms)
{
	struct origin *o = x->of->o;

	x->due_ms = due_ms;
	if (x->due_ms < o->late_ms)
		o->late_ms = x->due_ms;
	list_remove(&x->link);
	list_append(&o->late, &x->link);
	o->n_late++;
}

static void late_turn(struct origin *o, uint64_t now_ms)
{
	if (now_ms < o->late_ms)
		return;
	o->late_ms = UINT64_MAX;
	LIST_FOREACH_SAFE(l, &o->late) {
		struct errand *x = container_of(l, struct errand, link);

		if (x->due_ms <= now_ms) {
			o->n_late--;
			ready(x);
		} else if (x->due_ms < o->late_ms) {
			o->late_ms = x->due_ms;
		}
	}
}

/* ---- lanes -------------------------------------------------------------------------- */

static void lane_free_all(struct list *all, const struct lane *k)
{
	LIST_FOREACH_SAFE(l, all) {
		struct errand *x = container_of(l, struct errand, link);

		if (x->of == k)
			errand_free(x);
	}
}

/* The next leader does what is not done. */
static void lane_free(struct lane *k, bool gone)
{
	struct origin *o = k->o;
	struct list *l;

	lane_free_all(&o->ready, k);
	lane_free_all(&o->flying, k);
	LIST_FOREACH(i, &o->late)
		o->n_late -= container_of(i, struct errand, link)->of == k;
	lane_free_all(&o->late, k);
	while ((l = list_pop(&k->told)) || (l = list_pop(&k->asked)))
		errand_free(container_of(l, struct errand, link));
	if (!gone && k->calling)
		service_cancel(node_client(o->cfg.node), &k->call);
	if (!gone && o->reading == k)
		service_cancel(node_client(o->cfg.node), &o->call);
	if (o->reading == k)
		o->reading = NULL;
	list_remove(&k->link);
	free(k);
}

static struct lane *lane_of(struct origin *o, uint32_t shard)
{
	LIST_FOREACH(l, &o->lanes) {
		struct lane *k = container_of(l, struct lane, link);

		if (k->shard == shard)
			return k;
	}
	return NULL;
}

static struct lane *lane_new(struct origin *o, uint32_t shard)
{
	struct lane *k = xcalloc(1, sizeof *k);

	k->o = o;
	k->shard = shard;
	list_init(&k->told);
	list_init(&k->asked);
	list_append(&o->lanes, &k->link);
	return k;
}

/* What has come up in the shards, and which of them this node leads. */
static void look(struct origin *o)
{
	struct media_todos all;
	uint32_t i;

	o->info.comes = o->info.leaves = o->info.stuck = 0;
	for (i = 0; i < node_shards(o->cfg.node); i++) {
		struct lane *k = lane_of(o, i);
		bool leads = node_media_todo(o->cfg.node, i, &all);

		if (!leads && k)
			lane_free(k, false);
		if (!leads)
			continue;
		o->info.comes += all.comes;
		o->info.leaves += all.leaves;
		o->info.stuck += all.stuck;
		if (!k && (all.leaves || (all.comes && o->cfg.to)))
			lane_new(o, i);
	}
}

/* ---- reading ------------------------------------------------------------------------- */

static void errand_add(struct lane *k, enum media_todo what, const uint8_t *p)
{
	const uint8_t *row = p + TODO_ROW;
	struct errand *x = xcalloc(1, sizeof *x);

	x->of = k;
	x->what = what;
	x->n = get_u64(p + TODO_N);
	x->since_ms = get_u64(p + TODO_SINCE);
	x->size = get_u64(row + MR_SIZE);
	memcpy(x->id, p + TODO_ID, MEDIA_ID);
	memcpy(x->digest, row + MR_DIGEST, sizeof x->digest);
	list_init(&x->link);
	k->o->kept++;
	if (k->o->cfg.to)
		ready(x);
	else
		tell(x, MEDIA_GONE);
}

static void on_read(struct service_call *call, int status, const struct result *r)
{
	struct origin *o = call->arg;
	struct lane *k = o->reading;
	size_t i, n;

	o->reading = NULL;
	if (!status && !r->status && r->records_len >= 8) {
		n = (r->records_len - 8) / MEDIA_TODO;
		for (i = 0; i < n; i++)
			errand_add(k, o->what, r->records + 8 + i * MEDIA_TODO);
		k->read[o->what] = n == MEDIA_IDS_MAX ?
					   get_u64(r->records + 8 + (n - 1) * MEDIA_TODO + TODO_N) :
					   get_u64(r->records);
	}
	turn(o);
}

static bool read_lane(struct lane *k, enum media_todo what, uint64_t count, uint64_t last)
{
	struct query q = { .type = QUERY_MEDIA, .account = 1, .key_len = 10 };
	struct origin *o = k->o;

	if (!count && k->read[what] < last)
		k->read[what] = last;
	if (k->read[what] >= last)
		return false;
	q.key[0] = MEDIA_ASK_TODO;
	q.key[1] = (uint8_t)what;
	put_u64(q.key + 2, k->read[what]);
	o->reading = k;
	o->what = what;
	o->call = (struct service_call){ .cb = on_read, .arg = o };
	service_query(node_client(o->cfg.node), k->shard, &q, &o->call);
	return true;
}

static void read_next(struct origin *o)
{
	struct media_todos all;

	if (o->reading || o->kept + MEDIA_IDS_MAX > ORIGIN_KEPT_MAX)
		return;
	LIST_FOREACH(l, &o->lanes) {
		struct lane *k = container_of(l, struct lane, link);

		if (!node_media_todo(o->cfg.node, k->shard, &all) ||
		    (!read_lane(k, TODO_LEAVES, all.leaves, all.last) &&
		     (!o->cfg.to || !read_lane(k, TODO_COMES, all.comes, all.last))))
			continue;
		/* The others come before it the next time. */
		list_remove(&k->link);
		list_append(&o->lanes, &k->link);
		return;
	}
}

/* ---- flying -------------------------------------------------------------------------- */

/* Failures that say something of this object, and nothing of the origin. */
static bool is_own(int status, bool source)
{
	return status == ERR_EXISTS || status == ERR_CHECKSUM || status == ERR_DAMAGED ||
	       status == ERR_INVALID || status == ERR_TOO_LARGE ||
	       (source && status == ERR_NOT_FOUND);
}

static void came_through(struct origin *o, uint64_t now_ms)
{
	if (o->rest_ms)
		log_event(LOG_INFO, "origin_recovered", "failed=%u", o->fails);
	o->fails = 0;
	o->rest_ms = 0;
	o->good_ms = now_ms;
}

static void fails(struct origin *o, uint64_t now_ms)
{
	if (++o->fails < REST_AFTER)
		return;
	if (o->fails == REST_AFTER)
		log_event(LOG_WARN, "origin_backoff", "why=%s", log_quote(o->info.why));
	o->rest_ms = now_ms + retry_in(o, o->fails - REST_AFTER + 1, REST_MS);
}

static void failed(struct errand *x, bool own, uint64_t now_ms)
{
	struct origin *o = x->of->o;

	metric_add_label(M_MEDIA_ORIGIN, "later", 1);
	/* One that fails again and again says little about the others. */
	if (!own && (!x->tries || o->rest_ms))
		fails(o, now_ms);
	if (!x->tries++)
		x->failed_ms = now_ms;
	if (x->tries < o->cfg.tries || (!own && o->good_ms <= x->failed_ms) ||
	    (x->what == TODO_LEAVES && !x->back)) {
		later(x, now_ms + retry_in(o, x->tries, o->cfg.retry_ms));
	} else if (x->back) { /* the collector finds it */
		errand_free(x);
	} else {
		x->why = xstrdup(o->info.why);
		tell(x, MEDIA_STUCK);
	}
}

static void on_end(struct carry *c, int status, bool source, const struct err *e)
{
	struct flight *f = container_of(c, struct flight, carry);
	struct errand *x = f->errand;
	struct origin *o = x->of->o;
	uint64_t now_ms = clock_ms(o->cfg.clock);

	metric_observe_us(M_MEDIA_ORIGIN_SECONDS, clock_us(o->cfg.clock) - f->begun_us);
	x->flight = NULL;
	o->n_flying--;
	free(f);
	if (status) {
		snprintf(o->info.why, sizeof o->info.why, "%.159s", e->msg);
		failed(x, is_own(status, source), now_ms);
	} else {
		came_through(o, now_ms);
		if (x->back)
			errand_free(x);
		else
			tell(x, x->what == TODO_COMES ? MEDIA_PLACED : MEDIA_GONE);
	}
	turn(o);
}

/* The same object is on its way there, or away from there. */
static bool collides(const struct origin *o, const struct errand *x)
{
	LIST_FOREACH(l, &o->flying)
		if (!memcmp(container_of(l, struct errand, link)->id, x->id, MEDIA_ID))
			return true;
	return false;
}

static void fly(struct errand *x)
{
	struct origin *o = x->of->o;
	struct flight *f = xcalloc(1, sizeof *f);

	f->errand = x;
	f->begun_us = clock_us(o->cfg.clock);
	f->carry.from = o->cfg.from;
	f->carry.to = o->cfg.to;
	f->carry.lanes = o->cfg.lanes;
	f->carry.size = x->size;
	f->carry.done = on_end;
	media_name(f->carry.name, x->id);
	memcpy(f->carry.digest, x->digest, 32);
	x->flight = f;
	o->n_flying++;
	list_append(&o->flying, &x->link);
	if (x->what == TODO_COMES)
		carry_begin(&f->carry);
	else
		carry_remove(&f->carry);
}

static void go(struct origin *o, uint64_t now_ms)
{
	unsigned most = o->rest_ms ? 1 : ORIGIN_FLYING_MAX;
	struct media_todos all;
	struct list *l;

	while (o->n_flying < most && now_ms >= o->rest_ms && (l = list_pop(&o->ready))) {
		struct errand *x = container_of(l, struct errand, link);

		/* Nobody knows what is left to do until it leads again, and reads anew. */
		if (!node_media_todo(o->cfg.node, x->of->shard, &all)) {
			list_append(&o->ready, &x->link);
			lane_free(x->of, false);
			continue;
		}
		/* It is over, or another leader has done it. */
		if (!x->back && !node_media_waits(o->cfg.node, x->of->shard, x->what, x->n)) {
			errand_free(x);
		} else if (collides(o, x)) {
			later(x, now_ms + LOOK_MS);
		} else {
			fly(x);
		}
	}
}

/* ---- into the log --------------------------------------------------------------------- */

/* Nobody wants it there any more: whoever took it away may have done so before it came. */
static void take_back(struct errand *x)
{
	x->what = TODO_LEAVES;
	x->back = true;
	x->tries = 0;
	ready(x);
}

static void on_told(struct service_call *call, int status, const struct result *r)
{
	static const char *const names[MEDIA_OPS] = {
		[MEDIA_PLACED] = "placed", [MEDIA_GONE] = "removed", [MEDIA_STUCK] = "stuck"
	};
	struct lane *k = call->arg;
	struct origin *o = k->o;
	struct list *l;
	size_t i;

	k->calling = false;
	if (status || r->status) { /* the same again, in its order */
		while (!list_empty(&k->asked)) {
			l = k->asked.prev;
			list_remove(l);
			list_prepend(&k->told, l);
		}
		k->call_ms = clock_ms(o->cfg.clock) + LOOK_MS;
		return;
	}
	for (i = 0; (l = list_pop(&k->asked)); i++) {
		struct errand *x = container_of(l, struct errand, link);

		metric_add_label(M_MEDIA_ORIGIN, names[x->told], 1);
		o->info.placed += x->told == MEDIA_PLACED;
		o->info.removed += x->told == MEDIA_GONE;
		if (x->told == MEDIA_PLACED && i < r->records_len && !r->records[i])
			take_back(x);
		else
			errand_free(x);
	}
	turn(o);
}

static void tell_lane(struct lane *k, uint64_t now_ms)
{
	uint8_t ids[MEDIA_IDS_MAX * MEDIA_ID];
	struct media_cmd x = { .ids = ids };
	struct cmd cmd = { .type = CMD_MEDIA };
	struct buf b = BUF_INIT;

	if (k->calling || now_ms < k->call_ms || list_empty(&k->told))
		return;
	x.op = container_of(k->told.next, struct errand, link)->told;
	while (!list_empty(&k->told) && x.n < (x.op == MEDIA_STUCK ? 1 : MEDIA_IDS_MAX)) {
		struct errand *e = container_of(k->told.next, struct errand, link);

		if (e->told != x.op)
			break;
		memcpy(ids + x.n++ * MEDIA_ID, e->id, MEDIA_ID);
		x.objects = x.op == MEDIA_STUCK ? e->tries : 0;
		x.why = e->why;
		x.why_len = e->why ? (uint32_t)strlen(e->why) : 0;
		list_remove(&e->link);
		list_append(&k->asked, &e->link);
	}
	if (x.op == MEDIA_STUCK)
		log_event(LOG_WARN, "origin_stuck", "shard=%u tries=%u why=%s", k->shard, x.objects,
			  log_quote(x.why));
	media_encode(&b, &x);
	cmd.account = media_home(ids);
	cmd.bytes = b.data;
	cmd.bytes_len = (uint32_t)b.len;
	k->call = (struct service_call){ .cb = on_told, .arg = k };
	k->calling = true;
	service_propose(node_client(k->o->cfg.node), k->shard, &cmd, &k->call);
	buf_release(&b);
}

/* ---- its life -------------------------------------------------------------------------- */

static void turn(struct origin *o)
{
	uint64_t now_ms = clock_ms(o->cfg.clock);

	late_turn(o, now_ms);
	go(o, now_ms);
	LIST_FOREACH(l, &o->lanes)
		tell_lane(container_of(l, struct lane, link), now_ms);
	read_next(o);
}

struct origin *origin_new(const struct origin_config *cfg)
{
	struct origin *o = xcalloc(1, sizeof *o);

	o->cfg = *cfg;
	if (!o->cfg.retry_ms)
		o->cfg.retry_ms = ORIGIN_RETRY_MS;
	if (!o->cfg.retry_max_ms)
		o->cfg.retry_max_ms = ORIGIN_RETRY_MAX_MS;
	o->late_ms = UINT64_MAX;
	list_init(&o->lanes);
	list_init(&o->ready);
	list_init(&o->late);
	list_init(&o->flying);
	return o;
}

void origin_free(struct origin *o, bool gone)
{
	while (!list_empty(&o->lanes))
		lane_free(container_of(o->lanes.next, struct lane, link), gone);
	AZ(o->kept || o->n_flying);
	free(o);
}

void origin_tick(struct origin *o, uint64_t now_ms)
{
	if (now_ms >= o->look_ms) {
		o->look_ms = now_ms + LOOK_MS;
		look(o);
		metric_set(M_MEDIA_ORIGIN_WAITING, o->info.comes + o->info.leaves);
	}
	turn(o);
}

uint64_t origin_deadline_ms(const struct origin *o)
{
	uint64_t ms = o->look_ms < o->late_ms ? o->look_ms : o->late_ms;

	return o->rest_ms && o->rest_ms < ms && !list_empty(&o->ready) && !o->n_flying ?
		       o->rest_ms :
		       ms;
}

void origin_ask(struct origin *o)
{
	o->look_ms = 0;
}

static void oldest(const struct list *all, uint64_t *since_ms)
{
	LIST_FOREACH(l, all) {
		const struct errand *x = container_of(l, struct errand, link);

		if (x->what == TODO_COMES && x->since_ms < *since_ms)
			*since_ms = x->since_ms;
	}
}

void origin_info(struct origin *o, struct origin_info *out)
{
	uint64_t since = UINT64_MAX, now = clock_wall_ms(o->cfg.clock);

	look(o);
	*out = o->info;
	oldest(&o->ready, &since);
	oldest(&o->late, &since);
	oldest(&o->flying, &since);
	out->lag_ms = since < now ? now - since : 0;
	out->kept = o->kept;
	out->late = o->n_late;
	out->flying = o->n_flying;
	out->rests = o->rest_ms != 0;
	if (!o->n_late && !o->rest_ms)
		out->why[0] = 0;
}
