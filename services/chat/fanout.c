#include "services/chat/fanout.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/logf.h"
#include "base/metric.h"
#include "services/chat/chat_fsm.h"
#include "services/chat/group.h"
#include "consensus/node_impl.h"
#include "services/client.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define RETRY_MIN_MS 20
#define RETRY_MAX_MS 1000
#define WAITS_TRIES 10	   /* some 6 s: an election is over by then */
#define SAY_EVERY_MS 10000 /* a line of each kind in the log, from one node */
#define MARK_EVERY 256	   /* records: while there are more, the mark is in no hurry */

/* A record, for as long as somebody has to be told of it. */
struct fan_item {
	struct list link;      /* fan->items, by offset */
	unsigned left;	       /* jobs */
	bool lost;	       /* an account's groups are told, not a group's members */
	uint64_t key;	       /* group; account */
	struct chat_copy copy; /* its bytes are in `bytes` */
	struct buf bytes;
	uint8_t headers[CHAT_HEADERS];
};

/* One command. */
struct fan_job {
	struct list link; /* target->jobs, by place */
	struct fan *fan;
	struct fan_item *item;
	struct fan_target *target;
	struct service_call call;
	uint32_t n, raw;
	bool sent;
	uint8_t members[]; /* 8 x n */
};

struct fan_target {
	struct list jobs;
	struct list ready; /* fan->ready: may have something to send */
	uint32_t shard;
	uint32_t flying, flying_raw;
	bool broken;	/* one failed: first all come back */
	unsigned tries; /* rounds that failed since one went well */
	uint64_t retry_ms;
};

struct fan {
	struct list link; /* node->fans */
	struct node *node;
	struct shard *shard; /* NULL: it leads no more; waits for its calls */
	struct list items, ready;
	struct fan_target *targets; /* one for each shard */
	uint64_t next;		    /* first record that was not read */
	uint64_t done, marked;	    /* what lies before it has arrived; and the log says so */
	uint64_t asked, ask_ms;	    /* on its way there; not before */
	unsigned mark_tries;
	unsigned n_items, n_jobs, flying;
	uint64_t raw;
	uint64_t retry_ms; /* the earliest of its targets'; UINT64_MAX: none */
	struct service_call mark;
	bool marking, more; /* more: there may be records behind `next` */
	struct buf out;
};

/* ---- its life -------------------------------------------------------------------- */

static struct fan *fan_new(struct shard *s, uint64_t mark)
{
	struct fan *f = xcalloc(1, sizeof *f);
	uint32_t i;

	f->node = s->node;
	f->shard = s;
	f->next = f->done = f->marked = mark;
	f->retry_ms = UINT64_MAX;
	list_init(&f->items);
	list_init(&f->ready);
	f->targets = xcalloc(s->node->n_shards, sizeof *f->targets);
	for (i = 0; i < s->node->n_shards; i++) {
		list_init(&f->targets[i].jobs);
		list_init(&f->targets[i].ready);
		f->targets[i].shard = i;
	}
	list_append(&s->node->fans, &f->link);
	return f;
}

static void item_free(struct fan_item *it)
{
	buf_release(&it->bytes);
	free(it);
}

static void fan_free(struct fan *f)
{
	struct list *l;
	uint32_t i;

	for (i = 0; i < f->node->n_shards; i++)
		while ((l = list_pop(&f->targets[i].jobs)))
			free(container_of(l, struct fan_job, link));
	while ((l = list_pop(&f->items)))
		item_free(container_of(l, struct fan_item, link));
	list_remove(&f->link);
	buf_release(&f->out);
	free(f->targets);
	free(f);
}

void fanout_end(struct shard *s)
{
	struct fan *f = s->fan;

	s->fan = NULL;
	s->machine.fanout = true; /* for when it leads again */
	if (!f)
		return;
	f->shard = NULL;
	if (!f->flying && !f->marking)
		fan_free(f);
}

void fanout_close(struct node *n)
{
	struct list *l;

	while ((l = n->fans.next) != &n->fans)
		fan_free(container_of(l, struct fan, link));
}

/* ---- reading --------------------------------------------------------------------- */

static void job_new(struct fan *f, struct fan_item *it, struct fan_target *t,
		    const uint64_t *members, uint32_t n)
{
	struct fan_job *j = xcalloc(1, sizeof *j + 8 * (size_t)n);
	uint32_t i;

	j->fan = f;
	j->item = it;
	j->target = t;
	j->n = n;
	j->raw = n * (it->copy.body_len + CHAT_HEADERS + CHAT_RECORD_OVERHEAD);
	for (i = 0; i < n; i++)
		put_u64(j->members + 8 * i, members[i]);
	it->left++;
	f->n_jobs++;
	f->raw += j->raw;
	list_append(&t->jobs, &j->link);
	if (list_empty(&t->ready))
		list_append(&f->ready, &t->ready);
}

/* Members ascend, so those of each shard do too. */
static void item_split(struct fan *f, struct fan_item *it, const uint64_t *members, unsigned n)
{
	struct node *node = f->node;
	uint32_t most = CHAT_RAW_MAX / (it->copy.body_len + CHAT_HEADERS + CHAT_RECORD_OVERHEAD);
	uint64_t sorted[CHAT_TOLD_MAX], mask = it->lost ? UINT64_MAX : ~CHAT_LEAVES;
	uint16_t shard[CHAT_TOLD_MAX];
	uint32_t first[SHARDS_MAX + 1] = { 0 }, at[SHARDS_MAX], i, k;

	if (most > CHAT_MEMBERS_MAX)
		most = CHAT_MEMBERS_MAX;
	for (i = 0; i < n; i++) {
		shard[i] = (uint16_t)node_shard_of(node, members[i] & mask);
		first[shard[i] + 1]++;
	}
	for (i = 0; i < node->n_shards; i++) {
		first[i + 1] += first[i];
		at[i] = first[i];
	}
	for (i = 0; i < n; i++)
		sorted[at[shard[i]]++] = members[i];
	for (i = 0; i < node->n_shards; i++)
		for (k = first[i]; k < first[i + 1]; k += most)
			job_new(f, it, &f->targets[i], sorted + k,
				first[i + 1] - k < most ? first[i + 1] - k : most);
}

static void item_new(struct fan *f, const struct record *r)
{
	uint64_t members[CHAT_TOLD_MAX];
	struct fan_item *it = xcalloc(1, sizeof *it);
	struct chat_copy *k = &it->copy;
	unsigned n = 0;

	it->lost = !chat_is(r->key);
	it->key = r->key;
	chat_headers(it->headers, r->key);
	if (!(r->flags & RECORD_STUB))
		buf_put(&it->bytes, r->payload, r->payload_len);
	*k = (struct chat_copy){ .source = f->shard->id,
				 .offset = r->offset,
				 .lamport = r->lamport,
				 .sender = r->sender,
				 .seq = r->seq,
				 .after = r->after,
				 .device = r->device,
				 .flags = r->msg_flags,
				 .ttl = r->ttl,
				 .cls = r->cls,
				 .kind = r->kind,
				 .list = (uint32_t)r->after,
				 .headers = it->headers,
				 .headers_len = CHAT_HEADERS,
				 .body = it->bytes.data,
				 .body_len = (uint32_t)it->bytes.len };
	memcpy(k->mid, r->mid, 16);
	list_append(&f->items, &it->link);
	f->n_items++;
	if (!it->lost)
		n = machine_group_members(&f->shard->machine, r->key, r->offset, members);
	else if (r->msg_flags & CHAT_FLAG_ONE_GROUP)
		members[n++] = get_u64(r->mid);
	else
		n = machine_groups_of(&f->shard->machine, r->key, members);
	item_split(f, it, members, n);
}

static bool has_room(const struct fan *f)
{
	return f->raw < FANOUT_RAW_MAX && f->n_jobs < FANOUT_JOBS_MAX;
}

static bool on_record(void *arg, const struct record *r)
{
	struct fan *f = arg;

	f->next = r->offset + 1;
	if (chat_is(r->key) ? r->n != 0 :
			      r->kind == RECORD_DIRECTORY && r->msg_flags & CHAT_FLAG_LOST)
		item_new(f, r);
	return has_room(f) && !store_check(f->shard->store, NULL);
}

/* All before the first item with a job have arrived. */
static void items_done(struct fan *f)
{
	LIST_FOREACH_SAFE(l, &f->items) {
		struct fan_item *it = container_of(l, struct fan_item, link);

		if (it->left)
			break;
		f->done = it->copy.offset + 1;
		f->n_items--;
		list_remove(&it->link);
		item_free(it);
	}
}

#define READ_RECORDS 1024

static bool fan_read(struct fan *f)
{
	struct shard *s = f->shard;
	struct err e = { 0 };
	uint64_t mark, end;
	int rv;

	if (!f->more || !has_room(f))
		return false;
	machine_fanout(&s->machine, &mark, &end);
	if (f->next < mark)
		f->next = mark;
	if (f->next >= end) {
		f->more = false;
		return false;
	}
	rv = store_read(s->store, f->next, READ_RECORDS, on_record, f, &e);
	/* A corrupt row looks like an empty group. The next leader delivers the record. */
	if (!rv && store_check(s->store, NULL)) {
		f->more = false;
		return false;
	}
	items_done(f); /* of a group that nobody is in any more */
	if (rv) {
		log_event(LOG_ERROR, "fanout_unreadable", "shard=%u why=%s", s->id,
			  log_quote(e.msg));
		f->more = false;
		shard_read_failed(s, rv, &e);
	}
	return !rv;
}

/* ---- sending --------------------------------------------------------------------- */

static void target_due(struct fan *f, struct fan_target *t)
{
	if (list_empty(&t->ready))
		list_append(&f->ready, &t->ready);
	f->node->woken = true;
}

/* Longer each time, and half of it by chance: shards that lost their leader with one
 * node are not asked all at once. */
static void again(struct fan *f, uint64_t *at_ms, unsigned *tries)
{
	uint64_t ms = *tries < 6 ? RETRY_MIN_MS << *tries : RETRY_MAX_MS;

	++*tries;
	*at_ms = clock_ms(f->node->env.clock) + ms / 2 + rand_below(f->node->env.rand, ms / 2 + 1);
	if (*at_ms < f->retry_ms)
		f->retry_ms = *at_ms;
}

/* Is it time for another line of that kind? */
static bool may_say(struct fan *f, uint64_t *next_ms)
{
	uint64_t now = clock_ms(f->node->env.clock);

	if (now < *next_ms)
		return false;
	*next_ms = now + SAY_EVERY_MS;
	return true;
}

/* Its members' shard would say the same each time, and hold up all that comes behind.
 * The record stays where it is, in the shard of its group. */
static void job_drop(struct fan *f, const struct fan_job *j, int status)
{
	metric_add(M_FANOUT_DROPPED, j->n);
	if (may_say(f, &f->node->fan_dropped_ms))
		log_event(LOG_ERROR, "fanout_dropped",
			  "shard=%u to=%u key=%016" PRIx64 " offset=%" PRIu64
			  " members=%u status=%d",
			  f->shard->id, j->target->shard, j->item->key, j->item->copy.offset, j->n,
			  status);
}

static void job_done(struct fan *f, struct fan_job *j)
{
	list_remove(&j->link);
	f->n_jobs--;
	f->raw -= j->raw;
	j->item->left--;
	items_done(f);
	free(j);
}

/* From the first on: those that did arrive are known there. */
static void target_again(struct fan *f, struct fan_target *t)
{
	t->broken = false;
	again(f, &t->retry_ms, &t->tries);
	LIST_FOREACH(l, &t->jobs)
		container_of(l, struct fan_job, link)->sent = false;
}

static void on_copied(struct service_call *c, int status, const struct result *r)
{
	struct fan_job *j = c->arg;
	struct fan_target *t = j->target;
	struct fan *f = j->fan;

	f->flying--;
	t->flying--;
	t->flying_raw -= j->raw;
	if (!f->shard) {
		if (!f->flying && !f->marking)
			fan_free(f);
		return;
	}
	if (!status)
		status = r->status;
	if (!status) {
		t->tries = 0;
		job_done(f, j);
	} else if (status == ERR_FORMAT || (status > 0 && status != ST_COPY_GAP)) {
		job_drop(f, j, status);
		job_done(f, j);
	} else {
		j->sent = false;
		t->broken = true;
		if (t->tries > WAITS_TRIES && may_say(f, &f->node->fan_waits_ms))
			log_event(LOG_WARN, "fanout_stalled", "shard=%u to=%u tries=%u status=%d",
				  f->shard->id, t->shard, t->tries, status);
	}
	if (t->broken && !t->flying)
		target_again(f, t);
	target_due(f, t);
}

static struct chat_place place_of(const struct fan_job *j)
{
	return (struct chat_place){ j->item->copy.offset,
				    get_u64(j->members + 8 * (j->n - 1)) &
					    (j->item->lost ? UINT64_MAX : ~CHAT_LEAVES) };
}

static void job_send(struct fan *f, struct fan_job *j, const struct fan_job *before)
{
	struct chat_copy k = j->item->copy;
	struct cmd cmd;

	k.epoch = f->node->feature.epoch;
	k.prev = before ? place_of(before) : (struct chat_place){ 0, 0 };
	k.members = j->members;
	k.n_members = j->n;
	if (j->item->lost)
		chat_lost_cmd(&cmd, j->item->key, &k, &f->out);
	else
		chat_copy_cmd(&cmd, j->item->key, &k, &f->out);
	j->sent = true;
	f->flying++;
	j->target->flying++;
	j->target->flying_raw += j->raw;
	j->call = (struct service_call){ .cb = on_copied, .arg = j };
	service_propose(node_client(f->node), j->target->shard, &cmd, &j->call);
}

static bool target_send(struct fan *f, struct fan_target *t)
{
	struct fan_job *before = NULL;
	bool did = false;

	if (t->broken || t->retry_ms)
		return false;
	LIST_FOREACH(l, &t->jobs) {
		struct fan_job *j = container_of(l, struct fan_job, link);

		if (!j->sent) {
			if (t->flying && (t->flying >= FANOUT_FLIGHT_JOBS ||
					  t->flying_raw + j->raw > FANOUT_FLIGHT_RAW))
				break;
			job_send(f, j, before);
			did = true;
		}
		before = j;
	}
	return did;
}

/* ---- the mark -------------------------------------------------------------------- */

static void on_marked(struct service_call *c, int status, const struct result *r)
{
	struct fan *f = c->arg;

	f->marking = false;
	if (!f->shard) {
		if (!f->flying)
			fan_free(f);
		return;
	}
	if (!status && !r->status) {
		f->marked = f->asked;
		f->mark_tries = 0;
	} else {
		again(f, &f->ask_ms, &f->mark_tries);
	}
	f->node->woken = true;
}

static bool fan_mark(struct fan *f)
{
	struct cmd cmd;

	if (f->marking || f->ask_ms || f->done == f->marked ||
	    (!list_empty(&f->items) && f->done - f->marked < MARK_EVERY))
		return false;
	chat_mark_cmd(&cmd, f->done, &f->out);
	f->asked = f->done;
	f->marking = true;
	f->mark = (struct service_call){ .cb = on_marked, .arg = f };
	service_propose(node_client(f->node), f->shard->id, &cmd, &f->mark);
	return true;
}

/* ---- turns ----------------------------------------------------------------------- */

static bool idle(const struct fan *f)
{
	return !f->more && list_empty(&f->items) && f->done == f->marked;
}

bool fanout_turn(struct shard *s)
{
	struct fan *f = s->fan;
	uint64_t mark, end;
	bool did;

	if (s->role != GROUP_LEADER || s->node->stopping || !s->node->feature.epoch)
		return false;
	if (s->machine.fanout) {
		s->machine.fanout = false;
		if (!f && machine_fanout(&s->machine, &mark, &end))
			f = s->fan = fan_new(s, mark);
		if (f)
			f->more = true;
	}
	if (!f)
		return false;
	did = fan_read(f);
	if (!s->fan) /* what it read was damaged */
		return true;
	while (!list_empty(&f->ready)) {
		struct fan_target *t = container_of(list_pop(&f->ready), struct fan_target, ready);

		did |= target_send(f, t);
	}
	did |= fan_mark(f);
	if (idle(f)) {
		s->fan = NULL;
		fan_free(f);
	}
	return did;
}

uint64_t fanout_deadline_ms(const struct node *n)
{
	uint64_t ms = UINT64_MAX;

	LIST_FOREACH(l, &n->fans) {
		const struct fan *f = container_of(l, struct fan, link);

		if (f->shard && f->retry_ms < ms)
			ms = f->retry_ms;
	}
	return ms;
}

void fanout_tick(struct node *n, uint64_t now_ms)
{
	LIST_FOREACH(l, &n->fans) {
		struct fan *f = container_of(l, struct fan, link);
		uint32_t i;

		if (!f->shard || f->retry_ms > now_ms)
			continue;
		f->retry_ms = UINT64_MAX;
		f->ask_ms = 0;
		n->woken = true;
		for (i = 0; i < n->n_shards; i++) {
			struct fan_target *t = &f->targets[i];

			if (!t->retry_ms)
				continue;
			if (t->retry_ms <= now_ms) {
				t->retry_ms = 0;
				target_due(f, t);
			} else if (t->retry_ms < f->retry_ms) {
				f->retry_ms = t->retry_ms;
			}
		}
	}
}
