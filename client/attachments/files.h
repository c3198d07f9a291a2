/* The encrypted files of attachments on this device: the `files` table, the open files, and the
 * deletion of unused ones. */
#ifndef QUIPU_CLIENT_ATTACHMENTS_FILES_H
#define QUIPU_CLIENT_ATTACHMENTS_FILES_H

#include "client/content/attachment.h"
#include "client/runtime/runtime.h"

/* Identifies an object together with its key. */
void files_fingerprint(uint8_t hash[SHA256_LEN], const struct attachment *a);
/* Return the file that holds this attachment's object, or 0. */
uint64_t files_find_fingerprint(struct quipu *q, const uint8_t hash[SHA256_LEN]);
uint64_t files_find(struct quipu *q, const struct attachment *a);
/* Creates an empty file. Without an attachment, it lasts only while it is open. */
uint64_t files_create(struct quipu *q, const struct attachment *a);
/* Makes such a file the complete object of `a`, and keeps it for a pending upload. */
void files_assign(struct quipu *q, uint64_t file, const struct attachment *a, uint64_t upload);
/* Give up a file, or those of a pending upload, unless a message refers to them. */
void files_release(struct quipu *q, uint64_t file);
void files_release_upload(struct quipu *q, uint64_t upload);
/* Replaces a file with an empty one for the same object, and returns that. The old one is deleted
 * like any unused file. */
uint64_t files_discard_content(struct quipu *q, uint64_t file);
/* Deletes some of the unused files. Call it outside a transaction. Returns true to be called
 * again. */
bool files_collect(struct quipu *q);

/* A file that this process uses. All users share one. */
struct local_file;

struct local_file *local_file_open(struct quipu *q, uint64_t file, bool write);
/* Call it from poll() until it returns 0, before any other access. Returns ERR_AGAIN, after which
 * runtime_run() follows, or another error of attachment_host_ops.open(). */
int local_file_ready(struct local_file *f, uint64_t *size, struct err *e);
int local_file_read(struct local_file *f, uint64_t at, void *p, size_t n, struct err *e);
int local_file_write(struct local_file *f, uint64_t at, const void *p, size_t n, struct err *e);
int local_file_clear(struct local_file *f, struct err *e);
int local_file_sync(struct local_file *f, struct err *e);
/* Sets *f to NULL, and accepts that. */
void local_file_close(struct local_file **f);
/* Call it after each commit. */
void local_files_committed(struct quipu *q);

#endif
