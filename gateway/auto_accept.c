/* Proposes automatic contact updates, and suppresses repeats with a direct-mapped cache. */
#include "gateway/auto_accept.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/crypto/hash.h"
#include "services/account/contact.h"

/* An entry with `to` = 0 records that the account has no contact settings and needs no updates.
 * Accounts created by admin tools are an example. */
static struct met_pair *find_slot(struct met *m, uint64_t account, uint64_t to, uint64_t *key)
{
	uint64_t pair[3] = { m->seed, account, to };

	*key = xxh3(pair, sizeof pair);
	return &m->at[*key % MET_PAIRS];
}

static bool is_cached(struct met *m, uint64_t account, uint64_t to, uint64_t now_ms)
{
	uint64_t key;
	const struct met_pair *p = find_slot(m, account, to, &key);

	return p->key == key && now_ms < p->until_ms;
}

static void cache_pair(struct met *m, uint64_t account, uint64_t to, uint64_t now_ms)
{
	uint64_t key;
	struct met_pair *p = find_slot(m, account, to, &key);

	p->key = key;
	p->until_ms = now_ms + MET_MS;
}

void met_forget(struct met *m, uint64_t account, uint64_t to)
{
	uint64_t key;
	struct met_pair *p;

	p = find_slot(m, account, to, &key);
	if (p->key == key)
		p->until_ms = 0;
	p = find_slot(m, account, 0, &key);
	if (p->key == key)
		p->until_ms = 0;
}

static void on_applied(struct route_call *c, int status, const struct result *res)
{
	struct met *m = c->arg;

	/* The shard stored no contact for an account without settings. */
	if (status || res->status == ST_NOT_FOUND)
		met_forget(m, c->cmd.account, c->priv[0]);
	if (!status && res->status == ST_NOT_FOUND)
		cache_pair(m, c->cmd.account, 0, clock_ms(c->route->clock));
	route_put(c->route, c);
}

void met_tell(struct met *m, struct route *r, uint64_t account, uint32_t device,
	      const struct contact *update)
{
	uint64_t now_ms = clock_ms(r->clock);
	struct buf b = BUF_INIT;
	struct route_call *c;

	if (is_cached(m, account, 0, now_ms))
		return;
	c = route_get(r);
	if (!c)
		return;
	contact_encode(&b, update);
	c->id = c->payer = c->cmd.account = account;
	c->cb = on_applied;
	c->arg = m;
	c->priv[0] = update->other;
	c->cmd.type = CMD_CONTACT;
	c->cmd.device = device;
	if (route_keep(r, c, b.data, b.len)) {
		route_put(r, c);
	} else {
		c->cmd.bytes = c->body.data;
		c->cmd.bytes_len = (uint32_t)c->body.len;
		if (update->other)
			cache_pair(m, account, update->other, now_ms);
		AZ(route_propose(r, c));
	}
	buf_release(&b);
}

void met_send(struct met *m, struct route *r, uint64_t account, uint32_t device, uint32_t epoch,
	      uint64_t to)
{
	struct contact update = { .op = CONTACT_MET, .epoch = epoch, .other = to };

	if (account != to && !is_cached(m, account, to, clock_ms(r->clock)))
		met_tell(m, r, account, device, &update);
}
