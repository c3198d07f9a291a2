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
 * carries an idempotency key.
 *
 * Messages and notices keep arriving while a request is in flight. A response must therefore be
 * interpreted by what was requested (the call_* fields), not by the messenger's current state. */
#include "base/alloc.h"
#include "client/messenger/groups.h"
#include "client/messenger/directory.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define MAINTENANCE_INTERVAL_US (86400ull * 1000000)

static uint64_t now_us(const struct messenger *m)
{
	return clock_us(m->cfg.clock);
}

static uint64_t backoff_deadline(struct messenger *m, unsigned tries, uint64_t retry_s)
{
	uint64_t ms = (uint64_t)MESSENGER_RETRY_MIN_MS << (tries < 8 ? tries : 8);

	if (ms > MESSENGER_RETRY_MAX_MS)
		ms = MESSENGER_RETRY_MAX_MS;
	ms = ms / 2 + rand_below(m->cfg.rand, ms / 2 + 1);
	if (retry_s && retry_s < 3600 && ms < retry_s * 1000)
		ms = retry_s * 1000;
	return now_us(m) + ms * 1000;
}

/* ---- choosing the next request ----------------------------------------------------------- */

/* Lists the devices whose session is missing or due for renewal, and returns their number. */
static unsigned devices_needing_session(struct messenger *m, struct messenger_contact *contact,
					uint32_t *devices)
{
	unsigned i, n = 0;

	for (i = 0; contact->has_list && i < contact->list.n; i++) {
		const struct devlist_device *d = &contact->list.devices[i];
		struct session_set s;
		struct remote_device peer;

		if ((contact->account == m->cfg.account && d->device == m->cfg.device) ||
		    contact->removed_mask >> i & 1)
			continue;
		contacts_describe_device(&peer, contact->account, d);
		if (contacts_load_sessions(m, contact->account, d->device, &s))
			session_set_init(&s);
		if (contact->renew_mask >> i & 1 ||
		    session_set_status(&s, &m->self, &peer, messenger_now_ms(m)) != SESSIONS_READY)
			devices[n++] = d->device;
		session_set_release(&s);
	}
	return n;
}

static enum messenger_call next_contact_call(struct messenger *m, struct messenger_contact *contact)
{
	uint32_t devices[DEVLIST_DEVICES_MAX];
	unsigned n, i;

	if (now_us(m) < contact->retry_us)
		return CALL_NONE;
	if (contact->want_list)
		return CALL_GET_LIST;
	if (contact->want_history)
		return CALL_GET_LIST_HISTORY;
	if (transparency_consistency_due(m, contact))
		return CALL_GET_CONSISTENCY;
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
	directory_encode_claim(&m->body, devices, n);
	m->call_devices = 0;
	for (i = 0; i < n; i++)
		m->call_devices |= contacts_device_bit(contact, devices[i]);
	return CALL_CLAIM_PREKEYS;
}

/* Builds the request body and returns true if the primary device has a list to publish. */
static bool prepare_list_upload(struct messenger *m)
{
	const struct messenger_contact *own_account = contacts_find(m, m->cfg.account);
	struct buf list = BUF_INIT;
	struct devlist next;

	if (!m->primary || !own_account || !own_account->has_list)
		return false;
	if (own_account->removed_mask && m->published_epoch == own_account->list.epoch)
		messenger_prune_own_list(m);
	if (m->published_epoch >= own_account->list.epoch)
		return false;
	messenger_next_own_list(m, &next);
	devlist_encode(&list, &next);
	buf_clear(&m->body);
	directory_encode_list(&m->body, &list);
	m->call_last = next.epoch;
	buf_release(&list);
	return true;
}

static bool prepare_prekey_upload(struct messenger *m)
{
	struct prekeys *k;
	struct buf b = BUF_INIT;

	if (now_us(m) >= m->maintenance_us) {
		m->maintenance_us = now_us(m) + MAINTENANCE_INTERVAL_US;
		m->publish_due = true;
		transparency_monitor_self(m);
		if (keyring_maintain(&m->keyring, m->self.suites, &m->server_prekeys,
				     messenger_now_ms(m), m->cfg.rand))
			messenger_store_keyring(m);
	}
	if (!m->publish_due)
		return false;
	k = xmalloc(sizeof *k);
	m->call_last = keyring_prepare_upload(&m->keyring, &m->self, k);
	if (m->call_last) {
		prekeys_encode(&b, k);
		buf_clear(&m->body);
		directory_encode_keys(&m->body, &b);
		buf_release(&b);
	} else {
		m->publish_due = false;
		if (!m->ready)
			messenger_emit(m, MESSENGER_EV_READY, m->cfg.account, NULL);
		m->ready = true;
	}
	free(k);
	return m->call_last != 0;
}

static enum messenger_call next_own_call(struct messenger *m)
{
	if (now_us(m) < m->own_retry_us)
		return CALL_NONE;
	if (prepare_list_upload(m))
		return CALL_PUT_LIST;
	if (m->unlisted || m->reregistering)
		return CALL_NONE;
	if (!m->prekeys_counted)
		return CALL_COUNT_PREKEYS;
	return prepare_prekey_upload(m) ? CALL_PUT_KEYS : CALL_NONE;
}

/* Outdated lists are fetched last. Otherwise a sender whose messages keep triggering lookups
 * would block all other requests. */
static enum messenger_call next_repeated_lookup(struct messenger *m)
{
	MAP_FOREACH(slot, &m->contacts) {
		const struct messenger_contact *contact = slot->val;

		if (contact->list_outdated && now_us(m) >= contact->retry_us) {
			m->call_account = contact->account;
			return CALL_GET_LIST;
		}
	}
	return CALL_NONE;
}

/* The server replays its response for a known idempotency key, so only an identical claim may
 * reuse the key. */
static void choose_claim_key(struct messenger *m, struct messenger_contact *contact)
{
	uint8_t hash[SHA256_LEN];

	sha256(m->body.data, m->body.len, hash);
	if (memcmp(hash, contact->claim_hash, sizeof hash) != 0) {
		memcpy(contact->claim_hash, hash, sizeof hash);
		rand_fill(m->cfg.rand, contact->claim_key, sizeof contact->claim_key);
	}
	snprintf(m->key, sizeof m->key, "%016" PRIx64, get_be64(contact->claim_key));
}

bool messenger_next_request(struct messenger *m, struct client_request *r)
{
	/* Indexed by enum messenger_call. */
	static const char *const method[] = { "",    "GET",  "POST", "PUT", "PUT", "GET",
					      "GET", "POST", "GET",  "GET", "GET" };

	if (m->call != CALL_NONE)
		return false;
	m->call_account = m->cfg.account;
	m->call = next_own_call(m);
	if (m->call == CALL_NONE) {
		MAP_FOREACH(slot, &m->contacts) {
			struct messenger_contact *contact = slot->val;

			m->call = next_contact_call(m, contact);
			m->call_account = contact->account;
			if (m->call != CALL_NONE)
				break;
		}
	}
	if (m->call == CALL_NONE) {
		MAP_FOREACH(slot, &m->groups) {
			struct messenger_group *group = slot->val;

			m->call = groups_next_request(m, group);
			m->call_account = group->group;
			if (m->call != CALL_NONE)
				break;
		}
	}
	if (m->call == CALL_NONE)
		m->call = next_repeated_lookup(m);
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
	m->call_outdated = false;
	m->call_last_deferred = m->last_deferred;
	switch (m->call) {
	case CALL_PUT_LIST:
		snprintf(m->path, sizeof m->path, "/v1/devices/list");
		break;
	case CALL_PUT_KEYS:
		snprintf(m->path, sizeof m->path, "/v1/keys");
		break;
	case CALL_GET_GROUP_CHANGES:
	case CALL_POST_GROUP_CHANGE:
	case CALL_GET_GROUP_BODY:
		break; /* groups_next_request() has set the path */
	case CALL_COUNT_PREKEYS:
		snprintf(m->path, sizeof m->path, "/v1/keys/count");
		break;
	case CALL_GET_LIST_HISTORY:
		snprintf(m->path, sizeof m->path, "/v1/keys/%016" PRIx64 "?from=%u",
			 m->call_account,
			 device_history_next_epoch(contacts_find(m, m->call_account)));
		break;
	case CALL_GET_CONSISTENCY:
		transparency_consistency_path(m, contacts_find(m, m->call_account), m->path,
					      sizeof m->path);
		break;
	case CALL_CLAIM_PREKEYS:
		choose_claim_key(m, contacts_find(m, m->call_account));
		r->idempotency_key = m->key;
		snprintf(m->path, sizeof m->path, "/v1/keys/%016" PRIx64 "/take", m->call_account);
		break;
	default:
		m->call_with_proof = !m->log.unsupported;
		transparency_lookup_path(m, m->call_account, m->path, sizeof m->path);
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
	struct messenger *messenger;
	struct messenger_contact *contact;
	int rv;
	unsigned n;
	unsigned present_mask; /* bit mask of the devices named in the response */
};

static void on_list(void *arg, const void *p, size_t n)
{
	struct response_context *ctx = arg;

	ctx->n++;
	if (ctx->rv == 0)
		ctx->rv = contacts_accept_list(ctx->messenger, ctx->contact, p, n);
}

static void on_bundle(void *arg, const void *bytes, size_t n)
{
	struct response_context *ctx = arg;
	struct messenger *m = ctx->messenger;
	const struct devlist_device *d;
	struct prekey_bundle *b = xmalloc(sizeof *b);
	struct session_set s;
	struct remote_device peer;
	struct err e;

	if (prekey_bundle_decode(b, bytes, n, &e) == 0 &&
	    (d = devlist_device(&ctx->contact->list, b->device))) {
		ctx->present_mask |= contacts_device_bit(ctx->contact, b->device);
		contacts_describe_device(&peer, ctx->contact->account, d);
		if (contacts_load_sessions(m, ctx->contact->account, d->device, &s))
			session_set_init(&s);
		if (session_set_initiate(&s, &m->self, &peer, b, messenger_now_ms(m), m->cfg.rand,
					 &e) == 0) {
			contacts_store_sessions(m, ctx->contact->account, d->device, &s);
			ctx->contact->renew_mask &= ~contacts_device_bit(ctx->contact, b->device);
			ctx->n++;
		} else {
			messenger_emit(m, MESSENGER_EV_ALARM, ctx->contact->account, e.msg);
		}
		session_set_release(&s);
	}
	free(b);
}

/* Resumes the messages waiting for this contact. They are then encrypted or rejected. */
static void resume_messages(struct messenger *m, struct messenger_contact *contact)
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
static void retry_or_fail(struct messenger *m, struct messenger_contact *contact, unsigned status,
			  uint64_t retry_s)
{
	bool transient = status == 0 || status >= 500 || status == 429 || status == 401;

	contact->retry_us = backoff_deadline(m, contact->tries, retry_s);
	if (!transient || contact->tries < 8) /* 8 tries reach the maximum backoff */
		contact->tries++;
	if (transient || contact->tries < MESSENGER_TRIES_MAX)
		return;
	contact->not_found = !contact->has_list;
	contact->no_prekeys = contact->has_list;
	contact->want_list = contact->want_keys = contact->want_history = false;
	contact->list_outdated = false;
	resume_messages(m, contact);
}

static void on_list_response(struct messenger *m, struct messenger_contact *contact,
			     unsigned status, const char *body, size_t n)
{
	struct response_context ctx = { .messenger = m, .contact = contact };

	/* Both early returns leave the lookup pending, so that it is repeated. */
	if (!m->call_with_proof && !m->log.unsupported)
		return; /* a contact has meanwhile gossiped a tree head, so a proof is required */
	if (m->call_with_proof && !transparency_on_lookup(m, contact, status, body, n))
		return; /* the server has no key log */
	contact->want_list = false;
	contact->list_outdated = m->call_outdated;
	if (!m->call_with_proof)
		contact->recheck_proof = false; /* an unproven contact stays unproven */
	if (m->call_with_proof) {
		/* transparency_on_lookup() has handled the response. */
	} else if (status == 200 && directory_parse_lists(body, n, on_list, &ctx) == 0 && ctx.n) {
		contact->not_found = false;
	} else {
		/* The server does not distinguish an account without keys from an unknown one. */
		contact->not_found = !contact->has_list;
	}
	messenger_emit(m, MESSENGER_EV_LOOKED_UP, contact->account, NULL);
	messenger_retry_deferred(m, contact->account);
	resume_messages(m, contact);
}

static void on_earlier_list(void *arg, const void *bytes, size_t n)
{
	struct response_context *ctx = arg;

	ctx->n++;
	if (ctx->rv == 0 && !device_history_add_list(ctx->contact, bytes, n)) {
		ctx->rv = ERR_SIGNATURE;
		messenger_emit(ctx->messenger, MESSENGER_EV_ALARM, ctx->contact->account,
			       "the server returned earlier device lists that do not lead "
			       "to the account's current list");
	}
}

/* Handles one page of earlier device lists. */
static void on_history_response(struct messenger *m, struct messenger_contact *contact,
				const char *body, size_t n)
{
	struct response_context ctx = { .messenger = m, .contact = contact };
	uint32_t before;

	if (!contact->want_history)
		return; /* a new list was pinned meanwhile */
	before = device_history_next_epoch(contact);
	if (directory_parse_lists(body, n, on_earlier_list, &ctx) ||
	    device_history_next_epoch(contact) == before)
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

	if (directory_parse_empty_devices(body, n, &epoch, empty, &n_empty) ||
	    epoch != ctx->contact->list.epoch)
		return false;
	for (i = 0; i < n_empty; i++)
		ctx->present_mask |= contacts_device_bit(ctx->contact, empty[i]);
	removed = ctx->messenger->call_devices & ~ctx->present_mask;
	ctx->contact->removed_mask |= removed;
	return removed;
}

static void on_claim_response(struct messenger *m, struct messenger_contact *contact,
			      const char *body, size_t n)
{
	struct response_context ctx = { .messenger = m, .contact = contact };

	memset(contact->claim_hash, 0, sizeof contact->claim_hash);
	directory_parse_bundles(body, n, on_bundle, &ctx);
	/* The renewal of another device's session may have been requested meanwhile. */
	contact->want_keys = contact->renew_mask & ~m->call_devices;
	if (mark_removed_devices(&ctx, body, n) || ctx.n) {
		contact->no_prekeys = false;
		resume_messages(m, contact);
		return;
	}
	/* A listed device has not published prekeys yet, or the device list has changed. */
	contact->want_list = contact->want_keys = true;
	retry_or_fail(m, contact, 409, 0);
}

static void on_own_response(struct messenger *m, enum messenger_call call, unsigned status,
			    const char *body, size_t n, uint64_t retry_s)
{
	struct messenger_contact *own_account = contacts_find_or_add(m, m->cfg.account);
	uint32_t removed[DEVLIST_DEVICES_MAX];
	unsigned n_removed;

	m->own_status = status;
	/* The account already has a device list. First assume a re-registration and try to
	 * publish its successor. If that fails too, this device must be linked. */
	if (call == CALL_PUT_LIST && (status == 409 || status == 403) && !m->published_epoch) {
		if (m->reregistering) {
			m->reregistering = false;
			messenger_resign_primary(m);
		} else {
			m->reregistering = true;
			own_account->has_list = false;
			messenger_lookup(m, m->cfg.account);
		}
		return;
	}
	if (call == CALL_PUT_LIST && status == 409 &&
	    directory_parse_extra_devices(body, n, removed, &n_removed) == 0 &&
	    messenger_replace_unpublished(m, removed, n_removed))
		return;
	if (status < 200 || status > 299) {
		m->own_retry_us = backoff_deadline(m, m->own_tries++, retry_s);
		return;
	}
	m->own_tries = 0;
	if (call == CALL_PUT_LIST) {
		m->reregistering = false;
		/* Use the epoch that was sent, because the local list may have changed since. */
		messenger_on_list_published(m, m->call_last);
		resume_messages(m, own_account);
	} else if (call == CALL_COUNT_PREKEYS) {
		if (m->call_outdated)
			return;
		m->prekeys_counted = directory_parse_count(body, n, &m->server_prekeys.one_time,
							   &m->server_prekeys.kem) == 0;
		if (!m->prekeys_counted)
			m->own_retry_us = backoff_deadline(m, m->own_tries++, 0);
	} else {
		keyring_mark_published(&m->keyring, m->call_last, messenger_now_ms(m));
		messenger_store_keyring(m);
	}
}

static void on_group_response(struct messenger *m, enum messenger_call call, unsigned status,
			      const char *body, size_t n, uint64_t retry_s)
{
	struct messenger_group *g = groups_find(m, m->call_account);

	if (status == 0 || status >= 500 || status == 429 || status == 401) {
		g->retry_us = backoff_deadline(m, g->tries, retry_s);
		g->tries += g->tries < 8;
	} else {
		groups_on_response(m, call, g, status, body, n);
	}
}

/* This check has its own backoff, so that its failure does not delay messages to the contact. */
static void on_consistency_response(struct messenger *m, struct messenger_contact *contact,
				    unsigned status, const char *body, size_t n, uint64_t retry_s)
{
	if (transparency_on_consistency(m, contact, status, body, n))
		return;
	contact->consistency_retry_us =
		backoff_deadline(m, status ? contact->consistency_failures : 8, retry_s);
	/* The check no longer counts towards messenger_pending_count(). */
	messenger_emit(m, MESSENGER_EV_CAUGHT_UP, contact->account, NULL);
}

bool messenger_failure_expected(const struct messenger *m, unsigned status)
{
	switch (m->call) {
	case CALL_PUT_LIST: /* the number was registered before; see on_own_response() */
		return status == 409 && !m->published_epoch;
	case CALL_CLAIM_PREKEYS: /* a new device is still publishing its prekeys */
		return status == 409 || status == 404;
	case CALL_GET_GROUP_CHANGES:
	case CALL_POST_GROUP_CHANGE:
	case CALL_GET_GROUP_BODY: /* the group code handles or reports rejections */
		return status >= 400 && status < 429;
	default:
		return status == 404;
	}
}

void messenger_on_response(struct messenger *m, unsigned status, const char *body, size_t n,
			   uint64_t retry_s)
{
	struct messenger_contact *contact = contacts_find(m, m->call_account);
	enum messenger_call call = m->call;

	m->call = CALL_NONE;
	if (call == CALL_GET_GROUP_CHANGES || call == CALL_POST_GROUP_CHANGE ||
	    call == CALL_GET_GROUP_BODY)
		on_group_response(m, call, status, body, n, retry_s);
	else if (call == CALL_GET_LIST_HISTORY && status == 200)
		on_history_response(m, contact, body, n);
	else if (call == CALL_GET_CONSISTENCY)
		on_consistency_response(m, contact, status, body, n, retry_s);
	else if (call == CALL_GET_LIST_HISTORY)
		retry_or_fail(m, contact, status, retry_s);
	else if (call >= CALL_PUT_LIST)
		on_own_response(m, call, status, body, n, retry_s);
	else if (call == CALL_GET_LIST && (status == 200 || status == 404))
		on_list_response(m, contact, status, body, n);
	else if (call == CALL_CLAIM_PREKEYS && status == 200)
		on_claim_response(m, contact, body, n);
	else
		retry_or_fail(m, contact, status, retry_s);
	m->cfg.store->ops->sync(m->cfg.store, NULL);
}

/* ---- timers and status ------------------------------------------------------------------- */

uint64_t messenger_deadline_us(const struct messenger *m)
{
	uint64_t deadline = m->own_retry_us > now_us(m) ? m->own_retry_us : m->maintenance_us;

	if (deadline == 0)
		deadline = UINT64_MAX;
	MAP_FOREACH(slot, &m->contacts) {
		const struct messenger_contact *contact = slot->val;
		uint64_t check_us = contact->consistency_retry_us > contact->retry_us ?
					    contact->consistency_retry_us :
					    contact->retry_us;

		if ((contact->want_list || contact->list_outdated || contact->want_keys ||
		     contact->want_history) &&
		    contact->retry_us < deadline)
			deadline = contact->retry_us;
		/* Without a backoff, the check either runs now or waits for this account's
		 * list. */
		if (contact->want_consistency && check_us > now_us(m) && check_us < deadline)
			deadline = check_us;
	}
	MAP_FOREACH(slot, &m->groups) {
		const struct messenger_group *g = slot->val;

		if ((g->want_changes || g->pending || g->pointers.n) && g->retry_us < deadline)
			deadline = g->retry_us;
		if (g->recheck_us && g->recheck_us < deadline && m->call == CALL_NONE)
			deadline = g->recheck_us;
		if (g->key_request_us && g->key_request_us < deadline)
			deadline = g->key_request_us;
	}
	return deadline;
}

void messenger_caught_up(struct messenger *m)
{
	if (keyring_delete_used(&m->keyring))
		messenger_store_keyring(m);
}

void messenger_refresh(struct messenger *m)
{
	messenger_lookup(m, m->cfg.account);
	m->prekeys_counted = false;
	if (m->call == CALL_COUNT_PREKEYS)
		m->call_outdated = true;
	m->maintenance_us = 0;
}

size_t messenger_pending_count(const struct messenger *m)
{
	size_t n = m->n_deferred;

	MAP_FOREACH(slot, &m->contacts) {
		const struct messenger_contact *contact = slot->val;

		n += contact->want_consistency && !contact->consistency_retry_us;
	}
	MAP_FOREACH(slot, &m->groups) {
		const struct messenger_group *g = slot->val;

		n += g->want_changes || g->want_decrypt || g->pointers.n;
	}
	return n;
}

bool messenger_ready(const struct messenger *m)
{
	return m->ready;
}

bool messenger_published(const struct messenger *m)
{
	const struct messenger_contact *own_account = contacts_find(m, m->cfg.account);

	return m->ready && own_account && own_account->has_list &&
	       (!m->primary || m->published_epoch >= own_account->list.epoch);
}

unsigned messenger_publish_failures(const struct messenger *m, unsigned *status)
{
	*status = m->own_status;
	return m->own_tries;
}

void messenger_retry_publication(struct messenger *m)
{
	m->own_tries = 0;
	m->own_retry_us = 0;
}
