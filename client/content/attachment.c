/* Attachment pointers and chunked file encryption. attachment.h describes the formats. */
#include "client/content/attachment.h"
#include "base/assert.h"
#include "base/codec/utf8.h"

#define LABEL "quipu/1 attachment"

/* ---- attachment pointers ----------------------------------------------------------------- */

static bool is_printable(struct bytes s)
{
	size_t i;

	for (i = 0; i < s.len; i++)
		if (s.data[i] < 0x20 || s.data[i] == 0x7f)
			return false;
	return utf8_valid(s.data, s.len);
}

/* Returns a description of the first invalid field, or NULL if the pointer is valid. */
static const char *validation_error(const struct attachment *a)
{
	if (a->len > ATTACHMENT_LEN_MAX)
		return "the file is too large";
	if (a->type.len == 0 || a->type.len > ATTACHMENT_TYPE_MAX || !is_printable(a->type))
		return "the media type is missing or malformed";
	/* The recipient may save the file under this name. */
	if (a->name.len > ATTACHMENT_NAME_MAX || !is_printable(a->name) ||
	    (a->name.len && memchr(a->name.data, '/', a->name.len)))
		return "the file name is too long or contains forbidden characters";
	if (a->blurhash.len > ATTACHMENT_BLURHASH_MAX || !is_printable(a->blurhash))
		return "the blurhash is malformed";
	if (a->thumb.len > ATTACHMENT_THUMB_MAX)
		return "the thumbnail is too large";
	return NULL;
}

int attachment_check(const struct attachment *a, struct err *e)
{
	const char *error = validation_error(a);

	return error ? err_set(e, ERR_INVALID, "invalid attachment: %s", error) : 0;
}

void attachment_encode(struct buf *b, const struct attachment *a)
{
	AZ(validation_error(a));
	cbor_put_head(b, CBOR_MAP,
		      5u + (a->name.len > 0) + (a->width > 0) + (a->height > 0) +
			      (a->duration_ms > 0) + (a->blurhash.len > 0) + (a->thumb.len > 0));
	fields_put_bytes(b, 1, a->object, sizeof a->object);
	fields_put_bytes(b, 2, a->key, sizeof a->key);
	fields_put_uint(b, 3, a->len);
	fields_put_bytes(b, 4, a->digest, sizeof a->digest);
	fields_put_text(b, 5, a->type);
	if (a->name.len)
		fields_put_text(b, 6, a->name);
	if (a->width)
		fields_put_uint(b, 7, a->width);
	if (a->height)
		fields_put_uint(b, 8, a->height);
	if (a->duration_ms)
		fields_put_uint(b, 9, a->duration_ms);
	if (a->blurhash.len)
		fields_put_text(b, 10, a->blurhash);
	if (a->thumb.len)
		fields_put_bytes(b, 11, a->thumb.data, a->thumb.len);
}

/* The canonical encoding omits empty optional fields, so an empty value is an error. */
static struct bytes require_nonempty(struct fields *f, struct bytes s)
{
	if (s.len == 0)
		f->c->bad = true;
	return s;
}
bool attachment_decode(struct cursor *c, struct attachment *a)
{
	struct fields f = fields_begin(c);
	bool complete;

	memset(a, 0, sizeof *a);
	fields_require(&f, 1);
	fields_exact(&f, a->object, sizeof a->object);
	fields_require(&f, 2);
	fields_exact(&f, a->key, sizeof a->key);
	fields_require(&f, 3);
	a->len = fields_uint(&f, ATTACHMENT_LEN_MAX);
	fields_require(&f, 4);
	fields_exact(&f, a->digest, sizeof a->digest);
	fields_require(&f, 5);
	a->type = fields_text(&f, ATTACHMENT_TYPE_MAX);
	if (fields_take(&f, 6))
		a->name = require_nonempty(&f, fields_text(&f, ATTACHMENT_NAME_MAX));
	if (fields_take(&f, 7))
		a->width = fields_nonzero_u32(&f);
	if (fields_take(&f, 8))
		a->height = fields_nonzero_u32(&f);
	if (fields_take(&f, 9))
		a->duration_ms = fields_nonzero_u32(&f);
	if (fields_take(&f, 10))
		a->blurhash = require_nonempty(&f, fields_text(&f, ATTACHMENT_BLURHASH_MAX));
	if (fields_take(&f, 11))
		a->thumb = require_nonempty(&f, fields_bytes(&f, ATTACHMENT_THUMB_MAX));
	complete = fields_skip_rest(&f, 11).len == 0;
	if (!c->bad && validation_error(a))
		c->bad = true;
	return complete;
}

/* ---- sizes */

uint64_t attachment_padded_len(uint64_t len)
{
	unsigned e, s;
	uint64_t step;

	if (len < 2)
		return len; /* log2(log2(len)) is undefined */
	e = 63u - (unsigned)__builtin_clzll(len);
	s = e ? 32u - (unsigned)__builtin_clz(e) : 0; /* floor(log2 e) + 1 */
	step = 1ull << (e - s);
	return (len + step - 1) & ~(step - 1);
}

/* An empty file still has one chunk, which carries the last-chunk flag. */
static uint64_t chunk_count(uint64_t padded)
{
	return padded ? (padded + ATTACHMENT_CHUNK - 1) / ATTACHMENT_CHUNK : 1;
}

uint64_t attachment_encrypted_len(uint64_t len)
{
	uint64_t padded = attachment_padded_len(len);

	return padded + chunk_count(padded) * PRIM_AEAD_TAG;
}

int attachment_chunk_range(uint64_t len, uint32_t chunk, struct attachment_range *range)
{
	uint64_t padded, from = (uint64_t)chunk * ATTACHMENT_CHUNK;

	if (len > ATTACHMENT_LEN_MAX)
		return ERR_INVALID;
	padded = attachment_padded_len(len);
	if (chunk >= chunk_count(padded))
		return ERR_INVALID;
	range->last = chunk == chunk_count(padded) - 1;
	range->offset = (uint64_t)chunk * ATTACHMENT_ENCRYPTED_CHUNK;
	range->n = (uint32_t)(range->last ? padded - from : ATTACHMENT_CHUNK) + PRIM_AEAD_TAG;
	range->plaintext_len = (uint32_t)(len <= from			? 0 :
					  len - from < ATTACHMENT_CHUNK ? len - from :
									  ATTACHMENT_CHUNK);
	return 0;
}

/* ---- single chunks ----------------------------------------------------------------------- */

void attachment_derive_keys(struct attachment_keys *k, const uint8_t key[PRIM_KEY])
{
	uint8_t okm[sizeof k->key + sizeof k->prefix];

	prim_derive(okm, sizeof okm, key, PRIM_KEY, LABEL);
	memcpy(k->key, okm, sizeof k->key);
	memcpy(k->prefix, okm + sizeof k->key, sizeof k->prefix);
	prim_wipe(okm, sizeof okm);
}

static void build_nonce(uint8_t nonce[PRIM_AEAD_NONCE], const struct attachment_keys *k,
			uint32_t chunk, bool last)
{
	static_assert(sizeof k->prefix + 4 + 1 == PRIM_AEAD_NONCE,
		      "prefix, index and flag must fill the nonce");
	memcpy(nonce, k->prefix, sizeof k->prefix);
	put_be32(nonce + sizeof k->prefix, chunk);
	nonce[PRIM_AEAD_NONCE - 1] = last;
}

void attachment_encrypt_chunk(const struct attachment_keys *k, uint32_t chunk, bool last,
			      uint8_t *out, const void *in, size_t n)
{
	uint8_t nonce[PRIM_AEAD_NONCE];

	AN(n <= ATTACHMENT_CHUNK);
	build_nonce(nonce, k, chunk, last);
	prim_aead_encrypt(out, k->key, nonce, NULL, 0, in, n);
}

int attachment_decrypt_chunk(const struct attachment_keys *k, uint32_t chunk, bool last,
			     uint8_t *out, const void *in, size_t n)
{
	uint8_t nonce[PRIM_AEAD_NONCE];

	if (n > ATTACHMENT_ENCRYPTED_CHUNK)
		return ERR_CHECKSUM;
	build_nonce(nonce, k, chunk, last);
	return prim_aead_decrypt(out, k->key, nonce, NULL, 0, in, n);
}

int attachment_open_chunk(const struct attachment_keys *k, uint32_t chunk,
			  const struct attachment_range *range, uint8_t *data)
{
	if (attachment_decrypt_chunk(k, chunk, range->last, data, data, range->n))
		return ERR_CHECKSUM;
	return prim_is_zero(data + range->plaintext_len,
			    range->n - PRIM_AEAD_TAG - range->plaintext_len) ?
		       0 :
		       ERR_FORMAT;
}

/* Streaming encryption. A full chunk stays buffered until more input arrives, because only then
 * is it known not to be the last. */

void attachment_encrypt_init(struct attachment_encryptor *enc, struct attachment *a, struct rand *r)
{
	memset(enc, 0, offsetof(struct attachment_encryptor, plaintext));
	enc->a = a;
	a->len = 0;
	rand_fill(r, a->object, sizeof a->object);
	rand_fill(r, a->key, sizeof a->key);
	attachment_derive_keys(&enc->keys, a->key);
	prim_sha256_init(&enc->digest);
}

static size_t flush_chunk(struct attachment_encryptor *enc, bool last, uint8_t *out)
{
	size_t n = enc->buffered;

	attachment_encrypt_chunk(&enc->keys, enc->chunk++, last, out, enc->plaintext, n);
	prim_sha256_update(&enc->digest, out, n + PRIM_AEAD_TAG);
	enc->done += n;
	enc->buffered = 0;
	return n + PRIM_AEAD_TAG;
}

size_t attachment_encrypt_update(struct attachment_encryptor *enc, const void *in, size_t n,
				 size_t *consumed, uint8_t out[ATTACHMENT_ENCRYPTED_CHUNK])
{
	size_t written = 0, space;

	AN(enc->padded == 0 && !enc->ended);
	*consumed = 0;
	if (n > ATTACHMENT_LEN_MAX - enc->a->len)
		n = (size_t)(ATTACHMENT_LEN_MAX - enc->a->len);
	if (n == 0)
		return 0;
	if (enc->buffered == ATTACHMENT_CHUNK)
		written = flush_chunk(enc, false, out);
	space = ATTACHMENT_CHUNK - enc->buffered;
	*consumed = n < space ? n : space;
	memcpy(enc->plaintext + enc->buffered, in, *consumed);
	enc->buffered += *consumed;
	enc->a->len += *consumed;
	return written;
}

size_t attachment_encrypt_final(struct attachment_encryptor *enc,
				uint8_t out[ATTACHMENT_ENCRYPTED_CHUNK])
{
	uint64_t left;
	size_t needed, written;

	if (enc->ended)
		return 0;
	enc->padded = attachment_padded_len(enc->a->len);
	left = enc->padded - enc->done;
	needed = left < ATTACHMENT_CHUNK ? (size_t)left : ATTACHMENT_CHUNK;
	memset(enc->plaintext + enc->buffered, 0, needed - enc->buffered);
	enc->buffered = needed;
	enc->ended = needed == left;
	written = flush_chunk(enc, enc->ended, out);
	if (enc->ended) {
		prim_sha256_final(&enc->digest, enc->a->digest);
		prim_wipe(&enc->keys, sizeof enc->keys);
		prim_wipe(enc->plaintext, sizeof enc->plaintext);
	}
	return written;
}
