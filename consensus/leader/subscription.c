/* The leader's end of subscriptions: streams the records of a key to local and remote clients.
 *
 * A stream starts with a Raft ReadIndex, so the policy admits it on current state. It has no
 * queue. When it is ready, one page is read from the store, limited by the client's window. A
 * stream that has caught up needs no read: it receives each record when its entry is applied.
 *
 * A stream can be closed while its ReadIndex is pending or from inside a client callback. It is
 * then only marked as closed, and the code that still refers to it frees it. */
#include "base/alloc.h"
#include "base/minmax.h"
#include "base/server/logf.h"
#include "consensus/fsm/slot_fsm.h"
#include "consensus/leader/proposal.h"
#include "consensus/leader/stream.h"
#include "consensus/leader/subscription.h"
#include "consensus/runtime/cold_read.h"
#include "consensus/runtime/loop.h"
#include "consensus/runtime/node_core.h"
#include "consensus/runtime/trace.h"
#include "consensus/shard/leader_cache.h"
#include "consensus/shard/shard.h"
#include "consensus/shard/shard_loop.h"
#include "consensus/shard/shard_set.h"
#include "consensus/shard/shard_trace.h"

#include <inttypes.h>
#include <stdlib.h>

#define PAGE_RECORDS_MAX 256
#define PAGE_BYTES_MAX (64u << 10)
#define NEW_RECORD_COST 64	      /* bytes of the read budget, besides the data */
#define DATAGRAM_QUEUE_MAX (1u << 20) /* bytes per shard */

struct stream {
	struct subscriber subscriber;
	struct list link;    /* in shard_streams.ready, or in the server's `congested` */
	struct stream *next; /* with the same key */
	struct shard *shard;
	struct shard_subscription *local; /* NULL for a remote client */
	stream_end_fn *end_local;
	uint64_t peer, id; /* of a remote client */
	struct cold_read cold;
	uint64_t acked;
	uint32_t window;
	bool admitted, paused, closed;
	bool congested;
	bool confirmed; /* the ReadIndex has completed */
	bool changed;	/* an observer's datagram is due */
	bool pinned;	/* the ReadIndex or a client callback is in progress */
};

struct deferred_end {
	uint64_t peer, connection, id;
	int status;
};

/* A new stream that waits for Raft to confirm a linearizable read. */
struct read_wait {
	struct raft_group_read read;
	struct list link; /* in subscription_server.reads */
	struct stream *stream;
};

/* The streams of one shard. */
struct shard_streams {
	struct map by_key;    /* key -> chain of struct stream */
	struct list ready;    /* streams that may have records to send */
	struct buf datagrams; /* for the policy, each preceded by its length */
};

struct subscription_server {
	struct node *node;
	const struct subscription_policy *policy;
	struct buf start_data;
	struct buf deferred_ends; /* at most SUBSCRIPTIONS_MAX of struct deferred_end */
	struct map remote;	  /* remote_key() -> struct stream */
	struct list congested;	  /* streams that wait for a peer's send queue to drain */
	struct list reads;
	struct shard_streams shards[SHARDS_MAX];
};

static struct subscription_server *server_of(const struct node *n)
{
	return node_modules(n)->subscription_server;
}

static struct shard_streams *streams_of(const struct shard *s)
{
	return &server_of(s->node)->shards[s->id];
}

static uint64_t remote_key(uint64_t peer, uint64_t id)
{
	return peer << 48 ^ id;
}

static struct buf *begin_message(struct node *n, uint8_t type, uint64_t id)
{
	struct buf *message = node_message_begin(n, type);

	buf_u64(message, id);
	return message;
}

bool subscription_peer_congested(struct node *n, uint64_t peer)
{
	return node_env(n)->net->ops->queued(node_env(n)->net, peer) > SUB_NET_BACKLOG_MAX;
}

bool subscription_peer_overloaded(struct node *n, uint64_t peer)
{
	return node_env(n)->net->ops->queued(node_env(n)->net, peer) > NET_QUEUE_MAX / 2;
}

void subscription_deliver(struct shard_subscription *sub, const struct record *record,
			  const struct trace_context *trace)
{
	struct trace_span span;

	trace_start(&span, trace);
	sub->record(sub, record);
	TRACE_END(&span, SPAN_DELIVER);
}

/* ---- Stream lifecycle -------------------------------------------------------------------- */

static void stream_wake(struct stream *st)
{
	if (st->congested)
		list_remove(&st->link);
	st->congested = false;
	if (!st->confirmed || st->closed || !list_empty(&st->link))
		return;
	list_append(&streams_of(st->shard)->ready, &st->link);
	shard_schedule(st->shard);
}

static void resume_stream(struct cold_read *r)
{
	stream_wake(container_of(r, struct stream, cold));
}

static void wait_for_peer(struct stream *st)
{
	st->congested = true;
	list_remove(&st->link);
	list_append(&server_of(st->shard->node)->congested, &st->link);
}

/* Adds the stream to a list of the caller's, from which stream_wake() does not take it. */
static void collect_stream(struct list *list, struct stream *st)
{
	st->congested = false;
	list_remove(&st->link);
	list_append(list, &st->link);
}

static bool is_observer(const struct stream *st)
{
	return st->subscriber.reader == SUBSCRIPTION_OBSERVER;
}

static void wake_observers(struct shard *s, uint64_t key)
{
	for (struct stream *st = map_get(&streams_of(s)->by_key, key); st; st = st->next) {
		if (is_observer(st)) {
			st->changed = true;
			stream_wake(st);
		}
	}
}

/* Returns false, after freeing the stream, if it was closed while it was pinned. */
static bool stream_unpin(struct stream *st)
{
	st->pinned = false;
	if (!st->closed)
		return true;
	free(st);
	return false;
}

void stream_close(struct stream *st)
{
	struct shard_streams *streams = streams_of(st->shard);
	struct stream *head = map_get(&streams->by_key, st->subscriber.key), **pp = &head;

	while (*pp != st)
		pp = &(*pp)->next;
	*pp = st->next;
	if (head)
		map_put(&streams->by_key, st->subscriber.key, head);
	else
		map_del(&streams->by_key, st->subscriber.key);
	st->shard->subscribers--;
	stream_set_flags(st, 0);
	list_remove(&st->link);
	cold_read_cancel(&st->cold);
	if (!st->local)
		map_del(&server_of(st->shard->node)->remote, remote_key(st->peer, st->id));
	st->closed = true;
	if (!st->pinned)
		free(st);
}

/* A leader change can end more streams than the send queue holds, and a client that missed the END
 * would wait forever. */
static void send_end(struct node *n, uint64_t peer, uint64_t id, int status)
{
	const struct deferred_end end = { peer, node_peer(n, peer)->connection, id, status };
	struct buf *deferred = &server_of(n)->deferred_ends;

	if (subscription_peer_overloaded(n, peer) &&
	    deferred->len / sizeof end < SUBSCRIPTIONS_MAX) {
		buf_put(deferred, &end, sizeof end);
		return;
	}
	buf_u32(begin_message(n, MSG_END, id), (uint32_t)status);
	node_message_send(n, peer);
}

static void send_deferred_ends(struct subscription_server *server)
{
	struct buf batch = server->deferred_ends;
	const struct deferred_end *ends = (const void *)batch.data;

	buf_init(&server->deferred_ends);
	for (size_t i = 0; i < batch.len / sizeof *ends; i++)
		if (ends[i].connection == node_peer(server->node, ends[i].peer)->connection)
			send_end(server->node, ends[i].peer, ends[i].id, ends[i].status);
	buf_release(&batch);
}

static void stream_end(struct stream *st, int status)
{
	if (st->local) {
		st->end_local(st->shard->node, st->local, status); /* closes the stream */
		return;
	}
	send_end(st->shard->node, st->peer, st->id, status);
	stream_close(st);
}

static int admit_observer(struct node *n)
{
	return server_of(n)->remote.len < SUBSCRIPTIONS_MAX / 2 ? 0 : ERR_FULL;
}

/* Returns true if a newer stream of the same reader has been admitted. */
static bool is_overtaken(const struct stream *st)
{
	const struct stream *newer = map_get(&streams_of(st->shard)->by_key, st->subscriber.key);

	for (; newer != st; newer = newer->next)
		if (newer->admitted && newer->subscriber.reader == st->subscriber.reader)
			return true;
	return false;
}

static int stream_admit(struct stream *st)
{
	struct node *n = st->shard->node;
	const struct subscription_policy *policy = server_of(n)->policy;
	struct fsm_result start = { 0 };
	int rv;

	if (!policy || (!st->local && subscription_peer_overloaded(n, st->peer)))
		return ERR_UNAVAILABLE;
	if (!fsm_key_readable(shard_fsm(st->shard), st->subscriber.key))
		return ERR_MOVED;
	buf_clear(&server_of(n)->start_data);
	st->subscriber.yields |= st->cold.attempts && is_overtaken(st);
	cold_read_begin(&st->cold, shard_store(st->shard));
	if (is_observer(st))
		rv = admit_observer(n);
	else
		rv = policy->admit(n, shard_fsm(st->shard), &st->subscriber, &start,
				   &server_of(n)->start_data);
	cold_read_end(&st->cold, shard_store(st->shard), rv);
	if (rv)
		return rv;
	st->admitted = true;
	st->acked = st->subscriber.next_seq - 1;
	if (st->local) {
		st->local->start(st->local, &start);
	} else {
		fsm_result_encode(begin_message(n, MSG_START, st->id), &start);
		node_message_send(n, st->peer);
	}
	return 0;
}

/* Admits or ends the stream, unless it has to wait for the disk. `status` is that of ReadIndex. */
static void try_admission(struct stream *st, int status)
{
	st->pinned = st->confirmed = true;
	if (!status && !st->closed)
		status = stream_admit(st);
	if (!stream_unpin(st) || status == ERR_AGAIN)
		return;
	if (status)
		stream_end(st, status);
	else
		stream_wake(st);
}

static void on_read_index(struct raft_group_read *read, int status, uint64_t index)
{
	struct read_wait *wait = read->arg;
	struct stream *st = wait->stream;

	(void)index;
	list_remove(&wait->link);
	free(wait);
	st->shard->pending_reads--;
	try_admission(st, status);
}

static struct stream *stream_open(struct shard *s, const struct stream *request)
{
	struct read_wait *wait = xcalloc(1, sizeof *wait);
	struct stream *st = xmalloc(sizeof *st);

	*st = *request;
	st->shard = s;
	st->pinned = true;
	list_init(&st->link);
	cold_read_init(&st->cold, s->node, resume_stream);
	st->next = map_put(&streams_of(s)->by_key, st->subscriber.key, st);
	s->subscribers++;
	s->pending_reads++;
	wait->stream = st;
	wait->read.cb = on_read_index;
	wait->read.arg = wait;
	list_append(&server_of(s->node)->reads, &wait->link);
	wait->read.wanted_index = proposal_prepare_read(s);
	raft_group_read_index(s->group, &wait->read);
	return st;
}

struct stream *stream_open_local(struct shard *s, struct shard_subscription *sub,
				 stream_end_fn *end)
{
	struct stream request = { .subscriber = { .key = sub->key,
						  .reader = sub->reader,
						  .next_seq = sub->from,
						  .session_ms = sub->session_ms,
						  .yields = sub->yields },
				  .window = sub->window,
				  .local = sub,
				  .end_local = end };

	return stream_open(s, &request);
}

void stream_credit(struct stream *st, uint64_t acked, uint32_t window, enum stream_pause pause)
{
	st->acked = max_u64(st->acked, acked);
	st->window = window;
	if (pause < STREAM_UNCHANGED)
		st->paused = pause == STREAM_PAUSE;
	stream_wake(st);
}

void stream_set_flags(struct stream *st, uint8_t flags)
{
	if (flags != st->subscriber.flags)
		wake_observers(st->shard, st->subscriber.key);
	st->subscriber.flags = flags;
}

/* ---- Sending records --------------------------------------------------------------------- */

static bool on_record(void *arg, const struct record *record)
{
	struct stream *st = arg;
	struct node *n = st->shard->node;
	struct buf *page = &node_loop(n)->page;
	const struct trace_context *trace = node_trace_of_record(n, st->shard->id, record->offset);

	st->subscriber.next_seq = record->n + 1;
	if (st->local) {
		subscription_deliver(st->local, record, trace);
		return !st->paused && !st->closed;
	}
	if (!page->len) {
		buf_u8(page, MSG_RECORDS);
		buf_u64(page, st->id);
	}
	record_put_wire(page, record);
	if (!trace->span_id)
		return true;
	node_trace_wrap(page, trace);
	return false;
}

/* Completes a page. Returns ERR_FULL if the peer's send queue rejected it. */
static int flush_page(struct stream *st)
{
	struct node *n = st->shard->node;
	int rv;

	if (st->local) {
		st->local->flush(st->local);
		return 0;
	}
	if (!node_loop(n)->page.len)
		return 0;
	rv = node_env(n)->net->ops->send(node_env(n)->net, st->peer, node_loop(n)->page.data,
					 node_loop(n)->page.len, NULL, 0);
	buf_clear(&node_loop(n)->page);
	return rv;
}

static void fail_read(struct stream *st, int status, const struct err *e)
{
	struct shard *s = st->shard;

	/* ERR_TRUNCATED only means that retention overtook a slow client. */
	if (status != ERR_TRUNCATED)
		log_event(LOG_ERROR, "subscription_read_failed",
			  "shard=%u key=%016" PRIx64 " reason=%s", s->id, st->subscriber.key,
			  log_quote(e->msg));
	stream_end(st, status);
	shard_read_failed(s, status, e);
}

static int read_page(struct stream *st, struct err *e)
{
	struct store *store = shard_store(st->shard);
	uint64_t first = st->subscriber.next_seq, oldest = 0;
	unsigned limit = (unsigned)min_u64(PAGE_RECORDS_MAX, st->acked + st->window - first + 1);
	int rv;

	cold_read_begin(&st->cold, store);
	rv = store_read_key(store, st->subscriber.key, first, limit, PAGE_BYTES_MAX, on_record, st,
			    &oldest, e);
	return cold_read_end(&st->cold, store, st->closed ? 0 : rv) ? 0 : rv;
}

/* Sends one page, and requeues the stream if another page can follow. The page is read from the
 * store, unless the caller passes the stream's next record, which has just been applied. */
static void send_page(struct stream *st, const struct record *record)
{
	struct shard *s = st->shard;
	const struct subscription_policy *policy = server_of(s->node)->policy;
	uint64_t last = record ? record->n : policy->last_seq(shard_fsm(s), st->subscriber.key);
	uint64_t first = st->subscriber.next_seq;
	struct err e = { 0 };
	bool dropped;
	int rv = 0;

	if (st->paused || first > min_u64(last, st->acked + st->window))
		return;
	if (!st->local && subscription_peer_congested(s->node, st->peer)) {
		wait_for_peer(st);
		return;
	}
	st->pinned = true;
	if (record)
		on_record(st, record);
	else
		rv = read_page(st, &e);
	dropped = !st->closed && flush_page(st) == ERR_FULL;
	if (!stream_unpin(st))
		return;
	if (dropped) {
		st->subscriber.next_seq = first;
		wait_for_peer(st);
	} else if (rv) {
		fail_read(st, rv, &e);
	} else if (st->subscriber.next_seq <= min_u64(last, st->acked + st->window)) {
		stream_wake(st);
	}
}

static void notify_observer(struct stream *st)
{
	if (!st->changed)
		return;
	if (!st->local && subscription_peer_congested(st->shard->node, st->peer)) {
		wait_for_peer(st);
		return;
	}
	st->changed = false;
	subscriber_send_datagram(&st->subscriber, (const uint8_t *)"", 0);
}

/* Datagrams that the callbacks send wait for the next poll. */
static void deliver_datagrams(struct shard *s)
{
	struct buf batch = streams_of(s)->datagrams;
	struct cursor in = cursor_of(batch.data, batch.len);

	buf_init(&streams_of(s)->datagrams);
	while (cursor_left(&in) && node_leads(s->node, s->id)) {
		size_t len;
		const uint8_t *data = cursor_lv(&in, NET_MESSAGE_MAX, &len);

		server_of(s->node)->policy->datagram(s->node, shard_fsm(s), data, len);
	}
	buf_release(&batch);
}

bool shard_streams_serve(struct shard *s)
{
	struct list end, *ready = &streams_of(s)->ready;
	uint64_t before, cost = 0;

	if (streams_of(s)->datagrams.len)
		deliver_datagrams(s);
	else if (list_empty(ready))
		return false;
	before = store_read_cost(shard_store(s));
	/* A stream that needs another page queues behind this marker. */
	list_append(ready, &end);
	while (ready->next != &end && cost < SHARD_ROUND_READ_MAX) {
		struct stream *st = container_of(list_pop(ready), struct stream, link);

		if (cold_read_is_suspended(&st->cold))
			continue;
		if (!st->admitted)
			try_admission(st, 0);
		else if (is_observer(st))
			notify_observer(st);
		else
			send_page(st, NULL);
		cost = store_read_cost(shard_store(s)) - before;
	}
	list_remove(&end);
	node_loop(s->node)->read_cost += cost;
	return true;
}

/* Sends a new record to a stream that has caught up, within the read budget of one shard per loop
 * iteration. Otherwise the stream reads it from the store later. */
static void offer_record(struct stream *st, const struct record *record)
{
	struct node_loop *loop = node_loop(st->shard->node);
	uint64_t cost = NEW_RECORD_COST + record->headers_len + record->payload_len;

	if (record->n != st->subscriber.next_seq || loop->read_cost + cost > SHARD_ROUND_READ_MAX) {
		stream_wake(st);
		return;
	}
	loop->read_cost += cost;
	send_page(st, record);
}

static void notify_key(struct shard *s, uint64_t key, const struct record *record)
{
	struct list idle, *link;

	/* Collect the streams first, because a client's callback may close any of them. */
	list_init(&idle);
	for (struct stream *st = map_get(&streams_of(s)->by_key, key); st; st = st->next) {
		if (is_observer(st))
			continue;
		if (record && st->admitted && !st->pinned && list_empty(&st->link))
			collect_stream(&idle, st);
		else
			stream_wake(st);
	}
	while ((link = list_pop(&idle)))
		offer_record(container_of(link, struct stream, link), record);
}

/* Returns true if events that have not been reported yet may end streams. A removed device, for
 * example, must not receive the records that follow its removal. */
static bool streams_may_end(struct shard *s)
{
	const struct subscription_policy *policy = server_of(s->node)->policy;

	return !policy || shard_fsm(s)->events & (policy->review_events | FSM_EVENT_SLOTS);
}

void shard_streams_notify(struct shard *s, const struct applied_entry *applied)
{
	size_t n_records = applied->n_records && !streams_may_end(s) ? applied->n_records : 0;

	for (size_t i = 0; i < applied->n_keys; i++)
		notify_key(s, applied->keys[i], i < n_records ? &applied->records[i] : NULL);
}

/* ---- Interface for the policy ------------------------------------------------------------ */

void subscription_set_policy(struct node *n, const struct subscription_policy *policy)
{
	server_of(n)->policy = policy;
}

static struct subscriber *first_admitted(struct stream *st)
{
	while (st && (!st->admitted || is_observer(st)))
		st = st->next;
	return st ? &st->subscriber : NULL;
}

struct subscriber *subscriber_first(struct node *n, uint32_t shard, uint64_t key)
{
	return first_admitted(map_get(&streams_of(node_shard(n, shard))->by_key, key));
}

struct subscriber *subscriber_next(struct subscriber *subscriber)
{
	return first_admitted(container_of(subscriber, struct stream, subscriber)->next);
}

void subscriber_end(struct subscriber *subscriber, int status)
{
	stream_end(container_of(subscriber, struct stream, subscriber), status);
}

void subscriber_send_datagram(struct subscriber *subscriber, const uint8_t *data, size_t len)
{
	struct stream *st = container_of(subscriber, struct stream, subscriber);
	struct node *n = st->shard->node;

	if (st->pinned)
		return;
	if (st->local) {
		if (st->local->datagram)
			st->local->datagram(st->local, data, len);
	} else if (!subscription_peer_congested(n, st->peer)) {
		buf_put(begin_message(n, MSG_SUB_DATAGRAM, st->id), data, len);
		node_message_send(n, st->peer);
	}
}

void shard_receive_datagram(struct shard *s, const uint8_t *data, size_t len)
{
	const struct subscription_policy *policy = server_of(s->node)->policy;

	if (!node_leads(s->node, s->id) || !policy || !policy->datagram ||
	    streams_of(s)->datagrams.len > DATAGRAM_QUEUE_MAX)
		return;
	buf_lv(&streams_of(s)->datagrams, data, len);
	shard_schedule(s);
}

/* ---- Peer messages ----------------------------------------------------------------------- */

static void on_subscribe(void *arg, uint64_t peer, struct cursor *body)
{
	struct subscription_server *server = arg;
	struct node *n = server->node;
	struct stream request = { .peer = peer, .id = cursor_u64(body) };
	uint32_t shard = cursor_u32(body);
	uint64_t key = remote_key(peer, request.id);

	request.subscriber.key = cursor_u64(body);
	request.subscriber.reader = cursor_u32(body);
	request.window = cursor_u32(body);
	request.subscriber.next_seq = cursor_u64(body);
	request.subscriber.session_ms = cursor_u64(body);
	request.subscriber.yields = cursor_u8(body);
	request.subscriber.proxied = request.id & PROXY_ID_BIT;
	if (!cursor_done(body) || shard >= node_shard_count(n) || map_get(&server->remote, key) ||
	    server->remote.len >= SUBSCRIPTIONS_MAX) {
		send_end(n, peer, request.id, ERR_UNAVAILABLE);
	} else if (node_shard(n, shard)->role != RAFT_GROUP_LEADER ||
		   !shard_is_healthy(node_shard(n, shard))) {
		leader_cache_redirect(n, node_shard(n, shard), peer);
		send_end(n, peer, request.id, ERR_NOT_LEADER);
	} else {
		map_put(&server->remote, key, stream_open(node_shard(n, shard), &request));
	}
}

/* Reads the ID at the start of a message. Returns NULL if that stream has ended. */
static struct stream *find_stream(struct subscription_server *server, uint64_t peer,
				  struct cursor *body)
{
	return map_get(&server->remote, remote_key(peer, cursor_u64(body)));
}

static void on_credit(void *arg, uint64_t peer, struct cursor *body)
{
	struct stream *st = find_stream(arg, peer, body);
	uint64_t acked = cursor_u64(body);
	uint32_t window = cursor_u32(body);
	uint8_t pause = cursor_u8(body);

	if (st && cursor_done(body))
		stream_credit(st, acked, window, pause);
}

static void on_flags(void *arg, uint64_t peer, struct cursor *body)
{
	struct stream *st = find_stream(arg, peer, body);
	uint8_t flags = cursor_u8(body);

	if (st && cursor_done(body))
		stream_set_flags(st, flags);
}

static void on_unsubscribe(void *arg, uint64_t peer, struct cursor *body)
{
	struct stream *st = find_stream(arg, peer, body);

	if (st)
		stream_close(st);
}

static void on_datagram(void *arg, uint64_t peer, struct cursor *body)
{
	struct subscription_server *server = arg;
	struct node *n = server->node;
	uint32_t shard = cursor_u32(body);

	if (body->bad || shard >= node_shard_count(n))
		return;
	if (node_shard(n, shard)->role != RAFT_GROUP_LEADER)
		leader_cache_redirect(n, node_shard(n, shard), peer);
	shard_receive_datagram(node_shard(n, shard), body->p, cursor_left(body));
}

/* ---- Node events ------------------------------------------------------------------------- */

/* A corrupt row must not count as a change. */
static void review_subscribers(const struct subscription_policy *policy, struct shard *s,
			       uint64_t key)
{
	struct subscriber *sub, *next;

	for (sub = subscriber_first(s->node, s->id, key); sub; sub = next) {
		int status = policy->review(shard_fsm(s), sub);

		next = subscriber_next(sub);
		if (status && !store_check(shard_store(s), NULL))
			subscriber_end(sub, status);
	}
}

static void end_moved_streams(struct shard *s)
{
	const struct slot_transfer *transfer = fsm_transfer(shard_fsm(s));
	struct buf keys = BUF_INIT;
	struct stream *st;

	if (!transfer || transfer->phase != TRANSFER_RELEASED)
		return;
	/* Collect the keys first, because ending a stream rearranges the map. */
	MAP_FOREACH(slot, &streams_of(s)->by_key)
		if (!fsm_key_readable(shard_fsm(s), slot->key))
			buf_u64(&keys, slot->key);
	for (size_t at = 0; at < keys.len; at += 8)
		while ((st = map_get(&streams_of(s)->by_key, get_u64(keys.data + at))))
			stream_end(st, ERR_MOVED);
	buf_release(&keys);
}

static void on_fsm_events(void *arg, uint32_t shard, uint32_t events)
{
	struct subscription_server *server = arg;
	struct shard *s = node_shard(server->node, shard);
	struct buf *keys = &s->event_keys;

	if (events & FSM_EVENT_SLOTS)
		end_moved_streams(s);
	for (size_t at = 0; at < keys->len; at += sizeof(uint64_t)) {
		wake_observers(s, get_u64(keys->data + at));
		if (server->policy && events & server->policy->review_events)
			review_subscribers(server->policy, s, get_u64(keys->data + at));
	}
	buf_clear(keys);
}

static void on_leadership(void *arg, uint32_t shard, bool leading)
{
	struct subscription_server *server = arg;
	struct list all, *l;

	if (leading)
		return;
	buf_release(&streams_of(node_shard(server->node, shard))->datagrams);
	list_init(&all);
	MAP_FOREACH(slot, &streams_of(node_shard(server->node, shard))->by_key)
		for (struct stream *st = slot->val; st; st = st->next)
			collect_stream(&all, st);
	while ((l = list_pop(&all)))
		stream_end(container_of(l, struct stream, link), ERR_NOT_LEADER);
}

/* Retries the streams that met a full send queue. No further CREDIT may arrive to wake them. */
static void on_tick(void *arg, uint64_t now_ms)
{
	struct subscription_server *server = arg;

	(void)now_ms;
	send_deferred_ends(server);
	while (!list_empty(&server->congested))
		stream_wake(container_of(server->congested.next, struct stream, link));
}

static void on_peer_down(void *arg, uint64_t peer)
{
	struct subscription_server *server = arg;
	struct list lost, *l;

	/* Collect the streams first, because closing one rearranges the map. */
	list_init(&lost);
	MAP_FOREACH(slot, &server->remote) {
		struct stream *st = slot->val;

		if (st->peer == peer)
			collect_stream(&lost, st);
	}
	while ((l = list_pop(&lost)))
		stream_close(container_of(l, struct stream, link));
}

static void on_shard_added(void *arg, uint32_t shard)
{
	struct subscription_server *server = arg;

	map_init(&server->shards[shard].by_key);
	list_init(&server->shards[shard].ready);
}

/* Frees the streams without notifying their clients. */
static void release_streams(struct shard *s)
{
	struct stream *st, *next;

	MAP_FOREACH(slot, &streams_of(s)->by_key) {
		for (st = slot->val; st; st = next) {
			next = st->next;
			cold_read_cancel(&st->cold);
			list_remove(&st->link);
			free(st);
		}
	}
	map_release(&streams_of(s)->by_key);
	buf_release(&s->event_keys);
	buf_release(&streams_of(s)->datagrams);
}

static void on_close(void *arg)
{
	struct subscription_server *server = arg;
	struct list *l;

	while ((l = list_pop(&server->reads))) {
		struct read_wait *wait = container_of(l, struct read_wait, link);

		if (wait->stream->closed) /* it is in no other list */
			free(wait->stream);
		free(wait);
	}
	for (uint32_t i = 0; i < node_shard_count(server->node); i++)
		release_streams(node_shard(server->node, i));
	map_release(&server->remote);
	buf_release(&server->start_data);
	buf_release(&server->deferred_ends);
	free(server);
}

struct subscription_server *subscription_server_create(struct node *n)
{
	static const struct subsystem_ops ops = {
		.tick = on_tick,
		.leadership = on_leadership,
		.shard_added = on_shard_added,
		.fsm_events = on_fsm_events,
		.peer_down = on_peer_down,
		.worker_down = on_peer_down,
		.close = on_close,
	};
	struct subscription_server *server = xcalloc(1, sizeof *server);

	server->node = n;
	map_init(&server->remote);
	list_init(&server->congested);
	list_init(&server->reads);
	for (uint32_t i = 0; i < node_shard_count(n); i++)
		on_shard_added(server, i);
	node_register(n, &ops, server);
	node_register_worker_message(n, MSG_SUB, ROLE_GATEWAY, on_subscribe, server);
	node_register_worker_message(n, MSG_CREDIT, ROLE_GATEWAY, on_credit, server);
	node_register_worker_message(n, MSG_SUB_FLAGS, ROLE_GATEWAY, on_flags, server);
	node_register_worker_message(n, MSG_UNSUB, ROLE_GATEWAY, on_unsubscribe, server);
	node_register_worker_message(n, MSG_DATAGRAM, ROLE_GATEWAY, on_datagram, server);
	return server;
}
