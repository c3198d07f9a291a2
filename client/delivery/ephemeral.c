/* Presence and ephemeral signals such as typing indicators. These bypass the log and are not
 * stored by the server, so the client resends its watch list and its own presence in each
 * session. */
#include "base/alloc.h"
#include "base/assert.h"
#include "client/delivery/engine_impl.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

struct ephemeral_state {
	uint64_t watch[DELIVERY_WATCH_MAX]; /* accounts whose presence is subscribed to */
	unsigned n_watch;
	bool watch_due, foreground, presence_due;
	uint64_t to[DELIVERY_SIGNAL_MAX]; /* recipients of the pending signal */
	unsigned n_to;
	uint64_t group; /* that it concerns, or 0 */
	char kind[33];	/* name of that signal */
	uint32_t ttl_s;
	struct buf list; /* encoded account list of the current watch frame */
};

void ephemeral_open(struct delivery_engine *eng)
{
	eng->ephemeral = xcalloc(1, sizeof *eng->ephemeral);
}

void ephemeral_free(struct delivery_engine *eng)
{
	buf_release(&eng->ephemeral->list);
	free(eng->ephemeral);
}

void delivery_watch(struct delivery_engine *eng, const uint64_t *accounts, unsigned n)
{
	struct ephemeral_state *state = eng->ephemeral;

	AN(n <= DELIVERY_WATCH_MAX);
	memcpy(state->watch, accounts, n * sizeof *accounts);
	state->n_watch = n;
	state->watch_due = true;
}

void delivery_set_foreground(struct delivery_engine *eng, bool foreground)
{
	eng->ephemeral->presence_due |= eng->ephemeral->foreground != foreground;
	eng->ephemeral->foreground = foreground;
}

void delivery_signal(struct delivery_engine *eng, uint64_t to, const char *kind, uint32_t ttl_s)
{
	delivery_signal_group(eng, 0, &to, 1, kind, ttl_s);
}

void delivery_signal_group(struct delivery_engine *eng, uint64_t group, const uint64_t *members,
			   unsigned n, const char *kind, uint32_t ttl_s)
{
	struct ephemeral_state *state = eng->ephemeral;

	if (eng->state != DELIVERY_LIVE)
		return;
	AN(strlen(kind) < sizeof state->kind && n <= DELIVERY_SIGNAL_MAX);
	state->n_to = 0;
	for (unsigned i = 0; i < n; i++)
		if (members[i] != eng->cfg.account)
			state->to[state->n_to++] = members[i];
	state->group = group;
	state->ttl_s = ttl_s;
	snprintf(state->kind, sizeof state->kind, "%s", kind);
}

void ephemeral_on_welcome(struct delivery_engine *eng)
{
	eng->ephemeral->watch_due = eng->ephemeral->n_watch > 0;
	eng->ephemeral->presence_due = eng->ephemeral->foreground;
	eng->ephemeral->n_to = 0;
}

bool ephemeral_next(struct delivery_engine *eng)
{
	struct ephemeral_state *state = eng->ephemeral;
	struct wire *w = &eng->w;
	unsigned i;

	if (state->presence_due) {
		state->presence_due = false;
		wire_start(w, WIRE_PRESENCE);
		wire_set(w, W_PRESENCE, state->foreground);
		return true;
	}
	if (state->watch_due) {
		state->watch_due = false;
		buf_clear(&state->list);
		wire_make_array(&state->list, state->n_watch);
		for (i = 0; i < state->n_watch; i++)
			wire_make_id(&state->list, state->watch[i]);
		wire_start(w, WIRE_WATCH);
		wire_set(w, W_ID, ++eng->id);
		wire_put(w, W_ACCOUNTS, state->list.data, state->list.len);
		return true;
	}
	if (state->n_to) {
		wire_start(w, WIRE_SIGNAL);
		wire_set(w, W_TO, state->to[--state->n_to]);
		if (state->group)
			wire_set(w, W_GROUP, state->group);
		wire_puts(w, W_KIND, state->kind);
		wire_put(w, W_BODY, "", 0);
		wire_set(w, W_TTL, state->ttl_s);
		return true;
	}
	return false;
}

void ephemeral_on_frame(struct delivery_engine *eng, const struct wire *w)
{
	struct delivery_ephemeral update = { .account = wire_u(w, W_FROM),
					     .group = wire_u(w, W_GROUP) };
	struct delivery_event ev = { .type = DELIVERY_EV_EPHEMERAL, .ephemeral = &update };

	if (w->u[W_T] == WIRE_PRESENCE) {
		update.online = w->u[W_PRESENCE];
		update.last_seen_ms = wire_u(w, W_LAST) * 60000;
	} else {
		/* The server validated the characters. snprintf() bounds the length. */
		snprintf(update.kind, sizeof update.kind, "%.*s", (int)w->b[W_KIND].n,
			 (const char *)w->b[W_KIND].p);
		update.ttl_s = (uint32_t)w->u[W_TTL];
	}
	if (update.account)
		delivery_emit(eng, &ev);
}
