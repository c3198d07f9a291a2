/* Polls the messenger in each libuv loop iteration and performs its HTTP requests. */
#include "client/uv/messenger.h"
#include "base/alloc.h"
#include "base/assert.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

struct crypt_os {
	struct crypt_os_config cfg;
	char *token;
	struct client_rest *rest;
	uv_prepare_t prepare; /* polls the messenger before the loop blocks */
	uv_timer_t timer;
	bool ready;
	bool list_conflicted;  /* the server has returned list-epoch before */
	bool is_group_request; /* the current request concerns a group */
	unsigned refs;	       /* held by `rest`, `prepare` and `timer` */
	void (*closed)(void *arg);
	void *arg;
};

static void poll_engine(struct crypt_os *driver)
{
	if (driver->cfg.os)
		client_os_kick(driver->cfg.os);
}

/* Reports an error response to the user, with two exceptions. "prekeys-empty" is normal for a
 * newly linked device, and the messenger reports rejected group requests itself. */
static void report_error(struct crypt_os *driver, unsigned status, const char *body, size_t n)
{
	static const char type[] = "/problems/", no_prekeys[] = "prekeys-empty\"";
	const char *p = memmem(body, n, type, sizeof type - 1);
	char reason[80];
	size_t len = 0;

	if (!driver->cfg.trouble || (driver->is_group_request && status < 429))
		return;
	if (p) {
		p += sizeof type - 1;
		if (body + n - p >= (ptrdiff_t)sizeof no_prekeys - 1 &&
		    !memcmp(p, no_prekeys, sizeof no_prekeys - 1))
			return;
		while (p + len < body + n && p[len] != '"' && len < 40)
			len++;
	}
	/* One conflict is normal after a re-registration: it reveals the earlier device lists. */
	if (!driver->list_conflicted && len == strlen("list-epoch") &&
	    !memcmp(p, "list-epoch", len)) {
		driver->list_conflicted = true;
		return;
	}
	snprintf(reason, sizeof reason, "key directory request failed: HTTP status %u %.*s", status,
		 (int)len, p ? p : "");
	driver->cfg.trouble(driver->cfg.arg, reason);
}

static void on_response(void *arg, const struct answer *response, const char *reason)
{
	struct crypt_os *driver = arg;

	if (!response) {
		if (driver->cfg.trouble)
			driver->cfg.trouble(driver->cfg.arg, reason);
		crypt_answer(driver->cfg.crypt, 0, "", 0, 0);
	} else {
		if (response->status >= 400 && response->status != 404)
			report_error(driver, response->status, answer_body(response),
				     response->length);
		crypt_answer(driver->cfg.crypt, response->status, answer_body(response),
			     response->length, response->retry_s);
	}
	poll_engine(driver);
}

static void on_timer(uv_timer_t *t)
{
	(void)t; /* the timer only wakes the loop */
}

static void on_prepare(uv_prepare_t *h)
{
	struct crypt_os *driver = h->data;
	uint64_t deadline, now = clock_us(&clock_real);
	struct request r;
	bool progress = crypt_turn(driver->cfg.crypt);

	if (progress) {
		poll_engine(driver);
		/* Wake the loop, so that the application can act on the resulting events. */
		uv_timer_start(&driver->timer, on_timer, 1, 0);
	}
	if (client_rest_busy(driver->rest))
		return;
	if (crypt_wants(driver->cfg.crypt, &r)) {
		r.token = driver->token;
		driver->is_group_request = strncmp(r.path, "/v1/groups", 10) == 0;
		AN(client_rest_call(driver->rest, &r, on_response, driver));
		return;
	}
	deadline = crypt_deadline_us(driver->cfg.crypt);
	/* The application polls for readiness between loop iterations, so force another one. */
	if (crypt_ready(driver->cfg.crypt) && !driver->ready) {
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

int crypt_os_open(struct crypt_os **out, const struct crypt_os_config *cfg, struct err *e)
{
	struct crypt_os *driver = xcalloc(1, sizeof *driver);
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

void crypt_os_token(struct crypt_os *driver, const char *token)
{
	free(driver->token);
	driver->token = xstrdup(token);
}

static void release_ref(void *arg)
{
	struct crypt_os *driver = arg;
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

void crypt_os_close(struct crypt_os *driver, void (*closed)(void *arg), void *arg)
{
	driver->closed = closed;
	driver->arg = arg;
	uv_close((uv_handle_t *)&driver->prepare, on_handle_closed);
	uv_close((uv_handle_t *)&driver->timer, on_handle_closed);
	client_rest_close(driver->rest, release_ref, driver);
}
