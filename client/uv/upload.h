/* Sends messages with attachments on a libuv loop (see client/transfer/upload.h). Files are
 * encrypted in the thread pool and uploaded one at a time. A message enters the outbox when all
 * its files are uploaded. Uploads left by an earlier process resume automatically. */
#ifndef QUIPU_CLIENT_UV_UPLOAD_H
#define QUIPU_CLIENT_UV_UPLOAD_H

#include "client/uv/rest.h"
#include "client/transfer/upload.h"

#define UPLOADER_PENDING_MAX 64 /* pending messages */

struct uploader;

enum uploader_event_type {
	UPLOADER_EV_ENCRYPTING, /* `done` of `total` bytes of all files are encrypted */
	UPLOADER_EV_STAGED,	/* the upload is persisted and survives a crash */
	UPLOADER_EV_PROGRESS,	/* `done` of `total` bytes of file number `file` are sent */
	UPLOADER_EV_RETRYING,	/* the upload is delayed; see `reason` */
	UPLOADER_EV_SENT,	/* the message is in the outbox with number `seq` */
	UPLOADER_EV_FAILED,	/* the message will not be sent; see `reason` */
};
struct uploader_event {
	enum uploader_event_type type;
	const struct pending_upload *upload;
	unsigned file;
	uint64_t done, total, seq;
	const char *reason;
};

struct uploader_config {
	uv_loop_t *loop;
	struct messenger *messenger; /* must be attached to an engine */
	const char *const *gateways; /* borrowed, as is `ca` */
	unsigned n_gateways;
	const char *ca;
	const char *token;	 /* copied, as is `staging_dir` */
	const char *staging_dir; /* holds the encrypted files; created if missing */
	/* The only uploader function that the callback may call is uploader_send(). */
	void (*event)(void *arg, const struct uploader_event *ev);
	void *arg;
};
/* Loads the stored uploads and resumes them in the next loop iteration. Returns 0, ERR_TLS, or
 * an I/O error if the staging directory cannot be created or read. */
int uploader_open(struct uploader **out, const struct uploader_config *cfg, struct err *e);

struct uploader_source {
	int fd;			    /* closed by uploader_send(), even on failure */
	struct attachment metadata; /* type and name; optionally dimensions and preview */
	const char *path;	    /* with size and mtime_ns, used by uploader_find() */
	uint64_t size, mtime_ns;
};
/* Starts sending a message with n files, and sets *id, which identifies it in events. If `mid`
 * is NULL, a message ID is generated. Returns 0, ERR_FULL or ERR_INVALID. */
int uploader_send(struct uploader *u, uint64_t to, const uint8_t *mid, struct span text,
		  const struct uploader_source *src, unsigned n, uint64_t *id, struct err *e);

/* Returns the ID of a pending upload to `to` with this message ID or, if `mid` is NULL, with
 * the same text and unchanged files. Returns 0 if there is none. */
uint64_t uploader_find(const struct uploader *u, uint64_t to, const uint8_t *mid, struct span text,
		       const struct uploader_source *src, unsigned n);
unsigned uploader_pending_count(const struct uploader *u);  /* messages not yet in the outbox */
unsigned uploader_unstaged_count(const struct uploader *u); /* those that closing would discard */
void uploader_set_token(struct uploader *u, const char *token);

/* Frees the uploader. Staged uploads resume after the next uploader_open(). `closed` runs in a
 * later loop iteration. */
void uploader_close(struct uploader *u, void (*closed)(void *arg), void *arg);

#endif
