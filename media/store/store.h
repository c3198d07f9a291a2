/* The interface of a media store, which keeps finished objects in a directory (store_fs.h) or
 * an S3 bucket (s3.h). Objects are immutable. An object's name is its random ID as 32 hex
 * digits.
 *
 * Operations are asynchronous. done() runs exactly once on the event loop, after the function
 * that started the operation has returned, unless the call is cancelled. The caller keeps the
 * struct media_store_call alive until then. */
#ifndef QUIPU_MEDIA_STORE_STORE_H
#define QUIPU_MEDIA_STORE_STORE_H

#include "base/buf.h"
#include "base/err.h"

#include <stdint.h>

#define MEDIA_NAME_SIZE 33	    /* size of a name, including the NUL */
#define MEDIA_LIST_MAX 1000	    /* names per page of a listing */
#define MEDIA_PART_MAX (128u << 10) /* maximum bytes per part() callback */

struct media_store_call {
	/* The object. LIST starts after this name, which may be empty. */
	char name[MEDIA_NAME_SIZE];
	/* PUT: the source file, with `len` bytes and SHA-256 `digest`. `file` is its name in
	 * the staging directory. A store on the same file system may trust the digest, append a
	 * trailer to the file and hard-link it. The object is durable when done() reports
	 * success. PUT is idempotent. */
	int fd;
	const char *file;
	const char *source; /* LINK: the name of the existing object */
	/* HEAD: also return a descriptor in `fd`, with the object at offset 0, or -1 if the
	 * store has no local file. The caller closes it. */
	bool open;
	uint8_t digest[32]; /* set by HEAD, and by GET before the first part */
	uint64_t from, len; /* GET: the byte range, which must lie within the object */
	/* GET: receives the data in order. Returning false pauses the transfer until
	 * ops->resume(), which may deliver the next part before it returns. */
	bool (*part)(struct media_store_call *c, const void *p, size_t n);
	/* On success, HEAD and GET set `size` to the object's full length. LIST fills `names`
	 * with NUL-terminated names in ascending order, and sets `more` if further pages exist.
	 * Errors include:
	 *   ERR_NOT_FOUND    the object does not exist
	 *   ERR_EXISTS       PUT: the name is taken by different content
	 *   ERR_CHECKSUM     PUT: the file does not match `digest`
	 *   ERR_UNAVAILABLE  temporary failure
	 *   ERR_CORRUPT      the stored object is corrupt */
	void (*done)(struct media_store_call *c, int status, const struct err *e);
	void *arg;
	uint64_t size;
	struct buf names;
	bool more;
	void *priv[8]; /* private to the store */
};

struct media_store;
struct media_store_ops {
	void (*put)(struct media_store *s, struct media_store_call *c);
	void (*get)(struct media_store *s, struct media_store_call *c);
	void (*head)(struct media_store *s, struct media_store_call *c);
	void (*del)(struct media_store *s, struct media_store_call *c); /* idempotent */
	/* Optional: durably gives an object a second name, without copying it. Idempotent. */
	void (*link)(struct media_store *s, struct media_store_call *c);
	void (*list)(struct media_store *s, struct media_store_call *c);
	void (*resume)(struct media_store *s, struct media_store_call *c);
	void (*cancel)(struct media_store *s, struct media_store_call *c);
	/* Appends a presigned download URL that is valid for `seconds`. Returns false if the
	 * store offers none; the gateway then serves the object itself. */
	bool (*url)(struct media_store *s, const char *name, uint32_t seconds, struct buf *out);
	/* Frees the store. No call may be in progress. */
	void (*close)(struct media_store *s);
};

struct media_store {
	const struct media_store_ops *ops;
};

#endif
