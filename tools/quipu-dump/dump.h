/* Internal interface of quipu-dump: one decoder per file type, and their text or JSON output. */
#ifndef QUIPU_TOOLS_QUIPU_DUMP_DUMP_H
#define QUIPU_TOOLS_QUIPU_DUMP_DUMP_H

#include "base/codec/json_writer.h"
#include "base/err.h"
#include "log/disk.h"

#include <stddef.h>
#include <stdint.h>

struct dump {
	struct disk *disk;	   /* rooted at the directory being dumped */
	bool json, payload, quiet; /* command-line options */
	uint64_t corruptions;	   /* number of corruptions reported */
	struct buf line;	   /* the JSON line since out_begin() */
	struct json_writer writer;
};

/* To print a line, call out_begin(), then one function per field, then out_end(). */
void out_begin(struct dump *d, const char *type, const char *file, uint64_t offset);
void out_uint(struct dump *d, const char *name, uint64_t v);
void out_id(struct dump *d, const char *name, uint64_t v); /* 16 hex digits */
void out_string(struct dump *d, const char *name, const char *s);
void out_hex(struct dump *d, const char *name, const void *p, size_t n);
void out_end(struct dump *d);

/* Prints and counts a corruption report. */
void out_corruption(struct dump *d, const char *file, uint64_t offset, const char *reason);

/* Prints the n bytes of a node's metadata file. Returns an error if they are corrupt. */
typedef int dump_meta_fn(struct dump *d, const char *path, const uint8_t *p, size_t n,
			 struct err *e);
dump_meta_fn dump_nodemeta, dump_replicameta, dump_progress, dump_recovered, dump_node_table,
	dump_peer_disks;

/* Dumps a file of discarded Raft entries (consensus/replica/discarded.h). */
int dump_discarded(struct dump *d, const char *path, struct err *e);

/* Dumps the journal in `dir`, restricted to the file named `only` unless that is NULL. */
int dump_journal(struct dump *d, const char *dir, const char *only, struct err *e);

/* Each function dumps one file, whose path is relative to d->disk. It returns an error only if
 * the file cannot be read; corruption is reported through out_corruption(). */
int dump_segment(struct dump *d, const char *path, struct err *e);
int dump_index(struct dump *d, const char *path, struct err *e);
int dump_state(struct dump *d, const char *path, struct err *e);
int dump_device(struct dump *d, const char *path, struct err *e);

/* Reads an entire file. The caller frees *out. Returns ERR_TOO_LARGE above `max` bytes. */
int dump_read(struct dump *d, const char *path, uint64_t max, uint8_t **out, size_t *n,
	      struct err *e);

#endif
