/* The Double Ratchet algorithm with the parameters of OMEMO 2. See ratchet.h. */
#include "base/alloc.h"
#include "base/assert.h"
#include "client/e2ee/pairwise/omemo.h"
#include "client/e2ee/pairwise/ratchet.h"

#include <stdlib.h>

static bool same_public_key(const uint8_t *a, const uint8_t *b)
{
	return memcmp(a, b, PRIM_KEY) == 0;
}

void ratchet_init_initiator(struct ratchet *r, const uint8_t secret[PRIM_KEY],
			    const uint8_t spk[PRIM_KEY])
{
	memset(r, 0, sizeof *r);
	memcpy(r->root_key, secret, PRIM_KEY);
	memcpy(r->remote_pk, spk, PRIM_KEY);
	r->dh_step_pending = true;
}

void ratchet_init_responder(struct ratchet *r, const uint8_t secret[PRIM_KEY],
			    const uint8_t spk[PRIM_KEY], const uint8_t spk_sk[PRIM_KEY])
{
	memset(r, 0, sizeof *r);
	memcpy(r->root_key, secret, PRIM_KEY);
	memcpy(r->pk, spk, PRIM_KEY);
	memcpy(r->sk, spk_sk, PRIM_KEY);
}

void ratchet_release(struct ratchet *r)
{
	prim_wipe(r->skipped, r->cap_skipped * sizeof *r->skipped);
	free(r->skipped);
	prim_wipe(r, sizeof *r);
}

/* ---- key derivation ---------------------------------------------------------------------- */

/* KDF_RK: derives the next root key and a chain key from the root key and a DH output. */
static void kdf_rk(uint8_t next[PRIM_KEY], uint8_t chain[PRIM_KEY], const uint8_t root[PRIM_KEY],
		   const uint8_t dh[PRIM_KEY])
{
	static const char info[] = "OMEMO Root Chain";
	uint8_t out[2 * PRIM_KEY];

	AZ(prim_hkdf(out, sizeof out, root, PRIM_KEY, dh, PRIM_KEY, info, sizeof info - 1));
	memcpy(next, out, PRIM_KEY);
	memcpy(chain, out + PRIM_KEY, PRIM_KEY);
	prim_wipe(out, sizeof out);
}

/* KDF_CK: derives the message key, unless `message` is NULL, and advances the chain key. */
static void kdf_ck(uint8_t chain[PRIM_KEY], uint8_t message[PRIM_KEY])
{
	static const uint8_t one = 1, two = 2;

	if (message)
		prim_hmac(message, chain, PRIM_KEY, &(struct hash_part){ &one, 1 }, 1);
	prim_hmac(chain, chain, PRIM_KEY, &(struct hash_part){ &two, 1 }, 1);
}

/* The keys of one message. */
struct message_keys {
	uint8_t cipher[PRIM_KEY], mac[PRIM_KEY], iv[PRIM_IV];
};
static_assert(sizeof(struct message_keys) == 80,
	      "HKDF output must map onto the struct without padding");

static void expand_message_key(struct message_keys *m, const uint8_t key[PRIM_KEY])
{
	prim_derive((uint8_t *)m, sizeof *m, key, PRIM_KEY, "OMEMO Message Key Material");
}

/* ---- sending */

int ratchet_prepare_send(struct ratchet *r, struct rand *rand)
{
	uint8_t sk[PRIM_KEY], pk[PRIM_KEY], dh[PRIM_KEY];
	int rv;

	if (!r->dh_step_pending)
		return 0;
	prim_dh_keypair(pk, sk, rand);
	rv = prim_dh(dh, sk, r->remote_pk);
	if (rv == 0) {
		kdf_rk(r->root_key, r->send_chain_key, r->root_key, dh);
		memcpy(r->pk, pk, PRIM_KEY);
		memcpy(r->sk, sk, PRIM_KEY);
		r->pn = r->send_n;
		r->send_n = 0;
		r->dh_step_pending = false;
	}
	prim_wipe(sk, sizeof sk);
	prim_wipe(dh, sizeof dh);
	return rv ? ERR_CORRUPT : 0;
}

void ratchet_encrypt(struct ratchet *r, const void *ad, size_t ad_len, const void *in, size_t len,
		     struct buf *out)
{
	uint8_t key[PRIM_KEY], ciphertext[RATCHET_PLAINTEXT_MAX + PRIM_AES_BLOCK], mac[PRIM_MAC];
	struct omemo_message m = { r->send_n, r->pn, r->pk, ciphertext, prim_cbc_len(len) };
	struct message_keys keys;
	struct buf message = BUF_INIT;

	AZ(r->dh_step_pending);
	AN(len <= RATCHET_PLAINTEXT_MAX);
	kdf_ck(r->send_chain_key, key);
	r->send_n++;
	expand_message_key(&keys, key);
	prim_cbc_encrypt(ciphertext, keys.cipher, keys.iv, in, len);
	omemo_encode_message(&message, &m);
	prim_mac(mac, keys.mac,
		 (struct hash_part[]){ { ad, ad_len }, { message.data, message.len } }, 2);
	omemo_encode_authenticated(out,
				   &(struct omemo_authenticated){ mac, message.data, message.len });
	buf_release(&message);
	prim_wipe(key, sizeof key);
	prim_wipe(&keys, sizeof keys);
}

/* ---- receiving: trial decryption --------------------------------------------------------- */

/* Returns the index in chains[], or -1. */
static int find_chain(const struct ratchet *r, const uint8_t pk[PRIM_KEY])
{
	unsigned i;

	for (i = 0; i < r->n_chains; i++)
		if (same_public_key(r->chains[i].pk, pk))
			return (int)i;
	return -1;
}

bool ratchet_has_chain(const struct ratchet *r, const uint8_t pk[PRIM_KEY])
{
	return find_chain(r, pk) >= 0;
}

static int find_skipped(const struct ratchet *r, const uint8_t *pk, uint32_t n)
{
	unsigned i;

	for (i = r->n_skipped; i-- > 0;)
		if (r->skipped[i].n == n && same_public_key(r->skipped[i].pk, pk))
			return (int)i;
	return -1;
}

/* Derives the key of message n from `start_key`, the chain key of message `index`. */
static int derive_message_key(const uint8_t *start_key, uint32_t index, uint32_t n,
			      uint8_t key[PRIM_KEY])
{
	uint8_t chain[PRIM_KEY];

	if (n - index > RATCHET_MAX_SKIP)
		return ERR_TOO_LARGE;
	memcpy(chain, start_key, PRIM_KEY);
	for (; index < n; index++)
		kdf_ck(chain, NULL);
	kdf_ck(chain, key);
	prim_wipe(chain, sizeof chain);
	return 0;
}

static int key_from_existing_chain(const struct ratchet *r, const struct omemo_message *m,
				   struct ratchet_update *update, uint8_t key[PRIM_KEY])
{
	const struct ratchet_chain *c = &r->chains[update->chain];

	if (m->n < c->n) {
		update->skipped = find_skipped(r, m->dh_pub, m->n);
		if (update->skipped < 0)
			return ERR_REPEATED;
		memcpy(key, r->skipped[update->skipped].key, PRIM_KEY);
		return 0;
	}
	/* The sender declared the length of a closed chain, so a later number is forged. */
	return c->closed ? ERR_CHECKSUM : derive_message_key(c->key, c->n, m->n, key);
}

static int key_from_new_chain(const struct ratchet *r, const struct omemo_message *m,
			      struct ratchet_update *update, uint8_t key[PRIM_KEY])
{
	uint8_t dh[PRIM_KEY];
	int rv;

	/* The remote device starts a new chain only in response to a new local ratchet key, and
	 * that key has not been generated yet. */
	if (r->dh_step_pending)
		return ERR_CHECKSUM;
	if (r->n_chains && m->pn > r->chains[0].n && m->pn - r->chains[0].n > RATCHET_MAX_SKIP)
		return ERR_TOO_LARGE;
	if (prim_dh(dh, r->sk, m->dh_pub))
		return ERR_FORMAT;
	kdf_rk(update->root_key, update->chain_key, r->root_key, dh);
	rv = derive_message_key(update->chain_key, 0, m->n, key);
	prim_wipe(dh, sizeof dh);
	return rv;
}

static int verify_and_decrypt(const uint8_t key[PRIM_KEY], const void *ad, size_t ad_len,
			      const struct omemo_authenticated *auth, const struct omemo_message *m,
			      uint8_t *out, size_t *out_len)
{
	uint8_t mac[PRIM_MAC];
	struct message_keys keys;
	int rv = ERR_CHECKSUM;

	expand_message_key(&keys, key);
	prim_mac(mac, keys.mac,
		 (struct hash_part[]){ { ad, ad_len }, { auth->message, auth->message_len } }, 2);
	if (prim_equal(mac, auth->mac, PRIM_MAC))
		rv = prim_cbc_decrypt(out, out_len, keys.cipher, keys.iv, m->ciphertext,
				      m->ciphertext_len);
	prim_wipe(&keys, sizeof keys);
	return rv;
}

int ratchet_try_decrypt(const struct ratchet *r, const void *ad, size_t ad_len, const void *in,
			size_t len, uint8_t *out, size_t *out_len, struct ratchet_update *update)
{
	uint8_t key[PRIM_KEY];
	struct omemo_authenticated auth;
	struct omemo_message m;
	int rv;

	*out_len = 0;
	memset(update, 0, sizeof *update);
	update->skipped = -1;
	if (omemo_decode_authenticated(&auth, in, len) ||
	    omemo_decode_message(&m, auth.message, auth.message_len) ||
	    m.ciphertext_len > RATCHET_PLAINTEXT_MAX + PRIM_AES_BLOCK)
		return ERR_FORMAT;
	memcpy(update->pk, m.dh_pub, PRIM_KEY);
	update->n = m.n;
	update->pn = m.pn;
	update->chain = find_chain(r, m.dh_pub);
	rv = update->chain < 0 ? key_from_new_chain(r, &m, update, key) :
				 key_from_existing_chain(r, &m, update, key);
	if (rv == 0)
		rv = verify_and_decrypt(key, ad, ad_len, &auth, &m, out, out_len);
	prim_wipe(key, sizeof key);
	if (rv)
		prim_wipe(update, sizeof *update);
	return rv;
}

/* ---- receiving: committing the update ---------------------------------------------------- */

static void remove_skipped(struct ratchet *r, unsigned i)
{
	r->n_skipped--;
	memmove(r->skipped + i, r->skipped + i + 1, (r->n_skipped - i) * sizeof *r->skipped);
	prim_wipe(r->skipped + r->n_skipped, sizeof *r->skipped);
}

/* Grows the array by copying, because realloc() would leave keys in freed memory. */
static void reserve_skipped(struct ratchet *r, unsigned extra)
{
	struct ratchet_skipped_key *old = r->skipped;
	unsigned needed = r->n_skipped + extra, cap = needed < 8 ? 8 : needed + needed / 2;

	if (needed <= r->cap_skipped)
		return;
	if (cap > RATCHET_SKIPPED_MAX)
		cap = RATCHET_SKIPPED_MAX;
	r->skipped = xcalloc(cap, sizeof *r->skipped);
	if (old) {
		memcpy(r->skipped, old, r->n_skipped * sizeof *old);
		prim_wipe(old, r->cap_skipped * sizeof *old);
		free(old);
	}
	r->cap_skipped = cap;
}

static void evict_and_reserve_skipped(struct ratchet *r, unsigned extra)
{
	unsigned excess;

	AN(extra <= RATCHET_SKIPPED_MAX);
	if (r->n_skipped + extra > RATCHET_SKIPPED_MAX) {
		excess = r->n_skipped + extra - RATCHET_SKIPPED_MAX;
		memmove(r->skipped, r->skipped + excess,
			(r->n_skipped - excess) * sizeof *r->skipped);
		r->n_skipped -= excess;
		prim_wipe(r->skipped + r->n_skipped, excess * sizeof *r->skipped);
	}
	reserve_skipped(r, extra);
}

/* SkipMessageKeys: advances a chain to message n and stores the intermediate message keys. */
static void skip_message_keys(struct ratchet *r, struct ratchet_chain *c, uint32_t n)
{
	if (n <= c->n)
		return;
	evict_and_reserve_skipped(r, n - c->n);
	for (; c->n < n; c->n++) {
		struct ratchet_skipped_key *k = &r->skipped[r->n_skipped++];

		memcpy(k->pk, c->pk, PRIM_KEY);
		k->n = c->n;
		kdf_ck(c->key, k->key);
	}
}

static void drop_oldest_chain(struct ratchet *r)
{
	struct ratchet_chain *c = &r->chains[--r->n_chains];
	unsigned i, remaining = 0;

	for (i = 0; i < r->n_skipped; i++)
		if (!same_public_key(r->skipped[i].pk, c->pk))
			r->skipped[remaining++] = r->skipped[i];
	if (remaining < r->n_skipped)
		prim_wipe(r->skipped + remaining, (r->n_skipped - remaining) * sizeof *r->skipped);
	r->n_skipped = remaining;
	prim_wipe(c, sizeof *c);
}

static void begin_chain(struct ratchet *r, const struct ratchet_update *update)
{
	struct ratchet_chain *c = r->chains;

	if (r->n_chains) {
		skip_message_keys(r, c, update->pn);
		prim_wipe(c->key, sizeof c->key);
		c->closed = true;
	}
	if (r->n_chains == RATCHET_CHAINS)
		drop_oldest_chain(r);
	memmove(c + 1, c, r->n_chains * sizeof *c);
	memset(c, 0, sizeof *c);
	memcpy(c->pk, update->pk, PRIM_KEY);
	memcpy(c->key, update->chain_key, PRIM_KEY);
	r->n_chains++;
	memcpy(r->root_key, update->root_key, PRIM_KEY);
	memcpy(r->remote_pk, update->pk, PRIM_KEY);
	r->dh_step_pending = true;
	prim_wipe(r->sk, sizeof r->sk);
	prim_wipe(r->pk, sizeof r->pk);
	prim_wipe(r->send_chain_key, sizeof r->send_chain_key);
}

void ratchet_commit(struct ratchet *r, struct ratchet_update *update)
{
	if (update->skipped >= 0) {
		remove_skipped(r, (unsigned)update->skipped);
	} else {
		struct ratchet_chain *c;

		if (update->chain < 0) {
			begin_chain(r, update);
			update->chain = 0;
		}
		c = &r->chains[update->chain];
		skip_message_keys(r, c, update->n);
		kdf_ck(c->key, NULL);
		c->n++;
	}
	prim_wipe(update, sizeof *update);
}

/* ---- serialization ----------------------------------------------------------------------- */

enum { FLAG_DH_STEP_PENDING = 1, FLAG_CLOSED = 1 };
#define COUNTER_MAX INT32_MAX /* keeps counters far from overflow */

size_t ratchet_size_max(const struct ratchet *r)
{
	return 256 + RATCHET_CHAINS * 80 + (size_t)r->n_skipped * 40;
}

void ratchet_encode(const struct ratchet *r, struct buf *out)
{
	unsigned i;

	buf_u8(out, r->dh_step_pending ? FLAG_DH_STEP_PENDING : 0);
	buf_put(out, r->root_key, PRIM_KEY);
	buf_put(out, r->remote_pk, PRIM_KEY);
	if (!r->dh_step_pending) {
		buf_put(out, r->pk, PRIM_KEY);
		buf_put(out, r->sk, PRIM_KEY);
		buf_put(out, r->send_chain_key, PRIM_KEY);
	}
	buf_varint(out, r->send_n);
	buf_varint(out, r->pn);
	buf_u8(out, (uint8_t)r->n_chains);
	for (i = 0; i < r->n_chains; i++) {
		const struct ratchet_chain *chain = &r->chains[i];

		buf_u8(out, chain->closed ? FLAG_CLOSED : 0);
		buf_put(out, chain->pk, PRIM_KEY);
		if (!chain->closed)
			buf_put(out, chain->key, PRIM_KEY);
		buf_varint(out, chain->n);
	}
	buf_varint(out, r->n_skipped);
	for (i = 0; i < r->n_skipped; i++) {
		int chain = find_chain(r, r->skipped[i].pk);

		AN(chain >= 0);
		buf_u8(out, (uint8_t)chain);
		buf_varint(out, r->skipped[i].n);
		buf_put(out, r->skipped[i].key, PRIM_KEY);
	}
}

/* Reads a byte that must be either 0 or `flag`. */
static bool get_flag(struct cursor *c, uint8_t flag)
{
	uint8_t v = cursor_u8(c);

	if (v & ~flag)
		c->bad = true;
	return v != 0;
}

static void decode_chains(struct ratchet *r, struct cursor *c)
{
	unsigned i, n = cursor_u8(c);

	if (n > RATCHET_CHAINS)
		c->bad = true;
	for (i = 0; i < n && !c->bad; i++) {
		struct ratchet_chain *chain = &r->chains[r->n_chains++];

		chain->closed = get_flag(c, FLAG_CLOSED);
		cursor_copy(c, chain->pk, PRIM_KEY);
		if (find_chain(r, chain->pk) != (int)i)
			c->bad = true;
		if (!chain->closed)
			cursor_copy(c, chain->key, PRIM_KEY);
		chain->n = (uint32_t)cursor_varint_max(c, COUNTER_MAX);
		if (chain->closed != (i > 0)) /* only the newest chain is open */
			c->bad = true;
	}
}

static void decode_skipped(struct ratchet *r, struct cursor *c)
{
	uint32_t i, n = (uint32_t)cursor_varint_max(c, RATCHET_SKIPPED_MAX);

	if (n)
		reserve_skipped(r, n);
	for (i = 0; i < n && !c->bad; i++) {
		unsigned chain = cursor_u8(c);

		if (chain >= r->n_chains) {
			c->bad = true;
			break;
		}
		memcpy(r->skipped[i].pk, r->chains[chain].pk, PRIM_KEY);
		r->skipped[i].n = (uint32_t)cursor_varint_max(c, COUNTER_MAX);
		cursor_copy(c, r->skipped[i].key, PRIM_KEY);
		if (r->skipped[i].n >= r->chains[chain].n)
			c->bad = true;
		r->n_skipped++;
	}
}

int ratchet_decode(struct ratchet *r, struct cursor *c)
{
	memset(r, 0, sizeof *r);
	r->dh_step_pending = get_flag(c, FLAG_DH_STEP_PENDING);
	cursor_copy(c, r->root_key, PRIM_KEY);
	cursor_copy(c, r->remote_pk, PRIM_KEY);
	if (!r->dh_step_pending) {
		cursor_copy(c, r->pk, PRIM_KEY);
		cursor_copy(c, r->sk, PRIM_KEY);
		cursor_copy(c, r->send_chain_key, PRIM_KEY);
	}
	r->send_n = (uint32_t)cursor_varint_max(c, COUNTER_MAX);
	r->pn = (uint32_t)cursor_varint_max(c, COUNTER_MAX);
	decode_chains(r, c);
	decode_skipped(r, c);
	if (!c->bad)
		return 0;
	ratchet_release(r);
	return ERR_FORMAT;
}
