/* Tests attachment encryption: padded sizes, streaming, decryption of single chunks, and tampering
 * by the server or another recipient. test_content.c tests the attachment pointer. */
#include "base/assert.h"
#include "client/content/attachment.h"
#include "tests/lib/hex.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

static void test_padded_and_encrypted_sizes(void **state)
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

/* Encrypts `file` into `object`, feeding the encryptor `piece` bytes at a time. */
static void encrypt_file(struct attachment *a, const uint8_t *file, size_t len, size_t piece,
			 struct buf *object)
{
	struct attachment_encryptor *s = malloc(sizeof *s);
	size_t at = 0, consumed, n;
	struct rand r;

	AN(s != NULL);
	rand_seeded(&r, len);
	memset(a, 0, sizeof *a);
	attachment_encrypt_init(s, a, &r);
	while (at < len) {
		n = len - at < piece ? len - at : piece;
		n = attachment_encrypt_update(s, file + at, n, &consumed,
					      buf_reserve(object, ATTACHMENT_ENCRYPTED_CHUNK));
		object->len += n;
		at += consumed;
	}
	while ((n = attachment_encrypt_final(s, buf_reserve(object, ATTACHMENT_ENCRYPTED_CHUNK))) >
	       0)
		object->len += n;
	free(s);
}

static int decrypt_file(const struct attachment *a, const uint8_t *object, struct buf *file)
{
	struct attachment_range at;
	struct attachment_keys k;
	int rv = 0;

	attachment_derive_keys(&k, a->key);
	for (uint32_t chunk = 0; !rv && attachment_chunk_range(a->len, chunk, &at) == 0; chunk++) {
		rv = attachment_open_chunk(
			&k, chunk, &at, memcpy(buf_reserve(file, at.n), object + at.offset, at.n));
		file->len += at.plaintext_len;
	}
	return rv;
}

static const size_t boundary_sizes[] = { 0, 1, 65535, 65536, 65537, 131072, 300000 };

static void test_streaming_round_trip(void **state)
{
	static uint8_t file[300000];
	static const size_t pieces[] = { 1, 1000, 65536, 65552, 1000000 };
	struct buf object = BUF_INIT, first = BUF_INIT, decrypted = BUF_INIT;
	struct attachment a;
	struct rand r;
	size_t i, k;

	(void)state;
	rand_seeded(&r, 5);
	rand_fill(&r, file, sizeof file);
	for (i = 0; i < sizeof boundary_sizes / sizeof *boundary_sizes; i++)
		for (k = 0; k < sizeof pieces / sizeof *pieces; k++) {
			buf_clear(&object);
			buf_clear(&decrypted);
			encrypt_file(&a, file, boundary_sizes[i], pieces[k], &object);
			assert_int_equal(a.len, boundary_sizes[i]);
			assert_int_equal(object.len, attachment_encrypted_len(boundary_sizes[i]));
			if (k == 0) {
				buf_clear(&first);
				buf_put(&first, object.data, object.len);
			}
			assert_memory_equal(object.data, first.data, first.len);
			assert_int_equal(decrypt_file(&a, object.data, &decrypted), 0);
			assert_int_equal(decrypted.len, boundary_sizes[i]);
			if (decrypted.len)
				assert_memory_equal(decrypted.data, file, decrypted.len);
		}
	buf_release(&object);
	buf_release(&first);
	buf_release(&decrypted);
}

/* A media player that seeks must be able to decrypt a chunk without the preceding ones. */
static void test_chunks_decrypt_independently(void **state)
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
	encrypt_file(&a, file, 200000, 4096, &object);
	attachment_derive_keys(&k, a.key);
	for (chunk = 0; attachment_chunk_range(a.len, chunk, &at) == 0; chunk++) {
		assert_int_equal(attachment_decrypt_chunk(&k, chunk, at.last, out,
							  object.data + at.offset, at.n),
				 0);
		assert_memory_equal(out, file + chunk * (size_t)ATTACHMENT_CHUNK, at.plaintext_len);
		/* Decryption fails with the wrong chunk number or last-chunk flag. */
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

static void test_tampering_is_detected(void **state)
{
	struct buf object = BUF_INIT, decrypted = BUF_INIT;
	uint8_t *file = calloc(1, 140000);
	struct attachment a, b;

	(void)state;
	AN(file != NULL);
	encrypt_file(&a, file, 140000, 65536, &object);
	/* Truncation at a chunk boundary, and a flipped bit. */
	b = a;
	b.len = ATTACHMENT_CHUNK;
	assert_int_equal(decrypt_file(&b, object.data, &decrypted), ERR_CHECKSUM);
	object.data[70000] ^= 1;
	assert_int_equal(decrypt_file(&a, object.data, &decrypted), ERR_CHECKSUM);
	object.data[70000] ^= 1;

	/* The pointer understates the length, so the remaining bytes are not valid padding. */
	b = a;
	file[139999] = 1;
	buf_clear(&object);
	encrypt_file(&a, file, 140000, 65536, &object);
	b = a;
	b.len = 139999;
	assert_int_equal(attachment_encrypted_len(b.len), object.len);
	assert_int_equal(decrypt_file(&b, object.data, &decrypted), ERR_FORMAT);
	free(file);
	buf_release(&object);
	buf_release(&decrypted);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_padded_and_encrypted_sizes),
		cmocka_unit_test(test_streaming_round_trip),
		cmocka_unit_test(test_chunks_decrypt_independently),
		cmocka_unit_test(test_tampering_is_detected),
	};

	prim_init();
	return cmocka_run_group_tests(tests, NULL, NULL);
}
