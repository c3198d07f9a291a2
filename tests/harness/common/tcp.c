/* Opens blocking TCP connections. */
#include "tests/harness/common/tcp.h"

#include "base/os/addr.h"

#include <arpa/inet.h>
#include <errno.h>
#include <netinet/tcp.h>
#include <unistd.h>

int tcp_connect(const char *address, int *fd, struct err *e)
{
	struct sockaddr_in to = { .sin_family = AF_INET };
	struct addr a;
	int one = 1, rv;

	*fd = -1;
	if (addr_parse(&a, address, NULL) || inet_pton(AF_INET, a.host, &to.sin_addr) != 1)
		return err_set(e, ERR_CONFIG,
			       "invalid address %s: expected an IPv4 address and a port", address);
	to.sin_port = htons(a.port);
	*fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
	if (*fd >= 0 && connect(*fd, (struct sockaddr *)&to, sizeof to) == 0) {
		setsockopt(*fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);
		return 0;
	}
	rv = err_errno(e, errno, "cannot connect to %s", address);
	if (*fd >= 0)
		close(*fd);
	*fd = -1;
	return rv;
}
