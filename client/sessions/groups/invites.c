/* Stores a group's invitation, whose change hash shows whether the server has substituted the
 * group. */
#include "client/sessions/group_table.h"
#include "client/sessions/groups/invites.h"

void groups_store_invite(struct session_manager *m, struct sessions_group *g,
			 const struct invitation *i)
{
	struct buf b = BUF_INIT;

	g->invite = *i;
	g->invite.group = g->group;
	/* The title may change, so it is not stored. */
	memset(g->invite.title, 0, sizeof g->invite.title);
	invitation_encode(&g->invite, &b);
	sessions_row_put(m, KEYSTORE_INVITATION, g->group, 0, b.data, b.len);
	prim_wipe_buf(&b);
}

void groups_wipe_invite_seed(struct session_manager *m, struct sessions_group *g)
{
	struct invitation invite = { 0 };

	if (prim_is_zero(g->invite.seed, sizeof g->invite.seed))
		return;
	/* Without a seed, the change hash counts as that of the group's current link. */
	if (sessions_group_invite(m, g->group, &invite)) {
		prim_wipe(invite.seed, sizeof invite.seed);
		groups_store_invite(m, g, &invite);
	} else {
		prim_wipe(&g->invite, sizeof g->invite);
		sessions_row_put(m, KEYSTORE_INVITATION, g->group, 0, NULL, 0);
	}
	prim_wipe(&invite, sizeof invite);
}

bool groups_is_joining(const struct sessions_group *g)
{
	return g->pending && g->pending->change.action == GROUPCHANGE_JOIN;
}

void groups_invite_public_key(uint8_t public[SIGN_PUBLIC_LEN], const struct invitation *i)
{
	struct sign_key k;

	sign_key_from_seed(&k, i->seed);
	memcpy(public, k.public, SIGN_PUBLIC_LEN);
	sign_key_wipe(&k);
}

bool groups_invite_hash_mismatch(const struct sessions_group *g, const struct groupchange *c)
{
	uint8_t public[SIGN_PUBLIC_LEN];

	/* At any other time, an admin could invalidate the history by repeating a key. */
	if (!groups_is_joining(g) || g->pending->invite_mismatch ||
	    c->action != GROUPCHANGE_INVITE || !c->data_len)
		return false;
	groups_invite_public_key(public, &g->invite);
	return memcmp(c->data, public, sizeof public) == 0 &&
	       memcmp(c->hash, g->invite.change_hash, sizeof g->invite.change_hash) != 0;
}

void groups_on_invite_created(struct session_manager *m, struct sessions_group *g,
			      const struct groupchange *c)
{
	struct invitation invite = { .group = g->group };
	uint8_t public[SIGN_PUBLIC_LEN];

	groups_invite_public_key(public, &g->invite);
	if ((g->invite.group && memcmp(c->data, public, sizeof public) == 0) ||
	    groups_is_joining(g))
		return;
	memcpy(invite.change_hash, c->hash, sizeof invite.change_hash);
	groups_store_invite(m, g, &invite);
}

bool groups_invite_conflicts(const struct sessions_group *g, const struct invitation *i)
{
	uint8_t offered[SIGN_PUBLIC_LEN], known[SIGN_PUBLIC_LEN];

	groups_invite_public_key(offered, i);
	groups_invite_public_key(known, &g->invite);
	return g->invite.group && memcmp(offered, g->state.invite_key, sizeof offered) == 0 &&
	       (prim_is_zero(g->invite.seed, sizeof g->invite.seed) ||
		memcmp(known, offered, sizeof known) == 0) &&
	       memcmp(g->invite.change_hash, i->change_hash, sizeof i->change_hash) != 0;
}

bool sessions_group_invite(const struct session_manager *m, uint64_t group, struct invitation *out)
{
	const struct sessions_group *g = groups_find(m, group);
	uint8_t public[SIGN_PUBLIC_LEN];

	if (!g || !g->invite.group)
		return false;
	groups_invite_public_key(public, &g->invite);
	*out = g->invite;
	return memcmp(public, g->state.invite_key, sizeof public) == 0;
}
