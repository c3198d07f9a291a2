/* Unix domain sockets whose path may be longer than sun_path (107 bytes). Such a path is reached
 * through a descriptor of its directory, under /proc/self/fd. */
#ifndef QUIPU_BASE_OS_UNIX_SOCKET_H
#define QUIPU_BASE_OS_UNIX_SOCKET_H

/* Like bind(2) and connect(2): they return 0, or -1 with errno set. */
int unix_socket_bind(int fd, const char *path);
int unix_socket_connect(int fd, const char *path);

#endif
