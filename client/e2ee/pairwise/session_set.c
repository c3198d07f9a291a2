/* Selects among the sessions with one remote device (Sesame). See session_set.h. */
#include "base/cursor.h"
#include "client/e2ee/pairwise/session_set.h"

#define DAY_MS KEYRING_DAY_MS

void session_set_init(struct session_set *s)
{
	memset(s, 0, sizeof *s);
}

void session_set_release(struct session_set *s)
{
	while (s->n > 0)
		e2ee_session_free(s->list[--s->n]);
	session_set_init(s);
}

/* ---- the active session ------------------------------------------------------------------ */

static void add_active(struct session_set *s, struct e2ee_session *session)
{
	if (s->n == 1 + SESSION_ARCHIVED)
		e2ee_session_free(s->list[--s->n]);
	memmove(s->list + 1, s->list, s->n * sizeof *s->list);
	s->list[0] = session;
	s->n++;
}

static void make_active(struct session_set *s, unsigned index)
{
	struct e2ee_session *active = s->list[index];

	memmove(s->list + 1, s->list, index * sizeof *s->list);
	s->list[0] = active;
}

/* ---- initiating a session ---------------------------------------------------------------- */

static bool is_older_than(uint64_t created_ms, uint64_t now_ms, unsigned days)
{
	return now_ms > created_ms && now_ms - created_ms > days * DAY_MS;
}

enum session_set_status session_set_status(const struct session_set *s,
					   const struct device_identity *self,
					   const struct remote_device *peer, uint64_t now_ms)
{
	const struct e2ee_session *a = s->list[0];

	if (s->n == 0 || !e2ee_session_matches_peer(a, peer) ||
	    a->suite < suite_negotiate(self->suites, peer->suites) ||
	    (!a->confirmed && is_older_than(a->created_ms, now_ms, SESSION_UNCONFIRMED_DAYS)))
		return SESSION_NONE;
	if (is_older_than(a->created_ms, now_ms, SESSION_RENEW_DAYS) ||
	    a->sent >= SESSION_RENEW_MESSAGES)
		return SESSION_STALE;
	return SESSION_READY;
}

static int check_bundle(const struct device_identity *self, const struct remote_device *peer,
			const struct prekey_bundle *b)
{
	enum suite suite = suite_negotiate(self->suites, peer->suites);

	if (b->device != peer->device || memcmp(b->identity, peer->ik, PRIM_KEY) != 0)
		return ERR_IDENTITY;
	if (suite == 0 || b->signed_key.suite != suite)
		return ERR_DOWNGRADE;
	if (!prekey_signed_verify(&b->signed_key, peer->ik) ||
	    (b->has_kem && !prekey_kem_verify(&b->kem, peer->ik)))
		return ERR_SIGNATURE;
	return b->has_kem == (suite == SUITE_HYBRID) ? 0 : ERR_INVALID;
}

int session_set_initiate(struct session_set *s, const struct device_identity *self,
			 const struct remote_device *peer, const struct prekey_bundle *b,
			 uint64_t now_ms, struct rand *rand, struct err *e)
{
	int rv = check_bundle(self, peer, b);
	struct e2ee_session *session = rv ? NULL :
					    e2ee_session_initiate(self, peer, b, now_ms, rand);

	if (!session)
		return err_set(e, rv ? rv : ERR_INVALID,
			       "cannot start a session with the prekeys of device %u: %s",
			       peer->device, err_text(rv ? rv : ERR_INVALID));
	add_active(s, session);
	return 0;
}

/* ---- decryption -------------------------------------------------------------------------- */

/* The input and outputs of a trial decryption. */
struct attempt {
	const void *in;
	size_t len;
	uint8_t *out;
	size_t *out_len;
	struct session_set_update *update;
};

static int try_session(const struct e2ee_session *s, const struct attempt *a)
{
	return ratchet_try_decrypt(&s->ratchet, s->ad, handshake_ad_len(s->suite), a->in, a->len,
				   a->out, a->out_len, &a->update->ratchet);
}

/* An OMEMOAuthenticatedMessage does not identify its session. A known ratchet key does.
 * Otherwise the message may start a new chain in any session, so each is tried until the MAC
 * verifies. */
static int try_all_sessions(const struct session_set *s, enum suite suite,
			    const struct remote_device *peer, const struct attempt *a)
{
	struct omemo_authenticated authenticated;
	struct omemo_message m;
	int rv, worst = ERR_NO_SESSION;
	unsigned i;

	if (omemo_decode_authenticated(&authenticated, a->in, a->len) ||
	    omemo_decode_message(&m, authenticated.message, authenticated.message_len))
		return ERR_FORMAT;
	for (i = 0; i < s->n; i++)
		if (s->list[i]->suite == suite && e2ee_session_matches_peer(s->list[i], peer) &&
		    ratchet_has_chain(&s->list[i]->ratchet, m.dh_pub)) {
			a->update->index = i;
			return try_session(s->list[i], a);
		}
	for (i = 0; i < s->n; i++) {
		if (s->list[i]->suite != suite || !e2ee_session_matches_peer(s->list[i], peer))
			continue;
		a->update->index = i;
		rv = try_session(s->list[i], a);
		if (rv == 0 || rv == ERR_FORMAT)
			return rv;
		if (worst != ERR_TOO_LARGE)
			worst = rv;
	}
	return worst;
}

static int accept_key_exchange(enum suite suite, const struct device_identity *self,
			       const struct keyring *keyring, const struct remote_device *peer,
			       const struct omemo_key_exchange *x, uint64_t now_ms,
			       const struct attempt *a)
{
	struct session_set_update *update = a->update;
	int rv;

	if (suite < suite_negotiate(self->suites, peer->suites))
		return ERR_DOWNGRADE;
	rv = e2ee_session_respond(&update->new_session, suite, self, peer, keyring, x, now_ms);
	if (rv)
		return rv;
	prim_derive(update->handshake.id, sizeof update->handshake.id,
		    update->new_session->ratchet.root_key, PRIM_KEY, "Quipu handshake ID");
	/* The message is a replay, or has arrived after its session was evicted. */
	if (keyring_is_replay(keyring, update->handshake.id))
		return ERR_NO_SESSION;
	update->handshake.suite = (uint8_t)suite;
	update->handshake.spk_id = x->spk_id;
	update->handshake.opk_id = x->pk_id;
	update->handshake.kem_id = x->kem_id;
	return try_session(update->new_session, a);
}

static int try_key_exchange(const struct session_set *s, enum suite suite,
			    const struct device_identity *self, const struct keyring *keyring,
			    const struct remote_device *peer, uint64_t now_ms, struct attempt *a)
{
	struct omemo_key_exchange x;
	unsigned i;

	if (omemo_decode_key_exchange(&x, a->in, a->len, suite == SUITE_HYBRID) ||
	    !prim_dh_canonical(x.ek))
		return ERR_FORMAT;
	if (memcmp(x.ik, peer->ik, PRIM_KEY) != 0)
		return ERR_IDENTITY;
	a->in = x.message;
	a->len = x.message_len;
	for (i = 0; i < s->n; i++) { /* a repeated key exchange reuses its session */
		const struct e2ee_session *existing = s->list[i];

		if (existing->suite == suite && !existing->initiator &&
		    e2ee_session_matches_peer(existing, peer) &&
		    memcmp(existing->ek, x.ek, PRIM_KEY) == 0) {
			a->update->index = i;
			return try_session(existing, a);
		}
	}
	return accept_key_exchange(suite, self, keyring, peer, &x, now_ms, a);
}

static const char *decrypt_error_text(int rv)
{
	return rv == ERR_NO_SESSION ? "no matching session" : err_text(rv);
}

/* Returns true for the first message of a chain that reaches the heartbeat threshold. */
static bool needs_heartbeat(const struct ratchet *r, const struct ratchet_update *update)
{
	return update->skipped < 0 && update->n >= SESSION_HEARTBEAT &&
	       (update->chain < 0 || r->chains[update->chain].n <= SESSION_HEARTBEAT);
}

int session_set_try_decrypt(const struct session_set *s, const struct device_identity *self,
			    const struct keyring *keyring, const struct remote_device *peer,
			    enum e2ee_message_kind kind, const void *in, size_t len,
			    uint64_t now_ms, uint8_t *out, size_t *out_len,
			    struct session_set_update *update, struct err *e)
{
	struct attempt a = { NULL, 0, out, out_len, update };
	enum suite suite = len ? *(const uint8_t *)in : 0;
	const struct e2ee_session *used;
	int rv;

	memset(update, 0, sizeof *update);
	*out_len = 0;
	if (len) {
		a.in = (const uint8_t *)in + 1;
		a.len = len - 1;
	}
	if (suite == 0)
		rv = ERR_FORMAT;
	else if (suite > SUITE_HYBRID || !(self->suites & 1u << suite))
		rv = ERR_VERSION;
	else if (kind == E2EE_KEY_EXCHANGE)
		rv = try_key_exchange(s, suite, self, keyring, peer, now_ms, &a);
	else if (kind == E2EE_RATCHET_MESSAGE)
		rv = try_all_sessions(s, suite, peer, &a);
	else
		rv = ERR_FORMAT;
	if (rv) {
		session_set_abort(update);
		return err_set(e, rv, "cannot decrypt message from device %u: %s", peer->device,
			       decrypt_error_text(rv));
	}
	used = update->new_session ? update->new_session : s->list[update->index];
	update->heartbeat = needs_heartbeat(&used->ratchet, &update->ratchet);
	return 0;
}

bool session_set_commit(struct session_set *s, struct keyring *keyring,
			struct session_set_update *update)
{
	bool is_new = update->new_session != NULL;

	if (is_new) {
		add_active(s, update->new_session);
		keyring_record_handshake(keyring, &update->handshake);
	} else {
		make_active(s, update->index);
	}
	ratchet_commit(&s->list[0]->ratchet, &update->ratchet);
	if (!s->list[0]->confirmed) {
		s->list[0]->confirmed = true;
		prim_wipe(s->list[0]->kem_ct, PRIM_KEM_CT);
	}
	update->new_session = NULL;
	return is_new;
}

void session_set_abort(struct session_set_update *update)
{
	e2ee_session_free(update->new_session);
	prim_wipe(update, sizeof *update);
}

/* ---- serialization ----------------------------------------------------------------------- */

enum { VERSION = 1 };

void session_set_encode(const struct session_set *s, struct buf *out)
{
	size_t size = 2;
	unsigned i;

	for (i = 0; i < s->n; i++)
		size += e2ee_session_size_max(s->list[i]);
	buf_reserve(out, size); /* reallocation would leave keys in freed memory */
	buf_u8(out, VERSION);
	buf_u8(out, (uint8_t)s->n);
	for (i = 0; i < s->n; i++)
		e2ee_session_encode(s->list[i], out);
}

int session_set_decode(struct session_set *s, const void *in, size_t len, struct err *e)
{
	struct cursor c = cursor_of(in, len);
	uint8_t version = cursor_u8(&c);
	unsigned n = cursor_u8(&c);

	session_set_init(s);
	if (!c.bad && version != VERSION)
		return err_set(e, ERR_VERSION,
			       "cannot load encryption sessions: unsupported version %u", version);
	if (n > 1 + SESSION_ARCHIVED)
		c.bad = true;
	for (; n > 0 && !c.bad; n--) {
		struct e2ee_session *session = e2ee_session_decode(&c);

		if (session)
			s->list[s->n++] = session;
		else
			c.bad = true;
	}
	if (cursor_done(&c))
		return 0;
	session_set_release(s);
	return err_set(e, ERR_FORMAT, "cannot load encryption sessions: the data is corrupt");
}
