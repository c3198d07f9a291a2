/* Schedules the messenger's HTTP requests, one at a time, and handles their responses. In order
 * of priority:
 *
 *   PUT  /v1/devices/list             publish this account's device list
 *   GET  /v1/keys/count               count this device's remaining prekeys
 *   PUT  /v1/keys                     publish prekeys
 *   GET  /v1/transparency/search      fetch a device list with its proof
 *   GET  /v1/keys/{account}?from=     fetch earlier device lists
 *   GET  /v1/transparency/consistency check a gossiped tree head
 *   POST /v1/keys/{account}/take      claim prekeys for new sessions
 *   GET, POST /v1/groups/...          fetch and submit group changes
 *
 * Failed requests are retried with exponential backoff. All are safe to repeat; a prekey claim
 * carries an idempotency key. */
#include "base/alloc.h"
#include "client/messenger/groups.h"
#include "client/messenger/directory.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define MAINTENANCE_INTERVAL_US (86400ull * 1000000)

static uint64_t now_us(const struct crypt *m)
{
	return clock_us(m->cfg.clock);
}

static uint64_t backoff_deadline(struct crypt *m, unsigned tries, uint64_t retry_s)
{
	uint64_t ms = (uint64_t)CRYPT_RETRY_MIN_MS << (tries < 8 ? tries : 8);

	if (ms > CRYPT_RETRY_MAX_MS)
		ms = CRYPT_RETRY_MAX_MS;
	ms = ms / 2 + rand_below(m->cfg.rand, ms / 2 + 1);
	if (retry_s && retry_s < 3600 && ms < retry_s * 1000)
		ms = retry_s * 1000;
	return now_us(m) + ms * 1000;
}

/* ---- choosing the next request ----------------------------------------------------------- */

/* Lists the devices whose session is missing or due for renewal, and returns their number. */
static unsigned devices_needing_session(struct crypt *m, struct person *contact, uint32_t *devices)
{
	unsigned i, n = 0;

	for (i = 0; contact->has_list && i < contact->list.n; i++) {
		const struct devlist_device *d = &contact->list.devices[i];
		struct sessions s;
		struct peer peer;

		if ((contact->account == m->cfg.account && d->device == m->cfg.device) ||
		    contact->gone >> i & 1)
			continue;
		crypt_peer(&peer, contact->account, d);
		if (crypt_sessions_get(m, contact->account, d->device, &s))
			sessions_init(&s);
		if (contact->renew >> i & 1 ||
		    sessions_need(&s, &m->self, &peer, crypt_now_ms(m)) != SESSIONS_READY)
			devices[n++] = d->device;
		sessions_release(&s);
	}
	return n;
}

static enum call next_contact_call(struct crypt *m, struct person *contact)
{
	uint32_t devices[DEVLIST_DEVICES_MAX];
	unsigned n, i;

	if (now_us(m) < contact->retry_us)
		return CALL_NONE;
	if (contact->want_list)
		return CALL_LIST;
	if (contact->want_past)
		return CALL_PAST;
	if (crypt_log_due(m, contact))
		return CALL_GROWTH;
	if (!contact->want_keys)
		return CALL_NONE;
	n = devices_needing_session(m, contact, devices);
	if (n == 0) {
		/* An incoming message has established the session, so resume sending. */
		contact->want_keys = false;
		if (m->client)
			client_keys_ready(m->client, contact->account == m->cfg.account ?
							     0 :
							     contact->account);
		return CALL_NONE;
	}
	buf_clear(&m->body);
	directory_take(&m->body, devices, n);
	m->call_devices = 0;
	for (i = 0; i < n; i++)
		m->call_devices |= crypt_bit(contact, devices[i]);
	return CALL_TAKE;
}

/* Builds the request body and returns true if the primary device has a list to publish. */
static bool prepare_list_upload(struct crypt *m)
{
	const struct person *own_account = crypt_find(m, m->cfg.account);
	struct buf list = BUF_INIT;

	if (!m->primary || !own_account || !own_account->has_list)
		return false;
	if (own_account->gone && m->published == own_account->list.epoch)
		crypt_drop_removed(m);
	if (m->published >= own_account->list.epoch)
		return false;
	devlist_encode(&list, &own_account->list);
	buf_clear(&m->body);
	directory_put_list(&m->body, &list);
	m->call_last = own_account->list.epoch;
	buf_release(&list);
	return true;
}

static bool prepare_prekey_upload(struct crypt *m)
{
	struct prekeys *k;
	struct buf b = BUF_INIT;

	if (now_us(m) >= m->tend_us) {
		m->tend_us = now_us(m) + MAINTENANCE_INTERVAL_US;
		m->publish_due = true;
		crypt_log_watch(m);
		if (keyring_tend(&m->keyring, m->self.suites, &m->left, crypt_now_ms(m),
				 m->cfg.rand))
			crypt_keep_keyring(m);
	}
	if (!m->publish_due)
		return false;
	k = xmalloc(sizeof *k);
	m->call_last = keyring_publish(&m->keyring, &m->self, k);
	if (m->call_last) {
		prekeys_encode(&b, k);
		buf_clear(&m->body);
		directory_put_keys(&m->body, &b);
		buf_release(&b);
	} else {
		m->publish_due = false;
		if (!m->ready)
			crypt_tell(m, CRYPT_EV_READY, m->cfg.account, NULL);
		m->ready = true;
	}
	free(k);
	return m->call_last != 0;
}

static enum call next_own_call(struct crypt *m)
{
	if (now_us(m) < m->own_retry_us)
		return CALL_NONE;
	if (prepare_list_upload(m))
		return CALL_PUT_LIST;
	if (m->unlisted || m->succeeding)
		return CALL_NONE;
	if (!m->counted)
		return CALL_COUNT;
	return prepare_prekey_upload(m) ? CALL_PUT_KEYS : CALL_NONE;
}

bool crypt_wants(struct crypt *m, struct request *r)
{
	static const char *const method[] = { "",    "GET",  "POST", "PUT", "PUT", "GET",
					      "GET", "POST", "GET",  "GET", "GET" };

	if (m->call != CALL_NONE)
		return false;
	m->call_account = m->cfg.account;
	m->call = next_own_call(m);
	if (m->call == CALL_NONE) {
		MAP_FOREACH(slot, &m->people) {
			struct person *contact = slot->val;

			m->call = next_contact_call(m, contact);
			m->call_account = contact->account;
			if (m->call != CALL_NONE)
				break;
		}
	}
	if (m->call == CALL_NONE) {
		MAP_FOREACH(slot, &m->rooms) {
			struct room *group = slot->val;

			m->call = room_due(m, group);
			m->call_account = group->group;
			if (m->call != CALL_NONE)
				break;
		}
	}
	if (m->call == CALL_NONE)
		return false;
	/* Private keys must be durable before their public keys are published. */
	if (m->cfg.store->ops->sync(m->cfg.store, NULL)) {
		m->call = CALL_NONE;
		return false;
	}
	memset(r, 0, sizeof *r);
	r->method = method[m->call];
	r->path = m->path;
	switch (m->call) {
	case CALL_PUT_LIST:
		snprintf(m->path, sizeof m->path, "/v1/devices/list");
		break;
	case CALL_PUT_KEYS:
		snprintf(m->path, sizeof m->path, "/v1/keys");
		break;
	case CALL_CHANGES:
	case CALL_CHANGE:
	case CALL_BODY:
		break; /* groups_next_request() has set the path */
	case CALL_COUNT:
		snprintf(m->path, sizeof m->path, "/v1/keys/count");
		break;
	case CALL_PAST:
		snprintf(m->path, sizeof m->path, "/v1/keys/%016" PRIx64 "?from=%u",
			 m->call_account, crypt_past_next(crypt_find(m, m->call_account)));
		break;
	case CALL_GROWTH:
		crypt_log_growth_path(m, crypt_find(m, m->call_account), m->path, sizeof m->path);
		break;
	case CALL_TAKE: {
		struct person *contact = crypt_find(m, m->call_account);

		if (prim_is_zero(contact->token, sizeof contact->token))
			rand_fill(m->cfg.rand, contact->token, sizeof contact->token);
		snprintf(m->key, sizeof m->key, "%016" PRIx64, get_be64(contact->token));
		r->idempotency_key = m->key;
		snprintf(m->path, sizeof m->path, "/v1/keys/%016" PRIx64 "/take", m->call_account);
		break;
	}
	default:
		crypt_log_path(m, m->call_account, m->path, sizeof m->path);
		break;
	}
	if (strcmp(r->method, "GET") != 0) {
		r->body = m->body.data;
		r->body_len = m->body.len;
	}
	return true;
}

/* ---- responses --------------------------------------------------------------------------- */

struct response_context {
	struct crypt *messenger;
	struct person *contact;
	int rv;
	unsigned n;
	unsigned present_mask; /* bit mask of the devices named in the response */
};

static void on_list(void *arg, const void *p, size_t n)
{
	struct response_context *ctx = arg;

	ctx->n++;
	if (ctx->rv == 0)
		ctx->rv = crypt_take_list(ctx->messenger, ctx->contact, p, n);
}

static void on_bundle(void *arg, const void *bytes, size_t n)
{
	struct response_context *ctx = arg;
	struct crypt *m = ctx->messenger;
	const struct devlist_device *d;
	struct prekey_bundle *b = xmalloc(sizeof *b);
	struct sessions s;
	struct peer peer;
	struct err e;

	if (prekey_bundle_decode(b, bytes, n, &e) == 0 &&
	    (d = devlist_device(&ctx->contact->list, b->device))) {
		ctx->present_mask |= crypt_bit(ctx->contact, b->device);
		crypt_peer(&peer, ctx->contact->account, d);
		if (crypt_sessions_get(m, ctx->contact->account, d->device, &s))
			sessions_init(&s);
		if (sessions_begin(&s, &m->self, &peer, b, crypt_now_ms(m), m->cfg.rand, &e) == 0) {
			crypt_sessions_put(m, ctx->contact->account, d->device, &s);
			ctx->contact->renew &= ~crypt_bit(ctx->contact, b->device);
			ctx->n++;
		} else {
			crypt_tell(m, CRYPT_EV_ALARM, ctx->contact->account, e.msg);
		}
		sessions_release(&s);
	}
	free(b);
}

/* Resumes the messages waiting for this contact. They are then encrypted or rejected. */
static void resume_messages(struct crypt *m, struct person *contact)
{
	contact->tries = 0;
	contact->retry_us = 0;
	if (!m->client)
		return;
	/* Every envelope depends on this account's own device list. */
	client_keys_ready(m->client, contact->account == m->cfg.account ? 0 : contact->account);
}

/* Transient failures are retried indefinitely. After MESSENGER_TRIES_MAX other failures, the
 * waiting messages are rejected. */
static void retry_or_fail(struct crypt *m, struct person *contact, unsigned status,
			  uint64_t retry_s)
{
	bool transient = status == 0 || status >= 500 || status == 429 || status == 401;

	contact->retry_us = backoff_deadline(m, contact->tries, retry_s);
	if (!transient || contact->tries < 8) /* 8 tries reach the maximum backoff */
		contact->tries++;
	if (transient || contact->tries < CRYPT_TRIES_MAX)
		return;
	contact->absent = !contact->has_list;
	contact->barren = contact->has_list;
	contact->want_list = contact->want_keys = contact->want_past = false;
	resume_messages(m, contact);
}

static void on_list_response(struct crypt *m, struct person *contact, unsigned status,
			     const char *body, size_t n)
{
	struct response_context ctx = { .messenger = m, .contact = contact };

	if (!m->log.none && !crypt_log_answer(m, contact, status, body, n))
		return; /* want_list stays set, so the lookup repeats without a proof */
	contact->want_list = false;
	if (m->log.none)
		contact->refused = false; /* an unproven contact stays unproven */
	if (!m->log.none) {
		/* transparency_on_lookup() has handled the response. */
	} else if (status == 200 && directory_lists(body, n, on_list, &ctx) == 0 && ctx.n) {
		contact->absent = false;
	} else {
		/* The server does not distinguish an account without keys from an unknown one. */
		contact->absent = !contact->has_list;
	}
	crypt_tell(m, CRYPT_EV_LOOKED_UP, contact->account, NULL);
	crypt_open_waiting(m, contact->account);
	resume_messages(m, contact);
}

static void on_earlier_list(void *arg, const void *bytes, size_t n)
{
	struct response_context *ctx = arg;

	ctx->n++;
	if (ctx->rv == 0 && !crypt_past_take(ctx->contact, bytes, n)) {
		ctx->rv = ERR_SIGNATURE;
		crypt_tell(ctx->messenger, CRYPT_EV_ALARM, ctx->contact->account,
			   "the server returned earlier device lists that do not lead "
			   "to the account's current list");
	}
}

/* Handles one page of earlier device lists. */
static void on_history_response(struct crypt *m, struct person *contact, const char *body, size_t n)
{
	struct response_context ctx = { .messenger = m, .contact = contact };
	uint32_t before;

	if (!contact->want_past)
		return; /* a new list was pinned meanwhile */
	before = crypt_past_next(contact);
	if (directory_lists(body, n, on_earlier_list, &ctx) || crypt_past_next(contact) == before)
		retry_or_fail(m, contact, 409, 0); /* no progress; the replica may be lagging */
	else
		contact->tries = 0;
}

/* Marks the requested devices that the response does not mention as removed. Returns true if
 * there were any. */
static bool mark_removed_devices(struct response_context *ctx, const char *body, size_t n)
{
	uint32_t empty[DEVLIST_DEVICES_MAX], epoch;
	unsigned n_empty, i, removed;

	if (directory_empty(body, n, &epoch, empty, &n_empty) || epoch != ctx->contact->list.epoch)
		return false;
	for (i = 0; i < n_empty; i++)
		ctx->present_mask |= crypt_bit(ctx->contact, empty[i]);
	removed = ctx->messenger->call_devices & ~ctx->present_mask;
	ctx->contact->gone |= removed;
	return removed;
}

static void on_claim_response(struct crypt *m, struct person *contact, const char *body, size_t n)
{
	struct response_context ctx = { .messenger = m, .contact = contact };

	memset(contact->token, 0, sizeof contact->token);
	directory_bundles(body, n, on_bundle, &ctx);
	contact->want_keys = false;
	if (mark_removed_devices(&ctx, body, n) || ctx.n) {
		contact->barren = false;
		resume_messages(m, contact);
		return;
	}
	/* A listed device has not published prekeys yet, or the device list has changed. */
	contact->want_list = contact->want_keys = true;
	retry_or_fail(m, contact, 409, 0);
}

static void on_own_response(struct crypt *m, enum call call, unsigned status, const char *body,
			    size_t n, uint64_t retry_s)
{
	struct person *own_account = crypt_meet(m, m->cfg.account);

	/* The account already has a device list. First assume a re-registration and try to
	 * publish its successor. If that fails too, this device must be linked. */
	if (call == CALL_PUT_LIST && (status == 409 || status == 403) && !m->published) {
		if (m->succeeding) {
			m->succeeding = false;
			crypt_give_up_list(m);
		} else {
			m->succeeding = true;
			own_account->has_list = false;
			crypt_look_up(m, m->cfg.account);
		}
		return;
	}
	if (status < 200 || status > 299) {
		m->own_retry_us = backoff_deadline(m, m->own_tries++, retry_s);
		return;
	}
	m->own_tries = 0;
	if (call == CALL_PUT_LIST) {
		uint8_t epoch[4];

		m->succeeding = false;
		/* Use the epoch that was sent, because the local list may have changed since. */
		m->published = m->call_last;
		put_u32(epoch, m->published);
		crypt_row_put(m, CRYPT_PUBLISHED, 0, 0, epoch, sizeof epoch);
		resume_messages(m, own_account);
	} else if (call == CALL_COUNT) {
		m->counted = directory_count(body, n, &m->left.one_time, &m->left.kem) == 0;
		if (!m->counted)
			m->own_retry_us = backoff_deadline(m, m->own_tries++, 0);
	} else {
		keyring_published(&m->keyring, m->call_last, crypt_now_ms(m));
		crypt_keep_keyring(m);
	}
}

static void on_group_response(struct crypt *m, enum call call, unsigned status, const char *body,
			      size_t n, uint64_t retry_s)
{
	struct room *g = room_find(m, m->call_account);

	if (status == 0 || status >= 500 || status == 429 || status == 401) {
		g->retry_us = backoff_deadline(m, g->tries, retry_s);
		g->tries += g->tries < 8;
	} else {
		room_answer(m, call, g, status, body, n);
	}
}

void crypt_answer(struct crypt *m, unsigned status, const char *body, size_t n, uint64_t retry_s)
{
	struct person *contact = crypt_find(m, m->call_account);
	enum call call = m->call;

	m->call = CALL_NONE;
	if (call == CALL_CHANGES || call == CALL_CHANGE || call == CALL_BODY)
		on_group_response(m, call, status, body, n, retry_s);
	else if (call == CALL_PAST && status == 200)
		on_history_response(m, contact, body, n);
	else if (call == CALL_GROWTH)
		crypt_log_grown(m, contact, status, body, n);
	else if (call == CALL_PAST)
		retry_or_fail(m, contact, status, retry_s);
	else if (call >= CALL_PUT_LIST)
		on_own_response(m, call, status, body, n, retry_s);
	else if (call == CALL_LIST && (status == 200 || status == 404))
		on_list_response(m, contact, status, body, n);
	else if (call == CALL_TAKE && status == 200)
		on_claim_response(m, contact, body, n);
	else
		retry_or_fail(m, contact, status, retry_s);
	m->cfg.store->ops->sync(m->cfg.store, NULL);
}

/* ---- timers and status ------------------------------------------------------------------- */

uint64_t crypt_deadline_us(const struct crypt *m)
{
	uint64_t deadline = m->own_retry_us > now_us(m) ? m->own_retry_us : m->tend_us;

	if (deadline == 0)
		deadline = UINT64_MAX;
	MAP_FOREACH(slot, &m->people) {
		const struct person *contact = slot->val;

		if ((contact->want_list || contact->want_keys || contact->want_past) &&
		    contact->retry_us < deadline)
			deadline = contact->retry_us;
		/* Without a backoff, the check either runs now or waits for this account's
		 * list. */
		if (contact->want_growth && contact->retry_us > now_us(m) &&
		    contact->retry_us < deadline)
			deadline = contact->retry_us;
	}
	MAP_FOREACH(slot, &m->rooms) {
		const struct room *g = slot->val;

		if ((g->want_changes || g->wish || g->pointers.n) && g->retry_us < deadline)
			deadline = g->retry_us;
		if (g->ask_us && g->ask_us < deadline)
			deadline = g->ask_us;
	}
	if (m->fading.next_ms != UINT64_MAX) {
		uint64_t now = crypt_now_ms(m), end = m->fading.next_ms;
		uint64_t expiry_us = now_us(m) + (end > now ? (end - now) * 1000 : 0);

		if (expiry_us < deadline)
			deadline = expiry_us;
	}
	return deadline;
}

void crypt_caught_up(struct crypt *m)
{
	if (keyring_settle(&m->keyring))
		crypt_keep_keyring(m);
}

void crypt_refresh(struct crypt *m)
{
	crypt_look_up(m, m->cfg.account);
	m->counted = false;
	m->tend_us = 0;
}

size_t crypt_waiting(const struct crypt *m)
{
	size_t n = m->waiting;

	MAP_FOREACH(slot, &m->people) {
		const struct person *contact = slot->val;

		n += contact->want_growth;
	}
	MAP_FOREACH(slot, &m->rooms) {
		const struct room *g = slot->val;

		n += g->want_changes || g->want_open || g->pointers.n;
	}
	return n;
}

bool crypt_ready(const struct crypt *m)
{
	return m->ready;
}
