/* What a host provides for attachments, in addition to client/runtime/host.h: a directory of files
 * that have numbers as their names, and HTTP requests whose bodies are streamed. The files hold
 * only ciphertext. client/uv/files.c is the native implementation.
 *
 * No function may block for long. One that returns ERR_AGAIN has started the work, and the host
 * calls runtime_run() when the same call can succeed. */
#ifndef QUIPU_CLIENT_RUNTIME_ATTACHMENT_HOST_H
#define QUIPU_CLIENT_RUNTIME_ATTACHMENT_HOST_H

#include "client/http/http.h"

struct runtime_host;

/* The callbacks of a streamed request. All but read_body() run later, and never within
 * runtime_run(). */
struct attachment_stream {
	/* Set if the request has a body. Fills p with its next n bytes. If it returns false, the
	 * runtime cancels the request. The host may send only the first part of the body. */
	bool (*read_body)(void *arg, void *p, size_t n);
	/* Set with read_body(). Optionally reports how many bytes of the body have been sent. */
	void (*on_sent)(void *arg, uint64_t n);
	/* Set for a GET. See client_response.on_body. */
	bool (*on_body)(void *arg, const struct client_response *response, const void *p, size_t n);
	/* As for runtime_host_ops.request(). */
	void (*done)(void *arg, const struct client_response *response, const char *error);
	void *arg;
};

struct attachment_host_ops {
	/* Opens a file, which this process does not have open. With `write`, creates it if
	 * necessary, and returns ERR_LOCKED if another process has it open for writing. */
	int (*open)(struct runtime_host *h, uint64_t name, bool write, void **file, struct err *e);
	/* Must succeed once before the next four are called. Returns ERR_AGAIN while the file is
	 * being opened. Either this or open() returns ERR_NOT_FOUND for a missing file. */
	int (*size)(struct runtime_host *h, void *file, uint64_t *size, struct err *e);
	/* Transfer exactly n bytes. Reading beyond the end is ERR_CORRUPT, and a full disk is
	 * ERR_NOSPACE. */
	int (*read)(struct runtime_host *h, void *file, uint64_t at, void *p, size_t n,
		    struct err *e);
	int (*write)(struct runtime_host *h, void *file, uint64_t at, const void *p, size_t n,
		     struct err *e);
	/* Makes the file empty. */
	int (*clear)(struct runtime_host *h, void *file, struct err *e);
	/* Makes the file and its name durable. May return ERR_AGAIN. */
	int (*sync)(struct runtime_host *h, void *file, struct err *e);
	/* May be called at any time after open(). */
	void (*close)(struct runtime_host *h, void *file);
	/* Deletes a file durably, if it exists. May return ERR_AGAIN, and returns ERR_LOCKED if
	 * another process has it open for writing. */
	int (*remove)(struct runtime_host *h, uint64_t name, struct err *e);
	/* Reports the capacity of the storage and its free part in bytes. They may be estimates. */
	void (*space)(struct runtime_host *h, uint64_t *capacity, uint64_t *available);

	/* Like runtime_host_ops.request(), but the only time limit is on inactivity. A GET follows
	 * one redirect without the token, and is repeated with ?direct=1 if that server fails. */
	void *(*request)(struct runtime_host *h, const struct client_request *r,
			 const struct attachment_stream *stream);
	void (*cancel)(struct runtime_host *h, void *request);
};

#endif
