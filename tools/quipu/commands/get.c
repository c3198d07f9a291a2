/* `quipu get`: lists and downloads attachments. An attachment is selected by its number in the
 * list, or by the object ID that --json prints. Listing works offline.
 * `quipu storage` shows and removes the copies on this device. */
#include "base/codec/hex.h"
#include "client/quipu_attachments.h"
#include "tools/lib/table.h"
#include "tools/quipu/app/messages.h"
#include "tools/quipu/app/view.h"
#include "tools/quipu/commands/commands.h"

#include <inttypes.h>
#include <string.h>
#include <sys/stat.h>

#define HEADINGS "number when from name size type state"
#define TABLE_CELLS_MAX 6000 /* a longer list is printed as several tables */

static void add_rows(struct app *a, struct table *t, const struct quipu_message *m)
{
	if (t->n > TABLE_CELLS_MAX) {
		table_print(t, stdout);
		table_init(t, HEADINGS);
	}
	for (size_t i = 0; i < m->n_attachments; i++) {
		const struct quipu_attachment *f = &m->attachments[i];

		table_cell(t, "%" PRIu64, f->id);
		table_cell(t, "%s", view_time(m->time_ms));
		table_cell(t, "%s", view_name(a, m->author));
		table_cell(t, "%s", *f->name ? view_safe(f->name) : "file");
		table_cell(t, "%s", view_size(f->size));
		table_cell(t, "%s", view_safe(f->media_type));
		table_cell(t, "%s", quipu_attachment_state_name(f->state));
	}
}

static int list_attachments(struct app *a, uint64_t conversation)
{
	struct messages it = { .query = { .conversation = conversation,
					  .flags = QUIPU_QUERY_ATTACHMENTS | QUIPU_QUERY_OLDEST } };
	const struct quipu_message *m;
	struct table t;

	if (a->opt.json)
		return messages_print(a, it.query, 0, NULL);
	table_init(&t, HEADINGS);
	while ((m = messages_next(a, &it)))
		add_rows(a, &t, m);
	table_print(&t, stdout);
	return messages_end(&it);
}

/* Fifteen digits at most, because sixteen are an account ID. */
static bool parse_number(const char *text, uint64_t *number)
{
	return strlen(text) < 16 && cli_parse_number(text, 0, UINT64_MAX, number, NULL) == 0;
}

static bool is_selector(const char *text)
{
	uint8_t object[16];
	uint64_t number;

	return parse_number(text, &number) || hex_decode(object, sizeof object, text);
}

/* Sets *number to the attachment with this object ID, or to 0. */
static int find_object(struct app *a, const char *hex, uint64_t *number)
{
	struct messages it = { .query.flags = QUIPU_QUERY_ATTACHMENTS | QUIPU_QUERY_OLDEST };
	const struct quipu_message *m;
	uint8_t object[16];

	*number = 0;
	hex_decode(object, sizeof object, hex);
	while (!*number && (m = messages_next(a, &it)))
		for (size_t i = 0; i < m->n_attachments; i++)
			if (memcmp(m->attachments[i].object, object, sizeof object) == 0)
				*number = m->attachments[i].id;
	return messages_end(&it);
}

static int download(struct app *a, const struct quipu_attachment *f)
{
	const char *directory = a->opt.output ? a->opt.output : ".";
	struct quipu_op op = app_op(a);
	char *path = NULL;
	int rv;

	/* Create the last path component only. The download reports an unusable directory. */
	mkdir(directory, 0777);
	quipu_download(a->q, f->id, directory, &path, &op);
	rv = app_await(a, &op);
	if (rv)
		app_notice(a, "download incomplete; run the same command to resume");
	else if (op.error.code == QUIPU_ERR_STOPPED)
		rv = app_report(a, &op.error);
	else if (op.error.code)
		rv = app_fail(a, op.error.name, "file %" PRIu64 ": %s", f->id, op.error.message);
	else if (a->opt.json)
		view_event("file", "{s:I,s:o,s:I}", "number", (json_int_t)f->id, "path",
			   view_string(path), "size", (json_int_t)f->size);
	else if (!a->opt.quiet)
		puts(view_safe(path));
	quipu_free(path);
	return rv;
}

static int select_and_download(struct app *a, const char *selector)
{
	struct quipu_message *m = NULL;
	struct quipu_error e;
	uint64_t number;
	int rv = parse_number(selector, &number) ? APP_OK : find_object(a, selector, &number);

	if (rv)
		return rv;
	rv = quipu_get_attachment_message(a->q, number, &m, &e);
	if (rv == QUIPU_ERR_NOT_FOUND)
		return app_fail(a, "not-found",
				"no such attachment %s; run `quipu get` to list attachments",
				selector);
	if (rv)
		return app_report(a, &e);
	for (size_t i = 0; i < m->n_attachments; i++)
		if (m->attachments[i].id == number)
			rv = download(a, &m->attachments[i]);
	quipu_free(m);
	return rv;
}

int cmd_get(struct app *a, char **argv)
{
	bool listing = !argv[0] || (!argv[1] && !is_selector(argv[0]));
	uint64_t conversation;
	int rv;

	for (char **word = argv; !listing && *word; word++)
		if (!is_selector(*word))
			return cli_usage_error("expected one CHAT, or attachment numbers");
	rv = app_open_chat(a, listing ? argv[0] : NULL, &conversation);
	if (rv)
		return rv;
	if (listing)
		return list_attachments(a, conversation);
	for (; *argv && !a->status; argv++) {
		int status = select_and_download(a, *argv);

		rv = status ? status : rv;
	}
	return rv ? rv : *argv ? a->status : APP_OK;
}

static void print_usage_json(const struct quipu_usage *usage)
{
	for (size_t i = 0; i < usage->n_conversations; i++) {
		const struct quipu_conversation_usage *c = &usage->conversations[i];

		view_event("usage", "{s:o,s:I,s:I}", "conversation", view_id(c->conversation),
			   "files", (json_int_t)c->files, "bytes", (json_int_t)c->bytes);
	}
	for (size_t i = 0; i < usage->n_largest; i++) {
		const struct quipu_stored_file *f = &usage->largest[i];

		view_event("stored", "{s:o,s:I,s:o,s:I}", "conversation", view_id(f->conversation),
			   "number", (json_int_t)f->attachment->id, "name",
			   view_string(f->attachment->name), "size",
			   (json_int_t)f->attachment->size);
	}
}

static void print_usage_tables(struct app *a, const struct quipu_usage *usage)
{
	struct table t;

	table_init(&t, "chat files size");
	for (size_t i = 0; i < usage->n_conversations; i++) {
		table_cell(&t, "%s", view_name(a, usage->conversations[i].conversation));
		table_cell(&t, "%" PRIu64, usage->conversations[i].files);
		table_cell(&t, "%s", view_size(usage->conversations[i].bytes));
	}
	table_print(&t, stdout);
	putchar('\n');
	table_init(&t, "number chat name size");
	for (size_t i = 0; i < usage->n_largest; i++) {
		const struct quipu_attachment *f = usage->largest[i].attachment;

		table_cell(&t, "%" PRIu64, f->id);
		table_cell(&t, "%s", view_name(a, usage->largest[i].conversation));
		table_cell(&t, "%s", *f->name ? view_safe(f->name) : "file");
		table_cell(&t, "%s", view_size(f->size));
	}
	table_print(&t, stdout);
}

int cmd_storage(struct app *a, char **argv)
{
	struct quipu_usage *usage;
	struct quipu_error e;
	uint64_t conversation;
	int rv = app_open_chat(a, argv[0], &conversation);

	if (rv)
		return rv;
	if (quipu_get_usage(a->q, conversation, &usage, &e))
		return app_report(a, &e);
	if (a->opt.json)
		print_usage_json(usage);
	else if (usage->n_conversations)
		print_usage_tables(a, usage);
	else
		app_notice(a, "no attachments are stored on this device");
	quipu_free(usage);
	return APP_OK;
}

int cmd_storage_remove(struct app *a, char **argv)
{
	uint64_t conversation, number = 0, freed;
	struct quipu_error e;
	int rv = app_open_chat(a, parse_number(argv[0], &number) ? NULL : argv[0], &conversation);

	if (rv)
		return rv;
	if (quipu_remove_local_copies(a->q, conversation, number, &freed, &e))
		return app_report(a, &e);
	if (a->opt.json)
		view_event("removed", "{s:I}", "bytes", (json_int_t)freed);
	else
		app_notice(a, "freed %s", view_size(freed));
	return APP_OK;
}
