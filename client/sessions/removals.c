/* Tracks the removed devices of peers, and the cutoff for their messages. See removals.h. */
#include "client/sessions/deferred.h"
#include "client/sessions/group_table.h"
#include "client/sessions/removals.h"

#include <string.h>

#define BACKLOG_MS 3600000
#define ERASED_BACKLOG_MS (31 * DAY_MS) /* longer than any record stays in an inbox */
#define CHECK_US 1000000

static bool has_identity(const struct devlist *l, const uint8_t *fingerprint)
{
	return memcmp(l->fingerprint, fingerprint, sizeof l->fingerprint) == 0;
}

static bool is_listed(const struct devlist *l, const struct device_removal *r)
{
	return has_identity(l, r->fingerprint) && devlist_device(l, r->device);
}

const struct device_removal *removals_find(const struct sessions_peer *peer,
					   const uint8_t *fingerprint, uint32_t device)
{
	for (unsigned i = 0; i < peer->n_removals; i++) {
		const struct device_removal *r = &peer->removals[i];

		if (r->device == device &&
		    memcmp(r->fingerprint, fingerprint, sizeof r->fingerprint) == 0)
			return r;
	}
	return NULL;
}

const struct devlist_device *removals_current_device(const struct sessions_peer *peer,
						     uint32_t device)
{
	return peer && peer->has_list && !removals_find(peer, peer->list.fingerprint, device) ?
		       devlist_device(&peer->list, device) :
		       NULL;
}

bool sessions_is_current_device(const struct session_manager *m, uint64_t account, uint32_t device)
{
	const struct sessions_peer *peer = peers_find(m, account);

	return removals_current_device(peer, device) && !(peer->flags & PEER_FLAG_ERASED);
}

static void delete_removal(struct sessions_peer *peer, unsigned i)
{
	memmove(&peer->removals[i], &peer->removals[i + 1],
		(--peer->n_removals - i) * sizeof *peer->removals);
}

/* The oldest removal that the pinned list shows too makes room. */
static void add_removal(struct sessions_peer *peer, const struct device_removal *r)
{
	for (unsigned i = 0; peer->n_removals == PEER_REMOVALS_MAX; i++)
		if (!is_listed(&peer->list, &peer->removals[i]))
			delete_removal(peer, i);
	peer->removals[peer->n_removals++] = *r;
}

struct cutoff_wait cutoff_wait_begin(const struct session_manager *m)
{
	return (struct cutoff_wait){ sessions_now_ms(m),
				     clock_us(m->cfg.clock) + REMOVAL_IN_FLIGHT_MS * 1000ull };
}

bool cutoff_wait_is_over(const struct session_manager *m, const struct cutoff_wait *wait,
			 uint64_t ms)
{
	return clock_us(m->cfg.clock) >= wait->earliest_us &&
	       groups_has_elapsed(m, wait->since_ms, ms);
}

void removals_on_list(struct session_manager *m, struct sessions_peer *peer,
		      const struct devlist *l)
{
	struct device_removal r = { .list_epoch = l->epoch, .wait = cutoff_wait_begin(m) };

	/* An identity returns if the server had replaced it with a false one. */
	for (unsigned i = peer->n_removals; i--;)
		if (l->epoch > peer->removals[i].list_epoch && is_listed(l, &peer->removals[i]))
			delete_removal(peer, i);
	memcpy(r.fingerprint, peer->list.fingerprint, sizeof r.fingerprint);
	for (unsigned i = 0; peer->has_list && i < peer->list.n; i++) {
		r.device = peer->list.devices[i].device;
		if (is_listed(l, &r) || removals_find(peer, r.fingerprint, r.device))
			continue;
		add_removal(peer, &r);
		m->removals_check_us = 0;
		groups_revoke_all_keys(m, peer->account);
	}
}

bool removals_unpinned_list(const struct session_manager *m, const struct sessions_peer *peer,
			    struct devlist *l)
{
	struct buf b = BUF_INIT;
	bool found = !sessions_row_get(m, KEYSTORE_UNPINNED_LIST, peer->account, 0, &b) &&
		     !devlist_decode(l, b.data, b.len, NULL);

	buf_release(&b);
	return found && has_identity(l, peer->list.fingerprint);
}

bool removals_on_unproven_list(struct session_manager *m, struct sessions_peer *peer,
			       const struct devlist *l)
{
	struct buf b = BUF_INIT;
	struct devlist kept;

	if (!peer->has_list || !has_identity(l, peer->list.fingerprint) ||
	    l->epoch <= peer->list.epoch ||
	    (removals_unpinned_list(m, peer, &kept) && l->epoch <= kept.epoch))
		return false;
	devlist_encode(&b, l);
	sessions_row_put(m, KEYSTORE_UNPINNED_LIST, peer->account, 0, b.data, b.len);
	buf_release(&b);
	removals_on_list(m, peer, l);
	return true;
}

void removals_on_pinned(struct session_manager *m, struct sessions_peer *peer)
{
	struct devlist kept;

	if (!removals_unpinned_list(m, peer, &kept))
		return;
	if (kept.epoch > peer->list.epoch)
		removals_on_list(m, peer, &kept);
	else
		sessions_row_put(m, KEYSTORE_UNPINNED_LIST, peer->account, 0, NULL, 0);
}

/* A device that has been offline gets more time to read its inbox. It does so only once, because
 * the server can pretend that the inbox never ends. Returns true if a cutoff is still ahead. */
static bool advance(struct session_manager *m, struct sessions_peer *peer)
{
	bool live = delivery_state(m->engine) == DELIVERY_LIVE, changed = false, ahead = false;

	for (unsigned i = 0; i < peer->n_removals; i++) {
		struct device_removal *r = &peer->removals[i];
		bool backlog = r->phase == REMOVAL_BACKLOG;

		if (r->phase == REMOVAL_CUT_OFF)
			continue;
		if ((backlog && live) ||
		    cutoff_wait_is_over(m, &r->wait, backlog ? BACKLOG_MS : REMOVAL_IN_FLIGHT_MS)) {
			r->phase = backlog || live ? REMOVAL_CUT_OFF : REMOVAL_BACKLOG;
			r->wait = cutoff_wait_begin(m);
			r->last_deferred = m->deferred->last_n;
			changed = true;
		}
		ahead |= r->phase != REMOVAL_CUT_OFF;
	}
	if (changed)
		peers_store_entry(m, peer);
	return ahead;
}

void removals_on_message(struct session_manager *m, uint64_t account)
{
	struct sessions_peer *peer = peers_find(m, account);

	if (peer)
		advance(m, peer);
}

bool removals_before_cutoff(const struct session_manager *m, const struct device_removal *r)
{
	const struct deferred_entry *deferred = m->deferred->retrying;

	return r->phase != REMOVAL_CUT_OFF || (deferred && deferred->n <= r->last_deferred);
}

bool removals_after_erasure(const struct session_manager *m, const struct sessions_peer *peer)
{
	const struct deferred_entry *deferred = m->deferred->retrying;

	return peer->flags & PEER_FLAG_ERASED &&
	       (deferred ? deferred->since_ms : sessions_now_ms(m)) >
		       peer->proven_ms + ERASED_BACKLOG_MS;
}

bool sessions_signer_was_removed(const struct session_manager *m, const struct groupchange *c)
{
	const struct sessions_peer *peer = peers_find(m, c->actor);
	const struct device_removal *r;

	if (!peer || groupchange_is_server_issued(c))
		return false;
	if (removals_after_erasure(m, peer))
		return sessions_group_has_this_device(m, c->group);
	r = removals_find(peer, c->list.fingerprint, c->device);
	if (r)
		return r->phase == REMOVAL_CUT_OFF;
	return peer->has_list && has_identity(&c->list, peer->list.fingerprint) &&
	       c->list.epoch < peer->list.epoch && !devlist_device(&peer->list, c->device) &&
	       sessions_group_has_this_device(m, c->group);
}

void removals_poll(struct session_manager *m)
{
	uint64_t now_us = clock_us(m->cfg.clock);

	if (now_us < m->removals_check_us || delivery_state(m->engine) != DELIVERY_LIVE)
		return;
	m->removals_check_us = UINT64_MAX;
	MAP_FOREACH(slot, &m->peers)
		if (advance(m, slot->val))
			m->removals_check_us = now_us + CHECK_US;
}
