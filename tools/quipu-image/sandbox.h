/* The sandbox that quipu-image and quipu-video enter before they read untrusted input. It has
 * three independent layers, for defense in depth:
 *
 *   limits     cap memory, CPU time and output size; forbid new descriptors and core dumps
 *   landlock   denies access to paths, TCP ports, abstract sockets and other processes, as far
 *              as the kernel supports it (linux/landlock.h)
 *   seccomp    allows only the system calls that decoding needs; others fail with EPERM
 *
 * The restrictions are permanent, and new threads inherit them. Existing threads would not, so
 * the process must be single-threaded when it enters the sandbox. */
#ifndef QUIPU_TOOLS_QUIPU_IMAGE_SANDBOX_H
#define QUIPU_TOOLS_QUIPU_IMAGE_SANDBOX_H

#include "base/err.h"

#include <stdint.h>

enum { SANDBOX_LIMITS = 1, SANDBOX_LANDLOCK = 2, SANDBOX_SECCOMP = 4, SANDBOX_ALL = 7 };

#define SANDBOX_MEMORY (1u << 30) /* bytes of address space */

struct sandbox_limits {
	unsigned cpu_s; /* CPU time in seconds */
	uint64_t file;	/* output size in bytes, if standard output is a regular file */
};
#define SANDBOX_LIMITS_IMAGE { .cpu_s = 20, .file = 256u << 20 }

struct sandbox {
	unsigned layers; /* the SANDBOX_* layers that are active */
	int landlock;	 /* Landlock ABI version, or 0 if unsupported */
};

/* Activates the requested layers, a mask of SANDBOX_* flags, and records the active ones in *s.
 * Returns 0, or an error if any layer could not be activated (ERR_UNAVAILABLE if the kernel
 * lacks it). The other layers may still be active after an error. */
int sandbox_enter(struct sandbox *s, unsigned layers, const struct sandbox_limits *l,
		  struct err *e);

/* Attempts forbidden operations under each layer, and prints one line of JSON that lists the
 * layers that block each operation. Returns false if no layer blocks some operation. */
bool sandbox_selftest(void);

#endif
