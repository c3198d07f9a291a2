/* File commands of an interactive chat. "/file PATH" sends a file. "/get [NUMBER]" downloads an
 * attachment, by default the last one received, into the current directory. */
#ifndef QUIPU_TOOLS_QUIPU_CHAT_FILES_H
#define QUIPU_TOOLS_QUIPU_CHAT_FILES_H

#include "client/uv/download.h"
#include "tools/quipu/files.h"
#include "tools/quipu/view.h"

struct chat_files {
	uint64_t peer; /* the conversation: an account or a group */
	const struct history *history;
	void (*notice)(void *arg, const char *text);
	/* Displays progress on the status line. An empty string clears it. */
	void (*status)(void *arg, const char *text);
	/* Called when the uploads are complete and their message is in the outbox. */
	void (*sent)(void *arg, const struct pending_upload *s, uint64_t seq);
	/* Called after a download ends or an upload fails, so that the chat can exit if it is
	 * done. */
	void (*idle)(void *arg);
	void *arg;
	/* Private to chat_files.c. */
	struct files files;
	struct downloader *download;
	uv_timer_t idle_timer;
	char name[300];	     /* name of the file being downloaded */
	unsigned number;     /* its number in `quipu get` */
	bool retry_reported; /* the current interruption has been displayed */
	uint64_t shown_ms;   /* loop time of the last progress update */
};

/* Initializes `cf`, whose public fields the caller has set. Returns an APP_* exit status. */
int chat_files_open(struct chat_files *cf, struct app *a);

/* Runs `line` if it is a /file or /get command. Returns false otherwise. */
bool chat_files_command(struct chat_files *cf, const char *line);

/* Returns the number of downloads in progress plus messages that are waiting for uploads. */
unsigned chat_files_pending(const struct chat_files *cf);

/* Stops all transfers. Call before app_close(). */
void chat_files_close(struct chat_files *cf);

#endif
