/* Tests pending uploads, which are messages that wait for their attachments to be uploaded. Covers
 * their stored format. tests/scenario/messenger/test_files.py covers the transfer. */
#include "client/attachments/upload.h"
#include "tests/lib/hex.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

/* A row in format version 1, which clients must always be able to read. */
static const char golden[] = "a40109025007070707070707070707070707070707036268690482a501a80150"
			     "0000000000000000000000000000000002582000000000000000000000000000"
			     "0000000000000000000000000000000000000003050458200000000000000000"
			     "0000000000000000000000000000000000000000000000000569696d6167652f"
			     "706e670665612e706e6707030804020003462f612e706e670405051b18fae276"
			     "93b40000a501a501500000000000000000000000000000000002582000000000"
			     "0000000000000000000000000000000000000000000000000000000003000458"
			     "2000000000000000000000000000000000000000000000000000000000000000"
			     "00056a746578742f706c61696e0201034004000500";

static void make_upload(struct pending_upload *upload, uint64_t to)
{
	memset(upload, 0, sizeof *upload);
	upload->id = 1;
	upload->to = to;
	memset(upload->mid, 7, sizeof upload->mid);
	upload->text = bytes_text("the secret trip");
	upload->reply_author = 3;
	upload->reply_mid[0] = 4;
	upload->ranges = bytes_of("\2\0\4\0\6", 5);
	upload->ttl_s = 60;
	upload->original = true;
	upload->n = 2;
	upload->file[0].attachment.type = bytes_text("image/png");
	upload->file[0].attachment.name = bytes_text("secret.png");
	upload->file[0].attachment.len = 5;
	upload->file[0].source = bytes_text("/home/a/secret.png");
	upload->file[0].size = 5;
	upload->file[0].mtime_ns = 1800000000000000000;
	upload->file[1].attachment.type = bytes_text("text/plain");
	upload->file[1].created = true;
}

static void pending_upload_round_trips(void **state)
{
	struct pending_upload *upload = malloc(sizeof *upload), *decoded = malloc(sizeof *decoded);
	struct buf a = BUF_INIT, b = BUF_INIT;
	size_t i;

	(void)state;
	make_upload(upload, 9);
	pending_upload_encode(&a, upload);
	assert_int_equal(pending_upload_decode(decoded, 1, a.data, a.len), 0);
	assert_int_equal(decoded->id, 1);
	assert_int_equal(decoded->file[0].mtime_ns, upload->file[0].mtime_ns);
	assert_true(decoded->file[1].created && !decoded->file[0].created);
	assert_true(decoded->original && decoded->ttl_s == 60 && decoded->reply_mid[0] == 4);
	pending_upload_encode(&b, decoded);
	assert_int_equal(a.len, b.len);
	assert_memory_equal(a.data, b.data, a.len);
	for (i = 0; i < a.len; i++)
		assert_int_equal(pending_upload_decode(decoded, 1, a.data, i), ERR_FORMAT);
	buf_release(&a);
	buf_release(&b);
	free(upload);
	free(decoded);
}

static void version_1_row_round_trips(void **state)
{
	struct pending_upload *upload = malloc(sizeof *upload);
	struct buf want = BUF_INIT, b = BUF_INIT;

	(void)state;
	hex_put(&want, golden);
	assert_int_equal(pending_upload_decode(upload, 1, want.data, want.len), 0);
	assert_int_equal(upload->to, 9);
	assert_int_equal(upload->file[0].attachment.width, 3);
	pending_upload_encode(&b, upload);
	assert_int_equal(b.len, want.len);
	assert_memory_equal(b.data, want.data, b.len);
	buf_release(&want);
	buf_release(&b);
	free(upload);
}

static void rows_are_found_in_the_order_of_their_ids(void **state)
{
	struct vault *vault = vault_new(&rand_real);
	struct pending_upload upload, loaded;
	struct buf storage = BUF_INIT;
	struct db *db;

	(void)state;
	assert_int_equal(db_open(&db, NULL, vault, &rand_real, NULL), 0);
	make_upload(&upload, 9);
	for (upload.id = 30; upload.id; upload.id -= 10)
		pending_upload_store(db, vault, &rand_real, &upload);
	pending_upload_delete(db, 20);
	assert_int_equal(db_commit(db, false, NULL), 0);
	assert_int_equal(pending_upload_count(db), 2);
	assert_int_equal(pending_upload_next(db, 0), 10);
	assert_int_equal(pending_upload_next(db, 10), 30);
	assert_int_equal(pending_upload_next(db, 30), 0);
	assert_int_equal(pending_upload_load(db, vault, 20, &loaded, &storage), ERR_CHECKSUM);
	assert_int_equal(pending_upload_load(db, vault, 30, &loaded, &storage), 0);
	assert_int_equal(loaded.to, 9);
	buf_release(&storage);
	db_close(db);
	vault_free(vault);
}

static void only_an_unchanged_message_is_the_same(void **state)
{
	struct pending_upload a, b;

	(void)state;
	make_upload(&a, 9);
	assert_false(pending_upload_same(&a, &a)); /* the second file is a pipe */
	a.n = 1;
	b = a;
	b.mid[0]++;
	assert_true(pending_upload_same(&a, &b));
	b.original = false;
	assert_false(pending_upload_same(&a, &b));
	b = a;
	b.file[0].mtime_ns++;
	assert_false(pending_upload_same(&a, &b));
}

static void oversized_message_is_rejected_before_the_upload(void **state)
{
	static uint8_t text[CONTENT_TEXT_MAX], thumb[ATTACHMENT_THUMB_MAX];
	struct pending_upload upload;

	(void)state;
	make_upload(&upload, 9);
	assert_int_equal(pending_upload_check(&upload, NULL), 0);
	upload.text = bytes_of(memset(text, 'x', sizeof text), sizeof text);
	upload.file[0].attachment.thumb = bytes_of(thumb, sizeof thumb);
	for (upload.n = 1; upload.n < CONTENT_ATTACHMENTS_MAX; upload.n++)
		upload.file[upload.n] = upload.file[0];
	assert_int_not_equal(pending_upload_check(&upload, NULL), 0);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(pending_upload_round_trips),
		cmocka_unit_test(version_1_row_round_trips),
		cmocka_unit_test(rows_are_found_in_the_order_of_their_ids),
		cmocka_unit_test(only_an_unchanged_message_is_the_same),
		cmocka_unit_test(oversized_message_is_rejected_before_the_upload),
	};

	prim_init();
	return cmocka_run_group_tests(tests, NULL, NULL);
}
