#include "tests/lib/messenger_fixture_impl.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/proto/wire.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static uint64_t mono(struct clock *c)
{
	return ((struct phone *)c)->all->now_us;
}

static uint64_t wall(struct clock *c)
{
	return 1800000000000ull + ((struct phone *)c)->all->now_us / 1000;
}

/* ---- what its owner sees -------------------------------------------------- */

static void on_event(void *arg, const struct client_event *ev)
{
	struct phone *p = arg;
	struct content c;

	if (ev->type == CLIENT_EV_SETTLED) {
		p->settled++;
		if (ev->settled->outcome == CLIENT_REJECTED) {
			p->refused++;
			snprintf(p->problem, sizeof p->problem, "%s", ev->settled->problem);
		}
	}
	if (ev->type == CLIENT_EV_STATE && ev->state == CLIENT_LIVE)
		messenger_caught_up(p->crypt);
	if (ev->type != CLIENT_EV_RECORD)
		return;
	if (ev->record->cls == 7) {
		messenger_on_group_notice(p->crypt, ev->record->group, ev->record->body,
					  ev->record->body_len);
		return;
	}
	if (ev->record->form == CLIENT_UNREADABLE) {
		buf_puts(&p->log, "?\n");
		return;
	}
	AN(ev->record->form == CLIENT_ENCRYPTED);
	AZ(content_decode(&c, ev->record->body, ev->record->body_len, NULL));
	if (c.kind == CONTENT_TEXT) {
		if (c.resent)
			buf_puts(&p->log, "again: ");
		buf_put(&p->log, c.text.p, c.text.n);
		buf_puts(&p->log, "\n");
	}
}

static void on_crypt(void *arg, const struct messenger_event *ev)
{
	struct phone *p = arg;

	p->identity += ev->type == MESSENGER_EV_IDENTITY;
	p->devices += ev->type == MESSENGER_EV_DEVICES;
	p->alarms += ev->type == MESSENGER_EV_ALARM;
	p->unreadable += ev->type == MESSENGER_EV_UNREADABLE;
	p->changed += ev->type == MESSENGER_EV_GROUP_DONE;
	if (ev->type == MESSENGER_EV_GROUP_REJECTED)
		snprintf(p->unchanged, sizeof p->unchanged, "%s", ev->reason);
}

const char *phone_log(struct phone *p)
{
	buf_u8(&p->log, 0);
	p->log.len--;
	return (const char *)p->log.data;
}

/* What a real device finds in its file. */
static void on_durable(void *arg, const struct store_op *op)
{
	struct phone *p = arg;

	if (op->kind != STORE_PUT || op->put.cls == 0)
		return;
	buf_put(&p->sent, op->put.mid, 16);
	buf_u8(&p->sent, op->put.cls);
	buf_lv(&p->sent, op->put.body, op->put.body_len);
}

static bool find_sent(void *arg, const uint8_t mid[16], uint64_t to, struct buf *sealed,
		      uint8_t *cls)
{
	struct phone *p = arg;
	struct cursor c = cursor_of(p->sent.data, p->sent.len);

	(void)to;
	while (cursor_left(&c)) {
		const uint8_t *m = cursor_bytes(&c, 16), *body;
		size_t n;

		*cls = cursor_u8(&c);
		body = cursor_lv(&c, CLIENT_ENCRYPTED_MAX, &n);
		if (memcmp(m, mid, 16) != 0)
			continue;
		buf_put(sealed, body, n);
		return true;
	}
	return false;
}

/* ---- phones --------------------------------------------------------------- */

void phone_open(struct phones *w, unsigned i)
{
	struct phone *p = &w->phone[i];
	struct messenger_config x = {
		.account = p->account,
		.device = p->device,
		.vault = p->vault,
		.store = &p->mem.store,
		.clock = &p->clock,
		.rand = &p->rand,
		.event = on_crypt,
		.find_sent = find_sent,
		.arg = p,
	};
	struct client_config c = {
		.account = p->account,
		.device = p->device,
		.token = "token",
		.agent = "test/1",
		.message_mode = true,
		.clock = &p->clock,
		.rand = &p->rand,
		.store = &p->mem.store,
		.event = on_event,
		.arg = p,
	};
	struct err e;

	if (messenger_open(&p->crypt, &x, &e))
		fprintf(stderr, "%s\n", e.msg);
	c.cipher = messenger_cipher(p->crypt);
	AZ(client_open(&p->client, &c, &e));
	messenger_attach(p->crypt, p->client);
	p->connected = false;
}

void phone_crash(struct phones *w, unsigned i, size_t survive)
{
	struct phone *p = &w->phone[i];

	client_free(p->client);
	messenger_free(p->crypt);
	store_mem_crash(&p->mem, survive);
	phone_open(w, i);
}

void phones_init(struct phones *w, unsigned n, uint64_t seed)
{
	unsigned i;

	memset(w, 0, sizeof *w);
	w->now_us = 1000000;
	w->n = n;
	for (i = 0; i < n; i++) {
		struct phone *p = &w->phone[i];

		p->all = w;
		p->clock.mono_us = mono;
		p->clock.wall_ms = wall;
		p->account = 0x100 + i;
		p->device = 1;
		rand_seeded(&p->rand, seed * 100 + i);
		p->vault = vault_new(&p->rand);
		store_mem_init(&p->mem);
		p->mem.durable = on_durable;
		p->mem.arg = p;
		phone_open(w, i);
	}
}

void phones_release(struct phones *w)
{
	unsigned i;

	for (i = 0; i < w->n; i++) {
		struct phone *p = &w->phone[i];

		client_free(p->client);
		messenger_free(p->crypt);
		vault_free(p->vault);
		store_mem_release(&p->mem);
		buf_release(&p->log);
		buf_release(&p->sent);
		buf_release(&w->lists[i]);
		buf_release(&w->older[i]);
	}
	for (size_t k = 0; k < w->n_pieces; k++) {
		buf_release(&w->pieces[k].body);
		buf_release(&w->pieces[k].keys);
	}
	free(w->pieces);
	buf_release(&w->seen);
	buf_release(&w->changes);
}

void phone_link(struct phones *w, unsigned i, unsigned of)
{
	struct phone *a = &w->phone[of], *b = &w->phone[i];
	struct messenger_config cfg = { .account = a->account,
					.vault = b->vault,
					.store = &b->mem.store,
					.clock = &b->clock,
					.rand = &b->rand };
	uint8_t proof[64], key[32];
	struct messenger_contact_info me;
	struct buf list = BUF_INIT;
	struct messenger_grant g = { .state_key = key };
	struct device_identity id;
	unsigned k;

	AN(i > of); /* the account's lists are kept with its first phone */
	client_free(b->client);
	messenger_free(b->crypt);
	store_mem_release(&b->mem);
	store_mem_init(&b->mem);
	b->mem.durable = on_durable;
	b->mem.arg = b;
	b->account = a->account;
	b->device = 0;
	for (k = 0; k < w->n; k++)
		if (w->phone[k].account == a->account && w->phone[k].device > cfg.device)
			cfg.device = w->phone[k].device;
	b->device = ++cfg.device;
	memset(&w->shelf[i], 0, sizeof w->shelf[i]);
	identity_generate(&id, SUITES_ALL, &b->rand);
	messenger_get_contact(a->crypt, a->account, &me);
	devlist_prove(proof, a->account, me.aik, id.auth.public, &id.ik);
	AZ(messenger_add_device(a->crypt, b->device, id.ik.public, id.auth.public, proof, NULL));
	messenger_encode_own_list(a->crypt, &list);
	messenger_state_key(a->crypt, key);
	g.list = list.data;
	g.list_len = list.len;
	AZ(messenger_import_identity(&cfg, &id, &g, NULL));
	b->ik = id.ik;
	identity_release(&id);
	buf_release(&list);
	phone_open(w, i);
	phones_pass(w, 1000);
}

void phone_remove(struct phones *w, unsigned i)
{
	w->phone[i].removed = w->phone[i].offline = true;
}

void phone_say(struct phones *w, unsigned from, unsigned to, const char *text)
{
	struct content c = { .kind = CONTENT_TEXT, .text = span_text(text) };
	uint64_t seq;

	AZ(messenger_send(w->phone[from].crypt, w->phone[to].account, &c, 0, &seq, NULL));
}

void phone_group(struct phones *w, unsigned from, uint64_t group, enum groupchange_action action,
		 unsigned members)
{
	uint64_t accounts[PHONES_MAX];
	struct messenger_group_request wish = { .action = action, .accounts = accounts };
	unsigned i;

	for (i = 0; i < w->n; i++)
		if (members >> i & 1)
			accounts[wish.n++] = w->phone[i].account;
	AZ(messenger_group_change(w->phone[from].crypt, group, &wish, NULL));
}

void phone_say_group(struct phones *w, unsigned from, uint64_t group, const char *text)
{
	struct content c = { .kind = CONTENT_TEXT, .text = span_text(text) };
	uint64_t seq;

	AZ(messenger_send(w->phone[from].crypt, group, &c, 0, &seq, NULL));
}

/* ---- calls ------------------------------------------------------------------ */

static bool call(struct phones *w, struct phone *p)
{
	struct buf body = BUF_INIT, out = BUF_INIT;
	struct client_request r;
	unsigned status;

	if (p->offline || !messenger_next_request(p->crypt, &r))
		return false;
	buf_put(&body, r.body, r.body_len);
	buf_u8(&body, 0);
	buf_put(&w->seen, body.data, body.len);
	status = phones_answer(w, p, &r, (const char *)body.data, &out);
	if (w->lose_changes && strcmp(r.method, "POST") == 0 &&
	    strncmp(r.path, "/v1/groups", 10) == 0) {
		w->lose_changes--;
		status = 0;
		buf_clear(&out);
	}
	messenger_on_response(p->crypt, status, (const char *)out.data, out.len, 0);
	buf_release(&body);
	buf_release(&out);
	return true;
}

/* ---- the gateway ---------------------------------------------------------- */

static void say(struct phones *w, struct phone *p, const struct wire *m)
{
	struct buf b = BUF_INIT;

	wire_encode(m, WIRE_CBOR, &b);
	buf_put(&w->seen, b.data, b.len);
	client_on_message(p->client, b.data, b.len);
	buf_release(&b);
}

static uint64_t inbox_end(const struct phones *w, uint64_t account)
{
	uint64_t n = 0;
	size_t i;

	for (i = 0; i < w->n_pieces; i++)
		if (w->pieces[i].to == account)
			n = w->pieces[i].n;
	return n;
}

static void on_hello(struct phones *w, struct phone *p, const struct wire *h)
{
	struct buf limits = BUF_INIT;
	struct wire m;

	wire_make_limits(&limits, NULL, 0);
	wire_start(&m, WIRE_WELCOME);
	wire_set(&m, W_ID, h->u[W_ID]);
	wire_put(&m, W_SESSION, "0123456789abcdef", 16);
	wire_set(&m, W_EPOCH, 1);
	wire_set(&m, W_N, inbox_end(w, p->account));
	wire_set(&m, W_RESUMED, wire_has(h, W_CURSOR));
	wire_set(&m, W_HEARTBEAT, 60);
	wire_set(&m, W_WINDOW, 256);
	wire_put(&m, W_LIMITS, limits.data, limits.len);
	wire_set(&m, W_TIME, 1);
	p->told = wire_u(h, W_CURSOR);
	if (!wire_has(h, W_CURSOR)) {
		wire_puts(&m, W_REASON, "new");
		wire_set(&m, W_CURSOR, 0);
	}
	say(w, p, &m);
	wire_start(&m, WIRE_CAUGHT_UP);
	wire_set(&m, W_N, 0);
	say(w, p, &m);
	buf_release(&limits);
}

static void refuse(struct phones *w, struct phone *p, const struct wire *s,
		   const struct wire_problem *problem)
{
	struct buf b = BUF_INIT;
	struct wire m;

	w->mismatches++;
	wire_make_problem(&b, problem);
	wire_start(&m, WIRE_ERROR);
	wire_put(&m, W_PROBLEM, b.data, b.len);
	wire_set(&m, W_ID, s->u[W_ID]);
	wire_set(&m, W_SEQ, s->u[W_SEQ]);
	say(w, p, &m);
	buf_release(&b);
}

/* Do the keys name exactly the listed devices that are there, but for the sender's own?
 * Else the sender is told, as the shard would. */
static bool keys_fit(struct phones *w, const struct wire *s, enum wire_field keys, uint64_t account,
		     struct phone *sender)
{
	struct wire_problem problem = {
		.type = "device-mismatch", .title = "t", .status = 409, .own = keys == W_OWN
	};
	uint32_t stale[DEVLIST_DEVICES_MAX];
	unsigned i, want = 0, n = 0, n_stale = 0;
	int at = phones_list_of(w, account);
	struct devlist l = { 0 };
	struct wire_iter it;
	struct wire_key key;
	bool known = at >= 0 && !devlist_decode(&l, w->lists[at].data, w->lists[at].len, NULL);

	for (i = 0; i < l.n; i++)
		want += (account != sender->account || l.devices[i].device != sender->device) &&
			!phones_removed(w, account, l.devices[i].device);
	wire_iter_init(&it, s, keys);
	while (wire_has(s, keys) && wire_iter_key(&it, &key)) {
		known = known && devlist_device(&l, key.device);
		if (phones_removed(w, account, key.device))
			stale[n_stale++] = key.device;
		else
			n++;
	}
	if (known && n == want && n_stale) {
		problem.type = "device-stale";
		problem.status = 410;
		problem.stale = (struct wire_numbers){ stale, n_stale };
	} else if (known && n == want) {
		return true;
	}
	refuse(w, sender, s, &problem);
	return false;
}

struct piece *phones_piece_for(struct phones *w, uint64_t to)
{
	struct piece *r;

	if (w->n_pieces == w->cap_pieces) {
		w->cap_pieces = w->cap_pieces ? 2 * w->cap_pieces : 64;
		w->pieces = xrealloc(w->pieces, w->cap_pieces * sizeof *w->pieces);
	}
	r = &w->pieces[w->n_pieces];
	memset(r, 0, sizeof *r);
	r->n = inbox_end(w, to) + 1;
	r->to = to;
	r->lamport = ++w->lamport;
	r->time_ms = w->lie_ms ? w->lie_ms : wall(&w->phone[0].clock);
	w->n_pieces++;
	return r;
}

/* Its lamport and time are those of all its copies, and of its ack. */
static const struct piece *first_copy(const struct phones *w, const struct phone *p, uint64_t seq)
{
	size_t i;

	for (i = 0; i < w->n_pieces; i++)
		if (w->pieces[i].from == p->account && w->pieces[i].device == p->device &&
		    w->pieces[i].seq == seq)
			return &w->pieces[i];
	return NULL;
}

static void append(struct phones *w, struct phone *p, const struct wire *s, uint64_t to,
		   enum wire_field keys, uint32_t list, uint32_t flags)
{
	const struct piece *first;
	struct piece *r;

	if (wire_u(s, W_SEEN) > w->lamport)
		w->lamport = wire_u(s, W_SEEN);
	r = phones_piece_for(w, to);
	first = first_copy(w, p, s->u[W_SEQ]);
	if (first) {
		r->lamport = first->lamport;
		r->time_ms = first->time_ms;
	}
	r->ttl = (uint32_t)wire_u(s, W_TTL);
	r->from = p->account;
	r->device = p->device;
	r->seq = s->u[W_SEQ];
	r->cls = (uint8_t)s->u[W_CLASS];
	r->list = list;
	r->flags = flags;
	memcpy(r->mid, s->b[W_MID].p, 16);
	if (wire_has(s, W_BODY))
		buf_put(&r->body, s->b[W_BODY].p, s->b[W_BODY].n);
	r->group = is_group_id(s->u[W_TO]) ? s->u[W_TO] : 0;
	r->pointer = r->group && to == w->full;
	if (wire_has(s, keys))
		buf_put(&r->keys, s->b[keys].p, s->b[keys].n);
}

static void on_send(struct phones *w, struct phone *p, const struct wire *s)
{
	const struct piece *first = first_copy(w, p, s->u[W_SEQ]);
	bool dup = first;
	struct wire m;
	size_t i;

	if (!dup && s->u[W_CLASS] && is_group_id(s->u[W_TO])) {
		if (!groupstate_role(&w->room, p->account) || s->u[W_GEPOCH] != w->room.epoch) {
			const struct wire_problem problem = {
				.type = groupstate_role(&w->room, p->account) ? "group-epoch" :
										"not-member",
				.title = "t",
				.status = 409,
			};

			refuse(w, p, s, &problem);
			return;
		}
		for (i = 0; i < w->room.n; i++)
			append(w, p, s, w->room.members[i], W_KEYS, 0,
			       w->room.members[i] == p->account);
	} else if (!dup && s->u[W_CLASS]) {
		if (!keys_fit(w, s, W_KEYS, s->u[W_TO], p) ||
		    (wire_has(s, W_OWN) && !keys_fit(w, s, W_OWN, p->account, p)))
			return;
		if (s->u[W_CLASS] == 4 && w->lose_keys)
			w->lose_keys--;
		else
			append(w, p, s, s->u[W_TO], W_KEYS, (uint32_t)wire_u(s, W_LIST), 0);
		if (s->u[W_CLASS] == 4 && w->spoil_keys) {
			w->spoil_keys--;
			w->pieces[w->n_pieces - 1].body.data[9] ^= 1;
		}
		if (wire_has(s, W_OWN) && (s->u[W_CLASS] == 1 || s->u[W_CLASS] == 3))
			append(w, p, s, p->account, W_OWN, (uint32_t)wire_u(s, W_OWNLIST), 1);
	}
	if (w->lose_acks) {
		w->lose_acks--;
		return;
	}
	wire_start(&m, WIRE_ACK);
	wire_set(&m, W_ID, s->u[W_ID]);
	wire_set(&m, W_SEQ, s->u[W_SEQ]);
	first = first_copy(w, p, s->u[W_SEQ]);
	wire_set(&m, W_LAMPORT, first ? first->lamport : ++w->lamport);
	wire_set(&m, W_STAMP, w->lamport);
	wire_set(&m, W_SHARD, 1);
	wire_set(&m, W_OFFSET, w->lamport);
	wire_set(&m, W_TIME, first ? first->time_ms : wall(&p->clock));
	if (dup)
		wire_set(&m, W_DUP, 1);
	say(w, p, &m);
}

static void pong(struct phones *w, struct phone *p, uint64_t id)
{
	struct wire m;

	wire_start(&m, WIRE_PONG);
	wire_set(&m, W_ID, id);
	say(w, p, &m);
}

/* The next record that this phone has not been told of. */
static bool deliver(struct phones *w, struct phone *p)
{
	struct buf key = BUF_INIT;
	struct wire m, s;
	struct wire_iter it;
	struct wire_key k;
	size_t i;

	for (i = 0; i < w->n_pieces; i++)
		if (w->pieces[i].to == p->account && w->pieces[i].n == p->told + 1)
			break;
	if (i == w->n_pieces)
		return false;
	p->told++;
	wire_start(&m, WIRE_DELIVER);
	wire_set(&m, W_N, w->pieces[i].n);
	wire_set(&m, W_FROM, w->pieces[i].from);
	wire_set(&m, W_DEV, w->pieces[i].device);
	wire_set(&m, W_SEQ, w->pieces[i].seq);
	wire_put(&m, W_MID, w->pieces[i].mid, 16);
	wire_set(&m, W_LAMPORT, w->pieces[i].lamport);
	wire_set(&m, W_STAMP, w->pieces[i].lamport);
	wire_set(&m, W_TIME, w->pieces[i].time_ms);
	if (w->pieces[i].ttl)
		wire_set(&m, W_TTL, w->pieces[i].ttl);
	wire_set(&m, W_CLASS, w->pieces[i].cls);
	wire_set(&m, W_FLAGS, w->pieces[i].flags);
	if (w->pieces[i].group)
		wire_set(&m, W_GROUP, w->pieces[i].group);
	else
		wire_set(&m, W_LIST, w->pieces[i].list);
	if (w->pieces[i].pointer) {
		wire_set(&m, W_FLAGS, w->pieces[i].flags | 32);
		wire_set(&m, W_OFFSET, i + 1);
	} else if (w->pieces[i].body.len)
		wire_put(&m, W_BODY, w->pieces[i].body.data, w->pieces[i].body.len);
	wire_start(&s, WIRE_SEND);
	wire_put(&s, W_KEYS, w->pieces[i].keys.data, w->pieces[i].keys.len);
	wire_iter_init(&it, &s, W_KEYS);
	while (wire_iter_key(&it, &k))
		if (k.device == p->device && key.len == 0)
			wire_make_key(&key, &k);
	if (key.len)
		wire_put(&m, W_KEY, key.data, key.len);
	say(w, p, &m);
	buf_release(&key);
	return true;
}

static bool serve(struct phones *w, struct phone *p)
{
	struct buf b = BUF_INIT;
	struct wire m;
	bool busy = false;

	if (client_has_connection(p->client) && (p->offline || client_wants_close(p->client))) {
		client_on_closed(p->client, 0);
		p->connected = false;
	}
	if (!p->offline && client_wants_dial(p->client)) {
		client_on_connect(p->client);
		p->connected = true;
		busy = true;
	}
	while (p->connected && (buf_clear(&b), client_next_message(p->client, &b))) {
		busy = true;
		buf_put(&w->seen, b.data, b.len);
		AZ(wire_decode(&m, WIRE_CBOR, WIRE_CLIENT, b.data, b.len, NULL, NULL));
		if (m.u[W_T] == WIRE_HELLO)
			on_hello(w, p, &m);
		else if (m.u[W_T] == WIRE_SEND)
			on_send(w, p, &m);
		else if (m.u[W_T] == WIRE_PING)
			pong(w, p, m.u[W_ID]);
	}
	buf_release(&b);
	if (p->connected && client_state(p->client) == CLIENT_LIVE)
		while (deliver(w, p))
			busy = true;
	return busy;
}

void phones_run(struct phones *w)
{
	unsigned i, rounds = 0, quiet = 0;

	/* What one round asked for is seen by the next. */
	while (quiet < 2) {
		bool busy = false;

		AN(rounds++ < 1000);
		for (i = 0; i < w->n; i++) {
			struct phone *p = &w->phone[i];

			if (!p->client)
				continue;
			messenger_poll(p->crypt);
			busy |= call(w, p);
			busy |= serve(w, p);
		}
		quiet = busy ? 0 : quiet + 1;
	}
}

void phones_pass(struct phones *w, uint64_t ms)
{
	unsigned i;

	w->now_us += ms * 1000;
	for (i = 0; i < w->n; i++)
		if (w->phone[i].client)
			client_tick(w->phone[i].client);
	phones_run(w);
}
