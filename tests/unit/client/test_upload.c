/* Tests pending uploads, which are messages that wait for their attachments to be uploaded. Covers
 * their stored format and their atomic transfer to the outbox. */
#include "client/transfer/upload.h"
#include "tests/lib/hex.h"
#include "tests/lib/messenger_fixture.h"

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
	upload->text = span_text("the secret trip");
	upload->n = 2;
	upload->file[0].attachment.type = span_text("image/png");
	upload->file[0].attachment.name = span_text("secret.png");
	upload->file[0].attachment.len = 5;
	upload->file[0].source = span_text("/home/a/secret.png");
	upload->file[0].size = 5;
	upload->file[0].mtime_ns = 1800000000000000000;
	upload->file[1].attachment.type = span_text("text/plain");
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

static void count_upload(void *arg, uint64_t id, struct buf *bytes)
{
	struct pending_upload *upload = malloc(sizeof *upload);

	assert_int_equal(pending_upload_decode(upload, id, bytes->data, bytes->len), 0);
	assert_int_equal(upload->n, 2);
	free(upload);
	++*(unsigned *)arg;
}

static unsigned count_pending(struct test_device *p)
{
	unsigned n = 0;

	pending_upload_each(p->messenger, count_upload, &n);
	return n;
}

static void message_is_sent_exactly_once_after_a_crash(void **state)
{
	struct pending_upload *upload = malloc(sizeof *upload);
	size_t survive;

	(void)state;
	for (survive = 0; survive < 3; survive++) {
		struct messenger_fixture *f = calloc(1, sizeof *f);
		struct test_device *p = &f->devices[0];
		uint64_t seq;
		struct err e;

		messenger_fixture_init(f, 2, 1);
		fixture_advance_ms(f, 1000);
		make_upload(upload, f->devices[1].account);
		assert_int_equal(pending_upload_store(p->messenger, upload, &e), 0);
		fixture_crash_device(f, 0, 0);
		assert_int_equal(count_pending(p), 1);
		fixture_advance_ms(f, 1000);
		assert_string_equal(received_text(&f->devices[1]), "");

		p->mem.fail_sync = ERR_IO;
		assert_int_equal(pending_upload_send(p->messenger, upload, &seq, &e), ERR_IO);
		p->mem.fail_sync = 0;
		fixture_crash_device(f, 0, survive);
		assert_int_equal(count_pending(p) + client_outbox_len(p->client), 1);
		if (count_pending(p))
			assert_int_equal(pending_upload_send(p->messenger, upload, &seq, &e), 0);
		assert_int_equal(count_pending(p), 0);
		fixture_advance_ms(f, 60000);
		assert_string_equal(received_text(&f->devices[1]), "the secret trip\n");
		assert_null(memmem(f->traffic.data, f->traffic.len, "secret", 6));
		messenger_fixture_release(f);
		free(f);
	}
	free(upload);
}

static void oversized_message_is_not_stored(void **state)
{
	struct messenger_fixture *f = calloc(1, sizeof *f);
	struct pending_upload *upload = malloc(sizeof *upload);
	char *text = malloc(CONTENT_TEXT_MAX);
	static uint8_t thumb[ATTACHMENT_THUMB_MAX];
	struct err e;
	unsigned i;

	(void)state;
	messenger_fixture_init(f, 1, 1);
	make_upload(upload, 9);
	memset(text, 'x', CONTENT_TEXT_MAX);
	upload->text = span_of(text, CONTENT_TEXT_MAX);
	for (i = 0; i < CONTENT_ATTACHMENTS_MAX; i++) {
		upload->file[i] = upload->file[0];
		upload->file[i].attachment.thumb = span_of(thumb, sizeof thumb);
	}
	upload->n = i;
	assert_int_not_equal(pending_upload_store(f->devices[0].messenger, upload, &e), 0);
	assert_int_equal(count_pending(&f->devices[0]), 0);
	messenger_fixture_release(f);
	free(f);
	free(upload);
	free(text);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(pending_upload_round_trips),
		cmocka_unit_test(version_1_row_round_trips),
		cmocka_unit_test(message_is_sent_exactly_once_after_a_crash),
		cmocka_unit_test(oversized_message_is_not_stored),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
