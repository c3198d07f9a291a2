/* Reserves the standard file descriptors at startup. */
#include "base/os/stdfd.h"

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

void stdfd_reserve(void)
{
	int fd;

	/* Read-only, so that writing to a closed stream still reports an error. */
	for (fd = STDIN_FILENO; fd <= STDERR_FILENO; fd++)
		if (fcntl(fd, F_GETFD) < 0 && open("/dev/null", O_RDONLY) != fd) {
			perror("cannot open /dev/null in place of a closed standard stream");
			exit(1);
		}
}
