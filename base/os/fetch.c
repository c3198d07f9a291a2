/* Performs the outgoing HTTP requests of the server and of the tools, with libcurl
 * (base/os/curl_loop.h).
 *
 * fetch_send() queues a request and on_woken() starts it. libcurl resolves the host name on its
 * own thread and calls on_socket_open(), which validates the address. Socket and timer events
 * then advance the transfer, and on_completed() runs the callback.
 *
 * If an address must be validated but the request goes through a proxy, a first transfer only
 * resolves the name: on_socket_open() records a public address and refuses to connect. This uses
 * libcurl's resolver threads, so a slow name server of an attacker cannot occupy libuv's. */
#include "base/os/fetch.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/ipaddr.h"
#include "base/os/curl_env.h"
#include "base/os/curl_loop.h"

#include <arpa/inet.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define TIMEOUT_MS 10000
#define CONNECTIONS_MAX 256 /* Per pool. */
#define DESCRIPTOR_SHARE 16 /* A pool uses at most 1/16 of the open file limit. */
#define HOST_CONNECTIONS_MAX 16
#define STREAMS_MAX 100 /* Per connection; libcurl wakes all of its streams at once. */

struct fetch {
	/* Requests with allow_private use a separate connection pool, so that other requests
	 * cannot reuse a connection whose address was never validated. */
	struct curl_loop *public_pool, *private_pool;
	struct list waiting, open; /* Requests that are queued, and those in flight. */
	struct list resuming;	   /* Requests to unpause after fetch_resume(). */
	unsigned n_waiting, n_open;
};

/* ---- Address validation ------------------------------------------------------------------ */

static bool is_private_v4(uint32_t a) /* Host byte order. */
{
	static const struct {
		uint32_t net;
		unsigned bits;
	} nets[] = {
		{ 0x00000000, 8 },  { 0x0a000000, 8 },	/* "this network", private */
		{ 0x64400000, 10 }, { 0x7f000000, 8 },	/* shared, loopback */
		{ 0xa9fe0000, 16 }, { 0xac100000, 12 }, /* link-local, private */
		{ 0xc0000000, 24 }, { 0xc0000200, 24 }, /* IETF protocols, documentation */
		{ 0xc0a80000, 16 }, { 0xc6120000, 15 }, /* private, benchmarks */
		{ 0xc6336400, 24 }, { 0xcb007100, 24 }, /* documentation */
		{ 0xe0000000, 3 },			/* multicast, reserved */
	};
	unsigned i;

	for (i = 0; i < sizeof nets / sizeof nets[0]; i++)
		if ((a ^ nets[i].net) >> (32 - nets[i].bits) == 0)
			return true;
	return false;
}

/* Follows RFC 6890. In IPv6, only global unicast (2000::/3) is public, excluding 6to4, IETF
 * protocol assignments such as Teredo, and the documentation prefix. */
bool fetch_is_private_address(const struct sockaddr *sa)
{
	struct sockaddr_in6 sin6;
	struct sockaddr_in sin;
	const uint8_t *a = sin6.sin6_addr.s6_addr;
	uint32_t v4;

	if (sa->sa_family == AF_INET) {
		memcpy(&sin, sa, sizeof sin);
		return is_private_v4(ntohl(sin.sin_addr.s_addr));
	}
	if (sa->sa_family != AF_INET6)
		return true;
	memcpy(&sin6, sa, sizeof sin6);
	if (IN6_IS_ADDR_V4MAPPED(&sin6.sin6_addr)) {
		memcpy(&v4, a + 12, 4);
		return is_private_v4(ntohl(v4));
	}
	return a[0] >> 5 != 1 || (a[0] == 0x20 && a[1] == 0x02) ||
	       (a[0] == 0x20 && a[1] == 0x01 && a[2] < 2) ||
	       (a[0] == 0x20 && a[1] == 0x01 && a[2] == 0x0d && a[3] == 0xb8);
}

/* Prefers IPv4, because the proxy may have no IPv6 route. */
static void record_address(struct fetch_req *r, const struct sockaddr *sa)
{
	struct in6_addr a = ipaddr_from_sockaddr(sa);
	char text[INET6_ADDRSTRLEN];

	if (IN6_IS_ADDR_V4MAPPED(&a) && (!r->address[0] || r->address[0] == '['))
		inet_ntop(AF_INET, a.s6_addr + 12, r->address, sizeof r->address);
	else if (!r->address[0] && inet_ntop(AF_INET6, &a, text, sizeof text))
		snprintf(r->address, sizeof r->address, "[%s]", text);
}

static curl_socket_t on_socket_open(void *arg, curlsocktype purpose, struct curl_sockaddr *a)
{
	struct fetch_req *r = arg;

	(void)purpose;
	/* With FETCH_PROXY, this is the address of the proxy, which is usually private. */
	if (r->route != FETCH_PROXY && !r->allow_private && fetch_is_private_address(&a->addr)) {
		r->address_rejected = true;
		return CURL_SOCKET_BAD;
	}
	if (r->route == FETCH_RESOLVE) {
		record_address(r, &a->addr);
		return CURL_SOCKET_BAD;
	}
	return socket(a->family, a->socktype | SOCK_CLOEXEC, a->protocol);
}

/* ---- Requests ---------------------------------------------------------------------------- */

static size_t deliver_chunk(struct fetch_req *r, const void *p, size_t n)
{
	if (r->held) {
		r->paused = true;
		return CURL_WRITEFUNC_PAUSE;
	}
	r->held = true; /* Set first, because the callback may call fetch_resume(). */
	switch (r->on_data(r, p, n)) {
	case FETCH_CONTINUE:
		r->held = false;
		break;
	case FETCH_PAUSE:
		break;
	case FETCH_STOP:
		return 0;
	}
	return n;
}

static size_t on_response_data(char *p, size_t size, size_t n, void *arg)
{
	struct fetch_req *r = arg;
	size_t max = r->response_max ? r->response_max : FETCH_RESPONSE_MAX;
	long status = 0;

	curl_easy_getinfo(r->curl, CURLINFO_RESPONSE_CODE, &status);
	if (r->on_data && status / 100 == 2)
		return deliver_chunk(r, p, size * n);
	if (r->response.len + size * n > max) {
		r->too_large = true;
		return 0;
	}
	buf_put(&r->response, p, size * n);
	return size * n;
}

static size_t on_read_body(char *to, size_t size, size_t n, void *arg)
{
	struct fetch_req *r = arg;
	size_t got = r->read_body(r, to, size * n);

	r->paused = !got;
	return got ? got : CURL_READFUNC_PAUSE;
}

static void set_string(CURL *c, CURLoption option, const char *text)
{
	AZ(curl_easy_setopt(c, option, text));
}

static void set_num(CURL *c, CURLoption option, long n)
{
	AZ(curl_easy_setopt(c, option, n));
}

/* A streamed body can have any size, so the timeout limits inactivity rather than total
 * duration. */
static void prepare_stream(CURL *c, struct fetch_req *r, long timeout_ms)
{
	set_num(c, CURLOPT_HTTP_VERSION, CURL_HTTP_VERSION_1_1);
	set_num(c, CURLOPT_CONNECTTIMEOUT_MS, timeout_ms);
	set_num(c, CURLOPT_LOW_SPEED_LIMIT, 1);
	set_num(c, CURLOPT_LOW_SPEED_TIME, (timeout_ms + 999) / 1000);
	if (r->chunk_max) {
		set_num(c, CURLOPT_BUFFERSIZE, r->chunk_max);
		set_num(c, CURLOPT_UPLOAD_BUFFERSIZE, r->chunk_max);
	}
	if (!r->read_body)
		return;
	set_num(c, CURLOPT_UPLOAD, 1);
	AZ(curl_easy_setopt(c, CURLOPT_INFILESIZE_LARGE, (curl_off_t)r->body_len));
	AZ(curl_easy_setopt(c, CURLOPT_READFUNCTION, on_read_body));
	AZ(curl_easy_setopt(c, CURLOPT_READDATA, r));
}

static bool must_validate_before_proxy(const struct fetch_req *r)
{
	char host[URL_HOST_MAX];
	struct in6_addr literal;

	return !r->allow_private && (r->untrusted_host || !url_host(host, r->url) ||
				     ipaddr_parse(&literal, host, strlen(host)));
}

static void set_route(CURL *c, struct fetch_req *r)
{
	const char *proxy = proxy_for_url(r->url);

	r->route = !proxy			 ? FETCH_DIRECT :
		   must_validate_before_proxy(r) ? FETCH_RESOLVE :
						   FETCH_PROXY;
	transfer_set_url(c, r->url, r->route == FETCH_PROXY ? proxy : NULL);
}

/* Restarts a FETCH_RESOLVE transfer through the proxy. TLS still verifies the name in the URL. */
static void connect_through_proxy(struct fetch_req *r, CURLM *multi)
{
	char rule[sizeof r->address + 3];

	AZ(curl_multi_remove_handle(multi, r->curl));
	snprintf(rule, sizeof rule, "::%s:", r->address);
	r->connect_to = curl_slist_append(NULL, rule);
	AN(r->connect_to);
	AZ(curl_easy_setopt(r->curl, CURLOPT_CONNECT_TO, r->connect_to));
	r->route = FETCH_PROXY;
	r->address_rejected = false;
	r->error[0] = 0;
	transfer_set_url(r->curl, r->url, proxy_for_url(r->url));
	AZ(curl_multi_add_handle(multi, r->curl));
}

static CURL *create_handle(struct fetch_req *r)
{
	long timeout_ms = r->timeout_ms ? r->timeout_ms : TIMEOUT_MS;
	struct curl_slist *header_list = NULL;
	CURL *c = curl_easy_init();
	unsigned i;

	AN(c);
	set_route(c, r);
	set_string(c, CURLOPT_PROTOCOLS_STR, r->allow_private ? "http,https" : "https");
	set_string(c, CURLOPT_USERAGENT, "quipu");
	set_num(c, CURLOPT_FOLLOWLOCATION, 0);
	set_num(c, CURLOPT_NOSIGNAL, 1);
#if LIBCURL_VERSION_NUM >= 0x075700
	/* Otherwise a timeout or a cancellation blocks the event loop until a DNS lookup ends. */
	set_num(c, CURLOPT_QUICK_EXIT, 1);
#endif
	if (r->read_body || r->on_data)
		prepare_stream(c, r, timeout_ms);
	else
		set_num(c, CURLOPT_TIMEOUT_MS, timeout_ms);
	/* Prefer waiting for a connection that can be multiplexed to opening another. */
	set_num(c, CURLOPT_PIPEWAIT, 1);
	transfer_set_default_trust(c);
	if (r->ca)
		set_string(c, CURLOPT_CAINFO, r->ca);
	if (r->ca && r->ca_only)
		curl_easy_setopt(c, CURLOPT_CAPATH, NULL); /* Not every TLS backend has it. */
	for (i = 0; i < FETCH_HEADERS_MAX && r->headers[i]; i++)
		header_list = curl_slist_append(header_list, r->headers[i]);
	/* Allow "Expect: 100-continue" only for streamed uploads. */
	if (!r->read_body)
		header_list = curl_slist_append(header_list, "Expect:");
	r->header_list = header_list;
	AZ(curl_easy_setopt(c, CURLOPT_HTTPHEADER, header_list));
	if (r->body) {
		set_num(c, CURLOPT_POSTFIELDSIZE, (long)r->body_len);
		AZ(curl_easy_setopt(c, CURLOPT_POSTFIELDS, r->body));
	}
	if (r->method && strcmp(r->method, "HEAD") == 0)
		set_num(c, CURLOPT_NOBODY, 1);
	else if (r->method)
		set_string(c, CURLOPT_CUSTOMREQUEST, r->method);
	if (r->user) {
		set_num(c, CURLOPT_HTTPAUTH, (long)CURLAUTH_BASIC);
		set_string(c, CURLOPT_USERPWD, r->user);
	}
	AZ(curl_easy_setopt(c, CURLOPT_WRITEFUNCTION, on_response_data));
	AZ(curl_easy_setopt(c, CURLOPT_WRITEDATA, r));
	AZ(curl_easy_setopt(c, CURLOPT_OPENSOCKETFUNCTION, on_socket_open));
	AZ(curl_easy_setopt(c, CURLOPT_OPENSOCKETDATA, r));
	AZ(curl_easy_setopt(c, CURLOPT_ERRORBUFFER, r->error));
	AZ(curl_easy_setopt(c, CURLOPT_PRIVATE, r));
	return c;
}

static struct curl_loop *pool_of(const struct fetch_req *r)
{
	return r->allow_private ? r->fetch->private_pool : r->fetch->public_pool;
}

/* Detaches a request from the client. Returns its curl handle, which still holds the response
 * headers and which the caller must clean up. */
static CURL *detach_request(struct fetch_req *r)
{
	struct fetch *f = r->fetch;
	CURL *c = r->curl;

	list_remove(&r->link);
	list_remove(&r->resume);
	if (c) {
		/* This fails inside a streaming callback, where the handle is in use. */
		AZ(curl_multi_remove_handle(curl_loop_multi(pool_of(r)), c));
		curl_slist_free_all(r->header_list);
		curl_slist_free_all(r->connect_to);
		r->header_list = r->connect_to = NULL;
		f->n_open--;
		if (f->n_waiting)
			curl_loop_wake(pool_of(r));
	} else {
		f->n_waiting--;
	}
	r->fetch = NULL;
	return c;
}

void fetch_cancel(struct fetch_req *r)
{
	if (!r->fetch)
		return;
	curl_easy_cleanup(detach_request(r));
	r->curl = NULL;
	buf_release(&r->response);
}

void fetch_resume(struct fetch_req *r)
{
	if (!r->fetch)
		return;
	r->held = false;
	if (!r->paused)
		return;
	r->paused = false;
	list_append(&r->fetch->resuming, &r->resume);
	curl_loop_wake(pool_of(r));
}

const char *fetch_response_header(const struct fetch_req *r, const char *name)
{
	struct curl_header *h;

	return r->curl && !curl_easy_header(r->curl, name, 0, CURLH_HEADER, -1, &h) ? h->value :
										      NULL;
}

static void start_queued(struct fetch *f)
{
	while (f->n_open < FETCH_OPEN_MAX && !list_empty(&f->waiting)) {
		struct fetch_req *r = container_of(list_pop(&f->waiting), struct fetch_req, link);

		f->n_waiting--;
		f->n_open++;
		r->curl = create_handle(r);
		list_append(&f->open, &r->link);
		AZ(curl_multi_add_handle(curl_loop_multi(pool_of(r)), r->curl));
	}
}

/* Returns true if the transfer failed because the connection was lost. */
static bool is_connection_error(CURLcode rv)
{
	switch (rv) {
	case CURLE_HTTP2: /* Includes a routine GOAWAY from the server. */
	case CURLE_HTTP2_STREAM:
	case CURLE_SEND_ERROR:
	case CURLE_RECV_ERROR:
	case CURLE_GOT_NOTHING:
	case CURLE_PARTIAL_FILE:
		return true;
	default:
		return false;
	}
}

static void complete_request(struct fetch_req *r, CURLcode rv)
{
	CURL *c = detach_request(r);
	struct buf response = r->response;
	curl_off_t after = 0;
	long status = 0;

	buf_init(&r->response);
	if (!rv) {
		curl_easy_getinfo(c, CURLINFO_RESPONSE_CODE, &status);
		curl_easy_getinfo(c, CURLINFO_RETRY_AFTER, &after);
	}
	r->retry_after_s = after > UINT32_MAX ? UINT32_MAX : (uint32_t)after;
	r->connection_lost = is_connection_error(rv);
	r->certificate_rejected = rv == CURLE_PEER_FAILED_VERIFICATION ||
				  rv == CURLE_SSL_CACERT_BADFILE;
	if (r->too_large)
		snprintf(r->error, sizeof r->error, "the response is too large");
	else if (!r->error[0])
		snprintf(r->error, sizeof r->error, "%s", curl_easy_strerror(rv));
	/* done() may free or resend `r`. */
	AZ(curl_easy_setopt(c, CURLOPT_ERRORBUFFER, NULL));
	r->done(r, (unsigned)status, &response,
		status		    ? NULL :
		r->address_rejected ? "the host resolves to a private or reserved address" :
				      r->error);
	buf_release(&response);
	curl_easy_cleanup(c);
}

static void resume_all(struct fetch *f)
{
	while (!list_empty(&f->resuming)) {
		struct fetch_req *r = container_of(list_pop(&f->resuming), struct fetch_req,
						   resume);
		CURLcode rv = curl_easy_pause(r->curl, CURLPAUSE_CONT);

		/* on_data() returned FETCH_STOP, which the multi handle will not report. */
		if (rv)
			complete_request(r, rv);
	}
}

static void on_completed(void *arg, CURL *easy, CURLcode result)
{
	struct fetch_req *r;

	(void)arg;
	AZ(curl_easy_getinfo(easy, CURLINFO_PRIVATE, &r));
	if (r->route == FETCH_RESOLVE && r->address[0])
		connect_through_proxy(r, curl_loop_multi(pool_of(r)));
	else
		complete_request(r, result);
}

static void on_woken(void *arg)
{
	start_queued(arg);
	resume_all(arg);
}

int fetch_send(struct fetch *f, struct fetch_req *r)
{
	if (f->n_waiting == FETCH_QUEUED_MAX)
		return ERR_FULL;
	r->fetch = f;
	r->address_rejected = r->connection_lost = r->too_large = r->held = r->paused = false;
	list_init(&r->resume);
	r->retry_after_s = 0;
	r->error[0] = r->address[0] = 0;
	r->curl = r->header_list = r->connect_to = NULL;
	buf_init(&r->response);
	list_append(&f->waiting, &r->link);
	f->n_waiting++;
	if (f->n_open < FETCH_OPEN_MAX)
		curl_loop_wake(pool_of(r));
	return 0;
}

/* ---- Connection pools -------------------------------------------------------------------- */

static void multi_set(CURLM *m, CURLMoption option, long n)
{
	AZ(curl_multi_setopt(m, option, n));
}

unsigned fetch_pool_size(void)
{
	long share = sysconf(_SC_OPEN_MAX) / DESCRIPTOR_SHARE;

	return share > 0 && share < CONNECTIONS_MAX ? (unsigned)share : CONNECTIONS_MAX;
}

static struct curl_loop *pool_open(struct fetch *f, uv_loop_t *loop)
{
	static const struct curl_loop_events events = { on_woken, on_completed };
	struct curl_loop *pool = curl_loop_open(loop, &events, f);
	long connections = fetch_pool_size();
	CURLM *m;

	if (!pool)
		return NULL;
	m = curl_loop_multi(pool);
	multi_set(m, CURLMOPT_PIPELINING, CURLPIPE_MULTIPLEX);
	multi_set(m, CURLMOPT_MAX_CONCURRENT_STREAMS, STREAMS_MAX);
	multi_set(m, CURLMOPT_MAX_HOST_CONNECTIONS, HOST_CONNECTIONS_MAX);
	multi_set(m, CURLMOPT_MAX_TOTAL_CONNECTIONS, connections);
	multi_set(m, CURLMOPT_MAXCONNECTS, connections);
	return pool;
}

int fetch_open(struct fetch **out, void *loop, struct err *e)
{
	struct fetch *f = xcalloc(1, sizeof *f);

	list_init(&f->waiting);
	list_init(&f->open);
	list_init(&f->resuming);
	if (curl_global_init(CURL_GLOBAL_DEFAULT) || !(f->public_pool = pool_open(f, loop)) ||
	    !(f->private_pool = pool_open(f, loop))) {
		curl_loop_close(f->public_pool);
		free(f);
		return err_set(e, ERR_IO, "cannot initialize libcurl");
	}
	*out = f;
	return 0;
}

void fetch_set_connection_limit(struct fetch *f, unsigned n)
{
	struct curl_loop *pools[] = { f->public_pool, f->private_pool };
	unsigned i;

	for (i = 0; i < 2; i++) {
		multi_set(curl_loop_multi(pools[i]), CURLMOPT_MAX_HOST_CONNECTIONS, n);
		multi_set(curl_loop_multi(pools[i]), CURLMOPT_MAX_TOTAL_CONNECTIONS, n);
	}
}

void fetch_close(struct fetch *f)
{
	if (!f)
		return;
	while (!list_empty(&f->open))
		fetch_cancel(container_of(f->open.next, struct fetch_req, link));
	while (!list_empty(&f->waiting))
		fetch_cancel(container_of(f->waiting.next, struct fetch_req, link));
	curl_loop_close(f->public_pool);
	curl_loop_close(f->private_pool);
	free(f);
	curl_global_cleanup();
}
