/* `quipu chats export`: saves a chat as plain text, with the attachments that this device has. */
#include "tools/quipu/app/messages.h"
#include "tools/quipu/app/view.h"
#include "tools/quipu/commands/commands.h"

#include <errno.h>
#include <inttypes.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>

/* Adds a line with the name that the file got, which differs from its own if that was taken. */
static int save_file(struct app *a, const struct quipu_attachment *f, const char *directory)
{
	struct quipu_op op = app_op(a);
	char *path = NULL;
	int rv;

	quipu_download(a->q, f->id, directory, &path, &op);
	rv = app_wait(a, &op);
	if (!rv)
		printf("    file %" PRIu64 " is saved as %s\n", f->id,
		       view_safe(strrchr(path, '/') + 1));
	quipu_free(path);
	return rv;
}

static void print_line(struct app *a, const struct quipu_message *m)
{
	time_t seconds = (time_t)(m->time_ms / 1000);
	struct buf line = BUF_INIT;
	char date[40] = "?";
	struct tm local;

	if (localtime_r(&seconds, &local))
		strftime(date, sizeof date, "%Y-%m-%d %H:%M:%S %z", &local);
	buf_printf(&line, "%s ", date);
	puts(view_line(a, &line, m));
	buf_release(&line);
}

static int print_messages(struct app *a, uint64_t conversation, const char *directory)
{
	struct messages it = { .query = { .conversation = conversation,
					  .flags = QUIPU_QUERY_OLDEST | QUIPU_QUERY_GAPS |
						   QUIPU_QUERY_LASTING } };
	const struct quipu_message *m;
	int rv = APP_OK;

	while (!a->status && !ferror(stdout) && (m = messages_next(a, &it))) {
		print_line(a, m);
		for (size_t i = 0; i < m->n_attachments; i++)
			if (m->attachments[i].state == QUIPU_ATTACHMENT_STORED &&
			    save_file(a, &m->attachments[i], directory))
				rv = APP_FAILED;
	}
	return messages_end(&it) ? APP_FAILED : a->status ? a->status : rv;
}

int cmd_chats_export(struct app *a, char **argv)
{
	struct buf path = BUF_INIT;
	uint64_t conversation;
	FILE *file;
	int rv = app_open_chat(a, argv[0], &conversation);

	if (rv)
		return rv;
	buf_printf(&path, "%s/chat.txt%c", argv[1], 0);
	/* The formatting of messages depends on whether the standard output is a terminal. */
	file = mkdir(argv[1], 0700) ? NULL : freopen((char *)path.data, "w", stdout);
	buf_release(&path);
	if (file)
		rv = print_messages(a, conversation, argv[1]);
	if (!file || fflush(file) || ferror(file))
		return app_fail(a, "storage", "cannot export the chat to %s: %s",
				view_safe(argv[1]), strerror(errno));
	if (!rv)
		app_notice(a, "saved the chat in %s, without encryption", view_safe(argv[1]));
	return rv;
}
