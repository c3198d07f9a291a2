/* Runs many complete client devices on one event loop.
 *
 * Each device has its own WebSocket connection. A timer lets the devices send their pending
 * control messages, and lends a shared REST connection to each device that has a request for
 * the key directory. Inactive devices are polled less often. */
#include "tools/quipu-bench/e2ee_devices.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "client/messenger/messenger.h"
#include "client/uv/rest.h"
#include "client/uv/engine.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define REST_CONNECTIONS 128
#define POLL_MS 20
#define IDLE_POLL_MS 250     /* poll interval of an inactive device */
#define CLASS_SERVER_EVENT 7 /* record class of server-generated events */

struct e2ee_device {
	struct e2ee_pool *pool;
	size_t index;
	struct registered_device *registered;
	struct messenger *messenger;
	struct client *client;
	struct client_uv *os;
	bool request_pending, live, was_live;
	uint64_t next_poll_us;
};

struct rest_slot {
	struct client_rest *rest;
	struct e2ee_device *device;
};

struct e2ee_pool {
	struct e2ee_pool_config cfg;
	uv_loop_t loop;
	uv_timer_t poll_timer, wait_timer;
	char *gateways[CLIENT_GATEWAYS_MAX];
	unsigned n_gateways;
	struct e2ee_device *devices;
	struct rest_slot slots[REST_CONNECTIONS];
	size_t next; /* first device to poll, rotated for fairness */
	size_t open, live;
	uint64_t plain, lost, reconnects, key_requests;
	char last_error[160];
};

/* ---- Device events ----------------------------------------------------------------------- */

static void on_record(struct e2ee_device *dev, const struct client_record *r)
{
	struct e2ee_pool *pool = dev->pool;
	struct content *c;

	if (r->cls == CLASS_SERVER_EVENT) {
		if (r->group)
			messenger_on_group_notice(dev->messenger, r->group, r->body, r->body_len);
		else
			messenger_refresh(dev->messenger);
		return;
	}
	pool->plain += r->form == CLIENT_PLAIN;
	pool->lost += r->form == CLIENT_UNREADABLE;
	if (r->form != CLIENT_ENCRYPTED)
		return;
	c = xmalloc(sizeof *c);
	if (content_decode(c, r->body, r->body_len, NULL) == 0 && c->kind == CONTENT_TEXT) {
		const struct received_text t = {
			.from = r->from,
			.group = r->group,
			.n = r->n,
			.lamport = r->lamport,
			.device = r->device,
			.mid = r->mid,
			.text = c->text.p,
			.len = c->text.n,
		};

		pool->cfg.text(pool->cfg.arg, dev->index, &t);
	}
	free(c);
}

static void on_state(struct e2ee_device *dev, const struct client_event *ev)
{
	struct e2ee_pool *pool = dev->pool;
	bool live = ev->state == CLIENT_LIVE;

	if (live != dev->live)
		pool->live += live ? 1 : (size_t)-1;
	if (live && !dev->live)
		pool->reconnects += dev->was_live;
	dev->live = live;
	dev->was_live |= live;
	if (live)
		messenger_caught_up(dev->messenger);
	else if (ev->reason && *ev->reason)
		snprintf(pool->last_error, sizeof pool->last_error, "%s", ev->reason);
}

static void on_event(void *arg, const struct client_event *ev)
{
	struct e2ee_device *dev = arg;
	struct e2ee_pool *pool = dev->pool;

	dev->next_poll_us = 0;
	if (ev->type == CLIENT_EV_STATE)
		on_state(dev, ev);
	else if (ev->type == CLIENT_EV_RECORD)
		on_record(dev, ev->record);
	else if (ev->type == CLIENT_EV_SETTLED)
		pool->cfg.settled(pool->cfg.arg, dev->index, ev->settled->mid,
				  ev->settled->outcome == CLIENT_ACKED ? NULL :
				  ev->settled->problem		       ? ev->settled->problem :
									 "?");
}

static void on_messenger_event(void *arg, const struct messenger_event *ev)
{
	struct e2ee_device *dev = arg;
	const struct e2ee_pool_config *cfg = &dev->pool->cfg;

	if (ev->type == MESSENGER_EV_GROUP_DONE || ev->type == MESSENGER_EV_GROUP_REJECTED)
		cfg->group(cfg->arg, dev->index, ev->account, ev->reason);
	if (ev->reason)
		snprintf(dev->pool->last_error, sizeof dev->pool->last_error, "%s", ev->reason);
}

/* ---- Key directory requests -------------------------------------------------------------- */

static void on_response(void *arg, const struct client_response *response, const char *error)
{
	struct rest_slot *slot = arg;
	struct e2ee_device *dev = slot->device;
	struct e2ee_pool *pool = dev->pool;

	slot->device = NULL;
	dev->request_pending = false;
	dev->next_poll_us = 0;
	if (!response)
		snprintf(pool->last_error, sizeof pool->last_error,
			 "key directory request failed: %s", error);
	else if (response->status >= 400)
		snprintf(pool->last_error, sizeof pool->last_error,
			 "key directory request failed: HTTP status %u", response->status);
	if (response)
		messenger_on_response(dev->messenger, response->status,
				      client_response_body(response), response->length,
				      response->retry_s);
	else
		messenger_on_response(dev->messenger, 0, "", 0, 0);
	client_uv_poll(dev->os);
}

static struct rest_slot *find_free_slot(struct e2ee_pool *pool)
{
	unsigned i;

	for (i = 0; i < REST_CONNECTIONS; i++)
		if (!pool->slots[i].device && !client_rest_busy(pool->slots[i].rest))
			return &pool->slots[i];
	return NULL;
}

static void on_poll_timer(uv_timer_t *t)
{
	struct e2ee_pool *pool = t->data;
	struct rest_slot *slot = find_free_slot(pool);
	uint64_t now = clock_us(&clock_real);
	size_t k, first = pool->next;

	for (k = 0; k < pool->cfg.n; k++) {
		struct e2ee_device *dev = &pool->devices[(first + k) % pool->cfg.n];
		struct client_request r;

		if (!dev->os || now < dev->next_poll_us)
			continue;
		if (messenger_poll(dev->messenger))
			client_uv_poll(dev->os);
		if (!slot || dev->request_pending)
			continue;
		if (!messenger_next_request(dev->messenger, &r)) {
			dev->next_poll_us = now + IDLE_POLL_MS * 1000;
			continue;
		}
		r.token = dev->registered->token;
		slot->device = dev;
		dev->request_pending = true;
		pool->key_requests++;
		AN(client_rest_call(slot->rest, &r, on_response, slot));
		pool->next = dev->index + 1;
		slot = find_free_slot(pool);
	}
}

/* ---- Devices ----------------------------------------------------------------------------- */

int e2ee_pool_add(struct e2ee_pool *pool, size_t i, struct registered_device *registered,
		  struct err *e)
{
	struct e2ee_device *dev = &pool->devices[i];
	struct messenger_config x = {
		.account = registered->account,
		.device = registered->device,
		.vault = pool->cfg.vault,
		.store = &registered->mem.store,
		.clock = &clock_real,
		.rand = &rand_real,
		.event = on_messenger_event,
		.arg = dev,
	};
	struct client_config c = {
		.account = registered->account,
		.device = registered->device,
		.token = registered->token,
		.agent = "quipu-bench/1",
		.gateways = (const char *const *)pool->gateways,
		.n_gateways = pool->n_gateways,
		.clock = &clock_real,
		.rand = &rand_real,
		.store = &registered->mem.store,
		.event = on_event,
		.arg = dev,
	};
	int rv;

	AZ(dev->pool);
	dev->pool = pool;
	dev->index = i;
	dev->registered = registered;
	rv = messenger_open(&dev->messenger, &x, e);
	if (rv)
		return rv;
	c.cipher = messenger_cipher(dev->messenger);
	rv = client_open(&dev->client, &c, e);
	if (rv)
		return rv;
	messenger_attach(dev->messenger, dev->client);
	rv = client_uv_open(&dev->os, &pool->loop, dev->client, NULL, e);
	pool->open += !rv;
	return rv;
}

int e2ee_pool_create_group(struct e2ee_pool *pool, size_t i, uint64_t group,
			   const uint64_t *accounts, unsigned n, struct err *e)
{
	const struct messenger_group_request change = { .action = GROUPCHANGE_CREATE,
							.accounts = accounts,
							.n = n };

	pool->devices[i].next_poll_us = 0;
	return messenger_group_change(pool->devices[i].messenger, group, &change, e);
}

int e2ee_pool_send(struct e2ee_pool *pool, size_t i, uint64_t to, const uint8_t mid[16],
		   const void *text, size_t len, struct err *e)
{
	struct e2ee_device *dev = &pool->devices[i];
	struct content *c = xcalloc(1, sizeof *c);
	uint64_t seq;
	int rv;

	c->kind = CONTENT_TEXT;
	c->text = span_of(text, len);
	memcpy(c->mid, mid, sizeof c->mid);
	rv = messenger_send(dev->messenger, to, c, 0, &seq, e);
	free(c);
	dev->next_poll_us = 0;
	if (!rv)
		client_uv_poll(dev->os);
	return rv;
}

void e2ee_pool_get_stats(const struct e2ee_pool *pool, struct e2ee_pool_stats *stats)
{
	size_t i;

	memset(stats, 0, sizeof *stats);
	for (i = 0; i < pool->cfg.n; i++) {
		const struct messenger_counts *x;

		if (!pool->devices[i].os)
			continue;
		x = messenger_counts(pool->devices[i].messenger);
		stats->ready += messenger_ready(pool->devices[i].messenger);
		stats->waiting += messenger_pending_count(pool->devices[i].messenger);
		stats->decrypted += x->decrypted;
		stats->unreadable += x->unreadable;
		stats->retries += x->retries;
		stats->resets += x->resets;
		stats->invalid += x->invalid;
	}
	stats->live = pool->live;
	stats->plain = pool->plain;
	stats->lost = pool->lost;
	stats->reconnects = pool->reconnects;
	stats->key_requests = pool->key_requests;
	memcpy(stats->last_error, pool->last_error, sizeof stats->last_error);
}

/* ---- Event loop -------------------------------------------------------------------------- */

static void on_wait_timer(uv_timer_t *t)
{
	(void)t; /* the timer only makes uv_run() return */
}

void e2ee_pool_poll(struct e2ee_pool *pool, unsigned ms)
{
	uv_timer_start(&pool->wait_timer, on_wait_timer, ms, 0);
	uv_run(&pool->loop, UV_RUN_ONCE);
}

static void split_gateways(struct e2ee_pool *pool, const char *list)
{
	char *copy = xstrdup(list), *save, *t;

	for (t = strtok_r(copy, ",", &save); t && pool->n_gateways < CLIENT_GATEWAYS_MAX;
	     t = strtok_r(NULL, ",", &save))
		pool->gateways[pool->n_gateways++] =
			xasprintf("%s%s", strncmp(t, "ws://", 5) ? "ws://" : "", t);
	free(copy);
}

int e2ee_pool_open(struct e2ee_pool **out, const struct e2ee_pool_config *cfg, struct err *e)
{
	struct e2ee_pool *pool = xcalloc(1, sizeof *pool);
	unsigned i;
	int rv = 0;

	pool->cfg = *cfg;
	pool->devices = xcalloc(cfg->n, sizeof *pool->devices);
	split_gateways(pool, cfg->gateways);
	AZ(uv_loop_init(&pool->loop));
	AZ(uv_timer_init(&pool->loop, &pool->poll_timer));
	AZ(uv_timer_init(&pool->loop, &pool->wait_timer));
	pool->poll_timer.data = pool;
	uv_timer_start(&pool->poll_timer, on_poll_timer, POLL_MS, POLL_MS);
	for (i = 0; i < REST_CONNECTIONS && !rv; i++)
		rv = client_rest_open(&pool->slots[i].rest, &pool->loop,
				      (const char *const *)pool->gateways, pool->n_gateways, NULL,
				      e);
	*out = pool;
	return rv;
}

static void on_closed(void *arg)
{
	((struct e2ee_pool *)arg)->open--;
}

void e2ee_pool_close(struct e2ee_pool *pool)
{
	size_t i;

	if (!pool)
		return;
	uv_close((uv_handle_t *)&pool->poll_timer, NULL);
	uv_close((uv_handle_t *)&pool->wait_timer, NULL);
	for (i = 0; i < REST_CONNECTIONS; i++) {
		if (!pool->slots[i].rest)
			continue;
		pool->open++;
		client_rest_close(pool->slots[i].rest, on_closed, pool);
	}
	for (i = 0; i < pool->cfg.n; i++)
		if (pool->devices[i].os)
			client_uv_close(pool->devices[i].os, on_closed, pool);
	while (pool->open)
		uv_run(&pool->loop, UV_RUN_ONCE);
	uv_run(&pool->loop, UV_RUN_DEFAULT);
	AZ(uv_loop_close(&pool->loop));
	for (i = 0; i < pool->cfg.n; i++) {
		struct e2ee_device *dev = &pool->devices[i];

		if (!dev->pool)
			continue;
		client_free(dev->client);
		messenger_free(dev->messenger);
	}
	for (i = 0; i < pool->n_gateways; i++)
		free(pool->gateways[i]);
	free(pool->devices);
	free(pool);
}
