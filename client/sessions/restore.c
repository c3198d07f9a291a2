/* Schedules the session manager's recovery from a restore of the server. See restore.h. */
#include "client/sessions/restore.h"

#include "base/minmax.h"
#include "client/sessions/account_state.h"
#include "client/sessions/group_table.h"
#include "client/sessions/in_flight.h"
#include "client/sessions/inbound.h"
#include "client/sessions/key_log.h"
#include "client/sessions/own_keys.h"
#include "client/sessions/peers.h"

/* The shards' clocks differ, and a group's message is copied after its acknowledgement. */
#define MARGIN_MS 600000

/* The lookup shows whether a list has vanished with the lost part of the key log. */
static void require_new_proof(struct session_manager *m, struct sessions_peer *peer)
{
	peer->has_gossip = false;
	/* A claim that preceded the proof of the restore may have failed for a lost account. */
	peer->removed_mask = peer->no_prekeys_mask = 0;
	peer->claim_refused = false;
	if (!peer->has_list || (peer->account == m->cfg.account && m->own->primary))
		return;
	peer->flags |= PEER_FLAG_RESTORED;
	peers_store_entry(m, peer);
	if (!(peer->flags & PEER_FLAG_STRANGER))
		inbound_lookup(m, peer->account, ORIGIN_MEMBER);
}

static void publish_keys_again(struct session_manager *m)
{
	/* The response to the latest list shows whether the server has lost any. */
	sessions_replay_lists(m, m->own->published_epoch);
	m->own->rewound = false;
	keyring_mark_unpublished(&m->own->keyring);
	sessions_store_keyring(m);
	m->own->prekeys_counted = false;
	in_flight_outdate(m, CALL_COUNT_PREKEYS, m->cfg.account);
	m->own->maintenance_us = 0;
	/* A request that preceded the proof of the restore has failed for lack of the lists. */
	m->own->retry_us = m->own->tries = 0;
}

static void restart_group(struct session_manager *m, struct sessions_group *g)
{
	if (g->state.epoch)
		groups_start_replay(m, g);
	if (!g->sender_key.key.id)
		return;
	/* The messages that distributed the key may be lost. */
	sender_key_retire(&g->sender_key.key);
	groups_store_sender_key(m, g);
}

void restore_begin(struct session_manager *m, uint64_t lost_since_ms)
{
	const struct sessions_event ev = { .type = SESSIONS_EV_RESTORED,
					   .account = m->cfg.account,
					   .time_ms = lost_since_ms -
						      min_u64(lost_since_ms, MARGIN_MS) };

	MAP_FOREACH(slot, &m->peers)
		require_new_proof(m, slot->val);
	MAP_FOREACH(slot, &m->groups)
		restart_group(m, slot->val);
	publish_keys_again(m);
	account_state_request_snapshot(m);
	if (m->cfg.event)
		m->cfg.event(m->cfg.arg, &ev);
}

bool restore_is_unconfirmed(const struct session_manager *m)
{
	return key_log_expects_restore(m) && peers_find(m, m->cfg.account)->want_list;
}

bool sessions_is_after_restore(const struct session_manager *m)
{
	return key_log_expects_restore(m) || key_log_restore_is_recent(m);
}
