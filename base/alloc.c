/* Allocation wrappers that abort when memory is exhausted, and the assertion failure handler. */
#include "base/alloc.h"
#include "base/assert.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static void (*reporter)(const char *message);

void assert_set_reporter(void (*report)(const char *message))
{
	reporter = report;
}

[[noreturn]] void assert_fail(const char *expr, const char *file, int line, const char *func)
{
	char message[1024];

	snprintf(message, sizeof message, "%s at %s:%d in %s()", expr, file, line, func);
	if (reporter)
		reporter(message);
	else
		fprintf(stderr, "assertion failed: %s\n", message);
	fflush(stderr);
	abort();
}

void *xmalloc(size_t n)
{
	void *p = malloc(n ? n : 1);

	AN(p);
	return p;
}

void *xcalloc(size_t n, size_t size)
{
	void *p = calloc(n ? n : 1, size ? size : 1);

	AN(p);
	return p;
}

void *xrealloc(void *p, size_t n)
{
	void *resized = realloc(p, n ? n : 1);

	AN(resized);
	return resized;
}

char *xstrdup(const char *s)
{
	char *p = strdup(s);

	AN(p);
	return p;
}

char *xasprintf(const char *fmt, ...)
{
	va_list ap;
	char *p = NULL;
	int n;

	va_start(ap, fmt);
	n = vasprintf(&p, fmt, ap);
	va_end(ap);
	AN(n >= 0);
	return p;
}
