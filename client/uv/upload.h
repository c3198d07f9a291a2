/* libuv under client/transfer/upload.h: files are sealed in a thread of the pool, one after the
 * other goes to the server, and when a message has all of its files there it goes into the
 * outbox.  What an earlier run has left is gone on with at once, by itself. */
#ifndef QUIPU_CLIENT_UV_UPLOAD_H
#define QUIPU_CLIENT_UV_UPLOAD_H

#include "client/uv/rest.h"
#include "client/transfer/upload.h"

#define SHIP_MAX 64 /* messages that wait for their files; then ERR_FULL */

struct ship;

enum ship_event_type {
	SHIP_SEALING, /* `done` of `total` bytes of the message's files */
	SHIP_KEPT,    /* all are sealed: from here on no kill loses it */
	SHIP_UPLOAD,  /* `done` of `total` bytes of the sealed file number `file` */
	SHIP_WAITS,   /* the server is not there, or cannot: `why`; it is tried again */
	SHIP_SENT,    /* the message is in the outbox, as `seq` */
	SHIP_FAILED,  /* it will not be sent: `why` */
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
	struct crypt *crypt;	     /* attached to an engine */
	const char *const *gateways; /* borrowed, as the next one */
	unsigned n_gateways;
	const char *ca;
	const char *token;  /* copied, as the next one */
	const char *folder; /* of sealed files; it is made when there is none */
	/* May call ship_send() and nothing else of this. */
	void (*event)(void *arg, const struct ship_event *ev);
	void *arg;
};
int ship_open(struct ship **out, const struct ship_config *cfg, struct err *e);

struct ship_source {
	int fd;			 /* taken, whatever comes of it */
	struct attachment about; /* type and name; size, thumbnail ... where known */
	const char *path;	 /* with the next two: to know it again, ship_find() */
	uint64_t size, mtime_ns;
};
/* Seal, upload, send; *id names it in events.  `mid` NULL: made here. */
int ship_send(struct ship *s, uint64_t to, const uint8_t *mid, struct span text,
	      const struct ship_source *src, unsigned n, uint64_t *id, struct err *e);
/* The same message, with the same files as they are now, or with this mid, is on its way
 * since an earlier run: its id; 0: it is not. */
uint64_t ship_find(const struct ship *s, uint64_t to, const uint8_t *mid, struct span text,
		   const struct ship_source *src, unsigned n);
unsigned ship_waiting(const struct ship *s);  /* messages that are not in the outbox yet; */
unsigned ship_unsealed(const struct ship *s); /* of them, those that ship_close() forgets */
void ship_token(struct ship *s, const char *token);
/* What is under way stays kept, if it was sealed.  `closed` runs in a later turn. */
void ship_close(struct ship *s, void (*closed)(void *arg), void *arg);

#endif
