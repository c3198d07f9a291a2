/* Resumes the log readers that wait for the disk, in groups: one per after_loads() barrier. */
#include "base/alloc.h"
#include "base/server/metric.h"
#include "consensus/runtime/cold_read.h"
#include "consensus/runtime/loop.h"
#include "consensus/runtime/node_core.h"

#include <stdlib.h>

#define ATTEMPTS_MAX 64

/* The suspended readers of an event loop. */
struct cold_read_queue {
	struct list loading; /* resumed when `barrier` completes */
	struct list later;   /* suspended after `barrier` was submitted */
	struct disk_work barrier;
	bool submitted;
	struct list remote; /* waiting for the bucket */
	struct tier_cache *cache;
};

struct cold_read_queue *cold_read_queue_create(struct node *n)
{
	static const struct subsystem_ops ops = { .close = free };
	struct cold_read_queue *q = xcalloc(1, sizeof *q);

	list_init(&q->loading);
	list_init(&q->later);
	list_init(&q->remote);
	node_register(n, &ops, q);
	return q;
}

void cold_read_init(struct cold_read *r, struct node *n, void (*resume)(struct cold_read *r))
{
	*r = (struct cold_read){ .node = n, .resume = resume };
	list_init(&r->link);
}

static void on_loaded(struct disk_work *w);

static void submit_barrier(struct node *n)
{
	struct cold_read_queue *q = node_modules(n)->cold_read_queue;
	struct list *link;

	if (q->submitted || list_empty(&q->later))
		return;
	while ((link = list_pop(&q->later)))
		list_append(&q->loading, link);
	q->submitted = true;
	q->barrier = (struct disk_work){ .done = on_loaded, .arg = n };
	node_loop(n)->helper_jobs++; /* a shutdown waits for it */
	node_env(n)->disk->ops->after_loads(node_env(n)->disk, &q->barrier);
}

static void on_loaded(struct disk_work *w)
{
	struct node *n = w->arg;
	struct cold_read_queue *q = node_modules(n)->cold_read_queue;
	struct list *link;

	node_work_finished(n);
	if (node_is_halted(n))
		return;
	while ((link = list_pop(&q->loading))) {
		struct cold_read *r = container_of(link, struct cold_read, link);

		r->resume(r);
	}
	q->submitted = false;
	submit_barrier(n);
	node_request_poll(n);
}

bool cold_read_may_suspend(const struct cold_read *r)
{
	return r->attempts < ATTEMPTS_MAX && !node_is_stopping(r->node);
}

bool cold_read_suspend(struct cold_read *r, int status)
{
	if (status != ERR_AGAIN) {
		r->attempts = 0;
		return false;
	}
	r->attempts++;
	metric_add(M_DEFERRED_READS, 1);
	list_remove(&r->link);
	list_append(&node_modules(r->node)->cold_read_queue->later, &r->link);
	submit_barrier(r->node);
	return true;
}

void cold_read_set_cache(struct node *n, struct tier_cache *cache)
{
	node_modules(n)->cold_read_queue->cache = cache;
}

void cold_read_begin(struct cold_read *r, struct store *store)
{
	struct tier_cache *cache = node_modules(r->node)->cold_read_queue->cache;

	tier_cache_take_miss(cache);
	store_set_tier_cache(store, cache);
	store_set_nonblocking(store, cold_read_may_suspend(r));
}

bool cold_read_end(struct cold_read *r, struct store *store, int status)
{
	struct cold_read_queue *q = node_modules(r->node)->cold_read_queue;

	store_set_tier_cache(store, NULL);
	store_set_nonblocking(store, false);
	r->block_id = status == ERR_AGAIN ? tier_cache_take_miss(q->cache) : 0;
	if (!r->block_id) {
		r->remote_since_ms = 0;
		return cold_read_suspend(r, status);
	}
	if (!r->remote_since_ms)
		r->remote_since_ms = node_now_ms(r->node);
	list_remove(&r->link);
	list_append(&q->remote, &r->link);
	return true;
}

void cold_read_resume_remote(struct node *n, uint64_t block_id)
{
	struct list due, *link;

	list_init(&due);
	LIST_FOREACH_SAFE(it, &node_modules(n)->cold_read_queue->remote) {
		if (block_id && container_of(it, struct cold_read, link)->block_id != block_id)
			continue;
		list_remove(it);
		list_append(&due, it);
		node_request_poll(n);
	}
	while ((link = list_pop(&due))) {
		struct cold_read *r = container_of(link, struct cold_read, link);

		r->resume(r);
	}
}

void cold_read_cancel_all(struct node *n)
{
	struct cold_read_queue *q = node_modules(n)->cold_read_queue;

	while (list_pop(&q->loading) || list_pop(&q->later) || list_pop(&q->remote))
		;
}
