#include "gateway/auto_accept.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/crypto/hash.h"
#include "services/account/contact.h"

/* With `to` 0: the account has no such rules, as bare accounts of tools. */
static struct met_pair *pair_of(struct met *m, uint64_t account, uint64_t to, uint64_t *key)
{
	uint64_t pair[3] = { m->seed, account, to };

	*key = xxh3(pair, sizeof pair);
	return &m->at[*key % MET_PAIRS];
}

static bool knows(struct met *m, uint64_t account, uint64_t to, uint64_t now_ms)
{
	uint64_t key;
	const struct met_pair *p = pair_of(m, account, to, &key);

	return p->key == key && now_ms < p->until_ms;
}

static void note(struct met *m, uint64_t account, uint64_t to, uint64_t now_ms)
{
	uint64_t key;
	struct met_pair *p = pair_of(m, account, to, &key);

	p->key = key;
	p->until_ms = now_ms + MET_MS;
}

void met_forget(struct met *m, uint64_t account, uint64_t to)
{
	uint64_t key;
	struct met_pair *p;

	p = pair_of(m, account, to, &key);
	if (p->key == key)
		p->until_ms = 0;
	p = pair_of(m, account, 0, &key);
	if (p->key == key)
		p->until_ms = 0;
}

static void on_told(struct route_call *c, int status, const struct result *res)
{
	struct met *m = c->arg;

	/* The shard stored no contact for an account without settings. */
	if (status || res->status == ST_NOT_FOUND)
		met_forget(m, c->cmd.account, c->priv[0]);
	if (!status && res->status == ST_NOT_FOUND)
		note(m, c->cmd.account, 0, clock_ms(c->route->clock));
	route_put(c->route, c);
}

void met_tell(struct met *m, struct route *r, uint64_t account, uint32_t device,
	      const struct contact *x)
{
	uint64_t now_ms = clock_ms(r->clock);
	struct buf b = BUF_INIT;
	struct route_call *c;

	if (knows(m, account, 0, now_ms))
		return;
	c = route_get(r);
	if (!c)
		return;
	contact_encode(&b, x);
	c->id = c->payer = c->cmd.account = account;
	c->cb = on_told;
	c->arg = m;
	c->priv[0] = x->other;
	c->cmd.type = CMD_CONTACT;
	c->cmd.device = device;
	if (route_keep(r, c, b.data, b.len)) {
		route_put(r, c);
	} else {
		c->cmd.bytes = c->body.data;
		c->cmd.bytes_len = (uint32_t)c->body.len;
		if (x->other)
			note(m, account, x->other, now_ms);
		AZ(route_propose(r, c));
	}
	buf_release(&b);
}

void met_send(struct met *m, struct route *r, uint64_t account, uint32_t device, uint32_t epoch,
	      uint64_t to)
{
	struct contact x = { .op = CONTACT_MET, .epoch = epoch, .other = to };

	if (account != to && !knows(m, account, to, clock_ms(r->clock)))
		met_tell(m, r, account, device, &x);
}
