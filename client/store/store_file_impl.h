#ifndef QUIPU_CLIENT_STORE_STORE_FILE_IMPL_H
#define QUIPU_CLIENT_STORE_STORE_FILE_IMPL_H

#include "client/store/store_file.h"

#define STORE_FILE_MAGIC 0x63657251u /* "Qrec" */
#define STORE_FILE_MARK 5

struct store_file {
	struct client_store store; /* first */
	struct store_state state;
	char *path;
	int fd;
	uint64_t size;	  /* written to the file */
	uint64_t durable; /* synced of it */
	uint64_t cut;
	struct buf pending;
	struct err failed; /* a write or sync failed: nothing works any more */
	bool unmarked;	   /* records since the last mark */
	bool forgot;	   /* something that is written here still */
	bool batch;	   /* between begin() and commit() */
	size_t batch_at;
};

/* Calls for a file that is being written; store_file.c. */
extern const struct client_store_ops store_file_ops;
/* Write the header; the folder is synced, as the name may be new. */
int store_file_make(struct store_file *f, uint64_t account, uint32_t device, uint64_t made_ms,
		    struct err *e);
/* Write what counts of the file's n bytes at p into a new one that takes its place;
 * store_file_compact.c. */
int store_file_tidy(struct store_file *f, const uint8_t *p, size_t n, struct err *e);

uint64_t store_file_checksum(uint64_t offset, const uint8_t *head, const uint8_t *payload,
			     size_t n);

#endif
