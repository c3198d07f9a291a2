/* The groups that the session manager knows, and the scheduling of their fetches. */
#include "base/alloc.h"
#include "client/sessions/group_table.h"
#include "client/sessions/in_flight.h"
#include "client/sessions/inbound.h"
#include "client/sessions/own_keys.h"

static void load_invite(const struct session_manager *m, struct sessions_group *g)
{
	struct buf b = BUF_INIT;

	if (sessions_row_get(m, KEYSTORE_INVITATION, g->group, 0, &b) == 0)
		invitation_decode(&g->invite, b.data, b.len);
	prim_wipe_buf(&b);
}

struct sessions_group *groups_find(const struct session_manager *m, uint64_t group)
{
	return map_get(&m->groups, group);
}

struct sessions_group *groups_find_or_add(struct session_manager *m, uint64_t group)
{
	struct sessions_group *g = groups_find(m, group);

	if (g) {
		g->only_deferred = false;
		return g;
	}
	g = xcalloc(1, sizeof *g);
	g->group = group;
	load_invite(m, g);
	map_put(&m->groups, group, g);
	return g;
}

bool groups_share_accepted(const struct session_manager *m, uint64_t account)
{
	MAP_FOREACH(slot, &m->groups) {
		const struct sessions_group *g = slot->val;

		if (groupstate_has_joined(&g->state, account) &&
		    groupstate_has_joined(&g->state, m->cfg.account) &&
		    inbound_group_is_accepted(m, g->group))
			return true;
	}
	return false;
}

bool groups_may_show_placeholder(const struct session_manager *m, const struct client_record *r)
{
	const struct sessions_group *g = groups_find(m, r->group);

	/* If the server cut the first fetch short, the state may lack genuine members. */
	return !g || !g->state.epoch || (g->not_found && !g->rights.cutoff_epoch) ||
	       groupstate_may_send(&g->state, r->from, r->cls);
}

enum origin groups_origin(const struct session_manager *m, const struct sessions_group *g)
{
	return g->pending || inbound_group_is_accepted(m, g->group) ? ORIGIN_MEMBER :
								      ORIGIN_STRANGER;
}

bool groups_awaits_new_approval(const struct session_manager *m, const struct sessions_group *g)
{
	return groupstate_unapproved(&g->state, m->cfg.account) &&
	       !groupstate_is_waiting(&g->state, m->cfg.account);
}

void groups_request_changes(struct sessions_group *g)
{
	g->want_changes = true;
	g->not_found = false;
	g->tries = 0;
}

void groups_set_behind(struct session_manager *m, struct sessions_group *g, bool behind)
{
	if (g->behind != behind)
		sessions_row_put(m, KEYSTORE_GROUP_EPOCHS, g->group, GROUP_ROW_BEHIND, "\1",
				 behind);
	g->behind = behind;
}

void groups_start_replay(struct session_manager *m, struct sessions_group *g)
{
	g->replay.wanted = true;
	g->replay.epoch = 0;
	groups_set_behind(m, g, true);
	groups_request_changes(g);
	in_flight_outdate(m, CALL_GET_GROUP_CHANGES, g->group);
	in_flight_outdate(m, CALL_REPLAY_GROUP_CHANGE, g->group);
}

void groups_start_fetch(struct session_manager *m, struct sessions_group *g, bool *fetching)
{
	if (g->not_found || g->invalid_history || !groupstate_role(&g->state, m->cfg.account) ||
	    (*fetching && g->want_changes))
		return;
	*fetching = true;
	groups_request_changes(g);
	in_flight_outdate(m, CALL_GET_GROUP_CHANGES, g->group);
}

bool groups_has_elapsed(const struct session_manager *m, uint64_t since_ms, uint64_t ms)
{
	uint64_t now_ms = sessions_now_ms(m);

	return now_ms >= since_ms + ms || now_ms + ms <= since_ms;
}

void groups_schedule_recheck(struct session_manager *m, struct sessions_group *g)
{
	if (!g->recheck_us)
		g->recheck_us = clock_us(m->cfg.clock) + GROUP_RECHECK_US;
}

void groups_on_hint(struct session_manager *m, struct sessions_group *g)
{
	if (g->hints >= GROUP_HINTS_MAX) {
		groups_schedule_recheck(m, g);
		return;
	}
	g->hints++;
	groups_request_changes(g);
	in_flight_outdate(m, CALL_GET_GROUP_CHANGES, g->group);
}

enum sessions_group_status sessions_group_status(const struct session_manager *m, uint64_t group)
{
	const struct sessions_group *g = groups_find(m, group);

	if (g && g->want_changes)
		return SESSIONS_GROUP_FETCHING;
	return g && g->invalid_history ? SESSIONS_GROUP_REJECTED : SESSIONS_GROUP_CURRENT;
}

bool sessions_group_is_behind(const struct session_manager *m, uint64_t group)
{
	const struct sessions_group *g = groups_find(m, group);

	return g && (g->behind || sessions_group_status(m, group) != SESSIONS_GROUP_CURRENT);
}

bool sessions_group_denied(const struct session_manager *m, uint64_t group)
{
	const struct sessions_group *g = groups_find(m, group);

	return g && g->not_found;
}

const struct groupstate *sessions_group_state(const struct session_manager *m, uint64_t group)
{
	const struct sessions_group *g = groups_find(m, group);

	return g && g->state.epoch ? &g->state : NULL;
}

bool groups_list_is_withheld(const struct session_manager *m, const struct sessions_group *g,
			     const struct sessions_peer *peer)
{
	uint32_t named = groupstate_identity(&g->state, peer->account).list_epoch;

	return peer->list.epoch < named && peer->sought_epoch >= named && !peer->want_list &&
	       !(peer->account == m->cfg.account && m->own->primary);
}

bool sessions_group_has_member(const struct session_manager *m, uint64_t group, uint64_t account)
{
	const struct sessions_group *g = groups_find(m, group);
	const struct sessions_peer *peer = peers_find(m, account);
	struct group_identity identity;

	if (!g || !peer || !peer->has_list)
		return false;
	identity = groupstate_identity(&g->state, account);
	/* This device stays a member even if it cannot tell which other devices its account has. */
	return group_identity_owns(&identity, &peer->list) &&
	       (account == m->cfg.account || !groups_list_is_withheld(m, g, peer));
}

bool sessions_group_awaits_list(const struct session_manager *m, uint64_t group, uint64_t account)
{
	const struct sessions_group *g = groups_find(m, group);
	const struct sessions_peer *peer = peers_find(m, account);

	return g && peer && peer->has_list && account != m->cfg.account &&
	       groups_list_is_withheld(m, g, peer);
}

bool sessions_change_is_own(const struct session_manager *m, const struct groupchange *c)
{
	const struct sessions_peer *own = peers_find(m, m->cfg.account);

	return !groupchange_is_server_issued(c) && c->actor == m->cfg.account && own &&
	       own->has_list && !memcmp(c->list.aik, own->list.aik, sizeof c->list.aik);
}

int sessions_read_group(const struct vault *v, const struct client_row *row, struct groupstate *s)
{
	struct buf b = BUF_INIT;
	int rv = sessions_decrypt_row(v, row, KEYSTORE_GROUP, &b);

	if (!rv)
		rv = groupstate_decode(s, b.data, b.len, NULL);
	buf_release(&b);
	return rv;
}

void groups_store_sender_key(struct session_manager *m, struct sessions_group *g)
{
	struct buf b = BUF_INIT;

	key_dist_encode(&g->sender_key, &b);
	sessions_row_put(m, KEYSTORE_SENDER_KEY, g->group, 0, b.data, b.len);
	prim_wipe_buf(&b);
}

void groups_revoke_keys(struct session_manager *m, struct sessions_group *g, uint64_t account)
{
	if (key_dist_find(&g->sender_key, account)) {
		key_dist_remove_recipient(&g->sender_key, account);
		sender_key_retire(&g->sender_key.key);
		groups_store_sender_key(m, g);
	}
}

void groups_revoke_all_keys(struct session_manager *m, uint64_t account)
{
	MAP_FOREACH(slot, &m->groups)
		groups_revoke_keys(m, slot->val, account);
}
