/* `quipu mute`, `pin`, `archive`, `label` and `read`. A change takes effect locally at once and
 * reaches the user's other devices through the outbox. */
#include "tools/quipu/commands/conversation_state.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/proto/message_class.h"
#include "client/messenger/account_state.h"
#include "tools/quipu/duration.h"
#include "tools/quipu/view.h"

#include <stdlib.h>
#include <string.h>

#define LABEL_MAX (CRDT_KEY_MAX - 8)

/* ---- Reading the state ------------------------------------------------------------------- */

static bool is_set(const struct crdt *account_state, enum crdt_table table, struct span key)
{
	const struct crdt_entry *entry = crdt_find(account_state, table, key);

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

void conversation_state_get(struct conversation_state *state, const struct crdt *account_state,
			    uint64_t peer)
{
	const struct crdt_entry *entry;
	uint8_t key[8];
	struct span conversation = crdt_conversation_key(key, peer), label;
	size_t i = 0;

	memset(state, 0, sizeof *state);
	state->pinned = is_set(account_state, CRDT_PIN, conversation);
	state->archived = is_set(account_state, CRDT_ARCHIVE, conversation);
	entry = crdt_find(account_state, CRDT_MUTE, conversation);
	if (entry && entry->value.n == 8 && get_be64(entry->value.p) > clock_wall_ms(&clock_real))
		state->muted_until_ms = get_be64(entry->value.p);
	entry = crdt_find(account_state, CRDT_READ, conversation);
	state->read_lamport = entry ? entry->number : 0;
	entry = crdt_find(account_state, CRDT_TIMER, conversation);
	state->timer_s = entry && entry->value.n == 4 ? get_be32(entry->value.p) : 0;
	while (next_label(account_state, peer, &i, &label)) {
		buf_puts(&state->labels, state->labels.len ? " #" : "#");
		plain_printable(&state->labels, label.p, label.n, false);
	}
	buf_u8(&state->labels, 0);
	state->labels.len--;
}

void conversation_state_to_json(json_t *o, const struct conversation_state *state,
				const struct crdt *account_state, uint64_t peer)
{
	json_t *labels = json_array();
	struct span label;
	size_t i = 0;

	while (next_label(account_state, peer, &i, &label))
		json_array_append_new(labels, json_stringn((const char *)label.p, label.n));
	json_object_set_new(o, "pinned", json_boolean(state->pinned));
	json_object_set_new(o, "archived", json_boolean(state->archived));
	json_object_set_new(o, "muted", json_boolean(state->muted_until_ms));
	if (state->muted_until_ms && state->muted_until_ms != MUTED_FOREVER)
		json_object_set_new(o, "muted_until",
				    json_integer((json_int_t)state->muted_until_ms));
	json_object_set_new(o, "labels", labels);
	json_object_set_new(o, "timer", json_integer(state->timer_s));
}

static void append_item(struct buf *b, const char *text)
{
	buf_printf(b, "%s%s", b->len ? ", " : "", text);
}

void conversation_state_format(struct buf *b, const struct conversation_state *state)
{
	char at[24], time[32];

	if (state->pinned)
		append_item(b, "pinned");
	if (state->archived)
		append_item(b, "archived");
	if (state->muted_until_ms)
		append_item(b, "muted");
	if (state->muted_until_ms && state->muted_until_ms != MUTED_FOREVER) {
		view_time(at, state->muted_until_ms);
		buf_printf(b, " until %s", at);
	}
	if (state->timer_s) {
		duration_format(time, state->timer_s);
		append_item(b, "messages disappear after ");
		buf_puts(b, time);
	}
	if (state->labels.len)
		buf_printf(b, "%s%s", b->len ? " " : "", (const char *)state->labels.data);
	buf_u8(b, 0);
	b->len--;
}

bool conversation_state_is_unread(const struct conversation_state *state,
				  const struct history *history, const struct msg *msg)
{
	return !msg->outgoing && msg->cls == CLASS_MESSAGE && !msg->deleted &&
	       msg->lamport > state->read_lamport && !history_read_receipt_sent(history, msg->mid);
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
	struct conversation_state state;

	conversation_state_get(&state, account_state_get(a->messenger), peer);
	buf_release(&state.labels);
	r->app = a;
	r->peer = peer;
	r->seen = r->sent = state.read_lamport;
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

static int open_command(struct state_command *cmd, const struct options *o, const char *chat)
{
	struct err e;
	int rv = app_open(&cmd->app, o, on_event, cmd);

	if (rv)
		return rv;
	crdt_init(&cmd->change);
	cmd->confirmation = NULL;
	if (profile_resolve_contact(&cmd->app.profile, chat, &cmd->peer, &e))
		cmd->app.status = app_fail(o, "not-found", "%s", e.msg);
	return APP_OK;
}

static void show_state(struct state_command *cmd)
{
	const struct crdt *account_state = account_state_get(cmd->app.messenger);
	const char *name = profile_display_name(&cmd->app.profile, cmd->peer);
	struct buf b = BUF_INIT;
	struct conversation_state state;
	json_t *o;

	conversation_state_get(&state, account_state, cmd->peer);
	if (cmd->app.opt->json) {
		o = json_pack("{s:s,s:o,s:s}", "event", "conversation-state", "account",
			      view_id(cmd->peer), "name", name);
		conversation_state_to_json(o, &state, account_state, cmd->peer);
		view_print_json(stdout, o);
	} else if (!cmd->app.opt->quiet) {
		conversation_state_format(&b, &state);
		printf("%s: %s\n", name,
		       cmd->confirmation ? cmd->confirmation :
		       b.len		 ? (const char *)b.data :
					   "not pinned, muted, archived or labeled");
		fflush(stdout);
	}
	buf_release(&b);
	buf_release(&state.labels);
}

static int apply_and_close(struct state_command *cmd)
{
	struct app *a = &cmd->app;
	struct err e;

	if (a->status == APP_OK && account_state_update(a->messenger, &cmd->change, &e))
		a->status = app_fail(a->opt, "share", "%s", e.msg);
	if (a->status == APP_OK)
		show_state(cmd);
	if (a->status == APP_OK && client_outbox_len(a->client))
		app_run(a);
	crdt_release(&cmd->change);
	app_close(a);
	return a->status;
}

static int write_state(const struct options *o, const char *chat, enum crdt_table table,
		       struct span value)
{
	struct state_command cmd;
	int rv = open_command(&cmd, o, chat);

	if (rv)
		return rv;
	crdt_write(&cmd.change, table, crdt_conversation_key(cmd.key, cmd.peer), value);
	return apply_and_close(&cmd);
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

static int set_flag(const struct options *o, int argc, char **argv, enum crdt_table table)
{
	bool off = argc == 3 && strcmp(argv[2], "off") == 0;

	if (argc != 2 && !off)
		return cli_usage_error("usage: quipu %s CHAT [off]", argv[0]);
	return write_state(o, argv[1], table, span_of("\1", off ? 0 : 1));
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
	struct state_command cmd;
	struct span key;
	int rv;

	if (argc == 4 && !off)
		return cli_usage_error("usage: quipu label CHAT [LABEL [off]]");
	if (argc > 2 && (!*argv[2] || strlen(argv[2]) > LABEL_MAX))
		return cli_usage_error("a label must be 1 to %d bytes long", LABEL_MAX);
	rv = open_command(&cmd, o, argv[1]);
	if (rv)
		return rv;
	if (argc > 2) {
		crdt_conversation_key(cmd.key, cmd.peer);
		memcpy(cmd.key + 8, argv[2], strlen(argv[2]));
		key = span_of(cmd.key, 8 + strlen(argv[2]));
		if (off)
			crdt_remove(&cmd.change, CRDT_LABEL, key,
				    account_state_get(cmd.app.messenger));
		else if (!crdt_has(account_state_get(cmd.app.messenger), CRDT_LABEL, key))
			crdt_add(&cmd.change, CRDT_LABEL, key);
	}
	return apply_and_close(&cmd);
}

/* Stores the Lamport timestamp of the conversation's newest message, or 0, in *lamport. */
static int find_newest_lamport(struct state_command *cmd, uint64_t *lamport)
{
	struct history history;
	struct err e;
	size_t i;
	int rv;

	history_init(&history, cmd->app.vault);
	rv = history_load(&history, &cmd->app.profile, &e);
	for (*lamport = i = 0; i < history.n; i++)
		if (history.msg[i]->peer == cmd->peer && history.msg[i]->lamport > *lamport)
			*lamport = history.msg[i]->lamport;
	history_release(&history);
	return rv ? app_fail(cmd->app.opt, "store", "%s", e.msg) : APP_OK;
}

int cmd_read(const struct options *o, int argc, char **argv)
{
	struct state_command cmd;
	uint64_t lamport;
	int rv;

	(void)argc;
	rv = open_command(&cmd, o, argv[1]);
	if (rv)
		return rv;
	cmd.confirmation = "marked as read";
	if (!cmd.app.status)
		cmd.app.status = find_newest_lamport(&cmd, &lamport);
	if (!cmd.app.status && lamport)
		crdt_raise(&cmd.change, CRDT_READ, crdt_conversation_key(cmd.key, cmd.peer),
			   lamport);
	return apply_and_close(&cmd);
}
