/* Tracks the origin of a group's invite link and the order of its admissions. See upkeep.h. */
#include "base/minmax.h"
#include "client/sessions/groups/upkeep.h"
#include "client/sessions/own_keys.h"

void upkeep_store(struct session_manager *m, const struct sessions_group *g)
{
	struct buf b = BUF_INIT;

	buf_u32(&b, g->upkeep.invite_list_epoch);
	buf_put(&b, g->upkeep.seniority.data, g->upkeep.seniority.len);
	sessions_row_put(m, KEYSTORE_GROUP_EPOCHS, g->group, GROUP_ROW_UPKEEP, b.data, b.len);
	buf_release(&b);
}

void upkeep_load(struct session_manager *m, struct sessions_group *g)
{
	struct buf b = BUF_INIT;
	struct cursor c;

	sessions_row_get(m, KEYSTORE_GROUP_EPOCHS, g->group, GROUP_ROW_UPKEEP, &b);
	c = cursor_of(b.data, b.len);
	g->upkeep.invite_list_epoch = cursor_u32(&c);
	while (!c.bad && cursor_left(&c) >= 8)
		buf_u64(&g->upkeep.seniority, cursor_u64(&c));
	buf_release(&b);
}

/* For an account whose membership has just begun or ended. */
static void reset_seniority(struct sessions_group *g, uint64_t account)
{
	struct buf *order = &g->upkeep.seniority;
	size_t at = 0;

	while (at < order->len && get_u64(order->data + at) != account)
		at += 8;
	if (at < order->len) {
		order->len -= 8;
		memmove(order->data + at, order->data + at + 8, order->len - at);
	}
	if (groupstate_identity(&g->state, account).list_epoch)
		buf_u64(order, account);
}

void upkeep_on_applied(struct session_manager *m, struct sessions_group *g,
		       const struct groupchange *c)
{
	if (c->action == GROUPCHANGE_CREATE || c->action == GROUPCHANGE_JOIN ||
	    !groupstate_identity(&g->state, c->actor).list_epoch)
		reset_seniority(g, c->actor);
	for (uint32_t i = 0; i < c->n && c->action != GROUPCHANGE_ROLE; i++)
		reset_seniority(g, c->targets[i]);
	if (c->action == GROUPCHANGE_INVITE && c->data_len)
		g->upkeep.invite_list_epoch = c->actor == m->cfg.account ? c->list.epoch : 0;
	if (prim_is_zero(g->state.invite_key, sizeof g->state.invite_key))
		g->upkeep.invite_list_epoch = g->upkeep.revocations = 0;
}

bool upkeep_must_revoke_invite(const struct session_manager *m, const struct sessions_group *g)
{
	return g->upkeep.invite_list_epoch &&
	       g->upkeep.invite_list_epoch <
		       min_u64(m->own->removal_epoch, peers_find(m, m->cfg.account)->list.epoch) &&
	       groupstate_role(&g->state, m->cfg.account) >= GROUP_ROLE_ADMIN && !g->not_found &&
	       !g->invalid_history && sessions_group_has_member(m, g->group, m->cfg.account);
}

bool sessions_is_revoking_invites(const struct session_manager *m)
{
	MAP_FOREACH(slot, &m->groups) {
		const struct sessions_group *g = slot->val;

		if (upkeep_must_revoke_invite(m, g) && g->upkeep.revocations < OUTAGE_TRIES &&
		    g->tries < OUTAGE_TRIES)
			return true;
	}
	return false;
}

uint64_t upkeep_successor(const struct session_manager *m, const struct sessions_group *g)
{
	const struct buf *order = &g->upkeep.seniority;

	for (uint32_t i = 0; i < g->state.n; i++)
		if (g->state.members[i] != m->cfg.account && g->state.roles[i] >= GROUP_ROLE_ADMIN)
			return 0;
	if (groupstate_role(&g->state, m->cfg.account) < GROUP_ROLE_ADMIN)
		return 0;
	for (size_t at = 0; at < order->len; at += 8)
		if (get_u64(order->data + at) != m->cfg.account)
			return get_u64(order->data + at);
	return 0;
}
