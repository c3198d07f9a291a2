/* Conventions for the sandboxed helper programs quipu-image and quipu-video, which are run
 * through base/os/child.h. A helper is installed in the same directory as the calling program,
 * or under the same prefix as libquipu.so.
 *
 * It exits with an enum helper_status and explains a failure in one line on standard error. */
#ifndef QUIPU_BASE_MEDIA_HELPER_PROGRAM_H
#define QUIPU_BASE_MEDIA_HELPER_PROGRAM_H

#include "base/os/child.h"

enum helper_status {
	HELPER_DONE,
	HELPER_MALFORMED, /* The input cannot be parsed. */
	HELPER_USAGE,	  /* The arguments are invalid. */
	HELPER_REJECTED,  /* The helper does not accept this input. */
	HELPER_TOO_LARGE,
	HELPER_NO_SANDBOX /* The sandbox is unavailable, or another internal error. */
};

/* Returns the exit code with which a helper reports the error `e`. */
enum helper_status helper_status(const struct err *e);

/* Returns the path of the helper called `name`. The caller frees it. */
char *helper_path(const char *name);
bool helper_is_installed(const char *name);

/* Converts the arguments of a child's done() callback into an error for the user, in *result.
 * input_name describes the file, for example "this image".
 *
 * Returns 0, ERR_INVALID (input rejected), ERR_FORMAT (input malformed), ERR_TOO_LARGE,
 * ERR_TIMEOUT, ERR_CONFIG (usage error), ERR_CORRUPT (the helper crashed), ERR_NOT_FOUND (not
 * installed) or ERR_UNAVAILABLE (no sandbox). */
int helper_check_result(struct child *c, int status, const struct err *e, const char *name,
			const char *input_name, struct err *result);

#endif
