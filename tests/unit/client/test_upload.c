/* Messages that wait for their files: what is kept of them, and that a crash between the
 * last upload and the outbox neither loses nor doubles one. */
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
/* after the four headers that it needs */
#include <cmocka.h>

/* A row of version 1, which devices must read for ever. */
static const char golden[] = "a40109025007070707070707070707070707070707036268690482a501a80150"
			     "0000000000000000000000000000000002582000000000000000000000000000"
			     "0000000000000000000000000000000000000003050458200000000000000000"
			     "0000000000000000000000000000000000000000000000000569696d6167652f"
			     "706e670665612e706e6707030804020003462f612e706e670405051b18fae276"
			     "93b40000a501a501500000000000000000000000000000000002582000000000"
			     "0000000000000000000000000000000000000000000000000000000003000458"
			     "2000000000000000000000000000000000000000000000000000000000000000"
			     "00056a746578742f706c61696e0201034004000500";

static void make(struct pending_upload *s, uint64_t to)
{
	memset(s, 0, sizeof *s);
	s->id = 1;
	s->to = to;
	memset(s->mid, 7, sizeof s->mid);
	s->text = span_text("the secret trip");
	s->n = 2;
	s->file[0].attachment.type = span_text("image/png");
	s->file[0].attachment.name = span_text("secret.png");
	s->file[0].attachment.len = 5;
	s->file[0].source = span_text("/home/a/secret.png");
	s->file[0].size = 5;
	s->file[0].mtime_ns = 1800000000000000000;
	s->file[1].attachment.type = span_text("text/plain");
	s->file[1].created = true;
}

static void a_row_comes_back_as_it_was(void **state)
{
	struct pending_upload *s = malloc(sizeof *s), *t = malloc(sizeof *t);
	struct buf a = BUF_INIT, b = BUF_INIT;
	size_t i;

	(void)state;
	make(s, 9);
	pending_upload_encode(&a, s);
	assert_int_equal(pending_upload_decode(t, 1, a.data, a.len), 0);
	assert_int_equal(t->id, 1);
	assert_int_equal(t->file[0].mtime_ns, s->file[0].mtime_ns);
	assert_true(t->file[1].created && !t->file[0].created);
	pending_upload_encode(&b, t);
	assert_int_equal(a.len, b.len);
	assert_memory_equal(a.data, b.data, a.len);
	for (i = 0; i < a.len; i++)
		assert_int_equal(pending_upload_decode(t, 1, a.data, i), ERR_FORMAT);
	buf_release(&a);
	buf_release(&b);
	free(s);
	free(t);
}

static void the_bytes_stay(void **state)
{
	struct pending_upload *s = malloc(sizeof *s);
	struct buf want = BUF_INIT, b = BUF_INIT;

	(void)state;
	hex_put(&want, golden);
	assert_int_equal(pending_upload_decode(s, 1, want.data, want.len), 0);
	assert_int_equal(s->to, 9);
	assert_int_equal(s->file[0].attachment.width, 3);
	pending_upload_encode(&b, s);
	assert_int_equal(b.len, want.len);
	assert_memory_equal(b.data, want.data, b.len);
	buf_release(&want);
	buf_release(&b);
	free(s);
}

static void count(void *arg, uint64_t id, struct buf *bytes)
{
	struct pending_upload *s = malloc(sizeof *s);

	assert_int_equal(pending_upload_decode(s, id, bytes->data, bytes->len), 0);
	assert_int_equal(s->n, 2);
	free(s);
	++*(unsigned *)arg;
}

static unsigned kept(struct phone *p)
{
	unsigned n = 0;

	pending_upload_each(p->crypt, count, &n);
	return n;
}

static void it_is_sent_once_wherever_the_crash_comes(void **state)
{
	struct pending_upload *s = malloc(sizeof *s);
	size_t survive;

	(void)state;
	for (survive = 0; survive < 3; survive++) {
		struct phones *w = calloc(1, sizeof *w);
		struct phone *p = &w->phone[0];
		uint64_t seq;
		struct err e;

		phones_init(w, 2, 1);
		phones_pass(w, 1000);
		make(s, w->phone[1].account);
		assert_int_equal(pending_upload_store(p->crypt, s, &e), 0);
		phone_crash(w, 0, 0);
		assert_int_equal(kept(p), 1);
		phones_pass(w, 1000);
		assert_string_equal(phone_log(&w->phone[1]), "");

		p->mem.fail_sync = ERR_IO;
		assert_int_equal(pending_upload_send(p->crypt, s, &seq, &e), ERR_IO);
		p->mem.fail_sync = 0;
		phone_crash(w, 0, survive);
		assert_int_equal(kept(p) + client_outbox_len(p->client), 1);
		if (kept(p))
			assert_int_equal(pending_upload_send(p->crypt, s, &seq, &e), 0);
		assert_int_equal(kept(p), 0);
		phones_pass(w, 60000);
		assert_string_equal(phone_log(&w->phone[1]), "the secret trip\n");
		assert_null(memmem(w->seen.data, w->seen.len, "secret", 6));
		phones_release(w);
		free(w);
	}
	free(s);
}

static void what_can_never_be_sent_is_not_kept(void **state)
{
	struct phones *w = calloc(1, sizeof *w);
	struct pending_upload *s = malloc(sizeof *s);
	char *text = malloc(CONTENT_TEXT_MAX);
	static uint8_t thumb[ATTACHMENT_THUMB_MAX];
	struct err e;
	unsigned i;

	(void)state;
	phones_init(w, 1, 1);
	make(s, 9);
	memset(text, 'x', CONTENT_TEXT_MAX);
	s->text = span_of(text, CONTENT_TEXT_MAX);
	for (i = 0; i < CONTENT_ATTACHMENTS_MAX; i++) {
		s->file[i] = s->file[0];
		s->file[i].attachment.thumb = span_of(thumb, sizeof thumb);
	}
	s->n = i;
	assert_int_not_equal(pending_upload_store(w->phone[0].crypt, s, &e), 0);
	assert_int_equal(kept(&w->phone[0]), 0);
	phones_release(w);
	free(w);
	free(s);
	free(text);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(a_row_comes_back_as_it_was),
		cmocka_unit_test(the_bytes_stay),
		cmocka_unit_test(it_is_sent_once_wherever_the_crash_comes),
		cmocka_unit_test(what_can_never_be_sent_is_not_kept),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
