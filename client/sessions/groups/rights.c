/* Remembers a group's recent roles and rules, and the device lists that its history does not record
 * yet. rights.h explains how they authorize messages and changes. */
#include "base/alloc.h"
#include "base/minmax.h"
#include "client/sessions/groups/rights.h"
#include "client/sessions/own_keys.h"
#include "client/sessions/removals.h"

#include <stdlib.h>

/* A message that is older than these limits is checked against the oldest remembered state. */
#define PAST_RULES_MAX 256
#define PAST_MEMBERS_MAX 1024
#define REVOCATIONS_MAX (2 * GROUPSTATE_MEMBERS_MAX)
#define NOTICE_TIMEOUT_MS 3600000
/* A list epoch above all real ones. It revokes an identity key, whose thief can sign any epoch. */
#define ALL_LISTS UINT32_MAX

/* The GROUPRULES_* bits of an earlier epoch. */
struct past_rules {
	uint32_t epoch, rules;
};

/* An account's role and identity before a change replaced them. Both are zero for a non-member. */
struct past_member {
	uint64_t account;
	uint32_t changed_epoch; /* of that change */
	uint8_t role;
	struct group_identity identity;
};

/* A member's device list that is newer than the one in the group's state. Its epoch is pending from
 * when this device learns of it until the cutoff, and enforced afterwards. It outlasts
 * the membership, because the account can be admitted again with an old list. */
struct revocation {
	uint64_t account;
	struct group_identity identity; /* that the member had then */
	uint32_t enforced_epoch;	/* lists below it are revoked; 0 if none is */
	uint32_t pending_epoch;		/* 0 if there is none */
	struct cutoff_wait pending;
	bool fetching; /* the fetch that ends the pending state has begun; not stored */
};

/* ---- Storage ----------------------------------------------------------------------------- */

static void add_past_rules(struct group_rights *r, struct past_rules p)
{
	if (r->n_past_rules == PAST_RULES_MAX)
		memmove(r->past_rules, r->past_rules + 1, --r->n_past_rules * sizeof p);
	r->past_rules = xrealloc(r->past_rules, (r->n_past_rules + 1) * sizeof p);
	r->past_rules[r->n_past_rules++] = p;
}

static void add_past_member(struct group_rights *r, struct past_member p)
{
	if (r->n_past_members == PAST_MEMBERS_MAX)
		memmove(r->past_members, r->past_members + 1, --r->n_past_members * sizeof p);
	r->past_members = xrealloc(r->past_members, (r->n_past_members + 1) * sizeof p);
	r->past_members[r->n_past_members++] = p;
}

static bool is_member_revocation(const struct sessions_group *g, const struct revocation *v)
{
	const struct group_identity member = groupstate_identity(&g->state, v->account);

	return group_identity_equal(&member, &v->identity);
}

static void delete_revocation(struct group_rights *r, struct revocation *v)
{
	memmove(v, v + 1, (size_t)(r->revocations + --r->n_revocations - v) * sizeof *v);
}

/* The oldest one of a former member makes room. */
static struct revocation *add_revocation(struct sessions_group *g, struct revocation v)
{
	struct group_rights *r = &g->rights;

	for (size_t i = 0; r->n_revocations == REVOCATIONS_MAX; i++)
		if (!is_member_revocation(g, &r->revocations[i]))
			delete_revocation(r, &r->revocations[i]);
	r->revocations = xrealloc(r->revocations, (r->n_revocations + 1) * sizeof v);
	r->revocations[r->n_revocations] = v;
	return &r->revocations[r->n_revocations++];
}

void rights_store(struct session_manager *m, const struct sessions_group *g)
{
	const struct group_rights *r = &g->rights;
	struct buf b = BUF_INIT;

	buf_u32(&b, r->readable_from);
	buf_u32(&b, r->cutoff_epoch);
	buf_u32(&b, r->notice_wait.epoch);
	buf_u64(&b, r->notice_wait.timeout.since_ms);
	buf_u8(&b, r->notice_wait.extended);
	buf_varint(&b, r->n_past_rules);
	for (size_t i = 0; i < r->n_past_rules; i++) {
		buf_varint(&b, r->past_rules[i].epoch);
		buf_varint(&b, r->past_rules[i].rules);
	}
	buf_varint(&b, r->n_past_members);
	for (size_t i = 0; i < r->n_past_members; i++) {
		buf_u64(&b, r->past_members[i].account);
		buf_varint(&b, r->past_members[i].changed_epoch);
		buf_u8(&b, r->past_members[i].role);
		group_identity_put(&b, &r->past_members[i].identity);
	}
	for (size_t i = 0; i < r->n_revocations; i++) {
		buf_u64(&b, r->revocations[i].account);
		group_identity_put(&b, &r->revocations[i].identity);
		buf_u32(&b, r->revocations[i].enforced_epoch);
		buf_u32(&b, r->revocations[i].pending_epoch);
		buf_u64(&b, r->revocations[i].pending.since_ms);
	}
	sessions_row_put(m, KEYSTORE_GROUP_EPOCHS, g->group, GROUP_ROW_RIGHTS, b.data, b.len);
	buf_release(&b);
}

void rights_load(struct session_manager *m, struct sessions_group *g)
{
	struct group_rights *r = &g->rights;
	struct buf b = BUF_INIT;
	struct cursor c;

	sessions_row_get(m, KEYSTORE_GROUP_EPOCHS, g->group, GROUP_ROW_RIGHTS, &b);
	c = cursor_of(b.data, b.len);
	r->readable_from = cursor_u32(&c);
	r->cutoff_epoch = cursor_u32(&c);
	r->notice_wait.epoch = cursor_u32(&c);
	r->notice_wait.timeout.since_ms = cursor_u64(&c);
	r->notice_wait.extended = cursor_u8(&c);
	for (uint64_t n = cursor_varint(&c); n && !c.bad; n--) {
		struct past_rules p = { .epoch = cursor_varint32(&c) };

		p.rules = cursor_varint32(&c);
		add_past_rules(r, p);
	}
	for (uint64_t n = cursor_varint(&c); n && !c.bad; n--) {
		struct past_member p = { .account = cursor_u64(&c) };

		p.changed_epoch = cursor_varint32(&c);
		p.role = cursor_u8(&c);
		group_identity_get(&c, &p.identity);
		add_past_member(r, p);
	}
	while (!c.bad && cursor_left(&c)) {
		struct revocation v = { .account = cursor_u64(&c) };

		group_identity_get(&c, &v.identity);
		v.enforced_epoch = cursor_u32(&c);
		v.pending_epoch = cursor_u32(&c);
		v.pending.since_ms = cursor_u64(&c);
		add_revocation(g, v);
	}
	buf_release(&b);
}

void rights_release(struct group_rights *r)
{
	free(r->past_rules);
	free(r->past_members);
	free(r->revocations);
}

/* ---- Earlier states ---------------------------------------------------------------------- */

static uint32_t rules_at(const struct sessions_group *g, uint32_t epoch)
{
	for (size_t i = 0; epoch < g->state.epoch && i < g->rights.n_past_rules; i++)
		if (g->rights.past_rules[i].epoch >= epoch)
			return g->rights.past_rules[i].rules;
	return g->state.rules;
}

static struct past_member member_at(const struct sessions_group *g, uint64_t account,
				    uint32_t epoch)
{
	const struct past_member *past = g->rights.past_members;

	for (size_t i = 0; epoch < g->state.epoch && i < g->rights.n_past_members; i++)
		if (past[i].account == account && past[i].changed_epoch > epoch)
			return past[i];
	return (struct past_member){ .account = account,
				     .role = (uint8_t)groupstate_role(&g->state, account),
				     .identity = groupstate_identity(&g->state, account) };
}

bool sessions_group_has_this_device(const struct session_manager *m, uint64_t group)
{
	return sessions_group_has_member(m, group, m->cfg.account) &&
	       groupstate_identity(&groups_find(m, group)->state, m->cfg.account).list_epoch >=
		       m->own->first_epoch;
}

bool sessions_group_had_member(const struct session_manager *m, uint64_t group, uint64_t account)
{
	const struct sessions_group *g = groups_find(m, group);
	const struct sessions_peer *peer = peers_find(m, account);

	if (!g || !peer || !peer->has_list || groupstate_identity(&g->state, account).list_epoch)
		return sessions_group_has_member(m, group, account);
	for (size_t i = g->rights.n_past_members; i--;) {
		const struct past_member *p = &g->rights.past_members[i];

		if (p->account == account && p->identity.list_epoch)
			return group_identity_owns(&p->identity, &peer->list) &&
			       p->identity.list_epoch <= peer->list.epoch;
	}
	return false;
}

/* ---- The cutoff for members -------------------------------------------------------------- */

/* Waits for the notice of the latest applied change, unless an earlier one is still awaited. */
static void await_notice(const struct session_manager *m, struct sessions_group *g)
{
	if (g->rights.cutoff_epoch >= g->rights.notice_wait.epoch)
		g->rights.notice_wait = (struct notice_wait){ .epoch = g->state.epoch,
							      .timeout = cutoff_wait_begin(m) };
}

void rights_on_notice(const struct session_manager *m, struct sessions_group *g, uint32_t epoch)
{
	g->rights.cutoff_epoch = (uint32_t)max_u64(g->rights.cutoff_epoch, epoch);
	await_notice(m, g);
}

/* A device that has been offline may still have genuine messages in its inbox, and gets more time
 * to read them. It does so only once, because the server can pretend that the inbox never ends. */
static void check_notice_timeout(struct session_manager *m, struct sessions_group *g)
{
	struct notice_wait *wait = &g->rights.notice_wait;

	if (g->rights.cutoff_epoch >= wait->epoch ||
	    !cutoff_wait_is_over(m, &wait->timeout, NOTICE_TIMEOUT_MS))
		return;
	if (wait->extended || delivery_state(m->engine) == DELIVERY_LIVE) {
		rights_on_notice(m, g, wait->epoch);
	} else {
		wait->extended = true;
		wait->timeout = cutoff_wait_begin(m);
	}
	rights_store(m, g);
}

uint32_t rights_on_message(struct session_manager *m, struct sessions_group *g)
{
	check_notice_timeout(m, g);
	return g->rights.cutoff_epoch;
}

/* ---- The cutoff for changes -------------------------------------------------------------- */

static struct revocation *find_revocation(const struct sessions_group *g, uint64_t account,
					  const struct group_identity *identity)
{
	struct revocation *v = g->rights.revocations;

	for (size_t i = 0; i < g->rights.n_revocations; i++)
		if (v[i].account == account && group_identity_equal(&v[i].identity, identity))
			return &v[i];
	return NULL;
}

static bool list_is_below(uint32_t list_epoch, uint32_t limit)
{
	return list_epoch < limit || limit == ALL_LISTS;
}

static bool is_overdue(const struct session_manager *m, const struct revocation *v)
{
	return v->pending_epoch && cutoff_wait_is_over(m, &v->pending, REMOVAL_IN_FLIGHT_MS);
}

/* Rejecting a genuine change would invalidate the rest of the history, so only a complete fetch
 * ends the acceptance of changes. */
static bool is_revoked(const struct sessions_group *g, const struct devlist *l)
{
	const struct group_identity signer = group_identity_of(l);
	const struct revocation *v = find_revocation(g, l->account, &signer);

	return v && list_is_below(l->epoch, v->enforced_epoch);
}

/* Makes a list pending if it supersedes the member's list in the group. An erasure supersedes all
 * lists. Returns true if it did. */
static bool start_revocation(const struct session_manager *m, struct sessions_group *g,
			     const struct devlist *l)
{
	const struct group_identity identity = groupstate_identity(&g->state, l->account);
	bool erased = peers_find(m, l->account)->flags & PEER_FLAG_ERASED;
	bool key_replaced = erased || !group_identity_owns(&identity, l);
	uint32_t epoch = key_replaced ? ALL_LISTS : l->epoch;
	struct revocation *v = find_revocation(g, l->account, &identity);

	if (key_replaced ? !groupstate_admitted_before(&g->state, l->account,
						       erased ? ALL_LISTS : l->epoch) :
			   l->epoch <= identity.list_epoch)
		return false;
	if (v && (v->pending_epoch || v->enforced_epoch >= epoch))
		return false;
	if (!v)
		v = add_revocation(
			g, (struct revocation){ .account = l->account, .identity = identity });
	v->pending_epoch = epoch;
	v->pending = cutoff_wait_begin(m);
	return true;
}

/* The server accepts changes under this account's old list until the new one is published. */
static void compare_newest_list(const struct session_manager *m, struct sessions_group *g,
				uint64_t account)
{
	const struct sessions_peer *peer = peers_find(m, account);
	struct devlist l;

	if (!peer || !peer->has_list)
		return;
	if (removals_unpinned_list(m, peer, &l) && l.epoch > peer->list.epoch)
		start_revocation(m, g, &l);
	else if (account != m->cfg.account)
		start_revocation(m, g, &peer->list);
	else if (sessions_published_list(m, &l))
		start_revocation(m, g, &l);
}

void rights_on_list(struct session_manager *m, const struct devlist *l)
{
	MAP_FOREACH(slot, &m->groups)
		if (start_revocation(m, slot->val, l))
			rights_store(m, slot->val);
}

void rights_on_fetched(struct session_manager *m, struct sessions_group *g)
{
	bool changed = false;

	for (size_t i = 0; i < g->rights.n_revocations; i++) {
		struct revocation *v = &g->rights.revocations[i];

		if (!v->fetching)
			continue;
		v->enforced_epoch = v->pending_epoch;
		v->pending_epoch = 0;
		v->fetching = false;
		compare_newest_list(m, g, v->account); /* a newer one may have arrived meanwhile */
		changed = true;
	}
	if (changed)
		rights_store(m, g);
}

void rights_poll(struct session_manager *m, struct sessions_group *g)
{
	if (delivery_state(m->engine) == DELIVERY_LIVE)
		check_notice_timeout(m, g);
	for (size_t i = 0; i < g->rights.n_revocations; i++)
		if (is_overdue(m, &g->rights.revocations[i]))
			groups_start_fetch(m, g, &g->rights.revocations[i].fetching);
}

/* ---- Changes ----------------------------------------------------------------------------- */

/* Returns true if the group's state has caught up with a revocation that is only pending. */
static bool is_recorded(const struct revocation *v, const struct group_identity *identity)
{
	return !v->enforced_epoch && !list_is_below(identity->list_epoch, v->pending_epoch);
}

static void update_member(const struct session_manager *m, struct sessions_group *g,
			  struct past_member before, bool remember)
{
	const struct past_member now = member_at(g, before.account, g->state.epoch);
	bool same_key = group_identity_equal(&before.identity, &now.identity);
	struct revocation *v = find_revocation(g, before.account, &now.identity);

	if (same_key && before.role == now.role &&
	    before.identity.list_epoch == now.identity.list_epoch)
		return;
	before.changed_epoch = g->state.epoch;
	if (remember)
		add_past_member(&g->rights, before);
	if (v && is_recorded(v, &now.identity))
		delete_revocation(&g->rights, v);
	compare_newest_list(m, g, before.account);
}

enum group_verdict rights_apply(struct session_manager *m, struct sessions_group *g,
				const struct groupchange *c)
{
	const struct past_rules previous = { g->state.epoch, g->state.rules };
	bool was_member = sessions_group_has_this_device(m, g->group);
	struct past_member before[GROUPCHANGE_TARGETS_MAX + 1]; /* the targets, then the actor */
	enum group_verdict verdict;

	if (!groupchange_is_server_issued(c) && is_revoked(g, &c->list))
		return GROUP_OLD_LIST;
	for (uint32_t i = 0; i <= c->n; i++)
		before[i] = member_at(g, i < c->n ? c->targets[i] : c->actor, g->state.epoch);
	verdict = groupstate_apply(&g->state, c);
	if (verdict != GROUP_ACCEPTED)
		return verdict;
	/* The inbox has no messages of the epochs before this device first became a member. */
	if (was_member)
		add_past_rules(&g->rights, previous);
	for (uint32_t i = 0; i <= c->n; i++)
		update_member(m, g, before[i], g->rights.n_past_rules > 0);
	await_notice(m, g);
	return GROUP_ACCEPTED;
}

/* ---- Messages ---------------------------------------------------------------------------- */

static bool was_authorized(const struct sessions_group *g, const struct client_record *r,
			   uint32_t epoch, struct group_identity *identity)
{
	const struct past_member p = member_at(g, r->from, epoch);
	bool admins_only = r->cls == CLASS_MESSAGE && rules_at(g, epoch) & GROUPRULES_SEND;

	*identity = p.identity;
	return p.identity.list_epoch && (!admins_only || p.role >= GROUP_ROLE_ADMIN);
}

bool rights_account_may_send(const struct sessions_group *g, const struct client_record *r,
			     uint32_t epoch, uint32_t cutoff_epoch, struct group_identity *identity)
{
	struct group_identity current;

	if (!was_authorized(g, r, epoch, identity))
		return false;
	if (epoch >= cutoff_epoch)
		return true;
	return was_authorized(g, r, g->state.epoch, &current) &&
	       group_identity_equal(&current, identity);
}

bool rights_need_newer_list(const struct session_manager *m, const struct sessions_group *g,
			    const struct client_record *r, uint32_t epoch, uint32_t cutoff_epoch)
{
	const struct group_identity identity =
		member_at(g, r->from, epoch < cutoff_epoch ? cutoff_epoch : epoch).identity;
	const struct sessions_peer *peer = peers_find(m, r->from);
	const struct devlist_device *d = removals_current_device(peer, r->device);

	return d && !(d->flags & DEVLIST_PRIMARY) && group_identity_owns(&identity, &peer->list) &&
	       identity.list_epoch > peer->list.epoch;
}

bool rights_device_may_send(const struct session_manager *m, const struct sessions_group *g,
			    const struct client_record *r, uint32_t epoch, uint32_t cutoff_epoch)
{
	const struct group_identity identity = member_at(g, r->from, epoch).identity;
	const struct sessions_peer *peer = peers_find(m, r->from);
	const struct device_removal *removal;

	if (!peer || !peer->has_list)
		return true;
	if (removals_after_erasure(m, peer))
		return false;
	removal = removals_find(peer, identity.fingerprint, r->device);
	if (!removal)
		return group_identity_owns(&identity, &peer->list) &&
		       devlist_device(&peer->list, r->device);
	/* While the server refuses this account's new list, the removed device can still send. */
	if (r->from == m->cfg.account && sessions_has_unpublished_list(m))
		return false;
	/* The message must be from an epoch in which the group still had an older list. */
	return epoch >= cutoff_epoch && identity.list_epoch < removal->list_epoch &&
	       removals_before_cutoff(m, removal);
}
