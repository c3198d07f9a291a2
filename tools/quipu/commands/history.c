/* `quipu history`, `chats calls`, `stars`, `pins` and `search`. They connect only with --sync or
 * --remote. */
#include "tools/quipu/app/compose.h"
#include "tools/quipu/app/messages.h"
#include "tools/quipu/app/view.h"
#include "tools/quipu/commands/commands.h"

#include <stdlib.h>
#include <sys/param.h>

#define REMOTE_COUNT 100 /* default for --count */
#define REMOTE_MAX 100000

static int print_remote(struct app *a, struct quipu_query query)
{
	struct quipu_op op = app_op(a);
	struct quipu_page *page = NULL;
	int rv;

	query.limit = a->opt.count ? (unsigned)MIN(a->opt.count, REMOTE_MAX) : REMOTE_COUNT;
	quipu_get_server_messages(a->q, &query, &page, &op);
	rv = app_wait(a, &op);
	app_disconnect(a);
	for (size_t i = 0; !rv && i < page->n; i++)
		view_message(a, "message", &page->items[i]);
	quipu_free(page);
	return rv;
}

int cmd_history(struct app *a, char **argv)
{
	struct quipu_query query = { .flags = a->opt.all ? QUIPU_QUERY_CONTROL : 0 };
	int rv = a->opt.remote && a->opt.since_ms ?
			 cli_usage_error("--since and --remote exclude each other") :
			 app_open_chat(a, argv[0], &query.conversation);

	if (rv)
		return rv;
	if (a->opt.remote)
		return print_remote(a, query);
	query.flags |= QUIPU_QUERY_GAPS;
	query.since_ms = a->opt.since_ms;
	return messages_print(a, query, a->opt.count, NULL);
}

static int print_matches(struct app *a, const char *chat, enum quipu_query_flags flag)
{
	struct quipu_query query = { .flags = flag };
	int rv = app_open_chat(a, chat, &query.conversation);

	return rv ? rv : messages_print(a, query, a->opt.count, NULL);
}

int cmd_calls(struct app *a, char **argv)
{
	return print_matches(a, argv[0], QUIPU_QUERY_CALLS);
}

int cmd_stars(struct app *a, char **argv)
{
	return print_matches(a, argv[0], QUIPU_QUERY_STARRED);
}

int cmd_pins(struct app *a, char **argv)
{
	return print_matches(a, argv[0], QUIPU_QUERY_PINNED);
}

int cmd_search(struct app *a, char **argv)
{
	char *text = compose_join(argv);
	int rv = *text ? app_open(a) : cli_usage_error("the search text is empty");

	if (!rv) {
		/* If this fails, as on a full disk, the search is only slower. */
		quipu_update_search_index(a->q, NULL);
		rv = messages_print(a, (struct quipu_query){ .search = text }, a->opt.count, NULL);
	}
	free(text);
	return rv;
}
