#include "base/os/helper_program.h"
#include "base/alloc.h"

#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static const int meaning[] = {
	[HELPER_DONE] = 0,
	[HELPER_BROKEN] = ERR_FORMAT,
	[HELPER_USAGE] = ERR_CONFIG,
	[HELPER_REFUSED] = ERR_INVALID,
	[HELPER_TOO_LARGE] = ERR_TOO_LARGE,
	[HELPER_NO_SANDBOX] = ERR_UNAVAILABLE,
};
#define MEANINGS (sizeof meaning / sizeof meaning[0])

enum helper_status helper_status(const struct err *e)
{
	unsigned i;

	for (i = 1; i < MEANINGS; i++)
		if (meaning[i] == e->code)
			return (enum helper_status)i;
	return HELPER_NO_SANDBOX;
}

char *helper_path(const char *name)
{
	char self[PATH_MAX];
	ssize_t n = readlink("/proc/self/exe", self, sizeof self - 1);
	char *slash;

	self[n > 0 ? n : 0] = 0;
	slash = strrchr(self, '/');
	return xasprintf("%.*s/%s", slash ? (int)(slash - self) : 0, self, name);
}

bool helper_there(const char *name)
{
	char *path = helper_path(name);
	bool there = access(path, X_OK) == 0;

	free(path);
	return there;
}

/* Its first line, without the program's name and what terminals would obey. */
static const char *said(struct child *c)
{
	char *at = strstr(c->said, ": "), *p;

	at = at ? at + 2 : c->said;
	for (p = at; *p && *p != '\n'; p++)
		if ((uint8_t)*p < ' ' || (uint8_t)*p > '~')
			*p = '?';
	*p = 0;
	return at;
}

int helper_judge(struct child *c, int status, const struct err *e, const char *name,
		 const char *what, struct err *why)
{
	unsigned code = (unsigned)c->code;

	*why = *e;
	if (status)
		err_wrap(why, "%s cannot be read", what);
	else if (code >= MEANINGS)
		err_set(why, ERR_DAMAGED, "%s ended with %u: %s", name, code, said(c));
	else if (code)
		err_set(why, meaning[code], "%s", said(c));
	return why->code;
}
