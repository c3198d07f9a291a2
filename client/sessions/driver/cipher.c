/* Implements the engine's cipher interface (client/delivery/cipher.h). This file encrypts and
 * decrypts one-to-one messages, and passes group messages to sender_keys.c. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/minmax.h"
#include "base/proto/message_class.h"
#include "base/proto/wire.h"
#include "client/content/archive.h"
#include "client/sessions/groups.h"

#include <stdlib.h>
#include <string.h>

#define TARGETS_MAX (2 * DEVLIST_DEVICES_MAX)
#define EARLY_CLAIMS_MAX 10
/* How long account state waits for the prekeys of a device that is being linked. */
#define STATE_PATIENCE_MS 10000
#define STATE_PATIENCE_CLAIMS 4 /* their backoffs add up to less than that time */

static struct session_manager *as_sessions(struct delivery_cipher *c)
{
	return (struct session_manager *)c;
}

/* ---- encryption -------------------------------------------------------------------------- */

/* The devices of one account for which an envelope has no key. */
struct omitted {
	unsigned n;
	uint32_t devices[DEVLIST_DEVICES_MAX];
};

/* The devices that receive a message: the recipient's, then the sender's other devices. */
struct targets {
	unsigned n, n_recipient;
	struct remote_device peer[TARGETS_MAX];
	struct session_set sessions[TARGETS_MAX];
	struct envelope_recipient to[TARGETS_MAX];
	struct omitted omitted, own_omitted;
};

/* Returns the devices that a message of this Unix time may omit. A device that is being linked
 * publishes its prekeys within moments, so at first only a claim after the message counts. */
static unsigned omissible_devices(const struct session_manager *m,
				  const struct sessions_contact *contact, uint64_t composed_ms)
{
	if (clock_us(m->cfg.clock) >= contact->reclaim_us ||
	    (composed_ms > contact->claimed_ms && contact->early_claims < EARLY_CLAIMS_MAX))
		return 0;
	return contact->no_prekeys_mask;
}

/* Adds the devices of an account that have a session, and requests prekeys for the others. Those
 * that are known to have no prekeys are omitted, and will request a resend. Returns false if the
 * message must wait for a claim. */
static bool add_targets(struct session_manager *m, struct targets *t, struct omitted *omitted,
			struct sessions_contact *contact, uint64_t composed_ms)
{
	unsigned omissible = omissible_devices(m, contact, composed_ms);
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
		remote_device_from_list(peer, contact->account, d);
		/* Treat corrupt sessions as missing. The next handshake replaces them. */
		if (contacts_load_sessions(m, contact->account, d->device, s))
			session_set_init(s);
		status = session_set_status(s, &m->self, peer, sessions_now_ms(m));
		if (status != SESSION_READY && !(omissible >> i & 1))
			contact->want_keys = true;
		if (status == SESSION_NONE) {
			session_set_release(s);
			omitted->devices[omitted->n++] = d->device;
			complete = complete && omissible >> i & 1;
			continue;
		}
		t->to[t->n].peer = peer;
		t->to[t->n].sessions = s;
		t->n++;
	}
	return complete;
}

static void free_targets(struct targets *t)
{
	for (unsigned i = 0; i < t->n; i++)
		session_set_release(&t->sessions[i]);
	prim_wipe(t, sizeof *t);
	free(t);
}

static bool is_copied_to_own_devices(uint8_t cls)
{
	return cls == CLASS_MESSAGE || cls == CLASS_CONTROL;
}

/* An account may send itself heartbeats, retry requests, sender keys and account state. */
static bool may_send_to_self(uint8_t cls)
{
	return cls == CLASS_RECEIPT || cls == CLASS_CONTROL || cls == CLASS_GROUP_KEY ||
	       cls == CLASS_STATE;
}

static void encode_keys(struct buf *b, const struct envelope_recipient *to, unsigned n,
			const struct omitted *omitted)
{
	unsigned i;

	buf_clear(b);
	if (n + omitted->n == 0)
		return;
	wire_make_array(b, n + omitted->n);
	for (i = 0; i < omitted->n; i++)
		wire_make_key(b, &(struct wire_key){ .device = omitted->devices[i] });
	for (i = 0; i < n; i++) {
		const struct wire_key key = {
			.device = to[i].peer->device,
			.kind = (uint8_t)to[i].kind,
			.bytes = { to[i].key.data, (uint32_t)to[i].key.len },
		};

		wire_make_key(b, &key);
	}
}

static int encrypt_for_targets(struct session_manager *m, struct targets *t,
			       const struct client_entry *e)
{
	struct buf plain = BUF_INIT;
	unsigned i, failed;
	int rv = sessions_decrypt_stored(m->cfg.vault, e->mid, e->body, e->body_len, &plain);

	buf_clear(&m->ciphertext);
	if (!rv)
		rv = envelope_encrypt(&m->self, t->to, t->n, plain.len ? plain.data : NULL,
				      plain.len, sessions_now_ms(m), m->cfg.rand, &m->ciphertext,
				      &failed, NULL);
	prim_wipe_buf(&plain);
	if (rv)
		return rv;
	encode_keys(&m->keys, t->to, t->n_recipient, &t->omitted);
	encode_keys(&m->own_keys, t->to + t->n_recipient, t->n - t->n_recipient, &t->own_omitted);
	for (i = 0; i < t->n; i++) {
		contacts_store_sessions(m, t->peer[i].account, t->peer[i].device, &t->sessions[i]);
		buf_release(&t->to[i].key);
	}
	return 0;
}

/* One failed request is not reported, because it is usually over by the next attempt. */
static enum delivery_encrypt_result await_directory(const struct sessions_contact *contact,
						    const char **problem)
{
	*problem = contact->tries > 1 ? "unavailable" : NULL;
	return DELIVERY_ENCRYPT_DEFERRED;
}

/* Determines whether a message to this contact can be encrypted, must wait or is rejected. */
static enum delivery_encrypt_result check_recipient(struct session_manager *m,
						    struct sessions_contact *contact,
						    const struct client_entry *e,
						    const char **problem)
{
	if (contact->account == m->cfg.account &&
	    (!may_send_to_self(e->cls) ||
	     (contact->has_list && !contacts_has_other_devices(m, contact)))) {
		*problem = "yourself";
		return DELIVERY_ENCRYPT_REJECTED;
	}
	if (e->cls == CLASS_RECEIPT && inbound_is_blocked(m, contact->account)) {
		*problem = "cancelled";
		return DELIVERY_ENCRYPT_REJECTED;
	}
	/* An account that had no devices when an earlier message was sent may have one by now. */
	if (contact->has_list && !contacts_has_other_devices(m, contact) && !contact->want_list &&
	    e->id > contact->lookup_entry)
		sessions_lookup(m, contact->account);
	if (contact->want_list) {
		contact->lookup_entry = max_u64(contact->lookup_entry, e->id);
		return await_directory(contact, problem);
	}
	if ((contact->flags & CONTACT_FLAG_UNPROVEN) && contact->recheck_proof) {
		sessions_lookup(m, contact->account);
		return DELIVERY_ENCRYPT_DEFERRED;
	}
	if (contact->flags & CONTACT_FLAG_UNPROVEN) {
		contact->recheck_proof = true;
		*problem = "unproven";
		return DELIVERY_ENCRYPT_REJECTED;
	}
	if (!contact->has_list && contact->not_found &&
	    clock_us(m->cfg.clock) < contact->reclaim_us) {
		*problem = "no-keys";
		return DELIVERY_ENCRYPT_REJECTED;
	}
	if (!contact->has_list) {
		sessions_lookup(m, contact->account);
		return DELIVERY_ENCRYPT_DEFERRED;
	}
	if (!contacts_has_other_devices(m, contact)) {
		/* All listed devices were removed. Clear the mask so that the next message
		 * checks again. */
		contact->removed_mask = 0;
		*problem = "no-keys";
		return DELIVERY_ENCRYPT_REJECTED;
	}
	if ((contact->flags & CONTACT_FLAG_VERIFIED) && (contact->flags & CONTACT_FLAG_CHANGED)) {
		*problem = "identity-changed";
		return DELIVERY_ENCRYPT_REJECTED;
	}
	return DELIVERY_ENCRYPT_OK;
}

/* A message must reach at least one device. A device cannot request the account state that it has
 * missed, and has to wait for a snapshot, so state omits devices only after a while. */
static bool must_await_prekeys(const struct session_manager *m, const struct targets *t,
			       const struct sessions_contact *contact, const struct client_entry *e)
{
	if (!t->omitted.n || !contact->no_prekeys_mask || contact->claim_refused)
		return false;
	return !t->n || (e->cls == CLASS_STATE && contact->empty_claims <= STATE_PATIENCE_CLAIMS &&
			 sessions_now_ms(m) - e->composed_ms < STATE_PATIENCE_MS);
}

static enum delivery_encrypt_result on_encrypt(struct delivery_cipher *c,
					       const struct client_entry *e,
					       struct client_out_envelope *out,
					       const char **problem)
{
	struct session_manager *m = as_sessions(c);
	struct sessions_contact *contact, *me = contacts_find_or_add(m, m->cfg.account);
	enum delivery_encrypt_result result;
	struct targets *t;
	bool complete;

	if (is_group_id(e->to))
		return groups_encrypt(m, e, out, problem);
	contact = contacts_find_or_add(m, e->to);
	result = check_recipient(m, contact, e, problem);
	if (result != DELIVERY_ENCRYPT_OK)
		return result;
	/* A message that is meant to repair a session must travel in the new one. */
	if (e->automatic && sessions_renewal_pending(m, e->to))
		return DELIVERY_ENCRYPT_DEFERRED;
	if (me->want_list || m->reregistering)
		return await_directory(me, problem);
	if (m->primary && m->published_epoch < min_u64(m->mismatched_epoch, me->list.epoch) &&
	    (contact == me || is_copied_to_own_devices(e->cls))) {
		*problem = m->own_tries > 1 ? "unavailable" : NULL;
		return DELIVERY_ENCRYPT_DEFERRED;
	}
	if (m->unlisted) {
		*problem = "not-linked";
		return DELIVERY_ENCRYPT_REJECTED;
	}
	t = xcalloc(1, sizeof *t);
	complete = add_targets(m, t, &t->omitted, contact, e->composed_ms);
	t->n_recipient = t->n;
	if (complete && !t->n && contact->claim_refused) {
		*problem = "unknown-recipient";
		result = DELIVERY_ENCRYPT_REJECTED;
	} else if (must_await_prekeys(m, t, contact, e)) {
		contact->awaits_prekeys = complete;
		*problem = "no-prekeys";
		result = DELIVERY_ENCRYPT_DEFERRED;
	} else if (!complete || (is_copied_to_own_devices(e->cls) && contact != me &&
				 !add_targets(m, t, &t->own_omitted, me, e->composed_ms))) {
		result = await_directory(complete ? me : contact, problem);
	} else if (encrypt_for_targets(m, t, e)) {
		*problem = "damaged";
		result = DELIVERY_ENCRYPT_REJECTED;
	} else {
		if (e->cls == CLASS_STATE && t->omitted.n)
			account_state_request_snapshot(m);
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
	free_targets(t);
	return result;
}

bool sessions_reach_device(struct session_manager *m, uint32_t device)
{
	struct sessions_contact *me = contacts_find_or_add(m, m->cfg.account);
	struct targets *t = xcalloc(1, sizeof *t);
	bool reachable = false;

	me->awaits_prekeys |= add_targets(m, t, &t->omitted, me, 0) && t->omitted.n;
	for (unsigned i = 0; i < t->n; i++)
		reachable |= t->peer[i].device == device;
	free_targets(t);
	return reachable;
}

bool sessions_lacks_prekeys(const struct session_manager *m, uint32_t device)
{
	const struct sessions_contact *me = contacts_find(m, m->cfg.account);

	return me && me->no_prekeys_mask & contacts_device_bit(me, device);
}

static void on_mismatch(struct delivery_cipher *c, const struct client_entry *e,
			const struct delivery_device_mismatch *mismatch)
{
	struct session_manager *m = as_sessions(c);
	struct sessions_contact *contact;
	unsigned i;

	m->counts.reencrypted++;
	if (is_group_id(e->to)) {
		groups_request_changes(groups_find_or_add(m, e->to));
		return;
	}
	contact = contacts_find_or_add(m, mismatch->own ? m->cfg.account : e->to);
	if (contact->account == m->cfg.account && m->primary)
		m->mismatched_epoch = contact->list.epoch;
	/* The envelope lacked a device, possibly one that was wrongly marked as removed. */
	if (!mismatch->n_stale)
		contact->removed_mask = 0;
	for (i = 0; i < mismatch->n_stale; i++)
		contact->removed_mask |= contacts_device_bit(contact, mismatch->stale[i]);
	sessions_lookup(m, contact->account);
}

/* ---- decryption -------------------------------------------------------------------------- */

static enum delivery_decrypt_result report_unreadable(struct session_manager *m,
						      enum sessions_event_type type,
						      const struct client_record *r,
						      const char *reason)
{
	const struct sessions_event ev = {
		.type = type, .account = r->from, .reason = reason, .record = r
	};

	m->counts.unreadable++;
	if (r->cls != CLASS_MESSAGE && r->cls != CLASS_CONTROL)
		return DELIVERY_DECRYPT_SILENT;
	if (m->cfg.event)
		m->cfg.event(m->cfg.arg, &ev);
	return DELIVERY_DECRYPT_FAILED;
}

/* A record of the group key class may have been a sender key. The others of that class are repeated
 * by their senders or on request, which needs a working session. Receipts are best effort. */
enum delivery_decrypt_result sessions_on_unreadable(struct session_manager *m,
						    const struct client_record *r,
						    const char *reason)
{
	if (r->cls == CLASS_STATE && r->from == m->cfg.account)
		account_state_on_unreadable(m, r->device);
	if (r->cls == CLASS_GROUP_KEY && !r->group &&
	    (r->from == m->cfg.account || groups_share_accepted(m, r->from))) {
		sessions_renew_session(m, r->from, r->device);
		inbound_add_duty(m, contacts_find(m, r->from), DUTY_REQUEST_KEYS);
	} else if (r->cls == CLASS_GROUP_KEY && !r->group && sessions_may_respond(m, r)) {
		sessions_renew_session(m, r->from, r->device);
		inbound_add_duty(m, contacts_find(m, r->from), DUTY_HEARTBEAT);
	}
	return report_unreadable(m, SESSIONS_EV_UNREADABLE, r, reason);
}

/* A history chunk reaches all devices of the account, but is addressed to only one. */
static bool history_is_for_this_device(const struct session_manager *m, const struct content *c)
{
	struct archive_header h;
	struct cursor cursor;

	return archive_open(&cursor, &h, c->data.p, c->data.n) == 0 && h.device == m->cfg.device;
}

void sessions_replay(struct session_manager *m, const struct client_record *r,
		     const struct content *c)
{
	if (c->kind == CONTENT_TIMER && !r->group)
		account_state_on_timer(m, r, c);
}

/* Handles protocol-internal content. Returns true if the application should not see it. */
static bool handle_control_message(struct session_manager *m, struct sessions_contact *contact,
				   const struct delivery_in_envelope *envelope,
				   const struct content *c)
{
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
	if (c->kind != CONTENT_RETRY || c->reason != CONTENT_NO_SENDER_KEY)
		return false;
	/* Only keys that the account has been sent before are resent, so this needs no consent. */
	inbound_add_duty(m, contact, DUTY_RESEND_KEYS);
	return true;
}

/* Compares the content with the envelope. A copy from this account's other device names the
 * original recipient, so only its message ID can be compared. */
static bool matches_envelope(const struct session_manager *m,
			     const struct delivery_in_envelope *envelope, const struct content *c)
{
	if (envelope->record.from == m->cfg.account)
		return memcmp(c->mid, envelope->record.mid, 16) == 0;
	return content_matches_envelope(c, m->cfg.account, envelope->record.mid);
}

enum delivery_decrypt_result sessions_on_invalid_content(
	struct session_manager *m, const struct delivery_in_envelope *envelope, struct buf *content)
{
	m->counts.invalid++;
	prim_wipe_buf(content);
	return envelope->record.cls == CLASS_MESSAGE ? DELIVERY_DECRYPT_OK :
						       DELIVERY_DECRYPT_SILENT;
}

static enum delivery_decrypt_result validate_content(struct session_manager *m,
						     struct sessions_contact *contact,
						     const struct delivery_in_envelope *envelope,
						     struct buf *content)
{
	struct content c;

	if (!content_read(&c, &m->cfg.format, span_of(content->data, content->len)) ||
	    !matches_envelope(m, envelope, &c) || !content_fits_class(&c, envelope->record.cls) ||
	    (envelope->record.cls == CLASS_STATE && envelope->record.from != m->cfg.account))
		return sessions_on_invalid_content(m, envelope, content);
	if (c.head_size && inbound_origin(m, &envelope->record) == ORIGIN_CONTACT)
		transparency_on_gossip(m, contact, &c);
	return handle_control_message(m, contact, envelope, &c) ? DELIVERY_DECRYPT_SILENT :
								  DELIVERY_DECRYPT_OK;
}

static enum delivery_decrypt_result decrypt_from_device(struct session_manager *m,
							struct sessions_contact *contact,
							const struct devlist_device *d,
							const struct delivery_in_envelope *envelope,
							struct buf *content)
{
	const struct client_record *r = &envelope->record;
	struct envelope_plaintext decrypted;
	enum delivery_decrypt_result result;
	struct session_set s;
	struct remote_device peer;
	struct err e;
	int rv;

	remote_device_from_list(&peer, contact->account, d);
	if (contacts_load_sessions(m, contact->account, d->device, &s))
		session_set_init(&s);
	rv = envelope_decrypt(&m->self, &m->keyring, &peer, &s,
			      (enum e2ee_message_kind)envelope->kind, envelope->key,
			      envelope->key_len, r->body, r->body_len, sessions_now_ms(m),
			      &decrypted, &e);
	if (rv) {
		session_set_release(&s);
		if (rv != ERR_REPEATED && r->cls == CLASS_STATE && r->from == m->cfg.account)
			sessions_emit(m, SESSIONS_EV_STATE_UNREADABLE, r->from, NULL);
		if (rv != ERR_REPEATED)
			return sessions_on_unreadable(m, r, err_text(rv));
		m->counts.duplicates++;
		return DELIVERY_DECRYPT_SILENT;
	}
	contacts_store_sessions(m, contact->account, d->device, &s);
	session_set_release(&s);
	if (decrypted.keyring_changed)
		sessions_store_keyring(m);
	if (decrypted.heartbeat && sessions_may_respond(m, r))
		inbound_add_duty(m, contact, DUTY_HEARTBEAT);
	m->counts.decrypted++;
	if (decrypted.empty && r->cls != CLASS_MESSAGE)
		return DELIVERY_DECRYPT_SILENT;
	result = validate_content(m, contact, envelope, &decrypted.content);
	if (result == DELIVERY_DECRYPT_OK)
		*content = decrypted.content;
	else
		prim_wipe_buf(&decrypted.content);
	return result;
}

/* The sender omits a listed device that has no prekeys. A device that was linked later is not meant
 * to get the message. */
static enum delivery_decrypt_result handle_missing_key(struct session_manager *m,
						       const struct delivery_in_envelope *envelope)
{
	uint32_t first_epoch = sessions_first_epoch(m);

	if (first_epoch && envelope->list_epoch >= first_epoch)
		return sessions_on_unreadable(m, &envelope->record,
					      "it was not encrypted for this device");
	if (envelope->record.cls == CLASS_STATE && envelope->record.from == m->cfg.account)
		account_state_request_snapshot(m);
	m->counts.unreadable++;
	return envelope->record.cls == CLASS_MESSAGE ? DELIVERY_DECRYPT_FAILED :
						       DELIVERY_DECRYPT_SILENT;
}

static enum delivery_decrypt_result handle_unknown_device(
	struct session_manager *m, const struct delivery_in_envelope *envelope)
{
	const struct client_record *r = &envelope->record;
	const struct sessions_contact *contact = contacts_find(m, r->from);
	enum delivery_decrypt_result result;

	if (!m->deferred.retrying) {
		result = deferred_keep(m, envelope, 0);
		if (result == DELIVERY_DECRYPT_DEFERRED)
			inbound_lookup(m, r->from, inbound_origin(m, r));
		return result;
	}
	/* The envelope arrived during the lookup, so its device may be newer than the list. */
	if (contact->list_outdated && r->n > contact->looked_up_n)
		return deferred_keep(m, envelope, 0);
	/* Erasing an account deletes its device lists, without which nothing proves the sender. */
	if (contact->not_found && !(contact->flags & CONTACT_FLAG_UNPROVEN))
		return report_unreadable(m, SESSIONS_EV_SENDER_GONE, r, NULL);
	return sessions_on_unreadable(m, r, "its device is not on the sender's device list");
}

static enum delivery_decrypt_result decrypt_pairwise(struct session_manager *m,
						     const struct delivery_in_envelope *envelope,
						     struct buf *content)
{
	const struct client_record *r = &envelope->record;
	struct sessions_contact *contact = contacts_find(m, r->from);
	const struct devlist_device *d = contact && contact->has_list ?
						 devlist_device(&contact->list, r->device) :
						 NULL;

	if (envelope->kind == 0)
		return handle_missing_key(m, envelope);
	if (!d)
		return handle_unknown_device(m, envelope);
	inbound_contact(m, r->from, inbound_origin(m, r));
	return decrypt_from_device(m, contact, d, envelope, content);
}

static enum delivery_decrypt_result on_decrypt(struct delivery_cipher *c,
					       const struct delivery_in_envelope *envelope,
					       struct buf *content)
{
	struct session_manager *m = as_sessions(c);
	enum delivery_decrypt_result result;

	/* The inbox also contains the copies that this device sent to the other devices. */
	if (envelope->record.from == m->cfg.account && envelope->record.device == m->cfg.device)
		return DELIVERY_DECRYPT_SILENT;
	result = envelope->record.group ? groups_decrypt(m, envelope, content) :
					  decrypt_pairwise(m, envelope, content);
	if (m->deferred.retrying && result != DELIVERY_DECRYPT_DEFERRED)
		deferred_consume(m);
	return result;
}

static void on_settled(struct delivery_cipher *c, const struct client_settled *d)
{
	account_state_on_settled(as_sessions(c), d);
}

const struct delivery_cipher_ops sessions_cipher_ops = {
	.encrypt = on_encrypt,
	.on_mismatch = on_mismatch,
	.decrypt = on_decrypt,
	.on_settled = on_settled,
};
