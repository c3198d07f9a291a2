/* Run-time errors: a negative code and a message to which each calling layer can add context.
 * Programming errors are handled by assertions instead (base/assert.h). */
#ifndef QUIPU_BASE_ERR_H
#define QUIPU_BASE_ERR_H

#include <stddef.h>

enum err_code {
	ERR_BASE = -2000,
#define X(name, text) name,
#include "base/err.tbl"
#undef X
	ERR_END
};

#define ERR_MSG_MAX 400

struct err {
	int code; /* 0, or an enum err_code. */
	int sys;  /* The underlying errno, or 0. */
	char msg[ERR_MSG_MAX];
};

/* Return the name ("ERR_FULL") or the description of a code, or "?" if the code is unknown. */
const char *err_name(int code);
const char *err_text(int code);

/* Sets the code and message of `e`, which may be NULL. Returns `code`. */
int err_set(struct err *e, int code, const char *fmt, ...) __attribute__((format(printf, 3, 4)));

/* Like err_set(), but derives the code from sys_errno and appends its strerror() text. */
int err_errno(struct err *e, int sys_errno, const char *fmt, ...)
	__attribute__((format(printf, 3, 4)));

/* Prepends the formatted text and ": " to the message. Returns e->code, or ERR_INVALID if `e`
 * is NULL. */
int err_wrap(struct err *e, const char *fmt, ...) __attribute__((format(printf, 2, 3)));

/* The static analyzer works on one file at a time. These macros show it that the functions
 * never return 0. */
#ifdef __clang_analyzer__
#define err_set(e, code, ...) ((void)(err_set)(e, code, __VA_ARGS__), -1)
#define err_errno(e, n, ...) ((void)(err_errno)(e, n, __VA_ARGS__), -1)
#define err_wrap(...) ((void)(err_wrap)(__VA_ARGS__), -1)
#endif

#endif
