/* Whom we know: an account's identity, pinned at first sight, and its signed device list,
 * which only that identity can change (e2ee.md 4). */
#include "base/alloc.h"
#include "client/messenger/groups.h"

#include <stdlib.h>
#include <string.h>

#define ROW_VERSION 1
#define DAY_MS 86400000ull

struct person *crypt_find(const struct crypt *x, uint64_t account)
{
	return map_get(&x->people, account);
}

struct person *crypt_meet(struct crypt *x, uint64_t account)
{
	struct person *p = crypt_find(x, account);

	if (p)
		return p;
	p = xcalloc(1, sizeof *p);
	p->account = account;
	map_put(&x->people, account, p);
	return p;
}

void crypt_keep_person(struct crypt *x, const struct person *p)
{
	struct buf b = BUF_INIT;

	buf_u8(&b, ROW_VERSION);
	buf_u8(&b, p->flags);
	buf_u32(&b, p->reset_day);
	buf_u8(&b, p->resets);
	devlist_encode(&b, &p->list);
	crypt_row_put(x, CRYPT_PERSON, p->account, 0, b.data, b.len);
	buf_release(&b);
}

int crypt_load_person(struct crypt *x, uint64_t account)
{
	struct person *p = crypt_meet(x, account);
	struct buf b = BUF_INIT;
	int rv = crypt_row_get(x, CRYPT_PERSON, account, 0, &b);

	if (!rv && (b.len < 7 || b.data[0] != ROW_VERSION))
		rv = ERR_VERSION;
	if (!rv) {
		p->flags = b.data[1];
		p->reset_day = get_u32(b.data + 2);
		p->resets = b.data[6];
		rv = devlist_decode(&p->list, b.data + 7, b.len - 7, NULL);
	}
	p->has_list = rv == 0;
	p->refused = true; /* where it is unproven, the server may say better now */
	buf_release(&b);
	return rv;
}

/* ---- lists ---------------------------------------------------------------- */

static void taken(struct crypt *x, struct person *p, const struct devlist *l)
{
	p->list = *l;
	p->has_list = true;
	p->renew = p->gone = 0;
	crypt_past_forget(p);
	crypt_keep_person(x, p);
}

static bool lists_us(const struct crypt *x, const struct devlist *l)
{
	const struct devlist_device *d = devlist_device(l, x->cfg.device);

	return d && memcmp(d->identity, x->self.ik.public, sizeof d->identity) == 0;
}

int crypt_take_list(struct crypt *x, struct person *p, const void *bytes, size_t n)
{
	struct devlist l;
	struct err e;
	enum devlist_step step;

	if (devlist_decode(&l, bytes, n, &e) || devlist_verify(&l, &e) || l.account != p->account) {
		crypt_tell(x, CRYPT_EV_ALARM, p->account,
			   "a device list that its account "
			   "did not sign");
		return ERR_SIGNATURE;
	}
	/* From before we were on it: who answers lags, or has not got the newest yet. */
	if (p->account == x->cfg.account && p->has_list &&
	    devlist_follows(&p->list, &l) == DEVLIST_OLDER)
		return 0;
	/* Ours: the proof in it is by our own key and names the account identity, so nobody
	 * else can have put us on a list. */
	if (p->account == x->cfg.account && !lists_us(x, &l) && x->succeeding) {
		crypt_make_list(x, &l);
		return 0;
	}
	if (p->account == x->cfg.account && !lists_us(x, &l)) {
		x->unlisted = true;
		crypt_tell(x, CRYPT_EV_UNLISTED, p->account, NULL);
		return ERR_NOT_FOUND;
	}
	if (!p->has_list) {
		taken(x, p, &l);
		if (p->account == x->cfg.account)
			x->unlisted = false;
		else
			crypt_tell(x, CRYPT_EV_NEW, p->account, NULL);
		return 0;
	}
	step = devlist_follows(&p->list, &l);
	/* The pinned identity vouches for a later list even when those in between were not
	 * shown; a new identity is an event and not a step that can be missed. */
	if (step == DEVLIST_GAP && memcmp(l.aik, p->list.aik, sizeof l.aik) == 0)
		step = DEVLIST_NEXT;
	else if (step == DEVLIST_GAP)
		step = DEVLIST_REPLACED;
	switch (step) {
	case DEVLIST_SAME:
		return 0;
	case DEVLIST_NEXT:
		taken(x, p, &l);
		if (p->account == x->cfg.account && x->primary)
			crypt_tell(x, CRYPT_EV_ALARM, p->account,
				   "a device list of your own "
				   "account that this device did not make: somebody else has "
				   "its identity key");
		else
			crypt_tell(x, CRYPT_EV_DEVICES, p->account, NULL);
		return 0;
	case DEVLIST_SUCCEEDED:
	case DEVLIST_REPLACED:
		if (p->account == x->cfg.account)
			break; /* nobody takes our account from us by a list */
		if (step == DEVLIST_REPLACED)
			MAP_FOREACH(slot, &x->rooms)
				room_revoke_keys(x, slot->val, p->account);
		p->flags |= PERSON_CHANGED;
		taken(x, p, &l);
		crypt_tell(x, CRYPT_EV_IDENTITY, p->account,
			   step == DEVLIST_SUCCEEDED ? "signed by the identity before" : NULL);
		return 0;
	case DEVLIST_OLDER:
		/* A follower that lags, perhaps: what we know counts. */
		return 0;
	default:
		break;
	}
	crypt_tell(x, CRYPT_EV_ALARM, p->account, devlist_step_name(step));
	return ERR_SIGNATURE;
}

unsigned crypt_bit(const struct person *p, uint32_t device)
{
	const struct devlist_device *d = p->has_list ? devlist_device(&p->list, device) : NULL;

	return d ? 1u << (d - p->list.devices) : 0;
}

bool crypt_has_readers(const struct crypt *x, const struct person *p)
{
	unsigned all = p->has_list ? (1u << p->list.n) - 1 : 0;

	if (p->account == x->cfg.account)
		all &= ~crypt_bit(p, x->cfg.device);
	return all & ~p->gone;
}

void crypt_peer(struct peer *out, uint64_t account, const struct devlist_device *d)
{
	unsigned i;

	out->account = account;
	out->device = d->device;
	out->suites = 0;
	for (i = 0; i < DEVLIST_SUITES_MAX && d->suites[i]; i++)
		if (d->suites[i] < 32)
			out->suites |= 1u << d->suites[i];
	memcpy(out->ik, d->identity, sizeof out->ik);
}

/* ---- sessions ------------------------------------------------------------- */

int crypt_sessions_get(const struct crypt *x, uint64_t account, uint32_t device, struct sessions *s)
{
	struct buf b = BUF_INIT;
	int rv = crypt_row_get(x, CRYPT_SESSIONS, account, device, &b);

	sessions_init(s);
	if (rv == 0)
		rv = sessions_decode(s, b.data, b.len, NULL);
	else if (rv == ERR_NOT_FOUND)
		rv = 0;
	prim_wipe_buf(&b);
	return rv;
}

void crypt_sessions_put(struct crypt *x, uint64_t account, uint32_t device,
			const struct sessions *s)
{
	struct buf b = BUF_INIT;

	sessions_encode(s, &b);
	crypt_row_put(x, CRYPT_SESSIONS, account, device, b.data, b.len);
	prim_wipe_buf(&b);
}

bool crypt_may_reset(struct crypt *x, struct person *p)
{
	uint32_t day = (uint32_t)(crypt_now_ms(x) / DAY_MS);

	if (p->reset_day != day) {
		p->reset_day = day;
		p->resets = 0;
	}
	if (p->resets >= CRYPT_RESETS_MAX)
		return false;
	p->resets++;
	if (p->has_list)
		crypt_keep_person(x, p);
	return true;
}

/* ---- what the user sees and says ------------------------------------------ */

void crypt_person(const struct crypt *x, uint64_t account, struct crypt_person *out)
{
	const struct person *p = crypt_find(x, account);
	unsigned i;

	memset(out, 0, sizeof *out);
	out->unproven = p && p->flags & PERSON_UNPROVEN;
	if (!p || !p->has_list)
		return;
	out->known = true;
	out->verified = p->flags & PERSON_VERIFIED;
	out->changed = p->flags & PERSON_CHANGED;
	memcpy(out->aik, p->list.aik, sizeof out->aik);
	out->epoch = p->list.epoch;
	out->devices = p->list.n;
	for (i = 0; i < p->list.n; i++) {
		out->device[i].device = p->list.devices[i].device;
		memcpy(out->device[i].ik, p->list.devices[i].identity, 32);
		out->device[i].primary = p->list.devices[i].flags & DEVLIST_PRIMARY;
	}
}

int crypt_accept(struct crypt *x, uint64_t account, bool verified, struct err *e)
{
	struct person *p = crypt_find(x, account);

	if (!p || !p->has_list)
		return err_set(e, ERR_NOT_FOUND,
			       "the identity of that account was never "
			       "seen");
	p->flags = (uint8_t)((p->flags & PERSON_UNPROVEN) | (verified ? PERSON_VERIFIED : 0));
	crypt_keep_person(x, p);
	return x->cfg.store->ops->sync(x->cfg.store, e);
}

void crypt_look_up(struct crypt *x, uint64_t account)
{
	struct person *p = crypt_meet(x, account);

	p->want_list = true;
	p->tries = 0;
}

bool crypt_unlisted(const struct crypt *x)
{
	return x->unlisted;
}

int crypt_has_keys(const struct crypt *x, uint64_t account)
{
	const struct person *p = crypt_find(x, account);

	return !p ? -1 : p->has_list ? 1 : p->absent ? 0 : -1;
}
