/* Binds and connects Unix domain sockets. See unix_socket.h. */
#include "base/os/unix_socket.h"
#include "base/os/file.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

static int bind_or_connect(int fd, const char *path, bool server)
{
	struct sockaddr_un sa = { .sun_family = AF_UNIX };
	const char *slash = strrchr(path, '/');
	int dir = -1, rv, saved_errno;
	int n = snprintf(sa.sun_path, sizeof sa.sun_path, "%s", path);

	if ((size_t)n >= sizeof sa.sun_path && slash) {
		char *parent = file_parent_dir(path);

		dir = open(parent, O_PATH | O_DIRECTORY | O_CLOEXEC);
		free(parent);
		if (dir < 0)
			return -1;
		n = snprintf(sa.sun_path, sizeof sa.sun_path, "/proc/self/fd/%d%s", dir, slash);
	}
	if ((size_t)n >= sizeof sa.sun_path) {
		errno = ENAMETOOLONG;
		rv = -1;
	} else if (server) {
		rv = bind(fd, (struct sockaddr *)&sa, sizeof sa);
	} else {
		rv = connect(fd, (struct sockaddr *)&sa, sizeof sa);
	}
	saved_errno = errno;
	if (dir >= 0)
		close(dir);
	errno = saved_errno;
	return rv;
}

int unix_socket_bind(int fd, const char *path)
{
	return bind_or_connect(fd, path, true);
}

int unix_socket_connect(int fd, const char *path)
{
	return bind_or_connect(fd, path, false);
}
