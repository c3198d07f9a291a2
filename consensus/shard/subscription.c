/* Devices that follow their inbox, at the leader of their shard.
 *
 *   follow    a read of the group says what is committed, and begins it
 *   touch     apply wrote to its inbox: it is ready
 *   serve     a page at a time, as far as its window and its peer's link go
 *   end       its device was removed, it was trimmed past, the leader goes
 *
 * One that is inside a callback of its own, or whose read is out, is closed and
 * freed behind it. */
#include "base/alloc.h"
#include "base/logf.h"
#include "consensus/node_impl.h"
#include "services/account/account_fsm.h"

#include <inttypes.h>
#include <stdlib.h>

void shard_follower_wake(struct shard *s, struct follower *f)
{
	if (f->started && !f->closed && list_empty(&f->link))
		list_append(&s->ready, &f->link);
}

/* Out of all lists; freed now, or by on_follow_read while its read is out. */
static void follower_drop(struct shard *s, struct follower *f)
{
	struct follower *head = map_get(&s->followers, f->account), **pp = &head;

	while (*pp && *pp != f)
		pp = &(*pp)->next;
	if (*pp) {
		*pp = f->next;
		if (head)
			map_put(&s->followers, f->account, head);
		else
			map_del(&s->followers, f->account);
		s->n_followers--;
	}
	list_remove(&f->link);
	if (f->peer)
		map_del(&s->node->peer_followers, f->peer << 48 ^ f->id);
	/* Its read, or the callback that we are in, still points here. */
	if (!f->started || f->serving)
		f->closed = true;
	else
		free(f);
}

void shard_unfollow(struct shard *s, struct follower *f)
{
	follower_drop(s, f);
}

/* ---- begin ----------------------------------------------------------------------- */

/* A device has one live subscription: the newest. */
static bool follower_replaces(struct shard *s, struct follower *f)
{
	struct follower *o = map_get(&s->followers, f->account), *next;

	for (; o; o = next) {
		next = o->next;
		if (o == f || o->device != f->device || !o->started)
			continue;
		if (f->again && o->born_ms > f->born_ms)
			return false;
		follower_end(s->node, o, ERR_EXISTS);
		follower_drop(s, o);
	}
	return true;
}

static void on_follow_read(struct group_read *r, int status, uint64_t index)
{
	struct read_wait *w = r->arg;
	struct shard *s = w->shard;
	struct follower *f = w->follower;
	struct result res;
	struct err err = { 0 };

	(void)index;
	list_remove(&w->link);
	free(w);
	if (f->closed) {
		free(f);
		return;
	}
	f->started = true;
	if (!status) {
		struct query q = { .type = QUERY_ACCOUNT,
				   .account = f->account,
				   .device = f->device,
				   .from = f->next_n };

		if (machine_query(&s->machine, &q, &res, &s->node->page, &err))
			status = ERR_UNAVAILABLE;
		else if (res.status == ST_NOT_FOUND && !res.n_devices)
			status = ERR_NOT_FOUND;
		else if (res.status)
			status = ERR_PERM;
	}
	if (status) {
		follower_end(s->node, f, status);
		follower_drop(s, f);
		return;
	}
	if (!follower_replaces(s, f)) {
		follower_end(s->node, f, ERR_EXISTS);
		follower_drop(s, f);
		return;
	}
	if (!f->next_n)
		f->next_n = res.cursor + 1;
	/* start() tells who follows; the records go on behind it. */
	if (f->next_n < res.inbox_oldest)
		f->next_n = res.inbox_oldest;
	f->acked = f->next_n - 1;
	f->serving = true;
	follower_start(s->node, f, &res);
	f->serving = false;
	if (f->closed)
		free(f);
	else
		shard_follower_wake(s, f);
}

void shard_follow(struct shard *s, struct follower *f)
{
	struct read_wait *w = xcalloc(1, sizeof *w);

	list_init(&f->link);
	f->next = map_get(&s->followers, f->account);
	map_put(&s->followers, f->account, f);
	s->n_followers++;
	w->shard = s;
	w->follower = f;
	w->read.cb = on_follow_read;
	w->read.arg = w;
	list_append(&s->reads, &w->link);
	group_read_index(s->group, &w->read);
}

/* ---- pages ----------------------------------------------------------------------- */

void shard_followers_touch(struct shard *s)
{
	unsigned i;

	for (i = 0; i < s->machine.n_recs; i++) {
		const struct record *r = &s->machine.recs[i];
		struct follower *f;

		if (!r->n)
			continue;
		for (f = map_get(&s->followers, r->key); f; f = f->next)
			shard_follower_wake(s, f);
	}
}

static bool follow_record(void *arg, const struct record *r)
{
	struct follower *f = ((void **)arg)[1];

	/* A local reader may pause or leave inside its callback. */
	f->next_n = r->n + 1;
	follower_record(((void **)arg)[0], f, r);
	return !f->paused && !f->closed;
}

static bool peer_backlogged(struct node *n, uint64_t peer)
{
	return peer && n->env.net->ops->queued(n->env.net, peer) > SUB_NET_BACKLOG_MAX;
}

/* One page for one follower; true when there may be more to send now. */
static bool follower_serve(struct shard *s, struct follower *f)
{
	uint64_t last = machine_inbox_end(&s->machine, f->account), room;
	uint64_t first = f->next_n;
	void *arg[2] = { s->node, f };
	uint64_t oldest = 0;
	struct err err = { 0 };
	unsigned limit = SUB_PAGE_RECORDS;
	int rv;

	if (f->paused || f->next_n > last || f->next_n > f->acked + f->window)
		return false;
	if (peer_backlogged(s->node, f->peer)) {
		s->node->backlogged = true;
		return false;
	}
	room = f->acked + f->window - f->next_n + 1;
	if (room < limit)
		limit = (unsigned)room;
	f->serving = true;
	rv = store_read_key(s->store, f->account, f->next_n, limit, SUB_PAGE_BYTES, follow_record,
			    arg, &oldest, &err);
	if (!f->closed && follower_flush(s->node, f) == ERR_FULL) {
		/* None of the page went out: later, all of it. */
		f->next_n = first;
		f->serving = false;
		s->node->backlogged = true;
		return false;
	}
	f->serving = false;
	if (f->closed) { /* unsubscribed inside a callback */
		free(f);
		return false;
	}
	if (rv == ERR_TRUNCATED) {
		/* Trimmed while it lagged: it is told when it starts again. */
		follower_end(s->node, f, rv);
		follower_drop(s, f);
		return false;
	}
	if (rv) {
		log_event(LOG_ERROR, "subscription_read_failed",
			  "shard=%u account=%016" PRIx64 " why=%s", s->id, f->account,
			  log_quote(err.msg));
		follower_end(s->node, f, rv);
		follower_drop(s, f);
		shard_read_failed(s, rv, &err);
		return false;
	}
	return f->next_n <= last && f->next_n <= f->acked + f->window;
}

bool shard_followers_serve(struct shard *s)
{
	uint64_t before, cost = 0;
	struct list end;

	if (list_empty(&s->ready))
		return false;
	before = store_read_cost(s->store);
	/* A subscriber that needs another page queues behind this marker. */
	list_append(&s->ready, &end);
	while (s->ready.next != &end && cost < SHARD_ROUND_READ_MAX) {
		struct follower *f = container_of(list_pop(&s->ready), struct follower, link);

		/* It may have been woken inside its own callbacks. */
		if (follower_serve(s, f) && list_empty(&f->link))
			list_append(&s->ready, &f->link);
		cost = store_read_cost(s->store) - before;
	}
	list_remove(&end);
	s->node->turn_read += cost;
	return true;
}

/* ---- end ------------------------------------------------------------------------- */

static struct follower *follower_removed(struct shard *s)
{
	MAP_FOREACH(slot, &s->followers) {
		struct follower *f;

		for (f = slot->val; f; f = f->next) {
			struct result r = { 0 };

			if (f->started && !machine_device(&s->machine, f->account, f->device, &r))
				return f;
		}
	}
	return NULL;
}

/* Devices that were removed follow no longer: rare enough for a search. */
void shard_followers_check(struct shard *s)
{
	struct follower *f;

	while ((f = follower_removed(s)) != NULL && !store_check(s->store, NULL)) {
		follower_end(s->node, f, ERR_PERM);
		follower_drop(s, f);
	}
}

void shard_followers_end(struct shard *s)
{
	struct follower *f;

	while ((f = map_any(&s->followers)) != NULL) {
		follower_end(s->node, f, ERR_NOT_LEADER);
		follower_drop(s, f);
	}
}

void shard_followers_release(struct shard *s)
{
	MAP_FOREACH(slot, &s->followers) {
		struct follower *f = slot->val, *next;

		for (; f; f = next) {
			next = f->next;
			free(f);
		}
	}
	map_release(&s->followers);
}
