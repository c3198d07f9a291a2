/* Files beside the log: sealed by the sender, kept by a server that sees size and digest
 * only, opened by who has the pointer out of a message.
 *
 *	file   = content | zeros up to the Padmé size
 *	chunk  = 65,536 bytes of it (the last one 0 to 65,536), XChaCha20-Poly1305
 *	         nonce = prefix (19) | number of the chunk (4, big-endian) | last (1)
 *	key and prefix = HKDF-SHA-256(the file's random key, "quipu/1 attachment")
 *	object = chunk with its 16-byte tag, chunk with its tag ...
 *
 * Each chunk can be fetched and checked alone.  A file that was cut shows: its end has
 * no chunk with the last flag.  Chunk tags prove that somebody with the key made the
 * bytes; only the digest of the whole object proves that the sender did, so a player
 * that started early checks it at the end. */
#ifndef QUIPU_CLIENT_E2EE_ATTACHMENT_H
#define QUIPU_CLIENT_E2EE_ATTACHMENT_H

#include "base/err.h"
#include "client/e2ee/fields.h"
#include "client/e2ee/primitives.h"

enum {
	ATTACHMENT_CHUNK = 65536,
	ATTACHMENT_BOX = ATTACHMENT_CHUNK + PRIM_AEAD_TAG, /* a full chunk, sealed */
	ATTACHMENT_TYPE_MAX = 127,			   /* RFC 6838 4.2 */
	ATTACHMENT_NAME_MAX = 255,
	ATTACHMENT_BLURHASH_MAX = 64,
	ATTACHMENT_THUMB_MAX = 4096
};
#define ATTACHMENT_LEN_MAX (1ull << 40) /* bytes */

/* ---- the pointer: travels inside a content
 *
 * CBOR {1 object b16, 2 key b32, 3 length u, 4 digest b32, 5 media type s, 6 name s,
 * 7 width u, 8 height u, 9 duration u ms, 10 blurhash s, 11 thumbnail b}; those from 6
 * on are absent when they are zero or empty. */
struct attachment {
	uint8_t object[16]; /* random; stands in the URL */
	uint8_t key[PRIM_KEY];
	uint8_t digest[SHA256_LEN]; /* of the sealed object */
	uint64_t len;		    /* of the content, without padding */
	struct span type, name;	    /* text; a name has no slash and no control byte */
	uint32_t width, height;	    /* pixels */
	uint32_t duration_ms;
	struct span blurhash, thumb;
};

/* ERR_INVALID, with a message, when a field breaks the limits above. */
int attachment_check(const struct attachment *a, struct err *e);
/* Appends one map; `a` has passed attachment_check(). */
void attachment_put(struct buf *b, const struct attachment *a);
/* Reads one map; spans are borrowed from the input.  The cursor is bad when it is
 * none, or breaks a limit. */
void attachment_get(struct cursor *c, struct attachment *a);

/* ---- sizes */

/* Padmé (Nikitin and others, PURBs, 2019): at most 12 % more, and only the length's
 * leading bits remain visible. */
uint64_t attachment_padded(uint64_t len);
/* Bytes of the sealed object for a content of `len` bytes. */
uint64_t attachment_sealed_len(uint64_t len);

/* Where a chunk lies in the sealed object: for range requests.  Byte x of the content
 * is in chunk x / ATTACHMENT_CHUNK. */
struct attachment_place {
	uint64_t at;
	uint32_t n;    /* with its tag */
	uint32_t text; /* bytes of content in it; the rest is padding */
	bool last;
};
/* ERR_INVALID when the object has no such chunk. */
int attachment_place(uint64_t len, uint32_t chunk, struct attachment_place *at);

/* ---- one chunk */

struct attachment_keys {
	uint8_t key[PRIM_KEY], prefix[19];
};
void attachment_keys(struct attachment_keys *k, const uint8_t key[PRIM_KEY]);
/* `out` has n + 16 bytes, n <= ATTACHMENT_CHUNK; `out` may be `in`. */
void attachment_chunk_seal(const struct attachment_keys *k, uint32_t chunk, bool last, uint8_t *out,
			   const void *in, size_t n);
/* `out` has n - 16 bytes.  ERR_CHECKSUM when it is not this chunk of this file. */
int attachment_chunk_open(const struct attachment_keys *k, uint32_t chunk, bool last, uint8_t *out,
			  const void *in, size_t n);

/* ---- whole files, in a stream of constant memory
 *
 *	attachment_seal_start(&s, a, rand)       draws object id and key into `a`
 *	while file: attachment_seal_feed(...)    gives a chunk now and then
 *	while attachment_seal_end(...) > 0       the rest and the padding
 *	a->len and a->digest are there */
struct attachment_sealer {
	struct attachment *a;
	struct attachment_keys keys;
	struct prim_sha256 digest;
	uint64_t padded, done; /* bytes of the padded file, and how many are out */
	uint32_t chunk;
	bool ended;
	size_t fill;
	uint8_t text[ATTACHMENT_CHUNK];
};
void attachment_seal_start(struct attachment_sealer *s, struct attachment *a, struct rand *r);
/* Takes up to n bytes of the file and says how many in *taken; gives 0 or one sealed
 * chunk of ATTACHMENT_BOX bytes in `out`.  Call again until all are taken.  The file
 * ends at ATTACHMENT_LEN_MAX: then *taken is 0 and so is the answer. */
size_t attachment_seal_feed(struct attachment_sealer *s, const void *in, size_t n, size_t *taken,
			    uint8_t out[ATTACHMENT_BOX]);
/* The next sealed chunk after the file's end; 0 when the last one is out. */
size_t attachment_seal_end(struct attachment_sealer *s, uint8_t out[ATTACHMENT_BOX]);

struct attachment_opener {
	struct attachment_keys keys;
	struct prim_sha256 digest;
	uint8_t want[SHA256_LEN];
	uint64_t len;
	uint32_t chunk;
	bool ended;
	size_t fill;
	uint8_t box[ATTACHMENT_BOX];
};
void attachment_open_start(struct attachment_opener *o, const struct attachment *a);
/* Takes up to n bytes of the object; *out_len bytes of content come out, 0 to
 * ATTACHMENT_CHUNK.  Each is authentic, but see above: believe the whole only after
 * attachment_open_end().  ERR_CHECKSUM for a foreign chunk, ERR_FORMAT for padding that
 * is not zeros or bytes after the end. */
int attachment_open_feed(struct attachment_opener *o, const void *in, size_t n, size_t *taken,
			 uint8_t out[ATTACHMENT_CHUNK], size_t *out_len);
/* Instead of the next chunk of the object: its content, which was opened before and is
 * still there.  Only for whole ones; it is never the last. */
void attachment_open_had(struct attachment_opener *o, const uint8_t text[ATTACHMENT_CHUNK]);
/* ERR_AGAIN when the object was shorter, ERR_CHECKSUM when its digest is another
 * than the pointer's.  Wipes the keys, as it does on the sealing side. */
int attachment_open_end(struct attachment_opener *o);

#endif
