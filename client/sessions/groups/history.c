/* Derives a group's state from its signed changes, without trusting the server. Each change
 * must contain the hash of its predecessor, be signed by a device of its actor, and satisfy the
 * group's rules.
 *
 * When a member's device list changes, the server appends an unsigned change, called a
 * statement, with the new list's epoch (base/proto/group_change.h). A signing device is valid if
 * it is on the member's current list, or on a list at least as new as the latest such statement
 * before the change.
 *
 * A deleted account has no device lists, and the server can claim this of any account. Its changes
 * are therefore provisional ("unverified") until a later change, signed by an earlier member,
 * confirms them through the hash chain. Until then the state is not stored, nothing is encrypted
 * for it, and the fetch continues. If the fetch ends first, the changes are rejected, until such a
 * member confirms them in a message (sessions_group_confirm()). */
#include "client/sessions/deferred.h"
#include "client/sessions/directory.h"
#include "client/sessions/group_table.h"
#include "client/sessions/groups/history.h"
#include "client/sessions/groups/invites.h"
#include "client/sessions/groups/pointers.h"
#include "client/sessions/groups/sender_keys.h"
#include "client/sessions/in_flight.h"
#include "client/sessions/inbound.h"
#include "client/sessions/own_keys.h"
#include "client/sessions/peers.h"

#include <stdlib.h>
#include <string.h>

/* The invite seed grants access to the group, so it is wiped. */
static void free_pending_change(struct sessions_group *g)
{
	if (g->pending)
		prim_wipe(&g->pending->invite, sizeof g->pending->invite);
	free(g->pending);
	g->pending = NULL;
}

void groups_free(struct sessions_group *g)
{
	map_release(&g->list_epochs);
	map_release(&g->confirmers);
	buf_release(&g->notices);
	key_dist_release(&g->sender_key);
	group_pointers_release(&g->pointers);
	free(g->deferred.entries);
	free_pending_change(g);
	prim_wipe(&g->invite, sizeof g->invite);
	free(g);
}

/* The row is a sequence of (account u64, epoch u32). */
static void store_list_epochs(struct session_manager *m, const struct sessions_group *g)
{
	struct buf b = BUF_INIT;

	MAP_FOREACH(slot, &g->list_epochs) {
		buf_u64(&b, slot->key);
		buf_u32(&b, (uint32_t)(uintptr_t)slot->val);
	}
	sessions_row_put(m, KEYSTORE_GROUP_EPOCHS, g->group, 0, b.data, b.len);
	buf_release(&b);
}

static void load_list_epochs(struct session_manager *m, struct sessions_group *g)
{
	struct buf b = BUF_INIT;
	size_t offset;

	sessions_row_get(m, KEYSTORE_GROUP_EPOCHS, g->group, 0, &b);
	for (offset = 0; offset + 12 <= b.len; offset += 12)
		map_put(&g->list_epochs, get_u64(b.data + offset),
			(void *)(uintptr_t)get_u32(b.data + offset + 8));
	buf_clear(&b);
	if (!sessions_row_get(m, KEYSTORE_GROUP_EPOCHS, g->group, 1, &b) && b.len == 4)
		g->readable_from = get_u32(b.data);
	buf_release(&b);
}

void groups_store(struct session_manager *m, const struct sessions_group *g)
{
	struct buf b = BUF_INIT;

	groupstate_encode(&b, &g->state);
	sessions_row_put(m, KEYSTORE_GROUP, g->group, 0, b.data, b.len);
	buf_release(&b);
}

static int load_state(struct session_manager *m, struct sessions_group *g)
{
	struct buf b = BUF_INIT;
	int rv = sessions_row_get(m, KEYSTORE_GROUP, g->group, 0, &b);

	if (!rv)
		rv = groupstate_decode(&g->state, b.data, b.len, NULL);
	buf_release(&b);
	return rv;
}

int groups_load(struct session_manager *m, uint64_t group)
{
	struct sessions_group *g = groups_find_or_add(m, group);
	int rv = load_state(m, g);

	if (!rv) {
		g->established = true;
		load_list_epochs(m, g);
		groups_load_sender_key(m, g);
	}
	return rv;
}

enum { ROW_BEHIND = 2, NOTICES_BYTES_MAX = 32 << 10 };

static void set_behind(struct session_manager *m, struct sessions_group *g, bool behind)
{
	if (g->behind != behind)
		sessions_row_put(m, KEYSTORE_GROUP_EPOCHS, g->group, ROW_BEHIND, "\1", behind);
	g->behind = behind;
}

void groups_load_behind(struct session_manager *m, const struct client_row *row)
{
	struct sessions_group *g;

	if (row->sub != ROW_BEHIND)
		return;
	g = groups_find_or_add(m, row->id);
	g->behind = true;
	groups_request_changes(g);
}

/* ---- changes -------------------------------------------------------------- */

enum change_result { CHANGE_OK, CHANGE_DEFERRED, CHANGE_INVALID };

static bool revokes_access(const struct groupchange *c)
{
	return c->action == GROUPCHANGE_REMOVE || c->action == GROUPCHANGE_LEAVE ||
	       groupchange_is_server_issued(c);
}

/* Returns the device's identity key, or NULL if no acceptable device list contains it. */
static const uint8_t *find_signing_key(const struct sessions_group *g,
				       const struct sessions_peer *peer, uint32_t device)
{
	uint32_t from = (uint32_t)(uintptr_t)map_get(&g->list_epochs, peer->account);
	const struct devlist_device *d = peer->has_list ? devlist_device(&peer->list, device) :
							  NULL;

	return d ? d->identity : device_history_find_key(peer, device, from);
}

static bool lookup_pending(const struct sessions_peer *peer)
{
	return peer->want_list || peer->list_outdated;
}

/* Other accounts cause this lookup, so it is rationed until a message waits for it. */
static void look_up_actor(struct session_manager *m, const struct sessions_group *g,
			  uint64_t account)
{
	inbound_lookup(m, account, groups_origin(m, g));
	if (g->want_distribution)
		inbound_expedite_lookup(peers_find(m, account));
}

/* Records the approved members of the current state, before the first unverified change. */
static void record_confirmers(struct sessions_group *g)
{
	uint32_t i;

	map_release(&g->confirmers);
	map_init(&g->confirmers);
	for (i = 0; i < g->state.n; i++)
		if (!groupstate_unapproved(&g->state, g->state.members[i]))
			map_put(&g->confirmers, g->state.members[i], g);
}

/* Returns true if a signed change confirms the unverified changes before it. A member that those
 * changes added cannot confirm them, because the server may have forged them to add an account of
 * its own. A join confirms nothing, because it is signed over a hash that the server supplies. Up
 * to this account's admission any signer is accepted, because the earlier members of an old group
 * may all have left, and the member that admitted this account signed that part of the history. */
static bool confirms_changes(const struct sessions_group *g, const struct groupchange *c)
{
	return !(g->established || g->admitted) ||
	       (c->action != GROUPCHANGE_JOIN && map_get(&g->confirmers, c->actor));
}

/* Verifies the signature of a change. Returns CHANGE_DEFERRED while the actor's current device
 * list, and then its earlier lists, are being fetched. Updates *unverified to the value that
 * g->unverified must take if the change is applied. */
static enum change_result verify_signature(struct session_manager *m, struct sessions_group *g,
					   const struct groupchange *c, bool *unverified)
{
	struct sessions_peer *peer = peers_touch(m, c->actor, groups_origin(m, g));
	const uint8_t *key = find_signing_key(g, peer, c->device);

	/* Server statements need no signature, because they only revoke access. */
	if (groupchange_is_server_issued(c))
		return CHANGE_OK;
	if (!key && c->actor == m->cfg.account && sessions_list_is_provisional(m))
		return CHANGE_DEFERRED;
	if (key && groupchange_verify(c, key, NULL))
		return CHANGE_INVALID;
	if (key) {
		*unverified = g->unverified && !confirms_changes(g, c);
		return CHANGE_OK;
	}
	if (g->lookup_account != c->actor) {
		look_up_actor(m, g, c->actor);
		g->lookup_account = c->actor;
	} else if (lookup_pending(peer)) {
		return CHANGE_DEFERRED;
	} else if (!peer->has_list) {
		*unverified = true;
		return CHANGE_OK;
	} else if (device_history_fetched(peer)) {
		return CHANGE_INVALID;
	} else if (!peer->want_history) {
		device_history_request(peer);
	}
	return CHANGE_DEFERRED;
}

/* Records the server's statement that the actor has a newer device list. */
static void record_list_epoch(struct session_manager *m, struct sessions_group *g,
			      const struct groupchange *c)
{
	uint32_t known = (uint32_t)(uintptr_t)map_get(&g->list_epochs, c->actor);

	if (c->number <= known)
		return;
	/* If the map is full, evict a former member. */
	while (!known && g->list_epochs.len >= 2 * GROUPSTATE_MEMBERS_MAX) {
		uint64_t evicted = 0;

		MAP_FOREACH(slot, &g->list_epochs)
			if (!groupstate_role(&g->state, slot->key))
				evicted = slot->key;
		map_del(&g->list_epochs, evicted);
	}
	map_put(&g->list_epochs, c->actor, (void *)(uintptr_t)c->number);
	store_list_epochs(m, g);
}

static void emit_change(struct session_manager *m, const struct groupchange *c, bool member,
			bool provisional)
{
	const struct sessions_event ev = { .type = member ? SESSIONS_EV_GROUP_CHANGE :
							    SESSIONS_EV_UNSEEN_CHANGE,
					   .account = c->group,
					   .change = c,
					   .provisional = provisional };

	if (m->cfg.event)
		m->cfg.event(m->cfg.arg, &ev);
}

static void mark_readable_from_now(struct session_manager *m, struct sessions_group *g)
{
	uint8_t row[4];

	g->readable_from = g->state.epoch;
	put_u32(row, g->readable_from);
	sessions_row_put(m, KEYSTORE_GROUP_EPOCHS, g->group, 1, row, sizeof row);
}

/* Confirms the history up to the applied change `c` if its hash is known from a source other than
 * the server: the invitation that this device holds, or a message from an earlier member. */
static void confirm_by_hash(const struct session_manager *m, struct sessions_group *g,
			    const struct groupchange *c)
{
	uint64_t member = g->confirmation.account;

	if (c->action == GROUPCHANGE_INVITE &&
	    !prim_is_zero(g->invite.seed, sizeof g->invite.seed) &&
	    memcmp(c->hash, g->invite.change_hash, sizeof g->invite.change_hash) == 0) {
		g->unverified = false;
		g->admitted = true;
	}
	if (member && c->epoch == g->confirmation.epoch &&
	    memcmp(c->hash, g->confirmation.hash, sizeof c->hash) == 0 &&
	    (member == m->cfg.account || map_get(&g->confirmers, member)))
		g->unverified = g->invalid_history = false;
}

/* From this account's admission on, only the members of that time can confirm changes. */
static void check_admission(const struct session_manager *m, struct sessions_group *g)
{
	if (g->established || g->admitted || !groupstate_role(&g->state, m->cfg.account))
		return;
	g->admitted = true;
	if (g->unverified)
		record_confirmers(g);
}

/* The device list of a member that lacks the sender key is refreshed when a distribution starts. An
 * account that returns to the group must count as such a member. */
static void on_member_admitted(struct session_manager *m, struct sessions_group *g,
			       uint64_t account)
{
	struct sessions_peer *peer = peers_find(m, account);

	if (key_dist_find(&g->sender_key, account)) {
		key_dist_remove_recipient(&g->sender_key, account);
		groups_store_sender_key(m, g);
	}
	if (!g->want_distribution || !peer || !peer->has_list || account == m->cfg.account)
		return;
	/* A distribution that has started waits for this list too, within the members' budget. */
	inbound_lookup(m, account, ORIGIN_MEMBER);
	if (!inbound_lookup_us(m, peer)) {
		inbound_charge(m, ORIGIN_MEMBER, peer);
		inbound_expedite_lookup(peer);
	}
}

static void update_sender_key(struct session_manager *m, struct sessions_group *g,
			      const struct groupchange *c)
{
	if (revokes_access(c) && g->sender_key.key.id) {
		sender_key_retire(&g->sender_key.key);
		groups_store_sender_key(m, g);
	}
	if (c->action == GROUPCHANGE_JOIN)
		on_member_admitted(m, g, c->actor);
	for (uint32_t i = 0; c->action == GROUPCHANGE_ADD && i < c->n; i++)
		on_member_admitted(m, g, c->targets[i]);
}

/* Returns true if the change can be the next one. Its signer's keys are fetched only then. */
static bool may_follow(const struct sessions_group *g, const struct groupchange *c)
{
	return c->epoch == g->state.epoch + 1 &&
	       memcmp(c->previous, g->state.hash, sizeof c->previous) == 0;
}

static enum change_result apply_change(struct session_manager *m, struct sessions_group *g,
				       const void *bytes, size_t n)
{
	bool member = groupstate_role(&g->state, m->cfg.account) != GROUP_ROLE_NONE;
	bool was_unapproved = groupstate_unapproved(&g->state, m->cfg.account);
	bool unverified = g->unverified;
	struct groupchange c;
	enum change_result result;

	if (groupchange_decode(&c, bytes, n, NULL) || c.group != g->group)
		return CHANGE_INVALID;
	if (c.epoch <= g->state.epoch)
		return CHANGE_OK;
	result = may_follow(g, &c) ? verify_signature(m, g, &c, &unverified) : CHANGE_INVALID;
	if (result != CHANGE_OK)
		return result;
	if (unverified && !g->unverified)
		record_confirmers(g);
	if (groups_invite_hash_mismatch(g, &c) || groupstate_apply(&g->state, &c) != GROUP_ACCEPTED)
		return CHANGE_INVALID;
	g->unverified = unverified;
	/* Any later signature of this account may come from the server. */
	if (c.action == GROUPCHANGE_REREGISTERED || c.action == GROUPCHANGE_ERASED)
		map_del(&g->confirmers, c.actor);
	confirm_by_hash(m, g, &c);
	check_admission(m, g);
	if (groupchange_is_server_issued(&c) && c.actor != m->cfg.account)
		look_up_actor(m, g, c.actor);
	if (!g->unverified && !groupchange_is_server_issued(&c))
		g->invalid_history = false;
	if (!g->unverified)
		g->hints = g->rechecks = 0;
	g->lookup_account = 0;
	if (groupstate_role(&g->state, m->cfg.account) != GROUP_ROLE_NONE)
		g->not_found = false;
	/* If the response was lost, this device first sees its own change here. */
	if (g->pending && memcmp(g->pending->change.hash, c.hash, sizeof c.hash) == 0)
		g->pending->committed = true;
	if (was_unapproved)
		mark_readable_from_now(m, g);
	if (c.action == GROUPCHANGE_DEVICE || c.action == GROUPCHANGE_REREGISTERED)
		record_list_epoch(m, g, &c);
	update_sender_key(m, g, &c);
	if (c.action == GROUPCHANGE_INVITE && c.data_len)
		groups_on_invite_created(m, g, &c);
	if (!g->unverified)
		groups_store(m, g);
	if (!g->unverified && !g->want_changes)
		g->established = true; /* a notice, or this device's own change */
	emit_change(m, &c, member || groupstate_role(&g->state, m->cfg.account), g->unverified);
	return CHANGE_OK;
}

/* Resumes the outgoing and incoming messages that were waiting for the group. */
static void resume_messages(struct session_manager *m, struct sessions_group *g)
{
	g->tries = 0;
	g->want_decrypt = true;
	if (m->engine)
		delivery_keys_ready(m->engine, g->group);
}

void groups_finish_change(struct session_manager *m, struct sessions_group *g, const char *problem)
{
	free_pending_change(g);
	sessions_emit(m, problem ? SESSIONS_EV_GROUP_REJECTED : SESSIONS_EV_GROUP_DONE, g->group,
		      problem);
	resume_messages(m, g);
}

static void reject_history(struct session_manager *m, struct sessions_group *g)
{
	g->want_changes = false;
	g->invalid_history = true;
	if (g->unverified) {
		/* Revert to the last verified state. */
		memset(&g->state, 0, sizeof g->state);
		load_state(m, g);
		g->unverified = false;
		g->admitted = groupstate_role(&g->state, m->cfg.account) != GROUP_ROLE_NONE;
	}
	sessions_emit(m, SESSIONS_EV_ALARM, g->group,
		      "the server returned a group change that failed verification");
	if (g->pending)
		groups_finish_change(m, g, "group-history");
	else
		resume_messages(m, g);
}

/* ---- requests ---------------------------------------------------------------------------- */

struct change_batch {
	struct session_manager *sessions;
	struct sessions_group *group;
	enum change_result result;
	unsigned n;
};

static void on_change(void *arg, const void *p, size_t n)
{
	struct change_batch *batch = arg;

	batch->n++;
	if (batch->result == CHANGE_OK)
		batch->result = apply_change(batch->sessions, batch->group, p, n);
}

static void finish_fetch(struct session_manager *m, struct sessions_group *g)
{
	g->want_changes = false;
	g->checked_n = m->request->last_deferred;
	buf_release(&g->notices);
	if (!g->recheck_us)
		set_behind(m, g, false);
}

/* A removed member cannot fetch changes, so it applies the notices that had to wait for a device
 * list. Returns false if one must wait again. */
static bool apply_notices(struct session_manager *m, struct sessions_group *g)
{
	struct cursor c = cursor_of(g->notices.data, g->notices.len);

	while (cursor_left(&c)) {
		size_t n;
		const uint8_t *change = cursor_lv(&c, GROUPCHANGE_BYTES_MAX, &n);

		if (apply_change(m, g, change, n) == CHANGE_DEFERRED)
			return false;
	}
	return true;
}

void groups_on_changes_response(struct session_manager *m, struct sessions_group *g,
				unsigned status, const char *body, size_t n)
{
	struct change_batch batch = { .sessions = m, .group = g, .result = CHANGE_OK };

	/* After a notice, neither a 404 nor an empty page shows that the state is current. */
	if (status == 404 && (m->request->outdated || !apply_notices(m, g)))
		return;
	if (status == 404 && g->unverified) {
		reject_history(m, g);
		return;
	}
	if (status == 404) {
		finish_fetch(m, g);
		g->not_found = true;
		sessions_emit(m, SESSIONS_EV_GROUP_DENIED, g->group, NULL);
		if (g->pending && g->pending->change.action != GROUPCHANGE_JOIN)
			groups_finish_change(m, g, "not-member");
		else
			resume_messages(m, g);
		return;
	}
	if (directory_parse_changes(body, n, on_change, &batch))
		batch.result = CHANGE_INVALID;
	if (batch.result == CHANGE_OK && m->request->outdated)
		return;
	if (batch.result == CHANGE_INVALID ||
	    (batch.result == CHANGE_OK && batch.n == 0 && g->unverified)) {
		reject_history(m, g);
	} else if (batch.result == CHANGE_OK && batch.n == 0) {
		/* An empty page means that the state is current. */
		finish_fetch(m, g);
		g->established = g->state.epoch != 0;
		resume_messages(m, g);
	}
}

void groups_on_change_committed(struct session_manager *m, struct sessions_group *g)
{
	struct change_batch batch = { .sessions = m, .group = g, .result = CHANGE_OK };

	/* The request body still holds the signed change. */
	directory_parse_change(m->request->body.data, m->request->body.len, on_change, &batch);
	if (batch.result == CHANGE_INVALID)
		reject_history(m, g);
	else if (batch.result == CHANGE_OK)
		groups_finish_change(m, g, NULL);
	else
		groups_request_changes(g);
}

/* ---- application interface --------------------------------------------------------------- */

/* Returns true if applying the change would start a device list lookup. */
static bool needs_lookup(struct session_manager *m, const struct sessions_group *g,
			 const void *change, size_t n)
{
	const struct sessions_peer *peer;
	struct groupchange c;

	if (groupchange_decode(&c, change, n, NULL) || groupchange_is_server_issued(&c))
		return false;
	peer = peers_find(m, c.actor);
	return !peer || !find_signing_key(g, peer, c.device);
}

void sessions_on_group_notice(struct session_manager *m, uint64_t group, const void *change,
			      size_t n)
{
	struct sessions_group *g = groups_find_or_add(m, group);
	uint32_t epoch = g->state.epoch;

	/* Use the change in the notice if possible, because a removed member cannot fetch it. */
	if (n && (g->hints < GROUP_HINTS_MAX || !needs_lookup(m, g, change, n)) &&
	    apply_change(m, g, change, n) == CHANGE_OK && g->state.epoch && !g->unverified) {
		g->want_decrypt = true;
		if (g->state.epoch != epoch)
			in_flight_outdate(m, CALL_GET_GROUP_CHANGES, g->group);
		return;
	}
	if (n && n <= GROUPCHANGE_BYTES_MAX && g->notices.len < NOTICES_BYTES_MAX)
		buf_lv(&g->notices, change, n);
	set_behind(m, g, true);
	groups_on_hint(m, g);
	if (g->unverified)
		groups_request_changes(g);
}

void sessions_group_confirm(struct session_manager *m, uint64_t group, uint64_t account,
			    uint32_t epoch, const uint8_t hash[SHA256_LEN])
{
	struct sessions_group *g = groups_find(m, group);

	if (!g)
		return;
	if (epoch == g->state.epoch && memcmp(hash, g->state.hash, SHA256_LEN) != 0)
		sessions_emit(m, SESSIONS_EV_ALARM, group,
			      "another member reports a different history of this group");
	if (epoch <= g->state.epoch || !g->invalid_history)
		return;
	g->confirmation.account = account;
	g->confirmation.epoch = epoch;
	memcpy(g->confirmation.hash, hash, SHA256_LEN);
	groups_on_hint(m, g);
}

bool sessions_forget_group(struct session_manager *m, uint64_t group)
{
	struct sessions_group *g = groups_find_or_add(m, group);

	if (g->pending || in_flight_concerns(m, group))
		return false;
	deferred_discard(m, &g->deferred);
	groups_delete_remote_keys(m, g);
	sessions_row_put(m, KEYSTORE_GROUP, group, 0, NULL, 0);
	sessions_row_put(m, KEYSTORE_INVITATION, group, 0, NULL, 0);
	for (uint32_t sub = 0; sub <= ROW_BEHIND; sub++)
		sessions_row_put(m, KEYSTORE_GROUP_EPOCHS, group, sub, NULL, 0);
	groups_free(map_del(&m->groups, group));
	sessions_emit(m, SESSIONS_EV_GROUP_FORGOTTEN, group, NULL);
	return true;
}
