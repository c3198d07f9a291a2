/* The devices and the mock gateway of the session manager fixture (see sessions_fixture.h). The
 * REST endpoints are in sessions_server.c. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/proto/wire.h"
#include "tests/lib/sessions_fixture_impl.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static uint64_t fixture_mono_us(struct clock *c)
{
	return ((struct test_device *)c)->fixture->now_us;
}

static uint64_t fixture_wall_ms(struct clock *c)
{
	const struct test_device *p = (struct test_device *)c;

	return 1800000000000ull + p->fixture->now_us / 1000 + p->clock_ahead_ms;
}

/* ---- application callbacks ------------------------------------------------ */

static void on_client_event(void *arg, const struct delivery_event *ev)
{
	struct test_device *p = arg;
	struct content c;

	if (ev->type == DELIVERY_EV_SETTLED) {
		p->settled++;
		if (ev->settled->outcome == CLIENT_REJECTED) {
			p->rejected++;
			snprintf(p->problem, sizeof p->problem, "%s", ev->settled->problem);
		}
	}
	if (ev->type == DELIVERY_EV_STATE && ev->state == DELIVERY_LIVE)
		sessions_caught_up(p->sessions);
	if (ev->type != DELIVERY_EV_RECORD)
		return;
	if (ev->record->cls == 7) { /* server event */
		sessions_on_group_notice(p->sessions, ev->record->group, ev->record->body.data,
					 ev->record->body.len);
		return;
	}
	if (ev->record->form == CLIENT_UNREADABLE) {
		buf_puts(&p->received, "?\n");
		return;
	}
	AN(ev->record->form == CLIENT_ENCRYPTED);
	if (content_decode(&c, ev->record->body.data, ev->record->body.len, NULL))
		buf_puts(&p->received, "!\n");
	else if (c.kind == CONTENT_RESEND)
		buf_puts(&p->received, "resent\n");
	else if (c.kind == CONTENT_TEXT) {
		buf_put(&p->received, c.text.data, c.text.len);
		buf_puts(&p->received, "\n");
	}
}

static void on_sessions_event(void *arg, const struct sessions_event *ev)
{
	struct test_device *p = arg;

	p->identity_events += ev->type == SESSIONS_EV_IDENTITY;
	p->device_list_events += ev->type == SESSIONS_EV_DEVICES;
	p->alarms += ev->type == SESSIONS_EV_ALARM;
	if (ev->type == SESSIONS_EV_ALARM)
		snprintf(p->alarm, sizeof p->alarm, "%s", ev->reason);
	p->withdrawn += ev->type == SESSIONS_EV_WITHDRAWN;
	p->conflicts += ev->type == SESSIONS_EV_GROUP_CONFLICT;
	p->rows_restored += ev->type == SESSIONS_EV_ROW_RESTORED;
	p->rows_lost += ev->type == SESSIONS_EV_ROW_LOST;
	p->unreadable += ev->type == SESSIONS_EV_UNREADABLE;
	p->keys_missed += ev->type == SESSIONS_EV_UNREADABLE && strstr(ev->reason, "sender key");
	p->group_changes_done += ev->type == SESSIONS_EV_GROUP_DONE;
	if (ev->type == SESSIONS_EV_GROUP_REJECTED)
		snprintf(p->group_reject_reason, sizeof p->group_reject_reason, "%s", ev->reason);
}

const char *received_text(struct test_device *p)
{
	buf_u8(&p->received, 0);
	p->received.len--;
	return (const char *)p->received.data;
}

/* ---- devices -------------------------------------------------------------- */

void fixture_open_device(struct sessions_fixture *f, unsigned i)
{
	struct test_device *p = &f->devices[i];
	struct sessions_config x = {
		.account = p->account,
		.device = p->device,
		.vault = p->vault,
		.store = &p->mem.store,
		.clock = &p->clock,
		.rand = &p->rand,
		.event = on_sessions_event,
		.arg = p,
	};
	struct delivery_config c = {
		.account = p->account,
		.device = p->device,
		.token = "token",
		.agent = "test/1",
		.message_mode = true,
		.clock = &p->clock,
		.rand = &p->rand,
		.store = &p->mem.store,
		.event = on_client_event,
		.arg = p,
	};
	struct err e;

	if (sessions_open(&p->sessions, &x, &e))
		fprintf(stderr, "%s\n", e.msg);
	c.cipher = sessions_cipher(p->sessions);
	AZ(delivery_open(&p->client, &c, &e));
	sessions_attach(p->sessions, p->client);
	p->connected = p->response.in_transit = false;
}

void fixture_crash_device(struct sessions_fixture *f, unsigned i, size_t survive)
{
	struct test_device *p = &f->devices[i];

	delivery_free(p->client);
	sessions_free(p->sessions);
	store_mem_crash(&p->mem, survive);
	fixture_open_device(f, i);
}

void sessions_fixture_init(struct sessions_fixture *f, unsigned n, uint64_t seed)
{
	unsigned i;

	memset(f, 0, sizeof *f);
	f->now_us = 1000000;
	f->n = n;
	keylog_model_init(&f->key_log, 1);
	for (i = 0; i < n; i++) {
		struct test_device *p = &f->devices[i];

		p->fixture = f;
		p->clock.mono_us = fixture_mono_us;
		p->clock.wall_ms = fixture_wall_ms;
		p->account = 0x100 + i;
		p->device = 1;
		rand_seeded(&p->rand, seed * 100 + i);
		p->vault = vault_new(&p->rand);
		store_mem_init(&p->mem);
		fixture_open_device(f, i);
	}
}

void sessions_fixture_release(struct sessions_fixture *f)
{
	unsigned i;

	for (i = 0; i < f->n; i++) {
		struct test_device *p = &f->devices[i];

		delivery_free(p->client);
		sessions_free(p->sessions);
		vault_free(p->vault);
		store_mem_release(&p->mem);
		buf_release(&p->received);
		buf_release(&p->response.body);
		buf_release(&f->lists[i]);
	}
	for (size_t k = 0; k < f->n_records; k++) {
		buf_release(&f->records[k].body);
		buf_release(&f->records[k].keys);
	}
	free(f->records);
	keylog_model_release(&f->key_log);
	buf_release(&f->traffic);
	buf_release(&f->changes);
}

void fixture_link_device(struct sessions_fixture *f, unsigned i, unsigned primary)
{
	struct test_device *a = &f->devices[primary], *b = &f->devices[i];
	struct sessions_config cfg = { .account = a->account,
				       .vault = b->vault,
				       .store = &b->mem.store,
				       .clock = &b->clock,
				       .rand = &b->rand };
	uint8_t proof[64];
	struct sessions_peer_info own_account;
	struct linking_grant g;
	struct device_identity id;
	unsigned k;

	AN(i > primary); /* device lists are stored at the index of the account's first device */
	delivery_free(b->client);
	sessions_free(b->sessions);
	store_mem_release(&b->mem);
	store_mem_init(&b->mem);
	if (b->account != a->account)
		b->device = 0;
	b->account = a->account;
	for (k = 0; k < f->n; k++)
		if (f->devices[k].account == a->account && f->devices[k].device > cfg.device)
			cfg.device = f->devices[k].device;
	b->device = ++cfg.device;
	memset(&f->prekey_pools[i], 0, sizeof f->prekey_pools[i]);
	identity_generate(&id, SUITES_ALL, &b->rand);
	sessions_get_peer(a->sessions, a->account, &own_account);
	devlist_prove(proof, a->account, own_account.aik, id.auth.public, &id.ik);
	AZ(sessions_add_device(a->sessions, b->device, id.ik.public, id.auth.public, proof, NULL));
	AN(sessions_make_grant(a->sessions, id.ik.public, &g));
	AZ(sessions_import_identity(&cfg, &id, &g, NULL, NULL));
	b->ik = id.ik;
	identity_release(&id);
	fixture_open_device(f, i);
	fixture_advance_ms(f, 1000);
}

void fixture_remove_device(struct sessions_fixture *f, unsigned i)
{
	f->devices[i].removed = f->devices[i].offline = true;
}

void fixture_send_text(struct sessions_fixture *f, unsigned from, unsigned to, const char *text)
{
	struct content c = { .kind = CONTENT_TEXT, .text = bytes_text(text) };
	uint64_t seq;

	AZ(sessions_send(f->devices[from].sessions, f->devices[to].account, &c, 0, &seq, NULL));
}

void fixture_change_group(struct sessions_fixture *f, unsigned from, uint64_t group,
			  enum groupchange_action action, unsigned members)
{
	uint64_t accounts[FIXTURE_DEVICES_MAX];
	struct sessions_group_request request = { .action = action, .accounts = accounts };
	unsigned i;

	for (i = 0; i < f->n; i++)
		if (members >> i & 1)
			accounts[request.n++] = f->devices[i].account;
	AZ(sessions_group_change(f->devices[from].sessions, group, &request, NULL));
}

void fixture_create_group(struct sessions_fixture *f, unsigned from, unsigned members)
{
	static const uint8_t nonce[SHA256_LEN];

	f->group = sessions_new_group_id(f->devices[from].sessions, nonce);
	fixture_change_group(f, from, f->group, GROUPCHANGE_CREATE, members);
}

void fixture_send_group_text(struct sessions_fixture *f, unsigned from, uint64_t group,
			     const char *text)
{
	struct content c = { .kind = CONTENT_TEXT, .text = bytes_text(text) };
	uint64_t seq;

	AZ(sessions_send(f->devices[from].sessions, group, &c, 0, &seq, NULL));
}

/* ---- REST requests -------------------------------------------------------- */

static bool handle_next_request(struct sessions_fixture *f, struct test_device *p)
{
	struct buf body = BUF_INIT;
	struct client_request r;

	if (p->offline || p->response.in_transit || !sessions_next_request(p->sessions, &r))
		return false;
	buf_put(&body, r.body, r.body_len);
	buf_u8(&body, 0);
	buf_put(&f->traffic, body.data, body.len);
	buf_clear(&p->response.body);
	p->response.status = mock_server_handle_request(f, p, &r, (const char *)body.data,
							&p->response.body);
	p->response.in_transit = true;
	if (f->drop_change_responses && strcmp(r.method, "POST") == 0 &&
	    strncmp(r.path, "/v1/groups", 10) == 0) {
		f->drop_change_responses--;
		p->response.status = 0;
		buf_clear(&p->response.body);
	}
	buf_release(&body);
	return true;
}

static void deliver_response(struct test_device *p)
{
	p->response.in_transit = false;
	sessions_on_response(p->sessions, 1, p->response.status,
			     (const char *)p->response.body.data, p->response.body.len, 0);
}

void fixture_deliver_response(struct sessions_fixture *f, unsigned i)
{
	if (f->devices[i].response.in_transit)
		deliver_response(&f->devices[i]);
	fixture_run(f);
}

static bool serve_rest_request(struct sessions_fixture *f, struct test_device *p)
{
	bool handled = handle_next_request(f, p);

	if (!p->response.in_transit || p->delay_responses)
		return handled;
	deliver_response(p);
	return true;
}

/* ---- mock gateway --------------------------------------------------------- */

static void send_frame(struct sessions_fixture *f, struct test_device *p, const struct wire *m)
{
	struct buf b = BUF_INIT;

	wire_encode(m, WIRE_CBOR, &b);
	buf_put(&f->traffic, b.data, b.len);
	delivery_on_message(p->client, b.data, b.len);
	buf_release(&b);
}

static uint64_t inbox_end(const struct sessions_fixture *f, uint64_t account)
{
	uint64_t n = 0;
	size_t i;

	for (i = 0; i < f->n_records; i++)
		if (f->records[i].to == account)
			n = f->records[i].n;
	return n;
}

static uint32_t cluster_epoch(const struct sessions_fixture *f, const struct test_device *p)
{
	return (p->key_log ? p->key_log : &f->key_log)->epoch;
}

static void on_hello(struct sessions_fixture *f, struct test_device *p, const struct wire *h)
{
	struct buf limits = BUF_INIT;
	struct wire m;

	wire_make_limits(&limits, NULL, 0);
	wire_start(&m, WIRE_WELCOME);
	wire_set(&m, W_ID, h->u[W_ID]);
	wire_put(&m, W_SESSION, "0123456789abcdef", 16);
	wire_set(&m, W_EPOCH, cluster_epoch(f, p));
	wire_set(&m, W_N, inbox_end(f, p->account));
	wire_set(&m, W_RESUMED, wire_has(h, W_CURSOR));
	wire_set(&m, W_HEARTBEAT, 60);
	wire_set(&m, W_WINDOW, 256);
	wire_put(&m, W_LIMITS, limits.data, limits.len);
	wire_set(&m, W_TIME, fixture_wall_ms(&p->clock));
	p->delivered_n = wire_u(h, W_CURSOR);
	if (!wire_has(h, W_CURSOR)) {
		wire_puts(&m, W_REASON, "new");
		wire_set(&m, W_CURSOR, 0);
	}
	send_frame(f, p, &m);
	wire_start(&m, WIRE_CAUGHT_UP);
	wire_set(&m, W_N, 0);
	if (!p->never_caught_up)
		send_frame(f, p, &m);
	buf_release(&limits);
}

static void reject_send(struct sessions_fixture *f, struct test_device *p, const struct wire *s,
			const struct wire_problem *problem)
{
	struct buf b = BUF_INIT;
	struct wire m;

	f->rejected_sends++;
	wire_make_problem(&b, problem);
	wire_start(&m, WIRE_ERROR);
	wire_put(&m, W_PROBLEM, b.data, b.len);
	wire_set(&m, W_ID, s->u[W_ID]);
	wire_set(&m, W_SEQ, s->u[W_SEQ]);
	send_frame(f, p, &m);
	buf_release(&b);
}

/* Returns true if the send has keys for exactly the account's listed devices, apart from removed
 * devices and the sending device. Otherwise rejects the send as the real server would. */
static bool check_recipient_keys(struct sessions_fixture *f, const struct wire *s,
				 enum wire_field keys, uint64_t account, struct test_device *sender)
{
	struct wire_problem problem = {
		.type = "device-mismatch", .title = "t", .status = 409, .own = keys == W_OWN
	};
	uint32_t stale[DEVLIST_DEVICES_MAX];
	unsigned i, want = 0, n = 0, n_stale = 0;
	int list_index = mock_server_list_index(f, account);
	struct devlist l = { 0 };
	struct wire_iter it;
	struct wire_key key;
	bool known = list_index >= 0 &&
		     !devlist_decode(&l, f->lists[list_index].data, f->lists[list_index].len, NULL);

	for (i = 0; i < l.n; i++)
		want += (account != sender->account || l.devices[i].device != sender->device) &&
			!mock_server_device_removed(f, account, l.devices[i].device);
	wire_iter_init(&it, s, keys);
	while (wire_has(s, keys) && wire_iter_key(&it, &key)) {
		known = known && devlist_device(&l, key.device);
		if (mock_server_device_removed(f, account, key.device))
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
	reject_send(f, sender, s, &problem);
	return false;
}

struct inbox_record *mock_server_append_record(struct sessions_fixture *f, uint64_t to)
{
	struct inbox_record *r;

	if (f->n_records == f->cap_records) {
		f->cap_records = f->cap_records ? 2 * f->cap_records : 64;
		f->records = xrealloc(f->records, f->cap_records * sizeof *f->records);
	}
	r = &f->records[f->n_records];
	memset(r, 0, sizeof *r);
	r->n = inbox_end(f, to) + 1;
	r->to = to;
	r->lamport = ++f->lamport;
	r->time_ms = f->false_time_ms ? f->false_time_ms : fixture_wall_ms(&f->devices[0].clock);
	f->n_records++;
	return r;
}

/* Returns the first inbox record of a send, or NULL. All other copies and the ack use the
 * timestamps of that record. */
static const struct inbox_record *first_copy(const struct sessions_fixture *f,
					     const struct test_device *p, uint64_t seq)
{
	size_t i;

	for (i = 0; i < f->n_records; i++)
		if (f->records[i].from == p->account && f->records[i].device == p->device &&
		    f->records[i].seq == seq)
			return &f->records[i];
	return NULL;
}

static void append_send(struct sessions_fixture *f, struct test_device *p, const struct wire *s,
			uint64_t to, enum wire_field keys, uint32_t list, uint32_t flags)
{
	const struct inbox_record *first;
	struct inbox_record *r;

	if (wire_u(s, W_SEEN) > f->lamport)
		f->lamport = wire_u(s, W_SEEN);
	r = mock_server_append_record(f, to);
	first = first_copy(f, p, s->u[W_SEQ]);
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
	r->pointer = r->group && to == f->full_mailbox_account;
	if (wire_has(s, keys))
		buf_put(&r->keys, s->b[keys].p, s->b[keys].n);
}

static void on_send(struct sessions_fixture *f, struct test_device *p, const struct wire *s)
{
	const struct inbox_record *first = first_copy(f, p, s->u[W_SEQ]);
	bool dup = first;
	struct wire m;
	size_t i;

	if (s->u[W_CLASS] == 4 && s->u[W_TO] == f->unacknowledged_keys_to)
		return;
	if (!dup && s->u[W_CLASS] && is_group_id(s->u[W_TO])) {
		if (!groupstate_role(&f->group_state, p->account) ||
		    s->u[W_GEPOCH] != f->group_state.epoch) {
			const struct wire_problem problem = {
				.type = groupstate_role(&f->group_state, p->account) ?
						"group-epoch" :
						"not-member",
				.title = "t",
				.status = 409,
			};

			reject_send(f, p, s, &problem);
			return;
		}
		for (i = 0; i < f->group_state.n; i++)
			append_send(f, p, s, f->group_state.members[i], W_KEYS, 0,
				    f->group_state.members[i] == p->account);
	} else if (!dup && s->u[W_CLASS]) {
		if (!check_recipient_keys(f, s, W_KEYS, s->u[W_TO], p) ||
		    (wire_has(s, W_OWN) && !check_recipient_keys(f, s, W_OWN, p->account, p)))
			return;
		if (s->u[W_CLASS] == 4 && f->drop_sender_keys)
			f->drop_sender_keys--;
		else
			append_send(f, p, s, s->u[W_TO], W_KEYS, (uint32_t)wire_u(s, W_LIST), 0);
		if (s->u[W_CLASS] == 4 && f->corrupt_sender_keys) {
			f->corrupt_sender_keys--;
			f->records[f->n_records - 1].body.data[9] ^= 1;
		}
		if (wire_has(s, W_OWN) && (s->u[W_CLASS] == 1 || s->u[W_CLASS] == 3))
			append_send(f, p, s, p->account, W_OWN, (uint32_t)wire_u(s, W_OWNLIST), 1);
	}
	if (f->drop_acks) {
		f->drop_acks--;
		return;
	}
	wire_start(&m, WIRE_ACK);
	wire_set(&m, W_ID, s->u[W_ID]);
	wire_set(&m, W_SEQ, s->u[W_SEQ]);
	first = first_copy(f, p, s->u[W_SEQ]);
	wire_set(&m, W_LAMPORT, first ? first->lamport : ++f->lamport);
	wire_set(&m, W_STAMP, f->lamport);
	wire_set(&m, W_SHARD, 1);
	wire_set(&m, W_OFFSET, f->lamport);
	wire_set(&m, W_TIME, first ? first->time_ms : fixture_wall_ms(&p->clock));
	if (dup)
		wire_set(&m, W_DUP, 1);
	send_frame(f, p, &m);
}

static void send_pong(struct sessions_fixture *f, struct test_device *p, uint64_t id)
{
	struct wire m;

	wire_start(&m, WIRE_PONG);
	wire_set(&m, W_ID, id);
	send_frame(f, p, &m);
}

/* Delivers the device's next inbox record. Returns false if there is none. */
static bool deliver_next(struct sessions_fixture *f, struct test_device *p)
{
	struct buf key = BUF_INIT;
	struct wire m, s;
	struct wire_iter it;
	struct wire_key k;
	size_t i;

	for (i = 0; i < f->n_records; i++)
		if (f->records[i].to == p->account && f->records[i].n == p->delivered_n + 1)
			break;
	if (i == f->n_records)
		return false;
	p->delivered_n++;
	wire_start(&m, WIRE_DELIVER);
	wire_set(&m, W_N, f->records[i].n);
	wire_set(&m, W_FROM, f->records[i].from);
	wire_set(&m, W_DEV, f->records[i].device);
	wire_set(&m, W_SEQ, f->records[i].seq);
	wire_put(&m, W_MID, f->records[i].mid, 16);
	wire_set(&m, W_LAMPORT, f->records[i].lamport);
	wire_set(&m, W_STAMP, f->records[i].lamport);
	wire_set(&m, W_TIME, f->records[i].time_ms);
	if (f->records[i].ttl)
		wire_set(&m, W_TTL, f->records[i].ttl);
	wire_set(&m, W_CLASS, f->records[i].cls);
	wire_set(&m, W_FLAGS, f->records[i].flags | f->record_flags);
	if (f->records[i].group)
		wire_set(&m, W_GROUP, f->records[i].group);
	else
		wire_set(&m, W_LIST, f->records[i].list);
	if (f->records[i].pointer) {
		wire_set(&m, W_FLAGS, f->records[i].flags | 32);
		wire_set(&m, W_OFFSET, i + 1);
		wire_put(&m, W_BODY, f->records[i].body.data + f->records[i].body.len - SIGN_LEN,
			 SIGN_LEN);
	} else if (f->records[i].body.len)
		wire_put(&m, W_BODY, f->records[i].body.data, f->records[i].body.len);
	wire_start(&s, WIRE_SEND);
	wire_put(&s, W_KEYS, f->records[i].keys.data, f->records[i].keys.len);
	wire_iter_init(&it, &s, W_KEYS);
	while (wire_iter_key(&it, &k))
		if (k.device == p->device && key.len == 0)
			wire_make_key(&key, &k);
	if (key.len)
		wire_put(&m, W_KEY, key.data, key.len);
	send_frame(f, p, &m);
	buf_release(&key);
	return true;
}

static bool serve_connection(struct sessions_fixture *f, struct test_device *p)
{
	struct buf b = BUF_INIT;
	struct wire m;
	bool busy = false;
	bool restored = delivery_state(p->client) >= DELIVERY_CATCHUP &&
			delivery_epoch(p->client) != cluster_epoch(f, p);

	if (delivery_has_connection(p->client) &&
	    (p->offline || restored || delivery_wants_close(p->client))) {
		delivery_on_closed(p->client, 0);
		p->connected = false;
	}
	if (!p->offline && delivery_wants_dial(p->client)) {
		delivery_on_connect(p->client);
		p->connected = true;
		busy = true;
	}
	while (p->connected && (buf_clear(&b), delivery_next_message(p->client, &b))) {
		busy = true;
		buf_put(&f->traffic, b.data, b.len);
		AZ(wire_decode(&m, WIRE_CBOR, WIRE_CLIENT, b.data, b.len, NULL, NULL));
		if (m.u[W_T] == WIRE_HELLO)
			on_hello(f, p, &m);
		else if (m.u[W_T] == WIRE_SEND)
			on_send(f, p, &m);
		else if (m.u[W_T] == WIRE_PING)
			send_pong(f, p, m.u[W_ID]);
	}
	buf_release(&b);
	if (p->connected && (delivery_state(p->client) == DELIVERY_LIVE ||
			     delivery_state(p->client) == DELIVERY_CATCHUP))
		while (deliver_next(f, p))
			busy = true;
	return busy;
}

void fixture_run(struct sessions_fixture *f)
{
	unsigned i, rounds = 0, idle_rounds = 0;

	/* Wait for two idle rounds, because work queued in one round only shows in the next. */
	while (idle_rounds < 2) {
		bool busy = false;

		AN(rounds++ < 1000);
		for (i = 0; i < f->n; i++) {
			struct test_device *p = &f->devices[i];

			if (!p->client)
				continue;
			sessions_poll(p->sessions);
			busy |= serve_rest_request(f, p);
			busy |= serve_connection(f, p);
		}
		idle_rounds = busy ? 0 : idle_rounds + 1;
	}
}

void fixture_advance_ms(struct sessions_fixture *f, uint64_t ms)
{
	unsigned i;

	f->now_us += ms * 1000;
	for (i = 0; i < f->n; i++)
		if (f->devices[i].client)
			delivery_tick(f->devices[i].client);
	fixture_run(f);
}
