/* Derives a group's state from its signed changes, without trusting the server. Each change carries
 * all that its verification needs (base/proto/group_change.h), so none waits for another request.
 */
#include "base/alloc.h"
#include "base/minmax.h"
#include "client/sessions/deferred.h"
#include "client/sessions/directory.h"
#include "client/sessions/group_table.h"
#include "client/sessions/groups/forks.h"
#include "client/sessions/groups/history.h"
#include "client/sessions/groups/invites.h"
#include "client/sessions/groups/pointers.h"
#include "client/sessions/groups/received_keys.h"
#include "client/sessions/groups/replay.h"
#include "client/sessions/groups/rights.h"
#include "client/sessions/groups/sender_keys.h"
#include "client/sessions/groups/upkeep.h"
#include "client/sessions/in_flight.h"
#include "client/sessions/inbound.h"
#include "client/sessions/peers.h"
#include "client/sessions/removals.h"

#include <stdlib.h>
#include <string.h>

/* A batch costs one signature check per signer, so it spans several pages of a long history. */
#define BATCH_PAGES_MAX 4
#define BATCH_CHANGES_MAX (BATCH_PAGES_MAX * GROUP_CHANGES_PAGE)
#define HELD_BYTES_MAX (1u << 20)
#define INVALID_CHANGE "the server returned a group change that failed verification"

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
	rights_release(&g->rights);
	buf_release(&g->forks.hashes);
	buf_release(&g->held.changes);
	key_dist_release(&g->sender_key);
	group_pointers_release(&g->pointers);
	free(g->deferred.entries);
	free_pending_change(g);
	prim_wipe(&g->invite, sizeof g->invite);
	free(g);
}

void groups_store(struct session_manager *m, const struct sessions_group *g)
{
	struct buf b = BUF_INIT;

	groupstate_encode(&b, &g->state);
	sessions_row_put(m, KEYSTORE_GROUP, g->group, 0, b.data, b.len);
	rights_store(m, g);
	forks_store(m, g);
	upkeep_store(m, g);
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
		rights_load(m, g);
		forks_load(m, g);
		upkeep_load(m, g);
		groups_load_sender_key(m, g);
	}
	return rv;
}

void groups_load_behind(struct session_manager *m, const struct client_row *row)
{
	struct sessions_group *g;

	if (row->sub != GROUP_ROW_BEHIND)
		return;
	g = groups_find_or_add(m, row->id);
	g->behind = g->replay.wanted = true;
	groups_request_changes(g);
}

/* ---- changes -------------------------------------------------------------- */

static bool revokes_access(const struct groupchange *c)
{
	return groupchange_is_departure(c) || c->action == GROUPCHANGE_DEVICE;
}

/* Other accounts cause this lookup, so it is rationed until a message waits for it. */
static void look_up_actor(struct session_manager *m, const struct sessions_group *g,
			  uint64_t account)
{
	inbound_lookup(m, account, groups_origin(m, g));
	if (g->want_distribution)
		inbound_expedite_lookup(peers_find(m, account));
}

static void emit_change(struct session_manager *m, const struct groupchange *c, bool member)
{
	const struct sessions_event ev = { .type = member ? SESSIONS_EV_GROUP_CHANGE :
							    SESSIONS_EV_UNSEEN_CHANGE,
					   .account = c->group,
					   .change = c };

	if (m->cfg.event)
		m->cfg.event(m->cfg.arg, &ev);
}

/* The device list of a member that lacks the sender key is refreshed when a distribution starts. An
 * account that returns to the group must count as such a member, and may have another identity. */
static void on_member_admitted(struct session_manager *m, struct sessions_group *g,
			       uint64_t account)
{
	struct sessions_peer *peer = peers_find(m, account);

	groups_revoke_keys(m, g, account);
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
	if (revokes_access(c) && g->sender_key.key.id && !g->sender_key.key.retired) {
		sender_key_retire(&g->sender_key.key);
		groups_store_sender_key(m, g);
	}
	if (c->action == GROUPCHANGE_JOIN)
		on_member_admitted(m, g, c->actor);
	for (uint32_t i = 0; groupchange_admits(c) && i < c->n; i++)
		on_member_admitted(m, g, c->targets[i]);
}

/* The list in a change has no proof from the key log, so it is not pinned. It only removes devices,
 * in all conversations. */
static void compare_signers_list(struct session_manager *m, const struct sessions_group *g,
				 const struct devlist *l)
{
	struct sessions_peer *peer = peers_find(m, l->account);

	if (!peer || !removals_on_unproven_list(m, peer, l))
		return;
	peers_store_entry(m, peer);
	rights_on_list(m, l);
	look_up_actor(m, g, l->account);
}

static void on_applied(struct session_manager *m, struct sessions_group *g,
		       const struct groupchange *c)
{
	if (!groupchange_is_server_issued(c)) {
		g->invalid_history = false;
		compare_signers_list(m, g, &c->list);
	} else if (c->actor != m->cfg.account && peers_find(m, c->actor)) {
		look_up_actor(m, g, c->actor);
	}
	g->hints = g->rechecks = 0;
	if (groupstate_role(&g->state, m->cfg.account) != GROUP_ROLE_NONE)
		g->not_found = false;
	/* If the response was lost, this device first sees its own change here. */
	if (g->pending && memcmp(g->pending->change.hash, c->hash, sizeof c->hash) == 0)
		g->pending->committed = true;
	update_sender_key(m, g, c);
	if (c->action == GROUPCHANGE_INVITE && c->data_len)
		groups_on_invite_created(m, g, c);
	forks_on_applied(m, g);
	upkeep_on_applied(m, g, c);
	if (groupstate_role(&g->state, m->cfg.account) < GROUP_ROLE_ADMIN && !groups_is_joining(g))
		groups_wipe_invite_seed(m, g);
}

static size_t count_authentic(struct session_manager *m, const struct bytes *changes, size_t n)
{
	if (!m->signers)
		m->signers = xcalloc(1, sizeof *m->signers);
	return groupchange_verify_chain(changes, n, m->signers);
}

/* Returns the epoch of the change, or 0 if it is invalid or not the next one. A change that the
 * state includes already is ignored. `verified` means that its signature needs no further check.
 * The caller stores the state. */
static uint32_t apply_change(struct session_manager *m, struct sessions_group *g,
			     struct bytes encoded, bool verified)
{
	bool member = groupstate_role(&g->state, m->cfg.account) != GROUP_ROLE_NONE;
	bool was_unapproved = groups_awaits_new_approval(m, g);
	bool was_revoking = upkeep_must_revoke_invite(m, g);
	struct groupchange c;

	if (groupchange_decode(&c, encoded.data, encoded.len, NULL) || c.group != g->group)
		return 0;
	if (c.epoch <= g->state.epoch)
		return forks_hash_differs(m, g, c.epoch, c.hash) ? 0 : c.epoch;
	if (c.epoch != g->state.epoch + 1 || !(verified || count_authentic(m, &encoded, 1)) ||
	    groups_invite_hash_mismatch(g, &c) || rights_apply(m, g, &c) != GROUP_ACCEPTED)
		return 0;
	if (was_unapproved)
		g->rights.readable_from = c.epoch;
	on_applied(m, g, &c);
	if (was_revoking)
		groups_request_changes(g); /* its end resumes the sends, if they need not wait */
	emit_change(m, &c, member || groupstate_role(&g->state, m->cfg.account));
	return c.epoch;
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
	if (groups_is_joining(g) && !g->upkeep.invite_list_epoch)
		groups_wipe_invite_seed(m, g);
	free_pending_change(g);
	sessions_emit(m, problem ? SESSIONS_EV_GROUP_REJECTED : SESSIONS_EV_GROUP_DONE, g->group,
		      problem);
	resume_messages(m, g);
}

void groups_reject_history(struct session_manager *m, struct sessions_group *g, const char *reason)
{
	g->want_changes = false;
	g->invalid_history = true;
	sessions_emit(m, SESSIONS_EV_ALARM, g->group, reason);
	if (g->pending && g->pending->change.action != GROUPCHANGE_LEAVE)
		groups_finish_change(m, g, "group-history");
	else
		resume_messages(m, g);
}

/* ---- requests ---------------------------------------------------------------------------- */

static void collect_change(void *batch, const void *p, size_t n)
{
	buf_lv(batch, p, n);
}

/* Applies the collected changes, stores the state and releases `batch`. Returns false if it has
 * stopped at an invalid change, or if there are more than BATCH_CHANGES_MAX. */
static bool apply_batch(struct session_manager *m, struct sessions_group *g, struct buf *batch)
{
	struct cursor c = cursor_of(batch->data, batch->len);
	struct bytes changes[BATCH_CHANGES_MAX];
	uint32_t epoch = g->state.epoch;
	size_t n, authentic;
	bool valid;

	for (n = 0; n < BATCH_CHANGES_MAX && cursor_left(&c); n++)
		changes[n].data = cursor_lv(&c, SIZE_MAX, &changes[n].len);
	valid = !cursor_left(&c);
	authentic = count_authentic(m, changes, n);
	for (size_t i = 0; valid && i < n; i++)
		valid = apply_change(m, g, changes[i], i < authentic);
	if (g->state.epoch != epoch)
		groups_store(m, g);
	buf_release(batch);
	return valid;
}

static void hold_change(void *arg, const void *p, size_t n)
{
	struct held_changes *held = arg;

	collect_change(&held->changes, p, n);
	held->epoch++;
}

/* The server can invent groups and stall their fetches, so only one of them may hold pages. */
static bool may_hold(const struct session_manager *m, const struct held_changes *held)
{
	MAP_FOREACH(slot, &m->groups)
		if (((const struct sessions_group *)slot->val)->held.pages)
			return false;
	return held->pages < BATCH_PAGES_MAX && held->changes.len <= HELD_BYTES_MAX;
}

static void finish_fetch(struct session_manager *m, struct sessions_group *g)
{
	g->want_changes = false;
	g->checked_n = m->request->last_deferred;
	if (!g->recheck_us)
		groups_set_behind(m, g, false);
}

bool groups_on_changes_response(struct session_manager *m, struct sessions_group *g,
				unsigned status, const char *body, size_t n)
{
	uint32_t requested_after = (uint32_t)max_u64(m->request->group_epoch, g->held.epoch);
	struct held_changes held = g->held;
	bool is_page, complete = false;

	g->held = (struct held_changes){ 0 };
	held.epoch = requested_after;
	is_page = status == 200 && !directory_parse_changes(body, n, &complete, hold_change, &held);
	held.pages++;
	if (is_page && !complete && held.epoch > requested_after && may_hold(m, &held)) {
		g->held = held;
		return true;
	}
	if (!apply_batch(m, g, &held.changes)) {
		groups_reject_history(m, g, INVALID_CHANGE);
		return true;
	}
	if (is_page && held.epoch > requested_after)
		replay_keep_page(m, g, bytes_of(body, n));
	/* A notice that has arrived meanwhile may have admitted this account. */
	if (status == 404 && (m->request->outdated || g->state.epoch != m->request->group_epoch))
		return true;
	/* Another member has yet to replay a change that this device lacks. */
	if ((status == 404 || (is_page && held.epoch == requested_after)) && g->replay.epoch &&
	    !g->pending && sessions_is_after_restore(m)) {
		groups_start_replay(m, g);
		return false;
	}
	if (status == 404) {
		finish_fetch(m, g);
		g->not_found = true;
		sessions_emit(m, SESSIONS_EV_GROUP_DENIED, g->group, NULL);
		if (g->pending && !groups_is_joining(g))
			groups_finish_change(m, g, g->pending->committed ? NULL : "not-member");
		else
			resume_messages(m, g);
		return true;
	}
	if (!is_page || !complete)
		return is_page && g->state.epoch != m->request->group_epoch;
	g->not_found = false;
	if (g->pending)
		g->pending->fetched = true;
	if (!m->request->outdated) {
		finish_fetch(m, g);
		rights_on_fetched(m, g);
		forks_on_fetched(m, g);
		resume_messages(m, g);
	}
	return true;
}

void groups_on_change_committed(struct session_manager *m, struct sessions_group *g)
{
	struct buf batch = BUF_INIT;

	/* The request body still holds the signed change. */
	directory_parse_change(m->request->body.data, m->request->body.len, collect_change, &batch);
	if (!apply_batch(m, g, &batch))
		groups_reject_history(m, g, INVALID_CHANGE);
	else
		groups_finish_change(m, g, NULL);
}

/* ---- application interface --------------------------------------------------------------- */

void sessions_on_group_notice(struct session_manager *m, uint64_t group, const void *change,
			      size_t n)
{
	struct sessions_group *g = groups_find_or_add(m, group);
	/* Use the change in the notice if possible, because a removed member cannot fetch it. */
	uint32_t epoch = n ? apply_change(m, g, bytes_of(change, n), false) : 0;

	if (!epoch) {
		groups_set_behind(m, g, true);
		groups_on_hint(m, g);
		return;
	}
	rights_on_notice(m, g, epoch);
	groups_store(m, g);
	g->want_decrypt = true;
}

void sessions_on_group_seal(struct session_manager *m, uint64_t group, struct bytes change,
			    struct bytes seal)
{
	replay_keep(m, groups_find_or_add(m, group), change, seal);
}

bool sessions_forget_group(struct session_manager *m, uint64_t group)
{
	struct sessions_group *g = groups_find_or_add(m, group);

	if (g->pending || in_flight_concerns(m, group))
		return false;
	deferred_discard(m, &g->deferred);
	received_keys_delete(m, g);
	replay_forget(m, g);
	sessions_row_put(m, KEYSTORE_GROUP, group, 0, NULL, 0);
	sessions_row_put(m, KEYSTORE_INVITATION, group, 0, NULL, 0);
	for (uint32_t sub = 0; sub <= forks_hash_row(g->state.epoch); sub++)
		sessions_row_put(m, KEYSTORE_GROUP_EPOCHS, group, sub, NULL, 0);
	groups_free(map_del(&m->groups, group));
	sessions_emit(m, SESSIONS_EV_GROUP_FORGOTTEN, group, NULL);
	return true;
}
