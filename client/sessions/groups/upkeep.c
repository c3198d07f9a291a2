/* Tracks the origin of a group's invite link. See upkeep.h. */
#include "base/minmax.h"
#include "client/sessions/groups/upkeep.h"
#include "client/sessions/own_keys.h"

void upkeep_store(struct session_manager *m, const struct sessions_group *g)
{
	struct buf b = BUF_INIT;

	buf_u32(&b, g->upkeep.invite_list_epoch);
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
	buf_release(&b);
}

void upkeep_on_applied(struct session_manager *m, struct sessions_group *g,
		       const struct groupchange *c)
{
	if (c->action == GROUPCHANGE_INVITE && c->data_len)
		g->upkeep.invite_list_epoch = sessions_change_is_own(m, c) ? c->list.epoch : 0;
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

void sessions_group_rekey(struct session_manager *m, uint64_t group,
			  const uint8_t table_key_hash[SHA256_LEN])
{
	struct sessions_group *g = groups_find_or_add(m, group);

	memcpy(g->upkeep.table_key_hash, table_key_hash, SHA256_LEN);
	g->upkeep.rekey_epoch = g->state.epoch;
	g->upkeep.rekey_list_epoch = peers_find(m, m->cfg.account)->list.epoch;
}

/* The signature would claim that no device outside the new list knows the key. */
bool upkeep_wants_rekey(const struct session_manager *m, const struct sessions_group *g)
{
	return g->upkeep.rekey_epoch && g->upkeep.rekey_epoch == g->state.epoch && !g->not_found &&
	       g->upkeep.rekey_list_epoch == peers_find(m, m->cfg.account)->list.epoch;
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
