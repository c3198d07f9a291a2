/* The driver of buckets against a server that does what a real one cannot be made to: it
 * is busy, silent, gone in the middle of an answer, or lies.  tests/interop/test_s3.py has a
 * real one. */
#include "media/store/s3.h"
#include "base/alloc.h"
#include "base/crypto/hash.h"
#include "base/crypto/secret.h"

#include <fcntl.h>
#include <netinet/in.h>
#include <pthread.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>
#include <uv.h>
/* after the headers that it needs */
#include <cmocka.h>

#define NAME "00112233445566778899aabbccddeeff"
#define OBJECT " /bucket/q/" NAME
#define XML "Content-Type: application/xml\r\n"
#define HELLO "2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c1fa7425e73043362938b9824"
#define META "x-amz-meta-sha256: " HELLO "\r\n"

/* ---- the server ---------------------------------------------------------------------
 *
 * Each request gets the next turn: what its first line begins with, and the answer. */

struct turn {
	const char *wants, *status, *fields, *body;
	enum {
		WHOLE,
		SILENT,
		CUT,
		HASTY
	} how; /* CUT: the last byte is missing; HASTY: before
						   the body was read */
};

static const struct turn *turns;
static atomic_uint turn_at, strange;
static int listener;
static char place[400], dir[64];
static char seen[8192]; /* the last head; read when its answer is there */
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* of `turns` and `seen` */

static void skip_body(int fd, size_t left)
{
	char b[65536];

	while (left) {
		ssize_t n = read(fd, b, left < sizeof b ? left : sizeof b);

		if (n <= 0)
			return;
		left -= (size_t)n;
	}
}

/* false: the connection ends. */
static bool answer(int fd, const char *asked, const struct turn *t, size_t had)
{
	const char *length = strstr(asked, "Content-Length: ");
	size_t body = length ? strtoull(length + 16, NULL, 10) : 0;
	char head[600];
	int n;

	if (!t->wants || strncmp(asked, t->wants, strlen(t->wants))) {
		fprintf(stderr, "not what was expected (%s):\n%s", t->wants ? t->wants : "nothing",
			asked);
		atomic_fetch_add(&strange, 1);
		return false;
	}
	if (t->how == SILENT) { /* until the other side has enough */
		skip_body(fd, 1);
		return false;
	}
	if (t->how != HASTY) {
		if (strstr(asked, "Expect: 100-continue") &&
		    write(fd, "HTTP/1.1 100 Continue\r\n\r\n", 25) != 25)
			return false;
		skip_body(fd, body > had ? body - had : 0);
	}
	n = snprintf(head, sizeof head, "HTTP/1.1 %s\r\n%s", t->status, t->fields ? t->fields : "");
	if (!t->fields || !strstr(t->fields, "Content-Length"))
		n += snprintf(head + n, sizeof head - (size_t)n, "Content-Length: %zu\r\n",
			      t->body ? strlen(t->body) : 0);
	n += snprintf(head + n, sizeof head - (size_t)n, "\r\n");
	if (write(fd, head, (size_t)n) != n)
		return false;
	body = t->body && strncmp(asked, "HEAD", 4) ? strlen(t->body) - (t->how == CUT) : 0;
	return write(fd, t->body ? t->body : "", body) == (ssize_t)body && t->how == WHOLE;
}

static struct turn next_turn(const char *asked)
{
	struct turn t;

	pthread_mutex_lock(&lock);
	t = turns[atomic_fetch_add(&turn_at, 1)];
	memcpy(seen, asked, strlen(asked) + 1);
	pthread_mutex_unlock(&lock);
	return t;
}

static void serve_one(int fd)
{
	struct turn t;
	char asked[sizeof seen], *rest;
	size_t n = 0;
	ssize_t got;

	while ((got = read(fd, asked + n, sizeof asked - 1 - n)) > 0) {
		n += (size_t)got;
		asked[n] = 0;
		rest = strstr(asked, "\r\n\r\n");
		if (!rest)
			continue;
		t = next_turn(asked);
		if (!answer(fd, asked, &t, n - (size_t)(rest + 4 - asked)))
			break;
		n = 0;
	}
	close(fd);
}

static void *serve_thread(void *arg)
{
	serve_one((int)(intptr_t)arg);
	return NULL;
}

static void *serve(void *arg)
{
	pthread_t t;
	int fd;

	(void)arg;
	while ((fd = accept(listener, NULL, NULL)) >= 0) {
		pthread_create(&t, NULL, serve_thread, (void *)(intptr_t)fd);
		pthread_detach(t);
	}
	return NULL;
}

/* Once its answer is there. */
static const char *last_head(void)
{
	static char copy[sizeof seen];

	pthread_mutex_lock(&lock);
	memcpy(copy, seen, sizeof copy);
	pthread_mutex_unlock(&lock);
	return copy;
}

/* The script stays until all of it was said. */
static void expect(const struct turn *script)
{
	pthread_mutex_lock(&lock);
	turns = script;
	pthread_mutex_unlock(&lock);
}

/* ---- us -------------------------------------------------------------------------- */

static const uint8_t cluster[16] = { 0xab };
static const char mark[] = "ab000000000000000000000000000000";
static uv_loop_t loop;
static struct io_workers *lanes;
static struct media_store *store;
static pthread_t server;

static int set_up(void **state)
{
	static const char key[] = "[default]\naws_access_key_id = me\n"
				  "aws_secret_access_key = hidden\n";
	struct sockaddr_in a = { .sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK) };
	socklen_t n = sizeof a;
	char path[100];

	(void)state;
	signal(SIGPIPE, SIG_IGN);
	snprintf(dir, sizeof dir, "/tmp/quipu-s3-XXXXXX");
	assert_non_null(mkdtemp(dir));
	snprintf(path, sizeof path, "%s/key", dir);
	assert_int_equal(secret_create(path, key, sizeof key - 1, NULL), 0);
	listener = socket(AF_INET, SOCK_STREAM, 0);
	assert_int_equal(bind(listener, (struct sockaddr *)&a, sizeof a), 0);
	assert_int_equal(listen(listener, 8), 0);
	getsockname(listener, (struct sockaddr *)&a, &n);
	pthread_create(&server, NULL, serve, NULL);
	snprintf(place, sizeof place,
		 "s3://bucket/q?key=%s&server=http://127.0.0.1:%d&allow_private=yes"
		 "&timeout_s=1&part_mib=5",
		 path, ntohs(a.sin_port));
	return uv_loop_init(&loop);
}

static int tear_down(void **state)
{
	char command[100];

	(void)state;
	shutdown(listener, SHUT_RDWR);
	pthread_join(server, NULL);
	close(listener);
	snprintf(command, sizeof command, "rm -rf %s", dir);
	return uv_loop_close(&loop) || system(command);
}

/* A process of its own for each story: it does not know yet whose bucket it is. */
static int begin(void **state)
{
	char path[100];

	(void)state;
	snprintf(path, sizeof path, "%s/media", dir);
	atomic_store(&turn_at, 0);
	atomic_store(&strange, 0);
	if (io_workers_open(&lanes, &loop, path, cluster, NULL))
		return -1;
	return s3_open(&store, place, &loop, lanes, cluster, &clock_real, &rand_real, NULL);
}

static int end(void **state)
{
	(void)state;
	expect(NULL);
	s3_stop(store);
	io_workers_close(lanes);
	store->ops->close(store);
	return uv_run(&loop, UV_RUN_DEFAULT);
}

struct told {
	bool done;
	int status;
	struct err err;
	struct buf got;
	bool slow, wants; /* slow: takes a part when it asked for one */
	bool leaves;	  /* with the first part */
};

static void on_done(struct media_store_call *c, int status, const struct err *e)
{
	struct told *t = c->arg;

	t->done = true;
	t->status = status;
	if (e)
		t->err = *e;
}

static bool on_part(struct media_store_call *c, const void *p, size_t n)
{
	struct told *t = c->arg;

	assert_true(n <= MEDIA_PART_MAX);
	assert_true(!t->slow || t->wants);
	t->wants = false;
	buf_put(&t->got, p, n);
	if (t->leaves) {
		store->ops->cancel(store, c);
		t->done = true;
	}
	return !t->slow;
}

typedef void (*operation)(struct media_store *s, struct media_store_call *c);

static struct told call_as(struct told t, operation op, struct media_store_call *c,
			   const struct turn *script)
{
	unsigned n;

	expect(script);
	memcpy(c->name, NAME, MEDIA_NAME_SIZE);
	c->part = on_part;
	c->done = on_done;
	c->arg = &t;
	op(store, c);
	assert_false(t.done);
	while (!t.done) {
		uv_run(&loop, UV_RUN_ONCE);
		if (t.slow && !t.wants && !t.done) {
			t.wants = true;
			store->ops->resume(store, c);
		}
	}
	for (n = 0; script[n].wants; n++)
		;
	assert_int_equal(atomic_load(&strange), 0);
	assert_int_equal(atomic_load(&turn_at), n);
	atomic_store(&turn_at, 0);
	return t;
}

static struct told call(operation op, struct media_store_call *c, const struct turn *script)
{
	return call_as((struct told){ .status = 1 }, op, c, script);
}

#define OURS { "GET /bucket/q/media.id", "200 OK", NULL, mark, WHOLE }
#define BUSY(request)                    \
	{ request, "503 Slow Down", XML, \
	  "<Error><Code>SlowDown</Code><Message>no</Message></Error>", WHOLE }

static void busy_silent_and_gone(void **state)
{
	const struct turn script[] = {
		OURS,
		BUSY("HEAD" OBJECT),
		{ "HEAD" OBJECT, NULL, NULL, NULL, SILENT },
		{ "HEAD" OBJECT, "200 OK", "Content-Length: 5\r\n" META, NULL, WHOLE },
		{ 0 },
	};
	struct media_store_call c = { .open = true };
	struct told t = call(store->ops->head, &c, script);
	struct s3_info info;

	(void)state;
	assert_int_equal(t.status, 0);
	assert_int_equal(c.size, 5);
	assert_int_equal(c.fd, -1);
	assert_int_equal(c.digest[0], 0x2c);
	s3_info(store, &info);
	assert_int_equal(info.retries, 2);
	assert_int_equal(info.down_ms, 0);
}

/* A server that never gets better: few tries, then a clear word. */
static void always_busy(void **state)
{
	/* clang-format off */
	const struct turn script[] = {
		OURS, BUSY("HEAD" OBJECT), BUSY("HEAD" OBJECT), BUSY("HEAD" OBJECT),
		BUSY("HEAD" OBJECT), BUSY("HEAD" OBJECT), BUSY("HEAD" OBJECT), { 0 },
	};
	/* clang-format on */
	const struct turn later[] = {
		{ "HEAD" OBJECT, "503 Slow Down", "Retry-After: 60\r\n", NULL, WHOLE },
		{ 0 },
	};
	struct media_store_call c = { .open = false };
	struct told t = call(store->ops->head, &c, script);
	struct s3_info info;

	(void)state;
	assert_int_equal(t.status, ERR_UNAVAILABLE);
	assert_non_null(strstr(t.err.msg, "503"));
	s3_info(store, &info);
	assert_true(info.down_ms > 0);
	/* Longer than anybody waits. */
	assert_int_equal(call(store->ops->head, &c, later).status, ERR_UNAVAILABLE);
}

#define RANGE(range, more) "Content-Range: bytes " range "/5\r\n" META more

/* The answer breaks off, and goes on where it was; nobody notices. */
static void goes_on(void **state)
{
	const struct turn script[] = {
		OURS,
		{ "GET" OBJECT, "206 Partial Content", RANGE("0-4", ""), "hello", CUT },
		{ "GET" OBJECT, "206 Partial Content", RANGE("4-4", ""), "o", WHOLE },
		{ 0 },
	};
	struct media_store_call c = { .len = 5 };
	struct told t = call(store->ops->get, &c, script);

	(void)state;
	assert_int_equal(t.status, 0);
	assert_int_equal(c.size, 5);
	assert_int_equal(t.got.len, 5);
	assert_memory_equal(t.got.data, "hello", 5);
	assert_non_null(strstr(last_head(), "range: bytes=4-4\r\n"));
	buf_release(&t.got);
}

#define LONG 3000000

/* Who is slow gets a part for each that he asks for, and who leaves gets no more. */
static void waits(void **state)
{
	static char body[LONG + 1]; /* the server may still write it when we have left */
	const struct turn script[] = {
		OURS,
		{ "GET" OBJECT, "206 Partial Content",
		  "Content-Range: bytes 0-2999999/3000000\r\n" META, body, WHOLE },
		{ 0 },
	};
	struct media_store_call c = { .len = LONG };
	struct told t;

	(void)state;
	memset(body, 'x', LONG);
	t = call_as((struct told){ .slow = true, .wants = true }, store->ops->get, &c, script);
	assert_int_equal(t.status, 0);
	assert_int_equal(t.got.len, LONG);
	buf_release(&t.got);
	t = call_as((struct told){ .leaves = true }, store->ops->get, &c, script + 1);
	assert_true(t.got.len < LONG);
	buf_release(&t.got);
}

static void lies(void **state)
{
	static const struct turn answers[] = {
		/* The whole, though a range was asked for; another one; no digest */
		{ "GET" OBJECT, "200 OK", META, "hello", WHOLE },
		{ "GET" OBJECT, "206 Partial Content", RANGE("1-4", ""), "ello", WHOLE },
		{ "GET" OBJECT, "206 Partial Content", "Content-Range: bytes 0-4/5\r\n", "hello",
		  WHOLE },
		{ "GET" OBJECT, "206 Partial Content", RANGE("0-4", ""), "hello, and more", WHOLE },
		{ "GET" OBJECT, "206 Partial Content", RANGE("0-4", ""), "hell", WHOLE },
	};
	const struct turn ours[] = { OURS,
				     { "HEAD" OBJECT, "404 Not Found", NULL, NULL, WHOLE },
				     { 0 } };
	struct media_store_call c = { .open = false };
	unsigned i;

	(void)state;
	assert_int_equal(call(store->ops->head, &c, ours).status, ERR_NOT_FOUND);
	for (i = 0; i < sizeof answers / sizeof answers[0]; i++) {
		const struct turn script[] = { answers[i], { 0 } };
		struct told t;

		c = (struct media_store_call){ .len = 5 };
		t = call(store->ops->get, &c, script);
		assert_int_equal(t.status, ERR_CORRUPT);
		assert_true(t.got.len <= 5);
		buf_release(&t.got);
	}
}

static void redirects_are_not_followed(void **state)
{
	const struct turn script[] = {
		OURS,
		{ "HEAD" OBJECT, "301 Moved Permanently",
		  "Location: http://127.0.0.1:1/\r\nx-amz-bucket-region: eu-west-1\r\n", NULL,
		  WHOLE },
		{ 0 },
	};
	struct media_store_call c = { .open = false };
	struct told t = call(store->ops->head, &c, script);

	(void)state;
	assert_int_equal(t.status, ERR_UNAVAILABLE);
	assert_non_null(strstr(t.err.msg, "region=eu-west-1"));
}

/* Another cluster's files would be collected as nobody's. */
static void another_ones_bucket(void **state)
{
	const struct turn script[] = {
		{ "GET /bucket/q/media.id", "200 OK", NULL, "cd000000000000000000000000000000",
		  WHOLE },
		{ 0 },
	};
	struct media_store_call c = { .open = false };
	struct told t = call(store->ops->list, &c, script);

	(void)state;
	assert_int_equal(t.status, ERR_UNAVAILABLE);
	assert_non_null(strstr(t.err.msg, "another cluster"));
	assert_int_equal(call(store->ops->del, &c, script).status, ERR_UNAVAILABLE);
}

#define KEY(name) "<Contents><Key>q/" name "</Key></Contents>"
#define PAGE(more, keys)                                                                  \
	"<?xml version='1.0'?><ListBucketResult><IsTruncated>" more "</IsTruncated>" keys \
	"</ListBucketResult>"
#define LIST "GET /bucket?encoding-type=url&list-type=2&max-keys=1000&prefix=q%2F"

static void lists(void **state)
{
	const struct turn script[] = {
		OURS,
		{ LIST " ", "200 OK", XML, PAGE("true", KEY("media.id") KEY("a%20b")), WHOLE },
		{ LIST "&start-after=q%2Fa%20b ", "200 OK", XML,
		  PAGE("true", KEY("b%2") KEY(NAME) KEY("zz")), WHOLE },
		{ 0 },
	};
	const struct turn circle[] = {
		{ LIST "&start-after=q%2F" NAME " ", "200 OK", XML, PAGE("true", KEY("0")), WHOLE },
		{ 0 },
	};
	const struct turn bomb[] = {
		{ LIST, "200 OK", XML, "<!DOCTYPE x [<!ENTITY a 'b'>]><ListBucketResult/>", WHOLE },
		{ 0 },
	};
	struct media_store_call c = { .open = false };
	struct told t;

	(void)state;
	expect(script);
	c.done = on_done;
	c.arg = &t;
	t = (struct told){ .status = 1 };
	store->ops->list(store, &c);
	while (!t.done)
		uv_run(&loop, UV_RUN_ONCE);
	assert_int_equal(t.status, 0);
	assert_true(c.more);
	assert_int_equal(c.names.len, MEDIA_NAME_SIZE);
	assert_string_equal((char *)c.names.data, NAME);
	atomic_store(&turn_at, 0);
	t = call(store->ops->list, &c, circle);
	assert_int_equal(t.status, ERR_UNAVAILABLE);
	assert_non_null(strstr(t.err.msg, "does not advance"));
	t = call(store->ops->list, &c, bomb);
	assert_int_equal(t.status, ERR_UNAVAILABLE);
	assert_non_null(strstr(t.err.msg, "document type"));
	buf_release(&c.names);
}

/* ---- PUT ------------------------------------------------------------------------- */

#define NONE { "HEAD" OBJECT, "404 Not Found", NULL, NULL, WHOLE }
#define UPLOADS                                                                         \
	{ "GET /bucket?encoding-type=url&prefix=q%2F" NAME "&uploads= ", "200 OK", XML, \
	  "<ListMultipartUploadsResult><Upload><Key>q%2F" NAME "</Key><UploadId>old"    \
	  "</UploadId></Upload></ListMultipartUploadsResult>",                          \
	  WHOLE },                                                                      \
	{                                                                               \
		"DELETE" OBJECT "?uploadId=old ", "204 No Content", NULL, NULL, WHOLE   \
	}
#define BEGUN                                                         \
	{ "POST" OBJECT "?uploads= ", "200 OK", XML,                  \
	  "<InitiateMultipartUploadResult>"                           \
	  "<UploadId>new</UploadId></InitiateMultipartUploadResult>", \
	  WHOLE }
#define PART(n) "PUT" OBJECT "?partNumber=" n "&uploadId=new "
#define TAG "ETag: \"t\"\r\n"

/* A file of so many zeros. */
static struct told put(size_t n, const struct turn *script, struct media_store_call *c)
{
	uint8_t *zeros = xcalloc(1, n);
	struct told t;
	char path[100];

	snprintf(path, sizeof path, "%s/file", dir);
	memset(c, 0, sizeof *c);
	c->fd = open(path, O_RDWR | O_CREAT | O_TRUNC, 0600);
	assert_int_equal(write(c->fd, zeros, n), n);
	sha256(zeros, n, c->digest);
	c->file = NAME;
	c->len = n;
	free(zeros);
	t = call(store->ops->put, c, script);
	close(c->fd);
	return t;
}

#define ZERO5 "8855508aade16ec573d21e6a485dfd0a7624085c1a14b5ecdd6485de0c6839a4"
#define THERE5                                                                                    \
	{ "HEAD" OBJECT, "200 OK", "Content-Length: 5\r\nx-amz-meta-sha256: " ZERO5 "\r\n", NULL, \
	  WHOLE }

static void puts_small(void **state)
{
	const struct turn script[] = {
		OURS,	NONE,  BUSY("PUT" OBJECT), { "PUT" OBJECT, "200 OK", NULL, NULL, WHOLE },
		THERE5, { 0 },
	};
	const struct turn again[] = { THERE5, { 0 } };
	const struct turn other[] = {
		{ "HEAD" OBJECT, "200 OK", "Content-Length: 5\r\n" META, NULL, WHOLE },
		{ 0 },
	};
	const struct turn lost[] = {
		NONE,
		{ "PUT" OBJECT, "200 OK", NULL, NULL, WHOLE },
		NONE,
		{ 0 },
	};
	struct media_store_call c;

	(void)state;
	assert_int_equal(put(5, script, &c).status, 0);
	assert_int_equal(put(5, again, &c).status, 0);
	assert_int_equal(put(5, other, &c).status, ERR_EXISTS);
	/* It was "taken", and is not there. */
	assert_int_equal(put(5, lost, &c).status, ERR_UNAVAILABLE);
}

/* Whose fault is it: the file's, or the way's?  What is wrong here is never sent, as some
 * servers take it. */
static void other_bytes(void **state)
{
	const struct turn script[] = {
		OURS,
		NONE,
		{ "PUT" OBJECT, "400 Bad Request", XML,
		  "<Error><Code>XAmzContentSHA256Mismatch</Code></Error>", WHOLE },
		{ 0 },
	};
	const struct turn unsent[] = { NONE, { 0 } };
	struct media_store_call c;
	struct told t = put(5, script, &c);
	char path[100];

	(void)state;
	assert_int_equal(t.status, ERR_UNAVAILABLE);
	assert_non_null(strstr(t.err.msg, "Mismatch"));
	c.digest[0] ^= 1;
	snprintf(path, sizeof path, "%s/file", dir);
	c.fd = open(path, O_RDONLY);
	t = call(store->ops->put, &c, unsent);
	close(c.fd);
	assert_int_equal(t.status, ERR_CHECKSUM);
}

#define MIB6 (6u << 20)

static void puts_parts(void **state)
{
	static char there[200];
	uint8_t *zeros = xcalloc(1, MIB6), digest[32];
	const struct turn script[] = {
		OURS,
		NONE,
		UPLOADS,
		BEGUN,
		{ PART("1"), "200 OK", TAG, NULL, WHOLE },
		BUSY(PART("2")),
		{ PART("2"), "200 OK", TAG, NULL, WHOLE },
		/* Minutes may pass, and then it was in vain: the same once more. */
		{ "POST" OBJECT "?uploadId=new ", "200 OK", XML,
		  " \n<Error><Code>InternalError</Code></Error>", WHOLE },
		{ "POST" OBJECT "?uploadId=new ", "200 OK", XML, "<CompleteMultipartUploadResult/>",
		  WHOLE },
		{ "HEAD" OBJECT, "200 OK", there, NULL, WHOLE },
		{ 0 },
	};
	struct media_store_call c;
	unsigned i;
	int n;

	(void)state;
	sha256(zeros, MIB6, digest);
	free(zeros);
	n = snprintf(there, sizeof there, "Content-Length: %u\r\nx-amz-meta-sha256: ", MIB6);
	for (i = 0; i < 32; i++)
		n += snprintf(there + n, 5, "%02x%s", digest[i], i == 31 ? "\r\n" : "");
	assert_int_equal(put(MIB6, script, &c).status, 0);
}

/* Parts that nobody will complete cost money. */
static void gives_up(void **state)
{
	const struct turn script[] = {
		OURS,
		NONE,
		UPLOADS,
		BEGUN,
		{ PART("1"), "403 Forbidden", XML, "<Error><Code>AccessDenied</Code></Error>",
		  WHOLE },
		{ "DELETE" OBJECT "?uploadId=new ", "204 No Content", NULL, NULL, WHOLE },
		{ 0 },
	};
	const struct turn hasty[] = {
		NONE,
		UPLOADS,
		BEGUN,
		{ PART("1"), "200 OK", TAG, NULL, HASTY },
		{ "DELETE" OBJECT "?uploadId=new ", "204 No Content", NULL, NULL, WHOLE },
		{ 0 },
	};
	struct media_store_call c;
	struct told t = put(MIB6, script, &c);

	(void)state;
	assert_int_equal(t.status, ERR_UNAVAILABLE);
	assert_non_null(strstr(t.err.msg, "AccessDenied"));
	t = put(MIB6, hasty, &c);
	assert_int_equal(t.status, ERR_UNAVAILABLE);
	assert_non_null(strstr(t.err.msg, "before the body was sent"));
}

/* ---- addresses --------------------------------------------------------------------- */

static void places(void **state)
{
	/* clang-format off */
	static const char *const bad[] = {
		"s3://b?key=k", "s3://bucket", "s3://bucket/a b?key=k", "s3://bucket//a?key=k",
		"s3://bucket?key=k&allow_private=maybe", "s3://bucket?key=k&part_mib=4",
		"s3://bucket?key=k&what=1", "s3://bucket?key=k&server=ftp://a",
		"s3://bucket?key=k&server=http://a", "s3://bucket?key=k&server=https://a/b",
	};
	/* clang-format on */
	struct s3_config p;
	struct err e;
	unsigned i;

	(void)state;
	assert_int_equal(s3_config_parse(&p, "s3://bucket/a/b?key=k&region=eu-west-1", &e), 0);
	assert_string_equal(p.server, "https://s3.eu-west-1.amazonaws.com");
	assert_string_equal(p.prefix, "a/b/");
	assert_int_equal(
		s3_config_parse(&p, "s3://bucket?key=k&names=host&server=https://a:443/", &e), 0);
	assert_string_equal(p.server, "https://bucket.a");
	assert_string_equal(p.host, "bucket.a");
	assert_string_equal(p.prefix, "");
	for (i = 0; i < sizeof bad / sizeof bad[0]; i++)
		assert_int_equal(s3_config_parse(&p, bad[i], &e), ERR_CONFIG);
}

#define STORY(f) cmocka_unit_test_setup_teardown(f, begin, end)

int main(void)
{
	/* clang-format off */
	const struct CMUnitTest tests[] = {
		STORY(busy_silent_and_gone), STORY(always_busy),	 STORY(goes_on),
		STORY(waits),
		STORY(lies),		     STORY(redirects_are_not_followed),
		STORY(another_ones_bucket),  STORY(lists),	 STORY(puts_small),
		STORY(other_bytes),	     STORY(puts_parts),	 STORY(gives_up),
		cmocka_unit_test(places),
	};
	/* clang-format on */

	return cmocka_run_group_tests(tests, set_up, tear_down);
}
