/* Calls to the key directory: which one is due, and what its answer changes.  In this
 * order, as each needs the one before:
 *
 *	PUT  /v1/devices/list        our first list; or one that we have changed
 *	GET  /v1/keys/count          how many of our prekeys are left
 *	PUT  /v1/keys                those that the server may not have
 *	GET  /v1/transparency/search lists that somebody waits for, with their proofs
 *	GET  /v1/keys/{account}?from= all lists of somebody, back to the first
 *	POST /v1/keys/{account}/take prekeys for devices that we have no session with
 *	GET  /v1/transparency/consistency what somebody says of our log
 *	GET, POST /v1/groups/...     changes of groups
 *
 * A call that fails is made again later, with patience.  All of them may be repeated: a
 * take has a key, with which the same prekeys are given again. */
#include "base/alloc.h"
#include "client/messenger/groups.h"
#include "client/messenger/directory.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define TEND_EVERY_US (86400ull * 1000000)

static uint64_t now_us(const struct crypt *x)
{
	return clock_us(x->cfg.clock);
}

static uint64_t patience(struct crypt *x, unsigned tries, uint64_t retry_s)
{
	uint64_t ms = (uint64_t)CRYPT_RETRY_MIN_MS << (tries < 8 ? tries : 8);

	if (ms > CRYPT_RETRY_MAX_MS)
		ms = CRYPT_RETRY_MAX_MS;
	ms = ms / 2 + rand_below(x->cfg.rand, ms / 2 + 1);
	if (retry_s && retry_s < 3600 && ms < retry_s * 1000)
		ms = retry_s * 1000;
	return now_us(x) + ms * 1000;
}

/* ---- what is due ---------------------------------------------------------- */

/* Devices of p that we cannot write to, or not for long any more. */
static unsigned lacking(struct crypt *x, struct person *p, uint32_t *devices)
{
	unsigned i, n = 0;

	for (i = 0; p->has_list && i < p->list.n; i++) {
		const struct devlist_device *d = &p->list.devices[i];
		struct sessions s;
		struct peer peer;

		if ((p->account == x->cfg.account && d->device == x->cfg.device) ||
		    p->gone >> i & 1)
			continue;
		crypt_peer(&peer, p->account, d);
		if (crypt_sessions_get(x, p->account, d->device, &s))
			sessions_init(&s);
		if (p->renew >> i & 1 ||
		    sessions_need(&s, &x->self, &peer, crypt_now_ms(x)) != SESSIONS_READY)
			devices[n++] = d->device;
		sessions_release(&s);
	}
	return n;
}

static enum call due_of(struct crypt *x, struct person *p)
{
	uint32_t devices[DEVLIST_DEVICES_MAX];
	unsigned n, i;

	if (now_us(x) < p->retry_us)
		return CALL_NONE;
	if (p->want_list)
		return CALL_LIST;
	if (p->want_past)
		return CALL_PAST;
	if (crypt_log_due(x, p))
		return CALL_GROWTH;
	if (!p->want_keys)
		return CALL_NONE;
	n = lacking(x, p, devices);
	if (n == 0) {
		/* A letter of theirs brought the session meanwhile: who waits may go. */
		p->want_keys = false;
		if (x->client)
			client_keys_ready(x->client, p->account == x->cfg.account ? 0 : p->account);
		return CALL_NONE;
	}
	buf_clear(&x->body);
	directory_take(&x->body, devices, n);
	x->call_devices = 0;
	for (i = 0; i < n; i++)
		x->call_devices |= crypt_bit(p, devices[i]);
	return CALL_TAKE;
}

/* Only of a device that makes lists. */
static bool list_due(struct crypt *x)
{
	const struct person *me = crypt_find(x, x->cfg.account);
	struct buf list = BUF_INIT;

	if (!x->primary || !me || !me->has_list)
		return false;
	if (me->gone && x->published == me->list.epoch)
		crypt_drop_removed(x);
	if (x->published >= me->list.epoch)
		return false;
	devlist_encode(&list, &me->list);
	buf_clear(&x->body);
	directory_put_list(&x->body, &list);
	x->call_last = me->list.epoch;
	buf_release(&list);
	return true;
}

static bool keys_due(struct crypt *x)
{
	struct prekeys *k;
	struct buf b = BUF_INIT;

	if (now_us(x) >= x->tend_us) {
		x->tend_us = now_us(x) + TEND_EVERY_US;
		x->publish_due = true;
		crypt_log_watch(x);
		if (keyring_tend(&x->keyring, x->self.suites, &x->left, crypt_now_ms(x),
				 x->cfg.rand))
			crypt_keep_keyring(x);
	}
	if (!x->publish_due)
		return false;
	k = xmalloc(sizeof *k);
	x->call_last = keyring_publish(&x->keyring, &x->self, k);
	if (x->call_last) {
		prekeys_encode(&b, k);
		buf_clear(&x->body);
		directory_put_keys(&x->body, &b);
		buf_release(&b);
	} else {
		x->publish_due = false;
		if (!x->ready)
			crypt_tell(x, CRYPT_EV_READY, x->cfg.account, NULL);
		x->ready = true;
	}
	free(k);
	return x->call_last != 0;
}

static enum call own_due(struct crypt *x)
{
	if (now_us(x) < x->own_retry_us)
		return CALL_NONE;
	if (list_due(x))
		return CALL_PUT_LIST;
	if (x->unlisted || x->succeeding)
		return CALL_NONE;
	if (!x->counted)
		return CALL_COUNT;
	return keys_due(x) ? CALL_PUT_KEYS : CALL_NONE;
}

bool crypt_wants(struct crypt *x, struct request *r)
{
	static const char *const method[] = { "",    "GET",  "POST", "PUT", "PUT", "GET",
					      "GET", "POST", "GET",  "GET", "GET" };

	if (x->call != CALL_NONE)
		return false;
	x->call_account = x->cfg.account;
	x->call = own_due(x);
	if (x->call == CALL_NONE) {
		MAP_FOREACH(slot, &x->people) {
			struct person *p = slot->val;

			x->call = due_of(x, p);
			x->call_account = p->account;
			if (x->call != CALL_NONE)
				break;
		}
	}
	if (x->call == CALL_NONE) {
		MAP_FOREACH(slot, &x->rooms) {
			struct room *room = slot->val;

			x->call = room_due(x, room);
			x->call_account = room->group;
			if (x->call != CALL_NONE)
				break;
		}
	}
	if (x->call == CALL_NONE)
		return false;
	/* The private halves are ours for good before the public ones leave. */
	if (x->cfg.store->ops->sync(x->cfg.store, NULL)) {
		x->call = CALL_NONE;
		return false;
	}
	memset(r, 0, sizeof *r);
	r->method = method[x->call];
	r->path = x->path;
	switch (x->call) {
	case CALL_PUT_LIST:
		snprintf(x->path, sizeof x->path, "/v1/devices/list");
		break;
	case CALL_PUT_KEYS:
		snprintf(x->path, sizeof x->path, "/v1/keys");
		break;
	case CALL_CHANGES:
	case CALL_CHANGE:
	case CALL_BODY:
		break; /* room_due() has said it */
	case CALL_COUNT:
		snprintf(x->path, sizeof x->path, "/v1/keys/count");
		break;
	case CALL_PAST:
		snprintf(x->path, sizeof x->path, "/v1/keys/%016" PRIx64 "?from=%u",
			 x->call_account, crypt_past_next(crypt_find(x, x->call_account)));
		break;
	case CALL_GROWTH:
		crypt_log_growth_path(x, crypt_find(x, x->call_account), x->path, sizeof x->path);
		break;
	case CALL_TAKE: {
		struct person *p = crypt_find(x, x->call_account);

		if (prim_is_zero(p->token, sizeof p->token))
			rand_fill(x->cfg.rand, p->token, sizeof p->token);
		snprintf(x->key, sizeof x->key, "%016" PRIx64, get_be64(p->token));
		r->idempotency_key = x->key;
		snprintf(x->path, sizeof x->path, "/v1/keys/%016" PRIx64 "/take", x->call_account);
		break;
	}
	default:
		crypt_log_path(x, x->call_account, x->path, sizeof x->path);
		break;
	}
	if (strcmp(r->method, "GET") != 0) {
		r->body = x->body.data;
		r->body_len = x->body.len;
	}
	return true;
}

/* ---- answers -------------------------------------------------------------- */

struct answered {
	struct crypt *x;
	struct person *p;
	int rv;
	unsigned n;
	unsigned there; /* bits as in person.gone: devices that the server has */
};

static void on_list(void *arg, const void *p, size_t n)
{
	struct answered *a = arg;

	a->n++;
	if (a->rv == 0)
		a->rv = crypt_take_list(a->x, a->p, p, n);
}

static void on_bundle(void *arg, const void *bytes, size_t n)
{
	struct answered *a = arg;
	struct crypt *x = a->x;
	const struct devlist_device *d;
	struct prekey_bundle *b = xmalloc(sizeof *b);
	struct sessions s;
	struct peer peer;
	struct err e;

	if (prekey_bundle_decode(b, bytes, n, &e) == 0 &&
	    (d = devlist_device(&a->p->list, b->device))) {
		a->there |= crypt_bit(a->p, b->device);
		crypt_peer(&peer, a->p->account, d);
		if (crypt_sessions_get(x, a->p->account, d->device, &s))
			sessions_init(&s);
		if (sessions_begin(&s, &x->self, &peer, b, crypt_now_ms(x), x->cfg.rand, &e) == 0) {
			crypt_sessions_put(x, a->p->account, d->device, &s);
			a->p->renew &= ~crypt_bit(a->p, b->device);
			a->n++;
		} else {
			crypt_tell(x, CRYPT_EV_ALARM, a->p->account, e.msg);
		}
		sessions_release(&s);
	}
	free(b);
}

/* What waits for this person may go on: with keys, or to be refused. */
static void go_on(struct crypt *x, struct person *p)
{
	p->tries = 0;
	p->retry_us = 0;
	if (!x->client)
		return;
	/* Our own list is part of every parcel. */
	client_keys_ready(x->client, p->account == x->cfg.account ? 0 : p->account);
}

/* A directory that is away is waited for, as every gateway is.  But who is refused again
 * and again is refused: nothing waits for ever. */
static void later(struct crypt *x, struct person *p, unsigned status, uint64_t retry_s)
{
	bool away = status == 0 || status >= 500 || status == 429 || status == 401;

	p->retry_us = patience(x, p->tries, retry_s);
	if (!away || p->tries < 8) /* its longest pause */
		p->tries++;
	if (away || p->tries < CRYPT_TRIES_MAX)
		return;
	p->absent = !p->has_list;
	p->barren = p->has_list;
	p->want_list = p->want_keys = p->want_past = false;
	go_on(x, p);
}

static void answer_list(struct crypt *x, struct person *p, unsigned status, const char *body,
			size_t n)
{
	struct answered a = { .x = x, .p = p };

	if (!x->log.none && !crypt_log_answer(x, p, status, body, n))
		return; /* want_list stands: the same without a proof */
	p->want_list = false;
	if (x->log.none)
		p->refused = false; /* who was unproven is that still */
	if (!x->log.none) {
		/* It was judged. */
	} else if (status == 200 && directory_lists(body, n, on_list, &a) == 0 && a.n) {
		p->absent = false;
	} else {
		/* An account without keys, or none at all: they look the same. */
		p->absent = !p->has_list;
	}
	crypt_tell(x, CRYPT_EV_LOOKED_UP, p->account, NULL);
	crypt_open_waiting(x, p->account);
	go_on(x, p);
}

static void on_past(void *arg, const void *bytes, size_t n)
{
	struct answered *a = arg;

	a->n++;
	if (a->rv == 0 && !crypt_past_take(a->p, bytes, n)) {
		a->rv = ERR_SIGNATURE;
		crypt_tell(a->x, CRYPT_EV_ALARM, a->p->account,
			   "older device lists that are "
			   "not of its history");
	}
}

/* A page of them. */
static void answer_past(struct crypt *x, struct person *p, const char *body, size_t n)
{
	struct answered a = { .x = x, .p = p };
	uint32_t before;

	if (!p->want_past)
		return; /* forgotten meanwhile, with the list that they led to */
	before = crypt_past_next(p);
	if (directory_lists(body, n, on_past, &a) || crypt_past_next(p) == before)
		later(x, p, 409, 0); /* who answers lags behind */
	else
		p->tries = 0;
}

/* Who was asked for, and neither gives a key nor lacks one, was removed.  True: there is
 * such a one. */
static bool find_gone(struct answered *a, const char *body, size_t n)
{
	uint32_t empty[DEVLIST_DEVICES_MAX], epoch;
	unsigned n_empty, i, gone;

	if (directory_empty(body, n, &epoch, empty, &n_empty) || epoch != a->p->list.epoch)
		return false;
	for (i = 0; i < n_empty; i++)
		a->there |= crypt_bit(a->p, empty[i]);
	gone = a->x->call_devices & ~a->there;
	a->p->gone |= gone;
	return gone;
}

static void answer_take(struct crypt *x, struct person *p, const char *body, size_t n)
{
	struct answered a = { .x = x, .p = p };

	memset(p->token, 0, sizeof p->token);
	directory_bundles(body, n, on_bundle, &a);
	p->want_keys = false;
	if (find_gone(&a, body, n) || a.n) {
		p->barren = false;
		go_on(x, p);
		return;
	}
	/* A device that is listed and has published nothing yet; or the list is another by
	 * now. */
	p->want_list = p->want_keys = true;
	later(x, p, 409, 0);
}

static void answer_own(struct crypt *x, enum call call, unsigned status, const char *body, size_t n,
		       uint64_t retry_s)
{
	struct person *me = crypt_meet(x, x->cfg.account);

	/* The account has lists.  Where it was registered anew, all their devices are gone
	 * and ours follows the last one; else this device is to be linked. */
	if (call == CALL_PUT_LIST && (status == 409 || status == 403) && !x->published) {
		if (x->succeeding) {
			x->succeeding = false;
			crypt_give_up_list(x);
		} else {
			x->succeeding = true;
			me->has_list = false;
			crypt_look_up(x, x->cfg.account);
		}
		return;
	}
	if (status < 200 || status > 299) {
		x->own_retry_us = patience(x, x->own_tries++, retry_s);
		return;
	}
	x->own_tries = 0;
	if (call == CALL_PUT_LIST) {
		uint8_t epoch[4];

		x->succeeding = false;
		/* There may be a newer one by now. */
		x->published = x->call_last;
		put_u32(epoch, x->published);
		crypt_row_put(x, CRYPT_PUBLISHED, 0, 0, epoch, sizeof epoch);
		go_on(x, me);
	} else if (call == CALL_COUNT) {
		x->counted = directory_count(body, n, &x->left.one_time, &x->left.kem) == 0;
		if (!x->counted)
			x->own_retry_us = patience(x, x->own_tries++, 0);
	} else {
		keyring_published(&x->keyring, x->call_last, crypt_now_ms(x));
		crypt_keep_keyring(x);
	}
}

static void answer_room(struct crypt *x, enum call call, unsigned status, const char *body,
			size_t n, uint64_t retry_s)
{
	struct room *r = room_find(x, x->call_account);

	if (status == 0 || status >= 500 || status == 429 || status == 401) {
		r->retry_us = patience(x, r->tries, retry_s);
		r->tries += r->tries < 8;
	} else {
		room_answer(x, call, r, status, body, n);
	}
}

void crypt_answer(struct crypt *x, unsigned status, const char *body, size_t n, uint64_t retry_s)
{
	struct person *p = crypt_find(x, x->call_account);
	enum call call = x->call;

	x->call = CALL_NONE;
	if (call == CALL_CHANGES || call == CALL_CHANGE || call == CALL_BODY)
		answer_room(x, call, status, body, n, retry_s);
	else if (call == CALL_PAST && status == 200)
		answer_past(x, p, body, n);
	else if (call == CALL_GROWTH)
		crypt_log_grown(x, p, status, body, n);
	else if (call == CALL_PAST)
		later(x, p, status, retry_s);
	else if (call >= CALL_PUT_LIST)
		answer_own(x, call, status, body, n, retry_s);
	else if (call == CALL_LIST && (status == 200 || status == 404))
		answer_list(x, p, status, body, n);
	else if (call == CALL_TAKE && status == 200)
		answer_take(x, p, body, n);
	else
		later(x, p, status, retry_s);
	x->cfg.store->ops->sync(x->cfg.store, NULL);
}

/* ---- time ----------------------------------------------------------------- */

uint64_t crypt_deadline_us(const struct crypt *x)
{
	uint64_t at = x->own_retry_us > now_us(x) ? x->own_retry_us : x->tend_us;

	if (at == 0)
		at = UINT64_MAX;
	MAP_FOREACH(slot, &x->people) {
		const struct person *p = slot->val;

		if ((p->want_list || p->want_keys || p->want_past) && p->retry_us < at)
			at = p->retry_us;
		/* Else it goes now, or waits for our own list. */
		if (p->want_growth && p->retry_us > now_us(x) && p->retry_us < at)
			at = p->retry_us;
	}
	MAP_FOREACH(slot, &x->rooms) {
		const struct room *r = slot->val;

		if ((r->want_changes || r->wish || r->pointers.n) && r->retry_us < at)
			at = r->retry_us;
		if (r->ask_us && r->ask_us < at)
			at = r->ask_us;
	}
	if (x->fading.next_ms != UINT64_MAX) {
		uint64_t now = crypt_now_ms(x), end = x->fading.next_ms;
		uint64_t then = now_us(x) + (end > now ? (end - now) * 1000 : 0);

		if (then < at)
			at = then;
	}
	return at;
}

void crypt_caught_up(struct crypt *x)
{
	if (keyring_settle(&x->keyring))
		crypt_keep_keyring(x);
}

void crypt_refresh(struct crypt *x)
{
	crypt_look_up(x, x->cfg.account);
	x->counted = false;
	x->tend_us = 0;
}

size_t crypt_waiting(const struct crypt *x)
{
	size_t n = x->waiting;

	MAP_FOREACH(slot, &x->people) {
		const struct person *p = slot->val;

		n += p->want_growth;
	}
	MAP_FOREACH(slot, &x->rooms) {
		const struct room *r = slot->val;

		n += r->want_changes || r->want_open || r->pointers.n;
	}
	return n;
}

bool crypt_ready(const struct crypt *x)
{
	return x->ready;
}
