/* What a process gives up before it reads a stranger's first byte.  Each part by itself
 * keeps files and hosts out of reach; there are three in case that one has a hole.
 *
 *   limits     of memory, work, files; no core dump, which would hold the picture
 *   landlock   no path, no TCP port, no abstract socket or signal to others (as far as
 *              the kernel's version goes; linux/landlock.h)
 *   seccomp    the calls that decoding needs, all others fail with EPERM
 *
 * There is no way back, and none for threads that begin later.  Threads that are there
 * already would keep their rights, so there may be none. */
#ifndef QUIPU_TOOLS_QUIPU_IMAGE_SANDBOX_H
#define QUIPU_TOOLS_QUIPU_IMAGE_SANDBOX_H

#include "base/err.h"

#include <stdbool.h>
#include <stdint.h>

enum { SANDBOX_LIMITS = 1, SANDBOX_LANDLOCK = 2, SANDBOX_SECCOMP = 4, SANDBOX_ALL = 7 };

#define SANDBOX_MEMORY (1u << 30) /* bytes of address space */

struct sandbox_limits {
	unsigned cpu_s;
	uint64_t file; /* bytes, where stdout is a file */
};
#define SANDBOX_LIMITS_PICTURE { .cpu_s = 20, .file = 256u << 20 }

struct sandbox {
	unsigned parts; /* in force */
	int landlock;	/* its version; 0: the kernel has none */
};

/* Enters the parts that are asked for and that the kernel has.  ERR_UNAVAILABLE, in
 * words, when one is lacking; the others are in force then. */
int sandbox_enter(struct sandbox *s, unsigned parts, const struct sandbox_limits *l, struct err *e);

/* Tries what a burglar would, against each part by itself, in processes of their own, and
 * prints one line of JSON: which parts refuse each deed.  False: one is refused by none. */
bool sandbox_prove(void);

#endif
