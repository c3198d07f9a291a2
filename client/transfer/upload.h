/* A message with files that is not on its way yet: the files are sealed and lie in the
 * device's folder, the message waits until the server has them all.
 *
 *	seal      each file, once, under a key of its own, into FOLDER/ID-NUMBER; synced
 *	keep      a row of the key store: where to, what is said, the pointers
 *	upload    client/transfer/tus.h
 *	send      the message into the outbox and the row away, in one step
 *	          the sealed files go
 *
 * So a key never closes other bytes than the first time, whatever the file has become in
 * the meantime, and a file may go as soon as its message is kept.  What is in FOLDER
 * without a row is of somebody who was killed before: it goes.
 *
 * The row: CBOR {1 to u, 2 mid b16, 3 text s, 4 files [{1 pointer (e2ee/attachment.h),
 * 2 made u: it has the server's id, 3 source b, 4 its size u, 5 its mtime u ns}]}; text and
 * source may be empty. */
#ifndef QUIPU_CLIENT_TRANSFER_UPLOAD_H
#define QUIPU_CLIENT_TRANSFER_UPLOAD_H

#include "client/messenger/messenger.h"

#define SHIPMENT_SOURCE_MAX 4096

struct shipment_file {
	struct attachment a;
	bool made;	    /* a.object is what the server calls it */
	struct span source; /* where it was, and as what: to know it again */
	uint64_t size, mtime_ns;
};

struct shipment {
	uint64_t id; /* of the row, from 1 on; the older the smaller */
	uint64_t to;
	uint8_t mid[CONTENT_MID];
	struct span text;
	unsigned n; /* files, 1 to CONTENT_ATTACHMENTS_MAX */
	struct shipment_file file[CONTENT_ATTACHMENTS_MAX];
};

void shipment_put(struct buf *out, const struct shipment *s);
/* Spans are borrowed from p.  ERR_FORMAT */
int shipment_get(struct shipment *s, uint64_t id, const void *p, size_t n);
/* The message as it will be sent. */
void shipment_content(struct content *c, const struct shipment *s);

/* "FOLDER/ID-NUMBER" */
char *shipment_path(const char *folder, uint64_t id, unsigned number);

/* Seal what `fd` gives, from where it stands to its end, into a new file at `path`, which
 * is synced.  Draws key and object; length and digest are there afterwards.  `done` is
 * moved on and `stop` looked at after each chunk, for somebody in another thread.
 * ERR_CLOSED: stopped. */
struct sealing {
	int fd;
	const char *path;
	struct attachment *a;
	struct rand *rand;
	uint64_t done; /* __atomic */
	bool stop;     /* __atomic */
};
int sealing_run(struct sealing *s, struct err *e);

/* ---- rows (client/messenger/pending_uploads.c) */

/* All that there are, in no order; `bytes` belongs to who is called (secret). */
void crypt_ship_each(const struct crypt *x, void (*each)(void *arg, uint64_t id, struct buf *bytes),
		     void *arg);
/* Put or replace, synced.  ERR_INVALID, ERR_TOO_LARGE: there can be no such message, and
 * nothing is kept. */
int crypt_ship_keep(struct crypt *x, const struct shipment *s, struct err *e);
int crypt_ship_drop(struct crypt *x, uint64_t id, struct err *e);
/* Into the outbox, and the row away: both or none, synced.  ERR_FULL: later. */
int crypt_ship_send(struct crypt *x, const struct shipment *s, uint64_t *seq, struct err *e);

#endif
