/* Handles the responses to the HTTP requests that requests.c makes.
 *
 * Failed requests are retried with exponential backoff. All are safe to repeat; a prekey claim
 * carries an idempotency key.
 *
 * Messages and notices keep arriving while a request is in flight. A response must therefore be
 * interpreted by what was requested (struct sessions_request), not by the session manager's current
 * state. */
#include "base/alloc.h"
#include "base/backoff.h"
#include "client/sessions/directory.h"
#include "client/sessions/groups.h"

#include <stdlib.h>
#include <string.h>

/* How long a refused claim or a missing device list fails messages at once. After that the server
 * is asked again, because the account may have unblocked this one or published its keys. */
#define REFUSAL_MS 2000

static uint64_t backoff_deadline(struct session_manager *m, unsigned tries, uint64_t retry_s)
{
	uint64_t ms = (uint64_t)SESSIONS_RETRY_MIN_MS << (tries < 8 ? tries : 8);

	if (ms > SESSIONS_RETRY_MAX_MS)
		ms = SESSIONS_RETRY_MAX_MS;
	ms = ms / 2 + rand_below(m->cfg.rand, ms / 2 + 1);
	if (retry_s && retry_s < 3600 && ms < retry_s * 1000)
		ms = retry_s * 1000;
	return clock_us(m->cfg.clock) + ms * 1000;
}

struct response_context {
	struct session_manager *sessions;
	struct sessions_contact *contact;
	int rv;
	unsigned n;
	unsigned present_mask; /* bit mask of the devices named in the response */
	unsigned session_mask; /* of those with which a session was started */
};

static void on_list(void *arg, const void *p, size_t n)
{
	struct response_context *ctx = arg;

	ctx->n++;
	if (ctx->rv == 0)
		ctx->rv = contacts_accept_list(ctx->sessions, ctx->contact, p, n);
}

static void on_bundle(void *arg, const void *bytes, size_t n)
{
	struct response_context *ctx = arg;
	struct session_manager *m = ctx->sessions;
	const struct devlist_device *d;
	struct prekey_bundle *b = xmalloc(sizeof *b);
	struct session_set s;
	struct remote_device peer;
	struct err e;

	if (prekey_bundle_decode(b, bytes, n, &e) == 0 &&
	    (d = devlist_device(&ctx->contact->list, b->device))) {
		ctx->present_mask |= contacts_device_bit(ctx->contact, b->device);
		remote_device_from_list(&peer, ctx->contact->account, d);
		if (contacts_load_sessions(m, ctx->contact->account, d->device, &s))
			session_set_init(&s);
		if (session_set_initiate(&s, &m->self, &peer, b, sessions_now_ms(m), m->cfg.rand,
					 &e) == 0) {
			contacts_store_sessions(m, ctx->contact->account, d->device, &s);
			ctx->contact->renew_mask &= ~contacts_device_bit(ctx->contact, b->device);
			ctx->session_mask |= contacts_device_bit(ctx->contact, b->device);
		} else {
			sessions_emit(m, SESSIONS_EV_ALARM, ctx->contact->account, e.msg);
		}
		session_set_release(&s);
	}
	free(b);
}

/* Ends the backoff after a successful request. */
static void on_contact_updated(struct session_manager *m, struct sessions_contact *contact)
{
	contact->tries = 0;
	contact->retry_us = 0;
	if (!contact->has_list)
		contact->reclaim_us = clock_us(m->cfg.clock) + REFUSAL_MS * 1000;
	requests_resume_messages(m, contact);
}

/* Records that no usable prekeys are available for the devices in `mask`. */
static void on_prekeys_missing(struct session_manager *m, struct sessions_contact *contact,
			       unsigned mask, bool refused)
{
	contact->no_prekeys_mask |= mask;
	contact->claim_refused = refused;
	if (clock_us(m->cfg.clock) < contact->reclaim_us)
		contact->early_claims++;
	else if (!refused)
		contact->reclaim_us = clock_us(m->cfg.clock) +
				      1000 * backoff_delay(SESSIONS_RETRY_MIN_MS,
							   DELIVERY_BLOCKED_RETRY_MS,
							   contact->empty_claims++);
	if (refused)
		contact->reclaim_us = clock_us(m->cfg.clock) + REFUSAL_MS * 1000;
}

/* Transient failures are retried indefinitely. After SESSIONS_TRIES_MAX other failures, the
 * waiting messages are rejected. */
static void retry_or_fail(struct session_manager *m, struct sessions_contact *contact,
			  unsigned status, uint64_t retry_s)
{
	bool transient = status == 0 || status >= 500 || status == 429 || status == 401;

	contact->retry_us = backoff_deadline(m, contact->tries, retry_s);
	if (!transient || contact->tries < 8) /* 8 tries reach the maximum backoff */
		contact->tries++;
	if (transient || contact->tries < SESSIONS_TRIES_MAX) {
		/* The messages to this account, and to groups that need its keys, report the
		 * cause. */
		if (m->client)
			delivery_keys_ready(m->client, 0);
		return;
	}
	contact->not_found = !contact->has_list;
	if (contact->has_list)
		on_prekeys_missing(m, contact, ~0u, true);
	contact->want_list = contact->want_keys = contact->want_history = false;
	contact->list_outdated = false;
	deferred_retry(m, &contact->inbound.deferred);
	on_contact_updated(m, contact);
}

static void on_list_response(struct session_manager *m, struct sessions_contact *contact,
			     unsigned status, const char *body, size_t n)
{
	struct response_context ctx = { .sessions = m, .contact = contact };

	/* Both early returns leave the lookup pending, so that it is repeated. */
	if (!m->request->with_proof && !m->log.unsupported)
		return; /* a contact has meanwhile gossiped a tree head, so a proof is required */
	if (m->request->with_proof && !transparency_on_lookup(m, contact, status, body, n))
		return; /* the server has no key log */
	contact->want_list = false;
	contact->list_outdated = m->request->outdated;
	contact->looked_up_n = m->request->last_deferred;
	if (!m->request->with_proof)
		contact->recheck_proof = false; /* an unproven contact stays unproven */
	if (m->request->with_proof) {
		/* transparency_on_lookup() has handled the response. */
	} else if (status == 200 && directory_parse_lists(body, n, on_list, &ctx) == 0 && ctx.n) {
		contact->not_found = false;
	} else {
		/* The server does not distinguish an account without keys from an unknown one. */
		contact->not_found = !contact->has_list;
	}
	sessions_emit(m, SESSIONS_EV_LOOKED_UP, contact->account, NULL);
	deferred_retry(m, &contact->inbound.deferred);
	m->inbound.count_strangers |= (contact->flags & CONTACT_FLAG_STRANGER) != 0;
	on_contact_updated(m, contact);
}

static void on_earlier_list(void *arg, const void *bytes, size_t n)
{
	struct response_context *ctx = arg;

	ctx->n++;
	if (ctx->rv == 0 && !device_history_add_list(ctx->contact, bytes, n)) {
		ctx->rv = ERR_SIGNATURE;
		sessions_emit(ctx->sessions, SESSIONS_EV_ALARM, ctx->contact->account,
			      "the server returned earlier device lists that do not lead "
			      "to the account's current list");
	}
}

/* Handles one page of earlier device lists. */
static void on_history_response(struct session_manager *m, struct sessions_contact *contact,
				const char *body, size_t n)
{
	struct response_context ctx = { .sessions = m, .contact = contact };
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

/* Marks the requested devices that the response does not mention as removed. */
static void mark_removed_devices(struct response_context *ctx, const char *body, size_t n)
{
	uint32_t empty[DEVLIST_DEVICES_MAX], epoch;
	unsigned n_empty, i;

	if (directory_parse_empty_devices(body, n, &epoch, empty, &n_empty) ||
	    epoch != ctx->contact->list.epoch)
		return;
	for (i = 0; i < n_empty; i++)
		ctx->present_mask |= contacts_device_bit(ctx->contact, empty[i]);
	ctx->contact->removed_mask |= ctx->sessions->request->devices & ~ctx->present_mask;
}

/* Status 409 means that no requested device has prekeys, and 404 that the claim is refused. */
static void on_claim_response(struct session_manager *m, struct sessions_contact *contact,
			      unsigned status, const char *body, size_t n)
{
	struct response_context ctx = { .sessions = m, .contact = contact };
	unsigned missing;

	memset(contact->claim_hash, 0, sizeof contact->claim_hash);
	if (status == 200) {
		directory_parse_bundles(body, n, on_bundle, &ctx);
		mark_removed_devices(&ctx, body, n);
	}
	/* The renewal of another device's session may have been requested meanwhile. */
	contact->want_keys = contact->renew_mask & ~m->request->devices;
	contact->no_prekeys_mask &= ~m->request->devices;
	missing = m->request->devices & ~ctx.session_mask & ~contact->removed_mask;
	if (missing) {
		on_prekeys_missing(m, contact, missing, status == 404);
		contact->list_outdated = true; /* the list may have changed instead */
	} else {
		contact->empty_claims = contact->early_claims = 0;
	}
	on_contact_updated(m, contact);
}

static void on_own_response(struct session_manager *m, enum sessions_call call, unsigned status,
			    const char *body, size_t n, uint64_t retry_s)
{
	struct sessions_contact *own_account = contacts_find_or_add(m, m->cfg.account);
	uint32_t removed[DEVLIST_DEVICES_MAX];
	unsigned n_removed;

	m->own_status = status;
	/* The account already has a device list. First assume a re-registration and try to
	 * publish its successor. If that fails too, this device must be linked. */
	if (call == CALL_PUT_LIST && (status == 409 || status == 403) && !m->published_epoch) {
		if (m->reregistering) {
			m->reregistering = false;
			sessions_resign_primary(m);
		} else {
			m->reregistering = true;
			own_account->has_list = false;
			sessions_lookup(m, m->cfg.account);
		}
		return;
	}
	if (call == CALL_PUT_LIST && status == 409 &&
	    directory_parse_extra_devices(body, n, removed, &n_removed) == 0 &&
	    sessions_replace_unpublished(m, removed, n_removed))
		return;
	if (status < 200 || status > 299) {
		m->own_retry_us = backoff_deadline(m, m->own_tries++, retry_s);
		requests_resume_messages(m, own_account); /* to report the cause of their wait */
		return;
	}
	m->own_tries = 0;
	if (call == CALL_PUT_LIST) {
		m->reregistering = false;
		/* Use the epoch that was sent, because the local list may have changed since. */
		sessions_on_list_published(m, m->request->last);
		on_contact_updated(m, own_account);
	} else if (call == CALL_COUNT_PREKEYS) {
		if (m->request->outdated)
			return;
		m->prekeys_counted = directory_parse_count(body, n, &m->server_prekeys.one_time,
							   &m->server_prekeys.kem) == 0;
		if (!m->prekeys_counted)
			m->own_retry_us = backoff_deadline(m, m->own_tries++, 0);
	} else {
		keyring_mark_published(&m->keyring, m->request->last, sessions_now_ms(m));
		sessions_store_keyring(m);
	}
}

static void on_group_response(struct session_manager *m, enum sessions_call call, unsigned status,
			      const char *body, size_t n, uint64_t retry_s)
{
	struct sessions_group *g = groups_find(m, m->request->account);

	if (status == 0 || status >= 500 || status == 429 || status == 401) {
		g->retry_us = backoff_deadline(m, g->tries, retry_s);
		g->tries += g->tries < 8;
		if (m->client)
			delivery_keys_ready(m->client,
					    g->group); /* to report the cause of the wait */
	} else {
		groups_on_response(m, call, g, status, body, n);
	}
}

/* This check has its own backoff, so that its failure does not delay messages to the contact. */
static void on_consistency_response(struct session_manager *m, struct sessions_contact *contact,
				    unsigned status, const char *body, size_t n, uint64_t retry_s)
{
	if (transparency_on_consistency(m, contact, status, body, n))
		return;
	contact->consistency_retry_us =
		backoff_deadline(m, status ? contact->consistency_failures : 8, retry_s);
	/* The check no longer counts towards sessions_pending_count(). */
	sessions_emit(m, SESSIONS_EV_CAUGHT_UP, contact->account, NULL);
}

/* The other lookups in that shard would each take as long to fail, and groups wait for them. */
static void on_shard_unavailable(struct session_manager *m, uint64_t account)
{
	MAP_FOREACH(slot, &m->contacts) {
		struct sessions_contact *contact = slot->val;

		if (contact->want_list && !contact->tries && contact->account != account &&
		    requests_same_shard(m, contact->account, account))
			contact->tries = 1;
	}
}

bool sessions_failure_expected(const struct session_manager *m, unsigned request, unsigned status)
{
	switch (m->requests[request - 1].call) {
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

void sessions_on_response(struct session_manager *m, unsigned request, unsigned status,
			  const char *body, size_t n, uint64_t retry_s)
{
	struct sessions_request *r = &m->requests[request - 1];
	struct sessions_contact *contact = contacts_find(m, r->account);
	enum sessions_call call = r->call;

	m->request = r;
	r->call = CALL_NONE;
	m->network_failed |= status == 0;
	if (status == 503)
		on_shard_unavailable(m, r->account);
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
	else if (call == CALL_CLAIM_PREKEYS && (status == 200 || status == 404 || status == 409))
		on_claim_response(m, contact, status, body, n);
	else
		retry_or_fail(m, contact, status, retry_s);
	m->cfg.store->ops->sync(m->cfg.store, NULL);
}
