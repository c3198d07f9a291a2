/* Requests over HTTP/1.1 that wait for their answer: for what is made before a run, and
 * for files.  One after the other on a connection. */
#ifndef QUIPU_TOOLS_QUIPU_BENCH_HTTP_CLIENT_H
#define QUIPU_TOOLS_QUIPU_BENCH_HTTP_CLIENT_H

#include "base/err.h"

#include <stddef.h>
#include <stdint.h>

#define ASK_HEAD_MAX 4096

struct ask {
	int fd;
	char host[64];
	/* Of the last answer */
	int status;
	uint64_t length;	 /* of its content */
	size_t head_len, in_len; /* `in` has the head and what came with it */
	char in[ASK_HEAD_MAX + 1];
};

/* `address` is host:port, an IPv4 one. */
int ask_open(struct ask *a, const char *address, struct err *e);
void ask_close(struct ask *a);
/* `fields` are whole lines, each with its CRLF.  `len` bytes of a body go to a->fd next. */
int ask_head(struct ask *a, const char *method, const char *path, const char *fields, uint64_t len,
	     struct err *e);
int ask_put(struct ask *a, const void *p, size_t n, struct err *e);
/* The head of the answer.  Its content is read next: by ask_skip(), or in parts. */
int ask_answer(struct ask *a, struct err *e);
int ask_skip(struct ask *a, struct err *e);
/* All of it; an error too when the status is none of 2xx. */
int ask(struct ask *a, const char *method, const char *path, const char *fields, const void *body,
	size_t len, struct err *e);
/* A field of the answer; empty: there is none. */
void ask_field(const struct ask *a, const char *name, char *out, size_t size);

#endif
