/* Tests the S3 media store against a scripted HTTP server that injects faults: throttling,
 * timeouts, truncated responses and invalid responses. tests/interop/test_s3.py tests against a
 * real S3 server. */
#include "base/alloc.h"
#include "base/crypto/hash.h"
#include "base/crypto/secret.h"
#include "media/s3/s3.h"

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
#define HELLO_SHA256 "2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c1fa7425e73043362938b9824"
#define META "x-amz-meta-sha256: " HELLO_SHA256 "\r\n"

/* ---- scripted server ------------------------------------------------------------- */

/* One step of a script: the prefix that the next request must have, and the response to it. A
 * script ends with a zeroed step. */
struct step {
	const char *request, *status, *headers, *body;
	enum {
		NORMAL,
		NO_RESPONSE,
		TRUNCATED,     /* omit the last byte and close the connection */
		EARLY_RESPONSE /* respond before reading the request body */
	} mode;
};

static const struct step *steps;
static atomic_uint step_index, unexpected_requests;
static int listener;
static char store_url[400], dir[64];
static char last_request[8192];				 /* the most recent request's headers */
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* guards `steps` and `last_request` */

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

/* Checks the request and sends the step's response. `body_read` bytes of the request body have
 * already been read. Returns false if the connection must be closed. */
static bool send_response(int fd, const char *request, const struct step *t, size_t body_read)
{
	const char *length = strstr(request, "Content-Length: ");
	size_t body = length ? strtoull(length + 16, NULL, 10) : 0;
	char header[600];
	int n;

	if (!t->request || strncmp(request, t->request, strlen(t->request))) {
		fprintf(stderr, "unexpected request (expected %s):\n%s",
			t->request ? t->request : "none", request);
		atomic_fetch_add(&unexpected_requests, 1);
		return false;
	}
	if (t->mode == NO_RESPONSE) { /* block until the client times out and disconnects */
		skip_body(fd, 1);
		return false;
	}
	if (t->mode != EARLY_RESPONSE) {
		if (strstr(request, "Expect: 100-continue") &&
		    write(fd, "HTTP/1.1 100 Continue\r\n\r\n", 25) != 25)
			return false;
		skip_body(fd, body > body_read ? body - body_read : 0);
	}
	n = snprintf(header, sizeof header, "HTTP/1.1 %s\r\n%s", t->status,
		     t->headers ? t->headers : "");
	if (!t->headers || !strstr(t->headers, "Content-Length"))
		n += snprintf(header + n, sizeof header - (size_t)n, "Content-Length: %zu\r\n",
			      t->body ? strlen(t->body) : 0);
	n += snprintf(header + n, sizeof header - (size_t)n, "\r\n");
	if (write(fd, header, (size_t)n) != n)
		return false;
	body = t->body && strncmp(request, "HEAD", 4) ? strlen(t->body) - (t->mode == TRUNCATED) :
							0;
	return write(fd, t->body ? t->body : "", body) == (ssize_t)body && t->mode == NORMAL;
}

static struct step next_step(const char *request)
{
	struct step t;

	pthread_mutex_lock(&lock);
	t = steps[atomic_fetch_add(&step_index, 1)];
	memcpy(last_request, request, strlen(request) + 1);
	pthread_mutex_unlock(&lock);
	return t;
}

static void serve_connection(int fd)
{
	struct step t;
	char request[sizeof last_request], *rest;
	size_t n = 0;
	ssize_t got;

	while ((got = read(fd, request + n, sizeof request - 1 - n)) > 0) {
		n += (size_t)got;
		request[n] = 0;
		rest = strstr(request, "\r\n\r\n");
		if (!rest)
			continue;
		t = next_step(request);
		if (!send_response(fd, request, &t, n - (size_t)(rest + 4 - request)))
			break;
		n = 0;
	}
	close(fd);
}

static void *serve_thread(void *arg)
{
	serve_connection((int)(intptr_t)arg);
	return NULL;
}

static void *accept_connections(void *arg)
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

/* Returns a copy of the last request's headers. Call it after the response has arrived. */
static const char *last_request_headers(void)
{
	static char copy[sizeof last_request];

	pthread_mutex_lock(&lock);
	memcpy(copy, last_request, sizeof copy);
	pthread_mutex_unlock(&lock);
	return copy;
}

/* Installs a script, which must stay valid until all of its steps have run. */
static void set_script(const struct step *script)
{
	pthread_mutex_lock(&lock);
	steps = script;
	pthread_mutex_unlock(&lock);
}

/* ---- client fixture -------------------------------------------------------------- */

static const uint8_t cluster[16] = { 0xab };
static const char cluster_id_hex[] = "ab000000000000000000000000000000";
static uv_loop_t loop;
static struct io_workers *workers;
static struct media_store *store;
static pthread_t server;

static int setup_server(void **state)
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
	pthread_create(&server, NULL, accept_connections, NULL);
	snprintf(store_url, sizeof store_url,
		 "s3://bucket/q?key=%s&server=http://127.0.0.1:%d&allow_private=yes"
		 "&timeout_s=1&part_mib=5",
		 path, ntohs(a.sin_port));
	return uv_loop_init(&loop);
}

static int teardown_server(void **state)
{
	char command[100];

	(void)state;
	shutdown(listener, SHUT_RDWR);
	pthread_join(server, NULL);
	close(listener);
	snprintf(command, sizeof command, "rm -rf %s", dir);
	return uv_loop_close(&loop) || system(command);
}

/* Each test opens a new store, whose first request checks which cluster owns the bucket. */
static int open_store(void **state)
{
	char path[100];

	(void)state;
	snprintf(path, sizeof path, "%s/media", dir);
	atomic_store(&step_index, 0);
	atomic_store(&unexpected_requests, 0);
	if (io_workers_open(&workers, &loop, path, cluster, NULL))
		return -1;
	return s3_open(&store, store_url, &loop, workers, cluster, &clock_real, &rand_real, NULL);
}

static int close_store(void **state)
{
	(void)state;
	set_script(NULL);
	s3_stop(store);
	io_workers_close(workers);
	store->ops->close(store);
	return uv_run(&loop, UV_RUN_DEFAULT);
}

struct result {
	bool done;
	int status;
	struct err err;
	struct buf data;
	bool slow;	   /* pause the download after each part */
	bool resumed;	   /* the download is not paused, so a part may arrive */
	bool cancel_early; /* cancel the download after the first part */
};

static void on_done(struct media_store_call *c, int status, const struct err *e)
{
	struct result *t = c->arg;

	t->done = true;
	t->status = status;
	if (e)
		t->err = *e;
}

static bool on_part(struct media_store_call *c, const void *p, size_t n)
{
	struct result *t = c->arg;

	assert_true(n <= MEDIA_PART_MAX);
	assert_true(!t->slow || t->resumed);
	t->resumed = false;
	buf_put(&t->data, p, n);
	if (t->cancel_early) {
		store->ops->cancel(store, c);
		t->done = true;
	}
	return !t->slow;
}

typedef void (*operation)(struct media_store *s, struct media_store_call *c);

/* Runs one store operation against `script` and checks that every step was used. */
static struct result run_op_with(struct result t, operation op, struct media_store_call *c,
				 const struct step *script)
{
	unsigned n;

	set_script(script);
	memcpy(c->name, NAME, MEDIA_NAME_SIZE);
	c->part = on_part;
	c->done = on_done;
	c->arg = &t;
	op(store, c);
	assert_false(t.done);
	while (!t.done) {
		uv_run(&loop, UV_RUN_ONCE);
		if (t.slow && !t.resumed && !t.done) {
			t.resumed = true;
			store->ops->resume(store, c);
		}
	}
	for (n = 0; script[n].request; n++)
		;
	assert_int_equal(atomic_load(&unexpected_requests), 0);
	assert_int_equal(atomic_load(&step_index), n);
	atomic_store(&step_index, 0);
	return t;
}

static struct result run_op(operation op, struct media_store_call *c, const struct step *script)
{
	return run_op_with((struct result){ .status = 1 }, op, c, script);
}

#define OWNER_CHECK { "GET /bucket/q/media.id", "200 OK", NULL, cluster_id_hex, NORMAL }
#define BUSY(request)                    \
	{ request, "503 Slow Down", XML, \
	  "<Error><Code>SlowDown</Code><Message>no</Message></Error>", NORMAL }

static void throttling_and_timeouts_are_retried(void **state)
{
	const struct step script[] = {
		OWNER_CHECK,
		BUSY("HEAD" OBJECT),
		{ "HEAD" OBJECT, NULL, NULL, NULL, NO_RESPONSE },
		{ "HEAD" OBJECT, "200 OK", "Content-Length: 5\r\n" META, NULL, NORMAL },
		{ 0 },
	};
	struct media_store_call c = { .open = true };
	struct result t = run_op(store->ops->head, &c, script);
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

/* The store gives up after six attempts and reports the HTTP status. */
static void persistent_throttling_reports_unavailable(void **state)
{
	/* clang-format off */
	const struct step script[] = {
		OWNER_CHECK, BUSY("HEAD" OBJECT), BUSY("HEAD" OBJECT), BUSY("HEAD" OBJECT),
		BUSY("HEAD" OBJECT), BUSY("HEAD" OBJECT), BUSY("HEAD" OBJECT), { 0 },
	};
	/* clang-format on */
	const struct step long_retry_after[] = {
		{ "HEAD" OBJECT, "503 Slow Down", "Retry-After: 60\r\n", NULL, NORMAL },
		{ 0 },
	};
	struct media_store_call c = { .open = false };
	struct result t = run_op(store->ops->head, &c, script);
	struct s3_info info;

	(void)state;
	assert_int_equal(t.status, ERR_UNAVAILABLE);
	assert_non_null(strstr(t.err.msg, "503"));
	s3_info(store, &info);
	assert_true(info.down_ms > 0);
	/* A Retry-After that is too long fails the request without a retry. */
	assert_int_equal(run_op(store->ops->head, &c, long_retry_after).status, ERR_UNAVAILABLE);
}

#define RANGE(range, more) "Content-Range: bytes " range "/5\r\n" META more

/* A truncated download resumes with a range request, transparently to the caller. */
static void truncated_download_is_resumed(void **state)
{
	const struct step script[] = {
		OWNER_CHECK,
		{ "GET" OBJECT, "206 Partial Content", RANGE("0-4", ""), "hello", TRUNCATED },
		{ "GET" OBJECT, "206 Partial Content", RANGE("4-4", ""), "o", NORMAL },
		{ 0 },
	};
	struct media_store_call c = { .len = 5 };
	struct result t = run_op(store->ops->get, &c, script);

	(void)state;
	assert_int_equal(t.status, 0);
	assert_int_equal(c.size, 5);
	assert_int_equal(t.data.len, 5);
	assert_memory_equal(t.data.data, "hello", 5);
	assert_non_null(strstr(last_request_headers(), "range: bytes=4-4\r\n"));
	buf_release(&t.data);
}

#define LARGE_SIZE 3000000

/* A paused reader receives one part per resume(), and a reader that cancels receives no more. */
static void download_can_be_paused_and_canceled(void **state)
{
	/* Static, because the server may still be sending it after the test has returned. */
	static char body[LARGE_SIZE + 1];
	const struct step script[] = {
		OWNER_CHECK,
		{ "GET" OBJECT, "206 Partial Content",
		  "Content-Range: bytes 0-2999999/3000000\r\n" META, body, NORMAL },
		{ 0 },
	};
	struct media_store_call c = { .len = LARGE_SIZE };
	struct result t;

	(void)state;
	memset(body, 'x', LARGE_SIZE);
	t = run_op_with((struct result){ .slow = true, .resumed = true }, store->ops->get, &c,
			script);
	assert_int_equal(t.status, 0);
	assert_int_equal(t.data.len, LARGE_SIZE);
	buf_release(&t.data);
	t = run_op_with((struct result){ .cancel_early = true }, store->ops->get, &c, script + 1);
	assert_true(t.data.len < LARGE_SIZE);
	buf_release(&t.data);
}

static void invalid_range_responses_are_rejected(void **state)
{
	static const struct step responses[] = {
		/* Range ignored, wrong range, missing digest, body too long, body too short. */
		{ "GET" OBJECT, "200 OK", META, "hello", NORMAL },
		{ "GET" OBJECT, "206 Partial Content", RANGE("1-4", ""), "ello", NORMAL },
		{ "GET" OBJECT, "206 Partial Content", "Content-Range: bytes 0-4/5\r\n", "hello",
		  NORMAL },
		{ "GET" OBJECT, "206 Partial Content", RANGE("0-4", ""), "hello, and more",
		  NORMAL },
		{ "GET" OBJECT, "206 Partial Content", RANGE("0-4", ""), "hell", NORMAL },
	};
	const struct step first_call[] = { OWNER_CHECK,
					   { "HEAD" OBJECT, "404 Not Found", NULL, NULL, NORMAL },
					   { 0 } };
	struct media_store_call c = { .open = false };
	unsigned i;

	(void)state;
	assert_int_equal(run_op(store->ops->head, &c, first_call).status, ERR_NOT_FOUND);
	for (i = 0; i < sizeof responses / sizeof responses[0]; i++) {
		const struct step script[] = { responses[i], { 0 } };
		struct result t;

		c = (struct media_store_call){ .len = 5 };
		t = run_op(store->ops->get, &c, script);
		assert_int_equal(t.status, ERR_CORRUPT);
		assert_true(t.data.len <= 5);
		buf_release(&t.data);
	}
}

static void redirects_are_not_followed(void **state)
{
	const struct step script[] = {
		OWNER_CHECK,
		{ "HEAD" OBJECT, "301 Moved Permanently",
		  "Location: http://127.0.0.1:1/\r\nx-amz-bucket-region: eu-west-1\r\n", NULL,
		  NORMAL },
		{ 0 },
	};
	struct media_store_call c = { .open = false };
	struct result t = run_op(store->ops->head, &c, script);

	(void)state;
	assert_int_equal(t.status, ERR_UNAVAILABLE);
	assert_non_null(strstr(t.err.msg, "region=eu-west-1"));
}

/* Using another cluster's bucket would delete that cluster's objects as orphans. */
static void bucket_of_another_cluster_is_rejected(void **state)
{
	const struct step script[] = {
		{ "GET /bucket/q/media.id", "200 OK", NULL, "cd000000000000000000000000000000",
		  NORMAL },
		{ 0 },
	};
	struct media_store_call c = { .open = false };
	struct result t = run_op(store->ops->list, &c, script);

	(void)state;
	assert_int_equal(t.status, ERR_UNAVAILABLE);
	assert_non_null(strstr(t.err.msg, "another cluster"));
	assert_int_equal(run_op(store->ops->del, &c, script).status, ERR_UNAVAILABLE);
}

#define KEY(name) "<Contents><Key>q/" name "</Key></Contents>"
#define PAGE(more, keys)                                                                  \
	"<?xml version='1.0'?><ListBucketResult><IsTruncated>" more "</IsTruncated>" keys \
	"</ListBucketResult>"
#define LIST "GET /bucket?encoding-type=url&list-type=2&max-keys=1000&prefix=q%2F"

static void listing_pages_and_rejects_bad_responses(void **state)
{
	const struct step script[] = {
		OWNER_CHECK,
		{ LIST " ", "200 OK", XML, PAGE("true", KEY("media.id") KEY("a%20b")), NORMAL },
		{ LIST "&start-after=q%2Fa%20b ", "200 OK", XML,
		  PAGE("true", KEY("b%2") KEY(NAME) KEY("zz")), NORMAL },
		{ 0 },
	};
	const struct step no_progress[] = {
		{ LIST "&start-after=q%2F" NAME " ", "200 OK", XML, PAGE("true", KEY("0")),
		  NORMAL },
		{ 0 },
	};
	const struct step with_doctype[] = {
		{ LIST, "200 OK", XML, "<!DOCTYPE x [<!ENTITY a 'b'>]><ListBucketResult/>",
		  NORMAL },
		{ 0 },
	};
	struct media_store_call c = { .open = false };
	struct result t;

	(void)state;
	set_script(script);
	c.done = on_done;
	c.arg = &t;
	t = (struct result){ .status = 1 };
	store->ops->list(store, &c);
	while (!t.done)
		uv_run(&loop, UV_RUN_ONCE);
	assert_int_equal(t.status, 0);
	assert_true(c.more);
	assert_int_equal(c.names.len, MEDIA_NAME_SIZE);
	assert_string_equal((char *)c.names.data, NAME);
	atomic_store(&step_index, 0);
	t = run_op(store->ops->list, &c, no_progress);
	assert_int_equal(t.status, ERR_UNAVAILABLE);
	assert_non_null(strstr(t.err.msg, "does not advance"));
	t = run_op(store->ops->list, &c, with_doctype);
	assert_int_equal(t.status, ERR_UNAVAILABLE);
	assert_non_null(strstr(t.err.msg, "document type"));
	buf_release(&c.names);
}

/* ---- PUT ------------------------------------------------------------------------- */

#define HEAD_NOT_FOUND { "HEAD" OBJECT, "404 Not Found", NULL, NULL, NORMAL }
#define ABORT_STALE_UPLOAD                                                              \
	{ "GET /bucket?encoding-type=url&prefix=q%2F" NAME "&uploads= ", "200 OK", XML, \
	  "<ListMultipartUploadsResult><Upload><Key>q%2F" NAME "</Key><UploadId>old"    \
	  "</UploadId></Upload></ListMultipartUploadsResult>",                          \
	  NORMAL },                                                                     \
	{                                                                               \
		"DELETE" OBJECT "?uploadId=old ", "204 No Content", NULL, NULL, NORMAL  \
	}
#define CREATE_UPLOAD                                                 \
	{ "POST" OBJECT "?uploads= ", "200 OK", XML,                  \
	  "<InitiateMultipartUploadResult>"                           \
	  "<UploadId>new</UploadId></InitiateMultipartUploadResult>", \
	  NORMAL }
#define PART(n) "PUT" OBJECT "?partNumber=" n "&uploadId=new "
#define ETAG "ETag: \"t\"\r\n"

/* Uploads a file of n zero bytes. */
static struct result put_zeros(size_t n, const struct step *script, struct media_store_call *c)
{
	uint8_t *zeros = xcalloc(1, n);
	struct result t;
	char path[100];

	snprintf(path, sizeof path, "%s/file", dir);
	memset(c, 0, sizeof *c);
	c->fd = open(path, O_RDWR | O_CREAT | O_TRUNC, 0600);
	assert_int_equal(write(c->fd, zeros, n), n);
	sha256(zeros, n, c->digest);
	c->file = NAME;
	c->len = n;
	free(zeros);
	t = run_op(store->ops->put, c, script);
	close(c->fd);
	return t;
}

#define FIVE_ZEROS_SHA256 "8855508aade16ec573d21e6a485dfd0a7624085c1a14b5ecdd6485de0c6839a4"
#define HEAD_FIVE_ZEROS            \
	{ "HEAD" OBJECT, "200 OK", \
	  "Content-Length: 5\r\nx-amz-meta-sha256: " FIVE_ZEROS_SHA256 "\r\n", NULL, NORMAL }

static void small_put_is_idempotent_and_verified(void **state)
{
	const struct step script[] = {
		OWNER_CHECK,	    HEAD_NOT_FOUND,
		BUSY("PUT" OBJECT), { "PUT" OBJECT, "200 OK", NULL, NULL, NORMAL },
		HEAD_FIVE_ZEROS,    { 0 },
	};
	const struct step already_stored[] = { HEAD_FIVE_ZEROS, { 0 } };
	const struct step conflicting[] = {
		{ "HEAD" OBJECT, "200 OK", "Content-Length: 5\r\n" META, NULL, NORMAL },
		{ 0 },
	};
	const struct step lost[] = {
		HEAD_NOT_FOUND,
		{ "PUT" OBJECT, "200 OK", NULL, NULL, NORMAL },
		HEAD_NOT_FOUND,
		{ 0 },
	};
	struct media_store_call c;

	(void)state;
	assert_int_equal(put_zeros(5, script, &c).status, 0);
	assert_int_equal(put_zeros(5, already_stored, &c).status, 0);
	assert_int_equal(put_zeros(5, conflicting, &c).status, ERR_EXISTS);
	/* The PUT succeeds, but the object does not exist afterwards. */
	assert_int_equal(put_zeros(5, lost, &c).status, ERR_UNAVAILABLE);
}

/* A mismatch that the server reports is a transport error. A local file that does not match its
 * digest is ERR_CHECKSUM and is never sent, because some servers would accept it. */
static void local_and_remote_digest_mismatches_differ(void **state)
{
	const struct step script[] = {
		OWNER_CHECK,
		HEAD_NOT_FOUND,
		{ "PUT" OBJECT, "400 Bad Request", XML,
		  "<Error><Code>XAmzContentSHA256Mismatch</Code></Error>", NORMAL },
		{ 0 },
	};
	const struct step unsent[] = { HEAD_NOT_FOUND, { 0 } };
	struct media_store_call c;
	struct result t = put_zeros(5, script, &c);
	char path[100];

	(void)state;
	assert_int_equal(t.status, ERR_UNAVAILABLE);
	assert_non_null(strstr(t.err.msg, "Mismatch"));
	c.digest[0] ^= 1;
	snprintf(path, sizeof path, "%s/file", dir);
	c.fd = open(path, O_RDONLY);
	t = run_op(store->ops->put, &c, unsent);
	close(c.fd);
	assert_int_equal(t.status, ERR_CHECKSUM);
}

#define MIB6 (6u << 20)

static void multipart_upload_retries_failed_steps(void **state)
{
	static char object_headers[200];
	uint8_t *zeros = xcalloc(1, MIB6), digest[32];
	const struct step script[] = {
		OWNER_CHECK,
		HEAD_NOT_FOUND,
		ABORT_STALE_UPLOAD,
		CREATE_UPLOAD,
		{ PART("1"), "200 OK", ETAG, NULL, NORMAL },
		BUSY(PART("2")),
		{ PART("2"), "200 OK", ETAG, NULL, NORMAL },
		/* S3 can report an error in the body of a 200 response; the request is retried. */
		{ "POST" OBJECT "?uploadId=new ", "200 OK", XML,
		  " \n<Error><Code>InternalError</Code></Error>", NORMAL },
		{ "POST" OBJECT "?uploadId=new ", "200 OK", XML, "<CompleteMultipartUploadResult/>",
		  NORMAL },
		{ "HEAD" OBJECT, "200 OK", object_headers, NULL, NORMAL },
		{ 0 },
	};
	struct media_store_call c;
	unsigned i;
	int n;

	(void)state;
	sha256(zeros, MIB6, digest);
	free(zeros);
	n = snprintf(object_headers, sizeof object_headers,
		     "Content-Length: %u\r\nx-amz-meta-sha256: ", MIB6);
	for (i = 0; i < 32; i++)
		n += snprintf(object_headers + n, 5, "%02x%s", digest[i], i == 31 ? "\r\n" : "");
	assert_int_equal(put_zeros(MIB6, script, &c).status, 0);
}

/* A failed multipart upload is aborted, because leftover parts are billed as storage. */
static void failed_multipart_upload_is_aborted(void **state)
{
	const struct step script[] = {
		OWNER_CHECK,
		HEAD_NOT_FOUND,
		ABORT_STALE_UPLOAD,
		CREATE_UPLOAD,
		{ PART("1"), "403 Forbidden", XML, "<Error><Code>AccessDenied</Code></Error>",
		  NORMAL },
		{ "DELETE" OBJECT "?uploadId=new ", "204 No Content", NULL, NULL, NORMAL },
		{ 0 },
	};
	const struct step early_response[] = {
		HEAD_NOT_FOUND,
		ABORT_STALE_UPLOAD,
		CREATE_UPLOAD,
		{ PART("1"), "200 OK", ETAG, NULL, EARLY_RESPONSE },
		{ "DELETE" OBJECT "?uploadId=new ", "204 No Content", NULL, NULL, NORMAL },
		{ 0 },
	};
	struct media_store_call c;
	struct result t = put_zeros(MIB6, script, &c);

	(void)state;
	assert_int_equal(t.status, ERR_UNAVAILABLE);
	assert_non_null(strstr(t.err.msg, "AccessDenied"));
	t = put_zeros(MIB6, early_response, &c);
	assert_int_equal(t.status, ERR_UNAVAILABLE);
	assert_non_null(strstr(t.err.msg, "before the body was sent"));
}

/* ---- configuration ----------------------------------------------------------------- */

static void store_url_is_parsed_and_validated(void **state)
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

#define STORE_TEST(f) cmocka_unit_test_setup_teardown(f, open_store, close_store)

int main(void)
{
	const struct CMUnitTest tests[] = {
		STORE_TEST(throttling_and_timeouts_are_retried),
		STORE_TEST(persistent_throttling_reports_unavailable),
		STORE_TEST(truncated_download_is_resumed),
		STORE_TEST(download_can_be_paused_and_canceled),
		STORE_TEST(invalid_range_responses_are_rejected),
		STORE_TEST(redirects_are_not_followed),
		STORE_TEST(bucket_of_another_cluster_is_rejected),
		STORE_TEST(listing_pages_and_rejects_bad_responses),
		STORE_TEST(small_put_is_idempotent_and_verified),
		STORE_TEST(local_and_remote_digest_mismatches_differ),
		STORE_TEST(multipart_upload_retries_failed_steps),
		STORE_TEST(failed_multipart_upload_is_aborted),
		cmocka_unit_test(store_url_is_parsed_and_validated),
	};

	return cmocka_run_group_tests(tests, setup_server, teardown_server);
}
