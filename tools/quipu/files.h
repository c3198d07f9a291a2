/* Files that this program sends: opened, named, and handed to client/uv/upload.h; how far
 * they are is shown.  Beside an app that is open.
 *
 * Pictures and films are cleaned first (tools/quipu/sanitize.h), unless --original is given:
 * without the place and the time; pictures upright and no larger than a screen. */
#ifndef QUIPU_TOOLS_QUIPU_FILES_H
#define QUIPU_TOOLS_QUIPU_FILES_H

#include "client/uv/upload.h"
#include "tools/lib/progress.h"
#include "tools/quipu/app.h"

struct files {
	struct app *app;
	/* A message with files is in the outbox, as `seq`. */
	void (*sent)(void *arg, const struct shipment *s, uint64_t seq);
	/* One will not be sent; the user was told. */
	void (*failed)(void *arg);
	/* Instead of a bar on the terminal; NULL.  What is done, and how far: 0 to 100. */
	void (*progress)(void *arg, const char *what, unsigned percent);
	/* A word to the user, who is asked for nothing; NULL: on standard error. */
	void (*notice)(void *arg, const char *text);
	void *arg;
	/* its own */
	struct children *children;
	struct batch *batches; /* messages whose files are cleaned */
	char *folder;	       /* of sealed files */
	struct progress bar;
	char what[300];
	bool told; /* why it waits */
	uint64_t shown_us;
};

/* The callbacks are set before.  What an earlier run has left goes on.  APP_OK, or the
 * exit status. */
int files_open(struct files *f, struct app *a);
/* One message to `to` with up to CONTENT_ATTACHMENTS_MAX files; `mid` as in client_draft.
 * The same one that an earlier run has left is not sent twice.  A file that cannot be
 * cleaned is not sent, nor is its message, unless they go as they are: `original`. */
int files_send(struct files *f, uint64_t to, const uint8_t *mid, struct span text,
	       const char *const *paths, unsigned n, bool original);
/* Messages that wait for their files; and of them, those that files_close() forgets, as
 * they are not sealed yet. */
unsigned files_waiting(const struct files *f);
unsigned files_unsealed(const struct files *f);
/* Before app_close(). */
void files_close(struct files *f);

#endif
