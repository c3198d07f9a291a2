/* One object out of a store into another one (media/store/store.h), or away from there. */
#ifndef QUIPU_MEDIA_CDN_OBJECT_COPY_H
#define QUIPU_MEDIA_CDN_OBJECT_COPY_H

#include "media/store/io_workers.h"
#include "media/store/store.h"

struct carry {
	/* The caller's */
	struct media_store *from, *to;
	/* Where an object is put down on its way that is in no file here: the folder of
	 * uploads (upload.h). */
	struct lanes *lanes;
	char name[MEDIA_NAME];
	uint64_t size;
	uint8_t digest[32];
	/* Once, later; `source`: it is `from` that has not given it.  ERR_DAMAGED: what lies
	 * there is another object than this one; others as media/store/store.h has them. */
	void (*done)(struct carry *c, int status, bool source, const struct err *e);
	void *arg;
	/* object_copy.c's */
	struct media_store_call call;
	struct media_store *asked; /* NULL: nobody */
	int fd;
	struct upload *down;
	struct buf rest; /* of a part */
	bool read;	 /* all has come */
};

/* Its bytes are compared with the digest on their way, by the store that takes them. */
void carry_begin(struct carry *c);
/* Take it away from `to`. */
void carry_remove(struct carry *c);
/* done() does not come. */
void carry_cancel(struct carry *c);

#endif
