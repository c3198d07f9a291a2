/* Distributes sender keys, and encrypts and decrypts group messages.
 *
 * This device sends its sender key to all members through pairwise sessions before it uses the
 * key. It rotates the key whenever a member leaves or a recipient's device list changes. */
#include "client/messenger/groups.h"
#include "base/alloc.h"

#include <string.h>

#define OLD_KEYS 3		       /* previous keys retained for resending */
#define OLD_KEYS_MS (37 * 86400000ull) /* 7 days in use plus 30 days of retention */

/* ---- storage ----------------------------------------------------------------------------- */

static void store_own_key(struct crypt *m, uint64_t group, uint32_t slot,
			  const struct handout *dist)
{
	struct buf b = BUF_INIT;

	handout_put(dist, &b);
	crypt_row_put(m, CRYPT_SENDER_KEY, group, slot, b.data, b.len);
	prim_wipe_buf(&b);
}

/* A corrupt key is treated as missing, which causes a new one to be generated. */
static bool load_own_key(const struct crypt *m, uint64_t group, uint32_t slot, struct handout *dist)
{
	struct buf b = BUF_INIT;
	int rv = crypt_row_get(m, CRYPT_SENDER_KEY, group, slot, &b);

	if (!rv)
		rv = handout_get(dist, b.data, b.len);
	prim_wipe_buf(&b);
	return rv == 0;
}

void room_keep_own(struct crypt *m, struct room *g)
{
	store_own_key(m, g->group, 0, &g->own);
}

void room_load_own(struct crypt *m, struct room *g)
{
	load_own_key(m, g->group, 0, &g->own);
}

/* Generates a new key, and retains the previous ones for members that missed them. */
static void rotate_key(struct crypt *m, struct room *g)
{
	struct handout old = { 0 };
	uint32_t slot;

	for (slot = OLD_KEYS; g->own.key.iteration && slot; slot--) {
		if (load_own_key(m, g->group, slot - 1, &old))
			store_own_key(m, g->group, slot, &old);
		handout_release(&old);
	}
	handout_release(&g->own);
	handout_make(&g->own, crypt_now_ms(m), m->cfg.rand);
	room_keep_own(m, g);
}

/* Derives the row ID from the group and account. The device ID is the row's `sub`. */
static uint64_t remote_row_id(uint64_t group, uint64_t account)
{
	uint8_t input[16], hash[SHA256_LEN];

	put_be64(input, group);
	put_be64(input + 8, account);
	sha256(input, sizeof input, hash);
	return get_be64(hash);
}

static void load_remote_keys(const struct crypt *m, uint64_t group, uint64_t account,
			     uint32_t device, struct senderkeys *s)
{
	struct buf b = BUF_INIT;

	senderkeys_init(s);
	if (crypt_row_get(m, CRYPT_SENDER_KEYS, remote_row_id(group, account), device, &b) == 0)
		senderkeys_get(s, b.data, b.len, NULL);
	prim_wipe_buf(&b);
}

static void store_remote_keys(struct crypt *m, uint64_t group, uint64_t account, uint32_t device,
			      const struct senderkeys *s)
{
	struct buf b = BUF_INIT;

	senderkeys_put(s, &b);
	crypt_row_put(m, CRYPT_SENDER_KEYS, remote_row_id(group, account), device, b.data, b.len);
	prim_wipe_buf(&b);
}

/* ---- distribution ------------------------------------------------------------------------ */

/* Unapproved members receive no keys. This account's other devices always do. */
static bool keys_withheld(const struct crypt *m, const struct room *g, uint64_t account)
{
	return account != m->cfg.account && groupstate_unapproved(&g->state, account);
}

void room_revoke_keys(struct crypt *m, struct room *g, uint64_t account)
{
	struct handout old = { 0 };
	uint32_t slot;

	for (slot = 1; slot <= OLD_KEYS; slot++) {
		if (load_own_key(m, g->group, slot, &old) && handout_find(&old, account)) {
			handout_take_back(&old, account);
			store_own_key(m, g->group, slot, &old);
		}
		handout_release(&old);
	}
	if (handout_find(&g->own, account)) {
		handout_take_back(&g->own, account);
		senderkey_retire(&g->own.key);
		room_keep_own(m, g);
	}
}

/* Returns true if a recipient's device list has changed, or the key is retired or expired. */
static bool needs_rotation(const struct crypt *m, const struct room *g)
{
	size_t i;

	for (i = 0; i < g->own.n; i++) {
		const struct handout_given *recipient = &g->own.given[i];
		const struct person *contact = crypt_find(m, recipient->account);

		if (contact && contact->has_list && contact->list.epoch != recipient->list)
			return true;
	}
	return handout_due(&g->own, crypt_now_ms(m));
}

/* Returns true if the key was sent to every approved member that has a device list. */
static bool is_fully_distributed(const struct crypt *m, const struct room *g)
{
	uint32_t i;

	for (i = 0; i < g->state.n; i++) {
		const struct person *contact = crypt_find(m, g->state.members[i]);

		if (keys_withheld(m, g, g->state.members[i]))
			continue;
		if (!contact || contact->want_list || (!contact->has_list && !contact->absent) ||
		    (contact->has_list && !handout_find(&g->own, contact->account)))
			return false;
	}
	return true;
}

static bool ensure_device_lists(struct crypt *m, const struct room *g)
{
	bool complete = true;
	uint32_t i;

	for (i = 0; i < g->state.n; i++) {
		struct person *contact = crypt_meet(m, g->state.members[i]);

		if (!contact->has_list && !contact->absent && !contact->want_list)
			crypt_look_up(m, contact->account);
		complete = complete && !contact->want_list;
	}
	return complete;
}

/* Queues a sender key distribution message for the account's devices, excluding this one. */
static bool send_key_to(struct crypt *m, uint64_t group, struct handout *dist,
			const struct person *contact)
{
	struct content c = { .kind = CONTENT_SENDER_KEY };
	struct buf message = BUF_INIT;
	uint64_t seq;
	int rv = 0;

	if (!handout_give(dist, contact->account, contact->list.epoch, group, &message)) {
		senderkey_retire(&dist->key);
		return false;
	}
	c.data = span_of(message.data, message.len);
	if (contact->account != m->cfg.account || crypt_has_readers(m, contact))
		rv = crypt_send(m, contact->account, &c, 0, &seq, NULL);
	prim_wipe_buf(&message);
	if (rv)
		handout_take_back(dist, contact->account);
	return rv == 0;
}

/* Sends the key to the members that lack it. Returns true when distribution is complete. */
static bool distribute_key(struct crypt *m, struct room *g)
{
	uint32_t i;

	if (g->want_changes || !ensure_device_lists(m, g))
		return false;
	if (needs_rotation(m, g))
		rotate_key(m, g);
	for (i = 0; i < g->state.n; i++) {
		const struct person *contact = crypt_find(m, g->state.members[i]);

		if (contact->has_list && !handout_find(&g->own, contact->account) &&
		    !keys_withheld(m, g, contact->account) &&
		    !send_key_to(m, g->group, &g->own, contact))
			return false; /* the outbox is full or the key needs rotation */
	}
	g->want_hand = false;
	room_keep_own(m, g);
	client_keys_ready(m->client, g->group);
	return true;
}

/* Keys are resent oldest first, each from the iteration that the account first received. */
void room_hand_again(struct crypt *m, struct room *g, const struct person *contact)
{
	struct handout old = { 0 };
	uint32_t slot;

	if (!contact->has_list ||
	    groupstate_standing(&g->state, contact->account) == GROUP_NOBODY ||
	    keys_withheld(m, g, contact->account))
		return;
	for (slot = OLD_KEYS; slot; slot--) {
		if (load_own_key(m, g->group, slot, &old) && handout_find(&old, contact->account) &&
		    crypt_now_ms(m) < old.key.born_ms + OLD_KEYS_MS)
			send_key_to(m, g->group, &old, contact);
		handout_release(&old);
	}
	/* Do not resend a key that is due for rotation. The next message replaces it. */
	if (!needs_rotation(m, g) && handout_find(&g->own, contact->account))
		send_key_to(m, g->group, &g->own, contact);
}

/* ---- encryption -------------------------------------------------------------------------- */

static enum client_packed check_may_send(struct crypt *m, struct room *g, uint8_t cls,
					 const char **problem)
{
	if (g->want_changes || g->wish)
		return CLIENT_PACK_LATER;
	*problem = NULL;
	if (g->broken)
		*problem = "group-history";
	else if (g->absent ||
		 (g->state.epoch && groupstate_standing(&g->state, m->cfg.account) == GROUP_NOBODY))
		*problem = "not-member";
	else if (cls == 1 && g->state.epoch && !groupstate_may_send(&g->state, m->cfg.account))
		*problem = "role";
	if (*problem)
		return CLIENT_PACK_REFUSED;
	if (g->state.epoch)
		return CLIENT_PACKED;
	room_want_changes(g);
	return CLIENT_PACK_LATER;
}

enum client_packed room_pack(struct crypt *m, const struct client_entry *e,
			     struct client_parcel *out, const char **problem)
{
	struct room *g = room_meet(m, e->to);
	struct senderkey_from from = { .group = e->to,
				       .gepoch = g->state.epoch,
				       .account = m->cfg.account,
				       .device = m->cfg.device };
	enum client_packed result = check_may_send(m, g, e->cls, problem);
	struct buf plain = BUF_INIT;
	int rv;

	if (result != CLIENT_PACKED)
		return result;
	if (needs_rotation(m, g) || !is_fully_distributed(m, g)) {
		g->want_hand = true;
		return CLIENT_PACK_LATER;
	}
	rv = crypt_unseal(m->cfg.vault, e->mid, e->body, e->body_len, &plain);
	buf_clear(&m->parcel);
	if (!rv)
		rv = senderkey_seal(&g->own.key, &from, plain.data, plain.len, crypt_now_ms(m),
				    &m->parcel);
	prim_wipe_buf(&plain);
	if (rv) {
		*problem = "damaged";
		return CLIENT_PACK_REFUSED;
	}
	room_keep_own(m, g);
	memset(out, 0, sizeof *out);
	out->list = g->state.epoch;
	out->body = m->parcel.data;
	out->body_len = (uint32_t)m->parcel.len;
	return CLIENT_PACKED;
}

/* A missing sender key may still be in transit. It is requested after this delay, and then
 * again with exponential backoff. */
#define KEY_DELAY_US 10000000ull
#define KEY_REQUESTS_MAX 3

/* Returns true if it is time to retry deferred messages and request their keys. */
static bool key_request_due(const struct crypt *m, const struct room *g)
{
	return g->ask_us && clock_us(m->cfg.clock) >= g->ask_us;
}

static void schedule_key_request(const struct crypt *m, struct room *g)
{
	g->ask_us = g->asks == KEY_REQUESTS_MAX ?
			    0 :
			    clock_us(m->cfg.clock) + (KEY_DELAY_US << 6 * g->asks);
}

/* ---- decryption -------------------------------------------------------------------------- */

void room_take_key(struct crypt *m, uint64_t account, uint32_t device, const struct span *data)
{
	struct senderkey_offered received;
	struct senderkeys s;

	if (senderkey_offered(&received, data->p, data->n, NULL) || !group_is(received.group)) {
		m->counts.misfits++;
		return;
	}
	load_remote_keys(m, received.group, account, device, &s);
	if (senderkeys_add(&s, &received) == 0)
		store_remote_keys(m, received.group, account, device, &s);
	else
		m->counts.misfits++;
	senderkeys_release(&s);
	prim_wipe(&received, sizeof received);
	room_meet(m, received.group)->want_open = true;
}

/* Sender keys (class 4), and account state and history (class 6), are never sent to a group. */
static bool is_pairwise_only(uint8_t cls)
{
	return cls == 4 || cls == 6;
}

static enum client_opened validate_content(struct crypt *m, const struct client_letter *envelope,
					   struct buf *content, struct buf *stored)
{
	struct content c;
	int rv = content_decode(&c, content->data, content->len, NULL);

	if (is_pairwise_only(envelope->record.cls) ||
	    (rv != ERR_VERSION &&
	     (rv || !content_fits(&c, envelope->record.group, envelope->record.mid) ||
	      content_class(c.kind) != envelope->record.cls || c.kind == CONTENT_RETRY ||
	      c.kind == CONTENT_RESET))) {
		m->counts.misfits++;
		prim_wipe_buf(content);
		return CLIENT_OPEN_SILENT;
	}
	m->counts.opened++;
	crypt_seal_content(m, envelope->record.mid, content->data, content->len, stored);
	return CLIENT_OPENED;
}

static enum client_opened handle_decrypt_failure(struct crypt *m,
						 const struct client_letter *envelope, int rv)
{
	m->counts.unreadable++;
	if (envelope->record.cls != 1)
		return CLIENT_OPEN_SILENT;
	crypt_tell(m, CRYPT_EV_UNREADABLE, envelope->record.from, err_text(rv));
	return CLIENT_OPEN_FAILED;
}

/* After the server's 30-day retention period, a missing key can no longer arrive. */
static bool retention_expired(const struct crypt *m, const struct client_letter *envelope)
{
	return crypt_now_ms(m) > envelope->record.time_ms + 30ull * 86400000;
}

enum client_opened room_open(struct crypt *m, const struct client_letter *envelope,
			     struct buf *content, struct buf *stored)
{
	const struct client_record *rec = &envelope->record;
	struct room *g = room_meet(m, rec->group);
	struct senderkey_from from = { .group = rec->group,
				       .account = rec->from,
				       .device = rec->device };
	struct senderkeys s;
	int rv;

	if (envelope->offset)
		pointers_add(&g->pointers, envelope);
	if (envelope->offset || pointers_hold(&g->pointers, envelope)) {
		crypt_keep_letter(m, envelope);
		return CLIENT_OPEN_LATER;
	}
	from.gepoch = senderkeys_gepoch(rec->body, rec->body_len);
	if (from.gepoch == 0)
		return handle_decrypt_failure(m, envelope, ERR_FORMAT);
	if (from.gepoch > g->state.epoch) {
		/* The message depends on group changes that this device has not fetched. */
		if (m->late && (g->absent || g->broken))
			return handle_decrypt_failure(m, envelope, ERR_PERM);
		room_want_changes(g);
		crypt_keep_letter(m, envelope);
		return CLIENT_OPEN_LATER;
	}
	/* Check membership only for the current epoch, because a former member may have sent an
	 * older message before leaving. */
	if (from.gepoch == g->state.epoch &&
	    groupstate_standing(&g->state, rec->from) == GROUP_NOBODY) {
		m->counts.misfits++;
		return CLIENT_OPEN_SILENT;
	}
	load_remote_keys(m, rec->group, rec->from, rec->device, &s);
	rv = senderkeys_open(&s, &from, rec->body, rec->body_len, content);
	if (!rv)
		store_remote_keys(m, rec->group, rec->from, rec->device, &s);
	senderkeys_release(&s);
	if (!rv)
		return validate_content(m, envelope, content, stored);
	/* The key was withheld on purpose, so do not wait for it or request it. */
	if (rec->from != m->cfg.account &&
	    (from.gepoch < g->readable_from || groupstate_unapproved(&g->state, m->cfg.account)))
		return rec->cls == 1 ? CLIENT_OPEN_FAILED : CLIENT_OPEN_SILENT;
	if (rv == ERR_NO_SESSION && !retention_expired(m, envelope)) {
		const struct todo t = { .what = TODO_ASK_KEY, .account = rec->from };

		/* The delay has already elapsed, for example before a restart. */
		if (m->late && !g->asks && crypt_now_ms(m) > rec->time_ms + KEY_DELAY_US / 1000)
			g->asking = true;
		if (g->asking)
			crypt_owe(m, &t);
		else if (!g->ask_us)
			schedule_key_request(m, g);
		crypt_keep_letter(m, envelope);
		return CLIENT_OPEN_LATER;
	}
	if (rv == ERR_NO_SESSION || (rv == ERR_REPEATED && m->late) || rv == ERR_TOO_LARGE)
		return handle_decrypt_failure(m, envelope, rv);
	m->counts.misfits++;
	return CLIENT_OPEN_SILENT;
}

bool room_turn(struct crypt *m, struct room *g)
{
	bool retried;

	if (key_request_due(m, g) && !g->want_changes) {
		g->want_open = g->asking = true;
		g->ask_us = 0;
	}
	retried = g->want_open && !g->want_changes;
	if (retried) {
		g->want_open = false;
		crypt_open_waiting(m, g->group);
		if (crypt_waiting(m) == 0)
			crypt_tell(m, CRYPT_EV_OPENED, g->group, NULL);
	}
	if (g->asking) {
		g->asking = false;
		g->asks++;
		schedule_key_request(m, g);
	}
	return (g->want_hand && distribute_key(m, g)) || retried;
}
