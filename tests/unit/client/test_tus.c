/* Uploads by tus, against a server that loses calls and answers, forgets uploads, is full
 * or takes a part only; and what each call looks like. */
#include "client/transfer/tus.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
/* after the four headers that it needs */
#include <cmocka.h>

static const uint8_t digest[SHA256_LEN] = { 1, 2, 3 };

static void answered(struct tus *t, const char *text)
{
	struct client_response a;
	struct err e;

	client_response_init(&a);
	a.bodyless = t->state == TUS_QUERY;
	assert_int_equal(client_response_feed(&a, text, strlen(text), &e), 1);
	tus_on_response(t, &a);
	client_response_release(&a);
}

static void the_calls_are_those_of_the_protocol(void **state)
{
	struct client_request q;
	struct rand r;
	struct tus t;

	(void)state;
	rand_seeded(&r, 1);
	tus_init(&t, 100, digest, NULL, &r);
	tus_next_request(&t, &q);
	assert_string_equal(q.method, "POST");
	assert_string_equal(q.path, "/v1/media");
	assert_string_equal(q.headers, "Tus-Resumable: 1.0.0\r\nUpload-Length: 100\r\n"
				       "Upload-Metadata: digest "
				       "AQIDAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=\r\n");
	assert_non_null(q.body);
	answered(&t, "HTTP/1.1 201 Created\r\nContent-Length: 0\r\nLocation: "
		     "http://a:1/v1/media/000102030405060708090a0b0c0d0e0f\r\n\r\n");
	tus_next_request(&t, &q);
	assert_string_equal(q.method, "PATCH");
	assert_string_equal(q.path, "/v1/media/000102030405060708090a0b0c0d0e0f");
	assert_int_equal(q.body_len, 100);
	assert_null(q.body);
	assert_non_null(strstr(q.headers, "Upload-Offset: 0\r\n"));
	tus_on_response(&t, NULL);
	assert_true(t.wait_ms >= TUS_RETRY_MIN_MS / 2 && t.wait_ms <= TUS_RETRY_MIN_MS);
	tus_next_request(&t, &q);
	assert_string_equal(q.method, "HEAD");
	/* A length in an answer to HEAD is that of what GET would have. */
	answered(&t, "HTTP/1.1 200 OK\r\nContent-Length: 5000000\r\nUpload-Offset: 40\r\n\r\n");
	tus_next_request(&t, &q);
	assert_int_equal(q.body_len, 60);
	assert_non_null(strstr(q.headers, "Upload-Offset: 40\r\n"));
	answered(&t, "HTTP/1.1 204 No Content\r\nUpload-Offset: 100\r\n\r\n");
	assert_int_equal(t.state, TUS_DONE);
}

static void a_refusal_has_its_name(void **state)
{
	static const struct {
		const char *answer, *problem;
	} all[] = {
		{ "HTTP/1.1 413 Too large\r\nContent-Length: 27\r\n\r\n"
		  "{\"type\":\"/problems/quota\" }",
		  "quota" },
		{ "HTTP/1.1 403 No\r\nContent-Length: 0\r\n\r\n", "http-403" },
		{ "HTTP/1.1 201 Created\r\nContent-Length: 0\r\n\r\n", "no-location" },
		{ "HTTP/1.1 201 Created\r\nContent-Length: 0\r\n"
		  "Location: /v1/media/../../../0001020304050607080\r\n\r\n",
		  "no-location" },
	};
	struct rand r;
	struct tus t;
	size_t i;

	(void)state;
	rand_seeded(&r, 1);
	for (i = 0; i < sizeof all / sizeof all[0]; i++) {
		tus_init(&t, 100, digest, NULL, &r);
		answered(&t, all[i].answer);
		assert_int_equal(t.state, TUS_REJECTED);
		assert_string_equal(t.problem, all[i].problem);
	}
	/* Later is another matter. */
	tus_init(&t, 100, digest, NULL, &r);
	answered(&t, "HTTP/1.1 429 Slowly\r\nContent-Length: 0\r\nRetry-After: 7\r\n\r\n");
	assert_int_equal(t.state, TUS_CREATE);
	assert_int_equal(t.wait_ms, 7000);
}

/* ---- a server ------------------------------------------------------------ */

struct upload {
	uint64_t len, have;
	bool gone;
};

struct server {
	struct rand dice;
	struct upload upload[64];
	unsigned n, expired, finished;
};

/* Does what was asked and writes the answer. */
static void serve(struct server *s, const struct tus *t, const struct client_request *q, char *out,
		  size_t size)
{
	struct upload *u = &s->upload[t->object[0]];
	uint64_t some;

	if (strcmp(q->method, "POST") == 0) {
		assert_true(s->n < 64);
		snprintf(out, size,
			 "HTTP/1.1 201 Created\r\nContent-Length: 0\r\n"
			 "Location: /v1/media/%02x%030x\r\n\r\n",
			 s->n++, 0);
		return;
	}
	if (!u->gone && s->expired < 2 && u->have < t->len && rand_permille(&s->dice, 30)) {
		s->expired++;
		u->gone = true;
	}
	if (u->gone) {
		snprintf(out, size, "HTTP/1.1 404 No\r\nContent-Length: 0\r\n\r\n");
		return;
	}
	if (strcmp(q->method, "PATCH") == 0) {
		if (t->offset != u->have) {
			snprintf(out, size, "HTTP/1.1 409 No\r\nContent-Length: 0\r\n\r\n");
			return;
		}
		some = rand_permille(&s->dice, 300) ? q->body_len :
						      rand_below(&s->dice, q->body_len + 1);
		u->have += some;
		s->finished += u->have == t->len;
	}
	snprintf(out, size,
		 "HTTP/1.1 200 OK\r\nContent-Length: 0\r\nUpload-Offset: %llu\r\n"
		 "\r\n",
		 (unsigned long long)u->have);
}

/* Whatever is lost, all of it gets there, once. */
static void an_upload_survives_any_loss(void **state)
{
	char text[400];
	unsigned seed, calls;

	(void)state;
	for (seed = 0; seed < 300; seed++) {
		struct server s = { 0 };
		struct client_request q;
		struct rand r;
		struct tus t;

		rand_seeded(&s.dice, seed);
		rand_seeded(&r, seed + 1000);
		tus_init(&t, 1 + rand_below(&s.dice, 1u << 30), digest, NULL, &r);
		for (calls = 0; t.state < TUS_DONE && calls < 1000; calls++) {
			tus_next_request(&t, &q);
			if (rand_permille(&s.dice, 200)) { /* it never came there */
				tus_on_response(&t, NULL);
				continue;
			}
			serve(&s, &t, &q, text, sizeof text);
			if (rand_permille(&s.dice, 200))
				tus_on_response(&t, NULL);
			else
				answered(&t, text);
			if (rand_permille(&s.dice, 50) && t.state != TUS_CREATE &&
			    t.state < TUS_DONE) { /* the program was killed */
				uint8_t object[16];

				memcpy(object, t.object, sizeof object);
				tus_init(&t, t.len, digest, object, &r);
			}
		}
		assert_int_equal(t.state, TUS_DONE);
		assert_int_equal(s.upload[t.object[0]].have, t.len);
		assert_int_equal(s.finished, 1);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(the_calls_are_those_of_the_protocol),
		cmocka_unit_test(a_refusal_has_its_name),
		cmocka_unit_test(an_upload_survives_any_loss),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
