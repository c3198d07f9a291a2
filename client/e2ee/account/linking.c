/* Encodes, encrypts and verifies the code and the messages that link a device. See linking.h. */
#include "base/assert.h"
#include "base/codec/base64.h"
#include "client/e2ee/account/linking.h"
#include "client/e2ee/fields.h"

#include <sodium.h>
#include <stdio.h>

#define CODE_SCHEME "quipu:link?v="
#define CODE_PREFIX CODE_SCHEME "1&c="
#define SECRETS_MAX 8192 /* reserved in a buffer, which must not move once it holds a secret */

#define ASSERT_SIZE(actual, expected) \
	static_assert((actual) == (expected), "size must match libsodium")
ASSERT_SIZE(LINKING_KEM_PK, crypto_kem_xwing_PUBLICKEYBYTES);
ASSERT_SIZE(LINKING_KEM_CT, crypto_kem_xwing_CIPHERTEXTBYTES);
ASSERT_SIZE(LINKING_KEM_SEED, crypto_kem_xwing_SECRETKEYBYTES);
ASSERT_SIZE(LINKING_KEM_SEED, crypto_kem_xwing_SEEDBYTES);
ASSERT_SIZE(PRIM_KEY, crypto_kem_xwing_SHAREDSECRETBYTES);

static struct buf secret_buffer(void)
{
	struct buf b = BUF_INIT;

	buf_reserve(&b, SECRETS_MAX);
	return b;
}

/* ---- The code ---------------------------------------------------------------------------- */

static void hash_request(const struct linking_request *request, uint8_t hash[SHA256_LEN])
{
	const struct hash_part parts[] = { { request->kem, sizeof request->kem },
					   { request->ik, sizeof request->ik },
					   { request->auth, sizeof request->auth } };

	sha256_parts(parts, 3, hash);
}

void linking_start(struct linking_channel *c, uint8_t seed[LINKING_KEM_SEED], struct rand *r)
{
	uint8_t sk[crypto_kem_xwing_SECRETKEYBYTES];

	rand_fill(r, seed, LINKING_KEM_SEED);
	AZ(crypto_kem_xwing_seed_keypair(c->request.kem, sk, seed));
	/* X-Wing's private key is its seed. */
	AN(prim_equal(sk, seed, sizeof sk));
	prim_wipe(sk, sizeof sk);
	rand_fill(r, c->code.secret, sizeof c->code.secret);
	hash_request(&c->request, c->code.hash);
}

static struct buf encode_code(const struct linking_code *code)
{
	struct buf b = secret_buffer();

	buf_put(&b, code->id, sizeof code->id);
	buf_put(&b, code->hash, sizeof code->hash);
	buf_put(&b, code->secret, sizeof code->secret);
	buf_puts(&b, code->name);
	return b;
}

void linking_code_format(struct buf *out, const struct linking_code *code)
{
	struct buf b = encode_code(code);

	buf_reserve(out, SECRETS_MAX);
	buf_puts(out, CODE_PREFIX);
	base64url_put(out, b.data, b.len);
	buf_u8(out, 0);
	prim_wipe_buf(&b);
}

static bool starts_with(struct bytes text, const char *prefix)
{
	return text.len >= strlen(prefix) && memcmp(text.data, prefix, strlen(prefix)) == 0;
}

static bool copy_name(char out[LINKING_NAME_MAX + 1], struct bytes name)
{
	if (!name.len || name.len > LINKING_NAME_MAX || memchr(name.data, 0, name.len))
		return false;
	memcpy(out, name.data, name.len);
	out[name.len] = 0;
	return true;
}

int linking_code_parse(struct linking_code *code, struct bytes text)
{
	const size_t start = strlen(CODE_PREFIX);
	struct cursor c;
	struct buf b;
	bool valid;

	if (!starts_with(text, CODE_PREFIX))
		return text.len > start && starts_with(text, CODE_SCHEME) ? ERR_VERSION :
									    ERR_FORMAT;
	b = secret_buffer();
	valid = base64url_get(&b, (const char *)text.data + start, text.len - start);
	c = cursor_of(b.data, b.len);
	cursor_copy(&c, code->id, sizeof code->id);
	cursor_copy(&c, code->hash, sizeof code->hash);
	cursor_copy(&c, code->secret, sizeof code->secret);
	valid = valid && !c.bad && copy_name(code->name, bytes_of(c.p, cursor_left(&c)));
	prim_wipe_buf(&b);
	return valid ? 0 : ERR_FORMAT;
}

/* ---- The channel ------------------------------------------------------------------------- */

/* Wipes the shared secret. */
static void derive_context(struct linking_channel *c, uint8_t shared_secret[PRIM_KEY])
{
	struct buf info = BUF_INIT;

	buf_puts(&info, "quipu/1 link");
	buf_put(&info, c->code.hash, sizeof c->code.hash);
	buf_puts(&info, c->code.name);
	hpke_key_schedule(&c->hpke, HPKE_KEM_XWING, shared_secret, buf_bytes(&info), c->code.secret,
			  bytes_of(c->code.id, sizeof c->code.id));
	prim_wipe(shared_secret, PRIM_KEY);
	buf_release(&info);
}

int linking_connect(struct linking_channel *c, const uint8_t device_secret[PRIM_KEY])
{
	uint8_t hash[SHA256_LEN], randomness[64], shared_secret[PRIM_KEY];
	struct buf code;
	int rv;

	hash_request(&c->request, hash);
	if (!prim_equal(hash, c->code.hash, sizeof hash))
		return ERR_CHECKSUM;
	code = encode_code(&c->code);
	AZ(prim_hkdf(randomness, sizeof randomness, "", 0, device_secret, PRIM_KEY, code.data,
		     code.len));
	rv = crypto_kem_xwing_enc_deterministic(c->encapsulation, shared_secret, c->request.kem,
						randomness);
	prim_wipe(randomness, sizeof randomness);
	prim_wipe_buf(&code);
	if (rv)
		return ERR_INVALID;
	derive_context(c, shared_secret);
	return 0;
}

void linking_digits(const struct linking_channel *c, char digits[LINKING_DIGITS + 1])
{
	uint8_t value[PRIM_KEY];

	hpke_export(&c->hpke, bytes_text("digits"), value);
	snprintf(digits, LINKING_DIGITS + 1, "%06u", (unsigned)(get_be64(value) % 1000000));
}

/* Wipes the plaintext. The nonce is random, because a repeated attempt has the same key. */
static void encrypt_message(const struct linking_channel *c, const char *name,
			    struct buf *plaintext, struct rand *r, struct buf *out)
{
	uint8_t *nonce = buf_extend(out, PRIM_AEAD_NONCE + plaintext->len + PRIM_AEAD_TAG);
	uint8_t key[PRIM_KEY];

	hpke_export(&c->hpke, bytes_text(name), key);
	rand_fill(r, nonce, PRIM_AEAD_NONCE);
	prim_aead_encrypt(nonce + PRIM_AEAD_NONCE, key, nonce, NULL, 0, plaintext->data,
			  plaintext->len);
	prim_wipe(key, sizeof key);
	prim_wipe_buf(plaintext);
}

static int decrypt_message(const struct linking_channel *c, const char *name, struct bytes message,
			   struct buf *plaintext)
{
	uint8_t key[PRIM_KEY];
	int rv;

	if (message.len <= PRIM_AEAD_NONCE + PRIM_AEAD_TAG)
		return ERR_FORMAT;
	hpke_export(&c->hpke, bytes_text(name), key);
	rv = prim_aead_decrypt(buf_extend(plaintext, message.len - PRIM_AEAD_NONCE - PRIM_AEAD_TAG),
			       key, message.data, NULL, 0, message.data + PRIM_AEAD_NONCE,
			       message.len - PRIM_AEAD_NONCE);
	prim_wipe(key, sizeof key);
	return rv;
}

/* ---- The offer --------------------------------------------------------------------------- */

void linking_put_offer(const struct linking_channel *c, struct rand *r, struct buf *out)
{
	struct buf b = BUF_INIT;

	cbor_put_head(&b, CBOR_MAP, 3);
	fields_put_uint(&b, 1, c->offer.account);
	fields_put_bytes(&b, 2, c->offer.aik, sizeof c->offer.aik);
	fields_put_text(&b, 3, bytes_text(c->offer.name));
	buf_put(out, c->encapsulation, sizeof c->encapsulation);
	encrypt_message(c, "offer", &b, r, out);
}

static int decode_offer(struct linking_offer *offer, const struct buf *b)
{
	struct cursor c = cursor_of(b->data, b->len);
	struct fields f = fields_begin(&c);
	struct bytes name;

	fields_require(&f, 1);
	offer->account = fields_uint(&f, INT64_MAX);
	fields_require(&f, 2);
	fields_exact(&f, offer->aik, sizeof offer->aik);
	fields_require(&f, 3);
	name = fields_text(&f, LINKING_NAME_MAX);
	fields_skip_rest(&f, 3);
	return cursor_done(&c) && offer->account && copy_name(offer->name, name) ? 0 : ERR_FORMAT;
}

int linking_receive_offer(struct linking_channel *c, const uint8_t seed[LINKING_KEM_SEED],
			  struct bytes message)
{
	struct cursor in = cursor_of(message.data, message.len);
	uint8_t shared_secret[PRIM_KEY];
	struct buf b = BUF_INIT;
	int rv;

	cursor_copy(&in, c->encapsulation, sizeof c->encapsulation);
	if (in.bad || crypto_kem_xwing_dec(shared_secret, c->encapsulation, seed))
		return ERR_FORMAT;
	derive_context(c, shared_secret);
	rv = decrypt_message(c, "offer", bytes_of(in.p, cursor_left(&in)), &b);
	if (!rv)
		rv = decode_offer(&c->offer, &b);
	buf_release(&b);
	return rv;
}

/* ---- The acceptance ---------------------------------------------------------------------- */

void linking_put_acceptance(const struct linking_channel *c, const struct sign_key *ik,
			    struct rand *r, struct buf *out)
{
	struct buf b = BUF_INIT;
	uint8_t proof[SIGN_LEN];

	devlist_prove(proof, c->offer.account, c->offer.aik, c->request.auth, ik);
	cbor_put_head(&b, CBOR_MAP, 1);
	fields_put_bytes(&b, 1, proof, sizeof proof);
	encrypt_message(c, "acceptance", &b, r, out);
}

static int decode_acceptance(uint8_t proof[SIGN_LEN], const struct buf *b)
{
	struct cursor c = cursor_of(b->data, b->len);
	struct fields f = fields_begin(&c);

	fields_require(&f, 1);
	fields_exact(&f, proof, SIGN_LEN);
	fields_skip_rest(&f, 1);
	return cursor_done(&c) ? 0 : ERR_FORMAT;
}

int linking_receive_acceptance(const struct linking_channel *c, struct bytes message,
			       uint8_t proof[SIGN_LEN])
{
	struct buf b = BUF_INIT;
	int rv = decrypt_message(c, "acceptance", message, &b);

	if (!rv)
		rv = decode_acceptance(proof, &b);
	if (!rv && !devlist_proof_valid(proof, c->offer.account, c->offer.aik, c->request.auth,
					c->request.ik))
		rv = ERR_SIGNATURE;
	buf_release(&b);
	return rv;
}

/* ---- The grant --------------------------------------------------------------------------- */

/* The exported value binds the signature to this exchange, and so to the request and the code. */
static struct buf signed_data(const struct linking_channel *c, struct bytes body)
{
	struct buf b = secret_buffer();

	hpke_export(&c->hpke, bytes_text("binding"), buf_extend(&b, PRIM_KEY));
	sha256(body.data, body.len, buf_extend(&b, SHA256_LEN));
	return b;
}

void linking_put_grant(const struct linking_channel *c, const struct linking_grant *g,
		       const struct sign_key *aik, struct rand *r, struct buf *out)
{
	struct buf b = secret_buffer(), list = BUF_INIT, data;

	devlist_encode(&list, &g->list);
	cbor_put_head(&b, CBOR_MAP, 3);
	fields_put_bytes(&b, 1, list.data, list.len);
	fields_put_bytes(&b, 2, g->wrapping_key, sizeof g->wrapping_key);
	fields_put_bytes(&b, 3, g->key_log, g->key_log_len);
	data = signed_data(c, buf_bytes(&b));
	sign_message(buf_extend(&b, SIGN_LEN), SIGN_LINK_GRANT, data.data, data.len, aik);
	encrypt_message(c, "grant", &b, r, out);
	buf_release(&list);
	buf_release(&data);
}

static bool list_matches(const struct linking_channel *c, const struct devlist *l)
{
	return l->account == c->offer.account && prim_equal(l->aik, c->offer.aik, sizeof l->aik) &&
	       devlist_find_identity(l, c->request.ik) && devlist_verify(l, NULL) == 0;
}

static int verify_grant(const struct linking_channel *c, const struct buf *b,
			struct linking_grant *g)
{
	struct cursor in = cursor_of(b->data, b->len);
	struct fields f = fields_begin(&in);
	const uint8_t *signature;
	struct bytes list, key_log;
	struct buf data;
	bool valid;

	fields_require(&f, 1);
	list = fields_bytes(&f, DEVLIST_BYTES_MAX);
	fields_require(&f, 2);
	fields_exact(&f, g->wrapping_key, sizeof g->wrapping_key);
	fields_require(&f, 3);
	key_log = fields_bytes(&f, sizeof g->key_log);
	fields_skip_rest(&f, 3);
	signature = cursor_bytes(&in, SIGN_LEN);
	if (!cursor_done(&in) || devlist_decode(&g->list, list.data, list.len, NULL))
		return ERR_FORMAT;
	memcpy(g->key_log, key_log.data, key_log.len);
	g->key_log_len = key_log.len;
	data = signed_data(c, bytes_of(b->data, b->len - SIGN_LEN));
	valid = sign_verify(signature, SIGN_LINK_GRANT, data.data, data.len, c->offer.aik);
	buf_release(&data);
	return valid && list_matches(c, &g->list) ? 0 : ERR_SIGNATURE;
}

int linking_receive_grant(const struct linking_channel *c, struct bytes message,
			  struct linking_grant *g)
{
	struct buf b = BUF_INIT;
	int rv = decrypt_message(c, "grant", message, &b);

	if (!rv)
		rv = verify_grant(c, &b, g);
	prim_wipe_buf(&b);
	return rv;
}
