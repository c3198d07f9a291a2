/* What the user wants changed in a group: judged here, signed on top of the newest change, and
 * put to the group's shard.  When somebody else was faster it is signed anew on top of that.
 *
 * Who joins by an invitation sees nothing of the group before he is in: the shard says what to
 * sign on top of, as his first try is signed by the link.  Then the changes are fetched and
 * judged like all others. */
#include "base/alloc.h"
#include "client/messenger/groups.h"
#include "client/messenger/directory.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

void room_load_link(const struct crypt *x, struct room *r)
{
	struct buf b = BUF_INIT;

	if (crypt_row_get(x, CRYPT_INVITATION, r->group, 0, &b) == 0)
		invitation_get(&r->link, b.data, b.len);
	prim_wipe_buf(&b);
}

static void keep_link(struct crypt *x, struct room *r, const struct invitation *i)
{
	struct buf b = BUF_INIT;

	r->link = *i;
	r->link.group = r->group;
	memset(r->link.title, 0, sizeof r->link.title); /* it changes */
	invitation_put(&r->link, &b);
	crypt_row_put(x, CRYPT_INVITATION, r->group, 0, b.data, b.len);
	prim_wipe_buf(&b);
}

static void public_of(uint8_t public[SIGN_PUBLIC_LEN], const struct invitation *i)
{
	struct sign_key k;

	sign_key_from_seed(&k, i->seed);
	memcpy(public, k.public, SIGN_PUBLIC_LEN);
	sign_key_wipe(&k);
}

bool room_is_misled(const struct room *r, const struct groupchange *c)
{
	uint8_t public[SIGN_PUBLIC_LEN];

	if (!r->link.group || c->action != GROUPCHANGE_LINK || !c->data_len)
		return false;
	public_of(public, &r->link);
	return memcmp(c->data, public, sizeof public) == 0 &&
	       memcmp(c->hash, r->link.made, sizeof r->link.made) != 0;
}

void room_link_made(struct crypt *x, struct room *r, const struct groupchange *c)
{
	struct invitation made = { .group = r->group };
	uint8_t public[SIGN_PUBLIC_LEN];

	public_of(public, &r->link);
	if ((r->link.group && memcmp(c->data, public, sizeof public) == 0) ||
	    (r->wish && r->wish->change.action == GROUPCHANGE_JOIN))
		return;
	memcpy(made.made, c->hash, sizeof made.made);
	keep_link(x, r, &made);
}

/* Is it by the link that the group has, and names another change? */
static bool names_another(const struct room *r, const struct invitation *i)
{
	uint8_t theirs[SIGN_PUBLIC_LEN], known[SIGN_PUBLIC_LEN];

	public_of(theirs, i);
	public_of(known, &r->link);
	return r->link.group && memcmp(theirs, r->state.link, sizeof theirs) == 0 &&
	       (prim_is_zero(r->link.seed, sizeof r->link.seed) ||
		memcmp(known, theirs, sizeof known) == 0) &&
	       memcmp(r->link.made, i->made, sizeof i->made) != 0;
}

bool crypt_group_link(const struct crypt *x, uint64_t group, struct invitation *out)
{
	const struct room *r = room_find(x, group);
	uint8_t public[SIGN_PUBLIC_LEN];

	if (!r || !r->link.group)
		return false;
	public_of(public, &r->link);
	*out = r->link;
	return memcmp(public, r->state.link, sizeof public) == 0;
}

/* ---- making it ------------------------------------------------------------ */

/* Ours was made, or it is so anyway: an answer was lost, or somebody else did the same. */
static bool is_so(const struct crypt *x, const struct room *r)
{
	const struct groupchange *c = &r->wish->change;
	const struct groupstate *s = &r->state;
	struct invitation known;

	if (r->wish->made)
		return true;
	switch (c->action) {
	case GROUPCHANGE_JOIN: /* whoever put us into a group of that number has no such link */
		return groupstate_standing(s, x->cfg.account) != GROUP_NOBODY &&
		       crypt_group_link(x, r->group, &known);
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
		return c->number == (s->rules & ~r->wish->keep);
	case GROUPCHANGE_LINK:
		return memcmp(c->data, s->link, sizeof s->link) == 0 ||
		       (r->wish->first && crypt_group_link(x, r->group, &known));
	default:
		return false;
	}
}

/* Returns whether the user has verified an identity that is at least as new as the latest
 * statement about the member. The new holder may not have published a device list yet. */
static bool holder_is_verified(const struct crypt *x, const struct room *r, uint64_t account)
{
	struct crypt_person p;

	crypt_person(x, account, &p);
	return p.verified && !p.changed && p.epoch >= (uintptr_t)map_get(&r->lists, account);
}

/* On top of the newest change.  False: the rules are against it. */
static bool sign_wish(struct crypt *x, struct room *r, const char **problem)
{
	struct groupstate *after = xmalloc(sizeof *after);
	struct groupchange c = r->wish->change;
	enum group_verdict verdict = GROUP_ACCEPTED;
	struct sign_key link;
	struct buf b = BUF_INIT;

	if (c.action == GROUPCHANGE_JOIN) {
		sign_key_from_seed(&link, r->link.seed);
		c.epoch = r->wish->last + 1;
		memcpy(c.previous, r->wish->hash, sizeof c.previous);
		groupchange_seal(&c, &x->self.ik, &link);
		sign_key_wipe(&link);
	} else {
		c.epoch = r->state.epoch + 1;
		memcpy(c.previous, r->state.hash, sizeof c.previous);
		c.number |= r->state.rules & r->wish->keep;
		groupchange_seal(&c, &x->self.ik, NULL);
		*after = r->state;
		verdict = group_rules(after, &c);
	}
	free(after);
	*problem = group_verdict_name(verdict);
	if (verdict != GROUP_ACCEPTED)
		return false;
	if (c.action == GROUPCHANGE_APPROVE && !holder_is_verified(x, r, c.targets[0])) {
		*problem = "unverified";
		return false;
	}
	memcpy(r->wish->change.hash, c.hash, sizeof c.hash);
	if (c.action == GROUPCHANGE_LINK && c.data_len) {
		struct invitation made = r->wish->link;

		memcpy(made.made, c.hash, sizeof made.made);
		keep_link(x, r, &made);
		prim_wipe(&made, sizeof made);
	}
	groupchange_encode(&b, &c);
	buf_clear(&x->body);
	directory_post_change(&x->body, &b, x->client ? client_lamport(x->client) : 0);
	buf_release(&b);
	return true;
}

enum call room_wish_due(struct crypt *x, struct room *r)
{
	const char *problem = NULL;
	bool so = !r->wish->misled && is_so(x, r);
	/* By somebody else: it would end. */
	bool theirs = !so && r->wish->first && !prim_is_zero(r->state.link, sizeof r->state.link);

	bool join = r->wish->change.action == GROUPCHANGE_JOIN;
	bool inside = groupstate_standing(&r->state, x->cfg.account) != GROUP_NOBODY;

	if (theirs)
		problem = group_verdict_name(GROUP_EXISTS);
	else if (r->wish->misled)
		problem = "group-history";
	else if (join && inside && !so)
		problem = group_verdict_name(GROUP_NO_LINK);
	if (so || problem || !sign_wish(x, r, &problem)) {
		room_wish_ends(x, r, problem);
		return CALL_NONE;
	}
	if (r->wish->change.action == GROUPCHANGE_CREATE)
		snprintf(x->path, sizeof x->path, "/v1/groups");
	else
		snprintf(x->path, sizeof x->path, "/v1/groups/%016" PRIx64 "/changes", r->group);
	return CALL_CHANGE;
}

/* ---- the answer ----------------------------------------------------------- */

/* The problem's name is what people and programs know it by. */
static const char *problem_of(const char *body, size_t n)
{
	static const char *const known[] = {
		"not-member", "role", "no-target",	   "member", "group-full",
		"exists",     "link", "unknown-recipient", /* no such account, or it blocks us */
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

/* Somebody was faster: on top of that one, if it is still to be done. */
static bool go_again(struct room *r, const char *problem, const char *body, size_t n)
{
	struct wish *w = r->wish;

	if (w->change.action != GROUPCHANGE_JOIN ||
	    strcmp(problem, group_verdict_name(GROUP_MEMBER)) == 0)
		r->want_changes = true; /* which members are told */
	else
		return directory_last_change(body, n, &w->last, w->hash) == 0;
	return true;
}

void room_wish_answer(struct crypt *x, struct room *r, unsigned status, const char *body, size_t n)
{
	const char *problem = problem_of(body, n);
	bool join = r->wish->change.action == GROUPCHANGE_JOIN;

	if ((status == 200 || status == 201) && join) {
		room_want_changes(r);
	} else if (status == 200 || status == 201) {
		r->wish->made = true;
		room_wish_made(x, r);
	} else if (status != 409 || r->tries++ >= CRYPT_TRIES_MAX ||
		   !go_again(r, problem, body, n)) {
		/* To who is no member, and has no good link, there is no such group. */
		room_wish_ends(x, r,
			       join && status == 404 ? group_verdict_name(GROUP_NO_LINK) : problem);
	}
}

/* ---- what the owner says -------------------------------------------------- */

/* Ascending, each once. */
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

int crypt_group_change(struct crypt *x, uint64_t group, const struct crypt_wish *wish,
		       struct err *e)
{
	struct room *r = room_meet(x, group);
	struct groupchange *c;

	if (!group_is(group) || wish->n > GROUPCHANGE_TARGETS_MAX ||
	    wish->data.n > GROUPCHANGE_DATA_MAX)
		return err_set(e, ERR_INVALID, "a change of a group names at most %u accounts",
			       GROUPCHANGE_TARGETS_MAX);
	if (r->wish)
		return err_set(e, ERR_FULL, "another change of this group is being made");
	r->wish = xcalloc(1, sizeof *r->wish);
	r->wish->keep = wish->keep;
	r->wish->first = wish->first;
	c = &r->wish->change;
	c->group = group;
	c->action = (uint8_t)wish->action;
	c->actor = x->cfg.account;
	c->device = x->cfg.device;
	c->role = (uint8_t)wish->role;
	c->number = wish->number;
	c->data_len = (uint16_t)wish->data.n;
	if (wish->data.n)
		memcpy(c->data, wish->data.p, wish->data.n);
	add_targets(c, wish->accounts, wish->n);
	if (wish->action == GROUPCHANGE_LINK && wish->link) {
		r->wish->link = *wish->link;
		public_of(c->data, wish->link);
		c->data_len = SIGN_PUBLIC_LEN;
	} else if (wish->action == GROUPCHANGE_JOIN) {
		r->wish->misled = names_another(r, wish->link);
		if (!r->wish->misled)
			keep_link(x, r, wish->link);
		/* Something that is not the last change: the answer names that. */
		r->wish->last = 1;
		memset(r->wish->hash, 0xff, sizeof r->wish->hash);
	}
	r->tries = 0;
	r->want_changes = wish->action != GROUPCHANGE_CREATE;
	return 0;
}
