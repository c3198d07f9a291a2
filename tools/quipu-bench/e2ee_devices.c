/* One loop for all phones:
 *
 *	client_os     the socket of each, as in every program with a device
 *	tend()        every TEND_MS: what phones owe each other goes out, and who has something
 *	              to ask of the key directory gets one of LINES connections.  Whoever has
 *	              heard or said nothing is looked at now and then */
#include "tools/quipu-bench/e2ee_devices.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "client/messenger/messenger.h"
#include "client/uv/rest.h"
#include "client/uv/engine.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define LINES 128
#define TEND_MS 20
#define LOOK_MS 250	  /* at one of whom nothing was heard */
#define CLASS_OF_SERVER 7 /* docs/reference/protocol.md: events of the own account */

struct phone {
	struct phones *all;
	size_t i;
	struct home *home;
	struct crypt *crypt;
	struct client *client;
	struct client_os *os;
	bool calling, live, was_live;
	uint64_t look_us; /* when it is looked at next */
};

struct line {
	struct client_rest *rest;
	struct phone *phone;
};

struct phones {
	struct phones_config cfg;
	uv_loop_t loop;
	uv_timer_t tend, turn;
	char *gateways[CLIENT_GATEWAYS_MAX];
	unsigned n_gateways;
	struct phone *phone;
	struct line lines[LINES];
	size_t next; /* who is asked first */
	size_t open, live;
	uint64_t plain, lost, reconnects, calls;
	char trouble[160];
};

/* ---- what a phone hears --------------------------------------------------- */

static void on_record(struct phone *p, const struct client_record *r)
{
	struct phones *w = p->all;
	struct content *c;

	if (r->cls == CLASS_OF_SERVER) {
		if (r->group)
			crypt_group_changed(p->crypt, r->group, r->body, r->body_len);
		else
			crypt_refresh(p->crypt);
		return;
	}
	w->plain += r->form == CLIENT_PLAIN;
	w->lost += r->form == CLIENT_UNREADABLE;
	if (r->form != CLIENT_SEALED)
		return;
	c = xmalloc(sizeof *c);
	if (content_decode(c, r->body, r->body_len, NULL) == 0 && c->kind == CONTENT_TEXT) {
		const struct phone_text t = {
			.from = r->from,
			.group = r->group,
			.n = r->n,
			.lamport = r->lamport,
			.device = r->device,
			.mid = r->mid,
			.text = c->text.p,
			.len = c->text.n,
		};

		w->cfg.text(w->cfg.arg, p->i, &t);
	}
	free(c);
}

static void on_state(struct phone *p, const struct client_event *ev)
{
	struct phones *w = p->all;
	bool live = ev->state == CLIENT_LIVE;

	if (live != p->live)
		w->live += live ? 1 : (size_t)-1;
	if (live && !p->live)
		w->reconnects += p->was_live;
	p->live = live;
	p->was_live |= live;
	if (live)
		crypt_caught_up(p->crypt);
	else if (ev->reason && *ev->reason)
		snprintf(w->trouble, sizeof w->trouble, "%s", ev->reason);
}

static void on_event(void *arg, const struct client_event *ev)
{
	struct phone *p = arg;
	struct phones *w = p->all;

	p->look_us = 0;
	if (ev->type == CLIENT_EV_STATE)
		on_state(p, ev);
	else if (ev->type == CLIENT_EV_RECORD)
		on_record(p, ev->record);
	else if (ev->type == CLIENT_EV_SETTLED)
		w->cfg.settled(w->cfg.arg, p->i, ev->settled->mid,
			       ev->settled->outcome == CLIENT_ACKED ? NULL :
			       ev->settled->problem		    ? ev->settled->problem :
								      "?");
}

static void on_crypt(void *arg, const struct crypt_event *ev)
{
	struct phone *p = arg;
	const struct phones_config *cfg = &p->all->cfg;

	if (ev->type == CRYPT_EV_GROUP || ev->type == CRYPT_EV_GROUP_REFUSED)
		cfg->group(cfg->arg, p->i, ev->account, ev->why);
	if (ev->why)
		snprintf(p->all->trouble, sizeof p->all->trouble, "%s", ev->why);
}

/* ---- the key directory ---------------------------------------------------- */

static void on_answer(void *arg, const struct answer *a, const char *why)
{
	struct line *l = arg;
	struct phone *p = l->phone;
	struct phones *w = p->all;

	l->phone = NULL;
	p->calling = false;
	p->look_us = 0;
	if (!a)
		snprintf(w->trouble, sizeof w->trouble, "keys: %s", why);
	else if (a->status >= 400)
		snprintf(w->trouble, sizeof w->trouble, "keys: HTTP status %u", a->status);
	if (a)
		crypt_answer(p->crypt, a->status, answer_body(a), a->length, a->retry_s);
	else
		crypt_answer(p->crypt, 0, "", 0, 0);
	client_os_kick(p->os);
}

static struct line *free_line(struct phones *w)
{
	unsigned i;

	for (i = 0; i < LINES; i++)
		if (!w->lines[i].phone && !client_rest_busy(w->lines[i].rest))
			return &w->lines[i];
	return NULL;
}

static void tend(uv_timer_t *t)
{
	struct phones *w = t->data;
	struct line *l = free_line(w);
	uint64_t now = clock_us(&clock_real);
	size_t k, first = w->next;

	for (k = 0; k < w->cfg.n; k++) {
		struct phone *p = &w->phone[(first + k) % w->cfg.n];
		struct request r;

		if (!p->os || now < p->look_us)
			continue;
		if (crypt_turn(p->crypt))
			client_os_kick(p->os);
		if (!l || p->calling)
			continue;
		if (!crypt_wants(p->crypt, &r)) {
			p->look_us = now + LOOK_MS * 1000;
			continue;
		}
		r.token = p->home->token;
		l->phone = p;
		p->calling = true;
		w->calls++;
		AN(client_rest_call(l->rest, &r, on_answer, l));
		w->next = p->i + 1;
		l = free_line(w);
	}
}

/* ---- phones --------------------------------------------------------------- */

int phone_add(struct phones *w, size_t i, struct home *home, struct err *e)
{
	struct phone *p = &w->phone[i];
	struct crypt_config x = {
		.account = home->account,
		.device = home->device,
		.vault = w->cfg.vault,
		.store = &home->mem.store,
		.clock = &clock_real,
		.rand = &rand_real,
		.event = on_crypt,
		.arg = p,
	};
	struct client_config c = {
		.account = home->account,
		.device = home->device,
		.token = home->token,
		.agent = "quipu-bench/1",
		.gateways = (const char *const *)w->gateways,
		.n_gateways = w->n_gateways,
		.clock = &clock_real,
		.rand = &rand_real,
		.store = &home->mem.store,
		.event = on_event,
		.arg = p,
	};
	int rv;

	AZ(p->all);
	p->all = w;
	p->i = i;
	p->home = home;
	rv = crypt_open(&p->crypt, &x, e);
	if (rv)
		return rv;
	c.cipher = crypt_cipher(p->crypt);
	rv = client_open(&p->client, &c, e);
	if (rv)
		return rv;
	crypt_attach(p->crypt, p->client);
	rv = client_os_open(&p->os, &w->loop, p->client, NULL, e);
	w->open += !rv;
	return rv;
}

int phone_group(struct phones *w, size_t i, uint64_t group, const uint64_t *accounts, unsigned n,
		struct err *e)
{
	const struct crypt_wish wish = { .action = GROUPCHANGE_CREATE,
					 .accounts = accounts,
					 .n = n };

	w->phone[i].look_us = 0;
	return crypt_group_change(w->phone[i].crypt, group, &wish, e);
}

int phone_say(struct phones *w, size_t i, uint64_t to, const uint8_t mid[16], const void *text,
	      size_t len, struct err *e)
{
	struct phone *p = &w->phone[i];
	struct content *c = xcalloc(1, sizeof *c);
	uint64_t seq;
	int rv;

	c->kind = CONTENT_TEXT;
	c->text = span_of(text, len);
	memcpy(c->mid, mid, sizeof c->mid);
	rv = crypt_send(p->crypt, to, c, 0, &seq, e);
	free(c);
	p->look_us = 0;
	if (!rv)
		client_os_kick(p->os);
	return rv;
}

void phones_count(const struct phones *w, struct phones_counts *c)
{
	size_t i;

	memset(c, 0, sizeof *c);
	for (i = 0; i < w->cfg.n; i++) {
		const struct crypt_counts *x;

		if (!w->phone[i].os)
			continue;
		x = crypt_counts(w->phone[i].crypt);
		c->ready += crypt_ready(w->phone[i].crypt);
		c->waiting += crypt_waiting(w->phone[i].crypt);
		c->opened += x->opened;
		c->unreadable += x->unreadable;
		c->retries += x->retries;
		c->resets += x->resets;
		c->misfits += x->misfits;
	}
	c->live = w->live;
	c->plain = w->plain;
	c->lost = w->lost;
	c->reconnects = w->reconnects;
	c->calls = w->calls;
	memcpy(c->trouble, w->trouble, sizeof c->trouble);
}

/* ---- the loop ------------------------------------------------------------- */

static void on_turn(uv_timer_t *t)
{
	(void)t; /* the loop turns: that is all */
}

void phones_turn(struct phones *w, unsigned ms)
{
	uv_timer_start(&w->turn, on_turn, ms, 0);
	uv_run(&w->loop, UV_RUN_ONCE);
}

static void split_gateways(struct phones *w, const char *list)
{
	char *copy = xstrdup(list), *save, *t;

	for (t = strtok_r(copy, ",", &save); t && w->n_gateways < CLIENT_GATEWAYS_MAX;
	     t = strtok_r(NULL, ",", &save))
		w->gateways[w->n_gateways++] = xasprintf("%s%s",
							 strncmp(t, "ws://", 5) ? "ws://" : "", t);
	free(copy);
}

int phones_open(struct phones **out, const struct phones_config *cfg, struct err *e)
{
	struct phones *w = xcalloc(1, sizeof *w);
	unsigned i;
	int rv = 0;

	w->cfg = *cfg;
	w->phone = xcalloc(cfg->n, sizeof *w->phone);
	split_gateways(w, cfg->gateways);
	AZ(uv_loop_init(&w->loop));
	AZ(uv_timer_init(&w->loop, &w->tend));
	AZ(uv_timer_init(&w->loop, &w->turn));
	w->tend.data = w;
	uv_timer_start(&w->tend, tend, TEND_MS, TEND_MS);
	for (i = 0; i < LINES && !rv; i++)
		rv = client_rest_open(&w->lines[i].rest, &w->loop, (const char *const *)w->gateways,
				      w->n_gateways, NULL, e);
	*out = w;
	return rv;
}

static void on_closed(void *arg)
{
	((struct phones *)arg)->open--;
}

void phones_close(struct phones *w)
{
	size_t i;

	if (!w)
		return;
	uv_close((uv_handle_t *)&w->tend, NULL);
	uv_close((uv_handle_t *)&w->turn, NULL);
	for (i = 0; i < LINES; i++) {
		if (!w->lines[i].rest)
			continue;
		w->open++;
		client_rest_close(w->lines[i].rest, on_closed, w);
	}
	for (i = 0; i < w->cfg.n; i++)
		if (w->phone[i].os)
			client_os_close(w->phone[i].os, on_closed, w);
	while (w->open)
		uv_run(&w->loop, UV_RUN_ONCE);
	uv_run(&w->loop, UV_RUN_DEFAULT);
	AZ(uv_loop_close(&w->loop));
	for (i = 0; i < w->cfg.n; i++) {
		struct phone *p = &w->phone[i];

		if (!p->all)
			continue;
		client_free(p->client);
		crypt_free(p->crypt);
	}
	for (i = 0; i < w->n_gateways; i++)
		free(w->gateways[i]);
	free(w->phone);
	free(w);
}
