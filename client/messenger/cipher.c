/* Implements the engine's cipher interface (client/engine/cipher.h). This file encrypts and
 * decrypts one-to-one messages, and passes group messages to sender_keys.c. */
#include "client/messenger/groups.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/proto/message_class.h"
#include "base/proto/wire.h"
#include "client/content/archive.h"
#include "client/store/store_op.h"

#include <stdlib.h>
#include <string.h>

#define TARGETS_MAX (2 * DEVLIST_DEVICES_MAX)

static struct messenger *as_messenger(struct client_cipher *c)
{
	return (struct messenger *)c;
}

/* ---- encryption -------------------------------------------------------------------------- */

/* The devices that receive a message: the recipient's, then the sender's other devices. */
struct targets {
	unsigned n, n_recipient;
	struct remote_device peer[TARGETS_MAX];
	struct session_set sessions[TARGETS_MAX];
	struct envelope_recipient to[TARGETS_MAX];
};

/* Adds the devices of an account. If a session is missing, requests prekeys and returns false. */
static bool add_targets(struct messenger *m, struct targets *t, struct messenger_contact *contact)
{
	bool complete = true;
	unsigned i;

	for (i = 0; i < contact->list.n; i++) {
		const struct devlist_device *d = &contact->list.devices[i];
		struct remote_device *peer = &t->peer[t->n];
		struct session_set *s = &t->sessions[t->n];
		enum session_set_status status;

		if ((contact->account == m->cfg.account && d->device == m->cfg.device) ||
		    contact->removed_mask >> i & 1)
			continue;
		contacts_describe_device(peer, contact->account, d);
		/* Treat corrupt sessions as missing. The next handshake replaces them. */
		if (contacts_load_sessions(m, contact->account, d->device, s))
			session_set_init(s);
		t->to[t->n].peer = peer;
		t->to[t->n].sessions = s;
		t->n++;
		status = session_set_status(s, &m->self, peer, messenger_now_ms(m));
		if (status != SESSIONS_READY)
			contact->want_keys = true;
		complete = complete && status != SESSIONS_NONE;
	}
	return complete;
}

static bool is_copied_to_own_devices(uint8_t cls)
{
	return cls == CLASS_MESSAGE || cls == CLASS_CONTROL;
}

/* An account may send itself retry requests, sender keys and account state. */
static bool may_send_to_self(uint8_t cls)
{
	return cls == CLASS_CONTROL || cls == CLASS_GROUP_KEY || cls == CLASS_STATE;
}

static void encode_keys(struct buf *b, const struct envelope_recipient *to, unsigned n)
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

static int encrypt_for_targets(struct messenger *m, struct targets *t, const struct client_entry *e)
{
	struct buf plain = BUF_INIT;
	unsigned i, failed;
	int rv = messenger_decrypt_stored(m->cfg.vault, e->mid, e->body, e->body_len, &plain);

	buf_clear(&m->ciphertext);
	if (!rv)
		rv = envelope_encrypt(&m->self, t->to, t->n, plain.len ? plain.data : NULL,
				      plain.len, messenger_now_ms(m), m->cfg.rand, &m->ciphertext,
				      &failed, NULL);
	prim_wipe_buf(&plain);
	if (rv)
		return rv;
	encode_keys(&m->keys, t->to, t->n_recipient);
	encode_keys(&m->own_keys, t->to + t->n_recipient, t->n - t->n_recipient);
	for (i = 0; i < t->n; i++) {
		contacts_store_sessions(m, t->peer[i].account, t->peer[i].device, &t->sessions[i]);
		buf_release(&t->to[i].key);
	}
	return 0;
}

/* Determines whether a message to this contact can be encrypted, must wait or is rejected. */
static enum client_encrypt_result check_recipient(struct messenger *m,
						  struct messenger_contact *contact, uint8_t cls,
						  const char **problem)
{
	if (contact->account == m->cfg.account &&
	    (!may_send_to_self(cls) ||
	     (contact->has_list && !contacts_has_other_devices(m, contact)))) {
		*problem = "yourself";
		return CLIENT_ENCRYPT_REJECTED;
	}
	if (contact->want_list)
		return CLIENT_ENCRYPT_DEFERRED;
	if ((contact->flags & CONTACT_FLAG_UNPROVEN) && contact->recheck_proof) {
		messenger_lookup(m, contact->account);
		return CLIENT_ENCRYPT_DEFERRED;
	}
	if (contact->flags & CONTACT_FLAG_UNPROVEN) {
		contact->recheck_proof = true;
		*problem = "unproven";
		return CLIENT_ENCRYPT_REJECTED;
	}
	if (!contact->has_list && contact->not_found) {
		*problem = "no-keys";
		return CLIENT_ENCRYPT_REJECTED;
	}
	if (!contact->has_list) {
		messenger_lookup(m, contact->account);
		return CLIENT_ENCRYPT_DEFERRED;
	}
	if (!contacts_has_other_devices(m, contact)) {
		/* All listed devices were removed. Clear the mask so that the next message
		 * checks again. */
		contact->removed_mask = 0;
		*problem = "no-keys";
		return CLIENT_ENCRYPT_REJECTED;
	}
	if ((contact->flags & CONTACT_FLAG_VERIFIED) && (contact->flags & CONTACT_FLAG_CHANGED)) {
		*problem = "identity-changed";
		return CLIENT_ENCRYPT_REJECTED;
	}
	return CLIENT_ENCRYPT_OK;
}

static enum client_encrypt_result on_encrypt(struct client_cipher *c, const struct client_entry *e,
					     struct client_out_envelope *out, const char **problem)
{
	struct messenger *m = as_messenger(c);
	struct messenger_contact *contact, *me = contacts_find_or_add(m, m->cfg.account);
	enum client_encrypt_result result;
	struct targets *t;
	bool complete;
	unsigned i;

	if (is_group_id(e->to))
		return groups_encrypt(m, e, out, problem);
	contact = contacts_find_or_add(m, e->to);
	result = check_recipient(m, contact, e->cls, problem);
	if (result != CLIENT_ENCRYPT_OK)
		return result;
	if (me->want_list || m->reregistering)
		return CLIENT_ENCRYPT_DEFERRED;
	if (m->unlisted) {
		*problem = "not-linked";
		return CLIENT_ENCRYPT_REJECTED;
	}
	t = xcalloc(1, sizeof *t);
	complete = add_targets(m, t, contact);
	t->n_recipient = t->n;
	if (is_copied_to_own_devices(e->cls) && contact != me)
		complete = add_targets(m, t, me) && complete;
	if (!complete && contact->no_prekeys) {
		/* Allow the next message to request prekeys again. */
		contact->no_prekeys = false;
		*problem = "no-prekeys";
		result = CLIENT_ENCRYPT_REJECTED;
	} else if (!complete) {
		result = CLIENT_ENCRYPT_DEFERRED;
	} else if (encrypt_for_targets(m, t, e)) {
		*problem = "damaged";
		result = CLIENT_ENCRYPT_REJECTED;
	} else {
		memset(out, 0, sizeof *out);
		out->list_epoch = contact->list.epoch;
		out->own_list_epoch = me->list.epoch;
		/* An empty message needs a non-NULL body, because NULL means "no envelope". */
		out->body = m->ciphertext.len ? m->ciphertext.data : (const uint8_t *)"";
		out->body_len = (uint32_t)m->ciphertext.len;
		out->keys = m->keys.data;
		out->keys_len = (uint32_t)m->keys.len;
		out->own_keys = m->own_keys.data;
		out->own_keys_len = (uint32_t)m->own_keys.len;
	}
	for (i = 0; i < t->n; i++)
		session_set_release(&t->sessions[i]);
	prim_wipe(t, sizeof *t);
	free(t);
	return result;
}

static void on_mismatch(struct client_cipher *c, const struct client_entry *e,
			const struct client_device_mismatch *mismatch)
{
	struct messenger *m = as_messenger(c);
	struct messenger_contact *contact;
	unsigned i;

	m->counts.reencrypted++;
	if (is_group_id(e->to)) {
		groups_request_changes(groups_find_or_add(m, e->to));
		return;
	}
	contact = contacts_find_or_add(m, mismatch->own ? m->cfg.account : e->to);
	/* The envelope lacked a device, possibly one that was wrongly marked as removed. */
	if (!mismatch->n_stale)
		contact->removed_mask = 0;
	for (i = 0; i < mismatch->n_stale; i++)
		contact->removed_mask |= contacts_device_bit(contact, mismatch->stale[i]);
	/* Refresh both device lists, because the server also validates the sender's copies. */
	messenger_lookup(m, e->to);
	messenger_lookup(m, m->cfg.account);
}

/* ---- decryption -------------------------------------------------------------------------- */

/* The row holds kind u8, list epoch u32, offset u64, the length-prefixed key, and the record
 * encoded as a store operation. */
void messenger_defer_envelope(struct messenger *m, const struct client_in_envelope *envelope)
{
	const struct client_record r = envelope->record;
	struct buf b = BUF_INIT;

	buf_u8(&b, envelope->kind);
	buf_u32(&b, envelope->list_epoch);
	buf_u64(&b, envelope->offset);
	buf_lv(&b, envelope->key, envelope->key_len);
	store_encode(&b, &(struct store_op){ STORE_RECORD, .record = r });
	messenger_row_put(m, KEYSTORE_DEFERRED, r.n, 0, b.data, b.len);
	m->n_deferred += r.group == 0;
	if (r.n > m->last_deferred)
		m->last_deferred = r.n;
	buf_release(&b);
}

static uint32_t retry_reason(int rv)
{
	return rv == ERR_NO_SESSION ? CONTENT_NO_SESSION :
	       rv == ERR_PREKEY	    ? CONTENT_NO_PREKEY :
	       rv == ERR_CHECKSUM   ? CONTENT_BAD_MAC :
				      CONTENT_CORRUPT;
}

static void renew_session(struct messenger_contact *contact, uint32_t device)
{
	contact->renew_mask |= contacts_device_bit(contact, device);
	contact->want_keys = true;
}

/* Requests the retransmission of a message or sender key that failed to decrypt. Lost receipts
 * are not requested. */
static enum client_decrypt_result handle_decrypt_failure(struct messenger *m,
							 const struct client_in_envelope *envelope,
							 struct messenger_contact *contact, int rv)
{
	struct messenger_task t = { .type = TASK_REQUEST_RESEND,
				    .account = envelope->record.from,
				    .reason = retry_reason(rv) };

	m->counts.unreadable++;
	if (envelope->record.cls != CLASS_MESSAGE && envelope->record.cls != CLASS_CONTROL &&
	    envelope->record.cls != CLASS_GROUP_KEY)
		return CLIENT_DECRYPT_SILENT;
	if (envelope->record.cls == CLASS_GROUP_KEY)
		t.type = TASK_REQUEST_KEY; /* the sender resends all its sender keys */
	else
		memcpy(t.mid, envelope->record.mid, 16);
	if (contact->has_list &&
	    (envelope->record.from != m->cfg.account || envelope->record.cls == CLASS_GROUP_KEY) &&
	    contacts_allow_reset(m, contact)) {
		/* Start a new session, because the current one may have caused the failure. */
		renew_session(contact, envelope->record.device);
		messenger_queue_task(m, &t);
	}
	if (envelope->record.cls == CLASS_GROUP_KEY)
		return CLIENT_DECRYPT_SILENT;
	messenger_emit(m, MESSENGER_EV_UNREADABLE, envelope->record.from, err_text(rv));
	return CLIENT_DECRYPT_FAILED;
}

/* A history chunk reaches all devices of the account, but is addressed to only one. */
static bool history_is_for_this_device(const struct messenger *m, const struct content *c)
{
	struct archive_header h;
	struct cursor cursor;

	return archive_open(&cursor, &h, c->data.p, c->data.n) == 0 && h.device == m->cfg.device;
}

/* Handles protocol-internal content. Returns true if the application should not see it. */
static bool handle_control_message(struct messenger *m, struct messenger_contact *contact,
				   const struct client_in_envelope *envelope,
				   const struct content *c)
{
	struct messenger_task t = { .type = TASK_RESEND, .account = envelope->record.from };
	bool own = envelope->record.from == m->cfg.account;

	if (c->kind == CONTENT_HISTORY)
		return !history_is_for_this_device(m, c);
	if (c->kind == CONTENT_STATE) {
		account_state_on_received(m, &envelope->record, c);
		return true;
	}
	if (c->kind == CONTENT_TIMER)
		account_state_on_timer(m, &envelope->record, c);
	if (c->kind == CONTENT_SENDER_KEY) {
		groups_on_sender_key(m, envelope->record.from, envelope->record.device, &c->data);
		return true;
	}
	if (c->kind != CONTENT_RETRY && c->kind != CONTENT_RESET)
		return false;
	/* Ignore copies of requests that this account's other devices sent to a contact. */
	if ((own && c->conversation != m->cfg.account) || !contacts_allow_reset(m, contact))
		return true;
	m->counts.resets++;
	if (c->kind == CONTENT_RETRY && c->reason == CONTENT_NO_SENDER_KEY) {
		t.type = TASK_RESEND_KEYS;
		messenger_queue_task(m, &t);
		return true;
	}
	if (own)
		return true;
	renew_session(contact, envelope->record.device);
	memcpy(t.mid, c->ref.mid, 16);
	if (c->kind == CONTENT_RETRY && c->ref.sender == m->cfg.account)
		messenger_queue_task(m, &t);
	return true;
}

/* Compares the content with the envelope. A copy from this account's other device names the
 * original recipient, so only its message ID can be compared. */
static bool matches_envelope(const struct messenger *m, const struct client_in_envelope *envelope,
			     const struct content *c)
{
	if (envelope->record.from == m->cfg.account)
		return memcmp(c->mid, envelope->record.mid, 16) == 0;
	return content_matches_envelope(c, m->cfg.account, envelope->record.mid);
}

enum client_decrypt_result messenger_on_invalid_content(struct messenger *m,
							const struct client_in_envelope *envelope,
							struct buf *content)
{
	m->counts.invalid++;
	prim_wipe_buf(content);
	return envelope->record.cls == CLASS_MESSAGE ? CLIENT_DECRYPT_OK : CLIENT_DECRYPT_SILENT;
}

static enum client_decrypt_result validate_content(struct messenger *m,
						   struct messenger_contact *contact,
						   const struct client_in_envelope *envelope,
						   struct buf *content)
{
	struct content c;
	int rv = content_decode(&c, content->data, content->len, NULL);

	/* Store an unknown kind, so that the application can report it as unsupported. */
	if (rv == ERR_VERSION)
		return CLIENT_DECRYPT_OK;
	if (rv || !matches_envelope(m, envelope, &c) ||
	    content_class(c.kind) != envelope->record.cls ||
	    (envelope->record.cls == CLASS_STATE && envelope->record.from != m->cfg.account))
		return messenger_on_invalid_content(m, envelope, content);
	transparency_on_gossip(m, contact, &c);
	return handle_control_message(m, contact, envelope, &c) ? CLIENT_DECRYPT_SILENT :
								  CLIENT_DECRYPT_OK;
}

static enum client_decrypt_result decrypt_from_device(struct messenger *m,
						      struct messenger_contact *contact,
						      const struct devlist_device *d,
						      const struct client_in_envelope *envelope,
						      struct buf *content)
{
	const struct client_record *r = &envelope->record;
	struct envelope_plaintext decrypted;
	enum client_decrypt_result result;
	struct session_set s;
	struct remote_device peer;
	struct err e;
	int rv;

	contacts_describe_device(&peer, contact->account, d);
	if (contacts_load_sessions(m, contact->account, d->device, &s))
		session_set_init(&s);
	rv = envelope_decrypt(&m->self, &m->keyring, &peer, &s,
			      (enum e2ee_message_kind)envelope->kind, envelope->key,
			      envelope->key_len, r->body, r->body_len, messenger_now_ms(m),
			      &decrypted, &e);
	if (rv) {
		session_set_release(&s);
		if (rv != ERR_REPEATED)
			return handle_decrypt_failure(m, envelope, contact, rv);
		m->counts.duplicates++;
		return CLIENT_DECRYPT_SILENT;
	}
	contacts_store_sessions(m, contact->account, d->device, &s);
	session_set_release(&s);
	if (decrypted.keyring_changed)
		messenger_store_keyring(m);
	if (decrypted.heartbeat) {
		const struct messenger_task t = { .type = TASK_HEARTBEAT,
						  .account = contact->account };

		messenger_queue_task(m, &t);
	}
	m->counts.decrypted++;
	if (decrypted.empty && r->cls != CLASS_MESSAGE)
		return CLIENT_DECRYPT_SILENT;
	result = validate_content(m, contact, envelope, &decrypted.content);
	if (result == CLIENT_DECRYPT_OK)
		*content = decrypted.content;
	else
		prim_wipe_buf(&decrypted.content);
	return result;
}

static enum client_decrypt_result on_decrypt(struct client_cipher *c,
					     const struct client_in_envelope *envelope,
					     struct buf *content)
{
	struct messenger *m = as_messenger(c);
	const struct devlist_device *d;
	struct messenger_contact *contact;

	/* The inbox also contains the copies that this device sent to the other devices. */
	if (envelope->record.from == m->cfg.account && envelope->record.device == m->cfg.device)
		return CLIENT_DECRYPT_SILENT;
	if (envelope->record.group) {
		if (m->retrying_deferred)
			messenger_row_put(m, KEYSTORE_DEFERRED, envelope->record.n, 0, NULL, 0);
		return groups_decrypt(m, envelope, content);
	}
	contact = contacts_find_or_add(m, envelope->record.from);
	d = contact->has_list ? devlist_device(&contact->list, envelope->record.device) : NULL;
	if (envelope->kind == 0) {
		/* The message was sent before this device was linked. */
		m->counts.unreadable++;
		return envelope->record.cls == CLASS_MESSAGE ? CLIENT_DECRYPT_FAILED :
							       CLIENT_DECRYPT_SILENT;
	}
	if (!d && !m->retrying_deferred) {
		messenger_defer_envelope(m, envelope);
		messenger_lookup(m, envelope->record.from);
		return CLIENT_DECRYPT_DEFERRED;
	}
	/* The envelope arrived during the lookup, so its device may be newer than the list. */
	if (!d && contact->list_outdated && envelope->record.n > m->call_last_deferred) {
		messenger_defer_envelope(m, envelope);
		return CLIENT_DECRYPT_DEFERRED;
	}
	if (m->retrying_deferred)
		messenger_row_put(m, KEYSTORE_DEFERRED, envelope->record.n, 0, NULL, 0);
	if (!d)
		return handle_decrypt_failure(m, envelope, contact, ERR_IDENTITY);
	return decrypt_from_device(m, contact, d, envelope, content);
}

/* ---- deferred envelopes ------------------------------------------------------------------ */

struct deferred_list {
	uint64_t *n; /* inbox numbers */
	size_t count, cap;
};

static void collect_deferred(void *arg, const struct client_row *r)
{
	struct deferred_list *deferred = arg;

	if (r->table != KEYSTORE_DEFERRED)
		return;
	if (deferred->count == deferred->cap) {
		deferred->cap = deferred->cap ? 2 * deferred->cap : 16;
		deferred->n = xrealloc(deferred->n, deferred->cap * sizeof *deferred->n);
	}
	deferred->n[deferred->count++] = r->id;
}

static int compare_u64(const void *a, const void *b)
{
	uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;

	return x < y ? -1 : x > y;
}

static bool decode_deferred(const struct buf *b, struct client_in_envelope *envelope)
{
	struct cursor c = cursor_of(b->data, b->len);
	struct store_op op;
	size_t n;

	memset(envelope, 0, sizeof *envelope);
	envelope->kind = cursor_u8(&c);
	envelope->list_epoch = cursor_u32(&c);
	envelope->offset = cursor_u64(&c);
	envelope->key = cursor_lv(&c, WIRE_KEY_BYTES_MAX, &n);
	envelope->key_len = (uint32_t)n;
	if (c.bad || !store_decode(&op, c.p, cursor_left(&c)) || op.kind != STORE_RECORD)
		return false;
	envelope->record = op.record;
	envelope->record.form = CLIENT_ENCRYPTED;
	return envelope->record.n != 0;
}

static void retry_decryption(struct messenger *m, const struct client_in_envelope *envelope)
{
	m->retrying_deferred = true;
	client_decrypt_deferred(m->client, envelope);
	m->retrying_deferred = false;
}

void messenger_decrypt_fetched(struct messenger *m, uint64_t n, const struct buf *body)
{
	struct buf b = BUF_INIT;
	struct client_in_envelope envelope;

	if (messenger_row_get(m, KEYSTORE_DEFERRED, n, 0, &b) == 0 &&
	    decode_deferred(&b, &envelope)) {
		envelope.offset = 0;
		envelope.record.body = body->data;
		envelope.record.body_len = (uint32_t)body->len;
		retry_decryption(m, &envelope);
	}
	buf_release(&b);
}

/* Group envelopes are excluded from n_deferred, because their keys may never arrive. */
void messenger_retry_deferred(struct messenger *m, uint64_t source)
{
	struct deferred_list deferred = { 0 };
	size_t i, before = m->n_deferred;

	key_rows_each(&m->rows, collect_deferred, &deferred);
	m->n_deferred = deferred.count;
	if (deferred.count)
		qsort(deferred.n, deferred.count, sizeof *deferred.n, compare_u64);
	for (i = 0; i < deferred.count; i++) {
		struct buf b = BUF_INIT;
		struct client_in_envelope envelope;

		if (messenger_row_get(m, KEYSTORE_DEFERRED, deferred.n[i], 0, &b) ||
		    !decode_deferred(&b, &envelope)) {
			messenger_row_put(m, KEYSTORE_DEFERRED, deferred.n[i], 0, NULL, 0);
			m->n_deferred--;
		} else if (envelope.record.group) {
			m->n_deferred--;
			if (source == 0)
				groups_find_or_add(m, envelope.record.group)->want_decrypt = true;
			else if (envelope.record.group == source && m->client)
				retry_decryption(m, &envelope);
		} else if (source == 0) {
			messenger_lookup(m, envelope.record.from);
		} else if (envelope.record.from == source && m->client) {
			retry_decryption(m, &envelope);
			m->n_deferred--;
		}
		buf_release(&b);
	}
	free(deferred.n);
	if (before && !m->n_deferred)
		messenger_emit(m, MESSENGER_EV_CAUGHT_UP, source, NULL);
}

static void on_settled(struct client_cipher *c, const struct client_settled *d)
{
	account_state_on_settled(as_messenger(c), d);
}

const struct client_cipher_ops messenger_cipher_ops = {
	.encrypt = on_encrypt,
	.on_mismatch = on_mismatch,
	.decrypt = on_decrypt,
	.on_settled = on_settled,
};
