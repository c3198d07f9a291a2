/* Programs of ours that work for others: quipu-image, quipu-video.  They lie beside the
 * program that runs, and end with one of these statuses and a line on standard error that
 * says why; base/os/child.h runs them. */
#ifndef QUIPU_BASE_OS_HELPER_PROGRAM_H
#define QUIPU_BASE_OS_HELPER_PROGRAM_H

#include "base/os/child.h"

#include <stdbool.h>

enum helper_status {
	HELPER_DONE,
	HELPER_BROKEN,
	HELPER_USAGE,
	HELPER_REFUSED,
	HELPER_TOO_LARGE,
	HELPER_NO_SANDBOX
};

/* The status that a helper ends with, for what went wrong in it. */
enum helper_status helper_status(const struct err *e);

/* Its path, for the caller to free. */
char *helper_path(const char *name);
bool helper_there(const char *name);

/* In child.done(): what became of `name`, with a message for people, who know the file as
 * `what` ("this picture").  0: it is done.  ERR_INVALID: refused.  ERR_FORMAT: broken.
 * ERR_TOO_LARGE, ERR_TIMEOUT, ERR_DAMAGED (it crashed).  ERR_NOT_FOUND: no program;
 * ERR_UNAVAILABLE: no sandbox. */
int helper_judge(struct child *c, int status, const struct err *e, const char *name,
		 const char *what, struct err *why);

#endif
