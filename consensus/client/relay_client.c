/* The end of a relay (relay.h) through which an event loop without a node reaches the shards.
 *
 * A full request queue refuses new calls. It still accepts one cancellation for each call or
 * subscription that it has accepted earlier. Updates of subscriptions must not be lost either, so
 * they are merged until the queue has room. */
#include "base/alloc.h"
#include "base/cluster/slot.h"
#include "base/list.h"
#include "base/map.h"
#include "base/minmax.h"
#include "base/server/metric.h"
#include "consensus/client/relay_impl.h"

#include <stdlib.h>
#include <string.h>

struct relay_client {
	struct clock clock;
	struct relay_channel channel;
	struct shard_client *shards;
	struct map subscriptions; /* by ID; those that were sent to the server */
	struct list refused_calls, refused_subscriptions; /* their callbacks are due */
	struct list updated;  /* subscriptions whose update waits for room in the queue */
	struct list poll_end; /* marks the end of the refusals that a poll reports */
	uint64_t last_id;
	struct relay_view view;
	uint16_t slots[SLOT_COUNT];
	uint32_t n_used,
		n_free; /* indexes of `calls` that were ever used, and that are free again */
	uint32_t free_indexes[SHARD_CLIENT_CALLS_MAX];
	struct shard_call *calls[SHARD_CLIENT_CALLS_MAX];
};

/* Stored in shard_call.priv. */
struct call_state {
	struct list link; /* must be first */
	uint64_t id;	  /* 0 if the call was refused */
};
static_assert(sizeof(struct call_state) <= sizeof(((struct shard_call *)0)->priv),
	      "call_state fits");

/* Stored in shard_subscription.priv. */
struct sub_state {
	struct list link; /* must be first */
	struct relay_update update;
};
static_assert(sizeof(struct sub_state) <= sizeof(((struct shard_subscription *)0)->priv),
	      "sub_state fits");

static struct call_state *call_state(struct shard_call *call)
{
	return (struct call_state *)(void *)call->priv;
}

static struct sub_state *sub_state(struct shard_subscription *sub)
{
	return (struct sub_state *)(void *)sub->priv;
}

/* ---- Requests ---- */

static bool queue_is_full(const struct relay_client *c)
{
	return batch_queue_backlog(c->channel.requests) >= c->channel.config.backlog_max;
}

/* Retries of refused calls take all room as soon as it appears. New subscriptions have a higher
 * limit, or no device could connect or resume for as long as an overload lasts. */
static bool admit_request(const struct relay_client *c, enum relay_request_type type)
{
	size_t limit = c->channel.config.backlog_max * (type == RELAY_SUBSCRIBE ? 2 : 1);

	if (batch_queue_backlog(c->channel.requests) < limit)
		return c->view.can_route;
	metric_add(M_LOOP_REQUESTS_REFUSED, 1);
	return false;
}

void relay_call(struct relay_client *c, enum relay_request_type type, uint32_t shard,
		const void *request, size_t len, struct shard_call *call)
{
	struct relay_request head = { .shard = shard,
				      .deferral = call->deferral,
				      .trace = call->trace };
	struct call_state *state = call_state(call);
	uint32_t index;

	if (c->n_used - c->n_free == SHARD_CLIENT_CALLS_MAX || !admit_request(c, type)) {
		state->id = 0;
		list_append(&c->refused_calls, &state->link);
		return;
	}
	index = c->n_free ? c->free_indexes[--c->n_free] : c->n_used++;
	c->calls[index] = call;
	state->id = head.id = ++c->last_id * SHARD_CLIENT_CALLS_MAX + index;
	batch_queue_put(c->channel.requests, type, &head, sizeof head, request, len);
}

/* Returns NULL if no call with this ID is in flight. */
static struct shard_call *remove_call(struct relay_client *c, uint64_t id)
{
	uint32_t index = (uint32_t)(id % SHARD_CLIENT_CALLS_MAX);
	struct shard_call *call = c->calls[index];

	if (!call || call_state(call)->id != id)
		return NULL;
	c->calls[index] = NULL;
	c->free_indexes[c->n_free++] = index;
	return call;
}

void relay_cancel(struct relay_client *c, struct shard_call *call)
{
	uint64_t id = call_state(call)->id;

	if (remove_call(c, id))
		batch_queue_put(c->channel.requests, RELAY_CANCEL, &id, sizeof id, NULL, 0);
	else
		list_remove(&call_state(call)->link);
}

void relay_subscribe(struct relay_client *c, uint32_t shard, struct shard_subscription *sub)
{
	const struct relay_subscribe head = { ++c->last_id, shard, *sub };
	struct sub_state *state = sub_state(sub);

	state->update = (struct relay_update){ .id = head.id };
	if (!admit_request(c, RELAY_SUBSCRIBE)) {
		list_append(&c->refused_subscriptions, &state->link);
		return;
	}
	list_init(&state->link);
	map_put(&c->subscriptions, head.id, sub);
	batch_queue_put(c->channel.requests, RELAY_SUBSCRIBE, &head, sizeof head, NULL, 0);
}

/* Returns true if the subscription was sent to the server. */
static bool remove_subscription(struct relay_client *c, struct shard_subscription *sub)
{
	list_remove(&sub_state(sub)->link);
	return map_del(&c->subscriptions, sub_state(sub)->update.id);
}

void relay_unsubscribe(struct relay_client *c, struct shard_subscription *sub)
{
	uint64_t id = sub_state(sub)->update.id;

	if (remove_subscription(c, sub))
		batch_queue_put(c->channel.requests, RELAY_UNSUBSCRIBE, &id, sizeof id, NULL, 0);
}

static void send_update(struct relay_client *c, struct shard_subscription *sub)
{
	struct sub_state *state = sub_state(sub);

	if (!list_empty(&state->link)) /* refused, or already waiting */
		return;
	if (queue_is_full(c)) {
		list_append(&c->updated, &state->link);
		return;
	}
	state->update.window = sub->window;
	batch_queue_put(c->channel.requests, RELAY_UPDATE, &state->update, sizeof state->update,
			NULL, 0);
	state->update.confirms_hold = false;
}

void relay_credit(struct relay_client *c, struct shard_subscription *sub, uint64_t acked)
{
	sub_state(sub)->update.acked = max_u64(sub_state(sub)->update.acked, acked);
	send_update(c, sub);
}

void relay_pause(struct relay_client *c, struct shard_subscription *sub, bool paused)
{
	sub_state(sub)->update.paused = paused;
	send_update(c, sub);
}

void relay_set_flags(struct relay_client *c, struct shard_subscription *sub, uint8_t flags)
{
	sub_state(sub)->update.flags = flags;
	send_update(c, sub);
}

void relay_send_datagram(struct relay_client *c, uint32_t shard, const uint8_t *data, size_t len)
{
	if (admit_request(c, RELAY_SEND_DATAGRAM))
		batch_queue_put(c->channel.requests, RELAY_SEND_DATAGRAM, &shard, sizeof shard,
				data, len);
}

void relay_client_flush(struct relay_client *c)
{
	struct list *l;

	while (batch_queue_flush(c->channel.requests) && !list_empty(&c->updated))
		while (!queue_is_full(c) && (l = list_pop(&c->updated)))
			send_update(c, container_of(l, struct shard_subscription, priv));
	if (!list_empty(&c->refused_calls) || !list_empty(&c->refused_subscriptions))
		c->channel.config.client.wake(c->channel.config.client.arg);
}

/* ---- Responses ---- */

static struct fsm_result result_of(const struct batch_message *m)
{
	struct fsm_result result = ((const struct relay_result *)m->head)->result;

	result.data = m->data;
	return result;
}

static void complete_call(struct relay_client *c, const struct batch_message *m)
{
	const struct relay_result *head = m->head;
	struct shard_call *call = remove_call(c, head->id);
	struct fsm_result result = result_of(m);

	if (call)
		call->cb(call, head->status, head->status ? NULL : &result);
}

static void deliver_to_subscription(struct relay_client *c, const struct batch_message *m)
{
	struct shard_subscription *sub = map_get(&c->subscriptions, *(const uint64_t *)m->head);
	struct cursor data = cursor_of(m->data, m->len);
	struct fsm_result start;
	struct record record;

	if (!sub)
		return;
	switch (m->type) {
	case RELAY_START:
		start = result_of(m);
		sub->start(sub, &start);
		break;
	case RELAY_RECORD:
		if (!record_get_wire(&record, &data)) {
			sub->record(sub, &record);
			break;
		}
		relay_unsubscribe(c, sub);
		sub->end(sub, ERR_UNAVAILABLE);
		break;
	case RELAY_PAGE_END:
		sub->flush(sub);
		break;
	case RELAY_DATAGRAM:
		if (sub->datagram)
			sub->datagram(sub, m->data, m->len);
		break;
	case RELAY_HOLD:
		sub_state(sub)->update.confirms_hold = true;
		send_update(c, sub);
		break;
	case RELAY_END:
		remove_subscription(c, sub);
		sub->end(sub, ((const struct relay_result *)m->head)->status);
		break;
	}
}

static void on_response(void *arg, const struct batch_message *m)
{
	struct relay_client *c = arg;

	if (m->type == RELAY_RESULT) {
		complete_call(c, m);
	} else if (m->type == RELAY_VIEW) {
		memcpy(&c->view, m->head, sizeof c->view);
		memcpy(c->slots, m->data, m->len);
	} else {
		deliver_to_subscription(c, m);
	}
}

/* Requests that the callbacks start, and that are refused again, wait for the next poll. */
static void report_refusals(struct relay_client *c)
{
	struct list *end = &c->poll_end, *l;

	list_append(&c->refused_calls, end);
	while ((l = list_pop(&c->refused_calls)) != end) {
		struct shard_call *call = container_of(l, struct shard_call, priv);

		call->cb(call, ERR_BUSY, NULL);
	}
	list_append(&c->refused_subscriptions, end);
	while ((l = list_pop(&c->refused_subscriptions)) != end) {
		struct shard_subscription *sub = container_of(l, struct shard_subscription, priv);

		sub->end(sub, ERR_UNAVAILABLE);
	}
}

void relay_client_poll(struct relay_client *c)
{
	batch_queue_consume(c->channel.responses, on_response, c);
	report_refusals(c);
}

/* ---- The copy of the node's state ---- */

const struct relay_view *relay_view(const struct relay_client *c)
{
	return &c->view;
}

uint32_t relay_shard_of(const struct relay_client *c, uint64_t key)
{
	return c->slots[slot_of_key(key)];
}

static uint64_t read_monotonic(struct clock *clock)
{
	return clock_us(container_of(clock, struct relay_client, clock)->channel.system_clock);
}

static uint64_t read_wall(struct clock *clock)
{
	const struct relay_view *view = &container_of(clock, struct relay_client, clock)->view;

	return clock_ms(clock) + (uint64_t)view->wall_offset_ms;
}

static uint64_t read_expiry(struct clock *clock)
{
	const struct relay_view *view = &container_of(clock, struct relay_client, clock)->view;

	return view->has_expiry ? clock_ms(clock) + (uint64_t)view->expiry_offset_ms : 0;
}

/* ---- Lifecycle ---- */

struct relay_client *relay_client_new(struct relay_server *server)
{
	struct relay_client *c = xcalloc(1, sizeof *c);

	c->clock = (struct clock){ read_monotonic, read_wall, read_expiry };
	c->channel = relay_server_channel(server);
	c->shards = shard_client_new_relayed(c);
	list_init(&c->refused_calls);
	list_init(&c->refused_subscriptions);
	list_init(&c->updated);
	relay_server_flush(server); /* sends the first view */
	relay_client_poll(c);
	return c;
}

void relay_client_free(struct relay_client *c)
{
	shard_client_free(c->shards);
	map_release(&c->subscriptions);
	free(c);
}

struct shard_client *relay_client_shards(struct relay_client *c)
{
	return c->shards;
}

struct clock *relay_client_clock(struct relay_client *c)
{
	return &c->clock;
}
