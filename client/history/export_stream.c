/* Writes and reads the encrypted stream of an export file. See export_stream.h. */
#include "base/assert.h"
#include "client/history/export_stream.h"

#include <inttypes.h>

#define MAGIC "QUIPUBAK"
#define PURPOSE "quipu/1 backup"

enum {
	VERSION = 4, /* also covers the encoding of the records */
	MAGIC_SIZE = 8,
	SECRET_SIZE = PRIM_KEY + 8,
	WRAPPED_MAX = 256,
	BLOCK_MAX = ARCHIVE_RAW_MAX + ARCHIVE_RAW_MAX / 4, /* even incompressible records fit */
};

static void make_nonce(uint8_t nonce[PRIM_AEAD_NONCE], uint64_t frame)
{
	memset(nonce, 0, PRIM_AEAD_NONCE);
	put_be64(nonce + PRIM_AEAD_NONCE - 8, frame);
}

void export_stream_release(struct export_stream *s)
{
	if (s->block)
		archive_finish(s->block, &s->frame);
	prim_wipe_buf(&s->frame);
	prim_wipe(s, sizeof *s);
}

/* ---- Writing ----------------------------------------------------------------------------- */

/* Writes s->frame, preceded by its length. */
static int write_sized(struct export_stream *s, struct err *e)
{
	uint8_t length[4];
	int rv;

	put_be32(length, (uint32_t)s->frame.len);
	rv = s->file->append(s->file->arg, length, sizeof length, e);
	if (!rv)
		rv = s->file->append(s->file->arg, s->frame.data, s->frame.len, e);
	buf_clear(&s->frame);
	return rv;
}

/* Writes the current block as a frame, or an empty frame if there is none. */
static int write_frame(struct export_stream *s, struct err *e)
{
	uint8_t nonce[PRIM_AEAD_NONCE];

	if (s->block)
		archive_finish(s->block, &s->frame);
	s->block = NULL;
	make_nonce(nonce, s->frames++);
	buf_extend(&s->frame, PRIM_AEAD_TAG);
	prim_aead_encrypt(s->frame.data, s->key, nonce, NULL, 0, s->frame.data,
			  s->frame.len - PRIM_AEAD_TAG);
	return write_sized(s, e);
}

int export_stream_create(struct export_stream *s, uint64_t account, struct bytes passphrase,
			 struct key_wrap_cost cost, struct rand *r, struct err *e)
{
	uint8_t head[MAGIC_SIZE + 4] = MAGIC, secret[SECRET_SIZE];
	int rv;

	s->account = account;
	rand_fill(r, s->key, sizeof s->key);
	memcpy(secret, s->key, PRIM_KEY);
	put_be64(secret + PRIM_KEY, account);
	buf_reserve(&s->frame, BLOCK_MAX + PRIM_AEAD_TAG);
	rv = key_wrap_encrypt(&s->frame, PURPOSE, passphrase, cost, secret, sizeof secret, r, e);
	prim_wipe(secret, sizeof secret);
	put_be32(head + MAGIC_SIZE, VERSION);
	if (!rv)
		rv = s->file->append(s->file->arg, head, sizeof head, e);
	return rv ? rv : write_sized(s, e);
}

int export_stream_add(struct export_stream *s, enum archive_kind kind, struct bytes data,
		      struct err *e)
{
	int rv;

	if (s->block && archive_add(s->block, kind, data))
		return 0;
	if (s->block && (rv = write_frame(s, e)))
		return rv;
	s->block = archive_begin(BLOCK_MAX);
	AN(archive_add(s->block, kind, data));
	return 0;
}

int export_stream_finish(struct export_stream *s, struct err *e)
{
	int rv = s->block ? write_frame(s, e) : 0;

	return rv ? rv : write_frame(s, e);
}

/* ---- Reading ----------------------------------------------------------------------------- */

static int fail_damaged(const struct export_stream *s, struct err *e)
{
	return err_set(e, ERR_CORRUPT, "the file is damaged before byte %" PRIu64, s->offset);
}

static int read_exactly(struct export_stream *s, void *p, size_t n, struct err *e)
{
	size_t got;
	int rv = s->file->read(s->file->arg, s->offset, p, n, &got, e);

	if (!rv && got < n)
		rv = err_set(e, ERR_CORRUPT, "the file is truncated or damaged");
	s->offset += n;
	return rv;
}

/* Reads a length, and then that many bytes into s->frame. */
static int read_sized(struct export_stream *s, size_t max, struct err *e)
{
	uint8_t length[4];
	int rv = read_exactly(s, length, sizeof length, e);
	size_t n;

	if (rv)
		return rv;
	n = get_be32(length);
	if (n < PRIM_AEAD_TAG || n > max)
		return fail_damaged(s, e);
	prim_wipe_buf(&s->frame);
	return read_exactly(s, buf_extend(&s->frame, n), n, e);
}

static int unwrap_secret(struct export_stream *s, struct bytes passphrase, struct err *e)
{
	struct cursor c = cursor_of(s->frame.data, s->frame.len);
	uint8_t secret[SECRET_SIZE];
	size_t n;
	int rv = key_wrap_decrypt(&c, PURPOSE, passphrase, secret, sizeof secret, &n, e);

	if (rv == ERR_PERM)
		return err_set(e, rv, "the passphrase is wrong");
	if (rv == ERR_NOMEM)
		return rv;
	if (rv || n != sizeof secret || !cursor_done(&c)) {
		rv = fail_damaged(s, e);
	} else {
		memcpy(s->key, secret, PRIM_KEY);
		s->account = get_be64(secret + PRIM_KEY);
	}
	prim_wipe(secret, sizeof secret);
	return rv;
}

int export_stream_open(struct export_stream *s, struct bytes passphrase, struct err *e)
{
	uint8_t head[MAGIC_SIZE + 4];
	int rv = read_exactly(s, head, sizeof head, e);

	if (rv == ERR_CORRUPT || (!rv && memcmp(head, MAGIC, MAGIC_SIZE) != 0))
		return err_set(e, ERR_VERSION, "the file is not a Quipu export");
	if (rv)
		return rv;
	if (get_be32(head + MAGIC_SIZE) != VERSION)
		return err_set(e, ERR_VERSION,
			       "the file has format version %u, but only %u is supported",
			       get_be32(head + MAGIC_SIZE), VERSION);
	rv = read_sized(s, WRAPPED_MAX, e);
	s->first_offset = s->offset;
	return rv ? rv : unwrap_secret(s, passphrase, e);
}

int export_stream_next(struct export_stream *s, struct buf *records, bool *end, struct err *e)
{
	uint8_t nonce[PRIM_AEAD_NONCE], byte;
	int rv = read_sized(s, BLOCK_MAX + PRIM_AEAD_TAG, e);
	size_t n;

	*end = false;
	buf_clear(records);
	if (rv)
		return rv;
	make_nonce(nonce, s->frames++);
	if (prim_aead_decrypt(s->frame.data, s->key, nonce, NULL, 0, s->frame.data, s->frame.len))
		return fail_damaged(s, e);
	n = s->frame.len - PRIM_AEAD_TAG;
	if (n)
		return archive_unpack(bytes_of(s->frame.data, n), records) ? fail_damaged(s, e) : 0;
	rv = s->file->read(s->file->arg, s->offset, &byte, 1, &n, e);
	if (!rv && n)
		rv = err_set(e, ERR_CORRUPT, "the file has extra data after byte %" PRIu64,
			     s->offset);
	*end = !rv;
	s->offset = s->first_offset;
	s->frames = 0;
	return rv;
}
