/* Schedules the session manager's HTTP requests, in this order of priority:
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
 * Requests that only another account has caused are made within the budget of their origin
 * (inbound.h). The lookups for contacts come before those of groups, and everything else last.
 *
 * At most one request per shard is in flight, so an unavailable shard delays only its own. That
 * also keeps the pinned head of a shard's key log unchanged while a proof that extends it is
 * fetched. */
#include "base/alloc.h"
#include "base/minmax.h"
#include "client/sessions/directory.h"
#include "client/sessions/groups.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define MAINTENANCE_INTERVAL_US (86400ull * 1000000)
#define OUTAGE_TRIES 4 /* failures in a row, after which other work stops waiting for a request */

static uint64_t now_us(const struct session_manager *m)
{
	return clock_us(m->cfg.clock);
}

void requests_resume_messages(struct session_manager *m, const struct sessions_contact *contact)
{
	/* Every envelope depends on this account's own device list. */
	if (m->client)
		delivery_keys_ready(m->client,
				    contact->account == m->cfg.account ? 0 : contact->account);
}

/* ---- requests in flight ------------------------------------------------------------------ */

#define FOR_EACH_IN_FLIGHT(r, m)                               \
	for (const struct sessions_request *r = (m)->requests; \
	     r < (m)->requests + SESSIONS_REQUESTS_MAX; r++)   \
		if (r->call != CALL_NONE)

/* The key log's mapping predates any slot move, but is the only one that a client knows. Until the
 * first log is pinned, everything counts as one shard. */
bool requests_same_shard(const struct session_manager *m, uint64_t a, uint64_t b)
{
	return !m->log.shards || keylog_shard(a, m->log.shards) == keylog_shard(b, m->log.shards);
}

/* Returns true if a request for this account or group may start. Retries leave room for others. */
static bool may_start(const struct session_manager *m, uint64_t account, bool retry)
{
	unsigned n = 0;

	if (is_group_id(account) && sessions_list_is_provisional(m))
		return false; /* its changes may be signed by this account's earlier devices */
	FOR_EACH_IN_FLIGHT(r, m)
	{
		if (requests_same_shard(m, r->account, account) ||
		    (r->call == CALL_GET_CONSISTENCY &&
		     requests_same_shard(m, m->cfg.account, account)))
			return false;
		n++;
	}
	return n < (retry ? SESSIONS_REQUESTS_MAX / 2 : SESSIONS_REQUESTS_MAX);
}

bool requests_concern(const struct session_manager *m, uint64_t account)
{
	FOR_EACH_IN_FLIGHT(r, m)
	if (r->account == account)
		return true;
	return false;
}

void requests_outdate(struct session_manager *m, enum sessions_call call, uint64_t account)
{
	for (unsigned i = 0; i < SESSIONS_REQUESTS_MAX; i++)
		m->requests[i].outdated |= m->requests[i].call == call &&
					   m->requests[i].account == account;
}

bool sessions_awaits_response(const struct session_manager *m)
{
	FOR_EACH_IN_FLIGHT(r, m)
	if (!r->retry)
		return true;
	return false;
}

/* ---- choosing the next request ----------------------------------------------------------- */

/* Lists the devices whose session is missing or due for renewal, and returns their number. */
static unsigned devices_needing_session(struct session_manager *m, struct sessions_contact *contact,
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
		remote_device_from_list(&peer, contact->account, d);
		if (contacts_load_sessions(m, contact->account, d->device, &s))
			session_set_init(&s);
		if (contact->renew_mask >> i & 1 ||
		    session_set_status(&s, &m->self, &peer, sessions_now_ms(m)) != SESSION_READY)
			devices[n++] = d->device;
		session_set_release(&s);
	}
	return n;
}

static enum sessions_call next_contact_call(struct session_manager *m,
					    struct sessions_contact *contact)
{
	uint32_t devices[DEVLIST_DEVICES_MAX];
	unsigned n, i;

	if (contact->awaits_prekeys && now_us(m) >= contact->reclaim_us) {
		contact->awaits_prekeys = false;
		requests_resume_messages(m, contact);
	}
	if (!(contact->want_list || contact->want_history || contact->want_consistency ||
	      contact->want_keys) ||
	    now_us(m) < contact->retry_us || !may_start(m, contact->account, contact->tries))
		return CALL_NONE;
	m->request->retry = contact->tries;
	if (contact->want_list)
		return CALL_GET_LIST;
	if (contact->want_history)
		return CALL_GET_LIST_HISTORY;
	if (may_start(m, m->cfg.account, false) && transparency_consistency_due(m, contact))
		return CALL_GET_CONSISTENCY;
	if (!contact->want_keys)
		return CALL_NONE;
	n = devices_needing_session(m, contact, devices);
	if (n == 0) {
		/* An incoming message has established the session, so resume sending. */
		contact->want_keys = false;
		requests_resume_messages(m, contact);
		return CALL_NONE;
	}
	buf_clear(&m->request->body);
	directory_encode_claim(&m->request->body, devices, n);
	m->request->devices = 0;
	for (i = 0; i < n; i++)
		m->request->devices |= contacts_device_bit(contact, devices[i]);
	contact->claimed_ms = sessions_now_ms(m);
	return CALL_CLAIM_PREKEYS;
}

/* Builds the request body and returns true if the primary device has a list to publish. */
static bool prepare_list_upload(struct session_manager *m)
{
	const struct sessions_contact *own_account = contacts_find(m, m->cfg.account);
	struct buf list = BUF_INIT;
	struct devlist next;

	if (!m->primary || !own_account || !own_account->has_list)
		return false;
	if (own_account->removed_mask && m->published_epoch == own_account->list.epoch)
		sessions_prune_own_list(m);
	if (m->published_epoch >= own_account->list.epoch)
		return false;
	sessions_next_own_list(m, &next);
	devlist_encode(&list, &next);
	buf_clear(&m->request->body);
	directory_encode_list(&m->request->body, &list);
	m->request->last = next.epoch;
	buf_release(&list);
	return true;
}

static bool prepare_prekey_upload(struct session_manager *m)
{
	struct prekeys *k;
	struct buf b = BUF_INIT;

	if (now_us(m) >= m->maintenance_us) {
		m->maintenance_us = now_us(m) + MAINTENANCE_INTERVAL_US;
		m->publish_due = true;
		transparency_monitor_self(m);
		if (keyring_maintain(&m->keyring, m->self.suites, &m->server_prekeys,
				     sessions_now_ms(m), m->cfg.rand))
			sessions_store_keyring(m);
	}
	if (!m->publish_due)
		return false;
	k = xmalloc(sizeof *k);
	m->request->last = keyring_prepare_upload(&m->keyring, &m->self, k);
	if (m->request->last) {
		prekeys_encode(&b, k);
		buf_clear(&m->request->body);
		directory_encode_keys(&m->request->body, &b);
		buf_release(&b);
	} else {
		m->publish_due = false;
		if (!m->ready)
			sessions_emit(m, SESSIONS_EV_READY, m->cfg.account, NULL);
		m->ready = true;
	}
	free(k);
	return m->request->last != 0;
}

static enum sessions_call next_own_call(struct session_manager *m)
{
	if (now_us(m) < m->own_retry_us || !may_start(m, m->cfg.account, false))
		return CALL_NONE;
	m->request->retry = false;
	if (prepare_list_upload(m))
		return CALL_PUT_LIST;
	if (m->unlisted || m->reregistering)
		return CALL_NONE;
	if (!m->prekeys_counted)
		return CALL_COUNT_PREKEYS;
	return prepare_prekey_upload(m) ? CALL_PUT_KEYS : CALL_NONE;
}

static bool is_stranger(const struct sessions_contact *contact)
{
	return contact->flags & CONTACT_FLAG_STRANGER;
}

enum priority { PRIORITY_URGENT, PRIORITY_NORMAL, PRIORITY_STRANGER };

/* A group message can need a thousand lookups and claims, which must not delay other chats. */
static enum priority priority_of(const struct session_manager *m,
				 const struct sessions_contact *contact)
{
	if (is_stranger(contact))
		return PRIORITY_STRANGER;
	if ((contact->want_list || contact->want_keys) && m->client &&
	    delivery_has_user_message(m->client, contact->account))
		return PRIORITY_URGENT;
	return contact->account == m->cfg.account ? PRIORITY_URGENT : PRIORITY_NORMAL;
}

static enum sessions_call next_call_of_contacts(struct session_manager *m, enum priority priority)
{
	MAP_FOREACH(slot, &m->contacts) {
		struct sessions_contact *contact = slot->val;
		enum sessions_call call = priority_of(m, contact) == priority ?
						  next_contact_call(m, contact) :
						  CALL_NONE;

		m->request->account = contact->account;
		if (call != CALL_NONE)
			return call;
	}
	return CALL_NONE;
}

static bool group_has_requests(const struct sessions_group *g)
{
	return g->want_changes || g->pending || g->pointers.n;
}

static enum sessions_call next_call_of_groups(struct session_manager *m, enum origin origin)
{
	MAP_FOREACH(slot, &m->groups) {
		struct sessions_group *g = slot->val;
		enum sessions_call call = CALL_NONE;

		if ((group_has_requests(g) || g->recheck_us) && groups_origin(m, g) == origin &&
		    may_start(m, g->group, g->tries))
			call = groups_next_request(m, g);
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
	struct sessions_contact *next = NULL;

	MAP_FOREACH(slot, &m->contacts) {
		struct sessions_contact *contact = slot->val;

		if (contact->list_outdated && contact->inbound.origin == origin &&
		    now_us(m) >= max_u64(contact->retry_us, inbound_lookup_us(m, contact)) &&
		    may_start(m, contact->account, contact->tries) &&
		    (!next || contact->inbound.lookups_us < next->inbound.lookups_us))
			next = contact;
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
	call = next_call_of_contacts(m, PRIORITY_STRANGER);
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
		call = next_call_of_contacts(m, PRIORITY_URGENT);
	if (call == CALL_NONE)
		call = next_call_of_contacts(m, PRIORITY_NORMAL);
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
static void choose_claim_key(struct session_manager *m, struct sessions_contact *contact)
{
	uint8_t hash[SHA256_LEN];

	sha256(m->request->body.data, m->request->body.len, hash);
	if (memcmp(hash, contact->claim_hash, sizeof hash) != 0) {
		memcpy(contact->claim_hash, hash, sizeof hash);
		rand_fill(m->cfg.rand, contact->claim_key, sizeof contact->claim_key);
	}
	snprintf(m->request->key, sizeof m->request->key, "%016" PRIx64,
		 get_be64(contact->claim_key));
}

unsigned sessions_next_request(struct session_manager *m, struct client_request *r)
{
	/* Indexed by enum sessions_call. */
	static const char *const method[] = { "",    "GET",  "POST", "PUT", "PUT", "GET",
					      "GET", "POST", "GET",  "GET", "GET" };
	unsigned slot = 0;
	enum sessions_call call;

	while (slot < SESSIONS_REQUESTS_MAX && m->requests[slot].call != CALL_NONE)
		slot++;
	if (slot == SESSIONS_REQUESTS_MAX)
		return 0;
	m->request = &m->requests[slot];
	call = next_call(m);
	/* Private keys must be durable before their public keys are published. */
	if (call == CALL_NONE || m->cfg.store->ops->sync(m->cfg.store, NULL))
		return 0;
	m->request->call = call;
	memset(r, 0, sizeof *r);
	r->method = method[call];
	r->path = m->request->path;
	m->request->outdated = false;
	m->request->last_deferred = m->deferred.last_n;
	switch (call) {
	case CALL_PUT_LIST:
		snprintf(m->request->path, sizeof m->request->path, "/v1/devices/list");
		break;
	case CALL_PUT_KEYS:
		snprintf(m->request->path, sizeof m->request->path, "/v1/keys");
		break;
	case CALL_GET_GROUP_CHANGES:
	case CALL_POST_GROUP_CHANGE:
	case CALL_GET_GROUP_BODY:
		break; /* groups_next_request() has set the path */
	case CALL_COUNT_PREKEYS:
		snprintf(m->request->path, sizeof m->request->path, "/v1/keys/count");
		break;
	case CALL_GET_LIST_HISTORY:
		snprintf(m->request->path, sizeof m->request->path,
			 "/v1/keys/%016" PRIx64 "?from=%u", m->request->account,
			 device_history_next_epoch(contacts_find(m, m->request->account)));
		break;
	case CALL_GET_CONSISTENCY:
		transparency_consistency_path(m, contacts_find(m, m->request->account),
					      m->request->path, sizeof m->request->path);
		break;
	case CALL_CLAIM_PREKEYS:
		choose_claim_key(m, contacts_find(m, m->request->account));
		r->idempotency_key = m->request->key;
		snprintf(m->request->path, sizeof m->request->path, "/v1/keys/%016" PRIx64 "/take",
			 m->request->account);
		break;
	default:
		m->request->with_proof = !m->log.unsupported;
		transparency_lookup_path(m, m->request->account, m->request->path,
					 sizeof m->request->path);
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
	const struct sessions_contact *actor = contacts_find(m, g->lookup_account);
	uint64_t at_us = inbound_budget_us(m, ORIGIN_STRANGER);

	if (actor && actor->list_outdated && !actor->want_list)
		return inbound_lookup_us(m, actor);
	return at_us && (group_has_requests(g) || g->recheck_us) &&
			       groups_origin(m, g) == ORIGIN_STRANGER ?
		       at_us :
		       0;
}

uint64_t sessions_deadline_us(const struct session_manager *m)
{
	uint64_t deadline = m->own_retry_us > now_us(m) ? m->own_retry_us : m->maintenance_us;
	uint64_t strangers_us = inbound_budget_us(m, ORIGIN_STRANGER);

	if (deadline == 0 || !may_start(m, m->cfg.account, false))
		deadline = UINT64_MAX;
	if (m->inbound.duties_us)
		deadline = min_u64(deadline, m->inbound.duties_us);
	MAP_FOREACH(slot, &m->contacts) {
		const struct sessions_contact *contact = slot->val;
		uint64_t check_us = contact->consistency_retry_us > contact->retry_us ?
					    contact->consistency_retry_us :
					    contact->retry_us;

		/* A response ends this wait. */
		if ((contact->want_list || contact->want_keys || contact->want_history ||
		     contact->list_outdated || contact->awaits_prekeys) &&
		    !may_start(m, contact->account, contact->tries))
			continue;
		if (contact->want_list || contact->want_keys || contact->want_history)
			deadline = min_u64(deadline,
					   max_u64(contact->retry_us,
						   is_stranger(contact) ? strangers_us : 0));
		if (contact->list_outdated)
			deadline = min_u64(deadline, max_u64(contact->retry_us,
							     inbound_lookup_us(m, contact)));
		if (contact->awaits_prekeys && contact->reclaim_us < deadline)
			deadline = contact->reclaim_us;
		/* Without a backoff, the check either runs now or waits for this account's
		 * list. */
		if (contact->want_consistency && check_us > now_us(m) && check_us < deadline)
			deadline = check_us;
	}
	MAP_FOREACH(slot, &m->groups) {
		const struct sessions_group *g = slot->val;
		uint64_t budget_us = group_budget_us(m, g);
		const struct sessions_contact *actor = contacts_find(m, g->lookup_account);

		if ((group_has_requests(g) || g->recheck_us) &&
		    (!may_start(m, g->group, g->tries) ||
		     (actor && !may_start(m, actor->account, actor->tries))))
			continue;
		if (actor && (actor->want_list || actor->list_outdated || actor->want_history))
			budget_us = max_u64(budget_us, actor->retry_us);
		if (group_has_requests(g))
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
	if (!m->network_failed)
		return;
	m->network_failed = false;
	m->own_retry_us = 0;
	MAP_FOREACH(slot, &m->contacts)
		((struct sessions_contact *)slot->val)->retry_us = 0;
	MAP_FOREACH(slot, &m->groups)
		((struct sessions_group *)slot->val)->retry_us = 0;
}

void sessions_caught_up(struct session_manager *m)
{
	if (keyring_delete_used(&m->keyring))
		sessions_store_keyring(m);
}

void sessions_refresh(struct session_manager *m)
{
	sessions_lookup(m, m->cfg.account);
	m->prekeys_counted = false;
	requests_outdate(m, CALL_COUNT_PREKEYS, m->cfg.account);
	m->maintenance_us = 0;
}

size_t sessions_pending_count(const struct session_manager *m)
{
	size_t n = 0;

	MAP_FOREACH(slot, &m->contacts) {
		const struct sessions_contact *contact = slot->val;

		if (contact->inbound.deferred.n && contact->tries < OUTAGE_TRIES &&
		    !inbound_lookup_us(m, contact))
			n += contact->inbound.deferred.n;
		n += contact->want_consistency && !contact->consistency_retry_us;
	}
	MAP_FOREACH(slot, &m->groups) {
		const struct sessions_group *g = slot->val;
		const struct sessions_contact *actor = contacts_find(m, g->lookup_account);

		n += (g->want_changes || g->want_decrypt || g->pointers.n) &&
		     g->tries < OUTAGE_TRIES && !(actor && actor->tries >= OUTAGE_TRIES) &&
		     !group_budget_us(m, g);
	}
	return n;
}

bool sessions_ready(const struct session_manager *m)
{
	return m->ready;
}

bool sessions_published(const struct session_manager *m)
{
	const struct sessions_contact *own_account = contacts_find(m, m->cfg.account);

	return m->ready && own_account && own_account->has_list &&
	       (!m->primary || m->published_epoch >= own_account->list.epoch);
}

unsigned sessions_publish_failures(const struct session_manager *m, unsigned *status)
{
	*status = m->own_status;
	return m->own_tries;
}

void sessions_retry_publication(struct session_manager *m)
{
	m->own_tries = 0;
	m->own_retry_us = 0;
}
