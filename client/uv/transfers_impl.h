/* What the parts of the transfers module (transfers.h) share:
 *
 *   transfers.c   the module's hooks and progress events
 *   send_files.c  quipu_send_files(): sanitizes and stages files, then waits for the upload
 *   upload.c      uploads staged files in the process that holds the device
 *   download.c    quipu_download()
 *   picture.c     quipu_make_picture() */
#ifndef QUIPU_CLIENT_UV_TRANSFERS_IMPL_H
#define QUIPU_CLIENT_UV_TRANSFERS_IMPL_H

#include "base/os/child.h"
#include "client/core/modules.h"
#include "client/uv/host.h"
#include "client/uv/transfers.h"

struct transfers {
	struct child_pool *children; /* NULL until needed */
	char *staging_dir;	     /* NULL until needed if the device is in memory */
	struct uploader *uploader;   /* the upload in progress, or NULL */
	struct list waiting;	     /* the operations that wait for an upload */
	bool no_uploads;	     /* the database is known to have no pending upload */
	bool sweep_due;		     /* look for orphaned staging files */
	bool recheck_waiting;	     /* another process may have ended an upload */
};

/* Returns the pool that runs quipu-image and quipu-video. */
struct child_pool *transfers_children(struct quipu *q);

/* Limits the rate of one transfer's progress events. Zero-initialize it. */
struct progress_meter {
	uint64_t done, time_us; /* of the last event */
};
/* Emits a QUIPU_EVENT_PROGRESS with the other fields of `event`, unless the last one is recent. */
void transfers_report_progress(struct quipu *q, struct progress_meter *meter, struct span name,
			       struct quipu_event event);

/* ---- upload.c ---------------------------------------------------------------------------- */

/* Starts the oldest pending upload, unless one is in progress. Only in the holder. */
void uploader_poll(struct quipu *q);
/* Abandons the upload in progress, if any. Its row stays. */
void uploader_stop(struct quipu *q);

/* ---- send_files.c ------------------------------------------------------------------------ */

/* Returns an operation that waits for this upload, or NULL. */
const struct quipu_op *send_files_find_op(struct quipu *q, uint64_t upload);
/* Finishes the operations that wait for an upload: with `error`, or if that is NULL, with the ID
 * of the queued message. */
void send_files_finish(struct quipu *q, uint64_t upload, uint64_t message,
		       const struct quipu_error *error);
/* Finishes the operations whose upload another process has ended. */
void send_files_recheck(struct quipu *q);

#endif
