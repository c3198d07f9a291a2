/* Sends attachments: opens the files, passes them to the uploader (client/uv/upload.h) and
 * displays the progress.
 *
 * Unless --original is given, images and videos are sanitized first (tools/quipu/sanitize.h).
 * That strips their metadata, and also rotates and downscales images. */
#ifndef QUIPU_TOOLS_QUIPU_FILES_H
#define QUIPU_TOOLS_QUIPU_FILES_H

#include "client/uv/upload.h"
#include "tools/lib/progress.h"
#include "tools/quipu/app.h"

struct files {
	struct app *app;
	/* Called when the uploads are complete and their message is in the outbox as `seq`. */
	void (*sent)(void *arg, const struct pending_upload *s, uint64_t seq);
	/* Called when a message cannot be sent, after the error has been displayed. */
	void (*failed)(void *arg);
	/* Displays progress from 0 to 100 percent. If NULL, a progress bar is drawn. */
	void (*progress)(void *arg, const char *label, unsigned percent);
	/* Displays a notice. If NULL, notices are printed on stderr. */
	void (*notice)(void *arg, const char *text);
	void *arg;
	/* Private to files.c. */
	struct child_pool *children; /* runs the processes that sanitize files */
	struct batch *batches;	     /* messages whose files are being sanitized */
	char *spool_dir;	     /* holds encrypted files until they are uploaded */
	struct progress bar;
	char label[300];     /* text of the progress display */
	bool retry_reported; /* the reason for the current retry has been displayed */
	uint64_t shown_us;   /* monotonic time of the last JSON progress event */
};

/* Starts the uploader on an open app and resumes the uploads of earlier runs. The caller sets
 * the callbacks first; all are optional. Returns an APP_* exit status. */
int files_open(struct files *f, struct app *a);

/* Sends one message with up to CONTENT_ATTACHMENTS_MAX files. `mid` is the 16-byte message ID,
 * or NULL for a random one. Returns an APP_* exit status.
 *
 * Does nothing if an earlier run left the same message pending. If one file cannot be
 * sanitized, the entire message fails. `original` skips sanitizing. */
int files_send(struct files *f, uint64_t to, const uint8_t *mid, struct span text,
	       const char *const *paths, unsigned n, bool original);

/* Returns the number of messages whose uploads are incomplete. */
unsigned files_pending(const struct files *f);

/* Returns how many of those are not yet encrypted on disk. files_close() discards them. */
unsigned files_unsaved(const struct files *f);

/* Stops all uploads. Call before app_close(). */
void files_close(struct files *f);

#endif
