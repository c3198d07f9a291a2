/* Runs a libcurl multi handle on a libuv loop. The owner configures the handle, and adds and
 * removes transfers. Use it only from that loop. */
#ifndef QUIPU_BASE_OS_CURL_LOOP_H
#define QUIPU_BASE_OS_CURL_LOOP_H

#include <curl/curl.h>
#include <uv.h>

struct curl_loop;

/* Both callbacks run outside libcurl, so they may add and remove transfers, and may close the
 * curl_loop. */
struct curl_loop_events {
	void (*woken)(void *arg); /* see curl_loop_wake() */
	void (*completed)(void *arg, CURL *easy, CURLcode result);
};

/* Returns NULL if libcurl fails. The caller has called curl_global_init(). */
struct curl_loop *curl_loop_open(uv_loop_t *loop, const struct curl_loop_events *on, void *arg);

/* Closes the cached connections. All transfers must have been removed. The memory is freed in a
 * later loop iteration. Accepts NULL. */
void curl_loop_close(struct curl_loop *l);

CURLM *curl_loop_multi(const struct curl_loop *l);

/* Schedules one call of woken(). Unlike the functions of the multi handle, this may be called from
 * a callback of libcurl. */
void curl_loop_wake(struct curl_loop *l);

#endif
