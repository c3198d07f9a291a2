/* Derives a group's state from its signed changes, without trusting the server. Each change
 * must contain the hash of its predecessor, be signed by a device of its actor, and satisfy the
 * group's rules.
 *
 * The server appends a statement to the group when a member's device list changes
 * (base/proto/group_change.h). A signing device is valid if it is on the member's current list,
 * or on a list at least as new as the latest such statement before the change.
 *
 * A deleted account has no device lists. Its changes are accepted only if a later, verifiable
 * change covers them through the hash chain. */
#include "client/messenger/groups.h"
#include "base/alloc.h"
#include "client/messenger/directory.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

struct room *room_find(const struct crypt *m, uint64_t group)
{
	return map_get(&m->rooms, group);
}

struct room *room_meet(struct crypt *m, uint64_t group)
{
	struct room *g = room_find(m, group);

	if (g)
		return g;
	g = xcalloc(1, sizeof *g);
	g->group = group;
	map_init(&g->lists);
	room_load_link(m, g);
	map_put(&m->rooms, group, g);
	return g;
}

/* The invite seed grants access to the group, so it is wiped. */
static void free_pending_change(struct room *g)
{
	if (g->wish)
		prim_wipe(&g->wish->link, sizeof g->wish->link);
	free(g->wish);
	g->wish = NULL;
}

void room_free(struct room *g)
{
	map_release(&g->lists);
	handout_release(&g->own);
	pointers_release(&g->pointers);
	free_pending_change(g);
	prim_wipe(&g->link, sizeof g->link);
	free(g);
}

/* The row is a sequence of (account u64, epoch u32). */
static void store_list_epochs(struct crypt *m, const struct room *g)
{
	struct buf b = BUF_INIT;

	MAP_FOREACH(slot, &g->lists) {
		buf_u64(&b, slot->key);
		buf_u32(&b, (uint32_t)(uintptr_t)slot->val);
	}
	crypt_row_put(m, CRYPT_ROOM_LISTS, g->group, 0, b.data, b.len);
	buf_release(&b);
}

static void load_list_epochs(struct crypt *m, struct room *g)
{
	struct buf b = BUF_INIT;
	size_t offset;

	crypt_row_get(m, CRYPT_ROOM_LISTS, g->group, 0, &b);
	for (offset = 0; offset + 12 <= b.len; offset += 12)
		map_put(&g->lists, get_u64(b.data + offset),
			(void *)(uintptr_t)get_u32(b.data + offset + 8));
	buf_clear(&b);
	if (!crypt_row_get(m, CRYPT_ROOM_LISTS, g->group, 1, &b) && b.len == 4)
		g->readable_from = get_u32(b.data);
	buf_release(&b);
}

void room_keep(struct crypt *m, const struct room *g)
{
	struct buf b = BUF_INIT;

	groupstate_encode(&b, &g->state);
	crypt_row_put(m, CRYPT_ROOM, g->group, 0, b.data, b.len);
	buf_release(&b);
}

static int load_state(struct crypt *m, struct room *g)
{
	struct buf b = BUF_INIT;
	int rv = crypt_row_get(m, CRYPT_ROOM, g->group, 0, &b);

	if (!rv)
		rv = groupstate_decode(&g->state, b.data, b.len, NULL);
	buf_release(&b);
	return rv;
}

int room_load(struct crypt *m, uint64_t group)
{
	struct room *g = room_meet(m, group);
	int rv = load_state(m, g);

	if (!rv) {
		load_list_epochs(m, g);
		room_load_own(m, g);
	}
	return rv;
}

void room_want_changes(struct room *g)
{
	g->want_changes = true;
	g->absent = false;
	g->tries = 0;
}

/* ---- changes -------------------------------------------------------------- */

enum change_result { CHANGE_OK, CHANGE_DEFERRED, CHANGE_INVALID };

static bool revokes_access(const struct groupchange *c)
{
	return c->action == GROUPCHANGE_REMOVE || c->action == GROUPCHANGE_LEAVE ||
	       groupchange_is_statement(c);
}

/* Returns the device's identity key, or NULL if no acceptable device list contains it. */
static const uint8_t *find_signing_key(const struct room *g, const struct person *contact,
				       uint32_t device)
{
	uint32_t from = (uint32_t)(uintptr_t)map_get(&g->lists, contact->account);
	const struct devlist_device *d = contact->has_list ?
						 devlist_device(&contact->list, device) :
						 NULL;

	return d ? d->identity : crypt_past_device(contact, device, from);
}

/* Verifies the signature of a change. Returns CHANGE_DEFERRED while the actor's current device
 * list, and then its earlier lists, are being fetched. */
static enum change_result verify_signature(struct crypt *m, struct room *g,
					   const struct groupchange *c)
{
	struct person *contact = crypt_meet(m, c->actor);
	const uint8_t *key = find_signing_key(g, contact, c->device);

	/* Server statements need no signature, because they only revoke access. */
	if (groupchange_is_statement(c)) {
		if (c->actor != m->cfg.account)
			crypt_look_up(m, c->actor);
		return CHANGE_OK;
	}
	if (key && groupchange_verify(c, key, NULL))
		return CHANGE_INVALID;
	if (key) {
		g->unvouched = false;
		return CHANGE_OK;
	}
	if (g->looked != c->actor) {
		crypt_look_up(m, c->actor);
		g->looked = c->actor;
	} else if (!contact->want_list && !contact->has_list) {
		g->unvouched = true;
		return CHANGE_OK;
	} else if (!contact->want_list && crypt_past_known(contact)) {
		return CHANGE_INVALID;
	} else if (!contact->want_list && !contact->want_past) {
		crypt_past_want(contact);
	}
	return CHANGE_DEFERRED;
}

/* Records the server's statement that the actor has a newer device list. */
static void record_list_epoch(struct crypt *m, struct room *g, const struct groupchange *c)
{
	uint32_t known = (uint32_t)(uintptr_t)map_get(&g->lists, c->actor);

	if (c->number <= known)
		return;
	/* If the map is full, evict a former member. */
	while (!known && g->lists.len >= 2 * GROUPSTATE_MEMBERS_MAX) {
		uint64_t evicted = 0;

		MAP_FOREACH(slot, &g->lists)
			if (!groupstate_standing(&g->state, slot->key))
				evicted = slot->key;
		map_del(&g->lists, evicted);
	}
	map_put(&g->lists, c->actor, (void *)(uintptr_t)c->number);
	store_list_epochs(m, g);
}

static void emit_change(struct crypt *m, const struct groupchange *c)
{
	const struct crypt_event ev = { .type = CRYPT_EV_CHANGE, .account = c->group, .change = c };

	if (m->cfg.event)
		m->cfg.event(m->cfg.arg, &ev);
}

static void mark_readable_from_now(struct crypt *m, struct room *g)
{
	uint8_t row[4];

	g->readable_from = g->state.epoch;
	put_u32(row, g->readable_from);
	crypt_row_put(m, CRYPT_ROOM_LISTS, g->group, 1, row, sizeof row);
}

static enum change_result apply_change(struct crypt *m, struct room *g, const void *bytes, size_t n)
{
	bool member = groupstate_standing(&g->state, m->cfg.account) != GROUP_NOBODY;
	bool was_unapproved = groupstate_unapproved(&g->state, m->cfg.account);
	struct groupchange c;
	enum change_result result;

	if (groupchange_decode(&c, bytes, n, NULL) || c.group != g->group)
		return CHANGE_INVALID;
	if (c.epoch <= g->state.epoch)
		return CHANGE_OK;
	result = verify_signature(m, g, &c);
	if (result != CHANGE_OK)
		return result;
	if (room_is_misled(g, &c) || group_rules(&g->state, &c) != GROUP_ACCEPTED)
		return CHANGE_INVALID;
	g->looked = 0;
	/* If the response was lost, this device first sees its own change here. */
	if (g->wish && memcmp(g->wish->change.hash, c.hash, sizeof c.hash) == 0)
		g->wish->made = true;
	if (was_unapproved)
		mark_readable_from_now(m, g);
	if (c.action == GROUPCHANGE_DEVICE || c.action == GROUPCHANGE_REREGISTERED)
		record_list_epoch(m, g, &c);
	if (revokes_access(&c) && g->own.key.id) {
		senderkey_retire(&g->own.key);
		room_keep_own(m, g);
	}
	if (c.action == GROUPCHANGE_LINK && c.data_len)
		room_link_made(m, g, &c);
	if (!g->unvouched)
		room_keep(m, g);
	if (member || groupstate_standing(&g->state, m->cfg.account) != GROUP_NOBODY)
		emit_change(m, &c);
	return CHANGE_OK;
}

/* Resumes the outgoing and incoming messages that were waiting for the group. */
static void resume_messages(struct crypt *m, struct room *g)
{
	g->tries = 0;
	g->want_open = true;
	if (m->client)
		client_keys_ready(m->client, g->group);
}

void room_wish_ends(struct crypt *m, struct room *g, const char *problem)
{
	free_pending_change(g);
	crypt_tell(m, problem ? CRYPT_EV_GROUP_REFUSED : CRYPT_EV_GROUP, g->group, problem);
	resume_messages(m, g);
}

static void reject_history(struct crypt *m, struct room *g)
{
	g->want_changes = false;
	g->broken = true;
	if (g->unvouched) {
		/* Revert to the last verified state. */
		memset(&g->state, 0, sizeof g->state);
		load_state(m, g);
		g->unvouched = false;
	}
	crypt_tell(m, CRYPT_EV_ALARM, g->group,
		   "the server returned a group change that failed verification");
	if (g->wish)
		room_wish_ends(m, g, "group-history");
	else
		resume_messages(m, g);
}

/* ---- requests ---------------------------------------------------------------------------- */

enum call room_due(struct crypt *m, struct room *g)
{
	const struct person *contact = g->looked ? crypt_find(m, g->looked) : NULL;

	if (clock_us(m->cfg.clock) < g->retry_us ||
	    (contact && (contact->want_list || contact->want_past)))
		return CALL_NONE;
	if (g->want_changes) {
		snprintf(m->path, sizeof m->path, "/v1/groups/%016" PRIx64 "/changes?from=%u",
			 g->group, g->state.epoch + 1);
		return CALL_CHANGES;
	}
	if (room_body_due(m, g))
		return CALL_BODY;
	/* The server verifies the change against the device list, which must be published
	 * first. */
	if (!g->wish || m->unlisted || !(m->primary ? m->published > 0 : m->ready))
		return CALL_NONE;
	return room_wish_due(m, g);
}

struct change_batch {
	struct crypt *messenger;
	struct room *group;
	enum change_result result;
	unsigned n;
};

static void on_change(void *arg, const void *p, size_t n)
{
	struct change_batch *batch = arg;

	batch->n++;
	if (batch->result == CHANGE_OK)
		batch->result = apply_change(batch->messenger, batch->group, p, n);
}

static void on_changes_response(struct crypt *m, struct room *g, unsigned status, const char *body,
				size_t n)
{
	struct change_batch batch = { .messenger = m, .group = g, .result = CHANGE_OK };

	if (status == 404) {
		g->want_changes = false;
		g->absent = true;
		if (g->wish && g->wish->change.action != GROUPCHANGE_JOIN)
			room_wish_ends(m, g, "not-member");
		else
			resume_messages(m, g);
		return;
	}
	if (directory_changes(body, n, on_change, &batch))
		batch.result = CHANGE_INVALID;
	if (batch.result == CHANGE_INVALID ||
	    (batch.result == CHANGE_OK && batch.n == 0 && g->unvouched)) {
		reject_history(m, g);
	} else if (batch.result == CHANGE_OK && batch.n == 0) {
		/* An empty page means that the state is current. */
		g->want_changes = false;
		resume_messages(m, g);
	}
}

void room_wish_made(struct crypt *m, struct room *g)
{
	struct change_batch batch = { .messenger = m, .group = g, .result = CHANGE_OK };

	/* The request body still holds the signed change. */
	directory_change(m->body.data, m->body.len, on_change, &batch);
	if (batch.result == CHANGE_INVALID)
		reject_history(m, g);
	else if (batch.result == CHANGE_OK)
		room_wish_ends(m, g, NULL);
	else
		room_want_changes(g);
}

void room_answer(struct crypt *m, enum call call, struct room *g, unsigned status, const char *body,
		 size_t n)
{
	g->retry_us = 0;
	if (call == CALL_BODY) {
		room_body_answer(m, g, status, body, n);
	} else if (call == CALL_CHANGES) {
		on_changes_response(m, g, status, body, n);
	} else {
		room_wish_answer(m, g, status, body, n);
	}
}

/* ---- application interface --------------------------------------------------------------- */

void crypt_group_changed(struct crypt *m, uint64_t group, const void *change, size_t n)
{
	struct room *g = room_meet(m, group);

	/* Use the change in the notice if possible, because a removed member cannot fetch it. */
	if (!n || apply_change(m, g, change, n) != CHANGE_OK || g->state.epoch == 0)
		room_want_changes(g);
	else
		g->want_open = true;
}

const struct groupstate *crypt_group(const struct crypt *m, uint64_t group)
{
	const struct room *g = room_find(m, group);

	return g && g->state.epoch ? &g->state : NULL;
}
