/* Creates, encrypts with and serializes one pairwise Double Ratchet session. See session.h. */
#include "base/alloc.h"
#include "client/e2ee/pairwise/session.h"

#include <stdlib.h>

static struct e2ee_session *alloc_session(const struct handshake *h, enum suite suite,
					  uint64_t now_ms)
{
	struct e2ee_session *s = xcalloc(1, sizeof *s);

	s->suite = suite;
	s->created_ms = now_ms;
	memcpy(s->ek, h->ek, PRIM_KEY);
	memcpy(s->ad, h->ad, sizeof s->ad);
	return s;
}

struct e2ee_session *e2ee_session_initiate(const struct device_identity *self,
					   const struct remote_device *peer,
					   const struct prekey_bundle *b, uint64_t now_ms,
					   struct rand *rand)
{
	struct handshake_public keys = { b->signed_key.key,
					 b->has_one_time ? b->one_time.key : NULL,
					 b->has_kem ? b->kem.key : NULL };
	struct e2ee_session *s;
	struct handshake h;

	if (handshake_initiate(&h, b->signed_key.suite, self, peer, &keys, rand))
		return NULL;
	s = alloc_session(&h, b->signed_key.suite, now_ms);
	s->initiator = true;
	s->spk_id = b->signed_key.id;
	s->opk_id = b->has_one_time ? b->one_time.id : 0;
	s->kem_id = b->has_kem ? b->kem.id : 0;
	memcpy(s->kem_ct, h.kem_ct, PRIM_KEM_CT);
	ratchet_init_initiator(&s->ratchet, h.secret, keys.spk);
	handshake_release(&h);
	return s;
}

/* Returns the private prekey with this ID, or NULL. */
static const uint8_t *find_private_prekey(const struct keyring *keyring, enum keyring_kind kind,
					  uint32_t id)
{
	const struct keyring_key *k = id ? keyring_find(keyring, kind, id) : NULL;

	return k ? k->secret : NULL;
}

int e2ee_session_respond(struct e2ee_session **session, enum suite suite,
			 const struct device_identity *self, const struct remote_device *peer,
			 const struct keyring *keyring, const struct omemo_key_exchange *x,
			 uint64_t now_ms)
{
	struct handshake_secret keys = { .ek = x->ek, .kem_ct = x->kem_ct };
	uint8_t spk[PRIM_KEY];
	struct e2ee_session *s;
	struct handshake h;
	int rv;

	*session = NULL;
	keys.spk = find_private_prekey(keyring, (enum keyring_kind)suite, x->spk_id);
	keys.opk = find_private_prekey(keyring, KEYRING_ONE_TIME, x->pk_id);
	keys.kem_seed = find_private_prekey(keyring, KEYRING_KEM_ONE_TIME, x->kem_id);
	if (!keys.kem_seed)
		keys.kem_seed = find_private_prekey(keyring, KEYRING_KEM_LAST_RESORT, x->kem_id);
	if (!keys.spk || (x->pk_id && !keys.opk) || (x->kem_ct && !keys.kem_seed))
		return ERR_PREKEY;
	rv = handshake_respond(&h, suite, self, peer, &keys);
	if (rv)
		return rv;
	s = alloc_session(&h, suite, now_ms);
	s->confirmed = true;
	prim_dh_public(spk, keys.spk);
	ratchet_init_responder(&s->ratchet, h.secret, spk, keys.spk);
	handshake_release(&h);
	*session = s;
	return 0;
}

void e2ee_session_free(struct e2ee_session *s)
{
	if (!s)
		return;
	ratchet_release(&s->ratchet);
	prim_wipe(s, sizeof *s);
	free(s);
}

/* Returns the initiator's or the responder's identity key within the associated data. */
static const uint8_t *identity_key_in_ad(const struct e2ee_session *s, bool initiator)
{
	if (s->suite == SUITE_CLASSIC)
		return s->ad + (initiator ? 0 : PRIM_KEY);
	return s->ad + 1 + (initiator ? 0 : PRIM_KEY + 8 + 4);
}

bool e2ee_session_matches_peer(const struct e2ee_session *s, const struct remote_device *peer)
{
	return memcmp(identity_key_in_ad(s, !s->initiator), peer->ik, PRIM_KEY) == 0;
}

enum e2ee_message_kind e2ee_session_encrypt(struct e2ee_session *s, const void *in, size_t len,
					    struct buf *out)
{
	struct omemo_key_exchange x = { s->opk_id, s->spk_id, identity_key_in_ad(s, true),
					s->ek,	   NULL,      0,
					s->kem_id, NULL };
	struct buf message = BUF_INIT;

	buf_u8(out, (uint8_t)s->suite);
	s->sent++;
	if (s->confirmed) {
		ratchet_encrypt(&s->ratchet, s->ad, handshake_ad_len(s->suite), in, len, out);
		return E2EE_RATCHET_MESSAGE;
	}
	ratchet_encrypt(&s->ratchet, s->ad, handshake_ad_len(s->suite), in, len, &message);
	x.message = message.data;
	x.message_len = message.len;
	if (s->suite == SUITE_HYBRID)
		x.kem_ct = s->kem_ct;
	omemo_encode_key_exchange(out, &x);
	buf_release(&message);
	return E2EE_KEY_EXCHANGE;
}

/* ---- serialization ----------------------------------------------------------------------- */

enum { INITIATOR = 1, CONFIRMED = 2 };

size_t e2ee_session_size_max(const struct e2ee_session *s)
{
	return 2 + 10 + 5 + PRIM_KEY + HANDSHAKE_AD_MAX + 15 + PRIM_KEM_CT +
	       ratchet_size_max(&s->ratchet);
}

void e2ee_session_encode(const struct e2ee_session *s, struct buf *out)
{
	buf_u8(out, (uint8_t)s->suite);
	buf_u8(out, (uint8_t)((s->initiator ? INITIATOR : 0) | (s->confirmed ? CONFIRMED : 0)));
	buf_varint(out, s->created_ms);
	buf_varint(out, s->sent);
	buf_put(out, s->ek, PRIM_KEY);
	buf_put(out, s->ad, handshake_ad_len(s->suite));
	if (!s->confirmed) {
		buf_varint(out, s->spk_id);
		buf_varint(out, s->opk_id);
		buf_varint(out, s->kem_id);
		if (s->suite == SUITE_HYBRID)
			buf_put(out, s->kem_ct, PRIM_KEM_CT);
	}
	ratchet_encode(&s->ratchet, out);
}

struct e2ee_session *e2ee_session_decode(struct cursor *c)
{
	struct e2ee_session *s = xcalloc(1, sizeof *s);
	uint8_t flags;

	s->suite = cursor_u8(c);
	flags = cursor_u8(c);
	s->initiator = flags & INITIATOR;
	s->confirmed = flags & CONFIRMED;
	if ((s->suite != SUITE_CLASSIC && s->suite != SUITE_HYBRID) || flags == 0 ||
	    flags & ~(INITIATOR | CONFIRMED))
		c->bad = true;
	s->created_ms = cursor_varint(c);
	s->sent = cursor_varint32(c);
	cursor_copy(c, s->ek, PRIM_KEY);
	cursor_copy(c, s->ad, handshake_ad_len(s->suite));
	if (!s->confirmed) {
		s->spk_id = cursor_varint32(c);
		s->opk_id = cursor_varint32(c);
		s->kem_id = cursor_varint32(c);
		if (s->suite == SUITE_HYBRID)
			cursor_copy(c, s->kem_ct, PRIM_KEM_CT);
	}
	if (c->bad || ratchet_decode(&s->ratchet, c)) {
		e2ee_session_free(s);
		return NULL;
	}
	return s;
}
