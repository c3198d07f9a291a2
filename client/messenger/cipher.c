/* Implements the engine's cipher interface (client/engine/cipher.h). This file encrypts and
 * decrypts one-to-one messages, and passes group messages to sender_keys.c. */
#include "client/messenger/groups.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/proto/wire.h"
#include "client/e2ee/archive.h"
#include "client/store/store_state.h"

#include <stdlib.h>
#include <string.h>

#define TARGETS_MAX (2 * DEVLIST_DEVICES_MAX)

static struct crypt *as_messenger(struct client_cipher *c)
{
	return (struct crypt *)c;
}

/* ---- encryption -------------------------------------------------------------------------- */

/* The devices that receive a message: the recipient's, then the sender's other devices. */
struct targets {
	unsigned n, n_recipient;
	struct peer peer[TARGETS_MAX];
	struct sessions sessions[TARGETS_MAX];
	struct letter_to to[TARGETS_MAX];
};

/* Adds the devices of an account. If a session is missing, requests prekeys and returns false. */
static bool add_targets(struct crypt *m, struct targets *t, struct person *contact)
{
	bool complete = true;
	unsigned i;

	for (i = 0; i < contact->list.n; i++) {
		const struct devlist_device *d = &contact->list.devices[i];
		struct peer *peer = &t->peer[t->n];
		struct sessions *s = &t->sessions[t->n];
		enum sessions_need status;

		if ((contact->account == m->cfg.account && d->device == m->cfg.device) ||
		    contact->gone >> i & 1)
			continue;
		crypt_peer(peer, contact->account, d);
		/* Treat corrupt sessions as missing. The next handshake replaces them. */
		if (crypt_sessions_get(m, contact->account, d->device, s))
			sessions_init(s);
		t->to[t->n].peer = peer;
		t->to[t->n].sessions = s;
		t->n++;
		status = sessions_need(s, &m->self, peer, crypt_now_ms(m));
		if (status != SESSIONS_READY)
			contact->want_keys = true;
		complete = complete && status != SESSIONS_NONE;
	}
	return complete;
}

/* The sender's other devices receive copies of messages (class 1) and of edits, reactions and
 * similar updates (class 3). */
static bool is_copied_to_own_devices(uint8_t cls)
{
	return cls == 1 || cls == 3;
}

/* An account may send itself retry requests (class 3), sender keys (4) and account state (6). */
static bool may_send_to_self(uint8_t cls)
{
	return cls == 3 || cls == 4 || cls == 6;
}

static void encode_keys(struct buf *b, const struct letter_to *to, unsigned n)
{
	unsigned i;

	buf_clear(b);
	if (n == 0)
		return;
	wire_make_array(b, n);
	for (i = 0; i < n; i++) {
		const struct wire_key key = {
			.device = to[i].peer->device,
			.kind = (uint8_t)to[i].kind,
			.bytes = { to[i].key.data, (uint32_t)to[i].key.len },
		};

		wire_make_key(b, &key);
	}
}

static int encrypt_for_targets(struct crypt *m, struct targets *t, const struct client_entry *e)
{
	struct buf plain = BUF_INIT;
	unsigned i, failed;
	int rv = crypt_unseal(m->cfg.vault, e->mid, e->body, e->body_len, &plain);

	buf_clear(&m->parcel);
	if (!rv)
		rv = letter_seal(&m->self, t->to, t->n, plain.len ? plain.data : NULL, plain.len,
				 crypt_now_ms(m), m->cfg.rand, &m->parcel, &failed, NULL);
	prim_wipe_buf(&plain);
	if (rv)
		return rv;
	encode_keys(&m->keys, t->to, t->n_recipient);
	encode_keys(&m->own, t->to + t->n_recipient, t->n - t->n_recipient);
	for (i = 0; i < t->n; i++) {
		crypt_sessions_put(m, t->peer[i].account, t->peer[i].device, &t->sessions[i]);
		buf_release(&t->to[i].key);
	}
	return 0;
}

/* Determines whether a message to this contact can be encrypted, must wait or is rejected. */
static enum client_packed check_recipient(struct crypt *m, struct person *contact, uint8_t cls,
					  const char **problem)
{
	if (contact->account == m->cfg.account &&
	    (!may_send_to_self(cls) || (contact->has_list && !crypt_has_readers(m, contact)))) {
		*problem = "yourself";
		return CLIENT_PACK_REFUSED;
	}
	if (contact->want_list)
		return CLIENT_PACK_LATER;
	if ((contact->flags & PERSON_UNPROVEN) && contact->refused) {
		crypt_look_up(m, contact->account);
		return CLIENT_PACK_LATER;
	}
	if (contact->flags & PERSON_UNPROVEN) {
		contact->refused = true;
		*problem = "unproven";
		return CLIENT_PACK_REFUSED;
	}
	if (!contact->has_list && contact->absent) {
		*problem = "no-keys";
		return CLIENT_PACK_REFUSED;
	}
	if (!contact->has_list) {
		crypt_look_up(m, contact->account);
		return CLIENT_PACK_LATER;
	}
	if (!crypt_has_readers(m, contact)) {
		/* All listed devices were removed. Clear the mask so that the next message
		 * checks again. */
		contact->gone = 0;
		*problem = "no-keys";
		return CLIENT_PACK_REFUSED;
	}
	if ((contact->flags & PERSON_VERIFIED) && (contact->flags & PERSON_CHANGED)) {
		*problem = "identity-changed";
		return CLIENT_PACK_REFUSED;
	}
	return CLIENT_PACKED;
}

static enum client_packed on_encrypt(struct client_cipher *c, const struct client_entry *e,
				     struct client_parcel *out, const char **problem)
{
	struct crypt *m = as_messenger(c);
	struct person *contact, *me = crypt_meet(m, m->cfg.account);
	enum client_packed result;
	struct targets *t;
	bool complete;
	unsigned i;

	if (group_is(e->to))
		return room_pack(m, e, out, problem);
	contact = crypt_meet(m, e->to);
	result = check_recipient(m, contact, e->cls, problem);
	if (result != CLIENT_PACKED)
		return result;
	if (me->want_list || m->succeeding)
		return CLIENT_PACK_LATER;
	if (m->unlisted) {
		*problem = "not-linked";
		return CLIENT_PACK_REFUSED;
	}
	t = xcalloc(1, sizeof *t);
	complete = add_targets(m, t, contact);
	t->n_recipient = t->n;
	if (is_copied_to_own_devices(e->cls) && contact != me)
		complete = add_targets(m, t, me) && complete;
	if (!complete && contact->barren) {
		/* Allow the next message to request prekeys again. */
		contact->barren = false;
		*problem = "no-prekeys";
		result = CLIENT_PACK_REFUSED;
	} else if (!complete) {
		result = CLIENT_PACK_LATER;
	} else if (encrypt_for_targets(m, t, e)) {
		*problem = "damaged";
		result = CLIENT_PACK_REFUSED;
	} else {
		memset(out, 0, sizeof *out);
		out->list = contact->list.epoch;
		out->ownlist = me->list.epoch;
		/* An empty message needs a non-NULL body, because NULL means "no envelope". */
		out->body = m->parcel.len ? m->parcel.data : (const uint8_t *)"";
		out->body_len = (uint32_t)m->parcel.len;
		out->keys = m->keys.data;
		out->keys_len = (uint32_t)m->keys.len;
		out->own = m->own.data;
		out->own_len = (uint32_t)m->own.len;
	}
	for (i = 0; i < t->n; i++)
		sessions_release(&t->sessions[i]);
	prim_wipe(t, sizeof *t);
	free(t);
	return result;
}

static void on_mismatch(struct client_cipher *c, const struct client_entry *e,
			const struct client_misfit *mismatch)
{
	struct crypt *m = as_messenger(c);
	struct person *contact;
	unsigned i;

	m->counts.repacked++;
	if (group_is(e->to)) {
		room_want_changes(room_meet(m, e->to));
		return;
	}
	contact = crypt_meet(m, mismatch->own ? m->cfg.account : e->to);
	/* The envelope lacked a device, possibly one that was wrongly marked as removed. */
	if (!mismatch->n_stale)
		contact->gone = 0;
	for (i = 0; i < mismatch->n_stale; i++)
		contact->gone |= crypt_bit(contact, mismatch->stale[i]);
	/* Refresh both device lists, because the server also validates the sender's copies. */
	crypt_look_up(m, e->to);
	crypt_look_up(m, m->cfg.account);
}

/* ---- decryption -------------------------------------------------------------------------- */

/* The row holds kind u8, list epoch u32, offset u64, the length-prefixed key, and the record
 * encoded as a store operation. */
void crypt_keep_letter(struct crypt *m, const struct client_letter *envelope)
{
	struct client_record r = envelope->record;
	struct buf b = BUF_INIT;

	r.form = CLIENT_PLAIN;
	buf_u8(&b, envelope->kind);
	buf_u32(&b, envelope->list);
	buf_u64(&b, envelope->offset);
	buf_lv(&b, envelope->key, envelope->key_len);
	store_encode_record(&b, &r);
	crypt_row_put(m, CRYPT_LETTER, r.n, 0, b.data, b.len);
	m->waiting += r.group == 0;
	buf_release(&b);
}

static uint32_t retry_reason(int rv)
{
	return rv == ERR_NO_SESSION ? CONTENT_NO_SESSION :
	       rv == ERR_PREKEY	    ? CONTENT_NO_PREKEY :
	       rv == ERR_CHECKSUM   ? CONTENT_BAD_MAC :
				      CONTENT_DAMAGED;
}

static void renew_session(struct person *contact, uint32_t device)
{
	contact->renew |= crypt_bit(contact, device);
	contact->want_keys = true;
}

/* Requests the retransmission of a message or sender key that failed to decrypt. Lost receipts
 * are not requested. */
static enum client_opened handle_decrypt_failure(struct crypt *m,
						 const struct client_letter *envelope,
						 struct person *contact, int rv)
{
	struct todo t = { .what = TODO_RETRY,
			  .account = envelope->record.from,
			  .reason = retry_reason(rv) };

	m->counts.unreadable++;
	if (envelope->record.cls != 1 && envelope->record.cls != 3 && envelope->record.cls != 4)
		return CLIENT_OPEN_SILENT;
	if (envelope->record.cls == 4)
		t.what = TODO_ASK_KEY; /* the sender resends all its sender keys */
	else
		memcpy(t.mid, envelope->record.mid, 16);
	if (contact->has_list &&
	    (envelope->record.from != m->cfg.account || envelope->record.cls == 4) &&
	    crypt_may_reset(m, contact)) {
		/* Start a new session, because the current one may have caused the failure. */
		renew_session(contact, envelope->record.device);
		crypt_owe(m, &t);
	}
	if (envelope->record.cls == 4)
		return CLIENT_OPEN_SILENT;
	crypt_tell(m, CRYPT_EV_UNREADABLE, envelope->record.from, err_text(rv));
	return CLIENT_OPEN_FAILED;
}

/* A history chunk reaches all devices of the account, but is addressed to only one. */
static bool history_is_for_this_device(const struct crypt *m, const struct content *c)
{
	struct archive_head h;
	struct cursor cursor;

	return archive_open(&cursor, &h, c->data.p, c->data.n) == 0 && h.device == m->cfg.device;
}

/* Handles protocol-internal content. Returns true if the application should not see it. */
static bool handle_control_message(struct crypt *m, struct person *contact,
				   const struct client_letter *envelope, const struct content *c)
{
	struct todo t = { .what = TODO_RESEND, .account = envelope->record.from };
	bool own = envelope->record.from == m->cfg.account;

	if (c->kind == CONTENT_HISTORY)
		return !history_is_for_this_device(m, c);
	if (c->kind == CONTENT_STATE) {
		crypt_shared_heard(m, &envelope->record, c);
		return true;
	}
	if (c->kind == CONTENT_SENDER_KEY) {
		room_take_key(m, envelope->record.from, envelope->record.device, &c->data);
		return true;
	}
	if (c->kind != CONTENT_RETRY && c->kind != CONTENT_RESET)
		return false;
	/* Ignore copies of requests that this account's other devices sent to a contact. */
	if ((own && c->conversation != m->cfg.account) || !crypt_may_reset(m, contact))
		return true;
	m->counts.resets++;
	if (c->kind == CONTENT_RETRY && c->reason == CONTENT_NO_SENDER_KEY) {
		t.what = TODO_GIVE_KEYS;
		crypt_owe(m, &t);
		return true;
	}
	if (own)
		return true;
	renew_session(contact, envelope->record.device);
	memcpy(t.mid, c->ref.mid, 16);
	if (c->kind == CONTENT_RETRY && c->ref.sender == m->cfg.account)
		crypt_owe(m, &t);
	return true;
}

/* Compares the content with the envelope. A copy from this account's other device names the
 * original recipient, so only its message ID can be compared. */
static bool matches_envelope(const struct crypt *m, const struct client_letter *envelope,
			     const struct content *c)
{
	if (envelope->record.from == m->cfg.account)
		return memcmp(c->mid, envelope->record.mid, 16) == 0;
	return content_fits(c, m->cfg.account, envelope->record.mid);
}

static enum client_opened validate_content(struct crypt *m, struct person *contact,
					   const struct client_letter *envelope,
					   struct buf *content)
{
	struct content c;
	int rv = content_decode(&c, content->data, content->len, NULL);

	/* Store an unknown kind, so that the application can report it as unsupported. */
	if (rv == ERR_VERSION)
		return CLIENT_OPENED;
	if (rv || !matches_envelope(m, envelope, &c) ||
	    content_class(c.kind) != envelope->record.cls ||
	    (envelope->record.cls == 6 && envelope->record.from != m->cfg.account)) {
		m->counts.misfits++;
		return CLIENT_OPEN_SILENT;
	}
	crypt_log_heard(m, contact, &c);
	return handle_control_message(m, contact, envelope, &c) ? CLIENT_OPEN_SILENT :
								  CLIENT_OPENED;
}

static enum client_opened decrypt_from_device(struct crypt *m, struct person *contact,
					      const struct devlist_device *d,
					      const struct client_letter *envelope,
					      struct buf *content, struct buf *stored)
{
	const struct client_record *r = &envelope->record;
	struct letter_opened decrypted;
	enum client_opened result;
	struct sessions s;
	struct peer peer;
	struct err e;
	int rv;

	crypt_peer(&peer, contact->account, d);
	if (crypt_sessions_get(m, contact->account, d->device, &s))
		sessions_init(&s);
	rv = letter_open(&m->self, &m->keyring, &peer, &s, (enum session_kind)envelope->kind,
			 envelope->key, envelope->key_len, r->body, r->body_len, crypt_now_ms(m),
			 &decrypted, &e);
	if (rv) {
		sessions_release(&s);
		if (rv != ERR_REPEATED)
			return handle_decrypt_failure(m, envelope, contact, rv);
		m->counts.repeated++;
		return CLIENT_OPEN_SILENT;
	}
	crypt_sessions_put(m, contact->account, d->device, &s);
	sessions_release(&s);
	if (decrypted.keyring_changed)
		crypt_keep_keyring(m);
	if (decrypted.heartbeat) {
		const struct todo t = { .what = TODO_EMPTY, .account = contact->account };

		crypt_owe(m, &t);
	}
	m->counts.opened++;
	if (decrypted.empty)
		return CLIENT_OPEN_SILENT;
	result = validate_content(m, contact, envelope, &decrypted.content);
	if (result == CLIENT_OPENED) {
		crypt_seal_content(m, r->mid, decrypted.content.data, decrypted.content.len,
				   stored);
		*content = decrypted.content;
	} else {
		prim_wipe_buf(&decrypted.content);
	}
	return result;
}

static enum client_opened decrypt_envelope(struct crypt *m, const struct client_letter *envelope,
					   struct buf *content, struct buf *stored)
{
	const struct devlist_device *d;
	struct person *contact;

	/* The inbox also contains the copies that this device sent to the other devices. */
	if (envelope->record.from == m->cfg.account && envelope->record.device == m->cfg.device)
		return CLIENT_OPEN_SILENT;
	if (envelope->record.group) {
		if (m->late)
			crypt_row_put(m, CRYPT_LETTER, envelope->record.n, 0, NULL, 0);
		return room_open(m, envelope, content, stored);
	}
	contact = crypt_meet(m, envelope->record.from);
	d = contact->has_list ? devlist_device(&contact->list, envelope->record.device) : NULL;
	if (envelope->kind == 0) {
		/* The message was sent before this device was linked. */
		m->counts.unreadable++;
		return envelope->record.cls == 1 ? CLIENT_OPEN_FAILED : CLIENT_OPEN_SILENT;
	}
	if (!d && !m->late) {
		crypt_keep_letter(m, envelope);
		crypt_look_up(m, envelope->record.from);
		return CLIENT_OPEN_LATER;
	}
	if (m->late)
		crypt_row_put(m, CRYPT_LETTER, envelope->record.n, 0, NULL, 0);
	if (!d)
		return handle_decrypt_failure(m, envelope, contact, ERR_IDENTITY);
	return decrypt_from_device(m, contact, d, envelope, content, stored);
}

static enum client_opened on_decrypt(struct client_cipher *c, const struct client_letter *envelope,
				     struct buf *content, struct buf *stored)
{
	enum client_opened result = decrypt_envelope(as_messenger(c), envelope, content, stored);

	if (result == CLIENT_OPENED)
		crypt_fading_opened(as_messenger(c), &envelope->record, content);
	return result;
}

/* ---- deferred envelopes ------------------------------------------------------------------ */

struct deferred_list {
	uint64_t *n;
	size_t count, cap;
};

static void collect_deferred(void *arg, const struct client_row *r)
{
	struct deferred_list *w = arg;

	if (r->table != CRYPT_LETTER)
		return;
	if (w->count == w->cap) {
		w->cap = w->cap ? 2 * w->cap : 16;
		w->n = xrealloc(w->n, w->cap * sizeof *w->n);
	}
	w->n[w->count++] = r->id;
}

static int compare_u64(const void *a, const void *b)
{
	uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;

	return x < y ? -1 : x > y;
}

static bool copy_record(void *arg, const struct store_op *op)
{
	if (op->kind == STORE_RECORD)
		*(struct client_record *)arg = op->record;
	return true;
}

static bool decode_deferred(const struct buf *b, struct client_letter *envelope)
{
	struct cursor c = cursor_of(b->data, b->len);
	size_t n;

	memset(envelope, 0, sizeof *envelope);
	envelope->kind = cursor_u8(&c);
	envelope->list = cursor_u32(&c);
	envelope->offset = cursor_u64(&c);
	envelope->key = cursor_lv(&c, WIRE_KEY_BYTES_MAX, &n);
	envelope->key_len = (uint32_t)n;
	if (c.bad || store_each(c.p, cursor_left(&c), copy_record, &envelope->record, 0, NULL))
		return false;
	envelope->record.form = CLIENT_SEALED;
	return envelope->record.n != 0;
}

static void retry_decryption(struct crypt *m, const struct client_letter *envelope)
{
	m->late = true;
	client_open_late(m->client, envelope);
	m->late = false;
}

void crypt_open_body(struct crypt *m, uint64_t n, const struct buf *body)
{
	struct buf b = BUF_INIT;
	struct client_letter envelope;

	if (crypt_row_get(m, CRYPT_LETTER, n, 0, &b) == 0 && decode_deferred(&b, &envelope)) {
		envelope.offset = 0;
		envelope.record.body = body->data;
		envelope.record.body_len = (uint32_t)body->len;
		retry_decryption(m, &envelope);
	}
	buf_release(&b);
}

/* Group envelopes are excluded from n_deferred, because their keys may never arrive. */
void crypt_open_waiting(struct crypt *m, uint64_t source)
{
	struct deferred_list w = { 0 };
	size_t i, before = m->waiting;

	keyrows_each(&m->rows, collect_deferred, &w);
	m->waiting = w.count;
	if (w.count)
		qsort(w.n, w.count, sizeof *w.n, compare_u64);
	for (i = 0; i < w.count; i++) {
		struct buf b = BUF_INIT;
		struct client_letter envelope;

		if (crypt_row_get(m, CRYPT_LETTER, w.n[i], 0, &b) ||
		    !decode_deferred(&b, &envelope)) {
			crypt_row_put(m, CRYPT_LETTER, w.n[i], 0, NULL, 0);
			m->waiting--;
		} else if (envelope.record.group) {
			m->waiting--;
			if (source == 0)
				room_meet(m, envelope.record.group)->want_open = true;
			else if (envelope.record.group == source && m->client)
				retry_decryption(m, &envelope);
		} else if (source == 0) {
			crypt_look_up(m, envelope.record.from);
		} else if (envelope.record.from == source && m->client) {
			retry_decryption(m, &envelope);
			m->waiting--;
		}
		buf_release(&b);
	}
	free(w.n);
	if (before && !m->waiting)
		crypt_tell(m, CRYPT_EV_OPENED, source, NULL);
}

static void on_settled(struct client_cipher *c, const struct client_settled *d)
{
	crypt_shared_settled(as_messenger(c), d);
	crypt_fading_settled(as_messenger(c), d);
}

const struct client_cipher_ops crypt_ops = {
	.pack = on_encrypt,
	.outdated = on_mismatch,
	.open = on_decrypt,
	.settled = on_settled,
};
