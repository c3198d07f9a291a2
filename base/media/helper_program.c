/* Locates quipu-image and quipu-video, and converts between their exit codes and error codes. */
#include "base/alloc.h"
#include "base/media/helper_program.h"
#include "base/os/file.h"

#include <dlfcn.h>
#include <limits.h>
#include <link.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static const int exit_errors[] = {
	[HELPER_DONE] = 0,
	[HELPER_MALFORMED] = ERR_FORMAT,
	[HELPER_USAGE] = ERR_CONFIG,
	[HELPER_REJECTED] = ERR_INVALID,
	[HELPER_TOO_LARGE] = ERR_TOO_LARGE,
	[HELPER_NO_SANDBOX] = ERR_UNAVAILABLE,
};
#define N_EXIT_ERRORS (sizeof exit_errors / sizeof exit_errors[0])

enum helper_status helper_status(const struct err *e)
{
	unsigned i;

	for (i = 1; i < N_EXIT_ERRORS; i++)
		if (exit_errors[i] == e->code)
			return (enum helper_status)i;
	return HELPER_NO_SANDBOX;
}

/* Returns the path of the shared library that contains this code, or NULL in a program. */
static const char *library_path(void)
{
	struct link_map *map = NULL;
	Dl_info info;

	if (!dladdr1(exit_errors, &info, (void **)&map, RTLD_DL_LINKMAP) || !map || !*map->l_name)
		return NULL;
	return map->l_name;
}

/* The library is in the build directory, in PREFIX/lib or in PREFIX/lib/ARCHITECTURE. */
static char *find_near_library(const char *library, const char *name)
{
	static const char *const places[] = { ".", "../bin", "../../bin" };
	char *dir = file_parent_dir(library), *path = NULL;
	size_t i;

	for (i = 0; i < sizeof places / sizeof places[0] && (!path || access(path, X_OK)); i++) {
		free(path);
		path = xasprintf("%s/%s/%s", dir, places[i], name);
	}
	free(dir);
	return path;
}

char *helper_path(const char *name)
{
	const char *library = library_path();
	char self[PATH_MAX], *slash;
	ssize_t n;

	if (library)
		return find_near_library(library, name);
	n = readlink("/proc/self/exe", self, sizeof self - 1);
	self[n > 0 ? n : 0] = 0;
	slash = strrchr(self, '/');
	return xasprintf("%.*s/%s", slash ? (int)(slash - self) : 0, self, name);
}

bool helper_is_installed(const char *name)
{
	char *path = helper_path(name);
	bool installed = access(path, X_OK) == 0;

	free(path);
	return installed;
}

/* Returns the first line of the child's standard error without the program name. Unprintable
 * bytes are replaced, to prevent terminal escape injection. */
static const char *first_stderr_line(struct child *c)
{
	char *at = strstr(c->stderr_text, ": "), *p;

	at = at ? at + 2 : c->stderr_text;
	for (p = at; *p && *p != '\n'; p++)
		if ((uint8_t)*p < ' ' || (uint8_t)*p > '~')
			*p = '?';
	*p = 0;
	return at;
}

int helper_check_result(struct child *c, int status, const struct err *e, const char *name,
			const char *input_name, struct err *result)
{
	unsigned code = (unsigned)c->code;

	*result = *e;
	if (status)
		err_wrap(result, "cannot process %s", input_name);
	else if (code >= N_EXIT_ERRORS)
		err_set(result, ERR_CORRUPT, "%s exited with status %u: %s", name, code,
			first_stderr_line(c));
	else if (code)
		err_set(result, exit_errors[code], "%s", first_stderr_line(c));
	return result->code;
}
