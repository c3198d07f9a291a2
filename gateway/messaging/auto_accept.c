/* Accepts the recipient of a message with the accept flag as a contact of the sender, so that a
 * reply is not treated as a message request. The gateway proposes this update to the sender's shard
 * on a best-effort basis. A direct-mapped cache of recent (sender, recipient) pairs avoids one
 * update per message. */
#include "base/alloc.h"
#include "base/crypto/hash.h"
#include "base/minmax.h"
#include "base/server/metric.h"
#include "gateway/messaging/auto_accept.h"
#include "services/contact/contact.h"

struct auto_accept {
	uint64_t seed, n_entries;
	struct auto_accept_entry {
		_Atomic uint64_t key;	     /* seeded hash of the pair */
		_Atomic uint64_t expires_ms; /* monotonic */
	} entries[];
};

struct auto_accept *auto_accept_new(uint64_t entries, uint64_t seed)
{
	uint64_t n = max_u64(entries, AUTO_ACCEPT_ENTRIES_MIN);
	struct auto_accept *cache = xcalloc(1, sizeof *cache + n * sizeof cache->entries[0]);

	cache->seed = seed;
	cache->n_entries = n;
	return cache;
}

/* An entry with `to` = 0 records that the account has no contact settings and needs no updates.
 * Accounts created by admin tools are an example. */
static struct auto_accept_entry *find_slot(struct auto_accept *cache, uint64_t account, uint64_t to,
					   uint64_t *key)
{
	uint64_t pair[3] = { cache->seed, account, to };

	*key = xxh3(pair, sizeof pair);
	return &cache->entries[*key % cache->n_entries];
}

static bool is_cached(struct auto_accept *cache, uint64_t account, uint64_t to, uint64_t now_ms)
{
	uint64_t key;
	const struct auto_accept_entry *p = find_slot(cache, account, to, &key);

	return p->key == key && now_ms < p->expires_ms;
}

static void cache_pair(struct auto_accept *cache, uint64_t account, uint64_t to, uint64_t now_ms)
{
	uint64_t key;
	struct auto_accept_entry *p = find_slot(cache, account, to, &key);

	p->key = key;
	p->expires_ms = now_ms + AUTO_ACCEPT_TTL_MS;
}

void auto_accept_invalidate(struct auto_accept *cache, uint64_t account, uint64_t to)
{
	uint64_t key;
	struct auto_accept_entry *p;

	p = find_slot(cache, account, to, &key);
	if (p->key == key)
		p->expires_ms = 0;
	p = find_slot(cache, account, 0, &key);
	if (p->key == key)
		p->expires_ms = 0;
}

struct pending_update {
	uint64_t other; /* the account to accept, or 0 */
};

static void on_applied(struct router_call *c, int status, const struct fsm_result *res)
{
	struct auto_accept *cache = c->arg;

	/* ST_NOT_FOUND means that the account has no settings, so no contact was stored. */
	if (status || res->status == ST_NOT_FOUND)
		auto_accept_invalidate(cache, c->cmd.account,
				       ROUTER_STATE(c, pending_update)->other);
	if (!status && res->status == ST_NOT_FOUND)
		cache_pair(cache, c->cmd.account, 0, clock_ms(c->router->clock));
	router_free(c->router, c);
}

static void propose_update(struct auto_accept *cache, struct router *r, uint64_t account,
			   uint64_t other, struct op_call op)
{
	struct router_call *c = router_alloc(r);

	if (!c)
		return;
	c->payer = account;
	c->cb = on_applied;
	/* An accepted recipient may request the profile at once. The last-seen time is private. */
	router_defer(c, other ? DEFER_UNTIL_READ : DEFER_FULLY);
	c->arg = cache;
	ROUTER_STATE(c, pending_update)->other = other;
	if (router_start(r, c, op))
		router_free(r, c);
	else if (other)
		cache_pair(cache, account, other, clock_ms(r->clock));
}

void auto_accept_mark_seen(struct auto_accept *cache, struct router *r, struct caller caller)
{
	struct contact_mark_seen_request req = { caller };

	if (!is_cached(cache, caller.account, 0, clock_ms(r->clock)))
		propose_update(cache, r, caller.account, 0, contact_mark_seen(&req, NULL));
}

void auto_accept_recipient(struct auto_accept *cache, struct router *r, uint64_t account,
			   uint32_t device, uint32_t epoch, uint64_t to)
{
	struct contact_auto_accept_request req = { { account, device, epoch }, .other = to };
	uint64_t now_ms = clock_ms(r->clock);
	bool hit;

	if (account == to)
		return;
	hit = is_cached(cache, account, to, now_ms) || is_cached(cache, account, 0, now_ms);
	metric_add(hit ? M_AUTO_ACCEPT_CACHE_HITS : M_AUTO_ACCEPT_CACHE_MISSES, 1);
	if (!hit)
		propose_update(cache, r, account, to, contact_auto_accept(&req, NULL));
}
