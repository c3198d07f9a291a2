/* Submits the group changes that the user requests. A change is validated locally, signed as
 * the successor of the latest change, and posted to the server. If another change was committed
 * first, it is signed again on top of that one.
 *
 * A user who joins by invite cannot read the group's changes yet. The first attempt, signed
 * with the invite key, therefore conflicts on purpose, and the response names the latest
 * change. After joining, the device fetches and verifies all changes. */
#include "base/alloc.h"
#include "client/sessions/directory.h"
#include "client/sessions/group_table.h"
#include "client/sessions/groups/change.h"
#include "client/sessions/groups/history.h"
#include "client/sessions/groups/invites.h"
#include "client/sessions/in_flight.h"
#include "client/sessions/own_keys.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* ---- submitting a change ----------------------------------------------------------------- */

/* Returns true if the change was committed or its effect is already present. This happens when
 * a response is lost or another member makes the same change. */
static bool change_already_applied(const struct session_manager *m, const struct sessions_group *g)
{
	const struct groupchange *c = &g->pending->change;
	const struct groupstate *s = &g->state;
	struct invitation known;

	if (g->pending->committed)
		return true;
	switch (c->action) {
	case GROUPCHANGE_JOIN: /* require the invite key too, to rule out a substituted group */
		return groupstate_role(s, m->cfg.account) != GROUP_ROLE_NONE &&
		       sessions_group_invite(m, g->group, &known);
	case GROUPCHANGE_ROLE:
		return groupstate_role(s, c->targets[0]) == c->role;
	case GROUPCHANGE_APPROVE:
		return groupstate_role(s, c->targets[0]) != GROUP_ROLE_NONE &&
		       !groupstate_unapproved(s, c->targets[0]);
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

/* Returns true if the user has verified the identity of a re-registered account's new holder.
 * The verified device list must be at least as new as the one that the server announced to the
 * group. An older list may belong to the previous holder. */
static bool holder_is_verified(const struct session_manager *m, const struct sessions_group *g,
			       uint64_t account)
{
	struct sessions_peer_info info;

	sessions_get_peer(m, account, &info);
	return info.verified && !info.changed &&
	       info.epoch >= (uintptr_t)map_get(&g->list_epochs, account);
}

/* Signs the pending change as the successor of the latest one and builds the request body.
 * Returns false, with *problem set, if the change is not allowed. */
static bool sign_pending_change(struct session_manager *m, struct sessions_group *g,
				const char **problem)
{
	struct groupstate *after = xmalloc(sizeof *after);
	struct groupchange c = g->pending->change;
	enum group_verdict verdict = GROUP_ACCEPTED;
	struct sign_key invite_key;
	struct buf b = BUF_INIT;

	if (c.action == GROUPCHANGE_JOIN) {
		sign_key_from_seed(&invite_key, g->invite.seed);
		c.epoch = g->pending->last_epoch + 1;
		memcpy(c.previous, g->pending->hash, sizeof c.previous);
		groupchange_sign(&c, &m->own->self.ik, &invite_key);
		sign_key_wipe(&invite_key);
	} else {
		c.epoch = g->state.epoch + 1;
		memcpy(c.previous, g->state.hash, sizeof c.previous);
		c.number |= g->state.rules & g->pending->preserve_rules;
		groupchange_sign(&c, &m->own->self.ik, NULL);
		*after = g->state;
		verdict = groupstate_apply(after, &c);
	}
	free(after);
	*problem = group_verdict_name(verdict);
	if (verdict != GROUP_ACCEPTED)
		return false;
	if (c.action == GROUPCHANGE_APPROVE && !holder_is_verified(m, g, c.targets[0])) {
		*problem = "unverified";
		return false;
	}
	memcpy(g->pending->change.hash, c.hash, sizeof c.hash);
	if (c.action == GROUPCHANGE_INVITE && c.data_len) {
		struct invitation invite = g->pending->invite;

		memcpy(invite.change_hash, c.hash, sizeof invite.change_hash);
		groups_store_invite(m, g, &invite);
		prim_wipe(&invite, sizeof invite);
	}
	groupchange_encode(&b, &c);
	buf_clear(&m->request->body);
	directory_encode_change(&m->request->body, &b, m->engine ? delivery_lamport(m->engine) : 0);
	buf_release(&b);
	return true;
}

enum sessions_call groups_prepare_change_request(struct session_manager *m,
						 struct sessions_group *g)
{
	const char *problem = NULL;
	bool applied = !g->pending->invite_mismatch && change_already_applied(m, g);
	/* A new invite would revoke the one that another member created. */
	bool invite_exists = !applied && g->pending->only_if_absent &&
			     !prim_is_zero(g->state.invite_key, sizeof g->state.invite_key);

	bool join = g->pending->change.action == GROUPCHANGE_JOIN;
	bool is_member = groupstate_role(&g->state, m->cfg.account) != GROUP_ROLE_NONE;

	if (invite_exists)
		problem = group_verdict_name(GROUP_EXISTS);
	else if (g->pending->invite_mismatch)
		problem = "group-history";
	else if (join && is_member && !applied)
		problem = group_verdict_name(GROUP_BAD_INVITE);
	if (applied || problem || !sign_pending_change(m, g, &problem)) {
		groups_finish_change(m, g, problem);
		return CALL_NONE;
	}
	if (g->pending->change.action == GROUPCHANGE_CREATE)
		snprintf(m->request->path, sizeof m->request->path, "/v1/groups");
	else
		snprintf(m->request->path, sizeof m->request->path,
			 "/v1/groups/%016" PRIx64 "/changes", g->group);
	return CALL_POST_GROUP_CHANGE;
}

/* ---- handling the response --------------------------------------------------------------- */

/* Returns the response's problem type as a static string. */
static const char *parse_problem(const char *body, size_t n)
{
	static const char *const known[] = {
		"not-member",	     "role",   "no-target", "member",
		"group-full",	     "exists", "link", /* the invite is invalid */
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

/* Prepares a retry after a conflict. Returns false if the response does not allow one. */
static bool prepare_retry(struct sessions_group *g, const char *problem, const char *body, size_t n)
{
	struct pending_group_change *pending = g->pending;

	if (pending->change.action != GROUPCHANGE_JOIN ||
	    strcmp(problem, group_verdict_name(GROUP_ALREADY_MEMBER)) == 0)
		g->want_changes = true; /* a member can fetch the missing changes */
	else
		return directory_parse_last_change(body, n, &pending->last_epoch, pending->hash) ==
		       0;
	return true;
}

void groups_on_change_response(struct session_manager *m, struct sessions_group *g, unsigned status,
			       const char *body, size_t n)
{
	const char *problem = parse_problem(body, n);
	bool join = g->pending->change.action == GROUPCHANGE_JOIN;

	if ((status == 200 || status == 201) && join) {
		groups_request_changes(g);
	} else if (status == 200 || status == 201) {
		g->pending->committed = true;
		groups_on_change_committed(m, g);
	} else if (status != 409 || g->tries++ >= SESSIONS_TRIES_MAX ||
		   !prepare_retry(g, problem, body, n)) {
		/* The server returns 404 to a non-member whose invite is invalid. */
		groups_finish_change(m, g,
				     join && status == 404 ? group_verdict_name(GROUP_BAD_INVITE) :
							     problem);
	}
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
	if (request->action == GROUPCHANGE_INVITE && request->invite) {
		g->pending->invite = *request->invite;
		groups_invite_public_key(c->data, request->invite);
		c->data_len = SIGN_PUBLIC_LEN;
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
