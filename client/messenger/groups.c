/* A group's state is what its signed changes make of it.  The server brings them and is
 * believed in nothing else: each change follows the one before by its hash, is signed by a
 * device that its actor's list had then, and is one that the rules allow.
 *
 * Which list was in force?  The group is told when one has a new list (base/proto/group_change.h,
 * 11).  So a device may have signed if the newest list names it, or one that is not older
 * than what the group was told until then.  An account that was erased has no lists any
 * more: a later change that can be judged vouches for its changes, as it names their
 * hash; without one they are not believed. */
#include "client/messenger/groups.h"
#include "base/alloc.h"
#include "client/messenger/directory.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

struct room *room_find(const struct crypt *x, uint64_t group)
{
	return map_get(&x->rooms, group);
}

struct room *room_meet(struct crypt *x, uint64_t group)
{
	struct room *r = room_find(x, group);

	if (r)
		return r;
	r = xcalloc(1, sizeof *r);
	r->group = group;
	map_init(&r->lists);
	room_load_link(x, r);
	map_put(&x->rooms, group, r);
	return r;
}

/* An invitation lets in whoever has it. */
static void wish_free(struct room *r)
{
	if (r->wish)
		prim_wipe(&r->wish->link, sizeof r->wish->link);
	free(r->wish);
	r->wish = NULL;
}

void room_free(struct room *r)
{
	map_release(&r->lists);
	handout_release(&r->own);
	pointers_release(&r->pointers);
	wish_free(r);
	prim_wipe(&r->link, sizeof r->link);
	free(r);
}

/* { account u64, epoch u32 } each. */
static void keep_lists(struct crypt *x, const struct room *r)
{
	struct buf b = BUF_INIT;

	MAP_FOREACH(slot, &r->lists) {
		buf_u64(&b, slot->key);
		buf_u32(&b, (uint32_t)(uintptr_t)slot->val);
	}
	crypt_row_put(x, CRYPT_ROOM_LISTS, r->group, 0, b.data, b.len);
	buf_release(&b);
}

static void load_lists(struct crypt *x, struct room *r)
{
	struct buf b = BUF_INIT;
	size_t at;

	crypt_row_get(x, CRYPT_ROOM_LISTS, r->group, 0, &b);
	for (at = 0; at + 12 <= b.len; at += 12)
		map_put(&r->lists, get_u64(b.data + at),
			(void *)(uintptr_t)get_u32(b.data + at + 8));
	buf_clear(&b);
	if (!crypt_row_get(x, CRYPT_ROOM_LISTS, r->group, 1, &b) && b.len == 4)
		r->readable_from = get_u32(b.data);
	buf_release(&b);
}

void room_keep(struct crypt *x, const struct room *r)
{
	struct buf b = BUF_INIT;

	groupstate_encode(&b, &r->state);
	crypt_row_put(x, CRYPT_ROOM, r->group, 0, b.data, b.len);
	buf_release(&b);
}

static int load_state(struct crypt *x, struct room *r)
{
	struct buf b = BUF_INIT;
	int rv = crypt_row_get(x, CRYPT_ROOM, r->group, 0, &b);

	if (!rv)
		rv = groupstate_decode(&r->state, b.data, b.len, NULL);
	buf_release(&b);
	return rv;
}

int room_load(struct crypt *x, uint64_t group)
{
	struct room *r = room_meet(x, group);
	int rv = load_state(x, r);

	if (!rv) {
		load_lists(x, r);
		room_load_own(x, r);
	}
	return rv;
}

void room_want_changes(struct room *r)
{
	r->want_changes = true;
	r->absent = false;
	r->tries = 0;
}

/* ---- changes -------------------------------------------------------------- */

enum step { STEP_DONE, STEP_LATER, STEP_BAD };

static bool ends_reading(const struct groupchange *c)
{
	return c->action == GROUPCHANGE_REMOVE || c->action == GROUPCHANGE_LEAVE ||
	       groupchange_is_statement(c);
}

/* The key that this device signed with; NULL: no list that counts names it. */
static const uint8_t *key_of(const struct room *r, const struct person *p, uint32_t device)
{
	uint32_t from = (uint32_t)(uintptr_t)map_get(&r->lists, p->account);
	const struct devlist_device *d = p->has_list ? devlist_device(&p->list, device) : NULL;

	return d ? d->identity : crypt_past_device(p, device, from);
}

/* Is it signed by a device of its actor?  For that the actor's lists may have to come: the
 * newest, then those before. */
static enum step signature(struct crypt *x, struct room *r, const struct groupchange *c)
{
	struct person *p = crypt_meet(x, c->actor);
	const uint8_t *key = key_of(r, p, c->device);

	/* Statements take rights away and give none. */
	if (groupchange_is_statement(c)) {
		if (c->actor != x->cfg.account)
			crypt_look_up(x, c->actor);
		return STEP_DONE;
	}
	if (key && groupchange_verify(c, key, NULL))
		return STEP_BAD;
	if (key) {
		r->unvouched = false;
		return STEP_DONE;
	}
	if (r->looked != c->actor) {
		crypt_look_up(x, c->actor);
		r->looked = c->actor;
	} else if (!p->want_list && !p->has_list) {
		r->unvouched = true;
		return STEP_DONE;
	} else if (!p->want_list && crypt_past_known(p)) {
		return STEP_BAD;
	} else if (!p->want_list && !p->want_past) {
		crypt_past_want(p);
	}
	return STEP_LATER;
}

/* The home shard's word that the actor's list is a newer one. */
static void other_devices(struct crypt *x, struct room *r, const struct groupchange *c)
{
	uint32_t known = (uint32_t)(uintptr_t)map_get(&r->lists, c->actor);

	if (c->number <= known)
		return;
	/* Members always find a place. */
	while (!known && r->lists.len >= 2 * GROUPSTATE_MEMBERS_MAX) {
		uint64_t gone = 0;

		MAP_FOREACH(slot, &r->lists)
			if (!groupstate_standing(&r->state, slot->key))
				gone = slot->key;
		map_del(&r->lists, gone);
	}
	map_put(&r->lists, c->actor, (void *)(uintptr_t)c->number);
	keep_lists(x, r);
}

static void tell_change(struct crypt *x, const struct groupchange *c)
{
	const struct crypt_event ev = { .type = CRYPT_EV_CHANGE, .account = c->group, .change = c };

	if (x->cfg.event)
		x->cfg.event(x->cfg.arg, &ev);
}

static void mark_readable_from_now(struct crypt *x, struct room *r)
{
	uint8_t row[4];

	r->readable_from = r->state.epoch;
	put_u32(row, r->readable_from);
	crypt_row_put(x, CRYPT_ROOM_LISTS, r->group, 1, row, sizeof row);
}

static enum step take_change(struct crypt *x, struct room *r, const void *bytes, size_t n)
{
	bool member = groupstate_standing(&r->state, x->cfg.account) != GROUP_NOBODY;
	bool was_unapproved = groupstate_unapproved(&r->state, x->cfg.account);
	struct groupchange c;
	enum step step;

	if (groupchange_decode(&c, bytes, n, NULL) || c.group != r->group)
		return STEP_BAD;
	if (c.epoch <= r->state.epoch)
		return STEP_DONE;
	step = signature(x, r, &c);
	if (step != STEP_DONE)
		return step;
	if (room_is_misled(r, &c) || group_rules(&r->state, &c) != GROUP_ACCEPTED)
		return STEP_BAD;
	r->looked = 0;
	/* The answer may be lost, and our own change comes as everybody's. */
	if (r->wish && memcmp(r->wish->change.hash, c.hash, sizeof c.hash) == 0)
		r->wish->made = true;
	if (was_unapproved)
		mark_readable_from_now(x, r);
	if (c.action == GROUPCHANGE_DEVICE || c.action == GROUPCHANGE_REREGISTERED)
		other_devices(x, r, &c);
	if (ends_reading(&c) && r->own.key.id) {
		senderkey_retire(&r->own.key);
		room_keep_own(x, r);
	}
	if (c.action == GROUPCHANGE_LINK && c.data_len)
		room_link_made(x, r, &c);
	if (!r->unvouched)
		room_keep(x, r);
	if (member || groupstate_standing(&r->state, x->cfg.account) != GROUP_NOBODY)
		tell_change(x, &c);
	return STEP_DONE;
}

/* What waits for the group may go on. */
static void go_on(struct crypt *x, struct room *r)
{
	r->tries = 0;
	r->want_open = true;
	if (x->client)
		client_keys_ready(x->client, r->group);
}

void room_wish_ends(struct crypt *x, struct room *r, const char *problem)
{
	wish_free(r);
	crypt_tell(x, problem ? CRYPT_EV_GROUP_REFUSED : CRYPT_EV_GROUP, r->group, problem);
	go_on(x, r);
}

static void give_up(struct crypt *x, struct room *r)
{
	r->want_changes = false;
	r->broken = true;
	if (r->unvouched) {
		/* As if they had never been shown. */
		memset(&r->state, 0, sizeof r->state);
		load_state(x, r);
		r->unvouched = false;
	}
	crypt_tell(x, CRYPT_EV_ALARM, r->group,
		   "a change of the group that no member's "
		   "device can have made");
	if (r->wish)
		room_wish_ends(x, r, "group-history");
	else
		go_on(x, r);
}

/* ---- calls ---------------------------------------------------------------- */

enum call room_due(struct crypt *x, struct room *r)
{
	const struct person *p = r->looked ? crypt_find(x, r->looked) : NULL;

	if (clock_us(x->cfg.clock) < r->retry_us || (p && (p->want_list || p->want_past)))
		return CALL_NONE;
	if (r->want_changes) {
		snprintf(x->path, sizeof x->path, "/v1/groups/%016" PRIx64 "/changes?from=%u",
			 r->group, r->state.epoch + 1);
		return CALL_CHANGES;
	}
	if (room_body_due(x, r))
		return CALL_BODY;
	/* The server looks for this device's key on the account's list. */
	if (!r->wish || x->unlisted || !(x->primary ? x->published > 0 : x->ready))
		return CALL_NONE;
	return room_wish_due(x, r);
}

struct changes {
	struct crypt *x;
	struct room *r;
	enum step step;
	unsigned n;
};

static void on_change(void *arg, const void *p, size_t n)
{
	struct changes *a = arg;

	a->n++;
	if (a->step == STEP_DONE)
		a->step = take_change(a->x, a->r, p, n);
}

static void answer_changes(struct crypt *x, struct room *r, unsigned status, const char *body,
			   size_t n)
{
	struct changes a = { .x = x, .r = r, .step = STEP_DONE };

	if (status == 404) {
		r->want_changes = false;
		r->absent = true;
		if (r->wish && r->wish->change.action != GROUPCHANGE_JOIN)
			room_wish_ends(x, r, "not-member");
		else
			go_on(x, r);
		return;
	}
	if (directory_changes(body, n, on_change, &a))
		a.step = STEP_BAD;
	if (a.step == STEP_BAD || (a.step == STEP_DONE && a.n == 0 && r->unvouched)) {
		give_up(x, r);
	} else if (a.step == STEP_DONE && a.n == 0) {
		/* Asked until there is nothing newer. */
		r->want_changes = false;
		go_on(x, r);
	}
}

void room_wish_made(struct crypt *x, struct room *r)
{
	struct changes a = { .x = x, .r = r, .step = STEP_DONE };

	/* As we have just signed it. */
	directory_change(x->body.data, x->body.len, on_change, &a);
	if (a.step == STEP_BAD)
		give_up(x, r);
	else if (a.step == STEP_DONE)
		room_wish_ends(x, r, NULL);
	else
		room_want_changes(r);
}

void room_answer(struct crypt *x, enum call call, struct room *r, unsigned status, const char *body,
		 size_t n)
{
	r->retry_us = 0;
	if (call == CALL_BODY) {
		room_body_answer(x, r, status, body, n);
	} else if (call == CALL_CHANGES) {
		answer_changes(x, r, status, body, n);
	} else {
		room_wish_answer(x, r, status, body, n);
	}
}

/* ---- what the owner sees --------------------------------------------------- */

void crypt_group_changed(struct crypt *x, uint64_t group, const void *change, size_t n)
{
	struct room *r = room_meet(x, group);

	/* Who was removed hears it here, and can ask no more. */
	if (!n || take_change(x, r, change, n) != STEP_DONE || r->state.epoch == 0)
		room_want_changes(r);
	else
		r->want_open = true;
}

const struct groupstate *crypt_group(const struct crypt *x, uint64_t group)
{
	const struct room *r = room_find(x, group);

	return r && r->state.epoch ? &r->state : NULL;
}
