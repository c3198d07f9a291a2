/* The watch list of a gateway session: the accounts whose presence its client wants to receive
 * (docs/decisions/0054-pushed-presence.md).
 *
 * An event loop has one observer for each account that any of its sessions watches. An observer is
 * a subscription without records, on which the account's leader announces that the presence or the
 * privacy settings may have changed. Each watching session then requests the presence, and the
 * leaders apply the privacy rules to that request and its response.
 *
 * A leader change or slot move ends the observer. It subscribes again, and its start counts as an
 * announcement. An unanswered request is repeated every RETRY_MS. So is any request for an account
 * without an observer, which happens at the limit on observers and during an upgrade.
 *
 * The list also contains the session's own account, because an account that hides its presence
 * does not see that of others. */
#include "base/alloc.h"
#include "base/cursor.h"
#include "base/server/metric.h"
#include "base/token_bucket.h"
#include "gateway/session/output.h"

#include <stdlib.h>

#define WATCH_MAX 200 /* accounts in a `watch` frame */
#define RETRY_MS 10000
#define MISSES_MAX 3	  /* unanswered requests before an account is offline */
#define SETTLE_MS 100	  /* lets the last-seen time commit after an account has gone offline */
#define REOBSERVE_MS 1000 /* lets the account's devices reach the new leader first */
/* Limits the requests that a watched account can cause. A limit for the whole list would reveal the
 * activity of a hidden account, through the delay of the others. */
#define REQUEST_BURST 5
#define REQUEST_REFILL_MS 1000

struct observer {
	struct shard_subscription sub;
	struct list watchers; /* of struct watched */
	bool subscribed;
};

struct watched {
	struct list link;
	struct observer *observer; /* NULL at the limit on observers */
	struct ws_session *session;
	uint64_t account;
	uint64_t request_ms;   /* when to request the presence, or 0 */
	uint64_t bucket_ms;    /* token bucket for requests */
	uint32_t last_seen;    /* last-seen time that was sent to the client */
	bool reported, online; /* whether a state was sent to the client, and which */
	bool stale;	       /* it may have changed since the last request */
	uint8_t misses;	       /* consecutive requests without a response */
};

struct watch {
	bool hidden; /* the session's account hides its presence */
	unsigned n;
	struct watched entries[];
};

static void schedule_round(struct ws_session *s, uint64_t at_ms)
{
	if (s->watch.round_ms && s->watch.round_ms <= at_ms)
		return;
	s->watch.round_ms = at_ms;
	session_arm_timer(s, at_ms);
}

static void mark_stale(struct watched *p, uint64_t delay_ms)
{
	uint64_t at_ms = session_now(p->session) + delay_ms;

	p->stale = true;
	if (!p->request_ms || at_ms < p->request_ms)
		p->request_ms = at_ms;
	schedule_round(p->session, at_ms);
}

/* ---- Observers ---- */

static void mark_watchers_stale(struct observer *o, uint64_t delay_ms)
{
	LIST_FOREACH(l, &o->watchers)
		mark_stale(container_of(l, struct watched, link), delay_ms);
}

static void on_observer_start(struct shard_subscription *sub, const struct fsm_result *result)
{
	(void)result;
	mark_watchers_stale(sub->arg, SETTLE_MS);
}

static void on_announcement(struct shard_subscription *sub, const uint8_t *data, size_t len)
{
	(void)data;
	(void)len;
	mark_watchers_stale(sub->arg, SETTLE_MS);
}

static void on_observer_end(struct shard_subscription *sub, int status)
{
	bool refused = status == ERR_PERM || status == ERR_NOT_FOUND || status == ERR_FULL;
	struct observer *o = sub->arg;

	o->subscribed = false;
	mark_watchers_stale(o, refused ? RETRY_MS : REOBSERVE_MS);
}

/* Only a faulty peer sends records to an observer. */
static void ignore_record(struct shard_subscription *sub, const struct record *record)
{
	(void)sub;
	(void)record;
}

static void ignore_flush(struct shard_subscription *sub)
{
	(void)sub;
}

static struct observer *find_or_add_observer(struct session_env *env, uint64_t account)
{
	struct observer *o = map_get(&env->observers, account);

	if (o || env->observers.len >= env->observers_max)
		return o;
	o = xcalloc(1, sizeof *o);
	o->sub = (struct shard_subscription){ .key = account,
					      .reader = SUBSCRIPTION_OBSERVER,
					      .start = on_observer_start,
					      .record = ignore_record,
					      .flush = ignore_flush,
					      .datagram = on_announcement,
					      .end = on_observer_end,
					      .arg = o };
	list_init(&o->watchers);
	map_put(&env->observers, account, o);
	return o;
}

static void start_observing(struct session_env *env, struct watched *p)
{
	if (!p->observer) {
		p->observer = find_or_add_observer(env, p->account);
		if (!p->observer)
			return;
		list_append(&p->observer->watchers, &p->link);
	}
	if (p->observer->subscribed)
		return;
	p->observer->subscribed = true;
	shard_client_subscribe(env->shards, shard_client_shard_of(env->shards, p->account),
			       &p->observer->sub);
}

static void stop_observing(struct session_env *env, struct watched *p)
{
	if (!p->observer)
		return;
	list_remove(&p->link);
	if (!list_empty(&p->observer->watchers))
		return;
	if (p->observer->subscribed)
		shard_client_unsubscribe(env->shards, &p->observer->sub);
	free(map_del(&env->observers, p->account));
	if (!env->observers.len)
		map_release(&env->observers);
}

/* ---- Requests and responses ---- */

static void report_presence(struct watched *p, bool online, uint32_t last_seen)
{
	struct wire w;

	if (p->reported && p->online == online && p->last_seen == last_seen)
		return;
	p->reported = true;
	p->online = online;
	p->last_seen = last_seen;
	wire_start(&w, WIRE_PRESENCE);
	wire_set(&w, W_PRESENCE, online);
	wire_set(&w, W_FROM, p->account);
	if (last_seen)
		wire_set(&w, W_LAST, last_seen);
	session_send_frame(p->session, &w);
}

static void request_presence(struct ws_session *s, struct watched *p, uint64_t now_ms)
{
	const struct ephemeral request = { .kind = EPHEMERAL_PRESENCE_REQUEST,
					   .to = p->account,
					   .from = s->account,
					   .from_device = s->device };

	if (p->online && p->misses++ == MISSES_MAX)
		report_presence(p, false, 0);
	p->stale = false;
	p->request_ms = now_ms + RETRY_MS;
	start_observing(s->env, p);
	ephemeral_send(s->env->shards, &request);
	metric_add(M_PRESENCE_REQUESTS, 1);
}

void session_watch_tick(struct ws_session *s, uint64_t now_ms)
{
	if (!s->watch.round_ms || now_ms < s->watch.round_ms)
		return;
	s->watch.round_ms = 0;
	for (unsigned i = 0; i < s->watch.list->n; i++) {
		struct watched *p = &s->watch.list->entries[i];

		if (!p->request_ms)
			continue;
		if (p->request_ms <= now_ms)
			p->request_ms = now_ms + token_bucket_take(&p->bucket_ms, now_ms,
								   REQUEST_BURST,
								   REQUEST_REFILL_MS);
		if (p->request_ms <= now_ms)
			request_presence(s, p, now_ms);
		schedule_round(s, p->request_ms);
	}
}

static void set_hidden(struct watch *list, bool hidden)
{
	for (unsigned i = 0; hidden != list->hidden && i < list->n; i++)
		mark_stale(&list->entries[i], SETTLE_MS);
	list->hidden = hidden;
}

void session_watch_update(struct ws_session *s, const struct ephemeral *response)
{
	struct cursor c = cursor_of(response->bytes, response->len);
	bool denied = !response->len, online = cursor_u8(&c);
	uint32_t last_seen = cursor_u32(&c);

	if (!s->watch.list || (!denied && !cursor_done(&c)))
		return;
	for (unsigned i = 0; i < s->watch.list->n; i++) {
		struct watched *p = &s->watch.list->entries[i];

		if (p->account != response->from)
			continue;
		p->misses = 0;
		if (p->observer && !p->stale)
			p->request_ms = 0;
		if (p->account == s->account)
			set_hidden(s->watch.list, denied);
		else if (!denied)
			report_presence(p, online, last_seen);
		else if (p->online)
			report_presence(p, false, 0);
	}
}

void session_watch_resume(struct ws_session *s)
{
	for (unsigned i = 0; s->watch.list && i < s->watch.list->n; i++)
		if (s->watch.list->entries[i].request_ms)
			mark_stale(&s->watch.list->entries[i], REOBSERVE_MS);
}

/* ---- The list ---- */

/* Returns NULL if the frame names no other account. */
static struct watch *parse_list(struct ws_session *s, const struct wire *w)
{
	uint64_t accounts[1 + WATCH_MAX] = { s->account };
	struct wire_iter it;
	struct watch *list;
	unsigned n = 1;

	wire_iter_init(&it, w, W_ACCOUNTS);
	while (n <= WATCH_MAX && wire_iter_id(&it, &accounts[n]))
		n += accounts[n] && accounts[n] != s->account;
	if (n == 1)
		return NULL;
	list = xcalloc(1, sizeof *list + n * sizeof list->entries[0]);
	for (; list->n < n; list->n++)
		list->entries[list->n] = (struct watched){ .session = s,
							   .account = accounts[list->n] };
	return list;
}

void session_watch_replace(struct ws_session *s, const struct wire *w)
{
	struct watch *list = parse_list(s, w);
	uint64_t now_ms = session_now(s);

	/* The old list goes last, so that the accounts on both lists keep their observers. */
	for (unsigned i = 0; list && i < list->n; i++)
		request_presence(s, &list->entries[i], now_ms);
	session_watch_stop(s);
	s->watch.list = list;
	if (list)
		schedule_round(s, now_ms + RETRY_MS);
}

void session_watch_stop(struct ws_session *s)
{
	for (unsigned i = 0; s->watch.list && i < s->watch.list->n; i++)
		stop_observing(s->env, &s->watch.list->entries[i]);
	free(s->watch.list);
	s->watch.list = NULL;
	s->watch.round_ms = 0;
}
