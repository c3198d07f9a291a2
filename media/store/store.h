/* Where finished objects lie: a folder, or a bucket that speaks S3.  An object never
 * changes; its name is 32 hex digits, its random id.
 *
 * All calls answer by done(), once, later, never inside the call; ops->cancel() takes
 * that back.  One struct for one call, the caller's until then. */
#ifndef QUIPU_MEDIA_STORE_STORE_H
#define QUIPU_MEDIA_STORE_STORE_H

#include "base/buf.h"
#include "base/err.h"

#include <stdbool.h>
#include <stdint.h>

#define MEDIA_NAME 33 /* with its NUL */
#define MEDIA_LIST_MAX 1000
#define MEDIA_PART_MAX (128u << 10) /* bytes of a part */

struct media_store_call {
	char name[MEDIA_NAME]; /* of the object; LIST: after which one, may be empty */
	/* PUT: what is in this file, `len` bytes with this SHA-256.  A store on the same disk
	 * may take the caller's word for that.  In force once done() says so, also after a
	 * power cut.  The same object again is no error.  `file` is its name among the
	 * staged ones: a store on the same disk may link it, and write behind its end. */
	int fd;
	const char *file;
	/* HEAD: and say in `fd` where it can be read, the object's first byte first; the
	 * caller's to close.  -1: the store has no file of it here. */
	bool open;
	uint8_t digest[32]; /* HEAD and GET: answered, before the first part */
	uint64_t from, len; /* GET: the range that is wanted, within the object */
	/* GET: each part; false: no more until ops->go(), which may give the next one at
	 * once.  done() comes behind the last one. */
	bool (*part)(struct media_store_call *c, const void *p, size_t n);
	/* ERR_NOT_FOUND; ERR_EXISTS: PUT: another object has the name; ERR_CHECKSUM: these
	 * bytes have another digest; ERR_UNAVAILABLE: later; ERR_DAMAGED: what lies there
	 * is no object any more.  HEAD and GET have the object's whole length in `size`;
	 * LIST has names in `names`, one behind the other with their NULs, ascending, and
	 * `more`. */
	void (*done)(struct media_store_call *c, int status, const struct err *e);
	void *arg;
	uint64_t size;
	struct buf names;
	bool more;
	void *priv[8]; /* the store's */
};

struct media_store;
struct media_store_ops {
	void (*put)(struct media_store *s, struct media_store_call *c);
	void (*get)(struct media_store *s, struct media_store_call *c);
	void (*head)(struct media_store *s, struct media_store_call *c);
	void (*del)(struct media_store *s, struct media_store_call *c); /* ok if gone */
	void (*list)(struct media_store *s, struct media_store_call *c);
	void (*go)(struct media_store *s, struct media_store_call *c);
	void (*cancel)(struct media_store *s, struct media_store_call *c);
	/* A URL by which whoever has it reads the object for so long; false: the store has no
	 * such thing, and the gateway gives the bytes itself. */
	bool (*url)(struct media_store *s, const char *name, uint32_t seconds, struct buf *out);
	/* No call is open. */
	void (*close)(struct media_store *s);
};

struct media_store {
	const struct media_store_ops *ops;
};

#endif
