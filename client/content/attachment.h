/* Attachment encryption. The sender encrypts a file and uploads it to the media service, which
 * learns only its size and digest. The key travels in an attachment pointer inside an encrypted
 * message.
 *
 *   plaintext    file | zeros up to the Padmé size, split into chunks of 65,536 bytes
 *   key, prefix  HKDF-SHA-256(random file key, "quipu/1 attachment")
 *   nonce        prefix (19) | chunk index (4, big-endian) | last-chunk flag (1)
 *   object       the chunks, each encrypted with XChaCha20-Poly1305 and followed by its tag
 *
 * This is the STREAM construction: a chunk can be fetched and verified on its own, and the
 * last-chunk flag reveals truncation. Any holder of the key can produce valid tags, so only the
 * digest of the entire object authenticates the sender. A player that starts early must still
 * verify the digest at the end. */
#ifndef QUIPU_CLIENT_CONTENT_ATTACHMENT_H
#define QUIPU_CLIENT_CONTENT_ATTACHMENT_H

#include "base/err.h"
#include "client/e2ee/fields.h"
#include "client/e2ee/primitives.h"

enum {
	ATTACHMENT_CHUNK = 65536,
	ATTACHMENT_ENCRYPTED_CHUNK = ATTACHMENT_CHUNK +
				     PRIM_AEAD_TAG, /* a full chunk with its tag */
	ATTACHMENT_TYPE_MAX = 127,		    /* RFC 6838 4.2 */
	ATTACHMENT_NAME_MAX = 255,
	ATTACHMENT_BLURHASH_MAX = 64,
	ATTACHMENT_THUMB_MAX = 4096
};
#define ATTACHMENT_LEN_MAX (1ull << 40) /* bytes */

/* An attachment pointer. Its CBOR encoding (notation in fields.h) is {1 object b16, 2 key b32,
 * 3 length u, 4 digest b32, 5 media type s, 6 name s, 7 width u, 8 height u, 9 duration in ms
 * u, 10 blurhash s, 11 thumbnail b}. Fields 6 to 11 are omitted when zero or empty, and
 * further fields are skipped. */
struct attachment {
	uint8_t object[16]; /* random object ID, used in the URL */
	uint8_t key[PRIM_KEY];
	uint8_t digest[SHA256_LEN]; /* of the encrypted object */
	uint64_t len;		    /* file size in bytes, without padding */
	struct bytes type, name;    /* UTF-8 without control characters; no slash in the name */
	uint32_t width, height;	    /* pixels */
	uint32_t duration_ms;
	struct bytes blurhash, thumb;
};

/* Returns ERR_INVALID if a field exceeds the limits above or contains invalid characters. */
int attachment_check(const struct attachment *a, struct err *e);

/* Returns true if the media type starts with `prefix`, such as "image/". */
static inline bool attachment_has_type(const struct attachment *a, const char *prefix)
{
	return a->type.len >= strlen(prefix) && memcmp(a->type.data, prefix, strlen(prefix)) == 0;
}

/* Appends the encoded pointer. `a` must have passed attachment_check(). */
void attachment_encode(struct buf *b, const struct attachment *a);

/* Decodes a pointer, whose ranges then point into the input. Sets c->bad if it is invalid.
 * Returns false if it has skipped fields of a later version. */
bool attachment_decode(struct cursor *c, struct attachment *a);

/* ---- sizes */

/* Returns the padded length according to Padmé (Nikitin et al., PURBs, 2019), which adds at
 * most 12 % and reveals only the leading bits of the length. */
uint64_t attachment_padded_len(uint64_t len);

/* Returns the size of the encrypted object for a file of `len` bytes. */
uint64_t attachment_encrypted_len(uint64_t len);

/* The byte range of a chunk in the encrypted object, for range requests. Byte x of the file is
 * in chunk x / ATTACHMENT_CHUNK. */
struct attachment_range {
	uint64_t offset;
	uint32_t n;		/* length, including the tag */
	uint32_t plaintext_len; /* bytes of the file in this chunk, without padding */
	bool last;
};
/* Locates a chunk of a file of `len` bytes. Returns ERR_INVALID if it is out of range. */
int attachment_chunk_range(uint64_t len, uint32_t chunk, struct attachment_range *range);

/* ---- single chunks ----------------------------------------------------------------------- */

struct attachment_keys {
	uint8_t key[PRIM_KEY], prefix[19];
};
void attachment_derive_keys(struct attachment_keys *k, const uint8_t key[PRIM_KEY]);

/* Encrypts n <= ATTACHMENT_CHUNK bytes into n + 16 bytes. `out` may equal `in`. */
void attachment_encrypt_chunk(const struct attachment_keys *k, uint32_t chunk, bool last,
			      uint8_t *out, const void *in, size_t n);

/* Decrypts n bytes into n - 16 bytes. Returns ERR_CHECKSUM if authentication fails. */
int attachment_decrypt_chunk(const struct attachment_keys *k, uint32_t chunk, bool last,
			     uint8_t *out, const void *in, size_t n);

/* Decrypts a chunk of an object in place, which leaves range->plaintext_len bytes of the file.
 * Returns ERR_CHECKSUM if authentication fails, or ERR_FORMAT for nonzero padding. The file is
 * authentic only if the object also has the digest of its pointer. */
int attachment_open_chunk(const struct attachment_keys *k, uint32_t chunk,
			  const struct attachment_range *range, uint8_t *data);

/* Encrypts a file in constant memory. Call attachment_encrypt_init(), which generates the
 * object ID and key in `a`. Then pass the file to attachment_encrypt_update(), and call
 * attachment_encrypt_final() until it returns 0. a->len and a->digest are then set. */
struct attachment_encryptor {
	struct attachment *a;
	struct attachment_keys keys;
	struct prim_sha256 digest;
	uint64_t padded, done; /* padded file size, and bytes encrypted so far */
	uint32_t chunk;
	bool ended;
	size_t buffered;
	uint8_t plaintext[ATTACHMENT_CHUNK];
};
void attachment_encrypt_init(struct attachment_encryptor *enc, struct attachment *a,
			     struct rand *r);

/* Consumes up to n bytes of the file and sets *consumed. Returns the number of bytes written to
 * `out`, which is 0 or one full chunk. Repeat the call until the input is consumed. Once the
 * file reaches ATTACHMENT_LEN_MAX, both results are 0. */
size_t attachment_encrypt_update(struct attachment_encryptor *enc, const void *in, size_t n,
				 size_t *consumed, uint8_t out[ATTACHMENT_ENCRYPTED_CHUNK]);

/* Writes the next of the remaining chunks and returns its size, or 0 after the last. */
size_t attachment_encrypt_final(struct attachment_encryptor *enc,
				uint8_t out[ATTACHMENT_ENCRYPTED_CHUNK]);

#endif
