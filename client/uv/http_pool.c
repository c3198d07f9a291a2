/* Keeps the native client's libcurl multi handle for each libuv loop, and configures transfers. */
#include "client/uv/http_pool.h"
#include "base/alloc.h"
#include "base/os/curl_env.h"
#include "base/os/file.h"

#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

#define IDLE_CONNECTIONS_MAX 64L
#define CA_FILE_MAX (8u << 20)

struct http_pool {
	struct list link; /* in `pools` */
	uv_loop_t *loop;
	struct curl_loop *curl;
	struct list scheduled;
	unsigned refs;
};

/* The mutex protects the list. Each pool belongs to the thread of its loop. */
static pthread_mutex_t pools_mutex = PTHREAD_MUTEX_INITIALIZER;
static struct list pools = { &pools, &pools };
static bool curl_initialized;

/* ---- Pools ------------------------------------------------------------------------------- */

static void on_woken(void *arg)
{
	struct http_pool *pool = arg;

	pool->refs++; /* a callback may release the last other reference */
	while (!list_empty(&pool->scheduled)) {
		struct http_transfer *t = container_of(list_pop(&pool->scheduled),
						       struct http_transfer, link);

		t->on->scheduled(t);
	}
	http_pool_release(pool);
}

static void on_completed(void *arg, CURL *easy, CURLcode result)
{
	struct http_transfer *t;

	(void)arg;
	AZ(curl_easy_getinfo(easy, CURLINFO_PRIVATE, &t));
	if (result)
		http_transfer_set_result(t, result);
	t->on->completed(t, result == CURLE_OK);
}

static struct http_pool *create_pool(uv_loop_t *loop)
{
	static const struct curl_loop_events events = { on_woken, on_completed };
	struct http_pool *pool = xcalloc(1, sizeof *pool);

	if (!curl_initialized)
		AZ(curl_global_init(CURL_GLOBAL_DEFAULT));
	curl_initialized = true;
	pool->loop = loop;
	pool->curl = curl_loop_open(loop, &events, pool);
	AN(pool->curl);
	curl_multi_setopt(curl_loop_multi(pool->curl), CURLMOPT_MAXCONNECTS, IDLE_CONNECTIONS_MAX);
	list_init(&pool->scheduled);
	list_append(&pools, &pool->link);
	return pool;
}

struct http_pool *http_pool_acquire(uv_loop_t *loop)
{
	struct http_pool *pool = NULL;

	pthread_mutex_lock(&pools_mutex);
	LIST_FOREACH(it, &pools)
		if (container_of(it, struct http_pool, link)->loop == loop)
			pool = container_of(it, struct http_pool, link);
	if (!pool)
		pool = create_pool(loop);
	pthread_mutex_unlock(&pools_mutex);
	pool->refs++;
	return pool;
}

void http_pool_release(struct http_pool *pool)
{
	if (!pool || --pool->refs)
		return;
	pthread_mutex_lock(&pools_mutex);
	list_remove(&pool->link);
	pthread_mutex_unlock(&pools_mutex);
	curl_loop_close(pool->curl);
	free(pool);
}

/* ---- Trusted certificates ---------------------------------------------------------------- */

/* Trusts `ca` and the system's bundle. libcurl accepts only one file, so they are concatenated. */
static void trust_both(CURL *easy, const char *ca, const char *bundle)
{
	struct buf pem = BUF_INIT;
	struct curl_blob blob = { .flags = CURL_BLOB_COPY };

	if (!bundle)
		curl_easy_getinfo(easy, CURLINFO_CAINFO, &bundle);
	file_read_all(ca, CA_FILE_MAX, &pem, NULL);
	buf_u8(&pem, '\n');
	if (bundle)
		file_read_all(bundle, CA_FILE_MAX, &pem, NULL);
	blob.data = pem.data;
	blob.len = pem.len;
	curl_easy_setopt(easy, CURLOPT_CAINFO_BLOB, &blob);
	buf_release(&pem);
}

static void set_trust(CURL *easy, const char *ca, bool also_system)
{
	const char *bundle = transfer_set_default_trust(easy);

	if (ca && also_system) {
		trust_both(easy, ca, bundle);
	} else if (ca) {
		curl_easy_setopt(easy, CURLOPT_CAINFO, ca);
		curl_easy_setopt(easy, CURLOPT_CAPATH, NULL);
	}
}

int http_check_ca(const char *ca, struct err *e)
{
	static const char marker[] = "CERTIFICATE-----";
	struct buf pem = BUF_INIT;
	struct err cause;
	int rv = 0;

	if (!ca)
		return 0;
	if (file_read_all(ca, CA_FILE_MAX, &pem, &cause))
		rv = err_set(e, ERR_TLS, "cannot load the CA certificate: %s", cause.msg);
	else if (!pem.len || !memmem(pem.data, pem.len, marker, sizeof marker - 1))
		rv = err_set(e, ERR_TLS, "cannot load the CA certificate: %s is not in PEM format",
			     ca);
	buf_release(&pem);
	return rv;
}

/* ---- Transfers --------------------------------------------------------------------------- */

void http_transfer_init(struct http_transfer *t, struct http_pool *pool,
			const struct http_transfer_events *on)
{
	*t = (struct http_transfer){ .pool = pool, .on = on };
	list_init(&t->link);
}

void http_transfer_schedule(struct http_transfer *t)
{
	if (!list_empty(&t->link))
		return;
	list_append(&t->pool->scheduled, &t->link);
	curl_loop_wake(t->pool->curl);
}

/* libcurl's own sockets would be inherited by child processes. */
static curl_socket_t open_socket(void *arg, curlsocktype purpose, struct curl_sockaddr *a)
{
	(void)arg;
	(void)purpose;
	return socket(a->family, a->socktype | SOCK_CLOEXEC, a->protocol);
}

void http_transfer_prepare(struct http_transfer *t, const struct gateway_url *url, const char *path,
			   const char *ca, bool also_system)
{
	char *text = xasprintf("%s://%s%s%s", url->tls ? "https" : "http", url->authority,
			       url->prefix, path);
	CURL *easy = curl_easy_init();

	AN(easy && !t->easy);
	t->easy = easy;
	t->error[0] = t->curl_error[0] = 0;
	snprintf(t->authority, sizeof t->authority, "%.80s", url->authority);
	transfer_set_url(easy, text, proxy_for_url(text));
	free(text);
	curl_easy_setopt(easy, CURLOPT_PATH_AS_IS, 1L);
	curl_easy_setopt(easy, CURLOPT_USERAGENT, "quipu");
	curl_easy_setopt(easy, CURLOPT_PRIVATE, t);
	curl_easy_setopt(easy, CURLOPT_ERRORBUFFER, t->curl_error);
	curl_easy_setopt(easy, CURLOPT_OPENSOCKETFUNCTION, open_socket);
	curl_easy_setopt(easy, CURLOPT_SUPPRESS_CONNECT_HEADERS, 1L);
	curl_easy_setopt(easy, CURLOPT_MAXLIFETIME_CONN, HTTP_CONNECTION_LIFETIME_S);
	curl_easy_setopt(easy, CURLOPT_SSLVERSION, (long)CURL_SSLVERSION_TLSv1_2);
	/* Leave the signal handlers alone. Since 7.87, libcurl sends even TLS records with
	 * MSG_NOSIGNAL, so it raises no SIGPIPE. */
	curl_easy_setopt(easy, CURLOPT_NOSIGNAL, 1L);
	/* Otherwise, aborting a transfer would block until its DNS lookup has finished. */
	curl_easy_setopt(easy, CURLOPT_QUICK_EXIT, 1L);
	set_trust(easy, ca, also_system);
}

void http_transfer_start(struct http_transfer *t)
{
	AZ(curl_multi_add_handle(curl_loop_multi(t->pool->curl), t->easy));
}

void http_transfer_end(struct http_transfer *t)
{
	list_remove(&t->link);
	if (!t->easy)
		return;
	AZ(curl_multi_remove_handle(curl_loop_multi(t->pool->curl), t->easy));
	curl_easy_cleanup(t->easy);
	t->easy = NULL;
}

void http_transfer_set_error(struct http_transfer *t, const char *cause)
{
	char *p;

	if (t->error[0])
		return;
	snprintf(t->error, sizeof t->error, "%s: %.200s", t->authority, cause);
	/* libcurl quotes text from servers and proxies. */
	for (p = t->error; *p; p++)
		if ((uint8_t)*p < ' ' || (uint8_t)*p > '~')
			*p = '?';
}

void http_transfer_set_result(struct http_transfer *t, CURLcode result)
{
	const char *text = t->curl_error[0] ? t->curl_error : curl_easy_strerror(result);
	const char *elapsed = strstr(text, " after ");
	char cause[CURL_ERROR_SIZE];
	long sys = 0;

	/* Omit the elapsed time, so that a repeated failure has the same message. */
	curl_easy_getinfo(t->easy, CURLINFO_OS_ERRNO, &sys);
	if (result == CURLE_OPERATION_TIMEDOUT) {
		text = "timed out";
	} else if (result == CURLE_SEND_FAIL_REWIND) {
		text = "the connection was lost";
	} else if (result == CURLE_SSL_CONNECT_ERROR) {
		snprintf(cause, sizeof cause, "TLS handshake or certificate check failed: %.200s",
			 text);
		text = cause;
	} else if (result == CURLE_COULDNT_CONNECT && elapsed) {
		snprintf(cause, sizeof cause, "%.*s: %s", (int)(elapsed - text), text,
			 sys ? uv_strerror((int)-sys) : curl_easy_strerror(result));
		text = cause;
	}
	http_transfer_set_error(t, text);
}
