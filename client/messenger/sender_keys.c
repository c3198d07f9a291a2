/* Sender keys: ours goes to every member's devices through their sessions before the first
 * message under it; theirs come the same way.  A key that somebody may no longer read with
 * is never used again: not after a member left, and not after a member's device list
 * changed, whatever the server says of it. */
#include "client/messenger/groups.h"
#include "base/alloc.h"

#include <string.h>

#define OLD_KEYS 3		       /* rows of those before the present one */
#define OLD_KEYS_MS (37 * 86400000ull) /* a week in use, and 30 days at the server */

/* ---- rows ----------------------------------------------------------------- */

static void keep_own(struct crypt *x, uint64_t group, uint32_t slot, const struct handout *h)
{
	struct buf b = BUF_INIT;

	handout_put(h, &b);
	crypt_row_put(x, CRYPT_SENDER_KEY, group, slot, b.data, b.len);
	prim_wipe_buf(&b);
}

/* One that is damaged is as good as none: a new one is made. */
static bool load_own(const struct crypt *x, uint64_t group, uint32_t slot, struct handout *h)
{
	struct buf b = BUF_INIT;
	int rv = crypt_row_get(x, CRYPT_SENDER_KEY, group, slot, &b);

	if (!rv)
		rv = handout_get(h, b.data, b.len);
	prim_wipe_buf(&b);
	return rv == 0;
}

void room_keep_own(struct crypt *x, struct room *r)
{
	keep_own(x, r->group, 0, &r->own);
}

void room_load_own(struct crypt *x, struct room *r)
{
	load_own(x, r->group, 0, &r->own);
}

/* A new key.  The last ones stay for those who have not got them yet. */
static void next_own(struct crypt *x, struct room *r)
{
	struct handout old = { 0 };
	uint32_t slot;

	for (slot = OLD_KEYS; r->own.key.iteration && slot; slot--) {
		if (load_own(x, r->group, slot - 1, &old))
			keep_own(x, r->group, slot, &old);
		handout_release(&old);
	}
	handout_release(&r->own);
	handout_make(&r->own, crypt_now_ms(x), x->cfg.rand);
	room_keep_own(x, r);
}

/* A row for each group and account; the device is its sub. */
static uint64_t row_of(uint64_t group, uint64_t account)
{
	uint8_t both[16], hash[SHA256_LEN];

	put_be64(both, group);
	put_be64(both + 8, account);
	sha256(both, sizeof both, hash);
	return get_be64(hash);
}

static void load_theirs(const struct crypt *x, uint64_t group, uint64_t account, uint32_t device,
			struct senderkeys *s)
{
	struct buf b = BUF_INIT;

	senderkeys_init(s);
	if (crypt_row_get(x, CRYPT_SENDER_KEYS, row_of(group, account), device, &b) == 0)
		senderkeys_get(s, b.data, b.len, NULL);
	prim_wipe_buf(&b);
}

static void keep_theirs(struct crypt *x, uint64_t group, uint64_t account, uint32_t device,
			const struct senderkeys *s)
{
	struct buf b = BUF_INIT;

	senderkeys_put(s, &b);
	crypt_row_put(x, CRYPT_SENDER_KEYS, row_of(group, account), device, b.data, b.len);
	prim_wipe_buf(&b);
}

/* ---- handing out ---------------------------------------------------------- */

/* The other devices of our own account always receive our key. */
static bool keys_withheld(const struct crypt *x, const struct room *r, uint64_t account)
{
	return account != x->cfg.account && groupstate_unapproved(&r->state, account);
}

void room_revoke_keys(struct crypt *x, struct room *r, uint64_t account)
{
	struct handout old = { 0 };
	uint32_t slot;

	for (slot = 1; slot <= OLD_KEYS; slot++) {
		if (load_own(x, r->group, slot, &old) && handout_find(&old, account)) {
			handout_take_back(&old, account);
			keep_own(x, r->group, slot, &old);
		}
		handout_release(&old);
	}
	if (handout_find(&r->own, account)) {
		handout_take_back(&r->own, account);
		senderkey_retire(&r->own.key);
		room_keep_own(x, r);
	}
}

/* May somebody have it who is not to read on? */
static bool outlived(const struct crypt *x, const struct room *r)
{
	size_t i;

	for (i = 0; i < r->own.n; i++) {
		const struct handout_given *g = &r->own.given[i];
		const struct person *p = crypt_find(x, g->account);

		if (p && p->has_list && p->list.epoch != g->list)
			return true;
	}
	return handout_due(&r->own, crypt_now_ms(x));
}

/* Does everybody have it who can?  An account without keys cannot. */
static bool all_have_it(const struct crypt *x, const struct room *r)
{
	uint32_t i;

	for (i = 0; i < r->state.n; i++) {
		const struct person *p = crypt_find(x, r->state.members[i]);

		if (keys_withheld(x, r, r->state.members[i]))
			continue;
		if (!p || p->want_list || (!p->has_list && !p->absent) ||
		    (p->has_list && !handout_find(&r->own, p->account)))
			return false;
	}
	return true;
}

static bool lists_are_here(struct crypt *x, const struct room *r)
{
	bool here = true;
	uint32_t i;

	for (i = 0; i < r->state.n; i++) {
		struct person *p = crypt_meet(x, r->state.members[i]);

		if (!p->has_list && !p->absent && !p->want_list)
			crypt_look_up(x, p->account);
		here = here && !p->want_list;
	}
	return here;
}

/* Into the outbox: to all devices of the account but this one. */
static bool hand_to(struct crypt *x, uint64_t group, struct handout *h, const struct person *p)
{
	struct content c = { .kind = CONTENT_SENDER_KEY };
	struct buf offer = BUF_INIT;
	uint64_t seq;
	int rv = 0;

	if (!handout_give(h, p->account, p->list.epoch, group, &offer)) {
		senderkey_retire(&h->key);
		return false;
	}
	c.data = span_of(offer.data, offer.len);
	if (p->account != x->cfg.account || crypt_has_readers(x, p))
		rv = crypt_send(x, p->account, &c, 0, &seq, NULL);
	prim_wipe_buf(&offer);
	if (rv)
		handout_take_back(h, p->account);
	return rv == 0;
}

/* True: something went into the outbox, or may go on. */
static bool hand_out(struct crypt *x, struct room *r)
{
	uint32_t i;

	if (r->want_changes || !lists_are_here(x, r))
		return false;
	if (outlived(x, r))
		next_own(x, r);
	for (i = 0; i < r->state.n; i++) {
		const struct person *p = crypt_find(x, r->state.members[i]);

		if (p->has_list && !handout_find(&r->own, p->account) &&
		    !keys_withheld(x, r, p->account) && !hand_to(x, r->group, &r->own, p))
			return false; /* the outbox is full, or the key: later */
	}
	r->want_hand = false;
	room_keep_own(x, r);
	client_keys_ready(x->client, r->group);
	return true;
}

/* Each from where this account was given it, the old ones first. */
void room_hand_again(struct crypt *x, struct room *r, const struct person *p)
{
	struct handout old = { 0 };
	uint32_t slot;

	if (!p->has_list || groupstate_standing(&r->state, p->account) == GROUP_NOBODY ||
	    keys_withheld(x, r, p->account))
		return;
	for (slot = OLD_KEYS; slot; slot--) {
		if (load_own(x, r->group, slot, &old) && handout_find(&old, p->account) &&
		    crypt_now_ms(x) < old.key.born_ms + OLD_KEYS_MS)
			hand_to(x, r->group, &old, p);
		handout_release(&old);
	}
	/* A list that has changed is a reason for a new key: the next message makes it. */
	if (!outlived(x, r) && handout_find(&r->own, p->account))
		hand_to(x, r->group, &r->own, p);
}

/* ---- closing -------------------------------------------------------------- */

static enum client_packed may_send(struct crypt *x, struct room *r, uint8_t cls,
				   const char **problem)
{
	if (r->want_changes || r->wish)
		return CLIENT_PACK_LATER;
	*problem = NULL;
	if (r->broken)
		*problem = "group-history";
	else if (r->absent ||
		 (r->state.epoch && groupstate_standing(&r->state, x->cfg.account) == GROUP_NOBODY))
		*problem = "not-member";
	else if (cls == 1 && r->state.epoch && !groupstate_may_send(&r->state, x->cfg.account))
		*problem = "role";
	if (*problem)
		return CLIENT_PACK_REFUSED;
	if (r->state.epoch)
		return CLIENT_PACKED;
	room_want_changes(r);
	return CLIENT_PACK_LATER;
}

enum client_packed room_pack(struct crypt *x, const struct client_entry *e,
			     struct client_parcel *out, const char **problem)
{
	struct room *r = room_meet(x, e->to);
	struct senderkey_from from = { .group = e->to,
				       .gepoch = r->state.epoch,
				       .account = x->cfg.account,
				       .device = x->cfg.device };
	enum client_packed how = may_send(x, r, e->cls, problem);
	struct buf plain = BUF_INIT;
	int rv;

	if (how != CLIENT_PACKED)
		return how;
	if (outlived(x, r) || !all_have_it(x, r)) {
		r->want_hand = true;
		return CLIENT_PACK_LATER;
	}
	rv = crypt_unseal(x->cfg.vault, e->mid, e->body, e->body_len, &plain);
	buf_clear(&x->parcel);
	if (!rv)
		rv = senderkey_seal(&r->own.key, &from, plain.data, plain.len, crypt_now_ms(x),
				    &x->parcel);
	prim_wipe_buf(&plain);
	if (rv) {
		*problem = "damaged";
		return CLIENT_PACK_REFUSED;
	}
	room_keep_own(x, r);
	memset(out, 0, sizeof *out);
	out->list = r->state.epoch;
	out->body = x->parcel.data;
	out->body_len = (uint32_t)x->parcel.len;
	return CLIENT_PACKED;
}

/* Its key may be on its way: when it has not come by then it is asked for, and again
 * after longer and longer pauses. */
#define KEY_DELAY_US 10000000ull
#define KEY_ASKS_MAX 3

/* Letters that wait for a key are tried once more. */
static bool ask_is_due(const struct crypt *x, const struct room *r)
{
	return r->ask_us && clock_us(x->cfg.clock) >= r->ask_us;
}

static void ask_later(const struct crypt *x, struct room *r)
{
	r->ask_us = r->asks == KEY_ASKS_MAX ?
			    0 :
			    clock_us(x->cfg.clock) + (KEY_DELAY_US << 6 * r->asks);
}

/* ---- opening -------------------------------------------------------------- */

void room_take_key(struct crypt *x, uint64_t account, uint32_t device, const struct span *data)
{
	struct senderkey_offered o;
	struct senderkeys s;

	if (senderkey_offered(&o, data->p, data->n, NULL) || !group_is(o.group)) {
		x->counts.misfits++;
		return;
	}
	load_theirs(x, o.group, account, device, &s);
	if (senderkeys_add(&s, &o) == 0)
		keep_theirs(x, o.group, account, device, &s);
	else
		x->counts.misfits++;
	senderkeys_release(&s);
	prim_wipe(&o, sizeof o);
	room_meet(x, o.group)->want_open = true;
}

/* Keys, shared marks and old messages go from device to device, and never to a group. */
static bool for_devices(uint8_t cls)
{
	return cls == 4 || cls == 6;
}

static enum client_opened judge(struct crypt *x, const struct client_letter *l, struct buf *content,
				struct buf *sealed)
{
	struct content c;
	int rv = content_decode(&c, content->data, content->len, NULL);

	if (for_devices(l->record.cls) ||
	    (rv != ERR_VERSION && (rv || !content_fits(&c, l->record.group, l->record.mid) ||
				   content_class(c.kind) != l->record.cls ||
				   c.kind == CONTENT_RETRY || c.kind == CONTENT_RESET))) {
		x->counts.misfits++;
		prim_wipe_buf(content);
		return CLIENT_OPEN_SILENT;
	}
	x->counts.opened++;
	crypt_seal_content(x, l->record.mid, content->data, content->len, sealed);
	return CLIENT_OPENED;
}

static enum client_opened unreadable(struct crypt *x, const struct client_letter *l, int rv)
{
	x->counts.unreadable++;
	if (l->record.cls != 1)
		return CLIENT_OPEN_SILENT;
	crypt_tell(x, CRYPT_EV_UNREADABLE, l->record.from, err_text(rv));
	return CLIENT_OPEN_FAILED;
}

/* Whose key did not come in so long will not come: the server keeps it no longer. */
static bool too_late(const struct crypt *x, const struct client_letter *l)
{
	return crypt_now_ms(x) > l->record.time_ms + 30ull * 86400000;
}

enum client_opened room_open(struct crypt *x, const struct client_letter *l, struct buf *content,
			     struct buf *sealed)
{
	const struct client_record *rec = &l->record;
	struct room *r = room_meet(x, rec->group);
	struct senderkey_from from = { .group = rec->group,
				       .account = rec->from,
				       .device = rec->device };
	struct senderkeys s;
	int rv;

	if (l->offset)
		pointers_add(&r->pointers, l);
	if (l->offset || pointers_hold(&r->pointers, l)) {
		crypt_keep_letter(x, l);
		return CLIENT_OPEN_LATER;
	}
	from.gepoch = senderkeys_gepoch(rec->body, rec->body_len);
	if (from.gepoch == 0)
		return unreadable(x, l, ERR_FORMAT);
	if (from.gepoch > r->state.epoch) {
		/* Written after changes that we do not know. */
		if (x->late && (r->absent || r->broken))
			return unreadable(x, l, ERR_PERM);
		room_want_changes(r);
		crypt_keep_letter(x, l);
		return CLIENT_OPEN_LATER;
	}
	/* Who left may have written before that, and the group's order had it first. */
	if (from.gepoch == r->state.epoch &&
	    groupstate_standing(&r->state, rec->from) == GROUP_NOBODY) {
		x->counts.misfits++;
		return CLIENT_OPEN_SILENT;
	}
	load_theirs(x, rec->group, rec->from, rec->device, &s);
	rv = senderkeys_open(&s, &from, rec->body, rec->body_len, content);
	if (!rv)
		keep_theirs(x, rec->group, rec->from, rec->device, &s);
	senderkeys_release(&s);
	if (!rv)
		return judge(x, l, content, sealed);
	/* The key was withheld on purpose, so do not wait for it or request it. */
	if (rec->from != x->cfg.account &&
	    (from.gepoch < r->readable_from || groupstate_unapproved(&r->state, x->cfg.account)))
		return rec->cls == 1 ? CLIENT_OPEN_FAILED : CLIENT_OPEN_SILENT;
	if (rv == ERR_NO_SESSION && !too_late(x, l)) {
		const struct todo t = { .what = TODO_ASK_KEY, .account = rec->from };

		/* It waited longer than that already, before this start. */
		if (x->late && !r->asks && crypt_now_ms(x) > rec->time_ms + KEY_DELAY_US / 1000)
			r->asking = true;
		if (r->asking)
			crypt_owe(x, &t);
		else if (!r->ask_us)
			ask_later(x, r);
		crypt_keep_letter(x, l);
		return CLIENT_OPEN_LATER;
	}
	if (rv == ERR_NO_SESSION || (rv == ERR_REPEATED && x->late) || rv == ERR_TOO_LARGE)
		return unreadable(x, l, rv);
	x->counts.misfits++;
	return CLIENT_OPEN_SILENT;
}

bool room_turn(struct crypt *x, struct room *r)
{
	bool opened;

	if (ask_is_due(x, r) && !r->want_changes) {
		r->want_open = r->asking = true;
		r->ask_us = 0;
	}
	opened = r->want_open && !r->want_changes;
	if (opened) {
		r->want_open = false;
		crypt_open_waiting(x, r->group);
		if (crypt_waiting(x) == 0)
			crypt_tell(x, CRYPT_EV_OPENED, r->group, NULL);
	}
	if (r->asking) {
		r->asking = false;
		r->asks++;
		ask_later(x, r);
	}
	return (r->want_hand && hand_out(x, r)) || opened;
}
