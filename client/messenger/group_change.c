/* Submits the group changes that the user requests. A change is validated locally, signed as
 * the successor of the latest change, and posted to the server. If another change was committed
 * first, it is signed again on top of that one.
 *
 * A user who joins by invite cannot read the group's changes yet. The first attempt, signed
 * with the invite key, therefore conflicts on purpose, and the response names the latest
 * change. After joining, the device fetches and verifies all changes. */
#include "base/alloc.h"
#include "client/messenger/groups.h"
#include "client/messenger/directory.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

void room_load_link(const struct crypt *m, struct room *g)
{
	struct buf b = BUF_INIT;

	if (crypt_row_get(m, CRYPT_INVITATION, g->group, 0, &b) == 0)
		invitation_get(&g->link, b.data, b.len);
	prim_wipe_buf(&b);
}

static void store_invite(struct crypt *m, struct room *g, const struct invitation *i)
{
	struct buf b = BUF_INIT;

	g->link = *i;
	g->link.group = g->group;
	/* The title may change, so it is not stored. */
	memset(g->link.title, 0, sizeof g->link.title);
	invitation_put(&g->link, &b);
	crypt_row_put(m, CRYPT_INVITATION, g->group, 0, b.data, b.len);
	prim_wipe_buf(&b);
}

static void invite_public_key(uint8_t public[SIGN_PUBLIC_LEN], const struct invitation *i)
{
	struct sign_key k;

	sign_key_from_seed(&k, i->seed);
	memcpy(public, k.public, SIGN_PUBLIC_LEN);
	sign_key_wipe(&k);
}

bool room_is_misled(const struct room *g, const struct groupchange *c)
{
	uint8_t public[SIGN_PUBLIC_LEN];

	if (!g->link.group || c->action != GROUPCHANGE_LINK || !c->data_len)
		return false;
	invite_public_key(public, &g->link);
	return memcmp(c->data, public, sizeof public) == 0 &&
	       memcmp(c->hash, g->link.made, sizeof g->link.made) != 0;
}

void room_link_made(struct crypt *m, struct room *g, const struct groupchange *c)
{
	struct invitation invite = { .group = g->group };
	uint8_t public[SIGN_PUBLIC_LEN];

	invite_public_key(public, &g->link);
	if ((g->link.group && memcmp(c->data, public, sizeof public) == 0) ||
	    (g->wish && g->wish->change.action == GROUPCHANGE_JOIN))
		return;
	memcpy(invite.made, c->hash, sizeof invite.made);
	store_invite(m, g, &invite);
}

/* Returns true if the invitation has the group's current invite key but a different change
 * hash. */
static bool invite_conflicts(const struct room *g, const struct invitation *i)
{
	uint8_t offered[SIGN_PUBLIC_LEN], known[SIGN_PUBLIC_LEN];

	invite_public_key(offered, i);
	invite_public_key(known, &g->link);
	return g->link.group && memcmp(offered, g->state.link, sizeof offered) == 0 &&
	       (prim_is_zero(g->link.seed, sizeof g->link.seed) ||
		memcmp(known, offered, sizeof known) == 0) &&
	       memcmp(g->link.made, i->made, sizeof i->made) != 0;
}

bool crypt_group_link(const struct crypt *m, uint64_t group, struct invitation *out)
{
	const struct room *g = room_find(m, group);
	uint8_t public[SIGN_PUBLIC_LEN];

	if (!g || !g->link.group)
		return false;
	invite_public_key(public, &g->link);
	*out = g->link;
	return memcmp(public, g->state.link, sizeof public) == 0;
}

/* ---- submitting a change ----------------------------------------------------------------- */

/* Returns true if the change was committed or its effect is already present. This happens when
 * a response is lost or another member makes the same change. */
static bool change_already_applied(const struct crypt *m, const struct room *g)
{
	const struct groupchange *c = &g->wish->change;
	const struct groupstate *s = &g->state;
	struct invitation known;

	if (g->wish->made)
		return true;
	switch (c->action) {
	case GROUPCHANGE_JOIN: /* require the invite key too, to rule out a substituted group */
		return groupstate_standing(s, m->cfg.account) != GROUP_NOBODY &&
		       crypt_group_link(m, g->group, &known);
	case GROUPCHANGE_ROLE:
		return groupstate_standing(s, c->targets[0]) == c->role;
	case GROUPCHANGE_APPROVE:
		return groupstate_standing(s, c->targets[0]) != GROUP_NOBODY &&
		       !groupstate_unapproved(s, c->targets[0]);
	case GROUPCHANGE_TITLE:
		return c->data_len == s->title_len && !memcmp(c->data, s->title, c->data_len);
	case GROUPCHANGE_TIMER:
		return c->number == s->timer;
	case GROUPCHANGE_RULES:
		return c->number == (s->rules & ~g->wish->keep);
	case GROUPCHANGE_LINK:
		return memcmp(c->data, s->link, sizeof s->link) == 0 ||
		       (g->wish->first && crypt_group_link(m, g->group, &known));
	default:
		return false;
	}
}

/* Returns whether the user has verified an identity that is at least as new as the latest
 * statement about the member. The new holder may not have published a device list yet. */
static bool holder_is_verified(const struct crypt *m, const struct room *g, uint64_t account)
{
	struct crypt_person p;

	crypt_person(m, account, &p);
	return p.verified && !p.changed && p.epoch >= (uintptr_t)map_get(&g->lists, account);
}

/* Signs the pending change as the successor of the latest one and builds the request body.
 * Returns false, with *problem set, if the change is not allowed. */
static bool sign_pending_change(struct crypt *m, struct room *g, const char **problem)
{
	struct groupstate *after = xmalloc(sizeof *after);
	struct groupchange c = g->wish->change;
	enum group_verdict verdict = GROUP_ACCEPTED;
	struct sign_key invite_key;
	struct buf b = BUF_INIT;

	if (c.action == GROUPCHANGE_JOIN) {
		sign_key_from_seed(&invite_key, g->link.seed);
		c.epoch = g->wish->last + 1;
		memcpy(c.previous, g->wish->hash, sizeof c.previous);
		groupchange_seal(&c, &m->self.ik, &invite_key);
		sign_key_wipe(&invite_key);
	} else {
		c.epoch = g->state.epoch + 1;
		memcpy(c.previous, g->state.hash, sizeof c.previous);
		c.number |= g->state.rules & g->wish->keep;
		groupchange_seal(&c, &m->self.ik, NULL);
		*after = g->state;
		verdict = group_rules(after, &c);
	}
	free(after);
	*problem = group_verdict_name(verdict);
	if (verdict != GROUP_ACCEPTED)
		return false;
	if (c.action == GROUPCHANGE_APPROVE && !holder_is_verified(m, g, c.targets[0])) {
		*problem = "unverified";
		return false;
	}
	memcpy(g->wish->change.hash, c.hash, sizeof c.hash);
	if (c.action == GROUPCHANGE_LINK && c.data_len) {
		struct invitation invite = g->wish->link;

		memcpy(invite.made, c.hash, sizeof invite.made);
		store_invite(m, g, &invite);
		prim_wipe(&invite, sizeof invite);
	}
	groupchange_encode(&b, &c);
	buf_clear(&m->body);
	directory_post_change(&m->body, &b, m->client ? client_lamport(m->client) : 0);
	buf_release(&b);
	return true;
}

enum call room_wish_due(struct crypt *m, struct room *g)
{
	const char *problem = NULL;
	bool applied = !g->wish->misled && change_already_applied(m, g);
	/* A new invite would revoke the one that another member created. */
	bool invite_exists = !applied && g->wish->first &&
			     !prim_is_zero(g->state.link, sizeof g->state.link);

	bool join = g->wish->change.action == GROUPCHANGE_JOIN;
	bool is_member = groupstate_standing(&g->state, m->cfg.account) != GROUP_NOBODY;

	if (invite_exists)
		problem = group_verdict_name(GROUP_EXISTS);
	else if (g->wish->misled)
		problem = "group-history";
	else if (join && is_member && !applied)
		problem = group_verdict_name(GROUP_NO_LINK);
	if (applied || problem || !sign_pending_change(m, g, &problem)) {
		room_wish_ends(m, g, problem);
		return CALL_NONE;
	}
	if (g->wish->change.action == GROUPCHANGE_CREATE)
		snprintf(m->path, sizeof m->path, "/v1/groups");
	else
		snprintf(m->path, sizeof m->path, "/v1/groups/%016" PRIx64 "/changes", g->group);
	return CALL_CHANGE;
}

/* ---- handling the response --------------------------------------------------------------- */

/* Returns the response's problem type as a static string. */
static const char *parse_problem(const char *body, size_t n)
{
	static const char *const known[] = {
		"not-member",
		"role",
		"no-target",
		"member",
		"group-full",
		/* The account does not exist or has blocked this one. */
		"exists",
		"link",
		"unknown-recipient",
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
static bool prepare_retry(struct room *g, const char *problem, const char *body, size_t n)
{
	struct wish *pending = g->wish;

	if (pending->change.action != GROUPCHANGE_JOIN ||
	    strcmp(problem, group_verdict_name(GROUP_MEMBER)) == 0)
		g->want_changes = true; /* a member can fetch the missing changes */
	else
		return directory_last_change(body, n, &pending->last, pending->hash) == 0;
	return true;
}

void room_wish_answer(struct crypt *m, struct room *g, unsigned status, const char *body, size_t n)
{
	const char *problem = parse_problem(body, n);
	bool join = g->wish->change.action == GROUPCHANGE_JOIN;

	if ((status == 200 || status == 201) && join) {
		room_want_changes(g);
	} else if (status == 200 || status == 201) {
		g->wish->made = true;
		room_wish_made(m, g);
	} else if (status != 409 || g->tries++ >= CRYPT_TRIES_MAX ||
		   !prepare_retry(g, problem, body, n)) {
		/* The server returns 404 to a non-member whose invite is invalid. */
		room_wish_ends(m, g,
			       join && status == 404 ? group_verdict_name(GROUP_NO_LINK) : problem);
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

int crypt_group_change(struct crypt *m, uint64_t group, const struct crypt_wish *request,
		       struct err *e)
{
	struct room *g = room_meet(m, group);
	struct groupchange *c;

	if (!group_is(group) || request->n > GROUPCHANGE_TARGETS_MAX ||
	    request->data.n > GROUPCHANGE_DATA_MAX)
		return err_set(e, ERR_INVALID,
			       "cannot change group: invalid group ID, too much data, or more than "
			       "%u accounts",
			       GROUPCHANGE_TARGETS_MAX);
	if (g->wish)
		return err_set(e, ERR_FULL, "cannot change group: another change is in progress");
	g->wish = xcalloc(1, sizeof *g->wish);
	g->wish->keep = request->keep;
	g->wish->first = request->first;
	c = &g->wish->change;
	c->group = group;
	c->action = (uint8_t)request->action;
	c->actor = m->cfg.account;
	c->device = m->cfg.device;
	c->role = (uint8_t)request->role;
	c->number = request->number;
	c->data_len = (uint16_t)request->data.n;
	if (request->data.n)
		memcpy(c->data, request->data.p, request->data.n);
	add_targets(c, request->accounts, request->n);
	if (request->action == GROUPCHANGE_LINK && request->link) {
		g->wish->link = *request->link;
		invite_public_key(c->data, request->link);
		c->data_len = SIGN_PUBLIC_LEN;
	} else if (request->action == GROUPCHANGE_JOIN) {
		g->wish->misled = invite_conflicts(g, request->link);
		if (!g->wish->misled)
			store_invite(m, g, request->link);
		/* Start with a wrong predecessor. The conflict response supplies the right one. */
		g->wish->last = 1;
		memset(g->wish->hash, 0xff, sizeof g->wish->hash);
	}
	g->tries = 0;
	g->want_changes = request->action != GROUPCHANGE_CREATE;
	return 0;
}
