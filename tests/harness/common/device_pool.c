/* Opens, runs and observes the devices of a pool. registration.c gives them their accounts. */
#include "base/alloc.h"
#include "base/assert.h"
#include "tests/harness/common/device_pool.h"
#include "tools/quipu-bench/generator/report.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

int pool_check(int status, const struct quipu_error *error, struct err *e)
{
	return status ? err_set(e, ERR_INVALID, "%s", error->message) : 0;
}

/* ---- Events ------------------------------------------------------------------------------ */

static void set_online(struct pool_device *dev, bool online)
{
	if (online != dev->online)
		dev->pool->online += online ? 1 : (size_t)-1;
	dev->pool->reconnects += online && !dev->online && dev->was_online;
	dev->online = online;
	dev->was_online |= online;
}

static void count_fault(struct device_pool *pool, const char *what, const char *detail)
{
	pool->faults++;
	snprintf(pool->last_error, sizeof pool->last_error, "%s%s", what, detail);
}

static void count_message(struct pool_device *dev, const struct quipu_message *m)
{
	struct device_pool *pool = dev->pool;

	if (m->kind == QUIPU_MESSAGE_GROUP_CHANGE)
		return;
	if (m->kind == QUIPU_MESSAGE_UNDECRYPTABLE)
		count_fault(pool, "a message is undecryptable", "");
	else if (m->kind != QUIPU_MESSAGE_TEXT)
		count_fault(pool, "a message is missing, corrupt or of an unexpected kind", "");
	else if (m->author != dev->account || m->device != dev->number)
		pool->received++;
}

static void on_event(struct quipu *q, const struct quipu_event *ev, void *arg)
{
	struct pool_device *dev = arg;
	struct device_pool *pool = dev->pool;

	(void)q;
	if (ev->error && ev->error->message[0] && !pool->faults)
		snprintf(pool->last_error, sizeof pool->last_error, "%s", ev->error->message);
	if (ev->type == QUIPU_EVENT_STATE)
		set_online(dev, ev->state == QUIPU_STATE_ONLINE);
	else if (ev->type == QUIPU_EVENT_MESSAGE)
		count_message(dev, ev->message);
	else if (ev->type == QUIPU_EVENT_SETTLED &&
		 ev->message->delivery == QUIPU_DELIVERY_REJECTED)
		count_fault(pool, "a message was rejected: ", ev->message->problem);
	else if (ev->type == QUIPU_EVENT_SETTLED)
		pool->sent++;
	else if (ev->type == QUIPU_EVENT_SECURITY && ev->error &&
		 (!strcmp(ev->error->name, "unreadable") || !strcmp(ev->error->name, "alarm")))
		count_fault(pool, ev->error->message, "");
	if (pool->on_event)
		pool->on_event(pool->arg, (size_t)(dev - pool->devices), ev);
}

/* ---- Devices ----------------------------------------------------------------------------- */

int pool_open_device(struct device_pool *pool, size_t i, struct err *e)
{
	struct pool_device *dev = &pool->devices[i];
	char *directory = pool->directory ? xasprintf("%s/%zu", pool->directory, i) : NULL;
	const struct quipu_options options = {
		.directory = directory,
		.create = true,
		.gateways = (const char *const *)pool->urls,
		.n_gateways = pool->n_urls,
		.agent = "quipu-harness/1",
		.on_event = on_event,
		.arg = dev,
		.uv_loop = &pool->loop,
	};
	struct quipu_error error;
	int rv;

	AZ(dev->q);
	dev->pool = pool;
	rv = pool_check(quipu_open(&dev->q, &options, &error), &error, e);
	if (rv)
		dev->q = NULL;
	free(directory);
	return rv;
}

void pool_close_device(struct device_pool *pool, size_t i)
{
	struct pool_device *dev = &pool->devices[i];

	if (!dev->q)
		return;
	quipu_close(dev->q);
	dev->q = NULL;
	set_online(dev, false);
	dev->was_online = false;
}

int pool_send(struct device_pool *pool, size_t i, uint64_t to, const void *text, size_t size,
	      uint64_t *id, struct err *e)
{
	const struct quipu_draft draft = { .text = size ? text : "", .text_size = size };
	struct quipu_sent sent = { 0 };
	struct quipu_error error;
	int status = quipu_send(pool->devices[i].q, to, &draft, &sent, &error);

	if (id)
		*id = sent.id;
	return pool_check(status, &error, e);
}

/* ---- Event loop -------------------------------------------------------------------------- */

static void on_timer(uv_timer_t *t)
{
	uv_stop(t->loop);
}

void pool_poll(struct device_pool *pool, unsigned ms)
{
	uv_update_time(&pool->loop);
	uv_timer_start(&pool->timer, on_timer, ms, 0);
	uv_run(&pool->loop, UV_RUN_ONCE);
}

int pool_wait(struct device_pool *pool, const uint64_t *counter, uint64_t goal, const char *what,
	      struct err *e)
{
	struct stall_detector stall = { 0 };

	while (*counter < goal && !pool->faults && is_progressing(pool->o, &stall, *counter))
		pool_poll(pool, 100);
	if (*counter >= goal && !pool->faults)
		return 0;
	return err_set(e, ERR_TIMEOUT, "stopped after %" PRIu64 " of %" PRIu64 " %s: %s", *counter,
		       goal, what, pool->last_error);
}

int pool_wait_op(struct device_pool *pool, size_t i, struct quipu_op *op, struct err *e)
{
	struct stall_detector stall = { 0 };

	while (!op->finished && is_progressing(pool->o, &stall, 0))
		pool_poll(pool, 100);
	if (op->finished)
		return pool_check(op->error.code, &op->error, e);
	quipu_cancel(pool->devices[i].q, op);
	return err_set(e, ERR_TIMEOUT, "an operation of device %zu timed out: %s", i,
		       pool->last_error);
}

void pool_open(struct device_pool *pool)
{
	char *copy = xstrdup(pool->gateways ? pool->gateways : pool->o->gateways), *save, *t;

	for (t = strtok_r(copy, ",", &save); t && pool->n_urls < QUIPU_GATEWAYS_MAX;
	     t = strtok_r(NULL, ",", &save))
		pool->urls[pool->n_urls++] = xasprintf("%s%s",
						       strncmp(t, "ws://", 5) ? "ws://" : "", t);
	free(copy);
	pool->devices = xcalloc(pool->n, sizeof *pool->devices);
	AZ(uv_loop_init(&pool->loop));
	AZ(uv_timer_init(&pool->loop, &pool->timer));
}

void pool_close(struct device_pool *pool)
{
	size_t i;

	if (!pool->devices)
		return;
	for (i = 0; i < pool->n; i++)
		pool_close_device(pool, i);
	uv_close((uv_handle_t *)&pool->timer, NULL);
	uv_run(&pool->loop, UV_RUN_DEFAULT);
	AZ(uv_loop_close(&pool->loop));
	for (i = 0; i < pool->n_urls; i++)
		free(pool->urls[i]);
	free(pool->devices);
	pool->devices = NULL;
}
