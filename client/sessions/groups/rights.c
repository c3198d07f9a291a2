/* The recent past of a group, and the revocations that its chain lacks. See rights.h. */
#include "base/alloc.h"
#include "base/minmax.h"
#include "client/sessions/groups/rights.h"
#include "client/sessions/in_flight.h"
#include "client/sessions/own_keys.h"

#include <stdlib.h>

/* Beyond these limits, a message is judged by a later state. */
#define PAST_EPOCHS_MAX 256
#define PAST_MEMBERS_MAX 1024
#define NOTICE_WAIT_MS 3600000
#define IN_FLIGHT_MS 120000 /* a change that the server has admitted commits within this time */
#define CLAIM_WAIT_MS (GROUP_RECHECKS_MAX * GROUP_RECHECK_US / 1000)
#define HASHES_PER_ROW 64
#define ALL_LISTS UINT32_MAX

struct past_epoch {
	uint32_t epoch, rules;
};

/* What an account was until the change `until`. */
struct past_member {
	uint64_t account;
	uint32_t until;
	uint8_t role;
	struct group_identity identity;
};

/* The member's lists below an epoch are obsolete. */
struct revocation {
	uint64_t account, learned_ms;
	uint32_t enforced, learned; /* the second is 0 unless it awaits the fetch */
	bool fetching;		    /* that fetch has begun; not stored */
};

/* ---- Storage ----------------------------------------------------------------------------- */

static void add_epoch(struct group_rights *r, struct past_epoch e)
{
	if (r->n_epochs == PAST_EPOCHS_MAX)
		memmove(r->epochs, r->epochs + 1, --r->n_epochs * sizeof e);
	r->epochs = xrealloc(r->epochs, (r->n_epochs + 1) * sizeof e);
	r->epochs[r->n_epochs++] = e;
}

static void add_member(struct group_rights *r, struct past_member p)
{
	if (r->n_members == PAST_MEMBERS_MAX)
		memmove(r->members, r->members + 1, --r->n_members * sizeof p);
	r->members = xrealloc(r->members, (r->n_members + 1) * sizeof p);
	r->members[r->n_members++] = p;
}

static struct revocation *add_revocation(struct group_rights *r, uint64_t account)
{
	r->revocations = xrealloc(r->revocations, (r->n_revocations + 1) * sizeof *r->revocations);
	r->revocations[r->n_revocations] = (struct revocation){ .account = account };
	return &r->revocations[r->n_revocations++];
}

/* Every epoch's hash is kept. Otherwise the server could bury a fork under statements. */
static uint32_t hash_row(uint32_t epoch)
{
	return GROUP_ROW_HASHES + epoch / HASHES_PER_ROW;
}

static size_t hash_offset(uint32_t epoch)
{
	return (size_t)(epoch % HASHES_PER_ROW) * SENDER_KEY_STATE_HASH;
}

static void store_hashes(struct session_manager *m, const struct sessions_group *g, uint32_t epoch)
{
	sessions_row_put(m, KEYSTORE_GROUP_EPOCHS, g->group, hash_row(epoch), g->rights.hashes.data,
			 g->rights.hashes.len);
}

/* Zeros stand for epoch 0, and for the hashes of a row that was corrupt. */
static void add_hash(struct session_manager *m, struct sessions_group *g)
{
	struct buf *row = &g->rights.hashes;
	size_t at = hash_offset(g->state.epoch);

	if (!at)
		store_hashes(m, g, g->state.epoch - 1);
	while (row->len < at)
		buf_u8(row, 0);
	row->len = at;
	buf_put(row, g->state.hash, SENDER_KEY_STATE_HASH);
}

void rights_delete(struct session_manager *m, const struct sessions_group *g)
{
	for (uint32_t sub = 0; sub <= hash_row(g->state.epoch); sub++)
		sessions_row_put(m, KEYSTORE_GROUP_EPOCHS, g->group, sub, NULL, 0);
}

void rights_store(struct session_manager *m, const struct sessions_group *g)
{
	const struct group_rights *r = &g->rights;
	struct buf b = BUF_INIT;

	store_hashes(m, g, g->state.epoch);
	buf_u32(&b, r->claim.epoch);
	buf_put(&b, r->claim.hash, sizeof r->claim.hash);
	buf_u64(&b, r->claim.since_ms);
	buf_u32(&b, r->readable_from);
	buf_u32(&b, r->notified);
	buf_u32(&b, r->awaited);
	buf_u64(&b, r->awaited_ms);
	buf_varint(&b, r->n_epochs);
	for (size_t i = 0; i < r->n_epochs; i++) {
		buf_varint(&b, r->epochs[i].epoch);
		buf_varint(&b, r->epochs[i].rules);
	}
	buf_varint(&b, r->n_members);
	for (size_t i = 0; i < r->n_members; i++) {
		buf_u64(&b, r->members[i].account);
		buf_varint(&b, r->members[i].until);
		buf_u8(&b, r->members[i].role);
		group_identity_put(&b, &r->members[i].identity);
	}
	for (size_t i = 0; i < r->n_revocations; i++) {
		buf_u64(&b, r->revocations[i].account);
		buf_u64(&b, r->revocations[i].learned_ms);
		buf_u32(&b, r->revocations[i].enforced);
		buf_u32(&b, r->revocations[i].learned);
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
	sessions_row_get(m, KEYSTORE_GROUP_EPOCHS, g->group, hash_row(g->state.epoch), &r->hashes);
	c = cursor_of(b.data, b.len);
	r->claim.epoch = cursor_u32(&c);
	cursor_copy(&c, r->claim.hash, sizeof r->claim.hash);
	r->claim.since_ms = cursor_u64(&c);
	r->readable_from = cursor_u32(&c);
	r->notified = cursor_u32(&c);
	r->awaited = cursor_u32(&c);
	r->awaited_ms = cursor_u64(&c);
	for (uint64_t n = cursor_varint(&c); n && !c.bad; n--) {
		struct past_epoch e = { .epoch = cursor_varint32(&c) };

		e.rules = cursor_varint32(&c);
		add_epoch(r, e);
	}
	for (uint64_t n = cursor_varint(&c); n && !c.bad; n--) {
		struct past_member p = { .account = cursor_u64(&c) };

		p.until = cursor_varint32(&c);
		p.role = cursor_u8(&c);
		group_identity_get(&c, &p.identity);
		add_member(r, p);
	}
	while (!c.bad && cursor_left(&c)) {
		struct revocation *v = add_revocation(r, cursor_u64(&c));

		v->learned_ms = cursor_u64(&c);
		v->enforced = cursor_u32(&c);
		v->learned = cursor_u32(&c);
	}
	buf_release(&b);
}

void rights_release(struct group_rights *r)
{
	buf_release(&r->hashes);
	free(r->epochs);
	free(r->members);
	free(r->revocations);
}

/* ---- Earlier states ---------------------------------------------------------------------- */

static struct past_epoch state_at(const struct sessions_group *g, uint32_t epoch)
{
	struct past_epoch current = { .epoch = g->state.epoch, .rules = g->state.rules };

	for (size_t i = 0; epoch < g->state.epoch && i < g->rights.n_epochs; i++)
		if (g->rights.epochs[i].epoch >= epoch)
			return g->rights.epochs[i];
	return current;
}

static struct past_member member_at(const struct sessions_group *g, uint64_t account,
				    uint32_t epoch)
{
	for (size_t i = 0; epoch < g->state.epoch && i < g->rights.n_members; i++)
		if (g->rights.members[i].account == account && g->rights.members[i].until > epoch)
			return g->rights.members[i];
	return (struct past_member){ .account = account,
				     .role = (uint8_t)groupstate_role(&g->state, account),
				     .identity = groupstate_identity(&g->state, account) };
}

bool sessions_group_has_this_device(const struct session_manager *m, uint64_t group)
{
	return sessions_group_has_member(m, group, m->cfg.account) &&
	       groupstate_identity(&groups_find(m, group)->state, m->cfg.account).list_epoch >=
		       sessions_first_epoch(m);
}

bool sessions_group_had_member(const struct session_manager *m, uint64_t group, uint64_t account)
{
	const struct sessions_group *g = groups_find(m, group);
	const struct sessions_peer *peer = peers_find(m, account);

	if (!g || !peer || !peer->has_list || groupstate_identity(&g->state, account).list_epoch)
		return sessions_group_has_member(m, group, account);
	for (size_t i = g->rights.n_members; i--;)
		if (g->rights.members[i].account == account &&
		    g->rights.members[i].identity.list_epoch)
			return group_identity_owns(&g->rights.members[i].identity, &peer->list);
	return false;
}

/* ---- Other members' views ---------------------------------------------------------------- */

static void report_fork(struct session_manager *m, struct sessions_group *g)
{
	if (!g->fork_reported && groups_origin(m, g) == ORIGIN_MEMBER)
		sessions_emit(m, SESSIONS_EV_ALARM, g->group,
			      "another member reports a different history of this group");
	g->fork_reported = groups_origin(m, g) == ORIGIN_MEMBER;
}

bool rights_check_hash(struct session_manager *m, struct sessions_group *g, uint32_t epoch,
		       const uint8_t hash[SENDER_KEY_STATE_HASH])
{
	const size_t at = hash_offset(epoch), n = SENDER_KEY_STATE_HASH;
	const struct buf *row = &g->rights.hashes;
	struct buf older = BUF_INIT;
	bool differs;

	if (hash_row(epoch) != hash_row(g->state.epoch)) {
		sessions_row_get(m, KEYSTORE_GROUP_EPOCHS, g->group, hash_row(epoch), &older);
		row = &older;
	}
	differs = row->len >= at + n && !prim_is_zero(row->data + at, n) &&
		  memcmp(row->data + at, hash, n) != 0;
	buf_release(&older);
	if (differs)
		report_fork(m, g);
	return !differs;
}

bool sessions_group_compare(struct session_manager *m, uint64_t group, uint64_t epoch,
			    const uint8_t hash[SHA256_LEN])
{
	struct sessions_group *g = groups_find(m, group);

	if (!g || epoch > UINT32_MAX)
		return !g;
	if (epoch <= g->state.epoch)
		return rights_check_hash(m, g, (uint32_t)epoch, hash);
	if (!g->rights.claim.epoch) {
		g->rights.claim = (struct group_claim){ .epoch = (uint32_t)epoch,
							.since_ms = sessions_now_ms(m) };
		memcpy(g->rights.claim.hash, hash, SENDER_KEY_STATE_HASH);
		rights_store(m, g);
	}
	return memcmp(g->rights.claim.hash, hash, SENDER_KEY_STATE_HASH) == 0;
}

static void settle_claim(struct session_manager *m, struct sessions_group *g)
{
	const struct group_claim claim = g->rights.claim;

	g->rights.claim = (struct group_claim){ 0 };
	if (claim.epoch <= g->state.epoch)
		rights_check_hash(m, g, claim.epoch, claim.hash);
	else
		report_fork(m, g);
}

/* ---- Revocations ------------------------------------------------------------------------- */

static struct revocation *find_revocation(const struct sessions_group *g, uint64_t account)
{
	for (size_t i = 0; i < g->rights.n_revocations; i++)
		if (g->rights.revocations[i].account == account)
			return &g->rights.revocations[i];
	return NULL;
}

static bool is_revoked(const struct sessions_group *g, uint64_t account, uint32_t list_epoch)
{
	const struct revocation *v = find_revocation(g, account);

	return v && (list_epoch < v->enforced || v->enforced == ALL_LISTS);
}

/* Returns true if the list is news. A thief of a replaced identity key can sign any epoch. */
static bool learn_list(const struct session_manager *m, struct sessions_group *g,
		       const struct devlist *l)
{
	const struct group_identity identity = groupstate_identity(&g->state, l->account);
	bool replaced = !group_identity_owns(&identity, l);
	uint32_t epoch = replaced ? ALL_LISTS : l->epoch;
	struct revocation *v = find_revocation(g, l->account);

	if (replaced ? !groupstate_admitted_before(&g->state, l->account, l->epoch) :
		       l->epoch <= identity.list_epoch)
		return false;
	if (v && (v->learned || v->enforced >= epoch))
		return false;
	v = v ? v : add_revocation(&g->rights, l->account);
	v->learned = epoch;
	v->learned_ms = sessions_now_ms(m);
	return true;
}

static void learn_pinned_list(const struct session_manager *m, struct sessions_group *g,
			      uint64_t account)
{
	const struct sessions_peer *peer = peers_find(m, account);

	if (peer && peer->has_list &&
	    (account != m->cfg.account || !sessions_has_unpublished_list(m)))
		learn_list(m, g, &peer->list);
}

void rights_on_list(struct session_manager *m, const struct devlist *l)
{
	MAP_FOREACH(slot, &m->groups)
		if (learn_list(m, slot->val, l))
			rights_store(m, slot->val);
}

/* A clock that has gone back ends the wait too, or it could last for years. */
static bool has_elapsed(uint64_t now_ms, uint64_t since_ms, uint64_t ms)
{
	return now_ms >= since_ms + ms || now_ms + ms <= since_ms;
}

static bool is_due(const struct revocation *v, uint64_t now_ms)
{
	return v->learned && has_elapsed(now_ms, v->learned_ms, IN_FLIGHT_MS);
}

void rights_on_fetched(struct session_manager *m, struct sessions_group *g)
{
	bool changed = g->rights.claim.fetching;

	if (changed)
		settle_claim(m, g);
	for (size_t i = 0; i < g->rights.n_revocations; i++) {
		struct revocation *v = &g->rights.revocations[i];

		if (!v->fetching)
			continue;
		*v = (struct revocation){ .account = v->account, .enforced = v->learned };
		learn_pinned_list(m, g, v->account);
		changed = true;
	}
	if (changed)
		rights_store(m, g);
}

/* Starts a fetch, unless the one that *fetching stands for is still in progress. */
static void fetch_anew(struct session_manager *m, struct sessions_group *g, bool *fetching)
{
	if (*fetching && g->want_changes)
		return;
	*fetching = true;
	groups_request_changes(g);
	in_flight_outdate(m, CALL_GET_GROUP_CHANGES, g->group);
}

void rights_poll(struct session_manager *m, struct sessions_group *g)
{
	struct group_rights *r = &g->rights;

	if (r->notified < r->awaited && delivery_state(m->engine) == DELIVERY_LIVE &&
	    has_elapsed(sessions_now_ms(m), r->awaited_ms, NOTICE_WAIT_MS)) {
		rights_on_notice(m, g, r->awaited);
		rights_store(m, g);
	}
	/* Sends fail in these states. In the others they wait for the fetch. */
	if (g->not_found || g->invalid_history || !groupstate_role(&g->state, m->cfg.account))
		return;
	if (r->claim.epoch && has_elapsed(sessions_now_ms(m), r->claim.since_ms, CLAIM_WAIT_MS))
		fetch_anew(m, g, &r->claim.fetching);
	for (size_t i = 0; i < r->n_revocations; i++)
		if (is_due(&r->revocations[i], sessions_now_ms(m)))
			fetch_anew(m, g, &r->revocations[i].fetching);
}

/* ---- Changes ----------------------------------------------------------------------------- */

void rights_on_notice(const struct session_manager *m, struct sessions_group *g, uint32_t epoch)
{
	struct group_rights *r = &g->rights;

	r->notified = (uint32_t)max_u64(r->notified, epoch);
	if (r->notified < r->awaited)
		return;
	r->awaited = g->state.epoch;
	r->awaited_ms = sessions_now_ms(m);
}

static void on_member_changed(const struct session_manager *m, struct sessions_group *g,
			      struct past_member before, bool remember)
{
	const struct past_member now = member_at(g, before.account, g->state.epoch);
	bool same_key = group_identity_equal(&before.identity, &now.identity);
	struct revocation *v = find_revocation(g, before.account);

	if (same_key && before.role == now.role &&
	    before.identity.list_epoch == now.identity.list_epoch)
		return;
	before.until = g->state.epoch;
	if (remember)
		add_member(&g->rights, before);
	/* The end of a membership must not give its removed devices their earlier rights back. */
	for (size_t i = 0; v && !same_key && i < g->rights.n_members; i++)
		if (group_identity_equal(&g->rights.members[i].identity, &before.identity) &&
		    is_revoked(g, before.account, g->rights.members[i].identity.list_epoch))
			g->rights.members[i].identity.list_epoch = ALL_LISTS;
	if (v && (!same_key || (!v->enforced && v->learned != ALL_LISTS &&
				v->learned <= now.identity.list_epoch)))
		*v = g->rights.revocations[--g->rights.n_revocations];
	learn_pinned_list(m, g, before.account);
}

enum group_verdict rights_apply(struct session_manager *m, struct sessions_group *g,
				const struct groupchange *c)
{
	const struct past_epoch previous = state_at(g, g->state.epoch);
	bool member = sessions_group_has_this_device(m, g->group);
	struct past_member before[1 + GROUPCHANGE_TARGETS_MAX];
	enum group_verdict verdict;

	if (!groupchange_is_server_issued(c) && is_revoked(g, c->actor, c->list.epoch))
		return GROUP_OLD_LIST;
	for (uint32_t i = 0; i <= c->n; i++)
		before[i] = member_at(g, i < c->n ? c->targets[i] : c->actor, g->state.epoch);
	verdict = groupstate_apply(&g->state, c);
	if (verdict != GROUP_ACCEPTED)
		return verdict;
	add_hash(m, g);
	if (g->rights.claim.epoch == c->epoch)
		settle_claim(m, g);
	/* The inbox has no messages of the epochs in which this device was no member. */
	if (member)
		add_epoch(&g->rights, previous);
	for (uint32_t i = 0; i <= c->n; i++)
		on_member_changed(m, g, before[i], member || g->rights.n_epochs);
	rights_on_notice(m, g, 0);
	return GROUP_ACCEPTED;
}

/* ---- Messages ---------------------------------------------------------------------------- */

static bool had_right(const struct sessions_group *g, const struct client_record *r, uint32_t epoch,
		      struct group_identity *identity)
{
	const struct past_member p = member_at(g, r->from, epoch);
	bool restricted = r->cls == CLASS_MESSAGE && state_at(g, epoch).rules & GROUPRULES_SEND;

	*identity = p.identity;
	return p.identity.list_epoch && (!restricted || p.role >= GROUP_ROLE_ADMIN);
}

bool rights_may_send(const struct sessions_group *g, const struct client_record *r, uint32_t epoch,
		     uint32_t notified, struct group_identity *identity)
{
	struct group_identity current;

	return had_right(g, r, epoch, identity) &&
	       (epoch >= notified || (had_right(g, r, g->state.epoch, &current) &&
				      group_identity_equal(&current, identity)));
}

/* A removed device's message counts if the group had not recorded the list without it. */
bool rights_device_may_send(const struct session_manager *m, const struct sessions_group *g,
			    const struct client_record *r, uint32_t epoch, uint32_t notified)
{
	const struct group_identity identity = member_at(g, r->from, epoch).identity;
	const struct sessions_peer *peer = peers_find(m, r->from);

	if (!peer || !peer->has_list ||
	    (group_identity_owns(&identity, &peer->list) && devlist_device(&peer->list, r->device)))
		return true;
	return epoch >= notified && identity.list_epoch < peer->list.epoch &&
	       !is_revoked(g, r->from, identity.list_epoch);
}
