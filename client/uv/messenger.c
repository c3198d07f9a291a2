/* Drives the messenger, the client's end-to-end encryption layer, from a libuv loop. The messenger
 * performs no I/O itself, so this file polls it in each loop iteration and performs its HTTP
 * requests. */
#include "client/uv/messenger.h"
#include "base/alloc.h"
#include "base/assert.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

struct messenger_uv {
	struct messenger_uv_config cfg;
	char *token;
	struct client_rest *rest;
	uv_prepare_t prepare; /* polls the messenger before the loop blocks */
	uv_timer_t timer;
	bool ready;
	bool list_conflicted;  /* report_error() has ignored one "list-epoch" error */
	bool is_group_request; /* the current request concerns a group */
	unsigned refs;	       /* held by `rest`, `prepare` and `timer` */
	void (*closed)(void *arg);
	void *arg;
};

static void poll_engine(struct messenger_uv *driver)
{
	if (driver->cfg.engine)
		client_uv_poll(driver->cfg.engine);
}

/* Reports an error response to the user, with two exceptions. "prekeys-empty" is normal for a
 * newly linked device, and the messenger reports rejected group requests itself. */
static void report_error(struct messenger_uv *driver, unsigned status, const char *body, size_t n)
{
	static const char type[] = "/problems/", no_prekeys[] = "prekeys-empty\"";
	const char *p = memmem(body, n, type, sizeof type - 1);
	char reason[80];
	size_t len = 0;

	if (!driver->cfg.on_error || (driver->is_group_request && status < 429))
		return;
	if (p) {
		p += sizeof type - 1;
		if (body + n - p >= (ptrdiff_t)sizeof no_prekeys - 1 &&
		    !memcmp(p, no_prekeys, sizeof no_prekeys - 1))
			return;
		while (p + len < body + n && p[len] != '"' && len < 40)
			len++;
	}
	/* After a re-registration, this device tries to publish the account's first device list.
	 * The server rejects it with "list-epoch", because the account already has lists. The
	 * messenger then publishes a successor to the latest, so this error is expected once. */
	if (!driver->list_conflicted && len == strlen("list-epoch") &&
	    !memcmp(p, "list-epoch", len)) {
		driver->list_conflicted = true;
		return;
	}
	snprintf(reason, sizeof reason, "key directory request failed: HTTP status %u %.*s", status,
		 (int)len, p ? p : "");
	driver->cfg.on_error(driver->cfg.arg, reason);
}

static void on_response(void *arg, const struct client_response *response, const char *reason)
{
	struct messenger_uv *driver = arg;

	if (!response) {
		if (driver->cfg.on_error)
			driver->cfg.on_error(driver->cfg.arg, reason);
		messenger_on_response(driver->cfg.messenger, 0, "", 0, 0);
	} else {
		if (response->status >= 400 && response->status != 404)
			report_error(driver, response->status, client_response_body(response),
				     response->length);
		messenger_on_response(driver->cfg.messenger, response->status,
				      client_response_body(response), response->length,
				      response->retry_s);
	}
	poll_engine(driver);
}

static void on_timer(uv_timer_t *t)
{
	(void)t; /* the timer only wakes the loop */
}

static void on_prepare(uv_prepare_t *h)
{
	struct messenger_uv *driver = h->data;
	uint64_t deadline, now = clock_us(&clock_real);
	struct client_request r;
	bool progress = messenger_poll(driver->cfg.messenger);

	if (progress) {
		poll_engine(driver);
		/* Wake the loop, so that the application can act on the resulting events. */
		uv_timer_start(&driver->timer, on_timer, 1, 0);
	}
	if (client_rest_busy(driver->rest))
		return;
	if (messenger_next_request(driver->cfg.messenger, &r)) {
		r.token = driver->token;
		driver->is_group_request = strncmp(r.path, "/v1/groups", 10) == 0;
		AN(client_rest_call(driver->rest, &r, on_response, driver));
		return;
	}
	deadline = messenger_deadline_us(driver->cfg.messenger);
	/* The application polls for readiness between loop iterations, so force another one. */
	if (messenger_ready(driver->cfg.messenger) && !driver->ready) {
		driver->ready = true;
		deadline = now;
	}
	if (progress)
		deadline = now;
	if (deadline == UINT64_MAX)
		uv_timer_stop(&driver->timer);
	else
		uv_timer_start(&driver->timer, on_timer,
			       deadline > now ? (deadline - now) / 1000 + 1 : 1, 0);
}

int messenger_uv_open(struct messenger_uv **out, const struct messenger_uv_config *cfg,
		      struct err *e)
{
	struct messenger_uv *driver = xcalloc(1, sizeof *driver);
	int rv = client_rest_open(&driver->rest, cfg->loop, cfg->gateways, cfg->n_gateways, cfg->ca,
				  e);

	if (rv) {
		free(driver);
		return rv;
	}
	driver->cfg = *cfg;
	driver->cfg.ca = driver->cfg.token = NULL;
	driver->token = xstrdup(cfg->token);
	AZ(uv_prepare_init(cfg->loop, &driver->prepare));
	AZ(uv_timer_init(cfg->loop, &driver->timer));
	driver->prepare.data = driver->timer.data = driver;
	driver->refs = 3;
	uv_prepare_start(&driver->prepare, on_prepare);
	*out = driver;
	return 0;
}

void messenger_uv_set_token(struct messenger_uv *driver, const char *token)
{
	free(driver->token);
	driver->token = xstrdup(token);
}

static void release_ref(void *arg)
{
	struct messenger_uv *driver = arg;
	void (*closed)(void *) = driver->closed;

	arg = driver->arg;
	if (--driver->refs)
		return;
	explicit_bzero(driver->token, strlen(driver->token));
	free(driver->token);
	free(driver);
	if (closed)
		closed(arg);
}

static void on_handle_closed(uv_handle_t *h)
{
	release_ref(h->data);
}

void messenger_uv_close(struct messenger_uv *driver, void (*closed)(void *arg), void *arg)
{
	driver->closed = closed;
	driver->arg = arg;
	uv_close((uv_handle_t *)&driver->prepare, on_handle_closed);
	uv_close((uv_handle_t *)&driver->timer, on_handle_closed);
	client_rest_close(driver->rest, release_ref, driver);
}
