/* Private state of the file store, shared by its writer, parser and compaction. */
#ifndef QUIPU_CLIENT_STORE_STORE_FILE_IMPL_H
#define QUIPU_CLIENT_STORE_STORE_FILE_IMPL_H

#include "client/store/store_file.h"

#define STORE_FILE_MAGIC 0x63657251u /* "Qrec" */
#define STORE_FILE_CLOSE_MARKER 5

struct store_file {
	struct client_store store; /* must be first */
	struct store_state state;
	char *path;
	int fd;
	uint64_t size;	  /* bytes written */
	uint64_t durable; /* bytes synced */
	uint64_t truncated_bytes;
	struct buf pending;
	struct err failed;	 /* a write or sync error, which fails all later writes */
	bool needs_close_marker; /* records were written since the last close marker */
	bool has_erased;	 /* the file still contains erased messages */
	bool batch;		 /* between begin() and commit() */
	size_t batch_offset;
};

/* The client_store implementation in store_file.c. */
extern const struct client_store_ops store_file_ops;
/* Writes the header, and syncs the file and its directory. */
int store_file_write_header(struct store_file *f, uint64_t account, uint32_t device,
			    uint64_t created_ms, struct err *e);

/* Replaces the file with a compacted copy of its contents, which are the n bytes at p. */
int store_file_compact(struct store_file *f, const uint8_t *p, size_t n, struct err *e);

uint64_t store_file_checksum(uint64_t offset, const uint8_t *header, const uint8_t *payload,
			     size_t n);

#endif
