#include "push/consumer.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/logf.h"
#include "base/metric.h"
#include "push/consumer_impl.h"
#include "push/fsm.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define READ_RECORDS 256
#define READ_TURN 1024 /* of all shards: after a start there may be millions */
#define MARK_MS 1000   /* from a mark to the next one that has no other reason */
#define TOLD_MIN_MS 20 /* a command that failed */
#define TOLD_MAX_MS 1000

/* ---- its life ---------------------------------------------------------------------- */

static struct wakes *wakes_new(struct shard *s, uint64_t mark)
{
	struct wakes *k = xcalloc(1, sizeof *k);

	k->node = s->node;
	k->shard = s;
	k->next = k->marked = mark;
	k->mark_ms = clock_ms(s->node->env.clock) + MARK_MS;
	map_init(&k->sleepers);
	list_init(&k->spans);
	list_init(&k->told);
	list_init(&k->asked);
	list_append(&s->node->wakes, &k->link);
	return k;
}

void sleeper_free(struct sleeper *s)
{
	struct wakes *k = s->of;
	struct sleeper *head = map_get(&k->sleepers, s->account), **pp = &head;

	while (*pp != s)
		pp = &(*pp)->next;
	*pp = s->next;
	if (head)
		map_put(&k->sleepers, s->account, head);
	else
		map_del(&k->sleepers, s->account);
	flight_end(k, s, true);
	span_release(k, &s->span);
	span_release(k, &s->later);
	list_remove(&s->link);
	k->n--;
	metric_set(M_PUSH_TARGETS, metric_get(M_PUSH_TARGETS) - 1);
	free(s->why);
	free(s);
}

static void wakes_clear(struct wakes *k)
{
	struct sleeper *s;

	while ((s = map_any(&k->sleepers)) != NULL)
		sleeper_free(s);
}

static void wakes_free(struct wakes *k)
{
	wakes_clear(k);
	map_release(&k->sleepers);
	list_remove(&k->link);
	buf_release(&k->out);
	free(k);
}

void wake_end(struct shard *s)
{
	struct wakes *k = s->wakes;

	s->wakes = NULL;
	s->machine.wake = true; /* for when it leads again */
	if (!k)
		return;
	wakes_clear(k);
	k->shard = NULL;
	if (!k->asking)
		wakes_free(k);
}

static void default_to(uint64_t *v, uint64_t value)
{
	if (!*v)
		*v = value;
}

void node_wake_by(struct node *n, struct wake_out *out, const struct wake_config *cfg)
{
	uint32_t i;

	for (i = 0; n->waker && i < n->n_shards; i++)
		wake_end(&n->shards[i]);
	free(n->waker);
	n->waker = NULL;
	if (!out)
		return;
	n->waker = xcalloc(1, sizeof *n->waker);
	n->waker->out = out;
	n->waker->cfg = *cfg;
	default_to(&n->waker->cfg.settle_ms, WAKE_SETTLE_MS);
	default_to(&n->waker->cfg.deaf_ms, WAKE_DEAF_MS);
	default_to(&n->waker->cfg.retry_ms, WAKE_RETRY_MS);
	default_to(&n->waker->cfg.retry_max_ms, WAKE_RETRY_MAX_MS);
	default_to(&n->waker->cfg.flying, WAKE_FLYING_MAX);
	wheel_init(n->waker, clock_ms(n->env.clock));
	n->woken = true;
}

void wake_close(struct node *n)
{
	struct list *l;

	while ((l = n->wakes.next) != &n->wakes)
		wakes_free(container_of(l, struct wakes, link));
	free(n->waker);
	n->waker = NULL;
}

/* ---- who is to be woken, and when -------------------------------------------------- */

static struct sleeper *sleeper_of(struct wakes *k, uint64_t account, uint32_t device)
{
	struct sleeper *s = map_get(&k->sleepers, account);

	while (s && s->device != device)
		s = s->next;
	return s;
}

static struct sleeper *sleeper_new(struct wakes *k, uint64_t account, uint32_t device)
{
	struct sleeper *s = xcalloc(1, sizeof *s);

	s->of = k;
	s->account = account;
	s->device = device;
	s->due_ms = s->want_ms = s->quiet_ms = s->edge = UINT64_MAX;
	s->deaf_ms = clock_ms(k->node->env.clock) + k->node->waker->cfg.deaf_ms;
	list_init(&s->link);
	s->next = map_get(&k->sleepers, account);
	map_put(&k->sleepers, account, s);
	k->n++;
	metric_set(M_PUSH_TARGETS, metric_get(M_PUSH_TARGETS) + 1);
	return s;
}

/* Devices of a new leader need a while to find it. */
static uint64_t settled_ms(const struct wakes *k)
{
	const struct wake_config *c = &k->node->waker->cfg;

	return k->shard->led_ms + max_u64(c->settle_ms, c->grace_ms);
}

/* When a record wants its device woken.  Clocks of nodes differ: it is never longer from
 * now than it may be at most. */
static uint64_t want_ms(const struct wakes *k, const struct record *r, enum sleeper_call call,
			const struct machine_sleeper *who)
{
	const struct wake_config *c = &k->node->waker->cfg;
	struct clock *clock = k->node->env.clock;
	uint64_t wait = call == SLEEPER_QUIET ? c->quiet_ms : c->grace_ms, at, now, most;

	if (call == SLEEPER_RINGS && !sleeper_follows(k->shard, r->key, who->device))
		wait = 0;
	at = r->time_ms + wait;
	most = wait;
	if (call != SLEEPER_RINGS && who->woken_ms) {
		uint64_t again = call == SLEEPER_QUIET ? c->quiet_ms : c->again_ms;

		at = max_u64(at, who->woken_ms + again);
		most = max_u64(wait, again);
	}
	now = clock_wall_ms(clock);
	at = at > now ? min_u64(at - now, most) : 0;
	return max_u64(clock_ms(clock) + at, settled_ms(k));
}

static void sleeper_hears(struct wakes *k, const struct record *r, enum sleeper_call call,
			  const struct machine_sleeper *who)
{
	struct sleeper *s = sleeper_of(k, r->key, who->device);
	uint64_t want = want_ms(k, r, call, who), ttl = r->ttl ? r->ttl : TTL_MAX_S;

	if (!s) {
		s = sleeper_new(k, r->key, who->device);
		s->cursor = who->cursor;
	}
	s->newest = r->n;
	if (call >= SLEEPER_LOUD)
		s->loud = r->n;
	if (call == SLEEPER_RINGS)
		s->rings = r->n;
	else if (call == SLEEPER_LOUD) /* unless its row has counted it */
		s->unread += r->n > s->row_newest;
	else
		s->quiet_ms = min_u64(s->quiet_ms, want);
	s->until_ms = max_u64(s->until_ms, r->time_ms + ttl * 1000);
	if (r->n > s->edge && !s->later)
		s->later = span_hold(k, r->offset);
	else if (r->n <= s->edge && !s->span)
		s->span = span_hold(k, r->offset);
	s->want_ms = min_u64(s->want_ms, want);
	if (s->state == SLEEP_WAITS && !s->tries && want < s->due_ms) {
		s->due_ms = want;
		wheel_put(k->node->waker, s);
	}
}

static bool on_record(void *arg, const struct record *r)
{
	struct machine_sleeper who[DEVICES_MAX];
	enum sleeper_call call = sleeper_call(r);
	struct wakes *k = arg;
	unsigned i, n;

	k->next = r->offset + 1;
	k->node->turn_looked++;
	n = call ? machine_sleepers(&k->shard->machine, r->key, who) : 0;
	for (i = 0; i < n; i++)
		if (who[i].cursor < r->n && who[i].n < r->n)
			sleeper_hears(k, r, call, &who[i]);
	return k->n < WAKE_SLEEPERS_MAX;
}

static bool wake_read(struct wakes *k)
{
	struct shard *s = k->shard;
	struct err e = { 0 };
	uint64_t mark, end, late;
	int rv;

	if (!k->more || k->n >= WAKE_SLEEPERS_MAX)
		return false;
	if (s->node->turn_looked >= READ_TURN) { /* others first */
		s->node->woken = true;
		return false;
	}
	machine_wake(&s->machine, &mark, &end, &late);
	/* What is gone was acknowledged, or its time is over. */
	mark = max_u64(mark, store_trimmed(s->store));
	k->next = max_u64(k->next, min_u64(mark, end));
	if (k->next >= end) {
		k->more = false;
		return false;
	}
	rv = store_read(s->store, k->next, (unsigned)min_u64(READ_RECORDS, end - k->next),
			on_record, k, &e);
	if (rv) {
		log_event(LOG_ERROR, "push_read_failed", "shard=%u why=%s", s->id,
			  log_quote(e.msg));
		k->more = false;
		shard_read_failed(s, rv, &e);
	}
	return !rv;
}

/* ---- those that were late under a former leader ------------------------------------ */

static void on_late(void *arg, const struct machine_late *l)
{
	struct wakes *k = arg;
	struct sleeper *s = sleeper_of(k, l->account, l->device);
	uint64_t now = clock_ms(k->node->env.clock);

	if (s && (s->late || s->state != SLEEP_WAITS))
		return;
	if (!s)
		s = sleeper_new(k, l->account, l->device);
	s->late = true;
	s->row_newest = l->newest;
	s->unread += l->unread;
	s->n = l->n;
	s->newest = max_u64(s->newest, l->newest);
	s->loud = max_u64(s->loud, l->newest);
	s->since_ms = l->since_ms;
	s->tries = l->tries;
	s->until_ms = max_u64(s->until_ms, l->since_ms + WAKE_DEAD_MS);
	s->due_ms = max_u64(now, settled_ms(k)) +
		    rand_below(k->node->env.rand, k->node->waker->cfg.retry_ms);
	wheel_put(k->node->waker, s);
}

static void late_load(struct wakes *k)
{
	struct err e = { 0 };
	int rv = machine_late(&k->shard->machine, on_late, k, &e);

	if (rv) {
		log_event(LOG_ERROR, "push_read_failed", "shard=%u why=%s", k->shard->id,
			  log_quote(e.msg));
		shard_read_failed(k->shard, rv, &e);
	}
}

/* ---- into the log ------------------------------------------------------------------ */

/* Nothing is under way for it any more. */
static void sleeper_rests(struct sleeper *s)
{
	s->tries = 0;
	s->since_ms = 0;
	s->n = 0;
}

/* The log has it: what comes next for this one? */
static void sleeper_next(struct sleeper *s)
{
	struct node *n = s->of->node;
	uint64_t now = clock_ms(n->env.clock), wait;

	list_remove(&s->link);
	if (s->told.outcome == SLEEPER_GONE) { /* unless it has another place by now */
		sleeper_rests(s);
		sleeper_wait(s, now);
		return;
	}
	holds_move(s);
	if (s->told.outcome == SLEEPER_LATE) {
		s->late = true;
		s->row_newest = s->told.newest;
		sleeper_wait(s, s->due_ms);
		return;
	}
	if (s->told.outcome == SLEEPER_CAME || s->row_newest <= s->told.n)
		s->late = false;
	sleeper_rests(s);
	if (s->newest <= s->told.n ||
	    (s->told.outcome == SLEEPER_CAME && s->newest <= s->told.newest)) {
		sleeper_free(s);
		return;
	}
	/* There is more by now. */
	wait = s->told.outcome != SLEEPER_WOKEN || s->rings > s->told.n ? 0 :
	       s->loud > s->told.n					? n->waker->cfg.again_ms :
									  n->waker->cfg.quiet_ms;
	sleeper_wait(s, s->want_ms == UINT64_MAX ? now + wait : max_u64(s->want_ms, now + wait));
}

static void on_told(struct service_call *c, int status, const struct result *r)
{
	struct wakes *k = c->arg;
	uint64_t now = clock_ms(k->node->env.clock), ms;
	struct list *l;

	k->asking = false;
	if (!k->shard) {
		wakes_free(k);
		return;
	}
	k->node->woken = true;
	if (!status && !r->status) {
		k->fails = 0;
		k->marked = k->mark;
		k->mark_ms = now + MARK_MS;
		while (!list_empty(&k->asked))
			sleeper_next(container_of(k->asked.next, struct sleeper, link));
		return;
	}
	while (!list_empty(&k->asked)) { /* the same again, in its order */
		l = k->asked.prev;
		list_remove(l);
		list_prepend(&k->told, l);
	}
	ms = k->fails < 6 ? TOLD_MIN_MS << k->fails : TOLD_MAX_MS;
	k->fails++;
	k->ask_ms = now + ms;
}

static bool wake_tell(struct wakes *k)
{
	uint64_t now = clock_ms(k->node->env.clock), mark = span_mark(k);
	struct cmd cmd;
	unsigned n = 0;

	if (k->asking || now < k->ask_ms ||
	    (list_empty(&k->told) && (mark == k->marked || now < k->mark_ms)))
		return false;
	k->mark = mark;
	sleeper_told_begin(mark, &k->out);
	while (!list_empty(&k->told) && n++ < WAKE_TOLD_MAX && k->out.len < SLEEPER_TOLD_BYTES) {
		struct list *l = list_pop(&k->told);

		sleeper_told_put(&k->out, &container_of(l, struct sleeper, link)->told);
		list_append(&k->asked, l);
	}
	sleeper_told_end(&cmd, &k->out);
	k->asking = true;
	k->call = (struct service_call){ .cb = on_told, .arg = k };
	service_propose(node_client(k->node), k->shard->id, &cmd, &k->call);
	return true;
}

/* ---- turns ------------------------------------------------------------------------- */

static bool idle(const struct wakes *k)
{
	return !k->more && !k->n && !k->asking && span_mark(k) == k->marked;
}

static void wakes_begin(struct wakes *k, uint64_t late)
{
	struct machine *m = &k->shard->machine;
	bool load = !k->loaded || m->wake_late;

	k->more = k->loaded = true;
	m->wake_late = false;
	if (load && late)
		late_load(k);
}

bool wake_turn(struct shard *s)
{
	struct wakes *k = s->wakes;
	uint64_t mark, end, late;
	bool did;

	if (s->role != GROUP_LEADER || s->node->stopping || !s->node->waker)
		return false;
	/* Else it wakes for what others were woken for, and misses who was late. */
	if (!s->wakes && !group_settled(s->group))
		return false;
	if (s->machine.wake) {
		s->machine.wake = false;
		if (machine_wake(&s->machine, &mark, &end, &late) && !k)
			k = s->wakes = wakes_new(s, mark);
		if (k)
			wakes_begin(k, late);
	}
	did = s->wakes && wake_read(k);
	if (!s->wakes) /* there is nothing, or what it read was damaged */
		return false;
	did |= wake_tell(k);
	if (idle(k)) {
		s->wakes = NULL;
		wakes_free(k);
	}
	return did;
}

uint64_t wake_deadline_ms(const struct node *n)
{
	return n->waker ? n->waker->next_ms : UINT64_MAX;
}

void wake_tick(struct node *n, uint64_t now_ms)
{
	if (!n->waker)
		return;
	wheel_turn(n->waker, now_ms);
	if (!list_empty(&n->waker->due) && now_ms >= n->waker->full_ms)
		n->woken = true;
	LIST_FOREACH(l, &n->wakes) {
		const struct wakes *k = container_of(l, struct wakes, link);

		if (k->shard && !k->asking && now_ms >= k->ask_ms &&
		    (!list_empty(&k->told) || (now_ms >= k->mark_ms && span_mark(k) != k->marked)))
			n->woken = true;
	}
}

void node_wake_info(struct node *n, struct wake_info *out)
{
	uint64_t now = clock_ms(n->env.clock);

	*out = (struct wake_info){ .flying = n->waker ? n->waker->flying : 0 };
	LIST_FOREACH(l, &n->wakes) {
		out->shards++;
		out->sleepers += container_of(l, struct wakes, link)->n;
	}
	if (n->waker && !list_empty(&n->waker->due)) {
		const struct sleeper *s = container_of(n->waker->due.next, struct sleeper, link);

		out->lag_ms = now > s->due_ms ? now - s->due_ms : 0;
	}
}
