/* `quipu poll`, `share` and `open`: the kinds of messages in client/quipu_kinds.h. */
#include "client/quipu_kinds.h"
#include "tools/quipu/app/compose.h"
#include "tools/quipu/app/messages.h"
#include "tools/quipu/commands/commands.h"

#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

/* Opens the device, and finds the newest message that is `wanted` and that --message allows. */
static int find_message(struct app *a, const char *chat, const char *what,
			bool (*wanted)(const struct quipu_message *m), uint64_t *conversation,
			uint64_t *id)
{
	struct messages it = { 0 };
	const struct quipu_message *m;
	int rv = app_open_chat(a, chat, conversation);

	*id = 0;
	if (rv)
		return rv;
	it.query.conversation = *conversation;
	while ((m = messages_next(a, &it)) &&
	       !(wanted(m) && messages_id_matches(m, a->opt.message)))
		;
	*id = m ? m->id : 0;
	rv = messages_end(&it);
	if (rv || *id)
		return rv;
	return app_fail(a, "not-found",
			"no such %s on this device; `quipu history --sync` fetches new messages",
			what);
}

/* ---- Polls ------------------------------------------------------------------------------- */

bool is_unrejected_poll(const struct quipu_message *m)
{
	return m->poll && m->delivery != QUIPU_DELIVERY_REJECTED;
}

static bool is_own_poll(const struct quipu_message *m)
{
	return is_unrejected_poll(m) && m->delivery != QUIPU_DELIVERY_INCOMING;
}

int cmd_poll_create(struct app *a, char **argv)
{
	const struct quipu_draft draft = { .text = argv[1] };
	struct quipu_sent sent;
	struct quipu_error e;
	uint64_t to;
	size_t n = 0;
	int rv = app_open_chat(a, argv[0], &to);

	if (rv)
		return rv;
	while (argv[2 + n])
		n++;
	if (quipu_send_poll(a->q, to, &draft, (const char *const *)argv + 2, n, a->opt.multiple,
			    &sent, &e))
		return app_report(a, &e);
	return await_outcome(a, to, sent.id, false);
}

bool poll_add_choices(uint32_t *choices, const char *text)
{
	for (char *end; *(text += strspn(text, " ")); text = end) {
		long number = strtol(text, &end, 10);

		if (number < 1 || number > QUIPU_OPTIONS_MAX)
			return false;
		*choices |= 1u << (number - 1);
	}
	return true;
}

int cmd_poll_vote(struct app *a, char **argv)
{
	uint64_t conversation, poll;
	struct quipu_sent sent;
	struct quipu_error e;
	uint32_t choices = 0;
	int rv;

	for (char **word = argv + 1; *word; word++)
		if (!**word || !poll_add_choices(&choices, *word))
			return cli_usage_error("expected the numbers of options, from 1 to %d",
					       QUIPU_OPTIONS_MAX);
	rv = find_message(a, argv[0], "poll", is_unrejected_poll, &conversation, &poll);
	if (rv)
		return rv;
	if (quipu_vote(a->q, poll, choices, &sent, &e))
		return app_report(a, &e);
	return await_outcome(a, conversation, sent.id, false);
}

int cmd_poll_close(struct app *a, char **argv)
{
	uint64_t conversation, poll;
	struct quipu_sent sent;
	struct quipu_error e;
	int rv = find_message(a, argv[0], "poll of yours", is_own_poll, &conversation, &poll);

	if (rv)
		return rv;
	if (quipu_close_poll(a->q, poll, &sent, &e))
		return app_report(a, &e);
	return await_outcome(a, conversation, sent.id, false);
}

/* ---- Locations and cards ----------------------------------------------------------------- */

static bool parse_location(const char *text, struct quipu_location *location)
{
	uint64_t accuracy = 0;
	char *end;

	location->latitude = strtod(text, &end);
	if (end == text || *end != ',')
		return false;
	text = end + 1;
	location->longitude = strtod(text, &end);
	if (end == text ||
	    (*end && (*end != ',' || cli_parse_number(end + 1, 0, UINT32_MAX, &accuracy, NULL))))
		return false;
	location->accuracy_m = (uint32_t)accuracy;
	return true;
}

/* Sends a location or, if that is NULL, a card with the number argv[1]. */
static int send_with_text(struct app *a, char **argv, const struct quipu_location *location)
{
	struct quipu_draft draft = { 0 };
	struct quipu_sent sent;
	struct quipu_error e;
	uint64_t to;
	char *text;
	int rv = app_open_chat(a, argv[0], &to);

	if (rv)
		return rv;
	draft.text = text = compose_join(argv + 2);
	rv = location ? quipu_send_location(a->q, to, &draft, location, &sent, &e) :
			quipu_send_card(a->q, to, &draft, argv[1], &sent, &e);
	free(text);
	return rv ? app_report(a, &e) : await_outcome(a, to, sent.id, false);
}

int cmd_location(struct app *a, char **argv)
{
	struct quipu_location location;

	if (!parse_location(argv[1], &location))
		return cli_usage_error("expected a position such as 48.8583,2.2944");
	return send_with_text(a, argv, &location);
}

int cmd_card(struct app *a, char **argv)
{
	return send_with_text(a, argv, NULL);
}

/* ---- View-once media --------------------------------------------------------------------- */

static bool is_unopened(const struct quipu_message *m)
{
	return m->view_once && m->view_once->state == QUIPU_VIEW_UNOPENED &&
	       m->delivery == QUIPU_DELIVERY_INCOMING;
}

static bool write_output(void *arg, const void *data, size_t size)
{
	return fwrite(data, 1, size, arg) == size && fflush(arg) == 0;
}

int cmd_open(struct app *a, char **argv)
{
	uint64_t conversation, message;
	struct quipu_op op;
	struct stat st;
	int rv;

	if (a->opt.json || fstat(STDOUT_FILENO, &st) ||
	    !(S_ISFIFO(st.st_mode) || S_ISSOCK(st.st_mode)))
		return cli_usage_error("pipe the output into a viewer or a player, without --json");
	rv = find_message(a, argv[0], "unopened view-once message", is_unopened, &conversation,
			  &message);
	if (rv)
		return rv;
	op = app_op(a);
	quipu_open_once(a->q, message, write_output, stdout, &op);
	rv = app_wait(a, &op);
	/* The viewer waits for the end of its input, and need not wait for the server too. */
	if (!rv && !freopen("/dev/null", "w", stdout))
		rv = app_fail(a, "file", "cannot close the standard output");
	return rv ? rv : app_try_sync(a);
}
