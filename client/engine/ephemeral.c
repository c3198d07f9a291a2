/* What is past the log (docs/reference/protocol.md, People): who is here, who is typing.  Nothing of
 * it is kept or repeated by anybody but this: whom the user watches, and whether the app is
 * in front, are said again in each session. */
#include "base/assert.h"
#include "client/engine/engine_impl.h"

#include <stdio.h>
#include <string.h>

void client_watch(struct client *c, const uint64_t *accounts, unsigned n)
{
	struct hints *h = &c->hints;

	AN(n <= CLIENT_WATCH_MAX);
	memcpy(h->watch, accounts, n * sizeof *accounts);
	h->n_watch = n;
	h->watch_due = true;
}

void client_front(struct client *c, bool in_front)
{
	c->hints.front_due |= c->hints.front != in_front;
	c->hints.front = in_front;
}

void client_signal(struct client *c, uint64_t to, const char *kind, uint32_t ttl_s)
{
	struct hints *h = &c->hints;

	if (c->state != CLIENT_LIVE)
		return;
	AN(strlen(kind) < sizeof h->kind);
	h->to = to;
	h->ttl_s = ttl_s;
	snprintf(h->kind, sizeof h->kind, "%s", kind);
}

void hints_on_welcome(struct client *c)
{
	c->hints.watch_due = c->hints.n_watch > 0;
	c->hints.front_due = c->hints.front;
	c->hints.to = 0;
}

bool hints_next(struct client *c)
{
	struct hints *h = &c->hints;
	struct wire *w = &c->w;
	unsigned i;

	if (h->front_due) {
		h->front_due = false;
		wire_start(w, WIRE_PRESENCE);
		wire_set(w, W_PRESENCE, h->front);
		return true;
	}
	if (h->watch_due) {
		h->watch_due = false;
		buf_clear(&h->list);
		wire_make_array(&h->list, h->n_watch);
		for (i = 0; i < h->n_watch; i++)
			wire_make_id(&h->list, h->watch[i]);
		wire_start(w, WIRE_WATCH);
		wire_set(w, W_ID, ++c->id);
		wire_put(w, W_ACCOUNTS, h->list.data, h->list.len);
		return true;
	}
	if (h->to) {
		wire_start(w, WIRE_SIGNAL);
		wire_set(w, W_TO, h->to);
		wire_puts(w, W_KIND, h->kind);
		wire_put(w, W_BODY, "", 0);
		wire_set(w, W_TTL, h->ttl_s);
		h->to = 0;
		return true;
	}
	return false;
}

void hints_heard(struct client *c, const struct wire *w)
{
	struct client_hint hint = { .account = wire_u(w, W_FROM), .group = wire_u(w, W_GROUP) };
	struct client_event ev = { .type = CLIENT_EV_HINT, .hint = &hint };

	if (w->u[W_T] == WIRE_PRESENCE) {
		hint.here = w->u[W_PRESENCE];
		hint.last_ms = wire_u(w, W_LAST) * 60000;
	} else {
		/* The server has looked at its letters, and we at its length. */
		snprintf(hint.kind, sizeof hint.kind, "%.*s", (int)w->b[W_KIND].n,
			 (const char *)w->b[W_KIND].p);
		hint.ttl_s = (uint32_t)w->u[W_TTL];
	}
	if (c->cfg.event && hint.account)
		c->cfg.event(c->cfg.arg, &ev);
}
