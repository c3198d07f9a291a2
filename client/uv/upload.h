/* Sends messages with attachments on a libuv loop (see client/transfer/upload.h). Files are
 * encrypted in the thread pool and uploaded one at a time. A message enters the outbox when all
 * its files are uploaded. Uploads left by an earlier process resume automatically. */
#ifndef QUIPU_CLIENT_UV_UPLOAD_H
#define QUIPU_CLIENT_UV_UPLOAD_H

#include "client/uv/rest.h"
#include "client/transfer/upload.h"

#define SHIP_MAX 64 /* pending messages */

struct ship;

enum ship_event_type {
	SHIP_SEALING, /* `done` of `total` bytes of all files are encrypted */
	SHIP_KEPT,    /* the upload is persisted and survives a crash */
	SHIP_UPLOAD,  /* `done` of `total` bytes of file number `file` are sent */
	SHIP_WAITS,   /* the upload is delayed; see `reason` */
	SHIP_SENT,    /* the message is in the outbox with number `seq` */
	SHIP_FAILED,  /* the message will not be sent; see `reason` */
};
struct ship_event {
	enum ship_event_type type;
	const struct shipment *shipment;
	unsigned file;
	uint64_t done, total, seq;
	const char *why;
};

struct ship_config {
	uv_loop_t *loop;
	struct crypt *crypt;	     /* must be attached to an engine */
	const char *const *gateways; /* borrowed, as is `ca` */
	unsigned n_gateways;
	const char *ca;
	const char *token;  /* copied, as is `staging_dir` */
	const char *folder; /* holds the encrypted files; created if missing */
	/* The only uploader function that the callback may call is uploader_send(). */
	void (*event)(void *arg, const struct ship_event *ev);
	void *arg;
};
int ship_open(struct ship **out, const struct ship_config *cfg, struct err *e);

struct ship_source {
	int fd;			 /* closed by uploader_send(), even on failure */
	struct attachment about; /* type and name; optionally dimensions and preview */
	const char *path;	 /* with size and mtime_ns, used by uploader_find() */
	uint64_t size, mtime_ns;
};
/* Starts sending a message with n files, and sets *id, which identifies it in events. If `mid`
 * is NULL, a message ID is generated. Returns 0, ERR_FULL or ERR_INVALID. */
int ship_send(struct ship *u, uint64_t to, const uint8_t *mid, struct span text,
	      const struct ship_source *src, unsigned n, uint64_t *id, struct err *e);

/* Returns the ID of a pending upload to `to` with this message ID or, if `mid` is NULL, with
 * the same text and unchanged files. Returns 0 if there is none. */
uint64_t ship_find(const struct ship *u, uint64_t to, const uint8_t *mid, struct span text,
		   const struct ship_source *src, unsigned n);
unsigned ship_waiting(const struct ship *u);  /* messages not yet in the outbox */
unsigned ship_unsealed(const struct ship *u); /* those that closing would discard */
void ship_token(struct ship *u, const char *token);

/* Frees the uploader. Staged uploads resume after the next uploader_open(). `closed` runs in a
 * later loop iteration. */
void ship_close(struct ship *u, void (*closed)(void *arg), void *arg);

#endif
