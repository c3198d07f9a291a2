/* Presence and ephemeral signals such as typing indicators. These bypass the log and are not
 * stored by the server, so the client resends its watch list and its own presence in each
 * session. */
#include "base/assert.h"
#include "client/engine/engine_impl.h"

#include <stdio.h>
#include <string.h>

void client_watch(struct client *c, const uint64_t *accounts, unsigned n)
{
	struct hints *state = &c->hints;

	AN(n <= CLIENT_WATCH_MAX);
	memcpy(state->watch, accounts, n * sizeof *accounts);
	state->n_watch = n;
	state->watch_due = true;
}

void client_front(struct client *c, bool foreground)
{
	c->hints.front_due |= c->hints.front != foreground;
	c->hints.front = foreground;
}

void client_signal(struct client *c, uint64_t to, const char *kind, uint32_t ttl_s)
{
	struct hints *state = &c->hints;

	if (c->state != CLIENT_LIVE)
		return;
	AN(strlen(kind) < sizeof state->kind);
	state->to = to;
	state->ttl_s = ttl_s;
	snprintf(state->kind, sizeof state->kind, "%s", kind);
}

void hints_on_welcome(struct client *c)
{
	c->hints.watch_due = c->hints.n_watch > 0;
	c->hints.front_due = c->hints.front;
	c->hints.to = 0;
}

bool hints_next(struct client *c)
{
	struct hints *state = &c->hints;
	struct wire *w = &c->w;
	unsigned i;

	if (state->front_due) {
		state->front_due = false;
		wire_start(w, WIRE_PRESENCE);
		wire_set(w, W_PRESENCE, state->front);
		return true;
	}
	if (state->watch_due) {
		state->watch_due = false;
		buf_clear(&state->list);
		wire_make_array(&state->list, state->n_watch);
		for (i = 0; i < state->n_watch; i++)
			wire_make_id(&state->list, state->watch[i]);
		wire_start(w, WIRE_WATCH);
		wire_set(w, W_ID, ++c->id);
		wire_put(w, W_ACCOUNTS, state->list.data, state->list.len);
		return true;
	}
	if (state->to) {
		wire_start(w, WIRE_SIGNAL);
		wire_set(w, W_TO, state->to);
		wire_puts(w, W_KIND, state->kind);
		wire_put(w, W_BODY, "", 0);
		wire_set(w, W_TTL, state->ttl_s);
		state->to = 0;
		return true;
	}
	return false;
}

void hints_heard(struct client *c, const struct wire *w)
{
	struct client_hint update = { .account = wire_u(w, W_FROM), .group = wire_u(w, W_GROUP) };
	struct client_event ev = { .type = CLIENT_EV_HINT, .hint = &update };

	if (w->u[W_T] == WIRE_PRESENCE) {
		update.here = w->u[W_PRESENCE];
		update.last_ms = wire_u(w, W_LAST) * 60000;
	} else {
		/* The server validated the characters. snprintf() bounds the length. */
		snprintf(update.kind, sizeof update.kind, "%.*s", (int)w->b[W_KIND].n,
			 (const char *)w->b[W_KIND].p);
		update.ttl_s = (uint32_t)w->u[W_TTL];
	}
	if (c->cfg.event && update.account)
		c->cfg.event(c->cfg.arg, &ev);
}
