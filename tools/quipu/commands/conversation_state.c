/* mute, pin, archive, label and read: what the user's devices share of a conversation.  It
 * counts here at once, and there when both were connected. */
#include "tools/quipu/commands/conversation_state.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "client/messenger/account_state.h"
#include "tools/quipu/duration.h"
#include "tools/quipu/view.h"

#include <stdlib.h>
#include <string.h>

#define LABEL_MAX (CRDT_KEY_MAX - 8)

/* ---- what there is --------------------------------------------------------------------- */

static bool is_set(const struct crdt *shared, enum crdt_state state, struct span key)
{
	const struct crdt_entry *en = crdt_find(shared, state, key);

	return en && en->value.n;
}

/* The labels of a conversation, one by one: *i is 0 at first. */
static bool next_label(const struct crdt *shared, uint64_t peer, size_t *i, struct span *label)
{
	uint8_t key[8];

	put_be64(key, peer);
	for (*i = *i ? *i : crdt_first(shared, CRDT_LABEL); *i < shared->n; ++*i) {
		const struct crdt_entry *en = shared->entries[*i];

		if (en->state != CRDT_LABEL)
			break;
		if (en->removed || en->key.n <= 8 || memcmp(en->key.p, key, 8) != 0)
			continue;
		*label = span_of(en->key.p + 8, en->key.n - 8);
		/* One that was added on two devices is there twice. */
		while (*i < shared->n && shared->entries[*i]->state == CRDT_LABEL &&
		       shared->entries[*i]->key.n == en->key.n &&
		       memcmp(shared->entries[*i]->key.p, en->key.p, en->key.n) == 0)
			++*i;
		return true;
	}
	return false;
}

void marks_of(struct marks *m, const struct crdt *shared, uint64_t peer)
{
	const struct crdt_entry *en;
	uint8_t key[8];
	struct span of = crdt_conversation(key, peer), label;
	size_t i = 0;

	memset(m, 0, sizeof *m);
	m->pinned = is_set(shared, CRDT_PIN, of);
	m->archived = is_set(shared, CRDT_ARCHIVE, of);
	en = crdt_find(shared, CRDT_MUTE, of);
	if (en && en->value.n == 8 && get_be64(en->value.p) > clock_wall_ms(&clock_real))
		m->muted_ms = get_be64(en->value.p);
	en = crdt_find(shared, CRDT_READ, of);
	m->read = en ? en->number : 0;
	en = crdt_find(shared, CRDT_TIMER, of);
	m->timer_s = en && en->value.n == 4 ? get_be32(en->value.p) : 0;
	while (next_label(shared, peer, &i, &label)) {
		buf_puts(&m->labels, m->labels.len ? " #" : "#");
		plain_printable(&m->labels, label.p, label.n, false);
	}
	buf_u8(&m->labels, 0);
	m->labels.len--;
}

void marks_json(json_t *o, const struct marks *m, const struct crdt *shared, uint64_t peer)
{
	json_t *labels = json_array();
	struct span label;
	size_t i = 0;

	while (next_label(shared, peer, &i, &label))
		json_array_append_new(labels, json_stringn((const char *)label.p, label.n));
	json_object_set_new(o, "pinned", json_boolean(m->pinned));
	json_object_set_new(o, "archived", json_boolean(m->archived));
	json_object_set_new(o, "muted", json_boolean(m->muted_ms));
	if (m->muted_ms && m->muted_ms != MUTED_FOR_EVER)
		json_object_set_new(o, "muted_until", json_integer((json_int_t)m->muted_ms));
	json_object_set_new(o, "labels", labels);
	json_object_set_new(o, "timer", json_integer(m->timer_s));
}

static void add(struct buf *b, const char *text)
{
	buf_printf(b, "%s%s", b->len ? ", " : "", text);
}

void marks_text(struct buf *b, const struct marks *m)
{
	char at[24], time[32];

	if (m->pinned)
		add(b, "pinned");
	if (m->archived)
		add(b, "archived");
	if (m->muted_ms)
		add(b, "muted");
	if (m->muted_ms && m->muted_ms != MUTED_FOR_EVER) {
		view_time(at, m->muted_ms);
		buf_printf(b, " until %s", at);
	}
	if (m->timer_s) {
		duration_text(time, m->timer_s);
		add(b, "vanishing after ");
		buf_puts(b, time);
	}
	if (m->labels.len)
		buf_printf(b, "%s%s", b->len ? " " : "", (const char *)m->labels.data);
	buf_u8(b, 0);
	b->len--;
}

bool marks_unread(const struct marks *m, const struct book *b, const struct msg *msg)
{
	return !msg->mine && msg->cls == CLASS_MESSAGE && !msg->deleted && msg->lamport > m->read &&
	       !book_told(b, msg->mid);
}

/* ---- how far it was read --------------------------------------------------------------- */

void reading_tell(struct reading *r)
{
	struct crdt change;
	uint8_t key[8];

	if (r->seen <= r->told)
		return;
	r->told = r->seen;
	crdt_init(&change);
	crdt_raise(&change, CRDT_READ, crdt_conversation(key, r->peer), r->seen);
	/* A full outbox: the next message says it too. */
	crypt_share(r->app->crypt, &change, NULL);
	crdt_release(&change);
}

static void on_timer(uv_timer_t *t)
{
	struct reading *r = t->data;

	reading_tell(r);
	app_kick(r->app);
}

void reading_open(struct reading *r, struct app *a, uint64_t peer)
{
	struct marks m;

	marks_of(&m, crypt_shared(a->crypt), peer);
	buf_release(&m.labels);
	r->app = a;
	r->peer = peer;
	r->seen = r->told = m.read;
	AZ(uv_timer_init(&a->loop, &r->timer));
	r->timer.data = r;
}

void reading_saw(struct reading *r, const struct msg *m)
{
	if (m->mine || m->peer != r->peer || m->lamport <= r->seen)
		return;
	r->seen = m->lamport;
	if (!uv_is_active((uv_handle_t *)&r->timer))
		uv_timer_start(&r->timer, on_timer, 1000, 0);
}

/* ---- the commands ---------------------------------------------------------------------- */

struct marking {
	struct app app;
	struct crdt change;
	uint64_t peer;
	uint8_t key[CRDT_KEY_MAX];
	const char *done; /* said in place of the marks */
};

/* Who is not connected tells it later: nothing is to be waited for. */
static void on_event(struct app *a, const struct client_event *ev)
{
	if (client_outbox_len(a->client) == 0 ||
	    (ev->type == CLIENT_EV_STATE && ev->state == CLIENT_IDLE))
		app_leave(a, APP_OK);
}

static int open_marking(struct marking *m, const struct options *o, const char *who)
{
	struct err e;
	int rv = app_open(&m->app, o, on_event, m);

	if (rv)
		return rv;
	crdt_init(&m->change);
	m->done = NULL;
	if (profile_contact(&m->app.profile, who, &m->peer, &e))
		m->app.status = app_fail(o, "not-found", "%s", e.msg);
	return APP_OK;
}

static void show(struct marking *m)
{
	const struct crdt *shared = crypt_shared(m->app.crypt);
	const char *name = profile_who(&m->app.profile, m->peer);
	struct buf b = BUF_INIT;
	struct marks is;
	json_t *o;

	marks_of(&is, shared, m->peer);
	if (m->app.opt->json) {
		o = json_pack("{s:s,s:o,s:s}", "event", "marks", "account", view_id(m->peer),
			      "name", name);
		marks_json(o, &is, shared, m->peer);
		view_print_json(stdout, o);
	} else if (!m->app.opt->quiet) {
		marks_text(&b, &is);
		printf("%s: %s\n", name,
		       m->done ? m->done :
		       b.len   ? (const char *)b.data :
				 "no marks");
		fflush(stdout);
	}
	buf_release(&b);
	buf_release(&is.labels);
}

static int finish(struct marking *m)
{
	struct app *a = &m->app;
	struct err e;

	if (a->status == APP_OK && crypt_share(a->crypt, &m->change, &e))
		a->status = app_fail(a->opt, "share", "%s", e.msg);
	if (a->status == APP_OK)
		show(m);
	if (a->status == APP_OK && client_outbox_len(a->client))
		app_run(a);
	crdt_release(&m->change);
	app_close(a);
	return a->status;
}

static int write_mark(const struct options *o, const char *who, enum crdt_state state,
		      struct span value)
{
	struct marking m;
	int rv = open_marking(&m, o, who);

	if (rv)
		return rv;
	crdt_write(&m.change, state, crdt_conversation(m.key, m.peer), value);
	return finish(&m);
}

int cmd_mute(const struct options *o, int argc, char **argv)
{
	uint64_t s, until = MUTED_FOR_EVER;
	uint8_t value[8];
	bool off = argc == 3 && strcmp(argv[2], "off") == 0;

	if (argc != 2 && argc != 3)
		return app_usage("mute takes WHO, and how long: 8h, 2d ...; or off");
	if (argc == 3 && !off) {
		if (!duration_parse(argv[2], &s))
			return app_usage("\"%s\": 30m, 8h, 2d, 1w or off are expected", argv[2]);
		until = clock_wall_ms(&clock_real) + s * 1000;
	}
	put_be64(value, until);
	return write_mark(o, argv[1], CRDT_MUTE, span_of(value, off ? 0 : sizeof value));
}

static int on_off(const struct options *o, int argc, char **argv, enum crdt_state state)
{
	bool off = argc == 3 && strcmp(argv[2], "off") == 0;

	if (argc != 2 && !off)
		return app_usage("%s takes WHO, or WHO off", argv[0]);
	return write_mark(o, argv[1], state, span_of("\1", off ? 0 : 1));
}

int cmd_pin(const struct options *o, int argc, char **argv)
{
	return on_off(o, argc, argv, CRDT_PIN);
}

int cmd_archive(const struct options *o, int argc, char **argv)
{
	return on_off(o, argc, argv, CRDT_ARCHIVE);
}

int cmd_label(const struct options *o, int argc, char **argv)
{
	bool off = argc == 4 && strcmp(argv[3], "off") == 0;
	struct marking m;
	struct span key;
	int rv;

	if (argc < 2 || argc > 4 || (argc == 4 && !off))
		return app_usage("label takes WHO and one label, and off to take it away");
	if (argc > 2 && (!*argv[2] || strlen(argv[2]) > LABEL_MAX))
		return app_usage("a label has 1 to %d bytes", LABEL_MAX);
	rv = open_marking(&m, o, argv[1]);
	if (rv)
		return rv;
	if (argc > 2) {
		crdt_conversation(m.key, m.peer);
		memcpy(m.key + 8, argv[2], strlen(argv[2]));
		key = span_of(m.key, 8 + strlen(argv[2]));
		if (off)
			crdt_remove(&m.change, CRDT_LABEL, key, crypt_shared(m.app.crypt));
		else if (!crdt_has(crypt_shared(m.app.crypt), CRDT_LABEL, key))
			crdt_add(&m.change, CRDT_LABEL, key);
	}
	return finish(&m);
}

/* Its newest message; 0: there is none. */
static int newest(struct marking *m, uint64_t *lamport)
{
	struct book b;
	struct err e;
	size_t i;
	int rv;

	book_init(&b, m->app.vault);
	rv = book_load(&b, &m->app.profile, &e);
	for (*lamport = i = 0; i < b.n; i++)
		if (b.msg[i]->peer == m->peer && b.msg[i]->lamport > *lamport)
			*lamport = b.msg[i]->lamport;
	book_release(&b);
	return rv ? app_fail(m->app.opt, "store", "%s", e.msg) : APP_OK;
}

int cmd_read(const struct options *o, int argc, char **argv)
{
	struct marking m;
	uint64_t lamport;
	int rv;

	if (argc != 2)
		return app_usage("read takes WHO");
	rv = open_marking(&m, o, argv[1]);
	if (rv)
		return rv;
	m.done = "all is read";
	if (!m.app.status)
		m.app.status = newest(&m, &lamport);
	if (!m.app.status && lamport)
		crdt_raise(&m.change, CRDT_READ, crdt_conversation(m.key, m.peer), lamport);
	return finish(&m);
}
