/* Implements the engine's cipher interface (client/delivery/cipher.h). This file encrypts and
 * decrypts one-to-one messages, and passes group messages to groups/. */
#include "base/alloc.h"
#include "base/minmax.h"
#include "base/proto/message_class.h"
#include "base/proto/wire.h"
#include "client/content/archive.h"
#include "client/sessions/account_state.h"
#include "client/sessions/deferred.h"
#include "client/sessions/driver/cipher.h"
#include "client/sessions/driver/transparency.h"
#include "client/sessions/group_table.h"
#include "client/sessions/groups/decrypt.h"
#include "client/sessions/groups/received_keys.h"
#include "client/sessions/groups/replay.h"
#include "client/sessions/groups/sender_keys.h"
#include "client/sessions/inbound.h"
#include "client/sessions/key_log.h"
#include "client/sessions/outgoing.h"
#include "client/sessions/own_keys.h"
#include "client/sessions/peers.h"
#include "client/sessions/removals.h"
#include "client/sessions/unreadable.h"

#include <stdlib.h>
#include <string.h>

#define TARGETS_MAX (2 * DEVLIST_DEVICES_MAX)
#define EARLY_CLAIMS_MAX 10
/* How long account state waits for the prekeys of a device that is being linked. */
#define RESTORE_PATIENCE_MS (30 * DAY_MS) /* as long as an inbox would keep the message */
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
	struct remote_device remote[TARGETS_MAX];
	struct session_set sessions[TARGETS_MAX];
	struct envelope_recipient to[TARGETS_MAX];
	struct omitted omitted, own_omitted;
};

/* Returns the devices that a message of this Unix time may omit. A device that is being linked
 * publishes its prekeys within moments, so at first only a claim after the message counts. */
static unsigned omissible_devices(const struct session_manager *m, const struct sessions_peer *peer,
				  uint64_t composed_ms)
{
	if (clock_us(m->cfg.clock) >= peer->reclaim_us ||
	    (composed_ms > peer->claimed_ms && peer->early_claims < EARLY_CLAIMS_MAX))
		return 0;
	return peer->no_prekeys_mask;
}

static bool proof_has_expired(const struct session_manager *m, const struct sessions_peer *peer)
{
	return peers_proof_age_ms(m, peer) > PROOF_LIFETIME_MS || peer->flags & PEER_FLAG_RESTORED;
}

/* Adds the devices of an account that have a session, and requests prekeys for the others. Those
 * that are known to have no prekeys are omitted, and will request a resend. Returns false if the
 * message must wait for a claim. */
static bool add_targets(struct session_manager *m, struct targets *t, struct omitted *omitted,
			struct sessions_peer *peer, uint64_t composed_ms)
{
	unsigned omissible = omissible_devices(m, peer, composed_ms);
	/* Messages do not wait for the proof of the own account while that is unproven. */
	bool expired = proof_has_expired(m, peer);
	bool complete = true;
	unsigned i;

	for (i = 0; i < peer->list.n; i++) {
		const struct devlist_device *d = &peer->list.devices[i];
		struct remote_device *remote = &t->remote[t->n];
		struct session_set *s = &t->sessions[t->n];
		enum session_set_status status;

		if ((peer->account == m->cfg.account && d->device == m->cfg.device) ||
		    peer->removed_mask >> i & 1)
			continue;
		if (expired) {
			omitted->devices[omitted->n++] = d->device;
			continue;
		}
		remote_device_from_list(remote, peer->account, d);
		/* Treat corrupt sessions as missing. The next handshake replaces them. */
		if (peers_load_sessions(m, peer->account, d->device, s))
			session_set_init(s);
		status = session_set_status(s, &m->own->self, remote, sessions_now_ms(m));
		if (status != SESSION_READY && !(omissible >> i & 1))
			peer->want_keys = true;
		if (status == SESSION_NONE) {
			session_set_release(s);
			omitted->devices[omitted->n++] = d->device;
			complete = complete && omissible >> i & 1;
			continue;
		}
		t->to[t->n].peer = remote;
		t->to[t->n].sessions = s;
		t->to[t->n].withheld = !removals_current_device(peer, d->device);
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

/* An account may send itself everything except the signals of calls. */
static bool may_send_to_self(uint8_t cls)
{
	return cls == CLASS_MESSAGE || cls == CLASS_RECEIPT || cls == CLASS_CONTROL ||
	       cls == CLASS_GROUP_KEY || cls == CLASS_STATE;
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
	int rv = outgoing_load(m, e, &plain);
	const struct sessions_peer *peer = peers_find(m, e->to);
	unsigned excluded = !rv && e->cls == CLASS_GROUP_KEY ?
				    groups_excluded_devices(m, peer, buf_bytes(&plain)) :
				    0;

	for (i = 0; i < t->n_recipient; i++)
		t->to[i].withheld |= (m->cfg.withholds &&
				      m->cfg.withholds(m->cfg.arg, e, t->remote[i].device)) ||
				     excluded & peers_device_bit(peer, t->remote[i].device);
	buf_clear(&m->ciphertext);
	if (!rv)
		rv = envelope_encrypt(&m->own->self, t->to, t->n, plain.len ? plain.data : NULL,
				      plain.len, sessions_now_ms(m), m->cfg.rand, &m->ciphertext,
				      &failed, NULL);
	prim_wipe_buf(&plain);
	if (rv)
		return rv;
	encode_keys(&m->keys, t->to, t->n_recipient, &t->omitted);
	encode_keys(&m->own_keys, t->to + t->n_recipient, t->n - t->n_recipient, &t->own_omitted);
	for (i = 0; i < t->n; i++) {
		peers_store_sessions(m, t->remote[i].account, t->remote[i].device, &t->sessions[i]);
		buf_release(&t->to[i].key);
	}
	return 0;
}

/* One failed request is not reported, because it is usually over by the next attempt. */
static enum delivery_encrypt_result await_directory(const struct sessions_peer *peer,
						    const char **problem)
{
	if (peer->want_list && peer->not_cosigned)
		*problem = "not-cosigned";
	else if (peer->want_list && peer->no_recent_proof)
		*problem = "no-recent-proof";
	else if (peer->tries > 1 && peers_awaits_replay(peer))
		*problem = "restoring";
	else
		*problem = peer->tries > 1 ? "unavailable" : NULL;
	return DELIVERY_ENCRYPT_DEFERRED;
}

/* Without this limit, the server could hide the removal of a device for ever. */
static void require_recent_proof(struct session_manager *m, struct sessions_peer *peer)
{
	if (proof_has_expired(m, peer) && !(peer->flags & PEER_FLAG_UNPROVEN))
		peer->want_list = true;
	if (!(peer->flags & PEER_FLAG_STRANGER))
		transparency_renew(m, peer, ORIGIN_CONTACT);
}

/* Determines whether a message to this peer can be encrypted, must wait or is rejected. */
static enum delivery_encrypt_result check_recipient(struct session_manager *m,
						    struct sessions_peer *peer,
						    const struct client_entry *e,
						    const char **problem)
{
	if (peer->account == m->cfg.account &&
	    (!may_send_to_self(e->cls) || (peer->has_list && !peers_has_other_devices(m, peer)))) {
		*problem = "yourself";
		return DELIVERY_ENCRYPT_REJECTED;
	}
	if (e->cls == CLASS_RECEIPT && inbound_is_blocked(m, peer->account)) {
		*problem = "cancelled";
		return DELIVERY_ENCRYPT_REJECTED;
	}
	if (peer->flags & PEER_FLAG_ERASED) {
		transparency_renew(m, peer, ORIGIN_CONTACT);
		*problem = "unknown-recipient";
		return DELIVERY_ENCRYPT_REJECTED;
	}
	/* An account that had no devices when an earlier message was sent may have one by now. */
	if (peer->has_list && !peers_has_other_devices(m, peer) && !peer->want_list &&
	    e->id > peer->lookup_entry)
		sessions_lookup(m, peer->account);
	if (e->cls == CLASS_GROUP_KEY)
		groups_seek_list(m, peer);
	require_recent_proof(m, peer);
	if (peer->want_list) {
		peer->lookup_entry = max_u64(peer->lookup_entry, e->id);
		return await_directory(peer, problem);
	}
	if ((peer->flags & PEER_FLAG_UNPROVEN) && peer->recheck_proof) {
		sessions_lookup(m, peer->account);
		return DELIVERY_ENCRYPT_DEFERRED;
	}
	if (peer->flags & PEER_FLAG_UNPROVEN) {
		peer->recheck_proof = true;
		*problem = "unproven";
		return DELIVERY_ENCRYPT_REJECTED;
	}
	if (!peer->has_list && peer->not_found && clock_us(m->cfg.clock) < peer->reclaim_us) {
		*problem = "no-keys";
		return DELIVERY_ENCRYPT_REJECTED;
	}
	if (!peer->has_list) {
		sessions_lookup(m, peer->account);
		return DELIVERY_ENCRYPT_DEFERRED;
	}
	if (!peers_has_other_devices(m, peer)) {
		/* All listed devices were removed. Clear the mask so that the next message
		 * checks again. */
		peer->removed_mask = 0;
		*problem = "no-keys";
		return DELIVERY_ENCRYPT_REJECTED;
	}
	if (peers_awaits_review(peer)) {
		*problem = "identity-changed";
		return DELIVERY_ENCRYPT_REJECTED;
	}
	return DELIVERY_ENCRYPT_OK;
}

/* A message must reach at least one device. A device cannot request the account state that it has
 * missed, and has to wait for a snapshot, so state omits devices only after a while. */
static bool must_await_prekeys(const struct session_manager *m, const struct targets *t,
			       const struct sessions_peer *peer, const struct client_entry *e)
{
	if (!t->omitted.n || !peer->no_prekeys_mask || peer->claim_refused)
		return false;
	return !t->n || (e->cls == CLASS_STATE && peer->empty_claims <= STATE_PATIENCE_CLAIMS &&
			 sessions_now_ms(m) - e->composed_ms < STATE_PATIENCE_MS);
}

static enum delivery_encrypt_result encrypt_entry(struct session_manager *m,
						  const struct client_entry *e,
						  struct client_out_envelope *out,
						  const char **problem)
{
	struct sessions_peer *peer, *me = peers_find_or_add(m, m->cfg.account);
	enum delivery_encrypt_result result;
	struct targets *t;
	bool complete;

	if (key_log_awaits_backlog(m))
		return DELIVERY_ENCRYPT_DEFERRED;
	if (is_group_id(e->to))
		return groups_encrypt(m, e, out, problem);
	peer = peers_find_or_add(m, e->to);
	result = check_recipient(m, peer, e, problem);
	if (result != DELIVERY_ENCRYPT_OK)
		return result;
	/* A message that is meant to repair a session must travel in the new one. */
	if (e->automatic && sessions_renewal_pending(m, e->to))
		return DELIVERY_ENCRYPT_DEFERRED;
	if (!m->own->unlisted)
		require_recent_proof(m, me);
	if (me->want_list || m->own->reregistering)
		return await_directory(me, problem);
	if (m->own->primary &&
	    (m->own->replay_epoch ||
	     m->own->published_epoch < min_u64(m->own->mismatched_epoch, me->list.epoch)) &&
	    (peer == me || is_copied_to_own_devices(e->cls))) {
		*problem = m->own->tries > 1 ? "unavailable" : NULL;
		return DELIVERY_ENCRYPT_DEFERRED;
	}
	if (m->own->unlisted) {
		*problem = "not-linked";
		return DELIVERY_ENCRYPT_REJECTED;
	}
	t = xcalloc(1, sizeof *t);
	complete = add_targets(m, t, &t->omitted, peer, e->composed_ms);
	t->n_recipient = t->n;
	if (complete && !t->n && peer->claim_refused) {
		*problem = "unknown-recipient";
		result = DELIVERY_ENCRYPT_REJECTED;
	} else if (must_await_prekeys(m, t, peer, e)) {
		peer->awaits_prekeys = complete;
		*problem = "no-prekeys";
		result = DELIVERY_ENCRYPT_DEFERRED;
	} else if (!complete || (is_copied_to_own_devices(e->cls) && peer != me &&
				 !add_targets(m, t, &t->own_omitted, me, e->composed_ms))) {
		result = await_directory(complete ? me : peer, problem);
	} else if (encrypt_for_targets(m, t, e)) {
		*problem = "damaged";
		result = DELIVERY_ENCRYPT_REJECTED;
	} else {
		if (e->cls == CLASS_STATE && t->omitted.n)
			account_state_request_snapshot(m);
		memset(out, 0, sizeof *out);
		out->list_epoch = peer->list.epoch;
		out->own_list_epoch = me->list.epoch;
		/* An empty message needs a non-NULL body, because NULL means "no envelope". */
		out->body = m->ciphertext.len ? buf_bytes(&m->ciphertext) : bytes_of("", 0);
		out->keys = buf_bytes(&m->keys);
		out->own_keys = buf_bytes(&m->own_keys);
	}
	free_targets(t);
	return result;
}

/* The device that could return what a restore has lost may be gone. The restore's age guards
 * against a jump of the clock. */
static enum delivery_encrypt_result on_encrypt(struct delivery_cipher *c,
					       const struct client_entry *e,
					       struct client_out_envelope *out,
					       const char **problem)
{
	enum delivery_encrypt_result result = encrypt_entry(as_sessions(c), e, out, problem);

	if (result != DELIVERY_ENCRYPT_DEFERRED || !*problem ||
	    strcmp(*problem, "restoring") != 0 || key_log_restore_is_recent(as_sessions(c)) ||
	    sessions_now_ms(as_sessions(c)) < e->composed_ms + RESTORE_PATIENCE_MS)
		return result;
	*problem = "not-restored";
	return DELIVERY_ENCRYPT_REJECTED;
}

bool sessions_reach_device(struct session_manager *m, uint32_t device)
{
	struct sessions_peer *me = peers_find_or_add(m, m->cfg.account);
	struct targets *t = xcalloc(1, sizeof *t);
	bool reachable = false;

	if (!m->own->unlisted)
		require_recent_proof(m, me);
	if (!proof_has_expired(m, me))
		me->awaits_prekeys |= add_targets(m, t, &t->omitted, me, 0) && t->omitted.n;
	for (unsigned i = 0; i < t->n; i++)
		reachable |= t->remote[i].device == device;
	free_targets(t);
	return reachable;
}

bool sessions_lacks_prekeys(const struct session_manager *m, uint32_t device)
{
	const struct sessions_peer *me = peers_find(m, m->cfg.account);

	return me && me->no_prekeys_mask & peers_device_bit(me, device);
}

static void on_mismatch(struct delivery_cipher *c, const struct client_entry *e,
			const struct delivery_device_mismatch *mismatch)
{
	struct session_manager *m = as_sessions(c);
	struct sessions_peer *peer;
	unsigned i;

	if (is_group_id(e->to)) {
		groups_request_changes(groups_find_or_add(m, e->to));
		replay_on_mismatch(m, groups_find(m, e->to));
		return;
	}
	peer = peers_find_or_add(m, mismatch->own ? m->cfg.account : e->to);
	if (peer->account == m->cfg.account && m->own->primary)
		m->own->mismatched_epoch = peer->list.epoch;
	/* The envelope lacked a device, possibly one that was wrongly marked as removed. */
	if (!mismatch->n_stale)
		peer->removed_mask = 0;
	for (i = 0; i < mismatch->n_stale; i++)
		peer->removed_mask |= peers_device_bit(peer, mismatch->stale[i]);
	sessions_lookup(m, peer->account);
}

/* ---- decryption -------------------------------------------------------------------------- */

/* A history chunk reaches all devices of the account, but is addressed to only one. */
static bool history_is_for_this_device(const struct session_manager *m, const struct content *c)
{
	struct archive_header h;
	struct cursor cursor;

	return archive_open(&cursor, &h, c->data.data, c->data.len) == 0 &&
	       h.device == m->cfg.device;
}

void sessions_replay(struct session_manager *m, const struct client_record *r,
		     const struct content *c)
{
	if (c->kind == CONTENT_TIMER && !r->group)
		account_state_on_timer(m, r, c);
}

/* Handles protocol-internal content. Returns true if the application should not see it. */
static bool handle_control_message(struct session_manager *m, struct sessions_peer *peer,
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
		received_keys_add(m, envelope->record.from, envelope->record.device, &c->data);
		return true;
	}
	if (c->kind != CONTENT_RETRY || c->reason != CONTENT_NO_SENDER_KEY)
		return false;
	/* Only keys that the account has been sent before are resent, so this needs no consent. */
	inbound_add_auto_message(m, peer, AUTO_RESEND_KEYS);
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

static enum delivery_decrypt_result validate_content(struct session_manager *m,
						     struct sessions_peer *peer,
						     const struct devlist_device *d,
						     const struct delivery_in_envelope *envelope,
						     struct buf *content)
{
	struct delivery_in_envelope decrypted = *envelope;
	struct content c;

	if (!content_read(&c, &m->cfg.format, bytes_of(content->data, content->len)) ||
	    !matches_envelope(m, envelope, &c) || !content_fits_class(&c, envelope->record.cls) ||
	    (envelope->record.cls == CLASS_STATE && envelope->record.from != m->cfg.account))
		return sessions_on_invalid_content(m, envelope, content);
	if (c.kind != CONTENT_RESEND)
		return handle_control_message(m, peer, envelope, &c) ? DELIVERY_DECRYPT_SILENT :
								       DELIVERY_DECRYPT_OK;
	decrypted.record.body = buf_bytes(content);
	decrypted.key = d->identity;
	decrypted.key_len = sizeof d->identity;
	return groups_check_resend(m, &decrypted, &c);
}

/* The device's number may have passed to another identity while the message was deferred. */
static enum delivery_decrypt_result retry_resent(struct session_manager *m,
						 struct sessions_peer *peer,
						 const struct devlist_device *d,
						 const struct delivery_in_envelope *envelope,
						 struct buf *content)
{
	enum delivery_decrypt_result result;

	if (envelope->key_len != sizeof d->identity ||
	    memcmp(envelope->key, d->identity, sizeof d->identity) != 0)
		return DELIVERY_DECRYPT_SILENT;
	buf_put(content, envelope->record.body.data, envelope->record.body.len);
	result = validate_content(m, peer, d, envelope, content);
	if (result != DELIVERY_DECRYPT_OK)
		prim_wipe_buf(content);
	return result;
}

static enum delivery_decrypt_result decrypt_from_device(struct session_manager *m,
							struct sessions_peer *peer,
							const struct devlist_device *d,
							const struct delivery_in_envelope *envelope,
							struct buf *content)
{
	const struct client_record *r = &envelope->record;
	struct envelope_plaintext decrypted;
	enum delivery_decrypt_result result;
	struct session_set s;
	struct remote_device remote;
	struct err e;
	int rv;

	remote_device_from_list(&remote, peer->account, d);
	if (peers_load_sessions(m, peer->account, d->device, &s))
		session_set_init(&s);
	rv = envelope_decrypt(&m->own->self, &m->own->keyring, &remote, &s,
			      (enum e2ee_message_kind)envelope->kind, envelope->key,
			      envelope->key_len, r->body.data, r->body.len, sessions_now_ms(m),
			      &decrypted, &e);
	if (rv) {
		session_set_release(&s);
		if (rv != ERR_REPEATED && r->cls == CLASS_STATE && r->from == m->cfg.account)
			sessions_emit(m, SESSIONS_EV_STATE_UNREADABLE, r->from, NULL);
		if (rv != ERR_REPEATED)
			return sessions_on_unreadable(m, r, err_text(rv));
		m->counts.duplicates++;
		if (m->cfg.event)
			m->cfg.event(m->cfg.arg,
				     &(struct sessions_event){ .type = SESSIONS_EV_REPEATED,
							       .account = r->from,
							       .record = r });
		return DELIVERY_DECRYPT_SILENT;
	}
	peers_store_sessions(m, peer->account, d->device, &s);
	session_set_release(&s);
	if (decrypted.keyring_changed)
		sessions_store_keyring(m);
	if (decrypted.heartbeat && sessions_may_respond(m, r))
		inbound_add_auto_message(m, peer, AUTO_HEARTBEAT);
	m->counts.decrypted++;
	if (decrypted.empty && r->cls != CLASS_MESSAGE)
		return DELIVERY_DECRYPT_SILENT;
	result = validate_content(m, peer, d, envelope, &decrypted.content);
	if (result == DELIVERY_DECRYPT_OK)
		*content = decrypted.content;
	else
		prim_wipe_buf(&decrypted.content);
	return result;
}

/* The sender omits a listed device that has no prekeys. A device that was linked later is not meant
 * to get the message, but one that was restored from a backup stands in for the lost device. */
static enum delivery_decrypt_result handle_missing_key(struct session_manager *m,
						       const struct delivery_in_envelope *envelope)
{
	uint32_t first_epoch = m->own->first_epoch;

	if (m->own->recovered_s || (first_epoch && envelope->list_epoch >= first_epoch))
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
	const struct sessions_peer *peer = peers_find(m, r->from);
	enum delivery_decrypt_result result;

	/* A stranger can be forgotten while its resent message waits for a group. */
	if (!m->deferred->retrying || !peer) {
		result = deferred_keep(m, envelope, 0);
		if (result == DELIVERY_DECRYPT_DEFERRED)
			inbound_lookup(m, r->from, inbound_origin(m, r));
		return result;
	}
	/* The envelope arrived during the lookup, so its device may be newer than the list. */
	if (peer->list_outdated && r->n > peer->looked_up_n)
		return deferred_keep(m, envelope, 0);
	/* The list may well have the device. A valid proof or a reset ends this wait. */
	if (peer->flags & PEER_FLAG_UNPROVEN)
		return deferred_keep(m, envelope, 0);
	/* Erasing an account deletes its device lists, without which nothing proves the sender. */
	if (peer->not_found || removals_after_erasure(m, peer))
		return sessions_report_unreadable(m, SESSIONS_EV_SENDER_GONE, r, NULL);
	return sessions_on_unreadable(m, r, "its device is not on the sender's device list");
}

static enum delivery_decrypt_result decrypt_pairwise(struct session_manager *m,
						     const struct delivery_in_envelope *envelope,
						     struct buf *content, uint64_t *tag)
{
	const struct client_record *r = &envelope->record;
	struct sessions_peer *peer = peers_find(m, r->from);
	const struct devlist_device *d = removals_current_device(peer, r->device);

	if (envelope->kind == 0)
		return handle_missing_key(m, envelope);
	if (!d || removals_after_erasure(m, peer))
		return handle_unknown_device(m, envelope);
	peers_touch(m, r->from, inbound_origin(m, r));
	*tag = sessions_identity_tag(peer->list.fingerprint);
	return envelope->resent_group ? retry_resent(m, peer, d, envelope, content) :
					decrypt_from_device(m, peer, d, envelope, content);
}

/* A stranger causes no lookups beyond the one that its message needs. */
static void check_sender_in_key_log(struct session_manager *m, const struct client_record *r,
				    const struct buf *content)
{
	struct sessions_peer *peer = peers_find(m, r->from);
	enum origin origin = inbound_origin(m, r);
	struct content c;

	if (!peer || origin == ORIGIN_STRANGER)
		return;
	transparency_renew(m, peer, origin);
	if (content_read(&c, &m->cfg.format, buf_bytes(content)))
		transparency_on_gossip(m, peer, r, &c, origin);
}

static enum delivery_decrypt_result on_decrypt(struct delivery_cipher *c,
					       const struct delivery_in_envelope *envelope,
					       struct buf *content, uint64_t *identity)
{
	struct session_manager *m = as_sessions(c);
	enum delivery_decrypt_result result;
	uint64_t tag = 0;

	/* The inbox also contains the copies that this device sent to the other devices. */
	if (envelope->record.from == m->cfg.account && envelope->record.device == m->cfg.device)
		return DELIVERY_DECRYPT_SILENT;
	result = envelope->record.group ? groups_decrypt(m, envelope, content, &tag) :
					  decrypt_pairwise(m, envelope, content, &tag);
	*identity = result == DELIVERY_DECRYPT_OK ? tag : 0;
	if (result == DELIVERY_DECRYPT_OK)
		check_sender_in_key_log(m, &envelope->record, content);
	if (m->deferred->retrying && result != DELIVERY_DECRYPT_DEFERRED)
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
