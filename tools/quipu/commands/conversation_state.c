/* `quipu mute`, `pin`, `archive`, `label` and `read`. A change takes effect locally at once and
 * reaches the user's other devices through the outbox. */
#include "tools/quipu/commands/conversation_state.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "client/messenger/account_state.h"
#include "tools/quipu/duration.h"
#include "tools/quipu/view.h"

#include <stdlib.h>
#include <string.h>

#define LABEL_MAX (CRDT_KEY_MAX - 8)

/* ---- Reading the state ------------------------------------------------------------------- */

static bool is_set(const struct crdt *account_state, enum crdt_table state, struct span key)
{
	const struct crdt_entry *entry = crdt_find(account_state, state, key);

	return entry && entry->value.n;
}

/* Iterates over a conversation's labels. Start with *i = 0. Returns false at the end. */
static bool next_label(const struct crdt *account_state, uint64_t peer, size_t *i,
		       struct span *label)
{
	uint8_t key[8];

	put_be64(key, peer);
	for (*i = *i ? *i : crdt_first(account_state, CRDT_LABEL); *i < account_state->n; ++*i) {
		const struct crdt_entry *entry = account_state->entries[*i];

		if (entry->table != CRDT_LABEL)
			break;
		if (entry->removed || entry->key.n <= 8 || memcmp(entry->key.p, key, 8) != 0)
			continue;
		*label = span_of(entry->key.p + 8, entry->key.n - 8);
		/* Skip duplicates: a label that two devices added has two entries. */
		while (*i < account_state->n && account_state->entries[*i]->table == CRDT_LABEL &&
		       account_state->entries[*i]->key.n == entry->key.n &&
		       memcmp(account_state->entries[*i]->key.p, entry->key.p, entry->key.n) == 0)
			++*i;
		return true;
	}
	return false;
}

void conversation_state_get(struct conversation_state *m, const struct crdt *account_state,
			    uint64_t peer)
{
	const struct crdt_entry *entry;
	uint8_t key[8];
	struct span conversation = crdt_conversation_key(key, peer), label;
	size_t i = 0;

	memset(m, 0, sizeof *m);
	m->pinned = is_set(account_state, CRDT_PIN, conversation);
	m->archived = is_set(account_state, CRDT_ARCHIVE, conversation);
	entry = crdt_find(account_state, CRDT_MUTE, conversation);
	if (entry && entry->value.n == 8 && get_be64(entry->value.p) > clock_wall_ms(&clock_real))
		m->muted_until_ms = get_be64(entry->value.p);
	entry = crdt_find(account_state, CRDT_READ, conversation);
	m->read_lamport = entry ? entry->number : 0;
	entry = crdt_find(account_state, CRDT_TIMER, conversation);
	m->timer_s = entry && entry->value.n == 4 ? get_be32(entry->value.p) : 0;
	while (next_label(account_state, peer, &i, &label)) {
		buf_puts(&m->labels, m->labels.len ? " #" : "#");
		plain_printable(&m->labels, label.p, label.n, false);
	}
	buf_u8(&m->labels, 0);
	m->labels.len--;
}

void conversation_state_to_json(json_t *o, const struct conversation_state *m,
				const struct crdt *account_state, uint64_t peer)
{
	json_t *labels = json_array();
	struct span label;
	size_t i = 0;

	while (next_label(account_state, peer, &i, &label))
		json_array_append_new(labels, json_stringn((const char *)label.p, label.n));
	json_object_set_new(o, "pinned", json_boolean(m->pinned));
	json_object_set_new(o, "archived", json_boolean(m->archived));
	json_object_set_new(o, "muted", json_boolean(m->muted_until_ms));
	if (m->muted_until_ms && m->muted_until_ms != MUTED_FOREVER)
		json_object_set_new(o, "muted_until", json_integer((json_int_t)m->muted_until_ms));
	json_object_set_new(o, "labels", labels);
	json_object_set_new(o, "timer", json_integer(m->timer_s));
}

static void append_item(struct buf *b, const char *text)
{
	buf_printf(b, "%s%s", b->len ? ", " : "", text);
}

void conversation_state_format(struct buf *b, const struct conversation_state *m)
{
	char at[24], time[32];

	if (m->pinned)
		append_item(b, "pinned");
	if (m->archived)
		append_item(b, "archived");
	if (m->muted_until_ms)
		append_item(b, "muted");
	if (m->muted_until_ms && m->muted_until_ms != MUTED_FOREVER) {
		view_time(at, m->muted_until_ms);
		buf_printf(b, " until %s", at);
	}
	if (m->timer_s) {
		duration_format(time, m->timer_s);
		append_item(b, "messages disappear after ");
		buf_puts(b, time);
	}
	if (m->labels.len)
		buf_printf(b, "%s%s", b->len ? " " : "", (const char *)m->labels.data);
	buf_u8(b, 0);
	b->len--;
}

bool conversation_state_is_unread(const struct conversation_state *m, const struct history *b,
				  const struct msg *msg)
{
	return !msg->outgoing && msg->cls == CLASS_MESSAGE && !msg->deleted &&
	       msg->lamport > m->read_lamport && !history_read_receipt_sent(b, msg->mid);
}

/* ---- Read position ----------------------------------------------------------------------- */

void read_marker_flush(struct read_marker *r)
{
	struct crdt change;
	uint8_t key[8];

	if (r->seen <= r->sent)
		return;
	r->sent = r->seen;
	crdt_init(&change);
	crdt_raise(&change, CRDT_READ, crdt_conversation_key(key, r->peer), r->seen);
	/* If the outbox is full, a later update covers this position too. */
	account_state_update(r->app->messenger, &change, NULL);
	crdt_release(&change);
}

static void on_timer(uv_timer_t *t)
{
	struct read_marker *r = t->data;

	read_marker_flush(r);
	app_kick(r->app);
}

void read_marker_open(struct read_marker *r, struct app *a, uint64_t peer)
{
	struct conversation_state m;

	conversation_state_get(&m, account_state_get(a->messenger), peer);
	buf_release(&m.labels);
	r->app = a;
	r->peer = peer;
	r->seen = r->sent = m.read_lamport;
	AZ(uv_timer_init(&a->loop, &r->timer));
	r->timer.data = r;
}

void read_marker_advance(struct read_marker *r, const struct msg *m)
{
	if (m->outgoing || m->peer != r->peer || m->lamport <= r->seen)
		return;
	r->seen = m->lamport;
	if (!uv_is_active((uv_handle_t *)&r->timer))
		uv_timer_start(&r->timer, on_timer, 1000, 0);
}

/* ---- Commands ---------------------------------------------------------------------------- */

struct state_command {
	struct app app;
	struct crdt change;
	uint64_t peer;
	uint8_t key[CRDT_KEY_MAX];
	const char *confirmation; /* printed instead of the state, unless NULL */
};

/* Exits once the change is sent. When offline, exits at once and leaves it in the outbox. */
static void on_event(struct app *a, const struct client_event *ev)
{
	if (client_outbox_len(a->client) == 0 ||
	    (ev->type == CLIENT_EV_STATE && ev->state == CLIENT_IDLE))
		app_stop(a, APP_OK);
}

static int open_command(struct state_command *m, const struct options *o, const char *chat)
{
	struct err e;
	int rv = app_open(&m->app, o, on_event, m);

	if (rv)
		return rv;
	crdt_init(&m->change);
	m->confirmation = NULL;
	if (profile_resolve_contact(&m->app.profile, chat, &m->peer, &e))
		m->app.status = app_fail(o, "not-found", "%s", e.msg);
	return APP_OK;
}

static void show_state(struct state_command *m)
{
	const struct crdt *account_state = account_state_get(m->app.messenger);
	const char *name = profile_display_name(&m->app.profile, m->peer);
	struct buf b = BUF_INIT;
	struct conversation_state state;
	json_t *o;

	conversation_state_get(&state, account_state, m->peer);
	if (m->app.opt->json) {
		o = json_pack("{s:s,s:o,s:s}", "event", "conversation-state", "account",
			      view_id(m->peer), "name", name);
		conversation_state_to_json(o, &state, account_state, m->peer);
		view_print_json(stdout, o);
	} else if (!m->app.opt->quiet) {
		conversation_state_format(&b, &state);
		printf("%s: %s\n", name,
		       m->confirmation ? m->confirmation :
		       b.len	       ? (const char *)b.data :
					 "not pinned, muted, archived or labeled");
		fflush(stdout);
	}
	buf_release(&b);
	buf_release(&state.labels);
}

static int apply_and_close(struct state_command *m)
{
	struct app *a = &m->app;
	struct err e;

	if (a->status == APP_OK && account_state_update(a->messenger, &m->change, &e))
		a->status = app_fail(a->opt, "share", "%s", e.msg);
	if (a->status == APP_OK)
		show_state(m);
	if (a->status == APP_OK && client_outbox_len(a->client))
		app_run(a);
	crdt_release(&m->change);
	app_close(a);
	return a->status;
}

static int write_state(const struct options *o, const char *chat, enum crdt_table state,
		       struct span value)
{
	struct state_command m;
	int rv = open_command(&m, o, chat);

	if (rv)
		return rv;
	crdt_write(&m.change, state, crdt_conversation_key(m.key, m.peer), value);
	return apply_and_close(&m);
}

int cmd_mute(const struct options *o, int argc, char **argv)
{
	uint64_t s, until = MUTED_FOREVER;
	uint8_t value[8];
	bool off = argc == 3 && strcmp(argv[2], "off") == 0;

	if (argc == 3 && !off) {
		if (!duration_parse(argv[2], &s))
			return cli_usage_error(
				"invalid duration \"%s\": expected a value such as 30m, 8h, "
				"2d or 1w, or off",
				argv[2]);
		until = clock_wall_ms(&clock_real) + s * 1000;
	}
	put_be64(value, until);
	return write_state(o, argv[1], CRDT_MUTE, span_of(value, off ? 0 : sizeof value));
}

static int set_flag(const struct options *o, int argc, char **argv, enum crdt_table state)
{
	bool off = argc == 3 && strcmp(argv[2], "off") == 0;

	if (argc != 2 && !off)
		return cli_usage_error("usage: quipu %s CHAT [off]", argv[0]);
	return write_state(o, argv[1], state, span_of("\1", off ? 0 : 1));
}

int cmd_pin(const struct options *o, int argc, char **argv)
{
	return set_flag(o, argc, argv, CRDT_PIN);
}

int cmd_archive(const struct options *o, int argc, char **argv)
{
	return set_flag(o, argc, argv, CRDT_ARCHIVE);
}

int cmd_label(const struct options *o, int argc, char **argv)
{
	bool off = argc == 4 && strcmp(argv[3], "off") == 0;
	struct state_command m;
	struct span key;
	int rv;

	if (argc == 4 && !off)
		return cli_usage_error("usage: quipu label CHAT [LABEL [off]]");
	if (argc > 2 && (!*argv[2] || strlen(argv[2]) > LABEL_MAX))
		return cli_usage_error("a label must be 1 to %d bytes long", LABEL_MAX);
	rv = open_command(&m, o, argv[1]);
	if (rv)
		return rv;
	if (argc > 2) {
		crdt_conversation_key(m.key, m.peer);
		memcpy(m.key + 8, argv[2], strlen(argv[2]));
		key = span_of(m.key, 8 + strlen(argv[2]));
		if (off)
			crdt_remove(&m.change, CRDT_LABEL, key, account_state_get(m.app.messenger));
		else if (!crdt_has(account_state_get(m.app.messenger), CRDT_LABEL, key))
			crdt_add(&m.change, CRDT_LABEL, key);
	}
	return apply_and_close(&m);
}

/* Stores the Lamport timestamp of the conversation's newest message, or 0, in *lamport. */
static int find_newest_lamport(struct state_command *m, uint64_t *lamport)
{
	struct history b;
	struct err e;
	size_t i;
	int rv;

	history_init(&b, m->app.vault);
	rv = history_load(&b, &m->app.profile, &e);
	for (*lamport = i = 0; i < b.n; i++)
		if (b.msg[i]->peer == m->peer && b.msg[i]->lamport > *lamport)
			*lamport = b.msg[i]->lamport;
	history_release(&b);
	return rv ? app_fail(m->app.opt, "store", "%s", e.msg) : APP_OK;
}

int cmd_read(const struct options *o, int argc, char **argv)
{
	struct state_command m;
	uint64_t lamport;
	int rv;

	(void)argc;
	rv = open_command(&m, o, argv[1]);
	if (rv)
		return rv;
	m.confirmation = "marked as read";
	if (!m.app.status)
		m.app.status = find_newest_lamport(&m, &lamport);
	if (!m.app.status && lamport)
		crdt_raise(&m.change, CRDT_READ, crdt_conversation_key(m.key, m.peer), lamport);
	return apply_and_close(&m);
}
