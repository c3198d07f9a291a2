/* Provides the timer and the socket polling that libcurl's multi interface asks for; see
 * https://curl.se/libcurl/c/curl_multi_socket_action.html. */
#include "base/os/curl_loop.h"
#include "base/alloc.h"
#include "base/assert.h"

#include <stdlib.h>

struct curl_loop {
	CURLM *multi; /* NULL once closed */
	uv_timer_t timer;
	bool woken; /* the timer is set to expire at once, for curl_loop_wake() */
	const struct curl_loop_events *on;
	void *arg;
};

/* A socket that is polled on behalf of libcurl. */
struct socket_watcher {
	uv_poll_t poll;
	struct curl_loop *owner;
	curl_socket_t fd;
};

static void free_handle_data(uv_handle_t *h)
{
	free(h->data);
}

static void advance(struct curl_loop *l, curl_socket_t fd, int flags)
{
	CURLMsg *m;
	int n;

	curl_multi_socket_action(l->multi, fd, flags, &n);
	while (l->multi && (m = curl_multi_info_read(l->multi, &n)) != NULL)
		if (m->msg == CURLMSG_DONE)
			l->on->completed(l->arg, m->easy_handle, m->data.result);
}

static void on_timer(uv_timer_t *t);

static int set_timer(CURLM *multi, long ms, void *arg)
{
	struct curl_loop *l = arg;

	(void)multi;
	if (l->woken)
		return 0;
	if (ms < 0)
		uv_timer_stop(&l->timer);
	else
		uv_timer_start(&l->timer, on_timer, (uint64_t)ms, 0);
	return 0;
}

static void on_timer(uv_timer_t *t)
{
	struct curl_loop *l = t->data;
	long ms = -1;

	if (l->woken) {
		l->woken = false;
		l->on->woken(l->arg);
	}
	if (l->multi)
		advance(l, CURL_SOCKET_TIMEOUT, 0);
	/* libcurl does not repeat a timeout that has not changed, although a wake may have replaced
	 * it, or libuv's coarser clock may have expired it early. */
	if (l->multi && !uv_is_active((uv_handle_t *)t) && !curl_multi_timeout(l->multi, &ms))
		set_timer(l->multi, ms ? ms : 1, l);
}

void curl_loop_wake(struct curl_loop *l)
{
	l->woken = true;
	uv_timer_start(&l->timer, on_timer, 0, 0);
}

static void on_ready(uv_poll_t *poll, int status, int events)
{
	struct socket_watcher *w = poll->data;

	advance(w->owner, w->fd,
		(status < 0 ? CURL_CSELECT_ERR : 0) | (events & UV_READABLE ? CURL_CSELECT_IN : 0) |
			(events & UV_WRITABLE ? CURL_CSELECT_OUT : 0));
}

static int watch_socket(CURL *c, curl_socket_t fd, int action, void *arg, void *socket_data)
{
	struct curl_loop *l = arg;
	struct socket_watcher *w = socket_data;
	int events = (action & CURL_POLL_IN ? UV_READABLE : 0) |
		     (action & CURL_POLL_OUT ? UV_WRITABLE : 0);

	(void)c;
	if (action == CURL_POLL_REMOVE) {
		if (w) {
			uv_close((uv_handle_t *)&w->poll, free_handle_data);
			curl_multi_assign(l->multi, fd, NULL);
		}
		return 0;
	}
	if (!w) {
		w = xcalloc(1, sizeof *w);
		w->owner = l;
		w->fd = fd;
		if (uv_poll_init_socket(l->timer.loop, &w->poll, fd)) {
			free(w);
			return -1;
		}
		w->poll.data = w;
		curl_multi_assign(l->multi, fd, w);
	}
	uv_poll_start(&w->poll, events, on_ready);
	return 0;
}

struct curl_loop *curl_loop_open(uv_loop_t *loop, const struct curl_loop_events *on, void *arg)
{
	CURLM *m = curl_multi_init();
	struct curl_loop *l;

	if (!m)
		return NULL;
	l = xcalloc(1, sizeof *l);
	l->multi = m;
	l->on = on;
	l->arg = arg;
	AZ(uv_timer_init(loop, &l->timer));
	l->timer.data = l;
	AZ(curl_multi_setopt(m, CURLMOPT_SOCKETFUNCTION, watch_socket));
	AZ(curl_multi_setopt(m, CURLMOPT_SOCKETDATA, l));
	AZ(curl_multi_setopt(m, CURLMOPT_TIMERFUNCTION, set_timer));
	AZ(curl_multi_setopt(m, CURLMOPT_TIMERDATA, l));
	return l;
}

void curl_loop_close(struct curl_loop *l)
{
	if (!l)
		return;
	curl_multi_cleanup(l->multi); /* calls watch_socket() for the cached connections */
	l->multi = NULL;
	uv_close((uv_handle_t *)&l->timer, free_handle_data);
}

CURLM *curl_loop_multi(const struct curl_loop *l)
{
	return l->multi;
}
