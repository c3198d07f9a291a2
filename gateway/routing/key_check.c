/* Tracks whether this process has the keys that the cluster uses. */
#include "gateway/routing/key_check.h"
#include "base/codec/big_endian.h"
#include "base/proto/keylog.h"
#include "base/server/logf.h"

#include <inttypes.h>

#define QUERY_INTERVAL_MS 5000

uint64_t key_check_id(const uint8_t public_key[32])
{
	return get_be64(public_key) | 1;
}

static bool differs(uint64_t own, uint64_t recorded)
{
	return own && recorded && own != recorded;
}

/* A recorded ID is never removed, so a response without one may just be late. */
static void update_id(const char *file, uint64_t own, uint64_t *known, uint64_t recorded)
{
	if (!recorded || recorded == *known)
		return;
	*known = recorded;
	if (differs(own, recorded))
		log_event(LOG_ERROR, "wrong_key", "file=%s id=%016" PRIx64 " expected=%016" PRIx64,
			  file, own, recorded);
}

void key_check_update(struct key_check *k, const struct keys_ids *recorded)
{
	update_id("log.key", k->own.log, &k->recorded.log, recorded->log);
	update_id("number.key", k->own.number, &k->recorded.number, recorded->number);
}

static void on_ids_loaded(void *arg, const struct keys_log_get_ids_response *res)
{
	struct key_check *k = arg;

	k->querying = false;
	if (!res->status)
		key_check_update(k, &res->recorded);
}

void key_check_tick(struct key_check *k, struct router *router)
{
	uint64_t now_ms = clock_ms(router->clock);
	struct router_call *c;

	if (!k->own.log || k->querying || now_ms < k->next_query_ms || !(c = router_alloc(router)))
		return;
	k->querying = true;
	k->next_query_ms = now_ms + QUERY_INTERVAL_MS;
	c->arg = k;
	c->shard = KEYLOG_SHARD;
	router_start(router, c,
		     keys_log_get_ids(&(struct keys_log_get_ids_request){}, on_ids_loaded));
}

bool key_check_passed(const struct key_check *k)
{
	return k->own.log == k->recorded.log &&
	       (!k->own.number || k->own.number == k->recorded.number);
}

struct wrong_key key_check_wrong_key(const struct key_check *k)
{
	if (differs(k->own.log, k->recorded.log))
		return (struct wrong_key){ "log.key", k->own.log };
	if (differs(k->own.number, k->recorded.number))
		return (struct wrong_key){ "number.key", k->own.number };
	return (struct wrong_key){ 0 };
}
