/* Replaces openat() in the programs of TSan builds.
 *
 * TSan intercepts neither openat() nor the raw system call with which libuv closes a socket. When
 * a thread opens a file that gets the socket's number, TSan therefore reports each use of the file
 * as a race with the creation of the socket.
 *
 * This version takes the number from open(), which TSan records as a new descriptor. That has the
 * cost of any open(): all files share one synchronization object in TSan, so I/O on two of them
 * orders their threads, which can hide a race elsewhere. */
#include <fcntl.h>
#include <stdarg.h>
#include <sys/syscall.h>
#include <unistd.h>

/* Moves `fd` to a number that TSan knows, with system calls that it does not intercept. */
static int register_descriptor(int fd, int flags)
{
	int known = open("/", O_PATH | O_CLOEXEC);

	if (known < 0)
		return fd; /* the descriptor limit has been reached */
	syscall(SYS_dup3, fd, known, flags & O_CLOEXEC);
	syscall(SYS_close, fd);
	return known;
}

int openat(int dir_fd, const char *path, int flags, ...)
{
	mode_t mode = 0;
	int fd;

	if (flags & O_CREAT || (flags & O_TMPFILE) == O_TMPFILE) {
		va_list args;

		va_start(args, flags);
		mode = va_arg(args, mode_t);
		va_end(args);
	}
	fd = (int)syscall(SYS_openat, dir_fd, path, flags, mode);
	return fd < 0 ? fd : register_descriptor(fd, flags);
}
