/* Attachments: sizes, chunks by themselves, whole files in a stream, and what a server
 * or a fellow recipient may try with them.  The pointer is tested by test_content. */
#include "base/assert.h"
#include "client/content/attachment.h"
#include "tests/lib/hex.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
/* after the four headers that it needs */
#include <cmocka.h>

static void test_sizes(void **state)
{
	/* clang-format off */
	static const uint64_t padme[][2] = {
		{ 0, 0 }, { 1, 1 }, { 2, 2 }, { 7, 7 }, { 8, 8 }, { 9, 10 }, { 100, 104 },
		{ 1000, 1024 }, { 65535, 65536 }, { 65536, 65536 }, { 65537, 67584 },
		{ 1000000, 1015808 }, { (1u << 30) + 1, 1107296256 },
	};
	/* clang-format on */
	uint64_t len, padded;
	size_t i;

	(void)state;
	for (i = 0; i < sizeof padme / sizeof *padme; i++)
		assert_int_equal(attachment_padded_len(padme[i][0]), padme[i][1]);
	for (len = 1; len < 1ull << 40; len += 1 + len / 7) {
		padded = attachment_padded_len(len);
		assert_true(padded >= len && padded - len <= len * 12 / 100);
		assert_true(attachment_padded_len(padded) == padded);
	}
	assert_int_equal(attachment_encrypted_len(0), 16);
	assert_int_equal(attachment_encrypted_len(65536), 65552);
	assert_int_equal(attachment_encrypted_len(65537), 67584 + 32);
}

/* A sealed object, fed in pieces of `piece` bytes. */
static void seal(struct attachment *a, const uint8_t *file, size_t len, size_t piece,
		 struct buf *object)
{
	struct attachment_encryptor *s = malloc(sizeof *s);
	size_t at = 0, taken, n;
	struct rand r;

	AN(s != NULL);
	rand_seeded(&r, len);
	memset(a, 0, sizeof *a);
	attachment_encrypt_init(s, a, &r);
	while (at < len) {
		n = len - at < piece ? len - at : piece;
		n = attachment_encrypt_update(s, file + at, n, &taken,
					      buf_reserve(object, ATTACHMENT_ENCRYPTED_CHUNK));
		object->len += n;
		at += taken;
	}
	while ((n = attachment_encrypt_final(s, buf_reserve(object, ATTACHMENT_ENCRYPTED_CHUNK))) >
	       0)
		object->len += n;
	free(s);
}

static int open_all(const struct attachment *a, const uint8_t *object, size_t len, size_t piece,
		    struct buf *file)
{
	struct attachment_decryptor *o = malloc(sizeof *o);
	size_t at = 0, taken, n, out;
	int rv = 0;

	AN(o != NULL);
	attachment_decrypt_init(o, a);
	while (rv == 0 && at < len) {
		n = len - at < piece ? len - at : piece;
		rv = attachment_decrypt_update(o, object + at, n, &taken,
					       buf_reserve(file, ATTACHMENT_CHUNK), &out);
		file->len += out;
		at += taken;
	}
	if (rv == 0)
		rv = attachment_decrypt_final(o);
	free(o);
	return rv;
}

static const size_t edges[] = { 0, 1, 65535, 65536, 65537, 131072, 300000 };

static void test_whole_files(void **state)
{
	static uint8_t file[300000];
	static const size_t pieces[] = { 1, 1000, 65536, 65552, 1000000 };
	struct buf object = BUF_INIT, first = BUF_INIT, back = BUF_INIT;
	struct attachment a;
	struct rand r;
	size_t i, k;

	(void)state;
	rand_seeded(&r, 5);
	rand_fill(&r, file, sizeof file);
	for (i = 0; i < sizeof edges / sizeof *edges; i++)
		for (k = 0; k < sizeof pieces / sizeof *pieces; k++) {
			buf_clear(&object);
			buf_clear(&back);
			seal(&a, file, edges[i], pieces[k], &object);
			assert_int_equal(a.len, edges[i]);
			assert_int_equal(object.len, attachment_encrypted_len(edges[i]));
			if (k == 0) {
				buf_clear(&first);
				buf_put(&first, object.data, object.len);
			}
			assert_memory_equal(object.data, first.data, first.len);
			assert_int_equal(open_all(&a, object.data, object.len, pieces[k], &back),
					 0);
			assert_int_equal(back.len, edges[i]);
			if (back.len)
				assert_memory_equal(back.data, file, back.len);
		}
	buf_release(&object);
	buf_release(&first);
	buf_release(&back);
}

/* A player jumps into the middle. */
static void test_one_chunk(void **state)
{
	struct buf object = BUF_INIT;
	uint8_t *file = calloc(1, 200000), out[ATTACHMENT_CHUNK];
	struct attachment_range at;
	struct attachment_keys k;
	struct attachment a;
	uint32_t chunk;

	(void)state;
	AN(file != NULL);
	file[131072 + 5] = 77;
	seal(&a, file, 200000, 4096, &object);
	attachment_derive_keys(&k, a.key);
	for (chunk = 0; attachment_chunk_range(a.len, chunk, &at) == 0; chunk++) {
		assert_int_equal(attachment_decrypt_chunk(&k, chunk, at.last, out,
							  object.data + at.offset, at.n),
				 0);
		assert_memory_equal(out, file + chunk * (size_t)ATTACHMENT_CHUNK, at.plaintext_len);
		/* Under another number, or with the other flag, it is nobody's. */
		assert_int_equal(attachment_decrypt_chunk(&k, chunk + 1, at.last, out,
							  object.data + at.offset, at.n),
				 ERR_CHECKSUM);
		assert_int_equal(attachment_decrypt_chunk(&k, chunk, !at.last, out,
							  object.data + at.offset, at.n),
				 ERR_CHECKSUM);
	}
	assert_int_equal(chunk, 4);
	assert_true(at.last && at.plaintext_len == 200000 - 3 * 65536);
	assert_int_equal(attachment_decrypt_chunk(&k, 0, false, out, object.data,
						  ATTACHMENT_ENCRYPTED_CHUNK + 1),
			 ERR_CHECKSUM);
	assert_int_equal(attachment_chunk_range(UINT64_MAX, 0, &at), ERR_INVALID);
	free(file);
	buf_release(&object);
}

static void test_damage(void **state)
{
	struct buf object = BUF_INIT, back = BUF_INIT;
	uint8_t *file = calloc(1, 140000);
	struct attachment a, b;

	(void)state;
	AN(file != NULL);
	seal(&a, file, 140000, 65536, &object);
	/* Cut at a chunk's end, cut anywhere, longer, a bit, two chunks exchanged. */
	assert_int_equal(open_all(&a, object.data, ATTACHMENT_ENCRYPTED_CHUNK, 999, &back),
			 ERR_AGAIN);
	assert_int_equal(open_all(&a, object.data, 100, 999, &back), ERR_AGAIN);
	assert_int_equal(open_all(&a, object.data, 0, 999, &back), ERR_AGAIN);
	buf_u8(&object, 0);
	assert_int_equal(open_all(&a, object.data, object.len, 999, &back), ERR_FORMAT);
	object.len--;
	object.data[70000] ^= 1;
	assert_int_equal(open_all(&a, object.data, object.len, 999, &back), ERR_CHECKSUM);
	object.data[70000] ^= 1;

	/* The pointer says that the file is shorter: the rest is no padding. */
	b = a;
	file[139999] = 1;
	buf_clear(&object);
	seal(&a, file, 140000, 65536, &object);
	b = a;
	b.len = 139999;
	assert_int_equal(attachment_encrypted_len(b.len), object.len);
	assert_int_equal(open_all(&b, object.data, object.len, 999, &back), ERR_FORMAT);

	/* A fellow recipient has the key, seals other bytes, and the server plays along:
	 * every chunk is right, the digest is not. */
	b = a;
	memset(b.digest, 1, sizeof b.digest);
	assert_int_equal(open_all(&b, object.data, object.len, 999, &back), ERR_CHECKSUM);
	free(file);
	buf_release(&object);
	buf_release(&back);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_sizes),
		cmocka_unit_test(test_whole_files),
		cmocka_unit_test(test_one_chunk),
		cmocka_unit_test(test_damage),
	};

	prim_init();
	return cmocka_run_group_tests(tests, NULL, NULL);
}
