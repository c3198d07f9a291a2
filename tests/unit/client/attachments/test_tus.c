/* Tests the client for tus resumable uploads: the requests that it sends, its error handling, and
 * a randomized run against a mock server that loses requests and responses, expires uploads and
 * accepts partial writes. */
#include "client/attachments/tus.h"
#include "tests/lib/http_response.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
/* cmocka needs the headers above. */
#include <cmocka.h>

#define PROBLEM "Content-Type: application/problem+json\r\n"

static const uint8_t digest[SHA256_LEN] = { 1, 2, 3 };

static void feed_response(struct tus *t, const char *text)
{
	struct client_response response;

	client_response_init(&response);
	assert_int_equal(http_response_feed(&response, text, strlen(text)), 0);
	tus_on_response(t, &response);
	client_response_release(&response);
}

static void requests_follow_the_tus_protocol(void **state)
{
	struct client_request request;
	struct rand r;
	struct tus t;

	(void)state;
	rand_seeded(&r, 1);
	tus_init(&t, 100, digest, NULL, &r);
	tus_next_request(&t, &request);
	assert_string_equal(request.method, "POST");
	assert_string_equal(request.path, "/v1/media");
	assert_string_equal(request.headers, "Tus-Resumable: 1.0.0\r\nUpload-Length: 100\r\n"
					     "Upload-Metadata: digest "
					     "AQIDAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=\r\n");
	assert_non_null(request.body);
	feed_response(&t, "HTTP/1.1 201 Created\r\nContent-Length: 0\r\nLocation: "
			  "http://a:1/v1/media/000102030405060708090a0b0c0d0e0f\r\n\r\n");
	tus_next_request(&t, &request);
	assert_string_equal(request.method, "PATCH");
	assert_string_equal(request.path, "/v1/media/000102030405060708090a0b0c0d0e0f");
	assert_int_equal(request.body_len, 100);
	assert_null(request.body);
	assert_non_null(strstr(request.headers, "Upload-Offset: 0\r\n"));
	tus_on_response(&t, NULL);
	assert_true(t.wait_ms >= TUS_RETRY_MIN_MS / 2 && t.wait_ms <= TUS_RETRY_MIN_MS);
	tus_next_request(&t, &request);
	assert_string_equal(request.method, "HEAD");
	/* A response to HEAD has no body, whatever its Content-Length. */
	feed_response(&t,
		      "HTTP/1.1 200 OK\r\nContent-Length: 5000000\r\nUpload-Offset: 40\r\n\r\n");
	tus_next_request(&t, &request);
	assert_int_equal(request.body_len, 60);
	assert_non_null(strstr(request.headers, "Upload-Offset: 40\r\n"));
	feed_response(&t, "HTTP/1.1 204 No Content\r\nUpload-Offset: 100\r\n\r\n");
	assert_int_equal(t.state, TUS_DONE);
}

static void only_a_problem_of_the_gateway_is_final(void **state)
{
	static const struct {
		const char *response_text, *problem;
	} cases[] = {
		{ "HTTP/1.1 413 Too large\r\n" PROBLEM "Content-Length: 27\r\n\r\n"
		  "{\"type\":\"/problems/quota\" }",
		  "quota" },
		{ "HTTP/1.1 403 No\r\nContent-Length: 0\r\n\r\n", "http-403" },
		{ "HTTP/1.1 201 Created\r\nContent-Length: 0\r\n\r\n", "http-201" },
		{ "HTTP/1.1 201 Created\r\nContent-Length: 0\r\n"
		  "Location: /v1/media/../../../0001020304050607080\r\n\r\n",
		  "http-201" },
	};
	struct rand r;
	struct tus t;
	size_t i;

	(void)state;
	rand_seeded(&r, 1);
	for (i = 0; i < sizeof cases / sizeof cases[0]; i++) {
		tus_init(&t, 100, digest, NULL, &r);
		feed_response(&t, cases[i].response_text);
		assert_int_equal(t.state, i == 0 ? TUS_REJECTED : TUS_CREATE);
		assert_string_equal(t.problem, cases[i].problem);
	}
	/* A 429 is temporary, so the request is retried after the given delay. */
	tus_init(&t, 100, digest, NULL, &r);
	feed_response(&t, "HTTP/1.1 429 Slowly\r\nContent-Length: 0\r\nRetry-After: 7\r\n\r\n");
	assert_int_equal(t.state, TUS_CREATE);
	assert_int_equal(t.wait_ms, 7000);
}

static void patch_shrinks_until_a_proxy_accepts_it(void **state)
{
	struct client_request request;
	struct tus t;

	(void)state;
	tus_init(&t, 1 << 20, digest, digest, NULL);
	for (size_t size = 1 << 20; size >= TUS_PATCH_MIN; size /= 2) {
		assert_int_equal(t.state, TUS_QUERY);
		feed_response(&t, "HTTP/1.1 204 No Content\r\nUpload-Offset: 0\r\n\r\n");
		tus_next_request(&t, &request);
		assert_int_equal(request.body_len, size);
		feed_response(&t, "HTTP/1.1 413 Too large\r\nContent-Length: 0\r\n\r\n");
	}
	assert_int_equal(t.state, TUS_REJECTED);
	assert_string_equal(t.problem, "too-large");
}

/* ---- mock server ---------------------------------------------------------- */

struct upload {
	uint64_t len, received;
	bool deleted;
};

struct server {
	struct rand rng;
	struct upload upload[64];
	unsigned n, expired, finished;
};

/* Handles the request and writes the response to `out`. */
static void serve(struct server *s, const struct tus *t, const struct client_request *request,
		  char *out, size_t size)
{
	struct upload *u = &s->upload[t->object[0]];
	uint64_t accepted;

	if (strcmp(request->method, "POST") == 0) {
		assert_true(s->n < 64);
		snprintf(out, size,
			 "HTTP/1.1 201 Created\r\nContent-Length: 0\r\n"
			 "Location: /v1/media/%02x%030x\r\n\r\n",
			 s->n++, 0);
		return;
	}
	if (!u->deleted && s->expired < 2 && u->received < t->len && rand_permille(&s->rng, 30)) {
		s->expired++;
		u->deleted = true;
	}
	if (u->deleted) {
		snprintf(out, size, "HTTP/1.1 404 No\r\n" PROBLEM "Content-Length: 0\r\n\r\n");
		return;
	}
	if (strcmp(request->method, "PATCH") == 0) {
		if (t->offset != u->received) {
			snprintf(out, size, "HTTP/1.1 409 No\r\nContent-Length: 0\r\n\r\n");
			return;
		}
		accepted = rand_permille(&s->rng, 300) ? request->body_len :
							 rand_below(&s->rng, request->body_len + 1);
		u->received += accepted;
		s->finished += u->received == t->len;
	}
	snprintf(out, size,
		 "HTTP/1.1 200 OK\r\nContent-Length: 0\r\nUpload-Offset: %llu\r\n"
		 "\r\n",
		 (unsigned long long)u->received);
}

/* The upload completes exactly once, whichever requests and responses are lost. */
static void upload_completes_despite_losses_and_restarts(void **state)
{
	char text[400];
	unsigned seed, requests;

	(void)state;
	for (seed = 0; seed < 300; seed++) {
		struct server s = { 0 };
		struct client_request request;
		struct rand r;
		struct tus t;

		rand_seeded(&s.rng, seed);
		rand_seeded(&r, seed + 1000);
		tus_init(&t, 1 + rand_below(&s.rng, 1u << 30), digest, NULL, &r);
		for (requests = 0; t.state < TUS_DONE && requests < 1000; requests++) {
			tus_next_request(&t, &request);
			if (rand_permille(&s.rng, 200)) { /* the request is lost */
				tus_on_response(&t, NULL);
				continue;
			}
			serve(&s, &t, &request, text, sizeof text);
			if (rand_permille(&s.rng, 200))
				tus_on_response(&t, NULL);
			else
				feed_response(&t, text);
			if (rand_permille(&s.rng, 50) && t.state != TUS_CREATE &&
			    t.state < TUS_DONE) { /* the client restarts and resumes */
				uint8_t object[16];

				memcpy(object, t.object, sizeof object);
				tus_init(&t, t.len, digest, object, &r);
			}
		}
		assert_int_equal(t.state, TUS_DONE);
		assert_int_equal(s.upload[t.object[0]].received, t.len);
		assert_int_equal(s.finished, 1);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(requests_follow_the_tus_protocol),
		cmocka_unit_test(only_a_problem_of_the_gateway_is_final),
		cmocka_unit_test(upload_completes_despite_losses_and_restarts),
		cmocka_unit_test(patch_shrinks_until_a_proxy_accepts_it),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
