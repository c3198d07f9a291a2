/* This device's keys, and the account's device list, which a primary device signs. */
#include "client/messenger/messenger_impl.h"
#include "base/alloc.h"

#include <string.h>

#define DAY_MS 86400000ull

void crypt_keep_keyring(struct crypt *x)
{
	struct buf b = BUF_INIT;

	keyring_encode(&x->keyring, &b);
	crypt_row_put(x, CRYPT_KEYRING, 0, 0, b.data, b.len);
	prim_wipe_buf(&b);
}

static void suites(struct devlist_device *d)
{
	d->suites[0] = SUITE_HYBRID;
	d->suites[1] = SUITE_CLASSIC;
}

void crypt_make_list(struct crypt *x, const struct devlist *before)
{
	struct person *p = crypt_meet(x, x->cfg.account);
	struct devlist *l = &p->list;
	struct devlist_device *d = &l->devices[0];
	uint8_t previous[SHA256_LEN] = { 0 };
	uint32_t epoch = before ? before->epoch + 1 : 1;

	if (before)
		memcpy(previous, before->hash, sizeof previous);
	memset(l, 0, sizeof *l);
	l->account = x->cfg.account;
	l->epoch = epoch;
	memcpy(l->previous, previous, sizeof l->previous);
	l->day = (uint32_t)(crypt_now_ms(x) / DAY_MS);
	memcpy(l->aik, x->aik.public, sizeof l->aik);
	l->n = 1;
	d->device = x->cfg.device;
	d->flags = DEVLIST_PRIMARY;
	memcpy(d->identity, x->self.ik.public, sizeof d->identity);
	memcpy(d->auth, x->self.auth.public, sizeof d->auth);
	suites(d);
	devlist_prove(d->proof, l->account, l->aik, d->auth, &x->self.ik);
	devlist_sign(l, &x->aik);
	p->has_list = true;
	crypt_keep_person(x, p);
}

void crypt_give_up_list(struct crypt *x)
{
	struct person *me = crypt_meet(x, x->cfg.account);

	crypt_row_put(x, CRYPT_ACCOUNT, 0, 0, NULL, 0);
	crypt_row_put(x, CRYPT_PERSON, x->cfg.account, 0, NULL, 0);
	sign_key_wipe(&x->aik);
	x->primary = me->has_list = false;
	crypt_look_up(x, x->cfg.account);
}

static void keep_identity(struct crypt *x)
{
	struct buf b = BUF_INIT;

	x->self.account = x->cfg.account;
	x->self.device = x->cfg.device;
	identity_encode(&x->self, &b);
	crypt_row_put(x, CRYPT_IDENTITY, 0, 0, b.data, b.len);
	prim_wipe_buf(&b);
}

/* The first device of an account, as far as it knows. */
static void make_account(struct crypt *x)
{
	sign_key_make(&x->aik, x->cfg.rand);
	x->primary = true;
	crypt_row_put(x, CRYPT_ACCOUNT, 0, 0, x->aik.secret, SIGN_SEED_LEN);
	crypt_make_list(x, NULL);
}

/* On a list by somebody else: what it signs is followed from here on. */
static int join_account(struct crypt *x, const struct crypt_grant *g, struct err *e)
{
	struct person *me = crypt_meet(x, x->cfg.account);
	int rv;

	crypt_row_put(x, CRYPT_STATE_KEY, 0, 0, g->state_key, 32);
	rv = crypt_take_list(x, me, g->list, g->list_len);
	return rv ? err_set(e, ERR_SIGNATURE, "a device list without this device") : 0;
}

int crypt_adopt(const struct crypt_config *cfg, const struct identity *id,
		const struct crypt_grant *g, struct err *e)
{
	struct crypt *x = xcalloc(1, sizeof *x);
	int rv = 0;

	prim_init();
	x->cfg = *cfg;
	keyrows_init(&x->rows);
	map_init(&x->people);
	keyring_init(&x->keyring);
	x->self = *id;
	keep_identity(x);
	if (g)
		rv = join_account(x, g, e);
	else
		make_account(x);
	if (!rv)
		rv = cfg->store->ops->sync(cfg->store, e);
	crypt_free(x);
	return rv;
}

void crypt_sign_refresh(const struct crypt *x, const uint8_t present[32], const uint8_t next[32],
			uint8_t signature[64])
{
	struct buf b = BUF_INIT;

	sign_u64(&b, x->cfg.account);
	sign_u32(&b, x->cfg.device);
	buf_put(&b, present, 32);
	buf_put(&b, next, 32);
	sign_make(signature, SIGN_REFRESH, b.data, b.len, &x->self.auth);
	prim_wipe_buf(&b);
}

const struct identity *crypt_identity(const struct crypt *x)
{
	return &x->self;
}

int crypt_load_own(struct crypt *x, struct err *e)
{
	struct buf b = BUF_INIT;
	int rv = crypt_row_get(x, CRYPT_IDENTITY, 0, 0, &b);

	if (rv == ERR_NOT_FOUND) {
		identity_make(&x->self, SUITES_ALL, x->cfg.rand);
		keep_identity(x);
		make_account(x);
		return 0;
	}
	if (!rv)
		rv = identity_decode(&x->self, b.data, b.len, e);
	else
		err_set(e, rv, "the key store is sealed with another key than this one");
	prim_wipe_buf(&b);
	if (!rv && crypt_row_get(x, CRYPT_ACCOUNT, 0, 0, &b) == 0 && b.len == SIGN_SEED_LEN) {
		sign_key_from_seed(&x->aik, b.data);
		x->primary = true;
	}
	prim_wipe_buf(&b);
	if (!rv && crypt_row_get(x, CRYPT_KEYRING, 0, 0, &b) == 0)
		rv = keyring_decode(&x->keyring, b.data, b.len, e);
	prim_wipe_buf(&b);
	if (!rv && crypt_row_get(x, CRYPT_PUBLISHED, 0, 0, &b) == 0 && b.len == 4)
		x->published = get_u32(b.data);
	buf_release(&b);
	return rv;
}

/* ---- one device more, or less ---------------------------------------------- */

/* Sign what `l` has become, as the one that follows ours. */
static int next_list(struct crypt *x, struct person *me, struct devlist *l, struct err *e)
{
	l->epoch++;
	l->succeeds = false;
	memcpy(l->previous, me->list.hash, sizeof l->previous);
	l->day = (uint32_t)(crypt_now_ms(x) / DAY_MS);
	devlist_sign(l, &x->aik);
	if (devlist_verify(l, e))
		return ERR_SIGNATURE;
	me->list = *l;
	me->renew = me->gone = 0;
	crypt_past_forget(me);
	crypt_keep_person(x, me);
	return x->cfg.store->ops->sync(x->cfg.store, e);
}

/* Never the one that signs. */
static void leave_out(const struct crypt *x, struct devlist *l, unsigned which)
{
	unsigned i, n = 0;

	for (i = 0; i < l->n; i++)
		if (!(which >> i & 1) || l->devices[i].device == x->cfg.device)
			l->devices[n++] = l->devices[i];
	memset(&l->devices[n], 0, (l->n - n) * sizeof *l->devices);
	l->n = n;
}

void crypt_drop_removed(struct crypt *x)
{
	struct person *me = crypt_meet(x, x->cfg.account);
	struct devlist l = me->list;

	leave_out(x, &l, me->gone);
	if (l.n == me->list.n)
		me->gone = 0;
	else if (next_list(x, me, &l, NULL) == 0)
		crypt_tell(x, CRYPT_EV_DEVICES, me->account, NULL);
}

void crypt_devices_are(struct crypt *x, const uint32_t *devices, unsigned n)
{
	struct person *me = crypt_meet(x, x->cfg.account);
	unsigned i, there = 0;

	for (i = 0; i < n; i++)
		there |= crypt_bit(me, devices[i]);
	me->gone = me->has_list ? ((1u << me->list.n) - 1) & ~there : 0;
}

int crypt_list_device(struct crypt *x, uint32_t device, const uint8_t ik[32],
		      const uint8_t auth[32], const uint8_t proof[64], struct err *e)
{
	struct person *me = crypt_meet(x, x->cfg.account);
	struct devlist l = me->list;
	struct devlist_device *d;

	if (!x->primary || !me->has_list)
		return err_set(e, ERR_PERM, "this device does not make the account's lists");
	if (devlist_device(&l, device))
		return 0;
	leave_out(x, &l, me->gone);
	if (l.n == DEVLIST_DEVICES_MAX)
		return err_set(e, ERR_FULL, "an account has at most %u devices",
			       DEVLIST_DEVICES_MAX);
	d = &l.devices[l.n];
	memset(d, 0, sizeof *d);
	d->device = device; /* numbers only rise: it is the last one */
	memcpy(d->identity, ik, sizeof d->identity);
	memcpy(d->auth, auth, sizeof d->auth);
	memcpy(d->proof, proof, sizeof d->proof);
	suites(d);
	l.n++;
	return next_list(x, me, &l, e);
}

int crypt_unlist_device(struct crypt *x, uint32_t device, struct err *e)
{
	struct person *me = crypt_meet(x, x->cfg.account);
	struct devlist l = me->list;

	if (!x->primary || !me->has_list || device == x->cfg.device)
		return err_set(e, ERR_PERM,
			       "this device cannot take that one off the account's "
			       "list");
	if (!devlist_device(&l, device))
		return 0;
	leave_out(x, &l, me->gone | crypt_bit(me, device));
	return next_list(x, me, &l, e);
}

void crypt_own_list(const struct crypt *x, struct buf *out)
{
	const struct person *me = crypt_find(x, x->cfg.account);

	if (me && me->has_list)
		devlist_encode(out, &me->list);
}

void crypt_state_key(struct crypt *x, uint8_t key[32])
{
	struct buf b = BUF_INIT;

	if (crypt_row_get(x, CRYPT_STATE_KEY, 0, 0, &b) || b.len != 32) {
		rand_fill(x->cfg.rand, key, 32);
		crypt_row_put(x, CRYPT_STATE_KEY, 0, 0, key, 32);
		x->cfg.store->ops->sync(x->cfg.store, NULL);
	} else {
		memcpy(key, b.data, 32);
	}
	prim_wipe_buf(&b);
}
