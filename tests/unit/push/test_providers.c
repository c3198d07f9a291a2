/* Carriers against a server on the same loop that answers as its script says: what every
 * documented answer leads to, what is tried again and how, and who is left alone.  The
 * carriers' own clients judge our requests in tests/interop/test_push.py. */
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

/* ---- the server -------------------------------------------------------------------- */

enum { SCRIPT_MAX = 16 };

static uv_loop_t loop;
static uv_tcp_t listener;
static char here[40]; /* http://127.0.0.1:PORT */

/* Answers to come, "" to hang up, "-" for none ever; then 200.  And what was asked. */
static struct {
	const char *answers[SCRIPT_MAX];
	unsigned n, at;
	struct buf seen[SCRIPT_MAX];
} script;

struct visitor {
	uv_tcp_t tcp;
	struct buf in;
};

static void on_visitor_closed(uv_handle_t *h)
{
	struct visitor *v = h->data;

	buf_release(&v->in);
	free(v);
}

static void on_written(uv_write_t *w, int status)
{
	(void)status;
	free(w->data);
	free(w);
}

static void answer(struct visitor *v)
{
	const char *what = script.at < script.n ? script.answers[script.at] : "200";
	const char *body = strchr(what, '{'), *fields = strchr(what, '|');
	uv_write_t *w;
	uv_buf_t b;
	int head = (int)strcspn(what, "|{");

	assert_true(script.at < SCRIPT_MAX);
	buf_clear(&script.seen[script.at]);
	buf_put(&script.seen[script.at], v->in.data, v->in.len);
	buf_u8(&script.seen[script.at++], 0);
	if (!*what)
		uv_close((uv_handle_t *)&v->tcp, on_visitor_closed);
	if (!*what || *what == '-')
		return;
	w = xcalloc(1, sizeof *w);
	w->data = xasprintf("HTTP/1.1 %.*s\r\nContent-Length: %zu\r\n"
			    "Connection: close\r\n%.*s\r\n%s",
			    head, what, body ? strlen(body) : 0,
			    fields ? (int)strcspn(fields + 1, "{") : 0, fields ? fields + 1 : "",
			    body ? body : "");
	b = uv_buf_init(w->data, (unsigned)strlen(w->data));
	buf_clear(&v->in);
	assert_int_equal(uv_write(w, (uv_stream_t *)&v->tcp, &b, 1, on_written), 0);
}

static void on_room(uv_handle_t *h, size_t size, uv_buf_t *b)
{
	struct visitor *v = h->data;

	(void)size;
	*b = uv_buf_init((char *)buf_reserve(&v->in, 8192), 8192);
}

/* Is there a whole request? */
static bool whole(struct buf *in)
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
	struct visitor *v = s->data;

	(void)b;
	if (n < 0) {
		uv_close((uv_handle_t *)s, on_visitor_closed);
		return;
	}
	v->in.len += (size_t)n;
	if (whole(&v->in))
		answer(v);
}

static void on_visitor(uv_stream_t *s, int status)
{
	struct visitor *v = xcalloc(1, sizeof *v);

	assert_int_equal(status, 0);
	uv_tcp_init(&loop, &v->tcp);
	v->tcp.data = v;
	assert_int_equal(uv_accept(s, (uv_stream_t *)&v->tcp), 0);
	assert_int_equal(uv_read_start((uv_stream_t *)&v->tcp, on_room, on_bytes), 0);
}

static void serve(void)
{
	struct sockaddr_in a;
	int n = sizeof a;

	uv_loop_init(&loop);
	uv_tcp_init(&loop, &listener);
	uv_ip4_addr("127.0.0.1", 0, &a);
	uv_tcp_bind(&listener, (struct sockaddr *)&a, 0);
	assert_int_equal(uv_listen((uv_stream_t *)&listener, 16, on_visitor), 0);
	uv_tcp_getsockname(&listener, (struct sockaddr *)&a, &n);
	snprintf(here, sizeof here, "http://127.0.0.1:%d", ntohs(a.sin_port));
}

/* ---- us ---------------------------------------------------------------------------- */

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

static struct clock clock_here = { mono, wall, NULL };
static struct rand dice;
static struct conf conf;
static struct push *push;
static char folder[] = "/tmp/quipu-push-XXXXXX";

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

	snprintf(path, sizeof path, "%s/%s", folder, name);
	f = fopen(path, "w");
	assert_non_null(f);
	assert_int_equal(fwrite(p, 1, n, f), n);
	fclose(f);
	chmod(path, 0600);
}

/* The key in PEM, in which JSON wants its ends of lines spelt. */
static void write_key(const char *name, EVP_PKEY *key, struct buf *spelt)
{
	BIO *bio = BIO_new(BIO_s_mem());
	char *p;
	long n, i;

	assert_int_equal(PEM_write_bio_PrivateKey(bio, key, NULL, NULL, 0, NULL, NULL), 1);
	n = BIO_get_mem_data(bio, &p);
	write_file(name, p, (size_t)n);
	for (i = 0; spelt && i < n; i++)
		p[i] == '\n' ? buf_puts(spelt, "\\n") : buf_u8(spelt, (uint8_t)p[i]);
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
		   here, (int)key.len, (char *)key.data);
	write_file("account", b.data, b.len);
	buf_release(&b);
	buf_release(&key);
}

static int set_up(void **state)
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
	serve();
	rand_seeded(&dice, 7);
	assert_non_null(mkdtemp(folder));
	write_key("ec", EVP_EC_gen("P-256"), NULL);
	write_account();
	conf_init(&conf);
	for (i = 0; i < 3; i++) {
		snprintf(path, sizeof path, "%s/%s", folder, files[i][1]);
		set(files[i][0], path);
	}
	set("push.apns_key_id", "ABCDE12345");
	set("push.apns_team", "TEAM123456");
	set("push.web_contact", "mailto:ops@example.org");
	set("push.allow_private_hosts", "yes");
	set("push.apns_url", here);
	set("push.fcm_url", here);
	if (push_open(&push, &loop, &conf, &clock_here, &dice, &e))
		fail_msg("%s", e.msg);
	return 0;
}

static int tear_down(void **state)
{
	char cmd[100];
	unsigned i;

	(void)state;
	push_close(push);
	uv_close((uv_handle_t *)&listener, NULL);
	uv_run(&loop, UV_RUN_DEFAULT);
	assert_int_equal(uv_loop_close(&loop), 0);
	for (i = 0; i < SCRIPT_MAX; i++)
		buf_release(&script.seen[i]);
	snprintf(cmd, sizeof cmd, "rm -r %s", folder);
	return system(cmd);
}

/* ---- jobs -------------------------------------------------------------------------- */

struct told {
	bool done;
	enum push_outcome outcome;
	uint32_t retry_ms;
	uint64_t gone_ms;
	char why[80];
};

static unsigned n_done;

static void on_done(struct push_job *j, enum push_outcome o, uint32_t retry_ms, uint64_t gone_ms,
		    const char *why)
{
	struct told *t = j->arg;

	assert_false(t->done);
	*t = (struct told){ true, o, retry_ms, gone_ms, "" };
	snprintf(t->why, sizeof t->why, "%s", why);
	n_done++;
	uv_stop(&loop); /* a timer may say so, and then nothing else wakes the loop */
}

static uint8_t point[WEB_POINT_LEN], auth[WEB_AUTH_LEN];

static struct push_job job_for(enum push_kind kind, struct told *t)
{
	static char endpoint[80];
	struct push_job j = {
		.urgent = true, .badge = 3, .ttl_s = 3600, .done = on_done, .arg = t
	};

	memset(t, 0, sizeof *t);
	memset(j.id, 0xa5, sizeof j.id);
	snprintf(endpoint, sizeof endpoint, "%s/wp/secret", here);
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

static void say(const char *first, const char *second)
{
	script.at = 0;
	script.answers[0] = first;
	script.answers[1] = second;
	script.n = second ? 2 : first ? 1 : 0;
}

static struct told send_one(enum push_kind kind)
{
	struct told t;
	struct push_job j = job_for(kind, &t);

	assert_int_equal(push_send(push, &j), 0);
	assert_false(t.done);
	while (!t.done)
		uv_run(&loop, UV_RUN_ONCE);
	assert_null(j.priv[0]);
	return t;
}

static bool asked(unsigned i, const char *text)
{
	assert_true(i < script.at);
	return strcasestr((char *)script.seen[i].data, text) != NULL;
}

static void anew(void)
{
	struct err e = { 0 };

	if (push_reload(push, &e))
		fail_msg("%s", e.msg);
}

#define ACCESS "200{\"access_token\":\"ya29.a0\",\"expires_in\":3599,\"token_type\":\"Bearer\"}"

/* ---- requests ---------------------------------------------------------------------- */

static void test_requests(void **state)
{
	struct told t;

	(void)state;
	anew();
	say("200", NULL);
	t = send_one(PUSH_APNS);
	assert_int_equal(t.outcome, PUSH_SENT);
	assert_string_equal(t.why, "");
	assert_true(asked(0, "POST /3/device/abcdef0123456789 HTTP/1.1\r\n"));
	assert_true(asked(0, "\r\napns-id: a5a5a5a5-a5a5-a5a5-a5a5-a5a5a5a5a5a5\r\n"));
	assert_true(asked(0, "\r\napns-topic: org.example.app\r\n"));
	assert_true(asked(0, "\r\napns-push-type: alert\r\n"));
	assert_true(asked(0, "\r\napns-priority: 10\r\n"));
	assert_true(asked(0, "\r\napns-expiration: 1800003600\r\n"));
	assert_true(asked(0, "\r\napns-collapse-id: inbox\r\n"));
	assert_true(asked(0, "\r\nauthorization: bearer eyJ"));
	assert_true(asked(0, "\"badge\":3}"));

	say(ACCESS, "200{\"name\":\"projects/quipu-test/messages/1\"}");
	t = send_one(PUSH_FCM);
	assert_int_equal(t.outcome, PUSH_SENT);
	assert_true(asked(0, "POST /token HTTP/1.1\r\n"));
	assert_true(asked(0, "\r\n\r\ngrant_type=urn%3Aietf%3Aparams%3Aoauth%3Agrant-type%3A"
			     "jwt-bearer&assertion=eyJ"));
	assert_true(asked(1, "POST /v1/projects/quipu-test/messages:send HTTP/1.1\r\n"));
	assert_true(asked(1, "\r\nauthorization: Bearer ya29.a0\r\n"));
	assert_true(asked(1, "\"token\":\"abcdef0123456789\",\"data\":{\"quipu\":\"a5a5a5a5a5a5"
			     "a5a5a5a5a5a5a5a5a5a5\",\"badge\":\"3\"}"));

	say("201|Location: /m/1\r\n", NULL);
	t = send_one(PUSH_WEB);
	assert_int_equal(t.outcome, PUSH_SENT);
	assert_true(asked(0, "POST /wp/secret HTTP/1.1\r\n"));
	assert_true(asked(0, "\r\nauthorization: vapid t=eyJ"));
	assert_true(asked(0, "\r\nttl: 3600\r\n"));
	assert_true(asked(0, "\r\nurgency: high\r\n"));
	assert_true(asked(0, "\r\ntopic: inbox\r\n"));
	assert_true(asked(0, "\r\ncontent-encoding: aes128gcm\r\n"));
}

/* ---- answers ----------------------------------------------------------------------- */

#define FCM_ERROR(status, code)                                                           \
	status "{\"error\":{\"code\":1,\"message\":\"m\",\"status\":\"S\",\"details\":[{" \
	       "\"@type\":\"type.googleapis.com/google.firebase.fcm.v1.FcmError\","       \
	       "\"errorCode\":\"" code "\"}]}}"

static const struct {
	enum push_kind kind;
	const char *first, *second;
	enum push_outcome outcome;
	unsigned asked; /* requests in all */
	uint32_t least_ms;
	bool rests; /* the next job does not go out */
} answers[] = {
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

static void access_first(void)
{
	anew();
	say(ACCESS, NULL);
	assert_int_equal(send_one(PUSH_FCM).outcome, PUSH_SENT);
}

static void test_answers(void **state)
{
	unsigned i;

	(void)state;
	for (i = 0; i < sizeof answers / sizeof answers[0]; i++) {
		struct told t, next;
		unsigned n;

		access_first();
		say(answers[i].first, answers[i].second);
		t = send_one(answers[i].kind);
		n = script.at;
		if (t.outcome != answers[i].outcome || n != answers[i].asked ||
		    t.retry_ms < answers[i].least_ms || !t.why[0] != !t.outcome)
			fail_msg("%s: outcome %d after %u requests, retry in %u ms, \"%s\"",
				 answers[i].first, t.outcome, n, t.retry_ms, t.why);
		assert_true(t.outcome == PUSH_RETRY || !t.retry_ms);
		if (strstr(answers[i].first, "timestamp"))
			assert_int_equal(t.gone_ms, 1799999999999);
		next = send_one(answers[i].kind);
		if ((script.at == n) != answers[i].rests ||
		    (next.outcome == PUSH_RETRY) != answers[i].rests)
			fail_msg("%s: and the next job: %d, \"%s\"", answers[i].first, next.outcome,
				 next.why);
	}
}

/* ---- second tries ------------------------------------------------------------------ */

static void token_of(unsigned i, char out[64], const char *before)
{
	const char *at = strcasestr((char *)script.seen[i].data, before);

	assert_non_null(at);
	/* The signature's end: never twice the same. */
	at += strcspn(at, "\r\n") - 40;
	memcpy(out, at, 40);
	out[40] = 0;
}

static void test_renewal(void **state)
{
	char a[64], b[64];

	(void)state;
	anew();
	say(NULL, NULL);
	send_one(PUSH_APNS);
	now_ms += 39 * 60000;
	anew(); /* with the same key */
	send_one(PUSH_APNS);
	now_ms += 2 * 60000;
	send_one(PUSH_APNS);
	/* One token for 40 minutes, then another one. */
	token_of(0, a, "authorization: ");
	token_of(1, b, "authorization: ");
	assert_string_equal(a, b);
	token_of(2, b, "authorization: ");
	assert_string_not_equal(a, b);
	/* Refused after 25 minutes: a new one, and the same id. */
	now_ms += 25 * 60000;
	say("403{\"reason\":\"ExpiredProviderToken\"}", "200");
	assert_int_equal(send_one(PUSH_APNS).outcome, PUSH_SENT);
	assert_int_equal(script.at, 2);
	token_of(0, a, "authorization: ");
	token_of(1, b, "authorization: ");
	assert_string_not_equal(a, b);
	assert_true(asked(1, "\r\napns-id: a5a5a5a5-a5a5-a5a5-a5a5-a5a5a5a5a5a5\r\n"));
}

static void test_access_tokens(void **state)
{
	static const char *const refused = "401{\"error\":{\"status\":\"UNAUTHENTICATED\"}}";

	(void)state;
	access_first();
	say(NULL, NULL);
	now_ms += 54 * 60000;
	send_one(PUSH_FCM);
	assert_int_equal(script.at, 1);
	now_ms += 60000; /* within its last 5 minutes */
	say(ACCESS, NULL);
	assert_int_equal(send_one(PUSH_FCM).outcome, PUSH_SENT);
	assert_int_equal(script.at, 2);
	/* Google does not want it any more: once more with another one. */
	script.answers[0] = refused;
	script.answers[1] = ACCESS;
	script.answers[2] = "200";
	script.n = 3;
	script.at = 0;
	assert_int_equal(send_one(PUSH_FCM).outcome, PUSH_SENT);
	assert_int_equal(script.at, 3);
	script.answers[2] = refused;
	script.at = 0;
	assert_int_equal(send_one(PUSH_FCM).outcome, PUSH_RETRY);
	assert_int_equal(script.at, 3);
	/* No access at all. */
	anew();
	say("400{\"error\":\"invalid_grant\"}", NULL);
	assert_true(send_one(PUSH_FCM).retry_ms >= PUSH_AUTH_BACKOFF_MS);
	anew();
	say("200{\"access_token\":\"a\\r\\nb\",\"expires_in\":3599}", NULL);
	assert_int_equal(send_one(PUSH_FCM).outcome, PUSH_RETRY);
	assert_int_equal(script.at, 1);
}

/* ---- many, few, none --------------------------------------------------------------- */

/* Many wait for one access token; who is cancelled hears nothing. */
static void test_many_at_once(void **state)
{
	enum { N = 12 };
	struct push_job j[N];
	struct told t[N];
	unsigned i;

	(void)state;
	anew();
	say(ACCESS, NULL);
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

/* A server that nobody knows yet gets few at once. */
static void test_strangers(void **state)
{
	enum { N = 8 };
	static char endpoint[80];
	struct push_job j[N];
	struct told t[N];
	unsigned i, later = 0;

	(void)state;
	anew();
	say(NULL, NULL);
	n_done = 0;
	snprintf(endpoint, sizeof endpoint, "http://localhost%s/wp/x", strrchr(here, ':'));
	for (i = 0; i < N; i++) {
		j[i] = job_for(PUSH_WEB, &t[i]);
		j[i].endpoint.token = endpoint;
		j[i].endpoint.token_len = (uint32_t)strlen(endpoint);
		assert_int_equal(push_send(push, &j[i]), 0);
	}
	while (n_done < N)
		uv_run(&loop, UV_RUN_ONCE);
	for (i = 0; i < N; i++)
		later += t[i].outcome == PUSH_RETRY;
	assert_int_equal(later, 4);
	assert_int_equal(script.at, 4);
	/* Now it is known. */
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

static void test_full(void **state)
{
	static struct push_job j[PUSH_JOBS_MAX + 1];
	struct told t;
	unsigned i;

	(void)state;
	for (i = 0; i <= PUSH_JOBS_MAX; i++) {
		j[i] = job_for(PUSH_APNS, &t);
		assert_int_equal(push_send(push, &j[i]), i < PUSH_JOBS_MAX ? 0 : ERR_FULL);
	}
	for (i = 0; i <= PUSH_JOBS_MAX; i++)
		push_cancel(&j[i]);
	say(NULL, NULL);
	assert_int_equal(send_one(PUSH_APNS).outcome, PUSH_SENT);
	assert_int_equal(script.at, 1);
}

/* Inside addresses are for push.allow_private_hosts, whatever leads there. */
static void test_far_only(void **state)
{
	static const char *const urls[] = { "https://127.0.0.1/wp", "https://localhost/wp",
					    "https://[::1]/wp" };
	struct push_job j;
	struct told t;
	unsigned i;

	(void)state;
	anew();
	say(NULL, NULL);
	conf.push.allow_private_hosts = false;
	for (i = 0; i < 3; i++) {
		j = job_for(PUSH_WEB, &t);
		j.endpoint.token = urls[i];
		j.endpoint.token_len = (uint32_t)strlen(urls[i]);
		assert_int_equal(push_send(push, &j), 0);
		while (!t.done)
			uv_run(&loop, UV_RUN_ONCE);
		assert_int_equal(t.outcome, PUSH_REJECTED);
		assert_string_equal(t.why, "private address not allowed");
	}
	conf.push.allow_private_hosts = true;
	assert_int_equal(script.at, 0);
}

/* Who never answers, or never ends to. */
static void test_time_and_size(void **state)
{
	char *big = xmalloc(FETCH_RESPONSE_MAX + 10);
	struct told t;

	(void)state;
	anew();
	conf.push.timeout_ms = 100;
	say("-", NULL);
	t = send_one(PUSH_WEB);
	conf.push.timeout_ms = 10000;
	assert_int_equal(t.outcome, PUSH_RETRY);
	assert_string_equal(t.why, "no response");
	memset(big, ' ', FETCH_RESPONSE_MAX + 9);
	memcpy(big, "201{", 4);
	big[FETCH_RESPONSE_MAX + 9] = 0;
	say(big, NULL);
	assert_int_equal(send_one(PUSH_WEB).outcome, PUSH_RETRY);
	free(big);
}

/* ---- settings ---------------------------------------------------------------------- */

static void bad_setting(const char *name, const char *value, const char *why)
{
	struct conf was = conf;
	struct err e = { 0 };

	set(name, value);
	if (!push_reload(push, &e))
		fail_msg("%s = %s was taken", name, value);
	if (!strstr(e.msg, name) || !strstr(e.msg, why))
		fail_msg("\"%s\" does not say %s, %s", e.msg, name, why);
	conf = was;
}

static void test_settings(void **state)
{
	char path[80], loose[80], empty[80];
	uint8_t key[65];

	(void)state;
	assert_true(push_web_key(push, key));
	assert_int_equal(key[0], 4);
	snprintf(path, sizeof path, "%s/rsa", folder);
	snprintf(empty, sizeof empty, "%s/empty", folder);
	snprintf(loose, sizeof loose, "%s/loose", folder);
	write_file("loose", "x", 1);
	write_file("empty", "{}", 2);
	chmod(loose, 0644);
	bad_setting("push.apns_key", path, "P-256");
	bad_setting("push.apns_key", "/none", "no such file");
	bad_setting("push.apns_key", loose, "0600");
	bad_setting("push.apns_key_id", "short", "10 uppercase letters");
	bad_setting("push.apns_team", "", "10 uppercase letters");
	bad_setting("push.apns_url", "ftp://x/", "https");
	bad_setting("push.fcm_account", path, "JSON");
	bad_setting("push.fcm_account", empty, "project_id");
	bad_setting("push.web_key", path, "P-256");
	bad_setting("push.web_contact", "ops@example.org", "mailto:");
	/* What was there stays. */
	say(NULL, NULL);
	assert_int_equal(send_one(PUSH_APNS).outcome, PUSH_SENT);
	set("push.apns_key", "");
	anew();
	assert_false(push_has_provider(push, PUSH_APNS));
	assert_true(push_has_provider(push, PUSH_FCM) && push_has_provider(push, PUSH_WEB));
}

static void keys_of_a_browser(void)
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
		cmocka_unit_test(test_requests),      cmocka_unit_test(test_answers),
		cmocka_unit_test(test_renewal),	      cmocka_unit_test(test_access_tokens),
		cmocka_unit_test(test_many_at_once),  cmocka_unit_test(test_strangers),
		cmocka_unit_test(test_full),	      cmocka_unit_test(test_far_only),
		cmocka_unit_test(test_time_and_size), cmocka_unit_test(test_settings),
	};

	keys_of_a_browser();
	return cmocka_run_group_tests(tests, set_up, tear_down);
}
