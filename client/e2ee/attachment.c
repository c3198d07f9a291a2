#include "client/e2ee/attachment.h"
#include "base/assert.h"
#include "base/codec/utf8.h"

#define LABEL "quipu/1 attachment"

/* ---- the pointer */

static bool printable(struct span s)
{
	size_t i;

	for (i = 0; i < s.n; i++)
		if (s.p[i] < 0x20 || s.p[i] == 0x7f)
			return false;
	return utf8_valid(s.p, s.n);
}

/* What is wrong with it; NULL when nothing is. */
static const char *fault_of(const struct attachment *a)
{
	if (a->len > ATTACHMENT_LEN_MAX)
		return "a file that is too large";
	if (a->type.n == 0 || a->type.n > ATTACHMENT_TYPE_MAX || !printable(a->type))
		return "no media type";
	/* The name may become that of a file. */
	if (a->name.n > ATTACHMENT_NAME_MAX || !printable(a->name) ||
	    (a->name.n && memchr(a->name.p, '/', a->name.n)))
		return "no name for a file";
	if (a->blurhash.n > ATTACHMENT_BLURHASH_MAX || !printable(a->blurhash))
		return "no blurhash";
	if (a->thumb.n > ATTACHMENT_THUMB_MAX)
		return "a thumbnail that is too large";
	return NULL;
}

int attachment_check(const struct attachment *a, struct err *e)
{
	const char *fault = fault_of(a);

	return fault ? err_set(e, ERR_INVALID, "attachment with %s", fault) : 0;
}

void attachment_put(struct buf *b, const struct attachment *a)
{
	AZ(fault_of(a));
	cbor_put_head(b, CBOR_MAP,
		      5u + (a->name.n > 0) + (a->width > 0) + (a->height > 0) +
			      (a->duration_ms > 0) + (a->blurhash.n > 0) + (a->thumb.n > 0));
	fields_put_bytes(b, 1, a->object, sizeof a->object);
	fields_put_bytes(b, 2, a->key, sizeof a->key);
	fields_put_uint(b, 3, a->len);
	fields_put_bytes(b, 4, a->digest, sizeof a->digest);
	fields_put_text(b, 5, a->type);
	if (a->name.n)
		fields_put_text(b, 6, a->name);
	if (a->width)
		fields_put_uint(b, 7, a->width);
	if (a->height)
		fields_put_uint(b, 8, a->height);
	if (a->duration_ms)
		fields_put_uint(b, 9, a->duration_ms);
	if (a->blurhash.n)
		fields_put_text(b, 10, a->blurhash);
	if (a->thumb.n)
		fields_put_bytes(b, 11, a->thumb.p, a->thumb.n);
}

/* An optional field with an empty value would be a second spelling. */
static struct span present(struct fields *f, struct span s)
{
	if (s.n == 0)
		f->c->bad = true;
	return s;
}
static uint32_t above_zero(struct fields *f)
{
	uint64_t v = fields_uint(f, UINT32_MAX);

	if (v == 0)
		f->c->bad = true;
	return (uint32_t)v;
}

void attachment_get(struct cursor *c, struct attachment *a)
{
	struct fields f = fields_of(c);

	memset(a, 0, sizeof *a);
	fields_need(&f, 1);
	fields_exact(&f, a->object, sizeof a->object);
	fields_need(&f, 2);
	fields_exact(&f, a->key, sizeof a->key);
	fields_need(&f, 3);
	a->len = fields_uint(&f, ATTACHMENT_LEN_MAX);
	fields_need(&f, 4);
	fields_exact(&f, a->digest, sizeof a->digest);
	fields_need(&f, 5);
	a->type = fields_text(&f, ATTACHMENT_TYPE_MAX);
	if (fields_take(&f, 6))
		a->name = present(&f, fields_text(&f, ATTACHMENT_NAME_MAX));
	if (fields_take(&f, 7))
		a->width = above_zero(&f);
	if (fields_take(&f, 8))
		a->height = above_zero(&f);
	if (fields_take(&f, 9))
		a->duration_ms = above_zero(&f);
	if (fields_take(&f, 10))
		a->blurhash = present(&f, fields_text(&f, ATTACHMENT_BLURHASH_MAX));
	if (fields_take(&f, 11))
		a->thumb = present(&f, fields_bytes(&f, ATTACHMENT_THUMB_MAX));
	fields_end(&f);
	if (!c->bad && fault_of(a))
		c->bad = true;
}

/* ---- sizes */

uint64_t attachment_padded(uint64_t len)
{
	unsigned e, s;
	uint64_t step;

	if (len < 2)
		return len; /* their logarithms have none */
	e = 63u - (unsigned)__builtin_clzll(len);
	s = e ? 32u - (unsigned)__builtin_clz(e) : 0; /* floor(log2 e) + 1 */
	step = 1ull << (e - s);
	return (len + step - 1) & ~(step - 1);
}

/* An empty file has one chunk too, so that its end is proven. */
static uint64_t chunks_of(uint64_t padded)
{
	return padded ? (padded + ATTACHMENT_CHUNK - 1) / ATTACHMENT_CHUNK : 1;
}

uint64_t attachment_sealed_len(uint64_t len)
{
	uint64_t padded = attachment_padded(len);

	return padded + chunks_of(padded) * PRIM_AEAD_TAG;
}

int attachment_place(uint64_t len, uint32_t chunk, struct attachment_place *at)
{
	uint64_t padded, from = (uint64_t)chunk * ATTACHMENT_CHUNK;

	if (len > ATTACHMENT_LEN_MAX)
		return ERR_INVALID;
	padded = attachment_padded(len);
	if (chunk >= chunks_of(padded))
		return ERR_INVALID;
	at->last = chunk == chunks_of(padded) - 1;
	at->at = (uint64_t)chunk * ATTACHMENT_BOX;
	at->n = (uint32_t)(at->last ? padded - from : ATTACHMENT_CHUNK) + PRIM_AEAD_TAG;
	at->text = (uint32_t)(len <= from		    ? 0 :
			      len - from < ATTACHMENT_CHUNK ? len - from :
							      ATTACHMENT_CHUNK);
	return 0;
}

/* ---- one chunk */

void attachment_keys(struct attachment_keys *k, const uint8_t key[PRIM_KEY])
{
	uint8_t both[sizeof k->key + sizeof k->prefix];

	prim_derive(both, sizeof both, key, PRIM_KEY, LABEL);
	memcpy(k->key, both, sizeof k->key);
	memcpy(k->prefix, both + sizeof k->key, sizeof k->prefix);
	prim_wipe(both, sizeof both);
}

static void nonce_of(uint8_t nonce[PRIM_AEAD_NONCE], const struct attachment_keys *k,
		     uint32_t chunk, bool last)
{
	_Static_assert(sizeof k->prefix + 4 + 1 == PRIM_AEAD_NONCE, "e2ee.md 9");
	memcpy(nonce, k->prefix, sizeof k->prefix);
	put_be32(nonce + sizeof k->prefix, chunk);
	nonce[PRIM_AEAD_NONCE - 1] = last;
}

void attachment_chunk_seal(const struct attachment_keys *k, uint32_t chunk, bool last, uint8_t *out,
			   const void *in, size_t n)
{
	uint8_t nonce[PRIM_AEAD_NONCE];

	AN(n <= ATTACHMENT_CHUNK);
	nonce_of(nonce, k, chunk, last);
	prim_aead_seal(out, k->key, nonce, NULL, 0, in, n);
}

int attachment_chunk_open(const struct attachment_keys *k, uint32_t chunk, bool last, uint8_t *out,
			  const void *in, size_t n)
{
	uint8_t nonce[PRIM_AEAD_NONCE];

	if (n > ATTACHMENT_BOX)
		return ERR_CHECKSUM;
	nonce_of(nonce, k, chunk, last);
	return prim_aead_open(out, k->key, nonce, NULL, 0, in, n);
}

/* ---- sealing a stream
 *
 * Whether a chunk is the last is known when the file has ended, so a full one waits
 * in `text` until there is more. */

void attachment_seal_start(struct attachment_sealer *s, struct attachment *a, struct rand *r)
{
	memset(s, 0, offsetof(struct attachment_sealer, text));
	s->a = a;
	a->len = 0;
	rand_fill(r, a->object, sizeof a->object);
	rand_fill(r, a->key, sizeof a->key);
	attachment_keys(&s->keys, a->key);
	prim_sha256_start(&s->digest);
}

static size_t seal_out(struct attachment_sealer *s, bool last, uint8_t *out)
{
	size_t n = s->fill;

	attachment_chunk_seal(&s->keys, s->chunk++, last, out, s->text, n);
	prim_sha256_feed(&s->digest, out, n + PRIM_AEAD_TAG);
	s->done += n;
	s->fill = 0;
	return n + PRIM_AEAD_TAG;
}

size_t attachment_seal_feed(struct attachment_sealer *s, const void *in, size_t n, size_t *taken,
			    uint8_t out[ATTACHMENT_BOX])
{
	size_t given = 0, room;

	AN(s->padded == 0 && !s->ended);
	*taken = 0;
	if (n > ATTACHMENT_LEN_MAX - s->a->len)
		n = (size_t)(ATTACHMENT_LEN_MAX - s->a->len);
	if (n == 0)
		return 0;
	if (s->fill == ATTACHMENT_CHUNK)
		given = seal_out(s, false, out);
	room = ATTACHMENT_CHUNK - s->fill;
	*taken = n < room ? n : room;
	memcpy(s->text + s->fill, in, *taken);
	s->fill += *taken;
	s->a->len += *taken;
	return given;
}

size_t attachment_seal_end(struct attachment_sealer *s, uint8_t out[ATTACHMENT_BOX])
{
	uint64_t left;
	size_t want, given;

	if (s->ended)
		return 0;
	s->padded = attachment_padded(s->a->len);
	left = s->padded - s->done;
	want = left < ATTACHMENT_CHUNK ? (size_t)left : ATTACHMENT_CHUNK;
	memset(s->text + s->fill, 0, want - s->fill);
	s->fill = want;
	s->ended = want == left;
	given = seal_out(s, s->ended, out);
	if (s->ended) {
		prim_sha256_end(&s->digest, s->a->digest);
		prim_wipe(&s->keys, sizeof s->keys);
		prim_wipe(s->text, sizeof s->text);
	}
	return given;
}

/* ---- opening one: the length says where each chunk ends */

void attachment_open_start(struct attachment_opener *o, const struct attachment *a)
{
	memset(o, 0, offsetof(struct attachment_opener, box));
	AN(a->len <= ATTACHMENT_LEN_MAX);
	attachment_keys(&o->keys, a->key);
	memcpy(o->want, a->digest, sizeof o->want);
	o->len = a->len;
	prim_sha256_start(&o->digest);
}

int attachment_open_feed(struct attachment_opener *o, const void *in, size_t n, size_t *taken,
			 uint8_t out[ATTACHMENT_CHUNK], size_t *out_len)
{
	struct attachment_place at;
	size_t want;

	*taken = *out_len = 0;
	if (n == 0)
		return 0;
	if (o->ended)
		return ERR_FORMAT;
	AZ(attachment_place(o->len, o->chunk, &at));
	want = at.n - o->fill;
	*taken = n < want ? n : want;
	memcpy(o->box + o->fill, in, *taken);
	o->fill += *taken;
	if (o->fill < at.n)
		return 0;
	prim_sha256_feed(&o->digest, o->box, at.n);
	if (attachment_chunk_open(&o->keys, o->chunk, at.last, out, o->box, at.n))
		return ERR_CHECKSUM;
	if (!prim_is_zero(out + at.text, at.n - PRIM_AEAD_TAG - at.text))
		return ERR_FORMAT;
	*out_len = at.text;
	o->fill = 0;
	o->chunk++;
	o->ended = at.last;
	return 0;
}

/* The same bytes come out of it as were opened: one more proof that they are. */
void attachment_open_had(struct attachment_opener *o, const uint8_t text[ATTACHMENT_CHUNK])
{
	struct attachment_place at;

	AZ(o->fill);
	AZ(attachment_place(o->len, o->chunk, &at));
	AN(at.text == ATTACHMENT_CHUNK && !at.last);
	attachment_chunk_seal(&o->keys, o->chunk++, false, o->box, text, ATTACHMENT_CHUNK);
	prim_sha256_feed(&o->digest, o->box, ATTACHMENT_BOX);
}

int attachment_open_end(struct attachment_opener *o)
{
	uint8_t got[SHA256_LEN];

	prim_wipe(&o->keys, sizeof o->keys);
	if (!o->ended)
		return ERR_AGAIN;
	prim_sha256_end(&o->digest, got);
	return prim_equal(got, o->want, sizeof got) ? 0 : ERR_CHECKSUM;
}
