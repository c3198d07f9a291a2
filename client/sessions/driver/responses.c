/* Handles the responses to the session manager's HTTP requests (requests.c).
 *
 * Failed requests are retried with exponential backoff. All are safe to repeat; a prekey claim
 * carries an idempotency key.
 *
 * Messages and notices keep arriving while a request is in flight. A response must therefore be
 * interpreted by what was requested (struct sessions_request), not by the session manager's current
 * state. */
#include "base/alloc.h"
#include "base/backoff.h"
#include "client/sessions/deferred.h"
#include "client/sessions/directory.h"
#include "client/sessions/driver/transparency.h"
#include "client/sessions/group_table.h"
#include "client/sessions/groups/change.h"
#include "client/sessions/groups/decrypt.h"
#include "client/sessions/groups/history.h"
#include "client/sessions/groups/pointers.h"
#include "client/sessions/groups/replay.h"
#include "client/sessions/groups/rights.h"
#include "client/sessions/in_flight.h"
#include "client/sessions/key_log.h"
#include "client/sessions/own_keys.h"
#include "client/sessions/peers.h"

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

/* What a restore has lost returns only after this device has noticed that restore. */
static bool names_unnoticed_restore(const struct session_manager *m, const char *body, size_t n)
{
	const uint8_t *key;
	const struct keylog_head *head = key_log_head(m, &key);

	return head && directory_cluster_epoch(body, n) > head->epoch;
}

struct response_context {
	struct session_manager *sessions;
	struct sessions_peer *peer;
	unsigned present_mask;	/* bit mask of the devices named in the response */
	unsigned session_mask;	/* of those with which a session was started */
	bool unnoticed_restore; /* the response names a later cluster epoch */
};

static void on_bundle(void *arg, const void *bytes, size_t n)
{
	struct response_context *ctx = arg;
	struct session_manager *m = ctx->sessions;
	const struct devlist_device *d;
	struct prekey_bundle *b = xmalloc(sizeof *b);
	struct session_set s;
	struct remote_device remote;
	struct err e;

	if (prekey_bundle_decode(b, bytes, n, &e) == 0 &&
	    (d = devlist_device(&ctx->peer->list, b->device))) {
		ctx->present_mask |= peers_device_bit(ctx->peer, b->device);
		remote_device_from_list(&remote, ctx->peer->account, d);
		if (peers_load_sessions(m, ctx->peer->account, d->device, &s))
			session_set_init(&s);
		if (session_set_initiate(&s, &m->own->self, &remote, b, sessions_now_ms(m),
					 m->cfg.rand, &e) == 0) {
			peers_store_sessions(m, ctx->peer->account, d->device, &s);
			ctx->peer->renew_mask &= ~peers_device_bit(ctx->peer, b->device);
			ctx->session_mask |= peers_device_bit(ctx->peer, b->device);
		} else if (!(ctx->peer->flags & PEER_FLAG_RESTORED) &&
			   !key_log_expects_restore(m) && !ctx->unnoticed_restore) {
			/* Otherwise another device may have got the number of a lost one. */
			sessions_emit(m, SESSIONS_EV_ALARM, ctx->peer->account, e.msg);
		}
		session_set_release(&s);
	}
	free(b);
}

/* Ends the backoff after a successful request. */
static void on_peer_updated(struct session_manager *m, struct sessions_peer *peer)
{
	peer->tries = 0;
	peer->retry_us = 0;
	if (!peer->has_list)
		peer->reclaim_us = clock_us(m->cfg.clock) + REFUSAL_MS * 1000;
	peers_resume_messages(m, peer);
}

/* Records that no usable prekeys are available for the devices in `mask`. */
static void on_prekeys_missing(struct session_manager *m, struct sessions_peer *peer, unsigned mask,
			       bool refused)
{
	peer->no_prekeys_mask |= mask;
	peer->claim_refused = refused;
	if (clock_us(m->cfg.clock) < peer->reclaim_us)
		peer->early_claims++;
	else if (!refused)
		peer->reclaim_us = clock_us(m->cfg.clock) +
				   1000 * backoff_delay(SESSIONS_RETRY_MIN_MS,
							DELIVERY_BLOCKED_RETRY_MS,
							peer->empty_claims++);
	if (refused)
		peer->reclaim_us = clock_us(m->cfg.clock) + REFUSAL_MS * 1000;
}

static void retry_deferred(struct session_manager *m, struct sessions_peer *peer)
{
	deferred_retry(m, &peer->inbound.deferred);
	groups_on_lookup_done(m, peer->account);
}

/* Transient failures are retried indefinitely. After SESSIONS_TRIES_MAX other failures, the
 * waiting messages are rejected. */
static void retry_or_fail(struct session_manager *m, struct sessions_peer *peer, unsigned status,
			  uint64_t retry_s)
{
	bool transient = client_status_is_transient(status);

	peer->retry_us = backoff_deadline(m, peer->tries, retry_s);
	if (!transient || peer->tries < 8) /* 8 tries reach the maximum backoff */
		peer->tries++;
	if (transient || peer->tries < SESSIONS_TRIES_MAX) {
		/* The messages to this account, and to groups that need its keys, report the
		 * cause. */
		if (m->engine)
			delivery_keys_ready(m->engine, 0);
		return;
	}
	peer->not_found = !peer->has_list;
	if (peer->has_list)
		on_prekeys_missing(m, peer, ~0u, true);
	peer->want_list = peer->want_keys = false;
	peer->list_outdated = false;
	peer->lookup_abandoned = true;
	retry_deferred(m, peer);
	on_peer_updated(m, peer);
}

static void on_list_response(struct session_manager *m, struct sessions_peer *peer,
			     struct bytes body)
{
	enum key_log_verdict verdict = transparency_on_lookup(m, peer, body);

	if (verdict == KEY_LOG_SUPERSEDED)
		return; /* the lookup is still pending, and so is repeated */
	if (verdict == KEY_LOG_MALFORMED || verdict == KEY_LOG_NOT_COSIGNED) {
		retry_or_fail(m, peer, 503, 0);
		return;
	}
	peer->list_outdated = m->request->outdated;
	peer->looked_up_n = m->request->last_deferred;
	/* An outdated proof is enough for reading messages, but not for sending. */
	if (peer->want_list &&
	    (peers_awaits_replay(peer) ||
	     (verdict == KEY_LOG_OUTDATED &&
	      (!peer->has_list || peers_proof_age_ms(m, peer) > PROOF_LIFETIME_MS)))) {
		retry_deferred(m, peer);
		retry_or_fail(m, peer, 503, 0);
		return;
	}
	peer->want_list = false;
	if (peer->account == m->cfg.account && !peer->list_outdated)
		sessions_set_own_lookup_due(m, false);
	sessions_emit(m, SESSIONS_EV_LOOKED_UP, peer->account, NULL);
	retry_deferred(m, peer);
	m->count_strangers |= (peer->flags & PEER_FLAG_STRANGER) != 0;
	on_peer_updated(m, peer);
}

/* Marks the requested devices that the response does not mention as removed. */
static void mark_removed_devices(struct response_context *ctx, const char *body, size_t n)
{
	uint32_t empty[DEVLIST_DEVICES_MAX], epoch;
	unsigned n_empty, i;

	if (directory_parse_empty_devices(body, n, &epoch, empty, &n_empty) ||
	    epoch != ctx->peer->list.epoch)
		return;
	for (i = 0; i < n_empty; i++)
		ctx->present_mask |= peers_device_bit(ctx->peer, empty[i]);
	ctx->peer->removed_mask |= ctx->sessions->request->devices & ~ctx->present_mask;
}

/* Status 409 means that no requested device has prekeys, and 404 that the claim is refused, unless
 * a restore has lost the account. */
static void on_claim_response(struct session_manager *m, struct sessions_peer *peer,
			      unsigned status, const char *body, size_t n)
{
	struct response_context ctx = { .sessions = m, .peer = peer };
	unsigned missing;

	memset(peer->claim_hash, 0, sizeof peer->claim_hash);
	if (status == 200) {
		ctx.unnoticed_restore = names_unnoticed_restore(m, body, n);
		directory_parse_bundles(body, n, on_bundle, &ctx);
		mark_removed_devices(&ctx, body, n);
	}
	/* The renewal of another device's session may have been requested meanwhile. */
	peer->want_keys = peer->renew_mask & ~m->request->devices;
	peer->no_prekeys_mask &= ~m->request->devices;
	missing = m->request->devices & ~ctx.session_mask & ~peer->removed_mask;
	if (missing) {
		on_prekeys_missing(m, peer, missing, status == 404 && !peers_awaits_replay(peer));
		peer->list_outdated = true; /* the list may have changed instead */
	} else {
		peer->empty_claims = peer->early_claims = 0;
	}
	on_peer_updated(m, peer);
}

/* Handles the rejection of a list by a server that may have lost earlier ones. Returns true if the
 * next request needs no backoff. An earlier primary device may be publishing its lists too. */
static bool on_list_rejected(struct session_manager *m, unsigned status, const char *body, size_t n)
{
	bool replaying = m->own->replay_epoch, first = !m->own->rewound;
	uint32_t epoch;

	if (status == 409 && directory_parse_list_epoch(body, n, &epoch) == 0 &&
	    epoch < m->own->published_epoch && epoch + 1 != m->own->replay_epoch &&
	    (epoch + 1 < m->request->last || epoch < m->own->takeover_epoch)) {
		sessions_replay_lists(m, epoch + 1);
		m->own->rewound = true;
		return first;
	}
	/* The server has a later list, or one that the kept lists do not follow. */
	if (replaying) {
		sessions_replay_lists(m, 0);
		m->own->replay_refused = status == 409 && sessions_is_after_restore(m);
		if (m->own->replay_refused)
			sessions_lookup(m, m->cfg.account);
		peers_resume_messages(m, peers_find(m, m->cfg.account));
	}
	return replaying;
}

static void on_own_response(struct session_manager *m, enum sessions_call call, unsigned status,
			    const char *body, size_t n, uint64_t retry_s)
{
	struct sessions_peer *own_account = peers_find_or_add(m, m->cfg.account);
	uint32_t removed[DEVLIST_DEVICES_MAX];
	struct devlist published;
	unsigned n_removed;

	m->own->status = status;
	/* The account already has a device list. First assume a re-registration and try to
	 * publish its successor. If that fails too, this device must be linked. */
	if (call == CALL_PUT_LIST && (status == 409 || status == 403) && !m->own->published_epoch) {
		if (m->own->reregistering) {
			m->own->reregistering = false;
			sessions_resign_primary(m);
		} else {
			m->own->reregistering = true;
			own_account->has_list = false;
			sessions_lookup(m, m->cfg.account);
		}
		return;
	}
	if (call == CALL_PUT_LIST && (status == 409 || status == 403) &&
	    on_list_rejected(m, status, body, n))
		return;
	if (call == CALL_PUT_LIST && status == 409 && !m->own->replay_epoch &&
	    !m->own->lists_name_inactive &&
	    directory_parse_extra_devices(body, n, removed, &n_removed) == 0) {
		sessions_on_inactive_devices(m, removed, n_removed);
		return;
	}
	if (status < 200 || status > 299) {
		m->own->retry_us = backoff_deadline(m, m->own->tries++, retry_s);
		peers_resume_messages(m, own_account); /* to report the cause of their wait */
		return;
	}
	m->own->tries = 0;
	if (call == CALL_PUT_LIST) {
		m->own->reregistering = false;
		/* Use the epoch that was sent, because the local list may have changed since. */
		sessions_on_list_published(m, m->request->last);
		if (sessions_published_list(m, &published))
			rights_on_list(m, &published);
		on_peer_updated(m, own_account);
	} else if (call == CALL_COUNT_PREKEYS) {
		if (m->request->outdated)
			return;
		m->own->prekeys_counted = directory_parse_count(body, n,
								&m->own->server_prekeys.one_time,
								&m->own->server_prekeys.kem) == 0;
		if (!m->own->prekeys_counted)
			m->own->retry_us = backoff_deadline(m, m->own->tries++, 0);
	} else {
		keyring_mark_published(&m->own->keyring, m->request->last, sessions_now_ms(m));
		sessions_store_keyring(m);
	}
}

static void retry_group(struct session_manager *m, struct sessions_group *g, uint64_t retry_s)
{
	g->retry_us = backoff_deadline(m, g->tries, retry_s);
	g->tries += g->tries < 8;
	if (m->engine)
		delivery_keys_ready(m->engine, g->group); /* to report the cause of the wait */
}

static void on_group_response(struct session_manager *m, enum sessions_call call, unsigned status,
			      const char *body, size_t n, uint64_t retry_s)
{
	struct sessions_group *g = groups_find(m, m->request->account);

	g->retry_us = 0;
	if (call == CALL_REPLAY_GROUP_CHANGE) {
		if (!replay_on_response(m, g, status, bytes_of(body, n)))
			retry_group(m, g, retry_s);
		return;
	}
	if (call == CALL_GET_GROUP_CHANGES ? !groups_on_changes_response(m, g, status, body, n) :
					     client_status_is_transient(status))
		retry_group(m, g, retry_s);
	else if (call == CALL_GET_GROUP_BODY)
		groups_on_body_response(m, g, status, body, n);
	else if (call == CALL_POST_GROUP_CHANGE)
		groups_on_change_response(m, g, status, body, n);
}

/* The other lookups in that shard would each take as long to fail, and groups wait for them. */
static void on_shard_unavailable(struct session_manager *m, uint64_t account)
{
	MAP_FOREACH(slot, &m->peers) {
		struct sessions_peer *peer = slot->val;

		if (peer->want_list && !peer->tries && peer->account != account &&
		    key_log_same_shard(m, peer->account, account))
			peer->tries = 1;
	}
}

bool sessions_failure_expected(const struct session_manager *m, unsigned request, unsigned status)
{
	switch (m->in_flight->requests[request - 1].call) {
	case CALL_PUT_LIST: /* after a re-registration or a restore; see on_own_response() */
		return status == 409 && (!m->own->published_epoch || m->own->replay_epoch);
	case CALL_CLAIM_PREKEYS: /* a new device is still publishing its prekeys */
		return status == 409 || status == 404;
	case CALL_GET_GROUP_CHANGES:
	case CALL_POST_GROUP_CHANGE:
	case CALL_REPLAY_GROUP_CHANGE:
	case CALL_GET_GROUP_BODY: /* the group code handles or reports rejections */
		return status >= 400 && !client_status_is_transient(status);
	default:
		return status == 404;
	}
}

void sessions_on_response(struct session_manager *m, unsigned request, unsigned status,
			  const char *body, size_t n, uint64_t retry_s)
{
	struct sessions_request *r = &m->in_flight->requests[request - 1];
	struct sessions_peer *peer = peers_find(m, r->account);
	enum sessions_call call = r->call;
	bool not_cosigned = status == 503 &&
			    directory_is_problem(body, n, "/problems/not-cosigned");

	if (status == 404 && names_unnoticed_restore(m, body, n))
		status = 500;
	m->request = r;
	r->call = CALL_NONE;
	m->in_flight->network_failed |= status == 0;
	if (call == CALL_GET_LIST)
		peer->not_cosigned = not_cosigned;
	if (status == 503 && !not_cosigned)
		on_shard_unavailable(m, r->account);
	if (call >= CALL_GET_GROUP_CHANGES)
		on_group_response(m, call, status, body, n, retry_s);
	else if (call >= CALL_PUT_LIST)
		on_own_response(m, call, status, body, n, retry_s);
	else if (call == CALL_GET_LIST && status == 200)
		on_list_response(m, peer, bytes_of(body, n));
	else if (call == CALL_CLAIM_PREKEYS && (status == 200 || status == 404 || status == 409))
		on_claim_response(m, peer, status, body, n);
	else
		retry_or_fail(m, peer, status, retry_s);
	m->cfg.store->ops->sync(m->cfg.store, NULL);
}
