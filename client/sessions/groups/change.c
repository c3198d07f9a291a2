/* Submits the group changes that the user requests. A change is validated locally, signed as
 * the successor of the latest change, and posted to the server. If another change was committed
 * first, it is signed again on top of that one.
 *
 * A user who joins by invite cannot read the group's changes yet. The first attempt, signed
 * with the invite key, therefore conflicts on purpose, and the response names the latest
 * change. If the group's rules forbid the join, the next attempt is a request to join. After
 * joining, the device fetches and verifies all changes. */
#include "base/alloc.h"
#include "base/backoff.h"
#include "client/sessions/directory.h"
#include "client/sessions/group_table.h"
#include "client/sessions/groups/change.h"
#include "client/sessions/groups/history.h"
#include "client/sessions/groups/invites.h"
#include "client/sessions/groups/replay.h"
#include "client/sessions/groups/upkeep.h"
#include "client/sessions/in_flight.h"
#include "client/sessions/own_keys.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define LEAVE_CONFLICTS_MAX 3 /* other members must not be able to keep this one from leaving */
/* SESSIONS_TRIES_MAX of these outlast the reservation of a group for an admin. */
#define RESERVED_RETRY_US 1000000
#define RESTORING_RETRY_US 5000000

/* ---- submitting a change ----------------------------------------------------------------- */

/* Returns true if the change was committed or its effect is already present. This happens when
 * a response is lost or another member makes the same change. */
static bool change_already_applied(const struct session_manager *m, const struct sessions_group *g)
{
	const struct groupchange *c = &g->pending->change;
	const struct sessions_peer *own = peers_find(m, m->cfg.account);
	const struct groupstate *s = &g->state;
	struct invitation known;

	if (g->pending->committed)
		return true;
	switch (c->action) {
	case GROUPCHANGE_JOIN: /* require the invite key too, to rule out a substituted group */
		return !g->not_found &&
		       (sessions_group_has_member(m, g->group, m->cfg.account) ||
			(c->number && own &&
			 groupstate_has_asked(s, m->cfg.account, &own->list))) &&
		       sessions_group_invite(m, g->group, &known);
	case GROUPCHANGE_ROLE:
		return groupstate_role(s, c->targets[0]) == c->role;
	case GROUPCHANGE_APPROVE:
		return sessions_group_has_member(m, g->group, c->targets[0]);
	case GROUPCHANGE_TITLE:
		return c->data_len == s->title_len && !memcmp(c->data, s->title, c->data_len);
	case GROUPCHANGE_TIMER:
		return c->number == s->timer;
	case GROUPCHANGE_RULES:
		return c->number == (s->rules & ~g->pending->preserve_rules);
	case GROUPCHANGE_INVITE:
		return memcmp(c->data, s->invite_key, sizeof s->invite_key) == 0 ||
		       (g->pending->only_if_absent && sessions_group_invite(m, g->group, &known));
	default:
		return false;
	}
}

static bool awaits_list(const struct session_manager *m, uint64_t account)
{
	const struct sessions_peer *peer = peers_find(m, account);

	return peer && peer->want_list && peer->tries < OUTAGE_TRIES;
}

/* Returns true if the group would accept this device's signature on its next change. That of a
 * waiting member can only be a withdrawal. */
static bool can_sign(const struct session_manager *m, const struct sessions_group *g)
{
	const struct group_identity own = groupstate_identity(&g->state, m->cfg.account);
	const struct devlist *list = &peers_find(m, m->cfg.account)->list;

	return !g->invalid_history && !sessions_has_unpublished_list(m) &&
	       ((g->pending && groupstate_is_waiting(&g->state, m->cfg.account)) ||
		(group_identity_owns(&own, list) && own.list_epoch <= list->epoch));
}

static bool is_promotion(const struct groupchange *c)
{
	return c->action == GROUPCHANGE_ROLE && c->role == GROUP_ROLE_ADMIN;
}

/* Returns true if the change gives rights to identity keys, which must therefore be proven. */
static bool needs_target_lists(const struct groupchange *c)
{
	return groupchange_admits(c) || is_promotion(c);
}

bool groups_change_is_ready(const struct session_manager *m, const struct sessions_group *g)
{
	const struct groupchange *c = g->pending ? &g->pending->change : NULL;

	if (!c)
		return (upkeep_must_revoke_invite(m, g) || upkeep_wants_rekey(m, g)) &&
		       can_sign(m, g);
	if (m->own->unlisted || !(m->own->primary || m->own->ready) ||
	    (sessions_has_unpublished_list(m) && m->own->tries < OUTAGE_TRIES) ||
	    awaits_list(m, m->cfg.account))
		return false;
	for (uint32_t i = 0; needs_target_lists(c) && i < c->n; i++)
		if (awaits_list(m, c->targets[i]))
			return false;
	return true;
}

/* An account without keys is added as unapproved. Returns a problem, or NULL. */
static const char *bind_identities(struct session_manager *m, const struct sessions_group *g,
				   struct groupchange *c)
{
	if (sessions_has_unpublished_list(m) && c->action != GROUPCHANGE_LEAVE)
		return "unavailable";
	c->list = peers_find_or_add(m, m->cfg.account)->list;
	for (uint32_t i = 0; needs_target_lists(c) && i < c->n; i++) {
		const struct sessions_peer *peer = peers_find_or_add(m, c->targets[i]);
		const struct group_identity member = groupstate_identity(&g->state, peer->account);

		if (peer->want_list)
			return "unavailable";
		if (peer->flags & PEER_FLAG_UNPROVEN)
			return "unproven";
		if (peers_awaits_review(peer))
			return "identity-changed";
		if (is_promotion(c) && member.list_epoch &&
		    !(peer->has_list && group_identity_owns(&member, &peer->list)))
			return "member-replaced";
		if (is_promotion(c))
			continue;
		if (peer->has_list)
			c->identities[i] = group_identity_of(&peer->list);
		else if (c->action == GROUPCHANGE_APPROVE)
			return "no-keys";
	}
	return NULL;
}

static void build_request(struct session_manager *m, const struct groupchange *c)
{
	struct buf b = BUF_INIT;

	groupchange_encode(&b, c);
	buf_clear(&m->request->body);
	directory_encode_change(&m->request->body, &b, m->engine ? delivery_lamport(m->engine) : 0);
	buf_release(&b);
	if (c->action == GROUPCHANGE_CREATE)
		snprintf(m->request->path, sizeof m->request->path, "/v1/groups");
	else
		snprintf(m->request->path, sizeof m->request->path,
			 "/v1/groups/%016" PRIx64 "/changes", c->group);
}

/* Signs the pending change as the successor of the latest one and builds the request body.
 * Returns false, with *problem set, if the change is not allowed. */
static bool sign_pending_change(struct session_manager *m, struct sessions_group *g,
				const char **problem)
{
	struct groupstate *after;
	struct groupchange c = g->pending->change;
	enum group_verdict verdict = GROUP_ACCEPTED;
	struct sign_key invite_key;

	if ((*problem = bind_identities(m, g, &c)))
		return false;
	if (c.action == GROUPCHANGE_LEAVE &&
	    (!can_sign(m, g) || g->pending->conflicts >= LEAVE_CONFLICTS_MAX)) {
		c.epoch = GROUPCHANGE_ANY_EPOCH;
		groupchange_sign(&c, &m->own->self.ik, NULL);
	} else if (c.action == GROUPCHANGE_JOIN) {
		sign_key_from_seed(&invite_key, g->invite.seed);
		c.epoch = g->pending->last_epoch + 1;
		memcpy(c.previous, g->pending->hash, sizeof c.previous);
		groupchange_sign(&c, &m->own->self.ik, &invite_key);
		sign_key_wipe(&invite_key);
	} else {
		c.epoch = g->state.epoch + 1;
		if (c.action != GROUPCHANGE_CREATE)
			memcpy(c.previous, g->state.hash, sizeof c.previous);
		c.number |= g->state.rules & g->pending->preserve_rules;
		if (c.action == GROUPCHANGE_LEAVE && groupstate_is_waiting(&g->state, c.actor))
			c.number = GROUPCHANGE_REQUEST;
		groupchange_sign(&c, &m->own->self.ik, NULL);
		after = xmalloc(sizeof *after);
		*after = g->state;
		verdict = groupstate_apply(after, &c);
		free(after);
	}
	*problem = group_verdict_name(verdict);
	if (verdict != GROUP_ACCEPTED)
		return false;
	g->pending->change.epoch = c.epoch;
	memcpy(g->pending->change.hash, c.hash, sizeof c.hash);
	if (c.action == GROUPCHANGE_INVITE && c.data_len) {
		struct invitation invite = g->pending->invite;

		memcpy(invite.change_hash, c.hash, sizeof invite.change_hash);
		groups_store_invite(m, g, &invite);
		prim_wipe(&invite, sizeof invite);
	}
	build_request(m, &c);
	return true;
}

/* A promotion names only an account. The changes that were fetched after the user's request may
 * have given that account another identity. */
static bool promoted_member_was_replaced(const struct sessions_group *g)
{
	const struct group_identity now = groupstate_identity(&g->state,
							      g->pending->change.targets[0]);

	return g->pending->promoted.list_epoch && now.list_epoch &&
	       !group_identity_equal(&now, &g->pending->promoted);
}

/* Returns true if the change ends its actor's role of admin. */
static bool is_resignation(const struct groupstate *s, const struct groupchange *c)
{
	return groupstate_role(s, c->actor) == GROUP_ROLE_ADMIN &&
	       (c->action == GROUPCHANGE_LEAVE ||
		(c->action == GROUPCHANGE_ROLE && !is_promotion(c) && c->targets[0] == c->actor));
}

/* Returns true if the change would leave the other members without an admin. */
static bool abandons_members(const struct groupstate *s, const struct groupchange *c)
{
	for (uint32_t i = 0; i < s->n; i++)
		if (s->roles[i] == GROUP_ROLE_ADMIN && s->members[i] != c->actor)
			return false;
	return s->n > 1 && is_resignation(s, c);
}

static enum sessions_call prepare_pending_change(struct session_manager *m,
						 struct sessions_group *g)
{
	const char *problem = NULL;
	bool applied = !g->pending->invite_mismatch && change_already_applied(m, g);
	/* A new invite would revoke the one that another member created. */
	bool invite_exists = !applied && g->pending->only_if_absent &&
			     !prim_is_zero(g->state.invite_key, sizeof g->state.invite_key);

	bool join = g->pending->change.action == GROUPCHANGE_JOIN;
	/* A former member cannot fetch its departure, and may not have read the notice yet. */
	bool is_member = !g->not_found && groupstate_identity(&g->state, m->cfg.account).list_epoch;

	g->pending->fetched = false;
	if (invite_exists)
		problem = group_verdict_name(GROUP_EXISTS);
	else if (g->pending->invite_mismatch)
		problem = "group-history";
	else if (!applied && promoted_member_was_replaced(g))
		problem = "member-replaced";
	else if (!applied && is_member && g->pending->expects_admin &&
		 abandons_members(&g->state, &g->pending->change))
		problem = "only-admin";
	else if (join && is_member && !applied)
		problem = group_verdict_name(GROUP_BAD_INVITE);
	if (applied || problem || !sign_pending_change(m, g, &problem)) {
		groups_finish_change(m, g, problem);
		return CALL_NONE;
	}
	return CALL_POST_GROUP_CHANGE;
}

enum sessions_call groups_prepare_change_request(struct session_manager *m,
						 struct sessions_group *g)
{
	struct groupchange c;

	m->request->is_upkeep = !g->pending;
	if (g->pending)
		return prepare_pending_change(m, g);
	groupstate_init_change(&g->state, &c, GROUPCHANGE_INVITE, m->cfg.account, m->cfg.device);
	if (upkeep_must_revoke_invite(m, g)) {
		g->upkeep.revocations++;
	} else {
		c.action = GROUPCHANGE_REKEY;
		c.data_len = SHA256_LEN;
		memcpy(c.data, g->upkeep.table_key_hash, SHA256_LEN);
	}
	c.list = peers_find(m, m->cfg.account)->list;
	groupchange_sign(&c, &m->own->self.ik, NULL);
	build_request(m, &c);
	return CALL_POST_GROUP_CHANGE;
}

/* ---- handling the response --------------------------------------------------------------- */

/* Returns the response's problem type as a static string. */
static const char *parse_problem(const char *body, size_t n)
{
	static const char *const known[] = {
		"not-member",	     "role",   "no-target", "member",
		"group-full",	     "exists", "link", /* the invite is invalid */
		"list-epoch",			       /* this device has missed a device list */
		"unknown-recipient", /* the account does not exist or has blocked this one */
	};
	char type[40];
	size_t i;

	for (i = 0; n && i < sizeof known / sizeof known[0]; i++) {
		int len = snprintf(type, sizeof type, "/problems/%s\"", known[i]);

		if (memmem(body, n, type, (size_t)len))
			return known[i];
	}
	return "refused";
}

static bool group_is_reserved(const char *body, size_t n)
{
	return directory_is_problem(body, n, "/problems/group-reserved");
}

/* The server accepts only the latest lists. */
static void look_up_lists(struct session_manager *m, const struct groupchange *c)
{
	for (uint32_t i = 0; needs_target_lists(c) && i < c->n; i++)
		sessions_lookup(m, c->targets[i]);
	if (!m->own->primary)
		sessions_lookup(m, m->cfg.account);
}

/* Prepares a retry after a conflict. Returns false if the response does not allow one. */
static bool prepare_retry(struct session_manager *m, struct sessions_group *g, const char *problem,
			  const char *body, size_t n)
{
	struct pending_group_change *pending = g->pending;

	if (group_is_reserved(body, n))
		return true;
	if (strcmp(problem, group_verdict_name(GROUP_OLD_LIST)) == 0)
		look_up_lists(m, &pending->change);
	else if (pending->change.action != GROUPCHANGE_JOIN ||
		 strcmp(problem, group_verdict_name(GROUP_ALREADY_MEMBER)) == 0)
		g->want_changes = true; /* a member can fetch the missing changes */
	else
		return directory_parse_last_change(body, n, &pending->last_epoch, pending->hash) ==
		       0;
	return true;
}

/* Whatever the response, the history shows whether the change is still needed. */
static void on_upkeep_response(struct session_manager *m, struct sessions_group *g, unsigned status)
{
	g->upkeep.rekey_epoch = 0;
	groups_request_changes(g);
	if (status == 409 && !m->own->primary)
		sessions_lookup(m, m->cfg.account);
	if (g->pending || g->upkeep.revocations < 2)
		return;
	g->retry_us = clock_us(m->cfg.clock) + 1000 * backoff_delay(SESSIONS_RETRY_MIN_MS,
								    SESSIONS_RETRY_MAX_MS,
								    g->upkeep.revocations - 2);
}

static void on_pending_change_response(struct session_manager *m, struct sessions_group *g,
				       unsigned status, const char *body, size_t n)
{
	const char *problem = parse_problem(body, n);
	bool join = g->pending->change.action == GROUPCHANGE_JOIN;

	if ((status == 200 || status == 201) && join) {
		groups_request_changes(g);
	} else if (status == 200 || status == 201) {
		g->pending->committed = true;
		if (g->pending->change.epoch == GROUPCHANGE_ANY_EPOCH)
			groups_request_changes(g);
		else
			groups_on_change_committed(m, g);
	} else if (join && !g->pending->change.number &&
		   strcmp(problem, group_verdict_name(GROUP_FORBIDDEN)) == 0) {
		g->pending->change.number = GROUPCHANGE_REQUEST;
	} else if (status == 409 && ++g->pending->conflicts > SESSIONS_TRIES_MAX) {
		/* Sends and a leave wait for this change, so it must not last for ever. */
		groups_finish_change(m, g,
				     strcmp(problem, "refused") ? problem : "group-contended");
	} else if (status != 409 || !prepare_retry(m, g, problem, body, n)) {
		/* The server returns 404 to a non-member whose invite is invalid. */
		groups_finish_change(m, g,
				     join && status == 404 ? group_verdict_name(GROUP_BAD_INVITE) :
							     problem);
	}
}

void groups_on_change_response(struct session_manager *m, struct sessions_group *g, unsigned status,
			       const char *body, size_t n)
{
	bool restoring = status == 409 &&
			 directory_is_problem(body, n, "/problems/group-restoring");

	if (restoring)
		replay_on_hold(m, g);
	if (group_is_reserved(body, n))
		g->retry_us = clock_us(m->cfg.clock) + RESERVED_RETRY_US;
	if (m->request->is_upkeep)
		on_upkeep_response(m, g, status);
	else if (restoring)
		g->retry_us = clock_us(m->cfg.clock) + RESTORING_RETRY_US;
	else
		on_pending_change_response(m, g, status, body, n);
	if (restoring) /* only a replay makes the server apply the notices that it has postponed */
		groups_start_replay(m, g);
	else if (status == 200 || status == 201)
		replay_keep_submitted(m, g, bytes_of(body, n));
}

/* ---- application interface --------------------------------------------------------------- */

/* Inserts the accounts in ascending order, without duplicates. */
static void add_targets(struct groupchange *c, const uint64_t *accounts, unsigned n)
{
	unsigned i, k;

	for (i = 0; i < n; i++) {
		for (k = c->n; k && c->targets[k - 1] > accounts[i]; k--)
			;
		if (k && c->targets[k - 1] == accounts[i])
			continue;
		memmove(c->targets + k + 1, c->targets + k, (c->n - k) * sizeof *c->targets);
		c->targets[k] = accounts[i];
		c->n++;
	}
}

uint64_t sessions_new_group_id(struct session_manager *m, const uint8_t nonce[SHA256_LEN])
{
	return group_derive_id(&peers_find_or_add(m, m->cfg.account)->list, nonce);
}

int sessions_group_change(struct session_manager *m, uint64_t group,
			  const struct sessions_group_request *request, struct err *e)
{
	struct sessions_group *g = groups_find_or_add(m, group);
	struct groupchange *c;

	if (!is_group_id(group) || request->n > GROUPCHANGE_TARGETS_MAX ||
	    request->data.len > GROUPCHANGE_DATA_MAX)
		return err_set(e, ERR_INVALID,
			       "cannot change group: invalid group ID, too much data, or more than "
			       "%u accounts",
			       GROUPCHANGE_TARGETS_MAX);
	if (g->pending)
		return err_set(e, ERR_FULL, "cannot change group: another change is in progress");
	g->pending = xcalloc(1, sizeof *g->pending);
	g->pending->preserve_rules = request->preserve_rules;
	g->pending->only_if_absent = request->only_if_absent;
	c = &g->pending->change;
	c->group = group;
	c->action = (uint8_t)request->action;
	c->actor = m->cfg.account;
	c->device = m->cfg.device;
	c->role = (uint8_t)request->role;
	c->number = request->number;
	c->data_len = (uint16_t)request->data.len;
	if (request->data.len)
		memcpy(c->data, request->data.data, request->data.len);
	add_targets(c, request->accounts, request->n);
	memcpy(c->previous, request->nonce, sizeof c->previous);
	look_up_lists(m, c);
	g->pending->expects_admin = !request->declines && g->state.n > 1 &&
				    is_resignation(&g->state, c) && !abandons_members(&g->state, c);
	if (request->action == GROUPCHANGE_INVITE && request->invite) {
		g->pending->invite = *request->invite;
		groups_invite_public_key(c->data, request->invite);
		c->data_len = SIGN_PUBLIC_LEN;
	} else if (request->role == GROUP_ROLE_ADMIN) {
		g->pending->promoted = groupstate_identity(&g->state, c->targets[0]);
	} else if (request->action == GROUPCHANGE_JOIN) {
		g->pending->invite_mismatch = groups_invite_conflicts(g, request->invite);
		if (!g->pending->invite_mismatch)
			groups_store_invite(m, g, request->invite);
		/* Start with a wrong predecessor. The conflict response supplies the right one. */
		g->pending->last_epoch = 1;
		memset(g->pending->hash, 0xff, sizeof g->pending->hash);
	}
	g->tries = 0;
	g->want_changes = request->action != GROUPCHANGE_CREATE;
	return 0;
}
