/* Group message encryption with sender keys. sender_key.h describes the formats. */
#include "base/assert.h"
#include "client/e2ee/group/sender_key.h"

#include <sodium.h>

#define AD_LABEL "quipu/1 group"
#define KEY_LABEL "Quipu Group Message"

enum {
	VERSION = 1,
	AD_LEN = sizeof AD_LABEL + 8 + 4 + 8 + 4,
	TRAILER_LEN = PRIM_MAC + SIGN_LEN,
	SKIPPED_ENTRY_LEN = 4 + PRIM_KEY,
	ITERATION_MAX = 1 << 30, /* keeps counters far from overflow */
	MESSAGE_MAX = 65536	 /* the protocol's limit for a message body */
};
static_assert(SENDER_KEY_MAX_SKIP <= SENDER_KEY_SKIPPED_MAX,
	      "all seeds skipped by one message must fit");

/* ---- derivations shared by sender and recipient ------------------------------------------ */

struct message_keys {
	uint8_t cipher[PRIM_KEY], mac[PRIM_KEY], iv[PRIM_IV];
};

static void advance_chain_key(uint8_t seed[PRIM_KEY], uint8_t chain[PRIM_KEY])
{
	struct hash_part one = { "\x01", 1 }, two = { "\x02", 1 };

	prim_hmac(seed, chain, PRIM_KEY, &one, 1);
	prim_hmac(chain, chain, PRIM_KEY, &two, 1);
}

static void derive_message_keys(struct message_keys *k, const uint8_t seed[PRIM_KEY])
{
	static_assert(sizeof *k == 80, "HKDF output must map onto the struct without padding");
	prim_derive((uint8_t *)k, sizeof *k, seed, PRIM_KEY, KEY_LABEL);
}

static void build_ad(uint8_t ad[AD_LEN], const struct sender_key_context *f)
{
	uint8_t *p = ad + sizeof AD_LABEL; /* includes the terminating NUL */

	memcpy(ad, AD_LABEL, sizeof AD_LABEL);
	put_be64(p, f->group);
	put_be32(p + 8, f->gepoch);
	put_be64(p + 12, f->account);
	put_be32(p + 20, f->device);
}

/* Computes the MAC of the associated data, header and ciphertext. */
static void compute_mac(uint8_t mac[PRIM_MAC], const struct message_keys *k,
			const uint8_t ad[AD_LEN], const uint8_t *msg, size_t n)
{
	struct hash_part parts[] = { { ad, AD_LEN }, { msg, n } };

	prim_mac(mac, k->mac, parts, 2);
}

/* Builds the signed data. The signing function prepends the label. */
static void build_signed_data(struct buf *b, const uint8_t ad[AD_LEN], const uint8_t *msg, size_t n)
{
	buf_put(b, ad, AD_LEN);
	buf_put(b, msg, n);
}

/* ---- this device's sender key ------------------------------------------------------------ */

void sender_key_generate(struct sender_key *k, uint64_t now_ms, struct rand *r)
{
	uint8_t id[4];

	memset(k, 0, sizeof *k);
	while (k->id == 0) {
		rand_fill(r, id, sizeof id);
		k->id = get_be32(id);
	}
	rand_fill(r, k->chain, sizeof k->chain);
	sign_key_generate(&k->sign, r);
	k->created_ms = now_ms;
}

void sender_key_wipe(struct sender_key *k)
{
	prim_wipe(k, sizeof *k);
}

bool sender_key_needs_rotation(const struct sender_key *k, uint64_t now_ms)
{
	/* A key is dated in the future if the clock was wrong when the key was created. */
	return k->retired || k->iteration >= SENDER_KEY_MESSAGES_MAX ||
	       (now_ms > k->created_ms ? now_ms - k->created_ms : k->created_ms - now_ms) >=
		       SENDER_KEY_LIFETIME_MS;
}

void sender_key_encode_distribution(const struct sender_key *k, uint64_t group, struct buf *out)
{
	buf_reserve(out, 128);
	cbor_put_head(out, CBOR_MAP, 5);
	fields_put_uint(out, 1, group);
	fields_put_uint(out, 2, k->id);
	fields_put_uint(out, 3, k->iteration);
	fields_put_bytes(out, 4, k->chain, PRIM_KEY);
	fields_put_bytes(out, 5, k->sign.public, SIGN_PUBLIC_LEN);
}

int sender_key_encrypt(struct sender_key *k, const struct sender_key_context *from,
		       const void *content, size_t n, uint64_t now_ms, struct buf *out)
{
	uint8_t seed[PRIM_KEY], ad[AD_LEN];
	struct buf to_sign = BUF_INIT, plaintext = BUF_INIT;
	size_t start = out->len, padded = (n / SENDER_KEY_PAD + 1) * SENDER_KEY_PAD, len;
	struct message_keys keys;

	if (sender_key_needs_rotation(k, now_ms))
		return ERR_CLOSED;
	build_ad(ad, from);
	cbor_put_head(out, CBOR_MAP, 4);
	fields_put_uint(out, 1, k->id);
	fields_put_uint(out, 2, k->iteration);
	fields_put_uint(out, 3, from->gepoch);
	fields_put_bytes(out, 4, from->state_hash, sizeof from->state_hash);

	advance_chain_key(seed, k->chain);
	k->iteration++;
	derive_message_keys(&keys, seed);
	buf_reserve(&plaintext, padded);
	buf_put(&plaintext, content, n);
	AZ(sodium_pad(&len, plaintext.data, n, SENDER_KEY_PAD, padded));
	AN(len == padded);
	prim_cbc_encrypt(buf_extend(out, prim_cbc_len(padded)), keys.cipher, keys.iv,
			 plaintext.data, padded);
	prim_wipe_buf(&plaintext);

	len = out->len - start;
	buf_reserve(out, TRAILER_LEN);
	compute_mac(buf_extend(out, PRIM_MAC), &keys, ad, out->data + start, len);
	build_signed_data(&to_sign, ad, out->data + start, len + PRIM_MAC);
	sign_message(buf_extend(out, SIGN_LEN), SIGN_GROUP_MSG, to_sign.data, to_sign.len,
		     &k->sign);
	buf_release(&to_sign);
	prim_wipe(seed, sizeof seed);
	prim_wipe(&keys, sizeof keys);
	return 0;
}

void sender_key_encode(const struct sender_key *k, struct buf *out)
{
	buf_reserve(out, 128);
	cbor_put_head(out, CBOR_MAP, 7);
	fields_put_uint(out, 1, VERSION);
	fields_put_uint(out, 2, k->id);
	fields_put_uint(out, 3, k->iteration);
	fields_put_bytes(out, 4, k->chain, PRIM_KEY);
	fields_put_bytes(out, 5, k->sign.secret, SIGN_SEED_LEN);
	fields_put_uint(out, 6, k->created_ms);
	fields_put_uint(out, 7, k->retired);
}

/* Reads the leading version field and rejects unsupported versions. */
static int get_version(struct fields *f, struct err *e)
{
	uint64_t v;

	fields_require(f, 1);
	v = fields_uint(f, UINT64_MAX);
	if (!f->c->bad && v != VERSION)
		return err_set(e, ERR_VERSION, "cannot load sender key: unsupported version %llu",
			       (unsigned long long)v);
	return 0;
}

int sender_key_decode(struct sender_key *k, const void *p, size_t n, struct err *e)
{
	struct cursor c = cursor_of(p, n);
	struct fields f = fields_begin(&c);
	uint8_t seed[SIGN_SEED_LEN] = { 0 };

	memset(k, 0, sizeof *k);
	if (get_version(&f, e))
		return ERR_VERSION;
	fields_require(&f, 2);
	k->id = fields_nonzero_u32(&f);
	fields_require(&f, 3);
	k->iteration = (uint32_t)fields_uint(&f, SENDER_KEY_MESSAGES_MAX);
	fields_require(&f, 4);
	fields_exact(&f, k->chain, PRIM_KEY);
	fields_require(&f, 5);
	fields_exact(&f, seed, sizeof seed);
	fields_require(&f, 6);
	k->created_ms = fields_uint(&f, UINT64_MAX);
	fields_require(&f, 7);
	k->retired = fields_uint(&f, 1);
	fields_end(&f);
	if (cursor_done(&c)) {
		sign_key_from_seed(&k->sign, seed);
		prim_wipe(seed, sizeof seed);
		return 0;
	}
	prim_wipe(seed, sizeof seed);
	sender_key_wipe(k);
	return err_set(e, ERR_FORMAT, "cannot load sender key: the data is corrupt");
}

/* ---- sender keys of a remote device ------------------------------------------------------ */

int sender_key_decode_distribution(struct sender_key_distribution *distribution, const void *p,
				   size_t n, struct err *e)
{
	struct cursor c = cursor_of(p, n);
	struct fields f = fields_begin(&c);

	memset(distribution, 0, sizeof *distribution);
	fields_require(&f, 1);
	distribution->group = fields_uint(&f, UINT64_MAX);
	fields_require(&f, 2);
	distribution->id = fields_nonzero_u32(&f);
	fields_require(&f, 3);
	distribution->iteration = (uint32_t)fields_uint(&f, ITERATION_MAX);
	fields_require(&f, 4);
	fields_exact(&f, distribution->chain, PRIM_KEY);
	fields_require(&f, 5);
	fields_exact(&f, distribution->sign_pk, PRIM_KEY);
	fields_skip_rest(&f, 5);
	if (cursor_done(&c))
		return 0;
	prim_wipe(distribution, sizeof *distribution);
	return err_set(
		e, ERR_FORMAT,
		"cannot decode sender key distribution message: invalid CBOR or missing field");
}

void sender_key_record_init(struct sender_key_record *record)
{
	memset(record, 0, sizeof *record);
}

static void chain_release(struct sender_key_chain *c)
{
	prim_wipe_buf(&c->skipped);
	prim_wipe(c, sizeof *c);
}

void sender_key_record_release(struct sender_key_record *record)
{
	while (record->n)
		chain_release(&record->chains[--record->n]);
}

static struct sender_key_chain *chain_find(struct sender_key_record *record, uint32_t id)
{
	unsigned i;

	for (i = 0; i < record->n; i++)
		if (record->chains[i].id == id)
			return &record->chains[i];
	return NULL;
}

int sender_key_record_add(struct sender_key_record *record,
			  const struct sender_key_distribution *distribution)
{
	struct sender_key_chain *c = chain_find(record, distribution->id);

	if (c)
		return memcmp(c->sign_pk, distribution->sign_pk, PRIM_KEY) ? ERR_EXISTS : 0;
	if (record->n == SENDER_KEY_CHAINS_MAX) {
		chain_release(&record->chains[0]);
		memmove(record->chains, record->chains + 1, --record->n * sizeof *record->chains);
	}
	c = &record->chains[record->n++];
	c->id = distribution->id;
	c->iteration = distribution->iteration;
	memcpy(c->chain, distribution->chain, PRIM_KEY);
	memcpy(c->sign_pk, distribution->sign_pk, PRIM_KEY);
	buf_init(&c->skipped);
	return 0;
}

struct header {
	uint32_t id, iteration, gepoch;
	uint8_t state_hash[SENDER_KEY_STATE_HASH];
	size_t len;
};

static int decode_header(struct header *h, const uint8_t *msg, size_t n)
{
	struct cursor c = cursor_of(msg, n);
	struct fields f = fields_begin(&c);

	fields_require(&f, 1);
	h->id = fields_nonzero_u32(&f);
	fields_require(&f, 2);
	h->iteration = (uint32_t)fields_uint(&f, ITERATION_MAX);
	fields_require(&f, 3);
	h->gepoch = (uint32_t)fields_uint(&f, UINT32_MAX);
	fields_require(&f, 4);
	fields_exact(&f, h->state_hash, sizeof h->state_hash);
	fields_skip_rest(&f, 4);
	h->len = (size_t)(c.p - msg);
	if (c.bad || n > MESSAGE_MAX ||
	    cursor_left(&c) < SENDER_KEY_PAD + PRIM_AES_BLOCK + TRAILER_LEN)
		return ERR_FORMAT;
	return 0;
}

bool sender_key_message_state(const void *msg, size_t n, struct sender_key_context *from)
{
	struct header h;

	if (decode_header(&h, msg, n) || !h.gepoch)
		return false;
	from->gepoch = h.gepoch;
	memcpy(from->state_hash, h.state_hash, sizeof h.state_hash);
	return true;
}

uint32_t sender_key_message_id(const void *msg, size_t n)
{
	struct header h;

	return decode_header(&h, msg, n) ? 0 : h.id;
}

/* The seed of one message, and the chain state to adopt if that message is authentic. */
struct chain_update {
	uint8_t seed[PRIM_KEY], chain[PRIM_KEY];
	uint32_t iteration;
	struct buf skipped;
};

static void append_skipped(struct buf *skipped, uint32_t iteration, const uint8_t *seed)
{
	uint8_t *p = buf_extend(skipped, SKIPPED_ENTRY_LEN);

	put_be32(p, iteration);
	memcpy(p + 4, seed, PRIM_KEY);
}

/* Takes the seed of an out-of-order message from the skipped list. */
static int take_skipped_seed(struct chain_update *update, const struct sender_key_chain *c,
			     uint32_t target)
{
	size_t offset;

	for (offset = 0; offset < c->skipped.len; offset += SKIPPED_ENTRY_LEN)
		if (get_be32(c->skipped.data + offset) == target)
			break;
	if (offset == c->skipped.len)
		return ERR_REPEATED;
	memcpy(update->seed, c->skipped.data + offset + 4, PRIM_KEY);
	buf_reserve(&update->skipped, c->skipped.len);
	buf_put(&update->skipped, c->skipped.data, offset);
	buf_put(&update->skipped, c->skipped.data + offset + SKIPPED_ENTRY_LEN,
		c->skipped.len - offset - SKIPPED_ENTRY_LEN);
	return 0;
}

static int advance_to(struct chain_update *update, const struct sender_key_chain *c,
		      uint32_t target)
{
	size_t missing, old = c->skipped.len / SKIPPED_ENTRY_LEN, space;

	memcpy(update->chain, c->chain, PRIM_KEY);
	update->iteration = c->iteration;
	buf_init(&update->skipped);
	if (target < c->iteration)
		return take_skipped_seed(update, c, target);
	missing = target - c->iteration;
	if (missing > SENDER_KEY_MAX_SKIP)
		return ERR_TOO_LARGE;
	/* Evict the oldest seeds if the new ones would exceed the limit. */
	space = SENDER_KEY_SKIPPED_MAX - missing;
	if (old > space)
		old = space;
	buf_reserve(&update->skipped, (old + missing) * SKIPPED_ENTRY_LEN + 1);
	if (old)
		buf_put(&update->skipped,
			c->skipped.data + c->skipped.len - old * SKIPPED_ENTRY_LEN,
			old * SKIPPED_ENTRY_LEN);
	for (;;) {
		advance_chain_key(update->seed, update->chain);
		if (update->iteration++ == target)
			return 0;
		append_skipped(&update->skipped, update->iteration - 1, update->seed);
	}
}

/* Verifies the MAC, decrypts, and removes the padding. */
static int verify_and_decrypt(const uint8_t seed[PRIM_KEY], const uint8_t ad[AD_LEN],
			      const uint8_t *msg, size_t n, size_t header, struct buf *out)
{
	uint8_t mac[PRIM_MAC], *plaintext;
	size_t len, ciphertext_len = n - TRAILER_LEN - header;
	struct message_keys keys;
	int rv = ERR_CHECKSUM;

	derive_message_keys(&keys, seed);
	compute_mac(mac, &keys, ad, msg, n - TRAILER_LEN);
	if (!prim_equal(mac, msg + n - TRAILER_LEN, PRIM_MAC))
		goto end;
	plaintext = buf_reserve(out, ciphertext_len);
	rv = prim_cbc_decrypt(plaintext, &len, keys.cipher, keys.iv, msg + header, ciphertext_len);
	if (rv == 0 && sodium_unpad(&len, plaintext, len, SENDER_KEY_PAD))
		rv = ERR_FORMAT;
	if (rv == 0)
		out->len += len;
	else
		prim_wipe(plaintext, ciphertext_len);
end:
	prim_wipe(&keys, sizeof keys);
	return rv;
}

int sender_key_decrypt(struct sender_key_record *record, const struct sender_key_context *from,
		       const void *msg, size_t n, struct buf *out)
{
	struct sender_key_chain *c;
	struct buf signed_data = BUF_INIT;
	const uint8_t *m = msg;
	uint8_t ad[AD_LEN];
	struct chain_update update;
	struct header h;
	bool signature_valid;
	int rv;

	if (decode_header(&h, m, n))
		return ERR_FORMAT;
	c = chain_find(record, h.id);
	if (!c)
		return ERR_NO_SESSION;
	build_ad(ad, from);
	build_signed_data(&signed_data, ad, m, n - SIGN_LEN);
	signature_valid = sign_verify(m + n - SIGN_LEN, SIGN_GROUP_MSG, signed_data.data,
				      signed_data.len, c->sign_pk);
	buf_release(&signed_data);
	if (!signature_valid || h.gepoch != from->gepoch ||
	    memcmp(h.state_hash, from->state_hash, sizeof h.state_hash) != 0)
		return ERR_SIGNATURE;

	rv = advance_to(&update, c, h.iteration);
	if (rv == 0)
		rv = verify_and_decrypt(update.seed, ad, m, n, h.len, out);
	if (rv == 0) {
		struct buf old = c->skipped;

		memcpy(c->chain, update.chain, PRIM_KEY);
		c->iteration = update.iteration;
		c->skipped = update.skipped;
		update.skipped = old;
	}
	prim_wipe_buf(&update.skipped);
	prim_wipe(&update, sizeof update);
	return rv;
}

void sender_key_record_encode(const struct sender_key_record *record, struct buf *out)
{
	size_t size = 32;
	unsigned i;

	for (i = 0; i < record->n; i++)
		size += 128 + record->chains[i].skipped.len;
	buf_reserve(out, size);
	cbor_put_head(out, CBOR_MAP, 2);
	fields_put_uint(out, 1, VERSION);
	cbor_put_head(out, CBOR_UINT, 2);
	cbor_put_head(out, CBOR_ARRAY, record->n);
	for (i = 0; i < record->n; i++) {
		const struct sender_key_chain *c = &record->chains[i];

		cbor_put_head(out, CBOR_MAP, 5);
		fields_put_uint(out, 1, c->id);
		fields_put_uint(out, 2, c->iteration);
		fields_put_bytes(out, 3, c->chain, PRIM_KEY);
		fields_put_bytes(out, 4, c->sign_pk, PRIM_KEY);
		fields_put_bytes(out, 5, c->skipped.data, c->skipped.len);
	}
}

static void decode_chain(struct cursor *cur, struct sender_key_chain *c)
{
	struct fields f = fields_begin(cur);
	struct bytes skipped;
	size_t offset;

	fields_require(&f, 1);
	c->id = fields_nonzero_u32(&f);
	fields_require(&f, 2);
	c->iteration = (uint32_t)fields_uint(&f, ITERATION_MAX + 1);
	fields_require(&f, 3);
	fields_exact(&f, c->chain, PRIM_KEY);
	fields_require(&f, 4);
	fields_exact(&f, c->sign_pk, PRIM_KEY);
	fields_require(&f, 5);
	skipped = fields_bytes(&f, SENDER_KEY_SKIPPED_MAX * SKIPPED_ENTRY_LEN);
	fields_end(&f);
	buf_init(&c->skipped);
	if (skipped.len % SKIPPED_ENTRY_LEN)
		cur->bad = true;
	for (offset = 0; !cur->bad && offset < skipped.len; offset += SKIPPED_ENTRY_LEN) {
		uint32_t i = get_be32(skipped.data + offset);

		if (i >= c->iteration ||
		    (offset && i <= get_be32(skipped.data + offset - SKIPPED_ENTRY_LEN)))
			cur->bad = true;
	}
	if (!cur->bad && skipped.len)
		buf_put(&c->skipped, skipped.data, skipped.len);
}

int sender_key_record_decode(struct sender_key_record *record, const void *p, size_t n,
			     struct err *e)
{
	struct cursor c = cursor_of(p, n);
	struct fields f = fields_begin(&c);
	uint64_t chains;

	AZ(record->n);
	if (get_version(&f, e))
		return ERR_VERSION;
	fields_require(&f, 2);
	chains = cbor_expect(&c, CBOR_ARRAY);
	if (chains > SENDER_KEY_CHAINS_MAX)
		c.bad = true;
	while (!c.bad && record->n < chains) {
		struct sender_key_chain *chain = &record->chains[record->n];

		decode_chain(&c, chain);
		if (!c.bad && chain_find(record, chain->id))
			c.bad = true;
		record->n++;
	}
	fields_end(&f);
	if (cursor_done(&c))
		return 0;
	sender_key_record_release(record);
	return err_set(e, ERR_FORMAT,
		       "cannot load a group member's sender keys: the data is corrupt");
}
