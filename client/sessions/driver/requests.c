/* Schedules the session manager's HTTP requests, in this order of priority:
 *
 *   PUT  /v1/devices/list             publish this account's device list
 *   GET  /v1/keys/count               count this device's remaining prekeys
 *   PUT  /v1/keys                     publish prekeys
 *   GET  /v1/transparency/search      fetch a device list with its proof
 *   POST /v1/keys/{account}/take      claim prekeys for new sessions
 *   GET, POST /v1/groups/...          fetch, submit and replay group changes
 *
 * Requests that only another account has caused are made within the budget of their origin
 * (inbound.h). The lookups for contacts come before those of groups, and everything else last.
 *
 * At most one request per shard is in flight, so an unavailable shard delays only its own. */
#include "base/alloc.h"
#include "base/minmax.h"
#include "client/sessions/deferred.h"
#include "client/sessions/directory.h"
#include "client/sessions/driver/transparency.h"
#include "client/sessions/group_table.h"
#include "client/sessions/groups/change.h"
#include "client/sessions/groups/history.h"
#include "client/sessions/groups/pointers.h"
#include "client/sessions/groups/replay.h"
#include "client/sessions/in_flight.h"
#include "client/sessions/inbound.h"
#include "client/sessions/key_log.h"
#include "client/sessions/own_keys.h"
#include "client/sessions/peers.h"
#include "client/sessions/restore.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define MAINTENANCE_INTERVAL_US (86400ull * 1000000)

static uint64_t now_us(const struct session_manager *m)
{
	return clock_us(m->cfg.clock);
}

/* ---- requests in flight ------------------------------------------------------------------ */

/* Returns true if a request for this account or group may start. Retries leave room for others. */
static bool may_start(const struct session_manager *m, uint64_t account, bool retry)
{
	unsigned n = 0;

	if (is_group_id(account) && sessions_list_is_provisional(m))
		return false; /* this account's identity is not settled */
	if (is_group_id(account) && restore_is_unconfirmed(m))
		return false; /* the group may need a replay first */
	FOR_EACH_IN_FLIGHT(r, m) {
		if (key_log_same_shard(m, r->account, account))
			return false;
		n++;
	}
	return n < (retry ? SESSIONS_REQUESTS_MAX / 2 : SESSIONS_REQUESTS_MAX);
}

/* ---- choosing the next request ----------------------------------------------------------- */

/* Lists the devices whose session is missing or due for renewal, and returns their number. */
static unsigned devices_needing_session(struct session_manager *m, struct sessions_peer *peer,
					uint32_t *devices)
{
	unsigned i, n = 0;

	for (i = 0; peer->has_list && i < peer->list.n; i++) {
		const struct devlist_device *d = &peer->list.devices[i];
		struct session_set s;
		struct remote_device remote;

		if ((peer->account == m->cfg.account && d->device == m->cfg.device) ||
		    peer->removed_mask >> i & 1)
			continue;
		remote_device_from_list(&remote, peer->account, d);
		if (peers_load_sessions(m, peer->account, d->device, &s))
			session_set_init(&s);
		if (peer->renew_mask >> i & 1 ||
		    session_set_status(&s, &m->own->self, &remote, sessions_now_ms(m)) !=
			    SESSION_READY)
			devices[n++] = d->device;
		session_set_release(&s);
	}
	return n;
}

static enum sessions_call next_peer_call(struct session_manager *m, struct sessions_peer *peer)
{
	uint32_t devices[DEVLIST_DEVICES_MAX];
	unsigned n, i;

	if (peer->awaits_prekeys && now_us(m) >= peer->reclaim_us) {
		peer->awaits_prekeys = false;
		peers_resume_messages(m, peer);
	}
	if (!(peer->want_list || peer->want_keys) || now_us(m) < peer->retry_us ||
	    !may_start(m, peer->account, peer->tries))
		return CALL_NONE;
	m->request->retry = peer->tries;
	if (peer->want_list)
		return CALL_GET_LIST;
	n = devices_needing_session(m, peer, devices);
	if (n == 0) {
		/* An incoming message has established the session, so resume sending. */
		peer->want_keys = false;
		peers_resume_messages(m, peer);
		return CALL_NONE;
	}
	buf_clear(&m->request->body);
	directory_encode_claim(&m->request->body, devices, n);
	m->request->devices = 0;
	for (i = 0; i < n; i++)
		m->request->devices |= peers_device_bit(peer, devices[i]);
	peer->claimed_ms = sessions_now_ms(m);
	return CALL_CLAIM_PREKEYS;
}

/* Builds the request body and returns true if this device has a list to publish. */
static bool prepare_list_upload(struct session_manager *m)
{
	const struct sessions_peer *own_account = peers_find(m, m->cfg.account);
	struct buf list = BUF_INIT;
	struct devlist next;

	if (!own_account || !own_account->has_list)
		return false;
	if (m->own->primary && own_account->removed_mask &&
	    m->own->published_epoch == own_account->list.epoch)
		sessions_prune_own_list(m);
	if (!sessions_has_unpublished_list(m))
		return false;
	sessions_next_own_list(m, &next);
	devlist_encode(&list, &next);
	buf_clear(&m->request->body);
	directory_encode_list(&m->request->body, &list);
	m->request->last = next.epoch;
	m->request->devices = 0;
	for (unsigned i = 0; i < next.n; i++)
		if (devlist_device(&own_account->list, next.devices[i].device))
			m->request->devices |= 1u << i;
	buf_release(&list);
	return true;
}

static bool prepare_prekey_upload(struct session_manager *m)
{
	struct prekeys *k;
	struct buf b = BUF_INIT;

	if (m->own->prekeys_counted) {
		m->own->prekeys_counted = false;
		m->own->maintenance_us = now_us(m) + MAINTENANCE_INTERVAL_US;
		m->own->publish_due = true;
		if (keyring_maintain(&m->own->keyring, m->own->self.suites, &m->own->server_prekeys,
				     sessions_now_ms(m), m->cfg.rand))
			sessions_store_keyring(m);
	}
	if (!m->own->publish_due)
		return false;
	k = xmalloc(sizeof *k);
	m->request->last = keyring_prepare_upload(&m->own->keyring, &m->own->self, k);
	if (m->request->last) {
		prekeys_encode(&b, k);
		buf_clear(&m->request->body);
		directory_encode_keys(&m->request->body, &b);
		buf_release(&b);
	} else {
		m->own->publish_due = false;
		if (!m->own->ready)
			sessions_emit(m, SESSIONS_EV_READY, m->cfg.account, NULL);
		m->own->ready = true;
	}
	free(k);
	return m->request->last != 0;
}

static enum sessions_call next_own_call(struct session_manager *m)
{
	if (now_us(m) < m->own->retry_us || !may_start(m, m->cfg.account, false))
		return CALL_NONE;
	m->request->retry = false;
	if (prepare_list_upload(m))
		return CALL_PUT_LIST;
	if (m->own->unlisted || m->own->reregistering)
		return CALL_NONE;
	if (now_us(m) >= m->own->maintenance_us && !m->own->prekeys_counted)
		return CALL_COUNT_PREKEYS;
	return prepare_prekey_upload(m) ? CALL_PUT_KEYS : CALL_NONE;
}

static bool is_stranger(const struct sessions_peer *peer)
{
	return peer->flags & PEER_FLAG_STRANGER;
}

enum priority { PRIORITY_URGENT, PRIORITY_NORMAL, PRIORITY_STRANGER };

/* A group message can need a thousand lookups and claims, which must not delay other chats. */
static enum priority priority_of(const struct session_manager *m, const struct sessions_peer *peer)
{
	if (is_stranger(peer))
		return PRIORITY_STRANGER;
	if ((peer->want_list || peer->want_keys) && m->engine &&
	    delivery_has_user_message(m->engine, peer->account))
		return PRIORITY_URGENT;
	return peer->account == m->cfg.account ? PRIORITY_URGENT : PRIORITY_NORMAL;
}

static enum sessions_call next_call_of_peers(struct session_manager *m, enum priority priority)
{
	MAP_FOREACH(slot, &m->peers) {
		struct sessions_peer *peer = slot->val;
		enum sessions_call call = priority_of(m, peer) == priority ?
						  next_peer_call(m, peer) :
						  CALL_NONE;

		m->request->account = peer->account;
		if (call != CALL_NONE)
			return call;
	}
	return CALL_NONE;
}

static bool group_has_requests(const struct session_manager *m, const struct sessions_group *g)
{
	return g->want_changes || groups_change_is_ready(m, g) || g->pointers.n;
}

/* Also fills in the path and the body of m->request. */
static enum sessions_call next_group_call(struct session_manager *m, struct sessions_group *g)
{
	if (g->recheck_us && clock_us(m->cfg.clock) >= g->recheck_us) {
		g->recheck_us = 0;
		g->rechecks++;
		groups_request_changes(g);
	}
	if (clock_us(m->cfg.clock) < g->retry_us)
		return CALL_NONE;
	if (replay_prepare_request(m, g))
		return CALL_REPLAY_GROUP_CHANGE;
	/* Other members can keep the fetches going, which must not delay their removal. A change
	 * that keeps failing must not delay the fetches either. */
	if (g->pending && !g->tries && (g->pending->fetched || !g->want_changes) &&
	    groups_change_is_ready(m, g))
		return groups_prepare_change_request(m, g);
	if (g->want_changes) {
		m->request->group_epoch = g->state.epoch;
		snprintf(m->request->path, sizeof m->request->path,
			 "/v1/groups/%016" PRIx64 "/changes?from=%u&limit=%d", g->group,
			 (uint32_t)max_u64(g->state.epoch, g->held.epoch) + 1, GROUP_CHANGES_PAGE);
		return CALL_GET_GROUP_CHANGES;
	}
	if (groups_prepare_body_request(m, g))
		return CALL_GET_GROUP_BODY;
	return groups_change_is_ready(m, g) ? groups_prepare_change_request(m, g) : CALL_NONE;
}

static enum sessions_call next_call_of_groups(struct session_manager *m, enum origin origin)
{
	MAP_FOREACH(slot, &m->groups) {
		struct sessions_group *g = slot->val;
		enum sessions_call call = CALL_NONE;

		if ((group_has_requests(m, g) || g->recheck_us) && groups_origin(m, g) == origin &&
		    may_start(m, g->group, g->tries))
			call = next_group_call(m, g);
		m->request->account = g->group;
		m->request->retry = g->tries;
		if (call != CALL_NONE)
			return call;
	}
	return CALL_NONE;
}

/* The account that has caused the fewest lookups lately goes first. */
static enum sessions_call next_background_lookup(struct session_manager *m, enum origin origin)
{
	struct sessions_peer *next = NULL;

	MAP_FOREACH(slot, &m->peers) {
		struct sessions_peer *peer = slot->val;

		if (peer->list_outdated && peer->inbound.origin == origin &&
		    now_us(m) >= max_u64(peer->retry_us, inbound_lookup_us(m, peer)) &&
		    may_start(m, peer->account, peer->tries) &&
		    (!next || peer->inbound.lookups_us < next->inbound.lookups_us))
			next = peer;
	}
	if (!next)
		return CALL_NONE;
	inbound_charge(m, origin, next);
	m->request->account = next->account;
	m->request->retry = next->tries;
	return CALL_GET_LIST;
}

static enum sessions_call next_stranger_call(struct session_manager *m)
{
	enum sessions_call call = next_background_lookup(m, ORIGIN_STRANGER);

	if (call != CALL_NONE || inbound_budget_us(m, ORIGIN_STRANGER))
		return call;
	call = next_call_of_peers(m, PRIORITY_STRANGER);
	if (call == CALL_NONE)
		call = next_call_of_groups(m, ORIGIN_STRANGER);
	if (call != CALL_NONE)
		inbound_charge(m, ORIGIN_STRANGER, NULL);
	return call;
}

/* Also sets m->request->account. */
static enum sessions_call next_call(struct session_manager *m)
{
	enum sessions_call call;

	m->request->account = m->cfg.account;
	call = next_own_call(m);
	if (call == CALL_NONE)
		call = next_call_of_peers(m, PRIORITY_URGENT);
	if (call == CALL_NONE)
		call = next_call_of_peers(m, PRIORITY_NORMAL);
	if (call == CALL_NONE)
		call = next_background_lookup(m, ORIGIN_CONTACT);
	if (call == CALL_NONE)
		call = next_call_of_groups(m, ORIGIN_MEMBER);
	if (call == CALL_NONE)
		call = next_background_lookup(m, ORIGIN_MEMBER);
	return call == CALL_NONE ? next_stranger_call(m) : call;
}

/* The server replays its response for a known idempotency key, so only an identical claim may
 * reuse the key. */
static void choose_claim_key(struct session_manager *m, struct sessions_peer *peer)
{
	uint8_t hash[SHA256_LEN];

	sha256(m->request->body.data, m->request->body.len, hash);
	if (memcmp(hash, peer->claim_hash, sizeof hash) != 0) {
		memcpy(peer->claim_hash, hash, sizeof hash);
		rand_fill(m->cfg.rand, peer->claim_key, sizeof peer->claim_key);
	}
	snprintf(m->request->key, sizeof m->request->key, "%016" PRIx64, get_be64(peer->claim_key));
}

unsigned sessions_next_request(struct session_manager *m, struct client_request *r)
{
	/* Indexed by enum sessions_call. */
	static const char *const method[] = { "",    "GET", "POST", "PUT", "PUT",
					      "GET", "GET", "POST", "GET", "POST" };
	unsigned slot = 0;
	enum sessions_call call;

	while (slot < SESSIONS_REQUESTS_MAX && m->in_flight->requests[slot].call != CALL_NONE)
		slot++;
	if (slot == SESSIONS_REQUESTS_MAX)
		return 0;
	m->request = &m->in_flight->requests[slot];
	call = next_call(m);
	/* Private keys must be durable before their public keys are published. */
	if (call == CALL_NONE || m->cfg.store->ops->sync(m->cfg.store, NULL))
		return 0;
	m->request->call = call;
	memset(r, 0, sizeof *r);
	r->method = method[call];
	r->path = m->request->path;
	m->request->outdated = false;
	m->request->last_deferred = m->deferred->last_n;
	switch (call) {
	case CALL_PUT_LIST:
		if (m->own->replay_epoch)
			snprintf(m->request->path, sizeof m->request->path,
				 "/v1/devices/list?replay=1&keep=%u", m->request->devices);
		else
			snprintf(m->request->path, sizeof m->request->path, "/v1/devices/list%s",
				 m->own->lists_name_inactive ? "?replay=1" : "");
		break;
	case CALL_PUT_KEYS:
		snprintf(m->request->path, sizeof m->request->path, "/v1/keys");
		break;
	case CALL_GET_GROUP_CHANGES:
	case CALL_POST_GROUP_CHANGE:
	case CALL_GET_GROUP_BODY:
	case CALL_REPLAY_GROUP_CHANGE:
		break; /* next_group_call() has set the path */
	case CALL_COUNT_PREKEYS:
		snprintf(m->request->path, sizeof m->request->path, "/v1/keys/count");
		break;
	case CALL_CLAIM_PREKEYS:
		choose_claim_key(m, peers_find(m, m->request->account));
		r->idempotency_key = m->request->key;
		snprintf(m->request->path, sizeof m->request->path, "/v1/keys/%016" PRIx64 "/take",
			 m->request->account);
		break;
	default:
		transparency_prepare_lookup(m);
		break;
	}
	if (strcmp(r->method, "GET") != 0) {
		r->body = m->request->body.data;
		r->body_len = m->request->body.len;
	}
	return slot + 1;
}

/* ---- timers and status ------------------------------------------------------------------- */

/* Returns the time until which a limit delays the group's requests, or 0. */
static uint64_t group_budget_us(const struct session_manager *m, const struct sessions_group *g)
{
	uint64_t at_us = inbound_budget_us(m, ORIGIN_STRANGER);

	return at_us && (group_has_requests(m, g) || g->recheck_us) &&
			       groups_origin(m, g) == ORIGIN_STRANGER ?
		       at_us :
		       0;
}

uint64_t sessions_deadline_us(const struct session_manager *m)
{
	uint64_t deadline = m->own->retry_us > now_us(m) ? m->own->retry_us :
							   m->own->maintenance_us;
	uint64_t strangers_us = inbound_budget_us(m, ORIGIN_STRANGER);

	if (deadline == 0 || !may_start(m, m->cfg.account, false))
		deadline = UINT64_MAX;
	if (m->inbound->auto_messages_us)
		deadline = min_u64(deadline, m->inbound->auto_messages_us);
	MAP_FOREACH(slot, &m->peers) {
		const struct sessions_peer *peer = slot->val;

		/* A response ends this wait. */
		if ((peer->want_list || peer->want_keys || peer->list_outdated ||
		     peer->awaits_prekeys) &&
		    !may_start(m, peer->account, peer->tries))
			continue;
		if (peer->want_list || peer->want_keys)
			deadline = min_u64(deadline, max_u64(peer->retry_us,
							     is_stranger(peer) ? strangers_us : 0));
		if (peer->list_outdated)
			deadline = min_u64(deadline,
					   max_u64(peer->retry_us, inbound_lookup_us(m, peer)));
		if (peer->awaits_prekeys && peer->reclaim_us < deadline)
			deadline = peer->reclaim_us;
	}
	MAP_FOREACH(slot, &m->groups) {
		const struct sessions_group *g = slot->val;
		uint64_t budget_us = group_budget_us(m, g);

		if ((group_has_requests(m, g) || g->recheck_us) &&
		    !may_start(m, g->group, g->tries))
			continue;
		if (group_has_requests(m, g))
			deadline = min_u64(deadline, max_u64(g->retry_us, budget_us));
		if (g->recheck_us)
			deadline = min_u64(deadline, max_u64(g->recheck_us, budget_us));
		if (g->key_request_us && g->key_request_us < deadline)
			deadline = g->key_request_us;
	}
	return deadline;
}

void sessions_on_connected(struct session_manager *m)
{
	if (key_log_expects_restore(m))
		sessions_lookup(m, m->cfg.account); /* messages wait for it */
	if (!m->in_flight->network_failed)
		return;
	m->in_flight->network_failed = false;
	m->own->retry_us = 0;
	MAP_FOREACH(slot, &m->peers)
		((struct sessions_peer *)slot->val)->retry_us = 0;
	MAP_FOREACH(slot, &m->groups)
		((struct sessions_group *)slot->val)->retry_us = 0;
}

void sessions_caught_up(struct session_manager *m)
{
	if (keyring_delete_used(&m->own->keyring))
		sessions_store_keyring(m);
}

void sessions_refresh(struct session_manager *m)
{
	sessions_set_own_lookup_due(m, true);
	sessions_lookup(m, m->cfg.account);
	m->own->prekeys_counted = false;
	in_flight_outdate(m, CALL_COUNT_PREKEYS, m->cfg.account);
	m->own->maintenance_us = 0;
}

size_t sessions_pending_count(const struct session_manager *m)
{
	const struct sessions_peer *me = peers_find(m, m->cfg.account);
	size_t n = restore_is_unconfirmed(m) && me->tries < OUTAGE_TRIES;

	MAP_FOREACH(slot, &m->peers) {
		const struct sessions_peer *peer = slot->val;

		if (peer->inbound.deferred.n && peer->tries < OUTAGE_TRIES &&
		    !inbound_lookup_us(m, peer) &&
		    (!(peer->flags & PEER_FLAG_UNPROVEN) || peer->list_outdated || peer->want_list))
			n += peer->inbound.deferred.n;
		n += peer->has_gossip && !peer->tries && peer->list_outdated &&
		     !inbound_lookup_us(m, peer);
	}
	MAP_FOREACH(slot, &m->groups) {
		const struct sessions_group *g = slot->val;

		n += (g->want_changes || g->want_decrypt || g->pointers.n ||
		      (!g->pending && groups_change_is_ready(m, g))) &&
		     g->tries < OUTAGE_TRIES && !group_budget_us(m, g);
	}
	return n;
}

bool sessions_ready(const struct session_manager *m)
{
	return m->own->ready;
}

bool sessions_published(const struct session_manager *m)
{
	const struct sessions_peer *own_account = peers_find(m, m->cfg.account);

	return m->own->ready && own_account && own_account->has_list &&
	       !sessions_has_unpublished_list(m);
}

unsigned sessions_publish_failures(const struct session_manager *m, unsigned *status)
{
	*status = m->own->status;
	return m->own->tries;
}

void sessions_retry_publication(struct session_manager *m)
{
	m->own->tries = 0;
	m->own->retry_us = 0;
}
