/* The session manager's background work: automatic messages, the limit on strangers, and the
 * retries and key distribution of groups. */
#include "client/sessions/groups/decrypt.h"
#include "client/sessions/groups/forks.h"
#include "client/sessions/groups/history.h"
#include "client/sessions/groups/rights.h"
#include "client/sessions/groups/sender_keys.h"
#include "client/sessions/in_flight.h"
#include "client/sessions/inbound.h"
#include "client/sessions/key_log.h"
#include "client/sessions/outgoing.h"
#include "client/sessions/peers.h"
#include "client/sessions/removals.h"

#define AUTO_RETRY_US 60000000ull /* after the outbox has refused a message */

static int send_auto_message(struct session_manager *m, const struct sessions_peer *peer,
			     enum auto_message kind)
{
	struct content request = { .kind = CONTENT_RETRY, .reason = CONTENT_NO_SENDER_KEY };
	uint64_t seq;

	if (inbound_is_blocked(m, peer->account))
		return 0;
	if (kind == AUTO_HEARTBEAT)
		return sessions_send_heartbeat(m, peer->account);
	if (kind == AUTO_REQUEST_KEYS)
		return outgoing_send(m, peer->account, &request, 0, &seq, NULL);
	MAP_FOREACH(slot, &m->groups)
		groups_resend_key(m, slot->val, peer);
	return 0;
}

static void send_due_auto_messages(struct session_manager *m, struct sessions_peer *peer)
{
	struct inbound_peer *in = &peer->inbound;
	uint64_t now = clock_us(m->cfg.clock);

	for (enum auto_message kind = 0; kind < AUTO_MESSAGE_KINDS; kind++) {
		uint64_t at_us = inbound_auto_message_us(m, peer, kind);

		if (!(in->due >> kind & 1))
			continue;
		if (at_us) {
			inbound_schedule_auto_messages(m, at_us);
		} else if (send_auto_message(m, peer, kind)) {
			inbound_schedule_auto_messages(m, now + AUTO_RETRY_US);
		} else {
			inbound_finish_auto_message(m, peer, kind);
		}
	}
}

/* Those with pending work are bounded by the limits of that work. */
static bool is_idle_stranger(const struct session_manager *m, const struct sessions_peer *peer)
{
	return peer->flags & PEER_FLAG_STRANGER && !peer->inbound.deferred.n &&
	       !peer->list_outdated && !in_flight_concerns(m, peer->account);
}

/* Returns the least recently active stranger if there are too many, or else NULL. */
static struct sessions_peer *excess_stranger(const struct session_manager *m)
{
	struct sessions_peer *oldest = NULL;
	size_t n = 0;

	MAP_FOREACH(slot, &m->peers) {
		struct sessions_peer *peer = slot->val;

		if (!is_idle_stranger(m, peer))
			continue;
		n++;
		if (!oldest || peer->inbound.active_us < oldest->inbound.active_us)
			oldest = peer;
	}
	return n > INBOUND_STRANGERS_MAX ? oldest : NULL;
}

/* Their messages stay. Later ones in the lost sessions are requested again on acceptance. */
static void forget_excess_strangers(struct session_manager *m)
{
	struct sessions_peer *peer;

	while ((peer = excess_stranger(m))) {
		if (m->cfg.consent &&
		    m->cfg.consent(m->cfg.arg, peer->account) == SESSIONS_ACCEPTED)
			peers_touch(m, peer->account, ORIGIN_CONTACT);
		else
			peers_forget(m, peer);
	}
}

static bool poll_peers(struct session_manager *m)
{
	struct buf accounts = BUF_INIT;

	if (m->count_strangers && m->peers.len > INBOUND_STRANGERS_MAX)
		forget_excess_strangers(m);
	m->count_strangers = false;
	if (!m->inbound->auto_messages_us || clock_us(m->cfg.clock) < m->inbound->auto_messages_us)
		return false;
	m->inbound->auto_messages_us = 0;
	/* Sending may add entries to the map. */
	MAP_FOREACH(slot, &m->peers)
		if (((const struct sessions_peer *)slot->val)->inbound.due)
			buf_u64(&accounts, slot->key);
	for (size_t at = 0; at < accounts.len; at += 8)
		send_due_auto_messages(m, peers_find(m, get_u64(accounts.data + at)));
	buf_release(&accounts);
	return true;
}

/* A sender pays for an invented group only while its message is deferred. */
static void free_unused_groups(struct session_manager *m)
{
	struct buf unused = BUF_INIT;

	MAP_FOREACH(slot, &m->groups) {
		const struct sessions_group *g = slot->val;

		if (g->only_deferred && !g->deferred.n)
			buf_u64(&unused, g->group);
	}
	for (size_t at = 0; at < unused.len; at += 8)
		groups_free(map_del(&m->groups, get_u64(unused.data + at)));
	buf_release(&unused);
}

bool sessions_poll(struct session_manager *m)
{
	bool progress = false;

	if (!m->engine)
		return false;
	key_log_poll(m);
	removals_poll(m);
	MAP_FOREACH(slot, &m->groups) {
		progress |= groups_retry_decryption(m, slot->val);
		rights_poll(m, slot->val);
		forks_poll(m, slot->val);
		progress |= groups_distribute_key(m, slot->val);
	}
	if (progress)
		free_unused_groups(m);
	return poll_peers(m) || progress;
}
