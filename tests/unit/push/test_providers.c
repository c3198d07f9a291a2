/* Tests the APNs, FCM and Web Push providers against a scripted HTTP server on the same event loop:
 * request formats, the outcome of each documented response, retries, token renewal and limits.
 * tests/interop/test_push.py checks the requests against independent implementations. */
#include "base/alloc.h"
#include "base/codec/base64.h"
#include "push/provider/provider.h"
#include "tests/lib/hex.h"

#include <openssl/evp.h>
#include <openssl/pem.h>
#include <openssl/rsa.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include <uv.h>

#include <cmocka.h>

/* ---- Scripted HTTP server ------------------------------------------------------------------- */

enum { SCRIPT_MAX = 16 };

static uv_loop_t loop;
static uv_tcp_t listener;
static char server_url[40]; /* http://127.0.0.1:PORT */

/* The responses to send, and the requests received so far. A response has the form
 * "STATUS|HEADERS{BODY}", with optional headers and body. "" closes the connection, and "-" never
 * responds. When the script is exhausted, the server responds with 200. */
static struct {
	const char *responses[SCRIPT_MAX];
	unsigned n, at;
	struct buf requests[SCRIPT_MAX];
} script;

struct server_conn {
	uv_tcp_t tcp;
	struct buf in;
};

static void on_conn_closed(uv_handle_t *h)
{
	struct server_conn *v = h->data;

	buf_release(&v->in);
	free(v);
}

static void on_written(uv_write_t *w, int status)
{
	(void)status;
	free(w->data);
	free(w);
}

static void respond(struct server_conn *v)
{
	const char *response = script.at < script.n ? script.responses[script.at] : "200";
	const char *body = strchr(response, '{'), *fields = strchr(response, '|');
	uv_write_t *w;
	uv_buf_t b;
	int status_len = (int)strcspn(response, "|{");

	assert_true(script.at < SCRIPT_MAX);
	buf_clear(&script.requests[script.at]);
	buf_put(&script.requests[script.at], v->in.data, v->in.len);
	buf_u8(&script.requests[script.at++], 0);
	if (!*response)
		uv_close((uv_handle_t *)&v->tcp, on_conn_closed);
	if (!*response || *response == '-')
		return;
	w = xcalloc(1, sizeof *w);
	w->data = xasprintf("HTTP/1.1 %.*s\r\nContent-Length: %zu\r\n"
			    "Connection: close\r\n%.*s\r\n%s",
			    status_len, response, body ? strlen(body) : 0,
			    fields ? (int)strcspn(fields + 1, "{") : 0, fields ? fields + 1 : "",
			    body ? body : "");
	b = uv_buf_init(w->data, (unsigned)strlen(w->data));
	buf_clear(&v->in);
	assert_int_equal(uv_write(w, (uv_stream_t *)&v->tcp, &b, 1, on_written), 0);
}

static void on_alloc(uv_handle_t *h, size_t size, uv_buf_t *b)
{
	struct server_conn *v = h->data;

	(void)size;
	*b = uv_buf_init((char *)buf_reserve(&v->in, 8192), 8192);
}

static bool request_complete(struct buf *in)
{
	const char *end, *len;

	buf_u8(in, 0);
	in->len--;
	end = strstr((char *)in->data, "\r\n\r\n");
	len = strcasestr((char *)in->data, "content-length: ");
	return end && in->len >= (size_t)(end + 4 - (char *)in->data) +
					 (len ? strtoul(len + 16, NULL, 10) : 0);
}

static void on_bytes(uv_stream_t *s, ssize_t n, const uv_buf_t *b)
{
	struct server_conn *v = s->data;

	(void)b;
	if (n < 0) {
		uv_close((uv_handle_t *)s, on_conn_closed);
		return;
	}
	v->in.len += (size_t)n;
	if (request_complete(&v->in))
		respond(v);
}

static void on_connection(uv_stream_t *s, int status)
{
	struct server_conn *v = xcalloc(1, sizeof *v);

	assert_int_equal(status, 0);
	uv_tcp_init(&loop, &v->tcp);
	v->tcp.data = v;
	assert_int_equal(uv_accept(s, (uv_stream_t *)&v->tcp), 0);
	assert_int_equal(uv_read_start((uv_stream_t *)&v->tcp, on_alloc, on_bytes), 0);
}

static void start_server(void)
{
	struct sockaddr_in a;
	int n = sizeof a;

	uv_loop_init(&loop);
	uv_tcp_init(&loop, &listener);
	uv_ip4_addr("127.0.0.1", 0, &a);
	uv_tcp_bind(&listener, (struct sockaddr *)&a, 0);
	assert_int_equal(uv_listen((uv_stream_t *)&listener, 16, on_connection), 0);
	uv_tcp_getsockname(&listener, (struct sockaddr *)&a, &n);
	snprintf(server_url, sizeof server_url, "http://127.0.0.1:%d", ntohs(a.sin_port));
}

/* ---- Setup ---------------------------------------------------------------------------------- */

static uint64_t now_ms = 1800000000000;

static uint64_t mono(struct clock *c)
{
	(void)c;
	return now_ms * 1000;
}

static uint64_t wall(struct clock *c)
{
	(void)c;
	return now_ms;
}

static struct clock fake_clock = { mono, wall, NULL };
static struct rand rng;
static struct conf conf;
static struct push *push;
static char dir[] = "/tmp/quipu-push-XXXXXX";

static void set(const char *name, const char *value)
{
	struct err e = { 0 };

	if (conf_set(&conf, name, value, &e))
		fail_msg("%s", e.msg);
}

static void write_file(const char *name, const void *p, size_t n)
{
	char path[80];
	FILE *f;

	snprintf(path, sizeof path, "%s/%s", dir, name);
	f = fopen(path, "w");
	assert_non_null(f);
	assert_int_equal(fwrite(p, 1, n, f), n);
	fclose(f);
	chmod(path, 0600);
}

/* Writes `key` to a PEM file and frees it. `escaped`, if given, receives the JSON-escaped PEM. */
static void write_key(const char *name, EVP_PKEY *key, struct buf *escaped)
{
	BIO *bio = BIO_new(BIO_s_mem());
	char *p;
	long n, i;

	assert_int_equal(PEM_write_bio_PrivateKey(bio, key, NULL, NULL, 0, NULL, NULL), 1);
	n = BIO_get_mem_data(bio, &p);
	write_file(name, p, (size_t)n);
	for (i = 0; escaped && i < n; i++)
		p[i] == '\n' ? buf_puts(escaped, "\\n") : buf_u8(escaped, (uint8_t)p[i]);
	BIO_free(bio);
	EVP_PKEY_free(key);
}

static void write_account(void)
{
	struct buf b = BUF_INIT, key = BUF_INIT;

	write_key("rsa", EVP_RSA_gen(2048), &key);
	buf_printf(&b,
		   "{\"type\":\"service_account\",\"project_id\":\"quipu-test\","
		   "\"private_key_id\":\"0123\",\"client_email\":\"push@quipu-test.example\","
		   "\"token_uri\":\"%s/token\",\"private_key\":\"%.*s\"}",
		   server_url, (int)key.len, (char *)key.data);
	write_file("account", b.data, b.len);
	buf_release(&b);
	buf_release(&key);
}

static int setup(void **state)
{
	static const char *const files[][2] = {
		{ "push.apns_key", "ec" },
		{ "push.fcm_account", "account" },
		{ "push.web_key", "ec" },
	};
	struct err e = { 0 };
	char path[80];
	unsigned i;

	(void)state;
	start_server();
	rand_seeded(&rng, 7);
	assert_non_null(mkdtemp(dir));
	write_key("ec", EVP_EC_gen("P-256"), NULL);
	write_account();
	conf_init(&conf);
	for (i = 0; i < 3; i++) {
		snprintf(path, sizeof path, "%s/%s", dir, files[i][1]);
		set(files[i][0], path);
	}
	set("push.apns_key_id", "ABCDE12345");
	set("push.apns_team", "TEAM123456");
	set("push.web_contact", "mailto:ops@example.org");
	set("push.allow_private_hosts", "yes");
	set("push.apns_url", server_url);
	set("push.fcm_url", server_url);
	if (push_open(&push, &loop, &conf, &fake_clock, &rng, &e))
		fail_msg("%s", e.msg);
	return 0;
}

static int teardown(void **state)
{
	char cmd[100];
	unsigned i;

	(void)state;
	push_close(push);
	uv_close((uv_handle_t *)&listener, NULL);
	uv_run(&loop, UV_RUN_DEFAULT);
	assert_int_equal(uv_loop_close(&loop), 0);
	for (i = 0; i < SCRIPT_MAX; i++)
		buf_release(&script.requests[i]);
	snprintf(cmd, sizeof cmd, "rm -r %s", dir);
	return system(cmd);
}

/* ---- Jobs ----------------------------------------------------------------------------------- */

struct job_result {
	bool done;
	enum push_outcome outcome;
	uint32_t retry_ms;
	uint64_t gone_ms;
	char reason[80];
};

static unsigned n_done;

static void on_done(struct push_job *j, enum push_outcome o, uint32_t retry_ms, uint64_t gone_ms,
		    const char *reason)
{
	struct job_result *t = j->arg;

	assert_false(t->done);
	*t = (struct job_result){ true, o, retry_ms, gone_ms, "" };
	snprintf(t->reason, sizeof t->reason, "%s", reason);
	n_done++;
	uv_stop(&loop); /* if called from a timer, uv_run() would otherwise block in poll */
}

static uint8_t point[WEB_POINT_LEN], auth[WEB_AUTH_LEN];

static struct push_job job_for(enum push_kind kind, struct job_result *t)
{
	static char endpoint[80];
	struct push_job j = {
		.urgent = true, .badge = 3, .ttl_s = 3600, .done = on_done, .arg = t
	};

	memset(t, 0, sizeof *t);
	memset(j.id, 0xa5, sizeof j.id);
	snprintf(endpoint, sizeof endpoint, "%s/wp/secret", server_url);
	j.endpoint.kind = kind;
	j.endpoint.topic = kind == PUSH_APNS ? "org.example.app" : "";
	j.endpoint.token = kind == PUSH_WEB ? endpoint : "abcdef0123456789";
	j.endpoint.topic_len = (uint32_t)strlen(j.endpoint.topic);
	j.endpoint.token_len = (uint32_t)strlen(j.endpoint.token);
	j.endpoint.p256dh = point;
	j.endpoint.auth = auth;
	assert_int_equal(push_endpoint_validate(&j.endpoint, NULL), 0);
	return j;
}

static void set_responses(const char *first, const char *second)
{
	script.at = 0;
	script.responses[0] = first;
	script.responses[1] = second;
	script.n = second ? 2 : first ? 1 : 0;
}

static struct job_result send_one(enum push_kind kind)
{
	struct job_result t;
	struct push_job j = job_for(kind, &t);

	assert_int_equal(push_send(push, &j), 0);
	assert_false(t.done);
	while (!t.done)
		uv_run(&loop, UV_RUN_ONCE);
	assert_null(j.request);
	return t;
}

/* Returns true if request number `i` contains `text`, ignoring case. */
static bool request_contains(unsigned i, const char *text)
{
	assert_true(i < script.at);
	return strcasestr((char *)script.requests[i].data, text) != NULL;
}

static void reload(void)
{
	struct err e = { 0 };

	if (push_reload(push, &e))
		fail_msg("%s", e.msg);
}

#define TOKEN_RESPONSE \
	"200{\"access_token\":\"ya29.a0\",\"expires_in\":3599,\"token_type\":\"Bearer\"}"

/* ---- Requests ------------------------------------------------------------------------------- */

static void test_requests_have_the_documented_format(void **state)
{
	struct job_result t;

	(void)state;
	reload();
	set_responses("200", NULL);
	t = send_one(PUSH_APNS);
	assert_int_equal(t.outcome, PUSH_SENT);
	assert_string_equal(t.reason, "");
	assert_true(request_contains(0, "POST /3/device/abcdef0123456789 HTTP/1.1\r\n"));
	assert_true(request_contains(0, "\r\napns-id: a5a5a5a5-a5a5-a5a5-a5a5-a5a5a5a5a5a5\r\n"));
	assert_true(request_contains(0, "\r\napns-topic: org.example.app\r\n"));
	assert_true(request_contains(0, "\r\napns-push-type: alert\r\n"));
	assert_true(request_contains(0, "\r\napns-priority: 10\r\n"));
	assert_true(request_contains(0, "\r\napns-expiration: 1800003600\r\n"));
	assert_true(request_contains(0, "\r\napns-collapse-id: inbox\r\n"));
	assert_true(request_contains(0, "\r\nauthorization: bearer eyJ"));
	assert_true(request_contains(0, "\"badge\":3}"));

	set_responses(TOKEN_RESPONSE, "200{\"name\":\"projects/quipu-test/messages/1\"}");
	t = send_one(PUSH_FCM);
	assert_int_equal(t.outcome, PUSH_SENT);
	assert_true(request_contains(0, "POST /token HTTP/1.1\r\n"));
	assert_true(
		request_contains(0, "\r\n\r\ngrant_type=urn%3Aietf%3Aparams%3Aoauth%3Agrant-type%3A"
				    "jwt-bearer&assertion=eyJ"));
	assert_true(request_contains(1, "POST /v1/projects/quipu-test/messages:send HTTP/1.1\r\n"));
	assert_true(request_contains(1, "\r\nauthorization: Bearer ya29.a0\r\n"));
	assert_true(request_contains(
		1, "\"token\":\"abcdef0123456789\",\"data\":{\"quipu\":\"a5a5a5a5a5a5"
		   "a5a5a5a5a5a5a5a5a5a5\",\"badge\":\"3\"}"));

	set_responses("201|Location: /m/1\r\n", NULL);
	t = send_one(PUSH_WEB);
	assert_int_equal(t.outcome, PUSH_SENT);
	assert_true(request_contains(0, "POST /wp/secret HTTP/1.1\r\n"));
	assert_true(request_contains(0, "\r\nauthorization: vapid t=eyJ"));
	assert_true(request_contains(0, "\r\nttl: 3600\r\n"));
	assert_true(request_contains(0, "\r\nurgency: high\r\n"));
	assert_true(request_contains(0, "\r\ntopic: inbox\r\n"));
	assert_true(request_contains(0, "\r\ncontent-encoding: aes128gcm\r\n"));
}

/* ---- Responses ------------------------------------------------------------------------------ */

#define FCM_ERROR(status, code)                                                           \
	status "{\"error\":{\"code\":1,\"message\":\"m\",\"status\":\"S\",\"details\":[{" \
	       "\"@type\":\"type.googleapis.com/google.firebase.fcm.v1.FcmError\","       \
	       "\"errorCode\":\"" code "\"}]}}"

static const struct {
	enum push_kind kind;
	const char *first, *second;
	enum push_outcome outcome;
	unsigned n_requests; /* expected number of requests */
	uint32_t min_retry_ms;
	bool opens_breaker; /* the circuit breaker holds back the next job */
} responses[] = {
#define APNS(status, reason) PUSH_APNS, status "{\"reason\":\"" reason "\"}"
	{ APNS("400", "BadDeviceToken"), NULL, PUSH_REJECTED, 1, 0, false },
	{ APNS("400", "DeviceTokenNotForTopic"), NULL, PUSH_REJECTED, 1, 0, false },
	{ APNS("400", "IdleTimeout"), "200", PUSH_SENT, 2, 0, false },
	{ APNS("403", "ExpiredProviderToken"), NULL, PUSH_RETRY, 1, PUSH_AUTH_BACKOFF_MS, true },
	{ APNS("403", "BadCertificateEnvironment"), NULL, PUSH_RETRY, 1, PUSH_AUTH_BACKOFF_MS,
	  true },
	{ APNS("404", "BadPath"), NULL, PUSH_REJECTED, 1, 0, false },
	{ APNS("405", "MethodNotAllowed"), NULL, PUSH_REJECTED, 1, 0, false },
	{ PUSH_APNS, "410{\"reason\":\"Unregistered\",\"timestamp\":1799999999999}", NULL,
	  PUSH_GONE, 1, 0, false },
	{ APNS("413", "PayloadTooLarge"), NULL, PUSH_REJECTED, 1, 0, false },
	{ APNS("429", "TooManyRequests"), NULL, PUSH_RETRY, 1, 60000, false },
	{ APNS("429", "TooManyProviderTokenUpdates"), NULL, PUSH_RETRY, 1, PUSH_AUTH_BACKOFF_MS,
	  true },
	{ APNS("500", "InternalServerError"), NULL, PUSH_RETRY, 1, 1000, false },
	{ PUSH_APNS, "503|Retry-After: 30\r\n{\"reason\":\"ServiceUnavailable\"}", NULL, PUSH_RETRY,
	  1, 30000, true },
	{ PUSH_APNS, "", "200", PUSH_SENT, 2, 0, false },
	{ PUSH_APNS, "", "", PUSH_RETRY, 2, 1000, false },
	{ PUSH_APNS, "302|Location: /other\r\n", NULL, PUSH_RETRY, 1, 1000, false },
	{ PUSH_APNS, "500{\"reason\":\"<b>\\u0000", NULL, PUSH_RETRY, 1, 1000, false },

	{ PUSH_FCM, FCM_ERROR("400", "INVALID_ARGUMENT"), NULL, PUSH_REJECTED, 1, 0, false },
	{ PUSH_FCM, FCM_ERROR("404", "UNREGISTERED"), NULL, PUSH_GONE, 1, 0, false },
	{ PUSH_FCM, FCM_ERROR("403", "SENDER_ID_MISMATCH"), NULL, PUSH_REJECTED, 1, 0, false },
	{ PUSH_FCM, FCM_ERROR("401", "THIRD_PARTY_AUTH_ERROR"), NULL, PUSH_RETRY, 1, 60000, false },
	{ PUSH_FCM, FCM_ERROR("429", "QUOTA_EXCEEDED"), NULL, PUSH_RETRY, 1, 60000, false },
	{ PUSH_FCM, FCM_ERROR("500", "INTERNAL"), NULL, PUSH_RETRY, 1, 1000, false },
	{ PUSH_FCM, FCM_ERROR("503|Retry-After: 9\r\n", "UNAVAILABLE"), NULL, PUSH_RETRY, 1, 9000,
	  true },
	{ PUSH_FCM, "403{\"error\":{\"status\":\"PERMISSION_DENIED\"}}", NULL, PUSH_RETRY, 1,
	  PUSH_AUTH_BACKOFF_MS, true },
	{ PUSH_FCM, "404{\"error\":{\"status\":\"NOT_FOUND\"}}", NULL, PUSH_RETRY, 1,
	  PUSH_AUTH_BACKOFF_MS, true },

	{ PUSH_WEB, "400", NULL, PUSH_REJECTED, 1, 0, false },
	{ PUSH_WEB, "401", "201", PUSH_SENT, 2, 0, false },
	{ PUSH_WEB, "403", "403", PUSH_REJECTED, 2, 0, false },
	{ PUSH_WEB, "404", NULL, PUSH_GONE, 1, 0, false },
	{ PUSH_WEB, "410", NULL, PUSH_GONE, 1, 0, false },
	{ PUSH_WEB, "413", NULL, PUSH_REJECTED, 1, 0, false },
	{ PUSH_WEB, "307|Location: /other\r\n", NULL, PUSH_REJECTED, 1, 0, false },
	{ PUSH_WEB, "429|Retry-After: 77\r\n", NULL, PUSH_RETRY, 1, 77000, false },
	{ PUSH_WEB, "503|Retry-After: 77\r\n", NULL, PUSH_RETRY, 1, 77000, true },
	{ PUSH_WEB, "500", NULL, PUSH_RETRY, 1, 1000, false },
};

static void reload_and_fetch_access_token(void)
{
	reload();
	set_responses(TOKEN_RESPONSE, NULL);
	assert_int_equal(send_one(PUSH_FCM).outcome, PUSH_SENT);
}

static void test_responses_map_to_outcomes(void **state)
{
	unsigned i;

	(void)state;
	for (i = 0; i < sizeof responses / sizeof responses[0]; i++) {
		struct job_result t, next;
		unsigned n;

		reload_and_fetch_access_token();
		set_responses(responses[i].first, responses[i].second);
		t = send_one(responses[i].kind);
		n = script.at;
		if (t.outcome != responses[i].outcome || n != responses[i].n_requests ||
		    t.retry_ms < responses[i].min_retry_ms || !t.reason[0] != !t.outcome)
			fail_msg("%s: outcome %d after %u requests, retry in %u ms, \"%s\"",
				 responses[i].first, t.outcome, n, t.retry_ms, t.reason);
		assert_true(t.outcome == PUSH_RETRY || !t.retry_ms);
		if (strstr(responses[i].first, "timestamp"))
			assert_int_equal(t.gone_ms, 1799999999999);
		next = send_one(responses[i].kind);
		if ((script.at == n) != responses[i].opens_breaker ||
		    (next.outcome == PUSH_RETRY) != responses[i].opens_breaker)
			fail_msg("%s: the next job had outcome %d, \"%s\"", responses[i].first,
				 next.outcome, next.reason);
	}
}

/* ---- Token renewal -------------------------------------------------------------------------- */

static void token_of(unsigned i, char out[64], const char *header_name)
{
	const char *at = strcasestr((char *)script.requests[i].data, header_name);

	assert_non_null(at);
	/* The end of the signature is different in every token. */
	at += strcspn(at, "\r\n") - 40;
	memcpy(out, at, 40);
	out[40] = 0;
}

static void test_apns_token_is_renewed(void **state)
{
	char a[64], b[64];

	(void)state;
	reload();
	set_responses(NULL, NULL);
	send_one(PUSH_APNS);
	now_ms += 39 * 60000;
	reload(); /* a reload with the same key keeps the token */
	send_one(PUSH_APNS);
	now_ms += 2 * 60000;
	send_one(PUSH_APNS);
	/* A token is reused for 40 minutes and then replaced. */
	token_of(0, a, "authorization: ");
	token_of(1, b, "authorization: ");
	assert_string_equal(a, b);
	token_of(2, b, "authorization: ");
	assert_string_not_equal(a, b);
	/* A token that is rejected after 25 minutes is renewed, and the retry has the same ID. */
	now_ms += 25 * 60000;
	set_responses("403{\"reason\":\"ExpiredProviderToken\"}", "200");
	assert_int_equal(send_one(PUSH_APNS).outcome, PUSH_SENT);
	assert_int_equal(script.at, 2);
	token_of(0, a, "authorization: ");
	token_of(1, b, "authorization: ");
	assert_string_not_equal(a, b);
	assert_true(request_contains(1, "\r\napns-id: a5a5a5a5-a5a5-a5a5-a5a5-a5a5a5a5a5a5\r\n"));
}

static void test_fcm_access_token_is_renewed(void **state)
{
	static const char *const unauthorized = "401{\"error\":{\"status\":\"UNAUTHENTICATED\"}}";

	(void)state;
	reload_and_fetch_access_token();
	set_responses(NULL, NULL);
	now_ms += 54 * 60000;
	send_one(PUSH_FCM);
	assert_int_equal(script.at, 1);
	now_ms += 60000; /* the access token expires in 5 minutes */
	set_responses(TOKEN_RESPONSE, NULL);
	assert_int_equal(send_one(PUSH_FCM).outcome, PUSH_SENT);
	assert_int_equal(script.at, 2);
	/* When FCM rejects the access token, the job is retried once with a new one. */
	script.responses[0] = unauthorized;
	script.responses[1] = TOKEN_RESPONSE;
	script.responses[2] = "200";
	script.n = 3;
	script.at = 0;
	assert_int_equal(send_one(PUSH_FCM).outcome, PUSH_SENT);
	assert_int_equal(script.at, 3);
	script.responses[2] = unauthorized;
	script.at = 0;
	assert_int_equal(send_one(PUSH_FCM).outcome, PUSH_RETRY);
	assert_int_equal(script.at, 3);
	/* The token endpoint returns an error, and then a malformed token. */
	reload();
	set_responses("400{\"error\":\"invalid_grant\"}", NULL);
	assert_true(send_one(PUSH_FCM).retry_ms >= PUSH_AUTH_BACKOFF_MS);
	reload();
	set_responses("200{\"access_token\":\"a\\r\\nb\",\"expires_in\":3599}", NULL);
	assert_int_equal(send_one(PUSH_FCM).outcome, PUSH_RETRY);
	assert_int_equal(script.at, 1);
}

/* ---- Concurrency and limits ----------------------------------------------------------------- */

/* Concurrent jobs share one access token request. Canceled jobs get no callback. */
static void test_concurrent_jobs_share_a_token_request(void **state)
{
	enum { N = 12 };
	struct push_job j[N];
	struct job_result t[N];
	unsigned i;

	(void)state;
	reload();
	set_responses(TOKEN_RESPONSE, NULL);
	n_done = 0;
	for (i = 0; i < N; i++) {
		j[i] = job_for(PUSH_FCM, &t[i]);
		assert_int_equal(push_send(push, &j[i]), 0);
	}
	push_cancel(&j[3]);
	while (script.at < 1)
		uv_run(&loop, UV_RUN_ONCE);
	push_cancel(&j[4]);
	push_cancel(&j[4]);
	while (n_done < N - 2)
		uv_run(&loop, UV_RUN_ONCE);
	assert_int_equal(script.at, 1 + N - 2);
	for (i = 0; i < N; i++)
		assert_int_equal(t[i].done, i != 3 && i != 4);
}

/* A Web Push server that has not responded yet gets at most 4 concurrent requests. */
static void test_unknown_web_push_server_has_low_concurrency(void **state)
{
	enum { N = 8 };
	static char endpoint[80];
	struct push_job j[N];
	struct job_result t[N];
	unsigned i, n_deferred = 0;

	(void)state;
	reload();
	set_responses(NULL, NULL);
	n_done = 0;
	snprintf(endpoint, sizeof endpoint, "http://localhost%s/wp/x", strrchr(server_url, ':'));
	for (i = 0; i < N; i++) {
		j[i] = job_for(PUSH_WEB, &t[i]);
		j[i].endpoint.token = endpoint;
		j[i].endpoint.token_len = (uint32_t)strlen(endpoint);
		assert_int_equal(push_send(push, &j[i]), 0);
	}
	while (n_done < N)
		uv_run(&loop, UV_RUN_ONCE);
	for (i = 0; i < N; i++)
		n_deferred += t[i].outcome == PUSH_RETRY;
	assert_int_equal(n_deferred, 4);
	assert_int_equal(script.at, 4);
	/* After a successful response, the limit no longer applies. */
	n_done = 0;
	for (i = 0; i < N; i++) {
		memset(&t[i], 0, sizeof t[i]);
		assert_int_equal(push_send(push, &j[i]), 0);
	}
	while (n_done < N)
		uv_run(&loop, UV_RUN_ONCE);
	for (i = 0; i < N; i++)
		assert_int_equal(t[i].outcome, PUSH_SENT);
}

static void test_job_queue_is_bounded(void **state)
{
	static struct push_job j[PUSH_JOBS_MAX + 1];
	struct job_result t;
	unsigned i;

	(void)state;
	for (i = 0; i <= PUSH_JOBS_MAX; i++) {
		j[i] = job_for(PUSH_APNS, &t);
		assert_int_equal(push_send(push, &j[i]), i < PUSH_JOBS_MAX ? 0 : ERR_FULL);
	}
	for (i = 0; i <= PUSH_JOBS_MAX; i++)
		push_cancel(&j[i]);
	set_responses(NULL, NULL);
	assert_int_equal(send_one(PUSH_APNS).outcome, PUSH_SENT);
	assert_int_equal(script.at, 1);
}

/* Without push.allow_private_hosts, private addresses are rejected, even behind a host name. */
static void test_private_addresses_are_rejected(void **state)
{
	static const char *const urls[] = { "https://127.0.0.1/wp", "https://localhost/wp",
					    "https://[::1]/wp" };
	struct push_job j;
	struct job_result t;
	unsigned i;

	(void)state;
	reload();
	set_responses(NULL, NULL);
	conf.push.allow_private_hosts = false;
	for (i = 0; i < 3; i++) {
		j = job_for(PUSH_WEB, &t);
		j.endpoint.token = urls[i];
		j.endpoint.token_len = (uint32_t)strlen(urls[i]);
		assert_int_equal(push_send(push, &j), 0);
		while (!t.done)
			uv_run(&loop, UV_RUN_ONCE);
		assert_int_equal(t.outcome, PUSH_REJECTED);
		assert_string_equal(t.reason, "private address not allowed");
	}
	conf.push.allow_private_hosts = true;
	assert_int_equal(script.at, 0);
}

static void test_timeout_and_oversized_response_are_retried(void **state)
{
	char *big = xmalloc(FETCH_RESPONSE_MAX + 10);
	struct job_result t;

	(void)state;
	reload();
	conf.push.timeout_ms = 100;
	set_responses("-", NULL);
	t = send_one(PUSH_WEB);
	conf.push.timeout_ms = 10000;
	assert_int_equal(t.outcome, PUSH_RETRY);
	assert_string_equal(t.reason, "no response");
	memset(big, ' ', FETCH_RESPONSE_MAX + 9);
	memcpy(big, "201{", 4);
	big[FETCH_RESPONSE_MAX + 9] = 0;
	set_responses(big, NULL);
	assert_int_equal(send_one(PUSH_WEB).outcome, PUSH_RETRY);
	free(big);
}

/* ---- Settings ------------------------------------------------------------------------------- */

static void assert_setting_rejected(const char *name, const char *value, const char *reason)
{
	struct conf saved = conf;
	struct err e = { 0 };

	set(name, value);
	if (!push_reload(push, &e))
		fail_msg("%s = %s was accepted", name, value);
	if (!strstr(e.msg, name) || !strstr(e.msg, reason))
		fail_msg("\"%s\" does not contain both \"%s\" and \"%s\"", e.msg, name, reason);
	conf = saved;
}

static void test_invalid_settings_are_rejected_on_reload(void **state)
{
	char path[80], world_readable[80], empty[80];
	uint8_t key[65];

	(void)state;
	assert_true(push_web_key(push, key));
	assert_int_equal(key[0], 4);
	snprintf(path, sizeof path, "%s/rsa", dir);
	snprintf(empty, sizeof empty, "%s/empty", dir);
	snprintf(world_readable, sizeof world_readable, "%s/loose", dir);
	write_file("loose", "x", 1);
	write_file("empty", "{}", 2);
	chmod(world_readable, 0644);
	assert_setting_rejected("push.apns_key", path, "P-256");
	assert_setting_rejected("push.apns_key", "/none", "no such file");
	assert_setting_rejected("push.apns_key", world_readable, "0600");
	assert_setting_rejected("push.apns_key_id", "short", "10 uppercase letters");
	assert_setting_rejected("push.apns_team", "", "10 uppercase letters");
	assert_setting_rejected("push.apns_url", "ftp://x/", "https");
	assert_setting_rejected("push.fcm_account", path, "JSON");
	assert_setting_rejected("push.fcm_account", empty, "project_id");
	assert_setting_rejected("push.web_key", path, "P-256");
	assert_setting_rejected("push.web_contact", "ops@example.org", "mailto:");
	/* A failed reload keeps the previous configuration. */
	set_responses(NULL, NULL);
	assert_int_equal(send_one(PUSH_APNS).outcome, PUSH_SENT);
	set("push.apns_key", "");
	reload();
	assert_false(push_has_provider(push, PUSH_APNS));
	assert_true(push_has_provider(push, PUSH_FCM) && push_has_provider(push, PUSH_WEB));
}

static void init_browser_key(void)
{
	struct buf b = BUF_INIT;

	hex_put(&b, "046b17d1f2e12c4247f8bce6e563a440f277037d812deb33a0f4a13945d898c296"
		    "4fe342e2fe1a7f9b8ee7eb4a7c0f9e162bce33576b315ececbb6406837bf51f5");
	assert_int_equal(b.len, sizeof point); /* the curve's generator */
	memcpy(point, b.data, sizeof point);
	buf_release(&b);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_requests_have_the_documented_format),
		cmocka_unit_test(test_responses_map_to_outcomes),
		cmocka_unit_test(test_apns_token_is_renewed),
		cmocka_unit_test(test_fcm_access_token_is_renewed),
		cmocka_unit_test(test_concurrent_jobs_share_a_token_request),
		cmocka_unit_test(test_unknown_web_push_server_has_low_concurrency),
		cmocka_unit_test(test_job_queue_is_bounded),
		cmocka_unit_test(test_private_addresses_are_rejected),
		cmocka_unit_test(test_timeout_and_oversized_response_are_retried),
		cmocka_unit_test(test_invalid_settings_are_rejected_on_reload),
	};

	init_browser_key();
	return cmocka_run_group_tests(tests, setup, teardown);
}
