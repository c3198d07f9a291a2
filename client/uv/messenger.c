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
	uv_prepare_t prepare; /* before the loop waits: what came in may have made calls due */
	uv_timer_t timer;
	bool ready;
	bool list_conflicted; /* the server has returned list-epoch before */
	bool change;	      /* of a group, is asked for */
	unsigned open;	      /* rest, prepare, timer */
	void (*closed)(void *arg);
	void *arg;
};

static void kick(struct crypt_os *o)
{
	if (o->cfg.os)
		client_os_kick(o->cfg.os);
}

/* The problem's name, for people: unless it is that a device of somebody's, which was just
 * linked, has published no keys yet.  And whether a change of a group is refused, or was made
 * on top of an old one, crypt knows better. */
static void complain(struct crypt_os *o, unsigned status, const char *body, size_t n)
{
	static const char type[] = "/problems/", young[] = "prekeys-empty\"";
	const char *p = memmem(body, n, type, sizeof type - 1);
	char why[80];
	size_t len = 0;

	if (!o->cfg.trouble || (o->change && status < 429))
		return;
	if (p) {
		p += sizeof type - 1;
		if (body + n - p >= (ptrdiff_t)sizeof young - 1 &&
		    !memcmp(p, young, sizeof young - 1))
			return;
		while (p + len < body + n && p[len] != '"' && len < 40)
			len++;
	}
	/* One conflict is normal after a re-registration: it reveals the earlier device lists. */
	if (!o->list_conflicted && len == strlen("list-epoch") && !memcmp(p, "list-epoch", len)) {
		o->list_conflicted = true;
		return;
	}
	snprintf(why, sizeof why, "keys: HTTP status %u %.*s", status, (int)len, p ? p : "");
	o->cfg.trouble(o->cfg.arg, why);
}

static void on_answer(void *arg, const struct answer *a, const char *why)
{
	struct crypt_os *o = arg;

	if (!a) {
		if (o->cfg.trouble)
			o->cfg.trouble(o->cfg.arg, why);
		crypt_answer(o->cfg.crypt, 0, "", 0, 0);
	} else {
		if (a->status >= 400 && a->status != 404)
			complain(o, a->status, answer_body(a), a->length);
		crypt_answer(o->cfg.crypt, a->status, answer_body(a), a->length, a->retry_s);
	}
	kick(o);
}

static void on_timer(uv_timer_t *t)
{
	(void)t; /* the loop turns: that is all */
}

static void on_prepare(uv_prepare_t *h)
{
	struct crypt_os *o = h->data;
	uint64_t at, now = clock_us(&clock_real);
	struct request r;
	bool turned = crypt_turn(o->cfg.crypt);

	if (turned) {
		kick(o);
		/* Its events may have been what the loop's owner waits for. */
		uv_timer_start(&o->timer, on_timer, 1, 0);
	}
	if (client_rest_busy(o->rest))
		return;
	if (crypt_wants(o->cfg.crypt, &r)) {
		r.token = o->token;
		o->change = strncmp(r.path, "/v1/groups", 10) == 0;
		AN(client_rest_call(o->rest, &r, on_answer, o));
		return;
	}
	at = crypt_deadline_us(o->cfg.crypt);
	/* Who waits for that looks after each turn of the loop: there is one more now. */
	if (crypt_ready(o->cfg.crypt) && !o->ready) {
		o->ready = true;
		at = now;
	}
	if (turned)
		at = now;
	if (at == UINT64_MAX)
		uv_timer_stop(&o->timer);
	else
		uv_timer_start(&o->timer, on_timer, at > now ? (at - now) / 1000 + 1 : 1, 0);
}

int crypt_os_open(struct crypt_os **out, const struct crypt_os_config *cfg, struct err *e)
{
	struct crypt_os *o = xcalloc(1, sizeof *o);
	int rv = client_rest_open(&o->rest, cfg->loop, cfg->gateways, cfg->n_gateways, cfg->ca, e);

	if (rv) {
		free(o);
		return rv;
	}
	o->cfg = *cfg;
	o->cfg.ca = o->cfg.token = NULL;
	o->token = xstrdup(cfg->token);
	AZ(uv_prepare_init(cfg->loop, &o->prepare));
	AZ(uv_timer_init(cfg->loop, &o->timer));
	o->prepare.data = o->timer.data = o;
	o->open = 3;
	uv_prepare_start(&o->prepare, on_prepare);
	*out = o;
	return 0;
}

void crypt_os_token(struct crypt_os *o, const char *token)
{
	free(o->token);
	o->token = xstrdup(token);
}

static void gone(void *arg)
{
	struct crypt_os *o = arg;
	void (*closed)(void *) = o->closed;

	arg = o->arg;
	if (--o->open)
		return;
	explicit_bzero(o->token, strlen(o->token));
	free(o->token);
	free(o);
	if (closed)
		closed(arg);
}

static void on_handle_closed(uv_handle_t *h)
{
	gone(h->data);
}

void crypt_os_close(struct crypt_os *o, void (*closed)(void *arg), void *arg)
{
	o->closed = closed;
	o->arg = arg;
	uv_close((uv_handle_t *)&o->prepare, on_handle_closed);
	uv_close((uv_handle_t *)&o->timer, on_handle_closed);
	client_rest_close(o->rest, gone, o);
}
