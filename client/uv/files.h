/* The native implementation of client/runtime/attachment_host.h: the directory `attachments/`,
 * whose files are locked with flock(), and streamed requests with libcurl. */
#ifndef QUIPU_CLIENT_UV_FILES_H
#define QUIPU_CLIENT_UV_FILES_H

#include "client/runtime/attachment_host.h"

struct file_directory {
	char *path;	/* a template for mkdtemp() until a temporary one exists */
	bool temporary; /* it is deleted when the device is closed */
	bool exists;
};

extern const struct attachment_host_ops native_attachment_ops;

/* `device_path` is NULL if the device is in memory. */
void file_directory_init(struct file_directory *d, const char *device_path);
/* Creates the directory unless it exists. Returns 0 or an I/O error. */
int file_directory_create(struct file_directory *d, struct err *e);
void file_directory_release(struct file_directory *d);

#endif
