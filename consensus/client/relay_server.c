/* The node's end of a relay (relay.h), which serves the shard requests of another event loop. It
 * repeats each request on the node's shard client, and queues whatever the callbacks receive.
 *
 * A subscription is held (paused) after HOLD_BYTES of records, or after any record while the queue
 * is full, until the client has consumed those records. One large inbox therefore cannot delay the
 * responses of other sessions, and a slow reader's pause takes effect in time. Records from a
 * remote leader keep arriving during a hold. At a backlog of OVERFLOW_FACTOR times its limit,
 * their subscription ends, and the subscriber starts again from its next record. */
#include "base/alloc.h"
#include "base/cluster/slot.h"
#include "base/map.h"
#include "base/server/metric.h"
#include "consensus/client/relay_impl.h"
#include "consensus/client/rpc.h"
#include "consensus/cluster/slot_table.h"
#include "consensus/cluster/time_sync.h"
#include "consensus/runtime/subsystem.h"

#include <stdlib.h>

#define HOLD_BYTES (256u << 10)
#define OVERFLOW_FACTOR 4
#define CLOCK_TOLERANCE_MS 2 /* rounding error of a clock offset */

struct relay_server {
	struct relay_channel channel;
	struct shard_client *upstream;
	struct relayed_call *calls; /* SHARD_CLIENT_CALLS_MAX of them */
	uint64_t n_used;	    /* the remaining calls have never been touched */
	struct map subscriptions;   /* by ID */
	struct relay_view view;	    /* as last sent; shard_count is 0 before the first */
	struct buf scratch;
	bool blocked; /* the last flush found no free slot */
};

struct relayed_call {
	struct shard_call call;
	uint64_t id; /* 0 unless the call is in flight */
	bool is_query;
};

struct relayed_subscription {
	struct shard_subscription sub;
	struct relay_update state;
	uint32_t bytes; /* of records since the last hold */
	bool held;
};

static bool queue_is_full(const struct relay_server *s)
{
	if (batch_queue_backlog(s->channel.responses) < s->channel.config.backlog_max)
		return false;
	metric_add(M_LOOP_RESPONSES_DELAYED, 1);
	return true;
}

static void put_result(struct relay_server *s, enum relay_response_type type, uint64_t id,
		       int status, const struct fsm_result *r)
{
	struct relay_result head = { .id = id, .status = status };

	if (!status && r)
		head.result = *r;
	batch_queue_put(s->channel.responses, type, &head, sizeof head, head.result.data,
			head.result.len);
}

/* ---- Calls ---- */

/* The result of a command is always queued, because the command has been applied. The client
 * limits the number of calls. */
static void on_result(struct shard_call *call, int status, const struct fsm_result *r)
{
	struct relayed_call *c = container_of(call, struct relayed_call, call);
	struct relay_server *s = call->arg;

	if (c->is_query && r && r->len && queue_is_full(s))
		status = ERR_BUSY;
	put_result(s, RELAY_RESULT, c->id, status, r);
	c->id = 0;
}

static void start_call(struct relay_server *s, const struct batch_message *m)
{
	const struct relay_request *head = m->head;
	struct relayed_call *c = &s->calls[head->id % SHARD_CLIENT_CALLS_MAX];

	AZ(c->id);
	c->call = (struct shard_call){
		.cb = on_result, .arg = s, .trace = head->trace, .deferral = head->deferral
	};
	c->id = head->id;
	c->is_query = m->type == RELAY_QUERY;
	s->n_used += c == &s->calls[s->n_used];
	if (c->is_query)
		shard_client_query(s->upstream, head->shard, m->data, m->len, &c->call);
	else
		shard_client_propose(s->upstream, head->shard, m->data, m->len, &c->call);
}

static void cancel_call(struct relay_server *s, uint64_t id)
{
	struct relayed_call *c = &s->calls[id % SHARD_CLIENT_CALLS_MAX];

	if (c->id)
		shard_client_cancel(s->upstream, &c->call);
	c->id = 0;
}

/* ---- Subscriptions ---- */

static struct relayed_subscription *relayed(struct shard_subscription *sub)
{
	return container_of(sub, struct relayed_subscription, sub);
}

static void put_event(struct shard_subscription *sub, enum relay_response_type type,
		      const void *data, size_t len)
{
	struct relay_server *s = sub->arg;
	uint64_t id = relayed(sub)->state.id;

	batch_queue_put(s->channel.responses, type, &id, sizeof id, data, len);
}

static void on_start(struct shard_subscription *sub, const struct fsm_result *result)
{
	put_result(sub->arg, RELAY_START, relayed(sub)->state.id, 0, result);
}

static void on_end(struct shard_subscription *sub, int status)
{
	struct relay_server *s = sub->arg;
	uint64_t id = relayed(sub)->state.id;

	put_result(s, RELAY_END, id, status, NULL);
	free(map_del(&s->subscriptions, id));
}

/* Returns true if it has freed the subscription. */
static bool end_on_overflow(struct shard_subscription *sub)
{
	struct relay_server *s = sub->arg;

	if (batch_queue_backlog(s->channel.responses) <
	    OVERFLOW_FACTOR * s->channel.config.backlog_max)
		return false;
	shard_client_unsubscribe(s->upstream, sub);
	on_end(sub, ERR_UNAVAILABLE);
	return true;
}

static void on_record(struct shard_subscription *sub, const struct record *record)
{
	struct relayed_subscription *r = relayed(sub);
	struct relay_server *s = sub->arg;

	if (end_on_overflow(sub))
		return;
	buf_clear(&s->scratch);
	record_put_wire(&s->scratch, record);
	put_event(sub, RELAY_RECORD, s->scratch.data, s->scratch.len);
	r->bytes += (uint32_t)s->scratch.len;
	if (r->held || (r->bytes < HOLD_BYTES && !queue_is_full(s)))
		return;
	r->held = true;
	r->bytes = 0;
	put_event(sub, RELAY_HOLD, NULL, 0);
	shard_client_pause(s->upstream, sub, true);
}

static void on_page_end(struct shard_subscription *sub)
{
	put_event(sub, RELAY_PAGE_END, NULL, 0);
}

static void on_datagram(struct shard_subscription *sub, const uint8_t *data, size_t len)
{
	if (!end_on_overflow(sub))
		put_event(sub, RELAY_DATAGRAM, data, len);
}

static void start_subscription(struct relay_server *s, const struct relay_subscribe *head)
{
	struct relayed_subscription *r = xcalloc(1, sizeof *r);

	r->state.id = head->id;
	r->sub = head->parameters;
	r->sub.start = on_start;
	r->sub.record = on_record;
	r->sub.flush = on_page_end;
	r->sub.end = on_end;
	r->sub.datagram = on_datagram;
	r->sub.arg = s;
	map_put(&s->subscriptions, head->id, r);
	shard_client_subscribe(s->upstream, head->shard, &r->sub);
}

static void update_subscription(struct relay_server *s, const struct relay_update *update)
{
	struct relayed_subscription *r = map_get(&s->subscriptions, update->id);
	bool was_paused;

	if (!r)
		return;
	was_paused = r->held || r->state.paused;
	if (update->confirms_hold)
		r->held = false;
	if (update->acked != r->state.acked || update->window != r->sub.window)
		shard_client_credit(s->upstream, &r->sub, update->acked, update->window);
	if (was_paused != (r->held || update->paused))
		shard_client_pause(s->upstream, &r->sub, !was_paused);
	if (update->flags != r->state.flags)
		shard_client_set_flags(s->upstream, &r->sub, update->flags);
	r->state = *update;
}

static void cancel_subscription(struct relay_server *s, struct relayed_subscription *r)
{
	if (r)
		shard_client_unsubscribe(s->upstream, &r->sub);
	free(r);
}

/* ---- The copy of the node's state ---- */

static struct relay_view current_view(const struct relay_server *s)
{
	struct node *n = shard_client_node(s->upstream);
	uint64_t wall_ms = clock_wall_ms(node_clock(n)), expiry_ms = clock_expiry_ms(node_clock(n));
	uint64_t now_ms = node_now_ms(n); /* read last, so that a delay cannot advance expiry */

	return (struct relay_view){
		.wall_offset_ms = (int64_t)(wall_ms - now_ms),
		.expiry_offset_ms = expiry_ms ? (int64_t)(expiry_ms - now_ms) : 0,
		.has_expiry = expiry_ms != 0,
		.initial_shard_count = shard_client_initial_shard_count(s->upstream),
		.shard_count = shard_client_shard_count(s->upstream),
		.slot_epoch = slot_table_epoch(n),
		.cluster_epoch = shard_client_epoch(s->upstream),
		.feature_level = shard_client_feature_level(s->upstream),
		.can_route = shard_client_can_route(s->upstream),
	};
}

static void send_view_if_changed(struct relay_server *s)
{
	const struct relay_view now = current_view(s), *old = &s->view;
	bool new_table = now.slot_epoch != old->slot_epoch || now.shard_count != old->shard_count;

	if (!new_table && now.cluster_epoch == old->cluster_epoch &&
	    now.feature_level == old->feature_level && now.can_route == old->can_route &&
	    now.has_expiry == old->has_expiry &&
	    llabs(now.wall_offset_ms - old->wall_offset_ms) <= CLOCK_TOLERANCE_MS &&
	    llabs(now.expiry_offset_ms - old->expiry_offset_ms) <= CLOCK_TOLERANCE_MS)
		return;
	s->view = now;
	buf_clear(&s->scratch);
	for (uint32_t slot = 0; new_table && slot < SLOT_COUNT; slot++)
		buf_u16(&s->scratch,
			(uint16_t)slot_table_lookup(shard_client_node(s->upstream), slot));
	batch_queue_put(s->channel.responses, RELAY_VIEW, &now, sizeof now, s->scratch.data,
			s->scratch.len);
}

/* ---- Event loop ---- */

static void on_request(void *arg, const struct batch_message *m)
{
	struct relay_server *s = arg;

	switch ((enum relay_request_type)m->type) {
	case RELAY_PROPOSE:
	case RELAY_QUERY:
		start_call(s, m);
		break;
	case RELAY_CANCEL:
		cancel_call(s, *(const uint64_t *)m->head);
		break;
	case RELAY_SUBSCRIBE:
		start_subscription(s, m->head);
		break;
	case RELAY_UPDATE:
		update_subscription(s, m->head);
		break;
	case RELAY_UNSUBSCRIBE:
		cancel_subscription(s, map_del(&s->subscriptions, *(const uint64_t *)m->head));
		break;
	case RELAY_SEND_DATAGRAM:
		shard_client_send_datagram(s->upstream, *(const uint32_t *)m->head, m->data,
					   m->len);
		break;
	}
}

void relay_server_poll(struct relay_server *s)
{
	batch_queue_consume(s->channel.requests, on_request, s);
}

void relay_server_flush(struct relay_server *s)
{
	/* Views must not accumulate while the client is stalled. */
	if (s->blocked && !batch_queue_flush(s->channel.responses))
		return;
	send_view_if_changed(s);
	s->blocked = !batch_queue_flush(s->channel.responses);
}

struct relay_server *relay_server_new(struct shard_client *upstream,
				      const struct relay_config *config)
{
	struct relay_server *s = xcalloc(1, sizeof *s);

	s->upstream = upstream;
	s->calls = xcalloc(SHARD_CLIENT_CALLS_MAX, sizeof *s->calls);
	s->channel = (struct relay_channel){
		.config = *config,
		.requests = batch_queue_new(config->client, config->server),
		.responses = batch_queue_new(config->server, config->client),
		.system_clock = node_env(shard_client_node(upstream))->clock,
	};
	batch_queue_measure(s->channel.requests, s->channel.system_clock, M_STAGE_REQUEST_QUEUE);
	batch_queue_measure(s->channel.responses, s->channel.system_clock, M_STAGE_RESPONSE_QUEUE);
	return s;
}

struct relay_channel relay_server_channel(const struct relay_server *s)
{
	return s->channel;
}

void relay_server_free(struct relay_server *s)
{
	for (uint64_t index = 0; index < s->n_used; index++)
		cancel_call(s, index);
	MAP_FOREACH(slot, &s->subscriptions)
		cancel_subscription(s, slot->val);
	free(s->calls);
	map_release(&s->subscriptions);
	batch_queue_free(s->channel.requests);
	batch_queue_free(s->channel.responses);
	buf_release(&s->scratch);
	free(s);
}
