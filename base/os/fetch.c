/* libcurl's multi interface says which sockets to watch and when to wake it; uv does
 * (https://curl.se/libcurl/c/curl_multi_socket_action.html).
 *
 *   - fetch_send puts a request behind the others; the timer starts it
 *   - curl resolves the name in a thread of its own, and asks us for a socket to the
 *     address: there the address is judged
 *   - sockets and the timer drive it; finished() tells who is done */
#include "base/os/fetch.h"
#include "base/alloc.h"
#include "base/assert.h"

#include <curl/curl.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <uv.h>

#define TIMEOUT_MS 10000
#define CONNECTIONS_MAX 256 /* of each pool */
#define DESCRIPTOR_SHARE 16 /* and at most 1/16 of the limit on open files */
#define HOST_CONNECTIONS_MAX 16
#define STREAMS_MAX 100 /* on one connection: curl wakes all of them at once */

/* Connections that requests may share.  Near ones have their own: their addresses were
 * not judged, and no other request may come to have one. */
struct pool {
	struct fetch *fetch;
	uv_timer_t timer;
	CURLM *multi;
	bool closing;
};

struct fetch {
	uv_loop_t *loop;
	struct pool *far, *near;
	struct list waiting, open;
	struct list resuming; /* those that fetch_go() woke */
	unsigned n_waiting, n_open;
};

/* One that curl watches. */
struct watch {
	uv_poll_t poll;
	struct pool *pool;
	curl_socket_t fd;
};

/* ---- addresses ---------------------------------------------------------------- */

static bool near4(uint32_t a) /* host order */
{
	static const struct {
		uint32_t net;
		unsigned bits;
	} nets[] = {
		{ 0x00000000, 8 },  { 0x0a000000, 8 },	/* this, private */
		{ 0x64400000, 10 }, { 0x7f000000, 8 },	/* shared, loopback */
		{ 0xa9fe0000, 16 }, { 0xac100000, 12 }, /* link-local, private */
		{ 0xc0000000, 24 }, { 0xc0000200, 24 }, /* protocols, examples */
		{ 0xc0a80000, 16 }, { 0xc6120000, 15 }, /* private, benchmarks */
		{ 0xc6336400, 24 }, { 0xcb007100, 24 }, /* examples */
		{ 0xe0000000, 3 },			/* multicast, reserved */
	};
	unsigned i;

	for (i = 0; i < sizeof nets / sizeof nets[0]; i++)
		if ((a ^ nets[i].net) >> (32 - nets[i].bits) == 0)
			return true;
	return false;
}

/* RFC 6890: of IPv6 only global unicast, 2000::/3, is far, and there not what has an
 * IPv4 address inside (6to4, Teredo) or is for examples. */
bool fetch_is_near(const struct sockaddr *sa)
{
	struct sockaddr_in6 six;
	struct sockaddr_in four;
	const uint8_t *a = six.sin6_addr.s6_addr;
	uint32_t v4;

	if (sa->sa_family == AF_INET) {
		memcpy(&four, sa, sizeof four);
		return near4(ntohl(four.sin_addr.s_addr));
	}
	if (sa->sa_family != AF_INET6)
		return true;
	memcpy(&six, sa, sizeof six);
	if (IN6_IS_ADDR_V4MAPPED(&six.sin6_addr)) {
		memcpy(&v4, a + 12, 4);
		return near4(ntohl(v4));
	}
	return a[0] >> 5 != 1 || (a[0] == 0x20 && a[1] == 0x02) ||
	       (a[0] == 0x20 && a[1] == 0x01 && a[2] < 2) ||
	       (a[0] == 0x20 && a[1] == 0x01 && a[2] == 0x0d && a[3] == 0xb8);
}

static curl_socket_t on_socket_open(void *arg, curlsocktype purpose, struct curl_sockaddr *a)
{
	struct fetch_req *r = arg;

	(void)purpose;
	if (!r->near && fetch_is_near(&a->addr)) {
		r->refused = true;
		return CURL_SOCKET_BAD;
	}
	return socket(a->family, a->socktype | SOCK_CLOEXEC, a->protocol);
}

/* ---- requests ----------------------------------------------------------------- */

static void on_timer(uv_timer_t *t);

static size_t on_part(struct fetch_req *r, const void *p, size_t n)
{
	if (r->held) {
		r->paused = true;
		return CURL_WRITEFUNC_PAUSE;
	}
	r->held = true; /* fetch_go() in there is heard */
	switch (r->part(r, p, n)) {
	case FETCH_MORE:
		r->held = false;
		break;
	case FETCH_HOLD:
		break;
	case FETCH_STOP:
		return 0;
	}
	return n;
}

static size_t on_answer(char *p, size_t size, size_t n, void *arg)
{
	struct fetch_req *r = arg;
	size_t max = r->answer_max ? r->answer_max : FETCH_ANSWER_MAX;
	long status = 0;

	curl_easy_getinfo(r->curl, CURLINFO_RESPONSE_CODE, &status);
	if (r->part && status / 100 == 2)
		return on_part(r, p, size * n);
	if (r->answer.len + size * n > max) {
		r->over = true;
		return 0;
	}
	buf_put(&r->answer, p, size * n);
	return size * n;
}

static size_t on_give(char *to, size_t size, size_t n, void *arg)
{
	struct fetch_req *r = arg;
	size_t got = r->give(r, to, size * n);

	r->paused = !got;
	return got ? got : CURL_READFUNC_PAUSE;
}

static void set(CURL *c, CURLoption option, const char *text)
{
	AZ(curl_easy_setopt(c, option, text));
}

static void set_num(CURL *c, CURLoption option, long n)
{
	AZ(curl_easy_setopt(c, option, n));
}

/* A body or an answer of any size: what is bounded is how long nothing moves. */
static void prepare_stream(CURL *c, struct fetch_req *r, long timeout_ms)
{
	set_num(c, CURLOPT_HTTP_VERSION, CURL_HTTP_VERSION_1_1);
	set_num(c, CURLOPT_CONNECTTIMEOUT_MS, timeout_ms);
	set_num(c, CURLOPT_LOW_SPEED_LIMIT, 1);
	set_num(c, CURLOPT_LOW_SPEED_TIME, (timeout_ms + 999) / 1000);
	if (!r->give)
		return;
	set_num(c, CURLOPT_UPLOAD, 1);
	AZ(curl_easy_setopt(c, CURLOPT_INFILESIZE_LARGE, (curl_off_t)r->body_len));
	AZ(curl_easy_setopt(c, CURLOPT_READFUNCTION, on_give));
	AZ(curl_easy_setopt(c, CURLOPT_READDATA, r));
}

static CURL *prepare(struct fetch_req *r)
{
	long timeout_ms = r->timeout_ms ? r->timeout_ms : TIMEOUT_MS;
	struct curl_slist *fields = NULL;
	CURL *c = curl_easy_init();
	unsigned i;

	AN(c);
	set(c, CURLOPT_URL, r->url);
	set(c, CURLOPT_PROTOCOLS_STR, r->near ? "http,https" : "https");
	set(c, CURLOPT_PROXY, ""); /* whatever the environment says */
	set(c, CURLOPT_USERAGENT, "quipu");
	set_num(c, CURLOPT_FOLLOWLOCATION, 0);
	set_num(c, CURLOPT_NOSIGNAL, 1);
	if (r->give || r->part)
		prepare_stream(c, r, timeout_ms);
	else
		set_num(c, CURLOPT_TIMEOUT_MS, timeout_ms);
	/* Rather wait for a connection that may take many than make one more. */
	set_num(c, CURLOPT_PIPEWAIT, 1);
	if (r->ca)
		set(c, CURLOPT_CAINFO, r->ca);
	for (i = 0; i < FETCH_HEADERS_MAX && r->headers[i]; i++)
		fields = curl_slist_append(fields, r->headers[i]);
	/* No question whether the body may come, unless it is large. */
	if (!r->give)
		fields = curl_slist_append(fields, "Expect:");
	r->fields = fields;
	AZ(curl_easy_setopt(c, CURLOPT_HTTPHEADER, fields));
	if (r->body) {
		set_num(c, CURLOPT_POSTFIELDSIZE, (long)r->body_len);
		AZ(curl_easy_setopt(c, CURLOPT_POSTFIELDS, r->body));
	}
	if (r->method && strcmp(r->method, "HEAD") == 0)
		set_num(c, CURLOPT_NOBODY, 1);
	else if (r->method)
		set(c, CURLOPT_CUSTOMREQUEST, r->method);
	if (r->user) {
		set_num(c, CURLOPT_HTTPAUTH, (long)CURLAUTH_BASIC);
		set(c, CURLOPT_USERPWD, r->user);
	}
	AZ(curl_easy_setopt(c, CURLOPT_WRITEFUNCTION, on_answer));
	AZ(curl_easy_setopt(c, CURLOPT_WRITEDATA, r));
	AZ(curl_easy_setopt(c, CURLOPT_OPENSOCKETFUNCTION, on_socket_open));
	AZ(curl_easy_setopt(c, CURLOPT_OPENSOCKETDATA, r));
	AZ(curl_easy_setopt(c, CURLOPT_ERRORBUFFER, r->error));
	AZ(curl_easy_setopt(c, CURLOPT_PRIVATE, r));
	return c;
}

static struct pool *pool_of(const struct fetch_req *r)
{
	return r->near ? r->fetch->near : r->fetch->far;
}

/* Off all lists; what it holds goes, but for curl's handle, which has the answer's
 * fields. */
static CURL *drop(struct fetch_req *r)
{
	struct fetch *f = r->fetch;
	CURL *c = r->curl;

	list_remove(&r->link);
	list_remove(&r->resume);
	if (c) {
		/* Not inside of give() or part(): it would still be used. */
		AZ(curl_multi_remove_handle(pool_of(r)->multi, c));
		curl_slist_free_all(r->fields);
		r->fields = NULL;
		f->n_open--;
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
	curl_easy_cleanup(drop(r));
	r->curl = NULL;
	buf_release(&r->answer);
}

void fetch_go(struct fetch_req *r)
{
	if (!r->fetch)
		return;
	r->held = false;
	if (!r->paused)
		return;
	r->paused = false;
	list_append(&r->fetch->resuming, &r->resume);
	uv_timer_start(&pool_of(r)->timer, on_timer, 0, 0);
}

const char *fetch_field(const struct fetch_req *r, const char *name)
{
	struct curl_header *h;

	return r->curl && !curl_easy_header(r->curl, name, 0, CURLH_HEADER, -1, &h) ? h->value :
										      NULL;
}

static void begin_next(struct fetch *f)
{
	while (f->n_open < FETCH_OPEN_MAX && !list_empty(&f->waiting)) {
		struct fetch_req *r = container_of(list_pop(&f->waiting), struct fetch_req, link);

		f->n_waiting--;
		f->n_open++;
		r->curl = prepare(r);
		list_append(&f->open, &r->link);
		AZ(curl_multi_add_handle(pool_of(r)->multi, r->curl));
	}
}

/* Did the connection end, rather than the request? */
static bool is_broken(CURLcode rv)
{
	switch (rv) {
	case CURLE_HTTP2: /* also GOAWAY, which servers send now and then */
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

static void tell(struct fetch_req *r, CURLcode rv)
{
	CURL *c = drop(r);
	struct buf answer = r->answer;
	curl_off_t after = 0;
	long status = 0;

	buf_init(&r->answer);
	if (!rv) {
		curl_easy_getinfo(c, CURLINFO_RESPONSE_CODE, &status);
		curl_easy_getinfo(c, CURLINFO_RETRY_AFTER, &after);
	}
	r->retry_after_s = after > UINT32_MAX ? UINT32_MAX : (uint32_t)after;
	r->broken = is_broken(rv);
	if (r->over)
		snprintf(r->error, sizeof r->error, "the answer is too large");
	else if (!r->error[0])
		snprintf(r->error, sizeof r->error, "%s", curl_easy_strerror(rv));
	/* done() may free `r`, or send it again. */
	AZ(curl_easy_setopt(c, CURLOPT_ERRORBUFFER, NULL));
	r->done(r, (unsigned)status, &answer,
		status	   ? NULL :
		r->refused ? "an address of this machine or its neighbours" :
			     r->error);
	buf_release(&answer);
	curl_easy_cleanup(c);
}

static void resume_all(struct fetch *f)
{
	while (!list_empty(&f->resuming)) {
		struct fetch_req *r = container_of(list_pop(&f->resuming), struct fetch_req,
						   resume);
		CURLcode rv = curl_easy_pause(r->curl, CURLPAUSE_CONT);

		if (rv) /* part() said stop in there, and the multi handle was not told */
			tell(r, rv);
	}
}

static void finished(struct pool *p)
{
	CURLMsg *m;
	int left;

	while ((m = curl_multi_info_read(p->multi, &left)) != NULL) {
		struct fetch_req *r;

		if (m->msg != CURLMSG_DONE)
			continue;
		AZ(curl_easy_getinfo(m->easy_handle, CURLINFO_PRIVATE, &r));
		tell(r, m->data.result);
	}
	begin_next(p->fetch);
}

int fetch_send(struct fetch *f, struct fetch_req *r)
{
	if (f->n_waiting == FETCH_WAIT_MAX)
		return ERR_FULL;
	r->fetch = f;
	r->refused = r->broken = r->over = r->held = r->paused = false;
	list_init(&r->resume);
	r->retry_after_s = 0;
	r->error[0] = 0;
	r->curl = r->fields = NULL;
	buf_init(&r->answer);
	list_append(&f->waiting, &r->link);
	f->n_waiting++;
	if (f->n_open < FETCH_OPEN_MAX)
		uv_timer_start(&pool_of(r)->timer, on_timer, 0, 0);
	return 0;
}

/* ---- the loop ------------------------------------------------------------------- */

static void on_timer(uv_timer_t *t)
{
	struct pool *p = t->data;
	int running;

	begin_next(p->fetch);
	resume_all(p->fetch);
	curl_multi_socket_action(p->multi, CURL_SOCKET_TIMEOUT, 0, &running);
	finished(p);
}

static int on_timeout(CURLM *multi, long ms, void *arg)
{
	struct pool *p = arg;

	(void)multi;
	if (p->closing)
		return 0;
	if (ms < 0)
		uv_timer_stop(&p->timer);
	else
		uv_timer_start(&p->timer, on_timer, (uint64_t)ms, 0);
	return 0;
}

static void on_ready(uv_poll_t *poll, int status, int events)
{
	struct watch *w = poll->data;
	struct pool *p = w->pool;
	int running, flags = 0;

	if (status < 0)
		flags = CURL_CSELECT_ERR;
	if (events & UV_READABLE)
		flags |= CURL_CSELECT_IN;
	if (events & UV_WRITABLE)
		flags |= CURL_CSELECT_OUT;
	curl_multi_socket_action(p->multi, w->fd, flags, &running);
	finished(p);
}

static void on_watch_closed(uv_handle_t *h)
{
	free(h->data);
}

static int on_socket(CURL *c, curl_socket_t fd, int what, void *arg, void *of_socket)
{
	struct pool *p = arg;
	struct watch *w = of_socket;
	int events = (what & CURL_POLL_IN ? UV_READABLE : 0) |
		     (what & CURL_POLL_OUT ? UV_WRITABLE : 0);

	(void)c;
	if (what == CURL_POLL_REMOVE) {
		if (w) {
			uv_poll_stop(&w->poll);
			uv_close((uv_handle_t *)&w->poll, on_watch_closed);
			curl_multi_assign(p->multi, fd, NULL);
		}
		return 0;
	}
	if (!w) {
		w = xcalloc(1, sizeof *w);
		w->pool = p;
		w->fd = fd;
		if (uv_poll_init_socket(p->fetch->loop, &w->poll, fd)) {
			free(w);
			return -1;
		}
		w->poll.data = w;
		curl_multi_assign(p->multi, fd, w);
	}
	uv_poll_start(&w->poll, events, on_ready);
	return 0;
}

static void multi_set(CURLM *m, CURLMoption option, long n)
{
	AZ(curl_multi_setopt(m, option, n));
}

unsigned fetch_pool_size(void)
{
	long share = sysconf(_SC_OPEN_MAX) / DESCRIPTOR_SHARE;

	return share > 0 && share < CONNECTIONS_MAX ? (unsigned)share : CONNECTIONS_MAX;
}

static struct pool *pool_open(struct fetch *f)
{
	long connections = fetch_pool_size();
	CURLM *m = curl_multi_init();
	struct pool *p;

	if (!m)
		return NULL;
	p = xcalloc(1, sizeof *p);
	p->fetch = f;
	p->multi = m;
	AZ(uv_timer_init(f->loop, &p->timer));
	p->timer.data = p;
	multi_set(m, CURLMOPT_PIPELINING, CURLPIPE_MULTIPLEX);
	multi_set(m, CURLMOPT_MAX_CONCURRENT_STREAMS, STREAMS_MAX);
	multi_set(m, CURLMOPT_MAX_HOST_CONNECTIONS, HOST_CONNECTIONS_MAX);
	multi_set(m, CURLMOPT_MAX_TOTAL_CONNECTIONS, connections);
	multi_set(m, CURLMOPT_MAXCONNECTS, connections);
	AZ(curl_multi_setopt(m, CURLMOPT_SOCKETFUNCTION, on_socket));
	AZ(curl_multi_setopt(m, CURLMOPT_SOCKETDATA, p));
	AZ(curl_multi_setopt(m, CURLMOPT_TIMERFUNCTION, on_timeout));
	AZ(curl_multi_setopt(m, CURLMOPT_TIMERDATA, p));
	return p;
}

static void on_closed(uv_handle_t *h)
{
	free(h->data);
}

static void pool_close(struct pool *p)
{
	if (!p)
		return;
	p->closing = true;
	/* Connections that were kept for later: on_socket() is told of each. */
	curl_multi_cleanup(p->multi);
	uv_close((uv_handle_t *)&p->timer, on_closed);
}

int fetch_open(struct fetch **out, void *loop, struct err *e)
{
	struct fetch *f = xcalloc(1, sizeof *f);

	f->loop = loop;
	list_init(&f->waiting);
	list_init(&f->open);
	list_init(&f->resuming);
	if (curl_global_init(CURL_GLOBAL_DEFAULT) || !(f->far = pool_open(f)) ||
	    !(f->near = pool_open(f))) {
		pool_close(f->far);
		free(f);
		return err_set(e, ERR_IO, "libcurl did not start");
	}
	*out = f;
	return 0;
}

void fetch_connections(struct fetch *f, unsigned n)
{
	struct pool *pools[] = { f->far, f->near };
	unsigned i;

	for (i = 0; i < 2; i++) {
		multi_set(pools[i]->multi, CURLMOPT_MAX_HOST_CONNECTIONS, n);
		multi_set(pools[i]->multi, CURLMOPT_MAX_TOTAL_CONNECTIONS, n);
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
	pool_close(f->far);
	pool_close(f->near);
	free(f);
	curl_global_cleanup();
}
